//! Streams of changes, as a subscriber sees them.

mod connectors;
mod families;
mod forks;
mod gaps;
mod log;
mod upkeep;
mod versions;

use async_trait::async_trait;
use bytes::Buf;
use meridian_datum::{Batch, EvalContext, SqlError, SqlState};
use meridian_stream::Lsn;

use super::{TextSink, World};
use meridian_session::{
    CommandTag, CopyHeader, Flow, ResultSink, RowDescription, Session, SessionParams, Severity, SinkClosed,
};

/// Writes down what a stream says, a line for each message.
#[derive(Default)]
struct Subscriber {
    text: TextSink,
    lines: Vec<String>,
    /// The end of what it has.
    place: u64,
    relations: Vec<(u32, String)>,
    /// The place of each row that it was sent.
    rows: Vec<u64>,
    /// For each sign of life, how many rows had come before.
    signs: Vec<usize>,
}

fn cstring(data: &mut &[u8]) -> String {
    let end = data.iter().position(|b| *b == 0).unwrap();
    let text = String::from_utf8(data[..end].to_vec()).unwrap();
    data.advance(end + 1);
    text
}

fn row(data: &mut &[u8]) -> String {
    let columns = data.get_u16();
    let value = |_| match data.get_u8() {
        b'n' => "-".to_owned(),
        b't' => {
            let length = data.get_u32() as usize;
            let text = String::from_utf8(data[..length].to_vec()).unwrap();
            data.advance(length);
            text
        }
        other => panic!("a value of kind {other}"),
    };
    (0..columns).map(value).collect::<Vec<_>>().join(",")
}

impl Subscriber {
    fn name(&self, oid: u32) -> &str {
        &self.relations.iter().find(|(known, _)| *known == oid).expect("the relation was sent").1
    }

    fn hear(&mut self, mut data: &[u8]) {
        if data.get_u8() == b'k' {
            self.place = self.place.max(data.get_u64());
            self.signs.push(self.rows.len());
            return;
        }
        let place = data.get_u64();
        self.place = self.place.max(place);
        data.advance(16);
        let line = match data.get_u8() {
            b'B' => "BEGIN".to_owned(),
            b'C' => "COMMIT".to_owned(),
            b'M' => {
                let kind = if data.get_u8() == 1 { "MESSAGE" } else { "LONE" };
                data.advance(8);
                format!("{kind} {} {}", cstring(&mut data), data[4..].escape_ascii())
            }
            b'Y' => {
                data.advance(4);
                format!("TYPE {}.{}", cstring(&mut data), cstring(&mut data))
            }
            b'R' => {
                let oid = data.get_u32();
                let (schema, name) = (cstring(&mut data), cstring(&mut data));
                let identity = data.get_u8() as char;
                let columns = data.get_u16();
                let column = |_| {
                    let mark = if data.get_u8() == 1 { "*" } else { "" };
                    let name = cstring(&mut data);
                    data.advance(8);
                    format!("{name}{mark}")
                };
                let columns: Vec<String> = (0..columns).map(column).collect();
                self.relations.retain(|(known, _)| *known != oid);
                self.relations.push((oid, name.clone()));
                format!("RELATION {schema}.{name} {identity} ({})", columns.join(","))
            }
            b'T' => {
                let count = data.get_u32();
                data.advance(1);
                let names: Vec<String> = (0..count).map(|_| self.name(data.get_u32()).to_owned()).collect();
                format!("TRUNCATE {}", names.join(","))
            }
            kind => {
                self.rows.push(place);
                let name = self.name(data.get_u32()).to_owned();
                let mut parts = Vec::new();
                while data.has_remaining() {
                    let part = data.get_u8() as char;
                    parts.push(format!("{part}:{}", row(&mut data)));
                }
                format!("{} {name} {}", kind as char, parts.join(" "))
            }
        };
        self.lines.push(line);
    }
}

#[async_trait]
impl ResultSink for Subscriber {
    fn describe(&mut self, rows: &RowDescription) {
        self.text.describe(rows);
    }

    fn batch(&mut self, rows: &RowDescription, batch: &Batch, context: &EvalContext) -> Result<(), SqlError> {
        self.text.batch(rows, batch, context)
    }

    fn complete(&mut self, tag: CommandTag) {
        self.text.complete(tag);
    }

    fn empty_query(&mut self) {}

    fn suspended(&mut self) {}

    fn notice(&mut self, severity: Severity, notice: &SqlError) {
        self.text.notice(severity, notice);
    }

    fn parameter_status(&mut self, _: &str, _: &str) {}

    fn copy_in(&mut self, _: CopyHeader) {}

    fn copy_out(&mut self, _: CopyHeader) {}

    fn copy_both(&mut self) {}

    fn copy_data(&mut self, data: &[u8]) {
        self.hear(data);
    }

    fn copy_out_done(&mut self) {}

    fn position(&self) -> u64 {
        self.text.position()
    }

    fn rewind(&mut self, position: u64) -> bool {
        self.text.rewind(position)
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        self.text.appended(position)
    }

    fn is_full(&self) -> bool {
        false
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        Ok(())
    }
}

async fn replicating(world: &World) -> Session {
    let params = SessionParams {
        user: "root".into(),
        database: "defaultdb".into(),
        replicates: true,
        backend_pid: 7,
        ..SessionParams::default()
    };
    world.factory.open(params).await.unwrap()
}

async fn run(session: &mut Session, sql: &str) -> String {
    let mut sink = TextSink::default();
    match session.simple_query(sql, &mut sink).await {
        Ok(_) => sink.out,
        Err(e) => panic!("{sql}: {e}"),
    }
}

async fn start(session: &mut Session, place: Lsn, publications: &str) -> Result<Subscriber, SqlError> {
    let mut subscriber = Subscriber::default();
    let command = format!(
        "START_REPLICATION SLOT s LOGICAL {place} (proto_version '1', messages 'on', publication_names '{publications}')"
    );
    let flow = session.simple_query(&command, &mut subscriber).await?;
    assert_eq!(flow, Flow::CopyBoth);
    Ok(subscriber)
}

/// Reads until there is nothing more.
async fn read(session: &mut Session, subscriber: &mut Subscriber) -> Vec<String> {
    while session.next_changes(subscriber).await.unwrap().is_zero() {}
    std::mem::take(&mut subscriber.lines)
}

/// Says that the subscriber has all that it was sent.
fn confirm(session: &mut Session, subscriber: &Subscriber) {
    let mut data = vec![b'r'];
    (0..3).for_each(|_| data.extend_from_slice(&subscriber.place.to_be_bytes()));
    data.extend_from_slice(&[0; 9]);
    session.heed_subscriber(&data).unwrap();
}

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, u int)";
const PUBLICATION: &str = "CREATE PUBLICATION p FOR ALL TABLES";

/// The changes that a subscriber is sent who comes after some statements.
async fn changes(
    (_world, mut client, mut replica): (World, Session, Session),
    statements: &[&str],
) -> Vec<String> {
    for sql in statements {
        run(&mut client, sql).await;
    }
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    let mut lines = read(&mut replica, &mut subscriber).await;
    lines.retain(|line| !["BEGIN", "COMMIT", "TYPE", "RELATION"].iter().any(|word| line.starts_with(word)));
    lines
}

/// A cluster with a change log, a client, and a replication connection with the slot `s`.
async fn world(setup: &[&str]) -> (World, Session, Session) {
    with_slot(World::new().await, setup).await
}

/// The same at cluster version 2.
async fn world_without_log(setup: &[&str]) -> (World, Session, Session) {
    with_slot(World::before_upgrade().await, setup).await
}

async fn with_slot(world: World, setup: &[&str]) -> (World, Session, Session) {
    let (mut client, mut replica) = (world.session().await, replicating(&world).await);
    for sql in setup {
        run(&mut client, sql).await;
    }
    run(&mut replica, "CREATE_REPLICATION_SLOT s LOGICAL pgoutput (SNAPSHOT 'nothing')").await;
    (world, client, replica)
}

#[tokio::test]
async fn a_stream_goes_on_where_its_subscriber_was() {
    let (world, mut client, mut replica) =
        world(&["CREATE TABLE t (id int PRIMARY KEY)", "CREATE PUBLICATION p FOR ALL TABLES"]).await;
    let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
    run(&mut client, "INSERT INTO t VALUES (1)").await;
    assert_eq!(read(&mut replica, &mut subscriber).await.len(), 4);
    confirm(&mut replica, &subscriber);
    run(&mut client, "INSERT INTO t VALUES (2)").await;
    let unconfirmed = read(&mut replica, &mut subscriber).await;
    assert_eq!(unconfirmed, ["BEGIN", "I t N:2", "COMMIT"]);
    let mut other = replicating(&world).await;
    let refused = start(&mut other, Lsn(0), "p").await.map(|_| ()).unwrap_err();
    assert_eq!(
        (refused.state, &*refused.message),
        (SqlState::OBJECT_IN_USE, "replication slot \"s\" is active for PID 7")
    );
    replica.end_changes(None).await.unwrap();
    // On another node, without a word of what it has beyond what it has confirmed.
    let mut elsewhere = replicating(&world.another_node().await).await;
    let mut again = start(&mut elsewhere, Lsn(0), "p").await.unwrap();
    let sent = read(&mut elsewhere, &mut again).await;
    assert_eq!(sent, ["BEGIN", "RELATION public.t d (id*)", "I t N:2", "COMMIT"]);
    elsewhere.terminate().await;
    // One that knows better is sent nothing twice.
    let mut third = replicating(&world).await;
    let mut last = start(&mut third, Lsn(again.place), "p").await.unwrap();
    assert_eq!(read(&mut third, &mut last).await, [""; 0]);
}

#[tokio::test]
async fn changes_have_the_schema_of_their_time() {
    let setup = ["CREATE TABLE t (id int PRIMARY KEY, a int)", "CREATE PUBLICATION p FOR ALL TABLES"];
    for (_world, mut client, mut replica) in [world(&setup).await, world_without_log(&setup).await] {
        run(&mut client, "INSERT INTO t VALUES (1, 1)").await;
        run(&mut client, "ALTER TABLE t ADD COLUMN b int DEFAULT 5").await;
        run(&mut client, "INSERT INTO t VALUES (2, 2, 2)").await;
        run(&mut client, "ALTER TABLE t ALTER COLUMN a TYPE text").await;
        run(&mut client, "INSERT INTO t VALUES (3, 'x', 3)").await;
        run(&mut client, "TRUNCATE t").await;
        run(&mut client, "BEGIN; CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new VALUES (1); COMMIT")
            .await;
        run(&mut client, "BEGIN; TRUNCATE t; INSERT INTO t VALUES (4, 'y', 4); COMMIT").await;
        let mut subscriber = start(&mut replica, Lsn(0), "p").await.unwrap();
        let expected = [
            "BEGIN",
            "RELATION public.t d (id*,a)",
            "I t N:1,1",
            "COMMIT",
            "BEGIN",
            "RELATION public.t d (id*,a,b)",
            "I t N:2,2,2",
            "COMMIT",
            "BEGIN",
            "RELATION public.t d (id*,a,b)",
            "I t N:3,x,3",
            "COMMIT",
            "BEGIN",
            "TRUNCATE t",
            "COMMIT",
            "BEGIN",
            "RELATION public.new d (id*)",
            "I new N:1",
            "COMMIT",
            "BEGIN",
            "TRUNCATE t",
            "I t N:4,y,4",
            "COMMIT",
        ];
        assert_eq!(read(&mut replica, &mut subscriber).await, expected);
    }
}

#[tokio::test]
async fn publications_say_which_rows_and_columns_are_sent() {
    let setup = [
        "CREATE TABLE t (id int PRIMARY KEY, v int, secret text)",
        "CREATE TABLE part (id int PRIMARY KEY) PARTITION BY RANGE (id)",
        "CREATE TABLE part1 PARTITION OF part FOR VALUES FROM (0) TO (10)",
        "CREATE PUBLICATION few FOR TABLE t (id, v) WHERE (id > 10) WITH (publish = 'insert, update')",
        "CREATE PUBLICATION whole FOR TABLE part WITH (publish_via_partition_root = true)",
    ];
    for (_world, mut client, mut replica) in [world(&setup).await, world_without_log(&setup).await] {
        let mut subscriber = start(&mut replica, Lsn(0), "few,whole").await.unwrap();
        run(&mut client, "INSERT INTO t VALUES (1, 1, 's'), (11, 1, 's')").await;
        run(&mut client, "UPDATE t SET v = 2").await;
        run(&mut client, "DELETE FROM t").await;
        run(&mut client, "INSERT INTO part VALUES (5)").await;
        let expected = [
            "BEGIN",
            "RELATION public.t d (id*,v)",
            "I t N:11,1",
            "COMMIT",
            "BEGIN",
            "U t N:11,2",
            "COMMIT",
            "BEGIN",
            "RELATION public.part d (id*)",
            "I part N:5",
            "COMMIT",
        ];
        assert_eq!(read(&mut replica, &mut subscriber).await, expected);
        run(&mut client, "DROP PUBLICATION few").await;
        let gone = loop {
            match replica.next_changes(&mut subscriber).await {
                Ok(_) => {}
                Err(e) => break e,
            }
        };
        assert_eq!(
            (gone.state, &*gone.message),
            (SqlState::UNDEFINED_OBJECT, "publication \"few\" does not exist")
        );
    }
}

#[tokio::test]
async fn a_copy_and_its_slot_begin_at_one_moment() {
    let (_world, mut client, mut replica) =
        world(&["CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)"]).await;
    run(&mut replica, "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await;
    let made = run(&mut replica, "CREATE_REPLICATION_SLOT copy LOGICAL pgoutput (SNAPSHOT 'use')").await;
    assert!(
        made.starts_with("[slot_name | consistent_point | snapshot_name | output_plugin]\ncopy | "),
        "{made}"
    );
    run(&mut client, "INSERT INTO t VALUES (2)").await;
    assert_eq!(run(&mut replica, "SELECT count(*) FROM t").await, "[count]\n1\nSELECT 1\n");
    run(&mut replica, "COMMIT").await;
    assert_eq!(run(&mut replica, "SELECT count(*) FROM t").await, "[count]\n2\nSELECT 1\n");
    // The same for others, by name.
    let made = run(&mut replica, "CREATE_REPLICATION_SLOT exported LOGICAL pgoutput").await;
    let name = made.lines().nth(1).unwrap().split(" | ").nth(2).unwrap().to_owned();
    run(&mut client, "INSERT INTO t VALUES (3)").await;
    run(&mut client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(run(&mut client, &format!("SET TRANSACTION SNAPSHOT '{name}'")).await, "SET\n");
    assert_eq!(run(&mut client, "SELECT count(*) FROM t").await, "[count]\n2\nSELECT 1\n");
}
