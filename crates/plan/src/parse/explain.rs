//! The options of EXPLAIN. The statement after them is parsed like any other.

use meridian_datum::Result;
use sqlparser::tokenizer::Token;

use super::commands::setting_parameter;
use super::cursor::{Cursor, is_word};

/// An option and its value, both in lower case. The planner checks them.
#[derive(Clone, Debug)]
pub(crate) struct ExplainOption {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

/// Reads `EXPLAIN (option [value], ...)` or `EXPLAIN [ANALYZE] [VERBOSE]`; `None` for other statements.
pub(super) fn options(c: &mut Cursor<'_>) -> Result<Option<Vec<ExplainOption>>> {
    // DESC is MySQL's synonym.
    if !c.word("EXPLAIN") && !c.word("DESC") {
        return Ok(None);
    }
    let begins_query = |t: &Token| {
        *t == Token::LParen || ["SELECT", "WITH", "VALUES", "TABLE"].iter().any(|w| is_word(t, w))
    };
    if c.is(&Token::LParen) && !c.peek_nth(1).is_some_and(begins_query) {
        return c.list_in_parentheses(option).map(Some);
    }
    let flags = ["analyze", "analyse", "verbose"].into_iter().filter(|name| c.word(name));
    Ok(Some(flags.map(|name| ExplainOption { name: name.to_owned(), value: None }).collect()))
}

fn option(c: &mut Cursor<'_>) -> Result<ExplainOption> {
    let name = c.ident()?.to_lowercase();
    let has_value = !c.is(&Token::Comma) && !c.is(&Token::RParen);
    let value = has_value.then(|| setting_parameter(c)).transpose()?;
    Ok(ExplainOption { name, value: value.map(|value| value.to_lowercase()) })
}
