//! Checks that hold while a fault lasts, not only after it has healed (docs/decisions/0115).
//!
//! - Once a quorum of each shard has had quick disks, sure clocks and working links for 6 s, a write of a fresh key
//!   commits. By then no shard is led from a disk that hangs.
//! - No leader moves while all disks are equally slow.
//! - No outage is silent, under mixes of faults ([`outages`]).

mod clients;
mod harms;
mod outages;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_types::{Ballot, GroupId, NodeId};
use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::task::JoinHandle;

use crate::disk::Trouble;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::world::{PATIENCE_MS, World, stream};

pub use outages::no_silent_outage;

/// The milliseconds in which the sound nodes must have taken over.
const TAKE_OVER_MS: u64 = 6_000;

/// The milliseconds that a write may take from then on. A crawling leader still serves, and gives way only after five
/// slow probes. Together with the above, this ends before a stalled leader's successor could be elected.
const WRITE_MS: u64 = 6_000;

/// Longer than a lease and an election.
const ELECTION_MS: u64 = 4_500;

const EPISODES: usize = 6;

/// A fault of one node.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Hang(Trouble),
    Crawl(Trouble),
    Crash,
    Standstill,
    Isolation,
}

struct Run {
    world: World,
    rng: SmallRng,
    next_key: u64,
}

impl Run {
    /// A cluster whose leaders stay where they are unless something goes wrong.
    fn new(seed: u64, planted: Planted) -> Result<Run, String> {
        let mut rng = stream(seed, 51);
        let nodes = if seed.is_multiple_of(3) { 5 } else { 3 };
        let mut run = Run { world: World::new(nodes, &mut rng, planted), rng, next_key: 0 };
        let first = run.world.node_ids()[0];
        for sql in [
            "SET CLUSTER SETTING leaders.follow_clients = off",
            "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY)",
        ] {
            let place = run.place(first);
            let asked = run.world.clients.spawn(async move {
                loop {
                    if let Ok(client) = place.connect().await
                        && client.batch_execute(sql).await.is_ok()
                    {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            });
            run.world.until(sql, asked)?;
        }
        run.wait(ELECTION_MS);
        Ok(run)
    }

    fn place(&self, node: NodeId) -> Arc<dyn Place> {
        Arc::new(NodePlace { node, faces: self.world.faces.clone() })
    }

    fn wait(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.world.step());
    }

    /// Writes so many fresh keys through a node, one after the other.
    fn write(&mut self, node: NodeId, count: u64) -> JoinHandle<()> {
        let (place, first) = (self.place(node), self.next_key);
        self.next_key += count;
        self.world.clients.spawn(async move {
            for key in first..first + count {
                ask(place.clone(), format!("INSERT INTO t VALUES ({key}) ON CONFLICT DO NOTHING; SELECT 1"))
                    .await;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }

    /// A client that keeps a shard busy, in half of the episodes. In the others all groups come to rest.
    fn maybe_busy(&mut self, node: NodeId) -> Option<JoinHandle<()>> {
        self.rng.random::<bool>().then(|| self.write(node, 1_000))
    }

    fn begin(&mut self, victim: NodeId, fault: Fault) {
        match fault {
            Fault::Hang(trouble) | Fault::Crawl(trouble) => {
                self.world.host(victim).trouble_disks(Some(trouble))
            }
            Fault::Crash => self.world.host(victim).crash(),
            Fault::Standstill => self.world.host(victim).freeze(),
            Fault::Isolation => {
                for node in self.world.node_ids().into_iter().filter(|node| *node != victim) {
                    self.world.network.cut(victim, node);
                    self.world.network.cut(node, victim);
                }
            }
        }
    }

    fn heal(&mut self, victim: NodeId) {
        self.world.network.mend();
        let now = self.world.now();
        let host = self.world.host(victim);
        host.trouble_disks(None);
        host.thaw();
        if !host.is_up() {
            host.start(now);
        }
    }

    /// Harms a node that leads, and writes through another. All nodes but that one are sound throughout.
    fn episode(&mut self, number: usize) -> Result<(), String> {
        let leaders: Vec<NodeId> = self.world.leaders().into_values().collect();
        let nodes = self.world.node_ids();
        let victim = leaders.get(self.rng.random_range(0..leaders.len().max(1))).copied().unwrap_or(nodes[0]);
        let others: Vec<NodeId> = nodes.into_iter().filter(|node| *node != victim).collect();
        let gateway = others[self.rng.random_range(0..others.len())];
        let busy = self.maybe_busy(gateway);
        let pause = self.rng.random_range(500..4_000);
        self.wait(pause);
        let fault = match self.rng.random_range(0..8) {
            _ if number.is_multiple_of(2) => Fault::Hang(Trouble::hang(&mut self.rng)),
            0..2 => Fault::Hang(Trouble::hang(&mut self.rng)),
            2..5 => Fault::Crawl(Trouble::crawl(&mut self.rng)),
            5 => Fault::Crash,
            6 => Fault::Standstill,
            _ => Fault::Isolation,
        };
        self.begin(victim, fault);
        self.wait(TAKE_OVER_MS);
        let still_leads = self.world.leaders().into_values().any(|leader| leader == victim);
        let write = self.write(gateway, 1);
        let limit = self.world.now() + WRITE_MS;
        while !write.is_finished() && self.world.now() < limit {
            self.world.step();
        }
        if !write.is_finished() {
            return Err(format!("no write commits at node {gateway} during {fault:?} of node {victim}"));
        }
        if still_leads && matches!(fault, Fault::Hang(_)) {
            return Err(format!("node {victim} still leads after {TAKE_OVER_MS} ms of {fault:?}"));
        }
        busy.iter().for_each(JoinHandle::abort);
        self.heal(victim);
        // A node counts as sound again once it votes, and its probes have been quick for a while.
        self.wait(TAKE_OVER_MS);
        Ok(())
    }

    /// The ballot of each shard's leader.
    fn ballots(&mut self) -> BTreeMap<GroupId, Ballot> {
        let replicas = self.world.node_ids().into_iter().flat_map(|node| self.world.host(node).replicas());
        replicas
            .filter(|replica| replica.is_leader)
            .map(|leader| (leader.descriptor.group, leader.ballot))
            .collect()
    }

    fn slow_all_disks(&mut self) -> Result<(), String> {
        let nodes = self.world.node_ids();
        let gateway = nodes[self.rng.random_range(0..nodes.len())];
        let busy = self.maybe_busy(gateway);
        let pause = self.rng.random_range(500..4_000);
        self.wait(pause);
        let before = self.ballots();
        let (trouble, millis) = match self.rng.random() {
            true => (Trouble::hang(&mut self.rng), 5_000),
            false => (Trouble::crawl(&mut self.rng), self.rng.random_range(5_000..12_000)),
        };
        nodes.iter().for_each(|node| self.world.host(*node).trouble_disks(Some(trouble)));
        self.wait(millis);
        nodes.iter().for_each(|node| self.world.host(*node).trouble_disks(None));
        busy.iter().for_each(JoinHandle::abort);
        self.wait(ELECTION_MS);
        let after = self.ballots();
        if before.iter().any(|(group, ballot)| after.get(group) != Some(ballot)) {
            return Err(format!(
                "a leader moves during {trouble:?} of all disks: {before:?}, then {after:?}"
            ));
        }
        let limit = self.world.now() + PATIENCE_MS;
        while nodes.iter().any(|node| self.world.host(*node).has_late_disk()) {
            if self.world.now() > limit {
                return Err("a disk that is quick again stays late".to_owned());
            }
            self.wait(100);
        }
        Ok(())
    }
}

/// Runs one seed, in which one node after the other has a fault.
///
/// # Errors
/// The sound nodes take no write while the fault lasts, or a node leads from a disk that hangs.
pub fn liveness(seed: u64, planted: Planted) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut run = Run::new(seed, planted)?;
        let ended = (0..EPISODES).try_for_each(|number| run.episode(number));
        ended.map_err(|what| format!("{what}\n{}", run.world.describe()))
    })
}

/// Runs one seed, in which all disks hang or crawl together.
///
/// # Errors
/// A shard has an election.
pub fn equally_slow(seed: u64, planted: Planted) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut run = Run::new(seed, planted)?;
        (0..EPISODES).try_for_each(|_| run.slow_all_disks())
    })
}
