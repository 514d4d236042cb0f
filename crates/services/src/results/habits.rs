//! The cache's record of all statements of one shape: their cost, their counts, and why they were not cached.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::RwLock;

use super::store::Eagerness;
use super::{COSTLY, Mode, SLOW};

macro_rules! reasons {
    ($($name:ident: $text:literal,)*) => {
        /// Why a result is not cached.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Reason {
            $($name,)*
        }

        const REASONS: &[(Reason, &str)] = &[$((Reason::$name, $text),)*];
    };
}

reasons! {
    Off: "the cache is off",
    Point: "it reads one row by key",
    Locks: "it locks, writes or calls a volatile function",
    Transaction: "its transaction may write",
    Past: "it reads the past",
    OwnCatalog: "the session has temporary tables or an older schema",
    Upgrade: "an upgrade of the cluster is not finished",
    Portal: "its rows are fetched in parts",
    NoTable: "it reads no stored table",
    Replan: "it was prepared under other settings",
    Parameters: "its text or parameters are too long, or are anonymous rows",
    Clock: "it reads the clock",
    Random: "it draws random numbers",
    Session: "it uses sequences or other state of the session",
    VirtualTable: "it reads a system table",
    Notice: "it raises a notice",
    Large: "its result is above 1 MB",
    NoRoom: "memory is short",
    Cheap: "it takes less than 1 ms",
    New: "it has not come twice yet",
    Changing: "its rows change before a result is used",
    OlderSnapshot: "its snapshot is older than the cached result",
}

impl Reason {
    pub fn text(self) -> &'static str {
        REASONS[self as usize].1
    }
}

/// How a statement that looked in the cache got its rows, in the order of the columns of `meridian.statements`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Hit,
    Miss,
    /// From another session's execution, for which it waited.
    Shared,
}

#[derive(Debug, Default)]
pub struct Habits {
    counts: [AtomicU64; 3],
    /// The last execution's [`Reason`] plus one; zero for none.
    reason: AtomicU8,
    /// A fading maximum of the executions' times, in microseconds; zero before the first.
    cost: AtomicU64,
    /// The settings that executions have read, whose values join the key. The list only grows.
    pub settings: RwLock<Vec<String>>,
}

impl Habits {
    /// Decides whether a statement looks in the cache.
    pub fn eagerness(&self, mode: Mode, is_point: bool) -> Result<Eagerness, Reason> {
        match self.cost() {
            _ if mode == Mode::On => Ok(Eagerness::Always),
            cost if SLOW.is_reached_by(cost) || (cost.is_zero() && !is_point) => Ok(Eagerness::Shares),
            cost if COSTLY.is_reached_by(cost) => Ok(Eagerness::Repeated),
            _ => Err(Reason::Cheap),
        }
    }

    fn cost(&self) -> Duration {
        Duration::from_micros(self.cost.load(Relaxed))
    }

    /// Records an execution's time. Statements that stay cheap write nothing that other cores would have to fetch.
    pub fn note_cost(&self, took: Duration) {
        let known = self.cost();
        if known.is_zero() || took.max(known) >= COSTLY.get() {
            self.cost.store(took.max(known * 3 / 4).as_micros().max(1) as u64, Relaxed);
        }
    }

    pub(super) fn count(&self, outcome: Outcome) {
        self.counts[outcome as usize].fetch_add(1, Relaxed);
        if outcome != Outcome::Miss {
            self.set_reason(None);
            // Cheap executions with other parameters must not hide an entry that is in use.
            if self.cost() < 4 * COSTLY.get() {
                self.note_cost(4 * COSTLY.get());
            }
        }
    }

    pub fn reason(&self) -> Option<Reason> {
        self.reason.load(Relaxed).checked_sub(1).map(|code| REASONS[usize::from(code)].0)
    }

    pub fn set_reason(&self, reason: Option<Reason>) {
        let code = reason.map_or(0, |reason| reason as u8 + 1);
        if self.reason.load(Relaxed) != code {
            self.reason.store(code, Relaxed);
        }
    }

    pub(crate) fn reset_counts(&self) {
        self.counts.iter().for_each(|count| count.store(0, Relaxed));
    }

    /// `hits`, `misses` and `shared`, and `not_cached_because`.
    pub(crate) fn counted(&self) -> (Vec<u64>, Option<&'static str>) {
        (self.counts.iter().map(|count| count.load(Relaxed)).collect(), self.reason().map(Reason::text))
    }

    /// Adds counts from before the node's start.
    pub(crate) fn add_counts(&self, counts: &[u64]) {
        self.counts.iter().zip(counts).for_each(|(count, more)| _ = count.fetch_add(*more, Relaxed));
    }
}
