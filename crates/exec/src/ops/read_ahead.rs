//! Long scans on several threads.
//!
//! ```text
//!   reader     page 5, page 6, ...      one after another: each says where the next one begins
//!   others          rows of 4, of 5     decoded and filtered, several pages at once
//!   operator                  of 3      in their order
//! ```
//! A scan begins on its statement's own thread. Only one that goes on past its first pages is worth the others.
//! Where pages are not cached, the reader [guesses](super::borders) where the next ones begin, and reads several at once.
//!
//! Shards of other nodes are asked to run a [fragment](crate::fragment), several of them at once. The reader hands on what they
//! answer when it comes to their keys, and reads as rows whatever they leave.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_datum::{Batch, Result};
use meridian_kv_api::{FragmentPage, Locking, ReadLock, ScanPage, ScanRequest, SpansRequest, Stretch, trips};
use meridian_plan::physical::Scan;
use meridian_plan::{Expr, PlanMethod};
use meridian_tuning::tunable;
use meridian_types::{KeyValues, Span};
use tokio::sync::mpsc;

use super::JoinFilter;
use super::filter::keep;
use super::kept_rows::passing_kept;
use super::partial::Partial;
use crate::context::{Ctx, Statement};
use crate::fragment::Shipped;
use crate::run::AbortOnDrop;
use crate::supervisor::inherit;
use crate::table::IndexReader;

tunable! {
    /// Pages that a scan reads by itself.
    pub(super) const OWN_PAGES: usize = 2, small = 1;

    /// A scan that is expected to read so many rows asks other nodes for fragments from its first page on.
    pub(super) const REMOTE_ROWS_MIN: f64 = 1_000.0, eager = 0.0;
}

/// Shards that work for one scan at a time.
const REMOTE_SHARDS: usize = 8;

/// Spans of one scan that are sent to other regions at a time. A table by row has one for each region.
const SPANS_AHEAD: usize = 16;

/// Answers that each of them may be ahead: about what it takes to aggregate a whole shard.
const REMOTE_PAGES: usize = 4;

/// Pages of this node that one scan begins to read at a time, and their bytes. Twice as many may be unfinished.
const PAGES_AT_ONCE: usize = 8;
const BYTES_AT_ONCE: usize = 10 << 20;

tunable! {
    /// A page with less of both is too quick for a task of its own, and says little about the next ones.
    const DIVIDED_ROWS_MIN: usize = 2_048, small = 2;
}
const DIVIDED_BYTES_MIN: usize = 1 << 20;

/// What is done with a scan's pages, besides its filter.
pub(super) struct Work<'a> {
    pub(super) columns: &'a IndexReader,
    pub(super) joins: &'a [JoinFilter],
    pub(super) partial: &'a Option<Arc<Partial>>,
    pub(super) bytes: &'a Option<Arc<BytesRead>>,
}

/// The rows of a page.
pub(super) enum Page {
    Finished(Batch),
    /// They have stand-ins for large values, and are neither filtered nor aggregated.
    Unread(Batch),
}

/// What reads the rest of a scan. Its threads end with it.
pub(super) struct ReadAhead {
    rows: Arc<Rows>,
    batches: mpsc::Receiver<AbortOnDrop<Result<Page>>>,
    reader: AbortOnDrop<Result<()>>,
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
    partial: Option<Arc<Partial>>,
    bytes: Option<Arc<BytesRead>>,
    reverse: bool,
    locking: Locking,
    /// Pages that are read side by side; 1 for none.
    pages_at_once: usize,
    /// What other nodes are asked; made when the first of them is met.
    shipped: Option<OnceLock<Option<Shipped>>>,
}

/// Whether a condition can be judged anywhere: it needs nothing but the row and the statement's parameters.
fn is_alone(condition: &Expr) -> bool {
    let needs = |e: &Expr| matches!(e, Expr::Outer { .. } | Expr::Subquery(_) | Expr::Routine { .. });
    !condition.is_volatile() && !condition.any(&mut |e| needs(e))
}

/// Whether the next of these spans, which is the last, has rows at other nodes only.
pub(super) fn has_remote(statement: &Statement, spans: &[Span]) -> bool {
    spans
        .last()
        .is_some_and(|span| statement.txn.stretches(span.clone()).iter().any(|stretch| stretch.is_remote))
}

/// True if one of the next spans is stored only in other regions, so that each page would cost a round trip.
pub(super) fn has_abroad(statement: &Statement, spans: &[Span]) -> bool {
    let geography = statement.kv.geography();
    let mut stretches =
        spans.iter().rev().take(SPANS_AHEAD).flat_map(|span| statement.txn.stretches(span.clone()));
    geography.spans_regions()
        && stretches.any(|stretch| stretch.is_remote && !geography.is_stored_nearby(&stretch.span.start))
}

/// Reads a row from each near replica whose leader is in another region, side by side. Such a replica asks its leader to
/// close the scan's timestamp, which would otherwise cost a round trip for each shard.
pub(super) async fn close_abroad(statement: &Statement, spans: &[Span], locking: Locking) -> Result<()> {
    let geography = statement.kv.geography();
    if !geography.spans_regions() {
        return Ok(());
    }
    let spans: Vec<Span> = spans
        .iter()
        .take(SPANS_AHEAD)
        .flat_map(|span| statement.txn.stretches(span.clone()))
        .map(|stretch| stretch.span)
        .filter(|span| geography.is_led_abroad(&span.start) && geography.is_stored_nearby(&span.start))
        .collect();
    if spans.len() > 1 {
        statement.txn.expect_several_reads().map_err(crate::sql_error)?;
        let request = SpansRequest { spans, reverse: false, limit: 1, locking };
        statement.wait(statement.rows().scan_spans(request)).await?;
    }
    Ok(())
}

impl ReadAhead {
    /// Reads `spans`, the next one last, if this scan may be read ahead: it neither locks rows nor sees what its statement writes.
    pub(super) fn begin(ctx: Ctx<'_>, scan: &Scan, work: Work<'_>, spans: &mut Vec<Span>) -> Option<Self> {
        let threads = ctx.stmt.session.long_statements()?;
        let workers = threads.metrics().num_workers();
        let is_plain = scan.locking.lock == ReadLock::None && ctx.stmt.planned.is_read_only;
        let is_of_use = workers >= 2 || has_remote(ctx.stmt, spans) || has_abroad(ctx.stmt, spans);
        if !is_plain || !scan.filter.iter().all(is_alone) || !is_of_use {
            return None;
        }
        // The filter would see the SET clauses of the routines that run meanwhile: the statement's, or its caller's.
        let asks_session = |e: &Expr| e.any(&mut |e| matches!(e, Expr::Session { .. }));
        if (ctx.stmt.planned.runs_routines || ctx.stmt.depth > 0) && scan.filter.iter().any(asks_session) {
            return None;
        }
        let divides = workers >= 2
            && !scan.reverse
            && scan.limit.is_none()
            && scan.likely.is_none()
            && ctx.stmt.is_enabled(PlanMethod::ReadAhead);
        let rows = Arc::new(Rows {
            statement: ctx.stmt.shared()?,
            columns: work.columns.clone(),
            filter: scan.filter.clone(),
            joins: work.joins.to_vec(),
            partial: work.partial.clone(),
            bytes: work.bytes.clone(),
            reverse: scan.reverse,
            locking: scan.locking,
            pages_at_once: if divides { (2 * workers).min(PAGES_AT_ONCE) } else { 1 },
            shipped: scan.ships.then(OnceLock::new),
            read: AtomicUsize::new(0),
        });
        let (sender, batches) = mpsc::channel(workers);
        let pages = read(rows.clone(), std::mem::take(spans), sender);
        let pages = meridian_trace::scope(meridian_trace::current(), pages);
        Some(ReadAhead { rows, batches, reader: AbortOnDrop(threads.spawn(inherit(pages))) })
    }

    /// How many rows were read since the last call, before the filter.
    pub(super) fn take_rows_read(&self) -> usize {
        self.rows.read.swap(0, Ordering::Relaxed)
    }

    /// The next rows, which may be none of a page; `None` at the end.
    pub(super) async fn next(&mut self, statement: &Statement) -> Result<Option<Page>> {
        match statement.cancel.guard(self.batches.recv()).await? {
            Some(batch) => batch.await.map(Some),
            None => (&mut self.reader).await.map(|()| None),
        }
    }
}

/// Keys that are still to be read.
enum Part {
    /// Nobody has looked where they are.
    Unknown(Span),
    Rows(Span),
    /// A task reads the first page.
    Reading(AbortOnDrop<Result<ScanPage>>),
    /// At another node, which has not run the fragment and is not asked again.
    Refused(Span),
    Remote(Span),
    /// A task asks another node, and ends with what that has left undone.
    Asked(mpsc::Receiver<FragmentPage>, AbortOnDrop<Result<Option<Span>>>),
}

async fn read(
    rows: Arc<Rows>,
    spans: Vec<Span>,
    sender: mpsc::Sender<AbortOnDrop<Result<Page>>>,
) -> Result<()> {
    // Spans are cut at the borders of shards below, so the first shard must not choose the timestamp for all.
    rows.statement.txn.expect_several_reads().map_err(crate::sql_error)?;
    // Other regions are asked side by side, and not when the scan comes to their spans.
    let ahead = if has_abroad(&rows.statement, &spans) { SPANS_AHEAD } else { 0 };
    let mut spans = spans.into_iter().rev();
    let mut parts: VecDeque<Part> = spans.by_ref().take(ahead).flat_map(|span| rows.cut(span)).collect();
    parts.extend(spans.map(Part::Unknown));
    // Room first, so that no more pages are in memory than the channel has places.
    while let Ok(place) = sender.reserve().await {
        rows.ask_ahead(&mut parts);
        let Some(part) = parts.pop_front() else { break };
        let rows = Arc::clone(&rows);
        let is_refused = matches!(part, Part::Refused(_));
        let page = match part {
            Part::Unknown(span) => {
                rows.cut(span).into_iter().rev().for_each(|part| parts.push_front(part));
                continue;
            }
            Part::Remote(_) => unreachable!("the next shard of another node is at work"),
            Part::Rows(span) | Part::Refused(span) => rows.page(span).await?,
            Part::Reading(page) => page.await?,
            Part::Asked(mut pages, asker) => {
                match pages.recv().await {
                    Some(page) => {
                        parts.push_front(Part::Asked(pages, asker));
                        rows.read.fetch_add(page.rows_read as usize, Ordering::Relaxed);
                        place.send(AbortOnDrop(tokio::spawn(inherit(async move {
                            rows.of_fragment(&page).await.map(Page::Finished)
                        }))));
                    }
                    None => asker.await?.into_iter().for_each(|rest| parts.push_front(Part::Refused(rest))),
                }
                continue;
            }
        };
        let ScanPage { rows: page, resume } = page;
        if let Some(rest) = resume {
            let rest = if is_refused { vec![Part::Refused(rest)] } else { rows.behind(&page, rest, &parts) };
            rest.into_iter().rev().for_each(|part| parts.push_front(part));
        }
        rows.read.fetch_add(page.len(), Ordering::Relaxed);
        place.send(AbortOnDrop(tokio::spawn(inherit(async move { rows.of(&page).await }))));
    }
    Ok(())
}

/// Asks for the fragments of a span, one after another. Returns what is left where one is not run.
async fn ask(rows: Arc<Rows>, mut span: Span, pages: mpsc::Sender<FragmentPage>) -> Result<Option<Span>> {
    while let Some(shipped) = rows.shipped()
        && let Ok(place) = pages.reserve().await
        && let Some(page) =
            rows.statement.rows().run_fragment(rows.request(span.clone()), shipped.bytes()).await
    {
        let resume = page.resume.clone();
        place.send(page);
        let Some(rest) = resume else { return Ok(None) };
        span = rest;
    }
    Ok(Some(span))
}

impl Rows {
    fn request(&self, span: Span) -> ScanRequest {
        ScanRequest { span, reverse: self.reverse, limit: self.columns.page_rows(), locking: self.locking }
    }

    async fn page(&self, span: Span) -> Result<ScanPage> {
        self.statement.wait(self.statement.rows().scan(self.request(span))).await
    }

    /// The parts of the rest behind a page. `later` are the parts behind that.
    fn behind(self: &Arc<Self>, page: &KeyValues, rest: Span, later: &VecDeque<Part>) -> Vec<Part> {
        let unfinished = later.iter().take_while(|part| matches!(part, Part::Reading(_))).count();
        let count = self.pages_at_once.min(BYTES_AT_ONCE / page.bytes().max(1));
        let is_long = DIVIDED_ROWS_MIN.is_reached_by(page.len()) || page.bytes() >= DIVIDED_BYTES_MIN;
        // Cached pages are not worth a task. A page that this scan has just put into the cache does not count as one.
        if count < 2
            || unfinished > count
            || !is_long
            || page.derived().is_some()
            || self.statement.kv.geography().spans_regions()
            || has_remote(&self.statement, std::slice::from_ref(&rest))
        {
            // The gateway may have learned of other shards meanwhile.
            return vec![Part::Unknown(rest)];
        }
        let begin = |span: Span| {
            let rows = Arc::clone(self);
            let page = meridian_trace::scope(meridian_trace::current(), async move { rows.page(span).await });
            Part::Reading(AbortOnDrop(tokio::spawn(inherit(page))))
        };
        let ends = (page.get(0).0, page.get(page.len() - 1).0);
        super::borders::divide(ends, rest, count).into_iter().map(begin).collect()
    }

    fn shipped(&self) -> Option<&Shipped> {
        let (scope, role) = (self.statement.ctx().scope(), self.statement.memory.role().sent_id());
        let new = || {
            Shipped::new(
                scope,
                &self.columns,
                self.filter.as_ref(),
                &self.joins,
                self.partial.as_deref(),
                role,
            )
        };
        self.shipped.as_ref()?.get_or_init(new).as_ref()
    }

    /// The parts of a span, in the order of the scan.
    fn cut(&self, span: Span) -> Vec<Part> {
        if self.shipped.is_none() {
            return vec![Part::Rows(span)];
        }
        let part =
            |Stretch { span, is_remote }| if is_remote { Part::Remote(span) } else { Part::Rows(span) };
        let mut parts: Vec<Part> = self.statement.txn.stretches(span).into_iter().map(part).collect();
        if self.reverse {
            parts.reverse();
        }
        parts
    }

    /// Sets the next shards of other nodes to work.
    fn ask_ahead(self: &Arc<Self>, parts: &mut VecDeque<Part>) {
        let known = parts.iter_mut().take_while(|part| !matches!(part, Part::Unknown(_)));
        for part in known.filter(|part| matches!(part, Part::Remote(_) | Part::Asked(..))).take(REMOTE_SHARDS)
        {
            if let Part::Remote(span) = part {
                let (sender, pages) = mpsc::channel(REMOTE_PAGES);
                *part = Part::Asked(
                    pages,
                    AbortOnDrop(tokio::spawn(trips::inherit(ask(self.clone(), span.clone(), sender)))),
                );
            }
        }
    }

    async fn of(&self, page: &KeyValues) -> Result<Page> {
        self.bytes.iter().for_each(|bytes| bytes.add(page));
        let scope = self.statement.ctx().scope();
        if let Some(batch) = passing_kept(scope, (&self.columns, page), &self.joins, self.filter.as_ref())? {
            return self.finish(batch, false).await.map(Page::Finished);
        }
        let batch = JoinFilter::thin(&self.joins, self.columns.read_page(page)?);
        if self.columns.left_stand_ins(&batch) {
            return Ok(Page::Unread(batch));
        }
        self.finish(batch, true).await.map(Page::Finished)
    }

    async fn of_fragment(&self, page: &FragmentPage) -> Result<Batch> {
        let shipped = self.shipped().expect("it was asked for");
        let (batch, rows_in) = shipped.read(&page.output)?;
        if let Some(partial) = self.partial.as_ref().filter(|_| shipped.aggregates) {
            partial.rows.fetch_add(rows_in, Ordering::Relaxed);
            return Ok(batch);
        }
        self.finish(batch, !shipped.filters).await
    }

    async fn finish(&self, mut batch: Batch, is_unfiltered: bool) -> Result<Batch> {
        let ctx = self.statement.ctx();
        if let Some(filter) = self.filter.as_ref().filter(|_| is_unfiltered) {
            batch = keep(ctx, filter, batch).await?;
        }
        match &self.partial {
            Some(partial) => partial.apply(ctx.scope(), &batch),
            None => Ok(batch),
        }
    }
}
