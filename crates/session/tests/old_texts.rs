//! Checks and defaults as earlier releases have stored them: with bare names, and with literals as they were typed.

use meridian_catalog::{CatalogChange, CheckDesc};
use meridian_session::Session;

use super::jobs::{commit_change, table};
use super::{World, run_block};

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// Gives the table `t` a default for its second column, and checks by name.
async fn store(world: &World, default: &str, checks: &[(&str, &str)]) {
    let mut next = table(world, "t").await.next();
    next.columns[1].default = Some(default.to_owned());
    for (oid, (name, expr)) in (900_001..).zip(checks) {
        let (name, expr) = ((*name).to_owned(), (*expr).to_owned());
        next.checks.push(CheckDesc { oid, name, expr, validated: true, enforced: true });
    }
    commit_change(world, [CatalogChange::ReplaceTable(Box::new(next))]).await;
}

#[tokio::test]
async fn a_bare_name_means_the_function_beside_the_table_under_any_search_path() {
    let world = World::new().await;
    let mut s = world.session().await;
    let setup = "create table t (id int primary key, n int); create schema other;
        create function usual() returns int return 1; create function other.usual() returns int return 2;
        create function is_small(int) returns bool return $1 < 5; create function other.is_small(int) returns bool return true";
    run(&mut s, setup).await;
    store(&world, "usual()", &[("small", "is_small(id)")]).await;
    for (id, path) in (1..).zip(["public", "other, public", "pg_catalog"]) {
        run(&mut s, &format!("set search_path = {path}")).await;
        let inserted = run(&mut s, &format!("insert into public.t (id) values ({id}) returning n")).await;
        assert!(inserted.starts_with("[n]\n1\n"), "{path}: {inserted}");
        let refused = run_block(&mut s, "insert into public.t values (9, 9)").await;
        assert!(refused.contains("ERROR 23514"), "{path}: {refused}");
    }
}

#[tokio::test]
async fn doubtful_definitions_are_listed_and_can_be_dropped() {
    let world = World::new().await;
    let mut s = world.session().await;
    let setup = "create type mood as enum ('fine'); create function usual() returns int return 1;
        create table t (id int primary key, n int, m mood, at timestamptz check (at > '2001-02-03'))";
    run(&mut s, setup).await;
    let checks = [
        ("by_label", "m <> 'ok'"),
        ("by_order", "at::date > '02/03/2001'"),
        ("by_path", "m <> 'fine'::mood"),
        ("by_zone", "at > '2001-02-03'"),
    ];
    store(&world, "usual()", &checks).await;
    let list = "select kind, name, setting from meridian.stored_expressions()";
    assert_eq!(
        run(&mut s, list).await,
        "[kind | name | setting]\ncheck | by_label | invalid\ncheck | by_order | DateStyle\n\
         check | by_path | search_path\ncheck | by_zone | TimeZone\ndefault | n | guessed\nSELECT 5\n"
    );
    for (name, _) in checks {
        run(&mut s, &format!("alter table t drop constraint {name}")).await;
    }
    run(&mut s, "alter table t alter n set default usual()").await;
    assert_eq!(run(&mut s, list).await, "[kind | name | setting]\nSELECT 0\n");
}
