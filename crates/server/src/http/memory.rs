//! The metrics that account for a node's memory.

use meridian_node::Node;
use meridian_storage_rocksdb::EngineMetrics;

use super::metrics::write_gauge;

/// `node` is `None` until it has started.
pub(super) fn metrics(engines: &[EngineMetrics], node: Option<&Node>) -> String {
    let mut out = String::new();
    let mut gauge = |name: &str, help: &str, bytes: u64| write_gauge(&mut out, name, help, bytes as f64);
    gauge(
        "memory_heap_bytes",
        "Memory that the process has allocated outside of RocksDB, roughly.",
        meridian_budget::process_bytes().max(0).unsigned_abs() as u64,
    );
    // The engines share one block cache.
    let cache = engines.first().copied().unwrap_or_default();
    gauge("block_cache_bytes", "Blocks, filters and indexes in RocksDB's cache.", cache.block_cache);
    gauge("block_cache_pinned_bytes", "The part of them that cannot be evicted.", cache.block_cache_pinned);
    gauge("memtable_bytes", "RocksDB's write buffers.", engines.iter().map(|e| e.memtables).sum());
    gauge(
        "table_reader_bytes",
        "Memory that RocksDB holds for open files, outside of its cache.",
        engines.iter().map(|e| e.table_readers).sum(),
    );
    gauge("row_cache_bytes", "Memory of the cached rows.", node.map_or(0, Node::row_cache_bytes) as u64);
    gauge(
        "log_memory_bytes",
        "Entries of the replication logs that are kept in memory.",
        node.map_or(0, Node::log_memory_bytes) as u64,
    );
    out
}
