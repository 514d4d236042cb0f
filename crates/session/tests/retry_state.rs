//! The session's state is the same with and without a hidden retry.

use meridian_kv_api::{KvError, RetryReason};
use meridian_session::{BindParams, Session};

use super::walks::run;
use super::{TextSink, World, run_block};

const SCHEMA: &str =
    "create table t (id serial primary key, n bigint); create sequence s; create sequence other;
    create function step(c refcursor) returns void language plpgsql
        as 'declare got int; begin fetch c into got; insert into t (n) values (got); end'";
const BEFORE: &str =
    "select nextval('s'), setseed(0.5); declare held cursor with hold for select generate_series(1, 9)";
const STATE: &str =
    "table t; select lastval(); select currval('s'), nextval('s'), nextval('t_id_seq'), random(); fetch held";

/// Each is the work of one transaction.
const WORKS: &[&[&str]] = &[
    &["insert into t (n) values (currval('s'))", "insert into t (n) values (nextval('s'))"],
    &["insert into t (n) values (lastval())", "select nextval('other')"],
    &["insert into t (n) select currval('s') + nextval('s')"],
    &["truncate t restart identity", "insert into t (n) values (1), (2)"],
    &["alter sequence s restart 50", "select setval('s', 70)", "insert into t (n) values (nextval('s'))"],
    &[
        "lock t",
        "select setval('s', 100)",
        "insert into t (n) select nextval('s') from generate_series(1, 2)",
        "select setval('s', 200)",
        "insert into t (n) select nextval('s') from generate_series(1, 2)",
    ],
    &["insert into t (n) values (nextval('other'))", "discard sequences", "select nextval('s')"],
    &["select step('held')", "select step('held')"],
    &["insert into t (n) select random() * 1000"],
];

/// Runs query strings, and returns the last answer and the state afterwards. With `loses`, the commit meets a conflict.
async fn outcome(strings: &[String], loses: bool) -> (String, String) {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    run(&mut session, BEFORE).await;
    let (last, earlier) = strings.split_last().unwrap();
    for sql in earlier {
        run(&mut session, sql).await;
    }
    let mut sink = TextSink::default();
    match session.attempt_id() {
        _ if !loses => {}
        Some(id) => assert!(world.kv.wound(id)),
        None => {
            let mut kv = Some(world.kv.clone());
            let conflict = || KvError::Retry { reason: RetryReason::LocksLost };
            let fail = move || kv.take().iter().for_each(|kv| kv.fail_next_commit(conflict()));
            sink.on_complete = Some(Box::new(fail));
        }
    }
    let answer = session.simple_query(last, &mut sink).await;
    (
        answer.map_or_else(|error| error.state.code().to_owned(), |_| sink.out),
        run_block(&mut session, STATE).await,
    )
}

fn block(work: &[&str]) -> Vec<String> {
    ["begin"].iter().chain(work).chain(&["commit"]).map(|sql| (*sql).to_owned()).collect()
}

fn routine(work: &[&str]) -> Vec<String> {
    let body: String = work.iter().map(|sql| format!("execute $x${sql}$x$;")).collect();
    vec![format!("do $$ begin {body} end $$")]
}

#[tokio::test]
async fn a_retry_leaves_no_trace_in_the_session() {
    for work in WORKS {
        for strings in [block(work), routine(work)] {
            let expected = outcome(&strings, false).await;
            assert!(!expected.1.contains("ERROR"), "{strings:?}: {expected:?}");
            assert_eq!(outcome(&strings, true).await, expected, "{strings:?}");
        }
    }
}

#[tokio::test]
async fn a_change_that_no_retry_takes_back_shows_the_conflict() {
    for command in ["prepare p as select 1", "close held"] {
        let work = routine(&["insert into t (n) values (1)", command]);
        assert_eq!(outcome(&work, true).await.0, "40001", "{command}");
        assert_eq!(outcome(&block(&[&work[0]]), true).await.0, "40001", "{command}");
    }
    assert_eq!(outcome(&block(&["select step('held')", "fetch held"]), true).await.0, "40001");
}

#[tokio::test]
async fn a_replay_skips_no_interrupted_statement_that_has_left_a_trace() {
    for (first, work, is_hidden) in [
        ("declare c cursor for select generate_series(1, 9)", "step('c')", false),
        ("select 1", "step('held')", false),
        ("select lo_open(lo_from_bytea(7, 'abc'), 262144)", "loread(0, 1)", false),
        ("select 1", "setval('s', 70)", false),
        ("select 1", "nextval('s')", true),
    ] {
        let world = World::new().await;
        let mut session = world.session().await;
        for sql in [SCHEMA, BEFORE, "begin", "insert into t (n) values (0)", first, "savepoint a"] {
            run(&mut session, sql).await;
        }
        let interrupted = format!("do $$ begin perform {work}; raise lock_not_available; end $$");
        assert!(run_block(&mut session, &interrupted).await.contains("ERROR 55P03"), "{work}");
        run(&mut session, "rollback to a").await;
        assert!(world.kv.wound(session.attempt_id().unwrap()));
        let out = run_block(&mut session, "commit").await;
        assert!(out.contains(if is_hidden { "COMMIT" } else { "ERROR 40001" }), "{work}: {out}");
    }
}

#[tokio::test]
async fn a_replay_that_sets_a_sequence_differently_draws_anew() {
    let world = World::new().await;
    let (mut session, mut rival) = (world.session().await, world.session().await);
    run(&mut session, &format!("{SCHEMA}; insert into t values (50, 0)")).await;
    run(&mut session, "begin; do $$ begin perform setval('t_id_seq', min(id)) from t; end $$").await;
    run(&mut session, "insert into t (n) values (1)").await;
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    run(&mut rival, "insert into t values (40, 0)").await;
    run(&mut session, "commit").await;
    let ids = run(&mut session, "select id, nextval('t_id_seq') from t where n = 1").await;
    assert!(ids.contains("41 | 42"), "{ids}");
}

#[tokio::test]
async fn the_transactions_of_one_query_string_differ_in_xmin() {
    let mut session = World::new().await.session().await;
    run(&mut session, &format!("{SCHEMA}; insert into t (n) values (0)")).await;
    let update = "update t set n = 0 returning xmin::text; commit";
    let out = run(&mut session, &format!("begin; {update}; begin; {update}")).await;
    let xmins: Vec<_> = out.lines().filter(|line| line.parse::<u32>().is_ok()).collect();
    assert!(xmins.len() == 2 && xmins[0] != xmins[1], "{out}");
}

#[tokio::test(start_paused = true)]
async fn a_statement_that_meets_a_newer_row_takes_all_of_its_effects_back() {
    let world = World::new().await;
    let (mut session, mut rival) = (world.session().await, world.session().await);
    let objects = "insert into t (n) values (0); create table queue (n bigint); create table log (n bigint);
        create function note() returns trigger language plpgsql as 'begin insert into log values (new.n); return null; end';
        create constraint trigger note after insert on queue initially deferred for each row execute function note()";
    run(&mut session, &format!("{SCHEMA}; {objects}; set app.runs = ''")).await;
    run(&mut rival, "begin; update t set n = 1").await;
    let work = "begin isolation level read committed;
        with q as (insert into queue select n from t returning set_config('app.runs', current_setting('app.runs') || 'x', false))
        update t set n = n + 1 from q where q.set_config <> ''; commit";
    let ends = async {
        // The store in memory does not list waiters.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        run(&mut rival, "commit").await;
    };
    tokio::join!(run(&mut session, work), ends);
    assert_eq!(
        run(&mut session, "select n, current_setting('app.runs') as runs from log").await,
        "[n | runs]\n1 | x\nSELECT 1\n"
    );
}

/// The client has read a row after its first write, and the rival changes that row. So no replay could succeed.
#[tokio::test(start_paused = true)]
async fn a_statement_that_has_written_runs_again_within_its_transaction() {
    let objects =
        "insert into t (n) values (0); create table log (n bigint); create table item (n bigint primary key);
        create function bump() returns void language plpgsql
            as 'begin insert into log values (1); update t set n = n + 1 where n >= 0; end';
        create function tally() returns trigger language plpgsql as 'begin perform bump(); return new; end';
        create trigger tally after insert on item for each row execute function tally()";
    let works = [
        "select bump()",
        "insert into item values (1)",
        "with first as (insert into log values (1) returning n) update t set n = t.n + first.n from first where t.n >= 0",
        "with kept as (insert into own values (1) returning n) insert into log select 0 * length(bump()::text) from kept",
    ];
    for (work, logged) in works.into_iter().zip([1, 1, 1, 2]) {
        let world = World::new().await;
        let (mut session, mut rival) = (world.session().await, world.session().await);
        run(&mut session, &format!("{SCHEMA}; {objects}")).await;
        run(&mut session, "create temp table own (n bigint primary key)").await;
        run(&mut rival, "begin; update t set n = 10").await;
        for sql in ["begin isolation level read committed", "insert into log values (0)", "select n from t"] {
            run(&mut session, sql).await;
        }
        let ends = async {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            run(&mut rival, "commit").await;
        };
        tokio::join!(run(&mut session, work), ends);
        run(&mut session, "commit").await;
        let state = run(&mut session, "select n, (select count(*) - 1 from log) from t").await;
        assert!(state.contains(&format!("11 | {logged}")), "{work}: {state}");
    }
}

#[tokio::test]
async fn an_execute_that_no_replay_repeats_shows_the_conflict() {
    let prepare = "prepare p (bigint) as insert into t (n) values ($1)";
    for argument in ["nextval('s')", "set_config('a.b', '1', false)::int", "pg_try_advisory_lock(1)::int"] {
        let work = block(&[prepare, &format!("execute p ({argument})")]);
        assert_eq!(outcome(&work, true).await.0, "40001", "{argument}");
    }
    assert_eq!(outcome(&block(&[prepare, "execute p (random())"]), true).await.0, "COMMIT\n");
    let other = "prepare p (bigint) as insert into t (n) values (-$1)";
    let work = block(&[prepare, &routine(&["execute p (1)"])[0], "deallocate p", other]);
    assert_eq!(outcome(&work, true).await.0, "40001");
    let handled = "do $$ begin execute 'execute p (1)'; exception when others then null; end $$";
    assert_eq!(outcome(&block(&[prepare, handled, "deallocate p"]), true).await.0, "40001");
}

#[tokio::test]
async fn a_replay_keeps_what_an_interrupted_statement_has_left() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    run(&mut session, "select nextval('s')").await;
    run(&mut session, "begin; savepoint a").await;
    let interrupted =
        "do $$ begin perform nextval('s'), pg_advisory_lock(7); raise lock_not_available; end $$";
    assert!(run_block(&mut session, interrupted).await.contains("55P03"));
    run(&mut session, "rollback to a").await;
    run(&mut session, "insert into t (n) values (currval('s'))").await;
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    run(&mut session, "commit").await;
    let left = run(&mut session, "select n, pg_advisory_unlock(7)::int from t").await;
    assert!(left.contains("2 | 1"), "{left}");
}

#[tokio::test]
async fn a_savepoint_closes_its_portals_after_a_replay() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    run(&mut session, "begin; insert into t (n) values (1); savepoint a").await;
    session.parse("", "select n from t", &[]).await.unwrap();
    let params = BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] };
    session.bind("p", "", params).await.unwrap();
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    run(&mut session, "update t set n = 2").await;
    run(&mut session, "rollback to a").await;
    assert!(session.describe_portal("p").is_err());
}

/// A block whose portals can log the rows that they compute. `note` fails for the row 3 if `app.fails` is set.
async fn logging_block(world: &World) -> Session {
    let mut session = world.session().await;
    let schema = "create table source as select generate_series(1, 9) as id; create table log (id int);
        create function note(i int) returns int language plpgsql as $$ begin
            insert into log values (i);
            if i = 3 and current_setting('app.fails', true) = 'on' then raise lock_not_available; end if;
            return i;
        end $$";
    run(&mut session, schema).await;
    run(&mut session, "begin").await;
    session
}

/// The subquery keeps the calls from being postponed, so a write lets an open portal make them all.
const NOTING: &str = "select (select note(id)) from source";

#[tokio::test]
async fn a_retry_closes_the_portals_that_the_protocol_has_closed() {
    let params = BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] };
    for (portal, closer) in [("c", "Close"), ("", "Close"), ("", "Bind"), ("", "Query")] {
        for loses in [false, true] {
            let world = World::new().await;
            let mut session = logging_block(&world).await;
            let mut sink = TextSink::default();
            session.parse("noting", NOTING, &[]).await.unwrap();
            session.bind(portal, "noting", params).await.unwrap();
            session.execute(portal, 1, &mut sink).await.unwrap();
            match closer {
                "Close" => session.close_portal(portal),
                "Bind" => session.bind("", "noting", params).await.unwrap(),
                _ => {}
            }
            session.sync(&mut sink).await.unwrap();
            run(&mut session, "insert into log values (0)").await;
            if loses {
                assert!(world.kv.wound(session.attempt_id().unwrap()));
            }
            session.simple_query("commit", &mut sink).await.unwrap();
            let log = run_block(&mut session, "select id from log order by id").await;
            assert!(log.starts_with("[id]\n0\n1\nSELECT 2"), "{closer} of {portal:?}, {loses}: {log}");
        }
    }
}

#[tokio::test]
async fn no_retry_revives_a_cursor_whose_fetch_was_interrupted() {
    let world = World::new().await;
    let mut session = logging_block(&world).await;
    run(&mut session, &format!("declare c cursor for {NOTING}")).await;
    for sql in ["fetch c", "savepoint s", "set local app.fails = 'on'"] {
        run(&mut session, sql).await;
    }
    assert!(run_block(&mut session, "fetch all c").await.contains("ERROR 55P03"));
    for sql in ["rollback to s", "insert into log values (0)"] {
        run(&mut session, sql).await;
    }
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    assert!(run_block(&mut session, "commit").await.contains("ERROR 40001"));
}

#[tokio::test]
async fn a_close_message_frees_the_name_of_a_routines_cursor() {
    let world = World::new().await;
    let mut session = logging_block(&world).await;
    let open = "do $$ declare c refcursor = 'c'; begin open c for table source; end $$";
    run(&mut session, open).await;
    session.close_portal("c");
    session.simple_query(open, &mut TextSink::default()).await.unwrap();
    assert!(world.kv.wound(session.attempt_id().unwrap()));
    session.simple_query("commit", &mut TextSink::default()).await.unwrap();
}
