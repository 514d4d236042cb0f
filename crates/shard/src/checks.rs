//! Checks that travel with `Commit` or `Prepare` instead of a request before it (docs/decisions/0096).
//!
//! Each takes the locks that the request before would have taken, but never waits for one: the transaction may be
//! prepared at another shard already, where no transaction can wound it.

use meridian_locks::{Acquired, Discipline, Mode, Need, Target, Ticket};
use meridian_types::{Span, Timestamp};

use crate::fetch::{Missed, Wanted};
use crate::leader::Work;
use crate::planted::Planted;
use crate::recent::Proof;
use crate::replica::{Replica, Step};
use crate::{AbortReason, Expectation, LockMode, ReadSet, RequestId, ShardError, TxnRef};

/// Why a request cannot go on.
enum Obstacle {
    Changed,
    Unproven,
    /// An expectation holds only thanks to an entry in flight.
    Unapplied,
    /// The row of an expectation is not in memory.
    Missed(Missed),
}

impl Replica {
    /// Makes the checks of admitted work. Returns the work if it may go on; otherwise it is answered or queued.
    pub(crate) fn check(
        &mut self,
        id: RequestId,
        work: Work,
        deadline: Timestamp,
        cx: &mut Step<'_>,
    ) -> Option<Work> {
        let (txn, reads, spans) = match &work {
            // A commit proves its spans without locks, in the step that assigns its timestamp.
            Work::Commit { txn, reads, .. } => (*txn, reads, &[][..]),
            Work::Prepare { txn, reads, .. } | Work::Decide { txn, reads, .. } => {
                (*txn, reads, &reads.spans[..])
            }
            _ => return Some(work),
        };
        // A pinned transaction has passed its checks, and holds their locks.
        if (spans.is_empty() && reads.expected.is_empty()) || self.leader_mut().locks.is_pinned(&txn.id) {
            return Some(work);
        }
        let mut events = Vec::new();
        let checked = self.examine(txn, reads, spans, cx).and_then(|needs| {
            let locks = &mut self.leader_mut().locks;
            match locks.acquire(Ticket(id.0), txn.id, needs, Discipline::NoWait, &mut events) {
                Acquired::Granted => Ok(()),
                _ => Err(Obstacle::Changed),
            }
        });
        match checked {
            Ok(()) => {
                self.note_locks(&txn.id, cx);
                self.leader_mut().txns.get_mut(&txn.id).expect("it was admitted").has_reads = true;
                if events.is_empty() {
                    return Some(work);
                }
                // The events may end this transaction, so it is admitted again after them.
                self.defer(id, work, deadline, cx);
            }
            Err(Obstacle::Unapplied) => self.defer(id, work, deadline, cx),
            Err(Obstacle::Missed(missed)) if cx.may_fetch(id) => {
                self.await_fetch(id, work.into(), missed, cx)
            }
            Err(Obstacle::Unproven) => cx.reply(id, Err(ShardError::Unproven)),
            // The transaction's next attempt reads its keys in the ordinary way, which needs no room in a cache.
            Err(Obstacle::Changed | Obstacle::Missed(_)) => {
                self.drop_txn(txn.id, cx);
                cx.abort(id, AbortReason::Changed);
            }
        }
        self.on_lock_events(events, cx);
        None
    }

    /// Returns the locks that keep the checks true, if they are true now.
    fn examine(
        &mut self,
        txn: TxnRef,
        reads: &ReadSet,
        spans: &[Span],
        cx: &Step<'_>,
    ) -> Result<Vec<Need>, Obstacle> {
        let mut needs = Vec::with_capacity(spans.len() + reads.expected.len());
        if !spans.is_empty() {
            // Hidden versions are locks that the lock table does not know.
            let has_loads = self.has_loads() || self.is_hiding();
            match self.prove(reads) {
                Proof::Holds if !has_loads => {}
                Proof::Holds | Proof::Unknown => return Err(Obstacle::Unproven),
                Proof::Changed => return Err(Obstacle::Changed),
            }
        }
        for span in spans.iter().filter(|s| !s.is_empty() && !self.config.has(Planted::PrepareProvesUnlocked))
        {
            let target =
                if span.is_point() { Target::Point(span.start.clone()) } else { Target::Span(span.clone()) };
            needs.push(Need { target, mode: Mode::Proof });
        }
        for (position, Expectation { key, exists }) in reads.expected.iter().enumerate() {
            let missed = || {
                let rest = reads.expected[position..].iter();
                Obstacle::Missed(Missed(rest.map(|expected| Wanted::Row(expected.key.clone())).collect()))
            };
            let asked = if *exists { LockMode::KeyShare } else { LockMode::Exclusive };
            let mode = Mode::from(asked);
            if !self.is_unhidden(txn, key, asked, cx).map_err(|_| missed())?
                || self.state.holder(&txn.id, &Span::point(key), mode).is_some()
            {
                return Err(Obstacle::Changed);
            }
            let marks = self.marks_for(&txn.id, None);
            let stored = meridian_mvcc::look(cx.reader, key.as_bytes(), Timestamp::MAX, Some(&marks));
            let stored = stored.map_err(|_| missed())?;
            let (is_stored, since) =
                stored.map_or((false, Timestamp::ZERO), |s| (s.value.is_some(), s.since));
            // A vote lies above `shown`, which lags while the data engine's last batch is unconfirmed.
            let is_shown = since <= self.state.shown || self.state.confirmed == self.state.emitted;
            let (mut newest, mut is_steady) = (is_stored, is_shown);
            let sees_flights = !self.config.has(Planted::ExpectApplied);
            for flight in self.leader_mut().in_flight.values().filter(|_| sees_flights) {
                newest = flight.write_of(key).map_or(newest, |write| write.value.is_some());
                is_steady &= newest == is_stored;
            }
            if newest != *exists {
                return Err(Obstacle::Changed);
            }
            if !is_steady {
                return Err(Obstacle::Unapplied);
            }
            needs.push(Need { target: Target::Point(key.clone()), mode });
        }
        Ok(needs)
    }
}
