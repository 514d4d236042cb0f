//! The vacuum: deletes the versions that no read at or above the horizon sees, and frees their space
//! (docs/decisions/0194).
//!
//! Each replica vacuums by itself, since no read can tell the difference (I-6). One thread per node works in small
//! steps.
//!
//! Invariants (I-11): the horizon reaches the engine before the deletions that rely on it; a step deletes only in the
//! [era](meridian_storage::Erasures) in which it has read; a tombstone stays while this replica may still apply a
//! backfill beneath it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_keys::version;
use meridian_mvcc::{Expired, Expiry, Pending};
use meridian_shard::{ReadMode, ReadOp, Request};
use meridian_storage::{Family, Room, StorageError};
use meridian_types::{Duration, Key, Span, Timestamp};
use tokio::sync::oneshot;

use super::Upkeep;
use crate::background::Hurry;
use crate::host::Host;
use crate::replicas::cell::{Cell, Core, Phase};
use crate::replicas::driver::RequestState;

/// Rows and versions that one step looks at.
const STEP_VERSIONS: usize = 4_096;

/// The pause after a step that has found nothing. Only rows count for it, so that the vacuum keeps up with writers.
const STEP_PAUSE: Duration = Duration::from_millis(5);
const STEP_PAUSE_MIN: Duration = Duration::from_millis(1);

/// Versions that are deleted in one write, which the applies of the node wait behind.
const BATCH_VERSIONS: usize = 256;

/// After a pass, a replica rests for this multiple of the pauses in it.
const REST_FACTOR: u64 = 10;

/// A shard that is being written gets this many passes in each retention period, at most.
const PASSES_PER_RETENTION: u64 = 8;

/// A step that frees so many bytes of dead rows is compacted, since scans would step over their deletion markers.
const DEAD_BYTES_MIN: usize = 32 << 10;

/// Fewer bytes of overwritten versions are left to ordinary compactions. One of ours costs a flush, and hot rows would
/// cause it in every pass.
const OVERWRITTEN_BYTES_MIN: usize = 16 << 20;

/// The engine steps over its own deletion markers until they are compacted, so no more than this may pile up.
const RECLAIM_VERSIONS: usize = 1 << 18;

/// How long a lagging replica may take to catch up, before its tombstones are left for a later pass.
const PATIENCE: Duration = Duration::from_secs(1);

/// A bound on backfills, which write versions into the past.
#[derive(Clone, Copy, Debug)]
pub struct FillBound {
    /// A replica that can serve a read at this timestamp has applied all backfills below `floor`.
    pub known_at: Timestamp,
    /// No unfinished or future backfill writes below this timestamp.
    pub floor: Timestamp,
}

impl FillBound {
    /// The bound that holds when the jobs are unknown. It keeps all tombstones.
    pub const UNKNOWN: FillBound = FillBound { known_at: Timestamp::ZERO, floor: Timestamp::ZERO };
}

/// The outcome of a replica's last pass.
#[derive(Clone, Debug)]
pub(crate) struct Vacuumed {
    span: Span,
    horizon: Timestamp,
    /// It covers the commits after the pass, too.
    pending: Pending,
    /// Monotonic time.
    rests_until: Timestamp,
}

/// Successive steps that found much garbage, which wait for their compaction.
struct DenseRun {
    /// The key of a version.
    start: Key,
    versions: usize,
    bytes: usize,
    has_dead_rows: bool,
}

impl DenseRun {
    /// Adds a step that began at `start`. Returns the versions that are to be compacted now; they end at `end`.
    fn extend(run: &mut Option<DenseRun>, start: Key, end: Option<Key>, step: &Expired) -> Option<Span> {
        let has_dead_rows = step.dead_bytes >= DEAD_BYTES_MIN;
        let is_dense = has_dead_rows || step.bytes > step.kept_bytes;
        if is_dense {
            let run = run.get_or_insert(DenseRun { start, versions: 0, bytes: 0, has_dead_rows });
            run.versions += step.versions.len();
            run.bytes += step.bytes;
            run.has_dead_rows |= has_dead_rows;
        }
        let run =
            run.take_if(|run| !is_dense || step.resume.is_none() || run.versions >= RECLAIM_VERSIONS)?;
        let pays =
            run.has_dead_rows || run.bytes >= OVERWRITTEN_BYTES_MIN || run.versions >= RECLAIM_VERSIONS;
        pays.then(|| Span::new(run.start, end))
    }
}

/// How a step ended.
enum Step {
    Done(Expired),
    /// Rows were erased meanwhile, perhaps of another replica. The step must read again.
    Overtaken,
    /// The replica no longer has the span, or not the rows with which the pass began.
    Gone,
}

impl Upkeep {
    /// True if no vacuum runs, and some replica may have expired versions, or has purged a member.
    pub(crate) fn wants_vacuum(&self, host: &dyn Host) -> bool {
        let is_due = |cell: &Arc<Cell>| {
            let core = cell.core.lock();
            core.replica.has_purged() || self.is_due(&core, Timestamp::MAX)
        };
        !self.is_vacuuming.load(Ordering::Acquire) && host.cells().in_any_order().iter().any(is_due)
    }

    /// True if a pass over this replica is due.
    fn is_due(&self, core: &Core, floor: Timestamp) -> bool {
        let (horizon, last_commit) = (core.replica.gc_horizon(), core.replica.last_commit());
        let step = Duration::from_nanos(self.horizons.retention().as_nanos() / PASSES_PER_RETENTION);
        let last =
            core.vacuumed.as_ref().filter(|last| last.span.contains_span(&core.replica.descriptor().span));
        let is_due = last.is_none_or(|last| {
            last.pending.is_due(Expiry { horizon: horizon.min(last_commit), floor })
                && (horizon >= last_commit || horizon.saturating_sub(step) >= last.horizon)
                && self.clock.mono() >= last.rests_until
        });
        let has_rows = core.phase == Phase::Serving && core.replica.holds_data();
        is_due && has_rows && horizon > Timestamp::ZERO
    }

    /// Starts a pass over each replica that is due.
    pub(crate) fn vacuum(self: &Arc<Self>, host: &dyn Host, fills: FillBound) {
        if self.is_vacuuming.swap(true, Ordering::AcqRel) {
            return;
        }
        let upkeep = self.clone();
        // The thread takes the replicas' locks, so it must not have a low priority.
        host.in_background("vacuum".to_owned(), Hurry::Some, move |host| async move {
            for cell in host.cells().all() {
                upkeep.compact_purged(&cell);
                match upkeep.vacuum_replica(&*host, &cell, fills).await {
                    Ok(()) | Err(StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) => {}
                    Err(error) => drop(host.read_failed(&cell, &error)),
                }
            }
            upkeep.is_vacuuming.store(false, Ordering::Release);
        });
    }

    /// Frees the space of a family's erased members. Scans of the others would step over the deletion markers.
    fn compact_purged(&self, cell: &Cell) {
        if self.disk.rooms().room() == Room::Full {
            return;
        }
        let Some(span) = cell.core.lock().replica.take_purged() else { return };
        self.reclaim_versions(cell, &version::versions_in(&span));
    }

    fn reclaim_versions(&self, cell: &Cell, versions: &Span) {
        self.disk.reclaim(Family::Data, versions);
        cell.core.lock().size = None;
    }

    async fn vacuum_replica(
        &self,
        host: &dyn Host,
        cell: &Arc<Cell>,
        fills: FillBound,
    ) -> Result<(), StorageError> {
        let (span, horizon, last_commit, slot, epoch) = {
            let core = cell.core.lock();
            if !self.is_due(&core, fills.floor) {
                return Ok(());
            }
            let replica = &core.replica;
            let span = replica.descriptor().span.clone();
            (span, replica.gc_horizon(), replica.last_commit(), replica.emitted_slot(), cell.rows_epoch())
        };
        // A crash could otherwise take the horizon back, and the search would meet versions that are being erased.
        let has_horizon = || {
            let core = cell.core.lock();
            core.applied >= slot || core.phase != Phase::Serving
        };
        if !host.until(has_horizon).await {
            return Ok(());
        }
        let has_fills =
            fills.floor > Timestamp::ZERO && self.serves_at(host, cell, &span, fills.known_at).await;
        let expiry = Expiry { horizon, floor: if has_fills { fills.floor } else { Timestamp::ZERO } };
        if !has_fills && !self.is_due(&cell.core.lock(), expiry.floor) {
            return Ok(());
        }

        let versions = version::versions_in(&span);
        let mut pending = Pending { overwrite: last_commit.next(), ..Pending::NOTHING };
        let (mut resume, mut dense, mut paused) = (None, None, 0);
        loop {
            let expired = match self.vacuum_step(cell, epoch, &span, resume.as_ref(), expiry)? {
                Step::Done(expired) => expired,
                Step::Overtaken => {
                    tokio::time::sleep(STEP_PAUSE.into()).await;
                    continue;
                }
                Step::Gone => return Ok(()),
            };
            pending = pending.union(expired.pending);
            let start = resume.unwrap_or_else(|| versions.start.clone());
            let end = expired.resume.clone().or_else(|| versions.end.clone());
            if let Some(run) = DenseRun::extend(&mut dense, start, end, &expired)
                && self.disk.rooms().room() != Room::Full
            {
                self.reclaim_versions(cell, &run);
            }
            let pause = STEP_PAUSE.as_nanos() * expired.rows as u64 / STEP_VERSIONS as u64;
            paused += pause;
            tokio::time::sleep(Duration::from_nanos(pause).max(STEP_PAUSE_MIN).into()).await;
            resume = expired.resume;
            if resume.is_none() {
                break;
            }
        }
        let rests_until = self.clock.mono() + Duration::from_nanos(paused * REST_FACTOR);
        let mut core = cell.core.lock();
        if cell.rows_epoch() == epoch {
            core.vacuumed = Some(Vacuumed { span, horizon, pending, rests_until });
        }
        Ok(())
    }

    /// True if the replica has applied everything that a read at `at` must see.
    async fn serves_at(&self, host: &dyn Host, cell: &Arc<Cell>, span: &Span, at: Timestamp) -> bool {
        let at = at.max(cell.core.lock().replica.gc_horizon());
        let read = Request::Read { mode: ReadMode::At(at), ops: vec![ReadOp::Get(span.start.clone())] };
        let (sender, answer) = oneshot::channel();
        match host.request(cell, read, sender) {
            RequestState::Ready(answer) => answer.is_ok(),
            RequestState::Waiting(_) => {
                matches!(tokio::time::timeout(PATIENCE.into(), answer).await, Ok(Ok(Ok(_))))
            }
        }
    }

    /// Deletes the next expired versions of `span`. The pass has begun in the replica's rows epoch `epoch`.
    fn vacuum_step(
        &self,
        cell: &Cell,
        epoch: u64,
        span: &Span,
        resume: Option<&Key>,
        expiry: Expiry,
    ) -> Result<Step, StorageError> {
        // The era comes first: a snapshot or a removal that begins after the check below ends it.
        let era = self.disk.erasures().era();
        let is_serving = cell.core.lock().phase == Phase::Serving;
        if !is_serving || cell.rows_epoch() != epoch {
            return Ok(Step::Gone);
        }
        let expired = meridian_mvcc::expired_in(self.disk.reader(), span, resume, expiry, STEP_VERSIONS)?;
        // A node that has just started knows no gaps.
        expired.sample.iter().for_each(|row| self.disk.tombstones().add(row.as_bytes(), None));
        for versions in expired.versions.chunks(BATCH_VERSIONS) {
            if !self.disk.delete_expired(era, versions)? {
                return Ok(Step::Overtaken);
            }
            self.counters.versions_vacuumed.add(versions.len() as u64);
        }
        Ok(Step::Done(expired))
    }
}
