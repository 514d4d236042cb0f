//! The text of an `hstore`.

use super::{Key, Pairs};
use crate::context::EvalContext;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

struct Reader<'a> {
    text: &'a str,
    at: usize,
    /// Under version 18, a vertical tab is a blank too.
    skips_vertical_tabs: bool,
}

impl Reader<'_> {
    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.at += c.len_utf8();
        Some(c)
    }

    fn is_blank(&self, c: char) -> bool {
        c.is_ascii_whitespace() || (c == '\x0b' && self.skips_vertical_tabs)
    }

    fn skip_blanks(&mut self) {
        while self.peek().is_some_and(|c| self.is_blank(c)) {
            self.bump();
        }
    }

    /// The error for what comes next, with the code that later versions of PostgreSQL give it. 15 says that it is at fault itself.
    fn unexpected(&self) -> SqlError {
        let message = match self.peek() {
            Some(c) => format!("Syntax error near \"{c}\" at position {}", self.at),
            None => "Unexpected end of string".to_owned(),
        };
        SqlError::new(SqlState::SYNTAX_ERROR, message)
    }

    /// A key or a value, and whether it stood in quotes.
    fn word(&mut self, is_key: bool) -> Result<(String, bool)> {
        let mut word = String::new();
        let is_quoted = self.peek() == Some('"');
        if is_quoted {
            self.bump();
        }
        loop {
            match self.peek() {
                Some('"') if is_quoted => {
                    self.bump();
                    return Ok((word, true));
                }
                None if is_quoted => return Err(self.unexpected()),
                Some('=') if !is_quoted && is_key => break,
                Some(',') if !is_quoted && !is_key => break,
                Some(c) if !is_quoted && self.is_blank(c) => break,
                None => break,
                Some('\\') => {
                    self.bump();
                    word.push(self.bump().ok_or_else(|| self.unexpected())?);
                }
                Some(c) => {
                    self.bump();
                    word.push(c);
                }
            }
        }
        if word.is_empty() { Err(self.unexpected()) } else { Ok((word, false)) }
    }
}

pub(super) fn read(ctx: &EvalContext, text: &str) -> Result<Pairs> {
    let mut reader = Reader { text, at: 0, skips_vertical_tabs: ctx.postgres_version().is_18() };
    let mut pairs = Pairs::new();
    loop {
        reader.skip_blanks();
        if reader.peek().is_none() {
            return Ok(pairs);
        }
        let (key, _) = reader.word(true)?;
        reader.skip_blanks();
        for wanted in ['=', '>'] {
            if reader.peek() != Some(wanted) {
                return Err(reader.unexpected());
            }
            reader.bump();
        }
        reader.skip_blanks();
        let (value, is_quoted) = reader.word(false)?;
        let value = (is_quoted || !value.eq_ignore_ascii_case("null")).then_some(value);
        // Of several with one key the first stays.
        pairs.entry(Key::new(&key)).or_insert(value);
        reader.skip_blanks();
        match reader.peek() {
            Some(',') => drop(reader.bump()),
            None => {}
            Some(_) => return Err(reader.unexpected()),
        }
    }
}

pub(super) fn write(pairs: &Pairs) -> String {
    let mut out = String::new();
    let quote = |text: &str, out: &mut String| {
        out.push('"');
        for c in text.chars() {
            if matches!(c, '"' | '\\') {
                out.push('\\');
            }
            out.push(c);
        }
        out.push('"');
    };
    for (i, (Key(_, key), value)) in pairs.iter().enumerate() {
        out.push_str(if i > 0 { ", " } else { "" });
        quote(key, &mut out);
        out.push_str("=>");
        match value {
            Some(value) => quote(value, &mut out),
            None => out.push_str("NULL"),
        }
    }
    out
}

/// Whether a text is a number of JSON.
pub(super) fn is_number(text: &str) -> bool {
    let rest = text.strip_prefix('-').unwrap_or(text);
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let whole = digits(rest);
    if whole == 0 || (whole > 1 && rest.starts_with('0')) {
        return false;
    }
    let mut rest = &rest[whole..];
    if let Some(fraction) = rest.strip_prefix('.') {
        let count = digits(fraction);
        if count == 0 {
            return false;
        }
        rest = &fraction[count..];
    }
    if let Some(exponent) = rest.strip_prefix(['e', 'E']) {
        let exponent = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        let count = digits(exponent);
        return count > 0 && count == exponent.len();
    }
    rest.is_empty()
}
