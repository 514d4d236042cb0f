//! Rewrites between the target of an INSERT and its rows.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{closing, has_at, is_at, name_end, words};

/// `OVERRIDING {SYSTEM | USER} VALUE`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overriding {
    System,
    User,
}

/// Removes `OVERRIDING ... VALUE` and the parentheses of `(VALUES ...)` or `(WITH ...)` from the INSERT at `insert`.
/// Returns the OVERRIDING clause with the position of the table name.
pub(super) fn take(tokens: &mut Vec<TokenWithSpan>, insert: usize) -> Option<(u32, Overriding)> {
    let name = insert + 1 + usize::from(is_at(tokens, insert + 1, "INTO"));
    let mut at = name_end(tokens, name).filter(|_| name > insert + 1 || insert == 0)?;
    if is_at(tokens, at, "AS") {
        at += 2;
    } else if super::is_table_name(tokens, at)
        && !is_at(tokens, at, "OVERRIDING")
        && !is_at(tokens, at, "VALUES")
    {
        // An alias without AS.
        at += 1;
    }
    let has_columns = has_at(tokens, at, &Token::LParen) && !looks_like_columns(tokens, at);
    if has_columns {
        at = closing(tokens, at)? + 1;
    }
    let kinds = [("SYSTEM", Overriding::System), ("USER", Overriding::User)];
    let overriding = kinds.into_iter().find(|(word, _)| words(tokens, at, &["OVERRIDING", word, "VALUE"]));
    if overriding.is_some() {
        tokens.drain(at..at + 3);
    }
    while wraps_values(tokens, at) || !has_columns && looks_like_columns(tokens, at) {
        let close = closing(tokens, at)?;
        if ["UNION", "INTERSECT", "EXCEPT"].iter().any(|word| is_at(tokens, close + 1, word)) {
            // The parentheses group an operand, so they stay around a query that sqlparser recognises.
            let span = tokens[at].span;
            let spanned = |token| TokenWithSpan { token, span };
            let alias = Token::make_word("*VALUES*", Some('"'));
            let select =
                [Token::LParen, Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            tokens.splice(close + 1..close + 1, [alias, Token::RParen].map(spanned));
            tokens.splice(at..at, select.map(spanned));
        } else {
            tokens.remove(close);
            tokens.remove(at);
        }
    }
    overriding.map(|(_, kind)| (tokens[name].span.start.column as u32, kind))
}

/// `true` for a query in parentheses that sqlparser would take for the list of columns. It recognises only SELECT there.
fn looks_like_columns(tokens: &[TokenWithSpan], at: usize) -> bool {
    let opened = (at..tokens.len()).take_while(|at| has_at(tokens, *at, &Token::LParen)).last();
    opened.is_some_and(|open| wraps_values(tokens, open) || is_at(tokens, open + 1, "WITH"))
}

/// `true` for `(VALUES (`. Without the second parenthesis, `values` is the name of a column.
fn wraps_values(tokens: &[TokenWithSpan], at: usize) -> bool {
    has_at(tokens, at, &Token::LParen)
        && is_at(tokens, at + 1, "VALUES")
        && has_at(tokens, at + 2, &Token::LParen)
}
