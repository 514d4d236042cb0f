//! ```text
//! ALTER LARGE OBJECT oid OWNER TO role
//! COMMENT ON LARGE OBJECT oid IS text
//! {GRANT | REVOKE} ... ON LARGE OBJECT oid, ... {TO | FROM} ...
//! ```

use meridian_datum::Result;
use sqlparser::tokenizer::Token;

use super::GrantSyntax;
use super::commands::Command;
use super::cursor::Cursor;
use super::roles::{RoleName, role_name};

/// A statement about large objects.
#[derive(Debug)]
pub(crate) enum LargeObjectSyntax {
    Owner(RoleName),
    Comment(Option<String>),
    Grant(Box<GrantSyntax>),
}

pub(super) fn oid(c: &mut Cursor<'_>) -> Result<u32> {
    let Some(Token::Number(digits, _)) = c.peek() else { return Err(c.error()) };
    let oid = digits.parse::<u32>().map_err(|_| c.error())?;
    c.at += 1;
    Ok(oid)
}

/// Reads ALTER or COMMENT after the first word. `None` if the statement is about something else.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    if !(verb == "ALTER" && c.phrase("LARGE OBJECT") || verb == "COMMENT" && c.phrase("ON LARGE OBJECT")) {
        return Ok(None);
    }
    let oids = vec![oid(c)?];
    let change = if verb == "ALTER" {
        c.expect_words(&["OWNER", "TO"])?;
        LargeObjectSyntax::Owner(role_name(c)?)
    } else {
        c.expect_word("IS")?;
        let text = match c.peek() {
            Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text)) => Some(text.clone()),
            _ if c.is_word("NULL") => None,
            _ => return Err(c.error()),
        };
        c.at += 1;
        LargeObjectSyntax::Comment(text)
    };
    c.expect_end()?;
    Ok(Some(Command::LargeObjects(oids, change)))
}
