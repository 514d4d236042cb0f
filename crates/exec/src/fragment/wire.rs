//! The protobuf messages of fragments and their results. Values use the encoding of stored rows.

/// The work to do on each page: decode, filter and aggregate.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Fragment {
    #[prost(uint32, tag = "1")]
    pub(super) version: u32,
    #[prost(message, optional, tag = "2")]
    pub(super) layout: Option<Layout>,
    #[prost(message, repeated, tag = "3")]
    pub(super) conditions: Vec<Expr>,
    #[prost(message, repeated, tag = "4")]
    pub(super) joins: Vec<Join>,
    #[prost(message, optional, tag = "5")]
    pub(super) aggregate: Option<Aggregate>,
    /// Replaces the scan.
    #[prost(message, optional, tag = "230")]
    pub(super) lookup: Option<Lookup>,
    /// See [`super::sent_version`].
    #[prost(string, optional, tag = "300")]
    pub(super) postgres_version: Option<String>,
    /// See [`crate::fragment::role_of_work`].
    #[prost(uint32, tag = "410")]
    pub(super) role: u32,
}

/// See [`crate::table::Layout`].
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Layout {
    #[prost(uint64, repeated, tag = "1")]
    pub(super) prefix: Vec<u64>,
    #[prost(message, repeated, tag = "2")]
    pub(super) key: Vec<KeyPart>,
    #[prost(uint32, optional, tag = "3")]
    pub(super) suffix_from: Option<u32>,
    #[prost(message, repeated, tag = "4")]
    pub(super) columns: Vec<Column>,
    #[prost(bool, tag = "5")]
    pub(super) has_children: bool,
    #[prost(bool, tag = "6")]
    pub(super) has_sketch: bool,
}

/// A column of a key.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct KeyPart {
    #[prost(bool, tag = "1")]
    pub(super) descending: bool,
    #[prost(uint32, optional, tag = "2")]
    pub(super) output: Option<u32>,
}

/// A column to decode.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Column {
    #[prost(uint32, tag = "1")]
    pub(super) id: u32,
    #[prost(message, optional, tag = "2")]
    pub(super) ty: Option<Type>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) missing: Vec<u8>,
}

/// A built-in type.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Type {
    #[prost(uint32, tag = "1")]
    pub(super) oid: u32,
    #[prost(sint32, tag = "2")]
    pub(super) modifier: i32,
}

/// A filter built from the keys of a hash join: their range and a bitmap.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Join {
    #[prost(uint32, tag = "1")]
    pub(super) column: u32,
    #[prost(sint64, tag = "2")]
    pub(super) least: i64,
    #[prost(sint64, tag = "3")]
    pub(super) greatest: i64,
    #[prost(fixed64, tag = "4")]
    pub(super) factor: u64,
    #[prost(uint32, tag = "5")]
    pub(super) shift: u32,
    #[prost(fixed64, repeated, tag = "6")]
    pub(super) bits: Vec<u64>,
}

/// A partial aggregate.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Aggregate {
    #[prost(message, repeated, tag = "1")]
    pub(super) keys: Vec<Expr>,
    #[prost(message, repeated, tag = "2")]
    pub(super) calls: Vec<Call>,
}

/// One aggregate function call.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Call {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) types: Vec<Type>,
    #[prost(message, repeated, tag = "3")]
    pub(super) args: Vec<Expr>,
    #[prost(message, optional, tag = "4")]
    pub(super) filter: Option<Expr>,
}

/// An expression. Its form says which fields it uses.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Expr {
    #[prost(enumeration = "Form", tag = "1")]
    pub(super) form: i32,
    #[prost(message, repeated, tag = "2")]
    pub(super) args: Vec<Expr>,
    #[prost(message, repeated, tag = "3")]
    pub(super) types: Vec<Type>,
    /// The name of a function or an operator.
    #[prost(string, tag = "4")]
    pub(super) name: String,
    /// Encoded constants.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) values: Vec<u8>,
    /// The position of a column, or the number of constants.
    #[prost(uint32, tag = "6")]
    pub(super) number: u32,
    #[prost(bool, tag = "7")]
    pub(super) negated: bool,
    /// By form: IS TRUE and not FALSE, GREATEST and not LEAST, ALL and not ANY, an IN list with a NULL, an explicit
    /// cast, EXISTS and not a scalar subquery.
    #[prost(bool, tag = "8")]
    pub(super) flag: bool,
    /// The plan of a subquery.
    #[prost(message, repeated, tag = "340")]
    pub(super) plans: Vec<super::tree::wire::Node>,
}

/// The variants of [`meridian_plan::Expr`] that can be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Form {
    Const = 0,
    Column = 1,
    Call = 2,
    Cast = 3,
    And = 4,
    Or = 5,
    Not = 6,
    IsNull = 7,
    IsBool = 8,
    IsDistinct = 9,
    Case = 10,
    Coalesce = 11,
    NullIf = 12,
    Extremum = 13,
    InSet = 14,
    AnyAll = 15,
    /// This form and the next occur only in trees.
    Outer = 16,
    Subquery = 17,
}

/// The result of one request.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Output {
    #[prost(uint64, tag = "1")]
    pub(super) rows: u64,
    /// The number of rows that passed the filter, before aggregation.
    #[prost(uint64, tag = "2")]
    pub(super) passed: u64,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(super) columns: Vec<Vec<u8>>,
}

/// Unique entries to read, with the rows that they lead to. The fragment's layout gives the primary key of an entry.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Lookup {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub(super) keys: Vec<Vec<u8>>,
    /// Of the primary index, like [`Layout::prefix`].
    #[prost(uint64, repeated, tag = "2")]
    pub(super) prefix: Vec<u64>,
    /// For each column of the primary key.
    #[prost(bool, repeated, tag = "3")]
    pub(super) descending: Vec<bool>,
}

/// The result of a [`Lookup`].
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Found {
    /// The snapshot, in nanoseconds.
    #[prost(fixed64, tag = "1")]
    pub(super) at: u64,
    /// The entries that exist, and their rows.
    #[prost(message, repeated, tag = "2")]
    pub(super) pairs: Vec<Pair>,
}

/// A stored key with its value.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Pair {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
}

/// The field that a fragment and a task have in common.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Sender {
    #[prost(uint32, tag = "410")]
    pub(super) role: u32,
}
