//! The bugs of a node whose blocks go bad. Even seeds crash nodes, and odd ones spoil two copies of the same keys.

use meridian_node::Planted as Store;
use meridian_sim_nodes::{Planted, bad_blocks};

fn hunt(bug: Store, seeds: [u64; 4]) {
    let planted = Planted { store: Some(bug), ..Planted::default() };
    let found = seeds.into_iter().find_map(|seed| bad_blocks(seed, planted).err());
    let found = found.unwrap_or_else(|| panic!("{bug:?} was not found"));
    assert!(found.what.contains("I-10"), "{bug:?}: {found}");
    println!("{bug:?}: {found}");
}

const CRASHES: [u64; 4] = [2, 4, 6, 8];
const TWO_COPIES: [u64; 4] = [1, 3, 5, 7];

#[test]
fn a_block_that_goes_before_its_hole_is_durable_is_found() {
    hunt(Store::UnrecordedHole, CRASHES);
}

#[test]
fn a_hole_that_is_served_or_sent_is_found() {
    hunt(Store::ServeHoles, TWO_COPIES);
    hunt(Store::SendHoles, TWO_COPIES);
}

#[test]
fn a_repair_from_a_replica_that_has_applied_less_is_found() {
    hunt(Store::RepairFromBehind, TWO_COPIES);
}

#[test]
fn keys_or_holes_that_go_before_their_replacement_is_durable_are_found() {
    hunt(Store::EraseBeforeRepair, TWO_COPIES);
    hunt(Store::UnmarkBeforeSync, CRASHES);
}
