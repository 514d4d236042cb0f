//! The options of COPY.

use meridian_datum::{Encoding, Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use crate::ddl::{CopyFormat, CopyHeader, CopyKind};

/// Options as written. Which columns the names mean is settled when the table is known.
#[derive(Debug)]
pub(crate) struct CopyOptions {
    pub(crate) format: CopyFormat,
    pub(crate) force_quote: Option<ForcedColumns>,
    pub(crate) force_not_null: Option<ForcedColumns>,
    pub(crate) force_null: Option<ForcedColumns>,
}

/// The columns that an option is about.
#[derive(Debug)]
pub(crate) enum ForcedColumns {
    /// `*`
    All,
    Named(Vec<(String, u32)>),
}

/// Options as they are gathered; what depends on the format is settled at the end.
#[derive(Default)]
struct Gathered {
    kind: Option<CopyKind>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<CopyHeader>,
    quote: Option<String>,
    escape: Option<String>,
    encoding: Option<Encoding>,
    freeze: Option<bool>,
    force_quote: Option<ForcedColumns>,
    force_not_null: Option<ForcedColumns>,
    force_null: Option<ForcedColumns>,
}

/// Reads the options behind STDIN or STDOUT. `from`: the client sends the rows.
pub(super) fn read(c: &mut Cursor<'_>, from: bool) -> Result<CopyOptions> {
    let mut o = Gathered::default();
    let _ = c.word("WITH");
    if c.token(&Token::LParen) {
        loop {
            parenthesised(c, &mut o)?;
            if !c.token(&Token::Comma) {
                break;
            }
        }
        c.expect(&Token::RParen)?;
    } else {
        legacy(c, &mut o)?;
    }
    finish(o, from)
}

/// An option may be given once.
fn set<T>(option: &mut Option<T>, value: T, position: u32) -> Result<()> {
    if option.replace(value).is_some() {
        let message = "conflicting or redundant options";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
    }
    Ok(())
}

fn parenthesised(c: &mut Cursor<'_>, o: &mut Gathered) -> Result<()> {
    let at = c.position();
    let name = c.ident()?;
    match name.as_str() {
        "format" => {
            let position = c.position();
            let kind = match text(c)?.to_ascii_lowercase().as_str() {
                "text" => CopyKind::Text,
                "csv" => CopyKind::Csv,
                "binary" => CopyKind::Binary,
                other => {
                    let message = format!("COPY format \"{other}\" not recognized");
                    return Err(SqlError::invalid_parameter(message).with_position(position));
                }
            };
            set(&mut o.kind, kind, at)
        }
        "delimiter" => set(&mut o.delimiter, text(c)?, at),
        "null" => set(&mut o.null, text(c)?, at),
        "quote" => set(&mut o.quote, text(c)?, at),
        "escape" => set(&mut o.escape, text(c)?, at),
        "header" => set(&mut o.header, header(c)?, at),
        // Every loaded row is visible at its transaction's commit, as without FREEZE; it is only a promise of speed.
        "freeze" => set(&mut o.freeze, flag(c)?, at),
        "encoding" => set(&mut o.encoding, encoding(&text(c)?)?, at),
        "force_quote" => set(&mut o.force_quote, columns(c, true)?, at),
        "force_not_null" => set(&mut o.force_not_null, columns(c, false)?, at),
        "force_null" => set(&mut o.force_null, columns(c, false)?, at),
        other => {
            let message = format!("option \"{other}\" not recognized");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at))
        }
    }
}

/// The options of PostgreSQL before 9.0, which many tools still write.
fn legacy(c: &mut Cursor<'_>, o: &mut Gathered) -> Result<()> {
    loop {
        let at = c.position();
        let text_of = |c: &mut Cursor<'_>| {
            let _ = c.word("AS");
            text(c)
        };
        if c.word("BINARY") {
            set(&mut o.kind, CopyKind::Binary, at)?;
        } else if c.word("CSV") {
            set(&mut o.kind, CopyKind::Csv, at)?;
        } else if c.word("HEADER") {
            set(&mut o.header, CopyHeader::Present, at)?;
        } else if c.word("FREEZE") {
            set(&mut o.freeze, true, at)?;
        } else if c.word("DELIMITER") || c.word("DELIMITERS") {
            set(&mut o.delimiter, text_of(c)?, at)?;
        } else if c.word("NULL") {
            set(&mut o.null, text_of(c)?, at)?;
        } else if c.word("QUOTE") {
            set(&mut o.quote, text_of(c)?, at)?;
        } else if c.word("ESCAPE") {
            set(&mut o.escape, text_of(c)?, at)?;
        } else if c.word("ENCODING") {
            set(&mut o.encoding, encoding(&text(c)?)?, at)?;
        } else if c.words(&["FORCE", "QUOTE"]) {
            set(&mut o.force_quote, columns(c, true)?, at)?;
        } else if c.words(&["FORCE", "NOT", "NULL"]) {
            set(&mut o.force_not_null, columns(c, false)?, at)?;
        } else if c.words(&["FORCE", "NULL"]) {
            set(&mut o.force_null, columns(c, false)?, at)?;
        } else {
            return Ok(());
        }
    }
}

fn text(c: &mut Cursor<'_>) -> Result<String> {
    let s = match c.peek() {
        Some(Token::SingleQuotedString(s)) => s.clone(),
        Some(Token::Word(w)) => w.value.clone(),
        _ => return Err(c.error()),
    };
    c.at += 1;
    Ok(s)
}

/// `*`, `(a, b)` or, in the older syntax, `a, b`.
fn columns(c: &mut Cursor<'_>, may_be_all: bool) -> Result<ForcedColumns> {
    if may_be_all && c.token(&Token::Mul) {
        return Ok(ForcedColumns::All);
    }
    let in_parentheses = c.token(&Token::LParen);
    let mut names = Vec::new();
    loop {
        let position = c.position();
        names.push((c.ident()?, position));
        if !c.token(&Token::Comma) {
            break;
        }
    }
    if in_parentheses {
        c.expect(&Token::RParen)?;
    }
    Ok(ForcedColumns::Named(names))
}

fn word_of(c: &mut Cursor<'_>) -> Option<String> {
    let value = match c.peek() {
        Some(Token::Word(w)) => w.value.to_ascii_lowercase(),
        Some(Token::Number(n, _)) => n.clone(),
        Some(Token::SingleQuotedString(s)) => s.to_ascii_lowercase(),
        _ => return None,
    };
    c.at += 1;
    Some(value)
}

fn header(c: &mut Cursor<'_>) -> Result<CopyHeader> {
    match word_of(c).as_deref() {
        None | Some("true" | "on" | "1") => Ok(CopyHeader::Present),
        Some("false" | "off" | "0") => Ok(CopyHeader::Absent),
        Some("match") => Ok(CopyHeader::Match),
        Some(_) => {
            let message = "header requires a Boolean value or \"match\"";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
        }
    }
}

fn flag(c: &mut Cursor<'_>) -> Result<bool> {
    match word_of(c).as_deref() {
        None | Some("true" | "on" | "1") => Ok(true),
        Some("false" | "off" | "0") => Ok(false),
        Some(_) => Err(SqlError::new(SqlState::SYNTAX_ERROR, "freeze requires a Boolean value")),
    }
}

fn encoding(name: &str) -> Result<Encoding> {
    match Encoding::named(name) {
        Some(Encoding::Other) => Err(SqlError::unsupported(format!("COPY ENCODING '{name}'")).with_hint(
            "The encodings are UTF8 and those with one byte for each character, such as LATIN1 and WIN1252.",
        )),
        Some(encoding) => Ok(encoding),
        None => {
            Err(SqlError::invalid_parameter("argument to option \"encoding\" must be a valid encoding name"))
        }
    }
}

fn finish(o: Gathered, from: bool) -> Result<CopyOptions> {
    let kind = o.kind.unwrap_or(CopyKind::Text);
    let header = o.header.unwrap_or_default();
    if header == CopyHeader::Match && !from {
        return Err(SqlError::unsupported("COPY HEADER match with COPY TO"));
    }
    if kind == CopyKind::Binary {
        let given = [
            ("DELIMITER", o.delimiter.is_some()),
            ("NULL", o.null.is_some()),
            ("HEADER", header != CopyHeader::Absent),
        ];
        if let Some((what, _)) = given.iter().find(|(_, given)| *given) {
            let message = format!("cannot specify {what} in BINARY mode");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
    }
    let csv = kind == CopyKind::Csv;
    let null = o.null.unwrap_or_else(|| if csv { String::new() } else { "\\N".to_owned() });
    let delimiter = byte("delimiter", o.delimiter.as_deref(), if csv { b',' } else { b'\t' })?;
    check_separators(delimiter, &null, csv)?;
    if !csv && (o.quote.is_some() || o.escape.is_some()) {
        let what = if o.quote.is_some() { "quote" } else { "escape" };
        return Err(refused(format!("COPY {what} available only in CSV mode")));
    }
    let quote = byte("quote", o.quote.as_deref(), b'"')?;
    if csv && delimiter == quote {
        return Err(SqlError::invalid_parameter("COPY delimiter and quote must be different"));
    }
    let escape = byte("escape", o.escape.as_deref(), quote)?;
    let forced = [
        ("quote", o.force_quote.is_some(), !from, "TO"),
        ("not null", o.force_not_null.is_some(), from, "FROM"),
        ("null", o.force_null.is_some(), from, "FROM"),
    ];
    for (what, _, fits, direction) in forced.into_iter().filter(|(_, given, ..)| *given) {
        if !csv {
            return Err(refused(format!("COPY force {what} available only in CSV mode")));
        }
        if !fits {
            return Err(refused(format!("COPY force {what} only available using COPY {direction}")));
        }
    }
    if null.as_bytes().contains(&delimiter) {
        return Err(refused("COPY delimiter must not appear in the NULL specification".to_owned()));
    }
    if csv && null.as_bytes().contains(&quote) {
        return Err(refused("CSV quote character must not appear in the NULL specification".to_owned()));
    }
    let encoding = o.encoding;
    Ok(CopyOptions {
        format: CopyFormat { kind, delimiter, null, header, quote, escape, encoding, ..CopyFormat::of(kind) },
        force_quote: o.force_quote,
        force_not_null: o.force_not_null,
        force_null: o.force_null,
    })
}

fn refused(message: String) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

fn byte(what: &str, text: Option<&str>, default: u8) -> Result<u8> {
    match text.map(str::as_bytes) {
        None => Ok(default),
        Some([one]) => Ok(*one),
        Some(_) => Err(refused(format!("COPY {what} must be a single one-byte character"))),
    }
}

/// Characters that would be taken for something else.
fn check_separators(delimiter: u8, null: &str, csv: bool) -> Result<()> {
    if matches!(delimiter, b'\n' | b'\r') {
        return Err(SqlError::invalid_parameter("COPY delimiter cannot be newline or carriage return"));
    }
    if null.contains(['\n', '\r']) {
        let message = "COPY null representation cannot use newline or carriage return";
        return Err(SqlError::invalid_parameter(message));
    }
    let is_escape =
        delimiter.is_ascii_lowercase() || delimiter.is_ascii_digit() || b"\\.".contains(&delimiter);
    if !csv && is_escape {
        let message = format!("COPY delimiter cannot be \"{}\"", char::from(delimiter));
        return Err(SqlError::invalid_parameter(message));
    }
    Ok(())
}
