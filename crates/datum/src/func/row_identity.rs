//! What stands for PostgreSQL's `ctid` and `xmin`: which row, and which version of it.

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::func::digest::md5;
use crate::func::registry::Ty::{Any, Int4, Oid, Text};
use crate::func::registry::{FunctionDef, def};
use crate::plain::signature::TID;
use crate::plain::tid;
use crate::row::encode_values;
use crate::row::update_mark::Mark;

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

/// `meridian_marked_version(version, mark)`: another number whenever the row has another update mark.
fn marked_version(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let Some(mark) = args[1].expect_int() else { return Ok(args[0].clone()) };
    if let Some(transaction) = Mark(mark).transaction().filter(|_| !args[0].is_null()) {
        return Ok(Datum::Int(transaction));
    }
    // RETURNING computes the mark without its sign.
    version(ctx, &[args[0].clone(), Mark(mark).for_newcomer(false).into()])
}

/// `meridian_computed_ctid(columns...)`: a `ctid` of six bytes for a row of a system catalog, which has no key.
fn computed_ctid(_: &EvalContext, row: &[Datum]) -> Result<Datum> {
    let is_there = row.first().is_some_and(|first| !first.is_null());
    let number = if is_there { Datum::Int((digest(row) >> 83) as i64 + 1) } else { Datum::Null };
    Ok(tid::of_key(&[number], tid::LONG, digest))
}

/// `meridian_row_id(key, ...)`: the `ctid` of release 0.2, whose nodes name this function in their fragments.
fn id(_: &EvalContext, key: &[Datum]) -> Result<Datum> {
    let (high, low) = match key {
        [Datum::Null, ..] => return Ok(Datum::Null),
        [Datum::Int(n)] => (u64::from(*n >= 0), *n as u64),
        key => {
            let digest = digest(key);
            ((digest >> 64) as u64, digest as u64)
        }
    };
    Ok(Datum::from(format!("({high},{low})")))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("meridian_low_ctid", &[Any], TID, |_, key| Ok(tid::of_key(key, tid::LOW, digest)))
        .variadic()
        .on_null(),
    def("meridian_short_ctid", &[Any], TID, |_, key| Ok(tid::of_key(key, tid::SHORT, digest)))
        .variadic()
        .on_null(),
    def("meridian_ctid", &[Any], TID, |_, key| Ok(tid::of_key(key, tid::LONG, digest))).variadic().on_null(),
    def("meridian_computed_ctid", &[Any], TID, computed_ctid).variadic().on_null(),
    def("meridian_row_id", &[Any], Text, id).variadic().on_null(),
    def("meridian_row_version", &[Any], Oid, version).variadic().on_null(),
    def("meridian_marked_version", &[Oid, Int4], Oid, marked_version).on_null(),
    def("meridian_update_mark", &[], Int4, |ctx, _| Ok(Mark::at(ctx.now()).into())).stable(),
];
