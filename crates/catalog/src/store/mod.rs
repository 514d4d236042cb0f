//! Reads and writes the stored catalog.
//!
//! Descriptors are in the system keyspace and are accessed by ordinary transactions. So the code that replicates, locks
//! and versions rows does the same for them.
//!
//! ```text
//! Descriptor(id)                one descriptor (protobuf, see `codec`)
//! Name { parent, name }         the id behind a name; the parent is a schema, a database, or 0 for databases
//! CatalogVersion                the version number, its activation time, and the ids that recent versions changed
//! CatalogJournal(version)       the ids and roles that a version changed (see `journal`)
//! DroppedTable { name, table }  when a table was dropped (see `dropped`)
//! CatalogFence                  the announced activation time of the next version (docs/decisions/0014)
//! Statistics { table, column }  results of ANALYZE; column 0 is the table itself
//! Job(id)                       the state of a background job (see `job`)
//! Role(name)                    a role (see `role`)
//! ```
//!
//! # Invariants
//! - Every descriptor that is not dropped has a name record. Every name record has a descriptor and a parent.
//! - Equal versions have equal contents.
//!
//! They hold because a change first locks the version record exclusively, and then checks its preconditions again
//! (`apply`). That serialises the commits of schema changes. An open transaction keeps its changes in a [`Draft`], and
//! locks only its [`Claims`]. Other statements do not wait for these locks, because they read the catalog
//! from a [`CatalogCache`](crate::CatalogCache).
//!
//! The caller must publish a new version to the nodes, and must create the job that deletes a dropped table's rows.

mod analysis;
mod apply;
mod claims;
mod codec;
mod draft;
mod dropped;
mod error;
mod gated;
mod history;
mod holds;
mod journal;
mod prefetch;
mod scope;
mod shifted;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::boxed;
use bytes::Bytes;
use meridian_keys::{DescriptorId, SystemKey, TableId as KeyTableId};
use meridian_kv_api::{
    ChangePosition, ChangesRequest, Cluster, Kv, KvError, KvTxn, KvWrite, Locking, ReadBound,
    ReadOnlyOptions, scan_all,
};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp, Version};

pub use analysis::Analysis;
pub use claims::Claims;
pub(crate) use codec::{Changes, CodecError, Descriptor, data_type};
pub use draft::Draft;
pub use dropped::DroppedTable;
pub use error::{CatalogError, ObjectKind};
pub use history::SchemaChange;
pub(crate) use holds::HoldRecord;
pub use holds::{Hold, Holds, Intent};
pub use prefetch::{Footprint, Prefetched};
pub use scope::AutonomyScope;

use crate::descriptor::{DatabaseDesc, SchemaDesc, TableDesc};
use crate::ids::{ColumnId, DatabaseId, FIRST_USER_OID, ObjectId, SchemaId, TableId};
use crate::job::Job;
use crate::notes::Notes;
use crate::object::Object;
use crate::role::{PUBLIC_OWNER, RoleDesc, Roles};
use crate::snapshot::CatalogSnapshot;
use crate::statistics::{self, TableStatistics};
use crate::temporary::FIRST_TEMPORARY_OID;

/// The database `postgres`, which many tools connect to. It has the same oid as in PostgreSQL.
pub const POSTGRES_DATABASE: DatabaseId = DatabaseId(5);
/// The database `defaultdb`, for clients that name none.
pub const DEFAULT_DATABASE: DatabaseId = DatabaseId(50);

tunable! {
    /// Page size for reading the history of the version record.
    const MOMENTS_BYTES: usize = 1 << 20, small = 64;
}

/// The owner of the databases that [`CatalogStore::bootstrap`] creates.
const ROOT: &str = "root";
/// Stands for all roles in a version's list of changed ids. It is the oid of `pg_authid`, so no descriptor has it.
const ROLES: u32 = 1260;
/// The column number of the statistics key that counts the rows written since the last ANALYZE.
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
    /// Drops a database. Its schemas must be dropped before, or in the same transaction.
    DropDatabase(DatabaseId),
    /// A new schema.
    CreateSchema(SchemaDesc),
    /// The same schema under another name or owner.
    ReplaceSchema(SchemaDesc),
    /// Drops a schema. Its contents must be dropped before, or in the same transaction.
    DropSchema(SchemaId),
    /// A new table with its indexes.
    CreateTable(Box<TableDesc>),
    /// Stores the next version of a table: `version` must be one above the stored one. The name records of the table
    /// and its indexes are updated to match, or deleted if `dropped_at` is set.
    ReplaceTable(Box<TableDesc>),
    /// A new view, sequence or the like.
    CreateObject(Object),
    /// Replaces the descriptor that has the same id.
    ReplaceObject(Object),
    /// Deletes an object's descriptor and frees its name.
    DropObject(ObjectId),
    /// Deletes the descriptor of a dropped table once its rows are gone. Idempotent.
    RemoveTable(TableId),
    /// Stores the results of ANALYZE. Columns that were not analyzed keep their statistics.
    SetStatistics(TableId, TableStatistics),
    /// Creates or updates a job's record.
    SetJob(Box<Job>),
    /// Adds a row to the history of schema changes. The gate `Migrations4` must be open.
    Record(Box<SchemaChange>),
    /// A new role.
    CreateRole(Box<RoleDesc>),
    /// Replaces the role that has the same name.
    ReplaceRole(Box<RoleDesc>),
    /// Drops the role of this name. The caller has checked that nothing refers to it.
    DropRole(String),
    /// Sets [`CatalogVersion::logs_changes`]. The gate `ChangeLog` must be open.
    BeginChangeLog,
    /// Raises [`CatalogVersion::cluster`]. The cluster must have this version.
    Upgrade(Version),
}

/// The stored version of the catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CatalogVersion {
    /// Grows by one with each call of [`CatalogStore::apply`].
    pub version: u64,
    /// The activation time. The version is committed earlier, but transactions below this timestamp still use the
    /// previous one. Zero or in the past if the version took effect with its commit.
    pub valid_from: Timestamp,
    /// A timestamp at which the previous version can be read.
    pub before: Timestamp,
    /// Transactions on published tables write the change log. Once set, it is set in all later versions. It also
    /// records that the cluster has version 3: see [`CatalogSnapshot::has`].
    pub logs_changes: bool,
    /// The cluster's version, from 4 on. It never falls.
    pub cluster: Version,
}

/// The two records that a node reads to renew its schema lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CatalogState {
    /// The newest committed version, which may not be in force yet.
    pub stored: CatalogVersion,
    /// The last announced activation time. If it passes and no version was stored for it, that change has failed.
    pub fence: Option<Timestamp>,
}

/// Operations on the stored catalog. All state is in the caller's transaction.
#[derive(Clone, Copy, Debug)]
pub struct CatalogStore;

impl CatalogStore {
    /// The version at the transaction's snapshot; 0 before bootstrap.
    #[boxed]
    pub async fn version(txn: &dyn KvTxn) -> Result<CatalogVersion, CatalogError> {
        let key = SystemKey::CatalogVersion.encode();
        let Some(bytes) = txn.get(key.clone(), Locking::SHARED).await? else {
            return Ok(CatalogVersion::default());
        };
        codec::decode_version_alone(bytes).map_err(|e| corrupt(&key, &e))
    }

    /// Locks the version record, so that no other change commits before `txn` ends.
    #[boxed]
    pub async fn lock_version(
        txn: &dyn KvTxn,
        wait: meridian_kv_api::LockWait,
    ) -> Result<CatalogVersion, CatalogError> {
        Ok(Self::read_version(txn, Locking { wait, ..Locking::EXCLUSIVE }).await?.0)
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
    #[boxed]
    pub async fn state(txn: &dyn KvTxn) -> Result<CatalogState, CatalogError> {
        let fence = Self::read_fence(txn, Locking::SHARED).await?;
        Ok(CatalogState { stored: Self::version(txn).await?, fence })
    }

    /// The distinct timestamps in `(after, until]` at which a reader of row changes must switch to a new catalog
    /// version.
    ///
    /// That is the version's commit timestamp or, for an announced version, the last timestamp before its activation.
    /// Rows written together with a version are committed at exactly that timestamp.
    ///
    /// # Errors
    /// The store cannot be read, or a version record is corrupt.
    #[boxed]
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
            let request = ChangesRequest::new(span, place, until, MOMENTS_BYTES.get());
            let page = kv.changes(request).await?;
            for change in page.changes {
                let Some(value) = change.value else { continue };
                let stored = codec::decode_version_alone(value).map_err(|e| corrupt(&key, &e))?;
                moments.push(change.at.max(stored.valid_from.prev()));
            }
            place = page.seen;
            if place < end {
                MOMENTS_BYTES.note_crossing();
            }
        }
        moments.retain(|moment| after < *moment && *moment <= until);
        moments.dedup();
        Ok(moments)
    }

    /// Stores the fence: announces that the next version will take effect at `at`. `now` is the earliest bound of the
    /// clock.
    ///
    /// # Errors
    /// [`CatalogError::Fenced`] until the previous fence has passed, because only one can be pending.
    #[boxed]
    pub async fn announce(txn: &dyn KvTxn, at: Timestamp, now: Timestamp) -> Result<(), CatalogError> {
        assert!(at > now, "a version can't take effect in the past");
        if let Some(until) = Self::read_fence(txn, Locking::EXCLUSIVE).await?
            && until >= now
        {
            return Err(CatalogError::Fenced { until });
        }
        put(txn, SystemKey::CatalogFence, codec::encode_fence(at)).await
    }

    /// Sets the activation time of the version that `txn` has written to the announced fence `at`. The caller must
    /// commit below `at`. `before` is a timestamp at which the previous version was in force.
    ///
    /// # Errors
    /// [`CatalogError::Fenced`] if another activation has been announced since.
    #[boxed]
    pub async fn activate_at(txn: &dyn KvTxn, at: Timestamp, before: Timestamp) -> Result<(), CatalogError> {
        match Self::read_fence(txn, Locking::SHARED).await? {
            Some(fence) if fence == at => {}
            Some(until) => return Err(CatalogError::Fenced { until }),
            None => return Err(CatalogError::Fenced { until: before }),
        }
        Self::set_activation(txn, at, before).await
    }

    /// Like [`CatalogStore::activate_at`], for a fence that all nodes have been told while `txn` held the version's lock.
    #[boxed]
    pub async fn set_activation(
        txn: &dyn KvTxn,
        at: Timestamp,
        before: Timestamp,
    ) -> Result<(), CatalogError> {
        let (written, changes) = Self::read_version(txn, Locking::EXCLUSIVE).await?;
        assert!(written.valid_from <= before, "a version is replaced before it took effect");
        if written.cluster >= meridian_types::Gate::Migrations4.version() {
            SchemaChange::set_time(txn, written.version, at).await?;
        }
        let stored = CatalogVersion { valid_from: at, before, ..written };
        put(txn, SystemKey::CatalogVersion, codec::encode_version(stored, &changes)).await
    }

    /// Reads the whole catalog. The snapshot carries the transaction's read timestamp, or [`Timestamp::ZERO`] if it has
    /// none.
    #[boxed]
    pub async fn load(txn: &dyn KvTxn) -> Result<CatalogSnapshot, CatalogError> {
        let (CatalogVersion { version, logs_changes, cluster, .. }, recent) =
            Self::read_version(txn, Locking::SHARED).await?;
        let mut descriptors = Vec::new();
        for (key, value) in scan(txn, SystemKey::descriptors()).await? {
            descriptors.push(Descriptor::decode(&value).map_err(|e| corrupt(&key, &e))?);
        }
        let statistics = Self::statistics(txn, SystemKey::all_statistics()).await?;
        let read_at = txn.read_timestamp().unwrap_or(Timestamp::ZERO);
        let mut snapshot = CatalogSnapshot::of(version, read_at, descriptors).with_statistics(statistics);
        snapshot.recent = Some(Arc::new(recent));
        Ok(snapshot.with_gates(logs_changes, cluster).with_roles(Self::roles(txn).await?))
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
                // Skips the counter of written rows, and column records left by an older release that dropped the
                // table.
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

    /// Creates the databases `defaultdb`, `postgres` and `template1`, each with the schema `public`. Returns `false`
    /// if the catalog already exists.
    #[boxed]
    pub async fn bootstrap(txn: &dyn KvTxn) -> Result<bool, CatalogError> {
        if Self::read_version(txn, Locking::EXCLUSIVE).await?.0.version > 0 {
            return Ok(false);
        }
        let mut changes = Vec::new();
        for (id, public, name) in [
            (POSTGRES_DATABASE, SchemaId(51), "postgres"),
            (DEFAULT_DATABASE, SchemaId(52), "defaultdb"),
            (DatabaseId(53), SchemaId(54), crate::collation::TEMPLATE),
        ] {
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
        // Only new clusters get this setting, so an upgrade never weakens an application's isolation level.
        let weakest = SystemKey::Setting("isolation.weakest".to_owned()).encode();
        txn.write(vec![KvWrite { key: weakest, value: Some(Bytes::from_static(b"read committed")) }]).await?;
        Ok(true)
    }

    /// Writes the changes in `txn` and returns the new version number. Each call adds one version.
    ///
    /// The version takes effect with the commit, or with the previous version if that one is still pending.
    /// [`CatalogStore::activate_at`] sets a later time.
    pub async fn apply(
        txn: &dyn KvTxn,
        changes: impl IntoIterator<Item = CatalogChange>,
    ) -> Result<u64, CatalogError> {
        Ok(Self::apply_planned(txn, None, changes).await?.version)
    }

    /// Like [`CatalogStore::apply`], for changes planned on catalog version `planned_on`. Returns the new version
    /// record.
    ///
    /// # Errors
    /// [`CatalogError::Overtaken`] if a later version conflicts with the changes. The caller plans the statement again,
    /// which either succeeds or gives the proper SQL error.
    pub async fn apply_planned(
        txn: &dyn KvTxn,
        planned_on: Option<u64>,
        changes: impl IntoIterator<Item = CatalogChange>,
    ) -> Result<CatalogVersion, CatalogError> {
        let (mut stored, log) = Self::read_version(txn, Locking::EXCLUSIVE).await?;
        let found = stored.version;
        stored.version += 1;
        let changes: Vec<CatalogChange> = changes.into_iter().collect();
        stored.logs_changes |= changes.contains(&CatalogChange::BeginChangeLog);
        for change in &changes {
            if let CatalogChange::Upgrade(version) = change {
                stored.cluster = stored.cluster.max(*version);
            }
        }
        gated::check(&changes, |gate| match gate {
            meridian_types::Gate::Catalog3 => stored.logs_changes,
            _ => stored.cluster >= gate.version(),
        })?;
        let changed = match (apply::apply(txn, stored.version, planned_on, changes).await, planned_on) {
            (Err(error), Some(planned_on)) if found > planned_on && error.contradicts() => {
                return Err(CatalogError::Overtaken { planned_on, found });
            }
            (applied, _) => applied?,
        };
        changed.store(txn, stored, log).await?;
        Ok(stored)
    }

    /// Takes shared locks on the descriptors of the tables and objects in `used`, so that changes of them wait for `txn`.
    /// Returns `false` if one no longer means what it does in `planned_on`. Lock [`Claims::needing`] first.
    #[boxed]
    pub async fn lock_unchanged(
        txn: &dyn KvTxn,
        planned_on: &CatalogSnapshot,
        used: &[ObjectId],
    ) -> Result<bool, CatalogError> {
        for &id in used {
            let (table, object) = (planned_on.table(TableId(id.0)), planned_on.object(id));
            if table.is_none() && object.is_none() {
                continue;
            }
            let key = descriptor_key(id.0).encode();
            let Some(bytes) = txn.get(key.clone(), Locking::SHARED).await? else { return Ok(false) };
            let (stored, changed) = Descriptor::decode_changed(&bytes).map_err(|e| corrupt(&key, &e))?;
            let is_same = match (stored, table) {
                // A scaffold is undone without claims, so the undo would wait with the version's lock.
                (Descriptor::Table(stored), Some(known)) => {
                    stored.meaning() == known.meaning() && stored.scaffold.is_none()
                }
                _ => changed <= planned_on.version(),
            };
            if !is_same {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A fresh object identifier for a database, schema, table, index or constraint. The counter may start anywhere;
    /// identifiers start at [`FIRST_USER_OID`] as in PostgreSQL, whose tools take lower ones for built-in objects.
    #[boxed]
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
    Ok(scan_all(txn, span, Locking::SHARED).await?)
}

fn corrupt(key: &Key, error: &CodecError) -> CatalogError {
    CatalogError::Corrupt {
        key: meridian_keys::Pretty(key.as_bytes()).to_string(),
        detail: error.to_string(),
    }
}
