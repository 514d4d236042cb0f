//! Prints the findings as a script for psql.

use super::{INPUT, acting_as};
use crate::sql::ident;

/// Overrides `.psqlrc`. A transaction that went on after an error would empty a table that it has failed to copy.
const PSQL: &str = "\\set ON_ERROR_ROLLBACK off\n\\set AUTOCOMMIT on";

/// The script's statements need the settings under which the command has printed and tried them.
const SETTINGS: &str = "SET client_encoding = 'UTF8'; SET search_path = ''; SET row_security = off;";

/// The formats of the command's connection, whose texts lose nothing. Definitions keep those of `psql`.
const FORMATS: &str =
    "SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = postgres; SET LOCAL extra_float_digits = 3;";

/// Comes before the first statement that changes rows in a database.
const SET_ASIDE: &str = "CREATE SCHEMA IF NOT EXISTS set_aside;\n\
    CREATE TABLE IF NOT EXISTS set_aside.rows (relation text, reason text, content jsonb, literal text);";

/// Ends each transaction that changes rows. No query can tell damage from a row whose rule has changed its meaning since
/// it was written, so only the operator may commit.
const UNDO: &str = "-- A row may have been valid when it was written. Write COMMIT instead if these rows may change:\n\
    ROLLBACK;";

/// The outcome of [`find_damage`](super::find_damage).
#[derive(Clone, Copy, Default, Debug)]
pub struct Damage {
    /// The number of printed findings.
    pub findings: usize,
    /// The number of tables, rules and databases that could not be examined.
    pub unchecked: usize,
}

#[derive(Default)]
pub(super) struct Report {
    damage: Damage,
    database: String,
    /// The script has connected to `database`.
    is_connected: bool,
    /// The script has created `set_aside.rows` there.
    has_set_aside: bool,
}

impl Report {
    pub(super) fn enter(&mut self, database: &str) {
        *self = Report { damage: self.damage, database: database.to_owned(), ..Report::default() };
    }

    pub(super) fn progress(&self, step: &str) {
        eprintln!("{}", format!("{}: {step}", self.database).replace(char::is_control, " "));
    }

    /// `mend` is empty if no statement is known.
    pub(super) fn finding(&mut self, finding: &str, mend: &str) {
        self.damage.findings += 1;
        self.connect();
        let mend = if mend.is_empty() { "-- No statement can do that for you." } else { mend };
        println!("{}{mend}\n", comment(finding));
    }

    /// `mend` runs in a transaction of `owner`.
    pub(super) fn finding_of(&mut self, owner: &str, finding: &str, mend: &str) {
        if mend.is_empty() {
            self.finding(finding, "");
        } else {
            self.finding(finding, &format!("BEGIN;\n{}{mend}\nCOMMIT;", acting_as(owner)));
        }
    }

    /// `mend` changes rows as `owner`, and is rolled back. It runs without ordinary triggers and referential actions, so
    /// that it changes no others. It is serializable, because a weaker level would remove rows that others have written
    /// since it copied them.
    pub(super) fn finding_in_rows(&mut self, owner: &str, finding: &str, mend: &str) {
        self.connect();
        if !std::mem::replace(&mut self.has_set_aside, true) {
            println!("{SET_ASIDE}\n");
        }
        let mut script = format!(
            "BEGIN ISOLATION LEVEL SERIALIZABLE;\nSET LOCAL session_replication_role = replica;\n\
            {FORMATS}\n{}{mend}\n{UNDO}",
            acting_as(owner)
        );
        if !owner.is_empty() {
            let role = ident(owner);
            script = format!(
                "GRANT ALL ON SCHEMA set_aside TO {role}; GRANT INSERT ON set_aside.rows TO {role};\n{script}\n\
                REVOKE ALL ON SCHEMA set_aside FROM {role}; REVOKE INSERT ON set_aside.rows FROM {role};"
            );
        }
        self.finding(finding, &script);
    }

    pub(super) fn unchecked(&mut self, what: &str, reason: &str) {
        self.damage.unchecked += 1;
        println!("{}", comment(&format!("Not checked in {}: {what}: {reason}", self.database)));
    }

    pub(super) fn end(self) -> Damage {
        eprintln!("findings: {}, not checked: {}", self.damage.findings, self.damage.unchecked);
        self.damage
    }

    fn connect(&mut self) {
        if !std::mem::replace(&mut self.is_connected, true) {
            println!("\\connect -reuse-previous=on postgresql:///{}", percent_encoded(&self.database));
            println!("{PSQL}\n{SETTINGS}\n{INPUT}\n");
        }
    }
}

/// A line break in a name or a value must not end the comment.
fn comment(text: &str) -> String {
    let lines: Vec<String> = text
        .split(['\n', '\r'])
        .map(|line| format!("-- {}\n", line.replace(char::is_control, " ")))
        .collect();
    lines.concat()
}

/// A URL is the only argument of `\connect` that can hold every name.
fn percent_encoded(name: &str) -> String {
    let encode = |byte: u8| match byte {
        b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(encode).collect::<Vec<String>>().concat()
}
