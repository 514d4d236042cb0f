//! Statements that are no control structures: assignments, SQL, RAISE, cursors.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{Parser, syntax};
use crate::parse::cursor::is_word;
use crate::routine::syntax::{
    Action, Condition, Direction, Into, Kept, Level, Opened, Raise, Source, Sql, Step,
};

/// Words that begin statements of SQL.
const SQL_WORDS: &[&str] = &[
    "ALTER",
    "ANALYSE",
    "ANALYZE",
    "CALL",
    "CHECKPOINT",
    "CLUSTER",
    "COMMENT",
    "COPY",
    "CREATE",
    "DEALLOCATE",
    "DELETE",
    "DISCARD",
    "DO",
    "DROP",
    "EXPLAIN",
    "GRANT",
    "INSERT",
    "LISTEN",
    "LOCK",
    "MERGE",
    "NOTIFY",
    "PREPARE",
    "REASSIGN",
    "REFRESH",
    "REINDEX",
    "RESET",
    "REVOKE",
    "SECURITY",
    "SELECT",
    "SET",
    "SHOW",
    "TABLE",
    "TRUNCATE",
    "UNLISTEN",
    "UPDATE",
    "VACUUM",
    "VALUES",
    "WITH",
    "SAVEPOINT",
    "RELEASE",
];

impl Parser<'_> {
    pub(super) fn step(&mut self) -> Result<Step> {
        let line = self.line();
        let action = match self.control()? {
            Some(action) => action,
            None => self.plain()?,
        };
        Ok(Step { line, action })
    }

    fn plain(&mut self) -> Result<Action> {
        if self.is_assignment() {
            let target = self.target()?;
            if !self.c.token(&Token::Assignment) {
                self.expect(&Token::Eq)?;
            }
            return Ok(Action::Assign(target, self.expression()?));
        }
        let line = self.line();
        if self.c.words(&["NULL"]) {
            self.expect(&Token::SemiColon)?;
            return Ok(Action::Null);
        }
        if self.c.word("RETURN") {
            return self.returned();
        }
        if self.c.word("RAISE") {
            return self.raise().map(Action::Raise);
        }
        if self.c.word("ASSERT") {
            let mut parts = self.expressions(|t| *t == Token::SemiColon)?;
            self.expect(&Token::SemiColon)?;
            let message = if parts.len() > 1 { parts.pop() } else { None };
            return match (parts.pop(), parts.is_empty()) {
                (Some(condition), true) => Ok(Action::Assert(condition, message)),
                _ => Err(syntax("ASSERT takes a condition and a message")),
            };
        }
        if self.c.word("PERFORM") {
            let (tokens, sql) = self.text_until(|t| *t == Token::SemiColon)?;
            self.c.at += 1;
            let source = Source::Text(with_text(&sql, format!("SELECT {}", sql.text)));
            let _ = tokens;
            return Ok(Action::Sql { source, is_perform: true, into: None });
        }
        if self.c.word("EXECUTE") {
            return self.execute();
        }
        if self.c.word("GET") {
            return self.diagnostics();
        }
        if self.c.word("OPEN") {
            return self.open();
        }
        if self.c.word("FETCH") {
            return self.fetch(true);
        }
        if self.c.word("MOVE") {
            return self.fetch(false);
        }
        if self.c.word("CLOSE") {
            let cursor = self.target()?;
            self.expect(&Token::SemiColon)?;
            return Ok(Action::Close(cursor));
        }
        for (word, commits) in [("COMMIT", true), ("ROLLBACK", false)] {
            if self.c.word(word) {
                let _ = self.c.word("WORK") || self.c.word("TRANSACTION");
                let chain = !self.c.words(&["AND", "NO", "CHAIN"]) && self.c.words(&["AND", "CHAIN"]);
                self.expect(&Token::SemiColon)?;
                return Ok(Action::End { commits, chain });
            }
        }
        if !SQL_WORDS.iter().any(|word| self.peek_word(word)) && !matches!(self.c.peek(), Some(Token::LParen))
        {
            return Err(self.error());
        }
        let rest = &self.c.tokens[self.c.at..];
        let tokens = if self.peek_word("CREATE") {
            // The semicolons of a body in `BEGIN ATOMIC` do not end the statement.
            let tokens = &rest[..crate::parse::routines::statement_length(rest)];
            self.c.at += tokens.len();
            tokens
        } else {
            self.text_until(|t| *t == Token::SemiColon)?.0
        };
        self.expect(&Token::SemiColon)?;
        let (sql, into) = self.without_into(tokens, line)?;
        Ok(Action::Sql { source: Source::Text(sql), is_perform: false, into })
    }

    /// Whether a name follows, with fields and subscripts, and then `:=` or `=`.
    pub(super) fn is_assignment(&self) -> bool {
        let tokens = &self.c.tokens[self.c.at..];
        let mut at = 0;
        match tokens.first().map(|t| &t.token) {
            Some(Token::Word(_) | Token::Placeholder(_)) => at += 1,
            _ => return false,
        }
        loop {
            match tokens.get(at).map(|t| &t.token) {
                Some(Token::Period) => at += 2,
                Some(Token::LBracket) => {
                    let mut depth = 0usize;
                    while let Some(token) = tokens.get(at) {
                        at += 1;
                        match token.token {
                            Token::LBracket => depth += 1,
                            Token::RBracket => depth -= 1,
                            _ => {}
                        }
                        if depth == 0 {
                            break;
                        }
                    }
                }
                Some(Token::Assignment | Token::Eq) => return true,
                _ => return false,
            }
        }
    }

    /// A statement without its INTO, and what that says. The INTO of an INSERT is another one.
    fn without_into(&self, tokens: &[TokenWithSpan], line: u32) -> Result<(Sql, Option<Into>)> {
        let mut depth = 0usize;
        let mut found = None;
        for (at, token) in tokens.iter().enumerate() {
            match &token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                t if depth == 0 && is_word(t, "INTO") => {
                    let before = at.checked_sub(1).map(|b| &tokens[b].token);
                    let is_field = at >= 2 && tokens[at - 2].token == Token::Period;
                    let is_target =
                        !is_field && before.is_some_and(|b| is_word(b, "INSERT") || is_word(b, "MERGE"));
                    if !is_target {
                        found = Some(at);
                        break;
                    }
                }
                _ => {}
            }
        }
        // What CREATE makes may say INTO for itself.
        let is_definition = tokens.first().is_some_and(|t| is_word(&t.token, "CREATE"));
        let Some(at) = found.filter(|_| !is_definition) else { return Ok((self.sql(tokens, line), None)) };
        let mut own = self.part(&tokens[at + 1..]);
        let is_strict = own.c.word("STRICT");
        let targets = own.targets()?;
        let behind = at + 1 + own.c.at;
        // The comments beside INTO are cut out with it.
        let cut = &tokens[at.saturating_sub(1)..behind];
        self.stray_hints.borrow_mut().extend(super::hints::read(self.c.source, cut));
        let (before, after) = (self.sql(&tokens[..at], line), self.sql(&tokens[behind..], line));
        let text = format!("{} {}", before.text, after.text);
        Ok((with_text(&before, text.trim_end().to_owned()), Some(Into { is_strict, targets })))
    }

    fn into(&mut self) -> Result<Option<Into>> {
        if !self.c.word("INTO") {
            return Ok(None);
        }
        let is_strict = self.c.word("STRICT");
        Ok(Some(Into { is_strict, targets: self.targets()? }))
    }

    fn returned(&mut self) -> Result<Action> {
        if self.c.token(&Token::SemiColon) {
            return Ok(Action::Return(None));
        }
        if self.c.word("NEXT") {
            if self.c.token(&Token::SemiColon) {
                return Ok(Action::ReturnNext(None));
            }
            return Ok(Action::ReturnNext(Some(self.expression()?)));
        }
        if self.c.word("QUERY") {
            let source = self.source(|t| *t == Token::SemiColon)?;
            self.expect(&Token::SemiColon)?;
            return Ok(Action::ReturnQuery(source));
        }
        Ok(Action::Return(Some(self.expression()?)))
    }

    /// A query, or EXECUTE with what it is given.
    pub(super) fn source(&mut self, ends: impl Fn(&Token) -> bool) -> Result<Source> {
        if !self.c.word("EXECUTE") {
            return Ok(Source::Text(self.text_until(ends)?.1));
        }
        let (_, text) = self.text_until(|t| ends(t) || is_word(t, "USING"))?;
        let using = if self.c.word("USING") { self.expressions(ends)? } else { Vec::new() };
        Ok(Source::Computed { text, using })
    }

    fn execute(&mut self) -> Result<Action> {
        let ends = |t: &Token| *t == Token::SemiColon || is_word(t, "INTO") || is_word(t, "USING");
        let (_, text) = self.text_until(ends)?;
        let (mut into, mut using) = (None, Vec::new());
        loop {
            if into.is_none() && self.peek_word("INTO") {
                into = self.into()?;
            } else if using.is_empty() && self.c.word("USING") {
                using = self.expressions(|t| *t == Token::SemiColon || is_word(t, "INTO"))?;
            } else {
                break;
            }
        }
        self.expect(&Token::SemiColon)?;
        Ok(Action::Sql { source: Source::Computed { text, using }, is_perform: false, into })
    }

    fn raise(&mut self) -> Result<Raise> {
        let mut raise = Raise::default();
        if self.c.token(&Token::SemiColon) {
            // Again what a handler has.
            return Ok(raise);
        }
        let levels = [
            ("EXCEPTION", Level::Exception),
            ("WARNING", Level::Warning),
            ("NOTICE", Level::Notice),
            ("INFO", Level::Info),
            ("LOG", Level::Log),
            ("DEBUG", Level::Debug),
        ];
        if let Some((_, level)) = levels.iter().find(|(word, _)| self.c.word(word)) {
            raise.level = *level;
        }
        match self.c.peek() {
            Some(Token::SingleQuotedString(format)) => {
                raise.format = Some(format.clone());
                self.c.at += 1;
                if self.c.token(&Token::Comma) {
                    raise.arguments = self.expressions(|t| *t == Token::SemiColon || is_word(t, "USING"))?;
                }
                let places = format.replace("%%", "").matches('%').count();
                match raise.arguments.len().cmp(&places) {
                    std::cmp::Ordering::Less => return Err(syntax("too few parameters specified for RAISE")),
                    std::cmp::Ordering::Greater => {
                        return Err(syntax("too many parameters specified for RAISE"));
                    }
                    std::cmp::Ordering::Equal => {}
                }
            }
            Some(Token::Word(_)) if !self.peek_word("USING") => {
                raise.condition = Some(match self.condition()? {
                    Condition::Others => return Err(syntax("unrecognized exception condition \"others\"")),
                    condition => condition,
                });
            }
            _ => {}
        }
        if self.c.word("USING") {
            loop {
                let name = self.ident()?;
                const NAMES: &[&str] = &[
                    "message",
                    "detail",
                    "hint",
                    "errcode",
                    "column",
                    "constraint",
                    "datatype",
                    "table",
                    "schema",
                ];
                if !NAMES.contains(&name.as_str()) {
                    return Err(syntax(format!("unrecognized RAISE statement option \"{name}\"")));
                }
                if !self.c.token(&Token::Assignment) {
                    self.expect(&Token::Eq)?;
                }
                let (_, value) = self.text_until(|t| matches!(t, Token::Comma | Token::SemiColon))?;
                raise.options.push((name, value));
                if !self.c.token(&Token::Comma) {
                    break;
                }
            }
        }
        self.expect(&Token::SemiColon)?;
        Ok(raise)
    }

    fn diagnostics(&mut self) -> Result<Action> {
        let is_stacked = self.c.word("STACKED");
        let _ = !is_stacked && self.c.word("CURRENT");
        self.expect_word("DIAGNOSTICS")?;
        let mut items = Vec::new();
        loop {
            let target = self.target()?;
            if !self.c.token(&Token::Assignment) {
                self.expect(&Token::Eq)?;
            }
            let item = self.ident()?;
            let known: &[&str] = if is_stacked {
                &[
                    "returned_sqlstate",
                    "column_name",
                    "constraint_name",
                    "pg_datatype_name",
                    "message_text",
                    "table_name",
                    "schema_name",
                    "pg_exception_detail",
                    "pg_exception_hint",
                    "pg_exception_context",
                    "pg_context",
                ]
            } else {
                &["row_count", "pg_context", "pg_routine_oid"]
            };
            if !known.contains(&item.as_str()) {
                return Err(syntax(format!("diagnostics item {} is not allowed here", item.to_uppercase())));
            }
            items.push((target, item));
            if !self.c.token(&Token::Comma) {
                break;
            }
        }
        self.expect(&Token::SemiColon)?;
        Ok(Action::Diagnostics { is_stacked, items })
    }

    /// `(1, b := 2)`, whose parenthesis is read.
    pub(super) fn arguments(&mut self) -> Result<Vec<(Option<String>, Sql)>> {
        let mut arguments = Vec::new();
        loop {
            let name = match self.c.tokens.get(self.c.at + 1).map(|t| &t.token) {
                Some(Token::Assignment | Token::RArrow) => {
                    let name = self.ident()?;
                    self.c.at += 1;
                    Some(name)
                }
                _ => None,
            };
            let (_, value) = self.text_until(|t| matches!(t, Token::Comma | Token::RParen))?;
            arguments.push((name, value));
            if !self.c.token(&Token::Comma) {
                break;
            }
        }
        self.expect(&Token::RParen)?;
        Ok(arguments)
    }

    fn open(&mut self) -> Result<Action> {
        let cursor = self.target()?;
        let scrolls = self.c.one_of(&["NO SCROLL", "SCROLL"]) != Some("NO SCROLL");
        let what = if self.c.token(&Token::LParen) {
            Opened::Own(self.arguments()?)
        } else if self.c.word("FOR") {
            Opened::Query(self.source(|t| *t == Token::SemiColon)?)
        } else {
            Opened::Own(Vec::new())
        };
        self.expect(&Token::SemiColon)?;
        Ok(Action::Open { cursor, what, scrolls })
    }

    fn fetch(&mut self, takes: bool) -> Result<Action> {
        use Direction::{Absolute, Counted, Relative};
        let is_end = |t: &Token| is_word(t, "FROM") || is_word(t, "IN");
        // A name, and then the end of the statement or INTO.
        let is_cursor = |c: &super::Cursor<'_>| {
            c.peek().is_some_and(is_end)
                || c.peek_nth(1).is_none_or(|t| *t == Token::SemiColon || is_word(t, "INTO"))
        };
        let whole = [
            ("NEXT", Relative(1)),
            ("PRIOR", Relative(-1)),
            ("FIRST", Absolute(1)),
            ("LAST", Absolute(-1)),
            ("ALL", Counted(i64::MAX)),
            ("FORWARD ALL", Counted(i64::MAX)),
            ("BACKWARD ALL", Counted(-i64::MAX)),
        ];
        let counted = [
            ("ABSOLUTE", Absolute(1)),
            ("RELATIVE", Relative(1)),
            ("FORWARD", Counted(1)),
            ("BACKWARD", Counted(-1)),
        ];
        let (direction, count) = if is_cursor(&self.c) {
            (Relative(1), None)
        } else if let Some(direction) = self.c.optional_choice(&whole) {
            (direction, None)
        } else {
            match self.c.optional_choice(&counted).unwrap_or(Counted(1)) {
                Counted(by) if is_cursor(&self.c) => (Relative(by), None),
                direction => {
                    let start = self.c.at;
                    self.c.at = self.c.find_unnested(is_cursor);
                    if self.c.at == start {
                        return Err(self.error());
                    }
                    (direction, Some(self.sql(&self.c.tokens[start..self.c.at], self.line())))
                }
            }
        };
        if takes && matches!(direction, Counted(_)) {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "FETCH statement cannot return multiple rows",
            ));
        }
        let _ = self.c.word("FROM") || self.c.word("IN");
        let cursor = self.target()?;
        let into = self.into()?;
        self.expect(&Token::SemiColon)?;
        if takes != into.is_some() {
            return Err(syntax(if takes { "FETCH needs INTO" } else { "MOVE cannot have INTO" }));
        }
        Ok(Action::Fetch { cursor, direction, count, into })
    }
}

/// The same place with another text.
pub(super) fn with_text(sql: &Sql, text: String) -> Sql {
    Sql { text: text.into(), line: sql.line, kept: Kept::default() }
}

/// A condition's SQLSTATEs. A name of a whole class stands for all of it.
pub fn matches(condition: &Condition, state: SqlState) -> bool {
    match condition {
        // Cancelled statements and broken promises are for nobody, unless they are named.
        Condition::Others => !matches!(state, SqlState::QUERY_CANCELED | SqlState::ASSERT_FAILURE),
        Condition::State(code) => is_of(code, state),
        Condition::Named(name) => {
            SqlState::ALL.iter().any(|(known, of)| *known == name.as_str() && is_of(of.code(), state))
        }
    }
}

fn is_of(code: &str, state: SqlState) -> bool {
    code == state.code() || code.ends_with("000") && code[..2] == *state.class()
}
