//! Sort keys of whole columns, and comparisons that need only the start of a key.

use std::cmp::Ordering;

use icu_collator::CollationKeySink;

use super::Collator;
use crate::compare::trim_blanks;
use crate::plain::collated;
use crate::{Column, Datum};

/// Compares a key with another one while it is written, and stops the writer at the first difference.
struct Comparison<'a> {
    /// The part of the other key that is not compared yet.
    rest: &'a [u8],
}

impl CollationKeySink for Comparison<'_> {
    type Error = Ordering;
    type State = ();
    type Output = ();

    fn write(&mut self, _: &mut (), bytes: &[u8]) -> Result<(), Ordering> {
        for byte in bytes {
            let (other, rest) = self.rest.split_first().ok_or(Ordering::Greater)?;
            if byte != other {
                return Err(byte.cmp(other));
            }
            self.rest = rest;
        }
        Ok(())
    }

    fn finish(&mut self, _: ()) -> Result<(), Ordering> {
        Ok(())
    }
}

/// The text of a row as it is compared, and as it is stored. `None` for NULL and for arrays.
fn text_at(texts: &Column, row: usize) -> Option<(&str, &str)> {
    match texts {
        Column::Text(v) => v.get(row).map(|text| (text, text)),
        Column::Char(v) => v.get(row).map(|text| (trim_blanks(text), text)),
        _ => None,
    }
}

impl Collator {
    /// The order of a row's [key](Collator::key) against another key. The first letter decides most comparisons.
    pub fn compare_row(self, texts: &Column, row: usize, key: &Datum) -> Ordering {
        let (Some((text, _)), Datum::Plain(other)) = (text_at(texts, row), key) else {
            return self.key(&texts.get(row)).cmp(key);
        };
        meridian_budget::tick(32 + text.len());
        let mut comparison = Comparison { rest: other.ordered() };
        match self.write_key(text, self.is_deterministic(), &mut comparison) {
            Err(order) => order,
            Ok(()) if comparison.rest.is_empty() => Ordering::Equal,
            Ok(()) => Ordering::Less,
        }
    }

    /// The [keys](Collator::key) of all rows.
    pub(crate) fn keys(self, texts: &Column) -> Column {
        let (mut keys, mut bytes) = (Vec::with_capacity(texts.len()), Vec::new());
        for row in 0..texts.len() {
            keys.push(match text_at(texts, row) {
                Some((compared, text)) => {
                    meridian_budget::reserve(32 + 8 * text.len());
                    bytes.clear();
                    let Ok(()) = self.write_key(compared, self.is_deterministic(), &mut bytes);
                    collated::value(&mut bytes, text)
                }
                None => self.key(&texts.get(row)),
            });
        }
        Column::Datum(keys)
    }
}
