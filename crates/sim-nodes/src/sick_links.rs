//! Links that lose packets or are cut, and links that only seem to (docs/decisions/0125).
//!
//! [`LinkFaults`] harms links at random under a workload, whose history is then checked. Each [`LinkTrial`] checks one
//! rule while its fault lasts.

use std::sync::Arc;
use std::time::Duration;

use meridian_member::Member;
use meridian_rpc::probes::LinksStatus;
use meridian_types::{GroupId, NodeId};
use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::task::JoinHandle;

use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::scrubs::ask;
use crate::wires::Ailment;
use crate::world::{PATIENCE_MS, World, stream};

/// The milliseconds in which a sick leader has given way, or a detour stands.
const TAKE_OVER_MS: u64 = 10_000;

/// The milliseconds that some statements may take from then on.
const SERVE_MS: u64 = 5_000;

/// The milliseconds after which a link that has healed counts as sound.
const RECOVERY_MS: u64 = 40_000;

/// Writes a row that needs large packets, and reads all shards of its table.
const LARGE: &str =
    "INSERT INTO t SELECT max(k) + 1, string_agg(md5(k::text), '') FROM t; SELECT count(*) FROM t";

const SMALL: &str = "UPDATE t SET v = 'small' WHERE k = 1 RETURNING v";

/// A rule about links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkTrial {
    /// A leader whose links lose packets gives way, and gets no lead back while they come and go.
    SickLeader,
    /// No leader gives way while all links lose packets, nor when they heal.
    SickEverywhere,
    /// A far node and a busy link count as sound.
    FarAndBusy,
    /// A node that is cut from one leader serves, and calls it directly again afterwards.
    SingleCut,
}

struct Run {
    seed: u64,
    world: World,
    /// The shard of the table's last rows, and the node that leads it at first.
    shard: GroupId,
    leader: NodeId,
    others: Vec<NodeId>,
}

impl Run {
    fn new(seed: u64, trial: LinkTrial, planted: Planted) -> Result<Run, String> {
        let nodes = if seed % 5 == 3 { 5 } else { 3 };
        let mut world = World::new(nodes, &mut stream(seed, 150), planted);
        world.network.watch_links(seed);
        let nodes = world.node_ids();
        if trial == LinkTrial::FarAndBusy {
            nodes[1..].iter().for_each(|node| world.network.set_distance(nodes[0], *node, 70));
        }
        for sql in [
            "SET CLUSTER SETTING leaders.follow_clients = off",
            "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v text)",
            "INSERT INTO t SELECT k, '' FROM generate_series(1, 200) k ON CONFLICT DO NOTHING",
        ] {
            let place = NodePlace { node: nodes[1], faces: world.faces.clone() };
            let done = world.clients.spawn(async move {
                loop {
                    if let Ok(client) = place.connect().await
                        && client.batch_execute(sql).await.is_ok()
                    {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            });
            world.until(sql, done)?;
        }
        (0..SERVE_MS).for_each(|_| world.step());
        let last = world.shards().into_values().max_by(|a, b| a.span.start.cmp(&b.span.start));
        let shard = last.expect("there are shards").group;
        let leader = *world.leaders().get(&shard).ok_or("the table's shard has no leader")?;
        let others = nodes.into_iter().filter(|node| *node != leader).collect();
        Ok(Run { seed, world, shard, leader, others })
    }

    fn wait(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.world.step());
    }

    fn member(&self, node: NodeId) -> Arc<Member> {
        self.world.faces.lock()[&node].member.clone()
    }

    fn links(&self, node: NodeId) -> LinksStatus {
        self.member(node).node.links_status()
    }

    fn start(&self, node: NodeId, sql: &str) -> JoinHandle<Vec<String>> {
        let place = Arc::new(NodePlace { node, faces: self.world.faces.clone() });
        self.world.clients.spawn(ask(place, sql.to_owned()))
    }

    /// Checks that statements succeed through a node within [`SERVE_MS`].
    fn serves(&mut self, node: NodeId, sql: &str) -> Result<(), String> {
        let (asked, limit) = (self.start(node, sql), self.world.now() + SERVE_MS);
        while !asked.is_finished() {
            if self.world.now() >= limit {
                return Err(format!("node {node} does not serve: {sql}"));
            }
            self.world.step();
        }
        Ok(())
    }

    fn ailment(&self) -> Ailment {
        if self.seed.is_multiple_of(2) { Ailment::LosesShare(20) } else { Ailment::LosesLarge }
    }

    /// The directions of the link between the leader and a peer that this seed harms.
    fn directions(&self, peer: NodeId) -> Vec<(NodeId, NodeId)> {
        let (inbound, outbound) = ((peer, self.leader), (self.leader, peer));
        match self.seed % 3 {
            1 => vec![inbound],
            2 => vec![outbound],
            _ => vec![inbound, outbound],
        }
    }

    fn sicken_leader(&self) {
        let paths = self.others.iter().flat_map(|peer| self.directions(*peer));
        paths.for_each(|(from, to)| self.world.network.afflict(from, to, self.ailment()));
    }

    /// Lets a second pass, in which a sound node offers the shard to its first leader, as the placer would. Returns
    /// `true` if that node leads any shard afterwards.
    fn offer_lead(&mut self) -> bool {
        let Run { shard, leader, .. } = *self;
        let face = self.world.faces.lock()[&self.others[0]].clone();
        face.handle.spawn(async move { face.member.cluster.lead_from(shard, leader).await });
        self.wait(1_000);
        self.world.leaders().into_values().any(|node| node == leader)
    }

    fn sick_leader(&mut self) -> Result<(), String> {
        let (leader, ailment) = (self.leader, self.ailment());
        self.sicken_leader();
        self.wait(TAKE_OVER_MS);
        if self.world.leaders().into_values().any(|node| node == leader) {
            return Err(format!("node {leader} still leads after {TAKE_OVER_MS} ms of {ailment:?}"));
        }
        self.serves(self.others[0], LARGE)?;
        if !self.links(leader).is_apart || self.others.iter().any(|node| self.links(*node).is_unfit) {
            return Err(format!("clients are not sent away from node {leader} alone"));
        }
        for second in 0..24 {
            match second % 12 {
                0 => self.world.network.mend(),
                8 => self.sicken_leader(),
                _ => {}
            }
            if self.offer_lead() {
                return Err(format!("the lead flaps back to node {leader}"));
            }
        }
        self.world.network.mend();
        let is_back = (0..RECOVERY_MS / 1_000).any(|_| self.offer_lead());
        if is_back {
            Ok(())
        } else {
            Err(format!("node {leader} may not lead although its links have healed"))
        }
    }

    /// Lets time pass, and checks that no leader gives way meanwhile.
    fn stays_put(&mut self, millis: u64, during: &str) -> Result<(), String> {
        self.wait(millis);
        let has_given_way = |node: &NodeId| self.member(*node).node.counters().leases_given_up.get() > 0;
        match self.world.node_ids().into_iter().find(has_given_way) {
            Some(node) => Err(format!("node {node} gives way {during}")),
            None => Ok(()),
        }
    }

    fn sick_everywhere(&mut self) -> Result<(), String> {
        let nodes = self.world.node_ids();
        for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to))) {
            self.world.network.afflict(from, to, self.ailment());
        }
        self.stays_put(2 * TAKE_OVER_MS, "although all links are bad")?;
        if nodes.iter().map(|node| self.links(*node)).any(|links| links.is_apart || links.troubled.is_empty())
        {
            return Err("all links are bad, and a node sends clients away or raises no alert".to_owned());
        }
        self.world.network.mend();
        self.stays_put(RECOVERY_MS, "when all links heal together")?;
        self.serves(self.leader, SMALL)
    }

    /// Lets time pass, and checks that every link counts as sound throughout.
    fn stays_sound(&mut self, link: &str) -> Result<(), String> {
        self.wait(2 * TAKE_OVER_MS);
        // A verdict of loss would still show, as a recovery.
        match self.world.node_ids().into_iter().find(|node| !self.links(*node).troubled.is_empty()) {
            Some(node) => Err(format!("node {node} blames {link}: {:?}", self.links(node))),
            None => self.stays_put(0, &format!("on {link}")),
        }
    }

    fn far_and_busy(&mut self) -> Result<(), String> {
        self.stays_sound("a far link")?;
        let nodes = self.world.node_ids();
        nodes[2..].iter().for_each(|node| self.world.network.afflict(nodes[1], *node, Ailment::Busy(40)));
        self.stays_sound("a busy link")
    }

    fn single_cut(&mut self) -> Result<(), String> {
        // With five nodes, the gateway often has no replica of the shard.
        let gateway = self.others[self.seed as usize % self.others.len()];
        for (from, to) in self.directions(gateway) {
            match self.seed % 4 {
                0 => self.world.network.afflict(from, to, Ailment::LosesLarge),
                _ => self.world.network.cut(from, to),
            }
        }
        assert!(self.world.network.is_link_sick(gateway, self.leader));
        let first = self.start(gateway, LARGE);
        self.wait(TAKE_OVER_MS);
        first.abort();
        self.serves(gateway, LARGE)?;
        for node in [gateway, self.leader] {
            self.serves(
                node,
                &format!("ALTER TABLE t ADD COLUMN IF NOT EXISTS of_{} int; SELECT 1", node.get()),
            )?;
        }
        self.stays_put(0, "for a single link")?;
        self.world.network.mend();
        let limit = self.world.now() + PATIENCE_MS / 2;
        while [gateway, self.leader].iter().any(|node| !self.links(*node).troubled.is_empty()) {
            if self.world.now() > limit {
                return Err(format!("the detour of node {gateway} outlasts the fault"));
            }
            self.wait(100);
        }
        self.serves(gateway, SMALL)
    }
}

/// Runs one seed of a trial. The seed chooses the kind of loss, its directions, and the number of nodes.
///
/// # Errors
/// The trial's rule is broken.
pub fn sick_links(seed: u64, trial: LinkTrial, planted: Planted) -> Result<(), Violation> {
    on_a_thread(seed, move || {
        let mut run = Run::new(seed, trial, planted)?;
        let ended = match trial {
            LinkTrial::SickLeader => run.sick_leader(),
            LinkTrial::SickEverywhere => run.sick_everywhere(),
            LinkTrial::FarAndBusy => run.far_and_busy(),
            LinkTrial::SingleCut => run.single_cut(),
        };
        let links: Vec<_> = run.world.node_ids().into_iter().map(|node| run.links(node)).collect();
        ended.map_err(|what| format!("{what}\n{links:?}\n{}", run.world.describe()))
    })
}

/// Harms links at random, for long enough that leaders give way and detours come and go.
pub(crate) struct LinkFaults {
    rng: SmallRng,
    next: u64,
}

impl LinkFaults {
    pub(crate) fn new(world: &World, mut rng: SmallRng) -> LinkFaults {
        world.network.watch_links(rng.random());
        LinkFaults { rng, next: 0 }
    }

    /// Ends the last fault and begins another, if that is due. Returns its kind.
    pub(crate) fn tick(&mut self, world: &World) -> Option<&'static str> {
        if world.now() < self.next {
            return None;
        }
        self.next = world.now() + self.rng.random_range(6_000..20_000);
        world.network.mend();
        let mut peers = world.node_ids();
        let victim = peers.swap_remove(self.rng.random_range(0..peers.len()));
        let (ailment, kind) = match self.rng.random_range(0..4) {
            0 => (Some(Ailment::LosesLarge), "large packets lost"),
            1 => (Some(Ailment::LosesShare(20)), "a fifth lost"),
            _ => (None, "single cut"),
        };
        if ailment.is_none() || self.rng.random() {
            peers = vec![peers[self.rng.random_range(0..peers.len())]];
        }
        let directions = [0..1, 1..2, 0..2][self.rng.random_range(0..3)].clone();
        for peer in peers {
            for &(from, to) in &[(victim, peer), (peer, victim)][directions.clone()] {
                match ailment {
                    Some(ailment) => world.network.afflict(from, to, ailment),
                    None => world.network.cut(from, to),
                }
            }
        }
        Some(kind)
    }
}
