//! Partitioned tables that change while they are written.

use std::time::Duration;

use super::{World, run_block};
use meridian_session::Session;

/// Runs what must not fail.
async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// More rows than a change looks at before it becomes a job.
const ROWS: usize = 6_000;

/// A partitioned table `p` with rows up to 9999 in `p0`, and `n`, whose rows are above.
async fn world() -> (World, Session) {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create table p (a int primary key, b int not null) partition by range (a)").await;
    run(&mut s, "create table p0 partition of p for values from (0) to (10000)").await;
    run(&mut s, &format!("insert into p select g, g from generate_series(1, {ROWS}) g")).await;
    run(&mut s, "create table n (b int not null, a int not null)").await;
    run(
        &mut s,
        &format!("insert into n (a, b) select g, g from generate_series(10001, {}) g", 10_000 + ROWS),
    )
    .await;
    run(&mut s, "set cluster setting schema_changes.rest = '20ms'").await;
    (world, s)
}

#[tokio::test]
async fn a_table_is_written_until_it_is_a_partition_and_after() {
    let (world, mut s) = world().await;
    let mut w = world.session().await;
    let attach = async {
        tokio::time::sleep(Duration::from_millis(5)).await;
        run(&mut s, "alter table p attach partition n for values from (10000) to (maxvalue)").await;
        run(&mut s, "create index on p (b)").await;
    };
    let writes = async {
        let (mut written, mut changed) = (0, 0);
        for i in 0.. {
            // Slower than the change looks at rows, which would not catch up otherwise.
            tokio::time::sleep(Duration::from_millis(1)).await;
            run(&mut w, &format!("insert into n (a, b) values ({}, 0)", 20_000 + i)).await;
            changed += usize::from(
                run(&mut w, &format!("update p set b = 0 where a = {} and b <> 0", i + 1)).await
                    == "UPDATE 1\n",
            );
            written += 1;
            let indexes = run(&mut w, "select count(*) from pg_indexes where tablename in ('p', 'n', 'p0') and indexname like '%b_idx'").await;
            if indexes.contains("\n3\n") {
                break;
            }
        }
        (written, changed)
    };
    let ((), (written, changed)) = tokio::join!(attach, writes);
    assert!(written > 5, "{written} writes meanwhile");
    let zeros = format!("[count]\n{}\nSELECT 1\n", written + changed);
    assert_eq!(run(&mut s, "select count(*) from p where b = 0").await, zeros, "by the index");
    assert_eq!(run(&mut s, "select count(*) from p where b + 0 = 0").await, zeros, "by the rows");
    let out = run_block(&mut s, "insert into n (a, b) values (5, 5)").await;
    assert!(out.contains("23514") && out.contains("violates partition constraint"), "{out}");
    let out = run_block(&mut s, "insert into p (a, b) values (10001, 5)").await;
    assert!(out.contains("23505") && out.contains("n_pkey"), "{out}");
}

#[tokio::test]
async fn a_table_that_cannot_be_a_partition_stays_what_it_was() {
    for (row, bound, error) in [
        ("(7, 7)", "10000", "partition constraint of relation \"n\" is violated by some row"),
        ("(10001, 7)", "10000", "could not create unique index \"n_pkey\""),
    ] {
        let (_world, mut s) = world().await;
        run(&mut s, &format!("insert into n (a, b) values {row}")).await;
        let look = "select count(*) from pg_constraint where conrelid = 'n'::regclass union all select count(*) from pg_index where indrelid = 'n'::regclass";
        let before = run(&mut s, look).await;
        let out = run_block(
            &mut s,
            &format!("alter table p attach partition n for values from ({bound}) to (100000)"),
        )
        .await;
        assert!(out.contains(error), "{out}");
        assert_eq!(run(&mut s, look).await, before);
        run(&mut s, "insert into n (a, b) values (-1, 5)").await;
        run(&mut s, "delete from n where a < 10000 or b = 7").await;
        run(&mut s, "alter table p attach partition n for values from (10000) to (100000)").await;
        assert_eq!(run(&mut s, "select count(*) from p").await, format!("[count]\n{}\nSELECT 1\n", 2 * ROWS));
    }
}

#[tokio::test]
async fn an_index_that_fails_on_one_partition_is_on_none() {
    let (_world, mut s) = world().await;
    run(&mut s, "alter table p attach partition n for values from (10000) to (100000)").await;
    run(&mut s, "insert into p values (99999, 10001)").await;
    let look = "select indexname from pg_indexes where tablename in ('p', 'p0', 'n') order by 1";
    let before = run(&mut s, look).await;
    let out = run_block(&mut s, "create index on p ((1 / (b - 10001)))").await;
    assert!(out.contains("22012"), "{out}");
    assert_eq!(run(&mut s, look).await, before);
}

#[tokio::test]
async fn rows_find_their_partition_while_partitions_come_and_go() {
    let world = World::new().await;
    let (mut s, mut w) = (world.session().await, world.session().await);
    run(&mut s, "create table p (a int, b int) partition by list (a)").await;
    run(&mut s, "create table d partition of p default").await;
    let changes = async {
        for _ in 0..12 {
            let made = run_block(&mut s, "create table one partition of p for values in (1)").await;
            if made.contains("23514") {
                continue; // the default partition has such a row just now
            }
            assert_eq!(made, "CREATE TABLE\n");
            tokio::time::sleep(Duration::from_millis(3)).await;
            run(&mut s, "begin; alter table p detach partition one; delete from d where a = 1; drop table one; commit").await;
        }
    };
    let writes = async {
        for i in 0..60 {
            // Its own row is where it belongs, or the table that it was in has gone with it.
            run(&mut w, &format!("insert into p values (1, {i}), (2, {i})")).await;
            run(&mut w, "delete from p where a = 1").await;
        }
    };
    tokio::join!(changes, writes);
    let left = run(&mut s, "select a, tableoid::regclass, count(*) from p group by 1, 2").await;
    assert_eq!(left, "[a | tableoid | count]\n2 | d | 60\nSELECT 1\n");
}

#[tokio::test]
async fn writes_end_alike_whether_or_not_all_partitions_are_bound() {
    let mut script = vec![
        "begin; create table p (a int, b text default 'x', v int, unique (a, b)) partition by list (a)"
            .to_owned(),
    ];
    script.extend((1..40).map(|a| format!("create table p{a} partition of p for values in ({a})")));
    script.extend(
        [
            "create table p0 partition of p for values in (0, null) partition by list (b)",
            "create table x partition of p0 for values in ('x'); create table y partition of p0 default; commit",
            "insert into p (a, v) values (0, 0), (1, 1), (null, 2), (2.6, 3)",
            "insert into p values (0, 'z', 4), (1, 'x', 5) on conflict (a, b) do update set v = excluded.v",
            "insert into p values (99)",
            "update p set b = 'y' where a = 0 and b = 'x'",
            "update p set a = a + 4 where a = 3",
            "update p set v = q.v from p q where p.a = 7 and q.a = 1",
            "delete from p where a = 99",
            "prepare put as insert into p values ($1, $2, 6); execute put (8, 'x'); execute put (0, 'x')",
            "prepare up as update p set v = v + 10 where a = $1; execute up (8); execute up (0); execute up (null)",
            "create function of_a(int) returns setof p stable language sql as 'select * from p where a = $1'",
            "prepare two as select v from of_a(7) union all select v from p where a = $1; execute two (8)",
            "create function f() returns trigger language plpgsql as 'begin new.a := 20; return new; end'",
            "create trigger f before update or insert on p8 for each row execute function f()",
            "execute up (8)",
            "execute put (8, 'moved')",
            "select tableoid::regclass, * from p order by a, b",
        ]
        .map(str::to_owned),
    );
    let mut answers = [String::new(), String::new()];
    for (prunes, answers) in ["on", "off"].into_iter().zip(&mut answers) {
        let world = World::new().await;
        let mut s = world.session().await;
        run(&mut s, &format!("set enable_early_pruning = {prunes}")).await;
        for sql in &script {
            *answers += &run_block(&mut s, sql).await;
        }
    }
    assert_eq!(answers[0], answers[1]);
    assert!(
        answers[0].contains("p20 | 20 | x | 26") && answers[0].matches("ERROR").count() == 2,
        "{}",
        answers[0]
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_written_partition_is_analyzed() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create table p (a int, b int) partition by list (a); create table d partition of p default")
        .await;
    run(&mut s, "create table one partition of p for values in (1)").await;
    run(&mut s, "insert into p select g % 2, g from generate_series(1, 80) g").await;
    run(&mut s, "update p set b = 0 where a = 1; update p set b = 1 where a = 1").await;
    let analyzed = "select relname from pg_stat_user_tables where autoanalyze_count > 0";
    let is_done = async {
        while run(&mut s, analyzed).await.ends_with("SELECT 0\n") {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    world.factory.services().clone().keep_statistics(is_done).await;
    assert_eq!(run(&mut s, analyzed).await, "[relname]\none\nSELECT 1\n");
}
