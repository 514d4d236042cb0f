//! The field by which an updated row differs from its earlier versions, whatever its values (docs/decisions/0164).
//!
//! The mark's sign tells whether the version *continues* the committed row of its key, or is a *newcomer* there
//! (docs/decisions/0167). Its magnitude is of one of two kinds:
//!
//! | magnitude | written | `xmin` |
//! |---|---|---|
//! | below 2^27 | by an update, below cluster version 5 | a hash of the values and the mark |
//! | from 2^27 | by an update if it is even, and by an insert if it is odd | half of it |

use crate::context::{EvalContext, mixed};
use crate::datum::Datum;
use crate::error::Result;
use crate::row::encode::write_field;
use crate::row::{Cursor, TAG_INT};

/// The identifier of the field. Those of columns begin at 1, so the field comes first and no other field moves.
pub const FIELD: u32 = 0;

/// So many bits and the sign take four bytes in a row.
const BITS: u32 = 27;

/// The mark of one version of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mark(pub(crate) i64);

impl Mark {
    /// The mark of the transaction that began at `now`.
    pub fn at(now: i64) -> Mark {
        Mark(now & ((1 << BITS) - 1))
    }

    /// The mark that names a transaction. It fits into an `integer`, as which queries read it.
    pub fn of_transaction(eval: &EvalContext) -> Mark {
        let hash = mixed(eval.session_salt.wrapping_add(eval.transaction_timestamp as u64));
        Mark(((1 << BITS) + hash % ((1 << 31) - (1 << BITS))) as i64 & !1)
    }

    /// The same for a row that the transaction inserts. To cursors, it is like a row without a mark.
    pub fn of_insertion(eval: &EvalContext) -> Mark {
        Mark(Mark::of_transaction(eval).0 | 1)
    }

    /// The number of the writing transaction, if the mark names it.
    pub(crate) fn transaction(self) -> Option<i64> {
        let magnitude = self.0.max(!self.0);
        (magnitude >= 1 << BITS).then_some(magnitude / 2)
    }

    fn is_insertion(self) -> bool {
        self.0 >= 1 << BITS && self.0 & 1 == 1
    }

    /// Adds the mark to an encoded row that has none.
    pub fn add_to(self, row: &mut Vec<u8>) {
        let before = row.len();
        write_field(FIELD.into(), &self.into(), row);
        let added = row.len() - before;
        row[1..].rotate_right(added);
    }

    /// The mark of a stored row, if it has one.
    ///
    /// # Errors
    /// XX001 if the bytes are no row.
    pub fn of(row: &[u8]) -> Result<Option<Mark>> {
        Ok(split(row)?.0)
    }

    /// `true` if the row may have come to its key in the transaction that wrote it.
    pub fn is_newcomer(self) -> bool {
        self.0 < 0
    }

    /// The same transaction's mark for a newcomer, or for a row that continues.
    #[must_use]
    pub fn for_newcomer(self, is_newcomer: bool) -> Mark {
        let updated = self.0 - i64::from(self.is_insertion());
        Mark(if self.is_newcomer() == is_newcomer { updated } else { !updated })
    }

    /// A copy of an encoded row, with this mark in the place of any other.
    ///
    /// # Errors
    /// XX001 if the bytes are no row.
    pub fn put_on(self, row: &[u8]) -> Result<Vec<u8>> {
        let (_, columns) = split(row)?;
        let mut marked = Vec::with_capacity(row.len() + if self.transaction().is_some() { 6 } else { 5 });
        marked.push(row[0]);
        write_field(FIELD.into(), &self.into(), &mut marked);
        marked.extend_from_slice(columns);
        Ok(marked)
    }
}

impl From<Mark> for Datum {
    fn from(mark: Mark) -> Datum {
        Datum::Int(mark.0)
    }
}

/// `true` if a version is known to be an update of the row that was committed under its key.
///
/// # Errors
/// XX001 if the bytes are no row.
pub fn continues(row: &[u8]) -> Result<bool> {
    Ok(Mark::of(row)?.is_some_and(|mark| !mark.is_newcomer() && !mark.is_insertion()))
}

/// The mark of an encoded row, and the fields of its columns.
fn split(row: &[u8]) -> Result<(Option<Mark>, &[u8])> {
    let mut cursor = Cursor { rest: row };
    cursor.byte()?;
    let fields = cursor.rest;
    // The head of the field is its tag, since its identifier is 0.
    if fields.is_empty() || cursor.varint()? != TAG_INT {
        return Ok((None, fields));
    }
    Ok((Some(Mark(cursor.zigzag()?)), cursor.rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{RowDecoder, encode_row};
    use crate::types::DataType;

    #[test]
    fn a_mark_leaves_the_columns_as_they_are() {
        let decoder = RowDecoder::new([(FIELD, DataType::Int4, 0), (1, DataType::Int8, 1)]);
        for value in [Datum::Null, Datum::Int(7)] {
            let (mut row, mut decoded) = (Vec::new(), [Datum::Null, Datum::Null]);
            encode_row([(1, &value)], &mut row);
            assert_eq!(Mark::of(&row).unwrap(), None);
            assert!(!continues(&row).unwrap());
            let mut marked = row.clone();
            for is_newcomer in [false, true, false] {
                let mark = Mark::at(-1).for_newcomer(is_newcomer);
                marked = mark.put_on(&marked).unwrap();
                assert_eq!(marked.len(), row.len() + 5);
                assert_eq!(Mark::of(&marked).unwrap(), Some(mark));
                assert_eq!(continues(&marked).unwrap(), !is_newcomer);
                decoder.decode_datums(&marked, &mut decoded).unwrap();
                assert_eq!(decoded, [mark.into(), value.clone()]);
            }
        }
    }
}
