//! `array_ops`: a token for each element.

use meridian_keys::{Direction, KeyBuilder, Nulls};

use super::{ANY_ARRAY, Class, Method, Search, Tokens};
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::error::Result;
use crate::key::push_key;

pub(super) static ARRAY: Class = Class {
    method: Method::Gin,
    oid: 10_064,
    name: "array_ops",
    family: (2_745, "array_ops"),
    input: ANY_ARRAY,
    is_default: true,
    key: 2_283,
    operators: &["@>", "<@", "&&", "="],
    tokens,
    search,
};

/// An array without elements has this token, so that those within another one can be found.
const EMPTY: &[u8] = &[];

/// Equal elements have one token, as equal values have one key.
fn token(element: &Datum) -> Vec<u8> {
    let mut key = KeyBuilder::new();
    push_key(element, Direction::Ascending, Nulls::Last, &mut key);
    key.as_bytes().to_vec()
}

fn array(value: &Datum) -> &ArrayValue {
    value.as_array().unwrap_or_else(|| panic!("an array was expected, found {value:?}"))
}

fn tokens(value: &Datum, out: &mut Tokens) {
    let elements = array(value).elements();
    if elements.is_empty() {
        out.push(EMPTY);
    }
    elements.iter().for_each(|element| out.push(&token(element)));
}

fn search(operator: &str, query: &Datum) -> Result<Search> {
    let elements = array(query).elements();
    let present = || elements.iter().filter(|e| !e.is_null()).map(|e| Search::Token(token(e)));
    Ok(match operator {
        // NULL is equal to no element.
        "@>" if elements.iter().any(Datum::is_null) => Search::Nothing,
        "@>" => Search::every(present()),
        "&&" => Search::any(present()),
        "<@" => Search::any(present().chain([Search::token(EMPTY)])),
        "=" if elements.is_empty() => Search::token(EMPTY),
        // Here NULLs are equal.
        "=" => Search::every(elements.iter().map(|e| Search::Token(token(e)))),
        other => panic!("arrays are not searched by {other}"),
    })
}
