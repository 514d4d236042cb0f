//! The number of transactions that may start in one round of the loops: a congestion window whose signal is delay.
//!
//! A short write needs a dozen turns, each behind all other tasks of its loop. Without a window, a flood waits in the
//! loops, where it delays every session and can't be refused. With it, the flood waits in the [queue](super::queue).
//!
//! A start holds its place only while it waits for its loop, so a closed window never leaves all loops idle.

use std::time::Duration;

/// A window lasts at least so long after a late round.
const LASTS: Duration = Duration::from_secs(1);

/// It grows by one in each prompt round, and is halved in each late one.
#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    /// The prompt starts since the size has changed.
    prompt: usize,
    cut_at: Duration,
}

impl Window {
    pub(super) fn new(now: Duration, size: usize) -> Window {
        Window { size, prompt: 0, cut_at: now }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn note_late(&mut self, now: Duration, round: Duration, least: usize) {
        // A round that began before the last cut does not show its effect.
        if now.saturating_sub(round) >= self.cut_at {
            *self = Window::new(now, (self.size / 2).max(least));
        }
    }

    pub(super) fn note_prompt(&mut self, most: usize) {
        self.prompt += 1;
        if self.prompt >= self.size {
            (self.size, self.prompt) = ((self.size + 1).min(most), 0);
        }
    }

    pub(super) fn has_lapsed(&self, now: Duration) -> bool {
        now >= self.cut_at + LASTS
    }
}
