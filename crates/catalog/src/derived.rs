//! Keeps what is costly to derive from a snapshot's descriptors, such as the bound expressions of indexes.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;

use meridian_types::ReadMostly;

use crate::snapshot::CatalogReads;

/// The type of a value, the id of its descriptor, and a number within that.
type Key = (TypeId, u32, u32);

/// Values that depend on one snapshot alone. A clone is empty, because snapshots are cloned to be changed.
#[derive(Debug, Default)]
pub struct Derived(ReadMostly<HashMap<Key, (Arc<dyn Any + Send + Sync>, Arc<CatalogReads>)>>);

impl Clone for Derived {
    fn clone(&self) -> Self {
        Derived::default()
    }
}

impl Derived {
    /// The value of type `T` for a part of a descriptor. `make` runs without a lock, so it may ask for other values.
    pub fn get_or_make<T: Any + Send + Sync, E>(
        &self,
        (id, part): (u32, u32),
        make: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let key = (TypeId::of::<T>(), id, part);
        if let Some((known, reads)) = self.0.read().get(&key)
            && let Ok(known) = known.clone().downcast::<T>()
        {
            reads.repeat();
            return Ok(known);
        }
        let (made, reads) = CatalogReads::record(make);
        let reads = Arc::new(reads);
        reads.repeat();
        let made = Arc::new(made?);
        self.0.write().insert(key, (made.clone(), reads));
        Ok(made)
    }
}
