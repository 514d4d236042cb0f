//! A computed column that can fail is computed where it is read, if a condition guards it there.
//!
//! ```text
//!   SELECT CASE WHEN n > 0 THEN mean END FROM (SELECT n, total / n AS mean FROM t) q
//! ```
//! PostgreSQL puts the expressions of simple views and of virtual columns in the places of their references. Here they
//! are projections, which would compute `mean` for all rows. Lowering drops the column once nothing reads it.

use std::collections::HashMap;

use super::push_down::is_null_on;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel};
use crate::physical::JoinKind;

/// The parts of a column's expression, and the projections that are searched for it. Views over views multiply both.
const PARTS_MAX: usize = 200;

/// Rewrites a tree from its leaves up. Returns `true` if it has a projection.
pub(super) fn defer(rel: &mut Rel) -> bool {
    let mut has_projection = false;
    rel.for_each_input_mut(&mut |input| has_projection |= defer(input));
    let is_reader = matches!(
        rel,
        Rel::Project { .. } | Rel::Aggregate(_) | Rel::Window { .. } | Rel::Filter { .. } | Rel::Join { .. }
    );
    if has_projection && is_reader {
        defer_into(rel);
    }
    has_projection || matches!(rel, Rel::Project { .. })
}

fn defer_into(reader: &mut Rel) {
    let guarded = guarded_reads(reader);
    if guarded.is_empty() {
        return;
    }
    let mut map = HashMap::new();
    reader.for_each_input_mut(&mut |input| {
        for col in guarded.iter() {
            if let Some(e) = definition(input, col, &mut 0).filter(|e| !e.may_speculate()) {
                expose(input, &e.cols());
                map.insert(col, e);
            }
        }
    });
    if !map.is_empty() {
        reader.for_each_own_expr_mut(&mut |e| e.substitute(&map));
    }
}

/// The columns that an operator reads only behind a condition.
fn guarded_reads(rel: &Rel) -> ColSet {
    let (mut guarded, mut unguarded) = (ColSet::new(), ColSet::new());
    let mut note = |e: &Expr, is_guarded: bool| {
        e.for_each_part(is_guarded, &mut |part, is_guarded| {
            let cols = if is_guarded { &mut guarded } else { &mut unguarded };
            match part {
                Expr::Unplanned(_) if is_guarded => part.collect_cols(cols),
                _ => cols.extend(part.as_column()),
            }
        });
    };
    let mut note_call = |args: &[Expr], filter: &Option<Expr>| {
        filter.iter().for_each(|e| note(e, false));
        args.iter().for_each(|e| note(e, filter.is_some()));
    };
    match rel {
        Rel::Aggregate(a) => {
            a.keys.iter().for_each(|(_, key)| note_call(std::slice::from_ref(key), &None));
            for (_, call) in &a.aggs {
                note_call(&call.args, &call.filter);
                note_call(&call.order_args, &call.filter);
            }
        }
        Rel::Window { functions, .. } => {
            functions.iter().for_each(|(_, call)| note_call(&call.args, &call.filter))
        }
        // A column that is only passed on may be unread above, or guarded there.
        Rel::Project { exprs, .. } => {
            exprs.iter().filter(|(_, e)| e.as_column().is_none()).for_each(|(_, e)| note(e, false));
        }
        _ => rel.for_each_own_expr(&mut |e| e.conjuncts().iter().for_each(|cond| note(cond, false))),
    }
    ColSet::from_cols(guarded.iter().filter(|col| !unguarded.contains(*col)))
}

/// The value of an output column over columns that [`expose`] can bring to the top. `None` if it is not computed, or
/// must be computed where it is.
fn definition(rel: &Rel, col: ColId, searched: &mut usize) -> Option<Expr> {
    match rel {
        Rel::Project { input, exprs } => {
            *searched += 1;
            let found = exprs.iter().find(|(own, e)| *own == col && *searched <= PARTS_MAX && e.is_pure());
            let mut e = found?.1.clone();
            let below: HashMap<ColId, Expr> =
                e.cols().iter().filter_map(|col| Some((col, definition(input, col, searched)?))).collect();
            e.substitute(&below);
            let (read, mut parts) = (e.cols(), 0);
            let is_hidden = exprs.iter().any(|(own, e)| read.contains(*own) && e.as_column() != Some(*own));
            let is_large = e.any(&mut |_| {
                parts += 1;
                parts > PARTS_MAX
            });
            (!is_hidden && !is_large && e.as_column() != Some(col)).then_some(e)
        }
        Rel::Filter { input, .. } | Rel::Sort { input, .. } | Rel::Window { input, .. } => {
            definition(input, col, searched)
        }
        Rel::Join { kind, left, right, .. } => {
            // On a side that is padded with NULLs, the expression must be NULL for the padding too.
            let mut of_side = |side: &Rel, is_padded: bool| {
                definition(side, col, searched).filter(|e| !is_padded || is_null_on(e, &side.all_cols()))
            };
            of_side(left, matches!(kind, JoinKind::Right | JoinKind::Full))
                .or_else(|| of_side(right, *kind != JoinKind::Inner))
        }
        _ => None,
    }
}

/// Makes the projections that [`definition`] looks through pass these columns on.
fn expose(rel: &mut Rel, cols: &ColSet) {
    match rel {
        Rel::Project { input, exprs } => {
            expose(input, cols);
            let there = ColSet::from_cols(exprs.iter().map(|(col, _)| *col));
            let is_missing = |(col, _): &(ColId, Expr)| cols.contains(*col) && !there.contains(*col);
            exprs.extend(input.identity().into_iter().filter(is_missing));
        }
        Rel::Filter { .. } | Rel::Sort { .. } | Rel::Window { .. } | Rel::Join { .. } => {
            rel.for_each_input_mut(&mut |input| expose(input, cols));
        }
        _ => {}
    }
}
