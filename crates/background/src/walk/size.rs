//! Chooses the number of rows in a batch, so that it holds its locks for about 50 ms.

use std::time::Duration;

use meridian_tuning::tunable;

/// The time that a batch spends on its rows.
const WORK: Duration = Duration::from_millis(50);
tunable! {
    /// The most rows of a batch.
    const ROWS_MAX: usize = 16_384, small = 16;
}
/// A commit of so many rows takes hardly longer than one of a single row. A slow commit is no reason to go below it.
const ROWS_OF_CHEAP_COMMIT: usize = 512;

/// Grows fast until the first setback and slowly afterwards, as TCP's window does.
pub(super) struct BatchSize {
    rows: usize,
    /// The duration of a batch with hardly any rows. Fewer rows would not shorten that part.
    overhead: Duration,
    had_setback: bool,
}

impl BatchSize {
    pub(super) fn new() -> Self {
        BatchSize { rows: 1, overhead: Duration::ZERO, had_setback: false }
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    fn target(&self) -> Duration {
        self.overhead + self.overhead.max(WORK)
    }

    /// The time after which a batch gives up, because its rows cost much more than earlier ones.
    pub(super) fn time_limit(&self) -> Option<Duration> {
        (self.rows > 1).then(|| 2 * self.target() + WORK)
    }

    /// A batch has committed. Its statement has used `worked` of the time that it `took`.
    pub(super) fn succeed(&mut self, worked: Duration, took: Duration) {
        self.overhead = if self.rows == 1 { took } else { self.overhead.min(took) };
        let most = if self.had_setback { self.rows + self.rows / 4 + 1 } else { self.rows * 8 };
        let budget = self.rows as f64 * self.target().as_secs_f64();
        let fitting = |time: Duration| (budget / time.as_secs_f64().max(1e-6)) as usize;
        let rows = fitting(took).max(fitting(worked).min(ROWS_OF_CHEAP_COMMIT));
        self.rows = ROWS_MAX.cap(rows.clamp(self.rows.div_ceil(2), most));
    }

    /// A batch of `rows` has met a lock, an error or its time limit.
    pub(super) fn halve(&mut self, rows: usize) {
        (self.rows, self.had_setback) = ((self.rows.min(rows) / 2).max(1), true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled(overhead_ms: u64, micros_per_row: u64) -> usize {
        let mut size = BatchSize::new();
        for _ in 0..40 {
            let worked = Duration::from_micros(micros_per_row * size.rows() as u64);
            size.succeed(worked, worked + Duration::from_millis(overhead_ms));
        }
        size.rows()
    }

    #[test]
    fn batches_settle_at_the_time_for_work_whatever_a_commit_takes() {
        assert!((4_900..5_100).contains(&settled(2, 10)));
        assert!((9_900..10_100).contains(&settled(100, 10)));
        assert_eq!(settled(2, 0), ROWS_MAX.get());
        assert_eq!(settled(2, 10_000), 6);
    }

    #[test]
    fn commits_that_become_slow_do_not_shrink_batches_to_single_rows() {
        let mut size = BatchSize::new();
        for commit_ms in [2, 2, 2, 2].into_iter().chain([120; 20]) {
            let worked = Duration::from_micros(10 * size.rows() as u64);
            size.succeed(worked, worked + Duration::from_millis(commit_ms));
        }
        assert_eq!(size.rows(), ROWS_OF_CHEAP_COMMIT);
    }
}
