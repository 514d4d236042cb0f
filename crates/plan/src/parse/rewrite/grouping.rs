//! Rewrites of GROUP BY.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::{CUBE, DISTINCT_SETS, ROLLUP};
use super::{closing, has_at, is_at, words};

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
}
