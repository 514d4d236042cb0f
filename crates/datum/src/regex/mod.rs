//! PostgreSQL's regular expressions.
//!
//! Their matches are defined by length and not by the order of alternatives: the earliest match counts, of those that
//! begin there the longest, or the shortest where the first quantifier that has a preference is a lazy one. Groups then
//! share what was matched by their own preferences, those further left first (PostgreSQL's manual, "Regular Expression
//! Matching Rules"). Engines that backtrack, and Rust's, answer otherwise.
//!
//! [`parse`] reads the text. [`tree`] makes a nondeterministic automaton of it, and a tree of those parts whose limits
//! must be known because they capture. [`search`] runs the automaton over a text, in time proportional to its length,
//! and then divides the match among the tree's nodes. The `regex` crate, which knows the same languages but for back
//! references and look-around, tells quickly whether and where a match begins.

mod ast;
mod class;
mod parse;
mod search;
mod tree;

#[cfg(test)]
mod tests;

use meridian_tuning::shortcut;

use crate::error::{Result, SqlError};
use crate::state::SqlState;
pub(crate) use class::Alphabet;
use tree::Program;

shortcut! {
    /// The `regex` crate finds where a match begins.
    const REGEX_CRATE;
}

/// The `regex` crate cannot be interrupted, and at worst visits each state for each byte. It gets no more visits than this,
/// unless the automaton has only [`QUICK_STATES`].
const QUICK_WORK_MAX: usize = 1 << 27;
const QUICK_STATES: usize = 32;

/// Nor can its compiler be interrupted.
const QUICK_PATTERN_BYTES: usize = 8 << 10;

/// What the characters of a pattern mean.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Flavour {
    /// PostgreSQL's own, with escapes, lazy quantifiers and look-around.
    #[default]
    Advanced,
    /// POSIX's extended expressions.
    Extended,
    /// POSIX's basic expressions, as `grep` has them.
    Basic,
    /// Themselves.
    Literal,
}

/// The options of an expression.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Syntax {
    pub(crate) flavour: Flavour,
    /// Upper and lower case are alike.
    pub(crate) insensitive: bool,
    /// White space and comments in the pattern mean nothing.
    pub(crate) expanded: bool,
    /// `.` and `[^a]` do not match a newline.
    pub(crate) stops_at_newline: bool,
    /// `^` and `$` match at every line.
    pub(crate) anchors_lines: bool,
}

impl Syntax {
    /// Applies an option by its letter; false for an unknown one.
    pub(crate) fn set(&mut self, option: char) -> bool {
        match option {
            'b' => self.flavour = Flavour::Basic,
            'c' => self.insensitive = false,
            'e' => self.flavour = Flavour::Extended,
            'i' => self.insensitive = true,
            'm' | 'n' => (self.stops_at_newline, self.anchors_lines) = (true, true),
            'p' => (self.stops_at_newline, self.anchors_lines) = (true, false),
            'q' => self.flavour = Flavour::Literal,
            's' => (self.stops_at_newline, self.anchors_lines) = (false, false),
            't' => self.expanded = false,
            'w' => (self.stops_at_newline, self.anchors_lines) = (false, true),
            'x' => self.expanded = true,
            _ => return false,
        }
        true
    }
}

fn invalid(detail: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {detail}"))
}

fn too_complex() -> SqlError {
    invalid("regular expression is too complex")
}

/// A match: where it and its groups lie in the text, in bytes. The first is the whole.
pub(crate) type Spans = Vec<Option<(usize, usize)>>;

/// A compiled expression.
#[derive(Debug)]
pub(crate) struct Regex {
    program: Program,
    /// The same language for the `regex` crate, where it has one.
    quick: Option<Quick>,
}

#[derive(Debug)]
struct Quick {
    regex: regex::Regex,
    /// It agrees on ASCII texts alone: other scripts' letters and digits are classed otherwise.
    ascii_only: bool,
}

impl Regex {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// 2201B for a pattern that PostgreSQL refuses, and for one that would need too much memory.
    pub(crate) fn new(pattern: &str, syntax: Syntax) -> Result<Regex> {
        let (alphabet, pattern) = Alphabet::of(pattern);
        let (alternatives, groups) = parse::parse(pattern, syntax)?;
        let mut program = Program::new(&alternatives, groups)?;
        let is_alike = alphabet == Alphabet::Libc || program.set_alphabet(alphabet);
        let translated = (is_alike && pattern.len() <= QUICK_PATTERN_BYTES && REGEX_CRATE.is_allowed())
            .then(|| tree::for_regex_crate(&alternatives));
        let quick = translated.flatten().and_then(|(text, exact)| {
            let regex = regex::RegexBuilder::new(&text).size_limit(1 << 20).build().ok()?;
            Some(Quick { regex, ascii_only: !exact || alphabet != Alphabet::Libc })
        });
        Ok(Regex { program, quick })
    }

    /// How many groups capture.
    pub(crate) fn groups(&self) -> usize {
        self.program.groups
    }

    fn quick(&self, text: &str) -> Option<&regex::Regex> {
        let states = self.program.steps.len();
        let work = text.len().saturating_mul(states);
        meridian_budget::tick(work);
        let is_brief = work <= QUICK_WORK_MAX || states <= QUICK_STATES;
        self.quick.as_ref().filter(|q| is_brief && (!q.ascii_only || text.is_ascii())).map(|q| &q.regex)
    }

    /// Whether a text has a match.
    pub(crate) fn is_match(&self, text: &str) -> Result<bool> {
        match self.quick(text) {
            Some(regex) => Ok(regex.is_match(text)),
            None => Ok(self.matches(text).next(0)?.is_some()),
        }
    }

    /// A search for one match after the other.
    pub(crate) fn matches<'a>(&'a self, text: &'a str) -> Matches<'a> {
        Matches { quick: self.quick(text), search: search::Search::new(&self.program, text), text }
    }
}

/// A search in one text.
pub(crate) struct Matches<'a> {
    quick: Option<&'a regex::Regex>,
    search: search::Search<'a>,
    text: &'a str,
}

impl Matches<'_> {
    /// The first match that begins at a place or after it.
    pub(crate) fn next(&mut self, from: usize) -> Result<Option<Spans>> {
        meridian_budget::tick(self.text.len().min(4096));
        if from > self.text.len() {
            return Ok(None);
        }
        match self.quick {
            Some(regex) => match regex.find_at(self.text, from) {
                Some(found) => self.search.at(found.start()),
                None => Ok(None),
            },
            None => self.search.from(from),
        }
    }
}
