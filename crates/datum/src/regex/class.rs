//! Sets of characters: a single one, `.`, `\w`, a bracket expression.

use crate::characters::{is_alphanumeric, is_letter, is_space, lower, upper};

/// A class by name, as in `[[:alpha:]]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Name {
    Alnum,
    Alpha,
    Ascii,
    Blank,
    Cntrl,
    Digit,
    Graph,
    Lower,
    Print,
    Punct,
    Space,
    Upper,
    Word,
    Xdigit,
}

impl Name {
    pub(super) fn parse(name: &str) -> Option<Name> {
        Some(match name {
            "alnum" => Name::Alnum,
            "alpha" => Name::Alpha,
            "ascii" => Name::Ascii,
            "blank" => Name::Blank,
            "cntrl" => Name::Cntrl,
            "digit" => Name::Digit,
            "graph" => Name::Graph,
            "lower" => Name::Lower,
            "print" => Name::Print,
            "punct" => Name::Punct,
            "space" => Name::Space,
            "upper" => Name::Upper,
            "word" => Name::Word,
            "xdigit" => Name::Xdigit,
            _ => return None,
        })
    }

    fn contains(self, c: char) -> bool {
        match self {
            Name::Alnum => is_alphanumeric(c),
            Name::Alpha => is_letter(c),
            Name::Ascii => c.is_ascii(),
            Name::Blank => c == ' ' || c == '\t',
            Name::Cntrl => c.is_control() || matches!(c, '\u{2028}' | '\u{2029}'),
            Name::Digit => c.is_ascii_digit(),
            Name::Graph => !Name::Cntrl.contains(c) && !is_space(c),
            Name::Lower => upper(c) != c || c.is_lowercase(),
            Name::Print => !Name::Cntrl.contains(c),
            Name::Punct => Name::Graph.contains(c) && !is_alphanumeric(c),
            Name::Space => is_space(c),
            Name::Upper => lower(c) != c || c.is_uppercase(),
            Name::Word => is_word(c),
            Name::Xdigit => c.is_ascii_hexdigit(),
        }
    }
}

/// What `\w` matches.
pub(super) fn is_word(c: char) -> bool {
    c == '_' || is_alphanumeric(c)
}

/// A set of characters. ASCII is looked up in a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Class {
    ascii: u128,
    items: Items,
}

/// What a bracket expression lists.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Items {
    pub(super) ranges: Vec<(char, char)>,
    /// Names, each perhaps negated (`\W`).
    pub(super) names: Vec<(Name, bool)>,
    /// `[^...]`
    pub(super) negated: bool,
    /// Lines are apart: a negated set does not match their end.
    pub(super) without_newline: bool,
    /// Upper and lower case are alike.
    pub(super) folds: bool,
    /// Characters beyond ASCII have no cases, and are in no named class.
    pub(super) is_ascii: bool,
}

impl Items {
    fn knows(&self, c: char) -> bool {
        !self.is_ascii || c.is_ascii()
    }

    fn lists(&self, c: char) -> bool {
        self.ranges.iter().any(|(a, b)| (*a..=*b).contains(&c))
            || self.names.iter().any(|(name, negated)| (self.knows(c) && name.contains(c)) != *negated)
    }

    fn contains(&self, c: char) -> bool {
        if self.without_newline && c == '\n' {
            return false;
        }
        let listed =
            self.lists(c) || self.folds && self.knows(c) && (self.lists(lower(c)) || self.lists(upper(c)));
        listed != self.negated
    }
}

impl Class {
    pub(super) fn new(mut items: Items) -> Class {
        if items.folds {
            for (name, _) in &mut items.names {
                if matches!(name, Name::Upper | Name::Lower) {
                    *name = Name::Alpha;
                }
            }
        }
        let ascii = (0..128u8).filter(|b| items.contains(char::from(*b))).fold(0, |set, b| set | 1 << b);
        Class { ascii, items }
    }

    pub(super) fn one(c: char, folds: bool) -> Class {
        let items = Items { ranges: vec![(c, c)], folds, ..Items::default() };
        // Patterns consist mostly of these, and may differ from row to row: no other character of ASCII is asked.
        let cases = [c, c.to_ascii_lowercase(), c.to_ascii_uppercase()];
        let own = cases.into_iter().filter(|c| c.is_ascii() && items.contains(*c));
        Class { ascii: own.fold(0, |set, c| set | 1 << u32::from(c)), items }
    }

    /// Sets [`Items::is_ascii`], which changes nothing in the table.
    pub(super) fn limit_to_ascii(&mut self) {
        self.items.is_ascii = true;
    }

    pub(super) fn contains(&self, c: char) -> bool {
        if c.is_ascii() { self.ascii >> u32::from(c) & 1 == 1 } else { self.items.contains(c) }
    }

    /// Writes the set for the `regex` crate. False if that is right for ASCII texts alone.
    pub(super) fn write(&self, out: &mut String) -> bool {
        use std::fmt::Write;
        let mut ranges: Vec<(u32, u32)> =
            (0..128).filter(|c| self.ascii >> c & 1 == 1).map(|c| (c, c)).collect();
        let beyond = self.beyond_ascii();
        ranges.extend(beyond.iter().flatten());
        if ranges.is_empty() {
            out.push_str("[^\\x{0}-\\x{10ffff}]");
            return beyond.is_some();
        }
        out.push('[');
        for (first, last) in ranges {
            let _ = write!(out, "\\x{{{first:x}}}-\\x{{{last:x}}}");
        }
        out.push(']');
        beyond.is_some()
    }

    /// The ranges beyond ASCII, where they can be listed.
    fn beyond_ascii(&self) -> Option<Vec<(u32, u32)>> {
        const LAST: u32 = char::MAX as u32;
        let Items { ranges, names, negated, folds, .. } = &self.items;
        if !names.is_empty() {
            return None;
        }
        let mut listed: Vec<(u32, u32)> = Vec::new();
        for &(first, last) in ranges {
            listed.push((first.into(), last.into()));
            if *folds {
                if u32::from(last) - u32::from(first) > 0x400 {
                    return None;
                }
                listed
                    .extend((first..=last).flat_map(|c| [lower(c), upper(c)]).map(|c| (c.into(), c.into())));
            }
        }
        listed.retain(|(_, last)| *last >= 128);
        listed.sort_unstable();
        if !negated {
            return Some(listed.into_iter().map(|(first, last)| (first.max(128), last)).collect());
        }
        let mut gaps = Vec::new();
        let mut next = 128;
        for (first, last) in listed {
            if first > next {
                gaps.push((next, first - 1));
            }
            next = next.max(last + 1);
        }
        if next <= LAST {
            gaps.push((next, LAST));
        }
        // Surrogates are no characters, and so no ends of a range.
        let is_scalar = |c: u32| char::from_u32(c).is_some();
        gaps.iter().all(|(first, last)| is_scalar(*first) && is_scalar(*last)).then_some(gaps)
    }
}
