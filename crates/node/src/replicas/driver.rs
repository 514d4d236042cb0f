//! Steps a replica and carries out its outputs.
//!
//! ```text
//!   lock ------------------------------------------------ unlock
//!     step -> queue messages, log writes and batches        -> reads, answers, data engine (`applies`), hand-offs
//! ```
//! Under the lock nothing waits. A step reads only from memory. Reads and answers come after the unlock, on the thread
//! that made the step; a read or a step that misses goes on with [`Readers`](crate::disk::readers::Readers).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_paxos::Recall;
use meridian_shard::{
    Fetch, Input, ReadMode, ReadOp, Recovery, Request, RequestId, Response, Rewrite, Serve, ShardError,
    UnfitReason,
};
use meridian_types::{NodeId, Timestamp};
use smallvec::SmallVec;

use super::{Parts, Replicas};
use crate::demand::Demand;
use crate::disk::readers::Admitted;
use crate::disk::room::adds_rows;
use crate::heat::Heat;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Core, Phase, Reading, Reply, Waiter};
use crate::replicas::core_lock::CoreGuard;
use crate::replicas::giving_way;
use crate::replicas::in_demand::Requests;
use crate::replicas::resting::Rest;

/// Requests that may wait at one replica; further ones are refused as overload.
const WAITERS_MAX: usize = 65_536;

/// The outputs of a step that are handled after the lock is released.
#[derive(Default)]
pub(crate) struct Effects {
    replies: SmallVec<[Reply; 2]>,
    reads: SmallVec<[Reading; 2]>,
    fetches: SmallVec<[Fetch; 0]>,
    own: Option<Result<Response, ShardError>>,
    recovery: SmallVec<[Recovery; 0]>,
    snapshot_to: SmallVec<[NodeId; 1]>,
    recalls: Vec<Recall>,
    /// The queue of elections has changed.
    elections: bool,
    close: SmallVec<[(NodeId, Timestamp); 1]>,
    /// The replica has gathered batches that no thread is writing yet.
    pub(crate) applies: bool,
    pub(crate) campaign: SmallVec<[Arc<Cell>; 0]>,
    /// Messages may wait for the group's turn.
    sends: bool,
    /// Set if this node was removed from the group: the generation of that change.
    removed: Option<u64>,
}

/// The state of a request after its first step.
pub(crate) enum RequestState {
    Ready(Result<Response, ShardError>),
    /// The reply will go to the [`Waiter`].
    Waiting(RequestId),
}

/// Aborts the process if a step panics. An invariant is then broken, and going on could corrupt data or give wrong
/// answers.
struct AbortOnPanic {
    /// The thread was already unwinding, for example while dropping the transaction of a statement that panicked.
    was_unwinding: bool,
}

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.was_unwinding && !cfg!(test) {
            tracing::error!("a replica's step panicked: aborting");
            std::process::abort();
        }
    }
}

/// True for requests that add data to the write backlog. They are refused while it is full; requests that only release
/// or resolve a transaction are not.
fn adds_data(request: &Request) -> bool {
    matches!(
        request,
        Request::Stage { .. }
            | Request::Hide { .. }
            | Request::HideFile { .. }
            | Request::Commit { .. }
            | Request::Prepare { .. }
            | Request::Decide { .. }
            | Request::Fill { .. }
            | Request::FillFile { .. }
            | Request::Rewrite { .. }
    )
}

/// True for client requests that only a leader serves. Their load moves with the leadership.
fn is_for_clients(request: &Request) -> bool {
    matches!(
        request,
        Request::Read { mode: ReadMode::Locking { .. } | ReadMode::Strong, .. }
            | Request::Commit { .. }
            | Request::Prepare { .. }
            | Request::Decide { .. }
    )
}

/// True for the reads of queries, as opposed to those of streams and scrubs. Followers serve them too, so they add to a
/// leader's load without drawing it to their node.
fn is_snapshot_read(request: &Request) -> bool {
    let Request::Read { ops, .. } = request else { return false };
    matches!(ops.first(), Some(ReadOp::Get(_) | ReadOp::Scan { .. } | ReadOp::Unchanged { .. }))
}

impl Replicas {
    /// Feeds one input, unless the cell does not serve.
    pub(crate) fn step(&self, host: &impl Parts, cell: &Arc<Cell>, input: Input) {
        let mut effects = Effects::default();
        let mut core = cell.core.lock();
        if let (Phase::Installing, Input::SnapshotInstalled(state)) = (core.phase, &input) {
            (core.phase, core.applied) = (Phase::Serving, state.applied);
        }
        if core.phase != Phase::Serving || self.sleeps_through(&mut core, &input) {
            return;
        }
        self.drive(host, cell, &mut core, input, None, &mut effects);
        self.unlock_and_finish(host, cell, core, effects);
    }

    /// Submits a request from node `from`, on the caller's thread. `waiter` is called only if the reply is not
    /// immediate.
    pub(crate) fn request(
        &self,
        host: &impl Parts,
        cell: &Arc<Cell>,
        mut request: Request,
        from: NodeId,
        waiter: impl FnOnce() -> Waiter,
    ) -> RequestState {
        if let Some(read) = self.admit_through_window(cell, &mut request, from) {
            return self.read(host, cell, read, waiter);
        }
        if !matches!(request, Request::Read { .. }) {
            host.upkeep().look_after_writes(host);
        }
        if self.disk.rooms().is_saving(cell.group) && adds_rows(&request) {
            return RequestState::Ready(Err(ShardError::Unfit { reason: UnfitReason::Disk }));
        }
        if host.turns().is_backlog_full() && adds_data(&request) {
            self.counters.requests_pushed_back.add(1);
            return RequestState::Ready(Err(ShardError::Overloaded));
        }
        let id = host.turns().next_request(cell.group);
        let mut effects = Effects::default();
        let mut core = cell.core.lock();
        match core.phase {
            Phase::Serving if core.waiters.len() >= WAITERS_MAX => {
                return RequestState::Ready(Err(ShardError::Overloaded));
            }
            Phase::Serving => {}
            Phase::Installing => {
                return RequestState::Ready(Err(ShardError::NotLeader { group: cell.group, leader: None }));
            }
            Phase::Stopped => {
                return RequestState::Ready(Err(ShardError::UnknownGroup { group: cell.group }));
            }
        }
        let settles = matches!(
            request,
            Request::Settle { .. }
                | Request::Abandon { unread: true, .. }
                | Request::Rewrite { how: Rewrite::Abandon { unread: true, .. }, .. }
        );
        if core.is_leading && settles {
            core.waiters.insert(id, waiter());
            drop(core);
            host.upkeep().place_files(host, cell, id, request);
            return RequestState::Waiting(id);
        }
        self.note_request(&mut core, &request, from);
        let now = self.clock.now();
        if core.rest == Rest::Leading && !core.replica.holds_lease(now) {
            self.take_over(&mut core, now);
        }
        // Life of a read: an uncontended strong read needs no step of the replica.
        if let Request::Read { mode: ReadMode::Strong, ops } = &mut request
            && let Some(at) = core.replica.try_strong_read(ops, now)
        {
            let (marks, epoch) = (core.replica.marks_at(at), cell.rows_epoch());
            drop(core);
            return self.read(
                host,
                cell,
                Admitted { serve: Serve::at(id, std::mem::take(ops), at, marks), epoch, was_queued: false },
                waiter,
            );
        }
        let is_verdict = matches!(request, Request::Rebuild);
        self.drive(host, cell, &mut core, Input::Request { id, request }, Some(id), &mut effects);
        let own = effects.own.take();
        if is_verdict && matches!(own, Some(Ok(_))) {
            // Ends the reads under way, and an installation that has not kept the rows.
            cell.end_rows_epoch();
            core.applies_queued += 1;
            self.unlock_and_finish(host, cell, core, effects);
            self.store_verdict(host, cell, waiter());
            return RequestState::Waiting(id);
        }
        let own_read = match effects.reads.iter().position(|(waiter, _)| waiter.is_none()) {
            Some(at) => Some(effects.reads.remove(at).1),
            None => None,
        };
        if own.is_none() && own_read.is_none() {
            core.waiters.insert(id, waiter());
            self.unlock_and_finish(host, cell, core, effects);
            return RequestState::Waiting(id);
        }
        self.unlock_and_finish(host, cell, core, effects);
        let Some(answer) = own else {
            return self.read(host, cell, own_read.expect("the request was answered or admitted"), waiter);
        };
        self.counters.ready_answers.add(1);
        RequestState::Ready(answer)
    }

    /// Counts a request towards a leader's load.
    pub(super) fn note_request(&self, core: &mut Core, request: &Request, from: NodeId) {
        if !core.is_leading {
            return;
        }
        core.traffic.note(request, self.options.window_reads_min);
        // A follower asks for a closed timestamp on behalf of its reader.
        if is_for_clients(request)
            || is_snapshot_read(request)
            || matches!(request, Request::CloseTimestamp { .. })
        {
            self.count_request(core);
        }
        if is_for_clients(request) {
            core.demand.note(from);
            core.heat.note(request);
        } else if is_snapshot_read(request) && !self.bugs.has(Planted::SnapshotReadsAreFree) {
            core.heat.note(request);
        }
    }

    /// Steps the replica with `input`, then with each input that follows at once.
    pub(crate) fn drive(
        &self,
        host: &impl Parts,
        cell: &Arc<Cell>,
        core: &mut Core,
        input: Input,
        own: Option<RequestId>,
        effects: &mut Effects,
    ) {
        let _abort = AbortOnPanic { was_unwinding: std::thread::panicking() };
        let is_request = matches!(input, Input::Request { .. });
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let (now, epoch) = (self.clock.now(), cell.rows_epoch());
            self.before_step(cell, core, &input, now);
            if let Some(first) =
                giving_way::before_step(host, &self.disk, self.peers.link_health(), core, now.mono)
            {
                core.replica.step(first, now, &self.disk.cached(), &mut core.outputs);
            }
            core.replica.step(input, now, &self.disk.cached(), &mut core.outputs);
            if !core.outputs.create.is_empty() {
                cell.end_rows_epoch();
            }
            self.counters.steps.add(1);
            cell.horizon.store(core.replica.gc_horizon().as_nanos(), Ordering::Release);
            // Life of a write, step 6: Accepts leave before the log write, so the fsync overlaps the network.
            effects.sends |= !core.outputs.send.is_empty();
            self.peers.send_all(core.outputs.send.drain(..));
            host.turns().persist(cell, &mut core.outputs);
            if !core.outputs.create.is_empty() {
                let children = core.outputs.create.iter().map(|child| &child.descriptor);
                self.cells.expect_children(children.map(|child| (child.group, child.span.clone())));
            }
            effects.applies |= host.turns().queue_applies(cell, core);
            self.collect(cell, core, (own, epoch), effects);
            next = self.stop_neighbour(core, &mut effects.replies);
        }
        if core.met != core.replica.descriptor().generation {
            core.met = core.replica.descriptor().generation;
            self.peers.contacts().meet(core.replica.descriptor());
        }
        if core.rest == Rest::Joining && !core.is_leading {
            self.wake(cell, core, self.clock.now());
        }
        effects.elections |= self.note_election(host, core, is_request);
        if let Some(at) = core.replica.next_wake() {
            host.turns().schedule(cell, at);
        }
    }

    /// Moves the outputs that are handled without the lock into `effects`. `epoch` is from before the step.
    fn collect(
        &self,
        cell: &Arc<Cell>,
        core: &mut Core,
        (own, epoch): (Option<RequestId>, u64),
        effects: &mut Effects,
    ) {
        let Core { replica, outputs: out, waiters, is_leading, demand, heat, requests, .. } = core;
        for serve in out.serve.drain(..) {
            if Some(serve.id) == own {
                effects.reads.push((None, Admitted { serve, epoch, was_queued: false }));
            } else if let Some(waiter) = waiters.remove(&serve.id) {
                effects.reads.push((Some(waiter), Admitted { serve, epoch, was_queued: true }));
            }
        }
        for (id, answer) in out.replies.drain(..) {
            if Some(id) == own {
                effects.own.get_or_insert(answer);
            } else if let Some(waiter) = waiters.remove(&id) {
                effects.replies.push((waiter, answer));
            }
        }
        effects.fetches.extend(out.fetch.drain(..));
        effects.recovery.extend(out.recovery.drain(..));
        if std::mem::take(&mut out.removed) {
            effects.removed = Some(replica.descriptor().generation);
        }
        effects.snapshot_to.extend(out.snapshot_to.drain(..));
        effects.recalls.append(&mut out.recalls);
        if !out.close_requests.is_empty() {
            let leader = replica.leader_hint().filter(|leader| *leader != self.node);
            let requests = out.close_requests.drain(..);
            effects.close.extend(requests.filter_map(|at| leader.map(|leader| (leader, at))));
        }
        if let Some(leading) = out.leading.take() {
            if !leading && replica.gives_way() {
                self.disk.health().keep_delay();
                self.counters.leases_given_up.add(1);
            }
            *is_leading = leading;
            *demand = Demand::new(self.clock.now().mono);
            *heat = Heat::new(self.clock.mono());
            *requests = Requests::default();
            self.nominate(replica.descriptor());
            cell.scanned.take();
            self.cells.note_leading(cell, leading);
        }
    }

    /// Releases the lock, then executes the reads, delivers the replies, and starts follow-up work.
    pub(crate) fn unlock_and_finish(
        &self,
        host: &impl Parts,
        cell: &Arc<Cell>,
        core: CoreGuard<'_>,
        effects: Effects,
    ) {
        let leads = core.is_leading;
        drop(core);
        if effects.sends {
            self.peers.send_soon(cell.group);
        }
        for fetch in effects.fetches {
            self.readers.fetch(host, cell, fetch);
        }
        for (waiter, read) in effects.reads {
            let waiter = waiter.expect("the caller of a step has taken its own read");
            match self.readers.try_read(host, cell, &read) {
                Some(answer) => self.peers.deliver(waiter, answer),
                None => self.readers.queue(host, cell, read, waiter),
            }
        }
        for (waiter, answer) in effects.replies {
            self.peers.deliver(waiter, answer);
        }
        if effects.applies {
            host.turns().apply_soon(cell, leads);
        }
        for work in effects.recovery {
            self.recover(cell.group, work);
        }
        for peer in effects.snapshot_to {
            host.snapshots().start(host, cell.group, peer);
        }
        for recall in effects.recalls {
            self.recall(host, cell.group, recall);
        }
        if effects.elections {
            self.admit_elections(host);
        }
        for (leader, at) in effects.close {
            self.peers.ask_to_close(leader, cell.group, at);
        }
        if let Some(generation) = effects.removed {
            self.remove_replica(host, cell, generation);
        }
        for child in effects.campaign {
            self.step(host, &child, Input::Campaign);
        }
    }

    /// Executes the read of the caller's own request.
    fn read(
        &self,
        host: &impl Parts,
        cell: &Arc<Cell>,
        read: Admitted,
        waiter: impl FnOnce() -> Waiter,
    ) -> RequestState {
        if let Some(answer) = self.readers.try_read(host, cell, &read) {
            self.counters.ready_answers.add(1);
            return RequestState::Ready(answer);
        }
        self.readers.queue(host, cell, read, waiter());
        // The replica has no waiter under a fresh id, and so nothing to cancel.
        RequestState::Waiting(host.turns().next_request(cell.group))
    }
}
