//! The driver of production: threads and pollers (docs/decisions/0113). It decides nothing.
//!
//! | thread | work |
//! |---|---|
//! | `turnN` | takes turn N, and makes its short log writes and applies in place |
//! | `deputyN` | takes turn N while that thread is held up in an engine, and enters none itself |
//! | `log-writer`, `applier` | make the other writes |
//! | `housekeeping` | beats, and other work at intervals |
//!
//! Disk jobs have pools, and each piece of background work has a thread of its own.

mod pool;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use futures::future::BoxFuture;
use meridian_kernel::{Poller, ProcessorTimes, ThreadClock};
use meridian_rpc::peer::{Links, Transport, set_current_turn};
use meridian_storage::StorageError;
use meridian_types::Duration;
use parking_lot::{Condvar, Mutex};

use self::pool::{LOW_READERS_MAX, Pool, Starter, THREADS_MAX};
use crate::actions::{DiskWork, Pause, Work};
use crate::background::Hurry;
use crate::driver::{DEPUTY_AFTER, DiskOp, Driver, Worker};
use crate::housekeeping::Stop;
use crate::turn::{Seat, Taker};

/// The longest sleep of a thread without work.
const HOUR: Duration = Duration::from_secs(3_600);

/// Ends one thread's present or next wait.
#[derive(Default)]
struct Signal {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Signal {
    fn set(&self) {
        *self.is_set.lock() = true;
        self.changed.notify_one();
    }

    fn wait(&self, patience: Duration) {
        let mut is_set = self.is_set.lock();
        if !*is_set {
            self.changed.wait_for(&mut is_set, patience.min(HOUR).into());
        }
        *is_set = false;
    }
}

/// The state that a turn's thread shares with its deputy.
#[repr(align(128))]
struct Post {
    poller: Arc<Poller>,
    /// Rises when the thread enters an engine and when it comes back, so it is odd in between.
    passages: AtomicU64,
    /// The deputy stops watching while no engine is entered.
    is_deputy_asleep: AtomicBool,
    deputy: Signal,
}

/// Runs a node on threads of its own.
pub struct Threads {
    posts: OnceLock<Vec<Post>>,
    writer: Signal,
    applier: Signal,
    housekeeping: Stop,
    workers: Mutex<Vec<JoinHandle<()>>>,
    /// `None` once the node has stopped.
    pools: Mutex<Option<BTreeMap<DiskOp, Arc<Pool>>>>,
    starter: Starter,
    processor_times: Mutex<Option<ProcessorTimes>>,
    /// The clocks of the workers. No other thread can take a worker's part, so one of them can be the bottleneck.
    worker_clocks: Mutex<Vec<ThreadClock>>,
}

impl Threads {
    /// A driver for one node.
    ///
    /// # Panics
    /// When the operating system has no thread for it.
    pub fn new() -> Arc<Threads> {
        Arc::new(Threads {
            posts: OnceLock::new(),
            writer: Signal::default(),
            applier: Signal::default(),
            housekeeping: Stop::default(),
            workers: Mutex::default(),
            pools: Mutex::new(Some(BTreeMap::new())),
            starter: Starter::new(),
            processor_times: Mutex::default(),
            worker_clocks: Mutex::default(),
        })
    }

    /// Lets the calling thread count as a worker in the node's load, because no other thread can take its part.
    pub fn watch_this_thread(&self) {
        self.worker_clocks.lock().push(ThreadClock::of_this_thread());
    }

    fn posts(&self) -> &[Post] {
        self.posts.get().expect("the driver was prepared")
    }

    fn run_turn(&self, work: &Work, turn: usize) {
        let (post, mut ready) = (&self.posts()[turn], Vec::new());
        set_current_turn(Some(turn));
        loop {
            let mut seat = work.node.turns.seat(turn);
            let Some(write) = post.take_turn(work, turn, &mut seat, None, &mut ready) else { return };
            drop(seat);
            post.passages.fetch_add(1, SeqCst);
            if post.is_deputy_asleep.load(SeqCst) && post.is_deputy_asleep.swap(false, SeqCst) {
                post.deputy.set();
            }
            work.finish(write);
            post.passages.fetch_add(1, SeqCst);
            // A deputy that has taken the seat meanwhile gives it back.
            post.poller.ring();
        }
    }

    fn run_deputy(&self, work: &Work, turn: usize) {
        let (post, mut ready, mut seen) = (&self.posts()[turn], Vec::new(), None);
        set_current_turn(Some(turn));
        while !work.node.is_stopped() {
            let passages = post.passages.load(SeqCst);
            if seen.replace(passages) != Some(passages) {
                post.deputy.wait(DEPUTY_AFTER);
            } else if passages.is_multiple_of(2) {
                post.is_deputy_asleep.store(true, SeqCst);
                if post.passages.load(SeqCst) == passages {
                    post.deputy.wait(HOUR);
                }
            } else if let Some(mut seat) = work.node.turns.try_seat(turn) {
                let write = post.take_turn(work, turn, &mut seat, Some(passages), &mut ready);
                assert!(write.is_none(), "a deputy enters no engine");
                // The poller reports these links again.
                ready.clear();
            }
        }
    }

    fn run_writer(&self, work: &Work) {
        while !work.node.is_stopped() {
            match work.next_write() {
                Ok(write) => work.finish(write),
                Err(not_before) => self.writer.wait(work.time_until(not_before)),
            }
        }
    }

    fn run_applier(&self, work: &Work) {
        while !work.node.is_stopped() {
            match work.next_apply() {
                Some(write) => work.finish(write),
                None => self.applier.wait(HOUR),
            }
        }
    }

    fn start_worker(
        self: &Arc<Self>,
        name: &str,
        work: &Work,
        body: impl FnOnce(&Self, &Work) + Send + 'static,
    ) {
        let thread = std::thread::Builder::new().name(format!("{name}-{}", work.node.node));
        let (threads, work) = (self.clone(), work.clone());
        let run = move || {
            meridian_kernel::wake_on_time();
            threads.watch_this_thread();
            body(&threads, &work);
        };
        self.workers.lock().push(thread.spawn(run).expect("the operating system has a thread"));
    }
}

impl Post {
    /// Takes the turn until it has a write to make in place, or the node stops. A deputy `stands_in` for one passage of
    /// the turn's thread, and also ends with that.
    fn take_turn(
        &self,
        work: &Work,
        turn: usize,
        seat: &mut Seat,
        stands_in: Option<u64>,
        ready: &mut Vec<u32>,
    ) -> Option<DiskWork> {
        let by = if stands_in.is_some() { Taker::Deputy } else { Taker::Owner };
        let is_over = || {
            work.node.is_stopped() || stands_in.is_some_and(|passage| self.passages.load(SeqCst) != passage)
        };
        while !is_over() {
            match work.advance(turn, seat, by, ready) {
                Pause::Disk(write) => return Some(write),
                Pause::Gather(until) => self.poller.wait_for_sockets(work.time_until(until).into(), ready),
                Pause::Sleep(until) => {
                    let patience = || if is_over() { Duration::ZERO } else { work.patience(turn, until) };
                    self.poller.wait(|| patience().into(), ready);
                }
            }
        }
        None
    }
}

impl Driver for Threads {
    fn prepare(
        &self,
        turns: usize,
        transport: &dyn Transport,
    ) -> Result<Option<Box<dyn Links>>, StorageError> {
        let pollers: Result<Vec<_>, _> = (0..turns).map(|_| Poller::new().map(Arc::new)).collect();
        let pollers = pollers.map_err(|error| StorageError::NoFiles { detail: error.to_string() })?;
        let links = transport.open_links(turns, &pollers);
        let post = |poller| Post {
            poller,
            passages: 0.into(),
            is_deputy_asleep: false.into(),
            deputy: Signal::default(),
        };
        assert!(self.posts.set(pollers.into_iter().map(post).collect()).is_ok(), "a driver runs one node");
        Ok(links)
    }

    fn start(self: Arc<Self>, work: Work) {
        for turn in 0..self.posts().len() {
            self.start_worker(&format!("turn{turn}"), &work, move |threads, work| {
                threads.run_turn(work, turn)
            });
            self.start_worker(&format!("deputy{turn}"), &work, move |threads, work| {
                threads.run_deputy(work, turn)
            });
        }
        self.start_worker("log-writer", &work, Threads::run_writer);
        self.start_worker("applier", &work, Threads::run_applier);
        self.start_worker("housekeeping", &work, |threads, work| {
            work.node.run_housekeeping(&threads.housekeeping)
        });
    }

    fn wake(&self, worker: Worker) {
        match worker {
            Worker::Turn(turn) => self.posts()[turn].poller.ring(),
            Worker::LogWriter => self.writer.set(),
            Worker::Applier => self.applier.set(),
        }
    }

    fn disk_job(&self, op: DiskOp, job: Box<dyn FnOnce() + Send>) {
        let pool = self.pools.lock().as_mut().map(|pools| pools.entry(op).or_default().clone());
        if let Some(pool) = pool
            && pool.push(job, if op == DiskOp::LowRead { LOW_READERS_MAX } else { THREADS_MAX })
        {
            self.starter.start(format!("disk-{op:?}").to_lowercase(), move || pool.serve());
        }
    }

    fn spawn(&self, name: String, hurry: Hurry, work: BoxFuture<'static, ()>) {
        self.starter.start(name, move || {
            match hurry {
                Hurry::Some => {}
                Hurry::None => meridian_kernel::give_way(),
                Hurry::Low => meridian_kernel::give_way_as(meridian_types::Priority::Low),
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.expect("a runtime without I/O needs nothing of the system").block_on(work);
        });
    }

    fn cores(&self) -> usize {
        meridian_types::cores()
    }

    fn processor_share(&self) -> u64 {
        // Without the kernel's counters, only the workers are measured.
        let of_all = ProcessorTimes::read().map_or(0, |now| {
            // A quota can change while the process runs.
            let quota = meridian_kernel::cgroups::processor_quota().unwrap_or(u64::MAX);
            let quota = quota.min(1_000 * self.cores() as u64) as u32;
            let earlier = self.processor_times.lock().replace(now);
            earlier.map_or(0, |earlier| now.share_since(&earlier, quota))
        });
        self.worker_clocks.lock().iter_mut().map(ThreadClock::share).fold(of_all, u64::max)
    }

    fn stop(&self, is_quiet: &dyn Fn() -> bool) {
        for post in self.posts() {
            post.poller.ring();
            post.deputy.set();
        }
        self.writer.set();
        self.applier.set();
        self.housekeeping.stop();
        let pools = self.pools.lock().take();
        pools.into_iter().flat_map(BTreeMap::into_values).for_each(|pool| pool.close());
        let (workers, me) = (std::mem::take(&mut *self.workers.lock()), std::thread::current().id());
        for worker in workers.into_iter().filter(|worker| worker.thread().id() != me) {
            let ended = worker.join();
            assert!(ended.is_ok() || std::thread::panicking(), "a thread of the node ended in a panic");
        }
        while !is_quiet() {
            std::thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watched_thread_counts_in_the_share() {
        // The first look has no share of the whole process. A share below one per cent reads as 0, so there are tries.
        let is_measured = |_| {
            let threads = Threads::new();
            threads.watch_this_thread();
            let spent = meridian_kernel::thread_time() + std::time::Duration::from_millis(10);
            while meridian_kernel::thread_time() < spent {}
            threads.processor_share() > 0
        };
        assert!((0..100).any(is_measured));
    }
}
