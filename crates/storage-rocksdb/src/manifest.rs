//! Checks `CURRENT` and the manifest of an engine that is not open.
//!
//! RocksDB rewrites files before it has read these. It also takes a record with a wrong length for a torn tail, and
//! then deletes the table files that later records name.
//!
//! A manifest has blocks of 32 KiB, and in each fragments with a header of checksum, length and type.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use meridian_storage::StorageError;

use crate::failure::io_error;
use crate::table_file::restore_bit;
use crate::wal_check::{BLOCK, masked};

const HEADER: usize = 4 + 2 + 1;
const CURRENT: &str = "CURRENT";
const MANIFEST: &str = "MANIFEST-";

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

/// The size of the fragment that `rest` begins with, by its header.
fn stated_size(rest: &[u8]) -> usize {
    HEADER + usize::from(u16::from_le_bytes([rest[4], rest[5]]))
}

fn is_sound(rest: &[u8]) -> bool {
    rest.len() >= HEADER
        && rest
            .get(6..stated_size(rest))
            .is_some_and(|covered| masked(crc32c::crc32c(covered)).to_le_bytes() == rest[..4])
}

/// True if a crash may have left these last bytes of the file.
fn is_torn(rest: &[u8]) -> bool {
    let has_wrong_length = (0..16).any(|bit| {
        let mut changed = rest.to_vec();
        changed[4 + bit / 8] ^= 1 << (bit % 8);
        is_sound(&changed)
    });
    let is_cut = stated_size(rest) > rest.len()
        && !has_wrong_length
        && !(1..rest.len()).any(|at| is_sound(&rest[at..]));
    is_cut || rest.iter().all(|byte| *byte == 0)
}

/// The offset of the first bad fragment.
fn first_bad(manifest: &[u8]) -> Option<usize> {
    for (number, block) in manifest.chunks(BLOCK).enumerate() {
        let mut at = 0;
        while at + HEADER <= block.len() {
            if !is_sound(&block[at..]) {
                let offset = number * BLOCK + at;
                return (!is_torn(&manifest[offset..])).then_some(offset);
            }
            at += stated_size(&block[at..]);
        }
    }
    None
}

/// Fails with [`StorageError::Corruption`] if `CURRENT` or the manifest is damaged. It changes no file.
pub fn check_manifest(folder: &Path) -> Result<(), StorageError> {
    let names = names(folder).map_err(io_error)?;
    let detail = match current(folder, &names).map_err(io_error)? {
        Some(name) => match first_bad(&fs::read(folder.join(name)).map_err(io_error)?) {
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
pub fn restore_current(folder: &Path) -> Result<bool, StorageError> {
    let restore = || -> io::Result<bool> {
        let names = names(folder)?;
        let manifests: Vec<&String> = names.iter().filter(|name| name.starts_with(MANIFEST)).collect();
        let ([only], None) = (&manifests[..], current(folder, &names)?) else { return Ok(false) };
        if first_bad(&fs::read(folder.join(only))?).is_some() {
            return Ok(false);
        }
        fs::write(folder.join(CURRENT), format!("{only}\n"))?;
        File::open(folder.join(CURRENT))?.sync_all()?;
        File::open(folder)?.sync_all()?;
        Ok(true)
    };
    restore().map_err(io_error)
}

/// Restores the fragments of manifests that have one wrong bit, and returns their number.
pub fn restore_manifest(folder: &Path) -> Result<usize, StorageError> {
    let restore = || -> io::Result<usize> {
        let mut restored = 0;
        for name in names(folder)?.into_iter().filter(|name| name.starts_with(MANIFEST)) {
            let mut bytes = fs::read(folder.join(&name))?;
            while let Some(offset) = first_bad(&bytes) {
                let end = bytes.len().min((offset / BLOCK + 1) * BLOCK);
                let Some(at) = restore_bit(&mut bytes[offset..end], is_sound).map(|at| offset + at) else {
                    break;
                };
                let file = File::options().write(true).open(folder.join(&name))?;
                file.write_all_at(&bytes[at..=at], at as u64)?;
                file.sync_data()?;
                restored += 1;
            }
        }
        Ok(restored)
    };
    restore().map_err(io_error)
}
