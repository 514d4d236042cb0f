//! Lowers a logical plan to a physical one: replaces column ids by positions, and chooses the cheapest index for each
//! table and the cheapest algorithm for each join.
//!
//! Lowering works top-down. Each operator passes a [`Demand`] to its input: the columns that it needs, an order that
//! would avoid a sort, and a row limit.

mod access;
mod aggregate;
mod append;
mod collated;
mod dominance;
mod ends;
mod expr;
mod facts;
mod hoist;
mod intersection;
mod inverted;
mod join;
mod join_keys;
mod late_fetch;
mod limit;
mod lock_rows;
mod merge;
mod modify;
mod near;
mod once;
mod ordered_append;
mod parameterized;
pub(crate) mod partial;
mod point;
mod regional;
mod rel;
mod spans;
mod system;
mod target;
mod union;

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Datum, Result, SqlError};

use crate::expr::Expr;
use crate::logical::{Barriers, ColId, ColSet, Order, Rel};
use crate::optimize::{Estimator, UNGUIDED};
use crate::physical::{Aggregate, Operator, Plan};

pub(crate) use access::{access_cost, end_cost};
pub(crate) use join::hashable;
pub(crate) use point::{is_single_operation, shorten};
pub(crate) use spans::index_key;

/// The part of its rows that a cursor is expected to fetch, as in PostgreSQL.
const CURSOR_PART: f64 = 0.1;

/// Retries within retries multiply, so a statement has only so many.
const RETRIES_MAX: usize = 256;

/// The properties that an operator requires or prefers in its input.
#[derive(Clone, Debug, Default)]
struct Demand {
    /// The columns that the input must produce.
    needed: ColSet,
    /// The preferred order.
    order: Vec<Order>,
    /// `true` if a missing order costs a sort; `false` if it only costs a hash table.
    must_sort: bool,
    /// A hard row limit, as an expression that reads no columns.
    limit: Option<Expr>,
    /// A soft limit: the number of rows that will probably be consumed.
    likely: Option<f64>,
    /// The rows within the limit that an OFFSET drops, and that need not be fetched.
    skipped: f64,
    /// Set if only the nearest neighbours of a vector are needed.
    near: Option<Box<near::Near>>,
}

impl Demand {
    fn columns(needed: ColSet) -> Self {
        Demand { needed, ..Demand::default() }
    }

    /// The needed columns, and those that its expressions read. A new column below must have another id.
    fn cols(&self) -> ColSet {
        let mut cols = self.needed.clone();
        let near = self.near.iter().flat_map(|near| [&near.query, &near.limit]);
        self.limit.iter().chain(near).for_each(|e| e.collect_cols(&mut cols));
        cols
    }

    /// The estimated number of rows consumed, or `None` for all.
    fn wanted(&self, est: &Estimator<'_>) -> Option<f64> {
        self.limit.as_ref().map(|limit| est.guide.limit_rows(limit)).or(self.likely)
    }
}

/// A physical plan with the ids of its output columns.
struct Lowered {
    plan: Plan,
    cols: Vec<ColId>,
    /// `true` if the plan produces the demanded order.
    ordered: bool,
}

/// Lowers the plans of one statement.
pub(crate) struct Lowerer<'a> {
    snapshot: &'a CatalogSnapshot,
    est: Estimator<'a>,
    /// Those of the query that is being lowered, with its subqueries.
    barriers: Barriers,
    /// Per enclosing subquery: the columns of outer rows that its plan reads.
    frames: Vec<Vec<(ColId, DataType)>>,
    /// The number of recursive terms around the tree that is being lowered.
    recursion_depth: usize,
    /// The columns that stand for subqueries in the conditions of the table that is being lowered.
    hoisted: ColSet,
    /// How often an input may still be lowered a second time, to try another plan for it.
    retries: usize,
    /// The distinct expensive aggregates lowered so far.
    aggregates: Vec<Aggregate>,
    /// Set while the input of a write is lowered below its lock.
    finds_target: bool,
    /// Conditions with effects stay out of scans, which filter whole pages.
    pub(crate) isolates_effects: bool,
    /// `true` once an expression was lowered that may read from the store, such as a subquery.
    pub(crate) expressions_read: bool,
    /// `true` once a query with a locking clause was lowered.
    pub(crate) has_locks: bool,
}

impl<'a> Lowerer<'a> {
    pub(crate) fn new(snapshot: &'a CatalogSnapshot) -> Self {
        Lowerer::guided(Estimator { snapshot, guide: &UNGUIDED })
    }

    pub(crate) fn guided(est: Estimator<'a>) -> Self {
        Lowerer {
            snapshot: est.snapshot,
            est,
            barriers: Barriers::default(),
            frames: Vec::new(),
            recursion_depth: 0,
            hoisted: ColSet::new(),
            retries: RETRIES_MAX,
            aggregates: Vec::new(),
            finds_target: false,
            isolates_effects: false,
            expressions_read: false,
            has_locks: false,
        }
    }

    fn note_retry(&mut self) {
        self.retries = self.retries.saturating_sub(1);
    }

    fn is_enabled(&self, method: crate::PlanMethod) -> bool {
        self.est.guide.enabled.has(method)
    }

    /// Optimizes and lowers a query. The plan outputs exactly `cols`, in order.
    pub(crate) fn query(&mut self, rel: Rel, cols: &[ColId]) -> Result<Plan> {
        self.query_for(rel, cols, false)
    }

    /// The same for a statement's own query. A cursor prefers an index to a sort, because it may be read only in part.
    pub(crate) fn query_for(&mut self, rel: Rel, cols: &[ColId], is_cursor: bool) -> Result<Plan> {
        let (rel, barriers) = crate::optimize::optimize(rel, cols, &self.est)?;
        let outer = std::mem::replace(&mut self.barriers, barriers);
        let is_early =
            is_cursor && !limit::sort_keys(&rel).is_empty() && self.is_enabled(crate::PlanMethod::EarlyRows);
        let likely = is_early.then(|| self.est.rows(&rel) * CURSOR_PART);
        let lowered =
            self.rel(&rel, Demand { likely, ..Demand::columns(ColSet::from_cols(cols.iter().copied())) });
        self.barriers = outer;
        arrange(lowered?, cols)
    }

    /// Lowers a materialized common table expression and records its row estimate for its readers.
    pub(crate) fn cte(&mut self, rel: Rel) -> Result<Plan> {
        let cols = rel.cols();
        let plan = self.query(rel, &cols)?;
        self.est.guide.note_cte(plan.rows);
        Ok(plan)
    }
}

/// Projects a plan to exactly these columns, in this order.
fn arrange(lowered: Lowered, cols: &[ColId]) -> Result<Plan> {
    if lowered.cols == cols {
        return Ok(lowered.plan);
    }
    let mut exprs = Vec::with_capacity(cols.len());
    for c in cols {
        let index = position(&lowered.cols, *c).ok_or_else(|| lost_column(*c))?;
        exprs.push(Expr::column(index, lowered.plan.types[index].clone()));
    }
    let rows = lowered.plan.rows;
    // A projection below can be rearranged in place, unless that would compute a volatile column twice or never.
    Ok(match lowered.plan.op {
        Operator::Project { input, exprs: below } if below.iter().all(Expr::may_copy) => {
            let exprs: Vec<Expr> = exprs
                .into_iter()
                .map(|e| match e {
                    Expr::Column { index, .. } => below[index].clone(),
                    other => other,
                })
                .collect();
            project(*input, exprs, rows)
        }
        op => project(Plan { op, types: lowered.plan.types, rows }, exprs, rows),
    })
}

/// The error for a demanded column that the input lacks. This is a planner bug, and fails only the statement.
fn lost_column(c: ColId) -> SqlError {
    SqlError::internal(format!("column {c} of the plan is lost"))
}

fn project(input: Plan, exprs: Vec<Expr>, rows: f64) -> Plan {
    let types = exprs.iter().map(Expr::ty).collect();
    plan(Operator::Project { input: Box::new(input), exprs }, types, rows)
}

fn plan(op: Operator, types: Vec<DataType>, rows: f64) -> Plan {
    Plan { op, types: Arc::from(types), rows }
}

/// UNION or UNION ALL of plans with the same columns.
fn union(left: Plan, right: Plan, all: bool) -> Plan {
    let (types, rows) = (left.types.clone(), left.rows + right.rows);
    let (kind, left, right) = (crate::physical::SetOpKind::Union, Box::new(left), Box::new(right));
    Plan { op: Operator::SetOp { kind, all, appends: false, is_lazy: false, left, right }, types, rows }
}

fn filtered(input: Plan, condition: Expr) -> Plan {
    Plan {
        types: input.types.clone(),
        rows: input.rows,
        op: Operator::Filter { input: Box::new(input), condition },
    }
}

fn count(rows: i64) -> Expr {
    Expr::Const(Datum::Int(rows), DataType::Int8)
}

fn position(cols: &[ColId], c: ColId) -> Option<usize> {
    cols.iter().position(|k| *k == c)
}
