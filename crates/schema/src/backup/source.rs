//! The rows of a moment, and how those of two moments differ.

use std::sync::Arc;

use meridian_backup::RowsWriter;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_exec::table::IndexReader;
use meridian_kv_api::{Kv, KvError, KvTxn, Locking, ReadBound, ReadOnlyOptions, ScanPage, ScanRequest};
use meridian_types::{KeyValues, Span, Timestamp};
use tokio::task::JoinHandle;

/// Rows that are read at a time. A statement that comes behind a page waits for it, so that pages are small.
const PAGE_ROWS: usize = 4_096;

/// The rows of a span at a moment. A page is read while the one before it is used.
pub(super) struct Rows {
    txn: Arc<dyn KvTxn>,
    ahead: Option<JoinHandle<std::result::Result<ScanPage, KvError>>>,
    page: KeyValues,
    at: usize,
    /// The spans behind the one that is being read.
    later: std::vec::IntoIter<Span>,
}

impl Rows {
    pub(super) fn new(kv: &dyn Kv, at: Timestamp, span: Span) -> Rows {
        Rows::of_spans(kv, at, vec![span])
    }

    /// The rows of ascending spans.
    pub(super) fn of_spans(kv: &dyn Kv, at: Timestamp, spans: Vec<Span>) -> Rows {
        let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
        let mut rows = Rows {
            txn: kv.begin_read_only(options).into(),
            ahead: None,
            page: KeyValues::default(),
            at: 0,
            later: spans.into_iter(),
        };
        rows.read(None);
        rows
    }

    /// Begins to read the rest of a span, or else the next span.
    fn read(&mut self, rest: Option<Span>) {
        let Some(span) = rest.or_else(|| self.later.next()) else { return };
        let txn = Arc::clone(&self.txn);
        let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS, locking: Locking::PLAIN };
        self.ahead = Some(tokio::spawn(async move { txn.scan(request).await }));
    }

    /// Gets the next rows where the last ones are used up.
    async fn fill(&mut self) -> Result<()> {
        while self.at == self.page.len()
            && let Some(ahead) = self.ahead.take()
        {
            let read = ahead.await.map_err(|e| SqlError::internal(format!("rows were not read: {e}")))?;
            let ScanPage { rows, resume } = read.map_err(sql_error)?;
            (self.page, self.at) = (rows, 0);
            self.read(resume);
        }
        Ok(())
    }

    /// The next page; `None` at the end.
    pub(super) async fn next_page(&mut self) -> Result<Option<KeyValues>> {
        self.fill().await?;
        self.at = 0;
        let page = std::mem::take(&mut self.page);
        Ok((!page.is_empty()).then_some(page))
    }

    fn head(&self) -> Option<(&[u8], &[u8])> {
        (self.at < self.page.len()).then(|| self.page.get(self.at))
    }

    /// Whether more rows have to be read before it is known what comes next.
    fn is_open(&self) -> bool {
        self.at == self.page.len() && self.ahead.is_some()
    }
}

/// What came of a step.
pub(super) enum Step {
    /// So many rows were looked at, for which so many bytes were read.
    Rows { rows: u64, bytes: usize },
    /// There are no more.
    End,
    /// The earlier moment can't be read any more.
    Forgotten,
}

/// The rows of a storage that a backup has to have.
pub(super) struct Changes {
    now: Rows,
    /// The rows of the backup before it; without them all rows are written.
    before: Option<Rows>,
    /// Which rows are wanted, where those of other tables lie between.
    wanted: Option<Vec<IndexReader>>,
    /// The last key that was looked at.
    pub(super) last: Vec<u8>,
}

impl Changes {
    pub(super) fn new(
        kv: &dyn Kv,
        until: Timestamp,
        since: Option<Timestamp>,
        spans: &[Span],
        wanted: Option<Vec<IndexReader>>,
    ) -> Changes {
        let before = since.map(|since| Rows::of_spans(kv, since, spans.to_vec()));
        Changes { now: Rows::of_spans(kv, until, spans.to_vec()), before, wanted, last: Vec::new() }
    }

    fn is_wanted(&self, key: &[u8]) -> Result<bool> {
        let Some(wanted) = &self.wanted else { return Ok(true) };
        for reader in wanted {
            if reader.is_row(key)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the next rows to a file: as many as can be compared without reading more.
    pub(super) async fn next(&mut self, storage: u32, file: &mut RowsWriter) -> Result<Step> {
        self.now.fill().await?;
        if let Some(before) = &mut self.before {
            match before.fill().await {
                Err(e) if e.state == SqlState::SNAPSHOT_TOO_OLD => return Ok(Step::Forgotten),
                filled => filled?,
            }
        }
        let (mut seen, mut bytes) = (0, 0);
        let mut is_over = true;
        while !self.now.is_open() && !self.before.as_ref().is_some_and(Rows::is_open) {
            let old = self.before.as_ref().and_then(Rows::head);
            let (key, in_now, in_before) = match (self.now.head(), old) {
                (None, None) => break,
                (Some((key, _)), None) => (key, true, false),
                (None, Some((key, _))) => (key, false, true),
                (Some((new, _)), Some((old, _))) => (new.min(old), new <= old, old <= new),
            };
            is_over = false;
            let read = [self.now.head().filter(|_| in_now), old.filter(|_| in_before)];
            bytes += read.iter().flatten().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            let is_piece = meridian_keys::pieces::contains(key);
            if is_piece || self.is_wanted(key)? {
                let value = self.now.head().filter(|_| in_now).map(|(_, value)| value);
                seen += u64::from(in_now && !is_piece);
                if value != old.filter(|_| in_before).map(|(_, value)| value) {
                    file.push(storage, key, value);
                }
            }
            self.last.clear();
            self.last.extend_from_slice(key);
            self.now.at += usize::from(in_now);
            if let Some(before) = &mut self.before {
                before.at += usize::from(in_before);
            }
        }
        file.see(storage, seen);
        let is_open = self.now.is_open() || self.before.as_ref().is_some_and(Rows::is_open);
        Ok(if is_over && !is_open { Step::End } else { Step::Rows { rows: seen, bytes } })
    }
}
