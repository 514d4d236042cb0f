//! A node's cached results, and the leases on those that are being computed.
//!
//! Each stripe has a young and an old half. A key that is used moves to the young one. To make room, the stripes take
//! turns in dropping their old half, so all share one budget and a large result fits into any of them.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use meridian_catalog::CatalogSnapshot;
use meridian_exec::{Holding, NodeMemory};
use meridian_kv_api::EarlierRead;
use meridian_types::{Span, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Reason;
use super::habits::{Habits, Outcome};
use super::renewal::{Demand, Renewals};
use crate::cluster_settings::ClusterSettings;

const STRIPES: usize = 64;

/// The memory of a key or an entry beside its bytes, and of a span beside its keys.
const OVERHEAD: usize = 256;
const SPAN_OVERHEAD: usize = 128;

/// A key whose results go unused is left alone for a time that doubles from this, up to about a minute.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const DOUBLINGS_MAX: u32 = 9;

/// A result, which holds at all timestamps from `from` through `through`.
#[derive(Debug)]
pub struct Entry {
    /// The messages of its rows.
    pub rows: Box<[u8]>,
    pub count: u64,
    pub(super) spans: Arc<[Span]>,
    /// Compared by address, because a version's number can come again after a recovery.
    pub(super) catalog: Weak<CatalogSnapshot>,
    pub(super) epoch: u64,
    pub from: Timestamp,
    pub(super) through: AtomicU64,
    pub(super) is_used: AtomicBool,
    pub(super) demand: Demand,
}

impl Entry {
    pub fn through(&self) -> Timestamp {
        Timestamp::from_nanos(self.through.load(Relaxed))
    }

    pub(super) fn read(&self) -> EarlierRead {
        EarlierRead { spans: self.spans.clone(), since: self.through() }
    }

    /// Records that [`Entry::read`] was found unchanged at `at`.
    pub(super) fn extend(&self, at: Timestamp) {
        self.through.fetch_max(at.as_nanos(), Relaxed);
    }

    fn bytes(&self) -> usize {
        let end = |span: &Span| span.end.as_ref().map_or(0, |end| end.as_bytes().len());
        let spans = self.spans.iter().map(|span| SPAN_OVERHEAD + span.start.as_bytes().len() + end(span));
        OVERHEAD + self.rows.len() + spans.sum::<usize>()
    }
}

/// A key that has come before.
#[derive(Debug, Default)]
struct Slot {
    entry: Option<Arc<Entry>>,
    /// The executions in a row that were of no use to others.
    wasted: u32,
    pause: Option<(Instant, Reason)>,
}

impl Slot {
    fn bytes(&self) -> usize {
        self.entry.as_deref().map_or(0, Entry::bytes)
    }

    fn waste(&mut self, reason: Reason) {
        // One write may have come by chance.
        if self.wasted > 0 || reason != Reason::Changing {
            self.pause =
                Some((Instant::now() + PAUSE_MIN * (1u32 << self.wasted.min(DOUBLINGS_MAX)), reason));
        }
        self.wasted = self.wasted.saturating_add(1);
    }
}

#[derive(Debug, Default)]
struct Stripe {
    young: HashMap<Box<[u8]>, Slot>,
    old: HashMap<Box<[u8]>, Slot>,
    flights: HashMap<Box<[u8]>, Arc<Flight>>,
}

/// An execution that others wait for.
#[derive(Debug)]
pub struct Flight {
    /// Has no permits, and is closed at the end.
    running: Semaphore,
    entry: OnceLock<Arc<Entry>>,
}

impl Flight {
    /// `None` if the execution failed, or its result is not for others.
    pub async fn result(&self) -> Option<Arc<Entry>> {
        let _closed = self.running.acquire().await;
        self.entry.get().cloned()
    }
}

/// When a statement takes a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Eagerness {
    /// If its key has come before and does not pause. Such a result is kept.
    Repeated,
    /// Always, but otherwise the result is kept only if others have waited for it.
    Shares,
    /// Always, and the result is kept.
    Always,
}

pub enum Claim {
    Entry(Arc<Entry>),
    Wait(Arc<Flight>),
    Lease(Lease),
    Alone(Reason),
}

/// The duty to compute a result for all who want it. Dropping it lets them go.
pub struct Lease {
    pub(super) cache: Arc<ResultCache>,
    key: Box<[u8]>,
    flight: Arc<Flight>,
    /// A reason against keeping the result, unless others wait.
    doubt: Option<Reason>,
}

impl Lease {
    /// Hands the result to those who wait, and keeps it if that is likely to pay.
    pub(super) fn fulfil(self, entry: Entry, is_costly: bool) -> Result<(), Reason> {
        let entry = self.flight.entry.get_or_init(|| Arc::new(entry)).clone();
        // The lease and the stripe hold the other two references.
        let is_awaited = Arc::strong_count(&self.flight) > 2;
        match if is_costly { self.doubt } else { Some(Reason::Cheap) } {
            Some(reason) if !is_awaited => Err(reason),
            _ if entry.bytes() > self.cache.room() / 4 => Err(Reason::NoRoom),
            _ => {
                self.cache.change(&self.key, |slot| slot.entry = Some(entry));
                self.cache.kept.fetch_add(1, Relaxed);
                Ok(())
            }
        }
    }

    /// Has all readers of the key compute for themselves for a while.
    pub(super) fn give_up(self, reason: Reason) {
        self.cache.change(&self.key, |slot| slot.waste(reason));
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.cache.stripe(&self.key).lock().flights.remove(&self.key);
        self.flight.running.close();
    }
}

pub struct ResultCache {
    stripes: [Mutex<Stripe>; STRIPES],
    /// Counts the turns of the stripes in dropping their old halves.
    hand: AtomicUsize,
    bytes: AtomicUsize,
    holding: Holding,
    pub(super) memory: Arc<NodeMemory>,
    settings: Arc<ClusterSettings>,
    counts: [AtomicU64; 3],
    kept: AtomicU64,
    pub(super) renewals: Renewals,
    #[cfg(any(test, feature = "planted-bugs"))]
    pub planted: OnceLock<super::planted::Bug>,
}

impl ResultCache {
    pub(crate) fn new(memory: &Arc<NodeMemory>, settings: &Arc<ClusterSettings>) -> Arc<Self> {
        Arc::new(ResultCache {
            stripes: std::array::from_fn(|_| Mutex::default()),
            hand: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            holding: memory.holding(),
            memory: memory.clone(),
            settings: settings.clone(),
            counts: Default::default(),
            kept: AtomicU64::new(0),
            renewals: Renewals::default(),
            #[cfg(any(test, feature = "planted-bugs"))]
            planted: OnceLock::new(),
        })
    }

    fn stripe(&self, key: &[u8]) -> &Mutex<Stripe> {
        let mut hash = DefaultHasher::new();
        hash.write(key);
        &self.stripes[hash.finish() as usize % STRIPES]
    }

    /// The key's slot in the young half, and whether it is new.
    fn slot<'s>(&self, stripe: &'s mut Stripe, key: &[u8]) -> (&'s mut Slot, bool) {
        let mut is_new = false;
        let slot = stripe.young.entry(key.into()).or_insert_with(|| {
            stripe.old.remove(key).unwrap_or_else(|| {
                is_new = true;
                self.bytes.fetch_add(OVERHEAD + key.len(), Relaxed);
                Slot::default()
            })
        });
        (slot, is_new)
    }

    fn change(&self, key: &[u8], change: impl FnOnce(&mut Slot)) {
        let mut stripe = self.stripe(key).lock();
        let (slot, _) = self.slot(&mut stripe, key);
        let before = slot.bytes();
        change(slot);
        self.bytes.fetch_add(slot.bytes().wrapping_sub(before), Relaxed);
        drop(stripe);
        self.shrink();
    }

    /// The entry of a key, without counting as a use.
    pub fn peek(&self, key: &[u8]) -> Option<Arc<Entry>> {
        let stripe = self.stripe(key).lock();
        stripe.young.get(key).or_else(|| stripe.old.get(key))?.entry.clone()
    }

    /// Finds the result of a key, or else decides who computes it.
    pub fn claim(self: &Arc<Self>, key: &[u8], eagerness: Eagerness) -> Claim {
        let mut stripe = self.stripe(key).lock();
        let (slot, is_new) = self.slot(&mut stripe, key);
        if let Some(entry) = &slot.entry {
            return Claim::Entry(entry.clone());
        }
        let pause = slot.pause.filter(|(until, _)| Instant::now() < *until).map(|(_, reason)| reason);
        if let Some(flight) = stripe.flights.get(key) {
            return Claim::Wait(flight.clone());
        }
        let is_unfit = pause.is_some_and(|reason| reason != Reason::Changing);
        let claim = match pause.or(is_new.then_some(Reason::New)) {
            Some(reason) if is_unfit || eagerness == Eagerness::Repeated => Claim::Alone(reason),
            doubt => {
                let flight = Arc::new(Flight { running: Semaphore::new(0), entry: OnceLock::new() });
                stripe.flights.insert(key.into(), flight.clone());
                let doubt = doubt.filter(|_| eagerness != Eagerness::Always);
                Claim::Lease(Lease { cache: self.clone(), key: key.into(), flight, doubt })
            }
        };
        drop(stripe);
        if is_new {
            self.shrink();
        }
        claim
    }

    /// Removes an entry whose rows have changed, unless another has replaced it.
    pub fn discard(&self, key: &[u8], entry: &Arc<Entry>) {
        self.change(key, |slot| match slot.entry.take_if(|known| Arc::ptr_eq(known, entry)) {
            Some(entry) if entry.is_used.load(Relaxed) => *slot = Slot::default(),
            Some(_) => slot.waste(Reason::Changing),
            None => {}
        });
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    fn room(&self) -> usize {
        self.memory.room_for_cache(self.settings.results_percent(), self.bytes())
    }

    /// Drops the old half of the next stripe.
    pub(super) fn age(&self) {
        let mut stripe = self.stripes[self.hand.fetch_add(1, Relaxed) % STRIPES].lock();
        let young = std::mem::take(&mut stripe.young);
        let dropped = std::mem::replace(&mut stripe.old, young);
        drop(stripe);
        self.bytes
            .fetch_sub(dropped.iter().map(|(key, slot)| OVERHEAD + key.len() + slot.bytes()).sum(), Relaxed);
    }

    /// Brings the cache within its budget, and the node's account up to date.
    pub(super) fn shrink(&self) {
        let room = self.room();
        // Two rounds empty it.
        for _ in (0..2 * STRIPES).take_while(|_| self.bytes() > room) {
            self.age();
        }
        self.holding.set(self.bytes());
    }

    pub fn count(&self, habits: &Habits, outcome: Outcome) {
        habits.count(outcome);
        self.counts[outcome as usize].fetch_add(1, Relaxed);
    }

    /// The counts since the node started, by name.
    pub(crate) fn counters(&self) -> impl Iterator<Item = (String, u64)> {
        let counts =
            self.counts.iter().chain([&self.kept, &self.renewals.count]).map(|count| count.load(Relaxed));
        ["hits", "misses", "shared", "kept", "renewals"]
            .map(|name| format!("result_cache_{name}"))
            .into_iter()
            .zip(counts)
    }
}
