//! The bugs that need a merge. The first seed of each list finds its bug, and `sim-nodes/tests` runs it without one.

use meridian_sim_nodes::{Planted, merges};

fn hunt(planted: Planted, seeds: &[u64], says: &str) {
    let found = seeds.iter().find_map(|seed| merges(*seed, planted).err());
    let found = found.unwrap_or_else(|| panic!("{planted:?} was not found"));
    assert!(found.what.starts_with(says), "{planted:?}: {found}");
    println!("{planted:?}: {found}");
}

#[test]
fn a_span_under_the_route_from_before_a_merge_is_found() {
    let gateway = Some(meridian_kv::Planted::GroupUnderOlderRoute);
    hunt(Planted { gateway, ..Planted::default() }, &[2, 1, 4, 3, 6, 5], "wrong rows");
}

#[test]
fn a_merged_shard_that_disowns_its_border_is_found() {
    let store = Some(meridian_node::Planted::Shard(meridian_shard::Planted::DisownBorder));
    hunt(Planted { store, ..Planted::default() }, &[3, 1, 5, 7], "I-9");
}
