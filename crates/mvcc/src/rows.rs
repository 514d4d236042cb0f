//! Many point reads through one cursor.

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{Cursor, Reader, Recall, StorageError};
use meridian_types::Timestamp;

use crate::{Marks, Seen, newest_shown, recalled};

/// Point reads that share one cursor. Cheaper than [`crate::get`] for many rows.
///
/// A key needs the same blocks whatever keys come before it. So a read that was divided among the readers' threads has
/// loaded all that its repetition needs.
pub struct Rows<'a> {
    reader: &'a dyn Reader,
    /// Seeks each row, with the help of the engine's bloom filters.
    cursor: Box<dyn Cursor + 'a>,
    marks: Option<&'a Marks>,
    sought: Vec<u8>,
}

impl<'a> Rows<'a> {
    pub fn new(reader: &'a dyn Reader, marks: Option<&'a Marks>) -> Self {
        Rows { reader, cursor: reader.rows(), marks, sought: Vec::new() }
    }

    /// As [`crate::get`].
    pub fn get(&mut self, key: &[u8], at: Timestamp) -> Result<Option<(Timestamp, Bytes)>, StorageError> {
        Ok(self.look(key, at)?.and_then(|seen| Some((seen.commit, seen.value?))))
    }

    /// As [`crate::look`].
    pub fn look(&mut self, key: &[u8], at: Timestamp) -> Result<Option<Seen>, StorageError> {
        self.sought.clear();
        version::push(&mut self.sought, key, at);
        let row = &self.sought[..self.sought.len() - version::SUFFIX_LEN];
        // A miss is not cached: the cursor's view of the engine is older than the ticket.
        if let Recall::Newest { at: commit, stored } = self.reader.recall(row)
            && let Some(seen) = recalled(row, (commit, &stored), at, self.marks)?
        {
            return Ok(Some(seen));
        }
        let in_row = |key: &[u8]| key.starts_with(row);
        if !self.cursor.seek(&self.sought)? || !in_row(self.cursor.key()) {
            return Ok(None);
        }
        newest_shown(&mut *self.cursor, at, self.marks, in_row)
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{Durability, Engine, MemoryEngine, WriteBatch};

    use super::*;

    #[test]
    fn near_and_far_keys_read_as_single_ones() {
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for key in 0..200_u8 {
            for at in 0..key % 13 {
                let value = (at % 4 != 3).then_some([key, at]);
                crate::write_version(
                    &mut batch,
                    &[key],
                    Timestamp::from_nanos(at.into()),
                    value.as_ref().map(|v| &v[..]),
                );
            }
        }
        engine.write(batch, Durability::Buffered).unwrap();
        let mut rows = Rows::new(&engine, None);
        for (step, at) in [(1, 99), (1, 3), (2, 0), (7, 5)] {
            for key in (0..=255).step_by(step) {
                let at = Timestamp::from_nanos(at);
                assert_eq!(rows.look(&[key], at), crate::look(&engine, &[key], at, None), "{key}");
            }
        }
    }
}
