//! The bugs of a gateway whose leader lies in another region.

use meridian_kv::Planted as Gateway;
use meridian_sim_nodes::{Planted, far_transactions};

fn is_found(bug: Gateway, says: &str) {
    let planted = Planted { gateway: Some(bug), ..Planted::default() };
    let found = far_transactions(1, planted).expect_err("the bug was not found");
    assert!(found.what.contains(says), "{bug:?}: {found}");
}

#[test]
fn a_guess_that_is_not_proved_is_found() {
    is_found(Gateway::TrustFarGuess, "a lost update");
}

#[test]
fn a_gateway_that_counts_by_its_own_list_of_voters_is_found() {
    is_found(Gateway::CountOwnVoters, "without a quorum");
}
