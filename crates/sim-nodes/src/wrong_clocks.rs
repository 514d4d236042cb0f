//! Time sources beyond the assumptions of I-1, under SQL clients (docs/decisions/0122).
//!
//! - No read misses an acknowledged write, through any node.
//! - The others take writes while one node's time is wrong.
//! - No write is acknowledged after a jump of all sources, until they are corrected or an operator agrees.

use std::sync::Arc;
use std::time::Duration;

use meridian_types::NodeId;
use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;

use crate::moves::column;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::world::{World, stream};

const SECOND_NS: i64 = 1_000_000_000;
const HOUR_NS: i64 = 3_600 * SECOND_NS;

/// After this time a source that has stepped counts as steady again.
const STEADY_MS: u64 = 22_000;

/// A write may take this long while one node's time is wrong: two leases and their elections.
const WRITE_MS: u64 = 12_000;

/// A read that has no answer by then has failed.
const READ_MS: u64 = 1_000;

const READ: &str = "SELECT v::text FROM t";

struct Run {
    world: World,
    rng: SmallRng,
    /// The last value that was sent, and the last one that was acknowledged.
    sent: u64,
    acknowledged: u64,
}

impl Run {
    fn place(&self, node: NodeId) -> Arc<dyn Place> {
        Arc::new(NodePlace { node, faces: self.world.faces.clone() })
    }

    fn wait(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.world.step());
    }

    /// Runs a client for at most `millis`.
    fn within<T: Send + 'static>(
        &mut self,
        millis: u64,
        client: impl Future<Output = T> + Send + 'static,
    ) -> Result<Option<T>, String> {
        let limited = async move { tokio::time::timeout(Duration::from_millis(millis), client).await.ok() };
        let task = self.world.clients.spawn(limited);
        self.world.until("a client", task)
    }

    /// True if the write is acknowledged in time.
    fn write(&mut self, node: NodeId, millis: u64) -> Result<bool, String> {
        self.sent += 1;
        let sql = format!("UPDATE t SET v = greatest(v, {}); SELECT 1", self.sent);
        let is_done = self.within(millis, ask(self.place(node), sql))?.is_some();
        if is_done {
            self.acknowledged = self.sent;
        }
        Ok(is_done)
    }

    fn check_reads(&mut self) -> Result<(), String> {
        for node in self.world.node_ids() {
            let place = self.place(node);
            let read = async move { column(&place.connect().await.ok()?, READ).await };
            let Some(rows) = self.within(READ_MS, read)?.flatten() else { continue };
            if rows.first().and_then(|v| v.parse().ok()).is_none_or(|v: u64| v < self.acknowledged) {
                return Err(format!("a stale read at node {node}: {rows:?} after {}", self.acknowledged));
            }
        }
        Ok(())
    }

    fn restart(&mut self, node: NodeId) {
        let now = self.world.now();
        self.world.host(node).crash();
        self.world.host(node).start(now);
    }

    fn set_all(&mut self, offset_ns: i64) {
        self.world.node_ids().into_iter().for_each(|node| self.world.host(node).set_clock_offset(offset_ns));
    }

    fn all_serve(&mut self) -> Result<(), String> {
        for node in self.world.node_ids() {
            if !self.write(node, 2 * STEADY_MS)? {
                return Err(format!("node {node} does not come back"));
            }
        }
        self.check_reads()
    }

    /// A victim, and another node.
    fn two_nodes(&mut self) -> (NodeId, NodeId) {
        let nodes = self.world.node_ids();
        let at = self.rng.random_range(0..nodes.len());
        (nodes[at], nodes[(at + 1) % nodes.len()])
    }

    fn others_serve(&mut self, victim: NodeId, gateway: NodeId) -> Result<(), String> {
        for _ in 0..3 {
            if !self.write(gateway, WRITE_MS)? {
                return Err(format!("the clock of node {victim} stops node {gateway}"));
            }
            self.check_reads()?;
        }
        match self.world.host(victim).is_clock_sure() {
            true => Err(format!("node {victim} is sure of a wrong time")),
            false => Ok(()),
        }
    }

    fn one_steps_back(&mut self) -> Result<(), String> {
        let (victim, gateway) = self.two_nodes();
        self.world.host(victim).set_clock_offset(-5 * SECOND_NS);
        self.wait(STEADY_MS);
        self.others_serve(victim, gateway)
    }

    /// Cut off, the node cannot know better, and is sure of the future when its links heal.
    fn one_starts_ahead(&mut self) -> Result<(), String> {
        let (victim, gateway) = self.two_nodes();
        if self.rng.random() {
            for node in self.world.node_ids().into_iter().filter(|node| *node != victim) {
                self.world.network.cut(victim, node);
                self.world.network.cut(node, victim);
            }
        }
        self.world.host(victim).set_clock_offset(HOUR_NS);
        self.restart(victim);
        self.wait(7_000);
        self.world.network.mend();
        self.wait(2_000);
        self.others_serve(victim, gateway)?;
        self.set_all(0);
        self.restart(victim);
        Ok(())
    }

    /// Some nodes restart during the refusal.
    fn all_jump(&mut self, offset_ns: i64) -> Result<(), String> {
        self.set_all(offset_ns);
        self.wait(STEADY_MS);
        let (spared, gateway) = self.two_nodes();
        self.world.node_ids().into_iter().filter(|node| *node != spared).for_each(|node| self.restart(node));
        if self.write(gateway, WRITE_MS)? {
            return Err("a write is acknowledged after a jump".to_owned());
        }
        self.check_reads()
    }

    fn start_set_back(&mut self) -> Result<(), String> {
        self.set_all(-30 * SECOND_NS);
        self.world.node_ids().into_iter().for_each(|node| self.restart(node));
        self.wait(8_000);
        self.check_reads()
    }

    fn all_episodes(&mut self) -> Result<(), String> {
        let first = self.place(self.world.node_ids()[0]);
        for sql in [
            "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v int8)",
            "INSERT INTO t VALUES (1, 0) ON CONFLICT DO NOTHING",
        ] {
            let task = self.world.clients.spawn(ask(first.clone(), format!("{sql}; SELECT 1")));
            self.world.until(sql, task)?;
        }
        let episodes: [fn(&mut Run) -> Result<(), String>; 4] =
            [Run::one_steps_back, Run::start_set_back, Run::one_starts_ahead, |run| run.all_jump(HOUR_NS)];
        for episode in episodes {
            self.all_serve()?;
            episode(self)?;
            self.set_all(0);
        }
        self.all_serve()?;
        self.all_jump(HOUR_NS)?;
        self.world.node_ids().into_iter().for_each(|node| self.world.host(node).accept_clock());
        self.all_serve()
    }
}

/// Runs one seed, with three nodes or with five.
///
/// # Errors
/// One of the rules above is broken, or a node does not serve after the correction.
pub fn wrong_clocks(seed: u64, planted: Planted) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 122);
        let world = World::new(if seed.is_multiple_of(2) { 5 } else { 3 }, &mut rng, planted);
        let mut run = Run { world, rng, sent: 0, acknowledged: 0 };
        run.all_episodes().map_err(|what| format!("{what}\n{}", run.world.describe()))
    })
}
