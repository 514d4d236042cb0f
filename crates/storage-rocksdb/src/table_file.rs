//! Reads a table file without RocksDB, to find its bounds, or its bad blocks and how to mend each. It changes nothing.
//!
//! RocksDB can neither skip a block nor drop a file of level 0, so a block is mended in its place, at its size. A block
//! that ends in zeros and has the right checksum is an empty block, or a filter that lets every key pass.
//!
//! | bad block | one wrong bit | worse | lost keys |
//! |---|---|---|---|
//! | versions of rows | guessed, and still a hole | emptied | the block's |
//! | other records, a partition of the index | restored | emptied | the block's, or those below it |
//! | range deletions | restored | emptied | the file's |
//! | a filter | restored | switched off | none |
//! | the top of the index, properties, meta index, footer | restored | the file is emptied | the file's |
//!
//! A bit is restored by trying each one against the 32-bit checksum. For heavier damage that gives a wrong block about
//! once in 15,000 times at worst. For rows it is therefore only a guess, which an operator may accept if no other copy
//! is left.
//!
//! Invariant: only a wrong checksum or a wrong size condemns anything. A layout that is not understood is an error.
//!
//! The format is version 6 of RocksDB's block-based table (`table/format.h`).

use std::io;

use meridian_types::{Key, Span};

use crate::encryption::StoredFile;
use crate::fragments::masked;

const FOOTER: usize = 53;
const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
const EXTENDED_MAGIC: [u8; 4] = [0x3e, 0x00, 0x7a, 0x00];
const VERSION: u32 = 6;

/// Bytes behind a block: its compression and its checksum.
const TRAILER: usize = 5;

/// The last bytes of a block count its restart points, and those of a filter its probes.
const EMPTY_END: usize = 8;

const CRC32C: u8 = 1;
const XXH3: u8 = 4;

const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 4;

const INDEX: &[u8] = b"rocksdb.index";
const PROPERTIES: &[u8] = b"rocksdb.properties";
const RANGE_DELETIONS: &[u8] = b"rocksdb.range_del";
const WHOLE_FILTER: &[u8] = b"fullfilter.";
const PARTITIONED_FILTER: &[u8] = b"partitionedfilter.";
/// Sorts like [`PARTITIONED_FILTER`] among the names of blocks, and means nothing to RocksDB.
const DISUSED_FILTER: &[u8] = b"partitioned-stale.";

const INDEX_TYPE: &[u8] = b"rocksdb.block.based.table.index.type";
const TWO_LEVELS: u8 = 2;
const HAS_USER_KEYS: &[u8] = b"rocksdb.index.key.is.user.key";
const HAS_DELTAS: &[u8] = b"rocksdb.index.value.is.delta.encoded";

/// Bytes of the sequence number and the kind behind a key.
const KEY_SUFFIX: usize = 8;

/// The search for a wrong bit takes quadratic time: about a second at this size.
const RESTORED_BYTES_MAX: usize = 32 << 10;

/// Bytes to write over a part of the file.
pub(crate) struct Patch {
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
    /// The keys whose contents are unknown afterwards.
    pub(crate) lost: Option<Span>,
}

/// The state of a file.
pub(crate) enum Verdict {
    /// It is sound after these patches.
    Patches(Vec<Patch>),
    /// It is sound, and a block of records was emptied earlier.
    Emptied,
    /// Its blocks can't be found any more.
    Lost,
}

/// How the blocks with keys are treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaves {
    Skipped,
    /// A bad one always leaves a hole.
    Rows,
    Records,
}

#[derive(Clone, Copy)]
struct Handle {
    offset: u64,
    size: u64,
}

/// The parameters of a file's checksums.
#[derive(Clone, Copy)]
struct Sums {
    kind: u8,
    context: u32,
}

impl Sums {
    /// The checksum of bytes that lie at `offset`.
    fn of(self, bytes: &[u8], offset: u64) -> Option<u32> {
        let (last, rest) = bytes.split_last()?;
        let plain = match self.kind {
            CRC32C => masked(crc32c::crc32c(bytes)),
            XXH3 => xxhash_rust::xxh3::xxh3_64(rest) as u32 ^ u32::from(*last).wrapping_mul(0x6b90_83d9),
            _ => return None,
        };
        let place = (offset as u32).wrapping_add((offset >> 32) as u32);
        Some(if self.context == 0 { plain } else { plain.wrapping_add(self.context ^ place) })
    }

    fn fit(self, block: &[u8], offset: u64) -> bool {
        let (covered, stored) = block.split_at(block.len() - 4);
        self.of(covered, offset) == Some(u32_at(stored, 0))
    }

    /// Appends the trailer of an uncompressed block.
    fn seal(self, mut block: Vec<u8>, offset: u64) -> Vec<u8> {
        block.push(UNCOMPRESSED);
        let sum = self.of(&block, offset).expect("the kind of checksum has fitted the footer");
        block.extend_from_slice(&sum.to_le_bytes());
        block
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn sums_of(footer: &[u8]) -> Sums {
    Sums { kind: footer[0], context: u32_at(footer, 9) }
}

fn is_sound_footer(footer: &[u8], offset: u64) -> bool {
    let mut covered = footer.to_vec();
    covered[5..9].fill(0);
    sums_of(footer).of(&covered, offset) == Some(u32_at(footer, 5))
}

/// Flips the one bit that makes `bytes` sound, and returns the place of its byte.
fn restore_bit(bytes: &mut [u8], is_sound: impl Fn(&[u8]) -> bool) -> Option<usize> {
    if bytes.len() > RESTORED_BYTES_MAX {
        return None;
    }
    for at in 0..bytes.len() {
        for bit in 0..8 {
            bytes[at] ^= 1 << bit;
            if is_sound(bytes) {
                return Some(at);
            }
            bytes[at] ^= 1 << bit;
        }
    }
    None
}

fn unknown() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the table has an unknown layout")
}

fn varint(bytes: &mut &[u8]) -> io::Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.split_off_first().ok_or_else(unknown)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(unknown())
}

fn push_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take<'a>(bytes: &mut &'a [u8], count: u64) -> io::Result<&'a [u8]> {
    bytes.split_off(..count as usize).ok_or_else(unknown)
}

fn handle(bytes: &mut &[u8]) -> io::Result<Handle> {
    Ok(Handle { offset: varint(bytes)?, size: varint(bytes)? })
}

/// The entries of a block, without the list of restart points at its end.
fn body(block: &[u8]) -> io::Result<&[u8]> {
    let (rest, restarts) = block.split_last_chunk::<4>().ok_or_else(unknown)?;
    match u32::from_le_bytes(*restarts) as usize {
        0 => Ok(&[]),
        restarts => Ok(&rest[..rest.len().checked_sub(4 * restarts).ok_or_else(unknown)?]),
    }
}

/// The keys and values of a block.
fn entries(block: &[u8]) -> io::Result<Vec<(Vec<u8>, &[u8])>> {
    let (mut rest, mut key, mut found) = (body(block)?, Vec::new(), Vec::new());
    while !rest.is_empty() {
        let (shared, own, value) = (varint(&mut rest)?, varint(&mut rest)?, varint(&mut rest)?);
        key.truncate(shared as usize);
        key.extend_from_slice(take(&mut rest, own)?);
        found.push((key.clone(), take(&mut rest, value)?));
    }
    Ok(found)
}

/// The contents of a block that comes with its trailer.
fn uncompressed(block: &[u8]) -> io::Result<Vec<u8>> {
    let (mut stored, trailer) = block.split_last_chunk::<TRAILER>().ok_or_else(unknown)?;
    match trailer[0] {
        UNCOMPRESSED => Ok(stored.to_vec()),
        LZ4 => {
            let size = varint(&mut stored)? as usize;
            lz4_flex::block::decompress(stored, size).map_err(|_| unknown())
        }
        _ => Err(unknown()),
    }
}

/// How the index blocks of a file are encoded.
#[derive(Clone, Copy)]
struct IndexFormat {
    has_user_keys: bool,
    has_deltas: bool,
}

impl IndexFormat {
    /// The keys of an index block, with the blocks that they point to.
    fn entries(self, block: &[u8]) -> io::Result<Vec<(Vec<u8>, Handle)>> {
        if !self.has_deltas {
            return entries(block)?
                .into_iter()
                .map(|(key, mut value)| Ok((key, handle(&mut value)?)))
                .collect();
        }
        let (mut rest, mut key) = (body(block)?, Vec::new());
        let mut found: Vec<(Vec<u8>, Handle)> = Vec::new();
        while !rest.is_empty() {
            let (shared, own) = (varint(&mut rest)?, varint(&mut rest)?);
            key.truncate(shared as usize);
            key.extend_from_slice(take(&mut rest, own)?);
            let next = match found.last() {
                Some((_, before)) if shared > 0 => {
                    let zigzag = varint(&mut rest)?;
                    let size = before.size.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
                    Handle { offset: before.offset + before.size + TRAILER as u64, size }
                }
                _ => handle(&mut rest)?,
            };
            found.push((key.clone(), next));
        }
        Ok(found)
    }

    /// The blocks that an index block points to, each with its part of `keys`.
    fn children(self, block: &[u8], keys: &Span) -> io::Result<Vec<(Span, Handle)>> {
        let (mut start, mut found) = (keys.start.clone(), Vec::new());
        for (key, child) in self.entries(block)? {
            let suffix = if self.has_user_keys { 0 } else { KEY_SUFFIX };
            let last = Key::copy_from(&key[..key.len().checked_sub(suffix).ok_or_else(unknown)?]);
            found.push((Span::new(start, Some(last.next())).intersect(keys), child));
            // Only an index with sequence numbers lets a key go on in the next block.
            start = if self.has_user_keys { last.next() } else { last };
        }
        Ok(found)
    }
}

struct Inspection<'a> {
    file: &'a StoredFile,
    size: u64,
    sums: Sums,
    patches: Vec<Patch>,
    has_emptied_records: bool,
}

impl Inspection<'_> {
    /// A block with its trailer. `None` if it is bad, and is not restored.
    fn read(&mut self, at: Handle, restores: bool) -> io::Result<Option<Vec<u8>>> {
        if at.offset.saturating_add(at.size) > self.size {
            return Err(unknown());
        }
        let mut block = vec![0; at.size as usize + TRAILER];
        self.file.read_exact_at(&mut block, at.offset)?;
        let sums = self.sums;
        let is_sound = |block: &[u8]| sums.fit(block, at.offset);
        if !is_sound(&block) {
            let Some(byte) = restores.then(|| restore_bit(&mut block, is_sound)).flatten() else {
                return Ok(None);
            };
            self.patches.push(Patch {
                offset: at.offset + byte as u64,
                bytes: vec![block[byte]],
                lost: None,
            });
        }
        Ok(Some(block))
    }

    /// The uncompressed contents of a block that holds no keys of a family.
    fn contents(&mut self, at: Handle) -> io::Result<Option<Vec<u8>>> {
        let Some(block) = self.read(at, true)? else { return Ok(None) };
        uncompressed(&block).map(Some)
    }

    /// Changes only the block's end. Zeros in the place of encrypted rows would give away their key stream.
    fn empty(&mut self, at: Handle, lost: Option<Span>) -> io::Result<()> {
        let mut block = vec![0; at.size as usize];
        self.file.read_exact_at(&mut block, at.offset)?;
        let end = block.len().saturating_sub(EMPTY_END);
        block[end..].fill(0);
        self.patches.push(Patch { offset: at.offset, bytes: self.sums.seal(block, at.offset), lost });
        Ok(())
    }

    /// Checks a block that points to no others.
    fn check(&mut self, at: Handle, lost: Option<Span>) -> io::Result<()> {
        if self.read(at, true)?.is_none() {
            self.empty(at, lost)?;
        }
        Ok(())
    }

    /// Checks a block of versions. A guess stays in the hole if it has only keys of the hole.
    fn check_rows(&mut self, at: Handle, keys: Span) -> io::Result<()> {
        if self.read(at, false)?.is_some() {
            return Ok(());
        }
        let is_inside =
            |key: &[u8]| key.split_last_chunk::<KEY_SUFFIX>().is_some_and(|(key, _)| keys.contains(key));
        let known = self.patches.len();
        let is_plausible = match self.contents(at) {
            Ok(Some(block)) => entries(&block).is_ok_and(|found| found.iter().all(|(key, _)| is_inside(key))),
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            Ok(None) | Err(_) => false,
        };
        if !is_plausible {
            self.patches.truncate(known);
            self.empty(at, Some(keys))?;
        } else if let Some(guess) = self.patches.get_mut(known) {
            guess.lost = Some(keys);
        }
        Ok(())
    }

    fn check_records(&mut self, at: Handle, keys: Span) -> io::Result<()> {
        let Some(block) = self.read(at, true)? else { return self.empty(at, Some(keys)) };
        let (stored, trailer) = block.split_at(block.len() - TRAILER);
        self.has_emptied_records |= trailer[0] == UNCOMPRESSED && stored.ends_with(&[0; EMPTY_END]);
        Ok(())
    }

    fn check_leaves(&mut self, blocks: Vec<(Span, Handle)>, leaves: Leaves) -> io::Result<()> {
        blocks.into_iter().try_for_each(|(keys, at)| match leaves {
            Leaves::Skipped => Ok(()),
            Leaves::Rows => self.check_rows(at, keys),
            Leaves::Records => self.check_records(at, keys),
        })
    }

    /// RocksDB can't use an empty index of filters, so the meta index stops naming it.
    fn disuse_filter(&mut self, meta_at: Handle, meta: &[u8]) -> io::Result<()> {
        let name = meta.windows(PARTITIONED_FILTER.len()).position(|bytes| bytes == PARTITIONED_FILTER);
        let mut renamed = meta.to_vec();
        renamed[name.ok_or_else(unknown)?..][..DISUSED_FILTER.len()].copy_from_slice(DISUSED_FILTER);
        let bytes = self.sums.seal(renamed, meta_at.offset);
        self.patches.push(Patch { offset: meta_at.offset, bytes, lost: None });
        Ok(())
    }

    /// Checks all blocks below the meta index. Returns `false` if the file is lost.
    fn check_all(&mut self, meta_at: Handle, keys: &Span, leaves: Leaves) -> io::Result<bool> {
        let Some(meta) = self.contents(meta_at)? else { return Ok(false) };
        let named = entries(&meta)?;
        let find = |prefix: &[u8]| {
            let entry = named.iter().find(|(name, _)| name.starts_with(prefix));
            entry.map(|(_, value)| handle(&mut &value[..])).transpose()
        };
        let Some(properties) = self.contents(find(PROPERTIES)?.ok_or_else(unknown)?)? else {
            return Ok(false);
        };
        let properties = entries(&properties)?;
        let has = |name: &[u8], byte: u8| {
            properties.iter().any(|(n, value)| n == name && value.first() == Some(&byte))
        };
        let format = IndexFormat { has_user_keys: has(HAS_USER_KEYS, 1), has_deltas: has(HAS_DELTAS, 1) };

        let Some(top) = self.contents(find(INDEX)?.ok_or_else(unknown)?)? else { return Ok(false) };
        let children = format.children(&top, keys)?;
        if has(INDEX_TYPE, TWO_LEVELS) {
            for (keys, at) in children {
                match self.contents(at)? {
                    Some(partition) => self.check_leaves(format.children(&partition, &keys)?, leaves)?,
                    None => self.empty(at, Some(keys))?,
                }
            }
        } else {
            self.check_leaves(children, leaves)?;
        }

        if let Some(at) = find(RANGE_DELETIONS)? {
            self.check(at, Some(keys.clone()))?;
        }
        if let Some(at) = find(WHOLE_FILTER)? {
            self.check(at, None)?;
        }
        if let Some(at) = find(PARTITIONED_FILTER)? {
            match self.contents(at)? {
                Some(top) => {
                    format.entries(&top)?.into_iter().try_for_each(|(_, at)| self.check(at, None))?
                }
                None => self.disuse_filter(meta_at, &meta)?,
            }
        }
        Ok(true)
    }
}

/// Inspects a file that should have `size` bytes, and entries within `keys`.
pub(crate) fn inspect(file: &StoredFile, size: u64, keys: &Span, leaves: Leaves) -> io::Result<Verdict> {
    if file.size()? != size {
        return Ok(Verdict::Lost);
    }
    let footer_at = size.checked_sub(FOOTER as u64).ok_or_else(unknown)?;
    let (mut footer, mut patches) = ([0; FOOTER], Vec::new());
    file.read_exact_at(&mut footer, footer_at)?;
    if !is_sound_footer(&footer, footer_at) {
        // Footers of earlier versions have no checksum.
        let is_earlier = footer[45..] == MAGIC.to_le_bytes() && u32_at(&footer, 41) < VERSION;
        match restore_bit(&mut footer, |footer| is_sound_footer(footer, footer_at)) {
            Some(byte) => {
                patches.push(Patch { offset: footer_at + byte as u64, bytes: vec![footer[byte]], lost: None })
            }
            None if is_earlier => return Err(unknown()),
            None => return Ok(Verdict::Lost),
        }
    }
    if u32_at(&footer, 41) != VERSION {
        return Err(unknown());
    }
    let meta_size = u64::from(u32_at(&footer, 13));
    let offset = footer_at.checked_sub(meta_size + TRAILER as u64).ok_or_else(unknown)?;
    let mut inspection =
        Inspection { file, size, sums: sums_of(&footer), patches, has_emptied_records: false };
    let is_kept = inspection.check_all(Handle { offset, size: meta_size }, keys, leaves)?;
    if is_kept && inspection.patches.is_empty() && inspection.has_emptied_records {
        return Ok(Verdict::Emptied);
    }
    Ok(if is_kept { Verdict::Patches(inspection.patches) } else { Verdict::Lost })
}

/// The first and the last key of a table in memory. `None` if a block on the way to them is bad or not understood.
pub(crate) fn bounds(file: &[u8]) -> Option<(Key, Key)> {
    let footer_at = file.len().checked_sub(FOOTER)?;
    let (footer, footer_at) = (&file[footer_at..], footer_at as u64);
    if !is_sound_footer(footer, footer_at) || u32_at(footer, 41) != VERSION {
        return None;
    }
    let contents = |at: Handle| -> Option<Vec<u8>> {
        let block = file.get(at.offset as usize..)?.get(..(at.size as usize).checked_add(TRAILER)?)?;
        if sums_of(footer).fit(block, at.offset) { uncompressed(block).ok() } else { None }
    };
    let size = u64::from(u32_at(footer, 13));
    let meta = contents(Handle { offset: footer_at.checked_sub(size + TRAILER as u64)?, size })?;
    let named = entries(&meta).ok()?;
    let find = |prefix: &[u8]| -> Option<Handle> {
        let (_, value) = named.iter().find(|(name, _)| name.starts_with(prefix))?;
        handle(&mut &value[..]).ok()
    };
    // A range deletion may reach beyond the keys.
    if find(RANGE_DELETIONS).is_some() {
        return None;
    }
    let properties = contents(find(PROPERTIES)?)?;
    let properties = entries(&properties).ok()?;
    let has =
        |name: &[u8], byte: u8| properties.iter().any(|(n, value)| n == name && value.first() == Some(&byte));
    let format = IndexFormat { has_user_keys: has(HAS_USER_KEYS, 1), has_deltas: has(HAS_DELTAS, 1) };
    let levels = 1 + usize::from(has(INDEX_TYPE, TWO_LEVELS));
    // The keys of an index only separate blocks, so each bound is read from a block of rows.
    let outermost = |is_last: bool| -> Option<Key> {
        let mut block = contents(find(INDEX)?)?;
        for _ in 0..levels {
            let children = format.entries(&block).ok()?;
            let child = if is_last { children.last() } else { children.first() };
            block = contents(child?.1)?;
        }
        let rows = entries(&block).ok()?;
        let row = if is_last { rows.last() } else { rows.first() };
        Some(Key::copy_from(row?.0.split_last_chunk::<KEY_SUFFIX>()?.0))
    };
    outermost(false).zip(outermost(true))
}

/// A block in which each entry is a restart point.
fn block_of(entries: &[(&[u8], &[u8])]) -> Vec<u8> {
    let (mut block, mut restarts) = (Vec::new(), Vec::new());
    for (key, value) in entries {
        restarts.push(block.len() as u32);
        [0, key.len(), value.len()].into_iter().for_each(|length| push_varint(&mut block, length as u64));
        block.extend_from_slice(key);
        block.extend_from_slice(value);
    }
    restarts.push(entries.len() as u32);
    block.extend(restarts.into_iter().flat_map(u32::to_le_bytes));
    block
}

/// Makes a new file a table of `size` bytes without entries. The manifest names each file's size, and every real table
/// is larger than the few blocks of this one.
pub(crate) fn write_empty(file: &StoredFile, size: u64) -> io::Result<()> {
    let sums = Sums { kind: CRC32C, context: 1 };
    let mut end = 0;
    let mut append = |block: Vec<u8>| -> io::Result<Vec<u8>> {
        let mut handle = Vec::new();
        [end, block.len() as u64].into_iter().for_each(|number| push_varint(&mut handle, number));
        let sealed = sums.seal(block, end);
        file.write_all_at(&sealed, end)?;
        end += sealed.len() as u64;
        Ok(handle)
    };
    // RocksDB takes a block of fewer bytes for a bad one.
    let index = append(vec![0; 8])?;
    let properties = append(block_of(&[(INDEX_TYPE, &[0; 4])]))?;
    let meta = block_of(&[(INDEX, &index), (PROPERTIES, &properties)]);
    let meta_at = size.checked_sub((meta.len() + TRAILER + FOOTER) as u64).filter(|at| *at >= end);
    let (meta_at, footer_at) = (meta_at.ok_or_else(unknown)?, size - FOOTER as u64);

    let mut footer = [0; FOOTER];
    footer[0] = sums.kind;
    footer[1..5].copy_from_slice(&EXTENDED_MAGIC);
    footer[9..13].copy_from_slice(&sums.context.to_le_bytes());
    footer[13..17].copy_from_slice(&(meta.len() as u32).to_le_bytes());
    footer[41..45].copy_from_slice(&VERSION.to_le_bytes());
    footer[45..].copy_from_slice(&MAGIC.to_le_bytes());
    let sum = sums.of(&footer, footer_at).expect("the kind is known");
    footer[5..9].copy_from_slice(&sum.to_le_bytes());
    file.write_all_at(&sums.seal(meta, meta_at), meta_at)?;
    file.write_all_at(&footer, footer_at)
}
