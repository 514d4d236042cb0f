//! Finds the query to which each `AS OF SYSTEM TIME` applies.
//!
//! A clause applies to the SELECT that it stands in, with that SELECT's WITH list and subqueries. If a read-only
//! statement reads nothing outside of such queries, and all name one time, the whole statement reads the past.

use std::ops::{ControlFlow, Range};

use meridian_datum::{Result, SqlError, is_aggregate, is_function};
use sqlparser::ast::{self, Statement};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{ExtraClauses, closing, enclosing, has_at, is_at, is_label, time, words};
use crate::bind::position_of;
use crate::parse::Syntax;
use crate::parse::as_of::{AsOfClause, PastQuery};
use crate::walk::{Step, walk};

/// The clauses of one statement, until its syntax tree is known.
#[derive(Default)]
pub(in crate::parse) struct TimeClauses {
    /// Each with the character positions that it covers. `None` stands for the whole statement.
    found: Vec<(AsOfClause, Option<Extent>)>,
    /// The names of WITH queries, with the positions at which they are visible.
    ctes: Vec<(String, Range<u32>)>,
    writes: bool,
}

struct Extent {
    /// The position of the word SELECT.
    select: u32,
    range: Range<u32>,
}

impl TimeClauses {
    /// Removes the clauses from a statement.
    pub(in crate::parse) fn take(tokens: &mut Vec<TokenWithSpan>) -> Result<TimeClauses> {
        // The clause belongs to the prepared statement, which is parsed by itself.
        if is_at(tokens, 0, "PREPARE") {
            return Ok(TimeClauses::default());
        }
        let (mut at, mut places) = (0, Vec::new());
        while at < tokens.len() {
            if words(tokens, at, &["AS", "OF", "SYSTEM", "TIME"]) {
                super::count_pass(tokens);
                places.push((time::take_as_of(tokens, at)?, at));
            } else {
                at += 1;
            }
        }
        if places.is_empty() {
            return Ok(TimeClauses::default());
        }
        // In these, TABLE begins no query.
        let has_queries = !is_any(tokens, 0, &["BACKUP", "RESTORE", "SHOW", "CHECK"]) && !defines(tokens);
        let extent = |at| {
            super::count_pass(tokens);
            if has_queries { extent_at(tokens, at) } else { None }
        };
        Ok(TimeClauses {
            found: places.into_iter().map(|(clause, at)| (clause, extent(at))).collect(),
            ctes: (0..tokens.len()).filter_map(|at| cte_at(tokens, at)).collect(),
            writes: (0..tokens.len()).any(|at| is_any(tokens, at, &["INSERT", "UPDATE", "DELETE", "MERGE"])),
        })
    }

    /// Stores the statement's own time, and the queries that read another one.
    pub(in crate::parse) fn settle(self, syntax: &Syntax, clauses: &mut ExtraClauses) -> Result<()> {
        let Some((first, _)) = self.found.first() else { return Ok(()) };
        if self.found.iter().all(|(clause, _)| clause.value == first.value) && self.cover(syntax) {
            clauses.as_of = Some(first.clone());
            return Ok(());
        }
        let select = |extent: &Option<Extent>| extent.as_ref().map(|extent| extent.select);
        for (at, (clause, extent)) in self.found.iter().enumerate() {
            if let Some((earlier, _)) = self.found[..at].iter().find(|(_, e)| select(e) == select(extent)) {
                if earlier.value == clause.value {
                    continue;
                }
                return Err(SqlError::unsupported("AS OF SYSTEM TIME with two times in one SELECT")
                    .with_hint("Read each time in a subquery of its own.")
                    .with_position(clause.position));
            }
            match extent {
                None => clauses.as_of = Some(clause.clone()),
                Some(extent) if self.around(extent).is_some_and(|outer| outer.value == clause.value) => {}
                Some(extent) => clauses.past_queries.push(PastQuery {
                    select: extent.select,
                    clause: clause.clone(),
                    moment: None,
                }),
            }
        }
        Ok(())
    }

    /// The clause of the innermost query around another one.
    fn around(&self, inner: &Extent) -> Option<&AsOfClause> {
        let encloses = |e: &Extent| {
            e.select != inner.select && e.range.start <= inner.range.start && inner.range.end <= e.range.end
        };
        let outer = self.found.iter().filter(|(_, extent)| extent.as_ref().is_none_or(encloses));
        outer.max_by_key(|(_, extent)| extent.as_ref().map(|e| e.range.start)).map(|(clause, _)| clause)
    }

    /// `true` for a query that names no table outside of the clauses' extents, and no function that might read one.
    fn cover(&self, syntax: &Syntax) -> bool {
        let (Syntax::Ast(Statement::Query(query)), false) = (syntax, self.writes) else { return false };
        let is_covered = |name: &ast::ObjectName| {
            let at = position_of(name);
            self.found.iter().any(|(_, extent)| extent.as_ref().is_none_or(|e| e.range.contains(&at)))
        };
        let is_cte = |name: &ast::ObjectName| {
            let (own, at) = (simple(name), position_of(name));
            self.ctes.iter().any(|(cte, range)| own.as_ref() == Some(cte) && range.contains(&at))
        };
        let is_built_in = |name: &ast::ObjectName| {
            simple(name).is_some_and(|name| is_function(&name) || is_aggregate(&name))
        };
        let outside = walk(&**query, &mut |step| match step {
            Step::Relation(name) if !is_covered(name) && !is_cte(name) => ControlFlow::Break(()),
            Step::Expr(ast::Expr::Function(call)) if crate::parse::constructs::is_built_in(call) => {
                ControlFlow::Continue(())
            }
            Step::Expr(ast::Expr::Function(call)) if !is_covered(&call.name) && !is_built_in(&call.name) => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        });
        outside.is_continue()
    }
}

/// A name without a schema.
fn simple(name: &ast::ObjectName) -> Option<String> {
    let [only] = name.0.as_slice() else { return None };
    only.as_ident().map(crate::bind::name_of)
}

fn is_any(tokens: &[TokenWithSpan], at: usize, words: &[&str]) -> bool {
    words.iter().any(|word| is_at(tokens, at, word))
}

fn position(tokens: &[TokenWithSpan], at: usize) -> u32 {
    tokens.get(at).map_or(u32::MAX, |token| token.span.start.column as u32)
}

/// `true` for a statement that stores its queries. CREATE TABLE AS runs its query at once.
fn defines(tokens: &[TokenWithSpan]) -> bool {
    let kind = (1..).find(|at| !is_any(tokens, *at, &["GLOBAL", "LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"]));
    is_at(tokens, 0, "ALTER")
        || is_at(tokens, 0, "CREATE") && !kind.is_some_and(|at| is_at(tokens, at, "TABLE"))
}

/// The tokens between the parentheses around `at`, or all of them.
fn group(tokens: &[TokenWithSpan], at: usize) -> Range<usize> {
    match enclosing(tokens, at) {
        Some(open) => open + 1..closing(tokens, open).unwrap_or(tokens.len()),
        None => 0..tokens.len(),
    }
}

/// The query around the token at `at`; `None` if that is the whole statement.
fn extent_at(tokens: &[TokenWithSpan], mut at: usize) -> Option<Extent> {
    loop {
        let group = group(tokens, at);
        let mut depth = 0;
        let is_own = |at: &usize| {
            depth += i32::from(has_at(tokens, *at, &Token::LParen));
            depth -= i32::from(has_at(tokens, *at, &Token::RParen));
            depth == 0
        };
        let own: Vec<usize> = group.clone().filter(is_own).collect();
        let is_word = |at: usize, words: &[&str]| is_any(tokens, at, words) && !is_label(tokens, at);
        let operators: Vec<usize> =
            own.iter().copied().filter(|at| is_word(*at, &["UNION", "INTERSECT", "EXCEPT"])).collect();
        let first = operators.iter().copied().rfind(|operator| *operator < at).unwrap_or(group.start);
        let last = operators.iter().copied().find(|operator| *operator >= at).unwrap_or(group.end);
        // The word after AS begins the query of CREATE TABLE AS, but is a label in a select list.
        let mut starts = own.iter().copied().filter(|own| (first..at).contains(own));
        let select = starts.clone().find(|at| is_at(tokens, *at, "SELECT"));
        let extent = |select, range: Range<usize>| Extent {
            select: position(tokens, select),
            range: position(tokens, range.start)..position(tokens, range.end),
        };
        match select.or_else(|| starts.rfind(|at| is_at(tokens, *at, "TABLE"))) {
            Some(select) if !operators.is_empty() => return Some(extent(select, select..last)),
            Some(select) => {
                let is_outermost = group.start == 0 || group.start == 2 && is_at(tokens, 0, "COPY");
                let is_source = own.iter().any(|at| is_word(*at, &["INTO", "CREATE"]));
                return (!is_outermost || is_source).then(|| extent(select, group));
            }
            None if group.start == 0 => return None,
            // No SELECT has this position, so planning refuses the clause.
            None if !operators.is_empty() => return Some(extent(first, group)),
            // The parentheses are those of a join.
            None => at = group.start - 1,
        }
    }
}

/// The WITH query whose name is at `at`, and the positions at which that name means it.
fn cte_at(tokens: &[TokenWithSpan], at: usize) -> Option<(String, Range<u32>)> {
    let Token::Word(word) = &tokens[at].token else { return None };
    let before = at.checked_sub(1)?;
    if !is_any(tokens, before, &["WITH", "RECURSIVE"]) && !has_at(tokens, before, &Token::Comma) {
        return None;
    }
    let after = if has_at(tokens, at + 1, &Token::LParen) { closing(tokens, at + 1)? + 1 } else { at + 1 };
    let open = (after + 1..).find(|at| !is_any(tokens, *at, &["NOT", "MATERIALIZED"]))?;
    if !is_at(tokens, after, "AS") || !has_at(tokens, open, &Token::LParen) {
        return None;
    }
    let group = group(tokens, at);
    let from = if is_at(tokens, group.start + 1, "RECURSIVE") { group.start } else { closing(tokens, open)? };
    let name = if word.quote_style.is_some() { word.value.clone() } else { word.value.to_ascii_lowercase() };
    Some((name, position(tokens, from)..position(tokens, group.end)))
}
