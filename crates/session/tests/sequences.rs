//! Sequences: no value is given twice, whatever becomes of transactions, and of other nodes.

use std::collections::HashSet;

use futures::future::join_all;
use meridian_kv_api::{KvError, RetryReason};

use super::{World, run_block};
use meridian_session::Session;

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// The numbers that a query shows.
fn numbers(out: &str) -> impl Iterator<Item = i64> {
    out.lines().filter_map(|line| line.parse().ok())
}

async fn number(session: &mut Session, sql: &str) -> i64 {
    let out = run(session, sql).await;
    numbers(&out).next().unwrap_or_else(|| panic!("{sql}: {out}"))
}

/// Draws values in several ways, in transactions that end in several ways. What it was shown.
async fn draw(mut session: Session, seed: usize) -> Vec<i64> {
    let mut drawn = Vec::new();
    for step in 0..30 {
        let sql = match (seed * 7 + step * 5) % 6 {
            0 => "select nextval('s')",
            1 => "select nextval('s') from generate_series(1, 5)",
            2 => "insert into t (b) values (1), (2), (3) returning a",
            3 => "begin; insert into t (b) values (1) returning a; rollback",
            4 => "begin; select nextval('s'); insert into t (b) values (1) returning a; commit",
            _ => "insert into t (b) select g from generate_series(1, 20) g returning a",
        };
        drawn.extend(numbers(&run(&mut session, sql).await));
    }
    drawn
}

#[tokio::test]
async fn sessions_of_several_nodes_never_get_a_value_twice() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "create sequence s").await;
    run(&mut session, "create table t (a bigint primary key default nextval('s'), b int)").await;
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let node = world.another_node().await;
        for _ in 0..3 {
            sessions.push(node.session().await);
        }
    }
    let drawn = join_all(sessions.into_iter().enumerate().map(|(seed, session)| draw(session, seed))).await;
    let all: Vec<i64> = drawn.into_iter().flatten().collect();
    let distinct: HashSet<i64> = all.iter().copied().collect();
    assert_eq!(distinct.len(), all.len(), "a value was given twice");
    assert!(all.len() > 1_000 && all.iter().all(|value| *value > 0));
}

#[tokio::test]
async fn values_count_one_by_one_and_are_not_given_back() {
    let world = World::new().await;
    let mut a = world.session().await;
    run(&mut a, "create sequence s; create table t (a serial primary key, b int)").await;
    let mut b = world.another_node().await.session().await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 1);
    run(&mut a, "begin; select nextval('s'); rollback").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 3);
    let out = run(&mut b, "insert into t (b) select g from generate_series(1, 100) g returning a").await;
    assert!(numbers(&out).eq(1..=100), "{out}");
    assert_eq!(number(&mut a, "insert into t (b) values (1) returning a").await, 101);
}

#[tokio::test]
async fn a_block_that_is_run_again_draws_what_it_has_shown() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table t (a serial primary key, b int); create table u (a int primary key, b int)")
        .await;
    run(&mut a, "insert into u values (1, 1)").await;
    run(&mut a, "begin").await;
    assert_eq!(number(&mut a, "insert into t (b) values (1) returning a").await, 1);
    run(&mut a, "update u set b = b + 1").await;
    let id = a.attempt_id().expect("the block has begun");
    assert!(world.kv.wound(id));
    assert_eq!(number(&mut b, "insert into t (b) values (2) returning a").await, 2);
    assert_eq!(number(&mut a, "insert into t (b) values (3) returning a").await, 3);
    world.kv.fail_next_commit(KvError::Retry { reason: RetryReason::LocksLost });
    run(&mut a, "commit").await;
    let out = run(&mut a, "select a * 10 + b from t order by a").await;
    assert!(numbers(&out).eq([11, 22, 33]), "{out}");
    // A statement of its own, too.
    world.kv.fail_next_commit(KvError::Retry { reason: RetryReason::LocksLost });
    assert_eq!(number(&mut a, "insert into t (b) values (4) returning a").await, 4);
    assert_eq!(number(&mut a, "select lastval()").await, 4);
}

#[tokio::test]
async fn a_sequence_that_is_set_goes_on_from_there_on_all_nodes() {
    let world = World::new().await;
    let mut a = world.session().await;
    run(&mut a, "create sequence s").await;
    let mut b = world.another_node().await.session().await;
    for round in 1..4 {
        // Values are taken ahead here.
        for _ in 0..20 {
            assert!(number(&mut b, "select nextval('s')").await < round * 1_000);
        }
        assert_eq!(number(&mut a, &format!("select setval('s', {})", round * 1_000)).await, round * 1_000);
        assert_eq!(number(&mut b, "select nextval('s')").await, round * 1_000 + 1);
    }
    run(&mut a, "alter sequence s restart with 7").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 7);
    let mut c = world.another_node().await.session().await;
    assert_eq!(number(&mut c, "select nextval('s')").await, 8);
}

#[tokio::test]
async fn bit_reversed_sequences_scatter_their_counter() {
    let mut a = World::new().await.session().await;
    let sixteenths = "select nextval('s') >> 59 from generate_series(1, 4)";
    for kind in ["temporary", ""] {
        run(
            &mut a,
            &format!("create {kind} sequence s bit_reversed_positive no minvalue no maxvalue no cycle"),
        )
        .await;
        assert!(numbers(&run(&mut a, sixteenths).await).eq([8, 4, 12, 2]));
        assert_eq!(number(&mut a, "select currval('s') >> 59").await, 2);
        assert_eq!(number(&mut a, "select last_value from s").await, 4);
        run(&mut a, &format!("alter sequence s skip range 1 {} restart counter with 2", 1_i64 << 62)).await;
        assert!(numbers(&run(&mut a, sixteenths).await).eq([12, 10, 14, 9]));
        run(&mut a, "drop sequence s").await;
    }
    let identity =
        "generated by default as identity (bit_reversed_positive skip range 1 1000 start counter with 3)";
    let insert = "insert into t default values returning id >> 59";
    run(&mut a, &format!("create table t (id bigint {identity} primary key); create sequence plain")).await;
    assert_eq!(number(&mut a, insert).await, 12);
    run(&mut a, "alter table t alter id set no skip range; alter table t alter id restart counter with 5")
        .await;
    assert_eq!(number(&mut a, insert).await, 10);
    run(&mut a, "create table u (like t including identity)").await;
    assert_eq!(number(&mut a, "insert into u default values returning id >> 59").await, 12);
    for sql in [
        "create sequence s bit_reversed_positive cycle",
        "create sequence s bit_reversed_positive order",
        "create sequence s as int bit_reversed_positive",
        "create sequence s skip range 5 4",
        "create sequence s skip range 1 9223372036854775807",
        "create sequence s start counter with 0",
        "alter sequence plain skip range 1 2",
    ] {
        assert!(run_block(&mut a, sql).await.contains("ERROR 22023"), "{sql}");
    }
}

#[tokio::test]
async fn a_statement_that_gives_up_the_order_says_so() {
    let mut a = World::new().await.session().await;
    for (sql, told) in [
        ("create sequence s; create sequence o cache 5 order; create temp sequence own cache 5", None),
        ("alter sequence s cache 5", Some("s")),
        ("alter sequence s cache 6", None),
        ("alter sequence o no order", Some("o")),
        ("create sequence c cache 5", Some("c")),
        ("create table t (a int generated always as identity (cache 5), b int not null)", Some("t_a_seq")),
        ("create table u (like t including identity)", Some("u_a_seq")),
        ("alter table t alter a set cache 1", None),
        ("begin; alter table t alter a set cache 2; commit", Some("t_a_seq")),
        ("alter table t alter b add generated always as identity (cache 5)", Some("t_b_seq")),
        ("alter table t add c int generated always as identity (cache 5)", Some("t_c_seq")),
    ] {
        let out = run(&mut a, sql).await;
        let notices = out.lines().filter(|line| line.ends_with("values in order"));
        assert!(notices.filter_map(|line| line.split('"').nth(1)).eq(told), "{sql}: {out}");
    }
}

#[tokio::test]
async fn a_dump_is_told_how_to_set_what_it_omits() {
    let (mut a, mut restored) = (World::new().await.session().await, World::new().await.session().await);
    let plain =
        r#"create sequence p; create sequence "O"; create table t (id bigint generated always as identity)"#;
    run(&mut restored, plain).await;
    run(&mut a, plain).await;
    run(&mut a, r#"alter sequence "O" order; alter sequence t_id_seq bit_reversed_positive skip range 1 9"#)
        .await;
    assert!(!run(&mut a, "select from pg_default_acl").await.contains("WARNING"));
    let dump = "set application_name = pg_dump; select from pg_default_acl";
    let out = run(&mut a, dump).await;
    let omitted: Vec<_> =
        out.lines().filter_map(|line| line.strip_prefix("WARNING: the dump omits: ")).collect();
    assert_eq!(omitted.len(), 2, "{out}");
    run(&mut restored, &omitted.concat()).await;
    assert_eq!(run(&mut restored, dump).await, out);
}

#[tokio::test]
async fn lastval_needs_a_privilege_on_its_sequence() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create role reader").await;
    run(&mut s, "create sequence s").await;
    run(&mut s, "select nextval('s'); set role reader").await;
    assert!(run_block(&mut s, "select lastval()").await.contains("42501"));
    run(&mut s, "reset role").await;
    run(&mut s, "grant select on s to reader").await;
    run(&mut s, "set role reader").await;
    assert_eq!(number(&mut s, "select lastval()").await, 1);
}

#[tokio::test]
async fn an_open_snapshot_follows_a_sequence_that_is_altered() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "set cluster setting isolation.weakest = 'read committed'").await;
    run(&mut a, "create sequence s; create table t (a int primary key)").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 1);
    run(&mut a, "begin isolation level repeatable read; select * from t").await;
    run(&mut b, "alter sequence s increment 10").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 11);
    run(&mut a, "commit; begin isolation level repeatable read; select * from t").await;
    run(&mut b, "alter sequence s restart 100").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 100);
    for sql in [
        "select last_value from s",
        "select last_value from pg_sequences",
        "select pg_sequence_last_value('s')",
    ] {
        assert_eq!(number(&mut a, sql).await, 100, "{sql}");
    }
}

#[tokio::test]
async fn an_open_snapshot_follows_a_sequence_to_another_type() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "set cluster setting isolation.weakest = 'read committed'").await;
    run(&mut a, "create sequence s as smallint start 32767; create table t (a int primary key)").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 32767);
    run(&mut a, "begin isolation level repeatable read; select * from t").await;
    run(&mut b, "alter sequence s as int increment 10").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 32777);
    run(&mut a, "commit").await;
    // A transaction keeps its own change, however far the catalog moves on.
    run(&mut a, "begin; alter sequence s as bigint increment 100").await;
    run(&mut b, "create table u (a int primary key)").await;
    run(&mut b, "create table v (a int primary key)").await;
    assert_eq!(number(&mut a, "select nextval('s')").await, 32877);
}
