//! Reads paths: tokens, then recursive descent.

use num_bigint::BigInt;

use super::{Arithmetic, Comparison, Expr, Flags, Method, MomentType, Path, Step};
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::regex_with;
use crate::state::SqlState;

/// How deeply expressions may stand in one another, and how many operators and steps a path may have. Printing and running
/// recurse at each of them, and the stored text has a pair of parentheses for each operator of a chain.
const DEPTH_MAX: usize = 4000;

#[derive(Clone, PartialEq, Debug)]
enum Token {
    /// A key without quotes, or a word of the language.
    Word(String),
    String(String),
    Number(String),
    Variable(String),
    Symbol(&'static str),
    End,
}

const SYMBOLS: &[&str] = &[
    "**", "&&", "||", "==", "!=", "<>", "<=", ">=", "<", ">", "!", "(", ")", "[", "]", "{", "}", "?", "@",
    "$", ".", ",", "*", "+", "-", "/", "%",
];

/// Characters that end a word.
fn is_special(c: char) -> bool {
    "?%$.[]{}()|&!=<>@#,*:-+/\\\" \t\n\r\u{c}".contains(c)
}

struct Parser {
    /// With what stood in the text, for messages.
    tokens: Vec<(Token, String)>,
    at: usize,
    depth: usize,
    /// The binary operators and steps so far.
    links: usize,
    /// Within brackets of an array, where `last` means something; within a filter, where `@` does.
    subscripts: usize,
    filters: usize,
}

impl std::str::FromStr for Path {
    type Err = SqlError;

    fn from_str(text: &str) -> Result<Path> {
        if text.trim().is_empty() {
            return Err(SqlError::invalid_text("jsonpath", text));
        }
        let mut parser =
            Parser { tokens: tokens(text)?, at: 0, depth: 0, links: 0, subscripts: 0, filters: 0 };
        let is_strict = parser.word("strict");
        if !is_strict {
            parser.word("lax");
        }
        let root = parser.or()?;
        if *parser.peek() != Token::End {
            return Err(parser.unexpected());
        }
        Ok(Path { is_lax: !is_strict, root, is_earlier: false })
    }
}

fn syntax(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message.into())
}

fn too_deep() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "jsonpath is nested too deeply")
}

fn tokens(text: &str) -> Result<Vec<(Token, String)>> {
    let mut out = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\n', '\r', '\u{c}']);
        if let Some(comment) = rest.strip_prefix("/*") {
            let end = comment.find("*/").ok_or_else(|| syntax("unexpected end of comment in jsonpath"))?;
            rest = &comment[end + 2..];
            continue;
        }
        let Some(first) = rest.chars().next() else {
            out.push((Token::End, String::new()));
            return Ok(out);
        };
        let before = rest;
        let token = if first == '"' {
            let (string, after) = quoted(rest)?;
            rest = after;
            Token::String(string)
        } else if first.is_ascii_digit()
            || (first == '.' && rest[1..].starts_with(|c: char| c.is_ascii_digit()) && !follows_value(&out))
        {
            let (number, after) = number(rest)?;
            rest = after;
            Token::Number(number)
        } else if let Some(name) =
            rest.strip_prefix('$').filter(|n| n.starts_with(|c| c == '"' || !is_special(c)))
        {
            let (name, after) = if name.starts_with('"') { quoted(name)? } else { word(name)? };
            rest = after;
            Token::Variable(name)
        } else if let Some(symbol) = SYMBOLS.iter().find(|s| rest.starts_with(**s)) {
            rest = &rest[symbol.len()..];
            Token::Symbol(symbol)
        } else if !is_special(first) || first == '\\' {
            let (word, after) = word(rest)?;
            rest = after;
            Token::Word(word)
        } else {
            return Err(syntax(format!("syntax error at or near \"{first}\" of jsonpath input")));
        };
        out.push((token, before[..before.len() - rest.len()].to_owned()));
    }
}

/// Whether a dot after these tokens begins a step, and no number.
fn follows_value(tokens: &[(Token, String)]) -> bool {
    match tokens {
        // Any other star multiplies.
        [.., (Token::Symbol("."), _), (Token::Symbol("*"), _)] => true,
        [.., (Token::Symbol(s), _)] => matches!(*s, ")" | "]" | "$" | "@" | "**" | "}"),
        _ => !tokens.is_empty(),
    }
}

/// The end of the digits that begin at `from`. Single underscores may stand between them.
fn digits(text: &str, from: usize, radix: u32) -> usize {
    let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(|b| char::from(*b).is_digit(radix));
    let mut end = from;
    while is_digit(end) || end > from && text[end..].starts_with('_') && is_digit(end + 1) {
        end += 1;
    }
    end
}

/// Reads a number, and gives it in decimal digits without underscores.
fn number(text: &str) -> Result<(String, &str)> {
    meridian_budget::tick(64);
    let radix = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => 16,
        [b'0', b'o' | b'O', ..] => 8,
        [b'0', b'b' | b'B', ..] => 2,
        _ => 10,
    };
    let start = if radix == 10 { 0 } else { 2 };
    let mut end = digits(text, start, radix);
    let is_malformed = if radix == 10 { end > 1 && text.starts_with('0') } else { end == start };
    if radix == 10 && text[end..].starts_with('.') {
        end = digits(text, end + 1, radix);
    }
    if let Some(exponent) = text[end..].strip_prefix(['e', 'E']).filter(|_| radix == 10) {
        let sign = usize::from(exponent.starts_with(['+', '-']));
        let after = digits(text, end + 1 + sign, radix);
        if after > end + 1 + sign {
            end = after;
        }
    }
    if is_malformed || text[end..].starts_with(|c: char| !is_special(c)) {
        let shown: String = text.chars().take(end + 1).collect();
        return Err(syntax(format!(
            "trailing junk after numeric literal at or near \"{shown}\" of jsonpath input"
        )));
    }
    let plain = text[start..end].replace('_', "");
    if radix == 10 {
        return Ok((plain, &text[end..]));
    }
    // The conversion takes quadratic time, and no longer number fits a numeric.
    let value =
        Some(plain).filter(|p| p.len() < 1 << 19).and_then(|p| BigInt::parse_bytes(p.as_bytes(), radix));
    let overflow = || SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format");
    Ok((value.ok_or_else(overflow)?.to_string(), &text[end..]))
}

/// A word, whose special characters may stand behind backslashes.
fn word(text: &str) -> Result<(String, &str)> {
    meridian_budget::tick(64);
    let mut out = String::new();
    let mut rest = text;
    loop {
        match rest.chars().next() {
            Some('\\') => rest = escape(rest, &mut out)?,
            Some(c) if !is_special(c) => {
                out.push(c);
                rest = &rest[c.len_utf8()..];
            }
            _ => return Ok((out, rest)),
        }
    }
}

fn quoted(text: &str) -> Result<(String, &str)> {
    meridian_budget::tick(64);
    let mut out = String::new();
    let mut rest = &text[1..];
    loop {
        match rest.chars().next() {
            None => return Err(syntax("unterminated quoted string at or near \"\"\" of jsonpath input")),
            Some('"') => return Ok((out, &rest[1..])),
            Some('\\') => rest = escape(rest, &mut out)?,
            Some(c) => {
                out.push(c);
                rest = &rest[c.len_utf8()..];
            }
        }
    }
}

/// Reads an escape sequence, and what is behind it.
fn escape<'t>(text: &'t str, out: &mut String) -> Result<&'t str> {
    let invalid = || syntax("invalid escape sequence at or near \"\\\" of jsonpath input");
    let code = |digits: &str| {
        let code = u32::from_str_radix(digits, 16).map_err(|_| invalid())?;
        if code == 0 {
            let message = "unsupported Unicode escape sequence";
            return Err(SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
                .with_detail("\\u0000 cannot be converted to text."));
        }
        Ok(code)
    };
    let letter = text[1..].chars().next().ok_or_else(invalid)?;
    let rest = &text[1 + letter.len_utf8()..];
    match letter {
        'b' => out.push('\u{8}'),
        'f' => out.push('\u{c}'),
        'n' => out.push('\n'),
        'r' => out.push('\r'),
        't' => out.push('\t'),
        'v' => out.push('\u{b}'),
        'x' => {
            let digits = rest.get(..2).ok_or_else(invalid)?;
            out.push(char::from_u32(code(digits)?).ok_or_else(invalid)?);
            return Ok(&rest[2..]);
        }
        'u' if rest.starts_with('{') => {
            let end = rest.find('}').ok_or_else(invalid)?;
            out.push(char::from_u32(code(&rest[1..end])?).ok_or_else(invalid)?);
            return Ok(&rest[end + 1..]);
        }
        'u' => {
            let first = code(rest.get(..4).ok_or_else(invalid)?)?;
            let unpaired = || {
                SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type jsonpath")
                    .with_detail("Unicode low surrogate must follow a high surrogate.")
            };
            if !(0xd800..0xdc00).contains(&first) {
                out.push(char::from_u32(first).ok_or_else(unpaired)?);
                return Ok(&rest[4..]);
            }
            let second = rest[4..].strip_prefix("\\u").and_then(|r| r.get(..4)).ok_or_else(unpaired)?;
            let second = code(second)?.checked_sub(0xdc00).filter(|low| *low < 0x400).ok_or_else(unpaired)?;
            out.push(char::from_u32(0x10000 + ((first - 0xd800) << 10) + second).ok_or_else(invalid)?);
            return Ok(&rest[10..]);
        }
        other => out.push(other),
    }
    Ok(rest)
}

impl Parser {
    fn peek(&self) -> &Token {
        &self.tokens[self.at].0
    }

    fn next(&mut self) -> Token {
        meridian_budget::tick(64);
        let token = self.tokens[self.at].0.clone();
        self.at = (self.at + 1).min(self.tokens.len() - 1);
        token
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        let found = matches!(self.peek(), Token::Symbol(s) if *s == symbol);
        if found {
            self.next();
        }
        found
    }

    /// Words of the language are read in any case, but for `true`, `false` and `null`.
    fn word(&mut self, word: &str) -> bool {
        let found = matches!(self.peek(), Token::Word(w) if w.eq_ignore_ascii_case(word));
        if found {
            self.next();
        }
        found
    }

    fn expect(&mut self, symbol: &str) -> Result<()> {
        if self.symbol(symbol) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> SqlError {
        match &self.tokens[self.at] {
            (Token::End, _) => syntax("syntax error at end of jsonpath input"),
            (_, text) => syntax(format!("syntax error at or near \"{text}\" of jsonpath input")),
        }
    }

    fn within<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return Err(too_deep());
        }
        self.depth += 1;
        let done = read(self);
        self.depth -= 1;
        done
    }

    /// Counts an operator or a step. A loop reads them, but each deepens the tree.
    fn link(&mut self) -> Result<()> {
        self.links += 1;
        if self.links < DEPTH_MAX { Ok(()) } else { Err(too_deep()) }
    }

    fn or(&mut self) -> Result<Expr> {
        self.within(|p| {
            let mut left = p.and()?;
            while p.symbol("||") {
                p.link()?;
                left = Expr::Or(p.predicate(left)?, p.and_predicate()?);
            }
            Ok(left)
        })
    }

    fn and(&mut self) -> Result<Expr> {
        let mut left = self.comparison()?;
        while self.symbol("&&") {
            self.link()?;
            let right = self.comparison()?;
            left = Expr::And(self.predicate(left)?, self.predicate(right)?);
        }
        Ok(left)
    }

    fn and_predicate(&mut self) -> Result<Box<Expr>> {
        let right = self.and()?;
        self.predicate(right)
    }

    /// What stands where a condition must.
    fn predicate(&self, e: Expr) -> Result<Box<Expr>> {
        if e.is_predicate() { Ok(Box::new(e)) } else { Err(self.unexpected()) }
    }

    fn comparison(&mut self) -> Result<Expr> {
        if self.symbol("!") {
            if !matches!(self.peek(), Token::Symbol("("))
                && !matches!(self.peek(), Token::Word(w) if w.eq_ignore_ascii_case("exists"))
            {
                return Err(self.unexpected());
            }
            let inner = self.primary()?;
            return Ok(Expr::Not(self.predicate(inner)?));
        }
        let left = self.sum()?;
        let comparisons = [
            ("==", Comparison::Equal),
            ("!=", Comparison::Unequal),
            ("<>", Comparison::Unequal),
            ("<=", Comparison::LessOrEqual),
            (">=", Comparison::GreaterOrEqual),
            ("<", Comparison::Less),
            (">", Comparison::Greater),
        ];
        for (symbol, comparison) in comparisons {
            if self.symbol(symbol) {
                let right = self.sum()?;
                return Ok(Expr::Compare(comparison, Box::new(left), Box::new(right)));
            }
        }
        if self.word("starts") {
            if !self.word("with") {
                return Err(self.unexpected());
            }
            let initial = match self.next() {
                Token::String(s) => Expr::String(s),
                Token::Variable(v) => Expr::Variable(v),
                _ => {
                    self.at -= 1;
                    return Err(self.unexpected());
                }
            };
            return Ok(Expr::StartsWith(Box::new(left), Box::new(initial)));
        }
        if self.word("like_regex") {
            let Token::String(pattern) = self.peek().clone() else { return Err(self.unexpected()) };
            self.next();
            let mut flags = Flags::default();
            if self.word("flag") {
                let Token::String(letters) = self.peek().clone() else { return Err(self.unexpected()) };
                self.next();
                flags = read_flags(&letters)?;
            }
            regex_with(&pattern, &flags.options())?;
            return Ok(Expr::LikeRegex { text: Box::new(left), pattern, flags });
        }
        if left.is_predicate() && self.word("is") {
            return if self.word("unknown") {
                Ok(Expr::IsUnknown(Box::new(left)))
            } else {
                Err(self.unexpected())
            };
        }
        Ok(left)
    }

    fn sum(&mut self) -> Result<Expr> {
        let mut left = self.product()?;
        loop {
            let op = match self.peek() {
                Token::Symbol("+") => Arithmetic::Add,
                Token::Symbol("-") => Arithmetic::Subtract,
                _ => return Ok(left),
            };
            self.next();
            self.link()?;
            left = Expr::Arithmetic(op, Box::new(left), Box::new(self.product()?));
        }
    }

    fn product(&mut self) -> Result<Expr> {
        let mut left = self.signed()?;
        loop {
            let op = match self.peek() {
                Token::Symbol("*") => Arithmetic::Multiply,
                Token::Symbol("/") => Arithmetic::Divide,
                Token::Symbol("%") => Arithmetic::Remainder,
                _ => return Ok(left),
            };
            self.next();
            self.link()?;
            left = Expr::Arithmetic(op, Box::new(left), Box::new(self.signed()?));
        }
    }

    fn signed(&mut self) -> Result<Expr> {
        let sign = match self.peek() {
            Token::Symbol("+") => Arithmetic::Add,
            Token::Symbol("-") => Arithmetic::Subtract,
            _ => return self.primary(),
        };
        self.next();
        let operand = self.within(Self::signed)?;
        Ok(match (sign, operand) {
            (Arithmetic::Subtract, Expr::Number(v)) => Expr::Number(v.neg()),
            (Arithmetic::Add, Expr::Number(v)) => Expr::Number(v),
            (sign, operand) => Expr::Sign(sign, Box::new(operand)),
        })
    }

    fn primary(&mut self) -> Result<Expr> {
        let start = self.at;
        let head = match self.next() {
            Token::String(s) => Expr::String(s),
            Token::Number(n) => Expr::Number(n.parse()?),
            Token::Variable(name) => Expr::Variable(name),
            Token::Symbol("$") => Expr::Root,
            Token::Symbol("@") if self.filters > 0 => Expr::Current,
            Token::Symbol("@") => return Err(syntax("@ is not allowed in root expressions")),
            Token::Symbol("(") => {
                let inner = self.or()?;
                self.expect(")")?;
                inner
            }
            Token::Word(w) if w == "null" => Expr::Null,
            Token::Word(w) if w == "true" => Expr::Bool(true),
            Token::Word(w) if w == "false" => Expr::Bool(false),
            Token::Word(w) if w.eq_ignore_ascii_case("exists") => {
                self.expect("(")?;
                let inner = self.or()?;
                self.expect(")")?;
                return Ok(Expr::Exists(Box::new(inner)));
            }
            Token::Word(w) if w.eq_ignore_ascii_case("last") => {
                if self.subscripts == 0 {
                    return Err(syntax("LAST is allowed only in array subscripts"));
                }
                Expr::Last
            }
            _ => {
                self.at = start;
                return Err(self.unexpected());
            }
        };
        let mut steps = Vec::new();
        while let Some(step) = self.step()? {
            self.link()?;
            steps.push(step);
        }
        Ok(if steps.is_empty() { head } else { Expr::Steps(Box::new(head), steps) })
    }

    fn step(&mut self) -> Result<Option<Step>> {
        if self.symbol("?") {
            self.expect("(")?;
            self.filters += 1;
            let condition = self.or();
            self.filters -= 1;
            let condition = *self.predicate(condition?)?;
            self.expect(")")?;
            return Ok(Some(Step::Filter(condition)));
        }
        if self.symbol("[") {
            if self.symbol("*") {
                self.expect("]")?;
                return Ok(Some(Step::AnyElement));
            }
            self.subscripts += 1;
            let elements = self.elements();
            self.subscripts -= 1;
            self.expect("]")?;
            return Ok(Some(Step::Elements(elements?)));
        }
        if !self.symbol(".") {
            return Ok(None);
        }
        if self.symbol("**") {
            return self.levels().map(Some);
        }
        if self.symbol("*") {
            return Ok(Some(Step::AnyKey));
        }
        let key = match self.peek().clone() {
            Token::Word(key) => key,
            Token::String(key) => {
                self.next();
                return Ok(Some(Step::Key(key)));
            }
            _ => return Err(self.unexpected()),
        };
        self.next();
        if !self.symbol("(") {
            return Ok(Some(Step::Key(key)));
        }
        if key.eq_ignore_ascii_case("datetime") {
            let template =
                if let Token::String(template) = self.peek() { Some(template.clone()) } else { None };
            if template.is_some() {
                self.next();
            }
            self.expect(")")?;
            return Ok(Some(Step::DateTime(template)));
        }
        if let Some(to) = MomentType::ALL.into_iter().find(|to| key.eq_ignore_ascii_case(to.method())) {
            let has_precision = to != MomentType::Date && matches!(self.peek(), Token::Number(_));
            let precision = if has_precision { Some(self.integer()?) } else { None };
            self.expect(")")?;
            return Ok(Some(Step::Moment(to, precision)));
        }
        if key.eq_ignore_ascii_case("decimal") {
            return self.modifiers().map(|modifiers| Some(Step::Decimal(modifiers)));
        }
        let method = Method::ALL.iter().find(|(name, _)| key.eq_ignore_ascii_case(name));
        let Some((_, method)) = method else {
            self.at -= 1;
            return Err(self.unexpected());
        };
        self.expect(")")?;
        Ok(Some(Step::Method(*method)))
    }

    fn integer(&mut self) -> Result<Decimal> {
        let number = match self.peek() {
            Token::Number(n) if n.bytes().all(|b| b.is_ascii_digit()) => n.parse::<Decimal>()?,
            _ => return Err(self.unexpected()),
        };
        self.next();
        Ok(number)
    }

    /// Behind `.decimal(`
    fn modifiers(&mut self) -> Result<Vec<Decimal>> {
        let mut all = Vec::new();
        while !self.symbol(")") {
            if !all.is_empty() {
                self.expect(",")?;
            }
            let is_negative = !self.symbol("+") && self.symbol("-");
            let number = self.integer()?;
            all.push(if is_negative { number.neg() } else { number });
        }
        if all.len() > 2 {
            return Err(syntax("invalid input syntax for type jsonpath")
                .with_detail(".decimal() can only have an optional precision[,scale]."));
        }
        Ok(all)
    }

    fn elements(&mut self) -> Result<Vec<(Expr, Option<Expr>)>> {
        let mut all = Vec::new();
        loop {
            let from = self.sum()?;
            let to = if self.word("to") { Some(self.sum()?) } else { None };
            all.push((from, to));
            if !self.symbol(",") {
                return Ok(all);
            }
        }
    }

    /// Behind `.**`
    fn levels(&mut self) -> Result<Step> {
        if !self.symbol("{") {
            return Ok(Step::Levels(Some(0), None));
        }
        let from = self.level()?;
        let to = if self.word("to") { self.level()? } else { from };
        self.expect("}")?;
        Ok(Step::Levels(from, to))
    }

    fn level(&mut self) -> Result<Option<u32>> {
        if self.word("last") {
            return Ok(None);
        }
        let Token::Number(n) = self.peek() else { return Err(self.unexpected()) };
        let level = n.parse().map_err(|_| self.unexpected())?;
        self.next();
        Ok(Some(level))
    }
}

impl Expr {
    /// Whether it yields true, false or unknown.
    pub(super) fn is_predicate(&self) -> bool {
        matches!(
            self,
            Expr::Compare(..)
                | Expr::And(..)
                | Expr::Or(..)
                | Expr::Not(_)
                | Expr::IsUnknown(_)
                | Expr::Exists(_)
                | Expr::StartsWith(..)
                | Expr::LikeRegex { .. }
        )
    }
}

fn read_flags(letters: &str) -> Result<Flags> {
    let mut flags = Flags::default();
    for letter in letters.chars() {
        match letter {
            'i' => flags.ignores_case = true,
            's' => flags.dot_all = true,
            'm' => flags.multi_line = true,
            'q' => flags.is_literal = true,
            'x' if letters.contains('q') => flags.is_expanded = true,
            'x' => {
                let message = "XQuery \"x\" flag (expanded regular expressions) is not implemented";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            other => {
                let detail = format!("Unrecognized flag character \"{other}\" in LIKE_REGEX predicate.");
                return Err(syntax("invalid input syntax for type jsonpath").with_detail(detail));
            }
        }
    }
    Ok(flags)
}
