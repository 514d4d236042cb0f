//! Lowers all operators except joins and writes.

use meridian_datum::{DataType, Result};

use super::near::Near;
use super::{Demand, Lowered, Lowerer, plan, position, project};
use crate::PlanMethod;
use crate::expr::Expr;
use crate::logical::{
    ColId, ColSet, Conjuncts, LogicalAggregate, LogicalRecursive, LogicalSetOp, Order, Rel,
};
use crate::optimize::Input;
use crate::physical::{
    Aggregate, AggregateCall, FrameBound, Operator, RecursiveUnion, SetOpKind, SortKey, TableFunction,
    Window, WindowCall,
};
use crate::same::same_expr;

impl Lowerer<'_> {
    pub(super) fn rel(&mut self, rel: &Rel, demand: Demand) -> Result<Lowered> {
        meridian_datum::tick(64);
        match rel {
            Rel::Get(g) => self.table(g, Conjuncts::empty(), demand),
            Rel::Filter { input, conds } => self.filter(input, conds, demand),
            Rel::Virtual { table, cols } => Ok(self.virtual_scan(table, cols, &demand.needed)),
            Rel::Values { cols, rows } => self.values(cols, rows, &demand.needed),
            Rel::Function { function, args, ordinality, cols } => {
                let types = rel.typed_cols().into_iter().map(|(_, t)| t).collect();
                let function = match function {
                    crate::physical::SetFunction::Scalar(e) => {
                        crate::physical::SetFunction::Scalar(self.expr(e, &[])?)
                    }
                    other => other.clone(),
                };
                let args = self.exprs(args, &[])?;
                let f = TableFunction { function, args, ordinality: *ordinality };
                let plan = plan(Operator::TableFunction(Box::new(f)), types, self.est.rows(rel));
                Ok(Lowered { plan, cols: cols.clone(), ordered: false })
            }
            Rel::Cte { index, cols, types } => {
                let rows = self.est.rows(rel);
                let plan = plan(Operator::CteScan { index: *index }, types.clone(), rows);
                Ok(Lowered { plan, cols: cols.clone(), ordered: false })
            }
            Rel::Recursive(r) => self.recursive(rel, r),
            Rel::Work { index, cols, types } => {
                let plan = plan(Operator::WorkScan { index: *index }, types.clone(), 10.0);
                Ok(Lowered { plan, cols: cols.clone(), ordered: false })
            }
            Rel::Project { input, exprs } => self.project(input, exprs, demand),
            Rel::Join { kind, left, right, on, lateral } => {
                let lowered = self.join(*kind, left, right, on, *lateral, &demand)?;
                self.est.guide.forced.check_join(left, right, &lowered.plan.op)?;
                self.unless_empty(rel, lowered)
            }
            Rel::Aggregate(a) => self.aggregate(a, &demand),
            Rel::Window { input, partition, order, functions } => {
                self.window(input, partition, order, functions, &demand)
            }
            Rel::Distinct { input } => {
                // DISTINCT compares all columns, including those that are not demanded.
                let needed = input.col_set();
                let lowered =
                    match self.head((&**input, &needed), &demand.order, demand.limit.as_ref(), true)? {
                        Some(head) => head,
                        None => {
                            let wanted = demand.wanted(&self.est).filter(|_| demand.order.is_empty());
                            let likely =
                                wanted.map(|wanted| wanted * self.est.rows(input) / self.est.rows(rel));
                            self.rel(input, Demand { likely, ..Demand::columns(needed) })?
                        }
                    };
                let rows = self.est.rows(rel).min(lowered.plan.rows);
                let types = lowered.plan.types.to_vec();
                let plan = plan(Operator::Distinct { input: Box::new(lowered.plan) }, types, rows);
                Ok(Lowered { plan, cols: lowered.cols, ordered: false })
            }
            Rel::Lock { input, is_limited } => self.lock_rows(input, *is_limited, demand),
            Rel::Guard { input } => self.rel(input, demand),
            Rel::DistinctOn { input, keys, order } => {
                let lowered = self.distinct_on(input, keys, order, demand.clone())?;
                self.or_late_fetch(rel, demand, lowered)
            }
            Rel::Sort { input, keys } => self.sort(input, keys, demand),
            Rel::Limit { input, limit, offset } => {
                let lowered = self.limit(input, limit.as_ref(), offset.as_ref(), demand.clone())?;
                self.or_late_fetch(rel, demand, lowered)
            }
            Rel::SetOp(s) if s.kind == SetOpKind::Union && s.all => self.append(s, &demand),
            Rel::SetOp(s) => self.set_op(s),
            Rel::Modify(m) => self.modify(m),
        }
    }

    fn filter(&mut self, input: &Rel, conds: &Conjuncts, demand: Demand) -> Result<Lowered> {
        if let Rel::Get(g) = input {
            // A scan filters whole pages, so calls would have effects for rows beyond the LIMIT.
            let is_late = self.isolates_effects || (demand.limit.is_some() && !g.for_update);
            if !is_late || !conds.iter().any(Expr::has_effects) {
                return self.table(g, conds, demand);
            }
            let sets = conds.iter().any(|c| c.may_set(self.snapshot));
            // As in PostgreSQL, the bounds of an index scan are computed once, before any row makes a setting.
            let bounds = if sets { self.best_search(g, conds, &demand)?.1 } else { Vec::new() };
            let is_bound = |c: &Expr| {
                conds.iter().enumerate().any(|(at, own)| bounds.contains(&at) && same_expr(own, c))
            };
            if let Some([plain, calls]) =
                conds.in_two_steps(|c| c.has_effects() || sets && c.follows_settings() && !is_bound(c))
            {
                return self.filter(&input.clone().filter(plain), &calls, demand);
            }
        }
        if matches!(input, Rel::Join { .. })
            && self.is_enabled(PlanMethod::OneTimeFilter)
            && let Some([others, fixed]) = conds.in_two_steps(Expr::is_fixed)
        {
            return self.filter(&input.clone().filter(others), &fixed, demand);
        }
        if let Rel::Virtual { .. } = input {
            // A filter runs its subqueries for all its rows, so the other conditions go first.
            let own = input.col_set();
            let is_late =
                |c: &Expr| c.any(&mut |e| matches!(e, Expr::Unplanned(_)) && e.cols().intersects(&own));
            if let Some([early, late]) = conds.in_two_steps(is_late) {
                return self.filter(&input.clone().filter(early), &late, demand);
            }
        }
        let mut needed = demand.needed.clone();
        conds.iter().for_each(|c| c.collect_cols(&mut needed));
        let own = input.col_set();
        let is_once = conds.iter().all(|cond| cond.may_move() && !cond.cols().intersects(&own));
        let part = self.est.keeps(conds, Input::Rels(&[input]));
        let below = if is_once {
            Demand { needed, skipped: 0.0, ..demand }
        } else if let Some(last) = super::limit::last_rank(input, conds) {
            Demand { limit: Some(last), ..Demand::columns(needed) }
        } else {
            let likely = demand.wanted(&self.est).map(|wanted| wanted / part);
            Demand { order: demand.order, must_sort: demand.must_sort, likely, ..Demand::columns(needed) }
        };
        let lowered = self.rel(input, below)?;
        let rows = (lowered.plan.rows * part).max(1.0);
        let condition = self.conjunction(conds, &lowered.cols)?.expect("a filter has conditions");
        let types = lowered.plan.types.to_vec();
        let plan = match lowered.plan.op {
            // A virtual scan filters rows as it generates them.
            Operator::VirtualScan { table, columns, filter: None } => {
                plan(Operator::VirtualScan { table, columns, filter: Some(condition) }, types, rows)
            }
            _ => plan(Operator::Filter { input: Box::new(lowered.plan), condition }, types, rows),
        };
        Ok(Lowered { plan, cols: lowered.cols, ordered: lowered.ordered })
    }

    fn virtual_scan(
        &mut self,
        table: &std::sync::Arc<meridian_catalog::VirtualTable>,
        cols: &[ColId],
        needed: &ColSet,
    ) -> Lowered {
        let columns: Vec<usize> = (0..cols.len()).filter(|i| needed.contains(cols[*i])).collect();
        let types = columns.iter().map(|i| table.columns[*i].ty.clone()).collect();
        let out = columns.iter().map(|i| cols[*i]).collect();
        let op = Operator::VirtualScan { table: table.clone(), columns, filter: None };
        Lowered { plan: plan(op, types, table.assumed_rows()), cols: out, ordered: false }
    }

    fn values(&mut self, cols: &[ColId], rows: &[Vec<Expr>], needed: &ColSet) -> Result<Lowered> {
        let is_kept = |i: &usize| needed.contains(cols[*i]) || rows.iter().any(|row| !row[*i].may_drop());
        let keep: Vec<usize> = (0..cols.len()).filter(is_kept).collect();
        let mut out = Vec::with_capacity(rows.len());
        for r in rows {
            out.push(keep.iter().map(|i| self.expr(&r[*i], &[])).collect::<Result<Vec<_>>>()?);
        }
        let types: Vec<DataType> =
            keep.iter().map(|i| rows.first().map_or(DataType::Text, |r| r[*i].ty())).collect();
        let count = rows.len() as f64;
        let cols = keep.iter().map(|i| cols[*i]).collect();
        Ok(Lowered { plan: plan(Operator::Values { rows: out }, types, count), cols, ordered: false })
    }

    fn project(&mut self, input: &Rel, exprs: &[(ColId, Expr)], demand: Demand) -> Result<Lowered> {
        let kept: Vec<&(ColId, Expr)> =
            exprs.iter().filter(|(c, e)| demand.needed.contains(*c) || !e.may_drop()).collect();
        let mut needed = ColSet::new();
        kept.iter().for_each(|(_, e)| e.collect_cols(&mut needed));
        // Pass the order on to the input if each key is a plain column or an indexed expression.
        let mut order: Option<Vec<Order>> = Some(Vec::with_capacity(demand.order.len()));
        for o in &demand.order {
            let col = match exprs.iter().find(|(c, _)| *c == o.col) {
                Some((_, Expr::Column { index, .. })) => Some(*index),
                Some((_, e)) => self.indexed_expression(input, e)?,
                None => None,
            };
            order = order.zip(col).map(|(mut order, col)| {
                order.push(Order { col, ..*o });
                order
            });
        }
        let key = demand.order.first().and_then(|o| exprs.iter().find(|(c, _)| *c == o.col));
        let near = key.and_then(|(_, key)| Near::of(&demand.order, key, demand.limit.as_ref()));
        let below = Demand {
            needed,
            order: order.clone().unwrap_or_default(),
            limit: demand.limit.clone().filter(|_| order.is_some()),
            likely: demand.likely.filter(|_| order.is_some()),
            near: near.map(Box::new),
            must_sort: demand.must_sort && (order.is_some() || input.as_table().is_some()),
            ..demand
        };
        let lowered = self.rel(input, below)?;
        let cols: Vec<ColId> = kept.iter().map(|(c, _)| *c).collect();
        let ordered = lowered.ordered && order.is_some();
        let pass = kept.len() == lowered.cols.len()
            && kept
                .iter()
                .zip(&lowered.cols)
                .all(|((_, e), c)| matches!(e, Expr::Column { index, .. } if index == c));
        if pass {
            return Ok(Lowered { plan: lowered.plan, cols, ordered });
        }
        let rows = lowered.plan.rows;
        let exprs = kept.iter().map(|(_, e)| self.expr(e, &lowered.cols)).collect::<Result<Vec<_>>>()?;
        Ok(Lowered { plan: project(lowered.plan, exprs, rows), cols, ordered })
    }

    /// The column id of an expression, if the input reads a table that has an index on it.
    pub(super) fn indexed_expression(&self, input: &Rel, e: &Expr) -> Result<Option<ColId>> {
        let get = match input {
            Rel::Get(get) => get,
            Rel::Filter { input, .. } | Rel::Guard { input } => return self.indexed_expression(input, e),
            Rel::Join { left, right, .. } => {
                // Copies of a common table expression have the same ids for their indexes' expressions.
                let of_left = self.indexed_expression(left, e)?.filter(|col| !has_expression(right, *col));
                return Ok(
                    of_left.or(self.indexed_expression(right, e)?.filter(|col| !has_expression(left, *col)))
                );
            }
            _ => return Ok(None),
        };
        let known = self.virtuals(get)?;
        let found = known.iter().find(|(_, known)| same_expr(known, e)).map(|(col, _)| *col);
        Ok(found.or_else(|| super::collated::key_col(get, &known, e)))
    }

    fn aggregate(&mut self, a: &LogicalAggregate, demand: &Demand) -> Result<Lowered> {
        let aggs: Vec<&(ColId, AggregateCall)> =
            a.aggs.iter().filter(|(c, call)| demand.needed.contains(*c) || !call.may_drop()).collect();
        if let Some(ends) = self.index_ends(a, &aggs)? {
            return Ok(ends);
        }
        let mut needed = ColSet::new();
        a.keys.iter().for_each(|(_, e)| e.collect_cols(&mut needed));
        for (_, c) in &aggs {
            c.args.iter().chain(&c.order_args).chain(&c.filter).for_each(|e| e.collect_cols(&mut needed));
        }
        // An input that is sorted by the group keys needs no hash table.
        let key_order: Option<Vec<Order>> = a
            .keys
            .iter()
            .map(|(_, e)| match e {
                Expr::Column { index, .. } => {
                    Some(Order { col: *index, descending: false, nulls_first: false })
                }
                _ => None,
            })
            .collect();
        let order = match (&a.sets, key_order) {
            (None, Some(o)) => o,
            _ => Vec::new(),
        };
        let wants_order = !order.is_empty();
        let below = |key: &Order| {
            Some(Order { col: a.keys.iter().find(|(col, _)| *col == key.col)?.1.as_column()?, ..*key })
        };
        let first: Vec<Order> = if demand.order.is_empty() {
            order.clone()
        } else {
            demand.order.iter().map_while(below).collect()
        };
        let limit = demand.limit.as_ref().filter(|_| a.sets.is_none());
        let input = match self.head((&a.input, &needed), &first, limit, true)? {
            Some(head) => head,
            None => self.rel(&a.input, Demand { needed, order, ..Demand::default() })?,
        };
        let mut group_by = Vec::with_capacity(a.keys.len());
        for (_, e) in &a.keys {
            group_by.push(self.expr(e, &input.cols)?);
        }
        let mut calls = Vec::with_capacity(aggs.len());
        for (_, c) in &aggs {
            calls.push(AggregateCall {
                function: c.function.clone(),
                name: c.name.clone(),
                args: self.exprs(&c.args, &input.cols)?,
                distinct: c.distinct,
                filter: c.filter.as_ref().map(|f| self.expr(f, &input.cols)).transpose()?,
                order_by: c.order_by.clone(),
                order_args: self.exprs(&c.order_args, &input.cols)?,
            });
        }
        let mut types: Vec<DataType> = group_by.iter().map(Expr::ty).collect();
        types.extend(calls.iter().map(|c| c.function.result_type()));
        let cols = a.keys.iter().map(|(c, _)| *c).chain(aggs.iter().map(|(c, _)| *c)).collect();
        let keys: Vec<&Expr> = a.keys.iter().map(|(_, e)| e).collect();
        let rows = self.est.groups(&keys, Input::Rels(&[&a.input]), input.plan.rows);
        let mut node = Aggregate {
            input_sorted: wants_order && input.ordered,
            partial: self.pays_by_pages(&input.plan, rows),
            twins: std::sync::Arc::default(),
            input: input.plan,
            direct_arguments: super::aggregate::direct_arguments(&group_by, a.sets.as_deref(), &calls),
            group_by,
            grouping_sets: a.sets.clone(),
            aggregates: calls,
        };
        self.find_twin(&mut node);
        Ok(Lowered { plan: plan(Operator::Aggregate(Box::new(node)), types, rows), cols, ordered: false })
    }

    fn window(
        &mut self,
        input: &Rel,
        partition: &[ColId],
        order: &[Order],
        functions: &[(ColId, WindowCall)],
        demand: &Demand,
    ) -> Result<Lowered> {
        let mut needed = demand.needed.clone();
        needed.extend(partition.iter().copied().chain(order.iter().map(|o| o.col)));
        for (_, f) in functions {
            f.args.iter().chain(&f.filter).for_each(|e| e.collect_cols(&mut needed));
        }
        let input = match self.window_head((input, &needed), (partition, order), functions, demand)? {
            Some(head) => head,
            None => self.rel(input, Demand::columns(needed))?,
        };
        let at = |c: ColId| position(&input.cols, c).expect("asked for above");
        let partition_by = partition.iter().map(|c| at(*c)).collect();
        let order_by = order
            .iter()
            .map(|o| SortKey { column: at(o.col), descending: o.descending, nulls_first: o.nulls_first })
            .collect();
        let mut calls = Vec::with_capacity(functions.len());
        for (_, f) in functions {
            let mut call = f.clone();
            call.args = self.exprs(&f.args, &input.cols)?;
            call.filter = f.filter.as_ref().map(|e| self.expr(e, &input.cols)).transpose()?;
            for bound in [&mut call.frame.start, &mut call.frame.end] {
                if let FrameBound::Preceding(e) | FrameBound::Following(e) = bound {
                    *e = self.expr(e, &[])?;
                }
            }
            calls.push(call);
        }
        let mut types = input.plan.types.to_vec();
        types.extend(functions.iter().map(|(_, f)| f.ty.clone()));
        let mut cols = input.cols;
        cols.extend(functions.iter().map(|(c, _)| *c));
        let rows = input.plan.rows;
        let node = Window { input: input.plan, partition_by, order_by, functions: calls };
        Ok(Lowered { plan: plan(Operator::Window(Box::new(node)), types, rows), cols, ordered: false })
    }

    fn distinct_on(
        &mut self,
        input: &Rel,
        keys: &[ColId],
        order: &[Order],
        demand: Demand,
    ) -> Result<Lowered> {
        let mut needed = demand.needed;
        needed.extend(keys.iter().copied().chain(order.iter().map(|o| o.col)));
        let groups = &order[..order.iter().take_while(|key| keys.contains(&key.col)).count()];
        let limit = demand.limit.as_ref().filter(|_| order.starts_with(&demand.order));
        let lowered = match self.head((input, &needed), groups, limit, true)? {
            Some(head) => head,
            None => {
                self.rel(input, Demand { order: order.to_vec(), must_sort: true, ..Demand::columns(needed) })?
            }
        };
        let lowered = sorted(lowered, order);
        let keys = keys.iter().map(|c| position(&lowered.cols, *c).expect("asked for above")).collect();
        let types = lowered.plan.types.to_vec();
        let rows = (lowered.plan.rows / 10.0).max(1.0);
        let plan = plan(Operator::DistinctOn { input: Box::new(lowered.plan), keys }, types, rows);
        Ok(Lowered { plan, cols: lowered.cols, ordered: false })
    }

    fn sort(&mut self, input: &Rel, keys: &[Order], demand: Demand) -> Result<Lowered> {
        let mut needed = demand.needed;
        needed.extend(keys.iter().map(|k| k.col));
        // A limit counts rows in the demanded order, and says nothing about the first ones in another.
        let ordered = keys.starts_with(&demand.order);
        let limit = demand.limit.filter(|_| ordered);
        let below = Demand {
            needed: needed.clone(),
            order: keys.to_vec(),
            must_sort: true,
            limit: limit.clone(),
            likely: demand.likely.filter(|_| ordered),
            skipped: if ordered { demand.skipped } else { 0.0 },
            near: None,
        };
        let mut lowered = self.rel(input, below)?;
        if !lowered.ordered
            && super::access::FEW_ROWS.is_exceeded_by(lowered.plan.rows)
            && self.is_enabled(PlanMethod::IncrementalSort)
            && let Some((_, first)) = keys.split_last()
        {
            if let Some(head) = self.head((input, &needed), first, limit.as_ref(), false)? {
                lowered = head;
            } else if let Some(wanted) = demand.likely.filter(|_| ordered && limit.is_none())
                && let Some(part) = self.partly_ordered((input, &needed), first, wanted, false)?
            {
                lowered = sorted_further(part.lowered, keys, part.keys);
            }
        }
        Ok(Lowered { ordered, ..sorted(lowered, keys) })
    }

    /// Lowers an operand so that it outputs exactly `cols`, in order.
    fn side(&mut self, r: &Rel, cols: &[ColId]) -> Result<super::Plan> {
        let lowered = self.rel(r, Demand::columns(ColSet::from_cols(cols.iter().copied())))?;
        super::arrange(lowered, cols)
    }

    fn recursive(&mut self, whole: &Rel, r: &LogicalRecursive) -> Result<Lowered> {
        let may_repeat = !self.frames.is_empty() || self.recursion_depth > 0;
        let is_shared = may_repeat && whole.free_cols().is_empty() && !whole.reads_outer_work();
        let base = self.side(&r.base, &r.base_cols)?;
        self.recursion_depth += 1;
        let step = self.side(&r.step, &r.step_cols);
        self.recursion_depth -= 1;
        let rows = crate::optimize::recursive_rows(base.rows);
        let union = RecursiveUnion { index: r.index, all: r.all, is_shared, base, step: step? };
        let plan = plan(Operator::RecursiveUnion(Box::new(union)), r.types.clone(), rows);
        Ok(Lowered { plan, cols: r.cols.clone(), ordered: false })
    }

    fn set_op(&mut self, s: &LogicalSetOp) -> Result<Lowered> {
        let left = self.side(&s.left, &s.left_cols)?;
        let right = self.side(&s.right, &s.right_cols)?;
        let types = left.types.to_vec();
        let rows = match s.kind {
            SetOpKind::Union => left.rows + right.rows,
            SetOpKind::Intersect => left.rows.min(right.rows),
            SetOpKind::Except => left.rows,
        };
        let (left, right) = (Box::new(left), Box::new(right));
        let op = Operator::SetOp { kind: s.kind, all: s.all, appends: false, is_lazy: false, left, right };
        Ok(Lowered { plan: plan(op, types, rows), cols: s.cols.clone(), ordered: false })
    }
}

/// `true` if `col` is the id of an index's expression or sort key in the tree.
pub(super) fn has_expression(rel: &Rel, col: ColId) -> bool {
    rel.any(&|rel| matches!(rel, Rel::Get(get) if get.virtuals.contains(&col)))
}

/// The plan, sorted if it is not already.
pub(super) fn sorted(lowered: Lowered, keys: &[Order]) -> Lowered {
    if lowered.ordered { lowered } else { sorted_further(lowered, keys, 0) }
}

/// Sorts a plan that has the order of the first `presorted` keys.
fn sorted_further(lowered: Lowered, keys: &[Order], presorted: usize) -> Lowered {
    let keys = keys
        .iter()
        .map(|k| SortKey {
            column: position(&lowered.cols, k.col).expect("a sort asks for its keys"),
            descending: k.descending,
            nulls_first: k.nulls_first,
        })
        .collect();
    let (types, rows) = (lowered.plan.types.to_vec(), lowered.plan.rows);
    let plan = plan(Operator::Sort { input: Box::new(lowered.plan), keys, presorted }, types, rows);
    Lowered { plan, cols: lowered.cols, ordered: true }
}
