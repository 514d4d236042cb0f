//! The keys that a base must cover, which depend on the catalog at that very base.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, CatalogStore, CatalogVersion, DatabaseDesc};
use meridian_keys::{DescriptorId, IndexId, SystemKey, TableId, index_span, system_span, table_span};
use meridian_kv_api::{CopyHost, CopySet, Kv, KvError, Locking};
use meridian_node::Horizons;
use meridian_rpc::CopyMessage;
use meridian_tuning::tunable;
use meridian_types::{Span, SpanSet, Timestamp};
use tokio::time::Instant;

use super::Copies;
use crate::records::kv_error;

tunable! {
    /// Versions of the catalog whose layouts are remembered.
    const LAYOUTS_MAX: usize = 8, small = 1;
}

/// The available tables of a database.
pub(super) struct Tables {
    pub(super) database: String,
    spans: Vec<Span>,
}

/// By the ids of databases.
type Layout = Arc<BTreeMap<u64, Tables>>;

/// The layouts of recent catalogs, the newest first.
#[derive(Default)]
pub(super) struct Layouts(VecDeque<(CatalogVersion, Layout)>);

/// The keys of a database's available tables, with their indexes and large values. They begin where policies do.
pub(super) fn available_spans(catalog: &CatalogSnapshot, database: &DatabaseDesc) -> Vec<Span> {
    if database.copies().is_none() {
        return Vec::new();
    }
    let ids = catalog.available_tables(database.id).map(|table| TableId::new(table.storage.0.into()));
    ids.map(|id| Span::new(index_span(id, IndexId::PRIMARY).start, table_span(id).end)).collect()
}

fn layout_of(catalog: &CatalogSnapshot) -> Layout {
    let tables = |database: &Arc<DatabaseDesc>| {
        let spans = available_spans(catalog, database);
        (u64::from(database.id.0), Tables { database: database.name.to_string(), spans })
    };
    Arc::new(catalog.databases().map(tables).collect())
}

impl Copies {
    /// The layout of the catalog that is stored at a timestamp. The local system keys must be complete there.
    pub(super) async fn layout_at(&self, at: Timestamp) -> Result<(Layout, CatalogVersion), KvError> {
        let txn = self.read_at(at);
        let stored = CatalogStore::version(&*txn).await.map_err(kv_error)?;
        let known = self.layouts.lock().0.iter().find(|(version, _)| *version == stored).cloned();
        if let Some((_, layout)) = known {
            return Ok((layout, stored));
        }
        let latest = self.catalog.latest();
        let layout = match latest.version() == stored.version {
            true => layout_of(&latest),
            false => layout_of(&CatalogStore::load(&*txn).await.map_err(kv_error)?),
        };
        let mut layouts = self.layouts.lock();
        layouts.0.push_front((stored, layout.clone()));
        let kept = LAYOUTS_MAX.cap(layouts.0.len());
        layouts.0.truncate(kept);
        Ok((layout, stored))
    }

    /// The keys that a base at `at` covers. A catalog is stored before it is in force, and then both count.
    async fn spans_at(&self, database: u64, at: Timestamp) -> Result<Vec<Span>, KvError> {
        let (layout, stored) = self.layout_at(at).await?;
        let mut layouts = vec![layout];
        if stored.valid_from > at {
            layouts.push(self.layout_at(stored.before.min(at)).await?.0);
        }
        let mut spans = vec![system_span()];
        for tables in layouts.iter().filter_map(|layout| layout.get(&database)) {
            spans.extend_from_slice(&tables.spans);
        }
        Ok(spans)
    }

    /// A newer base than the present one, if the replicas here allow any.
    pub(super) async fn find_base(&self, set: &CopySet) -> Result<Option<Timestamp>, KvError> {
        let Some(complete) = self.store.complete_through(&[system_span()]) else { return Ok(None) };
        // Timestamps may be closed ahead of the clock, but a base lies in the past.
        let mut at = self.node.clock().now().tt.map_or(complete, |now| complete.min(now.earliest()));
        // Before its view began, this site may have ingested versions below closed timestamps.
        let beginning = self.gateway.site().history.last().map(|view| view.beginning);
        let floor = set.base.max(beginning).unwrap_or_default();
        while at > floor {
            let spans = self.spans_at(set.database, at).await?;
            match self.store.complete_through(&spans) {
                None => break,
                Some(complete) if complete < at => at = complete,
                Some(_) if set.base.is_some() => return Ok(Some(at)),
                // A first base must know its database.
                Some(_) => {
                    let list = SystemKey::Copies(DescriptorId::new(set.database)).encode();
                    return Ok(self.read_at(at).get(list, Locking::PLAIN).await?.map(|_| at));
                }
            }
        }
        Ok(None)
    }

    /// Keeps the versions that bases may need. To be called every second.
    pub(crate) fn pin(&self, horizons: &Horizons) {
        self.pins.lock().renew(self, horizons);
    }

    /// The answer to a peer that wants to reach this copy's base.
    pub(super) async fn describe_base(&self, database: u64) -> Option<CopyMessage> {
        let base = self.set_of(database)?.base?;
        let spans = self.spans_at(database, base).await.ok()?;
        Some(CopyMessage::Base { base, slots: self.store.applied_slots(&spans)? })
    }
}

/// The keys whose versions some copy may read, each with the last time that the catalog called it available.
#[derive(Default)]
pub(super) struct Pins {
    version: u64,
    present: Vec<Span>,
    pub(super) seen: BTreeMap<Span, Instant>,
}

impl Pins {
    /// Holds the horizons of these keys `available.max_age` back. An old base still has a table that was dropped.
    fn renew(&mut self, copies: &Copies, horizons: &Horizons) {
        let (catalog, max_age) = (copies.catalog.latest(), copies.settings.available_max_age());
        if std::mem::replace(&mut self.version, catalog.version()) != catalog.version() {
            self.present =
                catalog.databases().flat_map(|database| available_spans(&catalog, database)).collect();
        }
        self.seen.extend(self.present.iter().map(|span| (span.clone(), Instant::now())));
        self.seen.retain(|_, seen| seen.elapsed() <= std::time::Duration::from(max_age));
        let mut keys = SpanSet::default();
        self.seen.keys().for_each(|span| keys.insert(span.clone()));
        if !keys.is_empty() || !copies.databases().is_empty() {
            keys.insert(system_span());
        }
        horizons.pin(keys, max_age);
    }
}
