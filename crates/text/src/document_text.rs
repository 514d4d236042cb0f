//! The text of documents, and the reader of words that queries share with them.

use std::fmt;

use crate::characters::is_space;
use crate::document::{Document, Position, Weight};
use crate::error::{Result, syntax};

/// Reads words: bare, or in quotes with `''` for a quote. A backslash takes the next character as it is.
pub(crate) struct Words<'a> {
    /// All of the text, for messages.
    whole: &'a str,
    pub(crate) rest: &'a str,
    style: Style,
}

/// Whose words are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// A document's, with positions behind a colon.
    Document,
    /// A query's, which end at an operator.
    Query,
    /// The same without quotes and backslashes.
    Web,
}

/// A character that is an operator, or a part of one, in queries.
pub(crate) fn is_operator(c: char) -> bool {
    matches!(c, '!' | '&' | '|' | '(' | ')' | '<')
}

impl<'a> Words<'a> {
    pub(crate) fn new(whole: &'a str, rest: &'a str, style: Style) -> Words<'a> {
        Words { whole, rest, style }
    }

    pub(crate) fn malformed(&self) -> crate::Error {
        let what = if self.style == Style::Document { "tsvector" } else { "tsquery" };
        syntax(format!("syntax error in {what}: \"{}\"", self.whole))
    }

    pub(crate) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub(crate) fn bump(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn escaped(&mut self) -> Result<char> {
        self.bump().ok_or_else(|| syntax(format!("there is no escaped character: \"{}\"", self.whole)))
    }

    /// The next word, or `None` at the end.
    pub(crate) fn word(&mut self) -> Result<Option<String>> {
        while self.peek().is_some_and(is_space) {
            self.bump();
        }
        match self.peek() {
            None => Ok(None),
            Some('\'') if self.style != Style::Web => {
                self.bump();
                self.quoted().map(Some)
            }
            Some(_) => self.bare().map(Some),
        }
    }

    fn quoted(&mut self) -> Result<String> {
        let mut word = String::new();
        loop {
            match self.bump() {
                None => return Err(self.malformed()),
                Some('\\') => word.push(self.escaped()?),
                Some('\'') if self.peek() == Some('\'') => {
                    self.bump();
                    word.push('\'');
                }
                Some('\'') if word.is_empty() => return Err(self.malformed()),
                Some('\'') => return Ok(word),
                Some(c) => word.push(c),
            }
        }
    }

    fn bare(&mut self) -> Result<String> {
        let mut word = String::new();
        while let Some(c) = self.peek() {
            let ends = match self.style {
                Style::Document => is_space(c) || (c == ':' && !word.is_empty()),
                Style::Query => is_space(c) || is_operator(c) || (c == ':' && !word.is_empty()),
                Style::Web => is_space(c) || is_operator(c) || c == '"' || (c == ':' && !word.is_empty()),
            };
            if ends {
                break;
            }
            self.bump();
            word.push(if c == '\\' && self.style != Style::Web { self.escaped()? } else { c });
        }
        if word.is_empty() { Err(self.malformed()) } else { Ok(word) }
    }

    /// `:1,2A`
    fn positions(&mut self) -> Result<Vec<Position>> {
        let mut positions = Vec::new();
        if self.peek() != Some(':') {
            return Ok(positions);
        }
        loop {
            // The colon or the comma.
            self.bump();
            let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
            if digits == 0 {
                return Err(self.malformed());
            }
            let place = self.rest[..digits].parse().unwrap_or(usize::MAX);
            if place == 0 {
                return Err(syntax(format!("wrong position info in tsvector: \"{}\"", self.whole)));
            }
            self.rest = &self.rest[digits..];
            let mut weight = Weight::D;
            loop {
                match self.peek() {
                    Some(',') => break,
                    None => {
                        positions.push(Position::new(place, weight));
                        return Ok(positions);
                    }
                    Some(c) if is_space(c) => {
                        positions.push(Position::new(place, weight));
                        return Ok(positions);
                    }
                    // PostgreSQL reads over digits behind a weight.
                    Some(c) if c.is_ascii_digit() => drop(self.bump()),
                    Some(c) => {
                        let letter = if c == '*' { Some(Weight::A) } else { Weight::of_letter(c) };
                        weight = letter.filter(|_| weight == Weight::D).ok_or_else(|| self.malformed())?;
                        self.bump();
                    }
                }
            }
            positions.push(Position::new(place, weight));
        }
    }
}

impl Document<'static> {
    /// Reads the text of a document: `'fat':2 'cat':3A`.
    ///
    /// # Errors
    /// The text may be malformed, or too long.
    pub fn read(text: &str) -> Result<Document<'static>> {
        let mut reader = Words::new(text, text, Style::Document);
        let mut words = Vec::new();
        while let Some(word) = reader.word()? {
            words.push((word, reader.positions()?));
        }
        Document::of_words(words)
    }
}

/// A word in quotes.
pub(crate) fn write_quoted(out: &mut impl fmt::Write, word: &str) -> fmt::Result {
    out.write_char('\'')?;
    for c in word.chars() {
        if matches!(c, '\'' | '\\') {
            out.write_char(c)?;
        }
        out.write_char(c)?;
    }
    out.write_char('\'')
}

impl fmt::Display for Document<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, entry) in self.entries.iter().enumerate() {
            if i > 0 {
                f.write_str(" ")?;
            }
            write_quoted(f, &entry.word)?;
            for (j, position) in entry.positions.iter().enumerate() {
                write!(f, "{}{}", if j == 0 { ':' } else { ',' }, position.place)?;
                if position.weight != Weight::D {
                    write!(f, "{}", position.weight.letter())?;
                }
            }
        }
        Ok(())
    }
}
