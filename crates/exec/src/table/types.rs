//! The last guard before a value is encoded. The encoder goes by a value's representation, and the decoder by the
//! column's type, so a value of another type would be read wrongly or not at all.

use meridian_catalog::TableDesc;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_tuning::Variant;
use smallvec::SmallVec;

/// The types of a table's columns, by ordinal.
#[derive(Clone, Debug)]
pub(crate) struct StoredTypes(SmallVec<[DataType; 6]>);

impl StoredTypes {
    pub(super) fn of(table: &TableDesc) -> Self {
        StoredTypes(table.columns.iter().map(|column| column.ty.clone()).collect())
    }

    /// Refuses a row that has a value of another type than its column.
    #[inline]
    pub(crate) fn check(&self, row: &[Datum]) -> Result<()> {
        if Variant::Checked.is_on() {
            crate::checked::row(row, &self.0)?;
        }
        row.iter().zip(&self.0).try_for_each(|(value, ty)| check_value(value, ty))
    }
}

/// Refuses a value for a column or an index expression that has another type.
#[inline]
pub(super) fn check_value(value: &Datum, ty: &DataType) -> Result<()> {
    if value.is_represented_as(ty) { Ok(()) } else { Err(mistyped(ty)) }
}

#[cold]
fn mistyped(ty: &DataType) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, format!("a value of another type cannot be stored as {ty}"))
        .with_hint("Cast the value to that type, and report this statement as a bug.")
}
