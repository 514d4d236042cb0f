//! Stores a version without a round trip for each record, and hands the records to other nodes (docs/decisions/0137).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use async_trait::boxed;
use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::{KvError, KvTxn, KvWrite, LockWait, Locking, ReadLock, ScanPage, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{Key, Timestamp};
use parking_lot::Mutex;
use prost::Message;

use super::apply::{names_of, types_of};
use super::{CatalogChange, CatalogStore, CatalogVersion, Descriptor, codec, descriptor_key};
use crate::ids::TableId;
use crate::snapshot::CatalogSnapshot;

tunable! {
    /// Nodes read larger versions from the store.
    const RECORDS_BYTES_MAX: usize = 1 << 20, small = 256;
}

/// The keys that storing some changes reads. A key that is missing here costs a round trip, and nothing else.
#[derive(Debug, Default)]
pub struct Footprint {
    exclusive: BTreeSet<Key>,
    shared: BTreeSet<Key>,
    /// The scans, which are not fetched ahead.
    pub scans: u32,
}

impl Footprint {
    /// The footprint of changes that are stored as one version.
    pub fn of(changes: &[CatalogChange]) -> Self {
        use CatalogChange as C;
        let mut keys = Footprint::default();
        keys.exclusive.insert(SystemKey::CatalogVersion.encode());
        for change in changes {
            let own = match change {
                C::SetJob(job) => Some(SystemKey::Job(job.id)),
                C::CreateRole(role) | C::ReplaceRole(role) => Some(SystemKey::Role(role.name.clone())),
                _ => None,
            };
            keys.exclusive.extend(own.map(|key| key.encode()));
            keys.scans +=
                u32::from(matches!(change, C::DropDatabase(_) | C::DropSchema(_) | C::RemoveTable(_)));
            if let C::RemoveTable(id) | C::SetStatistics(id, _) = change {
                keys.shared.insert(descriptor_key(id.0).encode());
            }
            let Some((id, new)) = change.descriptor() else { continue };
            let is_new = matches!(
                change,
                C::CreateDatabase(_) | C::CreateSchema(_) | C::CreateTable(_) | C::CreateObject(_)
            );
            let set = if is_new { &mut keys.exclusive } else { &mut keys.shared };
            set.insert(descriptor_key(id).encode());
            let Some(new) = new else { continue };
            keys.exclusive.extend(names_of(&new).iter().map(|name| name.key().encode()));
            let required = new.home().into_iter().chain(types_of(&new));
            keys.shared.extend(required.map(|(_, id)| descriptor_key(id).encode()));
        }
        keys.shared = &keys.shared - &keys.exclusive;
        keys
    }
}

/// A transaction that answers from the records which it has locked in one round, and remembers its writes.
///
/// Invariant: each key in `known` is locked in at least the noted mode, or was written through this wrapper.
pub struct Prefetched<'a> {
    kv: &'a dyn KvTxn,
    known: Mutex<BTreeMap<Key, (ReadLock, Option<Bytes>)>>,
    written: Mutex<BTreeMap<Key, Option<Bytes>>>,
}

/// The records of one version. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
struct VersionRecords {
    #[prost(bytes = "bytes", tag = "1")]
    version: Bytes,
    /// An empty record stands for a deleted one.
    #[prost(btree_map = "uint32, bytes", tag = "2")]
    descriptors: BTreeMap<u32, Vec<u8>>,
}

impl<'a> Prefetched<'a> {
    /// Wraps a transaction, of which nothing is known yet.
    pub fn new(kv: &'a dyn KvTxn) -> Self {
        Prefetched { kv, known: Mutex::default(), written: Mutex::default() }
    }

    /// Locks and reads a footprint. Both kinds of lock are asked for at once.
    #[boxed]
    pub async fn fetch(&self, keys: &Footprint, wait: LockWait) -> Result<(), KvError> {
        let (exclusive, shared) = tokio::join!(
            self.fetch_as(&keys.exclusive, Locking { wait, ..Locking::EXCLUSIVE }),
            self.fetch_as(&keys.shared, Locking { wait, ..Locking::SHARED }),
        );
        exclusive.and(shared)
    }

    async fn fetch_as(&self, keys: &BTreeSet<Key>, locking: Locking) -> Result<(), KvError> {
        let values = self.kv.multi_get(keys.iter().cloned().collect(), locking).await?;
        let locked = values.into_iter().map(|value| (locking.lock, value));
        self.known.lock().extend(keys.iter().cloned().zip(locked));
        Ok(())
    }

    /// The written version for [`CatalogCache::adopt`](crate::CatalogCache::adopt). Empty if it is large, or has more
    /// than descriptors that a node caches.
    pub fn records(&self) -> Bytes {
        let mut records = VersionRecords::default();
        for (key, value) in self.written.lock().iter() {
            match (SystemKey::decode(key.as_bytes()), value) {
                (Ok(SystemKey::CatalogVersion), Some(value)) => records.version = value.clone(),
                (Ok(SystemKey::Descriptor(id)), value) => {
                    records
                        .descriptors
                        .insert(id.get() as u32, value.as_deref().unwrap_or_default().to_vec());
                }
                (Ok(SystemKey::Name { .. } | SystemKey::Job(_) | SystemKey::SchemaChange { .. }), _)
                | (Ok(SystemKey::CatalogJournal(_) | SystemKey::DroppedTable { .. }), _)
                | (_, None) => {}
                _ => return Bytes::new(),
            }
        }
        if RECORDS_BYTES_MAX.is_exceeded_by(records.encoded_len()) {
            Bytes::new()
        } else {
            records.encode_to_vec().into()
        }
    }
}

/// The signature that `async_trait` gives a method's result.
type Reply<'call, T> = Pin<Box<dyn Future<Output = Result<T, KvError>> + Send + 'call>>;

/// Only the catalog's store uses the wrapper, so the optional methods keep their defaults.
impl KvTxn for Prefetched<'_> {
    fn get<'call>(&'call self, key: Key, locking: Locking) -> Reply<'call, Option<Bytes>> {
        let known = self.known.lock().get(&key).filter(|(lock, _)| *lock >= locking.lock).cloned();
        match known {
            Some((_, value)) => Box::pin(std::future::ready(Ok(value))),
            None => self.kv.get(key, locking),
        }
    }

    fn write<'call>(&'call self, writes: Vec<KvWrite>) -> Reply<'call, ()> {
        for KvWrite { key, value } in &writes {
            self.known.lock().insert(key.clone(), (ReadLock::Exclusive, value.clone()));
            self.written.lock().insert(key.clone(), value.clone());
        }
        self.kv.write(writes)
    }

    meridian_kv_api::forward!(async fn multi_get(keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>, KvError>);
    meridian_kv_api::forward!(
        async fn lock_free(keys: Vec<Key>, locking: Locking, most: usize) -> Result<Vec<Option<Bytes>>, KvError>
    );
    meridian_kv_api::forward!(async fn scan(request: ScanRequest) -> Result<ScanPage, KvError>);
    meridian_kv_api::forward! {
        id, read_timestamp, savepoint, rollback_to, limit_commit_timestamp, raise_commit_timestamp, commit, rollback
    }
}

impl CatalogStore {
    /// The catalog after the version with these [records](Prefetched::records). `None` unless that version follows
    /// `known`, and the records have all that it changes.
    pub(crate) fn successor(
        known: &CatalogSnapshot,
        records: &[u8],
        read_at: Timestamp,
    ) -> Option<(CatalogVersion, CatalogSnapshot)> {
        let records = VersionRecords::decode(records).ok()?;
        let (stored, changes) = codec::decode_version(&records.version).ok()?;
        if !stored.is_comparable(known) || known.version() + 1 != stored.version {
            return None;
        }
        let mut next = Vec::new();
        for id in changes.between(known.version(), stored.version)? {
            let record = records.descriptors.get(&id)?;
            let descriptor = if record.is_empty() { None } else { Some(Descriptor::decode(record).ok()?) };
            let is_table = matches!(descriptor, Some(Descriptor::Table(_)));
            next.push((id, descriptor, known.shared_statistics(TableId(id)).filter(|_| is_table)));
        }
        let mut snapshot = known.committed(stored.version, read_at, next);
        snapshot.recent = Some(Arc::new(changes));
        Some((stored, snapshot))
    }
}
