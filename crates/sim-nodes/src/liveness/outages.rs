//! No silent outage: the rules that hold under random mixes of faults (docs/decisions/0126).
//!
//! 1. No read misses a row that was acknowledged before it began.
//!
//! The others hold from 15 s after the faults last changed:
//!
//! 2. A sound node that reaches a sound majority serves.
//! 3. If a node does not serve a shard, the alerts name enough faults to explain it.
//! 4. A node that does not serve is not ready, if another node is ready, reaches a sound majority and serves
//!    everything. Where all links are bad, a node serves only by luck, and no node can tell which.
//! 5. A sound node with sound links is ready while the system shard has a sound majority. A node that has
//!    just healed gets 60 s.
//! 6. Each shard is listed, also one without a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_member::SYSTEM_GROUP;
use meridian_member::health::{Obstacle, Seen};
use meridian_rpc::admin::{NodeAddress, NodeStatus};
use meridian_types::{GroupId, NodeId, Span};
use parking_lot::Mutex;
use rand::Rng;

use super::clients::{Ledger, PART_KEYS, client};
use super::harms::{Harm, Mix};
use super::{ELECTION_MS, Fault, Run};
use crate::bad_blocks::await_repairs;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;

/// The milliseconds after which an outage must have ended, or have an alert.
const OUTAGE_MS: u64 = 15_000;

/// The milliseconds that a mix lasts beyond that, so that alerts must also stay.
const LINGER_MS: u64 = 8_000;

/// A clock trusts a corrected source only after ten times its patience.
const CLOCK_RECOVERY_MS: u64 = 20_000;

/// A node that has given way stays out of the balancer for 30 s after its fault has ended.
const READY_MS: u64 = 60_000;

/// The milliseconds between two looks.
const LOOK_MS: u64 = 500;

/// A node that has served within so many milliseconds serves now.
const LATELY_MS: u64 = 2_000;

const PARTS: [u64; 2] = [1, 2];

const MIXES: usize = 3;

struct Watch {
    run: Run,
    planted: Planted,
    ledger: Arc<Mutex<Ledger>>,
    /// The shard of each part.
    groups: BTreeMap<u64, GroupId>,
    voters: BTreeMap<GroupId, Vec<NodeId>>,
    mix: Mix,
    /// The time at which the mix last changed, or at which corrected clocks have recovered.
    changed: u64,
    /// The time at which each node last served each part.
    served: BTreeMap<(NodeId, u64), u64>,
    /// Clients keep away from nodes that are not ready.
    is_balanced: bool,
}

impl Watch {
    /// A cluster with running clients. Of five nodes, the last three have the second part.
    fn new(seed: u64, planted: Planted) -> Result<Watch, String> {
        let mut run = Run::new(seed, planted)?;
        let mix = Mix { harms: Vec::new(), has_detours: !seed.is_multiple_of(4) };
        if mix.has_detours {
            run.world.network.watch_links(seed);
        }
        let nodes = run.world.node_ids();
        let mut query = |sql: String| {
            let asked = run.world.clients.spawn(ask(run.place(nodes[0]), sql.clone()));
            run.world.until(&sql, asked)
        };
        query("CREATE TABLE IF NOT EXISTS parts (k int PRIMARY KEY, pad text); SELECT 1".to_owned())?;
        let mut groups = BTreeMap::new();
        for part in PARTS {
            let first = part * PART_KEYS;
            query(format!("SELECT meridian.split_at('parts', {first}) IS NULL"))?;
            let shard = query(format!("SELECT shard FROM meridian.shards WHERE start_key LIKE '%/{first}'"))?;
            groups.insert(part, GroupId::new(shard[0].parse().map_err(|_| "a shard has a number")?));
        }
        for (from, to) in nodes.iter().zip(nodes.iter().skip(3)) {
            let (shard, from, to) = (groups[&2].get(), from.get(), to.get());
            query(format!("SELECT meridian.move_replica({shard}, {from}, {to}) IS NULL"))?;
        }
        for (group, leader) in [(SYSTEM_GROUP, 1), (groups[&1], 2)] {
            query(format!("SELECT meridian.transfer_leader({}, {leader}) IS NULL", group.get()))?;
        }
        run.wait(ELECTION_MS);
        let voters = run.world.shards().into_iter().map(|(group, shard)| {
            (group, shard.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node).collect())
        });
        let voters = voters.collect();
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let mut served = BTreeMap::new();
        for (node, part) in nodes.iter().flat_map(|node| PARTS.map(|part| (*node, part))) {
            run.world.clients.spawn(client(run.place(node), node, part, ledger.clone()));
            served.insert((node, part), 0);
        }
        let changed = run.world.now();
        Ok(Watch { run, planted, ledger, groups, voters, mix, changed, served, is_balanced: false })
    }

    /// The faults with which some kinds of cluster begin, because chance rarely draws them: all replicas of the second
    /// part fail, or a node without detours is cut from the first part's leader.
    fn opening(&self) -> Option<Vec<Harm>> {
        let nodes = self.run.world.node_ids();
        if nodes.len() > 3 {
            return Some(
                self.voters[&self.groups[&2]].iter().map(|node| Harm::Node(*node, Fault::Crash)).collect(),
            );
        }
        (!self.mix.has_detours).then(|| vec![Harm::Cut(nodes[1], nodes[2]), Harm::Cut(nodes[2], nodes[1])])
    }

    fn begin(&mut self, harms: Vec<Harm>) {
        harms.iter().for_each(|harm| self.run.begin_harm(*harm));
        self.mix.harms.extend(harms);
        self.changed = self.run.world.now();
    }

    /// Lets up to three faults begin and last, and heals them.
    fn episode(&mut self, number: usize) -> Result<(), String> {
        if let Some(harms) = self.opening().filter(|_| number == 0) {
            self.is_balanced = true;
            self.begin(harms);
            self.pass(LINGER_MS)?;
        } else {
            self.is_balanced = self.run.rng.random();
            for _ in 0..self.run.rng.random_range(1..=3) {
                let pause = self.run.rng.random_range(0..2_000);
                self.pass(pause)?;
                let harms = self.run.draw_harms(&self.mix);
                self.begin(harms);
            }
        }
        self.pass(OUTAGE_MS + LINGER_MS)?;
        let healed = std::mem::take(&mut self.mix.harms);
        healed.iter().for_each(|harm| self.run.heal_harm(*harm));
        self.changed = self.run.world.now();
        if healed.iter().any(|harm| matches!(harm, Harm::Clock(..))) {
            self.changed += CLOCK_RECOVERY_MS;
        }
        self.recover().map_err(|what| format!("{what}, after {healed:?} healed"))
    }

    /// Waits until every node has served every part, or rule 2 ends the wait. Then waits until all are ready.
    fn recover(&mut self) -> Result<(), String> {
        self.is_balanced = false;
        let healed = self.run.world.now();
        while self.served.values().any(|served| *served <= healed) {
            self.pass(LOOK_MS)?;
        }
        self.ledger.lock().avoided = self.run.world.node_ids().into_iter().collect();
        // A node that has started votes only after a lease.
        self.run.wait(ELECTION_MS);
        while let Some((node, why)) =
            self.obstacles(&self.ask_nodes()).into_iter().find(|(_, why)| why.is_some())
        {
            if self.run.world.now() > healed + READY_MS {
                return Err(format!("node {node} does not become ready again: {why:?}"));
            }
            self.run.wait(LOOK_MS);
        }
        self.changed = self.run.world.now();
        Ok(())
    }

    fn pass(&mut self, millis: u64) -> Result<(), String> {
        for _ in 0..millis {
            self.run.world.step();
            if self.run.world.now().is_multiple_of(LOOK_MS) {
                self.look().map_err(|what| format!("{what}, during {:?}", self.mix.harms))?;
            }
        }
        Ok(())
    }

    /// The statuses of all nodes that run and serve SQL, as an operator gets them.
    fn ask_nodes(&self) -> Vec<Seen> {
        let faces = self.run.world.faces.lock().clone();
        let seen = |node: NodeId| {
            let address = NodeAddress { node, ..NodeAddress::default() };
            let status = faces.get(&node).filter(|_| self.mix.runs(node)).map(|face| {
                let _entered = face.handle.enter();
                let mut status = NodeStatus { node: address.clone(), ..NodeStatus::default() };
                face.member.describe(&mut status, &Span::ALL);
                status
            });
            Seen { address, status }
        };
        self.run.world.node_ids().into_iter().map(seen).collect()
    }

    /// The answer of each running node to a balancer. A node judges by the statuses that it can fetch.
    fn obstacles(&self, all: &[Seen]) -> BTreeMap<NodeId, Option<Obstacle>> {
        let judge = |me: &Seen| {
            let fetch = |seen: &Seen| {
                let is_reached = self.run.world.network.is_reachable(me.address.node, seen.address.node);
                Seen { address: seen.address.clone(), status: seen.status.clone().filter(|_| is_reached) }
            };
            let fetched: Vec<Seen> = all.iter().map(fetch).collect();
            Some((me.address.node, self.planted.survey(&fetched).obstacle(me.status.as_ref()?)))
        };
        all.iter().filter_map(judge).collect()
    }

    fn must_serve(&self, mix: &Mix, node: NodeId, part: u64) -> bool {
        [SYSTEM_GROUP, self.groups[&part]].iter().all(|group| mix.must_serve(node, &self.voters[group]))
    }

    fn look(&mut self) -> Result<(), String> {
        let now = self.run.world.now();
        let mut ledger = self.ledger.lock();
        self.served.extend(std::mem::take(&mut ledger.served).into_iter().map(|used| (used, now)));
        if let Some((node, key)) = ledger.missed.pop_first() {
            return Err(format!("a read through node {node} misses the acknowledged row {key}"));
        }
        drop(ledger);
        let nodes = self.ask_nodes();
        let obstacles = self.obstacles(&nodes);
        let unready = obstacles.iter().filter(|(_, obstacle)| self.is_balanced && obstacle.is_some());
        self.ledger.lock().avoided = unready.map(|(node, _)| *node).collect();
        if now < self.changed + OUTAGE_MS {
            return Ok(());
        }
        self.judge(&nodes, &obstacles).map_err(|what| {
            let alerts: Vec<String> =
                self.planted.survey(&nodes).alerts().into_iter().map(|a| a.text).collect();
            format!("{what} (alerts {alerts:?}, obstacles {obstacles:?})")
        })
    }

    fn judge(&self, nodes: &[Seen], obstacles: &BTreeMap<NodeId, Option<Obstacle>>) -> Result<(), String> {
        let (now, survey) = (self.run.world.now(), self.planted.survey(nodes));
        let named = self.mix.named_by(&survey.alerts());
        let is_ready = |node: NodeId| obstacles.get(&node).is_some_and(Option::is_none);
        let serves_all =
            |node: NodeId| PARTS.iter().all(|part| now - self.served[&(node, *part)] <= LATELY_MS);
        let better = obstacles.keys().find(|node| is_ready(**node) && serves_all(**node));
        for (&(node, part), _) in self.served.iter().filter(|(_, served)| now - **served >= OUTAGE_MS) {
            let outage = format!("node {node} does not serve shard {}", self.groups[&part]);
            if self.must_serve(&self.mix, node, part) {
                // A node that has no clients cannot show that it serves. Rule 5 judges whether it should have some.
                if self.is_balanced && !is_ready(node) {
                    continue;
                }
                return Err(format!("{outage}, although it reaches a sound majority"));
            }
            if self.must_serve(&named, node, part) {
                return Err(format!("{outage}, and no alert names the cause"));
            }
            if let Some(better) =
                better.filter(|better| is_ready(node) && self.must_serve(&self.mix, **better, part))
            {
                return Err(format!("{outage}, and is ready although node {better} serves everything"));
            }
        }
        for &node in obstacles.keys().filter(|node| !is_ready(**node)) {
            let has_sound_links = nodes.iter().all(|other| self.mix.is_linked(node, other.address.node));
            if has_sound_links
                && !self.mix.harms.is_empty()
                && self.mix.must_serve(node, &self.voters[&SYSTEM_GROUP])
            {
                return Err(format!("node {node} is sound, and not ready"));
            }
        }
        let lost = survey.lost_shards().into_iter().map(|shard| shard.group);
        let listed: BTreeSet<GroupId> = survey.shards.keys().copied().chain(lost).collect();
        match self.groups.values().find(|group| !listed.contains(group)) {
            Some(group) if listed.contains(&SYSTEM_GROUP) => Err(format!("shard {group} is not listed")),
            _ => Ok(()),
        }
    }
}

/// Runs one seed, in which several faults last at a time.
///
/// # Errors
/// One of the rules of this module is broken.
pub fn no_silent_outage(seed: u64, planted: Planted) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut watch = Watch::new(seed, planted)?;
        let ended = watch.recover().and_then(|()| (0..MIXES).try_for_each(|number| watch.episode(number)));
        ended.map_err(|what| format!("{what}\n{}", watch.run.world.describe()))?;
        await_repairs(&mut watch.run.world, |_| Ok(()))
    })
}
