//! Which conflicts reach a client, and what it is told about them.

use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect};
use tokio_postgres::Client;

use super::retries::number;

const TABLES: &str =
    "CREATE TABLE a (id int PRIMARY KEY, n bigint); CREATE TABLE b (id int PRIMARY KEY, n bigint);
                      INSERT INTO a VALUES (1, 0); INSERT INTO b VALUES (1, 0)";

async fn until_somebody_waits(observer: &Client) {
    let waiting = "SELECT (SELECT count(*) FROM meridian.locks WHERE NOT granted) + count(*)
        FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'";
    for _ in 0..600 {
        if number(observer, waiting).await > 0 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("nobody waits for a lock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_committed_wounds_only_in_a_deadlock() {
    let cluster = Cluster::start(ClusterKind::Demo, "patience").await;
    let old = connect(&cluster.url(0)).await.unwrap();
    let young = connect(&cluster.url(1)).await.unwrap();
    let observer = connect(&cluster.url(2)).await.unwrap();
    old.batch_execute(TABLES).await.unwrap();
    young.batch_execute("SET transparent_retries = off").await.unwrap();
    // Far less than the wait that counts as a deadlock without a cycle.
    old.batch_execute("SET statement_timeout = '30s'").await.unwrap();
    for (rest, expected) in [("COMMIT", None), ("UPDATE a SET n = 0 WHERE id = 1; COMMIT", Some("40001"))] {
        for (client, table) in [(&old, "a"), (&young, "b")] {
            client.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
            client.batch_execute(&format!("UPDATE {table} SET n = n + 1 WHERE id = 1")).await.unwrap();
            // Ages come from the clocks of different nodes.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let (first, second) =
            tokio::join!(old.batch_execute("UPDATE b SET n = n + 1 WHERE id = 1; COMMIT"), async {
                until_somebody_waits(&observer).await;
                young.batch_execute(rest).await
            });
        first.unwrap();
        assert_eq!(second.as_ref().err().map(|e| e.code().unwrap().code()), expected);
    }
    assert_eq!(number(&old, "SELECT n FROM b").await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_and_a_writer_wait_for_each_other_without_a_wound() {
    let cluster = Cluster::start(ClusterKind::Demo, "precedence").await;
    let tool = connect(&cluster.url(0)).await.unwrap();
    let app = connect(&cluster.url(1)).await.unwrap();
    let observer = connect(&cluster.url(2)).await.unwrap();
    tool.batch_execute(TABLES).await.unwrap();
    // A wound would reach this client as 40001.
    tool.batch_execute("SET transparent_retries = off").await.unwrap();

    // The writer has the first lock, so it would be the older one.
    app.batch_execute("BEGIN; UPDATE b SET n = 1 WHERE id = 1").await.unwrap();
    tool.batch_execute("BEGIN; ALTER TABLE a ADD m bigint; UPDATE a SET m = n").await.unwrap();
    let (written, migrated) = tokio::join!(app.batch_execute("INSERT INTO a VALUES (2, 7); COMMIT"), async {
        until_somebody_waits(&observer).await;
        tool.batch_execute("COMMIT").await
    });
    written.and(migrated).unwrap();

    // The migration does not wound a writer that locks after its claim.
    tool.batch_execute("BEGIN; ALTER TABLE a ADD wide bigint").await.unwrap();
    app.batch_execute("SET transparent_retries = off").await.unwrap();
    app.batch_execute("BEGIN; INSERT INTO a VALUES (3, 7)").await.unwrap();
    let (migrated, written) = tokio::join!(tool.batch_execute("UPDATE a SET wide = n; COMMIT"), async {
        until_somebody_waits(&observer).await;
        app.batch_execute("COMMIT").await
    });
    written.and(migrated).unwrap();
    assert_eq!(number(&tool, "SELECT sum(wide)::bigint FROM a").await, 14);
}

/// Loses an update to `rival`, and returns the hint of the error.
async fn lose(client: &Client, rival: &Client, begin: &str) -> String {
    client.batch_execute(begin).await.unwrap();
    client.query("SELECT n FROM a WHERE id = $1", &[&1]).await.unwrap();
    rival.batch_execute("UPDATE a SET n = n + 1").await.unwrap();
    let error = client.batch_execute("UPDATE a SET n = 0; COMMIT").await.unwrap_err();
    client.batch_execute("ROLLBACK").await.unwrap();
    error.as_db_error().unwrap().hint().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_named_no_level_is_told_how_to_choose_one() {
    let cluster = Cluster::start(ClusterKind::Demo, "advice").await;
    let url = cluster.url(0);
    let (client, rival) = (connect(&url).await.unwrap(), connect(&url).await.unwrap());
    client.batch_execute(TABLES).await.unwrap();
    client.batch_execute("SET application_name = shop").await.unwrap();
    let line = "ALTER DATABASE defaultdb SET default_transaction_isolation = 'read committed';";
    assert!(lose(&client, &rival, "BEGIN").await.ends_with(line));
    assert!(!lose(&client, &rival, "BEGIN ISOLATION LEVEL SERIALIZABLE").await.contains("ALTER"));
    let recorded = "SELECT failures FROM meridian.aborts
                    WHERE application_name = 'shop' AND statement LIKE 'SELECT n FROM a%' AND last_values = '1'";
    assert_eq!(number(&rival, recorded).await, 2);

    let steps = [
        ("SET CLUSTER SETTING isolation.default = 'repeatable read'", "repeatable read"),
        (line, "read committed"),
    ];
    for (change, level) in steps {
        rival.batch_execute(change).await.unwrap();
        let shown = connect(&url).await.unwrap().query_one("SHOW transaction_isolation", &[]).await.unwrap();
        assert_eq!(shown.get::<_, &str>(0), level);
    }
}
