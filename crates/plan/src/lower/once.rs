//! Conditions that are decided once, before a table is read.
//!
//! `$1 IS NULL OR a = $1` needs an index for some values and none for others. Its plan has both scans, each behind a
//! filter that reads no column, so that one plan serves all values. So has that of `state = $1` beside a partial index.

use meridian_datum::Result;

use super::facts::comparable;
use super::partial::{self, Row, implied};
use super::{Demand, Lowered, Lowerer, arrange, filtered, union};
use crate::PlanMethod;
use crate::bind::{conjunction, disjunction, is_leakproof};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Get};
use crate::optimize::strip_relabel;

/// The most choices in the plan of one table.
pub(super) const CHOICES_MAX: usize = 8;

/// A condition that is `then` where `test` is true, and `otherwise` elsewhere.
struct Choice {
    test: Expr,
    then: Expr,
    otherwise: Expr,
}

impl Choice {
    fn of(cond: &Expr, is_fixed: &dyn Fn(&Expr) -> bool) -> Option<Choice> {
        match cond {
            Expr::Or(arms) if arms.iter().any(is_fixed) => {
                let (fixed, others): (Vec<Expr>, Vec<Expr>) = arms.iter().cloned().partition(is_fixed);
                Some(Choice {
                    test: disjunction(fixed),
                    then: Expr::bool(true),
                    otherwise: disjunction(others),
                })
            }
            Expr::Case { branches, otherwise, .. } => {
                let [(test, then)] = branches.as_slice() else { return None };
                is_fixed(test).then(|| Choice {
                    test: test.clone(),
                    then: then.clone(),
                    otherwise: (**otherwise).clone(),
                })
            }
            // `a = coalesce($1, a)`
            Expr::Call { function, args } => {
                let [left, right] = args.as_slice() else { return None };
                let Expr::Coalesce { args, .. } = strip_relabel(right) else { return None };
                let [value, default] = args.as_slice() else { return None };
                let with = |right: &Expr| Expr::Call {
                    function: function.clone(),
                    args: vec![left.clone(), right.clone()],
                };
                let test = Expr::IsNull { input: Box::new(value.clone()), negated: false };
                let is_choice = function.def.name == "=" && is_fixed(value) && !is_fixed(default);
                is_choice.then(|| Choice { test, then: with(default), otherwise: with(value) })
            }
            _ => None,
        }
    }
}

impl Lowerer<'_> {
    /// `None` if no condition, nor a part of one, is worth deciding before the scan.
    pub(super) fn decided_once(
        &mut self,
        get: &Get,
        conds: &[Expr],
        demand: &Demand,
        choices: usize,
    ) -> Result<Option<Lowered>> {
        if conds.is_empty() || !self.is_enabled(PlanMethod::OneTimeFilter) {
            return Ok(None);
        }
        let own = ColSet::from_cols(get.cols.iter().copied());
        let is_fixed = |e: &Expr| !e.cols().intersects(&own) && !e.calls_volatile();
        if conds.iter().any(is_fixed) {
            let (fixed, others): (Vec<Expr>, Vec<Expr>) = conds.iter().cloned().partition(is_fixed);
            let lowered = self.access(get, &others, demand, choices)?;
            let condition = self.expr(&conjunction(fixed), &[])?;
            return Ok(Some(Lowered { plan: filtered(lowered.plan, condition), ..lowered }));
        }
        // Each scan would plan the subqueries again, and these theirs.
        if choices == 0 || self.frames.len() > 1 {
            return Ok(None);
        }
        let found =
            conds.iter().enumerate().filter_map(|(at, cond)| Some((at, Choice::of(cond, &is_fixed)?)));
        for (at, Choice { test, then, otherwise }) in found.take(4 * CHOICES_MAX) {
            let with = |cond: &Expr| {
                let mut all = [&conds[..at], &conds[at + 1..], cond.conjuncts()].concat();
                all.pop_if(|last| last.as_const().is_some_and(|value| value.as_bool() == Some(true)));
                all
            };
            let sides = [with(&then), with(&otherwise)];
            let mut narrows = [false; 2];
            for (side, narrows) in sides.iter().zip(&mut narrows) {
                *narrows = self.best_search(get, side, demand)?.1.iter().any(|used| used + 1 >= conds.len());
            }
            if narrows == [false; 2] {
                continue;
            }
            let mut side =
                |at: usize| self.access(get, &sides[at], demand, if narrows[at] { 0 } else { choices - 1 });
            let sides = [side(0)?, side(1)?];
            return self.either((get, conds), demand, &test, sides).map(Some);
        }
        self.by_partial_indexes(get, conds, demand, &is_fixed)
    }

    /// Scans of the partial indexes whose predicates some values of the conditions' equalities would imply.
    fn by_partial_indexes(
        &mut self,
        get: &Get,
        conds: &[Expr],
        demand: &Demand,
        is_fixed: &dyn Fn(&Expr) -> bool,
    ) -> Result<Option<Lowered>> {
        let mut all: Option<Lowered> = None;
        for index in get.table.indexes.iter().filter(|index| index.predicate.is_some()).take(CHOICES_MAX) {
            let mut open = partial::predicate(self.snapshot, Row::of(get), index)?;
            open.retain(|part| !implied(Row::of(get), conds, part));
            let test = |part: &Expr| conds.iter().find_map(|cond| test_for(part, cond, is_fixed));
            let tests = open.iter().map(test).collect::<Option<Vec<Expr>>>();
            let Some(tests) = tests.filter(|tests| !tests.is_empty()) else { continue };
            let known = [conds, open.as_slice()].concat();
            if self.cheapest(get, &known, demand)?.index.id == index.id {
                let otherwise = all.map_or_else(|| self.access(get, conds, demand, 0), Ok)?;
                let sides = [self.access(get, &known, demand, 0)?, otherwise];
                all = Some(self.either((get, conds), demand, &conjunction(tests), sides)?);
            }
        }
        Ok(all)
    }

    /// The rows of the first plan if `test` is true, and else those of the second.
    fn either(
        &mut self,
        (get, conds): (&Get, &[Expr]),
        demand: &Demand,
        test: &Expr,
        [then, otherwise]: [Lowered; 2],
    ) -> Result<Lowered> {
        let cols: Vec<ColId> = get.cols.iter().copied().filter(|col| demand.needed.contains(*col)).collect();
        // Where only one side has the order, the other is sorted, so that the first can still stop early.
        let can_sort = demand.must_sort && demand.order.iter().all(|key| cols.contains(&key.col));
        let ordered =
            if can_sort { then.ordered || otherwise.ordered } else { then.ordered && otherwise.ordered };
        let mut side = |lowered: Lowered, negated: bool| -> Result<_> {
            let lowered = if ordered { super::rel::sorted(lowered, &demand.order) } else { lowered };
            let test = Expr::IsBool { input: Box::new(self.expr(test, &[])?), value: true, negated };
            Ok(filtered(arrange(self.cut_if_ordered(lowered, demand)?, &cols)?, test))
        };
        let mut plan = union(side(then, false)?, side(otherwise, true)?, true);
        plan.rows = (self.est.table_rows(&get.table) * self.est.keeps_of(conds, get)).max(1.0);
        Ok(Lowered { plan, cols, ordered })
    }
}

/// If `cond` gives the only column of `wanted` one of some unknown values: the test whether `wanted` holds for them all.
fn test_for(wanted: &Expr, cond: &Expr, is_fixed: &dyn Fn(&Expr) -> bool) -> Option<Expr> {
    match cond {
        Expr::Or(arms) => {
            arms.iter().map(|arm| test_for(wanted, arm, is_fixed)).collect::<Option<_>>().map(conjunction)
        }
        Expr::Call { function, args } if function.def.name == "=" && comparable(&function.arg_types) => {
            let (col, value, own) = (strip_relabel(&args[0]).as_column()?, &args[1], wanted.cols());
            let is_unknown = is_fixed(value) && value.as_const().is_none() && !value.has_subquery();
            // Only comparisons are sure to treat equal values alike.
            (is_unknown && own.iter().eq([col]) && is_leakproof(wanted, &|_| false)).then(|| {
                let mut test = wanted.clone();
                test.substitute(&[(col, value.clone())].into());
                test
            })
        }
        _ => None,
    }
}
