//! The texts within a `json` or `jsonb`, which full-text search takes.

use std::borrow::Cow;

use super::json_access::Document;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::json::{Lexer, Token};
use crate::format::quote_json;
use crate::jsonb::parse::unescaped;
use crate::jsonb::{Kind, Node, Value};

/// What is given each text.
pub(crate) type EachString<'f> = &'f mut dyn FnMut(&str);

/// Which parts of a document count.
#[derive(Clone, Copy, Default)]
pub(crate) struct Leaves {
    pub(crate) strings: bool,
    pub(crate) numbers: bool,
    pub(crate) booleans: bool,
    pub(crate) keys: bool,
}

impl Leaves {
    pub(crate) const ALL: Leaves = Leaves { strings: true, numbers: true, booleans: true, keys: true };
    pub(crate) const STRINGS: Leaves = Leaves { strings: true, numbers: false, booleans: false, keys: false };
}

/// Calls `visit` for each token of a `json`, with its text and `true` for a key. It does not recurse, because a `json`
/// may be nested to any depth.
fn each_token(json: &Datum, mut visit: impl FnMut(Token, &str, bool) -> Result<()>) -> Result<()> {
    let text = json.expect_str().unwrap_or_default();
    let mut lexer = Lexer::new(text);
    loop {
        let token = lexer.token()?;
        if token == Token::End {
            return Ok(());
        }
        visit(token, lexer.shown(), text[lexer.at()..].trim_ascii_start().starts_with(':'))?;
    }
}

fn each(document: Node<'_>, leaves: Leaves, take: EachString<'_>) -> Result<()> {
    let counts = match document.kind() {
        Kind::Object => {
            for (key, value) in document.members() {
                if leaves.keys {
                    take(key);
                }
                each(value, leaves, take)?;
            }
            false
        }
        Kind::Array => {
            document.items().try_for_each(|item| each(item, leaves, take))?;
            false
        }
        Kind::String => leaves.strings,
        Kind::Number => leaves.numbers,
        Kind::Bool(_) => leaves.booleans,
        Kind::Null => false,
    };
    if counts && let Some(text) = Document::text(document)?.expect_str() {
        take(text);
    }
    Ok(())
}

/// Calls `take` for each part that counts, in their order.
pub(crate) fn each_string(json: &Datum, leaves: Leaves, take: EachString<'_>) -> Result<()> {
    match json {
        Datum::Jsonb(_) => each(<Node<'_> as Document<'_>>::of(json), leaves, take),
        _ => each_token(json, |token, text, is_key| {
            let counts = match token {
                Token::String if is_key => leaves.keys,
                Token::String => leaves.strings,
                Token::Scalar if matches!(text, "true" | "false") => leaves.booleans,
                Token::Scalar => leaves.numbers && text != "null",
                _ => false,
            };
            if counts {
                let text = if token == Token::String { unescaped(text)? } else { Cow::Borrowed(text) };
                take(&text);
            }
            Ok(())
        }),
    }
}

/// The strings of a `jsonb` that is one, or an array of them.
pub(crate) fn flags(json: &Datum) -> Result<Vec<String>> {
    const HINT: &str = "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".";
    let document = <Node<'_> as Document<'_>>::of(json);
    let items = match document.kind() {
        Kind::String => return Ok(document.string().map(str::to_owned).into_iter().collect()),
        Kind::Array => document.items(),
        Kind::Object => {
            return Err(SqlError::invalid_parameter("wrong flag type, only arrays and scalars are allowed"));
        }
        _ => {
            return Err(SqlError::invalid_parameter("flag array element is not a string").with_hint(HINT));
        }
    };
    let string = |item: Node<'_>| {
        let refused = || SqlError::invalid_parameter("flag array element is not a string").with_hint(HINT);
        item.string().map(str::to_owned).ok_or_else(refused)
    };
    items.map(string).collect()
}

fn changed<'a>(node: Node<'a>, change: &dyn Fn(&str) -> String) -> Value<'a> {
    match Value::open(node) {
        Value::Array(_) => Value::Array(node.items().map(|item| changed(item, change)).collect()),
        Value::Object(_) => {
            let members = node.members().map(|(key, value)| (Cow::Borrowed(key), changed(value, change)));
            Value::Object(members.collect())
        }
        other => node.string().map_or(other, |text| Value::String(Cow::Owned(change(text)))),
    }
}

/// The document with other strings as values.
pub(crate) fn changed_strings(json: &Datum, change: &dyn Fn(&str) -> String) -> Result<Datum> {
    if let Datum::Jsonb(_) = json {
        return changed(<Node<'_> as Document<'_>>::of(json), change).finish().map(Datum::Jsonb);
    }
    let mut out = String::new();
    each_token(json, |token, text, is_key| {
        match token {
            Token::String if is_key => quote_json(&unescaped(text)?, &mut out),
            Token::String => quote_json(&change(&unescaped(text)?), &mut out),
            _ => out.push_str(text),
        }
        Ok(())
    })?;
    Ok(Datum::from(out))
}
