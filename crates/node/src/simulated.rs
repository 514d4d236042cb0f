//! The driver of simulations: one thread does the work of all that [`crate::Threads`] has, in an order that a seed
//! chooses (docs/decisions/0113).
//!
//! Time is the node's monotonic clock, which may be a runtime's or be set by hand. An operation of a disk takes effect
//! at the end of its delay, so a node that [stops](crate::Node::stop) before then loses it, as by a crash.

use std::sync::Arc;

use async_trait::boxed;
use futures::future::BoxFuture;
use meridian_rpc::peer::{Links, Transport, set_current_turn};
use meridian_storage::StorageError;
use meridian_types::{Duration, SeededRng, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::actions::{DiskWork, Pause, Work};
use crate::background::Hurry;
use crate::driver::{DEPUTY_AFTER, DiskOp, Driver, Worker};
use crate::housekeeping::Rounds;
use crate::turn::Taker;

/// The timers of a runtime tell no shorter times apart.
const MILLISECOND: Duration = Duration::from_millis(1);

/// How long the disks of a simulated node take.
pub trait DiskModel: Send + Sync {
    /// The delay of an operation that begins now.
    fn delay(&self, op: DiskOp) -> Duration;

    /// True while an operation whose delay is over still does not end.
    fn hangs(&self, _op: DiskOp) -> bool {
        false
    }
}

/// Disks that take no time.
pub struct InstantDisk;

impl DiskModel for InstantDisk {
    fn delay(&self, _: DiskOp) -> Duration {
        Duration::ZERO
    }
}

type Job = Box<dyn FnOnce() + Send>;

enum Effect {
    /// The worker waits for this write.
    Write(Worker, DiskWork),
    Job(Job),
}

/// An operation of a disk that is under way.
struct Operation {
    op: DiskOp,
    ends: Timestamp,
    effect: Effect,
}

/// A turn's thread and its deputy.
#[derive(Clone, Default)]
struct Post {
    /// The end of the present sleep.
    until: Timestamp,
    /// The sleep ignores wake-ups.
    is_deaf: bool,
    /// The tokens of the links that were reported.
    ready: Vec<u32>,
    /// Since when the turn's thread is in an engine.
    entered: Option<Timestamp>,
    stalled_until: Timestamp,
}

#[derive(Clone, Copy)]
enum Step {
    Turn(usize),
    /// The operation at this index ends.
    End(usize),
    Housekeeping,
}

/// The state of a node that runs.
struct Running {
    work: Work,
    posts: Vec<Post>,
    operations: Vec<Operation>,
    rounds: Rounds,
    next_round: Timestamp,
    rng: SeededRng,
}

/// Runs a node whenever its owner calls [`Simulated::advance`], or as the task [`Simulated::run`].
pub struct Simulated {
    seed: u64,
    disk: Arc<dyn DiskModel>,
    running: Mutex<Option<Running>>,
    /// Disk jobs that have not begun; `None` once the node has stopped. The node adds to them while `running` is locked.
    jobs: Mutex<Option<Vec<(DiskOp, Job)>>>,
    woken: Notify,
}

impl Simulated {
    /// A driver for one node. Snapshots and other background work need a runtime with one thread.
    pub fn new(seed: u64, disk: Arc<dyn DiskModel>) -> Arc<Simulated> {
        let jobs = Mutex::new(Some(Vec::new()));
        Arc::new(Simulated { seed, disk, running: Mutex::default(), jobs, woken: Notify::new() })
    }

    /// Does all that is due by the node's clock. Returns the time until more is, unless the node gets input; `None`
    /// for a node that does not run.
    pub fn advance(&self) -> Option<Duration> {
        let mut running = self.running.lock();
        let (running, mut due) = (running.as_mut()?, Vec::new());
        loop {
            let jobs = self.jobs.lock().as_mut().map(std::mem::take)?;
            jobs.into_iter().for_each(|(op, job)| running.begin(&*self.disk, op, Effect::Job(job)));
            let mut next = running.begin_writes(&*self.disk);
            for (step, wait) in running.steps(&*self.disk) {
                due.extend((wait == Duration::ZERO).then_some(step));
                next = next.min(wait);
            }
            if due.is_empty() {
                return Some(next);
            }
            let step = due[running.rng.below(due.len() as u64) as usize];
            due.clear();
            running.take(step, &*self.disk);
        }
    }

    /// Advances the node until it stops. The clock's oscillator has to count the runtime's time
    /// ([`crate::Oscillator::of_runtime`]).
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        while let Some(wait) = self.advance() {
            tokio::time::timeout(wait.max(MILLISECOND).into(), self.woken.notified()).await.ok();
        }
    }

    /// Tells a turn that its link `token` has frames.
    pub fn report(&self, turn: usize, token: u32) {
        if let Some(running) = &mut *self.running.lock()
            && !running.posts[turn].ready.contains(&token)
        {
            running.posts[turn].ready.push(token);
            self.woken.notify_one();
        }
    }

    /// Lets one turn and its deputy stand still, as threads that get no processor. The other turns go on.
    pub fn stall(&self, turn: usize, time: Duration) {
        if let Some(running) = &mut *self.running.lock() {
            running.posts[turn].stalled_until = running.work.node.clock.mono() + time;
        }
    }
}

impl Running {
    fn begin(&mut self, disk: &dyn DiskModel, op: DiskOp, effect: Effect) {
        let delay = disk.delay(op);
        // An oscillator that lags must not lengthen the delay by a whole tick of the runtime.
        let ends = self.work.node.clock.mono() + delay.saturating_sub(delay.ppm(1_000));
        self.operations.push(Operation { op, ends, effect });
    }

    /// Gives the log writer and the applier their next work. Returns the time until the log writer may have some.
    fn begin_writes(&mut self, disk: &dyn DiskModel) -> Duration {
        let is_busy = |worker| {
            self.operations
                .iter()
                .any(|operation| matches!(operation.effect, Effect::Write(by, _) if by == worker))
        };
        let apply = (!is_busy(Worker::Applier)).then(|| self.work.next_apply()).flatten();
        let write = if is_busy(Worker::LogWriter) { Err(Timestamp::MAX) } else { self.work.next_write() };
        let wait = self.work.time_until(*write.as_ref().err().unwrap_or(&Timestamp::MAX));
        for (worker, write) in [(Worker::Applier, apply), (Worker::LogWriter, write.ok())] {
            if let Some(write) = write {
                self.begin(disk, write.op(), Effect::Write(worker, write));
            }
        }
        wait
    }

    /// Each possible step, with the time until it is due.
    fn steps<'a>(&'a self, disk: &'a dyn DiskModel) -> impl Iterator<Item = (Step, Duration)> {
        let now = self.work.node.clock.mono();
        let turns = self.posts.iter().enumerate().map(move |(turn, post)| {
            let sleep = if !post.ready.is_empty() {
                Duration::ZERO
            } else if post.is_deaf {
                post.until.since(now)
            } else {
                self.work.patience(turn, post.until)
            };
            let has_thread =
                post.entered.map_or(now, |entered| entered + DEPUTY_AFTER).max(post.stalled_until);
            (Step::Turn(turn), sleep.max(has_thread.since(now)))
        });
        let ends = self.operations.iter().enumerate().map(move |(index, Operation { op, ends, .. })| {
            (Step::End(index), if *ends <= now && disk.hangs(*op) { MILLISECOND } else { ends.since(now) })
        });
        turns.chain(ends).chain([(Step::Housekeeping, self.next_round.since(now))])
    }

    fn take(&mut self, step: Step, disk: &dyn DiskModel) {
        match step {
            Step::Turn(turn) => self.take_turn(turn, disk),
            Step::End(index) => match self.operations.remove(index).effect {
                Effect::Job(job) => job(),
                Effect::Write(Worker::Turn(turn), write) => {
                    as_turn(turn, || self.work.finish(write));
                    let post = &mut self.posts[turn];
                    (post.entered, post.until) = (None, Timestamp::ZERO);
                }
                Effect::Write(_, write) => self.work.finish(write),
            },
            Step::Housekeeping => {
                let began = self.work.node.clock.mono();
                self.next_round = began + self.work.node.keep_house(&mut self.rounds);
            }
        }
    }

    fn take_turn(&mut self, turn: usize, disk: &dyn DiskModel) {
        let (work, post) = (&self.work, &mut self.posts[turn]);
        let by = if post.entered.is_some() { Taker::Deputy } else { Taker::Owner };
        match as_turn(turn, || work.advance(turn, &mut work.node.turns.seat(turn), by, &mut post.ready)) {
            Pause::Sleep(until) => (post.until, post.is_deaf) = (until, false),
            Pause::Gather(until) => (post.until, post.is_deaf) = (until, true),
            Pause::Disk(write) => {
                assert_eq!(by, Taker::Owner, "a deputy enters no engine");
                (post.entered, post.until) = (Some(work.node.clock.mono()), Timestamp::ZERO);
                self.begin(disk, write.op(), Effect::Write(Worker::Turn(turn), write));
            }
        }
    }
}

fn as_turn<T>(turn: usize, work: impl FnOnce() -> T) -> T {
    set_current_turn(Some(turn));
    let outcome = work();
    set_current_turn(None);
    outcome
}

impl Driver for Simulated {
    fn prepare(
        &self,
        turns: usize,
        transport: &dyn Transport,
    ) -> Result<Option<Box<dyn Links>>, StorageError> {
        Ok(transport.open_links(turns, &[]))
    }

    fn start(self: Arc<Self>, work: Work) {
        let (posts, next_round) = (vec![Post::default(); work.node.turns.count()], work.node.clock.mono());
        let (rounds, rng) = (Rounds::default(), SeededRng::new(self.seed));
        let running = Running { work, posts, operations: Vec::new(), rounds, next_round, rng };
        assert!(self.running.lock().replace(running).is_none(), "a driver runs one node");
    }

    fn wake(&self, _: Worker) {
        self.woken.notify_one();
    }

    fn disk_job(&self, op: DiskOp, job: Job) {
        if let Some(jobs) = &mut *self.jobs.lock() {
            jobs.push((op, job));
        }
        self.woken.notify_one();
    }

    fn spawn(&self, _: String, _: Hurry, work: BoxFuture<'static, ()>) {
        drop(tokio::spawn(work));
    }

    /// A simulation must not depend on its machine.
    fn cores(&self) -> usize {
        1
    }

    /// Simulated work takes no time.
    fn processor_share(&self) -> u64 {
        0
    }

    /// A task has no other thread to wait for: it finds the node stopped when it goes on.
    fn stop(&self, _: &dyn Fn() -> bool) {
        let jobs = self.jobs.lock().take();
        let running = self.running.try_lock().and_then(|mut running| running.take());
        drop((jobs, running));
        self.woken.notify_one();
    }
}
