//! Checks and restores `CURRENT`, the manifest and the write-ahead log of an engine that is not open.
//!
//! RocksDB rewrites files before it has read these. It also takes a record with a wrong length for a torn tail, and
//! then deletes the table files that later records name.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use meridian_storage::StorageError;

use crate::Keyring;
use crate::encryption::{StoredFile, is_damaged_header};
use crate::failure::io_error;
use crate::fragments::{self, HEADER, first_unsound, is_sound, stated_size, wrong_bit};

const CURRENT: &str = "CURRENT";
pub(crate) const MANIFEST: &str = "MANIFEST-";

fn names(folder: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// The manifest that `CURRENT` names, if both exist.
fn current<'a>(folder: &Path, names: &'a [String]) -> io::Result<Option<&'a String>> {
    if !names.iter().any(|name| name == CURRENT) {
        return Ok(None);
    }
    let text = fs::read(folder.join(CURRENT))?;
    Ok(names
        .iter()
        .find(|name| name.starts_with(MANIFEST) && text.strip_suffix(b"\n") == Some(name.as_bytes())))
}

/// True if a crash may have left these last bytes of the file.
fn is_torn(rest: &[u8]) -> bool {
    let is_unwritten = stated_size(rest) > rest.len() || rest[..HEADER].iter().all(|byte| *byte == 0);
    is_unwritten && wrong_bit(rest).is_none() && !(1..rest.len()).any(|at| is_sound(&rest[at..]))
}

/// The offset of the first bad fragment.
fn first_bad(manifest: &[u8]) -> Option<usize> {
    first_unsound(manifest, 0).filter(|offset| !is_torn(&manifest[*offset..]))
}

/// Fails with [`StorageError::Corruption`] if `CURRENT` or the manifest is damaged. It changes no file.
pub fn check_manifest(folder: &Path, keys: Option<&Keyring>) -> Result<(), StorageError> {
    let names = names(folder).map_err(io_error)?;
    let detail = match current(folder, &names).map_err(io_error)? {
        Some(name) => match first_bad(&StoredFile::read(&folder.join(name), keys).map_err(io_error)?) {
            Some(offset) => format!("{name} is damaged at byte {offset}"),
            None => return Ok(()),
        },
        None if names
            .iter()
            .any(|name| name == CURRENT || name.ends_with(".sst") || name.ends_with(".log")) =>
        {
            format!("{CURRENT} names no manifest")
        }
        None => return Ok(()),
    };
    Err(StorageError::Corruption { detail })
}

/// Rewrites a damaged `CURRENT` if the folder has only one manifest, and that one is sound. Returns `true` if it has.
pub fn restore_current(folder: &Path, keys: Option<&Keyring>) -> Result<bool, StorageError> {
    let restore = || -> io::Result<bool> {
        let names = names(folder)?;
        let manifests: Vec<&String> = names.iter().filter(|name| name.starts_with(MANIFEST)).collect();
        let ([only], None) = (&manifests[..], current(folder, &names)?) else { return Ok(false) };
        let manifest = match StoredFile::read(&folder.join(only), keys) {
            Err(error) if is_damaged_header(&error) => return Ok(false),
            read => read?,
        };
        if first_bad(&manifest).is_some() {
            return Ok(false);
        }
        fs::write(folder.join(CURRENT), format!("{only}\n"))?;
        File::open(folder.join(CURRENT))?.sync_all()?;
        File::open(folder)?.sync_all()?;
        Ok(true)
    };
    restore().map_err(io_error)
}

fn restore_all(
    folder: &Path,
    keys: Option<&Keyring>,
    is_chosen: impl Fn(&str) -> bool,
    spares_tail: bool,
) -> Result<usize, StorageError> {
    let chosen = names(folder).map_err(io_error)?.into_iter().filter(|name| is_chosen(name));
    chosen.map(|name| fragments::restore(&folder.join(name), keys, spares_tail).map_err(io_error)).sum()
}

/// Restores the fragments of manifests that have one wrong bit, and returns their number.
pub fn restore_manifest(folder: &Path, keys: Option<&Keyring>) -> Result<usize, StorageError> {
    restore_all(folder, keys, |name| name.starts_with(MANIFEST), false)
}

/// The same for the write-ahead log. RocksDB would drop all that follows the bit, and the Paxos log may no longer have
/// it.
pub(crate) fn restore_log(folder: &Path, keys: Option<&Keyring>) -> Result<usize, StorageError> {
    restore_all(folder, keys, |name| name.ends_with(".log"), true)
}
