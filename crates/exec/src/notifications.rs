//! What a transaction tells listening sessions, and to what its own session listens, once it has committed.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use meridian_plan::session::Listening;

/// Channels have names like tables: shorter than this.
const CHANNEL_BYTES: usize = 64;

/// Payloads are shorter than this.
const PAYLOAD_BYTES: usize = 8_000;

/// What the notifications of one transaction may hold.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// A channel and a payload.
pub type Notification = (Arc<str>, Arc<str>);

/// What a transaction has gathered.
#[derive(Clone, Debug, Default)]
pub struct PendingNotifications {
    notifications: Vec<Notification>,
    known: HashSet<Notification>,
    bytes: usize,
    listens: Vec<Listening>,
}

impl PendingNotifications {
    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        self.notifications.is_empty() && self.listens.is_empty()
    }

    /// The notifications, in the order in which they were first said.
    pub fn notifications(&self) -> &[Notification] {
        &self.notifications
    }

    /// The changes of what the session listens to, in their order.
    pub fn listens(&self) -> &[Listening] {
        &self.listens
    }

    pub(crate) fn listen(&mut self, change: Listening) {
        self.listens.push(change);
    }

    /// Adds a notification. One that was said before is the same.
    ///
    /// # Errors
    /// 22023 for a name or a payload that is none, 54000 for too many.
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
        if !self.known.insert(notification.clone()) {
            return Ok(());
        }
        self.bytes += channel.len() + payload.len() + size_of::<Notification>() * 2;
        if self.bytes > PENDING_BYTES_MAX {
            return Err(queue_is_full());
        }
        self.notifications.push(notification);
        Ok(())
    }
}

/// 54000.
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
        let sent: Vec<(&str, &str)> = pending.notifications().iter().map(|(c, p)| (&**c, &**p)).collect();
        assert_eq!(sent, [("a", ""), ("b", "1"), ("a", "1")]);
        assert!(pending.notify("", "").is_err());
        assert!(pending.notify(&"c".repeat(64), "").is_err());
        assert!(pending.notify(&"c".repeat(63), &"p".repeat(7_999)).is_ok());
        assert!(pending.notify("c", &"p".repeat(8_000)).is_err());
    }
}
