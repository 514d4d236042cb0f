//! Writes the effects of chosen entries to the data engine, outside their replica's lock (life of a write, step 8).
//!
//! A step leaves its batch in the cell. Its thread writes it after the unlock, together with those that other steps add
//! meanwhile. The log thread first finishes its turn, and writes the batches of all replicas as one. A large batch goes
//! to the apply thread.
//!
//! Invariant: a replica's batches are written in order. While `Core::gathered` is set, one thread is responsible for
//! them, and none is at the apply thread.

use std::sync::Arc;

use meridian_rpc::peer::is_log_thread;
use meridian_shard::{CreateReplica, Input};
use meridian_storage::{Durability, StorageError, WriteBatch};
use meridian_types::{GroupId, Slot};

use crate::inner::Inner;
use crate::replicas::cell::{Cell, Core, Phase};
use crate::replicas::driver::Effects;

/// A larger batch goes to the apply thread, since it takes milliseconds.
const SMALL_BYTES: usize = 256 << 10;

/// The effects of one step's entries.
pub(crate) struct ApplyJob {
    slot: Slot,
    batch: WriteBatch,
    create: Vec<CreateReplica>,
    absorbed: Option<GroupId>,
}

impl ApplyJob {
    /// True if the batch must survive a crash: a new replica starts to count in quorums, and an absorbed one loses its
    /// log.
    fn is_synced(&self) -> bool {
        !self.create.is_empty() || self.absorbed.is_some()
    }

    /// A batch that syncs or ingests files waits for the disk.
    fn is_small(&self) -> bool {
        self.batch.bytes() <= SMALL_BYTES && !self.is_synced() && !self.batch.moves_files()
    }
}

impl Inner {
    /// Queues the batches of a step. Returns `true` if the caller must call [`Inner::apply_soon`] after the unlock.
    pub(crate) fn queue_applies(&self, cell: &Arc<Cell>, core: &mut Core) -> bool {
        let out = &mut core.outputs;
        let create = std::mem::take(&mut out.create);
        if !create.is_empty() {
            let spans = create.iter().map(|c| (c.descriptor.group, c.descriptor.span.clone()));
            self.cells.expect_children(spans);
        }
        let mut applies = out.apply.drain(..);
        let Some(first) = applies.next() else {
            assert!(create.is_empty(), "a replica is created as the effect of an applied entry");
            return false;
        };
        let (mut slot, mut batch) = (first.slot, first.batch);
        for more in applies {
            slot = more.slot;
            batch.append(more.batch);
        }
        let job = ApplyJob { slot, batch, create, absorbed: core.absorbed.take() };
        core.applies_queued += 1;
        match &mut core.gathered {
            Some(jobs) => jobs.push(job),
            None if core.applies_queued == 1 && job.is_small() => {
                core.gathered = Some(vec![job]);
                return true;
            }
            None => self.apply_later(cell, job),
        }
        false
    }

    /// Writes a replica's gathered batches, or has the log thread do so.
    pub(crate) fn apply_soon(self: &Arc<Self>, cell: &Arc<Cell>, leads: bool) {
        let mut cells = vec![cell.clone()];
        let Some(log_thread) = &self.log_thread else {
            while !cells.is_empty() {
                cells = self.apply_gathered(cells);
            }
            return;
        };
        // Another thread writes only once, or a busy shard could keep a session at work for others.
        if is_log_thread() || !self.apply_gathered(cells).is_empty() {
            log_thread.gather(cell.clone(), leads);
            log_thread.poller.ring();
        }
    }

    /// Writes the gathered batches of these replicas as one. Returns the replicas that have more by then.
    pub(crate) fn apply_gathered(self: &Arc<Self>, mut cells: Vec<Arc<Cell>>) -> Vec<Arc<Cell>> {
        if cells.is_empty() {
            return cells;
        }
        let mut batch = WriteBatch::new();
        let mut parts = Vec::with_capacity(cells.len());
        for cell in &cells {
            let mut core = cell.core.lock();
            let jobs = core.gathered.as_mut().expect("the caller is responsible for them");
            let count = jobs.iter().take_while(|job| job.is_small()).count();
            let (slot, start) = (jobs[count - 1].slot, batch.mutations().len());
            jobs.drain(..count).for_each(|job| batch.append(job.batch));
            core.applies_queued -= count - 1;
            parts.push((slot, start..batch.mutations().len()));
        }
        let written = {
            let _writing = self.applying.read();
            if self.is_stopped() {
                return Vec::new();
            }
            self.write_data(&batch)
        };
        let mut parts = parts.into_iter();
        cells.retain(|cell| {
            let (slot, part) = parts.next().expect("each replica has a part");
            let mut core = cell.core.lock();
            let mut rest = core.gathered.take().unwrap_or_default();
            match &written {
                Ok(()) => core.applies_queued -= 1,
                // The apply thread retries until the disk has space.
                Err(StorageError::NoSpace { .. }) => {
                    self.apply_later(
                        cell,
                        ApplyJob { slot, batch: batch.part(part), create: Vec::new(), absorbed: None },
                    );
                    rest.into_iter().for_each(|job| self.apply_later(cell, job));
                    return false;
                }
                Err(error) => {
                    core.applies_queued -= 1 + rest.len();
                    self.data_failed(error);
                    return false;
                }
            }
            if rest.first().is_some_and(ApplyJob::is_small) {
                core.gathered = Some(std::mem::take(&mut rest));
            }
            rest.into_iter().for_each(|job| self.apply_later(cell, job));
            let mut effects = Effects::default();
            self.confirm(cell, &mut core, slot, &mut effects);
            // The caller stays responsible, so that a run of entries does not recurse.
            effects.applies = false;
            let has_more = core.gathered.is_some();
            self.unlock_and_finish(cell, core, effects);
            has_more
        });
        cells
    }

    /// Tells a replica that the data engine holds everything up to `slot`.
    fn confirm(self: &Arc<Self>, cell: &Arc<Cell>, core: &mut Core, slot: Slot, effects: &mut Effects) {
        if core.phase != Phase::Stopped {
            core.applied = slot;
        }
        if core.phase == Phase::Serving {
            self.drive(cell, core, Input::Applied(slot), None, effects);
        }
    }

    fn apply_later(&self, cell: &Arc<Cell>, job: ApplyJob) {
        self.backlog.add(job.batch.bytes());
        self.applier.push((cell.clone(), job));
    }

    fn write_data(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.counters.applies.add(1);
        self.disk.write_data(batch, Durability::Buffered)?;
        self.disk.rooms().note_deletions(batch);
        Ok(())
    }

    /// The apply thread's work on one batch.
    pub(crate) fn apply_big(self: &Arc<Self>, (cell, job): (Arc<Cell>, ApplyJob)) {
        let written = self.disk.rooms().wait(|| self.is_stopped(), || self.write_data(&job.batch));
        let written = written.and_then(|()| if job.is_synced() { self.disk.sync_data() } else { Ok(()) });
        if let (Ok(()), Some(group)) = (&written, job.absorbed) {
            self.forget_absorbed(group);
        }
        self.backlog.remove(job.batch.bytes());
        let mut effects = Effects::default();
        let mut core = cell.core.lock();
        core.applies_queued -= 1;
        if let Err(error) = written {
            return self.data_failed(&error);
        }
        if self.is_stopped() {
            return;
        }
        // Create the children even if the parent was removed meanwhile: their groups may need them.
        for child in &job.create {
            effects.campaign.extend(self.create_replica(child));
            self.cells.child_arrived(child.descriptor.group);
        }
        self.confirm(&cell, &mut core, job.slot, &mut effects);
        self.unlock_and_finish(&cell, core, effects);
        job.create.iter().for_each(|child| self.receive_early(child.descriptor.group));
    }
}
