//! A kept plan outlives exactly the changes that cannot concern it.

use meridian_session::Session;

use crate::walks::{run, value};
use crate::{World, run_block};

const SCHEMA: &str = "create role app; create schema first; grant all on schema first to app;
    create type e as enum ('a'); create domain d as int;
    create function f(bigint) returns int immutable return 1;
    create function refuse() returns trigger language plpgsql as 'begin raise ''refused''; end';
    create table t (k int primary key, e e, d d); insert into t values (1, 'a', 1);
    create table keyless (k int); create view v as select k from t;
    create table p (k int, n int) partition by list (k); create table p1 partition of p for values in (1);
    insert into p values (1, 1); create table other (k int primary key, e e);
    create function outer_f() returns int immutable language plpgsql as 'begin return f(1); end';
    create function inlined() returns setof t stable language sql as 'select * from t';
    create type pair as (a int); create sequence counter maxvalue 2 cycle; grant all on counter to app;
    create table guarded as select 1 as k; alter table guarded enable row level security;
    create policy own on guarded using (k = f(k)); create view over_guarded as table guarded;
    create table above (k int primary key); create table below (k int primary key references above on delete cascade);
    insert into above values (1); insert into below values (1);
    grant all on all tables in schema public to app";

/// Statements, each with a change that gives it another answer.
const CONCERNED: &[(&str, &str)] = &[
    ("select * from t", "create table first.t (other text)"),
    ("select * from t", "create schema app authorization app; create view app.t as select 5"),
    ("select * from t", "revoke usage on schema public from public"),
    ("select * from t", "revoke select on t from app"),
    ("select * from t", "alter table t enable row level security"),
    ("select * from t", "create table heir () inherits (t); insert into heir values (2)"),
    ("select * from t where k = 1", "alter type e rename value 'a' to 'b'"),
    ("select * from v", "create or replace view v as select -k as k from t"),
    ("select enum_range(null::e)", "alter type e add value 'b'"),
    ("select 'a'::e", "create type first.e as enum ('b')"),
    ("select f(k) from t", "create function f(int) returns int return 2"),
    ("select f(k) from t", "create or replace function f(bigint) returns int immutable return 2"),
    (
        "select d + d from t",
        "create function g(d, d) returns int return 9; create operator + (leftarg = d, rightarg = d, function = g)",
    ),
    ("update t set d = 5 where k = 1", "alter domain d add check (value < 5)"),
    ("delete from t where k = 1", "create table child (k int references t); insert into child values (1)"),
    (
        "delete from t where k = 1",
        "create trigger g before delete on t for each row execute function refuse()",
    ),
    ("delete from keyless", "create publication everything for all tables"),
    ("select * from p", "create table p2 partition of p default; insert into p values (2, 2)"),
    ("insert into p values (1, 1)", "create unique index on p1 (n)"),
    ("update p set n = 2", "alter table p1 add check (n < 2)"),
    (
        "insert into p1 values (1, 1)",
        "create trigger g before insert on p for each row execute function refuse()",
    ),
    ("update p1 set k = 2", "alter table p detach partition p1"),
    ("delete from p", "create publication part for table p1"),
    ("delete from above", "create table lowest (k int references below); insert into lowest values (1)"),
    ("select outer_f()", "create or replace function f(bigint) returns int immutable return 2"),
    ("select outer_f()", "create function first.f(int) returns int immutable return 2"),
    ("select f(1)", "revoke execute on function f from public"),
    ("select * from inlined()", "alter table t enable row level security"),
    ("select * from guarded", "alter policy own on guarded using (false)"),
    ("select * from guarded", "create or replace function f(bigint) returns int immutable return 2"),
    ("select * from over_guarded", "create role stranger; alter view over_guarded owner to stranger"),
    ("select nextval('counter') > 0", "revoke all on counter from app"),
    ("select '{a}'::e[]", "alter type e rename value 'a' to 'b'"),
    ("select to_json('{(1)}'::pair[])", "alter type pair rename attribute a to b"),
    ("select to_json('{(1)}'::keyless[])", "alter table keyless rename k to n"),
    ("select 't_pkey'::regclass::text", "alter index t_pkey rename to renamed"),
    (
        "select e::text from t",
        "create function g(e) returns text return 'x'; create cast (e as text) with function g(e)",
    ),
    ("select * from public.t", "alter schema public rename to former"),
];

async fn application(world: &World) -> Session {
    let mut session = world.session().await;
    run(&mut session, "set role app; set search_path = \"$user\", first, public").await;
    session
}

async fn answer(session: &mut Session, statement: &str) -> String {
    run(session, "begin").await;
    let answer = run_block(session, statement).await;
    run(session, "rollback").await;
    answer
}

/// Runs a statement until its template has a plan.
async fn warm(session: &mut Session, statement: &str) -> String {
    answer(session, statement).await;
    answer(session, statement).await;
    answer(session, statement).await
}

async fn plannings(root: &mut Session) -> String {
    value(
        root,
        "select sum(plans) from pg_stat_statements where query ~ '^(select|insert|update|delete)' and query !~ 'plans'",
    )
    .await
}

#[tokio::test]
async fn plans_follow_what_they_have_read_and_nothing_else() {
    for (statement, change) in CONCERNED {
        let world = World::new().await;
        let mut root = world.session().await;
        run(&mut root, SCHEMA).await;
        let mut session = application(&world).await;
        let before = warm(&mut session, statement).await;
        let planned: u64 = plannings(&mut root).await.parse().unwrap();
        for unrelated in [
            "alter table other add n int",
            "analyze other",
            "create schema more; create table more.t (k serial); create type more.e as enum ()",
            "create function unrelated() returns int return 1",
            "create database elsewhere",
            "drop table other",
        ] {
            run(&mut root, unrelated).await;
            assert_eq!(answer(&mut session, statement).await, before);
            assert_eq!(plannings(&mut root).await, planned.to_string(), "{statement} after {unrelated}");
        }
        run(&mut root, change).await;
        let fresh = answer(&mut application(&world).await, statement).await;
        assert_ne!(fresh, before, "{change}");
        assert_eq!(answer(&mut session, statement).await, fresh, "{change}");
    }
}

#[tokio::test]
async fn plans_follow_the_declared_types_of_their_parameters() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    for (ty, change, input) in [
        ("e", "alter type e add value 'b'", "b"),
        ("e[]", "alter type e add value 'c'", "{c}"),
        ("pair", "alter type pair add attribute b int", "(1,2)"),
        ("keyless", "alter table keyless add n int", "(1,2)"),
    ] {
        run(&mut session, &format!("deallocate all; prepare q ({ty}) as select $1::text")).await;
        run(&mut session, change).await;
        assert_eq!(value(&mut session, &format!("execute q ('{input}')")).await, input);
    }
}

#[tokio::test]
async fn small_steps_of_statistics_add_up() {
    let world = World::new().await;
    let (mut root, mut versions) = (world.session().await, Vec::new());
    run(&mut root, "create table t (k int)").await;
    for rows in [2_000, 1_500, 1_500] {
        run(&mut root, &format!("insert into t select generate_series(1, {rows})")).await;
        run(&mut root, "analyze t").await;
        versions.push(world.factory.services().catalog.latest().plans_version());
    }
    assert!(versions[0] == versions[1] && versions[1] < versions[2], "{versions:?}");
}
