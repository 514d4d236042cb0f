//! The periodic work that touches files. Housekeeping only starts it, so a disk that hangs holds up no beat.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Upkeep;
use crate::disk::health::Side;
use crate::disk::timing::Operation;
use crate::driver::DiskOp;
use crate::host::Host;

/// A job that runs at most once at a time, so a disk that hangs collects no threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Job {
    LogProbe,
    DataProbe,
    Room,
    /// A look for room between two rounds.
    EarlyRoom,
    Marks,
    /// Writes the file of a keeper of time.
    Ceiling,
    Truncation,
    /// Discards the chunks of snapshots whose senders are silent.
    SilentStreams,
}

/// Which jobs are running.
pub(super) type Running = [AtomicBool; Job::SilentStreams as usize + 1];

impl Job {
    fn side(self) -> Side {
        match self {
            Job::LogProbe | Job::Marks | Job::Ceiling => Side::Log,
            Job::DataProbe | Job::Room | Job::EarlyRoom | Job::Truncation | Job::SilentStreams => Side::Data,
        }
    }
}

impl Upkeep {
    fn is_running(&self, job: Job) -> bool {
        self.running[job as usize].load(Ordering::Acquire)
    }

    /// Starts `work`. Returns `false`, and drops it, while the job's last run goes on.
    pub(crate) fn start(
        self: &Arc<Self>,
        host: &dyn Host,
        job: Job,
        work: impl FnOnce(&Arc<Upkeep>, &dyn Host) + Send + 'static,
    ) -> bool {
        if self.running[job as usize].swap(true, Ordering::AcqRel) {
            return false;
        }
        let (upkeep, shared) = (self.clone(), host.share());
        let run = move || {
            if !shared.is_stopped() {
                work(&upkeep, &*shared);
            }
            upkeep.running[job as usize].store(false, Ordering::Release);
        };
        host.disk_job(if job.side() == Side::Log { DiskOp::LogJob } else { DiskOp::DataJob }, Box::new(run));
        true
    }

    /// Probes the folders of both engines, so that a node finds a late disk before a client does.
    pub(crate) fn probe(self: &Arc<Self>, host: &dyn Host) {
        for job in [Job::LogProbe, Job::DataProbe].into_iter().filter(|job| !self.is_running(*job)) {
            let timed = self.disk.begin(Operation::Probe);
            self.start(host, job, move |upkeep, _| {
                upkeep.counters.disk_probes.add(1);
                // The engine's own writes tell whether the device has failed or is full. A probe only measures.
                if let Err(error) = upkeep.disk.probe(job.side(), timed) {
                    upkeep.counters.disk_probes_failed.add(1);
                    if upkeep.counters.disk_probes_failed.get().is_power_of_two() {
                        tracing::warn!(%error, engine = ?job.side(), "a probe of the disk failed");
                    }
                }
            });
        }
    }
}
