//! `t.*` as a value: `OLD.* IS DISTINCT FROM NEW.*`. In a list it stands for columns, and is left alone.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use super::markers::WHOLE_ROW;
use super::{count_pass, enclosing, has_at, is_at, words};
use crate::parse::cursor::is_word;

/// Replaces the star by a marker where `t.*` is an operand.
pub(super) fn mark(tokens: &mut [TokenWithSpan]) {
    for at in 2..tokens.len() {
        let is_star = tokens[at].token == Token::Mul
            && tokens[at - 1].token == Token::Period
            && matches!(tokens[at - 2].token, Token::Word(_));
        // `(value).*`, `$1.*` and `array[1].*`, which a select list takes apart.
        let is_of_value = tokens[at].token == Token::Mul
            && tokens[at - 1].token == Token::Period
            && matches!(tokens[at - 2].token, Token::RParen | Token::RBracket | Token::Placeholder(_));
        if is_star {
            count_pass(tokens);
        }
        if is_of_value
            || is_star
                && (compares(tokens, at + 1)
                    || is_compared(tokens, at - 2)
                    || stands_alone(tokens, at)
                    || is_argument(tokens, at)
                    || is_key(tokens, at))
        {
            let word =
                Word { value: WHOLE_ROW.to_owned(), quote_style: Some('"'), keyword: Keyword::NoKeyword };
            tokens[at].token = Token::Word(word);
        }
    }
}

/// Removes the parentheses around `t.*` or `(value).*` where that is a whole item of a list. As in PostgreSQL they
/// change nothing: a select list, a row and VALUES still take the star for columns.
pub(super) fn unwrap_items(tokens: &mut Vec<TokenWithSpan>) {
    // A removal moves the star to the next index that the loop visits, so all pairs around it go.
    for star in (2..tokens.len()).rev() {
        if !has_at(tokens, star, &Token::Mul) || !has_at(tokens, star - 1, &Token::Period) {
            continue;
        }
        count_pass(tokens);
        if has_at(tokens, star + 1, &Token::RParen)
            && let Some(open) = value_start(tokens, star).and_then(|start| start.checked_sub(1))
            && has_at(tokens, open, &Token::LParen)
            && begins_item(tokens, open)
            && ends_item(tokens, star + 2)
        {
            tokens.remove(star + 1);
            tokens.remove(open);
        }
    }
}

/// The index at which the `a.b.*` or `(value).*` with a star at `at` begins.
fn value_start(tokens: &[TokenWithSpan], mut at: usize) -> Option<usize> {
    while at >= 2 && has_at(tokens, at - 1, &Token::Period) {
        at -= 2;
        if has_at(tokens, at, &Token::RParen) {
            at = enclosing(tokens, at)?;
        }
    }
    Some(at)
}

/// `true` if an item of a list begins with the parenthesis at `open`. A row of VALUES is none.
fn begins_item(tokens: &[TokenWithSpan], open: usize) -> bool {
    let Some(before) = open.checked_sub(1) else { return false };
    let follows = |at: usize, expected: &[&str]| {
        at.checked_sub(expected.len()).is_some_and(|from| words(tokens, from, expected))
    };
    match tokens[before].token {
        Token::LParen => true,
        Token::Comma => !is_in_values(&tokens[..before]),
        Token::RParen => enclosing(tokens, before).is_some_and(|list| follows(list, &["DISTINCT", "ON"])),
        _ => {
            ["SELECT", "DISTINCT", "RETURNING"].iter().any(|word| is_at(tokens, before, word))
                || follows(open, &["SELECT", "ALL"])
        }
    }
}

/// `true` unless the token at `at` continues an expression.
fn ends_item(tokens: &[TokenWithSpan], at: usize) -> bool {
    const OPERATORS: [&str; 7] = ["BETWEEN", "IN", "IS", "ISNULL", "NOT", "NOTNULL", "OPERATOR"];
    match tokens.get(at).map(|t| &t.token) {
        None | Some(Token::Comma | Token::RParen) => true,
        Some(Token::Word(_)) => !OPERATORS.iter().any(|word| is_at(tokens, at, word)),
        Some(_) => false,
    }
}

/// `true` if the tokens end between the rows of VALUES.
fn is_in_values(tokens: &[TokenWithSpan]) -> bool {
    let mut depth = 0;
    let last = tokens.iter().map(|t| &t.token).rfind(|token| {
        depth += i32::from(matches!(token, Token::RParen | Token::RBracket))
            - i32::from(matches!(token, Token::LParen | Token::LBracket));
        depth < 0 || depth == 0 && ["SELECT", "RETURNING", "VALUES"].iter().any(|word| is_word(token, word))
    });
    last.is_some_and(|token| is_word(token, "VALUES"))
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
        || matches!(next, Token::CustomBinaryOperator(_))
        || ["THEN", "ELSE", "END"].iter().any(|word| is_word(next, word))
        || next == &Token::RBracket
        || is_word(next, "IS")
        || is_word(next, "IN")
}

/// `true` for `(t.*)` beside an operator or before a field name, unless the parentheses belong to a call or to ROW.
fn stands_alone(tokens: &[TokenWithSpan], star: usize) -> bool {
    let is = |at: usize, token: &Token| tokens.get(at).is_some_and(|t| t.token == *token);
    let is_function = |at: usize| match &tokens[at].token {
        Token::Word(word) => matches!(word.keyword, Keyword::NoKeyword | Keyword::ROW),
        _ => false,
    };
    let Some(open) = name_start(tokens, star).checked_sub(1) else { return false };
    is(open, &Token::LParen)
        && is(star + 1, &Token::RParen)
        && !open.checked_sub(1).is_some_and(is_function)
        && (compares(tokens, star + 2) || is(star + 2, &Token::Period) || is_compared(tokens, open))
}

/// `true` for a whole argument of a function. A function in FROM takes only expressions.
fn is_argument(tokens: &[TokenWithSpan], star: usize) -> bool {
    let is_beside = |at: usize, end: &Token| has_at(tokens, at, end) || has_at(tokens, at, &Token::Comma);
    let opens_call = |open: usize| {
        matches!(tokens[..open].last().map(|t| &t.token), Some(Token::Word(w)) if w.keyword == Keyword::NoKeyword)
            && !["SELECT", "WITH"].iter().any(|word| is_at(tokens, open + 1, word))
    };
    name_start(tokens, star).checked_sub(1).is_some_and(|before| is_beside(before, &Token::LParen))
        && is_beside(star + 1, &Token::RParen)
        && enclosing(tokens, star).is_some_and(opens_call)
}

/// `true` for an item of ORDER BY, GROUP BY or PARTITION BY.
fn is_key(tokens: &[TokenWithSpan], star: usize) -> bool {
    let mut depth = 0;
    for pair in tokens[..star].windows(2).rev() {
        let (before, token) = (&pair[0].token, &pair[1].token);
        depth += i32::from(*token == Token::RParen) - i32::from(*token == Token::LParen);
        if depth < 0 || depth == 0 && ["SELECT", "RETURNING"].iter().any(|word| is_word(token, word)) {
            return false;
        }
        if depth == 0
            && is_word(token, "BY")
            && ["ORDER", "GROUP", "PARTITION"].iter().any(|w| is_word(before, w))
        {
            return true;
        }
    }
    false
}

/// The index of the first part of the qualified name that has a part at `at`.
fn name_start(tokens: &[TokenWithSpan], mut at: usize) -> usize {
    while at >= 2 && tokens[at - 1].token == Token::Period {
        at -= 2;
    }
    at
}

/// `true` if an operator precedes the qualified name whose last part is at `at`.
fn is_compared(tokens: &[TokenWithSpan], at: usize) -> bool {
    let at = name_start(tokens, at);
    let before = |n: usize| at.checked_sub(n).map(|at| &tokens[at].token);
    before(1).is_some_and(|t| is_operator(t) || *t == Token::LBracket)
        || before(1).is_some_and(|t| is_word(t, "FROM"))
            && before(2).is_some_and(|t| is_word(t, "DISTINCT"))
            && before(3).is_some_and(|t| is_word(t, "IS") || is_word(t, "NOT"))
}
