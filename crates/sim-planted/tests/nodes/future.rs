//! The bugs of the trusted time and of time shifts. The same seeds pass without them (`sim-nodes`).

use meridian_kv::Planted as Gateway;
use meridian_node::Planted as Store;
use meridian_sim_nodes::{Planted, future};

/// A replica may also find one of its assertions broken.
fn hunt(planted: Planted, signs: &[&str]) {
    let finds = |seed: u64| match std::panic::catch_unwind(|| future(seed, planted)) {
        Ok(Ok(_)) => None,
        Ok(Err(found)) => found.what.lines().next().map(str::to_owned),
        Err(_) => Some("a panic".to_owned()),
    };
    let found = (1..=2).find_map(finds).unwrap_or_else(|| panic!("{planted:?} was not found"));
    assert!(signs.iter().any(|sign| found.contains(sign)), "{planted:?}: {found}");
}

fn in_gateway(bug: Gateway) -> Planted {
    Planted { gateway: Some(bug), ..Planted::default() }
}

fn in_store(bug: Store) -> Planted {
    Planted { store: Some(bug), ..Planted::default() }
}

#[test]
fn retentions_that_leap_with_the_clock_are_found() {
    hunt(in_gateway(Gateway::TrustAtStart), &["the jump has destroyed"]);
}

#[test]
fn records_that_stay_in_the_future_are_found() {
    hunt(in_gateway(Gateway::ShiftSkipsRecords), &["no answer"]);
}

#[test]
fn a_history_that_goes_on_across_a_shift_is_found() {
    hunt(in_gateway(Gateway::ShiftKeepsRuns), &["H-1"]);
}

#[test]
fn a_read_of_the_shifted_past_is_found() {
    hunt(in_gateway(Gateway::ShiftKeepsPast), &["I-8"]);
}

#[test]
fn entries_that_stay_in_the_future_are_found() {
    hunt(in_store(Store::ShiftSkipsLog), &["no answer"]);
}

#[test]
fn a_shift_that_begins_anew_after_a_crash_is_found() {
    hunt(in_store(Store::ShiftBeginsAnew), &["I-6", "a panic"]);
}
