//! Finds the versions that no read needs any more (docs/decisions/0194).
//!
//! A row's *base* is its newest version at or below the horizon. Reads below the horizon are refused, so the older
//! versions are *shadowed*. A row whose base is a tombstone, and that has nothing above it, is *dead*.
//!
//! ```text
//!              horizon 50
//!   row a    90: "z"  |  40: "y"   30: -   10: "x"        30 and 10 go
//!   row b             |  20: -     10: "x"                10 goes, and then 20
//! ```
//! **I-11. Only code that sees what readers see collects a version.** The search reads through a [`Reader`], so a
//! version that was erased shadows nothing. An engine's compaction sees erased versions too, and must not judge.
//!
//! A row is *hot* if it has so many versions above the horizon that scans seek past the rest.

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{Cursor, Family, Reader, StorageError};
use meridian_types::{Key, Span, Timestamp};

use crate::{STEPS_BEFORE_SEEK, split, split_stored};

/// One of so many tombstones leads a survey to its run. It is prime, so that every index gets its share when rows are
/// deleted one by one.
pub const TOMBSTONES_PER_SAMPLE: usize = 127;

/// The bounds that the caller of a search guarantees.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// Nothing is read below it. No version at or below it is hidden, or will be erased apart from its whole row.
    pub horizon: Timestamp,
    /// No version is still to be written beneath a tombstone at or below it.
    pub floor: Timestamp,
    /// The horizon of an earlier pass. Beneath its base lie only deletion markers and late backfills, and the search
    /// seeks past them in a hot row. So a wrong value delays a collection until the row has cooled, and loses nothing.
    pub swept: Timestamp,
}

impl Expiry {
    /// The bounds of a search that knows of no earlier pass.
    pub fn new(horizon: Timestamp, floor: Timestamp) -> Expiry {
        Expiry { horizon, floor, swept: Timestamp::ZERO }
    }
}

/// The earliest bounds with which another search would find more. [`Timestamp::MAX`] stands for never.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pending {
    /// No version is shadowed before the horizon reaches this.
    pub overwrite: Timestamp,
    /// The oldest tombstone that stays as the newest version of its row.
    pub tombstone: Timestamp,
}

impl Pending {
    /// Nothing will expire.
    pub const NOTHING: Pending = Pending { overwrite: Timestamp::MAX, tombstone: Timestamp::MAX };

    /// The earlier bounds of two spans.
    #[must_use]
    pub fn union(self, other: Pending) -> Pending {
        Pending {
            overwrite: self.overwrite.min(other.overwrite),
            tombstone: self.tombstone.min(other.tombstone),
        }
    }

    /// True if a search with these bounds may find something.
    pub fn is_due(self, expiry: Expiry) -> bool {
        self.overwrite <= expiry.horizon || self.tombstone <= expiry.horizon.min(expiry.floor)
    }
}

/// The result of one step through a span.
#[derive(Debug)]
pub struct Expired {
    /// Keys of versions. Each tombstone follows the versions that it hides, so any prefix may be deleted alone.
    pub versions: Vec<Bytes>,
    /// How many of them belong to hot rows.
    pub hot_versions: usize,
    /// The size of all of them, with the values.
    pub bytes: usize,
    /// The part of `bytes` that dead rows have.
    pub dead_bytes: usize,
    /// The size of the newest versions of the other rows.
    pub kept_bytes: usize,
    /// The versions that stay until the horizon has passed the one above them. A row counts with a few at most.
    pub waiting: usize,
    /// Their size.
    pub waiting_bytes: usize,
    /// The rows that were looked at.
    pub rows: usize,
    /// The bounds at which a later search is due.
    pub pending: Pending,
    /// The prefixes of a sample of the rows whose tombstones have to stay.
    pub sample: Vec<Key>,
    /// The key of the version at which the next step goes on.
    pub resume: Option<Key>,
}

/// Searches about `limit` rows and versions of a span, from its start or from an earlier step's [`Expired::resume`].
pub fn expired_in<R: Reader + ?Sized>(
    reader: &R,
    span: &Span,
    resume: Option<&Key>,
    expiry: Expiry,
    limit: usize,
) -> Result<Expired, StorageError> {
    assert!(span.member().is_none(), "a vacuum takes all members of a family together");
    assert!(limit > 0, "a step must get ahead");
    let mut cursor = reader.cursor(Family::Data, &version::versions_in(span));
    let resume = resume.map(Key::as_bytes);
    // A step begins at the head of its row, so that it finds the base by itself.
    let is_on_key = match resume.and_then(version::row_prefix) {
        Some(row) => cursor.seek(row)?,
        None => cursor.first()?,
    };
    let found = Expired {
        versions: Vec::new(),
        hot_versions: 0,
        bytes: 0,
        dead_bytes: 0,
        kept_bytes: 0,
        waiting: 0,
        waiting_bytes: 0,
        rows: 0,
        pending: Pending::NOTHING,
        sample: Vec::new(),
        resume: None,
    };
    let cursor = &mut *cursor;
    let mut search = Search { cursor, is_on_key, row: Vec::new(), expiry, limit, tombstones: 0, found };
    // A row that reaches the limit by itself ends the step within it.
    while search.is_on_key && search.found.rows + search.found.versions.len() < limit {
        search.visit_row(resume)?;
    }
    let resume = search.is_on_key.then(|| Key::copy_from(search.cursor.key()));
    Ok(Expired { resume, ..search.found })
}

/// How the search has reached a row's base.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Base {
    /// The row has only versions above the horizon.
    Missing,
    Near,
    /// By a seek: the row is hot.
    Far,
}

struct Search<'a> {
    cursor: &'a mut dyn Cursor,
    is_on_key: bool,
    /// The prefix of the row that is being visited.
    row: Vec<u8>,
    expiry: Expiry,
    limit: usize,
    /// How many tombstones had to stay.
    tombstones: usize,
    found: Expired,
}

impl Search<'_> {
    fn is_in_row(&self) -> bool {
        self.is_on_key && self.cursor.key().starts_with(&self.row)
    }

    /// Goes from the newest version of a row to that of the next, unless the row has too many.
    fn visit_row(&mut self, resume: Option<&[u8]>) -> Result<(), StorageError> {
        let (prefix, newest) = split(self.cursor)?;
        prefix.clone_into(&mut self.row);
        let is_deleted = split_stored(self.cursor.value(), self.cursor.key())?.1.is_none();
        let newest_bytes = self.cursor.key().len() + self.cursor.value().len();
        let has_expired = is_deleted && newest <= self.expiry.horizon.min(self.expiry.floor);
        let tombstone = has_expired.then(|| Bytes::copy_from_slice(self.cursor.key()));
        let bytes_before = self.found.bytes;
        self.found.rows += 1;

        let has_listed_all = match self.move_to_base(newest)? {
            Base::Missing => true,
            Base::Near => self.list_shadowed(resume, None)?,
            Base::Far => {
                let before = self.found.versions.len();
                self.list_shadowed(resume, Some(self.expiry.swept))?;
                self.found.hot_versions += self.found.versions.len() - before;
                false
            }
        };
        match tombstone {
            Some(tombstone) if has_listed_all => {
                self.found.versions.push(tombstone);
                self.found.bytes += newest_bytes;
                self.found.dead_bytes += self.found.bytes - bytes_before;
            }
            _ => {
                self.found.kept_bytes += newest_bytes;
                if is_deleted {
                    self.keep_tombstone(newest);
                }
            }
        }
        Ok(())
    }

    /// Passes the versions above the horizon.
    fn move_to_base(&mut self, newest: Timestamp) -> Result<Base, StorageError> {
        let (horizon, mut at, mut steps) = (self.expiry.horizon, newest, 0);
        while at > horizon {
            if steps == STEPS_BEFORE_SEEK.get() {
                // Any of the versions that the seek passes may be the next to shadow another.
                self.found.pending.overwrite = horizon.next();
                let mut base = self.row.clone();
                version::push_timestamp(&mut base, horizon);
                self.is_on_key = self.cursor.seek(&base)?;
                return Ok(if self.is_in_row() { Base::Far } else { Base::Missing });
            }
            self.is_on_key = self.cursor.next()?;
            if !self.is_in_row() {
                return Ok(Base::Missing);
            }
            self.found.pending.overwrite = self.found.pending.overwrite.min(at);
            self.found.waiting += 1;
            self.found.waiting_bytes += self.cursor.key().len() + self.cursor.value().len();
            (at, steps) = (split(self.cursor)?.1, steps + 1);
        }
        Ok(Base::Near)
    }

    /// Lists the versions beneath the base, on which the cursor stands, down to the first at or below `swept`. Returns
    /// `true` if this step has begun at the base and left the row.
    fn list_shadowed(
        &mut self,
        resume: Option<&[u8]>,
        swept: Option<Timestamp>,
    ) -> Result<bool, StorageError> {
        assert!(split(self.cursor)?.1 <= self.expiry.horizon, "I-11: a base lies above the horizon");
        // The engine would step over the deletion markers of all earlier steps.
        let resume = resume.filter(|key| key.starts_with(&self.row) && *key > self.cursor.key());
        self.is_on_key = match resume {
            Some(key) => self.cursor.seek(key)?,
            None => self.next_version(swept)?,
        };
        let most = self.found.versions.len().saturating_add(self.limit);
        while self.is_in_row() && self.found.versions.len() < most {
            self.found.bytes += self.cursor.key().len() + self.cursor.value().len();
            self.found.versions.push(Bytes::copy_from_slice(self.cursor.key()));
            self.is_on_key = self.next_version(swept)?;
        }
        Ok(resume.is_none() && !self.is_in_row())
    }

    /// Goes to the next version, or from one at or below `swept` to the next row.
    fn next_version(&mut self, swept: Option<Timestamp>) -> Result<bool, StorageError> {
        match swept {
            Some(swept) if split(self.cursor)?.1 <= swept => {
                let mut end = self.row.clone();
                version::make_row_end(&mut end);
                self.cursor.seek(&end)
            }
            _ => self.cursor.next(),
        }
    }

    fn keep_tombstone(&mut self, at: Timestamp) {
        self.found.pending.tombstone = self.found.pending.tombstone.min(at);
        self.tombstones += 1;
        if self.tombstones.is_multiple_of(TOMBSTONES_PER_SAMPLE) {
            self.found.sample.push(Key::copy_from(&self.row));
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{Durability, Engine, MemoryEngine, WriteBatch};

    use super::*;

    fn ts(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    /// An engine with one row. A negative timestamp stands for a tombstone.
    fn row(versions: impl IntoIterator<Item = i64>) -> MemoryEngine {
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for at in versions {
            crate::write_version(&mut batch, b"k", ts(at.unsigned_abs()), (at > 0).then_some(&b"v"[..]));
        }
        engine.write(batch, Durability::Buffered).unwrap();
        engine
    }

    /// Vacuums in steps of four. Returns the timestamps that are left, what is pending, and the number of steps.
    fn pass(engine: &MemoryEngine, horizon: u64, floor: u64) -> (Vec<u64>, Pending, usize) {
        pass_within(engine, Expiry::new(ts(horizon), ts(floor)))
    }

    fn pass_within(engine: &MemoryEngine, expiry: Expiry) -> (Vec<u64>, Pending, usize) {
        let (mut resume, mut pending, mut steps) = (None, Pending::NOTHING, 0);
        while steps == 0 || resume.is_some() {
            let expired = expired_in(engine, &Span::ALL, resume.as_ref(), expiry, 4).unwrap();
            let mut batch = WriteBatch::new();
            expired.versions.into_iter().for_each(|key| batch.delete(Family::Data, key));
            engine.write(batch, Durability::Buffered).unwrap();
            (resume, pending, steps) = (expired.resume, pending.union(expired.pending), steps + 1);
        }
        let left = crate::versions(engine, b"k").unwrap().iter().map(|(at, _)| at.as_nanos()).collect();
        (left, pending, steps)
    }

    #[test]
    fn the_base_stays_and_the_next_overwrite_is_pending() {
        let engine = row([10, -30, 50, 70, 90]);
        let pending = Pending { overwrite: ts(70), ..Pending::NOTHING };
        assert_eq!(pass(&engine, 50, 0), (vec![90, 70, 50], pending, 1));
        assert_eq!(pass(&engine, 90, 0), (vec![90], Pending::NOTHING, 1));
        assert_eq!(pass(&row([60]), 50, 50), (vec![60], Pending::NOTHING, 1), "an insert shadows nothing");
    }

    #[test]
    fn versions_beneath_one_above_the_horizon_count_as_waiting() {
        let waiting = |versions: &[i64]| {
            let expiry = Expiry::new(ts(50), ts(50));
            expired_in(&row(versions.to_vec()), &Span::ALL, None, expiry, 100).unwrap().waiting
        };
        assert_eq!([&[60][..], &[10, 40], &[10, 40, -60], &[10, 60, 70]].map(waiting), [0, 0, 1, 2]);
    }

    #[test]
    fn the_floor_keeps_only_the_tombstone() {
        let engine = row([10, 20, -30]);
        assert_eq!(pass(&engine, 50, 29), (vec![30], Pending { tombstone: ts(30), ..Pending::NOTHING }, 1));
        assert_eq!(pass(&engine, 50, 30), (vec![], Pending::NOTHING, 1));
    }

    #[test]
    fn one_pass_empties_a_hot_row_in_bounded_steps() {
        let (left, pending, steps) = pass(&row(1..=100), 81, 0);
        assert_eq!((left, steps), ((81..=100).rev().collect(), 20));
        assert_eq!(pending.overwrite, ts(82));
    }

    #[test]
    fn a_hot_row_is_searched_down_to_the_last_base_and_wholly_once_it_has_cooled() {
        let engine = row([5].into_iter().chain(20..=50));
        let within = |horizon| Expiry { swept: ts(20), ..Expiry::new(ts(horizon), ts(0)) };
        let (left, pending, _) = pass_within(&engine, within(30));
        assert_eq!(left, (30..=50).rev().chain([5]).collect::<Vec<_>>());
        assert!(pending.is_due(within(31)));
        assert_eq!(pass_within(&engine, within(49)).0, [50, 49]);
    }

    #[test]
    fn a_tombstone_goes_only_in_a_step_that_sees_all_beneath_it() {
        let engine = row((1..=10).chain([-11]));
        assert_eq!(pass(&engine, 50, 50), (vec![11], Pending { tombstone: ts(11), ..Pending::NOTHING }, 3));
        assert!(pass(&engine, 50, 50).0.is_empty());
    }
}
