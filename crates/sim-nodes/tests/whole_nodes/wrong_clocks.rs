//! Time sources that jump, are set back, or differ between nodes.

use meridian_sim_nodes::{Planted, wrong_clocks};

use super::{listen, more_seeds};

#[test]
fn wrong_clocks_do_no_harm() {
    listen();
    (1..=if more_seeds() { 20 } else { 2 })
        .try_for_each(|seed| wrong_clocks(seed, Planted::default()))
        .unwrap_or_else(|found| panic!("{found}"));
}
