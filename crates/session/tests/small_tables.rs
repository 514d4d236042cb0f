//! Small tables are changed in one step, and all others by jobs.

use meridian_catalog::JobWork;

use super::{World, jobs, run_block};
use meridian_session::Session;

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// Jobs that have worked on rows in use. Those that remove old rows do not count.
async fn long_changes(world: &World) -> usize {
    jobs::all(world).await.iter().filter(|job| !matches!(job.work, JobWork::Clean { .. })).count()
}

async fn with_table(world: &World, rows: usize) -> Session {
    let mut session = world.session().await;
    run(&mut session, "SET CLUSTER SETTING schema_changes.small_table_rows = 10").await;
    run(&mut session, "CREATE TABLE t (id int PRIMARY KEY, a int, b int)").await;
    run(&mut session, &format!("INSERT INTO t SELECT g, g, 1 FROM generate_series(1, {rows}) g")).await;
    session
}

#[tokio::test]
async fn a_table_below_the_setting_needs_no_job() {
    let world = World::new().await;
    let mut session = with_table(&world, 9).await;
    for change in [
        "CREATE UNIQUE INDEX ON t (a)",
        "ALTER TABLE t ADD CHECK (a > 0), ALTER b SET NOT NULL",
        "ALTER TABLE t ADD FOREIGN KEY (b) REFERENCES t",
        "ALTER TABLE t ALTER a TYPE numeric",
    ] {
        run(&mut session, change).await;
        run(&mut session, "SELECT meridian.check_table('t')").await;
        assert_eq!(long_changes(&world).await, 0, "{change}");
    }
    for (row, state) in
        [("20, 1, 1", "23505"), ("20, 0, 1", "23514"), ("20, 20, NULL", "23502"), ("20, 20, 99", "23503")]
    {
        let out = run_block(&mut session, &format!("INSERT INTO t VALUES ({row})")).await;
        assert!(out.contains(state), "{row}: {out}");
    }
    run(&mut session, "INSERT INTO t VALUES (10, 10, 1)").await;
    run(&mut session, "CREATE INDEX ON t (a, b)").await;
    assert_eq!(long_changes(&world).await, 1, "ten rows are not fewer than ten");
}

#[tokio::test]
async fn rows_that_break_the_change_leave_the_table_as_it_was() {
    let world = World::new().await;
    let mut session = with_table(&world, 2).await;
    assert!(run_block(&mut session, "CREATE UNIQUE INDEX ON t (b)").await.contains("23505"));
    assert!(run_block(&mut session, "ALTER TABLE t ADD CHECK (a > 1)").await.contains("23514"));
    run(&mut session, "INSERT INTO t VALUES (3, 0, 1)").await;
}

#[tokio::test]
async fn an_open_writer_does_not_hold_the_change_up() {
    let world = World::new().await;
    let mut session = with_table(&world, 2).await;
    let mut writer = world.session().await;
    run(&mut writer, "BEGIN").await;
    run(&mut writer, "UPDATE t SET a = 7 WHERE id = 1").await;
    run(&mut session, "CREATE INDEX ON t (a)").await;
    assert_eq!(long_changes(&world).await, 1, "the row's lock makes a job of it");
    run(&mut writer, "COMMIT").await;
    run(&mut session, "SELECT meridian.check_table('t')").await;
    assert_eq!(run(&mut session, "SELECT id FROM t WHERE a = 7").await, "[id]\n1\nSELECT 1\n");
}

#[tokio::test]
async fn truncate_changes_the_catalog_only_for_many_rows_or_a_used_sequence() {
    let world = World::new().await;
    let mut session = with_table(&world, 500).await;
    run(&mut session, "CREATE TABLE u (id serial)").await;
    let files = "SELECT relname, relfilenode FROM pg_class WHERE oid > 16384 ORDER BY 1";
    let before = run(&mut session, files).await;
    run(&mut session, "TRUNCATE t, u RESTART IDENTITY").await;
    assert_eq!(run(&mut session, files).await, before);
    run(&mut session, "INSERT INTO t SELECT generate_series(1, 2000)").await;
    run(&mut session, "TRUNCATE t").await;
    assert_ne!(run(&mut session, files).await, before);
    assert_eq!(jobs::all(&world).await.len(), 1, "a job abandons the old storage");
}

#[tokio::test]
async fn truncate_keeps_split_points_with_new_storage_and_without() {
    let world = World::new().await;
    let mut session = with_table(&world, 1).await;
    run(&mut session, "SELECT meridian.split_at('t', 1000)").await;
    let point =
        "SELECT 1 FROM meridian.shards WHERE start_key = '/' || pg_relation_filenode('t') || '/1/1000'";
    for (switch, new_storages) in [("off", 0), ("on", 1)] {
        run(&mut session, &format!("SET enable_quick_truncate = {switch}")).await;
        run(&mut session, "INSERT INTO t SELECT generate_series(2, 2000)").await;
        run(&mut session, "TRUNCATE t").await;
        assert_eq!(jobs::all(&world).await.len(), new_storages);
        assert!(run(&mut session, point).await.ends_with("SELECT 1\n"));
    }
}

#[tokio::test]
async fn a_job_checks_a_new_column_with_its_collation() {
    let world = World::new().await;
    let mut session = with_table(&world, 20).await;
    run(&mut session, "ALTER TABLE t ADD c text COLLATE \"de-x-icu\" DEFAULT 'ä' CHECK (c < 'b')").await;
    assert_eq!(long_changes(&world).await, 1);
}

#[tokio::test]
async fn a_lost_change_of_a_table_is_named() {
    let world = World::new().await;
    let mut session = with_table(&world, 1200).await;
    let id = jobs::table(&world, "t").await.id.0;
    for (sql, expected) in
        [("TRUNCATE t", "truncate"), ("ALTER TABLE t ADD c int", "alter"), ("DROP TABLE t", "drop")]
    {
        let before = world.factory.services().catalog.latest();
        run(&mut session, sql).await;
        let change =
            meridian_schema::stored::table_change(&before, &world.factory.services().catalog.latest(), id);
        assert_eq!(change, Some(("defaultdb.public.t".to_owned(), expected)));
    }
}
