//! The graph of crates is what `crates/LAYERS` says, no more and no less, and retries stay in one module.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

type Graph = BTreeMap<String, BTreeSet<String>>;

/// What `crates/LAYERS` says.
#[derive(Default)]
struct Layers {
    /// The crates from the top down.
    order: Vec<String>,
    crates: Graph,
    untangled: Vec<String>,
    /// The crates that may name a library.
    only: Graph,
}

fn root() -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).parent().unwrap().to_owned()
}

fn words(text: &str) -> BTreeSet<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn layers() -> Layers {
    let mut layers = Layers::default();
    for line in fs::read_to_string(root().join("crates/LAYERS")).unwrap().lines() {
        let Some((name, named)) = line.split_once(':').filter(|_| !line.starts_with('#')) else { continue };
        if let Some(library) = name.strip_prefix("only ") {
            layers.only.insert(library.to_owned(), words(named));
            continue;
        }
        let plain = name.trim_end_matches('~').to_owned();
        if plain != name {
            layers.untangled.push(plain.clone());
        }
        layers.order.push(plain.clone());
        layers.crates.insert(plain, words(named));
    }
    layers
}

/// A package's folder, name, and what its manifest names: for the product, and at all.
fn manifests() -> Vec<(PathBuf, String, BTreeSet<String>, BTreeSet<String>)> {
    let crates = fs::read_dir(root().join("crates")).unwrap().map(|entry| entry.unwrap().path());
    let folders = crates.chain([root().join("benches"), root().join("sql-tests")]);
    let mut found = Vec::new();
    for folder in folders.filter(|folder| folder.join("Cargo.toml").exists()) {
        let (mut name, mut product, mut all) = (String::new(), BTreeSet::new(), BTreeSet::new());
        let mut section = String::new();
        for line in fs::read_to_string(folder.join("Cargo.toml")).unwrap().lines() {
            if line.starts_with('[') {
                section = line.trim_matches(['[', ']']).to_owned();
            } else if let Some(value) = line.strip_prefix("name = ").filter(|_| section == "package") {
                name = value.trim_matches('"').trim_start_matches("meridian-").to_owned();
            } else if section.ends_with("dependencies") {
                let named = line.split([' ', '.', '=']).next().unwrap_or_default().to_owned();
                if !section.starts_with("dev-") {
                    product.insert(named.clone());
                }
                all.insert(named);
            }
        }
        found.push((folder, name, product, all));
    }
    found
}

#[test]
fn crates_name_what_they_may() {
    let layers = layers();
    let mut seen = BTreeSet::new();
    for (_, name, product, all) in manifests() {
        let ours = |d: &String| d.strip_prefix("meridian-").map(str::to_owned);
        let named: BTreeSet<String> = product.iter().filter_map(ours).collect();
        assert_eq!(
            Some(&named),
            layers.crates.get(&name),
            "what {name} names, and its line in crates/LAYERS"
        );
        let place = |name: &String| layers.order.iter().position(|other| other == name).unwrap();
        for below in &named {
            assert!(place(below) > place(&name), "{name} names {below}, which stands above it");
        }
        for (library, owners) in &layers.only {
            assert!(!all.contains(library) || owners.contains(&name), "{name} names {library}");
        }
        seen.insert(name);
    }
    assert!(layers.order.iter().all(|name| seen.contains(name)), "crates/LAYERS has a crate that is gone");
}

/// The modules at the top of a crate, each with those that it names.
fn modules(source: &Path) -> Graph {
    let mut files = vec![source.to_owned()];
    let mut graph = Graph::new();
    while let Some(path) = files.pop() {
        if path.is_dir() {
            files.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let place = path.strip_prefix(source).unwrap();
        let module = place.iter().next().unwrap().to_str().unwrap().trim_end_matches(".rs").to_owned();
        let is_code =
            path.extension().is_some_and(|e| e == "rs") && !place.to_str().unwrap().contains("test");
        if !is_code || module == "lib" || module == "main" {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let code = code.split("#[cfg(test)]").next().unwrap().to_owned();
        let first =
            |rest: &str| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap().to_owned();
        let named = graph.entry(module).or_default();
        for rest in code.split("crate::").skip(1) {
            match rest.strip_prefix('{') {
                None => drop(named.insert(first(rest))),
                Some(list) => {
                    named.extend(list.split('}').next().unwrap().split(", ").map(|m| first(m.trim())))
                }
            }
        }
    }
    graph
}

/// A module that reaches itself, if there is one: what names nothing that is left is taken away until nothing more can be.
fn tangled(mut graph: Graph) -> Option<String> {
    loop {
        let left: BTreeSet<String> = graph.keys().cloned().collect();
        let is_free =
            |name: &String, named: &BTreeSet<String>| !named.iter().any(|m| m != name && left.contains(m));
        let before = graph.len();
        graph.retain(|name, named| !is_free(name, named));
        if graph.len() == before {
            return graph.into_keys().next();
        }
    }
}

#[test]
fn modules_stay_untangled() {
    let layers = layers();
    assert!(!layers.untangled.is_empty());
    for (folder, name, ..) in manifests() {
        if layers.untangled.contains(&name) {
            assert_eq!(tangled(modules(&folder.join("src"))), None, "modules of {name} form a circle");
        }
    }
}

#[test]
fn a_circle_is_found() {
    let graph = |edges: &[(&str, &str)]| -> Graph {
        edges.iter().map(|(from, to)| ((*from).to_owned(), words(to))).collect()
    };
    assert_eq!(tangled(graph(&[("a", "b c"), ("b", "c"), ("c", "")])), None);
    assert!(tangled(graph(&[("a", "b"), ("b", "c"), ("c", "b")])).is_some());
}

/// The product files below `folder` whose code has the identifier `name`, once for each occurrence.
fn files_that_name(folder: &str, name: &str) -> Vec<String> {
    let folder = root().join(folder);
    let (mut paths, mut found) = (vec![folder.clone()], Vec::new());
    while let Some(path) = paths.pop() {
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|e| e == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let product = text.split("mod tests {").next().unwrap();
            let code = product.lines().filter(|line| !line.trim_start().starts_with("//"));
            let words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
            let file = path.strip_prefix(&folder).unwrap().to_str().unwrap();
            found.extend(words.filter(|word| *word == name).map(|_| file.to_owned()));
        }
    }
    found.sort();
    found
}

#[test]
fn the_transaction_does_not_know_its_session() {
    assert!(!files_that_name("crates/session/src/txn", "Txn").is_empty());
    // These files name the variants `StatementPlan::Session` and `Effect::Session`, and not the type.
    let files = files_that_name("crates/session/src/txn", "Session");
    assert_eq!(files, ["carry.rs", "carry.rs", "redo.rs", "redo.rs", "retry.rs", "retry.rs"]);
}

#[test]
fn only_the_retry_loop_restarts_a_transaction() {
    let files = |name| files_that_name("crates/session/src", name);
    assert_eq!(files("next_attempt"), ["run/redo.rs", "txn/retry.rs"], "one call and one definition");
    for (name, allowed) in [
        ("retry_of", ""),
        ("run_again", "run/redo.rs"),
        // The last two only implement the method, for transactions that they wrap.
        ("begin_again", "run/redo.rs run/again/outdated.rs temporary/rows.rs"),
        ("redo_from", "run/mod.rs run/redo.rs run/statement.rs"),
        ("Execution", "run/running.rs"),
        // A rollback ends a transaction: at ROLLBACK, after an error, with the connection, or after a batch of a walk.
        ("roll_back", "commands/control.rs commands/routines.rs session.rs transaction.rs walk/batches.rs"),
        // A routine that sets the modes of its new transaction gives up a store transaction that has done nothing.
        ("roll_back_kv", "commands/control/savepoints.rs commands/routines.rs"),
    ] {
        let outside: BTreeSet<_> = files(name).into_iter().filter(|file| !file.starts_with("txn/")).collect();
        assert_eq!(outside, words(allowed), "files outside txn/ that name {name}");
    }
}

/// A 40001 that is not made by `SqlError::conflict` would never be retried.
#[test]
fn conflicts_have_one_constructor() {
    let files = files_that_name("crates", "SERIALIZATION_FAILURE");
    assert_eq!(files, ["datum/src/error.rs", "datum/src/state.rs"]);
}
