//! Arithmetic in a named zone, and conversions to the session's zone (`AT LOCAL`).

use super::access::{interval, stamp, text};
use super::datetime::{add_to_instant, in_range, negated, zone_named};
use super::registry::Ty::{Interval, Text, Timestamp, TimestampTz};
use super::registry::{FunctionDef, def};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;

fn moved(ctx: &EvalContext, a: &[Datum], subtracts: bool) -> Result<Datum> {
    let by = if subtracts { negated(interval(&a[1]))? } else { interval(&a[1]) };
    let moment = match a.get(2) {
        Some(name) => add_to_instant(&zone_named(ctx, text(name))?, stamp(&a[0]), by),
        None => add_to_instant(&ctx.time_zone, stamp(&a[0]), by),
    };
    moment.map(Datum::TimestampTz)
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("date_add", &[TimestampTz, Interval], TimestampTz, |ctx, a| moved(ctx, a, false)).stable(),
    def("date_add", &[TimestampTz, Interval, Text], TimestampTz, |ctx, a| moved(ctx, a, false)),
    def("date_subtract", &[TimestampTz, Interval], TimestampTz, |ctx, a| moved(ctx, a, true)).stable(),
    def("date_subtract", &[TimestampTz, Interval, Text], TimestampTz, |ctx, a| moved(ctx, a, true)),
    def("timezone", &[TimestampTz], Timestamp, |ctx, a| {
        in_range(ctx.time_zone.to_local(stamp(&a[0]))).map(Datum::Timestamp)
    })
    .stable(),
    def("timezone", &[Timestamp], TimestampTz, |ctx, a| {
        in_range(ctx.time_zone.to_utc(stamp(&a[0]))).map(Datum::TimestampTz)
    })
    .stable(),
];
