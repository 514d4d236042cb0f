//! Reads without locks in read-write transactions.

use bytes::Bytes;
use meridian_types::{Key, Span, Timestamp};

use crate::{
    Kv, KvError, KvTxn, KvWrite, LockWait, Locking, MemoryKv, ReadWriteOptions, Reads, RetryReason,
    ScanRequest,
};

fn key(text: &str) -> Key {
    Key::copy_from(text.as_bytes())
}

async fn put(kv: &MemoryKv, rows: &[(&str, &'static str)]) {
    let txn = kv.begin(ReadWriteOptions::default());
    let write = |(k, value): &(&str, &'static str)| KvWrite { key: key(k), value: Some((*value).into()) };
    txn.write(rows.iter().map(write).collect()).await.unwrap();
    txn.commit().await.unwrap();
}

fn reading(kv: &MemoryKv, reads: Reads) -> Box<dyn KvTxn> {
    kv.begin(ReadWriteOptions { reads, ..ReadWriteOptions::default() })
}

const CHANGED: KvError = KvError::Retry { reason: RetryReason::Changed };

#[tokio::test]
async fn a_plain_read_locks_nothing_and_the_commit_proves_it() {
    let kv = MemoryKv::manual(Timestamp::from_nanos(10));
    put(&kv, &[("a", "1"), ("b", "1")]).await;
    for changes in [false, true] {
        let txn = reading(&kv, Reads::Proved);
        txn.begin_statement();
        assert!(txn.get(key("a"), Locking::PLAIN).await.unwrap().is_some());
        let other = if changes { "a" } else { "b" };
        put(&kv, &[(other, "2")]).await;
        txn.begin_statement();
        txn.write(vec![KvWrite { key: key("c"), value: Some("3".into()) }]).await.unwrap();
        let committed = txn.commit().await.map(|at| at.is_some());
        assert_eq!(committed, if changes { Err(CHANGED) } else { Ok(true) });
    }
}

#[tokio::test]
async fn a_page_is_proved_as_far_as_it_goes() {
    let kv = MemoryKv::manual(Timestamp::from_nanos(10));
    put(&kv, &[("a", "1"), ("b", "1"), ("d", "1")]).await;
    for (added, changes) in [("e", false), ("aa", true)] {
        let txn = reading(&kv, Reads::Proved);
        let request = ScanRequest { span: Span::ALL, reverse: false, limit: 2, locking: Locking::PLAIN };
        assert_eq!(txn.scan(request).await.unwrap().rows.len(), 2);
        put(&kv, &[(added, "2")]).await;
        txn.write(vec![KvWrite { key: key("z"), value: None }]).await.unwrap();
        assert_eq!(txn.commit().await.is_err(), changes, "{added}");
    }
}

#[tokio::test]
async fn the_first_updater_wins_and_a_statement_is_run_again() {
    let kv = MemoryKv::manual(Timestamp::from_nanos(10));
    put(&kv, &[("a", "1"), ("b", "1")]).await;
    for reads in [Reads::Snapshot, Reads::Statement] {
        let txn = reading(&kv, reads);
        txn.begin_statement();
        txn.get(key("b"), Locking::PLAIN).await.unwrap();
        txn.begin_statement();
        put(&kv, &[("a", "2")]).await;
        txn.get(key("b"), Locking::PLAIN).await.unwrap();
        put(&kv, &[("a", "3")]).await;
        assert!(txn.get(key("a"), Locking::EXCLUSIVE).await.is_ok(), "a constraint looks at it");
        assert_eq!(txn.get(key("a"), Locking::ROW.found()).await, Err(CHANGED));
        assert_eq!(txn.begin_again(true), reads == Reads::Statement);
        if reads == Reads::Statement {
            assert_eq!(txn.get(key("a"), Locking::PLAIN).await.unwrap(), Some("3".into()));
            assert_eq!(txn.get(key("a"), Locking::ROW).await.unwrap(), Some("3".into()));
        }
    }
}

#[tokio::test]
async fn only_free_rows_that_have_not_changed_are_locked() {
    let kv = MemoryKv::manual(Timestamp::from_nanos(10));
    put(&kv, &[("a", "1"), ("b", "1"), ("c", "1"), ("d", "1")]).await;
    let (first, second) = (reading(&kv, Reads::Proved), reading(&kv, Reads::Proved));
    let skip = Locking { wait: LockWait::SkipLocked, ..Locking::ROW };
    let find = ScanRequest { span: Span::ALL, reverse: false, limit: 9, locking: skip.to_find() };
    let keys = || ["a", "b", "c", "d"].map(key).to_vec();
    for txn in [&first, &second] {
        txn.begin_statement();
        assert_eq!(txn.scan(find.clone()).await.unwrap().rows.len(), 4);
    }
    put(&kv, &[("b", "2")]).await;
    let one = Some(Bytes::from("1"));
    assert_eq!(first.lock_free(keys(), skip, 1).await.unwrap(), [one.clone(), None, None, None]);
    assert_eq!(second.lock_free(keys(), skip, 2).await.unwrap(), [None, None, one.clone(), one]);
}
