//! What plans cost, in units of reading a row in order.
//!
//! The constants are ratios of measured times on one node. A row by its key costs 8 rows in order where both come from files, and some
//! 30 where the node keeps their pages: the planner does not know which, and takes what is wrong by half either way. Waiting for
//! another node is a cost like any other, so that a plan that asks again and again needs fewer rows to be worth it.

use super::estimate::Estimator;
use super::selectivity::Input;
use crate::expr::Expr;
use crate::logical::{Conjuncts, Get, Rel};
use crate::physical::JoinKind;

/// A row that is read by its whole key, among many that are asked for together.
pub(crate) const LOOKUP: f64 = 16.0;
/// A span that is read by itself: the rows of one key of an index that has more.
pub(crate) const SEEK: f64 = 40.0;
/// The row of an index entry, fetched beside the entry.
pub(crate) const FETCH: f64 = 16.0;
/// The extra cost of such a row if it is far from the last one, compared with a scan of cached columns.
const SCATTERED: f64 = 100.0;
/// A join fetches so many rows in about the time that an estimate may waste on a needless scan of a large table.
const FEW_FETCHES: f64 = 16_384.0;
/// A larger table is not expected in the page cache.
const CACHED_ROWS_MAX: f64 = 1e7;
/// Passing the directory of a tenant that has no entry for the scan.
pub(crate) const EMPTY_DIRECTORY: f64 = 4.0;
/// Sorting a row, times the logarithm of their number.
pub(crate) const SORT: f64 = 0.25;
/// Asking other nodes and waiting for the answer, once.
pub(crate) const ROUND_TRIP: f64 = 100.0;
/// Rows that come together, and are looked up together.
const BATCH: f64 = 2_048.0;
/// Putting a row into a hash table.
pub(crate) const BUILD: f64 = 1.5;
/// Looking for a row's matches there.
pub(crate) const PROBE: f64 = 0.7;
/// Making a row of two.
pub(crate) const EMIT: f64 = 0.3;
/// Comparing two rows.
pub(crate) const COMPARE: f64 = 0.1;
/// Comparing a text with a value in a collation.
pub(crate) const COLLATE: f64 = 8.0;
/// Running a subquery, of which nothing is planned yet.
const SUBQUERY: f64 = 200.0;
/// What each run of a subquery costs besides its rows: its operators are made anew, and it waits for entries and then for rows,
/// with nothing else to do meanwhile.
pub(crate) const RUN: f64 = 1_000.0;
/// The same where many runs read the store together.
pub(crate) const BATCHED_RUN: f64 = 200.0;
/// Adding a row to its group.
pub(crate) const GROUP: f64 = 1.0;

/// What a way costs more that is switched off.
pub(crate) const SHUNNED: f64 = 1e10;

/// A hash join of two inputs, which are paid for already. The smaller one is kept in memory.
pub(crate) fn hash(left: f64, right: f64) -> f64 {
    left.min(right) * BUILD + left.max(right) * PROBE
}

/// Looking up the matches of `rows` rows by a key with `distinct` values, each of which has `matches`.
pub(crate) fn lookups(rows: f64, distinct: f64, (matches, is_point, covers): (f64, bool, bool)) -> f64 {
    let batches = (rows / BATCH).ceil().max(1.0);
    // Each batch asks for a key once.
    let keys = rows.min(batches * distinct);
    let fetch = if covers { 0.0 } else { FETCH };
    let key = if is_point { LOOKUP + fetch } else { SEEK + matches * (1.0 + fetch) };
    keys * key + rows * PROBE + batches * ROUND_TRIP
}

impl Estimator<'_> {
    /// What the rows of a plan cost, about.
    pub(crate) fn cost(&self, rel: &Rel) -> f64 {
        match rel {
            Rel::Get(get) => self.access(get, Conjuncts::empty()),
            Rel::Filter { input, conds } => {
                if let Rel::Get(get) = &**input {
                    return self.access(get, conds) + self.subqueries(conds, || self.rows(rel));
                }
                let rows = self.rows(input);
                self.cost(input) + rows * COMPARE + self.subqueries(conds, || rows)
            }
            Rel::Join { kind, left, right, on, lateral } => {
                let (l, r) = (self.rows(left), self.rows(right));
                let (of_left, of_right, emitted) = (self.cost(left), self.cost(right), self.rows(rel) * EMIT);
                let inner = match (*lateral, super::equalities(on).is_empty()) {
                    (true, _) => l * of_right,
                    (false, true) => of_right + l * r * COMPARE,
                    (false, false) => {
                        let hashed = of_right + hash(l, r);
                        let found = self.lookup_cost(l, right, on).unwrap_or(f64::MAX);
                        let turned = match kind {
                            JoinKind::Inner => self.lookup_cost(r, left, on),
                            JoinKind::Semi => self.lookup_by_keys(r, left, on),
                            _ => None,
                        };
                        match turned {
                            // The left side is looked up, and not read besides.
                            Some(turned) if turned + of_right < of_left + hashed.min(found) => {
                                return turned + of_right + emitted;
                            }
                            _ => hashed.min(found),
                        }
                    }
                };
                of_left + inner + emitted
            }
            Rel::Aggregate(a) => {
                let all = self.cost(&a.input) + self.rows(&a.input) * GROUP;
                let end = |(_, call): &(_, crate::physical::AggregateCall)| {
                    let is_end =
                        a.keys.is_empty() && matches!(&*call.name, "min" | "max") && call.filter.is_none();
                    let (get, conds) = a.input.as_table().filter(|_| is_end)?;
                    crate::lower::end_cost(*self, get, conds, call.args.first()?.as_column()?).ok()
                };
                a.aggs
                    .iter()
                    .map(end)
                    .sum::<Option<f64>>()
                    .filter(|_| !a.aggs.is_empty())
                    .map_or(all, |ends| ends.min(all))
            }
            Rel::Distinct { input } | Rel::DistinctOn { input, .. } => {
                self.cost(input) + self.rows(input) * GROUP
            }
            Rel::Sort { input, .. } | Rel::Window { input, .. } => {
                let rows = self.rows(input);
                self.cost(input) + rows * rows.max(2.0).log2() * SORT
            }
            Rel::Project { input, exprs } => {
                let rows = self.rows(input);
                self.cost(input) + rows * COMPARE + self.subqueries(exprs.iter().map(|(_, e)| e), || rows)
            }
            Rel::Lock { input, .. } | Rel::Guard { input } | Rel::Limit { input, .. } => self.cost(input),
            Rel::SetOp(s) => self.cost(&s.left) + self.cost(&s.right),
            Rel::Recursive(r) => self.cost(&r.base) + 10.0 * self.cost(&r.step),
            Rel::Virtual { .. }
            | Rel::Values { .. }
            | Rel::Function { .. }
            | Rel::Cte { .. }
            | Rel::Work { .. }
            | Rel::Modify(_) => self.rows(rel),
        }
    }

    /// Reading a table in the cheapest way.
    pub(crate) fn access(&self, get: &Get, conds: &Conjuncts) -> f64 {
        // A descriptor that can't be read is an error where the plan is made.
        crate::lower::access_cost(*self, get, conds).unwrap_or_else(|_| self.table_rows(&get.table))
    }

    /// Subqueries that run for each row, or once.
    fn subqueries<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>, rows: impl Fn() -> f64) -> f64 {
        let mut cost = 0.0;
        for e in exprs {
            e.any(&mut |e| {
                if let Expr::Unplanned(u) = e {
                    cost += if u.rel.free_cols().is_empty() { SUBQUERY } else { rows() * SUBQUERY };
                }
                false
            });
        }
        cost
    }

    /// Looking up the matches of so many rows in a table; `None` where it has no index for that.
    pub(crate) fn lookup_cost(&self, rows: f64, inner: &Rel, on: &[Expr]) -> Option<f64> {
        let (get, conds) = inner.as_table()?;
        let mut joined = Vec::new();
        for (a, b) in super::equalities(on) {
            joined.extend([a, b].into_iter().filter_map(|c| get.cols.iter().position(|own| *own == c)));
        }
        let fixed = |ordinal: usize| {
            let is_fixed = |c: &Expr| match c {
                Expr::Call { function, args } if function.def.name == "=" && args.len() == 2 => {
                    matches!((super::strip_relabel(&args[0]), &args[1]),
                        (Expr::Column { index, .. }, Expr::Const(..) | Expr::Param { .. })
                            if get.cols.get(ordinal) == Some(index))
                }
                _ => false,
            };
            conds.iter().any(is_fixed)
        };
        let mut best: Option<f64> = None;
        let indexes = get.table.all_indexes().filter(|i| !self.guide.shuns(get, i, false));
        for index in indexes.filter(|i| i.predicate.is_none() && !i.is_inverted()) {
            let ordinals = get.table.index_ordinals(index);
            let key = ordinals.iter().take_while(|o| joined.contains(o) || fixed(**o)).count();
            let key = &ordinals[..key];
            if !key.iter().any(|o| joined.contains(o)) {
                continue;
            }
            let covers = index.id == get.table.primary.id;
            let fetches = if covers { 0.0 } else { self.scattered_matches(get, key, rows) };
            let cost = self.lookups(get, key, rows, covers) + fetches;
            best = Some(best.map_or(cost, |best| best.min(cost)));
        }
        best
    }

    /// A semi join from its right side, whose few `keys` look up the rows of the left one.
    pub(super) fn lookup_by_keys(&self, keys: f64, left: &Rel, on: &[Expr]) -> Option<f64> {
        let applies = keys <= BATCH && super::equalities(on).len() == on.len();
        applies.then(|| self.lookup_cost(keys, left, on)).flatten()
    }

    /// Whether it is better to look up the left side's rows for those of the right than the other way round, where both are
    /// tables.
    pub(crate) fn turns(&self, (left, l): (&Rel, f64), (right, r): (&Rel, f64), on: &[Expr]) -> bool {
        match (self.lookup_cost(l, right, on), self.lookup_cost(r, left, on)) {
            (Some(found), Some(turned)) => self.cost(right) + turned < self.cost(left) + found,
            _ => false,
        }
    }

    /// The same as [`Estimator::lookup_cost`] with a known key.
    pub(crate) fn lookups(&self, get: &Get, key: &[usize], rows: f64, covers: bool) -> f64 {
        let distinct = self.distinct_together(get, key);
        let matches = (self.table_rows(&get.table) / distinct).max(1.0);
        lookups(rows, distinct, (matches, super::selectivity::is_unique(get, key), covers))
    }

    /// The same where a lookup stops after `most` entries of a key.
    pub(crate) fn probes(&self, get: &Get, key: &[usize], rows: f64, (most, covers): (f64, bool)) -> f64 {
        let distinct = self.distinct_together(get, key);
        let matches = (self.table_rows(&get.table) / distinct).min(most).max(1.0);
        lookups(rows, distinct, (matches, super::selectivity::is_unique(get, key), covers))
    }

    /// Comparing each of `rows` rows with all rows of a table that have its key.
    pub(crate) fn pairs_compared(&self, get: &Get, key: &[usize], rows: f64) -> f64 {
        rows * self.table_rows(&get.table) / self.distinct_together(get, key) * COMPARE
    }

    /// The cost of fetching many rows of a range, besides [`FETCH`]. Rows all over a table share no pages, while a
    /// scan of a table that the page cache holds needs to decode nothing.
    pub(crate) fn scattered(&self, get: &Get, ordinal: usize, rows: f64) -> f64 {
        let statistics = self.snapshot.statistics(get.table.id).filter(|known| known.rows <= CACHED_ROWS_MAX);
        let correlation =
            statistics.and_then(|known| known.column(get.table.columns.get(ordinal)?)?.correlation);
        (rows - BATCH).max(0.0) * SCATTERED * (1.0 - correlation.unwrap_or(1.0).powi(2))
    }

    /// The same for the matches of `rows` rows that a join finds by a secondary index. A hash join scans the table instead,
    /// and its filter drops the other rows at almost no cost.
    pub(crate) fn scattered_matches(&self, get: &Get, key: &[usize], rows: f64) -> f64 {
        let distinct = self.distinct_together(get, key);
        let fetched = rows.min(distinct) * self.table_rows(&get.table) / distinct;
        key.first().map_or(0.0, |first| self.scattered(get, *first, fetched + BATCH - FEW_FETCHES))
    }

    /// Conditions on a table's rows.
    pub(crate) fn keeps_of<'e>(&self, conds: impl IntoIterator<Item = &'e Expr>, get: &Get) -> f64 {
        self.keeps(conds, Input::Table(get))
    }
}
