//! Commit timestamps beside other sessions, policies, backups and upgrades.

use meridian_types::Gate;

use super::backups::{Place, in_database, run};
use super::{World, run_block};

const TABLE: &str = "CREATE TABLE t (n int, at spanner.commit_timestamp PRIMARY KEY DEFAULT spanner.pending_commit_timestamp())";

#[tokio::test]
async fn writers_of_pending_keys_do_not_wait_and_sort_by_their_commits() {
    let world = World::at(Gate::Sql5).await;
    let (mut slow, mut quick) = (world.session().await, world.session().await);
    run(&mut slow, TABLE).await;
    run(&mut slow, "BEGIN; INSERT INTO t VALUES (2)").await;
    run(&mut quick, "COPY t (n) FROM STDIN\n\\copy\n1\n").await;
    run(&mut slow, "COMMIT").await;
    assert_eq!(run(&mut quick, "SELECT n FROM t ORDER BY at").await, "[n]\n1\n2\nSELECT 2\n");
}

#[tokio::test]
async fn a_policy_cannot_read_a_pending_value() {
    let world = World::at(Gate::Sql5).await;
    let mut session = world.session().await;
    run(&mut session, TABLE).await;
    let policies = "CREATE ROLE app; GRANT ALL ON t TO app; ALTER TABLE t ENABLE ROW LEVEL SECURITY;
        CREATE POLICY writes ON t FOR INSERT WITH CHECK (n > 0); CREATE POLICY reads ON t FOR SELECT USING (at < now())";
    run(&mut session, policies).await;
    run(&mut session, "SET ROLE app; INSERT INTO t VALUES (1)").await;
    for sql in ["INSERT INTO t VALUES (2) RETURNING n", "INSERT INTO t VALUES (2); SELECT n FROM t"] {
        let out = run_block(&mut session, sql).await;
        assert!(out.contains("ERROR 0A000: cannot read a pending"), "{sql}: {out}");
    }
}

#[tokio::test]
async fn a_restore_keeps_the_values_the_type_and_the_default() {
    let (world, place) = (World::at(Gate::Sql5).await, Place::new("commit-timestamps"));
    let mut session = world.session().await;
    for sql in
        [TABLE, "INSERT INTO t VALUES (1)", "CREATE VIEW v AS SELECT n, at::spanner.commit_timestamp FROM t"]
    {
        run(&mut session, sql).await;
    }
    run(&mut session, &format!("BACKUP DATABASE defaultdb INTO {}", place.url())).await;
    run(&mut session, &format!("RESTORE DATABASE defaultdb FROM {} INTO copy", place.url())).await;
    let mut copy = in_database(&world, "copy").await;
    run(&mut copy, "INSERT INTO t VALUES (2)").await;
    let first = "SELECT n, at, pg_typeof(at) FROM v ORDER BY at LIMIT 1";
    assert_eq!(run(&mut copy, first).await, run(&mut session, first).await);
}

#[tokio::test(start_paused = true)]
async fn the_type_waits_for_version_5() {
    let world = World::at(Gate::Sql4).await;
    let mut session = world.session().await;
    assert!(run_block(&mut session, TABLE).await.starts_with("ERROR 0A000"));
    world.factory.services().open_gate(Gate::Sql5).await.unwrap();
    run(&mut session, TABLE).await;
}

#[tokio::test]
async fn only_a_real_read_of_a_pending_value_is_refused() {
    let mut session = World::at(Gate::Sql5).await.session().await;
    run(&mut session, TABLE).await;
    let objects = "CREATE VIEW v AS TABLE t; CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN NEW.n := length('a new row'); /* not old */ RETURN NEW; END $$;
        CREATE TRIGGER keep BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION keep();
        CREATE TRIGGER keep INSTEAD OF INSERT ON v FOR EACH ROW EXECUTE FUNCTION keep()";
    run(&mut session, objects).await;
    let written = run(&mut session, "INSERT INTO t VALUES (1) RETURNING xmin::text").await;
    assert_eq!(run(&mut session, "SELECT xmin::text FROM t").await.lines().nth(1), written.lines().nth(1));
    let sql = "INSERT INTO v VALUES (1, spanner.pending_commit_timestamp()) RETURNING at";
    assert!(run_block(&mut session, sql).await.contains("ERROR 0A000: cannot read a pending"));
}
