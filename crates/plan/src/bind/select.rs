//! SELECT: its list, WHERE, GROUP BY, HAVING, DISTINCT and ORDER BY.
//!
//! ```text
//!   FROM -> WHERE -> Aggregate -> HAVING -> Window -> set-returning functions -> Project -> DISTINCT -> Sort
//! ```

use std::collections::HashSet;

use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast::{self, Distinct, GroupByExpr, SelectItem, SelectItemQualifiedWildcardKind};

use super::agg::Aggregates;
use super::column_name::column_name;
use super::expr::{Clause, Cx, position, strip_nested};
use super::from::{FromItem, conjuncts};
use super::group::Grouping;
use super::load::SetKeys;
use super::order::{direction, ordinal};
use super::query::{Consumer, OutCol, has_distinct};
use super::scope::{Scope, find_table, missing_table};
use super::set_functions::SetFunctions;
use super::types::needs_equality;
use super::window::Windows;
use super::{At, Binder, BoundQuery, NamedExpr, name_of, names_of, pos, position_of};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Order, Rel};
use crate::parse::markers::is_empty_list;
use crate::same::{same_expr, same_item, same_outcome};

/// An entry of the select list.
pub(super) struct Item {
    pub(super) named: NamedExpr,
    origin: (u32, i16),
    /// See [`OutCol::untyped`].
    untyped: Option<(Expr, u32)>,
    /// The type as it is declared, where a column with the same value may have another domain.
    declared: Option<DataType>,
    /// Its syntax, if a second copy would bind to another expression: it calls a set-returning function or a window
    /// function, or has an aggregate with a subquery or a volatile argument. Beside grouping sets, a folded constant has
    /// it too.
    syntax: Option<ast::Expr>,
}

impl Item {
    pub(super) fn new(expr: Expr, name: String, origin: (u32, i16)) -> Self {
        Item { named: NamedExpr { expr, name }, origin, untyped: None, declared: None, syntax: None }
    }

    /// `true` for a computed constant, which is a key of grouping sets only if one repeats its syntax.
    pub(super) fn is_folded(&self) -> bool {
        self.syntax.is_some() && self.named.expr.as_const().is_some()
    }
}

/// A key of ORDER BY or DISTINCT ON.
pub(super) enum OutputKey {
    /// An item of the select list, with its expression over the input.
    Item(usize, Expr),
    /// An expression that is not a reference to the select list.
    Own(Expr),
}

impl OutputKey {
    pub(super) fn expr(&self) -> &Expr {
        let (OutputKey::Item(_, expr) | OutputKey::Own(expr)) = self;
        expr
    }

    pub(super) fn own_mut(&mut self) -> Option<&mut Expr> {
        if let OutputKey::Own(expr) = self { Some(expr) } else { None }
    }
}

/// A key of ORDER BY.
pub(super) struct SortItem {
    pub(super) key: OutputKey,
    descending: bool,
    nulls_first: bool,
    position: u32,
}

impl SortItem {
    /// PostgreSQL scans a range of `ctid`s in their order. A copy that selects them resumes after the last one.
    fn of_range(ranged: Vec<Expr>, items: &[Item]) -> Option<SortItem> {
        let is_selected =
            |ctid: &Expr| items.iter().any(|item| item.named.expr.any(&mut |e| same_expr(e, ctid)));
        let key = OutputKey::Own(ranged.into_iter().find(is_selected)?);
        Some(SortItem { key, descending: false, nulls_first: false, position: 0 })
    }
}

/// The aggregates, window functions and set-returning functions collected while binding a SELECT.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) aggregates: Aggregates,
    pub(super) windows: Windows,
    pub(super) functions: SetFunctions,
    /// Untyped items stay untyped, for the enclosing set operation to resolve.
    keeps_untyped: bool,
    /// GROUP BY has grouping sets, so that an item which is a key may become NULL.
    has_sets: bool,
}

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        s: &ast::Select,
        order_by: &[ast::OrderByExpr],
        locks: &[ast::LockClause],
        parent: &Scope<'_>,
        consumer: Consumer<'_>,
    ) -> Result<BoundQuery> {
        unsupported_clauses(s)?;
        let postponed = self.draft.postponed.begin(if s.selection.is_some() { &s.from[..] } else { &[] });
        let bound = self.select_clauses((s, postponed), order_by, locks, parent, consumer);
        self.draft.postponed.end(postponed);
        bound
    }

    fn select_clauses(
        &mut self,
        (s, postponed): (&ast::Select, super::pruning::Since),
        order_by: &[ast::OrderByExpr],
        locks: &[ast::LockClause],
        parent: &Scope<'_>,
        consumer: Consumer<'_>,
    ) -> Result<BoundQuery> {
        let FromItem { mut rel, scope: from } = self.bind_from_clause(&s.from, parent)?;
        if let Some(findings) = &mut self.findings {
            findings.note_from(s, &from);
        }
        let mut scope = Scope::child(parent);
        scope.from = from;
        for w in &s.named_window {
            let ast::NamedWindowExpr::WindowSpec(spec) = &w.1 else {
                return Err(SqlError::unsupported("a window defined as another one"));
            };
            let name = name_of(&w.0);
            if scope.windows.contains_key(&name) {
                let message = format!("window \"{name}\" is already defined");
                return Err(SqlError::new(SqlState::WINDOWING_ERROR, message).at(pos(w.0.span)));
            }
            let spec = super::window::complete(spec, &scope.windows, false)?;
            scope.windows.insert(name, spec);
        }
        self.note_windows(s, &scope)?;
        let own = rel.all_cols();
        let since = self.col_refs.len();
        let targets = if let Consumer::Insert(types) = consumer { types } else { &[] };
        let keeps_untyped = matches!(consumer, Consumer::SetOperation);
        let has_sets = super::group::has_sets(&s.group_by);
        let mut parts = Parts { keeps_untyped, has_sets, ..Parts::default() };
        // An inlined call could equal a key of grouping sets that it is not. WHERE is not matched with keys.
        let keeps_calls = self.keeps_calls;
        let keeps_keys = has_sets && self.set_keys != SetKeys::Simplified;
        self.keeps_calls |= keeps_keys;
        let mut items = self.select_list(&s.projection, targets, &scope, &mut parts)?;
        self.keeps_calls = keeps_calls;
        let outer_ranges = self.draft.ranged_ctids.len();
        if let Some(w) = &s.selection {
            let condition = self.condition(w, &mut Cx::new(&scope, Clause::Where))?;
            self.bind_postponed(&mut rel, postponed, condition.conjuncts())?;
            rel = rel.filter(conjuncts(condition));
        }
        let ranged = self.draft.ranged_ctids.split_off(outer_ranges);
        self.keeps_calls |= keeps_keys;
        let having = match &s.having {
            Some(h) => {
                let mut cx = Cx::new(&scope, Clause::Having);
                cx.aggregates = Some(&mut parts.aggregates);
                Some(self.condition(h, &mut cx)?)
            }
            None => None,
        };
        let mut sort = self.sort_items(order_by, &items, &scope, &mut parts)?;
        let distinct_on = match &s.distinct {
            Some(Distinct::On(exprs)) => Some(self.distinct_on(exprs, &items, &scope, &mut parts)?),
            _ => None,
        };
        let (keys, sets) = self.group_by(&s.group_by, &items, &scope, &own)?;
        self.keeps_calls = keeps_calls;
        let grouped =
            !keys.is_empty() || sets.is_some() || having.is_some() || !parts.aggregates.calls.is_empty();
        if !locks.is_empty() {
            refuse_locks(s, grouped, &parts)?;
            self.lock_rows(&mut rel, locks, &scope)?;
        }
        if sort.is_empty() && !grouped && !has_distinct(s) {
            sort.extend(SortItem::of_range(ranged, &items));
        }
        let mut distinct_on = distinct_on;
        if grouped {
            let has_sets = sets.is_some();
            let g = Grouping { keys, sets, own, since };
            let groups =
                self.aggregate_rel(rel, g, having, &mut items, &mut sort, &mut distinct_on, &mut parts);
            if keeps_keys && groups.is_err() {
                self.set_keys = SetKeys::Missed;
            }
            rel = groups?;
            // A literal that is a key is NULL in some sets, so a set operation must not read it anew.
            for item in items.iter_mut().filter(|item| has_sets && item.named.expr.as_column().is_some()) {
                item.untyped = item.untyped.take().filter(|(value, _)| value.as_const().is_none());
            }
        }
        rel = self.window_rel(rel, std::mem::take(&mut parts.windows))?;
        let functions = std::mem::take(&mut parts.functions);
        if !functions.is_empty() && distinct_on.is_some() && !sort.is_empty() {
            let yielded = functions.cols();
            let is_free = |k: &OutputKey| !k.expr().cols().intersects(&yielded);
            if sort.iter().all(|s| is_free(&s.key)) && distinct_on.iter().flatten().all(is_free) {
                return self.distinct_before_functions(rel, items, sort, distinct_on, functions);
            }
        }
        rel = functions.join(rel);
        let is_distinct = matches!(s.distinct, Some(Distinct::Distinct));
        if is_distinct {
            // If `*` was expanded, items no longer line up with the syntax, and errors get no position.
            let places: Vec<u32> = s.projection.iter().map(item_position).collect();
            for (i, item) in items.iter().enumerate() {
                let at = if places.len() == items.len() { places[i] } else { 0 };
                needs_equality(&item.named.expr.ty(), at)?;
            }
        }
        if matches!(consumer, Consumer::Cursor) && !grouped && !is_distinct && distinct_on.is_none() {
            items.extend(self.key_items(s, locks, &scope, parent)?);
        }
        self.project(rel, items, sort, is_distinct, distinct_on)
    }

    fn select_list(
        &mut self,
        list: &[SelectItem],
        targets: &[DataType],
        scope: &Scope<'_>,
        parts: &mut Parts,
    ) -> Result<Vec<Item>> {
        let mut items = Vec::with_capacity(list.len());
        for item in list.iter().filter(|item| !is_empty_list(item)) {
            match item {
                SelectItem::UnnamedExpr(e) if super::row::is_expanded(e) => {
                    let row = self.select_item(e, String::new(), None, scope, parts)?.named.expr;
                    let ty = row.ty();
                    for (named, field) in self.fields(&row, position(e))?.into_iter().zip(ty.fields()) {
                        let declared = Some(field.ty.clone());
                        items.push(Item { declared, ..Item::new(named.expr, named.name, (0, 0)) });
                    }
                }
                SelectItem::UnnamedExpr(e) => {
                    let name = column_name(e).unwrap_or("?column?".into());
                    let target = targets.get(items.len());
                    items.push(self.select_item(e, name, target, scope, parts)?);
                }
                SelectItem::ExprWithAlias { alias, .. } if alias.quote_style == Some('\'') => {
                    // sqlparser takes a string for an alias, which PostgreSQL does not.
                    let message = format!("syntax error at or near \"'{}'\"", alias.value);
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(pos(alias.span)));
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    let target = targets.get(items.len());
                    items.push(self.select_item(expr, name_of(alias), target, scope, parts)?);
                }
                SelectItem::Wildcard(options) => {
                    plain_wildcard(options)?;
                    if scope.from.tables.is_empty() {
                        let message = "SELECT * with no tables specified is not valid";
                        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                            .at(pos(options.wildcard_token.0.span)));
                    }
                    let snapshot = self.ctx.snapshot;
                    for (c, t) in
                        scope.from.columns.iter().filter(|(c, t)| scope.from.tables[*t].lists(c, snapshot))
                    {
                        self.note_star(c, &scope.from.tables[*t].alias, pos(options.wildcard_token.0.span));
                        items.push(Item::new(c.expr.clone(), c.name.to_string(), c.origin));
                    }
                }
                SelectItem::QualifiedWildcard(kind, options) => {
                    plain_wildcard(options)?;
                    let SelectItemQualifiedWildcardKind::ObjectName(name) = kind else {
                        return Err(SqlError::unsupported("expansion of a composite value"));
                    };
                    let parts = names_of(name)?;
                    let (schema, table) = match parts.as_slice() {
                        [t] => (None, t),
                        [s, t] => (Some(s.as_str()), t),
                        _ => return Err(SqlError::unsupported("qualified names of three parts")),
                    };
                    let at = position_of(name);
                    let t =
                        find_table(scope, schema, table).ok_or_else(|| missing_table(scope, table).at(at))?;
                    if let Some(findings) = &mut self.findings {
                        findings.note_starred(item, t);
                    }
                    let snapshot = self.ctx.snapshot;
                    for c in t.columns.iter().filter(|c| t.lists(c, snapshot)) {
                        self.note_star(c, &t.alias, at);
                        items.push(Item::new(c.expr.clone(), c.name.to_string(), c.origin));
                    }
                }
                SelectItem::ExprWithAliases { .. } => {
                    return Err(SqlError::unsupported("a column with several aliases"));
                }
            }
        }
        Ok(items)
    }

    fn note_star(&mut self, c: &super::scope::ScopeColumn, table: &std::sync::Arc<str>, position: u32) {
        self.note_read(c);
        if let Expr::Column { index, .. } = c.expr {
            self.col_refs.push(super::ColRef {
                col: index,
                position,
                table: table.clone(),
                name: c.name.clone(),
                in_aggregate: false,
            });
        }
    }

    fn select_item(
        &mut self,
        e: &ast::Expr,
        name: String,
        target: Option<&DataType>,
        scope: &Scope<'_>,
        parts: &mut Parts,
    ) -> Result<Item> {
        let mut cx = Cx::new(scope, Clause::Select);
        cx.aggregates = Some(&mut parts.aggregates);
        cx.windows = Some(&mut parts.windows);
        cx.functions = Some(&mut parts.functions);
        let mut expr = self.column_value(e, target.unwrap_or(&DataType::Unknown), &mut cx)?;
        let mut untyped = None;
        expr = match target {
            Some(t) if expr.ty() == DataType::Unknown => {
                self.coerce(expr, t, meridian_datum::CastContext::Assignment, position(e))?
            }
            _ if parts.keeps_untyped && expr.ty() == DataType::Unknown => {
                untyped = Some((expr.clone(), position(e)));
                match expr {
                    // The set operation will infer the parameter's type. A NULL can stand in until then, because a
                    // value that is equal in all rows does not affect grouping or sorting.
                    Expr::Param { .. } => Expr::null(DataType::Text),
                    literal => self.settle(literal)?,
                }
            }
            _ => self.settle(expr)?,
        };
        let origin = origin_of(&expr, scope);
        let declared = Some(self.declared_of(e).unwrap_or_else(|| expr.ty()));
        let yields = !parts.functions.is_empty() && expr.cols().intersects(&parts.functions.cols());
        let has_window = !parts.windows.is_empty() && parts.windows.gives_any(&expr.cols());
        let is_subquery = |e: &ast::Expr| {
            matches!(e, ast::Expr::Subquery(_) | ast::Expr::InSubquery { .. } | ast::Expr::Exists { .. })
        };
        let aggregates_subquery = parts.aggregates.calls.iter().any(|(col, _)| expr.cols().contains(*col))
            && crate::walk::any_expr(e, is_subquery);
        let is_folded = parts.has_sets && expr.as_const().is_some() && !super::group::is_plain(e);
        // Nodes of version 5 could not bind a stored DISTINCT query that is sorted by such an item.
        let aggregates_volatile = self.ctx.snapshot.has(Gate::Sql6)
            && parts.aggregates.calls.iter().any(|(col, call)| {
                expr.cols().contains(*col) && call.args.iter().chain(&call.filter).any(|a| !a.may_copy())
            });
        let keeps_syntax = yields || has_window || aggregates_subquery || aggregates_volatile || is_folded;
        let syntax = keeps_syntax.then(|| e.clone());
        Ok(Item { named: NamedExpr { expr, name }, origin, untyped, declared, syntax })
    }

    /// The expressions of RETURNING.
    pub(super) fn returning_list(
        &mut self,
        list: &[SelectItem],
        scope: &Scope<'_>,
    ) -> Result<Vec<(NamedExpr, (u32, i16))>> {
        let mut out = Vec::with_capacity(list.len());
        let mut parts = Parts::default();
        for item in self.select_list(list, &[], scope, &mut parts)? {
            out.push((item.named, item.origin));
        }
        let misplaced = if !parts.aggregates.calls.is_empty() {
            Some((SqlState::GROUPING_ERROR, "aggregate functions are not allowed in RETURNING"))
        } else if !parts.windows.is_empty() {
            Some((SqlState::WINDOWING_ERROR, "window functions are not allowed in RETURNING"))
        } else if !parts.functions.is_empty() {
            Some((SqlState::FEATURE_NOT_SUPPORTED, "set-returning functions are not allowed in RETURNING"))
        } else {
            None
        };
        match misplaced {
            Some((state, message)) => Err(SqlError::new(state, message)),
            None => Ok(out),
        }
    }

    fn sort_items(
        &mut self,
        keys: &[ast::OrderByExpr],
        items: &[Item],
        scope: &Scope<'_>,
        parts: &mut Parts,
    ) -> Result<Vec<SortItem>> {
        let mut out = Vec::with_capacity(keys.len());
        for k in keys {
            let (descending, nulls_first) = direction(&k.options);
            let mut key = self.output_or_expr(&k.expr, items, scope, parts, "ORDER BY")?;
            self.check_sort_key(k, key.expr())?;
            if self.overrides_collation(k) {
                key = OutputKey::Own(self.sorted_by(k, key.expr().clone())?);
            }
            out.push(SortItem { key, descending, nulls_first, position: position(&k.expr) });
        }
        Ok(out)
    }

    /// The item of the select list that a key names by its place or its alias.
    pub(super) fn output(&mut self, key: &ast::Expr, items: &[Item], place: usize) -> Expr {
        let value = &items[place].named.expr;
        if let Some(findings) = &mut self.findings {
            let is_repeated = (value.as_const().is_some() || !value.may_move())
                && items[..place].iter().any(|item| crate::same::same_form(&item.named.expr, value));
            findings.note_key(key, place, is_repeated);
        }
        value.clone()
    }

    /// The place of the item whose [syntax](Item::syntax) a key repeats.
    pub(super) fn repeated_item(&self, key: &ast::Expr, items: &[Item]) -> Option<usize> {
        let is_same = |own: &ast::Expr| {
            strip_nested(own) == strip_nested(key) && self.unprinted(own) == self.unprinted(key)
        };
        items.iter().position(|item| item.syntax.as_ref().is_some_and(is_same))
    }

    /// An ORDER BY or DISTINCT ON key: an ordinal, an output column's name, or an expression.
    fn output_or_expr(
        &mut self,
        e: &ast::Expr,
        items: &[Item],
        scope: &Scope<'_>,
        parts: &mut Parts,
        clause: &str,
    ) -> Result<OutputKey> {
        if let Some(i) = ordinal(e, clause, items.len())? {
            return Ok(OutputKey::Item(i, self.output(e, items, i)));
        }
        if let ast::Expr::Identifier(i) = strip_nested(e) {
            let name = name_of(i);
            let mut found: Option<usize> = None;
            for (at, item) in items.iter().enumerate().filter(|(_, item)| item.named.name == name) {
                if let Some(f) = found
                    && !same_item(&items[f].named.expr, &item.named.expr)
                {
                    let message = format!("{clause} \"{name}\" is ambiguous");
                    return Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message).at(pos(i.span)));
                }
                found = found.or(Some(at));
            }
            if let Some(f) = found {
                return Ok(OutputKey::Item(f, self.output(e, items, f)));
            }
        }
        if let Some(at) = self.repeated_item(e, items) {
            return Ok(OutputKey::Item(at, self.output(e, items, at)));
        }
        let mut cx = Cx::new(scope, Clause::OrderBy);
        cx.aggregates = Some(&mut parts.aggregates);
        cx.windows = Some(&mut parts.windows);
        cx.functions = Some(&mut parts.functions);
        self.typed_expr(e, &mut cx).map(OutputKey::Own)
    }

    fn distinct_on(
        &mut self,
        exprs: &[ast::Expr],
        items: &[Item],
        scope: &Scope<'_>,
        parts: &mut Parts,
    ) -> Result<Vec<OutputKey>> {
        let mut keys = Vec::with_capacity(exprs.len());
        for e in exprs {
            let key = self.output_or_expr(e, items, scope, parts, "SELECT DISTINCT ON")?;
            needs_equality(&key.expr().ty(), position(e))?;
            keys.push(key);
        }
        Ok(keys)
    }

    /// Plans `SELECT DISTINCT ON (x) x, f() ... ORDER BY x`. Set-returning functions run after DISTINCT ON and the
    /// sort.
    fn distinct_before_functions(
        &mut self,
        rel: Rel,
        items: Vec<Item>,
        sort: Vec<SortItem>,
        distinct_on: Option<Vec<OutputKey>>,
        functions: SetFunctions,
    ) -> Result<BoundQuery> {
        // Keep all input columns: the select list and the functions are evaluated above this operator.
        let everything = rel
            .typed_cols()
            .into_iter()
            .map(|(col, ty)| Item::new(Expr::column(col, ty), String::new(), (0, 0)));
        let own = |key: OutputKey| match key {
            OutputKey::Item(i, _) => OutputKey::Own(items[i].named.expr.clone()),
            key => key,
        };
        let everything = everything.collect();
        let sort = sort.into_iter().map(|s| SortItem { key: own(s.key), ..s }).collect();
        let distinct_on = distinct_on.map(|on| on.into_iter().map(own).collect());
        let distinct = self.project(rel, everything, sort, false, distinct_on)?;
        self.project(functions.join(distinct.rel), items, Vec::new(), false, None)
    }

    /// Evaluates volatile items after the sort unless they are sort keys, as PostgreSQL does. Their side effects then
    /// happen in output order, and only for rows within the LIMIT.
    fn project_after_sort(
        &mut self,
        rel: Rel,
        mut items: Vec<Item>,
        sort: Vec<SortItem>,
        late: &[bool],
    ) -> Result<BoundQuery> {
        let column = |(col, ty)| Item::new(Expr::column(col, ty), String::new(), (0, 0));
        let early = |(item, is_late): (&Item, &bool)| {
            let expr = if *is_late { Expr::null(DataType::Bool) } else { item.named.expr.clone() };
            Item::new(expr, String::new(), (0, 0))
        };
        let mut below: Vec<Item> = items.iter().zip(late).map(early).collect();
        below.extend(rel.typed_cols().into_iter().map(column));
        let sorted = self.project(rel, below, sort, false, None)?;
        for ((item, out), _) in
            items.iter_mut().zip(&sorted.columns).zip(late).filter(|(_, is_late)| !**is_late)
        {
            item.named.expr = Expr::column(out.col, out.ty.clone());
        }
        self.project(sorted.rel, items, Vec::new(), false, None)
    }

    /// Adds the final projection, DISTINCT and sort.
    fn project(
        &mut self,
        rel: Rel,
        items: Vec<Item>,
        sort: Vec<SortItem>,
        is_distinct: bool,
        distinct_on: Option<Vec<OutputKey>>,
    ) -> Result<BoundQuery> {
        let is_key = |at: usize| sort.iter().any(|s| matches!(s.key, OutputKey::Item(key, _) if key == at));
        let may_be_late = |at: usize, e: &Expr| {
            !is_key(at) && !sort.iter().any(|s| crate::same::same_form(s.key.expr(), e))
        };
        let sets_late = !sort.is_empty()
            && items.iter().enumerate().any(|(at, item)| {
                let e = &item.named.expr;
                e.may_set(self.ctx.snapshot) && may_be_late(at, e)
            });
        let is_late = |(at, item): (usize, &Item)| {
            let e = &item.named.expr;
            (sets_late && e.follows_settings() || !e.may_precede_sort()) && may_be_late(at, e)
        };
        let late: Vec<bool> = items.iter().enumerate().map(is_late).collect();
        if !sort.is_empty() && !is_distinct && distinct_on.is_none() && late.contains(&true) {
            return self.project_after_sort(rel, items, sort, &late);
        }
        let made = rel.col_set();
        let mut exprs: Vec<(ColId, Expr)> = Vec::with_capacity(items.len());
        let mut columns = Vec::with_capacity(items.len());
        for item in items {
            let ty = item.named.expr.ty();
            let col = self.project_item(&mut exprs, item.named.expr, item.declared, &made);
            columns.push(OutCol {
                name: item.named.name,
                col,
                ty,
                origin: item.origin,
                untyped: item.untyped,
            });
        }
        let visible = exprs.len();
        let key_col = |b: &mut Self, exprs: &mut Vec<(ColId, Expr)>, key: OutputKey| match key {
            OutputKey::Item(i, _) => columns[i].col,
            OutputKey::Own(e) => match exprs.iter().find(|(_, known)| same_item(known, &e)) {
                Some((col, _)) => *col,
                None => b.project_expr(exprs, e, &made),
            },
        };
        let mut keys: Vec<Order> = Vec::with_capacity(sort.len());
        for s in sort {
            if is_distinct && let OutputKey::Own(e) = &s.key {
                self.check_repeated_key(e, s.position)?;
            }
            let before = exprs.len();
            let col = key_col(self, &mut exprs, s.key);
            if is_distinct && exprs.len() > before {
                let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(s.position));
            }
            // A repeated sort key cannot change the order.
            if !keys.iter().any(|k| k.col == col) {
                keys.push(Order { col, descending: s.descending, nulls_first: s.nulls_first });
            }
        }
        let mut on_cols = None;
        if let Some(on) = distinct_on {
            for key in &on {
                if let (OutputKey::Own(e), false) = (key, keys.is_empty()) {
                    self.check_repeated_key(e, 0)?;
                }
            }
            let cols: Vec<ColId> = on.into_iter().map(|k| key_col(self, &mut exprs, k)).collect();
            let set: HashSet<ColId> = cols.iter().copied().collect();
            let prefix = keys.iter().take_while(|k| set.contains(&k.col)).count();
            if prefix < keys.len()
                && keys[..prefix].iter().map(|k| k.col).collect::<HashSet<_>>().len() < set.len()
            {
                let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
                return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
            }
            on_cols = Some(cols);
        }
        self.note_projection(&mut exprs)?;
        let plain = exprs.iter().all(|(c, e)| matches!(e, Expr::Column { index, .. } if index == c));
        let mut rel = if plain && !is_distinct {
            rel
        } else {
            exprs.truncate(if is_distinct { visible } else { exprs.len() });
            Rel::Project { input: Box::new(rel), exprs }
        };
        if is_distinct {
            rel = self.collated_distinct(rel)?;
        }
        if let Some(cols) = on_cols {
            let mut order = keys.clone();
            for c in &cols {
                if !order.iter().any(|k| k.col == *c) {
                    order.push(Order { col: *c, descending: false, nulls_first: false });
                }
            }
            rel = self.collated_distinct_on(rel, cols, order)?;
        } else if !keys.is_empty() {
            rel = self.collated_sort(rel, keys)?;
        }
        Ok(BoundQuery { rel, columns })
    }

    /// Adds an item of the select list to a projection. Equal values of different domains get different ids.
    fn project_item(
        &mut self,
        exprs: &mut Vec<(ColId, Expr)>,
        e: Expr,
        declared: Option<DataType>,
        made: &ColSet,
    ) -> ColId {
        let domain = match (declared, &e) {
            (None, Expr::Column { index, .. }) => self.declared_of_column(*index),
            (declared, _) => declared.filter(super::declared::is_declared),
        };
        let before = exprs.len();
        // An earlier item may have changed a setting, so an equal item before that one need not have the same value.
        let is_shared = matches!(e, Expr::Column { .. } | Expr::Const(..));
        let settled = exprs.iter().rposition(|(_, known)| !is_shared && !known.may_move()).unwrap_or(0);
        let mut later = exprs.split_off(settled);
        let mut col = self.project_expr(&mut later, e, made);
        exprs.append(&mut later);
        if self.declared_of_column(col) == domain {
            return col;
        }
        if (exprs.len() == before || made.contains(col))
            && let Some((_, e)) = exprs.iter().find(|(own, _)| *own == col).cloned()
        {
            col = self.draft.new_col();
            exprs.push((col, e));
        }
        domain.iter().for_each(|domain| self.note_declared(col, domain));
        col
    }

    /// Adds an expression to a projection and returns its column id. Input columns and duplicates reuse their ids. A
    /// column of an enclosing query gets a new id, so that an outer join around this query can set it to NULL.
    fn project_expr(&mut self, exprs: &mut Vec<(ColId, Expr)>, e: Expr, made: &ColSet) -> ColId {
        if let Some((id, _)) = exprs.iter().find(|(_, known)| same_outcome(known, &e)) {
            return *id;
        }
        let id = match &e {
            Expr::Column { index, .. } if made.contains(*index) => *index,
            _ => self.draft.new_col(),
        };
        self.draft.note_record(id, &e);
        exprs.push((id, e));
        id
    }
}

fn item_position(item: &SelectItem) -> u32 {
    match item {
        SelectItem::UnnamedExpr(e) | SelectItem::ExprWithAlias { expr: e, .. } => position(e),
        _ => 0,
    }
}

fn refuse_locks(s: &ast::Select, grouped: bool, parts: &Parts) -> Result<()> {
    let what = if has_distinct(s) {
        "DISTINCT clause"
    } else if !matches!(&s.group_by, GroupByExpr::Expressions(e, _) if e.is_empty()) {
        "GROUP BY clause"
    } else if s.having.is_some() {
        "HAVING clause"
    } else if grouped {
        "aggregate functions"
    } else if !parts.windows.is_empty() {
        "window functions"
    } else if !parts.functions.is_empty() {
        "set-returning functions in the target list"
    } else {
        return Ok(());
    };
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("FOR UPDATE is not allowed with {what}")))
}

fn unsupported_clauses(s: &ast::Select) -> Result<()> {
    let what = if s.top.is_some() {
        "TOP"
    } else if s.into.is_some() {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "SELECT ... INTO is not allowed here"));
    } else if !s.lateral_views.is_empty() {
        "LATERAL VIEW"
    } else if s.prewhere.is_some() {
        "PREWHERE"
    } else if !s.connect_by.is_empty() {
        "CONNECT BY"
    } else if !s.cluster_by.is_empty() || !s.distribute_by.is_empty() || !s.sort_by.is_empty() {
        "CLUSTER BY"
    } else if s.qualify.is_some() {
        "QUALIFY"
    } else if s.value_table_mode.is_some() {
        "AS STRUCT"
    } else if s.exclude.is_some() {
        "EXCLUDE"
    } else {
        return Ok(());
    };
    Err(SqlError::unsupported(what))
}

/// Refuses the wildcard options of other dialects. An alias after `t.*` has no effect, as in PostgreSQL.
fn plain_wildcard(o: &ast::WildcardAdditionalOptions) -> Result<()> {
    if o.opt_ilike.is_some()
        || o.opt_exclude.is_some()
        || o.opt_except.is_some()
        || o.opt_replace.is_some()
        || o.opt_rename.is_some()
    {
        return Err(SqlError::unsupported("an option of *"));
    }
    Ok(())
}

/// The table oid and column number of a plain column reference, for RowDescription.
fn origin_of(e: &Expr, scope: &Scope<'_>) -> (u32, i16) {
    let Expr::Column { index, .. } = e else { return (0, 0) };
    scope
        .from
        .tables
        .iter()
        .flat_map(|t| &t.columns)
        .find(|c| matches!(c.expr, Expr::Column { index: i, .. } if i == *index))
        .map_or((0, 0), |c| c.origin)
}
