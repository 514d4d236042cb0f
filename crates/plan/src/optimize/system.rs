//! Estimates for columns of system tables.

use meridian_catalog::VirtualSource;
use meridian_datum::Datum;

use super::selectivity::Input;
use crate::expr::Expr;
use crate::logical::{ColId, Rel};

impl Input<'_> {
    /// The distinct values of a column that is a copy of a system table's.
    pub(super) fn system_distinct(self, col: ColId) -> Option<f64> {
        match self {
            Input::Table(_) => None,
            Input::Rels(rels) => rels.iter().find_map(|rel| distinct(rel, col)),
        }
    }

    /// Whether a condition on a table of the catalog may well hold for all of a schema's objects. Taking it for selective
    /// would make joins look up the rows of each object, where hashing them all is several times faster.
    pub(super) fn is_about_all_objects(self, condition: &Expr) -> bool {
        let Input::Rels([Rel::Virtual { table, cols }]) = self else { return false };
        let ordinal = |e: &Expr| cols.iter().position(|col| Some(*col) == e.unchanged_column());
        let is_name = |e: &Expr| ordinal(e).is_some_and(|at| table.tells_objects_apart(at));
        let is_wildcard = |e: &Expr| matches!(e.as_const(), Some(Datum::Text(pattern)) if &**pattern == "%");
        let mut names_objects = |e: &Expr| match e {
            Expr::InSet { input, negated: false, .. } => is_name(input),
            Expr::AnyAll { all: false, left, .. } => is_name(left),
            Expr::Call { function, args } => {
                matches!(function.def.name, "=" | "~~" | "~~*" | "~" | "~*")
                    && args.iter().any(is_name)
                    && !args.iter().any(is_wildcard)
            }
            _ => false,
        };
        table.source == VirtualSource::Catalog
            && (0..cols.len()).any(|at| table.is_key(at))
            && !condition.is_row_independent()
            && !condition.any(&mut names_objects)
    }
}

fn distinct(rel: &Rel, col: ColId) -> Option<f64> {
    match rel {
        Rel::Virtual { table, cols } => Some(table.assumed_distinct(cols.iter().position(|c| *c == col)?)),
        Rel::Filter { input, .. }
        | Rel::Guard { input }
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
