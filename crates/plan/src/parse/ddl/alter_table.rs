//! `ALTER TABLE [IF EXISTS] [ONLY] name action, ...`
//!
//! Most actions can be combined, and become a [`TableAction`] each. Any other action must be
//! the only one of its statement, and becomes a [`Command`].

use meridian_catalog::Identity;
use meridian_datum::{Result, SqlError, SqlState};

use super::drop::cascade;
use super::names::{any_target_table, identifier, name, qualified_name, target_table, unqualified_name};
use super::{
    AlterTable, ColumnChange, DdlStatement, TableAction, TargetTable, column, constraint, legacy, storage,
};
use crate::parse::cursor::Cursor;
use crate::parse::{
    AlterSyntax, Command, Syntax, hints, partitions, policies, regions, sequences, spanner, triggers,
};

/// Actions that Meridian does not have.
const UNSUPPORTED: &[&str] = &[
    "ENABLE RULE",
    "ENABLE ALWAYS RULE",
    "ENABLE REPLICA RULE",
    "DISABLE RULE",
    "DROP PRIMARY KEY",
    "DROP FOREIGN KEY",
];

/// Actions that must stand alone. PostgreSQL allows its own in a list.
const ONLY_ALONE: &[&str] = &[
    "DISABLE TRIGGER",
    "ENABLE ALWAYS TRIGGER",
    "ENABLE REPLICA TRIGGER",
    "ENABLE TRIGGER",
    "OWNER TO",
    "SET INTERLEAVE IN",
    "SET NO INTERLEAVE",
];

/// Reads the statement after ALTER TABLE or ALTER MATERIALIZED VIEW.
pub(super) fn read(c: &mut Cursor<'_>) -> Result<Syntax> {
    c.refuse("ALTER TABLE ", &["ALL IN TABLESPACE"])?;
    let if_exists = c.phrase("IF EXISTS");
    let start = c.at;
    let table = any_target_table(c)?;
    if let Some(command) = policies::of_table(&table.name, if_exists, c) {
        return Ok(Syntax::Command(command));
    }
    if c.end_of_item() == c.tokens.len()
        && let Some(command) = single_action(c, &table, if_exists)?
    {
        return Ok(Syntax::Command(command));
    }
    c.at = start;
    let table = target_table(c)?;
    legacy::on_cluster(c)?;
    let says_drop_ttl = c.is_phrase("DROP TTL") && c.peek_nth(2).is_none();
    let actions = c.list(action)?;
    legacy::location(c)?;
    Ok(Syntax::Ddl(DdlStatement::AlterTable(AlterTable { table, if_exists, actions, says_drop_ttl })))
}

/// Reads an action that must stand alone, if one follows.
fn single_action(c: &mut Cursor<'_>, target: &TargetTable, if_exists: bool) -> Result<Option<Command>> {
    let table = &target.name;
    if let Some(command) = triggers::of_table(table, target.only, if_exists, c)? {
        return Ok(Some(command));
    }
    for read in [partitions::of_table, hints::of_table, regions::of_table] {
        if let Some(command) = read(table, if_exists, c)? {
            return Ok(Some(command));
        }
    }
    let action = if c.phrase("SET SCHEMA") {
        AlterSyntax::SetSchema(name(c)?)
    } else if c.phrase("SET NO INTERLEAVE") {
        AlterSyntax::Interleave(None)
    } else if c.is_phrase("SET INTERLEAVE IN") && c.word("SET") {
        AlterSyntax::Interleave(super::interleave::clause(c)?)
    } else if let Some(parameters) = storage::parameter_changes(c)? {
        AlterSyntax::SetParameters(parameters)
    } else if let Some(parameters) = spanner::ttl_change(c)? {
        AlterSyntax::SetParameters(parameters)
    } else if c.phrase("SET WITHOUT OIDS") {
        // No table has oids, so nothing changes.
        AlterSyntax::SetParameters(Vec::new())
    } else {
        return Ok(None);
    };
    Ok(Some(Command::AlterTable { table: table.clone(), if_exists, action }))
}

fn action(c: &mut Cursor<'_>) -> Result<TableAction> {
    let position = c.position();
    if let Some(action) = property(c)? {
        Ok(action)
    } else if let Some(what) = unsupported_action(c) {
        c.at = c.end_of_item();
        Ok(TableAction::Unsupported { what, position })
    } else if c.word("ADD") {
        add(c)
    } else if c.phrase("DROP CONSTRAINT") {
        Ok(TableAction::DropConstraint {
            if_exists: c.phrase("IF EXISTS"),
            name: name(c)?,
            cascade: cascade(c),
        })
    } else if c.word("DROP") {
        c.word("COLUMN");
        Ok(TableAction::DropColumn {
            if_exists: c.phrase("IF EXISTS"),
            column: identifier(c)?,
            cascade: cascade(c),
        })
    } else if c.phrase("ALTER CONSTRAINT") {
        alter_constraint(c)
    } else if c.word("ALTER") {
        c.word("COLUMN");
        let column = identifier(c)?;
        Ok(match storage::parameter_changes(c)? {
            Some(changes) => TableAction::Parameters(Some(column), changes),
            None => TableAction::AlterColumn { column, change: column_change(c)? },
        })
    } else if c.word("RENAME") {
        rename(c)
    } else {
        c.expect_words(&["VALIDATE", "CONSTRAINT"])?;
        Ok(TableAction::ValidateConstraint { name: name(c)? })
    }
}

/// If the next action is not supported here, reads its first words and returns its name for the error.
fn unsupported_action(c: &mut Cursor<'_>) -> Option<String> {
    let missing = c.one_of(UNSUPPORTED).map(|action| format!("ALTER TABLE {action}"));
    missing.or_else(|| c.one_of(ONLY_ALONE).map(|action| format!("{action} together with other actions")))
}

/// Reads an action on the table's parents, type, row-level security, hints or parameters, if one follows.
fn property(c: &mut Cursor<'_>) -> Result<Option<TableAction>> {
    let start = c.at;
    if let Some((part, hint, value)) = hints::action(c)? {
        return Ok(Some(TableAction::Hint(part, hint, value)));
    }
    c.at = start;
    Ok(Some(if c.word("INHERIT") {
        TableAction::Inherit(qualified_name(c)?)
    } else if c.phrase("NO INHERIT") {
        TableAction::NoInherit(qualified_name(c)?)
    } else if c.word("OF") {
        TableAction::OfType(Some(qualified_name(c)?))
    } else if c.phrase("NOT OF") {
        TableAction::OfType(None)
    } else if c.phrase("ENABLE ROW LEVEL SECURITY") {
        TableAction::RowSecurity { enabled: Some(true), forced: None }
    } else if c.phrase("DISABLE ROW LEVEL SECURITY") {
        TableAction::RowSecurity { enabled: Some(false), forced: None }
    } else if c.phrase("FORCE ROW LEVEL SECURITY") {
        TableAction::RowSecurity { enabled: None, forced: Some(true) }
    } else if c.phrase("NO FORCE ROW LEVEL SECURITY") {
        TableAction::RowSecurity { enabled: None, forced: Some(false) }
    } else if let Some(changes) = storage::parameter_changes(c)? {
        TableAction::Parameters(None, changes)
    } else if let Some(changes) = spanner::ttl_change(c)? {
        TableAction::Parameters(None, changes)
    } else if c.word("SET")
        && (c.phrase("WITHOUT OIDS")
            || storage::tablespace(c)?
            || c.phrase("ACCESS METHOD DEFAULT")
            || c.word("ACCESS") && storage::only_choice(c, "METHOD", "access method", "heap")?)
    {
        // Each of these names what holds for every table.
        TableAction::Parameters(None, Vec::new())
    } else {
        c.at = start;
        return Ok(None);
    }))
}

fn add(c: &mut Cursor<'_>) -> Result<TableAction> {
    if constraint::follows(c) {
        let (constraint, not_valid) = constraint::of_table(c)?;
        return Ok(TableAction::AddConstraint { constraint, not_valid });
    }
    let mut if_not_exists = c.phrase("IF NOT EXISTS");
    if c.word("COLUMN") {
        if_not_exists |= c.phrase("IF NOT EXISTS");
    }
    Ok(TableAction::AddColumn { column: column::definition(c)?, if_not_exists })
}

/// `index = on | off`
fn key_index(c: &mut Cursor<'_>) -> Result<bool> {
    let parameter = storage::parameter(c)?;
    let message = match (parameter.name.as_str(), parameter.value.to_lowercase().as_str()) {
        ("index", "on" | "true" | "yes" | "1") => return Ok(true),
        ("index", "off" | "false" | "no" | "0") => return Ok(false),
        ("index", value) => format!("invalid value for boolean option \"index\": {value}"),
        (other, _) => format!("unrecognized parameter \"{other}\""),
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .with_hint("A foreign key takes SET (index = on) or SET (index = off).")
        .with_position(parameter.position))
}

/// `name INHERIT`, `name SET (index = ...)` or `name attribute ...`, after ALTER CONSTRAINT.
fn alter_constraint(c: &mut Cursor<'_>) -> Result<TableAction> {
    let position = c.position();
    let name = name(c)?;
    if c.word("SET") {
        return Ok(TableAction::SetKeyIndex { name, is_on: c.in_parentheses(key_index)?, position });
    }
    if c.word("INHERIT") {
        return Ok(TableAction::AlterConstraint { name, timing: None, enforced: None, inherits: Some(true) });
    }
    let said = constraint::attributes(c)?;
    if said.not_valid {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "constraints cannot be altered to be NOT VALID",
        ));
    }
    let (enforced, inherits) = (said.enforced, said.no_inherit.then_some(false));
    // A statement without any attribute means NOT DEFERRABLE.
    let timing = said.timing.or((enforced.is_none() && inherits.is_none()).then(Default::default));
    Ok(TableAction::AlterConstraint { name, timing, enforced, inherits })
}

fn rename(c: &mut Cursor<'_>) -> Result<TableAction> {
    if c.word("TO") || c.word("AS") {
        return Ok(TableAction::RenameTable { to: unqualified_name(c)? });
    }
    if c.word("CONSTRAINT") {
        let from = name(c)?;
        c.expect_word("TO")?;
        return Ok(TableAction::RenameConstraint { from, to: name(c)? });
    }
    c.word("COLUMN");
    let from = identifier(c)?;
    c.expect_word("TO")?;
    Ok(TableAction::RenameColumn { from, to: identifier(c)? })
}

/// The change after `ALTER [COLUMN] name`.
fn column_change(c: &mut Cursor<'_>) -> Result<ColumnChange> {
    Ok(if c.phrase("SET NOT NULL") {
        ColumnChange::SetNotNull
    } else if c.phrase("DROP NOT NULL") {
        ColumnChange::DropNotNull
    } else if c.phrase("SET DEFAULT") {
        ColumnChange::SetDefault(Box::new(c.expression()?))
    } else if c.phrase("SET EXPRESSION AS") {
        ColumnChange::SetExpression(Box::new(c.in_parentheses(Cursor::expression)?))
    } else if c.phrase("DROP DEFAULT") {
        ColumnChange::DropDefault
    } else if c.word("TYPE") || c.phrase("SET DATA TYPE") {
        ColumnChange::SetType {
            data_type: c.data_type()?,
            collation: c.word("COLLATE").then(|| qualified_name(c)).transpose()?,
            using: c.word("USING").then(|| c.expression()).transpose()?.map(Box::new),
        }
    } else if c.phrase("ADD GENERATED") {
        let kind = if c.is_word("AS") { Identity::ByDefault } else { column::identity_kind(c)? };
        c.expect_word("AS")?;
        ColumnChange::AddIdentity(kind, column::identity(c)?)
    } else if let Some(change) = sequences::identity_change(c)? {
        ColumnChange::Identity(change)
    } else {
        // The error points at the word after the verb.
        c.one_of(&["SET", "RESET"]);
        return Err(c.error());
    })
}
