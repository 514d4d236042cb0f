//! Generated schemas and statements, each held to its number of round trips between regions.
//!
//! The grammar is a text of lines. `$NAME` stands for a variable, and `#` begins a comment.
//!
//! ```text
//!   let A, B = 1, x | 2, y     draws one alternative for the whole run
//!   vary A = 1 | 2             draws one for each execution of a case
//!   schema SQL                 runs once, in America
//!   case 1 SQL ;; SQL          the messages of a client, which may wait for so many trips in all
//! ```
//! A case runs in each region. `$HERE` is that region and `$THERE` another; `$H` and `$T` are their numbers from 1.
//! Region `r` has the rows `r001` to `r999`. `$OWN` and `$FAR` are unused ones of here and there.
//!
//! The virtual clock checks the meter: a message takes as long as the trips that were counted for it.

use std::collections::BTreeMap;

use meridian_session::{StatementReport, StatementStore};
use meridian_types::NodeId;
use rand::Rng;
use rand::rngs::SmallRng;

use super::{AMERICA, Globe, GlobeOptions, REGIONS, Sql, globe};
use crate::run::Violation;
use crate::world::stream;

/// No round trip is shorter, in milliseconds, and no work within a region takes as long.
const SHORTEST_TRIP: u64 = 80;
/// The longest round trip, with the work at its far end.
const LONGEST_TRIP: u64 = 260;
/// Executions of a case at one node. The first fills the node's caches, and is not judged.
const EXECUTIONS: usize = 3;

type Variables = BTreeMap<String, String>;

/// Runs the cases of a grammar on nine nodes. Returns the number of executions that were judged.
///
/// # Errors
/// A line for each case that fails, finds no row, takes too many trips, or whose trips are miscounted.
pub fn round_trips(seed: u64, grammar: String) -> Result<usize, Violation> {
    globe(seed, GlobeOptions::default(), move |globe| {
        let mut run =
            Run { rng: stream(seed, 131), variables: Variables::new(), varied: Vec::new(), used: [0; 3] };
        let (admin, mut cases) = (globe.connect(AMERICA, "defaultdb")?, Vec::new());
        for line in grammar.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.split_once(' ') {
                Some(("let", choice)) => run.draw(choice),
                Some(("vary", choice)) => run.varied.push(choice),
                Some(("schema", sql)) => _ = globe.run(&admin, &run.expand(sql))?,
                Some(("case", case)) => cases.push(case),
                _ => return Err(format!("no line of a grammar: {line}")),
            }
        }
        globe.settle()?;
        let (schema, mut wrong) = (format!("{:?}", run.variables), Vec::new());
        for (here, region) in REGIONS.into_iter().enumerate() {
            let nodes = globe.nodes_in(region);
            let node = nodes[run.rng.random_range(0..nodes.len())];
            let session = globe.connect_to(node, "defaultdb")?;
            for case in &cases {
                if let Err(what) = run.case(globe, (node, &session), here, case) {
                    wrong.push(format!("node {node} in {region}: {what}"));
                    globe.run(&session, "ROLLBACK")?;
                }
            }
        }
        match wrong.is_empty() {
            true => Ok(cases.len() * REGIONS.len() * (EXECUTIONS - 1)),
            false => Err(format!("{}\nwith {schema}", wrong.join("\n"))),
        }
    })
}

struct Run<'a> {
    rng: SmallRng,
    variables: Variables,
    varied: Vec<&'a str>,
    /// The rows of each region that cases have used.
    used: [usize; 3],
}

impl Run<'_> {
    fn draw(&mut self, choice: &str) {
        let (names, alternatives) = choice.split_once(" = ").expect("a choice has names and alternatives");
        let alternatives: Vec<&str> = alternatives.split('|').collect();
        let drawn = alternatives[self.rng.random_range(0..alternatives.len())];
        let names: Vec<&str> = names.split(',').collect();
        for (name, value) in names.iter().zip(drawn.splitn(names.len(), ',')) {
            self.set(name.trim(), self.expand(value.trim()));
        }
    }

    fn set(&mut self, name: &str, value: String) {
        self.variables.insert(name.to_owned(), value);
    }

    fn expand(&self, text: &str) -> String {
        // Backwards, so that `$HERE` is replaced before `$H`.
        self.variables
            .iter()
            .rev()
            .fold(text.to_owned(), |text, (name, value)| text.replace(&format!("${name}"), value))
    }

    fn unused_row(&mut self, region: usize) -> String {
        self.used[region] += 1;
        (1_000 * (region + 1) + self.used[region]).to_string()
    }

    fn case(&mut self, globe: &mut Globe, at: (NodeId, &Sql), here: usize, case: &str) -> Result<(), String> {
        let (limit, messages) = case.split_once(' ').expect("a case has a limit and statements");
        let limit: u64 = limit.parse().expect("a limit is a number");
        let there = (here + self.rng.random_range(1..REGIONS.len())) % REGIONS.len();
        for (region, name, number) in [(here, "HERE", "H"), (there, "THERE", "T")] {
            self.set(name, REGIONS[region].to_owned());
            self.set(number, (region + 1).to_string());
        }
        for execution in 0..EXECUTIONS {
            let (own, far) = (self.unused_row(here), self.unused_row(there));
            self.set("OWN", own);
            self.set("FAR", far);
            self.varied.clone().into_iter().for_each(|choice| self.draw(choice));
            let (messages, mut waits) = (self.expand(messages), Vec::new());
            let (mut total, mut is_miscounted) = (0, false);
            for sql in messages.split(";;").map(str::trim) {
                let before = counted(globe, at.0);
                let reply = globe.run(at.1, sql)?;
                if reply.count == 0
                    && ["SELECT", "INSERT", "UPDATE", "DELETE"].iter().any(|verb| sql.starts_with(verb))
                {
                    return Err(format!("no row: {sql}"));
                }
                let mut causes = counted(globe, at.0);
                causes.retain(|cause, count| {
                    *count -= before.get(cause).copied().unwrap_or(0).min(*count);
                    *count > 0
                });
                let trips: u64 = causes.values().sum();
                total += trips;
                is_miscounted |= !(trips * SHORTEST_TRIP / 2..trips * LONGEST_TRIP + SHORTEST_TRIP)
                    .contains(&reply.millis);
                waits.push(format!("{} ms {causes:?}", reply.millis));
            }
            if execution > 0 && (total > limit || is_miscounted) {
                let what =
                    if total > limit { format!("more than {limit} trips") } else { "miscounted".to_owned() };
                return Err(format!("{what}: {messages}: {}", waits.join(", ")));
            }
        }
        Ok(())
    }
}

/// The trips of all statements of a node, by cause.
fn counted(globe: &Globe, node: NodeId) -> BTreeMap<String, u64> {
    let face = globe.world.faces.lock().get(&node).expect("the node runs").clone();
    let _entered = face.handle.enter();
    let report = StatementStore::report(face.sessions.get().expect("the node serves SQL").services());
    let mut sums = BTreeMap::new();
    for record in StatementReport::from_bytes(&report).expect("it is a report").records {
        for (cause, count) in record.trips {
            *sums.entry(cause).or_default() += count;
        }
    }
    sums
}
