//! Commits of several written shards.

use meridian_kv_api::{Kv, KvError, KvTxn, Locking, ReadWriteOptions, RetryReason};
use meridian_shard::{Outcome, Response, ShardError, Vote};
use meridian_types::Timestamp;

use super::fake::*;
use crate::Gateway;

/// A transaction that has written b (group 2, of this node) and i (group 3).
async fn two_shards(gateway: &Gateway) -> Box<dyn KvTxn> {
    let txn = gateway.begin(ReadWriteOptions::default());
    txn.write(put("b", "1")).await.unwrap();
    txn.write(put("i", "2")).await.unwrap();
    txn
}

#[track_caller]
fn expect(trace: &str, lines: &[&str]) {
    assert_eq!(trace.lines().collect::<Vec<_>>(), lines);
}

#[tokio::test(start_paused = true)]
async fn the_coordinator_has_the_outcome_on_record_before_others_are_told() {
    let (fake, gateway) = warm_cluster().await;
    let txn = two_shards(&gateway).await;
    let prepare_ts = Timestamp::from_nanos(1_000_000_500);
    fake.answer("g3 Prepare", Ok(Response::Voted(Vote { prepare_ts, max_ts: Timestamp::MAX })));
    let clock = std::sync::Arc::clone(&fake.clock);
    let passes = tokio::spawn(async move {
        tokio::time::sleep(std::time::Duration::from_nanos(1)).await;
        clock.advance(std::time::Duration::from_micros(1));
    });
    assert_eq!(txn.commit().await, Ok(Some(prepare_ts)), "the greatest of the votes");
    assert!(passes.is_finished(), "it has passed when the client hears of it");
    settle().await;
    expect(
        &fake.trace(),
        &[
            "n1 g2 Prepare t4 {b=1} -> b with [i]",
            "n2 g3 Prepare t4 {i=2} -> b",
            "n1 g2 Resolve t4 committed",
            "n2 g3 Resolve t4 committed",
            "n1 g2 Forget t4",
        ],
    );
    assert_eq!(fake.value("b"), Some(v("1")));
}

/// The client is a task, because a worker runs the task that it woke last before those that were spawned earlier.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_outcome_leaves_before_the_client_hears_it() {
    let client = async {
        for is_refused in [false, true] {
            let (fake, gateway) = warm_cluster().await;
            let txn = two_shards(&gateway).await;
            let prepare_ts = Timestamp::from_nanos(1);
            let vote = Ok(Response::Voted(Vote { prepare_ts, max_ts: Timestamp::MAX }));
            fake.answer("g2 Prepare", vote.clone());
            fake.answer("g3 Prepare", if is_refused { Err(ShardError::LockTimeout) } else { vote });
            assert_eq!(txn.commit().await.is_err(), is_refused);
            let trace = fake.trace();
            assert!(trace.contains("g2 Resolve") && trace.contains("g3 Resolve"), "{trace}");
        }
    };
    tokio::spawn(client).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn records_are_above_what_was_in_flight_where_it_was_read() {
    let (fake, gateway) = warm_cluster().await;
    let txn = two_shards(&gateway).await;
    txn.get(k("q"), Locking::SHARED).await.unwrap();
    let read = gateway.now().unwrap().latest();
    let prepare_ts = Timestamp::from_nanos(1_000_700_000);
    fake.answer("g4 Prepare", Ok(Response::Voted(Vote { prepare_ts, max_ts: Timestamp::MAX })));
    fake.clock.advance(std::time::Duration::from_millis(1));
    txn.commit().await.unwrap();
    assert_eq!(fake.state.lock().since, [read, prepare_ts, prepare_ts]);
}

#[tokio::test(start_paused = true)]
async fn shards_that_were_only_read_vote_first_and_bound_the_records() {
    let (fake, gateway) = warm_cluster().await;
    let txn = two_shards(&gateway).await;
    txn.get(k("q"), Locking::SHARED).await.unwrap();
    fake.trace();
    let max_ts = Timestamp::from_nanos(2_000_000_000);
    fake.answer("g4 Prepare", Ok(Response::Voted(Vote { prepare_ts: Timestamp::ZERO, max_ts })));
    txn.commit().await.unwrap();
    settle().await;
    expect(
        &fake.trace(),
        &[
            "n3 g4 Prepare t4 r4 {} -> b",
            "n1 g2 Prepare t4 {b=1} -> b max 2000000000 with [i]",
            "n2 g3 Prepare t4 {i=2} -> b max 2000000000",
            "n1 g2 Resolve t4 committed",
            "n2 g3 Resolve t4 committed",
            "n3 g4 Resolve t4 committed",
            "n1 g2 Forget t4",
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_lost_vote_is_no_refusal() {
    let (fake, gateway) = warm_cluster().await;
    for (lost, is_commit) in [("g3 Prepare", false), ("g2 Prepare", false), ("g3 Prepare", true)] {
        let txn = two_shards(&gateway).await;
        fake.lose_answer(lost);
        let commit_ts = Timestamp::from_nanos(77);
        if is_commit {
            // Recovery was faster than this gateway.
            fake.answer("aborted", Ok(Response::Done));
            fake.answer("QueryOutcome", Ok(Response::Outcome(Some(Outcome::Committed(commit_ts)))));
        }
        let result = txn.commit().await;
        settle().await;
        let trace = fake.trace();
        let order = ["g2 Resolve", "g2 QueryOutcome", "g3 Resolve"].map(|word| trace.find(word));
        assert!(order.is_sorted() && order[0].is_some(), "{trace}");
        if is_commit {
            assert_eq!(result, Ok(Some(commit_ts)));
            assert_eq!((fake.value("b"), fake.value("i")), (Some(v("1")), Some(v("2"))));
        } else {
            assert_eq!(result, Err(KvError::Retry { reason: RetryReason::Recovered }));
            assert_eq!((fake.value("b"), fake.value("i")), (None, None));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_lost_with_a_record_in_flight_has_not_refused() {
    let (fake, gateway) = warm_cluster().await;
    let txn = two_shards(&gateway).await;
    fake.answer("g3 Prepare", Err(ShardError::OutcomeUnknown));
    assert_eq!(txn.commit().await, Err(KvError::Retry { reason: RetryReason::Recovered }));
    assert!(fake.trace().contains("n1 g2 QueryOutcome t4 at b abort=true"));
}

#[tokio::test(start_paused = true)]
async fn without_a_coordinator_the_outcome_is_not_known_and_nobody_is_told() {
    let (fake, gateway) = warm_cluster().await;
    let txn = two_shards(&gateway).await;
    fake.state.lock().last_word = Some("g3 Prepare");
    assert_eq!(txn.commit().await, Err(KvError::Ambiguous));
    settle().await;
    let trace = fake.trace();
    assert!(!trace.contains("g3 Resolve") && !trace.contains("committed"), "{trace}");
}
