//! Waits for the replies to a stream, and tells its sender when a message may have been lost.

use std::time::Duration;

use tokio::sync::mpsc;

use super::{STREAM_TIMEOUT, StreamEvent};

/// The first silence after which the offer is repeated. Each one doubles the next, so that a slow link is not filled
/// with repeated chunks.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
const PATIENCE_MAX: Duration = Duration::from_secs(16);

pub(super) struct Listener {
    events: mpsc::UnboundedReceiver<StreamEvent>,
    patience: Duration,
    /// The time since the last event.
    silence: Duration,
}

impl Listener {
    pub(super) fn new(events: mpsc::UnboundedReceiver<StreamEvent>) -> Listener {
        Listener { events, patience: PATIENCE_MIN, silence: Duration::ZERO }
    }

    /// `None` after [`STREAM_TIMEOUT`] without an event, and once the node has stopped.
    pub(super) async fn next(&mut self) -> Option<StreamEvent> {
        if let Ok(event) = tokio::time::timeout(self.patience, self.events.recv()).await {
            self.silence = Duration::ZERO;
            return event;
        }
        self.silence += self.patience;
        self.patience = PATIENCE_MAX.min(2 * self.patience);
        (self.silence < STREAM_TIMEOUT).then_some(StreamEvent::Silence)
    }

    /// Drops the events that have come so far.
    pub(super) fn clear(&mut self) {
        while self.events.try_recv().is_ok() {}
    }
}
