//! The notifier's side in a database with regions: which lane it writes, and how old entries go
//! (docs/decisions/0045).
//!
//! A notifier writes without reading or locking anything, whether or not a session listens. Listeners read the versions
//! of the entries, which stay for `gc.ttl` after the entries are deleted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::notify::Notification;
use meridian_catalog::{CatalogSnapshot, DatabaseId, Locality, ObjectId, Regions, TableDesc, TableId};
use meridian_exec::table::Prefix;
use meridian_keys::home::Home;
use meridian_keys::{Direction, IndexId, KeyBuilder, notifications};
use meridian_kv_api::{
    Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest, write_blindly,
};
use meridian_tuning::tunable;
use meridian_types::{Duration, Gate, NodeId, Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A transaction commits within this time of the one in its entries' keys.
pub(super) const COMMIT_WINDOW: Duration = Duration::from_secs(60);
/// Entries are deleted at this age, when a listener that keeps up no longer looks at their keys.
const KEPT: Duration = Duration::from_secs(150);
tunable! {
    /// So many entries are deleted in one transaction.
    const TRIMMED_AT_ONCE: usize = 1_000, small = 2;
}

/// The notifications of one region of a database.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Lane {
    pub(super) database: DatabaseId,
    pub(super) region: String,
}

/// The regions of a database whose notifications go into lanes.
pub fn regions_with_lanes(catalog: &CatalogSnapshot, database: DatabaseId) -> Option<&Regions> {
    catalog.database_by_id(database)?.notes.regions.as_ref().filter(|_| catalog.has(Gate::Regions4))
}

/// True if the transaction has written rows of the table that are at home in the region.
fn has_written(txn: &dyn KvTxn, catalog: &CatalogSnapshot, table: &TableDesc, region: &str) -> bool {
    let rows = match catalog.locality_of(table) {
        Locality::ByRow => {
            let storage = meridian_keys::TableId::new(table.storage.0.into());
            let mut key = KeyBuilder::index(storage, IndexId::PRIMARY);
            key.push_bytes(region.as_bytes(), Direction::Ascending);
            Some(Span::prefix(&key.finish()))
        }
        Locality::Regional(home) => {
            let home = home.as_ref().or(catalog.regions_of(table).map(|regions| &regions.primary));
            let prefix = Prefix::of(catalog, table, &table.primary).ok();
            prefix.filter(|_| home.is_some_and(|home| home == region)).map(|prefix| prefix.span())
        }
        Locality::Global => None,
    };
    rows.is_some_and(|rows| txn.may_have_written(&rows))
}

impl Lane {
    /// The lane of a notifier; `None` in a database without lanes. `writer` is its transaction, with the objects that
    /// it has used. Payloads often repeat the written rows, so their region comes before the gateway's.
    pub fn choose(
        kv: &dyn Kv,
        catalog: &CatalogSnapshot,
        database: DatabaseId,
        writer: Option<(&dyn KvTxn, &[ObjectId])>,
    ) -> Option<Lane> {
        let regions = regions_with_lanes(catalog, database)?;
        let own = kv.geography().own_region().and_then(|own| regions.all.get(&*own));
        let own = own.unwrap_or(&regions.primary);
        let written = writer.and_then(|(txn, used)| {
            let mut tables: Vec<_> = used.iter().filter_map(|id| catalog.table(TableId(id.0))).collect();
            tables.extend(used.iter().flat_map(|id| catalog.partition_tree(TableId(id.0))));
            tables.retain(|table| !table.id.is_temporary());
            let mut candidates = std::iter::once(own).chain(&regions.all);
            candidates.find(|region| tables.iter().any(|table| has_written(txn, catalog, table, region)))
        });
        Some(Lane { database, region: written.unwrap_or(own).clone() })
    }

    /// The entries whose times lie in a range.
    pub(super) fn during(&self, times: std::ops::Range<Timestamp>) -> Span {
        notifications::during(self.home(), times)
    }

    fn home(&self) -> Home<'_> {
        Home::of_database(self.database.0, &self.region)
    }

    /// Deletes the entries whose times lie before `end`.
    async fn trim(&self, kv: &dyn Kv, end: Timestamp) -> Result<(), KvError> {
        let mut rest = Some(self.during(Timestamp::ZERO..end));
        while let Some(span) = rest {
            let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
            let request =
                ScanRequest { span, reverse: false, limit: TRIMMED_AT_ONCE.get(), locking: Locking::PLAIN };
            let page = kv.begin_read_only(options).scan(request).await?;
            let writes: Vec<KvWrite> =
                page.rows.into_iter().map(|(key, _)| KvWrite { key, value: None }).collect();
            if writes.len() >= TRIMMED_AT_ONCE.get() {
                TRIMMED_AT_ONCE.note_crossing();
            }
            write_blindly(kv, &writes).await?;
            rest = page.resume;
        }
        Ok(())
    }
}

/// Writes a node's notifications into lanes, and trims the lanes that it has written.
pub(super) struct LaneWriter {
    node: NodeId,
    transactions: AtomicU64,
    /// The time of the last entry, for each lane in which this node may have entries.
    written: Mutex<BTreeMap<Lane, Timestamp>>,
    has_written: Notify,
}

impl LaneWriter {
    pub(super) fn new(node: NodeId) -> Self {
        LaneWriter {
            node,
            transactions: AtomicU64::new(0),
            written: Mutex::default(),
            has_written: Notify::new(),
        }
    }

    /// Writes notifications in a transaction that commits next.
    pub(super) async fn append(
        &self,
        kv: &dyn Kv,
        txn: &dyn KvTxn,
        lane: &Lane,
        notifications: Vec<Notification>,
    ) -> Result<(), KvError> {
        let (now, transaction) = (kv.now()?.earliest(), self.transactions.fetch_add(1, Ordering::Relaxed));
        if self.written.lock().insert(lane.clone(), now).is_none() {
            self.has_written.notify_one();
        }
        let mut writes = Vec::with_capacity(notifications.len());
        for (number, notification) in (0..).zip(notifications) {
            let key = notifications::entry(lane.home(), now, self.node, transaction, number);
            writes.push(KvWrite { key, value: Some(notification.to_row()) });
        }
        txn.limit_commit_timestamp(now + COMMIT_WINDOW);
        txn.write(writes).await
    }

    /// Deletes old entries for ever, also those of nodes that have died. No timer runs while all are gone.
    pub(super) async fn trim(&self, kv: &dyn Kv) {
        loop {
            if self.written.lock().is_empty() {
                self.has_written.notified().await;
            }
            tokio::time::sleep(COMMIT_WINDOW.into()).await;
            let Ok(now) = kv.now() else { continue };
            let end = now.earliest().saturating_sub(KEPT);
            let lanes: Vec<Lane> = self.written.lock().keys().cloned().collect();
            for lane in lanes {
                match lane.trim(kv, end).await {
                    Ok(()) => self.written.lock().retain(|known, last| *known != lane || *last >= end),
                    Err(error) => tracing::debug!(%error, "old notifications are deleted later"),
                }
            }
        }
    }
}
