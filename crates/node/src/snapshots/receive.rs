//! The receiver of a snapshot: accepts or refuses the offer, and stores the chunks.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_rpc::peer::{PeerMessage, SnapshotBeside, SnapshotPart, SnapshotRow, SnapshotVerdict};
use meridian_shard::Replica;
use meridian_storage::{Room, StorageError};
use meridian_types::{Duration, GroupId, NodeId};

use super::{Arrival, Receiving, STREAM_TIMEOUT, Snapshots};
use crate::background::Hurry;
use crate::disk::snapshot_rows;
use crate::driver::DiskOp;
use crate::host::Host;
use crate::replicas::cell::{Cell, Core};
use crate::replicas::merges::ABSORBED;

/// Least time between two reports of the same unknown group.
const REPORT_INTERVAL_NS: u64 = 1_000_000_000;

/// A stream that was heard within this time is not replaced by another node's. A replica without data asks all voters
/// each second, and their offers would otherwise end each other's streams for ever.
const STREAM_IS_LIVE: Duration = Duration::from_secs(5);

/// Most groups whose last report is remembered.
const REPORTS_MAX: usize = 4_096;

/// A full disk is no failure. An installation waits for room, and chunks that stay go with the next offer.
fn note_failure(host: &dyn Host, error: &StorageError) {
    if !matches!(error, StorageError::NoSpace { .. }) {
        host.disk_failed(error);
    }
}

impl Snapshots {
    /// Discards incoming streams that have been silent for [`STREAM_TIMEOUT`].
    pub(crate) fn give_up_silent_streams(&self, host: &dyn Host) {
        let now = self.clock.mono();
        let is_silent = |stream: &Receiving| now.since(stream.last_heard) > STREAM_TIMEOUT.into();
        let mut receiving = self.receiving.lock();
        for (group, _) in receiving.extract_if(.., |_, stream| is_silent(stream)) {
            self.discard(host, group);
        }
    }

    /// Deletes the chunks received for a group. Returns `false` on a disk error.
    fn discard(&self, host: &dyn Host, group: GroupId) -> bool {
        let discarded = self.disk.discard_chunks(group);
        discarded.inspect_err(|error| note_failure(host, error)).is_ok()
    }

    /// Tells a peer that it talks to a replica that is not here. It will offer a snapshot, unless a split that has not
    /// been applied yet creates the replica first.
    pub(crate) fn report_unknown(&self, host: &dyn Host, to: NodeId, group: GroupId) {
        let now = self.clock.mono().as_nanos();
        let mut reported = self.reported.lock();
        if reported.get(&group).is_some_and(|at| now.saturating_sub(*at) < REPORT_INTERVAL_NS) {
            return;
        }
        if reported.len() >= REPORTS_MAX {
            reported.clear();
        }
        reported.insert(group, now);
        drop(reported);
        match self.disk.removed_at(group) {
            Ok(ABSORBED) => host.send(to, PeerMessage::NotMember { group, generation: ABSORBED }),
            _ => host.send(to, PeerMessage::UnknownGroup { group }),
        }
    }

    fn reply(&self, host: &dyn Host, to: NodeId, id: u64, verdict: SnapshotVerdict) {
        host.send(to, PeerMessage::SnapshotReply { id, verdict });
    }

    fn refuse(&self, host: &dyn Host, to: NodeId, id: u64) {
        self.counters.snapshots_refused.add(1);
        self.reply(host, to, id, SnapshotVerdict::Refused);
    }

    /// Offers and chunks are written to the disk, and the thread that receives them also carries the beats. So they
    /// are handled by one disk job, in their order. The senders' windows bound the queue.
    fn in_order(self: &Arc<Self>, host: &dyn Host, work: Arrival) {
        let mut arrivals = self.arrivals.lock();
        if let Some(queue) = &mut *arrivals {
            return queue.push_back(work);
        }
        *arrivals = Some(VecDeque::from([work]));
        drop(arrivals);
        let (snapshots, shared) = (self.clone(), host.share());
        let handle_all = move || {
            while let Some(work) = snapshots.next_arrival().filter(|_| !shared.is_stopped()) {
                work(&snapshots, &*shared);
            }
        };
        host.disk_job(DiskOp::DataJob, Box::new(handle_all));
    }

    fn next_arrival(&self) -> Option<Arrival> {
        let mut arrivals = self.arrivals.lock();
        let next = arrivals.as_mut()?.pop_front();
        arrivals.take_if(|_| next.is_none());
        next
    }

    pub(crate) fn on_offer(
        self: &Arc<Self>,
        host: &dyn Host,
        from: NodeId,
        id: u64,
        main: SnapshotPart,
        beside: Option<SnapshotBeside>,
        bytes: u64,
    ) {
        self.in_order(
            host,
            Box::new(move |snapshots, host| snapshots.take_offer(host, from, id, main, beside, bytes)),
        );
    }

    pub(crate) fn on_chunk(
        self: &Arc<Self>,
        host: &dyn Host,
        from: NodeId,
        id: u64,
        group: GroupId,
        place: (u32, bool),
        rows: &[SnapshotRow],
    ) {
        let rows = rows.to_vec();
        self.in_order(
            host,
            Box::new(move |snapshots, host| snapshots.take_chunk(host, from, id, group, place, &rows)),
        );
    }

    fn take_offer(
        &self,
        host: &dyn Host,
        from: NodeId,
        id: u64,
        main: SnapshotPart,
        beside: Option<SnapshotBeside>,
        bytes: u64,
    ) {
        let group = main.descriptor.group;
        if self.installs_stream(group, from, id) {
            return;
        }
        if !self.wants(host, &main) {
            return self.refuse(host, from, id);
        }
        let last_heard = self.clock.mono();
        if let Some(stream) = self.receiving.lock().get_mut(&group)
            && (stream.from, stream.id) == (from, id)
            && stream.main == main
        {
            stream.last_heard = last_heard;
            return self.reply(host, from, id, SnapshotVerdict::Received(stream.next));
        }
        let rival = self.receiving.lock().get(&group).map(|stream| (stream.from, stream.last_heard));
        let is_live = |node, heard| last_heard.since(heard) < STREAM_IS_LIVE && host.is_live(node);
        if rival.is_some_and(|(node, heard)| node != from && is_live(node, heard)) {
            return self.refuse(host, from, id);
        }
        // A snapshot needs its size twice. The copy of an odd replica's rows needs it a third time.
        let is_odd = host.cells().get(group).is_some_and(|cell| cell.core.lock().replica.is_distrusted());
        let bytes = if is_odd { bytes.saturating_add(bytes / 2) } else { bytes };
        if !self.has_room(group, bytes) {
            return self.refuse(host, from, id);
        }
        let had = host.cells().get(group).map(|cell| cell.core.lock().replica.descriptor().span.clone());
        let mut heirs = Vec::new();
        if let Some(had) = had.as_ref().filter(|had| !main.descriptor.span.contains_span(had)) {
            let Some(beside) = beside.filter(|beside| beside.span == *had) else {
                return self.reply(host, from, id, SnapshotVerdict::Narrows(had.clone()));
            };
            heirs = beside.parts;
            let is_inside = |part: &SnapshotPart| {
                let span = &part.descriptor.span;
                had.contains_span(span)
                    && !span.overlaps(&main.descriptor.span)
                    && self.covers_log(host, part)
            };
            if !heirs
                .iter()
                .all(|part| is_inside(part) && self.is_free(host, part, group) && self.may_come(host, part))
            {
                return self.refuse(host, from, id);
            }
        }
        let mut receiving = self.receiving.lock();
        // Another stream of the group may have completed since the check above, and be using its chunks.
        let is_installing = self.installing.lock().contains_key(&group);
        if is_installing || !self.discard(host, group) {
            return self.refuse(host, from, id);
        }
        receiving.insert(group, Receiving { from, id, main, heirs, had, bytes, next: 0, last_heard });
        self.reply(host, from, id, SnapshotVerdict::Received(0));
    }

    /// True for a stream whose chunks are all here. Its sender repeats itself until the installation answers.
    fn installs_stream(&self, group: GroupId, from: NodeId, id: u64) -> bool {
        self.installing.lock().get(&group).is_some_and(|claim| claim.stream == Some((from, id)))
    }

    /// True if a group's snapshot fits on the disk, beside those under way. Installations that filled the disk together
    /// would wait for each other's room.
    fn has_room(&self, group: GroupId, bytes: u64) -> bool {
        let rooms = self.disk.rooms();
        if !rooms.holds_snapshot(bytes) {
            let earlier = self.without_room.lock().insert(group, self.clock.mono());
            if earlier.is_none() {
                tracing::warn!(
                    group = group.get(),
                    bytes,
                    "no room for a snapshot, which needs its size twice"
                );
            }
            return false;
        }
        self.without_room.lock().remove(&group);
        let receiving = self.receiving.lock();
        let coming = receiving.iter().filter(|(other, _)| **other != group).map(|(_, stream)| stream.bytes);
        // The chunks of an installation have taken their half already.
        let installing =
            self.installing.lock().values().map(|claim| claim.bytes / 2).fold(0, u64::saturating_add);
        rooms.holds_snapshot(coming.chain([installing]).fold(bytes, u64::saturating_add))
    }

    /// False if a replica created from this snapshot would lack entries that the local log has truncated. That can
    /// happen if the node lost its data but kept its log. It accepted those entries, and must not forget them (I-3).
    fn covers_log(&self, host: &dyn Host, part: &SnapshotPart) -> bool {
        let group = part.descriptor.group;
        match self.disk.truncated(group) {
            Ok(truncated) => host.cells().get(group).is_some() || truncated <= part.applied,
            Err(_) => false,
        }
    }

    fn wants(&self, host: &dyn Host, main: &SnapshotPart) -> bool {
        let group = main.descriptor.group;
        let is_installing = self.installing.lock().contains_key(&group);
        let is_behind = |core: &Core| core.replica.wants_snapshot(&main.descriptor, main.applied);
        !is_installing
            && !self.disk.has_failed()
            && self.covers_log(host, main)
            && self.is_free_but(host, main, group, |replica| replica.is_outlived_by(&main.descriptor))
            && match host.cells().get(group) {
                Some(cell) => is_behind(&cell.core.lock()),
                None => self.may_come(host, main),
            }
    }

    /// False if a removal forbids creating this replica here; see `removal`.
    fn may_come(&self, host: &dyn Host, part: &SnapshotPart) -> bool {
        match self.may_begin(host, &part.descriptor) {
            Ok(may_begin) => may_begin,
            Err(error) => {
                host.disk_failed(&error);
                false
            }
        }
    }

    /// True if this node is a member, and no local replica other than `group`'s holds, or is about to hold, part of the
    /// span.
    pub(super) fn is_free(&self, host: &dyn Host, part: &SnapshotPart, group: GroupId) -> bool {
        self.is_free_but(host, part, group, |_| false)
    }

    /// Like [`Snapshots::is_free`], but ignores the replicas for which `goes` returns `true`.
    fn is_free_but(
        &self,
        host: &dyn Host,
        part: &SnapshotPart,
        group: GroupId,
        goes: impl Fn(&Replica) -> bool,
    ) -> bool {
        let span = &part.descriptor.span;
        let is_member = part.descriptor.replicas.iter().any(|(node, _)| *node == self.node);
        let has_some = |cell: &Cell| {
            let core = cell.core.lock();
            core.replica.descriptor().span.overlaps(span) && !goes(&core.replica)
        };
        let is_had = || host.cells().in_any_order().iter().any(|cell| cell.group != group && has_some(cell));
        let is_coming = || host.cells().expects_child_within(span);
        // A split moves a span from the parent's cell to `coming`, then to the child's cell. Checking in the same order
        // cannot miss it.
        is_member && !is_had() && !is_coming() && !is_had()
    }

    fn take_chunk(
        self: &Arc<Self>,
        host: &dyn Host,
        from: NodeId,
        id: u64,
        group: GroupId,
        (sequence, last): (u32, bool),
        rows: &[SnapshotRow],
    ) {
        if self.installs_stream(group, from, id) {
            return;
        }
        let mut receiving = self.receiving.lock();
        let Some(stream) = receiving.get_mut(&group).filter(|r| r.from == from && r.id == id) else {
            return self.refuse(host, from, id);
        };
        if stream.next != sequence {
            // A chunk was lost or repeated. The sender's next offer finds the position.
            return;
        }
        if !snapshot_rows::are_sound(rows, &stream.groups()) {
            receiving.remove(&group);
            self.discard(host, group);
            return self.refuse(host, from, id);
        }
        let kept = match self.disk.rooms().room() {
            Room::Ample | Room::Short => self.disk.keep_chunk(group, sequence, rows),
            Room::Scarce | Room::Full => {
                Err(StorageError::NoSpace { detail: "the disk is nearly full".to_owned() })
            }
        };
        if let Err(error) = kept {
            receiving.remove(&group);
            if matches!(error, StorageError::NoSpace { .. }) {
                // Not a disk failure: free the space, and let the sender offer the snapshot again.
                tracing::warn!(group = group.get(), %error, "no room for a snapshot");
                self.discard(host, group);
            } else {
                host.disk_failed(&error);
            }
            return self.refuse(host, from, id);
        }
        stream.next += 1;
        stream.last_heard = self.clock.mono();
        if !last {
            let next = stream.next;
            return self.reply(host, from, id, SnapshotVerdict::Received(next));
        }
        let complete = receiving.remove(&group).expect("its last chunk was just taken");
        // Reserve the spans under the lock, before another stream of the group can start.
        let Some(installing) = self.claim(&complete) else {
            self.discard(host, group);
            return self.refuse(host, from, id);
        };
        drop(receiving);
        let snapshots = self.clone();
        // Ends with the installation, which is bounded by the size of a shard.
        host.in_background(format!("install-{group}"), Hurry::Some, move |host| async move {
            let is_installed = snapshots.install(&*host, &complete).await.unwrap_or_else(|error| {
                note_failure(&*host, &error);
                false
            });
            drop(installing);
            if is_installed {
                snapshots.reply(&*host, complete.from, complete.id, SnapshotVerdict::Installed);
            } else {
                snapshots.refuse(&*host, complete.from, complete.id);
            }
        });
    }
}
