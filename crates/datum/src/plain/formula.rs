//! Words joined by `&`, `|` and `!`: what `ltxtquery` and `query_int` have in common.

use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// How deep parentheses and negations may nest. Reading and evaluating recurse that deep.
const DEPTH_MAX: usize = 100;

/// A condition on which words are present.
pub(crate) enum Formula<W> {
    Word(W),
    Not(Box<Formula<W>>),
    And(Vec<Formula<W>>),
    Or(Vec<Formula<W>>),
}

fn syntax_error() -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "syntax error")
}

struct Reader<'t, W> {
    rest: &'t str,
    word: fn(&'t str) -> Option<W>,
}

impl<W> Reader<'_, W> {
    fn takes(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(symbol).inspect(|rest| self.rest = rest).is_some()
    }

    fn list(&mut self, symbol: char, depth: usize) -> Result<Formula<W>> {
        let mut parts = Vec::new();
        while parts.is_empty() || self.takes(symbol) {
            parts.push(if symbol == '|' { self.list('&', depth)? } else { self.operand(depth)? });
        }
        Ok(match parts.len() {
            1 => parts.swap_remove(0),
            _ if symbol == '|' => Formula::Or(parts),
            _ => Formula::And(parts),
        })
    }

    fn operand(&mut self, depth: usize) -> Result<Formula<W>> {
        meridian_budget::tick(8);
        if depth > DEPTH_MAX {
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "statement too complex"));
        }
        if self.takes('!') {
            return Ok(Formula::Not(Box::new(self.operand(depth + 1)?)));
        }
        if self.takes('(') {
            let inner = self.list('|', depth + 1)?;
            return if self.takes(')') { Ok(inner) } else { Err(syntax_error()) };
        }
        let end = self.rest.find(|c: char| c.is_whitespace() || "&|!()".contains(c));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        (self.word)(word).map(Formula::Word).ok_or_else(syntax_error)
    }
}

impl<W: std::fmt::Display> Formula<W> {
    pub(super) fn read<'t>(text: &'t str, word: fn(&'t str) -> Option<W>) -> Result<Self> {
        let mut reader = Reader { rest: text, word };
        let formula = reader.list('|', 0)?;
        if reader.rest.is_empty() { Ok(formula) } else { Err(syntax_error()) }
    }

    /// The stored form: the printed text, which may nest deeper than the input and so is checked again.
    pub(super) fn stored(&self) -> Result<Vec<u8>> {
        let text = self.text();
        Formula::read(&text, Some)?;
        Ok(text.into())
    }

    pub(super) fn holds(&self, has: &dyn Fn(&W) -> bool) -> bool {
        match self {
            Formula::Word(word) => has(word),
            Formula::Not(inner) => !inner.holds(has),
            Formula::And(parts) => parts.iter().all(|part| part.holds(has)),
            Formula::Or(parts) => parts.iter().any(|part| part.holds(has)),
        }
    }

    /// The text as PostgreSQL prints it.
    pub(super) fn text(&self) -> String {
        let inner = |part: &Self| match part {
            Formula::Or(_) => format!("( {} )", part.text()),
            _ => part.text(),
        };
        match self {
            Formula::Word(word) => word.to_string(),
            Formula::Not(part) if matches!(**part, Formula::Word(_)) => format!("!{}", part.text()),
            Formula::Not(part) => format!("!( {} )", part.text()),
            Formula::And(parts) => parts.iter().map(inner).collect::<Vec<_>>().join(" & "),
            Formula::Or(parts) => {
                let texts: Vec<String> = parts.iter().map(inner).collect();
                // Each `|` but the last has parentheses, unless the text could not be read again with them.
                if parts.len() > DEPTH_MAX / 4 {
                    return texts.join(" | ");
                }
                format!("{}{} | {}", "( ".repeat(parts.len() - 2), texts[0], texts[1..].join(" ) | "))
            }
        }
    }
}
