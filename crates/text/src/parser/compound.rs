//! Compound words: `full-text`, as a whole and in parts.

use super::{Kind, Mode, Read, Tokens, is_alpha, is_digit, is_letter};

/// What a word consists of.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Letters {
    Ascii,
    Any,
    Digits,
}

impl Letters {
    fn compound(self) -> Kind {
        match self {
            Letters::Ascii => Kind::AsciiCompound,
            Letters::Any => Kind::Compound,
            Letters::Digits => Kind::NumCompound,
        }
    }
}

impl Tokens<'_> {
    /// The end of a part with a letter in it, and what all letters so far are.
    fn compound_part(&self, from: usize, mut letters: Letters) -> Option<(usize, Letters)> {
        let mut has_letter = false;
        let mut at = from;
        while let Some(c) = self.char_at(at) {
            let next = Some(c);
            if is_digit(next) {
                letters = Letters::Digits;
            } else if is_letter(next) {
                has_letter = true;
            } else if self.continues(next) && (at > from || is_alpha(next)) {
                has_letter = true;
                letters = letters.max(Letters::Any);
            } else {
                break;
            }
            at += c.len_utf8();
        }
        has_letter.then_some((at, letters))
    }

    /// A compound word, whose first hyphen is at this place.
    pub(super) fn compound(&self, hyphen: usize, letters: Letters) -> Read {
        let (mut end, mut letters) = self.compound_part(hyphen + 1, letters)?;
        while self.char_at(end) == Some('-')
            && let Some(longer) = self.compound_part(end + 1, letters)
        {
            (end, letters) = longer;
        }
        Some((letters.compound(), end))
    }

    /// A part of a compound word, or the hyphen between two.
    pub(super) fn part(&mut self, start: usize) -> Read {
        let read = if self.char_at(start) == Some('-') {
            let next = self.char_at(start + 1);
            let goes_on = is_letter(next) || is_digit(next) || self.continues(next);
            goes_on.then_some((Kind::Blank, start + 1))?
        } else {
            let (end, letters) = self.compound_part(start, Letters::Ascii)?;
            let kind = match letters {
                Letters::Ascii => Kind::AsciiPart,
                Letters::Any => Kind::Part,
                Letters::Digits => Kind::NumPart,
            };
            (kind, end)
        };
        self.mode = Mode::Part;
        Some(read)
    }
}
