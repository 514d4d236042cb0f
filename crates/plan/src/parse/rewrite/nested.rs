//! Subqueries that begin with a parenthesis, which sqlparser would read as expressions.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The line number that flags a subquery's parenthesis. The lexer puts all tokens on line 1, so the field is free.
const QUERY_LINE: u64 = 2;

/// Whether [`mark`] found that the parenthesis opens a subquery.
pub(in crate::parse) fn opens_query(token: &TokenWithSpan) -> bool {
    token.span.start.line == QUERY_LINE
}

/// `true` if the token can continue a query whose first part is in parentheses.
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

/// Flags the first parenthesis of `((SELECT ...) UNION ...)`, so that the dialect reads a query there.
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
