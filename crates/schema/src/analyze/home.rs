//! Stores the values that ANALYZE has found in the regions of their rows.

use std::collections::BTreeMap;

use meridian_catalog::{Part, TableDesc, TableStatistics};
use meridian_datum::large::StandIn;
use meridian_datum::{Datum, Result};
use meridian_exec::{Statement, sql_error};
use meridian_keys::regional;
use meridian_kv_api::{KvWrite, write_blindly};
use meridian_types::{Gate, Key};

use super::read;
use super::sample::Row;
use crate::DdlServices;

/// For each of the values, the region of a sampled row that has it in a column.
fn regions_having(
    statement: &Statement,
    table: &TableDesc,
    sampled: &[Row],
    ordinal: usize,
    values: &[Datum],
) -> Result<Option<Vec<String>>> {
    let mut regions: BTreeMap<&Datum, Option<String>> = values.iter().map(|value| (value, None)).collect();
    let column = read(statement, table, &[ordinal], sampled)?;
    for (row, own) in sampled.iter().zip(&column).filter(|(_, own)| StandIn::of(&own[0]).is_none()) {
        if let Some(region) = regions.get_mut(&own[0]).filter(|region| region.is_none()) {
            *region = regional::split(&Key::copy_from(&row.key)).ok().map(|(region, _)| region);
        }
    }
    Ok(values.iter().map(|value| regions[value].clone()).collect())
}

impl DdlServices {
    /// Takes the values out of a table's statistics, unless its rows may lie anywhere. Returns their writes.
    pub(super) fn withhold_values(
        &self,
        statement: &Statement,
        table: &TableDesc,
        sampled: &[Row],
        found: &mut TableStatistics,
    ) -> Result<Vec<KvWrite>> {
        let catalog = &statement.catalog;
        let is_kept = self.kv.geography().spans_regions() && catalog.has(Gate::Regions4);
        // A placement may have taken the rows from the home of their locality.
        let placement = catalog.placement_of(table, Part::Whole);
        let home = catalog.home_of(table).map(|home| match (placement.leader, placement.regions) {
            (Some(leader), _) => leader,
            (None, Some(regions)) if !regions.contains(&home) => regions.into_iter().next().unwrap_or(home),
            _ => home,
        });
        let has_home = home.is_some() || (table.lies_by_region() && catalog.regions_of(table).is_some());
        let Some(schema) = catalog.schema_by_id(table.schema).filter(|_| is_kept && has_home) else {
            return Ok(Vec::new());
        };
        let mut locate = |ordinal: usize, values: &[Datum]| match &home {
            Some(home) => Ok(Some(vec![home.clone(); values.len()])),
            None => regions_having(statement, table, sampled, ordinal, values),
        };
        found.withhold_values(schema.database, table, self.timestamp()?.as_nanos(), &mut locate)
    }

    /// Commits those writes. That precedes the catalog's change, so that nodes find the values that it names.
    pub(super) async fn store_values(&self, writes: Vec<KvWrite>) -> Result<()> {
        self.cancel.guard(write_blindly(&*self.kv, &writes)).await?.map_err(sql_error)
    }
}
