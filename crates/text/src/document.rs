//! [`Document`]: lexemes with the places where they stand in a text. SQL calls it `tsvector`.

use std::borrow::Cow;

use crate::edition::Edition;
use crate::error::{Result, too_large};

/// The last position. All that stands behind it counts as standing there.
pub const POSITION_MAX: u16 = (1 << 14) - 1;
/// Most bytes of a lexeme.
pub(crate) const WORD_BYTES_MAX: usize = 2046;
/// Most bytes of lexemes and positions.
const BYTES_MAX: usize = (1 << 20) - 1;
/// Most positions of one lexeme.
const POSITIONS_MAX: usize = 256;

/// How much an occurrence counts: titles may weigh more than bodies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Weight {
    /// The weight of all that was given none. It is not shown.
    #[default]
    D,
    C,
    B,
    A,
}

impl Weight {
    /// The weight of this letter.
    pub fn of_letter(letter: char) -> Option<Weight> {
        Some(match letter.to_ascii_uppercase() {
            'A' => Weight::A,
            'B' => Weight::B,
            'C' => Weight::C,
            'D' => Weight::D,
            _ => return None,
        })
    }

    /// Its letter.
    pub fn letter(self) -> char {
        ['D', 'C', 'B', 'A'][self as usize]
    }

    /// Its bit in a set of weights.
    pub fn bit(self) -> u8 {
        1 << self as u8
    }

    fn of_bits(bits: u16) -> Weight {
        [Weight::D, Weight::C, Weight::B, Weight::A][usize::from(bits & 3)]
    }
}

/// Where a lexeme stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    /// From 1 to [`POSITION_MAX`].
    pub place: u16,
    /// How much it counts there.
    pub weight: Weight,
}

impl Position {
    /// A position with as much of the place as can be stored.
    pub fn new(place: usize, weight: Weight) -> Position {
        Position { place: place.min(usize::from(POSITION_MAX)) as u16, weight }
    }

    /// PostgreSQL's 16 bits of a position.
    pub fn bits(self) -> u16 {
        (self.weight as u16) << 14 | self.place
    }

    /// The position of these bits.
    pub fn of_bits(bits: u16) -> Position {
        Position { place: bits & POSITION_MAX, weight: Weight::of_bits(bits >> 14) }
    }
}

/// The positions of a lexeme, ascending. Empty where they are unknown.
///
/// Each takes two bytes, of which greater ones come first: so documents are ordered.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Positions<'a>(pub(crate) Cow<'a, [u8]>);

impl Positions<'_> {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len() / 2
    }

    /// Whether they are unknown.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = Position> + '_ {
        self.0.chunks_exact(2).map(|pair| {
            let bits = !u16::from_be_bytes([pair[0], pair[1]]);
            Position { place: bits >> 2, weight: Weight::of_bits(bits) }
        })
    }
}

impl FromIterator<Position> for Positions<'static> {
    fn from_iter<I: IntoIterator<Item = Position>>(positions: I) -> Self {
        let code = |p: Position| (!(p.place << 2 | p.weight as u16)).to_be_bytes();
        Positions(Cow::Owned(positions.into_iter().flat_map(code).collect()))
    }
}

/// A lexeme of a document.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    /// The lexeme.
    pub word: Cow<'a, str>,
    /// Where it stands.
    pub positions: Positions<'a>,
}

/// The lexemes of a text.
///
/// Invariant: they are different, not empty, and in the order of their bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Document<'a> {
    pub(crate) entries: Vec<Entry<'a>>,
}

impl<'a> Document<'a> {
    /// Its lexemes, in the order of their bytes.
    pub fn entries(&self) -> &[Entry<'a>] {
        &self.entries
    }

    /// A document of lexemes in any order. Positions of equal ones are joined, and the greatest weight of a place stays.
    ///
    /// # Errors
    /// Lexemes and positions may not take more than a megabyte, and a lexeme has a greatest length.
    pub fn of_words(words: Vec<(String, Vec<Position>)>) -> Result<Document<'static>> {
        if let Some(bytes) = words.iter().map(|(word, _)| word.len()).find(|bytes| *bytes > WORD_BYTES_MAX) {
            return Err(too_large(format!("word is too long ({bytes} bytes, max {WORD_BYTES_MAX} bytes)")));
        }
        Document::joined(words, POSITIONS_MAX)
    }

    pub(crate) fn joined(
        mut words: Vec<(String, Vec<Position>)>,
        positions_max: usize,
    ) -> Result<Document<'static>> {
        words.sort_by(|a, b| a.0.as_bytes().cmp(b.0.as_bytes()));
        let mut entries: Vec<Entry<'static>> = Vec::with_capacity(words.len());
        let mut words = words.into_iter().peekable();
        while let Some((word, mut positions)) = words.next() {
            while let Some((_, more)) = words.next_if(|(next, _)| *next == word) {
                positions.extend(more);
            }
            // The greatest weight of a place comes first, and the others go.
            positions.sort_unstable_by_key(|p| (p.place, std::cmp::Reverse(p.weight)));
            positions.dedup_by_key(|p| p.place);
            positions.truncate(positions_max);
            entries.push(Entry { word: word.into(), positions: positions.into_iter().collect() });
        }
        let document = Document { entries };
        document.check_size()?;
        Ok(document)
    }

    /// Bytes of the lexemes and positions in PostgreSQL's form, where positions begin at even places.
    pub(crate) fn data_bytes(&self) -> usize {
        self.entries.iter().fold(0, |size, entry| {
            let size = size + entry.word.len();
            if entry.positions.is_empty() {
                return size;
            }
            size.next_multiple_of(2) + 2 + 2 * entry.positions.len()
        })
    }

    fn check_size(&self) -> Result<()> {
        let size = self.data_bytes();
        if size <= BYTES_MAX {
            return Ok(());
        }
        Err(too_large(format!("string is too long for tsvector ({size} bytes, max {BYTES_MAX} bytes)")))
    }

    /// Where a lexeme is, or the place where it would be.
    pub(crate) fn find(&self, word: &str) -> std::result::Result<usize, usize> {
        self.entries.binary_search_by(|e| e.word.as_bytes().cmp(word.as_bytes()))
    }

    /// The lexemes that begin with a text.
    pub(crate) fn with_prefix(&self, prefix: &str) -> &[Entry<'a>] {
        let from = self.find(prefix).unwrap_or_else(|at| at);
        let count = self.entries[from..].iter().take_while(|e| e.word.starts_with(prefix)).count();
        &self.entries[from..from + count]
    }

    /// The document without positions.
    pub fn stripped(mut self) -> Document<'a> {
        for entry in &mut self.entries {
            entry.positions = Positions::default();
        }
        self
    }

    /// The document with one weight at all positions of some lexemes.
    pub fn weighted(mut self, weight: Weight, is_meant: impl Fn(&str) -> bool) -> Document<'a> {
        for entry in self.entries.iter_mut().filter(|e| is_meant(&e.word)) {
            entry.positions = entry.positions.iter().map(|p| Position { weight, ..p }).collect();
        }
        self
    }

    /// The document without some lexemes.
    pub fn without(mut self, is_meant: impl Fn(&str) -> bool) -> Document<'a> {
        self.entries.retain(|e| !is_meant(&e.word));
        self
    }

    /// What stands at positions of these weights.
    pub fn filtered(mut self, weights: u8) -> Document<'a> {
        for entry in &mut self.entries {
            let kept = entry.positions.iter().filter(|p| p.weight.bit() & weights != 0);
            entry.positions = kept.collect();
        }
        self.entries.retain(|e| !e.positions.is_empty());
        self
    }

    /// This document with another one behind it. Of a lexeme's occurrences that reach the last position, the first stays.
    ///
    /// # Errors
    /// Both together may be too large.
    pub fn followed_by(self, other: Document<'_>, edition: Edition) -> Result<Document<'static>> {
        let places = self.entries.iter().flat_map(|e| e.positions.iter()).map(|p| p.place);
        let shift = usize::from(places.max().unwrap_or(0));
        let mut words = Vec::with_capacity(self.entries.len() + other.entries.len());
        for entry in other.entries {
            let moved = entry.positions.iter().map(|p| Position::new(usize::from(p.place) + shift, p.weight));
            let mut moved: Vec<Position> = moved.collect();
            if edition != Edition::Earlier && moved.last().is_some_and(|p| p.place == POSITION_MAX) {
                let is_full = |at: usize| self.entries[at].positions.iter().any(|p| p.place == POSITION_MAX);
                moved.dedup_by_key(|p| p.place);
                if self.find(&entry.word).is_ok_and(is_full) {
                    moved.clear();
                }
            }
            words.push((entry.word.into_owned(), moved));
        }
        for entry in self.entries {
            words.push((entry.word.into_owned(), entry.positions.iter().collect()));
        }
        Document::of_words(words)
    }

    /// The form that is stored. Its bytes have PostgreSQL's order: smaller documents come first.
    pub fn encode(&self) -> Vec<u8> {
        let data = self.data_bytes();
        let size = 8 + 4 * self.entries.len() + data;
        let mut out = Vec::with_capacity(12 + 4 * self.entries.len() + data);
        out.extend((size as u32).to_be_bytes());
        out.extend((self.entries.len() as u32).to_be_bytes());
        for entry in &self.entries {
            out.push(u8::from(entry.positions.is_empty()));
            out.extend(entry.word.as_bytes());
            out.push(0);
            if !entry.positions.is_empty() {
                out.extend((!(entry.positions.len() as u16)).to_be_bytes());
                out.extend(&*entry.positions.0);
            }
        }
        out
    }

    /// The document of stored bytes. `None` where they are none.
    pub fn decode(bytes: &'a [u8]) -> Option<Document<'a>> {
        let count = u32::from_be_bytes(bytes.get(4..8)?.try_into().ok()?) as usize;
        let mut rest = &bytes[8..];
        // A lexeme takes three bytes at least.
        let mut entries = Vec::with_capacity(count.min(rest.len() / 3 + 1));
        for _ in 0..count {
            let (is_bare, tail) = rest.split_first()?;
            let end = tail.iter().position(|b| *b == 0)?;
            let word = std::str::from_utf8(&tail[..end]).ok()?;
            rest = &tail[end + 1..];
            let mut positions = Positions::default();
            if *is_bare == 0 {
                let (number, tail) = rest.split_first_chunk::<2>()?;
                let length = 2 * usize::from(!u16::from_be_bytes(*number));
                positions = Positions(Cow::Borrowed(tail.get(..length)?));
                rest = &tail[length..];
            }
            entries.push(Entry { word: Cow::Borrowed(word), positions });
        }
        rest.is_empty().then_some(Document { entries })
    }
}
