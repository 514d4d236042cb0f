//! Dates and times from text.
//!
//! The common ISO forms take a direct path. Everything else is cut into [`fields`](super::fields), which are then read in
//! their order: what a bare number means depends on what was read before it, and on the order that `DateStyle` says.

mod reader;
mod words;

pub(super) use words::is_keyword;

use self::reader::Reader;
use crate::calendar::{
    END_TIMESTAMP, MIN_TIMESTAMP, US_PER_DAY, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, check_date, days,
    days_in_month,
};
use crate::context::EvalContext;
use crate::error::{Result, SqlError};
use crate::format::fields::{Fault, cut};
use crate::state::SqlState;
use crate::timezone::{TimeZone, parse_offset};

impl Fault {
    fn error(self, type_name: &str, text: &str) -> SqlError {
        match self {
            Fault::Syntax => SqlError::invalid_datetime(type_name, text),
            Fault::Field => SqlError::datetime_field_out_of_range(text),
            Fault::MonthDay => SqlError::datetime_field_out_of_range(text)
                .with_hint("Perhaps you need a different \"datestyle\" setting."),
            Fault::Displacement => SqlError::new(
                SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{text}\""),
            ),
            Fault::ZoneUnknown(zone) => {
                SqlError::invalid_parameter(format!("time zone \"{zone}\" not recognized"))
            }
        }
    }
}

/// A moment that is no date.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Special {
    Infinity,
    NegativeInfinity,
    Epoch,
}

/// What a text says.
#[derive(Default)]
struct Read {
    special: Option<Special>,
    /// Year, month, day; checked.
    date: (i64, i64, i64),
    /// Microseconds since midnight.
    time: i64,
    zone: Option<TimeZone>,
}

/// The day of `2026-12-25`, which every style reads alike, and which files mostly have.
fn iso_date(text: &[u8]) -> Option<i64> {
    let [y0, y1, y2, y3, b'-', m0, m1, b'-', d0, d1] = *text else { return None };
    let (year, month, day) = (number(&[y0, y1, y2, y3])?, number(&[m0, m1])?, number(&[d0, d1])?);
    let is_day = year > 0
        && (1..=12).contains(&month)
        && (1..=crate::calendar::days_in_month(year, month)).contains(&day);
    is_day.then(|| days(year, month, day))
}

fn number(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |n, digit| digit.is_ascii_digit().then(|| n * 10 + i64::from(digit - b'0')))
}

pub(crate) fn parse_date(ctx: &EvalContext, text: &str) -> Result<i32> {
    if let Some(day) = iso_date(text.as_bytes()) {
        return check_date(day);
    }
    let read = parse(ctx, text).map_err(|f| f.error("date", text))?;
    match read.special {
        Some(Special::Infinity) => return Ok(i32::MAX),
        Some(Special::NegativeInfinity) => return Ok(i32::MIN),
        Some(Special::Epoch) => return Ok(days(1970, 1, 1) as i32),
        None => {}
    }
    let (y, m, d) = read.date;
    check_date(days(y, m, d)).map_err(|_| range_error("date", text))
}

pub(crate) fn parse_time(ctx: &EvalContext, text: &str) -> Result<i64> {
    time_of_day(ctx, text).map_err(|f| f.error("time", text))
}

pub(crate) fn parse_timestamp(ctx: &EvalContext, text: &str) -> Result<i64> {
    const NAME: &str = "timestamp";
    let read = parse(ctx, text).map_err(|f| f.error(NAME, text))?;
    match read.special {
        Some(Special::Infinity) => Ok(i64::MAX),
        Some(Special::NegativeInfinity) => Ok(i64::MIN),
        Some(Special::Epoch) => Ok(days(1970, 1, 1) * US_PER_DAY),
        None => in_range(local_timestamp(&read)).ok_or_else(|| range_error(NAME, text)),
    }
}

pub(crate) fn parse_timestamptz(ctx: &EvalContext, text: &str) -> Result<i64> {
    const NAME: &str = "timestamp with time zone";
    let read = parse(ctx, text).map_err(|f| f.error(NAME, text))?;
    match read.special {
        Some(Special::Infinity) => return Ok(i64::MAX),
        Some(Special::NegativeInfinity) => return Ok(i64::MIN),
        Some(Special::Epoch) => return Ok(days(1970, 1, 1) * US_PER_DAY),
        None => {}
    }
    let zone = read.zone.as_ref().unwrap_or(&ctx.time_zone);
    let local = i64::try_from(local_timestamp(&read)).map_err(|_| range_error("timestamp", text))?;
    in_range(i128::from(zone.to_utc(local))).ok_or_else(|| range_error("timestamp", text))
}

fn range_error(type_name: &str, text: &str) -> SqlError {
    SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{type_name} out of range: \"{text}\""))
}

fn local_timestamp(read: &Read) -> i128 {
    let (y, m, d) = read.date;
    i128::from(days(y, m, d)) * i128::from(US_PER_DAY) + i128::from(read.time)
}

fn in_range(us: i128) -> Option<i64> {
    i64::try_from(us).ok().filter(|us| (MIN_TIMESTAMP..END_TIMESTAMP).contains(us))
}

fn parse(ctx: &EvalContext, text: &str) -> Result<Read, Fault> {
    match parse_iso(text.as_bytes()) {
        Some(read) => Ok(read),
        None => Reader::new(ctx, false).date_and_time(&cut(text, is_keyword)?),
    }
}

fn time_of_day(ctx: &EvalContext, text: &str) -> Result<i64, Fault> {
    Ok(Reader::new(ctx, true).time_alone(&cut(text, is_keyword)?)?.0)
}

/// A time of day, and how many seconds its zone is east of UTC: the session's zone, where none is named.
pub(crate) fn parse_timetz(ctx: &EvalContext, text: &str) -> Result<(i64, i32)> {
    let read = cut(text, is_keyword).and_then(|fields| Reader::new(ctx, true).time_alone(&fields));
    let (time, zone, day) = read.map_err(|f| f.error("time with time zone", text))?;
    let zone = zone.as_ref().unwrap_or(&ctx.time_zone);
    // A date in the text says which of its offsets the zone has. Reading the clock would keep a plan from being cached.
    let day = match day {
        Some(day) => day,
        None if matches!(zone, TimeZone::Utc | TimeZone::Fixed(_)) => 0,
        None => ctx.time_zone.to_local(ctx.now()).div_euclid(US_PER_DAY),
    };
    let local = day.saturating_mul(US_PER_DAY).saturating_add(time);
    Ok((time, zone.offset_for_local(local.clamp(MIN_TIMESTAMP, END_TIMESTAMP - 1))))
}

/// `YYYY-MM-DD[{T| }HH:MM[:SS[.ffffff]][+hh[:mm]|Z]]`, or `None` for anything else or anything doubtful.
fn parse_iso(b: &[u8]) -> Option<Read> {
    fn number(b: &[u8]) -> Option<i64> {
        b.iter().try_fold(0i64, |n, d| d.is_ascii_digit().then(|| n * 10 + i64::from(d - b'0')))
    }
    if b.len() < 10 || b[4] != b'-' || b[7] != b'-' {
        return None;
    }
    let (y, m, d) = (number(&b[..4])?, number(&b[5..7])?, number(&b[8..10])?);
    if y == 0 || !(1..=12).contains(&m) || d < 1 || d > days_in_month(y, m) {
        return None;
    }
    let mut read = Read { date: (y, m, d), ..Read::default() };
    if b.len() == 10 {
        return Some(read);
    }
    if b.len() < 16 || !matches!(b[10], b' ' | b'T') || b[13] != b':' {
        return None;
    }
    let (h, min) = (number(&b[11..13])?, number(&b[14..16])?);
    let (mut s, mut us, mut at) = (0, 0, 16);
    if b.get(at) == Some(&b':') {
        s = number(b.get(17..19)?)?;
        at = 19;
        if b.get(at) == Some(&b'.') {
            let len = b[20..].iter().take_while(|d| d.is_ascii_digit()).count();
            if len == 0 || len > 6 {
                return None;
            }
            us = number(&b[20..20 + len])? * 10i64.pow(6 - len as u32);
            at = 20 + len;
        }
    }
    if h > 23 || min > 59 || s > 59 {
        return None;
    }
    read.time = h * US_PER_HOUR + min * US_PER_MINUTE + s * US_PER_SECOND + us;
    match &b[at..] {
        [] => {}
        [b'Z'] => read.zone = Some(TimeZone::Utc),
        rest => {
            let offset = std::str::from_utf8(rest).ok().and_then(parse_offset)?;
            read.zone = Some(TimeZone::Fixed(offset));
        }
    }
    Some(read)
}
