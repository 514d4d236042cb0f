//! PostgreSQL's hash functions, with its values: applications spread rows and choose advisory locks by them.
//!
//! Each has an `extended` form with a seed and 64 bits. The plain form is the lower half of that for the seed 0.

use super::access::{int, text};
use super::registry::Ty::{self, *};
use super::registry::{FunctionDef, ResolvedFunction, typed};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::char_to_byte;
use crate::jsonb::{Kind, Node};
use crate::partition_hash::{has_partition_hash, seeded_bytes, seeded_hash};
use crate::plain::collated::is_key;
use crate::plain::signature::{ACLITEM, CID, CIDR, INET, LSN, MACADDR, MACADDR8, TID, TIMETZ, XID, XID8};
use crate::plain::{element_of, flagged_bounds, range_in};
use crate::types::{DataType, TypeCategory};

fn hash(value: &Datum, ty: &DataType, seed: u64) -> Result<u64> {
    let is = |known: Ty| known.data_type().is_some_and(|known| known.same_type(ty));
    let integer = |bytes: &[u8]| {
        let sign = i64::from(bytes[0] as i8 >> 7);
        seeded_hash(&Datum::Int(bytes.iter().fold(sign, |v, byte| v << 8 | i64::from(*byte))), seed)
    };
    Ok(match value {
        Datum::Plain(key) if is_key(&key.data_type()) => seeded_hash(value, seed),
        Datum::Array(oids) if *ty == DataType::OidVector => {
            let bytes = oids.elements().iter().flat_map(|oid| (int(oid) as u32).to_le_bytes());
            seeded_bytes(&bytes.collect::<Vec<_>>(), seed)
        }
        Datum::Record(fields) => fields.typed(ty).try_fold(0, |all: u64, (field, ty)| {
            let own = if field.is_null() { 0 } else { hash(field, &ty.of_values(), seed)? };
            Ok::<_, SqlError>(all.wrapping_mul(31).wrapping_add(own))
        })?,
        Datum::Jsonb(document) => of_document(document.root(), seed),
        Datum::Plain(v) if v.data_type().category() == TypeCategory::Range => {
            of_ranges(value, &v.data_type(), seed)?
        }
        // PostgreSQL hashes the oids of a label and of roles, which differ between databases.
        Datum::Enum(label) => seeded_bytes(label.place(), seed),
        Datum::Plain(v) if is(ACLITEM) => seeded_bytes(v.bytes(), seed),
        // Three numbers of 16 bits, as they lie in memory.
        Datum::Plain(v) if is(TID) => {
            let wire = v.send();
            seeded_bytes(&wire.chunks_exact(2).flat_map(|pair| [pair[1], pair[0]]).collect::<Vec<_>>(), seed)
        }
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
        _ if has_partition_hash(&ty.of_values()) || ty.is_oid_like() => seeded_hash(value, seed),
        _ if !ty.is_comparable() || ty.category() == TypeCategory::BitString => {
            let message = format!("could not identify a hash function for type {ty}");
            return Err(SqlError::new(crate::SqlState::UNDEFINED_FUNCTION, message));
        }
        _ => return Err(SqlError::unsupported(format!("a hash of type {ty}"))),
    })
}

/// Rotates each half by one bit, so that the lower half is the hash of 32 bits.
fn rotated(hash: u64) -> u64 {
    u64::from(((hash >> 32) as u32).rotate_left(1)) << 32 | u64::from((hash as u32).rotate_left(1))
}

fn of_ranges(value: &Datum, ty: &DataType, seed: u64) -> Result<u64> {
    const EMPTY: i64 = 1;
    let (is_multirange, element) = (range_in(ty).is_some(), element_of(ty).expect("a range has a subtype"));
    let bound = |bound: &Option<Datum>| bound.as_ref().map_or(Ok(0), |v| hash(v, &element, seed));
    let mut all: u64 = if is_multirange { 1 } else { rotated(seeded_hash(&Datum::Int(EMPTY), seed)) };
    for (flags, [lower, upper]) in flagged_bounds(value) {
        let own = rotated(seeded_hash(&Datum::Int(flags.into()), seed) ^ bound(&lower)?) ^ bound(&upper)?;
        all = if is_multirange { all.wrapping_mul(31).wrapping_add(own) } else { own };
    }
    Ok(all)
}

fn of_document(root: Node<'_>, seed: u64) -> u64 {
    const ARRAY: u64 = 0x4000_0000_4000_0000;
    const OBJECT: u64 = 0x2000_0000_2000_0000;
    fn mix(all: u64, node: Node<'_>, seed: u64) -> u64 {
        let own = match node.kind() {
            Kind::Array => return node.items().fold(all ^ ARRAY, |all, item| mix(all, item, seed)),
            Kind::Object => {
                return node.members().fold(all ^ OBJECT, |all, (key, value)| {
                    mix(rotated(all) ^ seeded_bytes(key.as_bytes(), seed), value, seed)
                });
            }
            Kind::Null => seed.wrapping_add(1),
            Kind::Bool(true) if seed == 0 => 2,
            Kind::Bool(false) if seed == 0 => 4,
            Kind::Bool(value) => seeded_hash(&Datum::Bool(value), seed),
            Kind::Number => node.number().map_or(0, |number| seeded_hash(&Datum::Numeric(number), seed)),
            Kind::String => seeded_bytes(node.string().unwrap_or_default().as_bytes(), seed),
        };
        rotated(all) ^ own
    }
    match root.kind() {
        // PostgreSQL stores a scalar as an array of one.
        kind if kind.is_scalar() => mix(ARRAY, root, seed),
        _ if root.len() == 0 => seed,
        _ => mix(0, root, seed),
    }
}

fn of(call: &ResolvedFunction, a: &[Datum]) -> Result<u64> {
    let ty = &call.arg_types[0];
    // Signatures have no type that stands for all ranges.
    if call.def.args[0] == AnyNonArray && ty.category() != TypeCategory::Range {
        return Err(SqlError::new(
            crate::SqlState::DATATYPE_MISMATCH,
            "the argument must be a range or a multirange",
        ));
    }
    hash(&a[0], ty, a.get(1).map_or(0, int) as u64)
}

macro_rules! hashes {
    ($($name:literal $extended:literal $ty:expr),+ $(,)?) => {
        &[$(
            typed($name, &[$ty], Int4, |_, call, a| of(call, a).map(|hash| Datum::from(hash as i32))),
            typed(concat!($name, $extended), &[$ty, Int8], Int8, |_, call, a| {
                of(call, a).map(|hash| Datum::Int(hash as i64))
            }),
        )+]
    };
}

pub(super) const OF_STRUCTURES: &[FunctionDef] = hashes![
    "hash_record" "_extended" Record, "hash_range" "_extended" AnyNonArray, "hash_multirange" "_extended" AnyNonArray,
    "jsonb_hash" "_extended" Jsonb, "hashenum" "extended" AnyEnum, "hashoidvector" "extended" OidVector,
    "hashtid" "extended" TID, "hash_aclitem" "_extended" ACLITEM,
];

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
