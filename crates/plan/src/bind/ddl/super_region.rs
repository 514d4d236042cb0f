//! Super regions: sets of a database's regions that keep their data among themselves (docs/decisions/0139).

use std::collections::BTreeSet;

use meridian_catalog::{DatabaseDesc, Regions, quote_ident};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Gate;

use super::DdlBinder;
use super::region::not_added;
use crate::parse::{RegionName, SuperChange};

fn not_ready(message: String, hint: &'static str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint)
}

/// Refuses a survival goal that a super region cannot meet by itself.
pub(super) fn check_goal(regions: &Regions) -> Result<()> {
    let needed = regions.survival.regions_min();
    let Some((name, own)) = regions.supers.iter().find(|(_, own)| own.len() < needed) else { return Ok(()) };
    let message = format!(
        "{needed} regions are needed to survive the failure of one, and super region \"{name}\" would have {}",
        own.len()
    );
    Err(not_ready(message, "Give the super region more regions, or choose SURVIVE ZONE FAILURE."))
}

impl DdlBinder<'_> {
    /// The regions of a database after a change of its super region `name`.
    pub(super) fn change_super_region(
        &self,
        database: &DatabaseDesc,
        mut regions: Regions,
        name: &RegionName,
        change: &SuperChange,
    ) -> Result<Regions> {
        if !self.ctx.snapshot.has(Gate::Regions4) {
            let version = Gate::Regions4.version();
            return Err(SqlError::unsupported("SUPER REGION before the upgrade is finalized")
                .with_hint(format!("Upgrade all nodes, then run SET CLUSTER SETTING version = {version}.")));
        }
        let refused = |state: SqlState, what: &str| {
            let message = format!("super region \"{}\" of database \"{}\" {what}", name.name, database.name);
            SqlError::new(state, message).with_position(name.position)
        };
        let values = match (change, regions.supers.remove(&name.name).is_some()) {
            (SuperChange::Add(_), true) => return Err(refused(SqlState::DUPLICATE_OBJECT, "already exists")),
            (SuperChange::Alter(_) | SuperChange::Drop, false) => {
                let hint =
                    format!("SHOW SUPER REGIONS FROM DATABASE {} lists them.", quote_ident(&database.name));
                return Err(refused(SqlState::UNDEFINED_OBJECT, "does not exist").with_hint(hint));
            }
            (SuperChange::Drop, true) => return Ok(regions),
            (SuperChange::Add(values) | SuperChange::Alter(values), _) => values,
        };
        for value in values {
            if !regions.all.contains(&value.name) {
                return Err(not_added(&database.name, &value.name).with_position(value.position));
            }
            if let Some((other, _)) = regions.super_of(&value.name) {
                let message =
                    format!("region \"{}\" belongs to super region \"{other}\" already", value.name);
                return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                    .with_hint("A region can belong to one super region only.")
                    .with_position(value.position));
            }
        }
        let own: BTreeSet<String> = values.iter().map(|value| value.name.clone()).collect();
        self.check_confinable(database, &own)?;
        regions.supers.insert(name.name.clone(), own);
        Ok(regions)
    }

    /// Refuses a super region whose data some table would store outside of it.
    fn check_confinable(&self, database: &DatabaseDesc, own: &BTreeSet<String>) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        for table in snapshot.tables() {
            if snapshot.schema_by_id(table.schema).is_none_or(|schema| schema.database != database.id) {
                continue;
            }
            let is_inside =
                table.lies_by_region() || snapshot.home_of(table).is_some_and(|h| own.contains(&h));
            let parts = table.notes.placements.keys().copied().chain([meridian_catalog::Part::Whole]);
            let mut placements = parts.map(|part| snapshot.placement_of(table, part));
            let (fault, hint) = if table.has_old_row_regions() {
                (
                    "has its indexes in all regions",
                    "Convert it first: ALTER TABLE ... SET LOCALITY REGIONAL BY ROW",
                )
            } else if is_inside && table.is_available() {
                ("has copies in other regions", "Make it an ordinary table, or give it another home.")
            } else if is_inside && placements.any(|said| said.named().any(|region| !own.contains(region))) {
                ("has a placement in other regions", "Change that first: ALTER ... RESET PLACEMENT")
            } else {
                continue;
            };
            return Err(not_ready(format!("table \"{}\" {fault}", table.name), hint));
        }
        Ok(())
    }
}
