//! Key words that PostgreSQL takes for names where sqlparser would take them for syntax.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{has_at, is_at, is_table_name};

/// Makes such words plain names.
pub(super) fn demote(tokens: &mut [TokenWithSpan]) {
    for at in 0..tokens.len() {
        if matches!(&tokens[at].token, Token::Word(word) if is_name(tokens, at, word.keyword))
            && let Token::Word(word) = &mut tokens[at].token
        {
            word.keyword = Keyword::NoKeyword;
        }
    }
}

fn is_name(tokens: &[TokenWithSpan], at: usize, keyword: Keyword) -> bool {
    use Keyword as K;
    let follows = |token: &Token| at > 0 && has_at(tokens, at - 1, token);
    let follows_word = |word: &str| at > 0 && is_at(tokens, at - 1, word);
    let precedes = |token: &Token| has_at(tokens, at + 1, token);
    let is_by_word = match keyword {
        K::NoKeyword => return false,
        K::CUBE | K::ROLLUP => !precedes(&Token::LParen),
        K::VALUES => follows(&Token::LParen) && !precedes(&Token::LParen),
        // Types of other databases.
        K::DOUBLE => !is_at(tokens, at + 1, "PRECISION"),
        K::ENUM | K::BINARY => true,
        K::SET => at == 0 || follows(&Token::DoubleColon),
        K::RECURSIVE => precedes(&Token::LParen) || is_at(tokens, at + 1, "AS"),
        K::LOCAL => follows_word("INTO"),
        K::REPLACE => follows_word("UPDATE"),
        // These begin the parts of a window.
        K::PARTITION | K::RANGE | K::ROWS | K::GROUPS => return precedes(&Token::Period),
        _ => false,
    };
    let is_base_window = || {
        let goes_on = ["ORDER", "ROWS", "RANGE", "GROUPS"].iter().any(|word| is_at(tokens, at + 1, word));
        at > 1
            && (is_at(tokens, at - 2, "OVER") || is_at(tokens, at - 2, "AS"))
            && (goes_on || precedes(&Token::RParen))
    };
    is_by_word
        || (precedes(&Token::Period) || follows(&Token::LParen) && is_base_window())
            && is_table_name(tokens, at)
}
