//! Records what a computation reads of a snapshot, so that its result outlives other changes (docs/decisions/0184).
//!
//! Invariant: each reader of a snapshot's private fields notes a [`Topic`], and each change of its answer stamps that
//! topic. A lookup that finds nothing counts too, since a new name may hide another.

use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::CatalogSnapshot;
use super::groups::Group;
use crate::stamps::Stamp;

/// Topics share so many stamps, which bounds their memory. A collision only makes a statement plan again.
const SLOTS: u64 = 1 << 18;

thread_local! {
    static IS_RECORDING: Cell<bool> = const { Cell::new(false) };
    static RECORDED: RefCell<CatalogReads> = RefCell::default();
    static VISITS: Cell<u64> = const { Cell::new(0) };
}

/// A question to the catalog.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Topic<'a> {
    /// A descriptor with its statistics, or another entry of the directory.
    Entry(u32),
    /// A name in a schema or a database. The parent of databases is 0.
    Name(u32, &'a str),
    /// The descriptors that refer to this one.
    Users(u32),
    Members(Group),
    RegionalDatabases,
    Publications,
    OperatorsAndCasts,
    EventTriggers,
    Scaffolds,
    /// The roles or the gates. Their changes give the snapshot a new origin, which stamps all topics.
    Origin,
    Everything,
}

impl Topic<'_> {
    pub(super) fn slot(self) -> u32 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        (hasher.finish() % SLOTS) as u32
    }
}

/// The parts of a catalog that a result depends on.
#[derive(Debug, Default)]
pub struct CatalogReads {
    slots: Vec<u32>,
    /// The greatest stamp of those slots. Another snapshot with the same one descends from the same change, and any
    /// later change on the way to either snapshot would have left a greater stamp.
    newest: Stamp,
    /// The reads of derived values, which may be many and are therefore shared.
    derived: Vec<Arc<CatalogReads>>,
}

/// Resumes the enclosing recording, also after a panic.
struct Enclosing(bool, CatalogReads);

impl Drop for Enclosing {
    fn drop(&mut self) {
        IS_RECORDING.set(self.0);
        RECORDED.set(std::mem::take(&mut self.1));
    }
}

impl CatalogReads {
    /// Runs `work`, which must read one catalog only. An enclosing recording does not get these reads.
    pub fn record<T>(work: impl FnOnce() -> T) -> (T, CatalogReads) {
        let _enclosing = Enclosing(IS_RECORDING.replace(true), RECORDED.take());
        let (result, mut reads) = (work(), RECORDED.take());
        reads.slots.sort_unstable();
        reads.slots.dedup();
        reads.slots.shrink_to_fit();
        reads.derived.sort_unstable_by_key(Arc::as_ptr);
        reads.derived.dedup_by(|one, other| Arc::ptr_eq(one, other));
        (result, reads)
    }

    /// Adds these reads to the running recording, which uses their result.
    pub(crate) fn repeat(self: &Arc<Self>) {
        if IS_RECORDING.get() {
            RECORDED.with_borrow_mut(|reads| reads.derived.push(self.clone()));
        }
    }

    /// `true` if a committed catalog gives the same answers, but for statistics that are much the same.
    pub fn hold_in(&self, catalog: &CatalogSnapshot) -> bool {
        self.slots.iter().map(|slot| catalog.stamp_of(*slot)).max().unwrap_or_default() == self.newest
            && self.derived.iter().all(|reads| reads.hold_in(catalog))
    }

    /// Counts the descriptors, roles and directory entries that this thread has visited. Tests bound costs by it.
    pub fn visits() -> u64 {
        VISITS.get()
    }
}

#[inline]
pub(crate) fn count_visit() {
    VISITS.set(VISITS.get() + 1);
}

impl CatalogSnapshot {
    #[inline]
    pub(crate) fn note(&self, topic: Topic<'_>) {
        count_visit();
        if IS_RECORDING.get() {
            self.record(topic);
        }
    }

    fn record(&self, topic: Topic<'_>) {
        let slot = topic.slot();
        RECORDED.with_borrow_mut(|reads| {
            reads.slots.push(slot);
            reads.newest = reads.newest.max(self.stamp_of(slot));
        });
    }

    /// Notes a walk over all descriptors of a kind.
    pub(super) fn listed<I: Iterator>(&self, all: I) -> impl Iterator<Item = I::Item> + use<I> {
        self.note(Topic::Everything);
        all.inspect(|_| count_visit())
    }

    fn stamp_of(&self, slot: u32) -> Stamp {
        self.topics.get(slot).max(self.origin)
    }
}
