//! The operators of an EXCLUDE constraint.

/// The operators that a constraint may have.
const SYMBOLS: [&str; 5] = ["=", "<>", "&&", "-|-", "~="];

/// An operator for each column of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExclusionOperators([u8; 32]);

impl ExclusionOperators {
    /// `None` for an operator that no constraint can have, and for too many.
    pub fn of<'s>(symbols: impl IntoIterator<Item = &'s str>) -> Option<Self> {
        let mut places = [0; 32];
        for (at, symbol) in symbols.into_iter().enumerate() {
            *places.get_mut(at)? = SYMBOLS.iter().position(|known| *known == symbol)? as u8;
        }
        Some(ExclusionOperators(places))
    }

    pub(crate) fn symbol(self, column: usize) -> &'static str {
        SYMBOLS[usize::from(self.0[column])]
    }
}
