//! Cargo unifies features over the crates that a command selects, and compiles a library again for each set of them.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::process::Command;

const RELEASE: &str = "--workspace --exclude meridian-benches";
const DEMO: &str = "--workspace --exclude meridian-benches --features planted-bugs";
/// `make t` selects these beside the crate whose unit tests it builds.
const BESIDE_ONE_CRATE: &str = "-p meridian -p meridian-sim-planted -p meridian-sql-tests";

/// Each package that a selection builds over these kinds of dependencies, with its features.
fn packages(selection: &str, edges: &str) -> BTreeSet<String> {
    let tree = Command::new(std::env::var("CARGO").unwrap())
        .args(["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p} {f}", "--edges", edges])
        .args(selection.split(' '))
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let lines = String::from_utf8(tree.stdout).unwrap();
    let packages: BTreeSet<String> =
        lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect();
    assert!(packages.len() > 100, "{packages:?}");
    packages
}

#[test]
fn tests_change_no_feature_of_the_product() {
    let (product, with_tests) = (packages(DEMO, "normal,build"), packages(DEMO, "normal,build,dev"));
    let compiled_twice: Vec<&String> = product.difference(&with_tests).collect();
    assert!(compiled_twice.is_empty(), "a dev-dependency adds features to {compiled_twice:#?}");
}

#[test]
fn the_tests_of_one_crate_have_the_features_of_all() {
    let (one, all) = (packages(BESIDE_ONE_CRATE, "normal,build,dev"), packages(DEMO, "normal,build,dev"));
    let compiled_twice: Vec<&String> = one.difference(&all).collect();
    assert!(compiled_twice.is_empty(), "`make t` has other features of {compiled_twice:#?}");
}

#[test]
fn a_release_has_no_planted_bugs() {
    let has_bugs =
        |selection| packages(selection, "normal,build").iter().any(|line| line.contains("planted-bugs"));
    assert!(has_bugs(DEMO) && !has_bugs(RELEASE));
}
