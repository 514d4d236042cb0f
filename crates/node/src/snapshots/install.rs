//! Installation of a complete snapshot: reserves its spans, replaces the data, and creates the replicas.

use std::sync::Arc;

use meridian_rpc::peer::SnapshotPart;
use meridian_shard::{Input, ShardDescriptor};
use meridian_storage::{StorageError, WriteBatch};
use meridian_types::{GroupId, Slot, Span};

use super::{Claim, Receiving, Snapshots};
use crate::disk::log_store;
use crate::host::Host;
use crate::replicas::cell::{Cell, Phase};
use crate::replicas::merges::ABSORBED;

/// Reserves a snapshot's spans during its installation. Dropping it lets other installations, or the node's shutdown,
/// proceed.
pub(crate) struct Installing {
    snapshots: Arc<Snapshots>,
    group: GroupId,
}

impl Drop for Installing {
    fn drop(&mut self) {
        self.snapshots.installing.lock().remove(&self.group);
    }
}

impl Snapshots {
    /// Reserves a snapshot's spans. `None` if they overlap a running installation.
    pub(super) fn claim(self: &Arc<Self>, complete: &Receiving) -> Option<Installing> {
        let spans = complete.groups().into_iter().map(|(_, span)| span).collect();
        let claim = Claim { spans, stream: Some((complete.from, complete.id)), bytes: complete.bytes };
        self.reserve(complete.main.descriptor.group, claim)
    }

    /// Reserves spans for a replica that is about to be created here.
    pub(crate) fn claim_spans(self: &Arc<Self>, group: GroupId, spans: Vec<Span>) -> Option<Installing> {
        self.reserve(group, Claim { spans, stream: None, bytes: 0 })
    }

    fn reserve(self: &Arc<Self>, group: GroupId, claim: Claim) -> Option<Installing> {
        let mut installing = self.installing.lock();
        let is_wanted = |taken: &Span| claim.spans.iter().any(|span| span.overlaps(taken));
        if installing.values().any(|other| other.spans.iter().any(is_wanted)) {
            return None;
        }
        installing.insert(group, claim);
        Some(Installing { snapshots: self.clone(), group })
    }

    /// Installs a complete snapshot. Returns `false` if it is no longer needed.
    pub(super) async fn install(&self, host: &dyn Host, snapshot: &Receiving) -> Result<bool, StorageError> {
        let (group, applied) = (snapshot.main.descriptor.group, snapshot.main.applied);
        if !self.disk.has_chunks(group, snapshot.next)? {
            tracing::warn!(
                group = group.get(),
                "a snapshot was damaged on this disk, and must be sent again"
            );
            self.disk.discard_chunks(group)?;
            return Ok(false);
        }
        // Remove absorbed replicas only now that all rows are here: they may be among the last copies.
        self.remove_outlived(host, &snapshot.main.descriptor).await;
        let Some(epoch) = self.keep_odd_rows(host, group).await else {
            self.disk.discard_chunks(group)?;
            return Ok(false);
        };
        // A concurrent split may create this replica, so look up its cell after checking the span.
        let is_free = self.is_free(host, &snapshot.main, group);
        let existing = host.cells().get(group);
        let mut erase = snapshot.groups();
        if let Some(cell) = &existing {
            // After a merge the snapshot's span is wider than the replica's.
            let span = &snapshot.main.descriptor.span;
            let is_free = is_free && !host.cells().is_erasing_within(span);
            let Some(span) = is_free.then(|| self.close_for(cell, snapshot, epoch)).flatten() else {
                self.disk.discard_chunks(group)?;
                return Ok(false);
            };
            erase.push((group, span));
            // Queued batches are older than the snapshot and must be written before it.
            host.until(|| cell.core.lock().applies_queued == 0).await;
        } else if snapshot.had.is_some() || !is_free || !self.may_begin(host, &snapshot.main.descriptor)? {
            // Since the offer, the replica was removed or another one has taken the span.
            self.disk.discard_chunks(group)?;
            return Ok(false);
        }
        if host.is_stopped() {
            return Ok(false);
        }
        self.disk.install_chunks(group, &erase, || host.is_stopped())?;
        self.counters.snapshots_installed.add(1);
        match existing {
            Some(cell) => {
                let state = meridian_shard::recover(self.disk.reader(), group)?;
                let state = state.expect("a snapshot brings a descriptor");
                assert!(state.applied == applied, "the snapshot is at {}, not at {applied}", state.applied);
                host.step(&cell, Input::SnapshotInstalled(Box::new(state)));
            }
            None => self.begin_with(host, &snapshot.main)?,
        }
        snapshot.heirs.iter().try_for_each(|heir| self.begin_with(host, heir))?;
        Ok(true)
    }

    /// Copies the rows of a replica that a scrub has found odd. Returns its rows epoch from before that, which a later
    /// verdict ends, or `None` if the rows must not be erased yet.
    async fn keep_odd_rows(&self, host: &dyn Host, group: GroupId) -> Option<u64> {
        let cell = host.cells().get(group);
        let epoch = cell.as_deref().map_or(0, Cell::rows_epoch);
        let is_steady = |cell: &Cell| {
            let core = cell.core.lock();
            !core.replica.is_distrusted() || core.applies_queued == 0
        };
        let is_running = host.until(|| cell.as_deref().is_none_or(is_steady)).await;
        (is_running && host.replicas().keep_odd_rows(host, group, cell.as_ref())).then_some(epoch)
    }

    /// Removes the replicas that a snapshot proves to be of absorbed groups, and waits until their rows are erased.
    async fn remove_outlived(&self, host: &dyn Host, by: &ShardDescriptor) {
        for cell in host.cells().all() {
            if cell.core.lock().replica.is_outlived_by(by) {
                host.remove_replica(&cell, ABSORBED);
                host.until(|| !host.cells().is_erasing(cell.group) || self.disk.has_failed()).await;
            }
        }
    }

    /// True where a replica that is not here yet may begin with this descriptor.
    pub(super) fn may_begin(
        &self,
        host: &dyn Host,
        descriptor: &ShardDescriptor,
    ) -> Result<bool, StorageError> {
        let is_erasing = host.cells().is_erasing_within(&descriptor.span);
        let left_at = self.disk.removed_at(descriptor.group)?;
        Ok(!is_erasing && descriptor.generation > left_at)
    }

    /// Stops a replica from serving during the installation, and returns its span. `None` if the snapshot no longer
    /// applies, or the replica is not serving.
    fn close_for(&self, cell: &Cell, snapshot: &Receiving, epoch: u64) -> Option<Span> {
        let mut core = cell.core.lock();
        let has_it = !core.replica.wants_snapshot(&snapshot.main.descriptor, snapshot.main.applied);
        let span = core.replica.descriptor().span.clone();
        // A split applied since the offer has already created the replicas that the snapshot carries.
        let has_split = snapshot.had.as_ref() != Some(&span);
        let has_new_verdict = core.replica.is_distrusted() && cell.rows_epoch() != epoch;
        if core.phase != Phase::Serving || has_it || has_split || has_new_verdict {
            return None;
        }
        cell.end_rows_epoch();
        core.phase = Phase::Installing;
        // The sender may have vacuumed less.
        core.vacuumed = None;
        Some(span)
    }

    /// Creates a replica, whose rows are in place.
    fn begin_with(&self, host: &dyn Host, part: &SnapshotPart) -> Result<(), StorageError> {
        let group = part.descriptor.group;
        self.truncate_log(host, group, part.applied)?;
        host.start_replica(group)
    }

    /// A replica that begins with a snapshot has no log below it.
    fn truncate_log(&self, host: &dyn Host, group: GroupId, applied: Slot) -> Result<(), StorageError> {
        let mut batch = WriteBatch::new();
        log_store::push(&mut batch, group, vec![meridian_paxos::Persist::Truncate(applied)]);
        self.disk.rooms().wait(|| host.is_stopped(), || self.disk.write_log(&batch))
    }
}
