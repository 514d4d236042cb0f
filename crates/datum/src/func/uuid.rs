//! UUIDs of versions 4 and 7, and what a UUID tells of itself (RFC 9562).

use super::access::interval;
use super::datetime::add_to_instant;
use super::encode::random_uuid;
use super::registry::Ty::{Int2, Interval, TimestampTz, Uuid};
use super::registry::{FunctionDef, def};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};

/// Microseconds from 1970 to 2000, and from the start of the Gregorian calendar to 2000.
const UNIX_US: i64 = 946_684_800_000_000;
const GREGORIAN_US: i64 = UNIX_US + 12_219_292_800_000_000;

/// The twelve bits behind the milliseconds divide one into so many ticks (section 6.2, method 3).
const TICKS_PER_MS: i64 = 4096;

/// A statement's UUIDs count up from its start for so many microseconds, and then follow the clock. A short statement
/// thus gives the same UUIDs when it is repeated after a conflict.
const COUNTED_US: i64 = 10_000;

fn version_7(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (start, now) = (ctx.statement_time(), ctx.clock_timestamp());
    let counts = now - start < COUNTED_US || ctx.draws.as_ref().is_some_and(|draws| draws.is_repeating());
    let us = UNIX_US + if counts { start } else { now };
    let ticks = |us: i64| i128::from(us) * i128::from(TICKS_PER_MS) / 1000;
    let own = ticks(us) as i64;
    let mut tick = i128::from(ctx.draws.as_ref().map_or(own, |draws| draws.ascending(own)));
    if let Some(shift) = a.first().map(interval) {
        if !shift.is_finite() {
            let detail = "UUID version 7 does not support infinite intervals.";
            return Err(out_of_range("interval").with_detail(detail));
        }
        let moment = us - UNIX_US;
        tick += ticks(add_to_instant(&ctx.time_zone, moment, shift)?.saturating_sub(moment));
    }
    if !(0..1 << 60).contains(&tick) {
        let detail = "UUID version 7 supports timestamps from 1970-01-01 to approximately year 10889.";
        return Err(out_of_range("timestamp").with_detail(detail));
    }
    let (tick, mut bytes) = (tick as u64, ctx.secret());
    bytes[..8].copy_from_slice(&(((tick >> 12) << 16) | 0x7000 | (tick & 0xfff)).to_be_bytes());
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Ok(Datum::Uuid(bytes))
}

fn out_of_range(what: &str) -> SqlError {
    SqlError::new(crate::SqlState::DATETIME_FIELD_OVERFLOW, format!("{what} out of range for UUID version 7"))
}

/// The version and the first 64 bits of a UUID of the RFC's variant.
fn head(value: &Datum) -> Option<(i64, u64)> {
    let Datum::Uuid(bytes) = value else { return None };
    let high = (u128::from_be_bytes(*bytes) >> 64) as u64;
    (bytes[8] >> 6 == 0b10).then_some((i64::from(bytes[6] >> 4), high))
}

fn timestamp(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    Ok(match head(&a[0]) {
        // Version 1 counts tenths of microseconds, and has its low bits first.
        Some((1, high)) => {
            let count = (high >> 32) | (((high >> 16) & 0xffff) << 32) | ((high & 0xfff) << 48);
            Datum::TimestampTz((count / 10) as i64 - GREGORIAN_US)
        }
        Some((7, high)) => Datum::TimestampTz((high >> 16) as i64 * 1000 - UNIX_US),
        _ => Datum::Null,
    })
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("uuidv4", &[], Uuid, random_uuid).volatile(),
    def("uuidv7", &[], Uuid, version_7).volatile(),
    def("uuidv7", &[Interval], Uuid, version_7).volatile(),
    def("uuid_extract_version", &[Uuid], Int2, |_, a| Ok(head(&a[0]).map(|(version, _)| version).into())),
    def("uuid_extract_timestamp", &[Uuid], TimestampTz, timestamp),
];
