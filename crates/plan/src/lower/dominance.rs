//! Rules access paths out without a comparison of their costs.

use meridian_catalog::IndexDesc;

use super::access::{FEW_ROWS, Path};
use super::collated;
use crate::logical::{ColSet, Get, Order};
use crate::optimize::cost;

/// `true` for an index that neither narrows the scan nor orders it, so that it can't beat the `primary` path.
pub(super) fn is_dominated(
    get: &Get,
    index: &IndexDesc,
    primary: &Path<'_>,
    (named, order): (&ColSet, &[Order]),
) -> bool {
    let is_asked = |ordinal: usize| {
        let is_ordered =
            |key: &Order| collated::ordered_part(get, key.col).is_none_or(|(own, _)| own == ordinal);
        named.contains(get.col(ordinal)) || order.iter().any(is_ordered)
    };
    primary.cost < cost::SHUNNED
        && primary.index.buckets == 0
        && get.table.row_region.is_none()
        && index.predicate.is_none()
        && index.expressions.is_empty()
        && !get.table.index_ordinals(index).into_iter().any(is_asked)
}

/// Drops the ordered scans that hope for an early match, if a partial index has the same order and only the matches.
/// The finished jobs of a queue are its first rows, and no statistics tell that.
pub(super) fn prefer_partial(paths: &mut Vec<Path<'_>>) {
    let is_sure = |path: &&Path<'_>| {
        path.index.predicate.is_some()
            && path.order.is_some()
            && path.read <= FEW_ROWS.usual()
            && path.cost < cost::SHUNNED
    };
    let Some(sure) = paths.iter().filter(is_sure).min_by(|a, b| a.cost.total_cmp(&b.cost)) else { return };
    let (narrowing, abroad) = ([sure.used(), sure.spans.consumed.as_slice()].concat(), sure.abroad);
    paths.retain(|path| {
        let hopes = path.index.predicate.is_none() && path.order.is_some() && path.read < path.rows;
        !(hopes && path.abroad >= abroad && path.used().iter().all(|cond| narrowing.contains(cond)))
    });
}
