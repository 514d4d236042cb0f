//! Counts of all statements of a node, for its metrics and for the console's charts. No reset changes them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use meridian_types::Striped;

use super::Class;

/// The number of buckets of latencies. Four of them share each power of two, from 4 µs to 18 minutes.
pub const LATENCY_BUCKETS: usize = 112;

/// The least latency of a bucket, in microseconds. Stored histories depend on these bounds.
pub fn latency_bound(bucket: usize) -> u64 {
    (4 + bucket as u64 % 4) << (bucket / 4)
}

fn bucket_of(micros: u64) -> usize {
    let micros = micros.max(4);
    let power = micros.ilog2() - 2;
    (4 * power as usize + (micros >> power) as usize % 4).min(LATENCY_BUCKETS - 1)
}

/// A kind of event that is counted.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    Commit,
    Rollback,
    /// A client was sent an error.
    Error,
}

#[derive(Debug)]
struct Stripe {
    statements: [AtomicU64; Class::ALL.len()],
    events: [AtomicU64; 3],
    latencies: [AtomicU64; LATENCY_BUCKETS],
}

impl Default for Stripe {
    fn default() -> Self {
        let latencies = std::array::from_fn(|_| AtomicU64::new(0));
        Stripe { statements: Default::default(), events: Default::default(), latencies }
    }
}

/// The counts since the node's start.
#[derive(Debug, Default)]
pub struct Totals(Striped<Stripe>);

impl Totals {
    /// `class` is a place in [`Class::ALL`].
    pub(super) fn note_statement(&self, class: usize) {
        self.0.own().statements[class].fetch_add(1, Relaxed);
    }

    pub fn note(&self, event: Event) {
        self.0.own().events[event as usize].fetch_add(1, Relaxed);
    }

    /// Counts a statement's latency. Zero stands for no statement.
    pub fn note_latency(&self, nanos: u64) {
        if nanos > 0 {
            self.0.own().latencies[bucket_of(nanos / 1_000)].fetch_add(1, Relaxed);
        }
    }

    /// How many statements fell into each bucket.
    pub(crate) fn latencies(&self) -> Vec<u64> {
        let sum = |bucket: usize| self.0.iter().map(|own| own.latencies[bucket].load(Relaxed)).sum::<u64>();
        (0..LATENCY_BUCKETS).map(sum).collect()
    }

    /// The counters, by their names in the metrics.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let of =
            |class: Class| self.0.iter().map(|own| own.statements[class as usize].load(Relaxed)).sum::<u64>();
        let events =
            |event: Event| self.0.iter().map(|own| own.events[event as usize].load(Relaxed)).sum::<u64>();
        let all = [
            ("sql_statements", Class::ALL.into_iter().map(of).sum::<u64>()),
            ("sql_selects", of(Class::Select)),
            ("sql_writes", of(Class::Write)),
            ("sql_commits", events(Event::Commit)),
            ("sql_rollbacks", events(Event::Rollback)),
            ("sql_errors", events(Event::Error)),
        ];
        all.into_iter().map(|(name, count)| (name.to_owned(), count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_reaches_from_its_bound_to_the_next() {
        for bucket in 0..LATENCY_BUCKETS {
            let (low, high) = (latency_bound(bucket), latency_bound(bucket + 1));
            assert_eq!([bucket_of(low), bucket_of(high - 1)], [bucket; 2]);
            assert!(4 * high <= 5 * low, "a bucket is at most a quarter wide");
        }
        assert_eq!([bucket_of(0), bucket_of(u64::MAX)], [0, LATENCY_BUCKETS - 1]);
    }
}
