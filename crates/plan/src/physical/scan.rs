//! Operators that read one table, and the index spans that they read.

use std::sync::Arc;

use meridian_catalog::{IndexId, TableRef};
use meridian_kv_api::Locking;

use super::Plan;
use crate::expr::Expr;

/// Reads spans of an index.
///
/// Reading the primary index yields any columns; reading a secondary index only those in its key, the primary key and
/// what it stores.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The table.
    pub table: TableRef,
    /// The name by which the statement knows the table, for EXPLAIN.
    pub alias: Arc<str>,
    /// Which index.
    pub index: IndexId,
    /// What to read. [`Spans::Points`] promises whole keys of a unique index.
    pub spans: Spans,
    /// Output columns as ordinals.
    pub columns: Vec<usize>,
    /// Over the output row.
    pub filter: Option<Expr>,
    /// Descending index order.
    pub reverse: bool,
    /// The rows' order matters to an operator above: spans are to be read in order.
    pub ordered: bool,
    /// No more rows than this are wanted after the filter.
    pub limit: Option<Expr>,
    /// So many rows are likely to be enough for what is above.
    pub likely: Option<usize>,
    /// How many rows the planner expects before the filter.
    pub read: f64,
    /// How rows are locked in a read-write transaction.
    pub locking: Locking,
    /// `FOR UPDATE`, `FOR SHARE`: the row of the primary index must be locked, even where an index would do.
    pub for_update: bool,
    /// Rows at other nodes may be filtered there.
    pub ships: bool,
}

/// Finds rows in an inverted index.
///
/// It yields primary keys, each once, and in order unless the [nearest](Sought::Nearest) come first. Their rows need not be meant: an operator above looks at them.
#[derive(Clone, Debug)]
pub struct InvertedScan {
    /// Which index.
    pub index: IndexId,
    /// What its entries are to tell.
    pub sought: Sought,
    /// Yields the keys of all rows. That is what is left where the values that are sought have no tokens.
    pub whole: Scan,
}

/// What is searched for in an inverted index.
#[derive(Clone, Debug)]
pub enum Sought {
    /// Rows for which `column operator query` is true.
    Term {
        /// The place of the column in the index.
        place: usize,
        /// One of those that the column's operator class knows.
        operator: &'static str,
        /// Sees no input row.
        query: Expr,
    },
    /// All of these.
    All(Vec<Sought>),
    /// Any of these.
    Any(Vec<Sought>),
    /// All rows that have a vector, about in the order of their distance. The index is one of vectors.
    Nearest {
        /// From what. Sees no input row.
        query: Expr,
        /// How many rows are wanted.
        wanted: Expr,
    },
}

/// Which part of an index is read. The expressions see no input row; their values are of the key columns' types.
/// Spans may overlap once evaluated, and then each row is to be yielded once.
#[derive(Clone, Debug)]
pub enum Spans {
    /// All of it.
    All,
    /// Whole keys, one row each at most.
    Points(Vec<Vec<SpanKey>>),
    /// Ranges.
    Ranges(Vec<SpanRange>),
    /// Nothing: the condition is never true.
    Empty,
}

/// A range of an index: equal on a prefix of the key, bounded on the next column.
#[derive(Clone, Debug)]
pub struct SpanRange {
    /// Values of the first columns.
    pub equal: Vec<SpanKey>,
    /// Lower bound of the next column, in value order (whatever the index's direction).
    pub lower: SpanBound,
    /// Upper bound of the next column. If either side is bounded, NULLs are outside.
    pub upper: SpanBound,
}

/// One column of a key prefix.
#[derive(Clone, Debug)]
pub enum SpanKey {
    /// Equal to the value; NULL matches nothing.
    Value(Expr),
    /// Equal to an element of the array; NULL elements match nothing.
    AnyOf(Expr),
    /// Is NULL.
    Null,
}

/// One side of a range.
#[derive(Clone, Debug)]
pub enum SpanBound {
    /// No bound, and if both sides have none, NULLs are included.
    Unbounded,
    /// Every value but NULL.
    NotNull,
    /// The value belongs to the range; NULL makes the range empty.
    Included(Expr),
    /// The value does not belong to the range; NULL makes the range empty.
    Excluded(Expr),
    /// Only an upper bound: all texts that begin with the value belong to the range. NULL makes the range empty.
    Prefix(Expr),
}

/// Reads the primary rows of secondary index entries.
#[derive(Clone, Debug)]
pub struct IndexJoin {
    /// Yields at least the primary key.
    pub input: Plan,
    /// The table.
    pub table: TableRef,
    /// Positions in the input row of the primary key's columns, and of the region of a regional row.
    pub key: Vec<usize>,
    /// Output columns as ordinals; the input's columns are not passed on.
    pub columns: Vec<usize>,
    /// Over the output row.
    pub filter: Option<Expr>,
    /// How rows are locked.
    pub locking: Locking,
    /// See [`Scan::for_update`].
    pub for_update: bool,
    /// No more input is read once so many rows were put out.
    pub enough: Option<Expr>,
    /// Further indexes that rule out entries before their rows are read.
    pub intersection: Option<Intersection>,
}

/// Scans whose keys an entry of an [`IndexJoin`] must be among (docs/decisions/0158).
///
/// They only save work: the join's filter has their conditions too, so the executor may leave any of them out.
#[derive(Clone, Debug)]
pub struct Intersection {
    /// Each yields at least the rows that pass the join's filter. Its columns begin with the key, as those of the
    /// join's input do.
    pub scans: Vec<Plan>,
    /// If the entries hold all output columns: their positions in the input's row, followed by the rows of `scans`.
    pub covered: Option<Vec<usize>>,
    /// How many entries the planner expects to be left.
    pub rows: f64,
}

impl Intersection {
    /// A scan pays if it has at most so many entries for each row that would be fetched without it.
    pub const ENTRIES_PER_ROW: f64 = 10.0;
}
