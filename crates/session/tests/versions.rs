//! Sessions of PostgreSQL 15 and 18 in one database.

use std::sync::Arc;

use meridian_types::{ClusterVersion, Gate};

use super::{World, error_text, run_block};
use meridian_session::{ClusterSettings, ServerSettings, Session, SessionParams};

async fn open(world: &World, version: Option<&str>) -> Result<Session, String> {
    let settings =
        version.iter().map(|version| ("postgres_version".to_owned(), (*version).to_owned())).collect();
    let params =
        SessionParams { user: "root".into(), database: "defaultdb".into(), settings, ..Default::default() };
    world.factory.open(params).await.map_err(|e| error_text(&e))
}

async fn expect(session: &mut Session, sql: &str, wanted: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(wanted) && out.contains("ERROR") == wanted.contains("ERROR"), "{sql}: {out}");
}

/// A cluster whose settings can be changed.
async fn cluster() -> World {
    let version = Arc::new(ClusterVersion::default());
    version.learn(Gate::Sql4.version()).unwrap();
    let settings = ServerSettings {
        cluster: Arc::new(ClusterSettings::new(None, version)),
        ..ServerSettings::default()
    };
    World::with_settings(World::new().await.kv, settings).await
}

#[tokio::test(start_paused = true)]
async fn no_client_regains_the_rights_of_15_in_a_cluster_of_18() {
    let world = cluster().await;
    let mut root = world.session().await;
    expect(&mut root, "CREATE ROLE maker CREATEROLE; CREATE ROLE other", "").await;
    for (default, wanted) in [(18, "ERROR 42501"), (15, "")] {
        expect(&mut root, &format!("SET CLUSTER SETTING postgres_version.default = {default}"), "").await;
        let mut maker = open(&world, Some("15")).await.unwrap();
        expect(&mut maker, "SET SESSION AUTHORIZATION maker", "").await;
        expect(&mut maker, "SHOW server_version_num", "150000").await;
        for sql in ["ALTER ROLE other LOGIN", "GRANT pg_read_all_data TO maker", "DROP ROLE other"] {
            expect(&mut maker, sql, wanted).await;
        }
        // Its own roles stay within its reach.
        for sql in ["CREATE ROLE own", "ALTER ROLE own LOGIN", "DROP ROLE own"] {
            expect(&mut maker, sql, "").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_nearest_setting_decides_at_login() {
    let world = cluster().await;
    let mut first = world.session().await;
    for (sql, given, wanted) in [
        ("SET CLUSTER SETTING postgres_version.default = 18", None, "180000"),
        ("ALTER DATABASE defaultdb SET postgres_version = 15", None, "150000"),
        ("ALTER ROLE root SET postgres_version = 18", None, "180000"),
        ("SELECT 1", Some("15"), "150000"),
        ("ALTER ROLE root RESET postgres_version", None, "150000"),
    ] {
        expect(&mut first, sql, "").await;
        expect(&mut open(&world, given).await.unwrap(), "SHOW server_version_num", wanted).await;
    }
    expect(&mut first, "SHOW server_version_num", "150000").await;
    expect(&mut first, "SET postgres_version = 18", "ERROR 55P02").await;
    expect(&mut first, "ALTER DATABASE defaultdb SET postgres_version = 16", "ERROR 22023").await;
    expect(&mut first, "SELECT setconfig FROM pg_db_role_setting", "{meridian.postgres_version=15}").await;
}

#[tokio::test(start_paused = true)]
async fn a_view_over_a_system_table_keeps_its_columns() {
    let world = World::new().await;
    let (mut old, mut new) = (world.session().await, open(&world, Some("18")).await.unwrap());
    let row = "FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum = 1";
    expect(&mut old, "CREATE TABLE t (id int)", "").await;
    expect(&mut old, &format!("CREATE VIEW of_15 AS SELECT attstattarget, attcacheoff {row}"), "").await;
    expect(&mut new, &format!("CREATE VIEW of_18 AS SELECT attstattarget IS NULL AS is_default {row}"), "")
        .await;
    expect(&mut new, "CREATE VIEW events AS SELECT name FROM pg_wait_events WHERE name = 'tuple'", "").await;
    for session in [&mut old, &mut new] {
        expect(session, "SELECT * FROM of_15, of_18, events", "-1 | -1 | t | tuple").await;
    }
    expect(&mut old, "SELECT * FROM pg_wait_events", "ERROR 42P01").await;
    expect(&mut new, "SELECT attcacheoff FROM pg_attribute", "ERROR 42703").await;
}

#[tokio::test(start_paused = true)]
async fn a_dump_under_15_fails_where_it_would_lose_something() {
    let world = World::new().await;
    let (mut old, mut new) = (world.session().await, open(&world, Some("18")).await.unwrap());
    let setup = "CREATE ROLE ann; CREATE ROLE staff; CREATE TABLE plain (id int); CREATE TABLE kept (id int);
        GRANT ALL ON plain TO ann; GRANT MAINTAIN ON kept TO ann; GRANT staff TO ann WITH SET FALSE;
        CREATE PUBLICATION p WITH (publish_generated_columns = stored)";
    expect(&mut old, setup, "").await;
    expect(&mut new, "CREATE TABLE named (id int CONSTRAINT given NOT NULL)", "").await;
    expect(&mut new, "ALTER TABLE plain ALTER id SET NOT NULL", "").await;
    let reads = [
        "BEGIN; LOCK public.kept IN ACCESS SHARE MODE",
        "BEGIN; LOCK public.named IN ACCESS SHARE MODE",
        "TABLE pg_auth_members",
        "TABLE pg_publication",
    ];
    for is_dump in [false, true] {
        for (session, is_refused) in [(&mut old, is_dump), (&mut new, false)] {
            if is_dump {
                expect(
                    session,
                    "SELECT set_config('search_path', '', false); SET synchronize_seqscans = off",
                    "",
                )
                .await;
            }
            expect(session, "BEGIN; LOCK public.plain IN ACCESS SHARE MODE; COMMIT", "").await;
            for sql in reads {
                expect(session, sql, if is_refused { "ERROR 0A000" } else { "" }).await;
                run_block(session, "ROLLBACK").await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn version_18_and_newer_rights_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    world.factory.services().begin_change_log().await.unwrap();
    let mut session = world.session().await;
    let setup = "CREATE ROLE ann; CREATE ROLE staff; CREATE TABLE t (id int);
        GRANT ALL ON t TO ann; REVOKE ALL ON t FROM ann; GRANT staff TO ann WITH INHERIT TRUE";
    expect(&mut session, setup, "").await;
    let later = [
        "GRANT staff TO ann WITH SET FALSE",
        "GRANT pg_maintain TO ann",
        "GRANT MAINTAIN ON t TO ann",
        "ALTER DEFAULT PRIVILEGES GRANT SELECT ON LARGE OBJECTS TO ann",
        "CREATE PUBLICATION p WITH (publish_generated_columns = stored)",
        "CREATE SUBSCRIPTION s CONNECTION 'dbname=d' PUBLICATION p WITH (connect = false, origin = none)",
        "ALTER DATABASE defaultdb SET postgres_version = 18",
    ];
    for sql in later {
        expect(&mut session, sql, "ERROR 0A000").await;
    }
    assert!(open(&world, Some("18")).await.is_err_and(|error| error.contains("0A000")));
    expect(&mut session, "SET CLUSTER SETTING postgres_version.default = 18", "ERROR 0A000").await;
    world.factory.services().open_gate(Gate::Sql4).await.unwrap();
    for sql in later {
        expect(&mut session, sql, "").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_keeps_the_stems_of_its_version() {
    let world = World::new().await;
    let (mut old, mut new) = (world.session().await, open(&world, Some("18")).await.unwrap());
    expect(&mut old, "CREATE TABLE memo (id int PRIMARY KEY, body text)", "").await;
    expect(&mut old, "CREATE INDEX memo_old ON memo USING gin (to_tsvector('english', body))", "").await;
    expect(&mut new, "INSERT INTO memo VALUES (1, 'added'), (2, 'ads')", "").await;
    let search = "SELECT array_agg(id ORDER BY id) FROM memo
        WHERE to_tsvector('english', body) @@ to_tsquery('english', 'adding')";
    for (session, found) in [(&mut old, "{1,2}"), (&mut new, "{1}")] {
        expect(session, "SET enable_seqscan = off", "").await;
        expect(session, search, found).await;
    }
    expect(&mut new, "SELECT name, stored_value FROM meridian.stored_expressions()", "memo_old | 15").await;
}
