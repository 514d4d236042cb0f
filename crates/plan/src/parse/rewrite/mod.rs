//! Token rewrites: syntax that sqlparser lacks becomes syntax that it has. No other module changes tokens.
//!
//! A rewrite gives an equivalent spelling, or leaves a marker name (`#` below, see [`markers`]), or moves a clause to
//! [`ExtraClauses`] (`+` below). The binder reads markers and clauses only through accessor functions.
//!
//! | module | written | after the rewrite |
//! |---|---|---|
//! | [`as_of`] | `FROM t AS OF SYSTEM TIME '-1s'` | `FROM t` + |
//! | [`time`] | `DROP TABLE t AT TIMESTAMP '...'` | `DROP TABLE t` + |
//! | [`show_regions`] | `SHOW REGIONS` | `SELECT ... FROM meridian.regions` |
//! | [`select`] | `SELECT a INTO u FROM t` | `CREATE TABLE u AS SELECT a FROM t` |
//! | | `TABLE t` | `SELECT * FROM t` |
//! | | `SELECT WHERE a` | `SELECT # WHERE a` |
//! | | `FOR NO KEY UPDATE`, `FOR KEY SHARE`, `FOR READ ONLY` | `FOR UPDATE OF #`, `FOR SHARE OF #`, nothing |
//! | | `FOR UPDATE OF a, b` | `FOR UPDATE OF a FOR UPDATE OF b` |
//! | | `FETCH FIRST (1 + 1) ROWS ONLY` | `LIMIT (1 + 1)` |
//! | | `RECURSIVE VIEW v (a) AS q` | `WITH RECURSIVE v (a) AS (q) SELECT a FROM v` |
//! | [`search_cycle`] | `SEARCH DEPTH FIRST BY a SET o`, `CYCLE a ...` | a query with more columns |
//! | [`nested`] | `((SELECT 1) UNION SELECT 2)` | the same, flagged as a subquery |
//! | [`from`] | `FROM ONLY t` | `FROM t` + |
//! | | `FROM t *` | `FROM t` |
//! | | `ROWS FROM (f(), g())` | `#(f(), g())` |
//! | | `JOIN b CROSS JOIN c ON x` | `JOIN (b CROSS JOIN c) ON x` |
//! | | `USING (a) AS j` | `USING (a, #j)` |
//! | | `f() AS (a int)` | `f() AS f (a int)` |
//! | | `f() AS t (a text COLLATE "C")` | `f() AS t (a#C text)` |
//! | [`grouping`] | `GROUP BY DISTINCT a`, `GROUP BY ALL a` | `GROUP BY #, a`, `GROUP BY a` |
//! | | `GROUPING SETS (GROUPING SETS (a), CUBE (b))` | `GROUPING SETS (a, #(b))` |
//! | | `ROLLUP ((a + 1) * 2)` | `ROLLUP (((a + 1) * 2))` |
//! | [`expressions`] | `int ARRAY` | `int[]` |
//! | | `substring(a SIMILAR b ESCAPE c)` | `substring(a FROM b FOR c)` |
//! | | `substring(a FOR 2 FROM 1)` | `substring(a FROM 1 FOR 2)` |
//! | | `trim(LEADING FROM a)` | `trim(LEADING a)` |
//! | | `f(VARIADIC a => b)` | `f(a => VARIADIC b)` |
//! | | `normalize(a, NFC)` | `normalize(a, 'NFC')` |
//! | | `pg_catalog.substring(a, 1)` | the same, without a key word |
//! | | `ORDER BY a USING OPERATOR(pg_catalog.<)` | `ORDER BY a USING <` |
//! | | `'1 day'::interval PRECEDING` | `('1 day')::interval PRECEDING` |
//! | [`exclusion`] | `OVER (ROWS 1 PRECEDING EXCLUDE TIES)` | `OVER (# ROWS 1 PRECEDING)` |
//! | [`whole_rows`] | `t.* IS NULL`, `f(t.*)` | `t.# IS NULL`, `f(t.#)` |
//! | | `SELECT (t.*)`, `ROW((t.*), 1)` | `SELECT t.*`, `ROW(t.*, 1)` |
//! | [`names`] | `GROUP BY cube`, `OVER (day)`, `text.label` | the same, without a key word |
//! | [`insert`] | `INSERT INTO t OVERRIDING USER VALUE ...` | `INSERT INTO t ...` + |
//! | | `INSERT INTO t (VALUES (1))` | `INSERT INTO t VALUES (1)` |
//! | | `INSERT INTO t (WITH q AS ...)` | `INSERT INTO t WITH q AS ...` |
//! | | `INSERT INTO t (VALUES (1)) UNION ...` | `INSERT INTO t (SELECT * FROM (VALUES (1)) v) UNION ...` |
//! | [`conflict`] | `ON CONFLICT (lower(a)) WHERE b` | `ON CONFLICT (#)` + |
//! | [`parts`] | `SET a[1] = 5` | `SET # = 5` + |
//! | [`current_of`] | `WHERE CURRENT OF c` | `WHERE # = c` |
//! | [`merge`] | `USING a JOIN b ON x ON y` | `USING (a JOIN b ON x) ON y` |
//! | | `THEN INSERT DEFAULT VALUES` | `THEN INSERT (#) VALUES (DEFAULT)` |
//! | | `THEN INSERT OVERRIDING USER VALUE ...` | `THEN INSERT ...` + |
//!
//! A rewrite infers its context from nearby tokens, which is fragile. For new syntax, prefer a hook in
//! [`super::dialect`]. A new rewrite needs a row above and a case in `sql-tests/sql/token_rewrites.slt`.

mod as_of;
mod clauses;
mod conflict;
mod current_of;
mod exclusion;
mod expressions;
mod from;
mod grouping;
mod insert;
pub(crate) mod markers;
mod merge;
mod names;
mod nested;
mod parts;
mod search_cycle;
mod select;
mod show_regions;
mod time;
mod whole_rows;

use meridian_datum::Result;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(super) use as_of::TimeClauses;
pub(crate) use clauses::ExtraClauses;
use conflict::ConflictElements;
pub(crate) use exclusion::{exclusion, without_name};
pub(super) use expressions::name_before_variadic;
pub(crate) use insert::Overriding;
pub(super) use nested::opens_query;
pub(super) use select::{recursive_view, select_into};

use super::cursor::is_word;
use super::{dialect, key_word};

/// Applies the rewrites that concern a whole statement, whichever grammar reads it.
pub(super) fn statement(tokens: &mut Vec<TokenWithSpan>, source: &str) -> Result<ExtraClauses> {
    Ok(ExtraClauses {
        shown_database: show_regions::expand(tokens, source)?,
        at_timestamp: time::take_at_timestamp(tokens),
        ..ExtraClauses::default()
    })
}

/// Applies the rewrites of queries, writes, expressions and types.
pub(super) fn for_sqlparser(
    tokens: &mut Vec<TokenWithSpan>,
    source: &str,
    clauses: &mut ExtraClauses,
) -> Result<()> {
    name_before_variadic(tokens, source)?;
    names::demote(tokens);
    select::expand_table(tokens);
    from::drop_stars(tokens);
    search_cycle::expand(tokens, source)?;
    merge::take(tokens, source, &mut clauses.overriding)?;
    current_of::replace(tokens);
    whole_rows::unwrap_items(tokens);
    whole_rows::mark(tokens);
    nested::mark(tokens);
    let mut at = 0;
    while at < tokens.len() {
        at_token(tokens, at, clauses);
        at += 1;
    }
    // These two parse the expressions that they remove, so those must be rewritten already.
    parts::take(tokens, source, &mut clauses.column_parts)?;
    conflict::take(tokens, source, &mut clauses.conflict_targets)
}

/// Applies the rewrites that the token at `at` starts.
fn at_token(tokens: &mut Vec<TokenWithSpan>, at: usize, clauses: &mut ExtraClauses) {
    let word = match &tokens[at].token {
        Token::Period => return expressions::name_after_schema(tokens, at + 1),
        Token::Word(word) if word.quote_style.is_none() => word,
        _ => return,
    };
    count_pass(tokens);
    match word.keyword {
        Keyword::ARRAY => expressions::bracket_array(tokens, at),
        Keyword::AS => from::name_definitions(tokens, at),
        Keyword::COLLATE => from::take_collation(tokens, at),
        Keyword::CUBE | Keyword::ROLLUP => grouping::enclose_items(tokens, at + 1),
        Keyword::EXCLUDE => exclusion::take(tokens, at),
        Keyword::FETCH => select::fetch(tokens, at),
        Keyword::FOR => select::shorten_lock(tokens, at),
        Keyword::GROUP => grouping::quantifier(tokens, at),
        Keyword::GROUPING => grouping::nested_sets(tokens, at),
        Keyword::INSERT => clauses.overriding.extend(insert::take(tokens, at)),
        Keyword::JOIN => from::nest_join(tokens, at),
        Keyword::ONLY => clauses.only.extend(from::take_only(tokens, at)),
        Keyword::OPERATOR => expressions::flatten_operator(tokens, at),
        Keyword::PRECEDING | Keyword::FOLLOWING => expressions::frame_bound(tokens, at),
        Keyword::ROWS => from::rows_from(tokens, at),
        Keyword::SELECT => select::name_empty_list(tokens, at),
        Keyword::SUBSTRING => {
            expressions::read_similar_as_from(tokens, at);
            expressions::start_before_length(tokens, at);
        }
        Keyword::TRIM => expressions::shorten_trim(tokens, at),
        Keyword::USING => from::join_alias(tokens, at),
        _ if word.value.eq_ignore_ascii_case("normalize") => expressions::quote_form(tokens, at),
        _ => {}
    }
}

/// Counts a search or a move that may cover all tokens. A long list can ask for one at each item, and a timeout or a
/// cancellation must end that.
fn count_pass(tokens: &[TokenWithSpan]) {
    meridian_datum::tick(tokens.len());
}

fn words(tokens: &[TokenWithSpan], at: usize, expected: &[&str]) -> bool {
    expected.iter().enumerate().all(|(k, e)| tokens.get(at + k).is_some_and(|t| is_word(&t.token, e)))
}

fn is_at(tokens: &[TokenWithSpan], at: usize, word: &str) -> bool {
    tokens.get(at).is_some_and(|t| is_word(&t.token, word))
}

fn has_at(tokens: &[TokenWithSpan], at: usize, token: &Token) -> bool {
    tokens.get(at).is_some_and(|t| t.token == *token)
}

/// `true` if the word at `at` follows AS or a dot, where even a reserved word is a name.
pub(super) fn is_label(tokens: &[TokenWithSpan], at: usize) -> bool {
    // AS may be a name itself, at most as in `t.as AS as`.
    let run = (0..at).rev().take(3).take_while(|before| is_at(tokens, *before, "AS")).count();
    let follows_dot = at > run && has_at(tokens, at - run - 1, &Token::Period);
    follows_dot != (run % 2 == 1)
}

/// `true` if this key word is at `at`, and is no name there.
fn is_syntax(tokens: &[TokenWithSpan], at: usize, word: &str) -> bool {
    is_at(tokens, at, word) && !is_label(tokens, at)
}

/// `true` if the token at `at` is a word that can name a table.
fn is_table_name(tokens: &[TokenWithSpan], at: usize) -> bool {
    let Some(Token::Word(word)) = tokens.get(at).map(|t| &t.token) else { return false };
    word.quote_style.is_some()
        || is_label(tokens, at)
        || key_word(&word.value).is_none_or(|k| dialect::names_columns(k.category))
}

/// The index after the name `a.b.c` that begins at `at`, if one does.
fn name_end(tokens: &[TokenWithSpan], mut at: usize) -> Option<usize> {
    while matches!(tokens.get(at)?.token, Token::Word(_)) {
        if !has_at(tokens, at + 1, &Token::Period) {
            return Some(at + 1);
        }
        at += 2;
    }
    None
}

/// The index of the innermost parenthesis that is open before `at`.
fn enclosing(tokens: &[TokenWithSpan], at: usize) -> Option<usize> {
    count_pass(tokens);
    let mut depth = 0;
    tokens[..at].iter().rposition(|t| {
        depth += i32::from(t.token == Token::RParen) - i32::from(t.token == Token::LParen);
        depth < 0
    })
}

/// The index of the parenthesis that closes the one at `open`.
fn closing(tokens: &[TokenWithSpan], open: usize) -> Option<usize> {
    count_pass(tokens);
    let mut depth = 0;
    (open..tokens.len()).find(|at| {
        depth +=
            i32::from(has_at(tokens, *at, &Token::LParen)) - i32::from(has_at(tokens, *at, &Token::RParen));
        depth == 0
    })
}
