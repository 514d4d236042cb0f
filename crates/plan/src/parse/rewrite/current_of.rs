//! `WHERE CURRENT OF cursor`, which sqlparser does not read.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::CURRENT_OF;
use crate::parse::cursor::is_word;

/// `CURRENT OF cursor` becomes `marker = cursor`.
pub(super) fn replace(tokens: &mut [TokenWithSpan]) {
    for at in 0..tokens.len().saturating_sub(3) {
        let is_here =
            ["WHERE", "CURRENT", "OF"].iter().zip(at..).all(|(word, at)| is_word(&tokens[at].token, word));
        if is_here && matches!(tokens[at + 3].token, Token::Word(_)) && is_of_write(&tokens[..at]) {
            tokens[at + 1].token = Token::make_word(CURRENT_OF, Some('"'));
            tokens[at + 2].token = Token::Eq;
        }
    }
}

/// `true` if a WHERE after these tokens belongs to an UPDATE or a DELETE.
fn is_of_write(before: &[TokenWithSpan]) -> bool {
    super::count_pass(before);
    let mut depth = 0;
    for (at, t) in before.iter().enumerate().rev() {
        match &t.token {
            Token::RParen => depth += 1,
            Token::LParen if depth == 0 => return false,
            Token::LParen => depth -= 1,
            _ if super::is_label(before, at) => {}
            token if depth == 0 && (is_word(token, "UPDATE") || is_word(token, "DELETE")) => return true,
            token if depth == 0 && is_word(token, "SELECT") => return false,
            _ => {}
        }
    }
    false
}
