//! What the files of `deploy` say, this program understands.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::{CommandFactory, Parser};
use yaml_rust2::{Yaml, YamlLoader};

use crate::args::Cli;
use crate::config;

fn path(name: &str) -> String {
    format!("{}/../../{name}", std::env::var("CARGO_MANIFEST_DIR").unwrap())
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn parse(words: &[&str]) {
    let line = ["meridian"].iter().chain(words);
    Cli::try_parse_from(line).unwrap_or_else(|error| panic!("{words:?}: {error}"));
}

fn texts(list: &Yaml) -> Vec<&str> {
    list.as_vec().unwrap().iter().map(|item| item.as_str().unwrap()).collect()
}

/// The variables that commands take flags from.
fn variables(command: &clap::Command, found: &mut BTreeSet<String>) {
    found.extend(command.get_arguments().filter_map(|arg| Some(arg.get_env()?.to_str()?.to_owned())));
    command.get_subcommands().for_each(|command| variables(command, found));
}

#[test]
fn the_pods_of_kubernetes() {
    let documents = YamlLoader::load_from_str(&read("deploy/kubernetes/meridian.yaml")).unwrap();
    let set = documents.iter().find(|d| d["kind"].as_str() == Some("StatefulSet")).unwrap();
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    parse(&texts(&container["args"]));
    let stop = texts(&container["lifecycle"]["preStop"]["exec"]["command"]);
    assert_eq!(stop[0], "meridian");
    parse(&[&stop[1..], &["--host", "from-its-variable"]].concat());
    let mut known = BTreeSet::new();
    variables(&Cli::command(), &mut known);
    let names = container["env"].as_vec().unwrap().iter().map(|variable| variable["name"].as_str().unwrap());
    let ours: Vec<&str> = names.filter(|name| name.starts_with("MERIDIAN_")).collect();
    assert!(!ours.is_empty() && ours.iter().all(|name| known.contains(*name)), "{ours:?}");
}

#[test]
fn the_services_of_compose() {
    let documents = YamlLoader::load_from_str(&read("deploy/oci/compose.yaml")).unwrap();
    let services = documents[0]["services"].as_hash().unwrap();
    assert_eq!(services.len(), 4);
    services.values().for_each(|service| parse(&texts(&service["command"])));
}

#[test]
fn the_units_and_the_example_of_a_configuration() {
    for unit in ["meridian", "meridian-time-master"] {
        let unit = read(&format!("deploy/systemd/{unit}.service"));
        let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/")).unwrap();
        let command = command.replace("/etc/meridian/meridian.toml", &path("deploy/meridian.example.toml"));
        let words = command.split(' ').map(OsString::from).collect();
        let (words, warnings) = config::expand(words).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{command}: {error}"));
    }
}

#[test]
fn metrics_that_are_watched_exist() {
    let reference = read("docs/reference/settings.md");
    let (_, metrics) = reference.split_once("\n## Metrics").unwrap();
    let known: BTreeSet<&str> =
        metrics.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    for file in ["alerts.yml", "alerts.test.yml", "dashboard.json"] {
        let text = read(&format!("deploy/monitoring/{file}"));
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let watched: BTreeSet<&str> = words.filter_map(|word| word.strip_prefix("meridian_")).collect();
        assert!(watched.len() > 5, "{file}: {watched:?}");
        assert!(watched.is_subset(&known), "{file}: {:?}", watched.difference(&known));
    }
}
