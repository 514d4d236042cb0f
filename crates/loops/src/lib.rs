//! An event loop for each core, for SQL connections and the links that carry their calls (docs/decisions/0092).
//!
//! A loop is a runtime with one worker. No loop steals work, so none wakes another. Tasks fill the first loop before
//! the next is used, because a busy loop sleeps less often and writes larger batches. A task from [`spawn`] moves
//! between two polls when its loop is too busy or nearly idle. It should then register its socket with the [`current`]
//! loop. A task can also [move](move_to) to other threads, as the connections of low priority do.
//!
//! The loops belong to the process. Without [`start`], as in the simulation, tasks run on their caller's runtime.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod balance;
mod exact;
pub mod listener;
mod permanent;
mod usage;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use meridian_tuning::shortcut;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;

pub use permanent::spawn_permanent;

/// A loop's load is measured over this time. The timer also keeps the runtime's next deadline near: a statement that
/// sets an earlier one costs a system call.
const WINDOW: Duration = Duration::from_millis(50);

shortcut! {
    /// Tasks fill the loops in order. Otherwise they are dealt out and stay, so a light load uses all loops.
    const FILL_IN_ORDER;
}

static LOOPS: OnceLock<Vec<Loop>> = OnceLock::new();

thread_local! {
    static CURRENT: Cell<Option<usize>> = const { Cell::new(None) };
    /// Set by the task that is being polled, if it wants to move.
    static WISH: Cell<Option<Home>> = const { Cell::new(None) };
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The place to which a task moves.
enum Home {
    Loop(usize),
    Threads(Handle),
}

impl Home {
    fn adopt(self, mut task: Task) {
        match self {
            Home::Loop(index) => loops()[index].adopt(task),
            Home::Threads(threads) => drop(threads.spawn(async move {
                if let Some(home) = poll_fn(|cx| poll_task(&mut task, cx)).await {
                    home.adopt(task);
                }
            })),
        }
    }
}

/// Polls a task. Resolves to its next home, or to `None` at its end.
fn poll_task(task: &mut Task, cx: &mut Context<'_>) -> Poll<Option<Home>> {
    match task.as_mut().poll(cx) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => WISH.take().map_or(Poll::Pending, |home| Poll::Ready(Some(home))),
    }
}

/// The time that a loop has slept in the present window.
#[derive(Default)]
struct Sleep {
    since: Option<Instant>,
    total: Duration,
}

#[repr(align(128))]
struct Loop {
    runtime: Handle,
    alarms: exact::Alarms,
    sleep: Arc<Mutex<Sleep>>,
    /// The busy share of the last window, in percent.
    load: AtomicU32,
    /// The number of the present window, and the tasks that have run in it.
    window: AtomicU64,
    active: AtomicU32,
    woken: Notify,
    /// The next so many tasks that wake move to the loop `target`.
    leaving: AtomicU32,
    target: AtomicUsize,
}

/// Starts the loops of the process. They run until the returned runtimes are shut down.
///
/// # Errors
/// The operating system refuses, or the loops were started before.
pub fn start(count: usize, stack: usize) -> io::Result<Vec<Runtime>> {
    let (runtimes, all): (Vec<_>, Vec<_>) =
        (0..count).map(|index| Loop::new(index, stack)).collect::<io::Result<_>>()?;
    LOOPS.set(all).map_err(|_| io::Error::other("the loops are running already"))?;
    for (index, this) in loops().iter().enumerate() {
        this.runtime.spawn(this.watch(index));
    }
    Ok(runtimes)
}

fn loops() -> &'static [Loop] {
    LOOPS.get().map_or(&[], Vec::as_slice)
}

/// The number of the loop that the calling thread belongs to.
pub fn current() -> Option<usize> {
    CURRENT.get()
}

/// The runtime of the [`current`] loop, for tasks that stay on it.
pub fn runtime() -> Option<&'static Handle> {
    Some(&loops().get(current()?)?.runtime)
}

/// Sleeps for at least `time`. On a loop, a short sleep is exact to microseconds.
pub async fn sleep(time: Duration) {
    match current().and_then(|index| loops().get(index)) {
        Some(this) if this.alarms.try_sleep(time).await => {}
        _ => tokio::time::sleep(time).await,
    }
}

fn loads() -> Vec<u32> {
    loops().iter().map(|this| this.load.load(Relaxed)).collect()
}

/// The loop for a new task; `None` in a process without loops.
fn place() -> Option<usize> {
    static DEALT: AtomicUsize = AtomicUsize::new(0);
    if FILL_IN_ORDER.is_allowed() {
        balance::place(&loads())
    } else {
        DEALT.fetch_add(1, Relaxed).checked_rem(loops().len())
    }
}

/// Runs a long-lived task on whichever loop has room for it.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task = Box::pin(task);
    match place() {
        Some(index) => loops()[index].adopt(task),
        None => drop(tokio::spawn(task)),
    }
}

/// Moves the calling task, which must come from [`spawn`], to `threads`, or with `None` back to a loop. Does nothing in
/// a process without loops.
pub async fn move_to(threads: Option<Handle>) {
    let Some(index) = place() else { return };
    let mut wish = Some(threads.map_or(Home::Loop(index), Home::Threads));
    // No waker is needed, because the new home polls the task at once.
    poll_fn(|_| match wish.take() {
        Some(home) => {
            WISH.set(Some(home));
            Poll::Pending
        }
        None => Poll::Ready(()),
    })
    .await;
}

impl Loop {
    fn new(index: usize, stack: usize) -> io::Result<(Runtime, Loop)> {
        let sleep = Arc::new(Mutex::new(Sleep::default()));
        let (parks, wakes) = (sleep.clone(), sleep.clone());
        // Only this flavour lets a long computation hand the loop to another thread.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_stack_size(stack)
            .thread_name(format!("loop-{index}"))
            .enable_all()
            .on_thread_start(move || CURRENT.set(Some(index)))
            .on_thread_park(move || parks.lock().since = Some(Instant::now()))
            .on_thread_unpark(move || {
                let sleep = &mut *wakes.lock();
                sleep.total += sleep.since.take().map_or(Duration::ZERO, |since| since.elapsed());
            })
            .build()?;
        let this = Loop {
            runtime: runtime.handle().clone(),
            alarms: exact::Alarms::new(),
            sleep,
            load: 0.into(),
            window: 0.into(),
            active: 0.into(),
            woken: Notify::new(),
            leaving: 0.into(),
            target: 0.into(),
        };
        Ok((runtime, this))
    }

    fn adopt(&'static self, mut task: Task) {
        self.runtime.spawn(async move {
            let mut counted = None;
            let target = poll_fn(|cx| {
                let window = Some(self.window.load(Relaxed));
                if counted != window {
                    if counted.is_some()
                        && self.leaving.fetch_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok()
                    {
                        return Poll::Ready(Some(Home::Loop(self.target.load(Relaxed))));
                    }
                    counted = window;
                    if self.active.fetch_add(1, Relaxed) == 0 {
                        self.woken.notify_one();
                    }
                }
                poll_task(&mut task, cx)
            });
            if let Some(target) = target.await {
                target.adopt(task);
            }
        });
    }

    /// Measures the load and decides on moves, for as long as tasks run.
    async fn watch(&self, index: usize) {
        loop {
            let usage = usage::Usage::begin();
            self.sleep.lock().total = Duration::ZERO;
            tokio::time::sleep(WINDOW).await;
            let slept = self.sleep.lock().total;
            let active = self.active.swap(0, Relaxed);
            self.load.store(if active == 0 { 0 } else { usage.load(slept) }, Relaxed);
            let shift = balance::shift(&loads(), index, active).filter(|_| FILL_IN_ORDER.is_allowed());
            if let Some(shift) = shift {
                self.target.store(shift.to, Relaxed);
                // Other loops must not count on the same room.
                loops()[shift.to].load.fetch_add(shift.load, Relaxed);
                loops()[shift.to].woken.notify_one();
            }
            self.leaving.store(shift.map_or(0, |shift| shift.tasks), Relaxed);
            self.window.fetch_add(1, Relaxed);
            if active == 0 {
                self.woken.notified().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_loop_passes_a_task_on() {
        let _runtimes = start(2, 2 << 20).unwrap();
        let (seen, places) = std::sync::mpsc::channel();
        for seen in [seen.clone(), seen] {
            spawn(async move {
                while seen.send(current()).is_ok() {
                    std::thread::sleep(Duration::from_millis(50));
                    tokio::task::yield_now().await;
                }
            });
        }
        assert_eq!(places.recv().unwrap(), Some(0));
        assert!(places.iter().take(1_200).any(|place| place == Some(1)));
        drop(places);

        let aside = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (threads, (seen, places)) = (aside.handle().clone(), std::sync::mpsc::channel());
        spawn(async move {
            for home in [Some(threads), None] {
                move_to(home).await;
                seen.send(current().is_some()).unwrap();
            }
        });
        assert_eq!(places.iter().collect::<Vec<_>>(), [false, true], "a task leaves the loops and returns");
    }
}
