//! Transactions at READ COMMITTED outlive drops and rewrites: they are carried (docs/decisions/0118), or the change
//! waits for them. Transparent retries are off, so any other transaction fails.

mod cursors;
mod reliance;
mod series;

use std::time::Duration;

use futures::{SinkExt, TryStreamExt};
use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use tokio_postgres::{Client, SimpleQueryMessage};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, a int, spare int);
    INSERT INTO t SELECT g, g, g FROM generate_series(1, 5) g";
const REWRITE: &str = "ALTER TABLE t ALTER a TYPE numeric";
const DROP: &str = "ALTER TABLE t DROP spare";
/// A drop that waits for no writer. The index is that of [`INDEX`].
const DROP_INDEX: &str = "DROP INDEX by_spare";
const INDEX: &str = "CREATE INDEX by_spare ON t (spare)";
const WAITING_CHANGES: &str = "SELECT count(*) FROM meridian.schema_changes WHERE waits_for IS NOT NULL";
/// Waits while the tool holds the advisory lock.
const GATE: &str = "pg_advisory_xact_lock_shared(1)";

/// `MERIDIAN_SEEDS` multiplies the cases of the seeded tests.
fn seeds() -> u64 {
    std::env::var("MERIDIAN_SEEDS").map_or(1, |seeds| seeds.parse().unwrap())
}

/// The first value of the last row, or the SQLSTATE of the error.
async fn ask(client: &Client, sql: &str) -> String {
    match client.simple_query(sql).await {
        Err(error) => error.code().unwrap().code().to_owned(),
        Ok(messages) => {
            let value = |message: &SimpleQueryMessage| match message {
                SimpleQueryMessage::Row(row) => row.try_get(0).ok().flatten().map(str::to_owned),
                _ => None,
            };
            messages.iter().rev().find_map(value).unwrap_or_default()
        }
    }
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

/// Each case has a schema of its own. All cases of a test run, and then their faults are reported.
struct Cases {
    cluster: Cluster,
    tool: Client,
    app: Client,
    other: Client,
    count: usize,
    case: String,
    faults: Vec<String>,
}

impl Cases {
    async fn start(name: &str) -> Cases {
        Cases::start_as(ClusterKind::Demo, name).await
    }

    async fn start_as(kind: ClusterKind, name: &str) -> Cases {
        let cluster = Cluster::start(kind, name).await;
        let tool = connect(&cluster.url(0)).await.unwrap();
        let app = connect(&cluster.url(1)).await.unwrap();
        let other = connect(&cluster.url(2)).await.unwrap();
        run(&tool, "SET CLUSTER SETTING schema_changes.small_table_rows = 0").await;
        // A change that waits by mistake must fail the test.
        run(&tool, "SET statement_timeout = '60s'").await;
        run(&app, "SET transparent_retries = off").await;
        Cases { cluster, tool, app, other, count: 0, case: String::new(), faults: Vec::new() }
    }

    /// Creates `t` and the objects, and opens the application's transaction with the statements.
    async fn begin(&mut self, objects: &str, statements: &str) {
        self.count += 1;
        self.case = format!("case {}, {statements}", self.count);
        run(&self.app, "ROLLBACK").await;
        run(&self.tool, &format!("CREATE SCHEMA s{}", self.count)).await;
        for client in [&self.tool, &self.app, &self.other] {
            run(client, &format!("SET search_path = s{}", self.count)).await;
        }
        run(&self.tool, &format!("{TABLE}; {objects}")).await;
        run(&self.app, "BEGIN ISOLATION LEVEL READ COMMITTED").await;
        run(&self.app, statements).await;
    }

    fn note(&mut self, what: &str, found: &str, wanted: &str) {
        if found != wanted {
            self.faults.push(format!("{}: {what}: {found:?} instead of {wanted:?}", self.case));
        }
    }

    async fn app(&mut self, sql: &str, wanted: &str) {
        let found = ask(&self.app, sql).await;
        self.note(sql, &found, wanted);
    }

    async fn other(&mut self, sql: &str, wanted: &str) {
        let found = ask(&self.other, sql).await;
        self.note(sql, &found, wanted);
    }

    async fn commit(&mut self, query: &str, wanted: &str) {
        self.app("COMMIT", "").await;
        self.other(query, wanted).await;
        self.other("SELECT meridian.check_table('t')", "t").await;
    }

    /// Makes the changes. The application sends `end` once one of them waits for it, or else after the last.
    async fn end_beside(&mut self, changes: &[impl AsRef<str>], end: &str, wanted: &str) {
        let found = {
            let mut changed = std::pin::pin!(async {
                for change in changes {
                    run(&self.tool, change.as_ref()).await;
                }
            });
            tokio::select! {
                () = &mut changed => ask(&self.app, end).await,
                () = self.until(WAITING_CHANGES) => tokio::join!(ask(&self.app, end), changed).0,
            }
        };
        self.note(end, &found, wanted);
    }

    /// Makes the change while the statement waits at the [`GATE`].
    async fn overtake<T>(&self, statement: impl Future<Output = T>, change: &str) -> T {
        run(&self.tool, "SELECT pg_advisory_lock(1)").await;
        let migrate = async {
            self.until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").await;
            run(&self.tool, change).await;
            run(&self.tool, "SELECT pg_advisory_unlock(1)").await;
        };
        tokio::join!(statement, migrate).0
    }

    /// The change must wait while the statement stands at the [`GATE`], and must stop no writer meanwhile.
    async fn hold_up<T>(&self, statement: impl Future<Output = T>, change: &str) -> T {
        run(&self.other, "SELECT pg_advisory_lock(1)").await;
        let migrate = async {
            self.until("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").await;
            let mut changed = std::pin::pin!(run(&self.tool, change));
            tokio::select! {
                () = &mut changed => panic!("{}: {change} has not waited", self.case),
                () = self.until(WAITING_CHANGES) => {}
            }
            run(&self.other, "UPDATE t SET a = a WHERE id = 4; SELECT pg_advisory_unlock(1)").await;
            changed.await;
        };
        tokio::join!(statement, migrate).0
    }

    async fn until(&self, count: &str) {
        eventually(count, Duration::from_secs(60), || async { ask(&self.other, count).await == "1" }).await;
    }

    /// The change must wait for the application's transaction, and other changes must not.
    async fn holds_off(&mut self, change: &str) {
        run(&self.tool, "ALTER TABLE t ADD CHECK (id > 0) NOT VALID").await;
        let impatient = connect(&self.cluster.url(0)).await.unwrap();
        run(&impatient, &format!("SET search_path = s{}; SET lock_timeout = '50ms'", self.count)).await;
        let found = ask(&impatient, change).await;
        self.note(change, &found, "55P03");
        if found != "55P03" {
            return;
        }
        let commit = async {
            self.until(WAITING_CHANGES).await;
            ask(&self.app, "UPDATE t SET a = 50 WHERE id = 5; COMMIT").await
        };
        let found = tokio::join!(commit, run(&self.tool, change)).0;
        self.note("COMMIT", &found, "");
        self.other("SELECT a FROM t WHERE id = 5", "50").await;
    }

    fn end(self) {
        assert!(self.faults.is_empty(), "{}", self.faults.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_transaction_outlives_a_series_of_migrations() {
    let mut cases = Cases::start("carry-series").await;
    let tenfold = "ALTER TABLE t ALTER a TYPE numeric USING a * 10";
    let add = "ALTER TABLE t ADD more int DEFAULT 3";
    let plus = "ALTER TABLE t ALTER a TYPE bigint USING a + more";
    let rekey = "ALTER TABLE t ALTER id TYPE int USING id + 100";
    let others = ["ALTER TABLE t ADD passing int", "ALTER TABLE t DROP passing"].repeat(12);
    let work = "UPDATE t SET a = 7 WHERE id = 5; INSERT INTO t VALUES (6, 8); DELETE FROM t WHERE id = 2;
        SELECT FROM t WHERE id = 1 FOR SHARE";
    for (changes, rows) in [
        (vec![tenfold, add], "1:10 3:30 4:40 5:70 6:80"),
        ([&[tenfold], &others[..]].concat(), "1:10 3:30 4:40 5:70 6:80"),
        (vec![tenfold, add, plus], "1:13 3:33 4:43 5:73 6:83"),
        (vec![tenfold, rekey, DROP, add, plus], "101:13 103:33 104:43 105:73 106:83"),
    ] {
        for (begin, end) in [("", ""), ("BEGIN;", "; COMMIT")] {
            cases.begin("CREATE UNIQUE INDEX ON t (a)", work).await;
            let changes: Vec<String> =
                changes.iter().map(|change| format!("{begin} {change} {end}")).collect();
            cases.end_beside(&changes, "SELECT count(*) FROM t; COMMIT", "5").await;
            cases.commit("SELECT string_agg(id || ':' || a, ' ' ORDER BY id) FROM t", rows).await;
        }
    }

    // Widenings wait for nobody, so the transaction's lock has not protected its row in the storage between them.
    for (between, ending, a) in [("", "", "7"), ("UPDATE t SET a = a + 1 WHERE id = 5", "40001", "6")] {
        cases.begin("", work).await;
        for statement in [REWRITE, between, "ALTER TABLE t ALTER spare TYPE numeric"] {
            run(&cases.tool, statement).await;
        }
        cases.app("COMMIT", ending).await;
        cases.other("SELECT a FROM t WHERE id = 5", a).await;
    }
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_and_locks_follow_a_rewrite() {
    let mut cases = Cases::start("carry-locks").await;
    for (statements, sum) in [
        ("INSERT INTO t VALUES (6, 6); DELETE FROM t WHERE id = 6", "15"),
        ("INSERT INTO t VALUES (6, 6); UPDATE t SET id = 7 WHERE id = 6", "22"),
    ] {
        cases.begin("CREATE INDEX ON t (a)", statements).await;
        run(&cases.tool, REWRITE).await;
        cases.other("INSERT INTO t VALUES (6, 0)", "").await;
        cases.commit("SELECT sum(id) - 6 FROM t", sum).await;
    }

    let take = "CREATE FUNCTION take() RETURNS void LANGUAGE plpgsql
        AS 'BEGIN PERFORM FROM t WHERE id = 1 FOR UPDATE; END'";
    let many = "INSERT INTO t SELECT g, g FROM generate_series(6, 4200) g";
    let partitioned = "ALTER TABLE t RENAME TO plain;
        CREATE TABLE t (id int CONSTRAINT own PRIMARY KEY, a int) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (3); CREATE TABLE high PARTITION OF t DEFAULT;
        INSERT INTO t SELECT id, a FROM plain";
    // The rewrite of a partitioned table waits instead.
    for locks in ["id = 1 FOR SHARE", "id = (SELECT 1) FOR UPDATE"] {
        cases
            .begin(partitioned, &format!("UPDATE t SET a = 50 WHERE id = 5; SELECT FROM t WHERE {locks}"))
            .await;
        let end = async {
            cases.until(WAITING_CHANGES).await;
            assert_eq!(ask(&cases.other, "SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT").await, "55P03");
            run(&cases.app, "COMMIT").await;
        };
        tokio::join!(run(&cases.tool, REWRITE), end);
        cases.commit("SELECT a FROM t WHERE id = 5", "50").await;
    }
    // The strongest lock that others can still take, and the weakest that they cannot.
    for (objects, locks, free, refused) in [
        ("", "SELECT FROM t WHERE id = 1 FOR SHARE", Some("SHARE"), "NO KEY UPDATE"),
        ("", "SELECT FROM t WHERE a = 1 FOR KEY SHARE", Some("NO KEY UPDATE"), "UPDATE"),
        (take, "SELECT take()", None, "SHARE"),
        (many, "SELECT FROM t FOR UPDATE", None, "SHARE"),
        ("CREATE TABLE u ()", "LOCK u; SELECT FROM t WHERE id = 1 FOR UPDATE", None, "SHARE"),
    ] {
        cases.begin(objects, &format!("UPDATE t SET a = 50 WHERE id = 5; {locks}")).await;
        run(&cases.tool, REWRITE).await;
        cases.app("SELECT pg_typeof(a) FROM t WHERE id = 5", "numeric").await;
        if let Some(free) = free {
            cases.other(&format!("SELECT a FROM t WHERE id = 1 FOR {free} NOWAIT"), "1").await;
        }
        cases.other(&format!("SELECT a FROM t WHERE id = 1 FOR {refused} NOWAIT"), "55P03").await;
        cases.commit("SELECT a FROM t WHERE id = 5", "50").await;
    }

    // The transaction was idle, so its lock could not protect the row.
    for (lock, change, ending) in [
        ("SHARE", "UPDATE t SET a = 0", "40001"),
        ("KEY SHARE", "UPDATE t SET a = 0", ""),
        ("KEY SHARE", "DELETE FROM t", "40001"),
    ] {
        cases
            .begin("", &format!("UPDATE t SET a = 50 WHERE id = 5; SELECT FROM t WHERE id = 1 FOR {lock}"))
            .await;
        run(&cases.tool, REWRITE).await;
        run(&cases.other, &format!("{change} WHERE id = 1")).await;
        cases.app("COMMIT", ending).await;
    }
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deferred_work_follows_a_rewrite() {
    let mut cases = Cases::start("carry-deferred").await;
    let trigger = "CREATE TABLE log (line text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO log VALUES (OLD::text || NEW::text); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER note AFTER UPDATE ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()";
    for change in [REWRITE, "ALTER TABLE t DROP spare, ADD b text DEFAULT 'b', ALTER a TYPE numeric(4, 1)"] {
        cases.begin(trigger, "UPDATE t SET a = 9 WHERE id = 1").await;
        cases.end_beside(&[change], "COMMIT", "").await;
        cases.commit("SELECT string_agg(line, ' ') FROM log", "(1,1,1)(1,9,1)").await;
    }

    let child =
        "CREATE TABLE c (t int CONSTRAINT k REFERENCES t INITIALLY DEFERRED); INSERT INTO c VALUES (1)";
    let unique = "ALTER TABLE t ADD UNIQUE (a) INITIALLY DEFERRED";
    let exclusion = "ALTER TABLE t ADD EXCLUDE (a WITH =) INITIALLY DEFERRED";
    let (duplicate, swap) = ("UPDATE t SET a = 2 WHERE id = 1", "UPDATE t SET a = 1 WHERE id = 2");
    let rekey = "ALTER TABLE t ALTER id TYPE smallint";
    for (objects, breaks, change, mends, violation) in [
        (unique, duplicate, REWRITE, swap, "23505"),
        (exclusion, duplicate, REWRITE, swap, "23P01"),
        (child, "INSERT INTO c VALUES (9)", rekey, "INSERT INTO t VALUES (9)", "23503"),
        (child, "INSERT INTO c VALUES (9)", "ALTER TABLE c ALTER t TYPE smallint", "DELETE FROM c", "23503"),
        (child, "DELETE FROM t WHERE id = 1", rekey, "DELETE FROM c", "23503"),
    ] {
        cases.begin(objects, breaks).await;
        cases.end_beside(&[change], &format!("{mends}; COMMIT"), "").await;
        cases.commit("SELECT count(a) - count(DISTINCT a) FROM t", "0").await;
        cases.begin(objects, breaks).await;
        cases.end_beside(&[change], "COMMIT", violation).await;
    }

    // The rows break the constraint while the table has a successor, and are mended before or after its activation.
    for (before, after, ending) in [(swap, "", ""), ("", swap, ""), ("", "", "23505")] {
        cases.begin(unique, "").await;
        run(&cases.tool, &format!("BEGIN; {REWRITE}")).await;
        cases.app(&format!("{duplicate}; {before}"), "").await;
        if before.is_empty() {
            run(&cases.tool, "COMMIT").await;
        }
        cases.app(&format!("{after}; COMMIT"), ending).await;
        run(&cases.tool, "COMMIT").await;
        cases.other("SELECT count(DISTINCT a) = 5 AND meridian.check_table('t') FROM t", "t").await;
    }

    // The successor is undone, with entries that were suspects. The constraint must still be checked.
    for (mends, ending) in [("UPDATE t SET a = 1 WHERE id = 1", ""), ("", "23505")] {
        cases.begin(unique, "").await;
        run(&cases.tool, &format!("BEGIN; {REWRITE}")).await;
        cases
            .app(
                &format!(
                    "{duplicate}; UPDATE t SET a = 1 WHERE id = 3; {mends}; UPDATE t SET a = 3 WHERE id = 3"
                ),
                "",
            )
            .await;
        run(&cases.tool, "ROLLBACK").await;
        cases.app("COMMIT", ending).await;
    }

    // Only the new values are equal, and the transaction ends first. It must wait for the change, or be retried.
    cases.begin(unique, "").await;
    run(&cases.tool, "BEGIN; ALTER TABLE t ALTER a TYPE bigint USING a % 10").await;
    cases.app("SET LOCAL lock_timeout = '50ms'; INSERT INTO t VALUES (6, 11)", "").await;
    assert_ne!(ask(&cases.app, "COMMIT").await, "");
    run(&cases.tool, "COMMIT").await;
    cases.other("SELECT count(*) FROM t", "5").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_statements_outlive_a_drop_and_a_rewrite() {
    let mut cases = Cases::start("carry-running").await;
    let body = format!(
        "BEGIN UPDATE t SET a = a + 10 WHERE id = 1; PERFORM {GATE}; UPDATE t SET a = 0 WHERE id = 2; END"
    );
    let procedure = format!("CREATE PROCEDURE p() LANGUAGE plpgsql AS '{body}'");
    let write = "UPDATE t SET a = 50 WHERE id = 5";
    let wide = format!(
        "SELECT repeat('x', 100), (CASE WHEN g = 1 THEN {GATE} END)::text FROM generate_series(1, 3000) g"
    );
    for change in [DROP_INDEX, REWRITE] {
        for (objects, statement, sum) in [
            (&*procedure, "CALL p()".to_owned(), "68"),
            ("", format!("DO '{body}'"), "68"),
            ("", "EXECUTE w (10)".to_owned(), "70"),
            ("", format!("WITH w AS (UPDATE t SET a = a + 10 WHERE id = 1) {wide}"), "70"),
        ] {
            let prepare =
                format!("PREPARE w (int) AS UPDATE t SET a = a + $1 WHERE id = 1 AND {GATE}::text = ''");
            cases.begin(&format!("{INDEX}; {objects}"), &format!("DEALLOCATE ALL; {prepare}; {write}")).await;
            let found = cases.overtake(cases.app.batch_execute(&statement), change).await;
            cases.note(&statement, &format!("{found:?}"), "Ok(())");
            cases.commit("SELECT sum(a) FROM t", sum).await;
        }

        cases.begin(INDEX, write).await;
        let copy = async {
            let query = format!("COPY (SELECT id, {GATE}::text FROM t) TO STDOUT");
            cases.app.copy_out(&query).await.unwrap().try_collect::<Vec<_>>().await.unwrap().len()
        };
        assert_eq!(cases.overtake(copy, change).await, 5);
        cases.commit("SELECT sum(a) FROM t", "60").await;

        cases.begin(&format!("{INDEX}; CREATE UNIQUE INDEX ON t (a)"), write).await;
        let mut sink = Box::pin(cases.app.copy_in("COPY t (id, a) FROM STDIN").await.unwrap());
        sink.send(&b"6\t6\n"[..]).await.unwrap();
        run(&cases.tool, change).await;
        sink.send(&b"7\t7\n"[..]).await.unwrap();
        assert_eq!(sink.as_mut().finish().await.unwrap(), 2);
        cases.commit("SELECT sum(a) FROM t", "73").await;

        let open = "CREATE FUNCTION open() RETURNS void LANGUAGE plpgsql
            AS 'DECLARE k refcursor := ''k''; BEGIN OPEN k FOR SELECT id FROM t ORDER BY id; END'";
        let declare = "SELECT FROM t WHERE id = 1 FOR UPDATE; DECLARE k CURSOR FOR SELECT id FROM t ORDER BY id; FETCH k";
        let many = "INSERT INTO t SELECT g, 0 FROM generate_series(6, 2500) g";
        for (objects, opens, last) in [(open, "SELECT open()", "2"), (many, declare, "3")] {
            cases.begin(&format!("{INDEX}; {objects}"), &format!("{write}; {opens}")).await;
            run(&cases.tool, change).await;
            cases.app("FETCH 2 k", last).await;
            cases.commit("SELECT sum(a) FROM t", "60").await;
        }
    }
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_waits_for_what_cannot_be_carried() {
    let mut cases = Cases::start("carry-waits").await;
    for (statement, change) in [
        ("LOCK t IN SHARE MODE", REWRITE),
        ("DECLARE k CURSOR FOR SELECT id FROM t FOR UPDATE", "BEGIN; ALTER TABLE t DROP spare; COMMIT"),
    ] {
        cases.begin("", statement).await;
        cases.holds_off(change).await;
    }
    cases
        .begin(
            "INSERT INTO t SELECT g FROM generate_series(6, 100001) g",
            "SELECT count(*) FROM (SELECT FROM t FOR UPDATE) l",
        )
        .await;
    cases.holds_off(DROP).await;

    cases.begin("", "").await;
    let transaction = cases.app.transaction().await.unwrap();
    let portal = transaction.bind("SELECT id FROM t FOR UPDATE", &[]).await.unwrap();
    assert_eq!(transaction.query_portal(&portal, 2).await.unwrap().len(), 2);
    // The transaction stays open.
    std::mem::forget(transaction);
    cases.holds_off(DROP).await;

    // An open block holds up no LOCK TABLE, and waits for it at its commit.
    cases.begin("", "").await;
    run(&cases.tool, &format!("BEGIN; {REWRITE}")).await;
    cases.app("LOCK t; UPDATE t SET a = 50 WHERE id = 5", "").await;
    let commit = async {
        cases.until(WAITING_CHANGES).await;
        ask(&cases.app, "COMMIT").await
    };
    assert_eq!(tokio::join!(commit, run(&cases.tool, "COMMIT")).0, "");
    cases.other("SELECT a FROM t WHERE id = 5", "50").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_follow_changes_of_their_types() {
    let mut cases = Cases::start("carry-types").await;
    let types = "CREATE DOMAIN d AS int DEFAULT 1; CREATE TYPE pair AS (x int, y text);
        ALTER TABLE t ADD d d, ADD p pair";
    for (change, row) in [
        ("ALTER DOMAIN d SET DEFAULT 2", "(6,,,1,\"(7,y)\")"),
        ("ALTER TYPE pair ADD ATTRIBUTE z int", "(6,,,1,\"(7,y,)\")"),
        ("ALTER TYPE pair DROP ATTRIBUTE x", "(6,,,1,\"(y)\")"),
        ("ALTER TYPE pair DROP ATTRIBUTE x, ADD ATTRIBUTE z int", "(6,,,1,\"(y,)\")"),
    ] {
        cases.begin(types, "INSERT INTO t (id, p) VALUES (6, '(7,y)')").await;
        cases.end_beside(&[change], "COMMIT", "").await;
        cases.commit("SELECT t::text FROM t WHERE id = 6", row).await;
    }

    // A statement with the old type must not cut off an attribute that another session has written.
    cases.begin(types, "UPDATE t SET a = 50 WHERE id = 5").await;
    let statement = format!(
        "DO 'BEGIN CREATE TEMP TABLE made (); PERFORM {GATE}; UPDATE t SET p.y = ''new'' WHERE id = 1; END'"
    );
    assert_eq!(cases.hold_up(ask(&cases.app, &statement), "ALTER TYPE pair ADD ATTRIBUTE z int").await, "");
    cases.commit("SELECT p FROM t WHERE id = 1", "(,new,)").await;
    cases.end();
}
