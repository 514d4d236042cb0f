//! Intervals from text: `1 year 2 mons -3 days 04:05:06`, `@ 1 hour ago`, `1-2`, ISO 8601 `P1Y2M3DT4H5M6S`.
//!
//! Fields are read from the right, so that a unit is known before its number.

use crate::error::{Result, SqlError};
use crate::format::datetime_in::is_keyword;
use crate::format::fields::{Clock, Fault, Field, Kind, cut, fraction, integer, small_integer};
use crate::formats::IntervalStyle;
use crate::interval::{DAYS_PER_MONTH, Interval, US_PER_DAY, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND};
use crate::postgres_version::PostgresVersion;
use crate::state::SqlState;
use crate::types::{IntervalField, IntervalFields};

/// `range` is the fields that the type names. They give a meaning to numbers without a unit.
pub(crate) fn parse_interval(
    text: &str,
    style: IntervalStyle,
    range: Option<IntervalFields>,
    version: PostgresVersion,
) -> Result<Interval> {
    let fields = cut(text, is_keyword);
    if let Ok([only]) = fields.as_deref()
        && matches!(only.text.as_str(), "infinity" | "+infinity" | "-infinity")
    {
        return Ok(Interval::infinity(!only.text.starts_with('-')));
    }
    let outcome = match fields.and_then(|fields| Sum::of_fields(&fields, style, range, version)) {
        Err(Fault::Syntax) => Sum::of_iso(text),
        read => read,
    };
    let sum = outcome.map_err(|fault| match fault {
        Fault::Field => SqlError::new(
            SqlState::INTERVAL_FIELD_OVERFLOW,
            format!("interval field value out of range: \"{text}\""),
        ),
        _ => SqlError::invalid_datetime("interval", text),
    })?;
    sum.finish().ok_or_else(|| SqlError::datetime_out_of_range("interval"))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// Of so many microseconds; fractions of it are microseconds.
    Time(i64),
    Days,
    /// Fractions of it are days.
    Weeks,
    Month,
    /// Of so many months; fractions of it are months.
    Months(i64),
    /// Units that an interval does not count by, such as `quarter`.
    Other,
}

/// Longer words count by their beginning.
const MAX_WORD: usize = 10;

fn unit(word: &str) -> Option<Unit> {
    Some(match &word[..word.len().min(MAX_WORD)] {
        "us" | "usec" | "usecs" | "usecond" | "useconds" | "microsecon" => Unit::Time(1),
        "ms" | "msec" | "msecs" | "msecond" | "mseconds" | "millisecon" => Unit::Time(1000),
        "s" | "sec" | "secs" | "second" | "seconds" => Unit::Time(US_PER_SECOND),
        "m" | "min" | "mins" | "minute" | "minutes" => Unit::Time(US_PER_MINUTE),
        "h" | "hr" | "hrs" | "hour" | "hours" => Unit::Time(US_PER_HOUR),
        "d" | "day" | "days" => Unit::Days,
        "w" | "week" | "weeks" => Unit::Weeks,
        "mon" | "mons" | "month" | "months" => Unit::Month,
        "y" | "yr" | "yrs" | "year" | "years" => Unit::Months(12),
        "dec" | "decs" | "decade" | "decades" => Unit::Months(120),
        "c" | "cent" | "century" | "centuries" => Unit::Months(1200),
        "mil" | "mils" | "millennium" | "millennia" => Unit::Months(12_000),
        "qtr" | "quarter" | "timezone" | "timezone_h" | "timezone_m" => Unit::Other,
        _ => return None,
    })
}

/// Seconds with their parts.
const SECONDS: u32 = 0b111;
/// What a time of day fills.
const CLOCK: u32 = 0b1_1111;

impl Unit {
    /// The fields that a number of this unit fills; each may come once.
    fn fills(self, has_fraction: bool) -> u32 {
        match self {
            Unit::Time(1) => 1,
            Unit::Time(1000) => 1 << 1,
            Unit::Time(US_PER_SECOND) if has_fraction => SECONDS,
            Unit::Time(US_PER_SECOND) => 1 << 2,
            Unit::Time(US_PER_MINUTE) => 1 << 3,
            Unit::Time(_) => 1 << 4,
            Unit::Days => 1 << 5,
            Unit::Weeks => 1 << 6,
            Unit::Month => 1 << 7,
            Unit::Months(12) => 1 << 8,
            Unit::Months(120) => 1 << 9,
            Unit::Months(1200) => 1 << 10,
            Unit::Months(_) => 1 << 11,
            Unit::Other => 0,
        }
    }
}

/// A number, whose parts have the same sign.
#[derive(Clone, Copy)]
struct Number {
    whole: i64,
    fraction: f64,
}

#[derive(Default)]
struct Sum {
    /// Kept apart from the months: each has the range of a field, and their sum that of the value.
    years: i64,
    months: i64,
    days: i64,
    us: i64,
    /// The fields that were filled.
    filled: u32,
}

impl Sum {
    fn add_us(&mut self, us: i64) -> Result<(), Fault> {
        self.us = self.us.checked_add(us).ok_or(Fault::Field)?;
        Ok(())
    }

    fn add_months(&mut self, n: i64, scale: i64) -> Result<(), Fault> {
        let months = n.checked_mul(scale).and_then(|m| m.checked_add(self.months)).ok_or(Fault::Field)?;
        self.months = i32::try_from(months).map_err(|_| Fault::Field)?.into();
        Ok(())
    }

    fn add_days(&mut self, n: i64, scale: i64) -> Result<(), Fault> {
        let days = n.checked_mul(scale).and_then(|d| d.checked_add(self.days)).ok_or(Fault::Field)?;
        self.days = i32::try_from(days).map_err(|_| Fault::Field)?.into();
        Ok(())
    }

    /// Adds a fraction of something `scale` microseconds long, rounded.
    fn add_fraction(&mut self, fraction: f64, scale: i64) -> Result<(), Fault> {
        let exact = fraction * scale as f64;
        let mut us = exact as i64;
        let rest = exact - us as f64;
        if rest > 0.5 {
            us += 1;
        } else if rest < -0.5 {
            us -= 1;
        }
        self.add_us(us)
    }

    fn add_fractional_days(&mut self, fraction: f64, scale: i64) -> Result<(), Fault> {
        let exact = fraction * scale as f64;
        self.add_days(exact as i64, 1)?;
        self.add_fraction(exact - (exact as i64) as f64, US_PER_DAY)
    }

    fn add(&mut self, n: Number, unit: Unit) -> Result<(), Fault> {
        match unit {
            Unit::Time(scale) => {
                self.add_us(n.whole.checked_mul(scale).ok_or(Fault::Field)?)?;
                self.add_fraction(n.fraction, scale)
            }
            Unit::Days => {
                self.add_days(n.whole, 1)?;
                self.add_fraction(n.fraction, US_PER_DAY)
            }
            Unit::Weeks => {
                self.add_days(n.whole, 7)?;
                self.add_fractional_days(n.fraction, 7)
            }
            Unit::Month => {
                self.add_months(n.whole, 1)?;
                self.add_fractional_days(n.fraction, DAYS_PER_MONTH)
            }
            Unit::Months(scale) => {
                let years = n.whole.checked_mul(scale / 12).and_then(|y| y.checked_add(self.years));
                self.years = years.filter(|y| i32::try_from(*y).is_ok()).ok_or(Fault::Field)?;
                self.add_months((n.fraction * scale as f64).round_ties_even() as i64, 1)
            }
            Unit::Other => Err(Fault::Syntax),
        }
    }

    fn finish(&self) -> Option<Interval> {
        let months = i32::try_from(self.years * 12 + self.months).ok()?;
        Some(Interval::new(months, i32::try_from(self.days).ok()?, self.us))
    }

    fn of_fields(
        fields: &[Field],
        style: IntervalStyle,
        range: Option<IntervalFields>,
        version: PostgresVersion,
    ) -> Result<Sum, Fault> {
        if version.is_18() && has_stray_word(fields) {
            return Err(Fault::Syntax);
        }
        let mut sum = Sum::default();
        let is_signed = |f: &Field| f.text.starts_with(['-', '+']);
        // The standard's `-1 2:00` is a day and two hours ago, unless another sign tells that it is PostgreSQL's form.
        let all_negative = style == IntervalStyle::SqlStandard
            && fields.first().is_some_and(|f| f.text.starts_with('-'))
            && !fields[1..].iter().any(is_signed);
        let mut wanted = range.map(|range| match range.last() {
            IntervalField::Year => Unit::Months(12),
            IntervalField::Month => Unit::Month,
            IntervalField::Day => Unit::Days,
            IntervalField::Hour => Unit::Time(US_PER_HOUR),
            IntervalField::Minute => Unit::Time(US_PER_MINUTE),
            IntervalField::Second => Unit::Time(US_PER_SECOND),
        });
        let clock = |text: &str| {
            let is_short =
                range.is_some_and(IntervalFields::begins_with_minutes) && text.matches(':').count() == 1;
            if is_short { clock(&format!("0:{text}")) } else { clock(text) }
        };
        let mut ago = false;
        for field in fields.iter().rev() {
            let text = field.text.as_str();
            let fills = match field.kind {
                Kind::Word | Kind::SignedWord => {
                    match text {
                        "ago" => (ago, wanted) = (true, Some(Unit::Other)),
                        "at" | "on" => {}
                        _ => wanted = Some(unit(text).ok_or(Fault::Syntax)?),
                    }
                    continue;
                }
                Kind::Time => {
                    let us = clock(text)?;
                    // What fractions of days have left before is overwritten, as in PostgreSQL.
                    sum.us = if all_negative { -us } else { us };
                    wanted = Some(Unit::Days);
                    CLOCK
                }
                Kind::Signed if text.contains(':') && clock(&text[1..]).is_ok() => {
                    let us = clock(&text[1..])?;
                    sum.us = if text.starts_with('-') { -us } else { us };
                    wanted = Some(Unit::Days);
                    CLOCK
                }
                Kind::Signed | Kind::Date | Kind::Number => sum.number(text, all_negative, &mut wanted)?,
            };
            if sum.filled & fills != 0 {
                return Err(Fault::Syntax);
            }
            sum.filled |= fills;
        }
        if sum.filled == 0 {
            return Err(Fault::Syntax);
        }
        if ago {
            if [sum.years, sum.months, sum.days].contains(&i32::MIN.into()) {
                return Err(Fault::Field);
            }
            (sum.years, sum.months, sum.days) = (-sum.years, -sum.months, -sum.days);
            sum.us = sum.us.checked_neg().ok_or(Fault::Field)?;
        }
        Ok(sum)
    }

    /// Adds a number of the unit that stands behind it; the last one counts seconds. Answers the fields that it fills.
    fn number(&mut self, text: &str, all_negative: bool, wanted: &mut Option<Unit>) -> Result<u32, Fault> {
        let unit = *wanted.get_or_insert(Unit::Time(US_PER_SECOND));
        let (whole, rest) = integer(text)?;
        let negative = text.starts_with('-');
        if let Some(months) = rest.strip_prefix('-') {
            // Years and months.
            let (months, rest) = small_integer(months)?;
            if !(0..12).contains(&months) {
                return Err(Fault::Field);
            }
            if !rest.is_empty() {
                return Err(Fault::Syntax);
            }
            *wanted = Some(Unit::Month);
            let months = if negative { -months } else { months };
            let total = whole.checked_mul(12).and_then(|y| y.checked_add(months)).ok_or(Fault::Field)?;
            self.add_months(if all_negative { -total.abs() } else { total }, 1)?;
            return Ok(Unit::Month.fills(false));
        }
        let part = if rest.is_empty() { 0.0 } else { fraction(rest)? };
        let mut n = Number { whole, fraction: if negative { -part } else { part } };
        if all_negative {
            n = Number { whole: -n.whole.abs(), fraction: -n.fraction.abs() };
        }
        self.add(n, unit)?;
        if unit == Unit::Time(US_PER_HOUR) {
            *wanted = Some(Unit::Days);
        }
        Ok(unit.fills(n.fraction != 0.0))
    }
}

/// `true` for a unit without a number, and for an `ago` that is not last. PostgreSQL 17 refuses both.
fn has_stray_word(fields: &[Field]) -> bool {
    let is_word = |field: &Field| matches!(field.kind, Kind::Word | Kind::SignedWord);
    fields.iter().enumerate().any(|(at, field)| match field.text.as_str() {
        "ago" => at + 1 < fields.len(),
        "at" | "on" => false,
        _ => is_word(field) && (at == 0 || is_word(&fields[at - 1])),
    })
}

/// A time of day of any number of hours, in microseconds.
fn clock(text: &str) -> Result<i64, Fault> {
    Clock::parse(text)?.total().ok_or(Fault::Field)
}

/// ISO 8601 with designators, `P1Y2M3DT4H5M6S`, or in its alternative form, `P0001-02-03T04:05:06`.
impl Sum {
    fn of_iso(text: &str) -> Result<Sum, Fault> {
        let mut rest = text.strip_prefix('P').filter(|r| !r.is_empty()).ok_or(Fault::Syntax)?;
        let mut sum = Sum::default();
        let (mut in_time, mut has_field) = (false, false);
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix('T') {
                (rest, in_time, has_field) = (after, true, false);
                continue;
            }
            let begin = rest;
            let (n, after) = iso_number(rest)?;
            let designator = after.chars().next();
            rest = after.get(designator.map_or(0, char::len_utf8)..).unwrap_or("");
            let unit = match (designator, in_time) {
                (Some('Y'), false) => Unit::Months(12),
                (Some('M'), false) => Unit::Month,
                (Some('W'), false) => Unit::Weeks,
                (Some('D'), false) => Unit::Days,
                (Some('H'), true) => Unit::Time(US_PER_HOUR),
                (Some('M'), true) => Unit::Time(US_PER_MINUTE),
                (Some('S'), true) => Unit::Time(US_PER_SECOND),
                (None | Some('-' | 'T'), false) if !has_field => {
                    rest = sum.iso_date(n, begin, after)?;
                    continue;
                }
                (None | Some(':'), true) if !has_field => {
                    rest = sum.iso_time(n, begin, after)?;
                    continue;
                }
                _ => return Err(Fault::Syntax),
            };
            sum.add(n, unit)?;
            has_field = true;
        }
        Ok(sum)
    }

    /// `0001-02-03` or `00010203`, of which the first number is read. Answers what follows.
    fn iso_date<'a>(&mut self, first: Number, begin: &str, after: &'a str) -> Result<&'a str, Fault> {
        let digits = begin.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
        if !after.starts_with('-') && digits == 8 {
            let n = first.whole;
            self.add_months(n / 10_000, 12)?;
            self.add_months(n / 100 % 100, 1)?;
            self.add_days(n % 100, 1)?;
            self.add_fraction(first.fraction, US_PER_DAY)?;
            return Ok(after);
        }
        self.add(first, Unit::Months(12))?;
        let mut rest = after;
        for unit in [Unit::Month, Unit::Days] {
            let Some(next) = rest.strip_prefix('-') else { break };
            let (n, after) = iso_number(next)?;
            self.add(n, unit)?;
            rest = after;
        }
        if rest.is_empty() || rest.starts_with('T') { Ok(rest) } else { Err(Fault::Syntax) }
    }

    /// `04:05:06` or `040506`.
    fn iso_time<'a>(&mut self, first: Number, begin: &str, after: &'a str) -> Result<&'a str, Fault> {
        let digits = begin.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
        if after.is_empty() && digits == 6 {
            let n = first.whole;
            for (part, scale) in
                [(n / 10_000, US_PER_HOUR), (n / 100 % 100, US_PER_MINUTE), (n % 100, US_PER_SECOND)]
            {
                self.add_us(part.checked_mul(scale).ok_or(Fault::Field)?)?;
            }
            self.add_fraction(first.fraction, US_PER_SECOND)?;
            return Ok(after);
        }
        self.add(first, Unit::Time(US_PER_HOUR))?;
        let mut rest = after;
        for scale in [US_PER_MINUTE, US_PER_SECOND] {
            let Some(next) = rest.strip_prefix(':') else { break };
            let (n, after) = iso_number(next)?;
            self.add(n, Unit::Time(scale))?;
            rest = after;
        }
        if rest.is_empty() { Ok(rest) } else { Err(Fault::Syntax) }
    }
}

/// A number as C's `strtod` reads it, exponent included.
fn iso_number(text: &str) -> Result<(Number, &str), Fault> {
    let digits =
        |from: usize| from + text.as_bytes()[from..].iter().take_while(|b| b.is_ascii_digit()).count();
    let signed = usize::from(text.starts_with('-'));
    let mut end = digits(signed);
    if text[end..].starts_with('.') {
        end = digits(end + 1);
    }
    if !text[signed..end].bytes().any(|b| b.is_ascii_digit()) {
        return Err(Fault::Syntax);
    }
    if let Some(exponent) = text[end..].strip_prefix(['e', 'E']) {
        let sign = usize::from(exponent.starts_with(['-', '+']));
        if exponent[sign..].starts_with(|c: char| c.is_ascii_digit()) {
            end = digits(end + 1 + sign);
        }
    }
    let value: f64 = text[..end].parse().map_err(|_| Fault::Syntax)?;
    if value.abs() > 1e15 {
        return Err(Fault::Field);
    }
    Ok((Number { whole: value.trunc() as i64, fraction: value - value.trunc() }, &text[end..]))
}
