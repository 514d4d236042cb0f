//! Transactions whose locks move while they are open.

use std::sync::Arc;
use std::time::Duration;

use meridian_kv_api::{Kv, KvError, KvTxn, LockWait, Locking, ReadWriteOptions, Reads, RetryReason};
use meridian_types::{ClusterVersion, Gate};
use tokio::time::sleep;

use super::fake::{begin, descriptor, group, k, node, put, warm_cluster};
use super::replicas::start;
use crate::{Gateway, Urgency};

fn open_gate(gateway: &Gateway) {
    let known = ClusterVersion::default();
    known.learn(Gate::Replication6.version()).unwrap();
    gateway.set_version(Arc::new(known));
}

/// A busy transaction whose lock on "j" a split has moved before the first heartbeat.
async fn divided(reads: Reads) -> (Gateway, Box<dyn KvTxn>) {
    let (_, gateway, admin) = start().await;
    open_gate(&gateway);
    let txn = gateway.begin(ReadWriteOptions { reads, ..Default::default() });
    txn.multi_get(vec![k("b"), k("j")], Locking::EXCLUSIVE).await.unwrap();
    sleep(Duration::from_millis(800)).await;
    admin.split_by_itself(k("g"), Urgency::ForLoad).await.unwrap();
    txn.get(k("c"), Locking::EXCLUSIVE).await.unwrap();
    (gateway, txn)
}

#[tokio::test(start_paused = true)]
async fn a_split_for_load_aborts_no_busy_transaction_below_serializable() {
    for reads in [Reads::Statement, Reads::Snapshot] {
        let (_gateway, txn) = divided(reads).await;
        txn.write([put("b", "1"), put("j", "1")].concat()).await.unwrap();
        assert!(txn.commit().await.unwrap().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_commit_frees_both_halves() {
    for written in [&[][..], &["n"], &["b", "n"]] {
        let (gateway, txn) = divided(Reads::Locked).await;
        txn.write(written.iter().flat_map(|key| put(key, "1")).collect()).await.unwrap();
        assert_eq!(txn.commit().await, Err(KvError::Retry { reason: RetryReason::LocksLost }));
        sleep(Duration::from_millis(500)).await;
        let at_once = Locking { wait: LockWait::NoWait, ..Locking::EXCLUSIVE };
        let found = begin(&gateway).multi_get(vec![k("b"), k("j")], at_once).await;
        assert_eq!(found, Ok(vec![None, None]), "{written:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_awaits_the_next_leader_of_a_shard_whose_members_have_changed() {
    let (fake, gateway) = warm_cluster().await;
    open_gate(&gateway);
    let txn = begin(&gateway);
    txn.get(k("i"), Locking::SHARED).await.unwrap();
    fake.map(&descriptor(3, 2, "h", Some("p")));
    fake.state.lock().leaders.remove(&group(3));
    let elect = async {
        sleep(Duration::from_millis(100)).await;
        fake.state.lock().leaders.insert(group(3), node(3));
    };
    assert_eq!(tokio::join!(biased; txn.commit(), elect), (Ok(None), ()));
}
