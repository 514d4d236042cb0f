//! Sends the notices of a routine while its statement runs (docs/decisions/0148).
//!
//! A notice is a part of its statement's answer, which a retry withdraws and a replay compares. So it stays in that answer,
//! and the sink sends a copy ahead once the notice has waited for [`PATIENCE`].

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep};

use crate::api::{ResultSink, Severity};
use crate::session::Session;
use crate::settings::Effective;

/// Most statements end within this time, and send their notices with their rows.
const PATIENCE: Duration = Duration::from_millis(100);

/// Tells a session when notices have waited for long enough. Functions may raise them on other threads.
#[derive(Default)]
pub(crate) struct NoticeAlarm {
    /// `None` while no notice waits.
    due: Mutex<Option<Instant>>,
    session: AtomicWaker,
}

impl NoticeAlarm {
    /// A notice begins to wait.
    pub(crate) fn set(&self) {
        let mut due = self.due.lock();
        if due.is_none() {
            *due = Some(Instant::now() + PATIENCE);
            drop(due);
            self.session.wake();
        }
    }

    pub(crate) fn clear(&self) {
        *self.due.lock() = None;
    }

    pub(crate) fn is_due(&self) -> bool {
        self.due.lock().is_some_and(|due| due <= Instant::now())
    }

    /// Like [`Self::is_due`], and otherwise wakes the task when it is. The caller keeps `timer` until then.
    pub(crate) fn poll_due(&self, timer: &mut Option<Pin<Box<Sleep>>>, cx: &mut Context<'_>) -> bool {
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
    pub(crate) fn sends(&self, severity: Severity) -> bool {
        match severity {
            Severity::Warning => self.sends_warnings,
            Severity::Notice => self.sends_notices,
            Severity::Info => true,
        }
    }
}

/// Sends all notices that the answer has so far, or will have.
pub(crate) async fn send_ahead(session: &mut Session, sink: &mut dyn ResultSink) {
    session.locks.alarm.clear();
    let effective = session.settings.lock().effective().clone();
    let mut pending = session.locks.warnings();
    pending.retain(|(severity, _)| effective.sends(*severity));
    sink.send_notices_ahead(&pending).await;
}
