//! Open transactions outlive schema changes (docs/decisions/0118). Most sessions here have transparent retries off, so
//! a transaction that is not carried fails.

mod jobs;
mod pairs;
mod reliance;
mod table_locks;
mod writers;

use std::time::Duration;

use futures::FutureExt;
use meridian_services::planted::{Bug, PLANTED};
use meridian_types::Gate;

use super::{World, run_block};
use meridian_session::Session;
use meridian_session::SessionParams;

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn value(session: &mut Session, query: &str) -> String {
    run(session, query).await.lines().nth(1).unwrap().to_owned()
}

/// A change tells the sessions in its way from its own by their pids.
pub(super) async fn open(world: &World, backend_pid: i32) -> Session {
    let params = SessionParams {
        user: "root".into(),
        database: "defaultdb".into(),
        backend_pid,
        ..Default::default()
    };
    world.factory.open(params).await.unwrap()
}

/// A table `t` of three rows, the tool's session, and the application's in an open transaction.
async fn begun(level: &str, statements: &str) -> (World, Session, Session) {
    begun_in(World::new().await, level, statements).await
}

/// [`begun`] in a cluster of version 4, where no change waits for a writer before it takes effect.
async fn begun_at_4(level: &str, statements: &str) -> (World, Session, Session) {
    begun_in(World::at(Gate::Migrations4).await, level, statements).await
}

async fn begun_in(world: World, level: &str, statements: &str) -> (World, Session, Session) {
    let (mut tool, mut app) = (open(&world, 1).await, open(&world, 2).await);
    run(&mut tool, "create table t (id int primary key, a int)").await;
    run(&mut tool, "insert into t values (1, 1), (2, 2), (3, 3); create table log (a int)").await;
    run(&mut app, "set transparent_retries = off").await;
    run(&mut app, &format!("begin isolation level {level}")).await;
    run(&mut app, statements).await;
    (world, tool, app)
}

/// Waits until a query answers `wanted`.
async fn until(session: &mut Session, query: &str, wanted: &str) {
    while value(session, query).await != wanted {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// `true` if a test that passes fails with the bug.
async fn finds(bug: Bug, test: impl Future<Output = ()>) -> bool {
    PLANTED.set(Some(bug));
    let outcome = std::panic::AssertUnwindSafe(test).catch_unwind().await;
    PLANTED.set(None);
    outcome.is_err()
}

#[tokio::test]
async fn a_row_that_breaks_a_new_constraint_is_not_committed() {
    for level in LEVELS {
        for (write, change) in [
            ("insert into t values (4, 1)", "create unique index on t (a)"),
            ("insert into t values (4, 7), (5, 7)", "begin; alter table t add unique (a); commit"),
            ("update t set a = 3 where id = 1", "alter table t add exclude (a with =)"),
            ("update t set a = 3 where id = 1", "alter table t add unique (a) deferrable initially deferred"),
            ("update t set a = -1 where id = 1", "alter table t add check (a > 0)"),
            ("insert into t values (4, null)", "alter table t alter a set not null"),
            ("insert into t values (4, 40000)", "alter table t alter a type smallint"),
            ("insert into log values (9)", "alter table log add foreign key (a) references t"),
            (
                "delete from t where id = 1",
                "insert into log values (1); commit; alter table log add foreign key (a) references t on delete cascade",
            ),
        ] {
            let (_world, mut tool, mut app) = match change.contains("type") {
                true => begun_at_4(level, write).await,
                false => begun(level, write).await,
            };
            for change in change.split("; commit; ") {
                run(&mut tool, change).await;
            }
            let told = run_block(&mut app, "commit").await;
            assert!(
                told.contains("ERROR 40001") || told.contains("ERROR 23505"),
                "{level}: {change}: {told}"
            );
            assert_eq!(value(&mut tool, "select sum(a) from t").await, "6", "{level}: {change}");
        }
    }
}

#[tokio::test]
async fn a_new_deferred_key_may_be_met_later() {
    let (_world, mut tool, mut app) = begun(LEVELS[0], "insert into log values (9)").await;
    run(&mut tool, "alter table log add foreign key (a) references t deferrable initially deferred").await;
    run(&mut app, "insert into t values (9, 9)").await;
    run(&mut app, "commit").await;
    assert_eq!(value(&mut tool, "select count(*) from log join t on id = log.a").await, "1");
}

#[tokio::test]
async fn a_deferred_key_is_checked_after_a_rewrite() {
    for (table, parent, ending) in
        [("t", 9, "COMMIT"), ("t", 8, "23503"), ("c", 9, "COMMIT"), ("c", 8, "23503")]
    {
        let child =
            "commit; create table c (id int primary key, a int, t int references t initially deferred)";
        let (_world, mut tool, mut app) = begun(LEVELS[0], child).await;
        run(&mut app, "begin isolation level read committed; insert into c values (1, 1, 9)").await;
        run(&mut tool, &format!("alter table {table} alter a type numeric")).await;
        run(&mut app, &format!("insert into t values ({parent}, 9)")).await;
        let told = run_block(&mut app, "commit").await;
        assert!(told.contains(ending), "{table}, {parent}: {told}");
    }
}

#[tokio::test]
async fn a_long_result_outlives_the_drop_of_a_column() {
    let (_world, mut tool, mut app) = begun_at_4(LEVELS[0], "update t set a = 10 where id = 1").await;
    // Nothing can be taken back from this sink, as if the first rows had left.
    let mut sink = super::TextSink { flushed: usize::MAX, ..Default::default() };
    let query = app.simple_query("select id, pg_sleep(0.2) from t order by id", &mut sink);
    let (answered, _) = tokio::join!(biased; query, run(&mut tool, "alter table t drop a"));
    answered.unwrap();
    run(&mut app, "insert into t values (4)").await;
    run(&mut app, "commit").await;
    assert_eq!(value(&mut tool, "select count(*) from t").await, "4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_cannot_overtake_a_fetch_of_rows_that_were_read_before() {
    let of_routine = "do 'declare k refcursor := ''k''; begin open k for select id from t; end'";
    let of_client = "declare k cursor for select id from t; update t set a = 20 where id = 2";
    for (opens, statement) in [(of_routine, "fetch 2 k"), (of_routine, "close k"), (of_client, "move 2 k")] {
        let (_world, mut tool, mut app) = begun(LEVELS[0], "rollback; create index by_a on t (a)").await;
        run(&mut app, "begin isolation level read committed; update t set a = 10 where id = 1").await;
        run(&mut app, opens).await;
        // The index goes between the statement's beginning and its end.
        let drop_index = move || {
            let dropped = run(&mut tool, "drop index by_a");
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(dropped));
        };
        let drop_index = parking_lot::Mutex::new(drop_index);
        let on_complete = Box::new(move || drop_index.lock()());
        let mut sink = super::TextSink { on_complete: Some(on_complete), ..Default::default() };
        app.simple_query(statement, &mut sink).await.unwrap();
        run(&mut app, "commit").await;
        assert_eq!(value(&mut app, "select a from t where id = 1").await, "10", "{statement}");
    }
}

#[tokio::test]
async fn a_carried_transaction_keeps_its_locks_through_a_rewrite() {
    let (_world, mut tool, mut app) = begun(LEVELS[0], "update t set a = 10 where id = 1").await;
    run(&mut app, "select from t where a = 2 for update").await;
    run(&mut tool, "alter table t alter a type numeric").await;
    assert_eq!(value(&mut app, "select a / 4 > 2 from t where id = 1").await, "t");
    run(&mut tool, "set lock_timeout = '1ms'").await;
    for (id, is_locked) in [(1, true), (2, true), (3, false)] {
        let told = run_block(&mut tool, &format!("update t set a = 0 where id = {id}")).await;
        assert_eq!(told.contains("55P03"), is_locked, "{id}");
    }
    run(&mut app, "commit").await;
    assert_eq!(value(&mut tool, "select a from t where id = 1").await, "10");
}

#[tokio::test]
async fn a_row_that_has_changed_in_the_new_storage_is_not_overwritten() {
    for locks in ["update t set a = 10 where id = 1", "select a from t where id = 1 for update"] {
        let (_world, mut tool, mut app) = begun(LEVELS[0], locks).await;
        run(&mut tool, "alter table t alter a type numeric").await;
        run(&mut tool, "update t set a = 20 where id = 1").await;
        assert!(run_block(&mut app, "commit").await.contains("40001"), "{locks}");
        assert_eq!(value(&mut tool, "select a from t where id = 1").await, "20");
    }
}

/// A statement waits for a row's lock while a column is added, and the holder then gives that column a value.
async fn overtake_a_statement() {
    let (world, mut tool, mut app) = begun_at_4(LEVELS[0], "select 1").await;
    let mut holder = world.session().await;
    run(&mut holder, "begin isolation level read committed; update t set a = 5 where id = 1").await;
    // The holder is older, so the statement waits for it.
    run(&mut app, "rollback; begin isolation level read committed").await;
    run(&mut app, "insert into t values (4, 4)").await;
    let overtake = async {
        run(&mut tool, "alter table t add b int").await;
        run(&mut holder, "update t set b = 7 where id = 1").await;
        run(&mut holder, "commit").await;
    };
    let (told, ()) =
        tokio::join!(biased; run(&mut app, "update t set a = a + 1 where id = 1 returning *"), overtake);
    assert_eq!(told, "[id | a | b]\n1 | 6 | 7\nUPDATE 1\n(T)\n");
    run(&mut app, "commit").await;
    assert_eq!(value(&mut tool, "select sum(a), sum(b) from t").await, "15 | 7");
}

#[tokio::test]
async fn a_statement_that_an_activation_overtakes_runs_again() {
    overtake_a_statement().await;
    assert!(finds(Bug::StatementIsNotUndone, overtake_a_statement()).await);
}

#[tokio::test]
async fn a_fixed_snapshot_uses_no_newer_index() {
    let (_world, mut tool, mut app) = begun(LEVELS[1], "select * from t; insert into t values (4, 1)").await;
    run(&mut tool, "update t set a = 9 where id = 1").await;
    run(&mut tool, "create index on t (a)").await;
    run(&mut app, "set local enable_seqscan = off").await;
    assert_eq!(value(&mut app, "select count(*) from t where a = 1").await, "2");
    run(&mut app, "commit").await;
    run(&mut tool, "set enable_seqscan = off").await;
    assert_eq!(value(&mut tool, "select id from t where a = 1").await, "4");
}

#[tokio::test]
async fn rows_are_carried_over_changes_of_their_types() {
    let types = "commit; create domain d as int constraint small check (value < 9); create domain over as d;
        create type e as enum ('x'); create type pair as (a int, b e); create domain unused as int;
        create table u (d d, over over, list d[], e e, pair pair)";
    for (change, fits) in [
        ("alter domain d add check (value > 0)", true),
        ("alter domain d add check (value <> 1)", false),
        ("alter domain d add check (value <> 2) not valid", false),
        ("alter domain d add check (value <> 3) not valid", false),
        ("begin; alter domain over set not null; commit", true),
        ("alter domain d drop constraint small", true),
        ("alter domain unused set default 1", true),
        ("alter type e rename value 'x' to 'y'", true),
        ("alter type pair rename attribute a to c", true),
    ] {
        let (_world, mut tool, mut app) = begun(LEVELS[0], types).await;
        run(&mut app, "begin isolation level read committed").await;
        run(&mut app, "insert into u values (1, 2, '{3}', 'x', '(4,x)')").await;
        run(&mut tool, change).await;
        let told = run_block(&mut app, "commit").await;
        assert_eq!(told.contains("ERROR"), !fits, "{change}: {told}");
        let rows = value(&mut tool, "select count(*) from u where e = (pair).b").await;
        assert_eq!(rows, if fits { "1" } else { "0" }, "{change}");
    }
}

#[tokio::test]
async fn large_values_of_a_dropped_column_are_not_committed() {
    let (world, mut tool, mut app) =
        begun_at_4(LEVELS[0], "commit; alter table t add b text, add c text").await;
    let large = "(select string_agg(md5(g::text), '') from generate_series(1, 9000) g)";
    run(&mut app, "begin isolation level read committed").await;
    run(&mut app, &format!("insert into t values (4, 4, {large}, {large})")).await;
    run(&mut tool, "alter table t drop b").await;
    run(&mut app, "commit").await;
    assert_eq!(value(&mut tool, &format!("select c = {large} from t where id = 4")).await, "t");
    run(&mut tool, "delete from t").await;
    assert_eq!(super::jobs::keys(&world, super::jobs::table(&world, "t").await.storage).await, 0);
}

#[tokio::test]
async fn some_changes_end_a_transaction() {
    for change in [
        "drop table t",
        "alter table t enable row level security",
        "create publication p for table t",
        "create table heir () inherits (t)",
    ] {
        let (_world, mut tool, mut app) = begun_at_4(LEVELS[0], "insert into t values (4, 4)").await;
        run(&mut tool, change).await;
        assert!(run_block(&mut app, "commit").await.contains("40001"), "{change}");
    }
}

/// A block replaces a column of a table without a key, whose uncommitted rows have no locks.
async fn replace_a_column_beside_an_insert() {
    let (_world, mut tool, mut app) = begun_at_4(LEVELS[0], "insert into log values (7)").await;
    run(&mut tool, "begin; alter table log add wide bigint; update log set wide = a").await;
    run(&mut tool, "alter table log drop a; alter table log rename wide to a; commit").await;
    assert!(run_block(&mut app, "commit").await.contains("40001"), "the row would have lost its value");
}

#[tokio::test]
async fn no_row_is_carried_over_a_block_that_has_read_its_table() {
    replace_a_column_beside_an_insert().await;
    assert!(finds(Bug::BlockLeavesNoBarrier, replace_a_column_beside_an_insert()).await);
}

/// M-1: an insert between a block's copy of a table and its commit must wait.
async fn insert_beside_a_copy() {
    let (_world, mut tool, mut app) = begun(LEVELS[0], "commit; set lock_timeout = '1ms'").await;
    run(&mut tool, "begin isolation level read committed; alter table t rename to old").await;
    run(&mut tool, "create table t as select * from old").await;
    let is_acknowledged = !run_block(&mut app, "insert into t values (4, 4)").await.contains("ERROR");
    run(&mut tool, "commit").await;
    let rows = if is_acknowledged { "4" } else { "3" };
    assert_eq!(value(&mut tool, "select count(*) from t").await, rows);
}

#[tokio::test]
async fn a_block_without_its_table_locks_loses_a_write() {
    insert_beside_a_copy().await;
    assert!(finds(Bug::GuardsLockNothing, insert_beside_a_copy()).await);
}

const NEW_ACTIONS: [&str; 3] = [
    "create trigger fill before insert on t for each row execute function fill()",
    "alter table t alter a set default 5",
    "begin; alter table t alter a set default 5; commit",
];
const FILL: &str =
    "create function fill() returns trigger language plpgsql as 'begin new.a := 5; return new; end'";
const WAITERS: &str = "select count(*) from meridian.schema_changes, pg_stat_activity a
    where a.pid = any (waits_for) and a.state = 'idle in transaction'";

#[tokio::test]
async fn a_new_trigger_or_default_waits_for_the_rows_that_miss_it() {
    for (level, change) in LEVELS.into_iter().flat_map(|level| NEW_ACTIONS.map(|change| (level, change))) {
        let (world, mut tool, mut app) = begun_at_4(level, "insert into t (id) values (4)").await;
        let mut other = world.session().await;
        run(&mut tool, FILL).await;
        let migrate = async {
            run(&mut tool, change).await;
            run(&mut tool, "update t set a = 5 where a is null").await
        };
        let commit = async {
            until(&mut other, WAITERS, "1").await;
            run(&mut other, "insert into t (id) values (5)").await;
            run(&mut app, "commit").await;
        };
        assert_eq!(tokio::join!(migrate, commit).0, "UPDATE 1\n", "{level}: {change}");
        assert_eq!(value(&mut tool, "select count(*) from t where a = 5").await, "2");
    }
}

#[tokio::test]
async fn a_change_that_may_not_wait_retries_the_rows_that_miss_it() {
    for (change, gate) in
        NEW_ACTIONS.into_iter().flat_map(|c| [(c, Gate::Migrations4), (c, Gate::Migrations5)])
    {
        let (_world, mut tool, mut app) =
            begun_in(World::at(gate).await, LEVELS[0], "insert into t (id) values (4)").await;
        run(&mut tool, &format!("{FILL}; set lock_timeout = '1ms'")).await;
        run(&mut tool, change).await;
        assert!(run_block(&mut app, "commit").await.contains("40001"), "{change}");
    }
}

#[tokio::test]
async fn a_change_waits_for_a_load() {
    let (_world, mut tool, mut app) =
        begun(LEVELS[0], "commit; create table wide (id int primary key, b text)").await;
    run(&mut app, "begin; insert into wide select g, repeat('x', 1900) from generate_series(1, 4800) g")
        .await;
    run(&mut tool, "set lock_timeout = '1ms'; comment on table wide is 'no change of rows'").await;
    assert!(run_block(&mut tool, "alter table wide add c int").await.contains("55P03"));
    run(&mut tool, "alter table t add c int").await;
    run(&mut app, "commit").await;
    run(&mut tool, "alter table wide add c int").await;
}

#[tokio::test]
async fn a_prepared_statement_keeps_its_parameters_when_a_key_is_widened() {
    let (_world, mut tool, mut app) =
        begun(LEVELS[0], "prepare w as update t set a = $1 where id = $2").await;
    run(&mut app, "prepare r as select id from t; execute w (7, 1)").await;
    run(&mut tool, "alter table t alter id type bigint").await;
    run(&mut app, "execute w (8, 2)").await;
    run(&mut app, "commit").await;
    assert!(run_block(&mut app, "execute r").await.contains("0A000"));
    assert_eq!(value(&mut tool, "select sum(a) from t").await, "18");
}
