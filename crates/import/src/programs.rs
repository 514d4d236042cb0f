//! Runs pg_dump and pg_restore. Their passwords are in their environment, which other users can't read.

use std::io;
use std::process::{Output, Stdio};

use meridian_publisher::Target;
use tokio::process::Command;

use crate::conninfo::with_settings;
use crate::error::{ImportError, Result};
use crate::findings::Findings;

const DUMP: &str = "pg_dump";
const RESTORE: &str = "pg_restore";

/// These give a constant or a name the same text in each database.
const DUMP_SETTINGS: [&str; 5] = [
    "standard_conforming_strings=on",
    "quote_all_identifiers=off",
    "timezone=UTC",
    "bytea_output=hex",
    "lc_monetary=C",
];

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    // The connection strings are complete, and the variables were meant for one side at most. Debian's wrapper chooses
    // the release by PGCLUSTER.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"PG") && name != "PGCLUSTER" {
            command.env_remove(name);
        }
    }
    command.env("LC_ALL", "C").stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

fn connected(program: &str, address: &Target) -> Command {
    let mut command = command(program);
    let public = Target { password: None, ..address.clone() };
    command.arg("--no-password").arg("--dbname").arg(public.connection_string());
    if let Some(password) = &address.password {
        command.env("PGPASSWORD", password);
    }
    command
}

fn failed(program: &'static str) -> impl Fn(io::Error) -> ImportError {
    move |error| ImportError::Program { program, detail: error.to_string() }
}

/// The release in `pg_dump (PostgreSQL) 15.4 (Debian)`.
async fn major(program: &str) -> Option<u32> {
    let output = command(program).arg("--version").output().await.ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok())
}

pub(crate) async fn check(source_major: u32, findings: &mut Findings) {
    // The cluster is dumped too, and reports release 15 at least.
    let mut needed = source_major.max(15);
    for program in [DUMP, RESTORE] {
        let advice = format!("put the programs of PostgreSQL {needed} or later first in PATH");
        match major(program).await {
            Some(found) if found >= needed => needed = found,
            Some(found) => findings.obstacle(format!("{program} {found} is too old: {advice}")),
            None => findings.obstacle(format!("{program} can't be run: {advice}")),
        }
    }
}

pub(crate) async fn dump_major() -> Option<u32> {
    major(DUMP).await
}

/// The plain text of a database's schema, without publications and subscriptions.
pub(crate) async fn dump_schema(database: &Target, options: &[&str]) -> Result<String> {
    let mut command = connected(DUMP, &with_settings(database.clone(), &DUMP_SETTINGS));
    command.args(["--schema-only", "--no-publications", "--no-subscriptions", "--no-tablespaces"]);
    command.args(["--encoding=UTF8", "--lock-wait-timeout=60s"]).args(options);
    let output = command.output().await.map_err(failed(DUMP))?;
    if !output.status.success() {
        return Err(fatal(DUMP, &output));
    }
    String::from_utf8(output.stdout).map_err(|error| failed(DUMP)(io::Error::other(error)))
}

/// Dumps a part of the source into the target, without owners and rights.
pub(crate) async fn transfer(source: &Target, target: &Target, part: &[&str]) -> Result<()> {
    let settings = ["default_transaction_read_only=off"];
    let (reader, writer) = io::pipe().map_err(failed(DUMP))?;
    let dump = connected(DUMP, source)
        .args(["--format=custom", "--compress=0", "--encoding=UTF8", "--lock-wait-timeout=60s"])
        .args(part)
        .stdout(writer)
        .spawn()
        .map_err(failed(DUMP))?;
    let restore = connected(RESTORE, &with_settings(target.clone(), &settings))
        .args(["--no-owner", "--no-privileges", "--exit-on-error"])
        .stdin(reader)
        .stdout(Stdio::null())
        .spawn()
        .map_err(failed(RESTORE))?;
    let (dump, restore) = tokio::join!(dump.wait_with_output(), restore.wait_with_output());
    let (dump, restore) = (dump.map_err(failed(DUMP))?, restore.map_err(failed(RESTORE))?);
    // A dump that has only lost its reader leaves the explanation to it.
    if !dump.status.success() && (restore.status.success() || !dump.stderr.is_empty()) {
        return Err(fatal(DUMP, &dump));
    }
    if restore.status.success() { Ok(()) } else { Err(fatal(RESTORE, &restore)) }
}

fn fatal(program: &'static str, output: &Output) -> ImportError {
    let messages = String::from_utf8_lossy(&output.stderr);
    let error = messages.lines().find_map(|line| Some(line.split_once(": error: ")?.1));
    let hint = messages.lines().find_map(|line| line.strip_prefix("HINT: ")).map(|hint| format!(".{hint}"));
    let detail = error.map_or_else(|| output.status.to_string(), str::to_owned) + &hint.unwrap_or_default();
    ImportError::Program { program, detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_no_argument() {
        let command = connected(DUMP, &"user=ann password=secret".parse().unwrap());
        assert!(command.as_std().get_args().all(|argument| !argument.to_string_lossy().contains("secret")));
        assert!(command.as_std().get_envs().any(|(_, value)| value.is_some_and(|value| value == "secret")));
    }
}
