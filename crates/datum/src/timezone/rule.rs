//! Zones by rule, as POSIX writes them in `TZ`: `CET-1CEST,M3.5.0,M10.5.0/3`. Zone files end with such a rule, which
//! holds for all times after their last entry.

use crate::calendar::{civil, days, days_in_month, epoch_days, is_leap, weekday};
use crate::timezone::file::Kind;

const DAY: i64 = 86_400;
/// When clocks change where a specification names a summer time without saying when: the rule of the United States.
const DEFAULT_CHANGES: &str = ",M3.2.0,M11.1.0";

/// Standard time, and summer time with its first and its last moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Rule {
    standard: Kind,
    summer: Option<(Kind, Change, Change)>,
}

/// A moment of every year, by the wall clock before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Change {
    day: Day,
    /// Seconds since midnight; may be negative or beyond the day.
    time: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Day {
    /// The nth weekday of a month; the fifth is the last.
    Weekday { month: i64, week: i64, weekday: i64 },
    /// 1 to 365; 29 February is never counted.
    SkippingLeap(i64),
    /// 0 to 365.
    OfYear(i64),
}

impl Change {
    /// The moment in seconds since 1970, as if the clock showed UTC.
    fn in_year(self, year: i64) -> i64 {
        let first = days(year, 1, 1);
        let day = match self.day {
            Day::OfYear(n) => first + n,
            Day::SkippingLeap(n) => first + n - 1 + i64::from(is_leap(year) && n >= 60),
            Day::Weekday { month, week, weekday: wanted } => {
                let start = days(year, month, 1);
                let of_month = (wanted - weekday(start)).rem_euclid(7) + (week - 1) * 7;
                start + if of_month >= days_in_month(year, month) { of_month - 7 } else { of_month }
            }
        };
        (day + epoch_days()) * DAY + self.time
    }
}

impl Rule {
    /// Reads a specification: a name, an offset that counts westwards, and perhaps a summer time.
    pub(super) fn parse(text: &str) -> Option<Rule> {
        let mut rest = text;
        let name = take_name(&mut rest)?;
        let standard = Kind::new(-take_time(&mut rest, 167)?, name);
        if rest.is_empty() {
            return Some(Rule { standard, summer: None });
        }
        let name = take_name(&mut rest).filter(|n| !n.is_empty())?;
        let offset = if rest.is_empty() || rest.starts_with(',') {
            i64::from(standard.offset) + 3600
        } else {
            -take_time(&mut rest, 167)?
        };
        let mut changes = if rest.is_empty() { DEFAULT_CHANGES } else { rest };
        let (begin, end) = (take_change(&mut changes)?, take_change(&mut changes)?);
        changes.is_empty().then(|| Rule { standard, summer: Some((Kind::new(offset, name), begin, end)) })
    }

    /// The offset where the name says nothing else, as in `<+03>-03`.
    pub(super) fn fixed_by_name(&self) -> Option<i32> {
        let offset = self.standard.offset;
        (self.summer.is_none() && *self.standard.name == *super::offset_name(offset)).then_some(offset)
    }

    /// The changes of a year in their order, in seconds since 1970, each with what holds after it.
    fn changes(&self, year: i64) -> Option<[(i64, &Kind); 2]> {
        let (summer, begin, end) = self.summer.as_ref()?;
        let begin = (begin.in_year(year) - i64::from(self.standard.offset), summer);
        let end = (end.in_year(year) - i64::from(summer.offset), &self.standard);
        Some(if begin.0 <= end.0 { [begin, end] } else { [end, begin] })
    }

    fn changes_around(&self, at: i64) -> impl DoubleEndedIterator<Item = (i64, &Kind)> {
        let year = civil(at.div_euclid(DAY) - epoch_days()).year;
        (year - 1..=year + 1).filter_map(|y| self.changes(y)).flatten()
    }

    /// What holds at a time (seconds since 1970).
    pub(super) fn at(&self, at: i64) -> &Kind {
        self.changes_around(at).rev().find(|(t, _)| *t <= at).map_or(&self.standard, |(_, kind)| kind)
    }

    /// Whether the second kind of time holds. In Ireland that is the winter's.
    pub(super) fn is_summer_at(&self, at: i64) -> bool {
        !std::ptr::eq(self.at(at), &self.standard)
    }

    /// The first change after a time.
    pub(super) fn next_change(&self, at: i64) -> Option<(i64, &Kind)> {
        self.changes_around(at).find(|(t, _)| *t > at)
    }

    /// Both kinds of time.
    pub(super) fn kinds(&self) -> impl Iterator<Item = &Kind> {
        std::iter::once(&self.standard).chain(self.summer.as_ref().map(|(kind, ..)| kind))
    }
}

/// Letters, or anything between `<` and `>`.
fn take_name(rest: &mut &str) -> Option<String> {
    if let Some(quoted) = rest.strip_prefix('<') {
        let (name, after) = quoted.split_once('>')?;
        *rest = after;
        return Some(name.to_owned());
    }
    let end = rest.find(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | ',')).unwrap_or(rest.len());
    let (name, after) = rest.split_at(end);
    *rest = after;
    Some(name.to_ascii_uppercase())
}

fn take_number(rest: &mut &str, range: std::ops::RangeInclusive<i64>) -> Option<i64> {
    let end = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (digits, after) = rest.split_at(end);
    *rest = after;
    digits.parse().ok().filter(|n| range.contains(n))
}

/// `[+-]hh[:mm[:ss]]` in seconds.
fn take_time(rest: &mut &str, max_hours: i64) -> Option<i64> {
    let sign = if rest.starts_with('-') { -1 } else { 1 };
    *rest = rest.strip_prefix(['+', '-']).unwrap_or(rest);
    let mut seconds = take_number(rest, 0..=max_hours)? * 3600;
    for unit in [60, 1] {
        let Some(after) = rest.strip_prefix(':') else { break };
        *rest = after;
        seconds += take_number(rest, 0..=59)? * unit;
    }
    Some(sign * seconds)
}

fn take_change(rest: &mut &str) -> Option<Change> {
    *rest = rest.strip_prefix(',')?;
    let day = if let Some(after) = rest.strip_prefix(['M', 'm']) {
        *rest = after;
        let month = take_number(rest, 1..=12)?;
        *rest = rest.strip_prefix('.')?;
        let week = take_number(rest, 1..=5)?;
        *rest = rest.strip_prefix('.')?;
        Day::Weekday { month, week, weekday: take_number(rest, 0..=6)? }
    } else if let Some(after) = rest.strip_prefix(['J', 'j']) {
        *rest = after;
        Day::SkippingLeap(take_number(rest, 1..=365)?)
    } else {
        Day::OfYear(take_number(rest, 0..=365)?)
    };
    let time = match rest.strip_prefix('/') {
        None => 7200,
        Some(after) => {
            *rest = after;
            take_time(rest, 167)?
        }
    };
    Some(Change { day, time })
}
