//! What RocksDB's errors mean, and what is left of an engine after one.
//!
//! | what happened | RocksDB | the engine |
//! |---|---|---|
//! | the device is full | refuses writes, looks every 5 s whether there is room, and goes on | is full |
//! | a quota is used up | refuses every later write | is full; needs to be opened again when there is room |
//! | the device is full when the write-ahead log needs a new file | the same | the same |
//! | no file can be opened | the same | fails |
//! | anything else, on a synced write | the same | fails |
//!
//! RocksDB tells errors apart by text alone: the status code's name, then what the operating system says of an error number.
//! The texts looked for here come from the same numbers.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use meridian_storage::StorageError;
use rustix::io::Errno;

use crate::encryption::is_damaged_header;

/// What the operating system says of an error.
struct Text(LazyLock<String>);

impl Text {
    fn is_in(&self, detail: &str) -> bool {
        detail.contains(self.0.as_str())
    }
}

fn describe(errno: Errno) -> String {
    let text = io::Error::from(errno).to_string();
    // The standard library adds the number.
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

static FULL: Text = Text(LazyLock::new(|| describe(Errno::NOSPC)));
static QUOTA: Text = Text(LazyLock::new(|| describe(Errno::DQUOT)));
static FILES_OF_PROCESS: Text = Text(LazyLock::new(|| describe(Errno::MFILE)));
static FILES_OF_SYSTEM: Text = Text(LazyLock::new(|| describe(Errno::NFILE)));

/// RocksDB's own words for a device that it was told to leave alone.
const SPACE_LIMIT: &str = "Space limit reached";

/// An error of RocksDB.
pub(crate) fn storage_error(error: rocksdb::Error) -> StorageError {
    let kind = error.kind();
    let detail = error.into_string();
    if kind == rocksdb::ErrorKind::Corruption {
        return StorageError::Corruption { detail };
    }
    if FULL.is_in(&detail) || QUOTA.is_in(&detail) || detail.contains(SPACE_LIMIT) {
        return StorageError::NoSpace { detail };
    }
    if FILES_OF_PROCESS.is_in(&detail) || FILES_OF_SYSTEM.is_in(&detail) {
        return StorageError::NoFiles { detail };
    }
    StorageError::Io { detail }
}

/// As [`storage_error`], for reads. Only a read that must not wait for the disk can be incomplete.
pub(crate) fn read_error(error: rocksdb::Error) -> StorageError {
    if error.kind() == rocksdb::ErrorKind::Incomplete { StorageError::Miss } else { storage_error(error) }
}

/// As [`storage_error`], for opening, where the folder's lock can be held by another process (or another engine of
/// this one).
pub(crate) fn open_error(error: rocksdb::Error) -> StorageError {
    match storage_error(error) {
        StorageError::Io { detail } if is_lock_error(&detail) => StorageError::Locked { detail },
        other => other,
    }
}

fn is_lock_error(detail: &str) -> bool {
    detail.contains("lock file") || detail.contains("lock hold by current process")
}

/// An error of the file system.
pub(crate) fn io_error(error: io::Error) -> StorageError {
    let detail = error.to_string();
    match Errno::from_io_error(&error) {
        Some(Errno::NOSPC | Errno::DQUOT) => StorageError::NoSpace { detail },
        Some(Errno::MFILE | Errno::NFILE) => StorageError::NoFiles { detail },
        _ if is_damaged_header(&error) => StorageError::Corruption { detail },
        _ => StorageError::Io { detail },
    }
}

/// RocksDB's error does not say whether it will go on. It will not, if the device has had room at so many looks in a row.
/// They come once a second, so this leaves time for several of its attempts, each with a flush.
const LOOKS_MAX: u32 = 30;

/// What an engine's writes have come to.
#[derive(Default)]
pub(crate) struct Health {
    /// A synced write or a sync failed: what is on disk is not known, and no write may succeed any more.
    failed: AtomicBool,
    /// RocksDB has met a full device, and refuses writes until it has found room.
    stopped: AtomicBool,
    /// It has met one in a way that it does not come back from.
    needs_reopening: AtomicBool,
    /// The looks in a row that have found room, and RocksDB still stopped.
    looks: AtomicU32,
}

impl Health {
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    pub(crate) fn needs_reopening(&self) -> bool {
        self.needs_reopening.load(Ordering::Acquire)
    }

    /// True if RocksDB will not go on by itself, although the device has room. Each call is one look.
    pub(crate) fn is_stuck(&self, has_room: impl FnOnce() -> bool) -> bool {
        if (self.is_stopped() || self.needs_reopening()) && has_room() {
            return self.needs_reopening() || self.looks.fetch_add(1, Ordering::Relaxed) >= LOOKS_MAX;
        }
        self.looks.store(0, Ordering::Relaxed);
        false
    }

    /// Fails where no write may succeed.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if self.has_failed() {
            return Err(StorageError::Io { detail: "an earlier synced write failed".to_owned() });
        }
        if self.needs_reopening() {
            return Err(StorageError::NoSpace { detail: "the engine waits to be opened again".to_owned() });
        }
        Ok(())
    }

    /// Notes how a write ended, or a sync.
    pub(crate) fn note(&self, result: Result<(), StorageError>, is_synced: bool) -> Result<(), StorageError> {
        let error = match result {
            Ok(()) => {
                if self.stopped.load(Ordering::Relaxed) {
                    self.stopped.store(false, Ordering::Release);
                    self.looks.store(0, Ordering::Relaxed);
                    tracing::info!("the disk has room again: the engine writes");
                }
                return Ok(());
            }
            Err(error) => error,
        };
        match error {
            StorageError::NoSpace { detail } => {
                self.stopped.store(true, Ordering::Release);
                if QUOTA.is_in(&detail) {
                    self.give_up(&detail);
                }
                Err(StorageError::NoSpace { detail })
            }
            // A file that could not be extended takes nothing more. No sync has failed: nothing is lost but what was refused.
            StorageError::Io { detail } if self.is_stopped() => {
                self.give_up(&detail);
                Err(StorageError::NoSpace { detail })
            }
            error => {
                if is_synced && !self.failed.swap(true, Ordering::AcqRel) {
                    tracing::error!(%error, "synced write failed: the engine refuses every later write");
                }
                Err(error)
            }
        }
    }

    pub(crate) fn give_up(&self, detail: &str) {
        if !self.needs_reopening.swap(true, Ordering::AcqRel) {
            tracing::error!(detail, "the engine has to be opened again, as soon as its disk has room");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_another_holds_has_its_own_words() {
        assert!(is_lock_error("IO error: While lock file: /d/LOCK: Resource temporarily unavailable"));
        assert!(is_lock_error(
            "IO error: lock hold by current process, acquire time 1 acquiring thread 2: /d/LOCK"
        ));
        assert!(!is_lock_error("IO error: While fdatasync: /d/000004.log: Input/output error"));
    }

    fn no_space(errno: Errno) -> StorageError {
        io_error(errno.into())
    }

    #[test]
    fn errors_are_told_apart_by_what_the_system_says_of_their_numbers() {
        assert_eq!(describe(Errno::NOSPC), "No space left on device");
        assert!(matches!(no_space(Errno::NOSPC), StorageError::NoSpace { .. }));
        assert!(matches!(no_space(Errno::DQUOT), StorageError::NoSpace { .. }));
        assert!(matches!(no_space(Errno::MFILE), StorageError::NoFiles { .. }));
        assert!(matches!(no_space(Errno::IO), StorageError::Io { .. }));
    }

    #[test]
    fn a_full_device_is_no_failure_and_a_quota_needs_a_new_engine() {
        let health = Health::default();
        assert!(health.note(Err(no_space(Errno::NOSPC)), true).is_err());
        assert!(health.is_stopped() && health.check().is_ok());
        assert!(health.note(Ok(()), true).is_ok());
        assert!(!health.is_stopped());
        assert!(health.note(Err(no_space(Errno::DQUOT)), true).is_err());
        assert!(health.needs_reopening() && !health.has_failed());
        assert!(matches!(health.check(), Err(StorageError::NoSpace { .. })));
    }

    #[test]
    fn an_engine_is_stuck_only_if_it_stays_stopped_beside_room() {
        let health = Health::default();
        let is_patient = || (0..LOOKS_MAX).all(|_| !health.is_stuck(|| true));
        assert!(health.note(Err(no_space(Errno::NOSPC)), true).is_err());
        assert!(is_patient() && !health.is_stuck(|| false) && is_patient());
        assert!(health.note(Ok(()), true).is_ok());
        assert!(health.note(Err(no_space(Errno::NOSPC)), true).is_err());
        assert!(is_patient() && health.is_stuck(|| true));
    }

    #[test]
    fn a_writer_that_gave_up_on_a_full_device_is_no_failure_and_a_lost_write_is_one() {
        let previous = || StorageError::Io { detail: "Writer has previous error.".to_owned() };
        let health = Health::default();
        let _full = health.note(Err(no_space(Errno::NOSPC)), false);
        assert!(matches!(health.note(Err(previous()), true), Err(StorageError::NoSpace { .. })));
        assert!(health.needs_reopening() && !health.has_failed());
        let health = Health::default();
        assert_eq!(health.note(Err(previous()), true), Err(previous()));
        assert!(health.has_failed() && !health.needs_reopening());
    }
}
