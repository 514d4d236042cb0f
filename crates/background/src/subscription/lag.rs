//! Estimates how far a subscription is behind, in time. PostgreSQL's places are positions in its log, so they can't tell.

use meridian_services::settings::staleness::POSTGRES_EPOCH_MICROS;
use meridian_types::Timestamp;
use parking_lot::Mutex;

/// The stream's reader notes its messages here, and the renewal of the lease stores the result.
#[derive(Default)]
pub(super) struct Lag(Mutex<Marks>);

#[derive(Default)]
struct Marks {
    caught_up: Option<Timestamp>,
    /// The arrival of the last keepalive since the last tick, unless a change has followed it.
    keepalive: Option<Timestamp>,
    /// The same for the time between the last two ticks.
    earlier_keepalive: Option<Timestamp>,
}

impl Lag {
    /// The time before which all of the publisher's commits have arrived.
    pub(super) fn caught_up(&self) -> Option<Timestamp> {
        self.0.lock().caught_up
    }

    /// The first message of a transaction has its commit time, in microseconds of the PostgreSQL epoch.
    pub(super) fn note_change(&self, commit_time: Option<u64>) {
        let nanos = |micros: u64| micros.saturating_add(POSTGRES_EPOCH_MICROS as u64).saturating_mul(1_000);
        let mut marks = self.0.lock();
        let caught_up = commit_time.map(nanos).map(Timestamp::from_nanos).or(marks.caught_up);
        *marks = Marks { caught_up, ..Marks::default() };
    }

    pub(super) fn note_keepalive(&self, now: Timestamp) {
        self.0.lock().keepalive = Some(now);
    }

    /// A keepalive counts after a whole tick without changes, because a publisher also sends one ahead of a backlog.
    pub(super) fn tick(&self) {
        let marks = &mut *self.0.lock();
        marks.caught_up = marks.earlier_keepalive.or(marks.caught_up);
        marks.earlier_keepalive = marks.keepalive.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keepalive_ahead_of_a_backlog_hides_no_lag() {
        let (lag, now) = (Lag::default(), Timestamp::MAX);
        let committed = Timestamp::from_nanos((POSTGRES_EPOCH_MICROS as u64 + 5) * 1_000);
        lag.note_keepalive(now);
        lag.tick();
        assert_eq!(lag.caught_up(), None);
        lag.note_change(Some(5));
        lag.note_change(None);
        lag.tick();
        lag.tick();
        assert_eq!(lag.caught_up(), Some(committed));
        lag.note_keepalive(now);
        lag.tick();
        lag.tick();
        assert_eq!(lag.caught_up(), Some(now));
    }
}
