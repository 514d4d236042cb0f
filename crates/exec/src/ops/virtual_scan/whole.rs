//! A whole table of the catalog, hashed by the columns that its scans fix.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_datum::Datum;
use meridian_introspection::Rows;
use meridian_tuning::tunable;
use meridian_types::QuickHasher;
use parking_lot::Mutex;

use crate::ops::groups::Chains;

tunable! {
    /// Comparing a column with so many values costs about as much as hashing it.
    const SEARCHES_MAX: usize = 8, eager = 0;
    /// The hash tables of one table. With more they would take more memory than its rows.
    const HASHES_MAX: usize = 8, small = 1;
}

/// A column of the table, and the values that the condition allows in it. None of them is NULL.
pub(super) type Fixed = (usize, Vec<Datum>);

/// Some columns, and the positions of rows by the hash of their values in them.
type Hashed = (Vec<usize>, Arc<Chains>);

fn hash_of<'d>(values: impl Iterator<Item = &'d Datum>) -> u64 {
    let mut hasher = QuickHasher::default();
    values.for_each(|value| value.hash(&mut hasher));
    hasher.finish()
}

/// The rows that count as a whole table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Those about built-in objects, which outlast schema changes.
    Permanent,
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
    hashed: Mutex<Vec<Hashed>>,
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
        if !SEARCHES_MAX.is_exceeded_by(self.searches.fetch_add(searches, Ordering::Relaxed) + searches) {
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
        let hashed = self.hashed_by(single().map(|(column, _)| *column).chain([*first]));
        let mut found = Vec::new();
        for value in values {
            let hash = hash_of(single().map(|(_, one)| &one[0]).chain([value]));
            found.extend(hashed.matches(hashed.search(hash)).map(|at| at as usize));
        }
        found.sort_unstable();
        // Two values may have one hash.
        found.dedup();
        found
    }

    fn hashed_by(&self, columns: impl Iterator<Item = usize> + Clone) -> Arc<Chains> {
        let is_wanted = |(own, _): &&Hashed| own.iter().copied().eq(columns.clone());
        if let Some((_, known)) = self.hashed.lock().iter().find(is_wanted) {
            return known.clone();
        }
        let columns: Vec<usize> = columns.collect();
        let mut chains = Chains::with_capacity(self.rows.len());
        for row in self.rows.iter() {
            chains.push(hash_of(columns.iter().map(|column| &row[*column])));
        }
        let chains = Arc::new(chains);
        let mut known = self.hashed.lock();
        if HASHES_MAX.is_reached_by(known.len()) {
            known.clear();
        }
        known.push((columns, chains.clone()));
        chains
    }
}
