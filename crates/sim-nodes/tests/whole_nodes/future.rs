//! A cluster that has committed in the future.

use meridian_sim_nodes::{Planted, future};

use crate::{listen, more_seeds};

#[test]
fn a_cluster_destroys_nothing_in_the_future_and_comes_back() {
    listen();
    let seeds = match std::env::var("SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..=seed).expect("SEED is a number"),
        Err(_) if more_seeds() => 1..=40,
        Err(_) => 1..=2,
    };
    for seed in seeds {
        let rows = future(seed, Planted::default()).unwrap_or_else(|violation| panic!("{violation}"));
        assert!(rows > 30, "seed {seed}: only {rows} rows were acknowledged");
    }
}
