//! ```text
//! CREATE SCHEMA [IF NOT EXISTS] {name [AUTHORIZATION role] | AUTHORIZATION role}
//! ALTER SCHEMA name RENAME TO name
//! CREATE EXTENSION [IF NOT EXISTS] name [WITH] [SCHEMA schema] [VERSION version] [CASCADE]
//! ```

use meridian_datum::Result;

use super::names::{identifier, name, qualified_name, unqualified_name};
use super::{CreateExtension, DdlStatement, legacy};
use crate::parse::RoleName;
use crate::parse::cursor::Cursor;

/// Reads the statement after CREATE SCHEMA.
pub(super) fn create(c: &mut Cursor<'_>) -> Result<DdlStatement> {
    let if_not_exists = c.phrase("IF NOT EXISTS");
    let name = (!c.is_word("AUTHORIZATION")).then(|| unqualified_name(c)).transpose()?;
    let owner = c.word("AUTHORIZATION").then(|| owner(c)).transpose()?;
    legacy::schema_options(c)?;
    if c.is_word("CREATE") || c.is_word("GRANT") {
        return Err(c.unsupported("CREATE SCHEMA with statements in it"));
    }
    Ok(DdlStatement::CreateSchema { name, owner, if_not_exists })
}

fn owner(c: &mut Cursor<'_>) -> Result<RoleName> {
    let position = c.position();
    Ok(match c.one_of(&["SESSION_USER", "CURRENT_USER", "CURRENT_ROLE"]) {
        Some("SESSION_USER") => RoleName::Session,
        Some(_) => RoleName::Current,
        None => RoleName::Named(name(c)?, position),
    })
}

/// Reads the statement after ALTER SCHEMA.
pub(super) fn alter(c: &mut Cursor<'_>) -> Result<DdlStatement> {
    c.refuse("ALTER SCHEMA ", &["IF EXISTS"])?;
    let schema = qualified_name(c)?;
    c.expect_words(&["RENAME", "TO"])?;
    Ok(DdlStatement::RenameSchema { schema, to: qualified_name(c)?.parts.join(".") })
}

/// Reads the statement after CREATE EXTENSION.
pub(super) fn create_extension(c: &mut Cursor<'_>) -> Result<CreateExtension> {
    let if_not_exists = c.phrase("IF NOT EXISTS");
    let name = identifier(c)?;
    c.word("WITH");
    let mut schema = None;
    // Each built-in extension has one version and needs no other extension, so VERSION and CASCADE choose nothing.
    loop {
        if schema.is_none() && c.word("SCHEMA") {
            schema = Some(identifier(c)?);
        } else if c.word("VERSION") {
            identifier(c)?;
        } else if !c.word("CASCADE") {
            return Ok(CreateExtension { name, if_not_exists, schema });
        }
    }
}
