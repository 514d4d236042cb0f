//! Functions whose results have changed with cluster version 6, as they were before.
//!
//! A writer finds a row's old index entries by computing them again, so all nodes must compute alike. The planner calls
//! these until the upgrade is finished. They are not in the registry, so no fragment takes them to another node.

use super::access::{int, interval, stamp, text};
use super::datetime::{add_to_instant, negated, shift_local, zone_named};
use super::regexp::{Brackets, similar_to_escape, substring_similar};
use super::registry::Ty::{
    Bool, Bytea, Float8, Int4, Interval, Jsonb, Numeric, Text, TextArray, TimestampTz,
};
use super::registry::{FunctionDef, Ty, def};
use super::{array, bucket, encode, float, identifier, json_access, jsonb, string};
use crate::calendar::{check_timestamp, is_infinite};
use crate::cast::{CastContext, cast};
use crate::collation::initcap_of_runs;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::interval::Interval as Span;
use crate::plain::xml::XML;
use crate::types::DataType;
use crate::xml::{Numbers, X, exists, is_earlier_document, xpath};

/// The earlier form of a function, if it has one.
pub fn before_version_6(function: &FunctionDef) -> Option<&'static FunctionDef> {
    let plain = crate::plain::EARLIER.iter().copied().flatten();
    let json = jsonb::EARLIER_PATH_FUNCTIONS.iter().chain(json_access::EARLIER);
    let mut all = EARLIER.iter().chain(json).chain(array::EARLIER).chain(plain);
    all.find(|earlier| earlier.name == function.name && earlier.args == function.args)
}

static EARLIER: &[FunctionDef] = &[
    def("+", &[TimestampTz, Interval], TimestampTz, |ctx, a| moved(ctx, &a[0], interval(&a[1]), None))
        .stable(),
    def("+", &[Interval, TimestampTz], TimestampTz, |ctx, a| moved(ctx, &a[1], interval(&a[0]), None))
        .stable(),
    def("-", &[TimestampTz, Interval], TimestampTz, |ctx, a| {
        moved(ctx, &a[0], negated(interval(&a[1]))?, None)
    })
    .stable(),
    def("acosh", &[Float8], Float8, |_, a| float::acosh_with(a, f64::acosh)),
    def("atanh", &[Float8], Float8, |_, a| float::inverse(a, f64::atanh)),
    def("date_add", &[TimestampTz, Interval, Text], TimestampTz, |ctx, a| {
        moved(ctx, &a[0], interval(&a[1]), a.get(2))
    }),
    def("date_subtract", &[TimestampTz, Interval, Text], TimestampTz, |ctx, a| {
        moved(ctx, &a[0], negated(interval(&a[1]))?, a.get(2))
    }),
    def("encode", &[Bytea, Text], Text, |ctx, a| {
        let encoded = encode::encode(ctx, a)?;
        let is_base64 = text(&a[1]).eq_ignore_ascii_case("base64");
        Ok(if is_base64 { Datum::from(text(&encoded).trim_end()) } else { encoded })
    }),
    def("initcap", &[Text, Text], Text, |_, a| initcap_of_runs(a)),
    def("int4", &[Numeric], Int4, |ctx, a| {
        cast(ctx, double(ctx, &a[0])?, &DataType::Float8, &DataType::Int4, CastContext::Explicit)
    }),
    def("jsonb_delete", &[Jsonb, Text], Jsonb, jsonb::without_keys).variadic(),
    def("parse_ident", &[Text], TextArray, |_, a| {
        identifier::parsed_names(a, str::to_lowercase, str::trim_start)
    }),
    def("parse_ident", &[Text, Bool], TextArray, |_, a| {
        identifier::parsed_names(a, str::to_lowercase, str::trim_start)
    }),
    def("similar_to_escape", &[Text], Text, |_, a| similar_to_escape(a, Brackets::Flat)),
    def("similar_to_escape", &[Text, Text], Text, |_, a| similar_to_escape(a, Brackets::Flat)),
    def("substring", &[Text, Text, Text], Text, |ctx, a| substring_similar(ctx, a, Brackets::Flat)),
    def("split_part", &[Text, Text, Int4], Text, |_, a| match (text(&a[1]), int(&a[2])) {
        ("", _) | (_, 0..) => string::split_part(a),
        (delimiter, n) => Ok(Datum::from(text(&a[0]).rsplit(delimiter).nth((-1 - n) as usize).unwrap_or(""))),
    }),
    def("width_bucket", &[Numeric, Numeric, Numeric, Int4], Int4, |ctx, a| {
        let doubles = [double(ctx, &a[0])?, double(ctx, &a[1])?, double(ctx, &a[2])?, a[3].clone()];
        bucket::of_doubles(&doubles, true)
    }),
    def("width_bucket", &[Float8, Float8, Float8, Int4], Int4, |_, a| bucket::of_doubles(a, true)),
    def("xml_is_well_formed_document", &[Text], Bool, |_, a| is_earlier_document(text(&a[0]))),
    def("xmlexists", &[Text, X], Bool, |ctx, a| exists(ctx, a, Numbers::Standard)),
    def("xpath", &[Text, X], Ty::PlainArray(&XML), |ctx, a| xpath(ctx, a, Numbers::Standard)),
    def("xpath", &[Text, X, TextArray], Ty::PlainArray(&XML), |ctx, a| xpath(ctx, a, Numbers::Standard)),
    def("xpath_exists", &[Text, X], Bool, |ctx, a| exists(ctx, a, Numbers::Standard)),
    def("xpath_exists", &[Text, X, TextArray], Bool, |ctx, a| exists(ctx, a, Numbers::Standard)),
];

fn double(ctx: &EvalContext, numeric: &Datum) -> Result<Datum> {
    cast(ctx, numeric.clone(), &DataType::Numeric(None), &DataType::Float8, CastContext::Explicit)
}

/// Adds months and days in one step, in the named zone or else in the session's.
fn moved(ctx: &EvalContext, from: &Datum, by: Span, zone: Option<&Datum>) -> Result<Datum> {
    let zone = zone.map_or_else(|| Ok((*ctx.time_zone).clone()), |name| zone_named(ctx, text(name)))?;
    let us = stamp(from);
    let moved = if is_infinite(us) || !by.is_finite() || by.months == 0 {
        add_to_instant(&zone, us, by)
    } else {
        check_timestamp(zone.to_utc(shift_local(zone.to_local(us), by.months, by.days)?).checked_add(by.us))
    };
    moved.map(Datum::TimestampTz)
}
