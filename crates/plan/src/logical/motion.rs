//! The rules for copying, dropping and moving an expression or a tree (docs/decisions/0170).
//!
//! [`Hazards`] are private to `logical`, so a rewrite names its operation here instead of testing for volatility.
//! The conditions of a filter are [`super::Conjuncts`], which ask by themselves.

use std::sync::Arc;

use super::hazards::Hazards;
use super::risk::Risk;
use super::{ColId, ColSet, Rel};
use crate::expr::{Expr, SharedResult};
use crate::physical::AggregateCall;
use crate::routine::Routine;

impl Expr {
    /// `true` if the expression may be evaluated in another place, for more or fewer rows.
    pub(crate) fn may_move(&self) -> bool {
        !self.hazards().has(Hazards::BY_ROW)
    }

    /// `true` if a condition may filter one input of a join. PostgreSQL runs a volatile subquery there too.
    pub(crate) fn may_cross_join(&self) -> bool {
        !self.hazards().has(Hazards::CALL)
    }

    /// `true` if a table's condition may be tried again whenever a join finds the row. A sample takes a row for all of its
    /// matches or for none. Routines and the clock may run again, as they do in PostgreSQL's index scans.
    pub(crate) fn may_repeat_for_matches(&self) -> bool {
        !self.any(&mut |e| {
            matches!(e, Expr::Call { function, .. }
                if e.is_volatile_call() && function.def.name != "clock_timestamp")
        })
    }

    /// `true` if an item of the select list may be computed before the sort. PostgreSQL leaves subqueries there too.
    pub(crate) fn may_precede_sort(&self) -> bool {
        !self.hazards().has(Hazards::CALL)
    }

    /// `true` if an operand may be computed once, before the rows with the columns `own` are read. A subquery that
    /// reads only the rows of enclosing queries has one value for all of them.
    pub(crate) fn may_hoist(&self, own: &ColSet) -> bool {
        !self.hazards().has(Hazards::CALL) && !self.cols().intersects(own)
    }

    /// `true` if a plain clone has the same value, and makes no call twice. See also [`Expr::share_subqueries`].
    pub(crate) fn may_copy(&self) -> bool {
        !self.hazards().has(Hazards::VOLATILE)
    }

    /// `true` if the expression need not be evaluated when its value is not read.
    pub(crate) fn may_drop(&self) -> bool {
        !self.hazards().has(Hazards::VOLATILE)
    }

    /// `true` if the expression may be evaluated for rows that the query would drop before it gets there.
    pub(crate) fn may_speculate(&self) -> bool {
        self.risk() == Risk::None
    }

    /// `true` if the expression may be evaluated anywhere and any number of times, without running a plan.
    pub(crate) fn is_pure(&self) -> bool {
        !self.has_subquery() && self.may_copy()
    }

    /// Makes all later clones of its uncorrelated volatile subqueries share one run. An expression that
    /// [may move](Expr::may_move) can then be cloned.
    pub(crate) fn share_subqueries(&mut self) {
        self.share_subqueries_over(&ColSet::new(), &mut Vec::new());
    }

    /// The same for the subqueries that read only the `outer` columns. The correlated ones that were not shared before
    /// are added to `new`.
    fn share_subqueries_over(&mut self, outer: &ColSet, new: &mut Vec<Arc<SharedResult>>) {
        if let Expr::Unplanned(u) = self {
            if u.rel.may_move() || !u.rel.free_cols().is_subset(outer) {
                u.rel.for_each_expr_mut(&mut |e| e.share_subqueries_over(outer, new));
            } else if u.shared.is_none() {
                u.shared = Some(Arc::new(SharedResult));
                if !u.rel.free_cols().is_empty() {
                    new.extend(u.shared.clone());
                }
            }
        }
        self.for_each_child_mut(&mut |child| child.share_subqueries_over(outer, new));
    }

    /// An operand of which all clones within one aggregate call have one value for a row.
    pub(crate) fn shared_by_list(mut self, id: ColId) -> Expr {
        self.share_subqueries();
        if self.may_move() {
            self
        } else {
            Expr::Shared { input: Box::new(self), id: Expr::SHARED_BY_LIST + id }
        }
    }

    /// `true` if the subqueries of a condition may become joins. A join would run a shared one again.
    pub(crate) fn may_unnest(&self) -> bool {
        !self.any(&mut |e| matches!(e, Expr::Unplanned(u) if u.shared.is_some()))
    }
}

impl AggregateCall {
    /// `true` if the aggregate need not be computed when its result is not read.
    pub(crate) fn may_drop(&self) -> bool {
        self.args.iter().chain(&self.order_args).chain(&self.filter).all(Expr::may_drop)
    }
}

impl Routine {
    /// `true` if the function's query may take the place of its call in FROM. See also [`Rel::may_replace_call`].
    pub(crate) fn may_inline_rows(&self) -> bool {
        !self.hazards().has(Hazards::CALL)
    }
}

impl Rel {
    /// `true` if a function's query may merge with the caller's, whose conditions and limits then save it calls.
    pub(crate) fn may_replace_call(&self) -> bool {
        !self.hazards().has(Hazards::DEEP_EFFECT)
    }

    /// Prepares the tree of a subquery. A volatile subquery in it that reads only the enclosing row then runs once for
    /// each run of the tree, like an InitPlan of PostgreSQL.
    pub(crate) fn share_subqueries_of_run(&mut self) {
        if !self.may_move() {
            let outer = self.free_cols();
            self.for_each_expr_mut(&mut |e| e.share_subqueries_over(&outer, &mut Vec::new()));
        }
    }

    /// The same for the right side of a lateral join: returns the new tree, and the subqueries that run once for each
    /// left row. `None` if there are none. PostgreSQL merges a plain query into the join, so its conditions run for
    /// each joined row.
    pub(crate) fn with_subqueries_of_left_row(&self) -> Option<(Rel, Vec<Arc<SharedResult>>)> {
        let is_own_query = |rel: &Rel| match rel {
            Rel::Project { exprs, .. } => exprs.iter().any(|(_, e)| !e.may_copy()),
            Rel::Aggregate(_)
            | Rel::Window { .. }
            | Rel::Distinct { .. }
            | Rel::DistinctOn { .. }
            | Rel::Sort { .. }
            | Rel::Lock { .. }
            | Rel::Limit { .. }
            | Rel::SetOp(_) => true,
            _ => false,
        };
        if !self.hazards().has(Hazards::CORRELATED) || !self.any(&is_own_query) {
            return None;
        }
        let (mut rel, outer, mut new) = (self.clone(), self.free_cols(), Vec::new());
        rel.for_each_expr_mut(&mut |e| e.share_subqueries_over(&outer, &mut new));
        (!new.is_empty()).then_some((rel, new))
    }

    /// `true` if the tree may be run for other rows than the query has it run for.
    pub(crate) fn may_move(&self) -> bool {
        !self.hazards().has(Hazards::BY_ROW)
    }

    /// `true` if the tree may be run several times, or in part: it has no volatile call at any depth.
    pub(crate) fn may_copy(&self) -> bool {
        !self.hazards().has(Hazards::VOLATILE)
    }

    /// `true` if the tree may be run for rows that the query would drop before it gets there.
    pub(crate) fn may_speculate(&self) -> bool {
        let mut may = true;
        self.for_each_expr(&mut |e| may = may && e.may_speculate());
        may
    }

    /// `true` if the tree need not be run when its rows are not read.
    pub(crate) fn may_drop(&self) -> bool {
        !self.hazards().has(Hazards::VOLATILE.with(Hazards::LOCK))
    }
}
