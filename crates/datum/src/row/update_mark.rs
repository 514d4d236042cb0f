//! The field by which an updated row differs from its earlier versions, whatever its values (docs/decisions/0164).

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::row::encode::write_field;
use crate::row::{Cursor, TAG_INT};

/// The identifier of the field. Those of columns begin at 1, so the field comes first and no other field moves.
pub const FIELD: u32 = 0;

/// So many bits take four bytes in a row.
const BITS: u32 = 27;

/// The mark of the transaction that began at `now`.
pub(crate) fn at(now: i64) -> Datum {
    Datum::Int(now & ((1 << BITS) - 1))
}

/// A copy of an encoded row without a mark, which has that of the present transaction.
///
/// # Panics
/// If `row` is empty.
pub fn add(row: &[u8], ctx: &EvalContext) -> Vec<u8> {
    let mut marked = Vec::with_capacity(row.len() + 5);
    marked.push(row[0]);
    write_field(FIELD.into(), &at(ctx.transaction_timestamp), &mut marked);
    marked.extend_from_slice(&row[1..]);
    marked
}

/// The mark of a stored row; NULL if it has none.
///
/// # Errors
/// XX001 if the bytes are no row.
pub fn of(row: &[u8]) -> Result<Datum> {
    let mut cursor = Cursor { rest: row };
    cursor.byte()?;
    // The head of the field is its tag, since its identifier is 0.
    let is_marked = !cursor.rest.is_empty() && cursor.varint()? == TAG_INT;
    Ok(if is_marked { Datum::Int(cursor.zigzag()?) } else { Datum::Null })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{RowDecoder, encode_row};
    use crate::types::DataType;

    #[test]
    fn a_mark_leaves_the_columns_as_they_are() {
        let mut ctx = EvalContext::default();
        ctx.transaction_timestamp = -1;
        let decoder = RowDecoder::new([(FIELD, DataType::Int4, 0), (1, DataType::Int8, 1)]);
        for value in [Datum::Null, Datum::Int(7)] {
            let (mut row, mut decoded) = (Vec::new(), [Datum::Null, Datum::Null]);
            encode_row([(1, &value)], &mut row);
            assert_eq!(of(&row).unwrap(), Datum::Null);
            let marked = add(&row, &ctx);
            assert_eq!(marked.len(), row.len() + 5);
            assert_eq!(of(&marked).unwrap(), at(-1));
            decoder.decode_datums(&marked, &mut decoded).unwrap();
            assert_eq!(decoded, [at(-1), value]);
        }
    }
}
