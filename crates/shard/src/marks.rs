//! Marks: what becomes of the hidden versions of a load (docs/decisions/0037).
//!
//! ```text
//!   Hide{mark}        mark: Open        its versions are written, each at a timestamp of its own above `mark`
//!   OpenMark{mark}    mark: Open        its versions come as files (HideFile), all at `mark`
//!   Withdraw          ... Withdrawn     a savepoint was returned to; the versions go on locking their keys
//!   Commit{s}, ...    ... Shown(s)      all versions of the transaction are seen from s on
//!                         -Collect{horizon >= s}-> no mark: the versions are like all others
//!   Rollback, ...     ... Dropped -Erase*-> no mark, no versions
//! ```
//! Marks are part of the replicated state, so that a change of leader, a split and a snapshot keep them (I-6). Which entry shows or
//! drops them is what shows or drops the staged chunks of a transaction: marks add nothing to the protocol of commits.
//!
//! Invariants: the versions of a mark that is not settled lie above the horizon, since what hides below it would let the vacuum
//! delete the version that reads still want; a mark lies within its shard.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::{family, local, version};
use meridian_mvcc::Marks;
use meridian_storage::{Family, WriteBatch};
use meridian_types::{GroupId, Key, Span, Timestamp, TxnId};

use crate::apply::Effect;
use crate::codec::{CodecError, Decoder, Encoder};
use crate::state::State;
use crate::{ShardDescriptor, Write};

/// What becomes of a mark's versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// Their transaction sees them.
    Open,
    /// Their transaction has undone them. Whoever wants their keys waits for its end all the same, since it may have read them.
    Withdrawn,
    /// Everybody sees them from this timestamp on.
    Shown(Timestamp),
    /// They are about to be erased.
    Dropped,
}

impl Fate {
    /// The versions are locks.
    fn locks(self) -> bool {
        matches!(self, Fate::Open | Fate::Withdrawn)
    }
}

/// A part of a transaction's writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mark {
    pub(crate) txn: TxnId,
    /// Savepoints lie between layers.
    pub(crate) layer: u32,
    /// Where its versions are; where those are that are left, once they are being erased.
    pub(crate) span: Span,
    pub(crate) fate: Fate,
}

const OPEN: u8 = 0;
const WITHDRAWN: u8 = 1;
const SHOWN: u8 = 2;
const DROPPED: u8 = 3;

impl Mark {
    pub(crate) fn encode(&self) -> Bytes {
        let mut e = Encoder::with_capacity(96);
        e.txn(&self.txn).varint(u64::from(self.layer)).span(&self.span);
        match self.fate {
            Fate::Open => e.u8(OPEN),
            Fate::Withdrawn => e.u8(WITHDRAWN),
            Fate::Shown(s) => e.u8(SHOWN).timestamp(s),
            Fate::Dropped => e.u8(DROPPED),
        };
        e.finish()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut d = Decoder::new(bytes)?;
        let (txn, layer, span) = (d.txn()?, d.varint32()?, d.span()?);
        let fate = match d.u8()? {
            OPEN => Fate::Open,
            WITHDRAWN => Fate::Withdrawn,
            SHOWN => Fate::Shown(d.timestamp()?),
            DROPPED => Fate::Dropped,
            other => return Err(CodecError::Tag(other)),
        };
        d.finish(Mark { txn, layer, span, fate })
    }
}

/// What the simulation has planted in the keeping of marks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MarkBugs {
    /// Versions are seen from when they were written.
    pub(crate) shows_early: bool,
    /// The horizon passes hidden versions.
    pub(crate) collects_hidden: bool,
    /// The right half of a split has no marks.
    pub(crate) forgets_at_split: bool,
}

/// All marks of a group.
#[derive(Debug, Default)]
pub(crate) struct MarkTable {
    all: BTreeMap<Timestamp, Mark>,
    by_txn: BTreeMap<TxnId, BTreeSet<Timestamp>>,
    /// Entries that erase versions and are not in the data engine yet: its readers may still meet versions whose mark is gone here.
    pub(crate) erasing: usize,
    /// Those whose versions are locks.
    locking: BTreeSet<Timestamp>,
    dropped: BTreeSet<Timestamp>,
    pub(crate) greatest_shown: Timestamp,
    /// What readers get.
    view: Arc<Marks>,
    pub(crate) bugs: MarkBugs,
}

impl MarkTable {
    pub(crate) fn new(all: BTreeMap<Timestamp, Mark>, horizon: Timestamp) -> Self {
        let mut table = MarkTable { all, ..MarkTable::default() };
        table.refresh(horizon);
        table
    }

    /// Rebuilds the indexes and the view from `all`.
    fn refresh(&mut self, horizon: Timestamp) {
        let all = std::mem::take(&mut self.all);
        let view = Arc::new(Marks { shown: BTreeMap::new(), settled: horizon });
        *self = MarkTable { erasing: self.erasing, bugs: self.bugs, view, ..MarkTable::default() };
        all.into_iter().for_each(|(at, mark)| self.insert(at, mark));
    }

    /// Adds a mark, or replaces one that is not shown. A load may have thousands, so this visits no others.
    fn insert(&mut self, at: Timestamp, mark: Mark) {
        self.locking.remove(&at);
        let mut shown = None;
        match mark.fate {
            Fate::Open | Fate::Withdrawn => self.locking.extend([at]),
            Fate::Dropped => self.dropped.extend([at]),
            Fate::Shown(s) => (shown, self.greatest_shown) = (Some(s), self.greatest_shown.max(s)),
        }
        if self.view.shown.get(&at) != Some(&shown) {
            Arc::make_mut(&mut self.view).shown.insert(at, shown);
        }
        self.by_txn.entry(mark.txn).or_default().insert(at);
        self.all.insert(at, mark);
    }

    /// Removes a dropped mark.
    fn remove(&mut self, at: Timestamp) {
        assert!(self.dropped.remove(&at), "the mark {at} goes before it is dropped");
        let txn = self.all.remove(&at).expect("a dropped mark is listed").txn;
        Arc::make_mut(&mut self.view).shown.remove(&at);
        let own = self.by_txn.get_mut(&txn).expect("each mark is indexed");
        own.remove(&at);
        if own.is_empty() {
            self.by_txn.remove(&txn);
        }
    }

    /// The marks of one transaction.
    pub(crate) fn of<'a>(&'a self, txn: &TxnId) -> impl Iterator<Item = (Timestamp, &'a Mark)> + use<'a> {
        self.by_txn.get(txn).into_iter().flatten().map(|at| (*at, &self.all[at]))
    }

    /// The transactions that have marks.
    pub(crate) fn txns(&self) -> impl Iterator<Item = &TxnId> {
        self.by_txn.keys()
    }

    /// What a read at `at` has to know; `None` where it sees the versions of all marks.
    pub(crate) fn at(&self, at: Timestamp) -> Option<Arc<Marks>> {
        (!self.is_at_rest() || at < self.greatest_shown).then(|| self.all())
    }

    pub(crate) fn all(&self) -> Arc<Marks> {
        Arc::clone(&self.view)
    }

    /// What a transaction has to know that reads the newest versions. That includes those that are hidden only after the read was
    /// let go, by a load that had the lock before and was wounded: nothing but the view tells them from others.
    /// Its own layers from `below_layer` on stay hidden too.
    pub(crate) fn for_txn(&self, txn: &TxnId, below_layer: Option<u32>) -> Arc<Marks> {
        let mut view = self.all();
        let is_shown =
            |mark: &Mark| mark.fate == Fate::Open && below_layer.is_none_or(|end| mark.layer < end);
        for (at, _) in self.of(txn).filter(|(_, mark)| is_shown(mark)) {
            Arc::make_mut(&mut view).shown.insert(at, Some(Timestamp::ZERO));
        }
        view
    }

    pub(crate) fn shown(&self) -> impl Iterator<Item = (Timestamp, &Span, Timestamp)> {
        self.all.iter().filter_map(|(at, mark)| match mark.fate {
            Fate::Shown(s) => Some((*at, &mark.span, s)),
            Fate::Open | Fate::Withdrawn | Fate::Dropped => None,
        })
    }

    /// True when nothing is undecided, and nothing waits to be erased.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.locking.is_empty() && self.dropped.is_empty() && self.erasing == 0
    }

    pub(crate) fn get(&self, mark: Timestamp) -> Option<&Mark> {
        self.all.get(&mark)
    }

    /// All of them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Mark> {
        self.all.values()
    }

    /// The marks whose versions are locks.
    pub(crate) fn locking(&self) -> impl Iterator<Item = &Mark> {
        self.locking.iter().map(|at| &self.all[at])
    }

    /// True for a transaction with hidden versions here.
    pub(crate) fn is_of(&self, txn: &TxnId) -> bool {
        self.of(txn).any(|(_, mark)| mark.fate.locks())
    }

    /// Where a transaction has hidden versions.
    pub(crate) fn spans_of(&self, txn: &TxnId) -> Vec<Span> {
        self.of(txn).filter(|(_, mark)| mark.fate.locks()).map(|(_, mark)| mark.span.clone()).collect()
    }

    /// The first mark whose versions are to be erased.
    pub(crate) fn dropped(&self) -> Option<(Timestamp, &Mark)> {
        self.dropped.first().map(|at| (*at, &self.all[at]))
    }

    /// Why nothing may be filled in at `at` in a span: a load has, or may have, written versions below that are seen only from above
    /// it. The fill would cover them.
    pub(crate) fn against_fill(&self, span: &Span, at: Timestamp) -> Option<Fate> {
        let mut below = self.all.range(..=at).map(|(_, mark)| mark);
        let covered = |mark: &&Mark| match mark.fate {
            Fate::Open => true,
            Fate::Shown(s) => s > at,
            Fate::Withdrawn | Fate::Dropped => false,
        };
        below.find(|mark| covered(mark) && mark.span.overlaps(span)).map(|mark| mark.fate)
    }

    /// True when the marks of two shards can be one table under this horizon. A split gives a mark to both halves.
    pub(crate) fn fits(&self, other: &MarkTable, horizon: Timestamp) -> bool {
        let is_same = |a: &Mark, b: &Mark| (a.txn, a.fate) == (b.txn, b.fate);
        let agrees = |(at, mark): (&Timestamp, &Mark)| self.all.get(at).is_none_or(|own| is_same(own, mark));
        self.bound(horizon) == horizon && other.bound(horizon) == horizon && other.all.iter().all(agrees)
    }

    /// How far the horizon may rise at most.
    pub(crate) fn bound(&self, mut horizon: Timestamp) -> Timestamp {
        let is_registered = |mark: &Mark, horizon| !matches!(mark.fate, Fate::Shown(s) if s <= horizon);
        while !self.bugs.collects_hidden
            && let Some((at, _)) = self.all.range(..=horizon).find(|(_, mark)| is_registered(mark, horizon))
        {
            horizon = at.prev();
        }
        horizon
    }
}

/// A part of a load, as it is in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HiddenChunk {
    pub(crate) txn: TxnId,
    pub(crate) chunk: u32,
    pub(crate) layer: u32,
    pub(crate) mark: Timestamp,
    /// Where its versions lie.
    pub(crate) at: Timestamp,
    pub(crate) writes: Vec<Write>,
}

fn put(group: GroupId, at: Timestamp, mark: &Mark, batch: &mut WriteBatch) {
    batch.put(Family::State, local::load_mark(group, at), mark.encode());
}

/// The least span that has all these keys. Its bounds are copies: a mark lasts until the horizon passes it, and would keep
/// its whole chunk in memory.
pub(crate) fn span_of(writes: &[Write]) -> Span {
    let keys = || writes.iter().map(|w| &w.key);
    let (first, last) = keys().min().zip(keys().max()).expect("a chunk has writes");
    Span::new(Key::copy_from(first.as_bytes()), Some(last.next()))
        .of_member(family::common_member(keys().map(Key::as_bytes)))
}

impl crate::replica::Replica {
    /// The marks for a read of the newest versions that belongs to no transaction. `None` while the data engine may have
    /// versions whose mark is gone.
    pub fn marks(&self) -> Option<Arc<Marks>> {
        (self.state.marks.erasing == 0).then(|| self.state.marks.all())
    }
}

impl State {
    pub(crate) fn apply_hide(&mut self, hidden: HiddenChunk, batch: &mut WriteBatch) -> Effect {
        let HiddenChunk { txn, layer, mark, at, writes, .. } = hidden;
        let effect = self.cover(mark, (txn, layer), span_of(&writes), batch);
        if effect == Effect::Hidden {
            let versions = writes.iter().map(|w| (w.key.as_bytes(), w.value.as_deref()));
            meridian_mvcc::hide_versions(batch, at, mark, versions);
        }
        effect
    }

    /// Lets a mark reach over a span, and opens it if it is new. Without effect where it is not open any more.
    pub(crate) fn cover(
        &mut self,
        mark: Timestamp,
        (txn, layer): (TxnId, u32),
        span: Span,
        batch: &mut WriteBatch,
    ) -> Effect {
        assert!(self.descriptor.span.contains_span(&span), "{span:?} is hidden in another shard");
        let known = self.marks.get(mark);
        if known.is_some_and(|known| known.fate != Fate::Open) {
            return Effect::None;
        }
        let span = known.map_or_else(|| span.clone(), |known| known.span.hull(&span));
        assert!(known.is_some() || mark > self.gc_horizon, "versions are hidden below the horizon");
        let known = Mark { txn, layer, span, fate: Fate::Open };
        put(self.group, mark, &known, batch);
        self.marks.insert(mark, known);
        Effect::Hidden
    }

    pub(crate) fn apply_file(
        &self,
        mark: Timestamp,
        keys: &Span,
        file: Bytes,
        batch: &mut WriteBatch,
    ) -> Effect {
        let Some(known) = self.marks.get(mark).filter(|known| known.fate == Fate::Open) else {
            return Effect::None;
        };
        assert!(known.span.contains_span(keys), "a file lies beyond its mark");
        batch.ingest(version::versions_in(keys), file);
        Effect::Hidden
    }

    /// Gives new fates to those marks of a transaction whose versions are locks.
    fn change_marks(
        &mut self,
        txn: &TxnId,
        batch: &mut WriteBatch,
        new: impl Fn(Timestamp, &Mark) -> Option<Fate>,
    ) {
        let locking = self.marks.of(txn).filter(|(_, mark)| mark.fate.locks());
        let changed =
            locking.filter_map(|(at, mark)| Some((at, Mark { fate: new(at, mark)?, ..mark.clone() })));
        for (at, mark) in changed.collect::<Vec<_>>() {
            put(self.group, at, &mark, batch);
            self.marks.insert(at, mark);
        }
    }

    /// A transaction has committed at `s`.
    pub(crate) fn show_hidden(&mut self, txn: &TxnId, s: Timestamp, batch: &mut WriteBatch) {
        let early = self.marks.bugs.shows_early;
        self.change_marks(txn, batch, |at, mark| {
            Some(if mark.fate == Fate::Open {
                Fate::Shown(if early { at } else { s })
            } else {
                Fate::Dropped
            })
        });
    }

    /// A transaction has ended without effect.
    pub(crate) fn drop_hidden(&mut self, txn: &TxnId, batch: &mut WriteBatch) {
        self.change_marks(txn, batch, |_, _| Some(Fate::Dropped));
    }

    /// A transaction has undone some layers.
    pub(crate) fn withdraw_hidden(&mut self, txn: &TxnId, layers: &Range<u32>, batch: &mut WriteBatch) {
        self.change_marks(txn, batch, |_, mark| {
            (layers.contains(&mark.layer) && mark.fate == Fate::Open).then_some(Fate::Withdrawn)
        });
    }

    /// Removes versions of a mark that was dropped. With the last of them the mark goes, too.
    pub(crate) fn erase_hidden(
        &mut self,
        mark: Timestamp,
        versions: &[(Key, Timestamp)],
        rest: Option<Key>,
        batch: &mut WriteBatch,
    ) {
        self.marks.erasing += 1;
        let Some(known) = self.marks.all.get_mut(&mark).filter(|known| known.fate == Fate::Dropped) else {
            return;
        };
        meridian_mvcc::erase_versions(batch, versions.iter().map(|(key, at)| (key, *at)));
        match rest {
            Some(start) => {
                known.span.start = start;
                put(self.group, mark, known, batch);
            }
            None => {
                self.marks.remove(mark);
                batch.delete(Family::State, local::load_mark(self.group, mark));
            }
        }
    }

    /// The horizon has risen: what is shown below it needs no mark any more.
    pub(crate) fn settle_marks(&mut self, batch: &mut WriteBatch) {
        let (group, horizon) = (self.group, self.gc_horizon);
        self.marks.all.retain(|at, mark| {
            let stays = !matches!(mark.fate, Fate::Shown(s) if s <= horizon);
            if !stays {
                batch.delete(Family::State, local::load_mark(group, *at));
            }
            stays
        });
        self.marks.refresh(horizon);
    }

    /// The marks of the right shard of a merge come along with its keys. The horizon is the merged one already.
    pub(crate) fn absorb_marks(&mut self, right: MarkTable, batch: &mut WriteBatch) {
        for (at, mut mark) in right.all {
            if let Some(own) = self.marks.all.get(&at) {
                mark.span = own.span.hull(&mark.span);
            }
            put(self.group, at, &mark, batch);
            self.marks.all.insert(at, mark);
        }
        self.settle_marks(batch);
    }

    /// Marks go to where their keys go in a split. `self` is the left half already.
    pub(crate) fn split_marks(&mut self, right: &ShardDescriptor, batch: &mut WriteBatch) {
        for (at, mark) in std::mem::take(&mut self.marks.all) {
            batch.delete(Family::State, local::load_mark(self.group, at));
            let (here, there) =
                (mark.span.intersect(&self.descriptor.span), mark.span.intersect(&right.span));
            if !there.is_empty() && !self.marks.bugs.forgets_at_split {
                put(right.group, at, &Mark { span: there, ..mark.clone() }, batch);
            }
            if !here.is_empty() {
                let mark = Mark { span: here, ..mark };
                put(self.group, at, &mark, batch);
                self.marks.all.insert(at, mark);
            }
        }
        self.marks.refresh(self.gc_horizon);
    }
}
