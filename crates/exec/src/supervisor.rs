//! Watches the requests of a session while they compute.
//!
//! Each poll of a request is a *turn*, on the session's thread or on another one. The [ticks](meridian_budget::tick) of a turn
//! come here. They stop a cancelled statement, draw the memory of the running expression from the node's account, and hand the
//! thread's other tasks to a new thread when the turn lasts. [Admission](crate::admission) learns here what each turn has cost,
//! and whether its task goes on computing.

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicU32, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use meridian_budget::thread_bytes;
use meridian_datum::Result;
use meridian_kernel::thread_time;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

use crate::admission::{Busy, SessionAccount};
use crate::cancel::CancelHandle;
use crate::node_memory::{Holding, NodeMemory, SMALL};

/// A turn of this length has missed its checkpoint, and other sessions are waiting for the thread.
const SESSION_TURN: Duration = Duration::from_millis(3);

/// The same among long statements, whose batches take longer.
const LONG_TURN: Duration = Duration::from_millis(50);

/// A request whose turns have each taken a millisecond so often in a row takes the next ones beside the sessions' thread.
const BUSY_TURNS: u32 = 8;

/// The same for DO and CALL. They borrow their session, so they cannot move to the threads of long statements.
const ROUTINE_TURNS: u32 = 2;

/// The longest wait for the thread that takes the other tasks over.
const HAND_OVER: Duration = Duration::from_millis(10);

/// The limits of one session, and the memory that its turns have allocated. Other threads free a part of that memory, so the
/// counts only decide which session is refused when the process is full.
#[derive(Debug)]
pub struct Supervisor {
    cancel: CancelHandle,
    node: Arc<NodeMemory>,
    account: Arc<SessionAccount>,
    writes: Holding,
    /// The sum over those turns of the current request that allocated more than they freed.
    request_bytes: AtomicUsize,
    /// The sum over all turns.
    session_bytes: AtomicIsize,
    /// The busy turns after which the current request leaves the thread.
    busy_turns: AtomicU32,
}

struct Turn {
    supervisor: Arc<Supervisor>,
    begun: Instant,
    /// The age at which the turn next hands the thread's tasks over.
    patience: Duration,
    /// [`thread_bytes`] when the turn began.
    base: isize,
    /// Room for the running expression.
    room: Option<Holding>,
    /// The task has yielded at a checkpoint, so it waits for nothing but a processor.
    has_yielded: bool,
}

thread_local! {
    static TURN: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

/// Ends the thread's turn when dropped.
struct EndTurn;

impl Drop for EndTurn {
    fn drop(&mut self) {
        meridian_budget::set_check(None);
        let Some(Turn { supervisor, base, .. }) = TURN.take() else { return };
        let grown = thread_bytes().wrapping_sub(base);
        supervisor.request_bytes.fetch_add(grown.max(0).unsigned_abs(), Ordering::Relaxed);
        if supervisor.session_bytes.fetch_add(grown, Ordering::Relaxed) < -grown {
            supervisor.session_bytes.store(0, Ordering::Relaxed);
        }
    }
}

impl Supervisor {
    /// A supervisor whose session has allocated nothing.
    pub fn new(cancel: CancelHandle, node: Arc<NodeMemory>, account: Arc<SessionAccount>) -> Arc<Self> {
        Arc::new(Supervisor {
            writes: node.holding_of(account.role()),
            cancel,
            node,
            account,
            request_bytes: 0.into(),
            session_bytes: 0.into(),
            busy_turns: BUSY_TURNS.into(),
        })
    }

    /// The session's account with admission.
    pub fn account(&self) -> &Arc<SessionAccount> {
        &self.account
    }

    /// The session's pending writes and temporary tables.
    pub fn writes(&self) -> &Holding {
        &self.writes
    }

    /// An empty holding that counts for the node and for the session's role.
    pub fn holding(&self) -> Holding {
        self.node.holding_of(self.account.role())
    }

    /// Runs one request of the session's client.
    pub fn request<F: Future>(self: &Arc<Self>, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        self.request_bytes.store(0, Ordering::Relaxed);
        self.busy_turns.store(BUSY_TURNS, Ordering::Relaxed);
        let (mut busy, mut runnable) = (0, None);
        std::future::poll_fn(move |cx| {
            let begun = Instant::now();
            let mut turn = |patience| self.turn(begun, patience, &mut runnable, || work.as_mut().poll(cx));
            // A session of low priority has left the loops altogether.
            let state = if self.account.is_low() {
                turn(LONG_TURN)
            } else if busy >= self.busy_turns.load(Ordering::Relaxed) && has_threads() {
                block_in_place(|| turn(Duration::MAX))
            } else {
                turn(SESSION_TURN)
            };
            busy = if state.is_pending() && begun.elapsed().as_millis() > 0 {
                BUSY_TURNS.min(busy + 1)
            } else {
                0
            };
            state
        })
    }

    /// Runs a task on the threads of long statements.
    pub(crate) fn task<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        let mut runnable = self.account.busy();
        async move {
            let mut work = pin!(work);
            std::future::poll_fn(|cx| {
                self.turn(Instant::now(), LONG_TURN, &mut runnable, || work.as_mut().poll(cx))
            })
            .await
        }
    }

    /// Polls a task. `runnable` counts it for admission for as long as it only yields.
    fn turn<T>(
        self: &Arc<Self>,
        begun: Instant,
        patience: Duration,
        runnable: &mut Option<Busy>,
        poll: impl FnOnce() -> Poll<T>,
    ) -> Poll<T> {
        let (supervisor, base) = (self.clone(), thread_bytes());
        TURN.set(Some(Turn { supervisor, begun, patience, base, room: None, has_yielded: false }));
        meridian_budget::set_check(Some(|bytes| on_tick(bytes).map_err(|error| Box::new(error) as _)));
        let _end = EndTurn;
        // The wall clock would also charge a thread that gives way for the time in which others ran.
        let used = self.account.is_paced().then(thread_time);
        let state = poll();
        if let Some(before) = used {
            self.account.owe(thread_time().saturating_sub(before).as_nanos() as u64);
        }
        self.account.note_turn(begun.elapsed());
        let goes_on =
            state.is_pending() && TURN.with_borrow(|turn| turn.as_ref().is_some_and(|t| t.has_yielded));
        *runnable = if goes_on { self.account.busy() } else { None };
        state
    }

    /// Refuses a statement of a session that has gathered much memory in small steps, if the process is nearly full.
    ///
    /// # Errors
    /// 53200.
    pub fn check_session(&self) -> Result<()> {
        self.node.check_session(self.session_bytes.load(Ordering::Relaxed).max(0).unsigned_abs())
    }
}

/// Has the running request, a DO or a CALL, leave the sessions' thread as soon as a query would.
pub fn leave_early() {
    TURN.with_borrow(|turn| {
        if let Some(turn) = turn {
            turn.supervisor.busy_turns.store(ROUTINE_TURNS, Ordering::Relaxed);
        }
    });
}

/// The account of the session whose turn it is.
pub(crate) fn current_account() -> Option<Arc<SessionAccount>> {
    TURN.with_borrow(|turn| turn.as_ref().map(|turn| turn.supervisor.account.clone()))
}

/// Asks for the memory of the pending writes and temporary tables of the session whose turn it is.
pub(crate) fn hold_writes(bytes: usize) -> Result<()> {
    TURN.with_borrow(|turn| turn.as_ref().map_or(Ok(()), |turn| turn.supervisor.writes.resize(bytes)))
}

/// Ends the turn of a task that has more to compute. One of low priority may have to pause first.
///
/// The future is boxed, because a checkpoint is part of the future of every operator.
pub(crate) fn yield_turn(may_hold_locks: bool, cancel: &CancelHandle) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        if let Some(account) = current_account() {
            account.pause(may_hold_locks, cancel).await?;
        }
        TURN.with_borrow_mut(|turn| turn.iter_mut().for_each(|turn| turn.has_yielded = true));
        tokio::task::yield_now().await;
        Ok(())
    })
}

/// Puts work that is about to be spawned under the supervisor of the caller, and counts its round trips there.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let work = meridian_kv_api::trips::inherit(work);
    match TURN.with_borrow(|turn| turn.as_ref().map(|turn| turn.supervisor.clone())) {
        Some(supervisor) => futures::future::Either::Left(supervisor.task(work)),
        None => futures::future::Either::Right(work),
    }
}

/// Refuses the running request if it has allocated much and the process is full.
pub(crate) fn check_memory() -> Result<()> {
    TURN.with_borrow(|turn| turn.as_ref().map_or(Ok(()), |turn| turn.check_memory(0)))
}

fn on_tick(bytes: usize) -> Result<()> {
    TURN.with_borrow_mut(|turn| turn.as_mut().map_or(Ok(()), |turn| turn.tick(bytes)))
}

impl Turn {
    fn tick(&mut self, bytes: usize) -> Result<()> {
        let age = self.begun.elapsed();
        // A large value may be next worked on by a library, which does not tick.
        if age >= self.patience || (bytes > SMALL && self.patience == SESSION_TURN) {
            self.patience = 4 * age.max(self.patience);
            hand_over();
        }
        // Brief work is left to finish: it may be the clean-up after a cancellation.
        if age >= SESSION_TURN {
            self.supervisor.cancel.check()?;
        }
        if bytes <= SMALL {
            self.room = None;
        } else {
            // A buffer may double before the next tick.
            self.room.get_or_insert_with(|| self.supervisor.holding()).resize(bytes.saturating_mul(2))?;
        }
        self.check_memory(bytes)
    }

    fn check_memory(&self, more: usize) -> Result<()> {
        let grown = thread_bytes().wrapping_sub(self.base).max(0).unsigned_abs();
        self.supervisor
            .node
            .check_process(self.supervisor.request_bytes.load(Ordering::Relaxed) + grown, more)
    }
}

/// The step of a job that runs on this thread.
struct JobStep {
    cancel: CancelHandle,
    begun: Instant,
    /// As in a [`Turn`].
    patience: Duration,
}

thread_local! {
    static JOB_STEP: RefCell<Option<JobStep>> = const { RefCell::new(None) };
}

/// Runs a step of a job's task, which has no session. Its expressions stop at `cancel`, and a long one hands the
/// thread's other tasks over, among which is the one that cancels it.
pub fn job_step<T>(cancel: &CancelHandle, step: impl FnOnce() -> T) -> T {
    struct EndStep;
    impl Drop for EndStep {
        fn drop(&mut self) {
            meridian_budget::set_check(None);
            JOB_STEP.set(None);
        }
    }
    assert!(TURN.with_borrow(Option::is_none), "a job's task is no turn of a session");
    JOB_STEP.set(Some(JobStep { cancel: cancel.clone(), begun: Instant::now(), patience: LONG_TURN }));
    meridian_budget::set_check(Some(|_| on_job_tick().map_err(|error| Box::new(error) as _)));
    let _end = EndStep;
    step()
}

fn on_job_tick() -> Result<()> {
    JOB_STEP.with_borrow_mut(|step| {
        let Some(step) = step else { return Ok(()) };
        let age = step.begun.elapsed();
        if age >= step.patience {
            step.patience = 4 * age;
            hand_over();
        }
        step.cancel.check()
    })
}

/// `false` in the simulation, which runs everything on one thread.
fn has_threads() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Gives the other tasks of this thread to another one. Tokio takes them back at the end of `block_in_place` unless that
/// thread has begun, so the call waits until a task has run.
fn hand_over() {
    if has_threads() {
        block_in_place(|| {
            let (ran, has_run) = std::sync::mpsc::channel::<()>();
            tokio::spawn(async move { drop(ran) });
            let _either_way = has_run.recv_timeout(HAND_OVER);
        });
    }
}
