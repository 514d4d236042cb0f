//! Collations where a test needs another database or version, or where PostgreSQL has no such limit.

use super::{World, run_block};
use meridian_session::Session;
use meridian_session::SessionParams;

async fn answers(session: &mut Session, cases: &[(&str, &str)]) {
    for (sql, expected) in cases {
        let out = run_block(session, sql).await;
        assert!(
            out.contains(expected) && out.contains("ERROR") == expected.contains("ERROR"),
            "{sql}: {out}"
        );
    }
}

#[tokio::test]
async fn the_default_of_a_database_orders_the_texts_within_values() {
    let world = World::new().await;
    let create = "CREATE DATABASE english TEMPLATE template0 LOCALE 'en_US.UTF-8'";
    answers(&mut world.session().await, &[(create, "")]).await;
    let params =
        SessionParams { user: "root".into(), database: "english".into(), ..SessionParams::default() };
    let mut session = world.factory.open(params).await.unwrap();
    let setup = "CREATE EXTENSION citext; CREATE TABLE d (id int PRIMARY KEY, t text, j jsonb, c citext);
        INSERT INTO d SELECT n, w, jsonb_build_object('k', w), w
            FROM unnest('{Zoe,adam,Émile,frank}'::text[]) WITH ORDINALITY u (w, n);
        CREATE FUNCTION pair(text) RETURNS record LANGUAGE sql AS 'SELECT $1, 1'";
    answers(&mut session, &[(setup, "")]).await;
    for key in ["j", "j->'k'", "c", "ARRAY[c]", "ROW(t, id)", "ROW(j, id)", "pair(t)"] {
        let sql = format!("SELECT array_agg(id ORDER BY {key}) FROM d");
        answers(&mut session, &[(sql.as_str(), "{2,3,4,1}")]).await;
    }
    let cases = [
        ("SELECT max(c) FROM d", "Zoe"),
        (r#"SELECT array_agg(id ORDER BY id) FROM d WHERE j->'k' > '"b"'"#, "{1,3,4}"),
        ("CREATE TYPE words AS RANGE (subtype = text)", "ERROR 0A000"),
        (r#"CREATE TYPE words AS RANGE (subtype = text, collation = "C")"#, ""),
    ];
    answers(&mut session, &cases).await;
}

#[tokio::test]
async fn what_would_be_compared_in_another_way_is_refused() {
    let world = World::new().await;
    let setup = "CREATE COLLATION ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE COLLATION searching (provider = icu, locale = 'de-u-co-search');
        CREATE TYPE badge AS (login text COLLATE ci); CREATE TABLE t (b badge)";
    let cases = [
        (setup, ""),
        ("CREATE UNIQUE INDEX ON t (b)", "ERROR 0A000"),
        ("CREATE TABLE u (b badge PRIMARY KEY)", "ERROR 0A000"),
        ("CREATE UNIQUE INDEX ON t (((b).login)); INSERT INTO t VALUES ('(a)'), ('(A)')", "ERROR 23505"),
        ("CREATE COLLATION swedish (provider = icu, locale = 'sv-u-co-search')", "ERROR 0A000"),
    ];
    answers(&mut world.session().await, &cases).await;
}

#[tokio::test(start_paused = true)]
async fn a_locale_that_older_nodes_read_otherwise_waits_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    world.factory.services().begin_change_log().await.unwrap();
    let cases = [
        ("CREATE COLLATION short (provider = icu, locale = 'sv')", ""),
        ("CREATE COLLATION long (provider = icu, locale = 'swe')", "ERROR 0A000"),
        ("CREATE DATABASE long TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'swe'", "ERROR 0A000"),
    ];
    answers(&mut world.session().await, &cases).await;
}
