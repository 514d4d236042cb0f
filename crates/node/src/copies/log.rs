//! The logs of tentative writes. They lie in the log engine, and share the fsyncs of the groups' logs.

use bytes::Bytes;
use meridian_keys::local;
use meridian_storage::{Family, StorageError, WriteBatch};
use meridian_types::{Key, Span};
use tokio::sync::oneshot;

use super::CopyStore;

/// A job of the log writer that belongs to no group.
pub(crate) struct Records {
    pub(crate) batch: WriteBatch,
    /// Dropped if the write fails.
    pub(crate) durable: oneshot::Sender<()>,
}

impl CopyStore {
    /// Queues a batch for the log engine. The receiver fails if it does not become durable.
    pub fn write_log(&self, batch: WriteBatch) -> oneshot::Receiver<()> {
        let (durable, written) = oneshot::channel();
        self.host.push_records(Records { batch, durable });
        written
    }

    /// The stored keys and values of the records above `after`, up to the one that reaches `bytes_max`.
    pub fn read_log(&self, after: &[u8], bytes_max: usize) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
        let span = local::all_tentative().intersect(&Span::new(Key::copy_from(after).next(), None));
        let (mut records, mut bytes) = (Vec::new(), 0);
        if span.is_empty() {
            return Ok(records);
        }
        let mut cursor = self.copies.disk.log_reader().cursor(Family::Node, &span);
        let mut more = cursor.first()?;
        while more && bytes < bytes_max {
            bytes += cursor.key().len() + cursor.value().len();
            records.push((Bytes::copy_from_slice(cursor.key()), Bytes::copy_from_slice(cursor.value())));
            more = cursor.next()?;
        }
        Ok(records)
    }
}
