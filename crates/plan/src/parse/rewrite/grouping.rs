//! Rewrites of GROUP BY.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::{CUBE, DISTINCT_SETS, ROLLUP};
use super::{closing, has_at, is_at, words};
use crate::parse::cursor::Cursor;

/// Removes the ALL of `GROUP BY ALL`, which is the default, and makes a first key of DISTINCT.
pub(super) fn quantifier(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    if words(tokens, at, &["GROUP", "BY", "ALL"]) {
        tokens.remove(at + 2);
    } else if words(tokens, at, &["GROUP", "BY", "DISTINCT"]) {
        tokens[at + 2].token = Token::make_word(DISTINCT_SETS, Some('"'));
        tokens.insert(at + 3, TokenWithSpan { token: Token::Comma, span: tokens[at + 2].span });
    }
}

/// Within GROUPING SETS, puts the sets of an inner one in its place, and marks ROLLUP and CUBE.
pub(super) fn nested_sets(tokens: &mut Vec<TokenWithSpan>, mut at: usize) {
    let opens = |tokens: &[TokenWithSpan], at| {
        words(tokens, at, &["GROUPING", "SETS"]) && has_at(tokens, at + 2, &Token::LParen)
    };
    if !opens(tokens, at) {
        return;
    }
    let open = at + 2;
    at += 3;
    while at < tokens.len() && !has_at(tokens, at, &Token::RParen) {
        meridian_datum::tick(64);
        if opens(tokens, at)
            && let Some(end) = closing(tokens, at + 2)
        {
            tokens.remove(end);
            tokens.drain(at..at + 3);
        } else if has_at(tokens, at, &Token::LParen) {
            let marker = [("ROLLUP", ROLLUP), ("CUBE", CUBE)]
                .into_iter()
                .find(|(word, _)| is_at(tokens, at - 1, word));
            if let Some((_, marker)) = marker
                && matches!(tokens[at - 2].token, Token::LParen | Token::Comma)
            {
                tokens[at - 1].token = Token::make_word(marker, Some('"'));
            }
            at = closing(tokens, at).unwrap_or(tokens.len()) + 1;
        } else {
            at += 1;
        }
    }
    enclose_items(tokens, open);
}

/// Puts each expression that only begins with a parenthesis, like `(a + 1) * 2`, in parentheses of its own. In the list
/// of ROLLUP, CUBE or GROUPING SETS that opens at `open`, sqlparser would take its start for a set of keys.
pub(super) fn enclose_items(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    if !has_at(tokens, open, &Token::LParen) {
        return;
    }
    let mut start = open + 1;
    while start < tokens.len() {
        let mut end = Cursor { tokens: &tokens[..], at: start, source: "" }.end_of_item();
        let is_query = ["SELECT", "WITH"].iter().any(|word| is_at(tokens, start + 1, word));
        if has_at(tokens, start, &Token::LParen) && (is_query || closing(tokens, start) != Some(end - 1)) {
            let span = tokens[start].span;
            tokens.insert(end, TokenWithSpan { token: Token::RParen, span });
            tokens.insert(start, TokenWithSpan { token: Token::LParen, span });
            end += 2;
        }
        if !has_at(tokens, end, &Token::Comma) {
            return;
        }
        start = end + 1;
    }
}
