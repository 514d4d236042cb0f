//! Rewrites of table references. `at` is the index of the key word that starts the rewrite.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::{JOIN_ALIAS, ROWS_FROM};
use super::{has_at, is_at, name_end};
use crate::parse::cursor::Cursor;

/// `ROWS FROM (f(), g())` becomes a call of a marker function with the same arguments.
pub(super) fn rows_from(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let begins_item = at > 0
        && (["FROM", "JOIN", "LATERAL"].iter().any(|word| is_at(tokens, at - 1, word))
            || matches!(tokens[at - 1].token, Token::Comma | Token::LParen));
    // `SELECT a, rows FROM (SELECT ...)` selects a column named `rows`.
    let is_call = matches!(tokens.get(at + 3).map(|t| &t.token), Some(Token::Word(_)))
        && !["SELECT", "VALUES", "ONLY", "LATERAL"].iter().any(|word| is_at(tokens, at + 3, word))
        && (has_at(tokens, at + 4, &Token::LParen)
            || has_at(tokens, at + 6, &Token::LParen) && has_at(tokens, at + 4, &Token::Period));
    if begins_item && is_at(tokens, at + 1, "FROM") && has_at(tokens, at + 2, &Token::LParen) && is_call {
        tokens[at].token = Token::make_word(ROWS_FROM, Some('"'));
        tokens.remove(at + 1);
    }
}

/// `true` if the word JOIN at `at` needs ON or USING, unlike that of a cross join or a natural one.
fn needs_condition(tokens: &[TokenWithSpan], at: usize) -> bool {
    let is_kind =
        |i: &usize| ["INNER", "OUTER", "LEFT", "RIGHT", "FULL"].iter().any(|w| is_at(tokens, *i, w));
    let before = (0..at).rev().find(|i| !is_kind(i));
    !before.is_some_and(|i| {
        (is_at(tokens, i, "CROSS") || is_at(tokens, i, "NATURAL")) && !super::is_label(tokens, i)
    })
}

/// `JOIN b CROSS JOIN c ON x` becomes `JOIN (b CROSS JOIN c) ON x`, and likewise with NATURAL. sqlparser nests only
/// the other kinds of joins without parentheses.
pub(super) fn nest_join(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    if super::is_label(tokens, at) || !needs_condition(tokens, at) {
        return;
    }
    let next = |from: usize| {
        let c = Cursor { tokens: &tokens[..], at: from, source: "" };
        c.find_unnested(|c| {
            c.is(&Token::Comma)
                || ["JOIN", "ON", "USING", "WHERE", "SELECT"].iter().any(|word| c.is_word(word))
                    && !super::is_label(c.tokens, c.at)
        })
    };
    let mut end = next(at + 1);
    if is_at(tokens, at + 1, "FROM") || !is_at(tokens, end, "JOIN") || needs_condition(tokens, end) {
        return;
    }
    // The joins whose conditions are still to come.
    let mut open = 1;
    while open > 0 {
        meridian_datum::tick(64);
        end = next(end + 1);
        if is_at(tokens, end, "JOIN") {
            open += usize::from(needs_condition(tokens, end));
        } else if is_at(tokens, end, "ON") || is_at(tokens, end, "USING") {
            open -= 1;
        } else {
            return;
        }
    }
    let (first, last) = (tokens[at + 1].span, tokens[end].span);
    tokens.insert(end, TokenWithSpan { token: Token::RParen, span: last });
    tokens.insert(at + 1, TokenWithSpan { token: Token::LParen, span: first });
}

/// `USING (a, b) AS x` becomes `USING (a, b, marker)`, where the marker holds the alias.
pub(super) fn join_alias(tokens: &mut [TokenWithSpan], at: usize) {
    if !has_at(tokens, at + 1, &Token::LParen) {
        return;
    }
    let is_listed = |t: &&TokenWithSpan| matches!(t.token, Token::Word(_) | Token::Comma);
    let close = at + 2 + tokens[at + 2..].iter().take_while(is_listed).count();
    // `MERGE ... USING (SELECT a) AS x` and `DELETE ... USING (TABLE t) AS x` are not lists of names.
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

/// `f(...) AS (a int)` becomes `f(...) AS f (a int)`: sqlparser needs an alias before the columns.
pub(super) fn name_definitions(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let token = |i: usize| tokens.get(i).map(|t| &t.token);
    let is_name = |t: Option<&Token>| {
        use Keyword as K;
        let begins = [K::SELECT, K::WITH, K::VALUES, K::TABLE, K::INSERT, K::UPDATE, K::DELETE];
        matches!(t, Some(Token::Word(w)) if !begins.contains(&w.keyword))
    };
    let is_list = token(at + 1) == Some(&Token::LParen)
        && is_name(token(at + 2))
        && !super::words(tokens, at + 2, &["MERGE", "INTO"])
        && matches!(token(at + 3), Some(Token::Word(_)));
    if at == 0 || !is_list || token(at - 1) != Some(&Token::RParen) {
        return;
    }
    let open = super::enclosing(tokens, at - 1);
    let Some(Token::Word(function)) = open.and_then(|open| open.checked_sub(1)).and_then(token) else {
        return;
    };
    let name = Token::make_word(&crate::parse::cursor::folded(function), Some('"'));
    tokens.insert(at + 1, TokenWithSpan { token: name, span: tokens[at].span });
}

/// `ONLY t` and `ONLY (t)` become `t`. Returns the position of the name.
pub(super) fn take_only(tokens: &mut Vec<TokenWithSpan>, at: usize) -> Option<u32> {
    let before = at.checked_sub(1)?;
    let begins_table = matches!(tokens[before].token, Token::Comma | Token::LParen)
        || ["FROM", "JOIN", "UPDATE", "USING", "TABLE"].iter().any(|word| is_at(tokens, before, word))
        || before > 0 && super::words(tokens, before - 1, &["MERGE", "INTO"]);
    let has_parentheses = has_at(tokens, at + 1, &Token::LParen);
    let name = at + 1 + usize::from(has_parentheses);
    let end = name_end(tokens, name).filter(|_| begins_table)?;
    if has_parentheses {
        if !has_at(tokens, end, &Token::RParen) {
            return None;
        }
        tokens.remove(end);
    }
    tokens.drain(at..name);
    Some(tokens[at].span.start.column as u32)
}

/// The part of a statement that one level of parentheses has reached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// A list of tables, with its joins and their conditions.
    Tables,
    /// The arguments of a function in which FROM precedes a value, as in `extract(day FROM a * 2)`.
    Arguments,
    Other,
}

/// `FROM t *` becomes `FROM t`. The star asks for the table's partitions too, which is the default.
///
/// Anywhere else a star after a name multiplies, so this pass tracks where a table name can begin.
pub(super) fn drop_stars(tokens: &mut Vec<TokenWithSpan>) {
    use Keyword as K;
    if !(1..tokens.len()).any(|at| has_at(tokens, at, &Token::Mul) && super::is_table_name(tokens, at - 1)) {
        return;
    }
    let (mut part, mut outer) = (Part::Other, Vec::new());
    let (mut begins_table, mut stars) = (false, Vec::new());
    for at in 0..tokens.len() {
        if begins_table && super::is_table_name(tokens, at) {
            stars.extend(name_end(tokens, at).filter(|end| has_at(tokens, *end, &Token::Mul)));
        }
        let follows = |words: &[&str]| at > 0 && words.iter().any(|word| is_at(tokens, at - 1, word));
        (part, begins_table) = match &tokens[at].token {
            Token::LParen | Token::LBracket => {
                outer.push(part);
                if begins_table && part == Part::Tables {
                    (Part::Tables, true)
                } else if follows(&["EXTRACT", "OVERLAY", "SUBSTRING", "TRIM"]) {
                    (Part::Arguments, false)
                } else {
                    (Part::Other, false)
                }
            }
            Token::RParen | Token::RBracket => (outer.pop().unwrap_or(Part::Other), false),
            Token::Comma => (part, part == Part::Tables),
            Token::Word(word) if part != Part::Arguments && !super::is_label(tokens, at) => {
                match word.keyword {
                    K::FROM if !follows(&["DISTINCT"]) || super::is_label(tokens, at - 1) => {
                        (Part::Tables, true)
                    }
                    K::INTO if follows(&["MERGE"]) => (Part::Tables, true),
                    K::JOIN | K::USING => (part, part == Part::Tables),
                    K::UPDATE => (part, part == Part::Other),
                    K::SELECT
                    | K::VALUES
                    | K::SET
                    | K::WHERE
                    | K::GROUP
                    | K::ORDER
                    | K::LIMIT
                    | K::RETURNING => (Part::Other, false),
                    _ => (part, false),
                }
            }
            _ => (part, false),
        };
    }
    let mut indexes = 0..;
    tokens.retain(|_| indexes.next().is_some_and(|at| stars.binary_search(&at).is_err()));
}

/// Moves the COLLATE clause at `at` into its column's name, if it stands in a column definition list.
pub(super) fn take_collation(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    use super::{enclosing, has_at, is_at, name_end};
    let Some(open) = enclosing(tokens, at).filter(|open| *open >= 3) else { return };
    let Token::Word(alias) = &tokens[open - 1].token else { return };
    let has_as = is_at(tokens, open - 2, "AS");
    let call = open - 2 - usize::from(has_as);
    let is_alias =
        if has_as { alias.keyword != Keyword::MATERIALIZED } else { alias.keyword == Keyword::NoKeyword };
    if !is_alias || !has_at(tokens, call, &Token::RParen) {
        return;
    }
    // A call may follow `DISTINCT ON (a)` or `OPERATOR(+)`, and its arguments may begin with two words.
    let function = enclosing(tokens, call).and_then(|list| list.checked_sub(1));
    if function.is_some_and(|word| is_at(tokens, word, "ON") || is_at(tokens, word, "OPERATOR")) {
        return;
    }
    let begins_item =
        |i: &usize| *i == open || has_at(tokens, *i, &Token::Comma) && enclosing(tokens, *i) == Some(open);
    let column = (open..at).rev().find(begins_item).unwrap_or(open) + 1;
    // A name and a type stand before the clause.
    let has_type = column + 1 < at && matches!(tokens[column + 1].token, Token::Word(_));
    let (Token::Word(name), Some(end), true) = (&tokens[column].token, name_end(tokens, at + 1), has_type)
    else {
        return;
    };
    let mut marked = crate::parse::cursor::folded(name).to_string();
    for part in &tokens[at + 1..end] {
        if let Token::Word(part) = &part.token {
            marked.push_str(super::markers::COLLATED);
            marked.push_str(&crate::parse::cursor::folded(part));
        }
    }
    tokens[column].token = Token::make_word(&marked, Some('"'));
    tokens.drain(at..end);
}
