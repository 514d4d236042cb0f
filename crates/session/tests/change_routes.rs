//! A schema change has the same outcome by every route that it can take.

use meridian_session::Session;

use super::{World, jobs, run_block};

#[derive(Clone, Copy, Debug)]
enum Route {
    /// Alone, on a table that is small enough for one step.
    Small,
    /// Alone, by a job.
    Job,
    /// In a block, on a scaffold.
    Scaffold,
    /// In a block that has written the table, and so locks it.
    Locked,
    Do,
    Function,
    Deferred,
}

const ROUTES: [Route; 7] =
    [Route::Small, Route::Job, Route::Scaffold, Route::Locked, Route::Do, Route::Function, Route::Deferred];

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

fn state_in(out: &str) -> Option<String> {
    out.split_once("ERROR ").map(|(_, rest)| rest[..5].to_owned())
}

/// Runs a change of the table `t`, and returns the SQLSTATE of its failure.
async fn change(world: &World, route: Route, sql: &str) -> Option<String> {
    let s = &mut world.session().await;
    let rows = if matches!(route, Route::Small) { 100 } else { 0 };
    run(s, &format!("SET CLUSTER SETTING schema_changes.small_table_rows = {rows}")).await;
    let text = match route {
        Route::Small | Route::Job => sql.to_owned(),
        Route::Scaffold => format!("BEGIN; {sql}; COMMIT"),
        Route::Locked => format!("BEGIN; UPDATE t SET id = id; {sql}; COMMIT"),
        Route::Do => format!("DO $do$ BEGIN UPDATE t SET id = id; {sql}; END $do$"),
        Route::Function => {
            let head = "CREATE OR REPLACE FUNCTION migrate(int) RETURNS void LANGUAGE plpgsql";
            run(s, &format!("{head} AS $f$ BEGIN {sql}; END $f$")).await;
            "SELECT migrate(7)".to_owned()
        }
        Route::Deferred => {
            run(s, "SET schema_change_mode = 'async'").await;
            sql.to_owned()
        }
    };
    let out = run_block(s, &text).await;
    s.terminate().await;
    let Some(id) = out.strip_prefix("[job_id]\n").and_then(|rest| rest.lines().next()) else {
        return state_in(&out);
    };
    let job = jobs::settle(world).await.into_iter().find(|job| job.id.get().to_string() == id).unwrap();
    job.error.map(|error| error.code)
}

#[tokio::test]
async fn a_conversion_stores_no_null_in_a_column_that_refuses_it() {
    for route in ROUTES {
        let world = World::new().await;
        let s = &mut world.session().await;
        run(s, "CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL)").await;
        run(s, "INSERT INTO t VALUES (1, 1), (3, 3)").await;
        run(
            s,
            "CREATE FUNCTION but_3(a int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN nullif(a, 3); END'",
        )
        .await;
        for column in ["id", "n"] {
            for using in [format!("nullif({column}, 3)"), format!("but_3({column})")] {
                let sql = format!("ALTER TABLE t ALTER {column} TYPE bigint USING {using}");
                assert_eq!(change(&world, route, &sql).await.as_deref(), Some("23502"), "{route:?}: {sql}");
            }
        }
        assert_eq!(value(s, "SELECT sum(id), sum(n) FROM t").await, "4 | 4", "{route:?}");
        let sql = "ALTER TABLE t ALTER n TYPE bigint USING but_3(n), ALTER n DROP NOT NULL";
        assert_eq!(change(&world, route, sql).await, None, "{route:?}");
        assert_eq!(value(s, "SELECT count(n) FROM t").await, "1", "{route:?}");
    }
}

#[tokio::test]
async fn partitions_and_children_get_random_values_of_their_own() {
    let partitions = "CREATE TABLE t (id int, old uuid) PARTITION BY LIST (id);
        CREATE TABLE a PARTITION OF t FOR VALUES IN (1, 2); CREATE TABLE b PARTITION OF t FOR VALUES IN (3, 4);
        INSERT INTO t VALUES (1), (2), (3), (4)";
    let children = "CREATE TABLE t (id int, old uuid); CREATE TABLE a () INHERITS (t);
        INSERT INTO t VALUES (1), (2); INSERT INTO a VALUES (3), (4)";
    for (route, tables) in ROUTES.into_iter().flat_map(|route| [(route, partitions), (route, children)]) {
        let world = World::new().await;
        let s = &mut world.session().await;
        run(s, tables).await;
        run(
            s,
            "CREATE FUNCTION fresh() RETURNS uuid LANGUAGE plpgsql AS 'BEGIN RETURN gen_random_uuid(); END'",
        )
        .await;
        for sql in [
            "ALTER TABLE t ADD u uuid DEFAULT gen_random_uuid(), ADD r float8 DEFAULT random()",
            "ALTER TABLE t ALTER old TYPE uuid USING fresh()",
        ] {
            assert_eq!(change(&world, route, sql).await, None, "{route:?}: {sql}");
        }
        let distinct = "SELECT count(DISTINCT u), count(DISTINCT r), count(DISTINCT old) FROM t";
        assert_eq!(value(s, distinct).await, "4 | 4 | 4", "{route:?}: {tables}");
    }
}

#[tokio::test]
async fn no_two_parts_of_a_statement_draw_the_same_values() {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "CREATE TABLE drawn (u uuid PRIMARY KEY DEFAULT gen_random_uuid())").await;
    let body =
        "LANGUAGE plpgsql AS 'DECLARE own uuid := gen_random_uuid(); BEGIN INSERT INTO drawn VALUES (own)";
    run(s, &format!("CREATE PROCEDURE draw() {body}; END'")).await;
    run(s, &format!("CREATE PROCEDURE draw_beside(given uuid) {body}, (given); END'")).await;
    run(s, &format!("CREATE FUNCTION at_event() RETURNS event_trigger {body}; END'")).await;
    run(s, "PREPARE one_more AS INSERT INTO drawn DEFAULT VALUES").await;
    let copy = "CREATE TABLE made AS SELECT gen_random_uuid(); INSERT INTO drawn TABLE made; DROP TABLE made";
    let parts = [
        copy,
        "CALL draw()",
        "CALL draw_beside(gen_random_uuid())",
        "DO 'BEGIN INSERT INTO drawn DEFAULT VALUES; END'",
        "EXECUTE 'EXECUTE one_more'",
    ];
    for part in parts {
        let twice = format!("DO $$ BEGIN {part}; {part}; END $$");
        run(s, &twice).await;
        run(s, &format!("BEGIN; {twice}; COMMIT")).await;
    }
    run(s, "CREATE EVENT TRIGGER at_start ON ddl_command_start EXECUTE FUNCTION at_event()").await;
    run(s, "CREATE EVENT TRIGGER at_end ON ddl_command_end EXECUTE FUNCTION at_event()").await;
    run(s, "BEGIN; CREATE TABLE watched (); COMMIT").await;
    assert_eq!(value(s, "SELECT count(*) FROM drawn").await, "26");
}

#[tokio::test]
async fn only_the_query_of_create_table_as_has_parameters() {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 2)").await;
    run(s, "CREATE TABLE whole (id int) PARTITION BY LIST (id); CREATE DOMAIN d AS int").await;
    run(s, "CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'").await;
    for route in ROUTES {
        let sql = "ALTER TABLE t ALTER n TYPE bigint USING n + $1";
        assert_eq!(change(&world, route, sql).await.as_deref(), Some("42P02"), "{route:?}");
    }
    for sql in [
        "ALTER TABLE t ALTER n SET DEFAULT $1",
        "ALTER TABLE t ADD c int DEFAULT $1",
        "ALTER TABLE t ADD c int GENERATED ALWAYS AS (n + $1) STORED",
        "ALTER TABLE t ADD CHECK (n < $1)",
        "ALTER TABLE t ADD EXCLUDE (n WITH =) WHERE (n < $1)",
        "CREATE TABLE u (n int DEFAULT $1)",
        "CREATE TABLE u (n int) PARTITION BY LIST ((n + $1))",
        "CREATE TABLE u PARTITION OF whole FOR VALUES IN ($1)",
        "CREATE INDEX ON t ((n + $1))",
        "CREATE INDEX ON t (n) WHERE n < $1",
        "CREATE STATISTICS st ON (n + $1) FROM t",
        "CREATE DOMAIN e AS int DEFAULT $1",
        "ALTER DOMAIN d ADD CHECK (VALUE < $1)",
        "CREATE POLICY p ON t USING (n = $1)",
        "CREATE POLICY p ON t USING (EXISTS (SELECT FROM whole WHERE id = $1))",
        "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW WHEN (new.n = $1) EXECUTE FUNCTION pass()",
        "CREATE PUBLICATION b FOR TABLE t WHERE (id = $1)",
        "CREATE FUNCTION f(a int DEFAULT $1) RETURNS int RETURN a",
        "CREATE MATERIALIZED VIEW m AS SELECT $1 + 0 AS n",
        "CREATE SCHEMA inside CREATE TABLE u (n int DEFAULT $1)",
    ] {
        let out = run_block(s, &format!("DO $$ BEGIN EXECUTE '{sql}' USING 7; END $$")).await;
        assert_eq!(state_in(&out).as_deref(), Some("42P02"), "{sql}: {out}");
    }
    run(s, "DO $$ BEGIN EXECUTE 'CREATE TABLE u AS SELECT n + $1 AS n FROM t' USING 7; END $$").await;
    assert_eq!(value(s, "TABLE u").await, "9");
    run(s, "CREATE FUNCTION f(int) RETURNS int RETURN $1 + 1").await;
    run(s, "ALTER TABLE t ADD CHECK (f(n) > 0), ALTER n SET DEFAULT f(1)").await;
}

#[tokio::test]
async fn a_change_that_names_a_temporary_object_is_not_deferred() {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "CREATE TABLE t (id int, kept int); CREATE INDEX i ON t (id); CREATE SEQUENCE q").await;
    run(s, "CREATE TEMP TABLE t (id int); CREATE INDEX i ON t (id); CREATE TEMP SEQUENCE q").await;
    let later = "AT TIMESTAMP '2500-01-01 00:00:00+00'";
    let long = ["ALTER TABLE t DROP id", "CREATE INDEX ON t (id)", "DROP INDEX i"];
    let others = [
        "ALTER TABLE t DROP IF EXISTS kept",
        "ALTER TABLE public.t ADD n bigint DEFAULT nextval('q')",
        "ALTER SEQUENCE q RESTART",
        "CREATE TABLE copy (LIKE t)",
        "CREATE TEMP TABLE other ()",
        "DROP TABLE t",
    ];
    let scheduled = long.iter().chain(&others).map(|sql| format!("{sql} {later}"));
    let in_routine = format!("DO $$ BEGIN DROP TABLE public.t {later}; END $$");
    run(s, "SET schema_change_mode = 'async'").await;
    for sql in scheduled.chain(long.map(str::to_owned)).chain([in_routine]) {
        assert_eq!(state_in(&run_block(s, &sql).await).as_deref(), Some("0A000"), "{sql}");
    }
    assert!(run(s, "ALTER TABLE public.t ADD more int").await.starts_with("[job_id]"));
    jobs::settle(&world).await;
    assert!(run(s, "TABLE public.t").await.starts_with("[id | kept | more]"));
}

#[tokio::test]
async fn the_hidden_index_of_a_foreign_key_does_not_stand_in_for_a_constraint() {
    for (constraint, state) in [("UNIQUE (p) DEFERRABLE", "23505"), ("EXCLUDE (p WITH =)", "23P01")] {
        for route in ROUTES {
            let world = World::new().await;
            let s = &mut world.session().await;
            run(s, "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1)").await;
            run(s, "CREATE TABLE t (id int PRIMARY KEY, p int REFERENCES p)").await;
            run(s, "INSERT INTO t VALUES (1, 1), (2, 1)").await;
            let sql = format!("ALTER TABLE t ADD {constraint}");
            assert_eq!(change(&world, route, &sql).await.as_deref(), Some(state), "{route:?}: {sql}");
            run(s, "DELETE FROM t WHERE id = 2").await;
            assert_eq!(change(&world, route, &sql).await, None, "{route:?}: {sql}");
            let out = run_block(s, "INSERT INTO t VALUES (2, 1)").await;
            assert_eq!(state_in(&out).as_deref(), Some(state), "{route:?}: {sql}");
            run(s, "SELECT meridian.check_table('t')").await;
        }
    }
}

#[tokio::test]
async fn a_cascade_combines_with_actions_that_check_rows() {
    for (checked, state) in
        [("ADD CHECK (n > 0)", "23514"), ("ADD c int NOT NULL DEFAULT nothing()", "23502")]
    {
        for route in ROUTES {
            let world = World::new().await;
            let s = &mut world.session().await;
            run(s, "CREATE TABLE t (id int PRIMARY KEY, n int, a int); INSERT INTO t VALUES (1, 0, 0)").await;
            run(
                s,
                "CREATE FUNCTION nothing() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
            )
            .await;
            run(s, "CREATE VIEW v AS SELECT a FROM t").await;
            let views = "SELECT count(*) FROM pg_views WHERE viewname = 'v'";
            let sql = format!("ALTER TABLE t DROP a CASCADE, {checked}");
            assert_eq!(change(&world, route, &sql).await.as_deref(), Some(state), "{route:?}: {sql}");
            assert_eq!(value(s, views).await, "1", "{route:?}: {sql}");
            run(s, "DELETE FROM t").await;
            assert_eq!(change(&world, route, &sql).await, None, "{route:?}: {sql}");
            assert_eq!(value(s, views).await, "0", "{route:?}: {sql}");
        }
    }
}

#[tokio::test]
async fn a_cascade_to_a_policy_stops_no_writer_while_rows_are_checked() {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "SET CLUSTER SETTING schema_changes.small_table_rows = 0").await;
    run(s, "CREATE TABLE t (id int PRIMARY KEY, n int, a int); INSERT INTO t VALUES (1, 1, 1)").await;
    run(s, "CREATE POLICY own ON t USING (a > 0)").await;
    run(s, "SET schema_change_locking = 'refuse'").await;
    run(s, "ALTER TABLE t DROP a CASCADE, ADD CHECK (n > 0)").await;
    assert_eq!(value(s, "SELECT count(*) FROM pg_policies").await, "0");
}

#[tokio::test]
async fn a_failed_build_of_several_indexes_names_no_hidden_one() {
    let world = World::new().await;
    let s = &mut world.session().await;
    run(s, "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1)").await;
    run(s, "CREATE TABLE t (id int PRIMARY KEY, p int REFERENCES p, n int)").await;
    run(s, "INSERT INTO t VALUES (1, 1, 1), (2, 1, 1)").await;
    let sql = "CREATE INDEX by_p ON t (p); CREATE UNIQUE INDEX by_n ON t (n)";
    assert_eq!(change(&world, Route::Job, sql).await.as_deref(), Some("23505"));
    assert_eq!(value(s, "SELECT count(*) FROM pg_indexes WHERE indexname = 'by_p'").await, "0");
}
