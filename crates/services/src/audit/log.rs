//! The output of the audit log: a queue that loses no line, and a thread that writes it.
//!
//! The thread keeps a slow output away from the event loops. Callers wait for their lines asynchronously. A failed
//! write is repeated until it succeeds. The queue stays bounded because callers ask [`AuditLog::check`] before they
//! begin audited work.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use meridian_datum::{SqlError, SqlState};
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use super::line::Line;

/// The log is stalled once a line has waited this long.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The pause after a failed write.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How often an idle thread checks that its log still has an owner.
const IDLE_WAIT: Duration = Duration::from_secs(10);

static OF_PROCESS: OnceLock<AuditLog> = OnceLock::new();

/// The place of a line in the log. The default is written from the start.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Ticket(u64);

#[derive(Default)]
struct Pending {
    /// The unwritten lines, and when each was queued. A line leaves only after it is written.
    lines: VecDeque<(Instant, Arc<str>)>,
    last: Ticket,
}

struct Queue {
    /// When the log was started, in microseconds since 1970. Each run numbers its lines from 1.
    run: i64,
    pending: Mutex<Pending>,
    has_lines: Condvar,
    written: watch::Sender<Ticket>,
    stalled_after: Duration,
}

/// Where audit lines go. Cheap to clone. The default is the [installed](Self::install) log; without one it discards.
#[derive(Clone)]
pub struct AuditLog(Option<Arc<Queue>>);

impl Default for AuditLog {
    fn default() -> Self {
        OF_PROCESS.get().cloned().unwrap_or(AuditLog(None))
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuditLog")
    }
}

impl AuditLog {
    /// Makes `output` the audit log of all nodes of this process, unless it has one. Returns the installed log.
    ///
    /// # Errors
    /// No thread can be started.
    pub fn install(output: impl Write + Send + 'static) -> io::Result<AuditLog> {
        let log = AuditLog::start(output, STALLED_AFTER)?;
        Ok(OF_PROCESS.get_or_init(|| log).clone())
    }

    pub fn start(mut output: impl Write + Send + 'static, stalled_after: Duration) -> io::Result<AuditLog> {
        let queue = Arc::new(Queue {
            run: chrono::Utc::now().timestamp_micros(),
            pending: Mutex::default(),
            has_lines: Condvar::new(),
            written: watch::Sender::new(Ticket::default()),
            stalled_after,
        });
        let weak: Weak<Queue> = Arc::downgrade(&queue);
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || {
            let mut is_torn = false;
            while let Some(queue) = weak.upgrade() {
                queue.write_next(&mut output, &mut is_torn);
            }
        })?;
        Ok(AuditLog(Some(queue)))
    }

    /// Queues a line without waiting. Its number shows a reader when a collector has lost lines.
    pub(crate) fn push(&self, line: Line) -> Ticket {
        let Some(queue) = &self.0 else { return Ticket::default() };
        let line = line.number("run", queue.run);
        let mut pending = queue.pending.lock();
        pending.last.0 += 1;
        let text: Arc<str> = line.number("line", pending.last.0).finish().into();
        pending.lines.push_back((Instant::now(), text));
        queue.has_lines.notify_one();
        pending.last
    }

    /// Waits until the operating system has the line of `ticket`, and all before it.
    pub(crate) async fn written(&self, ticket: Ticket) {
        let Some(queue) = &self.0 else { return };
        let mut written = queue.written.subscribe();
        // The queue owns the sender, so the channel stays open.
        let _is_open = written.wait_for(|written| *written >= ticket).await.is_ok();
    }

    /// How long the oldest unwritten line has waited.
    pub fn delay(&self) -> Duration {
        let oldest = self.0.as_ref().and_then(|queue| queue.pending.lock().lines.front().map(|(at, _)| *at));
        oldest.map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Refuses audited work while the log is stalled.
    pub fn check(&self) -> Result<(), SqlError> {
        if self.0.as_ref().is_none_or(|queue| self.delay() <= queue.stalled_after) {
            return Ok(());
        }
        Err(SqlError::new(SqlState::IO_ERROR, "could not write the audit log").with_hint(
            "The audit file or standard error of this node takes no output. Use another node, or repair it.",
        ))
    }

    /// Blocks until the queue is empty, but no longer than `patience`. For the end of the process.
    pub fn drain(&self, patience: Duration) {
        let Some(queue) = &self.0 else { return };
        let begun = Instant::now();
        while !queue.pending.lock().lines.is_empty() && begun.elapsed() < patience {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Queue {
    /// Makes one attempt at the oldest line. `is_torn` is set while the output may end in a part of that line.
    fn write_next(&self, output: &mut impl Write, is_torn: &mut bool) {
        let mut pending = self.pending.lock();
        let Some((_, line)) = pending.lines.front().cloned() else {
            self.has_lines.wait_for(&mut pending, IDLE_WAIT);
            return;
        };
        drop(pending);
        let result = match *is_torn {
            true => output.write_all(format!("\n{line}").as_bytes()),
            false => output.write_all(line.as_bytes()),
        };
        *is_torn = result.is_err();
        if *is_torn {
            return std::thread::sleep(RETRY_AFTER);
        }
        self.pending.lock().lines.pop_front();
        self.written.send_modify(|written| written.0 += 1);
    }
}
