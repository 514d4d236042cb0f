//! Names and escapes as SQL writes them: `parse_ident`, `unistr`.

use std::sync::Arc;

use crate::array::ArrayValue;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::registry::Ty::{Bool, Text, TextArray};
use crate::func::registry::{FunctionDef, def};
use crate::state::SqlState;
use crate::types::DataType;

fn is_start(c: char) -> bool {
    c == '_' || c.is_ascii_alphabetic() || !c.is_ascii()
}

/// `parse_ident(text [, strict])`
fn parse_ident(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    parsed_names(a, str::to_ascii_lowercase, str::trim_ascii_start)
}

/// The parts of a qualified name. `fold` is applied to those without quotes.
pub(super) fn parsed_names(
    a: &[Datum],
    fold: fn(&str) -> String,
    skip_blanks: fn(&str) -> &str,
) -> Result<Datum> {
    let text = a[0].expect_str().unwrap_or_default();
    let is_strict = a.get(1).and_then(Datum::expect_bool).unwrap_or(true);
    let invalid = |detail: &'static str| {
        let e = SqlError::invalid_parameter(format!("string is not a valid identifier: \"{text}\""));
        if detail.is_empty() { e } else { e.with_detail(detail) }
    };
    let mut names = Vec::new();
    let mut rest = skip_blanks(text);
    loop {
        let after_dot = !names.is_empty();
        if let Some(quoted) = rest.strip_prefix('"') {
            let (name, tail) =
                quoted_name(quoted).ok_or_else(|| invalid("String has unclosed double quotes."))?;
            if name.is_empty() {
                return Err(invalid("Quoted identifier must not be empty."));
            }
            names.push(Datum::from(name));
            rest = tail;
        } else if rest.starts_with(is_start) {
            let end = rest.find(|c| !is_start(c) && !matches!(c, '0'..='9' | '$')).unwrap_or(rest.len());
            names.push(Datum::from(fold(&rest[..end])));
            rest = &rest[end..];
        } else if rest.starts_with('.') {
            return Err(invalid("No valid identifier before \".\"."));
        } else {
            return Err(invalid(if after_dot { "No valid identifier after \".\"." } else { "" }));
        }
        rest = skip_blanks(rest);
        match rest.strip_prefix('.') {
            Some(next) => rest = skip_blanks(next),
            None if rest.is_empty() || !is_strict => break,
            None => return Err(invalid("")),
        }
    }
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Text, names))))
}

/// A name up to its closing quotation mark, and what is behind that.
fn quoted_name(mut text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    loop {
        let end = text.find('"')?;
        name.push_str(&text[..end]);
        text = &text[end + 1..];
        match text.strip_prefix('"') {
            Some(more) => {
                name.push('"');
                text = more;
            }
            None => return Some((name, text)),
        }
    }
}

/// `unistr`: characters by their numbers.
fn unistr(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let syntax = |message: String| SqlError::new(SqlState::SYNTAX_ERROR, message);
    let lone = || syntax("invalid Unicode surrogate pair".to_owned());
    let mut out = String::new();
    let mut rest = a[0].expect_str().unwrap_or_default();
    // The first half of a pair that stands for one character.
    let mut high: Option<u32> = None;
    while let Some(at) = rest.find('\\') {
        let escape = &rest[at + 1..];
        if high.is_some() && (at > 0 || escape.starts_with('\\')) {
            return Err(lone());
        }
        out.push_str(&rest[..at]);
        if let Some(after) = escape.strip_prefix('\\') {
            out.push('\\');
            rest = after;
            continue;
        }
        let (skip, digits) = match escape.as_bytes().first() {
            Some(b'+') => (1, 6),
            Some(b'u') => (1, 4),
            Some(b'U') => (1, 8),
            _ => (0, 4),
        };
        let code = escape.get(skip..skip + digits).filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
        let code = code.ok_or_else(|| {
            syntax("invalid Unicode escape".to_owned())
                .with_hint("Unicode escapes must be \\XXXX, \\+XXXXXX, \\uXXXX, or \\UXXXXXXXX.")
        })?;
        let code = u32::from_str_radix(code, 16).expect("hexadecimal digits");
        rest = &escape[skip + digits..];
        match (high.take(), code) {
            (None, 0xd800..=0xdbff) => high = Some(code),
            (Some(high), 0xdc00..=0xdfff) => {
                let code = 0x10000 + ((high - 0xd800) << 10) + (code - 0xdc00);
                out.push(char::from_u32(code).expect("two halves make a character"));
            }
            (Some(_), _) | (None, 0xdc00..=0xdfff) => return Err(lone()),
            (None, code) => match char::from_u32(code).filter(|c| *c != '\0') {
                Some(c) => out.push(c),
                None => {
                    return Err(SqlError::invalid_parameter(format!(
                        "invalid Unicode code point: {code:04X}"
                    )));
                }
            },
        }
    }
    if high.is_some() {
        return Err(lone());
    }
    out.push_str(rest);
    Ok(Datum::from(out))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("parse_ident", &[Text], TextArray, parse_ident),
    def("parse_ident", &[Text, Bool], TextArray, parse_ident),
    def("unistr", &[Text], Text, unistr),
];
