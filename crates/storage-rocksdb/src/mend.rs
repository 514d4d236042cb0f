//! Verifies the table files of an engine, and mends their bad blocks while it runs (docs/decisions/0121).
//!
//! ```text
//!   a read fails ---------+
//!   a compaction fails ---+--> suspect --> inspected --> hole marked by the owner --> bytes kept --> block emptied
//!   the owner's pass ------------------------^
//! ```
//! Invariant: a block is emptied only after its hole is marked. Until then every read and every compaction of it fails.
//! A cursor or snapshot that is older than the mark knows nothing of the hole, so it fails from then on, too.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use meridian_storage::{Family, Hole, MarkHole, Scope, StorageError, Verified};
use meridian_types::{Key, Span};
use parking_lot::Mutex;
use rocksdb::{DB, Env, LiveFile};
use rustix::io::Errno;

use crate::encryption::{StoredFile, is_damaged_header};
use crate::failure::{io_error, read_error, storage_error};
use crate::table_file::{self, Leaves, Patch, Verdict};
use crate::{Keyring, Options};

/// The file in which `build/listener.cc` lists the inputs of a failed compaction.
const SUSPECTS: &str = "suspects";

/// The folder that keeps removed bytes until their keys are repaired.
pub(crate) const REMAINS: &str = "remains";

/// With this file in it, the folder has bytes of keys that were given up, and only an operator deletes it.
const SALVAGED: &str = "SALVAGED";

/// Keeps the removed bytes of the engine in `folder` beyond later repairs. They are the last copy of salvaged keys.
///
/// # Errors
/// The folder can't be written.
pub fn keep_remains(folder: &Path) -> Result<(), StorageError> {
    let remains = folder.join(REMAINS);
    fs::create_dir_all(&remains)
        .and_then(|()| File::create(remains.join(SALVAGED)))
        .and_then(|_| meridian_kernel::sync_with_parents(&remains))
        .map_err(io_error)
}

/// Options that the bindings can set only through a file. An emptied block has fewer entries than its file's properties
/// say, and an emptied file has lost its id.
const SETTINGS: &str = "[Version]\n  rocksdb_version=10.4.2\n  options_file_version=1.1\n\
    [DBOptions]\n  listeners=meridian.bad_blocks\n  compaction_verify_record_count=false\n  \
    verify_sst_unique_id_in_manifest=false\n[CFOptions \"default\"]\n";

/// The options from which those of an engine that mends its files are derived.
pub(crate) fn base_options(folder: &Path, options: &Options) -> Result<rocksdb::Options, StorageError> {
    let folder = folder.join("settings");
    let path = folder.join("OPTIONS-000001");
    if !fs::read(&path).is_ok_and(|found| found == SETTINGS.as_bytes()) {
        fs::create_dir_all(&folder).and_then(|()| fs::write(&path, SETTINGS)).map_err(io_error)?;
    }
    let load = |env| rocksdb::Options::load_latest(&folder, env, false, options.cache.0.clone());
    Ok(Env::new().and_then(load).map_err(storage_error)?.0)
}

/// A table file, as the manifest describes it.
struct Table {
    number: u64,
    family: Option<Family>,
    size: u64,
    keys: Span,
}

impl Table {
    fn of(file: LiveFile) -> Option<Table> {
        let end = file.end_key.map(|last| Key::new(last).next());
        Some(Table {
            number: number_in(&file.name)?,
            family: Family::ALL.into_iter().find(|family| family.name() == file.column_family_name),
            size: file.size as u64,
            keys: Span::new(Key::new(file.start_key.unwrap_or_default()), end),
        })
    }

    fn name(&self) -> String {
        format!("{:06}.sst", self.number)
    }
}

/// The number of the last table file that a text names.
fn number_in(text: &str) -> Option<u64> {
    text[..text.rfind(".sst")?].rsplit('/').next()?.parse().ok()
}

/// The files of an engine, in ascending order of their numbers.
fn tables(db: &DB) -> Result<Vec<Table>, StorageError> {
    let mut tables: Vec<Table> =
        db.live_files().map_err(storage_error)?.into_iter().filter_map(Table::of).collect();
    tables.sort_by_key(|table| table.number);
    Ok(tables)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suspect {
    File(u64),
    /// The error has named no file.
    Family(Family),
}

#[derive(Default)]
struct Progress {
    /// The pass has verified the files below this number.
    next: u64,
    /// Files that were replaced by empty ones while the engine was open.
    replaced: BTreeSet<u64>,
}

/// The state of an engine's verification.
pub(crate) struct Mender {
    folder: PathBuf,
    keys: Option<Arc<Keyring>>,
    suspects: Mutex<BTreeSet<Suspect>>,
    /// Held throughout a verification.
    progress: Mutex<Progress>,
    /// The holes made since the engine was opened, and their number for readers that take no lock.
    made: Mutex<Vec<Hole>>,
    count: AtomicUsize,
    /// An earlier process may have emptied blocks of records, and no verification has looked for them yet.
    doubts_records: AtomicBool,
    has_mended_records: AtomicBool,
}

impl Mender {
    pub(crate) fn new(folder: &Path, options: &Options) -> Mender {
        Mender {
            folder: folder.to_owned(),
            keys: options.keys.clone(),
            suspects: Mutex::default(),
            progress: Mutex::default(),
            made: Mutex::default(),
            count: AtomicUsize::new(0),
            doubts_records: AtomicBool::new(false),
            has_mended_records: AtomicBool::new(false),
        }
    }

    /// Assumes emptied blocks until [`Scope::Records`] is verified.
    pub(crate) fn doubt_records(&self) {
        self.doubts_records.store(true, Ordering::Release);
    }

    /// True while a lookup of a record may meet an emptied block. RocksDB's `Get` follows an uninitialised pointer in
    /// such a block (`DataBlockIter::SeekForGet`), and its iterators do not.
    #[inline]
    pub(crate) fn may_have_emptied_records(&self) -> bool {
        self.doubts_records.load(Ordering::Acquire) || self.has_mended_records.load(Ordering::Acquire)
    }

    /// The number of holes so far. A reader takes it before it is made.
    pub(crate) fn holes_made(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Fails if a hole was made in `span` after [`Mender::holes_made`] had returned `known`.
    #[inline]
    pub(crate) fn check(&self, known: usize, family: Family, span: &Span) -> Result<(), StorageError> {
        let is_hit = |hole: &Hole| hole.family == family && hole.span.overlaps(span);
        if self.holes_made() != known && self.made.lock()[known..].iter().any(is_hit) {
            return Err(StorageError::Damaged { family, key: span.start.clone() });
        }
        Ok(())
    }

    /// Translates the error of a read that began at `key`, and suspects the file that it blames.
    pub(crate) fn blame(&self, error: rocksdb::Error, family: Family, key: &[u8]) -> StorageError {
        let detail = match read_error(error) {
            StorageError::Corruption { detail } => detail,
            StorageError::Io { detail } if detail.contains(".sst: No such file") => detail,
            other => return other,
        };
        if self.suspects.lock().insert(number_in(&detail).map_or(Suspect::Family(family), Suspect::File)) {
            tracing::warn!(detail, family = family.name(), "a read has met a bad block");
        }
        StorageError::Damaged { family, key: Key::copy_from(key) }
    }

    pub(crate) fn has_suspects(&self) -> bool {
        !self.suspects.lock().is_empty()
    }

    /// Takes over the suspects of failed compactions.
    pub(crate) fn hear_compactions(&self) {
        let path = self.folder.join(SUSPECTS);
        let Ok(list) = fs::read_to_string(&path) else { return };
        // A list that stays only causes another inspection.
        fs::remove_file(&path).ok();
        tracing::warn!(files = list.lines().count(), "a compaction has met a bad block");
        self.suspects.lock().extend(list.lines().filter_map(number_in).map(Suspect::File));
    }

    /// See [`meridian_storage::Engine::verify`]. Calls `give_up` if only opening the engine anew can help.
    pub(crate) fn verify(
        &self,
        db: &DB,
        scope: Scope,
        mark: &mut MarkHole<'_>,
        give_up: impl Fn(&str),
    ) -> Result<Verified, StorageError> {
        let mut progress = self.progress.lock();
        let suspects = if scope == Scope::Suspects {
            std::mem::take(&mut *self.suspects.lock())
        } else {
            BTreeSet::new()
        };
        let mut verified = Verified::default();
        for table in tables(db)? {
            let is_named = suspects.contains(&Suspect::File(table.number));
            match scope {
                Scope::Suspects if is_named && progress.replaced.contains(&table.number) => {
                    give_up("RocksDB still reads a table file that was replaced");
                    continue;
                }
                Scope::Suspects
                    if is_named || table.family.is_some_and(|f| suspects.contains(&Suspect::Family(f))) => {}
                Scope::Records if table.family != Some(Family::Data) => {}
                Scope::Next(bytes) if verified.bytes >= bytes => return Ok(verified),
                Scope::Next(_) if table.number >= progress.next => progress.next = table.number + 1,
                Scope::Suspects | Scope::Records | Scope::Next(_) => continue,
            }
            let leaves = if table.family == Some(Family::Data) { Leaves::Rows } else { Leaves::Records };
            if self.mend(db, &table, leaves, mark, &mut verified)? {
                progress.replaced.insert(table.number);
            }
        }
        if let Scope::Next(_) = scope {
            (progress.next, verified.is_complete) = (0, true);
        }
        if scope == Scope::Records {
            self.doubts_records.store(false, Ordering::Release);
        }
        Ok(verified)
    }

    /// Mends the blocks without which the engine does not open. Returns `false` if there is none.
    pub(crate) fn mend_closed(
        &self,
        options: &Options,
        mark: &mut MarkHole<'_>,
    ) -> Result<bool, StorageError> {
        // Opened like this, RocksDB lists the files that it can't read, and changes nothing.
        let mut lenient = rocksdb::Options::default();
        lenient.set_env(&options.env().map_err(storage_error)?);
        lenient.set_paranoid_checks(false);
        lenient.set_max_open_files(64);
        let db = DB::open_cf_descriptors_read_only(&lenient, &self.folder, options.descriptors(), false);
        let Ok(db) = db else { return Ok(false) };
        let mut verified = Verified::default();
        for table in tables(&db)? {
            self.mend(&db, &table, Leaves::Skipped, mark, &mut verified)?;
        }
        Ok(verified.restored + verified.removed > 0)
    }

    /// Inspects and mends one file. Returns `true` if it was replaced.
    fn mend(
        &self,
        db: &DB,
        table: &Table,
        leaves: Leaves,
        mark: &mut MarkHole<'_>,
        verified: &mut Verified,
    ) -> Result<bool, StorageError> {
        let (name, path) = (table.name(), self.folder.join(table.name()));
        verified.bytes += table.size;
        let verdict = match self.inspect(&path, table, leaves, verified) {
            Ok(Verdict::Patches(patches)) if patches.is_empty() => return Ok(false),
            Ok(verdict) => verdict,
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_damaged_header(&error) => {
                Verdict::Lost
            }
            // An error of the device may pass, so it condemns no block. A read that meets it ends the node.
            Err(error)
                if error.kind() == io::ErrorKind::InvalidData
                    || Errno::from_io_error(&error) == Some(Errno::IO) =>
            {
                tracing::warn!(file = name, %error, "a table file can't be verified");
                return Ok(false);
            }
            Err(error) => return Err(io_error(error)),
        };
        // A compaction may have deleted the file since it was listed.
        if !tables(db)?.iter().any(|live| live.number == table.number) {
            return Ok(false);
        }
        if leaves == Leaves::Records {
            self.has_mended_records.store(true, Ordering::Release);
        }
        if matches!(verdict, Verdict::Emptied) {
            return Ok(false);
        }
        let mut lose = |span: &Span| -> Result<(), StorageError> {
            // RocksDB's own family holds nothing.
            let Some(family) = table.family else { return Ok(()) };
            let hole = Hole { family, span: span.clone() };
            mark(&hole)?;
            let mut made = self.made.lock();
            made.push(hole);
            self.count.store(made.len(), Ordering::Release);
            Ok(())
        };
        let Verdict::Patches(patches) = verdict else {
            tracing::error!(file = name, "the data is damaged: a whole table file is lost");
            lose(&table.keys)?;
            self.replace(table).map_err(io_error)?;
            verified.removed += 1;
            return Ok(true);
        };
        for patch in patches {
            if let Some(span) = &patch.lost {
                tracing::error!(
                    file = name,
                    offset = patch.offset,
                    "the data is damaged: a bad block leaves a hole"
                );
                lose(span)?;
                verified.removed += 1;
            } else {
                tracing::warn!(file = name, offset = patch.offset, "a bad block is mended without a loss");
                verified.restored += 1;
            }
            match self.apply(table, &patch) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                applied => applied.map_err(io_error)?,
            }
        }
        Ok(false)
    }

    fn inspect(
        &self,
        path: &Path,
        table: &Table,
        leaves: Leaves,
        verified: &mut Verified,
    ) -> io::Result<Verdict> {
        if self.keys.is_some() && StoredFile::restore_header(path)? {
            tracing::warn!(file = table.name(), "a header of encryption is mended without a loss");
            verified.restored += 1;
        }
        table_file::inspect(&StoredFile::open(path, self.keys.as_deref())?, table.size, &table.keys, leaves)
    }

    fn remains(&self) -> io::Result<PathBuf> {
        let folder = self.folder.join(REMAINS);
        fs::create_dir_all(&folder)?;
        Ok(folder)
    }

    fn apply(&self, table: &Table, patch: &Patch) -> io::Result<()> {
        let keys = self.keys.as_deref();
        let file = StoredFile::open_to_mend(&self.folder.join(table.name()), keys)?;
        if patch.lost.is_some() {
            let mut bad = vec![0; patch.bytes.len()];
            file.read_exact_at(&mut bad, patch.offset)?;
            let folder = self.remains()?;
            let kept = folder.join(format!("{}-at-{}", table.name(), patch.offset));
            // After a crash the block may be half emptied, and the first copy is the better one.
            if !StoredFile::open(&kept, keys).and_then(|found| found.size()).is_ok_and(|size| size > 0) {
                StoredFile::write(&kept, keys, &bad)?;
                [&folder, &self.folder].into_iter().try_for_each(|path| File::open(path)?.sync_all())?;
            }
        }
        file.write_all_at(&patch.bytes, patch.offset)?;
        file.sync()
    }

    /// Puts an empty table in the place of a file, which is kept.
    fn replace(&self, table: &Table) -> io::Result<()> {
        let (folder, path) = (self.remains()?, self.folder.join(table.name()));
        let (kept, empty) = (folder.join(table.name()), folder.join("empty"));
        let file = StoredFile::create(&empty, self.keys.as_deref())?;
        table_file::write_empty(&file, table.size)?;
        file.sync()?;
        if path.exists() && !kept.exists() {
            fs::hard_link(&path, &kept)?;
            File::open(&folder)?.sync_all()?;
        }
        fs::rename(&empty, &path)?;
        File::open(&self.folder)?.sync_all()
    }

    /// See [`meridian_storage::Engine::drop_remains`].
    pub(crate) fn drop_remains(&self) {
        let remains = self.folder.join(REMAINS);
        if remains.join(SALVAGED).try_exists().unwrap_or(true) {
            return;
        }
        match fs::remove_dir_all(remains) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "the remains of bad blocks can't be deleted");
            }
            _ => {}
        }
    }
}
