//! Many small reads and locks: how many requests they take, and that their answers stay the same.

use std::time::Duration;

use meridian_keys::{Direction, IndexId, KeyBuilder, TableId};
use meridian_kv_api::{
    Batching, Kv, KvError, KvTxn, KvWrite, Locking, ReadWriteOptions, Reads, RetryReason, ScanRequest,
    SpansRequest,
};
use meridian_shard::ShardError;
use meridian_types::{Key, Span};

use super::fake::*;
use crate::Gateway;

/// A key of a table. Node 3 leads its shard.
fn key(columns: &[i64]) -> Key {
    let mut key = KeyBuilder::index(TableId::new(100), IndexId::PRIMARY);
    columns.iter().for_each(|column| key.push_int(*column, Direction::Ascending));
    key.finish()
}

async fn store(fake: &Fake, gateway: &Gateway, keys: impl IntoIterator<Item = Key>, value: Option<&str>) {
    let txn = begin(gateway);
    txn.write(keys.into_iter().map(|key| KvWrite { key, value: value.map(v) }).collect()).await.unwrap();
    txn.commit().await.unwrap();
    fake.clock.advance(Duration::from_millis(100));
    fake.trace();
}

fn batching(gateway: &Gateway, reads: Reads) -> Box<dyn KvTxn> {
    let txn = gateway.begin(ReadWriteOptions { reads, ..ReadWriteOptions::default() });
    txn.begin_statement();
    txn.set_batching(Batching { reads: true, locks: true, ..Batching::default() });
    txn
}

/// The reads since the last call: at the local replica, and at the leader.
fn reads(fake: &Fake) -> [usize; 2] {
    let trace = fake.trace();
    ["n1 g4 Read", "n3 g4 Read"].map(|start| trace.lines().filter(|line| line.starts_with(start)).count())
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_reads_stays_at_its_node_and_reads_ahead() {
    let (fake, gateway) = warm_cluster().await;
    store(&fake, &gateway, (0..1000).map(|id| key(&[2 * id])), Some("x")).await;
    let txn = batching(&gateway, Reads::Proved);
    for id in 0..2100 {
        assert_eq!(txn.get(key(&[id]), Locking::PLAIN).await.unwrap().is_some(), id % 2 == 0 && id < 2000);
    }
    let [local, leader] = reads(&fake);
    assert!(local < 40 && leader <= 2, "{local}, {leader}");
}

#[tokio::test(start_paused = true)]
async fn damage_beside_the_wanted_rows_fails_no_read() {
    let (fake, gateway) = warm_cluster().await;
    store(&fake, &gateway, (0..100).map(|id| key(&[2 * id, 0])), Some("x")).await;
    let txn = batching(&gateway, Reads::Proved);
    let (window, sweep) = (")x32", ")x128");
    for scan in [window, sweep] {
        fake.answer(scan, Err(ShardError::Damaged { key: key(&[61]) }));
    }
    for id in 0..30 {
        assert_eq!(txn.get(key(&[2 * id, 0]), Locking::PLAIN).await, Ok(Some(v("x"))));
    }
    assert!(fake.trace().contains(window));
    let spans = (0..100).map(|id| Span::prefix(&key(&[2 * id]))).collect();
    let request = SpansRequest { spans, reverse: false, limit: 5, locking: Locking::PLAIN };
    assert!(txn.scan_spans(request).await.unwrap().iter().all(|page| page.rows.len() == 1));
    assert!(fake.trace().contains(sweep));
}

#[tokio::test(start_paused = true)]
async fn many_spans_give_the_rows_that_each_gives_alone() {
    let (fake, gateway) = warm_cluster().await;
    store(&fake, &gateway, (0..300).flat_map(|id| (0..id % 5).map(move |n| key(&[id, n]))), Some("x")).await;
    for locking in [Locking::PLAIN, Locking::EXCLUSIVE] {
        for (step, reverse, limit) in [(1, false, usize::MAX), (1, true, 1), (3, true, 3), (3, false, 2)] {
            let txn = batching(&gateway, Reads::Proved);
            txn.write(vec![KvWrite { key: key(&[9, 9]), value: Some(v("own")) }]).await.unwrap();
            let spans: Vec<Span> = (0..100).rev().map(|id| Span::prefix(&key(&[id * step]))).collect();
            fake.trace();
            let pages =
                txn.scan_spans(SpansRequest { spans: spans.clone(), reverse, limit, locking }).await.unwrap();
            assert!(reads(&fake).iter().sum::<usize>() <= 3);
            txn.set_batching(Batching::default());
            for (span, page) in spans.into_iter().zip(pages) {
                assert_eq!(
                    page.rows,
                    txn.scan(ScanRequest { span, reverse, limit, locking }).await.unwrap().rows
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_lock_fails_the_commit_if_its_answer_has_changed() {
    let (old, new) = (Some("old"), Some("new"));
    for (locking, before, meanwhile, holds) in [
        (Locking::EXCLUSIVE, None, None, true),
        (Locking::EXCLUSIVE, None, new, false),
        (Locking::KEY_SHARE, old, new, true),
        (Locking::KEY_SHARE, old, None, false),
        (Locking::UPDATE, old, old, true),
        (Locking::UPDATE, old, new, false),
    ] {
        let (fake, gateway) = warm_cluster().await;
        store(&fake, &gateway, (0..1500).map(|id| key(&[id])), before).await;
        let txn = batching(&gateway, Reads::Proved);
        for id in 0..1500 {
            assert_eq!(txn.get(key(&[id]), locking).await.unwrap(), before.map(v));
        }
        let [local, leader] = reads(&fake);
        assert!(local < 40 && leader < 80 && txn.has_late_locks(), "{local}, {leader}");
        store(&fake, &gateway, [key(&[1400])], meanwhile).await;
        txn.write(vec![KvWrite { key: key(&[-1]), value: None }]).await.unwrap();
        let conflict = KvError::Retry { reason: RetryReason::Changed };
        assert_eq!(txn.commit().await.err(), (!holds).then_some(conflict), "{locking:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rows_are_locked_at_once_below_serializable() {
    let (fake, gateway) = warm_cluster().await;
    store(&fake, &gateway, (0..200).map(|id| key(&[id])), Some("x")).await;
    for level in [Reads::Snapshot, Reads::Statement] {
        let txn = batching(&gateway, level);
        for id in 0..200 {
            txn.get(key(&[id]), Locking::UPDATE).await.unwrap();
        }
        assert!(!txn.has_late_locks());
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_lock_of_a_span_notices_a_new_row() {
    for parent in [150, 500] {
        let (fake, gateway) = warm_cluster().await;
        store(&fake, &gateway, (0..200).map(|id| key(&[id, 0])), Some("x")).await;
        let txn = batching(&gateway, Reads::Proved);
        for id in 0..200 {
            let pages = txn.scan_many(vec![Span::prefix(&key(&[id]))], Locking::EXCLUSIVE).await.unwrap();
            assert_eq!(pages[0].rows.len(), 1);
        }
        assert!(reads(&fake)[1] < 80);
        store(&fake, &gateway, [key(&[parent, 1])], Some("x")).await;
        assert_eq!(txn.take_late_locks().await.is_ok(), parent == 500);
    }
}
