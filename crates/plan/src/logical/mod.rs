//! Logical plans: the binder produces them and the optimizer rewrites them.
//!
//! Column ids ([`ColId`]) are unique within a statement, so operators can move without renumbering. A column that a
//! subquery references but does not produce is *free* in it, which makes the subquery correlated. [`crate::lower`]
//! turns ids into positions and free columns into arguments.

mod barrier;
mod calls;
mod cols;
mod conjuncts;
mod hazards;
mod leaks;
mod motion;
mod risk;
mod session_state;
mod walk;

use std::sync::Arc;

use meridian_catalog::{IndexId, TableRef, VirtualTable};
use meridian_datum::DataType;
use meridian_kv_api::Locking;

pub(crate) use self::barrier::{is_harmless, is_leakproof, lookup_conditions};
pub(crate) use self::calls::VolatileCalls;
pub(crate) use self::cols::ColSet;
pub(crate) use self::conjuncts::{Conjuncts, Crossing};
pub(crate) use self::leaks::Barriers;
use crate::expr::{Expr, SharedResult};
use crate::optimize::Place;
use crate::partition::Routing;
use crate::physical::{AggregateCall, JoinKind, SetFunction, SetOpKind, WindowCall};

/// Identifies a column within a statement.
pub(crate) type ColId = usize;

/// A relational operator.
#[derive(Clone, Debug)]
pub(crate) enum Rel {
    /// Reads a stored table.
    Get(Box<Get>),
    /// Reads a virtual table. `cols` has one id per column.
    Virtual { table: Arc<VirtualTable>, cols: Vec<ColId> },
    /// Rows of expressions without input.
    Values { cols: Vec<ColId>, rows: Vec<Vec<Expr>> },
    /// A set-returning function.
    Function { function: SetFunction, args: Vec<Expr>, ordinality: bool, cols: Vec<ColId> },
    /// Reads a materialized common table expression.
    Cte { index: usize, cols: Vec<ColId>, types: Vec<DataType> },
    /// Runs `base`, then runs `step` over the rows of the previous iteration until it adds none.
    Recursive(Box<LogicalRecursive>),
    /// The work table of a recursive query: the rows of the previous iteration.
    Work { index: usize, cols: Vec<ColId>, types: Vec<DataType> },
    /// Rows for which all conditions are true.
    Filter { input: Box<Rel>, conds: Conjuncts },
    /// Computes these columns and drops all others.
    Project { input: Box<Rel>, exprs: Vec<(ColId, Expr)> },
    /// A join; `on` is a conjunction.
    Join { kind: JoinKind, left: Box<Rel>, right: Box<Rel>, on: Vec<Expr>, lateral: bool },
    /// Groups the input. Outputs the keys, then the aggregates.
    Aggregate(Box<LogicalAggregate>),
    /// Appends the results of window functions to the input's columns.
    Window { input: Box<Rel>, partition: Vec<ColId>, order: Vec<Order>, functions: Vec<(ColId, WindowCall)> },
    /// Distinct rows.
    Distinct { input: Box<Rel> },
    /// A security barrier for policies and views. Only leakproof conditions may be pushed below it.
    Guard { input: Box<Rel> },
    /// The first row of each group of equal keys.
    DistinctOn { input: Box<Rel>, keys: Vec<ColId>, order: Vec<Order> },
    /// Sorted rows.
    Sort { input: Box<Rel>, keys: Vec<Order> },
    /// Locks the input's rows in the tables that are read `for_update`. `is_limited`: a LIMIT takes only the first.
    Lock { input: Box<Rel>, is_limited: bool },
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
    /// The name by which planner hints refer to the table.
    pub(crate) alias: Arc<str>,
    pub(crate) cols: Vec<ColId>,
    /// Column ids for index expressions, and then for the sort keys in indexes. Only lowering uses them; they are
    /// never part of the output.
    pub(crate) virtuals: Vec<ColId>,
    pub(crate) locking: Locking,
    pub(crate) for_update: bool,
    /// For a partition, its place in each ancestor's partition map. Used for pruning.
    pub(crate) places: Option<Arc<[Place]>>,
}

impl Get {
    /// The id of a column or index expression, by ordinal.
    pub(crate) fn col(&self, ordinal: usize) -> ColId {
        match ordinal.checked_sub(self.cols.len()) {
            None => self.cols[ordinal],
            Some(at) => self.virtuals[at],
        }
    }

    /// The inverse of [`Get::col`].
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
    /// `true` for a UNION ALL that the binder made to concatenate partitions.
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
    /// The id by which [`Rel::Work`] refers to this query.
    pub(crate) index: usize,
    /// `true` for UNION ALL. Otherwise rows that were already produced are discarded.
    pub(crate) all: bool,
    pub(crate) base: Rel,
    pub(crate) step: Rel,
    pub(crate) base_cols: Vec<ColId>,
    pub(crate) step_cols: Vec<ColId>,
    pub(crate) cols: Vec<ColId>,
    pub(crate) types: Vec<DataType>,
}

/// A sort key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Order {
    pub(crate) col: ColId,
    pub(crate) descending: bool,
    pub(crate) nulls_first: bool,
}

/// An INSERT, UPDATE, DELETE or MERGE.
#[derive(Clone, Debug)]
pub(crate) struct LogicalModify {
    pub(crate) table: TableRef,
    pub(crate) action: LogicalAction,
    /// The column ids of the new row; for DELETE, of the old row.
    pub(crate) new_cols: Vec<ColId>,
    pub(crate) checks: Vec<(String, Expr)>,
    /// The WITH CHECK OPTION conditions of the views written through, with the views' names.
    pub(crate) view_checks: Vec<(String, Expr)>,
    /// Output columns.
    pub(crate) returning: Option<Vec<(ColId, Expr)>>,
    /// Further columns that `returning` may read, for a write that can update rows.
    pub(crate) change: Option<ChangeCols>,
    /// Routes rows to partitions, if the table is partitioned.
    pub(crate) routing: Option<Arc<Routing>>,
}

/// The column ids by which RETURNING learns how a row was changed.
#[derive(Clone, Debug)]
pub(crate) struct ChangeCols {
    /// A boolean that is false for an inserted row.
    pub(crate) has_old: ColId,
    /// A boolean that is false for a deleted row.
    pub(crate) has_new: ColId,
    /// The row before the write. All are NULL for an inserted row.
    pub(crate) old_cols: Vec<ColId>,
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
        /// The column ids of the old row in the input.
        old_cols: Vec<ColId>,
        assignments: Vec<(usize, Expr)>,
    },
    Delete {
        input: Rel,
        old_cols: Vec<ColId>,
    },
    /// The input joins each source row with the target row that it matches.
    Merge {
        input: Rel,
        old_cols: Vec<ColId>,
        clauses: Vec<LogicalMergeClause>,
    },
}

/// A `WHEN` clause, over the input.
#[derive(Clone, Debug)]
pub(crate) struct LogicalMergeClause {
    /// True for the rows of the clause's kind: matched, not matched by target, or not matched by source.
    pub(crate) kind: Expr,
    /// `WHEN MATCHED`
    pub(crate) is_matched: bool,
    /// The condition after AND.
    pub(crate) condition: Option<Expr>,
    /// The policies' USING condition on the row that is updated or deleted.
    pub(crate) allowed: Option<Expr>,
    pub(crate) action: MergeAction,
    /// The policies' checks on the new row, over `new_cols`.
    pub(crate) checks: Vec<(String, Expr)>,
}

/// The action after THEN.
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
        std::iter::once(&self.kind).chain(&self.condition).chain(&self.allowed).chain(values).chain(checks)
    }

    fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let (row, assignments): (&mut [Expr], &mut [(usize, Expr)]) = match &mut self.action {
            MergeAction::Insert(row) => (row, &mut []),
            MergeAction::Update(assignments) => (&mut [], assignments),
            MergeAction::Nothing | MergeAction::Delete => (&mut [], &mut []),
        };
        let checks = self.checks.iter_mut().map(|(_, e)| e);
        let values = row.iter_mut().chain(assignments.iter_mut().map(|(_, e)| e));
        std::iter::once(&mut self.kind)
            .chain(&mut self.condition)
            .chain(&mut self.allowed)
            .chain(values)
            .chain(checks)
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
    /// The update mark of the existing row.
    pub(crate) mark_col: ColId,
    pub(crate) assignments: Vec<(usize, Expr)>,
    pub(crate) filter: Option<Expr>,
    /// The policies' USING conditions on the existing row, over `old_cols`.
    pub(crate) allowed: Vec<Expr>,
    /// The policies' checks on the changed row, which also has the ids of `old_cols`.
    pub(crate) checks: Vec<(String, Expr)>,
}

/// A subquery expression that has not been lowered yet.
#[derive(Clone, Debug)]
pub struct Unplanned {
    pub(crate) kind: UnplannedKind,
    pub(crate) rel: Rel,
    /// The columns of the result, in order.
    pub(crate) cols: Vec<ColId>,
    /// The left side of ANY and ALL.
    pub(crate) left: Vec<Expr>,
    /// The column ids by which `condition` refers to `left`.
    pub(crate) left_cols: Vec<ColId>,
    /// The comparison of ANY and ALL.
    pub(crate) condition: Option<Expr>,
    /// `condition` is equality, column by column, of equal types.
    pub(crate) is_equality: bool,
    pub(crate) ty: DataType,
    /// The subquery's operator and text, used to match it with a GROUP BY or ORDER BY key.
    pub(crate) written: Option<Box<str>>,
    /// Set by [`Expr::share_subqueries`].
    pub(crate) shared: Option<Arc<SharedResult>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UnplannedKind {
    Scalar,
    Exists,
    Any,
    All,
    Array,
}
