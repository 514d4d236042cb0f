//! Table constraints and column constraints.

use meridian_catalog::{Direction, KeyAction, Matching, Timing};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::Token;

use super::names::{column_list, identifier, name, optional_column_list, qualified_name};
use super::{Constraint, ConstraintKind, Exclude, ForeignKey, UniqueKey, index, legacy, storage};
use crate::parse::cursor::{Cursor, is_word};
use crate::parse::references::timing;

/// `true` if a table constraint follows, and not a column.
pub(super) fn follows(c: &Cursor<'_>) -> bool {
    // EXCLUDE is not reserved, so it may name a column.
    ["CONSTRAINT", "CHECK", "PRIMARY", "UNIQUE", "FOREIGN", "NOT NULL", "EXCLUDE USING"]
        .iter()
        .any(|p| c.is_phrase(p))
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
        let (columns, has_period) = columns_with_period(c)?;
        ConstraintKind::ForeignKey(ForeignKey { has_period, ..references(c, columns)? })
    } else if c.phrase("NOT NULL") {
        ConstraintKind::NotNull { column: identifier(c)?, no_inherit: false }
    } else {
        ConstraintKind::Exclude(exclude(c)?)
    };
    let said = attributes(c)?;
    let (word, may_defer, may_skip) = match &kind {
        ConstraintKind::PrimaryKey(_) | ConstraintKind::UsingIndex { is_primary: true, .. } => {
            ("PRIMARY KEY", true, false)
        }
        ConstraintKind::Unique(_) | ConstraintKind::UsingIndex { .. } => ("UNIQUE", true, false),
        ConstraintKind::Exclude(_) => ("EXCLUDE", true, false),
        ConstraintKind::ForeignKey(_) => ("FOREIGN KEY", true, true),
        ConstraintKind::Check { .. } | ConstraintKind::InheritedCheck(_) => ("CHECK", false, true),
        ConstraintKind::NotNull { .. } => ("NOT NULL", false, false),
    };
    let timing = said.timing.unwrap_or_default();
    if timing != Timing::Immediate && !may_defer {
        return Err(cannot_be_marked(word, "DEFERRABLE"));
    }
    if let Some(enforced) = said.enforced.filter(|_| !may_skip) {
        return Err(cannot_be_marked(word, if enforced { "ENFORCED" } else { "NOT ENFORCED" }));
    }
    match &mut kind {
        ConstraintKind::Check { no_inherit, .. } | ConstraintKind::NotNull { no_inherit, .. } => {
            *no_inherit |= said.no_inherit
        }
        _ if said.no_inherit => return Err(cannot_be_marked(word, "NO INHERIT")),
        _ => {}
    }
    Ok((Constraint { name, kind, timing, enforced: said.enforced.unwrap_or(true) }, said.not_valid))
}

/// The clauses that may follow a table constraint. One that is not written is `None` or `false`.
#[derive(Default)]
pub(in crate::parse) struct Attributes {
    pub(in crate::parse) timing: Option<Timing>,
    pub(in crate::parse) enforced: Option<bool>,
    pub(in crate::parse) not_valid: bool,
    pub(in crate::parse) no_inherit: bool,
}

/// Reads the attributes in any order.
pub(in crate::parse) fn attributes(c: &mut Cursor<'_>) -> Result<Attributes> {
    let mut said = Attributes::default();
    loop {
        let (start, position) = (c.at, c.position());
        let own = timing(c)?;
        if c.at > start {
            said.timing = said
                .timing
                .filter(|earlier| own == Timing::Immediate || *earlier == Timing::Deferred)
                .or(Some(own));
        } else if let Some(enforced) = enforcement(c) {
            if said.enforced.replace(enforced) == Some(!enforced) {
                let message = "conflicting constraint properties";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
            }
        } else if c.phrase("NOT VALID") {
            said.not_valid = true;
        } else if c.phrase("NO INHERIT") {
            said.no_inherit = true;
        } else {
            return Ok(said);
        }
    }
}

fn enforcement(c: &mut Cursor<'_>) -> Option<bool> {
    c.optional_choice(&[("ENFORCED", true), ("NOT ENFORCED", false)])
}

pub(in crate::parse) fn cannot_be_marked(kind: &str, attribute: &str) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{kind} constraints cannot be marked {attribute}"))
}

/// `(name, ... [, PERIOD name])`, and `true` if the last says PERIOD.
fn columns_with_period(c: &mut Cursor<'_>) -> Result<(Vec<Ident>, bool)> {
    let (mut is_first, mut has_period) = (true, false);
    let columns = c.list_in_parentheses(|c| {
        if has_period {
            return Err(c.error());
        }
        // PERIOD is not reserved, so it may name a column.
        has_period = !std::mem::take(&mut is_first)
            && matches!(c.peek_nth(1), Some(Token::Word(_)))
            && c.word("PERIOD");
        identifier(c)
    })?;
    Ok((columns, has_period))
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
    let is_check = matches!(kind, ConstraintKind::Check { .. });
    let may_skip = is_check || matches!(kind, ConstraintKind::ForeignKey(_));
    let mut enforced = if may_skip { enforcement(c) } else { None };
    let timing = if is_check { Timing::Immediate } else { timing(c)? };
    if may_skip && enforced.is_none() {
        enforced = enforcement(c);
    }
    Ok(Some(Constraint { name, kind, timing, enforced: enforced.unwrap_or(true) }))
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
    let mut is_temporal = false;
    let columns = match column {
        Some(column) => vec![(column.clone(), Direction::Ascending)],
        None => {
            legacy::key_prefix(c)?;
            c.list_in_parentheses(|c| {
                if is_temporal {
                    return Err(c.error());
                }
                if !c.peek_nth(1).is_some_and(|token| is_word(token, "WITHOUT")) {
                    return key_column(c);
                }
                let period = identifier(c)?;
                c.expect_words(&["WITHOUT", "OVERLAPS"])?;
                is_temporal = true;
                Ok((period, Direction::Ascending))
            })?
        }
    };
    let buckets = storage::buckets(c)?;
    let include = if column.is_none() { include(c)? } else { Vec::new() };
    let buckets = buckets.or(storage::buckets(c)?).unwrap_or(0);
    let parameters = index_storage(c)?;
    if column.is_none() {
        legacy::key_suffix(c)?;
    }
    Ok(UniqueKey { columns, include, nulls_equal: false, buckets, is_temporal, parameters })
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
fn index_storage(c: &mut Cursor<'_>) -> Result<Vec<super::Parameter>> {
    let parameters = if c.word("WITH") { storage::parameters(c)? } else { Vec::new() };
    if c.phrase("USING INDEX") && !storage::tablespace(c)? {
        return Err(c.error());
    }
    Ok(parameters)
}

/// `REFERENCES table [(columns)]`, then MATCH, ON DELETE and ON UPDATE in any order.
fn references(c: &mut Cursor<'_>, columns: Vec<Ident>) -> Result<ForeignKey> {
    c.expect_word("REFERENCES")?;
    let parent = qualified_name(c)?;
    let (referenced, refers_to_period) =
        if c.is(&Token::LParen) { columns_with_period(c)? } else { (Vec::new(), false) };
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
    Ok(ForeignKey {
        columns,
        parent,
        referenced,
        matching,
        on_update,
        on_delete,
        set_columns,
        has_period: false,
        refers_to_period,
    })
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
    let parameters = index_storage(c)?;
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
