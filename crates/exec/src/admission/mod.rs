//! Decides when the statements of a node run: priorities, limits of roles, and overload (docs/decisions/0154).
//!
//! ```text
//!   statement --> a place of its role --> a pause, if it is low --> the queue of its priority --> its priority's threads
//!                 (`role`)                (`pace`)                  (`queue`, `window`)
//! ```
//! A transaction that has begun skips the pause and the queue, and keeps its role's place while it holds locks. So
//! admission never keeps a lock holder from ending.

mod pace;
mod queue;
mod role;
mod session;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};
use std::time::Duration;

use meridian_types::Priority;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use pace::{Bill, Pace};
use queue::{Bounds, Queue, Verdict, WAIT_TARGETS};
pub use role::{RoleAccount, RoleLimits, Tally};
pub use session::{Entry, SessionAccount};

/// A priority counts as active for so many milliseconds after a turn of one of its statements.
const ACTIVE_MILLIS: u64 = 200;

/// Beside normal statements, low ones get so many times the share that they get beside high ones.
const BESIDE_NORMAL: u32 = 5;

/// The cluster settings of admission.
#[derive(Debug)]
pub struct Tuning {
    crowd: AtomicUsize,
    target_nanos: AtomicU64,
    place_wait_nanos: AtomicU64,
    low_percent: AtomicU32,
}

impl Default for Tuning {
    /// Neither overload nor low priority holds a statement up until the settings are [known](Tuning::set).
    fn default() -> Self {
        Tuning {
            crowd: 0.into(),
            target_nanos: 0.into(),
            place_wait_nanos: u64::MAX.into(),
            low_percent: 100.into(),
        }
    }
}

impl Tuning {
    /// Takes `overload.statements`, `overload.wait_target`, `roles.statement_wait_max` and `priorities.low_percent`.
    pub fn set(&self, crowd: usize, target_nanos: u64, place_wait_nanos: u64, low_percent: u32) {
        self.target_nanos.store(target_nanos, Relaxed);
        self.crowd.store(crowd, Relaxed);
        self.place_wait_nanos.store(place_wait_nanos, Relaxed);
        self.low_percent.store(low_percent, Relaxed);
    }

    fn target(&self) -> Duration {
        Duration::from_nanos(self.target_nanos.load(Relaxed))
    }

    fn place_wait_max(&self) -> Duration {
        Duration::from_nanos(self.place_wait_nanos.load(Relaxed))
    }
}

/// The answer to a transaction in the queue; `None` is a refusal.
type Ticket = oneshot::Sender<Option<Start>>;

/// The state of one priority. Each has its own queue, so a flood of one refuses none of another.
#[derive(Debug, Default)]
struct Level {
    queue: Mutex<Queue<Ticket>>,
    /// [`Queue::is_pressed`] at the queue's last change.
    is_pressed: AtomicBool,
    /// In milliseconds of [`Admission::now`]. Kept only while a role has low priority.
    active_until: AtomicU64,
}

/// A task that wants a processor, until this is dropped.
#[derive(Debug)]
pub(crate) struct Busy(Arc<Admission>, Priority);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.change(self.1, |queue, _| queue.end_work());
    }
}

/// An admitted transaction that waits for its thread, until this is dropped.
#[derive(Debug)]
struct Start(Arc<Admission>, Priority);

impl Drop for Start {
    fn drop(&mut self) {
        self.0.change(self.1, |queue, _| queue.end_start());
    }
}

/// The admission of one node.
#[derive(Debug)]
pub struct Admission {
    tuning: Arc<Tuning>,
    threads: Option<[Handle; 3]>,
    cores: usize,
    started: Instant,
    levels: [Level; 3],
    pace: Mutex<Pace>,
    roles: Mutex<BTreeMap<u32, Arc<RoleAccount>>>,
    has_low_roles: AtomicBool,
    sessions: AtomicUsize,
    waiting: AtomicUsize,
    waits: AtomicU64,
    wait_micros: AtomicU64,
    overload_refusals: AtomicU64,
    role_refusals: AtomicU64,
}

impl Admission {
    /// `threads` are those of long statements, in the order of [`Priority::ALL`].
    pub fn new(tuning: Arc<Tuning>, threads: Option<[Handle; 3]>) -> Arc<Self> {
        Arc::new(Admission {
            tuning,
            cores: threads.as_ref().map_or(1, |threads| threads[0].metrics().num_workers()),
            threads,
            started: Instant::now(),
            levels: Default::default(),
            pace: Mutex::default(),
            roles: Mutex::default(),
            has_low_roles: false.into(),
            sessions: 0.into(),
            waiting: 0.into(),
            waits: 0.into(),
            wait_micros: 0.into(),
            overload_refusals: 0.into(),
            role_refusals: 0.into(),
        })
    }

    /// The threads for long statements of a priority, if the node has any.
    pub fn threads(&self, priority: Priority) -> Option<&Handle> {
        self.threads.as_ref().map(|threads| &threads[priority as usize])
    }

    /// The account of the role with this oid.
    pub fn role(&self, id: u32) -> Arc<RoleAccount> {
        self.roles.lock().entry(id).or_insert_with(|| Arc::new(RoleAccount::new(id))).clone()
    }

    /// The accounts of the roles that have limits, or have had a session here.
    pub fn roles(&self) -> Vec<Arc<RoleAccount>> {
        self.roles.lock().values().cloned().collect()
    }

    /// Takes the limits of all roles that exist. The sessions of a dropped role keep its last ones.
    pub fn set_limits(&self, all: &BTreeMap<u32, RoleLimits>) {
        let mut roles = self.roles.lock();
        roles.retain(|id, account| *id == 0 || all.contains_key(id) || Arc::strong_count(account) > 1);
        for (id, limits) in all {
            if *limits != RoleLimits::default() || roles.contains_key(id) {
                roles.entry(*id).or_insert_with(|| Arc::new(RoleAccount::new(*id))).set_limits(*limits);
            }
        }
        self.has_low_roles.store(roles.values().any(|role| role.priority() == Priority::Low), Relaxed);
    }

    /// The counters, by the names of their metrics.
    pub fn counters(&self) -> [(String, u64); 4] {
        [
            ("admission_waits", &self.waits),
            ("admission_wait_microseconds", &self.wait_micros),
            ("overload_refusals", &self.overload_refusals),
            ("role_limit_refusals", &self.role_refusals),
        ]
        .map(|(name, count)| (name.to_owned(), count.load(Relaxed)))
    }

    /// The statements that wait or pause.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }

    /// `true` while new transactions of some priority are refused after a short wait.
    pub fn is_overloaded(&self) -> bool {
        self.levels.iter().any(|level| level.queue.lock().sheds(self.now()))
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// `true` if the node has enough sessions for a crowd. With fewer, the queues cost nothing.
    fn is_watching(&self) -> bool {
        (1..=self.sessions.load(Relaxed)).contains(&self.tuning.crowd.load(Relaxed))
    }

    fn is_pressed(&self, priority: Priority) -> bool {
        self.levels[priority as usize].is_pressed.load(Relaxed)
    }

    fn bounds(&self, priority: Priority) -> Bounds {
        let crowd = Some(self.tuning.crowd.load(Relaxed)).filter(|crowd| *crowd > 0).unwrap_or(usize::MAX);
        let target = self.tuning.target();
        // Normal and high transactions share the loops, and the normal ones must give way first.
        let late = if priority == Priority::High { target } else { target / 4 };
        Bounds { crowd, target, late, cores: self.cores }
    }

    /// Changes a queue, and delivers the verdicts that follow.
    fn change(self: &Arc<Self>, priority: Priority, change: impl FnOnce(&mut Queue<Ticket>, Duration)) {
        let (level, bounds) = (&self.levels[priority as usize], self.bounds(priority));
        let verdicts = {
            let (mut queue, now) = (level.queue.lock(), self.now());
            change(&mut queue, now);
            let verdicts = queue.settle(now, bounds);
            level.is_pressed.store(queue.is_pressed(now, bounds), Relaxed);
            verdicts
        };
        // Outside of the lock, because a place that has no receiver any more is given back at once.
        for (ticket, verdict) in verdicts {
            drop(ticket.send((verdict == Verdict::Admitted).then(|| Start(self.clone(), priority))));
        }
    }

    /// Waits for the verdict on a new transaction; `None` is a refusal.
    async fn queue(self: &Arc<Self>, priority: Priority) -> Option<Start> {
        let (ticket, mut verdict) = oneshot::channel();
        self.change(priority, |queue, now| queue.arrive(now, ticket));
        loop {
            match timeout(self.tuning.target() * WAIT_TARGETS, &mut verdict).await {
                Ok(verdict) => return verdict.ok().flatten(),
                // The queue has no timer of its own.
                Err(_) => self.change(priority, |_, _| {}),
            }
        }
    }

    fn forget_cancelled(self: &Arc<Self>, priority: Priority) {
        self.change(priority, |queue, _| queue.withdraw(Ticket::is_closed));
    }

    fn begin_work(self: &Arc<Self>, priority: Priority) -> Busy {
        self.change(priority, |queue, _| queue.begin_work());
        Busy(self.clone(), priority)
    }

    /// Takes the time for which a new transaction has waited for its thread.
    fn note_round(self: &Arc<Self>, priority: Priority, round: Duration) {
        let bounds = self.bounds(priority);
        if round >= bounds.late || self.is_pressed(priority) {
            self.change(priority, |queue, now| queue.note_round(now, round, bounds));
        }
    }

    fn note_active(&self, priority: Priority) {
        if priority != Priority::Low && self.has_low_roles.load(Relaxed) {
            let until = self.now().as_millis() as u64 + ACTIVE_MILLIS;
            let known = &self.levels[priority as usize].active_until;
            // All cores read this word, so it is written once in a millisecond at most.
            if known.load(Relaxed) < until {
                known.store(until, Relaxed);
            }
        }
    }

    /// The rate of all work of low priority, in percent of one processor; `None` if it is free.
    fn low_percent(&self) -> Option<u32> {
        let now = self.now().as_millis() as u64;
        let is_active =
            |priority: &Priority| now < self.levels[*priority as usize].active_until.load(Relaxed);
        let above = [Priority::High, Priority::Normal].into_iter().find(is_active)?;
        let share =
            self.tuning.low_percent.load(Relaxed) * if above == Priority::High { 1 } else { BESIDE_NORMAL };
        (share < 100).then_some(share.max(1) * self.cores as u32)
    }

    fn charge(&self, cost: Duration) -> Bill {
        let mut pace = self.pace.lock();
        pace.advance(self.now(), self.low_percent());
        pace.charge(cost)
    }

    /// `None` once the bill is paid.
    fn time_to_pay(&self, bill: Bill) -> Option<Duration> {
        let (mut pace, percent) = (self.pace.lock(), self.low_percent());
        pace.advance(self.now(), percent);
        Some(pace.wait(bill, percent?)).filter(|wait| !wait.is_zero())
    }
}
