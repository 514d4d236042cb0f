//! Control structures: blocks, branches and loops.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::steps::with_text;
use super::{Parser, syntax};
use crate::parse::cursor::{Cursor, is_word};
use crate::parse::slice;
use crate::routine::syntax::{Action, Kept, Over, Source, Sql, Step};

/// Words that begin statements which can give rows.
const QUERY_WORDS: [&str; 11] =
    ["SELECT", "VALUES", "TABLE", "WITH", "EXPLAIN", "INSERT", "UPDATE", "DELETE", "MERGE", "SHOW", "FETCH"];

impl Parser<'_> {
    /// Reads a control structure, if one follows.
    pub(super) fn control(&mut self) -> Result<Option<Action>> {
        let label = self.label()?;
        if self.peek_word("DECLARE") || self.peek_word("BEGIN") {
            let block = self.block_with(label)?;
            self.expect(&Token::SemiColon)?;
            return Ok(Some(Action::Block(block)));
        }
        let over = if self.c.word("LOOP") {
            Over::Forever
        } else if self.c.word("WHILE") {
            Over::While(self.expression_before("LOOP")?)
        } else if self.c.word("FOREACH") {
            self.elements()?
        } else if self.c.word("FOR") {
            self.over()?
        } else if label.is_some() {
            return Err(self.error());
        } else {
            return self.branches();
        };
        let steps = self.steps(&["END"])?;
        self.expect_word("END")?;
        self.expect_word("LOOP")?;
        self.end_label(label.as_deref())?;
        self.expect(&Token::SemiColon)?;
        Ok(Some(Action::Loop { label, over, steps }))
    }

    fn branches(&mut self) -> Result<Option<Action>> {
        if self.c.word("IF") {
            let mut branches = Vec::new();
            let mut otherwise = Vec::new();
            loop {
                let condition = self.expression_before("THEN")?;
                branches.push((condition, self.steps(&["ELSIF", "ELSEIF", "ELSE", "END"])?));
                if self.c.word("ELSIF") || self.c.word("ELSEIF") {
                    continue;
                }
                if self.c.word("ELSE") {
                    otherwise = self.steps(&["END"])?;
                }
                break;
            }
            self.expect_word("END")?;
            self.expect_word("IF")?;
            self.expect(&Token::SemiColon)?;
            return Ok(Some(Action::If(branches, otherwise)));
        }
        if self.c.word("CASE") {
            return self.case().map(Some);
        }
        for (word, goes_on) in [("EXIT", false), ("CONTINUE", true)] {
            if !self.is_assignment() && self.c.word(word) {
                let is_label = !self.peek_word("WHEN") && matches!(self.c.peek(), Some(Token::Word(_)));
                let label = if is_label { Some(self.ident()?) } else { None };
                let when = if self.c.word("WHEN") {
                    Some(self.expression()?)
                } else {
                    self.expect(&Token::SemiColon)?;
                    None
                };
                return Ok(Some(Action::Leave { goes_on, label, when }));
            }
        }
        Ok(None)
    }

    fn case(&mut self) -> Result<Action> {
        self.cases += 1;
        let variable = format!("__case_{}__", self.cases);
        let value = if self.peek_word("WHEN") {
            None
        } else {
            Some(self.text_until(|t| is_word(t, "WHEN") || *t == Token::SemiColon)?.1)
        };
        let mut branches: Vec<(Sql, Vec<Step>)> = Vec::new();
        while self.c.word("WHEN") {
            let condition = self.expression_before("THEN")?;
            let condition = match &value {
                Some(_) => with_text(&condition, format!("\"{variable}\" IN ({})", condition.text)),
                None => condition,
            };
            branches.push((condition, self.steps(&["WHEN", "ELSE", "END"])?));
        }
        if branches.is_empty() {
            return Err(self.error());
        }
        let otherwise = if self.c.word("ELSE") { Some(self.steps(&["END"])?) } else { None };
        self.expect_word("END")?;
        self.expect_word("CASE")?;
        self.expect(&Token::SemiColon)?;
        let value = value.unwrap_or_else(|| Sql { text: "true".into(), line: 0, kept: Kept::default() });
        Ok(Action::Case { variable, value, branches, otherwise })
    }

    fn elements(&mut self) -> Result<Over> {
        let targets = self.targets()?;
        let slice = if self.c.word("SLICE") {
            let Some(Token::Number(n, _)) = self.c.peek() else { return Err(self.error()) };
            self.c.at += 1;
            n.parse().map_err(|_| self.error())?
        } else {
            0
        };
        self.expect_word("IN")?;
        self.expect_word("ARRAY")?;
        Ok(Over::Elements { targets, slice, array: self.expression_before("LOOP")? })
    }

    /// What stands between FOR and LOOP.
    fn over(&mut self) -> Result<Over> {
        let targets = self.targets()?;
        if targets.iter().any(|target| !target.subscripts.is_empty()) {
            return Err(syntax("syntax error at or near \"[\""));
        }
        self.expect_word("IN")?;
        let one = |what: &str| match targets.as_slice() {
            [one] if one.path.len() == 1 && one.subscripts.is_empty() => Ok(one.path[0].clone()),
            _ => Err(syntax(format!("{what} must have only one target variable"))),
        };
        if self.peek_word("EXECUTE") {
            let source = self.source(|t| is_word(t, "LOOP"))?;
            self.expect_word("LOOP")?;
            return Ok(Over::Rows { targets, source });
        }
        let is_reverse = self.c.word("REVERSE");
        let (start, line) = (self.c.at, self.line());
        let (tokens, sql) = self.text_until(|t| is_word(t, "LOOP") || *t == Token::SemiColon)?;
        self.expect_word("LOOP")?;
        // `a..b`
        let mut depth = 0usize;
        let dots = tokens.iter().enumerate().position(|(at, token)| {
            match token.token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth -= 1,
                _ => {}
            }

            depth == 0
                && token.token == Token::Period
                && tokens.get(at + 1).is_some_and(|t| t.token == Token::Period)
        });
        if let Some(dots) = dots {
            let variable = one("integer FOR loop")?;
            let bound = Cursor { tokens, at: dots, source: self.c.source };
            let by = Some(bound.find_unnested(|c| c.is_word("BY"))).filter(|by| *by < tokens.len());
            let (dot, end) = (tokens[dots].span.start.column, tokens[tokens.len() - 1].span.end.column);
            let text = |from, to| Sql {
                text: slice(self.c.source, from, to).trim().into(),
                line,
                kept: Kept::default(),
            };
            let first = text(tokens[0].span.start.column, dot);
            let last = text(dot + 2, by.map_or(end, |by| tokens[by].span.start.column));
            let by = by.map(|by| text(tokens[by].span.end.column, end));
            return Ok(Over::Numbers { variable, first, last, by, is_reverse });
        }
        if is_reverse {
            return Err(syntax("cannot specify REVERSE in query FOR loop"));
        }
        // A name, with or without arguments, is a cursor's.
        let is_name = |t: &Token| {
            matches!(t, Token::Word(w) if w.quote_style.is_some()
                || !QUERY_WORDS.iter().any(|q| w.value.eq_ignore_ascii_case(q)))
        };
        if is_name(&tokens[0].token) && (tokens.len() == 1 || tokens[1].token == Token::LParen) {
            let variable = one("cursor FOR loop")?;
            let end = self.c.at;
            self.c.at = start;
            let cursor = self.ident()?;
            let arguments = if self.c.token(&Token::LParen) { self.arguments()? } else { Vec::new() };
            self.c.at = end;
            return Ok(Over::Cursor { variable, cursor, arguments });
        }
        if is_name(&tokens[0].token) && tokens[0].token != Token::LParen {
            let message = format!("syntax error at or near \"{}\"", tokens[0].token);
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        Ok(Over::Rows { targets, source: Source::Text(sql) })
    }
}
