//! Numbers of transactions and snapshots of them, as values: `xid`, `xid8`, `pg_snapshot`, `txid_snapshot`.

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, keep, malformed};
use crate::cast::CastContext::{Assignment, Explicit, Implicit};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, ScalarFn, SetDef, Ty, def, set_def};
use crate::types::{TypeCategory, TypeInfo};

const fn info(
    (oid, array_oid): (u32, u32),
    name: &'static str,
    array_name: &'static str,
    len: i16,
) -> TypeInfo {
    TypeInfo {
        oid,
        array_oid,
        name,
        array_name,
        sql_name: name,
        len,
        by_value: len > 0,
        align: if len == 4 { 'i' } else { 'd' },
        storage: if len > 0 { 'p' } else { 'x' },
        category: TypeCategory::User,
        preferred: false,
    }
}

pub(crate) static XID: PlainType = PlainType {
    info: info((28, 1011), "xid", "_xid", 4),
    default_modifier: -1,
    has_hidden: false,
    read: |ctx, text| Ok((read_number(ctx, text, "xid")? as u32).to_be_bytes().to_vec()),
    write: |_, bytes| unsigned(bytes).to_string(),
    receive: |bytes| if bytes.len() == 4 { Ok(bytes.to_vec()) } else { Err(malformed("xid")) },
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

/// The number of a command within its transaction.
pub(crate) static CID: PlainType = PlainType { info: info((29, 1012), "cid", "_cid", 4), ..XID };

pub(crate) static XID8: PlainType = PlainType {
    info: info((5069, 271), "xid8", "_xid8", 8),
    default_modifier: -1,
    has_hidden: false,
    read: |ctx, text| Ok(read_number(ctx, text, "xid8")?.to_be_bytes().to_vec()),
    write: |_, bytes| unsigned(bytes).to_string(),
    receive: |bytes| if bytes.len() == 8 { Ok(bytes.to_vec()) } else { Err(malformed("xid8")) },
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

/// A snapshot's bytes are its numbers: the first transaction that runs, the first that has not begun, and those between
/// them that run, ascending.
const fn snapshot_type(info: TypeInfo) -> PlainType {
    PlainType {
        info,
        default_modifier: -1,
        has_hidden: false,
        read: |_, text| read_snapshot(text).ok_or_else(|| SqlError::invalid_text("pg_snapshot", text)),
        write: |_, bytes| {
            let all: Vec<String> = numbers(bytes).map(|n| n.to_string()).collect();
            format!("{}:{}:{}", all[0], all[1], all[2..].join(","))
        },
        receive: |wire| receive_snapshot(wire).ok_or_else(|| malformed("pg_snapshot")),
        send: |bytes| [&(bytes.len() as u32 / 8 - 2).to_be_bytes(), bytes].concat(),
        fit: keep,
        family: None,
        suffix: in_parentheses,
    }
}

pub(crate) static PG_SNAPSHOT: PlainType =
    snapshot_type(info((5038, 5039), "pg_snapshot", "_pg_snapshot", -1));
pub(crate) static TXID_SNAPSHOT: PlainType =
    snapshot_type(info((2970, 2949), "txid_snapshot", "_txid_snapshot", -1));

const X: Ty = Ty::Plain(&XID);
const C: Ty = Ty::Plain(&CID);
const X8: Ty = Ty::Plain(&XID8);
const S: Ty = Ty::Plain(&PG_SNAPSHOT);
const OLD: Ty = Ty::Plain(&TXID_SNAPSHOT);

/// The number that a text begins with, as C reads it: in base 8, 10 or 16, and 0 where there is none. Since 16, PostgreSQL
/// refuses a text that is anything more or less than a number of the type.
fn read_number(ctx: &EvalContext, text: &str, name: &str) -> Result<u64> {
    let signed = text.trim_ascii();
    let digits = signed.strip_prefix(['-', '+']).unwrap_or(signed);
    let (digits, base) = match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        Some(digits) => (digits, 16),
        None => (digits, if digits.starts_with('0') { 8 } else { 10 }),
    };
    let mut leading = digits.chars().map_while(|c| c.to_digit(base));
    let size = leading.try_fold(0, |n: u64, digit| n.checked_mul(base.into())?.checked_add(digit.into()));
    let number = size.map_or(u64::MAX, |n| if signed.starts_with('-') { n.wrapping_neg() } else { n });
    let fits = size.is_some()
        && (name == "xid8" || u32::try_from(number).is_ok() || i32::try_from(number as i64).is_ok());
    match ctx.postgres_version().is_18() {
        true if digits.is_empty() || !digits.chars().all(|c| c.is_digit(base)) => {
            Err(SqlError::invalid_text(name, text))
        }
        true if !fits => Err(SqlError::literal_out_of_range(text, name)),
        _ => Ok(number),
    }
}

fn unsigned(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))
}

fn numbers(bytes: &[u8]) -> impl Iterator<Item = u64> + '_ {
    bytes.chunks_exact(8).map(unsigned)
}

fn snapshot(min: u64, max: u64, mut running: Vec<u64>) -> Option<Vec<u8>> {
    // No transaction has a number whose lower half is 0.
    let has_ends = min as u32 != 0 && max as u32 != 0 && min <= max;
    let is_valid = has_ends && running.is_sorted() && running.iter().all(|n| (min..max).contains(n));
    running.dedup();
    is_valid.then(|| [min, max].into_iter().chain(running).flat_map(u64::to_be_bytes).collect())
}

fn read_snapshot(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.splitn(3, ':');
    let number = |text: &str| text.trim_start().parse::<u64>().ok();
    let (min, max) = (number(parts.next()?)?, number(parts.next()?)?);
    snapshot(min, max, parts.next()?.split_terminator(',').map(number).collect::<Option<_>>()?)
}

fn receive_snapshot(wire: &[u8]) -> Option<Vec<u8>> {
    let (count, rest) = wire.split_first_chunk::<4>()?;
    let mut all = numbers(rest);
    let is_whole = rest.len() as u64 == (unsigned(count) + 2) * 8;
    snapshot(all.next()?, all.next()?, all.collect()).filter(|_| is_whole)
}

/// A transaction's number of either family of functions.
fn number(value: &Datum) -> u64 {
    match value {
        Datum::Int(n) => *n as u64,
        other => unsigned(expect_plain(other).bytes()),
    }
}

fn parts(snapshot: &Datum) -> Vec<u64> {
    numbers(expect_plain(snapshot).bytes()).collect()
}

fn wide(n: u64) -> Datum {
    XID8.value(n.to_be_bytes())
}

fn narrow(value: &Datum) -> Datum {
    XID.value((number(value) as u32).to_be_bytes())
}

const IS_VISIBLE: ScalarFn = |_, a| {
    let (n, parts) = (number(&a[0]), parts(&a[1]));
    Ok(Datum::Bool(n < parts[1] && !parts[2..].contains(&n)))
};

/// A `pg_snapshot` or a `txid_snapshot`, of `xmin`, `xmax` and the open ids in ascending order.
pub fn snapshot_value(ids: &[i64], is_txid: bool) -> Datum {
    let ty = if is_txid { &TXID_SNAPSHOT } else { &PG_SNAPSHOT };
    ty.value(ids.iter().copied().flat_map(i64::to_be_bytes).collect::<Vec<u8>>())
}

/// A value of type `xid`.
pub fn xid_value(number: u32) -> Datum {
    narrow(&Datum::Int(number.into()))
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: X8, to: X, context: Explicit, eval: |_, v, _| Ok(narrow(v)) },
    // `xmin` and the catalog's columns of transactions are of type `oid`, and clients compare them with an `xid`.
    Cast { from: X, to: Ty::Oid, context: Implicit, eval: |_, v, _| Ok(Datum::Int(number(v) as i64)) },
    Cast { from: Ty::Oid, to: X, context: Assignment, eval: |_, v, _| Ok(narrow(v)) },
    // Stored defaults of `bigint` columns call `pg_current_xact_id()`, which once was of that type.
    Cast {
        from: X8,
        to: Ty::Int8,
        context: Assignment,
        eval: |_, v, _| {
            i64::try_from(number(v)).map(Datum::Int).map_err(|_| SqlError::out_of_range("bigint"))
        },
    },
];

comparisons!(&[X, X], &[X8, X8], &[C, C]);

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    // Nothing wraps around, and numbers do not tell which transaction is older. A tool that asks the catalogs for the
    // rows that are at most as old as its last visit therefore gets all.
    def("mxid_age", &[X], Ty::Int4, |_, _| Ok(Datum::Int(0))),
    def("pg_snapshot_xmin", &[S], X8, |_, a| Ok(wide(parts(&a[0])[0]))),
    def("pg_snapshot_xmax", &[S], X8, |_, a| Ok(wide(parts(&a[0])[1]))),
    def("pg_visible_in_snapshot", &[X8, S], Ty::Bool, IS_VISIBLE),
    def("txid_snapshot_xmin", &[OLD], Ty::Int8, |_, a| Ok(Datum::Int(parts(&a[0])[0] as i64))),
    def("txid_snapshot_xmax", &[OLD], Ty::Int8, |_, a| Ok(Datum::Int(parts(&a[0])[1] as i64))),
    def("txid_visible_in_snapshot", &[Ty::Int8, OLD], Ty::Bool, IS_VISIBLE),
];

pub(super) const SETS: &[SetDef] = &[
    set_def("pg_snapshot_xip", &[S], &[("pg_snapshot_xip", X8)], |_, a| {
        Ok(parts(&a[0])[2..].iter().map(|n| vec![wide(*n)]).collect())
    }),
    set_def("txid_snapshot_xip", &[OLD], &[("txid_snapshot_xip", Ty::Int8)], |_, a| {
        Ok(parts(&a[0])[2..].iter().map(|n| vec![Datum::Int(*n as i64)]).collect())
    }),
];
