//! The keys of a hash table, as a condition of the scan whose rows probe it.
//!
//! Rows without a match are then dropped before anything else is done with them, on the scan's own threads; and where the key leads
//! the scan's index, what lies beyond the least and the greatest key is not read. Keys are integers, dates and times.

use std::ops::RangeInclusive;
use std::sync::Arc;

use meridian_datum::{Batch, Column};
use meridian_plan::Expr;

/// Keys that lie so close together have a bit each.
const EXACT_MAX: u64 = 1 << 23;

/// Others have so many bits for each key, of which it sets one: one in so many other values passes.
const BITS_OF_A_KEY: usize = 16;

/// Fewer would save nothing.
const BITS_MIN: usize = 4_096;

/// With more keys the bits fit into no cache, and looking at them costs what probing does.
const KEYS_MAX: usize = 1 << 20;

/// See the module's documentation.
#[derive(Clone)]
pub(crate) struct JoinFilter {
    /// A position in the rows that it is about.
    pub(crate) column: usize,
    pub(crate) keys: Arc<Keys>,
}

pub(crate) struct Keys {
    /// Empty without keys.
    pub(crate) range: RangeInclusive<i64>,
    /// A value's distance from the least key is multiplied by the first and shifted by the second, which gives its bit.
    pub(crate) spread: (u64, u32),
    pub(crate) bits: Vec<u64>,
}

impl Keys {
    fn bit(&self, value: i64) -> u64 {
        (value.wrapping_sub(*self.range.start()) as u64).wrapping_mul(self.spread.0) >> self.spread.1
    }

    fn may_have(&self, value: i64) -> bool {
        let bit = self.bit(value);
        self.bits.get((bit / 64) as usize).is_some_and(|word| word >> (bit % 64) & 1 == 1)
    }
}

/// The column whose values an expression has.
fn column_of(e: &Expr) -> Option<usize> {
    match e {
        Expr::Column { index, .. } => Some(*index),
        Expr::Cast { input, from, to, .. } if from.is_integer() && to.is_integer() => column_of(input),
        _ => None,
    }
}

impl JoinFilter {
    /// For rows in which `key` has to be one of `keys`.
    pub(super) fn new(key: &Expr, keys: &Column) -> Option<JoinFilter> {
        let (column, Column::Int(_, keys)) = (column_of(key)?, keys) else { return None };
        if keys.len() > KEYS_MAX {
            return None;
        }
        let values = || (0..keys.len()).filter_map(|row| keys.get(row));
        let range = values().min().unwrap_or(1)..=values().max().unwrap_or(0);
        let (spread, bits) = match range.end().abs_diff(*range.start()) {
            width if width < EXACT_MAX.min(1_024 * keys.len() as u64 + 2) => ((1, 0), width as usize + 1),
            _ => {
                let bits = (keys.len() * BITS_OF_A_KEY).next_power_of_two().max(BITS_MIN);
                ((0x9e37_79b9_7f4a_7c15, 64 - bits.trailing_zeros()), bits)
            }
        };
        let mut set = Keys { range, spread, bits: vec![0; bits.div_ceil(64)] };
        for value in values() {
            let bit = set.bit(value);
            set.bits[(bit / 64) as usize] |= 1 << (bit % 64);
        }
        Some(JoinFilter { column, keys: Arc::new(set) })
    }

    /// The same for the rows of which expressions are computed.
    pub(super) fn below(self, exprs: &[Expr]) -> Option<JoinFilter> {
        Some(JoinFilter { column: column_of(&exprs[self.column])?, ..self })
    }

    /// From the least key to the greatest.
    pub(super) fn range(&self) -> &RangeInclusive<i64> {
        &self.keys.range
    }

    /// The rows whose keys pass all filters. Unlike [`JoinFilter::thin`] it treats all rows of a key alike.
    pub(super) fn passing(filters: &[JoinFilter], batch: &Batch) -> Vec<u32> {
        let passes = |filter: &JoinFilter, row: u32| match batch.column(filter.column) {
            Column::Int(_, values) => values
                .get(row as usize)
                .is_some_and(|value| filter.range().contains(&value) && filter.keys.may_have(value)),
            _ => true,
        };
        (0..batch.len() as u32).filter(|row| filters.iter().all(|filter| passes(filter, *row))).collect()
    }

    /// Drops rows without a match, where they are enough to pay for copying the others.
    pub(crate) fn thin(filters: &[JoinFilter], batch: Batch) -> Batch {
        let mut rows: Option<Vec<u32>> = None;
        for filter in filters {
            let Column::Int(_, values) = batch.column(filter.column) else { continue };
            let rows = rows.get_or_insert_with(|| (0..batch.len() as u32).collect());
            let mut kept = 0;
            for at in 0..rows.len() {
                rows[kept] = rows[at];
                kept += usize::from(filter.keys.may_have(values.values[rows[at] as usize]));
            }
            rows.truncate(kept);
        }
        match rows {
            Some(rows) if rows.len() <= batch.len() / 2 => batch.gather(&rows),
            _ => batch,
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::{DataType, Datum};

    use super::*;

    #[test]
    fn every_key_passes_and_few_others_do() {
        let ints =
            |values: &[i64]| Column::from_datums(&DataType::Int8, values.iter().copied().map(Datum::Int));
        let far: Vec<i64> = (1..500).map(|n| n * 1_000_003_000).chain([i64::MIN, i64::MAX]).collect();
        for keys in [&[][..], &[7], &[-3, 0, 900], &far] {
            let filter = JoinFilter::new(&Expr::column(0, DataType::Int8), &ints(keys)).unwrap();
            let all: Vec<i64> = keys.iter().copied().chain(1_000..11_000).collect();
            let kept = JoinFilter::thin(&[filter], Batch::new(vec![ints(&all)], all.len()));
            assert!((0..keys.len()).all(|row| kept.get(0, row) == Datum::Int(keys[row])));
            assert!(kept.len() <= keys.len() * 3, "{} rows pass {} keys", kept.len(), keys.len());
        }
    }
}
