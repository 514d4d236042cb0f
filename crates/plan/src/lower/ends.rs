//! `min` and `max` without groups read one end of an index each. So do `bool_and` and `bool_or`.

use std::collections::HashMap;

use meridian_datum::Result;
use meridian_tuning::tunable;

use super::limit::limited;
use super::{Demand, Lowered, Lowerer, count, plan};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAggregate, Order, Rel};
use crate::optimize::{foremost, strip_relabel};
use crate::physical::{Aggregate, AggregateCall, Aggregation, JoinKind, Operator};

tunable! {
    /// With more aggregates, the rows are read once for all.
    const ENDS_MAX: usize = 16, small = 2;
}

impl Lowerer<'_> {
    /// `None` unless an index serves each of the aggregates.
    pub(super) fn index_ends(
        &mut self,
        a: &LogicalAggregate,
        aggs: &[&(ColId, AggregateCall)],
    ) -> Result<Option<Lowered>> {
        let is_end = |call: &AggregateCall| {
            matches!(
                (&*call.name, &call.function, call.args.len()),
                ("min" | "max" | "bool_and" | "every" | "bool_or", Aggregation::BuiltIn(_), 1)
            ) && call.filter.is_none()
                && call.order_args.is_empty()
        };
        let are_ends = a.keys.is_empty()
            && a.sets.is_none()
            && !ENDS_MAX.is_exceeded_by(aggs.len())
            && aggs.iter().all(|(_, call)| is_end(call));
        if !(are_ends && self.is_enabled(PlanMethod::IndexEnds)) || self.retries == 0 || !a.input.may_copy() {
            return Ok(None);
        }
        let mut all: Option<Lowered> = None;
        for (col, call) in aggs {
            let mut call = call.clone();
            let descending = matches!(&*call.name, "max" | "bool_or");
            let Some(first) = self.first_value(&a.input, &mut call.args[0], descending)? else {
                return Ok(None);
            };
            call.args = self.exprs(&call.args, &first.cols)?;
            let types = vec![call.function.result_type()];
            // The aggregate stays above the scan, so that an empty table yields NULL.
            let node = Aggregate {
                input: first.plan,
                group_by: Vec::new(),
                grouping_sets: None,
                direct_arguments: Vec::new(),
                aggregates: vec![call],
                input_sorted: false,
                partial: false,
                twins: std::sync::Arc::default(),
            };
            let end = Lowered {
                plan: plan(Operator::Aggregate(Box::new(node)), types, 1.0),
                cols: vec![*col],
                ordered: false,
            };
            all = Some(match all {
                Some(before) => self.nested_loop(JoinKind::Inner, before, end, &[], 1.0)?,
                None => end,
            });
        }
        Ok(all)
    }

    /// The row with the least or greatest `value`, which is rewritten to read that row.
    fn first_value(
        &mut self,
        mut input: &Rel,
        value: &mut Expr,
        descending: bool,
    ) -> Result<Option<Lowered>> {
        while let Rel::Project { input: below, exprs } = input.unguarded()
            && value.as_column().is_some()
        {
            value.substitute(&exprs.iter().cloned().collect::<HashMap<_, _>>());
            input = below;
        }
        let order = |col| Order { col, descending, nulls_first: descending };
        let column = strip_relabel(value).as_column().filter(|col| input.col_set().contains(*col));
        let Some((get, conds)) = input.as_table() else {
            let first =
                column.and_then(|col| foremost(input, order(col), &strip_relabel(value).ty(), &self.est));
            return first.map(|first| self.rel(&first, Demand::columns(value.cols()))).transpose();
        };
        let by = if column.is_some() { column } else { self.indexed_expression(input, value)? };
        let Some(by) = by else { return Ok(None) };
        self.barriers.validate_read(get, conds)?;
        let known = strip_relabel(crate::collated::as_key(value).map_or(&*value, |(text, _)| text));
        let is_nullable = known
            .as_column()
            .and_then(|col| get.ordinal(col))
            .is_none_or(|ordinal| get.table.is_nullable(ordinal));
        let conds = conds
            .assuming(is_nullable.then(|| Expr::IsNull { input: Box::new(known.clone()), negated: true }));
        let demand = Demand {
            order: vec![order(by)],
            must_sort: true,
            limit: Some(count(1)),
            ..Demand::columns(value.cols())
        };
        let Lowered { plan, cols, ordered } = self.table_unchecked(get, &conds, demand)?;
        if conds.iter().any(Expr::has_subquery) {
            self.note_retry();
        }
        Ok(ordered.then(|| Lowered { plan: limited(plan, Some(count(1)), None), cols, ordered }))
    }
}
