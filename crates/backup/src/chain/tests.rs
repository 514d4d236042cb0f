use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;

use super::*;
use crate::layers::Layers;
use crate::manifest::Table;
use crate::rows::RowsWriter;
use crate::{Position, Receipt, receipts};

/// A folder in memory, and how many more files it lets be written or removed.
#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<BTreeMap<String, Bytes>>, Mutex<Option<usize>>);

impl Memory {
    pub(crate) fn limit_changes(&self, most: Option<usize>) {
        *self.1.lock().unwrap() = most;
    }

    fn count_change(&self, name: &str) -> Result<()> {
        if let Some(left) = &mut *self.1.lock().unwrap() {
            let away = BackupError::Away { name: name.to_owned(), detail: String::new() };
            *left = left.checked_sub(1).ok_or(away)?;
        }
        Ok(())
    }
}

#[async_trait]
impl Folder for Memory {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.count_change(name)?;
        self.0.lock().unwrap().insert(name.to_owned(), bytes);
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        let found = self.0.lock().unwrap().get(name).cloned();
        found.ok_or_else(|| BackupError::Missing { name: name.to_owned() })
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let all = self.get(name).await?;
        let end = (range.end as usize).min(all.len());
        Ok(all.slice((range.start as usize).min(end)..end))
    }

    async fn list(&self, below: &str) -> Result<Vec<(String, u64)>> {
        let files = self.0.lock().unwrap();
        let below = files.iter().filter(|(name, _)| name.starts_with(below));
        Ok(below.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.count_change(name)?;
        self.0.lock().unwrap().remove(name);
        Ok(())
    }

    fn full_name(&self, name: &str) -> String {
        name.to_owned()
    }
}

type Rows = BTreeMap<u32, Option<u32>>;

fn day(n: u64) -> u64 {
    Duration::from_secs(n * 86_400 + 1).as_nanos()
}

/// Writes a backup of storage 7 with these entries, three to a file.
async fn write(
    folder: &Memory,
    name: &str,
    previous: Option<&Manifest>,
    until: u64,
    rows: &Rows,
) -> Manifest {
    let mut manifest = Manifest {
        name: name.to_owned(),
        chain: previous.map_or(name, |p| &p.chain).to_owned(),
        previous: previous.map(|p| p.name.clone()).unwrap_or_default(),
        until,
        base: previous.map_or(until, |p| p.base),
        origin: "here".to_owned(),
        scope: Some(Scope { kind: Scope::CLUSTER, names: Vec::new() }),
        tables: vec![Table {
            id: 7,
            storage: 7,
            name: "t".into(),
            is_whole: previous.is_none(),
            ..Table::default()
        }],
        ..Manifest::default()
    };
    let entries: Vec<_> = rows.iter().collect();
    for (number, some) in entries.chunks(3).enumerate() {
        let mut writer = RowsWriter::default();
        for (key, value) in some {
            writer.push(7, &key.to_be_bytes(), value.map(u32::to_be_bytes).as_ref().map(|v| &v[..]));
        }
        let [from, to] = [number, number + 1].map(|n| Position {
            storage: 7,
            key: vec![n as u8].into(),
            ..Position::default()
        });
        let (bytes, index) = writer.finish(Some(Receipt { from, to, ..Receipt::default() }));
        let name = File::name_of(number as u64 + 1);
        manifest.files.push(File::made(&name, &bytes, &index));
        folder.put(&format!("{}/{name}", manifest.folder()), bytes).await.unwrap();
    }
    folder.put(&format!("{}/manifest", manifest.folder()), manifest.to_bytes()).await.unwrap();
    manifest
}

async fn rows_of(folder: &Arc<dyn Folder>, chain: &[Manifest]) -> Rows {
    let mut rows = Rows::new();
    let border = |n: u32| meridian_types::Key::copy_from(&n.to_be_bytes());
    for (start, end) in [(0, 4), (4, 5), (5, 17), (17, u32::MAX)] {
        let span = meridian_types::Span::new(border(start), Some(border(end)));
        let mut layers = Layers::new(folder, chain, 7, Timestamp::MAX).unwrap().within(span);
        while let Some(page) = layers.next_page(2, 1 << 20).await.unwrap() {
            for (key, value) in page.iter() {
                let number = |bytes: &[u8]| u32::from_be_bytes(bytes.try_into().unwrap());
                assert!(rows.insert(number(key), Some(number(value))).is_none());
            }
        }
    }
    rows
}

#[tokio::test]
async fn each_backup_of_a_chain_has_the_rows_of_its_moment() {
    let folder = Arc::new(Memory::default());
    let mut seed = 7_u64;
    let mut draw = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    let mut now = Rows::new();
    let mut moments: Vec<(Manifest, Rows)> = Vec::new();
    for n in 0..6 {
        let mut changes = Rows::new();
        for _ in 0..12 {
            let key = draw(25) as u32;
            let value = (draw(3) > 0).then(|| draw(1_000) as u32);
            // A first backup has no rows that are gone.
            if value.is_some() || n > 0 {
                changes.insert(key, value);
            }
        }
        now.extend(changes.clone());
        let previous = moments.last().map(|(manifest, _)| manifest);
        let manifest = write(&folder, &format!("20260101T{n}"), previous, day(n) + 5, &changes).await;
        moments.push((manifest, now.iter().filter(|(_, v)| v.is_some()).map(|(k, v)| (*k, *v)).collect()));
    }
    let shared: Arc<dyn Folder> = folder.clone();
    let found = backups(&*shared).await.unwrap();
    assert_eq!(found.len(), moments.len());
    for (manifest, expected) in &moments {
        let chain = chain_of(&*shared, &found, manifest).unwrap();
        assert_eq!(rows_of(&shared, &chain).await, *expected, "{}", manifest.name);
        check(&*shared, manifest).await.unwrap();
    }
}

#[tokio::test]
async fn a_chain_is_continued_for_a_week_by_the_same_cluster_and_for_the_same_things() {
    let folder = Memory::default();
    let scope = Scope { kind: Scope::CLUSTER, names: Vec::new() };
    let first = write(&folder, "20260101T0", None, day(1), &Rows::new()).await;
    let second = write(&folder, "20260101T1", Some(&first), day(3), &Rows::new()).await;
    folder.put("20260101T0/20260101T2/rows-000001", Bytes::new()).await.unwrap();
    let found = backups(&folder).await.unwrap();
    assert_eq!(found.last(), Some(&Found::Unfinished { folder: "20260101T0/20260101T2".into() }));
    let next = |origin, scope: &Scope, at| next_step(&found, origin, scope, Timestamp::from_nanos(at));
    assert_eq!(next("here", &scope, day(4)), Step::After(Box::new(second)));
    assert_eq!(next("here", &scope, day(2)), Step::After(Box::new(first)), "in the past");
    assert_eq!(next("here", &scope, day(8)), Step::Base, "a week has passed");
    assert_eq!(next("there", &scope, day(4)), Step::Base);
    let other = Scope { kind: Scope::TABLES, names: vec!["t".into()] };
    assert_eq!(next("here", &other, day(4)), Step::Base);
}

#[tokio::test]
async fn chains_go_once_a_later_one_covers_the_time_to_keep() {
    let folder = Memory::default();
    let scope = Scope { kind: Scope::CLUSTER, names: Vec::new() };
    for (name, at) in [("20260101T0", day(1)), ("20260101T1", day(8)), ("20260101T2", day(15))] {
        let first = write(&folder, name, None, at, &Rows::new()).await;
        write(&folder, &format!("{name}x"), Some(&first), at + day(3), &Rows::new()).await;
    }
    let found = backups(&folder).await.unwrap();
    let gone = |origin, since| expired(&found, origin, &scope, Timestamp::from_nanos(since));
    assert_eq!(gone("here", day(7)), Vec::<String>::new(), "the first has what was before the second");
    assert_eq!(gone("here", day(9)), ["20260101T0"]);
    assert_eq!(gone("here", day(40)), ["20260101T0", "20260101T1"], "the last one stays");
    assert_eq!(gone("there", day(40)), Vec::<String>::new());
}

#[tokio::test]
async fn a_chain_stays_that_was_continued_after_a_later_one_began() {
    let (folder, rows) = (Memory::default(), Rows::new());
    let first = write(&folder, "20260101T0", None, day(1), &rows).await;
    write(&folder, "20260101T1", None, day(2), &rows).await;
    let newest = write(&folder, "20260101T2", Some(&first), day(3), &rows).await;
    let gone = async || expired(&backups(&folder).await.unwrap(), "here", &first.covers(), Timestamp::MAX);
    assert_eq!(gone().await, Vec::<String>::new());
    folder.put(&format!("{}/manifest", newest.folder()), Bytes::new()).await.unwrap();
    assert_eq!(gone().await, Vec::<String>::new(), "its manifest may be mended");
    write(&folder, "20260101T3", None, day(4), &rows).await;
    assert_eq!(gone().await, ["20260101T0", "20260101T1"]);
}

#[tokio::test]
async fn what_is_damaged_or_missing_is_named() {
    let folder = Memory::default();
    let rows: Rows = (0..9).map(|n| (n, Some(n))).collect();
    let first = write(&folder, "20260101T0", None, day(1), &rows).await;
    let second = write(&folder, "20260101T1", Some(&first), day(2), &rows).await;
    assert_eq!(check(&folder, &second).await, Ok(9));
    let name = "20260101T0/20260101T1/rows-000002";
    let whole = folder.get(name).await.unwrap();
    let mut damaged = whole.to_vec();
    damaged[3] ^= 1;
    for bytes in [Bytes::from(damaged), whole.slice(1..), Bytes::from([&whole[..], b"x"].concat())] {
        folder.put(name, bytes).await.unwrap();
        let error = check(&folder, &second).await.unwrap_err();
        assert_eq!(error.to_string(), "\"20260101T0/20260101T1/rows-000002\" is damaged");
    }
    let resumed = receipts(&folder, "20260101T0/20260101T1").await.unwrap();
    let kept: Vec<File> = resumed.into_iter().filter_map(|receipt| receipt.rows).collect();
    assert_eq!(kept, [0, 2].map(|n| second.files[n].clone()), "a backup keeps only the files that are whole");
    folder.delete(name).await.unwrap();
    assert!(matches!(check(&folder, &second).await, Err(BackupError::Missing { .. })));
    folder.delete("20260101T0/20260101T0/manifest").await.unwrap();
    let found = backups(&folder).await.unwrap();
    let error = chain_of(&folder, &found, &second).unwrap_err();
    assert_eq!(error, BackupError::Missing { name: "20260101T0/20260101T0/manifest".into() });
}

/// A chain of two completed backups, and a later chain.
async fn two_chains() -> (Memory, [Manifest; 3]) {
    let folder = Memory::default();
    let rows: Rows = (0..4).map(|n| (n, Some(n))).collect();
    let first = write(&folder, "20260101T0", None, day(1), &rows).await;
    let second = write(&folder, "20260102T0", Some(&first), day(2), &rows).await;
    let later = write(&folder, "20260109T0", None, day(9), &rows).await;
    for manifest in [&first, &second, &later] {
        mark(&folder, &manifest.folder(), "A backup.\n", true).await.unwrap();
    }
    (folder, [first, second, later])
}

#[tokio::test]
async fn backups_further_down_and_files_of_others_are_not_the_folders_own() {
    let (folder, _) = two_chains().await;
    let own = backups(&folder).await.unwrap();
    let files = folder.0.lock().unwrap().clone();
    for (name, bytes) in files {
        for copy in [format!("sub/{name}"), format!("20260101T0/{name}"), name.replacen("2026", "2027", 1)] {
            folder.put(&copy, bytes.clone()).await.unwrap();
        }
    }
    folder.put("photos/2026/manifest", Bytes::new()).await.unwrap();
    assert_eq!(backups(&folder).await.unwrap(), own);
}

#[tokio::test]
async fn a_lost_manifest_is_told_from_one_that_is_yet_to_come() {
    let (folder, [.., last]) = two_chains().await;
    let name = format!("{}/manifest", last.folder());
    folder.delete(&name).await.unwrap();
    let lost = Found::Damaged { folder: last.folder(), error: BackupError::Missing { name } };
    assert_eq!(backups(&folder).await.unwrap().pop(), Some(lost));
    mark(&folder, &last.folder(), "A backup.\n", false).await.unwrap();
    assert_eq!(backups(&folder).await.unwrap().pop(), Some(Found::Unfinished { folder: last.folder() }));
}

#[tokio::test]
async fn a_removal_that_breaks_off_anywhere_is_taken_up_again() {
    for allowed in 0..8 {
        let (folder, [first, _, later]) = two_chains().await;
        *folder.1.lock().unwrap() = Some(allowed);
        remove(&folder, &first.chain).await.unwrap_err();
        let found = backups(&folder).await.unwrap();
        assert!(!found.iter().any(|found| matches!(found, Found::Damaged { .. })), "{allowed}");
        assert_eq!(expired(&found, "here", &first.covers(), later.moment()), [first.chain.as_str()]);
        *folder.1.lock().unwrap() = None;
        remove(&folder, &first.chain).await.unwrap();
        assert_eq!(folder.list(&first.chain).await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_chain_with_a_missing_or_short_file_is_noticed_by_its_list() {
    let (folder, all) = two_chains().await;
    assert_eq!(check_sizes(&folder, &all[..2]).await, Ok(()));
    let name = format!("{}/rows-000002", all[0].folder());
    folder.put(&name, Bytes::new()).await.unwrap();
    assert!(matches!(check_sizes(&folder, &all[..2]).await, Err(BackupError::Damaged { .. })));
    folder.delete(&name).await.unwrap();
    assert_eq!(check_sizes(&folder, &all[..2]).await, Err(BackupError::Missing { name }));
}

#[tokio::test]
async fn a_survey_reads_the_chains_that_may_have_the_best_backup() {
    let folder = Memory::default();
    let name = |at: u64| crate::backup_name(Timestamp::from_nanos(day(at)), 1);
    for at in [1, 8, 15] {
        let first = write(&folder, &name(at), None, day(at), &Rows::new()).await;
        write(&folder, &name(at + 2), Some(&first), day(at + 2), &Rows::new()).await;
    }
    let read = async |since: u64, at: Option<u64>, is_wanted: bool, suits_until: u64| {
        let mut survey = Survey::list(&folder, "").await.unwrap();
        let times = (Timestamp::from_nanos(day(since)), at.map(|at| Timestamp::from_nanos(day(at))));
        survey.read_best(&folder, times, |_| is_wanted, |m| m.until <= day(suits_until)).await.unwrap();
        survey.found().iter().map(|found| found.place().1.to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(read(0, None, true, 99).await, [15, 17].map(name));
    assert_eq!(read(0, Some(9), true, 99).await, [8, 10].map(name));
    assert_eq!(
        read(0, None, true, 10).await,
        [8, 10, 15, 17].map(name),
        "the newest chain lacks what is named"
    );
    assert_eq!(read(5, None, false, 99).await, [10, 17].map(name), "one manifest shows what a chain is of");
}

#[tokio::test]
async fn a_backup_that_has_a_manifest_or_may_get_one_is_not_removed() {
    let (folder, [_, second, _]) = two_chains().await;
    let plan =
        crate::BackupPlan { chain: second.chain.clone(), name: second.name.clone(), ..Default::default() };
    crate::remove_unfinished(&folder, &plan).await.unwrap();
    folder.delete(&format!("{}/manifest", plan.folder())).await.unwrap();
    crate::remove_unfinished(&folder, &crate::BackupPlan { is_sealed: true, ..plan.clone() }).await.unwrap();
    assert_eq!(crate::check_written(&folder, &second).await, Ok(()));
    crate::remove_unfinished(&folder, &plan).await.unwrap();
    assert_eq!(folder.list(&plan.folder()).await.unwrap(), []);
    assert!(matches!(crate::check_written(&folder, &second).await, Err(BackupError::Missing { .. })));
}
