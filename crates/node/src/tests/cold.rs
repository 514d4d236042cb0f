//! Reads and steps whose rows are not in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::executor::block_on;
use meridian_paxos::MemberKind;
use meridian_rpc::{Call, ShardClient};
use meridian_shard::{
    Expectation, LockMode, ReadMode, ReadOp, ReadResult, Request, Response, ShardError, WaitPolicy,
};
use meridian_storage::{
    Cursor, Durability, Engine, Family, MemoryEngine, NextRow, Reader, StorageError, WriteBatch,
};
use meridian_types::Span;
use parking_lot::RwLock;

use super::cluster::*;
use crate::NodeOptions;

/// An engine whose reads of rows hang while a test holds `hang`. Reads from memory never do.
struct Slow {
    engine: Arc<MemoryEngine>,
    hang: RwLock<()>,
    under_way: AtomicUsize,
}

impl Slow {
    /// Restarts node `i` on a slow disk, with empty caches.
    fn under(cluster: &mut Cluster, i: usize) -> Arc<Slow> {
        let engine = cluster.engines[i].data.clone();
        let slow = Arc::new(Slow { engine, hang: RwLock::new(()), under_way: AtomicUsize::new(0) });
        cluster.stop(i);
        cluster.start_on(i, slow.clone());
        slow
    }

    fn await_reads(&self, count: usize) {
        eventually("reads reach the disk", || (self.under_way.load(Ordering::SeqCst) == count).then_some(()));
    }
}

impl Reader for Slow {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        if family == Family::Data {
            self.under_way.fetch_add(1, Ordering::SeqCst);
            drop(self.hang.read());
            self.under_way.fetch_sub(1, Ordering::SeqCst);
        }
        self.engine.cursor(family, span)
    }
}

impl Engine for Slow {
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.engine.write(batch, durability)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.engine.sync()
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        self.engine.snapshot()
    }

    fn cached_cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.engine.cached_cursor(family, span)
    }

    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        self.engine.sorted_file(bytes, next)
    }

    fn place(&self, files: &Span) -> Result<(), StorageError> {
        self.engine.place(files)
    }
}

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// A lone node whose rows have their keys as values, and are not in memory.
fn cold_node() -> (Cluster, Arc<Slow>) {
    let mut cluster = Cluster::empty(1, NodeOptions::default());
    cluster.bootstrap(&[0], GROUP);
    cluster.commit(0, GROUP, &KEYS.map(|k| write(k, k)));
    let slow = Slow::under(&mut cluster, 0);
    cluster.await_leader(0, GROUP);
    cluster.commit(0, GROUP, &[write("warm", "1")]);
    assert!(cluster.read(0, 0, GROUP, ReadMode::Strong, "warm").unwrap().is_some());
    slow.engine.miss_by(0, 1);
    (cluster, slow)
}

fn call(cluster: &Cluster, i: usize, request: Request) -> Call {
    cluster.node(i).call(node_id(i), GROUP, request)
}

fn results(call: Call) -> Vec<ReadResult> {
    match block_on(call) {
        Ok(Response::Read { results, .. }) => results,
        other => panic!("the read was answered by {other:?}"),
    }
}

#[test]
fn cold_keys_are_read_side_by_side_while_cached_rows_are_served() {
    let (mut cluster, slow) = cold_node();
    let locking = ReadMode::Locking {
        txn: cluster.txn(0),
        mode: LockMode::Shared,
        wait: WaitPolicy::Wait,
        below_layer: None,
    };
    let gets = || KEYS.map(|k| ReadOp::Get(key(k))).to_vec();
    let span = Span::new(key("a"), Some(key("i")));
    let scan = ReadOp::Scan { span, reverse: false, limit_rows: 100, limit_bytes: 1 << 20 };
    let hang = slow.hang.write();
    let plain = call(&cluster, 0, Request::Read { mode: ReadMode::Strong, ops: gets() });
    let locked = call(&cluster, 0, Request::Read { mode: locking, ops: gets() });
    let scanned = call(&cluster, 0, Request::Read { mode: ReadMode::Strong, ops: vec![scan] });
    slow.await_reads(2 * KEYS.len() + 1);
    cluster.commit(0, GROUP, &[write("warm", "2")]);
    assert_eq!(cluster.read(0, 0, GROUP, ReadMode::Strong, "warm"), Ok(Some("2".into())));
    drop(hang);
    let values = KEYS.map(|k| ReadResult::Value(Some(k.into())));
    assert_eq!(results(plain), values);
    assert_eq!(results(locked), values);
    assert!(matches!(&results(scanned)[..], [ReadResult::Rows { rows, .. }] if rows.len() == KEYS.len()));
}

#[test]
#[should_panic(expected = "the holder of a replica's mutex waits for the disk")]
fn the_disk_refuses_the_holder_of_a_replica_s_mutex() {
    let cluster = Cluster::empty(1, NodeOptions::default());
    cluster.bootstrap(&[0], GROUP);
    let inner = &cluster.node(0).inner;
    let cell = inner.replicas.cells().get(GROUP).unwrap();
    let _core = cell.core.lock();
    inner.disk.sync_data().unwrap();
}

#[test]
fn the_checks_of_an_insert_are_fetched_side_by_side_without_the_lock_of_the_replica() {
    let (mut cluster, slow) = cold_node();
    let mut insert = commit_of(cluster.txn(0), vec![write("child", "1")]);
    let Request::Commit { reads, .. } = &mut insert else { panic!() };
    reads.expected = KEYS.map(|k| Expectation { key: key(k), exists: true }).to_vec();
    let hang = slow.hang.write();
    let inserted = call(&cluster, 0, insert);
    slow.await_reads(KEYS.len());
    cluster.commit(0, GROUP, &[write("warm", "2")]);
    slow.engine.miss_by(0, u64::MAX);
    drop(hang);
    assert!(matches!(block_on(inserted), Ok(Response::Committed { .. })));
}

#[test]
fn a_read_whose_replica_is_removed_meanwhile_does_not_find_its_row_absent() {
    let mut cluster = Cluster::empty(4, NodeOptions::default());
    cluster.bootstrap(&[0, 1, 2], GROUP);
    let slow = Slow::under(&mut cluster, 3);
    let at = cluster.commit(0, GROUP, &[write("j", "1"), write("k", "1")]);
    super::membership::change(&cluster, 3, Some(MemberKind::ReadOnly));
    assert!(cluster.read_at(3, GROUP, at, "j").is_some());
    slow.engine.miss_by(0, 1);
    let hang = slow.hang.write();
    let read = call(&cluster, 3, Request::Read { mode: ReadMode::At(at), ops: vec![ReadOp::Get(key("k"))] });
    slow.await_reads(1);
    super::membership::change(&cluster, 3, None);
    eventually("its rows go", || (cluster.node(3).counters().replicas_removed.get() == 1).then_some(()));
    drop(hang);
    assert_eq!(block_on(read), Err(ShardError::Overloaded.into()));
}
