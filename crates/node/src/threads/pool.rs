//! Threads that are started on demand.

use std::collections::VecDeque;
use std::sync::mpsc;
use std::thread::ThreadId;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

type Job = Box<dyn FnOnce() + Send>;

/// A volume on the network needs this many reads under way to give its full rate.
pub(super) const THREADS_MAX: usize = 64;

/// Reads of low priority fill only so much of the device's queue.
pub(super) const LOW_READERS_MAX: usize = THREADS_MAX / 8;

/// A thread without a job ends after this time.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Starts threads. A thread inherits the priority of its starter, and requests come on threads that give way.
pub(super) struct Starter(mpsc::Sender<(String, Job)>);

impl Starter {
    pub(super) fn new() -> Starter {
        let (sender, starts) = mpsc::channel::<(String, Job)>();
        let start = |(name, body): (String, Job)| {
            std::thread::Builder::new()
                .name(name)
                .spawn(body)
                .expect("the operating system has a thread for it");
        };
        // Ends with the driver, which has the sender.
        start(("starter".to_owned(), Box::new(move || starts.into_iter().for_each(start))));
        Starter(sender)
    }

    pub(super) fn start(&self, name: String, body: impl FnOnce() + Send + 'static) {
        self.0
            .send((name, Box::new(body)))
            .expect("the thread that starts others lives as long as the driver");
    }
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that are inside a job.
    busy: Vec<ThreadId>,
    is_closed: bool,
}

/// The threads for one kind of disk job.
#[derive(Default)]
pub(super) struct Pool {
    state: Mutex<State>,
    came: Condvar,
    ended: Condvar,
}

/// Takes a thread off the pool's lists when it ends, also by a panic of its job.
struct Serving<'a>(&'a Pool, MutexGuard<'a, State>);

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let me = std::thread::current().id();
        self.1.busy.retain(|thread| *thread != me);
        self.1.threads -= 1;
        self.0.ended.notify_all();
    }
}

impl Pool {
    /// Queues a job. Returns `true` if the caller has to start one more thread, which calls [`Pool::serve`].
    pub(super) fn push(&self, job: Job, threads_max: usize) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        state.jobs.push_back(job);
        let grows = state.jobs.len() + state.busy.len() > state.threads && state.threads < threads_max;
        state.threads += usize::from(grows);
        drop(state);
        self.came.notify_one();
        grows
    }

    pub(super) fn serve(&self) {
        let me = std::thread::current().id();
        let mut serving = Serving(self, self.state.lock());
        let state = &mut serving.1;
        while !state.is_closed {
            if let Some(job) = state.jobs.pop_front() {
                state.busy.push(me);
                MutexGuard::unlocked(state, job);
                state.busy.retain(|thread| *thread != me);
            } else if self.came.wait_for(state, IDLE_MAX).timed_out() && state.jobs.is_empty() {
                break;
            }
        }
    }

    /// Drops the queued jobs, and waits for those that other threads run.
    pub(super) fn close(&self) {
        let (me, mut state) = (std::thread::current().id(), self.state.lock());
        state.is_closed = true;
        let dropped = std::mem::take(&mut state.jobs);
        self.came.notify_all();
        while state.busy.iter().any(|thread| *thread != me) {
            self.ended.wait(&mut state);
        }
        drop(state);
        drop(dropped);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[test]
    fn jobs_run_side_by_side_up_to_the_limit() {
        let (pool, starter) = (Arc::new(Pool::default()), Starter::new());
        let (all_run, (done, ends)) = (Arc::new(Barrier::new(THREADS_MAX)), mpsc::channel());
        for _ in 0..2 * THREADS_MAX {
            let (all_run, done, pool) = (all_run.clone(), done.clone(), pool.clone());
            if pool.push(Box::new(move || done.send(all_run.wait()).unwrap()), THREADS_MAX) {
                starter.start("test".to_owned(), move || pool.serve());
            }
        }
        assert_eq!(ends.iter().take(2 * THREADS_MAX).count(), 2 * THREADS_MAX);
        assert_eq!(pool.state.lock().threads, THREADS_MAX);
        pool.close();
    }
}
