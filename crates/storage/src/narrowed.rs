//! A cursor over a part of another cursor's span.

use meridian_types::Span;

use crate::{Cursor, Entry, StorageError};

/// Shows only the keys of a smaller span, so that several spans can share one cursor.
pub struct Narrowed<'a> {
    cursor: &'a mut dyn Cursor,
    span: &'a Span,
}

impl<'a> Narrowed<'a> {
    /// `span` must lie inside the span of `cursor`.
    pub fn new(cursor: &'a mut dyn Cursor, span: &'a Span) -> Self {
        Narrowed { cursor, span }
    }

    fn is_inside(&self) -> bool {
        self.span.contains(self.cursor.key())
    }
}

impl Cursor for Narrowed<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        Ok(self.cursor.seek(key.max(self.span.start.as_bytes()))? && self.is_inside())
    }

    fn seek_before(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        let key = self.span.end.as_ref().map_or(key, |end| key.min(end.as_bytes()));
        Ok(self.cursor.seek_before(key)? && self.is_inside())
    }

    fn first(&mut self) -> Result<bool, StorageError> {
        self.seek(self.span.start.as_bytes())
    }

    fn last(&mut self) -> Result<bool, StorageError> {
        match &self.span.end {
            Some(end) => self.seek_before(end.as_bytes()),
            None => Ok(self.cursor.last()? && self.is_inside()),
        }
    }

    fn next(&mut self) -> Result<bool, StorageError> {
        Ok(self.cursor.next()? && self.is_inside())
    }

    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, StorageError> {
        let span = self.span;
        Ok(self.cursor.next_entry()?.filter(|(key, _)| span.contains(key)))
    }

    fn prev(&mut self) -> Result<bool, StorageError> {
        Ok(self.cursor.prev()? && self.is_inside())
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn value(&self) -> &[u8] {
        self.cursor.value()
    }
}
