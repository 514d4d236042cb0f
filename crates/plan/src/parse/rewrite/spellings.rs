//! Forms of queries that sqlparser does not know, written as ones that it does.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::parse::cursor::is_word;

/// The function that `ROWS FROM (f(), g())` becomes a call of. No client can write the name.
pub(crate) const ROWS_FROM: &str = "\0rows from";

/// `USING (a) AS x` gets a last column, whose name is the alias behind this prefix.
pub(crate) const JOIN_ALIAS: &str = "\0as ";

fn is_at(tokens: &[TokenWithSpan], at: usize, word: &str) -> bool {
    tokens.get(at).is_some_and(|t| is_word(&t.token, word))
}

fn has_at(tokens: &[TokenWithSpan], at: usize, token: &Token) -> bool {
    tokens.get(at).is_some_and(|t| t.token == *token)
}

/// `SELECT ... INTO [TEMP] [TABLE] t FROM ...` is `CREATE [TEMP] TABLE t AS SELECT ... FROM ...`.
pub(super) fn select_into(tokens: &mut Vec<TokenWithSpan>) {
    if !is_at(tokens, 0, "SELECT") && !is_at(tokens, 0, "WITH") {
        return;
    }
    let mut depth = 0usize;
    let into = tokens.iter().position(|t| {
        match t.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && is_word(&t.token, "INTO")
    });
    // Behind WITH it may be that of a write, and behind AS or a dot it is a name.
    let is_other = |at: usize| {
        ["INSERT", "MERGE", "AS"].iter().any(|word| is_at(tokens, at, word))
            || has_at(tokens, at, &Token::Period)
    };
    let Some(into) = into.filter(|at| !is_other(at - 1)) else { return };
    let is_kind =
        |at: &usize| ["LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"].iter().any(|w| is_at(tokens, *at, w));
    let kinds = (into + 1..).take_while(is_kind).count();
    let name = into + 1 + kinds + usize::from(is_at(tokens, into + 1 + kinds, "TABLE"));
    let mut end = name + 1;
    while has_at(tokens, end, &Token::Period) {
        end += 2;
    }
    if end > tokens.len() {
        return;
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
}

/// `ROWS FROM (`, at the first word.
pub(super) fn rows_from(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let begins_item = at > 0
        && (["FROM", "JOIN", "LATERAL"].iter().any(|word| is_at(tokens, at - 1, word))
            || has_at(tokens, at - 1, &Token::Comma));
    // `SELECT a, rows FROM (SELECT ...)` has no call there.
    let is_call = matches!(tokens.get(at + 3).map(|t| &t.token), Some(Token::Word(w))
        if crate::parse::key_word(&w.value).is_none_or(|k| k.category == crate::parse::Category::Unreserved))
        && (has_at(tokens, at + 4, &Token::LParen)
            || has_at(tokens, at + 6, &Token::LParen) && has_at(tokens, at + 4, &Token::Period));
    if begins_item && is_at(tokens, at + 1, "FROM") && has_at(tokens, at + 2, &Token::LParen) && is_call {
        tokens[at].token = Token::make_word(ROWS_FROM, Some('"'));
        tokens.remove(at + 1);
    }
}

/// `USING (a, b) AS x`, at the first word.
pub(super) fn join_alias(tokens: &mut [TokenWithSpan], at: usize) {
    if !has_at(tokens, at + 1, &Token::LParen) {
        return;
    }
    let is_listed = |t: &&TokenWithSpan| matches!(t.token, Token::Word(_) | Token::Comma);
    let close = at + 2 + tokens[at + 2..].iter().take_while(is_listed).count();
    // `MERGE ... USING (SELECT a) AS x` and `DELETE ... USING (TABLE t) AS x` have no names between commas.
    let is_list = (at + 3..close).step_by(2).all(|comma| has_at(tokens, comma, &Token::Comma));
    let Some(Token::Word(alias)) = tokens.get(close + 2).map(|t| &t.token) else { return };
    if is_list && has_at(tokens, close, &Token::RParen) && is_at(tokens, close + 1, "AS") {
        let alias =
            if alias.quote_style.is_some() { alias.value.clone() } else { alias.value.to_ascii_lowercase() };
        tokens[close].token = Token::Comma;
        tokens[close + 1].token = Token::make_word(&format!("{JOIN_ALIAS}{alias}"), Some('"'));
        tokens[close + 2].token = Token::RParen;
    }
}

/// `'1 day'::interval PRECEDING` and `'inf' PRECEDING`, at the last word: sqlparser takes a bound that begins with a string
/// for an interval, and reads no cast behind it.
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

/// `WITHOUT OIDS` and `USING heap` behind the columns of a table, at the first word: all tables are so.
pub(super) fn usual_table(tokens: &mut Vec<TokenWithSpan>, at: usize) -> bool {
    let is_usual = is_at(tokens, at, "WITHOUT") && is_at(tokens, at + 1, "OIDS")
        || is_at(tokens, at, "USING") && is_at(tokens, at + 1, "heap");
    let is_table = is_at(tokens, 0, "CREATE") && (1..4).any(|at| is_at(tokens, at, "TABLE"));
    let is_found = is_usual && is_table && has_at(tokens, at - 1, &Token::RParen);
    if is_found {
        tokens.drain(at..at + 2);
    }
    is_found
}

/// `EXPLAIN (VERBOSE on)`: sqlparser takes no reserved word for the value of an option.
pub(super) fn explain_options(tokens: &mut [TokenWithSpan]) {
    if is_at(tokens, 0, "EXPLAIN") && has_at(tokens, 1, &Token::LParen) {
        let options =
            tokens.iter_mut().take_while(|t| t.token != Token::RParen && !is_word(&t.token, "SELECT"));
        options.filter(|t| is_word(&t.token, "ON")).for_each(|t| t.token = Token::make_keyword("TRUE"));
    }
}

/// `SUBSTRING(text FOR length FROM start)`, at the first word: sqlparser wants the start first.
pub(super) fn start_before_length(tokens: &mut [TokenWithSpan], at: usize) {
    let (mut depth, mut length, mut start) = (0usize, None, None);
    for end in at + 1..tokens.len() {
        match &tokens[end].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            word if depth == 1 && is_word(word, "FOR") => length = Some(end),
            word if depth == 1 && is_word(word, "FROM") => start = Some(end),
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

/// `FROM t *` and `UPDATE t *`, at the first word. The star asks for the tables below `t`, which a name does by itself.
pub(super) fn with_descendants(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    // Within parentheses, as in `extract(day FROM a * 2)`, and behind DISTINCT a star may multiply.
    let depth = |depth: i32, t: &TokenWithSpan| {
        depth + i32::from(t.token == Token::LParen) - i32::from(t.token == Token::RParen)
    };
    let is_name = matches!(tokens.get(at + 1).map(|t| &t.token), Some(Token::Word(_)));
    if is_name
        && has_at(tokens, at + 2, &Token::Mul)
        && !(at > 0 && is_at(tokens, at - 1, "DISTINCT"))
        && ["SELECT", "UPDATE", "DELETE", "INSERT"].iter().any(|word| is_at(tokens, 0, word))
        && tokens[..at].iter().fold(0, depth) == 0
        && !["SELECT", "RETURNING"].iter().any(|word| is_at(tokens, at + 1, word))
    {
        tokens.remove(at + 2);
    }
}
