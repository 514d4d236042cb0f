//! `jsonb`: JSON taken apart once, when it is read.
//!
//! ```text
//!   null false true  kind
//!   number           kind, scale (2 bytes), coefficient (little-endian, two's complement)
//!   string           kind, UTF-8
//!   array            kind, n, n ends of values, values
//!   object           kind, n, n ends of keys, n ends of values, keys, values
//! ```
//!
//! Counts and ends are 32-bit and little-endian; ends count from the first key or value. The keys of an object are different,
//! in order of length and then of bytes, so a member is found by bisection. Each value within another is a whole document
//! itself, so taking it out is a copy of its bytes.

mod build;
mod order;
pub(crate) mod parse;
pub(crate) mod path;
mod print;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use build::Value;
pub(crate) use order::rank;

use crate::decimal::{Decimal, MAX_SCALE};

/// How deeply arrays and objects may stand in one another: functions go down by recursion.
pub const JSONB_DEPTH_MAX: usize = 1000;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const NUMBER: u8 = 3;
const STRING: u8 = 4;
const ARRAY: u8 = 5;
const OBJECT: u8 = 6;

const WORD: usize = 4;

/// A value of type `jsonb`. Cheap to clone.
///
/// Invariant: the bytes are what [`Value::encode`] writes.
#[derive(Clone)]
pub struct Jsonb(Arc<[u8]>);

impl Jsonb {
    /// The document as it is stored.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// A document that was stored. `None` where the bytes are no document.
    pub(crate) fn from_stored(bytes: &[u8]) -> Option<Jsonb> {
        is_whole(bytes, 0).then(|| Jsonb(bytes.into()))
    }

    /// The document.
    pub(crate) fn root(&self) -> Node<'_> {
        Node(&self.0)
    }
}

/// Checks the structure, so that reading never goes beyond the bytes.
fn is_whole(bytes: &[u8], depth: usize) -> bool {
    let Some((kind, rest)) = bytes.split_first() else { return false };
    let word = |at: usize| {
        let bytes = rest.get(at * WORD..(at + 1) * WORD)?;
        Some(u32::from_le_bytes(bytes.try_into().expect("four bytes")) as usize)
    };
    match *kind {
        NULL | FALSE | TRUE => rest.is_empty(),
        NUMBER => rest.len() >= 2 && u32::from(u16::from_le_bytes([rest[0], rest[1]])) <= MAX_SCALE,
        STRING => is_text(rest),
        ARRAY | OBJECT if depth < JSONB_DEPTH_MAX => {
            let Some(count) = word(0) else { return false };
            let tables = if *kind == OBJECT { 2 } else { 1 };
            let Some(mut start) = count.checked_mul(tables * WORD).map(|size| size + WORD) else {
                return false;
            };
            for table in 0..tables {
                let base = start;
                for i in 0..count {
                    let Some(end) = word(1 + table * count + i).map(|end| base + end) else { return false };
                    let Some(part) = rest.get(start..end) else { return false };
                    let is_key = tables == 2 && table == 0;
                    if !(if is_key { is_text(part) } else { is_whole(part, depth + 1) }) {
                        return false;
                    }
                    start = end;
                }
            }
            start == rest.len()
        }
        _ => false,
    }
}

fn is_text(bytes: &[u8]) -> bool {
    bytes.is_ascii() || std::str::from_utf8(bytes).is_ok()
}

/// What a value is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Null,
    Bool(bool),
    Number,
    String,
    Array,
    Object,
}

impl Kind {
    /// `jsonb_typeof`
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Bool(_) => "boolean",
            Kind::Number => "number",
            Kind::String => "string",
            Kind::Array => "array",
            Kind::Object => "object",
        }
    }

    pub(crate) fn is_scalar(self) -> bool {
        !matches!(self, Kind::Array | Kind::Object)
    }
}

/// A value within a document.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a>(&'a [u8]);

impl<'a> Node<'a> {
    pub(crate) fn kind(self) -> Kind {
        match self.0[0] {
            NULL => Kind::Null,
            FALSE => Kind::Bool(false),
            TRUE => Kind::Bool(true),
            NUMBER => Kind::Number,
            STRING => Kind::String,
            ARRAY => Kind::Array,
            _ => Kind::Object,
        }
    }

    /// Where it begins in a document that it is a part of.
    pub(crate) fn offset_in(self, document: Node<'_>) -> Option<usize> {
        let at = (self.0.as_ptr() as usize).checked_sub(document.0.as_ptr() as usize)?;
        (at < document.0.len()).then_some(at)
    }

    /// The value as a document of its own.
    pub(crate) fn to_jsonb(self) -> Jsonb {
        meridian_budget::tick(16);
        Jsonb(self.0.into())
    }

    /// The number that it is.
    pub(crate) fn number(self) -> Option<Decimal> {
        (self.0[0] == NUMBER).then(|| {
            let scale = u16::from_le_bytes([self.0[1], self.0[2]]);
            Decimal::from_coefficient_bytes(&self.0[3..], u32::from(scale))
        })
    }

    /// The string that it is.
    pub(crate) fn string(self) -> Option<&'a str> {
        (self.0[0] == STRING).then(|| text(&self.0[1..]))
    }

    /// How many elements or members it has; none where it is a scalar.
    pub(crate) fn len(self) -> usize {
        if self.kind().is_scalar() { 0 } else { self.word(0) }
    }

    fn word(self, at: usize) -> usize {
        let from = 1 + at * WORD;
        u32::from_le_bytes(self.0[from..from + WORD].try_into().expect("four bytes")) as usize
    }

    /// The bytes of a part: a key (table 0 of an object) or a value (its last table).
    fn part(self, table: usize, i: usize) -> &'a [u8] {
        let count = self.word(0);
        let tables = if self.0[0] == OBJECT { 2 } else { 1 };
        let end = |table: usize, i: usize| self.word(1 + table * count + i);
        let mut base = 1 + WORD + tables * count * WORD;
        if table == 1 && count > 0 {
            base += end(0, count - 1);
        }
        let start = if i == 0 { 0 } else { end(table, i - 1) };
        &self.0[base + start..base + end(table, i)]
    }

    /// The key of a member.
    pub(crate) fn key(self, i: usize) -> &'a str {
        text(self.part(0, i))
    }

    /// An element of an array, or the value of a member.
    pub(crate) fn item(self, i: usize) -> Node<'a> {
        meridian_budget::tick(16);
        Node(self.part(usize::from(self.0[0] == OBJECT), i))
    }

    pub(crate) fn items(self) -> impl Iterator<Item = Node<'a>> {
        (0..self.len()).map(move |i| self.item(i))
    }

    pub(crate) fn members(self) -> impl Iterator<Item = (&'a str, Node<'a>)> {
        (0..self.len()).map(move |i| (self.key(i), self.item(i)))
    }

    /// The value of an object's member.
    pub(crate) fn member(self, key: &str) -> Option<Node<'a>> {
        if self.kind() != Kind::Object {
            return None;
        }
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            // Bytes are compared, which spares a check for UTF-8.
            let own = self.part(0, middle);
            match own.len().cmp(&key.len()).then_with(|| own.cmp(key.as_bytes())) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return Some(self.item(middle)),
            }
        }
        None
    }
}

/// The order of keys in an object: shorter ones first.
fn compare_keys(a: &str, b: &str) -> std::cmp::Ordering {
    a.len().cmp(&b.len()).then_with(|| a.as_bytes().cmp(b.as_bytes()))
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("strings were checked when the document was made or read")
}
