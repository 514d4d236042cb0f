//! The text of queries: `'fat' & ( 'cat':*A | 'rat' )`.

use std::fmt;

use crate::characters::{is_letter, is_space};
use crate::document::{WORD_BYTES_MAX, Weight};
use crate::document_text::{Style, Words, is_operator, write_quoted};
use crate::error::{Result, syntax, too_large};
use crate::query::{Item, Part, Query, Word, check_distance};

/// Puts the parts that a word of a query's text means behind others.
pub(crate) type Push<'f> = &'f mut dyn FnMut(&mut Vec<Part>, &str, u8, bool) -> Result<()>;

/// How strongly an operator binds.
fn priority(operator: &Item) -> u8 {
    match operator {
        Item::Or => 1,
        Item::And => 2,
        Item::Phrase(_) => 3,
        Item::Not => 4,
        Item::Word(_) => 5,
    }
}

/// Brings operators behind their operands.
#[derive(Default)]
pub(crate) struct Postfix {
    pub(crate) parts: Vec<Part>,
    /// Operators that wait for their right operand; `None` for an open parenthesis.
    waiting: Vec<Option<Item>>,
}

impl Postfix {
    pub(crate) fn operator(&mut self, operator: Item) {
        meridian_budget::tick(64);
        let own = priority(&operator);
        while let Some(Some(before)) = self.waiting.last() {
            // `!` binds to the right, so one of them does not end another.
            if own > priority(before) || (operator == Item::Not && own == priority(before)) {
                break;
            }
            self.parts.extend(self.waiting.pop().flatten().map(Part::Item));
        }
        self.waiting.push(Some(operator));
    }

    pub(crate) fn open(&mut self) {
        self.waiting.push(None);
    }

    /// Ends a parenthesis. `false` if none is open.
    pub(crate) fn close(&mut self) -> bool {
        while let Some(before) = self.waiting.pop() {
            match before {
                Some(operator) => self.parts.push(Part::Item(operator)),
                None => return true,
            }
        }
        false
    }

    /// All parts, or `None` if a parenthesis is open.
    pub(crate) fn finish(mut self) -> Option<Vec<Part>> {
        if self.waiting.contains(&None) {
            return None;
        }
        self.close();
        Some(self.parts)
    }
}

/// `:*AB`
fn modifiers(words: &mut Words<'_>) -> (u8, bool) {
    let (mut weights, mut is_prefix) = (0, false);
    if words.peek() == Some(':') {
        words.bump();
        while let Some(c) = words.peek() {
            match Weight::of_letter(c) {
                Some(weight) => weights |= weight.bit(),
                None if c == '*' => is_prefix = true,
                None => break,
            }
            words.bump();
        }
    }
    (weights, is_prefix)
}

/// `<->` or `<2>`
fn phrase(words: &mut Words<'_>) -> Result<Item> {
    words.bump();
    let mut distance = 1;
    if words.peek() == Some('-') {
        words.bump();
    } else {
        let digits = words.rest.bytes().take_while(u8::is_ascii_digit).count();
        if digits == 0 {
            return Err(words.malformed());
        }
        distance = words.rest[..digits].parse().unwrap_or(i64::MAX);
        check_distance(distance)?;
        words.rest = &words.rest[digits..];
    }
    match words.bump() {
        Some('>') => Ok(Item::Phrase(distance as u16)),
        _ => Err(words.malformed()),
    }
}

/// Reads a query with operators, and leaves its words to `push`.
pub(crate) fn read_parts(text: &str, push: Push<'_>) -> Result<Vec<Part>> {
    let mut words = Words::new(text, text, Style::Query);
    let mut postfix = Postfix::default();
    let mut wants_operand = true;
    let mut is_first = true;
    loop {
        while words.peek().is_some_and(is_space) {
            words.bump();
        }
        let Some(c) = words.peek() else { break };
        if wants_operand {
            match c {
                '!' => postfix.operator(Item::Not),
                '(' => postfix.open(),
                ':' => return Err(words.malformed()),
                _ => {
                    let word = words.word()?.expect("there is a character");
                    let (weights, is_prefix) = modifiers(&mut words);
                    push(&mut postfix.parts, &word, weights, is_prefix)?;
                    wants_operand = false;
                    continue;
                }
            }
            is_first = false;
            words.bump();
            continue;
        }
        match c {
            '&' => postfix.operator(Item::And),
            '|' => postfix.operator(Item::Or),
            '<' => {
                let operator = phrase(&mut words)?;
                postfix.operator(operator);
                wants_operand = true;
                continue;
            }
            ')' => {
                if !postfix.close() {
                    return Err(words.malformed());
                }
                words.bump();
                continue;
            }
            _ => return Err(words.malformed()),
        }
        words.bump();
        wants_operand = true;
    }
    let is_empty = postfix.parts.is_empty() && is_first;
    if wants_operand && !is_empty {
        return Err(syntax(format!("no operand in tsquery: \"{text}\"")));
    }
    postfix.finish().ok_or_else(|| words.malformed())
}

/// `or` as a word of its own with something behind it.
fn is_or(rest: &str) -> bool {
    let Some(tail) = rest.get(..2).filter(|w| w.eq_ignore_ascii_case("or")).map(|_| &rest[2..]) else {
        return false;
    };
    let is_part_of_word =
        tail.starts_with(|c: char| matches!(c, '-' | '_') || c.is_ascii_digit() || is_letter(c));
    let mut behind = tail.chars();
    behind.next();
    !is_part_of_word && behind.any(|c| !is_space(c))
}

/// Reads a query as search engines do: words, `"phrases"`, `or` and `-`. Every text is one.
pub(crate) fn read_web_parts(text: &str, push: Push<'_>) -> Result<Vec<Part>> {
    let mut words = Words::new(text, text, Style::Web);
    let mut postfix = Postfix::default();
    let mut wants_operand = true;
    let mut is_first = true;
    while let Some(c) = words.peek() {
        if is_space(c) || is_operator(c) {
            words.bump();
            // Behind a sign without a meaning an operand must come.
            is_first &= is_space(c);
            continue;
        }
        if !wants_operand {
            if is_or(words.rest) {
                words.rest = &words.rest[2..];
                postfix.operator(Item::Or);
            } else {
                postfix.operator(Item::And);
            }
            wants_operand = true;
            is_first = false;
            continue;
        }
        match c {
            '-' => {
                words.bump();
                postfix.operator(Item::Not);
                is_first = false;
                continue;
            }
            '"' => {
                words.bump();
                let end = words.rest.find('"').unwrap_or(words.rest.len());
                let (phrase, rest) = words.rest.split_at(end);
                words.rest = rest.strip_prefix('"').unwrap_or(rest);
                push(&mut postfix.parts, phrase, 0, false)?;
            }
            _ => {
                let word = words.word()?.expect("there is a character");
                push(&mut postfix.parts, &word, 0, false)?;
            }
        }
        wants_operand = false;
    }
    if wants_operand && !is_first {
        postfix.parts.push(Part::Stop);
    }
    Ok(postfix.finish().expect("there are no parentheses"))
}

/// A lexeme of a query.
pub(crate) fn push_word(
    parts: &mut Vec<Part>,
    query: &str,
    text: &str,
    weights: u8,
    is_prefix: bool,
) -> Result<()> {
    meridian_budget::tick(64);
    if text.len() > WORD_BYTES_MAX {
        return Err(too_large(format!("word is too long in tsquery: \"{query}\"")));
    }
    parts.push(Part::Item(Item::Word(Word { text: text.to_owned(), weights, is_prefix })));
    Ok(())
}

impl Query {
    /// Reads a query whose words are lexemes already.
    ///
    /// # Errors
    /// The text may be malformed, or too long.
    pub fn read(text: &str) -> Result<Query> {
        let parts = read_parts(text, &mut |parts, word, weights, is_prefix| {
            push_word(parts, text, word, weights, is_prefix)
        })?;
        Ok(Query::of_parts(parts)?.unwrap_or_default())
    }
}

impl fmt::Display for Query {
    /// Parentheses stand where they are needed. They are found from the inside out, without recursion.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// A value: its first and last word, and what it is.
        struct Value<'q> {
            first: usize,
            last: usize,
            item: &'q Item,
        }
        let words: Vec<&Word> = self
            .items
            .iter()
            .filter_map(|item| match item {
                Item::Word(word) => Some(word),
                _ => None,
            })
            .collect();
        // What stands before each word, the last one outermost, and the parentheses that end behind it.
        let mut before: Vec<Vec<String>> = vec![Vec::new(); words.len()];
        let mut closed = vec![0_usize; words.len()];
        let mut values: Vec<Value<'_>> = Vec::new();
        let mut next = 0;
        for item in &self.items {
            let mut enclose = |value: &Value<'_>, is_enclosed: bool| {
                if is_enclosed {
                    before[value.first].push("( ".to_owned());
                    closed[value.last] += 1;
                }
            };
            let value = match item {
                Item::Word(_) => {
                    next += 1;
                    Value { first: next - 1, last: next - 1, item }
                }
                Item::Not => {
                    let value = values.pop().expect("an operator has its operands");
                    enclose(&value, priority(value.item) < priority(item));
                    before[value.first].push("!".to_owned());
                    Value { item, ..value }
                }
                _ => {
                    let right = values.pop().expect("an operator has its operands");
                    let left = values.pop().expect("an operator has its operands");
                    enclose(&left, priority(left.item) < priority(item));
                    // Phrases depend on the order of their parts.
                    let is_nested = matches!((item, right.item), (Item::Phrase(_), Item::Phrase(_)));
                    enclose(&right, is_nested || priority(right.item) < priority(item));
                    before[right.first].push(match item {
                        Item::Or => " | ".to_owned(),
                        Item::And => " & ".to_owned(),
                        Item::Phrase(1) => " <-> ".to_owned(),
                        Item::Phrase(distance) => format!(" <{distance}> "),
                        Item::Not | Item::Word(_) => unreachable!("they were matched above"),
                    });
                    Value { first: left.first, last: right.last, item }
                }
            };
            values.push(value);
        }
        for ((word, before), closed) in words.iter().zip(&before).zip(&closed) {
            before.iter().rev().try_for_each(|part| f.write_str(part))?;
            write_quoted(f, &word.text)?;
            if word.weights != 0 || word.is_prefix {
                f.write_str(if word.is_prefix { ":*" } else { ":" })?;
                for weight in [Weight::A, Weight::B, Weight::C, Weight::D] {
                    if word.weights & weight.bit() != 0 {
                        write!(f, "{}", weight.letter())?;
                    }
                }
            }
            (0..*closed).try_for_each(|_| f.write_str(" )"))?;
        }
        Ok(())
    }
}
