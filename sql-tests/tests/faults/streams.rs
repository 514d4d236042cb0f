//! A subscriber that keeps its place with its data: it has every transaction once, whichever node dies.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use meridian_sql_tests::{Cluster, ClusterKind, connect, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::bank::{Load, create_bank, single_i64};

/// What a subscriber has.
#[derive(Clone, Default)]
struct Copy {
    /// Everything before has been applied.
    place: u64,
    accounts: BTreeMap<i64, i64>,
    journal: BTreeSet<i64>,
    transactions: usize,
}

/// A row of the bank as it is now.
enum Change {
    Account(i64, i64),
    Transfer(i64),
}

impl Copy {
    /// Applies a transaction, and notes its end with it.
    fn apply(&mut self, changes: Vec<Change>, end: u64) {
        assert!(end > self.place, "a transaction at {end} came after one at {}", self.place);
        for change in changes {
            match change {
                Change::Account(id, balance) => {
                    self.accounts.insert(id, balance);
                }
                Change::Transfer(id) => assert!(self.journal.insert(id), "transfer {id} came twice"),
            }
        }
        let sum: i64 = self.accounts.values().sum();
        assert_eq!(sum, 1_000 * self.accounts.len() as i64, "a part of a transaction is missing at {end}");
        self.place = end;
        self.transactions += 1;
    }
}

/// A connection that speaks the protocol of replication.
struct Connection {
    stream: TcpStream,
    /// The names of the tables that were introduced.
    tables: BTreeMap<u32, String>,
    open: Vec<Change>,
}

impl Connection {
    async fn open(port: u16) -> io::Result<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        let mut connection = Connection { stream, tables: BTreeMap::new(), open: Vec::new() };
        let startup = b"\x00\x03\x00\x00user\0root\0database\0defaultdb\0replication\0database\0\0";
        connection.stream.write_u32(startup.len() as u32 + 4).await?;
        connection.stream.write_all(startup).await?;
        while connection.message().await?.0 != b'Z' {}
        Ok(connection)
    }

    async fn send(&mut self, tag: u8, body: &[u8]) -> io::Result<()> {
        let mut message = vec![tag];
        message.put_u32(body.len() as u32 + 4);
        message.extend_from_slice(body);
        self.stream.write_all(&message).await
    }

    /// The next message; an error is one.
    async fn message(&mut self) -> io::Result<(u8, Bytes)> {
        let tag = self.stream.read_u8().await?;
        let len = self.stream.read_u32().await? as usize - 4;
        let mut body = vec![0; len];
        self.stream.read_exact(&mut body).await?;
        if tag == b'E' {
            return Err(io::Error::other(String::from_utf8_lossy(&body).into_owned()));
        }
        Ok((tag, body.into()))
    }

    async fn start(&mut self, place: u64) -> io::Result<()> {
        let (high, low) = (place >> 32, place & 0xffff_ffff);
        let options = "proto_version '1', publication_names 'everything'";
        let command = format!("START_REPLICATION SLOT copy LOGICAL {high:X}/{low:X} ({options})\0");
        self.send(b'Q', command.as_bytes()).await?;
        while self.message().await?.0 != b'W' {}
        Ok(())
    }

    /// Takes in one message of the stream.
    async fn follow(&mut self, copy: &Mutex<Copy>) -> io::Result<()> {
        let (_, mut body) = self.message().await?;
        let kind = body.get_u8();
        let (place, now) = (copy.lock().unwrap().place, 0);
        if kind == b'k' {
            let mut status = vec![b'r'];
            [place, place, place, now].into_iter().for_each(|n| status.put_u64(n));
            status.put_u8(0);
            return self.send(b'd', &status).await;
        }
        assert_eq!(kind, b'w');
        body.advance(24);
        match body.get_u8() {
            b'R' => {
                let table = body.get_u32();
                let _schema = text(&mut body);
                self.tables.insert(table, text(&mut body));
            }
            b'C' => {
                body.advance(9);
                copy.lock().unwrap().apply(std::mem::take(&mut self.open), body.get_u64());
            }
            b'B' => assert!(self.open.is_empty()),
            kind @ (b'I' | b'U') => {
                let table = &self.tables[&body.get_u32()];
                assert_eq!(body.get_u8(), b'N', "{}", char::from(kind));
                let row = row(&mut body);
                self.open.push(match &**table {
                    "account" => Change::Account(row[0], row[1]),
                    "journal" => Change::Transfer(row[0]),
                    other => panic!("a table {other}"),
                });
            }
            other => panic!("a message {}", char::from(other)),
        }
        Ok(())
    }
}

fn text(body: &mut Bytes) -> String {
    let end = body.iter().position(|byte| *byte == 0).unwrap();
    let text = String::from_utf8(body.split_to(end).to_vec()).unwrap();
    body.advance(1);
    text
}

fn row(body: &mut Bytes) -> Vec<i64> {
    let columns = body.get_u16();
    let column = |_| {
        assert_eq!(body.get_u8(), b't');
        let len = body.get_u32() as usize;
        std::str::from_utf8(&body.split_to(len)).unwrap().parse().unwrap()
    };
    (0..columns).map(column).collect()
}

/// Follows at one node until it is gone, and goes on at the next one.
async fn subscribe(ports: Vec<u16>, copy: Arc<Mutex<Copy>>, at: Arc<AtomicUsize>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        let port = ports[at.load(Ordering::Relaxed)];
        let run = async {
            let mut connection = Connection::open(port).await?;
            let place = copy.lock().unwrap().place;
            connection.start(place).await?;
            while !stop.load(Ordering::Relaxed) {
                // A node that lives has something to say several times a second.
                tokio::time::timeout(Duration::from_secs(10), connection.follow(&copy)).await??;
            }
            io::Result::Ok(())
        };
        if run.await.is_err() {
            at.store((at.load(Ordering::Relaxed) + 1) % ports.len(), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_misses_nothing_and_gets_nothing_twice_whichever_node_dies() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "streams").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE PUBLICATION everything FOR ALL TABLES").await.unwrap();
    client.query("SELECT pg_create_logical_replication_slot('copy', 'pgoutput')", &[]).await.unwrap();
    create_bank(&client).await;
    let (copy, at, stop) = (Arc::<Mutex<Copy>>::default(), Arc::new(AtomicUsize::new(0)), Arc::default());
    let ports = (0..3).map(|node| cluster.pg_port(node)).collect();
    let subscriber = tokio::spawn(subscribe(ports, copy.clone(), at.clone(), Arc::clone(&stop)));
    let load = Load::start((0..3).map(|node| cluster.url(node)).collect());
    for _ in 0..3 {
        let seen = copy.lock().unwrap().transactions;
        eventually("transactions arrive", Duration::from_secs(60), || async {
            copy.lock().unwrap().transactions > seen + 50
        })
        .await;
        let node = at.load(Ordering::Relaxed);
        cluster.kill(node);
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.restart(node);
        cluster.wait_ready(node).await;
    }
    let acknowledged = load.stop().await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let transfers = single_i64(&client, "SELECT count(*) FROM journal").await.unwrap() as usize;
    eventually("all transfers arrive", Duration::from_secs(60), || async {
        copy.lock().unwrap().journal.len() >= transfers
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    subscriber.await.unwrap();
    let copy = copy.lock().unwrap().clone();
    assert!(acknowledged.iter().all(|id| copy.journal.contains(id)), "an acknowledged transfer is missing");
    let rows = client.query("SELECT id::bigint, balance FROM account ORDER BY id", &[]).await.unwrap();
    let accounts: BTreeMap<i64, i64> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    assert_eq!((copy.journal.len(), copy.accounts), (transfers, accounts));
}

/// The publisher is another database of the same cluster, so that no other server is needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_copies_tables_and_follows_their_changes() {
    let cluster = Cluster::start(ClusterKind::Demo, "subscription").await;
    let source = connect(&cluster.url(0)).await.unwrap();
    source.batch_execute("CREATE DATABASE copy").await.unwrap();
    let copy = connect(&cluster.url(1).replace("defaultdb", "copy")).await.unwrap();
    let tables = "CREATE TABLE drawn (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, note text);
                  CREATE TABLE named (name text PRIMARY KEY, id int GENERATED ALWAYS AS IDENTITY, n int);
                  CREATE TABLE loaded (id int PRIMARY KEY, note text);
                  CREATE TABLE alike (n int, note text); ALTER TABLE alike REPLICA IDENTITY FULL";
    for client in [&source, &copy] {
        client.batch_execute(tables).await.unwrap();
    }
    let rows = "INSERT INTO drawn (note) VALUES ('a'), ('b'); INSERT INTO named (name) VALUES ('a'), ('b');
                INSERT INTO alike VALUES (1, NULL), (1, NULL), (1, NULL)";
    source.batch_execute(rows).await.unwrap();
    source.batch_execute("CREATE PUBLICATION everything FOR ALL TABLES").await.unwrap();
    let target = format!("host=127.0.0.1 port={} user=root dbname=defaultdb", cluster.pg_port(2));
    copy.batch_execute(&format!("CREATE SUBSCRIPTION moving CONNECTION '{target}' PUBLICATION everything"))
        .await
        .unwrap();
    let all = "SELECT string_agg(line, ' ' ORDER BY line) FROM (SELECT t::text AS line FROM drawn t
               UNION ALL SELECT (count(*), sum(id), sum(length(note)))::text FROM loaded
               UNION ALL SELECT t::text FROM named t UNION ALL SELECT t::text FROM alike t) lines";
    for change in [
        "SELECT 1",
        "UPDATE drawn SET note = 'c' WHERE id = 1; DELETE FROM drawn WHERE id = 2; UPDATE named SET n = 1;
         UPDATE named SET name = 'z' WHERE name = 'b'; INSERT INTO drawn (note) VALUES ('d');
         DELETE FROM alike WHERE ctid = (SELECT min(ctid) FROM alike);
         UPDATE alike SET note = 'one' WHERE ctid = (SELECT min(ctid) FROM alike)",
        // Large enough to go to the shards before its commit, as its log does.
        "INSERT INTO loaded SELECT g, repeat('x', 3000) FROM generate_series(1, 8000) g",
    ] {
        source.batch_execute(change).await.unwrap();
        let expected: Option<String> = source.query_one(all, &[]).await.unwrap().get(0);
        eventually(&format!("the copy is {expected:?}"), Duration::from_secs(60), || async {
            copy.query_one(all, &[]).await.unwrap().get::<_, Option<String>>(0) == expected
        })
        .await;
    }
    source.batch_execute("UPDATE named SET id = DEFAULT WHERE name = 'a'").await.unwrap();
    let stopped =
        "SELECT count(*) FROM meridian.subscriptions WHERE error LIKE '%GENERATED ALWAYS identity%'";
    eventually("a new identity stops the subscription", Duration::from_secs(60), || async {
        single_i64(&copy, stopped).await.unwrap() == 1
    })
    .await;
    copy.batch_execute("ALTER TABLE named ALTER id SET GENERATED BY DEFAULT").await.unwrap();
    eventually("the new identity arrives", Duration::from_secs(60), || async {
        single_i64(&copy, "SELECT count(*) FROM named WHERE id = 3").await.unwrap() == 1
    })
    .await;
    copy.batch_execute("DROP SUBSCRIPTION moving").await.unwrap();
    assert_eq!(
        single_i64(&source, "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary").await.unwrap(),
        0
    );
}

/// Subscribes another database to the publications `a` and `b`, which `setup` makes. Its table `t` must equal the
/// publisher's after the copy and after each change.
async fn follow_t(name: &str, tables: &str, setup: &str, changes: &[&str]) {
    let cluster = Cluster::start(ClusterKind::Demo, name).await;
    let source = connect(&cluster.url(0)).await.unwrap();
    source.batch_execute("CREATE DATABASE copy").await.unwrap();
    let copy = connect(&cluster.url(1).replace("defaultdb", "copy")).await.unwrap();
    for client in [&source, &copy] {
        client.batch_execute(tables).await.unwrap();
    }
    source.batch_execute(setup).await.unwrap();
    let target = format!("host=127.0.0.1 port={} user=root dbname=defaultdb", cluster.pg_port(2));
    let subscribe = format!(
        "CREATE SUBSCRIPTION s CONNECTION '{target}' PUBLICATION a, b WITH (disable_on_error = true)"
    );
    copy.batch_execute(&subscribe).await.unwrap();
    let all = "SELECT string_agg(t::text, ' ' ORDER BY t::text) FROM t";
    for change in ["SELECT 1"].iter().chain(changes) {
        source.batch_execute(change).await.unwrap();
        let expected: Option<String> = source.query_one(all, &[]).await.unwrap().get(0);
        eventually(&format!("the copy is {expected:?}"), Duration::from_secs(60), || async {
            copy.query_one(all, &[]).await.unwrap().get::<_, Option<String>>(0) == expected
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_is_also_published_through_its_root_is_copied_once() {
    let tables = "CREATE TABLE t (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF t DEFAULT";
    let setup = "INSERT INTO t VALUES (1); CREATE PUBLICATION a FOR TABLE part;
                 CREATE PUBLICATION b FOR TABLE t WITH (publish_via_partition_root = true)";
    follow_t("copied-once", tables, setup, &["INSERT INTO t VALUES (2)"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_disables_no_subscription() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY); CREATE SEQUENCE calls;
                  CREATE FUNCTION once() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                      IF nextval('public.calls') = 1 THEN RAISE serialization_failure; END IF; RETURN NEW; END $$;
                  CREATE TRIGGER once BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION once();
                  ALTER TABLE t ENABLE REPLICA TRIGGER once";
    let setup = "INSERT INTO t VALUES (1); CREATE PUBLICATION a FOR TABLE t; CREATE PUBLICATION b";
    follow_t("conflict", tables, setup, &["UPDATE t SET id = 2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_published_generated_column_is_copied() {
    let setup =
        "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (2 * id) STORED);
                 INSERT INTO t VALUES (1); CREATE PUBLICATION b;
                 CREATE PUBLICATION a FOR TABLE t WITH (publish_generated_columns = stored)";
    follow_t("generated", "CREATE TABLE t (id int PRIMARY KEY, g int)", setup, &["INSERT INTO t VALUES (2)"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn updates_arrive_in_an_order_that_keeps_exclusion_constraints() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY, r int4range, s int4range,
                                  EXCLUDE USING gist (r WITH &&), EXCLUDE USING gist (s WITH -|-))";
    let setup = "INSERT INTO t SELECT g, int4range(2 * g, 2 * g + 2), int4range(3 * g, 3 * g + 1)
                 FROM generate_series(1, 2) g;
                 CREATE PUBLICATION a FOR TABLE t; CREATE PUBLICATION b";
    let changes = [
        "UPDATE t SET r = int4range(lower(r) + 1, upper(r) + 1)",
        "UPDATE t SET r = int4range(10 - upper(r), 10 - lower(r))",
        "UPDATE t SET s = int4range(lower(s) + 2, upper(s) + 2)",
    ];
    follow_t("exclusive", tables, setup, &changes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receipt_shows_its_commit_at_every_node_and_at_a_subscriber() {
    let source = Cluster::start(ClusterKind::Demo, "receipts").await;
    let copy = Cluster::start(ClusterKind::Demo, "receipts-subscriber").await;
    let writer = connect(&source.url(0)).await.unwrap();
    let subscriber = connect(&copy.url(0)).await.unwrap();
    for client in [&writer, &subscriber] {
        client.batch_execute("CREATE TABLE counter (id int PRIMARY KEY, n int8)").await.unwrap();
    }
    writer
        .batch_execute("INSERT INTO counter VALUES (1, 0); CREATE TABLE unpublished (n int)")
        .await
        .unwrap();
    writer.batch_execute("CREATE PUBLICATION p FOR TABLE counter").await.unwrap();
    let target = format!("host=127.0.0.1 port={} user=root dbname=defaultdb", source.pg_port(0));
    subscriber
        .batch_execute(&format!("CREATE SUBSCRIPTION s CONNECTION '{target}' PUBLICATION p"))
        .await
        .unwrap();

    let mut readers = Vec::new();
    for url in [source.url(1), source.url(2), copy.url(1), copy.url(2)] {
        let reader = connect(&url).await.unwrap();
        reader.batch_execute("SET read_staleness = 'max 1h'; SET receipt_timeout = '2min'").await.unwrap();
        readers.push(reader);
    }
    for n in 1..=20 {
        writer.batch_execute("UPDATE counter SET n = n + 1").await.unwrap();
        if n % 10 == 0 {
            writer.batch_execute("INSERT INTO unpublished VALUES (1)").await.unwrap();
        }
        let receipt: String = writer.query_one("SHOW receipt", &[]).await.unwrap().get(0);
        for reader in &readers {
            reader.execute("SELECT set_config('after_receipt', $1, false)", &[&receipt]).await.unwrap();
            assert_eq!(single_i64(reader, "SELECT n FROM counter").await.unwrap(), n);
        }
    }
}
