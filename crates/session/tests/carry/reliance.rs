//! M-2 for a routine that has committed, and so cannot run again (docs/decisions/0165).

use std::time::Duration;

use meridian_services::planted::Bug;

use super::{LEVELS, begun, finds, run, value};

/// Each batch takes so long that changes find the routine in their way.
const BATCHES: &str = "do $$ begin commit; for i in 1..8 loop
    update t set a = a + 1 where id = 1; perform pg_sleep(0.04); update t set a = a + 1 where id = 2; commit;
    end loop; end $$";

async fn change_beside_batches(level: &str, change: &str) {
    let (_world, mut tool, mut app) = begun(level, "commit").await;
    run(&mut tool, "alter table t add spare int").await;
    run(&mut app, &format!("set default_transaction_isolation = '{level}'")).await;
    let migrate = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        run(&mut tool, change).await
    };
    tokio::join!(run(&mut app, BATCHES), migrate);
    assert_eq!(value(&mut tool, "select sum(a), meridian.check_table('t') from t").await, "22 | t");
}

#[tokio::test]
async fn a_loop_of_commits_outlives_changes_at_each_level() {
    for level in LEVELS {
        for change in ["alter table t drop spare", "alter table t alter a type numeric"] {
            change_beside_batches(level, change).await;
        }
    }
}

#[tokio::test]
async fn a_change_that_does_not_wait_for_the_loop_is_found() {
    let beside_a_drop = || change_beside_batches(LEVELS[0], "alter table t drop spare");
    assert!(finds(Bug::RelianceHoldsNothing, beside_a_drop()).await);
}

/// The change must take effect while the loop runs, although that leaves no gap by itself.
async fn drop_within_a_loop() {
    let (_world, mut tool, mut app) = begun(LEVELS[0], "commit").await;
    let batches = "do $$ begin commit; for i in 1..6 loop
        insert into log select count(*) from pg_attribute where attrelid = 't'::regclass and attname = 'a';
        perform pg_sleep(0.15) from t where id = 1; commit; end loop; end $$";
    let migrate = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        run(&mut tool, "alter table t drop a").await
    };
    tokio::join!(run(&mut app, batches), migrate);
    assert_eq!(value(&mut tool, "select min(a) from log").await, "0");
}

#[tokio::test]
async fn a_loop_of_long_transactions_lets_a_change_go_first() {
    drop_within_a_loop().await;
    assert!(finds(Bug::ClosureStopsNobody, drop_within_a_loop()).await);
}
