//! Runs the batches of one job of partitioned DML, in a session of the job's role.
//!
//! Invariant (J-1): each row that was there at the start is changed once, through any crash, and a later row at most
//! once. A batch is a serializable transaction that locks the checkpoint, and commits it with its rows.

mod size;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::{Checkpoint, Job, WalkPlan};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::walk::Window;
use meridian_exec::{CancelHandle, is_retry, sql_error};
use meridian_keys::JobId;
use meridian_kv_api::{KvTxn, LockWait, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_schema::{DdlServices, Directive, Running, WALK_PATIENCE, Walks, is_outage};
use meridian_services::planted::{Bug, has};
use meridian_session::{Batches, Begun, Origin, SessionFactory};
use meridian_tuning::tunable;
use meridian_types::{Key, Span, limits};
use tokio::time::Instant;

use crate::jobs::heed_cancellation;
use crate::schedules::Rule;
use crate::sink::NoSink;
use size::BatchSize;

tunable! {
    /// A batch ends with the page that brings its rows to so many bytes.
    const BYTES_MAX: usize = 4 << 20, small = 128;
    /// Most spans of the checkpoint in one batch. Each takes its own requests.
    const SPANS_MAX: usize = 16, small = 1;
    /// After so many conflicts in a row, a batch reads under locks, which no writer can invalidate.
    const OPTIMISTIC_ATTEMPTS: u32 = 3, small = 1;
}

/// The runner of one job.
pub(crate) struct Walker {
    batches: Batches,
    cancel: CancelHandle,
    id: JobId,
    /// The rule of row TTL that the job carries out.
    rule: Option<Rule>,
    size: BatchSize,
    /// Failed attempts since the last commit.
    setbacks: u32,
    /// The next batch has an expired row that cannot be deleted, and passes over it.
    skips: bool,
    /// The error of the first such row, and their number.
    kept: Option<(SqlError, u64)>,
}

/// The keys that the next batch takes from the checkpoint.
#[derive(Default)]
struct Stretch {
    spans: Vec<Span>,
    /// The keys in it, as of a recent snapshot.
    rows: usize,
    /// The spans that stay ahead.
    rest: Vec<Span>,
}

/// The outcome of an attempt at a batch.
enum Attempt {
    /// The batch has committed this checkpoint. The last batch finds neither keys ahead nor notes.
    Committed { checkpoint: Checkpoint, is_last: bool, worked: Duration },
    /// The stored checkpoint is further than expected: a commit with an unknown outcome has succeeded.
    Outdated(Checkpoint),
    /// The table's TTL has changed. Its next run goes by the new rule.
    Repealed,
    /// The statement or its commit has failed. `key` names the row of a batch of one.
    Failed { error: SqlError, key: Option<String> },
}

impl Walker {
    /// Runs a job that this node has claimed, until it ends, is paused, or is lost to another node.
    pub(crate) fn run(factory: SessionFactory, job: Job) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let services = factory.services().job_services()?;
            let (running, walks) = (Running::new(&services, job.clone()), services.walks());
            let batches = async {
                let mut walker = Walker::open(&factory, &running, job).await?;
                let cancel = walker.cancel.clone();
                let services = DdlServices { cancel: cancel.clone(), ..services.clone() };
                let walks = services.walks();
                let walked = tokio::select! {
                    biased;
                    walked = walker.walk(&walks, &running) => walked,
                    never = heed_cancellation(&running, &cancel) => match never {},
                };
                walker.batches.session.terminate().await;
                walked
            };
            walks.drive(&running, Box::pin(batches)).await
        })
    }

    async fn open(factory: &SessionFactory, running: &Arc<Running>, mut job: Job) -> Result<Walker> {
        let walk = WalkPlan::of(&job).map_err(|e| e.into_sql(sql_error))?;
        let patience = WALK_PATIENCE.as_millis().to_string();
        let own = [
            ("consistency", "strict"),
            ("default_transaction_isolation", "serializable"),
            ("default_transaction_read_only", "off"),
            ("lock_timeout", &patience),
        ];
        job.session.settings.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let catalog = factory.services().catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let parsed = meridian_plan::parse(&job.statement)?.pop();
        let parsed = parsed.ok_or_else(|| SqlError::internal("a job has no statement"))?.in_batches()?;
        let rule = Rule::of(&job);
        let parsed = if rule.is_some() { parsed.as_expiry() } else { parsed };
        let session = factory.open_for(&job.session, Origin::Runner(running.clone())).await?;
        let (cancel, batches) = (session.cancel_handle(), Batches::new(session, walk, parsed, &catalog)?);
        Ok(Walker {
            batches,
            cancel,
            id: job.id,
            rule,
            size: BatchSize::new(),
            setbacks: 0,
            skips: false,
            kept: None,
        })
    }

    async fn walk(&mut self, walks: &Walks<'_>, running: &Running) -> Result<Directive> {
        let Some(statement) = self.begin().await? else { return Ok(Directive::Go) };
        let spans = self.batches.spans(statement).await?;
        self.batches.roll_back().await;
        let mut checkpoint = walks.start(running, &self.batches.tables, &spans).await?;
        let mut last_commit = Instant::now();
        while running.directive() == Directive::Go {
            let begun = Instant::now();
            let stretch = self.look_ahead(&checkpoint).await?;
            let rows = if checkpoint.ahead.is_empty() { self.size.rows() } else { stretch.rows };
            let supervisor = self.batches.session.supervisor();
            let attempt = supervisor.request(Box::pin(self.try_batch(&checkpoint, stretch)).as_mut()).await;
            self.batches.roll_back().await;
            let next = match attempt? {
                Attempt::Repealed => return Ok(Directive::Go),
                Attempt::Committed { is_last: true, .. } => {
                    let Some((first, count)) = self.kept.take() else { return Ok(Directive::Go) };
                    return Err(with_more_detail(
                        first,
                        format!("The run has passed over {count} expired rows."),
                    ));
                }
                Attempt::Committed { checkpoint, worked, .. } => {
                    self.size.succeed(worked, begun.elapsed());
                    checkpoint
                }
                Attempt::Outdated(stored) => stored,
                Attempt::Failed { error, key } => {
                    self.recover(error, key, rows, last_commit.elapsed()).await?;
                    continue;
                }
            };
            walks.progress(running, next.rows_seen.saturating_sub(checkpoint.rows_seen)).await;
            (checkpoint, last_commit, self.setbacks, self.skips) = (next, Instant::now(), 0, false);
        }
        Ok(running.directive())
    }

    /// Prepares another attempt after a batch of `rows` has failed. Halving also finds the row behind an error.
    ///
    /// # Errors
    /// The batch's error, if it is that of a single row and would come again.
    async fn recover(
        &mut self,
        error: SqlError,
        key: Option<String>,
        rows: usize,
        stalled: Duration,
    ) -> Result<()> {
        if self.cancel.is_terminated() {
            // An administrator cancels the job this way. After a demotion, the new primary continues it.
            let is_demoted = self.batches.session.view().info.lock().term
                != self.batches.session.view().shared.catalog.term();
            let state = if is_demoted { SqlState::SYSTEM_ERROR } else { SqlState::QUERY_CANCELED };
            return Err(SqlError::new(state, "the job's session was terminated"));
        }
        let is_locked = error.state == SqlState::LOCK_NOT_AVAILABLE;
        let is_overdue = self.batches.walk.lock_timeout > 0
            && stalled >= Duration::from_millis(self.batches.walk.lock_timeout);
        let is_passing = is_outage(&error) || (is_locked && !is_overdue);
        if self.size.rows() == 1 && !is_passing {
            // Errors of resources, of operators and of the system say nothing about the row.
            let is_of_row = !["53", "57", "58", "XX"].contains(&&error.state.code()[..2]);
            self.skips = self.rule.is_some() && is_of_row && !self.skips;
            let verdict = if self.skips { "cannot be deleted" } else { "has stopped the job" };
            let error = match key {
                Some(key) => with_more_detail(error, format!("{key} {verdict}.")),
                None => error,
            };
            if !self.skips {
                return Err(error);
            }
            self.kept.get_or_insert((error, 0)).1 += 1;
            return Ok(());
        }
        self.setbacks += 1;
        if self.size.rows() == 1 && (!is_retry(&error) || self.setbacks > 2 * OPTIMISTIC_ATTEMPTS.get()) {
            // Writers that have queued behind the checkpoint's lock get their turn.
            tokio::time::sleep(WALK_PATIENCE / 4).await;
        }
        self.size.halve(rows);
        Ok(())
    }

    /// Finds the end of the next batch. The snapshot only decides its length, so it may be outdated.
    async fn look_ahead(&mut self, checkpoint: &Checkpoint) -> Result<Stretch> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let snapshot = self.batches.session.view().shared.kv.begin_read_only(options);
        let (mut stretch, mut bytes) = (Stretch::default(), 0);
        for span in &checkpoint.ahead {
            let mut rest = Some(span.clone());
            let is_taken = stretch.rest.is_empty() && !SPANS_MAX.is_reached_by(stretch.spans.len());
            while is_taken
                && stretch.rows < self.size.rows()
                && !BYTES_MAX.is_reached_by(bytes)
                && let Some(part) = rest.take()
            {
                let limit = (self.size.rows() - stretch.rows).min(limits::SCAN_PAGE_ROWS);
                let request = ScanRequest { span: part, reverse: false, limit, locking: Locking::SHARED };
                let page = snapshot.scan(request).await.map_err(sql_error)?;
                (stretch.rows, bytes) = (stretch.rows + page.rows.len(), bytes + page.rows.bytes());
                rest = page.resume.filter(|rest| !rest.is_empty());
            }
            let end = rest.as_ref().map_or_else(|| span.end.clone(), |rest| Some(rest.start.clone()));
            stretch.spans.extend(Some(span.ending_at(end)).filter(|taken| !taken.is_empty()));
            stretch.rest.extend(rest);
        }
        Ok(stretch)
    }

    /// Begins a transaction, and the statement in it. Privileges are checked as they are now. Returns `None` if the
    /// job's rule is no longer in force.
    async fn begin(&mut self) -> Result<Option<Begun>> {
        // After a change of the table, the next attempt compares the rule again.
        self.batches.open(OPTIMISTIC_ATTEMPTS.is_reached_by(self.setbacks), self.rule.is_some()).await?;
        let rule = self.rule.as_ref().filter(|_| !has(Bug::ExpiryKeepsOldRule));
        if rule.is_some_and(|rule| !rule.is_in_force(&self.batches.session.snapshot())) {
            return Ok(None);
        }
        self.batches.begin().await.map(Some)
    }

    /// # Errors
    /// The statement cannot be planned or may not run, whatever its rows.
    async fn try_batch(&mut self, expected: &Checkpoint, stretch: Stretch) -> Result<Attempt> {
        let Some(statement) = self.begin().await? else { return Ok(Attempt::Repealed) };
        let mut key = None;
        Ok(match self.run_batch(statement, expected, stretch, &mut key).await {
            Ok(attempt) => attempt,
            Err(error) => {
                self.cancel.set_timeout(None);
                Attempt::Failed { error: self.batches.confirm_error(error).await, key }
            }
        })
    }

    async fn run_batch(
        &mut self,
        statement: Begun,
        expected: &Checkpoint,
        stretch: Stretch,
        key: &mut Option<String>,
    ) -> Result<Attempt> {
        let txn = statement.txn.clone();
        let stored =
            Checkpoint::get(&*txn, self.id, Locking::EXCLUSIVE).await.map_err(|e| e.into_sql(sql_error))?;
        let stored = stored.ok_or_else(|| SqlError::internal("a running job has no checkpoint"))?;
        if stored != *expected && !has(Bug::CheckpointIsNotCompared) {
            return Ok(Attempt::Outdated(stored));
        }
        let (spans, mut checkpoint) = self.advance(&*txn, stored, stretch).await?;
        let is_last = spans.is_empty() && expected.ahead.is_empty();
        let begun = Instant::now();
        if !is_last && !self.skips {
            let is_single = self.size.rows() == 1;
            let wait = if is_single { LockWait::Wait } else { LockWait::NoWait };
            let window = Window { tables: self.batches.tables.clone(), spans, wait };
            if is_single {
                *key = window.first_key(&statement).await?;
            }
            let mut sink = NoSink::default();
            self.cancel.set_timeout(self.size.time_limit());
            self.batches.run(statement, window, &mut sink).await?;
            self.cancel.set_timeout(None);
            checkpoint.rows_changed += sink.rows;
            txn.write(checkpoint.writes(self.id)).await.map_err(sql_error)?;
        }
        let worked = begun.elapsed();
        self.batches.commit().await?;
        Ok(Attempt::Committed { checkpoint, is_last, worked })
    }

    /// Writes the checkpoint as it is after the batch, and returns it with the batch's keys. This comes before the
    /// statement, whose triggers may move rows that are done by then.
    async fn advance(
        &mut self,
        txn: &dyn KvTxn,
        stored: Checkpoint,
        stretch: Stretch,
    ) -> Result<(Vec<Span>, Checkpoint)> {
        let (id, mut spans, mut noted) = (self.id, Vec::new(), Vec::new());
        let mut rows = stretch.rows;
        if stored.ahead.is_empty() {
            // All keys are behind now, so the noted ones are due.
            noted = stored
                .noted_keys(txn, id, None, self.size.rows())
                .await
                .map_err(|e| e.into_sql(sql_error))?;
            noted.retain(|_| !has(Bug::DueKeysAreLeft));
            spans.extend(noted.iter().map(Span::point));
            rows = noted.len();
        }
        for span in stretch.spans {
            let done = stored.noted_keys(txn, id, Some(&span), usize::MAX).await;
            let done = done.map_err(|e| e.into_sql(sql_error))?;
            spans.extend(without(&span, if has(Bug::DoneKeysAreNotSkipped) { &[] } else { &done }));
            noted.extend(done);
        }
        let next = Checkpoint { ahead: stretch.rest, rows_seen: stored.rows_seen + rows as u64, ..stored };
        let writes = noted.iter().map(|key| next.note(id, key, false)).chain(next.writes(id));
        txn.write(writes.collect()).await.map_err(sql_error)?;
        Ok((spans, next))
    }
}

fn with_more_detail(error: SqlError, more: String) -> SqlError {
    let detail = error.detail.as_ref().map(|own| format!("{own} {more}"));
    error.with_detail(detail.unwrap_or(more))
}

/// The parts of a span between some of its keys, which ascend.
fn without(span: &Span, keys: &[Key]) -> Vec<Span> {
    let starts = std::iter::once(span.start.clone()).chain(keys.iter().map(Key::next));
    let ends = keys.iter().cloned().map(Some).chain([span.end.clone()]);
    starts.zip(ends).map(|(start, end)| span.between(start, end)).filter(|part| !part.is_empty()).collect()
}
