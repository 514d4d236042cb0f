//! Binds the clauses around a SELECT: WITH, set operations and VALUES.

use std::collections::HashMap;

use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

use super::expr::{Clause, Cx, position};
use super::order::{direction, order_keys, ordinal};
use super::scope::{CteEntry, CteSource, Scope};
use super::types::needs_equality;
use super::{At, Binder, name_of, pos};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, LogicalSetOp, Order, Rel};
use crate::physical::SetOpKind;
use crate::walk::{Step, walk};

/// A query with its output.
#[derive(Clone, Debug)]
pub(crate) struct BoundQuery {
    pub(crate) rel: Rel,
    pub(crate) columns: Vec<OutCol>,
}

/// A column of a query's output.
#[derive(Clone, Debug)]
pub(crate) struct OutCol {
    pub(crate) name: String,
    pub(crate) col: ColId,
    pub(crate) ty: DataType,
    pub(crate) origin: (u32, i16),
    /// An untyped literal or parameter and its position. `ty` is text until a set operation resolves the type.
    pub(crate) untyped: Option<(Expr, u32)>,
}

impl OutCol {
    pub(super) fn typed(name: String, col: ColId, ty: DataType, origin: (u32, i16)) -> Self {
        OutCol { name, col, ty, origin, untyped: None }
    }

    /// The column of a table or view that it shows unchanged.
    pub(super) fn source(&self) -> Option<meridian_catalog::ColumnId> {
        (self.origin.1 > 0).then(|| meridian_catalog::ColumnId(u32::from(self.origin.1.unsigned_abs())))
    }

    /// The column's type, or `Unknown` while it is untyped.
    pub(super) fn own_type(&self) -> DataType {
        if self.untyped.is_some() { DataType::Unknown } else { self.ty.clone() }
    }
}

/// What the consumer of a query asks of its select list.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Consumer<'t> {
    /// Untyped literals and parameters become text.
    #[default]
    Plain,
    /// Untyped items take the types of the INSERT's target columns.
    Insert(&'t [DataType]),
    /// Untyped items stay untyped until the set operation has seen both operands.
    SetOperation,
    /// The key columns of each row are appended, for WHERE CURRENT OF.
    Cursor,
}

impl Binder<'_> {
    /// Binds a query inside the scope `parent`. Untyped output columns become text.
    pub(crate) fn query(&mut self, q: &ast::Query, parent: &Scope<'_>) -> Result<BoundQuery> {
        self.query_for(Consumer::Plain, q, parent)
    }

    pub(crate) fn query_for(
        &mut self,
        mut consumer: Consumer<'_>,
        q: &ast::Query,
        parent: &Scope<'_>,
    ) -> Result<BoundQuery> {
        if q.for_clause.is_some()
            || q.settings.is_some()
            || q.format_clause.is_some()
            || !q.pipe_operators.is_empty()
        {
            return Err(SqlError::unsupported("this query clause"));
        }
        if let Some(bound) = self.past_query(consumer, q, parent)? {
            return Ok(bound);
        }
        if let Some(merged) = super::order::with_inner_limit(q)? {
            let merged = self.expansion(q, merged);
            return self.query_for(consumer, &merged, parent);
        }
        if matches!(consumer, Consumer::Cursor) && !matches!(&*q.body, SetExpr::Select(_)) {
            consumer = Consumer::Plain;
        }
        let mut scope = Scope::child(parent);
        if let Some(with) = &q.with {
            if with.recursive && matches!(&*q.body, SetExpr::Merge(_)) {
                let message = "WITH RECURSIVE is not supported for MERGE statement";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
            self.with(with, &mut scope, q)?;
        }
        let bound = self.query_body(q, &scope, consumer)?;
        Ok(self.with_correlated_rows(bound, &scope))
    }

    fn query_body(
        &mut self,
        q: &ast::Query,
        scope: &Scope<'_>,
        consumer: Consumer<'_>,
    ) -> Result<BoundQuery> {
        let keys = order_keys(q.order_by.as_ref())?;
        // Behind parentheses, ORDER BY and FOR UPDATE still belong to the SELECT.
        let mut body = &*q.body;
        while let SetExpr::Query(inner) = body
            && !has_clauses(inner)
        {
            body = &inner.body;
        }
        if let SetExpr::Select(select) = body {
            let mut bound = self.select(select, keys, &q.locks, scope, consumer)?;
            bound.rel = self.limit(bound.rel, q, scope)?;
            super::locking::place_lock(&mut bound.rel, !q.locks.is_empty());
            return Ok(bound);
        }
        if !q.locks.is_empty() {
            let what =
                if matches!(&*q.body, SetExpr::Values(_)) { "VALUES" } else { "UNION/INTERSECT/EXCEPT" };
            let message = format!("FOR UPDATE is not allowed with {what}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut bound = self.set_expr(&q.body, scope, consumer)?;
        if !keys.is_empty() {
            bound.rel = self.sort_output(bound.rel, &bound.columns, keys)?;
        }
        bound.rel = self.limit(bound.rel, q, scope)?;
        Ok(bound)
    }

    pub(super) fn set_expr(
        &mut self,
        body: &SetExpr,
        scope: &Scope<'_>,
        consumer: Consumer<'_>,
    ) -> Result<BoundQuery> {
        meridian_datum::tick(64);
        if let Some(bound) = self.past_operand(consumer, body, scope)? {
            return Ok(bound);
        }
        match body {
            SetExpr::Select(s) => self.select(s, &[], &[], scope, consumer),
            SetExpr::Query(q) => self.query_for(consumer, q, scope),
            SetExpr::Values(v) => self.values(v, scope),
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                // The operands get their common type first, regardless of the target columns of an INSERT.
                let l = self.set_expr(left, scope, Consumer::SetOperation)?;
                let r = self.set_expr(right, scope, Consumer::SetOperation)?;
                let at = set_expr_position(right);
                let bound = self.set_operation(l, *op, *set_quantifier, r, at)?;
                if let Some(findings) = &mut self.findings {
                    let types: Vec<DataType> = bound.columns.iter().map(|c| c.ty.clone()).collect();
                    findings.note_operand(left, &types);
                    findings.note_operand(right, &types);
                }
                Ok(bound)
            }
            SetExpr::Insert(s) | SetExpr::Update(s) | SetExpr::Delete(s) | SetExpr::Merge(s) => {
                self.write(s, scope)
            }
            SetExpr::Table(t) => {
                let mut parts = Vec::new();
                parts.extend(t.schema_name.iter().map(|n| ast::Ident::new(n.as_str())));
                parts.extend(t.table_name.iter().map(|n| ast::Ident::new(n.as_str())));
                self.whole_table(parts, scope)
            }
        }
    }

    /// `TABLE t`.
    fn whole_table(&mut self, parts: Vec<ast::Ident>, scope: &Scope<'_>) -> Result<BoundQuery> {
        let item = ast::TableWithJoins {
            relation: ast::TableFactor::Table {
                name: ast::ObjectName::from(parts),
                alias: None,
                args: None,
                with_hints: Vec::new(),
                version: None,
                with_ordinality: false,
                partitions: Vec::new(),
                json_path: None,
                sample: None,
                index_hints: Vec::new(),
            },
            joins: Vec::new(),
        };
        let from = self.bind_from_clause(&[item], scope)?;
        let columns = from
            .scope
            .columns
            .iter()
            .filter(|(c, _)| !c.hidden)
            .map(|(c, _)| match &c.expr {
                Expr::Column { index, ty } => OutCol::typed(c.name.to_string(), *index, ty.clone(), c.origin),
                other => OutCol::typed(c.name.to_string(), 0, other.ty(), c.origin),
            })
            .collect();
        Ok(BoundQuery { rel: from.rel, columns })
    }

    /// VALUES: the columns take the common types of their rows.
    pub(super) fn values(&mut self, v: &ast::Values, scope: &Scope<'_>) -> Result<BoundQuery> {
        // A view of an earlier release has one column for `(value).*`. Later ones are stored without stars.
        let expanded = if self.resolver.stored.is_none() { self.without_stars(v, scope)? } else { None };
        let v = expanded.as_deref().unwrap_or(v);
        let width = v.rows.first().map_or(0, |r| r.content.len());
        let mut columns: Vec<Vec<(Expr, u32)>> =
            (0..width).map(|_| Vec::with_capacity(v.rows.len())).collect();
        for row in &v.rows {
            if row.content.len() != width {
                let message = "VALUES lists must all be the same length";
                let at = row.content.first().map_or(0, position);
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
            }
            for (e, column) in row.content.iter().zip(&mut columns) {
                let bound = self.expr(e, &mut Cx::new(scope, Clause::Values))?;
                column.push((bound, position(e)));
            }
        }
        let cols = self.draft.new_cols(width);
        let mut out = Vec::with_capacity(width);
        for (i, (column, id)) in columns.iter_mut().zip(&cols).enumerate() {
            let ty = self.unify("VALUES", column)?;
            self.note_made_of(*id, &ty, column.iter().map(|(e, _)| e))?;
            if let Some(domain) = self.common_declared(v.rows.iter().map(|row| &row.content[i])) {
                self.note_declared(*id, &domain);
            }
            out.push(OutCol::typed(format!("column{}", i + 1), *id, ty, (0, 0)));
        }
        if let Some(findings) = &mut self.findings {
            findings.note_types(v, &out.iter().map(|c| c.ty.clone()).collect::<Vec<_>>());
        }
        let mut rows: Vec<Vec<Expr>> = v.rows.iter().map(|_| Vec::with_capacity(width)).collect();
        for column in columns {
            for (row, (e, _)) in rows.iter_mut().zip(column) {
                row.push(e);
            }
        }
        Ok(BoundQuery { rel: Rel::Values { cols, rows }, columns: out })
    }

    fn set_operation(
        &mut self,
        mut l: BoundQuery,
        op: SetOperator,
        quantifier: SetQuantifier,
        mut r: BoundQuery,
        at: u32,
    ) -> Result<BoundQuery> {
        let (kind, name) = match op {
            SetOperator::Union => (SetOpKind::Union, "UNION"),
            SetOperator::Intersect => (SetOpKind::Intersect, "INTERSECT"),
            SetOperator::Except | SetOperator::Minus => (SetOpKind::Except, "EXCEPT"),
        };
        let all = match quantifier {
            SetQuantifier::All => true,
            SetQuantifier::None | SetQuantifier::Distinct => false,
            other => return Err(SqlError::unsupported(format!("{name} {other}"))),
        };
        if l.columns.len() != r.columns.len() {
            let message = format!("each {name} query must have the same number of columns");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        let mut types = Vec::with_capacity(l.columns.len());
        for (a, b) in l.columns.iter().zip(&r.columns) {
            types.push(super::types::common_type(name, &[a.own_type(), b.own_type()]).at(at)?);
        }
        // Only UNION ALL does not compare rows.
        if !(all && kind == SetOpKind::Union) {
            types.iter().try_for_each(|t| needs_equality(t, 0))?;
        }
        let left_cols = self.convert(&mut l, &types, at)?;
        let right_cols = self.convert(&mut r, &types, at)?;
        let cols = self.draft.new_cols(types.len());
        let columns = l
            .columns
            .iter()
            .zip(&cols)
            .zip(&types)
            .map(|((c, id), ty)| OutCol::typed(c.name.clone(), *id, ty.clone(), (0, 0)))
            .collect();
        let op = LogicalSetOp {
            appends: false,
            kind,
            all,
            left: l.rel,
            right: r.rel,
            left_cols,
            right_cols,
            cols,
        };
        let rel = self.collated_set(op, [&l.columns, &r.columns], &types).at(at)?;
        Ok(BoundQuery { rel, columns })
    }

    /// Casts a query's output to the given types.
    pub(super) fn convert(&mut self, q: &mut BoundQuery, types: &[DataType], at: u32) -> Result<Vec<ColId>> {
        for (c, t) in q.columns.iter_mut().zip(types) {
            // An untyped literal was already bound as text. A parameter still needs the coercion.
            if *t == DataType::Text && matches!(c.untyped, Some((Expr::Const(..), _))) {
                c.untyped = None;
            }
        }
        let needs = q.columns.iter().zip(types).any(|(c, t)| c.untyped.is_some() || !c.ty.same_type(t));
        if !needs {
            return Ok(q.columns.iter().map(|c| c.col).collect());
        }
        let mut exprs = Vec::with_capacity(types.len());
        let mut cols = Vec::with_capacity(types.len());
        for (c, t) in q.columns.iter_mut().zip(types) {
            let id = self.draft.new_col();
            let (value, at) = c.untyped.take().unwrap_or_else(|| (Expr::column(c.col, c.ty.clone()), at));
            let cast = self.coerce(value, t, CastContext::Implicit, at)?;
            exprs.push((id, cast));
            cols.push(id);
        }
        let rel = std::mem::replace(&mut q.rel, Rel::single_row());
        q.rel = Rel::Project { input: Box::new(rel), exprs };
        Ok(cols)
    }

    /// ORDER BY over the output of a set operation or of VALUES: names and ordinals only.
    fn sort_output(&mut self, rel: Rel, columns: &[OutCol], keys: &[ast::OrderByExpr]) -> Result<Rel> {
        let mut order = Vec::with_capacity(keys.len());
        for k in keys {
            let index = match ordinal(&k.expr, "ORDER BY", columns.len())? {
                Some(i) => Some(i),
                None => match super::expr::strip_nested(&k.expr) {
                    ast::Expr::Identifier(i) => {
                        let name = name_of(i);
                        let found = columns.iter().position(|c| c.name == name);
                        if found.is_none() {
                            let message = format!("column \"{name}\" does not exist");
                            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(i.span)));
                        }
                        found
                    }
                    _ => None,
                },
            };
            let Some(index) = index else {
                let message = "invalid UNION/INTERSECT/EXCEPT ORDER BY clause";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail("Only result column names can be used, not expressions or functions.")
                    .with_hint(
                        "Add the expression/function to every SELECT, or move the UNION into a FROM clause.",
                    )
                    .at(position(&k.expr)));
            };
            self.check_sort_key(k, &Expr::column(columns[index].col, columns[index].ty.clone()))?;
            if self.overrides_collation(k) {
                return Err(SqlError::unsupported("ORDER BY USING over a set operation with collations"));
            }
            let (descending, nulls_first) = direction(&k.options);
            order.push(Order { col: columns[index].col, descending, nulls_first });
        }
        self.collated_sort(rel, order)
    }

    /// Defines the common table expressions of a query.
    pub(super) fn with(&mut self, with: &ast::With, scope: &mut Scope<'_>, q: &ast::Query) -> Result<()> {
        let uses = count_relations(q);
        for cte in in_order_of_use(with)? {
            let named = self.with_column_names(cte, scope)?;
            let cte = named.as_deref().unwrap_or(cte);
            let name = name_of(&cte.alias.name);
            if scope.ctes.contains_key(&name) {
                let message = format!("WITH query name \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message).at(pos(cte.alias.name.span)));
            }
            if matches!(&*cte.query.body, SetExpr::Merge(_)) {
                self.check_stored_syntax("MERGE in WITH")?;
            }
            let own = if with.recursive { count_relations(&cte.query).get(&name).copied() } else { None };
            let bound = match own {
                Some(_) => self.recursive_query(cte, &name, scope)?,
                None => self.query(&cte.query, scope)?,
            };
            refuse_correlated_write(&bound.rel, scope).at(pos(cte.alias.name.span))?;
            let bound = self.with_distinct_ids(bound);
            let columns = cte_columns(&name, &bound, cte)?;
            let uses = uses.get(&name).copied().unwrap_or(0) - own.unwrap_or(0);
            let origins = bound.columns.iter().map(|c| c.origin).collect();
            let source = self.cte_source(bound, cte, uses);
            scope.ctes.insert(name, CteEntry { columns, origins, source });
        }
        Ok(())
    }

    /// Decides whether to inline a common table expression. As in PostgreSQL, the default is to inline one that is
    /// referenced once and has no side effects. The rows of a correlated one vary, so they are not stored.
    fn cte_source(&mut self, mut bound: BoundQuery, cte: &ast::Cte, uses: usize) -> CteSource {
        let writes = bound.rel.has_modify();
        let volatile =
            !bound.rel.may_copy() || bound.rel.any(&|rel| matches!(rel, Rel::Lock { is_limited: true, .. }));
        let correlated = !bound.rel.free_cols().is_empty() || bound.rel.reads_outer_work();
        if correlated && !writes && !self.draft.inlines_ctes && !bound.rel.may_move() {
            return self.correlated_with(bound, uses);
        }
        let inline = match cte.materialized {
            Some(ast::CteAsMaterialized::Materialized) => false,
            Some(ast::CteAsMaterialized::NotMaterialized) if !matches!(bound.rel, Rel::Recursive(_)) => {
                !volatile
            }
            _ => uses <= 1 && !volatile,
        };
        let cols: Vec<ColId> = bound.columns.iter().map(|c| c.col).collect();
        if !writes && (correlated || inline || self.draft.inlines_ctes) {
            if volatile && uses > 1 {
                bound.rel.for_each_expr_mut(&mut Expr::share_subqueries);
            }
            return CteSource::Inline { rel: Box::new(bound.rel), cols };
        }
        if writes && bound.columns.is_empty() {
            self.draft.ctes.push(bound.rel);
            return CteSource::NoRows;
        }
        let index = self.draft.ctes.len();
        // The stored rows have exactly the output columns, in order.
        let exprs =
            bound.columns.iter().map(|c| (self.draft.new_col(), Expr::column(c.col, c.ty.clone()))).collect();
        self.draft.ctes.push(Rel::Project { input: Box::new(bound.rel), exprs });
        self.copy_collations(&cols, &self.draft.ctes[index].cols());
        CteSource::Materialized { index }
    }

    /// Gives each output of a subquery an id of its own. A grouping set may have one of two equal columns, and not the other.
    pub(super) fn with_distinct_ids(&mut self, BoundQuery { rel, mut columns }: BoundQuery) -> BoundQuery {
        let (mut seen, mut copies) = (ColSet::new(), Vec::new());
        for column in &mut columns {
            if seen.contains(column.col) {
                let (copy, value) = (self.draft.new_col(), Expr::column(column.col, column.ty.clone()));
                self.draft.note_record(copy, &value);
                self.copy_collations(&[column.col], &[copy]);
                copies.push((copy, value));
                column.col = copy;
            }
            seen.insert(column.col);
        }
        BoundQuery { rel: rel.extended(copies), columns }
    }

    /// Copies a relation with new ids for all columns that it produces, and maps `cols` to the new ids.
    pub(super) fn copy_with_new_cols(&mut self, rel: &Rel, cols: &[ColId]) -> (Rel, Vec<ColId>) {
        let mut copy = rel.clone();
        let mut map: HashMap<ColId, ColId> = HashMap::new();
        for c in rel.deep_cols().iter() {
            let new = self.draft.new_col();
            self.draft.note_record(new, &Expr::column(c, DataType::Record));
            map.insert(c, new);
        }
        copy.rename(&map);
        let new: Vec<ColId> = cols.iter().map(|c| map.get(c).copied().unwrap_or(*c)).collect();
        self.copy_collations(cols, &new);
        (copy, new)
    }
}

/// A write in WITH runs once for its statement, and so cannot see a row of an enclosing query.
fn refuse_correlated_write(rel: &Rel, scope: &Scope<'_>) -> Result<()> {
    let mut outer = std::iter::successors(scope.parent, |level| level.parent);
    if rel.has_modify() && outer.any(|level| rel.free_cols().intersects(&level.from.cols())) {
        let message = "WITH clause containing a data-modifying statement must be at the top level";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(())
}

/// `true` for DISTINCT and DISTINCT ON. sqlparser keeps the word ALL in their place.
pub(super) fn has_distinct(s: &ast::Select) -> bool {
    matches!(s.distinct, Some(ast::Distinct::Distinct | ast::Distinct::On(_)))
}

pub(super) fn has_clauses(q: &ast::Query) -> bool {
    q.with.is_some()
        || q.order_by.is_some()
        || q.limit_clause.is_some()
        || q.fetch.is_some()
        || !q.locks.is_empty()
}

/// The output columns of a common table expression, renamed by its column list.
pub(super) fn cte_columns(
    name: &str,
    bound: &BoundQuery,
    cte: &ast::Cte,
) -> Result<Vec<(std::sync::Arc<str>, DataType)>> {
    let mut columns: Vec<(std::sync::Arc<str>, DataType)> =
        bound.columns.iter().map(|c| (c.name.as_str().into(), c.ty.clone())).collect();
    if cte.alias.columns.len() > columns.len() {
        let message = format!(
            "WITH query \"{name}\" has {} columns available but {} columns specified",
            columns.len(),
            cte.alias.columns.len()
        );
        let state = SqlState::INVALID_COLUMN_REFERENCE;
        return Err(SqlError::new(state, message).at(pos(cte.alias.name.span)));
    }
    for (c, a) in columns.iter_mut().zip(&cte.alias.columns) {
        c.0 = name_of(&a.name).into();
    }
    Ok(columns)
}

/// Counts the occurrences of each unqualified relation name, without resolving them.
pub(super) fn count_relations<V: ast::Visit>(q: &V) -> HashMap<String, usize> {
    let mut counts = HashMap::new();
    let _ = walk(q, &mut |step| {
        if let Step::Relation(name) = step
            && let [part] = name.0.as_slice()
            && let Some(i) = part.as_ident()
        {
            *counts.entry(name_of(i)).or_insert(0) += 1;
        }
        std::ops::ControlFlow::Continue(())
    });
    counts
}

pub(super) fn set_expr_position(e: &SetExpr) -> u32 {
    let start = ast::Spanned::span(e).start.column as u32;
    match e {
        // The span of a SELECT begins at its first column in PostgreSQL's messages.
        SetExpr::Select(s) => {
            s.projection.first().map_or(start, |p| ast::Spanned::span(p).start.column as u32)
        }
        _ => start,
    }
}

/// Sorts the queries of a WITH so that each follows those it references. RECURSIVE allows forward references.
fn in_order_of_use(with: &ast::With) -> Result<Vec<&ast::Cte>> {
    if !with.recursive || with.cte_tables.len() == 1 {
        return Ok(with.cte_tables.iter().collect());
    }
    let mut rest: Vec<_> = with
        .cte_tables
        .iter()
        .map(|cte| (name_of(&cte.alias.name), count_relations(&cte.query), cte))
        .collect();
    let mut ordered = Vec::with_capacity(rest.len());
    while let Some((.., first)) = rest.first() {
        let is_ready = |(own, named, _): &(String, _, _)| {
            !rest.iter().any(|(other, ..)| {
                other != own && std::collections::HashMap::<String, usize>::contains_key(named, other)
            })
        };
        let Some(next) = rest.iter().position(is_ready) else {
            return Err(
                SqlError::unsupported("mutual recursion between WITH items").at(pos(first.alias.name.span))
            );
        };
        ordered.push(rest.remove(next).2);
    }
    Ok(ordered)
}
