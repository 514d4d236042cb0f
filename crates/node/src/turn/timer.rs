//! The moments at which a turn's replicas want to be ticked.
//!
//! The first deadline ends the turn's sleep, so commit wait needs no thread of its own.
//!
//! Every replica has at most one entry that counts. To ask for an earlier moment adds an entry; to ask for a later one
//! changes nothing, and the tick that comes too early does no harm. So most steps touch nothing but one atomic.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering::Relaxed;

use meridian_types::{GroupId, Timestamp};

use crate::replicas::cell::Cell;

#[derive(Default)]
pub(super) struct Timer(BinaryHeap<Reverse<(Timestamp, GroupId)>>);

impl Timer {
    pub(super) fn add(&mut self, at: Timestamp, group: GroupId) {
        self.0.push(Reverse((at, group)));
    }

    /// The first deadline; [`Timestamp::MAX`] without any.
    pub(super) fn next(&self) -> Timestamp {
        self.0.peek().map_or(Timestamp::MAX, |Reverse((at, _))| *at)
    }

    /// Removes an entry whose time has come.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Option<(Timestamp, GroupId)> {
        (self.next() <= now).then(|| self.0.pop())?.map(|Reverse(entry)| entry)
    }
}

/// Returns `true` if `at` is earlier than the cell's schedule, and so needs an entry.
pub(super) fn advance_schedule(cell: &Cell, at: Timestamp) -> bool {
    // Only the holder of the cell's lock schedules, so this is no race with another one. The reset in `take_schedule`
    // is followed by a tick, which schedules again.
    let is_earlier = at.as_nanos() < cell.scheduled.load(Relaxed);
    if is_earlier {
        cell.scheduled.store(at.as_nanos(), Relaxed);
    }
    is_earlier
}

/// Forgets the schedule of a cell whose entry at `at` has come; false when another entry counts.
pub(crate) fn take_schedule(cell: &Cell, at: Timestamp) -> bool {
    cell.scheduled.compare_exchange(at.as_nanos(), u64::MAX, Relaxed, Relaxed).is_ok()
}
