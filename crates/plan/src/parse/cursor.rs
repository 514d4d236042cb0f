//! The cursor with which Meridian's own grammar reads tokens.
//!
//! Methods named `is...` and `peek...` only look. `word`, `phrase` and `token` advance if the input matches, and return
//! whether it did. Methods named `expect...` fail with a syntax error if it does not.

use meridian_datum::{Result, SqlError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use super::error;

/// `true` if the token is this word, unquoted, in upper or lower case.
pub(super) fn is_word(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(w) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
}

/// The name that a word denotes: lower case unless it is quoted.
pub(super) fn folded(word: &Word) -> String {
    if word.quote_style.is_some() { word.value.clone() } else { word.value.to_ascii_lowercase() }
}

/// The text of an option's value. As in PostgreSQL, a word is folded like a name, and an integer loses leading zeros.
pub(super) fn option_text(token: &Token) -> Option<String> {
    match token {
        Token::SingleQuotedString(text) => Some(text.clone()),
        Token::Number(digits, _) => {
            Some(digits.parse::<i32>().map_or_else(|_| digits.clone(), |n| n.to_string()))
        }
        Token::Word(word) => Some(folded(word)),
        _ => None,
    }
}

/// The tokens of one statement, and the index `at` of the next one to read.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    pub(super) tokens: &'a [TokenWithSpan],
    pub(super) at: usize,
    pub(super) source: &'a str,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(tokens: &'a [TokenWithSpan], source: &'a str) -> Self {
        Cursor { tokens, at: 0, source }
    }

    /// The source from the first of these tokens to the last.
    pub(super) fn text_of(&self, tokens: &[TokenWithSpan]) -> &'a str {
        let (Some(first), Some(last)) = (tokens.first(), tokens.last()) else { return "" };
        super::slice(self.source, first.span.start.column, last.span.end.column)
    }

    pub(super) fn peek(&self) -> Option<&'a Token> {
        self.tokens.get(self.at).map(|t| &t.token)
    }

    /// The token `n` places after the next one.
    pub(super) fn peek_nth(&self, n: usize) -> Option<&'a Token> {
        self.tokens.get(self.at + n).map(|t| &t.token)
    }

    pub(super) fn is(&self, token: &Token) -> bool {
        self.peek() == Some(token)
    }

    pub(super) fn is_word(&self, word: &str) -> bool {
        self.peek().is_some_and(|token| is_word(token, word))
    }

    /// A phrase is a sequence of words with one space between them.
    pub(super) fn is_phrase(&self, phrase: &str) -> bool {
        phrase.split(' ').enumerate().all(|(n, word)| self.peek_nth(n).is_some_and(|t| is_word(t, word)))
    }

    pub(super) fn at_end(&self) -> bool {
        self.at >= self.tokens.len()
    }

    /// Consumes the words, all or none of them.
    pub(super) fn words(&mut self, words: &[&str]) -> bool {
        let ok = words
            .iter()
            .enumerate()
            .all(|(k, w)| self.tokens.get(self.at + k).is_some_and(|t| is_word(&t.token, w)));
        if ok {
            self.at += words.len();
        }
        ok
    }

    pub(super) fn word(&mut self, word: &str) -> bool {
        self.words(&[word])
    }

    pub(super) fn phrase(&mut self, phrase: &str) -> bool {
        let ok = self.is_phrase(phrase);
        if ok {
            self.at += phrase.split(' ').count();
        }
        ok
    }

    /// Consumes and returns the first of the phrases that matches.
    pub(super) fn one_of<'p>(&mut self, phrases: &[&'p str]) -> Option<&'p str> {
        phrases.iter().copied().find(|phrase| self.phrase(phrase))
    }

    /// Consumes the first phrase that matches, and returns its value.
    pub(super) fn optional_choice<T: Copy>(&mut self, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(phrase, _)| self.phrase(phrase)).map(|(_, value)| *value)
    }

    /// Like [`Self::optional_choice`], but one phrase must match.
    pub(super) fn choice<T: Copy>(&mut self, choices: &[(&str, T)]) -> Result<T> {
        self.optional_choice(choices).ok_or_else(|| self.error())
    }

    pub(super) fn token(&mut self, token: &Token) -> bool {
        let ok = self.peek() == Some(token);
        if ok {
            self.at += 1;
        }
        ok
    }

    pub(super) fn expect_word(&mut self, word: &str) -> Result<()> {
        if self.word(word) { Ok(()) } else { Err(self.error()) }
    }

    pub(super) fn expect_words(&mut self, words: &[&str]) -> Result<()> {
        words.iter().try_for_each(|word| self.expect_word(word))
    }

    pub(super) fn expect(&mut self, token: &Token) -> Result<()> {
        if self.token(token) { Ok(()) } else { Err(self.error()) }
    }

    /// `item, ...`
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.token(&Token::Comma) {
            meridian_datum::tick(64);
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// `(inner)`
    pub(super) fn in_parentheses<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.expect(&Token::LParen)?;
        let value = inner(self)?;
        self.expect(&Token::RParen)?;
        Ok(value)
    }

    /// `(item, ...)`
    pub(super) fn list_in_parentheses<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.in_parentheses(|c| c.list(item))
    }

    /// Consumes `()` if it follows.
    pub(super) fn empty_parentheses(&mut self) -> bool {
        self.peek_nth(1) == Some(&Token::RParen) && self.token(&Token::LParen) && self.token(&Token::RParen)
    }

    /// The index of the first token outside nested parentheses and brackets at which `stops` is true. The search also
    /// ends at the parenthesis that closes the current level, and at the end of the statement.
    pub(super) fn find_unnested(&self, stops: impl Fn(&Self) -> bool) -> usize {
        let (mut ahead, mut depth) = (*self, 0usize);
        while let Some(token) = ahead.peek() {
            match token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket if depth == 0 => break,
                Token::RParen | Token::RBracket => depth -= 1,
                _ if depth == 0 && stops(&ahead) => break,
                _ => {}
            }
            ahead.at += 1;
        }
        ahead.at
    }

    /// The index after the current item of a comma-separated list.
    pub(super) fn end_of_item(&self) -> usize {
        self.find_unnested(|c| c.is(&Token::Comma))
    }

    /// Consumes the tokens up to and including the `)` that matches a `(` already read. Returns the tokens between.
    pub(super) fn group(&mut self) -> Result<Vec<TokenWithSpan>> {
        let start = self.at;
        let mut depth = 1;
        while depth > 0 {
            match self.peek() {
                Some(Token::LParen) => depth += 1,
                Some(Token::RParen) => depth -= 1,
                Some(_) => {}
                None => return Err(self.error()),
            }
            self.at += 1;
        }
        Ok(self.tokens[start..self.at - 1].to_vec())
    }

    /// Consumes a word and returns it as a name.
    pub(super) fn ident(&mut self) -> Result<String> {
        match self.peek() {
            Some(Token::Word(w)) => {
                self.at += 1;
                Ok(folded(w))
            }
            _ => Err(self.error()),
        }
    }

    /// `a.b.c`
    pub(super) fn dotted(&mut self) -> Result<Vec<String>> {
        let mut out = vec![self.ident()?];
        while self.token(&Token::Period) {
            out.push(self.ident()?);
        }
        Ok(out)
    }

    /// A syntax error at the next token.
    pub(super) fn error(&self) -> SqlError {
        match self.tokens.get(self.at) {
            Some(t) => error::near(t, self.source),
            None => error::end_of_input(self.source),
        }
    }

    /// Error 0A000 at the next token.
    pub(super) fn unsupported(&self, what: &str) -> SqlError {
        SqlError::unsupported(what).with_position(self.position())
    }

    /// Fails with 0A000 if one of the phrases follows. The message names `prefix` and the phrase.
    pub(super) fn refuse(&self, prefix: &str, phrases: &[&str]) -> Result<()> {
        let found = phrases.iter().find(|phrase| self.is_phrase(phrase));
        found.map_or(Ok(()), |phrase| Err(self.unsupported(&format!("{prefix}{phrase}"))))
    }

    pub(super) fn expect_end(&self) -> Result<()> {
        if self.at_end() { Ok(()) } else { Err(self.error()) }
    }

    /// The position of the statement's first token.
    pub(super) fn start(&self) -> u32 {
        self.tokens.first().map_or(1, |t| t.span.start.column as u32)
    }

    /// The position of the next token in the query string, in characters from 1.
    pub(super) fn position(&self) -> u32 {
        self.tokens.get(self.at).map_or(1, |t| t.span.start.column as u32)
    }
}
