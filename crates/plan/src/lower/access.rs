//! How a table is read: by which index, which part of it, and whether its rows must be fetched besides.

use meridian_catalog::{Direction, IndexDesc, IndexState};
use meridian_datum::{DataType, Result};

use super::inverted::{self, Search};
use super::partial::{self, Row, all_implied, implied};
use super::spans::{self, IndexSpans, index_key};
use super::{Ask, Lowered, Lowerer, plan};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Get, Order};
use crate::optimize::{Estimator, cost};
use crate::physical::{IndexJoin, Operator, Plan, Scan, SpanBound, SpanKey, Spans};

/// A way to read a table.
struct Path<'t> {
    index: &'t IndexDesc,
    /// The part of the index; it consumes what the index's own condition says, too.
    spans: IndexSpans,
    /// What is searched for, if the index is an inverted one.
    search: Option<Search>,
    /// The conditions, with the index's expressions as columns.
    conds: Vec<Expr>,
    covering: bool,
    /// The asked order comes out, forwards or backwards.
    order: Option<bool>,
    rows: f64,
    /// How many of them are read before there are as many as are asked for.
    read: f64,
    cost: f64,
}

/// What it costs to read the rows of a table that meet some conditions, all columns of them.
pub(crate) fn access_cost(est: Estimator<'_>, get: &Get, conds: &[Expr]) -> Result<f64> {
    let ask = Ask::columns(ColSet::from_cols(get.cols.iter().copied()));
    Ok(Lowerer::guided(est).cheapest(get, conds, &ask)?.cost)
}

impl Lowerer<'_> {
    pub(super) fn table(&mut self, get: &Get, conds: &[Expr], ask: Ask) -> Result<Lowered> {
        let best = self.cheapest(get, conds, &ask)?;
        // All rows that are read would have to be compared.
        if let Some(nearest) = self.nearest(get, conds, &ask, best.cost)? {
            return Ok(nearest);
        }
        self.read(get, conds, &ask, best)
    }

    /// The cheapest way to read the rows that meet the conditions.
    fn cheapest<'t>(&self, get: &'t Get, conds: &[Expr], ask: &Ask) -> Result<Path<'t>> {
        let total = self.est.table_rows(&get.table);
        let virtuals = partial::virtuals(self.snapshot, get)?;
        let mut best: Option<Path<'_>> = None;
        for index in get.table.all_indexes().filter(|i| i.state == IndexState::Public) {
            let predicate = partial::predicate(self.snapshot, Row::of(get), index)?;
            if !all_implied(Row::of(get), conds, &predicate) {
                continue;
            }
            let own = index_key(&get.table, index);
            let is_own = |(col, _): &&(ColId, Expr)| get.ordinal(*col).is_some_and(|o| own.contains(&o));
            let own: Vec<(ColId, Expr)> = virtuals.iter().filter(is_own).cloned().collect();
            let path = if index.is_inverted() {
                self.inverted_path(get, (index, &own), conds, ask, total)
            } else {
                let order = partial::order_of(&ask.order, &virtuals, &own);
                Some(self.path(get, (index, &predicate, &own), conds, (ask, &order), total))
            };
            let path = path.map(|path| {
                let is_whole = matches!(path.spans.spans, Spans::All)
                    && path.search.is_none()
                    && predicate.is_empty()
                    && !(ask.must_sort && path.order.is_some());
                let shunned = if self.est.guide.shuns(get, index, is_whole) { cost::SHUNNED } else { 0.0 };
                Path { cost: path.cost + shunned, ..path }
            });
            best = match (best, path) {
                (Some(best), Some(path)) if path.cost < best.cost => Some(path),
                (best, path) => best.or(path),
            };
        }
        Ok(best.expect("a table has a primary index"))
    }

    fn path<'t>(
        &self,
        get: &'t Get,
        (index, predicate, virtuals): (&'t IndexDesc, &[Expr], &[(ColId, Expr)]),
        written: &[Expr],
        (ask, order): (&Ask, &[Order]),
        total: f64,
    ) -> Path<'t> {
        let mut conds = written.to_vec();
        if !virtuals.is_empty() {
            conds.iter_mut().for_each(|c| partial::substitute(c, virtuals));
        }
        let mut spans = spans::spans(get, index, &conds);
        let total = if predicate.is_empty() { total } else { total * self.est.keeps_of(predicate, get) };
        let is_said = |i: &usize| !predicate.is_empty() && implied(Row::of(get), predicate, &written[*i]);
        let said: Vec<usize> = (0..conds.len()).filter(is_said).collect();
        // What an entry must have: the conditions that its being there says are not looked at again.
        let mut read = ask.needed.clone();
        let asked = conds.iter().enumerate().filter(|(i, _)| !said.contains(i));
        asked.for_each(|(_, c)| c.collect_cols(&mut read));
        spans.consumed.extend(said);
        if spans::never(&conds) {
            spans.spans = Spans::Empty;
        }
        let primary = index.id == get.table.primary.id;
        let stored = stored_columns(get, index);
        let covering = primary || read_ordinals(get, &read).iter().all(|o| stored.contains(o));
        // FOR UPDATE locks the row itself.
        let covering = covering && (primary || !get.for_update);
        let order = ordering(get, index, &spans, order);
        let mut rows = if spans.points {
            match &spans.spans {
                Spans::Points(p) => p.len() as f64,
                _ => 1.0,
            }
        } else {
            (total * self.est.keeps_of(spans.used.iter().map(|at| &conds[*at]), get)).max(1.0)
        };
        if matches!(spans.spans, Spans::Empty) {
            rows = 0.0;
        }
        let read_rows = self.read_rows(get, (&conds, &spans.used), ask, order.is_some(), rows);
        let mut cost = read_rows * if covering { 1.0 } else { 1.0 + cost::FETCH };
        if ask.must_sort && order.is_none() {
            cost += sorting(rows);
        }
        // Between equals the primary index is the one whose rows are whole.
        if !primary {
            cost += 0.5;
        }
        // Unless all of its columns are fixed, each bucket is looked into.
        if index.buckets > 0 && spans.fixed < index.columns.len() {
            cost += f64::from(index.buckets);
        }
        Path { index, spans, search: None, conds, covering, order, rows, read: read_rows, cost }
    }

    /// How many rows are read before there are as many as are asked for.
    fn read_rows(
        &self,
        get: &Get,
        (conds, used): (&[Expr], &[usize]),
        ask: &Ask,
        has_order: bool,
        rows: f64,
    ) -> f64 {
        let Some(wanted) = ask.wanted().filter(|_| ask.order.is_empty() || has_order) else { return rows };
        // A filter makes the scan go on for longer.
        let rest = conds.iter().enumerate().filter(|(i, _)| !used.contains(i)).map(|(_, c)| c);
        rows.min(wanted / self.est.keeps_of(rest, get).max(0.001))
    }

    /// The way by an inverted index, where some condition asks for what its entries tell.
    fn inverted_path<'t>(
        &self,
        get: &'t Get,
        (index, virtuals): (&'t IndexDesc, &[(ColId, Expr)]),
        written: &[Expr],
        ask: &Ask,
        total: f64,
    ) -> Option<Path<'t>> {
        let mut conds = written.to_vec();
        conds.iter_mut().for_each(|c| partial::substitute(c, virtuals));
        let search = inverted::search(get, index, &conds)?;
        let rows = (total * self.est.keeps_of(search.used.iter().map(|at| &written[*at]), get)).max(1.0);
        let order = inverted::has_order(get, &ask.order).then_some(false);
        let read_rows = self.read_rows(get, (written, &search.used), ask, order.is_some(), rows);
        // Each list of entries is a span by itself, and is longer than what the lists have in common.
        let mut cost = 2.0 * cost::SEEK + read_rows * (2.0 + cost::FETCH);
        if ask.must_sort && order.is_none() {
            cost += sorting(rows);
        }
        let spans =
            IndexSpans { spans: Spans::All, consumed: Vec::new(), fixed: 0, used: Vec::new(), points: false };
        Some(Path {
            index,
            spans,
            search: Some(search),
            conds,
            covering: false,
            order,
            rows,
            read: read_rows,
            cost,
        })
    }

    fn read(&mut self, get: &Get, conds: &[Expr], ask: &Ask, path: Path<'_>) -> Result<Lowered> {
        if let Some(search) = path.search {
            let ordered = path.order.is_some();
            let input = self.inverted_scan(get, path.index, search, ordered, path.rows)?;
            let rows = (self.est.table_rows(&get.table) * self.est.keeps_of(conds, get)).max(1.0);
            // Entries tell less than the conditions do.
            return self.fetched(get, ask, (input, ordered), conds, rows);
        }
        // What is left to be looked at: as the index has it, and as it was written.
        let is_left =
            |i: &usize| !path.spans.consumed.contains(i) || matches!(path.spans.spans, Spans::Empty);
        let left: Vec<(Expr, Expr)> =
            (0..conds.len()).filter(is_left).map(|i| (path.conds[i].clone(), conds[i].clone())).collect();
        let residual: Vec<Expr> = left.iter().map(|(c, _)| c.clone()).collect();
        let ordered = path.order.is_some();
        let limit = match &ask.limit {
            Some(l) if ask.order.is_empty() || ordered => Some(self.expr(l, &[])?),
            _ => None,
        };
        let likely =
            ask.likely.filter(|_| ask.order.is_empty() || ordered).map(|_| path.read.ceil() as usize);
        let spans = self.spans(path.spans.spans)?;
        let reverse = path.order == Some(true);
        let rows = match (path.rows == 0.0, path.spans.points || conds.is_empty()) {
            (true, _) => 0.0,
            (false, true) => path.rows,
            (false, false) => (self.est.table_rows(&get.table) * self.est.keeps_of(conds, get)).max(1.0),
        };
        let is_primary = path.index.id == get.table.primary.id;
        if path.covering {
            let wanted = read_ordinals(get, &needed_after(ask, &residual));
            let cols: Vec<_> = wanted.iter().map(|o| get.col(*o)).collect();
            let filter = self.conjunction(&residual, &cols)?;
            let scan = Scan {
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
        // Conditions on the entry's columns spare fetching rows.
        let stored = stored_columns(get, path.index);
        let stored_set = ColSet::from_cols(stored.iter().map(|o| get.col(*o)));
        let own = ColSet::from_cols(get.cols.iter().chain(&get.virtuals).copied());
        let on_entry = |c: &Expr| c.cols().iter().all(|k| !own.contains(k) || stored_set.contains(k));
        let (mut entry_conds, mut row_conds) = (Vec::new(), Vec::new());
        for (c, written) in left {
            if on_entry(&c) && !c.has_subquery() { entry_conds.push(c) } else { row_conds.push(written) }
        }
        let mut entry = get.table.key_ordinals();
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
        self.fetched(get, ask, (input, ordered), &row_conds, rows)
    }

    /// The rows of entries that begin with the primary key, as far as they meet some conditions.
    pub(super) fn fetched(
        &mut self,
        get: &Get,
        ask: &Ask,
        (input, ordered): (Plan, bool),
        conds: &[Expr],
        rows: f64,
    ) -> Result<Lowered> {
        let wanted = read_ordinals(get, &needed_after(ask, conds));
        let cols: Vec<_> = wanted.iter().map(|o| get.cols[*o]).collect();
        let join = IndexJoin {
            input,
            table: get.table.clone(),
            key: (0..get.table.primary.columns.len()).collect(),
            columns: wanted.clone(),
            filter: self.conjunction(conds, &cols)?,
            locking: get.locking,
            for_update: get.for_update,
            enough: None,
        };
        let plan = plan(Operator::IndexJoin(Box::new(join)), types_of(get, &wanted), rows);
        Ok(Lowered { plan, cols, ordered })
    }

    /// Span values see no row of the scan: what they read comes from enclosing rows.
    fn spans(&mut self, spans: Spans) -> Result<Spans> {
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
            other => other,
        })
    }
}

fn sorting(rows: f64) -> f64 {
    rows * cost::SORT * rows.max(2.0).log2()
}

/// The columns to put out: what is asked for and what conditions that remain read.
fn needed_after(ask: &Ask, residual: &[Expr]) -> ColSet {
    let mut out = ask.needed.clone();
    residual.iter().for_each(|c| c.collect_cols(&mut out));
    out
}

fn read_ordinals(get: &Get, read: &ColSet) -> Vec<usize> {
    (0..get.cols.len() + get.virtuals.len()).filter(|o| read.contains(get.col(*o))).collect()
}

/// The columns that an entry of a secondary index has.
fn stored_columns(get: &Get, index: &IndexDesc) -> Vec<usize> {
    let mut out = get.table.index_ordinals(index);
    out.extend(get.table.key_ordinals());
    out.extend(index.storing.iter().map(|c| get.table.ordinal(*c)));
    out
}

pub(super) fn types_of(get: &Get, ordinals: &[usize]) -> Vec<DataType> {
    ordinals.iter().map(|o| get.table.part_type(*o).clone()).collect()
}

/// Whether reading the spans yields the asked order: `Some(reverse)`.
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
    // Entries of an index that is not unique end in the primary key, whose direction is sure only when ascending.
    if !index.unique {
        for (k, c) in key.iter().zip(&get.table.primary.columns) {
            if c.direction == Direction::Descending {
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
        let ordinal = get.ordinal(w.col)?;
        if fixed.contains(&ordinal) {
            continue;
        }
        // After a whole key that can't be NULL, rows are told apart and further keys decide nothing.
        let whole = seen >= unique_at
            && index.columns.iter().all(|c| !get.table.is_nullable(get.table.ordinal(c.column)));
        if whole {
            break;
        }
        let (_, (o, descending)) = next.next()?;
        if *o != ordinal {
            return None;
        }
        let backwards = *descending != w.descending;
        if *reverse.get_or_insert(backwards) != backwards {
            return None;
        }
        // Indexes keep NULLs last where they ascend.
        if get.table.is_nullable(ordinal) && w.nulls_first != w.descending {
            return None;
        }
        seen += 1;
    }
    Some(reverse.unwrap_or(false))
}
