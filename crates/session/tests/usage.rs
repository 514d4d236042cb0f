//! What `pg_stat_user_tables` and `pg_stat_user_indexes` count.

use super::{World, run_block};

#[tokio::test]
async fn reads_and_writes_are_counted_by_table_and_index() {
    let world = World::new().await;
    let mut root = world.session().await;
    run_block(&mut root, "create table t (a int primary key, b int, c int); create index t_b on t (b)").await;
    let tables = "select seq_scan, seq_tup_read, idx_scan, idx_tup_fetch, n_tup_ins, n_tup_upd, n_tup_del \
                  from pg_stat_user_tables where relname = 't'";
    let mut counted = async |sql: &str, look: &str| {
        let out = run_block(&mut root, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
        run_block(&mut root, look).await.lines().nth(1).unwrap().replace(" |", "")
    };
    for (sql, counts) in [
        ("select 1", "0 0 0 0 0 0 0"),
        ("insert into t select g, g, g from generate_series(1, 10) g", "0 0 0 0 10 0 0"),
        ("select c from t where c = 3", "1 10 0 0 10 0 0"),
        ("select c from t where a = 3", "1 10 1 1 10 0 0"),
        ("select c from t where a = 99", "1 10 2 1 10 0 0"),
        ("select c from t where b = 3", "1 10 3 2 10 0 0"),
        ("update t set c = 0 where a = 1", "1 10 4 3 10 1 0"),
        ("delete from t where a > 8", "1 10 5 5 10 1 2"),
        ("insert into t values (1), (20) on conflict (a) do update set c = 7", "1 10 5 5 11 2 2"),
    ] {
        assert_eq!(counted(sql, tables).await, counts, "{sql}");
    }
    let index = "select idx_scan, idx_tup_read from pg_stat_user_indexes where indexrelname = 't_b'";
    assert_eq!(counted("select 1", index).await, "1 1");
}

/// Loads a table twice, and returns the virtual seconds from the second load to its analysis. It waits for at most 100.
async fn wait_for_second_analysis() -> u32 {
    let world = World::new().await;
    let mut root = world.session().await;
    run_block(&mut root, "create table t (a int)").await;
    let mut waits = Vec::new();
    let loads = async {
        for count in 1..=2 {
            run_block(&mut root, "insert into t select generate_series(1, 200)").await;
            let analyzed = format!(
                "select 1 from pg_stat_user_tables where relname = 't' and autoanalyze_count = {count}"
            );
            let mut seconds = 0;
            while seconds < 100 && run_block(&mut root, &analyzed).await.ends_with("SELECT 0\n") {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                world.kv.advance(meridian_types::Duration::from_secs(1));
                seconds += 1;
            }
            waits.push(seconds);
        }
    };
    world.factory.services().clone().keep_statistics(loads).await;
    assert!(waits[0] < 40, "{waits:?}");
    waits[1]
}

#[tokio::test(start_paused = true)]
async fn a_load_that_ends_within_a_minute_of_an_analysis_is_analyzed_after_that_minute() {
    let wait = wait_for_second_analysis().await;
    assert!((50..100).contains(&wait), "{wait}");
}

#[tokio::test(start_paused = true)]
async fn an_analysis_without_a_pause_is_found() {
    use meridian_schema::planted::{Bug, PLANTED};
    PLANTED.set(Some(Bug::AnalysisHasNoPause));
    let wait = wait_for_second_analysis().await;
    PLANTED.set(None);
    assert!(wait < 50, "{wait}");
}

#[tokio::test(start_paused = true)]
async fn a_postponed_analysis_that_is_forgotten_is_found() {
    use meridian_services::planted::{Bug, PLANTED};
    PLANTED.set(Some(Bug::PostponedAnalysisIsForgotten));
    let wait = wait_for_second_analysis().await;
    PLANTED.set(None);
    assert_eq!(wait, 100);
}
