//! The bugs around a node's absence. The first seed must find each; `meridian-sim` runs it without them.

use meridian_node::Planted;
use meridian_sim::failover::{
    lose_leader, lose_quorum, lose_read_leader, lose_system_leader, miss_entries, read_many, stall_followers,
};

fn assert_found<T: std::fmt::Debug>(outcome: Result<T, String>, says: &str) {
    assert!(outcome.as_ref().is_err_and(|found| found.contains(says)), "{outcome:?}");
}

#[test]
fn groups_that_stay_awake_for_a_dead_node_are_found() {
    assert_found(lose_leader(1, 2_000, |node| node.plant(Planted::RestOnlyWithAll)), "do not");
}

#[test]
fn unbounded_elections_are_found() {
    assert_found(lose_leader(1, 2_000, |node| node.plant(Planted::UnboundedElections)), "a client waits");
}

#[test]
fn a_client_behind_idle_shards_is_found() {
    assert_found(lose_leader(1, 2_000, |node| node.plant(Planted::ElectInOrder)), "a client waits");
}

#[test]
fn a_return_that_wakes_all_groups_is_found() {
    assert_found(lose_leader(1, 2_000, |node| node.plant(Planted::InviteAllAtOnce)), "wakes too many");
}

#[test]
fn a_rest_without_a_quorum_is_found() {
    assert_found(lose_quorum(1, |node| node.plant(Planted::RestWithoutQuorum)), "I-8");
}

#[test]
fn a_missing_archive_is_found() {
    assert_found(miss_entries(1, |node| node.plant(Planted::ArchiveNothing)), "needs a snapshot");
}

#[test]
fn an_archive_for_a_dead_node_is_found() {
    assert_found(miss_entries(1, |node| node.plant(Planted::ArchiveForEver)), "a dead node");
}

#[test]
fn a_system_shard_with_a_full_lease_is_found() {
    assert_found(lose_system_leader(1, |node| node.plant(Planted::SystemShardRests)), "a full lease");
}

#[test]
fn a_read_shard_with_a_full_lease_is_found() {
    assert_found(lose_read_leader(1, |node| node.plant(Planted::ReadLeadersRest)), "a full lease");
}

#[test]
fn reads_that_wake_all_leaders_are_found() {
    assert_found(read_many(1, |node| node.plant(Planted::AllReadLeadersWake)), "too many");
}

#[test]
fn a_leader_that_sits_out_another_lease_is_found() {
    assert_found(stall_followers(1, |node| node.plant(Planted::SitOutLease)), "a client waits");
}
