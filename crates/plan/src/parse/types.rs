//! Statements about users' types: `CREATE TYPE`, `ALTER TYPE`.

use meridian_datum::Result;
use sqlparser::ast::DataType;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;
use super::ddl::{ColumnChange, ColumnDef, ColumnOption, TableAction, names::identifier};
use super::domains::with_parser;

/// A statement about a type.
#[derive(Debug)]
pub(crate) enum TypeSyntax {
    /// `CREATE TYPE name AS ENUM (...)`
    CreateEnum { name: TableName, labels: Vec<String> },
    /// `CREATE TYPE name AS (...)`
    CreateComposite { name: TableName, fields: Vec<(String, DataType, Option<TableName>)> },
    /// `CREATE TYPE name AS RANGE (...)`
    CreateRange { name: TableName, options: super::RangeOptions },
    /// `ALTER TYPE name ...`, and the same forms of ALTER DOMAIN. `tag` is the command tag.
    Alter { name: TableName, change: TypeChange, tag: &'static str },
}

/// What `ALTER TYPE` does.
#[derive(Debug)]
pub(crate) enum TypeChange {
    /// `ADD VALUE`
    AddValue { label: String, if_not_exists: bool, beside: Option<(Beside, String)> },
    /// `RENAME VALUE`
    RenameValue { from: String, to: String },
    /// `RENAME TO`
    Rename(String),
    /// `SET SCHEMA`
    SetSchema(String),
    /// `ADD`, `DROP`, `ALTER` and `RENAME ATTRIBUTE`
    Fields(Vec<FieldChange>),
}

/// A change of a composite type's field, as the action that it means for tables of that type.
#[derive(Debug)]
pub(crate) struct FieldChange {
    pub(crate) action: TableAction,
    pub(crate) cascade: bool,
}

/// On which side of another label.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Beside {
    Before,
    After,
}

/// Reads a statement about a type; the verb is read. `None` for statements about something else.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    let statement = match verb {
        "CREATE" if c.word("TYPE") => create(c)?,
        "ALTER" if c.word("TYPE") => alter(c, "ALTER TYPE")?,
        "ALTER" if c.word("DOMAIN") => alter(c, "ALTER DOMAIN")?,
        _ => None,
    };
    if statement.is_none() {
        c.at = start;
        return Ok(None);
    }
    c.expect_end()?;
    Ok(statement.map(|statement| Command::Type(Box::new(statement))))
}

fn create(c: &mut Cursor<'_>) -> Result<Option<TypeSyntax>> {
    let name = table_name(c)?;
    if c.word("AS") && c.token(&Token::LParen) {
        return Ok(Some(TypeSyntax::CreateComposite { name, fields: fields(c)? }));
    }
    if c.word("RANGE") {
        return Ok(Some(TypeSyntax::CreateRange { name, options: super::range_types::options(c)? }));
    }
    if !c.word("ENUM") {
        return Ok(None);
    }
    c.expect(&Token::LParen)?;
    let mut labels = Vec::new();
    if !c.token(&Token::RParen) {
        loop {
            labels.push(string(c)?);
            if !c.token(&Token::Comma) {
                break;
            }
        }
        c.expect(&Token::RParen)?;
    }
    Ok(Some(TypeSyntax::CreateEnum { name, labels }))
}

/// The fields of a composite type, of which there may be none, and the parenthesis behind them.
fn fields(c: &mut Cursor<'_>) -> Result<Vec<(String, DataType, Option<TableName>)>> {
    let mut fields = Vec::new();
    if c.token(&Token::RParen) {
        return Ok(fields);
    }
    loop {
        let name = c.ident()?;
        let ty = with_parser(c, Parser::parse_data_type)?;
        fields.push((name, ty, c.word("COLLATE").then(|| table_name(c)).transpose()?));
        if !c.token(&Token::Comma) {
            break;
        }
    }
    c.expect(&Token::RParen)?;
    Ok(fields)
}

fn alter(c: &mut Cursor<'_>, tag: &'static str) -> Result<Option<TypeSyntax>> {
    let name = table_name(c)?;
    let change = if c.words(&["ADD", "VALUE"]) {
        let if_not_exists = c.words(&["IF", "NOT", "EXISTS"]);
        let label = string(c)?;
        let beside = if c.word("BEFORE") {
            Some((Beside::Before, string(c)?))
        } else if c.word("AFTER") {
            Some((Beside::After, string(c)?))
        } else {
            None
        };
        TypeChange::AddValue { label, if_not_exists, beside }
    } else if c.words(&["RENAME", "VALUE"]) {
        let from = string(c)?;
        c.expect_word("TO")?;
        TypeChange::RenameValue { from, to: string(c)? }
    } else if c.is_phrase("RENAME ATTRIBUTE") {
        TypeChange::Fields(vec![field_change(c, true)?])
    } else if ["ADD ATTRIBUTE", "DROP ATTRIBUTE", "ALTER ATTRIBUTE"].iter().any(|p| c.is_phrase(p)) {
        TypeChange::Fields(c.list(|c| field_change(c, false))?)
    } else if c.words(&["RENAME", "TO"]) {
        TypeChange::Rename(c.ident()?)
    } else if c.words(&["SET", "SCHEMA"]) {
        TypeChange::SetSchema(c.ident()?)
    } else {
        return Ok(None);
    };
    Ok(Some(TypeSyntax::Alter { name, change, tag }))
}

fn field_change(c: &mut Cursor<'_>, may_rename: bool) -> Result<FieldChange> {
    let collation = |c: &mut Cursor<'_>| c.word("COLLATE").then(|| table_name(c)).transpose();
    let action = if may_rename && c.phrase("RENAME ATTRIBUTE") {
        let from = identifier(c)?;
        c.expect_word("TO")?;
        TableAction::RenameColumn { from, to: identifier(c)? }
    } else if c.phrase("ADD ATTRIBUTE") {
        let (name, data_type) = (identifier(c)?, c.data_type()?);
        let options = collation(c)?.map(ColumnOption::Collation).into_iter().collect();
        TableAction::AddColumn { column: ColumnDef { name, data_type, options }, if_not_exists: false }
    } else if c.phrase("DROP ATTRIBUTE") {
        TableAction::DropColumn { if_exists: c.phrase("IF EXISTS"), column: identifier(c)?, cascade: true }
    } else {
        c.expect_words(&["ALTER", "ATTRIBUTE"])?;
        let column = identifier(c)?;
        c.phrase("SET DATA");
        c.expect_word("TYPE")?;
        let change =
            ColumnChange::SetType { data_type: c.data_type()?, collation: collation(c)?, using: None };
        TableAction::AlterColumn { column, change }
    };
    Ok(FieldChange { action, cascade: c.one_of(&["CASCADE", "RESTRICT"]) == Some("CASCADE") })
}

/// A text in quotes.
pub(super) fn string(c: &mut Cursor<'_>) -> Result<String> {
    match c.peek() {
        Some(Token::SingleQuotedString(s) | Token::EscapedStringLiteral(s)) => {
            c.at += 1;
            Ok(s.clone())
        }
        _ => Err(c.error()),
    }
}
