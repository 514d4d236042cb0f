//! How long a task may stand still, as it does on a mount that hangs.

use std::time::Duration;

use tokio::time::Instant;

/// The limit until a crew has given up its first task.
const FIRST_LIMIT: Duration = Duration::from_secs(30);
/// The limit once the job is to pause or to end.
const STOPPING_LIMIT: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 6;

/// The limit after a crew has given up so many tasks. It doubles, because all nodes may merely be slow.
pub(super) fn limit(stalls: u32, is_stopping: bool) -> Duration {
    if is_stopping { STOPPING_LIMIT } else { FIRST_LIMIT * (1 << stalls.min(DOUBLINGS_MAX)) }
}

/// A task's steps, and when the runner first saw that number.
pub(super) struct Stall {
    steps: u64,
    since: Instant,
}

impl Stall {
    pub(super) fn new(now: Instant) -> Stall {
        Stall { steps: 0, since: now }
    }

    /// Takes note of the task's steps, and returns how long it has stood still.
    pub(super) fn note(&mut self, steps: u64, now: Instant) -> Duration {
        if steps != self.steps {
            *self = Stall { steps, since: now };
        }
        now.duration_since(self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_step_begins_the_wait_anew_and_each_stall_lengthens_it() {
        let start = Instant::now();
        let mut stall = Stall::new(start);
        let stood =
            [(0, 20), (1, 25), (1, 60)].map(|(steps, at)| stall.note(steps, start + Duration::from_secs(at)));
        assert_eq!(stood.map(|time| time.as_secs()), [20, 0, 35]);
        assert_eq!([0, 1, 99].map(|stalls| limit(stalls, false).as_secs()), [30, 60, 1920]);
        assert_eq!(limit(99, true), STOPPING_LIMIT);
    }
}
