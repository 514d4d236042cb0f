//! Order and equality of documents, by which they are sorted and grouped.
//!
//! Objects are above arrays, those above booleans, numbers, strings and null. Of two arrays or objects the one with more parts is
//! greater, then the parts decide. As in PostgreSQL, a scalar by itself is an array of one element in disguise, so it is above
//! the empty array and below all others.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use meridian_keys::{Direction, KeyBuilder};

use super::{Jsonb, Kind, Node};

pub(crate) fn rank(kind: Kind) -> u8 {
    match kind {
        Kind::Null => 0,
        Kind::String => 1,
        Kind::Number => 2,
        Kind::Bool(_) => 3,
        Kind::Array => 4,
        Kind::Object => 5,
    }
}

/// The order of values within documents.
pub(super) fn compare(a: Node<'_>, b: Node<'_>) -> Ordering {
    match (a.kind(), b.kind()) {
        (Kind::Bool(a), Kind::Bool(b)) => a.cmp(&b),
        (Kind::Number, Kind::Number) => a.number().cmp(&b.number()),
        (Kind::String, Kind::String) => a.string().cmp(&b.string()),
        (Kind::Array, Kind::Array) => a.len().cmp(&b.len()).then_with(|| {
            let parts = a.items().zip(b.items()).map(|(a, b)| compare(a, b));
            parts.into_iter().find(|o| o.is_ne()).unwrap_or(Ordering::Equal)
        }),
        (Kind::Object, Kind::Object) => a.len().cmp(&b.len()).then_with(|| {
            let mut members = a.members().zip(b.members());
            let differ = members.find_map(|((key, value), (other_key, other))| {
                let order = key.cmp(other_key).then_with(|| compare(value, other));
                order.is_ne().then_some(order)
            });
            differ.unwrap_or(Ordering::Equal)
        }),
        (a, b) => rank(a).cmp(&rank(b)),
    }
}

impl Ord for Jsonb {
    fn cmp(&self, other: &Self) -> Ordering {
        let (a, b) = (self.root(), other.root());
        match (a.kind(), b.kind()) {
            (Kind::Array, scalar) if scalar.is_scalar() => {
                if a.len() == 0 {
                    Ordering::Less
                } else {
                    Ordering::Greater
                }
            }
            (scalar, Kind::Array) if scalar.is_scalar() => {
                if b.len() == 0 {
                    Ordering::Greater
                } else {
                    Ordering::Less
                }
            }
            _ => compare(a, b),
        }
    }
}

impl PartialOrd for Jsonb {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Jsonb {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Jsonb {}

impl Hash for Jsonb {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.root().hash_into(state);
    }
}

impl Node<'_> {
    pub(crate) fn is_same(self, other: Node<'_>) -> bool {
        compare(self, other).is_eq()
    }

    fn hash_into<H: Hasher>(self, state: &mut H) {
        state.write_u8(rank(self.kind()));
        match self.kind() {
            Kind::Null => {}
            Kind::Bool(v) => v.hash(state),
            // Equal numbers may have different scales.
            Kind::Number => self.number().hash(state),
            Kind::String => self.string().hash(state),
            Kind::Array => self.items().for_each(|item| item.hash_into(state)),
            Kind::Object => self.members().for_each(|(key, value)| {
                key.hash(state);
                value.hash_into(state);
            }),
        }
    }
}

impl Jsonb {
    /// Appends bytes that sort as documents do, and are the same for equal ones. Persisted.
    pub(crate) fn push_key(&self, key: &mut KeyBuilder) {
        let root = self.root();
        key.push_bool(root.kind() != Kind::Array || root.len() > 0, Direction::Ascending);
        root.push_key(key);
    }
}

impl Node<'_> {
    fn push_key(self, key: &mut KeyBuilder) {
        const UP: Direction = Direction::Ascending;
        key.push_int(rank(self.kind()).into(), UP);
        match self.kind() {
            Kind::Null => {}
            Kind::Bool(value) => key.push_bool(value, UP),
            Kind::Number => {
                self.number().iter().for_each(|n| key.push_decimal(&crate::key::to_key_decimal(n), UP))
            }
            Kind::String => key.push_bytes(self.string().unwrap_or_default().as_bytes(), UP),
            Kind::Array => {
                key.push_int(self.len() as i64, UP);
                self.items().for_each(|item| item.push_key(key));
            }
            Kind::Object => {
                key.push_int(self.len() as i64, UP);
                for (name, value) in self.members() {
                    key.push_bytes(name.as_bytes(), UP);
                    value.push_key(key);
                }
            }
        }
    }
}
