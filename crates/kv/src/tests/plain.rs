//! Reads without locks in read-write transactions.

use std::time::Duration;

use meridian_kv_api::{Kv, KvError, KvTxn, Locking, ReadWriteOptions, Reads, RetryReason, ScanRequest};
use meridian_types::Span;

use super::fake::*;
use crate::Gateway;

const CHANGED: KvError = KvError::Retry { reason: RetryReason::Changed };

fn reading(gateway: &Gateway, reads: Reads) -> Box<dyn KvTxn> {
    let txn = gateway.begin(ReadWriteOptions { reads, ..ReadWriteOptions::default() });
    txn.begin_statement();
    txn
}

async fn set(gateway: &Gateway, key: &str, value: &str) {
    let txn = begin(gateway);
    txn.write(put(key, value)).await.unwrap();
    txn.commit().await.unwrap();
}

fn all() -> ScanRequest {
    ScanRequest { span: Span::new(k("a"), None), reverse: false, limit: 100, locking: Locking::PLAIN }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_reads_locks_nothing_and_ends_without_a_message() {
    let (fake, gateway) = warm_cluster().await;
    let txn = reading(&gateway, Reads::Proved);
    assert_eq!(txn.get(k("b"), Locking::PLAIN).await, Ok(None));
    assert_eq!(txn.multi_get(vec![k("b"), k("i")], Locking::PLAIN).await, Ok(vec![None, None]));
    let trace = fake.trace();
    assert!(!trace.contains(" S Wait") && trace.lines().count() == 3, "{trace}");
    assert_eq!(txn.commit().await, Ok(None));
    drop(txn);
    settle().await;
    assert_eq!(fake.trace(), "");
}

#[tokio::test(start_paused = true)]
async fn the_commit_of_a_write_locks_and_compares_what_was_read() {
    let (fake, gateway) = warm_cluster().await;
    for changes in [false, true] {
        let txn = reading(&gateway, Reads::Proved);
        txn.get(k("b"), Locking::PLAIN).await.unwrap();
        txn.get(k("i"), Locking::PLAIN).await.unwrap();
        set(&gateway, if changes { "i" } else { "j" }, "1").await;
        txn.write(put("c", "2")).await.unwrap();
        fake.clock.advance(Duration::from_millis(1));
        fake.trace();
        let committed = txn.commit().await;
        let trace = fake.trace();
        assert!(trace.contains("S Wait: changed [b,b\\x00)"), "{trace}");
        assert!(trace.contains("S Wait: changed [i,i\\x00)"), "{trace}");
        assert_eq!(committed.is_ok(), !changes, "{committed:?}");
        assert_eq!(trace.contains("Rollback"), changes, "{trace}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_over_several_shards_is_compared_in_each_of_them() {
    let (fake, gateway) = warm_cluster().await;
    let txn = reading(&gateway, Reads::Proved);
    let mut rest = Some(all());
    while let Some(request) = rest {
        let page = txn.scan(request).await.unwrap();
        rest = page.resume.map(|span| ScanRequest { span, ..all() });
    }
    txn.write(put("c", "2")).await.unwrap();
    fake.clock.advance(Duration::from_millis(1));
    fake.trace();
    txn.commit().await.unwrap();
    let trace = fake.trace();
    for part in ["changed [a,h)", "changed [h,p)", "changed [p,~)"] {
        assert!(trace.contains(part), "{trace}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_row_under_a_lock_moves_the_snapshot_up_unless_something_else_has_changed() {
    let (_, gateway) = warm_cluster().await;
    for changes in [false, true] {
        let txn = reading(&gateway, Reads::Proved);
        txn.get(k("b"), Locking::PLAIN).await.unwrap();
        txn.begin_statement();
        let before = txn.read_timestamp().unwrap();
        set(&gateway, "i", "1").await;
        if changes {
            set(&gateway, "b", "1").await;
        }
        let locked = txn.get(k("i"), Locking::ROW).await;
        if changes {
            assert_eq!(locked, Err(CHANGED));
            assert!(!txn.begin_again(true), "an earlier statement has read it");
            assert_eq!(txn.write(put("b", "1")).await, Err(CHANGED), "and it stays dead");
        } else {
            assert_eq!(locked, Ok(Some(v("1"))));
            assert!(txn.read_timestamp().unwrap() > before);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn below_serializable_a_changed_row_ends_the_statement_or_the_transaction() {
    let (_, gateway) = warm_cluster().await;
    for reads in [Reads::Snapshot, Reads::Statement] {
        let txn = reading(&gateway, reads);
        txn.get(k("b"), Locking::PLAIN).await.unwrap();
        txn.begin_statement();
        txn.get(k("b"), Locking::PLAIN).await.unwrap();
        set(&gateway, "i", "1").await;
        assert_eq!(txn.get(k("i"), Locking::EXCLUSIVE).await, Ok(Some(v("1"))), "a constraint looks at it");
        assert_eq!(txn.get(k("i"), Locking::ROW.found()).await, Err(CHANGED));
        assert_eq!(txn.begin_again(true), reads == Reads::Statement);
        assert_eq!(txn.get(k("i"), Locking::ROW).await.is_ok(), reads == Reads::Statement);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_snapshot_is_proved_whatever_the_transaction_has_done() {
    let (fake, gateway) = warm_cluster().await;
    for (writes, changed) in [(true, "b"), (true, "c"), (true, "j"), (false, "b"), (false, "j")] {
        let old = gateway.now().unwrap().earliest();
        fake.clock.advance(Duration::from_millis(10));
        set(&gateway, changed, "1").await;
        fake.clock.advance(Duration::from_millis(10));
        let txn =
            gateway.begin(ReadWriteOptions { reads: Reads::Proved, old: Some(old), ..Default::default() });
        txn.begin_statement();
        fake.trace();
        txn.get(k("b"), Locking::PLAIN).await.unwrap();
        if writes {
            txn.leave_locks(true);
            txn.get(k("c"), Locking::ROW).await.unwrap();
            txn.write(put("c", "2")).await.unwrap();
        }
        let trace = fake.trace();
        assert!(!trace.contains(" Wait"), "no lock before the commit: {trace}");
        let is_outdated = changed == "b" || (writes && changed == "c");
        let expected = if is_outdated { Err(CHANGED) } else { Ok(writes) };
        assert_eq!(txn.commit().await.map(|at| at.is_some()), expected, "{writes} {changed}");
    }
}

#[tokio::test(start_paused = true)]
async fn locks_that_clients_ask_for_are_taken_at_an_old_snapshot_too() {
    let (fake, gateway) = warm_cluster().await;
    let old = Some(gateway.now().unwrap().earliest());
    let txn = gateway.begin(ReadWriteOptions { reads: Reads::Proved, old, ..Default::default() });
    txn.begin_statement();
    fake.trace();
    txn.get(k("c"), Locking::ROW).await.unwrap();
    let trace = fake.trace();
    assert!(trace.contains("X Wait"), "{trace}");
}

/// Makes a transaction a load, whose hidden writes lie from `b1` to `b3`.
async fn become_load(txn: &dyn KvTxn) {
    txn.write([put("b1", "own"), put("b3", "own")].concat()).await.unwrap();
    txn.send_buffer().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_load_keeps_its_snapshot_below_serializable() {
    for reads in [Reads::Statement, Reads::Snapshot] {
        let (fake, gateway) = warm_cluster().await;
        set(&gateway, "i", "old").await;
        let txn = reading(&gateway, reads);
        txn.take_snapshot();
        fake.clock.advance(Duration::from_millis(1));
        become_load(&*txn).await;
        set(&gateway, "i", "new").await;
        set(&gateway, "b2", "new").await;
        fake.trace();
        assert_eq!(txn.get(k("i"), Locking::PLAIN).await, Ok(Some(v("old"))), "{reads:?}");
        let page = txn.scan(ScanRequest { span: span("h", "p"), ..all() }).await.unwrap();
        assert_eq!(page.rows.last(), Some((&b"i"[..], &b"old"[..])), "{reads:?}");
        assert!(!fake.trace().contains(" S "), "nothing is locked");
        // Among its own hidden writes it reads under locks, and a newer row is a conflict.
        assert_eq!(txn.get(k("b11"), Locking::PLAIN).await, Ok(None));
        assert!(fake.trace().contains(" S "));
        assert_eq!(txn.get(k("b2"), Locking::PLAIN).await, Err(CHANGED), "{reads:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_validation_keeps_the_read_set() {
    for changes in [false, true] {
        let (fake, gateway) = warm_cluster().await;
        let txn = reading(&gateway, Reads::Proved);
        txn.get(k("i"), Locking::PLAIN).await.unwrap();
        become_load(&*txn).await;
        let savepoint = txn.savepoint();
        fake.state.lock().waits.push("changed");
        let read = tokio::time::timeout(Duration::from_millis(1), txn.get(k("c"), Locking::PLAIN));
        assert!(read.await.is_err(), "the validation waits");
        txn.rollback_to(savepoint).await.unwrap();
        set(&gateway, if changes { "i" } else { "j" }, "1").await;
        fake.clock.advance(Duration::from_millis(1));
        assert_eq!(txn.commit().await.err(), changes.then_some(CHANGED));
    }
}

#[tokio::test(start_paused = true)]
async fn skip_locked_asks_for_the_exclusive_lock_of_a_row_updated_in_a_span() {
    let (fake, gateway) = warm_cluster().await;
    let txn = reading(&gateway, Reads::Statement);
    let rows = ScanRequest { span: span("b", "d"), reverse: false, limit: 9, locking: Locking::UPDATE };
    txn.scan(rows).await.unwrap();
    txn.write(put("c", "own")).await.unwrap();
    fake.answer("NoWait", Err(meridian_shard::ShardError::WouldBlock));
    assert_eq!(txn.lock_free(vec![k("c")], Locking::ROW, 1).await.unwrap(), [None]);
    assert_eq!(txn.lock_free(vec![k("c")], Locking::ROW, 1).await.unwrap(), [Some(v("own"))]);
}
