//! A whole table of the catalog, hashed by the columns that its scans fix.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_datum::Datum;
use meridian_introspection::Rows;
use parking_lot::Mutex;

/// Comparing a column with so many values costs about as much as hashing it.
const SEARCHES_MAX: usize = 8;
/// The hash tables of one table. With more they would take more memory than its rows.
const HASHES_MAX: usize = 8;

/// A column of the table, and the values that the condition allows in it. None of them is NULL.
pub(super) type Fixed = (usize, Vec<Datum>);

/// The positions of rows by their values in some columns.
type Hashed = HashMap<Vec<Datum>, Vec<usize>>;

/// The rows that count as a whole table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Those about users' schemas.
    Users,
    /// All that the catalog gives.
    All,
    /// Those and what is known only now, so that no other statement can use them.
    Changing,
}

pub(super) struct Whole {
    pub(super) rows: Arc<Rows>,
    /// The number of values that the rows were searched for.
    searches: AtomicUsize,
    hashed: Mutex<HashMap<Vec<usize>, Arc<Hashed>>>,
}

impl Whole {
    pub(super) fn new(rows: Rows) -> Arc<Whole> {
        Arc::new(Whole { rows: Arc::new(rows), searches: AtomicUsize::new(0), hashed: Mutex::default() })
    }

    /// The positions of the rows that may meet a condition, ascending.
    pub(super) fn matches(&self, fixed: &[Fixed]) -> Vec<usize> {
        let all = 0..self.rows.len();
        let Some(((first, values), others)) = fixed.split_first() else { return all.collect() };
        let searches = values.len().max(1);
        if self.searches.fetch_add(searches, Ordering::Relaxed) + searches <= SEARCHES_MAX {
            let has = |own: &Datum| {
                values.iter().any(|value| match (own, value) {
                    (Datum::Int(a), Datum::Int(b)) => a == b,
                    (Datum::Text(a), Datum::Text(b)) => a == b,
                    _ => false,
                })
            };
            return all.filter(|at| has(&self.rows[*at][*first])).collect();
        }
        let single = || others.iter().filter(|(_, values)| values.len() == 1);
        let hashed = self.hashed_by(single().map(|(column, _)| *column).chain([*first]).collect());
        let key = |value: &Datum| -> Vec<Datum> {
            single().map(|(_, one)| one[0].clone()).chain([value.clone()]).collect()
        };
        let mut found: Vec<usize> =
            values.iter().filter_map(|value| hashed.get(&key(value))).flatten().copied().collect();
        found.sort_unstable();
        found
    }

    fn hashed_by(&self, columns: Vec<usize>) -> Arc<Hashed> {
        if let Some(known) = self.hashed.lock().get(&columns) {
            return known.clone();
        }
        let mut hashed = Hashed::new();
        for (at, row) in self.rows.iter().enumerate() {
            hashed.entry(columns.iter().map(|column| row[*column].clone()).collect()).or_default().push(at);
        }
        let mut known = self.hashed.lock();
        if known.len() >= HASHES_MAX {
            known.clear();
        }
        known.entry(columns).or_insert(Arc::new(hashed)).clone()
    }
}
