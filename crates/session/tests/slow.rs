//! The log of slow statements, and what conflicts say of themselves.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use meridian_session::{BindParams, SLOW, Session, SessionParams};
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::{TextSink, World, run_block};

#[derive(Default, Debug)]
struct Line(BTreeMap<&'static str, String>);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}

#[derive(Clone, Default)]
pub(super) struct Log(Arc<Mutex<Vec<Line>>>);

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().target() == SLOW {
            let mut line = Line::default();
            event.record(&mut line);
            self.0.lock().push(line);
        }
    }
}

impl Log {
    /// Some fields of the lines since the last call.
    pub(super) fn take(&self, fields: &[&str]) -> Vec<String> {
        let line = |line: Line| {
            fields.iter().map(|f| line.0.get(f).map_or("-", |v| v)).collect::<Vec<_>>().join("|")
        };
        self.0.lock().drain(..).map(line).collect()
    }
}

async fn process(world: &World, pid: i32) -> Session {
    let (user, database) = ("root".into(), "defaultdb".into());
    world
        .factory
        .open(SessionParams { user, database, backend_pid: pid, ..Default::default() })
        .await
        .unwrap()
}

/// Has `old` take row 1 from `young`, and commit.
async fn wound(old: &mut Session, young: &mut Session) {
    run_block(old, "begin; update t set b = 'old' where a = 2").await;
    run_block(young, "begin; update t set b = 'young' where a = 1").await;
    run_block(old, "update t set b = 'old' where a = 1").await;
}

#[tokio::test]
async fn slow_statements_are_written_with_their_reason_and_without_values() {
    let log = Log::default();
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(log.clone()));
    let world = World::new().await;
    let mut root = process(&world, 1).await;
    run_block(&mut root, "create table t (a int primary key, b text); insert into t values (1), (2)").await;
    run_block(&mut root, "set log_min_duration_statement = '1h'").await;
    run_block(&mut root, "set log_min_duration_statement = 0").await;
    assert_eq!(log.take(&["statement"]), [""; 0]);

    run_block(&mut root, "create user ann password 'secret' -- secret").await;
    run_block(&mut root, "select 1 / 0, $$secret$$, E'secret'").await;
    run_block(&mut root, "copy t from stdin\n\\copy\n3\tsecret\n").await;
    // The messages of one statement make one line.
    let mut sink = TextSink::default();
    root.parse("", "insert into t values (4, 'secret')", &[]).await.unwrap();
    root.bind("", "", BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] })
        .await
        .unwrap();
    root.execute("", 0, &mut sink).await.unwrap();
    root.sync(&mut sink).await.unwrap();
    let lines = [
        "create user ann password _|00000",
        "select _ / _, _, _|22012",
        "copy t from stdin|00000",
        "insert into t values (_, _)|00000",
    ];
    assert_eq!(log.take(&["statement", "state"]), lines);

    let mut other = process(&world, 2).await;
    wound(&mut other, &mut root).await;
    run_block(&mut other, "commit").await;
    log.take(&[]);
    assert_eq!(run_block(&mut root, "commit").await, "COMMIT\n");
    let line = log.take(&["statement", "retries", "conflict"]).concat();
    assert!(
        line.starts_with("commit|1|The transaction yielded")
            && line.ends_with("needed a key of table \"t\"."),
        "{line}"
    );

    run_block(&mut root, "reset log_min_duration_statement").await;
    run_block(&mut root, "set cluster setting log.slow_after = '1ms'").await;
    log.take(&[]);
    run_block(&mut other, "select pg_sleep(0.01)").await;
    let line = log.take(&["statement", "pid", "run_ms"]).concat();
    let ran: f64 = line.strip_prefix("select pg_sleep(_)|2|").unwrap().parse().unwrap();
    assert!(
        Duration::from_secs_f64(ran / 1e3) >= Duration::from_millis(9),
        "the sleep is a part of running: {line}"
    );

    let refused = run_block(&mut root, "set role ann; set log_min_duration_statement = -1").await;
    assert!(refused.contains("ERROR 42501"), "{refused}");
}

#[tokio::test]
async fn a_wounded_transaction_is_told_by_which_one_and_over_which_key() {
    let world = World::new().await;
    let (mut old, mut young) = (process(&world, 11).await, process(&world, 12).await);
    run_block(&mut old, "create table t (a int primary key, b text); insert into t values (1), (2)").await;
    run_block(&mut young, "set transparent_retries = off").await;
    for (policy, key) in
        [("", "/1/1 of table \"t\"."), ("create policy p on t using (true)", "needed a key of table \"t\".")]
    {
        run_block(&mut old, policy).await;
        wound(&mut old, &mut young).await;
        let refused = young.simple_query("commit", &mut TextSink::default()).await.unwrap_err();
        let detail = refused.detail.as_deref().unwrap();
        let name = meridian_kv_api::txn_name(old.attempt_id().unwrap());
        let by = format!("Transaction {name} of process 11 at node 1 needed");
        assert!(detail.contains(&by) && detail.ends_with(key), "{detail}");
        run_block(&mut old, "commit").await;
    }
}
