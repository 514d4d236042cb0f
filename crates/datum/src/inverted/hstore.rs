//! `gin_hstore_ops` of the extension `hstore`: a token for each key, and one for each key with its value.

use super::{Class, Method, Search, Tokens};
use crate::datum::Datum;
use crate::error::Result;
use crate::plain::hstore_entries;

pub(super) static PAIRS: Class = Class {
    method: Method::Gin,
    oid: 16_213,
    name: "gin_hstore_ops",
    family: (16_214, "gin_hstore_ops"),
    input: 16_211,
    is_default: true,
    key: 25,
    operators: &["@>", "?", "?|", "?&"],
    tokens,
    search,
};

pub(super) static SIGNATURES: Class = Class {
    method: Method::Gist,
    oid: 16_215,
    name: "gist_hstore_ops",
    family: (16_216, "gist_hstore_ops"),
    ..PAIRS
};

// The letters that tokens begin with. Where a search has too many, the first ones count: those of pairs, which are rarer.
const KEY: &str = "k";
const NULL: &str = "n";
const PAIR: &str = "a";

fn key(key: &str) -> Vec<u8> {
    [KEY, key].concat().into_bytes()
}

/// Of a key with its value. No text has a zero, which tells where the key ends.
fn pair(key: &str, value: Option<&str>) -> Vec<u8> {
    match value {
        None => [NULL, key].concat().into_bytes(),
        Some(value) => [PAIR.as_bytes(), key.as_bytes(), &[0], value.as_bytes()].concat(),
    }
}

fn tokens(value: &Datum, out: &mut Tokens) {
    for (name, value) in hstore_entries(value) {
        out.push(&key(&name));
        out.push(&pair(&name, value.as_deref()));
    }
}

fn search(operator: &str, query: &Datum) -> Result<Search> {
    if operator == "@>" {
        let pairs = hstore_entries(query);
        return Ok(Search::every(pairs.map(|(key, value)| Search::Token(pair(&key, value.as_deref())))));
    }
    let names: Vec<&str> = match query {
        Datum::Array(array) => array.elements().iter().filter_map(Datum::expect_str).collect(),
        key => key.expect_str().into_iter().collect(),
    };
    let present = names.into_iter().map(|name| Search::Token(key(name)));
    Ok(match operator {
        "?" | "?&" => Search::every(present),
        "?|" => Search::any(present),
        other => panic!("hstore is not searched by {other}"),
    })
}
