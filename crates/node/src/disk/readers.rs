//! Executes admitted reads and the fetches of steps, so that no loop waits for the disk (docs/decisions/0116).
//!
//! ```text
//!   admitted --> from memory, on the caller's thread -----------------------+--> rows still in place? --> answer
//!                   +--miss--> parts, side by side on the readers' threads --+
//! ```
//! A read keeps its timestamp and its overlay while it waits, so the lease may end meanwhile. But its rows may go.
//! Invariant (I-8): an answer counts only if the replica's [rows epoch](Cell::rows_epoch) and its horizon, both looked
//! at after the read, show that they have not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meridian_shard::{Fetch, Input, ReadOp, Response, Serve, ShardError, Sifted, UnfitReason};
use meridian_storage::StorageError;
use meridian_tuning::tunable;
use meridian_types::Timestamp;
use parking_lot::Mutex;

use super::Disk;
use super::seek_time::SeekTime;
use super::timed_reader::TimedReader;
use super::warming::{Pass, Warming};
use crate::NodeClock;
use crate::counters::Counters;
use crate::driver::DiskOp;
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Waiter};

tunable! {
    /// The most threads that one read or fetch takes. Half of the pool stays free for others.
    const PARTS_MAX: usize = 32, small = 2;
}

/// Parts of reads that may wait for a thread. Further reads are refused as overload.
const QUEUED_MAX: usize = 16_384;

/// The pause before a fetch is repeated that has found no file descriptor to spare.
const FILES_PAUSE: Duration = Duration::from_millis(10);

/// A read that a replica has admitted.
#[derive(Debug)]
pub(crate) struct Admitted {
    pub(crate) serve: Serve,
    /// The replica's rows epoch, taken at or before the admission.
    pub(crate) epoch: u64,
    /// It was not admitted in the step of its arrival.
    pub(crate) was_queued: bool,
}

/// A read whose parts are with the readers.
struct ColdRead {
    cell: Arc<Cell>,
    read: Admitted,
    waiter: Waiter,
    answers: Vec<Option<Response>>,
    /// The answers from memory, if `read` is only the rest of the request.
    sifted: Option<Sifted>,
}

#[derive(Default)]
struct ColdReads {
    last_number: u64,
    by_number: BTreeMap<u64, ColdRead>,
}

pub(crate) struct Readers {
    disk: Arc<Disk>,
    clock: Arc<NodeClock>,
    counters: Arc<Counters>,
    /// The waiters are kept apart from the threads, so that they can be answered while the disk hangs.
    cold: Mutex<ColdReads>,
    /// Parts of reads that have not ended.
    queued: AtomicUsize,
    seek_time: SeekTime,
    warming: Warming,
}

impl Readers {
    pub(crate) fn new(disk: Arc<Disk>, clock: Arc<NodeClock>, counters: Arc<Counters>) -> Readers {
        Readers {
            disk,
            clock,
            counters,
            cold: Mutex::default(),
            queued: AtomicUsize::new(0),
            seek_time: SeekTime::default(),
            warming: Warming::default(),
        }
    }

    /// Answers a read from memory. After `None` the caller must [queue](Readers::queue) it.
    pub(crate) fn try_read(
        &self,
        host: &dyn Host,
        cell: &Arc<Cell>,
        read: &Admitted,
    ) -> Option<Result<Response, ShardError>> {
        if let Some(pass) = self.warming.note(&self.disk, cell, &read.serve, read.epoch) {
            Self::warm(host, pass);
        }
        // An error other than a miss comes again on a thread that may record it on the disk.
        let answer = meridian_shard::serve(&self.disk.cached(), &read.serve).ok()?;
        Some(self.check(host, cell, read, answer))
    }

    /// Each step of a pass is a job of its own, so that it waits in line with reads.
    fn warm(host: &dyn Host, pass: Pass) {
        on_reader(host, DiskOp::Read, move |host| {
            let readers = host.readers();
            if let Some(pass) = readers.warming.step(&readers.disk, pass).filter(|_| !host.is_stopped()) {
                Self::warm(host, pass);
            }
        });
    }

    /// Has a read that missed made by the readers, which answer `waiter`.
    pub(crate) fn queue(&self, host: &dyn Host, cell: &Arc<Cell>, mut read: Admitted, waiter: Waiter) {
        if self.queued.load(Ordering::Relaxed) >= QUEUED_MAX {
            self.counters.cold_reads_refused.add(1);
            return host.deliver(waiter, Err(ShardError::Overloaded));
        }
        let (sifted, rest) = read.serve.sift(&self.disk.cached()).unzip();
        if let Some(rest) = rest {
            read.serve = rest;
        }
        if read.serve.ops.is_empty()
            && let Some(sifted) = sifted
        {
            let nothing = Response::Read {
                results: Vec::new(),
                read_ts: read.serve.newest,
                registration: read.serve.registration,
                was_queued: false,
            };
            return host.deliver(waiter, self.check(host, cell, &read, sifted.complete(nothing)));
        }
        self.counters.cold_reads.add(1);
        let parts = self.seek_time.parts(PARTS_MAX.piece_of(read.serve.ops.len()), host.cores());
        let parts = read.serve.divide(parts);
        let number = {
            let mut cold = self.cold.lock();
            // Asked under the lock, so that no read is added after `stop`.
            if host.is_stopped() {
                return;
            }
            cold.last_number += 1;
            let (number, answers) = (cold.last_number, vec![None; parts.len()]);
            cold.by_number.insert(number, ColdRead { cell: cell.clone(), read, waiter, answers, sifted });
            number
        };
        self.queued.fetch_add(parts.len(), Ordering::Relaxed);
        let op = if meridian_kernel::is_low_thread() { DiskOp::LowRead } else { DiskOp::Read };
        for (place, part) in parts.into_iter().enumerate() {
            on_reader(host, op, move |host| host.readers().read_part(host, (number, place), &part));
        }
    }

    fn read_part(&self, host: &dyn Host, (number, place): (u64, usize), part: &Serve) {
        let is_awaited = |read: &ColdRead| !matches!(&read.waiter, Waiter::Local(to) if to.is_closed());
        let is_awaited = self.cold.lock().by_number.get(&number).is_some_and(is_awaited);
        let begun = self.clock.mono();
        let answer = is_awaited.then(|| meridian_shard::serve(&TimedReader(&self.disk), part));
        if is_awaited && part.ops.iter().all(|op| matches!(op, ReadOp::Get(_))) {
            self.seek_time.note(part.ops.len(), self.clock.mono().since(begun).as_nanos());
        }
        self.queued.fetch_sub(1, Ordering::Relaxed);
        let (ended, failure) = {
            let mut cold = self.cold.lock();
            let Some(read) = cold.by_number.get_mut(&number) else { return };
            let failure = match answer {
                Some(Ok(answer)) => {
                    read.answers[place] = Some(answer);
                    if read.answers.iter().any(Option::is_none) {
                        return;
                    }
                    None
                }
                Some(Err(error)) => Some(error),
                None => return drop(cold.by_number.remove(&number)),
            };
            (cold.by_number.remove(&number).expect("it was just found"), failure)
        };
        let ColdRead { cell, read, waiter, answers, sifted } = ended;
        let answer = match failure {
            None => {
                let mut answer = read.serve.join(answers.into_iter().flatten());
                if let Some(sifted) = sifted {
                    answer = sifted.complete(answer);
                }
                self.check(host, &cell, &read, answer)
            }
            Some(error) => Err(host.read_failed(&cell, &error)),
        };
        host.deliver(waiter, answer);
    }

    /// Refuses the answer to a read whose rows may have gone. The gateway sends an overloaded request again, and so
    /// has it admitted anew.
    fn check(
        &self,
        host: &dyn Host,
        cell: &Cell,
        read: &Admitted,
        mut answer: Response,
    ) -> Result<Response, ShardError> {
        // The horizon comes first: the one of a later epoch says nothing about this read's rows.
        let horizon = Timestamp::from_nanos(cell.horizon.load(Ordering::Acquire));
        if cell.rows_epoch() != read.epoch && !host.has(Planted::IgnoreRowsEpoch) {
            self.counters.reads_outdated.add(1);
            return Err(ShardError::Overloaded);
        }
        if let Response::Read { was_queued, results, .. } = &mut answer {
            *was_queued = read.was_queued;
            cell.scanned.note(results);
        }
        read.serve.check_horizon(answer, horizon)
    }

    /// Runs the fetch of a step, and then steps the replica with its result.
    pub(crate) fn fetch(&self, host: &dyn Host, cell: &Arc<Cell>, fetch: Fetch) {
        self.counters.fetches.add(1);
        let parts = fetch.divide(PARTS_MAX.get());
        let left = Arc::new(AtomicUsize::new(parts.len()));
        for part in parts {
            let (cell, left) = (cell.clone(), left.clone());
            on_reader(host, DiskOp::Read, move |host| host.readers().fetch_part(host, &cell, &part, &left));
        }
    }

    fn fetch_part(&self, host: &dyn Host, cell: &Arc<Cell>, part: &Fetch, left: &AtomicUsize) {
        while !host.is_stopped() {
            match part.run(&TimedReader(&self.disk)) {
                Ok(fetched) => {
                    if left.fetch_sub(1, Ordering::AcqRel) == 1 {
                        host.step(cell, Input::Fetched(fetched));
                    }
                    return;
                }
                Err(StorageError::NoFiles { .. }) => std::thread::sleep(FILES_PAUSE),
                Err(error) => return host.fetch_failed(cell, part, &error),
            }
        }
    }

    /// Sends the waiting reads of some replicas to other nodes, because the disk is late.
    pub(crate) fn refuse(&self, host: &dyn Host, has_others: impl Fn(&Cell) -> bool) {
        let waiting: Vec<_> =
            self.cold.lock().by_number.iter().map(|(number, read)| (*number, read.cell.clone())).collect();
        for (number, _) in waiting.into_iter().filter(|(_, cell)| has_others(cell)) {
            let refused = self.cold.lock().by_number.remove(&number);
            if let Some(read) = refused {
                host.deliver(read.waiter, Err(ShardError::Unfit { reason: UnfitReason::Disk }));
            }
        }
    }

    /// Drops the waiters, whose callers then find the node unreachable.
    pub(crate) fn stop(&self) {
        let cold = std::mem::take(&mut self.cold.lock().by_number);
        drop(cold);
    }
}

/// Runs `job` on a thread that may wait for the disk.
fn on_reader(host: &dyn Host, op: DiskOp, job: impl FnOnce(&dyn Host) + Send + 'static) {
    let shared = host.share();
    host.disk_job(op, Box::new(move || job(&*shared)));
}
