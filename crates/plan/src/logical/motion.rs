//! The rules for copying, dropping and moving an expression or a tree (docs/decisions/0170).
//!
//! [`Hazards`] are private to `logical`, so a rewrite names its operation here instead of testing for volatility.
//! Conditions on their way to the tables are [`Conjuncts`], which ask by themselves.

use std::collections::HashMap;
use std::sync::Arc;

use super::hazards::Hazards;
use super::{ColId, ColSet, Rel};
use crate::expr::{Expr, SharedResult};
use crate::physical::AggregateCall;

impl Expr {
    /// `true` if the expression may be evaluated in another place, for more or fewer rows.
    pub(crate) fn may_move(&self) -> bool {
        !self.hazards().has(Hazards::BY_ROW)
    }

    /// `true` if a condition may filter one input of a join. PostgreSQL runs a volatile subquery there too.
    pub(crate) fn may_cross_join(&self) -> bool {
        !self.hazards().has(Hazards::CALL)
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

    /// `true` if the expression may be evaluated anywhere and any number of times, without running a plan.
    pub(crate) fn is_pure(&self) -> bool {
        !self.has_subquery() && self.may_copy()
    }

    /// Makes all later clones of its uncorrelated volatile subqueries share one run. An expression that
    /// [may move](Expr::may_move) can then be cloned.
    pub(crate) fn share_subqueries(&mut self) {
        self.share_subqueries_over(&ColSet::new());
    }

    /// The same for the subqueries that read only the `outer` columns.
    fn share_subqueries_over(&mut self, outer: &ColSet) {
        if let Expr::Unplanned(u) = self {
            if u.rel.may_move() || !u.rel.free_cols().is_subset(outer) {
                u.rel.for_each_expr_mut(&mut |e| e.share_subqueries_over(outer));
            } else {
                u.shared.get_or_insert_with(|| Arc::new(SharedResult));
            }
        }
        self.for_each_child_mut(&mut |child| child.share_subqueries_over(outer));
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

impl Rel {
    /// Prepares the tree of a subquery. A volatile subquery in it that reads only the enclosing row then runs once for
    /// each run of the tree, like an InitPlan of PostgreSQL.
    pub(crate) fn share_subqueries_of_run(&mut self) {
        if !self.may_move() {
            let outer = self.free_cols();
            self.for_each_expr_mut(&mut |e| e.share_subqueries_over(&outer));
        }
    }

    /// `true` if the tree may be run for other rows than the query has it run for.
    pub(crate) fn may_move(&self) -> bool {
        !self.hazards().has(Hazards::BY_ROW)
    }

    /// `true` if the tree may be run several times, or in part: it has no volatile call at any depth.
    pub(crate) fn may_copy(&self) -> bool {
        !self.hazards().has(Hazards::VOLATILE)
    }

    /// `true` if the tree need not be run when its rows are not read.
    pub(crate) fn may_drop(&self) -> bool {
        !self.hazards().has(Hazards::VOLATILE.with(Hazards::LOCK))
    }
}

/// The operator that conditions pass on their way down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Crossing {
    /// It has one input row for each output row, so any condition is evaluated as often as before.
    SameRows,
    /// A join, to one of its inputs.
    Join,
    /// Any other.
    OtherRows,
}

/// Conditions on their way down, in the order of evaluation. They can't be cloned, and each split asks for hazards.
#[derive(Debug, Default)]
pub(crate) struct Conjuncts(Vec<Expr>);

impl Conjuncts {
    pub(crate) fn new(conds: Vec<Expr>) -> Self {
        Conjuncts(conds)
    }

    pub(crate) fn none() -> Self {
        Conjuncts(Vec::new())
    }

    /// The conditions, for the operator that evaluates them.
    pub(crate) fn into_vec(self) -> Vec<Expr> {
        self.0
    }

    /// These conditions, followed by `later` ones.
    pub(crate) fn then(mut self, later: Conjuncts) -> Self {
        self.0.extend(later.0);
        self
    }

    /// Takes the `wanted` conditions that may cross an operator. The others stay.
    pub(crate) fn push_below(&mut self, crossing: Crossing, wanted: impl Fn(&Expr) -> bool) -> Conjuncts {
        let may_cross = |cond: &Expr| match crossing {
            Crossing::SameRows => true,
            Crossing::Join => cond.may_cross_join(),
            Crossing::OtherRows => cond.may_move(),
        };
        Conjuncts(self.0.extract_if(.., |cond| wanted(cond) && may_cross(cond)).collect())
    }

    /// Takes the `wanted` conditions that may be copied into both inputs of a set operation. The others stay.
    pub(crate) fn copy_into_both(&mut self, wanted: impl Fn(&Expr) -> bool) -> [Conjuncts; 2] {
        let Conjuncts(mut taken) = self.push_below(Crossing::OtherRows, wanted);
        taken.iter_mut().filter(|cond| !cond.may_copy()).for_each(Expr::share_subqueries);
        [Conjuncts(taken.clone()), Conjuncts(taken)]
    }

    /// The conditions over the input of an operator that computes the columns in `map`.
    pub(crate) fn substituted(mut self, map: &HashMap<ColId, Expr>) -> Self {
        self.0.iter_mut().for_each(|cond| cond.substitute(map));
        self
    }

    /// Replaces the operands that `hoist` computes before the rows are read.
    pub(crate) fn hoist<T>(&mut self, hoist: impl FnOnce(&mut [Expr]) -> T) -> T {
        hoist(&mut self.0)
    }
}

impl std::ops::Deref for Conjuncts {
    type Target = [Expr];

    fn deref(&self) -> &[Expr] {
        &self.0
    }
}
