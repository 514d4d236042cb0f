//! WHERE CURRENT OF changes the cursor's own row or none, whatever other sessions do to its key (docs/decisions/0167).
//! The column `spare` tells the rows apart.

use meridian_sql_tests::ClusterKind;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::{Cases, GATE, REWRITE, ask, run, seeds};

const DECLARE: &str = "DECLARE k CURSOR FOR SELECT id FROM t WHERE id = 1; FETCH k";
const DELETE: &str = "DELETE FROM t WHERE CURRENT OF k RETURNING spare";
const ROWS: &str = "INSERT INTO t SELECT g, g, g FROM generate_series(1, 5) g";
const BUMP: &str = "UPDATE t SET a = a + 1";
const REMOVE: &str = "DELETE FROM t WHERE id = 1";
const INSERT: &str = "INSERT INTO t VALUES (1, 9, 9)";
const SWAP: &str = "UPDATE t SET id = -id; UPDATE t SET id = 6 + id";

/// Transactions of another session, and the answer of [`DELETE`] after them.
fn interferences() -> Vec<(Vec<String>, &'static str)> {
    let apart = |statements: &[&str]| statements.iter().map(|sql| sql.to_string()).collect();
    let together = |statements: &[&str]| vec![statements.join(";")];
    vec![
        (apart(&[BUMP, "UPDATE t SET id = id, a = 0"]), "1"),
        (apart(&[&format!("{INSERT} ON CONFLICT (id) DO UPDATE SET a = 0")]), "1"),
        (together(&["DELETE FROM t WHERE id = 2", "UPDATE t SET id = 2 WHERE id = 3", BUMP, BUMP]), "1"),
        (together(&["BEGIN; SAVEPOINT s", REMOVE, INSERT, "ROLLBACK TO s", BUMP, "COMMIT"]), "1"),
        (together(&[REMOVE, BUMP]), ""),
        (apart(&[BUMP, REMOVE, INSERT, BUMP]), ""),
        (apart(&[REMOVE, "UPDATE t SET id = 1 WHERE id = 2"]), ""),
        (apart(&["TRUNCATE t", ROWS]), ""),
        (together(&[REMOVE, INSERT]), "40001"),
        (together(&[REMOVE, INSERT, BUMP, BUMP]), "40001"),
        (together(&["TRUNCATE t", ROWS, BUMP]), "40001"),
        (apart(&[SWAP, BUMP]), "40001"),
        (apart(&["UPDATE t SET id = 6 - id"]), "40001"),
        (apart(&["UPDATE t SET id = 7 WHERE id = 1"]), "40001"),
    ]
}

fn table(rest: &str) -> String {
    format!("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, a int, spare int) {rest}; {ROWS}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_never_takes_another_row_for_its_own() {
    let mut cases = Cases::start("cursors-keys").await;
    // A retry must not put the cursor on the other row either.
    run(&cases.app, "RESET transparent_retries").await;
    let partitioned = table("PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF t DEFAULT");
    let opens =
        "DO $$ DECLARE k refcursor := 'k'; BEGIN OPEN k FOR SELECT id FROM t ORDER BY id; END $$; FETCH k";
    let held = "DECLARE k CURSOR WITH HOLD FOR SELECT id FROM t ORDER BY id; COMMIT; FETCH k";
    let heir = "CREATE TABLE heir () INHERITS (t)";
    for (objects, open) in [("", DECLARE), (&partitioned, DECLARE), (heir, opens), ("", held)] {
        for (transactions, wanted) in interferences() {
            cases.begin(objects, &format!("CLOSE ALL; {open}")).await;
            for sql in &transactions {
                run(&cases.other, sql).await;
            }
            let found = ask(&cases.app, DELETE).await;
            cases.note(&format!("{transactions:?}"), &found, wanted);
        }
    }
    // The transaction itself fills the key that the other session has vacated.
    cases.begin("", &format!("CLOSE ALL; {DECLARE}")).await;
    run(&cases.other, REMOVE).await;
    cases.app(&format!("{INSERT}; {DELETE}"), "").await;

    // The other session commits while the statement waits for the row.
    for (work, wanted) in [(BUMP, "1"), (REMOVE, ""), (SWAP, "40001")] {
        cases.begin("", DECLARE).await;
        run(&cases.tool, &format!("BEGIN; {work}")).await;
        let commit = async {
            cases.until("SELECT count(*) FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'").await;
            run(&cases.tool, "COMMIT").await;
        };
        let found = tokio::join!(ask(&cases.app, DELETE), commit).0;
        cases.note(work, &found, wanted);
    }
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cursor_of_a_routine_keeps_its_row() {
    let mut cases = Cases::start("cursors-routines").await;
    let routine = |body: &str| {
        format!("DO $$ DECLARE k CURSOR FOR SELECT id FROM t WHERE spare = 1; BEGIN {body}; END $$")
    };
    let delete = format!("PERFORM {GATE}; DELETE FROM t WHERE CURRENT OF k");
    run(&cases.app, "RESET transparent_retries; SET default_transaction_isolation = 'read committed'").await;
    for body in [
        format!("FOR r IN k LOOP {delete}; END LOOP"),
        format!("OPEN k; MOVE k; IF FOUND THEN {delete}; END IF"),
    ] {
        // The routine runs again if its row has moved.
        for (work, left) in [(BUMP, "14"), (SWAP, "14"), (&format!("{REMOVE}; {INSERT}"), "23")] {
            cases.begin("", "COMMIT").await;
            let found = cases.overtake(ask(&cases.app, &routine(&body)), work).await;
            cases.note(&body, &found, "");
            cases.other("SELECT sum(spare) FROM t", left).await;
        }
    }
    // Unlike in PostgreSQL, the cursor of a loop serves after a COMMIT. Its row may be one that was not committed yet.
    cases.begin("", "COMMIT").await;
    let body = format!("INSERT INTO t VALUES (6, 6, 1); FOR r IN k LOOP COMMIT; {delete}; END LOOP");
    cases.app(&routine(&body), "").await;
    cases.other("SELECT sum(spare) FROM t", "14").await;

    // A statement that runs again on a newer snapshot fetches the same row again.
    let next = "CREATE FUNCTION next(k refcursor) RETURNS int LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN
        FETCH k INTO n; UPDATE t SET a = 0 WHERE spare = 5; RETURN n; END $$";
    cases
        .begin(
            next,
            "DO $$ DECLARE k refcursor := 'k'; BEGIN OPEN k FOR SELECT id FROM t ORDER BY id; END $$",
        )
        .await;
    run(&cases.tool, &format!("BEGIN; {BUMP}")).await;
    let commit = async {
        cases.until("SELECT count(*) FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'").await;
        run(&cases.tool, "COMMIT").await;
    };
    let found = tokio::join!(ask(&cases.app, "SELECT next('k')"), commit).0;
    cases.note("the fetched row", &found, "1");

    // A retry, here for a revoked right, must not hide that a stable function has fetched another row.
    let first = "CREATE FUNCTION first(k refcursor) RETURNS int STABLE LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN
        OPEN k FOR SELECT id FROM t ORDER BY id; FETCH k INTO n; RETURN n; END $$; GRANT SELECT ON t TO PUBLIC";
    cases.begin(first, "SELECT first('k')").await;
    run(&cases.tool, "INSERT INTO t VALUES (0, 0, 0); REVOKE SELECT ON t FROM PUBLIC").await;
    cases.app("DELETE FROM t WHERE CURRENT OF k; COMMIT", "40001").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cursors_of_routines_and_clients_are_not_confused() {
    let mut cases = Cases::start("cursors-names").await;
    let routine = |body: &str| {
        format!(
            "DO $$ DECLARE k CURSOR FOR SELECT id FROM t WHERE id > 3; c refcursor := 'k'; BEGIN {body}; END $$"
        )
    };
    // PostgreSQL refuses a second cursor of one name, and earlier releases do not.
    cases.begin("", DECLARE).await;
    cases.app(&routine("FOR r IN k LOOP UPDATE t SET a = 0 WHERE CURRENT OF c; END LOOP"), "").await;
    cases.app("SELECT sum(id) FROM t WHERE a = 0", "1").await;
    cases.app(&routine("OPEN k; MOVE k; DELETE FROM t WHERE CURRENT OF k"), "").await;
    cases.app(DELETE, "1").await;
    cases.commit("SELECT sum(spare) FROM t", "10").await;

    cases.begin("", &routine("OPEN k; MOVE k")).await;
    cases.app(&format!("SAVEPOINT s; FETCH k; ROLLBACK TO s; {DELETE}"), "24000").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_of_a_row_goes_through_rewrites() {
    let mut cases = Cases::start("cursors-rewrites").await;
    let serial = "ALTER TABLE t ADD n serial";
    for (steps, wanted) in [
        (&[BUMP, REWRITE, BUMP, serial, BUMP][..], "1"),
        (&[serial], "1"),
        (&[REMOVE, INSERT, REWRITE], ""),
        (&[REWRITE, REMOVE, INSERT, serial], ""),
        (&[REMOVE, REWRITE, INSERT], ""),
        (&[SWAP, REWRITE], "40001"),
        (&[REWRITE, SWAP], "40001"),
    ] {
        cases.begin("", DECLARE).await;
        for sql in steps {
            run(&cases.tool, sql).await;
        }
        let found = ask(&cases.app, DELETE).await;
        cases.note(&format!("{steps:?}"), &found, wanted);
    }
    // The other writer is carried too.
    for (work, wanted) in [(BUMP, "1"), (SWAP, "40001")] {
        cases.begin("", DECLARE).await;
        run(&cases.other, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {work}")).await;
        run(&cases.tool, REWRITE).await;
        run(&cases.other, "COMMIT").await;
        cases.app(DELETE, wanted).await;
    }
    cases.begin("", &format!("{DECLARE}; {SWAP}")).await;
    run(&cases.tool, REWRITE).await;
    cases.app(DELETE, "1").await;
    cases.commit("SELECT sum(spare) FROM t", "14").await;
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_follows_its_row_to_another_region() {
    let mut cases = Cases::start_as(ClusterKind::World, "cursors-regions").await;
    run(&cases.tool, "ALTER DATABASE defaultdb SET PRIMARY REGION \"us-east\"").await;
    run(&cases.tool, "ALTER DATABASE defaultdb ADD REGION \"europe-west\"").await;
    let by_row = "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, a int, spare int, home text NOT NULL DEFAULT 'us-east')
        LOCALITY REGIONAL BY ROW AS home";
    let emigrate = "UPDATE t SET home = 'europe-west'";
    let abroad = format!("{REMOVE}; INSERT INTO t VALUES (1, 9, 9, 'europe-west')");
    let regional = [(&[emigrate, BUMP][..], "1"), (&[REMOVE, INSERT, emigrate], ""), (&[&abroad], "40001")];
    let global = [(&[BUMP][..], "1"), (&[REMOVE, INSERT], ""), (&[SWAP], "40001")];
    for (objects, interferences) in [(by_row, regional), (&table("LOCALITY GLOBAL"), global)] {
        cases.begin(objects, "COMMIT").await;
        for (steps, wanted) in interferences {
            run(&cases.tool, &format!("DELETE FROM t; {ROWS}")).await;
            run(&cases.app, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {DECLARE}")).await;
            for sql in steps {
                run(&cases.tool, sql).await;
            }
            let found = ask(&cases.app, DELETE).await;
            cases.note(&format!("{steps:?}"), &found, wanted);
            run(&cases.app, "ROLLBACK").await;
        }
    }
    cases.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_log_of_moves_fails_no_write_and_names_no_wrong_row() {
    let mut cases = Cases::start("cursors-memory").await;
    let many = "INSERT INTO t SELECT g, g, g FROM generate_series(6, 20000) g";
    let purge = "SET LOCAL statement_memory_limit = '2MB'; DELETE FROM t WHERE id > 1";
    cases.begin(many, &format!("{DECLARE}; {purge}")).await;
    cases.app(DELETE, "1").await;
    cases.app(INSERT, "").await;
    cases.app(&format!("SAVEPOINT s; {DELETE}"), "53200").await;
    cases.app(&format!("ROLLBACK TO s; CLOSE k; {DECLARE}; {DELETE}"), "9").await;
    cases.end();
}

/// A write that never fails, and whether it may put a row under a key that was another's.
fn random_write(rng: &mut StdRng) -> (String, bool) {
    let (id, to) = (rng.random_range(1..=6), rng.random_range(1..=6));
    let insert =
        format!("INSERT INTO t VALUES ({id}, 0, nextval('spares')) ON CONFLICT (id) DO UPDATE SET a = 1");
    match rng.random_range(0..8) {
        0 | 1 => (format!("{BUMP} WHERE id <= {id}"), false),
        2 | 3 => (format!("DELETE FROM t WHERE id = {id}"), false),
        4 | 5 => (insert, true),
        6 => (format!("UPDATE t SET id = {id} + {to} - id WHERE id IN ({id}, {to})"), true),
        _ => (format!("WITH old AS (DELETE FROM t WHERE id = {id}) SELECT; {insert}"), true),
    }
}

/// Other sessions write, and then the cursor's own transaction. Each row that is left must be found, and no other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursors_keep_their_rows_under_random_writes() {
    let mut cases = Cases::start("cursors-random").await;
    for seed in 0..60 * seeds() {
        let mut rng = StdRng::seed_from_u64(seed);
        cases
            .begin("CREATE SEQUENCE spares START 10", "DECLARE k CURSOR FOR SELECT spare FROM t ORDER BY id")
            .await;
        let mut may_fail = false;
        for _ in 0..rng.random_range(0..3) {
            let (writes, refills): (Vec<_>, Vec<_>) =
                (0..rng.random_range(1..4)).map(|_| random_write(&mut rng)).unzip();
            run(&cases.other, &writes.join(";")).await;
            may_fail |= refills.contains(&true);
        }
        if rng.random_bool(0.2) {
            run(&cases.tool, REWRITE).await;
        }
        run(&cases.app, "SAVEPOINT s").await;
        for spare in 1..=5 {
            let control = ["", "", "SAVEPOINT s", "ROLLBACK TO s"].choose(&mut rng).unwrap();
            run(&cases.app, &format!("{}; MOVE k; {control}; SAVEPOINT last", random_write(&mut rng).0))
                .await;
            let wanted = ask(&cases.app, &format!("SELECT spare FROM t WHERE spare = {spare}")).await;
            match ask(&cases.app, &format!("{BUMP} WHERE CURRENT OF k RETURNING spare")).await {
                error if error == "40001" && may_fail => run(&cases.app, "ROLLBACK TO last").await,
                found => cases.note(&format!("seed {seed}"), &found, &wanted),
            }
        }
    }
    cases.end();
}
