//! `width_bucket` over buckets of equal width.

use crate::column::kernels::IntWidth;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::{f8, int, num};
use crate::func::registry::Ty::{Float8, Int4, Numeric};
use crate::func::registry::{FunctionDef, def};
use crate::state::SqlState;

/// The bucket of the operand. `before` counts the whole buckets before one that lies between the bounds.
fn bucket<T: PartialOrd + Copy>(
    [operand, low, high]: [T; 3],
    count: i64,
    (is_nan, is_finite): (fn(T) -> bool, fn(T) -> bool),
    before: impl FnOnce() -> Result<i64>,
) -> Result<Datum> {
    let invalid = |message: &'static str| {
        Err(SqlError::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, message))
    };
    if count <= 0 {
        return invalid("count must be greater than zero");
    }
    if [operand, low, high].into_iter().any(is_nan) {
        return invalid("operand, lower bound, and upper bound cannot be NaN");
    }
    if !is_finite(low) || !is_finite(high) {
        return invalid("lower and upper bounds must be finite");
    }
    if low == high {
        return invalid("lower bound cannot equal upper bound");
    }
    let bucket =
        match if low < high { (operand < low, operand >= high) } else { (operand > low, operand <= high) } {
            (true, _) => 0,
            (_, true) => count + 1,
            _ => before()?.min(count - 1) + 1,
        };
    if IntWidth::Int4.contains(bucket) { Ok(Datum::Int(bucket)) } else { Err(IntWidth::Int4.out_of_range()) }
}

/// With `divides_first` it rounds as PostgreSQL 16 and later do, which put 29 into bucket 29 of 100 between 0 and 100.
pub(super) fn of_doubles(a: &[Datum], divides_first: bool) -> Result<Datum> {
    let (operand, low, high, count) = (f8(&a[0]), f8(&a[1]), f8(&a[2]), int(&a[3]));
    bucket([operand, low, high], count, (f64::is_nan, f64::is_finite), || {
        let scaled = count as f64 * (operand - low);
        if !divides_first && scaled.is_finite() && (high - low).is_finite() {
            return Ok((scaled / (high - low)) as i64);
        }
        // The halves of two doubles are never too far apart for a double.
        let part = if (high - low).is_finite() { 1.0 } else { 0.5 };
        let share = (operand * part - low * part) / (high * part - low * part);
        Ok((share * count as f64) as i64)
    })
}

fn of_numerics(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (operand, low, high, count) = (num(&a[0]), num(&a[1]), num(&a[2]), int(&a[3]));
    bucket([operand, low, high], count, (|v| v.is_nan(), |v| v.is_finite()), || {
        let before = operand.sub(low)?.mul(&count.into())?.div_trunc(&high.sub(low)?)?;
        Ok(before.to_i64().unwrap_or(count))
    })
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("width_bucket", &[Float8, Float8, Float8, Int4], Int4, |ctx, a| {
        of_doubles(a, ctx.postgres_version().is_18())
    }),
    def("width_bucket", &[Numeric, Numeric, Numeric, Int4], Int4, of_numerics),
];
