//! NOTIFY, LISTEN and UNLISTEN of an open transaction. They take effect when it commits.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use meridian_plan::session::Listening;
use parking_lot::Mutex;

/// Channel names are identifiers, so they are shorter than this.
const CHANNEL_BYTES: usize = 64;

/// Payloads are shorter than this.
const PAYLOAD_BYTES: usize = 8_000;

/// Memory limit for the notifications of one transaction.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// A channel and a payload.
pub type Notification = (Arc<str>, Arc<str>);

/// The notifications and the LISTEN and UNLISTEN commands that wait for a transaction's commit.
#[derive(Clone, Debug, Default)]
pub struct PendingNotifications {
    /// Shared with the copies that savepoints and exception handlers hold. Each has the first `count` notifications.
    sent: Option<Arc<Mutex<Sent>>>,
    count: usize,
    bytes: usize,
    listens: Vec<Listening>,
}

#[derive(Debug, Default)]
struct Sent {
    notifications: Vec<Notification>,
    known: HashSet<Notification>,
}

impl PendingNotifications {
    pub fn is_empty(&self) -> bool {
        self.count == 0 && self.listens.is_empty()
    }

    /// The distinct notifications, in the order of their first NOTIFY.
    pub fn notifications(&self) -> Vec<Notification> {
        self.sent.as_ref().map_or_else(Vec::new, |sent| {
            sent.lock().notifications.iter().take(self.count).cloned().collect()
        })
    }

    /// The LISTEN and UNLISTEN commands, in order.
    pub fn listens(&self) -> &[Listening] {
        &self.listens
    }

    pub(crate) fn listen(&mut self, change: Listening) {
        self.listens.push(change);
    }

    /// Adds a notification. A duplicate within the transaction is dropped, as in PostgreSQL.
    ///
    /// # Errors
    /// 22023 for an invalid channel name or payload, 54000 beyond the memory limit.
    pub(crate) fn notify(&mut self, channel: &str, payload: &str) -> Result<()> {
        if channel.is_empty() {
            return Err(SqlError::invalid_parameter("channel name cannot be empty"));
        }
        if channel.len() >= CHANNEL_BYTES {
            return Err(SqlError::invalid_parameter("channel name too long"));
        }
        if payload.len() >= PAYLOAD_BYTES {
            return Err(SqlError::invalid_parameter("payload string too long"));
        }
        let notification: Notification = (channel.into(), payload.into());
        let mut sent = self.sent.get_or_insert_default().lock();
        let Sent { notifications, known } = &mut *sent;
        for undone in notifications.drain(self.count.min(notifications.len())..) {
            known.remove(&undone);
        }
        if known.contains(&notification) {
            return Ok(());
        }
        self.bytes += channel.len() + payload.len() + size_of::<Notification>() * 2;
        if self.bytes > PENDING_BYTES_MAX {
            return Err(queue_is_full());
        }
        known.insert(notification.clone());
        notifications.push(notification);
        self.count = notifications.len();
        Ok(())
    }
}

/// The error 54000, for notifications that do not fit into the queue.
pub fn queue_is_full() -> SqlError {
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many notifications in the NOTIFY queue")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_sent_once() {
        let mut pending = PendingNotifications::default();
        for (channel, payload) in [("a", ""), ("b", "1"), ("a", ""), ("a", "1"), ("b", "1")] {
            pending.notify(channel, payload).unwrap();
        }
        let sent = pending.notifications();
        let sent: Vec<(&str, &str)> = sent.iter().map(|(c, p)| (&**c, &**p)).collect();
        assert_eq!(sent, [("a", ""), ("b", "1"), ("a", "1")]);
        assert!(pending.notify("", "").is_err());
        assert!(pending.notify(&"c".repeat(64), "").is_err());
        assert!(pending.notify(&"c".repeat(63), &"p".repeat(7_999)).is_ok());
        assert!(pending.notify("c", &"p".repeat(8_000)).is_err());
    }
}
