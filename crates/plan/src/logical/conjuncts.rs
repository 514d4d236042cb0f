//! The conditions of a filter, from the binder to the scan that evaluates them.

use std::borrow::Cow;
use std::collections::HashMap;

use meridian_introspection::CatalogFunction;

use super::hazards::Hazards;
use super::{ColId, Rel, UnplannedKind};
use crate::expr::Expr;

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

/// Conditions in the order of their evaluation. The operations that split, copy or reorder them ask for their hazards.
///
/// Invariant: of a list and its clones, at most one is evaluated for a row. Clones serve plans that exclude each other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conjuncts(Vec<Expr>);

impl Conjuncts {
    pub(crate) fn new(conds: Vec<Expr>) -> Self {
        Conjuncts(conds)
    }

    pub(crate) fn none() -> Self {
        Conjuncts(Vec::new())
    }

    /// The conditions of a table that has none.
    pub(crate) fn empty() -> &'static Self {
        static NONE: Conjuncts = Conjuncts(Vec::new());
        &NONE
    }

    pub(crate) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Expr> {
        self.0.iter_mut()
    }

    /// These conditions, followed by `later` ones.
    pub(crate) fn then(mut self, later: Conjuncts) -> Self {
        self.0.extend(later.0);
        self
    }

    /// Adds the conditions of an `inner` operator, which may protect those that are here already.
    pub(crate) fn put_first(&mut self, inner: impl Iterator<Item = Expr>) {
        self.0.splice(..0, inner);
    }

    /// Adds the conditions of an inner join. They go first if one of them could fail.
    pub(crate) fn add_join(&mut self, on: Conjuncts) {
        let at = if on.iter().all(Expr::may_speculate) { self.0.len() } else { 0 };
        self.0.splice(at..at, on.0);
    }

    /// Orders the conditions so that none overtakes a possible guard. They must be on the same side of every policy.
    pub(crate) fn guards_first(mut self) -> Self {
        // A later condition may read the setting that an earlier one changes.
        let mut sets = |e: &Expr| matches!(e, Expr::Session { function: CatalogFunction::SetConfig, .. });
        if self.0.len() > 1 && !self.0.iter().any(|cond| cond.any(&mut sets)) {
            self.0.sort_by_cached_key(Expr::risk);
        }
        self
    }

    /// Puts routines and correlated subqueries last, as PostgreSQL does. A slow built-in function may be a guard.
    pub(crate) fn routines_last(&self) -> Cow<'_, Self> {
        let mut conds = Cow::Borrowed(self);
        if self.0.iter().rev().skip(1).any(Expr::runs_code) {
            conds.to_mut().0.sort_by_cached_key(Expr::runs_code);
        }
        conds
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

    /// Takes the conditions that must not save an operator any calls with effects. As in PostgreSQL, these are the ones
    /// with a subquery that is no single constant.
    pub(crate) fn hold_above(&mut self, rel: &Rel) -> Option<Conjuncts> {
        let is_boundary = match rel {
            Rel::SetOp(s) => !s.appends,
            Rel::Project { .. }
            | Rel::Aggregate(_)
            | Rel::Window { .. }
            | Rel::Distinct { .. }
            | Rel::DistinctOn { .. } => true,
            _ => false,
        };
        let is_held = |cond: &Expr| {
            cond.any(&mut |e| {
                matches!(e, Expr::Unplanned(u)
                    if matches!(u.kind, UnplannedKind::Any | UnplannedKind::All) || !u.rel.free_cols().is_empty())
            })
        };
        let has_effects = || match rel {
            Rel::Project { exprs, .. } => exprs.iter().any(|(_, e)| e.has_effects()),
            other => other.hazards().has(Hazards::EFFECT),
        };
        (is_boundary && self.0.iter().any(is_held) && has_effects()).then(|| self.postpone(is_held))
    }

    /// Takes the conditions that are to run in a later step, for the rows that pass the others.
    pub(crate) fn postpone(&mut self, is_late: impl Fn(&Expr) -> bool) -> Conjuncts {
        Conjuncts(self.0.extract_if(.., |cond| is_late(cond)).collect())
    }

    /// The conditions of a first step, and those that it [postpones](Self::postpone). `None` unless both have some.
    pub(crate) fn in_two_steps(&self, is_late: impl Fn(&Expr) -> bool) -> Option<[Conjuncts; 2]> {
        if self.0.iter().all(&is_late) || !self.0.iter().any(&is_late) {
            return None;
        }
        let mut early = self.clone();
        let late = early.postpone(is_late);
        Some([early, late])
    }

    /// The `wanted` conditions that may be decided once for all rows, and the others. `None` if there are none.
    pub(crate) fn decided_once(&self, wanted: impl Fn(&Expr) -> bool) -> Option<[Conjuncts; 2]> {
        let is_once = |cond: &Expr| wanted(cond) && cond.may_copy();
        self.0.iter().any(is_once).then(|| {
            let mut others = self.clone();
            [others.postpone(is_once), others]
        })
    }

    /// Takes the `wanted` conditions that may be copied into both inputs of a set operation. The others stay.
    pub(crate) fn copy_into_both(&mut self, wanted: impl Fn(&Expr) -> bool) -> [Conjuncts; 2] {
        let mut taken = self.push_below(Crossing::OtherRows, wanted);
        taken.iter_mut().filter(|cond| !cond.may_copy()).for_each(Expr::share_subqueries);
        [taken.clone(), taken]
    }

    /// Copies of the `wanted` conditions that may be evaluated twice.
    pub(crate) fn copies(&self, wanted: impl Fn(&Expr) -> bool) -> Conjuncts {
        self.0.iter().filter(|cond| wanted(cond) && cond.may_copy()).cloned().collect()
    }

    /// Copies for a filter that runs before all of these. `choose` sees each condition that may be in it, in order.
    pub(crate) fn early_copies(&self, mut choose: impl FnMut(&Expr) -> bool) -> Conjuncts {
        let mut chosen = Vec::new();
        for (before, cond) in self.0.iter().enumerate() {
            // An earlier condition that is left out may be its guard.
            if cond.is_pure() && (chosen.len() == before || cond.may_speculate()) && choose(cond) {
                chosen.push(cond.clone());
            }
        }
        Conjuncts(chosen)
    }

    /// The conditions of an alternative plan, or of an estimate, in which `more` is known to hold too.
    pub(crate) fn assuming(&self, more: impl IntoIterator<Item = Expr>) -> Conjuncts {
        self.0.iter().cloned().chain(more).collect()
    }

    /// The conditions of an alternative plan, in which that at `at` has come to mean `parts`. These go last.
    pub(crate) fn resolving(&self, at: usize, parts: &[Expr]) -> Conjuncts {
        let mut all = [&self.0[..at], &self.0[at + 1..], parts].concat();
        all.pop_if(|last| last.as_const().is_some_and(|value| value.expect_bool() == Some(true)));
        Conjuncts(all)
    }

    /// The conditions for the spans of one arm of the OR at `at`. The others keep their positions.
    pub(crate) fn in_arm(&self, at: usize, arm: &Expr) -> Conjuncts {
        let mut known = self.assuming(arm.conjuncts().iter().cloned());
        known.0[at] = Expr::bool(true);
        known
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

    /// Lets `derive` add conditions that follow from these.
    pub(crate) fn derive(&mut self, derive: impl FnOnce(&mut Vec<Expr>)) {
        derive(&mut self.0);
    }
}

impl std::ops::Deref for Conjuncts {
    type Target = [Expr];

    fn deref(&self) -> &[Expr] {
        &self.0
    }
}

impl From<Vec<Expr>> for Conjuncts {
    fn from(all: Vec<Expr>) -> Self {
        Conjuncts(all)
    }
}

impl FromIterator<Expr> for Conjuncts {
    fn from_iter<I: IntoIterator<Item = Expr>>(all: I) -> Self {
        Conjuncts(all.into_iter().collect())
    }
}

impl IntoIterator for Conjuncts {
    type Item = Expr;
    type IntoIter = std::vec::IntoIter<Expr>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Conjuncts {
    type Item = &'a Expr;
    type IntoIter = std::slice::Iter<'a, Expr>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}
