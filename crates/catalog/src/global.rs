//! What a gateway may leave to the replicas and the catalog in its own region (docs/decisions/0132).

use meridian_types::Gate;

use crate::{CatalogSnapshot, ForeignKeyDesc, Locality, TableDesc, TableRef};

impl CatalogSnapshot {
    /// True if a new child may take no lock on its GLOBAL parent, because the region's replica votes instead.
    pub fn is_checked_by_vote(&self, child: &TableDesc, key: &ForeignKeyDesc) -> bool {
        let is_read_abroad = |parent: &TableRef| {
            self.regions_of(parent).is_some_and(|regions| regions.all.len() > 1)
                && self.locality_of(parent) == Locality::Global
        };
        !key.has_period
            && self.table(key.parent).is_some_and(is_read_abroad)
            && self.has(Gate::Regions4)
            && self.locality_of(child) != Locality::Global
    }

    /// The foreign keys to a table whose children take no lock on its rows. To keep those children away, a transaction
    /// must lock the spans where they would lie.
    pub fn keys_checked_by_vote(&self, table: &TableDesc) -> Vec<(&TableRef, &ForeignKeyDesc)> {
        if self.regions_of(table).is_none() {
            return Vec::new();
        }
        let mut keys = self.keys_to_rows(table);
        keys.retain(|(child, key)| child.partitioning.is_none() && self.is_checked_by_vote(child, key));
        keys
    }

    /// True if logins trust the leased catalog. New roles and new passwords are then fenced changes.
    pub fn serves_logins(&self) -> bool {
        self.has(Gate::Regions4) && self.has_regional_database()
    }

    pub fn has_regional_database(&self) -> bool {
        self.regional_databases().next().is_some()
    }
}
