//! The binary form of each type as a function: `int4send`, `uuid_send`.

use super::registry::Ty::{self, *};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::format::{natural_type, write_binary};
use crate::plain::check_binary_tids;
use crate::plain::geometry::{BOX, CIRCLE, LINE, LSEG, PATH, POINT, POLYGON};
use crate::plain::signature::{
    BITS, CIDR, CSTRING, INET, LSN, MACADDR, MACADDR8, MONEY, PG_SNAPSHOT, TID, TIMETZ, TSQUERY, TSVECTOR,
    TXID_SNAPSHOT, VARBITS, XID, XID8,
};

fn sent(value: &Datum, ty: Ty) -> Datum {
    let mut bytes = Vec::new();
    write_binary(value, &ty.data_type().unwrap_or_else(|| natural_type(value)), &mut bytes);
    Datum::bytea(bytes)
}

macro_rules! senders {
    ($($name:literal $ty:expr),+ $(,)?) => {
        &[$(def($name, const { &[$ty] }, Bytea, |_, a| check_binary_tids(&a[0]).map(|()| sent(&a[0], $ty))),)+]
    };
}

pub(super) const FUNCTIONS: &[FunctionDef] = senders![
    "boolsend" Bool, "byteasend" Bytea, "charsend" InternalChar, "namesend" Name, "int2send" Int2, "int4send" Int4,
    "int8send" Int8, "oidsend" Oid, "float4send" Float4, "float8send" Float8, "numeric_send" Numeric,
    "textsend" Text, "bpcharsend" Char, "varcharsend" Varchar, "date_send" Date, "time_send" Time,
    "timetz_send" TIMETZ, "timestamp_send" Timestamp, "timestamptz_send" TimestampTz, "interval_send" Interval,
    "uuid_send" Uuid, "json_send" Json, "jsonb_send" Jsonb, "jsonpath_send" JsonPath, "bit_send" BITS,
    "varbit_send" VARBITS, "cash_send" MONEY, "inet_send" INET, "cidr_send" CIDR, "macaddr_send" MACADDR,
    "macaddr8_send" MACADDR8, "pg_lsn_send" LSN, "tsvectorsend" TSVECTOR, "tsquerysend" TSQUERY, "xidsend" XID,
    "xid8send" XID8, "array_send" AnyArray, "enum_send" AnyEnum, "tidsend" TID,
    "int2vectorsend" Int2Vector, "oidvectorsend" OidVector, "cstring_send" CSTRING,
    "anyarray_send" AnyArray, "anycompatiblearray_send" AnyArray, "range_send" AnyNonArray,
    "multirange_send" AnyNonArray, "point_send" Plain(&POINT), "lseg_send" Plain(&LSEG), "path_send" Plain(&PATH),
    "box_send" Plain(&BOX), "poly_send" Plain(&POLYGON), "line_send" Plain(&LINE), "circle_send" Plain(&CIRCLE),
    "txid_snapshot_send" TXID_SNAPSHOT, "pg_snapshot_send" PG_SNAPSHOT,
];
