//! Runs an operator tree and returns its rows batch by batch.
//!
//! Operators borrow the statement, so one struct cannot hold both. Instead the tree lives inside a future that owns the
//! statement. The future puts each batch into a slot, and continues when the slot is empty again. A suspended portal is
//! such a future that is not being polled.
//!
//! A statement starts on its session's thread, which spares short statements a thread switch. One that turns out to be
//! long moves to a pool of threads with lower priority.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use meridian_datum::{Batch, Result};
use meridian_plan::ddl::CopyDirection;
use meridian_plan::session::SessionStatement;
use meridian_plan::{Plan, StatementPlan};
use meridian_tuning::tunable;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

use crate::context::Statement;
use crate::node_memory::SMALL;
use crate::ops;
use crate::spill::RowStore;
use crate::supervisor::inherit;

pub(crate) type Slot = Arc<Mutex<Option<Batch>>>;

/// Turns a future that fills a slot into a source of batches.
pub(crate) struct Producer<'a> {
    /// `None` once it has ended.
    future: Option<BoxFuture<'a, Result<()>>>,
    slot: Slot,
}

impl<'a> Producer<'a> {
    pub(crate) fn new(make: impl FnOnce(Slot) -> BoxFuture<'a, Result<()>>) -> Self {
        let slot = Slot::default();
        Producer { future: Some(make(slot.clone())), slot }
    }

    /// The next batch; `None` at the end.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Batch>>> {
        let Some(future) = &mut self.future else { return Poll::Ready(Ok(None)) };
        let state = future.as_mut().poll(cx);
        if state.is_ready() {
            self.future = None;
        }
        match self.slot.lock().take() {
            Some(batch) => Poll::Ready(Ok(Some(batch))),
            None => state.map(|done| done.map(|()| None)),
        }
    }
}

tunable! {
    /// After this much computing, a statement moves to the pool so that it does not delay other sessions.
    const LONG: Duration = Duration::from_millis(2), eager = Duration::ZERO;
}

/// Replaces [`LONG`] while heavy statements occupy the whole pool, because every step there would queue behind them.
const LONG_WHEN_BUSY: Duration = Duration::from_millis(20);

/// A statement that has computed this long, or holds much memory, waits for admission. Lighter ones never queue.
const HEAVY: Duration = Duration::from_millis(250);

/// A statement that is being executed.
pub struct Execution {
    statement: Arc<Statement>,
    /// `None` when the statement is done, and while a step runs in the pool.
    steps: Option<Steps>,
    /// `None` until the statement has passed admission. `Some(None)` if it runs without a permit.
    permit: Option<Option<OwnedSemaphorePermit>>,
}

/// The part of an execution that can be handed to another thread.
struct Steps {
    rows: Producer<'static>,
    /// How long it has computed so far.
    computed: Duration,
}

/// The result of [`Steps::turn`].
enum Turn {
    Rows(Result<Option<Batch>>),
    /// The statement must move to the pool or, if it is there already, wait for admission.
    IsLong,
}

impl std::fmt::Debug for Execution {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Execution").field("is_running", &self.steps.is_some()).finish()
    }
}

impl Execution {
    /// Starts a statement whose plan is an operator tree: a query, a write, or COPY TO.
    pub fn start(statement: Arc<Statement>) -> Self {
        Self::start_for(statement, usize::MAX)
    }

    /// The same for a caller that stops after `wanted` rows.
    pub(crate) fn start_for(statement: Arc<Statement>, wanted: usize) -> Self {
        statement.share(&statement);
        let rows = Producer::new(|slot| {
            // The box comes first, so that this large future is not copied into it.
            let driven =
                Box::write(Box::new_uninit(), crate::contained(drive(statement.clone(), slot, wanted)));
            Box::into_pin(driven)
        });
        let computed = if statement.planned.is_costly { LONG_WHEN_BUSY } else { Duration::ZERO };
        Execution { statement, steps: Some(Steps { rows, computed }), permit: None }
    }

    /// The next batch, or `None` at the end. Dropping this future while a step runs in the pool ends the execution.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        let Some(steps) = &mut self.steps else { return Ok(None) };
        let threads = self.statement.session.long_statements();
        let (node, priority) = (self.statement.memory.node(), self.statement.memory.role().priority());
        let leaves = |computed| {
            LONG.is_reached_by(computed)
                && threads.as_ref().is_some_and(|threads| {
                    computed >= LONG_WHEN_BUSY
                        || node.long_statements(priority) < threads.metrics().num_workers()
                })
        };
        let mut turn = steps.turn(leaves).await;
        let rows = loop {
            if let Turn::Rows(rows) = turn {
                break rows;
            }
            let threads = threads.as_ref().expect("a statement leaves only where there are threads for it");
            // A nested statement uses its caller's permit. A writer never queues, because others may be waiting for its
            // locks.
            let may_queue =
                self.permit.is_none() && self.statement.depth == 0 && self.statement.planned.is_read_only;
            let (mut steps, memory) =
                (self.steps.take().expect("it has just run"), self.statement.memory.clone());
            let step = meridian_trace::scope(meridian_trace::current(), async move {
                let turn =
                    steps.turn(|computed| may_queue && (computed >= HEAVY || memory.used() > SMALL)).await;
                (steps, turn)
            });
            (steps, turn) = AbortOnDrop(threads.spawn(inherit(step))).await;
            self.steps = Some(steps);
            if matches!(turn, Turn::IsLong) {
                self.permit =
                    Some(self.statement.memory.node().admit(priority, &self.statement.cancel).await?);
            }
        };
        if !matches!(rows, Ok(Some(_))) {
            self.steps = None;
            self.permit = None;
        }
        rows
    }

    /// Releases the admission permit, because the client of a cursor may never fetch the next rows.
    pub fn leave_place(&mut self) {
        if let Some(permit) = &mut self.permit {
            *permit = None;
        }
    }

    /// Rows written so far.
    pub fn affected(&self) -> u64 {
        self.statement.affected()
    }
}

impl Steps {
    /// Runs until the next batch is ready. Stops between two polls if `is_long` holds for the time computed so far.
    async fn turn(&mut self, is_long: impl Fn(Duration) -> bool) -> Turn {
        std::future::poll_fn(|cx| {
            if is_long(self.computed) {
                return Poll::Ready(Turn::IsLong);
            }
            let begun = Instant::now();
            let state = self.rows.poll_next(cx);
            self.computed += begun.elapsed();
            match state {
                Poll::Ready(rows) => Poll::Ready(Turn::Rows(rows)),
                Poll::Pending if is_long(self.computed) => Poll::Ready(Turn::IsLong),
                Poll::Pending => Poll::Pending,
            }
        })
        .await
    }
}

/// A spawned task that is aborted when this handle is dropped.
pub(crate) struct AbortOnDrop<T>(pub(crate) JoinHandle<T>);

impl<T> Future for AbortOnDrop<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(cx).map(|step| match step {
            Ok(done) => done,
            Err(error) => match error.try_into_panic() {
                // Passes the panic on to the waiting task.
                Ok(panic) => std::panic::resume_unwind(panic),
                // Happens only at process exit, if the pool stops before the session.
                Err(_) => panic!("the threads of long statements have ended"),
            },
        })
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Puts a batch into the slot and waits until it is taken. No waker is needed, because the consumer polls again.
pub(crate) async fn hand_out(slot: &Slot, batch: Batch) {
    *slot.lock() = Some(batch);
    std::future::poll_fn(|_| if slot.lock().is_none() { Poll::Ready(()) } else { Poll::Pending }).await;
}

impl Statement {
    /// Precedes a plan that may write.
    pub(crate) fn begin_writes(&self) {
        self.open_sight();
        if self.planned.writes_in_with {
            self.nested_writes.begin_parts();
        }
    }
}

async fn drive(statement: Arc<Statement>, slot: Slot, wanted: usize) -> Result<()> {
    if statement.may_write() {
        statement.begin_writes();
    }
    if statement.planned.writes_in_with {
        return write_then_answer(&statement, &slot).await;
    }
    run_plan(&statement, plan_of(&statement.planned.plan), &slot, wanted).await?;
    run_unread_writes(&statement).await
}

/// The operator tree of a statement: a query, or what COPY TO sends.
fn plan_of(plan: &StatementPlan) -> &Plan {
    match plan {
        StatementPlan::Query(plan) => return plan,
        StatementPlan::Session(s) => {
            if let SessionStatement::Copy(copy) = s.as_ref()
                && let CopyDirection::To { query, .. } = &copy.direction
            {
                return query;
            }
        }
        _ => {}
    }
    panic!("only operator trees are executed by operators")
}

async fn run_plan(statement: &Statement, plan: &Plan, slot: &Slot, wanted: usize) -> Result<()> {
    let mut op = ops::build(statement.ctx(), plan)?;
    if wanted != usize::MAX {
        op.limit(wanted);
    }
    statement.large.promise_to_load_result();
    while let Some(batch) = op.next().await? {
        if statement.large.are_in_result(&batch) {
            let mut unread = crate::large::Unread::of_result(batch, &plan.types);
            while let Some(batch) = unread.next(statement).await? {
                hand_out(slot, batch).await;
            }
        } else {
            hand_out(slot, batch).await;
        }
    }
    Ok(())
}

/// Runs a statement with a write in WITH. The result is buffered until the writes are done, so they happen even if
/// the client fetches only some rows.
async fn write_then_answer(statement: &Statement, slot: &Slot) -> Result<()> {
    let plan = plan_of(&statement.planned.plan);
    let op = ops::build(statement.ctx(), plan)?;
    let mut rows = RowStore::new(statement).fill(statement.ctx(), op).await?;
    finish_writes(statement).await?;
    let mut next = 0;
    while let Some(batch) = rows.take(statement, next).await? {
        hand_out(slot, batch).await;
        next += 1;
    }
    Ok(())
}

/// Makes the remaining writes of the WITH list, and runs the triggers and checks of all parts.
pub(crate) async fn finish_writes(statement: &Statement) -> Result<()> {
    run_unread_writes(statement).await?;
    statement.settle().await
}

/// A write in the WITH list takes effect whether or not the query reads its rows.
async fn run_unread_writes(statement: &Statement) -> Result<()> {
    for (index, cte) in statement.planned.ctes.iter().enumerate() {
        if crate::dml::write_of(cte).is_some() {
            ops::cte_rows(statement.ctx(), index).await?;
        }
    }
    Ok(())
}

/// The rows of a statement that has started.
#[derive(Debug)]
pub enum Source {
    /// Operators compute them as they are asked for.
    Tree(Execution),
    /// A point statement has run to its end.
    Point { rows: Option<Batch>, affected: u64 },
}

impl Source {
    /// Starts a statement, which has its `point` if it needs no operators. The caller takes at most `enough` rows.
    ///
    /// # Errors
    /// Those of a point statement.
    pub async fn start(
        statement: &Arc<Statement>,
        point: Option<&crate::CompiledPoint>,
        enough: usize,
    ) -> Result<Source> {
        match point {
            Some(point) => {
                point.run(statement).await.map(|(rows, affected)| Source::Point { rows, affected })
            }
            None => Ok(Source::Tree(Execution::start_for(statement.clone(), enough))),
        }
    }

    /// The number of rows that it has written so far.
    pub fn affected(&self) -> u64 {
        match self {
            Source::Tree(execution) => execution.affected(),
            Source::Point { affected, .. } => *affected,
        }
    }
}
