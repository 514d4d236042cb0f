//! Functions that reorder the first dimension of an array.

use std::cmp::Ordering;
use std::sync::Arc;

use super::access::{array, int};
use super::random::up_to;
use super::registry::Ty::{AnyArray, Bool, Int4};
use super::registry::{FunctionDef, def};
use crate::array::ArrayValue;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// The elements of each item of the first dimension.
fn items(of: &ArrayValue) -> Vec<&[Datum]> {
    let count = of.dimensions().first().map_or(1, |first| first.len.max(1) as usize);
    of.elements().chunks((of.len() / count).max(1)).collect()
}

/// An array like `like` with other items. `lower` is another lower bound of the first dimension.
fn of_items(like: &ArrayValue, items: &[&[Datum]], lower: Option<i32>) -> Datum {
    let (ty, mut dimensions) = (like.element_type().clone(), like.dimensions().to_vec());
    let Some(first) = dimensions.first_mut().filter(|_| !items.is_empty()) else {
        return Datum::Array(Arc::new(ArrayValue::new(ty, Vec::new())));
    };
    (first.len, first.lower) = (items.len() as i32, lower.unwrap_or(first.lower));
    Datum::Array(Arc::new(ArrayValue::with_dimensions(ty, dimensions, items.concat())))
}

/// `array_shuffle` and `array_sample`: the first steps of a Fisher-Yates shuffle.
fn sample(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let mut all = items(array(&a[0]));
    let size = a.get(1).map_or(all.len() as i64, int);
    let Some(size) = usize::try_from(size).ok().filter(|size| *size <= all.len()) else {
        return Err(SqlError::invalid_parameter(format!("sample size must be between 0 and {}", all.len())));
    };
    for at in 0..size {
        let other = at + up_to(ctx, (all.len() - 1 - at) as u64) as usize;
        all.swap(at, other);
    }
    Ok(of_items(array(&a[0]), &all[..size], a.get(1).map(|_| 1)))
}

fn reverse(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let mut all = items(array(&a[0]));
    all.reverse();
    Ok(of_items(array(&a[0]), &all, None))
}

fn sort(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let of = array(&a[0]);
    let mut all = items(of);
    // The two ids have an equality, but no order.
    let has_order =
        of.element_type().is_comparable() && !matches!(of.element_type().info().name, "xid" | "cid");
    if all.len() > 1 && !has_order {
        let message = format!("could not identify a comparison function for type {}", of.element_type());
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let descending = a.get(1).and_then(Datum::expect_bool).unwrap_or(false);
    // An item of several dimensions is never NULL, and a NULL within it is the greatest value.
    let nulls_first =
        a.get(2).and_then(Datum::expect_bool).filter(|_| of.dimensions().len() == 1).unwrap_or(descending);
    let compare = |(x, y): (&Datum, &Datum)| match (x.is_null(), y.is_null()) {
        (false, false) if descending => y.cmp(x),
        (false, false) => x.cmp(y),
        (x, y) if nulls_first => y.cmp(&x),
        (x, y) => x.cmp(&y),
    };
    all.sort_by(|x, y| {
        meridian_budget::tick(8);
        x.iter().zip(y.iter()).map(compare).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    });
    Ok(of_items(of, &all, None))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("array_reverse", &[AnyArray], AnyArray, reverse),
    def("array_sample", &[AnyArray, Int4], AnyArray, sample).volatile(),
    def("array_shuffle", &[AnyArray], AnyArray, sample).volatile(),
    def("array_sort", &[AnyArray], AnyArray, sort),
    def("array_sort", &[AnyArray, Bool], AnyArray, sort),
    def("array_sort", &[AnyArray, Bool, Bool], AnyArray, sort),
];
