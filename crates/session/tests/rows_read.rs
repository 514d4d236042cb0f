//! Statements that an index serves read few rows. Without the planner's rule they read all, and give the same answer.

use super::{World, run_block};

const SETUP: &[&str] = &[
    "create table item (id int primary key, owner int not null, name text, at timestamptz, state text, x int)",
    "insert into item select g, g * 7 % 1000, md5(g::text), timestamptz '2025-01-01' + g * interval '1 h', \
     case g % 500 when 0 then 'new' else 'done' end, g % 97 from generate_series(1, 3000) g",
    "create index on item (owner)",
    "create index on item (name)",
    "create index on item (at)",
    "create index on item (x) where state = 'new'",
    "create table note (item int, n int, primary key (item, n))",
    "insert into note select g / 2, g % 2 from generate_series(1, 3000) g",
    "create table job (id int primary key, done bool, x int)",
    "insert into job select g, g <= 3000, g from generate_series(1, 4000) g",
    "create index on job (id) where not done",
    "analyze",
    "prepare optional (int) as select sum(x) from item where $1 is null or owner = $1",
    "prepare by_state (text) as select sum(x) from item where state = $1",
    "prepare by_prefix (text) as select sum(x) from item where name like $1",
    "prepare page (int, int) as select x from item order by at limit $1 offset $2",
];

/// The switch that a statement depends on, if there is just one, and the statement.
const CASES: &[(&str, &str)] = &[
    (
        "derived_bounds",
        "select sum(x) from item where id = any (array(select item from note where item < 9))",
    ),
    ("derived_bounds", "select sum(x) from item where at > (select max(at) from item) - interval '1 day'"),
    ("derived_bounds", "select sum(x) from item where at >= date '2025-02-01' and at < date '2025-02-02'"),
    ("derived_bounds", "select sum(x) from item where name ~ '^ab'"),
    ("bitmapscan", "select sum(x) from item where owner = 7 or name like 'ab%'"),
    ("bitmapscan", "update item set x = x where owner = 7 or id = 9"),
    ("index_ends", "select min(at), max(at), max(id) from item"),
    ("incremental_sort", "select id from item order by owner, x, id limit 5"),
    ("limit_pushdown", "select owner, sum(x) from item group by 1 order by 1 desc limit 5"),
    ("limit_pushdown", "select distinct on (owner) id from item order by owner, at desc limit 5"),
    ("limit_pushdown", "select rank() over (order by at) from item order by at limit 5"),
    ("limit_pushdown", "select owner from item order by owner fetch first 5 rows with ties"),
    ("implied_conditions", "select x from job where not done order by id limit 1"),
    ("implied_conditions", "select min(id) from job where not done and x > 0"),
    ("one_time_filter", "select sum(x) from item where current_user = 'nobody' or owner = 7"),
    (
        "parameterized_join",
        "select sum(b.x) from item a join item b on b.id between a.id and a.id + 5 where a.id = 9",
    ),
    ("", "select (select count(*) from note where item = id) from item order by at limit 5"),
    ("", "select id from item where (owner, id) > (900, 5) and owner > 3 order by owner, id limit 5"),
    (
        "",
        "select count(n) from item a left join note on item = a.id join item b on b.id = a.owner where b.owner = 7",
    ),
    ("", "select id from item left join note on item = id where item is null order by at desc limit 1"),
    ("", "select id from item union all select item from note order by 1 limit 5"),
    ("", "execute optional (7)"),
    ("", "execute by_state ('new')"),
    ("", "execute by_prefix ('ab%')"),
    ("", "execute page (5, 10)"),
];

#[tokio::test]
async fn indexes_spare_the_table() {
    let world = World::new().await;
    let mut session = world.session().await;
    let mut total = 0;
    let mut counted = async |sql: &str| {
        let answer = run_block(&mut session, sql).await;
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
        let read = "select coalesce(sum(seq_tup_read + idx_tup_fetch), 0) from pg_stat_user_tables";
        let now: i64 = run_block(&mut session, read).await.lines().nth(1).unwrap().parse().unwrap();
        (answer, now - std::mem::replace(&mut total, now))
    };
    for sql in SETUP {
        counted(sql).await;
    }
    for (switch, sql) in CASES {
        let (answer, rows) = counted(sql).await;
        assert!(rows <= 100, "{sql} reads {rows} rows");
        if !switch.is_empty() {
            counted(&format!("set enable_{switch} = off")).await;
            let (plain, rows) = counted(sql).await;
            assert_eq!(answer, plain, "{sql}");
            assert!(rows >= 3000, "{sql} reads {rows} rows without {switch}");
            counted("reset all").await;
        }
    }
}

#[tokio::test]
async fn large_and_small_tenants_of_a_setting_get_their_own_plans() {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create table doc (id int primary key, tenant int, note text)",
        "insert into doc select g, case when g % 100 > 0 then 1 else g end, 'n' from generate_series(1, 2000) g",
        "create index on doc (tenant)",
        "analyze doc",
        "prepare notes as select max(note) from doc where tenant = current_setting('app.tenant')::int",
    ] {
        assert!(!run_block(&mut session, sql).await.contains("ERROR"), "{sql}");
    }
    let query =
        "explain select max(note) from doc where tenant = nullif(current_setting('app.tenant'), '')::int";
    for (tenant, scan) in [(1, "Seq Scan"), (100, "Index Only Scan"), (1, "Seq Scan")] {
        run_block(&mut session, &format!("set app.tenant = {tenant}")).await;
        for sql in [query, "explain execute notes"] {
            let plan = run_block(&mut session, sql).await;
            assert!(plan.contains(scan), "tenant {tenant}, {sql}: {plan}");
        }
    }
}

#[tokio::test]
async fn a_range_of_ctids_costs_its_own_rows() {
    let world = World::new().await;
    let mut session = world.session().await;
    let mut number = async |sql: &str| -> Option<i64> {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
        out.lines().nth(1)?.parse().ok()
    };
    let read = "select sum(seq_tup_read + idx_tup_fetch) from pg_stat_user_tables";
    for (columns, values, range, expected) in [
        ("(id int primary key)", "g * 1000", "between '(4,0)' and '(4,65535)'", 33),
        ("(id bigint primary key)", "g * -1000", "between '(3,1)' and '(4,0)'", 33),
        ("(a int, b int, primary key (a, b))", "g / 10, g % 10", "between '(20,0)' and '(23,65535)'", 20),
        ("(n int)", "g", "> '(1,0)'", 952),
        ("(id text primary key)", "g", ">= '(1,1)'", 0),
    ] {
        number(&format!(
            "create table t {columns}; insert into t select {values} from generate_series(1, 3000) g"
        ))
        .await;
        for mode in ["force_custom_plan", "force_generic_plan"] {
            number(&format!("set plan_cache_mode = {mode}; deallocate all")).await;
            let (before, bound) = range.split_once('\'').unwrap();
            let (bound, after) = bound.split_once('\'').unwrap();
            number(&format!("prepare part (tid) as select count(*) from t where ctid {before} $1 {after}"))
                .await;
            let first = number(read).await.unwrap();
            assert_eq!(number(&format!("execute part ('{bound}')")).await, Some(expected), "{columns}");
            assert_eq!(number(read).await.unwrap() - first, expected, "{columns}, {mode}");
        }
        number("drop table t").await;
    }
}
