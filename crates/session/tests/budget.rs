//! Holds common statements to recorded counts, so that no feature taxes them unnoticed.
//!
//! The counts include the store in memory and the sink of the tests. `benches/instructions.py` measures a real node.

use meridian_session::{BindParams, Session};

use super::injection::watched;
use super::walks::run;
use super::{TextSink, World};

/// A statement, whether it runs in a block, its allocations, and its calls of the store. Lower a count that has fallen.
const BUDGETS: [(&str, bool, u64, usize); 4] = [
    ("select v from t where k = $1", false, 25, 2),
    ("update t set v = v + 1 where k = $1", false, 43, 3),
    ("select v from t where k = $1", true, 22, 1),
    ("update t set v = v + 1 where k = $1", true, 31, 2),
];

/// An optimiser removes some allocations, so a build may stay so far below the budget.
const SLACK: u64 = 2;

async fn execute(session: &mut Session, sink: &mut TextSink) {
    let params = BindParams { parameter_formats: &[], parameters: &[Some(b"1")], result_formats: &[] };
    sink.out.clear();
    session.bind("", "by key", params).await.unwrap();
    session.execute("", 0, sink).await.unwrap();
    session.sync(sink).await.unwrap();
}

/// The least counts of several executions. Others also grow a vector or renew a lease.
fn count(sql: &str, is_in_block: bool) -> (u64, usize) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (mut session, calls) = runtime.block_on(async {
        let (world, calls) = watched(&World::new().await);
        let mut session = world.session().await;
        run(&mut session, "create table t (k int primary key, v int); insert into t values (1, 0)").await;
        run(&mut session, if is_in_block { "begin" } else { "" }).await;
        session.parse("by key", sql, &[]).await.unwrap();
        (session, calls)
    });
    let mut sink = TextSink::default();
    let once = |_| {
        calls.lock().count = 0;
        let heap = allocation_counter::measure(|| runtime.block_on(execute(&mut session, &mut sink)));
        (heap.count_total, calls.lock().count)
    };
    (0..30).map(once).min().unwrap()
}

#[test]
fn statements_by_key_keep_to_their_budgets() {
    let counted = BUDGETS.map(|(sql, is_in_block, ..)| count(sql, is_in_block));
    for ((sql, _, allocations, calls), found) in BUDGETS.into_iter().zip(counted) {
        let fits = (found.0..=found.0 + SLACK).contains(&allocations) && found.1 == calls;
        assert!(fits, "{sql} has left its budget; the counts are {counted:?}");
    }
}

#[test]
fn a_delete_with_indexes_and_a_cascade_keeps_to_its_budget() {
    const ROWS: u64 = 500;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (world, calls) = runtime.block_on(async { watched(&World::new().await) });
    let mut session = runtime.block_on(world.session());
    let objects =
        "create table t (k int primary key, name text unique, owner int); create index on t (owner);
        create table c (k int primary key, t int references t on delete cascade); create index on c (t)";
    runtime.block_on(run(&mut session, objects));
    let rows = format!(
        "insert into t select k, k, k % 7 from generate_series(1, {ROWS}) k; insert into c select k, k from t"
    );
    let once = |_| {
        runtime.block_on(run(&mut session, &rows));
        calls.lock().count = 0;
        let delete =
            || assert!(runtime.block_on(run(&mut session, "delete from t")).contains(&ROWS.to_string()));
        (allocation_counter::measure(delete).count_total / ROWS, calls.lock().count)
    };
    let (allocations, calls) = (0..3).map(once).min().unwrap();
    assert!((allocations..=allocations + SLACK).contains(&53), "a row takes {allocations} allocations");
    assert_eq!(calls, 7);
}

#[test]
fn a_fetch_by_an_index_keeps_to_its_budget() {
    const ROWS: u64 = 500;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut session = runtime.block_on(async { World::new().await.session().await });
    let objects = format!(
        "create table t (k int primary key, owner int, v int); create index on t (owner);
         insert into t select k, k % 40, 1 from generate_series(1, 40 * {ROWS}) k"
    );
    runtime.block_on(run(&mut session, &objects));
    runtime.block_on(run(&mut session, "analyze t; set result_cache = off"));
    let sql = "select sum(v) from t where owner = 7";
    assert!(runtime.block_on(run(&mut session, &format!("explain {sql}"))).contains("Index Join"));
    let once = |_| {
        let fetch = || assert!(runtime.block_on(run(&mut session, sql)).contains(&ROWS.to_string()));
        allocation_counter::measure(fetch).count_total
    };
    let allocations = (0..5).map(once).min().unwrap();
    assert!(allocations < ROWS, "{ROWS} rows take {allocations} allocations");
}

/// The least allocations of a statement on a table with so many partitions. `$1` is a literal unless it is prepared.
fn allocations_among(partitions: usize, statements: &[(&str, bool)]) -> Vec<u64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut session = runtime.block_on(async {
        let mut session = World::new().await.session().await;
        run(&mut session, "begin; create table t (k int, v int) partition by list (k)").await;
        for k in 0..partitions {
            run(&mut session, &format!("create table t{k} partition of t for values in ({k})")).await;
        }
        run(&mut session, "commit; insert into t values (1, 0)").await;
        session
    });
    let mut sink = TextSink::default();
    let mut least = Vec::new();
    for &(sql, is_prepared) in statements {
        runtime.block_on(async {
            run(&mut session, "deallocate all").await;
            session.parse("by key", sql, &[]).await.unwrap();
            session.sync(&mut sink).await.unwrap();
        });
        let once = |turn: usize| {
            let text = sql.replace("$1", "1").replace('7', &turn.to_string());
            let heap = allocation_counter::measure(|| match is_prepared {
                true => runtime.block_on(execute(&mut session, &mut sink)),
                false => drop(runtime.block_on(run(&mut session, &text))),
            });
            heap.count_total
        };
        least.push((0..8).map(once).min().unwrap());
    }
    least
}

#[test]
fn a_statement_allocates_nothing_for_other_partitions() {
    let texts = [
        "select v + 7 from t where k = $1",
        "update t set v = 7 where k = $1",
        "update t set k = k, v = 7 where k = $1",
        "delete from t where k = $1 and v > 7 + 10",
        "insert into t values ($1, 7)",
        "insert into t values ($1 + floor(random()), 7)",
    ];
    let statements: Vec<_> = texts.into_iter().flat_map(|sql| [(sql, false), (sql, true)]).collect();
    let [few, many] = [40, 160].map(|partitions| allocations_among(partitions, &statements));
    for (statement, (own_few, own_many)) in statements.iter().zip(few.iter().zip(&many)) {
        assert!(*own_many <= own_few + 30, "{statement:?}: {few:?} and {many:?}");
    }
}

#[tokio::test]
async fn no_query_string_visits_the_descriptors_of_other_partitions() {
    let mut session = World::new().await.session().await;
    let mut visits = Vec::new();
    for (table, partitions) in [("few", 40), ("many", 160)] {
        run(
            &mut session,
            &format!("begin; create table {table} (k int primary key, v int) partition by list (k)"),
        )
        .await;
        for k in 0..partitions {
            run(&mut session, &format!("create table {table}{k} partition of {table} for values in ({k})"))
                .await;
        }
        run(&mut session, "commit").await;
        // The first statement on a version of the catalog sorts the bounds.
        run(&mut session, &format!("delete from {table} where k = 0")).await;
        let before = meridian_catalog::CatalogReads::visits();
        for k in 0..4 {
            run(&mut session, &format!("insert into {table} values ({k}, 0)")).await;
            run(&mut session, &format!("select v from {table} where k = {k}")).await;
            run(&mut session, &format!("update {table} set v = 1 where k = {k}")).await;
        }
        visits.push(meridian_catalog::CatalogReads::visits() - before);
    }
    assert!(visits[1] < visits[0] + 100, "{visits:?}");
}

#[test]
fn query_strings_that_begin_at_a_unique_key_are_planned_once() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut session = runtime.block_on(async { World::new().await.session().await });
    let objects = "create table t (k int primary key, name text unique, boss int);
        insert into t select k, 'n' || k, k + 1 from generate_series(0, 9) k";
    runtime.block_on(run(&mut session, objects));
    // A comment keeps a text from having a template.
    let [shared, own] = ["", "/**/"].map(|comment| {
        let once = |k: usize| {
            let sql =
                format!("select b.name from t join t b on b.k = t.boss where t.name = 'n' || {k} {comment}");
            let check =
                || assert!(runtime.block_on(run(&mut session, &sql)).contains(&format!("n{}", k + 1)));
            allocation_counter::measure(check).count_total
        };
        (0..8).map(once).min().unwrap()
    });
    assert!(2 * shared < own, "{shared} and {own} allocations");
}

#[test]
fn a_stable_call_needs_no_query_unless_it_may_read_a_write() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut session = runtime.block_on(async { World::new().await.session().await });
    for sql in [
        "create table t (k int); create sequence s",
        "create function plain(i int) returns int language plpgsql as 'begin return i; end'",
        "create function put(i int) returns int language plpgsql as
         'begin if i < 0 then insert into t values (i); end if; return i; end'",
        "create function pure(i bigint) returns bigint stable language plpgsql as 'begin return i; end'",
        "create function seen(i bigint) returns bigint stable language plpgsql as
         'begin if i < 0 then perform from t; end if; return i; end'",
    ] {
        runtime.block_on(run(&mut session, sql));
    }
    for value in ["pure(put(i))", "seen(plain(i))", "seen(nextval('s'))"] {
        // A query would copy the array in each round.
        let [few, many] = [1000, 4000].map(|rounds| {
            let sql = format!(
                "do $$ declare a bigint[]; begin for i in 1..{rounds} loop a := a || {value}; end loop; end $$"
            );
            allocation_counter::measure(|| drop(runtime.block_on(run(&mut session, &sql)))).bytes_total
        });
        assert!(many < few * 6, "{value}: {few} and {many} bytes");
    }
}
