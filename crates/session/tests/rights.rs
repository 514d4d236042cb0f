//! What an ordinary role may read and do, where PostgreSQL has nothing to compare with.

use meridian_catalog::{Readers, virtual_tables};
use meridian_plan::physical::ClusterFunction;

use super::{World, run_block};
use meridian_session::{Session, SessionParams};

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn refused(session: &mut Session, sql: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains("ERROR 42501"), "{sql}: {out}");
}

/// The sessions of `root` and of `eve`, who may make objects.
async fn world() -> (World, Session, Session) {
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create user eve").await;
    run(&mut root, "grant create on schema public to eve").await;
    let params = SessionParams { user: "eve".into(), database: "defaultdb".into(), ..Default::default() };
    let eve = world.factory.open(params).await.unwrap();
    (world, root, eve)
}

/// The statements that reach something in FROM.
fn routes(from: &str) -> [String; 14] {
    [
        format!("select * from {from}"),
        format!("select (select count(*) from {from})"),
        format!("with w as materialized (select 1 from {from}) select * from w"),
        format!("create table made as select 1 as one from {from}"),
        format!("copy (select 1 from {from}) to stdout"),
        format!("explain analyze select 1 from {from}"),
        format!("do $$ begin perform 1 from {from}; end $$"),
        format!("do $$ begin execute $q$ select 1 from {from} $q$; end $$"),
        format!("insert into own select 1 from {from}"),
        format!("update own set id = 1 returning (select count(*) from {from})"),
        format!("deallocate all; prepare q as select 1 from {from}; execute q"),
        format!("create or replace view v as select 1 as one from {from}; select * from v"),
        format!("create materialized view m as select 1 as one from {from}"),
        format!(
            "create or replace function f() returns int language sql as $$ select 1 from {from} $$; select f()"
        ),
    ]
}

#[tokio::test]
async fn closed_tables_and_functions_are_closed_on_every_route() {
    let (_world, mut root, mut eve) = world().await;
    run(&mut root, "create table t (id int primary key)").await;
    run(&mut eve, "create table own as select 1 as id").await;
    let mut closed = Vec::new();
    for table in
        virtual_tables().filter(|table| table.readers != Readers::All && table.exists_in(Default::default()))
    {
        closed.push(format!("{}.{}", table.schema, table.name));
        closed.extend((table.schema == "meridian").then(|| format!("meridian.{}()", table.name)));
    }
    assert!(closed.iter().any(|name| name == "meridian.statements()"));
    for (name, function) in ClusterFunction::ALL {
        let arguments = match function {
            ClusterFunction::SplitAt | ClusterFunction::MergeAt => "'t', 1",
            ClusterFunction::CheckTable => "'t'",
            ClusterFunction::Scrub => "",
            ClusterFunction::MoveReplica => "1, 1, 2",
            ClusterFunction::ChangeReplica(_) | ClusterFunction::TransferLeader => "1, 1",
        };
        closed.push(format!("meridian.{name}({arguments})"));
    }
    for sql in closed.iter().flat_map(|from| routes(from)) {
        refused(&mut eve, &sql).await;
    }
}

#[tokio::test]
async fn the_past_is_read_under_the_policies_and_the_columns_of_today() {
    let (world, mut root, mut eve) = world().await;
    run(&mut root, "create table note (who name, card text)").await;
    run(&mut root, "create view cards as select card from note").await;
    run(&mut root, "grant select on note, cards to eve").await;
    run(&mut root, "insert into note values ('eve', 'a'), ('boss', 'b')").await;
    let then = run(&mut root, "show commit_timestamp").await.lines().nth(1).unwrap().to_owned();
    run(&mut root, "create or replace view cards as select 'hidden'::text as card").await;
    run(&mut root, "alter table note drop card").await;
    run(&mut root, "alter table note enable row level security").await;
    run(&mut root, "create policy own on note using (who = current_user)").await;
    let past = |query: &str| format!("{query} as of system time '{then}'");
    assert_eq!(run(&mut eve, &past("select who from note")).await, "[who]\neve\nSELECT 1\n");
    refused(&mut eve, &past("select card from note")).await;
    refused(&mut eve, &past("select card from cards")).await;
    assert!(run(&mut root, &past("select card from note")).await.contains("SELECT 2"));
    drop(world);
}

#[tokio::test]
async fn only_a_superuser_reads_what_is_dropped_through_its_views() {
    let (_world, mut root, mut eve) = world().await;
    run(&mut root, "create table lent as select 1 as id, 7 as n; grant select on lent to eve").await;
    run(&mut eve, "create table own as select 7 as n").await;
    for (view, table) in [("of_own", "own"), ("of_view", "of_own"), ("of_lent", "lent")] {
        run(&mut eve, &format!("create view {view} as select n from {table}")).await;
    }
    run(&mut root, "create table secret as select 7 as n").await;
    run(&mut eve, "create view of_secret as select n from secret").await;
    run(&mut root, "update lent set id = 2").await;
    let then = format!("as of system time '{}'", value(&mut root, "show commit_timestamp").await);
    run(&mut root, "drop table own cascade").await;
    run(&mut root, "alter table lent drop n cascade").await;
    for name in ["own", "of_own", "of_view", "of_lent"] {
        for sql in [format!("select n from {name} {then}"), format!("select (select n from {name} {then})")] {
            assert_eq!(value(&mut root, &sql).await, "7", "{sql}");
            refused(&mut eve, &sql).await;
        }
    }
    refused(&mut root, &format!("select n from of_secret {then}")).await;
}

#[tokio::test]
async fn a_session_does_not_get_the_rights_of_a_new_role_with_its_name() {
    let (_world, mut root, mut eve) = world().await;
    run(&mut root, "create table secret (word text)").await;
    run(&mut root, "alter role eve rename to evelyn").await;
    run(&mut root, "create role eve superuser").await;
    refused(&mut eve, "select * from secret").await;
    refused(&mut eve, "create role another").await;
}

#[tokio::test]
async fn only_its_owner_reindexes_a_database() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "create role clerk; set role clerk").await;
    let told = run_block(&mut s, "reindex database defaultdb").await;
    assert_eq!(told, "ERROR 42501: must be owner of database defaultdb\n");
    run_block(&mut s, "reset role; alter database defaultdb owner to clerk; set role clerk").await;
    assert_eq!(run_block(&mut s, "reindex database defaultdb").await, "REINDEX\n");
}

async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

async fn login(world: &World, user: &str) -> Session {
    let params = SessionParams { user: user.into(), database: "defaultdb".into(), ..Default::default() };
    world.factory.open(params).await.unwrap()
}

#[tokio::test]
async fn a_session_whose_role_is_gone_sees_only_what_everybody_sees() {
    const SEEN: &str = "select (select count(*) from pg_stats where tablename = 'pay'),
        (select count(*) from information_schema.columns where table_name = 'pay'),
        (select count(*) from pg_roles where rolname = current_user and rolsuper),
        has_table_privilege('pay', 'select')";
    for loss in ["drop role ann", "grant select on pay to ann; alter role ann rename to anne"] {
        let (world, mut root, _) = world().await;
        run(&mut root, "create user ann; create schema closed; create table closed.t ()").await;
        run(&mut root, "create table pay as select 5 as n from generate_series(1, 4)").await;
        run(&mut root, "analyze pay").await;
        let mut ann = login(&world, "ann").await;
        run(&mut root, loss).await;
        assert_eq!(value(&mut ann, SEEN).await, "0 | 0 | 0 | f", "{loss}");
        refused(&mut ann, "select 'closed.t'::regclass").await;
        refused(&mut ann, "select to_regclass('closed.t')").await;
        run(&mut root, "create role ann superuser").await;
        refused(&mut ann, SEEN).await;
        assert_eq!(value(&mut login(&world, "never_a_role").await, SEEN).await, "1 | 1 | 1 | t");
    }
}

#[tokio::test]
async fn an_idle_session_does_not_pass_to_a_namesake_of_its_role() {
    let (world, mut root, mut eve) = world().await;
    run(&mut root, "create table pay (n int)").await;
    run(&mut root, "revoke create on schema public from eve").await;
    run(&mut eve, "select 1").await;
    for sql in ["drop role eve", "create user eve superuser"] {
        run(&mut root, sql).await;
    }
    refused(&mut eve, "table pay").await;
    run(&mut login(&world, "eve").await, "table pay").await;
}

#[tokio::test]
async fn a_job_whose_role_is_gone_has_no_privileges() {
    use meridian_session::{LoginBehind, OnBehalf, Origin, SearchPath};
    let (world, mut root, _) = world().await;
    run(&mut root, "create table own as select 1 as n; create table open as select 1 as n").await;
    run(&mut root, "grant all on own to eve; grant all on open to public").await;
    run(&mut root, "alter table open enable row level security").await;
    run(&mut root, "alter role eve rename to evelyn").await;
    let behalf = OnBehalf {
        role: "eve".into(),
        login: LoginBehind::Role,
        database: "defaultdb".into(),
        search_path: SearchPath::OfSettings,
        settings: Vec::new(),
        origin: Origin::Client,
    };
    let mut job = world.factory.open_on_behalf(behalf).await.unwrap();
    refused(&mut job, "delete from own").await;
    assert_eq!(run(&mut job, "delete from open").await, "DELETE 0\n");
}

#[tokio::test]
async fn the_name_public_opens_and_closes_no_schema() {
    const OPEN: &str = "select has_schema_privilege('ann', 'public', 'usage')";
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create role ann; create schema closed").await;
    assert_eq!(value(&mut root, OPEN).await, "t");
    run(&mut root, "alter schema public rename to first").await;
    assert_eq!(value(&mut root, &OPEN.replace("public", "first")).await, "t");
    for way in ["alter schema closed rename to public", "create schema public"] {
        run(&mut root, way).await;
        assert_eq!(value(&mut root, OPEN).await, "f", "{way}");
        run(&mut root, "drop schema public").await;
    }
}

#[tokio::test]
async fn resetting_the_authorization_restores_the_role_of_the_login() {
    let (world, mut root, _) = world().await;
    run(&mut root, "create role narrow; grant narrow to eve; alter role eve set role = narrow").await;
    let mut eve = login(&world, "eve").await;
    for reset in ["set session authorization default", "reset session authorization", "discard all"] {
        run(&mut eve, "set session authorization eve").await;
        assert_eq!(value(&mut eve, "select current_user").await, "eve");
        run(&mut eve, reset).await;
        assert_eq!(value(&mut eve, "select current_user").await, "narrow", "{reset}");
    }
}

#[tokio::test]
async fn nothing_commits_below_a_procedure_that_may_not_commit() {
    let (_world, mut root, _) = world().await;
    run(&mut root, "create procedure commits() language plpgsql as 'begin commit; end'").await;
    run(&mut root, "create procedure between_them() language plpgsql as 'begin call commits(); end'").await;
    run(&mut root, "call between_them()").await;
    for body in
        ["call commits()", "call between_them()", "do 'begin rollback; end'", "execute 'call commits()'"]
    {
        for clause in ["security definer", "set search_path = public"] {
            let head = format!("create or replace procedure p() {clause} language plpgsql");
            run(&mut root, &format!("{head} as $$ begin {body}; end $$")).await;
            assert!(run_block(&mut root, "call p()").await.contains("ERROR 2D000"), "{clause}: {body}");
        }
    }
    run(&mut root, "create procedure in_sql() language sql as 'call commits()'").await;
    assert!(run_block(&mut root, "call in_sql()").await.contains("ERROR 2D000"));
}

#[tokio::test]
async fn the_definition_of_a_function_has_its_search_path() {
    let (_world, mut root, _) = world().await;
    for path in ["app, pg_temp", r#""$user", "It's", "a, b""#, "''"] {
        run(
            &mut root,
            &format!("create or replace function f() returns int set search_path = {path} return 1"),
        )
        .await;
        let config = "select proconfig from pg_proc where proname = 'f'";
        let before = value(&mut root, config).await;
        run(&mut root, "do $$ begin execute pg_get_functiondef('f'::regproc); end $$").await;
        assert_eq!(value(&mut root, config).await, before);
    }
}
