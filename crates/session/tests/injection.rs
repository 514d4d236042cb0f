//! A conflict, a cancel and a schema change at each call of the store, on each route of the protocol.
//!
//! The oracle is the same script in query strings without a fault. Only a cancel may change its outcome.

mod store;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_datum::{SqlError, SqlState};
use parking_lot::Mutex;

use super::walks::run;
use super::{TextSink, World, error_text, run_block};
use meridian_session::{BindParams, Flow, ServerSettings, Session, SessionFactory};
use store::{Calls, Watched};

const SCHEMA: &str = "create table t (id int primary key, shelf int, stock int check (stock >= 0));
    create function sell(s int) returns int language plpgsql as $$
    begin update t set stock = stock - 1 where shelf = s; return s; end $$";
const ROWS: &str = "delete from t; insert into t select g, g % 2, 10 from generate_series(1, 4) g";
const STATE: &str = "select id, shelf, stock from t order by id";

/// Each is one transaction.
const SCRIPTS: &[&[&str]] = &[
    &["select stock from t where id = 1"],
    &["update t set stock = stock - 1 where id = 1"],
    &["update t set stock = stock - 1 where shelf = 1"],
    &["update t set stock = stock - 1 where shelf = 1 returning stock"],
    &["insert into t values (4, 0, 1), (5, 1, 1) on conflict (id) do update set stock = t.stock + 1"],
    &["select id from t where shelf = 1 for update"],
    &["select sell(1)"],
    &[
        "do $$ begin perform sell(0); begin update t set stock = -1; exception when others then null; end; end $$",
    ],
    &["copy t (id, shelf, stock) from stdin"],
    &["copy (delete from t where shelf = 0 returning id) to stdout"],
    &[
        "begin",
        "select sum(stock) from t",
        "delete from t where shelf = 0 returning id",
        "select sell(1)",
        "commit",
    ],
    &["begin", "copy t (id, shelf, stock) from stdin", "select count(*) from t", "commit"],
    &[
        "begin",
        "select sell(0)",
        "savepoint s",
        "update t set stock = -1 where id = 1",
        "rollback to s",
        "commit",
    ],
    &[
        "begin",
        "declare c cursor for select id from t",
        "delete from t where id > 1",
        "fetch all from c",
        "commit",
    ],
];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Route {
    Simple,
    /// A query string with a second statement.
    Several,
    Extended,
    /// An Execute for each row.
    Limited,
    /// A second Execute before the Sync.
    Pipelined,
    Prepared,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    Conflict,
    Cancel,
    SchemaChange,
}

/// A second statement, whose answer is left out.
const OTHER: &str = "select from t where id = 0";

async fn bind(session: &mut Session, sql: &str) -> Result<(), SqlError> {
    session.parse("", sql, &[]).await?;
    session.bind("", "", BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] }).await
}

async fn send_data(session: &mut Session, flow: Flow, sink: &mut TextSink) -> Result<(), SqlError> {
    if flow == Flow::CopyIn {
        sink.flushed = sink.out.len();
        session.copy_data(b"7\t1\t7\n8\t0", sink).await?;
        session.copy_data(b"\t8\n", sink).await?;
        session.copy_done(sink).await?;
    }
    Ok(())
}

async fn execute(
    session: &mut Session,
    route: Route,
    sql: &str,
    sink: &mut TextSink,
) -> Result<(), SqlError> {
    bind(session, sql).await?;
    let has_rows = session.describe_portal("")?.is_some();
    session.expect_sync(route == Route::Extended || (route == Route::Limited && !has_rows));
    let flow = session.execute("", u32::from(route == Route::Limited), sink).await?;
    send_data(session, flow, sink).await?;
    while sink.out.ends_with("SUSPENDED\n") {
        // The client asks for the next row only when it has this one.
        sink.flushed = sink.out.len();
        session.execute("", 1, sink).await?;
    }
    if route == Route::Pipelined {
        bind(session, OTHER).await?;
        session.expect_sync(true);
        session.execute("", 0, sink).await?;
    }
    Ok(())
}

async fn send(session: &mut Session, route: Route, sql: &str, sink: &mut TextSink) -> Result<(), SqlError> {
    let is_plannable = ["select", "insert", "update", "delete"].iter().any(|verb| sql.starts_with(verb));
    let text = match route {
        // A second statement would be another transaction.
        Route::Several | Route::Pipelined if sql == "commit" => sql.to_owned(),
        Route::Extended | Route::Limited | Route::Pipelined => {
            let executed = execute(session, route, sql, sink).await;
            return executed.and(session.sync(sink).await);
        }
        Route::Several => format!("{sql}; {OTHER}"),
        Route::Prepared if is_plannable => {
            session.close_statement("p");
            session.simple_query(&format!("prepare p as {sql}"), &mut TextSink::default()).await?;
            "execute p".to_owned()
        }
        Route::Simple | Route::Prepared => sql.to_owned(),
    };
    let flow = session.simple_query(&text, sink).await?;
    send_data(session, flow, sink).await
}

/// The rows, errors and counts of written rows that the client sees; `None` if it was cancelled and has rolled back.
async fn play(session: &mut Session, route: Route, script: &[&str]) -> Option<Vec<String>> {
    let mut sink = TextSink::default();
    for sql in script {
        match send(session, route, sql, &mut sink).await {
            Ok(()) => {}
            Err(error) if error.state == SqlState::QUERY_CANCELED => {
                run(session, "rollback").await;
                return None;
            }
            Err(error) => sink.out.push_str(&error_text(&error)),
        }
        sink.flushed = sink.out.len();
    }
    let mut lines = with_whole_counts(&sink.out);
    lines.retain(|line| !line.starts_with('[') && !line.starts_with("SELECT"));
    Some(lines)
}

/// The lines of answers as they are without a row limit. A tag counts only the last part, and each earlier one has one row.
fn with_whole_counts(answers: &str) -> Vec<String> {
    let (mut lines, mut earlier_rows) = (Vec::new(), 0);
    for line in answers.lines() {
        let is_tag =
            ["SELECT", "INSERT", "UPDATE", "DELETE", "FETCH"].iter().any(|verb| line.starts_with(verb));
        if line == "SUSPENDED" {
            earlier_rows += 1;
        } else if is_tag {
            let (verb, count) = line.rsplit_once(' ').unwrap();
            let count: u64 = count.parse().unwrap();
            lines.push(format!("{verb} {}", count + earlier_rows));
            earlier_rows = 0;
        } else {
            lines.push(line.to_owned());
        }
    }
    lines
}

/// A node whose sessions call the watched store.
pub(super) fn watched(world: &World) -> (World, Arc<Mutex<Calls>>) {
    let (kv, calls) = (world.kv.clone(), Arc::<Mutex<Calls>>::default());
    let store = Arc::new(Watched { kv: kv.clone(), calls: calls.clone() });
    let settings = ServerSettings::clone(&world.factory.services().server);
    let factory =
        SessionFactory::new(store, Arc::new(kv.clone()), world.factory.services().catalog.clone(), settings);
    (World { kv, factory }, calls)
}

/// Plays a script with the fault at each call in turn. Returns the wrong outcomes.
async fn inject(fault: Fault, route: Route, level: &str, script: &[&str]) -> Vec<String> {
    let (world, calls) = watched(&World::new().await);
    let (mut admin, mut client) = (world.session().await, world.session().await);
    run(&mut admin, SCHEMA).await;
    run(&mut admin, ROWS).await;
    run(&mut client, &format!("set default_transaction_isolation = '{level}'")).await;
    let untouched = (None, run(&mut admin, STATE).await);
    let expected = (play(&mut client, Route::Simple, script).await, run(&mut admin, STATE).await);
    let mut wrong = Vec::new();
    for at in 1.. {
        run(&mut admin, ROWS).await;
        let (kv, cancel, mut changer) = (world.kv.clone(), client.cancel_handle(), world.session().await);
        let change = async move { run(&mut changer, "create index by_stock on t (stock)").await }.shared();
        let has_changed = change.clone();
        let hook = move |id: Option<_>| {
            async move {
                match fault {
                    Fault::Conflict => drop(id.map(|id| kv.wound(id))),
                    Fault::Cancel => cancel.cancel(),
                    // The change may wait for the script. Either order must give the same outcome.
                    Fault::SchemaChange => {
                        drop(tokio::time::timeout(Duration::from_millis(40), tokio::spawn(change)).await)
                    }
                }
            }
            .boxed()
        };
        *calls.lock() = Calls { count: 0, hook: Some((at, Box::new(hook))) };
        let answers = play(&mut client, route, script).await;
        let is_injected = calls.lock().hook.take().is_none();
        if is_injected && fault == Fault::SchemaChange {
            has_changed.await;
            run(&mut admin, "select meridian.check_table('t')").await;
            run(&mut admin, "drop index by_stock").await;
        }
        let found = (answers, run_block(&mut client, STATE).await);
        if found != expected && (fault != Fault::Cancel || found != untouched) {
            wrong.push(format!(
                "{fault:?} at call {at}, {route:?}, {level}: {script:?}\n  {found:?}\n  {expected:?}"
            ));
        }
        if !is_injected {
            assert!(at > 1, "{script:?} does not call the store");
            break;
        }
    }
    wrong
}

async fn inject_everywhere(fault: Fault) {
    let mut wrong = Vec::new();
    for script in SCRIPTS {
        for level in ["serializable", "read committed"] {
            let routes = [
                Route::Simple,
                Route::Several,
                Route::Extended,
                Route::Limited,
                Route::Pipelined,
                Route::Prepared,
            ];
            wrong.extend(
                futures::future::join_all(routes.map(|route| inject(fault, route, level, script)))
                    .await
                    .concat(),
            );
        }
    }
    assert!(wrong.is_empty(), "{} outcomes are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[tokio::test]
async fn no_route_shows_a_conflict() {
    inject_everywhere(Fault::Conflict).await;
}

#[tokio::test]
async fn a_cancel_leaves_all_or_nothing() {
    inject_everywhere(Fault::Cancel).await;
}

#[tokio::test]
async fn no_route_shows_a_schema_change() {
    inject_everywhere(Fault::SchemaChange).await;
}
