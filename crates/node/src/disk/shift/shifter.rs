//! Rewrites the engines of a stopped node for a time shift.
//!
//! Each batch also stores how far its engine has come, so that a crash shifts no record twice. Records move only towards
//! the keys that are done: those of the family State are walked upwards, and versions downwards.

use bytes::{Buf, Bytes};
use meridian_available::Write;
use meridian_keys::local::{self, NODE_COPIES, NODE_SHIFT, NODE_SHIFT_PROGRESS};
use meridian_mvcc::shifted_version;
use meridian_storage::{Durability, Engine, Family, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{Duration, Key, Span};

use super::{corrupt, made, ordered, put_total};
use crate::clock::past;
use crate::disk::{log_store, snapshot_rows};
use crate::planted::{Bugs, Planted};

tunable! {
    /// The bytes of records in one batch.
    const BATCH_BYTES: usize = 4 << 20, small = 4 << 10;
}

/// The stages of a shift, in order. Their positions are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Puts the rows of received snapshots and of sorted files among the versions.
    Gather,
    State,
    Versions,
    /// The first stage of the log engine.
    Log,
    Tentative,
    Finish,
}

const STAGES: [Stage; 6] =
    [Stage::Gather, Stage::State, Stage::Versions, Stage::Log, Stage::Tentative, Stage::Finish];

/// The record under [`NODE_SHIFT_PROGRESS`].
struct Progress {
    /// The total that the shift leads to.
    total: Duration,
    stage: Stage,
    /// The last key that the stage has rewritten, as it was before; empty at the start.
    last: Bytes,
}

impl Progress {
    /// `None` unless the engine has begun the shift to this total.
    fn read(engine: &dyn Engine, total: Duration) -> Result<Option<Progress>, StorageError> {
        let Some(mut record) = engine.get(Family::Node, NODE_SHIFT_PROGRESS)? else { return Ok(None) };
        let stored = record.try_get_u64().ok();
        let stage = record.try_get_u8().ok().and_then(|stage| STAGES.get(usize::from(stage)));
        let (stored, &stage) = stored.zip(stage).ok_or_else(|| corrupt("progress of a time shift"))?;
        Ok((stored == total.as_nanos()).then_some(Progress { total, stage, last: record }))
    }

    fn put(&self, batch: &mut WriteBatch) {
        let record = [&self.total.as_nanos().to_be_bytes()[..], &[self.stage as u8], &self.last].concat();
        batch.put(Family::Node, NODE_SHIFT_PROGRESS, record);
    }

    fn next_stage(&self) -> Progress {
        Progress { total: self.total, stage: STAGES[self.stage as usize + 1], last: Bytes::new() }
    }
}

type Record = (Bytes, Bytes);

/// Carries out the ordered shift of a folder. No node may have the engines open.
pub struct Shifter<'a> {
    log: &'a dyn Engine,
    data: &'a dyn Engine,
    scratch: &'a dyn Engine,
    batch_bytes: usize,
    bugs: Bugs,
}

impl<'a> Shifter<'a> {
    /// `scratch` is a data engine of the same kind, whose contents do not matter. Sorted files are read through it.
    pub fn new(log: &'a dyn Engine, data: &'a dyn Engine, scratch: &'a dyn Engine) -> Self {
        Shifter { log, data, scratch, batch_bytes: BATCH_BYTES.get(), bugs: Bugs::default() }
    }

    /// The same with batches of another size.
    #[must_use]
    pub fn in_batches_of(self, batch_bytes: usize) -> Self {
        Shifter { batch_bytes, ..self }
    }

    /// Gives it a bug for the simulation to find.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&self, bug: Planted) -> Result<(), StorageError> {
        assert!(self.bugs.set(bug).is_ok(), "one bug at a time");
        if !self.bugs.has(Planted::ShiftBeginsAnew) {
            return Ok(());
        }
        let mut batch = WriteBatch::new();
        batch.delete(Family::Node, NODE_SHIFT_PROGRESS);
        self.data.write(batch, Durability::Synced)
    }

    /// Writes one batch. Returns `false` once the folder has made the ordered total.
    ///
    /// # Errors
    /// An engine fails, or a record is damaged. A later call goes on at the same place.
    pub fn step(&self) -> Result<bool, StorageError> {
        let (total, before) = (ordered(self.log)?, made(self.log)?);
        if total <= before {
            return Ok(false);
        }
        let by = total.saturating_sub(before);
        let progress = match Progress::read(self.log, total)? {
            Some(progress) => Some(progress),
            None => Progress::read(self.data, total)?,
        };
        let progress = progress.unwrap_or(Progress { total, stage: Stage::Gather, last: Bytes::new() });
        match progress.stage {
            Stage::Gather => self.gather(&progress)?,
            Stage::State => self.rewrite(&progress, Family::State, Span::ALL, |key, value| {
                meridian_shard::shift::record(key, value, by)
            })?,
            Stage::Versions => self.rewrite(&progress, Family::Data, Span::ALL, |key, stored| {
                shifted_version(&key, &stored, by).map(Some)
            })?,
            Stage::Log => self.rewrite(&progress, Family::Log, Span::ALL, |key, record| {
                let command = |bytes| self.shift_command(bytes, by);
                Ok(Some((key.clone(), log_store::shifted(key, record, by, command)?)))
            })?,
            Stage::Tentative => {
                self.rewrite(&progress, Family::Node, local::all_tentative(), |key, record| {
                    // Stamps stay, because rows and later writes refer to a write by its stamp.
                    let mut write = Write::decode(&record).ok_or_else(|| corrupt("tentative write"))?;
                    write.context.base = write.context.base.shifted_back(by);
                    Ok(Some((key, write.encode())))
                })?
            }
            Stage::Finish => {
                let mut batch = WriteBatch::new();
                past::shift_back(self.log, by, &mut batch)?;
                put_total(&mut batch, NODE_SHIFT, total);
                self.log.write(batch, Durability::Synced)?;
            }
        }
        Ok(true)
    }

    fn gather(&self, progress: &Progress) -> Result<(), StorageError> {
        crate::disk::damage::prepare_shift(self.log, self.data)?;
        snapshot_rows::recover(self.data)?;
        let mut batch = WriteBatch::new();
        // No reader sees these rows before their entry `Settle`, so they may be put in place ahead of it.
        batch.settle(Span::ALL);
        // A copy must not start from a base in the past that is given up.
        batch.delete(Family::Node, NODE_COPIES);
        progress.next_stage().put(&mut batch);
        self.data.write(batch, Durability::Synced)
    }

    /// Replaces the next records of a stage.
    fn rewrite(
        &self,
        progress: &Progress,
        family: Family,
        span: Span,
        shift: impl Fn(Bytes, Bytes) -> Result<Option<Record>, StorageError>,
    ) -> Result<(), StorageError> {
        let engine = if matches!(family, Family::State | Family::Data) { self.data } else { self.log };
        let (is_downwards, last) = (family == Family::Data, Key::new(progress.last.clone()));
        let rest = match is_downwards {
            _ if progress.last.is_empty() => span,
            true => Span::new(span.start, Some(last)),
            false => Span::new(last.next(), span.end),
        };
        let mut cursor = engine.cursor(family, &rest);
        let (mut batch, mut bytes, mut last) = (WriteBatch::new(), 0, Bytes::new());
        let mut more = if is_downwards { cursor.last()? } else { cursor.first()? };
        while more && bytes < self.batch_bytes {
            last = Bytes::copy_from_slice(cursor.key());
            bytes += last.len() + cursor.value().len();
            let shifted = shift(last.clone(), Bytes::copy_from_slice(cursor.value()))?;
            if shifted.as_ref().is_none_or(|(key, _)| *key != last) {
                batch.delete(family, last.clone());
            }
            if let Some((key, value)) = shifted {
                let is_behind = if is_downwards { key >= last } else { key <= last };
                assert!(is_behind, "a shifted record would be met again: {last:?}");
                batch.put(family, key, value);
            }
            more = if is_downwards { cursor.prev()? } else { cursor.next()? };
        }
        drop(cursor);
        if more {
            BATCH_BYTES.note_crossing();
        }
        let next = if more { Progress { last, ..*progress } } else { progress.next_stage() };
        next.put(&mut batch);
        // The end of a stage is synced, so that the log engine is never ahead of the data engine.
        engine.write(batch, if more { Durability::Buffered } else { Durability::Synced })
    }

    fn shift_command(&self, command: Bytes, by: Duration) -> Result<Bytes, StorageError> {
        if self.bugs.has(Planted::ShiftSkipsLog) {
            return Ok(command);
        }
        meridian_shard::shift::entry(command, by, &|file| self.shift_file(file, by))
    }

    fn shift_file(&self, file: Bytes, by: Duration) -> Result<Bytes, StorageError> {
        let (mut clear, mut ingest) = (WriteBatch::new(), WriteBatch::new());
        clear.delete_span(Family::Data, Span::ALL);
        ingest.ingest(Span::ALL, file);
        self.scratch.write(clear, Durability::Buffered)?;
        self.scratch.write(ingest, Durability::Buffered)?;
        let (mut cursor, mut rows) = (self.scratch.cursor(Family::Data, &Span::ALL), Vec::new());
        let mut more = cursor.first()?;
        while more {
            rows.push(shifted_version(cursor.key(), cursor.value(), by)?);
            more = cursor.next()?;
        }
        let mut rows = rows.into_iter();
        self.scratch.sorted_file(usize::MAX, &mut |key, value| {
            let Some(row) = rows.next() else { return false };
            key.extend_from_slice(&row.0);
            value.extend_from_slice(&row.1);
            true
        })
    }
}
