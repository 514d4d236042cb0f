//! `array_ops`: a token for each element.

use meridian_keys::{Direction, KeyBuilder, Nulls};

use super::{ANY_ARRAY, Class, Method, Search, Tokens};
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::error::Result;
use crate::key::push_key;
use crate::plain::formula::Formula;
use crate::plain::intarray::formula;
use crate::plain::textual::text_of;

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

/// The classes of the extension `intarray`, which also search by a `query_int`.
const fn of_integers(method: Method, oid: u32, name: &'static str, is_default: bool) -> Class {
    let operators = &["@>", "<@", "&&", "=", "@@"];
    Class {
        method,
        oid,
        name,
        family: (oid, name),
        input: 1_007,
        is_default,
        key: 23,
        operators,
        tokens,
        search,
    }
}

pub(super) static INTEGERS: Class = of_integers(Method::Gin, 16_243, "gin__int_ops", false);
pub(super) static FEW_INTEGERS: Class = of_integers(Method::Gist, 16_244, "gist__int_ops", true);
pub(super) static MANY_INTEGERS: Class = of_integers(Method::Gist, 16_245, "gist__intbig_ops", false);

/// An array without elements has this token, so that those within another one can be found.
const EMPTY: &[u8] = &[];

/// Equal elements have one token, as equal values have one key.
pub(super) fn token(element: &Datum) -> Vec<u8> {
    let mut key = KeyBuilder::new();
    push_key(element, Direction::Ascending, Nulls::Last, &mut key);
    key.as_bytes().to_vec()
}

fn expect_array(value: &Datum) -> &ArrayValue {
    value.expect_array().unwrap_or_else(|| panic!("an array was expected, found {value:?}"))
}

fn tokens(value: &Datum, out: &mut Tokens) {
    let elements = expect_array(value).elements();
    if elements.is_empty() {
        out.push(EMPTY);
    }
    elements.iter().for_each(|element| out.push(&token(element)));
}

fn satisfying(formula: &Formula<i32>) -> Search {
    match formula {
        Formula::Word(n) => Search::Token(token(&Datum::from(*n))),
        Formula::Not(_) => Search::All,
        Formula::And(parts) => Search::every(parts.iter().map(satisfying)),
        Formula::Or(parts) => Search::any(parts.iter().map(satisfying)),
    }
}

fn search(operator: &str, query: &Datum) -> Result<Search> {
    if operator == "@@" {
        return Ok(satisfying(&formula(text_of(query))?));
    }
    // Arrays of paths and of access items have `@>` with a single value too, which is no test for an equal element.
    let Datum::Array(query) = query else { return Ok(Search::All) };
    let elements = query.elements();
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
