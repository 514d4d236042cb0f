//! The storage engine on RocksDB: the only crate that names RocksDB.
//!
//! A node opens two of them (see [`meridian_storage`]): the log engine, whose writes are synced and whose contents are
//! deleted soon, and the data engine, whose writes are buffered. They share one block cache ([`SharedCache`]).
//!
//! | family | tuned for |
//! |---|---|
//! | Log | entries that live for seconds: small memtables, two merged per flush, so that most entries die before they reach a file |
//! | State, Staged, Node | small, hot |
//! | Files | large values that live for seconds |
//! | Data | point reads by a prefix bloom filter over the row prefix of version keys, in files and memtables; long scans |
//!
//! **Bloom filters.** The prefix of a version key is all but its timestamp. A cursor whose span is the versions of one
//! row ([`meridian_keys::version::is_one_row`]) asks the filters; every other cursor is a total-order one, since a filter
//! says nothing of neighbours. Files are told of no whole keys: nobody knows a version's exact timestamp beforehand.
//!
//! **Memory.** Filters and indexes are charged to the block cache. Those of the Data family are partitioned, so the part
//! that is pinned stays small however large the data grows.
//!
//! **Durability.** A synced write returns after fdatasync of the write-ahead log, whose files are recycled, and the first
//! ones written ahead (module `wal_ahead`), so that a sync need not wait for the file system's metadata. A buffered write has been handed to the operating system: it
//! survives the process, not the machine. Recovery stops at the first torn record, so what survives is a prefix. An engine
//! that has lost a synced write, or a record of its manifest, does not open (modules `wal` and `reach`).
//!
//! **Failure.** Invariant: after an I/O error on a synced write or a sync no later write succeeds, because the kernel
//! may have dropped the dirty pages that an fsync failed to write, and a second fsync would then report success
//! ("fsyncgate"). Only a new process, which reads back what is there, may go on.
//!
//! **A full device** is no failure (modules `space` and `failure`). [`Engine::space`](meridian_storage::Engine::space) says
//! early that room is short, so that the engine's owner takes no new rows while there is still room to note that others are
//! dropped. When it is full, puts are refused; reads and deletions pass. Should RocksDB meet the end of the device all the
//! same, it refuses writes and tries every few seconds whether it can go on.
//!
//! **A bad block** of the data engine costs its keys, and stops nothing else (modules `mend` and `table_file`).
//!
//! **Encryption.** With [`Options::keys`], all files with rows or keys are encrypted (module `encryption`).
//!
//! **Garbage.** There is no compaction filter (I-11). RocksDB shows a filter keys that a memtable, a newer file or a
//! range deletion has deleted, and ignores snapshots for it. Old versions are deleted like any key.

#![cfg_attr(test, allow(clippy::unwrap_used))]

// The bindings lack this option.
#[allow(unsafe_code)]
mod bottommost;
mod build_flags;
mod cursor;
mod edits;
mod encryption;
mod engine;
mod failure;
mod files;
mod fragments;
// The bindings keep their handles private.
#[allow(unsafe_code)]
mod handles;
mod manifest;
mod mend;
// The bindings have no way to set a collector of properties, or a filter of tables.
#[allow(unsafe_code)]
mod newest;
mod options;
mod probe;
mod reach;
mod seal;
mod small_files;
mod space;
mod table_file;
mod wal;
mod wal_ahead;
mod write_order;

pub use build_flags::missing_build_flags;
pub use encryption::{EncryptedFile, KEYS, Keyring, LockedKeys, NodeKey, has_encrypted_files};
pub use engine::{EngineMetrics, RocksEngine};
pub use manifest::{check_manifest, restore_current, restore_manifest};
pub use mend::keep_remains;
pub use options::{Options, SharedCache};

#[cfg(test)]
mod bad_blocks;
#[cfg(test)]
mod full_device;
#[cfg(test)]
mod harms;
#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
