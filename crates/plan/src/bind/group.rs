//! GROUP BY: its keys and grouping sets, and what a query level refers to above its groups.

use std::collections::BTreeSet;

use meridian_catalog::TableRef;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, lookup_aggregate, lookup_operator};
use sqlparser::ast::{self, GroupByExpr};

use super::expr::{Clause, Cx, position, strip_nested};
use super::from::conjuncts;
use super::func::CallSyntax;
use super::order::ordinal;
use super::scope::Scope;
use super::select::{Item, OutputKey, Parts, SortItem};
use super::types::needs_equality;
use super::{At, Binder, name_of, pos};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, LogicalAggregate, Rel};
use crate::physical::{AggregateCall, Aggregation};
use crate::same::same_item;

/// PostgreSQL's limit.
const GROUPING_SETS_MAX: usize = 4_096;

/// True of every value, and grouped by beside the value: NULL where a grouping set leaves that out. No written
/// expression equals it, because none leaves an OR with one operand.
fn marker(e: &Expr) -> Expr {
    Expr::Or(vec![Expr::IsDistinct { left: Box::new(e.clone()), right: Box::new(e.clone()), negated: true }])
}

/// `true` for a literal or a name, with or without casts.
pub(super) fn is_plain(e: &ast::Expr) -> bool {
    use ast::Expr as A;
    match e {
        A::Nested(inner) | A::Cast { expr: inner, .. } => is_plain(inner),
        _ => matches!(
            e,
            A::Value(_) | A::TypedString(_) | A::Interval(_) | A::Identifier(_) | A::CompoundIdentifier(_)
        ),
    }
}

/// `true` if GROUP BY has grouping sets.
pub(crate) fn has_sets(g: &GroupByExpr) -> bool {
    let GroupByExpr::Expressions(exprs, _) = g else { return false };
    crate::parse::markers::grouping_keys(exprs).1.iter().any(|e| match e {
        // `GROUP BY ()` makes one group of all rows, also of none.
        ast::Expr::Tuple(list) => list.is_empty(),
        _ => matches!(e, ast::Expr::GroupingSets(_) | ast::Expr::Rollup(_) | ast::Expr::Cube(_)),
    })
}

/// Makes the `GROUPING` calls of a subquery read the markers of the enclosing query, which has these keys.
pub(super) fn replace_markers(rel: &mut Rel, keys: &[(ColId, Expr)]) {
    fn replace(e: &mut Expr, keys: &[(ColId, Expr)]) {
        // `GROUPING` tests a marker for NULL, which has no other use: the comparison is never NULL by itself.
        if let Expr::IsNull { input, .. } = e
            && matches!(&**input, Expr::Or(parts) if matches!(parts[..], [Expr::IsDistinct { .. }]))
            && let Some((col, _)) = keys.iter().find(|(_, key)| same_item(key, input))
        {
            **input = Expr::column(*col, DataType::Bool);
            return;
        }
        if let Expr::Unplanned(u) = e {
            replace_markers(&mut u.rel, keys);
        }
        e.for_each_child_mut(&mut |child| replace(child, keys));
    }
    rel.for_each_expr_mut(&mut |e| replace(e, keys));
}

fn check_count(sets: usize) -> Result<()> {
    if sets <= GROUPING_SETS_MAX {
        return Ok(());
    }
    let message = format!("too many grouping sets present (maximum {GROUPING_SETS_MAX})");
    Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, message))
}

/// The grouping sets that an element of GROUP BY stands for. `bind` gives the numbers of keys.
fn sets_of(
    e: &ast::Expr,
    bind: &mut impl FnMut(&[ast::Expr]) -> Result<Vec<usize>>,
) -> Result<Vec<Vec<usize>>> {
    Ok(match e {
        ast::Expr::GroupingSets(sets) => {
            let mut all = Vec::new();
            for set in sets {
                match set.as_slice() {
                    [one] => all.extend(sets_of(one, bind)?),
                    keys => all.push(bind(keys)?),
                }
                check_count(all.len())?;
            }
            all
        }
        ast::Expr::Rollup(parts) => {
            check_count(parts.len())?;
            let parts = parts.iter().map(|part| bind(part)).collect::<Result<Vec<_>>>()?;
            (0..=parts.len()).rev().map(|n| parts[..n].concat()).collect()
        }
        ast::Expr::Cube(parts) if parts.len() > 12 => {
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, "CUBE is limited to 12 elements"));
        }
        ast::Expr::Cube(parts) => {
            let parts = parts.iter().map(|part| bind(part)).collect::<Result<Vec<_>>>()?;
            let subset = |bits: usize| {
                let chosen = (0..parts.len()).filter(|i| bits >> (parts.len() - 1 - i) & 1 == 1);
                chosen.flat_map(|i| parts[i].clone()).collect()
            };
            (0..1usize << parts.len()).rev().map(subset).collect()
        }
        other => vec![bind(std::slice::from_ref(other))?],
    })
}

impl Binder<'_> {
    /// `GROUPING(a, b)`: a bit for each argument that the row's grouping set leaves out.
    pub(super) fn grouping(&mut self, call: &CallSyntax<'_>, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        const ARGUMENTS_MAX: usize = 31;
        if call.args.is_empty() || call.args.len() > ARGUMENTS_MAX {
            let message = "GROUPING must have fewer than 32 arguments";
            return Err(SqlError::new(SqlState::TOO_MANY_ARGUMENTS, message).at(call.position));
        }
        self.calls_grouping = true;
        let int = |n: i64| Expr::Const(Datum::Int(n), DataType::Int4);
        let mut bits = int(0);
        for (place, arg) in call.args.iter().rev().enumerate() {
            let e = self.typed_expr(arg, cx)?;
            // A subquery may ask about the groups of an enclosing query in any clause.
            let mut own = cx.scope.from.tables.iter().flat_map(|table| &table.columns);
            if matches!(cx.clause, Clause::Where | Clause::JoinOn | Clause::GroupBy)
                && own.any(|column| column.expr.cols().intersects(&e.cols()))
            {
                let message = format!("grouping operations are not allowed in {}", cx.clause.name());
                return Err(SqlError::new(SqlState::GROUPING_ERROR, message).at(call.position));
            }
            let is_left_out = Expr::IsNull { input: Box::new(marker(&e)), negated: false };
            let otherwise = Box::new(int(0));
            let bit =
                Expr::Case { branches: vec![(is_left_out, int(1 << place))], otherwise, ty: DataType::Int4 };
            let plus = lookup_operator("+", Some(&DataType::Int4), &DataType::Int4)?;
            bits = Expr::Call { function: plus.into(), args: vec![bits, bit] };
        }
        Ok(bits)
    }

    /// The keys of GROUP BY, and the grouping sets over them.
    pub(super) fn group_by(
        &mut self,
        g: &GroupByExpr,
        items: &[Item],
        scope: &Scope<'_>,
        own: &ColSet,
    ) -> Result<(Vec<Key>, Option<Vec<Vec<usize>>>)> {
        let GroupByExpr::Expressions(exprs, modifiers) = g else {
            return Err(SqlError::unsupported("GROUP BY ALL"));
        };
        if !modifiers.is_empty() {
            return Err(SqlError::unsupported("a GROUP BY modifier"));
        }
        let mut keys: Vec<Key> = Vec::new();
        // Every element of GROUP BY is a list of sets; the clause is their product.
        let mut product: Vec<Vec<usize>> = vec![Vec::new()];
        let (is_distinct, exprs) = crate::parse::markers::grouping_keys(exprs);
        let has_sets = has_sets(g);
        for e in exprs {
            let sets = sets_of(e, &mut |set| self.group_set(set, items, own, &mut keys, scope))?;
            check_count(product.len() * sets.len())?;
            product = product
                .iter()
                .flat_map(|p| sets.iter().map(move |s| p.iter().chain(s).copied().collect::<Vec<_>>()))
                .collect();
        }
        if is_distinct {
            let mut seen = BTreeSet::new();
            product.retain(|set| seen.insert(set.iter().copied().collect::<BTreeSet<_>>()));
        }
        if has_sets && self.calls_grouping {
            for key in 0..keys.len() {
                let marker = Key { col: self.draft.new_col(), expr: marker(&keys[key].expr), item: None };
                keys.push(marker);
                let number = keys.len() - 1;
                product.iter_mut().filter(|set| set.contains(&key)).for_each(|set| set.push(number));
            }
        }
        Ok((keys, has_sets.then_some(product)))
    }

    fn group_set(
        &mut self,
        exprs: &[ast::Expr],
        items: &[Item],
        own: &ColSet,
        keys: &mut Vec<Key>,
        scope: &Scope<'_>,
    ) -> Result<Vec<usize>> {
        let mut set = Vec::with_capacity(exprs.len());
        for e in exprs {
            if let ast::Expr::Tuple(inner) = strip_nested(e) {
                set.extend(self.group_set(inner, items, own, keys, scope)?);
                continue;
            }
            let (expr, item) = self.group_key(e, items, scope)?;
            needs_equality(&expr.ty(), position(e))?;
            // A key is the first item of the select list that equals it, so that two items are two keys.
            // Different expressions may be folded to one constant. Such an item has been found by its syntax.
            let is_computed = expr.as_const().is_some() && !is_plain(e);
            let is_it = |i: &Item| !is_computed && !i.is_folded() && same_item(&i.named.expr, &expr);
            let is_named = item.is_some();
            let item = item.or_else(|| items.iter().position(is_it));
            if item.is_some() && !is_named {
                self.check_repeated_key(&expr, position(e))?;
            }
            let known = keys.iter().position(|k| match item {
                Some(_) => k.item == item,
                None => k.item.is_none() && same_item(&k.expr, &expr),
            });
            set.push(match known {
                Some(i) => i,
                None => {
                    let id = match &expr {
                        Expr::Column { index, .. }
                            if own.contains(*index) && !keys.iter().any(|k| k.col == *index) =>
                        {
                            *index
                        }
                        _ => self.draft.new_col(),
                    };
                    keys.push(Key { col: id, expr, item });
                    keys.len() - 1
                }
            });
        }
        Ok(set)
    }

    /// A column of the input comes before an output column's name here, unlike in ORDER BY. With the item that is named.
    fn group_key(
        &mut self,
        e: &ast::Expr,
        items: &[Item],
        scope: &Scope<'_>,
    ) -> Result<(Expr, Option<usize>)> {
        if let Some(i) = ordinal(e, "GROUP BY", items.len())? {
            return Ok((self.output(e, items, i), Some(i)));
        }
        if let ast::Expr::Identifier(i) = strip_nested(e) {
            let name = name_of(i);
            let since = self.findings.as_ref().map_or(0, |findings| findings.begin());
            let mut here = Scope { parent: None, from: scope.from.clone(), ..Scope::default() };
            // The name of a table comes behind those of the output columns.
            here.from.columns.retain(|entry| !scope.from.is_table_name(entry));
            if let Some(found) = self.find_column(&here, &name, pos(i.span))? {
                if let Some(findings) = &mut self.findings {
                    let choices = findings.end(since);
                    findings.note_expr(strip_nested(e), &found, choices);
                }
                return Ok((found, None));
            }
            let mut matches = items.iter().enumerate().filter(|(_, item)| item.named.name == name);
            if let Some((at, first)) = matches.next() {
                if matches.any(|(_, m)| !same_item(&m.named.expr, &first.named.expr)) {
                    let message = format!("GROUP BY \"{name}\" is ambiguous");
                    return Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message).at(pos(i.span)));
                }
                return Ok((self.output(e, items, at), Some(at)));
            }
        }
        if let Some(at) = self.repeated_item(e, items) {
            return Ok((self.output(e, items, at), Some(at)));
        }
        Ok((self.typed_expr(e, &mut Cx::new(scope, Clause::GroupBy))?, None))
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "all that a query level refers to is rewritten over its groups"
    )]
    pub(super) fn aggregate_rel(
        &mut self,
        rel: Rel,
        g: Grouping,
        having: Option<Expr>,
        items: &mut [Item],
        sort: &mut [SortItem],
        distinct_on: &mut Option<Vec<OutputKey>>,
        parts: &mut Parts,
    ) -> Result<Rel> {
        let mut aggs = std::mem::take(&mut parts.aggregates.calls);
        for k in &g.keys {
            let used = k.expr.cols();
            if aggs.iter().any(|(c, _)| used.contains(*c)) {
                let message = "aggregate functions are not allowed in GROUP BY";
                return Err(SqlError::new(SqlState::GROUPING_ERROR, message));
            }
            if parts.windows.gives_any(&used) {
                let message = "window functions are not allowed in GROUP BY";
                return Err(SqlError::new(SqlState::WINDOWING_ERROR, message));
            }
        }
        // Functions that are grouped by yield their rows before.
        let grouped_by =
            ColSet::from_cols(g.keys.iter().flat_map(|k| k.expr.cols().iter().collect::<Vec<_>>()));
        let rel = parts.functions.join_before(rel, &grouped_by);
        let of_items: Vec<(usize, ColId)> = g.keys.iter().filter_map(|k| Some((k.item?, k.col))).collect();
        let mut keys: Vec<(ColId, Expr)> = g.keys.into_iter().map(|k| (k.col, k.expr)).collect();
        self.note_projection(&mut keys)?;
        let mut used = ColSet::new();
        items.iter().for_each(|i| i.named.expr.collect_cols(&mut used));
        sort.iter().for_each(|s| s.key.expr().collect_cols(&mut used));
        having.iter().for_each(|h| h.collect_cols(&mut used));
        // What stands before WITHIN GROUP has one value for a group.
        let direct = || aggs.iter().flat_map(|(_, call)| call.direct_arguments());
        direct().for_each(|e| e.collect_cols(&mut used));
        let mut later: Vec<Expr> = distinct_on.iter().flatten().map(|key| key.expr().clone()).collect();
        later.extend(parts.functions.args_mut().map(|a| a.clone()));
        parts.windows.rewrite(&mut |e| {
            later.push(e.clone());
            Ok(e)
        })?;
        let mut only_later = ColSet::new();
        for e in &later {
            only_later
                .extend(e.cols().iter().filter(|col| !used.contains(*col) && is_ungrouped(*col, e, &keys)));
        }
        used.union(&only_later);
        let mut sets = g.sets;
        let mut tables = self.partitioned.clone();
        tables.retain(|(_, cols)| cols.iter().any(|col| g.own.contains(*col)));
        joined_tables(&rel, &mut tables);
        let mut picked: Vec<(ColId, Expr)> = Vec::new();
        for (table, cols) in tables {
            let mut more =
                dependent_keys(&table, &cols, (&keys[..], sets.as_deref().unwrap_or_default()), &used);
            let above = items.iter().map(|i| &i.named.expr).chain(sort.iter().map(|s| s.key.expr()));
            let above = above.chain(&having).chain(&later);
            if above.clone().any(|e| more.iter().any(|(col, _)| is_ungrouped(*col, e, &keys))) {
                self.effects.grouping_keys.push(table.id);
                if let Some(findings) = &mut self.findings {
                    findings.keys.insert(table.id);
                }
            }
            if more.iter().any(|(col, _)| only_later.contains(*col)) {
                self.check_stored_syntax(
                    "an ungrouped column in a window, DISTINCT ON or a set-returning call",
                )?;
            }
            if sets.is_some() && !more.is_empty() {
                self.check_stored_syntax("a column that depends on a key of all grouping sets")?;
            }
            // Descendants may repeat the primary key with other values, which must not split a group.
            if self.ctx.snapshot.has_heirs(table.id) && !self.resolver.has_older_nodes() {
                // Subqueries and direct arguments read a column under its own id, which only a key keeps.
                let mut kept = ColSet::new();
                above.filter(|e| e.has_subquery()).for_each(|e| e.collect_cols(&mut kept));
                direct().for_each(|e| e.collect_cols(&mut kept));
                for (col, value) in more.iter().filter(|(col, _)| !kept.contains(*col)) {
                    let id = self.draft.new_col();
                    self.copy_collations(&[*col], &[id]);
                    picked.push((id, value.clone()));
                }
                more.retain(|(col, _)| kept.contains(*col));
            }
            sets.iter_mut().flatten().for_each(|set| set.extend(keys.len()..keys.len() + more.len()));
            keys.extend(more);
        }
        let key_count = keys.len();
        keys.extend(picked);
        let mut allowed = ColSet::from_cols(keys.iter().map(|(c, _)| *c));
        allowed.extend(aggs.iter().map(|(c, _)| *c));
        let take = |e: &mut Expr| std::mem::replace(e, Expr::null(DataType::Unknown));
        for (at, i) in items.iter_mut().enumerate() {
            if let Some((_, key)) = of_items.iter().find(|(item, _)| *item == at) {
                i.named.expr = Expr::column(*key, i.named.expr.ty());
                continue;
            }
            i.named.expr = self.grouped(take(&mut i.named.expr), &keys, &allowed, &g.own, g.since)?;
        }
        let own_keys = sort.iter_mut().map(|s| &mut s.key).chain(distinct_on.iter_mut().flatten());
        for e in own_keys.filter_map(OutputKey::own_mut) {
            *e = self.grouped(take(e), &keys, &allowed, &g.own, g.since)?;
        }
        for a in parts.functions.args_mut() {
            *a = self.grouped(take(a), &keys, &allowed, &g.own, g.since)?;
        }
        parts.windows.rewrite(&mut |e| self.grouped(e, &keys, &allowed, &g.own, g.since))?;
        let having = match having {
            Some(h) => Some(self.grouped(h, &keys, &allowed, &g.own, g.since)?),
            None => None,
        };
        for e in direct() {
            self.grouped(e.clone(), &keys, &allowed, &g.own, g.since)?;
        }
        for (id, value) in keys.split_off(key_count) {
            aggs.push((id, any_value(value)?));
        }
        let rel = self.collated_groups(LogicalAggregate { input: rel, keys, sets, aggs })?;
        Ok(match having {
            Some(h) => rel.filter(conjuncts(h)),
            None => rel,
        })
    }
}

/// What a query level is grouped by.
pub(super) struct Grouping {
    pub(super) keys: Vec<Key>,
    pub(super) sets: Option<Vec<Vec<usize>>>,
    /// The columns of the level's FROM.
    pub(super) own: ColSet,
    /// Where the level's references to columns begin in the record.
    pub(super) since: usize,
}

/// An expression that is grouped by.
pub(super) struct Key {
    pub(super) col: ColId,
    pub(super) expr: Expr,
    /// The item of the select list that it is.
    item: Option<usize>,
}

/// Whether an expression reads a column outside of the expressions that are grouped by.
fn is_ungrouped(col: ColId, e: &Expr, keys: &[(ColId, Expr)]) -> bool {
    if !e.cols().contains(col) || keys.iter().any(|(_, key)| same_item(key, e)) {
        return false;
    }
    let mut is_found = matches!(e, Expr::Column { .. }) || e.has_subquery();
    e.for_each_child(&mut |child| is_found |= is_ungrouped(col, child, keys));
    is_found
}

fn any_value(value: Expr) -> Result<AggregateCall> {
    Ok(AggregateCall {
        function: Aggregation::BuiltIn(lookup_aggregate("any_value", &[value.ty()])?.into()),
        name: "any_value".into(),
        args: vec![value],
        distinct: false,
        filter: None,
        order_by: Vec::new(),
        order_args: Vec::new(),
    })
}

/// The stored tables of a FROM clause, with their columns.
fn joined_tables(rel: &Rel, out: &mut Vec<(TableRef, Vec<ColId>)>) {
    match rel {
        Rel::Get(g) => out.push((g.table.clone(), g.cols.clone())),
        Rel::Filter { .. } | Rel::Join { .. } | Rel::Guard { .. } => {
            rel.for_each_input(&mut |r| joined_tables(r, out))
        }
        _ => {}
    }
}

/// A table whose whole primary key is in every grouping set determines its other columns. Those that are used become
/// keys too.
fn dependent_keys(
    table: &TableRef,
    cols: &[ColId],
    (keys, sets): (&[(ColId, Expr)], &[Vec<usize>]),
    used: &ColSet,
) -> Vec<(ColId, Expr)> {
    let is_grouped = |col: ColId| keys.iter().any(|(key, _)| *key == col);
    let is_in_all_sets = |col: ColId| {
        keys.iter()
            .position(|(key, _)| *key == col)
            .is_some_and(|at| sets.iter().all(|set| set.contains(&at)))
    };
    let key = table.key_index().map(|key| table.index_ordinals(key));
    if !key.is_some_and(|key| key.iter().all(|ordinal| is_in_all_sets(cols[*ordinal]))) {
        return Vec::new();
    }
    let others =
        cols.iter().zip(&table.columns).filter(|(col, _)| used.contains(**col) && !is_grouped(**col));
    others.map(|(col, column)| (*col, Expr::column(*col, column.ty.of_values()))).collect()
}
