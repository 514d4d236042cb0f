//! Interprets the fields of a date or time from left to right, for input that is not in a common ISO form.

use super::words::{Prefix, Word, word};
use super::{Read, Special};
use crate::calendar::{US_PER_DAY, US_PER_HOUR, civil, days, days_in_month, split};
use crate::context::EvalContext;
use crate::date_style::DateOrder;
use crate::format::fields::{Clock, Fault, Field, Kind, fraction, fraction_us, small_integer};
use crate::timezone::TimeZone;

/// What was read already; each may come once.
type Seen = u32;
const YEAR: Seen = 1;
const MONTH: Seen = 1 << 1;
const DAY: Seen = 1 << 2;
const DATE: Seen = YEAR | MONTH | DAY;
const DAY_OF_YEAR: Seen = 1 << 3;
const TIME: Seen = 1 << 4;
const ZONE: Seen = 1 << 5;
const SUMMER_TIME: Seen = 1 << 6;
const WEEKDAY: Seen = 1 << 7;
const HALF_DAY: Seen = 1 << 8;
const ERA: Seen = 1 << 9;
const SPECIAL: Seen = 1 << 10;

pub(super) struct Reader<'a> {
    ctx: &'a EvalContext,
    /// A time of day is wanted: bare numbers are times.
    only_time: bool,
    seen: Seen,
    year: i64,
    month: i64,
    day: i64,
    day_of_year: i64,
    time: i64,
    zone: Option<TimeZone>,
    special: Option<Special>,
    has_month_name: bool,
    short_year: bool,
    is_julian: bool,
    before_christ: bool,
    afternoon: Option<bool>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(ctx: &'a EvalContext, only_time: bool) -> Reader<'a> {
        Reader {
            ctx,
            only_time,
            seen: 0,
            year: 0,
            month: 0,
            day: 0,
            day_of_year: 0,
            time: 0,
            zone: None,
            special: None,
            has_month_name: false,
            short_year: false,
            is_julian: false,
            before_christ: false,
            afternoon: None,
        }
    }

    fn has(&self, all: Seen) -> bool {
        self.seen & all == all
    }

    fn see(&mut self, new: Seen) -> Result<(), Fault> {
        if self.seen & new != 0 {
            return Err(Fault::Syntax);
        }
        self.seen |= new;
        Ok(())
    }

    fn set_day(&mut self, day: i64) {
        let c = civil(day);
        (self.year, self.month, self.day) = (c.year, c.month, c.day);
    }

    fn set_julian(&mut self, day: i64) -> Result<(), Fault> {
        if day < 0 {
            return Err(Fault::Field);
        }
        self.is_julian = true;
        self.set_day(day - 2_451_545);
        Ok(())
    }

    pub(super) fn date_and_time(mut self, fields: &[Field]) -> Result<Read, Fault> {
        let mut prefix = None;
        for (at, field) in fields.iter().enumerate() {
            let text = field.text.as_str();
            let new = match field.kind {
                Kind::Date if prefix == Some(Prefix::Julian) => {
                    prefix = None;
                    let (day, zone) = small_integer(text)?;
                    self.set_julian(day)?;
                    self.zone = Some(offset(zone)?);
                    DATE | TIME | ZONE
                }
                Kind::Date if prefix.is_some() || self.has(MONTH | DAY) => {
                    if prefix.is_some() || text.starts_with(|c: char| c.is_ascii_digit()) {
                        if prefix.take().is_some_and(|p| p != Prefix::Time) || self.has(TIME) {
                            return Err(Fault::Syntax);
                        }
                        self.time_with_zone(text)?
                    } else {
                        self.zone_by_name(text)?
                    }
                }
                Kind::Date => self.date(text)?,
                Kind::Time => {
                    if prefix.take().is_some_and(|p| p != Prefix::Time) {
                        return Err(Fault::Syntax);
                    }
                    self.time = time_of(&Clock::parse(text)?)?;
                    TIME
                }
                Kind::Signed => {
                    self.zone = Some(offset(text)?);
                    ZONE
                }
                Kind::Number => match prefix.take() {
                    Some(prefix) => self.prefixed(prefix, text)?,
                    None => self.bare_number(text)?,
                },
                Kind::Word | Kind::SignedWord => {
                    let next = fields.get(at + 1).map(|f| f.kind);
                    self.word(text, next, &mut prefix)?
                }
            };
            self.see(new)?;
        }
        self.finish()
    }

    fn finish(mut self) -> Result<Read, Fault> {
        if self.special.is_some() {
            return Ok(Read { special: self.special, ..Read::default() });
        }
        self.check_date()?;
        self.apply_half_day()?;
        if !self.has(DATE) || self.has(SUMMER_TIME) && !self.has(ZONE) {
            return Err(Fault::Syntax);
        }
        Ok(Read { special: None, date: (self.year, self.month, self.day), time: self.time, zone: self.zone })
    }

    /// The time of day of a text that needs no date, with its zone and its day if it names them.
    pub(super) fn time_alone(
        mut self,
        fields: &[Field],
    ) -> Result<(i64, Option<TimeZone>, Option<i64>), Fault> {
        let mut prefix = None;
        let last_is_date = fields.last().is_some_and(|f| f.kind == Kind::Date);
        for (at, field) in fields.iter().enumerate() {
            let text = field.text.as_str();
            let takes_date = at == 0 && fields.len() >= 2;
            let new = match field.kind {
                Kind::Date if takes_date && (last_is_date || fields[1].kind == Kind::Time) => {
                    self.date(text)?
                }
                Kind::Date if text.starts_with(|c: char| c.is_ascii_digit()) => {
                    if self.has(TIME) {
                        return Err(Fault::Syntax);
                    }
                    self.time_with_zone(text)?
                }
                Kind::Date => self.zone_by_name(text)?,
                Kind::Time => {
                    self.time = time_of(&Clock::parse(text)?)?;
                    TIME
                }
                Kind::Signed => {
                    self.zone = Some(offset(text)?);
                    ZONE
                }
                Kind::Number => match prefix.take() {
                    Some(prefix) => self.prefixed(prefix, text)?,
                    None => match text.find('.') {
                        Some(_) if takes_date && last_is_date => self.date(text)?,
                        Some(digits) if digits <= 2 => return Err(Fault::Syntax),
                        _ => self.run_together(text)?,
                    },
                },
                Kind::Word | Kind::SignedWord => {
                    let next = fields.get(at + 1).map(|f| f.kind);
                    self.word(text, next, &mut prefix)?
                }
            };
            self.see(new)?;
        }
        self.check_date()?;
        self.apply_half_day()?;
        if !self.has(TIME) || self.has(SUMMER_TIME) && !self.has(ZONE) {
            return Err(Fault::Syntax);
        }
        // A zone that has summer time means nothing without a date.
        if let Some(TimeZone::Named(zone)) = &self.zone
            && !self.has(DATE)
            && !zone.is_fixed()
        {
            return Err(Fault::Syntax);
        }
        let day = self.has(DATE).then(|| days(self.year, self.month, self.day));
        Ok((self.time, self.zone, day))
    }

    /// `hhmmss-zz`
    fn time_with_zone(&mut self, text: &str) -> Result<Seen, Fault> {
        let at = text.find('-').ok_or(Fault::Syntax)?;
        self.zone = Some(offset(&text[at..])?);
        Ok(self.run_together(&text[..at])? | ZONE)
    }

    fn zone_by_name(&mut self, text: &str) -> Result<Seen, Fault> {
        let zone = TimeZone::named(text).ok_or_else(|| Fault::ZoneUnknown(text.to_owned()))?;
        self.zone = Some(zone);
        Ok(ZONE)
    }

    /// A number whose meaning a word before it tells.
    fn prefixed(&mut self, prefix: Prefix, text: &str) -> Result<Seen, Fault> {
        match prefix {
            Prefix::Other => Err(Fault::Syntax),
            Prefix::Time => self.time_run_together(text),
            Prefix::Julian => {
                let (day, rest) = small_integer(text)?;
                self.set_julian(day)?;
                if rest.is_empty() {
                    return Ok(DATE);
                }
                self.time = (fraction(rest)? * US_PER_DAY as f64) as i64;
                Ok(DATE | TIME)
            }
        }
    }

    fn bare_number(&mut self, text: &str) -> Result<Seen, Fault> {
        match text.find('.') {
            Some(_) if self.seen & DATE == 0 => self.date(text),
            Some(digits) if digits > 2 => self.run_together(text),
            None if text.len() >= 6 && !self.has(DATE | TIME) => self.run_together(text),
            _ => self.number(text),
        }
    }

    /// Digits without separators: `20011223`, `040506`, `0405`, perhaps with a fraction of a second.
    fn run_together(&mut self, text: &str) -> Result<Seen, Fault> {
        let part = |digits: &str| digits.parse::<i64>().map_err(|_| Fault::Field);
        let (digits, us) = match text.find('.') {
            Some(at) => (&text[..at], Some(fraction_us(&text[at..])?)),
            None => (text, None),
        };
        let len = digits.len();
        if us.is_none() && !self.has(DATE) && !self.only_time && len >= 6 {
            self.year = part(&digits[..len - 4])?;
            self.month = part(&digits[len - 4..len - 2])?;
            self.day = part(&digits[len - 2..])?;
            self.short_year |= len == 6;
            return if i32::try_from(self.year).is_ok() { Ok(DATE) } else { Err(Fault::Field) };
        }
        if self.has(TIME) || !matches!(len, 4 | 6) {
            return Err(Fault::Syntax);
        }
        let clock = Clock {
            hours: part(&digits[..2])?,
            minutes: part(&digits[2..4])?,
            seconds: if len == 6 { part(&digits[4..])? } else { 0 },
            us: us.unwrap_or(0),
        };
        self.time = time_of(&clock)?;
        Ok(TIME)
    }

    /// The same where it can only be a time.
    fn time_run_together(&mut self, text: &str) -> Result<Seen, Fault> {
        let seen = self.seen;
        self.seen |= DATE;
        let new = self.run_together(text);
        self.seen = seen;
        new
    }

    /// A date in one field.
    fn date(&mut self, text: &str) -> Result<Seen, Fault> {
        let mut parts = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            rest = rest.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
            let digits = rest.starts_with(|c: char| c.is_ascii_digit());
            let end = rest
                .find(|c: char| if digits { !c.is_ascii_digit() } else { !c.is_ascii_alphabetic() })
                .unwrap_or(rest.len());
            if end == 0 {
                return Err(Fault::Syntax);
            }
            parts.push(&rest[..end]);
            rest = rest.get(end + 1..).unwrap_or("");
        }
        let before = self.seen;
        // A word can only be the month.
        let (words, numbers): (Vec<&str>, Vec<&str>) =
            parts.iter().partition(|p| p.starts_with(|c: char| c.is_ascii_alphabetic()));
        for text in words {
            match word(text) {
                Some(Word::Month(month)) => {
                    self.see(MONTH)?;
                    (self.month, self.has_month_name) = (month, true);
                }
                Some(Word::Filler) => {}
                _ => return Err(Fault::Syntax),
            }
        }
        for text in numbers {
            let new = self.number(text)?;
            self.see(new)?;
        }
        if self.seen & !(DAY_OF_YEAR | ZONE) != DATE {
            return Err(Fault::Syntax);
        }
        Ok(std::mem::replace(&mut self.seen, before) & !before)
    }

    /// One number of a date. What it is follows from what is there already.
    fn number(&mut self, text: &str) -> Result<Seen, Fault> {
        let (value, rest) = small_integer(text)?;
        if !rest.is_empty() {
            if text.len() - rest.len() > 2 {
                return self.time_run_together(text);
            }
            fraction_us(rest)?;
        }
        let long = text.len() >= 3;
        if text.len() == 3 && self.seen & DATE == YEAR && (1..=366).contains(&value) {
            self.day_of_year = value;
            return Ok(DAY_OF_YEAR | MONTH | DAY);
        }
        let order = self.ctx.date_style.order;
        let new = match self.seen & DATE {
            0 if long || order == DateOrder::Ymd => YEAR,
            0 if order == DateOrder::Dmy => DAY,
            0 | DAY | YEAR => MONTH,
            MONTH if self.has_month_name && (long || order == DateOrder::Ymd) => YEAR,
            MONTH => DAY,
            both if both == YEAR | MONTH => {
                if self.has_month_name && long && self.short_year {
                    // The first number was the day after all.
                    (self.day, self.year, self.short_year) = (self.year, value, false);
                    return Ok(DAY);
                }
                DAY
            }
            both if both == MONTH | DAY => YEAR,
            DATE => return self.run_together(text),
            _ => return Err(Fault::Syntax),
        };
        match new {
            YEAR => (self.year, self.short_year) = (value, text.len() <= 2),
            MONTH => self.month = value,
            _ => self.day = value,
        }
        Ok(new)
    }

    fn word(&mut self, text: &str, next: Option<Kind>, prefix: &mut Option<Prefix>) -> Result<Seen, Fault> {
        // A key word must not make the value depend on the session's zone.
        let zone = match word(text) {
            Some(_) => self.ctx.formats.abbreviations.find(text),
            None => self.ctx.abbreviation(text),
        };
        if let Some(zone) = zone {
            self.zone = Some(zone);
            return Ok(ZONE);
        }
        let Some(word) = word(text) else {
            self.zone = Some(TimeZone::named(text).ok_or(Fault::Syntax)?);
            return Ok(ZONE);
        };
        let now = || self.ctx.time_zone.to_local(self.ctx.now());
        Ok(match word {
            Word::Filler => 0,
            Word::Afternoon(pm) => {
                self.afternoon = Some(pm);
                HALF_DAY
            }
            Word::BeforeChrist(bc) => {
                self.before_christ = bc;
                ERA
            }
            Word::SummerTime => {
                let standard = match &self.zone {
                    Some(TimeZone::Fixed(seconds)) => *seconds,
                    None => 0,
                    Some(_) => return Err(Fault::Syntax),
                };
                self.zone = Some(TimeZone::Fixed(standard + 3600));
                SUMMER_TIME
            }
            Word::MidnightUtc => {
                (self.time, self.zone) = (0, Some(TimeZone::Utc));
                TIME | ZONE
            }
            Word::Prefix(Prefix::Time) => {
                let has_time = matches!(next, Some(Kind::Number | Kind::Time | Kind::Date));
                if !has_time || !self.only_time && !self.has(DATE) {
                    return Err(Fault::Syntax);
                }
                *prefix = Some(Prefix::Time);
                0
            }
            Word::Prefix(_) if prefix.is_some() && self.ctx.postgres_version().is_18() => {
                return Err(Fault::Syntax);
            }
            Word::Prefix(other) => {
                *prefix = Some(other);
                0
            }
            Word::Now => {
                let (day, time) = split(now());
                self.time = time;
                if self.only_time {
                    return Ok(TIME);
                }
                self.is_julian = true;
                self.set_day(day);
                let offset = self.ctx.time_zone.offset_at(self.ctx.now());
                self.zone = Some(TimeZone::Fixed(offset));
                DATE | TIME | ZONE
            }
            _ if self.only_time => return Err(Fault::Syntax),
            Word::Day(n) => {
                let (day, _) = split(now());
                self.is_julian = true;
                self.set_day(day + n);
                DATE
            }
            Word::Special(special) => {
                self.special = Some(special);
                // Since PostgreSQL 16, such a word stands alone.
                if self.ctx.postgres_version().is_18() { SPECIAL | DATE | TIME | ZONE } else { SPECIAL }
            }
            Word::Weekday => WEEKDAY,
            Word::Month(month) => {
                // A number that was taken for the month is the day.
                let swaps = self.has(MONTH)
                    && !self.has_month_name
                    && !self.has(DAY)
                    && (1..=31).contains(&self.month);
                if swaps {
                    self.day = self.month;
                }
                (self.month, self.has_month_name) = (month, true);
                if swaps { DAY } else { MONTH }
            }
        })
    }

    fn check_date(&mut self) -> Result<(), Fault> {
        if self.has(YEAR) && !self.is_julian {
            self.year = match (self.year, self.before_christ) {
                (y, true) if y > 0 => 1 - y,
                (y, false) if self.short_year && (0..70).contains(&y) => y + 2000,
                (y, false) if self.short_year && (70..100).contains(&y) => y + 1900,
                (y, false) if y > 0 => y,
                _ => return Err(Fault::Field),
            };
        }
        if self.has(DAY_OF_YEAR) {
            self.set_day(days(self.year, 1, 1) + self.day_of_year - 1);
        }
        if self.has(MONTH) && !(1..=12).contains(&self.month)
            || self.has(DAY) && !(1..=31).contains(&self.day)
        {
            return Err(Fault::MonthDay);
        }
        if self.has(DATE) && self.day > days_in_month(self.year, self.month) {
            return Err(Fault::Field);
        }
        Ok(())
    }

    fn apply_half_day(&mut self) -> Result<(), Fault> {
        let Some(pm) = self.afternoon else { return Ok(()) };
        let (hour, rest) = (self.time / US_PER_HOUR, self.time % US_PER_HOUR);
        if hour > 12 {
            return Err(Fault::Field);
        }
        self.time = (hour % 12 + if pm { 12 } else { 0 }) * US_PER_HOUR + rest;
        Ok(())
    }
}

/// A time of day, which may be 24:00.
fn time_of(clock: &Clock) -> Result<i64, Fault> {
    let valid = (0..60).contains(&clock.minutes) && (0..=60).contains(&clock.seconds);
    match clock.total() {
        Some(us) if valid && us <= US_PER_DAY => Ok(us),
        _ => Err(Fault::Field),
    }
}

/// `+05`, `-0330`, `+05:30:15`
fn offset(text: &str) -> Result<TimeZone, Fault> {
    if !text.starts_with(['+', '-']) {
        return Err(Fault::Syntax);
    }
    let parts: Vec<&str> = text[1..].split(':').collect();
    if parts.len() > 3 || !text[1..].bytes().all(|b| b.is_ascii_digit() || b == b':') {
        return Err(Fault::Syntax);
    }
    let mut numbers = [0i64; 3];
    for (number, part) in numbers.iter_mut().zip(&parts) {
        *number = if part.is_empty() { 0 } else { part.parse().map_err(|_| Fault::Displacement)? };
    }
    let [mut hours, mut minutes, seconds] = numbers;
    if parts.len() == 1 && text.len() > 3 {
        (hours, minutes) = (hours / 100, hours % 100);
    }
    if hours > 15 || minutes > 59 || seconds > 59 {
        return Err(Fault::Displacement);
    }
    let total = (hours * 3600 + minutes * 60 + seconds) as i32;
    Ok(TimeZone::Fixed(if text.starts_with('-') { -total } else { total }))
}
