//! The syntax of available tables.
//!
//! ```text
//!   ALTER DATABASE d SET AVAILABLE [(option = value)] | RESET AVAILABLE
//!   CREATE TABLE t (c type MERGE rule, ...) LOCALITY AVAILABLE [WITH (option = value, ...)]
//!   ALTER TABLE t SET LOCALITY AVAILABLE [(c MERGE rule, ...)] [WITH (option = value, ...)]
//! ```

use meridian_catalog::MergeRule;
use meridian_datum::{Result, SqlError};
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName};
use super::cursor::Cursor;
use super::ddl::{names, storage};

type Options = Vec<(String, String)>;

/// A merge rule as it is written.
#[derive(Clone, Debug)]
pub(crate) enum RuleSyntax {
    Word(MergeRule),
    Using(TableName),
}

/// A statement that makes a database or an existing table available.
#[derive(Clone, Debug)]
pub(crate) enum AvailableSyntax {
    /// RESET has no options.
    Database {
        name: String,
        options: Option<Options>,
    },
    Table {
        name: TableName,
        if_exists: bool,
        rules: Vec<(String, RuleSyntax)>,
        options: Options,
    },
}

/// `MERGE rule`
pub(super) fn rule(c: &mut Cursor<'_>) -> Result<RuleSyntax> {
    c.expect_word("MERGE")?;
    if c.word("USING") {
        return names::dotted_name(c).map(RuleSyntax::Using);
    }
    c.choice(&MergeRule::WORDS).map(RuleSyntax::Word)
}

fn options(c: &mut Cursor<'_>) -> Result<Options> {
    let mut all = Options::new();
    for option in storage::parameters(c)? {
        if all.iter().any(|(name, _)| *name == option.name) {
            let message = format!("parameter \"{}\" specified more than once", option.name);
            return Err(SqlError::invalid_parameter(message));
        }
        all.push((option.name, option.value));
    }
    Ok(all)
}

/// Reads `WITH (...)` after `LOCALITY AVAILABLE`, if it follows.
pub(super) fn quorums(c: &mut Cursor<'_>) -> Result<Options> {
    if c.peek_nth(1) == Some(&Token::LParen) && c.word("WITH") { options(c) } else { Ok(Options::new()) }
}

/// Reads the rest of `ALTER DATABASE name`, if it is about copies.
pub(super) fn of_database(name: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    // A setting may be named `available.something`.
    if c.peek_nth(2) == Some(&Token::Period) {
        return Ok(None);
    }
    let options = match c.optional_choice(&[("SET AVAILABLE", true), ("RESET AVAILABLE", false)]) {
        None => return Ok(None),
        Some(true) if c.is(&Token::LParen) => Some(options(c)?),
        Some(is_set) => is_set.then(Options::new),
    };
    c.expect_end()?;
    Ok(Some(Command::Available(Box::new(AvailableSyntax::Database { name: name.to_owned(), options }))))
}

/// Reads the rest of `ALTER TABLE name SET LOCALITY AVAILABLE`.
pub(super) fn of_table(name: &TableName, if_exists: bool, c: &mut Cursor<'_>) -> Result<Command> {
    let mut rules = Vec::new();
    if c.is(&Token::LParen) {
        rules = c.list_in_parentheses(|c| Ok((c.ident()?, rule(c)?)))?;
    }
    let options = quorums(c)?;
    c.expect_end()?;
    Ok(Command::Available(Box::new(AvailableSyntax::Table { name: name.clone(), if_exists, rules, options })))
}
