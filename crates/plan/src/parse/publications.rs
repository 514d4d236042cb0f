//! `CREATE`, `ALTER` and `DROP PUBLICATION`.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;
use super::policies::condition;

/// A statement about publications.
#[derive(Clone, Debug)]
pub(crate) enum PublicationSyntax {
    Create { name: String, all_tables: bool, members: Vec<MemberSyntax>, options: Vec<OptionSyntax> },
    Add { name: String, members: Vec<MemberSyntax> },
    Remove { name: String, members: Vec<MemberSyntax> },
    Set { name: String, members: Vec<MemberSyntax> },
    Options { name: String, options: Vec<OptionSyntax> },
    Rename { name: String, to: String },
    Drop { names: Vec<String>, if_exists: bool },
}

/// What a publication is to have.
#[derive(Clone, Debug)]
pub(crate) enum MemberSyntax {
    Table {
        name: TableName,
        columns: Vec<String>,
        filter: Option<ast::Expr>,
    },
    /// `None` is `CURRENT_SCHEMA`.
    Schema(Option<String>),
}

/// `name [= value]`
#[derive(Clone, Debug)]
pub(crate) struct OptionSyntax {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

/// Reads the statement behind `CREATE PUBLICATION` and the like.
pub(super) fn read(verb: &'static str, c: &mut Cursor<'_>) -> Result<Command> {
    let (statement, tag) = match verb {
        "CREATE" => (create(c)?, "CREATE PUBLICATION"),
        "ALTER" => (alter(c)?, "ALTER PUBLICATION"),
        _ => {
            let if_exists = c.words(&["IF", "EXISTS"]);
            let mut names = vec![c.ident()?];
            while c.token(&Token::Comma) {
                names.push(c.ident()?);
            }
            let _ = c.word("CASCADE") || c.word("RESTRICT");
            (PublicationSyntax::Drop { names, if_exists }, "DROP PUBLICATION")
        }
    };
    c.expect_end()?;
    Ok(Command::Publication(Box::new(statement), tag))
}

fn create(c: &mut Cursor<'_>) -> Result<PublicationSyntax> {
    let name = c.ident()?;
    let all_tables = c.words(&["FOR", "ALL", "TABLES"]);
    let members = if !all_tables && c.word("FOR") { members(c)? } else { Vec::new() };
    let options = if c.word("WITH") { options(c)? } else { Vec::new() };
    Ok(PublicationSyntax::Create { name, all_tables, members, options })
}

fn alter(c: &mut Cursor<'_>) -> Result<PublicationSyntax> {
    let name = c.ident()?;
    if c.words(&["RENAME", "TO"]) {
        return Ok(PublicationSyntax::Rename { name, to: c.ident()? });
    }
    if c.word("ADD") {
        return Ok(PublicationSyntax::Add { name, members: members(c)? });
    }
    if c.word("DROP") {
        return Ok(PublicationSyntax::Remove { name, members: members(c)? });
    }
    c.expect_word("SET")?;
    match c.peek() {
        Some(Token::LParen) => Ok(PublicationSyntax::Options { name, options: options(c)? }),
        _ => Ok(PublicationSyntax::Set { name, members: members(c)? }),
    }
}

/// `TABLE a, b, TABLES IN SCHEMA s, t`: a bare name is of the kind that was said last.
fn members(c: &mut Cursor<'_>) -> Result<Vec<MemberSyntax>> {
    let mut members = Vec::new();
    let mut is_schema = None;
    loop {
        if c.word("TABLE") {
            is_schema = Some(false);
        } else if c.words(&["TABLES", "IN", "SCHEMA"]) {
            is_schema = Some(true);
        }
        members.push(match is_schema {
            Some(false) => table(c)?,
            Some(true) => schema(c)?,
            None if matches!(c.peek(), Some(Token::Word(w)) if !w.value.eq_ignore_ascii_case("ALL")) => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "invalid publication object list")
                    .with_detail("One of TABLE or TABLES IN SCHEMA must be specified before a standalone table or schema name.")
                    .with_position(c.position()));
            }
            None => return Err(c.error()),
        });
        if !c.token(&Token::Comma) {
            return Ok(members);
        }
    }
}

/// `[ONLY] name [*] [(columns)] [WHERE (condition)]`.
fn table(c: &mut Cursor<'_>) -> Result<MemberSyntax> {
    let in_parentheses = c.word("ONLY") && c.token(&Token::LParen);
    let name = table_name(c)?;
    if in_parentheses {
        c.expect(&Token::RParen)?;
    }
    let _ = c.token(&Token::Mul);
    let mut columns = Vec::new();
    if c.token(&Token::LParen) {
        columns.push(c.ident()?);
        while c.token(&Token::Comma) {
            columns.push(c.ident()?);
        }
        c.expect(&Token::RParen)?;
    }
    let filter = if c.word("WHERE") { Some(condition(c)?) } else { None };
    Ok(MemberSyntax::Table { name, columns, filter })
}

fn schema(c: &mut Cursor<'_>) -> Result<MemberSyntax> {
    let position = c.position();
    let invalid =
        |message: &'static str| SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position);
    if c.word("CURRENT_SCHEMA") {
        return Ok(MemberSyntax::Schema(None));
    }
    let name = c.ident()?;
    match c.peek() {
        Some(Token::Period) => Err(invalid("invalid schema name")),
        Some(Token::LParen) => Err(invalid("column specification not allowed for schema")),
        _ if c.word("WHERE") => Err(invalid("WHERE clause not allowed for schema")),
        _ => Ok(MemberSyntax::Schema(Some(name))),
    }
}

pub(super) fn options(c: &mut Cursor<'_>) -> Result<Vec<OptionSyntax>> {
    c.expect(&Token::LParen)?;
    let mut options: Vec<OptionSyntax> = Vec::new();
    loop {
        let position = c.position();
        let name = c.ident()?;
        let value = if c.token(&Token::Eq) { Some(super::commands::setting_parameter(c)?) } else { None };
        if options.iter().any(|o| o.name == name) {
            let message = "conflicting or redundant options";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
        }
        options.push(OptionSyntax { name, value });
        if !c.token(&Token::Comma) {
            break;
        }
    }
    c.expect(&Token::RParen)?;
    Ok(options)
}
