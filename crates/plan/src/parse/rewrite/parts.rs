//! Targets of assignments that are parts of a column: `SET a[1] = 5`, `INSERT INTO t (j['k'], c.f[2])`.
//!
//! sqlparser reads only names there, so a marker replaces each target that has a subscript.

use meridian_datum::Result;
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::markers::COLUMN_PART;
use crate::parse::cursor::is_word;
use crate::parse::error;

/// Moves the targets to `taken`, as expressions.
pub(super) fn take(tokens: &mut Vec<TokenWithSpan>, source: &str, taken: &mut Vec<ast::Expr>) -> Result<()> {
    let writes = |t: &TokenWithSpan| ["UPDATE", "INSERT", "MERGE"].iter().any(|w| is_word(&t.token, w));
    if !tokens.iter().any(|t| t.token == Token::LBracket) || !tokens.iter().any(writes) {
        return Ok(());
    }
    let mut parts = Parts { tokens, source, taken };
    let mut at = 0;
    while at < parts.tokens.len() {
        // Neither word is reserved, so it may name a column or a function.
        if parts.is(at, "SET") && at > 0 && parts.token(at + 1) != Some(&Token::Eq) {
            parts.assignments(at + 1)?;
        } else if parts.is(at, "INSERT") && (parts.is(at + 1, "INTO") || at > 0 && parts.is(at - 1, "THEN")) {
            parts.columns(at + 1)?;
        }
        at += 1;
    }
    Ok(())
}

struct Parts<'t> {
    tokens: &'t mut Vec<TokenWithSpan>,
    source: &'t str,
    taken: &'t mut Vec<ast::Expr>,
}

impl Parts<'_> {
    fn is(&self, at: usize, word: &str) -> bool {
        self.tokens.get(at).is_some_and(|t| is_word(&t.token, word))
    }

    fn token(&self, at: usize) -> Option<&Token> {
        self.tokens.get(at).map(|t| &t.token)
    }

    fn ends_assignments(&self, at: usize) -> bool {
        (self.is(at, "WHERE") || self.is(at, "RETURNING")) && !super::is_label(&self.tokens[..], at)
    }

    /// `a[1] = 5, (b[2], c) = (6, 7)`
    fn assignments(&mut self, mut at: usize) -> Result<()> {
        loop {
            at = if self.token(at) == Some(&Token::LParen) { self.list(at)? } else { self.target(at)? };
            if self.token(at) != Some(&Token::Eq) {
                return Ok(());
            }
            let mut depth = 0usize;
            loop {
                at += 1;
                match self.token(at) {
                    None => return Ok(()),
                    Some(Token::LParen | Token::LBracket) => depth += 1,
                    Some(Token::RParen | Token::RBracket) if depth == 0 => return Ok(()),
                    Some(Token::RParen | Token::RBracket) => depth -= 1,
                    Some(Token::Comma) if depth == 0 => break,
                    Some(_) if depth == 0 && self.ends_assignments(at) => return Ok(()),
                    Some(_) => {}
                }
            }
            at += 1;
        }
    }

    /// The columns of `INSERT [INTO name [AS alias]] (...)`.
    fn columns(&mut self, mut at: usize) -> Result<()> {
        if self.is(at, "INTO") {
            at += 1;
            let name = at;
            while matches!(self.token(at), Some(Token::Word(_) | Token::Period)) {
                // `VALUES (a[1])` and `SELECT f(a[1])` have no targets in their parentheses.
                let is_source = ["SELECT", "VALUES", "WITH"].iter().any(|word| self.is(at, word));
                if is_source && at > name && self.token(at - 1) != Some(&Token::Period) {
                    return Ok(());
                }
                at += 1;
            }
        }
        let begins_query = ["SELECT", "WITH", "TABLE"].iter().any(|w| self.is(at + 1, w))
            || self.is(at + 1, "VALUES") && self.token(at + 2) == Some(&Token::LParen);
        if self.token(at) == Some(&Token::LParen) && !begins_query {
            self.list(at)?;
        }
        Ok(())
    }

    /// Targets in parentheses. Returns the index after them.
    fn list(&mut self, open: usize) -> Result<usize> {
        let mut at = open + 1;
        loop {
            at = self.target(at)?;
            match self.token(at) {
                Some(Token::Comma) => at += 1,
                Some(Token::RParen) => return Ok(at + 1),
                // The parentheses do not hold a list of targets.
                _ => return Ok(at),
            }
        }
    }

    /// One target. Returns the index after it.
    fn target(&mut self, from: usize) -> Result<usize> {
        if !matches!(self.token(from), Some(Token::Word(_))) {
            return Ok(from);
        }
        let (mut end, mut has_brackets) = (from + 1, false);
        loop {
            match self.token(end) {
                Some(Token::Period) if matches!(self.token(end + 1), Some(Token::Word(_))) => end += 2,
                Some(Token::LBracket) => {
                    has_brackets = true;
                    let mut depth = 0usize;
                    loop {
                        match self.token(end) {
                            Some(Token::LBracket) => depth += 1,
                            Some(Token::RBracket) => depth -= 1,
                            Some(_) => {}
                            None => return Err(error::end_of_input(self.source)),
                        }
                        end += 1;
                        if depth == 0 {
                            break;
                        }
                    }
                }
                _ => break,
            }
        }
        if !has_brackets {
            return Ok(end);
        }
        let mut parser = crate::parse::parser(self.tokens[from..end].to_vec());
        let part = parser.parse_expr().map_err(|e| error::syntax(e, self.source, &parser))?;
        let rest = parser.peek_token();
        if rest.token != Token::EOF {
            return Err(error::near(&rest, self.source));
        }
        let span = self.tokens[from].span;
        let name = Token::make_word(&format!("{COLUMN_PART}{}", self.taken.len()), Some('"'));
        super::count_pass(self.tokens);
        self.tokens.splice(from..end, [TokenWithSpan { token: name, span }]);
        self.taken.push(part);
        Ok(from + 1)
    }
}
