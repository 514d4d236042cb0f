//! Types that users have made.
//!
//! A [`DataType`](super::DataType) holds such a type by reference: it is made once for each version of the catalog, by whoever
//! reads that. Two of them are the same type when their oids are equal, whatever has been added to one of them since.
//!
//! An enum's labels have *places*: byte strings that sort as the labels do. Rows and keys hold the place, so that a label may
//! get another name, and another label may come between any two: there is always a string between two strings.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::types::DataType;

/// A type that a user has made.
#[derive(Debug)]
pub struct UserType {
    /// `pg_type.oid`
    pub oid: u32,
    /// The oid of the array over it.
    pub array_oid: u32,
    /// `pg_type.typname`
    pub name: String,
    /// The name as messages and definitions print it, quoted where it must be.
    pub sql_name: String,
    /// What it is.
    pub kind: UserKind,
}

/// What a user's type is.
#[derive(Debug)]
pub enum UserKind {
    /// Not known: a descriptor names a type by its oid alone, and says nothing else until the catalog is there.
    Unresolved,
    /// One of some labels, in order. Invariant: places ascend.
    Enum(Vec<EnumLabel>),
    /// Values of another type, of which more is asked. Those who cast to it see to that; here it is the type beneath.
    Domain(DataType),
    /// A row of these fields.
    Composite(Vec<Field>),
    /// A range or a multirange. Columns have it as a [`DataType::Plain`], which knows the rest.
    Range,
}

/// A field of a composite type.
#[derive(Clone, Eq, Debug)]
pub struct Field {
    /// What it is called.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// The oid of its collation, unless that is its type's. Descriptors keep it in their notes instead.
    pub collation: Option<u32>,
    /// Identifies the field in all versions of a user's type, whatever its name and place. Descriptors and other rows have 0.
    pub number: u32,
}

/// The number means something only within one type, and fields of different types are compared too.
impl PartialEq for Field {
    fn eq(&self, other: &Field) -> bool {
        (&self.name, &self.ty, self.collation) == (&other.name, &other.ty, other.collation)
    }
}

impl Field {
    /// A field that has the collation of its type.
    pub fn new(name: impl Into<String>, ty: DataType) -> Field {
        Field { name: name.into(), ty, collation: None, number: 0 }
    }
}

/// A label of an enum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnumLabel {
    /// Where it sorts, for ever.
    pub place: Vec<u8>,
    /// What it is called.
    pub name: String,
}

impl UserType {
    /// `pg_type.typname` of the array over it.
    pub fn array_name(&self) -> String {
        format!("_{}", self.name)
    }

    /// The labels of an enum, in order; of other types none.
    pub fn labels(&self) -> &[EnumLabel] {
        match &self.kind {
            UserKind::Enum(labels) => labels,
            _ => &[],
        }
    }

    /// The type beneath a domain, with its modifier.
    pub fn base(&self) -> Option<&DataType> {
        match &self.kind {
            UserKind::Domain(base) => Some(base),
            _ => None,
        }
    }

    /// The value that a text stands for: a label, or what [`EnumValue::stored_text`] has written.
    pub fn value_named(self: &Arc<Self>, label: &str) -> Option<EnumValue> {
        if let Some(hex) = label.strip_prefix('\0') {
            let digits = hex.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).ok());
            let place: Option<Vec<u8>> = digits.map(|d| u8::from_str_radix(d?, 16).ok()).collect();
            return self.value_at(&place?);
        }
        let at = self.labels().iter().position(|l| l.name == label)?;
        Some(EnumValue { of: Arc::clone(self), at: at as u32 })
    }

    /// The value that is stored as a place.
    pub fn value_at(self: &Arc<Self>, place: &[u8]) -> Option<EnumValue> {
        let at = self.labels().binary_search_by(|l| l.place.as_slice().cmp(place)).ok()?;
        Some(EnumValue { of: Arc::clone(self), at: at as u32 })
    }

    /// All values of an enum, in order.
    pub fn values(self: &Arc<Self>) -> impl DoubleEndedIterator<Item = EnumValue> + '_ {
        (0..self.labels().len() as u32).map(|at| EnumValue { of: Arc::clone(self), at })
    }
}

impl UserType {
    /// Rows that have no declared type all have the oid of `record`. The types of their fields tell them apart.
    fn anonymous_fields(&self) -> impl Iterator<Item = DataType> {
        let fields = match &self.kind {
            UserKind::Composite(fields) if self.oid == DataType::Record.oid() => fields.as_slice(),
            _ => &[],
        };
        fields.iter().map(|field| field.ty.without_modifier())
    }
}

impl PartialEq for UserType {
    fn eq(&self, other: &UserType) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for UserType {}

impl PartialOrd for UserType {
    fn partial_cmp(&self, other: &UserType) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for UserType {
    fn cmp(&self, other: &UserType) -> Ordering {
        self.oid.cmp(&other.oid).then_with(|| self.anonymous_fields().cmp(other.anonymous_fields()))
    }
}

impl Hash for UserType {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.oid.hash(state);
    }
}

/// A value of an enum.
///
/// Invariant: `at` is the index of one of its type's labels.
#[derive(Clone, Debug)]
pub struct EnumValue {
    of: Arc<UserType>,
    at: u32,
}

impl EnumValue {
    fn entry(&self) -> &EnumLabel {
        &self.of.labels()[self.at as usize]
    }

    /// What it is called.
    pub fn label(&self) -> &str {
        &self.entry().name
    }

    /// What rows and keys have for it.
    pub fn place(&self) -> &[u8] {
        &self.entry().place
    }

    /// It as descriptors write it in expressions: a zero byte, then the place in hex. No client can send that, and it stays
    /// right when the label gets another name.
    pub fn stored_text(&self) -> String {
        let hex = self.place().iter().map(|b| format!("{b:02x}"));
        std::iter::once("\0".to_owned()).chain(hex).collect()
    }

    /// Its type.
    pub fn data_type(&self) -> DataType {
        DataType::User(Arc::clone(&self.of))
    }
}

impl Ord for EnumValue {
    fn cmp(&self, other: &EnumValue) -> Ordering {
        if Arc::ptr_eq(&self.of, &other.of) {
            return self.at.cmp(&other.at);
        }
        // Two versions of one type may meet, where one has more labels.
        self.place().cmp(other.place())
    }
}

impl PartialOrd for EnumValue {
    fn partial_cmp(&self, other: &EnumValue) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for EnumValue {
    fn eq(&self, other: &EnumValue) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for EnumValue {}

impl Hash for EnumValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.place().hash(state);
    }
}

/// The place of the first label of a new enum.
const FIRST: u8 = 0x20;

/// A place between two places; `None` is beyond the first or the last of all. Labels are mostly added at the end, or always
/// before the same last one: they get neighbouring bytes, so that places stay short.
///
/// ```text
///   (21, -) -> 22    (21, 22) -> 21 80    (21 80, 22) -> 21 81    (-, 21) -> 20
/// ```
/// Invariant: no place ends in a zero byte, so that there is always room below it.
pub fn place_between(below: Option<&[u8]>, above: Option<&[u8]>) -> Vec<u8> {
    let below = below.unwrap_or_default();
    let mut place = Vec::with_capacity(below.len() + 1);
    // Whether what comes next in the upper bound still matters: so far the place is equal to it.
    let mut bound = above;
    for at in 0.. {
        let low = below.get(at).copied();
        let high = bound.map(|b| b.get(at).copied().unwrap_or(0));
        let (from, to) = (u16::from(low.unwrap_or(0)), high.map_or(0x100, u16::from));
        if to > from + 1 {
            // A byte fits here.
            let is_near_below = low.is_some() && (high.is_none() || at + 1 == below.len());
            let is_near_above = high.is_some() && above.is_some_and(|b| at + 1 == b.len());
            let byte = match (is_near_below, is_near_above) {
                (true, false) => from + 1,
                (false, true) => to - 1,
                _ => from.midpoint(to),
            };
            place.push(byte as u8);
            return place;
        }
        place.push(from as u8);
        if to > from {
            // The rest of the upper bound lies above whatever follows.
            bound = None;
        }
    }
    unreachable!("there is a string between two strings")
}

/// The places of an enum's first labels.
pub fn first_places(count: usize) -> Vec<Vec<u8>> {
    let mut places: Vec<Vec<u8>> = Vec::with_capacity(count);
    for _ in 0..count {
        let last = places.last().map(Vec::as_slice);
        places.push(last.map_or_else(|| vec![FIRST], |last| place_between(Some(last), None)));
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(below: Option<&[u8]>, above: Option<&[u8]>) -> Vec<u8> {
        let place = place_between(below, above);
        assert!(below.is_none_or(|b| b < place.as_slice()), "{below:?} < {place:?}");
        assert!(above.is_none_or(|a| place.as_slice() < a), "{place:?} < {above:?}");
        assert_ne!(place.last(), Some(&0), "there is room below {place:?}");
        place
    }

    #[test]
    fn there_is_room_between_any_two_places() {
        let mut places = first_places(5);
        let mut seed = 7u64;
        for _ in 0..5_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let at = (seed >> 33) as usize % (places.len() + 1);
            let below = at.checked_sub(1).map(|i| places[i].clone());
            let place = check(below.as_deref(), places.get(at).map(Vec::as_slice));
            places.insert(at, place);
        }
        assert!(places.is_sorted());
    }

    #[test]
    fn places_stay_short_where_labels_are_added_at_one_end() {
        let places = first_places(1_000);
        assert!(places.is_sorted() && places.iter().all(|p| p.len() <= 8));
        let (first, last) = (vec![0x40], vec![0x41]);
        let mut below = first.clone();
        for _ in 0..200 {
            below = check(Some(&below), Some(&last));
        }
        assert!(below.len() <= 3, "always before the last: {below:?}");
        let mut above = last;
        for _ in 0..200 {
            above = check(Some(&first), Some(&above));
        }
        assert!(above.len() <= 3, "always behind the first: {above:?}");
        let mut above = first;
        for _ in 0..200 {
            above = check(None, Some(&above));
        }
        assert!(above.len() <= 4, "always before the first: {above:?}");
    }

    #[test]
    fn versions_of_a_type_agree_about_their_values() {
        let label = |place: &[u8], name: &str| EnumLabel { place: place.into(), name: name.into() };
        let of = |labels| {
            let (name, sql_name) = ("mood".to_owned(), "mood".to_owned());
            Arc::new(UserType {
                oid: 16_400,
                array_oid: 16_401,
                name,
                sql_name,
                kind: UserKind::Enum(labels),
            })
        };
        let old = of(vec![label(&[0x40], "sad"), label(&[0x41], "happy")]);
        let new = of(vec![label(&[0x40], "sad"), label(&[0x40, 0x80], "ok"), label(&[0x41], "glad")]);
        let (happy, glad) = (old.value_named("happy").unwrap(), new.value_named("glad").unwrap());
        assert_eq!(happy, glad);
        assert!(new.value_named("ok").unwrap() < happy);
        assert_eq!(new.value_at(happy.place()).unwrap().label(), "glad");
        assert!(new.value_named("happy").is_none() && old.value_at(&[0x40, 0x80]).is_none());
        assert_eq!(old, new);
    }
}
