//! No code asks for a gate that is open wherever this build runs: its old way is never taken, and can go.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

use meridian_types::{Gate, Spoken};

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Places in `text` that ask for one of `gates`.
fn questions<'a>(text: &'a str, gates: &'a [String]) -> impl Iterator<Item = (usize, &'a str)> {
    let asks = |line: &str| gates.iter().any(|gate| line.contains(&format!("has({gate})")));
    text.lines()
        .enumerate()
        .filter(move |(_, line)| asks(line))
        .map(|(number, line)| (number + 1, line.trim()))
}

#[test]
fn no_code_asks_for_a_gate_that_is_open_everywhere() {
    let is_open = |gate: &&Gate| gate.version() <= Spoken::BUILD.oldest;
    let open: Vec<String> = Gate::ALL.iter().filter(is_open).map(|gate| format!("Gate::{gate:?}")).collect();
    assert!(!open.is_empty());
    assert_eq!(questions("if a {\n  b.has(Gate::Versions)", &open).count(), 1, "a question is found");
    let mut files = Vec::new();
    let crates = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../crates");
    for entry in fs::read_dir(crates).unwrap() {
        let src = entry.unwrap().path().join("src");
        if src.is_dir() {
            sources(&src, &mut files);
        }
    }
    assert!(files.len() > 100, "the sources are there");
    for path in files.iter().filter(|path| !path.ends_with("types/src/version.rs")) {
        let text = fs::read_to_string(path).unwrap();
        let found: Vec<_> = questions(&text, &open).collect();
        assert!(found.is_empty(), "{}: take out the old way: {found:?}", path.display());
    }
}
