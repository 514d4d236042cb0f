//! All versions that were committed to a span between two moments, in the order of their keys.
//!
//! The store gives changes in the order of time, a page at once. A span whose changes fit into one page is sorted in memory.
//! A larger one is cut into pieces that do: first where pages of its rows end, then at the middle one of a piece's changes.

use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_kv_api::{
    Change, ChangePosition, ChangesRequest, Kv, Locking, ReadBound, ReadOnlyOptions, ScanRequest,
};
use meridian_types::{Key, Span, Timestamp};

/// Bytes of changes that are sorted at once.
pub(super) const PIECE_BYTES: usize = 8 << 20;
/// Rows of a piece that is cut by rows.
const PIECE_ROWS: usize = 4_096;

/// See the module.
pub(super) struct Versions<'a> {
    kv: &'a dyn Kv,
    /// Versions above the first timestamp and up to the second one are read.
    between: (Timestamp, Timestamp),
    max_bytes: usize,
    /// The next piece is the last one. A piece of a single key may be read in part already.
    pieces: Vec<(Span, ChangePosition)>,
    /// The keys behind all pieces.
    rest: Option<Span>,
    is_cut: bool,
}

impl<'a> Versions<'a> {
    pub(super) fn new(kv: &'a dyn Kv, span: Span, between: (Timestamp, Timestamp), max_bytes: usize) -> Self {
        let pieces = vec![(span, ChangePosition::end_of(between.0))];
        Versions { kv, between, max_bytes, pieces, rest: None, is_cut: false }
    }

    /// The next versions, by key and then by time; `None` at the end. A step may find none.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Change>>> {
        let (since, until) = self.between;
        let (span, after) = match (self.pieces.pop(), self.rest.take()) {
            (Some(piece), rest) => {
                self.rest = rest;
                piece
            }
            (None, Some(rest)) => (self.cut(rest).await?, ChangePosition::end_of(since)),
            (None, None) => return Ok(None),
        };
        let request = ChangesRequest { span: span.clone(), after, until, max_bytes: self.max_bytes };
        let mut page = self.kv.changes(request).await.map_err(sql_error)?;
        // The sort is stable, so the versions of a key stay in the order of time.
        page.changes.sort_by(|a, b| a.key.cmp(&b.key));
        if page.seen == ChangePosition::end_of(until) {
            return Ok(Some(page.changes));
        }
        if page.changes.is_empty() || span == Span::point(&span.start) {
            self.pieces.push((span, page.seen));
            return Ok(Some(page.changes));
        }
        if std::mem::replace(&mut self.is_cut, true) {
            let middle = &page.changes[page.changes.len() / 2].key;
            let parts = [
                Span::new(middle.next(), span.end),
                Span::point(middle),
                Span::new(span.start, Some(middle.clone())),
            ];
            let parts = parts.into_iter().filter(|part| !part.is_empty());
            self.pieces.extend(parts.map(|part| (part, ChangePosition::end_of(since))));
        } else {
            self.rest = Some(span);
        }
        Ok(Some(Vec::new()))
    }

    /// Takes a piece off the front. Both moments count, since many rows may have come or gone in between.
    async fn cut(&mut self, rest: Span) -> Result<Span> {
        let mut end: Option<Key> = None;
        for at in [self.between.0, self.between.1] {
            let txn = self
                .kv
                .begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false });
            let span = Span::new(rest.start.clone(), end.clone().or(rest.end.clone()));
            let request = ScanRequest { span, reverse: false, limit: PIECE_ROWS, locking: Locking::PLAIN };
            let resume = txn.scan(request).await.map_err(sql_error)?.resume;
            end = resume.map(|resume| resume.start).filter(|start| *start > rest.start).or(end);
        }
        let Some(end) = end else { return Ok(rest) };
        self.rest = Some(Span::new(end.clone(), rest.end)).filter(|rest| !rest.is_empty());
        Ok(Span::new(rest.start, Some(end)))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use meridian_kv_api::{KvWrite, MemoryKv, ReadWriteOptions};
    use meridian_types::SeededRng;

    use super::*;

    #[tokio::test]
    async fn every_version_comes_once_and_in_order_however_small_the_pieces() {
        let kv = MemoryKv::default();
        kv.set_page_rows(7);
        let mut rng = SeededRng::new(1);
        let mut written = Vec::new();
        for n in 0..400_u32 {
            // One key is hot, and begins like another one.
            let key = if rng.chance(1, 3) { vec![9, 9] } else { vec![rng.below(60) as u8] };
            let (key, value) = (Key::new(key), Some(Bytes::from(n.to_string())));
            let txn = kv.begin(ReadWriteOptions::default());
            txn.write(vec![KvWrite { key: key.clone(), value: value.clone() }]).await.unwrap();
            written.push((key, txn.commit().await.unwrap().unwrap(), value));
        }
        let between = (written[49].1, written[349].1);
        let mut expected = written[50..350].to_vec();
        expected.sort();
        for max_bytes in [1, 500, PIECE_BYTES] {
            let mut versions = Versions::new(&kv, Span::new(Key::new(vec![0]), None), between, max_bytes);
            let mut found = Vec::new();
            while let Some(changes) = versions.next().await.unwrap() {
                found.extend(changes.into_iter().map(|change| (change.key, change.at, change.value)));
            }
            assert_eq!(found, expected, "pieces of {max_bytes} bytes");
        }
    }
}
