//! Changes wait for work that can neither be carried nor run again (docs/decisions/0165). The tool and the application
//! use different nodes.

use std::cell::Cell;
use std::time::Duration;

use futures::SinkExt;
use meridian_sql_tests::{ClusterKind, connect, eventually};

use super::{Cases, DROP, DROP_INDEX, GATE, INDEX, REWRITE, WAITING_CHANGES, ask, run};

const ADD: &str = "ALTER TABLE t ADD more int";
const DEFAULT: &str = "ALTER TABLE t ALTER spare SET DEFAULT 7";
const WRITE: &str = "UPDATE t SET a = 50 WHERE id = 5";
const SPARE_COLUMNS: &str =
    "SELECT count(*) FROM pg_attribute WHERE attrelid = 't'::regclass AND attname = 'spare'";
const BUMP: &str = "UPDATE t SET a = a + 10 WHERE id = 1";
/// Begins a block that must commit ahead of a waiting PREPARE. A block that can be retried allows its commit only
/// milliseconds, and releases its claims if it is late. PREPARE then goes first, and the retry waits for COMMIT PREPARED.
const BEGIN_ONCE: &str = "BEGIN; SET LOCAL transparent_retries = off";

fn function(body: &str) -> String {
    format!("CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS $$ BEGIN {body}; END $$")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_waits_for_a_statement_that_cannot_run_again() {
    let mut cases = Cases::start("reliance-running").await;
    run(&cases.tool, "CREATE EXTENSION dblink").await;
    let link = format!("PERFORM public.dblink_exec('{}', 'RESET ALL')", cases.cluster.url(2));
    let noise = "FOR i IN 1..300 LOOP RAISE NOTICE '%', repeat('x', 1000); END LOOP";
    let made = "CREATE TEMP TABLE made () ON COMMIT DROP";
    // None of them has used the table when the change begins.
    let after = |effect: &str| format!("{effect}; PERFORM {GATE}; {BUMP}");
    let block = |effect: &str| format!("DO $$ BEGIN {}; END $$", after(effect));
    let procedure = format!("CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN {}; END $$", after("COMMIT"));
    let rows =
        "SELECT repeat('x', 100), (CASE g WHEN 9000 THEN f() END)::text FROM generate_series(1, 9000) g";
    let shapes = [
        (procedure, "COMMIT", "CALL p()".to_owned()),
        (String::new(), "COMMIT", block("COMMIT")),
        ("CREATE TABLE u ()".to_owned(), "", block(&format!("PERFORM FROM u; {made}"))),
        (String::new(), "", block(noise)),
        (function(&after(made)), "", "SELECT f()".to_owned()),
        (function(&after(&link)), "", "SELECT f()".to_owned()),
        (function(&after(&link)), "COMMIT", "SELECT f()".to_owned()),
        (function(&after("NULL")), "", rows.to_owned()),
        (function(&after("NULL")), "COMMIT", rows.to_owned()),
        (function(&after("NULL")), "DECLARE k CURSOR FOR SELECT f()", "FETCH k".to_owned()),
        (
            function(&after("NULL")),
            "",
            "CREATE TEMP TABLE made ON COMMIT DROP AS SELECT f()::text".to_owned(),
        ),
    ];
    for (at, (objects, before, statement)) in shapes.iter().enumerate() {
        for change in [DROP, [REWRITE, ADD, DEFAULT][at % 3]] {
            cases.begin(objects, before).await;
            // The new default waits for the transaction's end too.
            let ends = async { [ask(&cases.app, statement).await, ask(&cases.app, "COMMIT").await].concat() };
            let found = cases.hold_up(ends, change).await;
            cases.note(&format!("{statement} beside {change}"), found.trim_matches('x'), "");
            cases.commit("SELECT sum(a) FROM t", "25").await;
        }
    }

    // The rows of a COPY reach the table through a trigger of another one.
    let trigger = format!(
        "CREATE TABLE u (id int); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN {}; RETURN NEW; END $$;
        CREATE TRIGGER f BEFORE INSERT ON u FOR EACH ROW EXECUTE FUNCTION f()",
        after("NULL")
    );
    cases.begin(&trigger, "").await;
    let copy = async {
        let mut sink = Box::pin(cases.app.copy_in("COPY u FROM STDIN").await.unwrap());
        sink.send(&b"6\n"[..]).await.unwrap();
        sink.as_mut().finish().await.unwrap()
    };
    assert_eq!(cases.hold_up(copy, REWRITE).await, 1);
    cases.commit("SELECT sum(a) FROM t", "25").await;

    let deferred = trigger
        .replace("TRIGGER f BEFORE INSERT ON u", "CONSTRAINT TRIGGER f AFTER INSERT ON u INITIALLY DEFERRED");
    cases.begin(&deferred, "INSERT INTO u VALUES (1)").await;
    assert_eq!(cases.hold_up(ask(&cases.app, "COMMIT"), DROP).await, "");
    cases.other("SELECT sum(a) FROM t", "25").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_waits_no_longer_than_it_must() {
    let mut cases = Cases::start("reliance-ends").await;
    // The statement has ended.
    cases.begin(INDEX, "UPDATE t SET a = 0 RETURNING repeat('x', 100000)").await;
    run(&cases.tool, DROP_INDEX).await;
    cases.commit("SELECT sum(a) FROM t", "0").await;

    // The driver has fetched the only row, and leaves the portal open.
    for query in
        [&*format!("{BUMP} AND a > 0 RETURNING id"), "SELECT f()::text", "SELECT id FROM t ORDER BY a"]
    {
        cases.begin(&function(BUMP), WRITE).await;
        let transaction = cases.app.transaction().await.unwrap();
        let portal = transaction.bind(query, &[]).await.unwrap();
        assert_eq!(transaction.query_portal(&portal, 1).await.unwrap().len(), 1);
        std::mem::forget(transaction);
        run(&cases.tool, REWRITE).await;
        cases.commit("SELECT sum(a) FROM t", if query.contains("ORDER") { "60" } else { "70" }).await;
    }

    // A cursor has its snapshot before its first FETCH.
    cases.begin("", "DECLARE k CURSOR FOR SELECT sum(spare) FROM t").await;
    run(&cases.tool, &format!("INSERT INTO t VALUES (6, 6, 6); {DROP}")).await;
    cases.app("FETCH k", "15").await;
    cases.app(WRITE, "").await;
    cases.commit("SELECT sum(a) FROM t", "66").await;

    // The routine names another table, or computes a name that turns out to be another.
    for work in ["INSERT INTO u VALUES (1)", "EXECUTE 'INSERT INTO ' || 'u VALUES (1)'"] {
        cases.begin("CREATE TABLE u (id int)", "COMMIT").await;
        let block = format!("DO $$ BEGIN COMMIT; PERFORM {GATE}; {work}; END $$");
        assert_eq!(cases.overtake(ask(&cases.app, &block), DROP).await, "");
    }

    // The change comes before the effect, so the statement runs again instead. Its handler's savepoint must not remain.
    let body = format!(
        "PERFORM {GATE}; BEGIN CREATE TEMP TABLE made () ON COMMIT DROP; {BUMP}; EXCEPTION WHEN others THEN NULL; END"
    );
    for statement in [&*format!("DO $$ BEGIN {body}; END $$"), "SELECT f()"] {
        cases.begin(&function(&body), "SAVEPOINT s").await;
        assert_eq!(cases.overtake(ask(&cases.app, statement), REWRITE).await, "");
        cases.app("RELEASE s", "").await;
        cases.commit("SELECT sum(a) FROM t", "25").await;
    }

    // So does a lone statement, whose rows would miss the default.
    cases.begin(&function("INSERT INTO t (id) VALUES (6)"), "COMMIT; SET transparent_retries = on").await;
    let rows = format!(
        "SELECT repeat('x', 100), (CASE g WHEN 1 THEN {GATE} WHEN 9000 THEN f() END)::text FROM generate_series(1, 9000) g"
    );
    assert_eq!(cases.overtake(ask(&cases.app, &rows), DEFAULT).await.trim_matches('x'), "");
    cases.other("SELECT spare FROM t WHERE id = 6", "7").await;

    // The change is the statement that the routine has sent through dblink.
    run(&cases.tool, "CREATE EXTENSION dblink SCHEMA public").await;
    cases.begin("", "").await;
    let change = DROP.replace(" t ", &format!(" s{}.t ", cases.count));
    cases
        .app(
            &format!(
                "DO $$ BEGIN PERFORM public.dblink_exec('{}', '{change}'); END $$",
                cases.cluster.url(0)
            ),
            "",
        )
        .await;
    cases.end();
}

/// PREPARE beside a change that waits for the transaction's write. The row is `both` after both, and `changed` after the
/// change alone.
async fn prepare_beside(cases: &mut Cases, change: &str, both: &str, changed: &str) {
    const ROW: &str = "SELECT t::text FROM t WHERE id = 5";

    // A lone change gives way, and then waits for the prepared row.
    cases.begin("", WRITE).await;
    let prepare = async {
        cases.until(WAITING_CHANGES).await;
        run(&cases.app, "PREPARE TRANSACTION 'p'").await;
        let before = ask(&cases.other, ROW).await;
        run(&cases.app, "COMMIT PREPARED 'p'").await;
        before
    };
    let before = tokio::join!(prepare, run(&cases.tool, change)).0;
    cases.note(change, &before, "(5,5,5)");
    cases.commit(ROW, both).await;

    // PREPARE waits for a block. If the block then waits for the write, that is a deadlock, which the transaction loses.
    for (ending, wanted, row) in [("COMMIT", "40001", changed), ("ROLLBACK", "", "(5,50,5)")] {
        cases.begin("", WRITE).await;
        run(&cases.tool, &format!("{BEGIN_ONCE}; {change}; CREATE INDEX ON t (a)")).await;
        let end = async {
            cases.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'").await;
            run(&cases.tool, ending).await;
        };
        let found = tokio::join!(ask(&cases.app, "PREPARE TRANSACTION 'p'"), end).0;
        cases.note(&format!("PREPARE beside {change}; {ending}"), &found, wanted);
        if found.is_empty() {
            cases.app("COMMIT PREPARED 'p'", "").await;
        }
        cases.commit(ROW, row).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursors_and_prepared_transactions_outlive_changes() {
    let mut cases = Cases::start("reliance-cursors").await;
    let opens = function("DECLARE k refcursor := 'k'; BEGIN OPEN k FOR SELECT id FROM t WHERE id = 1; END");
    for open in ["DECLARE k CURSOR FOR SELECT id FROM t WHERE id = 1", "SELECT f()"] {
        for change in [
            "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (a)",
            "ALTER TABLE t ALTER id TYPE int USING 6 - id",
        ] {
            cases.begin(&format!("UPDATE t SET a = 6 - id; {opens}"), &format!("{open}; FETCH k")).await;
            let delete = async {
                cases.until(WAITING_CHANGES).await;
                ask(&cases.app, "DELETE FROM t WHERE CURRENT OF k RETURNING spare; CLOSE k; COMMIT").await
            };
            let found = tokio::join!(delete, run(&cases.tool, change)).0;
            cases.note(change, &found, "1");
            cases.commit("SELECT sum(spare) FROM t", "14").await;
        }
    }

    // PREPARE waits for the open block, and is then carried over it or over its undo.
    for ending in ["COMMIT", "ROLLBACK"] {
        cases.begin(INDEX, WRITE).await;
        run(&cases.tool, &format!("{BEGIN_ONCE}; {DROP_INDEX}; CREATE INDEX ON t (a)")).await;
        let end = async {
            cases.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'").await;
            run(&cases.tool, ending).await;
        };
        let found = tokio::join!(ask(&cases.app, "PREPARE TRANSACTION 'p'"), end).0;
        cases.note(ending, &found, "");
        cases.app("COMMIT PREPARED 'p'", "").await;
        cases.commit("SELECT id FROM t WHERE a = 50", "5").await;
    }

    prepare_beside(&mut cases, DROP, "(5,50)", "(5,5)").await;
    prepare_beside(&mut cases, "ALTER TABLE t ALTER a TYPE numeric USING a * 3", "(5,150,5)", "(5,15,5)")
        .await;

    // A lone drop from a partitioned table is a block too. It must not be retried, as with `BEGIN_ONCE`.
    let partitioned = "CREATE TABLE p (id int PRIMARY KEY, spare int) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (4); CREATE TABLE high PARTITION OF p DEFAULT";
    cases.begin(partitioned, "INSERT INTO p VALUES (3, 3)").await;
    run(&cases.tool, "SET transparent_retries = off").await;
    let prepare = async {
        cases.until(WAITING_CHANGES).await;
        ask(&cases.app, "PREPARE TRANSACTION 'p'").await
    };
    assert_eq!(tokio::join!(prepare, run(&cases.tool, "ALTER TABLE p DROP spare")).0, "40001");
    run(&cases.tool, "RESET transparent_retries").await;
    cases.commit("SELECT count(*) FROM p", "0").await;

    // PREPARE must not hold the claim of the table to which the block comes next.
    cases.begin("CREATE TABLE u (id int)", &format!("{WRITE}; INSERT INTO u VALUES (1)")).await;
    run(&cases.tool, &format!("{BEGIN_ONCE}; ALTER TABLE u ADD CHECK (id > 0) NOT VALID")).await;
    let end = async {
        cases.until("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'").await;
        run(&cases.tool, "ALTER TABLE t ADD CHECK (id > 0) NOT VALID; COMMIT").await;
    };
    assert_eq!(tokio::join!(ask(&cases.app, "PREPARE TRANSACTION 'p'"), end).0, "");
    cases.app("COMMIT PREPARED 'p'", "").await;

    // A new default answers only once the backfill after it can find the prepared row.
    cases.begin("", "INSERT INTO t (id) VALUES (6)").await;
    let migrate = async {
        run(&cases.tool, DEFAULT).await;
        ask(&cases.tool, "UPDATE t SET spare = 7 WHERE spare IS NULL RETURNING id").await
    };
    let prepare = async {
        cases.until(WAITING_CHANGES).await;
        run(&cases.app, "PREPARE TRANSACTION 'p'").await;
        cases.until("SELECT count(*) FROM meridian.schema_changes WHERE waits_for = '{0}'").await;
        run(&cases.app, "COMMIT PREPARED 'p'").await;
    };
    assert_eq!(tokio::join!(migrate, prepare).0, "6");

    // The transaction comes to wait for the claim of the change that waits for it, which gives way.
    cases.begin("", &format!("LOCK t; {WRITE}")).await;
    let prepare = async {
        cases.until(WAITING_CHANGES).await;
        run(&cases.app, "PREPARE TRANSACTION 'p'").await;
        run(&cases.app, "COMMIT PREPARED 'p'").await;
    };
    tokio::join!(prepare, run(&cases.tool, DROP));
    cases.commit("SELECT sum(a) FROM t", "60").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_names_its_own_row_or_none_after_a_rewrite() {
    let mut cases = Cases::start("reliance-keys").await;
    let declare = "DECLARE k CURSOR FOR SELECT id FROM t WHERE id = 1; FETCH k";
    let delete = "DELETE FROM t WHERE CURRENT OF k RETURNING spare";
    let partitioned = "DROP TABLE t;
        CREATE TABLE t (id int, a int, spare int, part int DEFAULT 0, PRIMARY KEY (id, part)) PARTITION BY LIST (part);
        CREATE TABLE leaf PARTITION OF t DEFAULT; INSERT INTO t SELECT g, g, g FROM generate_series(1, 5) g";
    let opens = function("DECLARE k refcursor := 'k'; BEGIN OPEN k FOR SELECT id FROM t WHERE id = 1; END");
    for (objects, open) in [("", declare), (partitioned, declare), (&opens, "SELECT f(); FETCH k")] {
        // Rewrites that keep the keys neither wait nor disturb the cursor.
        cases.begin(objects, open).await;
        run(&cases.tool, REWRITE).await;
        run(&cases.tool, "ALTER TABLE t ALTER a TYPE text").await;
        cases.app(delete, "1").await;
        cases.commit("SELECT sum(spare) FROM t", "14").await;

        // In a deadlock the change does not wait. A later rewrite must not hide its new keys.
        for later in ["", REWRITE] {
            cases.begin(objects, open).await;
            let change = "BEGIN; ALTER TABLE t ALTER id TYPE int USING 6 - id; COMMIT";
            let changes = async {
                cases
                    .until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted")
                    .await;
                for statement in [change, later, "SELECT pg_advisory_unlock(1)"] {
                    run(&cases.tool, statement).await;
                }
            };
            run(&cases.tool, "SELECT pg_advisory_lock(1)").await;
            let work = format!("SELECT {GATE}; {delete}; COMMIT");
            let found = tokio::join!(ask(&cases.app, &work), changes).0;
            cases.note(later, &found, "40001");
            cases.other("SELECT sum(spare) FROM t", "15").await;
        }
    }
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_background_change_waits_for_a_session_behind_a_prepared_transaction() {
    let mut cases = Cases::start("reliance-adopted").await;
    cases.begin("CREATE TABLE u (id int PRIMARY KEY)", "LOCK t IN SHARE MODE").await;
    run(&cases.other, "BEGIN; INSERT INTO u VALUES (1); PREPARE TRANSACTION 'p'").await;
    let migrate = async {
        cases.until("SELECT count(*) FROM pg_stat_activity WHERE pg_blocking_pids(pid) = '{0}'").await;
        run(&cases.tool, "SET schema_change_mode = 'async'").await;
        run(&cases.tool, DROP).await;
        cases.until(WAITING_CHANGES).await;
        let states =
            "SELECT string_agg(state, ' ') FROM meridian.schema_changes WHERE statement LIKE '%DROP spare'";
        assert_eq!(ask(&cases.other, states).await, "running");
        // The blocker 0 is the prepared transaction, and not the job's session.
        let signals = "SELECT (pg_cancel_backend(0) OR pg_terminate_backend(0))::int";
        assert_eq!(ask(&cases.other, signals).await, "0");
        // The pause lets a change that does not wait take effect.
        run(&cases.other, "SELECT pg_sleep(1)").await;
        let spare = ask(&cases.other, SPARE_COLUMNS).await;
        run(&cases.other, "ROLLBACK PREPARED 'p'").await;
        spare
    };
    assert_eq!(tokio::join!(migrate, run(&cases.app, "INSERT INTO u VALUES (1)")).0, "1");
    cases.app("COMMIT", "").await;
    cases.until(&format!("SELECT 1 - ({SPARE_COLUMNS})")).await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_waits_at_its_last_step_can_be_cancelled() {
    let mut cases = Cases::start("reliance-job").await;
    cases.begin("INSERT INTO t SELECT g, 0 FROM generate_series(6, 3000) g", "").await;
    run(&cases.tool, "SET CLUSTER SETTING schema_changes.rest = '1s'").await;
    let cancel = async {
        cases
            .until("SELECT count(*) FROM meridian.jobs WHERE state = 'running' AND phase <> 'waiting'")
            .await;
        run(&cases.app, "DECLARE k CURSOR FOR SELECT id FROM t WHERE a = 1 FOR UPDATE").await;
        run(&cases.other, "SET CLUSTER SETTING schema_changes.rest = DEFAULT").await;
        cases.until(WAITING_CHANGES).await;
        cases.tool.cancel_token().cancel_query(tokio_postgres::NoTls).await.unwrap();
    };
    assert_eq!(tokio::join!(ask(&cases.tool, REWRITE), cancel).0, "57014");
    cases.app("FETCH k", "1").await;
    cases.commit("SELECT pg_typeof(a) FROM t WHERE id = 1", "integer").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_ends_with_the_death_of_either_node() {
    let mut cases = Cases::start_as(ClusterKind::Processes, "reliance-kill").await;
    let hold = "DECLARE k CURSOR FOR SELECT id FROM t WHERE a = 1 FOR UPDATE";
    for dead in [0, 1] {
        cases.begin("", hold).await;
        let Cases { cluster, tool, other, .. } = &mut cases;
        let kill = async {
            let waits = || async { ask(other, WAITING_CHANGES).await == "1" };
            eventually("the change waits", Duration::from_secs(60), waits).await;
            cluster.kill(dead);
        };
        let changed = tokio::join!(tool.batch_execute(DROP), kill).0;
        assert_eq!(changed.is_ok(), dead == 1, "{changed:?}");
        if dead == 0 {
            // The session lets the change go first, until its node has forgotten it.
            run(&cases.app, &format!("ROLLBACK; BEGIN ISOLATION LEVEL READ COMMITTED; {hold}")).await;
            cases.app("FETCH k", "1").await;
            cases.commit(SPARE_COLUMNS, "1").await;
            cases.cluster.restart(0);
            cases.cluster.wait_ready(0).await;
            cases.tool = connect(&cases.cluster.url(0)).await.unwrap();
        } else {
            cases.other(SPARE_COLUMNS, "0").await;
        }
    }
    cases.end();
}

/// Clients repeat work that cannot run again, each on its own row, while the tool makes the changes.
async fn work_beside(kind: ClusterKind, name: &str, changes: &[&str]) {
    let mut cases = Cases::start_as(kind, name).await;
    let objects = "CREATE TABLE stop (); CREATE TABLE c (t int REFERENCES t INITIALLY DEFERRED);
        CREATE PROCEDURE batches(name text, INOUT done int DEFAULT 0) LANGUAGE plpgsql AS $$ BEGIN
            COMMIT;
            WHILE NOT EXISTS (SELECT FROM stop) LOOP
                EXECUTE format('UPDATE %I SET a = a + 1 WHERE id = 1', name);
                COMMIT;
                done := done + 1;
            END LOOP; END $$";
    cases.begin(&format!("UPDATE t SET a = 0; {objects}"), "COMMIT").await;
    let client = async |node| {
        let client = connect(&cases.cluster.url(node)).await.unwrap();
        let settings = "SET transparent_retries = off; SET default_transaction_isolation = 'read committed'";
        run(&client, &format!("{settings}; SET search_path = s{}", cases.count)).await;
        client
    };
    let (is_over, bump) = (Cell::new(false), |id: u32| format!("UPDATE t SET a = a + 1 WHERE id = {id}"));
    let repeat = async |node, work: String| {
        let (client, mut done) = (client(node).await, 0);
        while !is_over.get() {
            run(&client, &format!("BEGIN; {work}")).await;
            run(&client, if work.contains("PREPARE") { "COMMIT PREPARED 'p'" } else { "COMMIT" }).await;
            done += 1;
        }
        done.to_string()
    };
    let fetch = async {
        let (mut client, mut done) = (client(0).await, 0);
        while !is_over.get() {
            let transaction = client.transaction().await.unwrap();
            let portal = transaction.bind(&format!("{} AND a >= 0 RETURNING 1", bump(5)), &[]).await.unwrap();
            transaction.query_portal(&portal, 1).await.unwrap();
            transaction.commit().await.unwrap();
            done += 1;
        }
        done.to_string()
    };
    let migrate = async {
        for change in changes {
            run(&cases.tool, change).await;
        }
        run(&cases.tool, "INSERT INTO stop DEFAULT VALUES").await;
        is_over.set(true);
    };
    let cursor = "DECLARE k CURSOR FOR SELECT id FROM t WHERE id + 0 = 2 FOR UPDATE; FETCH k";
    let (first, second, third, fourth, fifth, ()) = tokio::join!(
        async { ask(&client(1).await, "CALL batches('t')").await },
        repeat(2, format!("{cursor}; UPDATE t SET a = a + 1 WHERE CURRENT OF k")),
        repeat(1, format!("{}; INSERT INTO c VALUES (3)", bump(3))),
        repeat(2, format!("{}; PREPARE TRANSACTION 'p'", bump(4))),
        fetch,
        migrate
    );
    let counts = [first, second, third, fourth, fifth].join(" ");
    cases.commit("SELECT string_agg(a::text, ' ' ORDER BY id) FROM t", &counts).await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_work_fails_beside_a_stream_of_changes() {
    let round = [
        DROP,
        "ALTER TABLE t ADD spare int",
        REWRITE,
        "CREATE INDEX i ON t (a)",
        "BEGIN; DROP INDEX i; ALTER TABLE t ADD CHECK (a >= 0); COMMIT",
        "ALTER TABLE t ALTER a TYPE int",
        DEFAULT,
    ];
    work_beside(ClusterKind::Demo, "reliance-stream", &round.repeat(4)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_work_fails_beside_changes_between_regions() {
    work_beside(ClusterKind::World, "reliance-world", &[ADD, DROP]).await;
}

/// Each transaction has locked a row when it meets the closure, so it searches for a deadlock at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_for_a_sessions_last_transaction_is_no_deadlock() {
    let mut cases = Cases::start_as(ClusterKind::World, "reliance-stale").await;
    cases.begin("", "COMMIT").await;
    let is_over = Cell::new(false);
    let repeat = async |id: u32| {
        let client = connect(&cases.cluster.url(2)).await.unwrap();
        run(&client, &format!("SET transparent_retries = off; SET search_path = s{}", cases.count)).await;
        let work = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; DECLARE k CURSOR FOR SELECT id FROM t WHERE id + 0 = {id} FOR UPDATE;
            FETCH k; UPDATE t SET a = a + 1 WHERE CURRENT OF k; COMMIT"
        );
        while !is_over.get() {
            run(&client, &work).await;
        }
    };
    let migrate = async {
        for number in 0..4 {
            run(&cases.tool, &format!("ALTER TABLE t ADD more{number} int")).await;
        }
        is_over.set(true);
    };
    tokio::join!(futures::future::join_all((1..=5).map(repeat)), migrate);
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewrite_waits_for_a_table_lock_in_another_region() {
    let mut cases = Cases::start_as(ClusterKind::World, "reliance-far-lock").await;
    cases.begin("", "LOCK t IN SHARE MODE").await;
    cases.holds_off(REWRITE).await;
    cases.end();
}
