//! `MERGE`, where PostgreSQL's grammar differs from sqlparser's.
//!
//! sqlparser accepts the MERGE of several dialects. This module reports a syntax error for the clauses that
//! PostgreSQL lacks, and rewrites the clauses that sqlparser lacks.

use meridian_datum::Result;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::DEFAULTS;
use super::{Overriding, is_at};
use crate::parse::cursor::is_word;
use crate::parse::error;

/// Checks and rewrites each MERGE: the statement itself, and those in its WITH list or in COPY.
pub(super) fn take(
    tokens: &mut Vec<TokenWithSpan>,
    source: &str,
    overriding: &mut Vec<(u32, Overriding)>,
) -> Result<()> {
    if !["MERGE", "WITH", "COPY"].iter().any(|word| is_at(tokens, 0, word)) {
        return Ok(());
    }
    for at in (0..tokens.len()).rev() {
        if !is_statement(tokens, at) {
            continue;
        }
        super::count_pass(tokens);
        let end = find(tokens, at, &|t, at| t[at].token == Token::RParen).unwrap_or(tokens.len());
        let mut after = tokens.split_off(end);
        Merge { tokens: &mut *tokens, after: after.first(), source, overriding: &mut *overriding }
            .statement(at)?;
        tokens.append(&mut after);
    }
    Ok(())
}

/// `true` if a MERGE begins at `at`: first, in parentheses, or after a WITH list.
fn is_statement(tokens: &[TokenWithSpan], at: usize) -> bool {
    is_at(tokens, at, "MERGE")
        && match at.checked_sub(1) {
            // An expression of a definition may begin with a column named `merge`.
            None => is_at(tokens, 1, "INTO") || super::is_table_name(tokens, 1),
            Some(before) => {
                matches!(tokens[before].token, Token::LParen | Token::RParen) && is_at(tokens, at + 1, "INTO")
            }
        }
}

/// `true` at `WHEN [NOT] MATCHED`.
fn is_clause(tokens: &[TokenWithSpan], at: usize) -> bool {
    let word = |i: usize, w: &str| tokens.get(i).is_some_and(|t| is_word(&t.token, w));
    word(at, "WHEN") && (word(at + 1, "MATCHED") || word(at + 1, "NOT") && word(at + 2, "MATCHED"))
}

/// The first index from `from` on, outside parentheses and CASE, for which `holds` is true.
fn find(
    tokens: &[TokenWithSpan],
    from: usize,
    holds: &dyn Fn(&[TokenWithSpan], usize) -> bool,
) -> Option<usize> {
    let mut depth = 0usize;
    for at in from..tokens.len() {
        if matches!(tokens[at].token, Token::Word(_)) && super::is_label(tokens, at) {
            continue;
        }
        if depth == 0 && holds(tokens, at) {
            return Some(at);
        }
        match &tokens[at].token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
            t if is_word(t, "CASE") => depth += 1,
            t if is_word(t, "END") => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

struct Merge<'t> {
    /// They end with the MERGE.
    tokens: &'t mut Vec<TokenWithSpan>,
    /// The parenthesis behind a MERGE within another statement.
    after: Option<&'t TokenWithSpan>,
    source: &'t str,
    overriding: &'t mut Vec<(u32, Overriding)>,
}

impl Merge<'_> {
    fn statement(&mut self, merge: usize) -> Result<()> {
        self.expect(merge + 1, &["INTO"])?;
        let Some(using) = find(self.tokens, merge, &|t, at| is_word(&t[at].token, "USING")) else {
            return Ok(());
        };
        self.target(merge + 2, using)?;
        let Some(first) = find(self.tokens, using, &is_clause) else {
            // A WHEN clause is missing. If ON is missing too, sqlparser reports that earlier error.
            let has_on = find(self.tokens, using, &|t, at| is_word(&t[at].token, "ON")).is_some();
            return if has_on { self.syntax_error(self.tokens.len()) } else { Ok(()) };
        };
        let first = first + self.wrap_joins(using + 1, first);
        self.clauses(first)
    }

    fn is(&self, at: usize, word: &str) -> bool {
        self.tokens.get(at).is_some_and(|t| is_word(&t.token, word))
    }

    fn syntax_error<T>(&self, at: usize) -> Result<T> {
        Err(match self.tokens.get(at).or(self.after) {
            Some(token) => error::near(token, self.source),
            None => error::end_of_input(self.source),
        })
    }

    /// Fails unless one of the words is at `at`.
    fn expect(&self, at: usize, words: &[&str]) -> Result<()> {
        if words.iter().any(|w| self.is(at, w)) { Ok(()) } else { self.syntax_error(at) }
    }

    /// The target may have an alias, but no column aliases.
    fn target(&self, from: usize, using: usize) -> Result<()> {
        let is_open = |at: &usize| self.tokens[*at].token == Token::LParen && !self.is(at - 1, "ONLY");
        (from..using).find(is_open).map_or(Ok(()), |at| self.syntax_error(at))
    }

    /// Puts the join of `USING a JOIN b ON ... ON ...` in parentheses, because sqlparser reads only one table there.
    /// Returns the number of tokens added.
    fn wrap_joins(&mut self, from: usize, end: usize) -> usize {
        let Some(_) = find(&self.tokens[..end], from, &|t, at| is_word(&t[at].token, "JOIN")) else {
            return 0;
        };
        let mut on = None;
        while let Some(at) =
            find(&self.tokens[..end], on.map_or(from, |at| at + 1), &|t, at| is_word(&t[at].token, "ON"))
        {
            on = Some(at);
        }
        let Some(on) = on else { return 0 };
        let (first, last) = (self.tokens[from].span, self.tokens[on].span);
        self.tokens.insert(on, TokenWithSpan { token: Token::RParen, span: last });
        self.tokens.insert(from, TokenWithSpan { token: Token::LParen, span: first });
        2
    }

    fn clauses(&mut self, first: usize) -> Result<()> {
        let mut at = first;
        while at < self.tokens.len() && !self.is(at, "RETURNING") {
            if !is_clause(self.tokens, at) {
                return self.syntax_error(at);
            }
            let mut has_target = !self.is(at + 1, "NOT");
            at += if has_target { 2 } else { 3 };
            if !has_target && self.is(at, "BY") {
                self.expect(at + 1, &["SOURCE", "TARGET"])?;
                has_target = self.is(at + 1, "SOURCE");
                at += 2;
            }
            self.expect(at, &["AND", "THEN"])?;
            let then = find(self.tokens, at, &|t, at| is_word(&t[at].token, "THEN"));
            let Some(then) = then else { return self.syntax_error(self.tokens.len()) };
            let action = then + 1;
            self.expect(action, if has_target { &["UPDATE", "DELETE", "DO"] } else { &["INSERT", "DO"] })?;
            at = if self.is(action, "INSERT") {
                self.insert(action)?
            } else if self.is(action, "UPDATE") {
                // Other dialects allow WHERE and DELETE here. The next round rejects them.
                let ends = |t: &[TokenWithSpan], at: usize| {
                    ["WHEN", "WHERE", "RETURNING"].iter().any(|w| is_word(&t[at].token, w))
                        || super::words(t, at, &["DELETE", "WHERE"])
                };
                find(self.tokens, action + 1, &ends).unwrap_or(self.tokens.len())
            } else if self.is(action, "DO") {
                self.expect(action + 1, &["NOTHING"])?;
                action + 2
            } else {
                action + 1
            };
        }
        Ok(())
    }

    /// Rewrites the INSERT action that begins at `insert`. Returns the index after it.
    fn insert(&mut self, insert: usize) -> Result<usize> {
        let mut at = insert + 1;
        if self.is(at, "DEFAULT") {
            self.expect(at + 1, &["VALUES"])?;
            let span = self.tokens[at].span;
            let name = Token::make_word(DEFAULTS, Some('"'));
            let stand_in = [
                Token::LParen,
                name,
                Token::RParen,
                Token::make_keyword("VALUES"),
                Token::LParen,
                Token::make_keyword("DEFAULT"),
                Token::RParen,
            ];
            self.tokens.splice(at..at + 2, stand_in.map(|token| TokenWithSpan { token, span }));
            return Ok(at + 7);
        }
        if self.tokens.get(at).is_some_and(|t| t.token == Token::LParen) {
            at = self.close(at)?;
        }
        if self.is(at, "OVERRIDING") {
            self.expect(at + 1, &["SYSTEM", "USER"])?;
            self.expect(at + 2, &["VALUE"])?;
            let kind = if self.is(at + 1, "USER") { Overriding::User } else { Overriding::System };
            self.overriding.push((self.tokens[insert].span.start.column as u32, kind));
            self.tokens.drain(at..at + 3);
        }
        self.expect(at, &["VALUES"])?;
        if self.tokens.get(at + 1).is_none_or(|t| t.token != Token::LParen) {
            return self.syntax_error(at + 1);
        }
        self.close(at + 1)
    }

    /// The index after the parenthesis that closes the one at `at`.
    fn close(&self, at: usize) -> Result<usize> {
        let close = find(self.tokens, at + 1, &|t, at| t[at].token == Token::RParen);
        close.map_or_else(|| self.syntax_error(self.tokens.len()), |close| Ok(close + 1))
    }
}
