//! Inverted indexes: what values are taken apart into, and what a search says of the parts.
//!
//! ```text
//!   a value           {"tag": "new", "size": 3}      --tokens-->   #3   s new   k size   k tag
//!   entries           token / primary key            one for each token of a row
//!   a search          doc @> '{"size": 3}'           --search-->   #3 and k size
//! ```
//! Each operator class is a [`Class`] in a file of its own. This module knows neither tables nor stores.
//!
//! **Invariant**: a row that an operator is true of has tokens that meet the [`Search`]. The opposite need not hold. So an executor that
//! reads rows by their tokens evaluates the operator again, and a class may leave out what would cost too much to tell.

mod array;
mod cells;
mod cubes;
mod hstore;
mod json;
mod lexemes;
mod paths;
mod ranges;
mod scalars;
mod search;
mod shapes;
#[cfg(test)]
mod tests;
mod trigrams;

pub use search::Search;

use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::partition_hash::hash_bytes;
use crate::plain::{element_of, range_in};
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory, extension_with};

/// Bytes of a token. Long texts in documents differ early, and each entry has its token in full.
const TOKEN_BYTES_MAX: usize = 128;

/// Bytes of a hash, which takes the place of what is cut off.
const HASH_BYTES: usize = 8;

/// The access methods of PostgreSQL that are inverted indexes here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Method {
    /// What values are made of.
    Gin,
    /// Where values lie: shapes, ranges.
    Gist,
    /// The same.
    SpGist,
    /// Equality on any of several columns.
    Bloom,
}

impl Method {
    /// Its name in statements.
    pub fn name(self) -> &'static str {
        match self {
            Method::Gin => "gin",
            Method::Gist => "gist",
            Method::SpGist => "spgist",
            Method::Bloom => "bloom",
        }
    }
}

/// An operator class of an inverted index.
#[derive(Debug)]
pub struct Class {
    /// What has it.
    pub method: Method,
    /// Its row in `pg_opclass`.
    pub oid: u32,
    /// Its name.
    pub name: &'static str,
    /// The family that it belongs to: oid and name.
    pub family: (u32, &'static str),
    /// The oid of the type that it takes, `anyarray` for all arrays.
    pub input: u32,
    /// Columns of the type have it if they name none.
    pub is_default: bool,
    /// The oid of the type of its tokens, as PostgreSQL lists it.
    pub key: u32,
    /// Operators that it helps to find rows for, with the column on the left.
    pub operators: &'static [&'static str],
    /// Adds the tokens of a value, which is not NULL.
    tokens: fn(&Datum, &mut Tokens),
    /// What tokens a value has for which `value operator query` is true. The query is not NULL.
    search: fn(&str, &Datum) -> Result<Search>,
}

/// The classes that nodes know from cluster version 3 on.
static LATER: [&Class; 13] = [
    &array::INTEGERS,
    &array::FEW_INTEGERS,
    &array::MANY_INTEGERS,
    &hstore::SIGNATURES,
    &paths::PATH,
    &paths::PATHS,
    &paths::NETWORKS,
    &paths::SPACED_NETWORKS,
    &scalars::IN_GIN,
    &scalars::IN_GIST,
    &scalars::BLOOM_INTEGERS,
    &scalars::BLOOM_TEXTS,
    &scalars::SPACED_TEXTS,
];

/// The operator classes that all nodes know.
static CLASSES: [&Class; 21] = [
    &array::ARRAY,
    &cubes::CUBES,
    &cubes::PLACES,
    &hstore::PAIRS,
    &json::DOCUMENT,
    &json::PATHS,
    &lexemes::LEXEMES,
    &lexemes::SIGNATURES,
    &ranges::RANGES,
    &ranges::MULTIRANGES,
    &ranges::SPACED_RANGES,
    &shapes::BOXES,
    &shapes::CIRCLES,
    &shapes::POINTS,
    &shapes::POLYGONS,
    &shapes::SPACED_BOXES,
    &shapes::SPACED_POINTS,
    &shapes::SPACED_POINTS_BY_MEDIAN,
    &shapes::SPACED_POLYGONS,
    &trigrams::TRIGRAMS,
    &trigrams::SIGNATURES,
];

impl Class {
    /// All operator classes.
    pub fn all() -> impl Iterator<Item = &'static Class> {
        CLASSES.into_iter().chain(LATER)
    }

    /// Whether nodes of cluster version 2 lack it.
    pub fn needs_version_3(&self) -> bool {
        LATER.iter().any(|class| class.oid == self.oid)
    }

    /// Whether nodes of cluster version 5 lack it for a type that it takes.
    pub fn needs_version_6(&self, ty: &DataType) -> bool {
        self.input == TEXT && ty.of_values().oid() == CITEXT
    }

    /// The number of the extension that it comes with.
    pub fn extension(&self) -> Option<u32> {
        extension_with(self.oid)
    }

    /// The class with this oid.
    pub fn by_oid(oid: u32) -> Option<&'static Class> {
        Class::all().find(|class| class.oid == oid)
    }

    /// The class that columns of a type have which name none.
    pub fn default_of(method: Method, ty: &DataType) -> Option<&'static Class> {
        Class::all().find(|class| class.method == method && class.is_default && class.takes(ty))
    }

    /// The class of this name for columns of a type.
    ///
    /// # Errors
    /// 42704 where there is none, 42804 where it is one for other types.
    pub fn named(method: Method, name: &str, ty: &DataType) -> Result<&'static Class> {
        let is_it = |class: &&Class| class.input == ANY_SCALAR && scalars::is_named(method, name, ty);
        if let Some(class) = Class::default_of(method, ty).filter(is_it) {
            return Ok(class);
        }
        let mut named = Class::all().filter(|class| class.method == method && class.name == name).peekable();
        if named.peek().is_none() {
            let message =
                format!("operator class \"{name}\" does not exist for access method \"{}\"", method.name());
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        named.find(|class| class.takes(ty)).ok_or_else(|| {
            let message =
                format!("operator class \"{name}\" does not accept data type {}", ty.without_modifier());
            SqlError::new(SqlState::DATATYPE_MISMATCH, message)
        })
    }

    /// Whether it takes apart values of a type.
    pub fn takes(&self, ty: &DataType) -> bool {
        match ty.of_values() {
            array @ DataType::Array(_) => self.input == ANY_ARRAY || self.input == array.oid(),
            other if self.input == ANY_SCALAR => scalars::is_scalar(&other),
            other if self.input == INET => other.category() == TypeCategory::Network,
            DataType::Varchar(_) => self.input == TEXT,
            // Of the classes of texts, only those of trigrams ignore case.
            other if other.oid() == CITEXT => self.input == TEXT && self.operators.contains(&"~~*"),
            other if range_in(&other).is_some() => self.input == ANY_MULTIRANGE,
            other if element_of(&other).is_some() => self.input == ANY_RANGE,
            other => self.input == other.oid(),
        }
    }

    /// What tokens a value has for which `value operator query` is true. `place` is that of the column in its index.
    ///
    /// # Errors
    /// Those of the query.
    pub fn search(&self, place: usize, operator: &str, query: &Datum) -> Result<Search> {
        assert!(self.operators.contains(&operator), "{} does not know {operator}", self.name);
        if query.is_null() {
            return Ok(Search::Nothing);
        }
        Ok((self.search)(operator, query)?.placed(place))
    }
}

/// `anyarray`
const ANY_ARRAY: u32 = 2277;
/// `anyrange`
const ANY_RANGE: u32 = 3831;
/// `anymultirange`
const ANY_MULTIRANGE: u32 = 4537;
/// `anynonarray`
const ANY_SCALAR: u32 = 2776;
/// `citext`
const CITEXT: u32 = 16_201;
/// `inet`
const INET: u32 = 869;
/// `text`
const TEXT: u32 = 25;

/// The tokens of a row in an index.
#[derive(Debug, Default)]
pub struct Tokens {
    place: u8,
    found: Vec<Vec<u8>>,
}

impl Tokens {
    /// Adds those of a column; `place` is that of the column in its index. NULL has none.
    pub fn add(&mut self, place: usize, class: &Class, value: &Datum) {
        self.place = place_byte(place);
        if !value.is_null() {
            (class.tokens)(value, self);
        }
    }

    /// All of them, each once, in order.
    pub fn finish(mut self) -> Vec<Vec<u8>> {
        self.found.sort_unstable();
        self.found.dedup();
        self.found
    }

    fn push(&mut self, token: &[u8]) {
        self.found.push(placed(self.place, token));
    }
}

/// Tokens begin with the place of their column, so that several columns share an index.
fn place_byte(place: usize) -> u8 {
    u8::try_from(place).ok().and_then(|place| place.checked_add(b'0')).expect("an index has few columns")
}

fn placed(place: u8, token: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + token.len().min(TOKEN_BYTES_MAX));
    out.push(place);
    if token.len() <= TOKEN_BYTES_MAX {
        out.extend_from_slice(token);
    } else {
        out.extend_from_slice(&token[..TOKEN_BYTES_MAX - HASH_BYTES]);
        out.extend_from_slice(&hash_bytes(token).to_be_bytes());
    }
    out
}
