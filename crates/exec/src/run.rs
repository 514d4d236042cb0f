//! Running a planned statement and handing out its rows.
//!
//! Operators borrow the statement's plan, so an operator tree cannot be kept beside what it borrows. The tree therefore
//! lives inside a future that owns the statement; the future lays each batch in a slot and goes on when the slot is
//! empty again. A portal that is suspended is such a future that is not polled.
//!
//! Short statements run on the thread of their session, so that nothing has to be handed over. One that turns out to be long
//! goes on, step by step, on threads that give way to those.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use meridian_datum::{Batch, Result};
use meridian_plan::ddl::CopyDirection;
use meridian_plan::session::SessionStatement;
use meridian_plan::{Operator as Op, Plan, StatementPlan};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

use crate::context::Statement;
use crate::node_memory::SMALL;
use crate::ops;
use crate::spill::RowStore;
use crate::supervisor::inherit;

pub(crate) type Slot = Arc<Mutex<Option<Batch>>>;

/// A future that lays batches into a slot, as a source of batches.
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

/// A statement that has computed for so long leaves the thread of its session, where others are waiting.
const LONG: Duration = Duration::from_millis(2);

/// The same while heavy statements fill the other threads, where each turn would wait for one of each of them.
const LONG_IN_A_CROWD: Duration = Duration::from_millis(20);

/// A statement that has computed for so long, or holds much memory, waits for admission. Lighter ones never queue behind it.
const HEAVY: Duration = Duration::from_millis(250);

/// A statement that is being executed.
pub struct Execution {
    statement: Arc<Statement>,
    /// `None` when the statement is done, and while a step is under way elsewhere.
    steps: Option<Steps>,
    /// Its place among the long statements of the node, once it has asked for one. It may have begun without.
    place: Option<Option<OwnedSemaphorePermit>>,
}

/// The part of an execution that can be handed to another thread.
struct Steps {
    rows: Producer<'static>,
    /// How long it has computed so far.
    computed: Duration,
}

/// What came of a turn.
enum Turn {
    Rows(Result<Option<Batch>>),
    /// The rest takes a thread of its own, or a place among the long statements.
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
        statement.share(&statement);
        let rows = Producer::new(|slot| Box::pin(crate::contained(drive(statement.clone(), slot))));
        let computed = if statement.planned.is_costly { LONG_IN_A_CROWD } else { Duration::ZERO };
        Execution { statement, steps: Some(Steps { rows, computed }), place: None }
    }

    /// The next rows; `None` when the statement is done. An execution whose step was dropped on the way is done.
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        let Some(steps) = &mut self.steps else { return Ok(None) };
        let threads = self.statement.session.long_statements();
        let node = self.statement.memory.node();
        let leaves = |computed| {
            computed >= LONG
                && threads.as_ref().is_some_and(|threads| {
                    computed >= LONG_IN_A_CROWD || node.long_statements() < threads.metrics().num_workers()
                })
        };
        let mut turn = steps.turn(leaves).await;
        let rows = loop {
            if let Turn::Rows(rows) = turn {
                break rows;
            }
            let threads = threads.as_ref().expect("a statement leaves only where there are threads for it");
            // A statement within another one runs in that one's place. One with locks does not make others wait while it waits.
            let may_queue =
                self.place.is_none() && self.statement.depth == 0 && self.statement.planned.is_read_only;
            let (mut steps, memory) =
                (self.steps.take().expect("it has just run"), self.statement.memory.clone());
            let step = meridian_trace::scope(meridian_trace::current(), async move {
                let turn =
                    steps.turn(|computed| may_queue && (computed >= HEAVY || memory.used() > SMALL)).await;
                (steps, turn)
            });
            (steps, turn) = Away(threads.spawn(inherit(step))).await;
            self.steps = Some(steps);
            if matches!(turn, Turn::IsLong) {
                self.place = Some(self.statement.memory.node().admit(&self.statement.cancel).await?);
            }
        };
        if !matches!(rows, Ok(Some(_))) {
            self.steps = None;
            self.place = None;
        }
        rows
    }

    /// Gives up its place among the long statements: the client of a cursor may never ask for the next rows.
    pub fn leave_place(&mut self) {
        if let Some(place) = &mut self.place {
            *place = None;
        }
    }

    /// Rows written so far.
    pub fn affected(&self) -> u64 {
        self.statement.affected()
    }
}

impl Steps {
    /// Runs until there are rows. It stops between two polls when `is_long` holds for the time that it has computed.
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

/// Work on another thread, which ends with the wait for it.
pub(crate) struct Away<T>(pub(crate) JoinHandle<T>);

impl<T> Future for Away<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(cx).map(|step| match step {
            Ok(done) => done,
            Err(error) => match error.try_into_panic() {
                // As if it had happened here.
                Ok(panic) => std::panic::resume_unwind(panic),
                // The threads end before the session does, at the exit of the process.
                Err(_) => panic!("the threads of long statements have ended"),
            },
        })
    }
}

impl<T> Drop for Away<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Lays a batch in the slot and waits until it was taken. Whoever takes it polls again, so nobody is woken.
pub(crate) async fn hand_out(slot: &Slot, batch: Batch) {
    *slot.lock() = Some(batch);
    std::future::poll_fn(|_| if slot.lock().is_none() { Poll::Ready(()) } else { Poll::Pending }).await;
}

async fn drive(statement: Arc<Statement>, slot: Slot) -> Result<()> {
    if statement.planned.writes_apart {
        return write_then_answer(&statement, &slot).await;
    }
    run_plan(&statement, plan_of(&statement.planned.plan), &slot).await?;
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

async fn run_plan(statement: &Statement, plan: &Plan, slot: &Slot) -> Result<()> {
    let mut op = ops::build(statement.ctx(), plan)?;
    while let Some(batch) = op.next().await? {
        hand_out(slot, batch).await;
    }
    Ok(())
}

/// Runs a statement that reads beside its writes. Its rows are kept until it has written: a client that reads only some of
/// them has run the statement all the same.
async fn write_then_answer(statement: &Statement, slot: &Slot) -> Result<()> {
    let op = ops::build(statement.ctx(), plan_of(&statement.planned.plan))?;
    let mut rows = RowStore::new(statement).fill(statement.ctx(), op).await?;
    run_unread_writes(statement).await?;
    statement.write_apart().await?;
    statement.settle().await?;
    let mut next = 0;
    while let Some(batch) = rows.take(statement, next).await? {
        hand_out(slot, batch).await;
        next += 1;
    }
    Ok(())
}

/// A write in the WITH list takes effect whether or not the query reads its rows.
async fn run_unread_writes(statement: &Statement) -> Result<()> {
    for (index, cte) in statement.planned.ctes.iter().enumerate() {
        if contains_write(cte) {
            ops::cte_rows(statement.ctx(), index).await?;
        }
    }
    Ok(())
}

fn contains_write(plan: &Plan) -> bool {
    match &plan.op {
        Op::Modify(_) => true,
        Op::Filter { input, .. } | Op::Project { input, .. } | Op::Limit { input, .. } => {
            contains_write(input)
        }
        _ => false,
    }
}
