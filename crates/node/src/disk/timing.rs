//! Times the operations of a disk, also while they are still under way.
//!
//! An operation ages only while the node [looks](Timings::look) at it. So a process that was suspended does not blame
//! its disk for that time.

use std::sync::Arc;

use meridian_types::{Duration, Striped, Timestamp};
use parking_lot::Mutex;

use crate::{Counters, NodeClock};

/// The most that an operation ages from one look to the next. Looks are 100 ms apart.
const LOOK_GAP_MAX: Duration = Duration::from_millis(300);

/// A lookup that takes this long is waiting in the device's queue. Volumes on a network answer in a few milliseconds.
const QUEUED_READ: Duration = Duration::from_millis(20);

/// So many lookups at once also make a queue: further ones wait for one of the 64 readers, where nothing times them. A
/// single request takes at most half of the readers.
const QUEUED_READS: usize = 48;

/// A kind of work on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    /// A synced write of the log.
    LogWrite,
    /// A small buffered write of the data engine.
    Apply,
    /// A read of single rows.
    Read,
    Probe,
    /// A large write or an ingestion. It may take long on a good disk, and small applies queue behind it.
    LargeWrite,
    /// A compaction, a sorted file, or a sync of all that was buffered. These too may take long on a good disk.
    Background,
}

/// The engines that hold writes back for their compactions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Throttled {
    pub(crate) log: bool,
    pub(crate) data: bool,
}

struct UnderWay {
    id: u64,
    kind: Operation,
    /// When it began, or was looked at last.
    seen: Timestamp,
    age: Duration,
}

struct Stripe {
    clock: Arc<NodeClock>,
    counters: Arc<Counters>,
    /// The last id, and the operations.
    under_way: Mutex<(u64, Vec<UnderWay>)>,
}

/// Counts of looks.
#[derive(Default)]
struct Looks {
    all: u64,
    saturated: u64,
}

/// The operations under way.
pub(crate) struct Timings {
    stripes: Striped<Arc<Stripe>>,
    looks: Mutex<Looks>,
}

/// An operation, which ends when this is dropped.
#[must_use]
pub(crate) struct Timed {
    stripe: Arc<Stripe>,
    id: u64,
    kind: Operation,
    begun: Timestamp,
}

impl Timed {
    pub(crate) fn elapsed(&self) -> Duration {
        self.stripe.clock.mono().since(self.begun)
    }
}

impl Drop for Timed {
    fn drop(&mut self) {
        self.stripe.under_way.lock().1.retain(|operation| operation.id != self.id);
        let counters = &self.stripe.counters;
        let total = match self.kind {
            Operation::LogWrite => &counters.disk_log_nanoseconds,
            Operation::Apply => &counters.disk_apply_nanoseconds,
            Operation::Read => &counters.disk_read_nanoseconds,
            Operation::Probe => &counters.disk_probe_nanoseconds,
            Operation::LargeWrite | Operation::Background => &counters.disk_background_nanoseconds,
        };
        total.add(self.elapsed().as_nanos());
    }
}

impl Timings {
    pub(crate) fn new(clock: &Arc<NodeClock>, counters: &Arc<Counters>) -> Timings {
        let stripe =
            || Stripe { clock: clock.clone(), counters: counters.clone(), under_way: Mutex::default() };
        Timings { stripes: Striped::new(|| Arc::new(stripe())), looks: Mutex::default() }
    }

    pub(crate) fn begin(&self, kind: Operation) -> Timed {
        let stripe = self.stripes.own().clone();
        let begun = stripe.clock.mono();
        let mut under_way = stripe.under_way.lock();
        under_way.0 += 1;
        let id = under_way.0;
        under_way.1.push(UnderWay { id, kind, seen: begun, age: Duration::ZERO });
        drop(under_way);
        Timed { stripe, id, kind, begun }
    }

    /// Returns the age of the oldest operation that a good disk would finish at once. Time in an engine's queue does
    /// not count.
    pub(crate) fn look(&self, now: Timestamp, throttled: Throttled) -> Duration {
        let is_large = |operation: &UnderWay| operation.kind == Operation::LargeWrite;
        let has_large = self.stripes.iter().any(|stripe| stripe.under_way.lock().1.iter().any(is_large));
        let (mut oldest, mut is_saturated) = (Duration::ZERO, throttled.log || throttled.data);
        let mut reads = 0;
        for stripe in self.stripes.iter() {
            for operation in &mut stripe.under_way.lock().1 {
                let ages = match operation.kind {
                    Operation::LogWrite => !throttled.log,
                    Operation::Apply => !throttled.data && !has_large,
                    Operation::Read | Operation::Probe => true,
                    Operation::LargeWrite | Operation::Background => false,
                };
                if ages {
                    operation.age = operation.age + now.since(operation.seen).min(LOOK_GAP_MAX);
                }
                operation.seen = operation.seen.max(now);
                oldest = oldest.max(operation.age);
                is_saturated |= operation.kind == Operation::Read && operation.age >= QUEUED_READ;
                reads += usize::from(operation.kind == Operation::Read);
            }
        }
        let mut looks = self.looks.lock();
        looks.all += 1;
        looks.saturated += u64::from(is_saturated || reads >= QUEUED_READS);
        oldest
    }

    /// The share of the looks since the last call, in per cent, at which reads queued or an engine held writes back.
    /// Writes of the log are [judged by their size](crate::load::LogWaits): batching keeps one under way at any load.
    pub(crate) fn saturation(&self) -> u64 {
        let looks = std::mem::take(&mut *self.looks.lock());
        (100 * looks.saturated).checked_div(looks.all).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Timings, and a function that lets so many milliseconds pass, looks, and returns the age in milliseconds.
    fn timings() -> (Arc<Timings>, impl Fn(u64, Throttled) -> u64) {
        let time = Arc::new(AtomicU64::new(0));
        let clock = NodeClock::set_by_hand(time.clone(), Duration::ZERO);
        let timings = Arc::new(Timings::new(&clock, &Arc::default()));
        let after = {
            let timings = timings.clone();
            move |millis: u64, throttled| {
                time.fetch_add(millis * 1_000_000, Ordering::Relaxed);
                timings.look(clock.mono(), throttled).as_nanos() / 1_000_000
            }
        };
        (timings, after)
    }

    #[test]
    fn the_oldest_operation_counts_but_a_suspension_does_not() {
        let ((timings, after), free) = (timings(), Throttled::default());
        let write = timings.begin(Operation::LogWrite);
        assert_eq!(after(100, free), 100);
        let _read = timings.begin(Operation::Read);
        assert_eq!(after(100, free), 200);
        drop(write);
        assert_eq!(after(100, free), 200);
        assert_eq!(after(60_000, free), 500);
    }

    #[test]
    fn a_disk_is_saturated_while_reads_queue_or_writes_are_held_back() {
        let ((timings, after), free) = (timings(), Throttled::default());
        let _sync = timings.begin(Operation::LogWrite);
        let read = timings.begin(Operation::Read);
        after(5, free);
        assert_eq!(timings.saturation(), 0);
        after(100, free);
        drop(read);
        after(100, free);
        after(100, Throttled { data: true, log: false });
        after(100, free);
        assert_eq!([timings.saturation(), timings.saturation()], [50, 0]);
    }

    #[test]
    fn a_quick_disk_is_saturated_while_it_keeps_the_readers_busy() {
        for (readers, saturation) in [(32, 0), (64, 100)] {
            let (timings, after) = timings();
            let _reads: Vec<Timed> = (0..readers).map(|_| timings.begin(Operation::Read)).collect();
            after(5, Throttled::default());
            assert_eq!(timings.saturation(), saturation);
        }
    }

    #[test]
    fn an_apply_does_not_age_behind_an_ingestion_or_a_compaction() {
        let ((timings, after), free) = (timings(), Throttled::default());
        let _compaction = timings.begin(Operation::Background);
        let ingestion = timings.begin(Operation::LargeWrite);
        let _apply = timings.begin(Operation::Apply);
        assert_eq!(after(100, free), 0);
        drop(ingestion);
        assert_eq!(after(100, Throttled { data: true, log: false }), 0);
        assert_eq!(after(100, Throttled { data: false, log: true }), 100);
    }
}
