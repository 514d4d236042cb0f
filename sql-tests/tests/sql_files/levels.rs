//! What each isolation level forbids, and what it lets pass.

use meridian_sql_tests::isolation::{Conflicts, Spec, Verdict};
use meridian_sql_tests::{Cluster, ClusterKind, connect, package_folder};

/// The specs in which PostgreSQL 15 lets an interleaving pass that is not serializable. These are forms of write skew.
const REPEATABLE_READ: [&str; 5] = ["g1c", "g1c-predicate", "g2", "g2-item", "g2-two-edges"];

/// What it lets pass besides: lost updates, and reads of several moments. It also does so in `g0-predicate` and `pmp-write`,
/// where Meridian runs the statement again.
const READ_COMMITTED: [&str; 8] =
    ["g-single", "g-single-predicate", "g-single-write", "g1b", "otv", "p4", "p4-predicate", "pmp"];

/// The weaker levels, each with the specs that show an anomaly there.
fn weaker_levels() -> [(&'static str, Vec<&'static str>); 2] {
    [
        ("READ COMMITTED", [&REPEATABLE_READ[..], &READ_COMMITTED[..]].concat()),
        ("REPEATABLE READ", REPEATABLE_READ.to_vec()),
    ]
}

/// Runs all specs at a level. Returns the sorted names of those with an interleaving that is not serializable.
async fn anomalies(cluster: &Cluster, level: &str, vary: fn(Spec) -> Spec) -> Vec<String> {
    let urls: Vec<String> = (0..3).map(|node| cluster.url(node)).collect();
    let mut shown = Vec::new();
    for file in super::files_in(&package_folder().join("isolation"), "spec") {
        let name = file.file_stem().unwrap().to_str().unwrap().to_owned();
        let text = std::fs::read_to_string(&file).unwrap();
        let spec =
            vary(Spec::parse(&text.replace("BEGIN;", &format!("BEGIN ISOLATION LEVEL {level};"))).unwrap());
        let reports = super::run_routed(&urls, &name, &spec, Conflicts::Hidden).await;
        assert_eq!(reports.len(), spec.interleavings(), "{name}: {:?}", reports[0].verdict);
        for report in &reports {
            assert!(report.committed + report.given_up > 0, "{name} at {level}:\n{}", report.trace);
            // The specs of dirty reads write this value, and never commit it.
            let is_dirty = name.starts_with("g1") && report.trace.contains("|101");
            assert!(!is_dirty, "{name} at {level}:\n{}", report.trace);
        }
        if reports.iter().any(|report| report.verdict != Verdict::Serializable) {
            shown.push(name);
        }
    }
    shown.sort();
    shown
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn weaker_levels_show_their_own_anomalies_and_no_others() {
    let cluster = Cluster::start(ClusterKind::Demo, "levels").await;
    for (level, mut allowed) in weaker_levels() {
        allowed.sort_unstable();
        assert_eq!(anomalies(&cluster, level, |spec| spec).await, allowed, "{level}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_that_begins_at_any_step_adds_no_anomaly() {
    const LOAD: &str = "INSERT INTO aside.ballast SELECT repeat('x', 400) FROM generate_series(1, 5)";
    let cluster = Cluster::start_with_small_loads("loaded-levels").await;
    // The judge compares only the tables of the schema `public`.
    let ballast = "CREATE SCHEMA aside; CREATE TABLE aside.ballast (pad text)";
    connect(&cluster.url(0)).await.unwrap().batch_execute(ballast).await.unwrap();
    for (level, allowed) in weaker_levels().into_iter().chain([("SERIALIZABLE", Vec::new())]) {
        let shown = anomalies(&cluster, level, |spec| spec.with_roaming_step("load", LOAD)).await;
        assert!(shown.iter().all(|name| allowed.contains(&name.as_str())), "{level}: {shown:?}");
    }
    assert!(cluster.has_had_loads());
}

/// As the workers of `pg_dump --jobs` do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exported_snapshot_shows_the_same_rows_at_another_node() {
    let cluster = Cluster::start(ClusterKind::Demo, "exported").await;
    let (leader, worker) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(1)).await.unwrap());
    leader.batch_execute("CREATE TABLE t (n int)").await.unwrap();
    for (before, access) in [(0_i64, "READ ONLY"), (1, "READ WRITE")] {
        let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ, {access}");
        leader.batch_execute(&begin).await.unwrap();
        let name: String = leader.query_one("SELECT pg_export_snapshot()", &[]).await.unwrap().get(0);
        worker.batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
        worker.batch_execute(&format!("{begin}; SET TRANSACTION SNAPSHOT '{name}'")).await.unwrap();
        for client in [&leader, &worker] {
            let rows: i64 = client.query_one("SELECT count(*) FROM t", &[]).await.unwrap().get(0);
            assert_eq!(rows, before, "{access}");
            client.batch_execute("COMMIT").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_tables_are_seen_on_an_old_snapshot() {
    let cluster = Cluster::start(ClusterKind::Demo, "old-temporary").await;
    let (leader, worker) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(0)).await.unwrap());
    worker.batch_execute("CREATE TABLE t (n int)").await.unwrap();
    leader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    let name: String = leader.query_one("SELECT pg_export_snapshot()", &[]).await.unwrap().get(0);
    let import = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'");
    worker.batch_execute("CREATE TEMPORARY TABLE t (n int)").await.unwrap();
    worker.batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
    for (begin, end) in [(&*import, "COMMIT"), ("SET read_staleness = 'exact 1ms'", "RESET read_staleness")] {
        worker.batch_execute(begin).await.unwrap();
        let rows: i64 = worker.query_one("SELECT count(*) FROM t", &[]).await.unwrap().get(0);
        assert_eq!(rows, 1, "{begin}");
        worker.batch_execute(end).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_access_mode_changes_under_an_imported_snapshot() {
    let cluster = Cluster::start(ClusterKind::Demo, "imported-modes").await;
    let (leader, worker) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(0)).await.unwrap());
    worker.batch_execute("CREATE TABLE t (n int)").await.unwrap();
    leader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    let name: String = leader.query_one("SELECT pg_export_snapshot()", &[]).await.unwrap().get(0);
    let import = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'");
    for (change, may_write) in [
        ("SELECT set_config('transaction_read_only', 'on', true)", false),
        ("SAVEPOINT s; SET TRANSACTION READ ONLY; ROLLBACK TO s", true),
    ] {
        worker.batch_execute(&import).await.unwrap();
        worker.batch_execute(change).await.unwrap();
        let refusal = worker.batch_execute("INSERT INTO t VALUES (1)").await.err();
        let state = refusal.as_ref().map(|error| error.code().unwrap().code());
        assert_eq!(state, (!may_write).then_some("25006"), "{change}");
        worker.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_keeps_its_snapshot_at_read_committed() {
    let cluster = Cluster::start(ClusterKind::Demo, "cursor-snapshot").await;
    let (reader, writer) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(1)).await.unwrap());
    for sql in [
        "CREATE TABLE t (k int PRIMARY KEY, n int)",
        "INSERT INTO t SELECT generate_series(1, 9000), 0",
        "CREATE TABLE other (k int)",
        "CREATE PROCEDURE idle() LANGUAGE plpgsql AS 'BEGIN END'",
        "CREATE FUNCTION last_n() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM t WHERE k = 9000); END'",
        "PREPARE same(int) AS SELECT $1",
    ] {
        reader.batch_execute(sql).await.unwrap();
    }
    let mut committed = 0;
    for command in [
        "DO 'BEGIN END'",
        "CALL idle()",
        "EXECUTE same(1)",
        "LOCK other",
        "FETCH opened",
        "CLOSE opened",
        "DO $$ DECLARE n int := last_n(); c refcursor := 'c'; BEGIN MOVE 5000 IN c; ASSERT n = last_n(); END $$",
    ] {
        for start in ["MOVE 0 c", "MOVE c"] {
            for sql in [
                "BEGIN ISOLATION LEVEL READ COMMITTED",
                "DO $$ DECLARE c refcursor := 'opened'; BEGIN OPEN c FOR SELECT 1; END $$",
                "DECLARE c CURSOR FOR SELECT n FROM t ORDER BY k",
                start,
            ] {
                reader.batch_execute(sql).await.unwrap();
            }
            writer.batch_execute("UPDATE t SET n = n + 1 WHERE k = 9000").await.unwrap();
            reader.batch_execute(command).await.unwrap();
            let n: i32 = reader.query_one("FETCH ABSOLUTE 9000 c", &[]).await.unwrap().get(0);
            assert_eq!(n, committed, "{start}; {command}");
            committed += 1;
            reader.batch_execute("COMMIT").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_gives_no_row_whose_writes_are_undone() {
    let cluster = Cluster::start(ClusterKind::Demo, "undone-writes").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for kind in ["TEMPORARY", ""] {
        for sql in [
            "BEGIN",
            format!("CREATE {kind} TABLE pad (n int)").as_str(),
            "INSERT INTO pad VALUES (1)",
            "CREATE TABLE three AS SELECT generate_series(1, 3) AS n",
            "CREATE FUNCTION jot() RETURNS int LANGUAGE plpgsql AS 'BEGIN UPDATE pad SET n = n + 1; RETURN 1; END'",
            "DECLARE c CURSOR FOR SELECT jot() FROM three",
            "SAVEPOINT s",
            "FETCH 1 FROM c",
            "ROLLBACK TO s",
        ] {
            client.batch_execute(sql).await.unwrap();
        }
        // The cursor fails if it has computed rows ahead.
        match client.batch_execute("FETCH ALL FROM c").await {
            Ok(()) => {
                let n: i32 = client.query_one("SELECT n FROM pad", &[]).await.unwrap().get(0);
                assert_eq!(n, 3, "{kind}");
            }
            Err(error) => assert_eq!(error.code().unwrap().code(), "55000"),
        }
        client.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_dml_does_not_read_prepared_literals_again() {
    let cluster = Cluster::start(ClusterKind::Demo, "prepared-literals").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for sql in [
        "CREATE TABLE days (k int PRIMARY KEY, day date)",
        "SET autocommit_dml_mode = 'partitioned_non_atomic'",
        "PREPARE change AS UPDATE days SET day = '1/2/2020'",
        "SET DateStyle = 'ISO, DMY'",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    let refusal = client.batch_execute("EXECUTE change").await.unwrap_err();
    assert_eq!(refusal.code().unwrap().code(), "0A000");
}
