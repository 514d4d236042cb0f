//! Who drives a node, and how those that wait are woken.

use std::sync::Arc;

use meridian_kernel::Poller;
use parking_lot::{Condvar, MutexGuard};
use tokio::sync::Notify;

/// Who drives a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Driving {
    /// Threads of its own.
    Threads,
    /// Tasks of the runtime that it was opened in, which has one thread and perhaps no real time.
    Tasks,
}

/// Wakes the one that waits at a queue or for a moment.
pub(crate) enum Bell {
    Thread(Condvar),
    /// The log thread, which also waits for sockets.
    Poller(Arc<Poller>),
    Task(Notify),
}

impl Bell {
    pub(crate) fn new(driving: Driving) -> Self {
        match driving {
            Driving::Threads => Bell::Thread(Condvar::new()),
            Driving::Tasks => Bell::Task(Notify::new()),
        }
    }

    /// Wakes it, or the next one that comes to wait as a task.
    pub(crate) fn ring(&self) {
        match self {
            Bell::Thread(thread) => drop(thread.notify_one()),
            Bell::Poller(poller) => poller.ring(),
            Bell::Task(task) => task.notify_one(),
        }
    }

    /// The wait for [`Bell::Thread`].
    pub(crate) fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let Bell::Thread(thread) = self else { unreachable!("only a thread's bell blocks") };
        thread.wait(guard);
    }

    /// The wait for [`Bell::Task`]. It may end for nothing.
    pub(crate) async fn rung(&self) {
        let Bell::Task(task) = self else { unreachable!("only a task's bell is awaited") };
        task.notified().await;
    }
}
