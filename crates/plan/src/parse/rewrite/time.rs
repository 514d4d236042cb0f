//! Removes Meridian's time clauses, which many kinds of statements may have.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::words;
use crate::parse::as_of::{AsOfClause, AtClause};
use crate::parse::cursor::is_word;

/// Removes `AT TIMESTAMP '...'` from the end of a schema change. In other statements it stays, as a syntax error.
pub(super) fn take_at_timestamp(tokens: &mut Vec<TokenWithSpan>) -> Option<AtClause> {
    let changes = ["ALTER", "CREATE", "DROP", "TRUNCATE"];
    if !tokens.first().is_some_and(|t| changes.iter().any(|w| is_word(&t.token, w))) {
        return None;
    }
    let at = tokens.len().checked_sub(3)?;
    let Token::SingleQuotedString(value) = &tokens[at + 2].token else { return None };
    if !words(tokens, at, &["AT", "TIMESTAMP"]) {
        return None;
    }
    let clause = AtClause {
        value: value.clone(),
        position: tokens[at + 2].span.start.column as u32,
        start: tokens[at].span.start.column,
    };
    tokens.truncate(at);
    Some(clause)
}

/// Removes the `AS OF SYSTEM TIME value` that begins at `at`.
pub(super) fn take_as_of(tokens: &mut Vec<TokenWithSpan>, at: usize) -> Result<AsOfClause> {
    let position = tokens.get(at + 4).map_or(tokens[at].span.start.column, |t| t.span.start.column) as u32;
    let (value, used) = match tokens.get(at + 4).map(|t| &t.token) {
        Some(Token::SingleQuotedString(s) | Token::Number(s, _)) => (s.clone(), 5),
        Some(Token::Minus) => match tokens.get(at + 5).map(|t| &t.token) {
            Some(Token::Number(s, _)) => (format!("-{s}"), 6),
            _ => return Err(as_of_error(position)),
        },
        _ => return Err(as_of_error(position)),
    };
    tokens.drain(at..at + used);
    Ok(AsOfClause { value, position })
}

fn as_of_error(position: u32) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "AS OF SYSTEM TIME must be followed by a literal")
        .with_position(position)
}
