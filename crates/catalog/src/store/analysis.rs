//! The record that decides when a table is analyzed automatically, and by which node (docs/decisions/0044).
//!
//! It has two big-endian numbers of eight bytes: the rows written since the last automatic ANALYZE, and the time of that
//! ANALYZE. Version 5 reads only records without the time.

use async_trait::boxed;
use meridian_kv_api::{KvTxn, Locking};
use meridian_types::{Duration, Timestamp};

use super::{CHANGES, CatalogError, CatalogStore, column_key, put};
use crate::ids::TableId;

/// The least time between two automatic analyses of a table.
const PAUSE: Duration = Duration::from_secs(60);

/// Whether a table is to be analyzed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Analysis {
    /// Too few rows were written.
    NotDue,
    /// The caller must analyze the table now.
    Due,
    /// Enough rows were written, but the last analysis is too recent. The caller must ask again after this time.
    DueIn(Duration),
}

impl CatalogStore {
    /// Adds `written` to the table's count of rows. If the count exceeds `enough` and the pause is over, resets it.
    /// `now` is `None` until `Gate::Sql6` opens: no time is stored then, and there is no pause.
    #[boxed]
    pub async fn count_changes(
        txn: &dyn KvTxn,
        table: TableId,
        written: u64,
        enough: u64,
        now: Option<Timestamp>,
    ) -> Result<Analysis, CatalogError> {
        let key = column_key(table, CHANGES);
        let record = txn.get(key.encode(), Locking::EXCLUSIVE).await?.unwrap_or_default();
        let sum = number_at(&record, 0).unwrap_or_default().saturating_add(written);
        let last = number_at(&record, 8).map(Timestamp::from_nanos);
        // The stored time lies in the future if the cluster's time was shifted back.
        let elapsed = now.zip(last).map_or(PAUSE, |(now, last)| now.since(last).max(last.since(now)));
        let (analysis, count, analyzed_at) = if sum <= enough {
            (Analysis::NotDue, sum, last)
        } else if elapsed < PAUSE {
            (Analysis::DueIn(PAUSE.saturating_sub(elapsed)), sum, last)
        } else {
            (Analysis::Due, 0, now)
        };
        let mut next = count.to_be_bytes().to_vec();
        if let Some(at) = analyzed_at {
            next.extend_from_slice(&at.as_nanos().to_be_bytes());
        }
        put(txn, key, next.into()).await?;
        Ok(analysis)
    }
}

fn number_at(record: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_be_bytes(record.get(offset..offset + 8)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use meridian_kv_api::{Kv, MemoryKv, ReadWriteOptions};

    use super::*;

    const TABLE: TableId = TableId(20_000);

    async fn count(kv: &MemoryKv, written: u64, second: Option<u64>) -> Analysis {
        let txn = kv.begin(ReadWriteOptions::default());
        let now = second.map(|second| Timestamp::ZERO + Duration::from_secs(second));
        let analysis = CatalogStore::count_changes(&*txn, TABLE, written, 50, now).await.unwrap();
        txn.commit().await.unwrap();
        analysis
    }

    #[tokio::test]
    async fn rows_written_within_the_pause_count_after_it() {
        let kv = MemoryKv::new();
        assert_eq!(count(&kv, 51, Some(1_000)).await, Analysis::Due);
        assert_eq!(count(&kv, 30, Some(1_010)).await, Analysis::NotDue);
        assert_eq!(count(&kv, 30, Some(1_020)).await, Analysis::DueIn(Duration::from_secs(40)));
        assert_eq!(count(&kv, 0, Some(1_060)).await, Analysis::Due);
        assert_eq!(count(&kv, 0, Some(1_060)).await, Analysis::NotDue, "a second node has waited too");
        assert_eq!(count(&kv, 51, Some(500)).await, Analysis::Due, "the time was shifted back");
    }

    #[tokio::test]
    async fn the_record_has_no_time_before_the_gate_opens() {
        let kv = MemoryKv::new();
        assert_eq!(count(&kv, 51, None).await, Analysis::Due);
        assert_eq!(count(&kv, 51, None).await, Analysis::Due);
        assert_eq!(count(&kv, 30, None).await, Analysis::NotDue);
        let txn = kv.begin(ReadWriteOptions::default());
        let record = txn.get(column_key(TABLE, CHANGES).encode(), Locking::SHARED).await.unwrap();
        txn.rollback().await;
        assert_eq!(record.unwrap().to_vec(), 30u64.to_be_bytes());
        assert_eq!(count(&kv, 30, Some(1_000)).await, Analysis::Due);
    }
}
