//! Checkers of progress while faults last.

use meridian_sim_nodes::{Planted, equally_slow, liveness};

use super::{listen, more_seeds};

fn seeds() -> std::ops::RangeInclusive<u64> {
    match std::env::var("SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..=seed).expect("SEED is a number"),
        Err(_) => 1..=if more_seeds() { 30 } else { 3 },
    }
}

#[test]
fn a_sound_quorum_takes_writes_while_a_fault_lasts() {
    listen();
    seeds().try_for_each(|seed| liveness(seed, Planted::default())).unwrap_or_else(|found| panic!("{found}"));
}

#[test]
fn no_leader_moves_while_all_disks_are_equally_slow() {
    listen();
    seeds()
        .try_for_each(|seed| equally_slow(seed, Planted::default()))
        .unwrap_or_else(|found| panic!("{found}"));
}
