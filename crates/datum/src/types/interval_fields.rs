//! The fields that an interval type keeps: `interval year`, `interval day to minute`.

use std::fmt;

use crate::interval::{Interval, US_PER_HOUR, US_PER_MINUTE};

/// A field of an interval. The coarsest is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum IntervalField {
    /// `year`
    Year,
    /// `month`
    Month,
    /// `day`
    Day,
    /// `hour`
    Hour,
    /// `minute`
    Minute,
    /// `second`
    Second,
}

/// Each field with its name and its bit in PostgreSQL's type modifier, in the order of [`IntervalField`].
const FIELDS: [(IntervalField, &str, u32); 6] = [
    (IntervalField::Year, "year", 2),
    (IntervalField::Month, "month", 1),
    (IntervalField::Day, "day", 3),
    (IntervalField::Hour, "hour", 10),
    (IntervalField::Minute, "minute", 11),
    (IntervalField::Second, "second", 12),
];

/// The fields from one to another.
///
/// Invariant: `first <= last`, and both count months or neither does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct IntervalFields {
    first: IntervalField,
    last: IntervalField,
}

impl IntervalFields {
    /// Stands for the number of digits in a type that names fields and no precision.
    pub const ANY_DIGITS: u8 = u8::MAX;

    /// `first TO last`; `None` where SQL has no such type.
    pub fn between(first: IntervalField, last: IntervalField) -> Option<IntervalFields> {
        let is_valid = first <= last && (first <= IntervalField::Month) == (last <= IntervalField::Month);
        is_valid.then_some(IntervalFields { first, last })
    }

    /// The unit of a number that has none in a literal.
    pub(crate) fn last(self) -> IntervalField {
        self.last
    }

    /// Whether `2:03` means minutes and seconds.
    pub(crate) fn begins_with_minutes(self) -> bool {
        (self.first, self.last) == (IntervalField::Minute, IntervalField::Second)
    }

    /// The upper half of the type modifier.
    pub(super) fn mask(self) -> i32 {
        FIELDS[self.first as usize..=self.last as usize].iter().map(|(.., bit)| 1 << bit).sum()
    }

    pub(super) fn of_mask(mask: i32) -> Option<IntervalFields> {
        let mut named = FIELDS.iter().filter(|(.., bit)| mask & 1 << bit != 0).map(|(field, ..)| *field);
        let first = named.next()?;
        IntervalFields::between(first, named.next_back().unwrap_or(first)).filter(|f| f.mask() == mask)
    }

    /// Leaves out what is finer than the last field. Coarser parts stay, as in PostgreSQL.
    pub(crate) fn cut(self, Interval { months, days, us }: Interval) -> Interval {
        match self.last {
            IntervalField::Year => Interval::new(months - months % 12, 0, 0),
            IntervalField::Month => Interval::new(months, 0, 0),
            IntervalField::Day => Interval::new(months, days, 0),
            IntervalField::Hour => Interval::new(months, days, us - us % US_PER_HOUR),
            IntervalField::Minute => Interval::new(months, days, us - us % US_PER_MINUTE),
            IntervalField::Second => Interval::new(months, days, us),
        }
    }
}

impl fmt::Display for IntervalFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(FIELDS[self.first as usize].1)?;
        if self.first == self.last { Ok(()) } else { write!(f, " to {}", FIELDS[self.last as usize].1) }
    }
}
