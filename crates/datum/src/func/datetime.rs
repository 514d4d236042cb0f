//! Arithmetic of dates, times and intervals, and the functions that make and take them apart.

use std::cell::RefCell;

use crate::calendar::{
    Civil, US_PER_DAY, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, check_date, check_timestamp, civil, days,
    days_in_month, is_infinite, split,
};
use crate::cast::CastContext;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::{date, f8, int, interval, stamp, text, time};
use crate::func::registry::Ty::{Bool, Date, Float8, Int4, Interval, Text, Time, Timestamp, TimestampTz};
use crate::func::registry::{FunctionDef, def};
use crate::interval::{DAYS_PER_MONTH, Interval as Span};
use crate::state::SqlState;
use crate::timezone::{Abbreviations, TimeZone};
use crate::types::DataType;

fn interval_overflow() -> SqlError {
    SqlError::datetime_out_of_range("interval")
}

fn span(months: Option<i32>, days: Option<i32>, us: Option<i64>) -> Result<Span> {
    match (months, days, us) {
        (Some(m), Some(d), Some(u)) if Span::new(m, d, u).is_finite() => Ok(Span::new(m, d, u)),
        _ => Err(interval_overflow()),
    }
}

pub(crate) fn add_spans(a: Span, b: Span) -> Result<Span> {
    match (a.is_finite(), b.is_finite()) {
        (true, true) => {
            span(a.months.checked_add(b.months), a.days.checked_add(b.days), a.us.checked_add(b.us))
        }
        (false, false) if a != b => Err(interval_overflow()),
        (false, _) => Ok(a),
        (true, false) => Ok(b),
    }
}

fn sub_spans(a: Span, b: Span) -> Result<Span> {
    if !b.is_finite() {
        return add_spans(a, negated(b)?);
    }
    if !a.is_finite() {
        return Ok(a);
    }
    span(a.months.checked_sub(b.months), a.days.checked_sub(b.days), a.us.checked_sub(b.us))
}

pub(super) fn negated(a: Span) -> Result<Span> {
    if !a.is_finite() {
        return Ok(Span::infinity(a.us < 0));
    }
    span(a.months.checked_neg(), a.days.checked_neg(), a.us.checked_neg())
}

/// Rounds to the microsecond, as PostgreSQL's `TSROUND` does to cascaded parts.
fn to_microsecond(v: f64) -> f64 {
    (v * 1e6).round_ties_even() / 1e6
}

/// Multiplies an interval; what months and days have after the point cascades into the smaller parts.
fn scaled(a: Span, apply: impl Fn(f64) -> f64) -> Result<Span> {
    const SECONDS_PER_DAY: f64 = 86_400.0;
    let fits = |v: f64| (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&v);
    let (months, days) = (apply(f64::from(a.months)), apply(f64::from(a.days)));
    if months.is_nan() || days.is_nan() || !fits(months) || !fits(days) {
        return Err(interval_overflow());
    }
    let (whole_months, whole_days) = (months.trunc(), days.trunc());
    let month_days = to_microsecond((months - whole_months) * DAYS_PER_MONTH as f64);
    let mut seconds = to_microsecond((days - whole_days + month_days - month_days.trunc()) * SECONDS_PER_DAY);
    let mut extra_days = 0.0;
    if seconds.abs() >= SECONDS_PER_DAY {
        extra_days = (seconds / SECONDS_PER_DAY).trunc();
        seconds -= extra_days * SECONDS_PER_DAY;
    }
    let us = (apply(a.us as f64) + seconds * 1e6).round_ties_even();
    if us.is_nan() || us < i64::MIN as f64 || us >= i64::MAX as f64 {
        return Err(interval_overflow());
    }
    let total_days = whole_days + extra_days + month_days.trunc();
    if !fits(total_days) {
        return Err(interval_overflow());
    }
    span(Some(whole_months as i32), Some(total_days as i32), Some(us as i64))
}

pub(crate) fn scaled_by(a: Span, by: f64) -> Result<Span> {
    if a.is_finite() && !by.is_infinite() {
        return scaled(a, |v| v * by);
    }
    let sign = a.span().signum() as f64 * by;
    if sign == 0.0 || sign.is_nan() { Err(interval_overflow()) } else { Ok(Span::infinity(sign > 0.0)) }
}

fn product(ctx: &EvalContext, a: Span, by: f64) -> Result<Datum> {
    // An infinite factor is an error before PostgreSQL 17.
    if by.is_infinite() && a.is_finite() && !ctx.postgres_version().is_18() {
        return Err(interval_overflow());
    }
    scaled_by(a, by).map(Datum::Interval)
}

pub(crate) fn divided(a: Span, by: f64) -> Result<Span> {
    if by == 0.0 {
        return Err(SqlError::division_by_zero());
    }
    match a.is_finite() {
        true => scaled(a, |v| v / by),
        false if by.is_finite() => scaled_by(a, by),
        false => Err(interval_overflow()),
    }
}

/// Moves a local timestamp by months and days, keeping its time of day; the day is cut to the month's length.
pub(super) fn shift_local(us: i64, months: i32, by_days: i32) -> Result<i64> {
    let (mut day, time) = split(us);
    if months != 0 {
        let c = civil(day);
        let total = c.year * 12 + c.month - 1 + i64::from(months);
        let (year, month) = (total.div_euclid(12), total.rem_euclid(12) + 1);
        day = days(year, month, c.day.min(days_in_month(year, month)));
    }
    day += i64::from(by_days);
    check_timestamp(day.checked_mul(US_PER_DAY).and_then(|d| d.checked_add(time)))
}

/// The sum of a timestamp and an interval, of which at least one is infinite.
fn infinite_sum(us: i64, s: Span) -> Result<i64> {
    match s.is_finite() {
        true => Ok(us),
        false if is_infinite(us) && (us > 0) != (s.us > 0) => {
            Err(SqlError::datetime_out_of_range("timestamp"))
        }
        false => Ok(if s.us > 0 { i64::MAX } else { i64::MIN }),
    }
}

fn add_to_timestamp(us: i64, s: Span) -> Result<i64> {
    if is_infinite(us) || !s.is_finite() {
        return infinite_sum(us, s);
    }
    let moved = if s.months == 0 && s.days == 0 { us } else { shift_local(us, s.months, s.days)? };
    check_timestamp(moved.checked_add(s.us))
}

/// Months and days count by the wall clock of the zone, the rest by elapsed time.
pub(super) fn add_to_instant(zone: &TimeZone, us: i64, s: Span) -> Result<i64> {
    if is_infinite(us) || !s.is_finite() {
        return infinite_sum(us, s);
    }
    // The months give an instant of their own, which is an hour later if they end in a gap of the wall clock.
    let mut moved = us;
    for (months, by_days) in [(s.months, 0), (0, s.days)].into_iter().filter(|step| *step != (0, 0)) {
        moved = zone.to_utc(shift_local(zone.to_local(moved), months, by_days)?);
    }
    check_timestamp(moved.checked_add(s.us))
}

/// Refuses a timestamp that an offset or a truncation has moved out of its type's range.
pub(super) fn in_range(us: i64) -> Result<i64> {
    if is_infinite(us) { Ok(us) } else { check_timestamp(Some(us)) }
}

/// The difference of timestamps of which at least one is infinite. It is an error before PostgreSQL 17.
fn infinite_difference(a: i64, b: i64) -> Result<Datum> {
    if a == b { Err(interval_overflow()) } else { Ok(Datum::Interval(Span::infinity(a > b))) }
}

fn difference(ctx: &EvalContext, a: i64, b: i64) -> Result<Datum> {
    if is_infinite(a) || is_infinite(b) {
        if ctx.postgres_version().is_18() {
            return infinite_difference(a, b);
        }
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "cannot subtract infinite timestamps"));
    }
    let us = a.checked_sub(b).ok_or_else(interval_overflow)?;
    Ok(Datum::Interval(Span::new(0, (us / US_PER_DAY) as i32, us % US_PER_DAY)))
}

fn add_days(d: i32, n: i64) -> Result<Datum> {
    if d == i32::MIN || d == i32::MAX {
        return Ok(Datum::Date(d));
    }
    check_date(i64::from(d) + n).map(Datum::Date)
}

fn date_as_timestamp(d: i32) -> Result<i64> {
    crate::cast::date_to_timestamp(d)
}

fn date_plus_time(d: i32, t: i64) -> Result<Datum> {
    let us = date_as_timestamp(d)?;
    if is_infinite(us) {
        Ok(Datum::Timestamp(us))
    } else {
        check_timestamp(us.checked_add(t)).map(Datum::Timestamp)
    }
}

fn date_minus_date(a: i32, b: i32) -> Result<Datum> {
    if [a, b].iter().any(|d| *d == i32::MIN || *d == i32::MAX) {
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "cannot subtract infinite dates"));
    }
    Ok(Datum::Int(i64::from(a) - i64::from(b)))
}

/// The microseconds by which adding or subtracting an interval moves a time of day.
pub(crate) fn time_shift(by: Span, subtracts: bool) -> Result<i64> {
    if !by.is_finite() {
        let message = match subtracts {
            true => "cannot subtract infinite interval from time",
            false => "cannot add infinite interval to time",
        };
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    Ok(if subtracts { -(by.us % US_PER_DAY) } else { by.us % US_PER_DAY })
}

fn time_shifted(t: i64, by: Span, subtracts: bool) -> Result<Datum> {
    Ok(Datum::Time((t + time_shift(by, subtracts)?).rem_euclid(US_PER_DAY)))
}

fn ts(us: i64) -> Datum {
    Datum::Timestamp(us)
}

fn tz(us: i64) -> Datum {
    Datum::TimestampTz(us)
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("+", &[Date, Int4], Date, |_, a| add_days(date(&a[0]), int(&a[1]))),
    def("+", &[Int4, Date], Date, |_, a| add_days(date(&a[1]), int(&a[0]))),
    def("-", &[Date, Int4], Date, |_, a| add_days(date(&a[0]), -int(&a[1]))),
    def("-", &[Date, Date], Int4, |_, a| date_minus_date(date(&a[0]), date(&a[1]))),
    def("+", &[Date, Time], Timestamp, |_, a| date_plus_time(date(&a[0]), time(&a[1]))),
    def("+", &[Time, Date], Timestamp, |_, a| date_plus_time(date(&a[1]), time(&a[0]))),
    def("+", &[Date, Interval], Timestamp, |_, a| {
        add_to_timestamp(date_as_timestamp(date(&a[0]))?, interval(&a[1])).map(ts)
    }),
    def("+", &[Interval, Date], Timestamp, |_, a| {
        add_to_timestamp(date_as_timestamp(date(&a[1]))?, interval(&a[0])).map(ts)
    }),
    def("-", &[Date, Interval], Timestamp, |_, a| {
        add_to_timestamp(date_as_timestamp(date(&a[0]))?, negated(interval(&a[1]))?).map(ts)
    }),
    def("+", &[Time, Interval], Time, |_, a| time_shifted(time(&a[0]), interval(&a[1]), false)),
    def("+", &[Interval, Time], Time, |_, a| time_shifted(time(&a[1]), interval(&a[0]), false)),
    def("-", &[Time, Interval], Time, |_, a| time_shifted(time(&a[0]), interval(&a[1]), true)),
    def("-", &[Time, Time], Interval, |_, a| Ok(Datum::Interval(Span::new(0, 0, time(&a[0]) - time(&a[1]))))),
    def("+", &[Timestamp, Interval], Timestamp, |_, a| {
        add_to_timestamp(stamp(&a[0]), interval(&a[1])).map(ts)
    }),
    def("+", &[Interval, Timestamp], Timestamp, |_, a| {
        add_to_timestamp(stamp(&a[1]), interval(&a[0])).map(ts)
    }),
    def("-", &[Timestamp, Interval], Timestamp, |_, a| {
        add_to_timestamp(stamp(&a[0]), negated(interval(&a[1]))?).map(ts)
    }),
    def("-", &[Timestamp, Timestamp], Interval, |ctx, a| difference(ctx, stamp(&a[0]), stamp(&a[1]))),
    def("+", &[TimestampTz, Interval], TimestampTz, |ctx, a| {
        add_to_instant(&ctx.time_zone, stamp(&a[0]), interval(&a[1])).map(tz)
    })
    .stable(),
    def("+", &[Interval, TimestampTz], TimestampTz, |ctx, a| {
        add_to_instant(&ctx.time_zone, stamp(&a[1]), interval(&a[0])).map(tz)
    })
    .stable(),
    def("-", &[TimestampTz, Interval], TimestampTz, |ctx, a| {
        add_to_instant(&ctx.time_zone, stamp(&a[0]), negated(interval(&a[1]))?).map(tz)
    })
    .stable(),
    def("-", &[TimestampTz, TimestampTz], Interval, |ctx, a| difference(ctx, stamp(&a[0]), stamp(&a[1]))),
    def("+", &[Interval, Interval], Interval, |_, a| {
        add_spans(interval(&a[0]), interval(&a[1])).map(Datum::Interval)
    }),
    def("-", &[Interval, Interval], Interval, |_, a| {
        sub_spans(interval(&a[0]), interval(&a[1])).map(Datum::Interval)
    }),
    def("-", &[Interval], Interval, |_, a| negated(interval(&a[0])).map(Datum::Interval)),
    def("*", &[Interval, Float8], Interval, |ctx, a| product(ctx, interval(&a[0]), f8(&a[1]))),
    def("*", &[Float8, Interval], Interval, |ctx, a| product(ctx, interval(&a[1]), f8(&a[0]))),
    def("/", &[Interval, Float8], Interval, |_, a| divided(interval(&a[0]), f8(&a[1])).map(Datum::Interval)),
];

/// The fields of a timestamp, as `age` subtracts them.
#[derive(Clone, Copy)]
struct Parts {
    civil: Civil,
    time: i64,
}

fn parts(us: i64) -> Parts {
    let (day, time) = split(us);
    Parts { civil: civil(day), time }
}

/// `age`: the difference field by field, borrowing days of the month that is left behind.
fn age(ctx: &EvalContext, a: i64, b: i64) -> Result<Datum> {
    if is_infinite(a) || is_infinite(b) {
        if ctx.postgres_version().is_18() {
            return infinite_difference(a, b);
        }
        return Err(SqlError::datetime_out_of_range("timestamp"));
    }
    let (sign, later, earlier) = if a >= b { (1, a, b) } else { (-1, b, a) };
    let (l, e) = (parts(later), parts(earlier));
    let mut us = l.time - e.time;
    let mut day = l.civil.day - e.civil.day;
    let mut months = (l.civil.year - e.civil.year) * 12 + l.civil.month - e.civil.month;
    if us < 0 {
        us += US_PER_DAY;
        day -= 1;
    }
    while day < 0 {
        // The borrowed month is that of the second argument, or of the first when the result is negative: in both
        // cases the earlier one.
        day += days_in_month(e.civil.year, e.civil.month);
        months -= 1;
    }
    Ok(Datum::Interval(Span::new((sign * months) as i32, (sign * day) as i32, sign * us)))
}

fn today(ctx: &EvalContext) -> i64 {
    split(ctx.time_zone.to_local(ctx.now())).0
}

fn make_date(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (y, m, d) = (int(&a[0]), int(&a[1]), int(&a[2]));
    date_of(y, m, d).map(|d| Datum::Date(d as i32))
}

fn date_of(y: i64, m: i64, d: i64) -> Result<i64> {
    let year = if y < 0 { y + 1 } else { y };
    let overflow = || {
        SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            format!("date field value out of range: {year}-{m:02}-{d:02}"),
        )
    };
    if y == 0 || !(1..=12).contains(&m) || d < 1 || d > days_in_month(year, m) {
        return Err(overflow());
    }
    let day = days(year, m, d);
    check_date(day).map(i64::from).map_err(|_| {
        SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date out of range: {y}-{m:02}-{d:02}"))
    })
}

fn time_of(h: i64, m: i64, s: f64) -> Result<i64> {
    let us = (s * 1e6).round_ties_even();
    let valid = (0..=24).contains(&h)
        && (0..60).contains(&m)
        && (0.0..=60e6).contains(&us)
        && (h < 24 || (m == 0 && us == 0.0));
    if !valid {
        return Err(SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            format!("time field value out of range: {h}:{m:02}:{s:02}"),
        ));
    }
    Ok(h * US_PER_HOUR + m * US_PER_MINUTE + us as i64)
}

fn timestamp_of(a: &[Datum]) -> Result<i64> {
    let day = date_of(int(&a[0]), int(&a[1]), int(&a[2]))?;
    let time = time_of(int(&a[3]), int(&a[4]), f8(&a[5]))?;
    check_timestamp(day.checked_mul(US_PER_DAY).and_then(|d| d.checked_add(time)))
}

fn make_interval(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let part = |i: usize| a.get(i).map_or(0, int);
    let months = part(0) * 12 + part(1);
    let day = part(2) * 7 + part(3);
    let micros = (a.get(6).map_or(0.0, f8) * 1e6).round_ties_even();
    // The cast below would saturate.
    if !(i64::MIN as f64..i64::MAX as f64).contains(&micros) {
        return Err(interval_overflow());
    }
    let us = (part(4) * US_PER_HOUR + part(5) * US_PER_MINUTE).checked_add(micros as i64);
    span(i32::try_from(months).ok(), i32::try_from(day).ok(), us).map(Datum::Interval)
}

fn to_timestamp(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let seconds = f8(&a[0]);
    if seconds.is_infinite() {
        return Ok(tz(if seconds > 0.0 { i64::MAX } else { i64::MIN }));
    }
    let out_of_range = || {
        SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            format!("timestamp out of range: \"{}\"", crate::func::string::output_f64(seconds)),
        )
    };
    if seconds.is_nan() {
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "timestamp cannot be NaN"));
    }
    let since_epoch = seconds + (days(1970, 1, 1) * 86_400) as f64;
    let us = (since_epoch * 1e6).round_ties_even();
    if us.abs() >= 9.3e18 {
        return Err(out_of_range());
    }
    check_timestamp(Some(us as i64)).map(tz).map_err(|_| out_of_range())
}

/// The zone of an abbreviation or a name, as AT TIME ZONE has it.
pub(crate) fn zone_named(ctx: &EvalContext, name: &str) -> Result<TimeZone> {
    thread_local! {
        /// A query names the same zone for each of its rows.
        static LAST: RefCell<Option<(Abbreviations, String, TimeZone)>> = const { RefCell::new(None) };
    }
    if let Some(own) = ctx.own_abbreviation(name) {
        return Ok(own);
    }
    let list = ctx.formats.abbreviations;
    LAST.with_borrow_mut(|last| match last {
        Some((last_list, last_name, zone)) if *last_list == list && last_name.as_str() == name => {
            Ok(zone.clone())
        }
        _ => {
            let unknown = || SqlError::invalid_parameter(format!("time zone \"{name}\" not recognized"));
            let zone = list.find(name).or_else(|| TimeZone::named(name)).ok_or_else(unknown)?;
            *last = Some((list, name.to_owned(), zone.clone()));
            Ok(zone)
        }
    })
}

/// The same where a number is an offset as ISO 8601 has it, eastwards.
fn zone_or_offset(ctx: &EvalContext, name: &str) -> Result<TimeZone> {
    match name.as_bytes().first() {
        Some(b'0'..=b'9') => Err(SqlError::invalid_parameter(format!(
            "invalid input syntax for type numeric time zone: \"{name}\""
        ))
        .with_hint("Numeric time zones must have \"-\" or \"+\" as first character.")),
        Some(b'+' | b'-') => crate::timezone::parse_offset(name)
            .map(TimeZone::Fixed)
            .ok_or_else(|| SqlError::invalid_parameter(format!("numeric time zone \"{name}\" out of range"))),
        _ => zone_named(ctx, name),
    }
}

/// Refuses an infinite interval as the offset of a zone.
pub(crate) fn check_finite_zone(s: Span) -> Result<()> {
    if s.is_finite() {
        return Ok(());
    }
    let sign = if s.us < 0 { "-" } else { "" };
    Err(SqlError::invalid_parameter(format!("interval time zone \"{sign}infinity\" must be finite")))
}

/// Moves a timestamp into or out of a zone that is given as an interval.
fn at_offset(a: &[Datum], convert: fn(&TimeZone, i64) -> i64) -> Result<i64> {
    let (s, us) = (interval(&a[0]), stamp(&a[1]));
    check_finite_zone(s)?;
    if s.months != 0 || s.days != 0 {
        return Err(SqlError::invalid_parameter("interval time zone must not include months or days"));
    }
    let zone = TimeZone::Fixed((s.us / US_PER_SECOND) as i32);
    // An offset of years can saturate the conversion, which would look like an infinity.
    if is_infinite(us) { Ok(us) } else { check_timestamp(Some(convert(&zone, us))) }
}

fn justified(s: Span, how: fn(Span) -> Result<Span>) -> Result<Datum> {
    Ok(Datum::Interval(if s.is_finite() { how(s)? } else { s }))
}

fn justify_days(s: Span) -> Result<Span> {
    let mut months = i64::from(s.months) + i64::from(s.days) / DAYS_PER_MONTH;
    let mut day = i64::from(s.days) % DAYS_PER_MONTH;
    if months > 0 && day < 0 {
        day += DAYS_PER_MONTH;
        months -= 1;
    } else if months < 0 && day > 0 {
        day -= DAYS_PER_MONTH;
        months += 1;
    }
    span(i32::try_from(months).ok(), Some(day as i32), Some(s.us))
}

fn justify_hours(s: Span) -> Result<Span> {
    let mut day = i64::from(s.days) + s.us / US_PER_DAY;
    let mut us = s.us % US_PER_DAY;
    if day > 0 && us < 0 {
        us += US_PER_DAY;
        day -= 1;
    } else if day < 0 && us > 0 {
        us -= US_PER_DAY;
        day += 1;
    }
    span(Some(s.months), i32::try_from(day).ok(), Some(us))
}

fn justify(s: Span) -> Result<Span> {
    let mut day = i64::from(s.days) + s.us / US_PER_DAY;
    let mut us = s.us % US_PER_DAY;
    let mut months = i64::from(s.months) + day / DAYS_PER_MONTH;
    day %= DAYS_PER_MONTH;
    if months > 0 && (day < 0 || (day == 0 && us < 0)) {
        day += DAYS_PER_MONTH;
        months -= 1;
    } else if months < 0 && (day > 0 || (day == 0 && us > 0)) {
        day -= DAYS_PER_MONTH;
        months += 1;
    }
    if day > 0 && us < 0 {
        us += US_PER_DAY;
        day -= 1;
    } else if day < 0 && us > 0 {
        us -= US_PER_DAY;
        day += 1;
    }
    span(i32::try_from(months).ok(), Some(day as i32), Some(us))
}

fn date_bin(stride: Span, source: i64, origin: i64) -> Result<i64> {
    if is_infinite(source) {
        return Ok(source);
    }
    if is_infinite(origin) {
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "origin out of range"));
    }
    if !stride.is_finite() {
        let message = "timestamps cannot be binned into infinite intervals";
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
    }
    if stride.months != 0 {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "timestamps cannot be binned into intervals containing months or years",
        ));
    }
    let width = i64::from(stride.days).checked_mul(US_PER_DAY).and_then(|d| d.checked_add(stride.us));
    let width = width.ok_or_else(interval_overflow)?;
    if width <= 0 {
        return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "stride must be greater than zero"));
    }
    let offset = source.checked_sub(origin).ok_or_else(interval_overflow)?;
    check_timestamp(offset.div_euclid(width).checked_mul(width).and_then(|o| origin.checked_add(o)))
}

fn through_cast(ctx: &EvalContext, a: &[Datum], from: &DataType, to: &DataType) -> Result<Datum> {
    crate::cast::cast(ctx, a[0].clone(), from, to, CastContext::Explicit)
}

/// Whether two spans of time have a moment in common. A span whose ends are equal is that moment; of one that lacks an end, the
/// other one may be enough to tell.
fn overlaps(a: &[Datum]) -> Datum {
    let span = |from: &Datum, to: &Datum| match (from.is_null(), to.is_null()) {
        (true, true) => None,
        (true, false) => Some((to.clone(), Datum::Null)),
        (false, false) if from > to => Some((to.clone(), from.clone())),
        _ => Some((from.clone(), to.clone())),
    };
    let (Some(a), Some(b)) = (span(&a[0], &a[1]), span(&a[2], &a[3])) else { return Datum::Null };
    let (first, second) = if a.0 <= b.0 { (a, b) } else { (b, a) };
    if first.0 == second.0 {
        return if first.1.is_null() || second.1.is_null() { Datum::Null } else { Datum::Bool(true) };
    }
    match () {
        () if first.1.is_null() => Datum::Null,
        () if second.0 < first.1 => Datum::Bool(true),
        () if second.1.is_null() => Datum::Null,
        () => Datum::Bool(false),
    }
}

/// As [`overlaps`], where spans end after an interval.
fn overlaps_with_lengths(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let mut spans = a.to_vec();
    for end in [1, 3] {
        let Datum::Interval(length) = spans[end] else { continue };
        spans[end] = match &a[end - 1] {
            Datum::Null => Datum::Null,
            Datum::Time(from) => time_shifted(*from, length, false)?,
            Datum::TimestampTz(from) => add_to_instant(&ctx.time_zone, *from, length).map(tz)?,
            from => add_to_timestamp(stamp(from), length).map(ts)?,
        };
    }
    Ok(overlaps(&spans))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("overlaps", &[Time, Time, Time, Time], Bool, |_, a| Ok(overlaps(a))).on_null(),
    def("overlaps", &[Timestamp, Timestamp, Timestamp, Timestamp], Bool, |_, a| Ok(overlaps(a))).on_null(),
    def("overlaps", &[TimestampTz, TimestampTz, TimestampTz, TimestampTz], Bool, |_, a| Ok(overlaps(a)))
        .on_null(),
    def("overlaps", &[Time, Time, Time, Interval], Bool, overlaps_with_lengths).on_null(),
    def("overlaps", &[Time, Interval, Time, Time], Bool, overlaps_with_lengths).on_null(),
    def("overlaps", &[Time, Interval, Time, Interval], Bool, overlaps_with_lengths).on_null(),
    def("overlaps", &[Timestamp, Timestamp, Timestamp, Interval], Bool, overlaps_with_lengths).on_null(),
    def("overlaps", &[Timestamp, Interval, Timestamp, Timestamp], Bool, overlaps_with_lengths).on_null(),
    def("overlaps", &[Timestamp, Interval, Timestamp, Interval], Bool, overlaps_with_lengths).on_null(),
    def("overlaps", &[TimestampTz, TimestampTz, TimestampTz, Interval], Bool, overlaps_with_lengths)
        .on_null()
        .stable(),
    def("overlaps", &[TimestampTz, Interval, TimestampTz, TimestampTz], Bool, overlaps_with_lengths)
        .on_null()
        .stable(),
    def("overlaps", &[TimestampTz, Interval, TimestampTz, Interval], Bool, overlaps_with_lengths)
        .on_null()
        .stable(),
    def("timestamp", &[Date, Time], Timestamp, |_, a| date_plus_time(date(&a[0]), time(&a[1]))),
    def("now", &[], TimestampTz, |ctx, _| Ok(tz(ctx.now()))).stable(),
    def("transaction_timestamp", &[], TimestampTz, |ctx, _| Ok(tz(ctx.now()))).stable(),
    def("current_timestamp", &[], TimestampTz, |ctx, _| Ok(tz(ctx.now()))).stable(),
    def("statement_timestamp", &[], TimestampTz, |ctx, _| Ok(tz(ctx.statement_time()))).stable(),
    def("clock_timestamp", &[], TimestampTz, |ctx, _| Ok(tz(ctx.clock_timestamp()))).volatile(),
    def("timeofday", &[], super::Ty::Text, |ctx, _| {
        let to_char =
            super::lookup_function("to_char", &[crate::DataType::TimestampTz, crate::DataType::Text])?;
        to_char.call(ctx, &[tz(ctx.clock_timestamp()), Datum::from("Dy Mon DD HH24:MI:SS.US YYYY TZ")])
    })
    .volatile(),
    def("current_date", &[], Date, |ctx, _| Ok(Datum::Date(today(ctx) as i32))).stable(),
    def("localtimestamp", &[], Timestamp, |ctx, _| Ok(ts(ctx.time_zone.to_local(ctx.now())))).stable(),
    def("localtime", &[], Time, |ctx, _| Ok(Datum::Time(split(ctx.time_zone.to_local(ctx.now())).1)))
        .stable(),
    def("age", &[Timestamp, Timestamp], Interval, |ctx, a| age(ctx, stamp(&a[0]), stamp(&a[1]))),
    def("age", &[TimestampTz, TimestampTz], Interval, |ctx, a| {
        age(ctx, ctx.time_zone.to_local(stamp(&a[0])), ctx.time_zone.to_local(stamp(&a[1])))
    })
    .stable(),
    def("age", &[Timestamp], Interval, |ctx, a| age(ctx, today(ctx) * US_PER_DAY, stamp(&a[0]))).stable(),
    def("age", &[TimestampTz], Interval, |ctx, a| {
        age(ctx, today(ctx) * US_PER_DAY, ctx.time_zone.to_local(stamp(&a[0])))
    })
    .stable(),
    def("make_date", &[Int4, Int4, Int4], Date, make_date),
    def("make_time", &[Int4, Int4, Float8], Time, |_, a| {
        time_of(int(&a[0]), int(&a[1]), f8(&a[2])).map(Datum::Time)
    }),
    def("make_timestamp", &[Int4, Int4, Int4, Int4, Int4, Float8], Timestamp, |_, a| timestamp_of(a).map(ts)),
    def("make_timestamptz", &[Int4, Int4, Int4, Int4, Int4, Float8], TimestampTz, |ctx, a| {
        in_range(ctx.time_zone.to_utc(timestamp_of(a)?)).map(tz)
    })
    .stable(),
    def("make_timestamptz", &[Int4, Int4, Int4, Int4, Int4, Float8, Text], TimestampTz, |ctx, a| {
        let zone = zone_or_offset(ctx, text(&a[6]))?;
        in_range(zone.to_utc(timestamp_of(a)?)).map(tz)
    })
    .stable(),
    def("make_interval", &[], Interval, make_interval),
    def("make_interval", &[Int4], Interval, make_interval),
    def("make_interval", &[Int4, Int4], Interval, make_interval),
    def("make_interval", &[Int4, Int4, Int4], Interval, make_interval),
    def("make_interval", &[Int4, Int4, Int4, Int4], Interval, make_interval),
    def("make_interval", &[Int4, Int4, Int4, Int4, Int4], Interval, make_interval),
    def("make_interval", &[Int4, Int4, Int4, Int4, Int4, Int4], Interval, make_interval),
    def("make_interval", &[Int4, Int4, Int4, Int4, Int4, Int4, Float8], Interval, make_interval),
    def("to_timestamp", &[Float8], TimestampTz, to_timestamp),
    def("timezone", &[Text, TimestampTz], Timestamp, |ctx, a| {
        in_range(zone_named(ctx, text(&a[0]))?.to_local(stamp(&a[1]))).map(ts)
    }),
    def("timezone", &[Text, Timestamp], TimestampTz, |ctx, a| {
        in_range(zone_named(ctx, text(&a[0]))?.to_utc(stamp(&a[1]))).map(tz)
    }),
    def("timezone", &[Interval, TimestampTz], Timestamp, |_, a| at_offset(a, TimeZone::to_local).map(ts)),
    def("timezone", &[Interval, Timestamp], TimestampTz, |_, a| at_offset(a, TimeZone::to_utc).map(tz)),
    def("isfinite", &[Date], Bool, |_, a| {
        let d = date(&a[0]);
        Ok(Datum::Bool(d != i32::MIN && d != i32::MAX))
    }),
    def("isfinite", &[Timestamp], Bool, |_, a| Ok(Datum::Bool(!is_infinite(stamp(&a[0]))))),
    def("isfinite", &[TimestampTz], Bool, |_, a| Ok(Datum::Bool(!is_infinite(stamp(&a[0]))))),
    def("isfinite", &[Interval], Bool, |_, a| Ok(Datum::Bool(interval(&a[0]).is_finite()))),
    def("justify_days", &[Interval], Interval, |_, a| justified(interval(&a[0]), justify_days)),
    def("justify_hours", &[Interval], Interval, |_, a| justified(interval(&a[0]), justify_hours)),
    def("justify_interval", &[Interval], Interval, |_, a| justified(interval(&a[0]), justify)),
    def("date_bin", &[Interval, Timestamp, Timestamp], Timestamp, |_, a| {
        date_bin(interval(&a[0]), stamp(&a[1]), stamp(&a[2])).map(ts)
    }),
    def("date_bin", &[Interval, TimestampTz, TimestampTz], TimestampTz, |_, a| {
        date_bin(interval(&a[0]), stamp(&a[1]), stamp(&a[2])).map(tz)
    }),
    def("date", &[Timestamp], Date, |ctx, a| through_cast(ctx, a, &DataType::Timestamp, &DataType::Date)),
    def("date", &[TimestampTz], Date, |ctx, a| through_cast(ctx, a, &DataType::TimestampTz, &DataType::Date))
        .stable(),
];
