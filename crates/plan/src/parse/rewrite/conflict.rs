//! `ON CONFLICT (expression, ...) WHERE predicate`. sqlparser reads only a list of column names there.

use meridian_datum::Result;
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::CONFLICT_TARGET;
use crate::parse::cursor::is_word;
use crate::parse::error;

/// The key and predicate of the index that decides whether rows conflict.
#[derive(Clone, Debug)]
pub(crate) struct ConflictElements {
    /// Columns and expressions.
    pub(crate) elements: Vec<ast::Expr>,
    /// `WHERE`
    pub(crate) predicate: Option<ast::Expr>,
}

/// Moves each target that sqlparser cannot read to `taken`, and leaves a marker with its index.
pub(super) fn take(
    tokens: &mut Vec<TokenWithSpan>,
    source: &str,
    taken: &mut Vec<ConflictElements>,
) -> Result<()> {
    let mut at = 0;
    while at < tokens.len() {
        if super::words(tokens, at, &["ON", "CONFLICT"]) {
            super::count_pass(tokens);
            take_one(tokens, at, source, taken)?;
        }
        at += 1;
    }
    Ok(())
}

fn take_one(
    tokens: &mut Vec<TokenWithSpan>,
    at: usize,
    source: &str,
    taken: &mut Vec<ConflictElements>,
) -> Result<()> {
    let open = at + 2;
    if tokens.get(open).is_none_or(|t| t.token != Token::LParen) {
        return Ok(());
    }
    let Some(close) = end(tokens, open + 1, &|t| *t == Token::RParen) else { return Ok(()) };
    let has_predicate = tokens.get(close + 1).is_some_and(|t| is_word(&t.token, "WHERE"));
    let is_name =
        |t: &TokenWithSpan| matches!(t.token, Token::Word(_) | Token::Comma) && !is_word(&t.token, "COLLATE");
    if !has_predicate
        && tokens[open + 1..close].iter().all(is_name)
        && tokens[open + 1..close].split(|t| t.token == Token::Comma).all(|item| item.len() <= 1)
    {
        return Ok(());
    }
    let (predicate, behind) = if has_predicate {
        let Some(action) = end(tokens, close + 2, &|t| is_word(t, "DO")) else { return Ok(()) };
        (Some(read(&tokens[close + 2..=action], source)?), action)
    } else {
        (None, close + 1)
    };
    let mut elements = Vec::new();
    let mut from = open + 1;
    while from <= close {
        let to = end(tokens, from, &|t| *t == Token::Comma).map_or(close, |to| to.min(close));
        elements.push(read(&tokens[from..=to], source)?);
        from = to + 1;
    }
    let span = tokens[open].span;
    let name = Token::make_word(&format!("{CONFLICT_TARGET}{}", taken.len()), Some('"'));
    let stand_in = [Token::LParen, name, Token::RParen].map(|token| TokenWithSpan { token, span });
    tokens.splice(open..behind, stand_in);
    taken.push(ConflictElements { elements, predicate });
    Ok(())
}

/// The index of the first matching token from `from` on that is not in nested parentheses.
fn end(tokens: &[TokenWithSpan], from: usize, is: &dyn Fn(&Token) -> bool) -> Option<usize> {
    let mut depth = 0usize;
    for (at, t) in tokens.iter().enumerate().skip(from) {
        if depth == 0 && is(&t.token) {
            return Some(at);
        }
        match t.token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    None
}

/// Parses an expression. The last token is its terminator, which an error may point at.
fn read(tokens: &[TokenWithSpan], source: &str) -> Result<ast::Expr> {
    let (last, before) = tokens.split_last().expect("an end has been found");
    if before.is_empty() {
        return Err(error::near(last, source));
    }
    let mut parser = crate::parse::parser(tokens.to_vec());
    let expr = parser.parse_expr().map_err(|e| error::syntax(e, source, &parser))?;
    let rest = parser.peek_token();
    if rest.span != last.span
        && !is_word(&last.token, "DO")
        && super::is_table_name(std::slice::from_ref(&rest), 0)
    {
        let refusal = meridian_datum::SqlError::unsupported("an operator class in ON CONFLICT");
        return Err(refusal.with_position(rest.span.start.column as u32));
    }
    if rest.span != last.span {
        return Err(error::near(&rest, source));
    }
    Ok(expr)
}
