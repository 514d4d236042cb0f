//! One round of a backfill: reads rows at one snapshot, and writes their entries in key order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use meridian_datum::{Result, SqlError};
use meridian_exec::for_schema::{inline_page, job_step};
use meridian_exec::{CancelHandle, sql_error};
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadOnlyOptions, ScanRequest, check_sizes};
use meridian_tuning::tunable;
use meridian_types::{KeyValues, Span, Timestamp};
use tokio::sync::Mutex;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::Encoder;
use super::runs::{Merge, Run};
use crate::jobs::Directive;
use crate::jobs::crew::Watch;
use crate::{DdlServices, Pace};

/// Tasks that read, encode and sort, for each [lane](Pace::lanes). Some of them wait for remote shards.
const WORKERS: usize = 4;
tunable! {
    /// Rows per read. Other statements queue behind a page, and a full one would delay commits by milliseconds.
    const PAGE_ROWS: usize = 2_048, small = 2;
    /// Keys and values that are sorted at once, and so stay near the processor.
    const RUN_BYTES: usize = 2 << 20, small = 64;
    /// Memory for the runs of a round: about ten million short entries.
    const ROUND_BYTES: usize = 128 << 20, small = 256;
}
/// The least and the greatest age at which a snapshot ends its round. A runner that dies loses that much work.
const AGE_MIN: Duration = Duration::from_secs(1);
const AGE_MAX: Duration = Duration::from_secs(10);
/// A round reads for at most this part of the time that old versions are kept.
const RETENTION_PART: u32 = 16;
/// How often a reading round checks its age and the user's request.
const LOOK: Duration = Duration::from_millis(50);
tunable! {
    /// Keys and values of one write.
    const WRITE_BYTES: usize = 4 << 20, small = 128;
}
/// The writes under way, for each lane. Each builds its files on a thread of its own.
const WRITES_MAX: usize = 2;

/// The shared state of a round's workers.
struct Reading {
    snapshot: Box<dyn KvTxn>,
    encoder: Arc<Encoder>,
    pace: Pace,
    /// The unread rest of each span. A worker holds one only while it reads a page, so several can share a span.
    spans: Vec<Mutex<Option<Span>>>,
    rows: AtomicU64,
    bytes: AtomicUsize,
    is_over: AtomicBool,
    /// Stops a worker within a row's expressions.
    cancel: CancelHandle,
}

/// Stops the workers when dropped, since an aborted task would finish its expression first.
struct Interrupt<'a>(&'a CancelHandle);

impl Drop for Interrupt<'_> {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl Reading {
    /// Reads pages until the round is over, from span number `first` on.
    async fn work(self: Arc<Self>, first: usize) -> Result<Vec<Run>> {
        let (mut runs, mut gathered, mut bytes, mut pages) = (Vec::new(), Vec::new(), 0, 0);
        for place in first..first + self.spans.len() {
            while let Some(page) = self.page(place % self.spans.len(), pages).await? {
                let (rows, entries) = job_step(&self.cancel, || self.encoder.encode(&page))?;
                // A fill takes any size, because RESTORE must bring back what releases up to 0.5 have stored.
                entries.iter().try_for_each(|(key, value)| check_sizes(key, value)).map_err(sql_error)?;
                self.rows.fetch_add(rows, Ordering::Relaxed);
                pages += 1;
                bytes += entries.bytes();
                gathered.push(entries);
                if RUN_BYTES.is_reached_by(bytes) {
                    runs.push(self.sort(std::mem::take(&mut gathered)));
                    bytes = 0;
                }
            }
        }
        runs.push(self.sort(gathered));
        Ok(runs)
    }

    async fn page(&self, place: usize, pages: usize) -> Result<Option<KeyValues>> {
        let mut rest = self.spans[place].lock().await;
        let Some(span) = rest.take_if(|_| !self.is_over.load(Ordering::Relaxed)) else { return Ok(None) };
        self.pace.before_page(pages).await;
        let request = ScanRequest {
            span: span.clone(),
            reverse: false,
            limit: PAGE_ROWS.get(),
            locking: Locking::SHARED,
        };
        let page = self.snapshot.scan(request).await.map_err(sql_error)?;
        if page.rows.len() >= PAGE_ROWS.get() {
            PAGE_ROWS.note_crossing();
        }
        let page = inline_page(&*self.snapshot, &self.encoder.reader, &span, page).await?;
        *rest = page.resume;
        drop(rest);
        // The next reader of the span was woken on this thread. Yielding lets another thread take one of the two.
        tokio::task::yield_now().await;
        Ok(Some(page.rows))
    }

    fn sort(&self, entries: Vec<KeyValues>) -> Run {
        let run = Run::of(entries);
        if ROUND_BYTES.is_reached_by(self.bytes.fetch_add(run.bytes(), Ordering::Relaxed) + run.bytes()) {
            self.is_over.store(true, Ordering::Relaxed);
        }
        run
    }
}

/// Runs a round, and leaves the unfilled rest in `spans`. Returns its finished rows, and the size of its runs.
pub(super) async fn run(
    services: &DdlServices,
    watch: &Watch,
    encoder: &Arc<Encoder>,
    spans: &mut Vec<Span>,
) -> Result<(u64, usize)> {
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
    let reading = Arc::new(Reading {
        snapshot: services.kv.begin_read_only(options),
        encoder: Arc::clone(encoder),
        pace: services.pace.clone(),
        spans: spans.iter().map(|span| Mutex::new(Some(span.clone()))).collect(),
        rows: AtomicU64::new(0),
        bytes: AtomicUsize::new(0),
        is_over: AtomicBool::new(false),
        cancel: CancelHandle::default(),
    });
    let Some(runs) = read(services, watch, &reading).await? else { return Ok((0, 0)) };
    // The entries are written even on a pause, so their rows need not be read again.
    if let Some(at) = reading.snapshot.read_timestamp()
        && write(services, watch, at, Merge::new(runs)).await?
    {
        spans.clear();
        for rest in &reading.spans {
            spans.extend(rest.lock().await.take());
        }
        return Ok((reading.rows.load(Ordering::Relaxed), reading.bytes.load(Ordering::Relaxed)));
    }
    Ok((0, 0))
}

/// The runs of the round; `None` if the job was cancelled.
async fn read(services: &DdlServices, watch: &Watch, reading: &Arc<Reading>) -> Result<Option<Vec<Run>>> {
    let _interrupt = Interrupt(&reading.cancel);
    let mut workers = JoinSet::new();
    let count = WORKERS * services.pace.lanes();
    for worker in 0..count {
        workers.spawn(Arc::clone(reading).work(worker * reading.spans.len() / count));
    }
    let unthrottled = (Duration::from(services.session.retention()) / RETENTION_PART).clamp(AGE_MIN, AGE_MAX);
    let (mut runs, begun, mut rows) = (Vec::new(), Instant::now(), 0);
    while !workers.is_empty() {
        if let Ok(Some(ended)) = tokio::time::timeout(LOOK, workers.join_next()).await {
            runs.extend(outcome(ended)?);
        }
        let read = reading.rows.load(Ordering::Relaxed);
        if read != std::mem::replace(&mut rows, read) {
            watch.step();
        }
        if watch.orders().directive == Directive::Cancel {
            return Ok(None);
        }
        let age = if services.pace.is_throttled() { AGE_MIN } else { unthrottled };
        if begun.elapsed() >= age || watch.is_stopped() {
            reading.is_over.store(true, Ordering::Relaxed);
        }
    }
    Ok(Some(runs))
}

/// Writes entries at `at`. Returns `false` if the job was cancelled before the last one.
async fn write(services: &DdlServices, watch: &Watch, at: Timestamp, mut entries: Merge) -> Result<bool> {
    services.wait_until(at).await?;
    let (mut writes, mut written) = (JoinSet::new(), Ok(()));
    let writes_max = WRITES_MAX * services.pace.lanes();
    while !entries.is_empty() && written.is_ok() && watch.orders().directive != Directive::Cancel {
        let next = entries.take(WRITE_BYTES.get());
        if !entries.is_empty() {
            WRITE_BYTES.note_crossing();
        }
        if writes.len() == writes_max
            && let Some(ended) = writes.join_next().await
        {
            written = outcome(ended);
        }
        watch.step();
        let (kv, until) = (services.kv.clone(), watch.lease());
        writes.spawn(async move { kv.fill(at, until, vec![next]).await.map_err(sql_error) });
        services.pace.rest().await;
    }
    // All writes are awaited even after an error, so that nothing is written after the job has ended.
    while let Some(ended) = writes.join_next().await {
        written = written.and(outcome(ended));
    }
    written.map(|()| entries.is_empty())
}

fn outcome<T>(ended: Result<Result<T>, JoinError>) -> Result<T> {
    ended.map_err(|e| SqlError::internal(format!("a part of a backfill has failed: {e}")))?
}
