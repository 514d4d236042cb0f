//! The committed side's records: which writes are decided, and their conflicts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_available::{Dot, Origin, VersionVector};
use meridian_catalog::{CatalogSnapshot, DatabaseId};
use meridian_datum::{EvalContext, Result, SqlError, SqlState};
use meridian_exec::available::{CONFLICTS_KEPT, Conflict, Reconciler};
use meridian_exec::{Deferred, Environment, MemoryAccount, Statement, sql_error};
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Kv, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest, write_blindly};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp};

use crate::node::Services;
use crate::unattended::write_placeholder;

const TRIM_EVERY: Duration = Duration::from_secs(3600);
tunable! {
    /// The conflicts that one step of trimming reads.
    const PAGE_ROWS: usize = 256, small = 1;
}

pub(super) fn descriptor(database: DatabaseId) -> DescriptorId {
    DescriptorId::new(database.0.into())
}

pub(super) fn strong_read(kv: &dyn Kv) -> Box<dyn KvTxn> {
    kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false })
}

impl Services {
    /// A reconciler for a database's writes under this catalog. `txn` is kept, but not used.
    pub(crate) fn reconciler(
        self: &Arc<Self>,
        catalog: Arc<CatalogSnapshot>,
        database: DatabaseId,
        txn: Arc<dyn KvTxn>,
    ) -> Result<Reconciler> {
        let gone = || SqlError::new(SqlState::INVALID_CATALOG_NAME, "the database was dropped");
        let name = catalog.database_by_id(database).ok_or_else(gone)?.name.to_string();
        let (services, shared) = (self.services_in(&name)?, self.clone());
        #[cfg(any(test, feature = "planted-bugs"))]
        if super::committer::PLANTED.get() == Some(super::committer::Bug::SkipsConstraints) {
            services.session.restore_setting("session_replication_role", Some("replica"))?;
        }
        let environment = Environment {
            txn,
            kv: services.kv,
            cluster: services.cluster,
            catalog,
            session: services.session,
            cancel: services.cancel,
            memory: MemoryAccount::new(services.memory),
            eval: EvalContext::default(),
            params: Vec::new(),
            deferred: Deferred::default(),
        };
        let new_session = Box::new(move || Ok(shared.services_in(&name)?.session));
        Ok(Reconciler::new(Statement::new(Arc::new(write_placeholder()), environment), new_session))
    }

    /// Removes old conflicts, also those of dropped databases. Never returns.
    pub async fn keep_conflicts(self: Arc<Self>) {
        let kv = &*self.kv;
        loop {
            tokio::time::sleep(TRIM_EVERY).await;
            let Ok(now) = kv.trusted_time() else { continue };
            if let Err(error) = trim_conflicts(kv, now.saturating_sub(CONFLICTS_KEPT)).await {
                tracing::debug!(%error, "old conflicts could not be removed");
            }
        }
    }
}

/// The writes that are committed or rejected.
pub(super) async fn applied(txn: &dyn KvTxn, database: DatabaseId) -> Result<VersionVector> {
    read_applied(txn, database, Locking::PLAIN).await
}

pub(super) async fn read_applied(
    txn: &dyn KvTxn,
    database: DatabaseId,
    locking: Locking,
) -> Result<VersionVector> {
    let (mut vector, mut rest) =
        (VersionVector::default(), Some(SystemKey::applied_in(descriptor(database))));
    while let Some(span) = rest {
        let request =
            ScanRequest { span, reverse: false, limit: meridian_types::limits::SCAN_PAGE_ROWS, locking };
        let page = txn.scan(request).await.map_err(sql_error)?;
        for (key, value) in page.rows {
            let (Ok(SystemKey::Applied { origin, .. }), Ok(number)) =
                (SystemKey::decode(key.as_bytes()), <[u8; 8]>::try_from(&value[..]))
            else {
                return Err(SqlError::new(SqlState::DATA_CORRUPTED, "malformed count of applied writes"));
            };
            vector.add(Dot { origin: Origin(origin), number: u64::from_be_bytes(number) });
        }
        rest = page.resume;
    }
    Ok(vector)
}

/// Notes that an origin's writes up to `dot` are decided.
pub(super) fn applied_write(database: DatabaseId, dot: Dot) -> KvWrite {
    let key = SystemKey::Applied { database: descriptor(database), origin: dot.origin.0 }.encode();
    KvWrite { key, value: Some(Bytes::copy_from_slice(&dot.number.to_be_bytes())) }
}

pub(super) fn conflict_key(database: DatabaseId, dot: Dot, part: u32) -> Key {
    SystemKey::Conflict { database: descriptor(database), origin: dot.origin.0, number: dot.number, part }
        .encode()
}

/// The error with which a decided write was rejected, for as long as its conflicts are kept.
pub async fn rejection(txn: &dyn KvTxn, database: DatabaseId, dot: Dot) -> Result<Option<SqlError>> {
    let first = txn.get(conflict_key(database, dot, 0), Locking::PLAIN).await.map_err(sql_error)?;
    Ok(first.map(|bytes| Conflict::from_bytes(&bytes)).transpose()?.and_then(|conflict| conflict.rejection()))
}

/// Each origin's conflicts are in the order of their turns, so a page that ends with a young one ends its origin.
pub async fn trim_conflicts(kv: &dyn Kv, before: Timestamp) -> Result<()> {
    let [first, last] = [0, u32::MAX].map(|id| SystemKey::conflicts_in(descriptor(DatabaseId(id))));
    let mut start = Some(first.start);
    while let Some(from) = start {
        let span = Span::new(from, last.end.clone());
        let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS.get(), locking: Locking::PLAIN };
        let page = strong_read(kv).scan(request).await.map_err(sql_error)?;
        let mut removals = Vec::new();
        start = page.resume.map(|rest| rest.start);
        if start.is_some() {
            PAGE_ROWS.note_crossing();
        }
        for (key, value) in page.rows {
            if Conflict::from_bytes(&value)?.decided < before.as_nanos() {
                removals.push(KvWrite { key, value: None });
            } else if let (Some(_), Ok(SystemKey::Conflict { database, origin, .. })) =
                (&start, SystemKey::decode(key.as_bytes()))
            {
                start = start.max(SystemKey::conflicts_from(database, origin).end);
            }
        }
        write_blindly(kv, &removals).await.map_err(sql_error)?;
    }
    Ok(())
}
