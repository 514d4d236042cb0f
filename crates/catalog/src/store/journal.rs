//! The journal lists what each version has changed, so that any snapshot is made from a known one (docs/decisions/0183).
//!
//! The version record has the ids of the last few versions too. It serves clusters before version 5, and saves a read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::boxed;
use bytes::Bytes;
use meridian_keys::{SystemKey, TableId as KeyTableId};
use meridian_kv_api::{Kv, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Gate, Key, Span, Timestamp};
use prost::Message;

use super::{
    CatalogError, CatalogStore, CatalogVersion, Changes, Descriptor, ROLES, codec, corrupt, descriptor_key,
    scan, statistics_key,
};
use crate::ids::TableId;
use crate::role::{RoleDesc, Roles};
use crate::snapshot::CatalogSnapshot;
use crate::statistics::{self, TableStatistics};

shortcut! {
    /// A snapshot is derived from a known one by reading only the records that differ.
    const DERIVED_SNAPSHOTS;
}

tunable! {
    /// Each version deletes the row so many versions before it. Over a greater distance a full load is cheaper.
    const VERSIONS_KEPT: u64 = 16_384, small = 4;
    /// Keys that one request reads.
    const KEYS_PER_READ: usize = 512, small = 3;
    /// With so many analyzed tables, one scan of all statistics replaces a scan for each table.
    const SCANS_MAX: usize = 256, small = 2;
}
/// A node that is cut off may have the past without the later journal. It loads the whole catalog after this time.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);

/// The tags are frozen.
#[derive(Clone, PartialEq, Message)]
struct JournalRecord {
    #[prost(uint32, repeated, tag = "1")]
    ids: Vec<u32>,
    #[prost(string, repeated, tag = "2")]
    roles: Vec<String>,
}

/// What some versions have changed.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// The ids of descriptors or statistics, and [`ROLES`] if a role has changed.
    pub(super) ids: BTreeSet<u32>,
    /// The names of those roles. Empty if they are not known.
    pub(super) roles: BTreeSet<String>,
}

impl Difference {
    pub(super) fn add(&mut self, other: Difference) {
        self.ids.extend(other.ids);
        self.roles.extend(other.roles);
    }

    pub(super) fn add_role(&mut self, name: &str) {
        self.ids.insert(ROLES);
        self.roles.insert(name.to_owned());
    }

    /// Writes the version record and the journal's row of a new version.
    pub(super) async fn store(
        self,
        txn: &dyn KvTxn,
        stored: CatalogVersion,
        mut recent: Changes,
    ) -> Result<(), CatalogError> {
        let record =
            JournalRecord { ids: self.ids.into_iter().collect(), roles: self.roles.into_iter().collect() };
        let mut writes = Vec::new();
        if stored.cluster >= Gate::Migrations5.version() {
            writes.push(KvWrite { key: row_key(stored.version), value: Some(record.encode_to_vec().into()) });
            let expired = stored.version.checked_sub(VERSIONS_KEPT.get());
            writes.extend(expired.map(|version| KvWrite { key: row_key(version), value: None }));
        }
        recent.note(stored.version, record.ids);
        let value = Some(codec::encode_version(stored, &recent));
        writes.push(KvWrite { key: SystemKey::CatalogVersion.encode(), value });
        Ok(txn.write(writes).await?)
    }

    fn size(&self) -> u64 {
        (self.ids.len() + self.roles.len()) as u64
    }

    /// The records to read on the way from `known` to an older version. `None` if the journal does not tell in time.
    async fn back_to(kv: &dyn Kv, known: &CatalogSnapshot, older: u64) -> Option<Difference> {
        let options = ReadOnlyOptions { bound: ReadBound::At(known.read_at()), single_operation: false };
        let later = kv.begin_read_only(options);
        let changed = Difference::between(&*later, known.recent.as_deref(), older, known.version());
        let Difference { ids, roles } = tokio::time::timeout(PATIENCE, changed).await.ok()?.ok()??;
        // The values in a descriptor can follow their type forwards only, so these are read again.
        Some(Difference { ids: known.with_dependents(ids), roles })
    }

    /// The changes after `older` up to `newer`, which `txn` sees. `None` if a version is not on record.
    async fn between(
        txn: &dyn KvTxn,
        recent: Option<&Changes>,
        older: u64,
        newer: u64,
    ) -> Result<Option<Difference>, CatalogError> {
        if !DERIVED_SNAPSHOTS.is_allowed() {
            return Ok(None);
        }
        let listed = recent.and_then(|recent| recent.between(older, newer));
        let listed = listed.map(|ids| Difference { ids, roles: BTreeSet::new() });
        if listed.as_ref().is_some_and(|listed| !listed.ids.contains(&ROLES))
            || VERSIONS_KEPT.is_exceeded_by(newer - older)
        {
            return Ok(listed);
        }
        let rows = scan(txn, Span::new(row_key(older + 1), Some(row_key(newer + 1)))).await?;
        if rows.len() as u64 != newer - older {
            return Ok(listed);
        }
        let mut all = Difference::default();
        for (key, row) in rows {
            let record = JournalRecord::decode(row).map_err(|e| corrupt(&key, &e.into()))?;
            all.ids.extend(record.ids);
            all.roles.extend(record.roles);
        }
        Ok(Some(all))
    }
}

fn row_key(version: u64) -> Key {
    SystemKey::CatalogJournal(version).encode()
}

impl CatalogVersion {
    /// A gate may change what unchanged descriptors mean, so no snapshot is derived across one.
    pub(super) fn is_comparable(&self, known: &CatalogSnapshot) -> bool {
        known.version() > 0 && (known.logs_changes(), known.cluster()) == (self.logs_changes, self.cluster)
    }
}

impl CatalogStore {
    /// Like [`CatalogStore::load`], but reads only what has changed since `known`, if that is on record.
    #[boxed]
    pub async fn load_after(
        txn: &dyn KvTxn,
        known: &CatalogSnapshot,
    ) -> Result<CatalogSnapshot, CatalogError> {
        let (found, recent) = Self::read_version(txn, Locking::SHARED).await?;
        if found.is_comparable(known)
            && known.version() <= found.version
            && let Some(changed) =
                Difference::between(txn, Some(&recent), known.version(), found.version).await?
        {
            return derive(txn, known, changed, found.version, recent).await;
        }
        Self::load(txn).await
    }

    /// The same from whichever of some earlier or later snapshots differs least.
    #[boxed]
    pub(crate) async fn load_near(
        kv: &dyn Kv,
        txn: &dyn KvTxn,
        neighbours: Vec<Arc<CatalogSnapshot>>,
    ) -> Result<CatalogSnapshot, CatalogError> {
        let (found, recent) = Self::read_version(txn, Locking::SHARED).await?;
        let mut neighbours: Vec<_> =
            neighbours.into_iter().filter(|known| found.is_comparable(known)).collect();
        neighbours.sort_by_key(|known| known.version().abs_diff(found.version));
        let (mut best, mut least) = (None, u64::MAX);
        for known in neighbours {
            // Reading the journal that far would cost more than it can save.
            if least <= known.version().abs_diff(found.version) {
                break;
            }
            let changed = if known.version() <= found.version {
                Difference::between(txn, Some(&recent), known.version(), found.version).await?
            } else {
                Difference::back_to(kv, &known, found.version).await
            };
            if let Some(changed) = changed
                && changed.size() < least
            {
                least = changed.size();
                best = Some((known, changed));
            }
        }
        match best {
            Some((known, changed)) => derive(txn, &known, changed, found.version, recent).await,
            None => Self::load(txn).await,
        }
    }
}

/// `known` with the changed records as `txn` has them.
#[boxed]
async fn derive(
    txn: &dyn KvTxn,
    known: &CatalogSnapshot,
    mut changed: Difference,
    version: u64,
    recent: Changes,
) -> Result<CatalogSnapshot, CatalogError> {
    let changes_roles = changed.ids.remove(&ROLES);
    let keys = changed
        .ids
        .iter()
        .flat_map(|id| [descriptor_key(*id).encode(), statistics_key(TableId(*id)).encode()]);
    let keys: Vec<Key> = keys.collect();
    let rows = read_all(txn, &keys).await?;
    let (mut next, mut analyzed) = (Vec::with_capacity(changed.ids.len()), Vec::new());
    for ((id, keys), rows) in changed.ids.into_iter().zip(keys.chunks(2)).zip(rows.chunks(2)) {
        let descriptor =
            rows[0].as_deref().map(Descriptor::decode).transpose().map_err(|e| corrupt(&keys[0], &e))?;
        let row = rows[1].as_ref().filter(|_| matches!(descriptor, Some(Descriptor::Table(_))));
        let mut found =
            row.map(|row| statistics::decode_table(row).map_err(|e| corrupt(&keys[1], &e))).transpose()?;
        // Most changes of a table keep its statistics, so reuse the known column records if they are current.
        if let Some(found) = found.as_mut().filter(|found| found.has_records())
            && !known.statistics(TableId(id)).is_some_and(|known| found.take_columns(known))
        {
            analyzed.push(TableId(id));
        }
        next.push((id, descriptor, found.map(Arc::new)));
    }
    let mut analyzed = read_statistics(txn, &analyzed).await?;
    for (id, _, statistics) in &mut next {
        if let Some(whole) = analyzed.remove(&TableId(*id)) {
            *statistics = Some(Arc::new(whole));
        }
    }
    let mut snapshot = known.committed(version, txn.read_timestamp().unwrap_or(Timestamp::ZERO), next);
    snapshot.recent = Some(Arc::new(recent));
    if changes_roles {
        snapshot = snapshot.with_roles(read_roles(txn, known.roles(), changed.roles).await?);
    }
    Ok(snapshot)
}

async fn read_all(txn: &dyn KvTxn, keys: &[Key]) -> Result<Vec<Option<Bytes>>, CatalogError> {
    let mut rows = Vec::with_capacity(keys.len());
    for keys in keys.chunks(KEYS_PER_READ.piece_of(keys.len())) {
        rows.extend(txn.multi_get(keys.to_vec(), Locking::SHARED).await?);
    }
    Ok(rows)
}

/// The statistics of at least these tables.
async fn read_statistics(
    txn: &dyn KvTxn,
    tables: &[TableId],
) -> Result<BTreeMap<TableId, TableStatistics>, CatalogError> {
    let spans = match SCANS_MAX.is_reached_by(tables.len()) {
        true => vec![SystemKey::all_statistics()],
        false => tables.iter().map(|id| SystemKey::statistics_of(KeyTableId::new(id.0.into()))).collect(),
    };
    let mut found = BTreeMap::new();
    for span in spans {
        found.extend(CatalogStore::statistics(txn, span).await?);
    }
    Ok(found)
}

async fn read_roles(txn: &dyn KvTxn, known: &Roles, names: BTreeSet<String>) -> Result<Roles, CatalogError> {
    if names.is_empty() {
        return CatalogStore::roles(txn).await;
    }
    let keys: Vec<Key> = names.iter().map(|name| SystemKey::Role(name.clone()).encode()).collect();
    let (rows, mut roles) = (read_all(txn, &keys).await?, BTreeMap::new());
    for ((name, key), row) in names.into_iter().zip(&keys).zip(rows) {
        let role =
            row.map(|row| RoleDesc::decode_changed(&name, &row)).transpose().map_err(|e| corrupt(key, &e))?;
        roles.insert(name, role.map(|(role, _)| role));
    }
    Ok(known.changed(roles))
}
