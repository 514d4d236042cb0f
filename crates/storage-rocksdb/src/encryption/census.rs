//! Finds out which data key each file of an engine has.

use std::collections::HashMap;
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::Keyring;
use super::header::{self, Header, KeyId};
use crate::files::ARRIVING;
use crate::manifest::MANIFEST;

/// A file of an engine that has a sound header.
pub struct EncryptedFile {
    /// Where it is.
    pub path: PathBuf,
    /// Its size on the disk.
    pub bytes: u64,
    key: KeyId,
}

impl EncryptedFile {
    /// The number of its data key.
    pub fn key(&self) -> u32 {
        self.key.number
    }

    /// True if a rotation rewrites it. RocksDB writes a new manifest only when it opens.
    pub fn is_rotated(&self) -> bool {
        !is_manifest(&self.path)
    }
}

fn is_manifest(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(MANIFEST.as_bytes()))
}

pub(super) fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

/// `None` if the file or folder is gone. A running engine deletes files at any time.
fn present<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// The tables, blobs, logs and manifests in a folder.
fn stored_files(folder: &Path) -> io::Result<Vec<DirEntry>> {
    let Some(entries) = present(fs::read_dir(folder))? else { return Ok(Vec::new()) };
    let mut entries = entries.collect::<io::Result<Vec<DirEntry>>>()?;
    entries.retain(|entry| {
        let path = entry.path();
        is_manifest(&path) || ["sst", "blob", "log"].iter().any(|extension| has_extension(&path, extension))
    });
    Ok(entries)
}

fn key_of(path: &Path) -> io::Result<Option<KeyId>> {
    let Some(file) = present(File::open(path))? else { return Ok(None) };
    Ok(header::read_bytes(&file)?.and_then(|bytes| Header::decode(&bytes)).map(|header| header.key))
}

/// True if a manifest or a write-ahead log of the engine in `folder` is encrypted.
///
/// # Errors
/// The folder can't be listed.
pub fn has_encrypted_files(folder: &Path) -> io::Result<bool> {
    let paths = stored_files(folder)?.into_iter().map(|entry| entry.path());
    // The engine reports a file that can't be read.
    Ok(paths
        .filter(|path| is_manifest(path) || has_extension(path, "log"))
        .any(|path| matches!(key_of(&path), Ok(Some(_)))))
}

/// Remembers the keys of tables, by path and inode: there are many, and their headers never change.
#[derive(Default)]
pub(crate) struct Census(Mutex<HashMap<(PathBuf, u64), KeyId>>);

impl Census {
    /// The files of the engine in `folder`, with those that are being written or wait to be deleted.
    pub(super) fn take(&self, folder: &Path) -> io::Result<Vec<EncryptedFile>> {
        let mut tables = self.0.lock();
        let (known, mut files) = (std::mem::take(&mut *tables), Vec::new());
        // A file moves from the first folder to the second, so this order misses none.
        for entry in stored_files(&folder.join(ARRIVING))?.into_iter().chain(stored_files(folder)?) {
            let name = (entry.path(), entry.ino());
            let key = match known.get(&name) {
                Some(key) => Some(*key),
                None => key_of(&name.0)?,
            };
            let (Some(key), Some(metadata)) = (key, present(entry.metadata())?) else { continue };
            files.push(EncryptedFile { path: name.0.clone(), bytes: metadata.len(), key });
            if has_extension(&name.0, "sst") {
                tables.insert(name, key);
            }
        }
        Ok(files)
    }
}

impl Keyring {
    /// A file of the engine in `folder` whose data key is not of this ring. Such a file is not damaged: the ring is
    /// another node's, or an old copy.
    ///
    /// # Errors
    /// The folder can't be listed.
    pub fn foreign_file(&self, folder: &Path) -> io::Result<Option<PathBuf>> {
        let mut paths = stored_files(folder)?.into_iter().map(|entry| entry.path());
        Ok(paths.find(|path| matches!(key_of(path), Ok(Some(key)) if !self.has(key))))
    }
}
