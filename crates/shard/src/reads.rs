//! Admission and execution of reads: locking, strong, and at a timestamp (the shard's part in the life of a read).
//!
//! A read is admitted once its result can no longer change. The driver then executes it outside the replica's lock.
//!
//! ```text
//!   mode      where     at                       waits for
//!   Locking   leader    newest                   locks
//!   Strong    leader    greatest applied commit  prepared transactions on its keys (their commit may be answered
//!                                                already), commits in flight on its keys that have their timestamps
//!   At(t)     leader    t, floor raised to it    prepared transactions and commits in flight, at or below t
//!   At(t)     follower  t                        closed >= t, and all of it applied that is at or below t; prepared
//!                                                ones likewise
//!   Past      any       t                        as At(t), with the floor or the closed timestamp at `safe`
//!   Own       leader    t, and a load's writes   as At(t)
//! ```
//! **I-8** Reads at `t` see exactly the transactions with `s <= t`.
//!
//! A strong read waits for a commit A in flight, although A is not acknowledged yet. The reason: a commit B at another
//! shard may have a greater timestamp and be acknowledged already. A client would then see B without A, while a read of
//! the past sees A without B. No serial order allows both (I-7; docs/decisions/0032).

use bytes::Bytes;
use meridian_mvcc::{HistoryOptions, Interval, KeptRows, Rows, ScanOptions, Scanner};
use meridian_storage::{Reader, StorageError};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{ChangePosition, Duration, Key, KeyValues, KeyVersion, Span, Timestamp, TxnId};

use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::timestamp::FUTURE_MAX;
use crate::unchanged::asks_for_changes;
use crate::{
    ClosedTimestamp, Now, ReadMode, ReadOp, ReadResult, RequestId, Response, Serve, ShardError, TxnRef,
};

tunable! {
    /// Most closed timestamps that can wait for their slots. A further one replaces the last: a replica that lags this far
    /// gains nothing from finer steps.
    const CLOSINGS_MAX: usize = 48, small = 2;
}

shortcut! {
    /// Admits a strong read without a request.
    const STRONG_AT_ONCE;
    /// Serves reads from cached pages of rows.
    const KEPT_PAGES;
}

/// Resend interval of an unanswered `CloseTimestamp`.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// The timestamp of a lock-free read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum At {
    /// A strong read, with its arrival time. It must see all commits with timestamps up to that time.
    Present(Timestamp),
    Exactly(Timestamp),
}

/// A read that waits until it can be served.
#[derive(Debug)]
pub(crate) struct WaitingRead {
    pub(crate) id: RequestId,
    pub(crate) ops: Vec<ReadOp>,
    pub(crate) at: At,
    /// The safe time that [`ReadMode::Past`] asks for.
    safe: Option<Timestamp>,
    /// The load and the layer that [`ReadMode::Own`] names.
    own: Option<(TxnRef, u32)>,
    pub(crate) deadline: Timestamp,
    /// Retry on a timer: the read waits for a condition that no input signals, such as a lease.
    pub(crate) polls: bool,
}

/// The latest `CloseTimestamp` request to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CloseRequest {
    at: Timestamp,
    again: Timestamp,
}

enum Verdict {
    Serve(Timestamp),
    Wait,
    /// Wait for a fetch, before which nothing can be judged.
    Fetch,
    /// Wait, and retry on a timer.
    Poll,
    /// Ask the leader to close this timestamp, and wait.
    Ask(Timestamp),
    Refuse(ShardError),
}

/// True when all that is read lies in the span.
pub(crate) fn ops_inside(ops: &[ReadOp], span: &Span) -> bool {
    ops.iter().all(|op| match op {
        ReadOp::Get(key) => span.contains(key.as_bytes()),
        ReadOp::Scan { span: scanned, .. }
        | ReadOp::Changed { span: scanned, .. }
        | ReadOp::Versions { span: scanned, .. }
        | ReadOp::Unchanged { span: scanned, .. }
        | ReadOp::Digest { span: scanned, .. }
        | ReadOp::Changes { span: scanned, .. } => span.contains_span(scanned),
    })
}

impl Replica {
    /// Fast path of an uncontended strong read, without allocation. Returns the timestamp at which the driver may read
    /// `ops` now, or `None` if it must submit a request.
    pub fn try_strong_read(&mut self, ops: &[ReadOp], now: Now) -> Option<Timestamp> {
        if !ops_inside(ops, &self.state.descriptor.span) || !STRONG_AT_ONCE.is_allowed() {
            return None;
        }
        match self.judge_strong(ops, now.latest(), now) {
            Verdict::Serve(t) => Some(t),
            _ => None,
        }
    }

    fn judge_strong(&mut self, ops: &[ReadOp], came: Timestamp, now: Now) -> Verdict {
        let leads = self.paxos.leadership(now).is_some();
        let Some(leader) = self.leader.as_ref().filter(|_| leads) else {
            return Verdict::Refuse(self.not_leader());
        };
        // The left neighbour of a sealed shard may have absorbed it, and have committed since.
        if !leader.serving || self.leads_sealed() {
            return Verdict::Poll;
        }
        // So may the right half of a split that other replicas have applied.
        if self.kept_by_split().is_some_and(|left| !ops_inside(ops, &left)) {
            return Verdict::Poll;
        }
        // Reads below the horizon are refused. If it is above the newest commit, it shows the same rows.
        let t = self.state.shown.max(self.state.gc_horizon);
        assert!(t <= leader.floor, "a later commit could get {t} or less");
        // The closed timestamp may be ahead of this clock, and a follower may have shown a commit below it that is
        // still in flight here.
        let seen = if self.config.has(Planted::PassOverInFlight) { t } else { t.max(came) };
        // A timestamp closed ahead of the clock is capped: no replica shows a future commit.
        let seen = seen.max(leader.closed.min(now.latest()));
        if self.is_blocked(ops, seen, Timestamp::MAX) {
            return Verdict::Wait;
        }
        if !self.config.has(Planted::ForgetStrongReads) {
            self.leader_mut().read_at = now.latest();
        }
        Verdict::Serve(t)
    }

    /// The marks that hide versions from a read just admitted at `at`; `None` if nothing is hidden. Chunks in flight
    /// count too: they may lie below `at` and be applied during the read.
    pub fn marks_at(&self, at: Timestamp) -> Option<std::sync::Arc<meridian_mvcc::Marks>> {
        if self.is_hiding() { Some(self.state.marks.all()) } else { self.state.marks.at(at) }
    }

    /// True if `ops` overlap a proposal in flight at or below `t`, or a transaction prepared at or below `prepared_by`.
    pub(crate) fn is_blocked(&self, ops: &[ReadOp], t: Timestamp, prepared_by: Timestamp) -> bool {
        let passes_over = self.config.has(Planted::LookPassesOverPrepared) && asks_for_changes(ops);
        if !self.config.has(Planted::ReadBelowPrepared)
            && !passes_over
            && ops.iter().any(|op| self.state.prepared_blocks(op, prepared_by))
        {
            return true;
        }
        let flights = self.leader.iter().flat_map(|l| l.in_flight.values());
        flights.filter(|f| f.ts.is_some_and(|ts| ts <= t)).any(|f| ops.iter().any(|op| f.blocks(op, t)))
    }

    pub(crate) fn not_leader(&self) -> ShardError {
        let leader = self.paxos.leader_hint().filter(|node| *node != self.config.paxos.node);
        ShardError::NotLeader { group: self.state.group, leader }
    }

    /// A read without locks.
    pub(crate) fn read(&mut self, id: RequestId, mode: ReadMode, ops: Vec<ReadOp>, cx: &mut Step<'_>) {
        let (at, safe, patience) = match mode {
            ReadMode::At(at) | ReadMode::Own { at, .. } => (At::Exactly(at), None, self.config.read_patience),
            ReadMode::Past { at, safe } => (At::Exactly(at), Some(safe.max(at)), self.config.read_patience),
            ReadMode::Strong => (At::Present(cx.now.latest()), None, self.config.stall_patience),
            ReadMode::Locking { .. } => unreachable!("a locking read is work for the lock table"),
        };
        let own = match mode {
            ReadMode::Own { txn, below_layer, .. } => Some((txn, below_layer)),
            _ => None,
        };
        let read = WaitingRead { id, ops, at, safe, own, deadline: cx.now.mono + patience, polls: false };
        if let Some(read) = self.try_read(read, cx) {
            if self.reads.len() >= self.config.waiters_max {
                return cx.reply(read.id, Err(ShardError::Overloaded));
            }
            self.reads.push(read);
        }
    }

    /// Retries all waiting reads.
    pub(crate) fn retry_reads(&mut self, cx: &mut Step<'_>) {
        if self.reads.is_empty() {
            return;
        }
        for read in std::mem::take(&mut self.reads) {
            if let Some(read) = self.try_read(read, cx) {
                self.reads.push(read);
            }
        }
    }

    /// Admits or refuses the read. Returns it if it must keep waiting.
    fn try_read(&mut self, mut read: WaitingRead, cx: &mut Step<'_>) -> Option<WaitingRead> {
        if !ops_inside(&read.ops, &self.state.descriptor.span) {
            let descriptor = self.state.descriptor.clone();
            cx.reply(read.id, Err(ShardError::WrongShard { descriptor }));
            return None;
        }
        // Sites compare only public spans, for which no files are kept.
        let is_unsteady = if read.safe.is_none() { self.is_unsteady_for(&read.ops, cx) } else { Some(false) };
        let verdict = match read.at {
            _ if is_unsteady.is_none() => Verdict::Fetch,
            _ if is_unsteady == Some(true) => Verdict::Refuse(ShardError::Overloaded),
            At::Present(came) => self.judge_strong(&read.ops, came, cx.now),
            At::Exactly(at) if at < self.state.gc_horizon => {
                Verdict::Refuse(ShardError::BelowHorizon { at, horizon: self.state.gc_horizon })
            }
            At::Exactly(at) if self.leader.is_some() && self.paxos.leadership(cx.now).is_some() => {
                self.judge_at_leader(&read.ops, at, read.safe.unwrap_or(at), cx.now)
            }
            At::Exactly(at) => self.judge_at_follower(&read.ops, at, read.safe.unwrap_or(at)),
        };
        read.polls = false;
        match verdict {
            Verdict::Serve(at) if asks_for_changes(&read.ops) => {
                let answer = self.answer_unchanged(&read.ops, at, cx.now);
                cx.reply(read.id, Ok(answer));
                return None;
            }
            Verdict::Serve(at) => {
                if let Some(own) = read.own {
                    self.serve_own(read.id, own, (read.ops, at), cx);
                    return None;
                }
                let is_of_changes = |op: &ReadOp| {
                    matches!(op, ReadOp::Changed { .. } | ReadOp::Versions { .. } | ReadOp::Changes { .. })
                };
                let compares = read.ops.iter().any(is_of_changes);
                let marks = if compares { Some(self.state.marks.all()) } else { self.marks_at(at) };
                let changed = self.changed_keys(&read.ops);
                let parts = if compares { self.parts_to_scan(&read.ops, at) } else { Vec::new() };
                cx.out.serve.push(Serve { changed, parts, ..Serve::at(read.id, read.ops, at, marks) });
                return None;
            }
            Verdict::Refuse(error) => {
                cx.reply(read.id, Err(error));
                return None;
            }
            Verdict::Ask(at) => self.ask_to_close(at, cx),
            Verdict::Fetch => {}
            Verdict::Poll => read.polls = true,
            Verdict::Wait => {
                if read.own.is_none()
                    && let Some((at, overlay)) = self.read_concluded(&read.ops, read.at, cx.now)
                {
                    cx.out
                        .serve
                        .push(Serve { overlay, ..Serve::at(read.id, read.ops, at, self.marks_at(at)) });
                    return None;
                }
            }
        }
        if cx.now.mono >= read.deadline {
            let error = if self.leader.is_some() { ShardError::Overloaded } else { self.not_leader() };
            cx.reply(read.id, Err(error));
            return None;
        }
        Some(read)
    }

    /// True if a read at a timestamp would be admitted without waiting.
    pub fn could_read(&mut self, mode: ReadMode, ops: &[ReadOp], now: Now) -> bool {
        let (at, safe) = match mode {
            ReadMode::At(at) => (at, at),
            ReadMode::Past { at, safe } => (at, safe.max(at)),
            ReadMode::Strong | ReadMode::Locking { .. } | ReadMode::Own { .. } => return false,
        };
        let leads = self.leader.is_some() && self.paxos.leadership(now).is_some();
        let verdict = if leads {
            self.judge_at_leader(ops, at, safe, now)
        } else {
            self.judge_at_follower(ops, at, safe)
        };
        matches!(verdict, Verdict::Serve(_))
            && self.state.holds_data
            && ops_inside(ops, &self.state.descriptor.span)
    }

    fn judge_at_leader(&mut self, ops: &[ReadOp], at: Timestamp, safe: Timestamp, now: Now) -> Verdict {
        let Some(tt) = now.tt else { return Verdict::Poll };
        if safe > tt.latest() + FUTURE_MAX {
            return Verdict::Refuse(ShardError::InFuture { at: safe });
        }
        if !self.leader.as_ref().is_some_and(|l| l.serving) || !self.raise_floor(safe, now) {
            return Verdict::Poll;
        }
        if self.is_blocked(ops, at, at) { Verdict::Wait } else { Verdict::Serve(at) }
    }

    fn judge_at_follower(&mut self, ops: &[ReadOp], at: Timestamp, safe: Timestamp) -> Verdict {
        if self.config.has(Planted::IgnoreClosed) {
            return Verdict::Serve(at);
        }
        let closing = self.closings.iter().find(|c| c.closed >= safe);
        if safe <= self.closed || closing.is_some_and(|c| self.state.knows_all(at, c.through)) {
            return if self.is_blocked(ops, at, at) { Verdict::Wait } else { Verdict::Serve(at) };
        }
        if closing.is_some() { Verdict::Wait } else { Verdict::Ask(safe) }
    }

    fn ask_to_close(&mut self, at: Timestamp, cx: &mut Step<'_>) {
        let now = cx.now.mono;
        if self.asked.is_some_and(|asked| asked.at >= at && asked.again > now) {
            return;
        }
        self.asked = Some(CloseRequest { at, again: now + ASK_AGAIN });
        cx.out.close_requests.push(at);
    }

    /// Records a closed timestamp from the leader. It counts once its slot is applied.
    pub(crate) fn learn_closed(&mut self, closed: ClosedTimestamp) {
        let newest = self.closings.last().map_or(self.closed, |c| c.closed);
        if closed.closed <= newest {
            return;
        }
        if CLOSINGS_MAX.is_reached_by(self.closings.len()) {
            self.closings.pop();
        }
        self.closings.push(closed);
        self.advance_closed();
    }

    /// Advances safe time to the newest closed timestamp whose slot is applied.
    pub(crate) fn advance_closed(&mut self) {
        let confirmed = self.state.confirmed;
        let ripe = self.closings.iter().rposition(|c| c.through <= confirmed);
        if let Some(ripe) = ripe {
            self.closed = self.closed.max(self.closings[ripe].closed);
            self.closings.drain(..=ripe);
        }
    }

    pub(crate) fn close_for_reader(&mut self, id: RequestId, at: Timestamp, cx: &mut Step<'_>) {
        let latest = cx.now.tt.map_or(Timestamp::ZERO, |tt| tt.latest());
        if at > latest + FUTURE_MAX {
            return cx.reply(id, Err(ShardError::InFuture { at }));
        }
        match self.close(at, cx.now) {
            Some(c) => {
                self.paxos(meridian_paxos::Input::Announce, cx);
                cx.reply(id, Ok(Response::Closed { closed: c.closed, through: c.through }));
            }
            None => cx.reply(id, Err(ShardError::Overloaded)),
        }
    }

    /// Admits a read that holds its locks. `overlay` has the values that the data engine lacks, by position in `ops`.
    pub(crate) fn serve_locked(
        &mut self,
        id: RequestId,
        (txn, below_layer): (TxnId, Option<u32>),
        ops: Vec<ReadOp>,
        (overlay, newest): (Vec<(usize, Option<Bytes>)>, Timestamp),
        picked: Option<crate::Picked>,
        cx: &mut Step<'_>,
    ) {
        // A lock that is granted this late is missing among those that were passed on.
        if let Some(to) =
            self.leader_mut().handing_over.as_ref().filter(|h| h.sent && h.passes_locks).map(|h| h.to)
        {
            return cx.reply(id, Err(ShardError::NotLeader { group: self.state.group, leader: Some(to) }));
        }
        let registration = self.leader_mut().registration(&txn);
        assert!(registration.is_some(), "{txn} reads under locks and is not registered");
        let marks = self.marks_for(&txn, below_layer);
        cx.out.serve.push(Serve {
            id,
            ops,
            at: Timestamp::MAX,
            registration,
            overlay,
            newest,
            picked: picked.map(Box::new),
            marks: Some(marks),
            own: None,
            changed: Vec::new(),
            parts: Vec::new(),
        });
    }
}

tunable! {
    /// A request with at least this many reads shares one cursor among them. Smaller ones fill the row cache.
    const ROWS_AT_ONCE: usize = 16, small = 2;

    /// A locking read of at least this many keys first checks whether their whole range is empty. That is the usual case
    /// for the uniqueness checks of a load. Other reads do not: the check may miss a block that none of their keys loads.
    const LOOK_BETWEEN: usize = 32, small = 2;

    /// Rows that are looked at for one page of versions: some ten milliseconds' work.
    const VERSIONS_ROWS_MAX: usize = 16_384, small = 8;
}

/// True when all reads are of single keys, and no version of any row lies between them.
fn is_nothing_between(reader: &dyn Reader, ops: &[ReadOp]) -> Result<bool, StorageError> {
    let mut ends: Option<(&Key, &Key)> = None;
    for op in ops {
        let ReadOp::Get(key) = op else { return Ok(false) };
        let (least, greatest) = ends.unwrap_or((key, key));
        ends = Some((least.min(key), greatest.max(key)));
    }
    let Some((least, greatest)) = ends else { return Ok(false) };
    let mut span = Span::around(least, greatest);
    let is_inside = |op: &ReadOp| matches!(op, ReadOp::Get(key) if span.contains(key.as_bytes()));
    if span.member().is_some() && !ops.iter().all(is_inside) {
        span = span.bounds();
    }
    Ok(meridian_mvcc::is_empty_within(reader, &span, ops.len())? == Some(true))
}

/// The span that covers all scans of a request, if they are enough to share a cursor.
fn hull_of_scans(ops: &[ReadOp]) -> Option<Span> {
    let spans =
        ops.iter().filter_map(|op| if let ReadOp::Scan { span, .. } = op { Some(span) } else { None });
    spans.clone().nth(ROWS_AT_ONCE.get() - 1)?;
    let start = spans.clone().map(|span| &span.start).min()?;
    let end = spans.map(|span| &span.end).max_by_key(|end| (end.is_none(), *end))?;
    Some(Span::new(start.clone(), end.clone()))
}

/// Executes an admitted read. The driver calls this outside the replica's lock. `reader` must show at least the slots
/// that were confirmed at admission.
pub fn serve(reader: &dyn Reader, serve: &Serve) -> Result<Response, StorageError> {
    let mut results = Vec::with_capacity(serve.ops.len());
    let mut newest = serve.newest;
    if serve.registration.is_some()
        && LOOK_BETWEEN.is_reached_by(serve.ops.len())
        && is_nothing_between(reader, &serve.ops)?
    {
        results.resize(serve.ops.len(), ReadResult::Value(None));
    } else {
        let mut rows = None;
        let hull = hull_of_scans(&serve.ops);
        let mut scanner = Scanner::new(reader, hull.as_ref());
        let kept = || KeptRows::new(reader, serve.at, serve.marks.as_deref(), hull.as_ref());
        let mut kept = serve.registration.is_none().then(kept).flatten().filter(|_| KEPT_PAGES.is_allowed());
        for (at, op) in serve.ops.iter().enumerate() {
            if let Some(own) = &serve.own
                && let Some(result) = crate::own_reads::read(reader, serve, own, op)?
            {
                results.push(result);
                continue;
            }
            if let Some(kept) = &mut kept
                && let Some(result) = serve_kept(kept, serve, op)?
            {
                results.push(result);
                continue;
            }
            if rows.is_none() && ROWS_AT_ONCE.is_reached_by(serve.ops.len()) {
                rows = Some(Rows::new(reader, serve.marks.as_deref()));
            }
            results.push(serve_op(reader, rows.as_mut(), &mut scanner, serve, (at, op), &mut newest)?);
        }
    }
    for (at, value) in &serve.overlay {
        results[*at] = ReadResult::Value(value.clone());
    }
    let read_ts = if serve.registration.is_some() { newest } else { serve.at };
    Ok(Response::Read { results, read_ts, registration: serve.registration, was_queued: false })
}

/// Serves a lock-free read through the page cache, if possible. A scan that misses may add a page.
fn serve_kept(
    kept: &mut KeptRows<'_>,
    serve: &Serve,
    op: &ReadOp,
) -> Result<Option<ReadResult>, StorageError> {
    Ok(match *op {
        ReadOp::Get(ref key) => kept.get(key.as_bytes()).map(ReadResult::Value),
        ReadOp::Scan { ref span, reverse, limit_rows, limit_bytes } => {
            let (at, marks) = (serve.at, serve.marks.as_deref());
            let (rows, resume) =
                kept.scan(&ScanOptions { span, at, reverse, limit_rows, limit_bytes, marks })?;
            Some(ReadResult::Rows { rows, resume })
        }
        // These bypass the cache. A scrub, for one, must check the stored files.
        ReadOp::Digest { .. }
        | ReadOp::Changed { .. }
        | ReadOp::Unchanged { .. }
        | ReadOp::Versions { .. }
        | ReadOp::Changes { .. } => None,
    })
}

fn serve_op(
    reader: &dyn Reader,
    rows: Option<&mut Rows<'_>>,
    scanner: &mut Scanner<'_, dyn Reader + '_>,
    serve: &Serve,
    (position, op): (usize, &ReadOp),
    newest: &mut Timestamp,
) -> Result<ReadResult, StorageError> {
    match op {
        ReadOp::Get(key) if serve.picked.as_ref().is_some_and(|picked| !picked.locked.contains(key)) => {
            Ok(ReadResult::Value(None))
        }
        ReadOp::Get(key) => {
            let found = match rows {
                Some(rows) => rows.look(key.as_bytes(), serve.at)?,
                None => meridian_mvcc::look(reader, key.as_bytes(), serve.at, serve.marks.as_deref())?,
            };
            *newest = found.as_ref().map_or(*newest, |seen| seen.since.max(*newest));
            Ok(ReadResult::Value(found.and_then(|seen| seen.value)))
        }
        ReadOp::Digest { span, limit_bytes } => {
            let seen = (serve.at, serve.marks.as_deref());
            crate::scrub::digest(reader, span, *limit_bytes, seen).map(ReadResult::Digest)
        }
        ReadOp::Versions { span, after, first_until, max_bytes } => {
            let keys = serve.changed.iter().find(|(at, _)| *at == position);
            let parts = serve.parts.iter().find(|(at, _)| *at == position);
            let interval = Interval {
                span,
                after: *after,
                until: serve.at,
                first_until: *first_until,
                parts: parts.map(|(_, parts)| parts.spans.as_slice()),
                keys: keys.map(|(_, keys)| keys.as_slice()),
                marks: serve.marks.as_deref(),
                max_bytes: *max_bytes,
                max_rows: VERSIONS_ROWS_MAX.get(),
            };
            let mut page = meridian_mvcc::versions_during(reader, &interval)?;
            if page.resume.is_some()
                && page.versions.iter().map(KeyVersion::bytes).sum::<usize>() < *max_bytes
            {
                VERSIONS_ROWS_MAX.note_crossing();
            }
            for gone in parts.iter().flat_map(|(_, parts)| &parts.except) {
                page.versions.retain(|version| !gone.contains(version.key.as_bytes()));
            }
            Ok(ReadResult::Versions(page))
        }
        // Only the replica's memory could tell, and it answers no request that also reads rows.
        ReadOp::Unchanged { .. } => Ok(ReadResult::Changed(true)),
        ReadOp::Changed { span, since } => {
            let marks = serve.marks.as_deref();
            meridian_mvcc::has_changed(reader, span, (*since, serve.at), marks).map(ReadResult::Changed)
        }
        ReadOp::Changes { span, after, end, max_bytes, labels } => {
            let keys = serve.changed.iter().find(|(at, _)| *at == position);
            let options = HistoryOptions {
                span,
                after: after.clone(),
                end: end.clone().min(ChangePosition::end_of(serve.at)),
                max_bytes: *max_bytes,
                keys: keys.map(|(_, keys)| keys.as_slice()),
                marks: serve.marks.as_deref(),
            };
            let (mut page, rest) = meridian_mvcc::history(reader, &options)?;
            page.changes.retain(|change| labels.want(change.value.as_deref()));
            Ok(ReadResult::Changes { page, rest })
        }
        ReadOp::Scan { span, reverse, limit_rows, limit_bytes } => {
            let skipped = serve.picked.as_ref().map_or(0, |picked| picked.skipped.len());
            let options = ScanOptions {
                span,
                at: serve.at,
                reverse: *reverse,
                limit_rows: if *limit_rows == 0 { 0 } else { limit_rows + skipped },
                limit_bytes: *limit_bytes,
                marks: serve.marks.as_deref(),
            };
            let page = scanner.scan(&options)?;
            *newest = page.newest.max(*newest);
            let Some(picked) = &serve.picked else {
                return Ok(ReadResult::Rows { rows: page.rows, resume: page.resume });
            };
            let locked = page.rows.iter().filter(|(key, _)| picked.locked.contains(*key));
            let rows: KeyValues = locked.take(*limit_rows).collect();
            // The search has ended with the last row of a full page, so the rows behind it may be free.
            let resume = match (rows.last(), page.rows.last()) {
                (Some((last, _)), Some((read, _))) if rows.len() == *limit_rows && last != read => {
                    rest_after(span, &Key::copy_from(last), *reverse)
                }
                _ => page.resume,
            };
            Ok(ReadResult::Rows { rows, resume })
        }
    }
}

pub(crate) fn rest_after(span: &Span, last: &Key, reverse: bool) -> Option<Span> {
    let rest = if reverse { span.ending_at(Some(last.clone())) } else { span.starting_at(last.next()) };
    (!rest.is_empty()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use meridian_keys::version;
    use meridian_storage::{Cursor, Durability, Engine, Family, MemoryEngine, WriteBatch};

    use super::*;

    /// Fails the test at a cursor that may read between rows.
    struct OnlyRows(MemoryEngine);

    impl Reader for OnlyRows {
        fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
            self.0.get(family, key)
        }

        fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
            assert!(version::is_one_row(span), "a cursor over {span:?}");
            self.0.cursor(family, span)
        }

        fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
            self.0.rows()
        }
    }

    /// The readers load only the blocks of each key. A read that needed others would miss every time.
    #[test]
    fn a_read_of_many_keys_looks_only_at_their_rows() {
        let (engine, mut batch, at) = (MemoryEngine::new(), WriteBatch::new(), Timestamp::from_nanos(10));
        for key in 0..200_u8 {
            meridian_mvcc::put_version(&mut batch, &[key], at, &[key]);
        }
        engine.write(batch, Durability::Buffered).unwrap();
        let keys = (0..200_u8).step_by(2);
        let ops = keys.clone().map(|key| ReadOp::Get(Key::new(vec![key]))).collect();
        let answer = serve(&OnlyRows(engine), &Serve::at(RequestId(1), ops, at, None)).unwrap();
        let Response::Read { results, .. } = answer else { panic!("the answer is not that of a read") };
        let values: Vec<_> = keys.map(|key| ReadResult::Value(Some(Bytes::from(vec![key])))).collect();
        assert_eq!(results, values);
    }
}
