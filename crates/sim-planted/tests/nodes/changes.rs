//! The bugs of schema changes between far regions.

use meridian_kv::Planted as Gateway;
use meridian_sim_nodes::{Planted, Violation, change_after_a_return, change_that_fails};

fn hunt(run: fn(u64, Planted) -> Result<(), Violation>, bug: Gateway, says: &str) {
    let found =
        run(1, Planted { gateway: Some(bug), ..Planted::default() }).expect_err("the bug was not found");
    assert!(found.what.contains(says), "{bug:?}: {found}");
}

#[test]
fn a_change_that_does_not_compare_its_lessees_is_found() {
    hunt(change_after_a_return, Gateway::LesseesNotCompared, "an old schema");
}

#[test]
fn the_adoption_of_a_failed_attempt_is_found() {
    hunt(change_that_fails, Gateway::FailedAttemptIsAdopted, "never committed");
}
