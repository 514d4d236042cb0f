//! All versions that were committed to a span between two moments, in the order of their keys.
//!
//! The store gives the changes of a span's first keys in the order of time, and they are sorted in memory. If they do not
//! fit into one page, as with a hot key, these keys are cut into pieces at the middle one of their changes.

use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_kv_api::{Change, ChangePosition, ChangesRequest, Kv, KvError, covered};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, Timestamp};

tunable! {
    /// Bytes of changes that are sorted at once. It is twice the size after which a shard takes no further key.
    pub(super) const PIECE_BYTES: usize = 8 << 20, small = 256;
}

/// See the module.
pub(super) struct Versions<'a> {
    kv: &'a dyn Kv,
    /// Versions above the first timestamp and up to the second one are read.
    between: (Timestamp, Timestamp),
    max_bytes: usize,
    /// The next piece is the last one. A piece of a single key may be read in part already.
    pieces: Vec<(Span, ChangePosition)>,
}

impl<'a> Versions<'a> {
    pub(super) fn new(kv: &'a dyn Kv, span: Span, between: (Timestamp, Timestamp), max_bytes: usize) -> Self {
        Versions { kv, between, max_bytes, pieces: vec![(span, ChangePosition::end_of(between.0))] }
    }

    /// The keys that come next. `None` at the end, and among the versions of one key.
    pub(super) fn rest(&self) -> Option<&Span> {
        self.pieces
            .last()
            .filter(|(_, after)| *after == ChangePosition::end_of(self.between.0))
            .map(|(span, _)| span)
    }

    /// The next versions, by key and then by time; `None` at the end. A step may find none.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Change>>> {
        let (since, until) = self.between;
        let Some((span, after)) = self.pieces.pop() else { return Ok(None) };
        let request = ChangesRequest::new(span.clone(), after.clone(), until, self.max_bytes);
        let (mut page, rest) = self.kv.changes_of_first_keys(request).await.map_err(sql_error)?;
        if page.seen < ChangePosition::end_of(until) || rest.is_some() {
            PIECE_BYTES.note_crossing();
        }
        let span = covered(&span, rest.as_ref(), false);
        self.pieces.extend(rest.map(|rest| (rest, after)));
        // The sort is stable, so the versions of a key stay in the order of time.
        page.changes.sort_by(|a, b| a.key.cmp(&b.key));
        if page.seen == ChangePosition::end_of(until) {
            return Ok(Some(page.changes));
        }
        if page.changes.is_empty() || span.bounds() == Span::point(&span.start) {
            self.pieces.push((span, page.seen));
            return Ok(Some(page.changes));
        }
        let middle = &page.changes[page.changes.len() / 2].key;
        let parts = [
            span.starting_at(middle.next()),
            span.between(middle.clone(), Some(middle.next())),
            span.ending_at(Some(middle.clone())),
        ];
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        self.pieces.extend(parts.map(|part| (part, ChangePosition::end_of(since))));
        Ok(Some(Vec::new()))
    }
}

/// Finds the unchanged ones among many ascending spans, with one request for as many as the store covers.
#[derive(Default)]
pub(super) struct Lookout {
    /// The keys of the last request.
    seen: Option<Span>,
    /// The changed keys within `seen`, ascending; `None` if that is unknown.
    changed: Option<Vec<Key>>,
}

impl Lookout {
    /// `true` only if the span has no change. It looks ahead up to `end`. All calls must name the same times.
    pub(super) async fn is_unchanged(
        &mut self,
        kv: &dyn Kv,
        span: &Span,
        end: Option<Key>,
        (since, until): (Timestamp, Timestamp),
    ) -> Result<bool> {
        // A request covers one member of a family, so it would save nothing.
        if span.member().is_some() {
            return Ok(false);
        }
        if !self.seen.as_ref().is_some_and(|seen| seen.encloses(span.start.as_bytes())) {
            let (ahead, after) = (Span::new(span.start.clone(), end), ChangePosition::end_of(since));
            let request = ChangesRequest::new(ahead.clone(), after, until, PIECE_BYTES.get());
            (self.seen, self.changed) = match kv.changes_of_first_keys(request).await {
                Ok((page, rest)) => {
                    let mut keys: Vec<Key> = page.changes.into_iter().map(|change| change.key).collect();
                    keys.sort();
                    let is_all = page.seen == ChangePosition::end_of(until);
                    (Some(covered(&ahead, rest.as_ref(), false)), is_all.then_some(keys))
                }
                Err(error @ KvError::Unavailable { .. }) => return Err(sql_error(error)),
                // The error may be one of keys outside the backup, such as a bad block of an index.
                Err(_) => (Some(ahead), None),
            };
        }
        let (Some(seen), Some(changed)) = (&self.seen, &self.changed) else { return Ok(false) };
        let next = changed.get(changed.partition_point(|key| *key < span.start));
        Ok(seen.contains_span(span) && next.is_none_or(|key| !span.contains(key.as_bytes())))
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
        for max_bytes in [1, 500, PIECE_BYTES.get()] {
            let mut versions = Versions::new(&kv, Span::new(Key::new(vec![0]), None), between, max_bytes);
            let mut found = Vec::new();
            while let Some(changes) = versions.next().await.unwrap() {
                found.extend(changes.into_iter().map(|change| (change.key, change.at, change.value)));
            }
            assert_eq!(found, expected, "pieces of {max_bytes} bytes");
        }
    }
}
