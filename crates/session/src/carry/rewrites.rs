//! Finds the rewrites that a transaction is carried over, in the catalog's history (docs/decisions/0118).

use std::sync::Arc;

use meridian_catalog::{CatalogCache, CatalogGuard, CatalogSnapshot, ObjectId, TableDesc, TableId};
use meridian_datum::Result;
use meridian_exec::{Departure, Rewrites, outdated_plan};
use meridian_types::{Duration, Timestamp};

/// The versions of the catalog from a transaction's own to the one in force.
pub(super) struct History<'a> {
    pub(super) cache: &'a CatalogCache,
    /// Includes the transaction's own changes.
    pub(super) old: &'a Arc<CatalogSnapshot>,
    /// A timestamp at which the transaction's version was in force.
    pub(super) old_at: Timestamp,
    pub(super) newest: &'a CatalogGuard,
}

impl History<'_> {
    /// The rewrites of those tables that have moved to another storage.
    ///
    /// # Errors
    /// A conflict if a table has moved without a successor.
    pub(super) async fn rewrites(&self, tables: &[ObjectId]) -> Result<Rewrites> {
        let mut rewrites = Rewrites::new();
        for (from, to) in self.moves(tables) {
            rewrites.insert(to.id, self.departures(from, to).await?);
        }
        Ok(rewrites)
    }

    /// Checks that each primary key of the tables still names the same row.
    ///
    /// # Errors
    /// A conflict if a rewrite may have given a row another key.
    pub(super) async fn check_keys(&self, tables: &[ObjectId]) -> Result<()> {
        for (from, to) in self.moves(tables) {
            let keeps_keys =
                |left: &Departure| left.catalog.table(to.id).is_some_and(|table| table.passes_keys_on());
            // WHERE CURRENT OF cannot name the rows of a materialized view.
            if to.materialized.is_none() && !self.departures(from, to).await?.iter().all(keeps_keys) {
                return Err(outdated_plan());
            }
        }
        Ok(())
    }

    /// The old and the newest version of each table whose rows have moved to another storage.
    fn moves(&self, tables: &[ObjectId]) -> Vec<(&TableDesc, &TableDesc)> {
        let versions = |id: TableId| Some((&**self.old.table(id)?, &**self.newest.snapshot().table(id)?));
        // The transaction's own changes are not in `newest`. A partitioned table has no rows, and so no successor.
        let has_moved = |(from, to): &(&TableDesc, &TableDesc)| {
            from.storage != to.storage && from.version <= to.version && from.partitioning.is_none()
        };
        tables.iter().filter_map(|id| versions(TableId(id.0))).filter(has_moved).collect()
    }

    /// The storages that a table has left between two versions, in their order.
    async fn departures(&self, from: &TableDesc, to: &TableDesc) -> Result<Vec<Departure>> {
        let next_storage = |table: &TableDesc| table.successor.as_ref().map(|next| next.table.storage);
        let (mut departures, mut storage, mut since) = (Vec::new(), to.storage, self.newest.valid_from());
        while storage != from.storage {
            let catalog = if next_storage(from) == Some(storage) {
                since = self.old_at;
                self.old.clone()
            } else {
                since = self.moved_at(to.id, storage, since).await?.prev();
                self.catalog_at(since).await?
            };
            // TRUNCATE and rewrites under a lock have no successor.
            let table = catalog.table(to.id).filter(|table| next_storage(table) == Some(storage));
            storage = table.ok_or_else(outdated_plan)?.storage;
            departures.push(Departure { catalog, at: since });
        }
        departures.reverse();
        Ok(departures)
    }

    /// The activation at which a table got the storage that it has at `high`. The table's own `valid_from` does not tell,
    /// because a block writes its descriptors before it knows its activation.
    async fn moved_at(&self, id: TableId, storage: TableId, mut high: Timestamp) -> Result<Timestamp> {
        let has_storage =
            |catalog: Arc<CatalogSnapshot>| catalog.table(id).is_some_and(|t| t.storage == storage);
        let mut low = self.old_at;
        loop {
            high = self.cache.activation_at(high).await.map_err(|_| outdated_plan())?;
            if high <= low {
                return Err(outdated_plan());
            }
            if !has_storage(self.catalog_at(high.prev()).await?) {
                return Ok(high);
            }
            high = high.prev();
            // A migration may have made hundreds of changes since, and each look may load a catalog.
            let middle = low + Duration::from_nanos(high.since(low).as_nanos() / 2);
            if has_storage(self.catalog_at(middle).await?) {
                high = middle;
            } else {
                low = middle;
            }
        }
    }

    async fn catalog_at(&self, at: Timestamp) -> Result<Arc<CatalogSnapshot>> {
        self.cache.at(at).await.map_err(|_| outdated_plan())
    }
}
