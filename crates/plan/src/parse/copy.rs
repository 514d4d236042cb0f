//! `COPY`.

use meridian_datum::{Result, SqlError};
use sqlparser::tokenizer::Token;

use super::commands::{TableName, table_name};
use super::copy_options::{CopyOptions, read as options};
use super::cursor::Cursor;
use super::{error, parser};

/// `COPY` as written.
#[derive(Debug)]
pub(crate) struct CopySyntax {
    pub(crate) source: CopySource,
    /// `FROM STDIN`; otherwise `TO STDOUT`.
    pub(crate) from: bool,
    pub(crate) options: CopyOptions,
    /// `FROM STDIN WHERE ...`: the rows that are added.
    pub(crate) filter: Option<sqlparser::ast::Expr>,
}

/// What is copied.
#[derive(Debug)]
pub(crate) enum CopySource {
    Table {
        name: TableName,
        columns: Vec<(String, u32)>,
    },
    /// The statement in parentheses, and its text.
    Query(Box<sqlparser::ast::Statement>, Box<str>),
}

/// Reads what follows the word COPY.
pub(super) fn read(c: &mut Cursor<'_>) -> Result<CopySyntax> {
    let source = if c.token(&Token::LParen) { query(c)? } else { table(c)? };
    let from = if c.word("FROM") {
        true
    } else if c.word("TO") {
        false
    } else {
        return Err(c.error());
    };
    if c.word("PROGRAM") {
        return Err(SqlError::unsupported("COPY PROGRAM"));
    }
    if matches!(c.peek(), Some(Token::SingleQuotedString(_))) {
        return Err(SqlError::unsupported("COPY with a file on the server")
            .with_hint("Use psql's \\copy, or COPY FROM STDIN and COPY TO STDOUT."));
    }
    // Either word means the client, whatever the direction.
    if !(c.word("STDIN") || c.word("STDOUT")) {
        return Err(c.error());
    }
    let options = options(c)?;
    let mut filter = None;
    if from && c.word("WHERE") {
        let mut p = parser(c.tokens[c.at..].to_vec());
        filter = Some(p.parse_expr().map_err(|e| error::syntax(e, c.source, &p))?);
        if p.peek_token().token != Token::EOF {
            return Err(error::near(&p.peek_token(), c.source));
        }
        return Ok(CopySyntax { source, from, options, filter });
    }
    c.expect_end()?;
    Ok(CopySyntax { source, from, options, filter })
}

fn table(c: &mut Cursor<'_>) -> Result<CopySource> {
    let name = table_name(c)?;
    let mut columns = Vec::new();
    if c.token(&Token::LParen) {
        loop {
            let position = c.position();
            columns.push((c.ident()?, position));
            if !c.token(&Token::Comma) {
                break;
            }
        }
        c.expect(&Token::RParen)?;
    }
    Ok(CopySource::Table { name, columns })
}

fn query(c: &mut Cursor<'_>) -> Result<CopySource> {
    let tokens = c.group()?;
    let text = c.text_of(&tokens).into();
    let mut p = parser(tokens);
    let mut statement = p.parse_statement().map_err(|e| error::syntax(e, c.source, &p))?;
    super::returning::separate(&mut statement);
    if p.peek_token().token != Token::EOF {
        return Err(error::near(&p.peek_token(), c.source));
    }
    Ok(CopySource::Query(Box::new(statement), text))
}
