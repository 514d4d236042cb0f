//! How often this node's statements have read and written each table, since the node started.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_kv_api::{Usage, Use};
use parking_lot::RwLock;

use crate::factory::SessionFactory;

/// By table and index.
#[derive(Debug, Default)]
pub(crate) struct Counts(RwLock<BTreeMap<(u32, u32), [AtomicU64; 5]>>);

impl Counts {
    pub(crate) fn note(&self, table: TableId, index: u32, uses: &[(Use, u64)]) {
        let add = |counts: &[AtomicU64; 5]| {
            for (what, n) in uses {
                counts[*what as usize].fetch_add(*n, Ordering::Relaxed);
            }
        };
        if let Some(counts) = self.0.read().get(&(table.0, index)) {
            return add(counts);
        }
        add(self.0.write().entry((table.0, index)).or_default());
    }

    pub(crate) fn all(&self) -> Vec<Usage> {
        let usage = |(&(table, index), counts): (&(u32, u32), &[AtomicU64; 5])| Usage {
            table,
            index,
            counts: counts.each_ref().map(|count| count.load(Ordering::Relaxed)),
        };
        self.0.read().iter().map(usage).collect()
    }

    /// Forgets the tables that the catalog lacks. Those of open transactions and temporary ones begin anew by that.
    pub(crate) fn keep_those_of(&self, catalog: &CatalogSnapshot) {
        self.0.write().retain(|(table, _), _| catalog.table(TableId(*table)).is_some());
    }
}

impl SessionFactory {
    /// What this node has counted of tables.
    pub fn usage(&self) -> Vec<Usage> {
        self.shared.usage.all()
    }
}
