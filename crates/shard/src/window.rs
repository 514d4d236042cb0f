//! Admits reads at a busy leader without the replica's lock (docs/decisions/0098).
//!
//! ```text
//!   holder of the lock   shut: sequence odd, take the readers' promises   ...steps...   open: publish, sequence even
//!   reader               read the sequence, judge by what is published, note its promise, read the sequence again
//! ```
//! A reader that finds the same even sequence twice has judged a state that no thread was changing, and the next holder
//! finds its promise. So it acts as if it had held the lock in between. Any other reader takes the lock.
//!
//! Invariant (I-7, I-8): a window admits a read only if `reads.rs` would, and at the same timestamp.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

use meridian_tuning::{shortcut, tunable};
use meridian_types::{Ballot, Key, ReadMostly, Slot, Span, Striped, Timestamp};

use crate::planted::Planted;
use crate::reads::ops_inside;
use crate::replica::Replica;
use crate::{Now, ReadMode, ReadOp};

/// The filter has one bit for each key that is being written. At most an eighth of them is set.
const FILTER_WORDS: usize = 32;

tunable! {
    const KEYS_MAX: usize = FILTER_WORDS * 8, small = 2;
}

shortcut! {
    const READ_WITHOUT_LOCK;
}

/// The promises of one core's readers, in nanoseconds.
#[derive(Debug, Default)]
struct Promises {
    read_at: AtomicU64,
    floor: AtomicU64,
    reads: AtomicU64,
}

/// The part of a leader's state that decides on reads.
#[derive(Debug)]
pub struct Window {
    sequence: AtomicU64,
    lease_end: AtomicU64,
    /// The timestamp of a strong read.
    shown: AtomicU64,
    /// Older reads lie below the horizon, or need the marks of loads.
    oldest: AtomicU64,
    has_writes: AtomicBool,
    filter: [AtomicU64; FILTER_WORDS],
    span: ReadMostly<Span>,
    promises: Striped<Promises>,
}

/// Remembers, under the replica's lock, which state of the log a [`Window`]'s filter and span show.
#[derive(Debug, Default)]
pub struct Published {
    log: Option<(Ballot, [Slot; 3])>,
    fits: bool,
}

/// The word and the bit of a key in the filter. Keys that share them only cost a reader the lock.
fn bit_of(key: &Key) -> (usize, u64) {
    let mix = |hash: u64, byte: &u8| hash.rotate_left(8) ^ u64::from(*byte);
    let hash = key.as_bytes().iter().rev().take(64).rfold(0, mix).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 53;
    ((hash / 64) as usize % FILTER_WORDS, 1 << (hash % 64))
}

fn time(nanos: &AtomicU64) -> Timestamp {
    Timestamp::from_nanos(nanos.load(Acquire))
}

impl Default for Window {
    /// A window that is shut.
    fn default() -> Self {
        Window {
            sequence: AtomicU64::new(1),
            lease_end: AtomicU64::new(0),
            shown: AtomicU64::new(0),
            oldest: AtomicU64::new(0),
            has_writes: AtomicBool::new(false),
            filter: Default::default(),
            span: ReadMostly::new(Span::ALL),
            promises: Striped::default(),
        }
    }
}

impl Window {
    /// The timestamp at which `ops` may be read now, without marks; `None` if the replica has to decide.
    pub fn admit(&self, mode: &ReadMode, ops: &[ReadOp], clock: impl FnOnce() -> Now) -> Option<Timestamp> {
        let sequence = Some(self.sequence.load(SeqCst)).filter(|sequence| sequence.is_multiple_of(2))?;
        let tt = clock().tt.filter(|tt| tt.before(time(&self.lease_end)))?;
        let own = self.promises.own();
        let (at, promise, promised) = match *mode {
            ReadMode::Strong => (time(&self.shown), &own.read_at, tt.latest()),
            ReadMode::At(at) if at <= tt.latest() => (at, &own.floor, at),
            _ => return None,
        };
        let is_free = |op: &ReadOp| match op {
            ReadOp::Get(key) => {
                let (word, bit) = bit_of(key);
                self.filter[word].load(Acquire) & bit == 0
            }
            ReadOp::Scan { .. } => !self.has_writes.load(Acquire),
            _ => false,
        };
        if at < time(&self.oldest)
            || !ops.iter().all(is_free)
            || !ops_inside(ops, &self.span.read())
            || !READ_WITHOUT_LOCK.is_allowed()
        {
            return None;
        }
        promise.fetch_max(promised.as_nanos(), SeqCst);
        (self.sequence.load(SeqCst) == sequence).then_some(at)
    }

    /// Counts an admitted read, and returns this core's count.
    pub fn count(&self) -> u64 {
        self.promises.own().reads.fetch_add(1, Relaxed) + 1
    }

    /// Keeps further readers out, and binds the replica to the promises of earlier ones. To be called first after each
    /// locking of the replica.
    pub fn shut(&self, replica: &mut Replica) {
        if !self.sequence.load(Relaxed).is_multiple_of(2) {
            return;
        }
        self.sequence.fetch_add(1, SeqCst);
        if replica.config.has(Planted::WindowForgetsReads) {
            return;
        }
        let leader = replica.leader_mut();
        for promises in self.promises.iter() {
            leader.read_at = leader.read_at.max(Timestamp::from_nanos(promises.read_at.load(SeqCst)));
            leader.floor = leader.floor.max(Timestamp::from_nanos(promises.floor.load(SeqCst)));
        }
    }

    /// Lets readers in, if the replica is a leader in its ordinary state. To be called last before the unlocking.
    pub fn open(&self, replica: &Replica, published: &mut Published) {
        let (Some(leader), Some(lease_end)) = (&replica.leader, replica.lease_end(replica.last_now)) else {
            return;
        };
        let state = &replica.state;
        let is_changing = leader.is_draining() || leader.frozen.is_some() || state.seal.is_some();
        let hides = replica.is_hiding() || replica.hides_anything();
        if !leader.serving || replica.failed || replica.is_distrusted || is_changing || hides {
            return;
        }
        let log = Some((leader.ballot, [leader.last_slot, state.emitted, state.confirmed]));
        if published.log != log {
            *published = Published { log, fits: self.publish_writes(replica) };
            if *self.span.read() != state.descriptor.span {
                *self.span.write() = state.descriptor.span.clone();
            }
        }
        if published.fits {
            self.lease_end.store(lease_end.as_nanos(), Release);
            self.shown.store(state.shown.max(state.gc_horizon).as_nanos(), Release);
            self.oldest.store(state.gc_horizon.max(state.marks.greatest_shown).as_nanos(), Release);
            let before = self.sequence.fetch_add(1, SeqCst);
            assert!(!before.is_multiple_of(2), "a window was open while its replica was locked");
        }
    }

    /// Fills the filter with the keys that are in flight or prepared. False if it cannot describe them.
    fn publish_writes(&self, replica: &Replica) -> bool {
        let (state, flights) =
            (&replica.state, replica.leader.iter().flat_map(|leader| leader.in_flight.values()));
        let count =
            state.prepared_keys.len() + flights.clone().map(|flight| flight.writes.len()).sum::<usize>();
        if KEYS_MAX.is_exceeded_by(count)
            || !state.prepared_spans.is_empty()
            || flights.clone().any(|flight| !flight.spans.is_empty())
        {
            return false;
        }
        let mut filter = [0; FILTER_WORDS];
        let in_flight = flights.flat_map(|flight| &flight.writes).map(|write| &write.key);
        for (word, bit) in in_flight.chain(state.prepared_keys.keys()).map(bit_of) {
            filter[word] |= bit;
        }
        self.filter.iter().zip(filter).for_each(|(word, bits)| word.store(bits, Release));
        self.has_writes.store(count > 0, Release);
        true
    }
}
