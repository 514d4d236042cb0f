//! Random statements whose answers are compared with PostgreSQL's.
//!
//! ```text
//!   seed --> Schema (tables, rows, indexes) --> both servers
//!                |
//!                +--> Tree (a statement) --> both servers --> Verdict
//!                         ^                                      |
//!                         +---- smaller, while it differs -------+
//! ```
//! Functions and operators are those of PostgreSQL's own catalogue, so that nobody has to think of them. What Meridian refuses
//! by name is counted and is no difference. The same seed gives the same statements for the same oracle.
//!
//! A difference with a legitimate reason (`reason.rs`) is counted under it. Any other is printed and fails the run.

mod cached;
mod catalogue;
mod compare;
mod expression;
mod indexed;
mod probe;
mod reason;
mod schema;
mod statement;
mod tree;
mod types;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio_postgres::Client;

use self::catalogue::Catalogue;
use self::compare::{Answer, Verdict, ask, differing_rows_first, judge};
use self::schema::Schema;
use self::tree::Tree;
use crate::connect;

/// Statements of one seed: on the small tables, and then on the [`indexed`] one.
const STATEMENTS: usize = 200;
const INDEXED_STATEMENTS: usize = 40;

const TIME_LIMIT: &str = "SET statement_timeout = '5s'";

/// The switches that PostgreSQL has too. Odd seeds go without these methods in turn.
const METHODS: [&str; 6] = [
    "bitmapscan incremental_sort",
    "seqscan",
    "indexscan",
    "hashjoin",
    "hashjoin mergejoin",
    "mergejoin nestloop",
];

/// The names of a server's switches, without `enable_`.
async fn switches(client: &Client) -> Vec<String> {
    let sql = "SELECT substr(name, 8) FROM pg_settings WHERE name ~ '^enable_' ORDER BY 1";
    client.query(sql, &[]).await.expect("settings are listed").iter().map(|row| row.get(0)).collect()
}

/// Attempts at making one statement smaller.
const SHRINKS_MAX: usize = 400;

/// What was found.
#[derive(Debug, Default)]
pub struct Report {
    pub statements: u64,
    /// Both gave rows, and the same.
    pub equal: u64,
    /// Errors of both, by PostgreSQL's message: a statement that fails tests little.
    pub refused_by_both: BTreeMap<String, u64>,
    /// What Meridian does not have, by its message, and how often it was met.
    pub missing: BTreeMap<String, u64>,
    /// Legitimate differences, counted by reason.
    pub explained: BTreeMap<String, u64>,
    /// Unexplained differences, ready to be printed.
    pub differences: Vec<String>,
}

/// One server of each kind.
pub struct Pair {
    oracle: Client,
    subject: Client,
    catalogue: Catalogue,
    /// The switches that only Meridian has.
    rules: Vec<String>,
}

impl Pair {
    /// Connects to PostgreSQL and to Meridian.
    pub async fn connect(oracle: &str, subject: &str) -> Pair {
        let pair =
            [connect(oracle).await, connect(subject).await].map(|client| client.expect("a server answers"));
        let [oracle, subject] = pair;
        for client in [&oracle, &subject] {
            let settings = format!("SET timezone = 'UTC'; {TIME_LIMIT}; SET client_min_messages = error");
            client.batch_execute(&settings).await.expect("settings are taken");
        }
        oracle.batch_execute(&reason::clamped_width_bucket()).await.expect("the functions are created");
        let catalogue = Catalogue::read(&oracle).await;
        let (shared, mut rules) = (switches(&oracle).await, switches(&subject).await);
        rules.retain(|name| !shared.contains(name));
        Pair { oracle, subject, catalogue, rules }
    }

    /// Nothing for even seeds. Odd ones lack a fifth of the rules, so ten seeds try each rule on and off.
    fn switched_off(&self, seed: u64) -> Vec<&str> {
        if seed & 1 == 0 {
            return Vec::new();
        }
        let turn = (seed / 2) as usize;
        let rules = self.rules.iter().skip(turn % 5).step_by(5).map(String::as_str);
        rules.chain(METHODS[turn % METHODS.len()].split_whitespace()).collect()
    }

    /// Runs the statements of seeds from `first` on, until `within` is over or `seeds` are done.
    pub async fn run(&self, first: u64, seeds: u64, within: Duration) -> Report {
        let start = Instant::now();
        let mut report = Report::default();
        for seed in (first..).take(seeds.try_into().unwrap_or(usize::MAX)) {
            if start.elapsed() >= within {
                break;
            }
            self.run_seed(seed, start + within, &mut report).await;
        }
        report
    }

    async fn run_seed(&self, seed: u64, until: Instant, report: &mut Report) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let schema = Schema::random(&mut rng);
        for client in [&self.oracle, &self.subject] {
            client.batch_execute(&schema.create()).await.expect("the tables are made");
        }
        // No plan may change an answer.
        let off = self.switched_off(seed);
        let switch = |to: &str| off.iter().map(|way| format!("SET enable_{way} = {to};")).collect::<String>();
        self.subject.batch_execute(&switch("off")).await.expect("settings are taken");
        let mut indexed_table = String::new();
        for number in 0..STATEMENTS + INDEXED_STATEMENTS {
            if Instant::now() >= until {
                break;
            }
            if number == STATEMENTS {
                indexed_table = indexed::create(&mut rng, seed);
                for client in [&self.oracle, &self.subject] {
                    // The limit is for random statements. Under tiny thresholds this load takes longer.
                    for sql in ["SET statement_timeout = 0", &indexed_table, TIME_LIMIT] {
                        client.batch_execute(sql).await.expect("the indexed table is made");
                    }
                }
            }
            let tree = if number < STATEMENTS {
                statement::random(&mut rng, &self.catalogue, &schema)
            } else {
                indexed::random(&mut rng)
            };
            report.statements += 1;
            match self.try_one(&tree).await {
                Verdict::Equal => report.equal += 1,
                Verdict::RefusedByBoth(why) => *report.refused_by_both.entry(why).or_default() += 1,
                Verdict::Missing(what) => *report.missing.entry(what).or_default() += 1,
                Verdict::Explained(why) => *report.explained.entry(why.text().to_owned()).or_default() += 1,
                Verdict::Differs => {
                    let small = self.shrink(tree).await;
                    let found = self.describe(&small, &schema).await;
                    println!("-- seed {seed}, statement {number}\n{}{indexed_table}{found}", switch("off"));
                    report.differences.push(found);
                }
            }
        }
        self.subject.batch_execute(&switch("on")).await.expect("settings are taken");
        let drop = format!("{}DROP TABLE IF EXISTS {};", schema.drop(), indexed::TABLE);
        for client in [&self.oracle, &self.subject] {
            client.batch_execute(&drop).await.expect("the tables go");
        }
    }

    async fn answers(&self, to_oracle: &str, to_subject: &str) -> (Answer, Answer) {
        tokio::join!(ask(&self.oracle, to_oracle), ask(&self.subject, to_subject))
    }

    async fn try_one(&self, tree: &Tree) -> Verdict {
        let sql = tree.to_string();
        let (expected, found) = self.answers(&sql, &sql).await;
        match judge(&sql, &expected, &found) {
            Verdict::Differs => {
                let reason = reason::explain(tree, &expected, &found, async |a, b| self.answers(a, b).await);
                reason.await.map_or(Verdict::Differs, Verdict::Explained)
            }
            verdict => verdict,
        }
    }

    /// A smaller statement that still differs.
    async fn shrink(&self, mut tree: Tree) -> Tree {
        let mut tries = 0;
        'smaller: loop {
            for candidate in tree.smaller() {
                tries += 1;
                if tries > SHRINKS_MAX {
                    return tree;
                }
                if matches!(self.try_one(&candidate).await, Verdict::Differs) {
                    tree = candidate;
                    continue 'smaller;
                }
            }
            return tree;
        }
    }

    async fn describe(&self, tree: &Tree, schema: &Schema) -> String {
        let sql = tree.to_string();
        let (mut expected, mut found) = self.answers(&sql, &sql).await;
        differing_rows_first(&mut expected, &mut found);
        format!("{}{sql};\n-- PostgreSQL: {expected}\n-- Meridian:   {found}\n", schema.create_used(&sql))
    }
}
