//! Sends the notices of a routine while its statement runs (docs/decisions/0148).
//!
//! A notice is a part of its statement's answer, which a retry withdraws and a replay compares. So it stays in that answer,
//! and the sink sends a copy ahead once the notice has waited for [`PATIENCE`].

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;
use std::time::Duration;

use futures::task::AtomicWaker;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::Holding;
use meridian_plan::routine::syntax::Level;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep};

use crate::settings::Effective;

/// Most statements end within this time, and send their notices with their rows.
const PATIENCE: Duration = Duration::from_millis(100);

/// Tells a session when notices have waited for long enough. Functions may raise them on other threads.
#[derive(Default)]
pub struct NoticeAlarm {
    /// `None` while no notice waits.
    due: Mutex<Option<Instant>>,
    session: AtomicWaker,
}

impl NoticeAlarm {
    /// A notice begins to wait.
    pub fn set(&self) {
        let mut due = self.due.lock();
        if due.is_none() {
            *due = Some(Instant::now() + PATIENCE);
            drop(due);
            self.session.wake();
        }
    }

    #[inline]
    pub fn clear(&self) {
        *self.due.lock() = None;
    }

    pub fn is_due(&self) -> bool {
        self.due.lock().is_some_and(|due| due <= Instant::now())
    }

    /// Like [`Self::is_due`], and otherwise wakes the task when it is. The caller keeps `timer` until then.
    pub fn poll_due(&self, timer: &mut Option<Pin<Box<Sleep>>>, cx: &mut Context<'_>) -> bool {
        self.session.register(cx.waker());
        let Some(due) = *self.due.lock() else { return false };
        let sleep = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
        let is_due = due <= Instant::now() || sleep.as_mut().poll(cx).is_ready();
        if is_due {
            *timer = None;
        }
        is_due
    }
}

impl Effective {
    /// `false` if `client_min_messages` suppresses notices of this severity.
    pub fn sends(&self, severity: Severity) -> bool {
        match severity {
            Severity::Warning => self.sends_warnings,
            Severity::Notice => self.sends_notices,
            Severity::Info => true,
            Severity::Log => self.sends_logs,
            Severity::Debug => self.sends_debugging,
        }
    }
}

/// The severity of a notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// `NOTICE`
    Notice,
    /// `WARNING`
    Warning,
    /// `INFO`
    Info,
    /// `LOG`
    Log,
    /// `DEBUG`
    Debug,
}

impl Severity {
    /// As in NoticeResponse's fields S and V.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Notice => "NOTICE",
            Severity::Warning => "WARNING",
            Severity::Info => "INFO",
            Severity::Log => "LOG",
            Severity::Debug => "DEBUG",
        }
    }
}

/// The severity of a RAISE level; `None` for LOG and DEBUG unless the client asks for them, so that they take no memory.
pub fn severity(level: Level, settings: &Effective) -> Option<Severity> {
    match level {
        Level::Debug => settings.sends_debugging.then_some(Severity::Debug),
        Level::Log => settings.sends_logs.then_some(Severity::Log),
        Level::Info => Some(Severity::Info),
        Level::Notice => Some(Severity::Notice),
        Level::Warning | Level::Exception => Some(Severity::Warning),
    }
}

/// Warnings that a statement keeps until they are sent.
const WARNINGS_MAX: usize = 1000;

/// The messages that a statement's functions raise are kept until its end, up to this size.
const TOLD_BYTES_MAX: usize = 32 << 20;

/// The notices and warnings that the running statement has raised, until they join its answer.
pub struct Notices {
    state: Mutex<Waiting>,
    /// Spares most statements the lock.
    has_warnings: AtomicBool,
    memory: Holding,
    pub alarm: NoticeAlarm,
}

#[derive(Default)]
struct Waiting {
    warnings: Vec<(Severity, SqlError)>,
    /// Their size.
    told_bytes: usize,
}

impl Notices {
    pub(crate) fn new(memory: Holding) -> Arc<Self> {
        Arc::new(Notices {
            state: Mutex::default(),
            has_warnings: AtomicBool::new(false),
            memory,
            alarm: NoticeAlarm::default(),
        })
    }

    /// Warns the client of the running statement.
    pub fn warn(&self, warning: SqlError) {
        if self.state.lock().warnings.len() < WARNINGS_MAX {
            self.tell(Severity::Warning, warning);
        }
    }

    /// Tells the client of the running statement something.
    pub fn tell(&self, severity: Severity, message: SqlError) {
        let mut state = self.state.lock();
        if state.warnings.is_empty() {
            state.told_bytes = 0;
        }
        let was_full = state.told_bytes > TOLD_BYTES_MAX;
        let texts = [
            Some(&*message.message),
            message.detail.as_deref(),
            message.hint.as_deref(),
            message.context.as_deref(),
        ];
        let bytes = size_of_val(&*message) + texts.into_iter().flatten().map(str::len).sum::<usize>();
        state.told_bytes = state.told_bytes.saturating_add(bytes);
        self.memory.set(state.told_bytes.min(TOLD_BYTES_MAX));
        match (was_full, state.told_bytes > TOLD_BYTES_MAX) {
            (true, _) => {}
            (false, true) => state.warnings.push((
                Severity::Warning,
                SqlError::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    "further messages of this statement are not sent",
                ),
            )),
            (false, false) => state.warnings.push((severity, message)),
        }
        self.has_warnings.store(true, Ordering::SeqCst);
        self.alarm.set();
    }

    /// A copy of the messages that wait.
    pub fn warnings(&self) -> Vec<(Severity, SqlError)> {
        self.state.lock().warnings.clone()
    }

    /// What the client is to be warned of since it was asked last.
    #[inline]
    pub fn take_warnings(&self) -> Vec<(Severity, SqlError)> {
        if !self.has_warnings() || !self.has_warnings.swap(false, Ordering::SeqCst) {
            return Vec::new();
        }
        self.memory.set(0);
        std::mem::take(&mut self.state.lock().warnings)
    }

    #[inline]
    pub fn has_warnings(&self) -> bool {
        self.has_warnings.load(Ordering::SeqCst)
    }

    /// Drops the messages of a statement that has ended, or that runs again.
    #[inline]
    pub fn clear(&self) {
        self.take_warnings();
    }
}
