//! Types that do all they do in a file of their own.
//!
//! Values of such a type are byte strings whose order is that of the type. So comparing, sorting, hashing, storing and keys need
//! nothing of it (some end with what only their text shows, [`split_hidden`]): what a type brings is its row of `pg_type`, how values are read and written, and its functions.

mod access_item;
mod bits;
pub(crate) mod citext;
pub(crate) mod collated;
mod cstring;
pub(crate) mod cube;
pub(crate) mod formula;
pub(crate) mod geometry;
mod hstore;
mod inet;
pub(crate) mod intarray;
mod lo;
mod lsn;
pub(crate) mod ltree;
mod mac;
mod money;
pub mod near;
mod range;
mod refcursor;
pub(crate) mod reordered;
mod search;
pub(crate) mod signature;
#[cfg(test)]
mod tests;
pub(crate) mod textual;
pub(crate) mod tid;
mod tid_ranges;
mod time_tz;
pub(crate) mod vector;
mod xid;
pub(crate) mod xml;

pub(crate) use geometry::bounds as shape_bounds;
pub(crate) use hstore::{entries as hstore_entries, hstore_json};
pub(crate) use range::bounds as range_bounds;
pub(crate) use range::flagged_bounds;
pub(crate) use range::signatures_with as range_signatures;
pub(crate) use range::{FUNCTIONS as RANGE_FUNCTIONS, OPERATORS as RANGE_OPERATORS, common, united};
pub use range::{
    RANGE_CONSTRUCTOR, element_of, is_subtype, multirange_of, range_constructor, range_ends, range_in,
    ranges_cover, ranges_of, ranges_overlap, user_ranges,
};
pub use reordered::is_reordered;
pub use search::defined as text_search;
pub(crate) use search::{DICTIONARY, check_unaccent};
pub use search::{config_oid, dictionary_oid};
pub(crate) use search::{document as text_document, query as text_query};
pub use tid::check_binary_tids;
pub use tid_ranges::{KeyRun, KeyShape, tid_ends};
pub use time_tz::{TIMETZ_DISTANCE, TIMETZ_PLACE};
pub use xid::{snapshot_value, xid_value};

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use crate::cast::CastContext;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, ScalarFn, SetDef, Ty};
use crate::types::{DataType, TypeCategory, TypeInfo, UserType};

/// A type.
pub struct PlainType {
    /// Its row of `pg_type`.
    pub info: TypeInfo,
    /// `typmod` of a bare name in SQL: `bit` is `bit(1)`.
    default_modifier: i32,
    /// Whether values end with bytes that do not take part in comparisons.
    has_hidden: bool,
    /// Reads a value's text.
    read: fn(&EvalContext, &str) -> Result<Vec<u8>>,
    /// Writes it.
    write: fn(&EvalContext, &[u8]) -> String,
    /// Reads the binary form.
    receive: fn(&[u8]) -> Result<Vec<u8>>,
    /// Writes it.
    send: fn(&[u8]) -> Vec<u8>,
    /// Makes a value fit a modifier.
    fit: fn(&[u8], i32, CastContext) -> Result<Vec<u8>>,
    /// What a user's range or multirange belongs to.
    family: Option<&'static range::Family>,
    /// What a modifier adds to the name.
    suffix: fn(i32) -> String,
}

/// A cast between a type of this kind and another one.
struct Cast {
    from: Ty,
    to: Ty,
    context: CastContext,
    eval: fn(&EvalContext, &Datum, i32) -> Result<Datum>,
}

/// A value. Cheap to clone, and small, as every datum is.
#[derive(Clone)]
pub struct PlainValue(Arc<Inner>);

struct Inner {
    of: &'static PlainType,
    bytes: Box<[u8]>,
}

/// A type with its modifier.
#[derive(Clone, Copy)]
pub struct Plain {
    of: &'static PlainType,
    modifier: i32,
}

/// The greatest length that a type of bit strings can name.
const BITS_MAX: i64 = 83_886_080;

/// All of them.
const ALL: &[&[&PlainType]] = &[
    &[
        &access_item::ACLITEM,
        &cstring::CSTRING,
        &inet::CIDR,
        &mac::MACADDR8,
        &money::MONEY,
        &mac::MACADDR,
        &inet::INET,
        &time_tz::TIMETZ,
        &bits::BIT,
        &bits::VARBIT,
        &lo::LO,
        &lsn::PG_LSN,
        &refcursor::REFCURSOR,
        &search::TSVECTOR,
        &search::TSQUERY,
        &search::REGCONFIG,
        &search::REGDICTIONARY,
        &citext::CITEXT,
        &hstore::HSTORE,
        &vector::VECTOR,
        &vector::half::HALFVEC,
        &vector::sparse::SPARSEVEC,
        &cube::CUBE,
        &cube::earth::EARTH,
        &intarray::QUERY_INT,
        &ltree::LTREE,
        &ltree::LQUERY,
        &ltree::LTXTQUERY,
        &tid::TID,
        &xid::CID,
        &xid::XID,
        &xid::XID8,
        &xid::PG_SNAPSHOT,
        &xid::TXID_SNAPSHOT,
        &xml::XML,
    ],
    geometry::TYPES,
    range::TYPES,
];

/// All of them, one after the other.
pub(crate) fn all() -> impl Iterator<Item = &'static PlainType> {
    ALL.iter().flat_map(|types| types.iter()).copied()
}

/// Casts from other types, and to others, beyond those through text.
const CASTS: &[&[Cast]] = &[
    access_item::CASTS,
    bits::CASTS,
    citext::CASTS,
    geometry::CASTS,
    hstore::CASTS,
    vector::CASTS,
    vector::half::CASTS,
    vector::sparse::CASTS,
    cube::earth::CASTS,
    inet::CASTS,
    lo::CASTS,
    mac::CASTS,
    money::CASTS,
    range::CASTS,
    search::CASTS,
    tid::CASTS,
    time_tz::CASTS,
    xid::CASTS,
    xml::CASTS,
];

/// Their functions that return rows.
pub(crate) const SETS: &[&[SetDef]] = &[citext::SETS, hstore::SETS, search::SETS, xid::SETS];

/// Their functions.
pub(crate) const FUNCTIONS: &[&[FunctionDef]] = &[
    bits::FUNCTIONS,
    citext::FUNCTIONS,
    geometry::FUNCTIONS,
    hstore::FUNCTIONS,
    vector::FUNCTIONS,
    vector::half::FUNCTIONS,
    vector::sparse::FUNCTIONS,
    cube::FUNCTIONS,
    cube::earth::FUNCTIONS,
    inet::FUNCTIONS,
    intarray::FUNCTIONS,
    lo::FUNCTIONS,
    lsn::FUNCTIONS,
    ltree::FUNCTIONS,
    ltree::OPERATOR_FUNCTIONS,
    tid::FUNCTIONS,
    tid_ranges::FUNCTIONS,
    mac::FUNCTIONS,
    money::FUNCTIONS,
    search::DOCUMENT_FUNCTIONS,
    search::QUERY_FUNCTIONS,
    search::words::CURRENT[0],
    text_search::FUNCTIONS,
    time_tz::FUNCTIONS,
    xid::FUNCTIONS,
    crate::xml::FUNCTIONS,
];

/// Their operators.
pub(crate) const OPERATORS: &[&[FunctionDef]] = &[
    access_item::OPERATORS,
    bits::OPERATORS,
    citext::OPERATORS,
    geometry::POINT_OPERATORS,
    geometry::LINE_OPERATORS,
    geometry::SEGMENT_OPERATORS,
    geometry::BOX_OPERATORS,
    geometry::PATH_OPERATORS,
    geometry::POLYGON_OPERATORS,
    geometry::CIRCLE_OPERATORS,
    hstore::OPERATORS,
    vector::OPERATORS,
    vector::half::OPERATORS,
    vector::sparse::OPERATORS,
    cube::OPERATORS,
    cube::earth::OPERATORS,
    cube::COMPARISONS,
    citext::COMPARISONS,
    hstore::COMPARISONS,
    vector::COMPARISONS,
    inet::OPERATORS,
    intarray::OPERATORS,
    lsn::OPERATORS,
    ltree::OPERATORS,
    ltree::COMPARISONS,
    tid::COMPARISONS,
    tid::OPERATORS,
    mac::OPERATORS,
    money::OPERATORS,
    search::DOCUMENT_OPERATORS,
    search::QUERY_OPERATORS,
    search::words::CURRENT[1],
    search::COMPARISONS,
    time_tz::OPERATORS,
    bits::COMPARISONS,
    inet::COMPARISONS,
    lo::COMPARISONS,
    lsn::COMPARISONS,
    mac::COMPARISONS,
    money::COMPARISONS,
    time_tz::COMPARISONS,
    xid::COMPARISONS,
];

/// Their functions and operators as they were before cluster version 6, where results have changed.
pub(crate) static EARLIER: &[&[FunctionDef]] = &[
    citext::EARLIER,
    hstore::EARLIER,
    inet::EARLIER,
    intarray::EARLIER,
    ltree::EARLIER,
    money::EARLIER,
    search::EARLIER_DOCUMENTS,
    search::words::EARLIER[0],
    search::words::EARLIER[1],
    vector::EARLIER,
    vector::zeros::EARLIER,
];

impl PlainType {
    /// The type without a modifier.
    pub const fn plain(&'static self) -> Plain {
        Plain { of: self, modifier: -1 }
    }

    /// A value of its bytes.
    fn value(&'static self, bytes: impl Into<Box<[u8]>>) -> Datum {
        Datum::Plain(PlainValue(Arc::new(Inner { of: self, bytes: bytes.into() })))
    }
}

impl Plain {
    /// The type that a bare name in SQL means.
    pub(crate) fn named(name: &str) -> Option<Plain> {
        let of = all().find(|t| t.info.name == name || t.info.sql_name == name)?;
        Some(Plain { of, modifier: of.default_modifier })
    }

    pub(crate) fn info(self) -> &'static TypeInfo {
        &self.of.info
    }

    /// The type as the catalog names it, if a user has made it.
    pub(crate) fn user_type(self) -> Option<&'static Arc<UserType>> {
        self.of.family.map(|family| family.name_of(self.of))
    }

    pub(crate) fn modifier(self) -> i32 {
        self.modifier
    }

    /// Whether its values have an equality.
    pub(crate) fn is_comparable(self) -> bool {
        self.of.info.category != TypeCategory::Geometric
            && ![
                &xid::PG_SNAPSHOT,
                &xid::TXID_SNAPSHOT,
                &xml::XML,
                &ltree::LQUERY,
                &ltree::LTXTQUERY,
                &intarray::QUERY_INT,
            ]
            .contains(&self.of)
    }

    /// Whether it is the type `vector`.
    pub(crate) fn is_vector(self) -> bool {
        std::ptr::eq(self.of, &vector::VECTOR)
    }

    /// Whether it is the type `halfvec`.
    pub(crate) fn is_halfvec(self) -> bool {
        std::ptr::eq(self.of, &vector::half::HALFVEC)
    }

    /// What `value[0]` is.
    pub(crate) fn part(self) -> Option<DataType> {
        geometry::part_type(self.of)
    }

    /// What the modifier adds to the name.
    pub(crate) fn suffix(self) -> String {
        if self.modifier < 0 { String::new() } else { (self.of.suffix)(self.modifier) }
    }

    /// The same type with another modifier.
    pub(crate) fn with_modifier(self, modifier: i32) -> Plain {
        Plain { modifier, ..self }
    }

    /// Whether the modifier does not matter.
    pub(crate) fn is_same_type(self, other: Plain) -> bool {
        self.of.info.oid == other.of.info.oid
    }

    /// Whether a number may stand in parentheses behind the name, and the modifier that it makes.
    pub fn modifier_of(self, number: i64) -> Result<Plain> {
        let name = self.of.info.name;
        if let Some(checked) = vector::check_modifier(self.of, number) {
            return checked.map(|()| self.with_modifier(number as i32));
        }
        if self.of.family.is_some() || !matches!(name, "bit" | "varbit" | "timetz") {
            return Err(SqlError::new(
                crate::SqlState::SYNTAX_ERROR,
                format!("type modifier is not allowed for type \"{name}\""),
            ));
        }
        if name != "timetz" && number > BITS_MAX {
            return Err(SqlError::invalid_parameter(format!(
                "length for type {name} cannot exceed {BITS_MAX}"
            )));
        }
        let modifier = i32::try_from(number).ok().filter(|n| *n >= i32::from(name != "timetz"));
        let modifier = modifier.ok_or_else(|| {
            SqlError::invalid_parameter(format!("length for type {name} must be at least 1"))
        })?;
        // Times have microseconds.
        Ok(self.with_modifier(if name == "timetz" { modifier.min(6) } else { modifier }))
    }

    /// Reads a value's text.
    pub(crate) fn read(self, ctx: &EvalContext, text: &str) -> Result<Datum> {
        let bytes =
            self.of.family.map_or_else(|| (self.of.read)(ctx, text), |f| f.read(self.of, ctx, text))?;
        Ok(self.of.value(bytes))
    }

    /// Reads its binary form.
    pub(crate) fn receive(self, bytes: &[u8]) -> Result<Datum> {
        let bytes = self.of.family.map_or_else(|| (self.of.receive)(bytes), |f| f.receive(self.of, bytes))?;
        Ok(self.of.value(bytes))
    }

    /// A value as it is stored.
    pub fn stored(self, bytes: &[u8]) -> Datum {
        self.of.value(bytes)
    }

    /// A value as it is in a key: the same where [`Self::is_exact_in_key`], else one that is equal.
    pub fn of_key(self, bytes: &[u8]) -> Datum {
        if self.of.has_hidden { self.of.value([bytes, &[0; 4]].concat()) } else { self.of.value(bytes) }
    }

    /// Whether keys hold all of a value.
    pub fn is_exact_in_key(self) -> bool {
        !self.of.has_hidden
    }

    /// Makes a value fit the modifier.
    pub(crate) fn fit(self, value: &PlainValue, context: CastContext) -> Result<Datum> {
        if self.modifier < 0 {
            return Ok(Datum::Plain(value.clone()));
        }
        Ok(self.of.value((self.of.fit)(value.bytes(), self.modifier, context)?))
    }
}

/// The cast between two types of which one is of this kind.
fn listed(from: &DataType, to: &DataType) -> Option<&'static Cast> {
    // Every cast of every row asks, and so does each candidate of an overloaded call.
    static BY_OIDS: LazyLock<BTreeMap<(u32, u32), &Cast>> = LazyLock::new(|| {
        let oid = |ty: Ty| Some(ty.data_type()?.oid());
        let casts = CASTS.iter().flat_map(|casts| casts.iter());
        casts.filter_map(|cast| Some(((oid(cast.from)?, oid(cast.to)?), cast))).collect()
    });
    let may_be_one = |ty: &DataType| {
        matches!(ty, DataType::Plain(_) | DataType::User(_) | DataType::Rounded(..))
            && !ty.is_composite()
            && !ty.is_enum()
    };
    if !may_be_one(from) && !may_be_one(to) {
        return None;
    }
    let listed = BY_OIDS.get(&(from.of_values().oid(), to.of_values().oid()));
    listed.copied().or_else(|| range::user_cast(from, to))
}

/// The weakest context of a cast that `pg_cast` lists for such types.
pub(crate) fn cast_context(from: &DataType, to: &DataType) -> Option<CastContext> {
    listed(from, to).map(|cast| cast.context)
}

/// Casts a value where `pg_cast` lists the cast.
pub(crate) fn convert(
    ctx: &EvalContext,
    value: &Datum,
    from: &DataType,
    to: &DataType,
) -> Option<Result<Datum>> {
    listed(from, to).map(|cast| (cast.eval)(ctx, value, to.type_modifier()))
}

impl PlainValue {
    /// The bytes to store.
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// The bytes that keys hold. Their order is that of the type, except for signed zeros.
    pub fn ordered(&self) -> &[u8] {
        if self.0.of.has_hidden { split_hidden(self.bytes()).0 } else { self.bytes() }
    }

    /// The bytes of each number, for the types that store -0 apart from 0.
    pub(crate) fn signed_zero_width(&self) -> Option<usize> {
        if self.is_of(&vector::VECTOR) { Some(4) } else { self.is_of(&vector::half::HALFVEC).then_some(2) }
    }

    /// Bytes whose order and equality are those of the type.
    pub(crate) fn compared(&self) -> Cow<'_, [u8]> {
        match self.signed_zero_width() {
            Some(width) => vector::zeros::unsigned(self.bytes(), width),
            None => Cow::Borrowed(self.ordered()),
        }
    }

    /// The text.
    pub(crate) fn text(&self, ctx: &EvalContext) -> String {
        let (of, bytes) = (self.0.of, self.bytes());
        of.family.map_or_else(|| (of.write)(ctx, bytes), |f| f.write(of, ctx, bytes))
    }

    fn is_of(&self, ty: &'static PlainType) -> bool {
        std::ptr::eq(self.0.of, ty)
    }

    /// The type.
    pub(crate) fn data_type(&self) -> DataType {
        DataType::Plain(self.0.of.plain())
    }

    /// The binary form.
    pub(crate) fn send(&self) -> Vec<u8> {
        let (of, bytes) = (self.0.of, self.bytes());
        of.family.map_or_else(|| (of.send)(bytes), |f| f.send(of, bytes))
    }
}

impl fmt::Display for PlainValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(&EvalContext::default()))
    }
}

impl PartialEq for PlainValue {
    fn eq(&self, other: &Self) -> bool {
        self.compared() == other.compared()
    }
}

impl Eq for PlainValue {}

impl PartialOrd for PlainValue {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PlainValue {
    fn cmp(&self, other: &Self) -> Ordering {
        self.compared().cmp(&other.compared())
    }
}

impl Hash for PlainValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.compared().hash(state);
    }
}

impl Plain {
    fn key(self) -> (u32, i32) {
        (self.of.info.oid, self.modifier)
    }
}

impl PartialEq for Plain {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Plain {}

impl PartialOrd for Plain {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Plain {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Hash for Plain {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl fmt::Debug for Plain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Plain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.of.info.sql_name;
        if self.modifier < 0 {
            return f.write_str(name);
        }
        // `time(3) with time zone`, `bit varying(5)`
        let suffix = (self.of.suffix)(self.modifier);
        match name.split_once(" with ") {
            Some((word, rest)) => write!(f, "{word}{suffix} with {rest}"),
            None => write!(f, "{name}{suffix}"),
        }
    }
}

impl fmt::Debug for PlainType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.info.name)
    }
}

impl PartialEq for PlainType {
    fn eq(&self, other: &Self) -> bool {
        self.info.oid == other.info.oid
    }
}

impl Eq for PlainType {}

/// Splits off what comparisons leave out: bytes at the end, behind which their number stands in four more.
fn split_hidden(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (rest, len) = bytes.split_last_chunk::<4>().expect("the length of what is hidden comes last");
    rest.split_at(rest.len() - u32::from_be_bytes(*len) as usize)
}

/// The value of a strict function's argument.
fn expect_plain(datum: &Datum) -> &PlainValue {
    let Datum::Plain(value) = datum else { panic!("a value of a plain type was expected, found {datum:?}") };
    value
}

/// A number whose bytes have its order.
fn ordered(value: i64) -> [u8; 8] {
    ((value as u64) ^ (1 << 63)).to_be_bytes()
}

fn number(bytes: &[u8]) -> i64 {
    let bytes: [u8; 8] = bytes[..8].try_into().expect("eight bytes hold a number");
    (u64::from_be_bytes(bytes) ^ (1 << 63)) as i64
}

fn keep(bytes: &[u8], _: i32, _: CastContext) -> Result<Vec<u8>> {
    Ok(bytes.to_vec())
}

fn in_parentheses(modifier: i32) -> String {
    format!("({modifier})")
}

fn malformed(name: &str) -> SqlError {
    SqlError::invalid_binary(format!("invalid length in external \"{name}\" value"))
}

fn compare(a: &[Datum]) -> Ordering {
    expect_plain(&a[0]).cmp(expect_plain(&a[1]))
}

const EQ: ScalarFn = |_, a| Ok(Datum::Bool(compare(a).is_eq()));
const NE: ScalarFn = |_, a| Ok(Datum::Bool(compare(a).is_ne()));
const LT: ScalarFn = |_, a| Ok(Datum::Bool(compare(a).is_lt()));
const LE: ScalarFn = |_, a| Ok(Datum::Bool(compare(a).is_le()));
const GT: ScalarFn = |_, a| Ok(Datum::Bool(compare(a).is_gt()));
const GE: ScalarFn = |_, a| Ok(Datum::Bool(compare(a).is_ge()));

/// The comparisons of types.
macro_rules! comparisons {
    ($($args:expr),+) => {
        pub(super) const COMPARISONS: &[FunctionDef] = &[$(
            def("=", $args, Ty::Bool, super::EQ),
            def("<>", $args, Ty::Bool, super::NE),
            def("<", $args, Ty::Bool, super::LT),
            def("<=", $args, Ty::Bool, super::LE),
            def(">", $args, Ty::Bool, super::GT),
            def(">=", $args, Ty::Bool, super::GE),
        )+];
    };
}
use comparisons;
