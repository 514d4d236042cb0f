//! Writes under an imported snapshot.

use super::{World, run_block};
use meridian_session::Session;

/// A session that has imported a snapshot with the rows 1 and 2, and another one that has then changed row 2.
async fn sessions(world: &World, level: &str) -> (Session, Session) {
    let (mut importer, mut other) = (world.session().await, world.session().await);
    run_block(&mut other, "create table t (a int primary key, b int)").await;
    run_block(&mut other, "insert into t values (1, 1), (2, 2)").await;
    run_block(&mut other, "begin isolation level repeatable read").await;
    let exported = run_block(&mut other, "select pg_export_snapshot()").await;
    let snapshot = exported.lines().nth(1).unwrap();
    run_block(&mut importer, &format!("begin isolation level {level}")).await;
    assert_eq!(
        run_block(&mut importer, &format!("set transaction snapshot '{snapshot}'")).await,
        "SET\n(T)\n"
    );
    run_block(&mut other, "commit").await;
    assert_eq!(run_block(&mut other, "update t set b = 20 where a = 2").await, "UPDATE 1\n");
    (importer, other)
}

#[tokio::test]
async fn a_copy_has_the_rows_of_the_snapshot() {
    let world = World::new().await;
    let (mut importer, mut other) = sessions(&world, "repeatable read").await;
    assert_eq!(run_block(&mut importer, "create table kept as select * from t").await, "SELECT 2\n(T)\n");
    assert_eq!(run_block(&mut importer, "update t set b = 10 where a = 1").await, "UPDATE 1\n(T)\n");
    assert_eq!(run_block(&mut importer, "commit").await, "COMMIT\n");
    let sums = "select (select sum(b) from kept) || ' ' || sum(b) as sums from t";
    assert_eq!(run_block(&mut other, sums).await, "[sums]\n3 30\nSELECT 1\n");
}

#[tokio::test]
async fn a_row_that_has_changed_since_is_a_conflict() {
    let world = World::new().await;
    let (mut importer, _other) = sessions(&world, "repeatable read").await;
    let out = run_block(&mut importer, "update t set b = b + 1 where a = 2; commit").await;
    assert!(out.contains("ERROR 40001"), "{out}");
}

#[tokio::test]
async fn a_serializable_transaction_only_reads() {
    let world = World::new().await;
    let (mut importer, _other) = sessions(&world, "serializable").await;
    let out = run_block(&mut importer, "insert into t values (3, 3)").await;
    assert!(out.contains("ERROR 25006"), "{out}");
}

#[tokio::test]
async fn a_chained_transaction_has_a_snapshot_of_its_own() {
    for end in ["commit and chain", "rollback and chain"] {
        let world = World::new().await;
        let (mut importer, _other) = sessions(&world, "repeatable read").await;
        run_block(&mut importer, end).await;
        assert_eq!(run_block(&mut importer, "select b from t where a = 2").await, "[b]\n20\nSELECT 1\n(T)\n");
        assert_eq!(run_block(&mut importer, "update t set b = 21 where a = 2").await, "UPDATE 1\n(T)\n");
    }
}
