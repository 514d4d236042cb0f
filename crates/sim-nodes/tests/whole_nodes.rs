//! Seeds of whole nodes. `SEED=n` runs one alone, and `MORE_SEEDS=1` as many as `make chaos` does.

#[path = "whole_nodes/bad_blocks.rs"]
mod bad_blocks;
#[path = "whole_nodes/far_changes.rs"]
mod far_changes;
#[path = "whole_nodes/far_work.rs"]
mod far_work;
#[path = "whole_nodes/future.rs"]
mod future;
#[path = "whole_nodes/global_tables.rs"]
mod global_tables;
#[path = "whole_nodes/links.rs"]
mod links;
#[path = "whole_nodes/liveness.rs"]
mod liveness;
#[path = "whole_nodes/merges.rs"]
mod merges;
#[path = "whole_nodes/own_time.rs"]
mod own_time;
#[path = "whole_nodes/regional_rows.rs"]
mod regional_rows;
#[path = "whole_nodes/regions.rs"]
mod regions;
#[path = "whole_nodes/regions_counters.rs"]
mod regions_counters;
#[path = "whole_nodes/residence.rs"]
mod residence;
#[path = "whole_nodes/scale.rs"]
mod scale;
#[path = "whole_nodes/sites.rs"]
mod sites;
#[path = "whole_nodes/snapshots.rs"]
mod snapshots;
#[path = "whole_nodes/wrong_clocks.rs"]
mod wrong_clocks;

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use meridian_sim_nodes::{
    Moves, Options, Planted, moves, run, scrubs, scrubs_beside_changes, set_back, upgrades, voters,
};
use meridian_types::{GroupId, NodeId};

/// How long fresh seeds are run where more seeds are asked for.
const FRESH: Duration = Duration::from_secs(40);

/// The shard of the workload's table that holds its rows; those that were split off it are empty.
const ROWS: GroupId = GroupId::new(100);

/// What nodes say is shown where `RUST_LOG` asks for it.
fn listen() {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "off".into());
    // The first test of the process sets it for all.
    let _is_first = tracing_subscriber::fmt().with_env_filter(filter).without_time().try_init();
}

#[test]
fn without_faults_everything_succeeds() {
    listen();
    let options = Options { faults: false, workload: Some("list-append"), ..Options::default() };
    let report = run(1, &options).unwrap_or_else(|violation| panic!("{violation}"));
    assert!(report.counts.ok > 500, "{report}");
    assert_eq!(report.counts.unknown, 0, "{report}");
}

#[test]
fn locks_outlive_hand_overs_and_splits() {
    meridian_sim_nodes::moved_locks(1).unwrap_or_else(|violation| panic!("{violation}"));
}

#[test]
fn moving_locks_lose_no_update_under_faults() {
    for seed in 1..=3 {
        meridian_sim_nodes::moved_locks_under_faults(seed, Planted::default())
            .unwrap_or_else(|violation| panic!("{violation}"));
    }
}

#[test]
fn constant_changes_for_load_break_no_promise() {
    listen();
    let mut kinds = BTreeSet::new();
    for seed in 1..=if more_seeds() { 20 } else { 3_u64 } {
        let options = Options {
            nodes: Some(4),
            time: Duration::from_secs(20),
            workload: Some(if seed.is_multiple_of(2) { "bank" } else { "list-append" }),
            faults: seed > 2,
            load_changes: true,
            ..Options::default()
        };
        let report = run(seed, &options).unwrap_or_else(|violation| panic!("{violation}"));
        println!("seed {seed}: {report}");
        assert!(options.faults || (report.counts.ok > 20 && report.counts.unknown == 0), "{report}");
        kinds.extend(report.faults.into_keys());
    }
    for kind in ["split for load", "hand-over for load", "move for load"] {
        assert!(kinds.contains(kind), "no {kind} has succeeded");
    }
}

#[test]
fn a_sequence_outlives_its_holder() {
    meridian_sim_nodes::failing_holders(1, Planted::default())
        .unwrap_or_else(|violation| panic!("{violation}"));
}

#[test]
fn sequences_keep_their_order_under_faults() {
    listen();
    let options = Options { workload: Some("sequence"), time: Duration::from_secs(15), ..Options::default() };
    for seed in 1..=3 {
        println!("{}", run(seed, &options).unwrap_or_else(|violation| panic!("{violation}")));
    }
}

/// Wherever the clients are, the shard that holds their rows is led there half a minute later, and no commit is lost on the
/// way.
#[test]
fn leaders_follow_their_clients() {
    listen();
    for node in 1..=3 {
        let at = Some(NodeId::new(node));
        let options = Options {
            nodes: Some(3),
            time: Duration::from_secs(30),
            workload: Some("register"),
            clients: 20,
            at,
            faults: false,
            ..Options::default()
        };
        let report = run(u64::from(node), &options).unwrap_or_else(|violation| panic!("{violation}"));
        assert_eq!(report.counts.unknown, 0, "{report}");
        assert_eq!(report.leaders.get(&ROWS).copied(), at, "{:?}", report.leaders);
    }
}

fn more_seeds() -> bool {
    std::env::var_os("MORE_SEEDS").is_some()
}

fn run_seed(seed: u64) {
    match run(seed, &Options::default()) {
        Ok(report) => println!("seed {seed}: {report}"),
        Err(violation) => panic!("{violation}\nSEED={seed} runs it again"),
    }
}

#[test]
fn seeds() {
    listen();
    let seeds: Vec<u64> = match std::env::var("SEED") {
        Ok(seed) => vec![seed.parse().expect("SEED is a number")],
        Err(_) if more_seeds() => (1..=10).collect(),
        Err(_) => (1..=3).collect(),
    };
    seeds.into_iter().for_each(run_seed);
}

/// Whatever moves and whichever node dies, each shard can be reached from each living node.
#[test]
fn shards_that_move_stay_in_reach() {
    listen();
    let seeds: Vec<u64> = match std::env::var("SEED") {
        Ok(seed) => vec![seed.parse().expect("SEED is a number")],
        Err(_) => (1..=5).collect(),
    };
    let mut moved = 0;
    for seed in seeds {
        let done = moves(seed, Moves::default()).unwrap_or_else(|violation| panic!("{violation}"));
        println!("seed {seed}: {done:?}");
        moved += done.moves;
    }
    assert!(moved > 0, "nothing has moved");
}

/// Whatever operators and the placer do at the same time, no shard loses a voter by it.
#[test]
fn shards_keep_their_voters() {
    listen();
    let seeds = match std::env::var("SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..=seed).expect("SEED is a number"),
        Err(_) if more_seeds() => 1..=30,
        Err(_) => 1..=3,
    };
    for seed in seeds {
        let changes = voters(seed, Planted::default()).unwrap_or_else(|violation| panic!("{violation}"));
        println!("seed {seed}: {changes} changes of members");
    }
}

/// Nodes of two builds share a cluster, in any order of renewals, and the cluster takes on the newer version in the end.
#[test]
fn nodes_of_two_builds_understand_each_other() {
    listen();
    let risen = |seed| upgrades(seed, Planted::default()).unwrap_or_else(|violation| panic!("{violation}"));
    assert!((1..=5).map(risen).sum::<u32>() > 0, "the version has never risen");
}

/// A node that starts on an older copy of its folder finds out, and does not vote.
#[test]
fn a_node_that_went_back_in_time_loses_nothing() {
    listen();
    for seed in 1..=5 {
        let rows = set_back(seed, Planted::default()).unwrap_or_else(|violation| panic!("{violation}"));
        assert!(rows > 0, "nothing was written");
    }
}

/// A changed, a missing and a made-up row, on each of the nodes.
#[test]
fn a_replica_that_differs_is_named_and_rebuilt() {
    listen();
    for seed in 0..6 {
        scrubs(seed).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

#[test]
fn a_scrub_follows_shards_that_split_merge_and_move() {
    listen();
    for seed in 0..if more_seeds() { 60 } else { 4 } {
        scrubs_beside_changes(seed).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

/// A seed that nobody has run before, or as many as fit into a while.
#[test]
fn fresh_seeds() {
    if std::env::var_os("SEED").is_some() {
        return;
    }
    listen();
    let first = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() as u64;
    let begun = Instant::now();
    (first..).take_while(|seed| *seed == first || more_seeds() && begun.elapsed() < FRESH).for_each(run_seed);
}

#[test]
fn copies_go_on_while_they_are_cut_off_and_agree_in_the_end() {
    listen();
    let only: Option<u64> = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    for seed in only.map_or(1..=if more_seeds() { 30 } else { 2 }, |seed| seed..=seed) {
        let shopped = meridian_sim_nodes::copies(seed, Planted::default());
        println!("seed {seed}: {:?}", shopped.unwrap_or_else(|violation| panic!("{violation}")));
    }
}

#[test]
fn a_poller_of_commit_timestamps_misses_no_row() {
    listen();
    for seed in 1..=if more_seeds() { 30 } else { 3 } {
        let succeeded = meridian_sim_nodes::poller(seed, Planted::default())
            .unwrap_or_else(|violation| panic!("{violation}"));
        println!("seed {seed}: {succeeded} transactions");
        assert!(succeeded > 50, "seed {seed}: {succeeded} transactions");
    }
}

#[test]
fn cached_results_are_those_of_their_timestamps() {
    listen();
    for seed in 1..=if more_seeds() { 40 } else { 4 } {
        let hits = meridian_sim_nodes::results(seed, Planted::default())
            .unwrap_or_else(|violation| panic!("{violation}"));
        println!("seed {seed}: {hits} hits");
        assert!(hits > 10, "seed {seed}: {hits} hits");
    }
}

#[test]
fn a_read_that_waits_for_the_disk_outlives_its_replica_and_shows_no_wrong_rows() {
    listen();
    let outdated = meridian_sim_nodes::cold_reads(1, Planted::default());
    assert!(outdated.unwrap_or_else(|violation| panic!("{violation}")) > 0, "no read has met a removal");
}

#[test]
fn reads_and_steps_that_miss_the_caches_break_no_promise() {
    listen();
    for seed in 1..=if more_seeds() { 30 } else { 2 } {
        let options = Options { misses: true, time: Duration::from_secs(20), ..Options::default() };
        let report = run(seed, &options).unwrap_or_else(|violation| panic!("{violation}"));
        assert!(report.counts.ok > 0, "{report}");
    }
}

#[test]
fn one_of_two_tied_requests_runs() {
    listen();
    for seed in 1..=2 {
        let yields = meridian_sim_nodes::ties(seed, Planted::default())
            .unwrap_or_else(|violation| panic!("{violation}"));
        assert!(yields > 100, "seed {seed}: {yields} requests have yielded");
    }
}
