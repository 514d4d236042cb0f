//! `REINDEX` and `CLUSTER`.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;

/// What is to be rebuilt.
#[derive(Clone, Debug)]
pub(crate) enum Rebuilt {
    Index(TableName),
    Table(TableName),
    Schema(TableName),
    /// The current one, which may be named.
    Database(Option<TableName>),
    /// Its system catalogs.
    System(Option<TableName>),
    /// CLUSTER without a table.
    AllOrders,
    /// `CLUSTER t USING i`
    Order {
        table: TableName,
        index: Option<String>,
    },
}

/// Reads the options in parentheses, and says whether CONCURRENTLY is among them.
fn options(command: &str, known: &[&str], c: &mut Cursor<'_>) -> Result<bool> {
    if !c.is(&Token::LParen) {
        return Ok(false);
    }
    let given = c.list_in_parentheses(|c| super::maintenance::option(command, known, c))?;
    Ok(given.iter().any(|(name, is_on)| name == "concurrently" && *is_on))
}

/// The first word is read.
pub(super) fn read(word: &str, c: &mut Cursor<'_>) -> Result<Command> {
    if word == "CLUSTER" {
        options("CLUSTER", &["verbose"], c)?;
        let _ = c.word("VERBOSE");
        if c.at_end() {
            return Ok(Command::Rebuild { what: Rebuilt::AllOrders, alone: true });
        }
        let first = table_name(c)?;
        let (table, index) = if c.word("USING") {
            (first, Some(c.ident()?))
        } else if first.parts.len() == 1 && c.word("ON") {
            (table_name(c)?, first.parts.first().cloned())
        } else {
            (first, None)
        };
        c.expect_end()?;
        return Ok(Command::Rebuild { what: Rebuilt::Order { table, index }, alone: false });
    }
    let is_asked = options("REINDEX", &["concurrently", "tablespace", "verbose"], c)?;
    let kinds = ["INDEX", "TABLE", "SCHEMA", "DATABASE", "SYSTEM"];
    let Some(kind) = kinds.iter().find(|kind| c.word(kind)) else { return Err(c.error()) };
    let concurrently = c.word("CONCURRENTLY") || is_asked;
    let what = match *kind {
        "INDEX" => Rebuilt::Index(table_name(c)?),
        "TABLE" => Rebuilt::Table(table_name(c)?),
        "SCHEMA" => Rebuilt::Schema(table_name(c)?),
        "DATABASE" => Rebuilt::Database((!c.at_end()).then(|| table_name(c)).transpose()?),
        _ => Rebuilt::System((!c.at_end()).then(|| table_name(c)).transpose()?),
    };
    c.expect_end()?;
    if concurrently && *kind == "SYSTEM" {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "cannot reindex system catalogs concurrently",
        ));
    }
    Ok(Command::Rebuild { what, alone: concurrently || !matches!(*kind, "INDEX" | "TABLE") })
}
