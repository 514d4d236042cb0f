//! Queries in parentheses where sqlparser expects something else.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::parse::cursor::is_word;

/// The line that marks a parenthesis as a subquery's. All other tokens stand in line 1, since positions count in characters.
const QUERY_LINE: u64 = 2;

/// Whether [`mark`] found that the parenthesis opens a subquery.
pub(in crate::parse) fn opens_query(token: &TokenWithSpan) -> bool {
    token.span.start.line == QUERY_LINE
}

/// Whether a token goes on with a query whose first part stands in parentheses.
fn continues_query(token: &Token) -> bool {
    use Keyword as K;
    let Token::Word(w) = token else { return false };
    matches!(
        w.keyword,
        K::UNION | K::INTERSECT | K::EXCEPT | K::ORDER | K::LIMIT | K::OFFSET | K::FETCH | K::FOR
    )
}

fn begins_query(token: &Token) -> bool {
    matches!(token, Token::Word(w) if matches!(w.keyword, Keyword::SELECT | Keyword::WITH | Keyword::VALUES))
}

/// Marks the first parenthesis of `((SELECT ...) UNION ...)`. sqlparser takes the inner one for an operand, where the
/// subquery is a value.
pub(super) fn mark(tokens: &mut [TokenWithSpan]) {
    let is_open = |t: &TokenWithSpan| t.token == Token::LParen;
    if !tokens.windows(2).any(|pair| pair.iter().all(is_open)) {
        return;
    }
    // Open parentheses, with the end of the query in parentheses that directly follows each.
    let mut open: Vec<(usize, Option<usize>)> = Vec::new();
    for at in 0..tokens.len() {
        match tokens[at].token {
            Token::LParen => open.push((at, None)),
            Token::RParen => {
                let Some((from, inner)) = open.pop() else { return };
                let goes_on = inner.is_some_and(|end| continues_query(&tokens[end + 1].token));
                if goes_on {
                    tokens[from].span.start.line = QUERY_LINE;
                }
                let is_query = goes_on
                    || begins_query(&tokens[from + 1].token)
                    || inner.is_some_and(|end| end + 1 == at);
                if let Some(outer) = open.last_mut().filter(|outer| is_query && outer.0 + 1 == from) {
                    outer.1 = Some(at);
                }
            }
            _ => {}
        }
    }
}

/// `EXPLAIN (SELECT ...) UNION ...`: sqlparser takes the parenthesis for one around options, so that an option is put before
/// it which says what holds anyway.
pub(super) fn explain(tokens: &mut Vec<TokenWithSpan>) {
    let is_explain = tokens.first().is_some_and(|t| is_word(&t.token, "EXPLAIN"));
    if !is_explain || tokens.get(1).is_none_or(|t| t.token != Token::LParen) {
        return;
    }
    let first = tokens[1..].iter().find(|t| t.token != Token::LParen);
    if first.is_some_and(|t| begins_query(&t.token)) {
        let span = tokens[1].span;
        let option =
            [Token::LParen, Token::make_keyword("COSTS"), Token::make_keyword("TRUE"), Token::RParen];
        tokens.splice(1..1, option.map(|token| TokenWithSpan { token, span }));
    }
}

/// `FETCH FIRST (n) ROWS ONLY` is `LIMIT (n)`: sqlparser takes mere numbers.
pub(super) fn fetch(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let is = |i: usize, word: &str| tokens.get(i).is_some_and(|t| is_word(&t.token, word));
    if at == 0 || !is(at + 1, "FIRST") && !is(at + 1, "NEXT") {
        return;
    }
    let mut depth = 0usize;
    let mut end = at + 2;
    while let Some(t) = tokens.get(end) {
        match t.token {
            Token::LParen => depth += 1,
            Token::RParen if depth == 0 => return,
            Token::RParen => depth -= 1,
            _ if depth == 0 && (is(end, "ROW") || is(end, "ROWS")) => break,
            _ => {}
        }
        end += 1;
    }
    // One token is a number or a parameter, none is 1.
    if end > at + 3 && is(end + 1, "ONLY") {
        tokens.drain(end..end + 2);
        tokens.remove(at + 1);
        tokens[at].token = Token::make_keyword("LIMIT");
    } else if end > at + 3 && is(end + 1, "WITH") {
        // `LIMIT (n) FETCH FIRST ROWS WITH TIES`
        let limit = TokenWithSpan { token: Token::make_keyword("LIMIT"), span: tokens[at].span };
        tokens[at..end].rotate_left(2);
        tokens.insert(at, limit);
    }
}
