//! `a = 1 AND b = 2`: the entries of further indexes rule out those of the first, before their rows are fetched.
//!
//! The first index keeps its order and its locks, and the rows are checked against all conditions as without the
//! others (docs/decisions/0158).

use meridian_catalog::{IndexDesc, IndexId};
use meridian_datum::Result;

use super::access::{FEW_ROWS, Path, stored_columns, types_of};
use super::{Demand, Lowered, Lowerer, plan, position};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{Conjuncts, Get};
use crate::optimize::cost;
use crate::physical::{Intersection, Operator, Plan, Scan};

/// So many of the cheapest paths are tried as the first index.
const FIRST_MAX: usize = 4;

/// Reading an entry of a further index, and looking for its key. With [`cost::PROBE`] an entry of the first index
/// costs more, so the index with fewer entries comes first.
const ENTRY: f64 = 1.5;

/// Paths by their positions.
struct Choice {
    first: usize,
    others: Vec<usize>,
    /// The part of the first path's entries that is left.
    part: f64,
    cost: f64,
}

impl Lowerer<'_> {
    /// The cheapest of a table's paths, or of their intersections.
    pub(super) fn cheapest_among<'t>(
        &self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        mut paths: Vec<Path<'t>>,
    ) -> Path<'t> {
        paths.sort_by(|a, b| a.cost.total_cmp(&b.cost));
        let least = paths.first().expect("a table has a primary index").cost;
        // Guessed selectivities say too little about the entries of a second index.
        let may_pay = paths.len() > 2
            && least > FEW_ROWS.get() * cost::FETCH
            && self.is_enabled(PlanMethod::IndexIntersection)
            && self.is_enabled(PlanMethod::IndexUnion)
            && self.snapshot.statistics(get.table.id).is_some_and(|known| known.has_columns());
        let firsts = 0..if may_pay { paths.len().min(FIRST_MAX) } else { 0 };
        let choices = firsts.filter_map(|first| self.narrowed((get, conds), demand, &paths, first));
        let best = choices.filter(|choice| choice.cost < least).min_by(|a, b| a.cost.total_cmp(&b.cost));
        let Some(Choice { first, others, part, cost }) = best else { return paths.swap_remove(0) };
        let mut paths: Vec<Option<Path<'t>>> = paths.into_iter().map(Some).collect();
        let mut take = |at: usize| paths[at].take().expect("an intersection has each path once");
        let (first, others) = (take(first), others.into_iter().map(take).collect());
        Path { others, cost, fetched: first.fetched * part, ..first }
    }

    /// Adds to the path `first` each other one that saves more than it costs, the best one first.
    fn narrowed(
        &self,
        (get, conds): (&Get, &Conjuncts),
        demand: &Demand,
        paths: &[Path<'_>],
        first: usize,
    ) -> Option<Choice> {
        let own = &paths[first];
        // A scan that stops early is a bet on where its matches lie. An intersection does not make it a safer one.
        let stops_early = own.read < own.rows;
        if !FEW_ROWS.is_exceeded_by(own.fetched) || (stops_early && (first > 0 || own.search.is_some())) {
            return None;
        }
        let mut stored = readable(get, own.index);
        let is_on_entry = |cond: &Expr| {
            !cond.has_subquery()
                && cond.cols().iter().filter_map(|col| get.ordinal(col)).all(|at| stored.contains(&at))
        };
        let mut known: Vec<usize> = (0..conds.len())
            .filter(|at| {
                own.is_narrowed_by(*at)
                    || (own.search.is_none() && is_on_entry(&own.conds.as_ref().unwrap_or(conds)[*at]))
            })
            .collect();
        let mut read = demand.needed.clone();
        conds.iter().for_each(|cond| cond.collect_cols(&mut read));
        let read: Vec<usize> = read.iter().filter_map(|col| get.ordinal(col)).collect();
        let keeps = |known: &[usize]| self.est.keeps_of(known.iter().map(|at| &conds[*at]), get);
        let (all, mut choice) =
            (keeps(&known), Choice { first, others: Vec::new(), part: 1.0, cost: own.cost });
        loop {
            let entries = own.fetched * choice.part;
            let try_other = |at: usize| {
                let other = &paths[at];
                let mut more = known.clone();
                more.extend((0..conds.len()).filter(|at| other.is_narrowed_by(*at) && !known.contains(at)));
                if more.len() == known.len()
                    || other.rows > entries * Intersection::ENTRIES_PER_ROW
                    || !may_follow((get, conds), own, other)
                {
                    return None;
                }
                let (part, theirs) = ((keeps(&more) / all).min(choice.part), readable(get, other.index));
                let covers =
                    !get.for_update && read.iter().all(|at| stored.contains(at) || theirs.contains(at));
                let saved = own.fetch_cost * if covers { choice.part } else { choice.part - part };
                let spent = cost::ROUND_TRIP + other.abroad + other.rows * ENTRY + entries * cost::PROBE;
                (saved > spent).then_some((saved - spent, at, more, part, covers))
            };
            let others = (0..paths.len()).filter(|at| *at != first);
            let Some((gain, at, more, part, covers)) =
                others.filter_map(try_other).max_by(|a, b| a.0.total_cmp(&b.0))
            else {
                break;
            };
            (known, choice.part, choice.cost) = (more, part, choice.cost - gain);
            choice.others.push(at);
            stored.extend(readable(get, paths[at].index));
            if covers {
                break;
            }
        }
        (!choice.others.is_empty()).then_some(choice)
    }

    /// Reads a table by a path, and by those that it is intersected with.
    pub(super) fn read_intersection(
        &mut self,
        get: &Get,
        conds: &Conjuncts,
        demand: &Demand,
        mut path: Path<'_>,
    ) -> Result<Lowered> {
        let (others, index, rows) = (std::mem::take(&mut path.others), path.index, path.fetched);
        let mut lowered = self.read(get, conds, demand, path)?;
        let (Operator::IndexJoin(join), false) = (&mut lowered.plan.op, others.is_empty()) else {
            return Ok(lowered);
        };
        let indexes = std::iter::once(index).chain(others.iter().map(|other| other.index));
        let stored: Vec<usize> = indexes.flat_map(|index| readable(get, index)).collect();
        let covers = !get.for_update && join.columns.iter().all(|ordinal| stored.contains(ordinal));
        let wanted = if covers { join.columns.clone() } else { Vec::new() };
        // The ordinals in the rows of all scans, side by side.
        let mut row = get.table.locator_ordinals();
        if let Operator::Scan(scan) = &mut join.input.op {
            let more = missing(&wanted, &scan.columns, &readable(get, index));
            scan.columns.extend(more);
            row.clone_from(&scan.columns);
            join.input.types = types_of(get, &row).into();
        }
        // The join locks the rows that match.
        let locking = if get.for_update { get.locking.to_find() } else { get.locking };
        let (unlocked, mut scans) = (Get { locking, for_update: false, ..get.clone() }, Vec::new());
        for other in others {
            let mut columns = get.table.locator_ordinals();
            columns.extend(missing(&wanted, &row, &readable(get, other.index)));
            row.extend(&columns);
            scans.push(self.entries(&unlocked, conds, other, columns)?);
        }
        let covered: Option<Vec<usize>> = wanted.iter().map(|ordinal| position(&row, *ordinal)).collect();
        join.intersection = Some(Intersection { scans, covered: covered.filter(|_| covers), rows });
        Ok(lowered)
    }

    /// The entries within the spans of a path. Only conditions on the region filter them, so the executor can tell
    /// from their number when the scan stops paying.
    fn entries(&mut self, get: &Get, conds: &Conjuncts, path: Path<'_>, columns: Vec<usize>) -> Result<Plan> {
        if let Some(search) = path.search {
            return self.inverted_scan(get, path.index, search, conds, false, path.rows);
        }
        let types = types_of(get, &columns);
        let scan = Scan {
            alias: get.alias.clone(),
            table: get.table.clone(),
            index: path.index.id,
            spans: self.spans(path.spans.spans)?,
            columns,
            filter: self.region_filter(get, conds)?,
            reverse: false,
            ordered: false,
            limit: None,
            likely: None,
            read: path.rows,
            locking: get.locking,
            for_update: false,
            ships: self.is_enabled(PlanMethod::Fragments),
        };
        Ok(plan(Operator::Scan(Box::new(scan)), types, path.rows))
    }
}

/// `true` if `other` may be read beside `first`. It must not ask a region that `first` leaves alone.
fn may_follow((get, conds): (&Get, &Conjuncts), first: &Path<'_>, other: &Path<'_>) -> bool {
    other.index.id != IndexId::PRIMARY
        && other.cost < cost::SHUNNED
        && (get.table.row_region.is_none()
            || first.abroad > 0.0
            || (get.table.is_regional(other.index) && super::regional::names_region(get, conds)))
}

/// The ordinals that a scan of a secondary index can yield.
fn readable(get: &Get, index: &IndexDesc) -> Vec<usize> {
    if index.is_inverted() { get.table.locator_ordinals() } else { stored_columns(&get.table, index) }
}

/// The `wanted` ordinals that are not `known` yet, and that an index has `stored`.
fn missing(wanted: &[usize], known: &[usize], stored: &[usize]) -> Vec<usize> {
    wanted.iter().copied().filter(|ordinal| !known.contains(ordinal) && stored.contains(ordinal)).collect()
}
