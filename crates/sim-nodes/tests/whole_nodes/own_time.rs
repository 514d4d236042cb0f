//! Workloads on a cluster that keeps its own time, or changes its source.

use std::time::Duration;

use meridian_sim_nodes::{Options, Report, TimeSource, run};

use super::{listen, more_seeds};

fn run_on(source: TimeSource, seed: u64, faults: bool) -> Report {
    listen();
    let options = Options { source, faults, time: Duration::from_secs(40), ..Options::default() };
    let report = run(seed, &options).unwrap_or_else(|violation| panic!("{violation}"));
    println!("seed {seed}: {report}");
    assert!(report.counts.ok > 0, "{report}");
    report
}

#[test]
fn keepers_order_transactions_under_faults() {
    for seed in 1..=if more_seeds() { 20 } else { 2 } {
        run_on(TimeSource::Keepers, seed, true);
    }
}

#[test]
fn the_source_changes_both_ways_under_load() {
    let report = run_on(TimeSource::Changing, 1, false);
    assert!(report.faults.get("change of source").is_some_and(|changes| *changes >= 2), "{report}");
    assert_eq!(report.counts.unknown, 0, "{report}");
}

#[test]
fn a_change_of_the_source_outlives_faults() {
    for seed in 1..=if more_seeds() { 20 } else { 1 } {
        run_on(TimeSource::Changing, seed, true);
    }
}
