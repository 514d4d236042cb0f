//! The records by which UNDROP finds a table. They commit with the drop (docs/decisions/0185).

use std::collections::BTreeSet;

use async_trait::boxed;
use meridian_keys::SystemKey;
use meridian_kv_api::{KvTxn, KvWrite};
use meridian_types::{Key, Timestamp};
use prost::Message;

use super::{CatalogChange, CatalogError, corrupt, scan};
use crate::snapshot::CatalogSnapshot;

/// A table as it was committed before its drop. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DroppedTable {
    /// The id of its descriptor.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// A moment shortly before the drop took effect, in nanoseconds.
    #[prost(fixed64, tag = "2")]
    pub existed_at: u64,
    /// The name that its database had.
    #[prost(string, tag = "3")]
    pub database: String,
    /// The name that its schema had.
    #[prost(string, tag = "4")]
    pub schema: String,
}

impl DroppedTable {
    /// The records of a change that drops a table of `committed`. A table that its block has renamed has two.
    pub(super) fn writes(change: &CatalogChange, committed: &CatalogSnapshot) -> Option<Vec<KvWrite>> {
        let CatalogChange::ReplaceTable(last) = change else { return None };
        let (at, table) = (last.dropped_at?, committed.table(last.id)?);
        let schema = committed.schema_by_id(table.schema)?;
        let database = committed.database_by_id(schema.database)?.name.clone();
        let record =
            DroppedTable { id: table.id.0, existed_at: at.as_nanos(), database, schema: schema.name.clone() };
        let write = |name: &String| {
            let key = SystemKey::DroppedTable {
                name: name.clone(),
                table: meridian_keys::TableId::new(table.id.0.into()),
            };
            KvWrite { key: key.encode(), value: Some(record.encode_to_vec().into()) }
        };
        Some(BTreeSet::from([&table.name, &last.name]).into_iter().map(write).collect())
    }

    fn read(key: &Key, row: &[u8]) -> Result<DroppedTable, CatalogError> {
        DroppedTable::decode(row).map_err(|e| corrupt(key, &e.into()))
    }

    /// The dropped tables of a name, in all databases.
    #[boxed]
    pub async fn named(txn: &dyn KvTxn, name: &str) -> Result<Vec<DroppedTable>, CatalogError> {
        scan(txn, SystemKey::dropped_tables(name))
            .await?
            .iter()
            .map(|(key, row)| Self::read(key, row))
            .collect()
    }

    /// The writes that delete the records of the drops before a moment.
    #[boxed]
    pub async fn expired(txn: &dyn KvTxn, before: Timestamp) -> Result<Vec<KvWrite>, CatalogError> {
        let mut writes = Vec::new();
        for (key, row) in scan(txn, SystemKey::all_dropped_tables()).await? {
            if Self::read(&key, &row)?.existed_at < before.as_nanos() {
                writes.push(KvWrite { key, value: None });
            }
        }
        Ok(writes)
    }
}
