//! Conditions that are decided once, before a table is read.
//!
//! `$1 IS NULL OR a = $1` needs an index for some values and none for others. Its plan has both scans, each behind a
//! filter that reads no column, so that one plan serves all values. So has that of `state = $1` beside a partial index.

use meridian_datum::Result;

use super::facts::comparable;
use super::partial::{self, Row, implied};
use super::{Demand, Lowered, Lowerer, access_cost, arrange, filtered, union};
use crate::PlanMethod;
use crate::bind::{conjunction, disjunction};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, Rel, is_harmless};
use crate::optimize::{Guide, strip_relabel};
use crate::physical::{JoinKind, Operator};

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

/// Resolves the choices within a condition as the expected values of the parameters do.
struct Expected<'a> {
    guide: &'a Guide,
    /// The conjuncts of the predicates of the table's partial indexes.
    predicates: Vec<Expr>,
    /// The resolved conditions select the same rows for all values that pass these tests.
    tests: Vec<Expr>,
}

impl Expected<'_> {
    fn holds(&self, test: &Expr) -> Option<bool> {
        self.guide.probed_value(test).map(|value| value.expect_bool() == Some(true))
    }

    fn resolved(&mut self, cond: &Expr) -> Expr {
        meridian_datum::tick(64);
        if let Some(Choice { test, then, otherwise }) = Choice::of(cond, &Expr::is_fixed)
            && let Some(holds) = self.holds(&test)
        {
            self.tests.push(Expr::IsBool { input: Box::new(test), value: true, negated: !holds });
            return self.resolved(if holds { &then } else { &otherwise });
        }
        match cond {
            Expr::And(parts) => conjunction(parts.iter().map(|part| self.resolved(part)).collect()),
            Expr::Or(arms) if arms.len() <= 2 * CHOICES_MAX => {
                disjunction(arms.iter().map(|arm| self.resolved(arm)).collect())
            }
            _ => {
                let mut parts = vec![cond.clone()];
                for wanted in &self.predicates {
                    if let Some(test) = test_for(wanted, cond, &Expr::is_fixed)
                        && self.holds(&test) == Some(true)
                    {
                        self.tests.push(test);
                        parts.push(wanted.clone());
                    }
                }
                conjunction(parts)
            }
        }
    }
}

impl Lowerer<'_> {
    /// A join that reads both sides starts only if the fixed conditions below it leave it any rows.
    pub(super) fn unless_empty(&mut self, join: &Rel, lowered: Lowered) -> Result<Lowered> {
        let mut conds = Vec::new();
        if matches!(
            lowered.plan.op,
            Operator::HashJoin(_) | Operator::MergeJoin(_) | Operator::NestedLoopJoin(_)
        ) && self.is_enabled(PlanMethod::OneTimeFilter)
        {
            gather_fixed(join, &mut conds);
        }
        Ok(match self.conjunction(&conds, &[])? {
            Some(condition) => Lowered { plan: filtered(lowered.plan, condition), ..lowered },
            None => lowered,
        })
    }

    /// An OR needs an index for each arm, so the choices in its arms pay only together. The plan has one scan for the
    /// expected outcome of them all, and one for any other.
    pub(super) fn by_expected_arms(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
    ) -> Result<Option<Lowered>> {
        let has_arms = |cond: &Expr| {
            let Expr::Or(arms) = cond else { return false };
            arms.iter().filter(|arm| !arm.cols().is_empty()).nth(1).is_some()
                && cond.any(&mut |e| matches!(e, Expr::Param { .. }))
        };
        if !conds.iter().any(has_arms) || self.frames.len() > 1 || !self.is_enabled(PlanMethod::OneTimeFilter)
        {
            return Ok(None);
        }
        let mut expected = Expected { guide: self.est.guide, predicates: Vec::new(), tests: Vec::new() };
        for index in &get.table.indexes {
            expected.predicates.extend(partial::predicate(self.snapshot, Row::of(get), index)?);
        }
        let resolved = conjunction(conds.iter().map(|cond| expected.resolved(cond)).collect());
        let resolved = &Conjuncts::new(resolved.conjuncts().to_vec());
        if expected.tests.is_empty()
            || 2.0 * access_cost(self.est, get, resolved)? >= access_cost(self.est, get, conds)?
        {
            return Ok(None);
        }
        let sides = [self.bounded(get, resolved, demand)?, self.bounded(get, conds, demand)?];
        self.either((get, conds), demand, &conjunction(expected.tests), sides).map(Some)
    }

    /// `None` if no condition, nor a part of one, is worth deciding before the scan.
    pub(super) fn decided_once(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        choices: usize,
    ) -> Result<Option<Lowered>> {
        if conds.is_empty() {
            return Ok(None);
        }
        let own = ColSet::from_cols(get.cols.iter().copied());
        let is_fixed = |e: &Expr| !e.cols().intersects(&own) && e.may_copy();
        if let Some([fixed, others]) = conds.decided_once(is_fixed) {
            let lowered = self.access(get, &others, demand, choices)?;
            let condition = self.expr(&conjunction(fixed.into_iter().collect()), &[])?;
            return Ok(Some(Lowered { plan: filtered(lowered.plan, condition), ..lowered }));
        }
        // Each scan would plan the subqueries again, and these theirs.
        if choices == 0 || self.frames.len() > 1 {
            return Ok(None);
        }
        let found =
            conds.iter().enumerate().filter_map(|(at, cond)| Some((at, Choice::of(cond, &is_fixed)?)));
        for (at, Choice { test, then, otherwise }) in found.take(4 * CHOICES_MAX) {
            let sides = [then, otherwise].map(|cond| conds.resolving(at, cond.conjuncts()));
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
        conds: &Conjuncts,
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
            let known = conds.assuming(open);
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
        (get, conds): (&Get, &Conjuncts),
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
            (is_unknown && own.iter().eq([col]) && is_harmless(wanted)).then(|| {
                let mut test = wanted.clone();
                test.substitute(&[(col, value.clone())].into());
                test
            })
        }
        _ => None,
    }
}

/// Adds the fixed conditions without which `rel` has no rows.
fn gather_fixed(rel: &Rel, out: &mut Vec<Expr>) {
    match rel {
        Rel::Filter { input, conds } => {
            gather_fixed(input, out);
            out.extend(conds.iter().filter(|cond| cond.is_fixed()).cloned());
        }
        Rel::Project { input, .. } | Rel::Guard { input } => gather_fixed(input, out),
        Rel::Join { kind, left, right, .. } if !matches!(kind, JoinKind::Right | JoinKind::Full) => {
            gather_fixed(left, out);
            if matches!(kind, JoinKind::Inner | JoinKind::Semi) {
                gather_fixed(right, out);
            }
        }
        _ => {}
    }
}
