//! Rewrites within expressions and types. `at` is the index of the key word that starts the rewrite.

use meridian_datum::Result;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{has_at, is_syntax, words};
use crate::parse::cursor::is_word;
use crate::parse::error;

/// `integer ARRAY` and `integer ARRAY[4]` become `integer[]`.
pub(super) fn bracket_array(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let names_type = |t: &Token| {
        matches!(t, Token::Word(w) if w.quote_style.is_none()
            && meridian_datum::DataType::from_name(&w.value.to_ascii_lowercase()).is_some())
    };
    // `varchar(10) ARRAY`
    let before = match at.checked_sub(1).map(|i| &tokens[i].token) {
        Some(Token::RParen) => super::enclosing(tokens, at - 1),
        Some(_) => Some(at),
        None => None,
    };
    let is_type = before.and_then(|i| i.checked_sub(1)).is_some_and(|i| names_type(&tokens[i].token));
    let is_predicate = [&["IS", "JSON"][..], &["IS", "NOT", "JSON"]]
        .iter()
        .any(|before| at.checked_sub(before.len()).is_some_and(|from| super::words(tokens, from, before)));
    if !is_type || is_predicate {
        return;
    }
    let kind = |i: usize| tokens.get(i).map(|t| &t.token);
    let end = match (kind(at + 1), kind(at + 2), kind(at + 3)) {
        (Some(Token::LBracket), Some(Token::Number(..)), Some(Token::RBracket)) => at + 4,
        (Some(Token::LBracket | Token::LParen), ..) => return,
        _ => at + 1,
    };
    let span = tokens[at].span;
    tokens.splice(at..end, [Token::LBracket, Token::RBracket].map(|token| TokenWithSpan { token, span }));
}

/// `SUBSTRING(text SIMILAR pattern ESCAPE mark)` becomes the older `SUBSTRING(text FROM pattern FOR mark)`.
pub(super) fn read_similar_as_from(tokens: &mut [TokenWithSpan], at: usize) {
    let (mut depth, mut similar) = (0, false);
    for i in at + 1..tokens.len() {
        let follows_to = tokens.get(i + 1).is_some_and(|t| is_word(&t.token, "TO"));
        let is_similar = !similar && !follows_to && is_syntax(tokens, i, "SIMILAR");
        // ESCAPE is not reserved, so it may name the pattern or the mark.
        let is_escape = similar
            && is_syntax(tokens, i, "ESCAPE")
            && !is_syntax(tokens, i - 1, "FROM")
            && !is_syntax(tokens, i - 1, "FOR");
        let token = &mut tokens[i].token;
        match token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            t if depth == 1 && is_similar => {
                *t = Token::make_keyword("FROM");
                similar = true;
            }
            t if depth == 1 && is_escape => *t = Token::make_keyword("FOR"),
            _ => {}
        }
        if depth == 0 {
            return;
        }
    }
}

/// `SUBSTRING(text FOR length FROM start)` becomes `SUBSTRING(text FROM start FOR length)`.
pub(super) fn start_before_length(tokens: &mut [TokenWithSpan], at: usize) {
    let (mut depth, mut length, mut start) = (0usize, None, None);
    for end in at + 1..tokens.len() {
        match &tokens[end].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ if depth == 1 && is_syntax(tokens, end, "FOR") => length = Some(end),
            _ if depth == 1 && is_syntax(tokens, end, "FROM") && !is_syntax(tokens, end - 1, "DISTINCT") => {
                start = Some(end);
            }
            _ => {}
        }
        if depth == 0 {
            if let Some((length, start)) = length.zip(start).filter(|(length, start)| length < start) {
                tokens[length..end].rotate_left(start - length);
            }
            return;
        }
    }
}

/// Removes FROM in `trim([LEADING] FROM x)`: sqlparser accepts it only after the characters to trim. It also loses the
/// side in `trim(LEADING x, characters)`, which becomes `trim(LEADING characters FROM x)`.
pub(super) fn shorten_trim(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    if tokens.get(at + 1).is_none_or(|t| t.token != Token::LParen) {
        return;
    }
    let is_side = |t: &TokenWithSpan| ["LEADING", "TRAILING", "BOTH"].iter().any(|w| is_word(&t.token, w));
    let has_side = tokens.get(at + 2).is_some_and(is_side);
    let first = at + 2 + usize::from(has_side);
    if words(tokens, first, &["FROM"]) {
        tokens.remove(first);
    }
    if !has_side {
        return;
    }
    let (mut depth, mut comma) = (0, None);
    for end in first..tokens.len() {
        match (&tokens[end].token, comma) {
            (Token::LParen | Token::LBracket, _) => depth += 1,
            (Token::Comma, None) if depth == 0 => comma = Some(end),
            (Token::RParen, Some(comma)) if depth == 0 => {
                tokens[comma].token = Token::make_keyword("FROM");
                tokens[first..=comma].rotate_right(1);
                return tokens[first..end].rotate_left(comma + 1 - first);
            }
            (Token::RParen, None) if depth == 0 => return,
            (Token::RParen | Token::RBracket, _) => depth -= 1,
            _ => {}
        }
    }
}

/// `normalize(x, NFC)` becomes `normalize(x, 'NFC')`.
pub(super) fn quote_form(tokens: &mut [TokenWithSpan], at: usize) {
    // The arguments of a user's function are ordinary expressions.
    if at >= 2 && has_at(tokens, at - 1, &Token::Period) && !words(tokens, at - 2, &["pg_catalog"]) {
        return;
    }
    let mut depth = 0;
    for end in at + 1..tokens.len() {
        match tokens[end].token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        if depth > 0 {
            continue;
        }
        let [.., comma, form] = &mut tokens[at..end] else { return };
        if comma.token == Token::Comma
            && let Token::Word(word) = &form.token
            && ["NFC", "NFD", "NFKC", "NFKD"].iter().any(|known| word.value.eq_ignore_ascii_case(known))
        {
            form.token = Token::SingleQuotedString(word.value.clone());
        }
        return;
    }
}

/// Makes the key word in `pg_catalog.substring(a, 1)` a plain name: a qualified call has no special syntax.
pub(super) fn name_after_schema(tokens: &mut [TokenWithSpan], at: usize) {
    if tokens.get(at + 1).is_some_and(|next| next.token == Token::LParen)
        && let Token::Word(word) = &mut tokens[at].token
    {
        word.keyword = Keyword::NoKeyword;
        // These two are recognised by their spelling.
        if word.quote_style.is_none()
            && ["xmlparse", "xmltable"].iter().any(|w| word.value.eq_ignore_ascii_case(w))
        {
            word.value.make_ascii_lowercase();
            word.quote_style = Some('"');
        }
    }
}

/// `USING OPERATOR(pg_catalog.<)` of ORDER BY becomes `USING <`. In an expression the dialect reads `OPERATOR(...)`,
/// because it binds differently from its bare symbol.
pub(super) fn flatten_operator(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let kind = |k: usize| tokens.get(at + k).map(|t| &t.token);
    let is_of_order = at > 0 && words(tokens, at - 1, &["USING"]);
    if !is_of_order || kind(1) != Some(&Token::LParen) {
        return;
    }
    let operator = match (kind(2), kind(3)) {
        (Some(Token::Word(w)), Some(Token::Period)) if w.value.eq_ignore_ascii_case("pg_catalog") => at + 4,
        (Some(Token::Word(_)), _) => return,
        _ => at + 2,
    };
    if has_at(tokens, operator + 1, &Token::RParen) {
        let op = tokens[operator].clone();
        tokens.splice(at..operator + 2, [op]);
    }
}

/// Puts the string of `'1 day'::interval PRECEDING` in parentheses. sqlparser would read it as an interval, and
/// then reject the cast. `at` is the index of PRECEDING or FOLLOWING.
pub(super) fn frame_bound(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let begins = |t: &TokenWithSpan| {
        ["RANGE", "ROWS", "GROUPS", "BETWEEN", "AND"].iter().any(|w| is_word(&t.token, w))
    };
    let Some(first) = tokens[..at].iter().rposition(begins).map(|before| before + 1) else { return };
    if matches!(tokens[first].token, Token::SingleQuotedString(_))
        && (first + 1 == at || has_at(tokens, first + 1, &Token::DoubleColon))
    {
        let span = tokens[first].span;
        tokens.insert(first + 1, TokenWithSpan { token: Token::RParen, span });
        tokens.insert(first, TokenWithSpan { token: Token::LParen, span });
    }
}

/// `f(VARIADIC a => b)`: the word goes before the value, where it stands in an argument without a name.
///
/// # Errors
/// 42601 if another argument follows.
pub(in crate::parse) fn name_before_variadic(tokens: &mut [TokenWithSpan], source: &str) -> Result<()> {
    let mut depth = 0;
    // The depths of such arguments that have not ended yet.
    let mut open: Vec<i32> = Vec::new();
    for at in 0..tokens.len() {
        let is_within = open.last() == Some(&depth);
        match tokens[at].token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => {
                open.truncate(open.len() - usize::from(is_within));
                depth -= 1;
            }
            Token::Comma if is_within => return Err(error::near(&tokens[at], source)),
            // The commas of an aggregate's ORDER BY separate keys.
            Token::Word(_) if is_within && is_word(&tokens[at].token, "ORDER") => {
                open.pop();
            }
            Token::RArrow | Token::Assignment if at >= 2 && is_word(&tokens[at - 2].token, "VARIADIC") => {
                tokens[at - 2..=at].rotate_left(1);
                open.push(depth);
            }
            _ => {}
        }
    }
    Ok(())
}
