//! Chooses the access path of a table: the index, the spans to scan, and whether rows must also be fetched from the
//! primary index.

use meridian_catalog::{Direction, IndexDesc, IndexState, TableDesc};
use meridian_datum::{DataType, Result};
use meridian_tuning::tunable;

use super::collated;
use super::dominance::{is_dominated, prefer_partial};
use super::inverted::{self, Search};
use super::partial::{self, Row, all_implied, implied};
use super::spans::{self, IndexSpans};
use super::{Demand, Lowered, Lowerer, plan};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, Order};
use crate::optimize::{Estimator, cost, said_by_all_arms};
use crate::physical::{IndexJoin, Operator, Plan, Scan, SpanBound, SpanKey, Spans};

/// A candidate access path with its estimates.
pub(super) struct Path<'t> {
    pub(super) index: &'t IndexDesc,
    /// The spans to scan. Conditions that a partial index's predicate implies count as consumed.
    pub(super) spans: IndexSpans,
    /// The search terms, for an inverted index.
    pub(super) search: Option<Search>,
    /// The conditions, with the index's expressions as columns; `None` if it has no expressions.
    pub(super) conds: Option<Conjuncts>,
    pub(super) covering: bool,
    /// `Some(reverse)` if the scan produces the demanded order.
    pub(super) order: Option<bool>,
    pub(super) rows: f64,
    /// The estimated rows read before the limit is reached.
    pub(super) read: f64,
    /// The estimated entries whose rows are fetched, and the part of `cost` for that.
    pub(super) fetched: f64,
    pub(super) fetch_cost: f64,
    /// The paths that it is intersected with.
    pub(super) others: Vec<Path<'t>>,
    pub(super) cost: f64,
    /// The part of `cost` for asking other regions.
    pub(super) abroad: f64,
}

impl Path<'_> {
    /// The positions of the conditions that narrow the search.
    pub(super) fn used(&self) -> &[usize] {
        self.search.as_ref().map_or(&self.spans.used, |search| &search.used)
    }

    /// `true` if a condition narrows the search, or follows from the predicate of a partial index.
    pub(super) fn is_narrowed_by(&self, cond: usize) -> bool {
        self.used().contains(&cond) || self.spans.consumed.contains(&cond)
    }
}

tunable! {
    /// For a path with fewer rows, no plan of several scans is considered.
    pub(super) const FEW_ROWS: f64 = 100.0, eager = 0.0;
}

/// The part of a table that a bound is taken to leave whose value is unknown. A needless index scan costs some times
/// more than reading the table, but a needless table scan may cost thousands of times more than the index.
const BEYOND_UNKNOWN_BOUND: f64 = 0.04;

/// Rows that pass a filter are seldom spread evenly, so a scan under a LIMIT is taken to read this much more.
const UNEVEN: f64 = 2.0;

/// The cost of reading all columns of the rows that satisfy `conds`.
pub(crate) fn access_cost(est: Estimator<'_>, get: &Get, conds: &Conjuncts) -> Result<f64> {
    let demand = Demand::columns(ColSet::from_cols(get.cols.iter().copied()));
    let mut lowerer = Lowerer::guided(est);
    let hoisted = lowerer.hoist(get, conds, &demand, &|_| true);
    Ok(lowerer.best_search(get, hoisted.as_ref().map_or(conds, |hoisted| &hoisted.conds), &demand)?.0)
}

/// The cost of reading the first of those rows in the order of a column.
pub(crate) fn end_cost(est: Estimator<'_>, get: &Get, conds: &Conjuncts, col: ColId) -> Result<f64> {
    let order = vec![Order { col, descending: false, nulls_first: false }];
    let demand = Demand { order, must_sort: true, likely: Some(1.0), ..Demand::default() };
    Ok(Lowerer::guided(est).cheapest(get, conds, &demand)?.cost)
}

impl Lowerer<'_> {
    pub(super) fn table(&mut self, get: &Get, conds: &Conjuncts, demand: Demand) -> Result<Lowered> {
        self.barriers.validate_read(get, conds)?;
        self.table_unchecked(get, conds, demand)
    }

    /// The same for conditions that may test an index's expression. Its writers have computed it for hidden rows too.
    pub(super) fn table_unchecked(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: Demand,
    ) -> Result<Lowered> {
        let conds = conds.routines_last();
        match self.by_expected_arms(get, &conds, &demand)? {
            Some(lowered) => Ok(lowered),
            None => self.bounded(get, &conds, &demand),
        }
    }

    /// Reads a table, after the subqueries that bound its scan.
    pub(super) fn bounded(&mut self, get: &Get, conds: &Conjuncts, demand: &Demand) -> Result<Lowered> {
        match self.after_subqueries(get, conds, demand)? {
            Some(lowered) => Ok(lowered),
            None => self.access(get, conds, demand, super::once::CHOICES_MAX),
        }
    }

    /// Reads a table in the cheapest way. The plan may make so many `choices` between indexes when it runs.
    pub(super) fn access(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        choices: usize,
    ) -> Result<Lowered> {
        let best = self.cheapest(get, conds, demand)?;
        // A vector index may beat computing the distance of every row on the best ordinary path.
        if let Some(nearest) = self.nearest(get, conds, demand, best.cost)? {
            return Ok(nearest);
        }
        // A scan computes its bounds before its filter, so `$1 <> 0` must guard `id = 10 / $1` from above.
        let is_long = FEW_ROWS.is_exceeded_by(best.rows) && self.is_enabled(crate::PlanMethod::OneTimeFilter);
        let may_fail = || conds.len() > 1 && best.used().iter().any(|at| !conds[*at].is_total());
        if (is_long || may_fail())
            && let Some(lowered) = self.decided_once(get, conds, demand, if is_long { choices } else { 0 })?
        {
            return Ok(lowered);
        }
        if let Some(union) = self.index_union(get, conds, demand, &best)?
            && let Some(lowered) = self.read_union(get, conds, demand, union)?
        {
            return Ok(lowered);
        }
        if self.est.guide.forced.index_of(get).is_some_and(|forced| forced != best.index.id) {
            let what = format!(
                "hint FORCE_INDEX with an index that cannot serve this read of \"{}\"",
                get.table.name
            );
            return Err(meridian_datum::SqlError::unsupported(what)
                .with_hint("Add the conditions of the index to the query, or remove the hint."));
        }
        self.read_intersection(get, conds, demand, best)
    }

    /// The cost of the cheapest path or union of paths, and the conditions that narrow it.
    pub(super) fn best_search(
        &self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
    ) -> Result<(f64, Vec<usize>)> {
        let best = self.cheapest(get, conds, demand)?;
        Ok(match self.index_union(get, conds, demand, &best)? {
            Some(union) => (union.cost, union.used),
            None => (best.cost, best.others.iter().chain([&best]).flat_map(Path::used).copied().collect()),
        })
    }

    pub(super) fn cheapest<'t>(&self, get: &'t Get, conds: &Conjuncts, demand: &Demand) -> Result<Path<'t>> {
        let mut paths = self.paths(get, conds, demand)?;
        if !demand.order.is_empty()
            && self.snapshot.statistics(get.table.id).is_some_and(|known| known.has_columns())
        {
            prefer_partial(&mut paths);
        }
        Ok(self.cheapest_among(get, conds, demand, paths))
    }

    /// `true` if an index with this predicate has all rows that meet the conditions.
    pub(super) fn implies(&self, get: &Get, conds: &Conjuncts, predicate: &[Expr]) -> bool {
        // A hint that names an index outranks the switches.
        let is_forced = || self.est.guide.forced.index_of(get).is_some();
        predicate.is_empty()
            || (self.is_enabled(crate::PlanMethod::ImpliedConditions) || is_forced())
                && all_implied(Row::of(get), conds, predicate)
    }

    /// Costs a path through each usable index.
    pub(super) fn paths<'t>(
        &self,
        get: &'t Get,
        conds: &Conjuncts,
        demand: &Demand,
    ) -> Result<Vec<Path<'t>>> {
        let total = self.est.table_rows(&get.table);
        let virtuals = self.virtuals(get)?;
        let mut paths: Vec<Path<'t>> = Vec::new();
        let mut named = ColSet::default();
        conds.iter().for_each(|cond| cond.collect_cols(&mut named));
        for index in get.table.all_indexes().filter(|i| i.state == IndexState::Public) {
            let is_walked = self.est.guide.walked.contains(&get.table.id);
            if index.id != get.table.primary.id && (is_walked || !collated::is_searchable(get, index)) {
                continue;
            }
            if let Some(primary) = paths.first()
                && primary.rows <= total.max(1.0)
                && is_dominated(get, index, primary, (&named, &demand.order))
            {
                continue;
            }
            let predicate = partial::predicate(self.snapshot, Row::of(get), index)?;
            if !self.implies(get, conds, &predicate) || self.may_lack_rows(get, index)? {
                continue;
            }
            let own = get.table.index_ordinals(index);
            let is_part = |col: ColId| get.ordinal(col).is_some_and(|o| own.contains(&o));
            // Conditions on a column that the key repeats belong to its first place.
            let is_own = |(col, e): &&(ColId, Expr)| is_part(*col) && !e.as_column().is_some_and(is_part);
            let own: Vec<(ColId, Expr)> = virtuals.iter().filter(is_own).cloned().collect();
            let path = if index.is_inverted() {
                self.inverted_path(get, (index, &own), conds, demand, total)
            } else {
                let order = partial::order_of(&demand.order, &virtuals, &own);
                Some(self.path(get, (index, &predicate, &own), conds, (demand, &order), total))
            };
            let path = path.map(|path| {
                let is_full_scan = matches!(path.spans.spans, Spans::All)
                    && path.search.is_none()
                    && predicate.is_empty()
                    && !(demand.must_sort && path.order.is_some());
                let penalty =
                    if self.est.guide.shuns(get, index, is_full_scan) { cost::SHUNNED } else { 0.0 };
                let abroad = self.cost_abroad(get, index, &path.spans, conds);
                Path { cost: path.cost + penalty + abroad, abroad, ..path }
            });
            paths.extend(path);
        }
        Ok(paths)
    }

    fn path<'t>(
        &self,
        get: &'t Get,
        (index, predicate, virtuals): (&'t IndexDesc, &[Expr], &[(ColId, Expr)]),
        written: &Conjuncts,
        (demand, order): (&Demand, &[Order]),
        total: f64,
    ) -> Path<'t> {
        let substituted = (!virtuals.is_empty()).then(|| {
            let mut conds = written.clone();
            conds.iter_mut().for_each(|c| partial::substitute(c, virtuals));
            conds
        });
        let conds = substituted.as_ref().unwrap_or(written);
        let mut spans = spans::spans(get, index, &collated::for_spans(get, index, conds), self.est.guide);
        spans.wider.iter_mut().for_each(|wider| collated::restore_keys(get, index, wider));
        let total = if predicate.is_empty() { total } else { total * self.est.keeps_of(predicate, get) };
        let is_implied = |i: &usize| !predicate.is_empty() && implied(Row::of(get), predicate, &written[*i]);
        let by_predicate: Vec<usize> = (0..conds.len()).filter(is_implied).collect();
        // Conditions that the index predicate implies are not rechecked, so their columns need not be read.
        let mut read = demand.needed.clone();
        let rechecked = conds.iter().enumerate().filter(|(i, _)| !by_predicate.contains(i));
        rechecked.for_each(|(_, c)| c.collect_cols(&mut read));
        spans.consumed.extend(&by_predicate);
        if spans::never(conds) {
            spans.spans = Spans::Empty;
        }
        let primary = index.id == get.table.primary.id;
        let stored = stored_columns(&get.table, index);
        let covering = primary || read_ordinals(get, &read).iter().all(|o| stored.contains(o));
        // FOR UPDATE locks the row itself.
        let covering = covering && (primary || !get.for_update);
        let order = ordering(get, index, &spans, order);
        let is_array = |key: &SpanKey| matches!(key, SpanKey::AnyOf(_));
        let rows = match &spans.spans {
            Spans::Empty => 0.0,
            Spans::Points(points) if !points.iter().flatten().any(is_array) => points.len() as f64,
            _ => (total * self.part_within(get, written, &spans)).max(1.0),
        };
        let settled = [spans.used.as_slice(), &by_predicate].concat();
        let read_rows = self.read_rows(get, (written, &settled), demand, order.is_some(), rows);
        let (mut fetched, mut fetch_cost) = (0.0, 0.0);
        if !covering {
            // Entries that a filter or an OFFSET drops are not fetched.
            let is_on_entry = |at: &usize| {
                conds[*at].cols().iter().filter_map(|col| get.ordinal(col)).all(|o| stored.contains(&o))
                    && !conds[*at].has_subquery()
            };
            let rest = (0..conds.len()).filter(|at| !settled.contains(at));
            fetched =
                read_rows * self.est.keeps_of(rest.clone().filter(is_on_entry).map(|at| &written[at]), get);
            if order.is_some() && rest.clone().all(|at| is_on_entry(&at)) {
                fetched = (fetched - demand.skipped).max(fetched.min(1.0));
            }
            fetch_cost = fetched * cost::FETCH;
            let is_known_range =
                matches!(&spans.spans, Spans::Ranges(ranges) if ranges.iter().all(|r| r.equal.is_empty()));
            if is_known_range
                && FEW_ROWS.is_exceeded_by(fetched)
                && !get.for_update
                && !self.has_unknown_bound(&spans.spans)
            {
                fetch_cost += self.est.scattered(get, stored[0], fetched);
            }
        }
        let mut cost = read_rows + fetch_cost + read_rows * self.collating_cost(get, written, &settled);
        if demand.must_sort && order.is_none() {
            cost += sort_cost(rows);
        }
        // A scan of a family's member visits every tenant, however few of them have entries.
        if let Some(family) = index.family
            && matches!(spans.spans, Spans::All)
        {
            let empty = (self.est.tenants(family) - rows).max(0.0);
            cost += empty * cost::EMPTY_DIRECTORY * read_rows / rows;
        }
        // Break ties in favour of the primary index, which holds whole rows.
        if !primary {
            cost += 0.5;
        }
        // A hash-sharded index needs one scan per bucket unless all of its columns are fixed.
        if index.buckets > 0 && spans.fixed < index.columns.len() {
            cost += f64::from(index.buckets);
        }
        Path {
            index,
            spans,
            search: None,
            conds: substituted,
            covering,
            order,
            rows,
            read: read_rows,
            fetched,
            fetch_cost,
            others: Vec::new(),
            cost,
            abroad: 0.0,
        }
    }

    /// The cost of a row for those conditions that compare in a collation, and that are not `settled` by the spans.
    fn collating_cost(&self, get: &Get, conds: &Conjuncts, settled: &[usize]) -> f64 {
        let collates = |cond: &&Expr| cond.any(&mut |e| crate::collated::as_key(e).is_some());
        let rest = || conds.iter().enumerate().filter(|(at, _)| !settled.contains(at)).map(|(_, cond)| cond);
        if !rest().any(|cond| collates(&cond)) {
            return 0.0;
        }
        cost::COLLATE * self.est.keeps_of(rest().filter(|cond| !collates(cond)), get)
    }

    /// The part of an index's entries that lie within its spans.
    fn part_within(&self, get: &Get, conds: &Conjuncts, spans: &IndexSpans) -> f64 {
        let exact = &spans.used[..spans.used.len() - usize::from(spans.wider.is_some())];
        let part = self.est.keeps_of(exact.iter().map(|at| &conds[*at]).chain(&spans.wider), get);
        // The term in `part` keeps the order among such paths.
        if part > BEYOND_UNKNOWN_BOUND && self.has_unknown_bound(&spans.spans) {
            BEYOND_UNKNOWN_BOUND + part / 100.0
        } else {
            part
        }
    }

    /// `true` if a bound is the same for the whole statement, but planning cannot tell its value.
    fn has_unknown_bound(&self, spans: &Spans) -> bool {
        let is_unknown = |bound: &SpanBound| match bound {
            SpanBound::Included(e) | SpanBound::Excluded(e) => {
                e.cols().iter().all(|col| self.hoisted.contains(col) || self.est.guide.is_new(col))
                    && self.est.guide.value(e).is_none()
            }
            _ => false,
        };
        matches!(spans, Spans::Ranges(ranges) if ranges.iter().any(|r| is_unknown(&r.lower) || is_unknown(&r.upper)))
    }

    /// Estimates how many rows the scan reads before the limit is reached.
    fn read_rows(
        &self,
        get: &Get,
        (conds, used): (&[Expr], &[usize]),
        demand: &Demand,
        has_order: bool,
        rows: f64,
    ) -> f64 {
        let Some(wanted) = demand.wanted(&self.est).filter(|_| demand.order.is_empty() || has_order) else {
            return rows;
        };
        // The more selective the residual filter, the more rows are read.
        let rest = conds.iter().enumerate().filter(|(i, _)| !used.contains(i)).map(|(_, c)| c);
        let dropped = wanted / self.est.keeps_of(rest, get) - wanted;
        rows.min(wanted + dropped * UNEVEN)
    }

    /// The path through an inverted index, if it supports one of the conditions.
    fn inverted_path<'t>(
        &self,
        get: &'t Get,
        (index, virtuals): (&'t IndexDesc, &[(ColId, Expr)]),
        written: &Conjuncts,
        demand: &Demand,
        total: f64,
    ) -> Option<Path<'t>> {
        let mut conds = written.clone();
        conds.iter_mut().for_each(|c| partial::substitute(c, virtuals));
        let search = inverted::search(get, index, &conds, self.est.guide)?;
        let rows = (total * self.est.keeps_of(search.used.iter().map(|at| &written[*at]), get)).max(1.0);
        // A regional index gives its rows region by region.
        let order =
            (!get.table.is_regional(index) && inverted::has_order(get, &demand.order)).then_some(false);
        let read_rows = self.read_rows(get, (written, &search.used), demand, order.is_some(), rows);
        // Each posting list is a separate span, and is longer than the intersection of the lists.
        let mut cost = 2.0 * cost::SEEK + read_rows * (2.0 + cost::FETCH);
        if demand.must_sort && order.is_none() {
            cost += sort_cost(rows);
        }
        let spans = IndexSpans::all();
        Some(Path {
            index,
            spans,
            search: Some(search),
            conds: Some(conds),
            covering: false,
            order,
            rows,
            read: read_rows,
            fetched: read_rows,
            fetch_cost: read_rows * cost::FETCH,
            others: Vec::new(),
            cost,
            abroad: 0.0,
        })
    }

    /// The primary keys within the spans of a path, unfiltered.
    pub(super) fn keys_of(&mut self, get: &Get, mut path: Path<'_>) -> Result<Plan> {
        if let Some(search) = path.search.take() {
            return self.inverted_scan(get, path.index, search, Conjuncts::empty(), false, path.rows);
        }
        let key: Vec<ColId> =
            get.table.locator_ordinals().into_iter().map(|ordinal| get.col(ordinal)).collect();
        let demand = Demand::columns(ColSet::from_cols(key.iter().copied()));
        super::arrange(self.read(get, Conjuncts::empty(), &demand, Path { covering: true, ..path })?, &key)
    }

    pub(super) fn read(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        path: Path<'_>,
    ) -> Result<Lowered> {
        if let Some(search) = path.search {
            let ordered = path.order.is_some();
            let input = self.inverted_scan(get, path.index, search, conds, ordered, path.rows)?;
            let rows = (self.est.table_rows(&get.table) * self.est.keeps_of(conds, get)).max(1.0);
            // An inverted index is lossy, so all conditions are rechecked on the rows.
            return self.fetched(get, demand, (input, ordered), conds, rows);
        }
        // The residual conditions, each in two forms: over the index's expressions, and as written.
        let is_residual =
            |i: &usize| !path.spans.consumed.contains(i) || matches!(path.spans.spans, Spans::Empty);
        let left: Vec<(Expr, Expr)> = (0..conds.len())
            .filter(is_residual)
            .map(|i| (path.conds.as_ref().unwrap_or(conds)[i].clone(), conds[i].clone()))
            .collect();
        let unused: Vec<bool> =
            (0..conds.len()).filter(is_residual).map(|i| !path.spans.used.contains(&i)).collect();
        let residual: Vec<Expr> = left.iter().map(|(c, _)| c.clone()).collect();
        let ordered = path.order.is_some();
        let limit = match &demand.limit {
            Some(l) if demand.order.is_empty() || ordered => Some(self.expr(l, &[])?),
            _ => None,
        };
        // A limit is the size of the page only where no filter drops rows.
        let is_soft = demand.wanted(&self.est).is_some() && (limit.is_none() || !residual.is_empty());
        let likely = (is_soft && (demand.order.is_empty() || ordered)).then(|| path.read.ceil() as usize);
        let spans = self.spans(path.spans.spans)?;
        let reverse = path.order == Some(true);
        let rows = match (path.rows == 0.0, path.spans.points || conds.is_empty()) {
            (true, _) => 0.0,
            (false, true) => path.rows,
            (false, false) => (self.est.table_rows(&get.table) * self.est.keeps_of(conds, get)).max(1.0),
        };
        let is_primary = path.index.id == get.table.primary.id;
        if path.covering {
            let wanted = read_ordinals(get, &needed_after(demand, &residual));
            let cols: Vec<_> = wanted.iter().map(|o| get.col(*o)).collect();
            let filter = self.conjunction(&residual, &cols)?;
            let scan = Scan {
                alias: get.alias.clone(),
                table: get.table.clone(),
                index: path.index.id,
                spans,
                columns: wanted.clone(),
                filter,
                reverse,
                ordered,
                limit,
                likely,
                read: path.read,
                locking: get.locking,
                for_update: get.for_update,
                ships: self.est.guide.enabled.has(crate::PlanMethod::Fragments),
            };
            let plan = plan(Operator::Scan(Box::new(scan)), types_of(get, &wanted), rows);
            return Ok(Lowered { plan, cols, ordered });
        }
        assert!(!is_primary, "the primary index has every column");
        // Filter index entries first where possible, to fetch fewer rows.
        let stored = stored_columns(&get.table, path.index);
        let stored_set = ColSet::from_cols(stored.iter().map(|o| get.col(*o)));
        let own = ColSet::from_cols(get.cols.iter().chain(&get.virtuals).copied());
        let on_entry = |c: &Expr| c.cols().iter().all(|k| !own.contains(k) || stored_set.contains(k));
        let (mut entry_conds, mut row_conds) = (Vec::new(), Vec::new());
        for ((c, written), is_unused) in left.into_iter().zip(unused) {
            // Each arm of an OR may have a part that the entry decides.
            if is_unused && !on_entry(&c) && c.is_pure() {
                entry_conds.extend(said_by_all_arms(&c, &stored_set));
            }
            // An earlier condition that needs the row may be its guard.
            let is_guarded = !row_conds.is_empty() && !c.may_speculate();
            if on_entry(&c) && !c.has_subquery() && !is_guarded {
                entry_conds.push(c)
            } else {
                row_conds.push(written)
            }
        }
        let mut entry = get.table.locator_ordinals();
        for c in &entry_conds {
            for k in c.cols().iter() {
                if let Some(o) = get.ordinal(k)
                    && !entry.contains(&o)
                {
                    entry.push(o);
                }
            }
        }
        let entry_cols: Vec<_> = entry.iter().map(|o| get.col(*o)).collect();
        let filter = self.conjunction(&entry_conds, &entry_cols)?;
        let entry_limit = if row_conds.is_empty() { limit.clone() } else { None };
        let scan = Scan {
            alias: get.alias.clone(),
            table: get.table.clone(),
            index: path.index.id,
            spans,
            columns: entry.clone(),
            filter,
            reverse,
            ordered,
            limit: entry_limit,
            likely,
            read: path.read,
            locking: get.locking,
            for_update: get.for_update,
            ships: self.est.guide.enabled.has(crate::PlanMethod::Fragments),
        };
        let input = plan(Operator::Scan(Box::new(scan)), types_of(get, &entry), path.rows);
        self.fetched(get, demand, (input, ordered), &Conjuncts::new(row_conds), rows)
    }

    /// Fetches rows from the primary index and filters them. The input's first columns are the primary key.
    pub(super) fn fetched(
        &mut self,
        get: &Get,
        demand: &Demand,
        (input, ordered): (Plan, bool),
        conds: &Conjuncts,
        rows: f64,
    ) -> Result<Lowered> {
        let wanted = read_ordinals(get, &needed_after(demand, conds));
        let cols: Vec<_> = wanted.iter().map(|o| get.cols[*o]).collect();
        let join = IndexJoin {
            input,
            table: get.table.clone(),
            key: (0..get.table.locator_ordinals().len()).collect(),
            columns: wanted.clone(),
            filter: self.conjunction(conds, &cols)?,
            locking: get.locking,
            for_update: get.for_update,
            enough: None,
            intersection: None,
        };
        let plan = plan(Operator::IndexJoin(Box::new(join)), types_of(get, &wanted), rows);
        Ok(Lowered { plan, cols, ordered })
    }

    /// Lowers the values of spans. They can reference outer rows, but not the scanned row.
    pub(super) fn spans(&mut self, spans: Spans) -> Result<Spans> {
        Ok(match spans {
            Spans::All => Spans::All,
            Spans::Empty => Spans::Empty,
            Spans::Points(points) => Spans::Points(
                points
                    .into_iter()
                    .map(|p| p.into_iter().map(|k| self.key(k)).collect())
                    .collect::<Result<_>>()?,
            ),
            Spans::Ranges(ranges) => {
                let mut out = Vec::with_capacity(ranges.len());
                for mut r in ranges {
                    r.equal = r.equal.into_iter().map(|k| self.key(k)).collect::<Result<_>>()?;
                    r.lower = self.bound(r.lower)?;
                    r.upper = self.bound(r.upper)?;
                    out.push(r);
                }
                Spans::Ranges(out)
            }
        })
    }

    fn key(&mut self, k: SpanKey) -> Result<SpanKey> {
        Ok(match k {
            SpanKey::Value(e) => SpanKey::Value(self.expr(&e, &[])?),
            SpanKey::AnyOf(e) => SpanKey::AnyOf(self.expr(&e, &[])?),
            SpanKey::Null => SpanKey::Null,
        })
    }

    fn bound(&mut self, b: SpanBound) -> Result<SpanBound> {
        Ok(match b {
            SpanBound::Included(e) => SpanBound::Included(self.expr(&e, &[])?),
            SpanBound::Excluded(e) => SpanBound::Excluded(self.expr(&e, &[])?),
            SpanBound::Prefix(e) => SpanBound::Prefix(self.expr(&e, &[])?),
            other => other,
        })
    }
}

pub(super) fn sort_cost(rows: f64) -> f64 {
    rows * cost::SORT * rows.max(2.0).log2()
}

/// The demanded columns plus those that the residual conditions read.
fn needed_after(demand: &Demand, residual: &[Expr]) -> ColSet {
    let mut out = demand.needed.clone();
    residual.iter().for_each(|c| c.collect_cols(&mut out));
    out
}

fn read_ordinals(get: &Get, read: &ColSet) -> Vec<usize> {
    (0..get.cols.len() + get.virtuals.len()).filter(|o| read.contains(get.col(*o))).collect()
}

/// The ordinals of the columns stored in a secondary index entry.
pub(super) fn stored_columns(table: &TableDesc, index: &IndexDesc) -> Vec<usize> {
    let mut out = table.index_ordinals(index);
    out.extend(table.locator_ordinals());
    out.extend(index.storing.iter().map(|c| table.ordinal(*c)));
    out
}

pub(super) fn types_of(get: &Get, ordinals: &[usize]) -> Vec<DataType> {
    ordinals.iter().map(|o| get.table.part_type(*o).clone()).collect()
}

/// Returns `Some(reverse)` if scanning the spans produces the wanted order.
fn ordering(get: &Get, index: &IndexDesc, spans: &IndexSpans, wanted: &[Order]) -> Option<bool> {
    if wanted.is_empty() {
        return None;
    }
    let mut columns: Vec<(usize, bool)> = index
        .columns
        .iter()
        .map(|c| (get.table.ordinal(c.column), c.direction == Direction::Descending))
        .collect();
    let unique_at = if index.unique { columns.len() } else { usize::MAX };
    let key = get.table.key_ordinals();
    // Entries of a non-unique index end with the primary key. Only its ascending prefix is relied on for order.
    if !index.unique {
        for (k, c) in key.iter().zip(&get.table.primary.columns) {
            let is_repeated =
                index.columns.iter().any(|own| own.column == c.column && own.equality().is_some());
            if c.direction == Direction::Descending || is_repeated {
                break;
            }
            if !columns.iter().any(|(o, _)| o == k) {
                columns.push((*k, false));
            }
        }
    }
    let fixed: Vec<usize> = columns[..spans.fixed].iter().map(|(o, _)| *o).collect();
    let mut next = columns.iter().enumerate().filter(|(_, (o, _))| !fixed.contains(o));
    let mut reverse = None;
    let mut seen = spans.fixed;
    for w in wanted {
        let (ordinal, collator) = collated::ordered_part(get, w.col)?;
        let part = index.columns.iter().find(|c| get.table.ordinal(c.column) == ordinal);
        // Texts that one nondeterministic collation finds equal have an order in another.
        if fixed.contains(&ordinal) && part.and_then(|c| c.equality()).is_none_or(|own| collator == Some(own))
        {
            continue;
        }
        // A complete unique key without NULLs determines the order, so later sort keys do not matter.
        let whole = seen >= unique_at
            && index.columns.iter().all(|c| !get.table.is_nullable(get.table.ordinal(c.column)));
        let is_seen = |ordinal: &usize| columns[..seen].iter().any(|(own, _)| own == ordinal);
        if whole || (key.iter().all(is_seen) && index.columns.iter().all(|c| c.equality().is_none())) {
            break;
        }
        let (_, (o, descending)) = next.next()?;
        if *o != ordinal || part.and_then(|c| c.collator()) != collator {
            return None;
        }
        let backwards = *descending != w.descending;
        if *reverse.get_or_insert(backwards) != backwards {
            return None;
        }
        // An ascending index stores NULLs last.
        if get.table.is_nullable(ordinal) && w.nulls_first != w.descending {
            return None;
        }
        seen += 1;
    }
    Some(reverse.unwrap_or(false))
}
