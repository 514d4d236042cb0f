//! The order of the rows of one batch under sort keys.

use std::cmp::Ordering;
use std::ops::Range;

use meridian_datum::{Batch, Column, Result};
use meridian_plan::physical::SortKey;
use meridian_tuning::tunable;

use crate::context::Statement;

tunable! {
    /// Rows that are sorted, or merged, between two looks for a cancellation.
    const STEP_ROWS: usize = 1 << 15, small = 2;
}

/// Compares two rows.
pub(crate) fn compare(keys: &[SortKey], a: &Batch, row_a: usize, b: &Batch, row_b: usize) -> Ordering {
    for key in keys {
        let (x, y) = (a.column(key.column), b.column(key.column));
        let order = match (x.is_null(row_a), y.is_null(row_b)) {
            (true, true) => Ordering::Equal,
            (true, false) if key.nulls_first => Ordering::Less,
            (true, false) => Ordering::Greater,
            (false, true) if key.nulls_first => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) if key.descending => y.cmp_rows(row_b, x, row_a),
            (false, false) => x.cmp_rows(row_a, y, row_b),
        };
        if order != Ordering::Equal {
            return order;
        }
    }
    Ordering::Equal
}

/// For each row of a range a number that sorts as its first key does. Where two are equal, the rows have to be compared.
pub(crate) fn prefixes(keys: &[SortKey], batch: &Batch, rows: Range<usize>) -> Vec<u64> {
    let Some(key) = keys.first() else { return vec![0; rows.len()] };
    let column = batch.column(key.column);
    directed(key, column, column.prefixes(rows.clone()), rows)
}

/// The prefixes of some rows of a column, in the direction of its key and with its place for NULL.
fn directed(key: &SortKey, column: &Column, mut prefixes: Vec<u64>, rows: Range<usize>) -> Vec<u64> {
    if key.descending {
        prefixes.iter_mut().for_each(|p| *p = !*p);
    }
    let null = if key.nulls_first { 0 } else { u64::MAX };
    if !column.has_exact_prefixes() {
        for (row, prefix) in rows.zip(&mut prefixes) {
            if column.is_null(row) {
                *prefix = null;
            }
        }
    }
    prefixes
}

/// A row, with a number that sorts as its leading keys do.
#[derive(Clone, Copy)]
struct Rank {
    prefix: u64,
    row: u32,
}

struct Order<'b> {
    /// The keys in which rows with equal prefixes may differ.
    keys: &'b [SortKey],
    batch: &'b Batch,
}

impl<'b> Order<'b> {
    /// Ranks the rows of a batch. Each key takes only the bits that its range in this batch needs, so that a prefix
    /// often holds several keys.
    fn rank(keys: &'b [SortKey], batch: &'b Batch) -> (Self, Vec<Rank>) {
        let mut ranks: Vec<Rank> = (0..batch.len() as u32).map(|row| Rank { prefix: 0, row }).collect();
        let (mut free_bits, mut exact) = (u64::BITS, 0);
        while exact < keys.len() && free_bits > 0 && !ranks.is_empty() {
            let column = batch.column(keys[exact].column);
            let prefixes = directed(&keys[exact], column, column.own_prefixes(), 0..batch.len());
            let least = prefixes.iter().copied().min().unwrap_or(0);
            let needed = u64::BITS
                - prefixes.iter().fold(0_u64, |bits, prefix| bits | (prefix - least)).leading_zeros();
            let taken = needed.min(free_bits);
            for (rank, prefix) in ranks.iter_mut().zip(prefixes) {
                rank.prefix = rank.prefix.unbounded_shl(taken) | ((prefix - least) >> (needed - taken));
            }
            free_bits -= taken;
            if taken < needed || !column.has_exact_prefixes() {
                break;
            }
            exact += 1;
        }
        (Order { keys: &keys[exact..], batch }, ranks)
    }

    fn sort(&self, ranks: &mut [Rank]) {
        ranks.sort_unstable_by(|a, b| self.cmp(*a, *b));
    }

    /// Ties keep their order.
    fn cmp(&self, a: Rank, b: Rank) -> Ordering {
        let order = a.prefix.cmp(&b.prefix);
        if order.is_ne() || self.keys.is_empty() {
            return order.then(a.row.cmp(&b.row));
        }
        let (row_a, row_b) = (a.row as usize, b.row as usize);
        compare(self.keys, self.batch, row_a, self.batch, row_b).then(a.row.cmp(&b.row))
    }

    /// Moves the first rows of two sorted lists to `out`, at most [`STEP_ROWS`], until one list is empty.
    fn merge(&self, a: &mut &[Rank], b: &mut &[Rank], out: &mut Vec<Rank>) {
        for _ in 0..STEP_ROWS.get() {
            let (Some((first_a, rest_a)), Some((first_b, rest_b))) = (a.split_first(), b.split_first())
            else {
                return;
            };
            if self.cmp(*first_b, *first_a).is_lt() {
                out.push(*first_b);
                *b = rest_b;
            } else {
                out.push(*first_a);
                *a = rest_a;
            }
        }
    }
}

/// The rows of a batch in order. Ties keep theirs.
pub(crate) fn sorted_rows(keys: &[SortKey], batch: &Batch) -> Vec<u32> {
    let (order, mut ranks) = Order::rank(keys, batch);
    order.sort(&mut ranks);
    ranks.into_iter().map(|r| r.row).collect()
}

/// The same for a batch of any size: a merge sort that stops when the statement is cancelled.
pub(super) async fn sort_rows(stmt: &Statement, keys: &[SortKey], batch: &Batch) -> Result<Vec<u32>> {
    let (order, mut ranks) = Order::rank(keys, batch);
    let step = STEP_ROWS.piece_of(ranks.len());
    for run in ranks.chunks_mut(step) {
        order.sort(run);
        stmt.checkpoint().await?;
    }
    let mut merged = Vec::new();
    let mut sorted = step;
    while sorted < ranks.len() {
        merged.clear();
        merged.reserve_exact(ranks.len());
        for pair in ranks.chunks(2 * sorted) {
            let (mut a, mut b) = pair.split_at(sorted.min(pair.len()));
            while let (Some(last), Some(first)) = (a.last(), b.first())
                && order.cmp(*first, *last).is_lt()
            {
                order.merge(&mut a, &mut b, &mut merged);
                stmt.checkpoint().await?;
            }
            merged.extend_from_slice(a);
            merged.extend_from_slice(b);
        }
        std::mem::swap(&mut ranks, &mut merged);
        sorted *= 2;
    }
    Ok(ranks.into_iter().map(|r| r.row).collect())
}

#[cfg(test)]
mod tests {
    use meridian_datum::{DataType, Datum};

    use super::*;

    #[test]
    fn packed_prefixes_sort_as_the_keys_do() {
        let int = Datum::Int;
        let values = [
            [int(7), int(7), int(7)],
            [int(2), int(-1), int(0)],
            [int(1 << 62), int(1), int(0)],
            [int(i64::MAX), int(i64::MIN), int(0)],
            [int(1), Datum::Null, int(i64::MAX)],
        ];
        for choice in 0..1_000_usize {
            let column = |at: u32| {
                let values = &values[choice / 10_usize.pow(at) % 5];
                let rows: Vec<Datum> = (0..54).map(|row| values[row / 3_usize.pow(at) % 3].clone()).collect();
                Column::from_datums(&DataType::Int8, rows)
            };
            let key = |at: u32| {
                let descending = choice / 10_usize.pow(at) % 10 >= 5;
                SortKey { column: at as usize, descending, nulls_first: choice % 3 == 1 }
            };
            let (batch, keys) = (Batch::new((0..3).map(column).collect(), 54), [0, 1, 2].map(key));
            let mut wanted: Vec<u32> = (0..54).collect();
            wanted.sort_by(|a, b| compare(&keys, &batch, *a as usize, &batch, *b as usize));
            assert_eq!(sorted_rows(&keys, &batch), wanted, "{choice}");
        }
    }
}
