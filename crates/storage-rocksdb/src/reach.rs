//! How far an engine's write-ahead log and manifest were synced.
//!
//! Neither file says where it ends, so one that was cut looks like one whose tail a crash has torn. The file `reach`
//! tells them apart:
//!
//! ```text
//!   sequence number (8) | manifest's number (8) | manifest's length (8) | CRC-32C of these (4)
//! ```
//! Invariant: it names only what is durable. So it needs no sync of its own, and any older version of it is true, too.
//! An earlier release leaves such an older version, since it ignores the file. A missing or damaged file
//! claims nothing. The numbers are little-endian, and are not encrypted.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_storage::StorageError;
use parking_lot::Mutex;

use crate::failure::io_error;
use crate::{Keyring, manifest};

pub(crate) const REACH: &str = "reach";

/// A place in the series of an engine's manifests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Place {
    /// The number in the manifest's name.
    pub(crate) number: u64,
    /// The end of a record.
    pub(crate) length: u64,
}

/// The positions that a recovery must reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Reach {
    /// RocksDB's sequence number of the last change.
    pub(crate) sequence: u64,
    pub(crate) manifest: Place,
}

impl Reach {
    pub(crate) fn read(folder: &Path) -> io::Result<Reach> {
        match fs::read(folder.join(REACH)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Reach::default()),
            read => Ok(Reach::decode(&read?).unwrap_or_default()),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Reach> {
        let number = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let manifest = Place { number: number(8)?, length: number(16)? };
        Some(Reach { sequence: number(0)?, manifest }).filter(|reach| bytes.starts_with(&reach.encode()))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes =
            [self.sequence, self.manifest.number, self.manifest.length].map(u64::to_le_bytes).concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }
}

/// Keeps the file of an open engine. It also locks the folder, because the log is cut before RocksDB takes its own lock.
pub(crate) struct ReachFile {
    folder: PathBuf,
    keys: Option<Arc<Keyring>>,
    file: File,
    /// `None` until the engine has opened.
    noted: Mutex<Option<Reach>>,
}

impl ReachFile {
    pub(crate) fn lock(folder: &Path, keys: Option<Arc<Keyring>>) -> Result<ReachFile, StorageError> {
        let file = File::options().write(true).create(true).truncate(false).open(folder.join(REACH));
        let file = file.map_err(io_error)?;
        match file.try_lock() {
            Ok(()) => Ok(ReachFile { folder: folder.to_owned(), keys, file, noted: Mutex::default() }),
            Err(TryLockError::WouldBlock) => {
                Err(StorageError::Locked { detail: folder.display().to_string() })
            }
            Err(TryLockError::Error(error)) => Err(io_error(error)),
        }
    }

    /// Withdraws what the file claims, durably.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.file.set_len(0).and_then(|()| self.file.sync_all())
    }

    /// Notes the manifest of an engine that has just opened. RocksDB has flushed all that it has recovered.
    pub(crate) fn begin(&self) {
        *self.noted.lock() = Some(Reach::default());
        self.note_manifest();
    }

    /// Notes that all changes up to this one are synced.
    pub(crate) fn note_sequence(&self, sequence: u64) {
        self.note(Reach { sequence, ..Reach::default() });
    }

    /// Notes the records that the manifest has gained.
    pub(crate) fn note_manifest(&self) {
        let Some(noted) = *self.noted.lock() else { return };
        match manifest::sync_beyond(&self.folder, self.keys.as_deref(), noted.manifest) {
            Ok(manifest) => self.note(Reach { manifest, ..noted }),
            // RocksDB may just have replaced the manifest. The next probe looks again.
            Err(error) => tracing::debug!(%error, "the length of the manifest is not noted"),
        }
    }

    fn note(&self, found: Reach) {
        let mut noted = self.noted.lock();
        let Some(noted) = noted.as_mut() else { return };
        let reach = Reach {
            sequence: noted.sequence.max(found.sequence),
            manifest: noted.manifest.max(found.manifest),
        };
        if std::mem::replace(noted, reach) != reach
            && let Err(error) = self.file.write_all_at(&reach.encode(), 0)
        {
            // The changes themselves are durable, so their writer must not fail.
            tracing::warn!(%error, "the file {REACH} can't be written: a cut of the log might go unnoticed");
        }
    }
}

impl Drop for ReachFile {
    fn drop(&mut self) {
        self.note_manifest();
        // A child process shares the lock until its `exec`, so closing the file might not end it.
        self.file.unlock().ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_frozen_and_checked() {
        let reach = Reach { sequence: 258, manifest: Place { number: 5, length: 7 } };
        let bytes = reach.encode();
        assert_eq!(bytes[..24], *b"\x02\x01\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0");
        assert_eq!(Reach::decode(&bytes), Some(reach));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!((Reach::decode(&changed), Reach::decode(&bytes[..at])), (None, None), "byte {at}");
        }
    }
}
