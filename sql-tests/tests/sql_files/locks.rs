//! Row locks between sessions at different nodes: which waits for which, and queues of jobs.

mod constraints;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use tokio::sync::Barrier;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const PATIENCE: Duration = Duration::from_secs(60);

/// A session at a node, with its process id.
async fn session(cluster: &Cluster, node: usize) -> (Arc<Client>, i32) {
    let client = connect(&cluster.url(node)).await.unwrap();
    let pid = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    (Arc::new(client), pid)
}

async fn cluster(name: &str) -> (Cluster, Client) {
    let cluster = Cluster::start(ClusterKind::Demo, name).await;
    let admin = connect(&cluster.url(2)).await.unwrap();
    let table = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";
    admin.batch_execute(table).await.unwrap();
    (cluster, admin)
}

fn send(client: &Arc<Client>, sql: &'static str) -> JoinHandle<Result<(), Error>> {
    let client = Arc::clone(client);
    tokio::spawn(async move { client.batch_execute(sql).await })
}

/// The client reports 57P01 only if it sends the statement before it reads the server's last message.
async fn assert_terminated(client: &Client, sql: &str) {
    let error = client.batch_execute(sql).await.unwrap_err();
    assert!(error.is_closed() || error.code().is_some_and(|code| code.code() == "57P01"), "{error:?}");
}

async fn waits_for(admin: &Client, waiter: i32, holder: i32) {
    let blocked = "SELECT pg_blocking_pids($1) = ARRAY[$2::int] AND pg_isolation_test_session_is_blocked($1, ARRAY[$2])";
    eventually("one waits for the other", PATIENCE, || async {
        admin.query_one(blocked, &[&waiter, &holder]).await.unwrap().get(0)
    })
    .await;
}

fn code(outcome: Result<(), Error>) -> String {
    outcome.unwrap_err().code().unwrap().code().to_owned()
}

/// The victim tells the search from the job's own limit, which would fail the change instead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_through_the_job_of_a_schema_change_fails_the_waiter_for_the_advisory_lock() {
    let (cluster, admin) = cluster("job-deadlock").await;
    let ((tool, tool_pid), (writer, writer_pid)) = (session(&cluster, 0).await, session(&cluster, 1).await);
    tool.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    writer.batch_execute("SET transparent_retries = off").await.unwrap();
    writer
        .batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = 1 WHERE id = 1")
        .await
        .unwrap();
    let locking = send(&writer, "SELECT pg_advisory_xact_lock(1)");
    waits_for(&admin, writer_pid, tool_pid).await;
    let change = send(&tool, "ALTER TABLE t ADD z serial");
    let release = async {
        let changed = change.await.unwrap();
        tool.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
        changed
    };
    let give_up = async {
        let locked = locking.await.unwrap();
        writer.batch_execute("ROLLBACK").await.unwrap();
        locked
    };
    let (changed, locked) = tokio::join!(release, give_up);
    changed.unwrap();
    assert_eq!(code(locked), "40P01");
}

/// The job waits for a writer of its table. The change may turn to locks only if that writer waits for the block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_gives_up_a_row_only_in_a_deadlock() {
    let (cluster, admin) = cluster("job-bystander").await;
    admin
        .batch_execute("CREATE TABLE u (id int PRIMARY KEY, n int); INSERT INTO u VALUES (1, 0)")
        .await
        .unwrap();
    let ((tool, tool_pid), (writer, _)) = (session(&cluster, 0).await, session(&cluster, 1).await);
    let (bystander, bystander_pid) = session(&cluster, 2).await;
    let (begin, update) = ("BEGIN ISOLATION LEVEL READ COMMITTED", "UPDATE u SET n = 1 WHERE id = 1");
    tool.batch_execute("SET schema_change_locking = refuse").await.unwrap();
    for is_deadlock in [true, false] {
        tool.batch_execute(&format!("{begin}; {update}")).await.unwrap();
        writer.batch_execute(&format!("{begin}; UPDATE t SET n = 1 WHERE id = 1")).await.unwrap();
        let change = send(&tool, "ALTER TABLE t ADD z serial");
        let job_waits = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)";
        eventually("the job waits", PATIENCE, || async {
            admin.query_one(job_waits, &[]).await.unwrap().get(0)
        })
        .await;
        let waiting = send(if is_deadlock { &writer } else { &bystander }, update);
        if !is_deadlock {
            waits_for(&admin, bystander_pid, tool_pid).await;
            // The job searches twice a second.
            writer.batch_execute("SELECT pg_sleep(1.5); ROLLBACK").await.unwrap();
        }
        assert_eq!(
            change.await.unwrap().err().map(|error| code(Err(error))).as_deref(),
            is_deadlock.then_some("55000")
        );
        tool.batch_execute("ROLLBACK").await.unwrap();
        waiting.await.unwrap().unwrap();
        writer.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serializable_wounds_a_weaker_transaction_only_in_a_deadlock() {
    let (cluster, admin) = cluster("spared").await;
    // Both are at one node, so that their ages are of one clock.
    let ((old, old_pid), (weak, weak_pid)) = (session(&cluster, 1).await, session(&cluster, 1).await);
    weak.batch_execute("SET transparent_retries = off").await.unwrap();
    for (rest, expected) in [("COMMIT", None), ("UPDATE t SET n = 0 WHERE id = 1; COMMIT", Some("40001"))] {
        old.batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE t SET n = 1 WHERE id = 1")
            .await
            .unwrap();
        weak.batch_execute(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT FROM t WHERE id = 2 FOR UPDATE NOWAIT",
        )
        .await
        .unwrap();
        let waiting = send(&old, "UPDATE t SET n = 1 WHERE id = 2; COMMIT");
        waits_for(&admin, old_pid, weak_pid).await;
        let outcome = weak.batch_execute(rest).await;
        assert_eq!(outcome.as_ref().err().map(|error| error.code().unwrap().code()), expected);
        waiting.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_has_only_read_takes_no_lock_from_another() {
    let (cluster, admin) = cluster("first-lock").await;
    // Both are at one node, so that their ages are of one clock.
    let ((early, early_pid), (holder, holder_pid)) = (session(&cluster, 1).await, session(&cluster, 1).await);
    holder.batch_execute("SET transparent_retries = off").await.unwrap();
    for level in LEVELS {
        let begin = format!("BEGIN ISOLATION LEVEL {level}");
        early.batch_execute(&format!("{begin}; SELECT n FROM t WHERE id = 2")).await.unwrap();
        holder.batch_execute(&format!("{begin}; SELECT n FROM t WHERE id = 1 FOR UPDATE")).await.unwrap();
        let waiting = send(&early, "UPDATE t SET n = n + 1 WHERE id = 1; COMMIT");
        waits_for(&admin, early_pid, holder_pid).await;
        holder.batch_execute("COMMIT").await.unwrap();
        waiting.await.unwrap().unwrap();
    }
    assert_eq!(admin.query_one("SELECT n FROM t WHERE id = 1", &[]).await.unwrap().get::<_, i32>(0), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_of_an_advisory_lock_blocks_as_its_holder_does() {
    let (cluster, admin) = cluster("advisory-queue").await;
    let (holder, holder_pid) = session(&cluster, 0).await;
    let (writer, writer_pid) = session(&cluster, 1).await;
    let (reader, reader_pid) = session(&cluster, 2).await;
    holder.batch_execute("SELECT pg_advisory_lock_shared(1)").await.unwrap();
    let first = send(&writer, "SELECT pg_advisory_xact_lock(1)");
    waits_for(&admin, writer_pid, holder_pid).await;
    let second = send(&reader, "SELECT pg_advisory_xact_lock_shared(1)");
    waits_for(&admin, reader_pid, writer_pid).await;
    holder.batch_execute("SELECT pg_advisory_unlock_shared(1)").await.unwrap();
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_was_lost_is_a_conflict_also_after_nowait() {
    let (cluster, _) = cluster("lost-lock").await;
    let ((older, _), (younger, _)) = (session(&cluster, 1).await, session(&cluster, 1).await);
    older.batch_execute("BEGIN; UPDATE t SET n = 1 WHERE id = 2").await.unwrap();
    younger.batch_execute("BEGIN; SELECT n FROM t WHERE id = 1 FOR UPDATE NOWAIT").await.unwrap();
    older.batch_execute("UPDATE t SET n = 1 WHERE id = 1").await.unwrap();
    assert_eq!(code(younger.batch_execute("COMMIT").await), "40001");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_third_node_shows_who_waits_for_whom_and_ends_it() {
    let (cluster, admin) = cluster("blockers").await;
    let (holder, holder_pid) = session(&cluster, 0).await;
    let ((writer, writer_pid), (sharer, sharer_pid)) =
        (session(&cluster, 1).await, session(&cluster, 1).await);
    holder.batch_execute("BEGIN; SELECT n FROM t WHERE id = 1 FOR SHARE").await.unwrap();
    // Ages are compared across clocks.
    admin.batch_execute("SELECT pg_sleep(0.5)").await.unwrap();
    let writing = send(&writer, "UPDATE t SET n = 1 WHERE id = 1");
    waits_for(&admin, writer_pid, holder_pid).await;
    let shown = "SELECT a.wait_event_type || ' ' || l.relation::regclass::text FROM pg_stat_activity a
                 JOIN pg_locks l USING (pid) WHERE pid = $1 AND NOT l.granted";
    assert_eq!(admin.query_one(shown, &[&writer_pid]).await.unwrap().get::<_, &str>(0), "Lock t");

    // This lock fits the holder's. It waits behind the writer.
    let sharing = send(&sharer, "SELECT n FROM t WHERE id = 1 FOR SHARE");
    waits_for(&admin, sharer_pid, writer_pid).await;
    admin.execute("SELECT pg_cancel_backend($1)", &[&writer_pid]).await.unwrap();
    assert_eq!(code(writing.await.unwrap()), "57014");
    sharing.await.unwrap().unwrap();

    let writing = send(&writer, "UPDATE t SET n = 1 WHERE id = 1");
    waits_for(&admin, writer_pid, holder_pid).await;
    admin.execute("SELECT pg_terminate_backend($1)", &[&holder_pid]).await.unwrap();
    writing.await.unwrap().unwrap();
    assert_terminated(&holder, "COMMIT").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_is_shown_among_more_locks_than_a_node_lists() {
    let (cluster, admin) = cluster("many-locks").await;
    admin.batch_execute("INSERT INTO t SELECT g, 0 FROM generate_series(3, 6000) g").await.unwrap();
    let ((holder, holder_pid), (writer, writer_pid)) =
        (session(&cluster, 0).await, session(&cluster, 0).await);
    holder.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
    holder.batch_execute("SELECT FROM t ORDER BY -id * id LIMIT 6000 FOR UPDATE").await.unwrap();
    let writing = send(&writer, "UPDATE t SET n = 1 WHERE id = 5999");
    waits_for(&admin, writer_pid, holder_pid).await;
    holder.batch_execute("COMMIT").await.unwrap();
    writing.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_share_lock_is_no_blocker_of_an_update() {
    let (cluster, admin) = cluster("key-share-blocker").await;
    let ((holder, holder_pid), (writer, writer_pid)) =
        (session(&cluster, 0).await, session(&cluster, 0).await);
    let (sharer, _) = session(&cluster, 0).await;
    for (client, sql) in
        [(&holder, "UPDATE t SET n = 1 WHERE id = 1"), (&sharer, "SELECT FROM t WHERE id = 1 FOR KEY SHARE")]
    {
        client.batch_execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {sql}")).await.unwrap();
    }
    let writing = send(&writer, "UPDATE t SET n = 2 WHERE id = 1");
    waits_for(&admin, writer_pid, holder_pid).await;
    holder.batch_execute("COMMIT").await.unwrap();
    writing.await.unwrap().unwrap();
}

/// Takes jobs until none is free, and returns them. It keeps its first one until all workers have one.
async fn work(url: String, level: &str, all_have_one: &Barrier) -> Vec<i32> {
    let client = connect(&url).await.unwrap();
    let next = "SELECT id FROM job WHERE NOT done ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    let mut taken = Vec::new();
    loop {
        client.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        let Some(row) = client.query_opt(next, &[]).await.unwrap() else { return taken };
        if taken.is_empty() {
            all_have_one.wait().await;
        }
        let id: i32 = row.get(0);
        taken.push(id);
        client.batch_execute(&format!("UPDATE job SET done = true WHERE id = {id}; COMMIT")).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_gives_each_job_to_one_of_32_workers() {
    const WORKERS: usize = 32;
    let (cluster, admin) = cluster("queue").await;
    admin.batch_execute("CREATE TABLE job (id int PRIMARY KEY, done bool)").await.unwrap();
    for level in LEVELS {
        let jobs = "DELETE FROM job; INSERT INTO job SELECT g, false FROM generate_series(1, 200) g";
        admin.batch_execute(jobs).await.unwrap();
        let all_have_one = Barrier::new(WORKERS);
        let workers = join_all((0..WORKERS).map(|i| work(cluster.url(i % 3), level, &all_have_one)));
        let mut taken = tokio::time::timeout(3 * PATIENCE, workers).await.expect("each gets a job").concat();
        taken.sort_unstable();
        assert_eq!(taken, (1..=200).collect::<Vec<_>>(), "{level}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_dropped_by_force_under_the_sessions_of_all_nodes() {
    let cluster = Cluster::start(ClusterKind::Demo, "force").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for statement in ["CREATE ROLE ann LOGIN", "CREATE ROLE bob LOGIN", "CREATE DATABASE shop OWNER ann"] {
        client.batch_execute(statement).await.unwrap();
    }
    let inside = connect(&format!("{} dbname=shop", cluster.url(1))).await.unwrap();
    let refusal = async |user: &str, sql: &str| {
        let client = connect(&format!("{} user={user}", cluster.url(0))).await.unwrap();
        client.batch_execute(sql).await.unwrap_err().as_db_error().unwrap().message().to_owned()
    };
    assert!(refusal("root", "DROP DATABASE shop").await.contains("accessed by other users"));
    assert!(refusal("bob", "DROP DATABASE shop (FORCE)").await.contains("must be owner"));
    assert!(refusal("ann", "DROP DATABASE shop (FORCE)").await.contains("must be a superuser"));
    inside.batch_execute("SELECT 1").await.unwrap();
    client.batch_execute("DROP DATABASE IF EXISTS shop WITH (FORCE)").await.unwrap();
    assert_terminated(&inside, "SELECT 1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_commits_beside_a_new_job_and_an_update_beside_a_new_child() {
    let (cluster, admin) = cluster("claims").await;
    admin.batch_execute("CREATE TABLE child (parent int REFERENCES t)").await.unwrap();
    let (worker, _) = session(&cluster, 1).await;
    let claim = "UPDATE t SET n = 1 WHERE id = (SELECT id FROM t j \
                 WHERE NOT EXISTS (SELECT FROM t WHERE id > j.id) LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED)";
    worker.batch_execute("SET transparent_retries = off").await.unwrap();
    worker.batch_execute(&format!("BEGIN; {claim}")).await.unwrap();
    admin.batch_execute("INSERT INTO t VALUES (3, 0)").await.unwrap();
    admin.batch_execute("BEGIN; INSERT INTO child VALUES (2)").await.unwrap();
    worker.batch_execute("COMMIT").await.unwrap();
    admin.batch_execute("COMMIT").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volatile_function_sees_what_was_committed_while_it_waited() {
    let (cluster, admin) = cluster("volatile").await;
    let setup = "CREATE TABLE seen (before int, inside int, after int);
        CREATE FUNCTION counted() RETURNS bigint LANGUAGE plpgsql
            AS 'BEGIN PERFORM FROM t WHERE id = 1 FOR UPDATE; RETURN (SELECT count(*) FROM t); END'";
    admin.batch_execute(setup).await.unwrap();
    let ((holder, holder_pid), (waiter, waiter_pid)) =
        (session(&cluster, 0).await, session(&cluster, 1).await);
    holder
        .batch_execute("BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE; INSERT INTO t VALUES (3, 0)")
        .await
        .unwrap();
    waiter.batch_execute("SET default_transaction_isolation = 'read committed'").await.unwrap();
    let counts = "WITH c AS MATERIALIZED (SELECT count(*) AS before, counted() AS inside FROM t)
        INSERT INTO seen SELECT *, (SELECT count(*) FROM t WHERE id <= inside) FROM c";
    let waiting = send(&waiter, counts);
    waits_for(&admin, waiter_pid, holder_pid).await;
    holder.batch_execute("COMMIT").await.unwrap();
    waiting.await.unwrap().unwrap();
    let seen: String = admin.query_one("SELECT seen::text FROM seen", &[]).await.unwrap().get(0);
    assert_eq!(seen, "(2,3,2)", "the calling statement keeps its own snapshot");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_a_condition_drops_is_not_locked_by_its_unique_key() {
    let (cluster, admin) = cluster("dropped").await;
    admin
        .batch_execute("CREATE TABLE lease (name text UNIQUE, token int); INSERT INTO lease VALUES ('a', 1)")
        .await
        .unwrap();
    admin.batch_execute("BEGIN; SELECT FROM lease FOR UPDATE").await.unwrap();
    let (other, _) = session(&cluster, 0).await;
    let take = "SELECT FROM lease WHERE name = 'a' AND token = $1 FOR UPDATE NOWAIT";
    assert!(other.query(take, &[&2]).await.unwrap().is_empty());
    assert_eq!(other.query(take, &[&1]).await.unwrap_err().code().unwrap().code(), "55P03");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deletion_of_a_parent_waits_for_that_of_its_child() {
    let (cluster, admin) = cluster("orphan").await;
    let setup =
        "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES t); INSERT INTO child VALUES (1, 1)";
    admin.batch_execute(setup).await.unwrap();
    let ((holder, holder_pid), (waiter, waiter_pid)) =
        (session(&cluster, 0).await, session(&cluster, 1).await);
    waiter.batch_execute("SET default_transaction_isolation = 'read committed'").await.unwrap();
    for (end, wanted) in [("ROLLBACK", Some("23503")), ("COMMIT", None)] {
        holder.batch_execute("BEGIN; DELETE FROM child WHERE id = 1").await.unwrap();
        let waiting = send(&waiter, "DELETE FROM t WHERE id = 1");
        waits_for(&admin, waiter_pid, holder_pid).await;
        holder.batch_execute(end).await.unwrap();
        let error = waiting.await.unwrap().err();
        assert_eq!(error.as_ref().map(|error| error.code().unwrap().code()), wanted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_grows_stronger_after_its_row_is_written() {
    let (cluster, admin) = cluster("stronger").await;
    admin
        .batch_execute("CREATE TABLE child (parent int REFERENCES t); SET lock_timeout = 300")
        .await
        .unwrap();
    let (holder, _) = session(&cluster, 0).await;
    for first in ["UPDATE t SET n = 1 WHERE id = 1", "UPDATE t SET n = 1 WHERE n = 0"] {
        for then in [
            "SELECT FROM t WHERE id = 1 FOR UPDATE",
            "SELECT FROM t ORDER BY n DESC, id LIMIT 1 FOR UPDATE SKIP LOCKED",
            "DELETE FROM t WHERE id = 1",
            "UPDATE t SET id = 9 WHERE id = 1",
        ] {
            holder
                .batch_execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {first}; {then}"))
                .await
                .unwrap();
            let child = admin
                .batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO child VALUES (1)")
                .await;
            assert_eq!(code(child), "55P03", "{first}; {then}");
            admin.batch_execute("ROLLBACK").await.unwrap();
            holder.batch_execute("ROLLBACK").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_row_waits_for_the_transaction_that_vacates_its_value() {
    let (cluster, admin) = cluster("vacated").await;
    let setup = "CREATE TABLE room (id int PRIMARY KEY, name text, open bool, days int4range,
                     EXCLUDE USING gist (days WITH &&));
                 CREATE UNIQUE INDEX ON room (lower(name)) WHERE open";
    admin.batch_execute(setup).await.unwrap();
    let ((holder, holder_pid), (waiter, waiter_pid)) =
        (session(&cluster, 0).await, session(&cluster, 1).await);
    waiter.batch_execute("SET default_transaction_isolation = 'read committed'").await.unwrap();
    let (name, days) =
        ("INSERT INTO room VALUES (2, 'A', true)", "INSERT INTO room (id, days) VALUES (2, '[3,4)')");
    for (vacates, takes) in [
        ("DELETE FROM room WHERE id = 1", name),
        ("UPDATE room SET open = false WHERE id = 1", name),
        ("UPDATE room SET name = 'b'", name),
        ("DELETE FROM room", days),
        ("UPDATE room SET days = '[7,9)' WHERE id = 1", days),
        ("UPDATE room SET days = '[1,2)'", days),
    ] {
        admin
            .batch_execute("DELETE FROM room; INSERT INTO room VALUES (1, 'a', true, '[1,5)')")
            .await
            .unwrap();
        holder.batch_execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {vacates}")).await.unwrap();
        let waiting = send(&waiter, takes);
        waits_for(&admin, waiter_pid, holder_pid).await;
        holder.batch_execute("COMMIT").await.unwrap();
        assert!(waiting.await.unwrap().is_ok(), "{vacates}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_of_two_equal_rows_waits_and_a_booking_beside_another_does_not() {
    let (cluster, admin) = cluster("excluded").await;
    let setup = "CREATE TABLE stay (id int PRIMARY KEY, days int4range, seat int UNIQUE DEFERRABLE,
                     EXCLUDE USING gist (days WITH &&))";
    admin.batch_execute(setup).await.unwrap();
    // Both are at one node, so that their ages are of one clock.
    let ((first, first_pid), (second, second_pid)) = (session(&cluster, 1).await, session(&cluster, 1).await);
    second.batch_execute("SET lock_timeout = '60s'").await.unwrap();
    for level in LEVELS {
        admin.batch_execute("DELETE FROM stay").await.unwrap();
        for client in [&first, &second] {
            client.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        }
        first.batch_execute("INSERT INTO stay VALUES (1, '[1,5)', 7)").await.unwrap();
        second.batch_execute("INSERT INTO stay VALUES (2, '[6,9)', 8)").await.unwrap();
        second.batch_execute(&format!("ROLLBACK; BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        let waiting = send(&second, "INSERT INTO stay VALUES (2, NULL, 7)");
        waits_for(&admin, second_pid, first_pid).await;
        first.batch_execute("COMMIT").await.unwrap();
        assert_eq!(code(waiting.await.unwrap()), "23505", "{level}");
        second.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_booking_waits_only_for_one_that_it_overlaps() {
    let (cluster, admin) = cluster("booked").await;
    let setup =
        "CREATE TABLE stay (room int4range, days numrange, EXCLUDE USING gist (room WITH =, days WITH &&))";
    admin.batch_execute(setup).await.unwrap();
    // Both are at one node, so that their ages are of one clock.
    let ((first, first_pid), (second, second_pid)) = (session(&cluster, 1).await, session(&cluster, 1).await);
    second.batch_execute("SET lock_timeout = '60s'").await.unwrap();
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
    let held = format!("{begin}; INSERT INTO stay VALUES ('[1,1]', '[3,5)')");
    first.batch_execute(&held).await.unwrap();
    for free in ["'[1,1]', '[5,)'", "'[1,1]', '(,3)'", "'[1,1]', 'empty'", "'[2,2]', '[3,5)'"] {
        second.batch_execute(&format!("{begin}; INSERT INTO stay VALUES ({free}); ROLLBACK")).await.unwrap();
    }
    first.batch_execute("ROLLBACK").await.unwrap();
    for insert in [
        "INSERT INTO stay VALUES ('[1,1]', '[4,9)')",
        "INSERT INTO stay VALUES ('[1,1]', '[1,3]')",
        "INSERT INTO stay VALUES ('[1,1]', '(,)')",
    ] {
        for (end, wanted) in [("COMMIT", Some("23P01")), ("ROLLBACK", None)] {
            admin.batch_execute("DELETE FROM stay").await.unwrap();
            first.batch_execute(&held).await.unwrap();
            second.batch_execute(begin).await.unwrap();
            let waiting = send(&second, insert);
            waits_for(&admin, second_pid, first_pid).await;
            first.batch_execute(end).await.unwrap();
            let error = waiting.await.unwrap().err();
            assert_eq!(error.as_ref().map(|error| error.code().unwrap().code()), wanted, "{insert}; {end}");
            second.batch_execute("COMMIT").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatable_read_writes_over_no_newer_version() {
    let (cluster, admin) = cluster("newer").await;
    let setup = "CREATE TABLE near (parent int REFERENCES t ON DELETE CASCADE, n int, PRIMARY KEY (parent, n));
                 CREATE TABLE far (id int PRIMARY KEY, parent int REFERENCES t ON DELETE SET NULL, n int);
                 INSERT INTO far VALUES (1, 1, 0), (2, NULL, 0), (3, NULL, 0); INSERT INTO near VALUES (2, 0), (2, 1)";
    admin.batch_execute(setup).await.unwrap();
    let (late, _) = session(&cluster, 0).await;
    late.batch_execute("SET transparent_retries = off").await.unwrap();
    for (meanwhile, write, wanted) in [
        ("UPDATE far SET n = 1 WHERE id = 1", "DELETE FROM t WHERE id = 1", Some("40001")),
        ("INSERT INTO near VALUES (2, 2)", "DELETE FROM t WHERE id = 2", Some("40001")),
        ("DELETE FROM near WHERE n = 0", "DELETE FROM t WHERE id = 2", None),
        ("DELETE FROM far WHERE id = 2", "INSERT INTO far VALUES (2)", Some("40001")),
        ("DELETE FROM far WHERE id = 3", "UPDATE far SET id = 3 WHERE id = 1", Some("40001")),
        ("INSERT INTO far VALUES (4)", "INSERT INTO far VALUES (4)", Some("23505")),
    ] {
        late.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM far").await.unwrap();
        admin.batch_execute(meanwhile).await.unwrap();
        let error = late.batch_execute(write).await.err();
        assert_eq!(error.as_ref().map(|error| error.code().unwrap().code()), wanted, "{meanwhile}");
        late.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_wait_for_a_locking_rewrite_until_their_lock_timeout() {
    let (cluster, admin) = cluster("rewrite").await;
    let held = "CREATE FUNCTION held(n int) RETURNS int LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN n; END'";
    admin.batch_execute(held).await.unwrap();
    let ((writer, _), (owner, _)) = (session(&cluster, 0).await, session(&cluster, 0).await);
    writer.batch_execute("SELECT pg_advisory_lock(7); SET lock_timeout = 200").await.unwrap();
    let rewrite = send(&owner, "ALTER TABLE t ALTER n TYPE bigint USING held(n) + length(current_user)");
    // A small table is first tried without a job, and that attempt gives way to writers.
    eventually("the job has begun", PATIENCE, || async {
        !admin.query("SELECT FROM meridian.jobs WHERE phase = 'rewrite'", &[]).await.unwrap().is_empty()
    })
    .await;
    eventually("its lock has taken effect", PATIENCE, || async {
        writer.batch_execute("UPDATE t SET n = n WHERE id = 2").await.is_err()
    })
    .await;
    for sql in ["INSERT INTO t VALUES (3, 0)", "DELETE FROM t WHERE id = 1", "UPDATE t SET n = 0"] {
        assert_eq!(code(writer.batch_execute(sql).await), "55P03", "{sql}");
    }
    writer.batch_execute("RESET lock_timeout; SELECT pg_advisory_unlock(7)").await.unwrap();
    writer.batch_execute("UPDATE t SET n = n * 100 WHERE id = 1").await.unwrap();
    rewrite.await.unwrap().unwrap();
    let written: i64 = admin.query_one("SELECT n FROM t WHERE id = 1", &[]).await.unwrap().get(0);
    assert_eq!(written, 400);
}

/// Locks enough keys of its own for further locks to be late, and then those that all callers want, in one order.
const CONTEND: &str = "CREATE TABLE seen (id int PRIMARY KEY, times int);
    INSERT INTO t SELECT generate_series(3, 20), 0;
    CREATE PROCEDURE contend(round int, node int) LANGUAGE plpgsql AS $$ BEGIN
        FOR i IN 1..100 LOOP INSERT INTO seen VALUES (1000 * round + 100 * node + i, 1); END LOOP;
        FOR i IN 1000 * round + 501..1000 * round + 510 LOOP
            BEGIN INSERT INTO seen VALUES (i, 1);
            EXCEPTION WHEN unique_violation THEN UPDATE seen SET times = times + 1 WHERE id = i; END;
        END LOOP;
        FOR i IN 1..10 LOOP
            INSERT INTO seen VALUES (1000 * round + 600 + i, 1) ON CONFLICT (id) DO UPDATE SET times = seen.times + 1;
        END LOOP;
        FOR i IN 1..20 LOOP UPDATE t SET n = n + 1 - 2 * (i % 2) WHERE id = i; END LOOP;
    END $$";

/// Returns how often the client had to run the transaction again.
async fn contend(client: &Client, begin: &str, round: usize, node: usize, start: &Barrier) -> usize {
    client.batch_execute(begin).await.unwrap();
    start.wait().await;
    let mut failures = 0;
    while let failed @ Err(_) = client.batch_execute(&format!("CALL contend({round}, {node}); COMMIT")).await
    {
        assert_eq!(code(failed), "40001");
        failures += 1;
        client.batch_execute("ROLLBACK").await.unwrap();
        client.batch_execute(begin).await.unwrap();
    }
    failures
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loops_with_late_locks_lose_no_write() {
    let (cluster, admin) = cluster("late-locks").await;
    admin.batch_execute(CONTEND).await.unwrap();
    let sessions = join_all((0..3).map(|node| session(&cluster, node))).await;
    let (start, mut round) = (Barrier::new(3), 0);
    for level in LEVELS {
        // A replay could not repeat the second one's answer.
        for first in ["", "INSERT INTO seen VALUES (-pg_backend_pid(), 0) RETURNING clock_timestamp()"] {
            round += 1;
            let begin = format!("BEGIN ISOLATION LEVEL {level}; {first}");
            let all = sessions
                .iter()
                .enumerate()
                .map(|(node, (client, _))| contend(client, &begin, round, node, &start));
            let failures: usize = join_all(all).await.into_iter().sum();
            assert!(failures == 0 || level != "READ COMMITTED", "{begin}");
            admin.batch_execute("DELETE FROM seen WHERE id < 0").await.unwrap();
            let sums = "SELECT sum(n), sum(abs(n)), (SELECT sum(times) FROM seen) FROM t";
            let (sums, calls) = (admin.query_one(sums, &[]).await.unwrap(), 3 * round as i64);
            assert_eq!(
                [0, 1, 2].map(|at: usize| sums.get::<_, i64>(at)),
                [0, 20 * calls, 120 * calls],
                "{begin}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_finds_its_rows_free_after_a_commit_over_two_shards() {
    let (_cluster, client) = cluster("freed-rows").await;
    client.batch_execute("INSERT INTO t SELECT generate_series(3, 200), 0").await.unwrap();
    client.batch_execute("SELECT meridian.split_at('t', 100)").await.unwrap();
    for wait in ["NOWAIT", "SKIP LOCKED"].repeat(5) {
        // In one message, so that no round trip gives the outcome a head start.
        let both =
            format!("BEGIN; UPDATE t SET n = n + 1; COMMIT; SELECT FROM t WHERE id = 1 FOR UPDATE {wait}");
        let answers = client.simple_query(&both).await.unwrap();
        assert!(
            matches!(answers.last(), Some(SimpleQueryMessage::CommandComplete(1))),
            "{wait}: {answers:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_a_join_locks_only_the_rows_that_it_changes() {
    let (cluster, watcher) = cluster("joined-write").await;
    let (writer, _) = session(&cluster, 2).await;
    for write in [
        "DELETE FROM t WHERE NOT EXISTS (SELECT FROM generate_series(2, 9) g WHERE g = id)",
        "UPDATE t SET n = v FROM (VALUES (1, 5), (2, 0)) s (k, v) WHERE id = k AND n <> v",
        "MERGE INTO t USING generate_series(1, 2) g ON id = g WHEN MATCHED AND g = 1 THEN DELETE",
        "MERGE INTO t USING generate_series(8, 9) g ON id = g WHEN NOT MATCHED BY SOURCE AND id = 1 THEN DELETE",
    ] {
        writer.batch_execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {write}")).await.unwrap();
        let free = watcher.query("SELECT id FROM t FOR UPDATE SKIP LOCKED", &[]).await.unwrap();
        assert_eq!(free.iter().map(|row| row.get(0)).collect::<Vec<i32>>(), [2], "{write}");
        writer.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_reads_its_snapshot_without_locks() {
    let (cluster, admin) = cluster("load-reads").await;
    admin.batch_execute("ALTER TABLE t ADD filler text").await.unwrap();
    let (load, _) = session(&cluster, 1).await;
    let sum = async || -> i64 { load.query_one("SELECT sum(n) FROM t", &[]).await.unwrap().get(0) };
    for (level, seen) in [("READ COMMITTED", 1), ("REPEATABLE READ", 0)] {
        load.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        let before = sum().await;
        let rows = "INSERT INTO t SELECT g, 1, repeat('x', 4000) FROM generate_series(101, 5100) g";
        load.batch_execute(rows).await.unwrap();
        assert_eq!(sum().await, before + 5_000, "{level}");
        admin.batch_execute("SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT").await.unwrap();
        admin.batch_execute("UPDATE t SET n = n + 1 WHERE id = 1").await.unwrap();
        assert_eq!(sum().await, before + 5_000 + seen, "{level}");
        load.batch_execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn share_conflicts_with_row_exclusive_and_with_a_cascade_that_finds_no_row() {
    let (cluster, admin) = cluster("writers").await;
    admin.batch_execute("CREATE TABLE child (t int REFERENCES t ON DELETE CASCADE)").await.unwrap();
    let ((first, _), (second, _)) = (session(&cluster, 0).await, session(&cluster, 1).await);
    second.batch_execute("SET lock_timeout = '200ms'").await.unwrap();
    let share = "LOCK TABLE child IN SHARE MODE";
    for write in ["LOCK TABLE child IN ROW EXCLUSIVE MODE", "DELETE FROM t WHERE id = 1"] {
        for (held, wanted) in [(share, write), (write, share)] {
            first.batch_execute(&format!("BEGIN; {held}")).await.unwrap();
            let outcome = second.batch_execute(&format!("BEGIN; {wanted}")).await;
            assert_eq!(code(outcome), "55P03", "{wanted} after {held}");
            for client in [&first, &second] {
                client.batch_execute("ROLLBACK").await.unwrap();
            }
        }
    }
}
