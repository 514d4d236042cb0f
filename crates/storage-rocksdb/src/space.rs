//! How much room the device has, and a part of it that is kept back.
//!
//! ```text
//!   free:  |---- Ample ----| 2 R |---- Short ----| R |---- Scarce ----| R/8 |---- Full ----| 0
//!                                                                       ^ puts are refused from here on
//! ```
//! R is [`Options::reserve_bytes`](crate::Options), and less on a small device. Below 2 R the engine's owner takes no new
//! rows, so what is left serves compactions and the records that make room. What memtables hold counts as taken there: it is
//! flushed into files before its part of the write-ahead log goes. So does the room that the compaction of level 0 needs.
//!
//! **Ballast.** Another program may fill the device to the last byte, and then not even a dropped table could be noted. So a
//! file of no content holds some room, and is given up when the device is nearly full. It comes back when there is plenty.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use meridian_storage::{Room, Space, StorageError, WriteBatch};
use rustix::fs::{FallocateFlags, fallocate};

/// Free space is looked up once per this many bytes written; other programs seldom fill a reserve in that time.
const CHECK_EVERY_BYTES: u64 = 1 << 20;

/// The part of the reserve below which puts are refused.
const FULL_PART: u64 = 8;

/// Bytes that a device must take before an engine that it had stopped is opened again.
const TRIAL_BYTES: usize = 8 << 20;

/// What is kept free on a device.
#[derive(Clone, Copy)]
pub(crate) struct Reserve {
    pub(crate) bytes: u64,
    /// On a small device it is at most one part of so many.
    pub(crate) part: u64,
}

impl Reserve {
    fn of(self, total: u64) -> u64 {
        self.bytes.min(total / self.part)
    }

    fn room(self, free: u64, total: u64) -> Room {
        let reserve = self.of(total);
        match free {
            _ if free < reserve / FULL_PART => Room::Full,
            _ if free < reserve => Room::Scarce,
            _ if free < 2 * reserve => Room::Short,
            _ => Room::Ample,
        }
    }
}

/// Free and total bytes; `None` where the device can't be asked.
type Probe = Box<dyn Fn() -> Option<(u64, u64)> + Send + Sync>;

/// The device that a folder is on.
pub(crate) fn device_of(folder: &Path) -> Option<(u64, u64)> {
    let found = rustix::fs::statvfs(folder).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    // Reserved blocks are no part of the capacity, as in `df`. With them, a half-empty disk could count as nearly full.
    let used = found.f_blocks.saturating_sub(found.f_bfree);
    Some((bytes(found.f_bavail), bytes(used + found.f_bavail)))
}

/// Refuses puts while the device is full. While it is, every put looks again, so that writes go on as soon as space is freed.
pub(crate) struct SpaceGuard {
    reserve: Reserve,
    probe: Probe,
    unchecked: AtomicU64,
    full: AtomicBool,
    short: AtomicBool,
}

impl SpaceGuard {
    pub(crate) fn of_folder(folder: PathBuf, reserve: Reserve) -> Self {
        Self::new(Box::new(move || device_of(&folder)), reserve)
    }

    pub(crate) fn new(probe: Probe, reserve: Reserve) -> Self {
        let (full, short) = (AtomicBool::new(false), AtomicBool::new(false));
        let guard = SpaceGuard { reserve, probe, unchecked: AtomicU64::new(0), full, short };
        guard.look();
        guard
    }

    /// Fails where the batch puts something and the device is full. Deletions pass: they make room.
    pub(crate) fn admit(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        let bytes = batch.bytes() as u64;
        let unchecked = self.unchecked.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if unchecked >= CHECK_EVERY_BYTES || self.full.load(Ordering::Relaxed) {
            self.look();
        }
        if self.full.load(Ordering::Relaxed) && batch.puts() {
            return Err(StorageError::NoSpace { detail: "nothing but the last reserve is free".to_owned() });
        }
        Ok(())
    }

    /// Asks the device.
    pub(crate) fn look(&self) -> Space {
        self.look_beyond(0)
    }

    /// Asks the device, of which so many bytes will be taken by what was accepted before.
    pub(crate) fn look_beyond(&self, accepted: u64) -> Space {
        self.unchecked.store(0, Ordering::Relaxed);
        // Where it can't be asked, the write itself will tell.
        let mut space = (self.probe)().map_or_else(Space::default, |(free, total)| Space {
            free,
            total,
            room: self.reserve.room(free, total),
        });
        // A little more than what was missing, so that leadership does not go back and forth.
        let margin = if self.short.load(Ordering::Relaxed) { self.reserve.of(space.total) / 4 } else { 0 };
        if space.total > 0
            && self.reserve.room(space.free.saturating_sub(accepted + margin), space.total) != Room::Ample
        {
            space.room = space.room.max(Room::Short);
        }
        self.short.store(space.room != Room::Ample, Ordering::Relaxed);
        self.full.store(space.room == Room::Full, Ordering::Relaxed);
        space
    }
}

/// Writes and removes a file, to learn whether there is room: of quotas a device does not tell.
pub(crate) fn takes_more(folder: &Path) -> bool {
    let path = folder.join("trial");
    let written = std::fs::write(&path, vec![0x5a; TRIAL_BYTES]).and_then(|()| File::open(&path)?.sync_all());
    // Part of it may be there, too.
    let removed = std::fs::remove_file(&path);
    written.is_ok() && removed.is_ok()
}

/// A file that holds room for bad times.
pub(crate) struct Ballast {
    path: PathBuf,
    size: Reserve,
    held: AtomicBool,
}

impl Ballast {
    pub(crate) fn new(path: PathBuf, size: Reserve) -> Self {
        let held = AtomicBool::new(path.exists());
        Ballast { path, size, held }
    }

    /// Gives the room up on a device that is nearly full, and takes it again where there is plenty. True where it was given up
    /// just now.
    pub(crate) fn trim(&self, space: Space) -> bool {
        let size = self.size.of(space.total);
        let is_held = self.held.load(Ordering::Relaxed);
        if is_held && space.free < size / 2 {
            self.held.store(false, Ordering::Relaxed);
            let removed = std::fs::remove_file(&self.path);
            tracing::warn!(
                bytes = size,
                ok = removed.is_ok(),
                "the disk is full: the room held back is given up"
            );
            return true;
        }
        if !is_held && size > 0 && space.room == Room::Ample && space.free > 8 * size {
            let made = File::create(&self.path)
                .and_then(|file| Ok(fallocate(&file, FallocateFlags::empty(), 0, size)?));
            match made {
                Ok(()) => {}
                // A file system without it: the reserve alone has to do.
                Err(error) => {
                    tracing::debug!(%error, "no room can be held back");
                    let _ = std::fs::remove_file(&self.path);
                }
            }
            self.held.store(true, Ordering::Relaxed);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meridian_storage::Family;

    use super::*;

    const RESERVE: Reserve = Reserve { bytes: 800, part: 16 };

    #[test]
    fn puts_are_refused_on_a_full_device_and_go_on_when_it_has_room() {
        let free = Arc::new(AtomicU64::new(1_000));
        let probed = free.clone();
        let probe = move || Some((probed.load(Ordering::Relaxed), 1 << 40));
        let guard = SpaceGuard::new(Box::new(probe), RESERVE);
        let put = |bytes: usize| {
            let mut batch = WriteBatch::new();
            batch.put(Family::Data, &b"k"[..], vec![0; bytes]);
            batch
        };
        let mut deletion = WriteBatch::new();
        deletion.delete(Family::Data, &b"k"[..]);
        assert_eq!(guard.admit(&put(1)), Ok(()));
        free.store(99, Ordering::Relaxed);
        assert_eq!(guard.admit(&put(1)), Ok(()), "not looked up with every put");
        assert!(matches!(guard.admit(&put(1 << 20)), Err(StorageError::NoSpace { .. })));
        assert!(matches!(guard.admit(&put(1)), Err(StorageError::NoSpace { .. })));
        assert_eq!(guard.admit(&deletion), Ok(()));
        free.store(100, Ordering::Relaxed);
        assert_eq!(guard.admit(&put(1)), Ok(()));
    }

    #[test]
    fn levels_follow_the_reserve_which_is_smaller_on_a_small_device() {
        let levels = |total: u64| [1_600, 1_599, 800, 799, 100, 99].map(|free| RESERVE.room(free, total));
        use Room::{Ample, Full, Scarce, Short};
        assert_eq!(levels(1 << 40), [Ample, Short, Short, Scarce, Scarce, Full]);
        assert_eq!(levels(1_600), [Ample, Ample, Ample, Ample, Short, Scarce], "a reserve of 100");
        assert_eq!(RESERVE.room(11, 1_600), Full);
        let free = Arc::new(AtomicU64::new(1_599));
        let probed = free.clone();
        let guard =
            SpaceGuard::new(Box::new(move || Some((probed.load(Ordering::Relaxed), 1 << 40))), RESERVE);
        let mut after = |now| {
            free.store(now, Ordering::Relaxed);
            guard.look().room
        };
        assert_eq!([1_799, 1_800, 1_600].map(&mut after), [Short, Ample, Ample], "what was short needs more");
        let guard = SpaceGuard::new(Box::new(|| Some((2_000, 1 << 40))), RESERVE);
        assert_eq!([400, 401].map(|accepted| guard.look_beyond(accepted).room), [Ample, Short]);
        let unknown = SpaceGuard::new(Box::new(|| None), RESERVE);
        assert_eq!(unknown.look(), Space::default());
    }

    #[test]
    fn ballast_goes_when_room_is_short_and_comes_back() {
        let folder = std::env::temp_dir().join(format!("meridian-ballast-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let path = folder.join("ballast");
        let ballast = Ballast::new(path.clone(), Reserve { bytes: 1 << 16, part: 16 });
        let space = |free, room| Space { free, total: 1 << 30, room };
        assert!(!ballast.trim(space(1 << 16, Room::Short)), "none is taken where room is short");
        assert!(!path.exists());
        assert!(!ballast.trim(space(1 << 28, Room::Ample)));
        assert_eq!(std::fs::metadata(&path).unwrap().len(), 1 << 16);
        assert!(!ballast.trim(space(1 << 15, Room::Scarce)), "there is some left");
        assert!(ballast.trim(space((1 << 15) - 1, Room::Full)));
        assert!(!path.exists());
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
