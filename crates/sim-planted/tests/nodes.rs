//! Every planted bug of whole nodes must be found within a stated number of seeds.

mod blocks;
mod changes;
mod clocks;
mod disks;
mod far;
mod future;
mod links;
mod merges;
mod outages;
mod reads;
mod residence;
mod scale;
mod sequences;
mod sites;
mod snapshots;
mod turns;
mod votes;

use meridian_kv::Planted as Gateway;
use meridian_node::Planted as Store;
use meridian_sim_nodes::{Moves, Planted, Violation, moves, set_back, upgrades, voters};

/// Runs seeds until a node loses the way to a shard, which it must do because of the bug. All rows are in the shard
/// that user data begins with: each answer of another one would correct what the node believes.
fn hunt(bug: Gateway, seeds: u64) -> Violation {
    let right = Moves { shards: 1, ..Moves::default() };
    let planted = Planted { gateway: Some(bug), ..Planted::default() };
    let found = (1..=seeds).find_map(|seed| moves(seed, Moves { planted, ..right }).err());
    let found = found.unwrap_or_else(|| panic!("{bug:?} was not found in {seeds} seeds"));
    println!("{bug:?}: seed {}", found.seed);
    let without = moves(found.seed, right);
    assert!(without.is_ok(), "seed {} fails without the bug, too: {without:?}", found.seed);
    found
}

#[test]
fn a_search_among_old_members_alone_is_found_within_5_seeds() {
    let found = hunt(Gateway::AskOldMembers, 5);
    assert!(found.what.contains("does not reach"), "{found}");
}

#[test]
fn a_shard_learned_from_what_the_map_refused_is_found_within_20_seeds() {
    let found = hunt(Gateway::LearnRefused, 20);
    assert!(found.what.contains("does not reach"), "{found}");
}

/// Rows are lost, or a replica finds that another command was chosen for a slot.
#[test]
fn a_node_that_votes_with_an_old_copy_of_its_folder_is_found_within_5_seeds() {
    let planted = Planted { store: Some(Store::TrustFolder), ..Planted::default() };
    let loses = |seed: &u64| !matches!(std::panic::catch_unwind(|| set_back(*seed, planted)), Ok(Ok(_)));
    let found = (1..=5).find(loses).expect("the bug was not found in 5 seeds");
    let without = set_back(found, Planted::default());
    assert!(without.is_ok(), "seed {found} fails without the bug, too: {without:?}");
}

#[test]
fn a_gate_used_before_all_folders_know_it_is_found_within_5_seeds() {
    let planted = Planted { opens_gates_early: true, ..Planted::default() };
    let found = (1..=5).find_map(|seed| upgrades(seed, planted).err());
    let found = found.expect("the bug was not found in 5 seeds");
    assert!(found.what.contains("for a setting that was set to"), "{found}");
    let without = upgrades(found.seed, Planted::default());
    assert!(without.is_ok(), "seed {} fails without the bug, too: {without:?}", found.seed);
}

/// What the first seed says in which operators and the placer harm a shard because of the bug.
fn harm(bug: Gateway, seeds: u64) -> Violation {
    let planted = Planted { gateway: Some(bug), ..Planted::default() };
    let found = (1..=seeds).find_map(|seed| voters(seed, planted).err());
    let found = found.unwrap_or_else(|| panic!("{bug:?} was not found in {seeds} seeds"));
    println!("{bug:?}: seed {}", found.seed);
    let without = voters(found.seed, Planted::default());
    assert!(without.is_ok(), "seed {} fails without the bug, too: {without:?}", found.seed);
    found
}

#[test]
fn moves_that_do_not_exclude_each_other_are_found_within_5_seeds() {
    let found = harm(Gateway::MoveUnplanned, 5);
    assert!(found.what.contains("has 2 voters"), "{found}");
}

#[test]
fn replicas_that_go_to_a_leaving_node_are_found_within_5_seeds() {
    let found = harm(Gateway::ForgetLeaving, 5);
    assert!(found.what.contains("which is leaving"), "{found}");
}

/// The bug must break one of.
fn hunt_among_copies(bug: Store, seeds: u64) {
    let planted = Planted { store: Some(bug), ..Planted::default() };
    let found = (1..=seeds).find_map(|seed| meridian_sim_nodes::copies(seed, planted).err());
    let found = found.unwrap_or_else(|| panic!("{bug:?} was not found in {seeds} seeds"));
    println!("{bug:?}: seed {}", found.seed);
    assert!(found.what.lines().next().is_some_and(|line| line.contains("A-")), "{found}");
    let without = meridian_sim_nodes::copies(found.seed, Planted::default());
    assert!(without.is_ok(), "seed {} fails without the bug, too: {without:?}", found.seed);
}

#[test]
fn a_base_above_a_prepared_transaction_is_found_within_10_seeds() {
    hunt_among_copies(Store::Shard(meridian_shard::Planted::BaseAbovePrepared), 10);
}

#[test]
fn a_base_that_is_not_synced_is_found_within_5_seeds() {
    hunt_among_copies(Store::UnsyncedBase, 5);
}

#[test]
fn a_window_that_forgets_its_reads_is_found_by_the_first_seed() {
    let bug = Store::Shard(meridian_shard::Planted::WindowForgetsReads);
    assert!(meridian_sim::windows::run(1, |node| node.plant(bug)).is_err());
}
