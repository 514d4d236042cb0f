//! Checkers of progress while faults last.

use meridian_sim_nodes::{Planted, equally_slow, liveness, no_silent_outage};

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

/// `SEED=a..b` runs a range, and goes on after a seed that fails.
#[test]
fn no_outage_is_silent_under_mixes_of_faults() {
    listen();
    let range = std::env::var("SEED").ok().and_then(|range| {
        let (first, last) = range.split_once("..")?;
        Some(first.parse().ok()?..=last.parse().ok()?)
    });
    let fails = |seed: &u64| {
        let ended = no_silent_outage(*seed, Planted::default());
        println!("{}", ended.as_ref().map_or_else(ToString::to_string, |()| format!("seed {seed}: passed")));
        ended.is_err()
    };
    // Seeds 3 and 4 are those of the planted bugs.
    let usual = || if more_seeds() || std::env::var_os("SEED").is_some() { seeds() } else { 2..=4 };
    let failed: Vec<u64> = range.unwrap_or_else(usual).filter(fails).collect();
    assert!(failed.is_empty(), "seeds {failed:?} fail");
}
