//! Measures the parts of a statement's latency, and publishes the session's wait state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use meridian_datum::SqlError;
use meridian_kv_api::{Awaited, KvTxn};
use meridian_services::statistics::{Shape, Took, Totals, nanos};
use meridian_types::Timestamp;
use parking_lot::Mutex;

use crate::api::ResultSink;
use crate::session::Session;
use crate::txn::Txn;
use crate::watch::Watch;

/// Times the current statement, for the statement statistics, the slow log and traces.
#[derive(Default)]
pub(crate) struct StatementClock {
    /// Arrival of the current request, in microseconds of the PostgreSQL epoch: `statement_timestamp()`.
    pub(crate) started: i64,
    /// What `'now'` meant to a Parse or a Bind. The transaction that their Execute opens starts then.
    pub(crate) told: Option<i64>,
    /// The `application_name` that statements are counted under.
    pub(crate) application: Arc<str>,
    /// Nanoseconds spent parsing the statement that is planned next.
    parsing: AtomicU64,
    /// Nanoseconds of the last statement. They are counted once it is known that no commit adds to them.
    latency: AtomicU64,
    /// Time spent waiting for the client to take rows.
    sending: Duration,
    /// Rows that the statement has sent or written.
    pub(crate) row_count: u64,
    /// Statistics entry of the last statement; its commit time is added there.
    pub(crate) last_shape: Option<Arc<Shape>>,
    /// The last statement, if it is an EXPLAIN ANALYZE whose commit is still to come.
    pub(crate) shown_plan: Option<Box<crate::trips::ShownPlan>>,
    /// Set if the request's tables are to be remembered for its [routing](crate::sent).
    pub(crate) habit: Option<u64>,
    /// Set if the request's tenant is to be remembered likewise.
    pub(crate) watched_run: Option<Box<crate::sent::Run>>,
    /// `Some` if the statement is traced or may be logged as slow.
    pub(crate) watch: Mutex<Option<Box<Watch>>>,
    /// For the record of a statement that ends with 40001.
    pub(crate) conflict: Mutex<crate::watch::conflicts::Circumstances>,
    /// Text and trace context of the last traced Parse, until that statement is executed.
    pub(crate) parsed_trace: Option<(Arc<str>, meridian_trace::Context)>,
}

impl StatementClock {
    pub(crate) fn new(started: i64, application: Arc<str>) -> Self {
        StatementClock { started, application, ..Self::default() }
    }

    pub(crate) fn note_parse(&self, took: Duration) {
        self.parsing.store(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Records the planning time, together with the parsing time that preceded it.
    pub(crate) fn note_plan(&self, took: Duration, shape: Option<&Shape>) {
        let parsing = Duration::from_nanos(self.parsing.swap(0, Ordering::Relaxed));
        self.watch_plan(parsing + took);
        if let Some(shape) = shape {
            shape.note_plan(parsing, took);
        }
    }

    /// Starts timing an execution, or one fetch from a portal.
    pub(crate) fn begin_run(&mut self) -> Instant {
        self.row_count = 0;
        self.last_shape = None;
        self.shown_plan = None;
        self.sending = Duration::ZERO;
        Instant::now()
    }

    /// Stops timing an execution. An implicit commit that follows is counted under the same `shape`.
    pub(crate) fn end_run(&mut self, begun: Instant, shape: &Arc<Shape>, txn: Option<&Txn>) -> Took {
        let waits = txn.and_then(|t| t.attempt.kv.as_ref()).map(|kv| kv.take_waits()).unwrap_or_default();
        self.last_shape = Some(shape.clone());
        shape.note_trips(&meridian_kv_api::trips::take());
        let took = Took { whole: begun.elapsed(), locks: waits.locks, send: self.sending };
        self.watch_run(took);
        self.count_latency(&shape.totals);
        *self.latency.get_mut() = nanos(took.whole).max(1);
        took
    }

    /// Adds the last statement's latency to the node's histogram, unless that is done.
    pub(crate) fn count_latency(&self, totals: &Totals) {
        totals.note_latency(self.latency.load(Ordering::Relaxed));
        self.latency.store(0, Ordering::Relaxed);
    }
}

impl Session {
    /// Commits the store's transaction, and adds the time to the statistics of COMMIT or of the last statement.
    pub(crate) async fn commit_measured(&mut self, kv: &dyn KvTxn) -> Result<Option<Timestamp>, SqlError> {
        let is_block = self.txn.is_explicit();
        let begun = Instant::now();
        if let Some(running) = self.client.origin.runner() {
            Box::pin(crate::jobs::commit_within_lease(running, kv, &self.txn.attempt.deferred)).await?;
        }
        let account = self.client.memory.supervisor.account();
        if account.role().priority() == meridian_types::Priority::Low {
            account.note_written(kv.written_bytes());
        }
        if self.txn.attempt.deferred.log().is_some() && !self.txn.available.has_begun() {
            Box::pin(self.client.draw_id()).await?;
        }
        self.client.info.lock().awaits = Awaited::Commit;
        let id = self.client.shown_id();
        let committed = self.commit_planned(kv, id.as_deref()).await;
        if meridian_exec::is_ambiguous(&committed) {
            self.client.locks.note_unknown_outcome();
        } else if let Some(id) = id {
            id.settle(committed.as_ref().ok().copied().flatten());
        }
        self.client.info.lock().awaits = Awaited::Nothing;
        let (took, waits) = (begun.elapsed(), kv.take_waits());
        self.client.clock.watch_commit(took, waits);
        if is_block {
            self.client.shared.statistics.commit().note_block(&committed, took, waits);
        } else if let Some(shape) = self.client.clock.last_shape.take() {
            *self.client.clock.latency.get_mut() += nanos(took);
            if committed.is_ok() {
                shape.note_commit(took, waits);
            }
        }
        committed
    }

    /// Flushes the sink if it is full, and counts the wait as sending time.
    pub(crate) async fn drain(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        if !sink.is_full() {
            return Ok(());
        }
        Box::pin(crate::carry::before_lasting_effect(&mut self.client, &mut self.txn)).await?;
        self.client.stop_late_locks(&mut self.txn).await?;
        let begun = Instant::now();
        self.client.info.lock().awaits = Awaited::Client;
        let sent = crate::run::answer::drain(sink).await;
        self.client.info.lock().awaits = Awaited::Nothing;
        self.client.clock.sending += begun.elapsed();
        sent
    }
}
