//! A runner that has lost its claim does no harm, and a job removes only what it has written.

use meridian_catalog::{Job, JobState, JobWish, JobWork};
use meridian_kv_api::{Kv, ReadWriteOptions};
use meridian_types::Timestamp;

use super::backups::{Place, run};
use super::jobs::{LEFT_BEHIND, all, job, settle};
use super::{World, run_block};
use meridian_session::Session;

async fn last(world: &World, work: JobWork) -> Job {
    all(world).await.into_iter().rfind(|job| job.work == work).unwrap()
}

/// The job as its first runner knew it before the end.
fn unfinished(job: Job, wish: JobWish) -> Job {
    Job { state: JobState::Running, wish, finished: None, lease_end: Timestamp::from_nanos(2), ..job }
}

/// Replaces a job's record, or deletes it.
async fn store(world: &World, job: &Job, keeps: bool) {
    let txn = world.kv.begin(ReadWriteOptions::default());
    Job::delete(&*txn, job.id).await.unwrap();
    if keeps {
        job.put(&*txn).await.unwrap();
    }
    txn.commit().await.unwrap();
}

/// Lets a runner go on that knows nothing of what has happened to its job.
async fn wake(world: &World, job: Job) {
    let services = world.factory.services().job_services().unwrap();
    services.run_job(job).await.unwrap_err();
}

async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

async fn backed_up(name: &str, sql: &str) -> (World, Session, Place) {
    let (world, place) = (World::new().await, Place::new(name));
    let mut session = world.session().await;
    run(&mut session, sql).await;
    run(&mut session, &format!("backup into {}", place.url())).await;
    (world, session, place)
}

const TABLE: &str = "create table t as select generate_series(1, 100) as k";
const OBJECTS: &str =
    "select lo_from_bytea(71, 'one'), lo_from_bytea(72, repeat('two', 3000)::bytea), lo_create(73);
                       comment on large object 73 is 'empty'";

#[tokio::test]
async fn a_runner_that_gives_up_leaves_a_finished_backup_alone() {
    let (world, mut session, place) = backed_up("claims-finished", TABLE).await;
    let stale = unfinished(last(&world, JobWork::Backup).await, JobWish::Cancel);
    wake(&world, stale.clone()).await;
    run(&mut session, &format!("check backup in {}", place.url())).await;

    // The next backup may continue one whose job is cancelled between its manifest and its end.
    assert!(run(&mut session, &format!("backup into {}", place.url())).await.contains("incremental"));
    store(&world, &stale, true).await;
    settle(&world).await;
    run(&mut session, &format!("restore table t from {} into again", place.url())).await;
    assert_eq!(value(&mut session, "select count(*) from again").await, "100");
}

#[tokio::test]
async fn a_late_upload_replaces_no_file_of_the_next_runner() {
    let (world, mut session, place) = backed_up("claims-late", TABLE).await;
    let first = place.files().pop().unwrap();
    std::fs::remove_file(first.with_file_name("manifest")).unwrap();
    std::fs::remove_file(&first).unwrap();
    store(&world, &unfinished(last(&world, JobWork::Backup).await, JobWish::Run), true).await;
    settle(&world).await;
    std::fs::write(&first, "rows that end elsewhere").unwrap();
    run(&mut session, &format!("restore table t from {} into again", place.url())).await;
    assert_eq!(value(&mut session, "select count(*) from again").await, "100");
}

#[tokio::test]
async fn a_repeated_restore_leaves_the_rows_and_objects_of_the_successful_one() {
    let (_, _, place) = backed_up("claims-repeated", &format!("{TABLE}; {OBJECTS}")).await;
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, &format!("restore from {}", place.url())).await;
    let stale = unfinished(last(&world, JobWork::Restore).await, JobWish::Run);
    wake(&world, stale.clone()).await;
    // The records of finished jobs are deleted in time.
    store(&world, &stale, false).await;
    wake(&world, stale).await;
    super::jobs::forget_past(&world);
    assert_eq!(value(&mut session, "select count(*), length(lo_get(72)) from t").await, "100 | 9000");
}

#[tokio::test]
async fn a_failed_restore_removes_only_its_own_large_objects() {
    let (_, _, place) = backed_up("claims-objects", OBJECTS).await;
    let world = World::new().await;
    world.kv.set_page_rows(2);
    let mut session = world.session().await;
    run(&mut session, &format!("restore from {}", place.url())).await;
    let own = unfinished(last(&world, JobWork::Restore).await, JobWish::Cancel);
    let oids = "select array_agg(oid order by oid) from pg_largeobject_metadata";

    store(&world, &Job { id: LEFT_BEHIND, wish: JobWish::Run, ..own.clone() }, true).await;
    settle(&world).await;
    assert_eq!(job(&world, LEFT_BEHIND).await.state, JobState::Failed);
    assert_eq!(value(&mut session, oids).await, "{71,72,73}");

    run(&mut session, "select lo_put(71, 0, 'O'), lo_from_bytea(74, 'new')").await;
    store(&world, &own, true).await;
    settle(&world).await;
    assert_eq!(value(&mut session, oids).await, "{71,74}");
    let pages = "select string_agg(encode(data, 'escape'), ' ' order by loid) from pg_largeobject";
    assert_eq!(value(&mut session, pages).await, "One new");
    let described =
        run_block(&mut session, "select 1 from pg_description where objoid = 73 and description = 'empty'")
            .await;
    assert!(described.contains("SELECT 0"), "{described}");
}

#[tokio::test]
async fn a_runner_past_its_lease_deletes_no_rows() {
    let world = World::new().await;
    let mut session = world.session().await;
    let tables = "create table p (id int primary key); insert into p values (1);
                  create table c (id int, n int, primary key (id, n)) interleave in parent p; insert into c values (1, 1)";
    run(&mut session, tables).await;
    run(&mut session, "drop table c").await;
    let services = world.factory.services().job_services().unwrap();
    let claimed = services.adopt_jobs(1).await.unwrap().pop().unwrap();
    let txn = world.kv.begin(ReadWriteOptions::default());
    Job { claim: 2, ..claimed.clone() }.put(&*txn).await.unwrap();
    txn.commit().await.unwrap();
    wake(&world, unfinished(claimed, JobWish::Run)).await;
    assert_eq!(super::jobs::keys(&world, super::jobs::table(&world, "p").await.storage).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_of_a_domain_was_never_valid_and_takes_back_only_itself() {
    // After the upgrade, the statement runs in a transaction.
    let world = World::before_upgrade().await;
    let (mut slow, mut other) = (world.session().await, world.session().await);
    run(&mut slow, "create domain d as int; create table t (v d); insert into t values (-1)").await;
    // The lock holds the check back until the other session is done.
    run(&mut other, "select pg_advisory_lock(1)").await;
    let add = "alter domain d add constraint c check (pg_advisory_lock(1)::text = '' and value > 0)";
    let valid = "select string_agg(convalidated::text, '') from pg_constraint where contypid = 'd'::regtype";
    let meanwhile = async {
        while value(&mut other, valid).await == "NULL" {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        assert_eq!(value(&mut other, valid).await, "false");
        run(&mut other, "alter domain d set default 5").await;
        run(&mut other, "select pg_advisory_unlock(1)").await;
    };
    let (failed, ()) = tokio::join!(run_block(&mut slow, add), meanwhile);
    assert!(failed.contains("ERROR 23514"), "{failed}");
    assert_eq!(value(&mut other, valid).await, "NULL");
    assert_eq!(value(&mut other, "select typdefault from pg_type where typname = 'd'").await, "5");
}

#[tokio::test]
async fn the_rows_of_a_dropped_nested_table_go_after_their_type_has_changed() {
    let world = World::new().await;
    let mut session = world.session().await;
    let tables = "create type e as enum ('a'); create type pair as (x text, y e);
                  create table p (id int primary key); insert into p values (1);
                  create table c (id int, n int, v pair, primary key (id, n)) interleave in parent p;
                  insert into c values (1, 1, '(x,a)')";
    run(&mut session, tables).await;
    run(&mut session, "drop table c").await;
    run(&mut session, "alter type pair drop attribute x").await;
    settle(&world).await;
    assert_eq!(super::jobs::keys(&world, super::jobs::table(&world, "p").await.storage).await, 1);
}
