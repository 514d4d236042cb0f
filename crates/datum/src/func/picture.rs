//! The template patterns of date and time formats, which `to_char` writes by and `to_date` reads by.

/// A piece of a template.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Node<'a> {
    /// A pattern with its modifiers.
    Field {
        /// What it stands for.
        field: Field,
        /// How the template writes it.
        pattern: &'a str,
        /// `FM`: no padding.
        fill: bool,
        /// `TM`: names as the locale has them, and so without padding.
        localized: bool,
        /// `TH`, `th`: an ordinal suffix.
        ordinal: Option<Case>,
    },
    /// A blank outside of quotes.
    Space(char),
    /// A punctuation mark outside of quotes.
    Separator(char),
    /// Anything else.
    Literal(char),
}

/// How letters are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Case {
    Upper,
    Capital,
    Lower,
}

/// A pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Field {
    Hour12,
    Hour24,
    Minute,
    Second,
    Millisecond,
    Microsecond,
    /// So many digits of the fraction of a second.
    Fraction(u32),
    SecondOfDay,
    /// AM or PM, with points or without.
    Meridiem(Case, bool),
    /// The last so many digits of the year; four are the whole of it.
    Year(u32),
    YearComma,
    IsoYear(u32),
    /// BC or AD.
    Era(Case, bool),
    MonthName(Case),
    MonthShort(Case),
    Month,
    RomanMonth(Case),
    DayName(Case),
    DayShort(Case),
    DayOfYear,
    IsoDayOfYear,
    Day,
    /// Sunday is 1.
    DayOfWeek,
    /// Monday is 1.
    IsoDayOfWeek,
    WeekOfMonth,
    WeekOfYear,
    IsoWeek,
    Century,
    Julian,
    Quarter,
    ZoneName(Case),
    ZoneHours,
    ZoneMinutes,
    ZoneOffset,
    /// `FX`: what follows is read as it stands, without skipping blanks.
    Exact,
}

use Case::{Capital, Lower, Upper};

/// Longest first among those with a common beginning. Most are the same in lower case; none mixes cases but for names.
const PATTERNS: &[(&str, Field)] = &[
    ("A.D.", Field::Era(Upper, true)),
    ("A.M.", Field::Meridiem(Upper, true)),
    ("AD", Field::Era(Upper, false)),
    ("AM", Field::Meridiem(Upper, false)),
    ("B.C.", Field::Era(Upper, true)),
    ("BC", Field::Era(Upper, false)),
    ("CC", Field::Century),
    ("DAY", Field::DayName(Upper)),
    ("DDD", Field::DayOfYear),
    ("DD", Field::Day),
    ("DY", Field::DayShort(Upper)),
    ("Day", Field::DayName(Capital)),
    ("Dy", Field::DayShort(Capital)),
    ("D", Field::DayOfWeek),
    ("FF1", Field::Fraction(1)),
    ("FF2", Field::Fraction(2)),
    ("FF3", Field::Fraction(3)),
    ("FF4", Field::Fraction(4)),
    ("FF5", Field::Fraction(5)),
    ("FF6", Field::Fraction(6)),
    ("FX", Field::Exact),
    ("HH24", Field::Hour24),
    ("HH12", Field::Hour12),
    ("HH", Field::Hour12),
    ("IDDD", Field::IsoDayOfYear),
    ("ID", Field::IsoDayOfWeek),
    ("IW", Field::IsoWeek),
    ("IYYY", Field::IsoYear(4)),
    ("IYY", Field::IsoYear(3)),
    ("IY", Field::IsoYear(2)),
    ("I", Field::IsoYear(1)),
    ("J", Field::Julian),
    ("MI", Field::Minute),
    ("MM", Field::Month),
    ("MONTH", Field::MonthName(Upper)),
    ("MON", Field::MonthShort(Upper)),
    ("MS", Field::Millisecond),
    ("Month", Field::MonthName(Capital)),
    ("Mon", Field::MonthShort(Capital)),
    ("OF", Field::ZoneOffset),
    ("P.M.", Field::Meridiem(Upper, true)),
    ("PM", Field::Meridiem(Upper, false)),
    ("Q", Field::Quarter),
    ("RM", Field::RomanMonth(Upper)),
    ("SSSSS", Field::SecondOfDay),
    ("SSSS", Field::SecondOfDay),
    ("SS", Field::Second),
    ("TZH", Field::ZoneHours),
    ("TZM", Field::ZoneMinutes),
    ("TZ", Field::ZoneName(Upper)),
    ("US", Field::Microsecond),
    ("WW", Field::WeekOfYear),
    ("W", Field::WeekOfMonth),
    ("Y,YYY", Field::YearComma),
    ("YYYY", Field::Year(4)),
    ("YYY", Field::Year(3)),
    ("YY", Field::Year(2)),
    ("Y", Field::Year(1)),
];

/// The same field written in lower case.
fn in_lower_case(field: Field) -> Field {
    match field {
        Field::Era(_, points) => Field::Era(Lower, points),
        Field::Meridiem(_, points) => Field::Meridiem(Lower, points),
        Field::MonthName(_) => Field::MonthName(Lower),
        Field::MonthShort(_) => Field::MonthShort(Lower),
        Field::DayName(_) => Field::DayName(Lower),
        Field::DayShort(_) => Field::DayShort(Lower),
        Field::RomanMonth(_) => Field::RomanMonth(Lower),
        Field::ZoneName(_) => Field::ZoneName(Lower),
        other => other,
    }
}

fn match_pattern(rest: &str) -> Option<(usize, Field)> {
    let first = rest.bytes().next().filter(u8::is_ascii_alphabetic)?;
    if !first.is_ascii_lowercase() {
        let mut alike = PATTERNS.iter().filter(|(p, _)| p.as_bytes()[0] == first);
        return alike.find(|(p, _)| rest.starts_with(p)).map(|(p, f)| (p.len(), *f));
    }
    let is_lower = |p: &str| {
        let same = rest.as_bytes().iter().zip(p.as_bytes()).all(|(r, p)| *r == p.to_ascii_lowercase());
        rest.len() >= p.len() && same
    };
    PATTERNS.iter().find(|(p, _)| is_lower(p)).map(|(p, f)| (p.len(), in_lower_case(*f)))
}

/// Cuts a template into its pieces.
pub(super) fn parse(template: &str) -> Vec<Node<'_>> {
    let mut nodes = Vec::new();
    let mut rest = template;
    let strip = |rest: &mut &str, marks: [&str; 2]| {
        let after = marks.iter().find_map(|m| rest.strip_prefix(m));
        *rest = after.unwrap_or(rest);
        after.is_some()
    };
    while !rest.is_empty() {
        let fill = strip(&mut rest, ["FM", "fm"]);
        let localized = !fill && strip(&mut rest, ["TM", "tm"]);
        if let Some((len, field)) = match_pattern(rest) {
            let (pattern, after) = rest.split_at(len);
            rest = after;
            let ordinal = if let Some(after) = rest.strip_prefix("TH") {
                rest = after;
                Some(Upper)
            } else if let Some(after) = rest.strip_prefix("th") {
                rest = after;
                Some(Lower)
            } else {
                // Numbers in words: PostgreSQL reads the mark and does nothing.
                rest = rest.strip_prefix("SP").unwrap_or(rest);
                None
            };
            nodes.push(Node::Field { field, pattern, fill, localized, ordinal });
            continue;
        }
        let mut chars = rest.chars();
        match chars.next() {
            Some('"') => loop {
                match chars.next() {
                    None | Some('"') => break,
                    Some('\\') => nodes.push(Node::Literal(chars.next().unwrap_or('\\'))),
                    Some(c) => nodes.push(Node::Literal(c)),
                }
            },
            Some('\\') if chars.as_str().starts_with('"') => {
                chars.next();
                nodes.push(Node::Separator('"'));
            }
            Some(c) if c.is_ascii_punctuation() => nodes.push(Node::Separator(c)),
            Some(c) if is_blank(c) => nodes.push(Node::Space(c)),
            Some(c) => nodes.push(Node::Literal(c)),
            None => {}
        }
        rest = chars.as_str();
    }
    nodes
}

/// The blanks of ASCII.
pub(super) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t'..='\r')
}

/// Months by their full names.
pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// Days of the week by their full names, from Sunday.
pub(super) const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// Months in Roman numerals.
pub(super) const ROMAN: [&str; 12] =
    ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];
