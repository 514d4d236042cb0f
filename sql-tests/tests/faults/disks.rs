//! Disks: records that go bad, and no room.

use std::process::Command;
use std::time::Duration;

use meridian_sql_tests::{Cluster, ClusterKind, chaos, connect, eventually, skip};

use super::bank::{Load, check_bank, create_bank, single_i64};
use super::members::await_replacement;

/// Flips a bit of every occurrence of `needle` in the files of a folder with one of these extensions; how many there were.
pub(super) fn damage(folder: &std::path::Path, extension: &str, needle: &[u8]) -> usize {
    let mut found = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|e| e != extension) {
            continue;
        }
        let mut bytes = std::fs::read(&path).unwrap();
        let places: Vec<usize> =
            bytes.windows(needle.len()).enumerate().filter(|(_, w)| *w == needle).map(|(i, _)| i).collect();
        places.iter().for_each(|at| bytes[*at] ^= 0x20);
        found += places.len();
        if !places.is_empty() {
            std::fs::write(&path, bytes).unwrap();
        }
    }
    found
}

/// Bytes that no compression shortens.
pub(super) const NEEDLE: &str = "qZ7kV0xPw3LbT9eJ";

/// A record in the middle of a stopped node's files goes bad: in the log, where it means that the node does not know its
/// promises, and in the data, which is noticed when it is read. Each is reported and rebuilt, and nothing wrong is served.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_records_are_reported_and_rebuilt_and_never_served() {
    let mut cluster = Cluster::start(ClusterKind::Processes, "damage").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client
        .batch_execute(&format!(
            "CREATE TABLE note (id int PRIMARY KEY, body text); INSERT INTO note VALUES (1, '{NEEDLE}')"
        ))
        .await
        .unwrap();
    create_bank(&client).await;
    let load = Load::start((0..3).map(|i| cluster.url(i)).collect());
    eventually("records follow the one that will be damaged", Duration::from_secs(30), || async {
        load.count() > 100
    })
    .await;

    // The log.
    let (first, second) = (1, 2);
    cluster.kill(first);
    assert!(damage(&cluster.folder(first).join("log"), "log", NEEDLE.as_bytes()) > 0, "no record to damage");
    cluster.restart(first);
    cluster.wait_ready(first).await;
    await_replacement(&cluster, 0, first as i64 + 1).await;
    assert!(cluster.log(first).contains("is damaged at byte"), "the damage is not reported");

    // The data. What the write-ahead log of the data has goes into files at a start.
    cluster.kill(second);
    cluster.restart(second);
    cluster.wait_ready(second).await;
    cluster.kill(second);
    assert!(damage(&cluster.folder(second).join("data"), "sst", NEEDLE.as_bytes()) > 0, "no block to damage");
    cluster.restart(second);
    let read = "SELECT body FROM note AS OF SYSTEM TIME '-1ms' WHERE id = 1";
    eventually("the damage is met, and nothing wrong is served", Duration::from_secs(60), || async {
        if let Ok(client) = connect(&cluster.url(second)).await
            && let Ok(row) = client.query_one(read, &[]).await
        {
            assert_eq!(row.get::<_, &str>(0), NEEDLE);
        }
        cluster.log(second).contains("the data is damaged")
    })
    .await;
    eventually("the keys are there again", Duration::from_secs(60), || async {
        cluster.metric(second, "meridian_pieces_repaired_total") > Some(0)
            && cluster.metric(second, "meridian_damaged_ranges") == Some(0)
    })
    .await;
    assert_eq!(cluster.ended(second), None, "a repair needs no restart");
    assert_eq!(cluster.metric(second, "meridian_disk_failed"), Some(0));

    let acknowledged = load.stop().await;
    for node in 0..3 {
        let client = connect(&cluster.url(node)).await.unwrap();
        check_bank(&client, &acknowledged).await;
        let body: String = client.query_one(read, &[]).await.unwrap().get(0);
        assert_eq!(body, NEEDLE);
    }
}

/// A small file system of its own, mounted where root may; unmounted when dropped.
struct SmallDisk(std::path::PathBuf);

impl SmallDisk {
    fn mount(path: std::path::PathBuf, size: &str) -> Option<SmallDisk> {
        std::fs::create_dir_all(&path).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(&path)
            .output();
        mounted.is_ok_and(|out| out.status.success()).then_some(SmallDisk(path))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}

/// Three nodes with a small disk each; `None` where none can be mounted.
async fn cluster_on_small_disks(name: &str, size: &str) -> Option<(Cluster, Vec<SmallDisk>)> {
    let data = std::env::temp_dir().join(format!("meridian-{name}-{}", std::process::id()));
    let disks: Option<Vec<SmallDisk>> =
        (1..=3).map(|i| SmallDisk::mount(data.join(format!("n{i}")), size)).collect();
    let Some(disks) = disks else {
        skip("a small file system can't be mounted here (needs root)");
        return None;
    };
    Some((Cluster::start_in(ClusterKind::Processes, &data).await, disks))
}

/// What another program leaves: a file that takes all that is free.
fn fill(disk: &SmallDisk) -> std::path::PathBuf {
    let path = disk.0.join("other-program");
    let mut file = std::fs::File::create(&path).unwrap();
    let chunk = vec![1u8; 1 << 20];
    while std::io::Write::write_all(&mut file, &chunk).is_ok() {}
    path
}

const FILLED: Duration = Duration::from_secs(60);

/// Another program fills the disk of the node that leads: the others take over, the node says what is wrong, and when there is
/// room again it goes on by itself. Then the same with all disks at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_is_filled_gives_way_and_comes_back() {
    let Some((cluster, disks)) = cluster_on_small_disks("filled", "320m").await else { return };
    create_bank(&connect(&cluster.url(0)).await.unwrap()).await;
    let load = Load::start((0..3).map(|i| cluster.url(i)).collect());
    eventually("transfers commit", FILLED, || async { load.count() > 50 }).await;

    let leader = chaos::leader(&cluster);
    let others = (leader + 1) % 3;
    let file = fill(&disks[leader]);
    eventually("it leads nothing any more", FILLED, || async {
        cluster.metric(leader, "meridian_leaders") == Some(0)
    })
    .await;
    let before = load.count();
    eventually("transfers go on at the others", FILLED, || async { load.count() > before + 50 }).await;
    assert!(cluster.metric(leader, "meridian_disk_short") > Some(0));
    let status = cluster.status(others);
    assert!(status.contains(&format!("alert: node {}: its disk", leader + 1)), "{status}");

    std::fs::remove_file(file).unwrap();
    let recovers = |node: usize| {
        let cluster = &cluster;
        async move { cluster.metric(node, "meridian_disk_short") == Some(0) && cluster.readiness(node) == "ready" }
    };
    eventually("it recovers by itself", FILLED, || recovers(leader)).await;

    let files: Vec<_> = disks.iter().map(fill).collect();
    eventually("all see it", FILLED, || async {
        (0..3).all(|node| cluster.metric(node, "meridian_disk_short") > Some(0))
    })
    .await;
    files.into_iter().for_each(|file| std::fs::remove_file(file).unwrap());
    for node in 0..3 {
        eventually("all recover by themselves", FILLED, || recovers(node)).await;
    }
    let before = load.count();
    eventually("transfers go on", FILLED, || async { load.count() > before + 50 }).await;
    let acknowledged = load.stop().await;
    for node in 0..3 {
        check_bank(&connect(&cluster.url(node)).await.unwrap(), &acknowledged).await;
    }
}

/// The cluster's own rows fill all disks: new ones are refused by name, and SQL makes room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_is_made_by_sql_on_disks_full_of_rows() {
    let Some((cluster, _disks)) = cluster_on_small_disks("own-rows", "320m").await else { return };
    let client = connect(&cluster.url(0)).await.unwrap();
    client
        .batch_execute(
            "CREATE TABLE blob (id int PRIMARY KEY, body bytea); CREATE TABLE other (id int PRIMARY KEY)",
        )
        .await
        .unwrap();
    // Bytes that no compression shortens.
    let mut state = 1u64;
    let mut body = vec![0u8; 256 << 10];
    let mut stored = 0;
    let refused = loop {
        body.chunks_mut(8).for_each(|chunk| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            chunk.copy_from_slice(&(state ^ (state >> 29)).to_le_bytes());
        });
        match client.execute("INSERT INTO blob VALUES ($1, $2)", &[&stored, &body]).await {
            Ok(_) => stored += 1,
            Err(error) => break error,
        }
        assert!(stored < 4_000, "the disks do not fill");
    };
    assert_eq!(refused.code().map(tokio_postgres::error::SqlState::code), Some("53100"), "{refused:?}");
    assert_eq!(single_i64(&client, "SELECT count(*) FROM blob").await.unwrap(), i64::from(stored));
    let free = cluster.metric(0, "meridian_disk_free_bytes").unwrap();

    client.batch_execute("SET CLUSTER SETTING gc.dropped_ttl = '10s'").await.unwrap();
    client.batch_execute("DROP TABLE blob").await.unwrap();
    eventually("the space comes back, and rows are taken again", Duration::from_secs(90), || async {
        let inserted = client.execute("INSERT INTO other VALUES (1) ON CONFLICT DO NOTHING", &[]).await;
        inserted.is_ok() && cluster.metric(0, "meridian_disk_free_bytes") > Some(2 * free)
    })
    .await;
}

/// A process that may open few files: clients beyond its share are refused, the others write, and nothing counts as damage.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_clients_are_refused_before_files_run_out() {
    let cluster = Cluster::start_limited("few-files", 400).await;
    let client = connect(&cluster.url(0)).await.unwrap();
    client.batch_execute("CREATE TABLE note (id int PRIMARY KEY)").await.unwrap();
    let mut clients = Vec::new();
    let refused = loop {
        match connect(&cluster.url(0)).await {
            Ok(client) => clients.push(client),
            Err(error) => break error,
        }
        assert!(clients.len() < 400, "nobody is refused");
    };
    assert_eq!(refused.code().map(tokio_postgres::error::SqlState::code), Some("53300"), "{refused:?}");
    client.batch_execute("INSERT INTO note SELECT x FROM generate_series(1, 1000) g(x)").await.unwrap();
    drop(clients);
    eventually("there is room for others", Duration::from_secs(30), || async {
        connect(&cluster.url(0)).await.is_ok()
    })
    .await;
    assert_eq!(cluster.metric(0, "meridian_disk_failed"), Some(0));
}
