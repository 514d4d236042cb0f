//! Tests of encrypted engines. `bad_blocks` has those of mending.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use meridian_encryption::{Key, random_bytes};
use meridian_keys::version;
use meridian_storage::{Durability, Engine, Family, Reader, StorageError, WriteBatch};
use meridian_types::{Span, Timestamp};

use super::header::HEADER_BYTES;
use crate::{KEYS, Keyring, LockedKeys, NodeKey, Options, RocksEngine, SharedCache, has_encrypted_files};

fn node_key(byte: u8) -> NodeKey {
    NodeKey {
        key: Key::from_bytes(&[byte; 32]).unwrap(),
        wrapped: vec![byte],
        master: "file:///k".to_owned(),
    }
}

/// The keys of a new folder.
pub(crate) fn new_keys(folder: &Path) -> Arc<Keyring> {
    fs::create_dir_all(folder).unwrap();
    Arc::new(Keyring::create(folder, node_key(1), Timestamp::ZERO).unwrap())
}

struct Folder {
    path: PathBuf,
    keys: Option<Arc<Keyring>>,
}

impl Folder {
    fn new(name: &str, is_encrypted: bool) -> Folder {
        let path =
            std::env::temp_dir().join(format!("meridian-{name}-{is_encrypted}-{}", std::process::id()));
        Folder { keys: is_encrypted.then(|| new_keys(&path)), path }
    }

    fn open(&self, role: fn(SharedCache) -> Options) -> Result<RocksEngine, StorageError> {
        let usual = role(SharedCache::new(1 << 20));
        let wal_ahead_bytes = usual.wal_ahead_bytes.min(256 << 10);
        RocksEngine::open(
            &self.path,
            &Options { keys: self.keys.clone(), ballast: false, wal_ahead_bytes, ..usual },
        )
    }

    /// The keys as a new process finds them.
    fn stored_keys(&self) -> std::io::Result<Keyring> {
        let locked = LockedKeys::read(&self.path)?.unwrap();
        locked.unlock(&self.path, node_key(locked.wrapped[0]).key)
    }

    fn files(&self, extension: &str) -> BTreeSet<PathBuf> {
        let paths = fs::read_dir(&self.path).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.to_str().unwrap().ends_with(extension)).collect()
    }

    /// The kinds of file that have one of the markers.
    fn leaks(&self, markers: &[[u8; 16]]) -> BTreeSet<String> {
        let is_leak = |path: &PathBuf| {
            let bytes = fs::read(path).unwrap_or_default();
            bytes.windows(16).any(|window| markers.iter().any(|marker| marker == window))
        };
        let kind =
            |path: PathBuf| path.extension().map_or("MANIFEST", |kind| kind.to_str().unwrap()).to_owned();
        self.files("").into_iter().filter(is_leak).map(kind).collect()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.path).ok();
    }
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn row(name: &[u8]) -> Vec<u8> {
    version::encode(name, Timestamp::from_nanos(5))
}

fn put(engine: &RocksEngine, family: Family, key: &[u8], value: &[u8]) {
    let mut batch = WriteBatch::new();
    batch.put(family, key.to_vec(), value.to_vec());
    engine.write(batch, Durability::Synced).unwrap();
}

fn sorted_file(engine: &RocksEngine, name: &[u8], value: &[u8]) -> Bytes {
    let mut rows = Some((row(name), value.to_vec()));
    let file = engine
        .sorted_file(usize::MAX, &mut |key, value| rows.take().map(|found| (*key, *value) = found).is_some());
    file.unwrap()
}

fn ingest(engine: &RocksEngine, file: Bytes) {
    let mut batch = WriteBatch::new();
    batch.ingest(Span::ALL, file);
    engine.write(batch, Durability::Synced).unwrap();
}

/// Leaves the markers in tables, a blob, the manifest and the write-ahead log.
fn fill(engine: &RocksEngine, [key, value]: [[u8; 16]; 2]) {
    ingest(engine, sorted_file(engine, b"ingested", &value));
    put(engine, Family::Data, &row(b"flushed"), &value);
    put(engine, Family::State, &[&b"k"[..], &key[..]].concat(), b"");
    put(engine, Family::Node, b"blob", &value.repeat(2_000));
    engine.switch_log().unwrap();
    put(engine, Family::Data, &row(b"logged"), &value);
}

fn assert_filled(engine: &RocksEngine, [key, value]: [[u8; 16]; 2]) {
    for name in ["ingested", "flushed", "logged"] {
        assert_eq!(
            engine.get(Family::Data, &row(name.as_bytes())).unwrap().as_deref(),
            Some(&value[..]),
            "{name}"
        );
    }
    assert!(engine.get(Family::State, &[&b"k"[..], &key[..]].concat()).unwrap().is_some());
    assert_eq!(engine.get(Family::Node, b"blob").unwrap().unwrap().to_vec(), value.repeat(2_000));
}

#[test]
fn no_file_shows_a_key_or_a_value() {
    for is_encrypted in [false, true] {
        let (folder, markers) = (Folder::new("markers", is_encrypted), [random_bytes(), random_bytes()]);
        fill(&folder.open(Options::data).unwrap(), markers);
        let expected: &[&str] = if is_encrypted { &[] } else { &["MANIFEST", "blob", "log", "sst"] };
        assert_eq!(Vec::from_iter(folder.leaks(&markers)), expected);
        assert_eq!(has_encrypted_files(&folder.path).unwrap(), is_encrypted);
        assert_filled(&folder.open(Options::data).unwrap(), markers);
    }
}

#[test]
fn sorted_files_travel_between_engines_whose_keys_differ() {
    let folders =
        [Folder::new("travel", false), Folder::new("travel", true), Folder::new("travel-too", true)];
    let open = || folders.each_ref().map(|folder| folder.open(Options::data).unwrap());
    let engines = open();
    for (maker, engine) in (0u8..).zip(&engines) {
        for taker in &engines {
            ingest(taker, sorted_file(engine, &[maker, 0], b"ingested"));
            put(taker, Family::Files, &[maker], &sorted_file(engine, &[maker, 1], b"placed"));
            taker.place(&Span::ALL).unwrap();
        }
    }
    drop(engines);
    for engine in open() {
        for name in (0u8..3).flat_map(|maker| [[maker, 0], [maker, 1]]) {
            assert!(engine.get(Family::Data, &row(&name)).unwrap().is_some(), "{name:?}");
        }
    }
}

#[test]
fn the_noise_behind_a_recycled_log_is_its_end() {
    let folder = Folder::new("recycled", true);
    for round in 0..6u8 {
        let engine = folder.open(Options::log).unwrap();
        assert!((0..round).all(|earlier| engine.get(Family::Log, &[earlier]).unwrap().is_some()));
        let newest = folder.files(".log").pop_last().unwrap();
        assert!(fs::metadata(newest).unwrap().len() > 256 << 10, "the file was written ahead");
        put(&engine, Family::Log, &[round], &[round; 1_000]);
    }
}

#[test]
fn a_log_with_a_bad_header_is_damaged_and_one_without_contents_is_empty() {
    let folder = Folder::new("bad-header", true);
    put(&folder.open(Options::log).unwrap(), Family::Log, b"promise", b"v");
    let newest = folder.files(".log").pop_last().unwrap();
    let sound = fs::read(&newest).unwrap();
    change(&newest, |bytes| bytes[..HEADER_BYTES].fill(0));
    let refused = folder.open(Options::log).err();
    assert!(matches!(&refused, Some(StorageError::Corruption { detail }) if detail.contains("header")));
    fs::write(&newest, sound).unwrap();
    change(&newest, |bytes| bytes[..512].fill(0));
    for length in [0, 100, HEADER_BYTES] {
        let last = folder.files(".log").pop_last().unwrap();
        let number: u64 = last.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        fs::write(folder.path.join(format!("{:06}.log", number + 100)), vec![0u8; length]).unwrap();
        assert!(folder.open(Options::log).unwrap().get(Family::Log, b"promise").unwrap().is_some());
    }
}

#[test]
fn a_rotation_leaves_only_the_manifest_under_the_old_key() {
    let (folder, markers) = (Folder::new("rotation", true), [random_bytes(), random_bytes()]);
    let old_files = |engine: &RocksEngine| {
        let mut files = engine.encrypted_files().unwrap();
        files.retain(|file| file.key() == 1);
        files
    };
    let engine = folder.open(Options::data).unwrap();
    fill(&engine, markers);
    folder.keys.as_ref().unwrap().begin_key(Timestamp::ZERO).unwrap();
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(120);
    while old_files(&engine).iter().any(|file| file.is_rotated()) {
        assert!(std::time::Instant::now() < deadline, "the rotation does not end");
        engine.rewrite_old_files().unwrap();
    }
    assert_eq!(old_files(&engine).len(), 1);
    assert_filled(&engine, markers);
    drop(engine);
    let keys = Some(Arc::new(folder.stored_keys().unwrap()));
    let options = Options { keys, ..Options::data(SharedCache::new(1 << 20)) };
    let engine = RocksEngine::open(&folder.path, &options).unwrap();
    assert_filled(&engine, markers);
    assert_eq!(old_files(&engine).len(), 0);
}

#[test]
fn files_of_other_keys_are_foreign_and_not_damaged() {
    let (folder, other) = (Folder::new("own", true), Folder::new("foreign", true));
    let older = folder.stored_keys().unwrap();
    folder.keys.as_ref().unwrap().begin_key(Timestamp::ZERO).unwrap();
    other.keys.as_ref().unwrap().begin_key(Timestamp::ZERO).unwrap();
    put(&folder.open(Options::log).unwrap(), Family::Log, b"promise", b"v");
    assert_eq!(folder.stored_keys().unwrap().foreign_file(&folder.path).unwrap(), None);
    for keys in [older, other.stored_keys().unwrap()] {
        assert!(keys.foreign_file(&folder.path).unwrap().is_some());
        let options = Options { keys: Some(Arc::new(keys)), ..Options::log(SharedCache::new(1 << 20)) };
        assert!(matches!(RocksEngine::open(&folder.path, &options), Err(StorageError::Io { .. })));
    }
}

#[test]
fn the_file_of_keys_keeps_every_key_and_survives_damage_to_one_copy() {
    let folder = Folder::new("key-file", true);
    let (keys, path) = (folder.keys.clone().unwrap(), folder.path.join(KEYS));
    // A crash has left half a file, and then the disk refuses one.
    fs::write(folder.path.join("keys.new"), b"half").unwrap();
    keys.replace_node_key(node_key(2), Timestamp::from_nanos(7)).unwrap();
    fs::create_dir(folder.path.join("keys.new")).unwrap();
    assert!(keys.begin_key(Timestamp::ZERO).is_err());
    assert_eq!(keys.active().0, 2, "a key that is not durable is not used");
    fs::remove_dir(folder.path.join("keys.new")).unwrap();
    assert_eq!(folder.stored_keys().unwrap().list(), [(1, Timestamp::ZERO), (2, Timestamp::from_nanos(7))]);
    assert!(LockedKeys::read(&folder.path).unwrap().unwrap().unlock(&folder.path, node_key(1).key).is_err());

    let sound = fs::read(&path).unwrap();
    for at in [0, 9, 30, 100, 4_000, 4_096 + 30] {
        change(&path, |bytes| bytes[at] ^= 1);
        LockedKeys::read(&folder.path).unwrap().unwrap().secure(&folder.path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), sound, "byte {at}");
    }
    change(&path, |bytes| [30, 4_096 + 30].into_iter().for_each(|at| bytes[at] ^= 1));
    assert!(folder.stored_keys().is_err());
}
