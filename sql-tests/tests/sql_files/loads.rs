//! Statements that bring so many rows that these pass the write buffer by: they end as small ones do.

use std::ops::Range;
use std::pin::pin;

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use meridian_sql_tests::{Cluster, ClusterKind, connect};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::retries::number;

/// More than two lots.
const ROWS: i64 = 150_000;

fn lines(ids: Range<i64>) -> String {
    ids.map(|id| format!("{id}\t{}\t{}\n", id * 7_919 % 1_000_003, id % 10)).collect()
}

async fn copy(client: &Client, text: String) -> Result<u64, Error> {
    let mut sink = pin!(client.copy_in("COPY t FROM STDIN").await?);
    for piece in text.as_bytes().chunks(60_000) {
        sink.send(Bytes::copy_from_slice(piece)).await?;
    }
    sink.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_copies_and_inserts_are_all_or_nothing_and_name_the_row_that_fails() {
    let cluster = Cluster::start(ClusterKind::Demo, "loads").await;
    let client = connect(&cluster.url(1)).await.unwrap();
    let tables = "CREATE TABLE kind (id int PRIMARY KEY); INSERT INTO kind SELECT generate_series(0, 9);
                  CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE CHECK (code >= 0), kind int REFERENCES kind);
                  CREATE INDEX ON t (kind); CREATE TABLE keyless (id int)";
    client.batch_execute(tables).await.unwrap();
    client.batch_execute("INSERT INTO t VALUES (-1, 2000000, 0); BEGIN; SAVEPOINT s").await.unwrap();
    for (line, state, place) in [
        ("5000\t2000001\t0\n", SqlState::UNIQUE_VIOLATION, Some("line 80001")),
        ("79999\t2000001\t0\n", SqlState::UNIQUE_VIOLATION, Some("line 80001")),
        ("-2\t2000000\t0\n", SqlState::UNIQUE_VIOLATION, Some("line 80001")),
        ("-2\t-1\t0\n", SqlState::CHECK_VIOLATION, Some("line 80001")),
        ("-2\tx\t0\n", SqlState::INVALID_TEXT_REPRESENTATION, Some("line 80001, column code")),
        ("-2\t2000001\t10\n", SqlState::FOREIGN_KEY_VIOLATION, None),
    ] {
        let error = copy(&client, lines(0..80_000) + line + &lines(80_000..82_000)).await.unwrap_err();
        let error = error.as_db_error().unwrap();
        assert_eq!(*error.code(), state, "{error}");
        assert!(place.is_none_or(|place| error.where_().unwrap().contains(place)), "{error:?}");
        client.batch_execute("ROLLBACK TO s").await.unwrap();
    }
    assert_eq!(copy(&client, lines(0..ROWS)).await.unwrap(), ROWS as u64);
    assert_eq!(client.execute("INSERT INTO keyless SELECT id FROM t", &[]).await.unwrap(), ROWS as u64 + 1);
    client.batch_execute("COMMIT; SELECT meridian.check_table('t')").await.unwrap();
    for table in ["t", "keyless"] {
        let sum = format!("SELECT sum(id) + count(*) FROM {table}");
        assert_eq!(number(&client, &sum).await, ROWS * (ROWS + 1) / 2, "{table}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_that_has_loaded_one_table_changes_another_online() {
    let cluster = Cluster::start(ClusterKind::Demo, "load-and-change").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let tables = "CREATE TABLE before (id int PRIMARY KEY, n int);
                  CREATE TABLE t (id int PRIMARY KEY, code int, kind int);
                  CREATE TABLE after (LIKE before); INSERT INTO before VALUES (1, 1); INSERT INTO after VALUES (1, 1)";
    client.batch_execute(tables).await.unwrap();
    client.batch_execute("SET schema_change_locking = refuse; COMMIT; BEGIN").await.unwrap();
    copy(&client, lines(0..80_000)).await.unwrap();
    client.batch_execute("CREATE INDEX ON before (n); CREATE INDEX ON after (n); SAVEPOINT s").await.unwrap();
    let error = client.batch_execute("CREATE INDEX ON t (code)").await.unwrap_err();
    let detail = error.as_db_error().unwrap().detail();
    assert_eq!(detail, Some("It cannot run online, because the transaction has written table \"t\"."));
    client.batch_execute("ROLLBACK TO s; COMMIT; SELECT meridian.check_table('before')").await.unwrap();
    assert_eq!(number(&client, "SELECT count(*) FROM t").await, 80_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_are_loaded_in_lots_from_functions_that_leave_them_alone() {
    let cluster = Cluster::start(ClusterKind::Demo, "load-partitions").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let tables = "CREATE FUNCTION scattered(n int) RETURNS uuid LANGUAGE sql IMMUTABLE AS 'SELECT md5(n::text)::uuid';
                  CREATE TABLE owner (id uuid PRIMARY KEY); INSERT INTO owner SELECT scattered(generate_series(0, 4999));
                  CREATE TABLE item (id uuid, day int, owner uuid REFERENCES owner, note text, PRIMARY KEY (id, day))
                      PARTITION BY LIST (day);
                  CREATE TABLE item_0 PARTITION OF item FOR VALUES IN (0);
                  CREATE TABLE item_1 (note text, owner uuid, day int NOT NULL, id uuid NOT NULL);
                  ALTER TABLE item ATTACH PARTITION item_1 FOR VALUES IN (1, 2)";
    client.batch_execute(tables).await.unwrap();
    // Wide rows fill a lot by about row 12,000. `odd` changes one row of it.
    let insert = |odd: [i32; 3]| {
        let [id, day, owner] = odd.map(|by| format!("(n = 9000)::int * {by}"));
        format!(
            "INSERT INTO item SELECT scattered(n + {id}), n % 3 + {day}, scattered(n % 5000 + {owner}), repeat('x', 1000)
             FROM generate_series(1, 14000) n"
        )
    };
    for (odd, state) in [
        ([-8_997, 0, 0], SqlState::UNIQUE_VIOLATION),
        ([0, 3, 0], SqlState::CHECK_VIOLATION),
        ([0, 0, 5_000], SqlState::FOREIGN_KEY_VIOLATION),
    ] {
        assert_eq!(client.batch_execute(&insert(odd)).await.unwrap_err().code(), Some(&state));
    }
    let plan = client.query(&format!("EXPLAIN (ANALYZE, WAL) {}", insert([0; 3])), &[]).await.unwrap();
    let records = |line: &str| line.split("records=").nth(1)?.split(' ').next()?.parse::<u32>().ok();
    let buffered = plan.iter().find_map(|line| records(line.get(0))).unwrap();
    assert!(buffered < 14_000, "{buffered} of 28,000 keys have passed through the buffer");
    client.batch_execute("SELECT meridian.check_table('item')").await.unwrap();
    assert_eq!(number(&client, "SELECT count(*) FROM item_0 WHERE day = 0").await, 4_666);
    let whole = "SELECT count(*) FROM item_1 i JOIN owner o ON o.id = i.owner WHERE length(note) = 1000";
    assert_eq!(number(&client, whole).await, 9_334);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_sees_the_writes_that_a_statement_would() {
    let cluster = Cluster::start(ClusterKind::Demo, "copy-sight").await;
    let client = connect(&cluster.url(1)).await.unwrap();
    let setup = "CREATE TABLE t (id int PRIMARY KEY, so_far bigint, at_first bigint);
        CREATE FUNCTION so_far() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM t); END';
        CREATE FUNCTION at_first() RETURNS bigint STABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN (SELECT count(*) FROM t); END';
        ALTER TABLE t ALTER so_far SET DEFAULT so_far(), ALTER at_first SET DEFAULT at_first()";
    client.batch_execute(setup).await.unwrap();
    let mut sink = pin!(client.copy_in::<_, Bytes>("COPY t (id) FROM STDIN").await.unwrap());
    sink.send(Bytes::from_static(b"0\n1\n2\n")).await.unwrap();
    sink.finish().await.unwrap();
    let right = "COPY (WITH gone AS (DELETE FROM t RETURNING id)
                       SELECT count(*) FROM gone UNION ALL
                       SELECT count(*) FROM t WHERE so_far = id AND at_first = 0) TO STDOUT";
    let lines: Vec<Bytes> = client.copy_out(right).await.unwrap().try_collect().await.unwrap();
    assert_eq!(lines.concat(), b"3\n3\n");
}
