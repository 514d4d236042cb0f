//! The counter of a database with `transaction_ids = dense` (docs/decisions/0197).
//!
//! It is stored like a sequence's, under the database's id. Each *era*, which is the time between a switch to dense ids
//! and the next switch, begins above the clock's ids. So ids ascend across the switch.

use meridian_catalog::{CatalogCache, Counter, CounterSite, DatabaseId, ObjectId, StoredCounter};
use meridian_datum::Result;
use meridian_exec::{outdated_plan, sql_error, transact_sql};
use meridian_kv_api::{Attempts, Kv, KvWrite, Locking, ReadBound, ReadOnlyOptions};
use meridian_types::{Duration, Timestamp};

use super::registry::last_id_at;

/// An era begins so far above the clock, and its first draw commits within this time.
const HEAD_START: Duration = Duration::from_secs(2);

/// PostgreSQL gives no transaction an id whose low 32 bits are below this.
const FIRST_NORMAL: i64 = 3;

/// One era of a database's counter. Numbers have no order, because a restored database brings its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Era {
    pub(super) database: DatabaseId,
    pub(super) number: u64,
}

/// The id that follows another one.
pub(super) fn after(id: i64) -> i64 {
    let next = id + 1;
    next + (FIRST_NORMAL - i64::from(next as u32)).max(0)
}

impl Era {
    fn key(self) -> meridian_types::Key {
        CounterSite::root(ObjectId(self.database.0))
    }

    fn counter(stored: Option<bytes::Bytes>) -> Result<Option<Counter>> {
        Ok(stored
            .map(|bytes| StoredCounter::decode(&bytes))
            .transpose()
            .map_err(sql_error)?
            .map(|stored| stored.counter))
    }

    /// Takes `count` ids in a transaction of its own, and returns the one before them.
    pub(super) async fn draw(self, kv: &dyn Kv, catalog: &CatalogCache, count: usize) -> Result<i64> {
        transact_sql(kv, Attempts::IDEMPOTENT, |txn| async move {
            let before =
                match Self::counter(txn.get(self.key(), Locking::EXCLUSIVE).await.map_err(sql_error)?)? {
                    Some(counter) if counter.changes == self.number => counter.last,
                    earlier => {
                        // A node that has not heard of a switch must not bring a former era back.
                        let now = kv.now().map_err(sql_error)?.latest();
                        let present = catalog.at(now).await.map_err(|error| error.into_sql(sql_error))?;
                        if present.database_by_id(self.database).and_then(|d| d.dense_era())
                            != Some(self.number)
                        {
                            return Err(outdated_plan());
                        }
                        // The era begins above every id and every `xmax` that the clock has given.
                        let start = now + HEAD_START;
                        txn.limit_commit_timestamp(start);
                        last_id_at(start).max(earlier.map_or(0, |counter| counter.last))
                    }
                };
            let last = (0..count).fold(before, |id, _| after(id));
            let counter = Counter { last, is_called: true, until: Timestamp::ZERO, changes: self.number };
            let value = Some(StoredCounter::new(counter, CounterSite::System, 1).encode());
            txn.write(vec![KvWrite { key: self.key(), value }]).await.map_err(sql_error)?;
            txn.commit().await.map_err(sql_error)?;
            Ok(before)
        })
        .await
    }

    /// The least id that had not been drawn at `at`; `None` before the era's first draw.
    pub(super) async fn next_at(self, kv: &dyn Kv, at: Timestamp) -> Result<Option<i64>> {
        let txn = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: true });
        let counter = Self::counter(txn.get(self.key(), Locking::PLAIN).await.map_err(sql_error)?)?;
        Ok(counter.filter(|counter| counter.changes == self.number).map(|counter| after(counter.last)))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn ids_pass_over_the_special_ones() {
        assert_eq!([7, (5 << 32) - 1, (5 << 32) + 3].map(super::after), [8, (5 << 32) + 3, (5 << 32) + 4]);
    }
}
