//! Snapshot transfer: a replica that needs truncated log entries gets the group's rows instead.
//!
//! ```text
//!   sender (a stream each)                           receiver
//!     offer(descriptor, applied) ------------------->  wanted? refused or received(0)
//!     chunk 0..n, at most WINDOW unanswered -------->  kept aside, received(k)
//!     last chunk ----------------------------------->  install, installed
//! ```
//! The rows come from one engine snapshot, so they match its applied slot. The receiver refuses a snapshot that it does
//! not need. It also refuses a span that another local replica still covers or has just split off, because that replica
//! will create the new one when it applies the split. Snapshots with overlapping spans are never installed at the same
//! time.
//!
//! A stream survives a broken connection for [`PATIENCE`]. The sender repeats the offer with the same id, the receiver
//! names the next chunk that it needs, and the sender resumes from the same engine snapshot. A receiver that has
//! restarted gets the stream from the beginning.
//!
//! A snapshot may skip over a split. The receiver's replica would then shrink without creating the other half's
//! replica. If a majority did that, the new group would never have a quorum. So the receiver replies with its span, the
//! sender offers all of its groups within that span, and the receiver installs them together:
//! ```text
//!     offer(left half) ----------------------------->  narrows(span)
//!     offer(left half, beside: right half) --------->  received(0), and on as above
//! ```
//! A snapshot may also skip over a merge. The absorbed group's replica is removed after the last chunk (`merges`).
//!
//! A witness has no data, so its snapshot holds only the log position and the members. It must not drop entries that a
//! voter may lack, so the sender waits until the snapshot's slot is settled.
//!
//! Invariant: a replica gives up part of its span only together with the creation of the replicas that now hold that
//! part. The exception is groups of which the sender has no replica. They have a quorum without the receiver: the
//! sender left them by a membership change, in which the receiver, still behind the split, took no part.
//!
//! The sender need not be a leader, because the receiver has no promise or accept in the new groups that it could
//! forget (I-3). A node that was removed from a group, and has forgotten its accepts, refuses snapshots from before the
//! removal (`removal`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_keys::version;
use meridian_paxos::MemberKind;
use meridian_rpc::peer::{PeerMessage, SnapshotBeside, SnapshotPart, SnapshotRow, SnapshotVerdict};
use meridian_shard::{Input, Replica};
use meridian_storage::{Durability, Engine, Family, Reader, Room, StorageError, WriteBatch};
use meridian_types::{GroupId, NodeId, Slot, Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::background::Hurry;
use crate::cell::{Cell, Core, Phase};
use crate::inner::Inner;
use crate::merges::ABSORBED;
use crate::node::groups;
use crate::pace::Pace;
use crate::snapshot_rows::{Chunks, Contents, Place};
use crate::{log_store, snapshot_rows};

/// Most unacknowledged chunks: 4 MiB, which fills a link of 100 ms at 40 MB/s.
const WINDOW: u32 = 16;

/// Streams that one node sends at a time.
const STREAMS_MAX: usize = 4;

/// A stream is dropped after this much silence. Installing a large shard takes seconds.
const PATIENCE: Duration = Duration::from_secs(60);

/// Poll interval while the sender waits for a reconnection.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Poll interval while the sender waits for a witness's snapshot to be settled.
const SETTLED_PAUSE: Duration = Duration::from_millis(5);

/// Least time between two reports of the same unknown group.
const REPORT_INTERVAL_NS: u64 = 1_000_000_000;

/// Most groups whose last report is remembered.
const REPORTS_MAX: usize = 4_096;

/// An input of the task that sends a stream.
enum Heard {
    Reply(SnapshotVerdict),
    /// The connection broke.
    PeerLost,
}

struct Sending {
    to: NodeId,
    group: GroupId,
    heard: mpsc::UnboundedSender<Heard>,
}

struct Receiving {
    from: NodeId,
    id: u64,
    main: SnapshotPart,
    /// The groups that were split off from `main`, and are installed with it.
    heirs: Vec<SnapshotPart>,
    /// The local replica's span when the offer was accepted.
    had: Option<Span>,
    next: u32,
    /// The monotonic time of the sender's last message.
    heard: Timestamp,
}

impl Receiving {
    fn groups(&self) -> Vec<(GroupId, Span)> {
        std::iter::once(&self.main).chain(&self.heirs).map(place_of).collect()
    }
}

fn place_of(part: &SnapshotPart) -> (GroupId, Span) {
    (part.descriptor.group, part.descriptor.span.clone())
}

#[derive(Default)]
pub(crate) struct Snapshots {
    sending: Mutex<BTreeMap<u64, Sending>>,
    /// Chunks are stored and discarded under this lock, so that two streams of a group cannot mix.
    receiving: Mutex<BTreeMap<GroupId, Receiving>>,
    /// The spans reserved by running installations.
    installing: Mutex<BTreeMap<GroupId, Vec<Span>>>,
    /// When each unknown group was reported last, by the oscillator.
    reported: Mutex<BTreeMap<GroupId, u64>>,
    pub(crate) pace: Mutex<Pace>,
}

impl Snapshots {
    /// Tells the streams to a peer that the connection broke.
    pub(crate) fn peer_lost(&self, peer: NodeId) {
        for stream in self.sending.lock().values().filter(|s| s.to == peer) {
            // The stream may have ended meanwhile.
            stream.heard.send(Heard::PeerLost).ok();
        }
    }

    pub(crate) fn stop(&self) {
        self.sending.lock().clear();
        self.receiving.lock().clear();
    }

    pub(crate) fn is_installing(&self) -> bool {
        !self.installing.lock().is_empty()
    }
}

/// Why a stream ended without an installed snapshot.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("receiver does not want it")]
    Refused,
    #[error("receiver is gone or silent")]
    Lost,
    #[error("no replica of the group lives here any more")]
    NoReplica,
    #[error("other snapshots are being put in place here")]
    Busy,
    #[error("the replica here has no data")]
    NoData,
    #[error("voters lack what the witness would drop")]
    Unsettled,
}

impl Inner {
    /// Discards incoming streams that have been silent for [`PATIENCE`].
    pub(crate) fn give_up_silent_streams(self: &Arc<Self>) {
        let now = self.clock.mono();
        let is_silent = |stream: &Receiving| now.since(stream.heard) > PATIENCE.into();
        let mut receiving = self.snapshots.receiving.lock();
        for (group, _) in receiving.extract_if(.., |_, stream| is_silent(stream)) {
            self.discard(group);
        }
    }

    /// Deletes the chunks received for a group. Returns `false` on a disk error.
    fn discard(self: &Arc<Self>, group: GroupId) -> bool {
        let discarded = snapshot_rows::discard(&*self.data, group);
        discarded.inspect_err(|error| self.disk_failed(error)).is_ok()
    }

    /// Tells a peer that it talks to a replica that is not here. It will offer a snapshot, unless a split that has not
    /// been applied yet creates the replica first.
    pub(crate) fn report_unknown(&self, to: NodeId, group: GroupId) {
        let now = self.clock.mono().as_nanos();
        let mut reported = self.snapshots.reported.lock();
        if reported.get(&group).is_some_and(|at| now.saturating_sub(*at) < REPORT_INTERVAL_NS) {
            return;
        }
        if reported.len() >= REPORTS_MAX {
            reported.clear();
        }
        reported.insert(group, now);
        drop(reported);
        match log_store::removed_at(&*self.log, group) {
            Ok(ABSORBED) => self.send(to, PeerMessage::NotMember { group, generation: ABSORBED }),
            _ => self.send(to, PeerMessage::UnknownGroup { group }),
        }
    }

    pub(crate) fn on_unknown_group(self: &Arc<Self>, from: NodeId, group: GroupId) {
        let Some(cell) = self.cell(group) else { return };
        // Followers send a snapshot too: the group may need the new replica to elect a leader. If the peer was removed
        // earlier, it accepts only a descriptor newer than the removal.
        let core = cell.core.lock();
        let is_member = core.replica.descriptor().replicas.iter().any(|(node, _)| *node == from);
        drop(core);
        if is_member {
            self.start_snapshot(group, from);
        }
    }

    /// Streams a snapshot of `group` to `to`, unless one is under way.
    pub(crate) fn start_snapshot(self: &Arc<Self>, group: GroupId, to: NodeId) {
        if self.is_stopped() || self.cell(group).is_some_and(|cell| cell.core.lock().replica.is_distrusted())
        {
            return;
        }
        let id = self.next_call.fetch_add(1, Ordering::Relaxed);
        // Bounded by the chunks under way.
        let (sender, heard) = mpsc::unbounded_channel();
        {
            let mut sending = self.snapshots.sending.lock();
            let is_under_way = sending.values().any(|s| s.to == to && s.group == group);
            if is_under_way || sending.len() >= STREAMS_MAX {
                return;
            }
            sending.insert(id, Sending { to, group, heard: sender });
        }
        let inner = self.clone();
        // Ends when the peer is lost for too long or the node stops.
        self.in_background(format!("snapshot-{group}-{to}"), Hurry::Some, async move {
            match inner.stream(id, group, to, heard).await {
                Ok(()) => inner.counters.snapshots_sent.add(1),
                Err(error) => {
                    tracing::info!(group = group.get(), to = to.get(), %error, "snapshot not installed");
                }
            }
            inner.snapshots.sending.lock().remove(&id);
        });
    }

    async fn stream(
        &self,
        id: u64,
        group: GroupId,
        to: NodeId,
        mut heard: Hearing,
    ) -> Result<(), StreamError> {
        let (snapshot, is_quiet) = {
            let installing = self.snapshots.installing.lock();
            (self.data.snapshot(), installing.is_empty())
        };
        let main = part_of(&*snapshot, group)?.ok_or(StreamError::NoReplica)?;
        let mut parts = vec![Contents::of(&*snapshot, &main, to)?];
        self.until_settled(&main, to).await?;
        let mut beside = None;
        let bytes = |parts: &[Contents]| parts.iter().map(|part| part.approximate_bytes(&*self.data)).sum();
        let mut size = bytes(&parts);
        self.offer(to, id, main.clone(), None, size);
        // Start positions of the chunks that may have to be resent: the first, and the unacknowledged ones.
        let mut begins: BTreeMap<u32, Place> = BTreeMap::from([(0, Place::default())]);
        let mut received = match hear(&mut heard).await? {
            Heard::Reply(SnapshotVerdict::Received(next)) => next,
            Heard::Reply(SnapshotVerdict::Narrows(_)) if !is_quiet => return Err(StreamError::Busy),
            Heard::Reply(SnapshotVerdict::Narrows(span)) => {
                let heirs = heirs(&*snapshot, group, &span, to)?;
                for heir in &heirs {
                    parts.push(Contents::of(&*snapshot, heir, to)?);
                }
                beside = Some(SnapshotBeside { span, parts: heirs });
                size = bytes(&parts);
                self.offer(to, id, main.clone(), beside.clone(), size);
                0
            }
            Heard::Reply(SnapshotVerdict::Refused) => return Err(StreamError::Refused),
            Heard::Reply(SnapshotVerdict::Installed) | Heard::PeerLost => return Err(StreamError::Lost),
        };
        let mut chunks = Chunks::new(&*snapshot, parts);
        let is_paced = self.snapshots.pace.lock().holds_back(&main.descriptor, to);
        let mut sequence = 0;
        let mut is_waiting = beside.is_some();
        loop {
            let is_open = !is_waiting && sequence - received < WINDOW;
            let begin = chunks.at.clone();
            if is_open && let Some((rows, last)) = chunks.next()? {
                if is_paced {
                    self.keep_pace(&rows).await;
                }
                begins.insert(sequence, begin);
                self.send(to, PeerMessage::SnapshotChunk { id, group, sequence, rows, last });
                sequence += 1;
                continue;
            }
            match hear(&mut heard).await? {
                Heard::Reply(SnapshotVerdict::Received(next)) if is_waiting => {
                    is_waiting = false;
                    chunks.at = begins.get(&next).ok_or(StreamError::Lost)?.clone();
                    (sequence, received) = (next, next);
                }
                Heard::Reply(SnapshotVerdict::Received(next)) => {
                    received = received.max(next);
                    begins.retain(|sequence, _| *sequence == 0 || *sequence >= received);
                }
                Heard::Reply(SnapshotVerdict::Installed) => return Ok(()),
                Heard::Reply(SnapshotVerdict::Refused | SnapshotVerdict::Narrows(_)) => {
                    return Err(StreamError::Refused);
                }
                Heard::PeerLost => {
                    self.connected(to).await?;
                    // Drop the events of the old connection.
                    while heard.try_recv().is_ok() {}
                    self.counters.snapshots_resumed.add(1);
                    is_waiting = true;
                    self.offer(to, id, main.clone(), beside.clone(), size);
                }
            }
        }
    }

    async fn keep_pace(&self, rows: &[SnapshotRow]) {
        let bytes = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
        let delay = self.snapshots.pace.lock().delay(bytes, self.clock.mono());
        if delay > meridian_types::Duration::ZERO {
            tokio::time::sleep(delay.into()).await;
        }
    }

    /// If the receiver is a witness, waits until the snapshot's slot is settled. An existing witness would refuse it
    /// before that, because it must keep the entries that a voter may lack.
    async fn until_settled(&self, main: &SnapshotPart, to: NodeId) -> Result<(), StreamError> {
        if !main.descriptor.replicas.contains(&(to, MemberKind::Witness)) {
            return Ok(());
        }
        let begun = self.clock.mono();
        loop {
            let cell = self.cell(main.descriptor.group).ok_or(StreamError::NoReplica)?;
            let (settled, leads) = {
                let core = cell.core.lock();
                (core.replica.settled(), core.is_leading)
            };
            if settled >= main.applied || !leads {
                return Ok(());
            }
            if self.is_stopped() || self.clock.mono().since(begun) > PATIENCE.into() {
                return Err(StreamError::Unsettled);
            }
            tokio::time::sleep(SETTLED_PAUSE).await;
        }
    }

    /// Waits until there is a connection again.
    async fn connected(&self, to: NodeId) -> Result<(), StreamError> {
        let begun = self.clock.mono();
        while !self.transport.is_live(to) {
            if self.is_stopped() || self.clock.mono().since(begun) > PATIENCE.into() {
                return Err(StreamError::Lost);
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
        Ok(())
    }

    fn offer(&self, to: NodeId, id: u64, main: SnapshotPart, beside: Option<SnapshotBeside>, bytes: u64) {
        let SnapshotPart { descriptor, applied } = main;
        self.send(to, PeerMessage::SnapshotOffer { id, descriptor, applied, beside, bytes });
    }

    pub(crate) fn on_snapshot_reply(&self, from: NodeId, id: u64, verdict: SnapshotVerdict) {
        let sending = self.snapshots.sending.lock();
        if let Some(stream) = sending.get(&id).filter(|s| s.to == from) {
            // The stream may have ended meanwhile.
            stream.heard.send(Heard::Reply(verdict)).ok();
        }
    }

    fn reply(&self, to: NodeId, id: u64, verdict: SnapshotVerdict) {
        self.send(to, PeerMessage::SnapshotReply { id, verdict });
    }

    fn refuse(&self, to: NodeId, id: u64) {
        self.counters.snapshots_refused.add(1);
        self.reply(to, id, SnapshotVerdict::Refused);
    }

    pub(crate) fn on_snapshot_offer(
        self: &Arc<Self>,
        from: NodeId,
        id: u64,
        main: SnapshotPart,
        beside: Option<SnapshotBeside>,
        bytes: u64,
    ) {
        let group = main.descriptor.group;
        if !self.wants(&main) {
            return self.refuse(from, id);
        }
        let heard = self.clock.mono();
        if let Some(stream) = self.snapshots.receiving.lock().get_mut(&group)
            && (stream.from, stream.id) == (from, id)
            && stream.main == main
        {
            stream.heard = heard;
            return self.reply(from, id, SnapshotVerdict::Received(stream.next));
        }
        if !self.rooms.holds_snapshot(bytes) {
            tracing::debug!(group = group.get(), bytes, "no room for a snapshot");
            return self.refuse(from, id);
        }
        let had = self.cell(group).map(|cell| cell.core.lock().replica.descriptor().span.clone());
        let mut heirs = Vec::new();
        if let Some(had) = had.as_ref().filter(|had| !main.descriptor.span.contains_span(had)) {
            let Some(beside) = beside.filter(|beside| beside.span == *had) else {
                return self.reply(from, id, SnapshotVerdict::Narrows(had.clone()));
            };
            heirs = beside.parts;
            let is_inside = |part: &SnapshotPart| {
                let span = &part.descriptor.span;
                had.contains_span(span) && !span.overlaps(&main.descriptor.span) && self.covers_log(part)
            };
            if !heirs.iter().all(|part| is_inside(part) && self.is_free(part, group) && self.may_come(part)) {
                return self.refuse(from, id);
            }
        }
        let mut receiving = self.snapshots.receiving.lock();
        // Another stream of the group may have completed since the check above, and be using its chunks.
        let is_installing = self.snapshots.installing.lock().contains_key(&group);
        if is_installing || !self.discard(group) {
            return self.refuse(from, id);
        }
        receiving.insert(group, Receiving { from, id, main, heirs, had, next: 0, heard });
        self.reply(from, id, SnapshotVerdict::Received(0));
    }

    /// False if a replica created from this snapshot would lack entries that the local log has truncated. That can
    /// happen if the node lost its data but kept its log. It accepted those entries, and must not forget them (I-3).
    fn covers_log(&self, part: &SnapshotPart) -> bool {
        let group = part.descriptor.group;
        match log_store::truncated(&*self.log, group) {
            Ok(truncated) => self.cell(group).is_some() || truncated <= part.applied,
            Err(_) => false,
        }
    }

    fn wants(self: &Arc<Self>, main: &SnapshotPart) -> bool {
        let group = main.descriptor.group;
        let is_installing = self.snapshots.installing.lock().contains_key(&group);
        let is_behind = |core: &Core| core.replica.wants_snapshot(&main.descriptor, main.applied);
        !is_installing
            && !self.is_disk_failed()
            && self.covers_log(main)
            && self.is_free_but(main, group, |replica| replica.is_outlived_by(&main.descriptor))
            && match self.cell(group) {
                Some(cell) => is_behind(&cell.core.lock()),
                None => self.may_come(main),
            }
    }

    /// False if a removal forbids creating this replica here; see `removal`.
    fn may_come(self: &Arc<Self>, part: &SnapshotPart) -> bool {
        match self.may_begin(&part.descriptor) {
            Ok(may_begin) => may_begin,
            Err(error) => {
                self.disk_failed(&error);
                false
            }
        }
    }

    /// True if this node is a member, and no local replica other than `group`'s holds, or is about to hold, part of the
    /// span.
    fn is_free(&self, part: &SnapshotPart, group: GroupId) -> bool {
        self.is_free_but(part, group, |_| false)
    }

    /// Like [`Inner::is_free`], but ignores the replicas for which `goes` returns `true`.
    fn is_free_but(&self, part: &SnapshotPart, group: GroupId, goes: impl Fn(&Replica) -> bool) -> bool {
        let span = &part.descriptor.span;
        let is_member = part.descriptor.replicas.iter().any(|(node, _)| *node == self.node);
        let has_some = |cell: &Cell| {
            let core = cell.core.lock();
            core.replica.descriptor().span.overlaps(span) && !goes(&core.replica)
        };
        let is_had = || self.cells().iter().any(|cell| cell.group != group && has_some(cell));
        let is_coming = || self.coming.lock().values().any(|coming| coming.overlaps(span));
        // A split moves a span from the parent's cell to `coming`, then to the child's cell. Checking in the same order
        // cannot miss it.
        is_member && !is_had() && !is_coming() && !is_had()
    }

    pub(crate) fn on_snapshot_chunk(
        self: &Arc<Self>,
        from: NodeId,
        id: u64,
        group: GroupId,
        sequence: u32,
        rows: &[SnapshotRow],
        last: bool,
    ) {
        let mut receiving = self.snapshots.receiving.lock();
        let Some(stream) = receiving.get_mut(&group).filter(|r| r.from == from && r.id == id) else {
            return self.refuse(from, id);
        };
        if stream.next != sequence {
            // A chunk was lost or repeated in a reconnection. The sender's next offer finds the position.
            return;
        }
        if !snapshot_rows::are_sound(rows, &stream.groups()) {
            receiving.remove(&group);
            return self.refuse(from, id);
        }
        let kept = match self.rooms.room() {
            Room::Ample | Room::Short => snapshot_rows::keep_chunk(&*self.data, group, sequence, rows),
            Room::Scarce | Room::Full => {
                Err(StorageError::NoSpace { detail: "the disk is nearly full".to_owned() })
            }
        };
        if let Err(error) = kept {
            receiving.remove(&group);
            if matches!(error, StorageError::NoSpace { .. }) {
                // Not a disk failure: free the space, and let the sender offer the snapshot again.
                tracing::warn!(group = group.get(), %error, "no room for a snapshot");
                self.discard(group);
                self.rooms.discarded.store(true, Ordering::Release);
            } else {
                self.disk_failed(&error);
            }
            return self.refuse(from, id);
        }
        stream.next += 1;
        stream.heard = self.clock.mono();
        if !last {
            let next = stream.next;
            return self.reply(from, id, SnapshotVerdict::Received(next));
        }
        let complete = receiving.remove(&group).expect("its last chunk was just taken");
        // Reserve the spans under the lock, before another stream of the group can start.
        let Some(installing) = self.claim(&complete) else {
            self.discard(group);
            return self.refuse(from, id);
        };
        drop(receiving);
        // Ends with the installation, which is bounded by the size of a shard.
        self.in_background(format!("install-{group}"), Hurry::Some, async move {
            let inner = installing.inner.clone();
            let is_installed = inner.install(&complete).await.unwrap_or_else(|error| {
                inner.disk_failed(&error);
                false
            });
            drop(installing);
            if is_installed {
                inner.reply(complete.from, complete.id, SnapshotVerdict::Installed);
            } else {
                inner.refuse(complete.from, complete.id);
            }
        });
    }

    /// Reserves a snapshot's spans. `None` if they overlap a running installation.
    fn claim(self: &Arc<Self>, complete: &Receiving) -> Option<Installing> {
        let spans = complete.groups().into_iter().map(|(_, span)| span).collect();
        self.claim_spans(complete.main.descriptor.group, spans)
    }

    /// Reserves spans for a replica that is about to be created here.
    pub(crate) fn claim_spans(self: &Arc<Self>, group: GroupId, spans: Vec<Span>) -> Option<Installing> {
        let mut installing = self.snapshots.installing.lock();
        if installing.values().flatten().any(|taken| spans.iter().any(|span| span.overlaps(taken))) {
            return None;
        }
        installing.insert(group, spans);
        Some(Installing { inner: self.clone(), group })
    }

    /// Installs a complete snapshot. Returns `false` if it is no longer needed.
    async fn install(self: &Arc<Self>, snapshot: &Receiving) -> Result<bool, StorageError> {
        let (group, applied) = (snapshot.main.descriptor.group, snapshot.main.applied);
        // Remove absorbed replicas only now that all rows are here: they may be among the last copies.
        self.remove_outlived(&snapshot.main.descriptor).await;
        // A concurrent split may create this replica, so look up its cell after checking the span.
        let is_free = self.is_free(&snapshot.main, group);
        let existing = self.cell(group);
        let mut erase = snapshot.groups();
        if let Some(cell) = &existing {
            // After a merge the snapshot's span is wider than the replica's.
            let span = &snapshot.main.descriptor.span;
            let is_free = is_free && !self.erasing.lock().values().any(|erasing| erasing.overlaps(span));
            let Some(span) = is_free.then(|| self.close_for(cell, snapshot)).flatten() else {
                snapshot_rows::discard(&*self.data, group)?;
                return Ok(false);
            };
            erase.push((group, span));
            // Queued batches are older than the snapshot and must be written before it.
            self.until(|| cell.core.lock().applies_queued == 0).await;
        } else if snapshot.had.is_some() || !is_free || !self.may_begin(&snapshot.main.descriptor)? {
            // Since the offer, the replica was removed or another one has taken the span.
            snapshot_rows::discard(&*self.data, group)?;
            return Ok(false);
        }
        if self.is_stopped() {
            return Ok(false);
        }
        // Wait for running reads. No new ones start in `Phase::Installing`.
        existing.iter().for_each(|cell| drop(cell.data.write()));
        let write = |batch: &WriteBatch| {
            self.note_deleted(batch);
            let write = || self.data.write_kept(batch, Durability::Buffered);
            self.rooms.wait(|| self.is_stopped(), write)
        };
        snapshot_rows::install(&*self.data, group, &erase, &write)?;
        self.rooms.discarded.store(true, Ordering::Release);
        self.counters.snapshots_installed.add(1);
        match existing {
            Some(cell) => {
                let mut core = cell.core.lock();
                if core.phase == Phase::Installing {
                    core.phase = Phase::Serving;
                    core.applied = applied;
                }
                drop(core);
                self.step(&cell, Input::SnapshotInstalled { applied });
            }
            None => self.begin_with(&snapshot.main)?,
        }
        snapshot.heirs.iter().try_for_each(|heir| self.begin_with(heir))?;
        Ok(true)
    }

    /// Stops a replica from serving during the installation, and returns its span. `None` if the snapshot no longer
    /// applies, or the replica is not serving.
    fn close_for(&self, cell: &Cell, snapshot: &Receiving) -> Option<Span> {
        let mut core = cell.core.lock();
        let has_it = !core.replica.wants_snapshot(&snapshot.main.descriptor, snapshot.main.applied);
        let span = core.replica.descriptor().span.clone();
        // A split applied since the offer has already created the replicas that the snapshot carries.
        let has_split = snapshot.had.as_ref() != Some(&span);
        if core.phase != Phase::Serving || has_it || has_split {
            return None;
        }
        core.phase = Phase::Installing;
        Some(span)
    }

    /// Creates a replica, whose rows are in place.
    fn begin_with(self: &Arc<Self>, part: &SnapshotPart) -> Result<(), StorageError> {
        let group = part.descriptor.group;
        self.truncate_log(group, part.applied)?;
        let cell = self.load(group)?.expect("a snapshot holds the group's state");
        self.insert(&cell);
        Ok(())
    }

    /// A replica that begins with a snapshot has no log below it.
    fn truncate_log(&self, group: GroupId, applied: Slot) -> Result<(), StorageError> {
        let mut batch = WriteBatch::new();
        log_store::push(&mut batch, group, vec![meridian_paxos::Persist::Truncate(applied)]);
        self.rooms.wait(|| self.is_stopped(), || self.log.write_kept(&batch, Durability::Synced))
    }
}

/// Reserves a snapshot's spans during its installation. Dropping it lets other installations, or the node's shutdown,
/// proceed.
pub(crate) struct Installing {
    inner: Arc<Inner>,
    group: GroupId,
}

impl Drop for Installing {
    fn drop(&mut self) {
        self.inner.snapshots.installing.lock().remove(&self.group);
    }
}

type Hearing = mpsc::UnboundedReceiver<Heard>;

async fn hear(heard: &mut Hearing) -> Result<Heard, StreamError> {
    let next = tokio::time::timeout(PATIENCE, heard.recv()).await;
    next.ok().flatten().ok_or(StreamError::Lost)
}

impl Contents {
    /// The size on the sender's disk.
    fn approximate_bytes(&self, engine: &dyn Engine) -> u64 {
        match self {
            Contents::Rows(_, span) => engine.approximate_bytes(Family::Data, &version::versions_in(span)),
            Contents::Given(_) => 0,
        }
    }

    /// The contents to send to `to`: the group's rows, or only its position if `to` holds no data. Fails if the local
    /// replica has no data.
    fn of(reader: &dyn Reader, part: &SnapshotPart, to: NodeId) -> Result<Contents, StreamError> {
        let (group, span) = place_of(part);
        let has_data = |(node, kind): &(NodeId, MemberKind)| *node == to && kind.holds_data();
        let recovered = meridian_shard::recover(reader, group)?;
        match (part.descriptor.replicas.iter().any(has_data), recovered.is_some_and(|r| r.holds_data)) {
            (_, false) => Err(StreamError::NoData),
            (true, true) => Ok(Contents::Rows(group, span)),
            (false, true) => {
                let row =
                    |(family, key, value): (Family, _, _)| SnapshotRow { family: family as u32, key, value };
                let rows = meridian_shard::dataless_rows(reader, group)?;
                Ok(Contents::Given(rows.into_iter().map(row).collect()))
            }
        }
    }
}

fn part_of(reader: &dyn Reader, group: GroupId) -> Result<Option<SnapshotPart>, StorageError> {
    let recovered = meridian_shard::recover(reader, group)?;
    Ok(recovered.map(|r| SnapshotPart { descriptor: r.descriptor, applied: r.applied }))
}

/// The other local groups that lie within `span` and have `to` as a member.
fn heirs(
    reader: &dyn Reader,
    group: GroupId,
    span: &Span,
    to: NodeId,
) -> Result<Vec<SnapshotPart>, StorageError> {
    let mut found = Vec::new();
    for other in groups(reader)?.into_iter().filter(|other| *other != group) {
        let Some(part) = part_of(reader, other)? else { continue };
        let is_member = part.descriptor.replicas.iter().any(|(node, _)| *node == to);
        if is_member && span.contains_span(&part.descriptor.span) {
            found.push(part);
        }
    }
    Ok(found)
}
