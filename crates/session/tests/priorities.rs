//! Priorities and limits of roles.

use std::pin::pin;
use std::time::Duration;

use meridian_kv_api::Awaited;
use meridian_types::Priority;
use tokio::time::timeout;

use super::{World, run_block};
use meridian_session::Session;
use meridian_session::SessionParams;

/// Long enough for any statement that does not wait. The clock of these tests is paused.
const A_WHILE: Duration = Duration::from_millis(500);

async fn expect(session: &mut Session, sql: &str, wanted: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(wanted) && out.contains("ERROR") == wanted.contains("ERROR"), "{sql}: {out}");
}

fn params(user: &str) -> SessionParams {
    SessionParams { user: user.into(), database: "defaultdb".into(), ..SessionParams::default() }
}

async fn log_in(world: &World, user: &str) -> Session {
    world.factory.open(params(user)).await.unwrap()
}

/// A cluster with the table `t`, and the role `app` that has this setting.
async fn cluster(setting: &str) -> (World, Session) {
    let world = World::new().await;
    let mut root = world.session().await;
    let setup = [
        "CREATE TABLE t (id int PRIMARY KEY, n int)",
        "INSERT INTO t VALUES (1, 0)",
        "GRANT ALL ON t TO PUBLIC",
        "CREATE ROLE app LOGIN CREATEROLE",
        "CREATE ROLE free LOGIN",
        "GRANT free TO app",
        &format!("ALTER ROLE app SET {setting}"),
    ];
    for sql in setup {
        expect(&mut root, sql, "").await;
    }
    (world, root)
}

#[tokio::test(start_paused = true)]
async fn a_role_raises_its_limit_by_no_route() {
    let (world, mut root) = cluster("role_memory_limit = '1MB'").await;
    let mut app = log_in(&world, "app").await;
    for sql in [
        "SET role_memory_limit = -1",
        "RESET role_memory_limit",
        "SELECT set_config('priority', 'high', false)",
        "ALTER ROLE app SET role_memory_limit = -1",
        "ALTER ROLE app RESET ALL",
        "CREATE ROLE other LOGIN",
        "ALTER ROLE free PASSWORD 'known'",
        "ALTER ROLE free RENAME TO other",
    ] {
        expect(&mut app, sql, "ERROR 42501").await;
    }
    for sql in [
        "SET priority = high",
        "ALTER DATABASE defaultdb SET role_memory_limit = -1",
        "ALTER ROLE app IN DATABASE defaultdb SET role_memory_limit = -1",
        "CREATE FUNCTION f() RETURNS int SET role_memory_limit = -1 LANGUAGE sql AS 'SELECT 1'",
    ] {
        expect(&mut root, sql, "ERROR 55P02").await;
    }
    let settings = vec![("options".to_owned(), "-c role_memory_limit=-1".to_owned())];
    assert!(world.factory.open(SessionParams { settings, ..params("app") }).await.is_err());

    let sort = "SELECT count(*) FROM (SELECT i FROM generate_series(1, 200000) i ORDER BY -i OFFSET 1) s";
    for sql in ["SET statement_memory_limit = '1GB'", "SET ROLE free", "DISCARD ALL"] {
        expect(&mut app, sql, "").await;
        expect(&mut app, sort, "ERROR 53200").await;
    }
    expect(&mut app, "SHOW role_memory_limit", "1MB").await;
    expect(&mut root, "ALTER ROLE app RESET role_memory_limit", "").await;
    expect(&mut app, sort, "199999").await;
    expect(&mut app, "SHOW role_memory_limit", "-1").await;
}

#[tokio::test(start_paused = true)]
async fn one_statement_cannot_fill_a_temporary_table_past_the_memory_of_its_role() {
    let (world, _root) = cluster("role_memory_limit = '1MB'").await;
    let mut app = log_in(&world, "app").await;
    let supervisor = app.supervisor();
    expect(&mut app, "CREATE TEMP TABLE own (id int PRIMARY KEY, note text)", "").await;
    for (rows, wanted) in [(2_000, "ERROR 53200"), (70, "")] {
        // Each insertion is far below the limit.
        let insert = "INSERT INTO own VALUES (i, repeat('x', 1000))";
        let fill = format!("DO $$ BEGIN FOR i IN 1..{rows} LOOP {insert}; END LOOP; END $$");
        supervisor.request(pin!(expect(&mut app, &fill, wanted))).await;
    }
    expect(&mut app, "SELECT count(*) + 7000 FROM own", "7070").await;
}

#[tokio::test(start_paused = true)]
async fn jobs_of_a_role_take_the_limits_of_its_member() {
    let (world, _root) = cluster("priority = low").await;
    let of_jobs = |user: &str| world.factory.services().job_account(user).role().priority();
    assert_eq!(["app", "free", "root"].map(of_jobs), [Priority::Low, Priority::Low, Priority::Normal]);
}

#[tokio::test(start_paused = true)]
async fn only_a_transaction_with_locks_keeps_its_place_while_it_is_idle() {
    let (world, mut root) = cluster("role_statement_limit = 1").await;
    let (mut first, mut second) = (log_in(&world, "app").await, log_in(&world, "app").await);
    expect(&mut first, "BEGIN; SELECT n FROM t", "(T)").await;
    expect(&mut second, "SELECT 1", "SELECT 1").await;
    expect(&mut first, "UPDATE t SET n = 1 WHERE id = 1", "UPDATE 1").await;
    {
        let mut waiting = pin!(run_block(&mut second, "SELECT n + 40 FROM t"));
        assert!(timeout(A_WHILE, &mut waiting).await.is_err());
        assert!(
            world.factory.services().sessions().iter().any(|session| session.awaits == Awaited::RoleLimit)
        );
        expect(&mut root, "SELECT waiting + 70 FROM meridian.role_usage WHERE role = 'app'", "71").await;
        expect(&mut first, "SELECT 1", "SELECT 1").await;
        expect(&mut first, "COMMIT", "COMMIT").await;
        assert!(waiting.await.contains("41"));
    }

    expect(&mut second, "SET statement_timeout = '1s'", "SET").await;
    expect(&mut first, "SELECT pg_advisory_lock(1)", "SELECT 1").await;
    expect(&mut second, "SELECT 1", "ERROR 57014").await;
    expect(&mut root, "SET CLUSTER SETTING roles.statement_wait_max = '10ms'", "").await;
    expect(&mut second, "SELECT 1", "ERROR 53000").await;
    expect(&mut first, "SELECT pg_advisory_unlock(1)", "SELECT 1").await;
    expect(&mut second, "SELECT 1", "SELECT 1").await;
}

#[tokio::test(start_paused = true)]
async fn a_later_transaction_of_a_higher_priority_takes_the_lock() {
    let (world, _root) = cluster("priority = low").await;
    let (mut low, mut normal) = (log_in(&world, "app").await, log_in(&world, "free").await);
    expect(&mut low, "BEGIN", "(T)").await;
    expect(&mut low, "UPDATE t SET n = n + 1 WHERE id = 1", "UPDATE 1").await;
    let wounds = expect(&mut normal, "UPDATE t SET n = n + 10 WHERE id = 1", "UPDATE 1");
    timeout(A_WHILE, wounds).await.expect("it does not wait");
    expect(&mut low, "COMMIT", "COMMIT").await;
    expect(&mut low, "SELECT n FROM t", "11").await;
}

#[tokio::test(start_paused = true)]
async fn limits_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    expect(&mut world.session().await, "ALTER ROLE root SET priority = high", "ERROR 0A000").await;
}
