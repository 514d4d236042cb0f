//! Documents and queries of ordinary text.

use crate::config::{Lexized, Lexizer};
use crate::document::{Document, Position, WORD_BYTES_MAX, Weight};
use crate::edition::Edition;
use crate::error::Result;
use crate::parser::tokens;
use crate::query::{Item, Part, Query};
use crate::query_text::{push_word, read_parts, read_web_parts};

/// Most positions of a lexeme in a document that is made of a text.
const POSITIONS_MAX: usize = 255;

/// Collects the lexemes of one text or several.
#[derive(Debug)]
pub struct Collector<'c> {
    config: &'c dyn Lexizer,
    words: Vec<(String, Vec<Position>)>,
    /// Words so far, stop words included.
    count: usize,
}

impl<'c> Collector<'c> {
    /// A collector for texts of a language.
    pub fn new(config: &'c dyn Lexizer) -> Self {
        Collector { config, words: Vec::new(), count: 0 }
    }

    /// Adds a text.
    pub fn add(&mut self, text: &str) {
        each_lexeme(self.config, text, |lexeme| {
            self.count += 1;
            if let Some(lexeme) = lexeme {
                self.words.push((lexeme, vec![Position::new(self.count, Weight::D)]));
            }
        });
    }

    /// Adds a text that does not go on where the one before it ended: no phrase has words of both.
    pub fn add_apart(&mut self, text: &str) {
        let before = self.words.len();
        self.add(text);
        if self.words.len() > before {
            self.count += 1;
        }
    }

    /// The document of all texts.
    ///
    /// # Errors
    /// The lexemes may be too many.
    pub fn finish(self) -> Result<Document<'static>> {
        Document::joined(self.words, POSITIONS_MAX)
    }
}

/// Calls `take` for each word of a text, with `None` for stop words.
fn each_lexeme(config: &dyn Lexizer, text: &str, mut take: impl FnMut(Option<String>)) {
    let bytes_max = if config.edition() != Edition::Earlier { WORD_BYTES_MAX } else { usize::MAX };
    for token in tokens(text).by(config.edition()) {
        // PostgreSQL ignores words that no document can have.
        if token.text.len() > WORD_BYTES_MAX {
            continue;
        }
        let Some(lexized) = config.lexeme(token.kind, token.text) else { continue };
        take(match lexized {
            // The lower case of a word may take more bytes.
            Lexized::Lexeme(lexeme) if lexeme.len() > bytes_max => continue,
            Lexized::Lexeme(lexeme) => Some(lexeme),
            Lexized::Stop => None,
        });
    }
}

/// What stands between the lexemes of one word of a query, which may be several: `full-text`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Joined {
    /// `&`
    All,
    /// `<->`
    Phrase,
}

fn push_lexemes(
    parts: &mut Vec<Part>,
    config: &dyn Lexizer,
    query: &str,
    (word, weights, is_prefix): (&str, u8, bool),
    joined: Joined,
) -> Result<()> {
    let mut lexemes = Vec::new();
    each_lexeme(config, word, |lexeme| lexemes.push(lexeme));
    // Stop words at the ends are none of the phrase.
    let first = lexemes.iter().position(Option::is_some);
    let Some(first) = first else {
        parts.push(Part::Stop);
        return Ok(());
    };
    let last = lexemes.iter().rposition(Option::is_some).expect("there is a first one");
    for (i, lexeme) in lexemes[first..=last].iter().enumerate() {
        match lexeme {
            Some(lexeme) => push_word(parts, query, lexeme, weights, is_prefix)?,
            None => parts.push(Part::Stop),
        }
        if i > 0 {
            parts.push(Part::Item(match joined {
                Joined::All => Item::And,
                Joined::Phrase => Item::Phrase(1),
            }));
        }
    }
    Ok(())
}

fn finished(parts: Vec<Part>) -> Result<Query> {
    Ok(Query::of_parts(parts)?.unwrap_or_default())
}

/// `to_tsquery`: a query with operators, whose words become lexemes.
///
/// # Errors
/// The text may be malformed.
pub fn query(config: &dyn Lexizer, text: &str) -> Result<Query> {
    finished(read_parts(text, &mut |parts, word, weights, is_prefix| {
        push_lexemes(parts, config, text, (word, weights, is_prefix), Joined::Phrase)
    })?)
}

/// `plainto_tsquery` and `phraseto_tsquery`: all words of a text.
///
/// # Errors
/// A lexeme may be too long.
pub fn plain_query(config: &dyn Lexizer, text: &str, joined: Joined) -> Result<Query> {
    let mut parts = Vec::new();
    push_lexemes(&mut parts, config, text, (text, 0, false), joined)?;
    finished(parts)
}

/// `websearch_to_tsquery`: what people write in search engines.
///
/// # Errors
/// A lexeme may be too long.
pub fn web_query(config: &dyn Lexizer, text: &str) -> Result<Query> {
    finished(read_web_parts(text, &mut |parts, word, weights, is_prefix| {
        push_lexemes(parts, config, text, (word, weights, is_prefix), Joined::Phrase)
    })?)
}
