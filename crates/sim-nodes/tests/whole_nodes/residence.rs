//! Data stays in its region, from a table's first row on.

use meridian_sim_nodes::{Planted, residence};

#[test]
fn european_values_reach_no_other_disk() {
    super::listen();
    for seed in 1..=if super::more_seeds() { 10 } else { 1 } {
        residence(seed, Planted::default()).unwrap_or_else(|found| panic!("{found}"));
    }
}
