//! The catalog in the store.
//!
//! Descriptors lie in the system keyspace and are read and written by ordinary transactions, so that they are
//! replicated, locked and time-travelled by the same code as rows:
//!
//! ```text
//!   Descriptor(id)          one descriptor (protobuf, see `codec`)
//!   Name { parent, name }   who bears a name: databases under 0, schemas under their database,
//!                           tables and indexes under their schema
//!   CatalogVersion          counts transactions that changed anything; when the last one takes effect; what the last
//!                           ones have changed, so that nodes read only that
//!   CatalogFence            when the next one shall take effect (docs/decisions/0014)
//!   Statistics { table, column }  what ANALYZE found out; 0 is the table itself
//!   Job(id)                 what a change has still to do (see `job`)
//!   Role(name)              a role (see `role`)
//! ```
//! Invariants: every descriptor that is not dropped has its name record, and every name record its descriptor and its
//! parent; equal versions mean equal contents. All hold because a change takes the exclusive lock of the version first,
//! which makes schema changes serial, and looks at what it takes for granted again under it (`apply`). They are rare, and
//! statements read the catalog from a [`CatalogCache`](crate::CatalogCache).
//!
//! This module does not know of schema leases or of rows: whoever changes a descriptor publishes the version
//! afterwards, and whoever drops a table writes the job that removes its rows.

mod apply;
mod codec;
mod error;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::{DescriptorId, SystemKey, TableId as KeyTableId};
use meridian_kv_api::{
    ChangePosition, ChangesRequest, Cluster, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound,
    ReadOnlyOptions, ScanRequest,
};
use meridian_types::{Key, Span, Timestamp, limits};

use codec::Changes;
pub(crate) use codec::{CodecError, Descriptor, data_type};
pub use error::{CatalogError, ObjectKind};

use crate::descriptor::{DatabaseDesc, SchemaDesc, TableDesc};
use crate::ids::{ColumnId, DatabaseId, FIRST_USER_OID, ObjectId, SchemaId, TableId};
use crate::job::Job;
use crate::notes::Notes;
use crate::object::Object;
use crate::role::{PUBLIC_OWNER, RoleDesc, Roles};
use crate::snapshot::CatalogSnapshot;
use crate::statistics::{self, TableStatistics};
use crate::temporary::FIRST_TEMPORARY_OID;

/// The database that tools insist on; its oid is PostgreSQL's.
pub const POSTGRES_DATABASE: DatabaseId = DatabaseId(5);
/// The database of clients that ask for none.
pub const DEFAULT_DATABASE: DatabaseId = DatabaseId(50);

/// How much is read at once of what has become of the version's record.
const MOMENTS_BYTES: usize = 1 << 20;

/// The owner of what [`CatalogStore::bootstrap`] makes.
const ROOT: &str = "root";
/// What a version that has changed roles lists among the ids of what it has changed: the oid of PostgreSQL's table of them,
/// which no descriptor has.
const ROLES: u32 = 1260;
/// Stands for a column where the rows are counted that were written since a table was analyzed.
const CHANGES: u32 = u32::MAX;
/// The counter of [`Cluster::allocate_id`] that numbers catalog objects.
const COUNTER: &str = "descriptor";

/// One change of the catalog.
#[derive(Clone, PartialEq, Debug)]
pub enum CatalogChange {
    /// A new database.
    CreateDatabase(DatabaseDesc),
    /// The same database under another name or owner.
    ReplaceDatabase(DatabaseDesc),
    /// The database goes; its schemas must be gone or go in the same transaction.
    DropDatabase(DatabaseId),
    /// A new schema.
    CreateSchema(SchemaDesc),
    /// The same schema under another name or owner.
    ReplaceSchema(SchemaDesc),
    /// The schema goes; its tables must be gone or go in the same transaction.
    DropSchema(SchemaId),
    /// A new table with its indexes.
    CreateTable(Box<TableDesc>),
    /// The next version of a table: `version` must be one above the stored one's. Names of the table and its indexes
    /// follow. A descriptor with `dropped_at` gives its names up.
    ReplaceTable(Box<TableDesc>),
    /// A new view, sequence or the like.
    CreateObject(Object),
    /// The same object, changed.
    ReplaceObject(Object),
    /// The object goes.
    DropObject(ObjectId),
    /// Forgets a dropped table, once its rows are gone. No error where it is forgotten already.
    RemoveTable(TableId),
    /// What ANALYZE found out. Columns that it says nothing of keep what is known of them.
    SetStatistics(TableId, TableStatistics),
    /// A job, new or further on.
    SetJob(Box<Job>),
    /// A new role.
    CreateRole(Box<RoleDesc>),
    /// The same role, changed. It keeps its name.
    ReplaceRole(Box<RoleDesc>),
    /// The role of this name goes. Nothing may mention it.
    DropRole(String),
    /// Sets [`CatalogVersion::logs_changes`]. The gate `ChangeLog` must be open.
    BeginChangeLog,
}

/// The stored version of the catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CatalogVersion {
    /// Counts changes.
    pub version: u64,
    /// When it takes effect. Its record is committed before that; transactions below it use what stood at `before`.
    /// Zero, or in the past, for a version that took effect with its commit.
    pub valid_from: Timestamp,
    /// A timestamp at which the version before it stood.
    pub before: Timestamp,
    /// Transactions on published tables write the change log. Once set, it is set in all later versions.
    pub logs_changes: bool,
}

/// What a node has to know to plan: the version, and what is announced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CatalogState {
    /// The version.
    pub stored: CatalogVersion,
    /// The latest activation that was announced. Once it has passed and the version is still another one's, nothing
    /// will come of it.
    pub fence: Option<Timestamp>,
}

/// The catalog in the store. Has no state of its own.
#[derive(Clone, Copy, Debug)]
pub struct CatalogStore;

impl CatalogStore {
    /// The version at the transaction's snapshot; 0 before bootstrap.
    pub async fn version(txn: &dyn KvTxn) -> Result<CatalogVersion, CatalogError> {
        Ok(Self::read_version(txn, Locking::SHARED).await?.0)
    }

    async fn read_version(
        txn: &dyn KvTxn,
        locking: Locking,
    ) -> Result<(CatalogVersion, Changes), CatalogError> {
        let key = SystemKey::CatalogVersion.encode();
        match txn.get(key.clone(), locking).await? {
            None => Ok(Default::default()),
            Some(bytes) => codec::decode_version(&bytes).map_err(|e| corrupt(&key, &e)),
        }
    }

    async fn read_fence(txn: &dyn KvTxn, locking: Locking) -> Result<Option<Timestamp>, CatalogError> {
        let key = SystemKey::CatalogFence.encode();
        let found = txn.get(key.clone(), locking).await?;
        found.map(|bytes| codec::decode_fence(&bytes).map_err(|e| corrupt(&key, &e))).transpose()
    }

    /// The version and the fence at the transaction's snapshot.
    pub async fn state(txn: &dyn KvTxn) -> Result<CatalogState, CatalogError> {
        let fence = Self::read_fence(txn, Locking::SHARED).await?;
        Ok(CatalogState { stored: Self::version(txn).await?, fence })
    }

    /// The moments after one and up to another at which versions begin to count for those who read changes: that of the commit, or
    /// the last one before a version takes effect that was committed earlier. What a version brought with it was committed at its
    /// moment. Versions of the same moment count as one.
    ///
    /// # Errors
    /// The store's.
    pub async fn moments(
        kv: &dyn Kv,
        after: Timestamp,
        until: Timestamp,
    ) -> Result<Vec<Timestamp>, CatalogError> {
        let options = ReadOnlyOptions { bound: ReadBound::At(after), single_operation: true };
        let pending = Self::version(&*kv.begin_read_only(options)).await?.valid_from.prev();
        let mut moments = vec![pending];
        let key = SystemKey::CatalogVersion.encode();
        let (mut place, end) = (ChangePosition::end_of(after), ChangePosition::end_of(until));
        while place < end {
            let span = Span::point(&key);
            let request = ChangesRequest { span, after: place, until, max_bytes: MOMENTS_BYTES };
            let page = kv.changes(request).await?;
            for change in page.changes {
                let Some(value) = change.value else { continue };
                let (stored, _) = codec::decode_version(&value).map_err(|e| corrupt(&key, &e))?;
                moments.push(change.at.max(stored.valid_from.prev()));
            }
            place = page.seen;
        }
        moments.retain(|moment| after < *moment && *moment <= until);
        moments.dedup();
        Ok(moments)
    }

    /// Announces in a read-write transaction that a version shall take effect at `at`. Only one is announced at a time:
    /// `now`, the earliest that it can be, must be beyond the one before.
    ///
    /// # Errors
    /// [`CatalogError::Fenced`] while it is not.
    pub async fn announce(txn: &dyn KvTxn, at: Timestamp, now: Timestamp) -> Result<(), CatalogError> {
        assert!(at > now, "a version can't take effect in the past");
        if let Some(until) = Self::read_fence(txn, Locking::EXCLUSIVE).await?
            && until >= now
        {
            return Err(CatalogError::Fenced { until });
        }
        put(txn, SystemKey::CatalogFence, codec::encode_fence(at)).await
    }

    /// Makes the version that the transaction has written take effect at `at`, which was announced. The caller makes
    /// sure that the transaction commits below. `before` is a moment after the last version took effect.
    ///
    /// # Errors
    /// [`CatalogError::Fenced`] when another activation was announced since.
    pub async fn activate_at(txn: &dyn KvTxn, at: Timestamp, before: Timestamp) -> Result<(), CatalogError> {
        match Self::read_fence(txn, Locking::SHARED).await? {
            Some(fence) if fence == at => {}
            Some(until) => return Err(CatalogError::Fenced { until }),
            None => return Err(CatalogError::Fenced { until: before }),
        }
        let (written, changes) = Self::read_version(txn, Locking::EXCLUSIVE).await?;
        assert!(written.valid_from <= before, "a version is replaced before it took effect");
        let stored = CatalogVersion { valid_from: at, before, ..written };
        put(txn, SystemKey::CatalogVersion, codec::encode_version(stored, &changes)).await
    }

    /// Reads everything. In a read-only transaction the snapshot carries its timestamp, in a read-write one
    /// [`Timestamp::ZERO`], since that has none before its commit.
    pub async fn load(txn: &dyn KvTxn) -> Result<CatalogSnapshot, CatalogError> {
        let CatalogVersion { version, logs_changes, .. } = Self::version(txn).await?;
        let mut descriptors = Vec::new();
        for (key, value) in scan(txn, SystemKey::descriptors()).await? {
            descriptors.push(Descriptor::decode(&value).map_err(|e| corrupt(&key, &e))?);
        }
        let statistics = Self::statistics(txn, SystemKey::all_statistics()).await?;
        let read_at = txn.read_timestamp().unwrap_or(Timestamp::ZERO);
        let snapshot = CatalogSnapshot::of(version, read_at, descriptors).with_statistics(statistics);
        Ok(snapshot.with_change_log(logs_changes).with_roles(Self::roles(txn).await?))
    }

    /// The statistics of the tables in a span. A table's own record comes before those of its columns.
    async fn statistics(
        txn: &dyn KvTxn,
        span: Span,
    ) -> Result<Vec<(TableId, TableStatistics)>, CatalogError> {
        let mut tables: Vec<(TableId, TableStatistics)> = Vec::new();
        for (key, value) in scan(txn, span).await? {
            let Ok(SystemKey::Statistics { table, column }) = SystemKey::decode(key.as_bytes()) else {
                return Err(corrupt(&key, &CodecError::Missing("the table")));
            };
            let id = u32::try_from(table.get())
                .map(TableId)
                .map_err(|_| corrupt(&key, &CodecError::Unknown { field: "table", value: table.get() }))?;
            match tables.last_mut().filter(|(last, _)| *last == id) {
                _ if column.get() == 0 => {
                    let found = statistics::decode_table(&value).map_err(|e| corrupt(&key, &e))?;
                    tables.push((id, found));
                }
                Some((_, known)) if column.get() != CHANGES => {
                    known.put_record(ColumnId(column.get()), value);
                }
                // A table that was dropped by a node that knew of no columns, or that has only changes so far.
                _ => {}
            }
        }
        Ok(tables)
    }

    async fn roles(txn: &dyn KvTxn) -> Result<Roles, CatalogError> {
        let mut roles = Vec::new();
        for (key, row) in scan(txn, SystemKey::all_roles()).await? {
            let Ok(SystemKey::Role(name)) = SystemKey::decode(key.as_bytes()) else {
                return Err(corrupt(&key, &CodecError::Missing("the name of a role")));
            };
            roles.push(RoleDesc::decode_changed(&name, &row).map_err(|e| corrupt(&key, &e))?.0);
        }
        Ok(Roles::new(roles))
    }

    /// The same for a reader that knows an older version: reads only what has changed since, where the store still says what
    /// that is.
    pub async fn load_after(
        txn: &dyn KvTxn,
        known: &CatalogSnapshot,
    ) -> Result<CatalogSnapshot, CatalogError> {
        let (found, changes) = Self::read_version(txn, Locking::SHARED).await?;
        let is_comparable = known.version() > 0 && known.logs_changes() == found.logs_changes;
        let changed = is_comparable.then(|| changes.between(known.version(), found.version)).flatten();
        let Some(changed) = changed else { return Self::load(txn).await };
        let mut next = Vec::with_capacity(changed.len());
        let mut roles = None;
        for id in changed {
            if id == ROLES {
                roles = Some(Self::roles(txn).await?);
                continue;
            }
            let key = descriptor_key(id).encode();
            let descriptor = match txn.get(key.clone(), Locking::SHARED).await? {
                Some(bytes) => Some(Descriptor::decode(&bytes).map_err(|e| corrupt(&key, &e))?),
                None => None,
            };
            let key = statistics_key(TableId(id)).encode();
            let statistics = match &descriptor {
                Some(Descriptor::Table(_)) => txn.get(key.clone(), Locking::SHARED).await?,
                _ => None,
            };
            let statistics = statistics.map(|bytes| statistics::decode_table(&bytes));
            let mut statistics = statistics.transpose().map_err(|e| corrupt(&key, &e))?;
            // Most changes of a table leave its statistics as they are, and these are not read again.
            if let Some(found) = statistics.as_mut().filter(|found| found.has_records())
                && !known.statistics(TableId(id)).is_some_and(|known| found.take_columns(known))
            {
                let span = SystemKey::statistics_of(KeyTableId::new(u64::from(id)));
                *found = Self::statistics(txn, span).await?.pop().map(|(_, all)| all).unwrap_or_default();
            }
            next.push((id, descriptor, statistics.map(Arc::new)));
        }
        let read_at = txn.read_timestamp().unwrap_or(Timestamp::ZERO);
        let snapshot = known.changed(found.version, read_at, next);
        Ok(match roles {
            Some(roles) => snapshot.with_roles(roles),
            None => snapshot,
        })
    }

    /// Makes the databases `defaultdb` and `postgres`, each with the schema `public`. Returns whether there was
    /// anything to do.
    pub async fn bootstrap(txn: &dyn KvTxn) -> Result<bool, CatalogError> {
        if Self::read_version(txn, Locking::EXCLUSIVE).await?.0.version > 0 {
            return Ok(false);
        }
        let mut changes = Vec::new();
        for (id, public, name) in
            [(POSTGRES_DATABASE, SchemaId(51), "postgres"), (DEFAULT_DATABASE, SchemaId(52), "defaultdb")]
        {
            changes.push(CatalogChange::CreateDatabase(DatabaseDesc {
                id,
                name: name.to_owned(),
                owner: ROOT.to_owned(),
                notes: Notes::default(),
            }));
            changes.push(CatalogChange::CreateSchema(SchemaDesc {
                id: public,
                database: id,
                name: "public".to_owned(),
                owner: PUBLIC_OWNER.to_owned(),
                notes: Notes::default(),
            }));
        }
        Self::apply(txn, changes).await?;
        // Clusters from before there were weaker levels have no such row, and give their applications none unasked.
        let weakest = SystemKey::Setting("isolation.weakest".to_owned()).encode();
        txn.write(vec![KvWrite { key: weakest, value: Some(Bytes::from_static(b"read committed")) }]).await?;
        Ok(true)
    }

    /// Buffers the changes in a read-write transaction and returns the version that its commit makes. Several calls in
    /// one transaction count as several changes. The version takes effect with the commit, or together with the one
    /// before it where that is yet to; see [`CatalogStore::activate_at`].
    pub async fn apply(
        txn: &dyn KvTxn,
        changes: impl IntoIterator<Item = CatalogChange>,
    ) -> Result<u64, CatalogError> {
        Ok(Self::apply_planned(txn, None, changes).await?.version)
    }

    /// The same for changes that were planned on a version of the catalog, where it is known; returns what will be stored.
    ///
    /// # Errors
    /// [`CatalogError::Overtaken`] where a later version contradicts them: they are to be planned again, which says what is
    /// wrong, or finds another way.
    pub async fn apply_planned(
        txn: &dyn KvTxn,
        planned_on: Option<u64>,
        changes: impl IntoIterator<Item = CatalogChange>,
    ) -> Result<CatalogVersion, CatalogError> {
        let (mut stored, mut log) = Self::read_version(txn, Locking::EXCLUSIVE).await?;
        let found = stored.version;
        stored.version += 1;
        let changes: Vec<CatalogChange> = changes.into_iter().collect();
        stored.logs_changes |= changes.contains(&CatalogChange::BeginChangeLog);
        let changed = match (apply::apply(txn, stored.version, planned_on, changes).await, planned_on) {
            (Err(error), Some(planned_on)) if found > planned_on && error.contradicts() => {
                return Err(CatalogError::Overtaken { planned_on, found });
            }
            (applied, _) => applied?,
        };
        log.note(stored.version, changed.into_iter().collect());
        put(txn, SystemKey::CatalogVersion, codec::encode_version(stored, &log)).await?;
        Ok(stored)
    }

    /// Adds rows that were written to those since the table was analyzed last. Where these are more than `enough` the count
    /// begins anew, and the caller is the one who analyzes the table.
    pub async fn count_changes(
        txn: &dyn KvTxn,
        table: TableId,
        written: u64,
        enough: u64,
    ) -> Result<bool, CatalogError> {
        let key = column_key(table, CHANGES);
        let known = txn.get(key.encode(), Locking::EXCLUSIVE).await?;
        let known = known.and_then(|bytes| Some(u64::from_be_bytes(bytes.as_ref().try_into().ok()?)));
        let sum = known.unwrap_or_default().saturating_add(written);
        let is_enough = sum > enough;
        let left = if is_enough { 0 } else { sum };
        put(txn, key, Bytes::copy_from_slice(&left.to_be_bytes())).await?;
        Ok(is_enough)
    }

    /// A fresh object identifier for a database, schema, table, index or constraint. The counter may start anywhere;
    /// identifiers start at [`FIRST_USER_OID`] as in PostgreSQL, whose tools take lower ones for built-in objects.
    pub async fn allocate_oid(cluster: &dyn Cluster) -> Result<u32, CatalogError> {
        let n = cluster.allocate_id(COUNTER).await?;
        let oid = u64::from(FIRST_USER_OID).checked_add(n).and_then(|oid| u32::try_from(oid).ok());
        oid.filter(|oid| *oid < FIRST_TEMPORARY_OID).ok_or_else(|| {
            CatalogError::Kv(KvError::Internal { detail: format!("object identifiers are used up at {n}") })
        })
    }
}

fn statistics_key(id: TableId) -> SystemKey {
    column_key(id, 0)
}

fn column_key(id: TableId, column: u32) -> SystemKey {
    let (table, column) = (KeyTableId::new(u64::from(id.0)), meridian_keys::ColumnId::new(column));
    SystemKey::Statistics { table, column }
}

fn descriptor_key(id: u32) -> SystemKey {
    SystemKey::Descriptor(DescriptorId::new(u64::from(id)))
}

async fn put(txn: &dyn KvTxn, key: SystemKey, value: Bytes) -> Result<(), CatalogError> {
    Ok(txn.write(vec![KvWrite { key: key.encode(), value: Some(value) }]).await?)
}

async fn delete(txn: &dyn KvTxn, key: SystemKey) -> Result<(), CatalogError> {
    Ok(txn.write(vec![KvWrite { key: key.encode(), value: None }]).await?)
}

async fn scan(txn: &dyn KvTxn, span: Span) -> Result<Vec<(Key, Bytes)>, CatalogError> {
    let mut rows = Vec::new();
    let mut rest = Some(span);
    while let Some(span) = rest {
        let request =
            ScanRequest { span, reverse: false, limit: limits::SCAN_PAGE_ROWS, locking: Locking::SHARED };
        let page = txn.scan(request).await?;
        rows.extend(page.rows);
        rest = page.resume;
    }
    Ok(rows)
}

fn corrupt(key: &Key, error: &CodecError) -> CatalogError {
    CatalogError::Corrupt {
        key: meridian_keys::Pretty(key.as_bytes()).to_string(),
        detail: error.to_string(),
    }
}
