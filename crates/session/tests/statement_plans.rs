//! The plans of statements over time, the node's totals, and the list of tables.

use super::{World, run_block};
use meridian_session::Session;
use meridian_session::StatementStore;

/// The rows of the last query, without its header and its tag.
async fn rows(session: &mut Session, sql: &str) -> Vec<String> {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    let lines = out.lines().skip_while(|line| !line.starts_with('[')).skip(1);
    lines.take_while(|line| !line.starts_with("SELECT ")).map(str::to_owned).collect()
}

async fn run(session: &mut Session, statements: &[&str]) {
    for sql in statements {
        rows(session, sql).await;
    }
}

const TABLE: &str = "create table t (id int primary key, k int, note text)";

#[tokio::test]
async fn a_change_of_plan_is_dated_and_outlives_a_restart() {
    let world = World::new().await;
    let mut s = world.session().await;
    let query = "select id from t where k = 7";
    run(&mut s, &[TABLE, query, query, "create index by_k on t (k)", query]).await;
    let plans = "select executions::text, (plan like '%by_k%')::text, (switched is not null)::text \
                 from meridian.statement_plans where statement like 'select id from t%' order by 2";
    assert_eq!(rows(&mut s, plans).await, ["2 | false | false", "1 | true | true"]);

    StatementStore::new(world.factory.services()).store(true).await.unwrap();
    let restarted = world.another_node().await;
    StatementStore::new(restarted.factory.services()).store(true).await.unwrap();
    let mut s = restarted.session().await;
    run(&mut s, &["drop index by_k", query]).await;
    assert_eq!(rows(&mut s, plans).await, ["3 | false | true", "1 | true | true"]);
    run(&mut s, &["select pg_stat_statements_reset()"]).await;
    assert_eq!(rows(&mut s, plans).await, [""; 0]);
}

#[tokio::test]
async fn plans_show_no_constant_and_no_text_of_another_role() {
    let world = World::new().await;
    let mut s = world.session().await;
    let secrets = [
        "select note || 'heron', 424242 from t where k in (424242, 424243) and note like 'heron%' order by 1 limit 424242",
        "select * from t a join t b on a.k = b.id + 424242 where a.id between 424242 and 424243",
        "select (select max(k) from t where note = 'heron'), g from generate_series(424242, 424243) g",
        "update t set note = 'heron' where id = 424242",
    ];
    run(&mut s, &[TABLE, "create role app"]).await;
    run(&mut s, &secrets).await;
    let all = rows(&mut s, "select statement, plan from meridian.statement_plans").await.join("\n");
    assert!(
        all.contains("(id = _)")
            && all.contains("(t.note = _)")
            && !all.contains("heron")
            && !all.contains("42424"),
        "{all}"
    );

    let readable = "select count(*) from meridian.statement_plans where plan like 'Point Update%' or statement like 'update%'";
    let own = "select count(*) from meridian.statement_plans where statement = 'select _ as own'";
    run(&mut s, &["set role app", "select 1 as own"]).await;
    assert_eq!([rows(&mut s, readable).await, rows(&mut s, own).await], [["0"], ["1"]]);
    run(&mut s, &["reset role", "grant pg_read_all_stats to app", "set role app"]).await;
    assert_eq!(rows(&mut s, readable).await, ["1"]);
}

#[tokio::test]
async fn a_large_plan_is_cut() {
    let world = World::new().await;
    let mut s = world.session().await;
    // In full, the name of the result would double at each level.
    let doubled = (0..12).fold("select k from t".to_owned(), |inner, _| {
        format!("select k + k + k + k + k + k + k + k as k from ({inner} offset 1) s")
    });
    let wide = format!("select {} from t", ["k + id + k + id"; 400].join(", "));
    run(&mut s, &[TABLE, doubled.as_str(), wide.as_str()]).await;
    let longest =
        "select count(*), max(length(plan)) from meridian.statement_plans where statement like 'select k +%'";
    assert_eq!(rows(&mut s, longest).await, ["2 | 4096"]);
}

#[tokio::test]
async fn the_totals_count_each_statement_of_a_client_once() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, &[TABLE]).await;
    let totals = || {
        let counters = world.factory.services().counters();
        let of = |name: &str| counters.iter().find(|(known, _)| known == name).unwrap().1;
        let latencies: u64 = world.factory.services().latency_buckets().iter().sum();
        [of("sql_statements"), latencies, of("sql_selects"), of("sql_writes"), of("sql_errors")]
    };
    let before = totals();
    run(&mut s, &["insert into t values (1)", "select * from t", "begin", "delete from t", "commit"]).await;
    assert!(run_block(&mut s, "selec").await.contains("42601"));
    world.factory.ask("SELECT * FROM public.t").await.unwrap();
    assert!(world.factory.ask("selec").await.is_err());
    let grown: Vec<u64> = totals().iter().zip(before).map(|(now, before)| now - before).collect();
    assert_eq!(grown, [4, 4, 1, 2, 1]);
}

#[tokio::test]
async fn a_table_is_listed_with_its_size_and_use() {
    let world = World::new().await;
    let mut s = world.session().await;
    let fill = "insert into t select g, g, 'x' from generate_series(1, 50) g";
    run(&mut s, &[TABLE, "create index on t (k)", fill, "analyze t"]).await;
    let listed = "select database, rows, indexes, n_tup_ins, (last_analyze is not null)::text, \
                  (table_bytes + index_bytes = pg_total_relation_size('t'))::text \
                  from meridian.table_statistics where table_name = 't'";
    assert_eq!(rows(&mut s, listed).await, ["defaultdb | 50 | 1 | 50 | true | true"]);
}

#[tokio::test]
async fn a_prepared_statement_reads_the_clock_for_its_literals_once() {
    let world = super::World::new().await;
    let mut session = world.session().await;
    super::walks::run(&mut session, "prepare p (int) as select 'now'::timestamptz, $1").await;
    let first = super::walks::run(&mut session, "execute p (1)").await;
    super::walks::run(&mut session, "set plan_cache_mode = force_custom_plan; select pg_sleep(0.002)").await;
    assert_eq!(super::walks::run(&mut session, "execute p (1)").await, first);
}
