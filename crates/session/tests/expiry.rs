//! Row TTL deletes only the rows that the table's present rule means.

use std::time::Duration;

use meridian_services::planted::{Bug, PLANTED};

use super::World;
use super::schedules::{adopt, next_minute, pass_minutes};
use super::walks::{run, value};

/// The rows of 100 expired ones that stay if `change` comes while a batch with row 20 is open.
async fn rows_left_after(change: &str) -> u32 {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create role heir",
        "create table t (id int primary key, made timestamptz)
            with (ttl_expiration_expression = $$made + interval '3 days'$$, ttl_job_cron = '* * * * *')",
        "insert into t select g, now() - interval '40 days' from generate_series(1, 100) g",
        "create function linger() returns trigger language plpgsql as 'begin perform pg_sleep(20); return old; end'",
        "create trigger linger after delete on t for each row when (old.id = 20) execute function linger()",
    ] {
        run(&mut session, sql).await;
    }
    pass_minutes(&world, 600);
    adopt(&world).await.await;
    pass_minutes(&world, 1);
    let meanwhile = async {
        tokio::time::sleep(Duration::from_secs(10)).await;
        run(&mut session, change).await;
        assert_eq!(value(&mut session, "select count(*) from t").await, "81", "{change}");
    };
    // A schema change waits for the store's clock, which stands still by itself.
    let clock = async {
        for _ in 0..10_000 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            world.kv.advance(meridian_types::Duration::from_millis(10));
        }
    };
    tokio::select! {
        _ = futures::future::join(adopt(&world).await, meanwhile) => {}
        () = clock => panic!("{change}: the run has not ended"),
    }
    assert_eq!(
        value(&mut session, "select state from meridian.jobs where kind = 'expiry'").await,
        "succeeded"
    );
    value(&mut session, "select count(*) from t").await.parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_run_ends_when_its_rule_changes() {
    let longer = "alter table t set (ttl_expiration_expression = $$made + interval '365 days'$$)";
    for change in [longer, &format!("begin; {longer}; commit"), "alter table t reset (ttl)"] {
        assert_eq!(rows_left_after(change).await, 81, "{change}");
    }
    assert!(rows_left_after("alter table t owner to heir").await >= 80);
    assert_eq!(rows_left_after("alter table t set (fillfactor = 50)").await, 0);
    PLANTED.set(Some(Bug::ExpiryKeepsOldRule));
    assert!(rows_left_after(longer).await < 81, "the planted bug deletes rows that are to stay");
}

#[tokio::test(start_paused = true)]
async fn later_functions_operators_and_casts_do_not_change_the_rule() {
    let past = "returns timestamptz language plpgsql as $$begin return 'epoch'; end$$";
    for (expression, later) in [
        ("to_timestamp(ends)", format!("create function to_timestamp(bigint) {past}")),
        ("to_timestamp(ends)", "create function to_timestamp(bigint) returns int return 1".to_owned()),
        (
            "to_timestamp(ends * 1.0)",
            "create function zero(bigint, numeric) returns numeric return 0;
             create operator * (leftarg = bigint, rightarg = numeric, function = zero)"
                .to_owned(),
        ),
        (
            "case plan::text when 'paid' then to_timestamp(ends) else 'epoch' end",
            "create function name_of(plan) returns text return 'free';
             create cast (plan as text) with function name_of(plan)"
                .to_owned(),
        ),
    ] {
        let world = World::new().await;
        let mut session = world.session().await;
        let create = format!(
            "create table login (id int primary key, ends bigint, plan plan default 'paid')
                with (ttl_expiration_expression = $${expression}$$, ttl_job_cron = '* * * * *')"
        );
        for sql in [
            "create type plan as enum ('paid')",
            &create,
            "insert into login values (1, 9e9), (2, 1)",
            &later,
        ] {
            run(&mut session, sql).await;
        }
        pass_minutes(&world, 600);
        next_minute(&world).await;
        assert_eq!(value(&mut session, "select array_agg(id) from login").await, "{1}", "{later}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_keeps_the_rows_that_a_forced_policy_hides() {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create role keeper",
        "create table t (id int primary key, ends timestamptz default 'epoch') partition by hash (id)
            with (ttl_expiration_expression = 'ends', ttl_job_cron = '* * * * *')",
        "create table part partition of t for values with (modulus 1, remainder 0)",
        "insert into t values (1), (2)",
        "create policy shown on t for select using (id = 2); create policy removed on t for delete using (true)",
        "alter table t enable row level security, force row level security",
        "alter table t owner to keeper",
    ] {
        run(&mut session, sql).await;
    }
    pass_minutes(&world, 600);
    next_minute(&world).await;
    assert_eq!(value(&mut session, "select array_agg(id) from t").await, "{1}");
}
