//! Tests on a device that is really full: a small file system, mounted where root may.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use meridian_storage::{Durability, Engine, Family, Reader, StorageError, WriteBatch};

use crate::{Options, RocksEngine, SharedCache};

struct Device(PathBuf);

impl Device {
    fn mount(name: &str, size: &str) -> Option<Device> {
        let path = std::env::temp_dir().join(format!("meridian-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).unwrap();
        let size = format!("size={size}");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&path).output();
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

fn put(engine: &RocksEngine, i: u32) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    batch.put(Family::Log, i.to_be_bytes().to_vec(), vec![i as u8; 3_000]);
    engine.write(batch, Durability::Synced)
}

/// RocksDB itself meets the end of the device, since nothing is kept back. It goes on when there is room, a sync in between does
/// not end it, and what a crash leaves afterwards is no damage.
#[test]
fn an_engine_goes_on_after_a_full_device_and_opens_after_a_crash() {
    let Some(device) = Device::mount("full-device", "96m") else { return };
    let folder = device.0.join("log");
    // No file of the log is there beforehand to be overwritten.
    let options = Options {
        reserve_bytes: 0,
        ballast: false,
        wal_ahead_bytes: 0,
        wal_recycled: 0,
        ..Options::log(SharedCache::new(8 << 20))
    };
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
