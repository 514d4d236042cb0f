//! The stored form of a piece: a byte that names the packing, and then the packed bytes.

use bytes::Bytes;

/// Bytes of content in each piece but the last. Frozen: the size of a value says how many pieces it has.
pub(crate) const PIECE_BYTES: usize = 128 << 10;

/// So much of a piece is packed first, to find out whether the whole is worth the time.
const SAMPLE_BYTES: usize = 4 << 10;

const RAW: u8 = 0;
const LZ4: u8 = 1;

/// How many pieces a value of this size has.
pub(crate) fn count(bytes: usize) -> usize {
    bytes.div_ceil(PIECE_BYTES)
}

/// The stored form of a piece. With `compresses` it is compressed, if that saves an eighth.
pub(crate) fn pack(content: &[u8], compresses: bool) -> Bytes {
    meridian_budget::tick(content.len());
    let packed = |bytes: &[u8]| {
        Some(lz4_flex::block::compress(bytes)).filter(|packed| packed.len() < bytes.len() / 8 * 7)
    };
    let sample = &content[content.len().saturating_sub(SAMPLE_BYTES)..];
    match compresses.then_some(sample).and_then(packed).and_then(|_| packed(content)) {
        Some(packed) => [&[LZ4][..], &packed[..]].concat().into(),
        None => [&[RAW][..], content].concat().into(),
    }
}

/// Appends the content of a piece. Returns `false` unless it has `bytes` bytes.
pub(super) fn unpack(stored: &[u8], bytes: usize, out: &mut Vec<u8>) -> bool {
    match stored.split_first() {
        Some((&RAW, content)) if content.len() == bytes => {
            out.extend_from_slice(content);
            true
        }
        Some((&LZ4, packed)) => {
            let Ok(content) = lz4_flex::block::decompress(packed, bytes) else { return false };
            out.extend_from_slice(&content);
            content.len() == bytes
        }
        _ => false,
    }
}
