//! Estimates that depend on the values of parameters.
//!
//! `status = $1` keeps nearly all rows or hardly any. A plan remembers such conditions, so that a prepared statement can tell in a
//! microsecond whether some values need another plan than those before: they do where they keep ten times more or fewer rows.

use meridian_catalog::{CatalogSnapshot, ColumnStatistics, TableRef};
use meridian_datum::Datum;

use super::guide::Guide;
use super::selectivity::{kept_by, others};
use crate::expr::Expr;
use crate::logical::ColId;
use crate::same::same_expr;

/// With fewer rows one plan is as good as another.
const ROWS_MIN: f64 = 1_000.0;

/// Equality is worth a look where a value is so many times as frequent as one that is not common, or as another common one.
const SKEW: f64 = 4.0;

/// The conditions on one column of a table, some of which have parameters.
#[derive(Clone, Debug)]
pub struct Probe {
    table: TableRef,
    ordinal: usize,
    col: ColId,
    conds: Vec<Expr>,
}

impl Probe {
    /// The power of ten of the rows that are expected with these values; `None` where that can't be told.
    pub fn magnitude(&self, snapshot: &CatalogSnapshot, values: &[Datum]) -> Option<u8> {
        let statistics = snapshot.statistics(self.table.id)?;
        let known = statistics.column(&self.table.columns[self.ordinal])?;
        let part = kept_with(known, statistics.rows, self.col, &self.conds, values)?;
        Some((part * statistics.rows).max(1.0).log10() as u8)
    }
}

fn kept_with(
    known: &ColumnStatistics,
    rows: f64,
    col: ColId,
    conds: &[Expr],
    values: &[Datum],
) -> Option<f64> {
    fn fill(e: &mut Expr, values: &[Datum]) {
        match e {
            Expr::Param { index, ty } if *index < values.len() => {
                *e = Expr::Const(values[*index].clone(), ty.clone())
            }
            _ => e.for_each_child_mut(&mut |child| fill(child, values)),
        }
    }
    let mut conds = conds.to_vec();
    conds.iter_mut().for_each(|c| fill(c, values));
    kept_by(known, rows, col, &conds.iter().collect::<Vec<_>>())
}

impl Guide {
    /// The part of a table's rows that conditions with parameters keep, if their values are known. Notes that it was asked.
    pub(super) fn probe(
        &self,
        (table, ordinal, rows): (&TableRef, usize, f64),
        known: &ColumnStatistics,
        (col, conds): (ColId, &[&Expr]),
    ) -> Option<f64> {
        let conds: Vec<Expr> = conds.iter().map(|c| (*c).clone()).collect();
        let part = kept_with(known, rows, col, &conds, &self.values);
        let is_equality = |c: &Expr| matches!(c, Expr::Call { function, .. } if function.def.name == "=");
        let distinct = known.distinct_of(rows);
        let rare = others(known) / (distinct - known.common.len() as f64).max(1.0);
        let is_skewed = match (known.common.first(), known.common.last()) {
            (Some((_, most)), Some(_)) if distinct > known.common.len() as f64 => *most > SKEW * rare,
            (Some((_, most)), Some((_, least))) => *most > SKEW * least,
            _ => false,
        };
        if rows >= ROWS_MIN
            && (is_skewed || !conds.iter().any(is_equality))
            && let Some(mut probes) = self.probes.as_ref().and_then(|probes| probes.lock().ok())
        {
            let is_it = |p: &Probe| {
                p.col == col
                    && p.conds.len() == conds.len()
                    && p.conds.iter().zip(&conds).all(|(a, b)| same_expr(a, b))
            };
            if !probes.iter().any(is_it) {
                probes.push(Probe { table: table.clone(), ordinal, col, conds });
            }
        }
        part
    }
}
