//! COPY FROM STDIN: the condition of WHERE, odd lines, and the notices of its deferred triggers.

use meridian_session::Session;

use super::{World, run_block};

async fn copy(session: &mut Session, sql: &str, data: &str) -> String {
    run_block(session, &format!("{sql}\n\\copy\n{data}")).await
}

#[tokio::test]
async fn the_condition_of_a_copy_may_call_a_function_that_reads_earlier_rows() {
    let world = World::new().await;
    let mut session = world.session().await;
    run_block(&mut session, "create table t (a int)").await;
    let body = "select not exists (select from t where a = $1)";
    run_block(&mut session, &format!("create function is_new(int) returns bool language sql as '{body}'"))
        .await;
    let out = copy(&mut session, "copy t from stdin where is_new(a)", "1\n1\n3\n").await;
    assert!(out.contains("COPY 2"), "{out}");
}

#[tokio::test]
async fn the_condition_of_a_copy_may_not_read_a_stored_generated_column() {
    let world = World::new().await;
    let mut session = world.session().await;
    run_block(&mut session, "create table t (a int, g int generated always as (a * 2) stored)").await;
    let out = run_block(&mut session, "copy t from stdin where g > 0").await;
    assert!(out.contains("42P10"), "{out}");
    let out = copy(&mut session, "copy t from stdin where a > 1", "1\n2\n").await;
    assert!(out.contains("COPY 1"), "{out}");
}

#[tokio::test]
async fn copy_drops_a_last_backslash_and_refuses_data_without_columns() {
    let world = World::new().await;
    let mut session = world.session().await;
    run_block(&mut session, "create table t (a text); create table nothing_but_rows ()").await;
    copy(&mut session, "copy t from stdin", "ab\\\\\ncd\\").await;
    let out = run_block(&mut session, "select string_agg(a, ' ' order by a) || '.' from t").await;
    assert!(out.contains("ab\\ cd."), "{out}");
    let out = copy(&mut session, "copy nothing_but_rows from stdin", "\nabc\n").await;
    assert!(out.contains("22P04"), "{out}");
}

#[tokio::test]
async fn set_constraints_sends_the_notices_of_the_triggers_that_it_calls() {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create table t (a int)",
        "create function f() returns trigger language plpgsql as $$begin raise notice 'late'; return null; end$$",
        "create constraint trigger f after insert on t initially deferred for each row execute function f()",
        "begin",
    ] {
        run_block(&mut session, sql).await;
    }
    copy(&mut session, "copy t from stdin", "1\n").await;
    let out = run_block(&mut session, "set constraints all immediate").await;
    assert!(out.contains("NOTICE: late"), "{out}");
}
