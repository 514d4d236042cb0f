//! Indexes whose entries hold sort keys.

use std::borrow::Cow;

use meridian_catalog::IndexDesc;
use meridian_datum::collation::{Collator, is_key};

use crate::collated::{as_key, key, searched};
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts, Get};
use crate::optimize::strip_relabel;
use crate::same::same_expr;

/// `false` if keys of another release's collation stand between a search and the rows.
pub(super) fn is_searchable(get: &Get, index: &IndexDesc) -> bool {
    index.outdated_collator().is_none() && get.table.primary.outdated_collator().is_none()
}

/// The conditions as the spans of an index may use them, in the same places. A sort key that the index holds is its
/// column there, and a comparison in another order is TRUE.
pub(super) fn for_spans<'e>(get: &Get, index: &IndexDesc, conds: &'e Conjuncts) -> Cow<'e, Conjuncts> {
    if !is_searchable(get, index) {
        return Cow::Borrowed(Conjuncts::empty());
    }
    let mut conds = Cow::Borrowed(conds);
    for part in &index.columns {
        if let Some(collator) = part.collator() {
            let col = get.col(get.table.ordinal(part.column));
            conds.to_mut().iter_mut().for_each(|cond| adapt(cond, col, collator));
        }
    }
    conds
}

fn adapt(cond: &mut Expr, col: ColId, collator: Collator) {
    let is_equality = match cond {
        Expr::And(parts) | Expr::Or(parts) => {
            return parts.iter_mut().for_each(|part| adapt(part, col, collator));
        }
        Expr::Call { function, .. } | Expr::AnyAll { function, .. } => function.def.name == "=",
        Expr::InSet { .. } => true,
        _ => return,
    };
    let is_column = |e: &Expr| matches!(strip_relabel(e), Expr::Column { index, .. } if *index == col);
    let mut compares_bytes = false;
    cond.for_each_child_mut(&mut |operand| {
        compares_bytes |= is_column(operand);
        if searched(operand, Some(collator)).is_some_and(is_column) {
            *operand = Expr::column(col, operand.ty());
        }
    });
    if compares_bytes && !(is_equality && collator.is_deterministic()) {
        *cond = Expr::bool(true);
    }
}

/// The inverse of [`for_spans`] for a part of its conditions. Statistics hold texts, and no sort keys.
pub(super) fn restore_keys(get: &Get, index: &IndexDesc, cond: &mut Expr) {
    let Expr::Column { index: col, ty } = cond else {
        return cond.for_each_child_mut(&mut |child| restore_keys(get, index, child));
    };
    let mut parts =
        index.columns.iter().filter_map(|part| Some((get.table.ordinal(part.column), part.collator()?)));
    let own = parts.find(|(ordinal, _)| get.col(*ordinal) == *col);
    if is_key(ty.element().as_ref().unwrap_or(ty))
        && let Some((ordinal, collator)) = own
    {
        *cond = key(&Expr::column(get.col(ordinal), get.table.part_type(ordinal).of_values()), collator);
    }
}

/// The id by which an order names a sort key that an index holds. Such ids follow those of the indexes' `expressions`.
pub(super) fn key_col(get: &Get, expressions: &[(ColId, Expr)], e: &Expr) -> Option<ColId> {
    let (text, collator) = as_key(e)?;
    let is_text = |col: ColId| match expressions.iter().find(|(own, _)| *own == col) {
        Some((_, known)) => same_expr(strip_relabel(known), text),
        None => matches!(text, Expr::Column { index, .. } if *index == col),
    };
    let at =
        get.table.collated_parts().position(|(ordinal, own)| own == collator && is_text(get.col(ordinal)))?;
    get.virtuals.get(get.table.expressions().count() + at).copied()
}

/// The ordinal of the column or expression that an order names, and the collator of that order.
pub(super) fn ordered_part(get: &Get, col: ColId) -> Option<(usize, Option<Collator>)> {
    let ordinal = get.ordinal(col)?;
    match ordinal.checked_sub(get.cols.len() + get.table.expressions().count()) {
        Some(at) => get.table.collated_parts().nth(at).map(|(ordinal, collator)| (ordinal, Some(collator))),
        None => Some((ordinal, None)),
    }
}
