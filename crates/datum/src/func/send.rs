//! The binary form of each type as a function: `int4send`, `uuid_send`.

use super::registry::Ty::*;
use super::registry::{FunctionDef, ResolvedFunction, typed};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::format::write_binary;
use crate::plain::check_binary_tids;
use crate::plain::geometry::{BOX, CIRCLE, LINE, LSEG, PATH, POINT, POLYGON};
use crate::plain::signature::{
    BITS, CIDR, CSTRING, INET, LSN, MACADDR, MACADDR8, MONEY, PG_SNAPSHOT, TID, TIMETZ, TSQUERY, TSVECTOR,
    TXID_SNAPSHOT, VARBITS, XID, XID8,
};

fn sent(_: &EvalContext, call: &ResolvedFunction, args: &[Datum]) -> Result<Datum> {
    check_binary_tids(&args[0])?;
    let mut bytes = Vec::new();
    write_binary(&args[0], &call.arg_types[0], &mut bytes);
    Ok(Datum::bytea(bytes))
}

macro_rules! senders {
    ($($name:literal $ty:expr),+ $(,)?) => {
        &[$(typed($name, const { &[$ty] }, Bytea, sent),)+]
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
