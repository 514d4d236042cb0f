//! Converts a stored value that has the representation of another type than its column.
//!
//! Triggers of releases up to 0.5 could store such values. Their nodes and their backups keep supplying them.

use std::sync::Arc;

use super::corrupt;
use crate::array::ArrayValue;
use crate::cast::{CastContext, can_cast, cast};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::format::to_text;
use crate::record::RecordValue;
use crate::types::DataType;

impl Datum {
    /// The widest type with this representation. It is a guess, for stored values whose type is wrong or not at hand.
    pub fn natural_type(&self) -> DataType {
        match self {
            Datum::Bool(_) => DataType::Bool,
            Datum::Int(_) => DataType::Int8,
            Datum::Float4(_) => DataType::Float4,
            Datum::Float8(_) => DataType::Float8,
            Datum::Numeric(_) => DataType::Numeric(None),
            Datum::Null | Datum::Text(_) => DataType::Text,
            Datum::Char(_) => DataType::Char(None),
            Datum::Bytea(_) => DataType::Bytea,
            Datum::Date(_) => DataType::Date,
            Datum::Time(_) => DataType::Time,
            Datum::Timestamp(_) => DataType::Timestamp,
            Datum::TimestampTz(_) => DataType::TimestampTz,
            Datum::Interval(_) => DataType::Interval,
            Datum::Uuid(_) => DataType::Uuid,
            Datum::Array(a) => DataType::array(a.element_type().clone()),
            Datum::Record(_) => DataType::Record,
            Datum::Enum(v) => v.data_type(),
            Datum::Jsonb(_) => DataType::Jsonb,
            Datum::Plain(v) => v.data_type(),
        }
    }

    /// The name of the representation, for messages about a value that is not of its type.
    pub(crate) fn representation(&self) -> String {
        self.natural_type().to_string()
    }
}

/// The value that an assignment would have stored.
///
/// # Errors
/// XX001 if the type has no such value. A NULL in its place would be stored by the next update of the row.
#[cold]
pub(super) fn converted(value: &Datum, ty: &DataType) -> Result<Datum> {
    let ty = &ty.base();
    match (value, ty) {
        _ if value.is_represented_as(ty) => Ok(value.clone()),
        (Datum::Array(array), DataType::Array(element)) => {
            let elements =
                array.elements().iter().map(|value| converted(value, element)).collect::<Result<_>>()?;
            let dimensions = array.dimensions().to_vec();
            Ok(Datum::Array(Arc::new(ArrayValue::with_dimensions((**element).clone(), dimensions, elements))))
        }
        (Datum::Record(row), _) if ty.is_composite() => {
            let values = row.iter().zip(ty.fields()).map(|(value, field)| converted(value, &field.ty));
            Ok(Datum::Record(RecordValue::of_type(values.collect::<Result<_>>()?, ty.clone())))
        }
        // A value that exceeds the length or the precision is still better read than refused.
        _ => assigned(value, ty)
            .or_else(|_| assigned(value, &ty.without_modifier()))
            .map_err(|_| corrupt("a field is of another type than its column")),
    }
}

fn assigned(value: &Datum, to: &DataType) -> Result<Datum> {
    // Every node must read the same value, so no setting of a session applies.
    let (ctx, from, context) = (EvalContext::default(), value.natural_type(), CastContext::Assignment);
    if can_cast(&from, to, context) {
        return cast(&ctx, value.clone(), &from, to, context);
    }
    cast(&ctx, to_text(&ctx, value, &from).into(), &DataType::Unknown, to, context)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column::Column;
    use crate::{RowDecoder, SqlState, encode_row};

    /// The text of a stored value in a column of a type, on which both decoders must agree.
    fn read(stored: Datum, ty: DataType) -> Result<String> {
        let (decoder, mut row) = (RowDecoder::new([(1, ty.clone(), 0)]), Vec::new());
        encode_row([(1, &stored)], &mut row);
        assert_eq!(decoder.mistyped_column(&row).unwrap(), Some(0));
        let (mut values, mut columns) = ([Datum::Null], [Column::new(&ty)]);
        let (one, many) =
            (decoder.decode_datums(&row, &mut values), decoder.decode_columns(&row, &mut columns));
        assert_eq!(one.is_ok(), many.is_ok());
        one?;
        assert!(values[0].is_represented_as(&ty) && values[0] == columns[0].get(0));
        Ok(to_text(&EvalContext::default(), &values[0], &ty))
    }

    #[test]
    fn a_value_of_another_type_is_read_as_if_it_had_been_assigned() {
        assert_eq!(read(Datum::Int(7), DataType::numeric(6, 2)).unwrap(), "7.00");
        assert_eq!(read(Datum::Int(12_345), DataType::numeric(3, 1)).unwrap(), "12345");
        assert_eq!(read(Datum::Float4(0.5), DataType::Float8).unwrap(), "0.5");
        assert_eq!(read(Datum::text("12"), DataType::Int4).unwrap(), "12");
        assert_eq!(read(Datum::text("{\"a\":1}"), DataType::Jsonb).unwrap(), "{\"a\": 1}");
        let integers =
            Datum::Array(Arc::new(ArrayValue::new(DataType::Int4, vec![Datum::Null, Datum::Int(1)])));
        assert_eq!(read(integers, DataType::array(DataType::Text)).unwrap(), "{NULL,1}");
    }

    #[test]
    fn a_value_that_cannot_be_converted_is_an_error() {
        assert_eq!(read(Datum::text("many"), DataType::Int4).unwrap_err().state, SqlState::DATA_CORRUPTED);
    }
}
