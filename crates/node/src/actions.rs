//! Carries out the actions of the turns, in the same way under every [driver](crate::Driver).
//!
//! Actions that do not wait are done here at once. The others go back to the driver as a [`Pause`] or a [`DiskWork`].

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_shard::{CreateReplica, Input};
use meridian_storage::{Durability, StorageError, WriteBatch};
use meridian_types::{Duration, GroupId, Slot, Timestamp};

use crate::disk::timing::{Operation, Timed};
use crate::dispatch::{Dispatch, Handler};
use crate::driver::DiskOp;
use crate::inner::Inner;
use crate::replicas::cell::{Cell, Core, Phase};
use crate::replicas::driver::Effects;
use crate::turn::{
    Action, ApplyJob, ApplyWork, Gathered, LogWrite, NextWrite, Released, Seat, Taker, take_schedule,
};

/// The reason for which a turn cannot go on at once.
pub(crate) enum Pause {
    /// Wait for a frame or a wake-up, as long as [`Work::patience`] says for this monotonic time.
    Sleep(Timestamp),
    /// Wait for a frame or this time, and ignore wake-ups.
    Gather(Timestamp),
    /// Leave the seat, and enter an engine.
    Disk(DiskWork),
}

enum Writing {
    Log(LogWrite),
    Small(Gathered),
    Large(Arc<Cell>, ApplyJob),
}

/// A write that has begun. It takes effect in [`Work::finish`], which a simulation calls after the disk's delay.
pub(crate) struct DiskWork {
    writing: Writing,
    begun: Timestamp,
    /// Times the wait until [`Work::finish`]. From there on the disk times the write itself.
    timed: Timed,
}

impl DiskWork {
    pub(crate) fn op(&self) -> DiskOp {
        match self.writing {
            Writing::Log(_) => DiskOp::LogWrite,
            Writing::Small(_) => DiskOp::Apply,
            Writing::Large(..) => DiskOp::LargeApply,
        }
    }
}

/// A running node, as its driver sees it.
#[derive(Clone)]
pub struct Work {
    pub(crate) node: Arc<Inner>,
    handler: Arc<Handler>,
}

impl Work {
    pub(crate) fn new(node: Arc<Inner>, handler: Arc<Handler>) -> Work {
        Work { node, handler }
    }

    /// Takes a turn until it has to wait. `ready` has the tokens of its links that can be read or written.
    pub(crate) fn advance(&self, turn: usize, seat: &mut Seat, by: Taker, ready: &mut Vec<u32>) -> Pause {
        let (node, links) = (&self.node, self.node.peers.links());
        if by == Taker::Deputy {
            node.counters.deputy_turns.add(1);
        }
        loop {
            match node.turns.next_action(seat, by, ready, || node.clock.mono()) {
                Action::Receive(token) => {
                    links.iter().for_each(|links| links.serve(turn, token, &*self.handler))
                }
                Action::Tick(at, group) => self.tick(at, group),
                Action::Resign(group) => self.resign(group),
                Action::Send => links.iter().for_each(|links| links.flush(turn)),
                Action::SendAnswers => links.iter().for_each(|links| links.flush_answers(turn)),
                Action::Release(released) => self.release(turn, released),
                Action::Write { batch, may_block } => {
                    if let Some(write) = node.turns.append(batch, may_block, node.clock.mono()) {
                        return Pause::Disk(self.begin(Writing::Log(write)));
                    }
                }
                Action::Apply { cells, in_place: true } => {
                    return Pause::Disk(self.begin(Writing::Small(Gathered::take(cells))));
                }
                Action::Apply { cells, in_place: false } => {
                    node.turns.hand_to_applier(ApplyWork::Small(cells))
                }
                Action::Sleep(until) => return Pause::Sleep(until),
                Action::Gather(until) => return Pause::Gather(until),
            }
        }
    }

    /// The rest of a turn's [`Pause::Sleep`]. A wake-up comes for all that shortens it after this call.
    pub(crate) fn patience(&self, turn: usize, until: Timestamp) -> Duration {
        let has_unsent = || self.node.peers.links().is_some_and(|links| links.has_unsent(turn));
        match self.node.turns.sleeps_until(turn, until) {
            Some(until) if !has_unsent() => self.time_until(until),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn time_until(&self, mono: Timestamp) -> Duration {
        mono.since(self.node.clock.mono())
    }

    /// The log writer's next write, or the monotonic time before which it has none unless it is woken.
    pub(crate) fn next_write(&self) -> Result<DiskWork, Timestamp> {
        match self.node.turns.next_write(self.node.clock.mono()) {
            NextWrite::Now(write) => Ok(self.begin(Writing::Log(write))),
            NextWrite::NotBefore(at) => Err(at),
        }
    }

    /// The apply thread's next write.
    pub(crate) fn next_apply(&self) -> Option<DiskWork> {
        Some(self.begin(match self.node.turns.next_apply()? {
            ApplyWork::Large(cell, job) => Writing::Large(cell, job),
            ApplyWork::Small(cells) => Writing::Small(Gathered::take(cells)),
        }))
    }

    fn begin(&self, writing: Writing) -> DiskWork {
        let timed = self.node.disk.begin(match writing {
            Writing::Log(_) => Operation::LogWrite,
            Writing::Small(_) => Operation::Apply,
            Writing::Large(..) => Operation::LargeWrite,
        });
        DiskWork { writing, begun: self.node.clock.mono(), timed }
    }

    /// Enters the engine, and tells the turns and replicas of the outcome.
    pub(crate) fn finish(&self, DiskWork { writing, begun, timed }: DiskWork) {
        drop(timed);
        if self.node.is_stopped() {
            return;
        }
        match writing {
            Writing::Log(write) => self.write_log(write, begun),
            Writing::Small(gathered) => self.apply_small(&gathered, begun),
            Writing::Large(cell, job) => self.apply_large(&cell, &job),
        }
    }

    fn tick(&self, at: Timestamp, group: GroupId) {
        let node = &self.node;
        let Some(cell) = node.replicas.cells().get(group).filter(|cell| take_schedule(cell, at)) else {
            return;
        };
        // The replica may have come to rest since it asked for this tick.
        if cell.rests.load(Ordering::Acquire) {
            let core = cell.core.lock();
            match core.replica.next_wake() {
                Some(at) if at > node.clock.mono() => return node.turns.schedule(&cell, at),
                Some(_) => {}
                None => return,
            }
        }
        node.counters.ticks.add(1);
        node.replicas.step(node, &cell, Input::Tick);
    }

    fn resign(&self, group: GroupId) {
        let Some(cell) = self.node.replicas.cells().get(group) else { return };
        let slot = cell.core.lock().replica.chosen().0.get();
        tracing::warn!(group = group.get(), slot, "no quorum stores what this leader proposes: it resigns");
        self.node.replicas.step(&self.node, &cell, Input::Resign);
    }

    fn release(&self, turn: usize, released: Released) {
        let node = &self.node;
        node.turns.unburden(turn, &released);
        if !released.messages.is_empty() && !node.is_stopped() {
            node.peers.send_all(released.messages.into_iter());
            // Leaders wait for these answers, so they leave before the steps below.
            node.peers.links().iter().for_each(|links| links.flush(turn));
        }
        for records in released.records {
            // The author may have stopped waiting.
            let _ = records.durable.send(());
        }
        for done in released.done {
            node.replicas.step(node, &done.cell, Input::Persisted(done.token));
        }
    }

    fn write_log(&self, mut write: LogWrite, begun: Timestamp) {
        let (node, batch) = (&self.node, write.take_writes());
        if let Err(error) = node.disk.rooms().wait(|| node.is_stopped(), || node.disk.write_log(&batch)) {
            node.turns.write_failed();
            return node.disk_failed(&error);
        }
        node.counters.log_writes.add(1);
        node.counters.log_bytes.add(batch.bytes() as u64);
        node.counters.log_jobs.add(write.jobs() as u64);
        let now = node.clock.mono();
        node.turns.written(&write, now.since(begun), now);
        node.log_waits.lock().note(batch.bytes(), now.since(begun));
    }

    /// Applies nothing after a failure (I-6). The engine may well take the next batch, whose applied slot would then
    /// hide the lost one from the next start.
    fn write_data(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        if self.node.disk.has_failed() {
            return Err(StorageError::Io { detail: "the disk has failed earlier".to_owned() });
        }
        self.node.counters.applies.add(1);
        self.node.disk.write_data(batch, Durability::Buffered)
    }

    fn apply_small(&self, gathered: &Gathered, begun: Timestamp) {
        let node = &self.node;
        let written = self.write_data(&gathered.batch);
        node.turns.applied(gathered, node.clock.mono().since(begun));
        if let Err(error) = &written
            && !matches!(error, StorageError::NoSpace { .. })
        {
            node.disk_failed(error);
        }
        for part in &gathered.parts {
            let mut core = part.cell.core.lock();
            let has_more = node.turns.end_part(gathered, part, &mut core, &written);
            if written.is_ok() {
                let mut effects = self.confirm(&part.cell, &mut core, part.slot);
                effects.applies |= has_more;
                node.replicas.unlock_and_finish(node, &part.cell, core, effects);
            }
        }
    }

    fn apply_large(&self, cell: &Arc<Cell>, job: &ApplyJob) {
        let node = &self.node;
        let written = node.disk.rooms().wait(|| node.is_stopped(), || self.write_data(&job.batch));
        let sync = || node.disk.rooms().wait(|| node.is_stopped(), || node.disk.sync_data());
        let written = written.and_then(|()| if job.is_synced() { sync() } else { Ok(()) });
        if let (Ok(()), Some(group)) = (&written, job.absorbed) {
            node.replicas.forget_absorbed(node, group);
        }
        node.turns.applied_large(cell.group, job);
        if let Err(error) = written {
            // First, because a turn may write the replica's next batch as soon as this one has left the queue.
            node.disk_failed(&error);
            cell.core.lock().applies_queued -= 1;
            return;
        }
        // Loading reads both engines, so it comes before the parent's lock.
        let children: Vec<_> = job.create.iter().map(|child| (child, self.load_child(child))).collect();
        let mut core = cell.core.lock();
        core.applies_queued -= 1;
        if node.is_stopped() {
            return;
        }
        // List the children even if the parent was removed meanwhile: their groups may need them.
        let mut candidates = Vec::new();
        for (child, loaded) in children {
            if let Some((loaded, removal)) = loaded
                && self.list_child(&loaded, removal)
                && child.campaign
            {
                candidates.push(loaded);
            }
            node.replicas.cells().child_arrived(child.descriptor.group);
        }
        let mut effects = self.confirm(cell, &mut core, job.slot);
        effects.campaign.extend(candidates);
        node.replicas.unlock_and_finish(node, cell, core, effects);
        job.create.iter().for_each(|child| Dispatch::new(node).receive_early(child.descriptor.group));
    }

    /// Loads the child of a split, whose initial state its parent's batch has just written. The log engine may know the
    /// child already: this node has voted in it and then lost the buffered batch in a crash. Also returns the
    /// generation that has removed this node from the child, if any.
    fn load_child(&self, child: &CreateReplica) -> Option<(Arc<Cell>, Option<u64>)> {
        let group = child.descriptor.group;
        if self.node.replicas.cells().get(group).is_some() {
            return None;
        }
        let loaded = self.node.replicas.load(group).and_then(|loaded| {
            let cell = loaded.expect("a split writes the state of its child");
            let removal = self.node.replicas.removal_of(&cell)?;
            Ok((cell, removal))
        });
        match loaded {
            Ok((cell, removal)) => {
                if let Some(locks) = &child.locks {
                    cell.core.lock().replica.inherit_locks(locks.clone());
                }
                Some((cell, removal))
            }
            Err(error) => {
                self.node
                    .repairs
                    .note_unloaded(group, error)
                    .unwrap_or_else(|error| self.node.disk_failed(&error));
                None
            }
        }
    }

    /// Returns `true` if the child is a replica of this node from now on.
    fn list_child(&self, cell: &Arc<Cell>, removal: Option<u64>) -> bool {
        if self.node.replicas.cells().get(cell.group).is_some() {
            return false;
        }
        self.node.replicas.insert(&self.node, cell);
        // A replica that is catching up may apply a split that came after its own removal.
        if let Some(generation) = removal {
            self.node.replicas.remove_replica(&self.node, cell, generation);
        }
        removal.is_none()
    }

    /// Tells a replica that the data engine holds everything up to `slot`.
    fn confirm(&self, cell: &Arc<Cell>, core: &mut Core, slot: Slot) -> Effects {
        let mut effects = Effects::default();
        if core.phase != Phase::Stopped {
            assert!(
                slot >= core.applied,
                "group {} applies out of order: {slot} after {}",
                cell.group,
                core.applied
            );
            core.applied = slot;
        }
        if core.phase == Phase::Serving {
            self.node.replicas.drive(&self.node, cell, core, Input::Applied(slot), None, &mut effects);
        }
        effects
    }
}
