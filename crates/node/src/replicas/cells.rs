//! The lists of a node's replicas, and of the spans that are about to get or lose one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_types::{GroupId, QuickMap, ReadMostly, Span};
use parking_lot::Mutex;

use crate::housekeeping::REPLICAS_A_LOOK;
use crate::replicas::cell::Cell;

/// Invariant: a list is locked after a cell, never before it.
#[derive(Default)]
pub(crate) struct Cells {
    by_group: ReadMostly<QuickMap<GroupId, Arc<Cell>>>,
    leading: Mutex<BTreeMap<GroupId, Arc<Cell>>>,
    /// The groups that this node leads and that do not rest.
    awake_leaders: Mutex<BTreeSet<GroupId>>,
    /// The leaders that had a load worth watching at the last look.
    warm_leaders: Mutex<BTreeSet<GroupId>>,
    /// Spans of removed replicas whose data is not erased yet.
    erasing: Mutex<BTreeMap<GroupId, Span>>,
    /// Spans that were split off, until their new replicas are listed. An entry is added under the parent's lock, so
    /// the span never appears to be free.
    coming: Mutex<BTreeMap<GroupId, Span>>,
}

impl Cells {
    pub(crate) fn insert(&self, cell: &Arc<Cell>) {
        let former = self.by_group.write().insert(cell.group, cell.clone());
        assert!(former.is_none(), "group {} has two replicas on one node", cell.group);
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<Arc<Cell>> {
        self.by_group.read().get(&group).cloned()
    }

    /// Takes a cell off the list, if it is still there.
    pub(crate) fn take(&self, cell: &Arc<Cell>) -> bool {
        let mut cells = self.by_group.write();
        let is_listed = cells.get(&cell.group).is_some_and(|c| Arc::ptr_eq(c, cell));
        if is_listed {
            cells.remove(&cell.group);
        }
        is_listed
    }

    pub(crate) fn all(&self) -> Vec<Arc<Cell>> {
        let mut cells = self.in_any_order();
        cells.sort_by_cached_key(|c| c.group);
        cells
    }

    /// The order must not affect behaviour, or simulations would not be reproducible.
    pub(crate) fn in_any_order(&self) -> Vec<Arc<Cell>> {
        self.by_group.read().values().cloned().collect()
    }

    /// The leaders that do not rest.
    pub(crate) fn busy_leaders(&self) -> Vec<Arc<Cell>> {
        let awake: Vec<GroupId> = self.awake_leaders.lock().iter().copied().collect();
        let leading = self.leading.lock();
        awake.iter().filter_map(|group| leading.get(group).cloned()).collect()
    }

    pub(crate) fn busy_leader_count(&self) -> usize {
        self.awake_leaders.lock().len()
    }

    /// As [`Cells::all`], without those that rest.
    pub(crate) fn awake(&self) -> Vec<Arc<Cell>> {
        let is_awake = |cell: &&Arc<Cell>| !cell.rests.load(Ordering::Acquire);
        let mut cells: Vec<Arc<Cell>> = self.by_group.read().values().filter(is_awake).cloned().collect();
        cells.sort_unstable_by_key(|cell| cell.group);
        cells
    }

    pub(crate) fn count(&self) -> usize {
        self.by_group.read().len()
    }

    pub(crate) fn leading(&self) -> Vec<Arc<Cell>> {
        self.leading.lock().values().cloned().collect()
    }

    pub(crate) fn led_groups(&self) -> Vec<GroupId> {
        self.leading.lock().keys().copied().collect()
    }

    /// The leaders for a periodic look: the warm ones, and about [`REPLICAS_A_LOOK`] others, which take turns.
    pub(crate) fn leaders_in_turn(&self, looks: &AtomicU64) -> Vec<Arc<Cell>> {
        let (leading, mut warm) = (self.leading.lock(), self.warm_leaders.lock());
        warm.retain(|group| leading.contains_key(group));
        let turns = 1 + leading.len() / REPLICAS_A_LOOK.get();
        let turn = looks.fetch_add(1, Ordering::Relaxed) as usize % turns;
        let due =
            leading.iter().enumerate().filter(|(at, (group, _))| at % turns == turn || warm.contains(*group));
        due.map(|(_, (_, cell))| cell.clone()).collect()
    }

    pub(crate) fn note_leading(&self, cell: &Arc<Cell>, leading: bool) {
        let (mut all, mut awake) = (self.leading.lock(), self.awake_leaders.lock());
        if leading {
            all.insert(cell.group, cell.clone());
            awake.insert(cell.group);
        } else {
            all.remove(&cell.group);
            awake.remove(&cell.group);
        }
    }

    /// Notes that a leader has woken, or come to rest.
    pub(crate) fn note_awake(&self, group: GroupId, is_awake: bool) {
        let mut awake = self.awake_leaders.lock();
        if is_awake {
            awake.insert(group);
        } else {
            awake.remove(&group);
        }
    }

    pub(crate) fn set_warm(&self, leaders: BTreeSet<GroupId>) {
        *self.warm_leaders.lock() = leaders;
    }

    pub(crate) fn begin_erasure(&self, group: GroupId, span: Span) {
        self.erasing.lock().insert(group, span);
    }

    pub(crate) fn end_erasure(&self, group: GroupId) {
        self.erasing.lock().remove(&group);
    }

    pub(crate) fn is_erasing(&self, group: GroupId) -> bool {
        self.erasing.lock().contains_key(&group)
    }

    pub(crate) fn is_erasing_within(&self, span: &Span) -> bool {
        self.erasing.lock().values().any(|erasing| erasing.overlaps(span))
    }

    /// Reserves the spans of a split's new replicas.
    pub(crate) fn expect_children(&self, spans: impl Iterator<Item = (GroupId, Span)>) {
        self.coming.lock().extend(spans);
    }

    /// Ends that reservation.
    pub(crate) fn child_arrived(&self, group: GroupId) {
        self.coming.lock().remove(&group);
    }

    pub(crate) fn expects_child_within(&self, span: &Span) -> bool {
        self.coming.lock().values().any(|coming| coming.overlaps(span))
    }
}
