//! Encrypted backups, with master keys in files. sql-tests/drills/keys has the key services.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_catalog::{Job, JobState, JobWork};
use meridian_kv_api::{Kv, ReadWriteOptions};
use meridian_types::{ClusterVersion, Gate, Timestamp};

use super::backups::{Place, run};
use super::{World, jobs, run_block};
use meridian_session::Session;
use meridian_session::{ClusterSettings, ServerSettings};

/// A cluster with the table `t`, a location, and the master keys 1, 2 and 3.
struct Scene {
    world: World,
    session: Session,
    place: Place,
    keys: Place,
}

/// Another node, which knows that the upgrade is complete.
async fn node_of(world: &World) -> World {
    let version = Arc::new(ClusterVersion::default());
    version.learn(Gate::Operations4.version()).unwrap();
    let cluster = Arc::new(ClusterSettings::new(None, version));
    World::with_settings(world.kv.clone(), ServerSettings { cluster, ..ServerSettings::default() }).await
}

/// All files below a folder, in order of their names.
fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> =
        entries.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

impl Scene {
    async fn new(name: &str) -> Scene {
        let world = node_of(&World::new().await).await;
        let mut session = world.session().await;
        run(&mut session, "create table t (k int primary key, v text); insert into t values (1, 'one')")
            .await;
        let (place, keys) = (Place::new(name), Place::new(&format!("{name}-master")));
        Scene { world, session, place, keys }
    }

    /// Writes the location for `@`, and a key's URL for `#1`, `#2` or `#3`.
    fn expand(&self, sql: &str) -> String {
        let mut sql = sql.replace('@', &self.place.url());
        for number in 1..=3 {
            sql = sql.replace(&format!("#{number}"), &self.keys.key(number));
        }
        sql
    }

    /// Runs a statement whose output must contain `wanted`, and an error only if that does.
    async fn expect(&mut self, sql: &str, wanted: &str) -> String {
        let sql = self.expand(sql);
        let out = run_block(&mut self.session, &sql).await;
        assert!(out.contains(wanted) && out.contains("ERROR") == wanted.contains("ERROR"), "{sql}: {out}");
        out
    }

    fn files(&self) -> Vec<PathBuf> {
        files_in(self.place.path())
    }

    fn count(&self, name: &str) -> usize {
        self.files().iter().filter(|file| file.ends_with(name)).count()
    }

    /// The names of the files that contain a text.
    fn files_with(&self, text: &str) -> Vec<PathBuf> {
        let mut files = self.files();
        files.retain(|file| {
            std::fs::read(file).unwrap().windows(text.len()).any(|bytes| bytes == text.as_bytes())
        });
        files
    }

    async fn backups_lacking_keys(&self) -> usize {
        let background = meridian_session::Background::of(self.world.factory.services());
        background.look().await.unwrap();
        background.overview().unwrap().backups_lacking_keys
    }

    /// Lets another node take the last backup over, as if its runner had died before the manifest.
    async fn take_over(&self) {
        std::fs::remove_file(self.files().iter().rfind(|file| file.ends_with("manifest")).unwrap()).unwrap();
        let job = jobs::all(&self.world).await.into_iter().rfind(|job| job.work == JobWork::Backup).unwrap();
        let job =
            Job { state: JobState::Running, finished: None, lease_end: Timestamp::from_nanos(2), ..job };
        let txn = self.world.kv.begin(ReadWriteOptions::default());
        Job::delete(&*txn, job.id).await.unwrap();
        job.put(&*txn).await.unwrap();
        txn.commit().await.unwrap();
        jobs::settle(&node_of(&self.world).await).await;
    }
}

#[tokio::test]
async fn no_file_of_an_encrypted_chain_shows_a_row_or_a_name() {
    const MARKERS: [&str; 6] = ["q7Zk2Xw9", "j4Vb8Lm3", "tbl_x9q2z", "role_w5k8j", "c6Hn1Rp0", "defaultdb"];
    for with in ["", "with (key = #1)"] {
        let mut scene = Scene::new("keys-markers").await;
        scene.expect("create role role_w5k8j", "").await;
        scene.expect("comment on table t is 'c6Hn1Rp0'; insert into t values (2, 'q7Zk2Xw9')", "").await;
        scene.expect(&format!("backup into @ {with}"), "full").await;
        scene.expect("create table tbl_x9q2z as select 'j4Vb8Lm3' as v", "").await;
        scene.expect("update t set v = 'j4Vb8Lm3'", "").await;
        scene.expect(&format!("backup into @ {with}"), "incremental").await;
        for marker in MARKERS {
            // The plain chain shows that the search can find them.
            assert_eq!(scene.files_with(marker).is_empty(), !with.is_empty(), "{marker} {with}");
        }
        if !with.is_empty() {
            assert_eq!(
                scene.files_with("meridian backup, format 1-encrypted\n").len() + 1,
                scene.files().len()
            );
        }
        scene.expect(&format!("restore table t from @ into again {with}"), "").await;
        scene.expect("select count(*) || min(v) from again", "2j4Vb8Lm3").await;
    }
}

#[tokio::test]
async fn each_changed_cut_swapped_or_unsealed_file_fails_with_its_name() {
    let mut scene = Scene::new("keys-damage").await;
    scene.expect("backup table t into @ with (key = #1)", "full").await;
    scene.expect("insert into t values (2, 'two')", "").await;
    scene.expect("backup table t into @ with (key = #1)", "incremental").await;
    let (files, plain, other) =
        (scene.files(), Place::new("keys-damage-plain"), Place::new("keys-damage-other"));
    scene.expect(&format!("backup table t into {}", plain.url()), "full").await;
    scene.expect(&format!("backup table t into {} with (key = #1)", other.url()), "full").await;
    let strangers = [files_in(plain.path()), files_in(other.path())].concat();
    for (at, file) in files.iter().enumerate() {
        let good = std::fs::read(file).unwrap();
        let mut changed = good.clone();
        changed[good.len() / 2] ^= 1;
        let mut wrong = vec![changed, good[..good.len() - 1].to_vec(), Vec::new()];
        wrong.push(std::fs::read(&files[(at + 1) % files.len()]).unwrap());
        let namesakes = strangers.iter().filter(|stranger| stranger.file_name() == file.file_name());
        wrong.extend(namesakes.map(|stranger| std::fs::read(stranger).unwrap()));
        for bytes in wrong {
            std::fs::write(file, bytes).unwrap();
            let wanted = format!("ERROR XX001: \"{}\" is damaged", file.display());
            scene.expect("check backup in @ with (key = #1)", &wanted).await;
        }
        std::fs::write(file, good).unwrap();
    }
    scene.expect("check backup in @ with (key = #1)", "").await;
}

#[tokio::test]
async fn a_missing_or_wrong_key_starts_no_job_and_changes_no_file() {
    let mut scene = Scene::new("keys-wrong").await;
    scene.expect("backup table t into @ with (key = #1)", "full").await;
    let before = (scene.files(), jobs::all(&scene.world).await.len());
    for with in ["", "with (key = #2)", "with (key = 'file:///no/such/key')", "with (key = 'secret')"] {
        for sql in [
            "backup table t into @",
            "restore table t from @ into again",
            "restore table t from @ as of system time '2200-01-01' into again",
            "show backups in @",
            "show backup in @",
            "check backup in @",
            "alter backup in @ add key #3",
        ] {
            let out = scene.expect(&format!("{sql} {with}"), "ERROR 22023").await;
            assert!(!out.contains("secret"), "{out}");
        }
    }
    scene.expect("create schedule s for backup into @ every '1 day' with (key = #2)", "ERROR 22023").await;
    assert_eq!((scene.files(), jobs::all(&scene.world).await.len()), before);
    for sql in ["show backups in @ with (kms = #1)", "show backups in @ with (key = #1, key = #1)"] {
        scene.expect(sql, "ERROR 42601").await;
    }
}

#[tokio::test]
async fn the_default_key_ends_plain_chains_on_every_node_at_once() {
    let mut scene = Scene::new("keys-default").await;
    scene.expect("backup table t into @", "full").await;
    scene.expect("restore table t from @ into a with (key = #1)", "ERROR 22023").await;
    let mut far = node_of(&scene.world).await.session().await;
    scene.expect("set cluster setting backups.key = 'secret'", "ERROR 22023").await;
    scene.expect("set cluster setting backups.key = 'file:///no/such.key'", "ERROR 22023").await;
    scene.expect("set cluster setting backups.key = #1", "").await;
    scene.expect("restore table t from @ into a", "WARNING").await;
    let out = run(&mut far, &scene.expand("backup table t into @")).await;
    assert!(out.contains("is not encrypted") && out.contains("full") && scene.count("keys") == 1, "{out}");
    scene.expect("backup table t into @", "incremental").await;
    assert!(!scene.expect("restore table t from @ into b", "").await.contains("WARNING"));
    scene.expect("show backups in @ with (key = #1)", "not encrypted").await;
    scene.expect("set cluster setting backups.key = default", "").await;
    scene.expect("show backups in @", "locked").await;
    // The older plain backup must not pass for the newest.
    scene.expect("restore table t from @ into c", "ERROR 22023").await;
    scene.expect("backup table t into @", "ERROR 22023").await;
}

#[tokio::test]
async fn keys_are_added_inherited_and_dropped() {
    let mut scene = Scene::new("keys-alter").await;
    scene.expect("alter backup in @ add key #2 with (key = #1)", "ERROR 42704").await;
    scene.expect("backup table t into @ with (key = #1)", "full").await;
    scene.expect("alter backup in @ drop key #1 with (key = #1)", "ERROR 22023").await;
    let mut far = node_of(&scene.world).await.session().await;
    let (second, third) = (
        scene.expand("alter backup in @ add key #2 with (key = #1)"),
        scene.expand("alter backup in @ add key #3 with (key = #1)"),
    );
    tokio::join!(run(&mut scene.session, &second), run(&mut far, &third));
    scene.expect("backup table t into @ with (key = #2)", "incremental").await;
    scene.expect("alter backup in @ drop key #1 with (key = #3)", "1 chain").await;
    scene.expect("check backup in @ with (key = #1)", "ERROR 22023").await;
    scene.expect("backup table t into @ with (key = #2)", "was dropped").await;
    assert_eq!(scene.count("keys"), 2);
    let shown = scene.expect("show backup in @ with (key = #3)", "2.key").await;
    assert!(shown.contains("3.key") && !shown.contains("1.key"), "{shown}");
    scene.expect("restore table t from @ into again with (key = #3)", "").await;

    // `expand` would write the lost key again.
    std::fs::remove_file(scene.keys.path().join("3.key")).unwrap();
    let backup = format!("backup into {} with (key = {})", scene.place.url(), scene.keys.key(2));
    for kind in ["full", "incremental"] {
        let out = run(&mut scene.session, &backup).await;
        assert!(out.contains("WARNING") && out.contains("3.key") && out.contains(kind), "{out}");
        assert_eq!(scene.backups_lacking_keys().await, 1);
    }
    scene.expect("alter backup in @ add key #3 with (key = #2)", "").await;
    assert!(!run(&mut scene.session, &backup).await.contains("WARNING"));
    assert_eq!(scene.backups_lacking_keys().await, 0);
}

#[tokio::test]
async fn another_node_resumes_a_job_and_a_job_begins_a_chain_with_all_keys() {
    let mut scene = Scene::new("keys-jobs").await;
    scene.expect("backup table t into @ with (key = #1)", "full").await;
    scene.take_over().await;
    scene.expect("check backup in @ with (key = #1)", "").await;
    scene.expect("alter backup in @ add key #2 with (key = #1)", "").await;
    jobs::forget_past(&scene.world);
    scene.expect("backup table t into @ with (key = #1)", "all rows were written").await;
    assert_eq!((scene.count("keys"), scene.count("manifest"), scene.count("begun")), (2, 2, 2));
    scene.expect("restore table t from @ into again with (key = #2)", "").await;
    scene.expect("select v from again", "one").await;
}

#[tokio::test]
async fn a_schedule_encrypts_and_removes_old_chains_with_their_keys() {
    let mut scene = Scene::new("keys-schedule").await;
    scene.expect("backup table t into @", "full").await;
    scene.expect("backup table t into @ with (key = #1)", "full").await;
    scene.expect("alter backup in @ add key #2 with (key = #1)", "WARNING").await;
    scene.expect("alter backup in @ drop key #1 with (key = #2)", "").await;
    let old = scene.files();
    scene
        .expect("create schedule s for backup table t into @ with (key = #2) every '1 day' keep '1us'", "")
        .await;
    let services = scene.world.factory.services().job_services().unwrap();
    for job in services.adopt_jobs(1).await.unwrap() {
        meridian_background::run_adopted(scene.world.factory.clone(), services.clone(), job).await;
    }
    assert!(old.iter().all(|file| !file.exists()) && scene.count("keys") == 1, "{:?}", scene.files());
    assert_eq!(std::fs::read_dir(scene.place.path()).unwrap().count(), 1);
    scene.expect("check backup in @ with (key = #2)", "").await;
}

#[tokio::test]
async fn only_a_superuser_names_a_file_or_changes_keys() {
    let mut scene = Scene::new("keys-rights").await;
    scene
        .expect("create role clerk in role pg_read_all_data, pg_write_server_files, pg_read_server_files", "")
        .await;
    scene.expect("set cluster setting backups.key = #1", "").await;
    scene.expect("set role clerk", "").await;
    scene.expect("backup table t into @", "full").await;
    scene.expect("check backup in @", "").await;
    for sql in [
        "backup table t into @ with (key = #1)",
        "show backups in @ with (key = 'file:///no/such/key')",
        "create schedule s for backup into @ every '1 day' with (key = #1)",
        "alter backup in @ add key 'vault://transit/mine'",
    ] {
        scene.expect(sql, "ERROR 42501").await;
    }
}

#[tokio::test]
async fn keys_wait_for_the_cluster_version() {
    let (world, place, keys) =
        (World::before_upgrade().await, Place::new("keys-gate"), Place::new("keys-gate-master"));
    let (mut session, url, key) = (world.session().await, place.url(), keys.key(1));
    for sql in [
        format!("backup into {url} with (key = {key})"),
        format!("restore from {url} with (key = {key})"),
        format!("create schedule s for backup into {url} with (key = {key}) every '1 day'"),
        format!("set cluster setting backups.key = {key}"),
    ] {
        let out = run_block(&mut session, &sql).await;
        assert!(out.contains("ERROR 0A000"), "{sql}: {out}");
    }
}
