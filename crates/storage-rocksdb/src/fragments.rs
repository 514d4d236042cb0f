//! The fragments of manifests and write-ahead logs, and the restoration of a single wrong bit in one.
//!
//! Such a file has blocks of 32 KiB, and in each fragments with a header of checksum, length and type. In a log that
//! can be recycled, the log's number follows (`db/log_format.h`).

use std::borrow::Cow;
use std::io;
use std::path::Path;

use crate::Keyring;
use crate::encryption::{StoredFile, is_damaged_header};

pub(crate) const BLOCK: usize = 32 << 10;

pub(crate) const HEADER: usize = 4 + 2 + 1;
pub(crate) const RECYCLABLE_HEADER: usize = HEADER + 4;

/// The checksum covers a fragment from its type on.
const TYPE_AT: usize = 6;

/// CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// RocksDB stores checksums rotated, since it also checksums files that hold checksums.
pub(crate) fn masked(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// Skips the end of a block if it has no room for a header.
pub(crate) fn after_padding(at: usize, log: Option<u32>) -> usize {
    let header = if log.is_some() { RECYCLABLE_HEADER } else { HEADER };
    if BLOCK - at % BLOCK < header { at.next_multiple_of(BLOCK) } else { at }
}

/// A sound fragment.
pub(crate) struct Fragment<'a> {
    /// It is the first one of its record.
    pub(crate) begins: bool,
    ends: bool,
    pub(crate) payload: &'a [u8],
    /// The offset behind it.
    pub(crate) end: usize,
}

impl Fragment<'_> {
    /// The fragment that is due at an offset. It must carry the number `log`, or none if there is none.
    pub(crate) fn at(file: &[u8], at: usize, log: Option<u32>) -> Option<Fragment<'_>> {
        // The types are, in this order: a whole record, and its first, a middle and its last fragment.
        let (header, whole) = if log.is_some() { (RECYCLABLE_HEADER, 5) } else { (HEADER, 1) };
        let at = after_padding(at, log);
        let rest = file.get(at..block_end(file, at)).filter(|rest| rest.len() >= header)?;
        let kind = rest[TYPE_AT].checked_sub(whole).filter(|kind| *kind < 4)?;
        let is_own = log.is_none_or(|log| rest[HEADER..header] == log.to_le_bytes());
        (is_own && is_sound(rest)).then(|| {
            let size = stated_size(rest);
            Fragment {
                begins: kind < 2,
                ends: matches!(kind, 0 | 3),
                payload: &rest[header..size],
                end: at + size,
            }
        })
    }
}

/// The records from an offset up to the first one that is not sound, each with the offset behind it.
pub(crate) fn records(
    file: &[u8],
    mut at: usize,
    log: Option<u32>,
) -> impl Iterator<Item = (Cow<'_, [u8]>, usize)> {
    std::iter::from_fn(move || {
        let mut last = Fragment::at(file, at, log).filter(|first| first.begins)?;
        let mut record = Cow::Borrowed(last.payload);
        while !last.ends {
            last = Fragment::at(file, last.end, log).filter(|next| !next.begins)?;
            record.to_mut().extend_from_slice(last.payload);
        }
        at = last.end;
        Some((record, at))
    })
}

/// Where the unsound fragment at an offset ends, once a single wrong bit of its header is set right.
pub(crate) fn stated_end(file: &[u8], at: usize) -> Option<usize> {
    let mut rest = file.get(at..block_end(file, at)).filter(|rest| rest.len() >= HEADER)?.to_vec();
    if let Some((byte, bit)) = wrong_bit(&rest) {
        rest[byte] ^= bit;
    }
    Some(at + stated_size(&rest))
}

/// The size of the fragment that `rest` begins with, by its header.
pub(crate) fn stated_size(rest: &[u8]) -> usize {
    let header = if matches!(rest[TYPE_AT], 5..=8) { RECYCLABLE_HEADER } else { HEADER };
    header + usize::from(u16::from_le_bytes([rest[4], rest[5]]))
}

pub(crate) fn is_sound(rest: &[u8]) -> bool {
    let fits = |covered| masked(crc32c::crc32c(covered)).to_le_bytes() == rest[..4];
    rest.len() >= HEADER && rest.get(TYPE_AT..stated_size(rest)).is_some_and(fits)
}

/// The offset of the first fragment at or after `at` that is not sound.
pub(crate) fn first_unsound(file: &[u8], mut at: usize) -> Option<usize> {
    while at + HEADER <= file.len() {
        let rest = &file[at..block_end(file, at)];
        if is_sound(rest) {
            at += stated_size(rest);
        } else if rest.len() < HEADER || rest.len() < RECYCLABLE_HEADER && rest.iter().all(|byte| *byte == 0)
        {
            // The end of a block has no room for a header.
            at += rest.len();
        } else {
            return Some(at);
        }
    }
    None
}

fn block_end(file: &[u8], at: usize) -> usize {
    file.len().min((at / BLOCK + 1) * BLOCK)
}

/// The byte and the bit whose flip makes the fragment at the start of `rest` sound.
pub(crate) fn wrong_bit(rest: &[u8]) -> Option<(usize, u8)> {
    let bits = |bytes: std::ops::Range<usize>| {
        bytes.rev().flat_map(|at| (0..8).rev().map(move |bit| (at, 1u8 << bit)))
    };
    let mut changed = rest.to_vec();
    let mut mends = |&(at, bit): &(usize, u8)| {
        changed[at] ^= bit;
        let is_mended = is_sound(&changed);
        changed[at] ^= bit;
        is_mended
    };
    if let Some(found) = bits(0..HEADER).find(&mut mends) {
        return Some(found);
    }
    // A CRC is linear: a flip changes it by a value that depends only on the bit's distance from the end.
    let end = stated_size(rest);
    let (sum, mut change) = (crc32c::crc32c(rest.get(TYPE_AT..end)?), 1u32);
    bits(HEADER..end).find(|_| {
        change = (change >> 1) ^ (POLYNOMIAL & (change & 1).wrapping_neg());
        masked(sum ^ change).to_le_bytes() == rest[..4]
    })
}

/// Restores the fragments of a file that have one wrong bit, up to the first one that has more. Returns their number.
///
/// A crash tears the tail of a log, and one torn fragment in 20,000 may look like a sound one with a wrong bit. So with
/// `spares_tail` a fragment is restored only if a sound one follows it.
pub(crate) fn restore(path: &Path, keys: Option<&Keyring>, spares_tail: bool) -> io::Result<usize> {
    let mut bytes = match StoredFile::read(path, keys) {
        // The file may be obsolete. If it is not, its next reader reports it.
        Err(error) if is_damaged_header(&error) => return Ok(0),
        read => read?,
    };
    let (mut from, mut restored) = (0, 0);
    while let Some(start) = first_unsound(&bytes, from) {
        let Some((at, bit)) = wrong_bit(&bytes[start..block_end(&bytes, start)]) else { break };
        let at = start + at;
        bytes[at] ^= bit;
        from = start + stated_size(&bytes[start..]);
        let next = first_unsound(&bytes, from).unwrap_or(bytes.len());
        if spares_tail && next < from + RECYCLABLE_HEADER {
            break;
        }
        let file = StoredFile::open_to_mend(path, keys)?;
        file.write_all_at(&bytes[at..=at], at as u64)?;
        file.sync()?;
        tracing::warn!(file = %path.display(), offset = at, "a wrong bit is restored");
        restored += 1;
    }
    Ok(restored)
}
