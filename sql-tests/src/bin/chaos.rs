//! Faults on real processes, on demand.
//!
//! ```text
//! chaos run [SEED]        every workload under every fault, with the next seed again until five minutes are over;
//!                         status 1 when anything was seen that must not be
//! chaos network [SEED]    the same under faults of the network, where the nodes can be in namespaces of their own
//! chaos outages [MIXES] [SEED]  mixes of kills, wrong clocks, sick links and flipped bits; panics on a silent outage
//! chaos standby [CHANGES] [SEED] [NODES]  two sites change roles under load, by kills, cut links and switch-overs
//! chaos available [ROUNDS] [SEED]  carts and counters in three regions that are cut apart, with kills
//! chaos cut-off [SECONDS] [SEED]   the same with one region cut off for an hour, a restart, and no time masters
//! chaos regions [SEED]    bank and lists over regional and GLOBAL tables, while regions are cut off and clocks drift
//! chaos growth [MB] [SEED]  five nodes fill up while nodes come and go; status 1 where a writer waits beyond two lease lengths
//! chaos failover [ROUNDS] time without writes after SIGKILL of the leader; status 1 beyond two lease lengths
//! chaos drain [ROUNDS]    the longest gap between writes while their leader is drained
//! chaos moves [ROUNDS] [SEED]    replicas move while nodes die and restart; panics when a living node can't write
//! ```

#![allow(clippy::unwrap_used, reason = "a developer's tool")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use meridian_sql_tests::chaos::{
    FAILOVER_BOUND, FAULTS, Fault, NETWORK_FAULTS, drains, failover, isolation, moves, run,
};
use meridian_sql_tests::standby_drill::{self, Change};
use meridian_sql_tests::{Cluster, ClusterKind, Sites, available_drill, growth, outages, regions_drill};

/// At least as long are the workloads run under faults.
const CHAOS: Duration = Duration::from_secs(300);

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Result<Vec<u64>, _> = args.iter().skip(1).map(|n| n.parse()).collect();
    let (command, numbers) = match numbers {
        Ok(numbers) => (args.first().map(String::as_str), numbers),
        Err(_) => (None, Vec::new()),
    };
    let number = numbers.first().copied();
    // The drill of growth compares rates, so its nodes stay alike.
    if command != Some("growth") {
        Cluster::draw_turns();
    }
    match command {
        Some("run") => {
            let mut cluster = Cluster::start(ClusterKind::Processes, "chaos").await.without_limit();
            workloads(&mut cluster, &FAULTS, number.unwrap_or(1)).await
        }
        Some("network") => match Cluster::start_apart("chaos").await {
            Some(cluster) => {
                let mut cluster = cluster.without_limit();
                workloads(&mut cluster, &NETWORK_FAULTS, number.unwrap_or(1)).await
            }
            None => ExitCode::SUCCESS,
        },
        Some("outages") => {
            if let Some(cluster) = Cluster::start_apart("outages").await {
                let (mixes, seed) = (number.unwrap_or(10), numbers.get(1).copied().unwrap_or(1));
                let mut cluster = cluster.without_limit();
                // A panic keeps the logs and the data.
                outages::run(&mut cluster, mixes, seed)
                    .await
                    .unwrap_or_else(|wrong| panic!("WRONG: {wrong}"));
                println!("{mixes} mixes of faults: no outage was silent");
            }
            ExitCode::SUCCESS
        }
        Some("standby") => {
            let (seed, nodes) = (numbers.get(1).copied().unwrap_or(0), numbers.get(2).copied().unwrap_or(3));
            standby(number.unwrap_or(10), seed, nodes.clamp(1, 5) as usize).await;
            ExitCode::SUCCESS
        }
        Some("available") => {
            if let Some(cluster) = Cluster::start_in_regions("available").await {
                let (rounds, seed) = (number.unwrap_or(12), numbers.get(1).copied().unwrap_or(1));
                println!("{:?}", available_drill::run(&mut cluster.without_limit(), rounds, seed).await);
            }
            ExitCode::SUCCESS
        }
        Some("cut-off") => {
            if let Some(cluster) = Cluster::start_in_regions("cut-off").await {
                let (time, seed) =
                    (Duration::from_secs(number.unwrap_or(3_600)), numbers.get(1).copied().unwrap_or(1));
                println!(
                    "{:?}",
                    available_drill::run_long_cut(&mut cluster.without_limit(), time, seed).await
                );
            }
            ExitCode::SUCCESS
        }
        Some("regions") => {
            if let Some(cluster) = Cluster::start_in_regions("regions").await {
                let wrong = regions_drill::run(&mut cluster.without_limit(), number.unwrap_or(1)).await;
                assert!(wrong.is_empty(), "something is WRONG: {wrong:#?}");
                println!("all histories hold across the regions");
            }
            ExitCode::SUCCESS
        }
        Some("growth") => {
            let megabytes = number.unwrap_or(5_000).max(64) as i64;
            let grown = growth::run(megabytes, &growth::MISHAPS, numbers.get(1).copied().unwrap_or(1)).await;
            println!("the longest wait of a writer: {:.2?}", grown.gap);
            assert!(grown.wrong.is_empty(), "something is WRONG: {:#?}", grown.wrong);
            ExitCode::from(u8::from(grown.gap > FAILOVER_BOUND))
        }
        Some("failover") => {
            let worst = summary("time without writes", &failover(number.unwrap_or(20) as usize).await);
            ExitCode::from(u8::from(worst > FAILOVER_BOUND))
        }
        Some("drain") => {
            summary("longest gap between writes", &drains(number.unwrap_or(20) as usize).await);
            ExitCode::SUCCESS
        }
        Some("moves") => {
            let times = moves(number.unwrap_or(20) as usize, numbers.get(1).copied().unwrap_or(1)).await;
            summary("time until all others write", &times);
            ExitCode::SUCCESS
        }
        _ => {
            eprintln!(
                "usage: chaos run [SEED] | chaos network [SEED] | chaos failover [ROUNDS] | chaos drain [ROUNDS] | \
                 chaos growth [MB] [SEED] | chaos standby [CHANGES] [SEED] [NODES] | \
                 chaos available [ROUNDS] [SEED] | chaos cut-off [SECONDS] [SEED] | \
                 chaos outages [MIXES] [SEED] | chaos regions [SEED] | \
                 chaos moves [ROUNDS] [SEED]"
            );
            ExitCode::from(2)
        }
    }
}

/// Every workload under these faults, with the next seed again until the time is over.
async fn workloads(cluster: &mut Cluster, faults: &[Fault], first: u64) -> ExitCode {
    let mut wrong = Vec::new();
    let begun = Instant::now();
    let mut seed = first;
    while begun.elapsed() < CHAOS {
        println!("seed {seed}, {}", isolation(seed));
        for name in meridian_workload::NAMES.into_iter().chain([meridian_workload::POLLER]) {
            wrong.extend(run(cluster, name, faults, seed).await);
        }
        seed += 1;
    }
    println!("{:.0?} of workloads under faults", begun.elapsed());
    wrong.iter().for_each(|w| println!("WRONG: {w}"));
    println!("{}", if wrong.is_empty() { "nothing wrong was seen" } else { "something is WRONG" });
    ExitCode::from(u8::from(!wrong.is_empty()))
}

/// Changes of role between two sites. The seed also chooses the first change.
async fn standby(count: u64, seed: u64, nodes: usize) {
    let Some(sites) = Sites::start_apart("standby", nodes).await else { return };
    let changes: Vec<Change> = (0..count).map(|number| Change::numbered(seed % 10 + number)).collect();
    let counts = standby_drill::run(&mut sites.without_limit(), &changes, seed).await;
    println!("{count} changes of role: nothing wrong was seen\n{counts:?}");
}

/// Prints and returns the worst of sorted times.
fn summary(what: &str, sorted: &[Duration]) -> Duration {
    let worst = *sorted.last().unwrap();
    println!("{what}: median {:.2?}, worst {worst:.2?} of {}", sorted[sorted.len() / 2], sorted.len());
    worst
}
