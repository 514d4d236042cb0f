//! Tags, comments and entities of XML and HTML.

use super::{Kind, Read, Tokens, is_digit, is_letter};
use crate::characters::{self, is_space};

fn is_name(c: char) -> bool {
    characters::is_letter(c) || c.is_ascii_digit() || matches!(c, ':' | '_' | '.' | '-')
}

impl Tokens<'_> {
    /// The end of a tag.
    pub(super) fn tag(&mut self, start: usize) -> Option<usize> {
        let name = match self.char_at(start + 1)? {
            '/' if is_letter(self.char_at(start + 2)) => start + 2,
            '!' => {
                let rest = &self.text[start + 2..];
                if let Some(comment) = rest.strip_prefix("--") {
                    let end = if self.no_comment { None } else { comment.find("-->") };
                    self.no_comment = end.is_none();
                    return end.map(|end| start + 4 + end + 3);
                }
                return rest.starts_with(['D', 'd']).then(|| self.attributes(start + 3))?;
            }
            '?' if self.char_at(start + 2) == Some('x') => return self.attributes(start + 3),
            c if c.is_ascii_alphabetic() || matches!(c, ':' | '_') => start + 1,
            _ => return None,
        };
        let end = self.end_of(name, |c| c.is_some_and(is_name));
        match self.char_at(end)? {
            '/' => (self.char_at(end + 1) == Some('>')).then_some(end + 2),
            c if c == '>' || is_space(c) => {
                // Scripts and style sheets are no text.
                match self.text[start..end].to_ascii_lowercase().as_str() {
                    "<script" | "<style" => self.skips = true,
                    "</script" | "</style" => self.skips = false,
                    _ => {}
                }
                self.attributes(end)
            }
            _ => None,
        }
    }

    /// The end of a tag from its attributes on.
    fn attributes(&self, from: usize) -> Option<usize> {
        let mut chars = self.text[from..].char_indices().inspect(|_| meridian_budget::tick(1));
        while let Some((i, c)) = chars.next() {
            match c {
                '>' => return Some(from + i + 1),
                '\'' | '"' => loop {
                    match chars.next()?.1 {
                        '\\' => drop(chars.next()?),
                        end if end == c => break,
                        _ => {}
                    }
                },
                '=' | '-' | '_' | '#' | '/' | ':' | '.' | '&' | '?' | '%' | '~' => {}
                c if c.is_ascii_alphanumeric() || is_space(c) => {}
                _ => return None,
            }
        }
        None
    }

    /// `&amp;`, `&#38;`, `&#x26;`
    pub(super) fn entity(&self, start: usize) -> Read {
        let end = match self.char_at(start + 1)? {
            '#' if matches!(self.char_at(start + 2), Some('x' | 'X')) => {
                let end = self.end_of(start + 3, |c| c.is_some_and(|c| c.is_ascii_hexdigit()));
                Some(end).filter(|end| *end > start + 3)
            }
            '#' => Some(self.end_of(start + 2, is_digit)).filter(|end| *end > start + 2),
            c if c.is_ascii_alphabetic() || matches!(c, ':' | '_') => {
                Some(self.end_of(start + 1, |c| c.is_some_and(is_name)))
            }
            _ => None,
        }?;
        (self.char_at(end) == Some(';')).then_some((Kind::Entity, end + 1))
    }
}
