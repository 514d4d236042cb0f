//! A reader that times each lookup and each seek by itself.
//!
//! A whole read may be thousands of those, and take long on a good disk. Steps of a cursor are too short to be timed; a
//! device that holds them up also holds up the probes.

use bytes::Bytes;
use meridian_storage::{Cursor, Entry, Family, Gaps, PageCache, Reader, Recall, StorageError, Ticket};
use meridian_types::{Span, Timestamp};

use super::Disk;
use super::timing::Operation;

/// Reads the data engine through its caches.
pub(crate) struct TimedReader<'a>(pub(super) &'a Disk);

struct TimedCursor<'a> {
    disk: &'a Disk,
    cursor: Box<dyn Cursor + 'a>,
}

impl Reader for TimedReader<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let _timed = self.0.begin(Operation::Read);
        self.0.reader().get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        Box::new(TimedCursor { disk: self.0, cursor: self.0.reader().cursor(family, span) })
    }

    fn versions_above<'a>(&'a self, span: &Span, floor: Timestamp) -> Box<dyn Cursor + 'a> {
        Box::new(TimedCursor { disk: self.0, cursor: self.0.reader().versions_above(span, floor) })
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        Box::new(TimedCursor { disk: self.0, cursor: self.0.reader().rows() })
    }

    fn recall(&self, row: &[u8]) -> Recall {
        self.0.reader().recall(row)
    }

    fn remember(&self, ticket: Ticket, row: &[u8], at: Timestamp, stored: &[u8]) {
        self.0.reader().remember(ticket, row, at, stored);
    }

    fn pages(&self) -> Option<&PageCache> {
        self.0.reader().pages()
    }

    fn gaps(&self) -> Option<&Gaps> {
        self.0.reader().gaps()
    }
}

impl Cursor for TimedCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        let _timed = self.disk.begin(Operation::Read);
        self.cursor.seek(key)
    }

    fn seek_before(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        let _timed = self.disk.begin(Operation::Read);
        self.cursor.seek_before(key)
    }

    fn first(&mut self) -> Result<bool, StorageError> {
        let _timed = self.disk.begin(Operation::Read);
        self.cursor.first()
    }

    fn last(&mut self) -> Result<bool, StorageError> {
        let _timed = self.disk.begin(Operation::Read);
        self.cursor.last()
    }

    fn next(&mut self) -> Result<bool, StorageError> {
        self.cursor.next()
    }

    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, StorageError> {
        self.cursor.next_entry()
    }

    fn prev(&mut self) -> Result<bool, StorageError> {
        self.cursor.prev()
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn value(&self) -> &[u8] {
        self.cursor.value()
    }
}
