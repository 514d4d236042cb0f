//! N-1: no answer or conflict depends on a family. Each script runs on plain tables and on a family.

use meridian_exec::Planted;
use meridian_services::planted::{Bug, PLANTED};
use meridian_services::results::planted::Bug as CacheBug;
use meridian_services::results::slow_store::Slow;
use meridian_session::{ServerSettings, Session, SessionFactory, SessionParams};

use super::walks::{run, value};
use super::{World, run_block};

const TABLES: [(&str, &str); 4] = [
    ("tenants", "t int primary key"),
    ("a", "t int, id int, v int, primary key (t, id)"),
    ("b", "t int, id int, v int, primary key (t, id), unique (t, v) deferrable initially deferred"),
    ("events", "t int, at spanner.commit_timestamp, primary key (t, at)"),
];

async fn open(world: &World, backend_pid: i32) -> Session {
    let params = SessionParams {
        user: "root".into(),
        database: "defaultdb".into(),
        backend_pid,
        ..Default::default()
    };
    world.factory.open(params).await.unwrap()
}

async fn shop(in_family: bool) -> World {
    let world = World::new().await;
    let mut session = world.session().await;
    for (name, columns) in TABLES {
        run(&mut session, &format!("create table {name} ({columns})")).await;
        if in_family {
            run(&mut session, &format!("alter table {name} set interleave in tenants")).await;
        }
    }
    for sql in [
        "create index a_v on a (t, v)",
        "insert into tenants values (1), (2), (3)",
        "insert into a select t, g, g from tenants, generate_series(1, 3) g",
        "insert into b select * from a",
    ] {
        run(&mut session, sql).await;
    }
    world
}

/// The output of a script. A line that begins with `>` runs in a second session.
async fn transcript(in_family: bool, script: &str) -> String {
    let world = shop(in_family).await;
    let (mut first, mut second, mut out) = (open(&world, 1).await, open(&world, 2).await, String::new());
    run(&mut first, "set transparent_retries = off").await;
    for line in script.lines().map(str::trim) {
        out += &match line.strip_prefix('>') {
            Some(sql) => run_block(&mut second, sql).await,
            None => run_block(&mut first, line).await,
        };
    }
    // Whether a job reports its progress depends on the machine's speed.
    out.split_inclusive('\n').filter(|line| !line.starts_with("NOTICE: job ")).collect()
}

/// Compares the layouts, and returns the SQLSTATEs of the script's errors.
async fn errors(script: &str) -> Vec<String> {
    let plain = transcript(false, script).await;
    assert_eq!(transcript(true, script).await, plain, "{script}");
    plain.lines().filter_map(|line| Some(line.strip_prefix("ERROR ")?[..5].to_owned())).collect()
}

async fn assert_found(bug: Bug, script: &str) {
    PLANTED.set(Some(bug));
    assert_ne!(transcript(true, script).await, transcript(false, script).await, "{bug:?}");
    PLANTED.set(None);
}

/// Writes both tables without waiting for a lock.
const WRITERS: &str = "> set lock_timeout = '1ms'
    > insert into b values (2, 9, 9)
    > update b set v = -v
    > update a set v = 0 where t = 2 and id = 2";

#[tokio::test(start_paused = true)]
async fn locks_stop_the_writers_of_their_own_table_only() {
    for lock in [
        "lock table a",
        "select * from a where t > 1 order by t, id for update",
        "delete from a where t = 2",
        "update a set v = v + 1",
    ] {
        assert_eq!(errors(&format!("begin; {lock}\n{WRITERS}\ncommit")).await, ["55P03"], "{lock}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_is_outdated_by_its_own_table_only() {
    for condition in ["true", "t = 2", "t between 1 and 3", "t in (1, 2) and v > 1"] {
        for (table, expected) in [("a", &["40001"][..]), ("b", &[][..])] {
            let script = format!(
                "begin isolation level serializable; select sum(v) from a where {condition}
                > insert into {table} values (2, 9, 9)
                insert into tenants values (4); commit"
            );
            assert_eq!(errors(&script).await, expected, "{script}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_locks_its_member() {
    let script = format!(
        "begin; alter table a rename v to w; select sum(w) from a
        > select distinct table_name from meridian.locks where table_name is not null
        {WRITERS}
        > select id from a where t = 2 and id = 2 for update
        commit"
    );
    // The UPDATE waits for the table's lock, and FOR UPDATE only for that of the rows.
    assert_eq!(errors(&script).await, ["55P03", "55P03"]);
    assert_found(Bug::GuardMissesFamily, &script).await;
}

#[tokio::test(start_paused = true)]
async fn a_guarded_block_writes_a_small_neighbour_without_locking_its_table() {
    let script = "begin; set local schema_change_locking = 'refuse'; alter table a rename v to w
        update b set v = -v
        commit";
    assert!(errors(script).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_prepared_transaction_holds_its_own_member() {
    let world = super::merging::node(shop(true).await.kv, super::merging::AUTHORED).await;
    let mut session = world.session().await;
    run(&mut session, "begin; lock table a; insert into tenants values (4); prepare transaction 'p'").await;
    run(&mut session, "set lock_timeout = '1ms'; update b set v = -v").await;
    assert!(run_block(&mut session, "delete from a").await.contains("55P03"));
    run(&mut session, "commit prepared 'p'").await;
    run(&mut session, "delete from a").await;
}

/// A transaction writes `a` and `b`, and outlives a change of `a`. It gives `b` the value `v`.
fn carried_over(change: &str, v: u32) -> String {
    format!(
        "begin isolation level read committed; insert into a values (2, 9, 9); insert into b values (2, 9, {v})
        > {change}
        commit
        select (select sum(v) from a), (select sum(v) from b), meridian.check_table('a')"
    )
}

const REWRITE: &str = "alter table a alter v type numeric";

#[tokio::test(start_paused = true)]
async fn a_carry_keeps_the_writes_of_neighbours() {
    for change in [REWRITE, "drop index a_v", "create unique index on a (t, v)"] {
        assert!(errors(&carried_over(change, 9)).await.is_empty(), "{change}");
    }
    let leaves = transcript(true, &carried_over("alter table a set no interleave", 9)).await;
    assert!(!leaves.contains("ERROR") && leaves.matches("27").count() == 2, "{leaves}");
    assert_found(Bug::Executor(Planted::CarryDiscardsWritesOfFamily), &carried_over(REWRITE, 9)).await;
}

#[tokio::test(start_paused = true)]
async fn a_carry_keeps_the_deferred_checks_of_neighbours() {
    let script = carried_over(REWRITE, 1);
    assert_eq!(errors(&script).await, ["23505"]);
    assert_found(Bug::Executor(Planted::CarryForgetsSuspectsOfFamily), &script).await;
}

#[tokio::test]
async fn commit_timestamps_stand_in_keys() {
    let script = "begin; update a set v = 0; insert into events select t, spanner.pending_commit_timestamp() from tenants; commit
        select count(*), count(distinct at), meridian.check_table('events') from events where at < now() + '1h'";
    assert!(errors(script).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn partitioned_dml_walks_its_own_tables() {
    let script = "set autocommit_dml_mode = 'partitioned_non_atomic'
        update a set v = v + 10
        delete from a where t >= 2 and v = 11
        alter table b inherit a
        update a set v = v + 100 where t <> 2
        select tableoid::regclass::text, * from a order by 1, 2, 3";
    assert!(errors(script).await.is_empty());
}

#[tokio::test]
async fn a_stream_has_the_published_member_only() {
    let script = "create publication p for table a
        select slot_name from pg_create_logical_replication_slot('s', 'pgoutput')
        update a set v = 0 where id = 1; delete from b; delete from a where t = 2
        select string_agg(chr(get_byte(data, 0)), '') from pg_logical_slot_get_binary_changes('s', null, null, 'proto_version', '1', 'publication_names', 'p')";
    assert!(errors(script).await.is_empty());
}

/// Whether a cached result is used after a write to a neighbour.
async fn result_outlives_a_neighbours_write(bug: Option<CacheBug>) -> bool {
    let plain = shop(true).await;
    let (shared, kv) = (plain.factory.services(), std::sync::Arc::new(Slow(plain.kv.clone())));
    let factory =
        SessionFactory::new(kv, shared.cluster.clone(), shared.catalog.clone(), ServerSettings::default());
    bug.into_iter().for_each(|bug| factory.services().results.planted.set(bug).unwrap());
    let world = World { kv: plain.kv.clone(), factory };
    let hits = || super::results::count(&world, "hits");
    let (mut session, query) = (world.session().await, "select sum(v) from a");
    for sql in ["set result_cache = on", query, query, query, "delete from b"] {
        run(&mut session, sql).await;
    }
    let before = hits();
    assert_eq!(value(&mut session, query).await, "18");
    let is_hit = hits() > before;
    run(&mut session, "delete from a where t = 2").await;
    assert_eq!(value(&mut session, query).await, "12");
    is_hit
}

#[tokio::test]
async fn a_cached_result_depends_on_its_member_only() {
    assert!(result_outlives_a_neighbours_write(None).await);
    assert!(!result_outlives_a_neighbours_write(Some(CacheBug::MemberIsNotNoted)).await);
}
