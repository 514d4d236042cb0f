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
use crate::fragments::{self, BLOCK, HEADER, first_unsound, is_sound, stated_size, wrong_bit};
use crate::reach::{Place, Reach};

const CURRENT: &str = "CURRENT";
pub(crate) const MANIFEST: &str = "MANIFEST-";

pub(crate) fn names(folder: &Path) -> io::Result<Vec<String>> {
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

fn number_of(manifest: &str) -> Option<u64> {
    manifest.strip_prefix(MANIFEST)?.parse().ok()
}

/// The offset of the first bad fragment, unless a crash may have torn the file there. `synced` is the length that the
/// file is known to have had.
fn first_bad(manifest: &[u8], synced: Option<u64>) -> Option<usize> {
    let offset = first_unsound(manifest, 0)?;
    let rest = &manifest[offset..];
    let is_unwritten = stated_size(rest) > rest.len() || rest[..HEADER].iter().all(|byte| *byte == 0);
    // A torn record has users' keys, which may look like fragments. So they are sought only as the last resort.
    let was_synced = || match synced {
        Some(length) => (offset as u64) < length,
        None => (1..rest.len()).any(|at| is_sound(&rest[at..])),
    };
    (!is_unwritten || wrong_bit(rest).is_some() || was_synced()).then_some(offset)
}

/// Describes the damage in the contents of a manifest.
fn flaw(name: &str, manifest: &[u8], reach: Place) -> Option<String> {
    let found = Place { number: number_of(name).unwrap_or(0), length: manifest.len() as u64 };
    match first_bad(manifest, (reach.number == found.number).then_some(reach.length)) {
        Some(offset) => Some(format!("{name} is damaged at byte {offset}")),
        None => (found < reach || found.length == 0).then(|| format!("{name} is cut, or an older copy")),
    }
}

/// The number and the contents of the manifest. `None` for a new engine.
pub(crate) fn read_checked(
    folder: &Path,
    keys: Option<&Keyring>,
) -> Result<Option<(u64, Vec<u8>)>, StorageError> {
    let (names, reach) = (names(folder).map_err(io_error)?, Reach::read(folder).map_err(io_error)?);
    let is_of_engine = |name: &String| name == CURRENT || name.ends_with(".sst") || name.ends_with(".log");
    let detail = match current(folder, &names).map_err(io_error)? {
        Some(name) => {
            let manifest = StoredFile::read(&folder.join(name), keys).map_err(io_error)?;
            match flaw(name, &manifest, reach.manifest) {
                Some(detail) => detail,
                None => return Ok(Some((number_of(name).unwrap_or(0), manifest))),
            }
        }
        None if names.iter().any(is_of_engine) || reach != Reach::default() => {
            format!("{CURRENT} names no manifest")
        }
        None => return Ok(None),
    };
    Err(StorageError::Corruption { detail })
}

/// Fails with [`StorageError::Corruption`] if `CURRENT` or the manifest is damaged. It changes no file. Returns `false`
/// if the folder has no engine.
pub fn check_manifest(folder: &Path, keys: Option<&Keyring>) -> Result<bool, StorageError> {
    read_checked(folder, keys).map(|manifest| manifest.is_some())
}

/// The end of the last whole record in the manifest of an open engine. RocksDB may not have synced that record yet, so
/// this does. `known` is an earlier result.
pub(crate) fn sync_beyond(folder: &Path, keys: Option<&Keyring>, known: Place) -> io::Result<Place> {
    let text = fs::read_to_string(folder.join(CURRENT))?;
    let name = text.trim_end();
    let number = number_of(name).ok_or(io::ErrorKind::InvalidData)?;
    let from = if number == known.number { known.length } else { 0 };
    let (file, block) = (StoredFile::open(&folder.join(name), keys)?, from - from % BLOCK as u64);
    let mut bytes = vec![0; file.size()?.saturating_sub(block) as usize];
    file.read_exact_at(&mut bytes, block)?;
    let Some((_, end)) = fragments::records(&bytes, (from - block) as usize, None).last() else {
        return Ok(known);
    };
    file.sync()?;
    if number != known.number {
        File::open(folder)?.sync_all()?;
    }
    Ok(Place { number, length: block + end as u64 })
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
        if flaw(only, &manifest, Reach::read(folder)?.manifest).is_some() {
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
/// it. See [`fragments::restore`] for `spares_tail`.
pub(crate) fn restore_log(
    folder: &Path,
    keys: Option<&Keyring>,
    spares_tail: bool,
) -> Result<usize, StorageError> {
    restore_all(folder, keys, |name| name.ends_with(".log"), spares_tail)
}
