//! Transactions at a shard leader: registration, locking, single-shard commit, rollback and expiry.

use meridian_locks::{Acquired, Discipline, Event, Mode, Need, Target, Ticket, Tried};
use meridian_tuning::shortcut;
use meridian_types::{Duration, Key, Span, Timestamp, TxnId, limits};

use crate::command::{Command, StagedChunk};
use crate::fetch::Missed;
use crate::leader::{Await, Blocked, InFlight, Phase, Work};
use crate::loads::keeps_key;
use crate::marks::span_of;
use crate::planted::Planted;
use crate::recent::Proof;
use crate::replica::{Replica, Step};
use crate::timestamp::Unassignable;
use crate::{
    AbortReason, LockMode, Outcome, ReadOp, RequestId, Response, ShardError, TxnRef, WaitPolicy, Write,
};

shortcut! {
    /// A chunk of a load takes no locks in the table where nobody else has any.
    const HIDE_ALONE;
}

impl From<LockMode> for Mode {
    fn from(mode: LockMode) -> Mode {
        match mode {
            LockMode::KeyShare => Mode::KeyShare,
            LockMode::NoKeyExclusive => Mode::NoKeyExclusive,
            LockMode::Shared => Mode::Shared,
            LockMode::Exclusive => Mode::Exclusive,
        }
    }
}

/// The locks that a request still needs.
#[derive(Default)]
struct Needs {
    lacking: Vec<Need>,
    /// Some locks were free, and have just been taken.
    takes: bool,
}

/// The result of [`Replica::admit`].
enum Admission {
    /// The transaction is registered and may take locks.
    Go,
    /// The request was answered, or waits for a proposal that is already in flight.
    Done,
}

impl Replica {
    /// Starts a request that needs locks: checks its keys, registers the transaction, and acquires the missing locks
    /// (life of a write, steps 3 and 5).
    pub(crate) fn start(&mut self, id: RequestId, work: Work, cx: &mut Step<'_>) {
        let deadline = cx.now.mono + self.config.stall_patience;
        self.restart(id, work, deadline, cx);
    }

    pub(crate) fn restart(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        if !work.is_inside(&self.state.descriptor.span) {
            let descriptor = self.state.descriptor.clone();
            return cx.reply(id, Err(ShardError::WrongShard { descriptor }));
        }
        if self.is_beside_split(&work) {
            return self.defer(id, work, deadline, cx);
        }
        match self.is_decided(id, &work, cx) {
            Ok(false) => {}
            Ok(true) => return,
            Err(missed) => return self.await_fetch(id, work.into(), missed, cx),
        }
        if matches!(self.admit(id, &work, cx), Admission::Done) {
            return;
        }
        let txn = work.txn().id;
        let leader = self.leader_mut();
        if leader.is_draining() && !matches!(work, Work::Read { .. }) {
            return self.defer(id, work, deadline, cx);
        }
        let Some(work) = self.check(id, work, deadline, cx) else { return };
        if let Some(owner) = self.state.hold_in_the_way(&work) {
            return self.meet_hold(owner, id, work, cx);
        }
        let Some(work) = self.look_before_locking(id, work, deadline, cx) else { return };
        let (Needs { lacking: needs, takes }, discipline) = match self.needs(&work) {
            Some(needs) => needs,
            None => return self.skip_locked(id, work, cx),
        };
        if needs.is_empty() {
            if takes {
                self.note_locks(&txn, cx);
            }
            return self.proceed(id, work, deadline, cx);
        }
        let leader = self.leader_mut();
        if leader.lock_waits.len() >= self.config.waiters_max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let mut events = Vec::new();
        let leader = self.leader_mut();
        let answer = leader.locks.acquire(Ticket(id.0), txn, needs, discipline, &mut events);
        match answer {
            Acquired::Waiting => {
                leader.begin_block(&work, cx.now.mono);
                leader.lock_waits.insert(Ticket(id.0), work);
                self.on_lock_events(events, cx);
            }
            Acquired::Granted => {
                self.on_lock_events(events, cx);
                self.granted(id, work, deadline, cx);
            }
            Acquired::WouldBlock => cx.reply(id, Err(ShardError::WouldBlock)),
            Acquired::WouldDeadlock => {
                self.on_lock_events(events, cx);
                self.drop_txn(txn, cx);
                cx.abort(id, AbortReason::WouldDeadlock);
            }
        }
    }

    /// Checks or creates the transaction's registration, and handles duplicate requests.
    fn admit(&mut self, id: RequestId, work: &Work, cx: &mut Step<'_>) -> Admission {
        let txn = work.txn();
        let forgets = self.config.has(Planted::ForgetRegistration) && matches!(work, Work::Commit { .. });
        let awaited = match work {
            Work::Read { .. } => None,
            Work::Stage { chunk, .. } | Work::Hide { chunk, .. } | Work::File { chunk, .. } => {
                Some(Await::Stage(*chunk))
            }
            Work::Commit { .. } | Work::Decide { .. } => Some(Await::Commit),
            Work::Prepare { .. } => Some(Await::Vote),
        };
        let leader = self.leader_mut();
        if leader.is_registered(&txn) || (forgets && leader.txns.contains_key(&txn.id)) {
            let state = leader.txns.get_mut(&txn.id).expect("it stands");
            state.last_heard = cx.now.mono;
            return match (state.phase, work) {
                (_, Work::Commit { .. } | Work::Prepare { .. } | Work::Decide { .. })
                    if state.heir.is_some() =>
                {
                    cx.abort(id, AbortReason::LocksLost);
                    Admission::Done
                }
                // A stale request: the transaction's `Prepare` has pinned it and waits for room in the log.
                (
                    Phase::Active,
                    Work::Read { .. } | Work::Stage { .. } | Work::Hide { .. } | Work::File { .. },
                ) if leader.locks.is_pinned(&txn.id) => {
                    cx.abort(id, AbortReason::LocksLost);
                    Admission::Done
                }
                (Phase::Active, _) => {
                    state.has_reads |= matches!(work, Work::Read { .. });
                    Admission::Go
                }
                (Phase::Deciding, Work::Commit { .. } | Work::Decide { .. })
                | (Phase::Preparing, Work::Prepare { .. }) => {
                    leader.wait_for(txn.id, id, awaited.expect("only reads await nothing"));
                    Admission::Done
                }
                (Phase::Prepared | Phase::Voted { .. }, Work::Prepare { max_ts, .. }) => {
                    let max_ts = *max_ts;
                    self.vote(id, txn.id, max_ts, cx);
                    Admission::Done
                }
                _ => {
                    cx.abort(id, AbortReason::LocksLost);
                    Admission::Done
                }
            };
        }
        if (txn.registration.is_some() && !forgets) || leader.txns.contains_key(&txn.id) {
            cx.abort(id, leader.wounds.reason(txn.id));
            return Admission::Done;
        }
        let state = leader.register(txn.id, Phase::Active, cx.now.mono);
        state.has_reads = matches!(work, Work::Read { .. });
        Admission::Go
    }

    /// Handles a request whose transaction may already have an outcome, such as an abort logged by recovery. Recovery
    /// drops the registration before it logs the abort, so a valid registration saves the lookup. Returns `true` if the
    /// request was answered or queued.
    fn is_decided(&mut self, id: RequestId, work: &Work, cx: &mut Step<'_>) -> Result<bool, Missed> {
        let (awaited, is_late) = match work {
            Work::Read { .. } | Work::Stage { .. } => return Ok(false),
            // A late duplicate of the first chunk would lock keys for a finished transaction.
            Work::Hide { txn, .. } | Work::File { txn, .. } if txn.registration.is_none() => {
                let outcome = self.state.known_outcome(cx.reader, &txn.id)?;
                if let Some(outcome) = outcome {
                    cx.reply(id, Err(ShardError::AlreadyDecided { outcome }));
                }
                return Ok(outcome.is_some());
            }
            Work::Hide { .. } | Work::File { .. } => return Ok(false),
            Work::Commit { .. } | Work::Decide { .. } => {
                (Await::Commit, self.config.has(Planted::LateDecide))
            }
            Work::Prepare { .. } => (Await::Vote, false),
        };
        let txn = work.txn();
        let leader = self.leader_mut();
        let is_proven = txn.registration.is_some() && leader.is_registered(&txn);
        let is_open = leader.txns.get(&txn.id).is_none_or(|t| t.phase == Phase::Active);
        if is_proven || !is_open {
            return Ok(false);
        }
        if leader.aborting.contains_key(&txn.id) && !is_late {
            leader.wait_for(txn.id, id, awaited);
            return Ok(true);
        }
        match self.state.known_outcome(cx.reader, &txn.id)? {
            None => return Ok(false),
            Some(Outcome::Aborted) if is_late => return Ok(false),
            Some(Outcome::Committed(commit_ts)) if awaited == Await::Commit => {
                cx.reply(id, Ok(Response::committed(commit_ts)));
            }
            Some(outcome) => cx.reply(id, Err(ShardError::AlreadyDecided { outcome })),
        }
        Ok(true)
    }

    /// Takes the free point locks of a request, and returns the locks still missing. `None` for SKIP LOCKED, which
    /// [`Replica::skip_locked`] handles.
    fn needs(&mut self, work: &Work) -> Option<(Needs, Discipline)> {
        let txn = work.txn().id;
        let mut needs = Needs::default();
        let discipline = match work {
            Work::Read { mode, wait, ops, .. } => {
                let mode = Mode::from(*mode);
                let discipline = match wait {
                    WaitPolicy::Wait => Discipline::WoundWait,
                    WaitPolicy::Patient => Discipline::Patient,
                    WaitPolicy::Sparing => Discipline::Sparing,
                    WaitPolicy::NoWait => Discipline::NoWait,
                    WaitPolicy::SkipLocked { .. } => return None,
                };
                for op in ops {
                    match op {
                        ReadOp::Get(key) => self.point_need(txn, key, mode, &mut needs),
                        ReadOp::Changed { .. } if self.config.has(Planted::CompareUnlocked) => {}
                        ReadOp::Changed { span, .. } if span.is_point() => {
                            self.point_need(txn, &span.start, Mode::Proof, &mut needs);
                        }
                        ReadOp::Changed { span, .. } => {
                            let (target, mode) = (Target::Span(span.clone()), Mode::Proof);
                            needs.lacking.push(Need { target, mode });
                        }
                        ReadOp::Scan { span, .. } if self.config.has(Planted::LockTakesNeighbours) => {
                            needs.lacking.push(Need { target: Target::Span(span.bounds()), mode });
                        }
                        ReadOp::Scan { span, .. }
                        | ReadOp::Changes { span, .. }
                        | ReadOp::Versions { span, .. }
                        | ReadOp::Unchanged { span, .. }
                        | ReadOp::Digest { span, .. } => {
                            needs.lacking.push(Need { target: Target::Span(span.clone()), mode });
                        }
                    }
                }
                discipline
            }
            Work::Stage { lock, writes, by_keys, .. } => {
                match crate::stage::spans_to_lock(&self.leader_mut().locks, &txn, lock, writes, *by_keys) {
                    Some(spans) => needs.lacking = spans,
                    None => self.write_needs(txn, writes, &mut needs),
                }
                Discipline::WoundWait
            }
            // No table lock is needed: once proposed, the chunk itself locks its keys.
            Work::Hide { writes, .. }
                if self.leader_mut().locks.is_alone_in(&txn, &span_of(writes)) && HIDE_ALONE.is_allowed() =>
            {
                needs.takes = true;
                Discipline::WoundWait
            }
            Work::File { .. } => {
                needs.takes = true;
                Discipline::WoundWait
            }
            Work::Hide { writes, .. } => {
                for write in writes {
                    // The lock table lists a released key for a while, which must not keep its chunk alive.
                    let write =
                        Write { key: Key::copy_from(write.key.as_bytes()), value: write.value.clone() };
                    if keeps_key(&self.leader_mut().locks, &txn, &write) {
                        self.point_need(txn, &write.key, Mode::NoKeyCertify, &mut needs);
                    } else {
                        self.write_needs(txn, &[write], &mut needs);
                    }
                }
                Discipline::WoundWait
            }
            Work::Commit { writes, .. } => {
                self.write_needs(txn, writes, &mut needs);
                Discipline::WoundWait
            }
            Work::Prepare { writes, .. } | Work::Decide { writes, .. } => {
                self.write_needs(txn, writes, &mut needs);
                if self.config.has(Planted::WoundPrepared) {
                    Discipline::WoundWait
                } else {
                    Discipline::Prepare
                }
            }
        };
        Some((needs, discipline))
    }

    fn write_needs(&mut self, txn: TxnId, writes: &[Write], needs: &mut Needs) {
        let passes_over_proofs = self.config.has(Planted::PassOverProofs);
        let mode = if passes_over_proofs { Mode::Exclusive } else { Mode::Certify };
        // A repeated request of a pinned transaction has its locks, and must not ask for stronger ones.
        let mode = if self.leader_mut().locks.is_pinned(&txn) { mode.min(Mode::NoKeyCertify) } else { mode };
        for write in writes {
            let lacking = needs.lacking.len();
            self.point_need(txn, &write.key, mode, needs);
            // A new value for a key that was locked for one need not wait for key-share locks.
            if let Some(need) = needs.lacking.get_mut(lacking)
                && write.value.is_some()
                && self.leader_mut().locks.holds(&txn, &need.target, Mode::NoKeyExclusive)
            {
                need.mode = Mode::NoKeyCertify;
            }
        }
    }

    fn point_need(&mut self, txn: TxnId, key: &Key, mode: Mode, needs: &mut Needs) {
        match self.leader_mut().locks.try_point(txn, key, mode) {
            Tried::Held => {}
            Tried::Taken => needs.takes = true,
            Tried::Refused => needs.lacking.push(Need { target: Target::Point(key.clone()), mode }),
        }
    }

    /// Records when the transaction got a lock, so that it commits after the previous holders.
    pub(crate) fn note_locks(&mut self, txn: &TxnId, cx: &Step<'_>) {
        let state = self.leader_mut().txns.get_mut(txn).expect("who gets locks is registered");
        state.locked_at = cx.now.latest();
    }

    /// Continues a request that holds all its locks.
    pub(crate) fn proceed(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        if !matches!(work, Work::Read { .. }) && (!self.can_propose() || self.leader_mut().is_draining()) {
            return self.defer(id, work, deadline, cx);
        }
        let Some(work) = self.look_after_locking(id, work, deadline, cx) else { return };
        match work {
            Work::Read { .. } => self.read_locked(id, work, cx),
            Work::Hide { .. } => self.hide(id, work, deadline, cx),
            Work::File { .. } => self.hide_file(id, work, deadline, cx),
            Work::Stage { txn, chunk, lock, writes, .. } => {
                let staged = StagedChunk { lock: lock.clone(), writes };
                let flight = InFlight { spans: vec![lock], ..InFlight::default() };
                self.propose(Command::Stage { txn: txn.id, chunk, staged }, flight, cx);
                let leader = self.leader_mut();
                leader.txns.get_mut(&txn.id).expect("it was admitted").may_have_staged = true;
                leader.wait_for(txn.id, id, Await::Stage(chunk));
            }
            Work::Commit { .. } => self.commit(id, work, deadline, cx),
            Work::Prepare { .. } => self.prepare(id, work, deadline, cx),
            Work::Decide { .. } => self.decide(id, work, deadline, cx),
        }
    }

    /// Life of a write, step 5: validates the reads, assigns the commit timestamp, and proposes one log entry.
    fn commit(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let Work::Commit { txn, writes, staged_chunks, max_ts, since, reads } = work else {
            unreachable!("the caller matched")
        };
        if !self.has_chunks(&txn, staged_chunks) {
            self.drop_txn(txn.id, cx);
            return cx.abort(id, AbortReason::LocksLost);
        }
        let hides = self.state.marks.is_of(&txn.id);
        if writes.is_empty() && staged_chunks == 0 && !hides {
            // Nothing to log. The locks kept its reads valid up to the newest applied commit.
            let commit_ts = self.state.shown;
            self.drop_txn(txn.id, cx);
            return cx.reply(id, Ok(Response::committed(commit_ts)));
        }
        match self.prove(&reads) {
            Proof::Holds => {}
            Proof::Unknown => return cx.reply(id, Err(ShardError::Unproven)),
            Proof::Changed => {
                self.drop_txn(txn.id, cx);
                return cx.abort(id, AbortReason::Changed);
            }
        }
        match self.assign(self.done_at(&txn.id, since, cx.now), max_ts, cx) {
            Ok(s) => {
                self.leader_mut().end_block(&txn.id, cx.now.mono);
                let events = self.pin(txn.id, Phase::Deciding);
                let spans = self.staged_spans(&txn.id);
                self.note_written(s, &writes, &spans);
                let flight = InFlight::new(s, writes.clone(), spans);
                let released = staged_chunks == 0 && !hides && self.may_release_early(&writes);
                let slot =
                    self.propose(Command::Commit { txn: txn.id, s, writes, staged_chunks }, flight, cx);
                if released {
                    self.release_at_proposal(txn.id, slot);
                    if self.config.has(Planted::ForgetReleased) {
                        self.leader_mut().floor = s.prev();
                    }
                }
                self.leader_mut().wait_for(txn.id, id, Await::Commit);
                self.on_lock_events(events, cx);
            }
            Err(Unassignable::Later) => {
                let work = Work::Commit { txn, writes, staged_chunks, max_ts, since, reads };
                self.defer(id, work, deadline, cx);
            }
            Err(Unassignable::Never) => {
                self.drop_txn(txn.id, cx);
                cx.abort(id, AbortReason::NoTimestamp);
            }
        }
    }

    /// Records committed keys for read validation. The keys within staged or hidden `spans` are unknown, so these cut
    /// off the history at `s`.
    pub(crate) fn note_written(&mut self, s: Timestamp, writes: &[Write], spans: &[Span]) {
        let recent = &mut self.leader_mut().recent;
        if spans.is_empty() {
            recent.wrote(writes, s);
        } else {
            recent.wrote_in(spans, writes, s);
        }
    }

    /// Pins a transaction and moves it to `phase`. The caller must propose its entry before it handles the returned
    /// events, which may cause further proposals.
    #[must_use]
    pub(crate) fn pin(&mut self, txn: TxnId, phase: Phase) -> Vec<Event> {
        let wounds = phase == Phase::Preparing && self.config.has(Planted::WoundPrepared);
        let mut events = Vec::new();
        let leader = self.leader_mut();
        if !wounds {
            leader.locks.pin(txn, &mut events);
        }
        leader.txns.get_mut(&txn).expect("only registered transactions are pinned").phase = phase;
        events
    }

    /// True when as many chunks were staged and applied here as the gateway thinks.
    pub(crate) fn has_chunks(&mut self, txn: &TxnRef, staged_chunks: u32) -> bool {
        let state = self.leader_mut().txns.get(&txn.id).expect("it was admitted");
        state.staged == staged_chunks
    }

    pub(crate) fn staged_spans(&self, txn: &TxnId) -> Vec<Span> {
        let staged = self.state.staged.get(txn).into_iter().flat_map(|chunks| chunks.values().cloned());
        staged.chain(self.state.marks.spans_of(txn)).collect()
    }

    /// Queues work that cannot be proposed yet, for a retry.
    pub(crate) fn defer(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let max = self.config.waiters_max;
        let leader = self.leader_mut();
        if leader.retry.len() >= max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        leader.retry.push((id, work, deadline));
    }

    /// Fails work that could not be proposed before its deadline.
    pub(crate) fn give_up(&mut self, id: RequestId, work: &Work, cx: &mut Step<'_>) {
        let txn = work.txn();
        let leader = self.leader_mut();
        // A duplicate of the request may have been proposed, and then decides the outcome.
        let state = leader.txns.get(&txn.id).filter(|t| t.phase == Phase::Active);
        // A load cannot be repeated, so its gateway asks again. Only a prepared part elsewhere forbids a long wait.
        let may_end = match work {
            Work::Read { .. } | Work::Hide { .. } | Work::File { .. } => false,
            Work::Stage { .. } | Work::Commit { .. } => state.is_some_and(|t| t.load.is_none()),
            Work::Prepare { .. } | Work::Decide { .. } => state.is_some(),
        };
        if may_end && leader.is_registered(&txn) {
            self.drop_txn(txn.id, cx);
            cx.abort(id, AbortReason::NoTimestamp);
        } else {
            cx.reply(id, Err(ShardError::Overloaded));
        }
    }

    /// Handles lock table events. Wounds come first, because a granted ticket may belong to a transaction that a later
    /// event wounded.
    pub(crate) fn on_lock_events(&mut self, events: Vec<Event>, cx: &mut Step<'_>) {
        for event in &events {
            if let Event::Wounded { txn, by, key, tickets } = event {
                // The leader remembers wounds, and the key would keep a whole request alive.
                let reason = AbortReason::Wounded { by: *by, key: Some(Key::copy_from(key.as_bytes())) };
                for ticket in tickets {
                    self.leader_mut().lock_waits.remove(ticket);
                    cx.abort(RequestId(ticket.0), reason.clone());
                }
                self.unregister(*txn, reason, cx);
            }
        }
        for event in events {
            match event {
                Event::Granted(ticket) => {
                    let Some(work) = self.leader_mut().lock_waits.remove(&ticket) else { continue };
                    let deadline = cx.now.mono + self.config.stall_patience;
                    self.granted(RequestId(ticket.0), work, deadline, cx);
                }
                Event::WouldDeadlock(ticket) => {
                    let Some(work) = self.leader_mut().lock_waits.remove(&ticket) else { continue };
                    self.drop_txn(work.txn().id, cx);
                    cx.abort(RequestId(ticket.0), AbortReason::WouldDeadlock);
                }
                Event::Outlived(ticket) => {
                    if self.leader_mut().lock_waits.remove(&ticket).is_some() {
                        cx.abort(RequestId(ticket.0), AbortReason::LocksLost);
                    }
                }
                Event::Wounded { .. } => {}
            }
        }
    }

    /// Continues work whose locks were granted. Checks again first: the transaction may have been wounded, or a
    /// duplicate of the request proposed.
    fn granted(&mut self, id: RequestId, work: Work, deadline: Timestamp, cx: &mut Step<'_>) {
        let txn = work.txn();
        let leader = self.leader_mut();
        if !leader.is_registered(&txn) {
            return cx.abort(id, leader.wounds.reason(txn.id));
        }
        let is_active = leader.txns.get(&txn.id).is_some_and(|t| t.phase == Phase::Active);
        if is_active && (matches!(work, Work::Read { .. }) || !leader.has_heir(&txn.id)) {
            self.note_locks(&txn.id, cx);
            self.proceed(id, work, deadline, cx);
        } else {
            self.restart(id, work, deadline, cx);
        }
    }

    /// Ends a transaction here: releases its locks, and fails its waiting requests with `LocksLost`.
    pub(crate) fn drop_txn(&mut self, txn: TxnId, cx: &mut Step<'_>) {
        self.drop_txn_for(txn, AbortReason::LocksLost, cx);
    }

    pub(crate) fn unregister(&mut self, txn: TxnId, reason: AbortReason, cx: &mut Step<'_>) {
        let deadline = cx.now.mono + self.config.stall_patience;
        let leader = self.leader_mut();
        let Some(state) = leader.txns.remove(&txn) else { return };
        leader.wounds.note(txn, &reason);
        if let Some(heir) = state.heir {
            leader.unclaimed.insert(txn, heir);
        }
        leader.fences.retain(|(_, owner)| *owner != txn);
        let ended = leader.behind_loads.extract_if(.., |b| b.owner == txn || b.work.txn().id == txn);
        for Blocked { owner, id, work, .. } in ended {
            if owner == txn {
                // The load's hidden versions acted as locks, so this counts as a grant.
                if let Some(waiting) = leader.txns.get_mut(&work.txn().id) {
                    waiting.locked_at = cx.now.latest();
                }
                leader.retry.push((id, work, deadline));
            } else {
                cx.abort(id, reason.clone());
            }
        }
        leader.retry.retain(|(id, work, _)| {
            let keep = work.txn().id != txn;
            if !keep {
                cx.out.replies.push((*id, Err(ShardError::Aborted { reason: reason.clone() })));
            }
            keep
        });
        if state.may_have_staged && state.phase == Phase::Active {
            for id in leader.take_awaits(&txn, |what| matches!(what, Await::Stage(_))) {
                cx.abort(id, reason.clone());
            }
            leader.orphans.push(txn);
        }
    }

    /// Drops staged chunks whose transaction is gone.
    pub(crate) fn roll_back_orphans(&mut self, cx: &mut Step<'_>) {
        while self.leader.as_ref().is_some_and(|leader| !leader.orphans.is_empty()) && self.can_propose() {
            let leader = self.leader_mut();
            if !leader.serving || leader.frozen.is_some() {
                return;
            }
            let Some(txn) = leader.orphans.pop() else { return };
            self.propose_plain(Command::Rollback { txn }, cx);
        }
    }

    pub(crate) fn on_staged(&mut self, txn: TxnId, chunk: u32, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let waiting = leader.take_awaits(&txn, |what| what == Await::Stage(chunk));
        let Some(registration) = leader.registration(&txn) else { return };
        let chunks = self.state.staged.get(&txn).map_or(0, std::collections::BTreeMap::len);
        let state = self.leader_mut().txns.get_mut(&txn).expect("it is registered");
        state.staged = u32::try_from(chunks).expect("chunks are counted by a u32");
        for id in waiting {
            cx.reply(id, Ok(Response::Staged { registration }));
        }
    }

    /// Answers the gateway once a commit or decision is applied. Commit wait is over (life of a write, step 8).
    pub(crate) fn on_committed(&mut self, txn: TxnId, s: Timestamp, cx: &mut Step<'_>) {
        if self.state.awaiting.contains_key(&txn) {
            self.start_recovery_timer(txn, cx);
        }
        let waited = self.state.waited;
        let leader = self.leader_mut();
        let blocked = leader.txns.get(&txn).map_or(Duration::ZERO, |state| state.blocked);
        for id in leader.take_awaits(&txn, |what| what == Await::Commit) {
            cx.reply(id, Ok(Response::Committed { commit_ts: s, waited, blocked }));
        }
        let outcome = Outcome::Committed(s);
        for id in leader.take_awaits(&txn, |what| what == Await::Outcome) {
            cx.reply(id, Ok(Response::Outcome(Some(outcome))));
        }
        self.drop_txn(txn, cx);
    }

    pub(crate) fn rollback(&mut self, id: RequestId, txn: TxnId, cx: &mut Step<'_>) {
        let phase = self.leader_mut().txns.get(&txn).map(|t| t.phase);
        let answer = self.news_for_rollback(&txn).unwrap_or(Ok(Response::Done));
        if answer.is_ok() && matches!(phase, Some(Phase::Active | Phase::Voted { .. })) {
            self.drop_txn(txn, cx);
        }
        // A read that waits for a split has not registered its transaction, and would lock if the split failed.
        let is_own = |work: &Work| matches!(work, Work::Read { .. }) && work.txn().id == txn;
        for (read, ..) in self.leader_mut().retry.extract_if(.., |(_, work, _)| is_own(work)) {
            cx.abort(read, AbortReason::LocksLost);
        }
        cx.reply(id, answer);
    }

    pub(crate) fn cancel_waits(&mut self, id: RequestId, txn: TxnId, cx: &mut Step<'_>) {
        let mut events = Vec::new();
        let leader = self.leader_mut();
        let mine = leader.lock_waits.iter().filter(|(_, work)| work.txn().id == txn);
        let mine: Vec<Ticket> = mine.map(|(ticket, _)| *ticket).collect();
        for ticket in mine {
            leader.lock_waits.remove(&ticket);
            leader.locks.cancel(ticket, &mut events);
            cx.reply(RequestId(ticket.0), Err(ShardError::LockTimeout));
        }
        for blocked in leader.behind_loads.extract_if(.., |blocked| blocked.work.txn().id == txn) {
            cx.reply(blocked.id, Err(ShardError::LockTimeout));
        }
        self.on_lock_events(events, cx);
        cx.reply(id, Ok(Response::Done));
    }

    pub(crate) fn end_reads(&mut self, id: RequestId, txn: TxnRef, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let active = leader.txns.get(&txn.id).is_some_and(|t| t.phase == Phase::Active);
        if leader.is_registered(&txn) && active && !leader.has_heir(&txn.id) {
            self.drop_txn(txn.id, cx);
            cx.reply(id, Ok(Response::Done));
        } else {
            cx.abort(id, leader.wounds.reason(txn.id));
        }
    }

    pub(crate) fn heartbeat(&mut self, id: RequestId, txns: &[TxnId], cx: &mut Step<'_>) {
        for txn in txns {
            if let Some(state) = self.leader_mut().txns.get_mut(txn) {
                state.last_heard = cx.now.mono;
            }
        }
        cx.reply(id, txns.iter().find_map(|txn| self.news_of(txn)).unwrap_or(Ok(Response::Done)));
    }

    /// Drops transactions whose heartbeats have stopped. A read-only voter stays until no timestamp within its vote can
    /// be assigned; after that its vote holds without locks.
    pub(crate) fn drop_silent(&mut self, cx: &mut Step<'_>) {
        let leader = self.leader_mut();
        let floor = leader.floor;
        let now = cx.now;
        let silent = |last_heard: Timestamp| now.mono.since(last_heard) > limits::TXN_EXPIRY;
        let gone: Vec<TxnId> = leader
            .txns
            .iter()
            .filter(|(_, t)| match t.phase {
                Phase::Active => silent(t.last_heard),
                Phase::Voted { until } => {
                    silent(t.last_heard) && (until <= floor || now.tt.is_some_and(|tt| tt.after(until)))
                }
                Phase::Deciding | Phase::Preparing | Phase::Prepared => false,
            })
            .map(|(id, _)| *id)
            .collect();
        for txn in gone {
            // Check the phase again: dropping one transaction may have unblocked another's commit.
            let phase = self.leader_mut().txns.get(&txn).map(|t| t.phase);
            if matches!(phase, Some(Phase::Voted { .. })) {
                self.leader_mut().read_at = now.latest();
            }
            if matches!(phase, Some(Phase::Active | Phase::Voted { .. })) {
                self.drop_txn(txn, cx);
            }
        }
    }
}
