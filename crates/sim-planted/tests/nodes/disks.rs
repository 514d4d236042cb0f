//! The bugs of a node that judges its disk. The same seeds pass without them (`sim-nodes`).

use meridian_node::Planted as Store;
use meridian_sim_nodes::{Planted, equally_slow, liveness};

#[test]
fn a_leader_that_ignores_its_disk_is_found_within_3_seeds() {
    let planted = Planted { store: Some(Store::IgnoreDisk), ..Planted::default() };
    let found = (1..=3).find_map(|seed| liveness(seed, planted).err()).expect("the bug was not found");
    assert!(found.what.contains("Hang"), "{found}");
}

#[test]
fn a_node_that_takes_all_other_disks_for_quick_is_found_within_3_seeds() {
    let planted = Planted { store: Some(Store::IgnorePeersDisks), ..Planted::default() };
    let found = (1..=3).find_map(|seed| equally_slow(seed, planted).err()).expect("the bug was not found");
    assert!(found.what.contains("a leader moves"), "{found}");
}
