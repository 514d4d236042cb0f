//! Holes: spans of keys whose contents a bad block has made unknown (docs/decisions/0121).
//!
//! An engine that removes a bad block loses puts and deletions alike. Inside the block's span a key may then be
//! missing, have an older value, or be back from the dead. A reader must therefore fail wherever it *passes* a hole,
//! and not only where it finds a key in one.

use bytes::{Buf, BufMut, Bytes};
use meridian_types::{Key, Span};

use crate::{Cursor, Family, StorageError};

/// The first byte of encoded holes. No text begins with it.
const FORMAT: u8 = 0;

/// Bytes of a version's key behind its row.
const VERSION_SUFFIX: usize = 8;

/// Keys of one family whose contents are unknown.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Hole {
    /// The family.
    pub family: Family,
    /// The keys.
    pub span: Span,
}

/// The files that [`crate::Engine::verify`] reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// The files in which a read or a compaction has failed.
    Suspects,
    /// The files of all families but [`Family::Data`].
    Records,
    /// The next files of a pass over all of them: whole files, until they have this many bytes.
    Next(u64),
}

/// The result of [`crate::Engine::verify`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verified {
    /// The size of the files that were read.
    pub bytes: u64,
    /// Bad blocks that were mended without a loss of keys.
    pub restored: u64,
    /// Bad blocks that were removed, and have left holes.
    pub removed: u64,
    /// No file is left for the present pass.
    pub is_complete: bool,
}

/// Makes a hole durable. The engine removes the bad block only after `Ok`.
pub type MarkHole<'a> = dyn FnMut(&Hole) -> Result<(), StorageError> + 'a;

/// A set of holes. Invariant: they ascend, none is empty, and no two touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holes(Vec<Hole>);

impl Holes {
    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The holes, in ascending order.
    pub fn list(&self) -> &[Hole] {
        &self.0
    }

    /// Adds a hole, and joins it with those that it touches.
    pub fn insert(&mut self, Hole { family, mut span }: Hole) {
        if span.is_empty() {
            return;
        }
        let reaches = |a: &Span, b: &Span| a.end.as_ref().is_none_or(|end| *end >= b.start);
        self.0.retain(|other| {
            let touches =
                other.family == family && reaches(&other.span, &span) && reaches(&span, &other.span);
            if touches {
                span.start = span.start.clone().min(other.span.start.clone());
                span.end = span.end.take().zip(other.span.end.clone()).map(|(a, b)| a.max(b));
            }
            !touches
        });
        self.0.push(Hole { family, span });
        self.0.sort();
    }

    /// Takes a span out of the holes.
    pub fn remove(&mut self, family: Family, span: &Span) {
        for hole in std::mem::take(&mut self.0) {
            if hole.family != family || hole.span.intersect(span).is_empty() {
                self.0.push(hole);
                continue;
            }
            let below = Span::new(hole.span.start, Some(span.start.clone()));
            let above = span.end.clone().map(|end| Span::new(end, hole.span.end));
            let left = [Some(below), above].into_iter().flatten().filter(|part| !part.is_empty());
            self.0.extend(left.map(|span| Hole { family, span }));
        }
    }

    /// The parts of the holes that lie in a span, in ascending order.
    pub fn within(&self, family: Family, span: &Span) -> Vec<Span> {
        let parts = self.0.iter().filter(|hole| hole.family == family).map(|hole| hole.span.intersect(span));
        parts.filter(|part| !part.is_empty()).collect()
    }

    /// True if a hole has keys in the span.
    pub fn overlaps(&self, family: Family, span: &Span) -> bool {
        !self.within(family, span).is_empty()
    }

    /// Fails with [`StorageError::Damaged`] for a key in a hole.
    pub fn check(&self, family: Family, key: &[u8]) -> Result<(), StorageError> {
        if self.0.iter().any(|hole| hole.family == family && hole.span.contains(key)) {
            return Err(StorageError::Damaged { family, key: Key::copy_from(key) });
        }
        Ok(())
    }

    /// Wraps a cursor over `span`, so that a move into or across a hole fails with [`StorageError::Damaged`].
    pub fn fence<'a>(
        &self,
        family: Family,
        span: &Span,
        cursor: Box<dyn Cursor + 'a>,
    ) -> Box<dyn Cursor + 'a> {
        let holes = self.within(family, span);
        if holes.is_empty() { cursor } else { Box::new(FencedCursor { cursor, family, holes, row: None }) }
    }

    /// Like [`Holes::fence`], for a cursor of [`crate::Reader::rows`]. Only holes in the sought row count.
    pub fn fence_rows<'a>(&self, cursor: Box<dyn Cursor + 'a>) -> Box<dyn Cursor + 'a> {
        let (family, holes) = (Family::Data, self.within(Family::Data, &Span::ALL));
        Box::new(FencedCursor { cursor, family, holes, row: Some(Span::ALL) })
    }

    /// For each hole its family, its start and its end. An empty end stands for none.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        for Hole { family, span } in &self.0 {
            out.put_u8(*family as u8);
            for key in [&span.start, span.end.as_ref().unwrap_or(&Key::MIN)] {
                out.put_u32(u32::try_from(key.as_bytes().len()).expect("a key fits into 4 GiB"));
                out.put_slice(key.as_bytes());
            }
        }
        out.into()
    }

    /// `None` for bytes that [`Holes::encode`] has not made.
    pub fn decode(mut bytes: Bytes) -> Option<Holes> {
        fn key(bytes: &mut Bytes) -> Option<Key> {
            let length = bytes.try_get_u32().ok()? as usize;
            (length <= bytes.len()).then(|| Key::new(bytes.split_to(length)))
        }
        bytes.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        let mut holes = Holes::default();
        while let Ok(ordinal) = bytes.try_get_u8() {
            let family = *Family::ALL.get(usize::from(ordinal))?;
            let (start, end) = (key(&mut bytes)?, key(&mut bytes)?);
            holes.insert(Hole { family, span: Span::new(start, (end != Key::MIN).then_some(end)) });
        }
        Some(holes)
    }
}

struct FencedCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    family: Family,
    /// The holes within the cursor's span, ascending.
    holes: Vec<Span>,
    /// For a cursor that goes from row to row: the row that was sought last.
    row: Option<Span>,
}

impl FencedCursor<'_> {
    /// The first unknown key at or after `from`.
    fn ahead(&self, from: &[u8]) -> Option<Key> {
        let hole =
            self.holes.iter().find(|hole| hole.end.as_ref().is_none_or(|end| end.as_bytes() > from))?;
        let first = if hole.contains(from) { Key::copy_from(from) } else { hole.start.clone() };
        self.row.as_ref().is_none_or(|row| row.contains(first.as_bytes())).then_some(first)
    }

    /// The last hole with keys below `from`, or the last of all.
    fn behind(&self, from: Option<&[u8]>) -> Option<Span> {
        self.holes.iter().rfind(|hole| from.is_none_or(|from| hole.start.as_bytes() < from)).cloned()
    }

    fn moved_up(&self, is_on_key: bool, unknown: Option<Key>) -> Result<bool, StorageError> {
        match unknown {
            Some(key) if !is_on_key || key.as_bytes() <= self.cursor.key() => {
                Err(StorageError::Damaged { family: self.family, key })
            }
            _ => Ok(is_on_key),
        }
    }

    fn moved_down(&self, is_on_key: bool, hole: Option<Span>) -> Result<bool, StorageError> {
        let is_reached = |hole: &Span| {
            !is_on_key || hole.end.as_ref().is_none_or(|end| self.cursor.key() < end.as_bytes())
        };
        match hole.filter(is_reached) {
            Some(hole) => Err(StorageError::Damaged { family: self.family, key: hole.start }),
            None => Ok(is_on_key),
        }
    }

    /// A move that is not confined to one row.
    fn leave_row(&mut self) {
        if let Some(row) = &mut self.row {
            *row = Span::ALL;
        }
    }
}

impl Cursor for FencedCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        if let Some(row) = &mut self.row {
            *row = Span::prefix(&Key::copy_from(&key[..key.len().saturating_sub(VERSION_SUFFIX)]));
        }
        let is_on_key = self.cursor.seek(key)?;
        self.moved_up(is_on_key, self.ahead(key))
    }

    fn seek_before(&mut self, key: &[u8]) -> Result<bool, StorageError> {
        self.leave_row();
        let is_on_key = self.cursor.seek_before(key)?;
        self.moved_down(is_on_key, self.behind(Some(key)))
    }

    fn first(&mut self) -> Result<bool, StorageError> {
        self.leave_row();
        let is_on_key = self.cursor.first()?;
        self.moved_up(is_on_key, self.ahead(&[]))
    }

    fn last(&mut self) -> Result<bool, StorageError> {
        self.leave_row();
        let is_on_key = self.cursor.last()?;
        self.moved_down(is_on_key, self.behind(None))
    }

    fn next(&mut self) -> Result<bool, StorageError> {
        let unknown = self.ahead(self.cursor.key());
        let is_on_key = self.cursor.next()?;
        self.moved_up(is_on_key, unknown)
    }

    fn prev(&mut self) -> Result<bool, StorageError> {
        self.leave_row();
        let hole = self.behind(Some(self.cursor.key()));
        let is_on_key = self.cursor.prev()?;
        self.moved_down(is_on_key, hole)
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn value(&self) -> &[u8] {
        self.cursor.value()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Durability, Engine, MemoryEngine, Reader, WriteBatch};

    fn span(start: &str, end: &str) -> Span {
        Span::new(Key::copy_from(start.as_bytes()), (!end.is_empty()).then(|| Key::copy_from(end.as_bytes())))
    }

    fn holes(spans: &[(&str, &str)]) -> Holes {
        let mut holes = Holes::default();
        spans
            .iter()
            .for_each(|(start, end)| holes.insert(Hole { family: Family::Data, span: span(start, end) }));
        holes
    }

    #[test]
    fn holes_join_split_and_survive_their_encoding() {
        let mut some = holes(&[("m", "p"), ("a", "c"), ("c", "e"), ("x", "")]);
        assert_eq!(some.within(Family::Data, &Span::ALL), [span("a", "e"), span("m", "p"), span("x", "")]);
        some.remove(Family::State, &Span::ALL);
        some.remove(Family::Data, &span("b", "n"));
        some.remove(Family::Data, &span("y", "z"));
        assert_eq!(some, holes(&[("a", "b"), ("n", "p"), ("x", "y"), ("z", "")]));
        assert_eq!(Holes::decode(some.encode()), Some(some));
        assert_eq!(Holes::decode(Bytes::from_static(b"block checksum mismatch")), None);
    }

    #[test]
    fn a_cursor_fails_wherever_it_passes_a_hole() {
        let engine = MemoryEngine::new();
        let mut batch = WriteBatch::new();
        ["a", "b", "g", "h"].into_iter().for_each(|key| batch.put(Family::Data, key.as_bytes(), &b""[..]));
        engine.write(batch, Durability::Synced).unwrap();
        let holes = holes(&[("c", "e")]);
        let over = |span: Span| holes.fence(Family::Data, &span, engine.cursor(Family::Data, &span));
        let at = |key: &str| {
            Err(StorageError::Damaged { family: Family::Data, key: Key::copy_from(key.as_bytes()) })
        };
        let mut all = over(Span::ALL);
        assert_eq!([all.first(), all.next(), all.next()], [Ok(true), Ok(true), at("c")]);
        assert_eq!([all.last(), all.prev(), all.prev()], [Ok(true), Ok(true), at("c")]);
        assert_eq!([all.seek(b"d"), all.seek(b"e"), all.seek_before(b"c")], [at("d"), Ok(true), Ok(true)]);
        assert_eq!(over(span("d", "f")).first(), at("d"), "a span that seems empty");
        assert_eq!(over(span("e", "f")).first(), Ok(false));
        let mut rows = holes.fence_rows(engine.rows());
        assert_eq!([rows.seek(b"bb12345678"), rows.seek(b"d12345678")], [Ok(true), at("d12345678")]);
    }
}
