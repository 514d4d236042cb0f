//! Schema changes beside an open block that has changed the schema.

use std::sync::Arc;

use super::{World, run_block};
use meridian_plan::{StatementPlan, parse, plan_statement};
use meridian_session::Session;

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn world() -> (World, Session, Session) {
    let world = World::new().await;
    let (mut a, b) = (world.session().await, world.session().await);
    run(
        &mut a,
        "create table t (n int); create table u (n int); create schema s; create type e as enum ('a')",
    )
    .await;
    (world, a, b)
}

#[tokio::test]
async fn unrelated_changes_neither_wait_nor_conflict() {
    let (_world, mut a, mut b) = world().await;
    run(&mut a, "set transparent_retries = off").await;
    run(&mut a, "begin; alter table t add a int; create table one (n int); savepoint p").await;
    for sql in ["create table two (n int)", "alter table u add b int", "analyze t", "drop type e"] {
        run(&mut b, sql).await;
    }
    run(&mut a, "drop table one; rollback to p; insert into one select b from u, two").await;
    run(&mut b, "begin; create view v as select 1").await;
    tokio::join!(run(&mut a, "commit"), run(&mut b, "commit"));
    run(&mut b, "select a, b from t, u, one, two, v").await;
}

#[tokio::test]
async fn a_conflicting_change_waits_and_is_planned_again() {
    for (block, other, state) in [
        ("create table x (n int)", "create view x as select 1", "42P07"),
        ("drop table t", "create view v as select n from t", "42P01"),
        ("create view v as select n from t", "drop table t", "2BP01"),
        ("create table x (n e)", "drop type e", "2BP01"),
        ("drop schema s", "create table s.x (n int)", "3F000"),
        ("drop schema s", "create publication p for tables in schema s", "3F000"),
        ("create table s.x (n int)", "drop schema s", "2BP01"),
        ("alter table t add a int", "alter table t add a text", "42701"),
    ] {
        for start in ["", "begin; "] {
            let (_world, mut a, mut b) = world().await;
            run(&mut a, &format!("begin; {block}")).await;
            let other = format!("{start}{other}");
            let (told, _) = tokio::join!(run_block(&mut b, &other), run(&mut a, "commit"));
            assert!(told.contains(state), "{block} | {other}: {told}");
        }
    }
}

#[tokio::test]
async fn a_cascade_to_a_column_waits_for_a_block_that_indexes_it() {
    let (_world, mut a, mut b) = world().await;
    run(&mut a, "create table x (id int primary key, m e)").await;
    run(&mut a, "begin").await;
    run(&mut a, "create index on x (m, id)").await;
    run(&mut b, "set lock_timeout = '1ms'").await;
    let told = run_block(&mut b, "drop type e cascade").await;
    assert!(told.contains("ERROR 55P03"), "{told}");
    run(&mut a, "commit").await;
    run(&mut b, "reset lock_timeout").await;
    run(&mut b, "drop type e cascade").await;
    run(&mut b, "insert into x values (1)").await;
}

/// The index commits between the drop's plan and its run, so the plan's list of dependents lacks it.
#[tokio::test]
async fn a_cascade_to_a_column_is_planned_again_after_a_new_index() {
    let (_world, mut a, mut b) = world().await;
    run(&mut a, "create table x (id int primary key, m e)").await;
    let (sql, services) = ("drop type public.e cascade", b.ddl_services());
    let (catalog, parsed) = (services.catalog.latest(), parse(sql).unwrap());
    let planned =
        services.context.plan(&catalog, &services.mandate.database, |ctx| plan_statement(&ctx, &parsed[0]));
    let planned = Arc::new(planned.unwrap());
    let StatementPlan::Ddl(ddl) = &planned.plan else { panic!("DROP is a schema change") };
    run(&mut a, "create index on x (m, id)").await;
    let error = services.run(ddl, &planned).await.unwrap_err();
    assert!(meridian_exec::is_retry(&error), "{error:?}");
    run(&mut b, sql).await;
    run(&mut b, "insert into x values (1)").await;
}

#[tokio::test]
async fn a_change_that_has_timed_out_takes_no_effect() {
    let (_world, mut a, mut b) = world().await;
    run(&mut a, "begin; alter table t add a int").await;
    run(&mut b, "set statement_timeout = 200").await;
    assert!(run_block(&mut b, "alter table t add b int").await.contains("57014"));
    run(&mut a, "commit").await;
    run(&mut a, "alter table t add b int").await;
}
