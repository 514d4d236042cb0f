//! The options of `CREATE TYPE name AS RANGE (...)`.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::DataType;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use super::domains::with_parser;

/// The options, each with the name that it gives.
#[derive(Debug, Default)]
pub(crate) struct RangeOptions {
    pub(crate) subtype: Option<DataType>,
    pub(crate) operator_class: Option<Vec<String>>,
    pub(crate) collation: Option<Vec<String>>,
    pub(crate) canonical: Option<Vec<String>>,
    pub(crate) difference: Option<Vec<String>>,
    pub(crate) multirange: Option<Vec<String>>,
}

/// Reads the parentheses.
pub(super) fn options(c: &mut Cursor<'_>) -> Result<RangeOptions> {
    let mut options = RangeOptions::default();
    c.expect(&Token::LParen)?;
    loop {
        let option = c.ident()?;
        c.expect(&Token::Eq)?;
        let is_repeated = match option.as_str() {
            "subtype" => options.subtype.replace(with_parser(c, Parser::parse_data_type)?).is_some(),
            "subtype_opclass" => options.operator_class.replace(name(c)?).is_some(),
            "collation" => options.collation.replace(name(c)?).is_some(),
            "canonical" => options.canonical.replace(name(c)?).is_some(),
            "subtype_diff" => options.difference.replace(name(c)?).is_some(),
            "multirange_type_name" => options.multirange.replace(name(c)?).is_some(),
            _ => {
                let message = format!("type attribute \"{option}\" not recognized");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        if is_repeated {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options"));
        }
        if !c.token(&Token::Comma) {
            return c.expect(&Token::RParen).map(|()| options);
        }
    }
}

fn name(c: &mut Cursor<'_>) -> Result<Vec<String>> {
    match c.peek() {
        Some(Token::SingleQuotedString(_)) => super::types::string(c).map(|name| vec![name]),
        _ => c.dotted(),
    }
}
