//! Schema changes that do not commute wait for each other, or are planned again.

use std::time::Duration;

use meridian_catalog::CatalogStore;
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions};
use meridian_session::Session;

use super::{World, run_block};

async fn run(session: &mut Session, sql: &str) {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
}

/// `true` if `second` waits for an open block that has run `first`.
async fn waits(setup: &str, first: &str, second: &str) -> bool {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, setup).await;
    run(&mut a, &format!("BEGIN; {first}")).await;
    run(&mut b, "SET lock_timeout = '100ms'").await;
    let out = run_block(&mut b, second).await;
    assert_eq!(out.contains("ERROR"), out.contains("ERROR 55P03"), "{second}: {out}");
    run(&mut a, "ROLLBACK").await;
    out.contains("ERROR")
}

const TYPES: &str = "CREATE TYPE c AS (x text, y int); CREATE DOMAIN over_c AS c;
    CREATE TABLE r (x text, y int); CREATE TYPE over_r AS (f r);
    CREATE DOMAIN d AS int; CREATE DOMAIN over_d AS d";

const FUNCTIONS: &str = "CREATE FUNCTION g(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1;
    CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN g($1);
    CREATE TABLE t (a int); INSERT INTO t VALUES (1)";
const REPLACE: &str = "CREATE OR REPLACE FUNCTION g(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1 + 1";

const PARTITIONS: &str = "CREATE TABLE top (a int, b int) PARTITION BY LIST (a);
    CREATE TABLE rest PARTITION OF top DEFAULT PARTITION BY LIST (b);
    CREATE TABLE other (a int, b int) PARTITION BY LIST (a);
    CREATE TABLE below PARTITION OF other DEFAULT PARTITION BY LIST (b);
    CREATE TABLE leaf (a int, b int); INSERT INTO leaf VALUES (1, 1)";

#[tokio::test(start_paused = true)]
async fn a_new_use_waits_for_a_change_of_what_lies_behind_it() {
    let attach = "ALTER TABLE rest ATTACH PARTITION leaf FOR VALUES IN (1)";
    for (setup, first, second) in [
        (TYPES, "ALTER TYPE c DROP ATTRIBUTE x", "CREATE TABLE t (a over_c)"),
        (TYPES, "CREATE TABLE t (a over_r)", "ALTER TABLE r DROP x"),
        (TYPES, "ALTER DOMAIN d ADD CHECK (VALUE > 0)", "CREATE TABLE t (a over_d)"),
        (TYPES, "ALTER TYPE c ADD ATTRIBUTE z over_r", "ALTER TABLE r ADD z over_c"),
        (FUNCTIONS, REPLACE, "BEGIN; CREATE INDEX ON t (f(a))"),
        (PARTITIONS, "CREATE TABLE one PARTITION OF top FOR VALUES IN (1)", attach),
        (
            PARTITIONS,
            "ALTER TABLE below ATTACH PARTITION top DEFAULT",
            "ALTER TABLE rest ATTACH PARTITION other DEFAULT",
        ),
    ] {
        assert!(waits(setup, first, second).await, "{second} passes {first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_use_that_shapes_no_rows_claims_only_what_it_names() {
    assert!(!waits(FUNCTIONS, REPLACE, "CREATE VIEW v AS SELECT f(1)").await);
}

#[tokio::test(start_paused = true)]
async fn a_type_and_a_relation_wait_for_each_others_name() {
    assert!(waits("SELECT 1", "CREATE TYPE x AS ENUM ('a')", "CREATE TABLE x (a int)").await);
    assert!(waits("SELECT 1", "CREATE VIEW x AS SELECT 1", "CREATE DOMAIN x AS int").await);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_statement_gives_nothing_to_a_role_that_has_gone() {
    for (blocker, waiting, meanwhile) in [
        ("CREATE SCHEMA s", "CREATE SCHEMA s AUTHORIZATION ann", "DROP ROLE ann"),
        ("CREATE SCHEMA s", "CREATE SCHEMA s AUTHORIZATION ann", "ALTER ROLE ann RENAME TO bea"),
        ("ALTER TABLE t ADD b int", "CREATE POLICY p ON t TO ann USING (true)", "DROP ROLE ann"),
    ] {
        let world = World::new().await;
        let (mut a, mut b, mut c) = (world.session().await, world.session().await, world.session().await);
        run(&mut a, "CREATE ROLE ann; CREATE TABLE t (a int)").await;
        run(&mut a, &format!("BEGIN; {blocker}")).await;
        let others = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            run(&mut c, meanwhile).await;
            run(&mut a, "ROLLBACK").await;
        };
        let (out, ()) = tokio::join!(Box::pin(run_block(&mut b, waiting)), Box::pin(others));
        assert!(out.contains("ERROR 42704"), "{waiting} after {meanwhile}: {out}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_temporary_table_is_not_misread_after_another_session_drops_a_field() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "CREATE TYPE c AS (x int, y int)").await;
    run(&mut b, "CREATE TEMP TABLE own (v c)").await;
    run(&mut b, "INSERT INTO own VALUES ('(1,2)')").await;
    run(&mut a, "ALTER TYPE c ADD ATTRIBUTE z int").await;
    run(&mut b, "SELECT * FROM own").await;
    run(&mut a, "ALTER TYPE c DROP ATTRIBUTE x").await;
    for sql in ["SELECT (v).y FROM own", "UPDATE own SET v.y = 3"] {
        let out = run_block(&mut b, sql).await;
        assert!(out.contains("ERROR 55000"), "{sql}: {out}");
    }
    run(&mut b, "DROP TABLE own").await;
}

/// Types that hold the fields of `c` or `r`: each with a value, and the start of a change of those fields and their noun.
const HOLDERS: [(&str, &str, &str, &str); 6] = [
    ("c", "'(1,2)'", "ALTER TYPE c", "ATTRIBUTE"),
    ("c[]", "ARRAY['(1,2)'::c]", "ALTER TYPE c", "ATTRIBUTE"),
    ("over_c", "'(1,2)'::c", "ALTER TYPE c", "ATTRIBUTE"),
    ("around_c", "ROW('(1,2)'::c)", "ALTER TYPE c", "ATTRIBUTE"),
    ("r", "'(1,2)'", "ALTER TABLE r", "COLUMN"),
    ("r[]", "ARRAY['(1,2)'::r]", "ALTER TABLE r", "COLUMN"),
];

#[tokio::test(start_paused = true)]
async fn a_temporary_table_is_not_misread_after_another_session_replaces_a_field() {
    for (ty, value, alter, field) in HOLDERS {
        for is_added_later in [false, true] {
            let world = World::new().await;
            let (mut a, mut b) = (world.session().await, world.session().await);
            run(&mut a, "CREATE TYPE c AS (x int); CREATE TABLE r (x int)").await;
            run(&mut a, "CREATE DOMAIN over_c AS c; CREATE TYPE around_c AS (f c)").await;
            let (add, create) =
                (format!("{alter} ADD {field} y int"), format!("CREATE TEMP TABLE own (v {ty})"));
            if is_added_later {
                run(&mut b, &create).await;
                run(&mut a, &add).await;
            } else {
                run(&mut a, &add).await;
                run(&mut b, &create).await;
            }
            run(&mut b, &format!("INSERT INTO own VALUES ({value})")).await;
            run(&mut a, &format!("{alter} RENAME {field} x TO w")).await;
            let out = run_block(&mut b, "SELECT v::text FROM own").await;
            assert!(out.contains("(1,2)"), "{ty}: {out}");
            if is_added_later {
                run(&mut a, &format!("{alter} ALTER {field} y TYPE text")).await;
            } else {
                run(&mut a, &format!("{alter} DROP {field} y")).await;
                run(&mut a, &format!("{alter} ADD {field} z int")).await;
            }
            let out = run_block(&mut b, "SELECT v::text FROM own").await;
            assert!(out.contains("ERROR 55000"), "{ty}, {is_added_later}: {out}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn temporary_tables_follow_their_own_sessions_changes_of_fields() {
    let world = World::new().await;
    let mut a = world.session().await;
    run(&mut a, "CREATE TYPE c AS (x int, y int, z int)").await;
    for table in ["one", "two"] {
        run(&mut a, &format!("CREATE TEMP TABLE {table} (v c)")).await;
        run(&mut a, &format!("INSERT INTO {table} VALUES ('(1,2,3)')")).await;
    }
    for (change, expected) in [
        ("BEGIN; ALTER TYPE c ADD ATTRIBUTE w int; SELECT * FROM one; ROLLBACK", "(1,2,3)"),
        ("ALTER TYPE c DROP ATTRIBUTE z", "(1,2)"),
        ("ALTER TYPE c DROP ATTRIBUTE x", "(2)"),
    ] {
        run(&mut a, change).await;
        for table in ["one", "two"] {
            let out = run_block(&mut a, &format!("SELECT v::text FROM {table}")).await;
            assert!(out.contains(expected), "{change}: {out}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_is_dropped_from_a_type_of_which_an_unseen_table_has_a_default() {
    for kind in ["TABLE", "TEMP TABLE"] {
        let world = World::new().await;
        let (mut a, mut b) = (world.session().await, world.session().await);
        run(&mut a, "CREATE TYPE e AS ENUM ('a'); CREATE TYPE c AS (x text, y e)").await;
        run(&mut b, &format!("CREATE {kind} t (k int)")).await;
        run(&mut b, "ALTER TABLE t ADD v c DEFAULT '(x,a)'").await;
        if kind == "TABLE" {
            run(&mut b, "DROP TABLE t").await;
        }
        run(&mut a, "ALTER TYPE c DROP ATTRIBUTE x").await;
        run(&mut b, "DROP TABLE IF EXISTS t").await;
        // A starting node loads the whole catalog.
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        CatalogStore::load(&*world.kv.begin_read_only(options)).await.unwrap();
    }
}

/// Runs `second` beside an open block that has run `first`, and then commits that block. Returns `true` if both succeed.
async fn both_succeed(a: &mut Session, b: &mut Session, first: &str, second: &str) -> bool {
    run(a, &format!("BEGIN; {first}")).await;
    let commit = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        run_block(a, "COMMIT").await
    };
    let (other, committed) = tokio::join!(Box::pin(run_block(b, second)), Box::pin(commit));
    assert!(!other.contains("XX000") && !committed.contains("XX000"), "{other} {committed}");
    !other.contains("ERROR") && !committed.contains("ERROR")
}

#[tokio::test(start_paused = true)]
async fn a_new_role_has_no_members_of_a_dropped_namesake() {
    let (dropping, granting) = ("DROP ROLE staff", "GRANT staff TO ann");
    for (first, second) in [(dropping, granting), (granting, dropping)] {
        let world = World::new().await;
        let (mut a, mut b) = (world.session().await, world.session().await);
        run(&mut a, "CREATE ROLE staff; CREATE ROLE ann").await;
        if both_succeed(&mut a, &mut b, first, second).await {
            run(&mut b, "CREATE ROLE staff").await;
            let out = run_block(&mut b, "SELECT 1 WHERE pg_has_role('ann', 'staff', 'member')").await;
            assert!(out.contains("SELECT 0"), "{second} beside {first}: {out}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_large_object_names_a_dropped_role() {
    let dropping = "DROP ROLE ann";
    let in_block = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; DROP ROLE ann";
    for naming in [
        "GRANT SELECT ON LARGE OBJECT 7 TO ann",
        "ALTER LARGE OBJECT 7 OWNER TO ann",
        "SET ROLE ann; SELECT lo_create(8)",
    ] {
        for (first, second) in [(naming, dropping), (in_block, naming)] {
            let world = World::new().await;
            let (mut a, mut b) = (world.session().await, world.session().await);
            run(&mut a, "CREATE ROLE ann; SELECT lo_create(7)").await;
            assert!(!both_succeed(&mut a, &mut b, first, second).await, "{second} beside {first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_drop_that_waits_misses_no_grant_on_a_large_object() {
    let world = World::new().await;
    let (mut a, mut b, mut c) = (world.session().await, world.session().await, world.session().await);
    run(&mut a, "CREATE ROLE ann; SELECT lo_create(7)").await;
    run(&mut a, "BEGIN; ALTER ROLE ann LOGIN").await;
    let granting = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        run_block(&mut c, "GRANT SELECT ON LARGE OBJECT 7 TO ann").await
    };
    let ending = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        run(&mut a, "ROLLBACK").await;
    };
    let dropping = run_block(&mut b, "DROP ROLE ann");
    let (dropped, granted, ()) = tokio::join!(Box::pin(dropping), Box::pin(granting), Box::pin(ending));
    assert_ne!(dropped.contains("ERROR"), granted.contains("ERROR"), "{dropped} {granted}");
}

#[tokio::test(start_paused = true)]
async fn two_grants_make_no_circle_of_roles() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "CREATE ROLE ann; CREATE ROLE bea").await;
    assert!(!both_succeed(&mut a, &mut b, "GRANT ann TO bea", "GRANT bea TO ann").await);
}

#[tokio::test]
async fn a_new_foreign_key_does_not_miss_that_a_partition_loses_its_rows() {
    let key = "ALTER TABLE child ADD FOREIGN KEY (a) REFERENCES whole";
    for loss in ["DELETE FROM part WHERE a = 1", "TRUNCATE part", "DROP TABLE part"] {
        for (first, second) in [(loss, key), (key, loss)] {
            let world = World::new().await;
            let (mut a, mut b) = (world.session().await, world.session().await);
            let tables = "CREATE TABLE whole (a int PRIMARY KEY) PARTITION BY RANGE (a);
                CREATE TABLE part PARTITION OF whole DEFAULT; CREATE TABLE child (a int)";
            run(&mut a, tables).await;
            run(&mut a, "INSERT INTO whole SELECT generate_series(1, 300); INSERT INTO child TABLE whole")
                .await;
            assert!(!both_succeed(&mut a, &mut b, first, second).await, "{second} passes {first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_selection_of_a_field_waits_for_its_rename() {
    let setup = format!("{TYPES}; CREATE TABLE t (a c, b r)");
    let rename = "ALTER TYPE c RENAME ATTRIBUTE y TO z";
    for (first, second) in [
        (rename, "CREATE INDEX ON t (((a).y))"),
        (rename, "ALTER TABLE t ADD CHECK ((a).y > 0)"),
        (rename, "ALTER DOMAIN over_c ADD CHECK ((VALUE).y > 0)"),
        ("ALTER TABLE r RENAME y TO z", "ALTER TABLE t ADD CHECK ((b).y > 0)"),
    ] {
        assert!(waits(&setup, first, second).await, "{second} passes {first}");
    }
}

#[tokio::test]
async fn a_new_foreign_key_waits_for_a_prepared_delete_from_a_partition() {
    // PREPARE TRANSACTION needs a node that knows the cluster's version.
    let world = super::merging::node(World::new().await.kv, super::merging::AUTHORED).await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    let tables = "CREATE TABLE whole (a int PRIMARY KEY) PARTITION BY RANGE (a);
        CREATE TABLE part PARTITION OF whole DEFAULT; CREATE TABLE child (a int)";
    run(&mut a, tables).await;
    run(&mut a, "INSERT INTO whole SELECT generate_series(1, 300); INSERT INTO child TABLE whole").await;
    run(&mut a, "BEGIN; DELETE FROM part WHERE a = 1; PREPARE TRANSACTION 'p'").await;
    run(&mut b, "SET lock_timeout = '100ms'").await;
    let key = "ALTER TABLE child ADD FOREIGN KEY (a) REFERENCES whole";
    let out = run_block(&mut b, key).await;
    assert!(out.contains("ERROR 55P03"), "{out}");
    run(&mut a, "COMMIT PREPARED 'p'").await;
    run(&mut b, "RESET lock_timeout").await;
    let out = run_block(&mut b, key).await;
    assert!(out.contains("ERROR 23503"), "{out}");
}
