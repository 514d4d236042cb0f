//! Sorted files: made by RocksDB's own writer, taken in by its ingestion.
//!
//! ```text
//!   Family::Files --copy--> folder "arriving" --link, sync--> a file of the Data family
//! ```
//! An ingestion stops the engine's writes while it changes the list of files, so many files come in one. Where memtables
//! have rows among those of a file, they must be flushed first: that is begun before the stop, so that what is left to
//! flush during it is small.
//!
//! A file travels without encryption, as a value. Each node stores it under its own key.
//!
//! Invariant: a file in `placed` is in [`Family::Files`] and its rows are in the Data family. Whoever removes files or rows
//! of files holds the lock. After a restart nothing counts as placed, and what was is taken in once more: the same rows
//! with the same values.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use meridian_storage::{Cursor, Engine, Family, Mutation, NextRow, StorageError, WriteBatch};
use meridian_types::Span;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{ErrorKind, IngestExternalFileOptions, SstFileWriter};

use crate::cursor::{RocksCursor, Source};
use crate::encryption::StoredFile;
use crate::engine::RocksEngine;
use crate::failure::{io_error, storage_error};

/// The folder of files that RocksDB does not know yet.
pub(crate) const ARRIVING: &str = "arriving";

/// What an engine knows of sorted files.
pub(crate) struct Files {
    /// Where they are while RocksDB does not know them.
    folder: PathBuf,
    /// How they are made: as the engine makes its own.
    format: rocksdb::Options,
    next: AtomicU64,
    placed: Mutex<BTreeSet<Bytes>>,
}

impl Files {
    pub(crate) fn new(folder: PathBuf, format: rocksdb::Options) -> Result<Self, StorageError> {
        // What a crash has left there.
        if folder.exists() {
            std::fs::remove_dir_all(&folder).map_err(io_error)?;
        }
        Ok(Files { folder, format, next: AtomicU64::new(0), placed: Mutex::default() })
    }

    fn path(&self) -> Result<PathBuf, StorageError> {
        std::fs::create_dir_all(&self.folder).map_err(io_error)?;
        Ok(self.folder.join(format!("{}.sst", self.next.fetch_add(1, Ordering::Relaxed))))
    }
}

/// Removes files of the folder that are of no use any more.
struct Removed(Vec<PathBuf>);

impl Drop for Removed {
    fn drop(&mut self) {
        for path in &self.0 {
            // Not there where RocksDB has moved it; and what stays behind goes at the next start.
            let _ = std::fs::remove_file(path);
        }
    }
}

impl RocksEngine {
    pub(crate) fn make_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        let path = Removed(vec![self.files.path()?]);
        let mut writer = SstFileWriter::create(&self.files.format);
        writer.open(&path.0[0]).map_err(storage_error)?;
        let (mut key, mut value) = (Vec::new(), Vec::new());
        while writer.file_size() < bytes as u64 && next(&mut key, &mut value) {
            // Refuses keys that do not ascend.
            writer.put(&key, &value).map_err(storage_error)?;
            key.clear();
            value.clear();
        }
        writer.finish().map_err(storage_error)?;
        StoredFile::read(&path.0[0], self.keys.as_deref()).map(Bytes::from).map_err(io_error)
    }

    /// Syncs the file too. RocksDB would do so while writes stand still, and not at all if the file is encrypted.
    fn write_file(&self, path: &Path, file: &[u8]) -> Result<(), StorageError> {
        StoredFile::write(path, self.keys.as_deref(), file).map_err(io_error)
    }

    /// Takes in the files of a span that are not placed yet.
    pub(crate) fn place_files(&self, span: &Span) -> Result<(), StorageError> {
        self.place_locked(span, &mut self.files.placed.lock())
    }

    fn place_locked(&self, span: &Span, placed: &mut BTreeSet<Bytes>) -> Result<(), StorageError> {
        let (mut keys, mut paths) = (Vec::new(), Removed(Vec::new()));
        let mut cursor = RocksCursor::new(Source::Latest(self), Family::Files, span);
        let mut more = cursor.first()?;
        while more {
            if !placed.contains(cursor.key()) {
                keys.push(Bytes::copy_from_slice(cursor.key()));
                paths.0.push(self.files.path()?);
                self.write_file(&paths.0[paths.0.len() - 1], cursor.value())?;
            }
            more = cursor.next()?;
        }
        if !keys.is_empty() {
            self.ingest(&paths.0)?;
            placed.extend(keys);
        }
        Ok(())
    }

    /// Takes in one file that no family keeps. An ingestion is durable by itself, and must not outlive what was written before it.
    fn take_in(&self, file: &[u8]) -> Result<(), StorageError> {
        let path = Removed(vec![self.files.path()?]);
        self.write_file(&path.0[0], file)?;
        self.sync()?;
        self.ingest(&path.0)
    }

    fn ingest(&self, paths: &[PathBuf]) -> Result<(), StorageError> {
        self.add_tables(paths)?;
        // Only the manifest knows of these rows, so nothing else would show that it has lost their record.
        self.reach.note_manifest();
        Ok(())
    }

    fn add_tables(&self, paths: &[PathBuf]) -> Result<(), StorageError> {
        let data = self.handle(Family::Data);
        // An ingestion reads the blocks that its files may overlap.
        let failed = |error| self.read_failure(error, Family::Data, &[]);
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        options.set_allow_blocking_flush(false);
        match self.db().ingest_external_file_cf_opts(data, &options, paths.to_vec()) {
            // Memtables have to be flushed first, or else the second attempt fails likewise.
            Err(error) if error.kind() == ErrorKind::InvalidArgument => {}
            done => return done.map_err(failed),
        }
        self.db().flush_cf(data).map_err(storage_error)?;
        options.set_allow_blocking_flush(true);
        self.db().ingest_external_file_cf_opts(data, &options, paths.to_vec()).map_err(failed)
    }

    /// Prepares what a batch does with files. The guard is to be held until the batch is written, and
    /// [`RocksEngine::forget_files`] is to be told.
    pub(crate) fn prepare_files(
        &self,
        batch: &WriteBatch,
    ) -> Result<Option<MutexGuard<'_, BTreeSet<Bytes>>>, StorageError> {
        if !batch.moves_files() && !batch.replaces_rows() {
            return Ok(None);
        }
        if let Some(Mutation::Ingest { file, .. }) = batch.mutations().first() {
            self.take_in(file)?;
        }
        let mut placed = self.files.placed.lock();
        for (i, mutation) in batch.mutations().iter().enumerate() {
            if let Mutation::Settle { files } = mutation {
                let is_there = |m: &Mutation| matches!(m, Mutation::Put { family: Family::Files, key, .. } if files.contains(key));
                assert!(!batch.mutations()[..i].iter().any(is_there), "a file is settled by a later batch");
                self.place_locked(files, &mut placed)?;
            }
        }
        Ok(Some(placed))
    }

    /// The batch was written.
    pub(crate) fn forget_files(placed: &mut BTreeSet<Bytes>, batch: &WriteBatch) {
        if batch.replaces_rows() {
            placed.clear();
        }
        for mutation in batch.mutations() {
            if let Mutation::Settle { files: span } | Mutation::DeleteSpan { family: Family::Files, span } =
                mutation
            {
                placed.retain(|key| !span.contains(key));
            }
        }
    }
}
