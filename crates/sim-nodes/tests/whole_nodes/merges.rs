//! Borders that come and go, and borders among the keys of rows.

use meridian_sim_nodes::{Planted, merges, short_borders};

#[test]
fn merges_bring_no_foreign_row_and_lose_no_commit() {
    super::listen();
    let only = std::env::var("SEED").ok().map(|seed| seed.parse().expect("SEED is a number"));
    for seed in only.map_or(2..=if super::more_seeds() { 20 } else { 3 }, |seed| seed..=seed) {
        let merged = merges(seed, Planted::default()).unwrap_or_else(|found| panic!("{found}"));
        assert!(merged >= 5, "seed {seed} has only {merged} merges");
    }
}

#[test]
fn an_index_keeps_its_entries_at_short_borders() {
    super::listen();
    short_borders(1).unwrap_or_else(|found| panic!("{found}"));
}
