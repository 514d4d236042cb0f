//! Intervals as text, in every `IntervalStyle`.

use bytes::BufMut;

use crate::format::datetime_out::{two, write_fraction};
use crate::format::number::write_i64;
use crate::formats::IntervalStyle;
use crate::interval::{Interval, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND};

/// An interval in the units that people count by. All parts of a month share its sign, and so do those of a day.
struct Parts {
    years: i64,
    months: i64,
    days: i64,
    hours: i64,
    minutes: i64,
    /// Seconds in microseconds.
    us: i64,
}

impl Parts {
    fn of(interval: &Interval) -> Parts {
        Parts {
            years: i64::from(interval.months / 12),
            months: i64::from(interval.months % 12),
            days: i64::from(interval.days),
            hours: interval.us / US_PER_HOUR,
            minutes: interval.us / US_PER_MINUTE % 60,
            us: interval.us % US_PER_MINUTE,
        }
    }
}

pub(super) fn write_interval<B: BufMut>(interval: &Interval, style: IntervalStyle, out: &mut B) {
    if !interval.is_finite() {
        return out.put_slice(if interval.us > 0 { b"infinity".as_slice() } else { b"-infinity" });
    }
    match style {
        IntervalStyle::Postgres => write_postgres(interval, out),
        IntervalStyle::PostgresVerbose => write_verbose(&Parts::of(interval), out),
        IntervalStyle::SqlStandard => write_standard(interval, out),
        IntervalStyle::Iso8601 => write_iso(&Parts::of(interval), out),
    }
}

fn write_postgres<B: BufMut>(interval: &Interval, out: &mut B) {
    let (mut zero, mut before) = (true, false);
    let mut part = |value: i64, unit: &[u8], out: &mut B| {
        if value == 0 {
            return;
        }
        if !zero {
            out.put_u8(b' ');
        }
        if before && value > 0 {
            out.put_u8(b'+');
        }
        write_i64(value, out);
        out.put_u8(b' ');
        out.put_slice(unit);
        if value != 1 {
            out.put_u8(b's');
        }
        before = value < 0;
        zero = false;
    };
    part(i64::from(interval.months / 12), b"year", out);
    part(i64::from(interval.months % 12), b"mon", out);
    part(i64::from(interval.days), b"day", out);
    if !zero && interval.us == 0 {
        return;
    }
    if !zero {
        out.put_u8(b' ');
    }
    if interval.us < 0 {
        out.put_u8(b'-');
    } else if before {
        out.put_u8(b'+');
    }
    write_clock(interval.us.unsigned_abs(), 2, out);
}

/// Writes `h:mm:ss[.f]`, the hours with at least so many digits.
fn write_clock<B: BufMut>(us: u64, hour_digits: usize, out: &mut B) {
    let hours = us / US_PER_HOUR as u64;
    if hours < 100 && hour_digits == 2 {
        two(hours as i64, out);
    } else {
        write_i64(hours as i64, out);
    }
    out.put_u8(b':');
    two((us / US_PER_MINUTE as u64 % 60) as i64, out);
    out.put_u8(b':');
    two((us / US_PER_SECOND as u64 % 60) as i64, out);
    write_fraction((us % US_PER_SECOND as u64) as i64, out);
}

/// Writes seconds without padding.
fn write_seconds<B: BufMut>(us: i64, out: &mut B) {
    write_i64(us.abs() / US_PER_SECOND, out);
    write_fraction(us.abs() % US_PER_SECOND, out);
}

fn write_verbose<B: BufMut>(parts: &Parts, out: &mut B) {
    out.put_u8(b'@');
    // The first part decides whether the whole lies in the past.
    let mut ago: Option<bool> = None;
    let mut part = |value: i64, unit: &[u8], one: i64, shown: &dyn Fn(i64, &mut B), out: &mut B| {
        if value == 0 {
            return;
        }
        out.put_u8(b' ');
        let against = (value < 0) != *ago.get_or_insert(value < 0);
        if against {
            out.put_u8(b'-');
        }
        shown(value.abs(), out);
        out.put_u8(b' ');
        out.put_slice(unit);
        // `-1 hours`, but `-1 sec`.
        if value.abs() != one || against && one == 1 {
            out.put_u8(b's');
        }
    };
    let whole: &dyn Fn(i64, &mut B) = &|v, out| write_i64(v, out);
    for (value, unit) in [
        (parts.years, "year"),
        (parts.months, "mon"),
        (parts.days, "day"),
        (parts.hours, "hour"),
        (parts.minutes, "min"),
    ] {
        part(value, unit.as_bytes(), 1, whole, out);
    }
    part(parts.us, b"sec", US_PER_SECOND, &|v, out| write_seconds(v, out), out);
    match ago {
        None => out.put_slice(b" 0"),
        Some(true) => out.put_slice(b" ago"),
        Some(false) => {}
    }
}

fn write_standard<B: BufMut>(interval: &Interval, out: &mut B) {
    let Interval { months, days, us } = *interval;
    let (has_months, has_days, has_time) = (months != 0, days != 0, us != 0);
    if !has_months && !has_days && !has_time {
        return out.put_u8(b'0');
    }
    let negative = months < 0 || days < 0 || us < 0;
    let positive = months > 0 || days > 0 || us > 0;
    let (years, rest) = (i64::from(months / 12).abs(), i64::from(months % 12).abs());
    if (negative && positive) || (has_months && (has_days || has_time)) {
        // The standard knows no such interval; signs tell the parts apart.
        let sign = |is_negative: bool| if is_negative { b'-' } else { b'+' };
        out.put_u8(sign(months < 0));
        write_i64(years, out);
        out.put_u8(b'-');
        write_i64(rest, out);
        out.put_u8(b' ');
        out.put_u8(sign(days < 0));
        write_i64(i64::from(days).abs(), out);
        out.put_u8(b' ');
        out.put_u8(sign(us < 0));
        return write_clock(us.unsigned_abs(), 1, out);
    }
    if negative {
        out.put_u8(b'-');
    }
    if has_months {
        write_i64(years, out);
        out.put_u8(b'-');
        return write_i64(rest, out);
    }
    if has_days {
        write_i64(i64::from(days).abs(), out);
        out.put_u8(b' ');
    }
    write_clock(us.unsigned_abs(), 1, out);
}

fn write_iso<B: BufMut>(parts: &Parts, out: &mut B) {
    let part = |value: i64, unit: u8, out: &mut B| {
        if value != 0 {
            write_i64(value, out);
            out.put_u8(unit);
        }
    };
    let has_time = parts.hours != 0 || parts.minutes != 0 || parts.us != 0;
    if !has_time && parts.years == 0 && parts.months == 0 && parts.days == 0 {
        return out.put_slice(b"PT0S");
    }
    out.put_u8(b'P');
    part(parts.years, b'Y', out);
    part(parts.months, b'M', out);
    part(parts.days, b'D', out);
    if !has_time {
        return;
    }
    out.put_u8(b'T');
    part(parts.hours, b'H', out);
    part(parts.minutes, b'M', out);
    if parts.us != 0 {
        if parts.us < 0 {
            out.put_u8(b'-');
        }
        write_seconds(parts.us, out);
        out.put_u8(b'S');
    }
}
