//! Moves row locks from the scans up to a [`LockRows`] operator, so that a query locks only the rows that it returns.
//!
//! ```text
//!   Limit <- LockRows <- Sort <- Join <- scans without locks, whose primary keys travel upwards as row marks
//! ```
//! Two kinds of scan keep their locks. One is the scan whose rows are all returned. The other reads one row by a unique
//! key: it waits for the newest version, where a later lock would have to restart the statement.
//!
//! FOR UPDATE must also lock the index entries that foreign keys refer to. Only the operator does that, so such a table
//! always gets one.

use meridian_catalog::{CatalogSnapshot, TableRef};
use meridian_datum::{DataType, Datum, Result};
use meridian_kv_api::{LockWait, ReadLock};

use super::{Demand, Lowered, Lowerer, arrange, plan, spans};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, LogicalSetOp, Rel};
use crate::optimize::UNGUIDED;
use crate::physical::{LockRows, Operator, RowMark, SetOpKind};

/// The rows that SKIP LOCKED is expected to pass over.
const SKIPPED_ROWS: f64 = 16.0;

impl Lowerer<'_> {
    pub(super) fn lock_rows(&mut self, input: &Rel, is_limited: bool, demand: Demand) -> Result<Lowered> {
        self.has_locks |= input.locks();
        let has_entries = input.any(&|rel| matches!(rel, Rel::Get(get) if locks_entries(self.snapshot, get)));
        let filters_late = self.isolates_effects && !input.may_copy();
        if !is_limited && !has_entries && !filters_late && returns_all_it_locks(input) {
            return self.rel(input, demand);
        }
        match self.lock_marked(input.clone(), &demand, has_entries)? {
            Some(lowered) => Ok(lowered),
            None => self.rel(input, demand),
        }
    }

    /// Lowers `input` below a [`LockRows`]; `None` if it has no lock that can move.
    pub(super) fn lock_above(&mut self, input: Rel, demand: &Demand) -> Result<Option<Lowered>> {
        self.lock_marked(input, demand, false)
    }

    fn lock_marked(&mut self, mut input: Rel, demand: &Demand, marks_all: bool) -> Result<Option<Lowered>> {
        let mut marker =
            Marker { marks_all, tables: Vec::new(), next_col: unused_col(&input, &demand.needed) };
        let first_own = marker.next_col;
        let mut marks = marker.marks(&mut input, Conjuncts::empty());
        if marks.is_empty() {
            return Ok(None);
        }
        let mut below = demand.clone();
        below.skipped = 0.0;
        below.needed.union(&cols_of(&marks));
        if marks.iter().any(|mark| mark.locking.wait == LockWait::SkipLocked) {
            below.likely = below.wanted(&self.est).map(|rows| rows + SKIPPED_ROWS);
            below.limit = None;
        }
        let limit = below.limit.as_ref().map(|e| self.expr(e, &[])).transpose()?;
        let Lowered { plan: mut input, cols, ordered } = self.rel(&input, below)?;
        // The limit counts rows in the demanded order. The sort of a subquery may have another.
        input.op = match (input.op, limit.filter(|_| ordered || demand.order.is_empty())) {
            (Operator::Sort { input, keys, presorted: 0 }, Some(limit)) => {
                Operator::TopN { input, keys, limit, offset: None }
            }
            (op, _) => op,
        };
        for mark in &mut marks {
            mark.row = self.exprs(&mark.row, &cols)?;
        }
        let (types, rows) = (input.types.to_vec(), input.rows);
        let op = Operator::LockRows(Box::new(LockRows { input, tables: marker.tables, marks }));
        // The new ids are unique only below this operator.
        let kept: Vec<ColId> = cols.iter().copied().filter(|col| *col < first_own).collect();
        let plan = arrange(Lowered { plan: plan(op, types, rows), cols, ordered }, &kept)?;
        Ok(Some(Lowered { plan, cols: kept, ordered }))
    }

    /// Whether `rows` may come from a locking query, and are joined with the target of a write. They must then look up
    /// the target by key at any cost: a scan would wait for the rows that other workers have claimed.
    pub(super) fn is_claim_of(&self, rows: &Rel, target: &Rel) -> bool {
        let is_claim = |rel: &Rel| match rel {
            Rel::Lock { is_limited, .. } => *is_limited,
            Rel::Cte { .. } => self.has_locks,
            _ => false,
        };
        target.locks() && rows.any(&is_claim)
    }
}

/// Whether no operator drops rows that a scan has locked.
fn returns_all_it_locks(rel: &Rel) -> bool {
    match rel {
        Rel::Get(get) => locks_values(get),
        Rel::Filter { input, conds } => {
            matches!(&**input, Rel::Get(get) if locks_values(get) && !filters_unique_row(get, conds))
        }
        Rel::Project { input, .. } | Rel::Guard { input } | Rel::Sort { input, .. } => {
            returns_all_it_locks(input)
        }
        Rel::SetOp(s) => s.appends && returns_all_it_locks(&s.left) && returns_all_it_locks(&s.right),
        _ => false,
    }
}

/// Whether a unique secondary index finds rows that other conditions may drop. Its scan would lock them all the same.
fn filters_unique_row(get: &Get, conds: &Conjuncts) -> bool {
    let unique = get.table.indexes.iter().filter(|index| index.unique && index.predicate.is_none());
    let lookups = unique.map(|index| spans::spans(get, index, conds, &UNGUIDED)).filter(|spans| spans.points);
    lookups.map(|spans| spans.used.len()).max().is_some_and(|used| used < conds.len())
}

/// A key-share lock lets other columns change, so the row's values must come from a plain read.
fn locks_values(get: &Get) -> bool {
    get.locking.lock != ReadLock::KeyShare
}

/// `true` if the lock must keep new children away, and they refer to a secondary index or lock no parent.
fn locks_entries(snapshot: &CatalogSnapshot, get: &Get) -> bool {
    get.for_update
        && get.locking.lock == ReadLock::Exclusive
        && !(snapshot.referenced_indexes(&get.table).is_empty()
            && snapshot.keys_checked_by_vote(&get.table).is_empty())
}

/// An id above all that the tree and its consumer know.
pub(super) fn unused_col(rel: &Rel, needed: &ColSet) -> ColId {
    fn add_virtuals(rel: &Rel, known: &mut ColSet) {
        if let Rel::Get(get) = rel {
            known.extend(get.virtuals.iter().copied());
        }
        rel.for_each_input(&mut |input| add_virtuals(input, known));
    }
    let mut known = rel.deep_cols();
    known.union(&rel.free_cols());
    known.union(needed);
    add_virtuals(rel, &mut known);
    known.iter().max().map_or(0, |last| last + 1)
}

fn cols_of(marks: &[RowMark]) -> ColSet {
    let mut cols = ColSet::new();
    marks.iter().flat_map(|mark| &mark.row).for_each(|e| e.collect_cols(&mut cols));
    cols
}

/// Rewrites a tree so that it outputs row marks instead of taking locks.
struct Marker {
    /// A scan that keeps its lock gets a mark too, for the entries of its row.
    marks_all: bool,
    tables: Vec<TableRef>,
    next_col: ColId,
}

impl Marker {
    /// The marks over the output of `rel`. `conds` are those of a filter directly above it.
    fn marks(&mut self, rel: &mut Rel, conds: &Conjuncts) -> Vec<RowMark> {
        meridian_datum::tick(64);
        match rel {
            Rel::Get(get) if get.for_update => self.of_table(get, conds).into_iter().collect(),
            Rel::Filter { input, conds } => self.marks(input, conds),
            Rel::Guard { input } | Rel::Sort { input, .. } | Rel::Window { input, .. } => {
                self.marks(input, Conjuncts::empty())
            }
            Rel::Project { input, exprs } => {
                let marks = self.marks(input, Conjuncts::empty());
                for e in marks.iter().flat_map(|mark| &mark.row) {
                    if let Expr::Column { index, .. } = e
                        && !exprs.iter().any(|(col, _)| col == index)
                    {
                        exprs.push((*index, e.clone()));
                    }
                }
                marks
            }
            Rel::Join { kind, left, right, .. } => {
                let mut marks = self.marks(left, Conjuncts::empty());
                if kind.emits_right() {
                    marks.extend(self.marks(right, Conjuncts::empty()));
                }
                marks
            }
            Rel::SetOp(s) if s.kind == SetOpKind::Union && s.all => self.of_union(s),
            _ => Vec::new(),
        }
    }

    fn of_table(&mut self, get: &mut Get, conds: &Conjuncts) -> Option<RowMark> {
        let is_one_row = get.table.all_indexes().filter(|i| i.unique && i.predicate.is_none()).any(|index| {
            let spans = spans::spans(get, index, conds, &UNGUIDED);
            spans.points && spans.fixed == index.columns.len()
        });
        let keeps_lock = locks_values(get) && is_one_row && !filters_unique_row(get, conds);
        if keeps_lock && !self.marks_all {
            return None;
        }
        let mut row = vec![Expr::Const(Datum::Int(self.tables.len() as i64), DataType::Int8)];
        let column = |at: usize| Expr::column(get.cols[at], get.table.columns[at].ty.of_values());
        row.extend(get.table.locator_ordinals().into_iter().map(column));
        self.tables.push(get.table.clone());
        let locking = get.locking;
        if !keeps_lock {
            (get.locking, get.for_update) = (locking.to_find(), false);
        }
        Some(RowMark { row, locking })
    }

    /// Partitions with like keys share their marks. Any other mark is NULL in the rows of the other side.
    fn of_union(&mut self, s: &mut LogicalSetOp) -> Vec<RowMark> {
        let (left, mut right) =
            (self.marks(&mut s.left, Conjuncts::empty()), self.marks(&mut s.right, Conjuncts::empty()));
        let nulls = |mark: &RowMark| mark.row.iter().map(|e| Expr::null(e.ty())).collect::<Vec<_>>();
        let mut pairs = Vec::new();
        for mark in left {
            let is_like = |other: &RowMark| {
                s.appends
                    && other.locking == mark.locking
                    && other.row.iter().map(Expr::ty).eq(mark.row.iter().map(Expr::ty))
            };
            let other =
                right.iter().position(is_like).map_or_else(|| nulls(&mark), |at| right.remove(at).row);
            pairs.push((mark.row, other, mark.locking));
        }
        pairs.extend(right.into_iter().map(|mark| (nulls(&mark), mark.row, mark.locking)));
        let mut marks = Vec::with_capacity(pairs.len());
        for (left, right, locking) in pairs {
            let cols = self.new_cols(left.len());
            let row = cols.iter().zip(&left).map(|(col, e)| Expr::column(*col, e.ty())).collect();
            marks.push(RowMark { row, locking });
            s.cols.extend(cols);
            s.left_cols.extend(self.append(&mut s.left, left));
            s.right_cols.extend(self.append(&mut s.right, right));
        }
        marks
    }

    /// Adds columns to the output of `rel`, and returns their ids.
    fn append(&mut self, rel: &mut Rel, values: Vec<Expr>) -> Vec<ColId> {
        let column = |e: &Expr| if let Expr::Column { index, .. } = e { Some(*index) } else { None };
        if let Some(cols) = values.iter().map(column).collect() {
            return cols;
        }
        let cols = self.new_cols(values.len());
        let own = rel.typed_cols().into_iter().map(|(col, ty)| (col, Expr::column(col, ty)));
        let exprs = own.chain(cols.iter().copied().zip(values)).collect();
        *rel = Rel::Project { input: Box::new(std::mem::replace(rel, Rel::single_row())), exprs };
        cols
    }

    fn new_cols(&mut self, count: usize) -> Vec<ColId> {
        self.next_col += count;
        (self.next_col - count..self.next_col).collect()
    }
}
