//! `hstore` and `tsquery`, whose stored bytes are not in the order of their values. Keys of indexes and bounds of
//! partitions have those bytes, so queries compare sort keys in their place.

use super::{PlainValue, collated, hstore, search};
use crate::datum::Datum;
use crate::types::DataType;

/// The letters that begin the hidden texts of the keys.
const HSTORE: &str = "h";
const TSQUERY: &str = "q";

/// `true` for these types.
pub fn is_reordered(ty: &DataType) -> bool {
    matches!(ty, DataType::Plain(own) if std::ptr::eq(own.of, &hstore::HSTORE) || std::ptr::eq(own.of, &search::TSQUERY))
}

/// The sort key of a value. Its hidden text has a character for each stored byte, since the text of a `tsquery` does not
/// tell how its operators nest.
pub(crate) fn key(value: &PlainValue) -> Option<Datum> {
    let (kind, mut key) = if value.is_of(&hstore::HSTORE) {
        (HSTORE, hstore::sort_key(value.bytes()))
    } else if value.is_of(&search::TSQUERY) {
        (TSQUERY, search::query(&Datum::Plain(value.clone())).sort_key())
    } else {
        return None;
    };
    let hidden: String = kind.chars().chain(value.bytes().iter().copied().map(char::from)).collect();
    Some(collated::value(&mut key, &hidden))
}

/// The value of a key's hidden text, if its first letter is that of such a type.
pub(crate) fn value(kind: &str, text: &str) -> Option<Datum> {
    let of = match kind {
        HSTORE => &hstore::HSTORE,
        TSQUERY => &search::TSQUERY,
        _ => return None,
    };
    Some(of.value(text.chars().map(|c| c as u8).collect::<Vec<u8>>()))
}
