//! The rows of partitions, one after the other.

use meridian_datum::Result;

use super::{Demand, Lowered, Lowerer, arrange, plan};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, LogicalAggregate, LogicalSetOp, Order, Rel};
use crate::optimize::foremost;
use crate::physical::{Operator, Plan, SetOpKind};

impl Lowerer<'_> {
    /// What is asked of the rows is asked of each partition: only the columns that are needed, and as many rows as are wanted.
    pub(super) fn append(&mut self, s: &LogicalSetOp, demand: &Demand) -> Result<Lowered> {
        let kept: Vec<usize> = (0..s.cols.len()).filter(|at| demand.needed.contains(s.cols[*at])).collect();
        let left = self.appended(&s.left, &s.left_cols, (s, &kept), demand)?;
        let right = self.appended(&s.right, &s.right_cols, (s, &kept), demand)?;
        let (types, rows) = (left.types.to_vec(), left.rows + right.rows);
        let (left, right) = (Box::new(left), Box::new(right));
        let op = Operator::SetOp { kind: SetOpKind::Union, all: true, appends: true, left, right };
        let cols = kept.iter().map(|at| s.cols[*at]).collect();
        Ok(Lowered { plan: plan(op, types, rows), cols, ordered: false })
    }

    /// `min(x)` and `max(x)` of partitions are those of their first rows.
    pub(super) fn extremum_of_partitions(&self, a: &LogicalAggregate) -> Option<LogicalAggregate> {
        let [(_, call)] = a.aggs.as_slice() else { return None };
        let descending = match &*call.name {
            "max" => true,
            "min" => false,
            _ => return None,
        };
        if !a.keys.is_empty()
            || a.sets.is_some()
            || call.filter.is_some()
            || matches!(call.function, crate::physical::Aggregation::Defined(_))
        {
            return None;
        }
        let [Expr::Column { index, ty }] = call.args.as_slice() else { return None };
        let order = Order { col: *index, descending, nulls_first: descending };
        let input = foremost(&a.input, order, ty, &self.est)?;
        Some(LogicalAggregate { input, ..a.clone() })
    }

    fn appended(
        &mut self,
        input: &Rel,
        cols: &[ColId],
        (s, kept): (&LogicalSetOp, &[usize]),
        demand: &Demand,
    ) -> Result<Plan> {
        let own: Vec<ColId> = kept.iter().map(|at| cols[*at]).collect();
        let order = |o: &Order| {
            let at = s.cols.iter().position(|c| *c == o.col)?;
            Some(Order { col: cols[at], ..*o })
        };
        let order: Option<Vec<Order>> = demand.order.iter().map(order).collect();
        let limit = demand.limit.clone().filter(|_| order.is_some());
        let mut needed = ColSet::from_cols(own.iter().copied());
        needed.extend(order.iter().flatten().map(|o| o.col));
        let below = Demand {
            needed,
            order: order.unwrap_or_default(),
            must_sort: demand.must_sort,
            limit,
            ..Demand::default()
        };
        let lowered = self.rel(input, below)?;
        arrange(lowered, &own)
    }
}
