//! What operators see across the nodes of a real cluster: traces, conflicts, and the counts of tables.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_sql_tests::{Cluster, chaos, connect, eventually};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Spans as OTLP has them, each with its node under `node`.
type Spans = Arc<Mutex<Vec<Value>>>;

/// Answers one request of an exporter.
async fn take_spans(stream: TcpStream, spans: Spans) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    assert!(head.starts_with("POST /v1/traces "), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await?;
    let request: Value = serde_json::from_slice(&body).unwrap();
    for resource in request["resourceSpans"].as_array().unwrap() {
        for mut span in resource["scopeSpans"][0]["spans"].as_array().unwrap().clone() {
            span["node"] = attribute(&resource["resource"], "service.instance.id").into();
            spans.lock().unwrap().push(span);
        }
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await
}

fn attribute(of: &Value, name: &str) -> String {
    let found = of["attributes"].as_array().unwrap().iter().find(|attribute| attribute["key"] == name);
    found.map_or("", |found| found["value"]["stringValue"].as_str().unwrap()).to_owned()
}

/// The names on the way from the client's span to each span of a trace, as in `UPDATE/call Commit`.
fn paths(spans: &[Value], trace: u128) -> BTreeSet<String> {
    let own: Vec<&Value> = spans.iter().filter(|span| span["traceId"] == format!("{trace:032x}")).collect();
    let path = |span: &&Value| {
        let parent =
            |span: &&Value| own.iter().copied().find(|other| other["spanId"] == span["parentSpanId"]);
        let way: Vec<&Value> = std::iter::successors(Some(*span), parent).collect();
        let names: Vec<&str> = way.iter().rev().map(|span| span["name"].as_str().unwrap()).collect();
        (way.last().unwrap()["parentSpanId"] == "00000000000000b2").then(|| names.join("/"))
    };
    own.iter().filter_map(path).collect()
}

fn comment(trace: u128, flags: &str) -> String {
    format!("/*traceparent='00-{trace:032x}-00000000000000b2-{flags}'*/")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traces_conflicts_and_counts_cross_nodes() {
    let (listener, spans) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Spans::default());
    let collector = format!("http://{}", listener.local_addr().unwrap());
    let taken = spans.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(take_spans(stream, taken.clone()));
        }
    });
    let cluster = Cluster::start_with("watching", &["--otlp", &collector]).await;
    let mut clients = Vec::new();
    for node in 0..3 {
        clients.push(connect(&cluster.url(node)).await.unwrap());
    }
    chaos::create_beat(&clients[0]).await;

    // At least two of three gateways do not lead the shard.
    let (unrecorded, prepared) = (7, 8);
    clients[0].batch_execute(&format!("SELECT 1 {}", comment(unrecorded, "00"))).await.unwrap();
    for (client, trace) in clients.iter().zip(1..) {
        let update = format!("UPDATE beat SET n = 4711 WHERE id = 1 {}", comment(trace, "01"));
        client.batch_execute(&update).await.unwrap();
    }
    let select = format!("{} SELECT n FROM beat WHERE id = $1", comment(prepared, "01"));
    clients[0].query_one(&select, &[&1_i32]).await.unwrap();
    let has = |trace, path: &str| paths(&spans.lock().unwrap(), trace).contains(path);
    eventually("spans of all nodes arrive", Duration::from_secs(60), || async {
        (1..=3).all(|trace| has(trace, "UPDATE/commit") && has(trace, "UPDATE/call Read"))
            && (1..=3).any(|trace| has(trace, "UPDATE/call Commit/serve Commit/replicate"))
            && has(prepared, "SELECT/call Read")
    })
    .await;
    let all = spans.lock().unwrap().clone();
    let updates: Vec<&Value> = all.iter().filter(|span| span["name"] == "UPDATE").collect();
    assert_eq!(updates.iter().map(|span| span["node"].as_str()).collect::<BTreeSet<_>>().len(), 3);
    assert_eq!(attribute(updates[0], "db.query.text"), "UPDATE beat SET n = _ WHERE id = _");
    let traces: BTreeSet<u128> =
        all.iter().map(|span| u128::from_str_radix(span["traceId"].as_str().unwrap(), 16).unwrap()).collect();
    assert_eq!(traces, [1, 2, 3, prepared].into());

    // An attempt that is made again counts twice, so that there may be more.
    let counts = "SELECT n_tup_ins, n_tup_upd FROM pg_stat_user_tables WHERE relname = 'beat'";
    eventually("the counts of all nodes are summed up", Duration::from_secs(60), || async {
        let row = clients[2].query_one(counts, &[]).await.unwrap();
        row.get::<_, i64>(0) >= 3 && row.get::<_, i64>(1) >= 3
    })
    .await;

    // The victim is idle when it is wounded, and its gateway is another node than the older transaction's.
    let (old, young) = (&clients[0], &clients[1]);
    young.batch_execute("SET transparent_retries = off; SET lock_timeout = '5s'").await.unwrap();
    eventually("a wound names its cause", Duration::from_secs(60), || async {
        let steps = async {
            old.batch_execute("BEGIN; UPDATE beat SET n = 1 WHERE id = 0").await?;
            // Ages are compared across clocks.
            tokio::time::sleep(Duration::from_millis(100)).await;
            young.batch_execute("BEGIN; UPDATE beat SET n = 2 WHERE id = 2").await?;
            old.batch_execute("UPDATE beat SET n = 1 WHERE id = 2").await?;
            young.batch_execute("COMMIT").await
        };
        let refused = steps.await.err();
        for client in [old, young] {
            client.batch_execute("ROLLBACK").await.unwrap();
        }
        // A leader that moves meanwhile gives another reason.
        let detail = refused.as_ref().and_then(|e| e.as_db_error()?.detail()).unwrap_or_default();
        detail.contains(" needed key /") && detail.ends_with("/1/2 of table \"beat\".")
    })
    .await;

    // A commit of several shards runs in a task of its own.
    old.batch_execute("SELECT meridian.split_at('beat', 2)").await.unwrap();
    old.batch_execute(&format!("UPDATE beat SET n = 3 {}", comment(9, "01"))).await.unwrap();
    eventually("the prepare is traced", Duration::from_secs(60), || async { has(9, "UPDATE/call Prepare") })
        .await;
}

/// The executions of the statement that reads `note`, as a node sums them.
async fn executions(cluster: &Cluster, node: usize) -> Option<i64> {
    let sum = "SELECT sum(executions)::int8 FROM meridian.statements WHERE statement LIKE 'SELECT note%'";
    connect(&cluster.url(node)).await.ok()?.query_one(sum, &[]).await.ok()?.get(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_cover_all_nodes_and_outlive_a_restart() {
    let mut cluster = Cluster::start_with("statements", &[]).await;
    let first = connect(&cluster.url(0)).await.unwrap();
    first.batch_execute("CREATE TABLE t (id int PRIMARY KEY, note text)").await.unwrap();
    for node in [1, 2, 2] {
        let client = connect(&cluster.url(node)).await.unwrap();
        client.batch_execute(&format!("SELECT note FROM t WHERE id = {node}")).await.unwrap();
    }
    let limit = Duration::from_secs(30);
    eventually("three executions", limit, || async { executions(&cluster, 0).await == Some(3) }).await;

    cluster.signal(2, "TERM");
    eventually("the node stops", limit, || std::future::ready(cluster.ended(2).is_some())).await;
    eventually("its records count", limit, || async { executions(&cluster, 0).await == Some(3) }).await;
    cluster.restart(2);
    cluster.wait_ready(2).await;
    for node in [2, 0] {
        eventually("they count once", limit, || async { executions(&cluster, node).await == Some(3) }).await;
    }

    first.batch_execute("BEGIN; ALTER TABLE t DROP note").await.unwrap();
    let broken =
        first.query_one("SELECT executions, sqlstate FROM meridian.broken_statements()", &[]).await.unwrap();
    assert_eq!((broken.get::<_, i64>(0), broken.get::<_, &str>(1)), (3, "42703"));
}
