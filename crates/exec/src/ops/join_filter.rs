//! The keys of a hash table, as a condition of the scan whose rows probe it.
//!
//! Rows without a match are then dropped before anything else is done with them, on the scan's own threads; and where the key leads
//! the scan's index, what lies beyond the least and the greatest key is not read. Integers, dates and times count as themselves.
//! Other keys count as their hashes, and have no range.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::sync::Arc;

use meridian_datum::large::StandIn;
use meridian_datum::{Batch, Column, DataType};
use meridian_plan::Expr;
use meridian_tuning::tunable;

use super::groups::{columns_of, hash_row, hash_rows};

tunable! {
    /// Keys that lie so close together have a bit each.
    const EXACT_MAX: u64 = 1 << 23, small = 3;
}

/// Others have so many bits for each key, of which it sets one: one in so many other values passes.
const BITS_OF_A_KEY: usize = 16;

/// Fewer would save nothing.
const BITS_MIN: usize = 4_096;

tunable! {
    /// With more keys the bits fit into no cache, and looking at them costs what probing does.
    const KEYS_MAX: usize = 1 << 20, small = 6;

    /// Keys that must be hashed get a filter only if so many rows are expected to probe each of them.
    const PROBES_OF_A_HASHED_KEY: f64 = 4.0, eager = 0.0;

    /// The same for all keys together: the rows of a page.
    const HASHED_PROBES_MIN: f64 = meridian_types::limits::SCAN_PAGE_ROWS as f64, eager = 0.0;
}

/// Rows of a batch that show whether hashing all of them pays.
const SAMPLE_ROWS: usize = 32;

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
        Expr::Cast { input, from: DataType::Varchar(_), to: DataType::Text, .. } => column_of(input),
        _ => None,
    }
}

/// The numbers that stand for the rows of a column. Those of NULLs mean nothing.
fn numbers(column: &Column) -> Cow<'_, [i64]> {
    match column {
        Column::Int(_, values) => Cow::Borrowed(values.values.as_slice()),
        other => Cow::Owned(hash_rows(&[other], other.len()).into_iter().map(|hash| hash as i64).collect()),
    }
}

impl JoinFilter {
    /// For about `probes` rows in which `key` has to be one of `keys`.
    pub(super) fn new(key: &Expr, keys: &Column, probes: f64) -> Option<JoinFilter> {
        let (column, is_hashed) = (column_of(key)?, !matches!(keys, Column::Int(..)));
        let pays = || {
            HASHED_PROBES_MIN.is_reached_by(probes)
                && PROBES_OF_A_HASHED_KEY.is_reached_by(probes / keys.len().max(1) as f64)
        };
        if KEYS_MAX.is_exceeded_by(keys.len()) || (is_hashed && !pays()) {
            return None;
        }
        let numbers = numbers(keys);
        let values = || (0..keys.len()).filter(|row| !keys.is_null(*row)).map(|row| numbers[row]);
        let range = match values().min().unwrap_or(1)..=values().max().unwrap_or(0) {
            range if is_hashed && !range.is_empty() => i64::MIN..=i64::MAX,
            range => range,
        };
        let (spread, bits) = match range.end().abs_diff(*range.start()) {
            width if width < 1_024 * keys.len() as u64 + 2 && !EXACT_MAX.is_reached_by(width) => {
                ((1, 0), width as usize + 1)
            }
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

    /// `false` if the range rules out no key, as that of hashes does.
    pub(super) fn has_range(&self) -> bool {
        *self.range() != (i64::MIN..=i64::MAX)
    }

    /// The rows whose keys pass all filters. Unlike [`JoinFilter::thin`] it treats all rows of a key alike.
    pub(super) fn passing(filters: &[JoinFilter], batch: &Batch) -> Vec<u32> {
        let mut rows: Vec<u32> = (0..batch.len() as u32).collect();
        for filter in filters {
            let column = batch.column(filter.column);
            let numbers = numbers(column);
            rows.retain(|row| {
                let number = numbers[*row as usize];
                !column.is_null(*row as usize)
                    && filter.range().contains(&number)
                    && filter.keys.may_have(number)
            });
        }
        rows
    }

    /// `true` if a sample of a column says that most rows fail. A stand-in does not have the hash of its large value.
    fn pays_to_hash(&self, column: &Column) -> bool {
        let sample = (0..column.len()).step_by(column.len().div_ceil(SAMPLE_ROWS).max(1));
        let size = sample.len();
        let passing = sample.filter(|row| self.keys.may_have(hash_row(&[column], *row) as i64)).count();
        2 * passing <= size && !StandIn::is_in(column)
    }

    /// The rows that may have a match, if enough others have none to pay for copying these.
    pub(super) fn thinned(filters: &[JoinFilter], columns: &[&Column], len: usize) -> Option<Vec<u32>> {
        let mut rows: Option<Vec<u32>> = None;
        for filter in filters {
            let column = columns[filter.column];
            if !matches!(column, Column::Int(..)) && !filter.pays_to_hash(column) {
                continue;
            }
            let numbers = numbers(column);
            let numbers: &[i64] = &numbers;
            let rows = rows.get_or_insert_with(|| (0..len as u32).collect());
            let mut kept = 0;
            for at in 0..rows.len() {
                rows[kept] = rows[at];
                kept += usize::from(filter.keys.may_have(numbers[rows[at] as usize]));
            }
            rows.truncate(kept);
        }
        rows.filter(|rows| rows.len() <= len / 2)
    }

    /// Drops rows without a match, where they are enough to pay for copying the others.
    pub(crate) fn thin(filters: &[JoinFilter], batch: Batch) -> Batch {
        if filters.is_empty() {
            return batch;
        }
        match JoinFilter::thinned(filters, &columns_of(&batch), batch.len()) {
            Some(rows) => batch.gather(&rows),
            None => batch,
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::Datum;

    use super::*;

    #[test]
    fn texts_and_uuids_are_filtered_by_their_hashes() {
        for ty in [DataType::Text, DataType::Uuid] {
            let value = |n: u128| match ty {
                DataType::Uuid => Datum::Uuid(n.to_be_bytes()),
                _ => Datum::from(n.to_string()),
            };
            let keys = Column::from_datums(&ty, (0..100).map(value).chain([Datum::Null]));
            let filters = [JoinFilter::new(&Expr::column(0, ty.clone()), &keys, 1e4).unwrap()];
            let all = Batch::new(vec![Column::from_datums(&ty, (0..10_000).map(value))], 10_000);
            let passing = JoinFilter::passing(&filters, &all);
            assert!(passing[99] == 99 && passing.len() < 1_000, "{} rows pass", passing.len());
            assert_eq!(JoinFilter::thin(&filters, all).len(), passing.len());
        }
    }

    #[test]
    fn every_key_passes_and_few_others_do() {
        let ints =
            |values: &[i64]| Column::from_datums(&DataType::Int8, values.iter().copied().map(Datum::Int));
        let far: Vec<i64> = (1..500).map(|n| n * 1_000_003_000).chain([i64::MIN, i64::MAX]).collect();
        for keys in [&[][..], &[7], &[-3, 0, 900], &far] {
            let filter = JoinFilter::new(&Expr::column(0, DataType::Int8), &ints(keys), 0.0).unwrap();
            let all: Vec<i64> = keys.iter().copied().chain(1_000..11_000).collect();
            let kept = JoinFilter::thin(&[filter], Batch::new(vec![ints(&all)], all.len()));
            assert!((0..keys.len()).all(|row| kept.get(0, row) == Datum::Int(keys[row])));
            assert!(kept.len() <= keys.len() * 3, "{} rows pass {} keys", kept.len(), keys.len());
        }
    }
}
