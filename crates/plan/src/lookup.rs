//! Queries that begin at one row, which a unique key finds. The key's value has no bearing on their plan, so query strings
//! that differ only in it share a [template](crate::template).

use crate::expr::Expr;
use crate::physical::{Operator, Plan, SpanKey, Spans};
use crate::{PlannedStatement, StatementPlan};

impl PlannedStatement {
    /// `true` for a query that reads one row by a unique key, and joins others to it by their indexes. Its parameters
    /// are all in that key.
    pub fn is_lookup(&self) -> bool {
        let StatementPlan::Query(plan) = &self.plan else { return false };
        self.is_read_only && self.probes.is_empty() && self.ctes.is_empty() && is_lookup(plan)
    }
}

fn is_lookup(plan: &Plan) -> bool {
    let is_plain = |e: &Expr| e.is_pure() && !e.runs_code();
    let is_fixed = |e: &Expr| is_plain(e) && !e.any(&mut |e| matches!(e, Expr::Param { .. }));
    match &plan.op {
        Operator::Scan(scan) => {
            let Spans::Points(keys) = &scan.spans else { return false };
            let [key] = &keys[..] else { return false };
            key.iter().all(|part| matches!(part, SpanKey::Value(e) if is_plain(e)))
                && scan.filter.iter().all(is_fixed)
        }
        Operator::IndexJoin(join) => {
            join.intersection.is_none() && join.filter.iter().all(is_fixed) && is_lookup(&join.input)
        }
        // A key may repeat the first one's value, which the planner has inferred for it.
        Operator::LookupJoin(join) => {
            join.key.iter().all(is_plain) && join.on.iter().all(is_fixed) && is_lookup(&join.input)
        }
        Operator::Project { input, exprs } => exprs.iter().all(is_fixed) && is_lookup(input),
        _ => false,
    }
}
