//! Indexes that are probed often come into the page cache.

use bytes::Bytes;
use futures::executor::block_on;
use meridian_keys::{Direction, IndexId, KeyBuilder, TableId, index_span};
use meridian_rpc::ShardClient;
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response, Write};
use meridian_types::Key;

use super::cluster::*;
use crate::NodeOptions;

const ROWS: i64 = 1_000;

fn row(table: u64, id: i64) -> Key {
    let mut key = KeyBuilder::index(TableId::new(table), IndexId::PRIMARY);
    key.push_int(id, Direction::Ascending);
    key.finish()
}

fn read(cluster: &Cluster, op: ReadOp) -> ReadResult {
    let request = Request::Read { mode: ReadMode::Strong, ops: vec![op] };
    match block_on(cluster.node(0).call(node_id(0), GROUP, request)) {
        Ok(Response::Read { mut results, .. }) => results.remove(0),
        other => panic!("the read was answered by {other:?}"),
    }
}

#[test]
fn a_probed_index_leaves_the_engine_alone_but_for_its_changed_rows() {
    let mut cluster = Cluster::empty(1, NodeOptions { row_cache_bytes: 0, ..NodeOptions::default() });
    cluster.bootstrap(&[0], GROUP);
    let (old, new) = (Some(Bytes::from("old")), Some(Bytes::from("new")));
    for table in [100, 101] {
        let writes: Vec<_> = (0..ROWS).map(|id| Write { key: row(table, id), value: old.clone() }).collect();
        cluster.commit(0, GROUP, &writes);
    }
    cluster.node(0).keep_pages(10);
    eventually("the index is read", || {
        read(&cluster, ReadOp::Get(row(100, 7)));
        (cluster.node(0).counters().pages_warmed.get() == 1).then_some(())
    });
    let changes = [Write { key: row(100, 5), value: new.clone() }, Write { key: row(100, 6), value: None }];
    cluster.commit(0, GROUP, &changes);

    cluster.engines[0].data.miss_by(0, 1);
    let cold_reads = || cluster.node(0).counters().cold_reads.get();
    let before = cold_reads();
    for id in 7..ROWS {
        assert_eq!(read(&cluster, ReadOp::Get(row(100, id))), ReadResult::Value(old.clone()));
    }
    let span = index_span(TableId::new(100), IndexId::PRIMARY);
    let last = read(&cluster, ReadOp::Scan { span, reverse: true, limit_rows: 1, limit_bytes: 1 << 20 });
    assert!(matches!(last, ReadResult::Rows { rows, .. } if rows.get(0).0 == row(100, ROWS - 1).as_bytes()));
    assert_eq!(cold_reads(), before);

    for (key, value) in [(row(100, 5), new), (row(100, 6), None), (row(101, 5), old)] {
        assert_eq!(read(&cluster, ReadOp::Get(key)), ReadResult::Value(value));
    }
    for id in 0..20 {
        read(&cluster, ReadOp::Get(row(101, id)));
    }
    assert!(cold_reads() > before, "the other table is still read from the engine");
}
