//! A prepared transaction keeps its owner's identity and its advisory locks once its session has gone.

use super::{World, run_block};
use meridian_session::Session;

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// A node that knows version 4 of the cluster.
async fn upgraded() -> World {
    super::merging::node(World::new().await.kv, super::merging::AUTHORED).await
}

#[tokio::test]
async fn the_owner_is_a_role_and_not_its_name() {
    let world = upgraded().await;
    let mut s = world.session().await;
    run(&mut s, "create role app; set role app").await;
    run(&mut s, "begin; prepare transaction 'x'").await;
    run(&mut s, "reset role; alter role app rename to former; create role app").await;
    assert_eq!(run(&mut s, "select owner from pg_prepared_xacts").await, "[owner]\nformer\nSELECT 1\n");
    run(&mut s, "set role app").await;
    assert!(run_block(&mut s, "commit prepared 'x'").await.contains("42501"));
    run(&mut s, "set role former").await;
    run(&mut s, "commit prepared 'x'").await;
}

#[tokio::test]
async fn advisory_locks_last_until_the_transaction_is_finished() {
    let world = upgraded().await;
    let mut other = world.session().await;
    let free = "select pg_try_advisory_xact_lock_shared(1), pg_try_advisory_xact_lock_shared(2), pg_try_advisory_xact_lock(2)";
    for end in ["commit prepared 'x'", "rollback prepared 'x'"] {
        let mut s = world.session().await;
        run(&mut s, "begin; select pg_advisory_xact_lock(1), pg_advisory_xact_lock_shared(1)").await;
        run(&mut s, "select pg_advisory_xact_lock_shared(2); prepare transaction 'x'").await;
        assert!(run(&mut s, free).await.contains("f | t | f"));
        drop(s);
        assert!(run(&mut other, free).await.contains("f | t | f"));
        run(&mut other, end).await;
        assert!(run(&mut other, free).await.contains("t | t | t"), "{end}");
    }
    run(&mut other, "begin; select pg_advisory_lock(3), pg_advisory_xact_lock(3)").await;
    assert!(run_block(&mut other, "prepare transaction 'y'").await.contains("0A000"));
}
