//! Keys of the counters that lie in a database's regions, laid out like a table with a reserved id
//! (docs/decisions/0040).
//!
//! ```text
//!   80 09 01 | database bucket counter
//! ```
//! The buckets are dealt out to the regions like those of [claims](crate::regional).

use std::ops::Range;

use meridian_types::{Key, Span};

use crate::{Direction, IndexId, IndexKey, KeyBuilder, TableId};

/// No database has this id, and those of users' tables begin at 16,384.
const TABLE: TableId = TableId::new(9);

fn start(columns: &[u32]) -> Key {
    let mut key = KeyBuilder::index(TABLE, IndexId::PRIMARY);
    columns.iter().for_each(|column| key.push_int((*column).into(), Direction::Ascending));
    key.finish()
}

/// The key of a counter's part in one bucket.
pub fn key(database: u32, bucket: u32, counter: u32) -> Key {
    start(&[database, bucket, counter])
}

/// The parts of a database's counters in some buckets.
pub fn span(database: u32, buckets: Range<u32>) -> Span {
    Span::new(start(&[database, buckets.start]), Some(start(&[database, buckets.end])))
}

/// The counter in a [`key`]; `None` for other keys.
pub fn counter_of(key: &[u8]) -> Option<u32> {
    let mut columns = IndexKey::parse(key).ok().filter(|key| key.table == TABLE)?.columns;
    let mut next = || columns.read_int(Direction::Ascending).ok();
    let (_database, _bucket, counter) = (next()?, next()?, next()?);
    u32::try_from(counter).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_frozen_and_lie_in_their_buckets() {
        let key = key(5, 7, 6);
        assert_eq!(key.as_bytes(), b"\x80\x09\x01\x21\x05\x21\x07\x21\x06");
        assert_eq!(counter_of(key.as_bytes()), Some(6));
        assert!(span(5, 7..8).contains(key.as_bytes()) && !span(5, 0..7).contains(key.as_bytes()));
    }
}
