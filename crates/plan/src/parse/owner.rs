//! `ALTER kind name OWNER TO role`, `REASSIGN OWNED`, `DROP OWNED`.

use meridian_datum::Result;

use super::commands::Command;
use super::cursor::Cursor;
use super::ddl::names::any_target_table;
use super::roles::{RoleName, role_name, role_names};
use super::subject::{self, Subject};

/// A statement about owners.
#[derive(Clone, Debug)]
pub(crate) enum OwnerSyntax {
    Alter { of: Subject, if_exists: bool, to: RoleName },
    Reassign { from: Vec<RoleName>, to: RoleName },
    Drop { of: Vec<RoleName>, cascade: bool },
}

/// The command tag of ALTER for each kind of object.
const TAGS: &[(&str, &str)] = &[
    ("AGGREGATE", "ALTER AGGREGATE"),
    ("COLLATION", "ALTER COLLATION"),
    ("DATABASE", "ALTER DATABASE"),
    ("DOMAIN", "ALTER DOMAIN"),
    ("EVENT TRIGGER", "ALTER EVENT TRIGGER"),
    ("FUNCTION", "ALTER FUNCTION"),
    ("MATERIALIZED VIEW", "ALTER MATERIALIZED VIEW"),
    ("OPERATOR", "ALTER OPERATOR"),
    ("PROCEDURE", "ALTER PROCEDURE"),
    ("PUBLICATION", "ALTER PUBLICATION"),
    ("ROUTINE", "ALTER ROUTINE"),
    ("SCHEMA", "ALTER SCHEMA"),
    ("SEQUENCE", "ALTER SEQUENCE"),
    ("STATISTICS", "ALTER STATISTICS"),
    ("TABLE", "ALTER TABLE"),
    ("TEXT SEARCH CONFIGURATION", "ALTER TEXT SEARCH CONFIGURATION"),
    ("TEXT SEARCH DICTIONARY", "ALTER TEXT SEARCH DICTIONARY"),
    ("TYPE", "ALTER TYPE"),
    ("VIEW", "ALTER VIEW"),
];

/// Reads the statement after ALTER if its only action is `OWNER TO`. Otherwise the cursor does not move.
pub(super) fn alter(c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    let Some((kind, tag)) =
        TAGS.iter().copied().find(|(kind, _)| c.words(&kind.split(' ').collect::<Vec<_>>()))
    else {
        return Ok(None);
    };
    let if_exists = c.words(&["IF", "EXISTS"]);
    let subject = if kind == "TABLE" {
        any_target_table(c).map(|table| Subject { kind, name: table.name, of: None, arguments: None })
    } else {
        subject::named(kind, c)
    };
    let found = subject.ok().filter(|_| c.words(&["OWNER", "TO"]));
    let Some(of) = found else {
        c.at = start;
        return Ok(None);
    };
    let to = role_name(c)?;
    if kind == "TABLE" && !c.at_end() {
        // More actions follow; the grammar of ALTER TABLE reports that.
        c.at = start;
        return Ok(None);
    }
    c.expect_end()?;
    Ok(Some(Command::Owner(OwnerSyntax::Alter { of, if_exists, to }, tag)))
}

/// Reads `OWNED BY roles TO role` after REASSIGN.
pub(super) fn reassign(c: &mut Cursor<'_>) -> Result<Command> {
    c.expect_word("OWNED")?;
    c.expect_word("BY")?;
    let from = role_names(c)?;
    c.expect_word("TO")?;
    let to = role_name(c)?;
    c.expect_end()?;
    Ok(Command::Owner(OwnerSyntax::Reassign { from, to }, "REASSIGN OWNED"))
}

/// Reads `BY roles [CASCADE | RESTRICT]` after `DROP OWNED`.
pub(super) fn drop_owned(c: &mut Cursor<'_>) -> Result<Command> {
    c.expect_word("BY")?;
    let of = role_names(c)?;
    let cascade = c.word("CASCADE");
    let _ = !cascade && c.word("RESTRICT");
    c.expect_end()?;
    Ok(Command::Owner(OwnerSyntax::Drop { of, cascade }, "DROP OWNED"))
}
