//! Adds a column to an encoded row. The other fields are not decoded, so they stay the same bytes.

use crate::datum::Datum;
use crate::error::Result;
use crate::row::encode::write_field;
use crate::row::{Cursor, TAG_BITS, VERSION, WITH_REFERENCES, corrupt};

/// The identifier of the row's last field, or 0 if it has none.
///
/// # Errors
/// XX001 if the bytes are no row.
pub fn last_column(row: &[u8]) -> Result<u64> {
    let (mut cursor, mut last) = (Cursor { rest: row }, 0u64);
    if ![VERSION, WITH_REFERENCES].contains(&cursor.byte()?) {
        return Err(corrupt("its version is not known"));
    }
    while !cursor.rest.is_empty() {
        let head = cursor.varint()?;
        last = last.saturating_add(head >> TAG_BITS);
        cursor.skip(head & ((1 << TAG_BITS) - 1))?;
    }
    Ok(last)
}

/// Appends a field for the column `id`.
///
/// # Errors
/// XX001 if the bytes are no row, or have this column or a later one already.
pub fn append_column(row: &mut Vec<u8>, id: u32, value: &Datum) -> Result<()> {
    let delta = u64::from(id).saturating_sub(last_column(row)?);
    if delta == 0 {
        return Err(corrupt("it has a column that is only being added"));
    }
    write_field(delta, value, row);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::encode_row;

    #[test]
    fn an_appended_column_is_encoded_like_any_other() {
        let (text, number, null) = (Datum::from("text"), Datum::Int(-300), Datum::Null);
        for known in [vec![], vec![(2, &text), (3, &null)], vec![(1, &number), (39, &text)]] {
            let (mut row, mut whole) = (Vec::new(), Vec::new());
            encode_row(known.clone(), &mut row);
            encode_row(known.into_iter().chain([(40, &number)]), &mut whole);
            append_column(&mut row, 40, &number).unwrap();
            assert_eq!(row, whole);
            assert_eq!(last_column(&row).unwrap(), 40);
            assert!(append_column(&mut row, 40, &number).is_err());
        }
    }
}
