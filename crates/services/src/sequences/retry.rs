//! Decides which values of an earlier attempt a retry may keep (docs/decisions/0187).
//!
//! **O-2: a retry keeps a value of an ordered sequence only if its basis is unchanged, or no other session has drawn
//! since.** Otherwise a rival could take a lost lock, and commit a later value before the retry commits an earlier one.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use meridian_catalog::{ObjectId, SequenceDesc};
use meridian_exec::Basis;
use meridian_types::Timestamp;

/// A value that was drawn, or set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Drawn {
    pub(super) of: ObjectId,
    /// The counter that has given it. A retry of RESTART makes another.
    pub(super) counter: ObjectId,
    /// The number of times that the session had set the sequence.
    pub(super) epoch: u32,
    pub(super) value: i64,
    /// `is_called` of a `setval`; `None` for a draw.
    pub(super) set: Option<bool>,
    /// The answer of its statement can still be withdrawn, so another value costs the client no error.
    pub(super) is_unseen: bool,
    /// A time before the draw. A transaction with a later value commits above it.
    pub(super) since: Timestamp,
}

impl Drawn {
    /// The bytes that a value counts against `transparent_retry_limit`.
    pub const CHARGE: usize = 16;
    /// The values that a statement remembers for a retry. Beyond them a retry draws new ones.
    pub const REMEMBERED_MAX: usize = 1 << 16;

    /// `true` for a call of `setval`.
    pub fn is_set(&self) -> bool {
        self.set.is_some()
    }

    /// Notes that the client may have the value.
    pub fn show(&mut self) {
        self.is_unseen = false;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Keep,
    /// Keep the value if this is still the last one that the sequence has given.
    KeepIfLast(i64),
    DrawAnew,
}

/// The session's own draws from one sequence.
#[derive(Default)]
struct Trail {
    /// The first and the last of its latest values, between which no other session has drawn.
    streak: Option<(i64, i64)>,
    /// In this attempt, no other session had drawn when the transaction had this basis.
    confirmed: Option<Basis>,
    /// The times of a value that a retry has replaced, and of the session's later ones. All go, to keep their order.
    replaced: Option<RangeInclusive<Timestamp>>,
    /// The greatest [`Drawn::since`].
    latest: Timestamp,
    /// Counts the session's calls of `setval` that have changed the counter.
    epoch: u32,
    /// A replay has set the counter differently, which has voided the calls of all earlier epochs.
    valid_from: u32,
}

#[derive(Default)]
pub(super) struct Trails {
    all: HashMap<ObjectId, Trail>,
    /// The transaction has also written the rows of so many of its first row locks. Its rivals are taken to do the
    /// same, so their versions tell of them. Any other lock leaves no trace.
    pub(super) written_locks: usize,
}

impl Trails {
    /// Notes a new value.
    pub(super) fn note(&mut self, of: &SequenceDesc, drawn: &Drawn) {
        let trail = self.all.entry(drawn.of).or_default();
        let streak = trail.streak.filter(|(_, last)| last.checked_add(of.increment) == Some(drawn.value));
        trail.streak = Some((streak.map_or(drawn.value, |(first, _)| first), drawn.value));
        trail.latest = trail.latest.max(drawn.since);
    }

    pub(super) fn epoch(&self, of: ObjectId) -> u32 {
        self.all.get(&of).map_or(0, |trail| trail.epoch)
    }

    /// Notes a `setval` that has changed the counter. In a replay, all later calls must then be made anew.
    pub(super) fn note_set(&mut self, of: ObjectId, is_replaying: bool) {
        let trail = self.all.entry(of).or_default();
        trail.epoch += 1;
        if is_replaying {
            trail.valid_from = trail.epoch;
        }
    }

    /// `true` if the counter no longer reflects a call of an earlier attempt.
    pub(super) fn is_void(&self, drawn: &Drawn, of: &SequenceDesc) -> bool {
        drawn.counter != of.counter_id()
            || self.all.get(&drawn.of).is_some_and(|trail| drawn.epoch < trail.valid_from)
    }

    /// Called when work runs again.
    pub(super) fn forget_confirmations(&mut self) {
        self.all.values_mut().for_each(|trail| trail.confirmed = None);
    }

    /// Judges an earlier value at the place of its draw, where the retry has taken the locks of `basis` again.
    pub(super) fn judge(&self, drawn: &Drawn, basis: Basis) -> Verdict {
        let Some(trail) = self.all.get(&drawn.of) else { return Verdict::Keep };
        // The counter has been set since, so a new value would come from the wrong range.
        if drawn.epoch < trail.epoch {
            return Verdict::Keep;
        }
        if trail.replaced.as_ref().is_some_and(|times| times.contains(&drawn.since)) {
            return Verdict::DrawAnew;
        }
        let has_changed =
            basis.newest > drawn.since || basis.row_locks > self.written_locks || basis.table_locks > 0;
        // A statement that runs again may have let its advisory locks go, and reads newer rows.
        let may_have_changed = !basis.is_plain_insert || basis.advisory_calls > 0 || basis.row_locks > 0;
        if !(has_changed || (drawn.is_unseen && may_have_changed)) {
            return Verdict::Keep;
        }
        match trail.streak.filter(|(first, last)| (first.min(last)..=first.max(last)).contains(&&drawn.value))
        {
            Some(_) if trail.confirmed == Some(basis) => Verdict::Keep,
            Some((_, last)) => Verdict::KeepIfLast(last),
            None => Verdict::DrawAnew,
        }
    }

    /// Notes the outcome for a value that was in doubt.
    pub(super) fn conclude(&mut self, drawn: &Drawn, basis: Basis, is_kept: bool) {
        let trail = self.all.entry(drawn.of).or_default();
        if is_kept {
            trail.confirmed = Some(basis);
        } else {
            trail.replaced = Some(drawn.since..=trail.latest);
        }
    }
}
