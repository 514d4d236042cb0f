//! A cluster starts with time masters that are ahead, commits there, and comes back by `meridian clock shift-back`.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use tokio_postgres::{Error, SimpleQueryMessage};

const NODES: [usize; 3] = [0, 1, 2];
const MASTERS: [usize; 3] = [3, 4, 5];
const PATIENCE: Duration = Duration::from_secs(90);

const SET_UP: [&str; 11] = [
    "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v int UNIQUE)",
    "CREATE TABLE IF NOT EXISTS bulk AS SELECT k, repeat('x', 200) AS v FROM generate_series(1, 10000) k",
    "CREATE TABLE IF NOT EXISTS visit (k int PRIMARY KEY, ends timestamptz)
     WITH (ttl_expiration_expression = 'ends', ttl_job_cron = '1 seconds')",
    "INSERT INTO visit VALUES (1, now() + interval '55 min') ON CONFLICT DO NOTHING",
    "CREATE TABLE IF NOT EXISTS dropped AS SELECT 7 AS k",
    "DROP TABLE IF EXISTS dropped",
    "CREATE SEQUENCE IF NOT EXISTS s",
    "ALTER DATABASE defaultdb SET AVAILABLE (copies_per_region = 1)",
    "CREATE TABLE IF NOT EXISTS cart (k int PRIMARY KEY, v int) LOCALITY AVAILABLE",
    "SELECT pg_create_logical_replication_slot('slot', 'pgoutput') WHERE NOT EXISTS (SELECT FROM pg_replication_slots)",
    "SET CLUSTER SETTING gc.ttl = '55min'",
];

async fn try_once(url: &str, sql: &str) -> Result<Vec<String>, Error> {
    let first = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or_default().to_owned()),
        _ => None,
    };
    Ok(connect(url).await?.simple_query(sql).await?.into_iter().filter_map(first).collect())
}

/// The first column of the answer. The statement is repeated while leaders change.
async fn run(url: &str, sql: &str) -> Vec<String> {
    let begun = Instant::now();
    loop {
        match tokio::time::timeout(PATIENCE, try_once(url, sql)).await {
            Ok(Ok(rows)) => return rows,
            failed => assert!(begun.elapsed() < PATIENCE, "{sql}: {failed:?}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn write(urls: [String; 3], rows: Arc<Mutex<Vec<usize>>>, stop: Arc<AtomicBool>) {
    for key in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let sql = format!("INSERT INTO t VALUES ({key}, {key})");
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(2), try_once(&urls[key % 3], &sql)).await
        {
            rows.lock().unwrap().push(key);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn set_masters(cluster: &mut Cluster, seconds: u64) {
    MASTERS.into_iter().for_each(|master| cluster.kill(master));
    MASTERS.into_iter().for_each(|master| cluster.restart_with(master, &[&format!("--offset={seconds}s")]));
}

/// The output of `meridian clock COMMAND`, if it succeeds.
async fn clock(cluster: &Cluster, command: &str) -> Option<String> {
    cluster.ask(0, &["clock", command, "--yes"]).await.ok()
}

/// The seconds by which a node's `now()` is ahead of this machine.
async fn lead(url: &str) -> f64 {
    let now: f64 = run(url, "SELECT extract(epoch FROM now())").await[0].parse().unwrap();
    now - SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

fn only_folder(parent: &Path) -> PathBuf {
    std::fs::read_dir(parent).unwrap().next().unwrap().unwrap().path()
}

/// Schedules backups, and returns a chain that KEEP removes in 55 minutes.
async fn schedule(url: &str, place: &Path) -> PathBuf {
    std::fs::create_dir_all(place).unwrap();
    let backup = format!("BACKUP TABLE visit INTO 'file://{}'", place.display());
    run(url, &backup).await;
    let chain = only_folder(place);
    // Without this file, the next backup begins another chain.
    std::fs::remove_file(only_folder(&chain).join("rows-000001")).unwrap();
    run(url, &backup).await;
    run(url, &format!("CREATE SCHEDULE often FOR {backup} EVERY '10 seconds' KEEP '55 min'")).await;
    chain
}

/// Returns once the schedule has begun this many further backups.
async fn await_backups(url: &str, place: &Path, more: usize) {
    let sql = &format!("SHOW BACKUPS IN 'file://{}'", place.display());
    let wanted = run(url, sql).await.len() + more;
    eventually("the schedule runs", PATIENCE, || async { run(url, sql).await.len() >= wanted }).await;
}

/// The jump has destroyed nothing, and the cluster says that it is catching up.
async fn check_kept(cluster: &Cluster, past: &str, chain: &Path) {
    let url = &cluster.url(0);
    await_backups(url, chain.parent().unwrap(), 2).await;
    assert!(chain.exists());
    run(url, "UNDROP TABLE dropped").await;
    assert_eq!(run(url, "TABLE dropped").await, ["7"]);
    run(url, "INSERT INTO visit VALUES (2, '2000-01-01') ON CONFLICT DO NOTHING").await;
    eventually("an expiry runs", PATIENCE, || async { run(url, "SELECT k FROM visit").await == ["1"] }).await;
    assert_eq!(run(url, past).await, ["10000"]);
    assert_ne!(run(url, "SELECT wal_status FROM pg_replication_slots").await, ["lost"]);
    assert!(cluster.metric(0, "meridian_trusted_time_lag_seconds").unwrap() > 600);
    assert!(cluster.status(0).contains("meridian clock accept"), "{}", cluster.status(0));
}

async fn check_back(cluster: &Cluster, past: &str, backup: &str) {
    let url = &cluster.url(0);
    assert!(lead(url).await.abs() < 60.0);
    assert_eq!(try_once(url, past).await.unwrap_err().code().unwrap().code(), "72000");
    assert_eq!(run(url, "SELECT wal_status FROM pg_replication_slots").await, ["lost"]);
    for sql in [
        "SELECT setval('s', 1000)",
        "SELECT pg_advisory_lock(7)",
        "UPDATE cart SET v = 3",
        "SET consistency = available; UPDATE cart SET v = 4",
        "CREATE INDEX IF NOT EXISTS later ON bulk (v, k)",
        "INSERT INTO visit VALUES (3, now()) ON CONFLICT DO NOTHING",
        &format!("BACKUP TABLE t INTO '{backup}'"),
    ] {
        run(url, sql).await;
    }
    let is_done = "SELECT (SELECT v FROM cart) = 4 AND NOT EXISTS (SELECT FROM visit WHERE k = 3)";
    eventually("a tentative write and an expiry", PATIENCE, || async { run(url, is_done).await == ["t"] })
        .await;
    for table in ["t", "bulk"] {
        assert_eq!(run(url, &format!("SELECT meridian.check_table('{table}')")).await, ["t"]);
    }
    assert_eq!(run(url, "SELECT meridian.scrub()").await, ["t"]);
}

async fn go_and_come_back(name: &str, seconds: u64, is_accepted: bool) {
    let mut cluster = Cluster::start(ClusterKind::Processes, name).await;
    let (url, backups) = (&cluster.url(0), cluster.data().join("backups"));
    std::fs::create_dir_all(&backups).unwrap();
    let backup = format!("file://{}", backups.display());
    for sql in SET_UP {
        run(url, sql).await;
    }
    run(url, &format!("BACKUP TABLE t INTO '{backup}'")).await;
    let scheduled = cluster.data().join("scheduled");
    let chain = schedule(url, &scheduled).await;
    let past = format!("SELECT count(*) FROM bulk AS OF SYSTEM TIME '{}'", run(url, "SELECT now()").await[0]);
    let (rows, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
    let writer = tokio::spawn(write(NODES.map(|node| cluster.url(node)), rows.clone(), stop.clone()));

    NODES.into_iter().for_each(|node| cluster.kill(node));
    set_masters(&mut cluster, seconds);
    NODES.into_iter().for_each(|node| cluster.restart(node));
    check_kept(&cluster, &past, &chain).await;
    if is_accepted {
        eventually("the command", PATIENCE, || async { clock(&cluster, "accept").await.is_some() }).await;
        eventually("the row expires", PATIENCE, || async { run(url, "TABLE visit").await.is_empty() }).await;
        eventually("KEEP removes the chain", PATIENCE, || async { !chain.exists() }).await;
    }
    run(url, "SELECT nextval('s') FROM generate_series(1, 50)").await;
    run(url, "INSERT INTO cart VALUES (1, 1) ON CONFLICT DO NOTHING").await;
    let holder = connect(url).await.unwrap();
    holder.batch_execute("SELECT pg_advisory_lock(7)").await.unwrap();
    // The absent node gets the backfill's sorted files from logs that were shifted.
    cluster.kill(2);
    run(url, "CREATE INDEX IF NOT EXISTS ahead ON bulk (k, v)").await;

    set_masters(&mut cluster, 0);
    // Until the nodes have polled the corrected masters, the command finds nothing to do.
    let is_back =
        || async { clock(&cluster, "shift-back").await.is_some_and(|said| said.contains(": is back")) };
    eventually("the command", PATIENCE, is_back).await;
    run(url, "DELETE FROM t WHERE k < 0").await;
    cluster.restart(2);
    cluster.wait_ready(2).await;
    let is_over =
        || async { clock(&cluster, "shift-back").await.is_some_and(|said| said.contains("nothing to do")) };
    eventually("a repeated command does nothing", PATIENCE, is_over).await;
    stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();

    check_back(&cluster, &past, &backup).await;
    await_backups(url, &scheduled, 1).await;
    let found = run(&cluster.url(2), "SELECT k FROM t").await;
    let lost: Vec<usize> =
        rows.lock().unwrap().iter().copied().filter(|k| !found.contains(&k.to_string())).collect();
    assert_eq!(lost, [0; 0]);
    assert_eq!(
        std::fs::read_dir(&backups).unwrap().count(),
        2,
        "the new history has begun a chain of its own"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_comes_back_from_an_hour_ahead() {
    go_and_come_back("hour-ahead", 3_600, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_comes_back_from_a_year_ahead_that_was_accepted() {
    go_and_come_back("year-ahead", 365 * 86_400, true).await;
}

/// The keepers take over the masters' wrong time, and then serve ahead of their system clocks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keepers_come_back_from_an_hour_ahead() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "keepers-ahead").await;
    NODES.into_iter().for_each(|node| cluster.kill(node));
    set_masters(&mut cluster, 3_600);
    NODES.into_iter().for_each(|node| cluster.restart(node));
    let is_changed = || async {
        let said = cluster.ask(0, &["clock", "source", "cluster"]).await;
        assert!(!format!("{said:?}").contains("upgrade"), "a node that starts must not judge yet: {said:?}");
        said.is_ok()
    };
    eventually("the source changes", PATIENCE, is_changed).await;
    // A node that has not stored the change refuses to start without its flag.
    for node in NODES {
        let is_known = || async {
            let said = cluster.ask(node, &["clock", "source"]).await;
            said.is_ok_and(|said| said.starts_with("source: cluster"))
        };
        eventually("the node knows the source", PATIENCE, is_known).await;
    }
    run(&cluster.url(0), "CREATE TABLE IF NOT EXISTS t AS SELECT 1 AS v").await;
    NODES.into_iter().for_each(|node| cluster.signal(node, "TERM"));
    for node in NODES {
        eventually("the node stops", PATIENCE, || std::future::ready(cluster.ended(node).is_some())).await;
    }
    MASTERS.into_iter().for_each(|master| cluster.kill(master));
    for node in NODES {
        cluster.remove_flag(node, "--time-masters");
        cluster.restart(node);
    }
    for node in NODES {
        assert!(lead(&cluster.url(node)).await > 3_000.0);
    }
    run(&cluster.url(0), "UPDATE t SET v = 2").await;

    let is_back =
        || async { clock(&cluster, "shift-back").await.is_some_and(|said| said.contains(": is back")) };
    eventually("the command", PATIENCE, is_back).await;
    for node in NODES {
        assert!(lead(&cluster.url(node)).await.abs() < 60.0);
        assert_eq!(run(&cluster.url(node), "TABLE t").await, ["2"]);
    }
    run(&cluster.url(1), "UPDATE t SET v = 3").await;
    assert_eq!(run(&cluster.url(2), "TABLE t").await, ["3"]);
}
