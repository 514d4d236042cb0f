//! The bugs of alerts and readiness. The same seeds pass without them (`sim-nodes`).

use meridian_kv::Planted as Gateway;
use meridian_sim_nodes::{Planted, no_silent_outage};

/// `SEED=n` tries another seed.
fn is_found(planted: Planted, seed: u64, symptom: &str) {
    let seed = std::env::var("SEED").map_or(seed, |seed| seed.parse().expect("SEED is a number"));
    let found = no_silent_outage(seed, planted).expect_err("the bug was not found");
    assert!(found.what.contains(symptom), "{found}");
}

fn in_gateway(bug: Gateway) -> Planted {
    Planted { gateway: Some(bug), ..Planted::default() }
}

#[test]
fn calls_that_fail_in_silence_are_found() {
    is_found(in_gateway(Gateway::FailInSilence), 4, "no alert names the cause");
}

#[test]
fn a_shard_that_vanishes_with_its_replicas_is_found() {
    is_found(in_gateway(Gateway::ForgetMap), 3, "is not listed");
}

#[test]
fn nodes_that_leave_the_balancer_for_a_shard_that_is_down_are_found() {
    is_found(Planted { leaves_for_any_outage: true, ..Planted::default() }, 3, "is sound, and not ready");
}

#[test]
fn a_node_that_stays_in_the_balancer_without_serving_is_found() {
    is_found(Planted { stays_when_cut_off: true, ..Planted::default() }, 4, "is ready although");
}
