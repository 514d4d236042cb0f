//! What was committed to the rows of a span, with what was there before.
//!
//! ```text
//!   row a    90: "z"   60: -   50: "y"   20: "x"       after 30, up to 70
//!                      ^^^^^^^^^^^^^^^                 60: "y" was deleted
//!                                                      50: "x" became "y"
//! ```
//! A transaction that has hidden several versions of a row has changed it once, from what was there before it to the newest one.

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{Cursor, Reader, StorageError};
use meridian_tuning::tunable;
use meridian_types::{Change, ChangePosition, ChangesPage, FirstChanges, Key, Span, Timestamp};

use crate::member::{MemberFilter, SKIPS_MAX};
use crate::{Marks, corrupt, leave_row, shown_since, split, split_stored};

tunable! {
    /// So many versions are looked at for one page: some ten milliseconds' work.
    const LOOKED_AT_MAX: usize = 16_384, small = 4;
    /// A page also ends with the row that brings its changes to this size. A caller that allows more thus gets all changes of
    /// the first rows, and can read a span once, in the order of keys.
    const TAKEN_BYTES_MAX: usize = 4 << 20, small = 256;
}

/// Which changes are looked for.
#[derive(Clone, Debug)]
pub struct HistoryOptions<'a> {
    /// Of which keys.
    pub span: &'a Span,
    /// Those that come after this place.
    pub after: ChangePosition,
    /// And not behind this one.
    pub end: ChangePosition,
    /// As in [`meridian_types::ChangesRequest`].
    pub max_bytes: usize,
    /// The only keys of the span that can have changed, in order, where they are known.
    pub keys: Option<&'a [Key]>,
    /// Which versions are hidden; `None` where none is.
    pub marks: Option<&'a Marks>,
}

impl HistoryOptions<'_> {
    /// A timestamp below the stored timestamps of all wanted versions. Those of a load lie before its commit.
    fn floor(&self) -> Timestamp {
        let after = self.after.snapshot();
        let mut marks = self.marks.into_iter().flat_map(|marks| &marks.shown);
        let oldest = marks.find(|(_, shown)| shown.is_some_and(|shown| shown > after));
        oldest.map_or(after, |(mark, _)| after.min(mark.prev()))
    }
}

/// Reads changes of the first rows of a span. The page is about the keys before those that are left.
pub fn history<R: Reader + ?Sized>(
    reader: &R,
    options: &HistoryOptions<'_>,
) -> Result<(ChangesPage, Option<Span>), StorageError> {
    let page = FirstChanges::new(options.after.clone(), options.end.clone(), options.max_bytes);
    let mut history = History { options, page, looked_at: 0, taken_bytes: 0 };
    let rest = if options.span.is_empty() {
        None
    } else if let Some(keys) = options.keys {
        history.of_keys(&mut *reader.rows(), keys)?
    } else {
        let floor = options.floor();
        let mut finder = reader.versions_above(&version::versions_in(options.span), floor);
        let mut filter = MemberFilter::new(options.span.member(), SKIPS_MAX.get());
        let rest =
            filter.read(&mut *finder, |finder| history.of_found(finder, floor, &mut *reader.rows()))?;
        rest.or(filter.stopped_at)
    };
    let rest = rest.map(|start| options.span.starting_at(start)).filter(|rest| !rest.is_empty());
    Ok((history.page.finish(), rest))
}

struct History<'a> {
    options: &'a HistoryOptions<'a>,
    page: FirstChanges,
    looked_at: usize,
    taken_bytes: usize,
}

impl History<'_> {
    fn is_enough(&self) -> bool {
        LOOKED_AT_MAX.is_reached_by(self.looked_at) || TAKEN_BYTES_MAX.is_reached_by(self.taken_bytes)
    }

    fn take(&mut self, change: Change) {
        self.taken_bytes += change.bytes();
        self.page.push(change);
    }

    /// Both return the first key that was not looked at, if there is one.
    fn of_keys(&mut self, cursor: &mut dyn Cursor, keys: &[Key]) -> Result<Option<Key>, StorageError> {
        let mut row = Vec::new();
        for key in keys {
            if self.is_enough() {
                return Ok(Some(key.clone()));
            }
            row.clear();
            version::push_row_prefix(&mut row, key.as_bytes());
            self.of_row(cursor, &mut row)?;
        }
        Ok(None)
    }

    /// `finder` only names the rows with a version above `floor`. It may lack files, so `rows` reads them.
    fn of_found(
        &mut self,
        finder: &mut dyn Cursor,
        floor: Timestamp,
        rows: &mut dyn Cursor,
    ) -> Result<Option<Key>, StorageError> {
        let mut row = Vec::new();
        let mut more = finder.first()?;
        while more {
            let (prefix, newest) = split(finder)?;
            if self.is_enough() {
                return version::user_key(prefix).map(Some).map_err(|e| corrupt(prefix, &e.to_string()));
            }
            prefix.clone_into(&mut row);
            self.looked_at += 1;
            if newest > floor {
                self.of_row(rows, &mut row)?;
            }
            more = leave_row(finder, &mut row)?;
        }
        Ok(None)
    }

    /// Takes in the changes of the row with this prefix.
    fn of_row(&mut self, cursor: &mut dyn Cursor, row: &mut Vec<u8>) -> Result<(), StorageError> {
        let key = version::user_key(row).map_err(|e| corrupt(row, &e.to_string()))?;
        // The change whose value before is still to come.
        let mut open: Option<(Timestamp, Option<Bytes>)> = None;
        let mut more = seek_version(cursor, row, self.options.end.at)?;
        while more && cursor.key().starts_with(row) {
            self.looked_at += 1;
            let (_, commit) = split(cursor)?;
            let (mark, value) = split_stored(cursor.value(), cursor.key())?;
            let shown = shown_since(mark, commit, self.options.marks);
            let shown = shown.filter(|at| open.as_ref().is_none_or(|(newer, _)| at < newer));
            if let Some(at) = shown {
                let value = || value.map(Bytes::copy_from_slice);
                if let Some((newer, after)) = open.take() {
                    self.take(Change { at: newer, key: key.clone(), value: after, before: value() });
                }
                if self.page.wants(at, key.as_bytes()) {
                    open = Some((at, value()));
                } else if self.options.after.includes(at, key.as_bytes()) {
                    break;
                }
            }
            more = cursor.next()?;
        }
        if let Some((at, value)) = open {
            self.take(Change { at, key, value, before: None });
        }
        Ok(())
    }
}

/// Seeks to the newest version of `row` at or below `at`, or to what lies behind the row.
fn seek_version(cursor: &mut dyn Cursor, row: &mut Vec<u8>, at: Timestamp) -> Result<bool, StorageError> {
    let len = row.len();
    version::push_timestamp(row, at);
    let more = cursor.seek(row);
    row.truncate(len);
    more
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use meridian_storage::{Durability, Engine, MemoryEngine, WriteBatch};
    use meridian_types::SeededRng;

    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp::from_nanos(n)
    }

    /// A change as text: `time key before>after`.
    fn shown(change: &Change) -> String {
        let text =
            |value: &Option<Bytes>| value.as_ref().map_or("-".into(), |v| v.escape_ascii().to_string());
        let key = change.key.as_bytes().escape_ascii();
        format!("{} {key} {}>{}", change.at.as_nanos(), text(&change.before), text(&change.value))
    }

    fn all(engine: &MemoryEngine, keys: Option<&[Key]>, marks: Option<&Marks>, after: u64) -> Vec<String> {
        let (after, end) = (ChangePosition::end_of(ts(after)), ChangePosition::end_of(ts(70)));
        let options = HistoryOptions { span: &Span::ALL, after, end, max_bytes: 10_000, keys, marks };
        let (page, rest) = history(engine, &options).unwrap();
        assert_eq!(rest, None);
        page.changes.iter().map(shown).collect()
    }

    #[test]
    fn changes_have_what_was_there_before() {
        let engine = MemoryEngine::new();
        let mut batch = WriteBatch::new();
        for (at, value) in [(20, Some("x")), (50, Some("y")), (60, None), (90, Some("z"))] {
            crate::write_version(&mut batch, b"a", ts(at), value.map(str::as_bytes));
        }
        crate::put_version(&mut batch, b"b", ts(10), b"old");
        crate::put_version(&mut batch, b"c", ts(55), b"new");
        engine.write(batch, Durability::Buffered).unwrap();
        let expected = ["50 a x>y", "55 c ->new", "60 a y>-"];
        assert_eq!(all(&engine, None, None, 30), expected);
        let keys = [b"a", b"c"].map(|key| Key::copy_from(key));
        assert_eq!(all(&engine, Some(&keys), None, 30), expected);
        assert_eq!(all(&engine, Some(&keys[..1]), None, 50), ["60 a y>-"]);
    }

    #[test]
    fn a_load_changes_a_row_once() {
        let engine = MemoryEngine::new();
        let mut batch = WriteBatch::new();
        crate::put_version(&mut batch, b"a", ts(5), b"old");
        crate::hide_version(&mut batch, b"a", ts(11), ts(10), Some(b"first"));
        crate::hide_version(&mut batch, b"a", ts(12), ts(10), Some(b"second"));
        crate::put_version(&mut batch, b"a", ts(50), b"later");
        engine.write(batch, Durability::Buffered).unwrap();
        let marks = |shown: Option<u64>| Marks {
            shown: BTreeMap::from([(ts(10), shown.map(ts))]),
            settled: Timestamp::ZERO,
        };
        let expected = ["40 a old>second", "50 a second>later"];
        assert_eq!(all(&engine, None, Some(&marks(Some(40))), 30), expected);
        assert_eq!(all(&engine, None, Some(&marks(None)), 30), ["50 a old>later"]);
    }

    #[test]
    fn pages_by_key_and_time_have_every_change_once() {
        for seed in 0..60 {
            let mut rng = SeededRng::new(seed);
            let engine = MemoryEngine::new();
            let mut batch = WriteBatch::new();
            let mut rows: BTreeMap<Vec<u8>, BTreeMap<u64, Option<Bytes>>> = BTreeMap::new();
            for _ in 0..rng.below(200) {
                let (key, at) = (vec![b'a', rng.below(9) as u8], 1 + rng.below(90));
                let value = (rng.below(4) > 0).then(|| Bytes::from(vec![b'v'; rng.below(40) as usize]));
                crate::write_version(&mut batch, &key, ts(at), value.as_deref());
                rows.entry(key).or_default().insert(at, value);
            }
            engine.write(batch, Durability::Buffered).unwrap();
            let (from, to) = (rng.below(60), 30 + rng.below(60));
            let mut expected = Vec::new();
            for (key, versions) in &rows {
                let mut before = None;
                for (at, value) in versions {
                    let change =
                        Change { at: ts(*at), key: Key::copy_from(key), value: value.clone(), before };
                    before = value.clone();
                    if from < *at && *at <= to && (change.value.is_some() || change.before.is_some()) {
                        expected.push(change);
                    }
                }
            }
            expected.sort_by_key(|change| (change.at, change.key.clone()));
            let (mut found, mut after) = (Vec::new(), ChangePosition::end_of(ts(from)));
            let end = ChangePosition::end_of(ts(to));
            while after < end {
                let max_bytes = 100 + rng.below(400) as usize;
                let options = HistoryOptions {
                    span: &Span::ALL,
                    after: after.clone(),
                    end: end.clone(),
                    max_bytes,
                    keys: None,
                    marks: None,
                };
                let (page, rest) = history(&engine, &options).unwrap();
                assert_eq!(rest, None);
                found.extend(page.changes);
                after = page.seen;
            }
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
