//! Statements about domains.

use meridian_catalog::Timing;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::parser::{Parser, ParserError};

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;
use super::ddl::constraint::{attributes, cannot_be_marked};
use super::{error, parser};

/// A statement about a domain.
#[derive(Debug)]
pub(crate) enum DomainSyntax {
    /// `CREATE DOMAIN`
    Create { name: TableName, base: ast::DataType, rules: Vec<DomainRule> },
    /// `ALTER DOMAIN`
    Alter { name: TableName, change: DomainChange },
    /// `DROP DOMAIN`
    Drop { names: Vec<TableName>, if_exists: bool, cascade: bool },
}

/// A default or constraint of a domain.
#[derive(Debug)]
pub(crate) enum DomainRule {
    Default(ast::Expr),
    Collate(TableName),
    Null,
    NotNull { name: Option<String> },
    Check { name: Option<String>, condition: ast::Expr, not_valid: bool },
}

/// The action of `ALTER DOMAIN`.
#[derive(Debug)]
pub(crate) enum DomainChange {
    SetDefault(Option<ast::Expr>),
    SetNotNull(bool),
    Add(DomainRule),
    DropConstraint { name: String, if_exists: bool },
    RenameConstraint { from: String, to: String },
    Validate(String),
}

/// Reads a statement about a domain after its verb. Returns `None` for other statements.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    if !c.word("DOMAIN") {
        return Ok(None);
    }
    let statement = match verb {
        "CREATE" => create(c)?,
        "DROP" => drop_domain(c)?,
        _ => {
            let name = table_name(c)?;
            match change(c)? {
                Some(change) => DomainSyntax::Alter { name, change },
                // The grammar of ALTER TYPE reads the other actions.
                None => {
                    c.at = start;
                    return Ok(None);
                }
            }
        }
    };
    c.expect_end()?;
    Ok(Some(Command::Domain(Box::new(statement))))
}

fn create(c: &mut Cursor<'_>) -> Result<DomainSyntax> {
    let name = table_name(c)?;
    let _ = c.word("AS");
    let base = with_parser(c, Parser::parse_data_type)?;
    let mut rules = Vec::new();
    while !c.at_end() {
        if c.word("COLLATE") {
            rules.push(DomainRule::Collate(table_name(c)?));
        } else if c.word("DEFAULT") {
            rules.push(DomainRule::Default(default(c)?));
        } else {
            rules.push(rule(c, true)?);
        }
    }
    Ok(DomainSyntax::Create { name, base, rules })
}

/// Reads a default up to the next constraint, as in `DEFAULT 1 NOT NULL`.
fn default(c: &mut Cursor<'_>) -> Result<ast::Expr> {
    let end = c.end_of_default();
    let mut own = Cursor { tokens: &c.tokens[..end], at: c.at, source: c.source };
    let value = with_parser(&mut own, Parser::parse_expr)?;
    c.at = own.at;
    Ok(value)
}

/// `[CONSTRAINT name] NOT NULL | NULL | CHECK (...) [NOT VALID]`. `is_new` is `true` in CREATE DOMAIN.
fn rule(c: &mut Cursor<'_>, is_new: bool) -> Result<DomainRule> {
    let name = if c.word("CONSTRAINT") { Some(c.ident()?) } else { None };
    if c.word("NULL") {
        return Ok(DomainRule::Null);
    }
    if c.is_word("GENERATED") {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "specifying GENERATED not supported for domains",
        ));
    }
    let condition = if c.phrase("NOT NULL") {
        None
    } else {
        c.expect_word("CHECK")?;
        Some(c.in_parentheses(|c| with_parser(c, Parser::parse_expr))?)
    };
    let (word, kind) = if condition.is_some() { ("CHECK", "check") } else { ("NOT NULL", "not-null") };
    let invalid = |message: String| SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message);
    let said = attributes(c)?;
    match said.enforced {
        Some(_) if is_new => {
            return Err(invalid("specifying constraint enforceability not supported for domains".to_owned()));
        }
        Some(enforced) => {
            return Err(cannot_be_marked(word, if enforced { "ENFORCED" } else { "NOT ENFORCED" }));
        }
        None => {}
    }
    if said.no_inherit {
        return Err(invalid(format!("{kind} constraints for domains cannot be marked NO INHERIT")));
    }
    if said.timing.is_some_and(|timing| is_new || timing != Timing::Immediate) {
        let message = "specifying constraint deferrability not supported for domains";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    match condition {
        Some(condition) => Ok(DomainRule::Check { name, condition, not_valid: said.not_valid }),
        None if said.not_valid => Err(cannot_be_marked(word, "NOT VALID")),
        None => Ok(DomainRule::NotNull { name }),
    }
}

fn change(c: &mut Cursor<'_>) -> Result<Option<DomainChange>> {
    Ok(Some(if c.words(&["SET", "DEFAULT"]) {
        DomainChange::SetDefault(Some(with_parser(c, Parser::parse_expr)?))
    } else if c.words(&["DROP", "DEFAULT"]) {
        DomainChange::SetDefault(None)
    } else if c.words(&["SET", "NOT", "NULL"]) {
        DomainChange::SetNotNull(true)
    } else if c.words(&["DROP", "NOT", "NULL"]) {
        DomainChange::SetNotNull(false)
    } else if c.word("ADD") {
        DomainChange::Add(rule(c, false)?)
    } else if c.words(&["DROP", "CONSTRAINT"]) {
        let if_exists = c.words(&["IF", "EXISTS"]);
        let name = c.ident()?;
        let _ = c.word("CASCADE") || c.word("RESTRICT");
        DomainChange::DropConstraint { name, if_exists }
    } else if c.words(&["RENAME", "CONSTRAINT"]) {
        let from = c.ident()?;
        c.expect_word("TO")?;
        DomainChange::RenameConstraint { from, to: c.ident()? }
    } else if c.words(&["VALIDATE", "CONSTRAINT"]) {
        DomainChange::Validate(c.ident()?)
    } else {
        return Ok(None);
    }))
}

fn drop_domain(c: &mut Cursor<'_>) -> Result<DomainSyntax> {
    let if_exists = c.words(&["IF", "EXISTS"]);
    let names = c.list(super::ddl::names::dotted_name)?;
    let cascade = c.word("CASCADE");
    let _ = !cascade && c.word("RESTRICT");
    Ok(DomainSyntax::Drop { names, if_exists, cascade })
}

/// Runs sqlparser on the next tokens, which must be rewritten already.
pub(super) fn with_parser<T>(
    c: &mut Cursor<'_>,
    read: impl FnOnce(&mut Parser<'static>) -> std::result::Result<T, ParserError>,
) -> Result<T> {
    let mut p = parser(c.tokens[c.at..].to_vec());
    let value = read(&mut p).map_err(|e| error::syntax(e, c.source, &p))?;
    c.at += p.index();
    Ok(value)
}
