//! Filters the columns of a cached page where they lie, so that only the passing rows are copied.

use meridian_datum::{Batch, Column, Result};
use meridian_plan::Expr;
use meridian_types::KeyValues;

use super::JoinFilter;
use super::partial::is_self_contained;
use crate::eval::Scope;
use crate::table::IndexReader;

/// The rows of a page that pass the filters. `None` if the page must be decoded, or the filter needs more than its row.
/// The rows have no stand-ins, because columns with large values are not kept.
pub(crate) fn passing_kept(
    scope: Scope<'_>,
    (reader, page): (&IndexReader, &KeyValues),
    joins: &[JoinFilter],
    filter: Option<&Expr>,
) -> Result<Option<Batch>> {
    let Some(kept) = reader.kept_columns(page).filter(|_| filter.is_none_or(is_self_contained)) else {
        return Ok(None);
    };
    let columns: Vec<&Column> = kept.iter().map(|column| &column.values).collect();
    let mut rows = JoinFilter::thinned(joins, &columns, page.len());
    if let Some(filter) = filter.filter(|_| rows.as_ref().is_none_or(|rows| !rows.is_empty())) {
        rows = Some(scope.filter_columns(filter, (columns.as_slice(), page.len()), rows.as_deref())?);
    }
    Ok(Some(match rows.filter(|rows| rows.len() < page.len()) {
        Some(rows) => Batch::new(columns.iter().map(|column| column.gather(&rows)).collect(), rows.len()),
        None => Batch::new(columns.into_iter().cloned().collect(), page.len()),
    }))
}
