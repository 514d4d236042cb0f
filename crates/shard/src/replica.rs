//! The replica: inputs in, outputs out, and the order of things within one step.
//!
//! ```text
//!   step(input)
//!     handle the input            may propose, reply, serve, wound
//!     settle until nothing moves:
//!       role changes of Paxos     leader state is made or dropped
//!       emit chosen entries       through the apply gate
//!       readiness                 prepared transactions are locked again
//!       retries, split, merge, hand-over
//!       reads that waited
//! ```

mod proposals;

use meridian_paxos as paxos;
use meridian_storage::Reader;
use meridian_types::{Duration, NodeId, Slot, Timestamp};

use crate::accepts::{OpenQuestion, Question};
use crate::apply::{Bugs, Effect, Emitted};
use crate::command::Command;
use crate::fetch::Fetches;
use crate::leader::{Leader, Phase, Timer};
use crate::membership::DATA_PAUSE;
use crate::merge::Merging;
use crate::planted::Planted;
use crate::reads::{CloseRequest, WaitingRead};
use crate::recent::Recent;
use crate::state::State;
use crate::{
    AbortReason, ClosedTimestamp, Config, Input, Now, Outputs, ReadMode, Recovered, Request, RequestId,
    Response, ShardDescriptor, ShardError, UnfitReason,
};

/// How often a leader with open transactions checks for expired ones and for due recoveries.
const SCAN_PAUSE: Duration = Duration::from_millis(250);
/// Retry interval for work that waits for a bounded clock, a lease, or room in the Paxos pipeline.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Most bytes of log kept after the data engine has made them durable. The log is held in memory, and a load's entries
/// take a megabyte each.
pub(crate) const LOG_BYTES_MAX: usize = 48 << 20;

/// The time, the data reader and the outputs of one step.
pub(crate) struct Step<'a> {
    pub(crate) now: Now,
    pub(crate) reader: &'a dyn Reader,
    pub(crate) out: &'a mut Outputs,
    /// The deferred request that is running again, and the number of its fetches.
    pub(crate) resumed: Option<(RequestId, u32)>,
}

impl Step<'_> {
    pub(crate) fn reply(&mut self, id: RequestId, answer: Result<Response, ShardError>) {
        self.out.replies.push((id, answer));
    }

    pub(crate) fn abort(&mut self, id: RequestId, reason: AbortReason) {
        self.reply(id, Err(ShardError::Aborted { reason }));
    }
}

/// One replica of a shard. See the crate's documentation.
#[derive(Debug)]
pub struct Replica {
    pub(crate) config: Config,
    pub(crate) paxos: paxos::Replica,
    /// Reused from step to step.
    paxos_out: paxos::Outputs,
    role_changes: Vec<paxos::RoleChange>,
    pub(crate) state: State,
    pub(crate) leader: Option<Leader>,
    pub(crate) failed: bool,
    pub(crate) fetches: Fetches,
    /// Reads at a timestamp, and strong ones, that can't be served yet.
    pub(crate) reads: Vec<WaitingRead>,
    pub(crate) questions: Vec<OpenQuestion>,
    /// Closed timestamps whose `through` is not applied yet, ascending.
    pub(crate) closings: Vec<ClosedTimestamp>,
    /// The greatest closed timestamp whose slot is applied. Reads at or below it wait only for prepared transactions.
    pub(crate) closed: Timestamp,
    pub(crate) asked: Option<CloseRequest>,
    /// How far ahead of its clock it closes timestamps while it leads; zero for most shards. See
    /// [`Replica::close_ahead`].
    pub(crate) ahead: Duration,
    data_durable: Slot,
    /// When a replica that lacks its data asks for it again.
    pub(crate) ask_data_at: Timestamp,
    /// A scrub has found that its rows differ from the others'.
    pub(crate) is_distrusted: bool,
    /// For a bug that the simulation must find.
    #[cfg(feature = "planted-bugs")]
    pub(crate) kept_overlay: crate::overlay::Overlay,
    /// The last step's moment, to translate waits for TrueTime into moments of the oscillator.
    pub(crate) last_now: Now,
}

impl Replica {
    /// A replica as it stands after a start of its process, or at its creation by a split.
    pub fn new(config: Config, recovered: Recovered, now: Now) -> Self {
        let mut paxos = paxos::Replica::new(config.paxos.clone(), recovered.paxos(), now);
        paxos.set_holds_data(recovered.holds_data);
        let applied = recovered.applied;
        let mut state = State::new(recovered, config.paxos.node);
        state.marks.bugs = config.mark_bugs();
        Replica {
            config,
            paxos,
            paxos_out: paxos::Outputs::default(),
            role_changes: Vec::new(),
            state,
            leader: None,
            failed: false,
            fetches: Fetches::default(),
            reads: Vec::new(),
            questions: Vec::new(),
            closings: Vec::new(),
            closed: Timestamp::ZERO,
            asked: None,
            ahead: Duration::ZERO,
            data_durable: applied,
            ask_data_at: Timestamp::ZERO,
            is_distrusted: false,
            #[cfg(feature = "planted-bugs")]
            kept_overlay: crate::overlay::Overlay::default(),
            last_now: now,
        }
    }

    /// Handles one input. Appends to `out`, which the driver drains between steps. `reader` must show at least the
    /// slots confirmed by [`Input::Applied`]. It may miss: see [`crate::Fetch`].
    pub fn step(&mut self, input: Input, now: Now, reader: &dyn Reader, out: &mut Outputs) {
        self.last_now = now;
        let mut cx = Step { now, reader, out, resumed: None };
        match input {
            Input::Tick => self.tick(&mut cx),
            Input::Request { id, request } => self.request(id, request, &mut cx),
            Input::Cancel(id) => self.cancel(id, &mut cx),
            Input::Paxos { from, message } => self.paxos(paxos::Input::Receive { from, message }, &mut cx),
            Input::Persisted(token) => self.paxos(paxos::Input::Persisted(token), &mut cx),
            Input::Applied(slot) => self.applied(slot, &mut cx),
            Input::DataDurable(slot) => {
                self.data_durable = self.data_durable.max(slot);
                let keep = Slot::new(self.data_durable.get().saturating_sub(self.config.log_retain));
                let most = self.config.log_bytes.max(self.paxos.lagging_bytes(cx.now)).min(LOG_BYTES_MAX);
                let keep = keep.max(self.paxos.too_much_log(most)).min(self.data_durable);
                if keep > self.paxos.truncated() || self.paxos.is_archive_too_large() {
                    self.paxos(paxos::Input::Truncate(keep), &mut cx);
                }
            }
            Input::Closed(closed) => self.learn_closed(closed),
            Input::SnapshotInstalled(recovered) => self.snapshot_installed(*recovered, &mut cx),
            Input::Fetched(fetched) => self.fetched(fetched, &mut cx),
            Input::NeighbourSealed => self.read_neighbour(),
            Input::Campaign => self.paxos(paxos::Input::Campaign, &mut cx),
            Input::Collect(horizon) => self.raise_horizon(horizon, &mut cx),
            Input::NeighbourStopped => {
                assert!(self.state.awaits.take().is_some(), "a neighbour was stopped that nobody waits for");
                self.state.is_neighbour_stopped = true;
            }
            // The only voter refuses, and goes on with the rows that it can read.
            Input::Distrust => self.distrust(&mut cx).unwrap_or_default(),
            Input::Resign => self.paxos(paxos::Input::Resign, &mut cx),
            Input::GiveWay(gives_way) => self.paxos(paxos::Input::GiveWay(gives_way), &mut cx),
            Input::Suspect(node) => self.paxos(paxos::Input::Suspect(node), &mut cx),
            Input::StorageFailed => {
                self.failed = true;
                self.paxos(paxos::Input::StorageFailed, &mut cx);
                self.lose_leadership(None, &mut cx);
            }
        }
        self.settle(&mut cx);
    }

    /// Steps Paxos and takes over its outputs.
    pub(crate) fn paxos(&mut self, input: paxos::Input, cx: &mut Step<'_>) {
        self.paxos.step(input, cx.now, &mut self.paxos_out);
        let from = &mut self.paxos_out;
        if !from.persist.is_empty() {
            cx.out.persist.append(&mut from.persist);
            cx.out.token = from.token;
        }
        cx.out.send.append(&mut from.send);
        cx.out.send_after_persist.append(&mut from.send_after_persist);
        cx.out.snapshot_to.append(&mut from.snapshot_to);
        cx.out.recalls.append(&mut from.recalls);
        for entry in from.chosen.drain(..) {
            self.state.enqueue(entry, cx.now.tt);
        }
        self.role_changes.extend(from.role_change.take());
    }

    pub(crate) fn leader_mut(&mut self) -> &mut Leader {
        self.leader.as_mut().expect("the caller made sure that this replica leads")
    }

    fn settle(&mut self, cx: &mut Step<'_>) {
        loop {
            while !self.role_changes.is_empty() {
                let change = self.role_changes.remove(0);
                self.change_role(change, cx);
            }
            self.emit(cx);
            self.state.watch.begin(cx.now);
            self.become_ready(cx);
            self.resume_after_renewal(cx);
            self.retry(cx);
            self.erase_dropped(cx);
            self.purge_members(cx);
            self.advance_quieting(cx);
            self.advance_split(cx);
            self.advance_merge(cx);
            self.advance_hand_over(cx);
            self.answer_change(cx);
            // Released locks can unblock dependent requests, and the reverse.
            while self.release_locks(cx) || self.retry_dependants(cx) {}
            self.retry_reads(cx);
            self.answer_questions(cx);
            self.release_held_entries(cx);
            if self.role_changes.is_empty() {
                return;
            }
        }
    }

    fn emit(&mut self, cx: &mut Step<'_>) {
        if self.state.queue.is_empty() || self.is_distrusted {
            return;
        }
        let awaited = self.state.awaits;
        let mut emitted = Emitted::default();
        let bugs = Bugs {
            skips_gate: self.config.has(Planted::SkipCommitWait),
            counts_behind_holes: self.config.has(Planted::CountBehindHoles),
        };
        self.state.emit(bugs, &mut self.fetches, cx, &mut emitted);
        if self.state.awaits.is_some() && awaited.is_none() {
            // Do not ask for a snapshot yet: the neighbour is usually ready soon.
            self.ask_data_at = cx.now.mono + DATA_PAUSE;
        }
        cx.out.apply.append(&mut emitted.apply);
        for mut create in emitted.create {
            create.campaign = self.leader.is_some();
            cx.out.create.push(create);
        }
    }

    fn change_role(&mut self, change: paxos::RoleChange, cx: &mut Step<'_>) {
        match change {
            paxos::RoleChange::Leading { ballot, ready_at, floor } => {
                self.lose_leadership(None, cx);
                let mut leader = Leader::new(ballot, ready_at, floor);
                self.plant_overlay(&mut leader);
                self.leader = Some(leader);
                cx.out.leading = Some(true);
            }
            paxos::RoleChange::Following { leader } => self.lose_leadership(leader, cx),
        }
    }

    /// Fails the requests that wait at this leader, and drops its volatile state.
    fn lose_leadership(&mut self, successor: Option<NodeId>, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.take() else { return };
        self.keep_overlay(&leader);
        cx.out.leading = Some(false);
        let refused = ShardError::NotLeader { group: self.state.group, leader: successor };
        for ticket in leader.lock_waits.keys() {
            cx.reply(RequestId(ticket.0), Err(refused.clone()));
        }
        let retries = leader.retry.iter().map(|(id, _, _)| *id);
        for id in retries.chain(leader.stalled.iter().map(|(id, _, _)| *id)) {
            cx.reply(id, Err(refused.clone()));
        }
        for id in leader.dependants.iter().map(|d| d.id).chain(leader.deferred.iter().map(|d| d.id)) {
            cx.reply(id, Err(refused.clone()));
        }
        for (id, what) in leader.awaits.values().flatten() {
            let answer = if what.is_doubtful() { ShardError::OutcomeUnknown } else { refused.clone() };
            cx.reply(*id, Err(answer));
        }
        if let Some(quieting) = &leader.quieting {
            cx.reply(quieting.id, Err(refused.clone()));
        }
        if let Some(changing) = leader.changing {
            cx.reply(changing.id, Err(ShardError::OutcomeUnknown));
        }
        for id in leader.fills.into_values().chain(leader.behind_loads.into_iter().map(|b| b.id)) {
            cx.reply(id, Err(refused.clone()));
        }
        if let Some(id) = leader.merging.as_ref().and_then(Merging::request) {
            cx.reply(id, Err(refused.clone()));
        }
        let split = leader.splitting.iter().map(|s| (s.id, s.proposed));
        for (id, proposed) in split.chain(leader.handing_over.iter().map(|h| (h.id, false))) {
            cx.reply(id, Err(if proposed { ShardError::OutcomeUnknown } else { refused.clone() }));
        }
    }

    /// Brings a new leader into service. It proposes a `Lead` entry after all entries of earlier leaders. Once that is
    /// applied, it restores the locks of prepared transactions and starts serving.
    fn become_ready(&mut self, cx: &mut Step<'_>) {
        if self.leader.as_ref().is_some_and(|l| !l.has_begun) && self.can_propose() {
            let slot = self.propose_plain(Command::Lead, cx);
            let leader = self.leader_mut();
            leader.has_begun = true;
            leader.ready_at = slot;
        }
        let Some(leader) = self.leader.as_mut() else { return };
        if leader.serving || !leader.has_begun || self.state.confirmed < leader.ready_at {
            return;
        }
        assert!(
            self.state.emitted == self.state.confirmed,
            "nothing else is proposed before the leader serves"
        );
        leader.serving = true;
        let state = &self.state;
        leader.floor = leader.floor.max(state.last_commit).max(state.floor).max(state.gc_horizon);
        for (txn, prepared) in &self.state.prepared {
            leader.floor = leader.floor.max(prepared.record.prepare_ts);
            leader.register(*txn, Phase::Prepared, cx.now.mono);
        }
        if !self.config.has(Planted::ForgetPrepared) {
            leader.restore_locks(state);
        }
        leader.take_locks(self.state.passed.take(), cx.now);
        let hidden: std::collections::BTreeSet<_> = self.state.marks.locking().map(|mark| mark.txn).collect();
        let staged = self.state.staged.keys().filter(|txn| !hidden.contains(txn));
        let orphans = staged.chain(&hidden).filter(|txn| !self.state.prepared.contains_key(txn));
        leader.orphans.extend(orphans.copied());
        let timer =
            Timer { due: cx.now.mono + self.config.recovery_after, pause: self.config.recovery_after };
        let undecided = self.state.prepared.keys().chain(self.state.awaiting.keys());
        leader.recovery.extend(undecided.map(|txn| (*txn, timer)));
        leader.next_scan = cx.now.mono;
        let known = if self.config.has(Planted::TrustPredecessor) { Timestamp::ZERO } else { leader.floor };
        leader.recent = Recent::new(known);
        let stalled = std::mem::take(&mut leader.stalled);
        self.take_up_seal(cx);
        if !hidden.is_empty() {
            // Propose the rollbacks before serving, so that they cannot drop new chunks of loads.
            self.roll_back_orphans(cx);
        }
        for (id, request, _) in stalled {
            self.request(id, request, cx);
        }
    }

    /// Handles the entries up to `slot`, which the data engine now holds.
    fn applied(&mut self, slot: Slot, cx: &mut Step<'_>) {
        while let Some((slot, effect)) = self.state.confirm_next(slot) {
            if effect == Effect::Membership && self.is_removed() {
                cx.out.removed = true;
            }
            if let Some(leader) = self.leader.as_mut() {
                if let Some(flight) = leader.in_flight.remove(&slot) {
                    leader.overlay.applied(slot, &flight.writes);
                }
                leader.floor = leader.floor.max(self.state.shown);
                leader.erasing.take_if(|erasing| *erasing == slot);
                if effect == Effect::Filled {
                    self.on_filled(slot, cx);
                } else if let Effect::Held { txn } = effect {
                    self.on_held(txn, cx);
                    self.answer_hold(slot, txn, cx);
                } else if let Effect::Rewritten { rest, .. } = effect {
                    self.on_rewritten(slot, rest, cx);
                } else if effect == Effect::Hidden {
                    self.on_hidden(slot, cx);
                } else {
                    // A chunk has no effect if its mark was dropped first.
                    leader.hiding.remove(&slot);
                    self.on_effect(effect, cx);
                }
            }
        }
        self.advance_closed();
        self.paxos(paxos::Input::Applied(slot), cx);
    }

    fn on_effect(&mut self, effect: Effect, cx: &mut Step<'_>) {
        match effect {
            Effect::None
            | Effect::RolledBack { .. }
            | Effect::Filled
            | Effect::Rewritten { .. }
            | Effect::Hidden
            | Effect::Held { .. }
            | Effect::Erased
            | Effect::Reshaped
            | Effect::Membership => {}
            Effect::Committed { txn, s } => self.on_committed(txn, s, cx),
            Effect::Staged { txn, chunk } => self.on_staged(txn, chunk, cx),
            Effect::Prepared { txn } => self.on_prepared(txn, cx),
            Effect::Resolved { txn, outcome } => self.on_resolved(txn, outcome, cx),
            Effect::AbortRecorded { txn } => self.on_abort_recorded(txn, cx),
            Effect::Forgotten { txn } => self.on_forgotten(txn, cx),
            Effect::Split { left, right } => self.on_split(left, right, cx),
        }
    }

    /// Retries work that could not be proposed earlier.
    fn retry(&mut self, cx: &mut Step<'_>) {
        self.roll_back_orphans(cx);
        let Some(leader) = self.leader.as_mut() else { return };
        if leader.retry.is_empty() || leader.is_draining() {
            return;
        }
        for (id, work, deadline) in std::mem::take(&mut leader.retry) {
            if cx.now.mono >= deadline {
                self.give_up(id, &work, cx);
            } else {
                self.restart(id, work, deadline, cx);
            }
        }
    }

    /// Handles a request that has not waited for a slot.
    pub(crate) fn request(&mut self, id: RequestId, request: Request, cx: &mut Step<'_>) {
        self.check_and_dispatch(id, request, false, cx);
    }

    /// Checks that this replica can serve a request (disk, clock, leadership, readiness), then dispatches it.
    pub(crate) fn check_and_dispatch(
        &mut self,
        id: RequestId,
        request: Request,
        has_waited: bool,
        cx: &mut Step<'_>,
    ) {
        if self.failed {
            return cx.reply(id, Err(ShardError::Unfit { reason: UnfitReason::Disk }));
        }
        match request {
            Request::Rebuild => {
                let answer = self.distrust(cx).map(|()| Response::Done);
                return cx.reply(id, answer);
            }
            _ if self.is_distrusted => return cx.reply(id, Err(self.not_leader())),
            Request::VoteClosed { ref spans } => return cx.reply(id, self.vote_closed(spans)),
            Request::Describe => return cx.reply(id, Ok(Response::Described(self.describe(cx.now)))),
            Request::Survive { ref lost, .. } => self.paxos.do_without(lost),
            Request::Accepted(accepts) => return self.ask_of_accepts(id, Question::Accepted(accepts), cx),
            _ => {}
        }
        if let Request::Read { mode: mode @ (ReadMode::At(_) | ReadMode::Past { .. }), ops } = request {
            if !self.state.holds_data {
                let leader = self.paxos.leader_hint();
                return cx.reply(id, Err(ShardError::NotLeader { group: self.state.group, leader }));
            }
            return self.read(id, mode, ops, cx);
        }
        if cx.now.tt.is_none() {
            return cx.reply(id, Err(ShardError::Unfit { reason: UnfitReason::Clock }));
        }
        let has_lapsed = self.paxos.awaits_renewal(cx.now);
        let leads = (has_lapsed || self.paxos.leadership(cx.now).is_some()) && self.role_changes.is_empty();
        let hint = self.paxos.leader_hint();
        let Some(leader) = self.leader.as_mut().filter(|_| leads) else {
            let leader = hint.filter(|node| *node != self.config.paxos.node);
            return cx.reply(id, Err(ShardError::NotLeader { group: self.state.group, leader }));
        };
        if let Some(handing_over) = leader.handing_over.as_ref().filter(|h| h.refuses(&request)) {
            let leader = Some(handing_over.to);
            return cx.reply(id, Err(ShardError::NotLeader { group: self.state.group, leader }));
        }
        if leader.is_behind_fetch(&request) {
            return self.queue_behind_fetch(id, request, cx);
        }
        leader.awaits_renewal |= has_lapsed;
        if !leader.serving
            || has_lapsed
            || matches!(leader.merging, Some(Merging::Deciding { .. }))
            || leader.holds_back(&request)
        {
            if leader.stalled.len() >= self.config.waiters_max {
                return cx.reply(id, Err(ShardError::Overloaded));
            }
            let held_until = leader.quieting.as_ref().map_or(cx.now.mono, |quieting| quieting.deadline);
            leader.stalled.push((id, request, held_until + self.config.stall_patience));
            return;
        }
        if !has_waited && let Some(after) = self.awaited_release(&request) {
            return self.wait_for_slot(after, id, request, cx);
        }
        self.dispatch(id, request, cx);
    }

    fn dispatch(&mut self, id: RequestId, request: Request, cx: &mut Step<'_>) {
        use crate::leader::Work;
        use crate::load_files::FileStep;
        let is_for_sealed = matches!(
            request,
            Request::Unseal { .. }
                | Request::Survive { .. }
                | Request::Heartbeat { .. }
                | Request::CloseTimestamp { .. }
                | Request::Read { mode: ReadMode::Strong, .. }
        );
        if self.leads_sealed() && !is_for_sealed {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        if let Some(after) = self.depends_on(&request) {
            return self.wait_for_slot(after, id, request, cx);
        }
        match request {
            Request::Read { mode: ReadMode::Locking { txn, mode, wait, below_layer }, ops } => {
                self.start(id, Work::Read { txn, mode, wait, ops, below_layer }, cx);
            }
            Request::Read { mode, ops } => self.read(id, mode, ops, cx),
            Request::Stage { txn, chunk, lock, writes, by_keys } => {
                self.start(id, Work::Stage { txn, chunk, lock, writes, by_keys }, cx);
            }
            Request::Hide { txn, chunk, layer, writes, into_void } => {
                self.start(id, Work::Hide { txn, chunk, layer, writes, into_void }, cx);
            }
            Request::OpenMark { txn, chunk, layer, keys } => {
                self.start(id, Work::File { txn, chunk, keys, step: FileStep::Open { layer } }, cx);
            }
            Request::HideFile { txn, chunk, mark, keys, file } => {
                self.start(id, Work::File { txn, chunk, keys, step: FileStep::Hide { mark, file } }, cx);
            }
            Request::Withdraw { txn, layers } => self.withdraw(id, txn, layers, cx),
            Request::Commit { txn, writes, staged_chunks, max_ts, since, reads } => {
                self.start(id, Work::Commit { txn, writes, staged_chunks, max_ts, since, reads }, cx);
            }
            Request::Prepare {
                txn,
                writes,
                staged_chunks,
                coordinator,
                max_ts,
                since,
                participants,
                reads,
                is_prompt,
                is_exact,
            } => {
                let work = Work::Prepare {
                    txn,
                    writes,
                    staged_chunks,
                    coordinator,
                    max_ts,
                    since,
                    participants,
                    reads,
                    is_prompt,
                    is_exact,
                };
                self.start(id, work, cx);
            }
            Request::Decide { txn, writes, staged_chunks, window, participants, reads } => {
                self.start(id, Work::Decide { txn, writes, staged_chunks, window, participants, reads }, cx);
            }
            Request::Resolve { id: txn, outcome, key } => self.resolve(id, txn, outcome, key, cx),
            Request::Forget { id: txn, key } => self.forget(id, txn, &key, cx),
            Request::Conclude { id: txn, at, key, others } => self.conclude(id, (txn, at), key, others, cx),
            Request::ForgetAll { ids } => self.forget_all(id, ids, cx),
            Request::Rollback { id: txn } => self.rollback(id, txn, cx),
            Request::CancelWaits { id: txn } => self.cancel_waits(id, txn, cx),
            Request::EndReads { txn } => self.end_reads(id, txn, cx),
            Request::Heartbeat { ids } => self.heartbeat(id, &ids, cx),
            Request::FollowLocks { id: txn, known } => cx.reply(id, self.follow_locks(txn, known, cx.now)),
            Request::QueryOutcome { id: txn, key, abort_unknown, sent } => {
                self.query_outcome(id, txn, &key, abort_unknown, sent, cx);
            }
            Request::CloseTimestamp { at } => self.close_for_reader(id, at, cx),
            Request::Split { at, new_group, generation, is_lean } => {
                self.split(id, (at, new_group), generation, is_lean, cx)
            }
            Request::Fill { at, until, writes } => self.fill(id, at, until, writes, cx),
            Request::FillFile { at, until, keys, file } => self.fill_file(id, (at, until), &keys, file, cx),
            Request::Hold { txn, keys } => self.hold(id, txn, &keys, cx),
            Request::Release { id: txn, keys } => self.release_hold(id, txn, &keys, cx),
            Request::Rewrite { keys, lease_end, how } => self.rewrite(id, keys, lease_end, how, cx),
            // A node answers this for all its replicas. An empty census promises nothing.
            Request::Census { .. } => cx.reply(id, Ok(Response::Census(crate::Census::default()))),
            Request::Settle { keys } => self.settle_files(id, &keys, cx),
            Request::Abandon { span, at, unread } => self.abandon(id, at, span, unread, cx),
            Request::ChangeReplica { node, kind, generation } => {
                self.change_replica(id, (node, kind), generation, cx);
            }
            Request::Seal { left, generation } => self.seal(id, &left, generation, cx),
            Request::Absorb { right, left_generation, gives_up } => {
                self.absorb(id, &right, (left_generation, gives_up), cx);
            }
            Request::Unseal { left_generation } => self.unseal(id, left_generation, cx),
            Request::Proposal { id: txn, beside } => {
                self.ask_of_accepts(id, Question::Proposal { txn, beside }, cx)
            }
            Request::Rebuild | Request::Accepted(_) | Request::VoteClosed { .. } | Request::Describe => {
                unreachable!("any replica deals with it, leader or not")
            }
            Request::Survive { generation, .. } => self.outrank(id, generation, cx),
            Request::WhenQuiet(request) => self.when_quiet(id, *request, false, cx),
            Request::WithLocks(request) => self.when_quiet(id, *request, true, cx),
            Request::TransferLeader { to } => self.transfer_leader(id, to, cx),
        }
    }

    fn cancel(&mut self, id: RequestId, cx: &mut Step<'_>) {
        self.reads.retain(|read| read.id != id);
        self.cancel_question(id);
        self.cancel_deferred(id, cx);
        let Some(leader) = self.leader.as_mut() else { return };
        leader.stalled.retain(|(other, _, _)| *other != id);
        leader.retry.retain(|(other, _, _)| *other != id);
        leader.dependants.retain(|dependant| dependant.id != id);
        leader.fills.retain(|_, other| *other != id);
        leader.behind_loads.retain(|blocked| blocked.id != id);
        leader.awaits.retain(|_, replies| {
            replies.retain(|(other, _)| *other != id);
            !replies.is_empty()
        });
        let ticket = meridian_locks::Ticket(id.0);
        if leader.lock_waits.remove(&ticket).is_some() {
            let mut events = Vec::new();
            leader.locks.cancel(ticket, &mut events);
            self.on_lock_events(events, cx);
        }
    }

    fn tick(&mut self, cx: &mut Step<'_>) {
        self.paxos(paxos::Input::Tick, cx);
        self.ask_for_data(cx);
        let group = self.state.group;
        let Some(leader) = self.leader.as_mut() else { return };
        let now = cx.now.mono;
        leader.stalled.retain(|(id, _, deadline)| {
            let keep = *deadline > now;
            if !keep {
                cx.out.replies.push((*id, Err(ShardError::NotLeader { group, leader: None })));
            }
            keep
        });
        if leader.serving && now >= leader.next_scan {
            leader.next_scan = now + SCAN_PAUSE;
            self.drop_silent(cx);
            self.yield_to_voters(cx);
            self.recover_undecided(cx);
        }
    }

    fn snapshot_installed(&mut self, recovered: Recovered, cx: &mut Step<'_>) {
        let applied = recovered.applied;
        self.fetches.forget_all();
        let membership = paxos::Membership { members: recovered.descriptor.replicas.clone() };
        self.state = State::new(recovered, self.config.paxos.node);
        self.state.marks.bugs = self.config.mark_bugs();
        self.is_distrusted = false;
        self.paxos.set_holds_data(self.state.holds_data);
        self.paxos(paxos::Input::SnapshotInstalled { applied, membership }, cx);
        self.advance_closed();
    }

    /// The monotonic time at which the next [`Input::Tick`] is due. Earlier ticks are harmless.
    pub fn next_wake(&self) -> Option<Timestamp> {
        let mono = self.last_now.mono;
        let gate = self.state.gated().filter(|_| !self.is_distrusted).and_then(|s| match self.last_now.tt {
            // Add a margin for clock drift: waking before the gate opens costs a second tick.
            Some(tt) if !tt.after(s) => Some(mono + s.next().since(tt.earliest()) + Duration::from_micros(5)),
            // The gate is open, so the entry waits for the data engine. `Input::Applied` resumes it.
            Some(_) => None,
            None => Some(mono + RETRY_PAUSE),
        });
        let reads = self
            .reads
            .iter()
            .map(|read| read.deadline)
            .chain(self.questions.iter().map(|q| q.deadline))
            .min();
        let poll = self.reads.iter().any(|r| r.polls).then_some(mono + RETRY_PAUSE);
        let leader = self.leader.as_ref().and_then(|leader| {
            let stalled = leader.stalled.iter().map(|(_, _, deadline)| *deadline).min();
            let busy = !leader.has_begun
                || !leader.retry.is_empty()
                || !leader.orphans.is_empty()
                || (leader.erasing.is_none() && self.state.awaits_erasure())
                || leader.quieting.is_some()
                || leader.is_draining();
            let retry = busy.then_some(mono + RETRY_PAUSE);
            let watches = !leader.txns.is_empty() || !leader.recovery.is_empty();
            let scan = (leader.serving && watches).then_some(leader.next_scan);
            [stalled, retry, scan].into_iter().flatten().min()
        });
        let data = self.needs_snapshot().then_some(self.ask_data_at);
        let neighbour = self.state.awaits.map(|_| mono + RETRY_PAUSE);
        [self.paxos.next_wake(), gate, reads, poll, leader, data, neighbour].into_iter().flatten().min()
    }

    /// The shard as of the emitted entries.
    pub fn descriptor(&self) -> &ShardDescriptor {
        &self.state.descriptor
    }
}
