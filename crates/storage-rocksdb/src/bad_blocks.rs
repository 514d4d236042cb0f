//! Tests of engines whose files are damaged, plain and encrypted.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_keys::version;
use meridian_storage::{Durability, Engine, Family, Hole, Holes, Reader, Scope, StorageError, WriteBatch};
use meridian_types::{Key, Span, Timestamp};

use crate::encryption::tests::new_keys;
use crate::{Keyring, Options, RocksEngine, SharedCache, check_manifest, restore_current, restore_manifest};

const ROWS: u32 = 1_500;

fn key(row: u32) -> Vec<u8> {
    version::encode(format!("row{row:06}").as_bytes(), Timestamp::from_nanos(5))
}

/// The bytes of a file's header: none in a plain folder.
const PLAIN: usize = 0;
const ENCRYPTED: usize = 4_096;

fn plain_and_encrypted(test: impl FnMut(usize)) {
    [PLAIN, ENCRYPTED].into_iter().for_each(test);
}

/// A folder that is deleted with its owner.
struct Folder(PathBuf, Option<Arc<Keyring>>);

impl Folder {
    fn new(name: &str, header: usize) -> Folder {
        let path = std::env::temp_dir().join(format!("meridian-{name}-{}", std::process::id()));
        let keys = (header == ENCRYPTED).then(|| new_keys(&path));
        Folder(path, keys)
    }

    fn options(&self) -> Options {
        Options { keys: self.1.clone(), ..Options::data(SharedCache::new(1 << 20)) }
    }

    /// An engine with one table file of rows, which also has a range deletion.
    fn filled(name: &str, header: usize) -> Folder {
        let folder = Folder::new(name, header);
        let engine = RocksEngine::open(&folder.0, &folder.options()).unwrap();
        let mut batch = WriteBatch::new();
        batch.delete_span(Family::Data, Span::new(Key::new(key(0)), Some(Key::new(key(9)))));
        for row in 0..ROWS {
            let noise =
                (0..8).flat_map(|part: u32| crc32c::crc32c(&(row * 8 + part).to_be_bytes()).to_be_bytes());
            batch.put(Family::Data, key(row), noise.collect::<Vec<u8>>());
        }
        engine.write(batch, Durability::Synced).unwrap();
        engine.db().flush_cf(engine.handle(Family::Data)).unwrap();
        folder
    }

    fn file(&self, part_of_name: &str) -> PathBuf {
        let paths = fs::read_dir(&self.0).unwrap().map(|entry| entry.unwrap().path());
        let named = paths.filter(|path| path.file_name().unwrap().to_str().unwrap().contains(part_of_name));
        named.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
    }

    fn open(&self, holes: &mut Holes) -> RocksEngine {
        RocksEngine::open_mending(&self.0, &self.options(), &mut marking(holes)).unwrap()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

fn marking(holes: &mut Holes) -> impl FnMut(&Hole) -> Result<(), StorageError> {
    |hole| {
        holes.insert(hole.clone());
        Ok(())
    }
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn keys(reader: &dyn Reader) -> Result<BTreeSet<Vec<u8>>, StorageError> {
    let (mut cursor, mut found) = (reader.cursor(Family::Data, &Span::ALL), BTreeSet::new());
    let mut more = cursor.first()?;
    while more {
        found.insert(cursor.key().to_vec());
        more = cursor.next()?;
    }
    Ok(found)
}

/// Adds a file that overlaps the first one, and merges both. Returns `true` if the compaction has succeeded.
fn compacts(engine: &RocksEngine) -> bool {
    let mut batch = WriteBatch::new();
    batch.put(Family::Data, key(ROWS / 4), &b"new"[..]);
    engine.write(batch, Durability::Synced).unwrap();
    engine.compact(Family::Data, &Span::ALL);
    engine.db().live_files().unwrap().len() == 1
}

/// Asserts that all rows outside of holes are there, before and after a compaction. Returns the number of the others.
fn lost_rows(engine: &RocksEngine, holes: &Holes) -> usize {
    let is_sound = |key: &Vec<u8>| holes.check(Family::Data, key).is_ok();
    let sound: BTreeSet<Vec<u8>> = (0..ROWS).map(key).filter(is_sound).collect();
    assert!(keys(engine).unwrap().is_superset(&sound));
    let mut rows = engine.rows();
    assert!(
        sound.iter().step_by(50).all(|key| rows.seek(key).unwrap() && rows.key() == key),
        "a filter hides a row"
    );
    assert!(compacts(engine) && keys(engine).unwrap().is_superset(&sound));
    ROWS as usize - sound.len()
}

#[test]
fn a_bad_block_of_rows_stays_until_its_hole_is_marked() {
    plain_and_encrypted(|header| {
        let (folder, mut holes) = (Folder::filled("bad-rows", header), Holes::default());
        change(&folder.file(".sst"), |bytes| bytes[header + 30_000] ^= 0x5b);
        let engine = folder.open(&mut holes);
        let older = engine.snapshot();
        assert!(!compacts(&engine) && !engine.has_suspects());
        engine.probe().unwrap();
        assert!(engine.has_suspects(), "the compaction has named its files");
        let refused = StorageError::NoSpace { detail: String::new() };
        assert_eq!(engine.verify(Scope::Suspects, &mut |_| Err(refused.clone())), Err(refused));
        assert!(!compacts(&engine), "the engine writes, and keeps the block");
        assert!(matches!(keys(&engine), Err(StorageError::Damaged { .. })));
        assert_eq!(engine.verify(Scope::Suspects, &mut marking(&mut holes)).unwrap().removed, 1);
        assert!(matches!(keys(&*older), Err(StorageError::Damaged { .. })), "it does not know of the hole");
        let gone = ROWS as usize - keys(&engine).unwrap().len();
        assert!((1..300).contains(&gone) && lost_rows(&engine, &holes) == gone, "{gone} rows, {holes:?}");
        assert_eq!(fs::read_dir(folder.0.join("remains")).unwrap().count(), 1);
        crate::keep_remains(&folder.0).unwrap();
        engine.drop_remains();
        assert_eq!(fs::read_dir(folder.0.join("remains")).unwrap().count(), 2, "salvaged bytes stay");
    });
}

#[test]
fn records_are_looked_up_past_an_emptied_block_at_each_start() {
    plain_and_encrypted(|header| {
        let (folder, mut holes) = (Folder::new("emptied-records", header), Holes::default());
        let engine = RocksEngine::open(&folder.0, &folder.options()).unwrap();
        let mut batch = WriteBatch::new();
        (0..20).for_each(|row| batch.put(Family::State, key(row), key(row)));
        engine.write(batch, Durability::Synced).unwrap();
        engine.db().flush_cf(engine.handle(Family::State)).unwrap();
        drop(engine);
        let engine = folder.open(&mut holes);
        engine.verify(Scope::Records, &mut marking(&mut holes)).unwrap();
        assert!(!engine.mender.may_have_emptied_records(), "a sound engine asks its filters");
        drop(engine);
        change(&folder.file(".sst"), |bytes| bytes[header + 20] ^= 0x5b);
        for removed in [1, 0] {
            let engine = folder.open(&mut holes);
            assert!(engine.mender.may_have_emptied_records());
            assert_eq!(engine.verify(Scope::Records, &mut marking(&mut holes)).unwrap().removed, removed);
            assert!(engine.mender.may_have_emptied_records());
            assert_eq!(engine.get(Family::State, &key(7)), Ok(None));
            assert_eq!(engine.snapshot().get(Family::State, &key(7)), Ok(None));
        }
    });
}

#[test]
fn one_wrong_bit_among_rows_leaves_a_hole_that_still_has_them() {
    plain_and_encrypted(|header| {
        let (folder, mut holes) = (Folder::filled("bad-bit", header), Holes::default());
        change(&folder.file(".sst"), |bytes| bytes[header + 30_000] ^= 4);
        let engine = folder.open(&mut holes);
        assert_eq!(engine.verify(Scope::Next(u64::MAX), &mut marking(&mut holes)).unwrap().removed, 1);
        assert!((1..300).contains(&lost_rows(&engine, &holes)));
        assert_eq!(keys(&engine).unwrap().len(), ROWS as usize);
    });
}

/// The file ends with its filters, its index, range deletions, properties, the meta index and the footer.
#[test]
fn damage_in_the_tail_of_a_file_costs_nothing_for_one_bit_and_marked_keys_otherwise() {
    plain_and_encrypted(|header| {
        let mut costs = BTreeSet::new();
        for (back, is_one_bit) in [1, 30, 70, 400, 1_150, 1_200, 1_250, 1_300, 1_350, 1_500, 2_500]
            .into_iter()
            .flat_map(|at| [(at, true), (at, false)])
        {
            let (folder, mut holes) = (Folder::filled("bad-tail", header), Holes::default());
            change(&folder.file(".sst"), |bytes| {
                let at = bytes.len() - back;
                bytes[at] ^= if is_one_bit { 0x10 } else { 0x5b };
            });
            let engine = folder.open(&mut holes);
            assert!(engine.verify(Scope::Next(u64::MAX), &mut marking(&mut holes)).unwrap().is_complete);
            let lost = lost_rows(&engine, &holes);
            assert!(lost == 0 || !is_one_bit, "{lost} rows for a bit {back} bytes before the end");
            costs.extend((!is_one_bit).then_some(lost));
        }
        assert_eq!(costs, BTreeSet::from([0, ROWS as usize]));
    });
}

#[test]
fn a_file_that_is_missing_or_cut_costs_its_keys() {
    plain_and_encrypted(|header| {
        for is_cut in [false, true] {
            let (folder, mut holes) = (Folder::filled("bad-size", header), Holes::default());
            if is_cut {
                change(&folder.file(".sst"), |bytes| bytes.truncate(9_000));
            } else {
                fs::remove_file(folder.file(".sst")).unwrap();
            }
            let engine = folder.open(&mut holes);
            assert_eq!(lost_rows(&engine, &holes), ROWS as usize);
        }
    });
}

#[test]
fn each_wrong_bit_of_a_manifest_is_found_and_restored() {
    plain_and_encrypted(|header| {
        let folder = Folder::filled("bad-manifest", header);
        let (path, current) = (folder.file("MANIFEST"), folder.file("CURRENT"));
        let sound = fs::read(&path).unwrap();
        // Bits of lengths, which RocksDB takes for a torn tail, are among these.
        for at in header..sound.len() {
            change(&path, |bytes| bytes[at] ^= 0x40);
            assert!(
                matches!(
                    check_manifest(&folder.0, folder.1.as_deref()),
                    Err(StorageError::Corruption { .. })
                ),
                "byte {at}"
            );
            if at < header + 8 || at % 31 == 0 {
                assert_eq!(restore_manifest(&folder.0, folder.1.as_deref()), Ok(1), "byte {at}");
                assert_eq!(fs::read(&path).unwrap(), sound);
            }
            fs::write(&path, &sound).unwrap();
        }
        change(&path, |bytes| bytes.truncate(sound.len() - 3));
        assert!(check_manifest(&folder.0, folder.1.as_deref()).is_err(), "the record was synced");
        fs::remove_file(folder.file("reach")).unwrap();
        assert_eq!(check_manifest(&folder.0, folder.1.as_deref()), Ok(true), "a torn tail");
        fs::write(&path, &sound).unwrap();
        change(&current, |bytes| bytes[12] ^= 1);
        assert!(check_manifest(&folder.0, folder.1.as_deref()).is_err());
        assert_eq!(restore_current(&folder.0, folder.1.as_deref()), Ok(true));
        assert_eq!(keys(&folder.open(&mut Holes::default())).unwrap().len(), ROWS as usize);
    });
}

#[test]
fn wrong_bits_in_the_write_ahead_log_lose_no_later_write() {
    plain_and_encrypted(|header| {
        let folder = Folder::new("bad-log", header);
        let engine = folder.open(&mut Holes::default());
        for row in 0..100 {
            let mut batch = WriteBatch::new();
            batch.put(Family::Data, key(row), vec![7; 900]);
            engine.write(batch, Durability::Buffered).unwrap();
        }
        drop(engine);
        // The length of the first record, and contents in three blocks.
        change(&folder.file(".log"), |bytes| {
            [4, 5_000, 40_000, 70_000].into_iter().for_each(|at| bytes[header + at] ^= 2)
        });
        assert_eq!(keys(&folder.open(&mut Holes::default())).unwrap().len(), 100);
    });
}

#[test]
fn a_damaged_header_is_mended_from_its_copy_or_costs_the_keys_of_its_file() {
    for (damaged, lost) in [(20..21, 0), (0..512, 0), (3_584..ENCRYPTED, 0), (0..ENCRYPTED, ROWS as usize)] {
        let (folder, mut holes) = (Folder::filled("bad-header", ENCRYPTED), Holes::default());
        let path = folder.file(".sst");
        let sound = fs::read(&path).unwrap();
        change(&path, |bytes| bytes[damaged].iter_mut().for_each(|byte| *byte ^= 0x5b));
        let engine = folder.open(&mut holes);
        engine.verify(Scope::Next(u64::MAX), &mut marking(&mut holes)).unwrap();
        assert_eq!(fs::read(&path).unwrap() == sound, lost == 0);
        assert_eq!(lost_rows(&engine, &holes), lost);
    }
    let folder = Folder::filled("bad-header", ENCRYPTED);
    change(&folder.file("MANIFEST"), |bytes| bytes[..ENCRYPTED].fill(0));
    assert_eq!(restore_manifest(&folder.0, folder.1.as_deref()), Ok(0));
    assert!(matches!(check_manifest(&folder.0, folder.1.as_deref()), Err(StorageError::Corruption { .. })));
}

/// An old copy of the file and a block of known bytes would together show the rows.
#[test]
fn an_emptied_block_keeps_its_encrypted_rows() {
    let (folder, mut holes) = (Folder::filled("bad-stream", ENCRYPTED), Holes::default());
    let path = folder.file(".sst");
    change(&path, |bytes| bytes[30_000] ^= 0x5b);
    let (before, engine) = (fs::read(&path).unwrap(), folder.open(&mut holes));
    assert_eq!(engine.verify(Scope::Next(u64::MAX), &mut marking(&mut holes)).unwrap().removed, 1);
    let changed = fs::read(&path).unwrap().iter().zip(&before).filter(|(now, then)| now != then).count();
    assert!((1..=13).contains(&changed), "{changed} bytes");
}
