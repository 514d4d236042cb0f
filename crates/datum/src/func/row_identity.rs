//! What stands for PostgreSQL's `ctid` and `xmin`: which row, and which version of it.

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::func::digest::md5;
use crate::func::registry::Ty::{Any, Oid};
use crate::func::registry::{FunctionDef, def};
use crate::plain::signature::TID;
use crate::plain::tid;
use crate::row::encode_values;

fn digest(values: &[Datum]) -> u128 {
    let mut bytes = Vec::new();
    encode_values(values, &mut bytes);
    u128::from_be_bytes(md5(&bytes))
}

/// `meridian_row_version(key, columns...)`: another number whenever a column has another value.
fn version(_: &EvalContext, row: &[Datum]) -> Result<Datum> {
    let is_there = row.first().is_some_and(|key| !key.is_null());
    // Zero means that there is none.
    Ok(if is_there { Datum::Int(i64::from((digest(row) as u32).max(1))) } else { Datum::Null })
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("meridian_ctid", &[Any], TID, |_, key| Ok(tid::of_key(key, digest))).variadic().on_null(),
    def("meridian_row_version", &[Any], Oid, version).variadic().on_null(),
];
