//! PostgreSQL's hash functions, with its values: applications spread rows and choose advisory locks by them.
//!
//! Each has an `extended` form with a seed and 64 bits. The plain form is the lower half of that for the seed 0.

use super::access::{int, text};
use super::registry::Ty::{self, *};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::char_to_byte;
use crate::partition_hash::{has_partition_hash, seeded_bytes, seeded_hash};
use crate::plain::signature::{CID, CIDR, INET, LSN, MACADDR, MACADDR8, TIMETZ, XID, XID8};
use crate::types::DataType;

fn hash(value: &Datum, ty: &DataType, seed: u64) -> Result<u64> {
    let is = |known: Ty| known.data_type().is_some_and(|known| known.same_type(ty));
    let integer = |bytes: &[u8]| {
        let sign = i64::from(bytes[0] as i8 >> 7);
        seeded_hash(&Datum::Int(bytes.iter().fold(sign, |v, byte| v << 8 | i64::from(*byte))), seed)
    };
    Ok(match value {
        Datum::Array(array) => array.elements().iter().try_fold(1, |all: u64, element| {
            let own = if element.is_null() { 0 } else { hash(element, array.element_type(), seed)? };
            Ok::<_, SqlError>(all.wrapping_mul(31).wrapping_add(own))
        })?,
        _ if *ty == DataType::InternalChar => integer(&[char_to_byte(text(value))]),
        Datum::Plain(v) if is(MACADDR) || is(MACADDR8) => seeded_bytes(&v.send(), seed),
        Datum::Plain(v) if is(LSN) || is(XID) || is(XID8) || is(CID) => integer(&v.send()),
        // The time, then the zone.
        Datum::Plain(v) if is(TIMETZ) => integer(&v.send()[..8]) ^ integer(&v.send()[8..]),
        // The family, the length of the mask, and the address.
        Datum::Plain(v) if is(INET) || is(CIDR) => {
            let wire = v.send();
            seeded_bytes(&[&wire[..2], &wire[4..]].concat(), seed)
        }
        _ if has_partition_hash(&ty.of_values()) => seeded_hash(value, seed),
        _ => return Err(SqlError::unsupported(format!("a hash of type {ty}"))),
    })
}

fn of(a: &[Datum], ty: Ty) -> Result<u64> {
    // An array knows the type of its elements.
    hash(&a[0], &ty.data_type().unwrap_or(DataType::Unknown), a.get(1).map_or(0, int) as u64)
}

macro_rules! hashes {
    ($($name:literal $extended:literal $ty:expr),+ $(,)?) => {
        &[$(
            def($name, &[$ty], Int4, |_, a| of(a, $ty).map(|hash| Datum::from(hash as i32))),
            def(concat!($name, $extended), &[$ty, Int8], Int8, |_, a| of(a, $ty).map(|hash| Datum::Int(hash as i64))),
        )+]
    };
}

pub(super) const FUNCTIONS: &[FunctionDef] = hashes![
    "hashint2" "extended" Int2, "hashint4" "extended" Int4, "hashint8" "extended" Int8, "hashoid" "extended" Oid,
    "hashfloat4" "extended" Float4, "hashfloat8" "extended" Float8, "hashchar" "extended" InternalChar,
    "hashname" "extended" Name, "hashtext" "extended" Text, "hashbpchar" "extended" Char,
    "hashinet" "extended" INET, "hashmacaddr" "extended" MACADDR, "hashmacaddr8" "extended" MACADDR8,
    "hash_numeric" "_extended" Numeric, "hash_array" "_extended" AnyArray, "time_hash" "_extended" Time,
    "timetz_hash" "_extended" TIMETZ, "timestamp_hash" "_extended" Timestamp, "interval_hash" "_extended" Interval,
    "uuid_hash" "_extended" Uuid, "pg_lsn_hash" "_extended" LSN, "hashbool" "extended" Bool,
    "hashbytea" "extended" Bytea, "hashdate" "extended" Date, "timestamptz_hash" "_extended" TimestampTz,
    "hashxid" "extended" XID, "hashxid8" "extended" XID8, "hashcid" "extended" CID,
];
