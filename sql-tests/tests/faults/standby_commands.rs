//! The operator's commands on a pair of sites, where the view service cannot help.

use std::time::Duration;

use meridian_sql_tests::{Sites, connect, eventually};

const EAST: usize = Sites::EAST;
const WEST: usize = Sites::WEST;

const PATIENCE: Duration = Duration::from_secs(120);

/// The command must never succeed. An overloaded site may fail for other reasons before it gives this one.
async fn fails(sites: &Sites, site: usize, words: &[&str], reason: &str) {
    eventually(reason, PATIENCE, || async { sites.command(site, words).await.unwrap_err().contains(reason) })
        .await;
}

/// The same for a command of `meridian standby`.
async fn refused(sites: &Sites, site: usize, words: &[&str], reason: &str) {
    let words = [&["standby"][..], words].concat();
    fails(sites, site, &words, reason).await;
}

async fn note(sites: &Sites, site: usize) -> Option<String> {
    let client = connect(&sites.url(site, 0)).await.ok()?;
    Some(client.query_one("SELECT note FROM t", &[]).await.ok()?.get(0))
}

async fn await_note(sites: &Sites, site: usize, expected: Option<&str>) {
    let what = format!("site {site} shows {expected:?}");
    eventually(&what, PATIENCE, || async { note(sites, site).await.as_deref() == expected }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_takes_a_pair_through_the_loss_of_two_sites() {
    let sites = Sites::start("standby-commands", 1).await;
    sites.execute(EAST, "CREATE TABLE IF NOT EXISTS t AS SELECT 'first' AS note").await;
    refused(&sites, EAST, &["switch"], "no second site").await;
    sites.pair().await;
    refused(&sites, WEST, &["switch"], "at the primary").await;
    // Another spelling stands for a new address.
    let moved = sites.hosts(EAST).replace("127.0.0.1", "localhost");
    sites.insist(WEST, &["init", "--standby-of", &moved, "--name", "west"]).await;
    assert!(sites.insist(WEST, &["standby", "status"]).await.contains(&moved));
    refused(&sites, EAST, &["arbiter", "--at", &sites.hosts(WEST)], "a third cluster").await;

    // The primary stops at the end of its lease, and only the operator's word opens it.
    sites.add_arbiter().await;
    sites.kill(Sites::VIEWS);
    sites.kill(WEST);
    await_note(&sites, EAST, None).await;
    refused(&sites, EAST, &["arbiter", "--none"], "--force").await;
    sites.insist(EAST, &["standby", "arbiter", "--none", "--force"]).await;
    sites.execute(EAST, "UPDATE t SET note = 'doomed'").await;

    sites.kill(EAST);
    sites.restart(WEST);
    sites.insist(WEST, &["standby", "arbiter", "--none"]).await;
    let forecast = sites.insist(WEST, &["standby", "promote", "--dry-run"]).await;
    assert!(forecast.contains("All later commits will be lost"), "{forecast}");
    sites.insist(WEST, &["standby", "promote", "--yes"]).await;
    await_note(&sites, WEST, Some("first")).await;

    sites.restart(EAST);
    let lost = sites.data().join("lost");
    std::fs::create_dir(&lost).unwrap();
    sites.insist(EAST, &["standby", "rejoin", "--lost-into", &format!("file://{}", lost.display())]).await;
    let mut files = std::fs::read_dir(&lost).unwrap();
    assert!(files.any(|file| std::fs::read_to_string(file.unwrap().path()).unwrap().contains("doomed")));
    await_note(&sites, EAST, Some("first")).await;
    sites.insist(EAST, &["standby", "check"]).await;

    // After the pair has ended, a promotion does not depose the primary, nor run its subscriptions.
    let subscribe = format!(
        "CREATE SUBSCRIPTION s CONNECTION '{}' PUBLICATION p WITH (connect = false)",
        sites.url(WEST, 0)
    );
    sites.execute(WEST, &subscribe).await;
    sites.execute(WEST, "ALTER SUBSCRIPTION s ENABLE").await;
    sites.insist(EAST, &["standby", "check"]).await;
    sites.insist(EAST, &["standby", "detach"]).await;
    sites.insist(EAST, &["standby", "promote", "--yes"]).await;
    sites.execute(EAST, "UPDATE t SET note = 'east'").await;
    sites.execute(WEST, "UPDATE t SET note = 'west'").await;
    await_note(&sites, EAST, Some("east")).await;
    for (site, is_enabled) in [(EAST, false), (WEST, true)] {
        let client = connect(&sites.url(site, 0)).await.unwrap();
        let row = client.query_one("SELECT enabled FROM meridian.subscriptions", &[]).await.unwrap();
        assert_eq!(row.get::<_, bool>(0), is_enabled);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pair_and_its_arbiter_stay_on_utc() {
    const OWN_TIME: &[&str] = &["clock", "source", "cluster"];
    const UTC: &[&str] = &["clock", "source", "utc"];
    let sites = Sites::start("standby-utc", 1).await;
    let (east, views) = (sites.hosts(EAST), sites.hosts(Sites::VIEWS));
    sites.restart(WEST);
    sites.restart(Sites::VIEWS);
    sites.insist(Sites::VIEWS, &["init"]).await;
    tokio::join!(sites.insist(EAST, OWN_TIME), sites.insist(Sites::VIEWS, OWN_TIME));
    fails(&sites, WEST, &["init", "--standby-of", &east, "--name", "west"], "the primary keeps its own time")
        .await;
    refused(&sites, EAST, &["arbiter", "--at", &views], "this cluster keeps its own time").await;

    sites.insist(EAST, UTC).await;
    sites.pair().await;
    for site in [EAST, WEST] {
        fails(&sites, site, OWN_TIME, "a primary and its standby need UTC").await;
    }
    refused(&sites, EAST, &["arbiter", "--at", &views], "the view service keeps its own time").await;

    sites.insist(Sites::VIEWS, UTC).await;
    sites.insist(EAST, &["standby", "arbiter", "--at", &views]).await;
    fails(&sites, Sites::VIEWS, OWN_TIME, "the arbiter of a pair of sites needs UTC").await;
}

/// Connects to a site's first node, once that is a copy which shows the note.
async fn copy_with(sites: &Sites, site: usize, note: &str) -> tokio_postgres::Client {
    let client = connect(&sites.url(site, 0)).await.unwrap();
    client.batch_execute("SET consistency = available").await.unwrap();
    let shows = "SELECT FROM t, meridian.copies WHERE note = $1 AND is_local AND base IS NOT NULL";
    eventually("the node is a copy", PATIENCE, || async { client.query_one(shows, &[&note]).await.is_ok() })
        .await;
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switch_commits_tentative_writes_and_a_failover_writes_them_out() {
    let sites = Sites::start("standby-tentative", 1).await;
    for sql in [
        "ALTER DATABASE defaultdb SET AVAILABLE (copies_per_region = 1)",
        "CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, note text) LOCALITY AVAILABLE",
        "INSERT INTO t VALUES (1, 'first') ON CONFLICT DO NOTHING",
    ] {
        sites.execute(EAST, sql).await;
    }
    sites.pair().await;
    // A strict transaction's lock keeps a write tentative.
    let write_behind_lock = async |site, before, note: &str| {
        let (copy, holder) =
            (copy_with(&sites, site, before).await, connect(&sites.url(site, 0)).await.unwrap());
        holder.batch_execute("BEGIN; SELECT FROM t FOR UPDATE").await.unwrap();
        copy.execute("UPDATE t SET note = $1", &[&note]).await.unwrap();
        holder
    };

    let holder = write_behind_lock(EAST, "first", "switched").await;
    let release = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        drop(holder);
    };
    tokio::join!(sites.insist(EAST, &["standby", "switch"]), release);
    await_note(&sites, WEST, Some("switched")).await;

    let _holder = write_behind_lock(WEST, "switched", "doomed").await;
    sites.kill(WEST);
    sites.insist(EAST, &["standby", "promote", "--yes"]).await;
    sites.restart(WEST);
    let lost = sites.data().join("lost");
    std::fs::create_dir(&lost).unwrap();
    sites.insist(WEST, &["standby", "rejoin", "--lost-into", &format!("file://{}", lost.display())]).await;
    let mut files = std::fs::read_dir(&lost).unwrap();
    assert!(files.any(|file| std::fs::read_to_string(file.unwrap().path()).unwrap().contains("doomed")));
    await_note(&sites, WEST, Some("switched")).await;
}
