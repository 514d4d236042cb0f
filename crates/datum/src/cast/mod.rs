//! Casts: which exist in which context (`pg_cast`), and what they do.
//!
//! A cast to a type with a modifier is a cast to the type followed by a fit to the modifier: `varchar(n)` and `char(n)`
//! refuse what is too long, but cut it off where the cast was written out, as the SQL standard wants it.

mod convert;
mod rules;

use crate::column::{Column, IntKind, TextVector, Vector};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::types::DataType;

pub(crate) use convert::date_to_timestamp;
pub use rules::can_cast;

/// Where a cast stands. Each context allows what the one before it allows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CastContext {
    /// Inserted by overload resolution.
    Implicit,
    /// The value of INSERT or UPDATE, for the type of its column.
    Assignment,
    /// Written: `CAST(x AS t)`, `x::t`.
    Explicit,
}

/// Casts a value, including the length or precision that `to` states. Whether the cast may stand where it stands is
/// [`can_cast`]'s question; here a cast that exists in no context is the error 42846.
pub fn cast(
    ctx: &EvalContext,
    value: Datum,
    from: &DataType,
    to: &DataType,
    context: CastContext,
) -> Result<Datum> {
    if value.is_null() {
        return Ok(Datum::Null);
    }
    meridian_budget::reserve(value.shallow_size());
    // Arithmetic on numerics makes these two casts for each row, and looking at the types would cost more than they do.
    match (&value, from, to) {
        (Datum::Int(v), DataType::Int2 | DataType::Int4 | DataType::Int8, DataType::Numeric(None)) => {
            return Ok(Datum::Numeric((*v).into()));
        }
        (Datum::Numeric(v), DataType::Numeric(None), DataType::Numeric(Some(modifier))) => {
            return Ok(Datum::Numeric(v.with_modifier(*modifier)?));
        }
        _ => {}
    }
    let converted = if from.same_type(to) {
        value
    } else if let (DataType::Unknown, Datum::Text(text)) = (from, &value) {
        // The fields of an interval type tell what a bare number counts.
        crate::parse_text(ctx, text, &to.base())?
    } else {
        convert::convert(ctx, value, &from.of_values(), &to.of_values(), context)?
    };
    if to.type_modifier() < 0 || from == to {
        return Ok(converted);
    }
    convert::fit(converted, to, context)
}

/// Fits a value that an input function has read to the length or precision of its type, as an assignment does.
pub(crate) fn fit_input(value: Datum, ty: &DataType) -> Result<Datum> {
    let ty = ty.base();
    if ty.type_modifier() < 0 { Ok(value) } else { convert::fit(value, &ty, CastContext::Assignment) }
}

/// Whether a cast leaves every value as it is: the planner may drop it, the executor passes the column through.
pub fn is_no_op(from: &DataType, to: &DataType) -> bool {
    use DataType as D;
    if from == to {
        return true;
    }
    match (from, to) {
        (D::Int2, D::Int4 | D::Int8) | (D::Int4, D::Int8) | (D::Oid, D::Int8) => true,
        (D::Text | D::Varchar(_) | D::Name, D::Text | D::Varchar(None)) => true,
        (D::Varchar(Some(a)), D::Varchar(Some(b))) => a <= b,
        (D::Numeric(_), D::Numeric(None)) | (D::Char(_), D::Char(None)) => true,
        (D::Rounded(t, _), to) => t.exact() == *to,
        (a, b) => a.is_oid_like() && b.is_oid_like(),
    }
}

/// Casts a column, with a fast path where the representation stays.
pub fn cast_column(
    ctx: &EvalContext,
    column: &Column,
    from: &DataType,
    to: &DataType,
    context: CastContext,
) -> Result<Column> {
    if is_no_op(from, to) {
        return Ok(column.clone());
    }
    if let (Column::Int(IntKind::Int, v), DataType::Float8) = (column, to) {
        let values = v.values.iter().map(|i| *i as f64).collect();
        return Ok(Column::Float8(Vector::new(values, v.nulls.clone())));
    }
    if let (Column::Char(padded), DataType::Text | DataType::Varchar(None)) = (column, to) {
        let mut out = TextVector::with_capacity(padded.len());
        (0..padded.len()).for_each(|row| out.push(padded.get(row).map(|s| s.trim_end_matches(' '))));
        return Ok(Column::Text(out));
    }
    let mut out = Column::with_capacity(to, column.len());
    if let (Column::Text(texts), DataType::Text | DataType::Varchar(_)) = (column, from)
        && (to.is_integer()
            || matches!(
                to,
                DataType::Bool
                    | DataType::Float8
                    | DataType::Numeric(None)
                    | DataType::Date
                    | DataType::Timestamp
                    | DataType::TimestampTz
                    | DataType::Uuid
            ))
    {
        for row in 0..texts.len() {
            meridian_budget::tick(32);
            out.push(texts.get(row).map_or(Ok(Datum::Null), |text| crate::parse_text(ctx, text, to))?);
        }
        return Ok(out);
    }
    for row in 0..column.len() {
        out.push(cast(ctx, column.get(row), from, to, context)?);
    }
    Ok(out)
}
