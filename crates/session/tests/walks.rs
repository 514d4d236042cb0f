//! Partitioned DML through crashes of its node and beside writers that change keys (J-1), and the control of its job.

use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::{Job, JobState};
use meridian_datum::SqlError;
use meridian_keys::JobId;
use meridian_kv_api::{Kv, KvError, ReadWriteOptions};
use meridian_schema::{DdlServices, LostParts};
use meridian_services::planted::{Bug, PLANTED};
use meridian_session::{BindParams, Flow, JobRunner, Session, SessionFactory};
use meridian_types::Timestamp;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::jobs::{job, table};
use super::{TextSink, World, run_block};

pub(super) async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// The only value of a query.
pub(super) async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

/// Stands for a node that dies as soon as it has stored a job.
struct Dying(tokio::sync::mpsc::UnboundedSender<JobId>);

impl JobRunner for Dying {
    fn walk(&self, _: SessionFactory, job: Job) -> BoxFuture<'static, Result<(), SqlError>> {
        self.0.send(job.id).unwrap();
        Box::pin(std::future::pending())
    }

    fn add_parts<'a>(
        &self,
        _: &'a SessionFactory,
        _: &'a DdlServices,
        _: LostParts,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        unreachable!("no table is undropped")
    }
}

/// Stores the job of a statement, and leaves it without a runner.
async fn submit(world: &World, sql: &str) -> JobId {
    let (sender, mut stored) = tokio::sync::mpsc::unbounded_channel();
    let factory = world.factory.clone().with_runner(Box::leak(Box::new(Dying(sender))));
    let mut session = World { kv: world.kv.clone(), factory }.session().await;
    run(&mut session, "set autocommit_dml_mode = 'partitioned_non_atomic'").await;
    tokio::select! {
        out = run_block(&mut session, sql) => panic!("{sql}: {out}"),
        id = stored.recv() => id.unwrap(),
    }
}

/// Lets a new runner take the job over from a dead one, and kills it after `life`.
async fn run_for(world: &World, id: JobId, life: Duration) {
    let (txn, stored) = (world.kv.begin(ReadWriteOptions::default()), job(world, id).await);
    let lease_end = world.kv.now().unwrap().latest() + meridian_types::Duration::from_secs(3_600);
    let claimed = Job { state: JobState::Running, claim: stored.claim + 1, lease_end, ..stored };
    Job { lease_end: Timestamp::ZERO, ..claimed.clone() }.put(&*txn).await.unwrap();
    if txn.commit().await.is_ok() {
        let _ =
            tokio::time::timeout(life, meridian_background::Jobs.walk(world.factory.clone(), claimed)).await;
    }
}

const ROWS: u32 = 60;

/// A write that changes keys, adds a row or removes one. It may fail on a duplicate key.
fn random_write(rng: &mut StdRng) -> String {
    let (who, other, id) = (rng.random_range(1..=ROWS), rng.random_range(1..=ROWS), rng.random_range(0..800));
    match rng.random_range(0..10) {
        0 => format!("insert into t values ({id}, {}, 0)", rng.random_range(1_000..2_000)),
        1 => format!("delete from t where who = {who}"),
        2 => format!(
            "update t set id = (select sum(id) from t where who in ({who}, {other})) - id where who in ({who}, {other})"
        ),
        3 => format!("begin; update t set id = {id} where who = {who}; select pg_sleep(0.003); commit"),
        4 => format!(
            "insert into t select * from t where who = {who} on conflict (id) do update set id = {id}"
        ),
        _ => format!("update t set id = {id} where who = {who}"),
    }
}

/// Runs one job to its end. Returns `true` if J-1 has held.
async fn each_row_is_changed_once(seed: u64) -> bool {
    let (world, mut rng) = (World::new().await, StdRng::seed_from_u64(seed));
    let mut writer = world.session().await;
    let create = "create table t (id int primary key, who int, n int)";
    let partitions = " partition by range (id); create table low partition of t for values from (0) to (300);
        create table high partition of t default";
    run(&mut writer, &format!("{create}{}", if seed % 2 == 1 { partitions } else { "" })).await;
    run(&mut writer, &format!("insert into t select g * 10, g, 0 from generate_series(1, {ROWS}) g")).await;
    // The sleep lets crashes and writers in while a batch is open.
    let (slow, deletes) = ("pg_sleep(0.001 + 0 * who)::text = ''", seed % 3 == 2);
    let statement = if deletes { "delete from t" } else { "update t set n = n + 1" };
    let id = submit(&world, &format!("{statement} where {slow}")).await;
    while !job(&world, id).await.state.is_over() {
        let life = Duration::from_millis(rng.random_range(1..25));
        let writes = async {
            for _ in 0..3 {
                tokio::time::sleep(Duration::from_millis(rng.random_range(0..6))).await;
                if run_block(&mut writer, &random_write(&mut rng)).await.contains("(E)") {
                    run_block(&mut writer, "rollback").await;
                }
                if rng.random_bool(0.3) {
                    world.kv.fail_next_commit(KvError::Ambiguous);
                }
            }
        };
        tokio::join!(run_for(&world, id, life), writes);
        run_block(&mut writer, "insert into t values (-1, 0, 0); delete from t where id = -1").await;
    }
    assert_eq!(job(&world, id).await.state, JobState::Succeeded, "seed {seed}: {:?}", job(&world, id).await);
    let wrong = format!("select count(*) from t where n > 1 or (who <= {ROWS} and n = 0)");
    value(&mut writer, &wrong).await == "0"
}

#[tokio::test(start_paused = true)]
async fn each_row_is_changed_once_through_crashes_and_changes_of_keys() {
    for seed in 0..12 {
        assert!(each_row_is_changed_once(seed).await, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_check_of_j1_finds_planted_bugs() {
    'bugs: for bug in [Bug::CheckpointIsNotCompared, Bug::DoneKeysAreNotSkipped, Bug::DueKeysAreLeft] {
        PLANTED.set(Some(bug));
        for seed in 0..60 {
            if !each_row_is_changed_once(seed).await {
                continue 'bugs;
            }
        }
        panic!("{bug:?} was not found");
    }
}

/// A table of 200 rows, and a job on it that has changed some of them.
async fn half_done(world: &World, session: &mut Session) -> JobId {
    run(session, "create table t (id int primary key, n int, other int)").await;
    run(session, "insert into t select g, 0 from generate_series(1, 200) g").await;
    let id = submit(world, "update t set n = n + 1 where pg_sleep(0.01 + 0 * id)::text = ''").await;
    while value(session, "select sum(n) from t").await == "0" {
        run_for(world, id, Duration::from_millis(100)).await;
    }
    id
}

const FOR_EVER: Duration = Duration::from_secs(1 << 24);

#[tokio::test(start_paused = true)]
async fn a_job_is_paused_and_resumed_and_lets_other_schema_changes_pass() {
    let world = World::new().await;
    let mut session = world.session().await;
    let id = half_done(&world, &mut session).await;
    run(&mut session, &format!("pause job {id}")).await;
    run_for(&world, id, FOR_EVER).await;
    assert_eq!(job(&world, id).await.state, JobState::Paused);
    for change in ["create index on t (other)", "alter table t drop other", "alter table t add more int"] {
        run(&mut session, change).await;
    }
    run(&mut session, &format!("resume job {id}")).await;
    run_for(&world, id, FOR_EVER).await;
    assert_eq!(value(&mut session, "select count(*) from t where n = 1").await, "200");
    let progress = format!("select (state, rows_done, rows_total) from meridian.jobs where job_id = {id}");
    assert_eq!(value(&mut session, &progress).await, "(succeeded,200,200)");
    world.factory.services().catalog.refresh().await.unwrap();
    assert!(table(&world, "t").await.notes.walks.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_job_stops_when_it_is_cancelled_or_loses_its_meaning() {
    for (change, code) in [
        ("cancel job {id}", "57014"),
        ("alter table t drop n, add n int default 0", "55000"),
        ("alter table t drop constraint t_pkey", "55000"),
        ("alter table t rename n to m", "42703"),
    ] {
        // From version 6 on, these changes wait for the job.
        let world = World::at(meridian_types::Gate::Migrations5).await;
        let mut session = world.session().await;
        let id = half_done(&world, &mut session).await;
        let done = value(&mut session, "select sum(n) from t").await;
        run(&mut session, &change.replace("{id}", &id.to_string())).await;
        run_for(&world, id, FOR_EVER).await;
        let error = job(&world, id).await.error.unwrap();
        assert_eq!(error.code, code, "{change}");
        assert!(error.detail.unwrap().contains(&format!("has changed {done} rows")), "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_holds_its_table_and_its_columns_until_it_ends() {
    let world = World::new().await;
    let mut session = world.session().await;
    let id = half_done(&world, &mut session).await;
    for change in [
        "alter table t drop n, add n int default 0",
        "alter table t drop constraint t_pkey",
        "alter table t rename n to m",
        "drop table t",
    ] {
        super::unfinished::assert_waits(&mut session, change).await;
    }
    run_for(&world, id, FOR_EVER).await;
    assert_eq!(value(&mut session, "select count(*) from t where n = 1").await, "200");
    run(&mut session, "alter table t rename n to m").await;
}

#[tokio::test(start_paused = true)]
async fn a_job_holds_the_other_tables_that_it_reads() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "create table t (id int primary key); create table kept (id int, note text)").await;
    run(&mut session, "insert into t values (1), (2); insert into kept values (1)").await;
    let id = submit(&world, "delete from t where id not in (select id from kept)").await;
    for change in ["alter table kept rename to former", "alter table kept drop id", "drop table kept"] {
        super::unfinished::assert_waits(&mut session, change).await;
    }
    run(&mut session, "alter table kept drop note").await;
    run_for(&world, id, FOR_EVER).await;
    assert_eq!(value(&mut session, "select sum(id) from t").await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_locked_row_holds_up_the_job_and_no_other_writer() {
    let world = World::new().await;
    let (mut session, mut holder) = (world.session().await, world.session().await);
    let id = half_done(&world, &mut session).await;
    run(&mut holder, "begin; select from t where id = 150 for update").await;
    run_for(&world, id, Duration::from_secs(20)).await;
    assert_eq!(value(&mut session, "select max(id) from t where n = 1").await, "149");
    run(&mut holder, "commit").await;
    run_for(&world, id, FOR_EVER).await;
    assert_eq!(value(&mut session, "select count(*) from t where n = 1").await, "200");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_an_older_transaction_has_changed_is_not_missed() {
    // From version 5 on, the job waits for that transaction.
    let world = World::at(meridian_types::Gate::Migrations4).await;
    let (mut session, mut writer) = (world.session().await, world.session().await);
    run(&mut session, "create table t (id int primary key, n int); insert into t values (1, 0), (2, 0)")
        .await;
    run(&mut writer, "begin; update t set id = 9 where id = 1").await;
    let id = submit(&world, "update t set n = n + 1").await;
    run_for(&world, id, Duration::from_secs(20)).await;
    run(&mut writer, "commit").await;
    run_for(&world, id, FOR_EVER).await;
    assert_eq!(value(&mut session, "select array_agg(id + n order by id) from t").await, "{3,10}");
}

#[tokio::test(start_paused = true)]
async fn a_job_has_the_present_privileges_and_the_lock_timeout_of_its_client() {
    let world = World::new().await;
    let (mut admin, mut clerk) = (world.session().await, world.session().await);
    run(&mut admin, "create table t (id int primary key, n int); insert into t values (1, 0), (2, 0)").await;
    run(&mut admin, "create role clerk; grant all on t to clerk").await;
    let mut holder = world.session().await;
    run(&mut holder, "begin; select from t where id = 2 for update").await;
    run(
        &mut clerk,
        "set role clerk; set autocommit_dml_mode = partitioned_non_atomic; set lock_timeout = '1s'",
    )
    .await;
    let out = run_block(&mut clerk, "update t set n = 1").await;
    assert!(out.contains("ERROR 55P03") && out.contains("has changed 1 rows"), "{out}");
    run(&mut clerk, "reset lock_timeout").await;
    let revoke = async {
        while value(&mut admin, "select max(n) from t").await != "2" {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        run(&mut admin, "revoke update on t from clerk").await;
    };
    let (out, ()) = tokio::join!(run_block(&mut clerk, "update t set n = 2"), revoke);
    assert!(out.contains("ERROR 42501") && out.contains("has changed 1 rows"), "{out}");
}

#[tokio::test]
async fn a_portal_with_parameters_and_a_row_limit_becomes_a_job() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "create table t as select g as id, 0 as n from generate_series(1, 30) g").await;
    run(&mut session, "set autocommit_dml_mode = partitioned_non_atomic").await;
    session.parse("", "update t set n = $1 where id > $2", &[]).await.unwrap();
    let parameters: [Option<&[u8]>; 2] = [Some(b"7"), Some(b"10")];
    let params = BindParams { parameter_formats: &[], parameters: &parameters, result_formats: &[] };
    session.bind("", "", params).await.unwrap();
    let mut sink = TextSink::default();
    assert_eq!(session.execute("", 1, &mut sink).await.unwrap(), Flow::Done);
    session.sync(&mut sink).await.unwrap();
    assert!(sink.out.ends_with("UPDATE 20\n"), "{}", sink.out);
    assert_eq!(value(&mut session, "select sum(n) from t").await, "140");
    assert_eq!(
        value(&mut session, "select count(*) from meridian.jobs where kind = 'partitioned dml'").await,
        "1"
    );
}

#[tokio::test(start_paused = true)]
async fn jobs_of_rows_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    world.factory.services().begin_change_log().await.unwrap();
    let mut session = world.session().await;
    run(&mut session, "create table t (at timestamptz); set autocommit_dml_mode = partitioned_non_atomic")
        .await;
    let later = [
        "delete from t",
        "alter table t set (ttl_expiration_expression = 'at')",
        "create table u (at timestamptz) with (ttl_expiration_expression = 'at')",
        "create extension pg_cron",
    ];
    for sql in later {
        assert!(run_block(&mut session, sql).await.contains("ERROR 0A000"), "{sql}");
    }
    world.factory.services().open_gate(meridian_types::Gate::Migrations4).await.unwrap();
    for sql in later {
        run(&mut session, sql).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_that_joins_during_a_job_has_only_its_moved_rows_changed() {
    let partitioned =
        " partition by range (id); create table low partition of t for values from (0) to (1000)";
    for (layout, joins) in [
        (partitioned, "create table late partition of t default"),
        (
            partitioned,
            "create table late (like t including all); alter table t attach partition late default",
        ),
        ("", "create table late (primary key (id)) inherits (t)"),
    ] {
        let world = World::new().await;
        let (mut session, mut holder) = (world.session().await, world.session().await);
        run(&mut session, &format!("create table t (id int primary key, n int){layout}")).await;
        run(&mut session, "insert into t select g, 0 from generate_series(1, 200) g").await;
        run(&mut holder, "begin; select from t where id = 50 for update").await;
        let id = submit(&world, "update t set n = n + 1").await;
        while value(&mut session, "select sum(n) from t").await == "0" {
            run_for(&world, id, Duration::from_secs(20)).await;
        }
        run(&mut holder, "rollback").await;
        run(&mut session, joins).await;
        run(
            &mut session,
            "insert into late values (1000, 0); update t set id = id + 1000 where id in (1, 200)",
        )
        .await;
        run_for(&world, id, FOR_EVER).await;
        assert_eq!(job(&world, id).await.state, JobState::Succeeded, "{joins}");
        assert_eq!(
            value(&mut session, "select array_agg(array[id, n]) from t where n <> 1").await,
            "{{1000,0}}",
            "{joins}"
        );
    }
}

#[tokio::test]
async fn a_statement_that_a_job_is_running_is_named_or_refused() {
    let world = World::new().await;
    let (mut session, update) = (world.session().await, "update t set n = n + 1");
    run(&mut session, "create table t (id int primary key, n int); insert into t values (1, 0)").await;
    let told = format!("job {} is running the same statement", submit(&world, update).await);
    run(&mut session, "set autocommit_dml_mode = 'partitioned_non_atomic'").await;
    assert!(run(&mut session, update).await.contains(&told));
    run(&mut session, "set partitioned_dml_duplicates = refuse").await;
    assert!(run_block(&mut session, update).await.starts_with(&format!("ERROR 55006: {told}")));
    run(&mut session, "update t set n = n + 2").await;
}
