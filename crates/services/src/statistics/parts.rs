//! The parts of a statement's latency, and how they are distributed on this node.
//!
//! ```text
//!   parse  plan | read  locks  send | replication  commit wait
//!                                     [hidden wait]
//! ```
//! The parts in a row add up to what the session has spent on a statement. The hidden wait lies beside them: the part of the
//! commit wait that passed while the commit was replicated.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_plan::{PlannedStatement, StatementPlan, planned::CommandTag};
use meridian_types::Striped;

/// A part of a statement's latency.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// Its text was read. Statements whose plan is known skip this, and the next one.
    Parse,
    /// Its plan was made.
    Plan,
    /// It ran: reads, computes, and buffers what it writes.
    Read,
    /// It waited for rows that it locks: the way to their leaders, and others that had to end first.
    Locks,
    /// Its commit was replicated.
    Replication,
    /// The replicated commit waited for its timestamp to pass.
    CommitWait,
    /// The same while it was replicated: this took no time of its own.
    HiddenWait,
    /// Rows were sent that did not fit into the connection's buffer.
    Send,
}

impl Part {
    /// All of them, in their order.
    pub const ALL: [Part; 8] = [
        Part::Parse,
        Part::Plan,
        Part::Read,
        Part::Locks,
        Part::Replication,
        Part::CommitWait,
        Part::HiddenWait,
        Part::Send,
    ];

    /// Its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Part::Parse => "parse",
            Part::Plan => "plan",
            Part::Read => "read",
            Part::Locks => "locks",
            Part::Replication => "replication",
            Part::CommitWait => "commit_wait",
            Part::HiddenWait => "hidden_wait",
            Part::Send => "send",
        }
    }
}

/// Kinds of statements whose latencies are counted together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// `SELECT` and what else returns rows.
    Select,
    /// `INSERT`, `UPDATE`, `DELETE`, `MERGE`, `COPY`
    Write,
    /// `COMMIT` of a transaction block.
    Commit,
    /// Schema changes.
    Schema,
}

impl Class {
    /// All of them.
    pub(crate) const ALL: [Class; 4] = [Class::Select, Class::Write, Class::Commit, Class::Schema];

    /// Its name in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Class::Select => "select",
            Class::Write => "write",
            Class::Commit => "commit",
            Class::Schema => "schema",
        }
    }

    /// That of a statement.
    pub fn of(planned: &PlannedStatement) -> Self {
        match (&planned.plan, &planned.tag) {
            (StatementPlan::Ddl(_), _) => Class::Schema,
            (_, CommandTag::Select | CommandTag::Plain(_)) => Class::Select,
            _ => Class::Write,
        }
    }
}

/// The upper bound of the first bucket is 2^4 microseconds, that of each other one is twice the one before.
const FIRST_BITS: u32 = 4;

/// The last bound is 16.8 s.
const BOUNDS: usize = 21;

/// How often something took how long.
#[derive(Debug, Default)]
pub(crate) struct Histogram(Striped<Counts>);

#[derive(Debug, Default)]
struct Counts {
    /// The last one is for what is above all bounds.
    buckets: [AtomicU64; BOUNDS + 1],
    nanos: AtomicU64,
}

/// A histogram at one moment.
#[derive(Clone, PartialEq, Debug)]
pub struct Distribution {
    /// Upper bounds in seconds, each with how many were at or below it.
    pub buckets: Vec<(f64, u64)>,
    /// How many there were.
    pub count: u64,
    /// Their sum in seconds.
    pub seconds: f64,
}

impl Histogram {
    pub(crate) fn note(&self, time: Duration) {
        let micros = u64::try_from(time.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
        // The least k with micros <= 2^k.
        let bits = u64::BITS - micros.saturating_sub(1).leading_zeros();
        let bucket = (bits.saturating_sub(FIRST_BITS) as usize).min(BOUNDS);
        let own = self.0.own();
        own.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        own.nanos.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Distribution {
        let mut count = 0;
        let mut upto = |bucket: usize| {
            count += self.0.iter().map(|counts| counts.buckets[bucket].load(Ordering::Relaxed)).sum::<u64>();
            count
        };
        let bound = |i: usize| (1u64 << (i as u32 + FIRST_BITS)) as f64 / 1e6;
        let buckets = (0..BOUNDS).map(|i| (bound(i), upto(i))).collect();
        let count = upto(BOUNDS);
        let nanos: u64 = self.0.iter().map(|counts| counts.nanos.load(Ordering::Relaxed)).sum();
        Distribution { buckets, count, seconds: nanos as f64 / 1e9 }
    }
}

/// The histograms of a class of statements, by part.
#[derive(Debug, Default)]
pub(crate) struct Parts([Histogram; Part::ALL.len()]);

impl Parts {
    pub(crate) fn of(&self, part: Part) -> &Histogram {
        &self.0[part as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_fall_into_the_bucket_whose_bound_they_do_not_exceed() {
        let histogram = Histogram::default();
        let micros = [0, 16, 17, 32, 1_000_000, 60_000_000];
        micros.iter().for_each(|us| histogram.note(Duration::from_micros(*us)));
        let Distribution { buckets, count, seconds } = histogram.read();
        assert_eq!((count, seconds), (6, 61.000065));
        assert_eq!(buckets[..3], [(0.000016, 2), (0.000032, 4), (0.000064, 4)]);
        assert_eq!(buckets[BOUNDS - 1], (16.777216, 5));
        assert!(buckets.contains(&(1.048576, 5)));
    }

    #[test]
    fn parts_stand_at_their_number() {
        assert!(Part::ALL.iter().enumerate().all(|(i, part)| *part as usize == i));
        assert!(Class::ALL.iter().enumerate().all(|(i, class)| *class as usize == i));
    }
}
