//! LIMIT and OFFSET, and how little the operators below them have to do.
//!
//! ```text
//!   Limit <- fetch <- index                     fetch <- Limit <- index
//!   TopN(a, b) <- table                         TopN(a, b) <- Head(rows, with ties of a) <- index on a
//!   TopN(a) <- Aggregate(a) <- table            TopN(a) <- Aggregate(a) <- Head(groups of a) <- index on a
//! ```

use meridian_datum::{DataType, Datum, Result};
use meridian_kv_api::Locking;
use meridian_tuning::tunable;

use super::rel::sorted;
use super::{Demand, Lowered, Lowerer, count, lost_column, position};
use crate::PlanMethod;
use crate::bounds::last_row;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Order, Rel};
use crate::optimize::Input;
use crate::physical::{FrameBound, FrameUnit, JoinKind, Operator, Plan, WindowCall, WindowFunction};
use crate::same::same_expr;

tunable! {
    /// A [`Operator::Head`] must save all but this part of the rows.
    const HEAD_PART: f64 = 0.125, eager = f64::INFINITY;
}

/// The longest part of an order that is looked for in indexes.
const PREFIX_MAX: usize = 3;

/// A plan that has a part of an order.
pub(super) struct PartlyOrdered {
    pub(super) lowered: Lowered,
    /// How many first keys of the order it has.
    pub(super) keys: usize,
    /// The rows that are expected to be read from it.
    rows: f64,
}

impl Lowerer<'_> {
    pub(super) fn limit(
        &mut self,
        input: &Rel,
        limit: Option<&Expr>,
        offset: Option<&Expr>,
        demand: Demand,
    ) -> Result<Lowered> {
        let pushes = self.is_enabled(PlanMethod::LimitPushdown);
        let is_query = |count: &Expr| count.has_subquery() && count.may_copy();
        if pushes && limit.into_iter().chain(offset).any(is_query) && input.reads_table() {
            // The counts are computed first, so that the operators below can use their values.
            let mut known = demand.needed.clone();
            limit.into_iter().chain(offset).for_each(|count| count.collect_cols(&mut known));
            let (first, mut exprs) = (super::lock_rows::unused_col(input, &known), Vec::new());
            let mut counts = [limit.cloned(), offset.cloned()];
            for (col, count) in (first..).zip(counts.iter_mut().flatten()) {
                if is_query(count) {
                    let column = Expr::column(col, count.ty());
                    exprs.push((col, std::mem::replace(count, column)));
                }
            }
            let row = Rel::Project { input: Box::new(Rel::single_row()), exprs };
            return self.after_row(&row, |lowerer| {
                lowerer.limit(input, counts[0].as_ref(), counts[1].as_ref(), demand)
            });
        }
        let last = limit.map(|limit| offset.map_or_else(|| limit.clone(), |offset| last_row(limit, offset)));
        let skipped = match offset {
            Some(offset) => self
                .est
                .guide
                .value(offset)
                .and_then(|rows| rows.expect_int())
                .map_or(0.0, |rows| rows as f64),
            None => demand.skipped,
        };
        let mut below = Demand {
            limit: last,
            skipped: if pushes { skipped } else { 0.0 },
            ..Demand::columns(demand.needed)
        };
        // A copy of a volatile count would have another value, and that of a subquery would run again.
        if below.limit.as_ref().is_some_and(|limit| !limit.is_pure()) {
            (below.likely, below.limit) = (below.wanted(&self.est), None);
        }
        let lowered = self.rel(input, below)?;
        let limit = limit.map(|e| self.expr(e, &[])).transpose()?;
        let offset = offset.map(|e| self.expr(e, &[])).transpose()?;
        let plan = if pushes {
            limited_early(lowered.plan, limit, offset)
        } else {
            limited(lowered.plan, limit, offset)
        };
        let ordered = !demand.order.is_empty() && sort_keys(input).starts_with(&demand.order);
        Ok(Lowered { plan, cols: lowered.cols, ordered })
    }

    /// Ends an arm of a union at the limit, because a sort above would read all of it.
    pub(super) fn cut_if_ordered(&mut self, lowered: Lowered, demand: &Demand) -> Result<Lowered> {
        match demand.limit.as_ref().filter(|_| lowered.ordered && !stops_by_itself(&lowered.plan)) {
            Some(limit) => {
                Ok(Lowered { plan: limited(lowered.plan, Some(self.expr(limit, &[])?), None), ..lowered })
            }
            None => Ok(lowered),
        }
    }

    /// Rows of `input` that include its first `limit` rows or groups in an order, and only whole groups of that order.
    /// `None` unless an index has some first keys of the order, and most rows are saved.
    pub(super) fn head(
        &mut self,
        (input, needed): (&Rel, &ColSet),
        order: &[Order],
        limit: Option<&Expr>,
        counts_groups: bool,
    ) -> Result<Option<Lowered>> {
        let Some(limit) = limit.filter(|_| self.is_enabled(PlanMethod::LimitPushdown)) else {
            return Ok(None);
        };
        if !order.first().is_some_and(|key| is_indexed(input, key.col)) {
            return Ok(None);
        }
        let wanted = self.est.guide.limit_rows(limit);
        let Some(part) = self.partly_ordered((input, needed), order, wanted, counts_groups)? else {
            return Ok(None);
        };
        let Lowered { plan, cols, .. } = part.lowered;
        let keys =
            order[..part.keys].iter().map(|key| position(&cols, key.col).ok_or_else(|| lost_column(key.col)));
        let (keys, count) = (keys.collect::<Result<_>>()?, self.expr(limit, &[])?);
        let types = plan.types.clone();
        let op = Operator::Head { input: Box::new(plan), keys, count, counts_groups };
        Ok(Some(Lowered { plan: Plan { op, types, rows: part.rows }, cols, ordered: false }))
    }

    /// Reads `input` by an index with some first keys of the order, if few of its rows or groups are `wanted`.
    pub(super) fn partly_ordered(
        &mut self,
        (input, needed): (&Rel, &ColSet),
        order: &[Order],
        wanted: f64,
        counts_groups: bool,
    ) -> Result<Option<PartlyOrdered>> {
        let indexed = order.iter().take(PREFIX_MAX).take_while(|key| is_indexed(input, key.col)).count();
        if indexed == 0 || self.retries == 0 || input.locks() {
            return Ok(None);
        }
        let (all, columns) = (self.est.rows(input), input.identity());
        for order in (1..=indexed).rev().map(|length| &order[..length]) {
            let keys = columns.iter().filter(|(col, _)| order.iter().any(|key| key.col == *col));
            let keys: Vec<&Expr> = keys.map(|(_, key)| key).collect();
            let group = all / self.est.groups(&keys, Input::Rels(&[input]), all);
            let rows = group + wanted * if counts_groups { group } else { 1.0 };
            if HEAD_PART.is_exceeded_by(rows / all) {
                break;
            }
            let mut demand = Demand {
                order: order.to_vec(),
                must_sort: true,
                likely: Some(rows),
                ..Demand::columns(needed.clone())
            };
            demand.needed.extend(order.iter().map(|key| key.col));
            let lowered = self.rel(input, demand)?;
            self.note_retry();
            if lowered.ordered {
                return Ok(Some(PartlyOrdered { lowered, keys: order.len(), rows }));
            }
        }
        Ok(None)
    }

    /// The rows that a window needs for its first results. Functions that look ahead need whole partitions.
    pub(super) fn window_head(
        &mut self,
        (input, needed): (&Rel, &ColSet),
        (partition, peers): (&[ColId], &[Order]),
        functions: &[(ColId, WindowCall)],
        demand: &Demand,
    ) -> Result<Option<Lowered>> {
        // Without keys of its own, a window may follow the sort of a subquery, and all rows are peers.
        if partition.is_empty() && peers.is_empty() {
            let stops = demand.order.is_empty()
                && !input.locks()
                && functions.iter().all(|(_, call)| ends_at_row(call))
                && self.is_enabled(PlanMethod::LimitPushdown);
            let Some(limit) = demand.limit.as_ref().filter(|_| stops) else { return Ok(None) };
            let first =
                Rel::Limit { input: Box::new(input.clone()), limit: Some(limit.clone()), offset: None };
            return self.rel(&first, Demand::columns(needed.clone())).map(Some);
        }
        let Rel::Sort { input, keys } = input else { return Ok(None) };
        let order = if functions.iter().all(|(_, call)| looks_back(call)) {
            &keys[..]
        } else {
            &keys[..partition.len()]
        };
        let shared = order.iter().zip(&demand.order).take_while(|(own, wanted)| own == wanted).count();
        let order = if demand.order.is_empty() { order } else { &order[..shared] };
        Ok(self.head((&**input, needed), order, demand.limit.as_ref(), false)?.map(|head| sorted(head, keys)))
    }
}

/// `row_number() OVER (ORDER BY a) <= 20`: the number of a window's first rows, with their ties, that may pass a filter.
pub(super) fn last_rank(window: &Rel, conds: &Conjuncts) -> Option<Expr> {
    let Rel::Window { partition, functions, .. } = window else { return None };
    conds.iter().filter(|_| partition.is_empty()).find_map(|cond| {
        let Expr::Call { function, args } = cond else { return None };
        let [rank, last @ (Expr::Const(..) | Expr::Param { .. })] = args.as_slice() else { return None };
        let (_, call) = functions.iter().find(|(col, _)| rank.as_column() == Some(*col))?;
        let is_rank = matches!(call.function, WindowFunction::RowNumber | WindowFunction::Rank);
        let rows = || match last.as_const() {
            Some(last) => count(last.expect_int().unwrap_or(0).max(0)),
            None => Expr::Extremum { greatest: true, args: vec![count(0), last.clone()], ty: DataType::Int8 },
        };
        (is_rank && last.ty().is_integer() && matches!(function.def.name, "<" | "<=" | "=")).then(rows)
    })
}

/// `true` if a function reads no row behind the peers of the current one.
fn looks_back(call: &WindowCall) -> bool {
    use WindowFunction as F;
    match call.function {
        F::RowNumber | F::Rank | F::DenseRank => true,
        F::Lag => call.args[1].as_const().and_then(Datum::expect_int).is_some_and(|rows| rows >= 0),
        F::PercentRank | F::CumeDist | F::Ntile | F::Lead => false,
        F::FirstValue | F::LastValue | F::NthValue | F::Aggregate(_) | F::Fold(_) => {
            matches!(call.frame.end, FrameBound::CurrentRow | FrameBound::Preceding(_))
        }
    }
}

/// `true` if a function reads no row behind the current one, not even its peers.
fn ends_at_row(call: &WindowCall) -> bool {
    use WindowFunction as F;
    match call.function {
        F::Rank | F::DenseRank => false,
        F::RowNumber | F::Lag => looks_back(call),
        _ => looks_back(call) && call.frame.unit == FrameUnit::Rows,
    }
}

/// `true` if an index may have the order of a column, and the operators above it keep orders.
pub(super) fn is_indexed(rel: &Rel, col: ColId) -> bool {
    match rel {
        Rel::Get(get) => get.cols.iter().position(|own| *own == col).is_some_and(|ordinal| {
            let id = get.table.columns[ordinal].id;
            get.table
                .all_indexes()
                .any(|index| !index.is_inverted() && index.columns.iter().any(|part| part.column == id))
        }),
        Rel::Filter { input, .. } | Rel::Guard { input } => is_indexed(input, col),
        Rel::Join { left, right, .. } => is_indexed(left, col) || is_indexed(right, col),
        Rel::SetOp(s) => s.appends && super::ordered_append::is_range_key(rel, col),
        Rel::Project { input, exprs } => {
            exprs.iter().find(|(own, _)| *own == col).is_some_and(|(_, e)| match e.as_column() {
                Some(col) => is_indexed(input, col),
                None => input.any(&|rel| matches!(rel, Rel::Get(get) if !get.virtuals.is_empty())),
            })
        }
        _ => false,
    }
}

/// The order that the query itself gives to the rows.
pub(super) fn sort_keys(rel: &Rel) -> &[Order] {
    match rel {
        Rel::Sort { keys, .. } => keys,
        Rel::Lock { input, .. }
        | Rel::Project { input, .. }
        | Rel::Limit { input, .. }
        | Rel::Guard { input } => sort_keys(input),
        _ => &[],
    }
}

fn stops_by_itself(plan: &Plan) -> bool {
    match &plan.op {
        Operator::Scan(scan) => scan.limit.is_some(),
        Operator::IndexJoin(join) => stops_by_itself(&join.input),
        Operator::Project { input, .. } => stops_by_itself(input),
        _ => false,
    }
}

/// LIMIT and OFFSET on top of a plan.
pub(super) fn limited(plan: Plan, limit: Option<Expr>, offset: Option<Expr>) -> Plan {
    let Plan { op, types, rows: all } = plan;
    let rows = limit
        .as_ref()
        .and_then(Expr::as_const)
        .and_then(Datum::expect_int)
        .map_or(all, |rows| all.min(rows as f64));
    let op = match (op, limit) {
        (Operator::Sort { input, keys, presorted: 0 }, Some(limit)) => {
            Operator::TopN { input, keys, limit, offset }
        }
        (op, limit) => {
            Operator::Limit { input: Box::new(Plan { op, types: types.clone(), rows: all }), limit, offset }
        }
    };
    Plan { op, types, rows }
}

/// The same below the operators that make one row of each, so that these do nothing for the rows that OFFSET drops.
fn limited_early(mut plan: Plan, limit: Option<Expr>, offset: Option<Expr>) -> Plan {
    let Some(skipped) = &offset else { return limited(plan, limit, None) };
    let is_last =
        |rows: &Expr| limit.as_ref().is_some_and(|limit| same_expr(&last_row(limit, skipped), rows));
    let (input, is_replaced) = match &mut plan.op {
        Operator::Project { input, exprs } if exprs.iter().all(Expr::may_move) => (&mut **input, false),
        Operator::IndexJoin(join)
            if join.filter.is_none() && join.enough.is_none() && join.locking == Locking::PLAIN =>
        {
            (&mut join.input, false)
        }
        Operator::LookupJoin(join) if join.kind == JoinKind::Left && join.is_point && !join.for_update => {
            (&mut join.input, false)
        }
        Operator::Limit { input, limit: Some(rows), offset: None } if is_last(rows) => (&mut **input, true),
        _ => return limited(plan, limit, offset),
    };
    let nothing = super::plan(Operator::Values { rows: Vec::new() }, Vec::new(), 0.0);
    let below = limited_early(std::mem::replace(input, nothing), limit, offset);
    if is_replaced {
        return below;
    }
    plan.rows = below.rows;
    *input = below;
    plan
}
