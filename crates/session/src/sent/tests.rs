//! Visits on the store in memory. The tests play the sender, and lose its messages.

use meridian_kv_api::{Kv, KvError};
use meridian_services::peers::message::{Answer, Bound, Call, Column, Ending, Errand, Parameter, Verdict};
use meridian_services::planted::{Bug, PLANTED};
use meridian_types::{Duration, Key, NodeId, Timestamp};

use super::answers;
use super::answers::{KEEP, Shelf};
use super::send::Request;
use super::visit::{VisitHost, serve};
use crate::session::Session;
use crate::tests::{TextSink, World};

const INCREMENT: &str = "UPDATE t SET n = n + 1 RETURNING n";
const BOUND: Duration = Duration::from_secs(60);

fn home() -> Shelf {
    Shelf::Home { database: 1, region: "far".to_owned() }
}

struct Sender {
    world: World,
    session: Session,
    requests: u64,
}

/// A request that has left its sender.
struct Sent {
    key: Key,
    at: Timestamp,
    errand: Errand,
}

impl Sender {
    async fn new(bug: Option<Bug>) -> Sender {
        PLANTED.set(bug);
        let world = World::new().await;
        let mut sender = Sender { session: world.session().await, world, requests: 0 };
        sender.run("CREATE TABLE t (id serial PRIMARY KEY, n int)").await;
        sender.run("INSERT INTO t (n) VALUES (0)").await;
        sender
    }

    async fn run(&mut self, sql: &str) -> String {
        let mut sink = TextSink::default();
        self.session.simple_query(sql, &mut sink).await.unwrap();
        sink.out
    }

    async fn is_incremented(&mut self) -> bool {
        self.run("SELECT n FROM t WHERE id = 1").await != "[n]\n0\nSELECT 1\n"
    }

    fn request(&self, sql: &str) -> Request {
        Request {
            node: NodeId::new(1),
            shelf: home(),
            catalog_version: self.session.snapshot().version(),
            kind: 0,
            text: sql.into(),
            portal: None,
            may_write: true,
            is_block: false,
            plans: Vec::new(),
            sequences: None,
        }
    }

    fn send(&mut self, sql: &str) -> Sent {
        let request = self.request(sql);
        self.requests += 1;
        let at = self.world.kv.now().unwrap().earliest();
        let key = home().key(at, request.node, self.requests);
        Sent { key, at, errand: request.errand(&self.session.client) }
    }

    /// Lets the request arrive, and returns the visit's output and its ending.
    async fn deliver(&mut self, sent: &Sent) -> (String, Ending) {
        let host =
            VisitHost { new_sink: || Box::new(TextSink::default()), spawn: |task| drop(tokio::spawn(task)) };
        let (mut errand, mut output) = (Some(sent.errand.clone()), Vec::new());
        loop {
            let (key, max_ts) = (sent.key.clone().into_bytes(), (sent.at + BOUND).as_nanos());
            let call = Call { key, max_ts, errand: errand.take(), ..Call::default() };
            let reply = serve(&self.world.factory, host, call).await;
            output.extend_from_slice(&reply.output);
            if let Some(ending) = reply.ending {
                return (String::from_utf8(output).unwrap(), ending);
            }
        }
    }

    async fn visit(&mut self, sql: &str) -> (String, Ending) {
        let sent = self.send(sql);
        self.deliver(&sent).await
    }

    async fn settle(&mut self, sent: &Sent) -> Result<Option<Answer>, KvError> {
        answers::settle(&self.world.kv, &sent.key, sent.at, sent.at + BOUND).await
    }

    async fn sweep_after(&mut self, time: Duration) {
        self.world.kv.advance(time);
        let now = self.world.kv.now().unwrap().earliest();
        answers::sweep(&self.world.kv, home().old_keys(now), now).await.unwrap();
    }
}

#[tokio::test]
async fn a_lost_answer_is_found_under_its_key_with_the_changed_state() {
    let mut sender = Sender::new(None).await;
    let sent = sender.send("INSERT INTO t (n) VALUES (7) RETURNING id, set_config('app.x', 'y', false)");
    let (output, ending) = sender.deliver(&sent).await;
    assert_eq!(output, "[id | set_config]\n2 | y\nINSERT 0 1\n");
    let state = ending.state.clone().unwrap();
    assert_eq!((&*state.settings["app.x"], state.current_values.values().next()), ("y", Some(&2)));

    // A sweep spares the key while the sender may still ask for it.
    sender.sweep_after(KEEP).await;
    let answer = sender.settle(&sent).await.unwrap().unwrap();
    assert_eq!(answer.output.as_deref(), Some(output.as_bytes()));
    assert_eq!(answer.ending.unwrap().state, ending.state);
}

#[tokio::test]
async fn a_visit_that_arrives_after_its_sender_has_given_up_does_not_commit() {
    for bug in [None, Some(Bug::SenderOnlyReads)] {
        let mut sender = Sender::new(bug).await;
        let sent = sender.send(INCREMENT);
        assert_eq!(sender.settle(&sent).await, Ok(None));
        sender.deliver(&sent).await;
        assert_eq!(sender.is_incremented().await, bug.is_some(), "{bug:?}");
    }
}

#[tokio::test]
async fn a_visit_that_arrives_after_the_sweep_does_not_commit() {
    for bug in [None, Some(Bug::VisitHasNoBound)] {
        let mut sender = Sender::new(bug).await;
        let sent = sender.send(INCREMENT);
        assert_eq!(sender.settle(&sent).await, Ok(None));
        sender.sweep_after(KEEP + BOUND + BOUND).await;
        sender.deliver(&sent).await;
        assert_eq!(sender.is_incremented().await, bug.is_some(), "{bug:?}");
    }
}

#[tokio::test]
async fn a_sender_that_asks_after_the_sweep_does_not_run_its_statement_again() {
    for (bug, expected) in [(None, Err(KvError::Ambiguous)), (Some(Bug::SweptKeyIsTrusted), Ok(None))] {
        let mut sender = Sender::new(bug).await;
        let sent = sender.send(INCREMENT);
        sender.deliver(&sent).await;
        assert!(sender.is_incremented().await);
        sender.sweep_after(KEEP + BOUND + BOUND).await;
        assert_eq!(sender.settle(&sent).await, expected, "{bug:?}");
    }
}

#[tokio::test]
async fn a_visit_declines_without_an_effect_where_it_needs_the_session() {
    let mut sender = Sender::new(None).await;
    for action in [
        "PERFORM pg_advisory_xact_lock(1)",
        "PERFORM setval('t_id_seq', 1)",
        "PERFORM count(*) FROM pg_prepared_statements",
        "CREATE TEMPORARY TABLE mine (a int)",
        "LISTEN news",
        "EXECUTE 'EXECUTE prepared_at_home'",
        "PERFORM setseed(0.25)",
        "PERFORM setseed(0.25), 1 / (n - 1) FROM t",
        "COMMIT",
        "BEGIN PERFORM pg_advisory_lock(1); EXCEPTION WHEN OTHERS THEN NULL; END",
    ] {
        let (output, ending) = sender.visit(&format!("DO $$BEGIN UPDATE t SET n = 1; {action}; END$$")).await;
        assert_eq!((&*output, ending.verdict()), ("", Verdict::NeedsSession), "{action}");
        assert!(!sender.is_incremented().await, "{action}");
    }
}

#[tokio::test]
async fn a_visit_draws_the_cached_values_of_its_sender() {
    let mut sender = Sender::new(None).await;
    sender.run("CREATE SEQUENCE cached CACHE 500").await;
    let catalog = sender.session.snapshot();
    let all: Vec<_> = catalog.objects().map(|object| object.id()).collect();
    sender.session.client.sequences.draw_ahead(&catalog, &all).await;
    for (count, expected) in [(2, ("[max]\n2\nSELECT 1\n", Verdict::Ran)), (99, ("", Verdict::NeedsSession))]
    {
        let mut sent =
            sender.send(&format!("SELECT max(nextval('cached')) FROM generate_series(1, {count})"));
        sent.errand.draws_only_spare = true;
        let (output, ending) = sender.deliver(&sent).await;
        assert_eq!((&*output, ending.verdict()), expected);
    }
}

#[tokio::test]
async fn a_visit_has_the_rights_and_the_catalog_of_its_sender() {
    let mut sender = Sender::new(None).await;
    let outdated = sender.send(INCREMENT);
    sender.run("CREATE ROLE reader").await;
    assert_eq!(sender.deliver(&outdated).await.1.verdict(), Verdict::Declined);
    sender.run("SET ROLE reader").await;
    let error = sender.visit(INCREMENT).await.1.error.unwrap().into_sql();
    assert_eq!(error.state.code(), "42501");
}

#[tokio::test]
async fn an_error_comes_back_with_all_its_fields() {
    let mut sender = Sender::new(None).await;
    let sql = "DO $$BEGIN INSERT INTO t VALUES (1, 1); END$$";
    let own = sender.session.simple_query(sql, &mut TextSink::default()).await.unwrap_err();
    assert!(own.constraint.is_some() && own.table.is_some() && own.detail.is_some());
    assert_eq!(sender.visit(sql).await.1.error.unwrap().into_sql(), own);
    assert!(sender.visit("BEGIN; INSERT INTO t VALUES (1, 1); COMMIT").await.1.is_in_block);
}

#[tokio::test]
async fn a_portal_runs_only_with_the_types_of_its_sender() {
    let mut sender = Sender::new(None).await;
    for (oid, expected) in [(25, ("", Verdict::NeedsSession)), (23, ("5\nUPDATE 1\n", Verdict::Ran))] {
        let mut sent = sender.send("UPDATE t SET n = n + $1 RETURNING n");
        sent.errand.portal = Some(Bound {
            declared: Vec::new(),
            parameters: vec![Parameter { oid: 23, value: Some(5i32.to_be_bytes().to_vec()) }],
            columns: vec![Column { oid, is_binary: false }],
        });
        let (output, ending) = sender.deliver(&sent).await;
        assert_eq!((&*output, ending.verdict()), expected);
    }
}

#[tokio::test]
async fn an_answer_in_a_directory_is_no_row_and_is_swept_alone() {
    let mut sender = Sender::new(None).await;
    sender.run("CREATE TABLE root (id int PRIMARY KEY)").await;
    sender.run("CREATE TABLE leaf (id int, n int, PRIMARY KEY (id, n)) INTERLEAVE IN PARENT root").await;
    let family = sender.session.snapshot().families().next().unwrap();
    let mut directory = meridian_keys::KeyBuilder::from_prefix(family.bounds().start.as_bytes());
    directory.push_int(7, meridian_keys::Direction::Ascending);
    let mut sent = sender.send("INSERT INTO root VALUES (7)");
    sent.key = Shelf::Directory(directory.finish()).key(sent.at, NodeId::new(1), 1);
    sender.deliver(&sent).await;
    for is_kept in [true, false] {
        sender.world.kv.advance(KEEP);
        let now = sender.world.kv.now().unwrap().earliest();
        answers::sweep(&sender.world.kv, answers::of_family(family.id), now).await.unwrap();
        assert_eq!(matches!(sender.settle(&sent).await, Ok(Some(_))), is_kept);
        assert_eq!(sender.run("TABLE root").await, "[id]\n7\nSELECT 1\n");
    }
}

#[tokio::test]
async fn a_rollback_undoes_the_settings_of_a_block_that_has_failed_in_a_visit() {
    let mut sender = Sender::new(None).await;
    let before = sender.run("SHOW timezone").await;
    let sql = "BEGIN; SET timezone = 'Asia/Tokyo'; INSERT INTO t VALUES (1, 1); COMMIT";
    let (_, ending) = sender.visit(sql).await;
    let request = sender.request(sql);
    let Session { client, txn, temporary, portals, .. } = &mut sender.session;
    assert!(request.adopt(client, txn, temporary, portals, ending, std::time::Instant::now()).is_err());
    sender.run("ROLLBACK").await;
    assert_eq!(sender.run("SHOW timezone").await, before);
}
