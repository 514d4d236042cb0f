//! The order of each type as functions: `int4larger`, `text_smaller`, `btint4cmp`.

use super::registry::Ty::{self, *};
use super::registry::{FunctionDef, ScalarFn, def};
use crate::datum::Datum;
use crate::plain::signature::{BITS, INET, LSN, MACADDR, MACADDR8, MONEY, TID, TIMETZ, VARBITS, XID8};

const LARGER: ScalarFn = |_, a| Ok(if a[0] > a[1] { a[0].clone() } else { a[1].clone() });
const SMALLER: ScalarFn = |_, a| Ok(if a[0] < a[1] { a[0].clone() } else { a[1].clone() });
const COMPARE: ScalarFn = |_, a| Ok(Datum::Int(a[0].cmp(&a[1]) as i64));

macro_rules! extremes {
    ($($prefix:literal $ty:expr),+ $(,)?) => {
        &[$(
            def(concat!($prefix, "larger"), &[$ty, $ty], $ty, LARGER),
            def(concat!($prefix, "smaller"), &[$ty, $ty], $ty, SMALLER),
        )+]
    };
}

macro_rules! comparisons {
    ($($name:literal $ty:expr),+ $(,)?) => {
        &[$(def($name, &[$ty, $ty], Ty::Int4, COMPARE),)+]
    };
}

pub(super) const EXTREMES: &[FunctionDef] = extremes![
    "int2" Int2, "int4" Int4, "int8" Int8, "float4" Float4, "float8" Float8, "oid" Oid, "numeric_" Numeric,
    "text_" Text, "bpchar_" Char, "date_" Date, "time_" Time, "timetz_" TIMETZ, "timestamp_" Timestamp,
    "timestamptz_" TimestampTz, "interval_" Interval, "network_" INET, "pg_lsn_" LSN, "xid8_" XID8,
    "array_" AnyArray, "enum_" AnyEnum, "tid" TID, "bytea_" Bytea, "record_" Record,
];

pub(super) const COMPARISONS: &[FunctionDef] = comparisons![
    "btboolcmp" Bool, "btint2cmp" Int2, "btint4cmp" Int4, "btint8cmp" Int8, "btfloat4cmp" Float4,
    "btfloat8cmp" Float8, "btoidcmp" Oid, "numeric_cmp" Numeric, "bttextcmp" Text, "btnamecmp" Name,
    "bpcharcmp" Char, "byteacmp" Bytea, "date_cmp" Date, "time_cmp" Time, "timetz_cmp" TIMETZ,
    "timestamp_cmp" Timestamp, "timestamptz_cmp" TimestampTz, "interval_cmp" Interval, "uuid_cmp" Uuid,
    "jsonb_cmp" Jsonb, "network_cmp" INET, "macaddr_cmp" MACADDR, "macaddr8_cmp" MACADDR8, "cash_cmp" MONEY,
    "bitcmp" BITS, "varbitcmp" VARBITS, "pg_lsn_cmp" LSN, "xid8cmp" XID8, "btarraycmp" AnyArray,
    "enum_cmp" AnyEnum, "bttidcmp" TID,
];
