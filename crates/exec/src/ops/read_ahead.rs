//! Long scans on several threads.
//!
//! ```text
//!   reader     page 5, page 6, ...      one after another: each says where the next one begins
//!   others          rows of 4, of 5     decoded and filtered, several pages at once
//!   operator                  of 3      in their order
//! ```
//! A scan begins on its statement's own thread. Only one that goes on past its first pages is worth the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use meridian_datum::{Batch, Result};
use meridian_kv_api::{Locking, ReadLock, ScanRequest};
use meridian_plan::Expr;
use meridian_plan::physical::Scan;
use meridian_types::{KeyValues, Span, limits};
use tokio::sync::mpsc;

use super::JoinFilter;
use super::filter::keep;
use crate::context::{Ctx, Statement};
use crate::run::Away;
use crate::table::IndexReader;

/// Pages that a scan reads by itself.
pub(super) const OWN_PAGES: usize = 2;

/// What reads the rest of a scan. Its threads end with it.
pub(super) struct ReadAhead {
    rows: Arc<Rows>,
    batches: mpsc::Receiver<Away<Result<Batch>>>,
    reader: Away<Result<()>>,
}

/// The bytes of a scan's pages, for EXPLAIN: of those that are kept in memory, and of others.
#[derive(Default)]
pub(super) struct BytesRead(AtomicU64, AtomicU64);

impl BytesRead {
    pub(super) fn add(&self, page: &KeyValues) {
        if page.derived().is_some() { &self.0 } else { &self.1 }
            .fetch_add(page.bytes() as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> (u64, u64) {
        (self.0.load(Ordering::Relaxed), self.1.load(Ordering::Relaxed))
    }
}

/// How pages become rows.
struct Rows {
    /// Rows that were read and are not in the statistics yet.
    read: AtomicUsize,
    statement: Arc<Statement>,
    columns: IndexReader,
    filter: Option<Expr>,
    joins: Vec<JoinFilter>,
    bytes: Option<Arc<BytesRead>>,
}

/// Whether a condition can be judged anywhere: it needs nothing but the row and the statement's parameters.
fn is_alone(condition: &Expr) -> bool {
    let needs = |e: &Expr| matches!(e, Expr::Outer { .. } | Expr::Subquery(_) | Expr::Routine { .. });
    !condition.is_volatile() && !condition.any(&mut |e| needs(e))
}

impl ReadAhead {
    /// Reads `spans`, the next one last, if this scan may be read ahead: it neither locks rows nor sees what its statement writes.
    pub(super) fn begin(
        ctx: Ctx<'_>,
        scan: &Scan,
        (columns, joins, bytes): (&IndexReader, &[JoinFilter], &Option<Arc<BytesRead>>),
        spans: &mut Vec<Span>,
    ) -> Option<Self> {
        let threads = ctx.stmt.session.long_statements()?;
        let workers = threads.metrics().num_workers();
        let locking = scan.locking;
        let is_plain = locking.lock == ReadLock::None && ctx.stmt.planned.is_read_only;
        if workers < 2 || !is_plain || !scan.filter.iter().all(is_alone) {
            return None;
        }
        let statement = ctx.stmt.shared()?;
        let rows = Arc::new(Rows {
            statement,
            columns: columns.clone(),
            filter: scan.filter.clone(),
            joins: joins.to_vec(),
            bytes: bytes.clone(),
            read: AtomicUsize::new(0),
        });
        let (sender, batches) = mpsc::channel(workers);
        let pages = read(rows.clone(), std::mem::take(spans), scan.reverse, locking, sender);
        let pages = meridian_trace::scope(meridian_trace::current(), pages);
        Some(ReadAhead { rows, batches, reader: Away(threads.spawn(pages)) })
    }

    /// How many rows were read since the last call, before the filter.
    pub(super) fn take_rows_read(&self) -> usize {
        self.rows.read.swap(0, Ordering::Relaxed)
    }

    /// The next rows, which may be none of a page; `None` at the end.
    pub(super) async fn next(&mut self, statement: &Statement) -> Result<Option<Batch>> {
        match statement.cancel.guard(self.batches.recv()).await? {
            Some(batch) => batch.await.map(Some),
            None => (&mut self.reader).await.map(|()| None),
        }
    }
}

async fn read(
    rows: Arc<Rows>,
    mut spans: Vec<Span>,
    reverse: bool,
    locking: Locking,
    sender: mpsc::Sender<Away<Result<Batch>>>,
) -> Result<()> {
    let statement = &rows.statement;
    while let Some(span) = spans.pop() {
        // Room first, so that no more pages are in memory than the channel has places.
        let Ok(place) = sender.reserve().await else { return Ok(()) };
        let request = ScanRequest { span, reverse, limit: limits::SCAN_PAGE_ROWS, locking };
        let page = statement.wait(statement.txn.scan(request)).await?;
        spans.extend(page.resume);
        rows.read.fetch_add(page.rows.len(), Ordering::Relaxed);
        let rows = Arc::clone(&rows);
        place.send(Away(tokio::spawn(async move { rows.of(&page.rows).await })));
    }
    Ok(())
}

impl Rows {
    async fn of(&self, page: &KeyValues) -> Result<Batch> {
        self.bytes.iter().for_each(|bytes| bytes.add(page));
        let batch = JoinFilter::thin(&self.joins, self.columns.read_page(page)?);
        match &self.filter {
            Some(filter) if !batch.is_empty() => keep(self.statement.ctx(), filter, batch).await,
            _ => Ok(batch),
        }
    }
}
