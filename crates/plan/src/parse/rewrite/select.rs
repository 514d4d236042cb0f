//! Rewrites of SELECT and its clauses. `at` is the index of the key word that starts the rewrite.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::{EMPTY_LIST, KEY_LOCK};
use super::{has_at, is_at, is_label, is_table_name, words};
use crate::parse::TableName;
use crate::parse::cursor::{Cursor, is_word};

/// `SELECT ... INTO [TEMP] [TABLE] t FROM ...` becomes `CREATE [TEMP] TABLE t AS SELECT ... FROM ...`. Returns true if so.
pub(in crate::parse) fn select_into(tokens: &mut Vec<TokenWithSpan>) -> bool {
    if !is_at(tokens, 0, "SELECT") && !is_at(tokens, 0, "WITH") {
        return false;
    }
    let c = Cursor::new(&tokens[..], "");
    let first = |word: &str| c.find_unnested(|c| c.is_word(word) && !is_label(c.tokens, c.at));
    let into = first("INTO");
    // An INTO without a SELECT before it belongs to a write after WITH.
    if !is_at(tokens, into, "INTO") || first("SELECT") > into {
        return false;
    }
    // None of these words is reserved, so the last one may be the table's name.
    let is_kind = |at: &usize| {
        ["LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"].iter().any(|w| is_at(tokens, *at, w))
            && (is_table_name(tokens, at + 1) || is_at(tokens, at + 1, "TABLE"))
    };
    let kinds = (into + 1..).take_while(is_kind).count();
    let name = into + 1 + kinds + usize::from(is_at(tokens, into + 1 + kinds, "TABLE"));
    let mut end = name + 1;
    while has_at(tokens, end, &Token::Period) {
        end += 2;
    }
    if end > tokens.len() {
        return false;
    }
    let span = tokens[0].span;
    let word = |word| [TokenWithSpan { token: Token::make_keyword(word), span }];
    let kind = &tokens[into + 1..into + 1 + kinds];
    *tokens = [
        &word("CREATE"),
        kind,
        &word("TABLE"),
        &tokens[name..end],
        &word("AS"),
        &tokens[..into],
        &tokens[end..],
    ]
    .concat();
    true
}

/// `TABLE t` becomes `SELECT * FROM t`, wherever a query can begin.
pub(super) fn expand_table(tokens: &mut Vec<TokenWithSpan>) {
    for at in (0..tokens.len().saturating_sub(1)).rev() {
        if is_word(&tokens[at].token, "TABLE") && begins_query(tokens, at) {
            super::count_pass(tokens);
            let span = tokens[at].span;
            let select = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            tokens.splice(at..=at, select.map(|token| TokenWithSpan { token, span }));
        }
    }
}

/// `true` if the word TABLE at `at` begins a query, unlike in `LOCK TABLE t` or as a column label.
fn begins_query(tokens: &[TokenWithSpan], at: usize) -> bool {
    if at == 0 || has_at(tokens, at - 1, &Token::LParen) {
        return true;
    }
    if is_label(tokens, at) || !is_table_name(tokens, at + 1) && !is_at(tokens, at + 1, "ONLY") {
        return false;
    }
    let start = || super::enclosing(tokens, at).map_or(0, |open| open + 1);
    ["UNION", "INTERSECT", "EXCEPT", "ALL", "DISTINCT"].iter().any(|word| is_at(tokens, at - 1, word))
        || ["INSERT", "WITH"].iter().any(|word| is_at(tokens, start(), word))
}

/// Puts a marker into an empty select list, which sqlparser accepts only before FROM.
pub(super) fn name_empty_list(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let is_empty = match tokens.get(at + 1).map(|t| &t.token) {
        None | Some(Token::RParen) => true,
        Some(Token::Word(w)) => matches!(
            w.keyword,
            Keyword::WHERE
                | Keyword::GROUP
                | Keyword::HAVING
                | Keyword::ORDER
                | Keyword::LIMIT
                | Keyword::OFFSET
                | Keyword::FETCH
                | Keyword::FOR
                | Keyword::UNION
                | Keyword::INTERSECT
                | Keyword::EXCEPT
                | Keyword::RETURNING
        ),
        Some(_) => false,
    };
    let is_of_policy = at > 0 && is_at(tokens, at - 1, "FOR");
    // Any word may be an argument of a trigger's function.
    let is_of_trigger = || {
        (0..at).any(|i| {
            words(tokens, i, &["EXECUTE", "FUNCTION"]) || words(tokens, i, &["EXECUTE", "PROCEDURE"])
        })
    };
    if is_empty && !is_label(tokens, at) && !is_of_policy && !is_of_trigger() {
        let span = tokens[at].span;
        tokens.insert(at + 1, TokenWithSpan { token: Token::make_word(EMPTY_LIST, Some('"')), span });
    }
}

/// `FOR NO KEY UPDATE` becomes `FOR UPDATE OF #`, and `FOR KEY SHARE OF t` becomes `FOR SHARE OF t.#`. `FOR READ ONLY`
/// locks nothing and is removed.
pub(super) fn shorten_lock(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let has_key =
        words(tokens, at, &["FOR", "NO", "KEY", "UPDATE"]) || words(tokens, at, &["FOR", "KEY", "SHARE"]);
    if words(tokens, at, &["FOR", "NO", "KEY", "UPDATE"]) {
        tokens.drain(at + 1..at + 3);
    } else if words(tokens, at, &["FOR", "KEY", "SHARE"]) {
        tokens.remove(at + 1);
    } else if words(tokens, at, &["FOR", "READ", "ONLY"])
        && tokens.get(at + 3).is_none_or(|t| t.token == Token::RParen)
    {
        tokens.drain(at..at + 3);
    }
    let clauses = repeat_lock(tokens, at);
    if !has_key {
        return;
    }
    let starts: Vec<usize> =
        (at..tokens.len()).filter(|at| is_at(tokens, *at, "FOR")).take(clauses).collect();
    for start in starts.into_iter().rev() {
        let span = tokens[start].span;
        let (end, before) = match is_at(tokens, start + 2, "OF") {
            true => (super::name_end(tokens, start + 3).unwrap_or(start + 3), Token::Period),
            false => (start + 2, Token::make_keyword("OF")),
        };
        let end = end.min(tokens.len());
        let marker = [before, Token::make_word(KEY_LOCK, Some('"'))];
        tokens.splice(end..end, marker.map(|token| TokenWithSpan { token, span }));
    }
}

/// `FOR UPDATE OF a, b NOWAIT` becomes `FOR UPDATE OF a NOWAIT FOR UPDATE OF b NOWAIT`. Returns the number of clauses.
fn repeat_lock(tokens: &mut Vec<TokenWithSpan>, at: usize) -> usize {
    if !words(tokens, at, &["FOR", "UPDATE", "OF"]) && !words(tokens, at, &["FOR", "SHARE", "OF"]) {
        return 1;
    }
    let mut end = at + 4;
    while has_at(tokens, end, &Token::Comma) && super::name_end(tokens, end + 1) == Some(end + 2) {
        end += 2;
    }
    if end == at + 4 {
        return 1;
    }
    let waits = if words(tokens, end, &["SKIP", "LOCKED"]) {
        2
    } else {
        usize::from(words(tokens, end, &["NOWAIT"]))
    };
    let between = [&tokens[end..end + waits], &tokens[at..at + 3]].concat();
    let names = tokens[at + 5..end].iter().step_by(2);
    let clauses: Vec<_> = names.flat_map(|name| between.iter().chain([name]).cloned()).collect();
    tokens.splice(at + 4..end, clauses);
    (end - at - 2) / 2
}

/// `FETCH FIRST (n) ROWS ONLY` becomes `LIMIT (n)`: sqlparser accepts no expression after FETCH.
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
    // sqlparser reads a count of one token, or none, by itself.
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

/// The query of a recursive view: `WITH RECURSIVE name (columns) AS (query) SELECT columns FROM name`.
pub(in crate::parse) fn recursive_view(
    name: &TableName,
    columns: &[TokenWithSpan],
    query: Vec<TokenWithSpan>,
) -> Vec<TokenWithSpan> {
    let span = query[0].span;
    let token = |token| TokenWithSpan { token, span };
    let word = |word: &str| token(Token::make_keyword(word));
    let own = token(Token::make_word(name.parts.last().map_or("", String::as_str), Some('"')));
    let mut out = vec![word("WITH"), word("RECURSIVE"), own.clone()];
    out.extend_from_slice(columns);
    out.extend([token(Token::make_word("AS", None)), token(Token::LParen)]);
    out.extend(query);
    out.extend([token(Token::RParen), word("SELECT")]);
    out.extend_from_slice(&columns[1..columns.len() - 1]);
    out.extend([word("FROM"), own]);
    debug_assert!(matches!(&out[0].token, Token::Word(w) if w.keyword == Keyword::WITH));
    out
}
