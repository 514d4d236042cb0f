//! Receipts between the sessions of one cluster.

use meridian_kv_api::Kv;
use meridian_services::receipts::token::{Receipt, Stamp};
use meridian_types::{Duration, Timestamp};

use super::{World, run_block};
use meridian_session::Session;

/// The only value of a result, or the SQLSTATE of its error.
async fn ask(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    match out.split_once("ERROR ") {
        Some((_, error)) => error[..5].to_owned(),
        None => out.lines().nth(1).unwrap_or_default().to_owned(),
    }
}

async fn stamp(session: &mut Session) -> Stamp {
    ask(session, "SHOW receipt").await.parse::<Receipt>().unwrap().stamps().next().unwrap()
}

fn text(stamp: Stamp) -> String {
    Receipt::default().with([stamp]).to_string()
}

/// A writer and a reader of bounded staleness, whose replica lags as far as it may.
async fn sessions() -> (World, Session, Session) {
    let world = World::new().await;
    world.kv.lag();
    let (mut writer, mut reader) = (world.session().await, world.session().await);
    run_block(&mut writer, "CREATE TABLE t (n int PRIMARY KEY)").await;
    run_block(&mut reader, "SET read_staleness = 'max 1h'").await;
    (world, writer, reader)
}

#[tokio::test]
async fn a_receipt_has_the_commit_and_is_passed_on() {
    let (_world, mut writer, mut reader) = sessions().await;
    assert!(stamp(&mut writer).await.at > Timestamp::ZERO, "a schema change counts");
    run_block(&mut writer, "SET report_receipt = on").await;
    let out = run_block(&mut writer, "INSERT INTO t VALUES (1)").await;
    let written = stamp(&mut writer).await;
    assert!(Some(written.at) >= writer.timestamps().commit);
    assert_eq!(out, format!("INSERT 0 1\nPARAMETER receipt={}\n", text(written)));

    run_block(&mut reader, &format!("SET after_receipt = '{}'", text(written))).await;
    assert_eq!(ask(&mut reader, "SELECT meridian.outcome(current_setting('receipt'))").await, "committed");
    assert_eq!(ask(&mut reader, "SELECT n FROM t").await, "1");
    let before = written.at.prev().as_nanos();
    run_block(&mut reader, &format!("SET read_staleness = 'read_timestamp {before}'")).await;
    assert_eq!(ask(&mut reader, "SELECT n FROM t").await, "22023");
    run_block(&mut reader, "RESET after_receipt").await;
    assert_eq!(stamp(&mut reader).await, written);
    run_block(&mut reader, "SET read_staleness = 'max 1h'").await;
    assert_eq!(ask(&mut reader, "SELECT n FROM t").await, "1");
    run_block(&mut reader, "DISCARD ALL").await;
    assert_eq!(stamp(&mut reader).await.at, Timestamp::ZERO);
}

#[tokio::test]
async fn reads_count_only_when_they_are_to_be_monotonic() {
    let (_world, _writer, mut reader) = sessions().await;
    run_block(&mut reader, "SELECT n FROM t").await;
    assert_eq!(stamp(&mut reader).await.at, Timestamp::ZERO);
    run_block(&mut reader, "SET monotonic_reads = on").await;
    run_block(&mut reader, "SELECT n FROM t").await;
    assert_eq!(Some(stamp(&mut reader).await.at), reader.timestamps().read);
}

#[tokio::test]
async fn a_bad_receipt_fails_statements_until_it_is_replaced() {
    let (world, mut writer, mut reader) = sessions().await;
    let good = stamp(&mut writer).await;
    assert_eq!(ask(&mut reader, "SET after_receipt = 'cookie'").await, "22023");
    assert_eq!(ask(&mut reader, "SELECT meridian.merge_receipts('', 'cookie')").await, "22023");
    let future = Stamp { at: world.kv.now().unwrap().latest() + Duration::from_secs(3_600), ..good };
    let (later_view, foreign) = (Stamp { view: 2, ..good }, Stamp { lineage: 9, ..good });
    for (given, expected) in [(future, "22023"), (later_view, "55000"), (foreign, "0"), (good, "0")] {
        let set = format!("SELECT set_config('after_receipt', '{}', false)", text(given));
        assert_eq!(ask(&mut reader, &set).await, text(given));
        assert_eq!(ask(&mut reader, "SELECT count(*) FROM t").await, expected);
    }
    let merge = format!("SELECT meridian.merge_receipts('{}', '{}')", text(good), text(foreign));
    assert_eq!(ask(&mut reader, "SHOW receipt").await, ask(&mut reader, &merge).await);
}

#[tokio::test]
async fn a_snapshot_from_before_the_receipt_is_not_read_again() {
    let (_world, mut writer, mut reader) = sessions().await;
    run_block(&mut reader, "BEGIN READ ONLY; SELECT n FROM t").await;
    run_block(&mut writer, "INSERT INTO t VALUES (1)").await;
    let set = format!("SELECT set_config('after_receipt', '{}', true)", text(stamp(&mut writer).await));
    run_block(&mut reader, &set).await;
    assert_eq!(ask(&mut reader, "SELECT n FROM t").await, "25001");
    run_block(&mut reader, &format!("ROLLBACK; BEGIN READ ONLY; {set}")).await;
    assert_eq!(ask(&mut reader, "SELECT n FROM t").await, "1");
}

#[tokio::test]
async fn a_stale_read_finds_a_new_table_with_its_first_rows() {
    let (_world, mut writer, mut reader) = sessions().await;
    run_block(&mut writer, "CREATE TABLE u (n int); INSERT INTO u VALUES (1)").await;
    assert_eq!(ask(&mut reader, "SELECT count(*) FROM u").await, "1");
}

#[tokio::test]
async fn a_receipt_does_not_drop_the_writes_of_temporary_tables() {
    let (_world, mut writer, mut reader) = sessions().await;
    ask(&mut writer, "CREATE TABLE other (n int)").await;
    let receipt = ask(&mut writer, "SHOW receipt").await;
    for sql in ["CREATE TEMP TABLE own (n int)", "BEGIN READ ONLY", "INSERT INTO own VALUES (1)"] {
        ask(&mut reader, sql).await;
    }
    ask(&mut reader, &format!("SET after_receipt = '{receipt}'")).await;
    let count = ask(&mut reader, "SELECT count(*) FROM own").await;
    assert!(["1", "25001"].contains(&count.as_str()), "{count}");
}
