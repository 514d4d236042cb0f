//! Schedules through crashes and pauses of their nodes (J-2), and the runs of row TTL and pg_cron.

use std::time::Duration;

use futures::future::BoxFuture;
use meridian_kv_api::Kv;
use meridian_services::planted::{Bug, PLANTED};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::walks::{run, value};
use super::{World, run_block};
use meridian_background::Scheduler;

/// Moves the clock to the first second of a later minute. It then stands still, since it is far ahead of the machine's.
pub(super) fn pass_minutes(world: &World, minutes: u64) {
    let into_minute = world.kv.now().unwrap().latest().as_nanos() % 60_000_000_000;
    world.kv.advance(meridian_types::Duration::from_nanos((minutes * 60 + 1) * 1_000_000_000 - into_minute));
}

/// A node looks at the declarations, and takes the jobs that are due.
pub(super) async fn adopt(world: &World) -> BoxFuture<'static, ()> {
    Scheduler::of(&world.factory).look().await.unwrap();
    let services = world.factory.services().job_services().unwrap();
    let jobs = services.adopt_jobs(0).await.unwrap();
    let runs: Vec<_> = jobs
        .into_iter()
        .map(|job| meridian_background::run_adopted(world.factory.clone(), services.clone(), job))
        .collect();
    Box::pin(async move { drop(futures::future::join_all(runs).await) })
}

async fn statuses(world: &World) -> Vec<meridian_session::ScheduleStatus> {
    let background = meridian_session::Background::of(world.factory.services());
    background.look().await.unwrap();
    background.overview().unwrap().schedules.clone()
}

/// Runs a schedule for some minutes. Returns `true` if J-2 has held.
async fn each_time_starts_one_run(seed: u64) -> bool {
    let (world, mut rng) = (World::new().await, StdRng::seed_from_u64(seed));
    let mut session = world.session().await;
    run(
        &mut session,
        "create extension pg_cron; create table log (n serial, event text, minute timestamptz)",
    )
    .await;
    let log = |event| {
        format!("insert into log (event, minute) values (''{event}'', date_trunc(''minute'', now()))")
    };
    let command = format!(
        "select pg_sleep(0.01); commit; {}; commit; select pg_sleep(0.01); commit; {}",
        log("start"),
        log("end")
    );
    pass_minutes(&world, 600);
    run(&mut session, &format!("select cron.schedule('* * * * *', '{command}')")).await;
    adopt(&world).await.await;
    let (mut frozen, mut undisturbed) = (None, 0);
    for _ in 0..8 {
        pass_minutes(&world, 1);
        let mut turn = adopt(&world).await;
        let has_ended =
            tokio::time::timeout(Duration::from_millis(rng.random_range(1..35)), &mut turn).await.is_ok();
        undisturbed += usize::from(has_ended);
        // A node that was only stopped wakes up, long after its lease has ended.
        if let Some(earlier) = frozen.take() {
            earlier.await;
        }
        if !has_ended {
            frozen = rng.random_bool(0.5).then_some(turn);
            world.kv.advance(meridian_types::Duration::from_secs(10));
            adopt(&world).await.await;
        }
    }
    let ends = value(&mut session, "select count(*) from log where event = 'end'").await;
    assert!(ends.parse::<usize>().unwrap() >= undisturbed, "seed {seed}: a time was left out");
    let open = "select count(*) from cron.job_run_details where status = 'running'";
    assert!(PLANTED.get().is_some() || value(&mut session, open).await == "0", "seed {seed}");
    let twice = "select minute from log where event = 'start' group by 1 having count(*) > 1";
    let overlapping = "select a.minute from log a, log b where a.n < b.n and a.minute > b.minute";
    value(&mut session, &format!("select count(*) from ({twice} union all {overlapping}) wrong")).await == "0"
}

#[tokio::test(start_paused = true)]
async fn each_time_starts_at_most_one_run_and_runs_do_not_overlap() {
    for seed in 0..8 {
        assert!(each_time_starts_one_run(seed).await, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_check_of_j2_finds_planted_bugs() {
    'bugs: for bug in [Bug::InterruptedRunIsRepeated, Bug::RunIsNotFenced] {
        PLANTED.set(Some(bug));
        for seed in 0..30 {
            if !each_time_starts_one_run(seed).await {
                continue 'bugs;
            }
        }
        panic!("{bug:?} was not found");
    }
}

/// Lets a minute pass, with all runs in it.
pub(super) async fn next_minute(world: &World) {
    adopt(world).await.await;
    pass_minutes(world, 1);
    adopt(world).await.await;
    Scheduler::of(&world.factory).look().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn expired_rows_are_deleted_as_the_owner() {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create role keeper; create table gone (id int, who name); grant insert on gone to keeper",
        "create table login (id int primary key, at timestamptz)
            with (ttl_expiration_expression = $$at + interval '1 day'$$, ttl_job_cron = '* * * * *')",
        "create function note() returns trigger language plpgsql
            as 'begin insert into gone values (old.id, current_user); return old; end'",
        "create trigger note after delete on login for each row execute function note()",
        "insert into login values (1, now() - interval '2 days'), (2, now()), (3, null)",
        "alter table login owner to keeper",
        "alter table login rename at to seen",
        "alter table login rename to logins",
    ] {
        run(&mut session, sql).await;
    }
    pass_minutes(&world, 600);
    next_minute(&world).await;
    assert_eq!(value(&mut session, "select array_agg((id, who)) from gone").await, r#"{"(1,keeper)"}"#);
    assert_eq!(value(&mut session, "select array_agg(id order by id) from logins").await, "{2,3}");
    let statuses = statuses(&world).await;
    assert!(
        matches!(&statuses[..], [s] if s.kind == "expiry" && s.succeeded > 0 && !s.has_failed),
        "{statuses:?}"
    );
    assert!(run_block(&mut session, "drop schedule \"ttl defaultdb.public.logins\"").await.contains("2BP01"));
}

#[tokio::test(start_paused = true)]
async fn a_job_of_cron_has_the_present_rights_of_its_role_and_is_logged() {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create extension pg_cron; create table t (who name)",
        "create role ann login; create role bob login; grant insert on t to ann; create role eve login",
        "select cron.schedule_in_database(r, '* * * * *', 'insert into t values (current_user)', 'defaultdb', r)
            from unnest(array['ann', 'bob', 'eve']) r",
        "drop role eve",
    ] {
        run(&mut session, sql).await;
    }
    pass_minutes(&world, 600);
    next_minute(&world).await;
    let log = "select username, status, rtrim(return_message, e'\\n') from cron.job_run_details order by 1";
    let log = run_block(&mut session, log).await;
    let wanted = "ann | succeeded | INSERT 0 1\nbob | failed | ERROR:  permission denied for table t\n\
        eve | failed | ERROR:  role \"eve\" does not exist\n";
    assert!(log.contains(wanted), "{log}");
    let failed: Vec<bool> = statuses(&world).await.iter().map(|s| s.has_failed).collect();
    assert_eq!(failed, [false, true, true]);
    run(
        &mut session,
        "select cron.alter_job(1, schedule => '0 0 30 2 *'), cron.alter_job(2, active => false)",
    )
    .await;
    run(&mut session, "select cron.unschedule(3)").await;
    next_minute(&world).await;
    assert_eq!(value(&mut session, "select count(*) from cron.job_run_details").await, "3");
    assert_eq!(statuses(&world).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_reports_its_failures_and_its_pause() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "create extension pg_cron").await;
    run(&mut session, "select cron.schedule('* * * * *', 'select * from missing')").await;
    pass_minutes(&world, 600);
    next_minute(&world).await;
    let failing = statuses(&world).await.remove(0);
    assert!(failing.has_failed && failing.failed > 0 && failing.never_succeeded > 0, "{failing:?}");

    run(&mut session, "create table missing (a int)").await;
    next_minute(&world).await;
    let mended = statuses(&world).await.remove(0);
    assert!(!mended.has_failed && mended.succeeded > mended.failed && mended.failed > 0, "{mended:?}");
    assert_eq!(mended.never_succeeded, 0);

    run(&mut session, &format!("pause job {}", mended.id)).await;
    assert_eq!(statuses(&world).await[0].held_up, 0, "no run is due yet");
    pass_minutes(&world, 10);
    let paused = statuses(&world).await.remove(0);
    assert!(paused.is_paused && paused.held_up >= 480 && paused.overdue == 0, "{paused:?}");
}

#[tokio::test(start_paused = true)]
async fn no_privilege_on_tables_reaches_the_jobs_of_another_role() {
    for grant in [
        "grant pg_write_all_data to loader",
        "grant usage on schema cron to loader; grant select, insert, update, delete on all tables in schema cron to loader",
    ] {
        let world = World::new().await;
        let mut session = world.session().await;
        for sql in [
            "create extension pg_cron",
            "create user loader",
            grant,
            "select cron.schedule('@daily', 'select 1')",
        ] {
            run(&mut session, sql).await;
        }
        run(&mut session, "set role loader; select cron.schedule('mine', '@daily', 'select 2')").await;
        let for_root = "(jobid, schedule, command, username) values (9, '@daily', 'select 3', 'root')";
        for sql in [
            &format!("insert into cron.job {for_root}"),
            &format!("insert into cron.own_jobs {for_root}"),
            &format!("insert into cron.writable_jobs {for_root}"),
            "update cron.own_jobs set username = 'root'",
            "insert into cron.own_jobs (jobid, schedule, command) values (1, '', '')
                on conflict (jobid) do update set command = 'select 3'",
            "insert into cron.writable_jobs (jobid, schedule, command) values (1, '', '')
                on conflict (jobid) do update set username = 'loader'",
            "delete from cron.job_ids",
        ] {
            let out = run_block(&mut session, sql).await;
            assert!(out.starts_with("ERROR 42501"), "{grant}; {sql}: {out}");
        }
        run(&mut session, "select cron.unschedule('mine'); reset role").await;
        assert_eq!(value(&mut session, "select string_agg(command, ',') from cron.job").await, "select 1");
    }
}
