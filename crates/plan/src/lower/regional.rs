//! Paths through REGIONAL BY ROW tables: which of them stay in one region.

use meridian_catalog::{ColumnId, IndexDesc};
use meridian_datum::Result;

use super::Lowerer;
use super::spans::IndexSpans;
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts, Get};
use crate::physical::Spans;
use crate::regional::fixed_columns;

/// The cost of asking all regions. It keeps a small table from being scanned where a few lookups would stay at home.
const ALL_REGIONS: f64 = 500.0;

/// The table's columns that a condition sets equal to a value.
fn fixed_in(get: &Get, cond: &Expr) -> Vec<ColumnId> {
    let fixed = fixed_columns(cond, &|col| get.ordinal(col).is_some());
    fixed.into_iter().filter_map(|(col, _)| Some(get.table.part_id(get.ordinal(col)?))).collect()
}

/// `true` if a condition sets the region's column equal to a value, which [`Lowerer::region_filter`] then has.
pub(super) fn names_region(get: &Get, conds: &Conjuncts) -> bool {
    let locator = get.table.locator_ordinals();
    get.table.row_region.as_ref().is_some_and(|region| {
        conds.iter().any(|cond| {
            fixed_in(get, cond).contains(&region.column)
                && cond.cols().iter().filter_map(|col| get.ordinal(col)).all(|at| locator.contains(&at))
        })
    })
}

impl Lowerer<'_> {
    /// The cost that a path has for leaving its region. Unique keys and foreign keys are looked for at home first.
    pub(super) fn cost_abroad(
        &self,
        get: &Get,
        index: &IndexDesc,
        spans: &IndexSpans,
        conds: &Conjuncts,
    ) -> f64 {
        let table = &get.table;
        if !table.is_regional(index) || self.snapshot.regions_of(table).is_none_or(|r| r.all.len() == 1) {
            return 0.0;
        }
        let fixed: Vec<ColumnId> = conds.iter().flat_map(|cond| fixed_in(get, cond)).collect();
        let follows_key = table.enforced_keys().any(|key| key.columns.contains(&index.columns[0].column));
        let stays = spans.points
            || matches!(spans.spans, Spans::Empty)
            || (follows_key && spans.fixed > 0)
            || table.is_region_known(|id| fixed.contains(&id));
        if stays { 0.0 } else { ALL_REGIONS }
    }

    /// The conditions that name the region, over the columns that lead from an inverted index to its rows.
    pub(super) fn region_filter(&mut self, get: &Get, conds: &Conjuncts) -> Result<Option<Expr>> {
        let Some(region) = &get.table.row_region else { return Ok(None) };
        let cols: Vec<ColId> = get.table.locator_ordinals().into_iter().map(|at| get.col(at)).collect();
        let tells = |id: &ColumnId| *id == region.column || region.inputs.contains(id);
        let names = |cond: &Expr| {
            !matches!(cond, Expr::And(_))
                && fixed_in(get, cond).iter().any(tells)
                && cond.cols().iter().all(|col| get.ordinal(col).is_none() || cols.contains(&col))
        };
        self.conjunction(&conds.copies(names), &cols)
    }
}
