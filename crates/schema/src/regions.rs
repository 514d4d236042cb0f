//! Checks of the regions that databases and placements name against nodes and rows, and the homes of new storage.

use std::collections::BTreeSet;

use meridian_catalog::{
    CatalogCache, CatalogChange, CatalogSnapshot, DatabaseId, Draft, NewStorage, Object, ObjectId, Placement,
    Regions, TableDesc, TableId,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{Statement, sql_error};
use meridian_keys::{self as keys, regional};
use meridian_kv_api::{Locking, ScanRequest};

use crate::DdlServices;

/// The voters of a shard whose policy names no number.
const VOTERS: usize = 3;

fn hint(known: &BTreeSet<&str>) -> String {
    let named = known.iter().filter(|region| !region.is_empty()).copied().collect::<Vec<_>>().join(", ");
    match named.as_str() {
        "" => "Start nodes with --region.".to_owned(),
        _ => format!("Nodes are in: {named}. A node says where it is with --region."),
    }
}

fn no_nodes(region: &str, known: &BTreeSet<&str>) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("region \"{region}\" has no nodes"))
        .with_hint(hint(known))
}

impl DdlServices {
    /// Refuses a placement that the nodes of the cluster can't give.
    pub(crate) async fn check_placement(&self, placement: &Placement) -> Result<()> {
        let nodes = self.cluster.node_regions().await.map_err(sql_error)?;
        let known: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
        if let Some(region) =
            placement.named().find(|region| region.is_empty() || !known.contains(region.as_str()))
        {
            return Err(no_nodes(region, &known));
        }
        let is_named = |region: &&String| placement.regions.iter().flatten().any(|named| named == *region);
        let in_regions = nodes.iter().filter(is_named).count();
        match placement.votes {
            Some((voters, _)) if usize::from(voters) > nodes.len() => {
                let message =
                    format!("{voters} voters need as many nodes, and the cluster has {}", nodes.len());
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Start more nodes first."))
            }
            Some((voters, _)) if placement.regions.is_some() && usize::from(voters) > in_regions => {
                let message =
                    format!("{voters} voters need as many nodes, and their regions have {in_regions}");
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Start more nodes there first, or name more regions."))
            }
            _ => Ok(()),
        }
    }

    /// Refuses regions that no node is in. One that was there before may have lost its nodes since; it counts again where
    /// the database is to survive the loss of a region.
    pub(crate) async fn check_regions(
        &self,
        before: Option<&Regions>,
        after: Option<&Regions>,
    ) -> Result<()> {
        let Some(after) = after else { return Ok(()) };
        let nodes = self.cluster.node_regions().await.map_err(sql_error)?;
        let known: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
        let was_there = |region: &String| before.is_some_and(|before| before.all.contains(region));
        let missing = after.all.iter().find(|region| !known.contains(region.as_str()) && !was_there(region));
        if let Some(region) = missing {
            return Err(no_nodes(region, &known));
        }
        let count =
            |regions: &BTreeSet<String>| regions.iter().filter(|r| known.contains(r.as_str())).count();
        let fewest =
            |regions: &Regions| regions.supers.values().map(count).fold(count(&regions.all), usize::min);
        let (there, needed) = (fewest(after), after.survival.regions_min());
        if there < needed
            && before.is_none_or(|before| before.survival != after.survival || fewest(before) > there)
        {
            let name = after.survival.name();
            let message = format!(
                "the failure of a {name} can't be survived: nodes are in {there} regions of {needed}"
            );
            return Err(
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint(&known))
            );
        }
        for (name, own) in &after.supers {
            let inside = nodes.iter().filter(|region| own.contains(*region)).count();
            if inside < VOTERS.min(nodes.len())
                && before.is_none_or(|before| before.supers.get(name) != Some(own))
            {
                let message = format!(
                    "super region \"{name}\" has {inside} nodes, and its shards need {VOTERS} voters"
                );
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("Start more nodes there first, or give it more regions."));
            }
        }
        Ok(())
    }
}

/// Refuses a placement that would take a table or a database's tables out of their super region.
pub(crate) fn check_residence(
    catalog: &CatalogSnapshot,
    object: ObjectId,
    placement: &Placement,
) -> Result<()> {
    let (regions, home) = match catalog.table(TableId(object.0)) {
        Some(table) if table.lies_by_region() => (catalog.regions_of(table), None),
        Some(table) => {
            let Some(home) = catalog.home_of(table) else { return Ok(()) };
            (catalog.regions_of(table), Some(home))
        }
        None => (catalog.database_by_id(DatabaseId(object.0)).and_then(|d| d.notes.regions.as_ref()), None),
    };
    for (name, own) in regions.into_iter().flat_map(|regions| &regions.supers) {
        let outside = placement.named().find(|region| !own.contains(*region));
        if let Some(region) = outside.filter(|_| home.as_ref().is_none_or(|home| own.contains(home))) {
            let message = format!("rows of super region \"{name}\" can't be placed in region \"{region}\"");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_hint("Name only regions of the super region."));
        }
    }
    Ok(())
}

/// Refuses to drop a region in which rows are at home.
///
/// The locks keep new rows out until the change is in force, and from then on writers refuse the region.
pub(crate) async fn check_vacated(statement: &Statement, database: DatabaseId, region: &str) -> Result<()> {
    let catalog = &statement.catalog;
    let mut occupied = Vec::new();
    for table in catalog.tables().filter(|table| table.partitioning.is_none()) {
        if catalog.schema_by_id(table.schema).is_none_or(|schema| schema.database != database) {
            continue;
        }
        if table.successor.as_ref().is_some_and(|successor| successor.table.lies_by_region()) {
            let message = format!("the rows of table \"{}\" are being rewritten", table.name);
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, message)
                .with_hint("Drop the region when that job has ended: see meridian.jobs."));
        }
        let storage = keys::TableId::new(table.storage.0.into());
        let mut rest =
            table.lies_by_region().then(|| regional::region_span(storage, keys::IndexId::PRIMARY, region));
        while let Some(span) = rest {
            let request = ScanRequest { span, reverse: false, limit: 1, locking: Locking::SHARED };
            let page = statement.wait(statement.txn.scan(request)).await?;
            if !page.rows.is_empty() {
                occupied.push(table.name.as_str());
                break;
            }
            rest = page.resume;
        }
    }
    if occupied.is_empty() {
        return Ok(());
    }
    Err(SqlError::new(
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
        format!("rows are at home in region \"{region}\""),
    )
    .with_detail(format!("They are in: {}.", occupied.join(", ")))
    .with_hint("Delete them, or move them by an UPDATE of their region."))
}

/// The places in which some changes may make storage.
pub(crate) struct Touched {
    tables: Vec<TableId>,
    /// The regions of a database may be others, or it has a change log now.
    is_wide: bool,
}

impl Touched {
    pub(crate) fn of(changes: &[CatalogChange]) -> Touched {
        let mut touched = Touched { tables: Vec::new(), is_wide: false };
        for change in changes {
            match change {
                CatalogChange::CreateTable(table) | CatalogChange::ReplaceTable(table) => {
                    touched.tables.push(table.id)
                }
                CatalogChange::ReplaceDatabase(_) | CatalogChange::CreateObject(Object::Publication(_)) => {
                    touched.is_wide = true;
                }
                _ => {}
            }
        }
        touched
    }

    /// Has the node place that storage beside the transaction whose draft has the changes.
    pub(crate) fn reserve(self, cache: &CatalogCache, draft: &mut Draft) {
        let catalog = draft.catalog().clone();
        let tables: Vec<&TableDesc> =
            self.tables.iter().filter_map(|id| catalog.table(*id)).map(|t| &**t).collect();
        let new = if self.is_wide { NewStorage::All } else { NewStorage::Tables(&tables) };
        if let Some(reservation) = cache.reserve(&catalog, new) {
            draft.keep(reservation);
        }
    }
}
