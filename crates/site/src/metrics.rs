//! The counters of a site's node.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts since the node's start. Role, frontier and lag are in `Kv::site`.
#[derive(Debug, Default)]
pub struct SiteMetrics {
    pub(crate) rounds: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) ingested_bytes: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) copies: AtomicU64,
    pub(crate) clock_contradictions: AtomicU64,
}

impl SiteMetrics {
    /// The name, description and value of each counter.
    pub fn counters(&self) -> [(&'static str, &'static str, u64); 6] {
        [
            ("standby_rounds", "Rounds of changes that were ingested", &self.rounds),
            ("standby_sent_bytes", "Bytes of versions that were sent to the standby", &self.sent_bytes),
            ("standby_ingested_bytes", "Bytes of versions that were ingested", &self.ingested_bytes),
            ("standby_failures", "Steps of following that had to be repeated", &self.failures),
            ("standby_copies", "Copies of the whole primary that were begun", &self.copies),
            (
                "standby_clock_contradictions",
                "Messages whose time contradicted this node's clock",
                &self.clock_contradictions,
            ),
        ]
        .map(|(name, help, counter)| (name, help, counter.load(Ordering::Relaxed)))
    }
}

pub(crate) fn count(counter: &AtomicU64, more: usize) {
    counter.fetch_add(more as u64, Ordering::Relaxed);
}
