//! Tests on a device that is really full: a small file system, mounted where root may.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use meridian_storage::{Durability, Engine, Family, Reader, StorageError, WriteBatch};

use crate::{Options, RocksEngine, SharedCache};

struct Device(PathBuf);

impl Device {
    fn mount(name: &str, limits: &str) -> Option<Device> {
        let path = std::env::temp_dir().join(format!("meridian-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", limits, "tmpfs"]).arg(&path).output();
        if !mounted.is_ok_and(|out| out.status.success()) {
            let reason = "a small file system can't be mounted here (needs root)";
            assert!(std::env::var_os("MERIDIAN_NO_SKIPS").is_none(), "no test may be skipped: {reason}");
            println!("skipped: {reason}");
            return None;
        }
        Some(Device(path))
    }

    /// Takes all that is free.
    fn fill(&self) -> PathBuf {
        let path = self.0.join("other-program");
        let mut file = std::fs::File::create(&path).unwrap();
        for size in [1 << 20, 4096] {
            while std::io::Write::write_all(&mut file, &vec![1u8; size]).is_ok() {}
        }
        path
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
        let _ = std::fs::remove_dir(&self.0);
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// No room is kept back, and no file of the log is there beforehand to be overwritten.
fn without_reserves() -> Options {
    Options {
        reserve_bytes: 0,
        ballast: false,
        wal_ahead_bytes: 0,
        wal_recycled: 0,
        ..Options::log(SharedCache::new(8 << 20))
    }
}

fn put(engine: &RocksEngine, i: u32) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    batch.put(Family::Log, i.to_be_bytes().to_vec(), vec![i as u8; 3_000]);
    engine.write(batch, Durability::Synced)
}

/// RocksDB itself meets the end of the device, since nothing is kept back. It goes on when there is room, a sync in between does
/// not end it, and what a crash leaves afterwards is no damage.
#[test]
fn an_engine_goes_on_after_a_full_device_and_opens_after_a_crash() {
    let Some(device) = Device::mount("full-device", "size=96m") else { return };
    let folder = device.0.join("log");
    let options = without_reserves();
    let engine = RocksEngine::open(&folder, &options).unwrap();
    (0..100).for_each(|i| put(&engine, i).unwrap());
    let mut next = 100;
    for _round in 0..3 {
        let file = device.fill();
        let refused = loop {
            match put(&engine, next) {
                Ok(()) => next += 1,
                Err(error) => break error,
            }
        };
        assert!(matches!(refused, StorageError::NoSpace { .. }), "{refused}");
        assert!(matches!(engine.sync(), Err(StorageError::NoSpace { .. })));
        assert!(!engine.has_failed() && !engine.needs_reopening());
        assert_eq!(engine.get(Family::Log, &7u32.to_be_bytes()).unwrap().unwrap().len(), 3_000);
        std::fs::remove_file(file).unwrap();
        let start = Instant::now();
        while let Err(error) = put(&engine, next) {
            assert!(matches!(error, StorageError::NoSpace { .. }), "{error}");
            assert!(start.elapsed() < Duration::from_secs(60), "it does not go on: {error}");
            std::thread::sleep(Duration::from_millis(50));
        }
        next += 1;
        engine.sync().unwrap();
        // As a crash at this moment would leave it.
        let crashed = device.0.join("crashed");
        copy(&folder, &crashed);
        let again = RocksEngine::open(&crashed, &options).unwrap();
        (0..next).for_each(|i| assert!(again.get(Family::Log, &i.to_be_bytes()).unwrap().is_some(), "{i}"));
        drop(again);
        std::fs::remove_dir_all(crashed).unwrap();
    }
}

/// The device has no inode left. An encrypted log fails in the same way without room for its header.
#[test]
fn an_engine_that_could_not_begin_a_log_asks_to_be_opened_again() {
    let Some(device) = Device::mount("no-inodes", "size=96m,nr_inodes=64") else { return };
    let (folder, others) = (device.0.join("log"), device.0.join("others"));
    let engine = RocksEngine::open(&folder, &without_reserves()).unwrap();
    put(&engine, 0).unwrap();
    std::fs::create_dir(&others).unwrap();
    assert!((0..64).any(|i| std::fs::File::create(others.join(i.to_string())).is_err()));
    assert!(engine.db().flush_cf(engine.handle(Family::Log)).is_err());
    assert!(matches!(put(&engine, 1), Err(StorageError::NoSpace { .. })));
    assert!(!(0..100).any(|_| engine.needs_reopening()), "a new engine would fail too");

    std::fs::remove_dir_all(others).unwrap();
    assert!((0..100).any(|_| engine.needs_reopening()));
    drop(engine);
    let engine = RocksEngine::open(&folder, &without_reserves()).unwrap();
    assert!(engine.get(Family::Log, &0u32.to_be_bytes()).unwrap().is_some());
    put(&engine, 1).unwrap();
}
