//! Compares an engine with the model, by each way of reading.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use meridian_mvcc::ScanOptions;
use meridian_storage::{Cursor, Engine, Family, Reader};
use meridian_types::{Key, SeededRng, Span, Timestamp};

use super::rows::{KEYS, Rows, all_keys, key};
use super::tuning;
use crate::RocksEngine;

fn keys_of(mut cursor: Box<dyn Cursor + '_>) -> BTreeSet<Vec<u8>> {
    let (mut keys, mut more) = (BTreeSet::new(), cursor.first().unwrap());
    while more {
        keys.insert(cursor.key().to_vec());
        more = cursor.next().unwrap();
    }
    keys
}

fn scan(reader: &dyn Reader, rows: &Rows, at: Timestamp, reverse: bool) -> BTreeMap<Key, Bytes> {
    let (mut found, mut rest, marks) = (BTreeMap::new(), Some(all_keys()), rows.marks());
    while let Some(span) = &rest {
        let marks = Some(&marks);
        let options = ScanOptions { span, at, reverse, limit_rows: 16, limit_bytes: usize::MAX, marks };
        let page = meridian_mvcc::scan(reader, &options).unwrap();
        found.extend(
            page.rows.iter().map(|(key, value)| (Key::copy_from(key), Bytes::copy_from_slice(value))),
        );
        rest = page.resume;
    }
    found
}

/// Scans, lookups through the bloom filters, and the search that skips files by their timestamps.
pub(super) fn reads(reader: &dyn Reader, rows: &Rows, rng: &mut SeededRng) -> Result<(), String> {
    let marks = rows.marks();
    let at = if rng.chance(1, 2) { rows.horizon } else { rows.some_time(rows.horizon, rng) };
    let (wanted, scanned) = (rows.read(at), scan(reader, rows, at, rng.chance(1, 2)));
    let mut lookups = meridian_mvcc::Rows::new(reader, Some(&marks));
    for number in 0..KEYS {
        let key = key(number);
        let (how, found) = match rng.below(8) {
            0 => ("get", meridian_mvcc::get_marked(reader, key.as_bytes(), at, Some(&marks)).unwrap()),
            1 => ("lookup", lookups.get(key.as_bytes(), at).unwrap()),
            _ => ("scan", scanned.get(&key).map(|value| (at, value.clone()))),
        };
        let (found, wanted) = (found.map(|(_, value)| value), wanted.get(&key));
        if found.as_ref() != wanted {
            let [found, wanted] = [found.as_ref(), wanted].map(|value| value.map(|value| value.slice(..8)));
            return Err(format!("a {how} of row {number} at {at} finds {found:?}, not {wanted:?}"));
        }
    }
    let shown = keys_of(reader.versions_above(&Span::ALL, at));
    match rows.versions.iter().find(|(stored, version)| version.at > at && !shown.contains(*stored)) {
        Some((_, version)) => Err(format!("the versions above {at} lack one at {}", version.at)),
        None => Ok(()),
    }
}

/// The log has its entries. Truncated ones may come back when files are dropped.
pub(super) fn log(engine: &RocksEngine, entries: &Range<u64>) -> Result<(), String> {
    let kept = Span::new(Key::copy_from(&entries.start.to_be_bytes()), None);
    let wanted: BTreeSet<Vec<u8>> = entries.clone().map(|slot| slot.to_be_bytes().to_vec()).collect();
    let found = keys_of(engine.cursor(Family::Log, &kept));
    if found == wanted { Ok(()) } else { Err(format!("the log has {} entries of {entries:?}", found.len())) }
}

/// After a vacuum at the present and a compaction, the files have one entry for each row, and no deletion marker.
pub(super) fn nothing_is_left(engine: &RocksEngine, rows: &Rows) -> Result<(), String> {
    let (versions, live) =
        (keys_of(engine.cursor(Family::Data, &Span::ALL)).len(), rows.read(rows.now).len());
    if versions != live {
        return Err(format!("the vacuum leaves {versions} versions of {live} rows"));
    }
    // Another compaction could carry markers past this one.
    tuning::pause_compactions(engine, true);
    tuning::await_compactions(engine);
    // The first may write range deletions into an upper level, and then only move that file down.
    (0..2).for_each(|_| engine.reclaim(Family::Data, &Span::ALL));
    let files = engine.db().live_files().unwrap();
    let of_rows = files.iter().filter(|file| file.column_family_name == Family::Data.name());
    let entries = of_rows.map(|file| file.num_entries).sum::<u64>();
    if entries == live as u64 {
        Ok(())
    } else {
        Err(format!("the files keep {entries} entries for {live} rows"))
    }
}
