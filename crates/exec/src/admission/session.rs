//! One session's way through admission, and its counts.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::Awaited;
use meridian_types::Priority;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::{Admission, Busy, RoleAccount, Tally};
use crate::cancel::CancelHandle;

/// A statement of low priority pauses once it owes so much.
const QUANTUM: Duration = Duration::from_millis(1);

/// The most that a read-write transaction may owe, for whose locks others may wait. The next transaction pays the rest.
const CREDIT_MAX: Duration = Duration::from_millis(50);

/// A pause looks so often whether its reason has gone.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The cost of a byte in a temporary file, and of one that is replicated, applied and compacted.
const SPILLED_BYTE_NANOS: u64 = 5;
const WRITTEN_BYTE_NANOS: u64 = 50;

/// A request that has computed so long no longer counts as busy. Otherwise a few long queries would close the queue.
const BUSY_MAX: Duration = Duration::from_secs(1);

/// A thread counts as prompt for so long after the start of its last measured round.
const PROMPT_FOR: Duration = Duration::from_millis(5);

/// A yield ends after 61 polls, however many tasks are in the runtime's shared queue. About so many come from there.
const POLLS_PER_YIELD: usize = 32;

thread_local! {
    /// Later statements measure a round before they begin. So a burst can't pass before its effect is known.
    static PROMPT_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// A superuser with at most so many sessions on the node is taken for an operator.
const OPERATOR_SESSIONS: usize = 8;

/// The facts about a request that admission needs.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// Its transaction has run a statement, or its session holds locks.
    pub has_begun: bool,
    /// The session has logged in as a superuser.
    pub is_superuser: bool,
    /// It shows or changes the state of the server.
    pub administers: bool,
    /// It comes from its client's node, where it holds its role's place. A second place could deadlock with a request
    /// that is sent the other way.
    pub is_sent: bool,
}

/// The account of a session, or of a fragment that another node has sent.
#[derive(Debug)]
pub struct SessionAccount {
    admission: Arc<Admission>,
    role: Arc<RoleAccount>,
    /// It holds one of the places of `role_statement_limit`.
    has_place: AtomicBool,
    /// See [`SessionAccount::work_for_admitted`].
    is_inner: AtomicBool,
    /// An [`Awaited`].
    awaits: AtomicU32,
    /// The cost, in nanoseconds, of work of low priority that has not been paid by a pause.
    debt: AtomicU64,
    /// The debt that a read-write transaction may have: twice the last payment. With a fixed credit, all low sessions
    /// would spend theirs together when a high one arrives.
    credit: AtomicU64,
    statements: AtomicU64,
    refused: AtomicU64,
    run_nanos: AtomicU64,
    /// `run_nanos` at the start of the present statement.
    run_nanos_before: AtomicU64,
    wait_nanos: AtomicU64,
}

/// Shows and counts a wait until it is dropped.
struct Waiting<'a>(&'a SessionAccount, Instant);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let (account, waited) = (self.0, self.1.elapsed());
        account.awaits.store(Awaited::Nothing.number(), Relaxed);
        account.wait_nanos.fetch_add(waited.as_nanos() as u64, Relaxed);
        account.admission.waiting.fetch_sub(1, Relaxed);
        account.admission.wait_micros.fetch_add(waited.as_micros() as u64, Relaxed);
    }
}

impl SessionAccount {
    /// An account that draws on that of a role.
    pub fn new(admission: Arc<Admission>, role: Arc<RoleAccount>) -> Arc<Self> {
        admission.sessions.fetch_add(1, Relaxed);
        role.sessions.fetch_add(1, Relaxed);
        Arc::new(SessionAccount {
            admission,
            role,
            has_place: false.into(),
            is_inner: false.into(),
            awaits: Awaited::Nothing.number().into(),
            // A new connection does not get ahead of those that pause.
            debt: AtomicU64::new(QUANTUM.as_nanos() as u64),
            credit: 0.into(),
            statements: 0.into(),
            refused: 0.into(),
            run_nanos: 0.into(),
            run_nanos_before: 0.into(),
            wait_nanos: 0.into(),
        })
    }

    /// The account of the role whose limits apply.
    pub fn role(&self) -> &Arc<RoleAccount> {
        &self.role
    }

    /// The threads on which the whole session should run, if not on the loops.
    pub fn own_threads(&self) -> Option<&Handle> {
        self.admission.threads(Priority::Low).filter(|_| self.is_low())
    }

    pub(crate) fn is_low(&self) -> bool {
        self.role.priority() == Priority::Low
    }

    /// The present wait, if it is one of admission.
    pub fn awaits(&self) -> Awaited {
        Awaited::of_number(self.awaits.load(Relaxed))
    }

    /// The counts so far.
    pub fn tally(&self) -> Tally {
        Tally {
            statements: self.statements.load(Relaxed),
            refused: self.refused.load(Relaxed),
            run_nanos: self.run_nanos.load(Relaxed),
            wait_nanos: self.wait_nanos.load(Relaxed),
        }
    }

    /// Declares that the session works for a statement that was admitted, and whose place it must not wait for.
    pub fn work_for_admitted(&self) {
        self.is_inner.store(true, Relaxed);
    }

    /// Counts a statement. Returns `false` if nothing can hold it up, so that it need not [enter](Self::enter).
    pub fn begin_statement(&self) -> bool {
        self.statements.fetch_add(1, Relaxed);
        self.run_nanos_before.store(self.run_nanos.load(Relaxed), Relaxed);
        if self.is_inner.load(Relaxed) {
            return false;
        }
        self.is_low()
            || self.role.statements.limit().is_some()
            || (self.admission.is_watching()
                && (self.admission.is_pressed(self.role.priority())
                    || PROMPT_UNTIL.get().is_none_or(|until| until <= Instant::now())))
    }

    /// Waits until a statement may begin. It fails with 53000 if it is refused, and with 57014 if it is cancelled.
    pub fn enter(self: Arc<Self>, entry: Entry, cancel: CancelHandle) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let waited = self.wait_nanos.load(Relaxed);
            if self.role.statements.limit().is_some() && !self.has_place() && !entry.is_sent {
                self.take_place(&cancel).await?;
            }
            let is_operator = entry.is_superuser
                && (entry.administers || self.role.sessions.load(Relaxed) <= OPERATOR_SESSIONS);
            if !entry.has_begun {
                self.pause(false, &cancel).await?;
                if self.admission.is_watching() && !is_operator {
                    self.queue(&cancel).await?;
                }
            }
            if self.wait_nanos.load(Relaxed) == waited { Ok(()) } else { cancel.check_client() }
        })
    }

    async fn take_place(&self, cancel: &CancelHandle) -> Result<()> {
        let place = timeout(self.admission.tuning.place_wait_max(), self.role.take_place());
        if self.wait(Awaited::RoleLimit, cancel, place).await?.is_ok() {
            self.has_place.store(true, Relaxed);
            return Ok(());
        }
        self.refused.fetch_add(1, Relaxed);
        self.admission.role_refusals.fetch_add(1, Relaxed);
        let limit = self.role.statements.limit().unwrap_or_default();
        Err(SqlError::new(SqlState::INSUFFICIENT_RESOURCES, "too many concurrent statements for the role")
            .with_detail(format!("No place among the {limit} of role_statement_limit became free in time."))
            .with_hint("Try again later. A transaction that holds locks keeps its place until it ends."))
    }

    /// `true` while the session counts against `role_statement_limit`.
    pub fn has_place(&self) -> bool {
        self.has_place.load(Relaxed)
    }

    /// Lets the role's next statement run.
    pub fn leave_place(&self) {
        if self.has_place.swap(false, Relaxed) {
            self.role.leave_place();
        }
    }

    /// Takes a new transaction through the queue of its priority.
    async fn queue(&self, cancel: &CancelHandle) -> Result<()> {
        let (admission, priority) = (&self.admission, self.role.priority());
        if !admission.is_pressed(priority) {
            self.measure_round().await;
        }
        if !admission.is_pressed(priority) {
            return Ok(());
        }
        let admitted = self.wait(Awaited::Admission, cancel, admission.queue(priority)).await;
        let Some(_start) = admitted.inspect_err(|_| admission.forget_cancelled(priority))? else {
            self.refused.fetch_add(1, Relaxed);
            admission.overload_refusals.fetch_add(1, Relaxed);
            return Err(SqlError::new(SqlState::INSUFFICIENT_RESOURCES, "the node is overloaded")
                .with_detail("The statement has not begun.")
                .with_hint("Try the transaction again after a pause, or at another node."));
        };
        self.measure_round().await;
        Ok(())
    }

    /// Lets the loop's other tasks run once. Meanwhile the requests in the sockets reach the queue.
    async fn measure_round(&self) {
        let begun = Instant::now();
        tokio::task::yield_now().await;
        // Tasks that other threads have woken, as shards do, are in the shared queue. One yield passes them by.
        let backlog = || Handle::try_current().map_or(0, |runtime| runtime.metrics().global_queue_depth());
        for _ in 0..backlog() / POLLS_PER_YIELD {
            if backlog() == 0 || begun.elapsed() >= self.admission.tuning.target() {
                break;
            }
            tokio::task::yield_now().await;
        }
        PROMPT_UNTIL.set(Some(begun + PROMPT_FOR));
        self.admission.note_round(self.role.priority(), begun.elapsed());
    }

    /// Runs a wait of admission, which other sessions see, and which ends if the statement is cancelled.
    pub(crate) async fn wait<T>(
        &self,
        what: Awaited,
        cancel: &CancelHandle,
        wait: impl Future<Output = T>,
    ) -> Result<T> {
        let mut wait = pin!(wait);
        if let std::task::Poll::Ready(done) = futures::poll!(&mut wait) {
            return Ok(done);
        }
        self.awaits.store(what.number(), Relaxed);
        self.admission.waits.fetch_add(1, Relaxed);
        self.admission.waiting.fetch_add(1, Relaxed);
        let _waiting = Waiting(self, Instant::now());
        cancel.guard(wait).await
    }

    /// `true` if the session's work is to be paid by pauses.
    pub(crate) fn is_paced(&self) -> bool {
        self.is_low() && self.admission.low_percent().is_some()
    }

    /// Pays the debt of a session of low priority, if it is due.
    pub(crate) async fn pause(&self, may_hold_locks: bool, cancel: &CancelHandle) -> Result<()> {
        let credit = Duration::from_nanos(self.credit.load(Relaxed));
        let due = if may_hold_locks { credit.clamp(QUANTUM, CREDIT_MAX) } else { QUANTUM };
        if !self.is_low() || Duration::from_nanos(self.debt.load(Relaxed)) < due {
            return Ok(());
        }
        let debt = self.debt.swap(0, Relaxed);
        let bill = self.admission.charge(Duration::from_nanos(debt));
        let paid = async {
            while let Some(left) = self.admission.time_to_pay(bill) {
                sleep(left.min(LOOK_EVERY)).await;
            }
            self.credit.store(if self.is_paced() { debt.saturating_mul(2) } else { 0 }, Relaxed);
        };
        self.wait(Awaited::LowPriority, cancel, paid).await
    }

    pub(crate) fn owe(&self, nanos: u64) {
        if self.is_paced() {
            self.debt.fetch_add(nanos, Relaxed);
        }
    }

    pub(crate) fn note_spilled(&self, bytes: usize) {
        self.owe(bytes as u64 * SPILLED_BYTE_NANOS);
    }

    /// Counts writes that go to the shards.
    pub fn note_written(&self, bytes: usize) {
        self.owe(bytes as u64 * WRITTEN_BYTE_NANOS);
    }

    /// Counts a turn of one of the session's tasks.
    pub(crate) fn note_turn(&self, took: Duration) {
        self.run_nanos.fetch_add(took.as_nanos() as u64, Relaxed);
        self.admission.note_active(self.role.priority());
    }

    /// Counts a task that wants a processor, if the node is watching for an overload.
    pub(crate) fn busy(&self) -> Option<Busy> {
        let computed = self.run_nanos.load(Relaxed).saturating_sub(self.run_nanos_before.load(Relaxed));
        (self.admission.is_watching() && Duration::from_nanos(computed) < BUSY_MAX)
            .then(|| self.admission.begin_work(self.role.priority()))
    }
}

impl Drop for SessionAccount {
    fn drop(&mut self) {
        self.leave_place();
        if self.is_low() {
            self.admission.charge(Duration::from_nanos(self.debt.load(Relaxed)));
        }
        *self.role.ended.lock() += self.tally();
        self.role.sessions.fetch_sub(1, Relaxed);
        self.admission.sessions.fetch_sub(1, Relaxed);
    }
}
