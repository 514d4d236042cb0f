//! Sets of characters: a single one, `.`, `\w`, a bracket expression.

use std::sync::LazyLock;

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup as Group};

use crate::characters::{is_alphanumeric, is_letter, is_space, lower, upper};

/// The characters whose other case does not lead back to them, such as the final sigma. The last one is the Angstrom sign.
static ONE_WAY_CASES: LazyLock<Vec<char>> = LazyLock::new(|| {
    let leads_away = |c: char, other: char| other != c && lower(other) != c && upper(other) != c;
    ('\u{80}'..='\u{212b}').filter(|c| leads_away(*c, lower(*c)) || leads_away(*c, upper(*c))).collect()
});

/// The source of a pattern's named classes, which its collation chooses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Alphabet {
    /// libc's `C.UTF-8`.
    #[default]
    Libc,
    /// Characters beyond ASCII have no cases, and are in no named class.
    Ascii,
    /// ICU's, which follow Unicode's general categories.
    Icu,
}

impl Alphabet {
    /// Begins a pattern of this alphabet. No client can send it.
    pub(crate) fn mark(self) -> &'static str {
        match self {
            Alphabet::Libc => "",
            Alphabet::Ascii => "\0ascii ",
            Alphabet::Icu => "\0icu ",
        }
    }

    /// A pattern's alphabet, and the pattern without its mark.
    pub(crate) fn of(pattern: &str) -> (Alphabet, &str) {
        let marked = |alphabet: Alphabet| Some((alphabet, pattern.strip_prefix(alphabet.mark())?));
        marked(Alphabet::Ascii).or_else(|| marked(Alphabet::Icu)).unwrap_or((Alphabet::Libc, pattern))
    }

    pub(super) fn has_cases(self, c: char) -> bool {
        self != Alphabet::Ascii || c.is_ascii()
    }

    pub(super) fn has(self, name: Name, c: char) -> bool {
        match self {
            Alphabet::Libc => name.contains(c),
            Alphabet::Ascii => c.is_ascii() && name.contains(c),
            Alphabet::Icu => name.contains_in_icu(c),
        }
    }
}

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
            Name::Word => c == '_' || is_alphanumeric(c),
            Name::Xdigit => c.is_ascii_hexdigit(),
        }
    }

    fn contains_in_icu(self, c: char) -> bool {
        let is = |group: Group| group.contains(CodePointMapData::<GeneralCategory>::new().get(c));
        match self {
            Name::Alnum => is(Group::Letter) || is(Group::DecimalNumber),
            Name::Alpha => is(Group::Letter),
            Name::Ascii | Name::Blank | Name::Xdigit => self.contains(c),
            Name::Cntrl => c.is_control(),
            Name::Digit => is(Group::DecimalNumber),
            Name::Graph => is(Group::PrivateUse) || !(is(Group::Other) || is(Group::Separator)),
            Name::Lower => is(Group::LowercaseLetter),
            Name::Print => !is(Group::Other),
            Name::Punct => is(Group::Punctuation),
            Name::Space => is(Group::Separator) || matches!(c, '\t'..='\r' | '\x1c'..='\x1f' | '\u{85}'),
            Name::Upper => is(Group::UppercaseLetter),
            Name::Word => c == '_' || Name::Alnum.contains_in_icu(c),
        }
    }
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
    pub(super) alphabet: Alphabet,
}

impl Items {
    fn ascii_table(&self) -> u128 {
        (0..128u8).filter(|b| self.contains(char::from(*b))).fold(0, |set, b| set | 1 << b)
    }

    fn is_in_ranges(&self, c: char) -> bool {
        self.ranges.iter().any(|(a, b)| (*a..=*b).contains(&c))
    }

    fn has_ranges_beyond_ascii(&self) -> bool {
        self.ranges.iter().any(|(_, last)| !last.is_ascii())
    }

    /// `true` if `c` is the lower or the upper case of a listed character.
    fn lists_other_case(&self, c: char) -> bool {
        let one_way: &[char] = if self.has_ranges_beyond_ascii() { ONE_WAY_CASES.as_slice() } else { &[] };
        [lower(c), upper(c)].iter().chain(one_way).any(|&own| {
            self.is_in_ranges(own) && self.alphabet.has_cases(own) && (lower(own) == c || upper(own) == c)
        })
    }

    fn lists(&self, c: char) -> bool {
        self.is_in_ranges(c)
            || self.names.iter().any(|(name, negated)| self.alphabet.has(*name, c) != *negated)
    }

    fn contains(&self, c: char) -> bool {
        if self.without_newline && c == '\n' {
            return false;
        }
        let listed = self.lists(c) || self.folds && self.lists_other_case(c);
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
        Class { ascii: items.ascii_table(), items }
    }

    pub(super) fn one(c: char, folds: bool) -> Class {
        let items = Items { ranges: vec![(c, c)], folds, ..Items::default() };
        // Patterns consist mostly of these, and may differ from row to row: no other character of ASCII is asked.
        let cases = [c, lower(c), upper(c)];
        let own = cases.into_iter().filter(|c| c.is_ascii() && items.contains(*c));
        Class { ascii: own.fold(0, |set, c| set | 1 << u32::from(c)), items }
    }

    /// Returns false if that changes the set within ASCII.
    pub(super) fn set_alphabet(&mut self, alphabet: Alphabet) -> bool {
        self.items.alphabet = alphabet;
        let before = self.ascii;
        if !self.items.names.is_empty() || self.items.folds && self.items.has_ranges_beyond_ascii() {
            self.ascii = self.items.ascii_table();
        }
        self.ascii == before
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
