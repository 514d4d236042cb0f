//! Which backups there are, and which one the next continues.

use std::collections::{HashMap, HashSet};

use async_trait::boxed;
use bytes::Bytes;
use meridian_tuning::tunable;
use meridian_types::{Duration, Timestamp};

use crate::folder::Folder;
use crate::manifest::{File, Manifest, Scope};
use crate::rows::{Block, FileIndex, TRAILER, index_start};
use crate::{BackupError, Result, Survey};

/// A chain is continued for so long. Then a new one begins, so that old ones can go and restoring stays quick.
pub const BASE_EVERY: Duration = Duration::from_secs(7 * 86_400);
pub(crate) const MANIFEST: &str = "/manifest";
/// The first file of a backup: a folder that has it is the one that the job has begun in.
const BEGUN: &str = "/begun";
/// The last line of that file once the manifest is written. It tells a lost manifest from one that is yet to come.
const COMPLETED: &str = "It was completed.\n";
/// Manifests, or indexes of files, that are read at a time.
pub(crate) const READS: usize = 16;
tunable! {
    /// Bytes from a file's end that are read to find its index: nearly always all of it.
    const TAIL: u64 = 64 << 10, small = 16;
}

/// A folder that looks like a backup.
#[derive(Clone, PartialEq, Debug)]
pub enum Found {
    /// A backup.
    Whole(Box<Manifest>),
    /// Its manifest is lost, or can't be read, also for want of its key.
    Damaged {
        /// Its folder.
        folder: String,
        /// Why.
        error: BackupError,
    },
    /// It has no manifest: it is being written, or was given up.
    Unfinished {
        /// Its folder.
        folder: String,
    },
}

impl Found {
    /// The names of its chain and of itself. Names are in the order of their moments.
    pub fn place(&self) -> (&str, &str) {
        match self {
            Found::Whole(manifest) => (&manifest.chain, &manifest.name),
            Found::Damaged { folder, .. } | Found::Unfinished { folder } => {
                folder.split_once('/').unwrap_or(("", folder))
            }
        }
    }

    /// Its manifest, where it can be read.
    pub fn whole(&self) -> Option<&Manifest> {
        match self {
            Found::Whole(manifest) => Some(manifest),
            Found::Damaged { .. } | Found::Unfinished { .. } => None,
        }
    }
}

/// All that looks like a backup, oldest first.
///
/// # Errors
/// The folder can't be read.
#[boxed]
pub async fn backups(folder: &dyn Folder) -> Result<Vec<Found>> {
    Survey::list(folder, "").await?.read_all(folder).await
}

pub(crate) async fn is_completed(folder: &dyn Folder, path: &str) -> Result<bool> {
    match folder.get(&format!("{path}{BEGUN}")).await {
        Ok(text) => Ok(text.ends_with(COMPLETED.as_bytes())),
        Err(BackupError::Missing { .. } | BackupError::Archived { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes the file that says what a backup's folder is: before all others, and again after the manifest.
///
/// # Errors
/// The file can't be written.
#[boxed]
pub async fn mark(folder: &dyn Folder, path: &str, about: &str, is_completed: bool) -> Result<()> {
    let text = format!("{about}{}", if is_completed { COMPLETED } else { "" });
    folder.put(&format!("{path}{BEGUN}"), text.into()).await
}

/// Checks that this node reaches the folder in which a backup was begun, and has its key.
///
/// # Errors
/// It does not.
#[boxed]
pub async fn check_begun(folder: &dyn Folder, path: &str) -> Result<()> {
    folder.get(&format!("{path}{BEGUN}")).await.map(drop)
}

/// Removes a chain. [`expired`] finds chains by their first manifest, so that goes last, and a removal that breaks off is
/// taken up again. Only the keys follow it, since it can't be read without them.
///
/// # Errors
/// A file can't be removed.
#[boxed]
pub async fn remove(folder: &dyn Folder, chain: &str) -> Result<()> {
    let mut files = folder.list(chain).await?;
    let first = format!("{chain}/{chain}{MANIFEST}");
    let keys = crate::keys::path_of(chain);
    // With the marks gone no manifest counts as lost, and with the manifests gone what is left of a backup is none.
    files.sort_by_key(|(name, _)| {
        (*name == keys, *name == first, !name.ends_with(BEGUN), !name.ends_with(MANIFEST))
    });
    for (name, _) in files {
        folder.delete(&name).await?;
    }
    Ok(())
}

/// Looks whether all files of a chain are there with their sizes. It reads none of them, so that every backup can afford it.
///
/// # Errors
/// The first one that is not.
#[boxed]
pub async fn check_sizes(folder: &dyn Folder, chain: &[Manifest]) -> Result<()> {
    let Some(first) = chain.first() else { return Ok(()) };
    let there: HashMap<String, u64> = folder.list(&first.chain).await?.into_iter().collect();
    for manifest in chain {
        let catalogs = manifest.history.iter().flat_map(|h| &h.epochs).map(|epoch| (&epoch.file, None));
        for (name, bytes) in manifest.all_files().map(|file| (&file.name, Some(file.bytes))).chain(catalogs) {
            let path = format!("{}/{name}", manifest.folder());
            let name = folder.full_name(&path);
            let Some(found) = there.get(&path) else { return Err(BackupError::Missing { name }) };
            if bytes.is_some_and(|bytes| bytes != *found) {
                return Err(BackupError::Damaged { name, what: "it does not have its size".to_owned() });
            }
        }
    }
    Ok(())
}

pub(crate) async fn read(folder: &dyn Folder, name: &str) -> Result<Manifest> {
    Manifest::from_bytes(&folder.full_name(name), &folder.get(name).await?)
}

/// What the next backup is.
#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    /// The first one of a chain.
    Base,
    /// One that continues this one.
    After(Box<Manifest>),
}

/// What a backup at `until` is, where these are there already: it continues the newest one before it that is of the same cluster
/// and the same things, unless that one's chain is too old.
pub fn next_step(found: &[Found], origin: &str, scope: &Scope, until: Timestamp) -> Step {
    let fits = |m: &&Manifest| {
        let age = until.since(Timestamp::from_nanos(m.base));
        m.origin == origin && m.covers() == *scope && m.moment() < until && age < BASE_EVERY
    };
    match found.iter().filter_map(Found::whole).filter(fits).max_by_key(|m| m.until) {
        Some(manifest) => Step::After(Box::new(manifest.clone())),
        None => Step::Base,
    }
}

/// The chains of a cluster and of the same things that are not needed to go back to any moment from `since` on: those
/// that have ended before the newest chain that began by then. A chain may be continued after a later one has begun.
pub fn expired(found: &[Found], origin: &str, scope: &Scope, since: Timestamp) -> Vec<String> {
    let is_first = |m: &&Manifest| m.previous.is_empty() && m.origin == origin && m.covers() == *scope;
    let firsts = found.iter().filter_map(Found::whole).filter(is_first);
    let Some(heir) = firsts.clone().filter(|m| m.moment() <= since).max_by_key(|m| m.until) else {
        return Vec::new();
    };
    // A backup without a manifest has its moment only in its name.
    let is_late = |found: &&Found| {
        found.whole().map_or(found.place().1 > heir.name.as_str(), |m| m.until >= heir.until)
    };
    let needed: HashSet<&str> = found.iter().filter(is_late).map(|found| found.place().0).collect();
    firsts.filter(|m| !needed.contains(m.chain.as_str())).map(|m| m.chain.clone()).collect()
}

/// The backups that a backup rests on, from the first one of its chain up to itself. The last two have their whole
/// catalogs. The others stay differences, so that a long chain takes little memory.
///
/// # Errors
/// One of them is missing or damaged.
pub fn chain_of(folder: &dyn Folder, found: &[Found], last: &Manifest) -> Result<Vec<Manifest>> {
    let mut by_name = HashMap::new();
    for found in found {
        match found {
            Found::Whole(manifest) => drop(by_name.insert(manifest.folder(), Ok(&**manifest))),
            Found::Damaged { folder, error } => drop(by_name.insert(folder.clone(), Err(error))),
            Found::Unfinished { .. } => {}
        }
    }
    let mut chain = vec![last.clone()];
    while let Some(first) = chain.last().filter(|m| !m.previous.is_empty()) {
        let wanted = format!("{}/{}", first.chain, first.previous);
        match by_name.get(&wanted) {
            Some(Ok(manifest)) if manifest.until < first.until => chain.push((*manifest).clone()),
            Some(Err(error)) => return Err((*error).clone()),
            _ => return Err(BackupError::Missing { name: folder.full_name(&format!("{wanted}{MANIFEST}")) }),
        }
    }
    chain.reverse();
    for at in chain.len().saturating_sub(2)..chain.len() {
        if let Some(whole) = Manifest::folded(&chain[..=at]) {
            chain[at] = whole;
        }
    }
    Ok(chain)
}

/// Reads the index of a file of rows. `known` is what the manifest says of it.
pub(crate) async fn read_index(folder: &dyn Folder, name: &str, known: &File) -> Result<FileIndex> {
    let (index, crc) = read_index_of_size(folder, name, known.bytes).await?;
    if known.crc != crc {
        let what = "it is not the file that the manifest names".to_owned();
        return Err(BackupError::Damaged { name: folder.full_name(name), what });
    }
    Ok(index)
}

/// The index of a file of so many bytes, with its checksum.
pub(crate) async fn read_index_of_size(
    folder: &dyn Folder,
    name: &str,
    size: u64,
) -> Result<(FileIndex, u32)> {
    let full_name = folder.full_name(name);
    let from = size - TAIL.cap(size);
    // One byte more than there should be, so that a file that has grown is noticed, too.
    let tail = folder.get_range(name, from..size + 1).await?;
    let has_its_size = tail.len() as u64 == size - from;
    let damaged = |what: &str| BackupError::Damaged { name: full_name.clone(), what: what.to_owned() };
    let end = tail.len().checked_sub(TRAILER as usize).filter(|_| has_its_size);
    let end = end.ok_or_else(|| damaged("it does not have its size"))?;
    let (start, crc) = index_start(&full_name, size, &tail[end..])?;
    let index = match start.checked_sub(from) {
        Some(at) => tail.slice(at as usize..end),
        None => folder.get_range(name, start..size - TRAILER).await?,
    };
    Ok((FileIndex::read(&full_name, &index, crc, start)?, crc))
}

impl File {
    /// The name of a backup's file by its number, from 1.
    pub fn name_of(number: u64) -> String {
        format!("rows-{number:06}")
    }

    /// What the manifest says of a file.
    pub(crate) fn of(name: &str, bytes: u64, crc: u32, index: &FileIndex) -> File {
        let mut storages: Vec<u32> = index.blocks.iter().map(|b| b.storage).collect();
        storages.dedup();
        File { name: name.to_owned(), bytes, crc, storages, entries: index.entries() }
    }

    /// The same of a file that was just made.
    pub fn made(name: &str, bytes: &Bytes, index: &FileIndex) -> File {
        let trailer = &bytes[bytes.len() - TRAILER as usize..];
        let crc = u32::from_le_bytes(trailer[4..8].try_into().expect("four bytes"));
        File::of(name, bytes.len() as u64, crc, index)
    }
}

/// Reads every byte of a backup's files and compares the checksums. Returns how many rows it has.
///
/// # Errors
/// The first file that is missing or damaged.
#[boxed]
pub async fn check(folder: &dyn Folder, manifest: &Manifest) -> Result<u64> {
    let mut entries = 0;
    // In an encrypted chain the mark is authenticated, too.
    is_completed(folder, &manifest.folder()).await?;
    for epoch in manifest.history.iter().flat_map(|history| &history.epochs) {
        read(folder, &format!("{}/{}", manifest.folder(), epoch.file)).await?;
    }
    for (at, file) in manifest.all_files().enumerate() {
        let name = format!("{}/{}", manifest.folder(), file.name);
        let index = read_index(folder, &name, file).await?;
        let full_name = folder.full_name(&name);
        for block in &index.blocks {
            let stored =
                folder.get_range(&name, block.offset..block.offset + u64::from(block.stored)).await?;
            let read = Block::read(&full_name, block, &stored)?.count() as u64;
            // The files of the history follow those of the rows.
            entries += if at < manifest.files.len() { read } else { 0 };
        }
    }
    Ok(entries)
}

#[cfg(test)]
pub(crate) mod tests;
