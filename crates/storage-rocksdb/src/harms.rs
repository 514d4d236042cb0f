//! Each harm to each file of both engines. The engine mends it, fences the keys or does not open: it never shows fewer.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use meridian_keys::version;
use meridian_storage::{Durability, Engine, Family, Holes, Reader, StorageError, WriteBatch};
use meridian_types::{Span, Timestamp};

use crate::encryption::StoredFile;
use crate::encryption::tests::new_keys;
use crate::fragments::{self, masked};
use crate::{Options, RocksEngine, SharedCache, restore_current, restore_manifest};

/// The files of a folder, by name.
type Image = BTreeMap<String, Vec<u8>>;

type Written = Vec<(Family, Vec<u8>, Vec<u8>)>;

struct Bench {
    root: PathBuf,
    folder: PathBuf,
    options: Options,
}

impl Bench {
    fn new(name: &str, role: fn(SharedCache) -> Options, is_encrypted: bool) -> Bench {
        let root = std::env::temp_dir().join(format!("meridian-harms-{name}-{}", std::process::id()));
        let usual = role(SharedCache::new(1 << 20));
        let options = Options {
            keys: is_encrypted.then(|| new_keys(&root)),
            ballast: false,
            wal_ahead_bytes: usual.wal_ahead_bytes.min(64 << 10),
            ..usual
        };
        Bench { folder: root.join("engine"), root, options }
    }

    /// The files that `kill -9` would leave at this moment.
    fn image(&self) -> Image {
        let entries = fs::read_dir(&self.folder).unwrap().map(Result::unwrap);
        // This skips folders, and obsolete files that have just been deleted.
        entries
            .filter_map(|entry| Some((entry.file_name().into_string().ok()?, fs::read(entry.path()).ok()?)))
            .collect()
    }

    fn put_back(&self, image: &Image) {
        fs::remove_dir_all(&self.folder).unwrap();
        fs::create_dir(&self.folder).unwrap();
        image.iter().for_each(|(name, bytes)| fs::write(self.folder.join(name), bytes).unwrap());
    }

    /// Opens the engine as a node with peers does.
    fn open(&self) -> Result<(RocksEngine, Holes), StorageError> {
        let (keys, mut holes) = (self.options.keys.as_deref(), Holes::default());
        restore_manifest(&self.folder, keys)?;
        restore_current(&self.folder, keys)?;
        let engine = if self.options.all_synced {
            RocksEngine::open(&self.folder, &self.options)?
        } else {
            RocksEngine::open_mending(&self.folder, &self.options, &mut |hole| {
                holes.insert(hole.clone());
                Ok(())
            })?
        };
        Ok((engine, holes))
    }

    /// The lengths at which the file would end with a record. There are none for tables.
    fn borders(&self, name: &str) -> Vec<usize> {
        let log = name.strip_suffix(".log").map(|number| number.parse().unwrap());
        if log.is_none() && !name.starts_with("MANIFEST") {
            return Vec::new();
        }
        let path = self.folder.join(name);
        let contents = StoredFile::read(&path, self.options.keys.as_deref()).unwrap();
        let header = fs::read(&path).unwrap().len() - contents.len();
        fragments::records(&contents, 0, log).map(|(_, end)| header + end).collect()
    }

    fn logs(&self) -> Vec<String> {
        self.image().into_keys().filter(|name| name.ends_with(".log")).collect()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.root).ok();
    }
}

fn put(engine: &RocksEngine, family: Family, key: &[u8], value: &[u8], durability: Durability) {
    let mut batch = WriteBatch::new();
    batch.put(family, key.to_vec(), value.to_vec());
    engine.write(batch, durability).unwrap();
}

/// Leaves tables, a blob, and three files of the log that are all needed. Returns images from along the way, too.
fn fill(bench: &Bench, engine: &RocksEngine) -> (Written, Vec<Image>) {
    let (mut written, mut images) = (Written::new(), Vec::new());
    let is_log = bench.options.all_synced;
    let flushed = if is_log { Family::Log } else { Family::State };
    for round in 0..4u8 {
        for step in 0..4u8 {
            let family = if step % 2 == 0 { flushed } else { Family::Node };
            let value = vec![round + step; if step == 1 { 20_000 } else { 300 }];
            put(engine, family, &[round, step], &value, Durability::Buffered);
            written.push((family, vec![round, step], value));
            if step == 1 {
                images.push(bench.image());
            }
        }
        engine.sync().unwrap();
        if !is_log && round > 0 {
            let row = version::encode(b"ingested", Timestamp::from_nanos(5));
            let mut rows = Some((row.clone(), vec![round]));
            let mut next = |key: &mut Vec<u8>, value: &mut Vec<u8>| {
                rows.take().map(|found| (*key, *value) = found).is_some()
            };
            let mut batch = WriteBatch::new();
            batch.put(Family::Files, vec![round], engine.sorted_file(usize::MAX, &mut next).unwrap());
            if round == 3 {
                written.push((Family::Data, row, vec![round]));
            }
            engine.write(batch, Durability::Synced).unwrap();
        }
        match round {
            0 => engine.switch_log().unwrap(),
            1 | 2 => engine.db().flush_cf(engine.handle(flushed)).unwrap(),
            _ => {}
        }
        if !is_log {
            // The files overlap, so the later ones take sequence numbers: between two logs, and after the last record.
            engine.place(&Span::ALL).unwrap();
        }
    }
    (written, images)
}

/// The harms to one file, each with what it leaves.
fn harms(name: &str, sound: &[u8], borders: &[usize], earlier: &[Image]) -> Vec<(String, Option<Vec<u8>>)> {
    let mut harms = vec![("removed".to_owned(), None), ("emptied".to_owned(), Some(Vec::new()))];
    // A recycled log has earlier contents behind its records.
    let end = borders.last().copied().unwrap_or(sound.len());
    if end == 0 {
        return harms;
    }
    let cuts = borders.iter().rev().skip(1).take(2).copied().chain([end - 3]);
    harms.extend(cuts.map(|at| (format!("cut at {at}"), Some(sound[..at].to_vec()))));
    let within_first = borders.first().map_or(end / 2, |first| first - 9);
    for (at, bits) in [(within_first, 4), (end - 2, 4), (within_first, 0x5b), (end - 2, 0x5b)] {
        let mut bytes = sound.to_vec();
        bytes[at] ^= bits;
        let kind = if bits == 4 { "a bit" } else { "a byte" };
        harms.push((format!("{kind} at {at}"), Some(bytes)));
    }
    let older = earlier.iter().rev().filter_map(|image| image.get(name)).find(|older| *older != sound);
    harms.extend(older.map(|older| ("an older copy".to_owned(), Some(older.clone()))));
    harms
}

/// Returns `true` if all is served, and `false` if something is refused.
fn is_served(bench: &Bench, image: &Image, written: &Written, case: &str) -> bool {
    bench.put_back(image);
    let (engine, holes) = match bench.open() {
        Ok(opened) => opened,
        Err(StorageError::Corruption { .. }) => return false,
        Err(error) => panic!("{case}: the node would neither mend nor rejoin: {error}"),
    };
    let mut is_all = true;
    for (family, key, value) in written {
        match holes.check(*family, key).and_then(|()| engine.get(*family, key)) {
            Ok(found) => assert!(found.as_deref() == Some(&value[..]), "{case}: {key:?} is lost in silence"),
            Err(_) => is_all = false,
        }
    }
    is_all
}

fn try_all_harms(bench: &Bench, is_killed: bool) {
    let (engine, _) = bench.open().unwrap();
    let (written, earlier) = fill(bench, &engine);
    let killed = bench.image();
    drop(engine);
    let sound = if is_killed { killed } else { bench.image() };
    assert!(is_served(bench, &sound, &written, "no harm"));

    bench.put_back(&sound);
    assert!(
        bench.logs().len() >= 3 && sound.keys().any(|name| name.ends_with(".blob")),
        "{:?}",
        sound.keys()
    );
    let all: Vec<_> = sound
        .iter()
        .map(|(name, bytes)| (name, harms(name, bytes, &bench.borders(name), &earlier)))
        .collect();
    let has_keys = |name: &str| [".log", ".sst", ".blob", "MANIFEST"].iter().any(|kind| name.contains(kind));
    // Tables are alike, and `bad_blocks` has their details. Of the files without keys, three are read.
    let table = sound.keys().rfind(|name| name.ends_with(".sst")).unwrap();
    for (name, harms) in all {
        let is_tried_in_full = match name.as_str() {
            "CURRENT" | "IDENTITY" | "reach" => true,
            other => has_keys(other) && (name == table || !other.ends_with(".sst")),
        };
        for (harm, left) in harms.into_iter().take(if is_tried_in_full { usize::MAX } else { 1 }) {
            let mut image = sound.clone();
            image.remove(name);
            image.extend(left.map(|bytes| (name.clone(), bytes)));
            let case = format!("{name}, {harm}");
            let is_restored =
                name.starts_with("MANIFEST") || (name.ends_with(".log") && !bench.options.all_synced);
            let must_serve = !has_keys(name) || (is_restored && harm.starts_with("a bit"));
            assert!(is_served(bench, &image, &written, &case) || !must_serve, "{case}: it is not mended");
        }
    }
    for kinds in [&[".log"][..], &[".log", "reach"], &[".log", ".sst", "CURRENT", "MANIFEST"]] {
        let mut image = sound.clone();
        image.retain(|name, _| !kinds.iter().any(|kind| name.contains(kind)));
        assert!(!is_served(bench, &image, &written, &format!("without {kinds:?}")));
    }
}

#[test]
fn no_harm_makes_the_log_engine_forget() {
    try_all_harms(&Bench::new("log", Options::log, false), true);
}

#[test]
fn no_harm_makes_an_encrypted_log_engine_forget_after_a_clean_stop() {
    try_all_harms(&Bench::new("log-encrypted", Options::log, true), false);
}

#[test]
fn no_harm_makes_the_data_engine_show_fewer_keys_after_a_clean_stop() {
    try_all_harms(&Bench::new("data", Options::data, false), false);
}

#[test]
fn no_harm_makes_an_encrypted_data_engine_show_fewer_keys() {
    try_all_harms(&Bench::new("data-encrypted", Options::data, true), true);
}

#[test]
fn a_cut_in_a_closed_log_is_noticed_without_reach() {
    let bench = Bench::new("closed", Options::data, false);
    let (engine, _) = bench.open().unwrap();
    let written: Written = [Family::State, Family::Node, Family::Node]
        .into_iter()
        .zip(0..)
        .map(|(family, n)| (family, vec![n], vec![n]))
        .collect();
    written.iter().for_each(|(family, key, value)| put(&engine, *family, key, value, Durability::Synced));
    // The table has only the first change, and so says nothing of the later ones.
    engine.db().flush_cf(engine.handle(Family::State)).unwrap();
    put(&engine, Family::Node, b"next", b"log", Durability::Synced);
    drop(engine);
    let (mut image, logs) = (bench.image(), bench.logs());
    let closed = &logs[logs.len() - 2];
    image.remove("reach");
    image.get_mut(closed).unwrap().truncate(bench.borders(closed)[1]);
    assert!(!is_served(&bench, &image, &written, "a closed log, cut"));
}

/// Earlier releases leave no `reach`.
#[test]
fn a_missing_log_is_noticed_from_the_other_files_alone() {
    let bench = Bench::new("unaided", Options::data, false);
    let (written, _) = fill(&bench, &bench.open().unwrap().0);
    let (mut sound, logs) = (bench.image(), bench.logs());
    sound.remove("reach");
    assert!(is_served(&bench, &sound, &written, "no harm"));
    for name in logs.iter().rev().skip(1).take(2) {
        let mut image = sound.clone();
        image.remove(name);
        assert!(!is_served(&bench, &image, &written, name));
    }
}

#[test]
fn an_operator_can_give_up_lost_writes_and_keeps_the_later_ones() {
    let bench = Bench::new("given-up", Options::data, true);
    fill(&bench, &bench.open().unwrap().0);
    fs::remove_file(bench.folder.join(bench.logs().iter().rev().nth(1).unwrap())).unwrap();
    assert!(RocksEngine::lost_writes(&bench.folder, &bench.options).unwrap().is_some());
    RocksEngine::give_up_lost_writes(&bench.folder, &bench.options).unwrap();
    let (engine, _) = bench.open().unwrap();
    assert_eq!(
        [1, 2, 3].map(|round| engine.get(Family::Node, &[round, 3]).unwrap().is_some()),
        [true, false, true]
    );
}

#[test]
fn a_loss_of_power_leaves_a_prefix_although_it_spares_a_later_file() {
    let mut bench = Bench::new("power", Options::data, false);
    // This family flushes only at its second full memtable, so nothing syncs the first file.
    bench.options.families.push(Family::Log);
    bench.options.state_memtable_bytes = 256 << 10;
    let (engine, _) = bench.open().unwrap();
    let mut rows = 0u8;
    while bench.logs().len() < 2 {
        let durability = if rows == 2 { Durability::Synced } else { Durability::Buffered };
        put(&engine, Family::Log, &[rows], &[rows; 8_000], durability);
        rows += 1;
    }
    drop(engine);
    let (sound, first) = (bench.image(), bench.logs().remove(0));
    let borders = bench.borders(&first);
    for (spared, expected) in [(2, None), (3, Some(3)), (5, Some(5)), (borders.len(), Some(rows))] {
        let mut image = sound.clone();
        image.get_mut(&first).unwrap().truncate(borders[spared - 1]);
        bench.put_back(&image);
        let found = bench.open().ok().map(|(engine, _)| {
            (0..rows).filter(|row| engine.get(Family::Log, &[*row]).unwrap().is_some()).collect::<Vec<_>>()
        });
        assert_eq!(found, expected.map(|rows| (0..rows).collect()), "{spared} records");
    }
}

/// A fragment with a whole record, as a user could store it.
fn fragment(log: Option<u32>, record: &[u8]) -> Vec<u8> {
    let mut covered = log.map_or(vec![1], |log| [&[5], &log.to_le_bytes()[..]].concat());
    covered.extend_from_slice(record);
    [&masked(crc32c::crc32c(&covered)).to_le_bytes()[..], &(record.len() as u16).to_le_bytes(), &covered]
        .concat()
}

#[test]
fn a_value_in_the_tail_of_a_recycled_log_is_neither_replayed_nor_taken_for_damage() {
    for role in [Options::log, Options::data] {
        let bench = Bench::new("tail", role, false);
        let (engine, _) = bench.open().unwrap();
        put(&engine, Family::Node, b"key", b"written", Durability::Synced);
        let mut batch = rocksdb::WriteBatch::default();
        batch.put_cf(engine.handle(Family::Node), b"key", b"stored");
        let record = [&(engine.db().latest_sequence_number() + 1).to_le_bytes(), &batch.data()[8..]].concat();
        drop(engine);
        let (sound, newest) = (bench.image(), bench.logs().pop().unwrap());
        let number = newest.trim_end_matches(".log").parse().ok();
        let end = bench.borders(&newest).pop().unwrap();
        for (log, distance) in [(number, 0), (None, 0), (number, 1), (number, 7)] {
            let mut image = sound.clone();
            let file = image.get_mut(&newest).unwrap();
            file.truncate(end);
            file.resize(end + distance, 0);
            file.extend(fragment(log, &record).repeat(3));
            let written = vec![(Family::Node, b"key".to_vec(), b"written".to_vec())];
            assert!(is_served(&bench, &image, &written, &format!("{log:?} at {distance}")));
        }
    }
}

#[test]
fn a_key_in_a_torn_record_of_the_manifest_is_not_taken_for_damage() {
    let bench = Bench::new("torn", Options::data, false);
    let (written, _) = fill(&bench, &bench.open().unwrap().0);
    let mut image = bench.image();
    let (_, manifest) = image.iter_mut().find(|(name, _)| name.starts_with("MANIFEST")).unwrap();
    manifest.extend(&fragment(None, &fragment(None, b"key").repeat(9))[..50]);
    assert!(is_served(&bench, &image, &written, "a torn record"));
}
