//! The secret by which the write-ahead log's records are told from users' bytes.
//!
//! A recycled file has earlier contents behind its last record, and a stored value among them may look like a record,
//! checksum and all. RocksDB would replay it. So each batch begins with bytes that are drawn when the engine opens, as
//! log data, which a replay ignores. A file's first record lies where no value can, and tells the seal of that file.
//!
//! Invariant: every write to RocksDB is a batch from [`Seal::batch`]. Recovery ends the log at any other.

/// A batch begins with its sequence number (8) and its count of changes (4).
pub(crate) const BATCH_HEADER: usize = 12;

const BYTES: usize = 8;

/// RocksDB's `kTypeLogData`, and the length.
const PREFIX: [u8; 2] = [3, BYTES as u8];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seal([u8; BYTES]);

impl Seal {
    pub(crate) fn new() -> Seal {
        Seal(meridian_encryption::random_bytes())
    }

    /// The seal of a record. Releases up to 0.5 have written none.
    pub(crate) fn of(record: &[u8]) -> Option<Seal> {
        record.get(BATCH_HEADER..)?.strip_prefix(&PREFIX)?.first_chunk().copied().map(Seal)
    }

    /// An empty batch with room for so many bytes.
    pub(crate) fn batch(self, bytes: usize) -> rocksdb::WriteBatch {
        let mut batch = rocksdb::WriteBatch::with_capacity_bytes(BATCH_HEADER + PREFIX.len() + BYTES + bytes);
        batch.put_log_data(self.0);
        batch
    }

    /// A batch that deletes a key of RocksDB's own family.
    pub(crate) fn deletion(self, key: &[u8]) -> rocksdb::WriteBatch {
        let mut batch = self.batch(0);
        batch.delete(key);
        batch
    }
}
