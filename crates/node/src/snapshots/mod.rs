//! Snapshot transfer: a replica that needs truncated log entries gets the group's rows instead.
//!
//! ```text
//!   sender (a stream each)                           receiver
//!     offer(descriptor, applied) ------------------->  wanted? refused or received(0)
//!     chunk 0..n, up to a window unanswered -------->  kept aside, received(k)
//!     last chunk ----------------------------------->  install, installed
//! ```
//! The rows come from one engine snapshot, so they match its applied slot. The receiver refuses a snapshot that it does
//! not need. It also refuses a span that another local replica still covers or has just split off, because that replica
//! will create the new one when it applies the split. Snapshots with overlapping spans are never installed at the same
//! time.
//!
//! A stream survives a broken connection and lost messages for [`STREAM_TIMEOUT`]. The sender repeats the offer with the
//! same id, the receiver names the next chunk that it needs, and the sender resumes from the same engine snapshot. A
//! receiver that has restarted gets the stream from the beginning.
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
//! part, unless their groups have a quorum without the receiver (`heirs`). Those send their own snapshots afterwards.
//!
//! The sender need not be a leader, because the receiver has no promise or accept in the new groups that it could
//! forget (I-3). A node that was removed from a group, and has forgotten its accepts, refuses snapshots from before the
//! removal (`removal`).

mod heirs;
mod install;
mod listener;
mod pace;
mod receive;
mod send;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use meridian_rpc::peer::{SnapshotPart, SnapshotVerdict};
use meridian_storage::StorageError;
use meridian_types::{GroupId, NodeId, Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::pace::Pace;
use crate::disk::Disk;
use crate::host::Host;
use crate::{Counters, NodeClock};

/// A stream is dropped after this much silence. Installing a large shard takes seconds.
const STREAM_TIMEOUT: Duration = Duration::from_secs(60);

/// An input of the task that sends a stream.
enum StreamEvent {
    Reply(SnapshotVerdict),
    /// The connection broke.
    PeerLost,
    /// No reply has come for a while, so an offer, a chunk or a reply may be lost.
    Silence,
}

/// Each kind of stream has its own places and its own queue, so that a voter never waits for paced copies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The receiver is read-only, as every new replica is at first.
    Copy,
    CatchUp,
}

struct Sending {
    to: NodeId,
    group: GroupId,
    kind: Kind,
    events: mpsc::UnboundedSender<StreamEvent>,
}

struct Receiving {
    from: NodeId,
    id: u64,
    main: SnapshotPart,
    /// The groups that were split off from `main`, and are installed with it.
    heirs: Vec<SnapshotPart>,
    /// The local replica's span when the offer was accepted.
    had: Option<Span>,
    /// The size for which the disk must have room twice.
    bytes: u64,
    next: u32,
    /// The monotonic time of the sender's last message.
    last_heard: Timestamp,
}

impl Receiving {
    fn groups(&self) -> Vec<(GroupId, Span)> {
        std::iter::once(&self.main).chain(&self.heirs).map(place_of).collect()
    }
}

/// The reservation of a running installation.
struct Claim {
    spans: Vec<Span>,
    /// The sender and the id of its stream; `None` for a replica that begins empty.
    stream: Option<(NodeId, u64)>,
    /// The size of the rows that it has yet to write.
    bytes: u64,
}

fn place_of(part: &SnapshotPart) -> (GroupId, Span) {
    (part.descriptor.group, part.descriptor.span.clone())
}

/// The handling of an offer or a chunk that has arrived.
type Arrival = Box<dyn FnOnce(&Arc<Snapshots>, &dyn Host) + Send>;

/// The snapshots that a node sends, receives and installs.
pub(crate) struct Snapshots {
    node: NodeId,
    disk: Arc<Disk>,
    clock: Arc<NodeClock>,
    counters: Arc<Counters>,
    next_id: AtomicU64,
    sending: Mutex<BTreeMap<u64, Sending>>,
    /// The streams that wait for one of those to end, by [`Kind`]. Locked after `sending`.
    queued: Mutex<[VecDeque<(GroupId, NodeId)>; 2]>,
    /// `None` while no job handles them.
    arrivals: Mutex<Option<VecDeque<Arrival>>>,
    /// Chunks are stored and discarded under this lock, so that two streams of a group cannot mix.
    receiving: Mutex<BTreeMap<GroupId, Receiving>>,
    /// The running installations.
    installing: Mutex<BTreeMap<GroupId, Claim>>,
    /// The groups whose last offer was too large for the disk, with its monotonic time.
    without_room: Mutex<BTreeMap<GroupId, Timestamp>>,
    /// When each unknown group was reported last, by the oscillator.
    reported: Mutex<BTreeMap<GroupId, u64>>,
    pace: Mutex<Pace>,
}

impl Snapshots {
    /// Ids must not repeat after a restart, so `seed` differs on each start.
    pub(crate) fn new(
        node: NodeId,
        seed: u64,
        disk: Arc<Disk>,
        clock: Arc<NodeClock>,
        counters: Arc<Counters>,
    ) -> Snapshots {
        Snapshots {
            node,
            disk,
            clock,
            counters,
            next_id: AtomicU64::new(seed << 20),
            sending: Mutex::default(),
            queued: Mutex::default(),
            arrivals: Mutex::default(),
            receiving: Mutex::default(),
            installing: Mutex::default(),
            without_room: Mutex::default(),
            reported: Mutex::default(),
            pace: Mutex::default(),
        }
    }

    /// Limits the copies for new replicas to so many bytes a second.
    pub(crate) fn limit_rate(&self, rate: u64) {
        self.pace.lock().rate = rate;
    }

    /// Tells the streams to a peer that the connection broke.
    pub(crate) fn peer_lost(&self, peer: NodeId) {
        self.queued.lock().iter_mut().for_each(|queue| queue.retain(|(_, to)| *to != peer));
        for stream in self.sending.lock().values().filter(|s| s.to == peer) {
            // The stream may have ended meanwhile.
            stream.events.send(StreamEvent::PeerLost).ok();
        }
    }

    pub(crate) fn stop(&self) {
        self.sending.lock().clear();
        self.receiving.lock().clear();
    }

    /// Runs `work` while no installation can begin, or not at all if one is under way. `drops_streams` ends the
    /// incoming streams first, for work that deletes their chunks.
    pub(crate) fn between(
        &self,
        drops_streams: bool,
        work: &dyn Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut receiving = self.receiving.lock();
        if self.is_installing() {
            return Ok(());
        }
        if drops_streams {
            std::mem::take(&mut *receiving)
                .into_keys()
                .try_for_each(|group| self.disk.discard_chunks(group))?;
        }
        work()
    }

    /// The number of replicas that can't catch up, because their snapshots do not fit on the disk.
    pub(crate) fn replicas_without_room(&self) -> usize {
        let (mut groups, now) = (self.without_room.lock(), self.clock.mono());
        groups.retain(|_, offered| now.since(*offered) < STREAM_TIMEOUT.into());
        groups.len()
    }

    pub(crate) fn is_installing(&self) -> bool {
        !self.installing.lock().is_empty()
    }
}
