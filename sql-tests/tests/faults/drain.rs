//! O-5: a drain outlasts the open transactions, and closes sessions only on request and between transactions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually, meridian_binary};

use super::connections::{message, read_message, session};

const PATIENCE: Duration = Duration::from_secs(60);

fn drain(cluster: &Cluster, flags: &[&str]) -> Child {
    let mut command = Command::new(meridian_binary());
    command.args(["node", "drain", "--host", &cluster.host(0)]).args(flags);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn query(sql: &str) -> Vec<u8> {
    message(b"Q", format!("{sql}\0").as_bytes())
}

/// Sends a request, and reads up to the message with this tag.
fn exchange(client: &mut TcpStream, request: &[u8], last: u8) {
    client.write_all(request).unwrap();
    while read_message(client).0 != last {}
}

/// The output of a command that has succeeded, or the errors of one that has failed.
fn outcome(command: Child) -> Result<String, String> {
    let out = command.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if out.status.success() { Ok(text(out.stdout)) } else { Err(text(out.stderr)) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_waits_for_earlier_transactions_and_closes_nothing() {
    let cluster = Cluster::start(ClusterKind::Processes, "drain-waits").await;
    let early = connect(&cluster.url(0)).await.unwrap();
    early.batch_execute("CREATE TABLE kept (id int PRIMARY KEY)").await.unwrap();
    // Without retries the transaction would not survive a hand-over by force.
    early.batch_execute("SET transparent_retries = off").await.unwrap();
    early.batch_execute("BEGIN; INSERT INTO kept VALUES (1)").await.unwrap();
    let mut draining = drain(&cluster, &[]);
    eventually("the node is not ready", PATIENCE, || async { cluster.readiness(0).contains("drained") })
        .await;
    let late = connect(&cluster.url(0)).await.unwrap();
    early.batch_execute("SELECT pg_sleep(3)").await.unwrap();
    late.batch_execute("SET application_name = 'late'; BEGIN").await.unwrap();
    assert!(draining.try_wait().unwrap().is_none());
    early.batch_execute("COMMIT AND CHAIN").await.unwrap();
    assert_eq!(outcome(draining).unwrap(), "drained: leads no shard\nsessions still connected: 2\n");

    early.batch_execute("COMMIT").await.unwrap();
    let refusal = outcome(drain(&cluster, &["--wait", "100ms"])).unwrap_err();
    assert!(refusal.matches("pid ").count() == 1 && refusal.contains("\"late\""), "{refusal}");
    late.batch_execute("INSERT INTO kept VALUES (2); COMMIT").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_are_closed_after_their_sync() {
    let cluster = Cluster::start(ClusterKind::Processes, "drain-closes").await;
    let other = connect(&cluster.url(1)).await.unwrap();
    other.batch_execute("CREATE TABLE kept (id int PRIMARY KEY)").await.unwrap();
    let ((mut idle, _), (mut busy, _)) = (session(cluster.pg_port(0)), session(cluster.pg_port(0)));
    let parse = message(b"P", b"\0INSERT INTO kept VALUES (1)\0\0\0");
    busy.write_all(&[parse, message(b"B", &[0; 8]), message(b"E", &[0; 5]), message(b"H", b"")].concat())
        .unwrap();
    while read_message(&mut busy).0 != b'C' {}

    let draining = drain(&cluster, &["--sessions", "1s"]);
    let is_farewell = |(tag, body): (u8, Vec<u8>)| tag == b'E' && body.windows(7).any(|w| w == b"C57P01\0");
    assert!(is_farewell(read_message(&mut idle)));
    eventually("logins are refused", PATIENCE, || async { connect(&cluster.url(0)).await.is_err() }).await;
    busy.write_all(&message(b"S", b"")).unwrap();
    assert_eq!(read_message(&mut busy).0, b'Z');
    assert!(is_farewell(read_message(&mut busy)));
    assert_eq!(outcome(draining).unwrap(), "drained: leads no shard\n");
    assert_eq!(other.query("SELECT id FROM kept", &[]).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_takes_no_quorum_away_unless_it_is_forced() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "drain-quorum").await;
    cluster.kill(2);
    let refusal = outcome(drain(&cluster, &[])).unwrap_err();
    assert!(refusal.contains("no quorum: node 3 does not answer"), "{refusal}");
    cluster.wait_ready(0).await;
    drain(&cluster, &["--force"]).wait().unwrap();
    assert!(cluster.readiness(0).contains("drained"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_lengthens_the_grace_of_a_stop() {
    let cluster = Cluster::start(ClusterKind::Processes, "grace").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("SET CLUSTER SETTING shutdown.grace = '1m'").await.unwrap();
    client.batch_execute("BEGIN").await.unwrap();
    cluster.signal(0, "TERM");
    client.batch_execute("SELECT pg_sleep(8); COMMIT").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_logs_in_as_the_port_closes_gets_its_time() {
    let cluster = Cluster::start(ClusterKind::Processes, "drain-late").await;
    let dial = || TcpStream::connect(("127.0.0.1", cluster.pg_port(0)));
    let mut late = dial().unwrap();
    // The answer to an SSLRequest shows that the node has accepted the connection.
    late.write_all(&message(b"", &80_877_103_u32.to_be_bytes())).unwrap();
    late.read_exact(&mut [0]).unwrap();
    let mut draining = drain(&cluster, &["--sessions", "120s"]);
    eventually("the port closes", PATIENCE, || async { dial().is_err() }).await;
    for request in
        [message(b"", b"\0\x03\0\0user\0root\0database\0defaultdb\0\0"), query("BEGIN"), query("COMMIT")]
    {
        exchange(&mut late, &request, b'Z');
    }
    assert!(draining.try_wait().unwrap().is_none());
    drop(late);
    assert_eq!(outcome(draining).unwrap(), "drained: leads no shard\n");
}

/// O-5 for each way in which the protocol leaves a transaction open, and for each end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_reports_each_kind_of_open_transaction() {
    let cluster = Cluster::start(ClusterKind::Processes, "drain-kinds").await;
    let (mut client, _) = session(cluster.pg_port(0));
    exchange(&mut client, &query("CREATE TABLE kept (id int PRIMARY KEY)"), b'Z');
    let unsynced = |sql: &str, rows: u8| {
        let (parse, execute) =
            (message(b"P", format!("\0{sql}\0\0\0").as_bytes()), message(b"E", &[0, 0, 0, 0, rows]));
        [parse, message(b"B", &[0; 8]), execute, message(b"H", b"")].concat()
    };
    for (begin, answer, end) in [
        (query("BEGIN READ ONLY"), b'Z', query("COMMIT")),
        (query("BEGIN; COMMIT AND CHAIN"), b'Z', query("ROLLBACK")),
        (query("BEGIN; SAVEPOINT s; SELECT 1 / 0"), b'Z', query("ROLLBACK")),
        (query("COPY kept FROM STDIN"), b'G', message(b"c", b"")),
        (unsynced("INSERT INTO kept VALUES (1)", 0), b'C', message(b"S", b"")),
        (unsynced("SELECT generate_series(1, 3)", 1), b's', message(b"S", b"")),
    ] {
        let is_reported =
            || outcome(drain(&cluster, &["--wait", "1ms"])).is_err_and(|text| text.contains("pid "));
        exchange(&mut client, &begin, answer);
        assert!(is_reported(), "O-5: {}", begin.escape_ascii());
        exchange(&mut client, &end, b'Z');
        assert!(!is_reported(), "{}", begin.escape_ascii());
    }
}
