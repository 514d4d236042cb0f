//! The keys of chains, over a folder in memory and master keys in files.

use std::path::PathBuf;

use meridian_master_key::create_key_file;

use super::*;
use crate::chain::tests::Memory;

const OLD: &str = "20260101T0";
const NEW: &str = "20260102T0";

/// A store, and the master keys `a`, `b` and `c`.
struct Scene {
    store: Arc<Memory>,
    folder: PathBuf,
}

impl Drop for Scene {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

fn file_of(chain: &str) -> String {
    format!("{chain}/{chain}/rows")
}

impl Scene {
    fn new(name: &str) -> Scene {
        let folder = std::env::temp_dir().join(format!("meridian-location-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).unwrap();
        for key in ["a", "b", "c"] {
            create_key_file(&folder.join(key)).unwrap();
        }
        Scene { store: Arc::default(), folder }
    }

    fn key(&self, name: &str) -> MasterKey {
        MasterKey::parse(&format!("file://{}", self.folder.join(name).display())).unwrap()
    }

    fn with(&self, key: &str) -> Arc<Location> {
        Location::over(self.store.clone(), KeyUse::Required(self.key(key)))
    }

    fn rename(&self, from: &str, to: &str) {
        std::fs::rename(self.folder.join(from), self.folder.join(to)).unwrap();
    }

    /// Writes a chain of one file. Returns the number of inherited keys that were out of reach.
    async fn write(&self, key: &str, chain: &str, before: Option<&str>) -> usize {
        let location = self.with(key);
        let missed = location.begin_chain(chain, &location.draw_key().await.unwrap(), before).await.unwrap();
        location.put(&file_of(chain), Bytes::from_static(b"rows")).await.unwrap();
        missed.len()
    }

    /// The names of the keys that open a chain.
    async fn openers(&self, chain: &str) -> String {
        let mut names = String::new();
        for key in ["a", "b", "c"] {
            if self.with(key).get(&file_of(chain)).await.is_ok_and(|bytes| bytes == "rows") {
                names.push_str(key);
            }
        }
        names
    }

    async fn add(&self, given: &str, key: &str) -> Result<Rekeyed> {
        self.with(given).change_keys(&KeyChange::Add(self.key(key))).await
    }

    async fn remove(&self, given: &str, key: &str) -> Result<Rekeyed> {
        self.with(given).change_keys(&KeyChange::Drop(self.key(key))).await
    }

    async fn is_closed(&self, key: &str, chain: &str) -> bool {
        self.with(key).keys(chain).await.unwrap().unwrap().is_closed()
    }
}

#[tokio::test]
async fn a_location_with_a_key_writes_nothing_plain_and_one_without_reads_nothing_encrypted() {
    let scene = Scene::new("plain");
    let keyless = Location::over(scene.store.clone(), KeyUse::None);
    let lenient = Location::over(scene.store.clone(), KeyUse::Preferred(scene.key("a")));
    keyless.put(&file_of(OLD), Bytes::from_static(b"rows")).await.unwrap();
    scene.write("a", NEW, None).await;
    let plain = BackupError::NotEncrypted { name: OLD.to_owned() };
    assert_eq!(lenient.get(&file_of(OLD)).await.unwrap(), "rows");
    assert_eq!(lenient.put(&file_of(OLD), Bytes::new()).await.unwrap_err(), plain);
    assert_eq!(scene.with("a").get(&file_of(OLD)).await.unwrap_err(), plain);
    assert_eq!(scene.with("a").get_range(&file_of(OLD), 0..1).await.unwrap_err(), plain);
    let locked = BackupError::NoKey { name: NEW.to_owned() };
    assert_eq!(keyless.get(&file_of(NEW)).await.unwrap_err(), locked);
    assert_eq!(keyless.put(&file_of(NEW), Bytes::new()).await.unwrap_err(), locked);
    assert!(matches!(scene.with("b").get(&file_of(NEW)).await, Err(BackupError::WrongKey { .. })));
    for below in ["", NEW, "20260102T0/20260102T0"] {
        assert!(scene.with("b").list(below).await.unwrap().contains(&(file_of(NEW), 4)), "{below}");
    }
}

#[tokio::test]
async fn changed_moved_or_missing_keys_are_damage_with_their_name() {
    let scene = Scene::new("damage");
    scene.write("a", OLD, None).await;
    scene.write("a", NEW, None).await;
    let good = scene.store.get(&path_of(NEW)).await.unwrap().to_vec();
    let mut wrong = vec![scene.store.get(&path_of(OLD)).await.unwrap().to_vec()];
    for at in 0..good.len() {
        let mut flipped = good.clone();
        flipped[at] ^= 1;
        wrong.extend([flipped, good[..at].to_vec()]);
    }
    // Another URL with a checksum that fits, so that only the seal can notice.
    let mut forged = good[..good.len() - 4].to_vec();
    let url = forged.windows(7).position(|bytes| bytes == b"file://").unwrap();
    forged[url] = b'F';
    let crc = crc32c::crc32c(&forged);
    forged.extend(crc.to_le_bytes());
    wrong.push(forged);
    let is_damage =
        |got: Result<Bytes>| matches!(got, Err(BackupError::Damaged { name, .. }) if name == path_of(NEW));
    for (number, bytes) in wrong.into_iter().enumerate() {
        scene.store.put(&path_of(NEW), bytes.into()).await.unwrap();
        assert!(is_damage(scene.with("a").get(&file_of(NEW)).await), "{number}");
    }
    scene.store.delete(&path_of(NEW)).await.unwrap();
    assert!(is_damage(scene.with("a").get(&file_of(NEW)).await));
}

#[tokio::test]
async fn a_new_chain_inherits_keys_and_remembers_those_out_of_reach() {
    let scene = Scene::new("inherit");
    scene.write("a", OLD, None).await;
    scene.add("a", "b").await.unwrap();
    scene.add("b", "c").await.unwrap();
    scene.rename("c", "away");
    assert_eq!(scene.write("b", NEW, Some(OLD)).await, 1);
    assert_eq!(scene.with("away").get(&file_of(OLD)).await.unwrap(), "rows", "a key may move");
    scene.rename("away", "c");
    assert_eq!(scene.write("a", "20260103T0", Some(NEW)).await, 0);
    for (chain, keys) in [(OLD, "abc"), (NEW, "ab"), ("20260103T0", "abc")] {
        assert_eq!(scene.openers(chain).await, keys, "{chain}");
    }
}

#[tokio::test]
async fn a_dropped_key_closes_its_chains_and_the_last_working_one_stays() {
    let scene = Scene::new("drop");
    scene.write("a", OLD, None).await;
    scene.write("b", NEW, None).await;
    assert!(matches!(scene.add("c", "c").await, Err(BackupError::WrongKey { .. })));
    let added = scene.add("b", "a").await.unwrap();
    assert_eq!((added.changed, added.passed_over.len()), (1, 1));
    assert!(matches!(scene.remove("a", "a").await, Err(BackupError::LastKey { name, .. }) if name == OLD));
    assert_eq!(scene.openers(NEW).await, "ab", "a refusal changes no chain");
    assert!(matches!(scene.remove("a", "c").await, Err(BackupError::UnknownKey { .. })));
    scene.add("a", "c").await.unwrap();
    scene.rename("c", "away");
    assert!(
        matches!(scene.remove("a", "a").await, Err(BackupError::LastKey { .. })),
        "the other key is lost"
    );
    scene.rename("away", "c");
    assert!(!scene.is_closed("a", OLD).await);
    assert_eq!(scene.remove("a", "a").await.unwrap().changed, 2);
    assert_eq!([scene.openers(OLD).await, scene.openers(NEW).await], ["c", "bc"]);
    assert!(scene.is_closed("c", OLD).await && scene.is_closed("c", NEW).await);
}

#[tokio::test]
async fn another_key_under_a_known_url_replaces_the_old_one() {
    let scene = Scene::new("replace");
    scene.write("a", OLD, None).await;
    scene.add("a", "a").await.unwrap();
    assert!(!scene.is_closed("a", OLD).await, "the same key is only wrapped again");
    scene.rename("a", "c");
    scene.rename("b", "a");
    scene.add("c", "a").await.unwrap();
    assert_eq!(scene.openers(OLD).await, "a");
    assert!(scene.is_closed("a", OLD).await);
}

#[tokio::test]
async fn a_change_that_broke_off_is_completed_by_its_repetition() {
    let scene = Scene::new("crash");
    scene.write("a", OLD, None).await;
    scene.write("a", NEW, Some(OLD)).await;
    for (change, between, after) in [
        (KeyChange::Add(scene.key("b")), ["a", "ab"], "ab"),
        (KeyChange::Drop(scene.key("a")), ["ab", "b"], "b"),
    ] {
        scene.store.limit_changes(Some(1));
        assert!(matches!(scene.with("a").change_keys(&change).await, Err(BackupError::Away { .. })));
        assert_eq!([scene.openers(OLD).await, scene.openers(NEW).await], between);
        scene.store.limit_changes(None);
        scene.with("a").change_keys(&change).await.unwrap();
        assert_eq!([scene.openers(OLD).await, scene.openers(NEW).await], [after, after]);
    }
}
