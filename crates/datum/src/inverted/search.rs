//! What a search says of the tokens of rows.

use meridian_tuning::tunable;

use super::{HASH_BYTES, TOKEN_BYTES_MAX, place_byte, placed};

tunable! {
    /// Tokens that all have to be there which are looked at. The rows are looked at anyway, and further tokens rarely spare one.
    const TOGETHER_MAX: usize = 16, small = 2;
}

/// A condition on the tokens of a row. Every row that is searched for meets it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Search {
    /// Any row may be one.
    All,
    /// No row is.
    Nothing,
    /// A row with this token.
    Token(Vec<u8>),
    /// A row with a token that begins like this.
    Prefix(Vec<u8>),
    /// A row that meets at least so many of these. Neither [`Search::All`] nor [`Search::Nothing`] is among them.
    AtLeast(usize, Vec<Search>),
}

impl Search {
    pub(crate) fn token(token: impl Into<Vec<u8>>) -> Search {
        Search::Token(token.into())
    }

    /// All of some conditions.
    pub fn every(parts: impl IntoIterator<Item = Search>) -> Search {
        let mut left = Vec::new();
        for part in parts {
            match part {
                Search::All => {}
                Search::Nothing => return Search::Nothing,
                Search::AtLeast(least, inner) if least == inner.len() => left.extend(inner),
                other => left.push(other),
            }
        }
        left.sort_unstable();
        left.dedup();
        left.truncate(TOGETHER_MAX.cap(left.len()));
        match left.len() {
            0 => Search::All,
            1 => left.swap_remove(0),
            count => Search::AtLeast(count, left),
        }
    }

    /// Any of some conditions.
    pub fn any(parts: impl IntoIterator<Item = Search>) -> Search {
        let mut left = Vec::new();
        for part in parts {
            match part {
                Search::All => return Search::All,
                Search::Nothing => {}
                Search::AtLeast(1, inner) => left.extend(inner),
                other => left.push(other),
            }
        }
        left.sort_unstable();
        left.dedup();
        match left.len() {
            0 => Search::Nothing,
            1 => left.swap_remove(0),
            _ => Search::AtLeast(1, left),
        }
    }

    /// The same of the tokens of a column at some place of its index.
    pub(super) fn placed(self, place: usize) -> Search {
        match self {
            Search::Token(token) => Search::Token(placed(place_byte(place), &token)),
            Search::Prefix(mut start) => {
                // What is behind that may be cut off.
                start.truncate(TOKEN_BYTES_MAX - HASH_BYTES);
                Search::Prefix(placed(place_byte(place), &start))
            }
            Search::AtLeast(least, parts) => {
                Search::AtLeast(least, parts.into_iter().map(|part| part.placed(place)).collect())
            }
            other => other,
        }
    }

    /// Whether a row with these tokens, in order, may be one.
    pub fn is_met_by(&self, tokens: &[Vec<u8>]) -> bool {
        match self {
            Search::All => true,
            Search::Nothing => false,
            Search::Token(token) => tokens.binary_search(token).is_ok(),
            Search::Prefix(start) => tokens.iter().any(|token| token.starts_with(start)),
            Search::AtLeast(least, parts) => {
                parts.iter().filter(|part| part.is_met_by(tokens)).count() >= *least
            }
        }
    }
}
