//! A folder on the node's disk, or on one that all nodes have mounted.

use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;
use meridian_http::percent_decoded;
use meridian_tuning::tunable;

use super::{Folder, blocking, invalid};
use crate::keys::KEYS;
use crate::manifest::is_backup_name;
use crate::{BackupError, Result};

/// What a file is called until it is whole.
const UNFINISHED: &str = ".unfinished";

tunable! {
    /// A file goes to the disk in pieces of this size, since a commit on the same disk waits for all that is on its way.
    const PIECE_BYTES: usize = 1 << 20, small = 1 << 10;
}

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
            return Err(invalid(url, "It names the root of the disk and no directory in it."));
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

fn write(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let folder = path.parent().expect("a file lies in a folder");
    // Backups hold all that the data folder is closed for, verifiers of passwords included.
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut unfinished = path.as_os_str().to_owned();
    // A paused node may still have this file open, so each writer has a name of its own.
    unfinished.push(format!(".{:016x}{UNFINISHED}", RandomState::new().hash_one(path)));
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&unfinished);
    let written = file.and_then(|mut file| {
        for piece in bytes.chunks(PIECE_BYTES.piece_of(bytes.len())) {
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
    meridian_kernel::sync_with_parents(folder)
}

/// Removes the half-written files of a folder that has no whole one. Lists do not show them.
fn remove_unfinished(folder: &Path) -> std::io::Result<()> {
    let mut unfinished = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if !path.to_string_lossy().ends_with(UNFINISHED) {
            return Ok(());
        }
        unfinished.push(path);
    }
    unfinished.iter().try_for_each(std::fs::remove_file)
}

fn read_range(path: &Path, range: Range<u64>) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(path)?;
    file.seek(SeekFrom::Start(range.start))?;
    let mut bytes = Vec::new();
    file.take(range.end.saturating_sub(range.start)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl LocalFolder {
    /// Adds the files of backups below a folder. What goes meanwhile is not there; any other error is one, since a list that lacks
    /// a manifest would have an older backup restored.
    fn add_files(&self, below: &Path, out: &mut Vec<(String, u64)>) -> Result<()> {
        let unless_gone = |name: &Path, error: std::io::Error| match error.kind() {
            ErrorKind::NotFound => Ok(()),
            _ => Err(self.read_error(&name.to_string_lossy(), &error)),
        };
        let entries = std::fs::read_dir(self.root.join(below)).and_then(Iterator::collect);
        let entries: Vec<std::fs::DirEntry> = match entries {
            Ok(entries) => entries,
            Err(error) => return unless_gone(below, error),
        };
        // Files lie in `chain/backup`, but for a chain's keys. Other folders are not entered: some are closed, as
        // `lost+found` is.
        let depth = below.components().count();
        for entry in entries {
            let Ok(name) = entry.file_name().into_string() else { continue };
            let is_file = depth >= 2 || (depth == 1 && name == KEYS);
            if name.ends_with(UNFINISHED) || !(is_file || is_backup_name(&name)) {
                continue;
            }
            let name = below.join(name);
            match entry.path().metadata() {
                Ok(about) if is_file && about.is_file() => {
                    out.push((name.to_string_lossy().into_owned(), about.len()));
                }
                Ok(about) if !is_file && about.is_dir() => self.add_files(&name, out)?,
                Ok(_) => {}
                Err(error) => unless_gone(&name, error)?,
            }
        }
        Ok(())
    }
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
        let (folder, below) = (self.clone(), PathBuf::from(below));
        let found = blocking(move || {
            let mut found = Vec::new();
            folder.add_files(&below, &mut found).map(|()| found)
        });
        let mut found = found.await?;
        found.sort_unstable();
        Ok(found)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        let (path, depth) = (self.root.join(name), name.matches('/').count());
        let removed = blocking(move || {
            let removed = std::fs::remove_file(&path);
            // The folders go with their last file.
            for folder in path.ancestors().skip(1).take(depth) {
                if remove_unfinished(folder).and_then(|()| std::fs::remove_dir(folder)).is_err() {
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
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[tokio::test]
    async fn files_are_there_whole_or_not_at_all() {
        let root = std::env::temp_dir().join(format!("meridian-backup-folder-{}", std::process::id()));
        std::fs::create_dir_all(&root).unwrap();
        let folder = super::super::open(&format!("file://{}", root.display())).await.unwrap();
        folder.put("20260101T0/20260101T1/rows", Bytes::from_static(b"0123456789")).await.unwrap();
        std::fs::write(root.join(format!("20260101T0/20260101T1/next{UNFINISHED}")), b"half").unwrap();
        assert_eq!(folder.list("").await.unwrap(), [("20260101T0/20260101T1/rows".to_owned(), 10)]);
        assert_eq!(folder.get_range("20260101T0/20260101T1/rows", 8..20).await.unwrap(), "89");
        assert!(matches!(folder.get("20260101T0/20260101T1/next").await, Err(BackupError::Missing { .. })));
        assert_eq!(folder.list("none").await.unwrap(), []);
        let below_a_file = folder.put("20260101T0/20260101T1/rows/more", Bytes::new()).await;
        assert!(matches!(below_a_file, Err(BackupError::Write { is_full: false, .. })));
        folder.delete("20260101T0/20260101T1/rows").await.unwrap();
        folder.delete("20260101T0/20260101T1/rows").await.unwrap();
        assert!(!root.join("20260101T0").exists(), "folders go with their last file");
        std::fs::remove_dir(&root).unwrap();
    }

    #[tokio::test]
    async fn files_are_private_and_only_folders_of_backups_are_entered() {
        let root = std::env::temp_dir().join(format!("meridian-backup-private-{}", std::process::id()));
        std::fs::create_dir_all(&root).unwrap();
        let folder = LocalFolder { root: root.clone() };
        let name = "20260101T0/20260101T1/rows";
        folder.put(name, Bytes::new()).await.unwrap();
        let mode = |name: &Path| root.join(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(Path::new(name).ancestors().take(3).map(mode).collect::<Vec<_>>(), [0o600, 0o700, 0o700]);
        // A link to itself can't be read by anybody, root included.
        symlink("lost+found", root.join("lost+found")).unwrap();
        folder.put(&format!("sub/{name}"), Bytes::new()).await.unwrap();
        assert_eq!(folder.list("").await.unwrap(), [(name.to_owned(), 0)]);
        let manifest = root.join(name).with_file_name("manifest");
        symlink("manifest", &manifest).unwrap();
        let error = folder.list("").await.unwrap_err();
        assert!(matches!(&error, BackupError::Read { name, .. } if Path::new(name) == manifest), "{error}");
        std::fs::remove_dir_all(&root).unwrap();
    }
}
