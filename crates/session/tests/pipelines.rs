//! Guarantees between two Syncs, and settings that take effect within a statement.

use meridian_kv_api::Kv;
use meridian_session::{BindParams, Session, SessionParams};
use meridian_types::Duration;

use super::{TextSink, World, error_text, run_block};

const NO_PARAMS: BindParams<'static> =
    BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] };

async fn shop(world: &World) -> Session {
    let mut s = world.session().await;
    let tables = "create table a (id int primary key, n int); create table b (id int primary key, m int);
        insert into a values (1, 10); insert into b values (1, 20)";
    run_block(&mut s, tables).await;
    s
}

/// Bind and Execute of a statement, with more messages to follow.
async fn execute(s: &mut Session, name: &str, max_rows: u32) -> String {
    let mut sink = TextSink::default();
    s.expect_sync(false);
    let outcome = async {
        s.bind("", name, NO_PARAMS).await?;
        s.execute("", max_rows, &mut sink).await
    };
    match outcome.await {
        Ok(_) => sink.out,
        Err(e) => error_text(&e),
    }
}

async fn sync(s: &mut Session) {
    s.sync(&mut TextSink::default()).await.unwrap();
}

/// The answer of the last statement, or the first error.
async fn pipeline(s: &mut Session, statements: &[&str]) -> String {
    let mut out = String::new();
    for sql in statements {
        s.parse("", sql, &[]).await.unwrap();
        out = execute(s, "", 0).await;
        if out.starts_with("ERROR") {
            break;
        }
    }
    sync(s).await;
    out
}

async fn value(s: &mut Session, sql: &str) -> String {
    run_block(s, sql).await.lines().nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn a_prepared_statement_never_sends_other_columns_under_its_names() {
    for change in ["alter table a drop n, add k int default 3", "alter table a rename n to k"] {
        let world = World::new().await;
        let mut s = shop(&world).await;
        s.parse("all", "select * from a", &[]).await.unwrap();
        run_block(&mut s, change).await;
        assert!(execute(&mut s, "all", 0).await.starts_with("ERROR 0A000"), "{change}");
    }
}

#[tokio::test]
async fn a_statement_keeps_its_columns_until_the_sync_after_its_parse() {
    for (sql, change, answer) in [
        ("select * from a, b", "alter table a add m int default 3", "1 | 10 | 1 | 20\nSELECT 1\n"),
        ("select * from a where id = 1", "alter table a rename n to k", "1 | 10\nSELECT 1\n"),
        ("update a set n = 11 returning *, 5", "alter table a add k int", "1 | 11 | 5\nUPDATE 1\n"),
    ] {
        let world = World::new().await;
        let (mut s, mut other) = (shop(&world).await, world.session().await);
        s.parse("q", sql, &[]).await.unwrap();
        run_block(&mut other, change).await;
        assert_eq!(execute(&mut s, "q", 0).await, answer);
        sync(&mut s).await;
        assert!(execute(&mut s, "q", 0).await.starts_with("ERROR 0A000"), "{sql}");
    }
}

#[tokio::test]
async fn a_statement_that_stands_alone_commits_at_once() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    run_block(&mut s, "set app.tenant = 'first'").await;
    assert!(pipeline(&mut s, &["discard all", "select n / 0 from a"]).await.starts_with("ERROR 22012"));
    assert_eq!(value(&mut s, "select current_setting('app.tenant') = ''").await, "t");
    pipeline(&mut s, &["create index concurrently by_n on a (n)", "select n / 0 from a"]).await;
    assert_eq!(value(&mut s, "select to_regclass('by_n')").await, "by_n");
    // DISCARD TEMP is an ordinary statement.
    run_block(&mut s, "create temp table notes as select 7").await;
    pipeline(&mut s, &["discard temp", "select n / 0 from a"]).await;
    assert_eq!(value(&mut s, "table notes").await, "7");
}

#[tokio::test]
async fn a_pipeline_may_write_after_answers_that_no_replay_repeats() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    let write = "update a set n = n + 1";
    for reads in [
        &["select clock_timestamp()"][..],
        &["select clock_timestamp(), n from a"],
        &["select m from b", "select timeofday(), n from a", "select m from b"],
        &["select m from b", "select clock_timestamp()"],
        &["select clock_timestamp()", "select m from b"],
        &["explain analyze select * from a"],
    ] {
        assert_eq!(pipeline(&mut s, &[reads, &[write]].concat()).await, "UPDATE 1\n", "{reads:?}");
    }
    assert_eq!(value(&mut s, "select n from a").await, "16");
}

#[tokio::test]
async fn the_reads_of_a_pipeline_share_a_snapshot() {
    for level in ["serializable", "repeatable read"] {
        let world = World::new().await;
        let (mut s, mut other) = (shop(&world).await, world.session().await);
        run_block(&mut s, &format!("set default_transaction_isolation = '{level}'")).await;
        s.parse("a", "select n from a where id = 1", &[]).await.unwrap();
        s.parse("b", "select sum(m) from b", &[]).await.unwrap();
        assert_eq!(execute(&mut s, "a", 0).await, "10\nSELECT 1\n");
        run_block(&mut other, "update a set n = n - 5; update b set m = m + 5").await;
        assert_eq!(execute(&mut s, "b", 0).await, "20\nSELECT 1\n", "{level}");
        assert_eq!(execute(&mut s, "a", 0).await, "10\nSELECT 1\n", "{level}");
        sync(&mut s).await;
        assert_eq!(execute(&mut s, "b", 0).await, "25\nSELECT 1\n", "{level}");
    }
}

#[tokio::test]
async fn a_pipeline_loses_no_update_above_read_committed() {
    let (read, write) = ("select n from a where id = 1", "update a set n = 11 where id = 1");
    for (setting, read, rest) in [
        ("transparent_retries = off", read, &[write][..]),
        ("transparent_retries = on", "execute first", &[write][..]),
        ("transparent_retries = on", "execute by_id(1)", &[write][..]),
        ("transparent_retries = on", read, &["begin", write, "commit"][..]),
    ] {
        let world = World::new().await;
        let (mut s, mut other) = (shop(&world).await, world.session().await);
        run_block(&mut s, "prepare first as select n from a where id = 1").await;
        run_block(&mut s, "prepare by_id(int) as select n from a where id = $1").await;
        run_block(&mut s, &format!("set default_transaction_isolation = 'repeatable read'; set {setting}"))
            .await;
        s.parse("read", read, &[]).await.unwrap();
        assert_eq!(execute(&mut s, "read", 0).await, "10\nSELECT 1\n");
        run_block(&mut other, "update a set n = n + 5").await;
        assert!(pipeline(&mut s, rest).await.starts_with("ERROR 40001"), "{setting}, {read}");
        assert_eq!(value(&mut s, "select n from a").await, "15");
        // Without a rival, the same pipeline commits.
        pipeline(&mut s, &[&[read][..], rest].concat()).await;
        assert_eq!(value(&mut s, "select n from a").await, "11", "{setting}, {read}");
    }
}

#[tokio::test]
async fn a_pipeline_without_a_journal_validates_its_reads() {
    let (read, write) = ("select n from a where id = 1", "update b set m = m + 1");
    let in_routine = "do $$ begin update b set m = m + 1; end $$";
    for level in ["serializable", "repeatable read"] {
        for rest in [&[write][..], &["begin", write, "commit"], &[in_routine]] {
            let world = World::new().await;
            let (mut s, mut other) = (shop(&world).await, world.session().await);
            run_block(&mut s, &format!("set default_transaction_isolation = '{level}'")).await;
            run_block(&mut s, "set transparent_retry_limit = '1kB'").await;
            s.parse("read", read, &[]).await.unwrap();
            for (rival, m) in [("update a set n = n + 5", "20"), ("select 1", "21")] {
                for _ in 0..100 {
                    assert!(execute(&mut s, "read", 0).await.ends_with("SELECT 1\n"));
                }
                run_block(&mut other, rival).await;
                pipeline(&mut s, rest).await;
                run_block(&mut s, "rollback").await;
                assert_eq!(value(&mut s, "select m from b").await, m, "{level}, {rest:?}, {rival}");
            }
        }
    }
}

/// The store in memory commits too fast to miss an activation, so the test measures how far ahead that lies.
#[tokio::test]
async fn a_pipeline_without_a_journal_leaves_its_schema_change_time_to_commit() {
    let read = "select n from a where id = 1";
    for first in [read, "update b set m = m + 1"] {
        for change in ["create index on a (n)", "alter table a add k int"] {
            let world = World::new().await;
            let mut s = shop(&world).await;
            run_block(&mut s, "set transparent_retry_limit = '1kB'").await;
            for sql in [&[first][..], &[read; 60], &[change]].concat() {
                s.parse("", sql, &[]).await.unwrap();
                let out = execute(&mut s, "", 0).await;
                assert!(!out.contains("ERROR"), "{sql}: {out}");
            }
            let before = world.kv.now().unwrap().latest();
            sync(&mut s).await;
            let lead = world.kv.now().unwrap().latest().since(before);
            // A first attempt that counts on a retry gets 150 ms at most.
            assert!(lead >= Duration::from_millis(400), "{first}, {change}: {lead:?}");
        }
    }
}

#[tokio::test]
async fn a_pipeline_writes_after_outdated_reads_at_read_committed() {
    for read in ["select nextval('ids'), n from a", "select set_config('app.n', n::text, true) from a"] {
        let world = World::new().await;
        let (mut s, mut other) = (shop(&world).await, world.session().await);
        run_block(&mut s, "create sequence ids").await;
        run_block(&mut s, "set default_transaction_isolation = 'read committed'").await;
        s.parse("read", read, &[]).await.unwrap();
        assert!(execute(&mut s, "read", 0).await.ends_with("10\nSELECT 1\n"), "{read}");
        run_block(&mut other, "update a set n = n + 5").await;
        assert_eq!(pipeline(&mut s, &["update b set m = 0"]).await, "UPDATE 1\n", "{read}");
    }
}

#[tokio::test]
async fn sync_closes_portals_and_ignores_a_cancel_request_before_it() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    s.parse("q", "insert into a values (2, 0)", &[]).await.unwrap();
    s.bind("p", "q", NO_PARAMS).await.unwrap();
    sync(&mut s).await;
    assert_eq!(s.describe_portal("p").unwrap_err().state.code(), "34000");
    assert_eq!(execute(&mut s, "q", 0).await, "INSERT 0 1\n");
    s.cancel_handle().cancel();
    sync(&mut s).await;
    assert_eq!(value(&mut s, "select count(*) from a").await, "2");
}

#[tokio::test]
async fn execute_heeds_a_row_limit() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "prepare three as select generate_series(1, 3)").await;
    s.parse("", "execute three", &[]).await.unwrap();
    let first = execute(&mut s, "", 2).await;
    assert!(first.starts_with("1\n2\n") && !first.contains('3'), "{first}");
    let mut sink = TextSink::default();
    s.execute("", 2, &mut sink).await.unwrap();
    assert_eq!(sink.out, "3\nSELECT 1\n");
}

#[tokio::test]
async fn a_copy_that_awaits_data_is_active() {
    let world = World::new().await;
    let (mut s, mut other) = (shop(&world).await, world.session().await);
    run_block(&mut s, "copy a from stdin").await;
    assert_eq!(
        value(&mut other, "select state from pg_stat_activity where query like 'copy%'").await,
        "active"
    );
}

#[tokio::test]
async fn a_routine_sets_its_own_lock_timeout() {
    let world = World::new().await;
    let (mut s, mut holder) = (shop(&world).await, world.session().await);
    let routine = "create function touch() returns void language sql set lock_timeout = 20
        as 'update a set n = 0 where id = 1'";
    run_block(&mut s, routine).await;
    run_block(&mut s, "set statement_timeout = '20s'").await;
    run_block(&mut holder, "begin; update a set n = 1 where id = 1").await;
    assert!(run_block(&mut s, "select touch()").await.contains("ERROR 55P03"));
}

#[tokio::test]
async fn options_are_checked_and_yield_to_the_packets_own_parameters() {
    let world = World::new().await;
    let open = async |options: &str| {
        let settings = vec![("application_name".into(), "own".into()), ("options".into(), options.into())];
        let (user, database) = ("root".into(), "defaultdb".into());
        world.factory.open(SessionParams { user, database, settings, ..Default::default() }).await
    };
    let mut s = open("-c application_name=other").await.unwrap();
    assert_eq!(value(&mut s, "show application_name").await, "own");
    for (options, state) in [("search_path=app", "42601"), ("-c search_path", "42601"), ("-e", "0A000")] {
        assert_eq!(open(options).await.err().unwrap().state.code(), state, "{options}");
    }
}

#[tokio::test]
async fn fetch_and_execute_have_the_columns_of_what_bears_their_name_at_bind() {
    for (first, sql, second) in [
        ("declare k cursor for select 1", "fetch k", "close k; declare k cursor for select 'x', 2"),
        ("select 1", "fetch k", "declare k cursor for select 'x', 2"),
        ("prepare k as select 1", "execute k", "deallocate k; prepare k as select 'x', 2"),
    ] {
        let world = World::new().await;
        let mut s = world.session().await;
        run_block(&mut s, "begin").await;
        run_block(&mut s, first).await;
        s.parse("next", sql, &[]).await.unwrap();
        run_block(&mut s, second).await;
        assert!(execute(&mut s, "next", 0).await.starts_with("x | 2\n"), "{second}");
        assert_eq!(s.describe_portal("").unwrap().unwrap().fields.len(), 2, "{second}");
    }
}

#[tokio::test]
async fn a_bound_fetch_refuses_a_later_cursor_with_other_columns() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "begin; declare k cursor for select 'x'").await;
    s.parse("next", "fetch k", &[]).await.unwrap();
    s.bind("bound", "next", NO_PARAMS).await.unwrap();
    run_block(&mut s, "close k; declare k cursor for select 1").await;
    let error = s.execute("bound", 0, &mut TextSink::default()).await.unwrap_err();
    assert_eq!(error.state.code(), "0A000");
}

#[tokio::test]
async fn fetch_does_not_pass_over_a_bound_write() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    run_block(&mut s, "begin").await;
    s.parse("write", "insert into a values (2, 20) returning id", &[]).await.unwrap();
    s.bind("bound", "write", NO_PARAMS).await.unwrap();
    assert!(run_block(&mut s, "fetch bound").await.contains("0A000"));
}

#[tokio::test]
async fn modes_hold_for_the_rest_of_a_pipeline() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    let write = "insert into a values (2, 20)";
    assert!(pipeline(&mut s, &["set transaction read only", write]).await.starts_with("ERROR 25006"));
    run_block(&mut s, "create table c (id int primary key references a deferrable)").await;
    let child_first = ["set constraints all deferred", "insert into c values (2)", write];
    assert_eq!(pipeline(&mut s, &child_first).await, "INSERT 0 1\n");
}

#[tokio::test]
async fn sql_does_not_close_the_unnamed_statement() {
    for reset in ["deallocate all", "discard all"] {
        let world = World::new().await;
        let mut s = world.session().await;
        s.parse("", "select 1", &[]).await.unwrap();
        s.parse("reset", reset, &[]).await.unwrap();
        execute(&mut s, "reset", 0).await;
        sync(&mut s).await;
        assert_eq!(execute(&mut s, "", 0).await, "1\nSELECT 1\n", "{reset}");
    }
}

#[tokio::test]
async fn a_custom_setting_may_have_the_letters_of_any_identifier() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "set app.état = 7").await;
    assert_eq!(value(&mut s, "show app.état").await, "7");
}

#[tokio::test]
async fn a_failed_commit_undoes_a_final_discard_temp() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    run_block(&mut s, "create table c (id int references a initially deferred)").await;
    run_block(&mut s, "create temp table kept as select 7").await;
    let mut sink = TextSink::default();
    for (sql, is_last) in [("insert into c values (9)", false), ("discard temp", true)] {
        s.parse("", sql, &[]).await.unwrap();
        s.bind("", "", NO_PARAMS).await.unwrap();
        s.expect_sync(is_last);
        s.execute("", 0, &mut sink).await.unwrap();
    }
    assert_eq!(s.sync(&mut sink).await.unwrap_err().state.code(), "23503");
    assert_eq!(value(&mut s, "table kept").await, "7");
}

#[tokio::test]
async fn a_bound_value_is_input_of_the_domain_that_types_it() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "create domain code as varchar(2); create domain days as interval day").await;
    run_block(&mut s, "create table stay (length days)").await;
    let params = BindParams { parameters: &[Some(&b"300"[..])], ..NO_PARAMS };
    s.parse("", "insert into stay values ($1)", &[]).await.unwrap();
    s.bind("", "", params).await.unwrap();
    s.execute("", 0, &mut TextSink::default()).await.unwrap();
    sync(&mut s).await;
    assert_eq!(value(&mut s, "table stay").await, "300 days");

    let params = BindParams { parameters: &[Some(&b"abc"[..])], ..NO_PARAMS };
    s.parse("", "select $1::code", &[]).await.unwrap();
    assert_eq!(s.bind("", "", params).await.unwrap_err().state.code(), "22001");
}

#[tokio::test]
async fn a_bound_portal_never_turns_to_a_namesake() {
    let world = World::new().await;
    let mut s = shop(&world).await;
    run_block(&mut s, "create schema other; create table other.a (id int primary key, n int)").await;
    for (sql, answer) in [
        ("select n from a", "ERROR 0A000"),
        ("insert into a values (2, 0)", "ERROR 0A000"),
        ("select m from b", "20\nSELECT 1"),
    ] {
        run_block(&mut s, "begin").await;
        s.parse("", sql, &[]).await.unwrap();
        s.bind("p", "", NO_PARAMS).await.unwrap();
        run_block(&mut s, "set local search_path = other, public").await;
        let mut sink = TextSink::default();
        let outcome = s.execute("p", 0, &mut sink).await;
        let out = outcome.map_or_else(|e| error_text(&e), |_| sink.out);
        assert!(out.starts_with(answer), "{sql}: {out}");
        sync(&mut s).await;
        run_block(&mut s, "rollback").await;
    }
}

#[tokio::test]
async fn the_level_is_serializable_only_where_the_session_has_chosen_it() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "set default_transaction_isolation = 'read committed'").await;
    run_block(&mut s, "begin isolation level repeatable read read only").await;
    let all = run_block(&mut s, "show all").await;
    for line in ["\ntransaction_isolation | repeatable read", "\ntransaction_read_only | on"] {
        assert!(all.contains(line), "{line}");
    }
    run_block(&mut s, "rollback").await;
    run_block(&mut s, "begin isolation level repeatable read").await;
    run_block(&mut s, "set transaction_isolation to default").await;
    assert_eq!(value(&mut s, "show transaction_isolation").await, "read committed");
}
