//! Takes a tree of joins apart, so that as many tables as possible can be joined in any order.
//!
//! ```text
//!   (SELECT k, x + 1 AS y FROM a) s JOIN c ON s.k = c.k      a JOIN c, and then y
//!   a LEFT JOIN b ON ... JOIN c ON a.k = c.k                 a JOIN c, and then LEFT JOIN b
//! ```

use std::collections::HashMap;

use super::estimate::Estimator;
use super::push_down::{push_down, rejects_nulls, split};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Rel};
use crate::physical::JoinKind;

/// The inputs and conditions of inner joins.
#[derive(Default)]
pub(super) struct Flat {
    pub(super) inputs: Vec<Rel>,
    pub(super) conds: Conjuncts,
    pub(super) after: After,
}

/// The left joins and computed columns that have moved above the inner joins.
#[derive(Default)]
pub(super) struct After {
    /// The right sides and conditions of left joins, the outermost first.
    left_joins: Vec<(Rel, Vec<Expr>)>,
    computed: Vec<(ColId, Expr)>,
}

impl Flat {
    /// Adds a tree below the top join. A volatile condition stays at its operator, or it would run for each joined row.
    fn add(&mut self, rel: Rel, is_deep: bool) {
        let may_rise = match &rel {
            Rel::Filter { conds, .. } => conds.iter().all(Expr::may_cross_join),
            Rel::Join { on, .. } => on.iter().all(Expr::may_cross_join),
            _ => true,
        };
        if may_rise { self.take_apart(rel, is_deep) } else { self.inputs.push(rel) }
    }

    /// Adds the parts of a tree. `is_deep`: projections and left joins are taken apart too.
    pub(super) fn take_apart(&mut self, rel: Rel, is_deep: bool) {
        match rel {
            Rel::Join { kind, left, right, on, lateral: false }
                if kind == JoinKind::Inner
                    || (kind == JoinKind::Left && is_deep && self.needs_match(&right)) =>
            {
                self.conds.add_join(on.into_iter().flat_map(split).collect());
                self.add(*left, is_deep);
                self.add(*right, is_deep);
            }
            Rel::Join { kind: JoinKind::Left, left, right, on, lateral: false }
                if is_deep && self.can_wait(&right, &on) =>
            {
                self.after.left_joins.push((*right, on));
                self.add(*left, is_deep);
            }
            Rel::Filter { input, conds } if !matches!(*input, Rel::Modify(_)) => {
                self.conds.put_first(conds.into_iter().flat_map(split));
                self.add(*input, is_deep);
            }
            Rel::Project { input, mut exprs } if is_deep && self.can_compute_later(&input, &exprs) => {
                exprs.retain(|(col, e)| e.as_column() != Some(*col));
                let map: HashMap<ColId, Expr> = exprs.iter().cloned().collect();
                let After { left_joins, computed } = &mut self.after;
                let later =
                    left_joins.iter_mut().flat_map(|(_, on)| on).chain(computed.iter_mut().map(|(_, e)| e));
                self.conds.iter_mut().chain(later).for_each(|e| e.substitute(&map));
                computed.extend(exprs);
                self.add(*input, is_deep);
            }
            other => self.inputs.push(other),
        }
    }

    /// `true` if the conditions drop the rows for which a left join finds nothing in `right`.
    fn needs_match(&self, right: &Rel) -> bool {
        let cols = right.col_set();
        right.reads_table() && self.conds.iter().any(|cond| rejects_nulls(cond, &cols))
    }

    fn can_wait(&self, right: &Rel, on: &[Expr]) -> bool {
        let cols = right.col_set();
        right.reads_table()
            && !right.locks()
            && self.conds.iter().chain(on).all(Expr::may_copy)
            && !self.conds.iter().any(|cond| cond.cols().intersects(&cols))
    }

    /// A computed column stays where it is if a join or another computed column reads it: copies would cost more.
    fn can_compute_later(&self, input: &Rel, exprs: &[(ColId, Expr)]) -> bool {
        let is_join = matches!(
            input,
            Rel::Get(_) | Rel::Filter { .. } | Rel::Join { lateral: false, .. } | Rel::Project { .. }
        );
        if !is_join || !input.reads_table() || input.locks() || !input.may_copy() {
            return false;
        }
        let (own, below) = (ColSet::from_cols(exprs.iter().map(|(col, _)| *col)), input.col_set());
        let computed =
            ColSet::from_cols(exprs.iter().filter(|(_, e)| e.as_column().is_none()).map(|(col, _)| *col));
        let conds = || self.conds.iter().chain(self.after.left_joins.iter().flat_map(|(_, on)| on));
        let is_compared = |col: ColId| conds().any(|cond| cond.cols().contains(col));
        let is_movable = |(col, e): &(ColId, Expr)| {
            e.as_column() == Some(*col)
                || !(below.contains(*col)
                    || !e.may_copy()
                    || if e.has_subquery() { is_compared(*col) } else { e.is_slow() })
        };
        exprs.iter().all(is_movable)
            && self
                .conds
                .iter()
                .map(Expr::cols)
                .all(|cols| cols.is_subset(&own) || !cols.intersects(&computed))
            && self.after.computed.iter().all(|(_, e)| !e.cols().intersects(&computed))
    }
}

impl After {
    pub(super) fn apply(mut self, mut rel: Rel, est: &Estimator<'_>) -> Rel {
        for (right, on) in self.left_joins.into_iter().rev() {
            let (left_cols, right_cols) = (rel.col_set(), right.col_set());
            let is_own =
                |cond: &Expr| cond.cols().intersects(&right_cols) && !cond.cols().intersects(&left_cols);
            let (own, on): (Vec<Expr>, Vec<Expr>) = on.into_iter().flat_map(split).partition(is_own);
            let (left, right) = (Box::new(rel), Box::new(push_down(right, Conjuncts::new(own), est)));
            rel = Rel::Join { kind: JoinKind::Left, left, right, on, lateral: false };
        }
        super::scalar::join(rel, self.computed.iter_mut().map(|(_, e)| e), est).extended(self.computed)
    }
}
