//! Operators and the placer change the members of shards at the same time, and every shard keeps its voters.
//!
//! ```text
//!   moves of one shard, several at once --> a voter is removed by hand, and the placer adds one --> a node dies, and the
//!   placer replaces it beside moves by hand --> two nodes are decommissioned at once, beside moves by hand
//! ```
//! The members are watched all the time and not only at the end, since the placer would mend what a move has broken.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meridian_shard::ShardDescriptor;
use meridian_types::{GroupId, NodeId};
use meridian_workload::Place;
use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::task::JoinHandle;

use crate::moves::set_up;
use crate::place::NodePlace;
use crate::planted::Planted;
use crate::run::{Violation, on_a_thread};
use crate::world::{PATIENCE_MS, World, stream};

/// Three nodes are left when two have been decommissioned and one is dead.
const NODES: u32 = 6;
const VOTERS: usize = 3;

/// First keys of the table's shards.
const SHARDS: [u32; 3] = [0, 1_000_000, 2_000_000];

/// Rounds of moves at the beginning.
const ROUNDS: u32 = 4;

/// Virtual milliseconds between two looks at the members.
const LOOK_MS: u64 = 5;

/// The placer replaces a node that has been dead for so many seconds.
const DEAD_AFTER_S: u64 = 5;

/// Runs one seed; how often members were changed.
///
/// # Errors
/// A shard had too few voters or is left with too many, a node that leaves was given a replica, or a decommission has failed.
pub fn voters(seed: u64, planted: Planted) -> Result<u64, Violation> {
    on_a_thread(seed, move || {
        let mut rng = stream(seed, 17);
        let world = World::with_placer(NODES, &mut rng, planted);
        let living = world.node_ids();
        let mut run = Run { world, rng, living, weakened: None, emptied: BTreeSet::new() };
        run.go().map_err(|what| format!("{what}\n{}", run.world.describe()))
    })
}

struct Run {
    world: World,
    rng: SmallRng,
    living: Vec<NodeId>,
    /// The shard from which a voter was removed by hand.
    weakened: Option<GroupId>,
    /// Nodes whose decommissions have moved their last replicas away.
    emptied: BTreeSet<NodeId>,
}

fn voters_of(shard: &ShardDescriptor) -> Vec<NodeId> {
    shard.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node).collect()
}

fn has(shard: &ShardDescriptor, node: NodeId) -> bool {
    shard.replicas.iter().any(|(member, _)| *member == node)
}

impl Run {
    fn go(&mut self) -> Result<u64, String> {
        let place = self.any_place();
        let setup = self.world.clients.spawn(set_up(place, &SHARDS));
        self.world.until("to set up", setup)?;
        self.command(format!("SET CLUSTER SETTING placement.dead_after = '{DEAD_AFTER_S}s'"))?;
        for _ in 0..ROUNDS {
            self.move_at_once(0)?;
        }
        self.weaken()?;
        self.lose_a_node()?;
        self.decommission_two()?;
        let is_right =
            |shard: &ShardDescriptor| shard.replicas.len() == VOTERS && voters_of(shard).len() == VOTERS;
        self.watch("every shard to have three members", |world| world.shards().values().all(is_right))?;
        Ok(self.world.shards().values().map(|shard| shard.generation).sum())
    }

    /// Lets time go on until something is so, and looks at the members meanwhile.
    fn watch(&mut self, what: &str, is_done: impl Fn(&World) -> bool) -> Result<(), String> {
        let limit = self.world.now() + PATIENCE_MS;
        loop {
            for (group, shard) in self.world.shards() {
                let voters = voters_of(&shard);
                if voters.len() < VOTERS - usize::from(self.weakened == Some(group)) {
                    return Err(format!("group {group} has {} voters", voters.len()));
                }
                if let Some(node) = voters.iter().find(|node| self.emptied.contains(node)) {
                    return Err(format!("group {group} got a voter on node {node}, which is leaving"));
                }
            }
            if is_done(&self.world) {
                return Ok(());
            }
            if self.world.now() > limit {
                return Err(format!("it takes more than {} s for {what}", PATIENCE_MS / 1_000));
            }
            (0..LOOK_MS).for_each(|_| self.world.step());
        }
    }

    fn any_node(&mut self) -> NodeId {
        *self.living.choose(&mut self.rng).expect("some nodes live")
    }

    fn any_place(&mut self) -> Arc<dyn Place> {
        Arc::new(NodePlace { node: self.any_node(), faces: self.world.faces.clone() })
    }

    fn any_shard(&mut self) -> ShardDescriptor {
        let shards: Vec<_> = self.world.shards().into_values().collect();
        shards.choose(&mut self.rng).expect("there are shards").clone()
    }

    /// Sends a statement to any node after a pause.
    fn send(&mut self, statement: String, pause_ms: u64) -> JoinHandle<Result<(), String>> {
        let place = self.any_place();
        self.world.clients.spawn(async move {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            loop {
                match place.connect().await {
                    Ok(client) => {
                        return client
                            .batch_execute(&statement)
                            .await
                            .map_err(|e| format!("{statement}: {e:?}"));
                    }
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            }
        })
    }

    /// Runs a statement that has to succeed.
    fn command(&mut self, statement: String) -> Result<(), String> {
        let sent = self.send(statement, 0);
        self.world.until("a statement", sent)?
    }

    /// Three operators move voters of one shard at about the same time, after a pause. Any of them may be refused.
    fn move_at_once(&mut self, pause_ms: u64) -> Result<(), String> {
        let shard = self.any_shard();
        let free: Vec<NodeId> = self.living.iter().copied().filter(|node| !has(&shard, *node)).collect();
        let mut sent = Vec::new();
        for _ in 0..3 {
            let from = *voters_of(&shard).choose(&mut self.rng).expect("a shard has voters");
            let Some(to) = free.choose(&mut self.rng) else { break };
            let pause_ms = pause_ms + self.rng.random_range(0..100);
            sent.push(
                self.send(format!("SELECT meridian.move_replica({}, {from}, {to})", shard.group), pause_ms),
            );
        }
        self.watch("moves to end", |_| sent.iter().all(JoinHandle::is_finished))
    }

    /// A voter is removed by hand, and the placer adds one although no policy names a number.
    fn weaken(&mut self) -> Result<(), String> {
        let shard = self.any_shard();
        let (group, node) = (shard.group, voters_of(&shard)[0]);
        self.weakened = Some(group);
        self.command(format!("SELECT meridian.remove_replica({group}, {node})"))?;
        self.watch("a third voter to be added", |world| voters_of(&world.shards()[&group]).len() >= VOTERS)?;
        self.weakened = None;
        Ok(())
    }

    /// A node dies for good, and operators move replicas at about the time at which the placer does.
    fn lose_a_node(&mut self) -> Result<(), String> {
        let dead = voters_of(&self.any_shard())[0];
        self.living.retain(|node| *node != dead);
        self.world.host(dead).crash();
        let pause_ms = DEAD_AFTER_S * 1_000 + self.rng.random_range(0..2_000);
        self.move_at_once(pause_ms)?;
        for _ in 0..ROUNDS {
            self.move_at_once(0)?;
        }
        self.watch("a dead node to be replaced", |world| {
            world.shards().values().all(|shard| !has(shard, dead))
        })
    }

    /// Empties two nodes at once, and then tries to give them replicas before they are marked as gone.
    fn decommission_two(&mut self) -> Result<(), String> {
        let shards = self.world.shards();
        let mut leaving = self.living.clone();
        leaving.retain(|node| shards.values().any(|shard| has(shard, *node)));
        leaving.shuffle(&mut self.rng);
        leaving.truncate(2);
        let emptying: Vec<_> = leaving.iter().map(|node| self.decommission(*node, true)).collect();
        self.move_at_once(0)?;
        self.await_all(emptying)?;
        self.emptied.extend(&leaving);
        self.move_at_once(0)?;
        let ending: Vec<_> = leaving.iter().map(|node| self.decommission(*node, false)).collect();
        self.await_all(ending)
    }

    /// Has any node decommission one, to the end or until it is empty.
    fn decommission(&mut self, node: NodeId, stops_when_empty: bool) -> JoinHandle<Result<(), String>> {
        let at = self.any_node();
        let face = self.world.faces.lock()[&at].clone();
        face.handle.clone().spawn(async move {
            let failed = |error| format!("node {node} is not decommissioned: {error}");
            if stops_when_empty {
                while face.member.cluster.move_some_away(node).await.map_err(failed)? > 0 {}
                // A move to the node may have ended beside the last one.
                while face.member.cluster.move_some_away(node).await.map_err(failed)? > 0 {}
            } else {
                while face.member.decommission(node).await.map_err(failed)?.is_some() {}
            }
            Ok(())
        })
    }

    fn await_all(&mut self, tasks: Vec<JoinHandle<Result<(), String>>>) -> Result<(), String> {
        self.watch("decommissions to end", |_| tasks.iter().all(JoinHandle::is_finished))?;
        tasks.into_iter().try_for_each(|task| self.world.until("a decommission", task)?)
    }
}
