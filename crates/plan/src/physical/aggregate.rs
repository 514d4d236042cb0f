//! Grouping and aggregate calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_datum::{AggregateFn, DataType};

use super::{Plan, SortKey};
use crate::expr::Expr;

/// Groups and aggregates.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// Where from.
    pub input: Plan,
    /// Group keys over the input row. None: one group, which exists even without rows.
    pub group_by: Vec<Expr>,
    /// `GROUPING SETS`: for every set the positions in `group_by` that it has, the others being NULL. None: one set
    /// with all.
    pub grouping_sets: Option<Vec<Vec<usize>>>,
    /// The aggregates.
    pub aggregates: Vec<AggregateCall>,
    /// The arguments before WITHIN GROUP that read a key which a grouping set leaves out.
    pub direct_arguments: Vec<DirectArgument>,
    /// The input comes sorted by the group keys, so that groups may be finished as they end.
    pub input_sorted: bool,
    /// The groups are few and the input is a long scan, with projections at most: its pages may be aggregated one by one.
    pub partial: bool,
    /// What it has in common with equal ones.
    pub twins: Arc<Twins>,
}

/// The form of an argument before WITHIN GROUP in one grouping set.
#[derive(Clone, Debug)]
pub struct DirectArgument {
    /// The position in `grouping_sets`.
    pub set: usize,
    /// The position in `aggregates`.
    pub call: usize,
    /// The position among the call's arguments.
    pub position: usize,
    /// The argument over the input row, with NULL for the keys that the set leaves out.
    pub value: Expr,
}

/// Belongs to all equal aggregates of a statement, whose rows are then computed once.
#[derive(Debug, Default)]
pub struct Twins(AtomicBool);

impl Twins {
    /// Whether there is more than one.
    pub fn are_several(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// How an aggregate is computed.
#[derive(Clone, Debug)]
pub enum Aggregation {
    /// By code of its own.
    BuiltIn(Arc<AggregateFn>),
    /// By the functions that a user has named.
    Defined(Arc<Folding>),
}

impl Aggregation {
    /// The type of its result.
    pub fn result_type(&self) -> DataType {
        match self {
            Aggregation::BuiltIn(function) => function.result_type.clone(),
            Aggregation::Defined(folding) => folding.finish.ty(),
        }
    }
}

/// A user's aggregate for the types of one call.
#[derive(Debug)]
pub struct Folding {
    /// The collation of the arguments, under which its functions run. `None` is the default.
    pub collation: Option<u32>,
    /// Which aggregate this is. Its name does not tell: other schemas may have the same.
    pub aggregate: meridian_catalog::ObjectId,
    /// The first state.
    pub initial: meridian_datum::Datum,
    /// The next state, over a row of the state and the arguments.
    pub step: Expr,
    /// Rows with a NULL argument are left out, and without a first state the first argument becomes it.
    pub is_strict: bool,
    /// The result, over a row of the state.
    pub finish: Expr,
    /// What undoes a step, over the same row.
    pub inverse: Option<Expr>,
    /// The form with an inverse, for frames that leave rows behind.
    pub moving: Option<Box<Folding>>,
}

/// One aggregate.
#[derive(Clone, Debug)]
pub struct AggregateCall {
    /// The aggregate function.
    pub function: Aggregation,
    /// Its name, for EXPLAIN.
    pub name: Arc<str>,
    /// Arguments over the input row, of `function.arg_types`.
    pub args: Vec<Expr>,
    /// Rows with equal `order_args` count once. If there are none, `args` are compared.
    pub distinct: bool,
    /// `FILTER (WHERE ...)` over the input row.
    pub filter: Option<Expr>,
    /// `ORDER BY` inside the call: the aggregate is fed in this order. Keys are positions in `order_args`.
    pub order_by: Vec<SortKey>,
    /// What `order_by` refers to, over the input row.
    pub order_args: Vec<Expr>,
}
