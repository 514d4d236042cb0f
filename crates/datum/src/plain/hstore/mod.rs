//! `hstore` of the extension of that name: texts by keys, `"a"=>"1", "b"=>NULL`.
//!
//! Stored are the pairs one after the other, each text with a zero behind it, and a byte that tells whether there is a value.

mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Cast, PlainType, PlainValue, comparisons, expect_plain, in_parentheses, keep, malformed};
use crate::array::{ArrayValue, Dimension};
use crate::cast::CastContext::Explicit;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::{client_text, quote_json};
use crate::func::{FunctionDef, ScalarFn, SetDef, Ty, def, set_def};
use crate::interrupt::is_among;
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory, TypeInfo};

const EXTENSION: &str = "hstore";

pub(crate) static HSTORE: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_211,
        array_oid: 16_212,
        name: "hstore",
        array_name: "_hstore",
        sql_name: "hstore",
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'x',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |ctx, text| text::read(ctx, text).map(|pairs| stored(&pairs)),
    write: |_, bytes| text::write(&pairs(bytes)),
    receive,
    send,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const H: Ty = Ty::Plain(&HSTORE);

/// A key's place among others: shorter ones come first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Key(usize, String);

impl Key {
    fn new(key: &str) -> Key {
        Key(key.len(), key.to_owned())
    }
}

/// Keys with their values, in order.
type Pairs = BTreeMap<Key, Option<String>>;

fn stored(pairs: &Pairs) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (Key(_, key), value) in pairs {
        bytes.extend(key.as_bytes());
        bytes.extend([0, u8::from(value.is_some())]);
        if let Some(value) = value {
            bytes.extend(value.as_bytes());
            bytes.push(0);
        }
    }
    bytes
}

/// Bytes in PostgreSQL's order: all keys and values as one text, then the number of pairs, then where each part ends.
pub(super) fn sort_key(bytes: &[u8]) -> Vec<u8> {
    let (pairs, mut key, mut ends) = (pairs(bytes), Vec::new(), Vec::new());
    for part in pairs.iter().flat_map(|(Key(_, name), value)| [Some(name), value.as_ref()]) {
        key.extend(part.map_or(&[][..], String::as_bytes));
        ends.extend((key.len() as u32).to_be_bytes());
        ends.push(u8::from(part.is_none()));
    }
    key.push(0);
    key.extend((pairs.len() as u32).to_be_bytes());
    key.extend(ends);
    key
}

fn pairs(mut bytes: &[u8]) -> Pairs {
    let text = |rest: &mut &[u8]| {
        let end = rest.iter().position(|b| *b == 0).expect("a text ends with a zero");
        let text = std::str::from_utf8(&rest[..end]).expect("it was made of a text").to_owned();
        *rest = &rest[end + 1..];
        text
    };
    let mut pairs = Pairs::new();
    while !bytes.is_empty() {
        meridian_budget::tick(256);
        let key = text(&mut bytes);
        let has_value = bytes[0] == 1;
        bytes = &bytes[1..];
        pairs.insert(Key::new(&key), has_value.then(|| text(&mut bytes)));
    }
    pairs
}

fn receive(mut bytes: &[u8]) -> Result<Vec<u8>> {
    let wrong = || malformed("hstore");
    let number = |rest: &mut &[u8]| -> Result<i32> {
        let (number, behind) = rest.split_first_chunk::<4>().ok_or_else(wrong)?;
        *rest = behind;
        Ok(i32::from_be_bytes(*number))
    };
    let text = |rest: &mut &[u8], length: i32| -> Result<String> {
        let length = usize::try_from(length).ok().filter(|n| *n <= rest.len()).ok_or_else(wrong)?;
        let (text, behind) = rest.split_at(length);
        *rest = behind;
        client_text(text).map(str::to_owned)
    };
    let mut pairs = Pairs::new();
    for _ in 0..number(&mut bytes)? {
        let length = number(&mut bytes)?;
        let key = text(&mut bytes, length)?;
        let length = number(&mut bytes)?;
        let value = if length == -1 { None } else { Some(text(&mut bytes, length)?) };
        pairs.entry(Key::new(&key)).or_insert(value);
    }
    if bytes.is_empty() { Ok(stored(&pairs)) } else { Err(wrong()) }
}

fn send(bytes: &[u8]) -> Vec<u8> {
    let pairs = pairs(bytes);
    let mut out = (pairs.len() as i32).to_be_bytes().to_vec();
    for (Key(_, key), value) in &pairs {
        for text in [Some(key), value.as_ref()] {
            out.extend(text.map_or(-1, |t| t.len() as i32).to_be_bytes());
            out.extend(text.map_or(&[][..], |t| t.as_bytes()));
        }
    }
    out
}

fn of(datum: &Datum) -> Pairs {
    pairs(expect_plain(datum).bytes())
}

/// The keys of a value, each with its text.
pub(crate) fn entries(datum: &Datum) -> impl Iterator<Item = (String, Option<String>)> {
    of(datum).into_iter().map(|(Key(_, key), value)| (key, value))
}

fn value(pairs: &Pairs) -> Datum {
    HSTORE.value(stored(pairs))
}

fn text(datum: &Datum) -> &str {
    datum.expect_str().expect("strict functions get no NULL")
}

fn texts(datum: &Datum) -> impl Iterator<Item = Option<&str>> {
    datum.expect_array().into_iter().flat_map(|a| a.elements()).map(Datum::expect_str)
}

fn text_array(texts: impl IntoIterator<Item = Option<String>>) -> Datum {
    let elements = texts.into_iter().map(Datum::from).collect();
    Datum::Array(Arc::new(ArrayValue::new(DataType::Text, elements)))
}

fn null_key() -> SqlError {
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key")
}

/// An `hstore` of an array: keys and values in turn, or in pairs.
fn of_array(array: &Datum) -> Result<Datum> {
    let refused = |message| Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    let dimensions = array.expect_array().map_or(&[][..], |a| a.dimensions());
    match dimensions {
        [] => {}
        [one] if one.len % 2 == 0 => {}
        [_] => return refused("array must have even number of elements"),
        [_, pair] if pair.len == 2 => {}
        [_, _] => return refused("array must have two columns"),
        _ => return refused("wrong number of array subscripts"),
    }
    let mut pairs = Pairs::new();
    let mut rest = texts(array);
    while let Some(key) = rest.next() {
        let new = rest.next().flatten().map(str::to_owned);
        pairs.entry(Key::new(key.ok_or_else(null_key)?)).or_insert(new);
    }
    Ok(value(&pairs))
}

/// An `hstore` of keys and values. Without values all are NULL.
fn of_arrays(a: &[Datum]) -> Result<Datum> {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    let keys: Vec<Option<&str>> = texts(&a[0]).collect();
    let mut values: Vec<Option<&str>> = texts(&a[1]).collect();
    if !a[1].is_null() && keys.len() != values.len() {
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "arrays must have same bounds"));
    }
    values.resize(keys.len(), None);
    let mut pairs = Pairs::new();
    for (key, new) in keys.into_iter().zip(values) {
        pairs.entry(Key::new(key.ok_or_else(null_key)?)).or_insert(new.map(str::to_owned));
    }
    Ok(value(&pairs))
}

/// The JSON of a value, if it is of this type.
pub(crate) fn hstore_json(value: &PlainValue) -> Option<String> {
    value.is_of(&HSTORE).then(|| json(&pairs(value.bytes()), false))
}

/// As JSON. `is_loose`: numbers and booleans are not strings.
fn json(pairs: &Pairs, is_loose: bool) -> String {
    let mut out = String::from("{");
    for (i, (Key(_, key), value)) in pairs.iter().enumerate() {
        out.push_str(if i > 0 { ", " } else { "" });
        quote_json(key, &mut out);
        out.push_str(": ");
        match value.as_deref() {
            None => out.push_str("null"),
            Some("t") if is_loose => out.push_str("true"),
            Some("f") if is_loose => out.push_str("false"),
            Some(text) if is_loose && text::is_number(text) => out.push_str(text),
            Some(text) => quote_json(text, &mut out),
        }
    }
    out.push('}');
    out
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: Ty::TextArray, to: H, context: Explicit, eval: |_, v, _| of_array(v) },
    Cast { from: H, to: Ty::Json, context: Explicit, eval: |_, v, _| Ok(Datum::from(json(&of(v), false))) },
    Cast { from: H, to: Ty::Jsonb, context: Explicit, eval: |_, v, _| to_jsonb(v, false) },
];

fn to_jsonb(v: &Datum, is_loose: bool) -> Result<Datum> {
    crate::jsonb::Jsonb::parse(&json(&of(v), is_loose)).map(Datum::Jsonb)
}

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of(EXTENSION)
}

fn has(pairs: &Pairs, key: &str) -> bool {
    pairs.contains_key(&Key::new(key))
}

const FETCH: ScalarFn = |_, a| Ok(of(&a[0]).remove(&Key::new(text(&a[1]))).flatten().into());
const FETCH_ALL: ScalarFn = |_, a| {
    let pairs = of(&a[0]);
    let values = texts(&a[1]).map(|key| pairs.get(&Key::new(key?)).cloned().flatten());
    let dimensions = a[1].expect_array().map(|keys| keys.dimensions().to_vec()).unwrap_or_default();
    let array = ArrayValue::with_dimensions(DataType::Text, dimensions, values.map(Datum::from).collect());
    Ok(Datum::Array(Arc::new(array)))
};
const EXISTS: ScalarFn = |_, a| Ok(Datum::Bool(has(&of(&a[0]), text(&a[1]))));
const EXISTS_ANY: ScalarFn = |_, a| {
    let pairs = of(&a[0]);
    Ok(Datum::Bool(texts(&a[1]).flatten().any(|key| has(&pairs, key))))
};
const EXISTS_ALL: ScalarFn = |_, a| {
    let pairs = of(&a[0]);
    Ok(Datum::Bool(texts(&a[1]).flatten().all(|key| has(&pairs, key))))
};
const DEFINED: ScalarFn =
    |_, a| Ok(Datum::Bool(of(&a[0]).get(&Key::new(text(&a[1]))).is_some_and(Option::is_some)));
const JOIN: ScalarFn = |_, a| {
    let mut pairs = of(&a[0]);
    pairs.extend(of(&a[1]));
    Ok(value(&pairs))
};
const DELETE: ScalarFn = |_, a| {
    let mut pairs = of(&a[0]);
    pairs.remove(&Key::new(text(&a[1])));
    Ok(value(&pairs))
};
const DELETE_ALL: ScalarFn = |_, a| {
    let mut pairs = of(&a[0]);
    texts(&a[1]).flatten().for_each(|key| drop(pairs.remove(&Key::new(key))));
    Ok(value(&pairs))
};
const DELETE_SAME: ScalarFn = |_, a| {
    let (mut pairs, gone) = (of(&a[0]), of(&a[1]));
    pairs.retain(|key, value| gone.get(key) != Some(&*value));
    Ok(value(&pairs))
};
const ARRAY: ScalarFn =
    |_, a| Ok(text_array(of(&a[0]).into_iter().flat_map(|(Key(_, key), value)| [Some(key), value])));
const MATRIX: ScalarFn = |_, a| {
    let pairs = of(&a[0]);
    let dimensions = [pairs.len() as i32, 2].map(|len| Dimension { len, lower: 1 }).to_vec();
    let elements = pairs.into_iter().flat_map(|(Key(_, key), value)| [Datum::from(key), value.into()]);
    let array = ArrayValue::with_dimensions(DataType::Text, dimensions, elements.collect());
    Ok(Datum::Array(Arc::new(array)))
};

const PAIR: ScalarFn = |_, a| {
    if a[0].is_null() {
        return Ok(Datum::Null);
    }
    Ok(value(&Pairs::from([(Key::new(text(&a[0])), a[1].expect_str().map(str::to_owned))])))
};

fn contains(a: &Datum, b: &Datum) -> Result<Datum> {
    let whole = of(a);
    Ok(Datum::Bool(of(b).iter().all(|(key, value)| whole.get(key) == Some(value))))
}

comparisons!(&[H, H]);

use Ty::{Bool, Json, Jsonb, Text, TextArray};

pub(super) const OPERATORS: &[FunctionDef] = &[
    own("->", &[H, Text], Text, FETCH),
    own("->", &[H, TextArray], TextArray, FETCH_ALL),
    own("?", &[H, Text], Bool, EXISTS),
    own("?|", &[H, TextArray], Bool, EXISTS_ANY),
    own("?&", &[H, TextArray], Bool, EXISTS_ALL),
    own("||", &[H, H], H, JOIN),
    own("@>", &[H, H], Bool, |_, a| contains(&a[0], &a[1])),
    own("<@", &[H, H], Bool, |_, a| contains(&a[1], &a[0])),
    own("-", &[H, Text], H, DELETE),
    own("-", &[H, TextArray], H, DELETE_ALL),
    own("-", &[H, H], H, DELETE_SAME),
    own("%%", &[H], TextArray, ARRAY),
    own("%#", &[H], TextArray, MATRIX),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("hstore", &[Text, Text], H, PAIR).on_null(),
    own("tconvert", &[Text, Text], H, PAIR).on_null(),
    own("hstore", &[TextArray], H, |_, a| of_array(&a[0])),
    own("hstore", &[TextArray, TextArray], H, |_, a| of_arrays(a)).on_null(),
    own("hstore_to_json", &[H], Json, |_, a| Ok(Datum::from(json(&of(&a[0]), false)))),
    own("hstore_to_json_loose", &[H], Json, |_, a| Ok(Datum::from(json(&of(&a[0]), true)))),
    own("hstore_to_jsonb", &[H], Jsonb, |_, a| to_jsonb(&a[0], false)),
    own("hstore_to_jsonb_loose", &[H], Jsonb, |_, a| to_jsonb(&a[0], true)),
    own("fetchval", &[H, Text], Text, FETCH),
    own("slice_array", &[H, TextArray], TextArray, FETCH_ALL),
    own("slice", &[H, TextArray], H, |_, a| {
        let mut pairs = of(&a[0]);
        let kept: Vec<&str> = texts(&a[1]).flatten().collect();
        pairs.retain(|Key(_, key), _| is_among(&key.as_str(), &kept));
        Ok(value(&pairs))
    }),
    own("exist", &[H, Text], Bool, EXISTS),
    own("isexists", &[H, Text], Bool, EXISTS),
    own("exists_any", &[H, TextArray], Bool, EXISTS_ANY),
    own("exists_all", &[H, TextArray], Bool, EXISTS_ALL),
    own("defined", &[H, Text], Bool, DEFINED),
    own("isdefined", &[H, Text], Bool, DEFINED),
    own("delete", &[H, Text], H, DELETE),
    own("delete", &[H, TextArray], H, DELETE_ALL),
    own("delete", &[H, H], H, DELETE_SAME),
    own("akeys", &[H], TextArray, |_, a| Ok(text_array(of(&a[0]).into_keys().map(|Key(_, key)| Some(key))))),
    own("avals", &[H], TextArray, |_, a| Ok(text_array(of(&a[0]).into_values()))),
    own("hstore_to_array", &[H], TextArray, ARRAY),
    own("hstore_to_matrix", &[H], TextArray, MATRIX),
];

const FETCH_FLAT: ScalarFn = |ctx, a| {
    let values = FETCH_ALL(ctx, a)?;
    Ok(text_array(texts(&values).map(|value| value.map(str::to_owned))))
};

/// Before cluster version 6, the values of several keys were always a list.
pub(super) const EARLIER: &[FunctionDef] = &[
    own("->", &[H, TextArray], TextArray, FETCH_FLAT),
    own("slice_array", &[H, TextArray], TextArray, FETCH_FLAT),
];

pub(super) const SETS: &[SetDef] = &[
    set_def("skeys", &[H], &[("skeys", Text)], |_, a| {
        Ok(of(&a[0]).into_keys().map(|Key(_, key)| vec![Datum::from(key)]).collect())
    }),
    set_def("svals", &[H], &[("svals", Text)], |_, a| {
        Ok(of(&a[0]).into_values().map(|value| vec![Datum::from(value)]).collect())
    }),
    set_def("each", &[H], &[("key", Text), ("value", Text)], |_, a| {
        Ok(of(&a[0]).into_iter().map(|(Key(_, key), value)| vec![Datum::from(key), value.into()]).collect())
    }),
];
