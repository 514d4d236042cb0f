//! A gateway that asks for an outcome after its record may have expired.

use std::time::Duration;

use futures::FutureExt;
use meridian_kv_api::{Kv, KvError, Locking, ReadWriteOptions, RetryReason};
use meridian_shard::{OUTCOME_KEPT, ShardError};
use meridian_types::Timestamp;

use super::fake::*;

/// Commits at one shard, in two rounds, and in one round. The answer is lost, and the node pauses before it asks.
/// The fake shards ignore the time of sending, as those of release 0.5 do.
async fn commits(pause: Duration, refusal: Option<ShardError>) -> Vec<Result<Option<Timestamp>, KvError>> {
    let mut results = Vec::new();
    for request in ["g2 Commit", "g2 Decide", "g2 Prepare"] {
        let (fake, gateway) = warm_cluster().await;
        let txn = gateway.begin(ReadWriteOptions::default());
        txn.write(put("b", "1")).await.unwrap();
        match request {
            "g2 Decide" => drop(txn.get(k("i"), Locking::SHARED).await.unwrap()),
            "g2 Prepare" => txn.write(put("i", "1")).await.unwrap(),
            _ => {}
        }
        fake.answer(request, Err(ShardError::OutcomeUnknown));
        fake.answer("QueryOutcome", Err(ShardError::Overloaded));
        refusal.iter().for_each(|refusal| fake.answer("QueryOutcome", Err(refusal.clone())));
        let mut commit = std::pin::pin!(txn.commit());
        while !fake.trace().contains("QueryOutcome") {
            assert!(commit.as_mut().now_or_never().is_none());
            tokio::task::yield_now().await;
        }
        fake.clock.advance(pause);
        results.push(commit.await);
    }
    results
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_has_dropped_records_leaves_the_outcome_unknown() {
    let dropped = ShardError::BelowHorizon { at: Timestamp::ZERO, horizon: Timestamp::MAX };
    assert_eq!(commits(Duration::ZERO, Some(dropped)).await, vec![Err(KvError::Ambiguous); 3]);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_release_is_believed_only_while_it_keeps_records() {
    let (kept, second) = (Duration::from(OUTCOME_KEPT), Duration::from_secs(1));
    let retry = KvError::Retry { reason: RetryReason::Recovered };
    assert_eq!(commits(kept - second, None).await, vec![Err(retry); 3]);
    assert_eq!(commits(kept + second, None).await, vec![Err(KvError::Ambiguous); 3]);
}
