//! The folder of a node's temporary files.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_encryption::{Counter, Key};

/// Free bytes that temporary files leave on their disk, and the part of it on a small one. When half of that is left, a node
/// gives its leadership away, which no query is worth.
const LEFT_FREE: u64 = 1 << 30;
const LEFT_FREE_PART: u64 = 4;

/// What the names of temporary files begin with. Nothing else in the folder is touched.
const PREFIX: &str = "spill.";

/// Where the statements of a node put rows that do not fit into memory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TemporaryFiles(Arc<Folder>);

#[derive(Debug)]
struct Folder {
    path: PathBuf,
    /// Numbers files.
    next: AtomicU64,
    is_encrypted: bool,
}

impl TemporaryFiles {
    /// Opens the folder, which is for its owner alone, and removes what an earlier process has left in it. No other process
    /// may use it meanwhile.
    ///
    /// # Errors
    /// It can't be made or read.
    pub fn open(path: PathBuf, is_encrypted: bool) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o700))?;
        for entry in std::fs::read_dir(&path)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(TemporaryFiles(Arc::new(Folder { path, next: AtomicU64::new(1), is_encrypted })))
    }

    /// A new file, for the owner alone.
    pub(super) fn create(&self) -> io::Result<(File, PathBuf)> {
        let number = self.0.next.fetch_add(1, Ordering::Relaxed);
        let path = self.0.path.join(format!("{PREFIX}{number}"));
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        Ok((file, path))
    }

    /// The cipher for a new file, if the node is encrypted. Its key is never stored: no later process reads the file.
    pub(super) fn new_cipher(&self) -> Option<Arc<Counter>> {
        self.0.is_encrypted.then(|| Arc::new(Counter::new(&Key::random())))
    }

    /// Whether the disk has room for more temporary files. Where it can't be asked, the next write will tell.
    pub(super) fn has_room(&self) -> bool {
        rustix::fs::statvfs(&self.0.path)
            .map_or(true, |disk| is_ample(disk.f_bavail, disk.f_blocks, disk.f_frsize))
    }

    /// How many files there have been.
    pub fn made(&self) -> u64 {
        self.0.next.load(Ordering::Relaxed) - 1
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    #[cfg(test)]
    pub(crate) fn for_tests(name: &str) -> Self {
        let folder = format!("meridian-spill-{name}-{}", std::process::id());
        TemporaryFiles::open(std::env::temp_dir().join(folder), true).unwrap()
    }
}

fn is_ample(free_blocks: u64, blocks: u64, block_bytes: u64) -> bool {
    let total = blocks.saturating_mul(block_bytes);
    free_blocks.saturating_mul(block_bytes) >= LEFT_FREE.min(total / LEFT_FREE_PART)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_process_leaves_nothing_behind() {
        let files = TemporaryFiles::for_tests("left-overs");
        let (file, path) = files.create().unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::metadata(files.path()).unwrap().permissions().mode() & 0o777, 0o700);
        let other = files.path().join("note");
        std::fs::write(&other, "not of this program").unwrap();
        let again = TemporaryFiles::open(files.path().to_owned(), false).unwrap();
        assert!(!path.exists() && other.exists());
        std::fs::remove_dir_all(again.path()).unwrap();
    }

    #[test]
    fn the_store_has_its_room_before_temporary_files() {
        let free = |free: u64, total: u64| is_ample(free >> 10, total >> 10, 1 << 10);
        assert!(free(1 << 30, 1 << 40) && !free((1 << 30) - 1_024, 1 << 40));
        assert!(free(1 << 20, 4 << 20) && !free((1 << 20) - 1_024, 4 << 20), "a small disk");
    }
}
