//! SEARCH and CYCLE in WITH RECURSIVE. They add columns that order the rows and detect cycles.
//!
//! Both are shorthand for a longer query, which replaces them:
//! ```text
//! r (a) AS (one UNION ALL more) SEARCH DEPTH FIRST BY a SET place CYCLE a SET again USING path
//!
//! r (a, place, again, path) AS (
//!     SELECT one.*, ARRAY[ROW(a)], false, ARRAY[ROW(a)] FROM (one) one (a)
//!     UNION ALL
//!     SELECT a, place || ROW(a), CASE WHEN ROW(a) = ANY (path) THEN true ELSE false END, path || ROW(a)
//!     FROM (more, with the last three columns of r) more (a, place, again, path) WHERE again <> true)
//! ```

use meridian_catalog::quote_ident;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use super::markers::OWN_COLUMNS;
use crate::parse::cursor::{Cursor, is_word};
use crate::parse::lexer;

/// Aliases of the two branches of the UNION.
const ONE: &str = "\"*one*\"";
const MORE: &str = "\"*more*\"";

/// Expands all SEARCH and CYCLE clauses, inner ones first.
pub(super) fn expand(tokens: &mut Vec<TokenWithSpan>, source: &str) -> Result<()> {
    let mut at = 0;
    while at < tokens.len() {
        at += 1;
        if tokens[at - 1].token != Token::RParen || !begins(&tokens[at..]) {
            continue;
        }
        super::count_pass(tokens);
        let Some(query) = WithQuery::ending_before(tokens, at) else { continue };
        let mut cursor = Cursor::new(tokens, source);
        cursor.at = at;
        let clauses = Clauses::read(&mut cursor)?;
        let end = cursor.at;
        let written = clauses.write(&query, tokens[at].span)?;
        let start = query.name_at + 1;
        at = start + written.len();
        tokens.splice(start..end, written);
    }
    Ok(())
}

fn begins(tokens: &[TokenWithSpan]) -> bool {
    let is = |at: usize, word: &str| tokens.get(at).is_some_and(|t| is_word(&t.token, word));
    if is(0, "SEARCH") {
        return (is(1, "DEPTH") || is(1, "BREADTH")) && is(2, "FIRST");
    }
    // Without a column list and SET, `cycle` is the alias of a subquery.
    let is_name =
        |t: &&TokenWithSpan| matches!(t.token, Token::Word(_) | Token::Comma) && !is_word(&t.token, "SET");
    let names = || tokens.iter().skip(1).take_while(is_name).count();
    is(0, "CYCLE") && !is(1, "SET") && is(1 + names(), "SET")
}

/// The folded name, if the token is a word.
fn name(token: &Token) -> Option<String> {
    let Token::Word(word) = token else { return None };
    Some(if word.quote_style.is_some() { word.value.clone() } else { word.value.to_ascii_lowercase() })
}

/// The index of the parenthesis that the one at `close` closes.
fn opening(tokens: &[TokenWithSpan], close: usize) -> Option<usize> {
    let mut depth = 0;
    (0..=close).rev().find(|at| {
        match tokens[*at].token {
            Token::RParen => depth += 1,
            Token::LParen => depth -= 1,
            _ => {}
        }
        depth == 0
    })
}

/// The index of the first of these words outside parentheses.
fn outer_word(tokens: &[TokenWithSpan], words: &[&str]) -> Option<usize> {
    let mut depth = 0;
    tokens.iter().enumerate().position(|(at, t)| {
        match t.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        // The FROM of `IS [NOT] DISTINCT FROM` begins no clause.
        let compares = |first: &str| at >= 2 && super::words(tokens, at - 2, &[first, "DISTINCT"]);
        depth == 0
            && words.iter().any(|word| super::is_syntax(tokens, at, word))
            && !compares("IS")
            && !compares("NOT")
    })
}

fn syntax(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message.into())
}

/// `name (columns) AS (one UNION more)`
struct WithQuery {
    name_at: usize,
    name: String,
    columns: Vec<String>,
    /// `AS (`
    head: Vec<TokenWithSpan>,
    one: Vec<TokenWithSpan>,
    /// `UNION ALL`
    union: Vec<TokenWithSpan>,
    more: Vec<TokenWithSpan>,
}

impl WithQuery {
    /// The WITH query whose closing parenthesis precedes `end`, if there is one.
    fn ending_before(tokens: &[TokenWithSpan], end: usize) -> Option<WithQuery> {
        let open = opening(tokens, end - 1)?;
        let is = |at: Option<usize>, word: &str| at.is_some_and(|at| is_word(&tokens[at].token, word));
        let mut as_at = open.checked_sub(1)?;
        if is(Some(as_at), "MATERIALIZED") {
            as_at = as_at.checked_sub(if is(as_at.checked_sub(1), "NOT") { 2 } else { 1 })?;
        }
        if !is(Some(as_at), "AS") {
            return None;
        }
        let mut name_at = as_at.checked_sub(1)?;
        let mut columns = Vec::new();
        if tokens[name_at].token == Token::RParen {
            let list = opening(tokens, name_at)?;
            columns = tokens[list + 1..name_at].iter().filter_map(|t| name(&t.token)).collect();
            name_at = list.checked_sub(1)?;
        }
        let body = &tokens[open + 1..end - 1];
        let union = outer_word(body, &["UNION"]).unwrap_or(body.len());
        let behind =
            body.get(union + 1).is_some_and(|t| ["ALL", "DISTINCT"].iter().any(|w| is_word(&t.token, w)));
        let more = (union + 1 + usize::from(behind)).min(body.len());
        Some(WithQuery {
            name_at,
            name: name(&tokens[name_at].token)?,
            columns,
            head: tokens[as_at..=open].to_vec(),
            one: body[..union].to_vec(),
            union: body[union..more].to_vec(),
            more: body[more..].to_vec(),
        })
    }

    /// Writes the recursive SELECT, with these columns of the WITH query added to its select list.
    fn more_with(&self, columns: &[String], out: &mut Writer) -> Result<()> {
        let refused = |what: &str| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, what.to_owned());
        if !self.more.first().is_some_and(|t| is_word(&t.token, "SELECT")) {
            return Err(refused(
                "with a SEARCH or CYCLE clause, the right side of the UNION must be a SELECT",
            ));
        }
        let from = outer_word(&self.more, &["FROM"]).unwrap_or(self.more.len());
        let alias = self.alias(from).ok_or_else(|| {
            refused(&format!(
                "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{}\" must be at the top level of \
                 its right-hand SELECT",
                self.name
            ))
        })?;
        out.tokens(&self.more[..from]);
        for column in columns {
            out.text(&format!(", {}.{}", quote_ident(&alias), quote_ident(column)))?;
        }
        out.tokens(&self.more[from..]);
        Ok(())
    }

    /// The alias of the WITH query in the recursive SELECT, whose FROM is at index `from`.
    fn alias(&self, from: usize) -> Option<String> {
        const BEHIND: &[&str] = &[
            "CROSS",
            "FETCH",
            "FOR",
            "FULL",
            "GROUP",
            "HAVING",
            "INNER",
            "JOIN",
            "LEFT",
            "LIMIT",
            "NATURAL",
            "OFFSET",
            "ON",
            "ORDER",
            "RIGHT",
            "TABLESAMPLE",
            "USING",
            "WHERE",
            "WINDOW",
        ];
        let clause = &self.more[from..];
        let end = outer_word(clause, &["WHERE", "GROUP", "HAVING", "WINDOW"]).unwrap_or(clause.len());
        let mut depth = 0;
        for at in 1..end {
            match clause[at].token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            let before = &clause[at - 1].token;
            let is_table =
                *before == Token::Comma || ["FROM", "JOIN", "ONLY"].iter().any(|w| is_word(before, w));
            if depth > 0 || !is_table || name(&clause[at].token).as_ref() != Some(&self.name) {
                continue;
            }
            let next = clause.get(at + 1).map(|t| &t.token);
            return match next {
                Some(Token::Period) => None,
                Some(word) if is_word(word, "AS") => name(&clause.get(at + 2)?.token),
                Some(word) if !BEHIND.iter().any(|w| is_word(word, w)) => {
                    Some(name(word).unwrap_or_else(|| self.name.clone()))
                }
                _ => Some(self.name.clone()),
            };
        }
        None
    }
}

/// `SEARCH DEPTH FIRST BY by SET column`
struct Search {
    is_deep: bool,
    by: Vec<String>,
    column: String,
}

/// `CYCLE by SET mark TO value DEFAULT otherwise USING path`
struct Cycle {
    by: Vec<String>,
    mark: String,
    value: Vec<TokenWithSpan>,
    otherwise: Vec<TokenWithSpan>,
    path: String,
}

struct Clauses {
    search: Option<Search>,
    cycle: Option<Cycle>,
}

fn names(c: &mut Cursor<'_>) -> Result<Vec<String>> {
    let mut names = vec![c.ident()?];
    while c.token(&Token::Comma) {
        names.push(c.ident()?);
    }
    Ok(names)
}

/// The tokens of a constant, up to a word.
fn constant(c: &mut Cursor<'_>, end: &str) -> Result<Vec<TokenWithSpan>> {
    let start = c.at;
    while c.peek().is_some_and(|t| !is_word(t, end)) {
        c.at += 1;
    }
    if c.at == start || c.at_end() {
        return Err(c.error());
    }
    let constant = c.tokens[start..c.at].to_vec();
    c.at += 1;
    Ok(constant)
}

impl Clauses {
    fn read(c: &mut Cursor<'_>) -> Result<Clauses> {
        let mut search = None;
        if c.word("SEARCH") {
            let is_deep = c.word("DEPTH");
            if !is_deep {
                c.expect_word("BREADTH")?;
            }
            c.expect_word("FIRST")?;
            c.expect_word("BY")?;
            let by = names(c)?;
            c.expect_word("SET")?;
            search = Some(Search { is_deep, by, column: c.ident()? });
        }
        let mut cycle = None;
        if c.word("CYCLE") {
            let by = names(c)?;
            c.expect_word("SET")?;
            let mark = c.ident()?;
            let (value, otherwise) = if c.word("TO") {
                (constant(c, "DEFAULT")?, constant(c, "USING")?)
            } else {
                c.expect_word("USING")?;
                (lexer::tokens("true")?, lexer::tokens("false")?)
            };
            cycle = Some(Cycle { by, mark, value, otherwise, path: c.ident()? });
        }
        Ok(Clauses { search, cycle })
    }

    /// The names of the columns that the clauses add.
    fn columns(&self) -> Vec<String> {
        let cycle = self.cycle.iter().flat_map(|c| [c.mark.clone(), c.path.clone()]);
        self.search.iter().map(|s| s.column.clone()).chain(cycle).collect()
    }

    fn check(&self, columns: &[String]) -> Result<()> {
        let lists =
            self.search.iter().map(|s| ("search", &s.by)).chain(self.cycle.iter().map(|c| ("cycle", &c.by)));
        for (kind, by) in lists {
            for (i, column) in by.iter().enumerate() {
                if !columns.contains(column) && columns != [OWN_COLUMNS] {
                    return Err(syntax(format!("{kind} column \"{column}\" not in WITH query column list")));
                }
                if by[..i].contains(column) {
                    let message = format!("{kind} column \"{column}\" specified more than once");
                    return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
                }
            }
        }
        let search = self.search.iter().map(|s| ("search sequence", &s.column));
        let cycle = self.cycle.iter().flat_map(|c| [("cycle mark", &c.mark), ("cycle path", &c.path)]);
        let added: Vec<(&str, &String)> = search.chain(cycle).collect();
        for (i, (kind, column)) in added.iter().enumerate() {
            if columns.contains(column) {
                let message =
                    format!("{kind} column name \"{column}\" already used in WITH query column list");
                return Err(syntax(message));
            }
            if let Some((other, _)) = added[..i].iter().find(|(_, other)| other == column) {
                return Err(syntax(format!("{other} column name and {kind} column name are the same")));
            }
        }
        Ok(())
    }

    /// The tokens that replace everything after the query's name.
    fn write(&self, query: &WithQuery, span: Span) -> Result<Vec<TokenWithSpan>> {
        let at = |e: SqlError| e.or_position(span.start.column as u32);
        if query.union.is_empty() {
            return Err(at(syntax("WITH query is not recursive")));
        }
        let columns =
            if query.columns.is_empty() { vec![OWN_COLUMNS.to_owned()] } else { query.columns.clone() };
        self.check(&columns).map_err(at)?;
        let added = self.columns();
        let all: Vec<String> = columns.iter().chain(&added).map(|c| quote_ident(c)).collect();
        let row = |table: &str, by: &[String]| -> String {
            let by: Vec<String> = by.iter().map(|c| format!("{table}.{}", quote_ident(c))).collect();
            by.join(", ")
        };
        let mut out = Writer { span, out: Vec::new() };
        out.text(&format!("({})", all.join(", ")))?;
        out.tokens(&query.head);

        out.text(&format!("SELECT {ONE}.*"))?;
        if let Some(search) = &self.search {
            let row = row(ONE, &search.by);
            out.text(&if search.is_deep {
                format!(", ARRAY[ROW({row})]")
            } else {
                format!(", ROW(0::bigint, {row})")
            })?;
        }
        if let Some(cycle) = &self.cycle {
            out.text(",")?;
            out.tokens(&cycle.otherwise);
            out.text(&format!(", ARRAY[ROW({})]", row(ONE, &cycle.by)))?;
        }
        out.text("FROM (")?;
        out.tokens(&query.one);
        out.text(&format!(") AS {ONE} ({})", all[..columns.len()].join(", ")))?;
        out.tokens(&query.union);

        out.text(&format!("SELECT {}", row(MORE, &columns)))?;
        if let Some(search) = &self.search {
            let (place, row) = (format!("{MORE}.{}", quote_ident(&search.column)), row(MORE, &search.by));
            out.text(&if search.is_deep {
                format!(", {place} || ROW({row})")
            } else {
                // The first field of a row without a type has no other name.
                format!(", ROW((row_to_json({place}) ->> 'f1')::bigint + 1, {row})")
            })?;
        }
        if let Some(cycle) = &self.cycle {
            let (path, row) = (format!("{MORE}.{}", quote_ident(&cycle.path)), row(MORE, &cycle.by));
            out.text(&format!(", CASE WHEN ROW({row}) = ANY ({path}) THEN"))?;
            out.tokens(&cycle.value);
            out.text("ELSE")?;
            out.tokens(&cycle.otherwise);
            out.text(&format!("END, {path} || ROW({row})"))?;
        }
        out.text("FROM (")?;
        query.more_with(&added, &mut out).map_err(at)?;
        out.text(&format!(") AS {MORE} ({})", all.join(", ")))?;
        if let Some(cycle) = &self.cycle {
            out.text(&format!("WHERE {MORE}.{} <>", quote_ident(&cycle.mark)))?;
            out.tokens(&cycle.value);
        }
        out.text(")")?;
        Ok(out.out)
    }
}

/// Collects the replacement tokens.
struct Writer {
    span: Span,
    out: Vec<TokenWithSpan>,
}

impl Writer {
    fn text(&mut self, text: &str) -> Result<()> {
        let span = self.span;
        self.out.extend(lexer::tokens(text)?.into_iter().map(|t| TokenWithSpan { span, ..t }));
        Ok(())
    }

    fn tokens(&mut self, tokens: &[TokenWithSpan]) {
        self.out.extend_from_slice(tokens);
    }
}
