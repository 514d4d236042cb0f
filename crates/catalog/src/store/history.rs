//! The history of schema changes: a row of `meridian.schema_changes` for each, written in the change's transaction.
//!
//! The rows of a catalog version lie behind a row with its time, which is known only once they are written.

use async_trait::boxed;
use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::{KvTxn, KvWrite};
use meridian_types::{Duration, Key, Timestamp};
use prost::Message;

use super::{CatalogError, corrupt, put, scan};

/// The id under which a version has its time. No change has it.
const TIME: u64 = 0;

/// A change that has taken effect. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SchemaChange {
    /// The id of its job, or an unused one if it had none.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The start of the statement, without passwords.
    #[prost(string, tag = "2")]
    pub statement: String,
    /// Empty if it changed no table.
    #[prost(string, tag = "3")]
    pub table_name: String,
    /// The role that made it.
    #[prost(string, tag = "4")]
    pub user: String,
    /// The database of its session.
    #[prost(string, tag = "5")]
    pub database: String,
    /// When it began, in nanoseconds.
    #[prost(uint64, tag = "6")]
    pub started: u64,
    /// When it took effect, in nanoseconds.
    #[prost(uint64, tag = "7")]
    pub finished: u64,
}

impl SchemaChange {
    /// For how long a change is kept.
    pub const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
    /// How many changes are kept.
    pub const KEPT_MAX: usize = 10_000;

    pub(super) async fn put(&self, txn: &dyn KvTxn, version: u64) -> Result<(), CatalogError> {
        assert!(self.id != TIME, "ids of jobs begin with 1");
        put(txn, SystemKey::SchemaChange { version, id: self.id }, self.encode_to_vec().into()).await
    }

    /// Sets the time at which the changes of a version take effect. `Gate::Migrations4` must be open.
    #[boxed]
    pub async fn set_time(txn: &dyn KvTxn, version: u64, at: Timestamp) -> Result<(), CatalogError> {
        let time = SchemaChange { finished: at.as_nanos(), ..SchemaChange::default() };
        put(txn, SystemKey::SchemaChange { version, id: TIME }, Bytes::from(time.encode_to_vec())).await
    }

    /// The changes that are kept at `now`, oldest first.
    #[boxed]
    pub async fn all(txn: &dyn KvTxn, now: Timestamp) -> Result<Vec<SchemaChange>, CatalogError> {
        let (rows, expired) = Self::read(txn, now).await?;
        Ok(rows
            .into_iter()
            .skip(expired)
            .map(|(_, change)| change)
            .filter(|change| change.id != TIME)
            .collect())
    }

    /// The writes that delete the changes which are not kept at `now`, oldest first.
    #[boxed]
    pub async fn expired(txn: &dyn KvTxn, now: Timestamp) -> Result<Vec<KvWrite>, CatalogError> {
        let (rows, expired) = Self::read(txn, now).await?;
        Ok(rows.into_iter().take(expired).map(|(key, _)| KvWrite { key, value: None }).collect())
    }

    /// All rows with their times, and how many at the start have expired. A version expires as a whole.
    async fn read(
        txn: &dyn KvTxn,
        now: Timestamp,
    ) -> Result<(Vec<(Key, SchemaChange)>, usize), CatalogError> {
        let mut rows: Vec<(Key, SchemaChange)> = Vec::new();
        // The place of each version's first row.
        let mut starts = Vec::new();
        let (mut current, mut time) = (None, None);
        for (key, value) in scan(txn, SystemKey::schema_changes()).await? {
            let Ok(SystemKey::SchemaChange { version, id }) = SystemKey::decode(key.as_bytes()) else {
                continue;
            };
            let mut change = SchemaChange::decode(value).map_err(|e| corrupt(&key, &e.into()))?;
            if current.replace(version) != Some(version) {
                starts.push(rows.len());
                time = (id == TIME).then_some(change.finished);
            }
            change.finished = time.unwrap_or(change.finished);
            rows.push((key, change));
        }
        let oldest = now.saturating_sub(Self::RETENTION).as_nanos();
        let (mut kept, mut first) = (0, rows.len());
        for start in starts.into_iter().rev() {
            if kept >= Self::KEPT_MAX || rows[start].1.finished < oldest {
                break;
            }
            kept += rows[start..first].iter().filter(|(_, change)| change.id != TIME).count();
            first = start;
        }
        Ok((rows, first))
    }
}

#[cfg(test)]
mod tests {
    use meridian_kv_api::{Kv, MemoryKv, ReadWriteOptions};

    use super::*;

    #[tokio::test]
    async fn changes_have_the_time_of_their_version_and_expire_with_it() {
        let txn = MemoryKv::new().begin(ReadWriteOptions::default());
        for (version, id) in [(1, 7), (1, 8), (2, 3)] {
            SchemaChange { id, finished: 500, ..SchemaChange::default() }.put(&*txn, version).await.unwrap();
        }
        SchemaChange::set_time(&*txn, 1, Timestamp::from_nanos(100)).await.unwrap();
        let times = |all: Vec<SchemaChange>| all.iter().map(|c| (c.id, c.finished)).collect::<Vec<_>>();
        let now = Timestamp::from_nanos(100) + SchemaChange::RETENTION;
        assert_eq!(times(SchemaChange::all(&*txn, now).await.unwrap()), [(7, 100), (8, 100), (3, 500)]);
        assert_eq!(times(SchemaChange::all(&*txn, now.next()).await.unwrap()), [(3, 500)]);
        assert_eq!(SchemaChange::expired(&*txn, now.next()).await.unwrap().len(), 3);
    }
}
