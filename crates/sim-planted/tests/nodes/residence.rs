//! The bug of placing new storage.

use meridian_sim_nodes::{Planted, residence};

#[test]
fn a_write_before_the_move_is_found() {
    let planted = Planted { gateway: Some(meridian_kv::Planted::WriteBeforeMove), ..Planted::default() };
    let found = residence(1, planted).expect_err("a row is logged abroad").to_string();
    assert!(found.contains("W-1"), "{found}");
}
