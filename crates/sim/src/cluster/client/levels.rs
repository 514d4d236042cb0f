//! Transactions of weaker isolation levels: what they see without locks, and when a row is too new for them (docs/decisions/0041).
//!
//! ```text
//!   a statement --plain read at the view's snapshot--> lock of the row that it writes --newer than the snapshot?
//!                                                                                          no: the next statement
//!                                                                                          yes: again, or the transaction is over
//! ```
//! The view is that of the product. Every plain read goes into the history as one of the present: it has to see what was answered
//! before its snapshot was chosen. Nothing may come between the snapshot and the commit in rows that were found there and written.

use meridian_kv_api::{Newer, ReadCheck, Reads, View};

use super::*;

/// What a transaction of a weaker level has read.
#[derive(Debug)]
pub(super) struct Weak {
    view: View,
    is_one_snapshot: bool,
    /// What was answered before this moment is in the snapshot: when that was chosen, or when its statement began.
    since: Timestamp,
    /// The statement at hand, and whether it has found the row that it is about to lock.
    statement: Option<usize>,
    has_found: bool,
    /// The client has no undo for a single statement.
    has_written: bool,
    /// Since when rows that were written must be as they were found.
    found: Vec<(Key, Timestamp)>,
}

impl Weak {
    /// For one transaction in four each: one snapshot, or one for each statement.
    pub(super) fn of(number: u64) -> Option<Weak> {
        let mode = match number % 4 {
            0 => Reads::Snapshot,
            1 => Reads::Statement,
            _ => return None,
        };
        Some(Weak {
            view: View::new(mode),
            is_one_snapshot: mode == Reads::Snapshot,
            since: Timestamp::ZERO,
            statement: None,
            has_found: false,
            has_written: false,
            found: Vec::new(),
        })
    }

    /// A statement begins, unless it goes on.
    pub(super) fn begin(&mut self, statement: usize, now: Timestamp, keeps_snapshot: bool) {
        if self.statement != Some(statement) {
            self.statement = Some(statement);
            self.has_found = false;
            if !self.is_one_snapshot {
                self.since = now;
            }
            if !keeps_snapshot {
                self.view.begin_statement();
                self.has_written = false;
            }
        }
    }

    /// True when the next thing is to lock what was found.
    pub(super) fn has_found(&self) -> bool {
        self.has_found
    }

    /// The snapshot of a plain read.
    pub(super) fn snapshot(&mut self, latest: Timestamp, now: Timestamp) -> Timestamp {
        if self.is_one_snapshot && self.view.at() == Timestamp::ZERO {
            self.since = now;
        }
        self.view.snapshot(|| Ok(latest)).ok().flatten().expect("these levels read snapshots")
    }

    /// A plain read is over. Returns its snapshot, and since when that has to see everything.
    pub(super) fn read(&mut self, span: Span, writes: bool) -> (Timestamp, Timestamp) {
        let at = self.view.at();
        assert!(self.view.note(at, span), "the snapshot moved under a read");
        self.has_found = writes;
        (at, self.since)
    }

    /// A row is locked of which nothing is newer than `newest`.
    pub(super) fn lock(&mut self, key: &Key, newest: Timestamp, writes: bool, overwrites: bool) -> ReadCheck {
        let newer = if self.has_found { Newer::Conflicts } else { Newer::Counts };
        let at = self.view.at();
        let check = match self.view.check_locked_read(newest, newer) {
            ReadCheck::RestartStatement if self.has_written => ReadCheck::RestartTransaction,
            check => check,
        };
        if check != ReadCheck::Valid && !overwrites {
            if check == ReadCheck::RestartStatement {
                assert!(self.view.begin_again(), "the view said that the statement may be run again");
                self.has_found = false;
            }
            return check;
        }
        if writes {
            if at > Timestamp::ZERO && (self.has_found || self.is_one_snapshot) {
                self.found.push((key.clone(), at));
            }
            self.has_written = true;
        }
        ReadCheck::Valid
    }

    /// The statement at hand is rolled back, and another one takes its place.
    pub(super) fn give_up(&mut self) {
        self.statement = None;
    }

    /// What the commit timestamp has to be above.
    pub(super) fn at(&self) -> Timestamp {
        self.view.at()
    }

    /// Since when which rows must not have changed.
    pub(super) fn found(&mut self) -> Vec<(Key, Timestamp)> {
        std::mem::take(&mut self.found)
    }
}
