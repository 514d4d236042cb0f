//! The node's own oscillator.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use meridian_kernel::{Counter, DisruptionMarker};
use parking_lot::Mutex;
use tokio::time::Instant as RuntimeInstant;

use meridian_truetime::{Continuity, Counters, Mono, Skip};
use meridian_types::Duration;

/// What it counts from: any positive origin, so that a negative offset does not reach below zero.
const ORIGIN_NS: u64 = 3_600_000_000_000;

/// Readings that must tell of a break before it is believed: a thread may be interrupted in the middle of one.
const CONFIRMATIONS: usize = 20;

/// What counts.
#[derive(Debug)]
enum Source {
    Machine(Machine),
    Runtime(RuntimeInstant),
    Hand(Arc<AtomicU64>),
}

/// The machine's counters.
///
/// Readers take no lock. The three atomics are a [`Continuity`]; a break is mended under the lock, where `added` changes
/// before the others, so that a reader that sees no break has the `added` that belongs to what it saw.
#[derive(Debug)]
struct Machine {
    crystal: Counter,
    marker: Option<&'static DisruptionMarker>,
    added: AtomicU64,
    suspended: AtomicU64,
    disruptions: AtomicU64,
    /// The last break, until the clock has heard of it.
    continuity: Mutex<(Continuity, Option<Skip>)>,
}

/// The hypervisor's marker, opened once for the process.
static MARKER: LazyLock<Option<DisruptionMarker>> = LazyLock::new(|| {
    let opened = DisruptionMarker::open().inspect_err(|error| match error.kind() {
        ErrorKind::NotFound => tracing::info!("there is no /dev/vmclock0: live migrations are not detected"),
        _ => tracing::warn!(%error, "/dev/vmclock0 can't be read: live migrations are not detected"),
    });
    opened.ok()
});

/// True if the clock notices a live migration or a restored snapshot of this machine.
pub fn detects_migrations() -> bool {
    MARKER.is_some()
}

impl Machine {
    fn new(crystal: Counter) -> Self {
        let marker = MARKER.as_ref();
        let counters = read(crystal, marker);
        let continuity = Continuity::new(&counters, Duration::ZERO);
        Machine {
            crystal,
            marker,
            added: AtomicU64::new(continuity.added),
            suspended: AtomicU64::new(continuity.suspended),
            disruptions: AtomicU64::new(continuity.disruptions),
            continuity: Mutex::new((continuity, None)),
        }
    }

    fn counters(&self) -> Counters {
        read(self.crystal, self.marker)
    }

    #[inline]
    fn now_ns(&self) -> u64 {
        loop {
            let added = self.added.load(Ordering::Acquire);
            let counters = self.counters();
            let mut continuity = Continuity::new(&counters, Duration::from_nanos(added));
            continuity.suspended = self.suspended.load(Ordering::Acquire);
            continuity.disruptions = self.disruptions.load(Ordering::Acquire);
            if continuity.is_broken(&counters) {
                self.mend();
            } else if self.added.load(Ordering::Acquire) == added {
                return continuity.mono(&counters).as_nanos();
            }
        }
    }

    #[cold]
    fn mend(&self) {
        let mut state = self.continuity.lock();
        let (continuity, skip) = &mut *state;
        let mut counters = self.counters();
        for _ in 0..CONFIRMATIONS {
            if !continuity.is_broken(&counters) {
                return;
            }
            let again = self.counters();
            // The least reading is the one that was interrupted least.
            counters = Counters { suspended: again.suspended.min(counters.suspended), ..again };
        }
        *skip = Some(continuity.mend(&counters));
        self.added.store(continuity.added, Ordering::Release);
        self.suspended.store(continuity.suspended, Ordering::Release);
        self.disruptions.store(continuity.disruptions, Ordering::Release);
        drop(state);
        tracing::warn!(
            "the machine was suspended, moved or restored: the time is unknown until it has been asked for"
        );
    }
}

/// Watches for breaks, for those who have no use for the count.
#[derive(Debug)]
pub(crate) struct Breaks(Machine);

impl Breaks {
    pub(crate) fn new() -> Self {
        Breaks(Machine::new(Counter::Raw))
    }

    /// True when there was one since the last call.
    pub(crate) fn take(&self) -> bool {
        self.0.now_ns();
        self.0.continuity.lock().1.take().is_some()
    }
}

/// The crystal comes first: a suspension between the readings is noticed then.
#[inline]
fn read(crystal: Counter, marker: Option<&DisruptionMarker>) -> Counters {
    let counted = crystal.read();
    let awake = Counter::Monotonic.read();
    let suspended = Counter::Boot.read().saturating_sub(awake);
    Counters { counted, suspended, disruptions: marker.map_or(0, DisruptionMarker::read) }
}

/// The machine's crystal, with the offset and the drift that a test or a demonstration injects.
#[derive(Debug)]
pub struct Oscillator {
    source: Source,
    /// What the source showed at the start.
    start_ns: u64,
    origin_ns: u64,
    drift_ppm: i64,
}

impl Oscillator {
    /// The crystal, which no daemon bends.
    pub fn os() -> Self {
        Self::counting(Source::Machine(Machine::new(Counter::Raw)), 0, 0)
    }

    /// A clock that is off by `offset_ns` and runs fast by `drift_ppm` against the machine's time of day, and is slewed
    /// together with it: for masters whose reference is the time of day of this same machine, right or wrong.
    ///
    /// # Panics
    /// When the drift is a tenth or more: that is no clock.
    pub fn beside_time_of_day(offset_ns: i64, drift_ppm: i64) -> Self {
        Self::counting(Source::Machine(Machine::new(Counter::Monotonic)), offset_ns, drift_ppm)
    }

    /// As [`Oscillator::beside_time_of_day`], counting the time of the tokio runtime that it is made in, which may be
    /// virtual. Only there can it be read.
    ///
    /// # Panics
    /// Also outside of a runtime.
    pub fn of_runtime(offset_ns: i64, drift_ppm: i64) -> Self {
        Self::counting(Source::Runtime(RuntimeInstant::now()), offset_ns, drift_ppm)
    }

    /// One that counts the nanoseconds which its owner adds to `time`.
    pub(crate) fn set_by_hand(time: Arc<AtomicU64>) -> Self {
        Self::counting(Source::Hand(time), 0, 0)
    }

    fn counting(source: Source, offset_ns: i64, drift_ppm: i64) -> Self {
        assert!(drift_ppm.unsigned_abs() < 100_000, "a drift of {drift_ppm} ppm is no clock");
        let mut oscillator = Oscillator {
            source,
            start_ns: 0,
            origin_ns: ORIGIN_NS.saturating_add_signed(offset_ns),
            drift_ppm,
        };
        oscillator.start_ns = oscillator.source_ns();
        oscillator
    }

    #[inline]
    fn source_ns(&self) -> u64 {
        match &self.source {
            Source::Machine(machine) => machine.now_ns(),
            Source::Hand(time) => time.load(Ordering::Relaxed),
            Source::Runtime(start) => u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX),
        }
    }

    /// Reads it.
    #[inline]
    pub fn now(&self) -> Mono {
        let elapsed = self.source_ns().saturating_sub(self.start_ns);
        let drifted = if self.drift_ppm == 0 {
            elapsed
        } else {
            let by = i128::from(elapsed) * i128::from(self.drift_ppm) / 1_000_000;
            elapsed.saturating_add_signed(i64::try_from(by).unwrap_or(i64::MAX))
        };
        Mono::from_nanos(self.origin_ns.saturating_add(drifted))
    }

    /// The last break that this was not asked for yet, in terms of [`Oscillator::now`].
    pub(crate) fn take_skip(&self) -> Option<Skip> {
        let Source::Machine(machine) = &self.source else { return None };
        let skip = machine.continuity.lock().1.take()?;
        Some(Skip { from: Mono::from_nanos(skip.from.as_nanos() - self.start_ns + self.origin_ns) })
    }
}
