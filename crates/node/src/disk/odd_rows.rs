//! The mark of a replica that a scrub has found odd, and the copy of its rows.
//!
//! ```text
//!   verdict --> mark, and a pending copy --> chunks --> complete copy --> snapshot or removal: rows and mark go
//!               (synced)                                (synced)          the copy stays until an operator drops it
//! ```
//! The mark lies among the group's state, so it goes in one batch with the rows. The copy lies among the node's own
//! records in the data engine, which encrypts it like all rows (K-2).
//!
//! Invariant (I-13): no snapshot or removal erases the rows of a group that has a pending copy. The minority may be right.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use meridian_keys::{local, version};
use meridian_rpc::peer::SnapshotRow;
use meridian_storage::{Durability, Engine, Family, Reader, Room, StorageError, WriteBatch};
use meridian_types::{GroupId, Key, NodeId, Span, Timestamp};
use parking_lot::Mutex;

use super::snapshot_rows::{Chunks, decode_rows, encode_rows, erasure_of, erasure_row};
use super::timing::Operation;
use super::{Disk, groups};

/// The rows of a replica as they were when a scrub found it odd.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OddCopy {
    /// The shard.
    pub group: GroupId,
    /// The time of the verdict, which tells the copies of one shard apart.
    pub found: Timestamp,
    /// Zero while the copy is pending, and the rows are still in the replica.
    pub chunks: u32,
    /// `None` if the record is lost. A pending copy always has one.
    span: Option<Span>,
}

/// One version of a kept row. Those of a row come newest first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OddVersion {
    /// The row's key.
    pub key: Key,
    /// The version's timestamp.
    pub at: Timestamp,
    /// A load wrote it hidden, and may not have committed.
    pub is_of_load: bool,
    /// `None` for a deletion.
    pub value: Option<Bytes>,
}

impl OddVersion {
    /// A record that makes no sense is given as it is stored.
    fn of(row: &SnapshotRow) -> OddVersion {
        let name = version::split(&row.key).and_then(|(prefix, at)| Ok((version::user_key(prefix)?, at)));
        let (key, at) = name.unwrap_or_else(|_| (Key::new(row.key.clone()), Timestamp::ZERO));
        let (mark, value) =
            meridian_mvcc::split_stored(&row.value, &row.key).unwrap_or((None, Some(&row.value[..])));
        OddVersion { key, at, is_of_load: mark.is_some(), value: value.map(Bytes::copy_from_slice) }
    }
}

impl OddCopy {
    /// True until all rows are copied.
    pub fn is_pending(&self) -> bool {
        self.chunks == 0
    }

    /// True if a bad block has taken the copy's record. Its last rows may then be missing.
    pub fn is_damaged(&self) -> bool {
        self.span.is_none()
    }

    /// The versions of one chunk. The other chunks can be read even if this one fails.
    pub fn read(&self, data: &dyn Reader, chunk: u32) -> Result<Vec<OddVersion>, StorageError> {
        let stored = data.get(Family::Node, &local::odd_chunk(self.group, self.found, chunk))?;
        let rows = stored.and_then(|stored| decode_rows(&stored)).ok_or_else(malformed)?;
        Ok(rows.iter().map(OddVersion::of).collect())
    }

    /// `span` is the shard's.
    fn put(&self, span: &Span, batch: &mut WriteBatch) {
        let span = encode_rows(&[erasure_row(&(self.group, span.clone()))]);
        let record = [&self.chunks.to_be_bytes()[..], &span[..]].concat();
        batch.put(Family::Node, local::odd_copy(self.group, self.found), record);
    }

    fn decode(group: GroupId, found: Timestamp, record: &[u8]) -> Option<OddCopy> {
        let (chunks, span) = record.split_first_chunk()?;
        let (_, span) = erasure_of(decode_rows(span)?.pop()?)?;
        Some(OddCopy { group, found, chunks: u32::from_be_bytes(*chunks), span: Some(span) })
    }

    fn delete_chunks(&self, batch: &mut WriteBatch) {
        batch.delete_span(Family::Node, local::odd_chunks(self.group, self.found));
    }

    fn delete(&self, batch: &mut WriteBatch) {
        self.delete_chunks(batch);
        batch.delete(Family::Node, local::odd_copy(self.group, self.found));
    }
}

fn malformed() -> StorageError {
    StorageError::Corruption { detail: "the kept rows of an odd replica".to_owned() }
}

/// The copies in a data engine, by group and time. Those whose records are lost are found by their chunks.
pub fn copies(data: &dyn Reader) -> Result<Vec<OddCopy>, StorageError> {
    let (mut cursor, mut copies) = (data.cursor(Family::Node, &local::odd_copies()), BTreeMap::new());
    let mut more = cursor.first()?;
    while more {
        let (group, found) = local::decode_odd_copy(cursor.key()).map_err(|_| malformed())?;
        copies.extend(OddCopy::decode(group, found, cursor.value()).map(|copy| ((group, found), copy)));
        more = cursor.next()?;
    }
    let mut cursor = data.cursor(Family::Node, &local::all_odd_chunks());
    let mut more = cursor.last()?;
    while more {
        let (group, found, last) = local::decode_odd_chunk(cursor.key()).map_err(|_| malformed())?;
        copies.entry((group, found)).or_insert(OddCopy { group, found, chunks: last + 1, span: None });
        more = cursor.seek_before(&local::odd_chunk(group, found, 0))?;
    }
    Ok(copies.into_values().collect())
}

/// Deletes the complete copies of a stopped node.
pub fn drop_copies(data: &dyn Engine) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    copies(data)?.iter().filter(|copy| !copy.is_pending()).for_each(|copy| copy.delete(&mut batch));
    data.write(batch, Durability::Synced)?;
    data.reclaim(Family::Node, &Span::ALL);
    Ok(())
}

/// Withdraws the verdicts on the replicas of a stopped node, so that they serve their rows again. Complete copies stay.
pub fn trust_replicas(data: &dyn Engine) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    copies(data)?.iter().filter(|copy| copy.is_pending()).for_each(|copy| copy.delete(&mut batch));
    groups(data, Family::State)?.into_iter().for_each(|group| batch.delete(Family::State, local::odd(group)));
    data.write(batch, Durability::Synced)
}

/// True if `node`'s replica of a group is marked. A mark names its node, because release 0.5 does not know it, and
/// sends it along in snapshots.
pub(crate) fn is_marked(data: &dyn Reader, group: GroupId, node: NodeId) -> Result<bool, StorageError> {
    Ok(data.get(Family::State, &local::odd(group))?.is_some_and(|mark| mark[..] == node.get().to_be_bytes()))
}

/// The copies of a running node.
#[derive(Default)]
pub(super) struct OddCopies {
    /// Locked while a copy is written, so that a removal cannot erase the rows under a snapshot's copying.
    all: Mutex<Vec<OddCopy>>,
    /// The length of `all`, for callers that must not wait.
    count: AtomicUsize,
    /// The list could not be read at the start, so there may be further copies.
    is_unreadable: AtomicBool,
}

impl Disk {
    /// Reads the list of copies, at the start.
    pub(crate) fn load_odd_copies(&self) -> Result<(), StorageError> {
        let _timed = self.enter(Operation::Background);
        let all = match copies(self.fence.unfenced()) {
            Err(error @ (StorageError::Damaged { .. } | StorageError::Corruption { .. })) => {
                tracing::error!(%error, "the list of the kept rows of odd replicas can't be read");
                self.odd.is_unreadable.store(true, Ordering::Relaxed);
                Vec::new()
            }
            all => all?,
        };
        self.odd.count.store(all.len(), Ordering::Relaxed);
        *self.odd.all.lock() = all;
        Ok(())
    }

    /// The number of copies, pending or complete. A list that can't be read counts as one, so that the alert lasts.
    pub(crate) fn odd_copies(&self) -> usize {
        self.odd.count.load(Ordering::Relaxed) + usize::from(self.odd.is_unreadable.load(Ordering::Relaxed))
    }

    /// Gives a marked replica a pending copy, if a bad block has taken the record of its own. `found` must be the same
    /// at each start, so that the chunks of an interrupted attempt are replaced.
    pub(crate) fn expect_odd_copy(&self, group: GroupId, span: &Span, found: Timestamp) {
        let mut all = self.odd.all.lock();
        if all.iter().any(|copy| copy.group == group && !copy.is_damaged()) {
            return;
        }
        all.retain(|copy| (copy.group, copy.found) != (group, found));
        all.push(OddCopy { group, found, chunks: 0, span: Some(span.clone()) });
        self.odd.count.store(all.len(), Ordering::Relaxed);
    }

    /// Stores a scrub's verdict on `node`'s replica, durably.
    pub(crate) fn mark_odd(
        &self,
        node: NodeId,
        group: GroupId,
        span: &Span,
        found: Timestamp,
    ) -> Result<(), StorageError> {
        let (mut all, mut batch) = (self.odd.all.lock(), WriteBatch::new());
        let known = all.iter().position(|copy| copy.group == group && copy.is_pending());
        let found = known.map_or(found, |at| all[at].found);
        let copy = OddCopy { group, found, chunks: 0, span: Some(span.clone()) };
        copy.put(span, &mut batch);
        batch.put(Family::State, local::odd(group), node.get().to_be_bytes().to_vec());
        self.write_data(&batch, Durability::Synced)?;
        match known {
            Some(at) => all[at] = copy,
            None => all.push(copy),
        }
        self.odd.count.store(all.len(), Ordering::Relaxed);
        Ok(())
    }

    /// Completes a group's pending copy, if it has one. Returns `false` if the node stops first. After an error the copy
    /// is still pending, and takes no room.
    pub(crate) fn keep_odd_rows(
        &self,
        group: GroupId,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<bool, StorageError> {
        let mut all = self.odd.all.lock();
        let Some(copy) = all.iter_mut().find(|copy| copy.group == group && copy.is_pending()) else {
            return Ok(true);
        };
        let _timed = self.enter(Operation::Background);
        // A crash may have left some chunks.
        let mut clear = WriteBatch::new();
        copy.delete_chunks(&mut clear);
        self.write_data(&clear, Durability::Buffered)?;
        match self.write_odd_copy(copy, is_stopped) {
            Ok(None) => Ok(false),
            Ok(Some(complete)) => {
                *copy = complete;
                tracing::warn!(group = group.get(), "the rows of an odd replica are kept for an operator");
                Ok(true)
            }
            Err(error) => {
                self.write_data(&clear, Durability::Buffered)?;
                self.rooms.discarded.store(true, Ordering::Release);
                Err(error)
            }
        }
    }

    fn write_odd_copy(
        &self,
        pending: &OddCopy,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Option<OddCopy>, StorageError> {
        let span = pending.span.as_ref().expect("a pending copy has a span");
        let bytes = self.bytes_in(&version::versions_in(span));
        let no_room = || StorageError::NoSpace { detail: format!("the rows take about {bytes} bytes") };
        let space = self.rooms.space();
        if space.total > 0 && bytes > space.free {
            return Err(no_room());
        }
        // Without the fence, so that the rest of a hole is kept too.
        let (mut chunks, mut copy) = (Chunks::of_versions(self.fence.unfenced(), span), pending.clone());
        while let Some((rows, is_last)) = chunks.next()? {
            if is_stopped() {
                return Ok(None);
            }
            if self.rooms.room() >= Room::Scarce {
                return Err(no_room());
            }
            let mut batch = WriteBatch::new();
            batch.put(
                Family::Node,
                local::odd_chunk(copy.group, copy.found, copy.chunks),
                encode_rows(&rows),
            );
            copy.chunks += 1;
            if is_last {
                copy.put(span, &mut batch);
            }
            self.write_data(&batch, if is_last { Durability::Synced } else { Durability::Buffered })?;
        }
        assert!(!copy.is_pending(), "even an empty span has a last chunk");
        Ok(Some(copy))
    }
}
