//! Decides from its failures whether transactions take turns at a statement (docs/decisions/0069).

use std::sync::atomic::{AtomicU32, Ordering};

use meridian_tuning::tunable;
use parking_lot::Mutex;

tunable! {
    /// So many failures within [`WINDOW_MICROS`] make a statement contended.
    const FAILURES_MIN: u32 = 8, eager = 1;
}

const WINDOW_MICROS: i64 = 2_000_000;

/// The turns after which a statement runs freely again, to see whether it is still contended.
pub const TURNS: u32 = 2_000;

/// The turns that a failure in spite of a turn uses up. The writers may be other transactions, which take none.
pub const PENALTY: u32 = 50;

/// The recent failures that a statement has caused.
#[derive(Debug, Default)]
pub struct Contention {
    /// The start of the window, and the failures in it.
    window: Mutex<(i64, u32)>,
    pub turns_left: AtomicU32,
}

impl Contention {
    pub fn note_failure(&self, now: i64) {
        let mut window = self.window.lock();
        let (start, failures) = *window;
        *window = if now.saturating_sub(start) > WINDOW_MICROS { (now, 1) } else { (start, failures + 1) };
        if FAILURES_MIN.is_reached_by(window.1) {
            self.turns_left.store(TURNS, Ordering::Relaxed);
        }
    }

    /// Uses up some turns. `false` if none was left.
    pub fn spend(&self, turns: u32) -> bool {
        let less = |left: u32| (left > 0).then(|| left.saturating_sub(turns));
        self.turns_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_failures_start_turns_and_turns_run_out() {
        let contention = Contention::default();
        (1..100).for_each(|second| contention.note_failure(second * 1_000_000));
        assert!(!contention.spend(1));
        (0..FAILURES_MIN.get()).for_each(|_| contention.note_failure(200_000_000));
        assert!(contention.spend(TURNS - 1) && contention.spend(PENALTY));
        assert!(!contention.spend(1));
    }
}
