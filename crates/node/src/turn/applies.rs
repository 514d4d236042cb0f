//! The order in which the effects of chosen entries reach the data engine (life of a write, step 8).
//!
//! A step leaves its small batch in the cell, and tells the group's turn. The turn has the batches of all its replicas
//! written as one. A large batch goes to the apply thread.
//!
//! Invariant: a replica's batches are written in order. While `Core::gathered` is set, exactly one [`Gathered`], event
//! or action names the replica, and no large batch of it is at the apply thread.

use std::ops::Range;
use std::sync::Arc;

use meridian_shard::CreateReplica;
use meridian_storage::{StorageError, WriteBatch};
use meridian_types::{Duration, GroupId, Slot};

use super::Turns;
use super::decide::Event;
use crate::disk::SMALL_BYTES;
use crate::driver::Worker;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Core};
use crate::replicas::churn::Churn;

/// The effects of one step's entries.
pub(crate) struct ApplyJob {
    pub(crate) slot: Slot,
    pub(crate) batch: WriteBatch,
    pub(crate) create: Vec<CreateReplica>,
    pub(crate) absorbed: Option<GroupId>,
}

impl ApplyJob {
    /// True if the batch must survive a crash: a new replica starts to count in quorums, and an absorbed one loses its
    /// log.
    pub(crate) fn is_synced(&self) -> bool {
        !self.create.is_empty() || self.absorbed.is_some()
    }

    /// A batch that syncs or ingests files waits for the disk.
    fn is_small(&self) -> bool {
        !SMALL_BYTES.is_exceeded_by(self.batch.bytes()) && !self.is_synced() && !self.batch.moves_files()
    }
}

/// A piece of work for the apply thread.
pub(crate) enum ApplyWork {
    Large(Arc<Cell>, ApplyJob),
    /// Replicas of one turn, whose small batches it does not write in place.
    Small(Vec<Arc<Cell>>),
}

/// One replica's share of a [`Gathered`].
pub(crate) struct Part {
    pub(crate) cell: Arc<Cell>,
    pub(crate) slot: Slot,
    mutations: Range<usize>,
}

/// The small batches of some replicas of one turn, as one.
pub(crate) struct Gathered {
    pub(crate) batch: WriteBatch,
    pub(crate) parts: Vec<Part>,
}

impl Gathered {
    pub(crate) fn take(cells: Vec<Arc<Cell>>) -> Gathered {
        let mut batch = WriteBatch::new();
        let part = |cell: Arc<Cell>| {
            let mut core = cell.core.lock();
            let jobs = core.gathered.as_mut().expect("the caller is responsible for them");
            let count = jobs.iter().take_while(|job| job.is_small()).count();
            let (slot, start) = (jobs[count - 1].slot, batch.mutations().len());
            jobs.drain(..count).for_each(|job| batch.append(job.batch));
            core.applies_queued -= count - 1;
            drop(core);
            Part { cell, slot, mutations: start..batch.mutations().len() }
        };
        let parts = cells.into_iter().map(part).collect();
        Gathered { batch, parts }
    }
}

impl Turns {
    /// Queues the batches of a step. Returns `true` if the caller must call [`Turns::apply_soon`] after the unlock.
    pub(crate) fn queue_applies(&self, cell: &Arc<Cell>, core: &mut Core) -> bool {
        let out = &mut core.outputs;
        let create = std::mem::take(&mut out.create);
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
        core.written += Churn::of(&batch);
        let job = ApplyJob { slot, batch, create, absorbed: core.absorbed.take() };
        core.applies_queued += 1;
        match &mut core.gathered {
            Some(jobs) if jobs.is_empty() && self.bugs.has(Planted::ApplyOvertakes) => {
                self.apply_later(cell, job)
            }
            Some(jobs) => jobs.push(job),
            None if core.applies_queued == 1 && job.is_small() => {
                core.gathered = Some(vec![job]);
                return true;
            }
            None => self.apply_later(cell, job),
        }
        false
    }

    /// Has a replica's turn write its gathered batches.
    pub(crate) fn apply_soon(&self, cell: &Arc<Cell>, leads: bool) {
        self.post(self.of(cell.group), Event::Chosen { cell: cell.clone(), leads });
    }

    /// Ends a replica's part in a write of small batches. Returns `true` if the replica has gathered more meanwhile,
    /// for which the caller must call [`Turns::apply_soon`].
    pub(crate) fn end_part(
        &self,
        all: &Gathered,
        Part { cell, slot, mutations }: &Part,
        core: &mut Core,
        written: &Result<(), StorageError>,
    ) -> bool {
        let mut rest = core.gathered.take().unwrap_or_default();
        match written {
            Ok(()) => {
                core.applies_queued -= 1;
                if rest.first().is_some_and(ApplyJob::is_small) {
                    core.gathered = Some(rest);
                    return true;
                }
            }
            // The apply thread retries until the disk has space.
            Err(StorageError::NoSpace { .. }) => {
                let batch = all.batch.part(mutations.clone());
                self.apply_later(cell, ApplyJob { slot: *slot, batch, create: Vec::new(), absorbed: None });
            }
            Err(_) => core.applies_queued -= 1 + std::mem::take(&mut rest).len(),
        }
        rest.into_iter().for_each(|job| self.apply_later(cell, job));
        false
    }

    /// Tells a turn how long its small batches took.
    pub(crate) fn applied(&self, all: &Gathered, took: Duration) {
        self.post(self.of(all.parts[0].cell.group), Event::Applied { took });
    }

    /// Takes a large batch out of the backlog.
    pub(crate) fn applied_large(&self, group: GroupId, job: &ApplyJob) {
        self.backlog.remove(self.of(group), job.batch.bytes());
    }

    fn apply_later(&self, cell: &Arc<Cell>, job: ApplyJob) {
        self.backlog.add(self.of(cell.group), job.batch.bytes());
        self.hand_to_applier(ApplyWork::Large(cell.clone(), job));
    }

    pub(crate) fn hand_to_applier(&self, work: ApplyWork) {
        if let Some(applies) = &mut *self.applies.lock() {
            applies.push_back(work);
        }
        self.driver.wake(Worker::Applier);
    }

    /// The apply thread's next work.
    pub(crate) fn next_apply(&self) -> Option<ApplyWork> {
        self.applies.lock().as_mut()?.pop_front()
    }
}
