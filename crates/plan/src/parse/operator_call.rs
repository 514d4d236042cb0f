//! `OPERATOR([schema.]symbol)`, which has the precedence of an ordinary operator whatever its symbol is.

use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, Word};

use super::cursor::folded;

/// An operator that is written in this form.
pub(super) struct OperatorCall {
    pub(super) schema: Option<Word>,
    pub(super) symbol: Token,
    /// The number of its tokens.
    pub(super) length: usize,
}

impl OperatorCall {
    /// The operator that begins at the parser's next token. The parser does not move.
    pub(super) fn ahead(parser: &Parser) -> Option<OperatorCall> {
        let token = |n: usize| &parser.peek_nth_token_ref(n).token;
        if !matches!(token(0), Token::Word(w) if w.keyword == Keyword::OPERATOR) || *token(1) != Token::LParen
        {
            return None;
        }
        let (schema, at) = match (token(2), token(3)) {
            (Token::Word(schema), Token::Period) => (Some(schema.clone()), 4),
            _ => (None, 2),
        };
        let symbol = token(at).clone();
        let is_symbol = symbol.to_string().bytes().all(super::lexer::is_operator);
        (is_symbol && *token(at + 1) == Token::RParen).then_some(OperatorCall {
            schema,
            symbol,
            length: at + 2,
        })
    }

    /// `true` if it names a schema other than `pg_catalog`.
    pub(super) fn has_own_schema(&self) -> bool {
        self.schema.as_ref().is_some_and(|schema| folded(schema) != "pg_catalog")
    }
}
