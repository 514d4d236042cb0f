//! The model: every version that was written and not erased, in a plain map.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_keys::{Direction, IndexId, KeyBuilder, TableId, family};
use meridian_mvcc::Marks;
use meridian_types::{FamilyMember, Key, SeededRng, Span, Timestamp};

/// The keys are those of a family, so that a member can be purged. The id has a zero byte, which versions escape.
const FAMILY: TableId = TableId::new(256);
const MEMBERS: [u32; 2] = [17, 300];
const ROWS_PER_MEMBER: u64 = 3;
pub(super) const KEYS: u64 = 5 * 2 * ROWS_PER_MEMBER;

/// The keys ascend with their numbers.
pub(super) fn key(number: u64) -> Key {
    let (section, row) = (number / ROWS_PER_MEMBER, number % ROWS_PER_MEMBER);
    let mut key = KeyBuilder::index(FAMILY, family::INDEX);
    key.push_int((section / 2) as i64, Direction::Ascending);
    key.push_child(TableId::new(MEMBERS[(section % 2) as usize].into()), IndexId::new(1));
    key.push_int(row as i64, Direction::Ascending);
    key.finish()
}

pub(super) fn all_keys() -> Span {
    family::bounds(FAMILY)
}

pub(super) fn some_span(rng: &mut SeededRng) -> Span {
    let first = rng.below(KEYS);
    Span::new(key(first), Some(key(first + 1 + rng.below(KEYS - first))))
}

pub(super) fn some_member(rng: &mut SeededRng) -> Span {
    all_keys().of_member(FamilyMember::from_numbers(MEMBERS[rng.below(2) as usize], 1))
}

#[derive(Clone)]
pub(super) struct Version {
    pub(super) key: Key,
    pub(super) at: Timestamp,
    pub(super) mark: Option<Timestamp>,
    /// `None` for a tombstone.
    pub(super) value: Option<Bytes>,
}

impl Version {
    /// Its key and value in the engine.
    pub(super) fn stored(&self) -> (Vec<u8>, Vec<u8>) {
        let (mut key, mut stored) = (Vec::new(), Vec::new());
        let (out, row, value) = ((&mut key, &mut stored), self.key.as_bytes(), self.value.as_deref());
        match self.mark {
            Some(mark) => meridian_mvcc::push_hidden(out, row, (self.at, mark), value),
            None => meridian_mvcc::push_version(out, row, self.at, value),
        }
        (key, stored)
    }
}

#[derive(Clone, Default)]
pub(super) struct Rows {
    /// By their keys in the engine, so each row's newest comes first.
    pub(super) versions: BTreeMap<Vec<u8>, Version>,
    /// When the loads above the horizon have committed.
    pub(super) shown: BTreeMap<Timestamp, Option<Timestamp>>,
    pub(super) horizon: Timestamp,
    pub(super) now: Timestamp,
}

impl Rows {
    pub(super) fn insert(&mut self, version: Version) {
        self.versions.insert(version.stored().0, version);
    }

    pub(super) fn marks(&self) -> Marks {
        Marks { shown: self.shown.clone(), settled: self.horizon }
    }

    /// When a version became visible; `None` while it is hidden.
    fn since(shown: &BTreeMap<Timestamp, Option<Timestamp>>, version: &Version) -> Option<Timestamp> {
        version.mark.and_then(|mark| shown.get(&mark).copied()).unwrap_or(Some(version.at))
    }

    /// Forgets the commits above `cut` in a span.
    pub(super) fn cut(&mut self, span: &Span, cut: Timestamp) {
        self.versions.retain(|_, version| {
            !span.contains(version.key.as_bytes()) || Self::since(&self.shown, version) <= Some(cut)
        });
    }

    /// The rows that a read at `at` sees.
    pub(super) fn read(&self, at: Timestamp) -> BTreeMap<Key, Bytes> {
        let mut newest = BTreeMap::new();
        for version in self.versions.values() {
            if Self::since(&self.shown, version).is_some_and(|since| since <= at) {
                newest.entry(&version.key).or_insert(&version.value);
            }
        }
        newest.into_iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect()
    }

    /// A timestamp from `earliest` to now.
    pub(super) fn some_time(&self, earliest: Timestamp, rng: &mut SeededRng) -> Timestamp {
        Timestamp::from_nanos(earliest.as_nanos() + rng.below(self.now.since(earliest).as_nanos() + 1))
    }
}
