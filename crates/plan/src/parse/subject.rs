//! Objects as COMMENT ON and ALTER ... OWNER TO name them: a kind, a name, and the table of what belongs to one.

use meridian_datum::Result;
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::commands::{TableName, table_name};
use super::cursor::Cursor;
use super::routines::{RoutineName, routine_name};

/// What a statement is about.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    /// `MATERIALIZED VIEW`
    pub(crate) kind: &'static str,
    pub(crate) name: TableName,
    /// The table or the domain that it belongs to.
    pub(crate) of: Option<TableName>,
    /// The types of a routine's arguments, where they are written.
    pub(crate) arguments: Option<Vec<ast::DataType>>,
}

/// Kinds that are named by a name alone.
const PLAIN: &[&str] = &[
    "ACCESS METHOD",
    "COLLATION",
    "COLUMN",
    "CONVERSION",
    "DATABASE",
    "DOMAIN",
    "EVENT TRIGGER",
    "EXTENSION",
    "FOREIGN DATA WRAPPER",
    "FOREIGN TABLE",
    "INDEX",
    "LANGUAGE",
    "MATERIALIZED VIEW",
    "PROCEDURAL LANGUAGE",
    "PUBLICATION",
    "ROLE",
    "SCHEMA",
    "SEQUENCE",
    "SERVER",
    "STATISTICS",
    "SUBSCRIPTION",
    "TABLE",
    "TABLESPACE",
    "TEXT SEARCH CONFIGURATION",
    "TEXT SEARCH DICTIONARY",
    "TEXT SEARCH PARSER",
    "TEXT SEARCH TEMPLATE",
    "TYPE",
    "VIEW",
];

/// Kinds whose objects belong to a table: `name ON table`.
const OF_TABLE: &[&str] = &["CONSTRAINT", "POLICY", "RULE", "TRIGGER"];

/// Kinds that the database has none of, and whose names have a grammar of their own.
const REFUSED: &[&str] = &["OPERATOR CLASS", "OPERATOR FAMILY", "TRANSFORM"];

/// Kinds whose objects are told apart by their arguments.
const ROUTINES: &[&str] = &["AGGREGATE", "CAST", "FUNCTION", "OPERATOR", "PROCEDURE", "ROUTINE"];

fn kind(kinds: &'static [&'static str], c: &mut Cursor<'_>) -> Option<&'static str> {
    kinds.iter().copied().find(|kind| c.words(&kind.split(' ').collect::<Vec<_>>()))
}

/// A kind that is refused whatever its object is called.
pub(super) fn refused(c: &mut Cursor<'_>) -> Option<&'static str> {
    kind(REFUSED, c)
}

/// Reads the name of an object whose kind is read.
pub(super) fn named(kind: &'static str, c: &mut Cursor<'_>) -> Result<Subject> {
    if kind == "OPERATOR" {
        let name = super::defined::operator_name(c)?;
        return Ok(Subject { kind, name, of: None, arguments: Some(super::defined::operand_types(c)?) });
    }
    if kind == "CAST" {
        let name = TableName { parts: Vec::new(), position: c.position() };
        return Ok(Subject { kind, name, of: None, arguments: Some(super::defined::cast_types(c)?) });
    }
    if ROUTINES.contains(&kind) {
        let RoutineName { name, arguments } = routine_name(c)?;
        return Ok(Subject { kind, name, of: None, arguments });
    }
    Ok(Subject { kind, name: table_name(c)?, of: None, arguments: None })
}

/// Reads a kind and a name.
pub(super) fn read(c: &mut Cursor<'_>) -> Result<Subject> {
    if let Some(kind) = kind(OF_TABLE, c) {
        let name = table_name(c)?;
        c.expect_word("ON")?;
        // A table or its schema may be called `domain`.
        let is_name = c.is_phrase("DOMAIN IS") || c.peek_nth(1) == Some(&Token::Period);
        let kind =
            if kind == "CONSTRAINT" && !is_name && c.word("DOMAIN") { "DOMAIN CONSTRAINT" } else { kind };
        return Ok(Subject { kind, name, of: Some(table_name(c)?), arguments: None });
    }
    let kind = kind(PLAIN, c).or_else(|| self::kind(ROUTINES, c)).ok_or_else(|| c.error())?;
    named(kind, c)
}
