//! Versions written at a timestamp of the past, beneath whatever is newer: the backfill of an index.
//!
//! ```text
//!   row a    live writers:  95: "y"   80: -            fill at 70: an entry that nobody sees at or above 80
//!   row b    (nothing)                                  fill at 70: the entry
//! ```
//! A fill takes no locks, meets no transaction and moves neither the floor nor what is shown. It is sound only where
//! nobody reads: the caller sees to it that no reader comes to these keys at or above `at` until all fills are applied
//! *and known to be*. For the second half the answer says up to where followers may believe that they know everything: a
//! timestamp above `closed` is closed by a message that names the fill's slot or a later one, so that a follower which
//! serves it has applied the fill (I-8 for readers above `closed`).
//!
//! *Files.* Many versions come as sorted files. Each is a log entry that replicas keep like a value; a last entry settles all
//! that are kept, which puts their versions in place. So a replica's state is a function of its log at any time (I-6), and
//! whoever copies or restarts it needs to know nothing of files:
//!
//! ```text
//!   log:    file 1   file 2   commit   file 3   settle      a split settles, too: a file may have versions of both halves
//!   Files:  1        1 2      1 2      1 2 3    -
//!   Data:                     commit   commit   1 2 3 commit
//! ```
//! A driver may put versions in place ahead, so that settling takes no time: nobody reads them.
//!
//! *Loads.* A load may have written an entry beneath the snapshot that a fill comes from, and commit above it. The fill would lie
//! above the entry and cover it. So it is refused: the backfill waits for the load, and reads the rows again.
//!
//! A version below the garbage-collection horizon does no harm: of each row the newest version at or below the horizon
//! stays, tombstones included, and hides what is filled in beneath it. The vacuum spares the tombstones that are younger
//! than any unfinished backfill.

use bytes::Bytes;
use meridian_types::{Span, Timestamp};

use crate::command::Command;
use crate::marks::{Fate, span_of};
use crate::replica::{Replica, Step};
use crate::{AbortReason, RequestId, Response, ShardError, Write};

impl Replica {
    pub(crate) fn fill(
        &mut self,
        id: RequestId,
        at: Timestamp,
        until: Timestamp,
        writes: Vec<Write>,
        cx: &mut Step<'_>,
    ) {
        let keys =
            if writes.is_empty() { Span::point(&self.state.descriptor.span.start) } else { span_of(&writes) };
        self.propose_fill(id, (at, until), &keys, Command::Fill { at, writes }, cx);
    }

    pub(crate) fn fill_file(
        &mut self,
        id: RequestId,
        (at, until): (Timestamp, Timestamp),
        keys: &Span,
        file: Bytes,
        cx: &mut Step<'_>,
    ) {
        self.propose_fill(id, (at, until), keys, Command::FillFile { at, file }, cx);
    }

    pub(crate) fn settle_files(&mut self, id: RequestId, keys: &Span, cx: &mut Step<'_>) {
        self.propose_fill(id, (Timestamp::ZERO, Timestamp::MAX), keys, Command::Settle, cx);
    }

    pub(crate) fn has_all(&self, keys: &Span) -> bool {
        self.state.descriptor.span.contains_span(keys)
    }

    fn propose_fill(
        &mut self,
        id: RequestId,
        (at, until): (Timestamp, Timestamp),
        keys: &Span,
        command: Command,
        cx: &mut Step<'_>,
    ) {
        if !self.has_all(keys) {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        let now = cx.now.tt;
        if now.is_none_or(|tt| tt.latest() > until) {
            return cx.abort(id, AbortReason::NoTimestamp);
        }
        // Applied only once absolute time is past it here, too.
        if now.is_none_or(|tt| at > tt.latest()) {
            return cx.reply(id, Err(ShardError::InFuture { at }));
        }
        // What is on its way has no mark yet. Settling, at zero, covers nothing new.
        if at > Timestamp::ZERO && self.is_hiding_in(keys) {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        match self.state.marks.against_fill(keys, at) {
            None => {}
            // The gateway waits for a while, and its job is taken up again later.
            Some(Fate::Open) => return cx.reply(id, Err(ShardError::Overloaded)),
            // Rows that are read again have what the load has written.
            Some(_) => return cx.abort(id, AbortReason::NoTimestamp),
        }
        if !self.can_propose() || self.leader_mut().is_draining() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let slot = self.propose_plain(command, cx);
        self.leader_mut().fills.insert(slot, id);
    }

    /// A fill is applied here; whoever waits for it is answered.
    pub(crate) fn on_filled(&mut self, slot: meridian_types::Slot, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let closed = leader.closed;
        if let Some(id) = leader.fills.remove(&slot) {
            cx.reply(id, Ok(Response::Closed { closed, through: slot }));
        }
    }
}
