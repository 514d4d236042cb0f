//! The keywords of date and time input: months, weekdays, `am`, `today` and the like.

use super::Special;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

/// What a word means that is no time zone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Word {
    Month(i64),
    Weekday,
    /// Says nothing.
    Filler,
    Afternoon(bool),
    BeforeChrist(bool),
    Special(Special),
    Now,
    /// Midnight of today plus so many days.
    Day(i64),
    /// `allballs`
    MidnightUtc,
    /// `DST` behind a zone.
    SummerTime,
    /// Tells what the next number is.
    Prefix(Prefix),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefix {
    /// `T`
    Time,
    /// `J`
    Julian,
    /// Units that no date is written in.
    Other,
}

/// Longer words count by their beginning.
const MAX_WORD: usize = 10;

pub(super) fn word(text: &str) -> Option<Word> {
    let text = &text[..text.len().min(MAX_WORD)];
    if let Some(at) = MONTHS.iter().position(|m| text == *m || text == &m[..3]) {
        return Some(Word::Month(at as i64 + 1));
    }
    if WEEKDAYS.iter().any(|d| text == *d || text == &d[..3]) {
        return Some(Word::Weekday);
    }
    Some(match text {
        "sept" => Word::Month(9),
        "tues" | "weds" | "thur" | "thurs" => Word::Weekday,
        "at" | "on" => Word::Filler,
        "am" => Word::Afternoon(false),
        "pm" => Word::Afternoon(true),
        "ad" => Word::BeforeChrist(false),
        "bc" => Word::BeforeChrist(true),
        "infinity" | "+infinity" => Word::Special(Special::Infinity),
        "-infinity" => Word::Special(Special::NegativeInfinity),
        "epoch" => Word::Special(Special::Epoch),
        "now" => Word::Now,
        "today" => Word::Day(0),
        "tomorrow" => Word::Day(1),
        "yesterday" => Word::Day(-1),
        "allballs" => Word::MidnightUtc,
        "dst" => Word::SummerTime,
        "t" => Word::Prefix(Prefix::Time),
        "j" | "jd" | "julian" => Word::Prefix(Prefix::Julian),
        "d" | "dow" | "doy" | "h" | "isodow" | "isoyear" | "m" | "mm" | "s" | "y" => {
            Word::Prefix(Prefix::Other)
        }
        _ => return None,
    })
}

pub(crate) fn is_keyword(text: &str) -> bool {
    word(text).is_some()
}
