//! A view of an engine that never waits for the disk.

use bytes::Bytes;
use meridian_types::{Span, Timestamp};

use crate::{Cursor, Engine, Family, Gaps, PageCache, Reader, Recall, StorageError, Ticket};

/// Reads what an engine has in memory. A read that needs the disk fails with [`StorageError::Miss`].
///
/// Invariant: any other answer is the one that the engine itself would give.
pub struct Cached<'a, E: ?Sized>(pub &'a E);

impl<E: Engine + ?Sized> Reader for Cached<'_, E> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.cached_get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.0.cached_cursor(family, span)
    }

    /// Always misses. The engine passes over most files, which is cheaper than a scan of their cached blocks.
    fn versions_above<'a>(&'a self, _span: &Span, _floor: Timestamp) -> Box<dyn Cursor + 'a> {
        Box::new(Missing)
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.0.cached_rows()
    }

    fn recall(&self, row: &[u8]) -> Recall {
        self.0.recall(row)
    }

    fn remember(&self, ticket: Ticket, row: &[u8], at: Timestamp, stored: &[u8]) {
        self.0.remember(ticket, row, at, stored);
    }

    fn pages(&self) -> Option<&PageCache> {
        self.0.pages()
    }

    fn gaps(&self) -> Option<&Gaps> {
        self.0.gaps()
    }
}

/// A cursor whose every move needs the disk.
struct Missing;

impl Cursor for Missing {
    fn seek(&mut self, _key: &[u8]) -> Result<bool, StorageError> {
        Err(StorageError::Miss)
    }

    fn seek_before(&mut self, _key: &[u8]) -> Result<bool, StorageError> {
        Err(StorageError::Miss)
    }

    fn first(&mut self) -> Result<bool, StorageError> {
        Err(StorageError::Miss)
    }

    fn last(&mut self) -> Result<bool, StorageError> {
        Err(StorageError::Miss)
    }

    fn next(&mut self) -> Result<bool, StorageError> {
        Err(StorageError::Miss)
    }

    fn prev(&mut self) -> Result<bool, StorageError> {
        Err(StorageError::Miss)
    }

    fn key(&self) -> &[u8] {
        panic!("the cursor is not on a key")
    }

    fn value(&self) -> &[u8] {
        panic!("the cursor is not on a key")
    }
}
