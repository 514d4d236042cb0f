//! An Execute with a row limit, as pgJDBC's `executeUpdate` and asyncpg's `fetchval` send it.

use std::time::Duration;

use meridian_kv_api::{KvError, RetryReason};

use super::walks::{run, value};
use super::{TextSink, World, error_text};
use meridian_session::{BindParams, Session};

const CONFLICT: KvError = KvError::Retry { reason: RetryReason::LocksLost };

async fn shop(world: &World, rows: u32) -> Session {
    let mut session = world.session().await;
    run(&mut session, "create table t (id int primary key, shelf int, stock int)").await;
    run(&mut session, &format!("insert into t select g, g, 10 from generate_series(1, {rows}) g")).await;
    session
}

/// Sends each statement with a limit of one row, and then Sync. An empty text fetches from the last portal again.
async fn limited(session: &mut Session, statements: &[&str]) -> String {
    let mut sink = TextSink::default();
    let sent = async {
        for sql in statements {
            if !sql.is_empty() {
                session.parse("", sql, &[]).await?;
                let params = BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] };
                session.bind("", "", params).await?;
            }
            session.execute("", 1, &mut sink).await?;
        }
        Ok(())
    };
    match sent.await.and(session.sync(&mut sink).await) {
        Ok(()) => sink.out,
        Err(e) => sink.out + &error_text(&e),
    }
}

const SELL: &str = "update t set stock = stock - 1 where shelf = 1";
const SELL_AND_SHOW: &str = "update t set stock = stock - 1 where shelf = 1 returning stock";

#[tokio::test(start_paused = true)]
async fn a_statement_waits_for_another_writer_and_then_succeeds() {
    let lock = "select stock from t where shelf = 1 for update";
    for (sql, answer) in [(SELL, "UPDATE 1\n"), (SELL_AND_SHOW, "8\nSUSPENDED\n"), (lock, "9\nSUSPENDED\n")] {
        for before in [
            "set default_transaction_isolation = 'read committed'",
            "set default_transaction_isolation = 'serializable'",
            // A replay of this block would answer differently, so only the statement may run again.
            "begin isolation level read committed; select sum(stock) from t",
        ] {
            let world = World::new().await;
            let (mut holder, mut client) = (shop(&world, 3).await, world.session().await);
            run(&mut holder, "begin; update t set stock = stock - 1 where id = 1").await;
            run(&mut client, before).await;
            let commit = async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                run(&mut holder, "commit").await
            };
            let statements = [sql];
            assert_eq!(tokio::join!(limited(&mut client, &statements), commit).0, answer, "{before}; {sql}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_locking_cursor_keeps_its_rows_when_one_has_changed() {
    // A statement before the FETCH makes the cursor read all of its rows.
    for between in ["show timezone", "select count(*) from t", "insert into t values (9, 9, 9)"] {
        let world = World::new().await;
        let (mut writer, mut client) = (shop(&world, 3).await, world.session().await);
        run(&mut client, "begin isolation level read committed").await;
        run(&mut client, "declare c cursor for select stock from t where shelf < 3 for update").await;
        run(&mut writer, "update t set stock = 4 where id = 2").await;
        run(&mut client, between).await;
        let fetched = super::run_block(&mut client, "fetch all c").await;
        assert!(fetched.ends_with("10\n4\nFETCH 2\n(T)\n"), "{between}: {fetched}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_conflict_at_sync_is_retried() {
    let list = "select id from t order by id";
    for (statements, answer, stock) in [
        (&[SELL][..], "UPDATE 1\n", "9"),
        (&[SELL_AND_SHOW], "9\nSUSPENDED\n", "9"),
        (&[SELL_AND_SHOW, SELL_AND_SHOW], "9\nSUSPENDED\n8\nSUSPENDED\n", "8"),
        (&[list, "", SELL], "1\nSUSPENDED\n2\nSUSPENDED\nUPDATE 1\n", "9"),
    ] {
        let world = World::new().await;
        let mut session = shop(&world, 3).await;
        world.kv.fail_next_commit(CONFLICT);
        assert_eq!(limited(&mut session, statements).await, answer, "{statements:?}");
        assert_eq!(value(&mut session, "select stock from t where id = 1").await, stock, "{statements:?}");
    }
}

const RESTOCKS: [&str; 4] = [
    "update t set stock = 20",
    "update t set stock = 20 returning id",
    "with changed as (update t set stock = 20 returning id) select * from changed",
    "select restock() from generate_series(1, 1)",
];
const RESTOCK: &str = "create function restock() returns void language sql as 'update t set stock = 20'";

#[tokio::test(start_paused = true)]
async fn a_cursor_does_not_see_a_later_write() {
    let world = World::new().await;
    let mut session = shop(&world, 2).await;
    run(&mut session, RESTOCK).await;
    for level in ["read committed", "repeatable read", "serializable"] {
        for sql in RESTOCKS {
            let open = format!("begin isolation level {level}; declare old cursor for select stock from t");
            run(&mut session, &open).await;
            limited(&mut session, &[sql]).await;
            assert_eq!(
                run(&mut session, "fetch all old").await,
                "[stock]\n10\n10\nFETCH 2\n(T)\n",
                "{level}: {sql}"
            );
            run(&mut session, "rollback").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_complete_after_its_first_row() {
    for sql in RESTOCKS {
        let world = World::new().await;
        let mut session = shop(&world, 5_000).await;
        run(&mut session, RESTOCK).await;
        session.expect_sync(true);
        limited(&mut session, &[sql]).await;
        assert_eq!(value(&mut session, "select count(*) from t where stock = 20").await, "5000", "{sql}");
    }
}

#[tokio::test]
async fn a_fetch_moves_its_cursor_at_once_and_sends_its_rows_in_parts() {
    for hold in ["", "with hold"] {
        let world = World::new().await;
        let mut session = shop(&world, 5).await;
        run(&mut session, &format!("begin; declare c scroll cursor {hold} for select id from t order by id"))
            .await;
        if !hold.is_empty() {
            run(&mut session, "commit").await;
        }
        assert_eq!(
            limited(&mut session, &["fetch 2 c", "", ""]).await,
            "1\nSUSPENDED\n2\nSUSPENDED\nFETCH 0\n"
        );
        assert_eq!(limited(&mut session, &["fetch 2 c", "fetch c"]).await, "3\nSUSPENDED\n5\nSUSPENDED\n");
        assert_eq!(
            limited(&mut session, &["fetch backward all c", ""]).await,
            "4\nSUSPENDED\n3\nSUSPENDED\n"
        );
        assert_eq!(limited(&mut session, &["fetch prior c"]).await, "FETCH 0\n");
    }
}

#[tokio::test]
async fn a_portal_makes_calls_only_for_the_rows_that_it_sends() {
    let world = World::new().await;
    let mut session = shop(&world, 5).await;
    run(&mut session, "create sequence s").await;
    assert_eq!(
        limited(&mut session, &["select nextval('s') from t", ""]).await,
        "1\nSUSPENDED\n2\nSUSPENDED\n"
    );
    assert_eq!(value(&mut session, "select nextval('s')").await, "3");
}

#[tokio::test]
async fn commands_and_small_inserts_heed_the_limit() {
    let world = World::new().await;
    let mut session = shop(&world, 5).await;
    let insert = "insert into t values (6, 6, 6), (7, 7, 7) returning id";
    assert_eq!(limited(&mut session, &[insert, "", ""]).await, "6\nSUSPENDED\n7\nSUSPENDED\nINSERT 0 0\n");
    for sql in [
        "show all",
        "explain select * from t order by stock",
        "explain analyze select * from t order by stock",
    ] {
        let told = limited(&mut session, &[sql, ""]).await;
        let suspensions: Vec<bool> = told.lines().map(|line| line == "SUSPENDED").collect();
        assert_eq!(suspensions, [false, true, false, true], "{sql}: {told}");
    }
}
