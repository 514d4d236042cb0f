//! Files of rows.
//!
//! ```text
//! file     := block*  index  trailer
//! block    := lz4 of entry*                                     at most some BLOCK_BYTES before it is compressed
//! entry    := varint key length, varint value length + 1, key, value        0 instead of a length: the row is gone
//! index    := protobuf `FileIndex`: where each block is, its checksum, the storage it is of, its first key
//! trailer  := length of the index, its CRC-32C (both 4 bytes, little-endian), "MBR1"
//! ```
//! Keys ascend within a storage, also from one file of a manifest to the next.
//!
//! A file of versions has the same form. A key comes once for each version, oldest first, and its value is the commit's
//! timestamp (8 bytes, little-endian), then 1 and the row, or 0 where the row was deleted.

use bytes::Bytes;
use meridian_tuning::tunable;
use meridian_types::Timestamp;
use prost::Message;

use crate::{BackupError, Receipt, Result};

tunable! {
    /// A block is compressed once it has so many bytes: large enough to compress well, small enough to be read at once.
    const BLOCK_BYTES: usize = 512 << 10, small = 64;
}
/// A block is never larger than this, whatever a file says: a row has at most some megabytes.
const BLOCK_BYTES_MAX: u32 = 256 << 20;
const MAGIC: &[u8; 4] = b"MBR1";
/// Bytes of the trailer.
pub(crate) const TRAILER: u64 = 12;

/// A block of a file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BlockRef {
    /// Where it begins.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// Its bytes in the file.
    #[prost(uint32, tag = "2")]
    pub stored: u32,
    /// Its bytes when it is not compressed.
    #[prost(uint32, tag = "3")]
    pub raw: u32,
    /// The CRC-32C of its bytes in the file.
    #[prost(uint32, tag = "4")]
    pub crc: u32,
    /// The number of the storage that its rows are of.
    #[prost(uint32, tag = "5")]
    pub storage: u32,
    /// Its entries.
    #[prost(uint32, tag = "6")]
    pub entries: u32,
    /// Its first key.
    #[prost(bytes = "bytes", tag = "7")]
    pub first: Bytes,
}

/// What a file has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileIndex {
    /// Its blocks in order.
    #[prost(message, repeated, tag = "1")]
    pub blocks: Vec<BlockRef>,
    /// In the file of rows that ends a task. Earlier releases kept their checkpoint under the tags 2 and 3.
    #[prost(message, optional, tag = "80")]
    pub receipt: Option<Receipt>,
}

/// Writes a file of rows in memory.
#[derive(Debug, Default)]
pub struct RowsWriter {
    out: Vec<u8>,
    block: Vec<u8>,
    /// Of the open block.
    storage: u32,
    entries: u32,
    first: Bytes,
    /// The last key, which the next one must be above.
    last: Vec<u8>,
    index: FileIndex,
}

fn varint(mut n: u64, out: &mut Vec<u8>) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

fn read_varint(bytes: &[u8], at: &mut usize) -> Option<usize> {
    let mut n = 0_u64;
    for shift in (0..63).step_by(7) {
        let byte = *bytes.get(*at)?;
        *at += 1;
        n |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return usize::try_from(n).ok();
        }
    }
    None
}

impl RowsWriter {
    /// Adds a row, or says that one is gone.
    ///
    /// # Panics
    /// When the keys of a storage do not ascend: readers merge files by their order.
    pub fn push(&mut self, storage: u32, key: &[u8], value: Option<&[u8]>) {
        self.enter(storage);
        assert!(self.last.is_empty() || key > &self.last[..], "the rows of a backup ascend");
        self.append(key, value);
    }

    /// Adds a version of a row. The versions of one key come oldest first.
    ///
    /// # Panics
    /// When the keys of a storage descend.
    pub fn push_version(&mut self, storage: u32, key: &[u8], at: Timestamp, value: Option<&[u8]>) {
        self.enter(storage);
        assert!(key >= &self.last[..], "the versions of a backup ascend by key");
        let head = at.as_nanos().to_le_bytes();
        self.append(
            key,
            Some(&[&head[..], &[u8::from(value.is_some())], value.unwrap_or_default()].concat()),
        );
    }

    fn enter(&mut self, storage: u32) {
        if self.storage != storage || BLOCK_BYTES.is_reached_by(self.block.len()) {
            self.end_block();
            if self.storage != storage {
                self.last.clear();
            }
            self.storage = storage;
        }
    }

    fn append(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.last.clear();
        self.last.extend_from_slice(key);
        if self.entries == 0 {
            self.first = Bytes::copy_from_slice(key);
        }
        self.entries += 1;
        varint(key.len() as u64, &mut self.block);
        varint(value.map_or(0, |v| v.len() as u64 + 1), &mut self.block);
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value.unwrap_or_default());
    }

    /// Bytes of the file so far.
    pub fn bytes(&self) -> usize {
        self.out.len() + self.block.len() / 2
    }

    fn end_block(&mut self) {
        if self.entries == 0 {
            return;
        }
        let stored = lz4_flex::block::compress(&self.block);
        self.index.blocks.push(BlockRef {
            offset: self.out.len() as u64,
            stored: stored.len() as u32,
            raw: self.block.len() as u32,
            crc: crc32c::crc32c(&stored),
            storage: self.storage,
            entries: self.entries,
            first: std::mem::take(&mut self.first),
        });
        self.out.extend_from_slice(&stored);
        self.block.clear();
        self.entries = 0;
    }

    /// The file.
    pub fn finish(mut self, receipt: Option<Receipt>) -> (Bytes, FileIndex) {
        self.end_block();
        self.index.receipt = receipt;
        let index = self.index.encode_to_vec();
        self.out.extend_from_slice(&index);
        self.out.extend_from_slice(&(index.len() as u32).to_le_bytes());
        self.out.extend_from_slice(&crc32c::crc32c(&index).to_le_bytes());
        self.out.extend_from_slice(MAGIC);
        (self.out.into(), self.index)
    }
}

/// Takes the value of [`RowsWriter::push_version`] apart; `None` where it is malformed.
pub(crate) fn version_of(value: &Bytes) -> Option<(Timestamp, Option<Bytes>)> {
    let (at, rest) = value.split_first_chunk::<8>()?;
    let row = (*rest.first()? == 1).then(|| value.slice(9..));
    Some((Timestamp::from_nanos(u64::from_le_bytes(*at)), row))
}

/// Where the index of a file of so many bytes begins, as its trailer says.
pub(crate) fn index_start(name: &str, size: u64, trailer: &[u8]) -> Result<(u64, u32)> {
    let damaged = |what: &str| BackupError::Damaged { name: name.to_owned(), what: what.to_owned() };
    let Some((numbers, magic)) = trailer.split_at_checked(8).filter(|(_, magic)| magic.len() == 4) else {
        return Err(damaged("it is too short"));
    };
    if magic != MAGIC {
        return Err(damaged("its end is missing"));
    }
    let number = |at: usize| u32::from_le_bytes(numbers[at..at + 4].try_into().expect("four bytes"));
    let start = size.checked_sub(TRAILER + u64::from(number(0)));
    Ok((start.ok_or_else(|| damaged("its index is too long"))?, number(4)))
}

impl FileIndex {
    /// Reads an index with the checksum that the trailer has of it. `start` is where it begins.
    pub(crate) fn read(name: &str, bytes: &[u8], crc: u32, start: u64) -> Result<FileIndex> {
        let damaged = |what: String| BackupError::Damaged { name: name.to_owned(), what };
        if crc32c::crc32c(bytes) != crc {
            return Err(damaged("the checksum of its index does not fit".to_owned()));
        }
        let index = FileIndex::decode(bytes).map_err(|e| damaged(e.to_string()))?;
        // Blocks lie side by side, so that every byte of the file has a checksum.
        let mut end = 0;
        for block in &index.blocks {
            if block.offset != end || block.raw > BLOCK_BYTES_MAX {
                return Err(damaged("its index does not fit its blocks".to_owned()));
            }
            end += u64::from(block.stored);
        }
        if end == start { Ok(index) } else { Err(damaged("its blocks do not fill it".to_owned())) }
    }

    /// Entries in all blocks.
    pub fn entries(&self) -> u64 {
        self.blocks.iter().map(|b| u64::from(b.entries)).sum()
    }
}

/// A block that was read.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    bytes: Bytes,
    at: usize,
    left: u32,
}

impl Block {
    /// Checks and unpacks a block.
    pub(crate) fn read(name: &str, block: &BlockRef, stored: &[u8]) -> Result<Block> {
        let damaged = |what: &str| {
            let what = format!("block at byte {}: {what}", block.offset);
            BackupError::Damaged { name: name.to_owned(), what }
        };
        if stored.len() != block.stored as usize {
            return Err(damaged("it is too short"));
        }
        if crc32c::crc32c(stored) != block.crc {
            return Err(damaged("its checksum does not fit"));
        }
        let raw = lz4_flex::block::decompress(stored, block.raw as usize);
        let raw = raw.ok().filter(|raw| raw.len() == block.raw as usize);
        let bytes = Bytes::from(raw.ok_or_else(|| damaged("it can't be unpacked"))?);
        let read = Block { bytes, at: 0, left: block.entries };
        // Once, so that no reader of entries meets an error.
        let mut all = read.clone();
        while all.left > 0 {
            all.entry().ok_or_else(|| damaged("its entries can't be read"))?;
        }
        if all.at == all.bytes.len() { Ok(read) } else { Err(damaged("it has more than its entries")) }
    }

    fn entry(&mut self) -> Option<(Bytes, Option<Bytes>)> {
        let mut at = self.at;
        let key = read_varint(&self.bytes, &mut at)?;
        let value = read_varint(&self.bytes, &mut at)?;
        let key_end = at.checked_add(key)?;
        let end = key_end.checked_add(value.saturating_sub(1))?;
        if end > self.bytes.len() {
            return None;
        }
        (self.at, self.left) = (end, self.left - 1);
        Some((self.bytes.slice(at..key_end), (value > 0).then(|| self.bytes.slice(key_end..end))))
    }
}

impl Iterator for Block {
    type Item = (Bytes, Option<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 { None } else { self.entry() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> (Bytes, FileIndex) {
        let mut writer = RowsWriter::default();
        for storage in [7, 9] {
            for n in 0..30_000_u32 {
                let value = [n as u8; 40];
                writer.push(storage, &n.to_be_bytes(), (n % 3 > 0).then_some(&value[..(n % 41) as usize]));
            }
        }
        writer.finish(Some(Receipt::default()))
    }

    fn read(bytes: &[u8]) -> Result<Vec<(u32, Bytes, Option<Bytes>)>> {
        let size = bytes.len() as u64;
        let trailer = &bytes[bytes.len().saturating_sub(TRAILER as usize)..];
        let (start, crc) = index_start("f", size, trailer)?;
        let end = bytes.len() - TRAILER as usize;
        let index = FileIndex::read("f", &bytes[start as usize..end], crc, start)?;
        let mut rows = Vec::new();
        for block in &index.blocks {
            let stored = &bytes[block.offset as usize..][..block.stored as usize];
            rows.extend(Block::read("f", block, stored)?.map(|(key, value)| (block.storage, key, value)));
        }
        Ok(rows)
    }

    #[test]
    fn rows_come_back_with_what_is_gone() {
        let (bytes, index) = file();
        assert!(index.blocks.len() > 2, "{}", index.blocks.len());
        assert_eq!(index.entries(), 60_000);
        let rows = read(&bytes).unwrap();
        assert_eq!(rows.len(), 60_000);
        assert_eq!(rows[1], (7, Bytes::from_static(&[0, 0, 0, 1]), Some(Bytes::from_static(&[1]))));
        assert_eq!(rows[30_000], (9, Bytes::from_static(&[0, 0, 0, 0]), None));
        assert_eq!(rows[41].2, Some(Bytes::new()), "an empty value is there");
    }

    #[test]
    fn any_changed_byte_is_noticed() {
        let (bytes, _) = file();
        let step = bytes.len() / 500;
        for at in (0..bytes.len()).step_by(step).chain(bytes.len() - 20..bytes.len()) {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 0x10;
            assert!(matches!(read(&damaged), Err(BackupError::Damaged { .. })), "byte {at}");
        }
        for len in [0, 5, 12, bytes.len() - 1] {
            assert!(matches!(read(&bytes[..len]), Err(BackupError::Damaged { .. })), "{len} bytes");
        }
    }
}
