//! Zone files in the TZif format of RFC 8536.

use crate::timezone::rule::Rule;

/// An offset with the name that the clock has while it holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Kind {
    /// Seconds east of Greenwich.
    pub(super) offset: i32,
    /// `CEST`, or `+03` where people have no name for it.
    pub(super) name: Box<str>,
}

impl Kind {
    pub(super) fn new(offset: i64, name: String) -> Kind {
        Kind { offset: offset as i32, name: name.into() }
    }
}

/// A time zone with its history and its rule for the future.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Zone {
    name: String,
    /// When the clock changed, in seconds since 1970, and to which of `kinds`.
    changes: Vec<(i64, u8)>,
    /// The first holds before all changes.
    kinds: Vec<Kind>,
    /// What holds from the last change on.
    rule: Option<Rule>,
}

/// The numbers of a header: how many of each kind of entry follow.
struct Counts {
    utc_marks: usize,
    standard_marks: usize,
    leap_seconds: usize,
    changes: usize,
    kinds: usize,
    name_bytes: usize,
}

const HEADER: usize = 44;

impl Counts {
    fn read(header: &[u8]) -> Option<Counts> {
        if header.len() < HEADER || !header.starts_with(b"TZif") {
            return None;
        }
        let count = |i: usize| number(&header[20 + 4 * i..24 + 4 * i]) as usize;
        Some(Counts {
            utc_marks: count(0),
            standard_marks: count(1),
            leap_seconds: count(2),
            changes: count(3),
            kinds: count(4),
            name_bytes: count(5),
        })
    }

    /// The length of the data behind the header, with times of this many bytes.
    fn len(&self, time: usize) -> usize {
        self.changes * (time + 1)
            + self.kinds * 6
            + self.name_bytes
            + self.leap_seconds * (time + 4)
            + self.standard_marks
            + self.utc_marks
    }
}

/// A big-endian number with its sign.
fn number(bytes: &[u8]) -> i64 {
    let first = bytes.first().map_or(0, |b| i64::from(*b as i8));
    bytes.iter().skip(1).fold(first, |n, b| n << 8 | i64::from(*b))
}

impl Zone {
    /// Reads a file. `None` for anything else, and for zones that count leap seconds, which PostgreSQL refuses too.
    pub(super) fn read(name: &str, file: &[u8]) -> Option<Zone> {
        let first = Counts::read(file)?;
        // Since version 2 a second block follows, with times of 64 bits.
        let (counts, data, time) = if file[4] >= b'2' {
            let second = file.get(HEADER + first.len(4)..)?;
            (Counts::read(second)?, &second[HEADER..], 8)
        } else {
            (first, &file[HEADER..], 4)
        };
        let footer = data.get(counts.len(time)..)?;
        if counts.leap_seconds > 0 || counts.kinds == 0 {
            return None;
        }
        let (times, data) = data.split_at(counts.changes * time);
        let (indexes, data) = data.split_at(counts.changes);
        let (kinds, data) = data.split_at(counts.kinds * 6);
        let names = &data[..counts.name_bytes];
        let kinds: Option<Vec<Kind>> = kinds
            .chunks_exact(6)
            .map(|k| {
                let name = names.get(usize::from(k[5])..)?.split(|b| *b == 0).next()?;
                Some(Kind::new(number(&k[..4]), String::from_utf8(name.to_vec()).ok()?))
            })
            .collect();
        let kinds = kinds?;
        if indexes.iter().any(|i| usize::from(*i) >= kinds.len()) {
            return None;
        }
        let changes: Vec<(i64, u8)> =
            times.chunks_exact(time).map(number).zip(indexes.iter().copied()).collect();
        let rule = std::str::from_utf8(footer).ok().and_then(|f| Rule::parse(f.trim_matches('\n')));
        Some(Zone { name: name.to_owned(), changes, kinds, rule })
    }

    /// A zone that always had the same rule.
    pub(super) fn of_rule(name: String, rule: Rule) -> Zone {
        Zone { name, changes: Vec::new(), kinds: Vec::new(), rule: Some(rule) }
    }

    /// The name in its own spelling.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the clock never changed.
    pub(crate) fn is_fixed(&self) -> bool {
        let of_rule = self.rule.iter().flat_map(Rule::kinds);
        let mut offsets = self.kinds.iter().chain(of_rule).map(|k| k.offset);
        let first = offsets.next();
        offsets.all(|o| Some(o) == first)
    }

    /// Each kind of time that has held or will hold.
    pub(super) fn all_kinds(&self) -> impl Iterator<Item = &Kind> {
        self.kinds.iter().chain(self.rule.iter().flat_map(Rule::kinds))
    }

    /// Each offset that an abbreviation has stood for.
    pub(super) fn offsets_named(&self, abbreviation: &str) -> impl Iterator<Item = i32> {
        self.all_kinds()
            .filter(move |kind| kind.name.eq_ignore_ascii_case(abbreviation))
            .map(|kind| kind.offset)
    }

    /// The rule, where it holds already.
    fn rule_at(&self, at: i64) -> Option<&Rule> {
        self.rule.as_ref().filter(|_| self.changes.last().is_none_or(|(last, _)| at >= *last))
    }

    /// What holds at a time (seconds since 1970).
    pub(super) fn at(&self, at: i64) -> &Kind {
        if let Some(rule) = self.rule_at(at) {
            return rule.at(at);
        }
        match self.changes.partition_point(|(t, _)| *t <= at) {
            0 => &self.kinds[0],
            n => &self.kinds[usize::from(self.changes[n - 1].1)],
        }
    }

    /// Whether daylight saving time holds at the present, which is `now`.
    pub(super) fn is_summer(&self, now: i64) -> bool {
        self.rule.as_ref().is_some_and(|rule| rule.is_summer_at(now))
    }

    /// The first change after a time, with the offset from then on.
    fn next_change(&self, at: i64) -> Option<(i64, i32)> {
        if let Some(rule) = self.rule_at(at) {
            return rule.next_change(at).map(|(t, kind)| (t, kind.offset));
        }
        let next = self.changes.partition_point(|(t, _)| *t <= at);
        self.changes.get(next).map(|(t, kind)| (*t, self.kinds[usize::from(*kind)].offset))
    }

    /// The offset at a time by the wall clock (seconds since 1970 as if it showed UTC).
    pub(super) fn offset_for_local(&self, local: i64) -> i32 {
        // No change is nearer than a day to the one before it, and no offset is larger.
        let from = local - 86_400;
        let before = self.at(from).offset;
        let Some((change, after)) = self.next_change(from) else { return before };
        let (by_old, by_new) = (local - i64::from(before), local - i64::from(after));
        match (by_old < change, by_new < change) {
            (true, true) => before,
            (false, false) => after,
            // Skipped: by the old offset it is after the change, by the new one before it.
            (false, true) => before,
            // Shown twice.
            (true, false) => after,
        }
    }

    /// The offset that an abbreviation stands for at a time: its latest use until then, or else its first one.
    pub(super) fn offset_of(&self, abbreviation: &str, at: i64) -> Option<i32> {
        let is_named = |kind: &&Kind| kind.name.eq_ignore_ascii_case(abbreviation);
        let now = self.at(at);
        if is_named(&now) {
            return Some(now.offset);
        }
        if let Some(rule) = self.rule_at(at)
            && let Some(kind) = rule.kinds().find(is_named)
        {
            return Some(kind.offset);
        }
        let used = |change: &(i64, u8)| Some(&self.kinds[usize::from(change.1)]).filter(is_named);
        let past = self.changes.partition_point(|(t, _)| *t <= at);
        let (before, after) = self.changes.split_at(past);
        let first = self.kinds.first().filter(is_named);
        before.iter().rev().find_map(used).or(first).or_else(|| after.iter().find_map(used)).map(|k| k.offset)
    }
}
