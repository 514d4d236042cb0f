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
use meridian_storage::{Family, Holes, Room, StorageError};
use meridian_tuning::tunable;
use meridian_types::{Duration, Key, Span, SpanSet, Timestamp};
use tokio::sync::oneshot;

use super::Upkeep;
use super::markers::Markers;
use crate::background::Hurry;
use crate::host::Host;
use crate::replicas::cell::{Cell, Core, Phase};
use crate::replicas::churn::Churn;
use crate::replicas::driver::RequestState;

tunable! {
    /// Rows and versions that one step looks at.
    const STEP_VERSIONS: usize = 4_096, small = 16;

    /// Versions that are deleted in one write, which the applies of the node wait behind.
    const BATCH_VERSIONS: usize = 256, small = 2;
}

/// The pause after a step that has found nothing. Only rows count for it, so that the vacuum keeps up with writers.
const STEP_PAUSE: Duration = Duration::from_millis(5);
const STEP_PAUSE_MIN: Duration = Duration::from_millis(1);

/// After a pass, a replica rests for this multiple of the pauses in it.
const REST_FACTOR: u64 = 10;

/// It rests for this multiple while little of it has changed, and its disk has room.
const QUIET_REST_FACTOR: u64 = 300;

/// A shard that is being written gets this many passes in each retention period, at most.
const PASSES_PER_RETENTION: u64 = 8;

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
    /// No hole or error has kept it from a row.
    is_whole: bool,
    /// It covers the commits after the pass, too.
    pending: Pending,
    markers: Markers,
    /// The rows that have stayed.
    rows: Churn,
    /// The versions that had not expired yet.
    waiting: Churn,
    /// Monotonic time.
    ended: Timestamp,
    /// Nanoseconds.
    paused: u64,
}

/// A pass that is under way.
struct Pass {
    /// The replica's rows epoch at its start.
    epoch: u64,
    expiry: Expiry,
    pending: Pending,
    markers: Markers,
    rows: Churn,
    waiting: Churn,
    /// Nanoseconds.
    paused: u64,
}

/// The last pass, if it has covered the replica's span.
fn last_pass(core: &Core) -> Option<&Vacuumed> {
    core.vacuumed.as_ref().filter(|last| last.span.contains_span(&core.replica.descriptor().span))
}

/// The parts of a span whose rows no hole touches. A hole may last, and must not keep the vacuum from the rows behind it.
fn sound_parts(span: &Span, holes: &Holes) -> Vec<Span> {
    let row = |key: &Key| version::user_key_around(key.as_bytes());
    let (mut parts, mut start) = (Vec::new(), Some(span.start.clone()));
    for hole in holes.within(Family::Data, &version::versions_in(span)) {
        parts.extend(start.map(|start| Span::new(start, Some(row(&hole.start)))));
        start = hole.end.map(|end| row(&end).next());
    }
    parts.extend(start.map(|start| Span::new(start, None)));
    parts.into_iter().map(|part| part.intersect(span)).filter(|part| !part.is_empty()).collect()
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
    /// True if no vacuum runs, and some replica may have expired versions, or needs a compaction.
    pub(crate) fn wants_vacuum(&self, host: &dyn Host) -> bool {
        let is_due = |cell: &Arc<Cell>| {
            let core = cell.core.lock();
            core.replica.has_purged() || self.has_due_markers(&core) || self.is_due(&core, Timestamp::MAX)
        };
        !self.is_vacuuming.load(Ordering::Acquire) && host.cells().in_any_order().iter().any(is_due)
    }

    /// True if a pass over this replica is due.
    fn is_due(&self, core: &Core, floor: Timestamp) -> bool {
        let (horizon, last_commit) = (core.replica.gc_horizon(), core.replica.last_commit());
        let step = Duration::from_nanos(self.horizons.retention().as_nanos() / PASSES_PER_RETENTION);
        let is_due = last_pass(core).is_none_or(|last| {
            last.pending.is_due(Expiry::new(horizon.min(last_commit), floor))
                && (horizon >= last_commit || horizon.saturating_sub(step) >= last.horizon)
                && self.has_rested(last, core.written)
        });
        let has_rows = core.phase == Phase::Serving && core.replica.holds_data();
        is_due && has_rows && horizon > Timestamp::ZERO
    }

    fn has_rested(&self, last: &Vacuumed, written: Churn) -> bool {
        let mut expiring = last.waiting;
        expiring += written;
        let is_quiet = !expiring.is_much_beside(last.rows) && self.disk.rooms().room() == Room::Ample;
        let factor = if is_quiet { QUIET_REST_FACTOR } else { REST_FACTOR };
        self.clock.mono() >= last.ended + Duration::from_nanos(last.paused * factor)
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
                upkeep.vacuum_replica(&*host, &cell, fills).await;
                upkeep.compact_due_markers(&cell);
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
        self.disk.reclaim(Family::Data, &version::versions_in(&span));
        cell.core.lock().size = None;
    }

    /// A full disk has no room for a compaction.
    fn has_due_markers(&self, core: &Core) -> bool {
        let is_due = |last: &Vacuumed| !last.markers.is_empty() && last.markers.are_due(self.clock.mono());
        core.vacuumed.as_ref().is_some_and(is_due) && self.disk.rooms().room() != Room::Full
    }

    fn compact_due_markers(&self, cell: &Cell) {
        let mut core = cell.core.lock();
        let is_due = self.has_due_markers(&core);
        let Some(last) = core.vacuumed.as_mut().filter(|_| is_due) else { return };
        let spans = last.markers.take(self.clock.mono());
        drop(core);
        self.compact(cell, &spans);
    }

    fn compact(&self, cell: &Cell, versions: &SpanSet) {
        versions.iter().for_each(|span| self.disk.reclaim(Family::Data, &span));
        cell.core.lock().size = None;
    }

    async fn vacuum_replica(&self, host: &dyn Host, cell: &Arc<Cell>, fills: FillBound) {
        let Some((span, mut pass)) = self.begin_pass(host, cell, fills).await else { return };
        let parts = sound_parts(&span, &self.disk.fence().holes());
        let mut is_whole = parts == std::slice::from_ref(&span);
        for part in &parts {
            match self.vacuum_part(cell, &mut pass, part).await {
                Ok(true) => continue,
                Ok(false) => return,
                Err(StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) => {}
                Err(error) => drop(host.read_failed(cell, &error)),
            }
            is_whole = false;
        }
        let Pass { epoch, expiry, mut pending, markers, rows, mut waiting, paused } = pass;
        if !is_whole {
            (pending.overwrite, waiting) = (Timestamp::ZERO, Churn::UNKNOWN);
        }
        let (horizon, ended) = (expiry.horizon, self.clock.mono());
        let mut core = cell.core.lock();
        if cell.rows_epoch() == epoch {
            core.vacuumed =
                Some(Vacuumed { span, horizon, is_whole, pending, markers, rows, waiting, ended, paused });
        }
    }

    /// If a pass is due, waits until it is safe, and returns it with the replica's span.
    async fn begin_pass(&self, host: &dyn Host, cell: &Arc<Cell>, fills: FillBound) -> Option<(Span, Pass)> {
        let (span, slot, mut pass) = {
            let core = cell.core.lock();
            if !self.is_due(&core, fills.floor) {
                return None;
            }
            let whole = last_pass(&core).filter(|last| last.is_whole);
            let swept = whole.map_or(Timestamp::ZERO, |last| last.horizon);
            let pass = Pass {
                epoch: cell.rows_epoch(),
                expiry: Expiry { horizon: core.replica.gc_horizon(), floor: Timestamp::ZERO, swept },
                pending: Pending { overwrite: core.replica.last_commit().next(), ..Pending::NOTHING },
                markers: core.vacuumed.as_ref().map(|last| last.markers.clone()).unwrap_or_default(),
                rows: Churn::default(),
                waiting: Churn::default(),
                paused: 0,
            };
            (core.replica.descriptor().span.clone(), core.replica.emitted_slot(), pass)
        };
        // A crash could otherwise take the horizon back, and the search would meet versions that are being erased.
        let has_horizon = || {
            let core = cell.core.lock();
            core.applied >= slot || core.phase != Phase::Serving
        };
        if !host.until(has_horizon).await {
            return None;
        }
        if fills.floor > Timestamp::ZERO && self.serves_at(host, cell, &span, fills.known_at).await {
            pass.expiry.floor = fills.floor;
        }
        let mut core = cell.core.lock();
        if !self.is_due(&core, pass.expiry.floor) {
            return None;
        }
        core.written = Churn::default();
        Some((span, pass))
    }

    /// Returns `false` if the pass can't go on.
    async fn vacuum_part(&self, cell: &Cell, pass: &mut Pass, span: &Span) -> Result<bool, StorageError> {
        let (versions, mut resume) = (version::versions_in(span), None);
        loop {
            let expired = match self.vacuum_step(cell, pass, span, resume.as_ref())? {
                Step::Done(expired) => expired,
                Step::Overtaken => {
                    tokio::time::sleep(STEP_PAUSE.into()).await;
                    continue;
                }
                Step::Gone => return Ok(false),
            };
            pass.pending = pass.pending.union(expired.pending);
            pass.rows += Churn { versions: expired.rows, bytes: expired.kept_bytes };
            pass.waiting += Churn { versions: expired.waiting, bytes: expired.waiting_bytes };
            let start = resume.unwrap_or_else(|| versions.start.clone());
            let end = expired.resume.clone().or_else(|| versions.end.clone());
            pass.markers.note(Span::new(start, end), &expired);
            if pass.markers.are_many() && self.disk.rooms().room() != Room::Full {
                self.compact(cell, &pass.markers.take(self.clock.mono()));
            }
            let pause = STEP_PAUSE.as_nanos() * expired.rows as u64 / STEP_VERSIONS.usual() as u64;
            pass.paused += pause;
            tokio::time::sleep(Duration::from_nanos(pause).max(STEP_PAUSE_MIN).into()).await;
            resume = expired.resume;
            if resume.is_none() {
                return Ok(true);
            }
            STEP_VERSIONS.note_crossing();
        }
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

    /// Deletes the next expired versions of `span`.
    fn vacuum_step(
        &self,
        cell: &Cell,
        pass: &Pass,
        span: &Span,
        resume: Option<&Key>,
    ) -> Result<Step, StorageError> {
        // The era comes first: a snapshot or a removal that begins after the check below ends it.
        let era = self.disk.erasures().era();
        let is_serving = cell.core.lock().phase == Phase::Serving;
        if !is_serving || cell.rows_epoch() != pass.epoch {
            return Ok(Step::Gone);
        }
        let expired =
            meridian_mvcc::expired_in(self.disk.reader(), span, resume, pass.expiry, STEP_VERSIONS.get())?;
        // A node that has just started knows no gaps.
        expired.sample.iter().for_each(|row| self.disk.tombstones().add(row.as_bytes(), None));
        for versions in expired.versions.chunks(BATCH_VERSIONS.piece_of(expired.versions.len())) {
            if !self.disk.delete_expired(era, versions)? {
                return Ok(Step::Overtaken);
            }
            self.counters.versions_vacuumed.add(versions.len() as u64);
        }
        Ok(Step::Done(expired))
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::Hole;

    use super::*;

    #[test]
    fn a_pass_leaves_out_the_whole_rows_around_a_hole() {
        let key = |row: &str| Key::copy_from(row.as_bytes());
        let version = |row: &str| Key::new(version::encode(row.as_bytes(), Timestamp::from_nanos(5)));
        let (span, mut holes) = (Span::new(key("b"), Some(key("y"))), Holes::default());
        assert_eq!(sound_parts(&span, &holes), std::slice::from_ref(&span));
        for (first, last) in [("a", "c"), ("k", "m")] {
            holes.insert(Hole { family: Family::Data, span: Span::new(version(first), Some(version(last))) });
        }
        let behind = |last: &str, end: &str| Span::new(key(last).next(), Some(key(end)));
        assert_eq!(sound_parts(&span, &holes), [behind("c", "k"), behind("m", "y")]);
    }
}
