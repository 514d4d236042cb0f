//! `CREATE TABLE ... AS EXECUTE`. Only the session knows the prepared query, so this is an EXECUTE with a frame around it.

use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use super::{Command, Opaque, ParsedStatement, Syntax, parse, parse_stored, slice};
use crate::session::SessionStatement;

/// The query's place in the text of a frame. No client can send this character.
const PLACE: char = '\0';

/// Reads the statement if it is of this kind.
pub(super) fn read(mut c: Cursor<'_>) -> Result<Option<Command>> {
    if !c.word("CREATE") {
        return Ok(None);
    }
    while c.one_of(&["GLOBAL", "LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"]).is_some() {}
    if !c.word("TABLE") {
        return Ok(None);
    }
    c.at = c.find_unnested(|c| c.is_word("AS"));
    let end = c.position();
    if !c.phrase("AS EXECUTE") {
        return Ok(None);
    }
    let head = slice(c.source, c.start().into(), end.into());
    let name = c.ident()?;
    let args = if c.is(&Token::LParen) { c.list_in_parentheses(Cursor::expression)? } else { Vec::new() };
    let tail = c.one_of(&["WITH DATA", "WITH NO DATA"]).unwrap_or_default();
    c.expect_end()?;
    // The frame is planned by itself to describe the result, which has no rows.
    let frame = ParsedStatement {
        syntax: Opaque::new(Syntax::Command(Command::Session(SessionStatement::Empty))),
        change: format!("{head} AS {PLACE} {tail}").into(),
        ..parse_stored("SELECT 1")?
    };
    Ok(Some(Command::Execute { name, args, explain: Some(Arc::new(frame)) }))
}

/// The CREATE TABLE AS of a frame and a prepared query.
pub(super) fn filled(frame: &ParsedStatement, prepared: &ParsedStatement) -> Result<ParsedStatement> {
    let no_query = || SqlError::new(SqlState::WRONG_OBJECT_TYPE, "prepared statement is not a SELECT");
    // Its own text begins with PREPARE.
    let rest = parse(slice(&prepared.source, prepared.position.into(), u64::MAX))?;
    let query = rest.first().filter(|first| first.is_query()).ok_or_else(no_query)?;
    parse(&frame.change.replace(PLACE, &query.text))?.pop().ok_or_else(no_query)
}
