//! The rows of a moment.

use std::sync::Arc;

use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_kv_api::{Kv, KvError, KvTxn, Locking, ReadBound, ReadOnlyOptions, ScanPage, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{KeyValues, Span, Timestamp};
use tokio::task::JoinHandle;

tunable! {
    /// Rows that are read at a time. A statement that comes behind a page waits for it, so that pages are small.
    const PAGE_ROWS: usize = 4_096, small = 2;
}

/// The rows of a span at a moment. A page is read while the one before it is used.
pub(super) struct Rows {
    txn: Arc<dyn KvTxn>,
    ahead: Option<JoinHandle<std::result::Result<ScanPage, KvError>>>,
    /// The spans behind the one that is being read.
    later: std::vec::IntoIter<Span>,
}

impl Rows {
    pub(super) fn new(kv: &dyn Kv, at: Timestamp, span: Span) -> Rows {
        Rows::of_spans(kv, at, vec![span])
    }

    /// The rows of several spans, one span after the other.
    pub(super) fn of_spans(kv: &dyn Kv, at: Timestamp, spans: Vec<Span>) -> Rows {
        let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
        let mut rows =
            Rows { txn: kv.begin_read_only(options).into(), ahead: None, later: spans.into_iter() };
        rows.read(None);
        rows
    }

    /// Begins to read the rest of a span, or else the next span.
    fn read(&mut self, rest: Option<Span>) {
        let Some(span) = rest.or_else(|| self.later.next()) else { return };
        let txn = Arc::clone(&self.txn);
        let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS.get(), locking: Locking::PLAIN };
        self.ahead = Some(tokio::spawn(async move { txn.scan(request).await }));
    }

    /// The next page; `None` at the end.
    pub(super) async fn next_page(&mut self) -> Result<Option<KeyValues>> {
        while let Some(ahead) = self.ahead.take() {
            let read = ahead.await.map_err(|e| SqlError::internal(format!("rows were not read: {e}")))?;
            let ScanPage { rows, resume } = read.map_err(sql_error)?;
            if rows.len() >= PAGE_ROWS.get() {
                PAGE_ROWS.note_crossing();
            }
            self.read(resume);
            if !rows.is_empty() {
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }
}
