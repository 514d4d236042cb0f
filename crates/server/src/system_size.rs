//! The size of the system's shard before its first flush.
//!
//! RocksDB estimates a span by its files, and the system's rows can stay in a write buffer for days.

use std::sync::Weak;
use std::time::{Duration, Instant};

use meridian_keys::version::versions_in;
use meridian_member::SYSTEM_GROUP;
use meridian_shard::ReplicaStatus;
use meridian_storage::{Engine, Family};
use meridian_storage_rocksdb::RocksEngine;
use meridian_types::Span;
use parking_lot::Mutex;

const COUNT_EVERY: Duration = Duration::from_secs(10);
/// Counting ends here for good, since its cost grows with the rows.
const COUNTED_MAX: u64 = 1 << 20;

/// Counts the rows of the system's shard in memory.
pub(crate) struct SystemSize {
    data: Weak<RocksEngine>,
    counted: Mutex<Option<(Instant, u64)>>,
}

impl SystemSize {
    pub(crate) fn new(data: Weak<RocksEngine>) -> Self {
        SystemSize { data, counted: Mutex::new(None) }
    }

    /// Gives the system's replica a size, if it is among these and has no files.
    pub(crate) fn fill(&self, replicas: &mut [ReplicaStatus]) {
        let Some(replica) = replicas.iter_mut().find(|r| r.descriptor.group == SYSTEM_GROUP && r.bytes == 0)
        else {
            return;
        };
        let mut counted = self.counted.lock();
        let known = (*counted).filter(|(at, bytes)| at.elapsed() < COUNT_EVERY || *bytes >= COUNTED_MAX);
        let (at, bytes) = known.unwrap_or_else(|| (Instant::now(), self.count(&replica.descriptor.span)));
        *counted = (bytes > 0).then_some((at, bytes));
        replica.bytes = bytes;
    }

    /// Reads from memory only, so a disk that hangs holds up no status.
    fn count(&self, span: &Span) -> u64 {
        let Some(data) = self.data.upgrade() else { return 0 };
        let mut cursor = data.cached_cursor(Family::Data, &versions_in(span));
        let (mut bytes, mut has_more) = (0, cursor.first());
        while has_more == Ok(true) && bytes < COUNTED_MAX {
            bytes += (cursor.key().len() + cursor.value().len()) as u64;
            has_more = cursor.next();
        }
        bytes
    }
}
