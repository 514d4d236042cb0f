//! PL/pgSQL: blocks, declarations and exception clauses. Expressions and queries stay texts, and are only found to end where
//! PostgreSQL ends them: at the first key word or semicolon outside of parentheses.

mod control;
mod steps;

pub use steps::matches as condition_matches;

use std::cell::RefCell;

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::{Cursor, is_word};
use super::spanner::hints::{self, SpannerHint};
use super::{lexer, slice};
use crate::routine::Conflict;
use crate::routine::syntax::{
    Block, Condition, Declaration, Declared, Handler, Kept, Sql, Step, Subscript, Target, TypeName,
};

/// How deep blocks and loops may lie in each other.
const DEPTH_MAX: usize = 200;

/// Reads a body.
pub fn body(source: &str) -> Result<Block> {
    let tokens = lexer::tokens(source).map_err(SqlError::without_position)?;
    let stray_hints = RefCell::new(hints::read(source, &tokens));
    let mut p = Parser { c: Cursor::new(&tokens, source), depth: 0, cases: 0, stray_hints };
    let (conflict, prints_parameters) = p.options()?;
    let block = p.block()?;
    let _ = p.c.token(&Token::SemiColon);
    p.end()?;
    if let Some(hint) = p.stray_hints.get_mut().first() {
        return Err(hint.refusal_in_body());
    }
    Ok(Block { conflict, prints_parameters, ..block })
}

struct Parser<'a> {
    c: Cursor<'a>,
    depth: usize,
    /// How many CASE statements there were, for the names of their variables.
    cases: usize,
    /// The hints that lie in no text of a statement or expression so far. The planner would never see them.
    stray_hints: RefCell<Vec<SpannerHint>>,
}

impl<'a> Parser<'a> {
    /// A parser for some of the tokens.
    fn part<'t>(&'t self, tokens: &'t [TokenWithSpan]) -> Parser<'t> {
        let c = Cursor::new(tokens, self.c.source);
        Parser { c, depth: self.depth, cases: 0, stray_hints: RefCell::default() }
    }

    /// Positions of a body mean nothing in the statement around it.
    fn error(&self) -> SqlError {
        self.c.error().without_position()
    }

    /// The options that precede the outermost block: `#variable_conflict` and `#print_strict_params`.
    fn options(&mut self) -> Result<(Option<Conflict>, Option<bool>)> {
        let (mut conflict, mut prints) = (None, None);
        while self.c.token(&Token::Sharp) {
            if self.c.word("VARIABLE_CONFLICT") {
                let error = self.error();
                conflict = Some(Conflict::named(&self.ident()?).ok_or(error)?);
            } else if self.c.word("PRINT_STRICT_PARAMS") {
                prints = Some(match self.ident()?.as_str() {
                    "on" => true,
                    "off" => false,
                    other => return Err(syntax(format!("unrecognized print_strict_params option {other}"))),
                });
            } else if !self.c.words(&["OPTION", "DUMP"]) {
                // `#option dump` writes to PostgreSQL's own terminal, so no client can observe it.
                return Err(self.error());
            }
        }
        Ok((conflict, prints))
    }

    fn end(&self) -> Result<()> {
        if self.c.at_end() { Ok(()) } else { Err(self.error()) }
    }

    fn expect(&mut self, token: &Token) -> Result<()> {
        if self.c.token(token) { Ok(()) } else { Err(self.error()) }
    }

    fn expect_word(&mut self, word: &str) -> Result<()> {
        if self.c.word(word) { Ok(()) } else { Err(self.error()) }
    }

    fn ident(&mut self) -> Result<String> {
        self.c.ident().map_err(SqlError::without_position)
    }

    fn dotted(&mut self) -> Result<Vec<String>> {
        self.c.dotted().map_err(SqlError::without_position)
    }

    /// The line of the current token, from 1.
    fn line(&self) -> u32 {
        let position =
            self.c.tokens.get(self.c.at).or(self.c.tokens.last()).map_or(1, |t| t.span.start.column);
        slice(self.c.source, 1, position).matches('\n').count() as u32 + 1
    }

    fn peek_word(&self, word: &str) -> bool {
        self.c.peek().is_some_and(|t| is_word(t, word))
    }

    /// The text up to the first token outside of parentheses that `ends` it, which is left.
    fn text_until(&mut self, ends: impl Fn(&Token) -> bool) -> Result<(&'a [TokenWithSpan], Sql)> {
        let (from, line) = (self.c.at, self.line());
        let mut depth = 0usize;
        while let Some(token) = self.c.peek() {
            match token {
                t if depth == 0 && ends(t) => break,
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket if depth == 0 => return Err(self.error()),
                Token::RParen | Token::RBracket => depth -= 1,
                Token::SemiColon if depth > 0 => {
                    return Err(syntax("mismatched parentheses"));
                }
                Token::SemiColon => return Err(self.error()),
                _ => {}
            }
            self.c.at += 1;
        }
        if self.c.at_end() {
            return Err(self.error());
        }
        if self.c.at == from {
            let message = self.error().to_string();
            return Err(syntax(message.replacen("syntax error", "missing expression", 1)));
        }
        let tokens = &self.c.tokens[from..self.c.at];
        Ok((tokens, self.sql(tokens, line)))
    }

    /// Some tokens as they are written.
    fn sql(&self, tokens: &[TokenWithSpan], line: u32) -> Sql {
        let (Some(first), Some(last)) = (tokens.first(), tokens.last()) else {
            return Sql { text: "".into(), line, kept: Kept::default() };
        };
        let within = first.span.start.column..last.span.end.column;
        self.stray_hints.borrow_mut().retain(|hint| !within.contains(&hint.position.into()));
        let text = slice(self.c.source, within.start, within.end);
        Sql { text: text.trim().into(), line, kept: Kept::default() }
    }

    /// An expression up to a word, which is read, too.
    fn expression_before(&mut self, word: &str) -> Result<Sql> {
        let (_, sql) = self.text_until(|t| is_word(t, word) || *t == Token::SemiColon)?;
        self.expect_word(word)?;
        Ok(sql)
    }

    /// An expression up to a semicolon, which is read, too.
    fn expression(&mut self) -> Result<Sql> {
        let (_, sql) = self.text_until(|t| *t == Token::SemiColon)?;
        self.c.at += 1;
        Ok(sql)
    }

    /// Expressions with commas between them, up to what `ends` the list, which is left.
    fn expressions(&mut self, ends: impl Fn(&Token) -> bool) -> Result<Vec<Sql>> {
        let mut all = Vec::new();
        loop {
            all.push(self.text_until(|t| *t == Token::Comma || ends(t))?.1);
            if !self.c.token(&Token::Comma) {
                return Ok(all);
            }
        }
    }

    fn label(&mut self) -> Result<Option<String>> {
        if !self.c.token(&Token::ShiftLeft) {
            return Ok(None);
        }
        let label = self.ident()?;
        self.expect(&Token::ShiftRight)?;
        Ok(Some(label))
    }

    fn deeper<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let message = format!("PL/pgSQL statements lie more than {DEPTH_MAX} deep in each other");
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        let read = read(self);
        self.depth -= 1;
        read
    }

    /// `[<<label>>] [DECLARE ...] BEGIN ... [EXCEPTION ...] END [label]`
    fn block(&mut self) -> Result<Block> {
        let label = self.label()?;
        self.block_with(label)
    }

    fn block_with(&mut self, label: Option<String>) -> Result<Block> {
        let mut declarations = Vec::new();
        if self.c.word("DECLARE") {
            while !self.peek_word("BEGIN") {
                if self.c.word("DECLARE") {
                    continue;
                }
                declarations.push(self.declaration()?);
            }
        }
        self.expect_word("BEGIN")?;
        let steps = self.steps(&["EXCEPTION", "END"])?;
        let mut handlers = Vec::new();
        if self.c.word("EXCEPTION") {
            while self.c.word("WHEN") {
                let mut conditions = vec![self.condition()?];
                while self.c.word("OR") {
                    conditions.push(self.condition()?);
                }
                self.expect_word("THEN")?;
                handlers.push(Handler { conditions, steps: self.steps(&["WHEN", "END"])? });
            }
            if handlers.is_empty() {
                return Err(self.error());
            }
        }
        self.expect_word("END")?;
        self.end_label(label.as_deref())?;
        Ok(Block { label, declarations, steps, handlers, conflict: None, prints_parameters: None })
    }

    /// The label behind END must be that of the beginning.
    fn end_label(&mut self, label: Option<&str>) -> Result<()> {
        if !matches!(self.c.peek(), Some(Token::Word(_))) {
            return Ok(());
        }
        let end = self.ident()?;
        match label {
            Some(label) if label == end => Ok(()),
            Some(label) => Err(syntax(format!("end label \"{end}\" differs from block's label \"{label}\""))),
            None => Err(syntax(format!("end label \"{end}\" specified for unlabeled block"))),
        }
    }

    fn condition(&mut self) -> Result<Condition> {
        let name = self.ident()?;
        if name == "sqlstate" {
            let Some(Token::SingleQuotedString(state)) = self.c.peek() else { return Err(self.error()) };
            self.c.at += 1;
            if state.len() != 5 || !state.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_uppercase()) {
                return Err(syntax("invalid SQLSTATE code"));
            }
            return Ok(Condition::State(state.clone()));
        }
        if name == "others" {
            return Ok(Condition::Others);
        }
        if SqlState::named(&name).is_none() {
            let message = format!("unrecognized exception condition \"{name}\"");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        Ok(Condition::Named(name))
    }

    fn declaration(&mut self) -> Result<Declaration> {
        let line = self.line();
        let name = self.ident()?;
        if self.c.words(&["ALIAS", "FOR"]) {
            let of = match self.c.peek() {
                Some(Token::Placeholder(place)) => {
                    self.c.at += 1;
                    place.clone()
                }
                _ => self.ident()?,
            };
            self.expect(&Token::SemiColon)?;
            return Ok(Declaration { name, line, what: Declared::Alias(of), kept: Kept::default() });
        }
        let scroll = self.c.one_of(&["NO SCROLL", "SCROLL"]);
        if self.c.word("CURSOR") {
            let mut parameters = Vec::new();
            if self.c.token(&Token::LParen) {
                loop {
                    let name = self.ident()?;
                    parameters.push((name, self.type_name(|t| matches!(t, Token::Comma | Token::RParen))?));
                    if !self.c.token(&Token::Comma) {
                        break;
                    }
                }
                self.expect(&Token::RParen)?;
            }
            if !self.c.word("FOR") {
                self.expect_word("IS")?;
            }
            let query = self.expression()?;
            return Ok(Declaration {
                name,
                line,
                what: Declared::Cursor { parameters, scrolls: scroll != Some("NO SCROLL"), query },
                kept: Kept::default(),
            });
        }
        if scroll.is_some() {
            return Err(self.error());
        }
        let is_constant = self.c.word("CONSTANT");
        let ends = |t: &Token| {
            matches!(t, Token::SemiColon | Token::Assignment | Token::Eq)
                || ["NOT", "DEFAULT", "COLLATE"].iter().any(|word| is_word(t, word))
        };
        let ty = self.type_name(ends)?;
        let collation = self.c.word("COLLATE").then(|| self.dotted()).transpose()?;
        let not_null = self.c.words(&["NOT", "NULL"]);
        let has_value =
            self.c.word("DEFAULT") || self.c.token(&Token::Assignment) || self.c.token(&Token::Eq);
        let value = if has_value {
            Some(self.expression()?)
        } else {
            self.expect(&Token::SemiColon)?;
            None
        };
        if not_null && value.is_none() {
            let message =
                format!("variable \"{name}\" must have a default value, since it's declared NOT NULL");
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        let what = Declared::Variable { ty, collation, is_constant, not_null, value };
        Ok(Declaration { name, line, what, kept: Kept::default() })
    }

    /// A type up to what `ends` it, which is left.
    fn type_name(&mut self, ends: impl Fn(&Token) -> bool) -> Result<TypeName> {
        let (tokens, sql) = self.text_until(ends)?;
        if let Some(percent) = tokens.iter().position(|t| t.token == Token::Mod) {
            let mut own = self.part(tokens);
            let path = match own.c.peek() {
                Some(Token::Placeholder(place)) if percent == 1 => {
                    own.c.at += 1;
                    vec![place.clone()]
                }
                _ => own.dotted()?,
            };
            own.expect(&Token::Mod)?;
            let name = if own.c.word("TYPE") {
                TypeName::TypeOf(path)
            } else {
                own.expect_word("ROWTYPE")?;
                TypeName::RowOf(path)
            };
            let is_array = own.array_bounds()?;
            own.end()?;
            return Ok(if is_array { TypeName::ArrayOf(Box::new(name)) } else { name });
        }
        Ok(match sql.text.to_ascii_lowercase().as_str() {
            "record" => TypeName::Record,
            "refcursor" => TypeName::Cursor,
            _ => TypeName::Named(sql.text.to_string()),
        })
    }

    /// Reads `ARRAY`, `[]` or `[3][4]`, and returns `true` if there is any. As in SQL, bounds are no part of a type.
    fn array_bounds(&mut self) -> Result<bool> {
        let mut is_array = self.c.word("ARRAY");
        while self.c.token(&Token::LBracket) {
            self.c.at += usize::from(matches!(self.c.peek(), Some(Token::Number(..))));
            self.expect(&Token::RBracket)?;
            is_array = true;
        }
        Ok(is_array)
    }

    /// `v`, `r.f`, `a[1]`
    fn target(&mut self) -> Result<Target> {
        let path = match self.c.peek() {
            Some(Token::Placeholder(place)) => {
                self.c.at += 1;
                let mut path = vec![place.clone()];
                while self.c.token(&Token::Period) {
                    path.push(self.ident()?);
                }
                path
            }
            _ => self.dotted()?,
        };
        let mut subscripts = Vec::new();
        let ends = |t: &Token| matches!(t, Token::RBracket | Token::Colon);
        let bound = |p: &mut Self| match p.c.peek().is_some_and(ends) {
            true => Ok(None),
            false => p.text_until(ends).map(|(_, sql)| Some(sql)),
        };
        loop {
            if self.c.token(&Token::Period) {
                subscripts.push(Subscript::Field(self.ident()?));
                continue;
            }
            if !self.c.token(&Token::LBracket) {
                break;
            }
            let first = bound(self)?;
            subscripts.push(match self.c.token(&Token::Colon) {
                true => Subscript::Slice([first, bound(self)?]),
                false => Subscript::Element(first.ok_or_else(|| self.error())?),
            });
            self.expect(&Token::RBracket)?;
        }
        Ok(Target { path, subscripts })
    }

    fn targets(&mut self) -> Result<Vec<Target>> {
        let mut targets = vec![self.target()?];
        while self.c.token(&Token::Comma) {
            targets.push(self.target()?);
        }
        Ok(targets)
    }

    /// Statements up to one of these words, which is left.
    fn steps(&mut self, ends: &[&str]) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        while !ends.iter().any(|word| self.peek_word(word)) || self.is_assignment() {
            steps.push(self.deeper(|p| p.step())?);
        }
        Ok(steps)
    }
}

fn syntax(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}
