//! The bugs of a node's turns. Each must be found within 5 seeds of the ordinary run.

use std::panic::catch_unwind;
use std::time::Duration;

use meridian_node::Planted as Store;
use meridian_sim_nodes::{Options, Planted, run_with_bugs};

/// The checker of messages and the node's own assertions both end a run by a panic.
fn hunt(bug: Store, says: &str) {
    let options = Options { time: Duration::from_secs(30), ..Options::default() };
    let planted = Planted { store: Some(bug), ..Planted::default() };
    let found =
        (1..=5).find_map(|seed| Some((seed, catch_unwind(|| run_with_bugs(seed, &options, planted)).err()?)));
    let (seed, panic) = found.unwrap_or_else(|| panic!("{bug:?} was not found in 5 seeds"));
    let found = panic.downcast::<String>().expect("the panic has a message");
    assert!(found.contains(says), "{bug:?}: {found}");
    println!("{bug:?}: seed {seed}: {found}");
}

#[test]
fn an_answer_before_the_sync_is_found() {
    hunt(Store::AnswerBeforeSync, "I-3");
}

#[test]
fn a_turn_that_takes_the_sync_of_another_for_its_own_is_found() {
    hunt(Store::AnotherTurnsSync, "I-3");
}

#[test]
fn a_message_that_overtakes_an_earlier_write_is_found() {
    hunt(Store::MessageOvertakesWrite, "I-3");
}

#[test]
fn applies_out_of_order_at_a_change_of_thread_are_found() {
    hunt(Store::ApplyOvertakes, "out of order");
}
