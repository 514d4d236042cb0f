//! Bank and lists over regional and GLOBAL tables, on three processes in three regions.
//!
//! The tables get their localities under load. Then each region is cut off in turn, both ways or one way, while rows
//! move between the regions and the time masters drift. The histories must hold at their isolation level.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::chaos::{Fault, UnderWatch, cut, eventually_progress, isolation};
use crate::{Cluster, connect, eventually};

/// The regions of [`Cluster::start_in_regions`], by node.
const REGIONS: [&str; 3] = ["america", "europe", "asia"];

/// The workloads with their tables' localities. The first table is the one whose rows move.
const WORKLOADS: [(&str, &[(&str, &str)]); 3] = [
    ("bank", &[("bank_0", "REGIONAL BY ROW"), ("bank_1", "GLOBAL")]),
    (meridian_workload::POLLER, &[("journal_0", "REGIONAL BY ROW"), ("journal_1", "GLOBAL")]),
    (
        "list-append",
        &[("list_0", "REGIONAL BY ROW"), ("list_1", "GLOBAL"), ("list_2", "REGIONAL BY TABLE IN europe")],
    ),
];

const CUTS: [Fault; 3] = [Fault::CutLeader, Fault::DeafLeader, Fault::MuteLeader];

/// A cut outlasts the leases of shards and of the schema.
const CUT_LASTS: Duration = Duration::from_secs(8);

/// The masters drift apart this fast, and stay within the bound that they advertise for the length of a drill.
const DRIFTS_PPM: [&str; 3] = ["-20", "5", "20"];
const UNCERTAINTY: &str = "20ms";

const MOVE_EVERY: Duration = Duration::from_millis(300);
const PATIENCE: Duration = Duration::from_secs(120);

/// Returns all that was seen and must not be.
pub async fn run(cluster: &mut Cluster, seed: u64) -> Vec<String> {
    let url = cluster.url(0);
    for (master, drift) in (3..).zip(DRIFTS_PPM) {
        cluster.kill(master);
        cluster.restart_with(master, &["--drift-ppm", drift, "--uncertainty", UNCERTAINTY]);
    }
    for change in
        ["SET PRIMARY REGION america", "ADD REGION europe", "ADD REGION asia", "SURVIVE REGION FAILURE"]
    {
        insist(&url, &format!("ALTER DATABASE defaultdb {change}")).await;
    }
    let mut wrong = Vec::new();
    for (name, tables) in WORKLOADS {
        let watched = UnderWatch::start(cluster, name, isolation(seed), seed).await;
        for (table, locality) in tables {
            insist(&url, &format!("ALTER TABLE {table} SET LOCALITY {locality}")).await;
        }
        let (urls, has_spread) = ([0, 1, 2].map(|node| cluster.url(node)), Arc::new(AtomicBool::new(false)));
        let mover = tokio::spawn(move_rows(urls, tables[0].0, seed, has_spread.clone()));
        for (region, fault) in CUTS.iter().cycle().skip(seed as usize % CUTS.len()).take(3).enumerate() {
            eventually_progress(&watched.running).await;
            cut(cluster, *fault, region);
            tokio::time::sleep(CUT_LASTS).await;
            eventually_progress(&watched.running).await;
            cluster.network().expect("nodes have namespaces").heal();
            cluster.wait_ready(region).await;
        }
        mover.abort();
        let counts = watched.running.counts();
        let (violations, codes) = watched.finish("regions cut off").await;
        println!("{name}, {}: {} commits; errors {codes:?}", isolation(seed), counts.ok);
        wrong.extend(violations);
        wrong.extend(check(&url, tables[0].0).await);
        if !has_spread.load(Ordering::Relaxed) {
            wrong.push(format!("no row of {} has left its region", tables[0].0));
        }
    }
    wrong
}

/// Repeats a statement while leaders change.
async fn insist(url: &str, sql: &str) {
    eventually(sql, PATIENCE, || async {
        let Ok(client) = connect(url).await else { return false };
        client.batch_execute(sql).await.inspect_err(|error| println!("{sql}: {error:?}")).is_ok()
    })
    .await;
}

/// Moves a share of the table's rows to some region, again and again. A move changes no value that a history records.
/// The last moves may bring all rows together by chance, so `has_spread` tells whether they were ever apart.
async fn move_rows(urls: [String; 3], table: &str, seed: u64, has_spread: Arc<AtomicBool>) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let are_apart = format!("SELECT count(DISTINCT meridian_region) > 1 FROM {table}");
    loop {
        let (url, region) = (&urls[rng.random_range(0..3)], REGIONS[rng.random_range(0..3)]);
        let sql = format!(
            "SET statement_timeout = '2s';
             UPDATE {table} SET meridian_region = '{region}'
             WHERE id IN (SELECT id FROM {table} ORDER BY id DESC LIMIT 5) AND id % 5 = {}",
            rng.random_range(0..5)
        );
        if let Ok(client) = connect(url).await {
            // A move may meet a cut or a conflict.
            let _ = client.batch_execute(&sql).await;
            if !has_spread.load(Ordering::Relaxed)
                && let Ok(row) = client.query_one(&are_apart, &[]).await
            {
                has_spread.store(row.get(0), Ordering::Relaxed);
            }
        }
        tokio::time::sleep(MOVE_EVERY).await;
    }
}

/// Each key is in one region, and its claim names that region.
async fn check(url: &str, table: &str) -> Option<String> {
    let sql = format!("SELECT meridian.check_table('{table}'), count(*) = count(DISTINCT id) FROM {table}");
    match connect(url).await.unwrap().query_one(&sql, &[]).await {
        Ok(row) if (0..2).all(|column| row.get::<_, bool>(column)) => None,
        Ok(row) => Some(format!("{sql}: {:?}", [0, 1].map(|column| row.get::<_, bool>(column)))),
        Err(error) => Some(format!("{sql}: {error:?}")),
    }
}
