//! ALTER TABLE that moves rows: writers go on, and what they do is there afterwards, in the new form.

use std::time::Duration;

use meridian_catalog::{
    CatalogChange, Job, JobPhase, JobState, JobWish, JobWork, Source, Successor, TableDesc, TableId,
    Transition,
};
use meridian_datum::DataType;
use meridian_kv_api::Kv;
use meridian_types::Span;

use super::jobs::{LEFT_BEHIND, commit_change, forget_past, job, keys, left_behind, settle, table, versions};
use super::unfinished::assert_waits;
use super::{World, run_block};
use meridian_session::Session;

/// More rows than a change looks at before it becomes a job.
const ROWS: usize = 3_000;

/// Runs what must not fail.
async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// Tables `t` and `u` with the same rows; `t` is made by `columns`, and has an index on `b`.
async fn world(columns: &str) -> (World, Session) {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, &format!("create table t ({columns}); create index t_b on t (b)")).await;
    run(&mut s, "create table u (id int primary key, a int, b int)").await;
    for name in ["t", "u"] {
        let rows = format!("select g, g, g % 10 from generate_series(1, {ROWS}) g");
        run(&mut s, &format!("insert into {name} (id, a, b) {rows}")).await;
    }
    run(&mut s, "set cluster setting schema_changes.rest = '150ms'").await;
    (world, s)
}

/// Writes of all kinds to `t` and to `u` until the change is over; how many there were.
async fn write(world: &World, session: &mut Session) -> usize {
    let mut written = 0;
    let mut n = 0;
    loop {
        let jobs = super::jobs::all(world).await;
        if jobs.iter().any(|j| j.work == JobWork::Alter && j.state.is_over()) {
            return written;
        }
        n += 1;
        let (old, new) = (n * 7 % ROWS + 1, 100_000 + n);
        let writes = [
            format!("insert into # (id, a, b) values ({new}, {new}, 3)"),
            format!("update # set a = a + 1, b = b + 1 where id = {old}"),
            format!("update # set id = id + 200000 where id = {}", old + 1),
            format!("delete from # where id = {}", old + 2),
            format!("delete from # where id = {new}"),
            format!("update # set b = b * 0 + 7 where a between {old} and {}", old + 3),
        ];
        let write = &writes[n % writes.len()];
        let both = format!("begin; {}; {}; commit", write.replace('#', "t"), write.replace('#', "u"));
        let out = run_block(session, &both).await;
        if out.contains("ERROR") {
            // 42883: the column has become text since the look at the jobs.
            assert!(out.contains("ERROR 40001") || out.contains("ERROR 42883"), "{both}: {out}");
            run_block(session, "rollback").await;
        } else {
            written += 1;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn writers_go_on_while_rows_move_and_nothing_of_theirs_is_lost() {
    for (columns, change, same) in [
        (
            "id int primary key, a int check (a > 0), b int",
            "alter table t alter b type text using 'x' || b, alter a type bigint",
            "t.a = u.a and t.b = 'x' || u.b",
        ),
        ("id int primary key, a int, b int", "alter table t alter id type text", "t.a = u.a and t.b = u.b"),
        ("id int not null, a int, b int", "alter table t add primary key (id)", "t.a = u.a and t.b = u.b"),
        (
            "id int primary key, a int, b int",
            "alter table t add r float8 default random(), add n int8 generated always as identity, add c int default 5",
            "t.a = u.a and t.b = u.b and t.c = 5 and t.r < 1",
        ),
    ] {
        let (world, mut s) = world(columns).await;
        // Values that count are drawn by the session, while writers wait.
        run(&mut s, "set serial_values = random").await;
        let before = table(&world, "t").await;
        let mut b = world.session().await;
        let (_, written) = tokio::join!(run(&mut s, change), write(&world, &mut b));
        assert!(written > 20, "{change}: {written} writes meanwhile");
        let after = table(&world, "t").await;
        assert!(after.storage != before.storage && after.successor.is_none());
        run(&mut s, "select meridian.check_table('t')").await;
        let rows = run(&mut s, "select count(*) from u").await;
        assert_eq!(run(&mut s, "select count(*) from t").await, rows, "{change}");
        let join = format!("select count(*) from t join u on t.id::text = u.id::text and {same}");
        assert_eq!(run(&mut s, &join).await, rows, "{change}");
        let by_index = "select count(*) from t where b::text like '%3'";
        let expected = run(&mut s, "select count(*) from u where b::text like '%3'").await;
        assert_eq!(run(&mut s, by_index).await, expected);
        settle(&world).await;
        assert!(versions(&world, before.storage) > 0, "the past has the old rows");
        forget_past(&world);
        assert_eq!(versions(&world, before.storage), 0, "the old rows are gone");
        let count: usize = rows.lines().nth(1).unwrap().parse().unwrap();
        assert_eq!(keys(&world, after.storage).await, 2 * count, "{change}: rows and entries");
    }
}

/// The table is as it was, but for what counts changes.
async fn assert_unchanged(world: &World, before: &TableDesc) {
    let mut after = table(world, "t").await;
    after.notes.write_barriers = before.notes.write_barriers;
    let TableDesc { version, valid_from, next_index, next_column, .. } = after;
    assert_eq!(after, TableDesc { version, valid_from, next_index, next_column, ..before.clone() });
}

#[tokio::test]
async fn a_row_that_cannot_move_restores_the_old_schema() {
    for (last, change, error) in [
        (
            "'x'",
            "alter table t alter c type int using c::int",
            "ERROR 22P02: invalid input syntax for type integer: \"x\"\n\
             DETAIL: Failing row contains (0, 1, x).\n",
        ),
        (
            "'1'",
            "alter table t alter c type varchar(9), add primary key (b)",
            "ERROR 23505: could not create unique index \"t_pkey\"\nDETAIL: Key (b)=(1) is duplicated.\n",
        ),
        (
            "null",
            "alter table t add primary key (id, c)",
            "ERROR 23502: column \"c\" of relation \"t\" contains null values\n\
             DETAIL: Failing row contains (0, 1, null).\n",
        ),
        (
            "'7'",
            "alter table t alter c type int using c::int, add constraint k check (c < 7)",
            "ERROR 23514: check constraint \"k\" of relation \"t\" is violated by some row\n\
             DETAIL: Failing row contains (0, 1, 7).\n",
        ),
        (
            "'01'",
            "alter table t alter c type int using c::int, add unique (c)",
            "ERROR 23505: could not create unique index \"t_c_key\"\nDETAIL: Key (c)=(1) is duplicated.\n",
        ),
    ] {
        let world = World::new().await;
        let mut s = world.session().await;
        run(&mut s, "create table t (id int, b int, c text); create index t_b on t (b)").await;
        run(&mut s, &format!("insert into t select g, g, -g from generate_series(2, {ROWS}) g")).await;
        run(&mut s, "insert into t values (1, 1, '1')").await;
        run(&mut s, &format!("insert into t values (0, 1, {last})")).await;
        let before = table(&world, "t").await;
        assert_eq!(run_block(&mut s, change).await, error, "{change}");
        let jobs = settle(&world).await;
        assert!(jobs.iter().all(|j| j.transition.is_none()), "what is over has no aim");
        assert_unchanged(&world, &before).await;
        let moved = jobs.iter().filter_map(|j| match j.work {
            JobWork::Clean { storage, .. } => Some(storage),
            _ => None,
        });
        for storage in moved {
            assert_eq!(versions(&world, storage), 0, "{change} leaves nothing");
        }
        assert_eq!(keys(&world, before.storage).await, 2 * (ROWS + 1));
        run(&mut s, "insert into t values (1, 1, 'y')").await;
    }
}

/// Where the rows of tables go that a dead node was moving.
const STORAGE: TableId = TableId(900_000);

/// The state in which a node leaves a change when it dies: `b` is to be a text, and the primary key.
async fn leave_behind(world: &World, change: impl Fn(Job) -> Job) -> Transition {
    let before = table(world, "t").await;
    let mut after = TableDesc { storage: STORAGE, ..before.clone() };
    (after.columns[2].ty, after.columns[2].nullable) = (DataType::Text, false);
    after.primary.columns[0].column = after.columns[2].id;
    let transition = Transition { after: after.clone(), before };
    let replaced = transition.replaced(Successor {
        table: after,
        sources: vec![Source::Same, Source::Same, Source::Using("'k' || b".into())],
        checks: Vec::new(),
        time_zone: "UTC".into(),
        date_style: "ISO, MDY".into(),
        postgres_version: Default::default(),
        now: 0,
        seed: 1,
        memo: Default::default(),
    });
    let job = left_behind(JobWork::Alter, JobWish::Run, &replaced);
    let job = change(Job { transition: Some(Box::new(transition.clone())), ..job });
    commit_change(
        world,
        [CatalogChange::ReplaceTable(Box::new(replaced)), CatalogChange::SetJob(Box::new(job))],
    )
    .await;
    transition
}

async fn small_world() -> (World, Session) {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create table t (id int primary key, a int, b int); create index t_a on t (a)").await;
    run(&mut s, "insert into t select g, g % 7, g from generate_series(1, 100) g").await;
    (world, s)
}

#[tokio::test]
async fn in_between_writers_heed_both_and_readers_see_the_old_one() {
    let (world, mut s) = small_world().await;
    leave_behind(&world, |job| job).await;
    run(&mut s, "insert into t values (203, 1, 203)").await;
    for write in [
        "insert into t values (200, 0, null)",
        "update t set b = null where id = 1",
        "insert into t values (201, 0, 500), (202, 0, 500)",
        "insert into t values (204, 1, 203)",
    ] {
        assert_waits(&mut s, write).await;
    }
    assert!(
        run_block(&mut s, "insert into t values (1, 0, 500)").await.contains("23505"),
        "the old key holds"
    );
    run(&mut s, "insert into t values (203, 1, 1) on conflict (id) do update set a = 5, b = 205").await;
    // The new key may never come to exist, so it skips no row: the statement waits for the change.
    assert_waits(&mut s, "insert into t values (206, 1, 205) on conflict do nothing").await;
    run(&mut s, "update t set id = id + 1000, b = b + 1000 where id between 10 and 20").await;
    run(&mut s, "delete from t where a = 3").await;
    assert_eq!(run(&mut s, "select b from t where id = 203").await, "[b]\n205\nSELECT 1\n");
    let count = run(&mut s, "select count(*), sum(b) from t").await;
    settle(&world).await;
    let ended = job(&world, LEFT_BEHIND).await;
    assert_eq!((ended.state, ended.claim), (JobState::Succeeded, 2), "{:?}", ended.error);
    assert_eq!(run(&mut s, "select count(*), sum(substr(b, 2)::int) from t").await, count);
    assert_eq!(run(&mut s, "select id, a from t where b = 'k205'").await, "[id | a]\n203 | 5\nSELECT 1\n");
    run(&mut s, "select meridian.check_table('t')").await;
}

#[tokio::test]
async fn a_truncated_table_has_no_successors() {
    let (world, mut s) = small_world().await;
    leave_behind(&world, |job| job).await;
    run(&mut s, "insert into t values (300, 1, 300); truncate t; insert into t values (1, 1, 1)").await;
    settle(&world).await;
    assert_eq!(run(&mut s, "select * from t").await, "[id | a | b]\n1 | 1 | k1\nSELECT 1\n");
    assert_eq!(keys(&world, STORAGE).await, 2);
}

#[tokio::test]
async fn the_change_of_a_dead_node_goes_on_where_it_stood() {
    let (world, mut s) = small_world().await;
    // All rows have their successors but the last ones, says the record; the first ones are not looked at again.
    let storage = table(&world, "t").await.storage;
    let whole = meridian_keys::table_span(meridian_keys::TableId::new(u64::from(storage.0)));
    leave_behind(&world, |job| {
        let rest = vec![Span::new(whole.start.clone(), Some(whole.start.next()))];
        Job { phase: JobPhase::Rewrite, rest, rows_done: 100, ..job }
    })
    .await;
    run(&mut s, "update t set a = 1").await;
    settle(&world).await;
    let ended = job(&world, LEFT_BEHIND).await;
    assert_eq!((ended.state, ended.claim), (JobState::Succeeded, 2), "{:?}", ended.error);
    assert_eq!(run(&mut s, "select count(b) from t where a = 1").await, "[count]\n100\nSELECT 1\n");
    run(&mut s, "select meridian.check_table('t')").await;
}

#[tokio::test]
async fn a_row_without_successor_is_found_whoever_forgot_it() {
    let (world, mut s) = small_world().await;
    leave_behind(&world, |job| Job { phase: JobPhase::Validation, ..job }).await;
    settle(&world).await;
    let ended = job(&world, LEFT_BEHIND).await;
    assert_eq!(ended.state, JobState::Failed, "the record says that rows are filled in, and they are not");
    run(&mut s, "insert into t values (200, 1, null)").await;
}

#[tokio::test]
async fn a_paused_change_goes_on_and_a_cancelled_one_is_undone() {
    let (world, mut s) = small_world().await;
    let transition = leave_behind(&world, |job| job).await;
    run(&mut s, "pause job 900").await;
    let services = world.factory.services().job_services().unwrap();
    for job in services.adopt_jobs(usize::MAX).await.unwrap() {
        meridian_background::run_adopted(world.factory.clone(), services.clone(), job).await;
    }
    assert_eq!(job(&world, LEFT_BEHIND).await.state, JobState::Paused);
    run(&mut s, "insert into t values (300, 1, 300)").await;
    assert!(keys(&world, STORAGE).await > 0, "writers maintain it still");
    run(&mut s, "cancel job 900").await;
    settle(&world).await;
    assert_eq!(job(&world, LEFT_BEHIND).await.state, JobState::Cancelled);
    assert_unchanged(&world, &transition.before).await;
    assert_eq!(versions(&world, STORAGE), 0);
    assert_eq!(keys(&world, transition.before.storage).await, 202);
    leave_behind(&world, |job| Job { id: meridian_keys::JobId::new(901), ..job }).await;
    run(&mut s, "pause job 901; resume job 901").await;
    settle(&world).await;
    assert_eq!(run(&mut s, "select a from t where b = 'k300'").await, "[a]\n1\nSELECT 1\n");
}

#[tokio::test]
async fn the_past_has_each_form_at_its_time() {
    let (world, mut s) = small_world().await;
    let now = |world: &World| world.kv.now().unwrap().latest().as_nanos();
    let first = now(&world);
    run(&mut s, "update t set a = a + 1 where id = 5").await;
    leave_behind(&world, |job| job).await;
    let second = now(&world);
    run(&mut s, "delete from t where id = 7").await;
    settle(&world).await;
    let read = |at: u64| format!("select count(*), max(b) from t as of system time {at}");
    assert_eq!(run(&mut s, &read(first)).await, "[count | max]\n100 | 100\nSELECT 1\n");
    assert_eq!(run(&mut s, &read(second)).await, "[count | max]\n100 | 100\nSELECT 1\n");
    assert_eq!(run(&mut s, "select count(*), max(b) from t").await, "[count | max]\n99 | k99\nSELECT 1\n");
}

#[tokio::test]
async fn what_is_random_differs_from_row_to_row_and_is_one_for_each() {
    let (world, mut s) = small_world().await;
    run(&mut s, "set serial_values = random").await;
    run(
        &mut s,
        "alter table t add u uuid default gen_random_uuid() unique, add n int8 generated always as identity",
    )
    .await;
    let distinct = "select count(distinct u), count(distinct n), count(distinct n % 100) > 30 from t";
    assert_eq!(run(&mut s, distinct).await, "[count | count | ?column?]\n100 | 100 | t\nSELECT 1\n");
    run(&mut s, "select meridian.check_table('t')").await;
    run(&mut s, "insert into t (id) values (101)").await;
    assert_eq!(run(&mut s, "select count(u) from t").await, "[count]\n101\nSELECT 1\n");
    let rewritten = "select kind, phase from meridian.jobs where kind <> 'clean'";
    let jobs = run(&mut s, rewritten).await;
    assert!(jobs.contains("alter table | validation"), "{jobs}");
    settle(&world).await;
}

#[tokio::test]
async fn a_table_gets_another_primary_key_or_none() {
    let (world, mut s) = small_world().await;
    run(&mut s, "alter table t drop constraint t_pkey, add primary key (b, id)").await;
    let key = "select indexdef from pg_indexes where indexname = 't_pkey'";
    let by = run(&mut s, key).await;
    assert!(by.contains("CREATE UNIQUE INDEX t_pkey ON public.t USING btree (b, id)"), "{by}");
    run(&mut s, "insert into t values (1, 1, 200)").await;
    let failed = run_block(&mut s, "alter table t drop constraint t_pkey, add primary key (id)").await;
    assert!(failed.contains("23505") && failed.contains("Key (id)=(1) is duplicated"), "{failed}");
    run(&mut s, "alter table t drop constraint t_pkey").await;
    assert_eq!(run(&mut s, key).await, "[indexdef]\nSELECT 0\n");
    run(&mut s, "insert into t values (1, 1, 200)").await;
    assert!(
        run_block(&mut s, "insert into t values (null, 1, 200)").await.contains("23502"),
        "as PostgreSQL"
    );
    assert_eq!(
        run(&mut s, "select * from t where b = 200").await,
        "[id | a | b]\n1 | 1 | 200\n1 | 1 | 200\nSELECT 2\n"
    );
    run(&mut s, "begin; delete from t where b = 200; alter table t add primary key (id); commit").await;
    run(&mut s, "begin; alter table t drop constraint t_pkey, drop column id; commit").await;
    assert_eq!(run(&mut s, "select * from t where b = 20").await, "[a | b]\n6 | 20\nSELECT 1\n");
    run(&mut s, "select meridian.check_table('t')").await;
    settle(&world).await;
    assert_eq!(keys(&world, table(&world, "t").await.storage).await, 200);
}
