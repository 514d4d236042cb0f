//! How a node draws from a sequence under one version of the catalog.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogSnapshot, CounterSite, DatabaseId, SequenceDesc};
use meridian_kv_api::Kv;
use meridian_tuning::tunable;
use meridian_types::Gate;

use super::message::Rule;
use super::store::Source;
use crate::planted::{self, Bug};

/// Calls are steady if they follow each other within this time. A lease ends after such a pause.
pub(super) const STEADY: Duration = Duration::from_millis(500);
/// The same where batches cost an order that CACHE 1 asks for: in a region's blocks, and below cluster version 5.
const QUICK: Duration = Duration::from_millis(50);
tunable! {
    /// The least range of a holder. PostgreSQL loses as many values in a crash.
    pub(super) const HELD_MIN: u64 = 32, small = 2;
}

pub(super) struct Terms {
    pub(super) of: Arc<SequenceDesc>,
    pub(super) database: Option<DatabaseId>,
    pub(super) source: Source,
    pub(super) rule: Rule,
    version: u64,
}

impl Terms {
    pub(super) fn new(kv: &dyn Kv, catalog: &CatalogSnapshot, of: &Arc<SequenceDesc>) -> Terms {
        let source = Source::of_sequence(kv, catalog, of);
        let is_ordered = of.asks_for_order()
            && catalog.has(Gate::Sql5)
            && !matches!(source.site, CounterSite::Buckets { .. })
            && !planted::has(Bug::EachNodeHasBatches);
        let SequenceDesc { increment, min, max, cycle, .. } = **of;
        let (first_bucket, end_bucket) = (source.buckets.start, source.buckets.end);
        Terms {
            of: of.clone(),
            database: catalog.schema_by_id(of.head.schema).map(|schema| schema.database),
            source,
            rule: Rule { increment, min, max, cycle, is_ordered, first_bucket, end_bucket },
            version: catalog.version(),
        }
    }

    pub(super) fn are_for(&self, catalog: &CatalogSnapshot, of: &Arc<SequenceDesc>) -> bool {
        self.version == catalog.version() && Arc::ptr_eq(&self.of, of)
    }

    /// The longest pause between steady calls.
    pub(super) fn pause(&self) -> Duration {
        if self.of.asks_for_order() && !self.rule.is_ordered { QUICK } else { STEADY }
    }

    /// The fewest values that steady calls take at once.
    pub(super) fn least_range(&self) -> u64 {
        self.of.cache.unsigned_abs().max(if self.pause() == STEADY { HELD_MIN.get() } else { 2 })
    }
}
