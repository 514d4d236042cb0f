//! A node's absence costs what is busy, and its repair what it has missed.

use meridian_sim::failover::{
    cut_one_way, lose_leader, lose_quorum, lose_read_leader, lose_system_leader, miss_entries, read_many,
    stall_followers,
};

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

#[test]
fn a_quiet_system_shard_fails_over_in_about_a_second() {
    (1..=3).for_each(|seed| assert_eq!(lose_system_leader(seed, |_| ()), Ok(()), "seed {seed}"));
}

#[test]
fn a_shard_that_is_only_read_fails_over_in_about_a_second() {
    (1..=3).for_each(|seed| assert_eq!(lose_read_leader(seed, |_| ()), Ok(()), "seed {seed}"));
}

#[test]
fn reads_keep_a_bounded_number_of_leaders_awake() {
    assert_eq!(read_many(1, |_| ()), Ok(()));
}

#[test]
fn writes_return_with_the_quorum() {
    (1..=10).for_each(|seed| assert_eq!(stall_followers(seed, |_| ()), Ok(()), "seed {seed}"));
}

#[test]
fn a_leader_behind_a_one_way_cut_leaves_its_successor_alone() {
    (1..=10).for_each(|seed| assert_eq!(cut_one_way(seed, |_| ()), Ok(()), "seed {seed}"));
}
