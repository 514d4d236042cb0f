//! The bugs of a clock's checks. The same seeds pass without them (`sim` and `sim-nodes`).

use meridian_sim::wrong_clocks::{config, wrong_clocks};
use meridian_sim_nodes::Planted;
use meridian_truetime::{ClockConfig, Planted as Clock};

#[test]
fn each_bug_of_the_checks_is_found_within_40_seeds() {
    for (bug, sign) in [
        (Clock::JumpFollowed, "all sources jump: node 1 is sure of a wrong time"),
        (Clock::RefusalForgotten, "all sources jump: node 1 is sure of a wrong time"),
        (Clock::RefusalKept, "does not come back"),
        (Clock::BreakRefused, "all machines sleep"),
        (Clock::VouchingIgnored, "one machine sleeps unnoticed"),
        (Clock::OnePeerVouches, "is sure of a wrong time"),
        (Clock::PastForgotten, "a start below the past of an idle cluster"),
        (Clock::CommitsForgotten, "a stale read"),
        (Clock::FutureCommitBelieved, "a right clock is stopped"),
        (Clock::PastUnconfirmed, "a start ahead, cut off"),
        (Clock::PeersIgnored, "a stale read"),
        (Clock::PeersNotAwaited, "one source is wrong"),
        (Clock::MajorityOfHeard, "a right clock is stopped"),
        (Clock::LateBeatBelieved, "does not come back"),
    ] {
        let run = |seed| wrong_clocks(seed, ClockConfig { planted: Some(bug), ..config() }).err();
        let found = (0..40).filter_map(run).find(|found| found.contains(sign));
        println!("{bug:?}: {}", found.unwrap_or_else(|| panic!("{bug:?} was not found")));
    }
}

fn in_whole_nodes(bug: Clock, signs: &[&str]) {
    let planted = Planted { clock: Some(bug), ..Planted::default() };
    let found = meridian_sim_nodes::wrong_clocks(1, planted).expect_err("the bug was not found");
    assert!(signs.iter().any(|sign| found.what.contains(sign)), "{found}");
}

#[test]
fn nodes_that_do_not_compare_their_clocks_are_found() {
    in_whole_nodes(Clock::PeersIgnored, &["a stale read", "sure of a wrong time", "stops node"]);
}

#[test]
fn nodes_that_follow_a_jump_are_found() {
    in_whole_nodes(Clock::JumpFollowed, &["acknowledged after a jump"]);
}
