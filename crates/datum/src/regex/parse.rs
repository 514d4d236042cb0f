//! Reads PostgreSQL's three flavours of regular expressions: advanced, extended and basic.

use super::ast::{Alternatives, Assertion, Atom, Piece, Prefer};
use super::class::{Class, Items, Name};
use super::{Flavour, Syntax, invalid};
use crate::error::Result;

/// The most that a bound may say.
const MAX_REPEAT: u32 = 255;
/// The greatest code that an escape may have.
const MAX_CODE: u32 = 0x7fff_fffe;
/// How deep groups may stand in each other.
const MAX_DEPTH: usize = 400;

pub(super) struct Parser<'a> {
    rest: &'a str,
    syntax: Syntax,
    /// Groups opened so far.
    groups: usize,
    /// Groups closed so far, which back references may name.
    closed: Vec<bool>,
    depth: usize,
    /// Within look-around, where parentheses don't capture.
    looks: bool,
}

/// Reads an expression; answers how many groups capture.
pub(super) fn parse(pattern: &str, syntax: Syntax) -> Result<(Alternatives, usize)> {
    let mut parser = Parser { rest: pattern, syntax, groups: 0, closed: vec![true], depth: 0, looks: false };
    if syntax.flavour != Flavour::Literal {
        parser.directors()?;
    }
    if parser.syntax.flavour == Flavour::Literal {
        let folds = parser.syntax.insensitive;
        let pieces = parser.rest.chars().map(|c| Piece::once(Atom::Class(Class::one(c, folds)))).collect();
        return Ok((vec![pieces], 0));
    }
    let alternatives = parser.alternatives()?;
    if !parser.rest.is_empty() {
        return Err(invalid("parentheses () not balanced"));
    }
    Ok((alternatives, parser.groups))
}

impl Parser<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn take(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn eat(&mut self, text: &str) -> bool {
        let after = self.rest.strip_prefix(text);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// What an expression may begin with: `***:`, `***=`, and options as in `(?i)`.
    fn directors(&mut self) -> Result<()> {
        if self.eat("***=") {
            self.syntax.flavour = Flavour::Literal;
            return Ok(());
        }
        if self.eat("***:") {
            self.syntax.flavour = Flavour::Advanced;
        } else if self.rest.starts_with("***") {
            return Err(invalid("quantifier operand invalid"));
        }
        let is_option = |rest: &str| {
            rest.strip_prefix("(?").is_some_and(|r| r.starts_with(|c: char| c.is_ascii_alphabetic()))
        };
        if self.syntax.flavour == Flavour::Advanced && is_option(self.rest) {
            self.rest = &self.rest[2..];
            loop {
                match self.take() {
                    Some(')') => break,
                    Some(c) if self.syntax.set(c) => {}
                    _ => return Err(invalid("invalid embedded option")),
                }
            }
        }
        Ok(())
    }

    fn is(&self, flavour: Flavour) -> bool {
        self.syntax.flavour == flavour
    }

    /// Comments, and in expanded syntax white space.
    fn skip(&mut self) -> Result<()> {
        loop {
            if self.syntax.expanded {
                self.rest = self.rest.trim_start_matches(crate::characters::is_space);
                if self.rest.starts_with('#') {
                    self.rest = self.rest.find('\n').map_or("", |end| &self.rest[end..]);
                    continue;
                }
            }
            if !self.is(Flavour::Advanced) || !self.eat("(?#") {
                return Ok(());
            }
            self.rest = self.rest.find(')').map_or("", |end| &self.rest[end + 1..]);
        }
    }

    /// Whether the next token closes a group.
    fn at_close(&self) -> bool {
        if self.is(Flavour::Basic) { self.rest.starts_with("\\)") } else { self.rest.starts_with(')') }
    }

    fn alternatives(&mut self) -> Result<Alternatives> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(super::too_complex());
        }
        let mut all = vec![self.branch()?];
        while !self.is(Flavour::Basic) && self.eat("|") {
            all.push(self.branch()?);
        }
        self.depth -= 1;
        Ok(all)
    }

    fn branch(&mut self) -> Result<Vec<Piece>> {
        let mut pieces = Vec::new();
        loop {
            self.skip()?;
            let ends = self.rest.is_empty()
                || !self.is(Flavour::Basic) && self.rest.starts_with('|')
                || self.at_close() && (self.depth > 1 || !self.is(Flavour::Extended));
            if ends {
                return Ok(pieces);
            }
            let atom = self.atom(pieces.is_empty())?;
            if matches!(atom, Atom::Assertion(_) | Atom::Look { .. }) {
                pieces.push(Piece::once(atom));
                continue;
            }
            self.skip()?;
            pieces.push(self.quantified(atom)?);
        }
    }

    fn quantified(&mut self, atom: Atom) -> Result<Piece> {
        meridian_budget::tick(64);
        let basic = self.is(Flavour::Basic);
        let (min, max, chooses) = if self.eat("*") {
            (0, None, true)
        } else if !basic && self.eat("+") {
            (1, None, true)
        } else if !basic && self.eat("?") {
            (0, Some(1), true)
        } else if basic && self.eat("\\{") || !basic && self.at_bound() && self.eat("{") {
            self.bound()?
        } else {
            return Ok(Piece::once(atom));
        };
        let lazy = self.is(Flavour::Advanced) && self.eat("?");
        let prefers = chooses.then_some(if lazy { Prefer::Shortest } else { Prefer::Longest });
        Ok(Piece { atom, min, max, prefers })
    }

    /// A text without the white space that expanded syntax allows at its start.
    fn trimmed<'t>(&self, text: &'t str) -> &'t str {
        if self.syntax.expanded { text.trim_start_matches(crate::characters::is_space) } else { text }
    }

    /// A brace begins a bound only before a digit.
    fn at_bound(&self) -> bool {
        self.rest.strip_prefix('{').is_some_and(|r| self.trimmed(r).starts_with(|c: char| c.is_ascii_digit()))
    }

    /// `3}`, `3,}`, `3,5}`: least, most, and whether there is a choice.
    fn bound(&mut self) -> Result<(u32, Option<u32>, bool)> {
        let number = |parser: &mut Self| {
            let end = parser.rest.bytes().take_while(u8::is_ascii_digit).count();
            let (digits, after) = parser.rest.split_at(end);
            parser.rest = parser.trimmed(after);
            digits.parse().ok().filter(|n| *n <= MAX_REPEAT)
        };
        let bad = || invalid("invalid repetition count(s)");
        self.rest = self.trimmed(self.rest);
        // Only a basic expression gets here without a digit.
        let has_least = self.rest.starts_with(|c: char| c.is_ascii_digit());
        let min = if has_least { number(self).ok_or_else(bad)? } else { 0 };
        let (max, chooses) = if self.eat(",") {
            self.rest = self.trimmed(self.rest);
            let open = !self.rest.starts_with(|c: char| c.is_ascii_digit());
            (if open { None } else { Some(number(self).ok_or_else(bad)?) }, true)
        } else {
            (Some(min), false)
        };
        let close = if self.is(Flavour::Basic) { "\\}" } else { "}" };
        if max.is_some_and(|m| m < min) || !self.eat(close) {
            return Err(bad());
        }
        Ok((min, max, chooses))
    }

    fn plain(&self, c: char) -> Atom {
        Atom::Class(Class::one(c, self.syntax.insensitive))
    }

    fn any(&self) -> Atom {
        let newline = self.syntax.stops_at_newline;
        Atom::Class(Class::new(Items { negated: true, without_newline: newline, ..Items::default() }))
    }

    fn named(&self, name: Name, negated: bool) -> Atom {
        let folds = self.syntax.insensitive;
        Atom::Class(Class::new(Items { names: vec![(name, negated)], folds, ..Items::default() }))
    }

    fn line_start(&self) -> Atom {
        Atom::Assertion(if self.syntax.anchors_lines { Assertion::LineStart } else { Assertion::TextStart })
    }

    fn line_end(&self) -> Atom {
        Atom::Assertion(if self.syntax.anchors_lines { Assertion::LineEnd } else { Assertion::TextEnd })
    }

    /// Reads an atom; `first` says that it begins a branch, where a basic expression's star means itself.
    fn atom(&mut self, first: bool) -> Result<Atom> {
        if self.is(Flavour::Basic) {
            return self.basic_atom(first);
        }
        let bad_operand = || invalid("quantifier operand invalid");
        if self.at_bound() {
            return Err(bad_operand());
        }
        match self.take().expect("a branch ends with the text") {
            '*' | '+' | '?' => Err(bad_operand()),
            '^' => Ok(self.line_start()),
            '$' => Ok(self.line_end()),
            '.' => Ok(self.any()),
            '(' => self.parenthesis(")"),
            '[' => self.bracket(),
            '\\' => self.escape(),
            c => Ok(self.plain(c)),
        }
    }

    fn basic_atom(&mut self, first: bool) -> Result<Atom> {
        match self.take().expect("a branch ends with the text") {
            '^' if first => Ok(self.line_start()),
            '$' if self.rest.is_empty() || self.at_close() => Ok(self.line_end()),
            '.' => Ok(self.any()),
            '[' => self.bracket(),
            '\\' => match self.take() {
                None => Err(invalid("invalid escape \\ sequence")),
                Some('(') => self.parenthesis("\\)"),
                Some('{') => Err(invalid("quantifier operand invalid")),
                Some('<') => Ok(Atom::Assertion(Assertion::WordStart)),
                Some('>') => Ok(Atom::Assertion(Assertion::WordEnd)),
                Some(d @ '1'..='9') => self.back_reference(d as usize - '0' as usize),
                Some(c) => Ok(self.plain(c)),
            },
            c => Ok(self.plain(c)),
        }
    }

    /// What follows an opening parenthesis, up to and with the closing one.
    fn parenthesis(&mut self, close: &str) -> Result<Atom> {
        let advanced = self.is(Flavour::Advanced);
        let mut look = None;
        let mut captures = !self.looks;
        if advanced && self.eat("?") {
            captures = false;
            let kinds = [("=", true, false), ("!", true, true), ("<=", false, false), ("<!", false, true)];
            look = kinds.into_iter().find(|(mark, ..)| self.eat(mark));
            if look.is_none() && !self.eat(":") {
                return Err(invalid("quantifier operand invalid"));
            }
        }
        let group = captures.then(|| {
            self.groups += 1;
            self.closed.push(false);
            self.groups
        });
        let outside = self.looks;
        self.looks |= look.is_some();
        let inner = self.alternatives()?;
        self.looks = outside;
        if !self.eat(close) {
            return Err(invalid("parentheses () not balanced"));
        }
        if let Some(group) = group {
            self.closed[group] = true;
        }
        Ok(match look {
            Some((_, ahead, negated)) => Atom::Look { ahead, negated, inner },
            None => Atom::Group(group, inner),
        })
    }

    fn back_reference(&self, group: usize) -> Result<Atom> {
        if self.looks || group == 0 || self.closed.get(group) != Some(&true) {
            return Err(invalid("invalid backreference number"));
        }
        Ok(Atom::BackReference { group, folds: self.syntax.insensitive })
    }

    /// What follows a backslash outside of brackets.
    fn escape(&mut self) -> Result<Atom> {
        let Some(c) = self.peek() else { return Err(invalid("invalid escape \\ sequence")) };
        if !self.is(Flavour::Advanced) || !c.is_ascii_alphanumeric() {
            self.take();
            return Ok(self.plain(c));
        }
        let assertion = match c {
            'A' => Some(Assertion::TextStart),
            'Z' => Some(Assertion::TextEnd),
            'm' => Some(Assertion::WordStart),
            'M' => Some(Assertion::WordEnd),
            'y' => Some(Assertion::WordBoundary),
            'Y' => Some(Assertion::NoWordBoundary),
            _ => None,
        };
        if let Some(assertion) = assertion {
            self.take();
            return Ok(Atom::Assertion(assertion));
        }
        if let Some((name, negated)) = class_escape(c) {
            self.take();
            return Ok(self.named(name, negated));
        }
        if matches!(c, '1'..='9') {
            let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
            let number: usize = self.rest[..digits].parse().unwrap_or(usize::MAX);
            // More digits than there are groups are an octal number.
            if digits == 1 || number <= self.groups {
                self.rest = &self.rest[digits..];
                return self.back_reference(number);
            }
        }
        let code = self.character_escape()?;
        Ok(char::from_u32(code).map_or_else(|| Atom::Class(Class::new(Items::default())), |c| self.plain(c)))
    }

    /// The code that an escape writes: `\t`, `\u00e9`, `\101`. It need not be that of a character.
    fn character_escape(&mut self) -> Result<u32> {
        let bad = || invalid("invalid escape \\ sequence");
        let before = self.rest;
        Ok(u32::from(match self.take().ok_or_else(bad)? {
            'a' => '\x07',
            'b' => '\x08',
            'B' => '\\',
            'e' => '\x1b',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            'c' => return Ok(u32::from(self.take().ok_or_else(bad)?) & 31),
            'u' => return self.digits(16, 4, 4),
            'U' => return self.digits(16, 8, 8),
            'x' => return self.digits(16, 1, 255),
            first @ '0'..='9' => {
                self.rest = before;
                // An octal code has at most eight bits. A further digit stands for itself.
                return self.digits(8, 1, if first < '4' { 3 } else { 2 });
            }
            c if c.is_ascii_alphanumeric() => return Err(bad()),
            c => c,
        }))
    }

    fn digits(&mut self, radix: u32, least: usize, most: usize) -> Result<u32> {
        let count = self.rest.chars().take(most).take_while(|c| c.is_digit(radix)).count();
        let (digits, after) = self.rest.split_at(count);
        self.rest = after;
        let value =
            u32::from_str_radix(digits, radix).ok().filter(|code| count >= least && *code <= MAX_CODE);
        value.ok_or_else(|| invalid("invalid escape \\ sequence"))
    }

    /// A bracket expression behind its opening bracket.
    fn bracket(&mut self) -> Result<Atom> {
        for (text, assertion) in [("[:<:]]", Assertion::WordStart), ("[:>:]]", Assertion::WordEnd)] {
            if self.eat(text) {
                return Ok(Atom::Assertion(assertion));
            }
        }
        let mut items = Items { folds: self.syntax.insensitive, ..Items::default() };
        if self.eat("^") {
            items.negated = true;
            items.without_newline = self.syntax.stops_at_newline;
        }
        let unbalanced = || invalid("brackets [] not balanced");
        let mut first = true;
        loop {
            if self.rest.is_empty() {
                return Err(unbalanced());
            }
            if !first && self.eat("]") {
                return Ok(Atom::Class(Class::new(items)));
            }
            let is_hyphen = self.rest.starts_with('-');
            if is_hyphen && !first && !self.rest.starts_with("-]") {
                return Err(invalid("invalid character range"));
            }
            first = false;
            let Some(start) = self.bracket_item(&mut items)? else { continue };
            let ranges = self.rest.starts_with('-') && !self.rest.starts_with("-]");
            if !ranges {
                items.ranges.extend(characters(start, start));
                continue;
            }
            self.take();
            let end = if self.eat("-") { Some(u32::from('-')) } else { self.bracket_item(&mut items)? };
            match end {
                Some(end) if start <= end => items.ranges.extend(characters(start, end)),
                _ => return Err(invalid("invalid character range")),
            }
        }
    }

    /// One code of a bracket expression, or `None` where a class was added.
    fn bracket_item(&mut self, items: &mut Items) -> Result<Option<u32>> {
        let rest = self.rest;
        for (open, close) in [("[:", ":]"), ("[.", ".]"), ("[=", "=]")] {
            let Some(inside) = rest.strip_prefix(open) else { continue };
            let (name, after) =
                inside.split_once(close).ok_or_else(|| invalid("brackets [] not balanced"))?;
            self.rest = after;
            if open == "[:" {
                let name = Name::parse(name).ok_or_else(|| invalid("invalid character class"))?;
                items.names.push((name, false));
                return Ok(None);
            }
            let mut chars = name.chars();
            return match (chars.next(), chars.next()) {
                (Some(c), None) => Ok(Some(u32::from(c))),
                _ => collating_element(name)
                    .map(|c| Some(u32::from(c)))
                    .ok_or_else(|| invalid("invalid collating element")),
            };
        }
        match self.take() {
            Some('\\') if self.is(Flavour::Advanced) => match self.peek().and_then(class_escape) {
                Some(named) => {
                    self.take();
                    items.names.push(named);
                    Ok(None)
                }
                None => self.character_escape().map(Some),
            },
            Some(c) => Ok(Some(u32::from(c))),
            None => Err(invalid("brackets [] not balanced")),
        }
    }
}

/// The first and the last character among some codes. Surrogates and codes beyond Unicode occur in no text.
fn characters(first: u32, last: u32) -> Option<(char, char)> {
    let first = if (0xd800..0xe000).contains(&first) { '\u{e000}' } else { char::from_u32(first)? };
    let last = char::from_u32(last.min(u32::from(char::MAX))).unwrap_or('\u{d7ff}');
    (first <= last).then_some((first, last))
}

fn class_escape(c: char) -> Option<(Name, bool)> {
    Some(match c {
        'd' => (Name::Digit, false),
        's' => (Name::Space, false),
        'w' => (Name::Word, false),
        'D' => (Name::Digit, true),
        'S' => (Name::Space, true),
        'W' => (Name::Word, true),
        _ => return None,
    })
}

/// A character by its name in POSIX's portable character set.
fn collating_element(name: &str) -> Option<char> {
    const NAMES: &[(&str, char)] = &[
        ("alert", '\x07'),
        ("backspace", '\x08'),
        ("tab", '\t'),
        ("newline", '\n'),
        ("vertical-tab", '\x0b'),
        ("form-feed", '\x0c'),
        ("carriage-return", '\r'),
        ("space", ' '),
        ("exclamation-mark", '!'),
        ("quotation-mark", '"'),
        ("number-sign", '#'),
        ("dollar-sign", '$'),
        ("percent-sign", '%'),
        ("ampersand", '&'),
        ("apostrophe", '\''),
        ("left-parenthesis", '('),
        ("right-parenthesis", ')'),
        ("asterisk", '*'),
        ("plus-sign", '+'),
        ("comma", ','),
        ("hyphen", '-'),
        ("hyphen-minus", '-'),
        ("period", '.'),
        ("full-stop", '.'),
        ("slash", '/'),
        ("solidus", '/'),
        ("zero", '0'),
        ("one", '1'),
        ("two", '2'),
        ("three", '3'),
        ("four", '4'),
        ("five", '5'),
        ("six", '6'),
        ("seven", '7'),
        ("eight", '8'),
        ("nine", '9'),
        ("colon", ':'),
        ("semicolon", ';'),
        ("less-than-sign", '<'),
        ("equals-sign", '='),
        ("greater-than-sign", '>'),
        ("question-mark", '?'),
        ("commercial-at", '@'),
        ("left-square-bracket", '['),
        ("backslash", '\\'),
        ("reverse-solidus", '\\'),
        ("right-square-bracket", ']'),
        ("circumflex", '^'),
        ("circumflex-accent", '^'),
        ("underscore", '_'),
        ("low-line", '_'),
        ("grave-accent", '`'),
        ("left-brace", '{'),
        ("left-curly-bracket", '{'),
        ("vertical-line", '|'),
        ("right-brace", '}'),
        ("right-curly-bracket", '}'),
        ("tilde", '~'),
        ("DEL", '\x7f'),
    ];
    // The first characters of ASCII. The last four of them also count down from `IS4`.
    const CONTROLS: &str = "NUL SOH STX ETX EOT ENQ ACK BEL BS HT LF VT FF CR SO SI \
        DLE DC1 DC2 DC3 DC4 NAK SYN ETB CAN EM SUB ESC FS GS RS US";
    let controls = CONTROLS.split(' ').zip('\0'..' ').chain("IS4 IS3 IS2 IS1".split(' ').zip('\x1c'..' '));
    NAMES.iter().copied().chain(controls).find(|(known, _)| *known == name).map(|(_, c)| c)
}
