//! A short form of `chaos standby`.

use meridian_sql_tests::Sites;
use meridian_sql_tests::standby_drill::{self, Cause, Change};

/// A killed synchronous primary and a switch-over lose nothing. An asynchronous primary that is cut off leaves a prefix.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_hold_across_changes_of_role() {
    let Some(mut sites) = Sites::start_apart("standby", 1).await else { return };
    let changes = [(Cause::Kill, true), (Cause::Cut, false), (Cause::Switch, false)]
        .map(|(cause, is_synchronous)| Change { cause, is_synchronous });
    let counts = standby_drill::run(&mut sites, &changes, 1).await;
    assert!(counts.receipts > 0, "{counts:?}");
}
