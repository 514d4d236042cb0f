//! The bugs of the result cache in the store, and those of tied and of cold reads. Each must be found within 10 seeds.

use meridian_kv::Planted as Gateway;
use meridian_node::Planted as Store;
use meridian_shard::Planted as Shard;
use meridian_sim_nodes::{Planted, Violation, cold_reads, poller, results, ties};

fn hunt(run: fn(u64, Planted) -> Result<u64, Violation>, planted: Planted, says: &str) {
    let found = (1..=10).find_map(|seed| run(seed, planted).err());
    let found = found.unwrap_or_else(|| panic!("{planted:?} was not found"));
    assert!(found.what.contains(says), "{planted:?}: {found}");
    println!("{planted:?}: {found}");
}

fn in_store(bug: Store) -> Planted {
    Planted { store: Some(bug), ..Planted::default() }
}

fn in_gateway(bug: Gateway) -> Planted {
    Planted { gateway: Some(bug), ..Planted::default() }
}

#[test]
fn shards_that_confirm_changed_results_are_found() {
    for bug in [Shard::LookPassesOverPrepared, Shard::ForgottenIsUnchanged, Shard::SplitResetsLastCommit] {
        hunt(results, in_store(Store::Shard(bug)), "C-1");
    }
}

#[test]
fn a_read_that_ignores_the_rows_epoch_is_found() {
    hunt(cold_reads, in_store(Store::IgnoreRowsEpoch), "I-8");
}

#[test]
fn rows_that_commit_above_their_timestamps_are_found() {
    for bug in [Gateway::StampIsLowerBound, Gateway::StampRoundedLater] {
        hunt(poller, in_gateway(bug), "O-3");
    }
}

#[test]
fn wrong_ties_are_found() {
    hunt(ties, in_store(Store::StartedOnArrival), "C-2");
    hunt(ties, in_store(Store::StartedBeforeSafeTime), "above its safe time");
    hunt(ties, in_gateway(Gateway::YieldedIsEmpty), "a tied scan gives");
    hunt(ties, in_gateway(Gateway::NoTimerAfterYield), "hangs");
}
