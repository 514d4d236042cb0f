//! Estimates for columns of system tables.

use super::selectivity::Input;
use crate::logical::{ColId, Rel};

impl Input<'_> {
    /// The distinct values of a column that is a copy of a system table's.
    pub(super) fn system_distinct(self, col: ColId) -> Option<f64> {
        match self {
            Input::Table(_) => None,
            Input::Rels(rels) => rels.iter().find_map(|rel| distinct(rel, col)),
        }
    }
}

fn distinct(rel: &Rel, col: ColId) -> Option<f64> {
    match rel {
        Rel::Virtual { table, cols } => Some(table.assumed_distinct(cols.iter().position(|c| *c == col)?)),
        Rel::Filter { input, .. }
        | Rel::Distinct { input }
        | Rel::Sort { input, .. }
        | Rel::Window { input, .. } => distinct(input, col),
        Rel::Project { input, exprs } => {
            distinct(input, exprs.iter().find(|(c, _)| *c == col)?.1.unchanged_column()?)
        }
        Rel::Aggregate(a) => {
            distinct(&a.input, a.keys.iter().find(|(c, _)| *c == col)?.1.unchanged_column()?)
        }
        Rel::Join { left, right, .. } => distinct(left, col).or_else(|| distinct(right, col)),
        _ => None,
    }
}
