//! A folder on the node's disk, or on one that all nodes have mounted.

use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;

use super::{Folder, invalid, percent_decoded};
use crate::{BackupError, Result};

/// What a file is called until it is whole.
const UNFINISHED: &str = ".unfinished";

/// A file goes to the disk in pieces of this size, since a commit on the same disk waits for all that is on its way.
const PIECE_BYTES: usize = 1 << 20;

/// A folder of files.
#[derive(Clone, Debug)]
pub struct LocalFolder {
    root: PathBuf,
}

impl LocalFolder {
    /// Opens `file://` with the rest of its address.
    pub(super) async fn open(url: &str, rest: &str) -> Result<LocalFolder> {
        if !rest.starts_with('/') {
            return Err(invalid(
                url,
                "A folder on the node's disk is written as file:///path, with three slashes.",
            ));
        }
        let path =
            percent_decoded(rest).ok_or_else(|| invalid(url, "What follows a % sign is no character."))?;
        let root = PathBuf::from(path);
        if root.parent().is_none() {
            return Err(invalid(url, "It names the root of the disk and no folder in it."));
        }
        let folder = LocalFolder { root };
        // It is not made here: where a disk is not mounted, backups would fill the one below.
        let root = folder.root.clone();
        if !blocking(move || root.is_dir()).await {
            return Err(BackupError::Missing { name: folder.full_name("") });
        }
        Ok(folder)
    }

    fn write_error(&self, name: &str, error: &std::io::Error) -> BackupError {
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        BackupError::Write { name: self.full_name(name), detail: error.to_string(), is_full }
    }

    fn read_error(&self, name: &str, error: &std::io::Error) -> BackupError {
        let name = self.full_name(name);
        match error.kind() {
            ErrorKind::NotFound => BackupError::Missing { name },
            _ => BackupError::Read { name, detail: error.to_string() },
        }
    }
}

/// Files block, and threads of the runtime must not.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

fn write(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let folder = path.parent().expect("a file lies in a folder");
    std::fs::create_dir_all(folder)?;
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(UNFINISHED);
    let written = std::fs::File::create(&unfinished).and_then(|mut file| {
        for piece in bytes.chunks(PIECE_BYTES) {
            file.write_all(piece)?;
            file.sync_data()?;
        }
        file.sync_all()
    });
    if let Err(error) = written.and_then(|()| std::fs::rename(&unfinished, path)) {
        // What is left of it would only take room.
        let _ = std::fs::remove_file(&unfinished);
        return Err(error);
    }
    // The name is durable when its folder is, and that one's when its own is.
    folder.ancestors().take(3).try_for_each(|folder| std::fs::File::open(folder)?.sync_all())
}

fn read_range(path: &Path, range: Range<u64>) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(path)?;
    file.seek(SeekFrom::Start(range.start))?;
    let mut bytes = Vec::new();
    file.take(range.end.saturating_sub(range.start)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Adds the files below a folder. One that goes meanwhile is not there.
fn list(folder: &Path, root: &Path, out: &mut Vec<(String, u64)>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let Ok(about) = path.metadata() else { continue };
        if about.is_dir() {
            list(&path, root, out)?;
        } else if let Some(name) = path.strip_prefix(root).ok().and_then(Path::to_str)
            && !name.ends_with(UNFINISHED)
        {
            out.push((name.to_owned(), about.len()));
        }
    }
    Ok(())
}

#[async_trait]
impl Folder for LocalFolder {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let path = self.root.join(name);
        blocking(move || write(&path, &bytes)).await.map_err(|e| self.write_error(name, &e))
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        let path = self.root.join(name);
        blocking(move || std::fs::read(path)).await.map(Bytes::from).map_err(|e| self.read_error(name, &e))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let path = self.root.join(name);
        let read = blocking(move || read_range(&path, range)).await;
        read.map(Bytes::from).map_err(|e| self.read_error(name, &e))
    }

    async fn list(&self, below: &str) -> Result<Vec<(String, u64)>> {
        let (folder, root) = (self.root.join(below), self.root.clone());
        let found = blocking(move || {
            let mut found = Vec::new();
            match list(&folder, &root, &mut found) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => Ok(found),
            }
        });
        let mut found = found.await.map_err(|e| self.read_error(below, &e))?;
        found.sort_unstable();
        Ok(found)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        let removed = blocking(move || {
            let removed = std::fs::remove_file(&path);
            // The folders go with their last file.
            for folder in path.ancestors().skip(1).take(2) {
                if std::fs::remove_dir(folder).is_err() {
                    break;
                }
            }
            removed
        });
        match removed.await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(self.write_error(name, &error)),
            _ => Ok(()),
        }
    }

    fn full_name(&self, name: &str) -> String {
        if name.is_empty() {
            self.root.display().to_string()
        } else {
            self.root.join(name).display().to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_are_there_whole_or_not_at_all() {
        let root = std::env::temp_dir().join(format!("meridian-backup-folder-{}", std::process::id()));
        std::fs::create_dir_all(&root).unwrap();
        let folder = super::super::open(&format!("file://{}", root.display())).await.unwrap();
        folder.put("a/b/rows", Bytes::from_static(b"0123456789")).await.unwrap();
        std::fs::write(root.join(format!("a/b/next{UNFINISHED}")), b"half").unwrap();
        assert_eq!(folder.list("").await.unwrap(), [("a/b/rows".to_owned(), 10)]);
        assert_eq!(folder.get_range("a/b/rows", 8..20).await.unwrap(), "89");
        assert!(matches!(folder.get("a/b/next").await, Err(BackupError::Missing { .. })));
        assert_eq!(folder.list("none").await.unwrap(), []);
        let below_a_file = folder.put("a/b/rows/more", Bytes::new()).await;
        assert!(matches!(below_a_file, Err(BackupError::Write { is_full: false, .. })));
        std::fs::remove_file(root.join(format!("a/b/next{UNFINISHED}"))).unwrap();
        folder.delete("a/b/rows").await.unwrap();
        folder.delete("a/b/rows").await.unwrap();
        assert!(!root.join("a").exists(), "folders go with their last file");
        std::fs::remove_dir(&root).unwrap();
    }
}
