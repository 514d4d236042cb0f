//! Storage that is written before the committed catalog names it (docs/decisions/0131).

use std::fmt::Debug;
use std::sync::{Arc, Weak};

use crate::cache::CatalogCache;
use crate::descriptor::TableDesc;
use crate::snapshot::CatalogSnapshot;

/// While it lives, this node knows the policies of some new storage.
pub type Reservation = Arc<dyn Debug + Send + Sync>;

/// Where a catalog may have storage that the committed one lacks.
#[derive(Clone, Copy, Debug)]
pub enum NewStorage<'a> {
    /// In these tables, which the catalog need not have.
    Tables(&'a [&'a TableDesc]),
    /// Anywhere.
    All,
}

/// The node's service that places new storage.
pub trait StoragePlacer: Send + Sync {
    /// Begins to place the new spans, and returns at once. Their first writes wait. `None` if none of them has a home.
    fn reserve(self: Arc<Self>, catalog: &CatalogSnapshot, new: NewStorage<'_>) -> Option<Reservation>;
}

impl CatalogCache {
    /// Only the first call counts.
    pub fn set_storage_placer(&self, placer: Weak<dyn StoragePlacer>) {
        let _ = self.placer.set(placer);
    }

    /// See [`StoragePlacer::reserve`]. Keep the result until the storage is committed or given up.
    #[must_use]
    pub fn reserve(&self, catalog: &CatalogSnapshot, new: NewStorage<'_>) -> Option<Reservation> {
        self.placer.get()?.upgrade()?.reserve(catalog, new)
    }
}
