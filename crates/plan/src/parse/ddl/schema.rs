//! ```text
//! CREATE SCHEMA [IF NOT EXISTS] {name [AUTHORIZATION role] | AUTHORIZATION role} [statement ...]
//! ALTER SCHEMA name RENAME TO name
//! CREATE EXTENSION [IF NOT EXISTS] name [WITH] [SCHEMA schema] [VERSION version] [CASCADE]
//! ```

use meridian_datum::Result;
use std::sync::Arc;

use super::names::{identifier, name, qualified_name, unqualified_name};
use super::{CreateExtension, DdlStatement, legacy};
use super::{SchemaElement, TableBody};
use crate::parse::RoleName;
use crate::parse::cursor::Cursor;
use crate::parse::{Command, Syntax, parse_statement};

/// Reads the statement after CREATE SCHEMA.
pub(super) fn create(c: &mut Cursor<'_>) -> Result<DdlStatement> {
    let if_not_exists = c.phrase("IF NOT EXISTS");
    let name = (!c.is_word("AUTHORIZATION")).then(|| unqualified_name(c)).transpose()?;
    let owner = c.word("AUTHORIZATION").then(|| owner(c)).transpose()?;
    legacy::schema_options(c)?;
    if if_not_exists && begins_element(c) {
        return Err(c.unsupported("CREATE SCHEMA IF NOT EXISTS with statements in it"));
    }
    Ok(DdlStatement::CreateSchema { name, owner, if_not_exists, elements: elements(c)? })
}

fn begins_element(c: &Cursor<'_>) -> bool {
    let follows = |word| Cursor { at: c.at - 1, ..*c }.is_word(word);
    let is_privilege = follows("GRANT") || c.tokens[c.at - 1].token == sqlparser::tokenizer::Token::Comma;
    (c.is_word("CREATE") && !is_privilege || c.is_word("GRANT") && !follows("WITH"))
        && !crate::parse::rewrite::is_label(c.tokens, c.at)
}

/// Reads the statements inside CREATE SCHEMA, and sorts them by kind so that one may refer to a later one.
fn elements(c: &mut Cursor<'_>) -> Result<Vec<SchemaElement>> {
    let (mut found, mut shared) = (Vec::new(), None);
    while begins_element(c) {
        let source: &Arc<str> = shared.get_or_insert_with(|| Arc::from(c.source));
        let start = *c;
        c.at = c.find_unnested(|next| next.at > start.at && begins_element(next));
        let statement = parse_statement(c.tokens[start.at..c.at].to_vec(), source, (0, source.len()))?;
        let (rank, name) = match &*statement.syntax {
            Syntax::Command(Command::CreateSequence { name, .. }) => (0, Some(name)),
            Syntax::Ddl(DdlStatement::CreateTable(t)) if !matches!(t.body, TableBody::Query { .. }) => {
                (1, Some(&t.name))
            }
            Syntax::Command(Command::CreateView(view)) => (2, Some(&view.name)),
            Syntax::Ddl(DdlStatement::CreateIndex(index)) => (3, Some(&index.table.name)),
            Syntax::Command(Command::Trigger(trigger, _)) => (4, Some(&trigger.table)),
            Syntax::Command(Command::Grant(_) | Command::Refused(_)) => (5, None),
            _ => return Err(start.error()),
        };
        let schema = name.and_then(|name| name.parts.iter().rev().nth(1).cloned());
        found.push((rank, (Arc::new(statement), schema)));
    }
    found.sort_by_key(|(rank, _)| *rank);
    Ok(found.into_iter().map(|(_, element)| element).collect())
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
    let (mut schema, mut cascade) = (None, false);
    // Each built-in extension has one version, so VERSION chooses nothing.
    loop {
        if schema.is_none() && c.word("SCHEMA") {
            schema = Some(identifier(c)?);
        } else if c.word("VERSION") {
            identifier(c)?;
        } else if c.word("CASCADE") {
            cascade = true;
        } else {
            return Ok(CreateExtension { name, if_not_exists, schema, cascade });
        }
    }
}

/// `CREATE LANGUAGE plpgsql` of old dumps and installers, which means CREATE EXTENSION. Reads nothing of other statements.
pub(super) fn create_language(c: &mut Cursor<'_>) -> Result<Option<CreateExtension>> {
    let start = c.at;
    let if_not_exists = c.phrase("OR REPLACE");
    c.word("TRUSTED");
    c.word("PROCEDURAL");
    if c.word("LANGUAGE") && c.is_word("PLPGSQL") {
        let name = identifier(c)?;
        if c.expect_end().is_ok() {
            return Ok(Some(CreateExtension { name, if_not_exists, schema: None, cascade: false }));
        }
    }
    c.at = start;
    Ok(None)
}
