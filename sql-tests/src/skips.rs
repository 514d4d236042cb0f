//! Tests that can't run on this machine. They say so, and fail where `MERIDIAN_NO_SKIPS` is set, as in CI.

use std::io::Write;

use crate::package_folder;

/// Notes that the test lacks a tool or a right.
///
/// # Panics
/// Where no test may be skipped.
pub fn skip(reason: &str) {
    assert!(std::env::var_os("MERIDIAN_NO_SKIPS").is_none(), "no test may be skipped: {reason}");
    say(reason);
}

/// Notes that the test lacks files of other projects. A clone without a folder `shared` beside it may always lack them.
///
/// # Panics
/// As [`skip`] does, where that folder is there.
pub fn skip_outside_data(reason: &str) {
    if package_folder().join("../../shared").is_dir() { skip(reason) } else { say(reason) }
}

fn say(reason: &str) {
    // The test harness hides what `eprintln!` writes in a test that passes.
    std::io::stderr().write_all(format!("skipped: {reason}\n").as_bytes()).unwrap();
}
