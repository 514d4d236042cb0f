//! Lays changes over a page of a scan.

use bytes::Bytes;
use meridian_types::{Key, KeyValues, Span};

use crate::ScanPage;

impl ScanPage {
    /// This page of `span` under some changes: values replace and add rows, and deletions remove them. The result is cut
    /// to `limit` rows. `changes_in` lists the changes of a span in ascending order.
    #[must_use]
    pub fn overlaid<'c, I>(
        self,
        span: &Span,
        reverse: bool,
        limit: usize,
        changes_in: impl FnOnce(&Span) -> I,
    ) -> ScanPage
    where
        I: DoubleEndedIterator<Item = (&'c Key, Option<&'c Bytes>)>,
    {
        let mut changes = changes_in(&self.covered(span, reverse)).peekable();
        if changes.peek().is_none() {
            return self;
        }
        let ScanPage { rows, mut resume } = self;
        let mut rows = if reverse {
            merge(&rows, changes.rev(), limit, |a, b| a > b)
        } else {
            merge(&rows, changes, limit, |a, b| a < b)
        };
        if rows.len() > limit {
            rows.truncate(limit);
            resume = Some(match rows.last() {
                Some((last, _)) if reverse => span.ending_at(Some(Key::copy_from(last))),
                Some((last, _)) => span.starting_at(Key::copy_from(last).next()),
                None => span.clone(),
            });
        }
        ScanPage { rows, resume }
    }
}

/// Merges two sequences that are both ascending under `before`; where keys meet, the change wins. It may stop once it
/// has more than `limit` rows.
fn merge<'a, 'c: 'a>(
    stored: &'a KeyValues,
    changes: impl Iterator<Item = (&'c Key, Option<&'c Bytes>)>,
    limit: usize,
    before: impl Fn(&[u8], &[u8]) -> bool,
) -> KeyValues {
    let mut out: Vec<(&[u8], &[u8])> = Vec::with_capacity(stored.len());
    let mut stored = stored.iter().peekable();
    for (key, value) in changes {
        if out.len() > limit {
            return out.into_iter().collect();
        }
        let key = key.as_bytes();
        while let Some(row) = stored.next_if(|(k, _)| before(k, key)) {
            out.push(row);
        }
        stored.next_if(|(k, _)| *k == key);
        out.extend(value.map(|value| (key, &value[..])));
    }
    out.extend(stored);
    out.into_iter().collect()
}
