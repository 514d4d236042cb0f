//! What a subscriber makes of a publisher's messages.

use meridian_catalog::{Followed, FollowedTable, Subscription};
use meridian_datum::{Result, SqlState};
use meridian_exec::Subscriptions;
use meridian_publisher::{Change, Column, Remote, Value};
use meridian_session::Session;

use super::apply::Applier;
use super::follow::{copy_command, table_query};
use super::identity::Publisher;
use crate::tests::{TextSink, World};

/// A database that follows its table `t`, whose record has the name alone, as older releases wrote it.
struct Following {
    world: World,
    client: Session,
    subscription: Subscription,
    applier: Applier,
}

async fn run(session: &mut Session, sql: &str) -> String {
    let mut sink = TextSink::default();
    session.simple_query(sql, &mut sink).await.unwrap();
    sink.out
}

fn insert(id: &'static str) -> Change {
    Change::Insert(1, vec![Value::Text(id.into())])
}

impl Following {
    async fn new() -> Self {
        Self::of(&["CREATE TABLE t (id int PRIMARY KEY)"]).await
    }

    async fn of(statements: &[&str]) -> Self {
        let world = World::new().await;
        let mut client = world.session().await;
        for sql in statements {
            run(&mut client, sql).await;
        }
        run(
            &mut client,
            "CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1' PUBLICATION p WITH (connect = false)",
        )
        .await;
        let store = Subscriptions::new(world.factory.services().kv.clone());
        let subscription = store.list().await.unwrap().remove(0);
        let table = FollowedTable { id: None, schema: "public".into(), name: "t".into(), copied: Some(0) };
        let followed = Followed { tables: vec![table], ..Followed::default() };
        let applier = Applier::new(world.session().await, subscription.clone(), followed);
        Following { world, client, subscription, applier }
    }

    /// Goes on with what was written down, as another node would.
    async fn restart(&mut self) {
        let store = Subscriptions::new(self.world.factory.services().kv.clone());
        let followed = store.followed(self.subscription.oid).await.unwrap();
        let next = Applier::new(self.world.session().await, self.subscription.clone(), followed);
        std::mem::replace(&mut self.applier, next).end().await;
    }

    /// A transaction of the publisher with one change of a table.
    async fn receive(&mut self, name: &str, change: Change) -> Result<()> {
        let columns = vec![Column { name: "id".into(), is_key: true }];
        let remote =
            Remote { id: 1, schema: "public".into(), name: name.into(), columns, is_known_by_all: false };
        let place = self.applier.place() + 1;
        for change in [Change::Begin(place), Change::Table(remote), change, Change::Commit(place + 1)] {
            self.applier.apply(change, false).await?;
        }
        Ok(())
    }

    /// A transaction that changes `t`, which the publisher has with these columns and REPLICA IDENTITY FULL.
    async fn receive_whole(&mut self, columns: &[&str], changes: Vec<Change>) {
        let columns = columns.iter().map(|name| Column { name: (*name).into(), is_key: true }).collect();
        let remote =
            Remote { id: 1, schema: "public".into(), name: "t".into(), columns, is_known_by_all: true };
        let place = self.applier.place() + 1;
        let first = [Change::Begin(place), Change::Table(remote)];
        for change in first.into_iter().chain(changes).chain([Change::Commit(place + 1)]) {
            self.applier.apply(change, false).await.unwrap();
        }
    }

    /// The rows of `t` as texts, in order.
    async fn rows(&mut self) -> String {
        let out =
            run(&mut self.client, "SELECT string_agg(t::text, ' ' ORDER BY t::text COLLATE \"C\") FROM t")
                .await;
        out.lines().nth(1).unwrap().to_owned()
    }
}

/// An empty text stands for NULL.
fn row(values: &[&'static str]) -> Vec<Value> {
    values
        .iter()
        .map(|text| if text.is_empty() { Value::Null } else { Value::Text((*text).into()) })
        .collect()
}

#[tokio::test]
async fn values_are_read_as_the_type_that_their_column_has_now() {
    let mut f = Following::new().await;
    run(&mut f.client, "ALTER TABLE t ADD v int").await;
    f.receive_whole(&["id", "v"], vec![Change::Insert(1, row(&["1", "1"]))]).await;
    run(&mut f.client, "ALTER TABLE t DROP v").await;
    run(&mut f.client, "ALTER TABLE t ADD v text").await;
    f.receive_whole(&["id", "v"], vec![Change::Insert(1, row(&["2", "007"]))]).await;
    assert_eq!(f.rows().await, "(1,) (2,007)");
}

#[tokio::test]
async fn of_equal_rows_the_one_with_the_same_texts_changes() {
    let mut f = Following::of(&[
        "CREATE TABLE t (n numeric, v int)",
        "INSERT INTO t VALUES (1.0, 0), (1.00, 0), (1.000, 0), (2.0, 0), (NULL, NULL)",
    ])
    .await;
    let changes = vec![
        Change::Update(1, Some(row(&["1.000", "0"])), row(&["1.000", "1"])),
        Change::Delete(1, row(&["1.00", "0"])),
        Change::Delete(1, row(&["2", "0"])),
        Change::Delete(1, row(&["", ""])),
    ];
    f.receive_whole(&["n", "v"], changes).await;
    assert_eq!(f.rows().await, "(1.0,0) (1.000,1)");
}

#[tokio::test]
async fn a_receipt_of_the_publisher_waits_for_its_commit() {
    use meridian_services::receipts::token::{Receipt, Stamp};
    let mut f = Following::new().await;
    let store = Subscriptions::new(f.world.factory.services().kv.clone());
    f.applier.check_publisher(Publisher { lineage: 7, system: None }, &store).await.unwrap();
    let stamp = Stamp { lineage: 7, view: 1, at: meridian_types::Timestamp::from_nanos(1) };
    let receipt = Receipt::default().with([stamp]);
    run(&mut f.client, &format!("SET receipt_timeout = 50; SET after_receipt = '{receipt}'")).await;
    let early = f.client.simple_query("SELECT id FROM t", &mut TextSink::default()).await;
    assert_eq!(early.unwrap_err().state, SqlState::QUERY_CANCELED);
    f.receive("t", insert("1")).await.unwrap();
    run(&mut f.client, "RESET receipt_timeout").await;
    assert_eq!(run(&mut f.client, "SELECT id FROM t").await, "[id]\n1\nSELECT 1\n");
}

#[tokio::test]
async fn a_renamed_table_stays_followed() {
    let mut f = Following::new().await;
    f.receive("t", insert("1")).await.unwrap();
    run(&mut f.client, "ALTER TABLE t RENAME TO u").await;
    f.restart().await;
    f.receive("u", insert("2")).await.unwrap();
    run(&mut f.client, "ALTER TABLE u RENAME TO v").await;
    f.receive("v", insert("3")).await.unwrap();
    assert_eq!(run(&mut f.client, "SELECT count(*) FROM v").await, "[count]\n3\nSELECT 1\n");
    let listed = run(&mut f.client, "SELECT srrelid::regclass AS t FROM pg_subscription_rel").await;
    assert_eq!(listed, "[t]\nv\nSELECT 1\n");
}

#[tokio::test]
async fn rows_that_have_nowhere_to_go_stop_the_subscription() {
    let mut f = Following::new().await;
    f.receive("t", insert("1")).await.unwrap();
    let place = f.applier.place();
    assert_eq!(f.receive("absent", insert("2")).await.unwrap_err().state, SqlState::UNDEFINED_TABLE);
    run(&mut f.client, "DROP TABLE t").await;
    run(&mut f.client, "CREATE TABLE t (id int PRIMARY KEY)").await;
    f.restart().await;
    let anew = f.receive("t", insert("2")).await.unwrap_err();
    assert_eq!(anew.state, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    assert_eq!(f.applier.place(), place);
}

#[tokio::test]
async fn a_table_that_is_not_followed_yet_waits_for_its_copy() {
    let mut f = Following::new().await;
    run(&mut f.client, "CREATE TABLE later (id int PRIMARY KEY)").await;
    f.receive("later", insert("1")).await.unwrap();
    assert_eq!(run(&mut f.client, "SELECT count(*) FROM later").await, "[count]\n0\nSELECT 1\n");
}

#[tokio::test]
async fn truncation_empties_no_table_that_the_publisher_has_not_named() {
    let mut f = Following::new().await;
    f.receive("t", insert("1")).await.unwrap();
    run(&mut f.client, "CREATE TABLE own (id int REFERENCES t)").await;
    run(&mut f.client, "INSERT INTO own VALUES (1)").await;
    // The message of TRUNCATE t CASCADE.
    let truncation = meridian_publisher::decode(b"T\0\0\0\x01\x01\0\0\0\x01"[..].into()).unwrap();
    assert_eq!(f.receive("t", truncation).await.unwrap_err().state, SqlState::FEATURE_NOT_SUPPORTED);
    f.restart().await;
    assert_eq!(run(&mut f.client, "SELECT count(*) FROM own").await, "[count]\n1\nSELECT 1\n");
}

#[test]
fn a_copy_leaves_out_inheriting_tables_but_not_partitions() {
    let command =
        |kind: &str| copy_command(("s", "t"), &[vec![Some("a".into()), None, Some(kind.into())]]).unwrap().1;
    assert_eq!(command("r"), "COPY (SELECT a FROM ONLY s.t) TO STDOUT");
    assert_eq!(command("p"), "COPY (SELECT a FROM s.t) TO STDOUT");
}

#[test]
fn a_table_without_columns_to_send_is_copied() {
    let (columns, command, _) = copy_command(("s", "t"), &[vec![None, None, Some("r".into())]]).unwrap();
    assert_eq!(command, "COPY (SELECT  FROM ONLY s.t) TO STDOUT");
    assert_eq!(super::import::count_columns(&columns), 0);
}

#[test]
fn publishers_are_asked_only_for_what_their_version_has() {
    let asks = |version, column| table_query(version, ("s", "t"), &["p".to_owned()]).contains(column);
    assert!(!asks(110_022, "attgenerated") && asks(120_000, "attgenerated"));
    assert!(!asks(140_010, "attnames") && asks(150_000, "attnames"));
}

#[tokio::test]
async fn a_row_that_comes_with_all_old_values_is_found_by_its_key() {
    let mut f = Following::new().await;
    run(&mut f.client, "ALTER TABLE t ADD v text; INSERT INTO t VALUES (1, 'here'), (2, 'here')").await;
    let columns = ["id", "v"].map(|name| Column { name: name.into(), is_key: true }).into();
    let remote = Remote { id: 1, schema: "public".into(), name: "t".into(), columns, is_known_by_all: true };
    let row = |id: &'static str| vec![Value::Text(id.into()), Value::Text("there".into())];
    let (update, delete) = (Change::Update(1, Some(row("1")), row("3")), Change::Delete(1, row("2")));
    for change in [Change::Begin(1), Change::Table(remote), update, delete, Change::Commit(2)] {
        f.applier.apply(change, false).await.unwrap();
    }
    assert_eq!(run(&mut f.client, "SELECT * FROM t").await, "[id | v]\n3 | there\nSELECT 1\n");
}

#[tokio::test]
async fn a_key_is_sought_as_its_column_has_rounded_it() {
    let mut f = Following::of(&["CREATE TABLE t (id numeric(5, 2) PRIMARY KEY, v int)"]).await;
    let changes = vec![
        Change::Insert(1, row(&["1.234", "1"])),
        Change::Insert(1, row(&["2.345", "1"])),
        Change::Update(1, Some(row(&["1.234", "1"])), row(&["1.234", "2"])),
        Change::Delete(1, row(&["2.345", "1"])),
    ];
    f.receive_whole(&["id", "v"], changes).await;
    assert_eq!(f.rows().await, "(1.23,2)");
}

#[tokio::test]
async fn a_row_without_a_key_is_not_taken_for_a_similar_one() {
    let mut f = Following::of(&[
        "CREATE TYPE pair AS (a int, b int)",
        "CREATE TABLE t (p pair, b box, j json)",
        "INSERT INTO t VALUES ('(,)', NULL, NULL), (NULL, '(1,1),(0,0)', NULL), (NULL, NULL, '[]')",
    ])
    .await;
    let absent = [["", "", ""], ["", "(2,2),(1,1)", ""]];
    let deletes = absent.iter().chain([&["", "", "[]"]]).map(|old| Change::Delete(1, row(old)));
    f.receive_whole(&["p", "b", "j"], deletes.collect()).await;
    assert_eq!(f.rows().await, r#"("(,)",,) (,"(1,1),(0,0)",)"#);
}

#[tokio::test]
async fn a_partitioned_table_without_a_key_has_one_row_changed() {
    let mut f = Following::of(&[
        "CREATE TABLE t (id int, v int) PARTITION BY RANGE (id)",
        "CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10)",
        "CREATE TABLE high PARTITION OF t DEFAULT",
        "INSERT INTO t VALUES (1, 1), (1, 1), (1, 1), (2, 2)",
    ])
    .await;
    let changes = vec![
        Change::Delete(1, row(&["1", "1"])),
        Change::Update(1, Some(row(&["1", "1"])), row(&["1", "5"])),
        Change::Update(1, Some(row(&["2", "2"])), row(&["20", "2"])),
    ];
    f.receive_whole(&["id", "v"], changes).await;
    assert_eq!(f.rows().await, "(1,1) (1,5) (20,2)");
}

#[tokio::test]
async fn an_old_value_is_read_as_its_column_reads_it() {
    for (ty, value, other) in [
        ("regclass", "pg_class", "pg_type"),
        ("regconfig", "english", "simple"),
        ("int2vector", "1 2", "1 3"),
        ("lquery", "a.*", "b.*"),
        ("refcursor", "a", "b"),
        ("varchar(3)", "ab   ", "ab  x"),
    ] {
        let create = format!("CREATE TABLE t (n int, v {ty})");
        let mut f = Following::of(&["CREATE EXTENSION ltree", create.as_str()]).await;
        let changes = vec![
            Change::Insert(1, row(&["1", value])),
            Change::Insert(1, row(&["2", value])),
            Change::Delete(1, row(&["1", value])),
            Change::Delete(1, row(&["2", other])),
        ];
        f.receive_whole(&["n", "v"], changes).await;
        assert_eq!(run(&mut f.client, "SELECT n FROM t").await, "[n]\n2\nSELECT 1\n", "{ty}");
    }
}

#[tokio::test]
async fn an_old_row_with_only_its_partition_s_key_is_found_or_refused() {
    let tables = [
        "CREATE TABLE t (id int, v int) PARTITION BY RANGE (id)",
        "CREATE TABLE low PARTITION OF t (PRIMARY KEY (id)) FOR VALUES FROM (0) TO (10)",
        "CREATE TABLE high PARTITION OF t (PRIMARY KEY (id)) DEFAULT",
        "INSERT INTO t VALUES (1, 1), (20, 2)",
    ];
    let changes = vec![
        Change::Update(1, None, row(&["1", "5"])),
        Change::Delete(1, vec![Value::Text("20".into()), Value::Unchanged]),
    ];
    let mut f = Following::of(&tables).await;
    f.receive_whole(&["id", "v"], changes.clone()).await;
    assert_eq!(f.rows().await, "(1,5)");

    run(&mut f.client, "ALTER TABLE high DROP CONSTRAINT high_pkey").await;
    // An applier learns of a new catalog with its next statement.
    f.receive_whole(&["id", "v"], vec![Change::Insert(1, row(&["30", "3"]))]).await;
    for change in changes {
        let error = f.applier.apply(change, false).await.unwrap_err();
        assert_eq!(error.state, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
}

#[tokio::test]
async fn an_update_that_changes_nothing_calls_its_triggers() {
    let mut f = Following::of(&[
        "CREATE TABLE t (id int PRIMARY KEY, calls int)",
        "INSERT INTO t VALUES (1, 0)",
        "CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.calls := OLD.calls + 1; RETURN NEW; END'",
        "CREATE TRIGGER tally BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION tally()",
    ])
    .await;
    f.receive("t", Change::Update(1, None, row(&["1"]))).await.unwrap();
    assert_eq!(f.rows().await, "(1,1)");
}

#[tokio::test]
async fn a_deferrable_key_is_checked_at_the_commit() {
    swap_and_duplicate(&["CREATE TABLE t (id int PRIMARY KEY, v int UNIQUE DEFERRABLE)"]).await;
}

#[tokio::test]
async fn a_partition_s_own_deferrable_key_is_checked_at_the_commit() {
    swap_and_duplicate(&[
        "CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY RANGE (id)",
        "CREATE TABLE rest PARTITION OF t (UNIQUE (v) DEFERRABLE) DEFAULT",
    ])
    .await;
}

/// Asserts that a publisher's transaction may swap two values of `v`, but not leave a duplicate.
async fn swap_and_duplicate(tables: &[&str]) {
    let mut f = Following::of(tables).await;
    run(&mut f.client, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    let columns = ["id", "v"].map(|name| Column { name: name.into(), is_key: name == "id" }).into();
    let remote = Remote { id: 1, schema: "public".into(), name: "t".into(), columns, is_known_by_all: false };
    let set = |id: &'static str, v: &'static str| {
        Change::Update(1, None, vec![Value::Text(id.into()), Value::Text(v.into())])
    };
    let swap = [Change::Begin(1), Change::Table(remote), set("1", "2"), set("2", "1"), Change::Commit(2)];
    for change in swap.into_iter().chain([Change::Begin(3), set("1", "1")]) {
        f.applier.apply(change, false).await.unwrap();
    }
    assert_eq!(
        f.applier.apply(Change::Commit(4), false).await.unwrap_err().state,
        SqlState::UNIQUE_VIOLATION
    );
}

#[tokio::test]
async fn a_subscriber_with_rows_stays_with_its_publisher() {
    let mut f = Following::new().await;
    let store = Subscriptions::new(f.world.factory.services().kv.clone());
    f.world.factory.services().kv.vouch(meridian_types::Timestamp::ZERO).await.unwrap();
    let publisher = |lineage, system| Publisher { lineage, system: Some(system) };
    f.applier.check_publisher(publisher(5, 5), &store).await.unwrap();
    f.applier.check_publisher(publisher(7, 1), &store).await.expect("nothing has come yet");
    f.receive("t", insert("1")).await.unwrap();
    f.restart().await;
    for other in [publisher(8, 1), publisher(7, 2), publisher(0, 1)] {
        let refused = f.applier.check_publisher(other, &store).await.unwrap_err();
        assert!(refused.message.starts_with(meridian_catalog::FORKED), "{refused}");
    }
    f.applier.check_publisher(publisher(7, 1), &store).await.unwrap();
}

#[tokio::test]
async fn a_slot_that_another_client_has_moved_is_refused() {
    let mut f = Following::new().await;
    let store = Subscriptions::new(f.world.factory.services().kv.clone());
    f.applier.check_slot(100, &store).await.expect("tables that were not copied begin at the slot");
    f.receive("t", insert("1")).await.unwrap();
    f.restart().await;
    assert_eq!(f.applier.place(), 102);
    f.applier.check_slot(102, &store).await.unwrap();
    let refused = f.applier.check_slot(103, &store).await.unwrap_err();
    assert_eq!(refused.state, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
}

#[tokio::test]
async fn an_operator_can_accept_another_place_and_publisher() {
    let mut f = Following::new().await;
    let store = Subscriptions::new(f.world.factory.services().kv.clone());
    f.applier.check_publisher(Publisher { lineage: 7, system: None }, &store).await.unwrap();
    f.receive("t", insert("1")).await.unwrap();
    let advance = "SELECT pg_replication_origin_advance('pg_' || oid, '0/FF') FROM pg_subscription";
    run(&mut f.client, "ALTER SUBSCRIPTION s ENABLE").await;
    let refused = f.client.simple_query(advance, &mut TextSink::default()).await;
    assert_eq!(refused.unwrap_err().state, SqlState::OBJECT_IN_USE);
    run(&mut f.client, "ALTER SUBSCRIPTION s DISABLE").await;
    run(&mut f.client, advance).await;
    f.restart().await;
    f.applier.check_publisher(Publisher { lineage: 8, system: None }, &store).await.unwrap();
    f.applier.check_slot(0xff, &store).await.unwrap();
}

#[test]
fn a_history_file_tells_where_each_timeline_ends() {
    let history = "1\t0/3000158\tno recovery target specified\n\n3\t1/0\tbefore 2026-01-01\n";
    let ends = [1, 2, 3].map(|timeline| super::identity::end_of_timeline(history, timeline));
    assert_eq!(ends, [Some(0x300_0158), None, Some(1 << 32)]);
}
