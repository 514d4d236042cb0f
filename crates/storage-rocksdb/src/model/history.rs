//! Random changes of the engine and the model. They keep the rules that a shard keeps, and find the versions to erase
//! with the shard's own searches.

use std::ops::Range;

use bytes::Bytes;
use meridian_keys::{family, version};
use meridian_mvcc::{self as mvcc, Erasure, Expiry, Interval};
use meridian_storage::{Durability, Engine, Era, Erasures, Family, Reader, WriteBatch};
use meridian_types::{Duration, Key, SeededRng, Span, Timestamp};

use super::rows::{KEYS, Rows, Version, all_keys, key, some_member, some_span};
use super::{Feature, Planted};
use crate::RocksEngine;

/// Time shifts need room below it.
const START: Timestamp = Timestamp::from_nanos(1_000);

enum Load {
    /// `last_file` may be taken in again, since an ingestion can outlive its batch.
    Open { mark: Timestamp, last_file: Option<Bytes> },
    /// Rolled back. Its versions in `rest` are still to be erased.
    Dropped { mark: Timestamp, rest: Span },
}

/// A backfill at a timestamp. A placed file is taken in again if it is settled after a restart.
struct Fill {
    at: Timestamp,
    is_placed: bool,
}

/// The vacuum between two of its moves.
struct Pass {
    expiry: Expiry,
    resume: Option<Key>,
    era: Era,
    doomed: Vec<Bytes>,
}

pub(super) struct History {
    pub(super) rows: Rows,
    /// The slots that the log must have.
    pub(super) log: Range<u64>,
    rng: SeededRng,
    features: Vec<Feature>,
    planted: Option<Planted>,
    erasures: Erasures,
    load: Option<Load>,
    fill: Option<Fill>,
    pass: Option<Pass>,
}

fn sorted_file<'a>(engine: &RocksEngine, versions: impl Iterator<Item = &'a Version>) -> Bytes {
    let mut stored = versions.map(Version::stored);
    let mut next =
        |key: &mut Vec<u8>, value: &mut Vec<u8>| stored.next().map(|row| (*key, *value) = row).is_some();
    engine.sorted_file(usize::MAX, &mut next).unwrap()
}

impl History {
    pub(super) fn new(seed: u64, features: &[Feature], planted: Option<Planted>) -> Self {
        History {
            rows: Rows { horizon: START, now: START, ..Rows::default() },
            log: 0..0,
            rng: SeededRng::new(seed),
            features: features.to_vec(),
            planted,
            erasures: Erasures::default(),
            load: None,
            fill: None,
            pass: None,
        }
    }

    /// A node shifts its time before it serves.
    pub(super) fn restarted(&mut self, engine: &RocksEngine) {
        self.pass = None;
        if self.features.contains(&Feature::Shifts) {
            self.finish_all(engine);
            self.shift(engine);
        }
    }

    /// Makes one change, and names it.
    pub(super) fn step(&mut self, engine: &RocksEngine) -> &'static str {
        let choice = self.rng.below(10);
        if choice < 3 && !self.features.is_empty() {
            let feature = self.features[self.rng.below(self.features.len() as u64) as usize];
            if let Some(what) = self.use_feature(engine, feature) {
                return what;
            }
        }
        match choice {
            3 => {
                let horizon = self.rows.some_time(self.rows.horizon, &mut self.rng);
                self.raise_horizon(horizon);
                "a new horizon"
            }
            4 | 5 => {
                self.vacuum(engine);
                "the vacuum"
            }
            _ => {
                let at = self.tick();
                let versions = self.some_versions(at, None);
                self.put(engine, versions);
                "a commit"
            }
        }
    }

    fn use_feature(&mut self, engine: &RocksEngine, feature: Feature) -> Option<&'static str> {
        Some(match feature {
            Feature::Loads => self.go_on_loading(engine),
            Feature::Fills => self.go_on_filling(engine),
            Feature::Replacements => self.replace_from_peer(engine),
            Feature::Truncations => self.extend_and_truncate_log(engine),
            Feature::Rewinds if self.rng.chance(1, 3) => self.rewind(engine),
            Feature::NewCopies if self.rng.chance(1, 3) => self.copy_anew(engine),
            Feature::Purges if self.rng.chance(1, 6) => self.purge(engine),
            _ => return None,
        })
    }

    /// Ends all work, and vacuums at the present until nothing is pending.
    pub(super) fn collect_all(&mut self, engine: &RocksEngine) {
        self.finish_all(engine);
        self.raise_horizon(self.rows.now);
        // A row with more versions than a step takes keeps its tombstone for a second pass.
        for _ in 0..2 {
            self.pass = None;
            self.vacuum(engine);
            while self.pass.is_some() {
                self.vacuum(engine);
            }
        }
    }

    fn tick(&mut self) -> Timestamp {
        self.rows.now = self.rows.now.next();
        self.rows.now
    }

    fn write(&self, engine: &RocksEngine, batch: &WriteBatch) {
        self.erasures.note(batch, || engine.write_kept(batch, Durability::Buffered)).unwrap();
    }

    /// Versions of some neighbouring rows, but of none that another transaction has hidden.
    fn some_versions(&mut self, at: Timestamp, mark: Option<Timestamp>) -> Vec<Version> {
        let locking = match self.load {
            Some(Load::Open { mark: open, .. }) if mark.is_none() => Some(open),
            _ => None,
        };
        let is_locked = |key: &Key| {
            locking.is_some() && self.rows.versions.values().any(|v| v.mark == locking && v.key == *key)
        };
        let first = self.rng.below(KEYS);
        let keys = (first..KEYS.min(first + 1 + self.rng.below(8))).map(key).filter(|key| !is_locked(key));
        let mut value = || {
            // Random bytes do not compress, so that a few dozen fill a file.
            let words = 1 + self.rng.below(120);
            self.rng
                .chance(4, 5)
                .then(|| (0..words).flat_map(|_| self.rng.next_u64().to_be_bytes()).collect())
        };
        keys.map(|key| Version { key, at, mark, value: value() }).collect()
    }

    fn put(&mut self, engine: &RocksEngine, versions: Vec<Version>) {
        let mut batch = WriteBatch::new();
        for version in versions {
            let (key, stored) = version.stored();
            batch.put(Family::Data, key, stored);
            self.rows.insert(version);
        }
        self.write(engine, &batch);
    }

    fn ingest(&self, engine: &RocksEngine, file: Bytes) {
        let mut batch = WriteBatch::new();
        batch.ingest(Span::ALL, file);
        self.write(engine, &batch);
    }

    /// The horizon passes a load only as a whole, and once it has committed.
    fn raise_horizon(&mut self, mut horizon: Timestamp) {
        for (mark, shown) in self.rows.shown.iter().rev() {
            if *mark <= horizon && shown.is_none_or(|shown| shown > horizon) {
                horizon = mark.prev();
            }
        }
        self.rows.horizon = horizon;
        self.rows.shown.retain(|mark, _| *mark > horizon);
    }

    /// Searches, or deletes some of what an earlier call has found. Anything may happen between the two.
    fn vacuum(&mut self, engine: &RocksEngine) {
        let floor = self.fill.as_ref().map_or(self.rows.now, |fill| fill.at);
        // No pass need have run at that horizon: a wrong one must lose nothing.
        let swept = self.rows.horizon.saturating_sub(Duration::from_nanos(10));
        let expiry = Expiry { horizon: self.rows.horizon, floor, swept };
        let era = self.erasures.era();
        let pass = self.pass.get_or_insert(Pass { expiry, resume: None, era, doomed: Vec::new() });
        if pass.doomed.is_empty() {
            let limit = 1 + self.rng.below(60) as usize;
            let expired =
                mvcc::expired_in(engine, &Span::ALL, pass.resume.as_ref(), pass.expiry, limit).unwrap();
            (pass.era, pass.doomed, pass.resume) = (era, expired.versions, expired.resume);
        } else {
            let (mut batch, count) =
                (WriteBatch::new(), pass.doomed.len().min(1 + self.rng.below(40) as usize));
            pass.doomed.drain(..count).for_each(|key| batch.delete(Family::Data, key));
            let era = if self.planted == Some(Planted::IgnoreEra) { era } else { pass.era };
            if self.erasures.within(era, || engine.write(batch, Durability::Buffered).unwrap()).is_none() {
                pass.doomed.clear();
            }
        }
        self.pass.take_if(|pass| pass.doomed.is_empty() && pass.resume.is_none());
    }

    fn go_on_loading(&mut self, engine: &RocksEngine) -> &'static str {
        match (self.load.take(), self.rng.below(6)) {
            (Some(Load::Dropped { mark, rest }), _) => {
                let found = mvcc::hidden_in(engine, &rest, 1 + self.rng.below(400) as usize).unwrap();
                let (mut batch, own) =
                    (WriteBatch::new(), found.versions.iter().filter(|found| found.2 == mark));
                mvcc::erase_versions(&mut batch, own.map(|(key, at, _)| (key, *at)));
                self.write(engine, &batch);
                self.load = found.rest.map(|rest| Load::Dropped { mark, rest });
                if self.load.is_none() {
                    self.rows.shown.remove(&mark);
                }
                "the erasure of a load"
            }
            (Some(Load::Open { mark, .. }), 0) => {
                let at = self.tick();
                self.rows.shown.insert(mark, Some(at));
                "the commit of a load"
            }
            (Some(Load::Open { mark, .. }), 1 | 2) => {
                self.rows.versions.retain(|_, version| version.mark != Some(mark));
                self.load = Some(Load::Dropped { mark, rest: all_keys() });
                "the rollback of a load"
            }
            (Some(Load::Open { mark, last_file: Some(file) }), 3) => {
                self.ingest(engine, file);
                self.load = Some(Load::Open { mark, last_file: None });
                "a repeated ingestion"
            }
            (open, _) => {
                let at = self.tick();
                let mark = if let Some(Load::Open { mark, .. }) = open { mark } else { at };
                self.rows.shown.insert(mark, None);
                let versions = self.some_versions(at, Some(mark));
                let last_file = self.rng.chance(1, 2).then(|| sorted_file(engine, versions.iter()));
                match &last_file {
                    Some(file) => {
                        self.ingest(engine, file.clone());
                        versions.into_iter().for_each(|version| self.rows.insert(version));
                    }
                    None => self.put(engine, versions),
                }
                self.load = Some(Load::Open { mark, last_file });
                "hidden writes"
            }
        }
    }

    fn go_on_filling(&mut self, engine: &RocksEngine) -> &'static str {
        let mut batch = WriteBatch::new();
        match self.fill.take() {
            None => {
                self.fill = Some(Fill { at: self.tick(), is_placed: false });
                "the start of a fill"
            }
            Some(Fill { at, is_placed: false }) => {
                let versions = self.some_versions(at, None);
                if !versions.is_empty() {
                    batch.put(Family::Files, "file", sorted_file(engine, versions.iter()));
                    self.write(engine, &batch);
                    engine.place(&Span::ALL).unwrap();
                    versions.into_iter().for_each(|version| self.rows.insert(version));
                    self.fill = Some(Fill { at, is_placed: true });
                }
                "a placed file"
            }
            Some(Fill { is_placed: true, .. }) => {
                batch.settle(Span::ALL);
                self.write(engine, &batch);
                "a settled file"
            }
        }
    }

    /// Commits are erased only while nothing is being written.
    fn finish_all(&mut self, engine: &RocksEngine) {
        while self.load.is_some() {
            self.go_on_loading(engine);
        }
        while self.fill.is_some() {
            self.go_on_filling(engine);
        }
    }

    fn rewind(&mut self, engine: &RocksEngine) -> &'static str {
        self.finish_all(engine);
        let (cut, marks) = (self.rows.some_time(self.rows.horizon, &mut self.rng), self.rows.marks());
        let mut rest = Some(all_keys());
        while let Some(span) = &rest {
            let interval = Interval {
                span,
                after: Some(cut),
                until: Timestamp::MAX,
                first_until: Timestamp::MAX,
                keys: None,
                parts: None,
                marks: Some(&marks),
                max_bytes: usize::MAX,
                max_rows: 16,
            };
            let (found, mut batch) = (mvcc::stored_during(engine, &interval).unwrap(), WriteBatch::new());
            batch.may_revive_rows();
            mvcc::erase_versions(&mut batch, found.versions.iter().map(|(key, at)| (key, *at)));
            self.write(engine, &batch);
            rest = found.rest.map(|next| span.starting_at(next));
        }
        self.rows.cut(&all_keys(), cut);
        "a rewind"
    }

    /// The histories may have forked below the horizon, where no rewind reaches.
    fn copy_anew(&mut self, engine: &RocksEngine) -> &'static str {
        self.finish_all(engine);
        let earliest = self.rows.horizon.saturating_sub(Duration::from_nanos(20));
        let (span, cut) = (some_span(&mut self.rng), self.rows.some_time(earliest, &mut self.rng));
        self.rows.cut(&span, cut);
        self.replace(engine, version::versions_in(&span));
        "a new copy"
    }

    /// A repair may begin within a row, but not within its versions at or below the horizon.
    fn replace_from_peer(&mut self, engine: &RocksEngine) -> &'static str {
        let span = some_span(&mut self.rng);
        let mut versions = version::versions_in(&span);
        if self.rng.chance(1, 2) {
            let at = self.rows.some_time(self.rows.horizon, &mut self.rng);
            versions.start = Key::new(version::encode(span.start.as_bytes(), at));
        }
        self.replace(engine, versions);
        "the rows of a peer"
    }

    /// Deletes a span of versions, and writes all that the model has in it.
    fn replace(&mut self, engine: &RocksEngine, versions: Span) {
        let within = self.rows.versions.iter().filter(|(key, _)| versions.contains(key));
        let within: Vec<Version> = within.map(|(_, version)| version.clone()).collect();
        let mut batch = WriteBatch::new();
        batch.delete_span(Family::Data, versions);
        batch.may_replace_rows();
        self.write(engine, &batch);
        if !within.is_empty() && self.rng.chance(1, 2) {
            self.ingest(engine, sorted_file(engine, within.iter()));
        } else {
            self.put(engine, within);
        }
    }

    fn purge(&mut self, engine: &RocksEngine) -> &'static str {
        self.finish_all(engine);
        let span = some_member(&mut self.rng);
        let directories = mvcc::directories_in(engine, &span, usize::MAX).unwrap().prefixes;
        let section = |prefix: &Key| family::section(prefix.as_bytes(), span.member().unwrap());
        let (sections, mut batch) = (directories.iter().map(section).collect::<Vec<_>>(), WriteBatch::new());
        Erasure::of(engine, &sections).unwrap().write(&mut batch);
        self.write(engine, &batch);
        self.rows.versions.retain(|_, version| !span.contains(version.key.as_bytes()));
        "a purge"
    }

    fn shift(&mut self, engine: &RocksEngine) {
        let by = Duration::from_nanos(1 + self.rng.below(30));
        let (mut cursor, mut batch) = (engine.cursor(Family::Data, &Span::ALL), WriteBatch::new());
        let mut more = cursor.last().unwrap();
        while more {
            let (key, stored) = mvcc::shifted_version(cursor.key(), cursor.value(), by).unwrap();
            batch.delete(Family::Data, cursor.key().to_vec());
            batch.put(Family::Data, key, stored);
            more = cursor.prev().unwrap();
        }
        self.write(engine, &batch);

        let (old, back) = (std::mem::take(&mut self.rows), |at: Timestamp| at.shifted_back(by));
        (self.rows.horizon, self.rows.now) = (back(old.horizon), back(old.now));
        self.rows.shown = old.shown.into_iter().map(|(mark, shown)| (back(mark), shown.map(back))).collect();
        for version in old.versions.into_values() {
            self.rows.insert(Version { at: back(version.at), mark: version.mark.map(back), ..version });
        }
    }

    fn extend_and_truncate_log(&mut self, engine: &RocksEngine) -> &'static str {
        let (mut batch, end) = (WriteBatch::new(), self.log.end + 1 + self.rng.below(5));
        (self.log.end..end).for_each(|slot| batch.put(Family::Log, slot.to_be_bytes().to_vec(), "entry"));
        self.log = self.log.start + self.rng.below(end - self.log.start)..end;
        let [first, kept] = [0, self.log.start].map(|slot| Key::copy_from(&slot.to_be_bytes()));
        batch.delete_span(Family::Log, Span::new(first.clone(), Some(kept)));
        self.write(engine, &batch);
        engine.db().flush_cf(engine.handle(Family::Log)).unwrap();
        if let Some(last) = self.log.start.checked_sub(1) {
            engine.drop_files(Family::Log, first.as_bytes(), &last.to_be_bytes());
        }
        "a truncation of the log"
    }
}
