//! Looking into JSON: the operators `->`, `->>`, `#>`, `#>>`, and the functions that `json` and `jsonb` have alike.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::column::kernels::Kernel;
use crate::column::{Column, TextVector};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::quote_json;
use crate::func::picture::is_blank;
use crate::func::registry::Ty::{Bool, Int4, Json, Jsonb, Text, TextArray};
use crate::func::registry::{FunctionDef, def};
use crate::jsonb::parse::{Written, unescaped};
use crate::jsonb::{Kind, Node, Value};

/// A value within a `json` or `jsonb`.
pub(super) trait Document<'a>: Copy {
    fn of(datum: &'a Datum) -> Self;
    fn kind(self) -> Kind;
    /// The elements of an array, or the values of an object's members.
    fn items(self) -> Vec<Self>;
    /// How many items it has.
    fn count(self) -> usize {
        self.items().len()
    }
    /// One of its items, counted from 0.
    fn nth(self, at: usize) -> Option<Self> {
        self.items().get(at).copied()
    }
    fn members(self) -> Result<Vec<(Cow<'a, str>, Self)>>;
    fn member(self, key: &str) -> Result<Option<Self>>;
    /// The members with these keys.
    fn members_named<'k>(self, keys: impl Iterator<Item = &'k str>) -> Result<Vec<Option<Self>>> {
        keys.map(|key| self.member(key)).collect()
    }
    /// As a value of its own.
    fn datum(self) -> Datum;
    /// Its text without quotes; NULL for null.
    fn text(self) -> Result<Datum>;
}

impl<'a> Document<'a> for Node<'a> {
    fn of(datum: &'a Datum) -> Self {
        let Datum::Jsonb(document) = datum else { panic!("a jsonb was expected, found {datum:?}") };
        document.root()
    }

    fn kind(self) -> Kind {
        self.kind()
    }

    fn items(self) -> Vec<Self> {
        self.items().collect()
    }

    fn count(self) -> usize {
        self.len()
    }

    fn nth(self, at: usize) -> Option<Self> {
        (at < self.len()).then(|| self.item(at))
    }

    fn members(self) -> Result<Vec<(Cow<'a, str>, Self)>> {
        Ok(self.members().map(|(key, value)| (Cow::Borrowed(key), value)).collect())
    }

    fn member(self, key: &str) -> Result<Option<Self>> {
        Ok(self.member(key))
    }

    fn datum(self) -> Datum {
        Datum::Jsonb(self.to_jsonb())
    }

    fn text(self) -> Result<Datum> {
        Ok(self.string().map_or_else(|| self.plain().into(), Datum::from))
    }
}

impl<'a> Document<'a> for Written<'a> {
    fn of(datum: &'a Datum) -> Self {
        Written::new(datum.expect_str().expect("strict functions get no NULL"))
    }

    fn kind(self) -> Kind {
        self.kind()
    }

    fn items(self) -> Vec<Self> {
        self.parts().into_iter().map(|(_, value)| value).collect()
    }

    fn members(self) -> Result<Vec<(Cow<'a, str>, Self)>> {
        let parts = self.parts().into_iter();
        parts.map(|(key, value)| Ok((unescaped(key.expect("members have keys"))?, value))).collect()
    }

    fn member(self, key: &str) -> Result<Option<Self>> {
        if self.kind() != Kind::Object {
            return Ok(None);
        }
        // Of several with one key the last counts.
        Ok(Document::members(self)?.into_iter().rev().find(|(k, _)| k == key).map(|(_, value)| value))
    }

    fn members_named<'k>(self, keys: impl Iterator<Item = &'k str>) -> Result<Vec<Option<Self>>> {
        let mut members = BTreeMap::new();
        members.extend(Document::members(self)?);
        Ok(keys.map(|key| members.get(key).copied()).collect())
    }

    fn datum(self) -> Datum {
        Datum::from(self.0)
    }

    fn text(self) -> Result<Datum> {
        Ok(match self.kind() {
            Kind::Null => Datum::Null,
            Kind::String => Datum::from(&*unescaped(self.0)?),
            _ => Datum::from(self.0),
        })
    }
}

fn element<'a, D: Document<'a>>(document: D, at: i64) -> Option<D> {
    if document.kind() != Kind::Array {
        return None;
    }
    let at = if at < 0 { at + document.count() as i64 } else { at };
    usize::try_from(at).ok().and_then(|at| document.nth(at))
}

/// A step of a path as a position in an array. Blanks may precede the number, but not follow it.
pub(super) fn position_of(step: &str) -> Option<i32> {
    step.trim_start_matches(is_blank).parse().ok()
}

/// What a path of keys and numbers leads to.
fn follow<'a, D: Document<'a>>(mut document: D, path: &[Datum]) -> Result<Option<D>> {
    for step in path {
        let Some(step) = step.expect_str() else { return Ok(None) };
        let next = match document.kind() {
            Kind::Object => document.member(step)?,
            Kind::Array => position_of(step).and_then(|at| element(document, i64::from(at))),
            _ => None,
        };
        match next {
            Some(next) => document = next,
            None => return Ok(None),
        }
    }
    Ok(Some(document))
}

/// The same in a `json`, which may repeat a key. A path enters each such member, and the last value that it reaches
/// counts.
fn follow_written<'a>(document: Written<'a>, path: &[Datum]) -> Result<Option<Written<'a>>> {
    let mut reached = vec![document];
    for step in path {
        let Some(step) = step.expect_str() else { return Ok(None) };
        for part in std::mem::take(&mut reached) {
            if part.kind() == Kind::Object {
                let members = Document::members(part)?.into_iter();
                reached.extend(members.filter(|(key, _)| key == step).map(|(_, value)| value));
            } else {
                reached.extend(position_of(step).and_then(|at| element(part, i64::from(at))));
            }
        }
    }
    Ok(reached.pop())
}

fn path(a: &Datum) -> &[Datum] {
    a.expect_array().map_or(&[], |a| a.elements())
}

fn value<'a, D: Document<'a>>(found: Option<D>) -> Result<Datum> {
    Ok(found.map_or(Datum::Null, D::datum))
}

fn text<'a, D: Document<'a>>(found: Option<D>) -> Result<Datum> {
    found.map_or(Ok(Datum::Null), D::text)
}

fn member<'a, D: Document<'a>>(a: &'a [Datum]) -> Result<Option<D>> {
    D::of(&a[0]).member(a[1].expect_str().unwrap_or_default())
}

fn numbered<'a, D: Document<'a>>(a: &'a [Datum]) -> Option<D> {
    element(D::of(&a[0]), a[1].expect_int().unwrap_or_default())
}

/// PostgreSQL takes a scalar by itself for an array of one element here.
fn numbered_part(a: &[Datum]) -> Option<Node<'_>> {
    let document: Node<'_> = Document::of(&a[0]);
    if document.kind().is_scalar() {
        return matches!(a[1], Datum::Int(-1 | 0)).then_some(document);
    }
    numbered(a)
}

/// `->>` with one key, or `#>>` with one path, over a column of `jsonb`. The texts go straight into their column.
pub(crate) fn json_texts(documents: &[Datum], place: &Datum) -> Result<Column> {
    let (mut out, mut printed) = (TextVector::with_capacity(documents.len()), String::new());
    for document in documents {
        let found = match (document, place) {
            (Datum::Jsonb(document), Datum::Text(key)) => document.root().member(key),
            (Datum::Jsonb(document), Datum::Array(path)) => follow(document.root(), path.elements())?,
            _ => None,
        };
        match found {
            Some(node) if !matches!(node.kind(), Kind::Null | Kind::String) => {
                printed.clear();
                node.write(&mut printed);
                out.push(Some(&printed));
            }
            _ => out.push(found.and_then(Node::string)),
        }
    }
    Ok(Column::Text(out))
}

fn array_length<'a, D: Document<'a>>(document: D) -> Result<Datum> {
    match document.kind() {
        Kind::Array => Ok(Datum::Int(document.count() as i64)),
        Kind::Object => Err(SqlError::invalid_parameter("cannot get array length of a non-array")),
        _ => Err(SqlError::invalid_parameter("cannot get array length of a scalar")),
    }
}

/// Takes the next token off a valid `json`. Commas and colons count as white space.
fn next_token<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let is_gap = |c: char| c.is_ascii_whitespace() || matches!(c, ',' | ':');
    let text = rest.trim_start_matches(is_gap);
    let length = match text.bytes().next()? {
        b'{' | b'}' | b'[' | b']' => 1,
        b'"' => {
            let mut is_escaped = true;
            let is_end = |byte: u8| {
                let was_escaped = is_escaped;
                is_escaped = !was_escaped && byte == b'\\';
                !was_escaped && byte == b'"'
            };
            text.bytes().position(is_end)? + 1
        }
        _ => text.find(|c| is_gap(c) || matches!(c, '}' | ']')).unwrap_or(text.len()),
    };
    meridian_budget::tick(length + 8);
    *rest = &text[length..];
    Some(&text[..length])
}

/// The text of a `json` without the members that are null; with `in_arrays`, also without such elements. It does not
/// recurse, because a `json` may be nested to any depth.
fn strip_written(mut rest: &str, in_arrays: bool, out: &mut String) -> Result<()> {
    // For each open container, whether it is an object.
    let (mut open, mut key) = (Vec::new(), None);
    while let Some(token) = next_token(&mut rest) {
        match (token, open.last().copied()) {
            ("}" | "]", _) => open.truncate(open.len().saturating_sub(1)),
            (_, Some(true)) if key.is_none() => {
                key = Some(token);
                continue;
            }
            ("null", Some(is_object)) if is_object || in_arrays => {
                key = None;
                continue;
            }
            (_, container) => {
                if container.is_some() && !out.ends_with(['{', '[']) {
                    out.push(',');
                }
                if let Some(key) = key.take() {
                    quote_json(&unescaped(key)?, out);
                    out.push(':');
                }
                open.extend(matches!(token, "{" | "[").then_some(token == "{"));
            }
        }
        if token.starts_with('"') { quote_json(&unescaped(token)?, out) } else { out.push_str(token) }
    }
    Ok(())
}

fn strip(document: Node<'_>, in_arrays: bool) -> Value<'_> {
    match document.kind() {
        Kind::Object => {
            let members = document.members().filter(|(_, value)| value.kind() != Kind::Null);
            Value::Object(members.map(|(key, value)| (Cow::Borrowed(key), strip(value, in_arrays))).collect())
        }
        Kind::Array => {
            let kept = document.items().filter(|item| !in_arrays || item.kind() != Kind::Null);
            Value::Array(kept.map(|item| strip(item, in_arrays)).collect())
        }
        _ => Value::Node(document),
    }
}

fn json_strip_nulls(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let mut out = String::new();
    strip_written(a[0].expect_str().unwrap_or_default(), a.get(1) == Some(&Datum::Bool(true)), &mut out)?;
    Ok(Datum::from(out))
}

fn jsonb_strip_nulls(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    strip(Document::of(&a[0]), a.get(1) == Some(&Datum::Bool(true))).finish().map(Datum::Jsonb)
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("->", &[Json, Text], Json, |_, a| value::<Written<'_>>(member(a)?)),
    def("->", &[Json, Int4], Json, |_, a| value::<Written<'_>>(numbered(a))),
    def("->>", &[Json, Text], Text, |_, a| text::<Written<'_>>(member(a)?)),
    def("->>", &[Json, Int4], Text, |_, a| text::<Written<'_>>(numbered(a))),
    def("#>", &[Json, TextArray], Json, |_, a| value(follow_written(Written::of(&a[0]), path(&a[1]))?)),
    def("#>>", &[Json, TextArray], Text, |_, a| text(follow_written(Written::of(&a[0]), path(&a[1]))?)),
    def("->", &[Jsonb, Text], Jsonb, |_, a| value::<Node<'_>>(member(a)?)),
    def("->", &[Jsonb, Int4], Jsonb, |_, a| value(numbered_part(a))),
    def("->>", &[Jsonb, Text], Text, |_, a| text::<Node<'_>>(member(a)?)).kernel(Kernel::JsonText),
    def("->>", &[Jsonb, Int4], Text, |_, a| text(numbered_part(a))),
    def("#>", &[Jsonb, TextArray], Jsonb, |_, a| value(follow(Node::of(&a[0]), path(&a[1]))?)),
    def("#>>", &[Jsonb, TextArray], Text, |_, a| text(follow(Node::of(&a[0]), path(&a[1]))?))
        .kernel(Kernel::JsonText),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("json_extract_path", &[Json, Text], Json, |_, a| value(follow_written(Written::of(&a[0]), &a[1..])?))
        .variadic(),
    def("json_extract_path_text", &[Json, Text], Text, |_, a| {
        text(follow_written(Written::of(&a[0]), &a[1..])?)
    })
    .variadic(),
    def("json_array_length", &[Json], Int4, |_, a| array_length(Written::of(&a[0]))),
    def("json_typeof", &[Json], Text, |_, a| Ok(Datum::from(Written::kind(Document::of(&a[0])).name()))),
    def("json_strip_nulls", &[Json], Json, json_strip_nulls),
    def("json_strip_nulls", &[Json, Bool], Json, json_strip_nulls),
    def("jsonb_extract_path", &[Jsonb, Text], Jsonb, |_, a| value(follow(Node::of(&a[0]), &a[1..])?))
        .variadic(),
    def("jsonb_extract_path_text", &[Jsonb, Text], Text, |_, a| text(follow(Node::of(&a[0]), &a[1..])?))
        .variadic(),
    def("jsonb_array_length", &[Jsonb], Int4, |_, a| array_length(Node::of(&a[0]))),
    def("jsonb_typeof", &[Jsonb], Text, |_, a| Ok(Datum::from(Node::kind(Document::of(&a[0])).name()))),
    def("jsonb_strip_nulls", &[Jsonb], Jsonb, jsonb_strip_nulls),
    def("jsonb_strip_nulls", &[Jsonb, Bool], Jsonb, jsonb_strip_nulls),
];

/// For [`super::before_version_6`]: a path enters only the last of equal keys.
pub(super) static EARLIER: &[FunctionDef] = &[
    def("#>", &[Json, TextArray], Json, |_, a| value(follow(Written::of(&a[0]), path(&a[1]))?)),
    def("#>>", &[Json, TextArray], Text, |_, a| text(follow(Written::of(&a[0]), path(&a[1]))?)),
    def("json_extract_path", &[Json, Text], Json, |_, a| value(follow(Written::of(&a[0]), &a[1..])?))
        .variadic(),
    def("json_extract_path_text", &[Json, Text], Text, |_, a| text(follow(Written::of(&a[0]), &a[1..])?))
        .variadic(),
];
