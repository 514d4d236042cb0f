//! `key = (SELECT ...)`: the subquery is run before the table is read, so that its value can bound the scan.
//!
//! The bounds of a scan are values that are known when it begins. An operand with subqueries that does not depend on the
//! table's row is such a value once it stands in a row of its own, which the scan follows as a lateral join does.

use meridian_datum::{DataType, Result};
use meridian_tuning::tunable;

use super::join::output;
use super::lock_rows::unused_col;
use super::{Demand, Lowered, Lowerer, arrange, plan};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, Rel, UnplannedKind};
use crate::physical::{Apply, JoinKind, Operator};

tunable! {
    /// A subquery with more rows is no list of keys.
    const KEYS_MAX: f64 = 1_000.0, eager = f64::INFINITY;
}

/// Conditions with columns in the places of some operands.
pub(super) struct Hoisted {
    pub(super) conds: Conjuncts,
    values: Vec<(ColId, Expr)>,
}

impl Lowerer<'_> {
    /// Takes the operands with subqueries out of the conditions that are `chosen` by position; `None` if there are none.
    pub(super) fn hoist(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        chosen: &dyn Fn(usize) -> bool,
    ) -> Option<Hoisted> {
        if !conds.iter().any(Expr::has_subquery) || !self.is_enabled(PlanMethod::DerivedBounds) {
            return None;
        }
        let first = unused_col(&Rel::Get(Box::new(get.clone())).filter(conds.clone()), &demand.cols());
        let own = ColSet::from_cols(get.cols.iter().copied());
        let (mut conds, mut values) = (conds.clone(), Vec::new());
        for (_, cond) in conds.iter_mut().enumerate().filter(|(at, _)| chosen(*at)) {
            if let Expr::Or(arms) = cond {
                for arm in arms {
                    if let Some(any) = self.in_array(arm, &own) {
                        *arm = any;
                    }
                }
            } else if !cond.may_unnest()
                && let Some(any) = self.in_array(cond, &own)
            {
                *cond = any;
            }
            take_operands(cond, &own, first, &mut values);
        }
        self.hoisted = ColSet::from_cols(values.iter().map(|(col, _)| *col));
        (!values.is_empty()).then_some(Hoisted { conds, values })
    }

    /// `a IN (SELECT ...)` as `a = ANY (ARRAY(SELECT ...))`, where it cannot become a semi join.
    fn in_array(&self, cond: &Expr, own: &ColSet) -> Option<Expr> {
        let Expr::Unplanned(subquery) = cond else { return None };
        let (UnplannedKind::Any, [left], Some(Expr::Call { function, args })) =
            (subquery.kind, subquery.left.as_slice(), &subquery.condition)
        else {
            return None;
        };
        let [Expr::Column { .. }, Expr::Column { ty, .. }] = args.as_slice() else { return None };
        if function.def.name != "="
            || ty.is_array()
            || subquery.rel.free_cols().intersects(own)
            || KEYS_MAX.is_exceeded_by(self.est.rows(&subquery.rel))
        {
            return None;
        }
        let mut keys = subquery.clone();
        (keys.kind, keys.ty, keys.condition) = (UnplannedKind::Array, DataType::array(ty.clone()), None);
        keys.left.clear();
        keys.left_cols.clear();
        let (left, array) = (Box::new(left.clone()), Box::new(Expr::Unplanned(keys)));
        Some(Expr::AnyAll { all: false, function: function.clone(), left, array })
    }

    /// `None` unless a subquery narrows the cheapest way to read the table.
    pub(super) fn after_subqueries(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
    ) -> Result<Option<Lowered>> {
        let Some(all) = self.hoist(get, conds, demand, &|_| true) else { return Ok(None) };
        let (_, used) = self.best_search(get, &all.conds, demand)?;
        let Some(Hoisted { conds, values }) = self.hoist(get, conds, demand, &|at| used.contains(&at)) else {
            return Ok(None);
        };
        let row = Rel::Project { input: Box::new(Rel::single_row()), exprs: values };
        let read = |lowerer: &mut Self| {
            let rows = lowerer.access(get, &conds, demand, 0);
            lowerer.hoisted = ColSet::new();
            rows
        };
        self.after_row(&row, read).map(Some)
    }

    /// Computes a single `row`, and then rows that may read its columns. Only these rows are output.
    pub(super) fn after_row(
        &mut self,
        row: &Rel,
        read: impl FnOnce(&mut Self) -> Result<Lowered>,
    ) -> Result<Lowered> {
        self.frames.push(Vec::new());
        let rows = read(self);
        let frame = self.frames.pop().expect("pushed above");
        let rows = rows?;
        let row = self.rel(row, Demand::columns(ColSet::from_cols(frame.iter().map(|(col, _)| *col))))?;
        let args = self.frame_args(frame, &row.cols)?;
        let (types, cols) = output(JoinKind::Inner, &row, &rows);
        let (count, ordered) = (rows.plan.rows, rows.ordered);
        let apply = Apply {
            kind: JoinKind::Inner,
            left: row.plan,
            right: rows.plan,
            args,
            shared: Vec::new(),
            on: None,
        };
        let both = Lowered { plan: plan(Operator::Apply(Box::new(apply)), types, count), cols, ordered };
        Ok(Lowered { plan: arrange(both, &rows.cols)?, cols: rows.cols, ordered })
    }
}

fn take_operands(cond: &mut Expr, own: &ColSet, first: ColId, values: &mut Vec<(ColId, Expr)>) {
    if !cond.cols().intersects(own) {
        return;
    }
    match cond {
        Expr::And(parts) | Expr::Or(parts) => {
            parts.iter_mut().for_each(|part| take_operands(part, own, first, values))
        }
        Expr::Call { .. } | Expr::AnyAll { .. } => cond.for_each_child_mut(&mut |operand| {
            if operand.has_subquery() && operand.may_hoist(own) {
                let (col, ty) = (first + values.len(), operand.ty());
                values.push((col, std::mem::replace(operand, Expr::column(col, ty))));
            }
        }),
        _ => {}
    }
}
