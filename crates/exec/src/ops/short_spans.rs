//! Reads many short spans in few requests, as for `parent IN (...)` on an index that is not unique.

use std::collections::VecDeque;

use meridian_datum::Result;
use meridian_kv_api::{Locking, ScanPage, ScanRequest, SpansRequest};
use meridian_tuning::tunable;
use meridian_types::{KeyValues, Span};

use super::points::POINTS_MAX;
use crate::context::Statement;

tunable! {
    /// Spans that are expected to have more rows are read one after the other, and may be read ahead.
    pub(super) const SHORT_ROWS: f64 = 256.0, eager = f64::INFINITY;
}

/// The rows of some spans, in order.
pub(super) struct ShortSpans {
    /// In the order of the scan.
    unread: std::vec::IntoIter<Span>,
    reverse: bool,
    /// First pages that are not handed out yet.
    pages: VecDeque<ScanPage>,
    /// The rest of a span, which comes before `pages`.
    resume: Option<Span>,
    /// The spans of the next request. It grows, so that a LIMIT reads little in vain.
    at_once: usize,
}

impl ShortSpans {
    /// `spans` ascend. `wanted` rows may be enough.
    pub(super) fn new(mut spans: Vec<Span>, reverse: bool, wanted: usize) -> Self {
        if reverse {
            spans.reverse();
        }
        let at_once = wanted.clamp(1, POINTS_MAX.get());
        ShortSpans { unread: spans.into_iter(), reverse, pages: VecDeque::new(), resume: None, at_once }
    }

    /// The next rows, at most `limit` of each span; `None` at the end.
    pub(super) async fn page(
        &mut self,
        stmt: &Statement,
        limit: usize,
        locking: Locking,
    ) -> Result<Option<KeyValues>> {
        let reverse = self.reverse;
        if let Some(span) = self.resume.take() {
            let page = stmt.wait(stmt.rows().scan(ScanRequest { span, reverse, limit, locking })).await?;
            self.resume = page.resume;
            return Ok(Some(page.rows));
        }
        if self.pages.is_empty() {
            let spans: Vec<Span> = self.unread.by_ref().take(self.at_once).collect();
            if spans.is_empty() {
                return Ok(None);
            }
            self.at_once = POINTS_MAX.get().min(4 * self.at_once);
            self.pages = stmt
                .wait(stmt.rows().scan_spans(SpansRequest { spans, reverse, limit, locking }))
                .await?
                .into();
        }
        let (mut parts, mut rows) = (Vec::new(), 0);
        while self.resume.is_none()
            && rows < limit
            && let Some(page) = self.pages.pop_front()
        {
            rows += page.rows.len();
            parts.push(page.rows);
            self.resume = page.resume;
        }
        Ok(Some(parts.iter().flat_map(|part| part.iter()).collect()))
    }
}
