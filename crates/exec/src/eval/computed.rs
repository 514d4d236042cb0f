//! Runs the queries of [programs](super::program), which read no table.
//!
//! Operators need a statement and may wait, and an index's writer has neither. The rows here come from the values of one
//! table row, so they are plain lists. The evaluation around them limits their memory and time.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use meridian_datum::{Datum, Result, SqlError, SqlState, reserve, tick};
use meridian_plan::physical::{
    Aggregate, AggregateCall, Aggregation, JoinKind, RecursiveUnion, SetFunction, SetOpKind, SortKey,
    TableFunction,
};
use meridian_plan::{Expr, Operator as Op, Plan};

use super::{Row, Scope};

type Rows = Vec<Vec<Datum>>;

#[derive(Clone, Copy)]
pub(super) struct Computer<'a> {
    pub(super) scope: Scope<'a>,
    /// The work tables of the enclosing recursive queries, with their numbers.
    pub(super) work: &'a [(usize, &'a Rows)],
}

fn unsupported() -> SqlError {
    SqlError::unsupported("a subquery in this place")
}

fn compare(keys: &[SortKey], a: &[Datum], b: &[Datum]) -> Ordering {
    tick(8);
    let by = |key: &SortKey| {
        let (a, b) = (&a[key.column], &b[key.column]);
        let (order, is_reversed) = match a.is_null() || b.is_null() {
            true => (a.is_null().cmp(&b.is_null()), key.nulls_first),
            false => (a.cmp(b), key.descending),
        };
        if is_reversed { order.reverse() } else { order }
    };
    keys.iter().map(by).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

fn distinct(mut rows: Rows) -> Rows {
    let mut seen = BTreeSet::new();
    rows.retain(|row| seen.insert(row.clone()));
    rows
}

fn set_operation(kind: SetOpKind, all: bool, mut left: Rows, mut right: Rows) -> Rows {
    if kind == SetOpKind::Union {
        left.append(&mut right);
    }
    let (mut left, mut counts) = (if all { left } else { distinct(left) }, BTreeMap::<_, usize>::new());
    right.into_iter().for_each(|row| *counts.entry(row).or_default() += 1);
    left.retain(|row| {
        let Some(count @ 1..) = counts.get_mut(row) else { return kind != SetOpKind::Intersect };
        *count -= 1;
        kind == SetOpKind::Intersect
    });
    left
}

/// Joins by trying all pairs. `widths` are those of the two sides.
fn join(
    kind: JoinKind,
    (left, right): (&[Vec<Datum>], &[Vec<Datum>]),
    widths: [usize; 2],
    matches: &dyn Fn(&[Datum], &[Datum]) -> Result<bool>,
) -> Result<Rows> {
    let [no_left, no_right] = widths.map(|width| vec![Datum::Null; width]);
    let (mut out, mut is_met) = (Vec::new(), vec![false; right.len()]);
    for l in left {
        let mut has_match = false;
        for (r, is_met) in right.iter().zip(&mut is_met) {
            tick(16);
            if matches(l, r)? {
                (has_match, *is_met) = (true, true);
                out.extend(kind.emits_right().then(|| [&l[..], r].concat()));
            }
        }
        match (kind, has_match) {
            (JoinKind::Left | JoinKind::Full, false) => out.push([&l[..], &no_right].concat()),
            (JoinKind::Semi, true) | (JoinKind::Anti | JoinKind::NullAwareAnti, false) => out.push(l.clone()),
            _ => {}
        }
    }
    if matches!(kind, JoinKind::Right | JoinKind::Full) {
        out.extend(
            right.iter().zip(is_met).filter(|(_, is_met)| !is_met).map(|(r, _)| [&no_left[..], r].concat()),
        );
    }
    Ok(out)
}

impl Computer<'_> {
    pub(super) fn rows(&self, plan: &Plan) -> Result<Rows> {
        tick(64);
        match &plan.op {
            Op::Values { rows } => rows.iter().map(|row| self.values(row, &[])).collect(),
            Op::TableFunction(function) => self.function(function),
            Op::Project { input, exprs } => {
                self.rows(input)?.iter().map(|row| self.values(exprs, row)).collect()
            }
            // Such a condition may protect the arguments of a function below it.
            Op::Filter { input, condition } if condition.is_row_independent() => {
                if self.scope.holds(condition, Row::None)? { self.rows(input) } else { Ok(Vec::new()) }
            }
            Op::Filter { input, condition } => {
                let kept = |row: Vec<Datum>| Ok(self.holds(Some(condition), &row, &[])?.then_some(row));
                self.rows(input)?.into_iter().map(kept).filter_map(Result::transpose).collect()
            }
            Op::Aggregate(aggregate) => self.groups(aggregate),
            Op::Distinct { input } => self.rows(input).map(distinct),
            Op::DistinctOn { input, keys } => {
                let mut rows = self.rows(input)?;
                rows.dedup_by(|a, b| keys.iter().all(|key| a[*key] == b[*key]));
                Ok(rows)
            }
            Op::Head { input, .. } => self.rows(input),
            Op::Sort { input, keys, .. } => self.page(input, keys, None, None),
            Op::TopN { input, keys, limit, offset } => self.page(input, keys, Some(limit), offset.as_ref()),
            Op::Limit { input, limit, offset } => self.page(input, &[], limit.as_ref(), offset.as_ref()),
            Op::SetOp { kind, all, left, right, .. } => {
                Ok(set_operation(*kind, *all, self.rows(left)?, self.rows(right)?))
            }
            Op::RecursiveUnion(union) => self.recursion(union),
            Op::WorkScan { index } => self
                .work
                .iter()
                .rfind(|(own, _)| own == index)
                .map(|(_, rows)| Rows::clone(rows))
                .ok_or_else(unsupported),
            other => self.joined(other),
        }
    }

    fn values(&self, exprs: &[Expr], row: &[Datum]) -> Result<Vec<Datum>> {
        tick(16);
        exprs.iter().map(|e| self.scope.scalar(e, Row::Values(row))).collect()
    }

    fn holds(&self, condition: Option<&Expr>, left: &[Datum], right: &[Datum]) -> Result<bool> {
        condition.map_or(Ok(true), |condition| self.scope.holds(condition, Row::Pair(left, right)))
    }

    fn function(&self, plan: &TableFunction) -> Result<Rows> {
        let types: Vec<_> = plan.args.iter().map(Expr::ty).collect();
        let mut rows = match &plan.function {
            SetFunction::Scalar(e) => vec![vec![self.scope.scalar(e, Row::None)?]],
            other => {
                crate::ops::computed_rows(self.scope.eval, other, &self.values(&plan.args, &[])?, &types)?
            }
        };
        if plan.ordinality {
            rows.iter_mut().zip(1..).for_each(|(row, number)| row.push(Datum::Int(number)));
        }
        Ok(rows)
    }

    fn page(
        &self,
        input: &Plan,
        keys: &[SortKey],
        limit: Option<&Expr>,
        offset: Option<&Expr>,
    ) -> Result<Rows> {
        let count = |e: Option<&Expr>, state: SqlState, clause: &str| {
            let value =
                e.map(|e| self.scope.scalar(e, Row::None)).transpose()?.and_then(|value| value.expect_int());
            value
                .map(usize::try_from)
                .transpose()
                .map_err(|_| SqlError::new(state, format!("{clause} must not be negative")))
        };
        let limit = count(limit, SqlState::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT")?;
        let offset = count(offset, SqlState::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET")?;
        let mut rows = self.rows(input)?;
        rows.sort_by(|a, b| compare(keys, a, b));
        Ok(rows.into_iter().skip(offset.unwrap_or(0)).take(limit.unwrap_or(usize::MAX)).collect())
    }

    fn joined(&self, op: &Op) -> Result<Rows> {
        let both = |kind, left: &Plan, right: &Plan, matches: &dyn Fn(&[Datum], &[Datum]) -> Result<bool>| {
            join(
                kind,
                (&self.rows(left)?, &self.rows(right)?),
                [left.types.len(), right.types.len()],
                matches,
            )
        };
        match op {
            Op::NestedLoopJoin(j) => both(j.kind, &j.left, &j.right, &|l, r| self.holds(j.on.as_ref(), l, r)),
            Op::MergeJoin(j) => both(j.kind, &j.left, &j.right, &|l, r| {
                Ok(j.keys.iter().all(|(a, b)| !l[*a].is_null() && l[*a] == r[*b])
                    && self.holds(j.on.as_ref(), l, r)?)
            }),
            Op::HashJoin(j) => both(j.kind, &j.left, &j.right, &|l, r| {
                let mut keys = self.values(&j.left_keys, l)?.into_iter().zip(self.values(&j.right_keys, r)?);
                let null_matches = j.kind == JoinKind::NullAwareAnti;
                Ok(keys.all(|(a, b)| if a.is_null() || b.is_null() { null_matches } else { a == b })
                    && self.holds(j.on.as_ref(), l, r)?)
            }),
            Op::Apply(j) => {
                let (mut out, widths) = (Vec::new(), [j.left.types.len(), j.right.types.len()]);
                for row in self.rows(&j.left)? {
                    let outer = &self.values(&j.args, &row)?;
                    let right =
                        Computer { scope: Scope { outer, ..self.scope }, work: self.work }.rows(&j.right)?;
                    out.extend(join(j.kind, (&[row], &right), widths, &|l, r| {
                        self.holds(j.on.as_ref(), l, r)
                    })?);
                }
                Ok(out)
            }
            _ => Err(unsupported()),
        }
    }

    fn recursion(&self, union: &RecursiveUnion) -> Result<Rows> {
        let (mut out, mut seen, mut last) = (Vec::new(), BTreeSet::new(), self.rows(&union.base)?);
        loop {
            last.retain(|row| union.all || seen.insert(row.clone()));
            if last.is_empty() {
                return Ok(out);
            }
            let work = [self.work, &[(union.index, &last)]].concat();
            let next = Computer { scope: self.scope, work: &work }.rows(&union.step)?;
            out.extend(std::mem::replace(&mut last, next));
        }
    }

    /// Groups come in the order of their first rows, as they do from the operator.
    fn groups(&self, plan: &Aggregate) -> Result<Rows> {
        let (mut places, mut groups) = (BTreeMap::new(), Vec::<(Vec<Datum>, Rows)>::new());
        for row in self.rows(&plan.input)? {
            let place = places.entry(self.values(&plan.group_by, &row)?).or_insert_with_key(|key| {
                groups.push((key.clone(), Vec::new()));
                groups.len() - 1
            });
            groups[*place].1.push(row);
        }
        if groups.is_empty() && plan.group_by.is_empty() {
            groups.push(Default::default());
        }
        let finish = |(key, rows): (Vec<Datum>, Rows)| -> Result<Vec<Datum>> {
            key.into_iter()
                .map(Ok)
                .chain(plan.aggregates.iter().map(|call| self.aggregate(call, &rows)))
                .collect()
        };
        groups.into_iter().map(finish).collect()
    }

    fn aggregate(&self, call: &AggregateCall, rows: &[Vec<Datum>]) -> Result<Datum> {
        let Aggregation::BuiltIn(function) = &call.function else { return Err(unsupported()) };
        let (mut inputs, mut seen) = (Vec::new(), BTreeSet::new());
        for row in rows {
            if self.holds(call.filter.as_ref(), row, &[])? {
                let (keys, args) = (self.values(&call.order_args, row)?, self.values(&call.args, row)?);
                if !call.distinct || seen.insert(if keys.is_empty() { args.clone() } else { keys.clone() }) {
                    inputs.push((keys, args));
                }
            }
        }
        inputs.sort_by(|a, b| compare(&call.order_by, &a.0, &b.0));
        let mut state = function.init();
        for (_, args) in &inputs {
            // The inputs may share one allocation, which the state copies for each of them.
            reserve(16 + args.iter().map(Datum::heap_size).sum::<usize>());
            function.update(&mut state, args)?;
        }
        reserve(state.heap_size());
        function.finish(self.scope.eval, &state)
    }
}
