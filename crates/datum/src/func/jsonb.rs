//! What `jsonb` has beyond `json`: containment, changes, paths.

use std::borrow::Cow;

use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::json_access::{Document, position_of};
use crate::func::registry::Ty::{Bool, Int4, Json, JsonPath, Jsonb, Text, TextArray};
use crate::func::registry::{FunctionDef, def};
use crate::interrupt::is_among;
use crate::jsonb::path::{Path, Run, is_about_document};
use crate::jsonb::{Jsonb as Doc, Kind, Node, Value};
use crate::state::SqlState;

fn node(datum: &Datum) -> Node<'_> {
    Document::of(datum)
}

fn finished(value: Value<'_>) -> Result<Datum> {
    value.finish().map(Datum::Jsonb)
}

/// Whether `b` is within `a`: each member with its key, each element somewhere. An array also contains a scalar by itself.
fn contains(a: Node<'_>, b: Node<'_>) -> bool {
    if a.kind() == Kind::Array && b.kind().is_scalar() {
        return a.items().any(|item| item.is_same(b));
    }
    within(a, b)
}

fn within(a: Node<'_>, b: Node<'_>) -> bool {
    match (a.kind(), b.kind()) {
        (Kind::Object, Kind::Object) => {
            b.members().all(|(key, value)| a.member(key).is_some_and(|own| within(own, value)))
        }
        (Kind::Array, Kind::Array) => b.items().all(|wanted| a.items().any(|own| within(own, wanted))),
        (x, y) if x.is_scalar() && y.is_scalar() => a.is_same(b),
        _ => false,
    }
}

/// `?`: a key of an object, or a string that is an element of an array or the whole.
fn has(document: Node<'_>, key: &str) -> bool {
    match document.kind() {
        Kind::Object => document.member(key).is_some(),
        Kind::Array => document.items().any(|item| item.string() == Some(key)),
        _ => document.string() == Some(key),
    }
}

fn texts(datum: &Datum) -> impl Iterator<Item = &str> {
    datum.expect_array().into_iter().flat_map(|a| a.elements()).filter_map(Datum::expect_str)
}

/// `||`: members of both objects, of which the right ones win; else one array of all elements.
fn concatenated(a: &[Datum]) -> Result<Datum> {
    let (left, right) = (node(&a[0]), node(&a[1]));
    if left.kind() == Kind::Object && right.kind() == Kind::Object {
        let members = left.members().chain(right.members());
        return finished(Value::Object(members.map(|(k, v)| (Cow::Borrowed(k), Value::Node(v))).collect()));
    }
    let mut items = Vec::new();
    for side in [left, right] {
        match side.kind() {
            Kind::Array => items.extend(side.items().map(Value::Node)),
            _ => items.push(Value::Node(side)),
        }
    }
    finished(Value::Array(items))
}

/// `-`: the document without members of these keys, or without elements that are these strings.
fn without(document: Node<'_>, keys: &[&str]) -> Result<Datum> {
    match Value::open(document) {
        Value::Object(mut members) => {
            members.retain(|(key, _)| !is_among(&&**key, keys));
            finished(Value::Object(members))
        }
        Value::Array(_) => {
            let kept = document.items().filter(|item| item.string().is_none_or(|s| !is_among(&s, keys)));
            finished(Value::Array(kept.map(Value::Node).collect()))
        }
        _ => Err(SqlError::invalid_parameter("cannot delete from scalar")),
    }
}

/// `jsonb_delete` with keys. Several are a variadic array in PostgreSQL, which passes over NULLs.
pub(super) fn without_keys(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if matches!(a, [Datum::Null, ..] | [_, Datum::Null]) {
        return Ok(Datum::Null);
    }
    without(node(&a[0]), &a[1..].iter().filter_map(Datum::expect_str).collect::<Vec<_>>())
}

fn without_element(document: Node<'_>, at: i64) -> Result<Datum> {
    match Value::open(document) {
        Value::Array(mut items) => {
            let at = if at < 0 { at + items.len() as i64 } else { at };
            if let Some(at) = usize::try_from(at).ok().filter(|at| *at < items.len()) {
                items.remove(at);
            }
            finished(Value::Array(items))
        }
        Value::Object(_) => Err(SqlError::invalid_parameter("cannot delete from object using integer index")),
        _ => Err(SqlError::invalid_parameter("cannot delete from scalar")),
    }
}

/// What is done at the end of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Replace { creates: bool },
    Insert { after: bool },
    Delete,
}

/// Changes what a path of keys and numbers leads to.
fn changed<'a>(
    document: Node<'a>,
    path: &[Datum],
    level: usize,
    change: Change,
    new: Option<Node<'a>>,
) -> Result<Value<'a>> {
    let step = path[level].expect_str().ok_or_else(|| {
        let message = format!("path element at position {} is null", level + 1);
        SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
    })?;
    let is_last = level + 1 == path.len();
    let adds = matches!(change, Change::Replace { creates: true } | Change::Insert { .. });
    let value = || Value::Node(new.expect("something is put there"));
    match Value::open(document) {
        Value::Object(mut members) => {
            let found = members.iter().position(|(key, _)| key == step);
            match found {
                Some(at) if !is_last => {
                    let old = document.member(step).expect("it was found");
                    members[at].1 = changed(old, path, level + 1, change, new)?;
                }
                Some(at) => match change {
                    Change::Replace { .. } => members[at].1 = value(),
                    Change::Delete => drop(members.remove(at)),
                    Change::Insert { .. } => {
                        return Err(SqlError::invalid_parameter("cannot replace existing key")
                            .with_hint("Try using the function jsonb_set to replace key value."));
                    }
                },
                None if is_last && adds => members.push((Cow::Owned(step.to_owned()), value())),
                None => {}
            }
            Ok(Value::Object(members))
        }
        Value::Array(mut items) => {
            let number = position_of(step).ok_or_else(|| {
                let message = format!("path element at position {} is not an integer: \"{step}\"", level + 1);
                SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
            })?;
            let at = if number < 0 { i64::from(number) + items.len() as i64 } else { i64::from(number) };
            match usize::try_from(at).ok().filter(|at| *at < items.len()) {
                Some(at) if !is_last => {
                    let old = document.item(at);
                    items[at] = changed(old, path, level + 1, change, new)?;
                }
                Some(at) => match change {
                    Change::Replace { .. } => items[at] = value(),
                    Change::Insert { after } => items.insert(at + usize::from(after), value()),
                    Change::Delete => drop(items.remove(at)),
                },
                None if is_last && adds => items.insert(if at < 0 { 0 } else { items.len() }, value()),
                None => {}
            }
            Ok(Value::Array(items))
        }
        other => Ok(other),
    }
}

fn change(a: &[Datum], change: Change) -> Result<Datum> {
    let document = node(&a[0]);
    let path = a[1].expect_array().map_or(&[][..], |a| a.elements());
    if document.kind().is_scalar() {
        let what = if change == Change::Delete { "delete path" } else { "set path" };
        return Err(SqlError::invalid_parameter(format!("cannot {what} in scalar")));
    }
    let creates = matches!(change, Change::Replace { creates: true } | Change::Insert { .. });
    if path.is_empty() || (document.len() == 0 && !creates) {
        return Ok(a[0].clone());
    }
    let new = (change != Change::Delete).then(|| node(&a[2]));
    finished(changed(document, path, 0, change, new)?)
}

fn flag(a: &[Datum], at: usize, default: bool) -> bool {
    a.get(at).and_then(Datum::expect_bool).unwrap_or(default)
}

fn set(a: &[Datum]) -> Result<Datum> {
    change(a, Change::Replace { creates: flag(a, 3, true) })
}

/// `jsonb_set_lax`: the last argument says what an SQL NULL for the new value does.
fn set_lax(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() || a[1].is_null() || a.get(3).is_some_and(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let Some(treatment) = a.get(4).map_or(Some("use_json_null"), Datum::expect_str) else {
        return Err(SqlError::invalid_parameter(
            "null_value_treatment must be \"delete_key\", \"return_target\", \"use_json_null\", or \"raise_exception\"",
        ));
    };
    if !a[2].is_null() {
        return set(a);
    }
    match treatment {
        "raise_exception" => Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "JSON value must not be null",
        )
        .with_detail("Exception was raised because null_value_treatment is \"raise_exception\".")
        .with_hint(
            "To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is not passed.",
        )),
        "use_json_null" => {
            let null = Datum::Jsonb(Value::Null.finish()?);
            let creates = a.get(3).cloned().unwrap_or(Datum::Bool(true));
            set(&[a[0].clone(), a[1].clone(), null, creates])
        }
        "delete_key" => change(a, Change::Delete),
        "return_target" => Ok(a[0].clone()),
        _ => Err(SqlError::invalid_parameter(
            "null_value_treatment must be \"delete_key\", \"return_target\", \"use_json_null\", or \"raise_exception\"",
        )),
    }
}

/// Pairs of texts: from one array with both, or from two.
fn pairs(a: &[Datum]) -> Result<Vec<(String, Option<String>)>> {
    let wrong = |message: &'static str| SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message);
    let list = |d: &Datum| -> Vec<Option<String>> {
        let elements = d.expect_array().into_iter().flat_map(|a| a.elements());
        elements.map(|e| e.expect_str().map(str::to_owned)).collect()
    };
    let dimensions = |d: &Datum| d.expect_array().map_or(0, |a| a.dimensions().len());
    let (keys, values): (Vec<_>, Vec<_>) = match a {
        [one] => {
            let all = list(one);
            let lengths = one.expect_array().map(|a| a.dimensions().to_vec()).unwrap_or_default();
            match lengths.as_slice() {
                [] => return Ok(Vec::new()),
                [only] if only.len % 2 == 1 => return Err(wrong("array must have even number of elements")),
                [_] => {}
                [_, inner] if inner.len != 2 => return Err(wrong("array must have two columns")),
                [_, _] => {}
                _ => return Err(wrong("wrong number of array subscripts")),
            }
            all.chunks_exact(2).map(|pair| (pair[0].clone(), pair[1].clone())).unzip()
        }
        [keys, values] => {
            if dimensions(keys) > 1 || dimensions(keys) != dimensions(values) {
                return Err(wrong("wrong number of array subscripts"));
            }
            let (keys, values) = (list(keys), list(values));
            if keys.len() != values.len() {
                return Err(wrong("mismatched array dimensions"));
            }
            (keys, values)
        }
        _ => panic!("one or two arrays"),
    };
    let key = |key: Option<String>| {
        let message = "null value not allowed for object key";
        key.ok_or_else(|| SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message))
    };
    keys.into_iter().zip(values).map(|(k, value)| Ok((key(k)?, value))).collect()
}

fn object(a: &[Datum]) -> Result<Datum> {
    let member = |(key, value): (String, Option<String>)| {
        (Cow::Owned(key), value.map_or(Value::Null, |v| Value::String(Cow::Owned(v))))
    };
    finished(Value::Object(pairs(a)?.into_iter().map(member).collect()))
}

fn written_object(a: &[Datum]) -> Result<Datum> {
    let mut out = String::from("{");
    for (i, (key, value)) in pairs(a)?.iter().enumerate() {
        out.push_str(if i > 0 { ", " } else { "" });
        crate::format::quote_json(key, &mut out);
        out.push_str(" : ");
        match value {
            Some(value) => crate::format::quote_json(value, &mut out),
            None => out.push_str("null"),
        }
    }
    out.push('}');
    Ok(Datum::from(out))
}

/// What a path has reached.
struct Reached {
    items: Vec<Doc>,
    /// The error about the document that has stopped the path.
    stop: Option<SqlError>,
    is_lax: bool,
}

impl Reached {
    /// The items; those before the error where the call is silent.
    fn or_stop(self, is_silent: bool) -> Result<Vec<Doc>> {
        self.stop.filter(|_| !is_silent).map_or(Ok(self.items), Err)
    }
}

/// The kind of function that runs a path.
#[derive(Clone, Copy)]
pub(super) enum Caller<'a> {
    /// It is immutable, so it may not lend the session's time zone to a time that lacks one.
    Plain(&'a EvalContext),
    /// Its name ends with `_tz`.
    Zoned(&'a EvalContext),
    /// Like `Plain`, with the results of cluster version 5.
    Earlier(&'a EvalContext),
}

/// The items of a path. The arguments are the document, the path, variables, and whether to be silent.
pub(super) fn path_items(caller: Caller<'_>, a: &[Datum]) -> Result<Vec<Doc>> {
    reached(caller, a)?.or_stop(flag(a, 3, false))
}

fn reached(caller: Caller<'_>, a: &[Datum]) -> Result<Reached> {
    let Datum::Jsonb(document) = &a[0] else { panic!("a jsonb was expected") };
    let mut path = Path::cached(a[1].expect_str().unwrap_or_default())?;
    if matches!(caller, Caller::Earlier(_)) {
        path = path.before_version_6().into();
    }
    let variables = a.get(2).map(|v| match v {
        Datum::Jsonb(v) => v,
        other => panic!("a jsonb was expected, found {other:?}"),
    });
    let (session, ctx) = match caller {
        Caller::Plain(ctx) | Caller::Earlier(ctx) => (None, ctx),
        Caller::Zoned(ctx) => (Some(ctx), ctx),
    };
    let run = Run::new(&path, document, variables)?.in_session(session).called_in(ctx);
    match run.items() {
        (_, Err(e)) if !is_about_document(&e) => Err(e),
        (items, ended) => Ok(Reached { items, stop: ended.err(), is_lax: run.is_lax() }),
    }
}

fn path_exists(caller: Caller<'_>, a: &[Datum], is_silent: bool) -> Result<Datum> {
    let Reached { items, stop, is_lax } = reached(caller, a)?;
    match stop {
        Some(_) if is_lax && !items.is_empty() => Ok(Datum::Bool(true)),
        Some(_) if is_silent || flag(a, 3, false) => Ok(Datum::Null),
        Some(e) => Err(e),
        None => Ok(Datum::Bool(!items.is_empty())),
    }
}

fn path_match(caller: Caller<'_>, a: &[Datum], is_silent: bool) -> Result<Datum> {
    let is_silent = is_silent || flag(a, 3, false);
    let items = reached(caller, a)?.or_stop(is_silent)?;
    if let [only] = items.as_slice() {
        match only.root().kind() {
            Kind::Bool(v) => return Ok(Datum::Bool(v)),
            Kind::Null => return Ok(Datum::Null),
            _ => {}
        }
    }
    if is_silent {
        return Ok(Datum::Null);
    }
    Err(SqlError::new(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, "single boolean result is expected"))
}

fn path_array(caller: Caller<'_>, a: &[Datum]) -> Result<Datum> {
    let items = path_items(caller, a)?;
    finished(Value::Array(items.iter().map(|item| Value::Node(item.root())).collect()))
}

fn path_first(caller: Caller<'_>, a: &[Datum]) -> Result<Datum> {
    let first = path_items(caller, a)?.into_iter().next();
    Ok(first.map_or(Datum::Null, Datum::Jsonb))
}

fn pretty(a: &[Datum]) -> Datum {
    let mut out = String::new();
    node(&a[0]).write_pretty(0, &mut out);
    Datum::from(out)
}

/// A jsonb of a `json`.
fn from_json(a: &[Datum]) -> Result<Datum> {
    Ok(Datum::Jsonb(Doc::parse(a[0].expect_str().unwrap_or_default())?))
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("@>", &[Jsonb, Jsonb], Bool, |_, a| Ok(Datum::Bool(contains(node(&a[0]), node(&a[1]))))),
    def("<@", &[Jsonb, Jsonb], Bool, |_, a| Ok(Datum::Bool(contains(node(&a[1]), node(&a[0]))))),
    def("?", &[Jsonb, Text], Bool, |_, a| {
        Ok(Datum::Bool(has(node(&a[0]), a[1].expect_str().unwrap_or_default())))
    }),
    def("?|", &[Jsonb, TextArray], Bool, |_, a| {
        Ok(Datum::Bool(texts(&a[1]).any(|key| has(node(&a[0]), key))))
    }),
    def("?&", &[Jsonb, TextArray], Bool, |_, a| {
        Ok(Datum::Bool(texts(&a[1]).all(|key| has(node(&a[0]), key))))
    }),
    def("||", &[Jsonb, Jsonb], Jsonb, |_, a| concatenated(a)),
    def("-", &[Jsonb, Text], Jsonb, |_, a| without(node(&a[0]), &[a[1].expect_str().unwrap_or_default()])),
    def("-", &[Jsonb, Int4], Jsonb, |_, a| {
        without_element(node(&a[0]), a[1].expect_int().unwrap_or_default())
    }),
    def("-", &[Jsonb, TextArray], Jsonb, |_, a| without(node(&a[0]), &texts(&a[1]).collect::<Vec<_>>())),
    def("#-", &[Jsonb, TextArray], Jsonb, |_, a| change(a, Change::Delete)),
    def("@?", &[Jsonb, JsonPath], Bool, |ctx, a| path_exists(Caller::Plain(ctx), a, true)),
    def("@@", &[Jsonb, JsonPath], Bool, |ctx, a| path_match(Caller::Plain(ctx), a, true)),
];

const TARGET: &[crate::func::registry::Ty] = &[Jsonb, JsonPath];
const WITH_VARIABLES: &[crate::func::registry::Ty] = &[Jsonb, JsonPath, Jsonb];
const SILENT: &[crate::func::registry::Ty] = &[Jsonb, JsonPath, Jsonb, Bool];

macro_rules! path_functions {
    ($($name:literal $zoned:literal $result:ident $eval:ident $($silent:literal)?;)+) => {
        /// Functions that run a path. Those that end with `_tz` may use the session's time zone.
        pub(super) const PATH_FUNCTIONS: &[FunctionDef] = &[$(
            def($name, TARGET, $result, |ctx, a| $eval(Caller::Plain(ctx), a $(, $silent)?)),
            def($name, WITH_VARIABLES, $result, |ctx, a| $eval(Caller::Plain(ctx), a $(, $silent)?)),
            def($name, SILENT, $result, |ctx, a| $eval(Caller::Plain(ctx), a $(, $silent)?)),
            def($zoned, TARGET, $result, |ctx, a| $eval(Caller::Zoned(ctx), a $(, $silent)?)).stable(),
            def($zoned, WITH_VARIABLES, $result, |ctx, a| $eval(Caller::Zoned(ctx), a $(, $silent)?)).stable(),
            def($zoned, SILENT, $result, |ctx, a| $eval(Caller::Zoned(ctx), a $(, $silent)?)).stable(),
        )+];

        /// The immutable ones and the operators, for [`super::before_version_6`].
        pub(super) static EARLIER_PATH_FUNCTIONS: &[FunctionDef] = &[
            def("@?", TARGET, Bool, |ctx, a| path_exists(Caller::Earlier(ctx), a, true)),
            def("@@", TARGET, Bool, |ctx, a| path_match(Caller::Earlier(ctx), a, true)),
            $(
                def($name, TARGET, $result, |ctx, a| $eval(Caller::Earlier(ctx), a $(, $silent)?)),
                def($name, WITH_VARIABLES, $result, |ctx, a| $eval(Caller::Earlier(ctx), a $(, $silent)?)),
                def($name, SILENT, $result, |ctx, a| $eval(Caller::Earlier(ctx), a $(, $silent)?)),
            )+
        ];
    };
}

path_functions! {
    "jsonb_path_exists" "jsonb_path_exists_tz" Bool path_exists false;
    "jsonb_path_match" "jsonb_path_match_tz" Bool path_match false;
    "jsonb_path_query_array" "jsonb_path_query_array_tz" Jsonb path_array;
    "jsonb_path_query_first" "jsonb_path_query_first_tz" Jsonb path_first;
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("jsonb_set", &[Jsonb, TextArray, Jsonb], Jsonb, |_, a| set(a)),
    def("jsonb_set", &[Jsonb, TextArray, Jsonb, Bool], Jsonb, |_, a| set(a)),
    def("jsonb_set_lax", &[Jsonb, TextArray, Jsonb], Jsonb, set_lax).on_null(),
    def("jsonb_set_lax", &[Jsonb, TextArray, Jsonb, Bool], Jsonb, set_lax).on_null(),
    def("jsonb_set_lax", &[Jsonb, TextArray, Jsonb, Bool, Text], Jsonb, set_lax).on_null(),
    def("jsonb_insert", &[Jsonb, TextArray, Jsonb], Jsonb, |_, a| change(a, Change::Insert { after: false })),
    def("jsonb_insert", &[Jsonb, TextArray, Jsonb, Bool], Jsonb, |_, a| {
        change(a, Change::Insert { after: flag(a, 3, false) })
    }),
    def("jsonb_concat", &[Jsonb, Jsonb], Jsonb, |_, a| concatenated(a)),
    def("jsonb_delete", &[Jsonb, Text], Jsonb, without_keys).variadic().on_null(),
    def("jsonb_delete", &[Jsonb, Int4], Jsonb, |_, a| {
        without_element(node(&a[0]), a[1].expect_int().unwrap_or_default())
    }),
    def("jsonb_delete_path", &[Jsonb, TextArray], Jsonb, |_, a| change(a, Change::Delete)),
    def("jsonb_pretty", &[Jsonb], Text, |_, a| Ok(pretty(a))),
    def("jsonb_object", &[TextArray], Jsonb, |_, a| object(a)),
    def("jsonb_object", &[TextArray, TextArray], Jsonb, |_, a| object(a)),
    def("json_object", &[TextArray], Json, |_, a| written_object(a)),
    def("json_object", &[TextArray, TextArray], Json, |_, a| written_object(a)),
    def("to_jsonb", &[Json], Jsonb, |_, a| from_json(a)),
];
