//! The configuration file of `meridian start`: a TOML table whose keys are flags.
//!
//! Precedence is flag, then `MERIDIAN_*` variable, then file. The file's keys become flags in front of the user's own,
//! unless that flag or its variable is given: clap would join two lists. Other commands read no file.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::CommandFactory;

use crate::args::Cli;

/// Two ways to say the same, of which a node takes one.
const RIVALS: [(&str, &str); 2] = [("certs", "insecure"), ("time-masters", "clock")];

/// Why a configuration file is of no use.
#[derive(Debug)]
pub(crate) enum ConfigError {
    Unreadable { path: PathBuf, error: std::io::Error },
    Malformed { path: PathBuf, error: String },
    BadValue { path: PathBuf, key: String },
    BadSwitch { path: PathBuf, key: String },
}

impl std::fmt::Display for ConfigError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ConfigError::Unreadable { path, error } => write!(f, "cannot read {}: {error}", path.display()),
            ConfigError::Malformed { path, error } => write!(f, "{}: {error}", path.display()),
            ConfigError::BadSwitch { path, key } => {
                write!(f, "{}: {key} must be true or false, without quotes", path.display())
            }
            ConfigError::BadValue { path, key } => {
                write!(
                    f,
                    "{}: {key} must be a string, a number, a boolean or a list of strings",
                    path.display()
                )
            }
        }
    }
}

/// The command line with the file's flags put in, and the warnings about the file.
pub(crate) fn expand(args: Vec<OsString>) -> Result<(Vec<OsString>, Vec<String>), ConfigError> {
    expand_with(args, |variable| std::env::var_os(variable))
}

fn expand_with(
    args: Vec<OsString>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<(Vec<OsString>, Vec<String>), ConfigError> {
    let mut warnings = Vec::new();
    let Some(at) = command_at(&args).filter(|at| args[*at] == "start") else { return Ok((args, warnings)) };
    let own = &args[at + 1..];
    let path = flag_in(own, "config").or_else(|| variable("MERIDIAN_CONFIG"));
    let Some(path) = path.map(PathBuf::from) else { return Ok((args, warnings)) };
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) => return Err(ConfigError::Unreadable { path, error }),
    };
    let table: toml::Table = match text.parse() {
        Ok(table) => table,
        Err(error) => return Err(ConfigError::Malformed { path, error: placed(&text, &error) }),
    };
    let variable_of = |flag: &str| variable(&format!("MERIDIAN_{}", flag.to_uppercase().replace('-', "_")));
    let is_given = |flag: &str| variable_of(flag).is_some() || has_flag(&args, flag);
    let is_chosen =
        |flag: &str| variable_of(flag).is_some_and(|value| value != "false") || has_flag(&args, flag);
    let mut flags = Vec::new();
    for (key, value) in table {
        let flag = key.replace('_', "-");
        let rival = RIVALS.iter().find_map(|(a, b)| match flag.as_str() {
            f if f == *a => Some(*b),
            f if f == *b => Some(*a),
            _ => None,
        });
        if is_given(&flag) || rival.is_some_and(is_chosen) {
            continue;
        }
        let takes_value = takes_value(&flag);
        if !value.is_bool() && takes_value == Some(false) {
            return Err(ConfigError::BadSwitch { path, key });
        }
        let flag = format!("--{flag}");
        match flag_value(&value) {
            Some(None) => flags.push(flag.into()),
            // Released files with an unknown key that is `false` must keep starting. clap refuses all other unknown keys.
            Some(Some(_)) if value.is_bool() && takes_value.is_none() => {
                warnings.push(format!("{}: the key {key} is unknown, and is ignored", path.display()));
            }
            Some(Some(_)) if value.is_bool() => {}
            Some(Some(_)) if takes_value.is_some() && value.as_array().is_some_and(Vec::is_empty) => {}
            Some(Some(text)) => flags.extend([flag.into(), OsString::from(text)]),
            None => return Err(ConfigError::BadValue { path, key }),
        }
    }
    let mut expanded = args[..=at].to_vec();
    expanded.extend(flags);
    expanded.extend_from_slice(own);
    Ok((expanded, warnings))
}

/// Whether a flag of `start` takes a value; `None` for an unknown flag.
fn takes_value(flag: &str) -> Option<bool> {
    let cli = Cli::command();
    let of_start = cli.find_subcommand("start").into_iter().flat_map(clap::Command::get_arguments);
    let argument = of_start.chain(cli.get_arguments()).find(|a| a.get_long() == Some(flag))?;
    Some(argument.get_action().takes_values())
}

/// An error with its line, and that line's key. The value is left out, since it may be a secret.
fn placed(text: &str, error: &toml::de::Error) -> String {
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else {
        return error.message().to_owned();
    };
    let at = before.matches('\n').count();
    let key = text.lines().nth(at).and_then(|line| line.split_once('='));
    let key = key.map(|(key, _)| format!(" ({})", key.trim())).unwrap_or_default();
    format!("line {}{key}: {}", at + 1, error.message())
}

/// Where the command stands: flags that all commands have may come before it.
fn command_at(args: &[OsString]) -> Option<usize> {
    let cli = Cli::command();
    let takes_value = |arg: &OsStr| {
        let name = arg.to_str().and_then(|a| a.strip_prefix("--"));
        cli.get_arguments().any(|a| a.get_long() == name && a.get_action().takes_values())
    };
    let mut at = 1;
    while args.get(at)?.as_encoded_bytes().starts_with(b"-") {
        at += if takes_value(&args[at]) { 2 } else { 1 };
    }
    Some(at)
}

fn has_flag(args: &[OsString], name: &str) -> bool {
    args.iter()
        .filter_map(|a| a.to_str()?.strip_prefix("--"))
        .any(|a| a == name || a.strip_prefix(name).is_some_and(|rest| rest.starts_with('=')))
}

/// The last value of a flag, `--name value` or `--name=value`.
fn flag_in(args: &[OsString], name: &str) -> Option<OsString> {
    let at = args.iter().rposition(|a| has_flag(std::slice::from_ref(a), name))?;
    match args[at].to_str()?.split_once('=') {
        Some((_, value)) => Some(value.into()),
        None => args.get(at + 1).cloned(),
    }
}

/// `None` for a value no flag can have; `Some(None)` for a switch that is on.
fn flag_value(value: &toml::Value) -> Option<Option<String>> {
    match value {
        toml::Value::String(text) => Some(Some(text.clone())),
        toml::Value::Integer(n) => Some(Some(n.to_string())),
        toml::Value::Float(x) => Some(Some(x.to_string())),
        toml::Value::Boolean(true) => Some(None),
        toml::Value::Boolean(false) => Some(Some("false".into())),
        toml::Value::Array(items) => {
            let texts: Option<Vec<&str>> = items.iter().map(toml::Value::as_str).collect();
            Some(Some(texts?.join(",")))
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expanded command line, given a file and these variables. Warnings follow on lines of their own.
    fn expanded(line: &str, file: &str, variables: &[&str]) -> String {
        let path = std::env::temp_dir().join(format!("meridian-config-{:?}", std::thread::current().id()));
        std::fs::write(&path, file).unwrap();
        let args = line.split(' ').map(|a| a.replace("FILE", &path.display().to_string()).into()).collect();
        let variable = |name: &str| match name {
            "MERIDIAN_CONFIG" => Some(path.clone().into_os_string()),
            name if variables.iter().any(|v| v.strip_suffix("=false") == Some(name)) => Some("false".into()),
            name => variables.contains(&name).then(OsString::new),
        };
        let (expanded, warnings) = expand_with(args, variable).unwrap();
        std::fs::remove_file(&path).unwrap();
        let texts: Vec<_> = expanded.iter().map(|a| a.to_str().unwrap()).collect();
        [vec![texts.join(" ")], warnings].concat().join("\n").replace(path.to_str().unwrap(), "FILE")
    }

    #[test]
    fn a_mistake_names_its_line_and_its_key() {
        let text = "old_key = 'a'\n\nold_key = 'b'\n";
        assert_eq!(
            placed(text, &text.parse::<toml::Table>().unwrap_err()),
            "line 3 (old_key): duplicate key"
        );
    }

    #[test]
    fn a_switch_is_told_from_a_flag_with_a_value() {
        assert_eq!(["insecure", "zone", "zones"].map(takes_value), [Some(false), Some(true), None]);
    }

    #[test]
    fn no_unknown_key_passes_in_silence() {
        assert_eq!(
            expanded("meridian start", "http_login = false\nhttp_logon = false\nlog_format = false", &[]),
            "meridian start\nFILE: the key http_logon is unknown, and is ignored"
        );
        assert_eq!(expanded("meridian start", "joins = []", &[]), "meridian start --joins ");
    }

    #[test]
    fn the_file_is_for_start_alone() {
        for line in
            ["meridian status --host a:1", "meridian version", "meridian --log info time-master", "meridian"]
        {
            assert_eq!(expanded(line, "certs = 'x'", &[]), line);
        }
        assert_eq!(expanded("meridian start --http a", "pg = 'b'", &[]), "meridian start --pg b --http a");
    }

    #[test]
    fn a_flag_replaces_the_files_value_or_list() {
        let file = "pg = 'b'\njoin = ['b', 'c']\nproxy_from = ['10.0.0.0/8']\ncores = 3";
        let line = "meridian --cores 1 start --pg a --join a --proxy-from=10.0.0.1";
        assert_eq!(expanded(line, file, &[]), line);
    }

    #[test]
    fn a_switch_that_is_off_leaves_its_rival() {
        let off = ["MERIDIAN_INSECURE=false"];
        assert_eq!(expanded("meridian start", "certs = 'x'", &off), "meridian start --certs x");
        assert_eq!(expanded("meridian start", "insecure = true", &off), "meridian start");
    }

    #[test]
    fn an_empty_list_gives_no_flag() {
        assert_eq!(expanded("meridian start", "time_masters = []\nproxy_from = []", &[]), "meridian start");
    }

    #[test]
    fn the_last_file_is_read() {
        let right = "meridian start --zone a --config missing --config FILE";
        assert_eq!(expanded("meridian start --config missing --config FILE", "zone = 'a'", &[]), right);
    }

    #[test]
    fn flags_of_all_commands_may_come_first() {
        for before in ["--log info", "--log=info", "--log-format json --log start"] {
            let line = format!("meridian {before} start --config FILE");
            let right = format!("meridian {before} start --zone a --config FILE");
            assert_eq!(expanded(&line, "zone = 'a'", &[]), right);
        }
    }

    #[test]
    fn flags_and_variables_win_over_the_file() {
        let file = "certs = 'x'\ntime_masters = ['a', 'b']\nzone = 'z'";
        let line = "meridian start --insecure --clock=system";
        assert_eq!(expanded(line, file, &["MERIDIAN_ZONE"]), line);
        assert_eq!(
            expanded("meridian start", file, &["MERIDIAN_CLOCK"]),
            "meridian start --certs x --zone z"
        );
    }
}
