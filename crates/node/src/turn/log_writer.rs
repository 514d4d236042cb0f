//! Group commit: one thread writes the log of all groups of a node (life of a write, step 6).
//!
//! ```text
//!   steps --LogJob--> queue --everything that waits--> one batch, one fsync --> release messages --> Persisted
//! ```
//! A batch holds the jobs that were queued during the previous write. Batches thus grow under load, and an idle writer
//! adds no delay. [`crate::turn::log_thread`] drives it.
//!
//! **I-3**: `after` of a job is released only when the job's writes, and all before it, are durable. After an error
//! nothing is written or released any more.

use std::iter::Peekable;
use std::sync::Arc;

use meridian_paxos::{Envelope, Persist, PersistToken};
use meridian_storage::WriteBatch;
use parking_lot::Mutex;

use crate::bell::Bell;
use crate::copies::Records;
use crate::disk::log_store;
use crate::replicas::cell::Cell;

/// A batch takes no more jobs once it has this size.
const BATCH_BYTES: usize = 4 << 20;

/// The log writes of one step.
pub(crate) struct LogJob {
    pub(crate) cell: Arc<Cell>,
    pub(crate) token: PersistToken,
    pub(crate) persist: Vec<Persist>,
    pub(crate) after: Vec<Envelope>,
    /// The job's size in the write backlog.
    pub(crate) bytes: usize,
}

#[derive(Default)]
struct Queue<T> {
    items: Vec<T>,
    stopped: bool,
    /// The next take returns even without items.
    nudged: bool,
}

/// A queue that one thread or task drains.
pub(crate) struct Inbox<T> {
    queue: Mutex<Queue<T>>,
    ready: Bell,
}

impl<T> Inbox<T> {
    pub(crate) fn new(ready: Bell) -> Self {
        let queue = Mutex::new(Queue { items: Vec::new(), stopped: false, nudged: false });
        Inbox { queue, ready }
    }

    pub(crate) fn push(&self, item: T) {
        let mut queue = self.queue.lock();
        if queue.stopped {
            return;
        }
        queue.items.push(item);
        let was_empty = queue.items.len() == 1;
        drop(queue);
        if was_empty {
            self.ready.ring();
        }
    }

    /// Swaps everything queued into `items`, which is empty, waiting until there is something. False once stopped.
    pub(crate) fn take(&self, items: &mut Vec<T>) -> bool {
        assert!(items.is_empty(), "what was taken before is dealt with first");
        let mut queue = self.queue.lock();
        while !std::mem::take(&mut queue.nudged) && queue.items.is_empty() && !queue.stopped {
            self.ready.wait(&mut queue);
        }
        std::mem::swap(&mut queue.items, items);
        !queue.stopped
    }

    /// As [`Inbox::take`], for a task.
    pub(crate) async fn taken(&self, items: &mut Vec<T>) -> bool {
        assert!(items.is_empty(), "what was taken before is dealt with first");
        loop {
            {
                let mut queue = self.queue.lock();
                if std::mem::take(&mut queue.nudged) || !queue.items.is_empty() || queue.stopped {
                    std::mem::swap(&mut queue.items, items);
                    return !queue.stopped;
                }
            }
            self.ready.rung().await;
        }
    }

    /// Wakes the taker for work that is queued elsewhere. False once stopped.
    fn nudge(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.nudged = true;
        let runs = !queue.stopped;
        drop(queue);
        self.ready.ring();
        runs
    }

    /// As [`Inbox::take`], but `None` instead of a wait.
    pub(crate) fn take_now(&self) -> Option<Vec<T>> {
        let mut queue = self.queue.lock();
        let has_work = std::mem::take(&mut queue.nudged) || !queue.items.is_empty();
        (has_work && !queue.stopped).then(|| std::mem::take(&mut queue.items))
    }

    /// Looks at the queued items.
    pub(crate) fn peek<R>(&self, look: impl FnOnce(&[T]) -> R) -> R {
        look(&self.queue.lock().items)
    }

    /// True if [`Inbox::take_now`] would return something.
    pub(crate) fn has_work(&self) -> bool {
        let queue = self.queue.lock();
        (queue.nudged || !queue.items.is_empty()) && !queue.stopped
    }

    /// Drops what is queued and takes nothing more.
    pub(crate) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        queue.items.clear();
        drop(queue);
        self.ready.ring();
    }
}

/// The last persist token of each group in a written batch.
pub(crate) type Done = Vec<(Arc<Cell>, PersistToken)>;

/// The writer's callbacks into the node.
pub(crate) trait LogObserver: Send + Sync {
    /// Sends messages whose log writes are now durable.
    fn release(&self, envelopes: Vec<Envelope>);
    /// Tells the replicas that their writes are durable.
    fn persisted(&self, done: Done);
    /// Reports a written batch: its size, its number of jobs, and their bytes in the backlog.
    fn written(&self, bytes: usize, jobs: usize, waited: usize);
    /// Writes and syncs. Returns `false` after a fatal error, which the observer has already handled.
    fn write(&self, batch: &WriteBatch) -> bool;
}

/// The queues of the log thread.
pub(crate) struct LogWriter {
    pub(crate) jobs: Inbox<LogJob>,
    /// They join the next batch.
    records: Mutex<Vec<Records>>,
}

impl LogWriter {
    pub(crate) fn new(ready: Bell) -> Self {
        LogWriter { jobs: Inbox::new(ready), records: Mutex::default() }
    }

    pub(crate) fn push_records(&self, records: Records) {
        self.records.lock().push(records);
        if !self.jobs.nudge() {
            self.records.lock().clear();
        }
    }

    pub(crate) fn stop(&self) {
        self.jobs.stop();
        self.records.lock().clear();
    }

    /// Writes the log from a task, for simulations. `disk` models the write latency, and is awaited
    /// before each batch. A node that stops during that wait loses the batch.
    pub(crate) async fn run_task<F: Future<Output = ()>>(
        &self,
        observer: &dyn LogObserver,
        disk: impl Fn() -> F,
    ) {
        let mut jobs = Vec::new();
        while self.jobs.taken(&mut jobs).await {
            let mut rest = std::mem::take(&mut jobs).into_iter().peekable();
            let mut is_first = true;
            while std::mem::take(&mut is_first) || rest.peek().is_some() {
                disk().await;
                let Some(done) = self.write_batch(&mut rest, observer) else { return };
                if !done.is_empty() {
                    observer.persisted(done);
                }
            }
        }
    }

    /// Writes one batch of jobs and sends the messages that waited for it. Returns `None` if the write failed.
    pub(crate) fn write_batch(
        &self,
        rest: &mut Peekable<std::vec::IntoIter<LogJob>>,
        observer: &dyn LogObserver,
    ) -> Option<Done> {
        let mut batch = WriteBatch::new();
        let mut released = Vec::new();
        let mut done: Done = Vec::new();
        let (mut count, mut waited) = (0, 0);
        while batch.bytes() < BATCH_BYTES
            && let Some(job) = rest.next()
        {
            count += 1;
            waited += job.bytes;
            if !job.persist.is_empty() {
                log_store::push(&mut batch, job.cell.group, job.persist);
                match done.iter_mut().find(|(cell, _)| Arc::ptr_eq(cell, &job.cell)) {
                    Some((_, token)) => *token = job.token,
                    None => done.push((job.cell, job.token)),
                }
            }
            released.extend(job.after);
        }
        let mut waiting = Vec::new();
        let records = std::mem::take(&mut *self.records.lock());
        for records in records {
            batch.append(records.batch);
            waiting.push(records.durable);
        }
        if !batch.is_empty() {
            let bytes = batch.bytes();
            if !observer.write(&batch) {
                self.jobs.stop();
                self.records.lock().clear();
                return None;
            }
            observer.written(bytes, count, waited);
        }
        observer.release(released);
        for durable in waiting {
            let _ = durable.send(());
        }
        Some(done)
    }
}
