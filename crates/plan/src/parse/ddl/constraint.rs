//! Table constraints and column constraints.

use meridian_catalog::{Direction, KeyAction, Matching, Timing};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::Token;

use super::names::{column_list, identifier, name, optional_column_list, qualified_name};
use super::{Constraint, ConstraintKind, Exclude, ForeignKey, UniqueKey, index, legacy, storage};
use crate::parse::cursor::Cursor;
use crate::parse::references::timing;

/// `true` if a table constraint follows, and not a column.
pub(super) fn follows(c: &Cursor<'_>) -> bool {
    // EXCLUDE is not reserved, so it may name a column.
    ["CONSTRAINT", "CHECK", "PRIMARY", "UNIQUE", "FOREIGN", "EXCLUDE USING"].iter().any(|p| c.is_phrase(p))
        || c.is_word("EXCLUDE") && c.peek_nth(1) == Some(&Token::LParen)
}

/// A table constraint in CREATE TABLE. The table is empty, so the constraint is valid even if it says NOT VALID.
pub(super) fn of_new_table(c: &mut Cursor<'_>) -> Result<Constraint> {
    of_table(c).map(|(constraint, _)| constraint)
}

/// A table constraint, and `true` if it says NOT VALID.
pub(super) fn of_table(c: &mut Cursor<'_>) -> Result<(Constraint, bool)> {
    let name = c.word("CONSTRAINT").then(|| name(c)).transpose()?;
    let mut kind = if let Some(words) = c.one_of(&["PRIMARY KEY USING INDEX", "UNIQUE USING INDEX"]) {
        ConstraintKind::UsingIndex { index: identifier(c)?, is_primary: words.starts_with("PRIMARY") }
    } else if let Some(kind) = key_or_check(c, None)? {
        kind
    } else if c.word("FOREIGN") {
        c.expect_word("KEY")?;
        legacy::key_prefix(c)?;
        let columns = column_list(c)?;
        ConstraintKind::ForeignKey(references(c, columns)?)
    } else {
        ConstraintKind::Exclude(exclude(c)?)
    };
    let mut not_valid = c.phrase("NOT VALID");
    let timing = timing(c)?;
    if let ConstraintKind::Check { no_inherit, .. } = &mut kind {
        if timing != Timing::Immediate {
            let message = "CHECK constraints cannot be marked DEFERRABLE";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        *no_inherit |= c.phrase("NO INHERIT");
    }
    not_valid |= c.phrase("NOT VALID");
    Ok((Constraint { name, kind, timing }, not_valid))
}

/// Reads a constraint in the definition of `column`, if one follows.
pub(super) fn of_column(
    c: &mut Cursor<'_>,
    name: Option<String>,
    column: &Ident,
) -> Result<Option<Constraint>> {
    let kind = match key_or_check(c, Some(column))? {
        Some(kind) => kind,
        None if c.is_word("REFERENCES") => ConstraintKind::ForeignKey(references(c, vec![column.clone()])?),
        None => return Ok(None),
    };
    let timing = if matches!(kind, ConstraintKind::Check { .. }) { Timing::Immediate } else { timing(c)? };
    Ok(Some(Constraint { name, kind, timing }))
}

/// Reads PRIMARY KEY, UNIQUE or CHECK if one follows. `column` is set in a column definition.
fn key_or_check(c: &mut Cursor<'_>, column: Option<&Ident>) -> Result<Option<ConstraintKind>> {
    Ok(Some(if c.word("PRIMARY") {
        c.expect_word("KEY")?;
        ConstraintKind::PrimaryKey(unique_key(c, column)?)
    } else if c.word("UNIQUE") {
        let nulls_equal = c.is_word("NULLS") && index::nulls_equal(c)?;
        let key = unique_key(c, column)?;
        // In a column definition, NULLS may also follow USING HASH.
        let nulls_equal = nulls_equal || column.is_some() && c.is_word("NULLS") && index::nulls_equal(c)?;
        ConstraintKind::Unique(UniqueKey { nulls_equal, ..key })
    } else if c.word("CHECK") {
        let condition = Box::new(c.in_parentheses(Cursor::expression)?);
        ConstraintKind::Check { condition, no_inherit: c.phrase("NO INHERIT") }
    } else {
        return Ok(None);
    }))
}

fn unique_key(c: &mut Cursor<'_>, column: Option<&Ident>) -> Result<UniqueKey> {
    let columns = match column {
        Some(column) => vec![(column.clone(), Direction::Ascending)],
        None => {
            legacy::key_prefix(c)?;
            c.list_in_parentheses(key_column)?
        }
    };
    let buckets = storage::buckets(c)?;
    let include = if column.is_none() { include(c)? } else { Vec::new() };
    let buckets = buckets.or(storage::buckets(c)?).unwrap_or(0);
    index_storage(c)?;
    if column.is_none() {
        legacy::key_suffix(c)?;
    }
    Ok(UniqueKey { columns, include, nulls_equal: false, buckets })
}

/// `name [ASC | DESC]`. Meridian allows a direction here because rows are stored in primary key order.
fn key_column(c: &mut Cursor<'_>) -> Result<(Ident, Direction)> {
    let start = *c;
    let Expr::Identifier(name) = c.expression()? else {
        return Err(start.unsupported("a constraint on an expression"));
    };
    let (direction, _) = index::ordering(c)?;
    Ok((name, direction.unwrap_or_default()))
}

fn include(c: &mut Cursor<'_>) -> Result<Vec<Ident>> {
    if c.word("INCLUDE") { column_list(c) } else { Ok(Vec::new()) }
}

/// `[WITH (...)] [USING INDEX TABLESPACE name]`
fn index_storage(c: &mut Cursor<'_>) -> Result<()> {
    if c.is_word("WITH") && c.peek_nth(1) == Some(&Token::LParen) {
        return Err(c.unsupported("a storage parameter of a constraint"));
    }
    if c.phrase("USING INDEX") && !storage::tablespace(c)? {
        return Err(c.error());
    }
    Ok(())
}

/// `REFERENCES table [(columns)]`, then MATCH, ON DELETE and ON UPDATE in any order.
fn references(c: &mut Cursor<'_>, columns: Vec<Ident>) -> Result<ForeignKey> {
    c.expect_word("REFERENCES")?;
    let parent = qualified_name(c)?;
    let referenced = optional_column_list(c)?;
    let (mut matching, mut on_update, mut on_delete) = (None, None, None);
    loop {
        let position = c.position();
        let refuse =
            |message: String| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_position(position);
        if c.phrase("MATCH PARTIAL") {
            return Err(refuse("MATCH PARTIAL not yet implemented".to_owned()));
        } else if matching.is_none() && c.word("MATCH") {
            matching = Some(c.choice(&[("SIMPLE", Matching::Simple), ("FULL", Matching::Full)])?);
        } else if on_delete.is_none() && c.phrase("ON DELETE") {
            on_delete = Some(key_action(c)?);
        } else if on_update.is_none() && c.phrase("ON UPDATE") {
            let (action, set_columns) = key_action(c)?;
            if !set_columns.is_empty() {
                let value = if action == KeyAction::SetNull { "NULL" } else { "DEFAULT" };
                return Err(refuse(format!(
                    "a column list with SET {value} is only supported for ON DELETE actions"
                )));
            }
            on_update = Some(action);
        } else {
            break;
        }
    }
    let (matching, on_update) =
        (matching.unwrap_or(Matching::Simple), on_update.unwrap_or(KeyAction::NoAction));
    let (on_delete, set_columns) = on_delete.unwrap_or((KeyAction::NoAction, Vec::new()));
    Ok(ForeignKey { columns, parent, referenced, matching, on_update, on_delete, set_columns })
}

/// A referential action, and the columns that SET NULL or SET DEFAULT lists.
fn key_action(c: &mut Cursor<'_>) -> Result<(KeyAction, Vec<Ident>)> {
    let action = c.choice(&[
        ("NO ACTION", KeyAction::NoAction),
        ("RESTRICT", KeyAction::Restrict),
        ("CASCADE", KeyAction::Cascade),
        ("SET NULL", KeyAction::SetNull),
        ("SET DEFAULT", KeyAction::SetDefault),
    ])?;
    let sets = matches!(action, KeyAction::SetNull | KeyAction::SetDefault);
    Ok((action, if sets { optional_column_list(c)? } else { Vec::new() }))
}

/// `EXCLUDE [USING method] (element WITH operator, ...) [INCLUDE (...)] [WHERE (predicate)]`
fn exclude(c: &mut Cursor<'_>) -> Result<Exclude> {
    c.expect_word("EXCLUDE")?;
    let method = index::method(c)?;
    let pairs = c.list_in_parentheses(|c| {
        let element = index::element(c)?;
        c.expect_word("WITH")?;
        Ok((element, if c.word("OPERATOR") { c.in_parentheses(operator)? } else { operator(c)? }))
    })?;
    let (elements, operators) = pairs.into_iter().unzip();
    let include = include(c)?;
    let parameters = if c.word("WITH") { storage::parameters(c)? } else { Vec::new() };
    index_storage(c)?;
    let predicate = c.word("WHERE").then(|| c.in_parentheses(Cursor::expression)).transpose()?.map(Box::new);
    Ok(Exclude { method, elements, operators, parameters, include, predicate })
}

/// `[schema.]symbol`. Returns the symbol.
fn operator(c: &mut Cursor<'_>) -> Result<String> {
    while matches!(c.peek(), Some(Token::Word(_))) {
        c.at += 1;
        c.expect(&Token::Period)?;
    }
    let symbol = c.peek().filter(|t| !matches!(t, Token::Comma | Token::RParen)).ok_or_else(|| c.error())?;
    c.at += 1;
    Ok(symbol.to_string())
}
