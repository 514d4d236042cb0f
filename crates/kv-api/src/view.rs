//! The snapshot and the read set of a read-write transaction's plain reads (docs/decisions/0041).
//!
//! ```text
//!   plain read    reads the snapshot `at`, chosen at the first read; under Proved it joins the read set
//!   locking read  may return a row newer than `at`:
//!                   Proved     if the read set is unchanged, the snapshot advances; otherwise a conflict
//!                   Snapshot   a conflict, unless a constraint check read the row
//!                   Statement  a conflict if the statement found the row in its snapshot
//!   conflict      if the current statement made all the reads, it is undone and restarts on a newer
//!                 snapshot with its locks; otherwise the transaction restarts
//! ```
//! Invariant: every span in the read set is unchanged from the time it was read up to `at`.

use meridian_tuning::tunable;
use meridian_types::{Span, Timestamp};

use crate::{KvError, Newer, Reads, SpanSet};

tunable! {
    /// Most spans in a read set. Beyond that, neighbours are merged, which can cause false conflicts but misses none.
    const READ_SET_SPANS_MAX: usize = 4096, small = 4;
}

/// What the transaction must do after a locking read, which may have returned a row newer than its snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadCheck {
    /// Nothing: the read is consistent with the isolation level.
    Valid,
    /// Check that the read set is unchanged, and advance the snapshot.
    Revalidate,
    RestartStatement,
    RestartTransaction,
}

/// The plain reads of one transaction.
#[derive(Debug, Default)]
pub struct View {
    mode: Reads,
    at: Option<Timestamp>,
    /// Timestamp for the first snapshot, if a stale one is allowed.
    start: Option<Timestamp>,
    /// The snapshot is older than the transaction.
    is_old: bool,
    /// The client has chosen `at`, so it never moves.
    is_pinned: bool,
    /// The current statement also reads the rows that it will write without locks.
    leaves_locks: bool,
    read_set: SpanSet,
    /// The plain reads of the weaker levels. No commit validates them; only a schema change asks for them.
    unproved: SpanSet,
    /// The newest version that was read under a lock.
    newest: Timestamp,
    /// The same for each [`crate::ReadLock`].
    newest_by_lock: [Timestamp; crate::ReadLock::Exclusive as usize + 1],
    /// Snapshot of the current statement's SKIP LOCKED reads; never older than the statement.
    skip_locked_at: Option<Timestamp>,
    /// No read of an earlier statement ties the transaction to its snapshot.
    is_fresh: bool,
    /// The current statement must be restarted.
    is_outdated: bool,
}

impl View {
    /// The view of a transaction that has read nothing.
    pub fn new(mode: Reads) -> Self {
        View { mode, is_fresh: true, ..View::default() }
    }

    /// Like [`View::new`], but the first snapshot may be as old as `start`. Only [`Reads::Proved`] uses `start`.
    pub fn starting_at(mode: Reads, start: Option<Timestamp>) -> Self {
        View { start: start.filter(|_| mode == Reads::Proved), ..View::new(mode) }
    }

    /// See [`ReadWriteOptions::pinned`](crate::ReadWriteOptions::pinned).
    #[must_use]
    pub fn pinned_to(self, at: Option<Timestamp>) -> Self {
        if at.is_none() {
            return self;
        }
        assert_eq!(self.mode, Reads::Snapshot, "only snapshot isolation keeps a snapshot whatever happens");
        View { at, is_pinned: true, is_fresh: false, ..self }
    }

    /// True if the snapshot never moves.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Starts a statement. Drops the snapshot unless earlier reads depend on it.
    pub fn begin_statement(&mut self) {
        self.is_fresh = match self.mode {
            Reads::Statement => true,
            Reads::Snapshot => self.at.is_none(),
            Reads::Locked | Reads::Proved => self.read_set.is_empty(),
        };
        if self.is_fresh {
            self.at = None;
        }
        self.skip_locked_at = None;
        self.is_outdated = false;
    }

    /// See [`KvTxn::swap_snapshot`](crate::KvTxn::swap_snapshot).
    pub fn swap_snapshot(&mut self, at: Option<Timestamp>) -> Option<Timestamp> {
        if self.mode == Reads::Statement { std::mem::replace(&mut self.at, at) } else { None }
    }

    /// See [`KvTxn::take_snapshot`](crate::KvTxn::take_snapshot).
    pub fn take_snapshot(&mut self, latest: impl FnOnce() -> Result<Timestamp, KvError>) {
        // The first read meets an unbounded clock itself.
        let _unbounded = self.snapshot(latest);
    }

    /// The snapshot for a plain read, chosen on first use; `None` if the read must lock.
    pub fn snapshot(
        &mut self,
        latest: impl FnOnce() -> Result<Timestamp, KvError>,
    ) -> Result<Option<Timestamp>, KvError> {
        if self.mode == Reads::Locked {
            return Ok(None);
        }
        if self.at.is_none() {
            let start = self.start.take();
            self.is_old = start.is_some();
            self.at = Some(start.map_or_else(latest, Ok)?.max(self.newest));
        }
        Ok(self.at)
    }

    /// The snapshot in which a SKIP LOCKED read looks for candidate rows.
    pub fn skip_locked_snapshot(
        &mut self,
        latest: impl FnOnce() -> Result<Timestamp, KvError>,
    ) -> Result<Timestamp, KvError> {
        if matches!(self.mode, Reads::Snapshot | Reads::Statement) {
            return Ok(self.snapshot(latest)?.expect("these levels read snapshots"));
        }
        if self.skip_locked_at.is_none() {
            self.skip_locked_at = Some(latest()?.max(self.newest));
        }
        Ok(self.skip_locked_at.expect("it was just chosen"))
    }

    /// The timestamp at which the SKIP LOCKED candidates were read.
    pub fn skip_locked_at(&self) -> Timestamp {
        let at = if matches!(self.mode, Reads::Snapshot | Reads::Statement) {
            self.at
        } else {
            self.skip_locked_at
        };
        at.unwrap_or(Timestamp::MAX)
    }

    /// Records that `span` was read at `at`. Returns `false` if the snapshot has moved meanwhile, and the read must be
    /// repeated.
    #[must_use]
    pub fn note(&mut self, at: Timestamp, span: Span) -> bool {
        if self.at != Some(at) {
            return false;
        }
        let reads = if self.mode == Reads::Proved { &mut self.read_set } else { &mut self.unproved };
        reads.insert(span);
        if READ_SET_SPANS_MAX.is_exceeded_by(reads.len()) {
            reads.coarsen();
        }
        true
    }

    /// Adds a read at `at`, which may precede the snapshot. All reads are then validated from the earlier timestamp on.
    /// Only the commit may follow.
    pub fn note_earlier(&mut self, at: Timestamp, span: Span) {
        self.at = Some(self.at.filter(|_| !self.read_set.is_empty()).map_or(at, |own| own.min(at)));
        self.read_set.insert(span);
    }

    /// See [`KvTxn::may_have_read`](crate::KvTxn::may_have_read).
    pub fn may_have_read(&self, span: &Span) -> bool {
        self.read_set.overlaps(span) || self.unproved.overlaps(span)
    }

    /// The reads that must be unchanged for the snapshot to move.
    fn binding_reads(&self) -> &SpanSet {
        if self.mode == Reads::Snapshot { &self.unproved } else { &self.read_set }
    }

    /// Makes the next read take a snapshot of the present. Returns `false` if earlier reads must be compared first.
    pub fn drop_snapshot(&mut self) -> bool {
        let is_free = self.binding_reads().is_empty() && !self.is_pinned;
        if is_free {
            (self.at, self.start) = (None, None);
        }
        is_free
    }

    /// See [`KvTxn::newest_under`](crate::KvTxn::newest_under).
    pub fn newest_under(&self, weakest: crate::ReadLock) -> Timestamp {
        self.newest_by_lock[weakest as usize..].iter().copied().max().unwrap_or_default()
    }

    /// Records a locking read, and [checks](View::check_locked_read) it.
    pub fn note_locked_read(&mut self, newest: Timestamp, locking: crate::Locking) -> ReadCheck {
        let known = &mut self.newest_by_lock[locking.locked().lock as usize];
        *known = newest.max(*known);
        self.check_locked_read(newest, locking.newer)
    }

    /// Checks a locking read against the snapshot. `newest` bounds the timestamps of the rows that it returned.
    pub fn check_locked_read(&mut self, newest: Timestamp, newer: Newer) -> ReadCheck {
        self.newest = self.newest.max(newest);
        if self.at.is_none_or(|at| newest <= at) {
            return ReadCheck::Valid;
        }
        match self.mode {
            Reads::Proved if !self.read_set.is_empty() => ReadCheck::Revalidate,
            Reads::Proved => {
                self.at = None;
                ReadCheck::Valid
            }
            Reads::Snapshot if newer != Newer::Fits => self.invalidate(),
            Reads::Statement if newer == Newer::Conflicts => self.invalidate(),
            Reads::Locked | Reads::Snapshot | Reads::Statement => ReadCheck::Valid,
        }
    }

    /// Handles stale reads. Restarting the statement is enough if it made all of the reads.
    pub fn invalidate(&mut self) -> ReadCheck {
        if !self.is_fresh {
            return ReadCheck::RestartTransaction;
        }
        self.is_outdated = true;
        ReadCheck::RestartStatement
    }

    /// If the current statement must be restarted, clears the snapshot and the read set, and returns `true`.
    pub fn begin_again(&mut self) -> bool {
        if !self.is_outdated {
            return false;
        }
        self.at = None;
        self.read_set = SpanSet::default();
        if self.mode == Reads::Snapshot {
            self.unproved = SpanSet::default();
        }
        self.begin_statement();
        true
    }

    /// The inputs for advancing the snapshot: its timestamp, the read set, and the target timestamp.
    pub fn to_compare(&self, latest: Timestamp) -> Option<(Timestamp, SpanSet, Timestamp)> {
        let at = self.at.filter(|_| !self.binding_reads().is_empty())?;
        Some((at, self.binding_reads().clone(), latest.max(self.newest).max(at)))
    }

    /// Advances the snapshot after `compared` was found unchanged between `from` and `to`. Returns `false` if the
    /// snapshot or the read set changed during the comparison.
    #[must_use]
    pub fn advance_snapshot(&mut self, from: Timestamp, to: Timestamp, compared: &SpanSet) -> bool {
        let is_all =
            !self.is_pinned && self.at == Some(from) && self.binding_reads().iter().eq(compared.iter());
        if is_all {
            self.at = Some(to);
            self.is_old = false;
        }
        is_all
    }

    /// Takes the read set for validation. Under [`Reads::Proved`] all later reads lock.
    pub fn take(&mut self) -> Option<(Timestamp, SpanSet)> {
        let read_set = std::mem::take(&mut self.read_set);
        if self.mode == Reads::Proved {
            self.mode = Reads::Locked;
        }
        self.at.filter(|_| !read_set.is_empty()).map(|at| (at, read_set))
    }

    /// Replaces the read set by its part that no replica has voted on.
    pub fn keep_reads(&mut self, rest: SpanSet) {
        self.read_set = rest;
    }

    /// See [`KvTxn::leave_locks`](crate::KvTxn::leave_locks).
    pub fn leave_locks(&mut self, on: bool) {
        self.leaves_locks = on && (self.start.is_some() || self.is_old);
    }

    /// True if locking reads with [`LockWait::Wait`](crate::LockWait::Wait) run as plain reads.
    pub fn leaves_locks(&self) -> bool {
        self.leaves_locks && self.mode == Reads::Proved
    }

    /// True if rows were read at a snapshot older than the transaction. They need validation even without writes.
    pub fn is_old(&self) -> bool {
        self.is_old && !self.read_set.is_empty()
    }

    /// The read set that the commit must validate.
    pub fn read_set(&self) -> &SpanSet {
        &self.read_set
    }

    pub fn has_read_set(&self) -> bool {
        !self.read_set.is_empty()
    }

    /// The snapshot timestamp, if it also binds later statements.
    pub fn fixed_snapshot(&self) -> Option<Timestamp> {
        match self.mode {
            Reads::Locked | Reads::Statement => None,
            Reads::Snapshot => self.at,
            Reads::Proved => self.at.filter(|_| !self.read_set.is_empty()),
        }
    }

    /// The snapshot timestamp, or zero. The commit timestamp must be above it.
    pub fn at(&self) -> Timestamp {
        self.at.unwrap_or_default()
    }

    /// A timestamp at or above all versions that the transaction has read.
    pub fn newest_seen(&self) -> Timestamp {
        self.at().max(self.newest)
    }

    /// True if a newer snapshot can replace this one without validation.
    pub fn is_movable(&mut self) -> bool {
        match self.mode {
            Reads::Locked | Reads::Statement => true,
            Reads::Snapshot => self.at.is_none(),
            Reads::Proved => {
                if self.read_set.is_empty() {
                    self.at = None;
                }
                self.at.is_none()
            }
        }
    }

    pub fn mode(&self) -> Reads {
        self.mode
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Key;

    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp::from_nanos(n)
    }

    fn point(key: &str) -> Span {
        Span::point(&Key::new(key.as_bytes().to_vec()))
    }

    fn view(mode: Reads) -> View {
        let mut view = View::new(mode);
        view.begin_statement();
        view
    }

    fn read(view: &mut View, now: u64) -> Option<Timestamp> {
        let at = view.snapshot(|| Ok(ts(now))).unwrap()?;
        assert!(view.note(at, point("a")));
        Some(at)
    }

    #[test]
    fn a_newer_row_moves_the_snapshot_where_the_commit_proves() {
        let mut view = view(Reads::Proved);
        assert_eq!(view.check_locked_read(ts(5), Newer::Counts), ReadCheck::Valid);
        assert_eq!(read(&mut view, 3), Some(ts(5)), "never below what was seen under a lock");
        assert_eq!(view.check_locked_read(ts(5), Newer::Counts), ReadCheck::Valid);
        assert_eq!(view.check_locked_read(ts(8), Newer::Counts), ReadCheck::Revalidate);
        let (from, spans, to) = view.to_compare(ts(7)).unwrap();
        assert_eq!((from, to), (ts(5), ts(8)));
        assert!(view.advance_snapshot(from, to, &spans));
        assert_eq!(view.check_locked_read(ts(8), Newer::Counts), ReadCheck::Valid);
        assert!(!view.note(from, point("b")), "what was read before the move is read again");
    }

    #[test]
    fn a_statement_is_run_again_where_nothing_before_it_counts() {
        for mode in [Reads::Proved, Reads::Snapshot, Reads::Statement] {
            let mut view = view(mode);
            read(&mut view, 3);
            assert_eq!(view.invalidate(), ReadCheck::RestartStatement, "{mode:?}");
            assert!(view.begin_again());
            assert_eq!(read(&mut view, 9), Some(ts(9)));
            view.begin_statement();
            read(&mut view, 20);
            let again = mode == Reads::Statement;
            assert_eq!(view.invalidate() == ReadCheck::RestartStatement, again, "{mode:?}");
            assert_eq!(view.begin_again(), again);
        }
    }

    #[test]
    fn rows_that_constraints_look_at_may_be_newer_below_serializable() {
        for mode in [Reads::Snapshot, Reads::Statement] {
            let mut view = view(mode);
            read(&mut view, 3);
            assert_eq!(view.check_locked_read(ts(8), Newer::Fits), ReadCheck::Valid);
            assert_eq!(view.check_locked_read(ts(2), Newer::Conflicts), ReadCheck::Valid, "this one is not");
            let by_key = if mode == Reads::Snapshot { ReadCheck::RestartStatement } else { ReadCheck::Valid };
            assert_eq!(view.check_locked_read(ts(8), Newer::Counts), by_key);
            assert_eq!(view.check_locked_read(ts(8), Newer::Conflicts), ReadCheck::RestartStatement);
        }
    }

    #[test]
    fn what_is_taken_for_the_proof_is_read_under_locks_from_then_on() {
        let mut view = view(Reads::Proved);
        read(&mut view, 3);
        let (at, read_set) = view.take().unwrap();
        assert_eq!((at, read_set.len()), (ts(3), 1));
        assert_eq!(read(&mut view, 9), None);
        assert!(view.take().is_none());
    }

    #[test]
    fn those_who_skip_locked_rows_look_at_the_present() {
        let mut view = view(Reads::Proved);
        read(&mut view, 3);
        assert_eq!(view.skip_locked_snapshot(|| Ok(ts(9))).unwrap(), ts(9));
        assert_eq!(
            (view.skip_locked_snapshot(|| Ok(ts(12))).unwrap(), view.skip_locked_at()),
            (ts(9), ts(9))
        );
        view.begin_statement();
        assert_eq!(view.skip_locked_snapshot(|| Ok(ts(12))).unwrap(), ts(12));
    }
}
