//! `to_date` and `to_timestamp`: dates read by a template.

use crate::calendar::{
    US_PER_DAY, US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND, check_date, check_timestamp, civil, days,
    days_in_month, iso_week_start,
};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::text;
use crate::func::picture::{DAYS, Field, MONTHS, Node, ROMAN, is_blank, parse};
use crate::func::registry::Ty::{Date, Text, TimestampTz};
use crate::func::registry::{FunctionDef, def};
use crate::state::SqlState;
use crate::timezone::TimeZone;

/// The largest offset of a zone, in hours.
const MAX_ZONE_HOURS: i64 = 15;

/// A calendar that fields count by. A template can't mix them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Calendar {
    Gregorian,
    /// Years and weeks of ISO 8601.
    IsoWeek,
}

/// What has been read. As in PostgreSQL 0 is the same as nothing.
#[derive(Default)]
struct Read {
    calendar: Option<Calendar>,
    year: i64,
    /// The digits that the year's pattern stands for.
    year_digits: u32,
    century: i64,
    before_christ: i64,
    month: i64,
    day: i64,
    day_of_year: i64,
    /// Sunday is 1.
    weekday: i64,
    week: i64,
    week_of_month: i64,
    julian: i64,
    hour: i64,
    twelve: bool,
    afternoon: i64,
    minute: i64,
    second: i64,
    second_of_day: i64,
    millisecond: i64,
    microsecond: i64,
    /// The digits that `FF1` to `FF6` round to.
    precision: Option<u32>,
    /// `-1` or `1` once a part of the zone was read.
    zone_sign: i64,
    zone_hours: i64,
    zone_minutes: i64,
    /// The zone of an abbreviation.
    named_zone: Option<TimeZone>,
}

struct Reader<'a> {
    /// Knows the abbreviations of zones; `None` where only offsets are read.
    ctx: Option<&'a EvalContext>,
    rest: &'a str,
    /// `FX` was read.
    exact: bool,
    /// The source must follow the template to the letter, as the SQL standard wants it.
    is_standard: bool,
    /// Blanks of the source that no part of the template has asked for yet.
    skipped: i64,
    /// What was skipped last.
    last: Option<char>,
    read: Read,
}

fn invalid(value: &str, pattern: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_DATETIME_FORMAT, format!("invalid value \"{value}\" for \"{pattern}\""))
}

const FILL_HINT: &str = "If your source string is not fixed-width, try using the \"FM\" modifier.";

/// Whether a field reads digits, so that a number before it has to end where its width does.
fn is_number(field: Field) -> bool {
    !matches!(
        field,
        Field::Era(..)
            | Field::Meridiem(..)
            | Field::MonthName(_)
            | Field::MonthShort(_)
            | Field::RomanMonth(_)
            | Field::DayName(_)
            | Field::DayShort(_)
            | Field::ZoneName(_)
            | Field::ZoneOffset
            | Field::ZoneHours
            | Field::Exact
    )
}

fn calendar_of(field: Field) -> Option<Calendar> {
    match field {
        Field::IsoYear(_) | Field::IsoWeek | Field::IsoDayOfYear | Field::IsoDayOfWeek => {
            Some(Calendar::IsoWeek)
        }
        Field::Year(_)
        | Field::YearComma
        | Field::MonthName(_)
        | Field::MonthShort(_)
        | Field::Month
        | Field::RomanMonth(_)
        | Field::Day
        | Field::DayOfYear
        | Field::DayOfWeek
        | Field::WeekOfYear
        | Field::WeekOfMonth => Some(Calendar::Gregorian),
        _ => None,
    }
}

/// A field of the template with what decides how it is read.
#[derive(Clone, Copy)]
struct Pattern<'a> {
    name: &'a str,
    /// A number may be longer than the pattern.
    open: bool,
}

/// Keeps a value; a second one of the same kind has to be the same.
fn set(kept: &mut i64, value: i64, pattern: Pattern<'_>) -> Result<()> {
    if *kept != 0 && *kept != value {
        let message = format!("conflicting values for \"{}\" field in formatting string", pattern.name);
        return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
            .with_detail("This value contradicts a previous setting for the same field type."));
    }
    *kept = value;
    Ok(())
}

impl Reader<'_> {
    fn skip_blanks(&mut self) {
        while let Some(c) = self.rest.chars().next().filter(|c| is_blank(*c)) {
            self.pass(c);
            self.skipped += 1;
        }
    }

    fn pass(&mut self, c: char) {
        self.last = Some(c);
        self.rest = &self.rest[c.len_utf8()..];
    }

    fn pass_any(&mut self) {
        if let Some(c) = self.rest.chars().next() {
            self.pass(c);
        }
    }

    /// Reads a number; answers how many characters it took with the blanks before it.
    fn number(&mut self, width: usize, pattern: Pattern<'_>) -> Result<(i64, usize)> {
        let begin = self.rest.len();
        let text = self.rest.trim_start_matches(is_blank);
        let within = if pattern.open {
            text
        } else {
            let end = text.char_indices().nth(width).map_or(text.len(), |(at, _)| at);
            &text[..end]
        };
        // Blanks may come before the sign within the width, too.
        let unsigned = within.strip_prefix(['-', '+']).unwrap_or(within);
        let digits = unsigned.bytes().take_while(u8::is_ascii_digit).count();
        let len = if digits == 0 { 0 } else { within.len() - unsigned.len() + digits };
        if !pattern.open {
            let remain = within.chars().count();
            let problem = if remain < width {
                let message = format!("source string too short for \"{}\" formatting field", pattern.name);
                Some((message, format!("Field requires {width} characters, but only {remain} remain.")))
            } else if len > 0 && len < width {
                let detail = format!("Field requires {width} characters, but only {len} could be parsed.");
                Some((invalid(within, pattern.name).message.to_string(), detail))
            } else {
                None
            };
            if let Some((message, detail)) = problem {
                return Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
                    .with_detail(detail)
                    .with_hint(FILL_HINT));
            }
        }
        if len == 0 {
            let found: String = text.chars().take(width).collect();
            return Err(invalid(&found, pattern.name).with_detail("Value must be an integer."));
        }
        self.rest = &text[len..];
        let value = within[..len].parse::<i32>().map_err(|_| {
            SqlError::new(
                SqlState::DATETIME_FIELD_OVERFLOW,
                format!("value for \"{}\" in source string is out of range", pattern.name),
            )
            .with_detail(format!("Value must be in the range {} to {}.", i32::MIN, i32::MAX))
        })?;
        Ok((i64::from(value), begin - self.rest.len()))
    }

    /// Reads one of the names, or of their first three letters where `short`.
    fn name(&mut self, names: &[&str], short: bool, pattern: Pattern<'_>) -> Result<i64> {
        let starts = |name: &str| {
            self.rest.len() >= name.len()
                && self.rest.as_bytes()[..name.len()].eq_ignore_ascii_case(name.as_bytes())
        };
        // The longest match counts: VIII before VII before V.
        let found = names
            .iter()
            .enumerate()
            .map(|(i, name)| (i, if short { &name[..3] } else { *name }))
            .filter(|(_, name)| starts(name))
            .max_by_key(|(_, name)| name.len());
        match found {
            Some((i, name)) => {
                self.rest = &self.rest[name.len()..];
                Ok(i as i64)
            }
            None => {
                let word: String = self.rest.chars().take_while(|c| !is_blank(*c)).collect();
                Err(invalid(&word, pattern.name)
                    .with_detail("The given value did not match any of the allowed values for this field."))
            }
        }
    }

    /// Digits behind the point, scaled to `places`.
    fn fraction(&mut self, digits: usize, places: usize, pattern: Pattern<'_>) -> Result<i64> {
        let (value, taken) = self.number(digits, pattern)?;
        Ok(value * 10i64.pow(places.saturating_sub(taken) as u32))
    }

    /// A year of fewer than four digits is the one nearest to 2020 that ends in them.
    fn year(&mut self, digits: u32, pattern: Pattern<'_>) -> Result<()> {
        let (value, taken) = self.number(digits as usize, pattern)?;
        let year = match value {
            v if digits == 4 || taken >= 4 => v,
            v if v < 70 => v + 2000,
            v if v < 100 => v + 1900,
            v if v < 520 => v + 2000,
            v if v < 1000 => v + 1000,
            v => v,
        };
        set(&mut self.read.year, year, pattern)?;
        self.read.year_digits = digits;
        Ok(())
    }

    fn year_with_comma(&mut self, pattern: Pattern<'_>) -> Result<()> {
        let bad = || SqlError::new(SqlState::INVALID_DATETIME_FORMAT, "invalid input string for \"Y,YYY\"");
        let text = self.rest.trim_start_matches(is_blank);
        let (thousands, rest) = text.split_once(',').ok_or_else(bad)?;
        let rest = rest.trim_start_matches(is_blank);
        let digits = rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
        let thousands: i32 = thousands.parse().map_err(|_| bad())?;
        let years: i64 = rest[..digits].parse().map_err(|_| bad())?;
        self.rest = &rest[digits..];
        set(&mut self.read.year, i64::from(thousands) * 1000 + years, pattern)?;
        self.read.year_digits = 4;
        Ok(())
    }

    /// Reads a number into a place of [`Read`].
    fn keep(&mut self, width: usize, pattern: Pattern<'_>, place: fn(&mut Read) -> &mut i64) -> Result<()> {
        let (value, _) = self.number(width, pattern)?;
        set(place(&mut self.read), value, pattern)
    }

    fn field(&mut self, field: Field, p: Pattern<'_>) -> Result<()> {
        match field {
            Field::Exact => self.exact = true,
            Field::Hour12 => {
                self.keep(2, p, |r| &mut r.hour)?;
                self.read.twelve = true;
            }
            Field::Hour24 => self.keep(2, p, |r| &mut r.hour)?,
            Field::Minute => self.keep(2, p, |r| &mut r.minute)?,
            Field::Second => self.keep(2, p, |r| &mut r.second)?,
            Field::SecondOfDay => self.keep(p.name.len(), p, |r| &mut r.second_of_day)?,
            Field::Millisecond => {
                let value = self.fraction(3, 3, p)?;
                set(&mut self.read.millisecond, value, p)?;
            }
            Field::Microsecond => {
                let value = self.fraction(6, 6, p)?;
                set(&mut self.read.microsecond, value, p)?;
            }
            Field::Fraction(n) => {
                self.read.precision = Some(n);
                let value = self.fraction(n as usize, 6, p)?;
                set(&mut self.read.microsecond, value, p)?;
            }
            Field::Meridiem(_, points) => {
                let names: &[&str] = if points { &["A.M.", "P.M."] } else { &["AM", "PM"] };
                let value = self.name(names, false, p)?;
                set(&mut self.read.afternoon, value, p)?;
                self.read.twelve = true;
            }
            Field::Era(_, points) => {
                let names: &[&str] = if points { &["A.D.", "B.C."] } else { &["AD", "BC"] };
                let value = self.name(names, false, p)?;
                set(&mut self.read.before_christ, value, p)?;
            }
            Field::Year(n) | Field::IsoYear(n) => self.year(n, p)?,
            Field::YearComma => self.year_with_comma(p)?,
            Field::Century => self.keep(2, p, |r| &mut r.century)?,
            Field::MonthName(_) | Field::MonthShort(_) | Field::RomanMonth(_) => {
                let names = if matches!(field, Field::RomanMonth(_)) { &ROMAN } else { &MONTHS };
                let month = self.name(names, matches!(field, Field::MonthShort(_)), p)? + 1;
                set(&mut self.read.month, month, p)?;
            }
            Field::Month => self.keep(2, p, |r| &mut r.month)?,
            Field::DayName(_) | Field::DayShort(_) => {
                let day = self.name(&DAYS, matches!(field, Field::DayShort(_)), p)? + 1;
                set(&mut self.read.weekday, day, p)?;
            }
            Field::Day => self.keep(2, p, |r| &mut r.day)?,
            Field::DayOfYear | Field::IsoDayOfYear => self.keep(3, p, |r| &mut r.day_of_year)?,
            Field::DayOfWeek => self.keep(1, p, |r| &mut r.weekday)?,
            Field::IsoDayOfWeek => {
                let (day, _) = self.number(1, p)?;
                // Monday is 1 there.
                set(&mut self.read.weekday, if day >= 7 { 1 } else { day + 1 }, p)?;
            }
            Field::WeekOfMonth => self.keep(1, p, |r| &mut r.week_of_month)?,
            Field::WeekOfYear | Field::IsoWeek => self.keep(2, p, |r| &mut r.week)?,
            Field::Julian => self.keep(1, p, |r| &mut r.julian)?,
            // A quarter is no date.
            Field::Quarter => drop(self.number(1, p)?),
            Field::ZoneHours => {
                self.read.zone_sign = match self.rest.chars().next() {
                    Some(c @ ('+' | '-' | ' ')) => {
                        self.pass(c);
                        if c == '-' { -1 } else { 1 }
                    }
                    // The sign was taken for a separator.
                    _ if self.skipped > 0 && self.last == Some('-') => -1,
                    _ => 1,
                };
                self.keep(2, p, |r| &mut r.zone_hours)?;
            }
            Field::ZoneMinutes => {
                if self.read.zone_sign == 0 {
                    self.read.zone_sign = 1;
                }
                self.keep(2, p, |r| &mut r.zone_minutes)?;
            }
            Field::ZoneName(_) if self.rest.starts_with(|c: char| c.is_ascii_alphabetic()) => {
                self.abbreviation(p)?;
            }
            Field::ZoneName(_) | Field::ZoneOffset => {
                self.field(Field::ZoneHours, p)?;
                if self.rest.starts_with(':') {
                    self.pass(':');
                    self.field(Field::ZoneMinutes, p)?;
                }
            }
        }
        Ok(())
    }

    /// Reads the longest abbreviation of a zone that the rest begins with.
    fn abbreviation(&mut self, p: Pattern<'_>) -> Result<()> {
        const LETTERS_MAX: usize = 10;
        let (rest, ctx) = (self.rest, self.ctx);
        let letters = rest.bytes().take(LETTERS_MAX).take_while(u8::is_ascii_alphabetic).count();
        let known = |length: usize| Some((length, ctx?.abbreviation(&rest[..length].to_ascii_lowercase())?));
        let Some((length, zone)) = (1..=letters).rev().find_map(known) else {
            return Err(mismatch(format!("invalid value \"{rest}\" for \"{}\"", p.name))
                .with_detail("Time zone abbreviation is not recognized."));
        };
        rest[..length].chars().for_each(|c| self.pass(c));
        (self.read.named_zone, self.read.zone_sign) = (Some(zone), 0);
        Ok(())
    }

    fn run(mut self, template: &str) -> Result<Read> {
        let nodes = parse(template);
        for (i, node) in nodes.iter().enumerate() {
            if self.rest.is_empty() {
                if self.is_standard {
                    return Err(mismatch("input string is too short for datetime format".to_owned()));
                }
                break;
            }
            let is_field = matches!(node, Node::Field { field, .. } if *field != Field::Exact);
            if !self.exact && (is_field || i == 0 && !matches!(node, Node::Field { .. })) {
                self.skip_blanks();
            }
            match node {
                Node::Space(c) | Node::Separator(c) | Node::Literal(c) if self.is_standard => {
                    if !self.rest.starts_with(*c) {
                        return Err(mismatch(format!("unmatched format character \"{c}\"")));
                    }
                    self.pass(*c);
                }
                Node::Space(_) | Node::Separator(_) if self.exact => self.pass_any(),
                Node::Space(_) | Node::Separator(_) => {
                    // One blank or separator, if there is one.
                    self.skipped -= 1;
                    let next = self.rest.chars().next();
                    if let Some(c) = next.filter(|c| is_blank(*c) || c.is_ascii_punctuation()) {
                        self.pass(c);
                        self.skipped += 1;
                    }
                }
                // Any character stands for another, unless blanks were skipped in its place.
                Node::Literal(_) if !self.exact && self.skipped > 0 => self.skipped -= 1,
                Node::Literal(_) => self.pass_any(),
                Node::Field { field, pattern, fill, ordinal, .. } => {
                    self.agree_on_calendar(*field)?;
                    let next_is_digit = match nodes.get(i + 1) {
                        Some(Node::Field { field, .. }) => is_number(*field),
                        Some(Node::Literal(c)) => c.is_ascii_digit(),
                        _ => false,
                    };
                    let open = *fill || ordinal.is_some() || !next_is_digit;
                    self.field(*field, Pattern { name: pattern, open })?;
                    if ordinal.is_some() && is_number(*field) {
                        self.pass_any();
                        self.pass_any();
                    }
                    if !self.exact {
                        self.skipped = 0;
                        self.skip_blanks();
                    }
                }
            }
        }
        if self.is_standard && !self.rest.chars().all(is_blank) {
            return Err(mismatch(
                "trailing characters remain in input string after datetime format".to_owned(),
            ));
        }
        Ok(self.read)
    }

    fn agree_on_calendar(&mut self, field: Field) -> Result<()> {
        let Some(calendar) = calendar_of(field) else { return Ok(()) };
        if *self.read.calendar.get_or_insert(calendar) != calendar {
            return Err(SqlError::new(
                SqlState::INVALID_DATETIME_FORMAT,
                "invalid combination of date conventions",
            )
            .with_hint("Do not mix Gregorian and ISO week date conventions in a formatting template."));
        }
        Ok(())
    }
}

impl Read {
    /// The year, 0 being 1 BC, and whether the source named one.
    fn shown_year(&self) -> (i64, bool) {
        let bc = self.before_christ != 0;
        let century = if bc { -self.century } else { self.century };
        if self.year == 0 {
            return match century {
                0 => (0, false),
                c if c > 0 => ((c - 1) * 100 + 1, true),
                c => (c * 100 + 1, true),
            };
        }
        if century != 0 && self.year_digits <= 2 {
            // The last two digits of a year within the century, which ends with its round year.
            let year = match (self.year % 100, century > 0) {
                (0, true) => century * 100,
                (0, false) => century * 100 + 1,
                (y, true) => (century - 1) * 100 + y,
                (y, false) => (century + 1) * 100 - y + 1,
            };
            return (year, true);
        }
        let year = if bc { -self.year } else { self.year };
        (if year < 0 { year + 1 } else { year }, true)
    }

    fn day(&self, input: &str) -> Result<i64> {
        let out_of_range = || SqlError::datetime_field_out_of_range(input);
        let (mut year, mut has_year) = self.shown_year();
        let (mut month, mut day) = (1, 1);
        let (mut has_month, mut has_day) = (false, false);
        let mut whole = |days: i64| {
            let c = civil(days);
            (year, month, day) = (c.year, c.month, c.day);
            (has_year, has_month, has_day) = (true, true, true);
        };
        let mut day_of_year = self.day_of_year;
        let mut year_of_week = self.shown_year().0;
        if self.julian != 0 {
            whole(self.julian - 2_451_545);
            year_of_week = civil(self.julian - 2_451_545).year;
        }
        if self.week != 0 {
            if self.calendar == Some(Calendar::IsoWeek) {
                // Sunday ends the week.
                let from_monday = match self.weekday {
                    0 => 0,
                    1 => 6,
                    d => d - 2,
                };
                whole(iso_week_start(year_of_week, self.week) + from_monday);
            } else {
                day_of_year = (self.week - 1) * 7 + 1;
            }
        }
        let of_month = if self.week_of_month != 0 { (self.week_of_month - 1) * 7 + 1 } else { self.day };
        if of_month != 0 {
            (day, has_day) = (of_month, true);
        }
        if self.month != 0 {
            (month, has_month) = (self.month, true);
        }
        if day_of_year != 0 && (month <= 1 || day <= 1) {
            if year == 0 && self.before_christ == 0 {
                return Err(SqlError::new(
                    SqlState::INVALID_DATETIME_FORMAT,
                    "cannot calculate day of year without year information",
                ));
            }
            if self.calendar == Some(Calendar::IsoWeek) {
                let c = civil(iso_week_start(year, 1) + day_of_year - 1);
                (year, month, day) = (c.year, c.month, c.day);
                has_year = true;
            } else {
                let (mut found, mut left) = (1, day_of_year);
                while found <= 12 && left > days_in_month(year, found) {
                    left -= days_in_month(year, found);
                    found += 1;
                }
                month = if month <= 1 { found } else { month };
                day = if day <= 1 { left } else { day };
            }
            (has_month, has_day) = (true, true);
        }
        let valid = (!has_month || (1..=12).contains(&month)) && (!has_day || (1..=31).contains(&day));
        if !valid || has_year && has_month && has_day && day > days_in_month(year, month) {
            return Err(out_of_range());
        }
        Ok(days(year, month, day))
    }

    fn time(&self, input: &str) -> Result<i64> {
        let s = self.second_of_day;
        let or = |value: i64, other: i64| if value == 0 { other } else { value };
        let mut hour = or(self.hour, s / 3600);
        let (minute, second) = (or(self.minute, s % 3600 / 60), or(self.second, s % 60));
        if self.twelve {
            if !(1..=12).contains(&hour) {
                return Err(SqlError::new(
                    SqlState::INVALID_DATETIME_FORMAT,
                    format!("hour \"{hour}\" is invalid for the 12-hour clock"),
                )
                .with_hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + if self.afternoon != 0 { 12 } else { 0 };
        }
        let us = self.millisecond * 1000 + self.microsecond;
        let valid = (0..24).contains(&hour)
            && (0..60).contains(&minute)
            && (0..60).contains(&second)
            && (0..US_PER_SECOND).contains(&us);
        if !valid {
            return Err(SqlError::datetime_field_out_of_range(input));
        }
        Ok(hour * US_PER_HOUR + minute * US_PER_MINUTE + second * US_PER_SECOND + us)
    }

    /// Microseconds east of Greenwich, where the source names a zone.
    fn zone(&self, input: &str) -> Result<Option<i64>> {
        if self.zone_sign == 0 {
            return Ok(None);
        }
        if !(0..=MAX_ZONE_HOURS).contains(&self.zone_hours) || !(0..60).contains(&self.zone_minutes) {
            return Err(SqlError::new(
                SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{input}\""),
            ));
        }
        Ok(Some(self.zone_sign * (self.zone_hours * US_PER_HOUR + self.zone_minutes * US_PER_MINUTE)))
    }
}

/// Day, time of day and zone of a text.
fn read(ctx: &EvalContext, input: &str, template: &str) -> Result<(Read, i64, i64, Option<i64>)> {
    let reader = Reader {
        ctx: Some(ctx),
        rest: input,
        exact: false,
        is_standard: false,
        skipped: 0,
        last: None,
        read: Read::default(),
    };
    let read = reader.run(template)?;
    let time = read.time(input)?;
    let day = read.day(input)?;
    let zone = read.zone(input)?;
    Ok((read, day, time, zone))
}

fn mismatch(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_DATETIME_FORMAT, message)
}

/// Day, time of day and zone of a text that follows its template to the letter, as far as the template names them.
/// The abbreviations of zones are the default ones, so that the result depends on no setting.
pub(crate) fn read_exactly(input: &str, template: &str, reads_zone_names: bool) -> Result<[Option<i64>; 3]> {
    use Field as F;
    let (mut has_day, mut has_time, mut ctx) = (false, false, None);
    for node in parse(template) {
        match node {
            Node::Field { field: F::ZoneName(_), .. } => ctx = reads_zone_names.then(EvalContext::default),
            Node::Field { field: F::ZoneHours | F::ZoneMinutes | F::ZoneOffset | F::Exact, .. } => {}
            Node::Field {
                field: F::Hour12 | F::Hour24 | F::Minute | F::Second | F::SecondOfDay | F::Meridiem(..),
                ..
            }
            | Node::Field { field: F::Millisecond | F::Microsecond | F::Fraction(_), .. } => has_time = true,
            Node::Field { .. } => has_day = true,
            Node::Separator(c) if !"-./,':;".contains(c) => {
                return Err(mismatch(format!("invalid datetime format separator: \"{c}\"")));
            }
            _ => {}
        }
    }
    let reader = Reader {
        ctx: ctx.as_ref(),
        rest: input,
        exact: true,
        is_standard: true,
        skipped: 0,
        last: None,
        read: Read::default(),
    };
    let read = reader.run(template)?;
    let (time, day) = (read.time(input)?, read.day(input)?);
    let unit = 10i64.pow(6 - read.precision.unwrap_or(6));
    let time = (time + unit / 2) / unit * unit;
    let local = day.saturating_mul(US_PER_DAY).saturating_add(time);
    let named = match &read.named_zone {
        // A time of day has no date at which to ask for the offset, so it takes that of the year 2000.
        Some(zone) => Some(zone.offset_for_local(if has_day { check_timestamp(Some(local))? } else { time })),
        None => None,
    };
    let zone = read.zone(input)?.or(named.map(|seconds| i64::from(seconds) * US_PER_SECOND));
    Ok([has_day.then_some(day), has_time.then_some(time), zone])
}

fn to_date(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let input = text(&a[0]);
    let (_, day, ..) = read(ctx, input, text(&a[1]))?;
    check_date(day).map(Datum::Date).map_err(|_| {
        SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("date out of range: \"{input}\""))
    })
}

fn to_timestamp(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (read, day, time, zone) = read(ctx, text(&a[0]), text(&a[1]))?;
    let local = day.checked_mul(US_PER_DAY).and_then(|d| d.checked_add(time));
    let us = local.and_then(|l| match zone {
        Some(east) => l.checked_sub(east),
        None => Some(read.named_zone.as_ref().unwrap_or_else(|| &*ctx.time_zone).to_utc(l)),
    });
    let us = check_timestamp(us)?;
    // The digits of the fraction that the template names are all that is kept.
    let unit = 10i64.pow(6 - read.precision.unwrap_or(6));
    let half = if us >= 0 { unit / 2 } else { -(unit / 2) };
    Ok(Datum::TimestampTz((us + half) / unit * unit))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("to_date", &[Text, Text], Date, to_date).stable(),
    def("to_timestamp", &[Text, Text], TimestampTz, to_timestamp).stable(),
];
