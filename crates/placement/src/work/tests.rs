//! Loads that spread over new nodes, or stay where they are.

use super::*;
use crate::load_trial::{CAPACITY, LoadTrial};

fn trial(nodes: u32, work: u64, is_shared: bool) -> LoadTrial {
    let mut trial = LoadTrial::new(Cluster::new(), work, is_shared);
    trial.grow(nodes, 1);
    trial
}

#[test]
fn a_load_spreads_until_no_node_is_full_and_noise_then_moves_nothing() {
    for (nodes, zones, work) in [(4, 1, 2_000), (5, 1, 2_000), (9, 1, 4_000), (9, 3, 4_000), (30, 3, 8_000)] {
        let mut trial = LoadTrial::new(Cluster::new(), work, true);
        if work > 3 * CAPACITY {
            trial.grow(3, zones);
            trial.run(60).unwrap();
        }
        trial.grow(nodes, zones);
        trial.run(180).unwrap();
        let led = trial.led();
        assert!(
            led.values().all(|work| *work < CAPACITY * 85 / 100),
            "{nodes} nodes, {zones} zones: {led:?}"
        );
        assert!(trial.shards.len() <= 2 * nodes as usize && trial.cluster.crowded.is_empty());
        trial.run(600).unwrap();
        assert_eq!(trial.run(600), Ok(0), "{nodes} nodes do not come to rest");
        let voters = |shard: &ShardView| shard.of_kind(MemberKind::Voter).collect::<BTreeSet<_>>();
        let sets: BTreeSet<_> = trial.shards.iter().map(voters).collect();
        assert!(nodes % 3 != 0 || sets.len() <= nodes as usize / 3, "{sets:?}");
    }
}

#[test]
fn nodes_that_are_all_full_rest_with_one_shard_each() {
    for nodes in [3, 9] {
        let mut trial = trial(nodes, 64 * CAPACITY, true);
        trial.run(180).unwrap();
        assert_eq!((trial.led().len(), trial.shards.len()), (nodes as usize, nodes as usize));
        assert_eq!(trial.run(600), Ok(0));
    }
}

#[test]
fn a_light_load_stays_together_and_so_does_that_of_one_node_until_it_is_too_much() {
    for (work, is_shared, spreads) in [(600, true, false), (600, false, false), (4_000, false, true)] {
        assert_eq!(trial(9, work, is_shared).run(600).unwrap() > 0, spreads, "work of {work}");
    }
}

#[test]
fn many_small_shards_leave_in_steps_and_none_splits() {
    let mut trial = trial(3, 10, true);
    let first = trial.shards[0].clone();
    trial.shards.extend((1..200).map(|n| ShardView { group: GroupId::new(n), ..first.clone() }));
    trial.run(300).unwrap();
    assert!(trial.led().values().all(|work| *work <= CAPACITY), "{:?}", trial.led());
    assert_eq!(trial.shards.len(), 200);
}

#[test]
fn a_node_that_reports_no_share_gives_work_and_takes_none() {
    let mut trial = trial(3, 4_000, true);
    trial.of_version_5 = [0, 1].map(NodeId::new).into();
    trial.run(120).unwrap();
    assert_eq!(Vec::from_iter(trial.led().into_keys()), [0, 2].map(NodeId::new));
}
