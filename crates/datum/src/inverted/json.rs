//! `jsonb_ops`, which has tokens for keys and values apart, and `jsonb_path_ops`, which has one for each value with the keys that
//! lead to it. The latter are fewer and more selective, and know nothing of keys alone.

use meridian_keys::{Direction, KeyBuilder};

use super::{Class, Method, Search};
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::Result;
use crate::jsonb::path::{Path, Shape};
use crate::jsonb::{Jsonb, Kind, Node};
use crate::key::to_key_decimal;
use crate::partition_hash::hash_bytes;

pub(super) static DOCUMENT: Class = Class {
    method: Method::Gin,
    oid: 10_090,
    name: "jsonb_ops",
    family: (4_036, "jsonb_ops"),
    input: 3_802,
    is_default: true,
    key: 25,
    operators: &["@>", "?", "?|", "?&", "@?", "@@"],
    tokens: |value, out| parts(root(value), true, &mut |token| out.push(&token)),
    search: search_document,
};

pub(super) static PATHS: Class = Class {
    method: Method::Gin,
    oid: 10_091,
    name: "jsonb_path_ops",
    family: (4_037, "jsonb_path_ops"),
    input: 3_802,
    is_default: false,
    key: 23,
    operators: &["@>", "@?", "@@"],
    tokens: |value, out| paths(root(value), &mut Vec::new(), &mut |token| out.push(&token)),
    search: search_paths,
};

// The letters that tokens begin with. Where a search has too many tokens, the first ones count: those of values, which are
// rarer than keys.
const NUMBER: u8 = b'#';
const STRING: u8 = b'a';
const FALSE: u8 = b'f';
/// Keys of objects, and strings that are elements: both are what `?` asks for.
const KEY: u8 = b'k';
const NULL: u8 = b'n';
const TRUE: u8 = b't';

fn expect_document(value: &Datum) -> &Jsonb {
    let Datum::Jsonb(document) = value else { panic!("a jsonb was expected, found {value:?}") };
    document
}

fn root(value: &Datum) -> Node<'_> {
    expect_document(value).root()
}

fn lettered(letter: u8, rest: &[u8]) -> Vec<u8> {
    let mut token = Vec::with_capacity(1 + rest.len());
    token.push(letter);
    token.extend_from_slice(rest);
    token
}

/// Equal numbers have one token: `1` and `1.0`.
fn number(value: &Decimal) -> Vec<u8> {
    let mut key = KeyBuilder::new();
    key.push_decimal(&to_key_decimal(value), Direction::Ascending);
    lettered(NUMBER, key.as_bytes())
}

fn scalar(node: Node<'_>, is_element: bool) -> Vec<u8> {
    match node.kind() {
        Kind::Null => vec![NULL],
        Kind::Bool(value) => vec![if value { TRUE } else { FALSE }],
        Kind::Number => number(&node.number().expect("it is one")),
        Kind::String => {
            let text = node.string().expect("it is one").as_bytes();
            lettered(if is_element { KEY } else { STRING }, text)
        }
        Kind::Array | Kind::Object => panic!("a scalar was expected"),
    }
}

/// The tokens of keys and values apart. The whole document counts as an element.
fn parts(node: Node<'_>, is_element: bool, push: &mut dyn FnMut(Vec<u8>)) {
    match node.kind() {
        Kind::Object => {
            for (key, value) in node.members() {
                push(lettered(KEY, key.as_bytes()));
                parts(value, false, push);
            }
        }
        Kind::Array => node.items().for_each(|item| parts(item, true, push)),
        _ => push(scalar(node, is_element)),
    }
}

/// A token for each value, of it and the keys on the way. Arrays leave no trace: what is within an array may be within a
/// longer one.
fn paths(node: Node<'_>, way: &mut Vec<u8>, push: &mut dyn FnMut(Vec<u8>)) {
    match node.kind() {
        Kind::Object => {
            for (key, value) in node.members() {
                let length = way.len();
                add_key(way, key);
                paths(value, way, push);
                way.truncate(length);
            }
        }
        Kind::Array => node.items().for_each(|item| paths(item, way, push)),
        _ => push(at_path(way, &scalar(node, false))),
    }
}

fn add_key(way: &mut Vec<u8>, key: &str) {
    way.extend_from_slice(key.as_bytes());
    // No text has this byte, so that keys stay apart.
    way.push(0xff);
}

fn at_path(way: &[u8], value: &[u8]) -> Vec<u8> {
    hash_bytes(&[way, value].concat()).to_be_bytes().to_vec()
}

/// What a path says of keys and values apart.
struct Apart;

impl Shape for Apart {
    fn key(&self, key: &str) -> Search {
        Search::Token(lettered(KEY, key.as_bytes()))
    }

    fn start(&self, start: &str) -> Search {
        Search::any([STRING, KEY].map(|letter| Search::Prefix(lettered(letter, start.as_bytes()))))
    }

    fn value(&self, _: Option<&[&str]>, value: Node<'_>) -> Search {
        // A path goes into arrays by itself, so that the value may be an element.
        Search::any([false, true].map(|is_element| Search::Token(scalar(value, is_element))))
    }
}

/// What it says of values with the keys that lead to them.
struct Together;

impl Shape for Together {
    fn key(&self, _: &str) -> Search {
        Search::All
    }

    fn start(&self, _: &str) -> Search {
        Search::All
    }

    fn value(&self, keys: Option<&[&str]>, value: Node<'_>) -> Search {
        let Some(keys) = keys else { return Search::All };
        let mut way = Vec::new();
        keys.iter().for_each(|key| add_key(&mut way, key));
        Search::Token(at_path(&way, &scalar(value, false)))
    }
}

fn by_path(operator: &str, query: &Datum, shape: &dyn Shape) -> Result<Search> {
    let path: Path = query.expect_str().unwrap_or_default().parse()?;
    Ok(if operator == "@?" { path.reaching(shape) } else { path.being_true(shape) })
}

fn search_document(operator: &str, query: &Datum) -> Result<Search> {
    let key = |key: &str| Search::Token(lettered(KEY, key.as_bytes()));
    let keys = || query.expect_array().into_iter().flat_map(|a| a.elements()).filter_map(Datum::expect_str);
    Ok(match operator {
        "@>" => {
            let mut tokens = Vec::new();
            parts(root(query), true, &mut |token| tokens.push(Search::Token(token)));
            Search::every(tokens)
        }
        "?" => key(query.expect_str().unwrap_or_default()),
        "?|" => Search::any(keys().map(key)),
        "?&" => Search::every(keys().map(key)),
        _ => by_path(operator, query, &Apart)?,
    })
}

fn search_paths(operator: &str, query: &Datum) -> Result<Search> {
    if operator != "@>" {
        return by_path(operator, query, &Together);
    }
    let mut tokens = Vec::new();
    paths(root(query), &mut Vec::new(), &mut |token| tokens.push(Search::Token(token)));
    Ok(Search::every(tokens))
}
