//! The storage seam: an ordered byte store with column families, atomic batches and snapshots.
//!
//! A node opens two engines. The *log engine* holds what must be durable before it is answered (ballots, lease votes,
//! accepted entries) and is written with [`Durability::Synced`] by one group-commit writer. The *data engine* holds
//! what is a function of the log (MVCC data, applied slot, prepared transactions, outcomes) and is written with
//! [`Durability::Buffered`]: after a power loss it may be behind, never torn, and the log is replayed over it. The log
//! is truncated only below what [`Engine::sync`] has made durable in the data engine.
//!
//! Two engines rather than one because a buffered write that shares a write-ahead log with synced ones waits for
//! their fsync.
//!
//! **Sorted files.** What is written in great amounts and read by nobody yet (the entries of a new index) comes as files of
//! sorted rows. They are put into [`Family::Files`] like any value, and a later batch settles them:
//!
//! ```text
//!   put(Files, key, file) ----> [place: the rows are in Data] ----> settle: the rows are in Data, the file is gone
//!                                 at leisure, or not at all           atomic with its batch
//! ```
//! A crash between any two of these loses nothing: a file is there until its rows are. The files of a load are read by their
//! transaction right away, and are [taken in](WriteBatch::ingest) as they come.
//!
//! An engine never drops a key by itself (I-11).
//!
//! The seam knows nothing of versions, transactions or SQL. Implementations: [`MemoryEngine`] here and
//! `meridian-storage-rocksdb`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod batch;
mod cached;
pub mod conformance;
mod erasures;
mod gaps;
mod holes;
mod kept_page;
mod memory;
mod narrowed;
mod pages;
mod recall;
mod space;

pub use batch::{Mutation, WriteBatch};
pub use cached::Cached;
pub use erasures::{Era, Erasures};
pub use gaps::{DeadRun, Gaps, Survey};
pub use holes::{Hole, Holes, MarkHole, Scope, Verified};
pub use kept_page::{KeptPage, Since};
pub use memory::{CrashPoint, Fault, MemoryEngine};
pub use narrowed::Narrowed;
pub use pages::{Filling, PAGE_ROWS_MIN, PageCache};
pub use recall::{Recall, Ticket};
pub use space::{Room, Space};

use bytes::Bytes;
use meridian_types::{Key, Span, Timestamp};

/// A column family. The ordinals name families on disk and are frozen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Family {
    /// Log engine: Paxos log entries, ballots, lease votes.
    Log = 0,
    /// Data engine: applied slots, shard descriptors, prepared transactions, outcomes.
    State = 1,
    /// Data engine: writes of transactions that are staged or prepared but not decided.
    Staged = 2,
    /// Data engine: committed versions, keyed `(user key, descending commit timestamp)`.
    Data = 3,
    /// Either engine: what the node knows of itself (cluster id, node id, format version).
    Node = 4,
    /// Data engine: sorted files whose rows are on their way into [`Family::Data`].
    Files = 5,
}

impl Family {
    /// How many families there are; ordinals lie below it.
    pub const COUNT: usize = 6;

    /// Every family, by ordinal.
    pub const ALL: [Family; Family::COUNT] =
        [Family::Log, Family::State, Family::Staged, Family::Data, Family::Node, Family::Files];

    /// The name on disk; frozen like the ordinal.
    pub const fn name(self) -> &'static str {
        match self {
            Family::Log => "log",
            Family::State => "state",
            Family::Staged => "staged",
            Family::Data => "data",
            Family::Node => "node",
            Family::Files => "files",
        }
    }
}

/// What a write waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// Atomic and ordered, but may be lost by a crash of the machine (never a prefix torn, never reordered).
    Buffered,
    /// On stable storage when the call returns.
    Synced,
}

/// Why an engine could not do what it was asked. After [`StorageError::Io`] on a synced write the state on disk is
/// unknown: the engine refuses every later write, and the node stops voting (an fsync is never retried).
#[derive(Debug, thiserror::Error, Clone, PartialEq, Eq)]
pub enum StorageError {
    /// The device refused or lost a write.
    #[error("storage i/o failed: {detail}")]
    Io {
        /// What the device or library said.
        detail: String,
    },
    /// No space is left, or none that this process may use; reads still work.
    #[error("no space left on the device: {detail}")]
    NoSpace {
        /// What the device or library said.
        detail: String,
    },
    /// The process has too many files and connections open to open another one. Nothing is damaged.
    #[error("too many open files: {detail}")]
    NoFiles {
        /// What the device or library said.
        detail: String,
    },
    /// A record's checksum does not match.
    #[error("corrupted record: {detail}")]
    Corruption {
        /// Which record.
        detail: String,
    },
    /// A read has met a bad block or a [`Hole`] of the data engine. Other keys are readable.
    #[error("keys of the family {} are damaged", .family.name())]
    Damaged {
        /// Where.
        family: Family,
        /// A key of the read. In a read that ascends, no key before it is affected.
        key: Key,
    },
    /// The folder is in use by another process.
    #[error("data directory is locked by another process: {detail}")]
    Locked {
        /// Which folder.
        detail: String,
    },
    /// A read through [`Cached`] needs the disk. It says nothing about the key, which may well be there.
    #[error("the data is not in memory")]
    Miss,
}

/// A consistent view of an engine.
pub trait Reader: Send + Sync {
    /// The value at `key`.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// A cursor over `span`, unpositioned.
    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a>;

    /// A cursor that shows at least the keys of [`Family::Data`] in `span` whose timestamps lie above `floor`. It may pass
    /// over files, and so miss older versions and show erased ones. Use it only to find rows, and read those otherwise.
    fn versions_above<'a>(&'a self, span: &Span, _floor: Timestamp) -> Box<dyn Cursor + 'a> {
        self.cursor(Family::Data, span)
    }

    /// A cursor over [`Family::Data`] for looking at many rows, one after another: it is made once, and moved by
    /// [`Cursor::seek`]. After a seek it shows the sought row's keys from there on. Whether it shows any of other rows
    /// behind them is up to the engine, so that one with a filter of rows may ask that first.
    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.cursor(Family::Data, &Span::ALL)
    }

    /// What the reader remembers of the row of [`Family::Data`] whose versions' keys begin with `row` and end with
    /// eight bytes more. A reader that remembers nothing says so at no cost.
    fn recall(&self, _row: &[u8]) -> Recall {
        Recall::Unknown(None)
    }

    /// Tells the reader a row's newest version, as it was found after `ticket` was given.
    fn remember(&self, _ticket: Ticket, _row: &[u8], _at: Timestamp, _stored: &[u8]) {}

    /// Where the reader keeps pages of scans, if it does.
    fn pages(&self) -> Option<&PageCache> {
        None
    }

    /// Where the reader notes spans of deleted rows, if it does.
    fn gaps(&self) -> Option<&Gaps> {
        None
    }
}

/// A key and its value.
pub type Entry<'a> = (&'a [u8], &'a [u8]);

/// A cursor over the keys of one span of one family. Keys outside the span are never shown.
pub trait Cursor {
    /// Moves to the first key at or after `key`. Returns false where there is none.
    fn seek(&mut self, key: &[u8]) -> Result<bool, StorageError>;
    /// Moves to the last key strictly before `key`. Returns false where there is none.
    fn seek_before(&mut self, key: &[u8]) -> Result<bool, StorageError>;
    /// Moves to the first key of the span.
    fn first(&mut self) -> Result<bool, StorageError>;
    /// Moves to the last key of the span.
    fn last(&mut self) -> Result<bool, StorageError>;
    /// Moves one key forward.
    ///
    /// # Panics
    /// When the cursor is not on a key.
    fn next(&mut self) -> Result<bool, StorageError>;
    /// Like [`Cursor::next`], and returns the key and its value. A scan thus passes each wrapper once for a version.
    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, StorageError> {
        Ok(if self.next()? { Some((self.key(), self.value())) } else { None })
    }
    /// Moves one key back.
    ///
    /// # Panics
    /// When the cursor is not on a key.
    fn prev(&mut self) -> Result<bool, StorageError>;
    /// The key under the cursor, borrowed until it moves.
    ///
    /// # Panics
    /// When the cursor is not on a key.
    fn key(&self) -> &[u8];
    /// The value under the cursor, borrowed until it moves.
    ///
    /// # Panics
    /// When the cursor is not on a key.
    fn value(&self) -> &[u8];
}

/// An ordered byte store.
pub trait Engine: Reader {
    /// Applies `batch` atomically; batches become visible, and durable, in the order of the calls.
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError>;

    /// As [`Engine::write`], for callers who try again when the device is full. An engine that takes nothing out of the
    /// batch spares the copy.
    fn write_kept(&self, batch: &WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.write(batch.clone(), durability)
    }

    /// Makes everything written so far durable.
    fn sync(&self) -> Result<(), StorageError>;

    /// A view that later writes do not change.
    fn snapshot(&self) -> Box<dyn Reader + '_>;

    /// Like [`Reader::get`], but fails with [`StorageError::Miss`] instead of waiting for the disk. The defaults of this
    /// method and the next two suit an engine without a disk. A wrapper of another engine must forward all three.
    fn cached_get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.get(family, key)
    }

    /// Like [`Reader::cursor`], but any move may fail with [`StorageError::Miss`].
    fn cached_cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.cursor(family, span)
    }

    /// Like [`Reader::rows`], but any move may fail with [`StorageError::Miss`].
    fn cached_rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.cached_cursor(Family::Data, &Span::ALL)
    }

    /// Makes a file of rows of [`Family::Data`], in ascending order of keys, for [`WriteBatch::settle`] or [`WriteBatch::ingest`]:
    /// much cheaper to take in than as many puts. `next` gives them one by one, until it has none or the file has `bytes`,
    /// about. Engines of the same kind and build read each other's files.
    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError>;

    /// The first and the last key of a [sorted file](Engine::sorted_file). `None` if the engine cannot tell, as for a
    /// damaged file. The caller must then assume any key.
    fn file_bounds(&self, _file: &[u8]) -> Option<(Key, Key)> {
        None
    }

    /// Does ahead what settling these files will have to do, so that it takes little time: their rows are in
    /// [`Family::Data`] from now on, and the files are still there.
    fn place(&self, files: &Span) -> Result<(), StorageError>;

    /// How much room there is. Cheap enough to be asked ten times a second.
    fn space(&self) -> Space {
        Space::default()
    }

    /// Roughly how many bytes of files a span of a family takes; zero where the engine does not know. What is not flushed yet
    /// is not counted.
    fn approximate_bytes(&self, _family: Family, _span: &Span) -> u64 {
        0
    }

    /// Gives the space of a span's deleted rows back to the device now, instead of at leisure. Takes as long as reading them.
    fn reclaim(&self, _family: Family, _span: &Span) {}

    /// Merges some of the sorted files that were taken in, where they have become too many. Takes as long as writing them.
    /// Returns `true` if there are fewer files now, so that another call may find more.
    fn merge_small_files(&self) -> bool {
        false
    }

    /// Removes the files that hold nothing but rows from `first` to `last`, both included: it takes no room, as to merge them would.
    /// Only for rows that were deleted and that nobody reads any more, even if some come back, in a span that is not written again.
    fn drop_files(&self, _family: Family, _first: &[u8], _last: &[u8]) {}

    /// Syncs a small write to the engine's folder, and reads it back past every cache. It shares no queue with the
    /// engine's own work, so its time is that of the device.
    fn probe(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Reads files past the caches, and mends their bad blocks. A block that can't be restored is removed, so that
    /// compactions get past it, but only after `mark` has made its hole durable. The engine does not remember holes.
    fn verify(&self, _scope: Scope, _mark: &mut MarkHole<'_>) -> Result<Verified, StorageError> {
        Ok(Verified { is_complete: true, ..Verified::default() })
    }

    /// True if [`Scope::Suspects`] has files. It touches none; [`Engine::probe`] learns those of compactions.
    fn has_suspects(&self) -> bool {
        false
    }

    /// Deletes the bytes of removed blocks, which are kept until all holes are repaired.
    fn drop_remains(&self) {}

    /// True while the engine holds writes back, so that flushes or compactions catch up.
    fn is_throttled(&self) -> bool {
        false
    }

    /// True when the engine would work again if it was opened anew, and will not by itself. The owner asks once a
    /// second while room is short, and an engine may count the calls.
    fn needs_reopening(&self) -> bool {
        false
    }
}

/// Writes the next row's key and value into the two buffers, which are empty; or returns false.
pub type NextRow<'a> = dyn FnMut(&mut Vec<u8>, &mut Vec<u8>) -> bool + 'a;
