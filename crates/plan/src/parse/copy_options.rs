//! The options of COPY.

use meridian_datum::{Encoding, Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use crate::ddl::{CopyFormat, CopyHeader, CopyKind, CopySkipping, CopyVerbosity};

/// The columns that an option is about.
#[derive(Debug)]
pub(crate) enum ForcedColumns {
    /// `*`
    All,
    Named(Vec<(String, u32)>),
}

/// Options as written. [`CopyOptions::format`] checks them together, and the binder resolves the columns' names.
#[derive(Debug, Default)]
pub(crate) struct CopyOptions {
    kind: Option<CopyKind>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<CopyHeader>,
    quote: Option<String>,
    escape: Option<String>,
    encoding: Option<Encoding>,
    freeze: Option<bool>,
    default: Option<String>,
    /// `ON_ERROR ignore`, as opposed to `stop`.
    skips: Option<bool>,
    reject_limit: Option<u64>,
    verbosity: Option<CopyVerbosity>,
    pub(crate) force_quote: Option<ForcedColumns>,
    pub(crate) force_not_null: Option<ForcedColumns>,
    pub(crate) force_null: Option<ForcedColumns>,
}

/// Reads the options behind STDIN or STDOUT.
pub(super) fn read(c: &mut Cursor<'_>) -> Result<CopyOptions> {
    let mut o = CopyOptions::default();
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
    Ok(o)
}

/// An option may be given once.
fn set<T>(option: &mut Option<T>, value: T, position: u32) -> Result<()> {
    if option.replace(value).is_some() {
        let message = "conflicting or redundant options";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
    }
    Ok(())
}

fn parenthesised(c: &mut Cursor<'_>, o: &mut CopyOptions) -> Result<()> {
    let at = c.position();
    let name = if c.word("DEFAULT") { "default".to_owned() } else { c.ident()? };
    match name.as_str() {
        "default" => set(&mut o.default, text(c)?, at),
        "on_error" => set(&mut o.skips, choice(c, "ON_ERROR", &[("stop", false), ("ignore", true)])?, at),
        "log_verbosity" => {
            use CopyVerbosity::{Count, Silent, Verbose};
            let levels = [("silent", Silent), ("default", Count), ("verbose", Verbose)];
            set(&mut o.verbosity, choice(c, "LOG_VERBOSITY", &levels)?, at)
        }
        "reject_limit" => set(&mut o.reject_limit, reject_limit(c)?, at),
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
        "force_quote" => set(&mut o.force_quote, columns(c)?, at),
        "force_not_null" => set(&mut o.force_not_null, columns(c)?, at),
        "force_null" => set(&mut o.force_null, columns(c)?, at),
        other => {
            let message = format!("option \"{other}\" not recognized");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at))
        }
    }
}

/// The options of PostgreSQL before 9.0, which many tools still write.
fn legacy(c: &mut Cursor<'_>, o: &mut CopyOptions) -> Result<()> {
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
        } else if c.word("DELIMITER") || c.word("DELIMITERS") || c.phrase("USING DELIMITERS") {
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
            set(&mut o.force_quote, columns(c)?, at)?;
        } else if c.words(&["FORCE", "NOT", "NULL"]) {
            set(&mut o.force_not_null, columns(c)?, at)?;
        } else if c.words(&["FORCE", "NULL"]) {
            set(&mut o.force_null, columns(c)?, at)?;
        } else {
            return Ok(());
        }
    }
}

fn text(c: &mut Cursor<'_>) -> Result<String> {
    match c.peek() {
        // PostgreSQL refuses a bare NULL. Scripts for earlier releases mean the word as it is written.
        Some(Token::Word(word)) if c.is_word("NULL") => {
            c.at += 1;
            Ok(word.value.clone())
        }
        _ => super::commands::setting_parameter(c),
    }
}

/// The value of an option that takes one of several words.
fn choice<T: Copy>(c: &mut Cursor<'_>, option: &str, values: &[(&str, T)]) -> Result<T> {
    let (position, given) = (c.position(), text(c)?);
    let found = values.iter().find(|(word, _)| word.eq_ignore_ascii_case(&given));
    found.map(|(_, value)| *value).ok_or_else(|| {
        SqlError::invalid_parameter(format!("COPY {option} \"{given}\" not recognized"))
            .with_position(position)
    })
}

fn reject_limit(c: &mut Cursor<'_>) -> Result<u64> {
    let sign = if c.token(&Token::Minus) { "-" } else { "" };
    let Some(digits) = word_of(c) else {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "reject_limit requires a numeric value"));
    };
    match format!("{sign}{digits}").parse::<i64>() {
        Ok(limit @ 1..) => Ok(limit.unsigned_abs()),
        Ok(limit) => {
            Err(SqlError::invalid_parameter(format!("REJECT_LIMIT ({limit}) must be greater than zero")))
        }
        Err(_) => {
            let message = format!("invalid input syntax for type bigint: \"{digits}\"");
            Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message))
        }
    }
}

/// `*`, `(a, b)` or, in the older syntax, `a, b`.
fn columns(c: &mut Cursor<'_>) -> Result<ForcedColumns> {
    if c.token(&Token::Mul) {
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
            "The encodings are UTF8, EUC_JP, EUC_KR and those with one byte for each character, such as LATIN1 and WIN1252.",
        )),
        Some(encoding) => Ok(encoding),
        None => {
            Err(SqlError::invalid_parameter("argument to option \"encoding\" must be a valid encoding name"))
        }
    }
}

impl CopyOptions {
    /// Checks the options against each other. `from`: the client sends the rows. PostgreSQL 18 has other words and codes
    /// for several of the errors.
    pub(crate) fn format(&self, from: bool, is_18: bool) -> Result<CopyFormat> {
        let kind = self.kind.unwrap_or(CopyKind::Text);
        let header = self.header.unwrap_or_default();
        self.check_binary(is_18)?;
        if header == CopyHeader::Match && !from {
            return Err(refused("cannot use \"match\" with HEADER in COPY TO".to_owned()));
        }
        let csv = kind == CopyKind::Csv;
        let null = self.null.clone().unwrap_or_else(|| if csv { String::new() } else { "\\N".to_owned() });
        let delimiter = byte("delimiter", self.delimiter.as_deref(), if csv { b',' } else { b'\t' })?;
        check_separators(delimiter, &null, csv)?;
        if !csv && (self.quote.is_some() || self.escape.is_some()) {
            return Err(needs_csv(if self.quote.is_some() { "quote" } else { "escape" }, is_18));
        }
        let quote = byte("quote", self.quote.as_deref(), b'"')?;
        if csv && delimiter == quote {
            return Err(SqlError::invalid_parameter("COPY delimiter and quote must be different"));
        }
        let escape = byte("escape", self.escape.as_deref(), quote)?;
        self.check_direction(from, is_18)?;
        if let Some(character) = separator_in(&null, delimiter, csv.then_some(quote), is_18) {
            let message = format!("{character} must not appear in the NULL specification");
            return Err(if is_18 { SqlError::invalid_parameter(message) } else { refused(message) });
        }
        if let Some(default) = &self.default {
            if default.contains(['\n', '\r']) {
                let message = "COPY default representation cannot use newline or carriage return";
                return Err(SqlError::invalid_parameter(message));
            }
            if let Some(character) = separator_in(default, delimiter, csv.then_some(quote), true) {
                return Err(refused(format!("{character} must not appear in the DEFAULT specification")));
            }
            if *default == null {
                return Err(refused(
                    "NULL specification and DEFAULT specification cannot be the same".to_owned(),
                ));
            }
        }
        let verbosity = self.verbosity.unwrap_or_default();
        let skipping =
            (self.skips == Some(true)).then_some(CopySkipping { limit: self.reject_limit, verbosity });
        if self.reject_limit.is_some() && skipping.is_none() {
            return Err(SqlError::invalid_parameter(
                "COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE",
            ));
        }
        Ok(CopyFormat {
            delimiter,
            null,
            header,
            quote,
            escape,
            encoding: self.encoding,
            default: self.default.clone(),
            skipping,
            has_strict_end: is_18,
            ..CopyFormat::of(kind)
        })
    }

    /// Refuses the options that the binary format has no use for.
    fn check_binary(&self, is_18: bool) -> Result<()> {
        if self.kind != Some(CopyKind::Binary) {
            return Ok(());
        }
        let given = [
            ("DELIMITER", self.delimiter.is_some()),
            ("NULL", self.null.is_some()),
            ("DEFAULT", self.default.is_some()),
            ("HEADER", self.header.is_some_and(|header| header != CopyHeader::Absent)),
        ];
        if let Some((what, _)) = given.into_iter().find(|(_, given)| *given) {
            let state = if what == "HEADER" && is_18 {
                SqlState::FEATURE_NOT_SUPPORTED
            } else {
                SqlState::SYNTAX_ERROR
            };
            return Err(SqlError::new(state, format!("cannot specify {what} in BINARY mode")));
        }
        if self.skips == Some(true) {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "only ON_ERROR STOP is allowed in BINARY mode",
            ));
        }
        Ok(())
    }

    /// Refuses the options that belong to the other direction, and the FORCE options outside of CSV.
    fn check_direction(&self, from: bool, is_18: bool) -> Result<()> {
        let (own, other) = if from { ("FROM", "TO") } else { ("TO", "FROM") };
        let misplaced = |what: &str| format!("COPY {what} cannot be used with COPY {own}");
        let forced = [
            ("force quote", self.force_quote.is_some(), !from),
            ("force not null", self.force_not_null.is_some(), from),
            ("force null", self.force_null.is_some(), from),
        ];
        for (what, _, fits) in forced.into_iter().filter(|(_, given, _)| *given) {
            match (self.kind == Some(CopyKind::Csv), fits, is_18) {
                (true, true, _) => {}
                (false, ..) => return Err(needs_csv(what, is_18)),
                (_, _, false) => {
                    return Err(refused(format!("COPY {what} only available using COPY {other}")));
                }
                _ if from => return Err(refused(misplaced(&option_name(what)))),
                _ => return Err(SqlError::invalid_parameter(misplaced(&option_name(what)))),
            }
        }
        match (self.skips, self.freeze, &self.default) {
            _ if from => Ok(()),
            (Some(_), ..) => Err(SqlError::invalid_parameter(misplaced("ON_ERROR"))),
            (_, Some(true), _) if is_18 => Err(SqlError::invalid_parameter(misplaced("FREEZE"))),
            (_, _, Some(_)) => Err(refused(misplaced("DEFAULT"))),
            _ => Ok(()),
        }
    }
}

/// `FORCE_NULL` for `force null`.
fn option_name(words: &str) -> String {
    words.to_uppercase().replace(' ', "_")
}

fn needs_csv(what: &str, is_18: bool) -> SqlError {
    refused(match is_18 {
        true => format!("COPY {} requires CSV mode", option_name(what)),
        false => format!("COPY {what} available only in CSV mode"),
    })
}

/// The name of the delimiter or of the quote, if the text contains one of them.
fn separator_in(text: &str, delimiter: u8, quote: Option<u8>, is_18: bool) -> Option<&'static str> {
    if text.as_bytes().contains(&delimiter) {
        return Some(if is_18 { "COPY delimiter character" } else { "COPY delimiter" });
    }
    quote.filter(|quote| text.as_bytes().contains(quote)).map(|_| "CSV quote character")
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
