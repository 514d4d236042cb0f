//! Merges meet stale routes, and regions.
//!
//! Each round splits or merges a shard of one table through some node. Then each node runs one random statement. A node
//! thus hears of only some changes, and of each only in part, which a busy workload would hide. Now and then the node of a
//! write crashes, before its answer or right after it. Every answer is compared with a model of the table.

use std::collections::BTreeMap;

use meridian_types::NodeId;
use rand::Rng;
use rand::rngs::SmallRng;

use super::{AMERICA, Globe, GlobeOptions, Reply, Sql};
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{World, stream};

const ROUNDS: u32 = 50;
/// Each crash costs seconds of virtual time, in which nothing else is tried.
const CRASHES_MAX: u32 = 3;
const BORDERS_MAX: usize = 4;
/// The first column of the key runs from 1 to this, and the second to 2.
const FIRST_MAX: u32 = 16;
/// After so many milliseconds no request of a crashed node is still waiting at a leader.
const IN_DOUBT_MS: u64 = 2_000;
const ATTEMPTS_MAX: u32 = 10;

/// The values of the rows, by their keys.
type Model = BTreeMap<(u32, u32), u32>;

/// The rows that a statement names.
struct Choice {
    condition: String,
    keys: Vec<(u32, u32)>,
}

impl Choice {
    fn all() -> Choice {
        Choice::of("true".to_owned(), (1..=FIRST_MAX).collect(), None)
    }

    fn of(condition: String, firsts: Vec<u32>, second: Option<u32>) -> Choice {
        let keys = firsts.into_iter().flat_map(|a| [(a, 1), (a, 2)]);
        let keys = keys.filter(|(_, b)| second.is_none_or(|second| *b == second)).collect();
        let condition = second.map_or_else(|| condition.clone(), |b| format!("{condition} AND b = {b}"));
        Choice { condition, keys }
    }

    /// A range or a list, of prefixes or of whole keys.
    fn draw(rng: &mut SmallRng) -> Choice {
        let second = rng.random_ratio(1, 5).then(|| rng.random_range(1..=2));
        let mut firsts: Vec<u32> =
            (0..rng.random_range(2..8)).map(|_| rng.random_range(1..=FIRST_MAX)).collect();
        firsts.sort_unstable();
        firsts.dedup();
        let (low, high) = (firsts[0], firsts[firsts.len() - 1]);
        if rng.random_ratio(1, 5) {
            return Choice::of(format!("a BETWEEN {low} AND {high}"), (low..=high).collect(), second);
        }
        let list: Vec<String> = firsts.iter().map(u32::to_string).collect();
        Choice::of(format!("a IN ({})", list.join(", ")), firsts, second)
    }

    /// The rows of `model` in the order of their keys, as a reply has them.
    fn rows(&self, model: &Model) -> Vec<Vec<String>> {
        let row = |key: &(u32, u32)| Some([key.0, key.1, *model.get(key)?].map(|n| n.to_string()).to_vec());
        self.keys.iter().filter_map(row).collect()
    }
}

struct Run {
    globe: Globe,
    rng: SmallRng,
    sessions: BTreeMap<NodeId, Sql>,
    model: Model,
    /// In the order of their splits.
    borders: Vec<u32>,
    merges: u32,
    crashes: u32,
}

/// Runs one seed on three nodes in three near regions, and returns the number of merges. With an odd seed the database has
/// a primary region.
///
/// # Errors
/// A statement finds other rows than it names, or an answered commit is lost in whole or in part.
pub fn merges(seed: u64, planted: Planted) -> Result<u32, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 200);
        let options = GlobeOptions { nodes_per_region: 1, is_calm: true, planted };
        let world = World::in_regions(options, &mut rng);
        let distance = rng.random_range(1..4);
        for a in world.node_ids() {
            let others = world.node_ids().into_iter().filter(|b| *b != a);
            others.for_each(|b| world.network.set_distance(a, b, distance));
        }
        let (sessions, model) =
            (BTreeMap::new(), Choice::all().keys.into_iter().map(|key| (key, 0)).collect());
        let mut run =
            Run { globe: Globe { world }, rng, sessions, model, borders: Vec::new(), merges: 0, crashes: 0 };
        run.go(seed % 2 == 1).map_err(|what| format!("{what}\n{}", run.globe.describe()))?;
        Ok(run.merges)
    })
}

impl Run {
    fn go(&mut self, has_region: bool) -> Result<(), String> {
        self.globe.await_nodes()?;
        let nodes = self.globe.world.node_ids();
        if has_region {
            self.run(nodes[0], &format!(r#"ALTER DATABASE defaultdb SET PRIMARY REGION "{AMERICA}""#))?;
        }
        self.run(nodes[0], "CREATE TABLE t (a int, b int, v int, PRIMARY KEY (a, b))")?;
        let rows = format!("SELECT a, b, 0 FROM generate_series(1, {FIRST_MAX}) a, generate_series(1, 2) b");
        self.run(nodes[0], &format!("INSERT INTO t {rows}"))?;
        for _ in 0..ROUNDS {
            // The operator's node hears of each change, so the others' routes go stale only while it stays.
            let wanders = self.rng.random_ratio(1, 4);
            let operator = nodes[if wanders { self.rng.random_range(0..nodes.len()) } else { 0 }];
            self.change_border(operator);
            for node in &nodes {
                if self.rng.random_ratio(1, 4) { self.write(*node)? } else { self.query(*node)? }
            }
        }
        self.compare(nodes[0], &Choice::all(), false, usize::MAX)
    }

    fn session(&mut self, node: NodeId) -> Result<Sql, String> {
        if let Some(session) = self.sessions.get(&node) {
            return Ok(session.clone());
        }
        let session = self.globe.connect_to(node, "defaultdb")?;
        self.sessions.insert(node, session.clone());
        Ok(session)
    }

    fn run(&mut self, node: NodeId, sql: &str) -> Result<Reply, String> {
        let session = self.session(node)?;
        self.globe.run(&session, sql)
    }

    /// Most merges undo the last split. Either may be refused, and the model does not depend on it.
    fn change_border(&mut self, node: NodeId) {
        let count = self.borders.len();
        if count == BORDERS_MAX || count > 1 && self.rng.random_ratio(2, 3) {
            let at = if self.rng.random_ratio(3, 4) { count - 1 } else { self.rng.random_range(0..count) };
            let sql = format!("SELECT meridian.merge_at('t', {})", self.borders.remove(at));
            self.merges += u32::from(self.run(node, &sql).is_ok());
        } else {
            let at = self.rng.random_range(2..=FIRST_MAX);
            if self.run(node, &format!("SELECT meridian.split_at('t', {at})")).is_ok()
                && !self.borders.contains(&at)
            {
                self.borders.push(at);
            }
        }
    }

    /// A query with a limit stops early, and so learns nothing of the shards behind its rows.
    fn query(&mut self, node: NodeId) -> Result<(), String> {
        let is_descending = self.rng.random_ratio(1, 6);
        let (choice, limit) = match self.rng.random() {
            true => (Choice::all(), self.rng.random_range(1..4)),
            false => (Choice::draw(&mut self.rng), usize::MAX),
        };
        self.compare(node, &choice, is_descending, limit)
    }

    fn compare(
        &mut self,
        node: NodeId,
        choice: &Choice,
        is_descending: bool,
        limit: usize,
    ) -> Result<(), String> {
        let (sql, found) = self.read(node, choice, is_descending, limit)?;
        let mut expected = choice.rows(&self.model);
        if is_descending {
            expected.reverse();
        }
        expected.truncate(limit);
        if found == expected {
            return Ok(());
        }
        Err(format!("wrong rows: `{sql}` at node {node} gives {found:?} instead of {expected:?}"))
    }

    /// A query and its rows. It may fail for a while after a crash.
    fn read(
        &mut self,
        node: NodeId,
        choice: &Choice,
        is_descending: bool,
        limit: usize,
    ) -> Result<(String, Vec<Vec<String>>), String> {
        let order = if is_descending { "a DESC, b DESC" } else { "a, b" };
        let limit = if limit == usize::MAX { String::new() } else { format!(" LIMIT {limit}") };
        let sql = format!("SELECT a, b, v FROM t WHERE {} ORDER BY {order}{limit}", choice.condition);
        let mut attempts = 1;
        loop {
            match self.run(node, &sql) {
                Ok(reply) => return Ok((sql, reply.rows)),
                Err(error) if error.starts_with("XX") || attempts == ATTEMPTS_MAX => return Err(error),
                Err(_) => attempts += 1,
            }
        }
    }

    /// A write, the model after it, and the number of its rows.
    fn draw_write(&mut self) -> (String, Model, usize) {
        let (Choice { condition, keys }, mut after) = (Choice::draw(&mut self.rng), self.model.clone());
        let found = keys.iter().filter(|key| after.contains_key(key)).count();
        match self.rng.random_range(0..6) {
            0 => {
                after.retain(|key, _| !keys.contains(key));
                (format!("DELETE FROM t WHERE {condition}"), after, found)
            }
            1 | 2 => {
                keys.iter().for_each(|key| *after.entry(*key).or_default() += 1);
                let rows: Vec<String> = keys.iter().map(|(a, b)| format!("({a}, {b}, 1)")).collect();
                let upsert = "ON CONFLICT (a, b) DO UPDATE SET v = t.v + 1";
                (format!("INSERT INTO t VALUES {} {upsert}", rows.join(", ")), after, keys.len())
            }
            _ => {
                after.iter_mut().filter(|(key, _)| keys.contains(key)).for_each(|(_, v)| *v += 1);
                (format!("UPDATE t SET v = v + 1 WHERE {condition}"), after, found)
            }
        }
    }

    fn write(&mut self, node: NodeId) -> Result<(), String> {
        let (sql, after, count) = self.draw_write();
        let session = self.session(node)?;
        let sent = self.globe.send(&session, &sql);
        let crashes = self.crashes < CRASHES_MAX && self.rng.random_ratio(1, 8);
        if crashes {
            let patience =
                if self.rng.random_ratio(1, 4) { self.rng.random_range(1..30) } else { IN_DOUBT_MS };
            let end = self.globe.now() + patience;
            while !self.globe.is_done(&sent) && self.globe.now() < end {
                self.globe.pass(1);
            }
            self.globe.crash(node);
            self.sessions.remove(&node);
            self.crashes += 1;
        }
        let answer = self.globe.receive(sent);
        match &answer {
            Ok(reply) if reply.count != count as u64 => {
                return Err(format!(
                    "wrong rows: `{sql}` at node {node} writes {} instead of {count}",
                    reply.count
                ));
            }
            Ok(_) => {}
            Err(error) if error.starts_with("XX") => return Err(error.clone()),
            Err(_) => self.globe.pass(IN_DOUBT_MS),
        }
        if crashes {
            self.globe.restart(node);
            self.globe.await_nodes()?;
        } else if answer.is_ok() {
            self.model = after;
            return Ok(());
        }
        let all = Choice::all();
        let (_, found) = self.read(node, &all, false, usize::MAX)?;
        if found == all.rows(&after) {
            self.model = after;
        } else if answer.is_ok() || found != all.rows(&self.model) {
            let (answer, before) = (answer.map(|reply| reply.count), &self.model);
            return Err(format!(
                "I-9: `{sql}` at node {node} gives {answer:?}, and {before:?} become {found:?}"
            ));
        }
        Ok(())
    }
}
