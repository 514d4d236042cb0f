//! Rows of groups in the data engine: reading them out, and putting a received set in their place.
//!
//! A received snapshot is first kept aside, chunk by chunk; then a mark says that it is complete; then the group's rows
//! are erased and the chunks put in their place; then mark and chunks go. Batches become durable in order, so after a
//! crash either the mark is missing, and the chunks are dropped with the old rows intact, or it is there, and the rest
//! is done again. The log is not touched, so no promise is forgotten.
//!
//! ```text
//!   chunk* -> mark -> erase, chunk rows* -> sync
//!   ^ crash: drop     ^ crash: do again
//! ```
//! Versions go in as sorted files. Where nothing was in their place, no compaction has to write them again.
//!
//! The chunks are read back before the old rows go, and the descriptors are written last. So a bad block among chunks
//! or marks leaves the old replica or none, and never a part of one.

use bytes::{Buf, BufMut, Bytes};
use meridian_keys::{local, version};
use meridian_mvcc::erase_span;
use meridian_rpc::peer::SnapshotRow;
use meridian_storage::{Durability, Engine, Family, Reader, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{GroupId, Key, Span};

tunable! {
    /// Bytes of one chunk, about.
    pub(crate) const CHUNK_BYTES: usize = 256 << 10, small = 1 << 10;

    /// Bytes of versions that make one sorted file. What is left at an end is written as it is, unless that is much,
    /// too.
    const FILE_BYTES: usize = 32 << 20, small = 4 << 10;
    const FILE_BYTES_MIN: usize = 1 << 20, small = 256;
}

/// Writes a batch. It may wait for room: what was begun can't be left halfway.
type Writer<'a> = &'a dyn Fn(&WriteBatch) -> Result<(), StorageError>;

/// Where a group's rows are.
fn parts(group: GroupId, span: &Span) -> [(Family, Span); 4] {
    let own = local::group_span(group);
    let data = (Family::Data, version::versions_in(span));
    [(Family::State, own.clone()), (Family::Staged, own.clone()), (Family::Files, own), data]
}

/// Where a chunk begins.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    /// The part it is in; beyond the last one at the end.
    part: usize,
    /// Where to go on in that part.
    from: Option<Vec<u8>>,
}

/// What a snapshot has of a group.
pub(crate) enum Contents {
    /// All its rows.
    Rows(GroupId, Span),
    /// These.
    Given(Vec<SnapshotRow>),
}

/// All rows of some groups, in chunks.
pub(crate) struct Chunks<'a> {
    reader: &'a dyn Reader,
    parts: Vec<(Family, Span)>,
    /// They come last.
    given: Vec<SnapshotRow>,
    /// Where the next one begins. The same place gives the same chunk.
    pub(crate) at: Place,
}

impl<'a> Chunks<'a> {
    pub(crate) fn new(reader: &'a dyn Reader, contents: Vec<Contents>) -> Self {
        let mut chunks = Chunks { reader, parts: Vec::new(), given: Vec::new(), at: Place::default() };
        for group in contents {
            match group {
                Contents::Rows(group, span) => chunks.parts.extend(parts(group, &span)),
                Contents::Given(rows) => chunks.given.extend(rows),
            }
        }
        chunks
    }

    /// Only the versions of a span.
    pub(super) fn of_versions(reader: &'a dyn Reader, span: &Span) -> Self {
        let parts = vec![(Family::Data, version::versions_in(span))];
        Chunks { reader, parts, given: Vec::new(), at: Place::default() }
    }

    /// The next one, and whether it is the last, which may be empty; `None` after that.
    pub(crate) fn next(&mut self) -> Result<Option<(Vec<SnapshotRow>, bool)>, StorageError> {
        if self.at.part > self.parts.len() {
            return Ok(None);
        }
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some((family, part)) = self.parts.get(self.at.part) {
            let mut cursor = self.reader.cursor(*family, part);
            let mut more = match self.at.from.take() {
                Some(from) => cursor.seek(&from)?,
                None => cursor.first()?,
            };
            while more {
                let (key, value) =
                    (Bytes::copy_from_slice(cursor.key()), Bytes::copy_from_slice(cursor.value()));
                if bytes > 0 && CHUNK_BYTES.is_exceeded_by(bytes + key.len() + value.len()) {
                    self.at.from = Some(key.to_vec());
                    return Ok(Some((rows, false)));
                }
                bytes += key.len() + value.len();
                rows.push(SnapshotRow { family: *family as u32, key, value });
                more = cursor.next()?;
            }
            self.at.part += 1;
        }
        self.at.part += 1;
        rows.extend(self.given.iter().cloned());
        Ok(Some((rows, true)))
    }
}

/// Drops what was received of a snapshot so far.
pub(crate) fn discard(engine: &dyn Engine, group: GroupId) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    batch.delete_span(Family::Node, local::snapshot_chunks(group));
    engine.write(batch, Durability::Buffered)
}

/// Keeps one chunk aside.
pub(crate) fn keep_chunk(
    engine: &dyn Engine,
    group: GroupId,
    sequence: u32,
    rows: &[SnapshotRow],
) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    batch.put(Family::Node, local::snapshot_chunk(group, sequence), encode_rows(rows));
    engine.write(batch, Durability::Buffered)
}

/// The number of a group's chunks. `None` if one is damaged or missing.
pub(crate) fn count_chunks(engine: &dyn Engine, group: GroupId) -> Result<Option<u32>, StorageError> {
    let mut cursor = engine.cursor(Family::Node, &local::snapshot_chunks(group));
    let (mut count, mut moved) = (0, cursor.first());
    loop {
        match moved {
            Ok(false) => return Ok(Some(count)),
            Ok(true)
                if cursor.key() == local::snapshot_chunk(group, count)
                    && checked(cursor.value()).is_some() => {}
            Ok(true) | Err(StorageError::Damaged { .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
        (count, moved) = (count + 1, cursor.next());
    }
}

/// What makes room for a snapshot: all that a group has in a span. Its mark keeps one row for each.
pub(super) fn erasure_row((group, span): &(GroupId, Span)) -> SnapshotRow {
    let mut key = group.get().to_be_bytes().to_vec();
    key.extend_from_slice(span.start.as_bytes());
    SnapshotRow {
        family: u32::from(span.end.is_some()),
        key: key.into(),
        value: span.end.clone().map(Key::into_bytes).unwrap_or_default(),
    }
}

pub(super) fn erasure_of(row: SnapshotRow) -> Option<(GroupId, Span)> {
    let (group, start) = row.key.split_first_chunk::<8>()?;
    let span = Span::new(Key::copy_from(start), (row.family == 1).then(|| Key::new(row.value)));
    Some((GroupId::new(u64::from_be_bytes(*group)), span))
}

/// Puts the chunks in the place of what is in `erase`. The caller syncs the engine.
pub(crate) fn install(
    engine: &dyn Engine,
    group: GroupId,
    erase: &[(GroupId, Span)],
    write: Writer<'_>,
) -> Result<(), StorageError> {
    let rows: Vec<SnapshotRow> = erase.iter().map(erasure_row).collect();
    let mut batch = WriteBatch::new();
    batch.put(Family::Node, local::snapshot_complete(group), encode_rows(&rows));
    write(&batch)?;
    put_in_place(engine, group, erase, write)
}

fn put_in_place(
    engine: &dyn Engine,
    group: GroupId,
    erase: &[(GroupId, Span)],
    write: Writer<'_>,
) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    for (group, span) in erase {
        batch.delete_span(Family::State, local::group_span(*group));
        batch.delete_span(Family::Staged, local::group_span(*group));
        batch.delete_span(Family::Files, local::group_span(*group));
        // Files would come to lie above the deletion, and be merged with it.
        match meridian_mvcc::is_empty(engine, span) {
            Ok(true) => {}
            Ok(false) | Err(StorageError::Damaged { .. }) => erase_span(&mut batch, span),
            Err(error) => return Err(error),
        }
    }
    write(&batch)?;
    let mut cursor = engine.cursor(Family::Node, &local::snapshot_chunks(group));
    let (mut versions, mut last) = (Versions::default(), WriteBatch::new());
    let mut more = cursor.first()?;
    while more {
        let mut batch = WriteBatch::new();
        for row in decode_rows(cursor.value()).ok_or_else(|| corrupt(cursor.key()))? {
            match family_of(row.family).ok_or_else(|| corrupt(cursor.key()))? {
                Family::Data => versions.push(row, engine, write)?,
                // Release 0.5 sends its own mark along, which could come back to its node.
                Family::State if erase.iter().any(|(group, _)| row.key == local::odd(*group)) => {}
                Family::State if erase.iter().any(|(group, _)| row.key == local::descriptor(*group)) => {
                    last.put(Family::State, row.key, row.value);
                }
                family => batch.put(family, row.key, row.value),
            }
        }
        if !batch.is_empty() {
            write(&batch)?;
        }
        more = cursor.next()?;
    }
    drop(cursor);
    versions.write(engine, write)?;
    last.delete_span(Family::Node, local::snapshot_chunks(group));
    last.delete(Family::Node, local::snapshot_complete(group));
    write(&last)
}

/// Versions that are not in place yet, in ascending order.
#[derive(Default)]
struct Versions {
    rows: Vec<SnapshotRow>,
    bytes: usize,
}

impl Versions {
    fn push(&mut self, row: SnapshotRow, engine: &dyn Engine, write: Writer<'_>) -> Result<(), StorageError> {
        // Groups come in no order.
        if FILE_BYTES.is_reached_by(self.bytes) || self.rows.last().is_some_and(|last| last.key >= row.key) {
            std::mem::take(self).write(engine, write)?;
        }
        self.bytes += row.key.len() + row.value.len();
        self.rows.push(row);
        Ok(())
    }

    fn write(self, engine: &dyn Engine, write: Writer<'_>) -> Result<(), StorageError> {
        let mut batch = WriteBatch::new();
        match self.file(engine)? {
            Some((versions, file)) => batch.ingest(versions, file),
            None => self.rows.into_iter().for_each(|row| batch.put(Family::Data, row.key, row.value)),
        }
        write(&batch)
    }

    /// `None` where they are few, or there is no room to make one.
    fn file(&self, engine: &dyn Engine) -> Result<Option<(Span, Bytes)>, StorageError> {
        let [first, .., last] = &self.rows[..] else { return Ok(None) };
        if !FILE_BYTES_MIN.is_reached_by(self.bytes) {
            return Ok(None);
        }
        let start = version::row_prefix(&first.key).unwrap_or(&first.key);
        let span = Span::new(Key::copy_from(start), Some(Key::copy_from(&last.key).next()));
        let mut rows = self.rows.iter();
        let made = engine.sorted_file(usize::MAX, &mut |key, value| {
            let Some(row) = rows.next() else { return false };
            key.extend_from_slice(&row.key);
            value.extend_from_slice(&row.value);
            true
        });
        match made {
            Err(StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) => Ok(None),
            made => Ok(Some((span, made?))),
        }
    }
}

/// Finishes or drops what a crash left unfinished.
pub(crate) fn recover(engine: &dyn Engine) -> Result<(), StorageError> {
    let mut complete = Vec::new();
    let mut cursor = engine.cursor(Family::Node, &local::snapshots_complete());
    let mut moved = cursor.first();
    while !matches!(moved, Ok(false) | Err(StorageError::Damaged { .. })) {
        moved?;
        let key = cursor.key();
        let group = local::decode_snapshot_complete(key).map_err(|_| corrupt(key))?;
        let rows = decode_rows(cursor.value()).ok_or_else(|| corrupt(key))?;
        complete.push((group, rows));
        moved = cursor.next();
    }
    drop(cursor);
    for (group, rows) in complete {
        let erase: Option<Vec<_>> = rows.into_iter().map(erasure_of).collect();
        let erase = erase.ok_or_else(|| corrupt(&local::snapshot_complete(group)))?;
        if count_chunks(engine, group)?.is_none_or(|count| count == 0) {
            tracing::warn!(group = group.get(), "an interrupted snapshot is damaged, and is dropped");
            continue;
        }
        tracing::info!(group = group.get(), "an interrupted snapshot is installed");
        put_in_place(engine, group, &erase, &|batch| engine.write_kept(batch, Durability::Buffered))?;
        engine.sync()?;
    }
    let mut batch = WriteBatch::new();
    batch.delete_span(Family::Node, local::all_snapshot_chunks());
    batch.delete_span(Family::Node, local::snapshots_complete());
    engine.write(batch, Durability::Buffered)
}

/// True for what may be part of a snapshot of these groups.
pub(crate) fn are_sound(rows: &[SnapshotRow], groups: &[(GroupId, Span)]) -> bool {
    let parts: Vec<_> = groups.iter().flat_map(|(group, span)| parts(*group, span)).collect();
    rows.iter().all(|row| parts.iter().any(|(f, part)| *f as u32 == row.family && part.contains(&row.key)))
}

fn family_of(ordinal: u32) -> Option<Family> {
    Family::ALL.into_iter().find(|f| *f as u32 == ordinal)
}

fn corrupt(key: &[u8]) -> StorageError {
    StorageError::Corruption { detail: format!("snapshot chunk at {}", key.escape_ascii()) }
}

/// `crc32c` of the rest, then per row: family, lengths, key, value. Little-endian.
pub(super) fn encode_rows(rows: &[SnapshotRow]) -> Bytes {
    let size = rows.iter().map(|r| 9 + r.key.len() + r.value.len()).sum::<usize>();
    let mut out = Vec::with_capacity(4 + size);
    out.put_u32_le(0);
    for row in rows {
        out.put_u8(u8::try_from(row.family).expect("families are few"));
        out.put_u32_le(u32::try_from(row.key.len()).expect("a key fits into 4 GiB"));
        out.put_u32_le(u32::try_from(row.value.len()).expect("a value fits into 4 GiB"));
        out.put_slice(&row.key);
        out.put_slice(&row.value);
    }
    let sum = crc32c::crc32c(&out[4..]);
    out[..4].copy_from_slice(&sum.to_le_bytes());
    out.into()
}

/// The bytes behind the checksum, if it fits them.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (sum, body) = bytes.split_first_chunk::<4>()?;
    (u32::from_le_bytes(*sum) == crc32c::crc32c(body)).then_some(body)
}

pub(super) fn decode_rows(bytes: &[u8]) -> Option<Vec<SnapshotRow>> {
    let mut rest = Bytes::copy_from_slice(checked(bytes)?);
    let mut rows = Vec::new();
    while rest.has_remaining() {
        if rest.remaining() < 9 {
            return None;
        }
        let family = u32::from(rest.get_u8());
        let (key_len, value_len) = (rest.get_u32_le() as usize, rest.get_u32_le() as usize);
        if rest.remaining() < key_len + value_len {
            return None;
        }
        rows.push(SnapshotRow { family, key: rest.split_to(key_len), value: rest.split_to(value_len) });
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use meridian_mvcc::{get, put_version};
    use meridian_storage::{CrashPoint, MemoryEngine, Mutation};
    use meridian_types::Timestamp;

    use super::*;

    const GROUP: GroupId = GroupId::new(4);

    fn span() -> Span {
        Span::new(Key::copy_from(b"b"), Some(Key::copy_from(b"m")))
    }

    fn engine(value: &[u8]) -> MemoryEngine {
        let engine = MemoryEngine::new();
        let mut batch = WriteBatch::new();
        batch.put(Family::State, local::applied(GROUP), Bytes::copy_from_slice(value));
        batch.put(Family::State, local::applied(GroupId::new(5)), Bytes::from_static(b"other"));
        for key in ["a", "b", "c", "m"] {
            put_version(&mut batch, key.as_bytes(), Timestamp::from_nanos(5), value);
        }
        engine.write(batch, Durability::Synced).unwrap();
        engine
    }

    fn value(engine: &MemoryEngine, key: &str) -> Option<Bytes> {
        get(engine, key.as_bytes(), Timestamp::MAX).unwrap().map(|(_, v)| v)
    }

    fn copy(from: &MemoryEngine, to: &MemoryEngine) -> u32 {
        let mut sequence = 0;
        let groups = [(GROUP, span())];
        let mut chunks = Chunks::new(from, vec![Contents::Rows(GROUP, span())]);
        while let Some((rows, last)) = chunks.next().unwrap() {
            assert!(are_sound(&rows, &groups));
            keep_chunk(to, GROUP, sequence, &rows).unwrap();
            sequence += 1;
            assert_eq!(last, chunks.at.part > chunks.parts.len());
        }
        sequence
    }

    #[test]
    fn a_snapshot_replaces_the_span_and_the_state_of_its_group_alone() {
        let (from, to) = (engine(b"new"), engine(b"old"));
        let mut batch = WriteBatch::new();
        put_version(&mut batch, b"d", Timestamp::from_nanos(5), b"gone");
        to.write(batch, Durability::Synced).unwrap();
        copy(&from, &to);
        install(&to, GROUP, &[(GROUP, span())], &|b| to.write_kept(b, Durability::Buffered)).unwrap();
        let found: Vec<_> = ["a", "b", "c", "d", "m"].iter().map(|k| value(&to, k)).collect();
        let expect = |s: &'static str| Some(Bytes::from_static(s.as_bytes()));
        assert_eq!(found, [expect("old"), expect("new"), expect("new"), None, expect("old")]);
        assert_eq!(to.get(Family::State, &local::applied(GROUP)).unwrap(), expect("new"));
        assert_eq!(to.get(Family::State, &local::applied(GroupId::new(5))).unwrap(), expect("other"));
    }

    #[test]
    fn many_versions_go_in_as_files_and_an_empty_span_is_not_erased() {
        let large = vec![7; FILE_BYTES_MIN.get()];
        let (from, to) = (engine(&large), MemoryEngine::new());
        copy(&from, &to);
        let files = std::cell::Cell::new(0);
        let write = |batch: &WriteBatch| {
            assert!(!batch.deletes_rows());
            files.set(files.get() + usize::from(matches!(batch.mutations(), [Mutation::Ingest { .. }])));
            to.write_kept(batch, Durability::Buffered)
        };
        install(&to, GROUP, &[(GROUP, span())], &write).unwrap();
        assert_eq!(files.get(), 1);
        assert_eq!(
            ["a", "b", "c"].map(|key| value(&to, key).is_some_and(|v| v == large)),
            [false, true, true]
        );
    }

    /// Whatever prefix of the batches survives, recovery finds the old rows or the new ones, never a mixture.
    #[test]
    fn a_crash_anywhere_leaves_the_old_rows_or_the_new_ones() {
        let from = engine(b"new");
        let mut seen = [0, 0];
        for surviving_batches in 0..8 {
            let to = engine(b"old");
            copy(&from, &to);
            install(&to, GROUP, &[(GROUP, span())], &|b| to.write_kept(b, Durability::Buffered)).unwrap();
            let to = to.crash(CrashPoint { surviving_batches });
            recover(&to).unwrap();
            let values: Vec<_> = ["b", "c"].iter().map(|k| value(&to, k)).collect();
            let state = to.get(Family::State, &local::applied(GROUP)).unwrap();
            assert!(
                values.iter().all(|v| *v == state),
                "after {surviving_batches}: {values:?} and {state:?}"
            );
            seen[usize::from(state == Some(Bytes::from_static(b"new")))] += 1;
            let rest = to.cursor(Family::Node, &Span::ALL).first().unwrap();
            assert!(!rest, "something is left aside after {surviving_batches}");
        }
        assert!(seen[0] > 0 && seen[1] > 0, "both outcomes are met: {seen:?}");
    }
}
