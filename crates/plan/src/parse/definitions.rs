//! The column definition list of a call within ROWS FROM: `ROWS FROM (f() AS (a int))`.
//!
//! The dialect reads it as a postfix operator. The result is a `Struct` node, which PostgreSQL's syntax never gives.

use sqlparser::ast::{Expr, Ident, StructField, TableAlias, TableAliasColumnDef};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// `true` if these tokens, of which the first is AS, begin a list. The name that a list without one is given has the
/// position of its AS.
pub(super) fn begins([word, name, open]: [&TokenWithSpan; 3]) -> bool {
    name.span == word.span
        && matches!(&name.token, Token::Word(w) if w.quote_style.is_some())
        && open.token == Token::LParen
}

/// Reads the list behind `call`, from the word AS on.
pub(super) fn read(parser: &mut Parser, call: &Expr) -> Result<Expr, ParserError> {
    (0..3).for_each(|_| parser.advance_token());
    let fields = parser.parse_comma_separated(|parser| {
        let field_name = Some(parser.parse_identifier()?);
        Ok(StructField { field_name, field_type: parser.parse_data_type()?, options: None })
    })?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Struct { values: vec![call.clone()], fields })
}

/// The call in an item of ROWS FROM, and its list in the form of an alias.
pub(crate) fn split(item: &Expr) -> (&Expr, Option<TableAlias>) {
    let Expr::Struct { values, fields } = item else { return (item, None) };
    let column = |field: &StructField| {
        Some(TableAliasColumnDef {
            name: field.field_name.clone()?,
            data_type: Some(field.field_type.clone()),
        })
    };
    let columns = fields.iter().filter_map(column).collect();
    (
        values.first().unwrap_or(item),
        Some(TableAlias { explicit: true, name: Ident::new(""), columns, at: None }),
    )
}
