//! Values that lie in a tree: paths of `ltree`, and networks. The token of an ancestor begins those of its descendants.

use super::{Class, Method, Search, TOKEN_BYTES_MAX};
use crate::datum::Datum;
use crate::error::Result;
use crate::plain::ltree::{Pattern, labels};
use crate::plain::textual::text_of;

pub(super) static PATH: Class = Class {
    method: Method::Gist,
    oid: 16_237,
    name: "gist_ltree_ops",
    family: (16_237, "gist_ltree_ops"),
    input: 16_231,
    is_default: true,
    key: 25,
    operators: &["@>", "<@", "~", "?", "="],
    tokens: |value, out| each(value).for_each(|path| out.push(&path_token(labels(path)))),
    search: search_paths,
};

pub(super) static PATHS: Class = Class {
    oid: 16_238,
    name: "gist__ltree_ops",
    family: (16_238, "gist__ltree_ops"),
    input: 16_232,
    operators: &["@>", "<@", "~", "?"],
    ..PATH
};

pub(super) static NETWORKS: Class = Class {
    method: Method::Gist,
    oid: 10_017,
    name: "inet_ops",
    family: (3_550, "network_ops"),
    input: super::INET,
    is_default: false,
    key: 0,
    operators: &["<<", "<<=", ">>", ">>=", "&&", "="],
    tokens: |value, out| out.push(&network_token(value)),
    search: search_networks,
};

pub(super) static SPACED_NETWORKS: Class = Class {
    method: Method::SpGist,
    oid: 10_018,
    family: (3_794, "network_ops"),
    is_default: true,
    ..NETWORKS
};

/// Tokens are cut off here, before the index would replace their ends with a hash.
const BYTES_MAX: usize = TOKEN_BYTES_MAX - super::HASH_BYTES;

/// The elements of an array, or a single value.
fn each(value: &Datum) -> impl Iterator<Item = &Datum> {
    let all = if let Datum::Array(array) = value { array.elements() } else { std::slice::from_ref(value) };
    all.iter().filter(|v| !v.is_null())
}

fn path_token<'l>(labels: impl IntoIterator<Item = &'l str>) -> Vec<u8> {
    [""].into_iter().chain(labels).flat_map(|label| label.bytes().chain([b'.'])).take(BYTES_MAX).collect()
}

/// The token, or one of its beginnings whose last byte ends a step.
fn ancestors(token: &[u8], ends_step: fn(u8) -> bool) -> Search {
    let ends = (1..=token.len()).filter(|end| *end == token.len() || ends_step(token[end - 1]));
    Search::any(ends.map(|end| Search::token(&token[..end])))
}

fn search_paths(operator: &str, query: &Datum) -> Result<Search> {
    let search = |query: &Datum| {
        Ok(match operator {
            "=" => Search::Token(path_token(labels(query))),
            "<@" => Search::Prefix(path_token(labels(query))),
            "@>" => ancestors(&path_token(labels(query)), |byte| byte == b'.'),
            _ => match path_token(Pattern::read(text_of(query))?.start()) {
                start if start.len() == 1 => Search::All,
                start => Search::Prefix(start),
            },
        })
    };
    // Between two arrays, `@>` and `<@` are those of all arrays, which empty ones can satisfy.
    if operator != "?" && matches!(query, Datum::Array(_)) {
        return Ok(Search::All);
    }
    each(query).map(search).collect::<Result<Vec<_>>>().map(Search::any)
}

/// The family, and a byte for each bit of the network.
fn network_token(value: &Datum) -> Vec<u8> {
    let Datum::Plain(value) = value else { panic!("an address was expected, found {value:?}") };
    let wire = value.send();
    let bits = (0..usize::from(wire[1])).map(|at| b'0' + (wire[4 + at / 8] >> (7 - at % 8) & 1));
    [wire[0]].into_iter().chain(bits).take(BYTES_MAX).collect()
}

fn search_networks(operator: &str, query: &Datum) -> Result<Search> {
    let token = network_token(query);
    Ok(match operator {
        "=" => Search::Token(token),
        "<<" | "<<=" => Search::Prefix(token),
        ">>" | ">>=" => ancestors(&token, |_| true),
        _ => Search::any([ancestors(&token, |_| true), Search::Prefix(token)]),
    })
}
