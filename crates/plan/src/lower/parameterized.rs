//! Joins whose inner side runs for each outer row, with the join's conditions pushed down to its indexes.
//!
//! A lookup join needs equalities and a plain table. This one also serves ranges, OR, arrays and inverted indexes, and
//! inner sides with joins, groups or unions. Each run has a fixed cost, so it suits few outer rows.

use meridian_datum::Result;
use meridian_tuning::tunable;

use super::access::sort_cost;
use super::join::{Lookups, equalities};
use super::{Lowered, Lowerer};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{Rel, is_harmless};
use crate::optimize::{Input, cost, restricted, said_by_all_arms};
use crate::physical::JoinKind;

tunable! {
    /// A run must cost less than this part of the whole inner side. Wrong estimates then cannot make the join quadratic.
    const RUN_PART: f64 = 0.25, eager = f64::INFINITY;
}

/// Trying the condition of a nested loop on one pair of rows.
const PAIR: f64 = 0.5;

impl Lowerer<'_> {
    /// `None` unless that costs less than reading the inner side once.
    pub(super) fn parameterized(
        &mut self,
        kind: JoinKind,
        (outer, inner): (&Rel, &Rel),
        on: &[Expr],
        asked: Lookups<'_>,
    ) -> Result<Option<Lowered>> {
        if !matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
            || on.is_empty()
            || !self.is_enabled(PlanMethod::ParameterizedJoin)
            || !inner.reads_table()
            || inner.locks()
        {
            return Ok(None);
        }
        let (all, inner_rows, own) = (self.est.rows(outer), self.est.rows(inner), inner.col_set());
        let runs = asked.of_left.likely.map_or(all, |likely| likely.min(all));
        let is_hashed = !equalities(on, &outer.col_set(), &own).0.is_empty();
        let whole = self.est.cost(inner);
        let mut otherwise =
            whole + if is_hashed { cost::hash(all, inner_rows) } else { all * inner_rows * PAIR };
        // Below a LIMIT, the other joins also read all outer rows. And a run reads nothing if its outer row alone fails a
        // condition.
        let mut reading = 1.0;
        let of_outer = || on.iter().filter(|cond| !cond.cols().intersects(&own));
        if runs < all && of_outer().next().is_some() {
            reading = self.est.keeps(of_outer(), Input::Rels(&[outer]));
            otherwise += self.est.cost(outer) + if asked.of_left.must_sort { sort_cost(all) } else { 0.0 };
        }
        // The keys of a hash join filter the rows below an aggregate, which makes it cheaper than it is estimated.
        let is_filtered = is_hashed && runs >= all && inner.any(&|rel| matches!(rel, Rel::Aggregate(_)));
        let run = if is_filtered { cost::RUN } else { cost::BATCHED_RUN };
        if runs * run >= otherwise || !inner.may_copy() || inner.any(&|rel| matches!(rel, Rel::Work { .. })) {
            return Ok(None);
        }
        let is_open = !inner.hides_rows();
        // Beside an equality, an OR finds nothing more, and its parts on the outer row would spoil the estimates.
        let is_useless = |cond: &Expr| is_hashed && matches!(cond, Expr::Or(_));
        let can_push = |cond: &Expr| cond.is_pure() && !is_useless(cond) && (is_open || is_harmless(cond));
        let (mut pushed, kept): (Vec<Expr>, Vec<Expr>) = on.iter().cloned().partition(can_push);
        // The parts of an OR on the inner row may select a partial index.
        if is_open
            && inner
                .as_table()
                .is_some_and(|(get, _)| get.table.indexes.iter().any(|index| index.predicate.is_some()))
        {
            let plain = kept.iter().filter(|cond| cond.is_pure());
            pushed.extend(plain.filter_map(|cond| said_by_all_arms(cond, &own)));
        }
        let is_probe = !kind.emits_right() && kept.is_empty() && self.is_probe(inner, on);
        let narrowed = restricted(inner.clone(), pushed.into(), &self.est)?;
        let once = if is_probe { cost::SEEK } else { reading * self.est.cost(&narrowed) };
        if RUN_PART.is_exceeded_by(once / whole) || runs * (run + once) >= otherwise {
            return Ok(None);
        }
        let mut lowered =
            self.apply_to(kind, (outer, asked.of_left), &narrowed, &kept, asked.needed.clone(), Vec::new())?;
        lowered.plan.rows = asked.rows;
        Ok(Some(lowered))
    }

    /// `true` if the first entry of an index tells whether an outer row has a match, however many it has.
    fn is_probe(&self, inner: &Rel, on: &[Expr]) -> bool {
        matches!(inner.unguarded(), Rel::Get(_))
            && on.len() == 1
            && self.est.lookup_cost(1.0, inner, on).is_some()
    }
}
