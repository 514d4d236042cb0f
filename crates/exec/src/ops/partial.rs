//! Aggregates of single pages, made where the pages are read: on the threads of a scan, or at another node.
//!
//! They travel as rows: the keys of a group, then the parts of each call's state. The operator above merges these.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_datum::{AggState, AggregateFn, Batch, Column, DataType, Result};
use meridian_plan::physical::{Aggregate, AggregateCall, Aggregation};
use meridian_plan::{Expr, Operator as Op, Plan};

use super::extremes::CollatedExtreme;
use super::groups::GroupTable;
use crate::eval::Scope;

/// An aggregate over the rows of a scan.
///
/// Invariant: its expressions need nothing but their row and the statement's parameters.
#[derive(Debug)]
pub(crate) struct Partial {
    pub(crate) keys: Vec<Expr>,
    pub(crate) calls: Vec<PartialCall>,
    /// How many rows have gone into it, for EXPLAIN.
    pub(crate) rows: AtomicU64,
}

/// A call whose states can be merged in any order.
#[derive(Debug)]
pub(crate) struct PartialCall {
    pub(crate) function: Arc<AggregateFn>,
    pub(crate) args: Vec<Expr>,
    pub(crate) filter: Option<Expr>,
}

/// An expression over the rows of `input` as one over those of the scan below its projections.
fn over_scan(e: &Expr, mut input: &Plan) -> Option<Expr> {
    fn replace(e: &mut Expr, columns: &[Expr]) {
        match e {
            Expr::Column { index, .. } => *e = columns[*index].clone(),
            _ => e.for_each_child_mut(&mut |e| replace(e, columns)),
        }
    }
    let mut e = e.clone();
    while let Op::Project { input: below, exprs } = &input.op {
        // What is volatile has to be computed for each row, whether or not anybody reads it.
        if exprs.iter().any(Expr::is_volatile) {
            return None;
        }
        replace(&mut e, exprs);
        input = below;
    }
    is_self_contained(&e).then_some(e)
}

/// Whether an expression has its value from its row and the statement's parameters alone.
pub(crate) fn is_self_contained(e: &Expr) -> bool {
    use Expr::{Domain, Outer, Routine, Session, Subquery};
    !e.is_volatile()
        && !e.any(&mut |e| {
            matches!(e, Outer { .. } | Subquery(_) | Routine { .. } | Session { .. } | Domain { .. })
        })
}

impl Partial {
    /// That of an aggregate, where the planner expects a gain and all of its calls allow it.
    pub(super) fn of(plan: &Aggregate) -> Option<Partial> {
        // A constant stands for `count(*)`, which has no expression that would look at the projections.
        if !plan.partial || over_scan(&Expr::bool(true), &plan.input).is_none() {
            return None;
        }
        let all =
            |exprs: &[Expr]| exprs.iter().map(|e| over_scan(e, &plan.input)).collect::<Option<Vec<_>>>();
        let call = |call: &AggregateCall| match &call.function {
            Aggregation::BuiltIn(f)
                if f.is_mergeable() && !f.collects() && !call.distinct && call.order_by.is_empty() =>
            {
                let filter = all(call.filter.as_slice())?.pop();
                Some(PartialCall { function: f.clone(), args: all(&call.args)?, filter })
            }
            _ => None,
        };
        let calls = plan.aggregates.iter().map(call).collect::<Option<_>>()?;
        Some(Partial { keys: all(&plan.group_by)?, calls, rows: AtomicU64::new(0) })
    }

    /// The types of the rows that it makes.
    pub(crate) fn types(&self) -> Vec<DataType> {
        let states = self.calls.iter().flat_map(|call| call.function.state_types());
        self.keys.iter().map(Expr::ty).chain(states).collect()
    }

    /// The groups of some rows.
    pub(super) fn apply(&self, scope: Scope<'_>, rows: &Batch) -> Result<Batch> {
        let mut groups = Groups::new(self);
        groups.feed(scope, rows)?;
        groups.finish()
    }
}

/// The groups of the rows so far.
pub(crate) struct Groups<'a> {
    partial: &'a Partial,
    table: GroupTable,
    /// For each call, by group.
    states: Vec<Vec<AggState>>,
}

impl<'a> Groups<'a> {
    pub(crate) fn new(partial: &'a Partial) -> Self {
        let types: Vec<DataType> = partial.keys.iter().map(Expr::ty).collect();
        Groups { partial, table: GroupTable::new(&types), states: vec![Vec::new(); partial.calls.len()] }
    }

    pub(crate) fn feed(&mut self, scope: Scope<'_>, rows: &Batch) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        self.partial.rows.fetch_add(rows.len() as u64, Ordering::Relaxed);
        let columns = |exprs: &[Expr], rows: &Batch| -> Result<Vec<Column>> {
            exprs.iter().map(|e| scope.column(e, rows)).collect()
        };
        let keys = columns(&self.partial.keys, rows)?;
        let groups = if keys.is_empty() {
            vec![self.table.insert(&[], 0).0; rows.len()]
        } else {
            self.table.insert_all(&keys.iter().collect::<Vec<_>>(), rows.len())
        };
        for (call, states) in self.partial.calls.iter().zip(&mut self.states) {
            states.resize_with(self.table.len(), || call.function.init());
            let mut update = |rows: &Batch, groups: &[u32]| -> Result<()> {
                let args = match CollatedExtreme::of(&call.function, &call.args) {
                    Some(extreme) => vec![extreme.argument(scope, rows, groups)?],
                    None => columns(&call.args, rows)?,
                };
                call.function.update_groups(states, groups, &args.iter().collect::<Vec<_>>())
            };
            let Some(filter) = &call.filter else {
                update(rows, &groups)?;
                continue;
            };
            let passing = scope.filter(filter, rows)?;
            update(
                &rows.gather(&passing),
                &passing.iter().map(|row| groups[*row as usize]).collect::<Vec<_>>(),
            )?;
        }
        Ok(())
    }

    /// Bytes held, approximately.
    pub(crate) fn heap_size(&self) -> usize {
        let states = self.states.iter().flatten().map(|state| size_of::<AggState>() + state.heap_size());
        self.table.heap_size() + states.sum::<usize>()
    }

    /// A row for each group, in the order in which they came.
    pub(crate) fn finish(self) -> Result<Batch> {
        let len = self.table.len();
        let mut columns = self.table.into_keys();
        for (call, states) in self.partial.calls.iter().zip(&self.states) {
            let first = columns.len();
            columns.extend(call.function.state_types().iter().map(|ty| Column::with_capacity(ty, len)));
            for state in states {
                columns[first..]
                    .iter_mut()
                    .zip(call.function.export(state)?)
                    .for_each(|(column, part)| column.push(part));
            }
        }
        Ok(Batch::new(columns, len))
    }
}
