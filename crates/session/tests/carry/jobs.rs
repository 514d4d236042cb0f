//! A job that runs without its client's session closes its table among writers (docs/decisions/0165).

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use meridian_catalog::JobState;
use tokio::time::{sleep, timeout};

use super::{open, run, until, value};
use crate::World;
use crate::jobs::{job, settle};

/// Repeats a transaction of two statements with a pause between them, until `is_over` is set.
async fn write(world: &World, pid: i32, (first, millis, last): (&str, u64, &str), is_over: &Cell<bool>) {
    let mut session = open(world, pid).await;
    run(&mut session, "set transparent_retries = off").await;
    while !is_over.get() {
        run(&mut session, &format!("begin isolation level read committed; {first}")).await;
        sleep(Duration::from_millis(millis)).await;
        run(&mut session, &format!("{last}; commit")).await;
    }
}

/// Each closure closes a cycle: the job waits for a writer, whose lock is held by a session that the closure stops.
#[tokio::test(start_paused = true)]
async fn writers_that_share_another_lock_do_not_starve_a_resumed_job() {
    let lock = "select pg_advisory_xact_lock(1)";
    let world = World::new().await;
    let (mut tool, mut admin) = (open(&world, 1).await, open(&world, 2).await);
    run(&mut admin, "create table t (id int primary key, a int, b int)").await;
    run(&mut admin, "insert into t select g, g, g from generate_series(1, 6000) g").await;
    run(&mut admin, "set cluster setting schema_changes.rest = '200ms'").await;
    let change = run(&mut tool, "alter table t drop b, add check (a > 0)");
    let resume = async {
        let of_job =
            |column| format!("select {column} from meridian.schema_changes where statement like 'alter%'");
        until(&mut admin, &of_job("count(*)"), "1").await;
        let id = value(&mut admin, &of_job("job_id")).await;
        run(&mut admin, &format!("pause job {id}")).await;
        until(&mut admin, &of_job("state"), "paused").await;
        let load = [
            ("update t set a = a + 1 where id = 1", 500, lock),
            ("update t set a = a + 1 where id = 2", 700, lock),
            (lock, 100, "update t set a = a + 1 where id = 3"),
            ("update t set a = a + 1 where id = 4", 2_700, "select 1"),
        ];
        let is_over = Cell::new(false);
        let writers = join_all((3..).zip(load).map(|(pid, work)| write(&world, pid, work, &is_over)));
        let adopt = async {
            run(&mut admin, &format!("resume job {id}")).await;
            timeout(Duration::from_secs(45), settle(&world)).await.expect("the job starves");
            is_over.set(true);
        };
        tokio::join!(writers, adopt);
        job(&world, meridian_keys::JobId::new(id.parse().unwrap())).await.state
    };
    assert_eq!(tokio::join!(change, resume).1, JobState::Succeeded);
}
