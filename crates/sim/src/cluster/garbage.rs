//! The garbage-collection horizon: leaders are told to raise it, and every node drops, in its own time, what only reads
//! below the horizon of its replica could see. What was dropped is kept aside, since it is a part of the truth.

use meridian_mvcc::Expiry;
use meridian_shard::Input;
use meridian_storage::{Durability, Engine, Family, MemoryEngine, Mutation, Reader, WriteBatch};
use meridian_types::{Duration, Key, NodeId, Span, Timestamp};

use super::planted::DriverBug;
use super::schema;
use super::world::Cluster;

/// Visits the garbage of a span, below a horizon.
pub(super) fn each_garbage(
    engine: &MemoryEngine,
    span: &Span,
    horizon: Timestamp,
    mut visit: impl FnMut(&[u8], &[u8]),
) {
    // Tombstones stay, since fills may come at any time.
    let expiry = Expiry::new(horizon, Timestamp::ZERO);
    let expired = meridian_mvcc::expired_in(engine, span, None, expiry, usize::MAX);
    for key in expired.expect("memory can be read").versions {
        let value = engine.get(Family::Data, &key).expect("memory can be read");
        visit(&key, &value.expect("the search has just seen it"));
    }
}

impl Cluster {
    /// What an entry of the log is about to remove for good is a part of the truth, too.
    pub(super) fn keep_erased(&mut self, id: NodeId, batch: &WriteBatch) {
        for mutation in batch.mutations() {
            let Mutation::DeleteSpan { family: Family::Data, span } = mutation else { continue };
            let engine = &self.nodes[&id].engine;
            let mut cursor = engine.cursor(Family::Data, span);
            let mut more = cursor.first().expect("memory can be read");
            while more {
                self.swept.insert(cursor.key().to_vec(), cursor.value().to_vec());
                more = cursor.next().expect("memory can be read");
            }
        }
    }

    /// Nobody reads the past any more.
    pub(super) fn collect_everything(&mut self) {
        for id in self.node_ids() {
            let node = &self.nodes[&id];
            let Some(tt) = node.now(self.scheduler.now()).tt.filter(|_| node.is_up) else { continue };
            for group in node.replicas.keys().copied().collect::<Vec<_>>() {
                self.step(id, group, Input::Collect(tt.earliest().prev()));
            }
        }
    }

    /// A version of an abandoned index that is still there, and where.
    pub(super) fn left_entry(&self) -> Option<(NodeId, Key)> {
        let spans: Vec<Span> = self.abandoned.iter().map(|number| schema::entries_of(*number)).collect();
        self.nodes.values().find_map(|node| {
            let left =
                |span: &&Span| !meridian_mvcc::is_empty(&node.engine, span).expect("memory can be read");
            spans.iter().find(left).map(|span| (node.id, span.start.clone()))
        })
    }

    /// Keeps versions for a short time only, so that reads come too late now and then.
    pub(super) fn collect(&mut self, id: NodeId) {
        let Some(tt) = self.nodes[&id].now(self.scheduler.now()).tt else { return };
        let retention = Duration::from_millis(1 + self.rng.below(200));
        let horizon = tt.earliest().saturating_sub(retention);
        for group in self.nodes[&id].replicas.keys().copied().collect::<Vec<_>>() {
            self.step(id, group, Input::Collect(horizon));
        }
    }

    /// One node's vacuum.
    pub(super) fn sweep(&mut self, id: NodeId) {
        let eager = self.has_bug(DriverBug::SweepTooMuch);
        let node = self.nodes.get_mut(&id).expect("nodes are fixed");
        let mut batch = WriteBatch::new();
        for hosted in node.replicas.values() {
            let horizon = match hosted.replica.gc_horizon() {
                Timestamp::ZERO => continue,
                _ if eager => Timestamp::MAX,
                horizon => horizon,
            };
            each_garbage(&node.engine, &hosted.replica.descriptor().span, horizon, |key, value| {
                batch.delete(Family::Data, key.to_vec());
                self.swept.insert(key.to_vec(), value.to_vec());
                self.stats.swept += 1;
            });
        }
        node.engine.write(batch, Durability::Buffered).expect("memory takes writes");
    }
}
