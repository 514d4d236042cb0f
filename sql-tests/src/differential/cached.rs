//! Repeats random queries with the result cache on, and commits writes in between.
//!
//! PostgreSQL is asked again only after a write to a table that the query names. Where the answers differ, Meridian
//! also computes the query without its cache. Differences that remain then are left to the ordinary comparison.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::compare::{Answer, Verdict, ask, judge};
use super::schema::{Schema, Table};
use super::{Pair, Report, statement, types};

/// The queries of one seed, and how many statements are drawn from them.
const QUERIES: usize = 20;
const STATEMENTS: usize = 2_000;

/// One statement in so many is a write.
const WRITE_EVERY: u32 = 50;

fn write(rng: &mut SmallRng, Table { name, columns, .. }: &Table) -> String {
    let (id, (column, of)) = (rng.random_range(0..14), &columns[rng.random_range(1..columns.len())]);
    match rng.random_range(0..4) {
        0 => format!("DELETE FROM {name} WHERE id = {id}"),
        1 => format!("UPDATE {name} SET {column} = {} WHERE id % 14 = {id}", types::literal(rng, of)),
        _ => {
            let values: Vec<String> = columns[1..].iter().map(|(_, of)| types::literal(rng, of)).collect();
            let values = values.join(", ");
            format!(
                "INSERT INTO {name} VALUES ({id}, {values}) ON CONFLICT (id) DO UPDATE SET {column} = excluded.{column}"
            )
        }
    }
}

impl Pair {
    /// Runs seeds from `first` on, until so many statements have run. Returns the number of hits too.
    pub async fn run_cached(&self, first: u64, statements: u64) -> (Report, u64) {
        let (mut report, mut hits) = (Report::default(), 0);
        for seed in (first..).take(statements.div_ceil(STATEMENTS as u64) as usize) {
            self.subject
                .batch_execute("SET result_cache = on; SELECT pg_stat_statements_reset()")
                .await
                .unwrap();
            self.repeat_seed(seed, &mut report).await;
            let sum =
                self.subject.query_one("SELECT sum(hits)::int8 FROM meridian.statements", &[]).await.unwrap();
            hits += sum.get::<_, i64>(0) as u64;
        }
        (report, hits)
    }

    async fn on_both(&self, sql: &str) {
        let (a, b) = tokio::join!(self.oracle.batch_execute(sql), self.subject.batch_execute(sql));
        a.and(b).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    async fn repeat_seed(&self, seed: u64, report: &mut Report) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let schema = Schema::random(&mut rng);
        self.on_both(&schema.create()).await;
        let mut queries: Vec<(String, Option<Answer>)> = Vec::new();
        while queries.len() < QUERIES {
            let sql = statement::random(&mut rng, &self.catalogue, &schema).to_string();
            if sql.starts_with("BEGIN") {
                continue;
            }
            let (expected, found) = self.answers(&sql, &sql).await;
            if matches!(judge(&sql, &expected, &found), Verdict::Equal) {
                queries.push((sql, Some(expected)));
            }
        }
        for number in 0..STATEMENTS {
            report.statements += 1;
            if rng.random_ratio(1, WRITE_EVERY) {
                let table = &schema.tables[rng.random_range(0..schema.tables.len())];
                self.on_both(&write(&mut rng, table)).await;
                queries
                    .iter_mut()
                    .filter(|(sql, _)| sql.contains(&table.name))
                    .for_each(|(_, known)| *known = None);
                continue;
            }
            let (sql, known) = &mut queries[rng.random_range(0..QUERIES)];
            let (expected, found) = match known.take() {
                Some(expected) => (expected, ask(&self.subject, sql).await),
                None => self.answers(sql, sql).await,
            };
            if matches!(judge(sql, known.insert(expected), &found), Verdict::Equal) {
                report.equal += 1;
            } else if matches!(found, Answer::Rows(..)) {
                let computed = ask(&self.subject, &format!("SET LOCAL result_cache = off; {sql}")).await;
                if !matches!(judge(sql, &computed, &found), Verdict::Equal) {
                    report.differences.push(format!("-- seed {seed}, statement {number}\n{sql};\n-- computed: {computed}\n-- cached:   {found}"));
                }
            }
        }
        self.on_both(&schema.drop()).await;
    }
}
