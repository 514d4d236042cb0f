//! The events that other threads leave for a turn.

use meridian_types::Timestamp;

use super::decide::Event;

pub(super) struct Mailbox {
    events: Vec<Event>,
    /// Some event is no mere deadline.
    has_work: bool,
    /// The first deadline among the events.
    first_deadline: Timestamp,
    /// The end of the turn's present or last sleep.
    wakes_at: Timestamp,
    is_closed: bool,
}

impl Default for Mailbox {
    fn default() -> Self {
        let never = Timestamp::MAX;
        Mailbox {
            events: Vec::new(),
            has_work: false,
            first_deadline: never,
            wakes_at: never,
            is_closed: false,
        }
    }
}

impl Mailbox {
    /// Returns `true` if the turn has to be woken.
    pub(super) fn post(&mut self, event: Event) -> bool {
        if self.is_closed {
            return false;
        }
        let wakes = match event {
            Event::Deadline(at, _) => {
                self.first_deadline = self.first_deadline.min(at);
                at < self.wakes_at
            }
            _ => !std::mem::replace(&mut self.has_work, true),
        };
        self.events.push(event);
        wakes
    }

    /// Swaps the events into `events`, which is empty.
    pub(super) fn take(&mut self, events: &mut Vec<Event>) {
        std::mem::swap(&mut self.events, events);
        (self.has_work, self.first_deadline) = (false, Timestamp::MAX);
    }

    pub(super) fn sleeps_until(&mut self, until: Timestamp) -> Option<Timestamp> {
        self.wakes_at = until.min(self.first_deadline);
        (!self.has_work).then_some(self.wakes_at)
    }

    pub(super) fn close(&mut self) {
        *self = Mailbox { is_closed: true, ..Mailbox::default() };
    }
}
