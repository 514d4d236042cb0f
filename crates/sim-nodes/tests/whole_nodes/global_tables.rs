//! GLOBAL tables beside regional ones, with the world's delays.

use meridian_sim_nodes::{Planted, global_parents, global_reads};

#[test]
fn no_child_outlives_its_global_parent_or_passes_a_lock_on_it() {
    super::listen();
    global_parents(1, Planted::default()).unwrap_or_else(|found| panic!("{found}"));
}

#[test]
fn global_rows_are_read_and_checked_in_the_region() {
    super::listen();
    global_reads(1).unwrap_or_else(|found| panic!("{found}"));
}
