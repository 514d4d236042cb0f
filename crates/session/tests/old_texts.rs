//! Definitions as earlier releases have stored them: with bare names, with literals as they were typed, and with marks
//! of the wrong columns.

use std::sync::Arc;

use meridian_catalog::{CatalogChange, CheckDesc, Object, ObjectId, Part, Relation, Sql, ViewDesc};
use meridian_session::Session;

use super::jobs::{catalog, commit_change, table};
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
         check | by_order | TimeZone\ncheck | by_path | search_path\ncheck | by_zone | TimeZone\n\
         default | n | guessed\nSELECT 6\n"
    );
    for (name, _) in checks {
        run(&mut s, &format!("alter table t drop constraint {name}")).await;
    }
    run(&mut s, "alter table t alter n set default usual()").await;
    assert_eq!(run(&mut s, list).await, "[kind | name | setting]\nSELECT 0\n");
}

#[tokio::test]
async fn a_definition_that_works_in_some_sessions_is_not_invalid() {
    let world = World::new().await;
    let mut s = world.session().await;
    let setup =
        "create type mood as enum ('other'); create schema tenant; create type tenant.mood as enum ('fine');
        create table t (id int primary key, n int, m tenant.mood)";
    run(&mut s, setup).await;
    let checks = [("by_day", "make_date(2002, 1, id) > '31/12/2001'"), ("by_path", "m <> 'fine'::mood")];
    store(&world, "1", &checks).await;
    run(&mut s, "alter table t set schema tenant").await;
    assert_eq!(
        run(&mut s, "select name, setting from meridian.stored_expressions()").await,
        "[name | setting]\nby_day | DateStyle\nby_path | search_path\nSELECT 2\n"
    );
}

/// Changes the text of a view. `edit` also gets the number of a mark for the first column of `la`.
async fn store_view(world: &World, name: &str, edit: impl FnOnce(&str, usize) -> String) {
    let la = table(world, "la").await;
    let found = catalog(world).acquire().await.unwrap().snapshot().relation_in(la.schema, name);
    let Some(Relation::Object(Object::View(view))) = found else { panic!("there is no view {name}") };
    let mut refs = view.query.refs.clone();
    let text = edit(&view.query.text, refs.len());
    assert_ne!(text, view.query.text);
    refs.push((ObjectId::from(la.id), Part::Column(la.columns[0].id)));
    let next = ViewDesc { query: Sql { text, refs, ..Sql::default() }, ..ViewDesc::clone(&view) };
    commit_change(world, [CatalogChange::ReplaceObject(Object::View(Arc::new(next)))]).await;
}

#[tokio::test]
async fn views_that_follow_the_renames_of_another_column_are_listed() {
    let world = World::new().await;
    let mut s = world.session().await;
    let tables =
        "create table la (a int primary key, d int); create table lb (b int); create table lc (a int, c int);
        insert into la values (1, 4); insert into lb values (7); insert into lc values (1, 10), (4, 20)";
    run(&mut s, tables).await;
    let views = "
        create or replace view by_using as select c from (la cross join lb) x (a, p, q) join lc using (a);
        create or replace view nested as select y.a from ((la cross join lb) x (a, p, q) cross join (select 1 as o) o) y;
        create or replace view merged as
            select a from lc full join (select 1 as a) s using (a), (la full join lc t using (a)) x (k);
        create or replace view sound as select y.d, a from (la cross join lb) y full join lc using (a);
        create or replace view above as table by_using";
    run(&mut s, views).await;
    let list = "select name, setting from meridian.stored_expressions()";
    assert_eq!(run(&mut s, list).await, "[name | setting]\nSELECT 0\n");

    store_view(&world, "by_using", |text, mark| text.replace("\0&=a\0", &format!("\0& {mark}\0"))).await;
    store_view(&world, "nested", |text, mark| text.replace("y.\0~a", &format!("y.\0~\"\0 {mark}\""))).await;
    store_view(&world, "merged", |text, mark| {
        let selected = text.split('"').nth(1).unwrap();
        text.replacen(selected, &format!("\0& {mark}\0&=a"), 1)
    })
    .await;
    let listed = "[name | setting]\nby_using | renames\nmerged | renames\nnested | renames\nSELECT 3\n";
    assert_eq!(run(&mut s, list).await, listed);
    // Their printed texts load again.
    for name in ["by_using", "nested", "merged"] {
        let copy =
            format!("do $$ begin execute 'create view {name}_copy as ' || pg_get_viewdef('{name}'); end $$");
        run(&mut s, &copy).await;
        assert_eq!(
            run(&mut s, &format!("table {name}_copy")).await,
            run(&mut s, &format!("table {name}")).await
        );
        run(&mut s, &format!("drop view {name}_copy")).await;
    }
    // The view now joins by another column, and is still found.
    run(&mut s, "alter table la rename a to p").await;
    assert_eq!(run(&mut s, "table by_using").await, "[c]\n20\nSELECT 1\n");
    assert!(run(&mut s, list).await.contains("by_using | renames"));

    run(&mut s, "alter table la rename p to a").await;
    run(&mut s, views).await;
    assert_eq!(run(&mut s, list).await, "[name | setting]\nSELECT 0\n");
}
