//! Decides whether a statement's calls with effects may run batch by batch (docs/decisions/0170).
//!
//! One operator makes its calls row by row anyway. Calls in two *places* of a plan may depend on each other, so each
//! row must then pass both before the next one begins.

use meridian_catalog::{CatalogSnapshot, RoutineVolatility};
use meridian_datum::{DataType, Datum, Result};
use meridian_introspection::{AdvisoryCall, CatalogFunction};

use crate::bind::{Binder, BoundQuery};
use crate::expr::Expr;
use crate::logical::{LogicalAction, LogicalMergeClause, LogicalModify, Rel};
use crate::lower::Lowerer;
use crate::optimize::{Estimator, Guide};
use crate::physical::{Operator, Plan, SetFunction};

/// How many rows the operators around calls with effects pass at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Stride {
    /// Any number.
    #[default]
    Batches,
    /// One, but writes may still collect rows.
    Rows,
    /// One, which is also written before the next is computed.
    WrittenRows,
}

impl Plan {
    /// `true` if asking for a row may have effects.
    pub fn has_effects(&self) -> bool {
        let is_plain = |op: &Operator| {
            let condition = match op {
                Operator::Scan(scan) => &scan.filter,
                Operator::VirtualScan { filter, .. } => filter,
                Operator::IndexJoin(join) => &join.filter,
                Operator::LookupJoin(join) => &join.on,
                Operator::HashJoin(join) => &join.on,
                Operator::MergeJoin(join) => &join.on,
                Operator::NestedLoopJoin(join) => &join.on,
                Operator::Apply(apply) => &apply.on,
                _ => return true,
            };
            !condition.as_ref().is_some_and(Expr::has_effects)
        };
        self.paces_effects() || !crate::writes::all(self, &is_plain)
    }

    /// `true` if an operator with effects takes its input at their pace. The conditions of scans and joins do not.
    pub fn paces_effects(&self) -> bool {
        !crate::writes::all(self, &|op| !match op {
            Operator::Filter { condition, .. } => condition.has_effects(),
            Operator::Project { exprs, .. } => exprs.iter().any(Expr::has_effects),
            Operator::Values { rows } => rows.iter().flatten().any(Expr::has_effects),
            Operator::TableFunction(f) => {
                f.function.has_effects()
                    || f.args.iter().any(Expr::has_effects)
                    || matches!(&f.function, SetFunction::Scalar(e) if e.has_effects())
            }
            _ => false,
        })
    }
}

/// Counts the places of a statement that have effects.
struct Places<'a> {
    snapshot: &'a CatalogSnapshot,
    count: usize,
    /// Further places that only draw keys. They matter if the statement also looks at a sequence.
    draws: usize,
    observes_draws: bool,
    /// Further places that may read a setting. They matter if rows give a setting their own values.
    lookups: usize,
    sets_by_row: bool,
    /// A call for a row that nobody asks for would be noticed: that of a routine, or an advisory lock.
    leaves_traces: bool,
    /// A LIMIT may leave rows unasked.
    has_limit: bool,
    /// One of the places is evaluated while rows are written.
    is_in_write: bool,
}

impl Places<'_> {
    /// Notes expressions that are evaluated together for each row. Returns `true` if they count.
    fn note<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>, may_be_defaults: bool) -> bool {
        let (mut counts, mut draws, mut looks_up) = (false, false, false);
        let mut look = |e: &Expr| {
            match e {
                Expr::Session { function: CatalogFunction::NextValue, .. } => draws = true,
                Expr::Session { function: CatalogFunction::CurrentSetting, .. } => looks_up = true,
                Expr::Session { function, .. } if e.is_volatile_call() => {
                    self.observes_draws |= function.is_about_sequences();
                    self.sets_by_row |= *function == CatalogFunction::SetConfig && !e.is_row_independent();
                    self.leaves_traces |= AdvisoryCall::of(*function).is_some();
                    counts = true;
                }
                Expr::Routine { routine, .. } if routine.desc.volatility != RoutineVolatility::Immutable => {
                    let reach = self.snapshot.reach(routine.desc.head.id);
                    let takes_row = !e.is_row_independent();
                    self.observes_draws |= reach.shares_session_state;
                    self.sets_by_row |= reach.shares_session_state && takes_row;
                    if e.is_volatile_call() {
                        let makes_key = may_be_defaults && !takes_row && reach.only_reads();
                        self.leaves_traces |= !makes_key;
                        (counts, draws) = (counts || !makes_key, draws || makes_key);
                    } else {
                        // A stable function sees none of the statement's writes, but it sees the session's state.
                        (counts, looks_up) = (counts || reach.shares_session_state, true);
                    }
                }
                Expr::Unplanned(u) => self.visit(&u.rel),
                _ => {}
            }
            false
        };
        for e in exprs {
            e.any(&mut look);
        }
        self.count += usize::from(counts);
        self.draws += usize::from(draws && !counts);
        self.lookups += usize::from(looks_up && !counts);
        counts
    }

    fn visit(&mut self, rel: &Rel) {
        match rel {
            Rel::Modify(m) => self.write(m),
            Rel::Project { exprs, .. } => _ = self.note(exprs.iter().map(|(_, e)| e), false),
            Rel::Values { rows, .. } => _ = self.note(rows.iter().flatten(), false),
            Rel::Limit { limit, .. } => self.has_limit |= limit.is_some(),
            Rel::Function { function, args, .. } if function.has_effects() => {
                // The call and its arguments are one place.
                if !self.note(args, false) {
                    self.count += 1;
                }
                self.leaves_traces = true;
                let snapshot = self.snapshot;
                self.observes_draws |= function.any(&|f| {
                    matches!(f, SetFunction::Routine(r) if snapshot.reach(r.desc.head.id).shares_session_state)
                });
            }
            _ => rel.for_each_own_expr(&mut |e| _ = self.note([e], false)),
        }
        rel.for_each_input(&mut |input| self.visit(input));
    }

    fn write(&mut self, m: &LogicalModify) {
        let mut late: Vec<&Expr> = m.checks.iter().chain(&m.view_checks).map(|(_, e)| e).collect();
        match &m.action {
            LogicalAction::Insert { row, on_conflict, .. } => {
                self.note(row, true);
                if let Some(update) = on_conflict.as_ref().and_then(|conflict| conflict.update.as_ref()) {
                    late.extend(update.assignments.iter().map(|(_, e)| e).chain(&update.filter));
                }
            }
            LogicalAction::Update { assignments, .. } => {
                _ = self.note(assignments.iter().map(|(_, e)| e), false)
            }
            LogicalAction::Merge { clauses, .. } => {
                clauses.iter().flat_map(LogicalMergeClause::exprs).for_each(|e| _ = self.note([e], false));
            }
            LogicalAction::Delete { .. } => {}
        }
        self.is_in_write |= self.note(late, false);
        self.is_in_write |= self.note(m.returning.iter().flatten().map(|(_, e)| e), false);
    }
}

impl Stride {
    fn of(snapshot: &CatalogSnapshot, rel: &Rel, ctes: &[Rel]) -> Stride {
        let mut places = Places {
            snapshot,
            count: 0,
            draws: 0,
            observes_draws: false,
            lookups: 0,
            sets_by_row: false,
            leaves_traces: false,
            has_limit: false,
            is_in_write: false,
        };
        ctes.iter().chain([rel]).for_each(|rel| places.visit(rel));
        let draws = if places.observes_draws { places.draws } else { 0 };
        let lookups = if places.sets_by_row { places.lookups } else { 0 };
        match places.count + draws + lookups {
            2.. if places.is_in_write => Stride::WrittenRows,
            2.. => Stride::Rows,
            _ if places.has_limit && places.leaves_traces => Stride::Rows,
            _ => Stride::Batches,
        }
    }
}

impl Binder<'_> {
    /// Decides how the calls with effects in the statement's own query take turns, and notes that among its effects.
    pub(crate) fn choose_stride(&mut self, rel: &mut Rel, is_cursor: bool) {
        let (effects, ctes) = (&mut self.effects, &mut self.draft.ctes);
        if !effects.calls_volatile && !effects.has_effects {
            return;
        }
        effects.stride = Stride::of(self.ctx.snapshot, rel, ctes);
        // A cursor postpones the calls of its select list, but needs those of a condition to find its next row.
        let filters_by_calls =
            |rel: &Rel| matches!(rel, Rel::Filter { conds, .. } if conds.iter().any(Expr::has_effects));
        if is_cursor && effects.stride == Stride::Batches && rel.any(&filters_by_calls) {
            effects.stride = Stride::Rows;
        }
        // Only the executor knows whether a routine uses the written table.
        let writes = rel.has_modify() || ctes.iter().any(Rel::has_modify);
        effects.isolates_effects = effects.stride != Stride::Batches || (writes && effects.calls_volatile);
        if effects.isolates_effects {
            stream_ctes(rel, ctes);
        }
    }

    /// The plan of the query whose rows COPY sends, or a new table or a materialized view gets.
    pub(crate) fn plan_of_rows(&mut self, mut bound: BoundQuery) -> Result<Plan> {
        self.choose_stride(&mut bound.rel, false);
        let cols: Vec<_> = bound.columns.iter().map(|c| c.col).collect();
        let guide = Guide::of_session(self.ctx.eval);
        let mut lowerer = Lowerer::guided(Estimator { snapshot: self.ctx.snapshot, guide: &guide });
        lowerer.isolates_effects = self.effects.isolates_effects;
        let plan = lowerer.query(bound.rel, &cols)?;
        guide.depend_on_settings(self.ctx.eval);
        Ok(plan)
    }
}

/// Moves each volatile WITH query into its only reader, if that runs once. Its rows are then made as they are asked for.
fn stream_ctes(rel: &mut Rel, ctes: &mut [Rel]) {
    for index in 0..ctes.len() {
        let cte = &ctes[index];
        if cte.may_copy() || cte.has_modify() || cte.locks() {
            continue;
        }
        if ctes.iter().chain([&*rel]).map(|rel| readers(rel, index)).sum::<usize>() == 1 {
            let (earlier, later) = ctes.split_at_mut(index + 1);
            later.iter_mut().chain([&mut *rel]).for_each(|rel| move_into(rel, index, &mut earlier[index]));
        }
    }
}

fn readers(rel: &Rel, cte: usize) -> usize {
    let mut count = usize::from(matches!(rel, Rel::Cte { index, .. } if *index == cte));
    rel.for_each_own_expr(&mut |e| {
        e.any(&mut |e| {
            if let Expr::Unplanned(u) = e {
                count += readers(&u.rel, cte);
            }
            false
        });
    });
    rel.for_each_input(&mut |input| count += readers(input, cte));
    count
}

fn move_into(rel: &mut Rel, cte: usize, query: &mut Rel) {
    match rel {
        Rel::Cte { index, cols, .. } if *index == cte => {
            let exprs = cols.iter().copied().zip(query.identity().into_iter().map(|(_, e)| e)).collect();
            // OFFSET 0 keeps the reader's conditions out of the query.
            let offset = Some(Expr::Const(Datum::Int(0), DataType::Int8));
            let input = Box::new(std::mem::replace(query, Rel::single_row()));
            *rel = Rel::Project { input: Box::new(Rel::Limit { input, limit: None, offset }), exprs };
        }
        Rel::Join { left, lateral: true, .. } => move_into(left, cte, query),
        Rel::Recursive(_) => {}
        _ => rel.for_each_input_mut(&mut |input| move_into(input, cte, query)),
    }
}
