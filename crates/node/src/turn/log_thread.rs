//! The thread that replicates: it owns the log, the log links and the timer (docs/decisions/0093).
//!
//! ```text
//!   wait for a job, a frame or a deadline -> step the replicas -> apply -> send -> write and sync -> answer
//!   \------------------------------- a turn ---------------------------------/
//! ```
//! A commit thus passes one thread on each node. No turn is taken during a sync, which is right while syncs are short.
//! During a long one a *deputy* thread takes the turns, so a slow disk costs no lease and holds up no chosen entry.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use meridian_kernel::Poller;
use meridian_rpc::peer::{Links, become_log_thread};
use meridian_types::GroupId;
use parking_lot::{Condvar, Mutex};

use crate::inner::{Inner, Observer};
use crate::peers::Handler;
use crate::replicas::cell::Cell;
use crate::turn::log_writer::{Done, LogJob, LogObserver};

/// While most writes take longer than this, the deputy is called before each.
const SLOW_WRITE: Duration = Duration::from_millis(2);

/// So many recent writes decide that.
const RECENT_WRITES: u32 = 8;

/// The deputy is also called for a batch of so many bytes or jobs: the turns are then worth a second core.
const LARGE_BYTES: usize = 128 << 10;
const LARGE_JOBS: usize = 64;

/// How often the deputy looks for a write that is slow without warning. It sleeps while nothing is written.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A busy leader starts a batch no sooner than this after its last write. Commit wait runs meanwhile.
const SPACING: Duration = Duration::from_micros(400);

/// A leader is busy if its last batch and its next have so many proposals together. A lone client has fewer.
const BUSY_PROPOSALS: usize = 3;

/// A batch of so many proposals gains little by growing.
const ENOUGH_PROPOSALS: usize = 16;

/// The number of jobs, if they are small and no other leader waits for one of them; otherwise zero.
fn proposals(jobs: &[LogJob]) -> usize {
    let may_wait = |job: &LogJob| job.after.is_empty() && job.bytes < LARGE_BYTES / ENOUGH_PROPOSALS;
    if jobs.iter().all(may_wait) { jobs.len() } else { 0 }
}

/// The time until a replica is due.
fn until_tick(node: &Inner) -> Duration {
    let until = |at| node.clock.instant_of(at).saturating_duration_since(Instant::now());
    node.timer.next().map_or(Duration::MAX, until)
}

/// Buffers that are reused from turn to turn.
#[derive(Default)]
struct Turn {
    ready: Vec<u32>,
    due: Vec<(u64, GroupId)>,
}

#[derive(Default)]
struct Deputy {
    is_called: bool,
    /// It does not look for slow writes until it is woken.
    is_asleep: bool,
}

/// The state that the log thread shares with its deputy.
pub(crate) struct LogThread {
    pub(crate) poller: Arc<Poller>,
    pub(crate) links: Option<Box<dyn Links>>,
    /// Held by the thread that takes the turns.
    turn: Mutex<Turn>,
    /// Counts the writes that have begun.
    writes: AtomicU64,
    is_writing: AtomicBool,
    deputy: Mutex<Deputy>,
    deputy_bell: Condvar,
    /// Durable writes that their replicas have not heard of yet.
    done: Mutex<Done>,
    /// Replicas with batches for the data engine, and whether one of them leads.
    gathered: Mutex<(Vec<Arc<Cell>>, bool)>,
}

impl LogThread {
    pub(crate) fn new(poller: Arc<Poller>, links: Option<Box<dyn Links>>) -> LogThread {
        LogThread {
            poller,
            links,
            turn: Mutex::default(),
            writes: 0.into(),
            is_writing: false.into(),
            deputy: Mutex::default(),
            deputy_bell: Condvar::new(),
            done: Mutex::default(),
            gathered: Mutex::default(),
        }
    }

    /// Leaves a replica's batches for the end of the present turn.
    pub(crate) fn gather(&self, cell: Arc<Cell>, leads: bool) {
        let mut gathered = self.gathered.lock();
        gathered.0.push(cell);
        gathered.1 |= leads;
    }

    /// Wakes the log thread if messages wait for it.
    pub(crate) fn send_soon(&self) {
        if self.has_unsent() {
            self.poller.ring();
        }
    }

    /// Wakes both threads of a node that has stopped.
    pub(crate) fn stop(&self) {
        self.alert_deputy(true);
        self.poller.ring();
    }

    fn has_unsent(&self) -> bool {
        self.links.as_ref().is_some_and(|links| links.has_unsent())
    }

    fn flush(&self) {
        if let Some(links) = &self.links {
            links.flush();
        }
    }

    fn alert_deputy(&self, is_called: bool) {
        let mut deputy = self.deputy.lock();
        deputy.is_called = is_called;
        if std::mem::take(&mut deputy.is_asleep) || is_called {
            drop(deputy);
            self.deputy_bell.notify_one();
        }
    }

    /// The body of the log thread.
    pub(crate) fn run(&self, node: &Arc<Inner>) {
        become_log_thread();
        meridian_kernel::wake_on_time();
        let has_jobs = || node.log_writer.jobs.has_work();
        let (mut slow_writes, mut proposed) = (0, 0);
        while !node.is_stopped() {
            let mut turn = self.turn.lock();
            let spaced = Instant::now() + SPACING;
            if proposed == 0 {
                // The answers that waited for the last write go first.
                self.flush();
            }
            self.report_durable(node);
            self.apply(node);
            let jobs = loop {
                self.wait_and_step(node, &mut turn, has_jobs);
                // A follower applies after its answer, because the leader waits only for the sync.
                if self.gathered.lock().1 || !has_jobs() {
                    self.apply(node);
                }
                if proposed > 0 {
                    self.let_batch_grow(node, &mut turn, proposed, spaced);
                }
                let jobs = node.log_writer.jobs.take_now();
                self.flush();
                if jobs.is_some() || node.is_stopped() {
                    break jobs;
                }
            };
            drop(turn);
            self.is_writing.store(true, SeqCst);
            proposed = jobs.as_deref().map_or(0, proposals);
            self.write(node, jobs, &mut slow_writes);
            self.is_writing.store(false, SeqCst);
            self.poller.ring();
        }
    }

    /// Goes on with the batches under way while a busy leader's next one grows. The last had `before` proposals.
    fn let_batch_grow(&self, node: &Arc<Inner>, turn: &mut Turn, before: usize, until: Instant) {
        let may_grow = |count| (1..ENOUGH_PROPOSALS).contains(&count) && before + count >= BUSY_PROPOSALS;
        while let Some(left) = until.checked_duration_since(Instant::now())
            && may_grow(node.log_writer.jobs.peek(proposals))
        {
            if let Some(links) = &self.links {
                links.flush_answers();
            }
            self.poller.wait_for_sockets(left.min(until_tick(node)), &mut turn.ready);
            self.step(node, turn);
            self.apply(node);
        }
    }

    /// Writes the jobs. While the deputy is needed anyway, later jobs follow at once, to keep the disk busy.
    fn write(&self, node: &Arc<Inner>, mut next: Option<Vec<LogJob>>, slow_writes: &mut u32) {
        let observer = Observer(node.clone());
        while let Some(jobs) = next {
            let is_large =
                jobs.len() >= LARGE_JOBS || jobs.iter().map(|job| job.bytes).sum::<usize>() >= LARGE_BYTES;
            let is_long = is_large || *slow_writes > RECENT_WRITES / 2;
            let mut rest = jobs.into_iter().peekable();
            loop {
                self.writes.fetch_add(1, SeqCst);
                self.alert_deputy(is_long);
                self.poller.ring();
                let begun = Instant::now();
                let Some(done) = node.log_writer.write_batch(&mut rest, &observer) else { return };
                if begun.elapsed() > SLOW_WRITE {
                    *slow_writes = RECENT_WRITES.min(*slow_writes + 1);
                } else if !done.is_empty() {
                    *slow_writes = slow_writes.saturating_sub(1);
                }
                self.done.lock().extend(done);
                if rest.peek().is_none() {
                    break;
                }
            }
            next = if is_long { node.log_writer.jobs.take_now() } else { None };
        }
    }

    /// The body of the deputy.
    pub(crate) fn run_deputy(&self, node: &Arc<Inner>) {
        become_log_thread();
        meridian_kernel::wake_on_time();
        let is_over = || !self.is_writing.load(SeqCst) || node.is_stopped();
        while self.await_long_write(node) {
            let Some(mut turn) = self.turn.try_lock() else { continue };
            while !is_over() {
                node.counters.deputy_turns.add(1);
                self.wait_and_step(node, &mut turn, is_over);
                self.flush();
                self.report_durable(node);
                self.apply(node);
                self.flush();
            }
        }
    }

    /// Returns `false` once the node has stopped.
    fn await_long_write(&self, node: &Inner) -> bool {
        let mut deputy = self.deputy.lock();
        let mut seen = None;
        while !std::mem::take(&mut deputy.is_called) && !node.is_stopped() {
            let writes = self.writes.load(SeqCst);
            if seen.replace(writes) != Some(writes) {
                self.deputy_bell.wait_for(&mut deputy, LOOK_EVERY);
            } else if self.is_writing.load(SeqCst) {
                break;
            } else {
                deputy.is_asleep = true;
                self.deputy_bell.wait(&mut deputy);
                seen = None;
            }
        }
        !node.is_stopped()
    }

    /// Sleeps until there is work or `is_wanted`, and steps the replicas that have messages or are due.
    fn wait_and_step(&self, node: &Arc<Inner>, turn: &mut Turn, is_wanted: impl Fn() -> bool) {
        let patience = || {
            let has_work =
                self.has_unsent() || !self.done.lock().is_empty() || !self.gathered.lock().0.is_empty();
            if has_work || is_wanted() || node.is_stopped() {
                return Duration::ZERO;
            }
            until_tick(node)
        };
        self.poller.wait(patience, &mut turn.ready);
        self.step(node, turn);
    }

    fn step(&self, node: &Arc<Inner>, turn: &mut Turn) {
        if let Some(links) = &self.links {
            let handler = Handler(node.clone());
            turn.ready.drain(..).for_each(|token| links.serve(token, &handler));
        }
        node.timer.take_due(node.clock.mono(), &mut turn.due);
        node.tick(&mut turn.due);
    }

    fn report_durable(&self, node: &Arc<Inner>) {
        let done = std::mem::take(&mut *self.done.lock());
        Observer(node.clone()).persisted(done);
    }

    fn apply(&self, node: &Arc<Inner>) {
        let (cells, _) = std::mem::take(&mut *self.gathered.lock());
        for cell in node.apply_gathered(cells) {
            self.gather(cell, true);
        }
    }
}
