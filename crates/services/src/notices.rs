//! Sends the notices of a routine while its statement runs (docs/decisions/0148).
//!
//! A notice is a part of its statement's answer, which a retry withdraws and a replay compares. So it stays in that answer,
//! and the sink sends a copy ahead once the notice has waited for [`PATIENCE`].

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use futures::task::AtomicWaker;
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
}

impl Severity {
    /// As in NoticeResponse's fields S and V.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Notice => "NOTICE",
            Severity::Warning => "WARNING",
            Severity::Info => "INFO",
        }
    }
}

/// The severity of a RAISE level; `None` if it is not sent to the client.
pub fn severity(level: Level) -> Option<Severity> {
    match level {
        Level::Debug | Level::Log => None,
        Level::Info => Some(Severity::Info),
        Level::Notice => Some(Severity::Notice),
        Level::Warning | Level::Exception => Some(Severity::Warning),
    }
}
