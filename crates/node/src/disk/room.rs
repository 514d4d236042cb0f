//! A full disk: what a node still takes, and what it waits for.
//!
//! ```text
//!   this disk        leads                                       follows
//!   Ample            everything                                  everything
//!   Short            nothing, where a voter has more room;       everything
//!                    else what makes room
//!   Scarce           the same                                    everything
//!   Full             nothing that writes                         nothing that writes
//! ```
//! A group takes no new rows (it is *saving*) when its leader's disk is short of room, or when so many voters' disks are
//! scarce that those with room are no quorum. Then all that it logs makes room: dropped tables, deletions, the catalog. Every
//! beat tells the other nodes how much room there is.
//!
//! What meets a full disk all the same waits instead of failing: nothing was written and nothing is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use meridian_keys::{change_log, is_system_key};
use meridian_shard::{Request, Rewrite, Write};
use meridian_storage::{Family, Mutation, Room, Space, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{GroupId, NodeId, Span};
use parking_lot::Mutex;

/// How often a refused write is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// The disk is also looked at after so many bytes of log entries, or after one part of so many of a small one.
const LOOK_EVERY_BYTES: u64 = 16 << 20;
const LOOK_EVERY_PART: u64 = 128;

tunable! {
    /// Spans whose deleted rows are remembered one by one. Beyond it the last one grows.
    const DELETED_SPANS_MAX: usize = 64, small = 2;
}

/// Logs keep at most one part in so many of the disk. Their compactions need as much again, which the reserve must hold.
const LOG_PART: u64 = 32;

/// The groups that take no new rows while this node leads them.
#[derive(Debug, Default)]
pub(crate) enum Saving {
    #[default]
    None,
    /// These lack a quorum with room.
    Groups(BTreeSet<GroupId>),
    /// This node's disk is short of room.
    All,
}

/// What a node knows of room, here and elsewhere.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    /// Writes that wait.
    waiting: AtomicUsize,
    space: Mutex<Space>,
    /// A copy of whether `space` is full, for every step.
    is_full: AtomicBool,
    /// After so many bytes of log the disk is looked at again; zero while its size is not known.
    pub(crate) look_every: AtomicU64,
    /// A copy of whether `saving` has any.
    saves: AtomicBool,
    saving: Mutex<Saving>,
    /// What other nodes have room for, where that is not everything.
    peers: Mutex<BTreeMap<NodeId, Room>>,
    /// Where rows were deleted that may still take room.
    deleted: Mutex<Vec<Span>>,
    /// Chunks of a snapshot went, and their space is to be given back.
    pub(crate) discarded: AtomicBool,
}

/// True for requests that make the data grow. Those that end transactions do not, nor do those that make room: deletions with
/// their entries in the change log, and changes of the catalog.
pub(crate) fn adds_rows(request: &Request) -> bool {
    let is_row = |key: &[u8]| !is_system_key(key) && !change_log::contains(key);
    let adds = |writes: &[Write]| writes.iter().any(|w| w.value.is_some() && is_row(w.key.as_bytes()));
    match request {
        Request::Stage { writes, .. }
        | Request::Hide { writes, .. }
        | Request::Commit { writes, .. }
        | Request::Prepare { writes, .. }
        | Request::Decide { writes, .. }
        | Request::Fill { writes, .. } => adds(writes),
        Request::Rewrite { how: Rewrite::Ingest(versions), .. } => {
            versions.iter().any(|v| v.value.is_some() && is_row(v.key.as_bytes()))
        }
        Request::Rewrite { how: Rewrite::IngestFile { .. }, .. }
        | Request::FillFile { .. }
        | Request::OpenMark { .. }
        | Request::HideFile { .. } => true,
        _ => false,
    }
}

impl Rooms {
    /// True while some write waits for room.
    pub(crate) fn is_waited_for(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// The device as it was seen last.
    pub(crate) fn space(&self) -> Space {
        *self.space.lock()
    }

    /// What the node has room for.
    pub(crate) fn room(&self) -> Room {
        self.space.lock().room
    }

    pub(crate) fn set_space(&self, space: Space) {
        self.look_every.store(LOOK_EVERY_BYTES.min(space.total / LOOK_EVERY_PART), Ordering::Relaxed);
        self.is_full.store(space.room == Room::Full, Ordering::Relaxed);
        let before = std::mem::replace(&mut *self.space.lock(), space).room;
        if before != space.room {
            let (free, total) = (space.free, space.total);
            match space.room {
                Room::Ample => tracing::info!(free, total, "the disk has room again"),
                Room::Short => {
                    tracing::warn!(
                        free,
                        total,
                        "the disk is nearly full: this node gives its leadership away"
                    );
                }
                Room::Scarce | Room::Full => {
                    tracing::error!(free, total, room = ?space.room, "the disk is full: only what makes room is stored");
                }
            }
        }
    }

    /// True while a group that is led from here takes no new rows.
    pub(crate) fn is_saving(&self, group: GroupId) -> bool {
        self.saves.load(Ordering::Relaxed)
            && match &*self.saving.lock() {
                Saving::None => false,
                Saving::Groups(groups) => groups.contains(&group),
                Saving::All => true,
            }
    }

    pub(crate) fn set_saving(&self, saving: Saving) {
        self.saves.store(!matches!(saving, Saving::None), Ordering::Relaxed);
        *self.saving.lock() = saving;
    }

    /// The bytes that all logs together may keep: `wanted`, or less on a small disk.
    pub(crate) fn log_bytes(&self, wanted: usize) -> usize {
        match self.space().total {
            0 => wanted,
            total => wanted.min(usize::try_from(total / LOG_PART).unwrap_or(usize::MAX)),
        }
    }

    /// Takes in what another node says.
    pub(crate) fn hear(&self, from: NodeId, room: Room) {
        let mut peers = self.peers.lock();
        if room == Room::Ample {
            peers.remove(&from);
        } else {
            peers.insert(from, room);
        }
    }

    /// What another node has room for, as far as is known.
    pub(crate) fn of_peer(&self, node: NodeId) -> Room {
        self.peers.lock().get(&node).copied().unwrap_or_default()
    }

    /// True when some other node's disk is full, or nearly.
    pub(crate) fn is_scarce_elsewhere(&self) -> bool {
        self.peers.lock().values().any(|room| *room >= Room::Scarce)
    }

    /// True where entries that leaders send are stored. A voter that refused them earlier would lag behind, and miss that what
    /// fills its disk was dropped.
    pub(crate) fn takes_entries(&self) -> bool {
        !self.is_full.load(Ordering::Relaxed)
    }

    /// True where a snapshot of about so many bytes may come: it is there twice while it is put in place, beside what it
    /// replaces. One that would take the last room would stop the node instead of bringing it forward.
    pub(crate) fn holds_snapshot(&self, bytes: u64) -> bool {
        let space = self.space();
        space.room < Room::Scarce && (space.total == 0 || bytes.saturating_mul(2) <= space.free)
    }

    /// Remembers what a batch leaves to be reclaimed.
    pub(crate) fn note_deletions(&self, batch: &WriteBatch) {
        if !batch.deletes_rows() {
            return;
        }
        for mutation in batch.mutations() {
            if let Mutation::DeleteSpan { family: Family::Data, span } = mutation
                && !span.is_empty()
            {
                self.note_deleted(span);
            }
        }
    }

    /// Remembers that all rows of a span were deleted.
    pub(crate) fn note_deleted(&self, span: &Span) {
        let mut deleted = self.deleted.lock();
        if deleted.iter().any(|known| known.contains_span(span)) {
            return;
        }
        if !DELETED_SPANS_MAX.is_reached_by(deleted.len()) {
            return deleted.push(span.clone());
        }
        let last = deleted.last_mut().expect("the list is full");
        last.start = last.start.clone().min(span.start.clone());
        last.end = match (last.end.take(), &span.end) {
            (Some(a), Some(b)) => Some(a.max(b.clone())),
            _ => None,
        };
    }

    /// The spans whose deleted rows may still take room.
    pub(crate) fn take_deleted(&self) -> Vec<Span> {
        std::mem::take(&mut *self.deleted.lock())
    }

    /// Writes, again and again while the disk is full, until `stopped`. The thread that calls has nothing else to do.
    pub(crate) fn wait(
        &self,
        stopped: impl Fn() -> bool,
        write: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut waited = false;
        loop {
            let written = write();
            match &written {
                Err(error @ StorageError::NoSpace { .. }) if !stopped() => {
                    if !waited {
                        tracing::error!(%error, "the disk is full: writes wait");
                        self.waiting.fetch_add(1, Ordering::Relaxed);
                    }
                    waited = true;
                    std::thread::sleep(RETRY);
                }
                _ => {
                    if waited {
                        self.waiting.fetch_sub(1, Ordering::Relaxed);
                    }
                    return written;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use meridian_keys::SystemKey;
    use meridian_types::{Key, Timestamp};

    use super::*;

    #[test]
    fn deletions_and_the_catalog_add_no_rows() {
        let fill = |key: Key, value: Option<&'static [u8]>| Request::Fill {
            at: Timestamp::ZERO,
            until: Timestamp::ZERO,
            writes: vec![Write { key, value: value.map(Bytes::from_static) }],
        };
        let row = || Key::copy_from(b"\x20row");
        assert!(adds_rows(&fill(row(), Some(b"v"))));
        assert!(!adds_rows(&fill(row(), None)));
        assert!(!adds_rows(&fill(SystemKey::Node(NodeId::new(1)).encode(), Some(b"v"))));
    }

    #[test]
    fn a_snapshot_comes_where_it_fits_twice() {
        let rooms = Rooms::default();
        assert!(rooms.holds_snapshot(u64::MAX), "the device does not say");
        rooms.set_space(Space { free: 100, total: 1_000, room: Room::Short });
        assert_eq!([0, 50, 51].map(|bytes| rooms.holds_snapshot(bytes)), [true, true, false]);
        rooms.set_space(Space { free: 100, total: 1_000, room: Room::Scarce });
        assert!(!rooms.holds_snapshot(0));
    }

    #[test]
    fn deleted_spans_are_remembered_and_grow_together() {
        let rooms = Rooms::default();
        let span = |a: u8, b: u8| Span::new(Key::copy_from(&[a]), Some(Key::copy_from(&[b])));
        rooms.note_deleted(&span(1, 9));
        rooms.note_deleted(&span(2, 3));
        assert_eq!(rooms.take_deleted(), [span(1, 9)]);
        (0..70).for_each(|i| rooms.note_deleted(&span(3 * i, 3 * i + 2)));
        let found = rooms.take_deleted();
        assert_eq!(found.len(), DELETED_SPANS_MAX.get());
        assert_eq!(found[DELETED_SPANS_MAX.get() - 1], span(189, 209), "the last one covers the rest");
        assert!(rooms.take_deleted().is_empty());
    }
}
