//! A temporary file of packed batches.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_datum::{Batch, Result, SqlError, SqlState, TypeTable};
use meridian_encryption::Counter;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::BLOCK_ROWS;
use crate::context::Statement;
use crate::memory::{DiskAccount, MemoryAccount};

/// Bytes of a block, as long as a small account does not ask for less ([`SpillFile::block_bytes`]).
const BLOCK_BYTES: usize = 256 << 10;
const BLOCK_BYTES_MIN: usize = 16 << 10;

/// The disk is asked for its free space once per so many bytes of a file.
const LOOK_EVERY_BYTES: u64 = 16 << 20;

/// Rows in a file, in the order in which they were appended. Only their file can read them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stretch {
    blocks: Vec<Block>,
    rows: u64,
}

#[derive(Clone, Copy, Debug)]
struct Block {
    offset: u64,
    len: usize,
}

/// A temporary file. It is removed when the operator that made it ends.
#[derive(Debug)]
pub(crate) struct SpillFile {
    /// Blocking calls that are under way keep it open. `None` only while it is dropped.
    file: Option<Arc<File>>,
    path: PathBuf,
    /// Blocks are only appended, so no offset is encrypted twice.
    cipher: Option<Arc<Counter>>,
    /// Whose limit its bytes count for.
    account: MemoryAccount,
    types: TypeTable,
    end: u64,
    looked_at: u64,
    /// The last block, on its way to the disk. The next one is computed meanwhile.
    writing: Option<JoinHandle<io::Result<()>>>,
}

impl Stretch {
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }
}

impl SpillFile {
    /// How large a statement's blocks are. Of each run that is merged, and of each partition, one is in memory.
    pub(crate) fn block_bytes(account: &MemoryAccount) -> usize {
        (account.least_share() / 16).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES)
    }

    /// How many rows like those of a batch make a block.
    pub(crate) fn block_rows(account: &MemoryAccount, like: &Batch) -> usize {
        let row_bytes = (like.heap_size() / like.len().max(1)).max(1);
        (Self::block_bytes(account) / row_bytes).clamp(1, BLOCK_ROWS.get())
    }

    /// Makes a file.
    ///
    /// # Errors
    /// 58030 when the folder refuses.
    ///
    /// # Panics
    /// When the statement has no files: its shares are never full.
    pub(crate) fn create(stmt: &Statement) -> Result<Self> {
        let account = stmt.memory.clone();
        let files = &disk_of(&account).files;
        let (file, path) =
            files.create().map_err(|error| failed("create", &files.path().join("spill"), &error))?;
        let cipher = files.new_cipher();
        stmt.note_temporary(meridian_kv_api::Usage::TEMPORARY_FILES, 1);
        Ok(SpillFile {
            file: Some(Arc::new(file)),
            path,
            cipher,
            account,
            types: TypeTable::default(),
            end: 0,
            looked_at: 0,
            writing: None,
        })
    }

    fn open(&self) -> Arc<File> {
        self.file.clone().expect("it is open until it is dropped")
    }

    /// Bytes written.
    pub(crate) fn bytes(&self) -> u64 {
        self.end
    }

    /// Appends rows to a stretch.
    ///
    /// # Errors
    /// 53400 beyond `temp_file_limit`, 53100 where the disk is nearly full, 57014 when the statement is cancelled.
    pub(crate) async fn append(&mut self, stmt: &Statement, to: &mut Stretch, batch: &Batch) -> Result<()> {
        let mut bytes = Vec::with_capacity(batch.heap_size() / 2);
        batch.pack(&mut self.types, &mut bytes);
        let (offset, len) = (self.end, bytes.len());
        self.account.take_temp_bytes(disk_of(&self.account), len as u64)?;
        crate::supervisor::current_account().iter().for_each(|account| account.note_spilled(len));
        self.end += len as u64;
        stmt.note_temporary(meridian_kv_api::Usage::TEMPORARY_BYTES, len);
        self.flush(stmt).await?;
        let looks = offset == 0 || offset - self.looked_at >= LOOK_EVERY_BYTES;
        if looks {
            self.looked_at = offset;
        }
        let (file, cipher, files) = (self.open(), self.cipher.clone(), disk_of(&self.account).files.clone());
        // Owned by `writing`; it ends with its one write, also when its statement has ended.
        self.writing = Some(tokio::task::spawn_blocking(move || {
            if looks && !files.has_room() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            if let Some(cipher) = cipher {
                cipher.apply(offset, &mut bytes);
            }
            file.write_all_at(&bytes, offset)
        }));
        to.blocks.push(Block { offset, len });
        to.rows += batch.len() as u64;
        Ok(())
    }

    /// Waits for the last block, so that all can be read.
    ///
    /// # Errors
    /// It could not be written.
    pub(crate) async fn flush(&mut self, stmt: &Statement) -> Result<()> {
        let Some(writing) = self.writing.take() else { return Ok(()) };
        let written = stmt.cancel.guard(writing).await?;
        written.map_err(io::Error::other).flatten().map_err(|error| failed("write to", &self.path, &error))
    }

    /// The rows of a block of a stretch; `None` behind the last one.
    ///
    /// # Errors
    /// It can't be read, or the statement is cancelled.
    pub(crate) async fn read(&self, stmt: &Statement, of: &Stretch, block: usize) -> Result<Option<Batch>> {
        assert!(self.writing.is_none(), "a file is flushed before it is read");
        let Some(Block { offset, len }) = of.blocks.get(block).copied() else { return Ok(None) };
        let (file, cipher) = (self.open(), self.cipher.clone());
        let reading = tokio::task::spawn_blocking(move || -> io::Result<Vec<u8>> {
            let mut bytes = vec![0; len];
            file.read_exact_at(&mut bytes, offset)?;
            if let Some(cipher) = cipher {
                cipher.apply(offset, &mut bytes);
            }
            Ok(bytes)
        });
        let read = stmt.cancel.guard(reading).await?;
        let bytes = read.map_err(io::Error::other).flatten();
        let bytes = bytes.map_err(|error| failed("read", &self.path, &error))?;
        Batch::unpack(&bytes, &self.types).map(Some)
    }
}

fn disk_of(account: &MemoryAccount) -> &DiskAccount {
    account.disk().expect("only shares of statements with files are ever full")
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "a temporary file could not be removed");
        }
        disk_of(&self.account).give_back(self.end);
        self.account.role().temp_files.give_back(self.end);
        // Its blocks are freed when it is closed, which takes long for a large file.
        let file = self.file.take();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

#[cold]
fn failed(what: &str, path: &Path, error: &io::Error) -> SqlError {
    let path = path.display();
    if error.kind() == io::ErrorKind::StorageFull {
        let message = format!("could not {what} file \"{path}\": No space left on device");
        return SqlError::new(SqlState::DISK_FULL, message)
            .with_detail("Temporary files leave 1 GB free, or a quarter of a small disk.")
            .with_hint("Raise statement_memory_limit, or make the statement read or sort fewer rows.");
    }
    SqlError::new(SqlState::IO_ERROR, format!("could not {what} file \"{path}\": {error}"))
}
