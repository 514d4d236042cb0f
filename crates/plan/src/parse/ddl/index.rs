//! ```text
//! CREATE [UNIQUE] INDEX [CONCURRENTLY] [[IF NOT EXISTS] name] ON [ONLY] table [USING method] (element, ...)
//!     [USING HASH [WITH (buckets = n)]] [INCLUDE (...)] [NULLS [NOT] DISTINCT] [WITH (...)] [TABLESPACE name]
//!     [LOCALITY GLOBAL] [INTERLEAVE IN table] [WHERE predicate]
//! CREATE SEARCH INDEX name ON table (column, ...) [WHERE predicate]
//! ALTER INDEX [IF EXISTS] name {RENAME TO name | ATTACH PARTITION index | SET (...) | RESET (...)}
//! ```

use meridian_catalog::Direction;
use meridian_datum::Result;
use sqlparser::tokenizer::Token;

use super::names::{any_target_table, column_list, name, qualified_name, target_table, unqualified_name};
use super::{CreateIndex, DdlStatement, IndexElement, legacy, storage};
use crate::parse::commands::table_name;
use crate::parse::cursor::Cursor;
use crate::parse::{Command, Syntax};

/// Reads the statement after CREATE.
pub(super) fn create(c: &mut Cursor<'_>) -> Result<CreateIndex> {
    let is_search = c.word("SEARCH");
    let unique = c.word("UNIQUE");
    c.expect_word("INDEX")?;
    let concurrently = c.word("CONCURRENTLY");
    let if_not_exists = c.phrase("IF NOT EXISTS");
    let name = (if_not_exists || !c.is_word("ON")).then(|| unqualified_name(c)).transpose()?;
    // Meridian also accepts the method in MySQL's place, before ON.
    let early_method = method(c)?;
    c.expect_word("ON")?;
    let mut index = CreateIndex {
        name,
        unique,
        concurrently,
        if_not_exists,
        table: target_table(c)?,
        method: method(c)?.or(early_method).or_else(|| is_search.then(|| "gin".to_owned())),
        columns: c.list_in_parentheses(element)?,
        include: Vec::new(),
        nulls_equal: false,
        is_global: false,
        buckets: 0,
        parameters: Vec::new(),
        predicate: None,
        interleave: None,
    };
    loop {
        if is_search {
            c.refuse(
                "CREATE SEARCH INDEX ... ",
                &["INCLUDE", "PARTITION BY", "ORDER BY", "INTERLEAVE IN", "WITH"],
            )?;
        }
        if let Some(buckets) = storage::buckets(c)? {
            index.buckets = buckets;
        } else if index.include.is_empty() && c.word("INCLUDE") {
            index.include = column_list(c)?;
        } else if c.is_word("NULLS") {
            index.nulls_equal = nulls_equal(c)?;
        } else if index.parameters.is_empty() && c.word("WITH") {
            index.parameters = storage::parameters(c)?;
        } else if c.words(&["LOCALITY", "GLOBAL"]) {
            index.is_global = true;
        } else if index.predicate.is_none() && c.word("WHERE") {
            index.predicate = Some(c.expression()?);
        } else if let Some(clause) = super::interleave::clause(c)? {
            index.interleave = legacy::index_interleave(clause);
        } else if !storage::tablespace(c)? {
            return Ok(index);
        }
    }
}

/// `[USING method]`
pub(super) fn method(c: &mut Cursor<'_>) -> Result<Option<String>> {
    c.refuse("an index ", &["USING ScaNN"])?;
    c.word("USING").then(|| name(c)).transpose()
}

/// `NULLS [NOT] DISTINCT`. Returns `true` for NOT.
pub(super) fn nulls_equal(c: &mut Cursor<'_>) -> Result<bool> {
    c.expect_word("NULLS")?;
    c.choice(&[("NOT DISTINCT", true), ("DISTINCT", false)])
}

/// `expression [operator class [(parameters)]] [ASC | DESC] [NULLS {FIRST | LAST}]`. COLLATE is a part of the expression.
pub(super) fn element(c: &mut Cursor<'_>) -> Result<IndexElement> {
    let expr = c.expression()?;
    let has_class = matches!(c.peek(), Some(Token::Word(_)))
        && !["ASC", "DESC", "NULLS", "WITH"].iter().any(|word| c.is_word(word));
    let operator_class = has_class.then(|| qualified_name(c)).transpose()?;
    let class_parameters =
        if has_class && c.is(&Token::LParen) { storage::parameters(c)? } else { Vec::new() };
    let (direction, nulls_first) = ordering(c)?;
    Ok(IndexElement { expr, operator_class, class_parameters, direction, nulls_first })
}

/// `[ASC | DESC] [NULLS {FIRST | LAST}]`. The flag is `true` for FIRST.
pub(super) fn ordering(c: &mut Cursor<'_>) -> Result<(Option<Direction>, Option<bool>)> {
    let direction = c.optional_choice(&[("ASC", Direction::Ascending), ("DESC", Direction::Descending)]);
    let nulls_first = c.word("NULLS").then(|| c.choice(&[("FIRST", true), ("LAST", false)])).transpose()?;
    Ok((direction, nulls_first))
}

/// Reads the statement after ALTER INDEX.
pub(super) fn alter(c: &mut Cursor<'_>) -> Result<Syntax> {
    let if_exists = c.phrase("IF EXISTS");
    let index = any_target_table(c)?.name;
    if c.word("RENAME") {
        c.expect_word("TO")?;
        Ok(Syntax::Ddl(DdlStatement::RenameIndex { index, if_exists, to: unqualified_name(c)? }))
    } else if c.phrase("ATTACH PARTITION") {
        Ok(Syntax::Command(Command::AttachIndex { index, partition: table_name(c)? }))
    } else if let Some(parameters) = storage::parameter_changes(c)? {
        Ok(Syntax::Command(Command::IndexParameters { index, if_exists, parameters }))
    } else if c.is_phrase("SET TABLESPACE") {
        c.at += 1;
        storage::tablespace(c)?;
        // The index lies in the only tablespace already.
        Ok(Syntax::Command(Command::IndexParameters { index, if_exists, parameters: Vec::new() }))
    } else if c.word("ALTER") {
        Ok(Syntax::Command(crate::parse::defined::index_target(c, index, if_exists)?))
    } else {
        c.refuse("ALTER INDEX ... ", &["OWNER TO", "DEPENDS ON EXTENSION"])?;
        Err(c.unsupported("this form of ALTER INDEX"))
    }
}
