//! The sender of a snapshot: offers it, streams its chunks, and resumes after a broken connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_keys::version;
use meridian_paxos::MemberKind;
use meridian_rpc::peer::{PeerMessage, SnapshotBeside, SnapshotPart, SnapshotRow, SnapshotVerdict};
use meridian_storage::{Family, Reader, StorageError};
use meridian_tuning::tunable;
use meridian_types::{GroupId, NodeId};
use tokio::sync::mpsc;

use super::listener::Listener;
use super::{Kind, STREAM_TIMEOUT, Sending, Snapshots, StreamEvent, place_of};
use crate::background::Hurry;
use crate::disk::Disk;
use crate::disk::snapshot_rows::{CHUNK_BYTES, Chunks, Contents, Place};
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::Cell;

tunable! {
    /// Chunks that a stream may always have unacknowledged: 4 MiB.
    const WINDOW: u32 = 16, small = 2;

    /// Streams of each [`Kind`] that one node sends at a time.
    const STREAMS_MAX: usize = 4, small = 2;
}

/// Streams that may wait for those. The receivers of further ones ask again.
const QUEUED_MAX: usize = 256;

/// Poll interval while the sender waits for a reconnection.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Poll interval while the sender waits for a witness's snapshot to be settled.
const SETTLED_PAUSE: Duration = Duration::from_millis(5);

/// Why a stream ended without an installed snapshot.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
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
    #[error("a scrub has found the replica here odd")]
    Odd,
    #[error("voters lack what the witness would drop")]
    Unsettled,
}

fn has_place(sending: &BTreeMap<u64, Sending>, kind: Kind) -> bool {
    !STREAMS_MAX.is_reached_by(sending.values().filter(|stream| stream.kind == kind).count())
}

impl Snapshots {
    /// Like [`Snapshots::start`], if `to` is a member.
    pub(crate) fn send_to_member(self: &Arc<Self>, host: &dyn Host, to: NodeId, group: GroupId) {
        let Some(cell) = host.cells().get(group) else { return };
        // Followers send a snapshot too: the group may need the new replica to elect a leader. If the peer was removed
        // earlier, it accepts only a descriptor newer than the removal.
        let core = cell.core.lock();
        let is_member = core.replica.descriptor().replicas.iter().any(|(node, _)| *node == to);
        drop(core);
        if is_member {
            self.start(host, group, to);
        }
    }

    fn start_queued(self: &Arc<Self>, host: &dyn Host, kind: Kind) {
        while has_place(&self.sending.lock(), kind) {
            let Some((group, to)) = self.queued.lock()[kind as usize].pop_front() else { return };
            self.send_to_member(host, to, group);
        }
    }

    /// Streams a snapshot of `group` to `to`, unless one is under way.
    pub(crate) fn start(self: &Arc<Self>, host: &dyn Host, group: GroupId, to: NodeId) {
        let is_unsound = |cell: Arc<Cell>| {
            let core = cell.core.lock();
            let shard = core.replica.descriptor();
            // The stream would fail at the hole, after the receiver has dropped that of a sound sender.
            let has_hole =
                self.disk.fence().holes().overlaps(Family::Data, &version::versions_in(&shard.span));
            let needs_rows = shard.replicas.iter().any(|(node, kind)| *node == to && kind.holds_data());
            core.replica.is_distrusted() || has_hole && needs_rows && !host.has(Planted::SendHoles)
        };
        if host.is_stopped() || host.cells().get(group).is_some_and(is_unsound) {
            return;
        }
        let is_read_only = |cell: Arc<Cell>| {
            cell.core.lock().replica.descriptor().replicas.contains(&(to, MemberKind::ReadOnly))
        };
        let kind = if host.cells().get(group).is_some_and(is_read_only) { Kind::Copy } else { Kind::CatchUp };
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        // Bounded by the chunks under way.
        let (sender, events) = mpsc::unbounded_channel();
        {
            let mut sending = self.sending.lock();
            let is_under_way = sending.values().any(|s| s.to == to && s.group == group);
            if is_under_way {
                return;
            }
            if !has_place(&sending, kind) {
                let mut queues = self.queued.lock();
                let queued = &mut queues[kind as usize];
                if queued.len() < QUEUED_MAX && !queued.contains(&(group, to)) {
                    queued.push_back((group, to));
                }
                return;
            }
            sending.insert(id, Sending { to, group, kind, events: sender });
        }
        let snapshots = self.clone();
        // Ends when the peer is lost for too long or the node stops.
        host.in_background(format!("snapshot-{group}-{to}"), Hurry::Some, move |host| async move {
            match snapshots.stream(&*host, id, group, to, Listener::new(events)).await {
                Ok(()) => snapshots.counters.snapshots_sent.add(1),
                Err(error) => {
                    tracing::info!(group = group.get(), to = to.get(), %error, "snapshot not installed");
                    if let (StreamError::Storage(error @ StorageError::Damaged { .. }), Some(cell)) =
                        (&error, host.cells().get(group))
                    {
                        host.read_failed(&cell, error);
                    }
                }
            }
            snapshots.sending.lock().remove(&id);
            snapshots.start_queued(&*host, kind);
        });
    }

    async fn stream(
        &self,
        host: &dyn Host,
        id: u64,
        group: GroupId,
        to: NodeId,
        mut events: Listener,
    ) -> Result<(), StreamError> {
        let (snapshot, is_quiet) = {
            let installing = self.installing.lock();
            (self.disk.snapshot(), installing.is_empty())
        };
        let main = part_of(&*snapshot, group)?.ok_or(StreamError::NoReplica)?;
        let mut parts = vec![Contents::of(&*snapshot, &main, self.node, to)?];
        self.until_settled(host, &main, to).await?;
        let mut beside = None;
        let bytes = |parts: &[Contents]| parts.iter().map(|part| part.approximate_bytes(&self.disk)).sum();
        let mut size: u64 = bytes(&parts);
        self.offer(host, to, id, main.clone(), None, size);
        let mut offered = self.clock.mono();
        // Start positions of the chunks that the receiver may ask for: the first, and all after the last acknowledged.
        let mut begins: BTreeMap<u32, Place> = BTreeMap::from([(0, Place::default())]);
        let mut received = loop {
            match events.next().await.ok_or(StreamError::Lost)? {
                StreamEvent::Reply(SnapshotVerdict::Received(next)) => break next,
                StreamEvent::Reply(SnapshotVerdict::Narrows(_)) if !is_quiet => {
                    return Err(StreamError::Busy);
                }
                StreamEvent::Reply(SnapshotVerdict::Narrows(span)) => {
                    let (heirs, contents): (Vec<_>, Vec<_>) =
                        self.heirs(&*snapshot, (group, size), &span, to)?.into_iter().unzip();
                    parts.extend(contents);
                    beside = Some(SnapshotBeside { span, parts: heirs });
                    size = bytes(&parts);
                    self.offer(host, to, id, main.clone(), beside.clone(), size);
                    break 0;
                }
                StreamEvent::Reply(SnapshotVerdict::Refused) => return Err(StreamError::Refused),
                StreamEvent::Reply(SnapshotVerdict::Installed) | StreamEvent::PeerLost => {
                    return Err(StreamError::Lost);
                }
                StreamEvent::Silence => {
                    self.offer(host, to, id, main.clone(), None, size);
                    offered = self.clock.mono();
                }
            }
        };
        let in_flight = self.pace.lock().in_flight(self.clock.mono().since(offered));
        let mut chunks = Chunks::new(&*snapshot, parts);
        let is_paced = self.pace.lock().holds_back(&main.descriptor, to);
        let mut sequence: u32 = 0;
        let mut is_waiting = beside.is_some();
        loop {
            let unanswered = sequence.saturating_sub(received);
            let share = || in_flight / self.sending.lock().len().max(1) / CHUNK_BYTES.usual();
            let is_open =
                !is_waiting && (!WINDOW.is_reached_by(unanswered) || (unanswered as usize) < share());
            if is_open && let Some((rows, last)) = chunks.next()? {
                if is_paced {
                    self.keep_pace(&rows).await;
                }
                host.send(to, PeerMessage::SnapshotChunk { id, group, sequence, rows, last });
                sequence += 1;
                begins.insert(sequence, chunks.at.clone());
                continue;
            }
            match events.next().await.ok_or(StreamError::Lost)? {
                StreamEvent::Reply(SnapshotVerdict::Received(next)) if is_waiting => {
                    is_waiting = false;
                    chunks.at = begins.get(&next).ok_or(StreamError::Lost)?.clone();
                    (sequence, received) = (next, next);
                }
                StreamEvent::Reply(SnapshotVerdict::Received(next)) => {
                    received = received.max(next);
                    begins.retain(|sequence, _| *sequence == 0 || *sequence >= received);
                }
                StreamEvent::Reply(SnapshotVerdict::Installed) => return Ok(()),
                // It answers a repetition of the first offer.
                StreamEvent::Reply(SnapshotVerdict::Narrows(span))
                    if beside.as_ref().is_some_and(|beside| beside.span == span) => {}
                StreamEvent::Reply(SnapshotVerdict::Refused | SnapshotVerdict::Narrows(_)) => {
                    return Err(StreamError::Refused);
                }
                event @ (StreamEvent::PeerLost | StreamEvent::Silence) => {
                    if matches!(event, StreamEvent::PeerLost) {
                        self.connected(host, to).await?;
                        events.clear();
                    }
                    self.counters.snapshots_resumed.add(1);
                    is_waiting = true;
                    self.offer(host, to, id, main.clone(), beside.clone(), size);
                }
            }
        }
    }

    async fn keep_pace(&self, rows: &[SnapshotRow]) {
        let bytes = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
        let delay = self.pace.lock().delay(bytes, self.clock.mono());
        if delay > meridian_types::Duration::ZERO {
            tokio::time::sleep(delay.into()).await;
        }
    }

    /// If the receiver is a witness, waits until the snapshot's slot is settled. An existing witness would refuse it
    /// before that, because it must keep the entries that a voter may lack.
    async fn until_settled(
        &self,
        host: &dyn Host,
        main: &SnapshotPart,
        to: NodeId,
    ) -> Result<(), StreamError> {
        if !main.descriptor.replicas.contains(&(to, MemberKind::Witness)) {
            return Ok(());
        }
        let begun = self.clock.mono();
        loop {
            let cell = host.cells().get(main.descriptor.group).ok_or(StreamError::NoReplica)?;
            let (settled, leads) = {
                let core = cell.core.lock();
                (core.replica.settled(), core.is_leading)
            };
            if settled >= main.applied || !leads {
                return Ok(());
            }
            if host.is_stopped() || self.clock.mono().since(begun) > STREAM_TIMEOUT.into() {
                return Err(StreamError::Unsettled);
            }
            tokio::time::sleep(SETTLED_PAUSE).await;
        }
    }

    /// Waits until there is a connection again.
    async fn connected(&self, host: &dyn Host, to: NodeId) -> Result<(), StreamError> {
        let begun = self.clock.mono();
        while !host.is_live(to) {
            if host.is_stopped() || self.clock.mono().since(begun) > STREAM_TIMEOUT.into() {
                return Err(StreamError::Lost);
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
        Ok(())
    }

    fn offer(
        &self,
        host: &dyn Host,
        to: NodeId,
        id: u64,
        main: SnapshotPart,
        beside: Option<SnapshotBeside>,
        bytes: u64,
    ) {
        let SnapshotPart { descriptor, applied } = main;
        host.send(to, PeerMessage::SnapshotOffer { id, descriptor, applied, beside, bytes });
    }

    pub(crate) fn on_reply(&self, from: NodeId, id: u64, verdict: SnapshotVerdict) {
        let sending = self.sending.lock();
        if let Some(stream) = sending.get(&id).filter(|s| s.to == from) {
            // The stream may have ended meanwhile.
            stream.events.send(StreamEvent::Reply(verdict)).ok();
        }
    }
}

impl Contents {
    /// The size on the sender's disk.
    pub(super) fn approximate_bytes(&self, disk: &Disk) -> u64 {
        match self {
            Contents::Rows(_, span) => disk.bytes_in(&version::versions_in(span)),
            Contents::Given(_) => 0,
        }
    }

    /// The contents to send to `to`: the group's rows, or only its position if `to` holds no data. Fails if the local
    /// replica has no data, or is odd.
    pub(super) fn of(
        reader: &dyn Reader,
        part: &SnapshotPart,
        from: NodeId,
        to: NodeId,
    ) -> Result<Contents, StreamError> {
        let (group, span) = place_of(part);
        if crate::odd_rows::is_marked(reader, group, from)? {
            return Err(StreamError::Odd);
        }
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

pub(super) fn part_of(reader: &dyn Reader, group: GroupId) -> Result<Option<SnapshotPart>, StorageError> {
    let recovered = meridian_shard::recover(reader, group)?;
    Ok(recovered.map(|r| SnapshotPart { descriptor: r.descriptor, applied: r.applied }))
}
