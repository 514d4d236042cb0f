//! Logical plans: what the binder makes and the optimizer turns.
//!
//! Columns have identities ([`ColId`]) that are unique within a statement, so that operators can be moved about without
//! renumbering. A column that a subquery mentions and does not produce is free in it: that is all there is to
//! correlation. [`crate::lower`] turns identities into positions and free columns into arguments.

mod cols;
mod walk;

use std::sync::Arc;

use meridian_catalog::{IndexId, TableRef, VirtualTable};
use meridian_datum::DataType;
use meridian_kv_api::Locking;

pub(crate) use self::cols::ColSet;
use crate::expr::Expr;
use crate::optimize::Place;
use crate::partition::Routing;
use crate::physical::{AggregateCall, JoinKind, SetFunction, SetOpKind, WindowCall};

/// The identity of a column within a statement.
pub(crate) type ColId = usize;

/// A relational operator.
#[derive(Clone, Debug)]
pub(crate) enum Rel {
    /// A table's rows; `cols` has one identity per column of the table.
    Get(Box<Get>),
    /// A virtual table's rows; one identity per column.
    Virtual { table: Arc<VirtualTable>, cols: Vec<ColId> },
    /// Rows of expressions without input.
    Values { cols: Vec<ColId>, rows: Vec<Vec<Expr>> },
    /// A set-returning function.
    Function { function: SetFunction, args: Vec<Expr>, ordinality: bool, cols: Vec<ColId> },
    /// A common table expression that is run once.
    Cte { index: usize, cols: Vec<ColId>, types: Vec<DataType> },
    /// A recursive query: rows of `base`, and of `step` run over the rows that were new the last time, until there are none.
    Recursive(Box<LogicalRecursive>),
    /// Inside of `step`: those rows.
    Work { index: usize, cols: Vec<ColId>, types: Vec<DataType> },
    /// Rows for which all conditions are true.
    Filter { input: Box<Rel>, conds: Vec<Expr> },
    /// Exactly these columns.
    Project { input: Box<Rel>, exprs: Vec<(ColId, Expr)> },
    /// A join; `on` is a conjunction.
    Join { kind: JoinKind, left: Box<Rel>, right: Box<Rel>, on: Vec<Expr>, lateral: bool },
    /// Groups: keys, then aggregates.
    Aggregate(Box<LogicalAggregate>),
    /// The input's columns, then the functions'.
    Window { input: Box<Rel>, partition: Vec<ColId>, order: Vec<Order>, functions: Vec<(ColId, WindowCall)> },
    /// Distinct rows.
    Distinct { input: Box<Rel> },
    /// The rows that policies show: no condition goes below that could tell of the others.
    Guard { input: Box<Rel> },
    /// The first row of each group of equal keys.
    DistinctOn { input: Box<Rel>, keys: Vec<ColId>, order: Vec<Order> },
    /// Sorted rows.
    Sort { input: Box<Rel>, keys: Vec<Order> },
    /// LIMIT and OFFSET.
    Limit { input: Box<Rel>, limit: Option<Expr>, offset: Option<Expr> },
    /// UNION, INTERSECT, EXCEPT; the inputs' columns are listed in the order of `cols`.
    SetOp(Box<LogicalSetOp>),
    /// A write.
    Modify(Box<LogicalModify>),
}

/// A table in FROM, or the target of a write.
#[derive(Clone, Debug)]
pub(crate) struct Get {
    pub(crate) table: TableRef,
    /// What hints call it.
    pub(crate) alias: Arc<str>,
    pub(crate) cols: Vec<ColId>,
    /// Identities of the indexes' expressions. Only lowering speaks of them: no operator above asks for one.
    pub(crate) virtuals: Vec<ColId>,
    pub(crate) locking: Locking,
    pub(crate) for_update: bool,
    /// What is known of its rows, where it is read as a partition.
    pub(crate) places: Option<Arc<[Place]>>,
}

impl Get {
    /// The identity of a column or of an index's expression, by ordinal.
    pub(crate) fn col(&self, ordinal: usize) -> ColId {
        match ordinal.checked_sub(self.cols.len()) {
            None => self.cols[ordinal],
            Some(at) => self.virtuals[at],
        }
    }

    /// The ordinal of an identity.
    pub(crate) fn ordinal(&self, col: ColId) -> Option<usize> {
        self.cols.iter().chain(&self.virtuals).position(|c| *c == col)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct LogicalAggregate {
    pub(crate) input: Rel,
    pub(crate) keys: Vec<(ColId, Expr)>,
    pub(crate) sets: Option<Vec<Vec<usize>>>,
    pub(crate) aggs: Vec<(ColId, AggregateCall)>,
}

#[derive(Clone, Debug)]
pub(crate) struct LogicalSetOp {
    pub(crate) kind: SetOpKind,
    pub(crate) all: bool,
    /// The rows of partitions one after the other: a UNION ALL that the planner has made.
    pub(crate) appends: bool,
    pub(crate) left: Rel,
    pub(crate) right: Rel,
    pub(crate) left_cols: Vec<ColId>,
    pub(crate) right_cols: Vec<ColId>,
    pub(crate) cols: Vec<ColId>,
}

/// A recursive query; the inputs' columns are listed in the order of `cols`.
#[derive(Clone, Debug)]
pub(crate) struct LogicalRecursive {
    /// What [`Rel::Work`] calls it.
    pub(crate) index: usize,
    /// `UNION ALL`; otherwise a row that was there before is not new.
    pub(crate) all: bool,
    pub(crate) base: Rel,
    pub(crate) step: Rel,
    pub(crate) base_cols: Vec<ColId>,
    pub(crate) step_cols: Vec<ColId>,
    pub(crate) cols: Vec<ColId>,
    pub(crate) types: Vec<DataType>,
}

/// One key of an order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Order {
    pub(crate) col: ColId,
    pub(crate) descending: bool,
    pub(crate) nulls_first: bool,
}

/// A write, with the identities under which its expressions see rows.
#[derive(Clone, Debug)]
pub(crate) struct LogicalModify {
    pub(crate) table: TableRef,
    pub(crate) action: LogicalAction,
    /// The row as it will be (for DELETE, as it was).
    pub(crate) new_cols: Vec<ColId>,
    pub(crate) checks: Vec<(String, Expr)>,
    /// `WITH CHECK OPTION` of the views that it is written through, by their names.
    pub(crate) view_checks: Vec<(String, Expr)>,
    /// Output columns.
    pub(crate) returning: Option<Vec<(ColId, Expr)>>,
    /// Where the rows go, for a partitioned table.
    pub(crate) routing: Option<Box<Routing>>,
}

#[derive(Clone, Debug)]
pub(crate) enum LogicalAction {
    Insert {
        input: Rel,
        /// One expression per column of the table, over the input.
        row: Vec<Expr>,
        on_conflict: Option<LogicalConflict>,
    },
    Update {
        input: Rel,
        /// The old row's identities in the input.
        old_cols: Vec<ColId>,
        assignments: Vec<(usize, Expr)>,
    },
    Delete {
        input: Rel,
        old_cols: Vec<ColId>,
    },
    /// `MERGE`: the source's rows, each beside the row of the table that it matches.
    Merge {
        input: Rel,
        old_cols: Vec<ColId>,
        clauses: Vec<LogicalMergeClause>,
    },
}

/// A `WHEN` clause, over the input.
#[derive(Clone, Debug)]
pub(crate) struct LogicalMergeClause {
    /// `WHEN MATCHED`
    pub(crate) matched: bool,
    /// `AND`
    pub(crate) condition: Option<Expr>,
    /// What policies ask of the row that is changed or removed.
    pub(crate) allowed: Option<Expr>,
    pub(crate) action: MergeAction,
    /// What policies ask of the row that is written, over `new_cols`.
    pub(crate) checks: Vec<(String, Expr)>,
}

/// What a `WHEN` clause does.
#[derive(Clone, Debug)]
pub(crate) enum MergeAction {
    Nothing,
    Insert(Vec<Expr>),
    Update(Vec<(usize, Expr)>),
    Delete,
}

impl LogicalMergeClause {
    pub(crate) fn exprs(&self) -> impl Iterator<Item = &Expr> {
        let (row, assignments): (&[Expr], &[(usize, Expr)]) = match &self.action {
            MergeAction::Insert(row) => (row, &[]),
            MergeAction::Update(assignments) => (&[], assignments),
            MergeAction::Nothing | MergeAction::Delete => (&[], &[]),
        };
        let checks = self.checks.iter().map(|(_, e)| e);
        let values = row.iter().chain(assignments.iter().map(|(_, e)| e));
        self.condition.iter().chain(&self.allowed).chain(values).chain(checks)
    }

    fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let (row, assignments): (&mut [Expr], &mut [(usize, Expr)]) = match &mut self.action {
            MergeAction::Insert(row) => (row, &mut []),
            MergeAction::Update(assignments) => (&mut [], assignments),
            MergeAction::Nothing | MergeAction::Delete => (&mut [], &mut []),
        };
        let checks = self.checks.iter_mut().map(|(_, e)| e);
        let values = row.iter_mut().chain(assignments.iter_mut().map(|(_, e)| e));
        self.condition.iter_mut().chain(&mut self.allowed).chain(values).chain(checks)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct LogicalConflict {
    pub(crate) arbiters: Option<Vec<IndexId>>,
    /// DO UPDATE.
    pub(crate) update: Option<LogicalConflictUpdate>,
}

#[derive(Clone, Debug)]
pub(crate) struct LogicalConflictUpdate {
    pub(crate) old_cols: Vec<ColId>,
    pub(crate) excluded_cols: Vec<ColId>,
    pub(crate) assignments: Vec<(usize, Expr)>,
    pub(crate) filter: Option<Expr>,
    /// Tells RETURNING whether the row was there.
    pub(crate) met: Option<ColId>,
}

/// A subquery that is not planned yet.
#[derive(Clone, Debug)]
pub struct Unplanned {
    pub(crate) kind: UnplannedKind,
    pub(crate) rel: Rel,
    /// The columns of the result, in order.
    pub(crate) cols: Vec<ColId>,
    /// The left side of ANY and ALL.
    pub(crate) left: Vec<Expr>,
    /// The identities under which `condition` sees the left side.
    pub(crate) left_cols: Vec<ColId>,
    /// The comparison of ANY and ALL.
    pub(crate) condition: Option<Expr>,
    /// `condition` is equality, column by column, of equal types.
    pub(crate) is_equality: bool,
    pub(crate) ty: DataType,
    /// Its text with the operator before it, in the clauses where it may be a key of a group or of an order.
    pub(crate) written: Option<Box<str>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UnplannedKind {
    Scalar,
    Exists,
    Any,
    All,
    Array,
}
