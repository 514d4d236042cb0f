//! Aggregates: gathered while the expressions of a query are bound, and checked against GROUP BY afterwards.

use std::sync::Arc;

use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, lookup_aggregate};

use super::builtin::drop_unused_arguments;
use super::expr::{Clause, Cx, negate, position};
use super::func::CallSyntax;
use super::json::makes_json;
use super::types::needs_equality;
use super::{At, Binder};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet};
use crate::physical::{AggregateCall, Aggregation, SortKey};
use crate::same::{same_expr, same_form, same_item, same_outcome};

/// The aggregates of a query level.
#[derive(Debug, Default)]
pub(crate) struct Aggregates {
    pub(crate) calls: Vec<(ColId, AggregateCall)>,
}

/// A query around the subquery that is being bound.
#[derive(Debug)]
pub(super) struct Enclosing {
    /// The columns of its FROM.
    pub(super) cols: ColSet,
    /// Where the subquery stands in it.
    pub(super) clause: Clause,
    pub(super) takes_aggregates: bool,
    /// Aggregates over its rows that the subquery mentions.
    pub(super) aggregates: Vec<(ColId, AggregateCall)>,
}

impl Binder<'_> {
    pub(super) fn aggregate(&mut self, call: &CallSyntax<'_>, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let at = call.position;
        let since = self.col_refs.len();
        let mut bound = self.aggregate_call(call, cx)?;
        let outcome = self.collate_aggregate(&mut bound).at(at)?;
        let ty = bound.function.result_type();
        if let Some(level) = self.level_of(&bound, since, cx).at(at)? {
            if self.nesting.in_aggregate {
                self.check_stored_syntax("an aggregate of an outer query within another aggregate")?;
            }
            let enclosing = &mut self.nesting.enclosing[level];
            if !enclosing.takes_aggregates {
                return Err(misplaced(enclosing.clause).at(at));
            }
            let id = self.draft.new_col();
            enclosing.aggregates.push((id, bound));
            return self.collated_outcome(Expr::column(id, ty), outcome);
        }
        let Some(aggregates) = cx.aggregates.as_mut() else { return Err(misplaced(cx.clause).at(at)) };
        let known = aggregates.calls.iter().find(|(_, c)| same_call(c, &bound)).map(|(id, _)| *id);
        let id = match known {
            Some(id) => id,
            None => {
                let id = self.draft.new_col();
                aggregates.calls.push((id, bound));
                id
            }
        };
        self.collated_outcome(Expr::column(id, ty), outcome)
    }

    /// The enclosing query whose rows an aggregate is over: the nearest one that its arguments name columns of. `None` is
    /// the query in which it stands. `since` is where the call's references begin in the record.
    fn level_of(&self, call: &AggregateCall, since: usize, cx: &Cx<'_, '_>) -> Result<Option<usize>> {
        let mut used = ColSet::new();
        call.args.iter().chain(&call.order_args).chain(&call.filter).for_each(|e| e.collect_cols(&mut used));
        // Folding and inlining may have removed a column that the arguments name.
        let own = cx.scope.from.cols();
        let is_of_level = |col: &ColId| {
            own.contains(*col) || self.nesting.enclosing.iter().any(|level| level.cols.contains(*col))
        };
        used.extend(self.col_refs.iter().skip(since).map(|reference| reference.col).filter(is_of_level));
        if used.is_empty() || used.intersects(&own) {
            return Ok(None);
        }
        match self.nesting.enclosing.iter().rposition(|level| used.intersects(&level.cols)) {
            Some(level)
                if self.nesting.enclosing[level].aggregates.iter().any(|(id, _)| used.contains(*id)) =>
            {
                Err(misplaced(Clause::AggregateArgument))
            }
            Some(level) => Ok(Some(level)),
            None if cx.scope.parent.is_some() => {
                let message = "aggregate functions are not allowed in FROM clause of their own query level";
                Err(SqlError::new(SqlState::GROUPING_ERROR, message))
            }
            None => Ok(None),
        }
    }

    /// Binds name, arguments, DISTINCT, ORDER BY and FILTER of an aggregate call.
    pub(super) fn aggregate_call(&mut self, call: &CallSyntax<'_>, cx: &Cx<'_, '_>) -> Result<AggregateCall> {
        // The arguments may hold an aggregate of an enclosing query, which is a constant here.
        let was_in_aggregate = std::mem::replace(&mut self.nesting.in_aggregate, true);
        let result = match call.within_group {
            [] => self.aggregate_parts(call, cx),
            _ => self.ordered_set(call, cx),
        };
        self.nesting.in_aggregate = was_in_aggregate;
        result
    }

    /// The aggregate that a call means, with the arguments as it takes them.
    pub(super) fn aggregation(
        &mut self,
        call: &CallSyntax<'_>,
        args: Vec<(Expr, u32)>,
    ) -> Result<(Aggregation, Vec<Expr>)> {
        if let Some((folding, args)) = self.folding(call, &args)? {
            return Ok((Aggregation::Defined(folding), args));
        }
        if let ("min" | "max", [(value, at)]) = (call.name.as_str(), args.as_slice()) {
            self.refuse_xmin(value, "ordering by", *at)?;
        }
        let types: Vec<DataType> = args.iter().map(|(a, _)| a.ty()).collect();
        self.check_newer_function(&call.name, &types).at(call.position)?;
        let name = match call.follows_jsonb && types.contains(&DataType::Jsonb) {
            true => call.name.replacen("json", "jsonb", 1),
            false => call.name.clone(),
        };
        let function = lookup_aggregate(&name, &types).at(call.position)?.in_version(self.postgres_version());
        if let ("sum" | "avg", [ty @ DataType::Time]) | ("min" | "max", [ty @ DataType::InternalChar]) =
            (name.as_str(), types.as_slice())
        {
            self.check_stored_call(&format!("function {name}({ty})"), call.position)?;
        }
        if name.contains("_object_agg") {
            self.check_json_key(&types[0]).at(call.position)?;
        }
        let mut cast = Vec::with_capacity(args.len());
        for ((a, p), t) in args.into_iter().zip(&function.arg_types) {
            cast.push(if makes_json(&call.name) {
                self.json_of(a, p)?
            } else if *t == DataType::Unknown {
                self.settle(a)?
            } else {
                self.coerce(a, t, CastContext::Implicit, p)?
            });
        }
        Ok((Aggregation::BuiltIn(Arc::new(function)), cast))
    }

    /// An argument that may be copied within its call without being evaluated again.
    pub(super) fn shared_in_call(&mut self, argument: Expr) -> Expr {
        if argument.may_copy() { argument } else { argument.shared_by_list(self.draft.new_col()) }
    }

    fn aggregate_parts(&mut self, call: &CallSyntax<'_>, cx: &Cx<'_, '_>) -> Result<AggregateCall> {
        let at = call.position;
        let mut inner = Cx::new(cx.scope, Clause::AggregateArgument);
        let mut args = Vec::with_capacity(call.args.len());
        for a in &call.args {
            args.push((self.expr(a, &mut inner)?, position(a)));
        }
        if call.args.is_empty() && !call.star {
            let message = format!("{}(*) must be used to call a parameterless aggregate function", call.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        if call.distinct {
            args.iter().try_for_each(|(a, p)| needs_equality(&a.ty(), *p))?;
        }
        // DISTINCT and ORDER BY compare copies of the arguments.
        let mut volatile = Vec::new();
        if call.distinct || !call.order_by.is_empty() {
            for (a, _) in args.iter_mut().filter(|(a, _)| !a.may_copy()) {
                let shared = self.shared_in_call(a.clone());
                volatile.push((std::mem::replace(a, shared.clone()), shared));
            }
        }
        // ORDER BY names arguments as they were written, before they got the aggregate's types.
        let written: Vec<Expr> = args.iter().filter(|_| call.distinct).map(|(a, _)| a.clone()).collect();
        let (function, cast) = self.aggregation(call, args)?;
        // JSON has no order and no equality, so the values are compared before they are converted.
        let compared: Vec<Expr> = if makes_json(&call.name) {
            written.iter().map(|a| self.settle(a.clone())).collect::<Result<_>>()?
        } else {
            cast.iter().filter(|_| call.distinct).cloned().collect()
        };
        let mut order_args: Vec<Expr> = Vec::new();
        let mut order_by = Vec::new();
        for key in call.order_by {
            let e = self.typed_expr(&key.expr, &mut inner)?;
            let argument = volatile.iter().find(|(a, _)| same_form(a, &e));
            let e = argument.map_or(e, |(_, shared)| shared.clone());
            self.check_sort_key(key, &e)?;
            let e = self.sorted_by(key, e)?;
            let (descending, nulls_first) = super::order::direction(&key.options);
            let column = order_args.len();
            let argument = written.iter().position(|a| same_form(a, &e)).and_then(|at| compared.get(at));
            if argument.is_some() {
                self.check_repeated_key(&e, at)?;
            }
            order_args.push(argument.cloned().unwrap_or(e));
            order_by.push(SortKey { column, descending, nulls_first });
        }
        if call.distinct && !order_args.iter().all(|o| compared.iter().any(|a| same_form(a, o))) {
            let message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(at));
        }
        if heeds_order(&call.name) || matches!(function, Aggregation::Defined(_)) || !order_args.is_empty() {
            // PostgreSQL finds duplicates by sorting, and applications count on the order.
            for a in &compared {
                if !order_args.iter().any(|o| same_expr(a, o)) {
                    let column = order_args.len();
                    order_args.push(a.clone());
                    order_by.push(SortKey { column, descending: false, nulls_first: false });
                }
            }
        }
        let filter = match call.filter {
            Some(f) => Some(self.condition(f, &mut Cx::new(cx.scope, Clause::Filter))?),
            None => None,
        };
        Ok(AggregateCall {
            function,
            name: call.name.as_str().into(),
            args: cast,
            distinct: call.distinct,
            filter,
            order_by,
            order_args,
        })
    }

    /// Replaces group expressions in `e` by their columns, and refuses ungrouped columns of this level.
    /// `own` are the columns of the level's FROM, `since` is where its references begin in the record.
    pub(super) fn grouped(
        &self,
        mut e: Expr,
        keys: &[(ColId, Expr)],
        allowed: &ColSet,
        own: &ColSet,
        since: usize,
    ) -> Result<Expr> {
        for (_, key) in keys {
            if !key.may_copy() && e.any(&mut |part| same_item(key, part)) {
                self.check_repeated_key(key, 0)?;
            }
        }
        replace_keys(&mut e, keys);
        let is_ungrouped = |col: ColId| own.contains(col) && !allowed.contains(col);
        if e.cols().iter().any(is_ungrouped) {
            // `pg_typeof` needs no value of an ungrouped column, and stored views have such calls.
            drop_unused_arguments(&mut e, &|argument| argument.cols().iter().any(is_ungrouped));
        }
        if !e.cols().iter().any(is_ungrouped) {
            return Ok(e);
        }
        replace_negated_keys(&mut e, keys, &is_ungrouped);
        let needs_merged = e.cols().iter().any(is_ungrouped);
        replace_merged_keys(&mut e, keys, &is_ungrouped);
        let used = e.cols();
        if let Some(col) = used.iter().find(|col| is_ungrouped(*col)) {
            return Err(self.ungrouped(col, since));
        }
        if needs_merged {
            self.check_stored_call("a grouped condition within AND or OR", 0)?;
        }
        self.check_stored_syntax("the negation of a grouped condition")?;
        Ok(e)
    }

    fn ungrouped(&self, col: ColId, since: usize) -> SqlError {
        let reference =
            self.col_refs[since.min(self.col_refs.len())..].iter().find(|r| r.col == col && !r.in_aggregate);
        let Some(r) = reference else {
            return SqlError::new(SqlState::GROUPING_ERROR, "a column must appear in the GROUP BY clause");
        };
        let name = if r.table.is_empty() { r.name.to_string() } else { format!("{}.{}", r.table, r.name) };
        let message = format!(
            "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
        );
        SqlError::new(SqlState::GROUPING_ERROR, message).at(r.position)
    }
}

/// Whether an aggregate's value depends on the order of its rows.
fn heeds_order(name: &str) -> bool {
    name.contains("_agg")
}

/// Replaces the outermost parts of an expression that equal a group key.
fn replace_keys(e: &mut Expr, keys: &[(ColId, Expr)]) {
    // A key is NULL in the grouping sets that leave it out. A constant that merely has its value is not.
    if matches!(e, Expr::Const(..)) {
        return;
    }
    if let Some((id, key)) = keys.iter().find(|(_, k)| same_item(k, e)) {
        *e = Expr::column(*id, key.ty());
        return;
    }
    if let Expr::Unplanned(u) = e {
        // Inside a subquery only plain columns can be keys, and those keep their identity.
        super::group::replace_markers(&mut u.rel, keys);
        u.left.iter_mut().for_each(|l| replace_keys(l, keys));
        return;
    }
    e.for_each_child_mut(&mut |c| replace_keys(c, keys));
}

/// Replaces the tests of ungrouped columns that negate a group key. The binder has merged their NOT into them.
fn replace_negated_keys(e: &mut Expr, keys: &[(ColId, Expr)], is_ungrouped: &dyn Fn(ColId) -> bool) {
    let is_test =
        matches!(e, Expr::IsNull { .. } | Expr::IsBool { .. } | Expr::IsDistinct { .. } | Expr::InSet { .. });
    if is_test && e.cols().iter().any(is_ungrouped) {
        let opposite = negate(e.clone());
        if let Some((id, _)) = keys.iter().find(|(_, key)| same_item(key, &opposite)) {
            *e = negate(Expr::column(*id, DataType::Bool));
            return;
        }
    }
    e.for_each_child_mut(&mut |child| replace_negated_keys(child, keys, is_ungrouped));
}

/// Replaces the operands of an AND or an OR that make up a group key, such as a BETWEEN. The binder has merged the two
/// lists into one.
fn replace_merged_keys(e: &mut Expr, keys: &[(ColId, Expr)], is_ungrouped: &dyn Fn(ColId) -> bool) {
    for (id, key) in keys {
        let (parts, own) = match (&mut *e, key) {
            (Expr::And(parts), Expr::And(own)) | (Expr::Or(parts), Expr::Or(own)) if own.len() > 1 => {
                (parts, own)
            }
            _ => continue,
        };
        let is_key = |run: &[Expr]| {
            own.iter().zip(run).all(|(a, b)| same_item(a, b))
                && run.iter().any(|part| part.cols().iter().any(is_ungrouped))
        };
        while let Some(at) = parts.windows(own.len()).position(is_key) {
            parts.drain(at + 1..at + own.len());
            parts[at] = Expr::column(*id, DataType::Bool);
        }
    }
    e.for_each_child_mut(&mut |child| replace_merged_keys(child, keys, is_ungrouped));
}

fn same_call(a: &AggregateCall, b: &AggregateCall) -> bool {
    let same_list =
        |x: &[Expr], y: &[Expr]| x.len() == y.len() && x.iter().zip(y).all(|(p, q)| same_outcome(p, q));
    let same_filter = match (&a.filter, &b.filter) {
        (None, None) => true,
        (Some(x), Some(y)) => same_outcome(x, y),
        _ => false,
    };
    let same_function = match (&a.function, &b.function) {
        // A hypothetical rank has the directions of WITHIN GROUP in its function, and not in `order_by`.
        (Aggregation::BuiltIn(f), Aggregation::BuiltIn(g)) => {
            f.name == g.name && (f.direct_arguments() == 0 || !a.order_by.is_empty())
        }
        (Aggregation::Defined(f), Aggregation::Defined(g)) => {
            (f.aggregate, f.collation) == (g.aggregate, g.collation)
        }
        _ => false,
    };
    same_function
        && a.distinct == b.distinct
        && same_filter
        && a.order_by == b.order_by
        && same_list(&a.args, &b.args)
        && same_list(&a.order_args, &b.order_args)
}

/// The error of an aggregate in a clause that has none.
fn misplaced(clause: Clause) -> SqlError {
    if matches!(clause, Clause::AggregateArgument | Clause::Filter) {
        return SqlError::new(SqlState::GROUPING_ERROR, "aggregate function calls cannot be nested");
    }
    let message = format!("aggregate functions are not allowed in {}", clause.name());
    SqlError::new(SqlState::GROUPING_ERROR, message)
}
