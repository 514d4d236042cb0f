//! Entries that are spread over buckets, in the order of their columns.
//!
//! ```text
//!   bucket 0   3 9 11 ...  ┐
//!   bucket 1   1 4 5  ...  ├─ the least of the first ones, again and again ─> 1 2 3 4 5 ...
//!   bucket 2   2 7 8  ...  ┘
//! ```

use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::try_join_all;
use meridian_datum::Result;
use meridian_kv_api::{Locking, ScanRequest};
use meridian_types::{Key, KeyValues, Span};

use crate::context::Statement;
use crate::table::Prefix;

/// Rows that one bucket is asked for at the least.
const PAGE_MIN: usize = 32;

/// What is left of one bucket.
struct Lane {
    /// Spans still to read, the next one last.
    spans: Vec<Span>,
    /// Rows that were read, with where their columns begin.
    rows: VecDeque<(usize, Key, Bytes)>,
}

/// Reads buckets side by side.
pub(super) struct Merged {
    prefix: Prefix,
    reverse: bool,
    lanes: Vec<Lane>,
}

impl Lane {
    /// The columns of the next row's key.
    fn next(&self) -> Option<&[u8]> {
        self.rows.front().map(|(columns, key, _)| &key.as_bytes()[*columns..])
    }
}

impl Merged {
    /// The buckets' parts of some spans, which ascend.
    pub(super) fn new(prefix: Prefix, spans: &[Span], reverse: bool) -> Merged {
        let lane = |bucket: u32| {
            let mut start = prefix.start();
            prefix.push_bucket(&mut start, bucket);
            let whole = Span::prefix(&start.finish());
            let parts = spans.iter().filter(|span| span.overlaps(&whole)).map(|span| span.intersect(&whole));
            let mut spans: Vec<Span> = parts.collect();
            if !reverse {
                spans.reverse();
            }
            Lane { spans, rows: VecDeque::new() }
        };
        let lanes = (0..prefix.buckets()).map(lane).collect();
        Merged { prefix, reverse, lanes }
    }

    /// The next rows in order, of each bucket `most` at the most; `None` at the end.
    pub(super) async fn page(
        &mut self,
        stmt: &Statement,
        most: usize,
        locking: Locking,
    ) -> Result<Option<KeyValues>> {
        let limit = (most / self.lanes.len().max(1)).max(PAGE_MIN).min(most);
        let (prefix, reverse) = (&self.prefix, self.reverse);
        let fills = self.lanes.iter_mut().map(|lane| async move {
            while lane.rows.is_empty()
                && let Some(span) = lane.spans.pop()
            {
                let page = stmt.wait(stmt.rows().scan(ScanRequest { span, reverse, limit, locking })).await?;
                lane.spans.extend(page.resume);
                for (key, value) in page.rows {
                    let columns = key.as_bytes().len() - prefix.behind_bucket(key.as_bytes())?.len();
                    lane.rows.push_back((columns, key, value));
                }
            }
            Ok::<(), meridian_datum::SqlError>(())
        });
        try_join_all(fills).await?;
        let mut out = Vec::new();
        loop {
            let firsts = self.lanes.iter().enumerate().filter_map(|(at, lane)| Some((lane.next()?, at)));
            let first = if reverse { firsts.max() } else { firsts.min() };
            let Some(at) = first.map(|(_, at)| at) else { break };
            let lane = &mut self.lanes[at];
            out.extend(lane.rows.pop_front().map(|(_, key, value)| (key, value)));
            // Its next row may come before those of the others.
            if lane.rows.is_empty() && !lane.spans.is_empty() {
                break;
            }
        }
        Ok(if out.is_empty() { None } else { Some(out.into_iter().collect()) })
    }
}
