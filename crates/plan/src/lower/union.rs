//! `a = 1 OR b = 2`: each arm finds primary keys in an index of its own, and the rows of their union are fetched once.

use meridian_datum::Result;
use meridian_tuning::tunable;

use super::access::{FEW_ROWS, Path, sort_cost};
use super::{Demand, Lowered, Lowerer, union};
use crate::PlanMethod;
use crate::bind::disjunction;
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts, Get, Rel};
use crate::optimize::cost;

tunable! {
    /// The most scans of a union.
    const ARMS_MAX: usize = 32, small = 3;

    /// The most conditions of a table that are tried.
    const TRIED_MAX: usize = 8, small = 2;
}

/// The paths for the arms of one condition.
pub(super) struct IndexUnion<'t> {
    arms: Vec<Path<'t>>,
    /// The conditions that narrow any of them.
    pub(super) used: Vec<usize>,
    pub(super) cost: f64,
}

impl Lowerer<'_> {
    /// The cheapest union, if it beats the `best` single path.
    pub(super) fn index_union<'t>(
        &self,
        get: &'t Get,
        conds: &Conjuncts,
        demand: &Demand,
        best: &Path<'_>,
    ) -> Result<Option<IndexUnion<'t>>> {
        let mut found: Option<IndexUnion<'t>> = None;
        if !FEW_ROWS.is_exceeded_by(best.cost) || !self.is_enabled(PlanMethod::IndexUnion) {
            return Ok(None);
        }
        for at in (0..conds.len()).filter(|at| matches!(conds[*at], Expr::Or(_))).take(TRIED_MAX.get()) {
            let least = found.as_ref().map_or(best.cost, |found| found.cost);
            found = self.union_of(get, (conds, at), demand.must_sort, least)?.or(found);
        }
        Ok(found)
    }

    fn union_of<'t>(
        &self,
        get: &'t Get,
        (conds, at): (&Conjuncts, usize),
        must_sort: bool,
        cost_max: f64,
    ) -> Result<Option<IndexUnion<'t>>> {
        let Some(arms) = grouped_arms(get, &conds[at]) else { return Ok(None) };
        let mut found = IndexUnion { arms: Vec::new(), used: vec![at], cost: 0.0 };
        for arm in arms {
            // The other conditions may fix the first columns of an arm's index.
            let known = conds.in_arm(at, &arm);
            let paths = self.paths(get, &known, &Demand::default())?.into_iter();
            let paths = paths.filter(|path| {
                path.cost < cost::SHUNNED && (!path.used().is_empty() || path.index.predicate.is_some())
            });
            let Some(path) = paths.min_by(|a, b| a.rows.total_cmp(&b.rows)) else { return Ok(None) };
            found.cost += cost::SEEK + path.abroad + path.rows * (1.0 + cost::GROUP + cost::FETCH);
            found.cost += if must_sort { sort_cost(path.rows) } else { 0.0 };
            if found.cost >= cost_max {
                return Ok(None);
            }
            found.used.extend(path.used().iter().filter(|used| **used < conds.len()));
            found.arms.push(path);
        }
        Ok(Some(found))
    }

    /// `None` if the rows must be locked by their scan.
    pub(super) fn read_union(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        found: IndexUnion<'_>,
    ) -> Result<Option<Lowered>> {
        if self.est.guide.walked.contains(&get.table.id) {
            return Ok(None);
        }
        // Only the rows that meet all conditions may be locked.
        if get.for_update {
            return self.lock_above(Rel::Get(Box::new(get.clone())).filter(conds.clone()), demand);
        }
        let mut scans =
            found.arms.into_iter().map(|arm| self.keys_of(get, arm)).collect::<Result<Vec<_>>>()?;
        let last = scans.pop().expect("a union has arms");
        let others = scans.into_iter().reduce(|left, right| union(left, right, true));
        let keys = union(others.expect("a union has two arms"), last, false);
        let rows = (self.est.table_rows(&get.table) * self.est.keeps_of(conds, get)).min(keys.rows).max(1.0);
        self.fetched(get, demand, (keys, false), conds, rows).map(Some)
    }
}

/// The arms of an OR. Where they are many, those over the same columns become one, which a single index may serve.
fn grouped_arms(get: &Get, cond: &Expr) -> Option<Vec<Expr>> {
    let Expr::Or(arms) = cond else { return None };
    let mut groups: Vec<(Vec<ColId>, Vec<&Expr>)> = Vec::new();
    for arm in arms {
        let cols: Vec<ColId> = arm.cols().iter().filter(|col| get.cols.contains(col)).collect();
        match groups.iter().position(|(known, _)| *known == cols && TRIED_MAX.is_exceeded_by(arms.len())) {
            Some(at) => groups[at].1.push(arm),
            None if ARMS_MAX.is_reached_by(groups.len()) => return None,
            None => groups.push((cols, vec![arm])),
        }
    }
    let is_split = groups.len() > 1;
    is_split.then(|| {
        groups.into_iter().map(|(_, arms)| disjunction(arms.into_iter().cloned().collect())).collect()
    })
}
