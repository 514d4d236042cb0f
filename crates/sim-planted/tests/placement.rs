//! Bugs in the placement of replicas are found by its trials.

use meridian_placement::load_trial::{CAPACITY, LoadTrial};
use meridian_placement::{Cluster, Planted, trial};

/// What the first seed that finds something says.
fn found(bug: Planted) -> String {
    let attempt = |seed| {
        let mut cluster = Cluster::new();
        cluster.plant(bug);
        trial::run(seed, cluster).err()
    };
    (0..20).find_map(attempt).unwrap_or_else(|| panic!("20 clusters do not show {bug:?}"))
}

#[test]
fn two_voters_on_one_machine_are_found() {
    assert!(found(Planted::ForgetMachines).contains("on one machine"));
}

#[test]
fn moves_without_a_quorum_are_found() {
    assert!(found(Planted::LoseQuorum).contains("whose quorum is away"));
}

#[test]
fn moves_to_and_fro_are_found() {
    assert!(found(Planted::GiveAll).contains("there is no end to it"));
}

#[test]
fn voters_that_are_taken_from_home_are_found() {
    assert!(found(Planted::ForgetHome).contains("there is no end to it"));
}

#[test]
fn too_few_voters_without_a_policy_are_found() {
    assert!(found(Planted::CountNamedOnly).contains("left with two voters"));
}

#[test]
fn work_that_goes_to_a_full_node_is_found() {
    let mut cluster = Cluster::new();
    cluster.plant(Planted::FullNodeTakesWork);
    let mut trial = LoadTrial::new(cluster, 64 * CAPACITY, true);
    trial.grow(3, 1);
    assert!(trial.run(180).is_err_and(|found| found.contains("no capacity to spare")));
}
