//! The tentative writes of one database that a node has on disk.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use meridian_types::Timestamp;

use crate::message::{Holding, Status};
use crate::planted::{Bug, is_planted};
use crate::vector::{Dot, Origin, VersionVector};
use crate::write::Write;

/// A copy's log, or the hints of a node that is no copy.
///
/// Invariant: each predecessor of a write in the log is in the log too, or has been committed. So any single log is
/// enough to commit all its writes. "Committed" includes "rejected" throughout this crate.
#[derive(Debug, Default)]
pub struct Log {
    /// No origin's map is empty.
    writes: BTreeMap<Origin, BTreeMap<u64, Arc<Write>>>,
    bytes: usize,
    keeps_hints: bool,
    base: Timestamp,
    /// The writes that the base has.
    applied: VersionVector,
    /// The writes that the base and the log have without a gap.
    complete: VersionVector,
    /// The writes that some node's base has.
    committed: VersionVector,
    /// Dropped writes that are still on disk.
    garbage: Vec<Dot>,
}

impl Log {
    /// The log of a starting node. It drops nothing before [`Log::rebase`] or [`Log::keep_hints`].
    pub fn recover(writes: Vec<Arc<Write>>) -> Log {
        let mut log = Log::default();
        log.insert(&writes);
        let predecessors = writes.iter().flat_map(|write| write.predecessors());
        log.committed = predecessors.filter(|dot| log.get(*dot).is_none()).collect();
        log
    }

    /// Says whether the node is no copy. It then shows nothing, and drops a write as soon as any base has it.
    pub fn keep_hints(&mut self, keeps_hints: bool) {
        self.keeps_hints = keeps_hints;
        if keeps_hints {
            self.base = Timestamp::ZERO;
            self.drop_obsolete();
        }
    }

    /// True unless the node only keeps hints.
    pub fn is_copy(&self) -> bool {
        !self.keeps_hints
    }

    /// Adds writes that are on disk: the node's own, or those that [`Gossip::admit`](crate::Gossip::admit) returned.
    pub fn insert(&mut self, writes: &[Arc<Write>]) {
        for write in writes {
            let Dot { origin, number } = write.dot;
            if self.obsolete().contains(write.dot) {
                self.garbage.push(write.dot);
            } else if self.writes.entry(origin).or_default().insert(number, write.clone()).is_none() {
                self.bytes += write.bytes();
                self.extend_complete(origin);
            }
        }
    }

    fn extend_complete(&mut self, origin: Origin) {
        while let Some(next) = self.after(origin, self.complete.get(origin)).map(|write| write.dot)
            && next.number == self.complete.get(origin) + 1
        {
            self.complete.add(next);
        }
    }

    /// Drops the writes of a base, which must be durable by now. `applied` was read at that base.
    pub fn rebase(&mut self, base: Timestamp, applied: &VersionVector) {
        (self.base, self.applied) = (base, applied.clone());
        self.committed.merge(applied);
        self.complete.merge(applied);
        self.drop_obsolete();
        self.origins().collect::<Vec<_>>().into_iter().for_each(|origin| self.extend_complete(origin));
    }

    /// Notes writes that another node knows to be committed.
    pub(crate) fn learn(&mut self, committed: impl Iterator<Item = Dot>) {
        committed.for_each(|dot| self.committed.add(dot));
        self.drop_obsolete();
    }

    fn obsolete(&self) -> &VersionVector {
        if self.keeps_hints || is_planted(Bug::DropsForLaterBase) { &self.committed } else { &self.applied }
    }

    fn drop_obsolete(&mut self) {
        let mut writes = std::mem::take(&mut self.writes);
        writes.retain(|origin, of_origin| {
            let last = self.obsolete().get(*origin);
            while let Some(first) = of_origin.first_entry().filter(|first| *first.key() <= last) {
                let write = first.remove();
                self.bytes -= write.bytes();
                self.garbage.push(write.dot);
            }
            !of_origin.is_empty()
        });
        self.writes = writes;
    }

    /// The writes to remove from the disk. The removal need not be durable.
    pub fn take_garbage(&mut self) -> Vec<Dot> {
        std::mem::take(&mut self.garbage)
    }

    /// A write, if it is in the log.
    pub fn get(&self, dot: Dot) -> Option<&Arc<Write>> {
        self.writes.get(&dot.origin)?.get(&dot.number)
    }

    fn after(&self, origin: Origin, number: u64) -> Option<&Arc<Write>> {
        let mut later = self.writes.get(&origin)?.range((Bound::Excluded(number), Bound::Unbounded));
        later.next().map(|(_, write)| write)
    }

    /// Visits the writes above each origin's `start` in the order of stamps. An origin ends where `take` refuses one.
    fn walk(&self, start: impl Fn(Origin) -> u64, mut take: impl FnMut(&Write) -> bool) -> Vec<Arc<Write>> {
        let firsts = self.origins().filter_map(|origin| self.after(origin, start(origin)));
        let mut heads: BTreeMap<_, _> = firsts.map(|write| (write.stamp, write)).collect();
        let mut taken = Vec::new();
        while let Some((_, write)) = heads.pop_first() {
            if take(write) {
                taken.push(write.clone());
                heads.extend(self.after(write.dot.origin, write.dot.number).map(|next| (next.stamp, next)));
            }
        }
        taken
    }

    /// The first writes above each origin's `start`. The last one may cross the limit of bytes.
    pub(crate) fn page(
        &self,
        start: impl Fn(Origin) -> u64,
        most: usize,
        bytes_max: usize,
    ) -> Vec<Arc<Write>> {
        let (mut count, mut bytes) = (0, 0);
        self.walk(start, |write| {
            let fits = count < most && bytes < bytes_max;
            (count, bytes) = (count + 1, bytes + write.bytes());
            fits
        })
    }

    /// The writes that a state at `base` can show in addition, in the order of stamps. The others are held back.
    /// `applied` is the base's vector, and `shown` has the tentative writes that the state shows already.
    pub fn showable(
        &self,
        base: Timestamp,
        applied: &VersionVector,
        shown: &VersionVector,
    ) -> Vec<Arc<Write>> {
        let in_base = |origin| if is_planted(Bug::AppliesWhatBaseHas) { 0 } else { applied.get(origin) };
        let mut covered = shown.clone();
        self.walk(
            |origin| in_base(origin).max(shown.get(origin)),
            |write| {
                let is_covered = write.context.base <= base
                    && write.predecessors().all(|dot| covered.contains(dot) || applied.contains(dot));
                if is_covered {
                    covered.add(write.dot);
                }
                is_covered || is_planted(Bug::NoneHeldBack)
            },
        )
    }

    /// The committer's next writes, in their order. `applied` is what its transaction has read.
    ///
    /// Each one [follows](Write::follows) `applied` and the writes before it, unless `applied` is outdated or
    /// `node recover` has lost a commit. The committer rejects a write that does not.
    pub fn pending(&self, applied: &VersionVector, most: usize, bytes_max: usize) -> Vec<Arc<Write>> {
        let start = |origin| if is_planted(Bug::CommittedTwice) { 0 } else { applied.get(origin) };
        let mut writes = self.page(start, most, bytes_max);
        if is_planted(Bug::CommittedBeforeContext) {
            writes.sort_by_key(|write| write.dot);
        }
        writes
    }

    /// The origins that have writes in the log.
    pub fn origins(&self) -> impl Iterator<Item = Origin> + '_ {
        self.writes.keys().copied()
    }

    /// The last write of each origin in the log.
    pub fn last_dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.writes.values().filter_map(|writes| Some(writes.last_key_value()?.1.dot))
    }

    /// The writes that are known to be committed. The node's own base may lack some.
    pub fn committed(&self) -> &VersionVector {
        &self.committed
    }

    /// The greatest base in the context of a write. A copy with an older one holds that write back.
    pub fn wanted_base(&self) -> Timestamp {
        self.last_dots().filter_map(|dot| Some(self.get(dot)?.context.base)).max().unwrap_or_default()
    }

    /// True if the node has no use for another instance of the write.
    pub(crate) fn has(&self, dot: Dot) -> bool {
        self.obsolete().contains(dot) || self.get(dot).is_some()
    }

    pub(crate) fn holding(&self, origin: Origin) -> Holding {
        let last = self.writes.get(&origin).and_then(|writes| writes.last_key_value()).map_or(0, |(n, _)| *n);
        let (committed, highest) = (self.committed.get(origin), last.max(self.applied.get(origin)));
        let complete = if self.keeps_hints { highest.max(committed) } else { self.complete.get(origin) };
        Holding { committed, complete, highest }
    }

    /// The writes that the base has, or that the copy can show on it.
    pub(crate) fn visible(&self) -> VersionVector {
        let shown = self.showable(self.base, &self.applied, &VersionVector::default());
        self.applied.dots().chain(shown.iter().map(|write| write.dot)).collect()
    }

    /// The log's figures, for limits and monitoring.
    pub fn status(&self) -> Status {
        let firsts = self.writes.values().filter_map(|writes| Some(writes.first_key_value()?.1.stamp.at));
        Status {
            is_copy: self.is_copy(),
            base: self.base,
            writes: self.writes.values().map(|writes| writes.len() as u64).sum(),
            bytes: self.bytes as u64,
            oldest: firsts.min(),
        }
    }
}
