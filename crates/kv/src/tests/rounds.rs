//! The requests and rounds of commits at cluster version 3.

use std::sync::Arc;
use std::time::Duration;

use meridian_keys::{Direction, IndexId, KeyBuilder, TableId};
use meridian_kv_api::{Batching, Kv, KvError, KvTxn, KvWrite, Locking, ReadWriteOptions, Reads};
use meridian_shard::{Outcome, Recovery};
use meridian_types::{ClusterVersion, Gate, Key, Timestamp};
use tokio::time::sleep;

use super::fake::{begin, group, k, put, v, warm_cluster};
use super::replicas::{Node, start};
use crate::{Gateway, Recoverer};

fn open_gate(gateway: &Gateway) {
    let known = ClusterVersion::default();
    known.learn(Gate::Replication3.version()).unwrap();
    gateway.set_version(Arc::new(known));
}

async fn two_shards() -> (Arc<Node>, Gateway) {
    let (node, gateway, _) = start().await;
    open_gate(&gateway);
    sleep(Duration::from_millis(50)).await;
    node.take_work();
    (node, gateway)
}

async fn reader(gateway: &Gateway, keys: &[&str]) -> Box<dyn KvTxn> {
    let txn = gateway.begin(ReadWriteOptions { reads: Reads::Proved, ..Default::default() });
    txn.multi_get(keys.iter().map(|key| k(key)).collect(), Locking::PLAIN).await.unwrap();
    txn
}

async fn commit(txn: Box<dyn KvTxn>, keys: &[&str], value: &str) -> Result<(), KvError> {
    txn.write(keys.iter().flat_map(|key| put(key, value)).collect()).await?;
    txn.commit().await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn only_prepare_records_cost_rounds() {
    let (node, gateway) = two_shards().await;
    for i in 0..50 {
        let txn = reader(&gateway, &["b", "n"]).await;
        assert_eq!(txn.get(k("n"), Locking::PLAIN).await.unwrap(), (i > 0).then(|| v(&i.to_string())));
        commit(txn, &["b", "n"], &(i + 1).to_string()).await.unwrap();
    }
    sleep(Duration::from_secs(5)).await;
    let (requests, rounds) = node.take_work();
    let counts = ["Read", "Prepare", "Conclude", "ForgetAll", "Resolve"].map(|r| requests.matches(r).count());
    assert_eq!(counts, [150, 100, 100, 2, 0]);
    assert!(rounds <= 130, "{rounds} rounds");
}

#[tokio::test(start_paused = true)]
async fn reads_are_proved_by_the_messages_of_the_commit() {
    let (node, gateway) = two_shards().await;
    commit(reader(&gateway, &["c", "o"]).await, &["b"], "1").await.unwrap();
    sleep(Duration::from_millis(50)).await;
    assert_eq!(node.take_work(), ("Read Read Prepare Decide Resolve".into(), 1));
    for changed in ["c", "o"] {
        for written in [&["b"][..], &["b", "n"]] {
            let txn = reader(&gateway, &["c", "o"]).await;
            commit(begin(&gateway), &[changed], "2").await.unwrap();
            assert!(matches!(commit(txn, written, "3").await, Err(KvError::Retry { .. })));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reads_that_a_leader_has_forgotten_are_compared() {
    let (node, gateway) = two_shards().await;
    let (unchanged, changed) = (reader(&gateway, &["o"]).await, reader(&gateway, &["p"]).await);
    commit(begin(&gateway), &["p", "q", "r"], &"x".repeat(600 << 10)).await.unwrap();
    node.take_work();
    commit(unchanged, &["b", "n"], "1").await.unwrap();
    assert!(node.take_work().0.starts_with("Prepare Prepare Read Prepare"));
    assert!(matches!(commit(changed, &["b", "n"], "2").await, Err(KvError::Retry { .. })));
}

fn row(id: i64) -> Key {
    let mut key = KeyBuilder::index(TableId::new(100), IndexId::PRIMARY);
    key.push_int(id, Direction::Ascending);
    key.finish()
}

#[tokio::test(start_paused = true)]
async fn a_lone_insert_is_one_call_and_confirms_its_assumptions_before_an_error() {
    let (fake, gateway) = warm_cluster().await;
    open_gate(&gateway);
    let insert = async || {
        let txn = begin(&gateway);
        txn.set_batching(Batching { reads: true, locks: true, checks: true, ..Batching::default() });
        assert_eq!(txn.get(row(1), Locking::EXCLUSIVE).await, Ok(None));
        txn.write(vec![KvWrite { key: row(1), value: Some(v("1")) }]).await.unwrap();
        txn.end_statement();
        txn
    };
    insert().await.commit().await.unwrap();
    assert_eq!(fake.trace().lines().count(), 1);
    assert!(matches!(insert().await.rollback_confirmed().await, Err(KvError::Retry { .. })));
}

/// A part that got a plain `Resolve` would answer the coordinator's recovery with an abort.
#[tokio::test(start_paused = true)]
async fn recovery_tells_nobody_before_the_coordinator() {
    let (fake, gateway) = warm_cluster().await;
    let (id, outcome) = (begin(&gateway).id().unwrap(), Outcome::Committed(Timestamp::from_nanos(9)));
    fake.state.lock().leaders.remove(&group(4));
    let participants = vec![k("q"), k("i")];
    gateway.recover(Recovery::TellParticipants { id, outcome, participants, here: k("b") }).await;
    assert!(!fake.trace().contains("g3 Resolve"));
}

#[tokio::test(start_paused = true)]
async fn one_of_two_commits_that_wait_for_each_others_votes_yields() {
    let (node, gateway) = two_shards().await;
    let (one, other) = (reader(&gateway, &["b"]).await, reader(&gateway, &["n"]).await);
    node.delay_answers();
    let both = futures::future::join(commit(one, &["n"], "1"), commit(other, &["b"], "2"));
    let ends = tokio::time::timeout(Duration::from_millis(600), both).await.unwrap();
    assert_eq!(ends, (Ok(()), Err(KvError::Retry { reason: meridian_kv_api::RetryReason::WouldDeadlock })));
}
