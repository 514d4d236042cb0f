//! The first 4 KiB of an encrypted file.
//!
//! ```text
//!   "MRDNENC1" | key's number (4) | key's check (8) | salt (32) | CRC-32C of these (4)
//! ```
//! Numbers are little-endian. This record begins the first sector, which a device writes whole. A spare copy begins the
//! last sector, and is read if the first is damaged. All other bytes are zero. The size keeps the file's pages aligned.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub(super) const HEADER_BYTES: usize = 4_096;

const MAGIC: &[u8; 8] = b"MRDNENC1";
const COPIES_AT: [usize; 2] = [0, HEADER_BYTES - 512];

/// Names a data key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct KeyId {
    pub(super) number: u32,
    /// Derived from the key. Under another node's key of the same number, a log would be noise and pass for empty.
    pub(super) check: [u8; 8],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    pub(super) key: KeyId,
    pub(super) salt: [u8; 32],
}

impl Header {
    pub(super) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut record = [&MAGIC[..], &self.key.number.to_le_bytes(), &self.key.check, &self.salt].concat();
        record.extend(crc32c::crc32c(&record).to_le_bytes());
        let mut bytes = [0; HEADER_BYTES];
        for at in COPIES_AT {
            bytes[at..][..record.len()].copy_from_slice(&record);
        }
        bytes
    }

    /// `None` if both copies are damaged.
    pub(super) fn decode(bytes: &[u8; HEADER_BYTES]) -> Option<Header> {
        COPIES_AT.into_iter().find_map(|at| Header::decode_copy(&bytes[at..]))
    }

    fn decode_copy(copy: &[u8]) -> Option<Header> {
        let (number, rest) = copy.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
        let (check, rest) = rest.split_first_chunk::<8>()?;
        let (salt, rest) = rest.split_first_chunk::<32>()?;
        let sum = crc32c::crc32c(&copy[..copy.len() - rest.len()]);
        let key = KeyId { number: u32::from_le_bytes(*number), check: *check };
        rest.starts_with(&sum.to_le_bytes()).then_some(Header { key, salt: *salt })
    }
}

/// The bytes in the place of the header; `None` if the file is shorter.
pub(super) fn read_bytes(file: &File) -> io::Result<Option<[u8; HEADER_BYTES]>> {
    let mut bytes = [0; HEADER_BYTES];
    match file.read_exact_at(&mut bytes, 0) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| Some(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header { key: KeyId { number: 258, check: [7; 8] }, salt: [9; 32] };

    #[test]
    fn the_format_is_frozen() {
        let bytes = HEADER.encode();
        assert_eq!(bytes[..52], [&b"MRDNENC1\x02\x01\0\0"[..], &[7; 8], &[9; 32]].concat());
        assert_eq!(bytes[52..56], crc32c::crc32c(&bytes[..52]).to_le_bytes());
        assert_eq!(bytes[..512], bytes[3_584..]);
    }

    #[test]
    fn one_damaged_copy_costs_nothing_and_two_are_noticed() {
        for at in 0..56 {
            let mut bytes = HEADER.encode();
            bytes[at] ^= 4;
            assert_eq!(Header::decode(&bytes), Some(HEADER), "byte {at}");
            bytes[3_584 + at] ^= 4;
            assert_eq!(Header::decode(&bytes), None, "byte {at}");
        }
    }
}
