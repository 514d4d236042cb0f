//! The parser: what a text consists of.
//!
//! A token is what the longest reading makes of a place: `john@example.com` is an address, not three words. Compound words and URLs
//! come as a whole first and then in parts, so that either can be found.
//!
//! Readings that fail far behind their start are remembered, or texts like `a_a_a_...` would take quadratic time.

mod compound;
mod file;
mod host;
mod markup;
mod number;

use crate::characters::{self, is_mark, is_space, was_mark};
use crate::edition::Edition;

/// What a token is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Kind {
    AsciiWord = 1,
    Word,
    NumWord,
    Email,
    Url,
    Host,
    Scientific,
    Version,
    NumPart,
    Part,
    AsciiPart,
    Blank,
    Tag,
    Protocol,
    NumCompound,
    AsciiCompound,
    Compound,
    UrlPath,
    File,
    Decimal,
    Int,
    UInt,
    Entity,
}

impl Kind {
    /// All kinds, by number, with the names that SQL has for them.
    pub const ALL: [(Kind, &'static str, &'static str); 23] = [
        (Kind::AsciiWord, "asciiword", "Word, all ASCII"),
        (Kind::Word, "word", "Word, all letters"),
        (Kind::NumWord, "numword", "Word, letters and digits"),
        (Kind::Email, "email", "Email address"),
        (Kind::Url, "url", "URL"),
        (Kind::Host, "host", "Host"),
        (Kind::Scientific, "sfloat", "Scientific notation"),
        (Kind::Version, "version", "Version number"),
        (Kind::NumPart, "hword_numpart", "Hyphenated word part, letters and digits"),
        (Kind::Part, "hword_part", "Hyphenated word part, all letters"),
        (Kind::AsciiPart, "hword_asciipart", "Hyphenated word part, all ASCII"),
        (Kind::Blank, "blank", "Space symbols"),
        (Kind::Tag, "tag", "XML tag"),
        (Kind::Protocol, "protocol", "Protocol head"),
        (Kind::NumCompound, "numhword", "Hyphenated word, letters and digits"),
        (Kind::AsciiCompound, "asciihword", "Hyphenated word, all ASCII"),
        (Kind::Compound, "hword", "Hyphenated word, all letters"),
        (Kind::UrlPath, "url_path", "URL path"),
        (Kind::File, "file", "File or path name"),
        (Kind::Decimal, "float", "Decimal notation"),
        (Kind::Int, "int", "Signed integer"),
        (Kind::UInt, "uint", "Unsigned integer"),
        (Kind::Entity, "entity", "XML entity"),
    ];

    /// PostgreSQL's number.
    pub fn number(self) -> i32 {
        i32::from(self as u8)
    }

    /// Whether parts of the token follow it.
    pub(crate) fn comes_in_parts(self) -> bool {
        matches!(self, Kind::Url | Kind::NumCompound | Kind::AsciiCompound | Kind::Compound)
    }
}

/// A part of a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
}

/// What the next token is read as.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Any,
    /// A part of a compound word, or the hyphen between two.
    Part,
    /// What stands behind the host of a URL.
    Path,
}

/// A token with its end.
type Read = Option<(Kind, usize)>;

/// The tokens of a text. All of it belongs to one.
pub fn tokens(text: &str) -> Tokens<'_> {
    Tokens {
        text,
        edition: Edition::Current,
        at: 0,
        mode: Mode::Any,
        wants_host: false,
        is_in_address: false,
        skips: false,
        no_host: 0,
        no_file: 0,
        no_comment: false,
    }
}

/// An iterator over tokens.
#[derive(Clone)]
pub struct Tokens<'a> {
    text: &'a str,
    edition: Edition,
    at: usize,
    mode: Mode,
    /// A host ends before its path, and no address is looked for.
    wants_host: bool,
    /// Behind the `@` of an address. Looking for another address there would recurse once for each `@`.
    is_in_address: bool,
    /// Within a script or a style sheet, which are no text.
    skips: bool,
    /// Up to here no host was found by a reading that began before.
    no_host: usize,
    /// The same for names of files.
    no_file: usize,
    /// No comment ends in the rest of the text.
    no_comment: bool,
}

impl std::fmt::Debug for Tokens<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tokens({:?})", &self.text[self.at..])
    }
}

fn is_letter(c: Option<char>) -> bool {
    c.is_some_and(|c| c.is_ascii_alphabetic())
}

fn is_digit(c: Option<char>) -> bool {
    c.is_some_and(|c| c.is_ascii_digit())
}

/// Letters of all scripts.
fn is_alpha(c: Option<char>) -> bool {
    c.is_some_and(characters::is_letter)
}

impl<'a> Tokens<'a> {
    /// The same tokens by the rules of an edition.
    pub(crate) fn by(self, edition: Edition) -> Self {
        Tokens { edition, ..self }
    }

    /// The characters that continue a word, beside ASCII letters and digits.
    fn continues(&self, c: Option<char>) -> bool {
        is_alpha(c)
            || c.is_some_and(|c| if self.edition == Edition::Earlier { was_mark(c) } else { is_mark(c) })
    }

    fn char_at(&self, at: usize) -> Option<char> {
        match self.text.as_bytes().get(at) {
            Some(byte) if byte.is_ascii() => Some(char::from(*byte)),
            Some(_) => self.text[at..].chars().next(),
            None => None,
        }
    }

    /// The end of the characters from a place on that belong to a class.
    fn end_of(&self, at: usize, belongs: impl Fn(Option<char>) -> bool) -> usize {
        let rest = &self.text[at..];
        rest.char_indices().find(|(_, c)| !belongs(Some(*c))).map_or(self.text.len(), |(i, _)| at + i)
    }

    fn any(&mut self) -> (Kind, usize) {
        let start = self.at;
        let first = self.char_at(start);
        if first == Some('<')
            && let Some(end) = self.tag(start)
        {
            return (Kind::Tag, end);
        }
        let read = match first {
            _ if self.skips => None,
            c if is_letter(c) => Some(self.ascii_word(start)),
            c if is_alpha(c) => Some(self.word(start)),
            c if is_digit(c) => Some(self.unsigned(start)),
            Some('-' | '+') if is_digit(self.char_at(start + 1)) => Some(self.signed(start)),
            Some('&') => self.entity(start),
            Some('~' | '/' | '.') => self.file(start),
            _ => None,
        };
        read.unwrap_or_else(|| (Kind::Blank, self.blank(start)))
    }

    fn blank(&self, start: usize) -> usize {
        let mut chars = self.text[start..].char_indices();
        chars.next();
        let ends = |c: char| {
            c == '<'
                || (!self.skips
                    && (matches!(c, '-' | '+' | '&' | '/') || is_digit(Some(c)) || is_alpha(Some(c))))
        };
        chars.find(|(_, c)| ends(*c)).map_or(self.text.len(), |(i, _)| start + i)
    }

    fn ascii_word(&mut self, start: usize) -> (Kind, usize) {
        let end = self.end_of(start, is_letter);
        let next = self.char_at(end);
        let longer = match next {
            Some('.') => self.host(end).or_else(|| self.file_behind_dot(end)),
            Some('-') => self.host(end).or_else(|| self.compound(end, compound::Letters::Ascii)),
            Some('_') => self.host(end),
            Some('@') => self.email(end),
            Some(':') if self.text[end..].starts_with("://") => Some((Kind::Protocol, end + 3)),
            Some('/') => self.file(end),
            c if is_digit(c) => Some(self.host(end).unwrap_or_else(|| self.num_word(end))),
            c if self.continues(c) => Some(self.word(end)),
            _ => None,
        };
        longer.unwrap_or((Kind::AsciiWord, end))
    }

    /// A word with letters of other scripts. `from` is where they begin.
    fn word(&mut self, from: usize) -> (Kind, usize) {
        let end = self.end_of(from, |c| is_letter(c) || self.continues(c));
        match self.char_at(end) {
            c if is_digit(c) => self.num_word(end),
            Some('-') => self.compound(end, compound::Letters::Any).unwrap_or((Kind::Word, end)),
            _ => (Kind::Word, end),
        }
    }

    /// A word with digits. `from` is where they begin.
    fn num_word(&mut self, from: usize) -> (Kind, usize) {
        let end = self.end_of(from, |c| is_letter(c) || is_digit(c) || self.continues(c));
        let longer = match self.char_at(end) {
            Some('@') => self.email(end),
            Some('/') => self.file(end),
            Some('.') => self.file_behind_dot(end),
            Some('-') => self.compound(end, compound::Letters::Digits),
            _ => None,
        };
        longer.unwrap_or((Kind::NumWord, end))
    }

    /// What stands behind the host of a URL.
    fn path(&self, start: usize) -> (Kind, usize) {
        let first = self.char_at(start).map_or(1, char::len_utf8);
        (Kind::UrlPath, self.end_of(start + first, host::is_url_char))
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let start = self.at;
        if start >= self.text.len() {
            return None;
        }
        let mode = std::mem::replace(&mut self.mode, Mode::Any);
        let (kind, end) = match mode {
            Mode::Path => self.path(start),
            Mode::Part => self.part(start).unwrap_or_else(|| self.any()),
            Mode::Any => self.any(),
        };
        assert!(end > start, "a token is not empty");
        meridian_budget::tick(end - start);
        match kind {
            // Their parts are read next.
            Kind::NumCompound | Kind::AsciiCompound | Kind::Compound => self.mode = Mode::Part,
            Kind::Url => self.wants_host = true,
            _ => self.at = end,
        }
        Some(Token { kind, text: &self.text[start..end] })
    }
}

/// Whether a blank ends a name.
fn is_end(c: Option<char>) -> bool {
    c.is_none_or(is_space)
}
