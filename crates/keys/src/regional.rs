//! Keys of tables whose rows each have a region (docs/decisions/0133).
//!
//! ```text
//!   entry   80 table index         | region | columns       a row, a piece or an index entry
//!   claim   80 table CLAIMS+index  | bucket | digest        names the region that has a unique value
//!   flag    80 table FLAGS+index   | region | digest        the parent may have children in other regions
//! ```
//! An entry's key without its region is its *bare* key. The digest is that of the bare key's columns.

use std::ops::Range;

use meridian_types::{Key, Span};

use crate::pieces::PIECES;
use crate::{Direction, IndexId, IndexKey, KeyBuilder, KeyError, TableId, index_span};

/// The number of buckets of an index's claims. Persisted, like the functions that choose one.
pub const BUCKETS: u32 = 64;

/// So many consecutive numbers share a bucket.
pub const BLOCK: i64 = 4096;

const CLAIMS: u32 = PIECES.get() + (1 << 28);
const FLAGS: u32 = PIECES.get() + (2 << 28);

/// The bucket of a number: its block's.
pub fn bucket_of_number(number: i64) -> u32 {
    number.div_euclid(BLOCK).rem_euclid(BUCKETS.into()) as u32
}

/// The bucket of a uuid: its last bits.
pub fn bucket_of_uuid(uuid: u128) -> u32 {
    (uuid % u128::from(BUCKETS)) as u32
}

/// The keys of an index in one region.
pub fn region_span(table: TableId, index: IndexId, region: &str) -> Span {
    let mut key = KeyBuilder::index(table, index);
    key.push_bytes(region.as_bytes(), Direction::Ascending);
    Span::prefix(&key.finish())
}

/// A bare key, or a prefix of one, in a region.
///
/// # Errors
/// It is no key of user data.
pub fn in_region(bare: &Key, region: &str) -> Result<Key, KeyError> {
    let IndexKey { table, index, columns } = IndexKey::parse(bare.as_bytes())?;
    let mut key = KeyBuilder::index(table, index);
    key.push_bytes(region.as_bytes(), Direction::Ascending);
    key.push_raw(columns.rest());
    Ok(key.finish())
}

/// The region of an entry, and its bare key.
///
/// # Errors
/// The key does not begin with a region.
pub fn split(entry: &Key) -> Result<(String, Key), KeyError> {
    let IndexKey { table, index, mut columns } = IndexKey::parse(entry.as_bytes())?;
    let at = columns.position();
    let region = columns.read_bytes(Direction::Ascending)?;
    let mut bare = KeyBuilder::index(table, index);
    bare.push_raw(columns.rest());
    Ok((String::from_utf8(region).map_err(|_| KeyError::Malformed { at })?, bare.finish()))
}

fn claims_of(index: IndexId) -> IndexId {
    IndexId::new(CLAIMS + index.get())
}

/// The hidden index that has the flags of an index.
pub fn flags_of(index: IndexId) -> IndexId {
    IndexId::new(FLAGS + index.get())
}

/// All claims of an index.
pub fn claims_span(table: TableId, index: IndexId) -> Span {
    index_span(table, claims_of(index))
}

/// All flags of an index.
pub fn flags_span(table: TableId, index: IndexId) -> Span {
    index_span(table, flags_of(index))
}

fn bucket_start(table: TableId, index: IndexId, bucket: u32) -> KeyBuilder {
    let mut key = KeyBuilder::index(table, claims_of(index));
    key.push_int(bucket.into(), Direction::Ascending);
    key
}

/// The claims of an index in some buckets.
pub fn buckets_span(table: TableId, index: IndexId, buckets: Range<u32>) -> Span {
    let start = |bucket| bucket_start(table, index, bucket).finish();
    Span::new(start(buckets.start), Some(start(buckets.end)))
}

/// The key of a unique value's claim.
pub fn claim_key(table: TableId, index: IndexId, bucket: u32, digest: &[u8]) -> Key {
    let mut key = bucket_start(table, index, bucket);
    key.push_bytes(digest, Direction::Ascending);
    key.finish()
}

/// The key of the flag of a unique value's entry in a region.
pub fn flag_key(table: TableId, index: IndexId, region: &str, digest: &[u8]) -> Key {
    let mut key = KeyBuilder::index(table, flags_of(index));
    key.push_bytes(region.as_bytes(), Direction::Ascending);
    key.push_bytes(digest, Direction::Ascending);
    key.finish()
}

/// The value of a claim.
///
/// Invariant (W-2): a unique entry has a claim that names its region. A claim may outlast its entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claim {
    /// The only region that can have an entry of the value.
    pub region: String,
    /// Rows may refer to the value although it has no entry.
    pub is_flagged: bool,
}

impl Claim {
    /// The stored form: a byte for the flag, and the region's name.
    pub fn encode(&self) -> Vec<u8> {
        [&[u8::from(self.is_flagged)][..], self.region.as_bytes()].concat()
    }

    /// The inverse of [`Claim::encode`].
    ///
    /// # Errors
    /// The bytes are no claim.
    pub fn decode(value: &[u8]) -> Result<Claim, KeyError> {
        let (flag, region) = value.split_first().ok_or(KeyError::Malformed { at: 0 })?;
        let region = std::str::from_utf8(region).map_err(|_| KeyError::Malformed { at: 1 })?;
        Ok(Claim { region: region.to_owned(), is_flagged: *flag != 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_span;

    const TABLE: TableId = TableId::new(16);

    #[test]
    fn an_entry_gives_back_its_region_and_its_bare_key() {
        let mut bare = KeyBuilder::index(TABLE, IndexId::PRIMARY);
        bare.push_int(7, Direction::Descending);
        let bare = bare.finish();
        let entry = in_region(&bare, "eu").unwrap();
        assert!(region_span(TABLE, IndexId::PRIMARY, "eu").contains(entry.as_bytes()));
        assert!(!region_span(TABLE, IndexId::PRIMARY, "e").contains(entry.as_bytes()));
        assert_eq!(split(&entry), Ok(("eu".to_owned(), bare)));
    }

    #[test]
    fn claims_and_flags_lie_in_their_table() {
        let claim = claim_key(TABLE, IndexId::PRIMARY, 21, &[0xff; 32]);
        let is_in = |span: Span| span.contains(claim.as_bytes());
        assert!(is_in(table_span(TABLE)) && is_in(claims_span(TABLE, IndexId::PRIMARY)));
        assert!(is_in(buckets_span(TABLE, IndexId::PRIMARY, 21..22)));
        assert!(!is_in(buckets_span(TABLE, IndexId::PRIMARY, 0..21)));
        let flag = flag_key(TABLE, IndexId::PRIMARY, "eu", &[0; 32]);
        assert!(region_span(TABLE, flags_of(IndexId::PRIMARY), "eu").contains(flag.as_bytes()));
    }

    #[test]
    fn buckets_and_claims_are_persisted() {
        assert_eq!([1, 4095, 4096, 64 * 4096, -1].map(bucket_of_number), [0, 0, 1, 0, 63]);
        assert_eq!(bucket_of_uuid(0xffc5), 5);
        let claim = Claim { region: "eu".to_owned(), is_flagged: true };
        assert_eq!(claim.encode(), b"\x01eu");
        assert_eq!(Claim::decode(b"\x01eu"), Ok(claim));
    }
}
