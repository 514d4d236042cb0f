//! Many point reads through one cursor.

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{Cursor, Family, Reader, Recall, StorageError};
use meridian_tuning::tunable;
use meridian_types::{Span, Timestamp};

use crate::{Marks, STEPS_BEFORE_SEEK, Seen, newest_shown, recalled};

tunable! {
    /// After this many ascending keys, the reads try to step from row to row.
    const ASCENDING_MIN: u32 = 16, small = 2;
}

/// Stepping is given up when it has failed this much more often than it has succeeded.
const STEPPING_CREDIT: u32 = 4;

/// Point reads that share one cursor. Cheaper than [`crate::get`] for many rows.
pub struct Rows<'a> {
    reader: &'a dyn Reader,
    /// Seeks each row, with the help of the engine's bloom filters.
    cursor: Box<dyn Cursor + 'a>,
    stepping: Option<Stepping<'a>>,
    marks: Option<&'a Marks>,
    sought: Vec<u8>,
    sought_before: Vec<u8>,
    ascending: u32,
}

/// A cursor for ascending keys that lie close together.
struct Stepping<'a> {
    cursor: Box<dyn Cursor + 'a>,
    is_on_key: bool,
    credit: u32,
}

impl Stepping<'_> {
    /// Moves forward to the first version at or after `sought`.
    fn advance(&mut self, sought: &[u8]) -> Result<bool, StorageError> {
        for _ in 0..STEPS_BEFORE_SEEK.get() {
            if self.is_on_key && self.cursor.key() >= sought {
                self.credit += 1;
                return Ok(true);
            }
            self.is_on_key = self.is_on_key && self.cursor.next()?;
        }
        self.credit -= 1;
        self.is_on_key = self.cursor.seek(sought)?;
        Ok(self.is_on_key)
    }
}

impl<'a> Rows<'a> {
    pub fn new(reader: &'a dyn Reader, marks: Option<&'a Marks>) -> Self {
        let (sought, sought_before) = (Vec::new(), Vec::new());
        Rows { reader, cursor: reader.rows(), stepping: None, marks, sought, sought_before, ascending: 0 }
    }

    /// As [`crate::get`].
    pub fn get(&mut self, key: &[u8], at: Timestamp) -> Result<Option<(Timestamp, Bytes)>, StorageError> {
        Ok(self.look(key, at)?.and_then(|seen| Some((seen.commit, seen.value?))))
    }

    /// As [`crate::look`].
    pub fn look(&mut self, key: &[u8], at: Timestamp) -> Result<Option<Seen>, StorageError> {
        std::mem::swap(&mut self.sought, &mut self.sought_before);
        self.sought.clear();
        version::push(&mut self.sought, key, at);
        let row = &self.sought[..self.sought.len() - version::SUFFIX_LEN];
        self.ascending = if row > self.sought_before.as_slice() { self.ascending + 1 } else { 0 };
        if self.ascending == ASCENDING_MIN.get() {
            ASCENDING_MIN.note_crossing();
            let cursor = self.reader.cursor(Family::Data, &Span::ALL);
            self.stepping = Some(Stepping { cursor, is_on_key: false, credit: STEPPING_CREDIT });
        }
        let in_row = |key: &[u8]| key.starts_with(row);
        match &mut self.stepping {
            Some(stepping) if self.ascending >= ASCENDING_MIN.get() && stepping.credit > 0 => {
                if !stepping.advance(&self.sought)? || !in_row(stepping.cursor.key()) {
                    return Ok(None);
                }
                let seen = newest_shown(&mut *stepping.cursor, at, self.marks, in_row)?;
                stepping.is_on_key = seen.is_some();
                Ok(seen)
            }
            _ => {
                // A miss is not cached: the cursor's view of the engine is older than the ticket.
                if let Recall::Newest { at: commit, stored } = self.reader.recall(row)
                    && let Some(seen) = recalled(row, (commit, &stored), at, self.marks)?
                {
                    return Ok(Some(seen));
                }
                if !self.cursor.seek(&self.sought)? || !in_row(self.cursor.key()) {
                    return Ok(None);
                }
                newest_shown(&mut *self.cursor, at, self.marks, in_row)
            }
        }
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
