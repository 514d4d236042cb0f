//! The rows of partitions, or of the arms of UNION ALL, one after the other.

use meridian_datum::{Result, Volatility};
use meridian_tuning::tunable;

use super::{Demand, Lowered, Lowerer, arrange, filtered, plan};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, LogicalSetOp, Order, Rel};
use crate::physical::{Operator, Plan, SetOpKind};
use crate::same::same_expr;

tunable! {
    /// So many partitions share a check of their common range.
    const FAN_OUT: usize = 12, eager = 2;
}

impl Lowerer<'_> {
    /// What is asked of the rows is asked of each partition: only the columns that are needed, and as many rows as are wanted.
    pub(super) fn append(&mut self, s: &LogicalSetOp, demand: &Demand) -> Result<Lowered> {
        let kept: Vec<usize> = (0..s.cols.len()).filter(|at| demand.needed.contains(s.cols[*at])).collect();
        let cols: Vec<ColId> = kept.iter().map(|at| s.cols[*at]).collect();
        if let Some(lowered) = self.ordered_append(s, &cols, demand)? {
            return Ok(lowered);
        }
        let left = self.appended(&s.left, &s.left_cols, (s, &kept), demand)?;
        let right = self.appended(&s.right, &s.right_cols, (s, &kept), demand)?;
        Ok(Lowered { plan: self.both([left, right], s.appends, false), cols, ordered: false })
    }

    /// UNION ALL, behind the checks of parameters that all of its partitions have.
    pub(super) fn both(&self, [left, right]: [Plan; 2], appends: bool, is_lazy: bool) -> Plan {
        let (types, rows) = (left.types.to_vec(), left.rows + right.rows);
        let (left, right) = (Box::new(left), Box::new(right));
        let op = Operator::SetOp { kind: SetOpKind::Union, all: true, appends, is_lazy, left, right };
        let mut plan = plan(op, types, rows);
        let (checks, inputs) = common_checks(&plan);
        if FAN_OUT.is_reached_by(inputs)
            && !checks.is_empty()
            && self.is_enabled(crate::PlanMethod::OneTimeFilter)
        {
            plan = filtered(plan, crate::bind::conjunction(checks));
        }
        plan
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
        // The rows are sorted above, so an order helps only to stop early.
        let order = order.filter(|_| limit.is_some()).unwrap_or_default();
        let mut needed = ColSet::from_cols(own.iter().copied());
        needed.extend(order.iter().map(|o| o.col));
        let likely = demand.likely.filter(|_| demand.order.is_empty());
        let below = Demand { must_sort: !order.is_empty(), order, limit, likely, ..Demand::columns(needed) };
        let lowered = self.rel(input, below.clone())?;
        arrange(self.cut_if_ordered(lowered, &below)?, &own)
    }
}

/// Checks of parameters without which no partition of a plan has rows, and the number of filters that they stand for.
/// With them, finding one partition among many takes a logarithmic number of comparisons.
fn common_checks(plan: &Plan) -> (Vec<Expr>, usize) {
    match &plan.op {
        Operator::Project { input, .. }
        | Operator::Limit { input, .. }
        | Operator::Sort { input, .. }
        | Operator::TopN { input, .. } => common_checks(input),
        Operator::Filter { condition, .. } if condition.is_row_independent() => {
            (condition.conjuncts().to_vec(), 1)
        }
        Operator::SetOp { appends: true, left, right, .. } => {
            let (left, before) = common_checks(left);
            let (right, behind) = if left.is_empty() { (Vec::new(), 0) } else { common_checks(right) };
            (left.iter().filter_map(|a| right.iter().find_map(|b| looser(a, b))).collect(), before + behind)
        }
        _ => (Vec::new(), 1),
    }
}

/// The weaker of two comparisons of one value with constants, or a condition that is the same in both. That may guard
/// the comparisons.
fn looser(a: &Expr, b: &Expr) -> Option<Expr> {
    if same_expr(a, b) {
        return Some(a.clone());
    }
    let (Expr::Call { function: f, args: x }, Expr::Call { function: g, args: y }) = (a, b) else {
        return None;
    };
    let ([value, Expr::Const(x, _)], [other, Expr::Const(y, _)]) = (x.as_slice(), y.as_slice()) else {
        return None;
    };
    let is_alike =
        std::ptr::eq(f.def, g.def) && f.def.volatility == Volatility::Immutable && same_expr(value, other);
    let is_first = match f.def.name {
        _ if !is_alike || x.is_null() || y.is_null() => return None,
        ">" | ">=" => x < y,
        "<" | "<=" => x > y,
        _ => return None,
    };
    Some(if is_first { a.clone() } else { b.clone() })
}
