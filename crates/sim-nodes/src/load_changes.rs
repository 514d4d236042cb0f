//! The placer's changes for load, without its pauses. Each aims at a locked row, so that it has locks to pass on.

use std::sync::Arc;

use futures::FutureExt;
use meridian_keys::root_row;
use meridian_kv::Urgency;
use meridian_kv_api::Cluster;
use meridian_member::Member;
use meridian_types::NodeId;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;

use crate::world::World;

/// So many changes are under way at a time, so that one at a node that stands still does not stop all.
const AT_ONCE: usize = 2;
/// The milliseconds between two attempts to begin a change. The shards serve in between.
const EVERY_MS: u64 = 100;
/// A change chooses among so many locks.
const LOCKS_MAX: usize = 64;

/// The changes of one run.
pub(crate) struct LoadChanges {
    rng: SmallRng,
    running: Vec<JoinHandle<Option<&'static str>>>,
}

impl LoadChanges {
    pub(crate) const fn new(rng: SmallRng) -> Self {
        LoadChanges { rng, running: Vec::new() }
    }

    /// Begins a change if one is due. Returns the kind of one that has succeeded.
    pub(crate) fn tick(&mut self, world: &World) -> Option<&'static str> {
        if self.running.len() < AT_ONCE && world.now().is_multiple_of(EVERY_MS) {
            let nodes = world.node_ids();
            let node = nodes[self.rng.random_range(0..nodes.len())];
            let face = world.faces.lock().get(&node).cloned();
            let rng = SmallRng::seed_from_u64(self.rng.random());
            self.running.extend(face.map(|face| face.handle.spawn(change(face.member, nodes, rng))));
        }
        let at = self.running.iter().position(JoinHandle::is_finished)?;
        match self.running.swap_remove(at).now_or_never()? {
            Ok(kind) => kind,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The node has crashed.
            Err(_) => None,
        }
    }
}

/// Changes a shard that this node leads, and in which a row is locked.
async fn change(member: Arc<Member>, nodes: Vec<NodeId>, mut rng: SmallRng) -> Option<&'static str> {
    let (cluster, me) = (&member.cluster, member.cluster.local_node());
    let mut rows = Vec::new();
    for lock in member.node.locks(LOCKS_MAX) {
        rows.extend(root_row(lock.span.start.as_bytes()).ok().map(|row| (lock.group, row)));
    }
    let (group, row) = pick(rows, &mut rng)?;
    let shard = member.node.replica_status(group)?.descriptor;
    let (members, strangers): (Vec<NodeId>, Vec<NodeId>) = nodes
        .into_iter()
        .filter(|node| *node != me)
        .partition(|node| shard.replicas.iter().any(|(replica, _)| replica == node));
    let kind = rng.random_range(0..7);
    let (name, changed) = match kind {
        0..2 => ("hand-over for load", cluster.lead_for_load(group, pick(members, &mut rng)?).await),
        2..4 => ("move for load", cluster.move_for_load(group.get(), me, pick(strangers, &mut rng)?).await),
        4..6 if row > shard.span.start => ("split for load", cluster.split_near(row, Urgency::ForLoad).await),
        // Merges keep rows for further splits. The border before the first table stays.
        6 if root_row(shard.span.start.as_bytes()).is_ok() => {
            ("merge", cluster.merge(&shard.span.start, Urgency::Optional).await)
        }
        _ => return None,
    };
    changed.is_ok().then_some(name)
}

fn pick<T>(mut among: Vec<T>, rng: &mut SmallRng) -> Option<T> {
    (!among.is_empty()).then(|| among.swap_remove(rng.random_range(0..among.len())))
}
