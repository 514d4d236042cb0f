//! The role, the settings and the clock of code, where it takes several sessions or a job to tell.

use std::sync::Arc;

use meridian_catalog::{CatalogChange, CheckDesc, Job, JobState, JobWish, JobWork, Transition};
use meridian_datum::DataType;
use meridian_types::{ClusterVersion, Gate};

use super::jobs::{LEFT_BEHIND, commit_change, job, left_behind, settle, table};
use super::{TextSink, World, run_block};
use meridian_session::{BindParams, ClusterSettings, ServerSettings, Session};

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// The first row of a query.
async fn row(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).expect("a row").to_owned()
}

#[tokio::test]
async fn sessions_read_the_literals_of_a_function_with_their_own_settings() {
    let world = World::new().await;
    let (mut east, mut west) = (world.session().await, world.session().await);
    let body = "begin return extract(epoch from timestamptz '01/02/1970')::int; end";
    run(&mut east, &format!("create function f() returns int stable language plpgsql as $${body}$$")).await;
    run(&mut east, "set timezone = 9").await;
    run(&mut west, "set timezone = -5; set datestyle = dmy").await;
    for _ in 0..2 {
        assert_eq!(row(&mut east, "select f()").await, (86_400 - 9 * 3600).to_string());
        assert_eq!(row(&mut west, "select f()").await, (31 * 86_400 + 5 * 3600).to_string());
    }
}

#[tokio::test]
async fn a_parameter_reads_the_clock_of_its_transaction() {
    let world = World::new().await;
    let (mut s, mut sink) = (world.session().await, TextSink::default());
    for before in ["select", "begin"] {
        run(&mut s, before).await;
        for sql in ["select $1 = now()", "select $1 = now() and now() = any ('{now}'::timestamptz[])"] {
            s.parse("", sql, &[DataType::TimestampTz.oid()]).await.unwrap();
            let params =
                BindParams { parameter_formats: &[], parameters: &[Some(b"now")], result_formats: &[] };
            s.bind("", "", params).await.unwrap();
            s.execute("", 0, &mut sink).await.unwrap();
            s.sync(&mut sink).await.unwrap();
            assert_eq!(std::mem::take(&mut sink.out), "t\nSELECT 1\n", "{sql} after {before}");
        }
    }
}

#[tokio::test]
async fn a_refresh_neither_reads_nor_leaves_cursors() {
    let world = World::new().await;
    let mut s = world.session().await;
    let setup = "create table orders (command text);
        create function obey() returns int language plpgsql as 'begin execute (table orders); return 1; end';
        create function opened(c refcursor) returns int language plpgsql as 'begin open c for select 7; return 1; end';
        create function fetched(c refcursor) returns int language plpgsql
            as 'declare n int; begin fetch c into n; return n; end';
        create materialized view v as select obey() with no data";
    run(&mut s, setup).await;
    let refresh = |command| format!("insert into orders values ($${command}$$); refresh materialized view v");
    for (before, command, after, state) in [
        ("", "declare own cursor for select 1", "", "42501"),
        ("", "select opened('own')", "fetch own", "34000"),
        ("declare callers cursor for select 1", "fetch callers", "", "42501"),
        ("select opened('callers')", "select fetched('callers')", "", "34000"),
    ] {
        let out = run_block(&mut s, &format!("begin; {before}; {}; {after}", refresh(command))).await;
        assert!(out.contains(&format!("ERROR {state}")), "{command}: {out}");
        run(&mut s, "rollback").await;
    }
    run(&mut s, &format!("begin; select opened('callers'); {}", refresh("select 1"))).await;
    assert_eq!(row(&mut s, "fetch callers").await, "7");
}

#[tokio::test]
async fn a_job_that_is_taken_over_has_the_role_and_the_settings_of_its_session() {
    let version = Arc::new(ClusterVersion::default());
    version.learn(Gate::Jobs4.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, version));
    let settings = ServerSettings { cluster, ..ServerSettings::default() };
    let world = World::with_settings(World::new().await.kv, settings).await;
    let mut s = world.session().await;
    let setup = "create role maker; create table t (id int primary key); insert into t values (1);
        create function as_made() returns bool language plpgsql as $$ begin
            return (session_user, current_user, current_setting('app.mode', true), interval '1 hour'::text)
                is not distinct from ('maker', 'maker', 'strict', 'PT1H');
        end $$;
        set role maker; set app.mode = 'strict'; set intervalstyle = iso_8601";
    run(&mut s, setup).await;
    let before = table(&world, "t").await;
    let mut after = before.clone();
    let (name, expr) = ("t_check".into(), "as_made()".into());
    after.checks.push(CheckDesc { oid: 900_001, name, expr, validated: true, enforced: true });
    let transition = Transition { before, after };
    let enforced = transition.enforced();
    let left = left_behind(JobWork::Alter, JobWish::Run, &enforced);
    let left = Job { transition: Some(Box::new(transition)), session: s.ddl_services().mandate, ..left };
    let changes = [CatalogChange::ReplaceTable(Box::new(enforced)), CatalogChange::SetJob(Box::new(left))];
    commit_change(&world, changes).await;
    settle(&world).await;
    let ended = job(&world, LEFT_BEHIND).await;
    assert_eq!(ended.state, JobState::Succeeded, "{:?}", ended.error);
}

#[tokio::test]
async fn a_plan_outlives_exactly_the_settings_that_it_has_not_read() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create table t (k int primary key, at timestamptz, day date, n int[])").await;
    let settings = ["timezone = 9", "datestyle = dmy", "array_nulls = off", "search_path = x, public"];
    for (condition, is_kept) in [
        ("k > 1", [true, true, true, false]),
        ("at > '2020-02-01 00:00'", [false, true, true, false]),
        ("day > '01/02/2020'", [true, false, true, false]),
        ("n = '{1}'", [true, true, false, false]),
    ] {
        let text: Arc<str> = format!("select k from t where {condition}").into();
        for (setting, is_kept) in settings.into_iter().zip(is_kept) {
            run(&mut s, "reset all").await;
            s.parse("", &text, &[]).await.unwrap();
            run(&mut s, &format!("set {setting}; set application_name = a; set my.tenant = 7")).await;
            assert_eq!(s.has_plan_of(&text), is_kept, "{condition}, {setting}");
        }
    }
}
