//! Estimates from the most common combinations of values in the columns that CREATE STATISTICS names.

use meridian_datum::EvalContext;

use super::estimate::Estimator;
use super::sample::evaluate;
use super::selectivity::Input;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet};

impl Estimator<'_> {
    /// Takes out conditions on several columns of one statistics object, and returns the part of the rows that they keep.
    /// They are tried on each common combination. For the remaining rows, the columns are estimated apart.
    pub(super) fn take_combined(&self, conds: &mut Vec<&Expr>, input: Input<'_>) -> Option<f64> {
        let (get, _) = conds.iter().find_map(|c| input.origin(c.cols().iter().next()?))?;
        let eval = std::cell::LazyCell::new(EvalContext::default);
        self.snapshot.statistics(get.table.id)?.combinations(&get.table).find_map(|columns| {
            let known = |col: ColId| {
                let (_, ordinal) = input.origin(col).filter(|(of, _)| std::ptr::eq(*of, get))?;
                columns.iter().find(|(own, _)| *own == ordinal).map(|(_, values)| (col, *values))
            };
            let (covered, others): (Vec<&Expr>, Vec<&Expr>) = conds
                .iter()
                .copied()
                .partition(|c| c.may_move() && c.cols().iter().all(|col| known(col).is_some()));
            let mut cols = ColSet::new();
            covered.iter().for_each(|c| c.collect_cols(&mut cols));
            let read: Vec<_> = cols.iter().filter_map(known).collect();
            let [(_, first), _, ..] = read.as_slice() else { return None };
            let (mut kept, mut remaining) = (0.0, 1.0);
            // The part that each condition keeps outside the common combinations. Together they keep no more than that.
            let mut outside: Vec<f64> = covered.iter().map(|c| self.keeps_apart(vec![*c], input)).collect();
            for (at, (_, frequency)) in first.iter().enumerate() {
                let row = read
                    .iter()
                    .map(|(col, values)| Some((*col, &values.get(at)?.0)))
                    .collect::<Option<Vec<_>>>()?;
                let mut holds = true;
                for (c, outside) in covered.iter().zip(&mut outside) {
                    match evaluate(c, &row, &eval)?.expect_bool() {
                        Some(true) => *outside -= frequency,
                        _ => holds = false,
                    }
                }
                kept += if holds { *frequency } else { 0.0 };
                remaining -= frequency;
            }
            *conds = others;
            let rare = outside.into_iter().fold(remaining * self.keeps_apart(covered, input), f64::min);
            Some(kept + rare.max(0.0))
        })
    }
}
