//! The bugs of a node that judges its links. The same seeds pass without them (`sim-nodes`).

use meridian_node::Planted as Store;
use meridian_sim_nodes::{LinkTrial, Planted, sick_links};

fn is_found(bug: Store, trial: LinkTrial, symptom: &str) {
    let found = sick_links(1, trial, Planted { store: Some(bug), ..Planted::default() });
    let found = found.expect_err("the bug was not found");
    assert!(found.what.contains(symptom), "{found}");
}

#[test]
fn a_leader_that_ignores_its_links_is_found_by_the_first_seed() {
    is_found(Store::IgnoreLinks, LinkTrial::SickLeader, "still leads");
}

#[test]
fn links_that_are_judged_in_one_direction_are_found_by_the_first_seed() {
    is_found(Store::JudgeOneDirection, LinkTrial::SickLeader, "still leads");
}

#[test]
fn links_that_are_sound_again_at_once_are_found_by_the_first_seed() {
    is_found(Store::ForgetLoss, LinkTrial::SickLeader, "flaps");
}

#[test]
fn links_that_are_judged_by_distance_are_found_by_the_first_seed() {
    is_found(Store::JudgeByDistance, LinkTrial::FarAndBusy, "a far link");
}

#[test]
fn links_that_are_blamed_for_their_queues_are_found_by_the_first_seed() {
    is_found(Store::BlameQueues, LinkTrial::FarAndBusy, "a busy link");
}

#[test]
fn a_node_that_takes_all_other_links_for_clean_is_found_by_the_first_seed() {
    is_found(Store::IgnorePeersLinks, LinkTrial::SickEverywhere, "although all links are bad");
}

#[test]
fn a_node_that_dials_its_links_only_directly_is_found_by_the_first_seed() {
    is_found(Store::NoDetour, LinkTrial::SingleCut, "does not serve");
}
