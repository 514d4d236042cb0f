//! Runs `pg_dump | pg_restore`. Their passwords are in their environment, which other users can't read.

use std::io;
use std::process::{Output, Stdio};

use meridian_publisher::Target;
use tokio::process::Command;

use crate::conninfo::with_settings;
use crate::error::{ImportError, Result};
use crate::findings::Findings;

const DUMP: &str = "pg_dump";
const RESTORE: &str = "pg_restore";

/// The answers to a statement whose object an earlier attempt has made.
const REPEATED: [&str; 3] = ["already exists", "is already ", "multiple primary keys"];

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
    let mut needed = source_major;
    for program in [DUMP, RESTORE] {
        let advice = format!("put the programs of PostgreSQL {needed} or later first in PATH");
        match major(program).await {
            Some(found) if found >= needed => needed = found,
            Some(found) => findings.obstacle(format!("{program} {found} is too old: {advice}")),
            None => findings.obstacle(format!("{program} can't be run: {advice}")),
        }
    }
}

/// Dumps a part of the source into the target. Returns the statements that the target has refused, each with the reason.
/// An object that exists already is no failure, so a transfer can be repeated.
pub(crate) async fn transfer(source: &Target, target: &Target, part: &[&str]) -> Result<Vec<String>> {
    let settings = ["session_replication_role=replica", "default_transaction_read_only=off"];
    let (reader, writer) = io::pipe().map_err(failed(DUMP))?;
    let dump = connected(DUMP, source)
        .args(["--format=custom", "--compress=0", "--encoding=UTF8", "--lock-wait-timeout=60s"])
        .args(part)
        .stdout(writer)
        .spawn()
        .map_err(failed(DUMP))?;
    let restore = connected(RESTORE, &with_settings(target.clone(), &settings))
        .arg("--no-tablespaces")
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
    if restore.status.success() {
        return Ok(Vec::new());
    }
    refusals(&String::from_utf8_lossy(&restore.stderr)).ok_or_else(|| fatal(RESTORE, &restore))
}

fn fatal(program: &'static str, output: &Output) -> ImportError {
    let messages = String::from_utf8_lossy(&output.stderr);
    let errors = messages.lines().filter_map(|line| line.split_once(": error: "));
    let first = errors.map(|(_, message)| message).find(|message| refusal(message).is_none());
    ImportError::Program { program, detail: first.map_or_else(|| output.status.to_string(), str::to_owned) }
}

/// The server's reason, if an error of pg_restore is about one statement.
fn refusal(error: &str) -> Option<&str> {
    error.strip_prefix("could not execute query: ERROR:").map(str::trim)
}

/// Reads the messages of pg_restore. `None` if it has not run all statements.
fn refusals(messages: &str) -> Option<Vec<String>> {
    if !messages.contains("errors ignored on restore") {
        return None;
    }
    let mut found = Vec::new();
    for error in messages.split("pg_restore: error: ").skip(1) {
        let why = refusal(error.lines().next()?)?;
        let command = error.split_once("Command was: ").map_or("", |(_, command)| command.trim_start());
        // The rest of a statement may have a password, as a user mapping does.
        let beginning = command.split(['\n', '\'', '(', ';']).next().unwrap_or_default().trim();
        if !REPEATED.iter().any(|words| why.contains(*words)) {
            found.push(format!("{beginning}: {why}"));
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_object_and_no_secret() {
        let error = "pg_restore: error: could not execute query:";
        let messages = format!(
            "{error} ERROR:  relation \"t\" already exists\nCommand was: CREATE TABLE t (\n    a int\n);\n\
             {error} ERROR:  not supported\nCommand was: CREATE USER MAPPING FOR ann OPTIONS (password 'x');\n"
        );
        assert_eq!(refusals(&messages), None);
        let end = "pg_restore: warning: errors ignored on restore: 2\n";
        let expected = ["CREATE USER MAPPING FOR ann OPTIONS: not supported"];
        assert_eq!(refusals(&format!("{messages}{end}")).unwrap(), expected);
        assert_eq!(refusals(&format!("{messages}{error} no connection to the server\n{end}")), None);
    }

    #[test]
    fn a_password_is_no_argument() {
        let command = connected(DUMP, &"user=ann password=secret".parse().unwrap());
        assert!(command.as_std().get_args().all(|argument| !argument.to_string_lossy().contains("secret")));
        assert!(command.as_std().get_envs().any(|(_, value)| value.is_some_and(|value| value == "secret")));
    }
}
