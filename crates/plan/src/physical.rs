//! Physical plans: what the executor runs.
//!
//! A [`Plan`] is a tree of operators. Every operator yields rows of `types`; the expressions in an operator refer to the
//! columns of its input by position. Operators that read tables yield chosen columns of the table, named by their
//! position ("ordinal") in [`TableDesc::columns`](meridian_catalog::TableDesc).
//!
//! ```text
//!   Scan ─ IndexJoin          one table, by spans of an index
//!   InvertedScan ─ IndexJoin  one table, by tokens of its rows
//!   LookupJoin                inner side read by keys made from outer rows, in batches
//!   HashJoin, MergeJoin, NestedLoopJoin, Apply
//!   Filter, Project, Aggregate, Distinct, Sort, TopN, LockRows, Limit, Head, SetOp, Window
//!   Values, TableFunction, VirtualScan, CteScan, WorkScan
//!   Modify                    INSERT, UPDATE, DELETE, with or without RETURNING
//! ```

mod aggregate;
mod join;
mod lock_rows;
mod scan;
mod table_function;
mod window;

pub use aggregate::{Aggregate, AggregateCall, Aggregation, DirectArgument, Folding, Twins};
pub use join::{Apply, EntryFilter, HashJoin, JoinKind, LookupJoin, MergeJoin, NestedLoopJoin};
pub use lock_rows::{LockRows, RowMark};
pub use scan::{IndexJoin, Intersection, InvertedScan, Scan, Sought, SpanBound, SpanKey, SpanRange, Spans};
pub(crate) use table_function::{ACCESS_COLUMNS, column_type};
pub use table_function::{ClusterFunction, SetFunction, TableFunction};
pub use window::{FrameBound, FrameExclusion, FrameUnit, Window, WindowCall, WindowFrame, WindowFunction};

use std::sync::Arc;

use meridian_catalog::VirtualTable;
use meridian_datum::DataType;

use crate::expr::Expr;
use crate::modify::Modify;

/// An operator with its output.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What it does.
    pub op: Operator,
    /// The types of the output columns.
    pub types: Arc<[DataType]>,
    /// How many rows the planner expects.
    pub rows: f64,
}

/// How an operator makes its rows.
#[derive(Clone, Debug)]
pub enum Operator {
    /// Reads spans of an index.
    Scan(Box<Scan>),
    /// Finds rows by their tokens.
    InvertedScan(Box<InvertedScan>),
    /// Reads the primary rows of secondary index entries.
    IndexJoin(Box<IndexJoin>),
    /// Reads the inner side of a join by key.
    LookupJoin(Box<LookupJoin>),
    /// Equi-join over a hash table of the right input.
    HashJoin(Box<HashJoin>),
    /// Equi-join of inputs that both come in the order of their keys.
    MergeJoin(Box<MergeJoin>),
    /// Join on any condition; the right input is run once and kept.
    NestedLoopJoin(Box<NestedLoopJoin>),
    /// The right input is run for every left row (LATERAL).
    Apply(Box<Apply>),
    /// Keeps the rows for which the condition is true.
    Filter {
        /// Where from.
        input: Box<Plan>,
        /// A boolean.
        condition: Expr,
    },
    /// Computes columns.
    Project {
        /// Where from.
        input: Box<Plan>,
        /// One per output column.
        exprs: Vec<Expr>,
    },
    /// Groups and aggregates. Output: the group keys, then the aggregates.
    Aggregate(Box<Aggregate>),
    /// Drops duplicates of whole rows (NULL equals NULL).
    Distinct {
        /// Where from.
        input: Box<Plan>,
    },
    /// `DISTINCT ON`: the first row of every run of equal keys; the input is sorted by them.
    DistinctOn {
        /// Where from.
        input: Box<Plan>,
        /// Positions of the keys.
        keys: Vec<usize>,
    },
    /// Sorts, stably.
    Sort {
        /// Where from.
        input: Box<Plan>,
        /// By what.
        keys: Vec<SortKey>,
        /// The input has the order of so many first keys, so that rows can leave before its end.
        presorted: usize,
    },
    /// Sorts and keeps `offset + limit` rows, then drops `offset`.
    TopN {
        /// Where from.
        input: Box<Plan>,
        /// By what.
        keys: Vec<SortKey>,
        /// How many; NULL is no limit.
        limit: Expr,
        /// How many to drop first.
        offset: Option<Expr>,
    },
    /// LIMIT and OFFSET. The values are `bigint`; NULL is no limit; negative ones are 2201W and 2201X.
    Limit {
        /// Where from.
        input: Box<Plan>,
        /// How many.
        limit: Option<Expr>,
        /// How many to drop first.
        offset: Option<Expr>,
    },
    /// The first rows of an input in which equal keys are adjacent. It never ends between equal keys.
    Head {
        /// Where from.
        input: Box<Plan>,
        /// Positions of the keys.
        keys: Vec<usize>,
        /// How many rows at least; NULL is all.
        count: Expr,
        /// Rows with equal keys count as one.
        counts_groups: bool,
    },
    /// Locks the rows that it passes on.
    LockRows(Box<LockRows>),
    /// UNION, INTERSECT, EXCEPT of inputs of equal types.
    SetOp {
        /// Which.
        kind: SetOpKind,
        /// Keeps duplicates as the standard counts them.
        all: bool,
        /// The inputs are partitions of one table.
        appends: bool,
        /// The right input of UNION ALL begins only when the left one has ended. A LIMIT may never need it.
        is_lazy: bool,
        /// Left.
        left: Box<Plan>,
        /// Right.
        right: Box<Plan>,
    },
    /// Window functions; output: the input's columns, then one per function.
    Window(Box<Window>),
    /// Constant rows. Zero columns and one row for a SELECT without FROM.
    Values {
        /// The rows; expressions see no input row.
        rows: Vec<Vec<Expr>>,
    },
    /// A set-returning function in FROM.
    TableFunction(Box<TableFunction>),
    /// A catalog or cluster table.
    VirtualScan {
        /// Which.
        table: Arc<VirtualTable>,
        /// Output columns, as positions in the table.
        columns: Vec<usize>,
        /// Over the output row.
        filter: Option<Expr>,
    },
    /// The rows of `PlannedStatement::ctes[index]`, which is run at most once.
    CteScan {
        /// Which.
        index: usize,
    },
    /// `WITH RECURSIVE`.
    RecursiveUnion(Box<RecursiveUnion>),
    /// Below the step of a [`RecursiveUnion`]: the rows that its last run added.
    WorkScan {
        /// Which union's.
        index: usize,
    },
    /// Writes.
    Modify(Box<Modify>),
}

/// Rows of `base`; then of `step` over those that were added last, as long as there are any.
#[derive(Clone, Debug)]
pub struct RecursiveUnion {
    /// Its number in the statement.
    pub index: usize,
    /// `UNION ALL`; otherwise a row that was put out before is not added again.
    pub all: bool,
    /// It may be read many times and reads nothing of its surroundings, so the statement keeps its rows.
    pub is_shared: bool,
    /// The rows to begin with.
    pub base: Plan,
    /// What follows from rows.
    pub step: Plan,
}

/// Sorting by one column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SortKey {
    /// Position in the row.
    pub column: usize,
    /// Descending.
    pub descending: bool,
    /// NULLs before everything else.
    pub nulls_first: bool,
}

/// UNION, INTERSECT, EXCEPT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetOpKind {
    /// UNION
    Union,
    /// INTERSECT
    Intersect,
    /// EXCEPT
    Except,
}
