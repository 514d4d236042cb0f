//! Rewrites the files of earlier data keys, while the engine works.
//!
//! RocksDB does the writing, by flushes and compactions, so a crash finds each row in an old file or in a new one
//! (K-3).

use std::collections::BTreeSet;

use meridian_storage::{Engine, Family, Room, StorageError};
use meridian_tuning::tunable;
use rocksdb::{BottommostLevelCompaction, ColumnFamily, CompactOptions, LiveFile};

use super::EncryptedFile;
use super::census::has_extension;
use crate::RocksEngine;
use crate::failure::{io_error, storage_error};

tunable! {
    /// A step rewrites about this many bytes of tables, and takes no more room than that for long.
    const STEP_BYTES: usize = 64 << 20, small = 16 << 10;
}

impl RocksEngine {
    /// The engine's files with their data keys. A plain engine has none.
    ///
    /// # Errors
    /// The folder can't be read.
    pub fn encrypted_files(&self) -> Result<Vec<EncryptedFile>, StorageError> {
        if self.keys.is_none() { Ok(Vec::new()) } else { self.census.take(&self.path).map_err(io_error) }
    }

    /// Takes one step of a rotation. A rewritten file stays on the disk until its last reader has ended.
    ///
    /// # Errors
    /// The device is short of room, or a table can't be compacted.
    pub fn rewrite_old_files(&self) -> Result<(), StorageError> {
        let Some((active, _)) = self.keys.as_ref().map(|keys| keys.active()) else { return Ok(()) };
        let mut old = self.encrypted_files()?;
        old.retain(|file| file.key() < active && file.is_rotated());
        if old.is_empty() {
            return Ok(());
        }
        if self.space().room != Room::Ample {
            return Err(StorageError::NoSpace {
                detail: "a rotation needs room to rewrite files".to_owned(),
            });
        }
        if old.iter().any(|file| has_extension(&file.path, "log")) {
            self.switch_log()?;
        }
        let names: BTreeSet<&str> = old.iter().filter_map(|file| file.path.file_name()?.to_str()).collect();
        let mut tables = self.db().live_files().map_err(storage_error)?;
        tables.retain(|table| names.contains(table.name.trim_start_matches('/')));
        if !tables.is_empty() {
            self.rewrite_tables(&next_run(tables))
        } else if old.iter().any(|file| has_extension(&file.path, "blob")) {
            self.rewrite_blobs()
        } else {
            Ok(())
        }
    }

    fn rewrite_tables(&self, run: &[LiveFile]) -> Result<(), StorageError> {
        let family = self.db().cf_handle(&run[0].column_family_name).expect("a live file has a family");
        let first = run.iter().filter_map(|table| table.start_key.as_deref()).min();
        let last = run.iter().filter_map(|table| table.end_key.as_deref()).max();
        // RocksDB skips a range in which it finds no entry, as that of a table that was emptied. It skips no whole
        // family.
        for (first, last) in [(first, last), (None, None)] {
            self.rewrite_range(family, first, last);
            if !self.db().live_files().map_err(storage_error)?.iter().any(|live| live.name == run[0].name) {
                return Ok(());
            }
        }
        let name = run[0].name.trim_start_matches('/');
        Err(StorageError::Io {
            detail: format!("{name} can't be rewritten: it has a bad block, or room is short"),
        })
    }

    /// Compactions usually leave blobs where they are.
    fn rewrite_blobs(&self) -> Result<(), StorageError> {
        let family = self.handle(Family::Node);
        let collect = |is_on: &str| {
            let options =
                [("enable_blob_garbage_collection", is_on), ("blob_garbage_collection_age_cutoff", "1")];
            self.db().set_options_cf(family, &options).map_err(storage_error)
        };
        collect("true")?;
        self.rewrite_range(family, None, None);
        collect("false")
    }

    fn rewrite_range(&self, family: &ColumnFamily, first: Option<&[u8]>, last: Option<&[u8]>) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db().compact_range_cf_opt(family, first, last, &options);
    }
}

/// The first tables of the deepest level of one family. Their range is the narrowest, and takes upper tables along.
fn next_run(mut tables: Vec<LiveFile>) -> Vec<LiveFile> {
    tables.sort_by(|a, b| {
        (b.level, &a.column_family_name, &a.start_key).cmp(&(a.level, &b.column_family_name, &b.start_key))
    });
    let (level, family, mut bytes) = (tables[0].level, tables[0].column_family_name.clone(), 0);
    let is_taken = |table: &LiveFile| {
        let has_room = !STEP_BYTES.is_reached_by(bytes);
        bytes += table.size;
        has_room && table.level == level && table.column_family_name == family
    };
    tables.into_iter().take_while(is_taken).collect()
}
