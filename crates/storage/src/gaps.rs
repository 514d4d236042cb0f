//! Gaps: spans in which every row is deleted, so that scans can skip them (docs/decisions/0076).
//!
//! ```text
//!   rows     x x x x x x o x x x x o o        x dead, o live
//!   gaps     [---------)   [-----)            a write cuts a gap in two; touching gaps merge
//! ```
//! Invariants: gaps do not overlap. The newest version of each row in a gap is a committed tombstone, except for writes
//! that have not returned yet; a read that such a write could affect waits for it (I-8). All spans and keys here are
//! those of versions.
//!
//! Each member of a family has its own gaps. They say nothing about the rows of others, whose writes do not cut them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_tuning::{shortcut, tunable};
use meridian_types::{ByMember, FamilyMember, Key, ReadMostly, Span, Timestamp};

/// Memory of an entry besides its key.
const ENTRY_BYTES: usize = 64;

tunable! {
    /// A survey whose span gets more writes than this is discarded.
    const CONCURRENT_WRITES_MAX: usize = 256, small = 1;

    /// A bound on the memory of the gaps, beside the limit that their owner sets.
    const BYTES_MAX: usize = usize::MAX, small = 8 << 10;
}

shortcut! {
    /// Runs of deleted rows are recorded, so that scans skip them.
    const GAPS;
}

#[derive(Clone, Debug)]
struct Gap {
    end: Key,
    /// No row of the gap was deleted later.
    newest: Timestamp,
}

/// A run of dead rows that a survey has found.
#[derive(Debug)]
pub struct DeadRun {
    pub start: Key,
    pub end: Key,
    /// Each row with the time of its deletion.
    pub rows: Vec<(Key, Timestamp)>,
}

/// The writes into the span of a running survey.
#[derive(Debug)]
struct Watch {
    member: Option<FamilyMember>,
    span: Span,
    written: Vec<Key>,
}

impl Watch {
    /// `owner` is the row's member.
    fn covers(&self, row: &[u8], owner: Option<FamilyMember>) -> bool {
        self.span.contains(row) && self.member.is_none_or(|own| owner.is_some_and(|owner| own.covers(owner)))
    }
}

/// The gaps of one member, or those in which the rows of all are dead.
#[derive(Debug, Default)]
struct Known {
    gaps: BTreeMap<Key, Gap>,
    /// A sample of the dead rows. A gap without one is too short to be worth a seek, and is dropped.
    sample: BTreeSet<Key>,
    sample_bytes: usize,
    surveyed_rows: usize,
    /// Every row of a gap that was deleted after `recent_after`. An older snapshot visits these and skips the rest.
    recent: BTreeMap<Key, Timestamp>,
    recent_after: Timestamp,
    recent_bytes: usize,
}

#[derive(Debug, Default)]
struct State {
    known: ByMember<Known>,
    watches: BTreeMap<u64, Watch>,
    next_watch: u64,
    /// A dead row of each gap that was forgotten as a whole.
    forgotten: Vec<Key>,
}

fn bounds(span: &Span) -> (Bound<&Key>, Bound<&Key>) {
    (Included(&span.start), span.end.as_ref().map_or(Unbounded, Excluded))
}

fn row_end(row: &Key) -> Key {
    row.prefix_end().expect("a row's prefix ends with its terminator")
}

fn entry_bytes(row: &Key) -> usize {
    row.as_bytes().len() + ENTRY_BYTES
}

impl State {
    fn has_members(&self) -> bool {
        self.known.has_members() || self.watches.values().any(|watch| watch.member.is_some())
    }

    /// True if a write of the row concerns a gap or a survey.
    fn covers(&self, row: &[u8], owner: Option<FamilyMember>) -> bool {
        self.known.covering(owner).any(|known| known.containing(row).is_some())
            || self.watches.values().any(|watch| watch.covers(row, owner))
    }

    fn written(&mut self, row: &[u8], owner: Option<FamilyMember>) {
        self.watches.retain(|_, watch| {
            if watch.covers(row, owner) {
                watch.written.push(Key::copy_from(row));
            }
            !CONCURRENT_WRITES_MAX.is_exceeded_by(watch.written.len())
        });
        let members = owner.into_iter().flat_map(|owner| [Some(owner), Some(owner.with_all_indexes())]);
        for member in members.chain([None]) {
            if self.known.get(member).is_some_and(|known| known.containing(row).is_some()) {
                self.known.entry(member).cut(&Span::prefix(&Key::copy_from(row)));
            }
        }
    }

    /// Halves the largest share of some memory, until all shares together fit.
    fn shrink(&mut self, bytes_max: usize, bytes: fn(&Known) -> usize, halve: fn(&mut Known)) {
        while self.known.values().map(bytes).sum::<usize>() > bytes_max {
            BYTES_MAX.note_crossing();
            halve(self.known.values_mut().max_by_key(|known| bytes(known)).expect("there is a plain share"));
        }
    }
}

impl Known {
    fn containing(&self, key: &[u8]) -> Option<(&Key, &Gap)> {
        let before = self.gaps.range::<[u8], _>((Unbounded, Included(key))).next_back();
        before.filter(|(_, gap)| key < gap.end.as_bytes())
    }

    fn overlapping<'a>(
        &'a self,
        span: &Span,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Gap)> + use<'a> {
        let first = self.containing(span.start.as_bytes()).map_or(&span.start, |(start, _)| start);
        self.gaps.range::<Key, _>((Included(first), bounds(span).1))
    }

    fn insert_if_sampled(&mut self, start: Key, gap: Gap) {
        if start < gap.end && self.sample.range::<Key, _>(&start..&gap.end).next().is_some() {
            self.gaps.insert(start, gap);
        }
    }

    /// Takes a span out of the gaps.
    fn cut(&mut self, span: &Span) {
        let met: Vec<(Key, Gap)> =
            self.overlapping(span).map(|(start, gap)| (start.clone(), gap.clone())).collect();
        for (start, gap) in met {
            self.gaps.remove(&start);
            self.insert_if_sampled(start, Gap { end: span.start.clone(), newest: gap.newest });
            if let Some(end) = &span.end {
                self.insert_if_sampled(end.clone(), gap);
            }
        }
    }

    fn add(&mut self, run: DeadRun, sample_every: usize) {
        let DeadRun { mut start, mut end, rows } = run;
        let mut newest = Timestamp::ZERO;
        for (row, deleted) in rows {
            newest = newest.max(deleted);
            self.surveyed_rows += 1;
            if self.surveyed_rows.is_multiple_of(sample_every) && self.sample.insert(row.clone()) {
                self.sample_bytes += entry_bytes(&row);
            }
            if deleted > self.recent_after {
                let bytes = entry_bytes(&row);
                let known = self.recent.entry(row).or_insert_with(|| {
                    self.recent_bytes += bytes;
                    deleted
                });
                *known = deleted.max(*known);
            }
        }
        while let Some((other, gap)) =
            self.gaps.range::<Key, _>(..=&end).next_back().filter(|(_, gap)| gap.end >= start)
        {
            let other = other.clone();
            (end, newest) = (end.max(gap.end.clone()), newest.max(gap.newest));
            self.gaps.remove(&other);
            start = start.min(other);
        }
        self.insert_if_sampled(start, Gap { end, newest });
    }

    /// Forgets the older half of the recent deletions.
    fn halve_recent(&mut self) {
        let mut times: Vec<Timestamp> = self.recent.values().copied().collect();
        let median = *times.select_nth_unstable(self.recent.len() / 2).1;
        self.recent_after = median;
        self.recent.retain(|_, deleted| *deleted > median);
        self.recent_bytes = self.recent.keys().map(entry_bytes).sum();
    }

    /// Drops every other sampled row, and with them some of the shortest gaps.
    fn halve_sample(&mut self) {
        self.sample = std::mem::take(&mut self.sample).into_iter().skip(1).step_by(2).collect();
        self.sample_bytes = self.sample.iter().map(entry_bytes).sum();
        for (start, gap) in std::mem::take(&mut self.gaps) {
            self.insert_if_sampled(start, gap);
        }
    }

    /// The first stretch of `part`, in the order of a scan, whose rows were all deleted by `at`.
    fn dead_at(&self, mut part: Span, at: Timestamp, reverse: bool) -> Option<Span> {
        if at < self.recent_after {
            return None;
        }
        let later = self.recent.range::<Key, _>(bounds(&part)).filter(|(_, deleted)| **deleted > at);
        let mut later = later.map(|(row, _)| row);
        while let Some(row) = if reverse { later.next_back() } else { later.next() } {
            let before = Span::new(part.start, Some(row.clone()));
            let behind = Span::new(row_end(row), part.end);
            let (near, far) = if reverse { (behind, before) } else { (before, behind) };
            if !near.is_empty() && self.sample.range::<Key, _>(bounds(&near)).next().is_some() {
                return Some(near);
            }
            part = far;
        }
        (!part.is_empty()).then_some(part)
    }

    /// An upper bound of the deletions in a part of a gap. It is exact for recent ones, because a locking read fails
    /// if it finds a change after its snapshot.
    fn newest_in(&self, part: &Span, gap: &Gap) -> Timestamp {
        let mut newest = self.recent_after;
        let mut recent = self.recent.range::<Key, _>(bounds(part));
        while newest < gap.newest
            && let Some((_, deleted)) = recent.next_back()
        {
            newest = newest.max(*deleted);
        }
        newest.min(gap.newest)
    }
}

/// The known gaps of one engine.
#[derive(Debug)]
pub struct Gaps {
    state: ReadMostly<State>,
    /// Until the first survey, reads and writes need no lock.
    is_in_use: AtomicBool,
    rows_min: usize,
    bytes_max: usize,
}

/// A search for gaps. It must begin before it reads the engine, so that it learns of concurrent writes.
#[derive(Debug)]
pub struct Survey<'a> {
    gaps: &'a Gaps,
    watch: u64,
}

impl Gaps {
    /// Keeps gaps of at least `rows_min` rows, in about `bytes_max` of memory.
    pub fn new(bytes_max: usize, rows_min: usize) -> Self {
        let bytes_max = bytes_max.min(BYTES_MAX.get());
        Gaps { state: ReadMostly::default(), is_in_use: AtomicBool::new(false), rows_min, bytes_max }
    }

    /// The number of dead rows from which a run is worth a survey.
    pub fn rows_min(&self) -> usize {
        self.rows_min
    }

    fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::SeqCst)
    }

    /// The first part of `span`, in the order of a scan, that a read at `at` can skip; and an upper bound of the times
    /// at which its rows were deleted.
    pub fn first_in(
        &self,
        member: Option<FamilyMember>,
        span: &Span,
        at: Timestamp,
        reverse: bool,
    ) -> Option<(Span, Timestamp)> {
        if !self.is_in_use() || span.is_empty() {
            return None;
        }
        let state = self.state.read();
        let known = state.known.get(member)?;
        let skippable = |(start, gap): (&Key, &Gap)| {
            let part = span.intersect(&Span::new(start.clone(), Some(gap.end.clone())));
            if at < gap.newest {
                return Some((known.dead_at(part, at, reverse)?, at));
            }
            let newest = if at == Timestamp::MAX { known.newest_in(&part, gap) } else { gap.newest };
            Some((part, newest))
        };
        let mut gaps = known.overlapping(span);
        if reverse { gaps.rev().find_map(skippable) } else { gaps.find_map(skippable) }
    }

    /// Begins a survey of `span`.
    pub fn survey(&self, member: Option<FamilyMember>, span: Span) -> Survey<'_> {
        self.is_in_use.store(true, Ordering::SeqCst);
        let mut state = self.state.write();
        state.next_watch += 1;
        let watch = state.next_watch;
        state.watches.insert(watch, Watch { member, span, written: Vec::new() });
        Survey { gaps: self, watch }
    }

    /// Records that the engine has new versions of the rows with these prefixes. `push_key` appends the user key of a
    /// prefix to a buffer.
    pub fn written<'k>(&self, rows: impl Iterator<Item = &'k [u8]>, push_key: impl Fn(&mut Vec<u8>, &[u8])) {
        let mut rows = rows.peekable();
        if rows.peek().is_none() || !self.is_in_use() {
            return;
        }
        let mut key = Vec::new();
        let mut owner = |state: &State, row: &[u8]| {
            key.clear();
            if state.has_members() {
                push_key(&mut key, row);
            }
            FamilyMember::of(&key)
        };
        // Most writes concern no gap, and must not hold up scans or each other.
        let state = self.state.read();
        while rows.next_if(|row| !state.covers(row, owner(&state, row))).is_some() {}
        drop(state);
        if rows.peek().is_none() {
            return;
        }
        let mut state = self.state.write();
        for row in rows {
            let owner = owner(&state, row);
            state.written(row, owner);
        }
    }

    /// Records that any row of a span may have been written. The span may begin or end inside a row.
    pub fn forget(&self, span: &Span) {
        if span.is_empty() || !self.is_in_use() {
            return;
        }
        let mut state = self.state.write();
        state.watches.retain(|_, watch| !watch.span.overlaps(span));
        let State { known, forgotten, .. } = &mut *state;
        for known in known.values_mut() {
            let met: Vec<Key> = known.overlapping(span).map(|(start, _)| start.clone()).collect();
            for start in met {
                known.gaps.remove(&start);
                forgotten.extend(known.sample.range::<Key, _>(&start..).next().cloned());
            }
        }
    }

    /// A row of each gap that was [forgotten](Self::forget) since the last call. Most of these rows are still dead.
    pub fn take_forgotten(&self) -> Vec<Key> {
        if self.state.read().forgotten.is_empty() {
            return Vec::new();
        }
        std::mem::take(&mut self.state.write().forgotten)
    }
}

impl Survey<'_> {
    /// Records the runs as gaps, without the rows that were written meanwhile.
    pub fn keep(self, runs: Vec<DeadRun>) {
        let mut state = self.gaps.state.write();
        let Some(watch) = state.watches.remove(&self.watch) else { return };
        let known = state.known.entry(watch.member);
        for run in runs.into_iter().filter(|run| run.start < run.end && GAPS.is_allowed()) {
            known.add(run, self.gaps.rows_min);
        }
        for row in &watch.written {
            known.cut(&Span::prefix(row));
        }
        // Some reads walk through the recent deletions, so these get a small share. There is at most one gap for each
        // sampled row, and it takes twice the memory.
        state.shrink(self.gaps.bytes_max / 16, |known| known.recent_bytes, Known::halve_recent);
        state.shrink(self.gaps.bytes_max / 4, |known| known.sample_bytes, Known::halve_sample);
        state.known.prune(|known| known.gaps.is_empty());
    }
}

impl Drop for Survey<'_> {
    fn drop(&mut self) {
        self.gaps.state.write().watches.remove(&self.watch);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn row(n: u8) -> Key {
        Key::new(vec![n])
    }

    /// Row `n` was deleted at time `n`.
    fn run(rows: Range<u8>) -> Vec<DeadRun> {
        let deleted = rows.clone().map(|n| (row(n), Timestamp::from_nanos(n.into())));
        vec![DeadRun { start: row(rows.start), end: row(rows.end), rows: deleted.collect() }]
    }

    fn skipped(gaps: &Gaps, at: u64) -> Vec<(u8, u8)> {
        let (mut rest, mut found) = (Span::ALL, Vec::new());
        while let Some((gap, _)) = gaps.first_in(None, &rest, Timestamp::from_nanos(at), false) {
            rest.start = gap.end.unwrap();
            found.push((gap.start.as_bytes()[0], rest.start.as_bytes()[0]));
        }
        found
    }

    #[test]
    fn writes_cut_gaps_also_during_their_survey() {
        let gaps = Gaps::new(1 << 20, 4);
        let survey = gaps.survey(None, Span::ALL);
        gaps.written([&[20][..]].into_iter(), Vec::extend_from_slice);
        survey.keep(run(10..50));
        gaps.written([&[40][..], &[11]].into_iter(), Vec::extend_from_slice);
        assert_eq!(skipped(&gaps, 99), [(12, 20), (21, 40), (41, 50)]);
        let survey = gaps.survey(None, Span::ALL);
        gaps.forget(&Span::new(row(45), None));
        survey.keep(run(60..70));
        assert_eq!(skipped(&gaps, 99), [(12, 20), (21, 40)]);
        assert_eq!((gaps.take_forgotten(), gaps.take_forgotten()), (vec![row(41)], vec![]));
    }

    #[test]
    fn an_older_snapshot_skips_what_was_deleted_before_it() {
        let gaps = Gaps::new(1 << 20, 4);
        for rows in [10..30, 40..50, 30..40] {
            gaps.survey(None, Span::ALL).keep(run(rows));
        }
        assert_eq!(skipped(&gaps, 99), [(10, 50)]);
        assert_eq!(skipped(&gaps, 44), [(10, 45)]);
        assert_eq!(skipped(&gaps, 5), []);
    }
}
