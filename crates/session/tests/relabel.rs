//! Changes that need no work on rows, and the row that a failed validation names.

use super::jobs::{settle, table};
use super::{World, run_block};
use meridian_session::Session;

async fn run(session: &mut Session, sql: &str) {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
}

const TABLE: &str = "create table t (id int primary key, code varchar(10) unique check (code <> ''), \
                     n smallint check (n + 1 > 0), price numeric(6, 2), at timestamp(3), tags varchar(5)[]);
                     create index on t (lower(code)) where n > 0;
                     create index on t ((n * 2));
                     insert into t select g, 'c' || g, g, g / 4.0, '2024-01-01', '{a}' from generate_series(1, 50) g";

/// Runs a change, and returns whether it left the rows unread: no job, and the same storage.
async fn is_skipped(world: &World, change: &str) -> bool {
    let mut s = world.session().await;
    let (storage, jobs) = (table(world, "t").await.storage, settle(world).await.len());
    let out = run_block(&mut s, change).await;
    assert!(!out.contains("ERROR"), "{change}: {out}");
    run(&mut s, "select meridian.check_table('t')").await;
    storage == table(world, "t").await.storage && jobs == settle(world).await.len()
}

async fn world() -> World {
    let world = World::new().await;
    run(&mut world.session().await, TABLE).await;
    world
}

#[tokio::test]
async fn types_that_are_stored_alike_keep_the_rows() {
    for action in [
        "alter code type varchar(20)",
        "alter code type text",
        "alter id type bigint using id::bigint",
        "alter n type bigint",
        "alter price type numeric(9, 2)",
        "alter price type numeric",
        "alter at type timestamptz",
        "alter tags type text[]",
        "drop constraint t_pkey, alter id type bigint, add constraint t_pkey primary key (id)",
    ] {
        for change in [format!("alter table t {action}"), format!("begin; alter table t {action}; commit")] {
            assert!(is_skipped(&world().await, &change).await, "{change}");
        }
    }
}

#[tokio::test]
async fn other_values_or_expressions_need_a_rewrite() {
    for change in [
        "alter table t alter code type varchar(5)",
        "alter table t alter code type text using code::varchar(5)",
        "alter table t alter price type numeric(9, 3)",
        "alter table t alter n type bigint using n + 1",
        "alter table t alter at type timestamp(0)",
        "alter table t alter n type int, alter price type float8",
        "begin; set local time zone 'Asia/Tokyo'; alter table t alter at type timestamptz; commit",
    ] {
        assert!(!is_skipped(&world().await, change).await, "{change}");
    }
    let world = world().await;
    run(&mut world.session().await, "create index on t ((id << 30))").await;
    assert!(!is_skipped(&world, "alter table t alter id type bigint").await, "a shift depends on the width");
}

#[tokio::test]
async fn a_cluster_before_its_upgrade_rewrites() {
    let world = World::before_upgrade().await;
    run(&mut world.session().await, TABLE).await;
    assert!(!is_skipped(&world, "alter table t alter code type text").await);
}

#[tokio::test]
async fn only_a_valid_check_that_refuses_null_proves_not_null() {
    for (check, proves) in [
        ("(price is not null)", true),
        ("(n > 0 and not (price is null))", true),
        ("(price is not null) not valid", false),
        ("(price > 0)", false),
        ("(price is not null or n > 0)", false),
    ] {
        let world = world().await;
        run(&mut world.session().await, &format!("alter table t add check {check}")).await;
        assert_eq!(is_skipped(&world, "alter table t alter price set not null").await, proves, "{check}");
    }
}

#[tokio::test]
async fn a_relabelling_goes_with_a_validation() {
    let world = world().await;
    let (mut s, storage) = (world.session().await, table(&world, "t").await.storage);
    run(&mut s, "alter table t alter n type int, alter n set not null").await;
    assert_eq!(table(&world, "t").await.storage, storage);
    run(&mut s, "insert into t (id, n) values (0, 100000)").await;
}

#[tokio::test]
async fn a_failed_validation_names_a_row_that_the_role_may_read() {
    let world = world().await;
    let mut s = world.session().await;
    run(&mut s, "update t set price = null where id = 37; create role o; alter table t owner to o").await;
    for action in
        ["alter price set not null", "add check (id <> 37)", "alter n type int using abs(1 / (n - 37))"]
    {
        for begin in ["", "begin; "] {
            let out = run_block(&mut s, &format!("{begin}alter table t {action}")).await;
            assert!(out.contains("DETAIL: Failing row has key (id)=(37)."), "{begin}{action}: {out}");
            run_block(&mut s, "rollback").await;
        }
    }
    run(&mut s, "create table p (id int primary key); insert into p select generate_series(2, 50)").await;
    let mut sink = super::TextSink::default();
    let error =
        s.simple_query("alter table t add foreign key (n) references p", &mut sink).await.unwrap_err();
    assert_eq!(error.context.as_deref(), Some("Failing row has key (id)=(1)."));

    run(&mut s, "revoke select on t from o").await;
    run(&mut s, "set role o").await;
    let out = run_block(&mut s, "alter table t alter price set not null").await;
    assert!(out.contains("23502") && !out.contains("37"), "{out}");
}
