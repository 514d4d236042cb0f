//! Reads many short spans to their ends, with one request for a page of each.

use meridian_datum::Result;
use meridian_kv_api::{Locking, SpansRequest};
use meridian_types::{KeyValues, Span};

use crate::context::Statement;

/// The spans that are not read to their ends, each with a number of the caller's.
pub(crate) struct SpanPages {
    rest: Vec<(usize, Span)>,
    /// Rows of each span in the next request.
    limit: usize,
    locking: Locking,
    reverse: bool,
}

impl SpanPages {
    pub(crate) fn new(spans: Vec<(usize, Span)>, first_rows: usize, locking: Locking) -> Self {
        SpanPages { rest: spans, limit: first_rows, locking, reverse: false }
    }

    /// With `reverse`, reads each span from its end.
    pub(crate) fn directed(self, reverse: bool) -> Self {
        SpanPages { reverse, ..self }
    }

    /// The next rows of each unfinished span; `None` at the end.
    pub(crate) async fn next(&mut self, stmt: &Statement) -> Result<Option<Vec<(usize, KeyValues)>>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        stmt.checkpoint().await?;
        let (numbers, spans): (Vec<usize>, Vec<Span>) = self.rest.drain(..).unzip();
        let request = SpansRequest { spans, reverse: self.reverse, limit: self.limit, locking: self.locking };
        let pages = stmt.wait(stmt.txn.scan_spans(request)).await?;
        self.limit = self.limit.saturating_mul(8);
        let mut found = Vec::with_capacity(pages.len());
        for (number, page) in numbers.into_iter().zip(pages) {
            self.rest.extend(page.resume.map(|rest| (number, rest)));
            found.push((number, page.rows));
        }
        Ok(Some(found))
    }

    /// Reads no more of the spans whose numbers are flagged.
    pub(crate) fn skip(&mut self, flags: &[bool]) {
        self.rest.retain(|(number, _)| !flags[*number]);
    }
}
