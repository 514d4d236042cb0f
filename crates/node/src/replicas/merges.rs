//! Replicas of groups that were merged into their left neighbours.
//!
//! ```text
//!   the left replica comes to Absorb --> right replica unlisted --> one batch, synced --> right log forgotten, for ever
//!   a snapshot covers the first key of a replica of another group --+
//!   a peer says that the group is gone -----------------------------+--> removed with its rows (`removal`)
//! ```
//! The first way keeps the rows, and is the usual one. The others are for a node that was away: its left replica gets both
//! spans by a snapshot.
//!
//! Invariant: a replica is unlisted once, so its rows are either absorbed or erased, never both. A left replica's lock is
//! taken before its right neighbour's.

use std::sync::Arc;

use meridian_shard::{Input, NeighbourRead, ShardError};
use meridian_types::GroupId;

use super::{Parts, Replicas};
use crate::replicas::cell::{Cell, Core, Phase, Reply};

/// In the place of the generation by which a node has left a group: the group itself is gone.
pub(crate) const ABSORBED: u64 = u64::MAX;

impl Replicas {
    /// Stops the neighbour that a replica waits for, once it is ready and read. Returns what the replica is to be told, and adds the
    /// answers to the neighbour's waiters.
    pub(super) fn stop_neighbour(&self, left: &mut Core, replies: &mut impl Extend<Reply>) -> Option<Input> {
        let cell = self.cells.get(left.replica.awaited_neighbour()?)?;
        let mut right = cell.core.lock();
        let is_ready = right.phase == Phase::Serving && right.applies_queued == 0 && !cell.is_writing();
        if !is_ready || !right.replica.is_sealed_for(&left.replica) {
            return None;
        }
        // The neighbour's state counts only if its rows were in place throughout the read.
        let seen = (Arc::downgrade(&cell), cell.rows_epoch());
        let is_same =
            left.neighbour.as_ref().is_some_and(|(known, epoch)| known.ptr_eq(&seen.0) && *epoch == seen.1);
        if !is_same || left.replica.neighbour_read() == NeighbourRead::NotBegun {
            left.neighbour = Some(seen);
            return Some(Input::NeighbourSealed);
        }
        if left.replica.neighbour_read() == NeighbourRead::UnderWay || !self.cells.take(&cell) {
            return None;
        }
        left.neighbour = None;
        cell.end_rows_epoch();
        self.wake(&cell, &mut right, self.clock.now());
        right.phase = Phase::Stopped;
        // A sealed shard has proposed nothing whose outcome a caller could miss.
        let gone = ShardError::UnknownGroup { group: cell.group };
        replies.extend(
            std::mem::take(&mut right.waiters).into_values().map(|waiter| (waiter, Err(gone.clone()))),
        );
        self.cells.note_leading(&cell, false);
        left.absorbed = Some(cell.group);
        Some(Input::NeighbourStopped)
    }

    /// Drops the log of a group whose rows are durably its neighbour's.
    pub(crate) fn forget_absorbed(&self, host: &impl Parts, group: GroupId) {
        let forget = || self.disk.forget_log(group, ABSORBED);
        if let Err(error) = self.disk.rooms().wait(|| host.is_stopped(), forget) {
            host.disk_failed(&error);
        }
    }

    /// True while the left neighbour of a replica here has not come to the merge yet, and may still absorb it.
    pub(super) fn is_awaited(&self, right: &Cell) -> bool {
        let right = right.core.lock().replica.descriptor().clone();
        self.cells.all().iter().any(|left| left.core.lock().replica.borders_on(&right))
    }
}
