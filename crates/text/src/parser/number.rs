//! Numbers, and what begins like one.

use super::{Kind, Tokens, is_digit, is_letter};

impl Tokens<'_> {
    /// The end of an exponent, whose `e` is at this place.
    fn exponent(&self, at: usize) -> Option<usize> {
        if !matches!(self.char_at(at), Some('e' | 'E')) {
            return None;
        }
        let digits = at + 1 + usize::from(matches!(self.char_at(at + 1), Some('+' | '-')));
        is_digit(self.char_at(digits)).then(|| self.end_of(digits, is_digit))
    }

    /// The end of digits behind a dot.
    fn fraction(&self, dot: usize) -> Option<usize> {
        let has_digits = self.char_at(dot) == Some('.') && is_digit(self.char_at(dot + 1));
        has_digits.then(|| self.end_of(dot + 1, is_digit))
    }

    pub(super) fn unsigned(&mut self, start: usize) -> (Kind, usize) {
        let end = self.end_of(start, is_digit);
        match self.char_at(end) {
            Some('.') => {
                if let Some(host) = self.host(end) {
                    return host;
                }
                let Some(end) = self.fraction(end) else { return (Kind::UInt, end) };
                if let Some(mut end) = self.fraction(end) {
                    while let Some(next) = self.fraction(end) {
                        end = next;
                    }
                    return (Kind::Version, end);
                }
                self.exponent(end).map_or((Kind::Decimal, end), |end| (Kind::Scientific, end))
            }
            Some('-' | '_') => self.host(end).unwrap_or((Kind::UInt, end)),
            Some('@') => self.email(end).unwrap_or((Kind::UInt, end)),
            Some('/') => self.file(end).unwrap_or((Kind::UInt, end)),
            c if is_letter(c) => match self.exponent(end) {
                Some(end) => (Kind::Scientific, end),
                None => self.host(end).unwrap_or_else(|| self.num_word(end)),
            },
            c if self.continues(c) => self.num_word(end),
            _ => (Kind::UInt, end),
        }
    }

    pub(super) fn signed(&mut self, start: usize) -> (Kind, usize) {
        let end = self.end_of(start + 1, is_digit);
        let (kind, end) = match self.fraction(end) {
            // A sign before a version belongs to nothing.
            Some(end) if self.fraction(end).is_some() => return (Kind::Blank, start + 1),
            Some(end) => (Kind::Decimal, end),
            None => (Kind::Int, end),
        };
        self.exponent(end).map_or((kind, end), |end| (Kind::Scientific, end))
    }
}
