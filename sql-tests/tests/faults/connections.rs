//! Connections of clients: what ends them, and what reaches them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use tokio_postgres::Client;

const JOB_WITHIN: Duration = Duration::from_secs(120);

/// The kind of timer that the kernel runs for the server's end of a client's connection.
fn timer_at_the_server(client: &TcpStream) -> Option<String> {
    let ports = (client.peer_addr().unwrap().port(), client.local_addr().unwrap().port());
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let port = |address: &str| u16::from_str_radix(address.split_once(':')?.1, 16).ok();
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = (port(fields[1])?, port(fields[2])?) == ports;
        is_it.then(|| fields[5].split(':').next().unwrap().to_owned())
    })
}

pub(super) fn message(tag: &[u8], body: &[u8]) -> Vec<u8> {
    [tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

/// A session without a driver, with its number and secret.
pub(super) fn session(port: u16) -> (TcpStream, Vec<u8>) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream.write_all(&message(b"", b"\0\x03\0\0user\0root\0database\0defaultdb\0\0")).unwrap();
    let mut key = Vec::new();
    loop {
        match read_message(&mut stream) {
            (b'K', body) => key = body,
            (b'Z', _) => return (stream, key),
            (b'E', body) => panic!("{}", body.escape_ascii()),
            _ => {}
        }
    }
}

pub(super) fn read_message(stream: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 5];
    stream.read_exact(&mut head).unwrap();
    let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
    let mut body = vec![0; length - 4];
    stream.read_exact(&mut body).unwrap();
    (head[0], body)
}

async fn silent_clients_are_asked(cluster: &Cluster) {
    let (client, _) = session(cluster.pg_port(0));
    const KEEP_ALIVE: &str = "02";
    eventually("the kernel asks whether the client lives", Duration::from_secs(20), || async {
        timer_at_the_server(&client).as_deref() == Some(KEEP_ALIVE)
    })
    .await;
}

/// A load balancer leads the request to any node.
fn cancel_requests_find_their_session(cluster: &Cluster) {
    let (mut busy, key) = session(cluster.pg_port(0));
    busy.write_all(&message(b"Q", b"SELECT pg_sleep(60)\0")).unwrap();
    let answer = std::thread::spawn(move || {
        loop {
            if let (b'E', body) = read_message(&mut busy) {
                return body;
            }
        }
    });
    // What comes before the statement has begun cancels nothing.
    while !answer.is_finished() {
        let mut other = TcpStream::connect(("127.0.0.1", cluster.pg_port(2))).unwrap();
        other.write_all(&message(b"", &[&80_877_102_u32.to_be_bytes()[..], &key].concat())).unwrap();
        assert_eq!(other.read(&mut [0]).unwrap(), 0, "a cancel request has no answer");
    }
    let error = answer.join().unwrap();
    assert!(error.windows(7).any(|w| w == b"C57014\0"), "{}", error.escape_ascii());
}

/// A statement whose client has left ends, and gives its locks back.
async fn a_statement_ends_with_its_client(cluster: &Cluster) {
    let client = connect(&cluster.url(0)).await.unwrap();
    client
        .batch_execute("CREATE TABLE left_behind (id int PRIMARY KEY); INSERT INTO left_behind VALUES (1)")
        .await
        .unwrap();
    let (mut leaves, _) = session(cluster.pg_port(1));
    let sql =
        b"SET client_connection_check_interval = '100ms'; BEGIN; SELECT * FROM left_behind FOR UPDATE\0";
    leaves.write_all(&message(b"Q", sql)).unwrap();
    while read_message(&mut leaves).0 != b'Z' {}
    leaves.write_all(&message(b"Q", b"SELECT pg_sleep(600)\0")).unwrap();
    drop(leaves);
    client.batch_execute("SET statement_timeout = '20s'; DELETE FROM left_behind").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_vanish_and_requests_that_arrive_elsewhere() {
    let cluster = Cluster::start(ClusterKind::Processes, "connections").await;
    silent_clients_are_asked(&cluster).await;
    cancel_requests_find_their_session(&cluster);
    a_statement_ends_with_its_client(&cluster).await;
}

/// The state of a statement's job, once it has one. For UNDROP, the job that follows its restore takes over.
async fn job_state(client: &Client, statement: &str) -> Option<String> {
    let job = "SELECT state FROM meridian.jobs WHERE description = $1 ORDER BY kind = 'undrop' DESC, job_id LIMIT 1";
    client.query_opt(job, &[&statement]).await.unwrap().map(|row| row.get(0))
}

/// Sends a statement and a DELETE to the second node. Disconnects as soon as `client` can see the statement's job.
async fn leave_job(cluster: &Cluster, client: &Client, statement: &str) {
    let settings = b"SET application_name = 'leaves'; SET client_connection_check_interval = '1ms';
        SET autocommit_dml_mode = 'partitioned_non_atomic'\0";
    let (mut leaves, _) = session(cluster.pg_port(1));
    leaves.write_all(&message(b"Q", settings)).unwrap();
    while read_message(&mut leaves).0 != b'Z' {}
    let queries = [statement, "DELETE FROM kept"].map(|sql| message(b"Q", format!("{sql}\0").as_bytes()));
    leaves.write_all(&queries.concat()).unwrap();
    let is_listed = || async { job_state(client, statement).await.is_some() };
    eventually("the job is listed", JOB_WITHIN, is_listed).await;
}

/// The job of a client that has left goes on to its end, even if its node is stopped. The next statement does not run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_outlives_its_client() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "orphans").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for sql in [
        "SET CLUSTER SETTING shutdown.grace = '1s'",
        "CREATE TABLE plain (id int PRIMARY KEY, n int); CREATE TABLE parts (LIKE plain) PARTITION BY RANGE (id);
        CREATE TABLE part PARTITION OF parts DEFAULT",
        "INSERT INTO plain SELECT g, g FROM generate_series(1, 400) g; INSERT INTO parts TABLE plain",
        "CREATE TABLE kept AS SELECT 1 AS n; CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (id int REFERENCES parent)",
        "DROP TABLE parent CASCADE",
        "CREATE FUNCTION slow(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.01); RETURN n; END'",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    for statement in [
        "UPDATE plain SET n = slow(n) + 1",
        "ALTER TABLE plain ADD CHECK (slow(n) > 1)",
        "ALTER TABLE parts ADD CHECK (slow(n) > 0)",
    ] {
        leave_job(&cluster, &client, statement).await;
        let listed = "SELECT FROM pg_stat_activity WHERE application_name = 'leaves'";
        let has_ended = || async { client.query(listed, &[]).await.unwrap().is_empty() };
        eventually("the session ends", JOB_WITHIN, has_ended).await;
        assert_eq!(job_state(&client, statement).await.as_deref(), Some("succeeded"), "{statement}");
    }
    let checks =
        "SELECT FROM pg_constraint WHERE conname IN ('plain_n_check', 'parts_n_check') AND conislocal";
    assert_eq!(client.query(checks, &[]).await.unwrap().len(), 2);
    assert_eq!(client.query("TABLE kept", &[]).await.unwrap().len(), 1);

    let holder = connect(&cluster.url(0)).await.unwrap();
    holder.batch_execute("BEGIN; LOCK TABLE child").await.unwrap();
    let statements = ["UNDROP TABLE parent", "ALTER TABLE plain ADD CHECK (slow(slow(slow(n))) > 0)"];
    leave_job(&cluster, &client, statements[0]).await;
    let adds_key = "SELECT FROM meridian.jobs WHERE kind = 'undrop' AND state = 'running'";
    let waits = || async { !client.query(adds_key, &[]).await.unwrap().is_empty() };
    eventually("UNDROP turns to the foreign key", JOB_WITHIN, waits).await;
    leave_job(&cluster, &client, statements[1]).await;
    cluster.signal(1, "TERM");
    eventually("the node stops", JOB_WITHIN, || std::future::ready(cluster.ended(1).is_some())).await;
    holder.batch_execute("COMMIT").await.unwrap();
    for statement in statements {
        let state = || job_state(&client, statement);
        eventually("the job ends", JOB_WITHIN, || async { state().await.as_deref() != Some("running") })
            .await;
        assert_eq!(state().await.as_deref(), Some("succeeded"), "{statement}");
    }
}

/// SIGTERM: a transaction that is under way commits, an idle client is told, and leadership does not wait for leases to end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_in_order() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "stop").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE kept (id int PRIMARY KEY)").await.unwrap();
    client.batch_execute("BEGIN; INSERT INTO kept VALUES (1)").await.unwrap();
    let (mut idle, _) = session(cluster.pg_port(0));
    cluster.signal(0, "TERM");
    let told = tokio::task::spawn_blocking(move || read_message(&mut idle)).await.unwrap();
    assert!(told.0 == b'E' && told.1.windows(7).any(|w| w == b"C57P01\0"), "{}", told.1.escape_ascii());
    assert_eq!(cluster.led_shards(0), 0, "leadership goes before clients do");
    client.batch_execute("COMMIT").await.unwrap();
    let mut status = None;
    while status.is_none() {
        tokio::time::sleep(Duration::from_millis(20)).await;
        status = cluster.ended(0);
    }
    assert_eq!(status, Some(0));
    let other = connect(&cluster.url(1)).await.unwrap();
    assert_eq!(other.query("SELECT id FROM kept", &[]).await.unwrap().len(), 1);
}

/// New certificates without a restart, on both ports: by SIGHUP, and without a signal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_read_again() {
    let cluster = Cluster::start(ClusterKind::Secure, "reload").await;
    let certs = cluster.certs().to_owned();
    let served = |port: u16, more: &[&str]| {
        let out = Command::new("openssl")
            .args(["s_client", "-connect", &format!("127.0.0.1:{port}")])
            .args(more)
            .stdin(std::process::Stdio::null())
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        let begin = text.find("-----BEGIN CERTIFICATE-----")?;
        let end = text.find("-----END CERTIFICATE-----")?;
        Some(text[begin..end].to_owned())
    };
    let rpc: u16 = cluster.host(0).rsplit_once(':').unwrap().1.parse().unwrap();
    let both = || [served(cluster.pg_port(0), &["-starttls", "postgres"]), served(rpc, &["-alpn", "h2"])];
    let is_in = |file: &str, part: &Option<String>| part.as_ref().is_some_and(|part| file.contains(part));
    let old = std::fs::read_to_string(certs.join("node.crt")).unwrap();
    assert!(both().iter().all(|part| is_in(&old, part)));
    let mut new = old;
    for is_signalled in [true, false] {
        let renew = ["cert", "renew", "--certs"];
        let made =
            Command::new(meridian_sql_tests::meridian_binary()).args(renew).arg(&certs).output().unwrap();
        assert!(made.status.success());
        new = std::fs::read_to_string(certs.join("node.crt")).unwrap();
        if is_signalled {
            cluster.signal(0, "HUP");
        }
        eventually("the new certificate is served", Duration::from_secs(30), || async {
            both().iter().all(|part| is_in(&new, part))
        })
        .await;
    }
    // What is of no use changes nothing.
    std::fs::write(certs.join("node.crt"), "junk").unwrap();
    cluster.signal(0, "HUP");
    eventually("the log names the file", Duration::from_secs(20), || async {
        cluster.log(0).contains("node.crt")
    })
    .await;
    assert!(both().iter().all(|part| is_in(&new, part)));
}

/// Root copies these files to the machines, where the node's own account reads them.
#[test]
fn certificates_and_lists_are_readable_under_any_umask() {
    let script = r#"umask 077 && folder=$(mktemp -d) && cd "$folder" || exit
        "$0" cert cluster --certs . one >made && "$0" cert revoke --certs . >made &&
            stat -c %a ca.crl one/ca.crl one/ca.crt one/node.crt one/node.key
        rm -r "$folder""#;
    let binary = std::fs::canonicalize(meridian_sql_tests::meridian_binary()).unwrap();
    let made = Command::new("sh").args(["-c", script]).arg(binary).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&made.stdout), "644\n644\n644\n644\n600\n", "{made:?}");
}

/// The port for HTTP opens after the certificates are read, and before the data is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_opens_its_data_notices_new_certificates_and_survives_a_hangup() {
    let mut cluster = Cluster::start(ClusterKind::Secure, "early-reload").await;
    for (days, is_signalled) in [(10_usize, false), (20, true)] {
        cluster.kill(0);
        cluster.restart(0);
        while TcpStream::connect(("127.0.0.1", cluster.http_port(0))).is_err() {
            assert_eq!(cluster.ended(0), None, "{}", cluster.log(0));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster.signal(0, "STOP");
        let made = Command::new(meridian_sql_tests::meridian_binary())
            .args(["cert", "revoke", "--days", &days.to_string(), "--certs"])
            .arg(cluster.certs())
            .output()
            .unwrap();
        assert!(made.status.success());
        if is_signalled {
            cluster.signal(0, "HUP");
        }
        cluster.signal(0, "CONT");
        eventually("the new list is in force", Duration::from_secs(60), || async {
            let left = cluster.metric(0, "meridian_revocation_list_seconds");
            left.is_some_and(|seconds| seconds.div_ceil(86_400) == days)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rules_and_the_audit_log_see_the_client_that_a_balancer_names() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "proxy").await;
    let rules = cluster.data().join("pg_hba.conf");
    std::fs::write(&rules, "host all all 192.0.2.7/32 trust\nhost all all all reject\n").unwrap();
    let admin = connect(&cluster.url(1)).await.unwrap();
    admin.batch_execute("SET CLUSTER SETTING audit.log = 'connect'").await.unwrap();
    cluster.kill(0);
    cluster.restart_with(0, &["--proxy-from", "127.0.0.1", "--hba", rules.to_str().unwrap()]);
    // The rules let in no client of this machine, so only HTTP can tell.
    let is_ready = || async { cluster.http(0, "/readyz").is_some_and(|page| page.contains(" 200 ")) };
    eventually("the node is ready", Duration::from_secs(60), is_ready).await;
    let answer = |node: usize, client: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.pg_port(node))).unwrap();
        let header = format!("PROXY TCP4 {client} 127.0.0.1 4000 5432\r\n");
        let startup = message(b"", b"\0\x03\0\0user\0root\0database\0defaultdb\0\0");
        stream.write_all(&[header.as_bytes(), &startup].concat()).unwrap();
        let (tag, body) = read_message(&mut stream);
        format!("{} {}", char::from(tag), body.escape_ascii())
    };
    assert!(answer(0, "192.0.2.7").starts_with('R'));
    let refusal = answer(0, "192.0.2.8");
    assert!(refusal.starts_with('E') && refusal.contains("192.0.2.8"), "{refusal}");
    assert!(answer(1, "192.0.2.7").starts_with('E'), "this node lists no balancer");
    for (event, client) in [("login", "192.0.2.7"), ("refusal", "192.0.2.8")] {
        let fields = [format!(r#""event":"{event}""#), format!(r#""client":"{client}:4000""#)];
        let is_logged = || async {
            cluster.log(0).lines().any(|line| fields.iter().all(|field| line.contains(field.as_str())))
        };
        eventually(event, Duration::from_secs(60), is_logged).await;
    }
}
