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
    /// The current one, by its name; `None` is CLUSTER without a table.
    Database(Option<TableName>),
    /// `CLUSTER t USING i`
    Order {
        table: TableName,
        index: Option<String>,
    },
}

fn options(command: &str, known: &[&str], c: &mut Cursor<'_>) -> Result<()> {
    if !c.token(&Token::LParen) {
        return Ok(());
    }
    loop {
        let position = c.position();
        let name = c.ident()?;
        if !known.contains(&name.as_str()) {
            let message = format!("unrecognized {command} option \"{name}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
        }
        if !matches!(c.peek(), Some(Token::Comma | Token::RParen)) {
            c.at += 1;
        }
        if !c.token(&Token::Comma) {
            return c.expect(&Token::RParen);
        }
    }
}

/// The first word is read.
pub(super) fn read(word: &str, c: &mut Cursor<'_>) -> Result<Command> {
    if word == "CLUSTER" {
        options("CLUSTER", &["verbose"], c)?;
        let _ = c.word("VERBOSE");
        if c.at_end() {
            return Ok(Command::Rebuild { what: Rebuilt::Database(None), alone: true });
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
    options("REINDEX", &["concurrently", "tablespace", "verbose"], c)?;
    let kinds = ["INDEX", "TABLE", "SCHEMA", "DATABASE", "SYSTEM"];
    let Some(kind) = kinds.iter().find(|kind| c.word(kind)) else { return Err(c.error()) };
    let concurrently = c.word("CONCURRENTLY");
    let name = table_name(c)?;
    c.expect_end()?;
    let alone = concurrently || !matches!(*kind, "INDEX" | "TABLE");
    let what = match *kind {
        "INDEX" => Rebuilt::Index(name),
        "TABLE" => Rebuilt::Table(name),
        "SCHEMA" => Rebuilt::Schema(name),
        _ => Rebuilt::Database(Some(name)),
    };
    Ok(Command::Rebuild { what, alone })
}
