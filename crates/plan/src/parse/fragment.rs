//! Expressions, types and queries within a statement that a [`Cursor`] reads.
//!
//! sqlparser gets a rewritten copy of the tokens up to the end of the current list item, and reads as many as it can.
//! The cursor's own tokens never change.

use meridian_datum::Result;
use sqlparser::ast::{DataType, Expr, Query};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use super::{ExtraClauses, error, parser, rewrite};

impl Cursor<'_> {
    /// Reads an expression of a definition. Subqueries are not allowed there, so it has no extra clauses.
    pub(super) fn expression(&mut self) -> Result<Expr> {
        self.fragment(self.end_of_item(), &mut ExtraClauses::default(), Parser::parse_expr)
    }

    /// The index beyond which a DEFAULT can't reach. A COLLATE after it belongs to the column or the domain.
    pub(super) fn end_of_default(&self) -> usize {
        let cases = std::cell::Cell::new(0usize);
        self.find_unnested(|c| {
            if c.is_word("CASE") {
                cases.set(cases.get() + 1);
            } else if c.is_word("END") {
                cases.set(cases.get().saturating_sub(1));
            }
            c.is(&Token::Comma) || cases.get() == 0 && c.is_word("COLLATE")
        })
    }

    /// Reads the DEFAULT of a column definition.
    pub(super) fn default_expression(&mut self) -> Result<Expr> {
        let end = self.end_of_default();
        self.fragment(end, &mut ExtraClauses::default(), Parser::parse_expr)
    }

    pub(super) fn data_type(&mut self) -> Result<DataType> {
        self.fragment(self.end_of_item(), &mut ExtraClauses::default(), Parser::parse_data_type)
    }

    /// Reads a query that ends before the token at index `end`.
    pub(super) fn query(&mut self, end: usize, clauses: &mut ExtraClauses) -> Result<Box<Query>> {
        let mut query = self.fragment(end, clauses, Parser::parse_query)?;
        super::returning::separate_in(&mut query);
        Ok(query)
    }

    fn fragment<T>(
        &mut self,
        end: usize,
        clauses: &mut ExtraClauses,
        read: fn(&mut Parser<'static>) -> std::result::Result<T, ParserError>,
    ) -> Result<T> {
        let original = &self.tokens[self.at..end];
        meridian_datum::tick(64 * original.len());
        let mut tokens = original.to_vec();
        rewrite::for_sqlparser(&mut tokens, self.source, clauses)?;
        let mut parser = parser(tokens);
        let value = read(&mut parser).map_err(|e| {
            // sqlparser's input ends at `end`, but the statement may go on there.
            let after = Cursor { at: end, ..*self };
            if error::is_end_of_input(&e) { after.error() } else { error::syntax(e, self.source, &parser) }
        })?;
        // Rewrites add and remove tokens, so the first unread token is found by its position in the text.
        let next = parser.peek_token_ref();
        self.at += match next.token {
            Token::EOF => original.len(),
            _ => {
                let found = original.iter().position(|t| t.span.start.column == next.span.start.column);
                found.ok_or_else(|| error::near(next, self.source))?
            }
        };
        Ok(value)
    }
}
