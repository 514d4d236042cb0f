use std::time::Duration;

use meridian_kv_api::Locking;
use meridian_shard::ShardError;
use tokio::time::{sleep, timeout};

use super::fake::*;
use crate::Gateway;

fn unserved(gateway: &Gateway) -> Vec<(u64, bool)> {
    gateway.unserved().iter().map(|shard| (shard.group.get(), shard.is_refused)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_shard_stays_unserved_after_its_clients_have_left_until_it_answers() {
    let (fake, gateway) = warm_cluster().await;
    tokio::spawn(gateway.clone().probe_suspects());
    fake.state.lock().dead.insert(node(2));
    let txn = begin(&gateway);
    assert!(timeout(Duration::from_secs(4), txn.get(k("i"), Locking::SHARED)).await.is_err());
    drop(txn);
    assert_eq!(unserved(&gateway), [], "an election may take so long");
    for pause in [7, 60] {
        sleep(Duration::from_secs(pause)).await;
        assert_eq!(unserved(&gateway), [(3, false)]);
    }
    fake.state.lock().dead.clear();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(unserved(&gateway), []);
    fake.trace();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(fake.trace(), "", "a sound cluster is not probed");
}

#[tokio::test(start_paused = true)]
async fn probes_do_not_clear_a_shard_that_refuses_calls() {
    let (fake, gateway) = warm_cluster().await;
    tokio::spawn(gateway.clone().probe_suspects());
    (0..1_000).for_each(|_| fake.answer("g3 Read", Err(ShardError::Overloaded)));
    assert!(begin(&gateway).get(k("i"), Locking::SHARED).await.is_err());
    assert_eq!(unserved(&gateway), [(3, true)]);
}
