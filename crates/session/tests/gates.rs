//! Definitions that the previous release cannot read wait for the cluster version.

use super::{World, run_block};

const LATER: &[&str] = &[
    "CREATE TABLE child () INHERITS (parent)",
    "CREATE TABLE typed OF pair",
    "CREATE TABLE nested (p parent)",
    "CREATE TABLE places (t tid[])",
    "CREATE DOMAIN place AS tid",
    "CREATE FUNCTION at(tid) RETURNS int LANGUAGE sql AS 'SELECT 1'",
    "CREATE FUNCTION fired() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
    "CREATE COLLATION german (provider = icu, locale = 'de')",
    r#"CREATE TABLE words (w text COLLATE "de-x-icu")"#,
    r#"CREATE INDEX ON t (name COLLATE "de-x-icu")"#,
    r#"CREATE VIEW sorted AS SELECT 1 FROM parent ORDER BY name COLLATE "de-x-icu""#,
    r#"ALTER TABLE t ALTER name TYPE text COLLATE "sv-x-icu""#,
    "ALTER TABLE t ADD place tid",
    "ALTER TABLE t ALTER name SET (n_distinct = 3)",
    "ALTER TABLE t ADD EXCLUDE USING gist (during WITH -|-)",
    "CREATE EXTENSION ltree",
    "ALTER DATABASE defaultdb SET AVAILABLE",
    "SELECT lo_create(0)",
];

#[tokio::test(start_paused = true)]
async fn later_definitions_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    let mut session = world.session().await;
    let setup = r#"CREATE TABLE parent (name text COLLATE "C"); CREATE TYPE pair AS (a int, b int);
        CREATE TABLE t (id int PRIMARY KEY, name text, during int4range); INSERT INTO t VALUES (1, 'a', '[1,2)')"#;
    let out = run_block(&mut session, setup).await;
    assert!(!out.contains("ERROR"), "{out}");
    for sql in LATER {
        for sql in [sql.to_string(), format!("BEGIN; {sql}")] {
            let out = run_block(&mut session, &sql).await;
            assert!(out.contains("ERROR 0A000"), "{sql}: {out}");
            run_block(&mut session, "ROLLBACK").await;
        }
    }
    world.factory.services().begin_change_log().await.unwrap();
    for sql in LATER {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
}

#[tokio::test(start_paused = true)]
async fn definitions_of_an_earlier_release_keep_their_meaning_until_they_are_made_again() {
    let world = World::before_upgrade().await;
    world.factory.services().begin_change_log().await.unwrap();
    let mut session = world.session().await;
    let definitions = "CREATE OR REPLACE VIEW names AS SELECT name FROM people();
        CREATE OR REPLACE FUNCTION pay() RETURNS int BEGIN ATOMIC SELECT pay FROM person; END";
    let setup = "CREATE TABLE person (id int PRIMARY KEY, pager text, name text, pay int);
        INSERT INTO person VALUES (1, 'p', 'Ann', 70);
        CREATE FUNCTION people() RETURNS SETOF person LANGUAGE sql AS 'SELECT * FROM person'";
    let look = "SELECT name || pay() FROM names";
    let (drop, rename) = ("ALTER TABLE person DROP pager", "ALTER TABLE person RENAME pay TO wage");
    let mut expect = async |sql: &str, wanted: &str| {
        let out = run_block(&mut session, sql).await;
        assert!(out.contains(wanted) && out.contains("ERROR") == wanted.contains("ERROR"), "{sql}: {out}");
    };
    expect(setup, "").await;
    expect(definitions, "").await;
    world.factory.services().open_gate(meridian_types::Gate::Catalog4).await.unwrap();
    expect(look, "Ann70").await;
    expect(drop, "ERROR 2BP01").await;
    expect(rename, "ERROR 0A000").await;
    expect(definitions, "").await;
    expect(drop, "").await;
    expect(rename, "").await;
    expect(look, "Ann70").await;
}

#[tokio::test]
async fn definitions_from_before_the_upgrade_keep_the_cases_of_unicode() {
    let world = World::before_upgrade().await;
    let mut session = world.session().await;
    let define = |name: &str| {
        format!(
            r#"CREATE TABLE {name} (c text COLLATE "C" CHECK (c ~ '^\w+$'), n int, big text GENERATED ALWAYS AS (upper(c)) STORED);
            CREATE UNIQUE INDEX ON {name} (lower(c))"#
        )
    };
    assert!(!run_block(&mut session, &define("earlier")).await.contains("ERROR"));
    assert!(!run_block(&mut session, "INSERT INTO earlier VALUES ('Ä', 1)").await.contains("ERROR"));
    world.factory.services().begin_change_log().await.unwrap();
    world.factory.services().open_gate(meridian_types::Gate::Catalog4).await.unwrap();
    assert!(!run_block(&mut session, &define("later")).await.contains("ERROR"));
    for (sql, expected) in [
        ("ALTER TABLE earlier RENAME c TO word", "ALTER TABLE"),
        ("INSERT INTO earlier VALUES ('ä', 2)", "ERROR 23505"),
        (
            "INSERT INTO earlier VALUES ('ä', 2) ON CONFLICT (lower(word)) DO UPDATE SET n = 3 RETURNING n",
            "\n3\n",
        ),
        ("INSERT INTO earlier VALUES ('é', 4) RETURNING big", "\nÉ\n"),
        ("SELECT n FROM earlier WHERE lower(word) = 'Ä'", "\n3\nSELECT 1"),
        ("SELECT n FROM earlier WHERE lower(word) = 'ä'", "SELECT 0"),
        ("INSERT INTO later VALUES ('Ä', 1)", "ERROR 23514"),
    ] {
        let told = run_block(&mut session, sql).await;
        assert!(told.contains(expected), "{sql}: {told}");
    }
}

#[tokio::test(start_paused = true)]
async fn text_search_objects_and_closed_databases_wait_for_version_5() {
    let world = World::before_upgrade().await;
    let mut session = world.session().await;
    world.factory.services().begin_change_log().await.unwrap();
    let later = [
        "CREATE TEXT SEARCH CONFIGURATION own (COPY = english)",
        "CREATE TEXT SEARCH DICTIONARY own (TEMPLATE = simple)",
        "CREATE TABLE words (tokens tsvector HIDDEN)",
        "CREATE VIEW found AS SELECT spanner.search('a', 'a')",
        "CREATE DATABASE closed ALLOW_CONNECTIONS false",
    ];
    for (gate, answer) in
        [(meridian_types::Gate::Sql4, "ERROR 0A000"), (meridian_types::Gate::Sql5, "CREATE")]
    {
        world.factory.services().open_gate(gate).await.unwrap();
        for sql in later {
            let out = run_block(&mut session, sql).await;
            assert!(out.starts_with(answer), "{sql}: {out}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transactions_in_xmin_and_queries_in_indexes_wait_for_version_5() {
    use meridian_types::Gate;
    for (gate, xmins, index) in [(Gate::Sql4, 2, "ERROR 0A000"), (Gate::Sql5, 1, "CREATE INDEX")] {
        let world = World::at(gate).await;
        let mut session = world.session().await;
        let objects = "CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1), (2);
            CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
            'DECLARE n int; BEGIN FOREACH n IN ARRAY ARRAY[$1] LOOP RETURN n; END LOOP; END'";
        run_block(&mut session, objects).await;
        let out = run_block(&mut session, "SELECT count(DISTINCT xmin::text) FROM t").await;
        assert_eq!(out, format!("[count]\n{xmins}\nSELECT 1\n"));
        let out = run_block(&mut session, "CREATE INDEX ON t (f(k))").await;
        assert!(out.starts_with(index), "{out}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_ordered_sequence_waits_for_version_5_in_a_block_too() {
    let world = World::at(meridian_types::Gate::Sql4).await;
    let mut session = world.session().await;
    let out = run_block(&mut session, "BEGIN; CREATE SEQUENCE s CACHE 10 ORDER; COMMIT").await;
    assert!(out.contains("ERROR 0A000"), "{out}");
}

#[tokio::test(start_paused = true)]
async fn a_stored_call_of_to_ascii_waits_for_version_6() {
    use meridian_types::Gate;
    for (gate, answer) in [(Gate::Sql5, "ERROR 0A000"), (Gate::Sql6, "CREATE VIEW")] {
        let world = World::at(gate).await;
        let mut session = world.session().await;
        run_block(&mut session, "CREATE TABLE t (s text)").await;
        let out = run_block(&mut session, "CREATE VIEW v AS SELECT to_ascii(s, 8) FROM t").await;
        assert!(out.starts_with(answer), "{out}");
    }
}

#[tokio::test(start_paused = true)]
async fn variadic_arguments_are_stored_as_an_array_from_version_6() {
    use meridian_types::Gate;
    for (gate, call) in [(Gate::Sql5, "f(1, 2)"), (Gate::Sql6, "f(VARIADIC ARRAY[1, 2])")] {
        let world = World::at(gate).await;
        let mut session = world.session().await;
        run_block(&mut session, "CREATE FUNCTION f(VARIADIC int[]) RETURNS int LANGUAGE sql AS 'SELECT 1'")
            .await;
        run_block(&mut session, "CREATE VIEW v AS SELECT f(1, 2)").await;
        let out = run_block(&mut session, "SELECT pg_get_viewdef('v')").await;
        assert!(out.contains(call), "{out}");
    }
}

#[tokio::test(start_paused = true)]
async fn row_security_beside_other_actions_waits_for_version_6() {
    use meridian_types::Gate;
    for (gate, answer) in [(Gate::Sql5, "ERROR 0A000"), (Gate::Sql6, "ALTER TABLE")] {
        let world = World::at(gate).await;
        let mut session = world.session().await;
        run_block(&mut session, "CREATE TABLE t (a int)").await;
        let out = run_block(&mut session, "ALTER TABLE t ADD b int, ENABLE ROW LEVEL SECURITY").await;
        assert!(out.starts_with(answer), "{out}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stored_hyphen_in_a_path_waits_for_version_6() {
    use meridian_types::Gate;
    for (gate, answer) in [(Gate::Sql5, "ERROR 0A000"), (Gate::Sql6, "INSERT")] {
        let world = World::at(gate).await;
        let mut session = world.session().await;
        run_block(&mut session, "CREATE EXTENSION ltree").await;
        run_block(&mut session, "CREATE TABLE t (paths ltree[])").await;
        let out = run_block(&mut session, "INSERT INTO t VALUES ('{a-b}')").await;
        assert!(out.starts_with(answer), "{out}");
        let out = run_block(&mut session, "CREATE VIEW v AS SELECT 'a-b'::lquery AS q").await;
        assert!(out.starts_with(if answer == "INSERT" { "CREATE" } else { answer }), "{out}");
    }
}
