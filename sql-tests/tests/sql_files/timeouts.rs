//! Timeouts over the wire: each ends what it says, and nothing else. The other session keeps its lock for as long as the
//! test wants, so that no wait ends by luck. Both are at one node: of transactions that begin at different ones within epsilon,
//! the second one may count as the older, and take the lock.

use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use tokio_postgres::{Client, Error, NoTls};

fn code(error: &Error) -> &str {
    error.code().map_or("none", |code| code.code())
}

fn message(error: &Error) -> &str {
    error.as_db_error().map_or("none", |db| db.message())
}

async fn count(client: &Client, sql: &str) -> i64 {
    client.query_one(sql, &[]).await.unwrap().get(0)
}

async fn cluster(name: &str) -> Cluster {
    let cluster = Cluster::start(ClusterKind::Demo, name).await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client
        .batch_execute(
            "CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL);
             CREATE INDEX t_n ON t (n);
             INSERT INTO t SELECT x, x FROM generate_series(1, 10) g(x)",
        )
        .await
        .unwrap();
    cluster
}

/// On the node that leads and on one that does not, statements that wait for a lock end with their timeout, and so do
/// those of a block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_for_locks_end_with_their_timeouts() {
    let cluster = cluster("lock-timeouts").await;
    for node in 0..2 {
        let holder = connect(&cluster.url(node)).await.unwrap();
        let other = connect(&cluster.url(node)).await.unwrap();
        holder.batch_execute("BEGIN; UPDATE t SET n = n WHERE id = 1").await.unwrap();
        for (setting, expected, said) in [
            ("lock_timeout", "55P03", "canceling statement due to lock timeout"),
            ("statement_timeout", "57014", "canceling statement due to statement timeout"),
        ] {
            other.batch_execute(&format!("SET {setting} = '60ms'")).await.unwrap();
            let waits = [
                // A locking read, by the short path and through the executor.
                "UPDATE t SET n = 0 WHERE id = 1",
                "UPDATE t SET n = 0 WHERE id + 0 = 1",
                "SELECT n FROM t WHERE id = 1 FOR UPDATE",
            ];
            for sql in waits {
                let error = other.batch_execute(sql).await.unwrap_err();
                assert_eq!((code(&error), message(&error)), (expected, said), "{setting}: {sql}");
            }
            // In a block: the error fails it; a savepoint brings it back, with the locks that it had.
            other.batch_execute("BEGIN; SELECT n FROM t WHERE id = 2 FOR UPDATE; SAVEPOINT s").await.unwrap();
            let error = other.batch_execute("DELETE FROM t WHERE id = 1").await.unwrap_err();
            assert_eq!(code(&error), expected);
            let error = other.batch_execute("SELECT 1").await.unwrap_err();
            assert_eq!(code(&error), "25P02");
            other.batch_execute("ROLLBACK TO s; UPDATE t SET n = 22 WHERE id = 2; COMMIT").await.unwrap();
            assert_eq!(count(&other, "SELECT n::bigint FROM t WHERE id = 2").await, 22);
            other.batch_execute(&format!("RESET {setting}")).await.unwrap();
        }
        // A lock that comes in time is no error, and SET LOCAL ends with its block.
        other.batch_execute("BEGIN; SET LOCAL lock_timeout = '20ms'; COMMIT; BEGIN; SELECT 1").await.unwrap();
        let waiting =
            tokio::spawn(async move { other.batch_execute("DELETE FROM t WHERE id = 1; COMMIT").await });
        let waits = "SELECT count(*) FROM meridian.locks WHERE NOT granted";
        let watcher = connect(&cluster.url(2)).await.unwrap();
        eventually("the other one waits", Duration::from_secs(30), || async {
            count(&watcher, waits).await > 0
        })
        .await;
        holder.batch_execute("COMMIT").await.unwrap();
        waiting.await.unwrap().unwrap();
        holder.batch_execute("INSERT INTO t VALUES (1, 1)").await.unwrap();
    }
}

/// ROLLBACK TO undoes the cancelled statement and keeps the earlier writes, also in a load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_wait_can_be_cancelled_within_a_savepoint() {
    let cluster = Cluster::start_with_small_loads("cancelled-waits").await;
    let (holder, waiter) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(0)).await.unwrap());
    let tables = "CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE); INSERT INTO parent VALUES (1, 1);
        CREATE TABLE child (id int REFERENCES parent); CREATE TABLE log (kept bool, pad text); CREATE SEQUENCE ids";
    holder.batch_execute(tables).await.unwrap();
    let waits = [
        ("SELECT FROM parent FOR UPDATE", "UPDATE parent SET code = 5 WHERE id = 1"),
        ("SELECT FROM parent FOR UPDATE", "DELETE FROM parent WHERE code + 0 = 1"),
        ("SELECT FROM parent FOR UPDATE", "INSERT INTO child VALUES (1)"),
        ("INSERT INTO parent VALUES (2, 2)", "INSERT INTO parent VALUES (3, 2)"),
        ("INSERT INTO parent VALUES (2, 2)", "INSERT INTO parent VALUES (2, 3) ON CONFLICT DO NOTHING"),
        ("INSERT INTO parent VALUES (2, 2)", "LOCK TABLE parent IN SHARE MODE"),
        ("LOCK TABLE parent IN SHARE MODE", "INSERT INTO parent VALUES (2, 2)"),
        ("ALTER SEQUENCE ids RESTART", "SELECT nextval('ids')"),
        ("SELECT pg_advisory_xact_lock(1)", "SELECT pg_advisory_lock(1)"),
    ];
    // A replay would hide a savepoint that has failed.
    waiter.batch_execute("SET transparent_retries = off").await.unwrap();
    for (held, wanted) in waits {
        for (setting, expected) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
            for rows in [1, 5] {
                let case = format!("{wanted}, by {setting}, after {rows} rows");
                let log = |kept: bool| {
                    format!("INSERT INTO log SELECT {kept}, repeat('x', 400) FROM generate_series(1, {rows})")
                };
                holder.batch_execute(&format!("BEGIN; {held}")).await.unwrap();
                let begin = format!(
                    "BEGIN ISOLATION LEVEL READ COMMITTED; {}; SAVEPOINT s; {}",
                    log(true),
                    log(false)
                );
                waiter.batch_execute(&begin).await.expect(&case);
                waiter.batch_execute(&format!("SET LOCAL {setting} = '250ms'")).await.unwrap();
                assert_eq!(code(&waiter.batch_execute(wanted).await.expect_err(&case)), expected, "{case}");
                waiter.batch_execute("ROLLBACK TO s; COMMIT").await.expect(&case);
                holder.batch_execute("ROLLBACK").await.unwrap();
                assert_eq!(count(&holder, "SELECT count(*) FROM log WHERE NOT kept").await, 0, "{case}");
                assert_eq!(holder.execute("DELETE FROM log", &[]).await.unwrap(), rows, "{case}");
            }
        }
    }
    assert!(cluster.has_had_loads());
}

/// The timeouts end a statement at different steps of sending its buffer or its lots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bulk_write_can_be_cancelled_within_a_savepoint() {
    let cluster = Cluster::start_with_small_loads("cancelled-loads").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let table = "CREATE TABLE log (id int PRIMARY KEY, pad text); INSERT INTO log VALUES (0, 'old')";
    client.batch_execute(table).await.unwrap();
    // A replay would hide a savepoint that has failed.
    client.batch_execute("SET transparent_retries = off").await.unwrap();
    let endless = "INSERT INTO log SELECT 100 + 10000 * a + b, repeat('x', 400)
        FROM generate_series(0, 9999) a, generate_series(0, 9999) b";
    client.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
    for round in 1..=8_i64 {
        let begin = format!("INSERT INTO log VALUES ({round}, 'kept'); SAVEPOINT s");
        client.batch_execute(&begin).await.unwrap();
        client.batch_execute(&format!("SET LOCAL statement_timeout = {}", 70 * round)).await.unwrap();
        // An upsert passes through the buffer.
        let sql = if round % 2 == 0 { format!("{endless} ON CONFLICT DO NOTHING") } else { endless.into() };
        assert_eq!(code(&client.batch_execute(&sql).await.unwrap_err()), "57014", "round {round}");
        client.batch_execute("ROLLBACK TO s").await.unwrap();
        assert_eq!(count(&client, "SELECT count(*) FROM log").await, 1 + round);
    }
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(count(&client, "SELECT count(*) FROM log").await, 9);
}

/// Opens a block with `write` as a first attempt. A transparent retry, as after a stall, would lock all that it reads.
async fn begin_with(client: &Client, write: &str) {
    client.batch_execute("SET transparent_retries = off").await.unwrap();
    for _ in 0..3 {
        match client.batch_execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {write}")).await {
            Ok(()) => return,
            Err(error) if code(&error) == "40001" => eprintln!("{write}: {error:?}"),
            Err(error) => panic!("{write}: {error:?}"),
        }
        client.batch_execute("ROLLBACK").await.unwrap();
    }
    panic!("{write} has lost its locks three times");
}

/// The other session's timeout shows a wait. The writes have more rows than may stay locked and unwritten.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_write_locks_only_its_own_rows() {
    let cluster = Cluster::start(ClusterKind::Demo, "large-writes").await;
    let (large, other) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(0)).await.unwrap());
    let table = "CREATE TABLE t (id int PRIMARY KEY, pad text);
        INSERT INTO t SELECT 2 * x, '' FROM generate_series(1, 240000) x; CREATE TABLE one AS SELECT 2 AS rest";
    large.batch_execute(table).await.unwrap();
    other.batch_execute("SET lock_timeout = '250ms'").await.unwrap();
    for write in
        ["UPDATE t SET pad = 'x' WHERE id % 40 <> 2", "DELETE FROM t USING one WHERE id % 40 <> rest"]
    {
        begin_with(&large, write).await;
        for id in [80_000, 472_000] {
            let beside = format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET pad = 'other' WHERE id = {id} + 2;
                INSERT INTO t VALUES ({id} + 1, 'other'); ROLLBACK"
            );
            other.batch_execute(&beside).await.expect(write);
            let same = format!("BEGIN ISOLATION LEVEL READ COMMITTED; DELETE FROM t WHERE id = {id}");
            assert_eq!(code(&other.batch_execute(&same).await.expect_err(write)), "55P03", "{write}");
            other.batch_execute("ROLLBACK").await.unwrap();
        }
        large.batch_execute("ROLLBACK").await.unwrap();
    }
}

/// A statement's time covers its retries, its rows, and what the extended protocol leaves to Sync.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_end_with_their_timeout() {
    let cluster = cluster("statement-timeout").await;
    let client = connect(&cluster.url(1)).await.unwrap();
    client.batch_execute("SET statement_timeout = '50ms'").await.unwrap();
    let endless = "SELECT count(*) FROM generate_series(1, 100000000) a CROSS JOIN t b CROSS JOIN t c";
    let error = client.batch_execute(endless).await.unwrap_err();
    assert_eq!(code(&error), "57014");
    let error = client.query(endless, &[]).await.unwrap_err();
    assert_eq!(code(&error), "57014");
    // Each statement of a string has its own time, and what came before it in the string is undone.
    let error = client.batch_execute(&format!("INSERT INTO t VALUES (77, 77); {endless}")).await.unwrap_err();
    assert_eq!(code(&error), "57014");
    client.batch_execute("SET statement_timeout = 0").await.unwrap();
    assert_eq!(count(&client, "SELECT count(*) FROM t WHERE id = 77").await, 0);
    let holder = connect(&cluster.url(1)).await.unwrap();
    holder.batch_execute("BEGIN; INSERT INTO t VALUES (55, 55)").await.unwrap();
    client.batch_execute("SET statement_timeout = '60ms'").await.unwrap();
    let error = client.execute("INSERT INTO t VALUES ($1, 55)", &[&55]).await.unwrap_err();
    assert_eq!(code(&error), "57014");
    holder.batch_execute("ROLLBACK").await.unwrap();
    client.execute("INSERT INTO t VALUES ($1, 55)", &[&55]).await.unwrap();
}

/// The end of a connection on which nobody says anything, as the client sees it.
async fn end_of(url: &str, sql: &str) -> (Error, Client) {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    let connection = tokio::spawn(connection);
    client.batch_execute(sql).await.unwrap();
    (connection.await.unwrap().unwrap_err(), client)
}

/// A transaction that lasts too long ends its session, whether it is idle, waits or computes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_transactions_end_their_sessions() {
    let cluster = cluster("transaction-timeout").await;
    let url = cluster.url(1);
    let (error, _client) = end_of(&url, "BEGIN; DELETE FROM t; SET transaction_timeout = '200ms'").await;
    assert_eq!(
        (code(&error), message(&error)),
        ("25P04", "terminating connection due to transaction timeout")
    );
    for endless in ["SELECT pg_sleep(3600)", "DO 'BEGIN LOOP NULL; END LOOP; END'"] {
        let client = connect(&url).await.unwrap();
        client.batch_execute("SET transaction_timeout = '200ms'").await.unwrap();
        assert_eq!(code(&client.batch_execute(endless).await.unwrap_err()), "25P04");
        assert!(client.batch_execute("SELECT 1").await.unwrap_err().is_closed());
    }
    let client = connect(&url).await.unwrap();
    assert_eq!(
        client.execute("DELETE FROM t WHERE id = 1", &[]).await.unwrap(),
        1,
        "the first one is undone"
    );
}

/// Idle sessions are ended with PostgreSQL's words, and what they had locked is free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_sessions_are_ended() {
    let cluster = cluster("idle").await;
    let url = cluster.url(1);
    let idle = "SET idle_in_transaction_session_timeout = '200ms'; BEGIN; UPDATE t SET n = 0 WHERE id = 1";
    let (error, client) = end_of(&url, idle).await;
    let said = "terminating connection due to idle-in-transaction timeout";
    assert_eq!((code(&error), message(&error)), ("25P03", said));
    assert!(client.batch_execute("COMMIT").await.unwrap_err().is_closed());
    // A failed block is idle in a transaction, too.
    let (error, _client) = {
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
        let connection = tokio::spawn(connection);
        client.batch_execute("SET idle_in_transaction_session_timeout = '200ms'; BEGIN").await.unwrap();
        assert_eq!(code(&client.batch_execute("SELECT 1/0").await.unwrap_err()), "22012");
        (connection.await.unwrap().unwrap_err(), client)
    };
    assert_eq!(code(&error), "25P03");
    let (error, _client) = end_of(&url, "SET idle_session_timeout = '200ms'").await;
    let said = "terminating connection due to idle-session timeout";
    assert_eq!((code(&error), message(&error)), ("57P05", said));
    // The lock of the first session is free, what it wrote is undone, and a statement that takes longer than the timeout
    // is not idle.
    let client = connect(&url).await.unwrap();
    client.batch_execute("SET idle_session_timeout = '200ms'").await.unwrap();
    let held = connect(&cluster.url(0)).await.unwrap();
    held.batch_execute("SET idle_in_transaction_session_timeout = '1s'; BEGIN; DELETE FROM t WHERE id = 1")
        .await
        .unwrap();
    assert_eq!(client.execute("UPDATE t SET n = n + 1 WHERE id = 1", &[]).await.unwrap(), 1);
    assert_eq!(count(&client, "SELECT n::bigint FROM t WHERE id = 1").await, 2);
}
