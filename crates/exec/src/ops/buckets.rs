//! Entries that are spread over buckets or regions, in the order of their columns.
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
use meridian_kv_api::{KvTxn, Locking, ReadLock, ScanRequest, SpansRequest};
use meridian_types::{Key, KeyValues, Span};

use super::points::POINTS_MAX;
use crate::context::Statement;
use crate::table::{Homes, Prefix, in_region};

/// Rows that one bucket is asked for at the least.
const PAGE_MIN: usize = 32;

/// What is left of one bucket of one region.
struct Lane {
    /// Spans still to read, the next one last.
    spans: Vec<Span>,
    /// Rows that were read, with where their columns begin.
    rows: VecDeque<(usize, Key, Bytes)>,
    /// The spans seem short and may be far away, so one request reads many.
    has_short_spans: bool,
    is_abroad: bool,
}

/// Reads buckets and regions side by side.
pub struct Merged {
    prefix: Prefix,
    reverse: bool,
    lanes: Vec<Lane>,
    /// Lanes that are read once the others have ended.
    later: Vec<Lane>,
}

impl Lane {
    /// The columns of the next row's key.
    fn next(&self) -> Option<&[u8]> {
        self.rows.front().map(|(columns, key, _)| &key.as_bytes()[*columns..])
    }

    /// Reads until the lane has a row or has ended.
    async fn fill(
        &mut self,
        (stmt, txn): (&Statement, &dyn KvTxn),
        prefix: &Prefix,
        (reverse, limit, locking): (bool, usize, Locking),
    ) -> Result<()> {
        while self.rows.is_empty() && !self.spans.is_empty() {
            let count =
                if self.has_short_spans && locking.lock == ReadLock::None { POINTS_MAX.get() } else { 1 };
            let mut spans = self.spans.split_off(self.spans.len().saturating_sub(count));
            spans.reverse();
            let pages = if spans.len() == 1 {
                let span = spans[0].clone();
                vec![stmt.wait(txn.scan(ScanRequest { span, reverse, limit, locking })).await?]
            } else {
                stmt.wait(txn.scan_spans(SpansRequest { spans: spans.clone(), reverse, limit, locking }))
                    .await?
            };
            for (at, page) in pages.into_iter().enumerate() {
                for (key, value) in page.rows {
                    let columns = key.as_bytes().len() - prefix.behind_bucket(key.as_bytes())?.len();
                    self.rows.push_back((columns, key, value));
                }
                if let Some(rest) = page.resume {
                    self.spans.extend(spans.drain(at + 1..).rev());
                    self.spans.push(rest);
                    self.has_short_spans = false;
                    break;
                }
            }
        }
        Ok(())
    }
}

impl Merged {
    /// The parts of some spans, which ascend. `homes` matter only for a regional index.
    pub fn new(prefix: Prefix, homes: &Homes<'_>, spans: &[Span], reverse: bool) -> Result<Merged> {
        let regions: Vec<Option<&str>> =
            if prefix.is_regional() { homes.needed()?.into_iter().map(Some).collect() } else { vec![None] };
        let mut lanes = Vec::new();
        for region in regions {
            for bucket in 0..prefix.buckets().max(1) {
                let mut start = prefix.start();
                if prefix.buckets() > 0 {
                    prefix.push_bucket(&mut start, bucket);
                }
                let start = start.finish();
                let whole = Span::prefix(&match region {
                    Some(region) => in_region(&start, region)?,
                    None => start,
                });
                let parts =
                    spans.iter().filter(|span| span.overlaps(&whole)).map(|span| span.intersect(&whole));
                let mut spans: Vec<Span> = parts.collect();
                if !reverse {
                    spans.reverse();
                }
                if region.is_none() || !spans.is_empty() {
                    let is_abroad = region.is_some_and(|region| region != homes.own());
                    lanes.push(Lane {
                        spans,
                        rows: VecDeque::new(),
                        has_short_spans: region.is_some(),
                        is_abroad,
                    });
                }
            }
        }
        Ok(Merged { prefix, reverse, lanes, later: Vec::new() })
    }

    /// Gives up the order, and asks other regions only when the gateway's has no more rows.
    pub(super) fn at_home_first(mut self) -> Merged {
        self.later = self.lanes.extract_if(.., |lane| lane.is_abroad).collect();
        self
    }

    /// The next rows in order, of each lane `most` at the most; `None` at the end.
    pub async fn page(
        &mut self,
        stmt: &Statement,
        txn: &dyn KvTxn,
        most: usize,
        locking: Locking,
    ) -> Result<Option<KeyValues>> {
        loop {
            let limit = (most / self.lanes.len().max(1)).max(PAGE_MIN).min(most);
            let (prefix, how) = (&self.prefix, (self.reverse, limit, locking));
            let fills: Vec<_> =
                self.lanes.iter_mut().map(|lane| lane.fill((stmt, txn), prefix, how)).collect();
            try_join_all(fills).await?;
            let page = self.merge();
            if page.is_some() || self.later.is_empty() {
                return Ok(page);
            }
            self.lanes = std::mem::take(&mut self.later);
        }
    }

    /// The rows that were read, as far as no unread row can come before them.
    fn merge(&mut self) -> Option<KeyValues> {
        let reverse = self.reverse;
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
        if out.is_empty() { None } else { Some(out.into_iter().collect()) }
    }
}
