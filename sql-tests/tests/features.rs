//! `make demo` and `make test` share their build only while tests ask no library for a feature of their own.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::process::Command;

/// Each package that the Makefile's selection builds over these kinds of dependencies, with its features.
fn packages(edges: &str) -> BTreeSet<String> {
    let tree = Command::new(std::env::var("CARGO").unwrap())
        .args(["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p} {f}", "--edges", edges])
        .args(["--workspace", "--exclude", "meridian-benches", "--exclude", "meridian-sim-planted"])
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    String::from_utf8(tree.stdout)
        .unwrap()
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn tests_change_no_feature_of_the_product() {
    let (product, with_tests) = (packages("normal,build"), packages("normal,build,dev"));
    assert!(product.len() > 100, "{product:?}");
    let compiled_twice: Vec<&String> = product.difference(&with_tests).collect();
    assert!(compiled_twice.is_empty(), "a dev-dependency adds features to {compiled_twice:#?}");
}
