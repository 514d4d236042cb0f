//! Conditions that are decided once, before a table is read.
//!
//! `$1 IS NULL OR a = $1` needs an index for some values and none for others. Its plan has both scans, each behind a
//! filter that reads no column, so that one plan serves all values.

use meridian_datum::Result;

use super::{Demand, Lowered, Lowerer, arrange, filtered, union};
use crate::PlanMethod;
use crate::bind::disjunction;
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
            let condition = self.expr(&crate::bind::conjunction(fixed), &[])?;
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
            let cols: Vec<ColId> =
                get.cols.iter().copied().filter(|col| demand.needed.contains(*col)).collect();
            let mut ordered = true;
            let mut side = |at: usize| -> Result<_> {
                let lowered =
                    self.access(get, &sides[at], demand, if narrows[at] { 0 } else { choices - 1 })?;
                ordered &= lowered.ordered;
                let test =
                    Expr::IsBool { input: Box::new(self.expr(&test, &[])?), value: true, negated: at == 1 };
                Ok(filtered(arrange(self.cut_if_ordered(lowered, demand)?, &cols)?, test))
            };
            let (then, otherwise) = (side(0)?, side(1)?);
            return Ok(Some(Lowered { plan: union(then, otherwise, true), cols, ordered }));
        }
        Ok(None)
    }
}
