//! Text to tokens, by PostgreSQL's lexical rules.
//!
//! sqlparser has a tokenizer of its own, which serves many dialects and differs from PostgreSQL in small ways: `3>-1`,
//! `E'\xC3\xA9'`, `'foo'` continued on the next line, names of other dialects that are key words. The tokens made here are
//! sqlparser's, so that its parser reads them, and carry positions that errors can show: characters from 1 in the field
//! `column`, the end exclusive. White space and comments are left out.

use meridian_catalog::truncated;
use meridian_datum::format::{plain_number, prefixed_radix};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Word};

use super::keywords::key_word;
use super::strings::{self, Kind};

/// Reads a whole text.
pub(super) fn tokens(sql: &str) -> Result<Vec<TokenWithSpan>> {
    let mut lexer = Lexer::new(sql);
    let mut out = Vec::with_capacity(sql.len().min(1 << 20) / 5 + 1);
    loop {
        lexer.skip_blanks()?;
        if lexer.at >= lexer.bytes.len() {
            return Ok(out);
        }
        let start = lexer.position(lexer.at);
        let token = lexer.token()?;
        let end = lexer.position(lexer.at);
        let at = |column| Location { line: 1, column };
        out.push(TokenWithSpan { token, span: Span { start: at(start), end: at(end) } });
    }
}

/// The tokens of a text with their bytes, one at a time. They end at a lexical error.
pub(super) fn places(sql: &str) -> impl Iterator<Item = (Token, std::ops::Range<usize>)> {
    places_of(Lexer::new(sql))
}

/// The same with `_` for each unquoted word. Looking up key words is most of a lexer's work.
pub(super) fn places_without_words(sql: &str) -> impl Iterator<Item = (Token, std::ops::Range<usize>)> {
    places_of(Lexer { skips_words: true, ..Lexer::new(sql) })
}

fn places_of(mut lexer: Lexer<'_>) -> impl Iterator<Item = (Token, std::ops::Range<usize>)> {
    std::iter::from_fn(move || {
        lexer.skip_blanks().ok()?;
        let start = Some(lexer.at).filter(|at| *at < lexer.sql.len())?;
        Some((lexer.token().ok()?, start..lexer.at))
    })
    .fuse()
}

/// The tokens of a text as they are written, and then all that follows the last one that can be read.
pub(crate) fn spellings(sql: &str) -> Vec<&str> {
    let (mut all, mut end) = (Vec::new(), 0);
    for (_, place) in places(sql) {
        end = place.end;
        all.push(&sql[place]);
    }
    all.push(sql[end..].trim());
    all
}

/// The contents of the `/* */` comments before the first token of a text.
pub(super) fn leading_comments(sql: &str) -> Vec<&str> {
    let mut lexer = Lexer::new(sql);
    let mut comments = Vec::new();
    loop {
        let start = lexer.at;
        match (lexer.peek(0), lexer.peek(1)) {
            (b, _) if is_blank(b) => lexer.at += 1,
            (b'-', b'-') => lexer.skip_line(),
            (b'/', b'*') if lexer.skip_comment().is_ok() => comments.push(&sql[start + 2..lexer.at - 2]),
            _ => return comments,
        }
    }
}

/// A query string of a session with `standard_conforming_strings = off`, spelled so that it means the same with `on`:
/// plain strings with a backslash get an `E`. Also returns the character behind the first backslash of each.
///
/// # Errors
/// Lexical errors, and 0A000 for `U&'...'`.
pub fn with_escape_strings(sql: &str) -> Result<(String, Vec<char>)> {
    let mut lexer = Lexer::new(sql);
    let (mut text, mut escaped, mut copied) = (String::with_capacity(sql.len() + 8), Vec::new(), 0);
    loop {
        lexer.skip_blanks()?;
        let start = lexer.at;
        let prefix = match lexer.bytes[start..] {
            [] => return Ok((text + &sql[copied..], escaped)),
            [b'\'', ..] => 1,
            [b'N' | b'n', b'\'', ..] => 2,
            [b'U' | b'u', b'&', b'\'', ..] => {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "unsafe use of string constant with Unicode escapes",
                ));
            }
            _ => {
                lexer.token()?;
                continue;
            }
        };
        lexer.string(Kind::Escaped, prefix)?;
        if let Some((_, behind)) = sql[start..lexer.at].split_once('\\') {
            escaped.extend(behind.chars().next());
            text.push_str(&sql[copied..start]);
            text.push_str(if text.bytes().next_back().is_some_and(continues_name) { " E" } else { "E" });
            copied = start + prefix - 1;
        }
    }
}

pub(super) struct Lexer<'a> {
    pub(super) sql: &'a str,
    pub(super) bytes: &'a [u8],
    /// The next byte.
    pub(super) at: usize,
    /// A byte and its position, from which later positions are counted.
    known: (usize, u64),
    skips_words: bool,
}

/// Names of kinds of indexes, by which sqlparser knows them.
const ACCESS_METHODS: [&str; 6] = ["btree", "hash", "gin", "gist", "spgist", "brin"];

/// The words after `NOT MATCHED BY`, which sqlparser finds only as key words.
const MERGE_SIDES: [&str; 2] = ["source", "target"];

const JUNK: &str = "trailing junk after numeric literal";

fn begins_name(b: u8) -> bool {
    b.is_ascii_alphabetic() || b == b'_' || b >= 0x80
}

fn continues_name(b: u8) -> bool {
    begins_name(b) || b.is_ascii_digit() || b == b'$'
}

pub(super) fn is_operator(b: u8) -> bool {
    b"+-*/<>=~!@#%^&|`?".contains(&b)
}

/// Blanks between tokens. The no-break space is none: it is part of a name.
fn is_blank(b: u8) -> bool {
    matches!(b, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}

impl<'a> Lexer<'a> {
    fn new(sql: &'a str) -> Self {
        Lexer { sql, bytes: sql.as_bytes(), at: 0, known: (0, 1), skips_words: false }
    }

    pub(super) fn peek(&self, ahead: usize) -> u8 {
        self.bytes.get(self.at + ahead).copied().unwrap_or(0)
    }

    /// The position of a byte that is not before any that was asked for.
    fn position(&mut self, byte: usize) -> u64 {
        let (from, position) = self.known;
        // A byte that continues a character adds none.
        let chars = self.bytes[from..byte].iter().filter(|b| (**b as i8) >= -0x40).count();
        self.known = (byte, position + chars as u64);
        self.known.1
    }

    /// An error at what was read since `start`.
    pub(super) fn error(&mut self, message: &str, start: usize) -> SqlError {
        self.error_up_to(message, start, self.at)
    }

    fn error_up_to(&mut self, message: &str, start: usize, end: usize) -> SqlError {
        let mut end = end.min(self.sql.len());
        while !self.sql.is_char_boundary(end) {
            end += 1;
        }
        let message = format!("{message} at or near \"{}\"", &self.sql[start..end]);
        let position = self.sql[..start].chars().count() as u32 + 1;
        SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position)
    }

    fn skip_blanks(&mut self) -> Result<()> {
        loop {
            match (self.peek(0), self.peek(1)) {
                (b, _) if is_blank(b) => self.at += 1,
                (b'-', b'-') => self.skip_line(),
                (b'/', b'*') => self.skip_comment()?,
                _ => return Ok(()),
            }
        }
    }

    fn skip_line(&mut self) {
        while self.at < self.bytes.len() && !matches!(self.bytes[self.at], b'\n' | b'\r') {
            self.at += 1;
        }
    }

    /// Comments nest.
    fn skip_comment(&mut self) -> Result<()> {
        let start = self.at;
        let mut depth = 0usize;
        while self.at < self.bytes.len() {
            match (self.peek(0), self.peek(1)) {
                (b'/', b'*') => (depth, self.at) = (depth + 1, self.at + 2),
                (b'*', b'/') => (depth, self.at) = (depth - 1, self.at + 2),
                _ => self.at += 1,
            }
            if depth == 0 {
                return Ok(());
            }
        }
        Err(self.error("unterminated /* comment", start))
    }

    /// After a string: white space with a line's end in it, and another quote. The string goes on there.
    pub(super) fn continues(&mut self) -> bool {
        let start = self.at;
        let mut has_newline = false;
        loop {
            match (self.peek(0), self.peek(1)) {
                (b'\n' | b'\r', _) => (has_newline, self.at) = (true, self.at + 1),
                (b, _) if is_blank(b) => self.at += 1,
                (b'-', b'-') => self.skip_line(),
                (b'\'', _) if has_newline => {
                    self.at += 1;
                    return true;
                }
                _ => {
                    self.at = start;
                    return false;
                }
            }
        }
    }

    fn token(&mut self) -> Result<Token> {
        meridian_datum::tick(64);
        let (first, second) = (self.peek(0), self.peek(1));
        match first {
            b'\'' => self.string(Kind::Plain, 1),
            b'E' | b'e' if second == b'\'' => self.string(Kind::Escaped, 2),
            b'N' | b'n' if second == b'\'' => {
                // `N'...'` is a `character`, whose trailing blanks do not count. Without any it stays untyped, since
                // programs for earlier releases write dates and numbers in this way.
                let text = strings::read(self, Kind::Plain, 2)?;
                Ok(match text.ends_with(' ') {
                    true => Token::NationalStringLiteral(text),
                    false => Token::SingleQuotedString(text),
                })
            }
            b'B' | b'b' if second == b'\'' => {
                let Token::SingleQuotedString(s) = self.string(Kind::Plain, 2)? else {
                    unreachable!("a string")
                };
                Ok(Token::SingleQuotedByteStringLiteral(s))
            }
            b'X' | b'x' if second == b'\'' => {
                let Token::SingleQuotedString(s) = self.string(Kind::Plain, 2)? else {
                    unreachable!("a string")
                };
                Ok(Token::HexStringLiteral(s))
            }
            b'U' | b'u' if second == b'&' && self.peek(2) == b'\'' => self.string(Kind::Unicode, 3),
            b'U' | b'u' if second == b'&' && self.peek(2) == b'"' => {
                let start = self.at;
                self.at += 2;
                let name = self.quoted_name(start)?;
                let value = strings::unicode(self, &name, start)?;
                Ok(quoted_word(value))
            }
            b'"' => self.quoted_name(self.at).map(quoted_word),
            b'$' if second.is_ascii_digit() => self.parameter(),
            b'$' => self.dollar_quoted(),
            b'0'..=b'9' => self.number(),
            // The second dot of a loop's `1..0x10` begins no fraction.
            b'.' if second.is_ascii_digit() && !self.bytes[..self.at].ends_with(b".") => self.number(),
            b if begins_name(b) => Ok(self.name()),
            b':' if second == b':' => Ok(self.skip(2, Token::DoubleColon)),
            b':' if second == b'=' => Ok(self.skip(2, Token::Assignment)),
            b if is_operator(b) => Ok(self.operator()),
            b => Ok(self.skip(1, punctuation(b))),
        }
    }

    fn skip(&mut self, bytes: usize, token: Token) -> Token {
        self.at += bytes;
        token
    }

    fn string(&mut self, kind: Kind, prefix: usize) -> Result<Token> {
        strings::read(self, kind, prefix).map(Token::SingleQuotedString)
    }

    fn name(&mut self) -> Token {
        let start = self.at;
        while self.at < self.bytes.len() && continues_name(self.bytes[self.at]) {
            self.at += 1;
        }
        if self.skips_words {
            return Token::Char('_');
        }
        let text = &self.sql[start..self.at];
        // The dialect reads the arguments of XMLTABLE, so sqlparser must take it for a function.
        if key_word(text).is_some_and(|k| k.word != "xmltable")
            || ACCESS_METHODS.iter().chain(&MERGE_SIDES).any(|m| text.eq_ignore_ascii_case(m))
        {
            return Token::make_word(text, None);
        }
        Token::Word(Word {
            value: truncated(text).to_owned(),
            quote_style: None,
            keyword: Keyword::NoKeyword,
        })
    }

    /// The name in quotes that begins here.
    fn quoted_name(&mut self, start: usize) -> Result<String> {
        let mut name = String::new();
        self.at += 1;
        loop {
            let from = self.at;
            while self.at < self.bytes.len() && self.bytes[self.at] != b'"' {
                self.at += 1;
            }
            name.push_str(&self.sql[from..self.at]);
            if self.at == self.bytes.len() {
                return Err(self.error("unterminated quoted identifier", start));
            }
            self.at += 1;
            if self.peek(0) != b'"' {
                break;
            }
            name.push('"');
            self.at += 1;
        }
        if name.is_empty() {
            return Err(self.error("zero-length delimited identifier", start));
        }
        Ok(name)
    }

    fn parameter(&mut self) -> Result<Token> {
        let start = self.at;
        self.at += 1;
        self.skip_digits();
        self.refuse_junk("trailing junk after parameter", start)?;
        Ok(Token::Placeholder(self.sql[start..self.at].to_owned()))
    }

    /// `$tag$text$tag$`; a dollar that begins none is a syntax error of the parser.
    fn dollar_quoted(&mut self) -> Result<Token> {
        let start = self.at;
        let mut end = start + 1;
        while self.bytes.get(end).is_some_and(|b| continues_name(*b) && *b != b'$') {
            end += 1;
        }
        if self.bytes.get(end) != Some(&b'$') {
            return Ok(self.skip(1, Token::Char('$')));
        }
        let tag = &self.sql[start..=end];
        let body = &self.sql[end + 1..];
        match body.find(tag) {
            Some(length) => {
                self.at = end + 1 + length + tag.len();
                Ok(Token::SingleQuotedString(body[..length].to_owned()))
            }
            None => {
                self.at = self.bytes.len();
                Err(self.error("unterminated dollar-quoted string", start))
            }
        }
    }

    fn skip_digits(&mut self) {
        while self.peek(0).is_ascii_digit() {
            self.at += 1;
        }
    }

    /// Skips digits with single underscores between them.
    fn skip_grouped_digits(&mut self, radix: u32) {
        let is_digit = |b: u8| char::from(b).is_digit(radix);
        while is_digit(self.peek(0)) {
            self.at += if self.peek(1) == b'_' && is_digit(self.peek(2)) { 2 } else { 1 };
        }
    }

    /// The token has decimal digits alone, whatever the spelling.
    fn number(&mut self) -> Result<Token> {
        let start = self.at;
        let radix = prefixed_radix(&self.bytes[start..]);
        if let Some(radix) = radix {
            self.at += 2 + usize::from(self.peek(2) == b'_');
            if !char::from(self.peek(0)).is_digit(radix) && !continues_name(self.peek(0)) {
                let name = match radix {
                    16 => "hexadecimal",
                    8 => "octal",
                    _ => "binary",
                };
                return Err(self.error(&format!("invalid {name} integer"), start));
            }
            self.skip_grouped_digits(radix);
            // A digit of a greater radix is junk too.
            if self.peek(0).is_ascii_digit() {
                return Err(self.error_up_to(JUNK, start, self.at + 1));
            }
        } else {
            self.skip_decimal();
        }
        self.refuse_junk(JUNK, start)?;
        let written = &self.sql[start..self.at];
        if radix.is_none() && !written.contains('_') {
            return Ok(Token::Number(written.to_owned(), false));
        }
        match plain_number(written)? {
            Some(plain) => Ok(Token::Number(plain, false)),
            None => Err(self.error(JUNK, start)),
        }
    }

    fn skip_decimal(&mut self) {
        self.skip_grouped_digits(10);
        if self.peek(0) == b'.' && self.peek(1) != b'.' {
            self.at += 1;
            self.skip_grouped_digits(10);
        }
        if matches!(self.peek(0), b'e' | b'E') {
            let sign = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(1 + sign).is_ascii_digit() {
                self.at += 1 + sign;
                self.skip_grouped_digits(10);
            }
        }
    }

    /// A name can't follow a number directly.
    fn refuse_junk(&mut self, message: &str, start: usize) -> Result<()> {
        if begins_name(self.peek(0)) { Err(self.error_up_to(message, start, self.at + 1)) } else { Ok(()) }
    }

    /// The longest run of operator characters, as far as no comment begins in it. A run of several ends with `+` or `-`
    /// only if it has a character that no operator of standard SQL has: `3>-1` compares, and `@-1` is one operator.
    fn operator(&mut self) -> Token {
        let start = self.at;
        let mut end = start;
        while end < self.bytes.len() && is_operator(self.bytes[end]) {
            if end > start && matches!(&self.bytes[end..(end + 2).min(self.bytes.len())], b"--" | b"/*") {
                break;
            }
            end += 1;
        }
        let run = &self.bytes[start..end];
        if !run.iter().any(|b| b"~!@#%^&|`?".contains(b)) {
            while end > start + 1 && matches!(self.bytes[end - 1], b'+' | b'-') {
                end -= 1;
            }
        }
        self.at = end;
        operator_token(&self.sql[start..end])
    }
}

fn quoted_word(mut value: String) -> Token {
    // The marks of stored SQL begin with a NUL, and are no identifiers.
    if !value.starts_with('\0') {
        value.truncate(truncated(&value).len());
    }
    Token::Word(Word { value, quote_style: Some('"'), keyword: Keyword::NoKeyword })
}

fn punctuation(b: u8) -> Token {
    match b {
        b'(' => Token::LParen,
        b')' => Token::RParen,
        b'[' => Token::LBracket,
        b']' => Token::RBracket,
        b',' => Token::Comma,
        b';' => Token::SemiColon,
        b'.' => Token::Period,
        b':' => Token::Colon,
        other => Token::Char(char::from(other)),
    }
}

/// sqlparser's token for an operator that it knows.
fn operator_token(operator: &str) -> Token {
    match operator {
        "+" => Token::Plus,
        "-" => Token::Minus,
        "*" => Token::Mul,
        "/" => Token::Div,
        "%" => Token::Mod,
        "^" => Token::Caret,
        "=" => Token::Eq,
        "<" => Token::Lt,
        ">" => Token::Gt,
        "<=" => Token::LtEq,
        ">=" => Token::GtEq,
        "<>" | "!=" => Token::Neq,
        "=>" => Token::RArrow,
        "||" => Token::StringConcat,
        "~" => Token::Tilde,
        "~*" => Token::TildeAsterisk,
        "!~" => Token::ExclamationMarkTilde,
        "!~*" => Token::ExclamationMarkTildeAsterisk,
        "~~" => Token::DoubleTilde,
        "~~*" => Token::DoubleTildeAsterisk,
        "!~~" => Token::ExclamationMarkDoubleTilde,
        "!~~*" => Token::ExclamationMarkDoubleTildeAsterisk,
        "&" => Token::Ampersand,
        "|" => Token::Pipe,
        "#" => Token::Sharp,
        "<<" => Token::ShiftLeft,
        ">>" => Token::ShiftRight,
        "&&" => Token::Overlap,
        "@" => Token::AtSign,
        "@>" => Token::AtArrow,
        "<@" => Token::ArrowAt,
        "@@" => Token::AtAt,
        "@?" => Token::AtQuestion,
        "->" => Token::Arrow,
        "->>" => Token::LongArrow,
        "#>" => Token::HashArrow,
        "#>>" => Token::HashLongArrow,
        "#-" => Token::HashMinus,
        "?" => Token::Question,
        "?&" => Token::QuestionAnd,
        "?|" => Token::QuestionPipe,
        "|/" => Token::PGSquareRoot,
        "||/" => Token::PGCubeRoot,
        "^@" => Token::CaretAt,
        other => Token::CustomBinaryOperator(other.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::tokens;

    fn read(sql: &str) -> String {
        match tokens(sql) {
            Ok(tokens) => {
                let shown = |t: &super::TokenWithSpan| format!("{}@{}", t.token, t.span.start.column);
                tokens.iter().map(shown).collect::<Vec<_>>().join(" ")
            }
            Err(e) => format!("{} {}: {}", e.state.code(), e.position.unwrap_or(0), e.message),
        }
    }

    #[test]
    fn operators_end_where_postgresql_ends_them() {
        assert_eq!(read("3>-1"), "3@1 >@2 -@3 1@4");
        assert_eq!(read("a<=+-1"), "a@1 <=@2 +@4 -@5 1@6");
        assert_eq!(read("@-1"), "@-@1 1@3");
        assert_eq!(read("2*--no\n3"), "2@1 *@2 3@8");
        assert_eq!(read("2*/*no /* nor this */*/3"), "2@1 *@2 3@24");
    }

    #[test]
    fn strings_go_on_behind_the_end_of_a_line() {
        assert_eq!(read("'a' -- so\n 'b' 'c'"), "'ab'@1 'c'@16");
        assert_eq!(read("E'\\xC3\\xa9\\101\\u00e9' $x$'$$x$"), "'éAé'@1 ''$'@23");
        assert_eq!(read("U&'d\\0061t!\\+000061' U&'d!0061' uescape '!'"), "'dat!a'@1 'da'@22");
        assert_eq!(read("E'\\xC3'"), "22021 1: invalid byte sequence for encoding \"UTF8\": 0xc3");
        assert_eq!(read("x 'a"), "42601 3: unterminated quoted string at or near \"'a\"");
    }

    #[test]
    fn names_and_numbers() {
        assert_eq!(read("École \"a\"\"b\" $1"), "École@1 \"a\"b\"@7 $1@14");
        assert_eq!(read("1.5e3 .5 1. a.b"), "1.5e3@1 .5@7 1.@10 a@13 .@14 b@15");
        assert_eq!(read("1_000 0x1F 0o_17 0b101 1_0.0_1"), "1000@1 31@7 15@12 5@18 10.01@24");
        assert_eq!(read("é 12ab"), "42601 3: trailing junk after numeric literal at or near \"12a\"");
        assert_eq!(read("\"\""), "42601 1: zero-length delimited identifier at or near \"\"\"\"");
    }
}
