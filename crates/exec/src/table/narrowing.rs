//! The regions that a search of a regional index has to ask (docs/decisions/0133).

use meridian_catalog::{IndexId, TableId};
use meridian_datum::{Datum, Result};
use meridian_plan::{Expr, fixed_columns, listed_values};
use meridian_types::Key;

use super::{Homes, IndexWriter, in_region};
use crate::context::{Ctx, Statement};
use crate::foreign_keys::child_regions;

/// Narrows the regions by the key's values and by the search's other conditions.
pub(crate) struct Narrowing<'a> {
    pub(crate) homes: Homes<'a>,
    index: &'a IndexWriter,
    /// Columns that the conditions set equal to a value, by ordinal.
    named: Vec<(usize, Datum)>,
    /// The regions of `IN (...)`.
    listed: Option<Vec<&'a Datum>>,
}

impl<'a> Narrowing<'a> {
    /// For a search without further conditions.
    pub(crate) fn new(stmt: &'a Statement, index: &'a IndexWriter) -> Self {
        Narrowing { homes: index.homes(stmt), index, named: Vec::new(), listed: None }
    }

    /// For a search whose rows must pass `filter`. `ordinals` are the columns of the filter's row.
    pub(crate) async fn by_filter(
        ctx: Ctx<'a>,
        index: &'a IndexWriter,
        filter: Option<&'a Expr>,
        ordinals: &[usize],
    ) -> Narrowing<'a> {
        let mut narrowing = Narrowing::new(ctx.stmt, index);
        let Some(filter) = filter else { return narrowing };
        let fixed = fixed_columns(filter, &|_| true);
        for (at, value) in fixed {
            // An error is the filter's to report, and only if there is a row.
            if index.tells_region(ordinals[at])
                && let Ok(value) = ctx.constant(value).await
            {
                narrowing.named.push((ordinals[at], value));
            }
        }
        let region = ordinals.iter().position(|ordinal| Some(*ordinal) == index.region_ordinal());
        narrowing.listed = region.and_then(|at| listed_values(filter, at));
        narrowing
    }

    /// The regions that can have entries which begin with `values`, the gateway's first. `named` are the values of further
    /// columns, by ordinal.
    pub(crate) fn regions(&self, values: &[Datum], named: &[(usize, Datum)]) -> Result<Vec<&'a str>> {
        let mut regions = self.index.regions(&self.homes, values, &[&self.named[..], named].concat())?;
        if let Some(listed) = &self.listed {
            regions.retain(|region| listed.iter().any(|value| value.expect_str() == Some(*region)));
        }
        Ok(regions)
    }

    /// The keys, or key prefixes, of `values` in those regions.
    pub(crate) fn places(&self, values: &[Datum], named: &[(usize, Datum)]) -> Result<Vec<Key>> {
        let bare = self.index.bare_key(values)?;
        self.regions(values, named)?.into_iter().map(|region| in_region(&bare, region)).collect()
    }
}

/// Narrows the regions of searches by foreign key to those of their unflagged parents (W-3).
pub(crate) async fn narrow_by_parents(
    stmt: &Statement,
    index: (TableId, IndexId),
    searches: &[&[Datum]],
    regions: &mut [Vec<&str>],
) -> Result<()> {
    if regions.iter().all(|regions| regions.len() <= 1) {
        return Ok(());
    }
    for (regions, only) in regions.iter_mut().zip(child_regions(stmt, index, searches).await?) {
        regions.retain(|region| only.as_deref().is_none_or(|only| only == *region));
    }
    Ok(())
}
