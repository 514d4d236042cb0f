//! Replicas whose groups no longer have them as members.
//!
//! ```text
//!   applied here: members without this node --+
//!   told by a member (NotMember, newer) ------+--> unlisted, stopped --> rows erased, synced --> log entries forgotten
//!   found so at the start --------------------+
//! ```
//! A replica that was away while it was removed canvasses or asks for the log when it comes back. Whoever it asks gives it
//! the log, as to a member, so that it applies what came before its removal: a split among that leaves a replica of the
//! other half here, which counts in quorums of its group. Where the log does not reach back so far, the answer is the
//! generation of a descriptor that does not name it; a descriptor of its own that is older settles it, since a node
//! becomes a member again only by a newer one, and first as a read-only replica from a snapshot. What it had of shards
//! that were split off meanwhile goes with the rest: their other members send a snapshot when they talk to it.
//! Beside a witness only one of those may have the rows, so such a shard splits only while its voters are present.
//!
//! All members that the replica knows may have left too. So while it finds no leader, it also asks the other nodes.
//!
//! Invariants: promise and vote survive, so a node that becomes a member again has not forgotten what it promised (I-3);
//! what it accepted does not, so no snapshot begins a replica here whose descriptor is not newer than the removal; and
//! none begins in a span that is being erased.

use std::sync::Arc;
use std::time::Duration;

use meridian_keys::local;
use meridian_mvcc::erase_span;
use meridian_paxos::{Envelope, Message};
use meridian_rpc::peer::PeerMessage;
use meridian_shard::{Input, ShardError, Stranger};
use meridian_storage::{Durability, Family, StorageError, WriteBatch};
use meridian_types::{GroupId, NodeId, Span};

use super::{Parts, Replicas};
use crate::background::Hurry;
use crate::host::Host;
use crate::replicas::cell::{Cell, Core, Phase};
use crate::replicas::merges::ABSORBED;

/// The pause between two attempts to erase a replica on a full disk. The rows go at the first, which makes room for the
/// log's records.
const ROOM_PAUSE: Duration = Duration::from_secs(1);

/// One in so many failed elections asks a node outside the group. The members come first, since their logs reach further
/// back than those of their successors.
const ASK_OUTSIDE_EVERY: usize = 4;

impl Replicas {
    /// Now and then asks one of the other nodes for the log, each in turn. The replica's next tick sends the message.
    pub(super) fn note_failed_election(&self, core: &mut Core) {
        core.failed_elections += 1;
        if !core.failed_elections.is_multiple_of(ASK_OUTSIDE_EVERY) {
            return;
        }
        let shard = core.replica.descriptor();
        let mut outside = self.peers.others();
        outside.retain(|node| shard.replicas.iter().all(|(member, _)| member != node));
        let Some(place) = (core.failed_elections / ASK_OUTSIDE_EVERY).checked_rem(outside.len()) else {
            return;
        };
        let message = Message::CatchUp { from_slot: core.replica.chosen().0.next() };
        let envelope = Envelope { group: shard.group, from: self.node, to: outside[place], message };
        self.peers.send_all(std::iter::once(envelope));
    }

    /// True for what a replica sends that does not know that it was removed; it is taught or told.
    pub(crate) fn is_stranger(
        &self,
        host: &impl Parts,
        cell: &Arc<Cell>,
        from: NodeId,
        message: &Message,
    ) -> bool {
        let stranger = cell.core.lock().replica.stranger(from, message);
        match stranger {
            None => return false,
            Some(Stranger::Taught { from_slot }) => {
                self.step(host, cell, Input::Paxos { from, message: Message::CatchUp { from_slot } });
            }
            Some(Stranger::Told { generation }) => {
                self.peers.send(from, PeerMessage::NotMember { group: cell.group, generation });
            }
        }
        true
    }

    pub(crate) fn on_not_member(&self, host: &impl Parts, group: GroupId, generation: u64) {
        if let Some(cell) =
            self.cells.get(group).filter(|cell| generation != ABSORBED || !self.is_awaited(cell))
        {
            self.remove_replica(host, &cell, generation);
        }
    }

    /// Drops a replica, and all that it has, in the background. The generation is that of the descriptor without it.
    pub(crate) fn remove_replica(&self, host: &impl Parts, cell: &Arc<Cell>, generation: u64) {
        let mut core = cell.core.lock();
        let is_gone = core.replica.is_removed() || core.replica.descriptor().generation < generation;
        if core.phase != Phase::Serving || !is_gone {
            return;
        }
        // Before it is unlisted, so that no snapshot begins in the span meanwhile.
        let span = core.replica.descriptor().span.clone();
        self.cells.begin_erasure(cell.group, span.clone());
        if !self.cells.take(cell) {
            self.cells.end_erasure(cell.group);
            return;
        }
        self.wake(cell, &mut core, self.clock.now());
        cell.end_rows_epoch();
        core.phase = Phase::Stopped;
        let waiters = std::mem::take(&mut core.waiters);
        // At a replica that follows only reads wait, which may be sent elsewhere.
        let error = if core.is_leading {
            ShardError::OutcomeUnknown
        } else {
            ShardError::NotLeader { group: cell.group, leader: None }
        };
        drop(core);
        waiters.into_values().for_each(|waiter| self.peers.deliver(waiter, Err(error.clone())));
        self.cells.note_leading(cell, false);
        tracing::info!(group = cell.group.get(), "replica removed: its group has other members");
        let cell = cell.clone();
        // Ends with the erasure, or finds the node stopped; the next start then erases.
        (host as &dyn Host).in_background("remove-replica".to_owned(), Hurry::None, move |host| async move {
            let replicas = host.replicas();
            host.until(|| cell.core.lock().applies_queued == 0).await;
            // A queued write would bring entries back after the log is forgotten.
            host.until(|| !cell.is_writing() || replicas.disk.has_failed()).await;
            if host.is_stopped() || cell.is_writing() || !replicas.until_kept(&*host, &cell).await {
                return;
            }
            while !host.is_stopped() {
                match replicas.erase(cell.group, &span, generation) {
                    Ok(()) => {
                        replicas.cells.end_erasure(cell.group);
                        return replicas.counters.replicas_removed.add(1);
                    }
                    Err(StorageError::NoSpace { .. }) => tokio::time::sleep(ROOM_PAUSE).await,
                    Err(error) => return host.disk_failed(&error),
                }
            }
        });
    }

    /// The generation that has removed this node from the group of a replica which was just loaded, if any.
    ///
    /// An older copy of the data may have a replica that the log has forgotten since. It must not vote, because it lacks
    /// what it had accepted (I-3). An absorbed one stays: all members had its seal, and its rows may have no other copy.
    pub(crate) fn removal_of(&self, cell: &Cell) -> Result<Option<u64>, StorageError> {
        let (generation, is_removed) = {
            let core = cell.core.lock();
            (core.replica.descriptor().generation, core.replica.is_removed())
        };
        if is_removed {
            return Ok(Some(generation));
        }
        let left_at = self.disk.removed_at(cell.group)?;
        let is_forgotten = generation < left_at && left_at != ABSORBED && self.disk.has_left(cell.group)?;
        Ok(is_forgotten.then_some(left_at))
    }

    /// Erases a replica that is found removed at the start. What has to wait for room or for a repair goes on in the
    /// background.
    pub(crate) fn finish_removal(
        &self,
        host: &impl Parts,
        cell: &Arc<Cell>,
        generation: u64,
    ) -> Result<(), StorageError> {
        let span = cell.core.lock().replica.descriptor().span.clone();
        // The node may have stopped between a scrub's verdict and its removal (I-13).
        let kept = self.disk.keep_odd_rows(cell.group, &|| false);
        match kept.and_then(|_| self.erase(cell.group, &span, generation)) {
            Err(StorageError::NoSpace { .. } | StorageError::Damaged { .. }) => {
                self.insert(host, cell);
                self.remove_replica(host, cell, generation);
                Ok(())
            }
            erased => erased,
        }
    }

    /// Erases what a group has in both engines, the rows first: without a descriptor the replica is gone.
    fn erase(&self, group: GroupId, span: &Span, generation: u64) -> Result<(), StorageError> {
        let mut batch = WriteBatch::new();
        batch.delete_span(Family::State, local::group_span(group));
        batch.delete_span(Family::Staged, local::group_span(group));
        batch.delete_span(Family::Files, local::group_span(group));
        erase_span(&mut batch, span);
        self.disk.write_data(&batch, Durability::Buffered)?;
        self.disk.sync_data()?;
        self.disk.forget_log(group, generation)
    }
}
