//! Schema changes that meet: each session sees its own at once, and each change is planned on a catalog that has what was
//! made before it.

use meridian_catalog::CatalogStore;
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions, ReadWriteOptions};
use meridian_types::Duration;

use super::{World, run_block};
use meridian_session::Session;

/// Runs what must not fail.
async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

#[tokio::test]
async fn a_session_sees_its_own_changes_while_others_make_theirs() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    let make = async |s: &mut Session, name: &str| {
        for _ in 0..8 {
            run(s, &format!("create table {name} (i int primary key)")).await;
            run(s, &format!("insert into {name} values (1)")).await;
            run(s, &format!("drop table {name}")).await;
            run(s, &format!("create schema {name}; create table {name}.t (i int)")).await;
            run(s, &format!("insert into {name}.t values (1)")).await;
            run(s, &format!("drop schema {name} cascade")).await;
        }
    };
    tokio::join!(make(&mut a, "x"), make(&mut b, "y"));
    assert_eq!(
        run(&mut a, "select count(*) from pg_class where relkind = 'r' and oid > 16384").await,
        "[count]\n0\nSELECT 1\n"
    );
}

/// A node loads the newest version only. Here another change is stored before the node has looked, and takes effect later.
#[tokio::test]
async fn a_new_table_is_there_although_a_later_change_has_yet_to_take_effect() {
    let world = World::new().await;
    let mut a = world.session().await;
    let version = async || {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
        CatalogStore::version(&*world.kv.begin_read_only(options)).await.unwrap().version
    };
    let (before, held) = (version().await, world.kv.hold_publications().await);
    let later_change = async {
        while version().await == before {
            tokio::task::yield_now().await;
        }
        let now = world.kv.now().unwrap().earliest();
        let at = now + Duration::from_millis(300);
        let txn = world.kv.begin(ReadWriteOptions::default());
        CatalogStore::announce(&*txn, at, now).await.unwrap();
        CatalogStore::apply(&*txn, []).await.unwrap();
        CatalogStore::activate_at(&*txn, at, now).await.unwrap();
        txn.commit().await.unwrap();
        drop(held);
    };
    tokio::join!(run(&mut a, "create table t (i int)"), later_change);
    assert_eq!(run(&mut a, "insert into t values (1)").await, "INSERT 0 1\n");
}

#[tokio::test]
async fn a_prepared_change_is_planned_on_what_the_last_one_left() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (i int)").await;
    let steps = ["alter table t add column c int", "update t set c = i", "alter table t drop column c"];
    run(&mut a, steps[0]).await;
    for (at, step) in steps.iter().enumerate() {
        a.parse(&at.to_string(), step, &[]).await.unwrap();
    }
    run(&mut a, steps[2]).await;
    let others = async {
        for _ in 0..6 {
            run(&mut b, "create table u (i int)").await;
            run(&mut b, "drop table u").await;
        }
    };
    let own = async {
        for _ in 0..6 {
            for (at, step) in steps.iter().enumerate() {
                let mut sink = super::TextSink::default();
                let params = meridian_session::BindParams {
                    parameter_formats: &[],
                    parameters: &[],
                    result_formats: &[],
                };
                let told = async {
                    a.bind("", &at.to_string(), params).await?;
                    a.execute("", 0, &mut sink).await?;
                    a.sync(&mut sink).await
                };
                told.await.unwrap_or_else(|e| panic!("{step}: {e}"));
            }
        }
    };
    tokio::join!(own, others);
}

#[tokio::test]
async fn no_table_is_left_in_a_schema_that_goes() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    let (mut made, mut refused) = (0, 0);
    for round in 0..12 {
        run(&mut a, "create schema s").await;
        let drop = if round % 2 == 0 { "drop schema s cascade" } else { "drop schema s" };
        let (dropped, created) =
            tokio::join!(run_block(&mut a, drop), run_block(&mut b, "create table s.t (i int)"));
        let dropped = dropped.replace("NOTICE: drop cascades to table t\n", "");
        match (dropped.as_str(), created.as_str()) {
            ("DROP SCHEMA\n", "CREATE TABLE\n") => made += 1,
            ("DROP SCHEMA\n", told) => {
                assert!(told.contains("3F000"), "{told}");
                refused += 1;
            }
            (told, "CREATE TABLE\n") => {
                assert!(told.contains("2BP01"), "{told}");
                run(&mut a, "drop schema s cascade").await;
            }
            both => panic!("{both:?}"),
        }
        let left = "select count(*) from pg_class c where not exists (select from pg_namespace n where n.oid = relnamespace)";
        assert_eq!(run(&mut a, left).await, "[count]\n0\nSELECT 1\n", "round {round}");
    }
    assert!(made + refused > 0);
}

#[tokio::test]
async fn names_that_are_taken_meanwhile_are_looked_for_again() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (i int, j int)").await;
    for (sql, refused) in [
        ("create table if not exists u (i int)", None),
        ("create table v (i int)", Some("42P07")),
        ("create schema if not exists s", None),
        ("create schema r", Some("42P06")),
        ("create index on t (i)", None),
        ("alter table t add column if not exists k int", None),
        ("alter table t rename column j to l", Some("42703")),
        ("alter schema r rename to q", Some("3F000")),
        ("drop table if exists u", None),
        ("drop table v", Some("42P01")),
        ("drop schema q", Some("3F000")),
    ] {
        let (x, y) = tokio::join!(run_block(&mut a, sql), run_block(&mut b, sql));
        let errors: Vec<&String> = [&x, &y].into_iter().filter(|told| told.contains("ERROR")).collect();
        assert_eq!(errors.len(), usize::from(refused.is_some()), "{sql}: {x}{y}");
        for error in errors {
            assert!(error.contains(refused.unwrap()), "{sql}: {error}");
        }
    }
}

#[tokio::test]
async fn several_statements_are_one_transaction_whatever_they_change() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create table t (a int, b int)").await;
    run(&mut s, "insert into t values (1, null)").await;
    for (message, error) in [
        ("alter table t drop column a; alter table t alter b set not null", "23502"),
        ("drop table t; drop table nowhere", "42P01"),
        ("create table u (i int); select 1 / 0", "22012"),
        ("create schema s; create table s.t (i int); create table s.t (i int)", "42P07"),
        ("create index i on t (a); insert into t values (1, 2); select 1 / 0", "22012"),
        ("set work_mem = '1MB'; alter table t rename to u; select * from t", "42P01"),
        ("create table u (i int); create database d", "25001"),
        ("drop database if exists d; select 1", "25001"),
        ("select 1; vacuum", "25001"),
        ("select 1; discard all", "25001"),
        ("create index concurrently i on t (a); select 1", "25001"),
        ("set transaction read only; insert into t values (2, 2)", "25006"),
    ] {
        let told = run_block(&mut s, message).await;
        assert!(told.contains(&format!("ERROR {error}")), "{message}: {told}");
        assert_eq!(run(&mut s, "select * from t").await, "[a | b]\n1 | NULL\nSELECT 1\n", "{message}");
        let others = "select relname from pg_class where relname in ('u', 'i') union select nspname from pg_namespace where nspname = 's'";
        assert_eq!(run(&mut s, others).await, "[relname]\nSELECT 0\n", "{message}");
        assert_eq!(run(&mut s, "show work_mem").await, "[work_mem]\n4MB\nSHOW\n", "{message}");
    }
    // What is set before a change that comes last is in force for it, and stays.
    run(&mut s, "create schema s; set search_path = s; create table t (i int)").await;
    assert_eq!(
        run(&mut s, "select * from t; show search_path").await,
        "[i]\nSELECT 0\n[search_path]\ns\nSHOW\n"
    );
    let told = run_block(&mut s, "set search_path = public; create table t (i int)").await;
    assert!(told.contains("42P07"), "{told}");
    assert_eq!(run(&mut s, "show search_path").await, "[search_path]\ns\nSHOW\n");
}
