//! A node's absence costs what is busy, and its repair what it has missed.

use meridian_sim::failover::{lose_leader, lose_quorum, miss_entries};

#[test]
fn ten_thousand_groups_get_leaders_and_rest_without_a_node() {
    println!("{:?}", lose_leader(1, 10_000, |_| ()).unwrap());
}

#[test]
fn slow_nodes_finish_their_elections() {
    println!("{:?}", lose_leader(1, 2_000, |_| ()).unwrap());
}

#[test]
fn a_rest_ends_with_its_quorum() {
    (1..=10).for_each(|seed| assert_eq!(lose_quorum(seed, |_| ()), Ok(()), "seed {seed}"));
}

#[test]
fn a_short_absence_is_made_up_from_the_log() {
    (1..=2).for_each(|seed| assert_eq!(miss_entries(seed, |_| ()), Ok(()), "seed {seed}"));
}
