//! Functions of PostgreSQL's extensions `pgcrypto` and `uuid-ossp`, and the digests beside them.

use md5::Md5;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::{bytes, int, text};
use crate::func::digest::{Algorithm, digest_with};
use crate::func::registry::Ty::{Bytea, Int4, Text, Uuid};
use crate::func::registry::{FunctionDef, def};
use crate::state::SqlState;

/// Most bytes of `gen_random_bytes`.
const RANDOM_MAX: i64 = 1024;
/// Tenths of a microsecond between 1582-10-15, where UUIDs begin to count, and 2000-01-01.
const UUID_EPOCH: i64 = 131_659_776_000_000_000;

/// The name spaces of RFC 9562, in the order of their last digit.
const DNS: [u8; 16] =
    [0x6b, 0xa7, 0xb8, 0x10, 0x9d, 0xad, 0x11, 0xd1, 0x80, 0xb4, 0, 0xc0, 0x4f, 0xd4, 0x30, 0xc8];

fn name_space(number: u8) -> Datum {
    let mut id = DNS;
    id[3] += number;
    Datum::Uuid(id)
}

fn algorithm(name: &str) -> Result<Algorithm> {
    let unknown = || SqlError::invalid_parameter(format!("Cannot use \"{name}\": No such hash algorithm"));
    Algorithm::named(name).ok_or_else(unknown)
}

fn digest(message: &[u8], name: &str) -> Result<Datum> {
    Ok(Datum::bytea((algorithm(name)?.digest)(message)))
}

fn hmac(message: &[u8], key: &[u8], name: &str) -> Result<Datum> {
    Ok(Datum::bytea((algorithm(name)?.hmac)(message, key)))
}

fn random_bytes(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let count = int(&args[0]);
    if !(1..=RANDOM_MAX).contains(&count) {
        return Err(SqlError::new(SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, "Length not in range"));
    }
    let mut out = Vec::with_capacity(count as usize + 16);
    while (out.len() as i64) < count {
        out.extend(ctx.secret());
    }
    out.truncate(count as usize);
    Ok(Datum::bytea(out))
}

/// Marks a UUID with its version and the variant of RFC 9562.
fn marked(mut id: [u8; 16], version: u8) -> Datum {
    id[6] = id[6] & 0x0f | version << 4;
    id[8] = id[8] & 0x3f | 0x80;
    Datum::Uuid(id)
}

/// A UUID of the time. The node is a random one, which has the multicast bit: nothing tells of the machine.
fn of_time(ctx: &EvalContext, _: &[Datum]) -> Result<Datum> {
    let mut id = ctx.secret();
    let ticks = (ctx.clock_timestamp().wrapping_mul(10)).wrapping_add(UUID_EPOCH) as u64;
    id[..4].copy_from_slice(&(ticks as u32).to_be_bytes());
    id[4..6].copy_from_slice(&((ticks >> 32) as u16).to_be_bytes());
    id[6..8].copy_from_slice(&((ticks >> 48) as u16).to_be_bytes());
    id[10] |= 1;
    Ok(marked(id, 1))
}

/// A UUID of a name within a name space.
fn of_name(args: &[Datum], version: u8, digest: fn(&[u8]) -> Vec<u8>) -> Result<Datum> {
    let Datum::Uuid(space) = &args[0] else { return Ok(Datum::Null) };
    let message = [&space[..], text(&args[1]).as_bytes()].concat();
    let mut id = [0; 16];
    id.copy_from_slice(&digest(&message)[..16]);
    Ok(marked(id, version))
}

fn random_uuid(ctx: &EvalContext, _: &[Datum]) -> Result<Datum> {
    Ok(marked(ctx.secret(), 4))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("sha224", &[Bytea], Bytea, |_, a| Ok(Datum::bytea(digest_with::<Sha224>(bytes(&a[0]))))),
    def("sha256", &[Bytea], Bytea, |_, a| Ok(Datum::bytea(digest_with::<Sha256>(bytes(&a[0]))))),
    def("sha384", &[Bytea], Bytea, |_, a| Ok(Datum::bytea(digest_with::<Sha384>(bytes(&a[0]))))),
    def("sha512", &[Bytea], Bytea, |_, a| Ok(Datum::bytea(digest_with::<Sha512>(bytes(&a[0]))))),
    def("digest", &[Text, Text], Bytea, |_, a| digest(text(&a[0]).as_bytes(), text(&a[1]))),
    def("digest", &[Bytea, Text], Bytea, |_, a| digest(bytes(&a[0]), text(&a[1]))),
    def("hmac", &[Text, Text, Text], Bytea, |_, a| {
        hmac(text(&a[0]).as_bytes(), text(&a[1]).as_bytes(), text(&a[2]))
    }),
    def("hmac", &[Bytea, Bytea, Text], Bytea, |_, a| hmac(bytes(&a[0]), bytes(&a[1]), text(&a[2]))),
    def("gen_random_bytes", &[Int4], Bytea, random_bytes).volatile(),
    def("uuid_generate_v1", &[], Uuid, of_time).volatile(),
    def("uuid_generate_v1mc", &[], Uuid, of_time).volatile(),
    def("uuid_generate_v3", &[Uuid, Text], Uuid, |_, a| of_name(a, 3, digest_with::<Md5>)),
    def("uuid_generate_v4", &[], Uuid, random_uuid).volatile(),
    def("uuid_generate_v5", &[Uuid, Text], Uuid, |_, a| of_name(a, 5, digest_with::<Sha1>)),
    def("uuid_nil", &[], Uuid, |_, _| Ok(Datum::Uuid([0; 16]))),
    def("uuid_ns_dns", &[], Uuid, |_, _| Ok(name_space(0))),
    def("uuid_ns_url", &[], Uuid, |_, _| Ok(name_space(1))),
    def("uuid_ns_oid", &[], Uuid, |_, _| Ok(name_space(2))),
    def("uuid_ns_x500", &[], Uuid, |_, _| Ok(name_space(4))),
];
