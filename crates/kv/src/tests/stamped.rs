//! Commits at a chosen timestamp.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_kv_api::{Batching, KvError, KvTxn, Locking, RetryReason, ScanRequest, Stamped, Stamper};
use meridian_shard::{AbortReason, ShardError};
use meridian_types::{Key, Timestamp};

use super::fake::{Fake, begin, k, put, span, v, warm_cluster};

const TICK: std::time::Duration = std::time::Duration::from_millis(1);

/// Replaces the key `b?` with `b`, whose value is the timestamp.
struct OneRow([Key; 1]);

impl Stamper for OneRow {
    fn placeholders(&self) -> &[Key] {
        &self.0
    }

    fn stamp(&self, at: Timestamp) -> Result<Stamped, KvError> {
        Ok(Stamped { writes: put("b", &at.as_nanos().to_string()), unique: Vec::new() })
    }

    fn failures(&self) -> u32 {
        0
    }
}

/// Locks the key `c` and the span from `d` to `e`, and prepares a commit whose first timestamp is missed.
async fn about_to_miss(fake: &Fake, txn: &dyn KvTxn, stamps_again: bool) {
    let clock = Arc::clone(&fake.clock);
    // A commit waits until its timestamp has passed.
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(TICK).await;
            clock.advance(TICK);
        }
    });
    txn.set_batching(Batching { stamps_again, ..Batching::default() });
    txn.get(k("c"), Locking::ROW).await.unwrap();
    txn.scan(ScanRequest { span: span("d", "e"), reverse: false, limit: 9, locking: Locking::SHARED })
        .await
        .unwrap();
    txn.write([put("b?", "pending"), put("c", "mine")].concat()).await.unwrap();
    txn.stamp_at_commit(Arc::new(OneRow([k("b?")]))).unwrap();
    fake.answer("Prepare", Err(ShardError::Aborted { reason: AbortReason::NoTimestamp }));
}

#[tokio::test(start_paused = true)]
async fn a_miss_reaches_a_caller_that_can_run_again() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    about_to_miss(&fake, &*txn, false).await;
    assert_eq!(txn.commit().await, Err(KvError::Retry { reason: RetryReason::NoTimestamp }));
    assert_eq!(fake.value("c"), None);
}

#[tokio::test(start_paused = true)]
async fn a_successor_stamps_the_rows_again() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    about_to_miss(&fake, &*txn, true).await;
    let at = txn.commit().await.unwrap().unwrap();
    super::fake::settle().await;
    assert_eq!(fake.value("b"), Some(v(&at.as_nanos().to_string())));
    assert_eq!((fake.value("b?"), fake.value("c")), (None, Some(v("mine"))));
}

#[tokio::test(start_paused = true)]
async fn rows_are_stamped_although_the_clock_was_unsure_at_the_last_write() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    about_to_miss(&fake, &*txn, true).await;
    fake.clock.is_unsure.store(true, Ordering::SeqCst);
    txn.write(put("c", "later")).await.unwrap();
    fake.clock.is_unsure.store(false, Ordering::SeqCst);
    let at = txn.commit().await.unwrap().unwrap();
    super::fake::settle().await;
    assert_eq!(fake.value("b"), Some(v(&at.as_nanos().to_string())));
}

#[tokio::test(start_paused = true)]
async fn a_successor_gives_up_if_a_locked_row_has_changed() {
    for key in ["c", "d1"] {
        let (fake, gateway) = warm_cluster().await;
        let (txn, rival) = (begin(&gateway), begin(&gateway));
        about_to_miss(&fake, &*txn, true).await;
        // These shards keep no locks, so the rival can commit as if it came between the miss and the successor.
        rival.write(put(key, "theirs")).await.unwrap();
        rival.commit().await.unwrap();
        assert_eq!(txn.commit().await, Err(KvError::Retry { reason: RetryReason::Changed }), "{key}");
        assert_eq!(fake.value("b"), None);
    }
}
