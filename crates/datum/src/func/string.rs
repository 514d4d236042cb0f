//! String functions and operators. Lengths and positions count characters.

use crate::characters::{is_alphanumeric, lower, to_lower, to_upper, upper};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::to_text;
use crate::func::access::{bytes, int, text};
use crate::func::registry::Ty::{Any, Bool, Bytea, Char, Int4, Text, TextArray};
use crate::func::registry::{FunctionDef, ResolvedFunction, Ty, def, typed};
use crate::state::SqlState;
use crate::types::DataType;

/// Longest string a function may make (PostgreSQL's `MaxAllocSize`).
const MAX_LENGTH: usize = 0x3fff_ffff;

fn string(s: impl Into<std::sync::Arc<str>>) -> Result<Datum> {
    Ok(Datum::Text(s.into()))
}

fn too_long() -> SqlError {
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "requested length too large")
}

fn joined(a: &str, b: &str) -> Result<Datum> {
    if a.len() + b.len() > MAX_LENGTH {
        return Err(too_long());
    }
    let mut s = String::with_capacity(a.len() + b.len());
    s.push_str(a);
    s.push_str(b);
    string(s)
}

fn concat_any(ctx: &EvalContext, call: &ResolvedFunction, a: &[Datum]) -> Result<Datum> {
    joined(&plain(ctx, &a[0], &call.arg_types[0])?, &plain(ctx, &a[1], &call.arg_types[1])?)
}

/// A value's text as a cast to `text` has it.
fn plain(ctx: &EvalContext, d: &Datum, ty: &DataType) -> Result<String> {
    Ok(match d {
        Datum::Text(s) => s.to_string(),
        Datum::Char(s) => s.trim_end_matches(' ').to_owned(),
        Datum::Bool(b) => b.to_string(),
        // The cast of an `inet` shows the mask that its output leaves out.
        Datum::Plain(_) => match crate::plain::convert(ctx, d, ty, &DataType::Text) {
            Some(cast) => to_text(ctx, &cast?, &DataType::Text),
            None => to_text(ctx, d, ty),
        },
        other => to_text(ctx, other, ty),
    })
}

/// A double's text as its output function has it.
pub(super) fn output_f64(v: f64) -> String {
    to_text(&EvalContext::default(), &Datum::Float8(v), &DataType::Float8)
}

/// A `char(n)` as it is compared.
fn padded(d: &Datum) -> &str {
    text(d).trim_end_matches(' ')
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    // By bytes, which is how strings are compared anyway.
    def("~<~", &[Text, Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).cmp(text(&a[1])).is_lt()))),
    def("~<~", &[Char, Char], Bool, |_, a| Ok(Datum::Bool(padded(&a[0]).cmp(padded(&a[1])).is_lt()))),
    def("~<=~", &[Text, Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).cmp(text(&a[1])).is_le()))),
    def("~<=~", &[Char, Char], Bool, |_, a| Ok(Datum::Bool(padded(&a[0]).cmp(padded(&a[1])).is_le()))),
    def("~>~", &[Text, Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).cmp(text(&a[1])).is_gt()))),
    def("~>~", &[Char, Char], Bool, |_, a| Ok(Datum::Bool(padded(&a[0]).cmp(padded(&a[1])).is_gt()))),
    def("~>=~", &[Text, Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).cmp(text(&a[1])).is_ge()))),
    def("~>=~", &[Char, Char], Bool, |_, a| Ok(Datum::Bool(padded(&a[0]).cmp(padded(&a[1])).is_ge()))),
    def("||", &[Text, Text], Text, |_, a| joined(text(&a[0]), text(&a[1]))),
    typed("||", &[Text, Ty::AnyNonArray], Text, concat_any).stable(),
    typed("||", &[Ty::AnyNonArray, Text], Text, concat_any).stable(),
    def("||", &[Bytea, Bytea], Bytea, |_, a| Ok(Datum::bytea([bytes(&a[0]), bytes(&a[1])].concat()))),
    def("^@", &[Text, Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).starts_with(text(&a[1]))))),
];

fn count(n: usize) -> Result<Datum> {
    Ok(Datum::Int(n as i64))
}

fn char_length(s: &str) -> usize {
    if s.is_ascii() { s.len() } else { s.chars().count() }
}

/// The byte offset of a character's index; the end for indices beyond it.
fn offset(s: &str, index: usize) -> usize {
    if s.is_ascii() {
        return index.min(s.len());
    }
    s.char_indices().nth(index).map_or(s.len(), |(i, _)| i)
}

/// The characters from 1-based `start`, `length` of them.
fn substring(s: &str, start: i64, length: Option<i64>) -> Result<&str> {
    let end = match length {
        Some(n) if n < 0 => {
            // The start may lie so far off that the end is no number; the length is still what is wrong.
            return Err(SqlError::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
        }
        Some(n) => start.saturating_add(n),
        None => i64::MAX,
    };
    let from = start.max(1);
    if end <= from {
        return Ok("");
    }
    let begin = offset(s, (from - 1) as usize);
    let rest = &s[begin..];
    Ok(&rest[..offset(rest, usize::try_from(end - from).unwrap_or(usize::MAX))])
}

fn byte_substring(b: &[u8], start: i64, length: Option<i64>) -> Result<&[u8]> {
    let end = match length {
        Some(n) if n < 0 => {
            return Err(SqlError::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
        }
        Some(n) => start.saturating_add(n),
        None => i64::MAX,
    };
    let from = start.max(1);
    let begin = ((from - 1) as usize).min(b.len());
    let stop = usize::try_from(end - 1).unwrap_or(0).clamp(begin, b.len());
    Ok(&b[begin..stop])
}

/// 1-based position of a substring in characters, 0 when absent.
fn position(haystack: &str, needle: &str) -> i64 {
    haystack.find(needle).map_or(0, |i| char_length(&haystack[..i]) as i64 + 1)
}

fn trimmed<'a>(s: &'a str, set: &str, front: bool, back: bool) -> &'a str {
    let is_in_set = |c: char| {
        meridian_budget::tick(set.len());
        set.contains(c)
    };
    let mut s = s;
    if front {
        s = s.trim_start_matches(is_in_set);
    }
    if back {
        s = s.trim_end_matches(is_in_set);
    }
    s
}

fn trim(a: &[Datum], front: bool, back: bool) -> Result<Datum> {
    let set = a.get(1).map_or(" ", text);
    string(trimmed(text(&a[0]), set, front, back))
}

/// The first `n` characters; a negative `n` leaves that many off the end.
fn left(s: &str, n: i64) -> &str {
    let keep = if n >= 0 { n as usize } else { char_length(s).saturating_sub(n.unsigned_abs() as usize) };
    &s[..offset(s, keep)]
}

fn right(s: &str, n: i64) -> &str {
    // PostgreSQL's negation of this length overflows, and it skips nothing.
    if n == i64::from(i32::MIN) {
        return s;
    }
    let len = char_length(s);
    let skip = if n >= 0 { len.saturating_sub(n as usize) } else { (n.unsigned_abs() as usize).min(len) };
    &s[offset(s, skip)..]
}

fn pad(ctx: &EvalContext, a: &[Datum], front: bool) -> Result<Datum> {
    let (s, want, fill) = (text(&a[0]), int(&a[1]).max(0) as usize, a.get(2).map_or(" ", text));
    if want > MAX_LENGTH / 4 && !fill.is_empty() {
        return Err(too_long());
    }
    let have = char_length(s);
    if have >= want || fill.is_empty() {
        return string(&s[..offset(s, want)]);
    }
    ctx.allow(want)?;
    let padding: String = fill.chars().cycle().take(want - have).collect();
    if front { joined(&padding, s) } else { joined(s, &padding) }
}

fn repeat(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (s, n) = (text(&a[0]), int(&a[1]).max(0) as usize);
    if s.len().checked_mul(n).is_none_or(|len| len > MAX_LENGTH) {
        return Err(too_long());
    }
    ctx.allow(s.len() * n)?;
    string(s.repeat(n))
}

fn replace(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (s, from, to) = (text(&a[0]), text(&a[1]), text(&a[2]));
    if from.is_empty() || !s.contains(from) {
        return Ok(a[0].clone());
    }
    if to.len() > from.len() {
        let bytes = s.len().saturating_add(s.matches(from).count().saturating_mul(to.len() - from.len()));
        if bytes > MAX_LENGTH {
            return Err(too_long());
        }
        ctx.allow(bytes)?;
    }
    string(s.replace(from, to))
}

fn translate(a: &[Datum]) -> Result<Datum> {
    let (s, from, to) = (text(&a[0]), text(&a[1]), text(&a[2]));
    let to: Vec<char> = to.chars().collect();
    let mapped: String = s
        .chars()
        .inspect(|_| meridian_budget::tick(from.len()))
        .filter_map(|c| match from.chars().position(|f| f == c) {
            None => Some(c),
            Some(i) => to.get(i).copied(),
        })
        .collect();
    string(mapped)
}

pub(super) fn split_part(a: &[Datum]) -> Result<Datum> {
    let (s, delimiter, n) = (text(&a[0]), text(&a[1]), int(&a[2]));
    if n == 0 {
        return Err(SqlError::invalid_parameter("field position must not be zero"));
    }
    if delimiter.is_empty() {
        return string(if n == 1 || n == -1 { s } else { "" });
    }
    let index = n.unsigned_abs() as usize - 1;
    // A search from the end would split elsewhere if delimiters overlap, as `--` does in `---`.
    let index = if n > 0 { Some(index) } else { s.matches(delimiter).count().checked_sub(index) };
    string(index.and_then(|index| s.split(delimiter).nth(index)).unwrap_or(""))
}

fn initcap(s: &str) -> String {
    let mut in_word = false;
    let mut out = String::with_capacity(s.len());
    for c in s.chars() {
        out.push(if in_word { lower(c) } else { upper(c) });
        in_word = is_alphanumeric(c);
    }
    out
}

fn chr(a: &[Datum]) -> Result<Datum> {
    let code = int(&a[0]);
    if code < 0 {
        return Err(SqlError::invalid_parameter("character number must be positive"));
    }
    if code == 0 {
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "null character not permitted"));
    }
    match u32::try_from(code).ok().and_then(char::from_u32) {
        Some(c) => string(c.to_string()),
        None => {
            let what = if code > 0x10_ffff { "too large for encoding" } else { "not valid for encoding" };
            Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("requested character {what}: {code}"),
            ))
        }
    }
}

fn concat(ctx: &EvalContext, call: &ResolvedFunction, a: &[Datum]) -> Result<Datum> {
    string(call.typed(a).filter(|(d, _)| !d.is_null()).map(|(d, ty)| to_text(ctx, d, ty)).collect::<String>())
}

fn concat_ws(ctx: &EvalContext, call: &ResolvedFunction, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let parts: Vec<String> =
        call.typed(a).skip(1).filter(|(d, _)| !d.is_null()).map(|(d, ty)| to_text(ctx, d, ty)).collect();
    string(parts.join(text(&a[0])))
}

pub(super) fn quote_identifier(ctx: &EvalContext, s: &str) -> String {
    let mut chars = s.chars();
    let safe_start = chars.next().is_some_and(|c| c.is_ascii_lowercase() || c == '_');
    let safe = safe_start && chars.all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    let is_key_word = RESERVED.contains(&s) || RESERVED_IN_18.contains(&s) && ctx.postgres_version().is_18();
    if safe && !is_key_word && !ctx.formats.quotes_all_identifiers {
        s.to_owned()
    } else {
        format!("\"{}\"", s.replace('"', "\"\""))
    }
}

/// The words that PostgreSQL 16 to 18 have added to [`RESERVED`].
#[rustfmt::skip]
const RESERVED_IN_18: &[&str] = &[
    "json", "json_array", "json_arrayagg", "json_exists", "json_object", "json_objectagg", "json_query", "json_scalar",
    "json_serialize", "json_table", "json_value", "merge_action", "system_user",
];

/// Words that `quote_ident` must quote: PostgreSQL's keywords but for the unreserved ones.
const RESERVED: &[&str] = &[
    "all",
    "analyse",
    "analyze",
    "and",
    "any",
    "array",
    "as",
    "asc",
    "asymmetric",
    "authorization",
    "between",
    "bigint",
    "binary",
    "bit",
    "boolean",
    "both",
    "case",
    "cast",
    "char",
    "character",
    "check",
    "coalesce",
    "collate",
    "collation",
    "column",
    "concurrently",
    "constraint",
    "create",
    "cross",
    "current_catalog",
    "current_date",
    "current_role",
    "current_schema",
    "current_time",
    "current_timestamp",
    "current_user",
    "dec",
    "decimal",
    "default",
    "deferrable",
    "desc",
    "distinct",
    "do",
    "else",
    "end",
    "except",
    "exists",
    "extract",
    "false",
    "fetch",
    "float",
    "for",
    "foreign",
    "freeze",
    "from",
    "full",
    "grant",
    "greatest",
    "group",
    "grouping",
    "having",
    "ilike",
    "in",
    "initially",
    "inner",
    "inout",
    "int",
    "integer",
    "intersect",
    "interval",
    "into",
    "is",
    "isnull",
    "join",
    "lateral",
    "leading",
    "least",
    "left",
    "like",
    "limit",
    "localtime",
    "localtimestamp",
    "national",
    "natural",
    "nchar",
    "none",
    "normalize",
    "not",
    "notnull",
    "null",
    "nullif",
    "numeric",
    "offset",
    "on",
    "only",
    "or",
    "order",
    "out",
    "outer",
    "overlaps",
    "overlay",
    "placing",
    "position",
    "precision",
    "primary",
    "real",
    "references",
    "returning",
    "right",
    "row",
    "select",
    "session_user",
    "setof",
    "similar",
    "smallint",
    "some",
    "substring",
    "symmetric",
    "table",
    "tablesample",
    "then",
    "time",
    "timestamp",
    "to",
    "trailing",
    "treat",
    "trim",
    "true",
    "union",
    "unique",
    "user",
    "using",
    "values",
    "varchar",
    "variadic",
    "verbose",
    "when",
    "where",
    "window",
    "with",
    "xmlattributes",
    "xmlconcat",
    "xmlelement",
    "xmlexists",
    "xmlforest",
    "xmlnamespaces",
    "xmlparse",
    "xmlpi",
    "xmlroot",
    "xmlserialize",
    "xmltable",
];

pub(super) fn quote_literal(s: &str) -> String {
    let quoted = s.replace('\'', "''");
    if s.contains('\\') { format!("E'{}'", quoted.replace('\\', "\\\\")) } else { format!("'{quoted}'") }
}

fn overlay(a: &[Datum]) -> Result<Datum> {
    let (s, new, from) = (text(&a[0]), text(&a[1]), int(&a[2]));
    let count = a.get(3).map_or(char_length(new) as i64, int);
    if from <= 0 {
        return Err(SqlError::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    let after = from + count;
    if i32::try_from(after).is_err() {
        return Err(SqlError::out_of_range("integer"));
    }
    let head = substring(s, 1, Some(from - 1))?;
    let tail = substring(s, after, None)?;
    string(format!("{head}{new}{tail}"))
}

fn string_to_array(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let s = text(&a[0]);
    let null_text = a.get(2).filter(|d| !d.is_null()).map(text);
    let element = |part: &str| if null_text == Some(part) { Datum::Null } else { Datum::from(part) };
    let elements = match &a[1] {
        _ if s.is_empty() => Vec::new(),
        Datum::Null => s.split_inclusive(|_| true).map(element).collect(),
        d if text(d).is_empty() => vec![element(s)],
        d => s.split(text(d)).map(element).collect(),
    };
    Ok(Datum::Array(std::sync::Arc::new(crate::array::ArrayValue::new(DataType::Text, elements))))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("length", &[Text], Int4, |_, a| count(char_length(text(&a[0])))),
    def("length", &[Char], Int4, |_, a| count(char_length(text(&a[0]).trim_end_matches(' ')))),
    def("length", &[Bytea], Int4, |_, a| count(crate::large::octets(&a[0]))),
    def("char_length", &[Text], Int4, |_, a| count(char_length(text(&a[0])))),
    def("char_length", &[Char], Int4, |_, a| count(char_length(text(&a[0]).trim_end_matches(' ')))),
    def("character_length", &[Text], Int4, |_, a| count(char_length(text(&a[0])))),
    def("character_length", &[Char], Int4, |_, a| count(char_length(text(&a[0]).trim_end_matches(' ')))),
    def("octet_length", &[Text], Int4, |_, a| count(crate::large::octets(&a[0]))),
    def("octet_length", &[Char], Int4, |_, a| count(text(&a[0]).len())),
    def("octet_length", &[Bytea], Int4, |_, a| count(crate::large::octets(&a[0]))),
    def("bit_length", &[Text], Int4, |_, a| count(text(&a[0]).len() * 8)),
    def("bit_length", &[Bytea], Int4, |_, a| count(bytes(&a[0]).len() * 8)),
    def("lower", &[Text], Text, |_, a| string(to_lower(text(&a[0])))),
    def("upper", &[Text], Text, |_, a| string(to_upper(text(&a[0])))),
    def("initcap", &[Text], Text, |_, a| string(initcap(text(&a[0])))),
    def("substr", &[Text, Int4], Text, |_, a| string(substring(text(&a[0]), int(&a[1]), None)?)),
    def("substr", &[Text, Int4, Int4], Text, |_, a| {
        string(substring(text(&a[0]), int(&a[1]), Some(int(&a[2])))?)
    }),
    def("substring", &[Text, Int4], Text, |_, a| string(substring(text(&a[0]), int(&a[1]), None)?)),
    def("substring", &[Text, Int4, Int4], Text, |_, a| {
        string(substring(text(&a[0]), int(&a[1]), Some(int(&a[2])))?)
    }),
    def("substr", &[Bytea, Int4], Bytea, |_, a| {
        Ok(Datum::bytea(byte_substring(bytes(&a[0]), int(&a[1]), None)?))
    }),
    def("substr", &[Bytea, Int4, Int4], Bytea, |_, a| {
        Ok(Datum::bytea(byte_substring(bytes(&a[0]), int(&a[1]), Some(int(&a[2])))?))
    }),
    def("substring", &[Bytea, Int4], Bytea, |_, a| {
        Ok(Datum::bytea(byte_substring(bytes(&a[0]), int(&a[1]), None)?))
    }),
    def("substring", &[Bytea, Int4, Int4], Bytea, |_, a| {
        Ok(Datum::bytea(byte_substring(bytes(&a[0]), int(&a[1]), Some(int(&a[2])))?))
    }),
    def("overlay", &[Text, Text, Int4], Text, |_, a| overlay(a)),
    def("overlay", &[Text, Text, Int4, Int4], Text, |_, a| overlay(a)),
    def("position", &[Text, Text], Int4, |_, a| Ok(Datum::Int(position(text(&a[0]), text(&a[1]))))),
    def("strpos", &[Text, Text], Int4, |_, a| Ok(Datum::Int(position(text(&a[0]), text(&a[1]))))),
    def("btrim", &[Text], Text, |_, a| trim(a, true, true)),
    def("btrim", &[Text, Text], Text, |_, a| trim(a, true, true)),
    def("ltrim", &[Text], Text, |_, a| trim(a, true, false)),
    def("ltrim", &[Text, Text], Text, |_, a| trim(a, true, false)),
    def("rtrim", &[Text], Text, |_, a| trim(a, false, true)),
    def("rtrim", &[Text, Text], Text, |_, a| trim(a, false, true)),
    def("left", &[Text, Int4], Text, |_, a| string(left(text(&a[0]), int(&a[1])))),
    def("right", &[Text, Int4], Text, |_, a| string(right(text(&a[0]), int(&a[1])))),
    def("lpad", &[Text, Int4], Text, |ctx, a| pad(ctx, a, true)),
    def("lpad", &[Text, Int4, Text], Text, |ctx, a| pad(ctx, a, true)),
    def("rpad", &[Text, Int4], Text, |ctx, a| pad(ctx, a, false)),
    def("rpad", &[Text, Int4, Text], Text, |ctx, a| pad(ctx, a, false)),
    def("repeat", &[Text, Int4], Text, repeat),
    def("reverse", &[Text], Text, |_, a| string(text(&a[0]).chars().rev().collect::<String>())),
    def("replace", &[Text, Text, Text], Text, replace),
    def("translate", &[Text, Text, Text], Text, |_, a| translate(a)),
    def("split_part", &[Text, Text, Int4], Text, |_, a| split_part(a)),
    def("starts_with", &[Text, Text], Bool, |_, a| Ok(Datum::Bool(text(&a[0]).starts_with(text(&a[1]))))),
    def("ascii", &[Text], Int4, |_, a| {
        Ok(Datum::Int(text(&a[0]).chars().next().map_or(0, |c| i64::from(u32::from(c)))))
    }),
    def("chr", &[Int4], Text, |_, a| chr(a)),
    typed("concat", &[Any], Text, concat).variadic().on_null().stable(),
    typed("concat_ws", &[Text, Any], Text, concat_ws).variadic().on_null().stable(),
    def("quote_ident", &[Text], Text, |ctx, a| string(quote_identifier(ctx, text(&a[0])))),
    def("quote_literal", &[Text], Text, |_, a| string(quote_literal(text(&a[0])))),
    typed("quote_literal", &[Ty::AnyElement], Text, |ctx, call, a| {
        string(quote_literal(&plain(ctx, &a[0], &call.arg_types[0])?))
    })
    .stable(),
    def("quote_nullable", &[Text], Text, |_, a| {
        string(if a[0].is_null() { "NULL".to_owned() } else { quote_literal(text(&a[0])) })
    })
    .on_null(),
    typed("quote_nullable", &[Ty::AnyElement], Text, |ctx, call, a| {
        string(if a[0].is_null() {
            "NULL".to_owned()
        } else {
            quote_literal(&plain(ctx, &a[0], &call.arg_types[0])?)
        })
    })
    .on_null()
    .stable(),
    def("string_to_array", &[Text, Text], TextArray, string_to_array).on_null(),
    def("string_to_array", &[Text, Text, Text], TextArray, string_to_array).on_null(),
];
