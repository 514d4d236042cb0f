//! Sorts index entries instead of rows, and fetches only the rows that are kept.
//!
//! ```text
//!   TopN <- join <- fetch <- index             fetch <- TopN <- join <- index
//! ```
//! The same serves DISTINCT ON. An index must hold all columns of the table that conditions and sort keys read.

use meridian_catalog::{IndexId, TableDesc};
use meridian_datum::Result;
use meridian_kv_api::Locking;
use meridian_tuning::tunable;

use super::access::{stored_columns, types_of};
use super::{Demand, Lowered, Lowerer, plan, project};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Get, Rel};
use crate::physical::{JoinKind, LookupJoin, Operator, Plan};

tunable! {
    /// Fetching fewer rows takes less time than planning again.
    const ROWS_MIN: f64 = 50.0, eager = 0.0;
}

impl Lowerer<'_> {
    /// `plain` is the plan of a LIMIT or a DISTINCT ON. It stays unless a table can be read by its entries alone.
    pub(super) fn or_late_fetch(&mut self, rel: &Rel, demand: Demand, plain: Lowered) -> Result<Lowered> {
        let drops_many = match &plain.plan.op {
            Operator::TopN { input, .. } | Operator::DistinctOn { input, .. } => {
                ROWS_MIN.is_reached_by(input.rows) && input.rows >= 2.0 * self.est.rows(rel)
            }
            _ => false,
        };
        if !drops_many || self.retries == 0 || !self.is_enabled(PlanMethod::LateFetch) {
            return Ok(plain);
        }
        let Some(sorted) = Sorted::of(rel, &demand.needed) else { return Ok(plain) };
        let (mut tables, mut early) = (Vec::new(), ColSet::new());
        gather_tables(sorted.input, &mut tables, &mut early);
        sorted.keys.iter().for_each(|(_, e)| e.collect_cols(&mut early));
        for get in tables.into_iter().filter(|get| has_index_for(get, &early)) {
            if reads_rows(&plain.plan, &get.table)
                && let Some(lowered) = self.late_fetch(rel, &sorted, (get, &early), demand.clone())?
            {
                return Ok(lowered);
            }
        }
        Ok(plain)
    }

    /// Fetches the columns of `get` that are not `early` above `rel`; `None` if its rows are still read below.
    fn late_fetch(
        &mut self,
        rel: &Rel,
        sorted: &Sorted<'_>,
        (get, early): (&Get, &ColSet),
        demand: Demand,
    ) -> Result<Option<Lowered>> {
        let (key, mut shown) = (get.table.key_ordinals(), ColSet::new());
        sorted.others.iter().for_each(|(_, e)| e.collect_cols(&mut shown));
        let is_late = |at: &usize| shown.contains(get.cols[*at]) && !early.contains(get.cols[*at]);
        let late: Vec<usize> = (0..get.cols.len()).filter(is_late).filter(|at| !key.contains(at)).collect();
        if late.is_empty() {
            return Ok(None);
        }
        shown.extend(key.iter().map(|at| get.cols[*at]));
        let is_passed = |col: ColId| {
            shown.contains(col)
                && late.iter().all(|at| get.cols[*at] != col)
                && sorted.keys.iter().all(|(own, _)| *own != col)
        };
        let mut exprs = sorted.keys.clone();
        exprs.extend(sorted.input.identity().into_iter().filter(|(col, _)| is_passed(*col)));
        let needed = ColSet::from_cols(exprs.iter().map(|(col, _)| *col));
        let narrow = with_input(rel, Rel::Project { input: Box::new(sorted.input.clone()), exprs });
        let shown_keys: Vec<ColId> =
            sorted.keys.iter().map(|(col, _)| *col).filter(|col| demand.needed.contains(*col)).collect();
        self.note_retry();
        let Lowered { plan: input, mut cols, ordered } = self.rel(&narrow, Demand { needed, ..demand })?;
        if reads_rows(&input, &get.table) {
            return Ok(None);
        }
        let column = |col: ColId| {
            let at = super::position(&cols, col).ok_or_else(|| super::lost_column(col))?;
            Ok(Expr::column(at, input.types[at].clone()))
        };
        let key: Vec<Expr> = key.iter().map(|at| column(get.cols[*at])).collect::<Result<_>>()?;
        let mut output: Vec<Expr> = shown_keys.iter().map(|col| column(*col)).collect::<Result<_>>()?;
        let (types, rows) = ([input.types.to_vec(), types_of(get, &late)].concat(), input.rows);
        cols.extend(late.iter().map(|at| get.cols[*at]));
        for (_, e) in &sorted.others {
            output.push(self.expr(e, &cols)?);
        }
        let join = LookupJoin {
            input,
            kind: JoinKind::Inner,
            table: get.table.clone(),
            alias: get.alias.clone(),
            index: IndexId::PRIMARY,
            key,
            is_point: true,
            columns: late,
            on: None,
            entry_filter: None,
            locking: get.locking,
            for_update: false,
        };
        let fetched = plan(Operator::LookupJoin(Box::new(join)), types, rows);
        let cols = shown_keys.into_iter().chain(sorted.others.iter().map(|(col, _)| *col)).collect();
        Ok(Some(Lowered { plan: project(fetched, output, rows), cols, ordered }))
    }
}

/// The rows below a sort, as a projection of `input`.
struct Sorted<'r> {
    input: &'r Rel,
    /// The columns that decide which rows are kept.
    keys: Vec<(ColId, Expr)>,
    /// The other columns that are needed.
    others: Vec<(ColId, Expr)>,
}

impl<'r> Sorted<'r> {
    /// `None` if computing the other columns later could show.
    fn of(rel: &'r Rel, needed: &ColSet) -> Option<Self> {
        let (below, by): (&'r Rel, ColSet) = match rel {
            Rel::Limit { input, .. } => match &**input {
                Rel::Sort { input, keys } => (&**input, ColSet::from_cols(keys.iter().map(|key| key.col))),
                _ => return None,
            },
            Rel::DistinctOn { input, keys, order } => {
                (&**input, ColSet::from_cols(order.iter().map(|key| key.col).chain(keys.iter().copied())))
            }
            _ => return None,
        };
        if below.locks() || !below.may_copy() {
            return None;
        }
        let (input, exprs) = match below.unguarded() {
            Rel::Project { input, exprs } => (&**input, exprs.clone()),
            _ => (below, below.identity()),
        };
        let (keys, mut others): (Vec<_>, Vec<_>) = exprs.into_iter().partition(|(col, _)| by.contains(*col));
        others.retain(|(col, _)| needed.contains(*col));
        let own = input.col_set();
        let hides = keys.iter().any(|(col, e)| own.contains(*col) && e.as_column() != Some(*col));
        (!hides).then_some(Sorted { input, keys, others })
    }
}

/// A copy of a [`Sorted`] relation over other rows.
fn with_input(rel: &Rel, rows: Rel) -> Rel {
    match rel {
        Rel::Limit { input, limit, offset } => Rel::Limit {
            input: Box::new(with_input(input, rows)),
            limit: limit.clone(),
            offset: offset.clone(),
        },
        Rel::Sort { keys, .. } => Rel::Sort { input: Box::new(rows), keys: keys.clone() },
        Rel::DistinctOn { keys, order, .. } => {
            Rel::DistinctOn { input: Box::new(rows), keys: keys.clone(), order: order.clone() }
        }
        _ => unreachable!("only a sort below LIMIT, and DISTINCT ON, fetch late"),
    }
}

/// Adds the tables of which each output row has a row, and the columns that conditions read.
fn gather_tables<'r>(rel: &'r Rel, tables: &mut Vec<&'r Get>, read: &mut ColSet) {
    match rel {
        Rel::Get(get) => tables.push(get),
        Rel::Guard { input } => gather_tables(input, tables, read),
        Rel::Filter { input, conds } => {
            conds.iter().for_each(|cond| cond.collect_cols(read));
            gather_tables(input, tables, read);
        }
        Rel::Join { kind, left, right, on, .. } if !matches!(kind, JoinKind::Right | JoinKind::Full) => {
            on.iter().for_each(|cond| cond.collect_cols(read));
            read.union(&right.free_cols());
            gather_tables(left, tables, read);
            if *kind == JoinKind::Inner {
                gather_tables(right, tables, read);
            }
        }
        _ => {}
    }
}

/// `true` if a secondary index holds the table's columns among `cols`, and the primary key alone leads to a row.
fn has_index_for(get: &Get, cols: &ColSet) -> bool {
    let table = &get.table;
    get.locking == Locking::PLAIN
        && table.row_region.is_none()
        && table.indexes.iter().filter(|index| !index.is_inverted()).any(|index| {
            let stored = stored_columns(table, index);
            (0..get.cols.len()).all(|at| !cols.contains(get.cols[at]) || stored.contains(&at))
        })
}

/// `true` if a plan reads the primary index of a table.
fn reads_rows(plan: &Plan, table: &TableDesc) -> bool {
    !crate::writes::all(plan, &|op| match op {
        Operator::Scan(scan) => scan.table.id != table.id || scan.index != IndexId::PRIMARY,
        Operator::IndexJoin(join) => join.table.id != table.id,
        Operator::LookupJoin(join) if join.table.id == table.id => {
            table.index(join.index).filter(|index| index.id != IndexId::PRIMARY).is_some_and(|index| {
                let stored = stored_columns(table, index);
                join.columns.iter().all(|ordinal| stored.contains(ordinal))
            })
        }
        _ => true,
    })
}
