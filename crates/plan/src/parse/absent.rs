//! DROP of the kinds of objects that users cannot create here. Scripts that clean up name them with IF EXISTS.

use meridian_datum::Result;
use sqlparser::parser::Parser;

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;
use super::defined::DefinedSyntax;
use super::domains::with_parser;

/// The command tags. The words behind DROP are the kind.
const TAGS: [&str; 14] = [
    "DROP ACCESS METHOD",
    "DROP CONVERSION",
    "DROP FOREIGN DATA WRAPPER",
    "DROP FOREIGN TABLE",
    "DROP LANGUAGE",
    "DROP OPERATOR CLASS",
    "DROP OPERATOR FAMILY",
    "DROP RULE",
    "DROP SERVER",
    "DROP TABLESPACE",
    "DROP TEXT SEARCH PARSER",
    "DROP TEXT SEARCH TEMPLATE",
    "DROP TRANSFORM",
    "DROP USER MAPPING",
];

/// Such a statement.
#[derive(Debug)]
pub(crate) struct DropAbsent {
    pub(crate) tag: &'static str,
    pub(crate) if_exists: bool,
    /// For a transform its language, and for a user mapping its server.
    pub(crate) names: Vec<TableName>,
    /// The table of a rule, or the method of an operator class or family.
    pub(crate) of: Option<TableName>,
}

impl DropAbsent {
    pub(crate) fn kind(&self) -> &'static str {
        &self.tag["DROP ".len()..]
    }
}

/// Reads such a statement behind DROP; `None` for others.
pub(super) fn read(c: &mut Cursor<'_>) -> Result<Option<Command>> {
    if c.is_phrase("PROCEDURAL LANGUAGE") {
        c.at += 1;
    }
    let Some(tag) = TAGS.into_iter().find(|tag| c.phrase(&tag["DROP ".len()..])) else { return Ok(None) };
    let if_exists = c.words(&["IF", "EXISTS"]);
    if tag == "DROP TRANSFORM" {
        c.expect_word("FOR")?;
        with_parser(c, Parser::parse_data_type)?;
        c.expect_word("LANGUAGE")?;
    } else if tag == "DROP USER MAPPING" {
        c.expect_word("FOR")?;
        c.ident()?;
        c.expect_word("SERVER")?;
    }
    let names = c.list(table_name)?;
    let before = match tag {
        "DROP RULE" => Some("ON"),
        "DROP OPERATOR CLASS" | "DROP OPERATOR FAMILY" => Some("USING"),
        _ => None,
    };
    let of = before.map(|word| c.expect_word(word).and_then(|()| table_name(c))).transpose()?;
    let _ = c.word("CASCADE") || c.word("RESTRICT");
    c.expect_end()?;
    Ok(Some(Command::Defined(Box::new(DefinedSyntax::DropAbsent(DropAbsent { tag, if_exists, names, of })))))
}
