//! Partition keys and bounds, `ATTACH PARTITION` and `DETACH PARTITION`.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;

/// `RANGE (a, lower(b))`
#[derive(Clone, Debug)]
pub(crate) struct KeySyntax {
    pub(crate) strategy: String,
    pub(crate) keys: Vec<ast::Expr>,
    /// The operator class that each of the keys names.
    pub(crate) classes: Vec<Option<TableName>>,
}

/// `FOR VALUES ...` or `DEFAULT`. Ends of ranges may be the words MINVALUE and MAXVALUE.
#[derive(Clone, Debug)]
pub(crate) enum BoundSyntax {
    Default { position: u32 },
    In { values: Vec<ast::Expr>, position: u32 },
    Range { from: Vec<ast::Expr>, to: Vec<ast::Expr>, position: u32 },
    Hash { modulus: i64, remainder: i64, position: u32 },
}

#[derive(Clone, Debug)]
pub(crate) enum PartitionAction {
    Attach { partition: TableName, bound: BoundSyntax },
    Detach { partition: TableName, concurrently: bool, finalize: bool },
}

/// `strategy (expression, ...)`, after PARTITION BY.
pub(super) fn key(c: &mut Cursor<'_>) -> Result<KeySyntax> {
    let strategy = c.ident()?;
    let keys = c.list_in_parentheses(|c| {
        let key = c.expression()?;
        let has_class = matches!(c.peek(), Some(Token::Word(_)));
        Ok((key, has_class.then(|| table_name(c)).transpose()?))
    })?;
    let (keys, classes) = keys.into_iter().unzip();
    Ok(KeySyntax { strategy, keys, classes })
}

/// `expression, ...)`, after the opening parenthesis.
fn expressions(c: &mut Cursor<'_>) -> Result<Vec<ast::Expr>> {
    let values = c.list(Cursor::expression)?;
    c.expect(&Token::RParen)?;
    Ok(values)
}

pub(super) fn bound(c: &mut Cursor<'_>) -> Result<BoundSyntax> {
    let position = c.position();
    if c.word("DEFAULT") {
        return Ok(BoundSyntax::Default { position });
    }
    c.expect_word("FOR")?;
    c.expect_word("VALUES")?;
    if c.word("IN") {
        c.expect(&Token::LParen)?;
        let position = c.position();
        return Ok(BoundSyntax::In { values: expressions(c)?, position });
    }
    if c.word("FROM") {
        c.expect(&Token::LParen)?;
        let position = c.position();
        let from = expressions(c)?;
        c.expect_word("TO")?;
        c.expect(&Token::LParen)?;
        return Ok(BoundSyntax::Range { from, to: expressions(c)?, position });
    }
    let position = c.position();
    c.expect_word("WITH")?;
    c.expect(&Token::LParen)?;
    let (mut modulus, mut remainder) = (None, None);
    loop {
        let part = if c.word("MODULUS") {
            &mut modulus
        } else if c.word("REMAINDER") {
            &mut remainder
        } else {
            return Err(c.error());
        };
        if part.is_some() {
            return Err(c.error());
        }
        *part = Some(super::commands::integer(c)?);
        if !c.token(&Token::Comma) {
            break;
        }
    }
    let missing = |what: &str| {
        let message = format!("{what} for hash partition must be specified");
        SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position)
    };
    let modulus = modulus.ok_or_else(|| missing("modulus"))?;
    let remainder = remainder.ok_or_else(|| missing("remainder"))?;
    c.expect(&Token::RParen)?;
    Ok(BoundSyntax::Hash { modulus, remainder, position })
}

/// Reads `ATTACH PARTITION` or `DETACH PARTITION` after `ALTER TABLE name`, if one follows.
pub(super) fn of_table(table: &TableName, if_exists: bool, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let action = if c.words(&["ATTACH", "PARTITION"]) {
        let partition = table_name(c)?;
        PartitionAction::Attach { partition, bound: bound(c)? }
    } else if c.words(&["DETACH", "PARTITION"]) {
        let partition = table_name(c)?;
        let concurrently = c.word("CONCURRENTLY");
        let finalize = !concurrently && c.word("FINALIZE");
        PartitionAction::Detach { partition, concurrently, finalize }
    } else {
        return Ok(None);
    };
    c.expect_end()?;
    Ok(Some(Command::Partition { table: table.clone(), if_exists, action: Box::new(action) }))
}
