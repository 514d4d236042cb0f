//! The constructors `JSON_OBJECT`, `JSON_ARRAY`, `JSON` and `JSON_SCALAR`, and the predicate `IS JSON`.
//!
//! Keys and values arrive as JSON texts, as for `json_build_object`.

use std::borrow::Cow;
use std::collections::HashSet;

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::json::{Lexer, Token};
use crate::format::{check_json, client_text};
use crate::func::{FunctionDef, Ty, def};
use crate::jsonb::Kind;
use crate::jsonb::parse::{Written, unescaped};
use crate::state::SqlState;

/// The clauses of a constructor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BuildOptions {
    /// `ABSENT ON NULL`
    pub skips_nulls: bool,
    /// `WITH UNIQUE KEYS`
    pub is_unique: bool,
    /// The result becomes a `jsonb`, whose errors differ.
    pub is_binary: bool,
}

impl BuildOptions {
    /// The first argument of [`OBJECT`] and [`ARRAY`], an integer.
    pub fn datum(self) -> Datum {
        Datum::Int(
            i64::from(self.skips_nulls) | (i64::from(self.is_unique) << 1) | (i64::from(self.is_binary) << 2),
        )
    }

    fn of(datum: &Datum) -> BuildOptions {
        let bits = datum.expect_int().unwrap_or_default();
        BuildOptions { skips_nulls: bits & 1 != 0, is_unique: bits & 2 != 0, is_binary: bits & 4 != 0 }
    }
}

/// The kind of value that `IS JSON` asks for. Its number is the second argument of [`IS_JSON`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JsonKind {
    /// Any kind.
    Value,
    /// No array and no object.
    Scalar,
    /// An array.
    Array,
    /// An object.
    Object,
}

/// `JSON_OBJECT`, of its options and then keys and values in turn.
pub static OBJECT: FunctionDef = def("JSON_OBJECT", &[], Ty::Json, object).on_null();

/// `JSON_ARRAY`, of its options and then the elements.
pub static ARRAY: FunctionDef = def("JSON_ARRAY", &[], Ty::Json, array).on_null();

/// `to_json` for the types whose JSON depends on no setting.
pub static SCALAR: FunctionDef = crate::func::typed("JSON_SCALAR", &[], Ty::Json, crate::func::to_json);

/// `JSON(text WITH UNIQUE KEYS)`
pub static UNIQUE_KEYS: FunctionDef = def("JSON", &[], Ty::Json, with_unique_keys);

/// The text in a `bytea`, which is in UTF-8. Unlike `convert_from`, this is immutable.
pub static DECODED: FunctionDef = def("convert_from", &[], Ty::Text, |_, args| match &args[0] {
    Datum::Bytea(bytes) => client_text(bytes).map(Datum::from),
    _ => Err(SqlError::internal("only bytes are decoded")),
});

/// The inverse of [`DECODED`].
pub static ENCODED: FunctionDef = def("convert_to", &[], Ty::Bytea, |_, args| {
    Ok(Datum::bytea(args[0].expect_str().unwrap_or_default().as_bytes()))
});

/// `IS JSON`, of the value, a [`JsonKind`], and whether keys must be unique.
pub static IS_JSON: FunctionDef = def("IS_JSON", &[], Ty::Bool, is_json);

/// The JSON of a scalar as the key of a member. A key of another type than text is its text.
pub(crate) fn key_text(json: &str) -> Cow<'_, str> {
    if json.starts_with('"') { Cow::Borrowed(json) } else { Cow::Owned(format!("\"{json}\"")) }
}

/// The error of a NULL as a key of a `json`, since PostgreSQL 16.
pub(crate) fn null_key() -> SqlError {
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key")
}

fn duplicate_key(key: Option<&str>) -> SqlError {
    let message =
        format!("duplicate JSON object key value{}", key.map(|key| format!(": {key}")).unwrap_or_default());
    SqlError::new(SqlState::DUPLICATE_JSON_OBJECT_KEY_VALUE, message)
}

/// Refuses a key that comes twice among keys and values in turn. Members whose value is NULL count, too.
pub(crate) fn check_distinct(members: &[Datum], is_binary: bool) -> Result<()> {
    let mut seen = HashSet::with_capacity(members.len() / 2);
    for key in members.iter().step_by(2).filter_map(Datum::expect_str) {
        meridian_budget::tick(16);
        if !seen.insert(key_text(key)) {
            return Err(duplicate_key(Some(&*key_text(key)).filter(|_| !is_binary)));
        }
    }
    Ok(())
}

fn object(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let (options, members) = (BuildOptions::of(&args[0]), &args[1..]);
    let mut parts = Vec::with_capacity(members.len() / 2);
    for (i, pair) in members.chunks_exact(2).enumerate() {
        let key = pair[0].expect_str().ok_or_else(|| match options.is_binary {
            true => SqlError::invalid_parameter(format!("argument {}: key must not be null", 2 * i + 1)),
            false => null_key(),
        })?;
        if !(options.skips_nulls && pair[1].is_null()) {
            parts.push(format!("{} : {}", key_text(key), pair[1].expect_str().unwrap_or("null")));
        }
    }
    if options.is_unique {
        check_distinct(members, options.is_binary)?;
    }
    Ok(Datum::from(format!("{{{}}}", parts.join(", "))))
}

fn array(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let skips_nulls = BuildOptions::of(&args[0]).skips_nulls;
    let kept = args[1..].iter().filter(|value| !(skips_nulls && value.is_null()));
    let elements: Vec<&str> = kept.map(|value| value.expect_str().unwrap_or("null")).collect();
    Ok(Datum::from(format!("[{}]", elements.join(", "))))
}

/// `true` if no object in a valid JSON text has a key twice.
fn has_unique_keys(text: &str) -> Result<bool> {
    let mut lexer = Lexer::new(text);
    let mut objects: Vec<HashSet<Cow<'_, str>>> = Vec::new();
    let mut last_string = "";
    loop {
        match lexer.token()? {
            Token::ObjectStart => objects.push(HashSet::new()),
            Token::ObjectEnd => drop(objects.pop()),
            Token::String => last_string = lexer.shown(),
            Token::Colon => {
                let keys = objects.last_mut().expect("a colon stands in an object");
                if !keys.insert(unescaped(last_string)?) {
                    return Ok(false);
                }
            }
            Token::End => return Ok(true),
            Token::ArrayStart | Token::ArrayEnd | Token::Comma | Token::Scalar => {}
        }
    }
}

fn with_unique_keys(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let text = args[0].expect_str().unwrap_or_default();
    check_json(text)?;
    if has_unique_keys(text)? { Ok(args[0].clone()) } else { Err(duplicate_key(None)) }
}

fn is_json(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let of_text = |text: &str| {
        let is_valid = check_json(text).is_ok()
            && (args[2].expect_bool() != Some(true) || has_unique_keys(text).unwrap_or(false));
        is_valid.then(|| Written::new(text).kind())
    };
    let kind = match &args[0] {
        Datum::Jsonb(document) => Some(document.root().kind()),
        Datum::Bytea(bytes) => of_text(client_text(bytes)?),
        text => of_text(text.expect_str().unwrap_or_default()),
    };
    let own = kind.map(|kind| match kind {
        Kind::Array => JsonKind::Array,
        Kind::Object => JsonKind::Object,
        _ => JsonKind::Scalar,
    });
    let is_wanted = |kind: JsonKind| args[1].expect_int() == Some(kind as i64);
    Ok(Datum::Bool(own.is_some_and(|own| is_wanted(own) || is_wanted(JsonKind::Value))))
}
