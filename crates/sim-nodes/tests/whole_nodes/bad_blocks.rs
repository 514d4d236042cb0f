//! Blocks that go bad.

use std::time::Duration;

use meridian_sim_nodes::{Options, Planted, bad_blocks, run_with_bad_blocks};

use super::{listen, more_seeds};

fn seeds(usual: u64) -> std::ops::RangeInclusive<u64> {
    match std::env::var("SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..=seed).expect("SEED is a number"),
        Err(_) => 1..=if more_seeds() { 15 * usual } else { usual },
    }
}

#[test]
fn a_row_with_one_sound_copy_is_never_lost() {
    listen();
    for seed in seeds(4) {
        let pieces = bad_blocks(seed, Planted::default()).unwrap_or_else(|found| panic!("{found}"));
        assert!(pieces > 0, "seed {seed} has repaired nothing");
    }
}

#[test]
fn bad_blocks_are_repaired_beside_all_other_faults() {
    listen();
    let options = Options { time: Duration::from_secs(20), ..Options::default() };
    for seed in seeds(2) {
        let report = run_with_bad_blocks(seed, &options).unwrap_or_else(|found| panic!("{found}"));
        assert!(report.faults.contains_key("bad block"), "{report}");
    }
}
