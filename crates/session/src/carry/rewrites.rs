//! Finds the rewrites that a transaction is carried over, in the catalog's history (docs/decisions/0118).

use std::sync::Arc;

use meridian_catalog::{CatalogCache, CatalogGuard, CatalogSnapshot, ObjectId, TableDesc, TableId, TableRef};
use meridian_datum::Result;
use meridian_exec::{Deferred, Departure, Rewrites, outdated_plan};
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

    /// Tells the transaction's cursors through which storages the rows of these tables have passed.
    ///
    /// # Errors
    /// A conflict if a rewrite may have given a row another key.
    pub(super) async fn keep_keys(&self, tables: &[ObjectId], deferred: &Deferred) -> Result<()> {
        // WHERE CURRENT OF cannot name the rows of a materialized view.
        for (from, to) in self.moves(tables).into_iter().filter(|(_, to)| to.materialized.is_none()) {
            let (mut storage, mut since) = (to.storage, self.newest.valid_from());
            while storage != from.storage {
                let (left, departure) = self.departure_for(to.id, storage, since).await?;
                if !left.passes_keys_on() {
                    return Err(outdated_plan());
                }
                (storage, since) = (left.storage, departure.at);
                deferred.note_kept_keys(storage, departure);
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
        let (mut departures, mut storage, mut since) = (Vec::new(), to.storage, self.newest.valid_from());
        while storage != from.storage {
            if next_storage(from) == Some(storage) {
                departures.push(Departure { catalog: self.old.clone(), at: self.old_at });
                break;
            }
            let (left, departure) = self.departure_for(to.id, storage, since).await?;
            (storage, since) = (left.storage, departure.at);
            departures.push(departure);
        }
        departures.reverse();
        Ok(departures)
    }

    /// The table at the last timestamp before it got the storage that it has at `high`.
    async fn departure_for(
        &self,
        id: TableId,
        storage: TableId,
        high: Timestamp,
    ) -> Result<(TableRef, Departure)> {
        let at = self.moved_at(id, storage, high).await?.prev();
        let catalog = self.catalog_at(at).await?;
        // TRUNCATE and rewrites under a lock have no successor.
        let table = catalog.table(id).filter(|table| next_storage(table) == Some(storage));
        Ok((table.ok_or_else(outdated_plan)?.clone(), Departure { catalog, at }))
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

fn next_storage(table: &TableDesc) -> Option<TableId> {
    table.successor.as_ref().map(|next| next.table.storage)
}
