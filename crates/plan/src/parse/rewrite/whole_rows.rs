//! `t.*` as a value: `OLD.* IS DISTINCT FROM NEW.*`. In a list it stands for columns, and is left alone.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use crate::parse::cursor::is_word;

/// The name in the place of the star, which no column has.
pub(crate) const WHOLE_ROW: &str = "\0row *";

/// Marks the stars that operators stand beside.
pub(super) fn mark(tokens: &mut [TokenWithSpan]) {
    for at in 2..tokens.len() {
        let is_star = tokens[at].token == Token::Mul
            && tokens[at - 1].token == Token::Period
            && matches!(tokens[at - 2].token, Token::Word(_));
        // `(value).*` and `array[1].*`, which a select list takes apart.
        let is_of_value = tokens[at].token == Token::Mul
            && tokens[at - 1].token == Token::Period
            && matches!(tokens[at - 2].token, Token::RParen | Token::RBracket);
        if is_of_value
            || is_star
                && (compares(tokens, at + 1) || is_compared(tokens, at - 2) || stands_alone(tokens, at))
        {
            let word =
                Word { value: WHOLE_ROW.to_owned(), quote_style: Some('"'), keyword: Keyword::NoKeyword };
            tokens[at].token = Token::Word(word);
        }
    }
}

fn is_operator(token: &Token) -> bool {
    matches!(
        token,
        Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq | Token::DoubleColon
    )
}

/// Whether an operator follows.
fn compares(tokens: &[TokenWithSpan], at: usize) -> bool {
    let Some(next) = tokens.get(at).map(|t| &t.token) else { return false };
    is_operator(next)
        || ["THEN", "ELSE", "END"].iter().any(|word| is_word(next, word))
        || next == &Token::RBracket
        || is_word(next, "IS")
        || is_word(next, "IN")
}

/// Whether parentheses are around it alone, which are not those of a call or a list.
fn stands_alone(tokens: &[TokenWithSpan], star: usize) -> bool {
    let is = |at: usize, token: &Token| tokens.get(at).is_some_and(|t| t.token == *token);
    let is_name =
        |at: usize| matches!(&tokens[at].token, Token::Word(word) if word.keyword == Keyword::NoKeyword);
    star >= 4
        && is(star - 3, &Token::LParen)
        && is(star + 1, &Token::RParen)
        && !is_name(star - 4)
        && !is_word(&tokens[star - 4].token, "ROW")
        && tokens.get(star + 2).is_some_and(|t| is_operator(&t.token) || t.token == Token::Period)
}

/// Whether an operator comes before a name that begins at `at` or before.
fn is_compared(tokens: &[TokenWithSpan], mut at: usize) -> bool {
    while at >= 2 && tokens[at - 1].token == Token::Period {
        at -= 2;
    }
    let before = |n: usize| at.checked_sub(n).map(|at| &tokens[at].token);
    before(1).is_some_and(|t| is_operator(t) || *t == Token::LBracket)
        || before(1).is_some_and(|t| is_word(t, "FROM"))
            && before(2).is_some_and(|t| is_word(t, "DISTINCT"))
            && before(3).is_some_and(|t| is_word(t, "IS") || is_word(t, "NOT"))
}
