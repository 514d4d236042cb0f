//! The progress of work that moves many replicas: a decommissioning, or the replacement of a lost node.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The gauges of a replacement. The node that directs it reports them, and all others report 0.
pub(crate) const REPLICAS_LEFT: &str = "replacement_replicas_left";
pub(crate) const SECONDS_LEFT: &str = "replacement_seconds_left";

/// Estimates the time that is left by the rate so far.
#[derive(Default)]
pub struct Countdown(Mutex<Option<Run>>);

struct Run {
    begun: Instant,
    done: u64,
    left: u64,
}

impl Countdown {
    /// Notes how many replicas are left. Zero ends the work, and a rise adds to it.
    pub fn note(&self, left: u64) {
        let mut run = self.0.lock();
        let last = run.take().unwrap_or(Run { begun: Instant::now(), done: 0, left });
        *run = (left > 0).then_some(Run { done: last.done + last.left.saturating_sub(left), left, ..last });
    }

    /// The replicas and the seconds that are left. The seconds are 0 until a replica has moved.
    pub fn left(&self) -> (u64, u64) {
        self.0.lock().as_ref().map_or((0, 0), |run| (run.left, run.seconds_left(run.begun.elapsed())))
    }

    /// The end of a line of progress, as in ", in about 3 min".
    pub fn phrase(seconds: u64) -> String {
        match seconds {
            0 => String::new(),
            1..120 => format!(", in about {seconds} s"),
            _ => format!(", in about {} min", seconds / 60),
        }
    }
}

impl Run {
    fn seconds_left(&self, took: Duration) -> u64 {
        (took.as_secs() * self.left).checked_div(self.done).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_loss_adds_work_and_keeps_the_rate() {
        let countdown = Countdown::default();
        for (left, phrase) in [(100, ""), (80, ", in about 40 s"), (400, ", in about 3 min")] {
            countdown.note(left);
            let seconds = countdown.0.lock().as_ref().unwrap().seconds_left(Duration::from_secs(10));
            assert_eq!(Countdown::phrase(seconds), phrase);
        }
        countdown.note(0);
        assert_eq!(countdown.left(), (0, 0));
    }
}
