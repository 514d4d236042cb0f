//! The timing of constraints: `SET CONSTRAINTS` and `DEFERRABLE`.

use meridian_catalog::Timing;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::{Command, table_name};
use super::cursor::Cursor;

/// Reads the statement after `SET CONSTRAINTS`.
pub(super) fn set_constraints(c: &mut Cursor<'_>) -> Result<Command> {
    let names = if c.word("ALL") {
        None
    } else {
        let mut names = vec![table_name(c)?];
        while c.token(&Token::Comma) {
            names.push(table_name(c)?);
        }
        Some(names)
    };
    let is_deferred = c.word("DEFERRED");
    if !is_deferred {
        c.expect_word("IMMEDIATE")?;
    }
    c.expect_end()?;
    Ok(Command::SetConstraints { names, is_deferred })
}

/// `[[NOT] DEFERRABLE] [INITIALLY {DEFERRED | IMMEDIATE}]`, in either order.
pub(super) fn timing(c: &mut Cursor<'_>) -> Result<Timing> {
    let (mut deferrable, mut deferred) = (None, None);
    loop {
        let position = c.position();
        if deferrable.is_none() && c.words(&["NOT", "DEFERRABLE"]) {
            deferrable = Some(false);
        } else if deferrable.is_none() && c.word("DEFERRABLE") {
            deferrable = Some(true);
        } else if deferred.is_none() && c.words(&["INITIALLY", "DEFERRED"]) {
            deferred = Some(true);
        } else if deferred.is_none() && c.words(&["INITIALLY", "IMMEDIATE"]) {
            deferred = Some(false);
        } else {
            break;
        }
        if (deferrable, deferred) == (Some(false), Some(true)) {
            let message = "constraint declared INITIALLY DEFERRED must be DEFERRABLE";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
        }
    }
    Ok(match (deferrable, deferred) {
        (_, Some(true)) => Timing::Deferred,
        (Some(true), _) => Timing::Deferrable,
        _ => Timing::Immediate,
    })
}
