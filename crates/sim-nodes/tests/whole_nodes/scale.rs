//! Many nodes in one region.

use meridian_sim_nodes::{
    OrderCost, Planted, advised_shop, held_locks, lost_request, placed_reads, placed_writes, sent_to_tenants,
    shared_costs, shared_faults, shared_order, shared_parents, shared_replicas, shop, shown_costs,
};

#[test]
fn an_order_keeps_to_its_recorded_counts_on_3_to_30_nodes() {
    for (nodes, trips, commit_calls, messages_max) in [(3, 6, 8, 100), (9, 8, 19, 120), (30, 8, 20, 120)] {
        let cost = shop(1, nodes).unwrap();
        assert_eq!(
            cost,
            OrderCost {
                trips,
                shards_written: 8,
                statement_calls: 11,
                commit_calls,
                messages: cost.messages.min(messages_max)
            },
            "{nodes} nodes"
        );
    }
}

#[test]
fn a_shared_table_costs_no_trip_and_no_shard() {
    shared_costs(1).unwrap();
}

#[test]
fn no_child_outlives_a_shared_parent_or_passes_a_lock_on_it() {
    shared_parents(1, Planted::default()).unwrap();
}

#[test]
fn each_statement_of_a_tenants_order_takes_one_trip_at_most() {
    assert_eq!(shared_order(1).unwrap(), ["4|1|0"; 3]);
}

#[test]
fn cuts_and_kills_leave_no_orphan_of_a_shared_table() {
    shared_faults(1).unwrap();
}

#[test]
fn the_replicas_of_a_shared_table_follow_the_nodes_and_go_again() {
    shared_replicas(1).unwrap();
}

#[test]
fn the_advised_shop_sends_as_many_messages_on_30_nodes_as_on_9() {
    let [nine, thirty] = [9, 30].map(|nodes| {
        let shares = advised_shop(1, nodes).unwrap();
        let all: f64 = shares.iter().sum();
        println!("{nodes} nodes: {all:.1} messages, {shares:.2?}");
        assert!(shares.iter().all(|share| *share < 2.0 * all / f64::from(nodes)));
        all
    });
    assert!((thirty - nine).abs() <= nine / 5.0);
}

#[test]
fn a_join_or_function_of_one_tenant_takes_one_trip() {
    let trips = sent_to_tenants(3).unwrap();
    let capped: Vec<_> = trips.iter().map(|pair| pair.map(|count| count.min(3))).collect();
    assert_eq!(capped, [[3, 1], [3, 1], [3, 3]], "{trips:?}");
}

#[test]
fn held_locks_are_remembered_as_long_as_they_count() {
    held_locks(1, Planted::default()).unwrap();
}

#[test]
fn a_lost_request_leaves_all_of_its_parts_in_doubt() {
    lost_request(1, Planted::default()).unwrap();
}

#[test]
fn users_see_trips_shards_and_waits() {
    shown_costs(1).unwrap();
}

#[test]
fn writes_spread_without_a_quiet_moment_and_no_block_fails() {
    placed_writes(1).unwrap();
}

#[test]
fn reads_spread_once_they_overload_a_node() {
    placed_reads(1, Planted::default()).unwrap();
}
