//! FROM: tables, joins, subqueries, functions.

use std::sync::Arc;

use meridian_catalog::{Mark, Object, Relation, SEQUENCE_COLUMNS, SequenceDesc, TableRef, VirtualTable};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor, TableWithJoins};

use super::expr::{Clause, Cx};
use super::scope::{CteSource, FromScope, Scope, ScopeColumn, ScopeTable};
use super::{At, Binder, name_of, names_of, pos, position_of, undefined_table};
use crate::expr::Expr;
use crate::logical::{ColId, Get, Rel};
use crate::needs::Need;
use crate::parse::markers::join_alias;
use crate::physical::{JoinKind, SetFunction};
use crate::routine::Variables;

/// A bound FROM item: its plan and the names that it makes visible.
pub(crate) struct FromItem {
    pub(crate) rel: Rel,
    pub(crate) scope: FromScope,
}

impl Binder<'_> {
    /// Binds a FROM clause as the cross join of its items.
    pub(crate) fn bind_from_clause(
        &mut self,
        items: &[TableWithJoins],
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let mut all: Option<FromItem> = None;
        for item in items {
            let left = all.as_ref().map(|i| i.scope.clone()).unwrap_or_default();
            let next = self.table_with_joins(item, &left, parent)?;
            all = Some(match all {
                None => next,
                Some(left) => self.cross(left, next)?,
            });
        }
        Ok(all.unwrap_or_else(|| FromItem { rel: Rel::single_row(), scope: FromScope::default() }))
    }

    fn cross(&mut self, left: FromItem, right: FromItem) -> Result<FromItem> {
        self.draft.size.join()?;
        cross(left, right)
    }

    /// A table and the joins after it. `left` are the items before it, which LATERAL items may see.
    pub(super) fn table_with_joins(
        &mut self,
        item: &TableWithJoins,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let mut acc = self.table_factor(&item.relation, left, parent)?;
        for join in &item.joins {
            let visible = left.clone().beside(acc.scope.clone());
            let right = self.table_factor(&join.relation, &visible, parent)?;
            acc = self.join(acc, right, &join.join_operator, left, parent)?;
        }
        Ok(acc)
    }

    fn join(
        &mut self,
        left: FromItem,
        right: FromItem,
        operator: &JoinOperator,
        outside: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        use JoinOperator as J;
        self.draft.size.join()?;
        let (kind, constraint) = match operator {
            J::Join(c) | J::Inner(c) => (JoinKind::Inner, c),
            J::Left(c) | J::LeftOuter(c) => (JoinKind::Left, c),
            J::Right(c) | J::RightOuter(c) => (JoinKind::Right, c),
            J::FullOuter(c) => (JoinKind::Full, c),
            J::CrossJoin(_) => return cross(left, right),
            other => return Err(SqlError::unsupported(format!("join {other:?}"))),
        };
        let lateral = is_lateral(&left.rel, &right.rel);
        if lateral && matches!(kind, JoinKind::Right | JoinKind::Full) {
            let message = "invalid reference to FROM-clause entry";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference."));
        }
        let left_tables = left.scope.tables.len();
        let (on, mut scope) = match constraint {
            JoinConstraint::On(e) => {
                let both = left.scope.clone().join(right.scope.clone())?;
                let mut scope = Scope::child(parent);
                scope.from = hide(outside.clone()).join(both.clone())?;
                let condition = self.condition(e, &mut Cx::new(&scope, Clause::JoinOn))?;
                (conjuncts(condition), both)
            }
            JoinConstraint::Using(names) => {
                let mut names = names
                    .iter()
                    .map(|n| Ok((names_of(n)?.pop().unwrap_or_default(), position_of(n))))
                    .collect::<Result<Vec<_>>>()?;
                let alias = names.last().and_then(|(name, _)| Some(join_alias(name)?.into()));
                names.pop_if(|_| alias.is_some());
                let (on, mut scope) = self.using(&left.scope, &right.scope, &names, kind)?;
                if let Some(alias) = alias {
                    // The alias of USING exposes only the merged columns, which come first in the scope.
                    let columns = scope.columns[..names.len()].iter().map(|(c, _)| c.clone()).collect();
                    let table =
                        ScopeTable { alias, schema: None, columns, invisible: false, is_optional: false };
                    scope = scope.join(FromScope { tables: vec![table], columns: Vec::new() })?;
                }
                (on, scope)
            }
            JoinConstraint::Natural => {
                let mut names = Vec::new();
                for (c, _) in left.scope.columns.iter().filter(|(c, _)| !c.hidden) {
                    if right.scope.columns.iter().any(|(r, _)| !r.hidden && r.name == c.name) {
                        names.push((c.name.to_string(), 0));
                    }
                }
                self.using(&left.scope, &right.scope, &names, kind)?
            }
            JoinConstraint::None => {
                let message = "syntax error: a join needs ON, USING or NATURAL";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        for (at, table) in scope.tables.iter_mut().enumerate() {
            let other_side = if at < left_tables { JoinKind::Right } else { JoinKind::Left };
            table.is_optional |= kind == other_side || kind == JoinKind::Full;
        }
        let rel = Rel::Join { kind, left: Box::new(left.rel), right: Box::new(right.rel), on, lateral };
        Ok(FromItem { rel, scope })
    }

    /// The left and right names of a USING column. In stored SQL they can differ after a rename.
    fn using_names(&self, name: &str) -> (String, String) {
        match Mark::of(name) {
            Some(Mark::Merged(left, right)) => {
                (self.resolver.side_name(left), self.resolver.side_name(right))
            }
            _ => (name.to_owned(), name.to_owned()),
        }
    }

    /// `USING (names)`: the condition, and the scope in which the columns are merged.
    fn using(
        &mut self,
        left: &FromScope,
        right: &FromScope,
        names: &[(String, u32)],
        kind: JoinKind,
    ) -> Result<(Vec<Expr>, FromScope)> {
        let mut pairs = Vec::with_capacity(names.len());
        let mut merged = Vec::with_capacity(names.len());
        let sides: Vec<(String, String)> = names.iter().map(|(name, _)| self.using_names(name)).collect();
        for ((on_left, on_right), (written, at)) in sides.iter().zip(names) {
            let origins = match Mark::of(written) {
                Some(Mark::Merged(l, r)) => [l, r].map(|side| self.resolver.side_origin(side)),
                _ => [None, None],
            };
            let l = using_column(left, on_left, origins[0], "left").at(*at)?;
            let r = using_column(right, on_right, origins[1], "right").at(*at)?;
            l.0.expr.collect_cols(&mut self.effects.accesses.read);
            r.0.expr.collect_cols(&mut self.effects.accesses.read);
            pairs.push((l.0.expr.clone(), r.0.expr.clone()));
            let mut both = [(l.0.expr.clone(), *at), (r.0.expr.clone(), *at)];
            let ty = self.unify("JOIN/USING", &mut both)?;
            let [(left_value, _), (right_value, _)] = both;
            let is_cast = |side: &ScopeColumn| !side.expr.ty().same_type(&ty);
            let origin = |side: &ScopeColumn| if is_cast(side) { (0, 0) } else { side.origin };
            let (expr, origin) = match kind {
                JoinKind::Full => (Expr::Coalesce { args: vec![left_value, right_value], ty }, (0, 0)),
                JoinKind::Right => (right_value, origin(&r.0)),
                // Both sides are equal here. Like PostgreSQL, prefer the one that needs no cast.
                JoinKind::Inner if is_cast(&l.0) && !is_cast(&r.0) => (right_value, r.0.origin),
                _ => (left_value, origin(&l.0)),
            };
            merged.push((ScopeColumn { name: l.0.name.clone(), expr, hidden: false, origin }, l.1));
        }
        let condition = self.equal_pairs(pairs, names.first().map_or(0, |n| n.1))?;
        let is_merged = |place: usize, c: &ScopeColumn| {
            sides
                .iter()
                .any(|(l, r)| if place < left.columns.len() { **l == *c.name } else { **r == *c.name })
        };
        let mut scope = left.clone().join(right.clone())?;
        let all = scope.columns.drain(..).enumerate();
        let rest: Vec<_> = all.filter(|(at, (c, _))| !is_merged(*at, c)).map(|(_, column)| column).collect();
        scope.columns = merged;
        scope.columns.extend(rest);
        Ok((conjuncts(condition), scope))
    }

    pub(super) fn table_factor(
        &mut self,
        t: &TableFactor,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let item = self.bind_factor(t, left, parent)?;
        if let Some(findings) = &mut self.findings {
            findings.note_item(t, &item.scope);
        }
        Ok(item)
    }

    fn bind_factor(&mut self, t: &TableFactor, left: &FromScope, parent: &Scope<'_>) -> Result<FromItem> {
        let positional = alias_of(t).and_then(|alias| self.resolver.positional(alias));
        let alias = positional.as_ref().or(alias_of(t));
        match t {
            TableFactor::Table {
                name,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                sample,
                ..
            } => {
                let samples_function = args.is_some() && sample.is_some();
                if !with_hints.is_empty() || version.is_some() || !partitions.is_empty() || samples_function {
                    return Err(SqlError::unsupported("a table hint").at(position_of(name)));
                }
                match (args, sample) {
                    (Some(a), _) => self.table_function(name, &a.args, *with_ordinality, alias, left, parent),
                    (None, None) => self.named_table(name, alias, parent),
                    (None, Some(sample)) => {
                        let item = self.named_table(name, alias, parent)?;
                        self.sampled(item, name, sample, parent)
                    }
                }
            }
            TableFactor::Function { name, args, with_ordinality, .. } => {
                self.table_function(name, args, *with_ordinality, alias, left, parent)
            }
            TableFactor::UNNEST { array_exprs, with_offset, with_ordinality, .. } => {
                if *with_offset {
                    return Err(SqlError::unsupported("UNNEST WITH OFFSET"));
                }
                let exprs: Vec<&ast::Expr> = array_exprs.iter().collect();
                self.function_item("unnest", (&exprs, &[]), *with_ordinality, alias, left, parent, 0)
            }
            TableFactor::Derived { lateral, subquery, sample, .. } => {
                if sample.is_some() {
                    let message = "syntax error at or near \"tablesample\"";
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                self.derived(*lateral, subquery, alias, left, parent)
            }
            TableFactor::NestedJoin { table_with_joins, .. } => {
                let item = self.table_with_joins(table_with_joins, left, parent)?;
                match alias {
                    None => Ok(item),
                    Some(a) => {
                        let columns = item.scope.columns.into_iter().map(|(c, _)| c).collect();
                        named(item.rel, columns, None, a)
                    }
                }
            }
            other => Err(SqlError::unsupported(format!("FROM item {other}"))),
        }
    }

    fn named_table(
        &mut self,
        name: &ast::ObjectName,
        alias: Option<&ast::TableAlias>,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let parts = names_of(name)?;
        let at = position_of(name);
        if let [single] = parts.as_slice()
            && parent.cte(single).is_some()
        {
            return self.cte_item(single, alias, parent, at);
        }
        if let [single] = parts.as_slice()
            && let Some(item) = self.transition_table(single, alias)?
        {
            return Ok(item);
        }
        let relation = self.resolver.relation(&parts, at)?;
        if let Some(findings) = &mut self.findings {
            findings.note_relation(name, &relation);
        }
        // Stored SQL qualifies columns with their relation's mark, so the mark serves as the alias.
        let mark =
            parts.first().filter(|p| alias.is_none() && Mark::of(p).is_some()).map(|mark| marked(mark));
        let alias = alias.or(mark.as_ref());
        match relation {
            Relation::Table(t) => {
                if !self.only_defines && t.materialized.as_ref().is_some_and(|m| !m.is_populated) {
                    let message = format!("materialized view \"{}\" has not been populated", t.name);
                    return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_hint("Use the REFRESH MATERIALIZED VIEW command."));
                }
                if self.has_tables_below(&t) && !self.is_only(at) {
                    return self.partitioned_item(&t, name, alias);
                }
                let mut rel = self.get(&t, Locking::PLAIN);
                rel.alias = alias.map_or(rel.alias, |alias| alias.name.value.as_str().into());
                self.reach_table(&t, &rel.cols);
                let schema = self.ctx.snapshot.schema_name(&t).to_owned();
                self.table_item(&t, rel, Some(schema.into()), alias)
            }
            Relation::Virtual(v) => self.virtual_item(&v, alias),
            Relation::Index(..) => {
                let what = parts.last().map_or("", String::as_str);
                let message = format!("cannot open relation \"{what}\"");
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .with_detail("This operation is not supported for indexes.")
                    .at(at))
            }
            Relation::Object(Object::View(view)) => self.checked_view_item(&view, alias, at),
            Relation::Object(Object::Sequence(sequence)) => self.sequence_item(&sequence, alias),
            Relation::Object(object) => {
                Err(SqlError::unsupported(format!("a query of a {}", object.kind())).at(at))
            }
        }
    }

    /// Binds a trigger's transition table, if one has this name.
    fn transition_table(&mut self, name: &str, alias: Option<&ast::TableAlias>) -> Result<Option<FromItem>> {
        let variables = self.ctx.variables;
        let Some(at) = transition_table_index(variables, name) else { return Ok(None) };
        let index = variables.0[..at].iter().map(|row| row.values.len()).sum();
        let Some((rows, own)) = variables.0[at].values.split_first() else { return Ok(None) };
        let cols = self.draft.new_cols(own.len());
        for (column, col) in own.iter().zip(&cols) {
            let field = meridian_datum::Field::new(&*column.name, column.ty.clone());
            self.note_field(*col, &meridian_datum::Field { collation: column.collation, ..field });
        }
        let types = own.iter().map(|column| column.ty.clone()).collect();
        let rel = Rel::Function {
            function: SetFunction::Given(types),
            args: vec![Expr::Param { index, ty: rows.ty.clone() }],
            ordinality: false,
            cols: cols.clone(),
        };
        let column = |(column, col): (&crate::routine::Variable, &ColId)| ScopeColumn {
            name: column.name.clone(),
            expr: Expr::column(*col, column.ty.clone()),
            hidden: false,
            origin: (0, 0),
        };
        let columns = own.iter().zip(&cols).map(column).collect();
        if let Some(alias) = alias {
            return named(rel, columns, None, alias).map(Some);
        }
        let table =
            ScopeTable { alias: name.into(), schema: None, columns, invisible: false, is_optional: false };
        Ok(Some(FromItem { rel, scope: FromScope::of_table(table) }))
    }

    /// Binds a sequence as a table of one row.
    fn sequence_item(
        &mut self,
        sequence: &SequenceDesc,
        alias: Option<&ast::TableAlias>,
    ) -> Result<FromItem> {
        let id = sequence.head.id;
        self.effects.note_use(id);
        let cols = self.draft.new_cols(SEQUENCE_COLUMNS.len());
        self.reach(id, Vec::new(), &cols);
        let columns = SEQUENCE_COLUMNS.iter().zip(&cols).zip(1..);
        let mut columns: Vec<ScopeColumn> = columns
            .map(|(((name, ty), col), number)| ScopeColumn {
                name: (*name).into(),
                expr: Expr::column(*col, ty.clone()),
                hidden: false,
                origin: (id.oid(), number),
            })
            .collect();
        columns.push(tableoid(id.oid(), None));
        let function = SetFunction::Counter(id);
        let rel = Rel::Function { function, args: Vec::new(), ordinality: false, cols };
        if let Some(a) = alias {
            return named(rel, columns, None, a);
        }
        let schema = self.ctx.snapshot.schema_by_id(sequence.head.schema).map(|s| s.name.as_str().into());
        let alias = sequence.head.name.as_str().into();
        let table = ScopeTable { alias, schema, columns, invisible: false, is_optional: false };
        Ok(FromItem { rel, scope: FromScope::of_table(table) })
    }

    /// Creates a table read with new column ids, and records the dependency on the table.
    pub(super) fn get(&mut self, table: &TableRef, locking: Locking) -> Get {
        self.effects.note_table(table);
        let cols = self.draft.new_cols(table.columns.len());
        self.note_collations(table, &cols);
        let virtuals = self.draft.new_cols(table.expressions().count() + table.collated_parts().count());
        Get {
            table: table.clone(),
            alias: table.name.as_str().into(),
            cols,
            virtuals,
            locking,
            for_update: false,
            places: None,
        }
    }

    /// Binds a stored table as a FROM item.
    pub(super) fn table_item(
        &mut self,
        table: &TableRef,
        get: Get,
        schema: Option<Arc<str>>,
        alias: Option<&ast::TableAlias>,
    ) -> Result<FromItem> {
        let mut columns = table_columns(table, &get.cols);
        let key = table.key_ordinals();
        let witness = key.first().map(|o| columns[*o].expr.clone());
        columns.push(tableoid(table.id.oid(), witness));
        let cols = get.cols.clone();
        let rel = self.guarded(table, Rel::Get(Box::new(get)), &cols)?;
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => {
                let name: Arc<str> = table.name.as_str().into();
                Ok(FromItem {
                    rel,
                    scope: FromScope::of_table(ScopeTable {
                        alias: name,
                        schema,
                        columns,
                        invisible: false,
                        is_optional: false,
                    }),
                })
            }
        }
    }

    /// Records the privileges needed to read a virtual table, whether it is named as a table or as a function.
    pub(super) fn note_virtual_read(&mut self, v: &Arc<VirtualTable>) {
        if v.readers != meridian_catalog::Readers::All {
            self.effects.needs.push(Need::Virtual(v.clone()));
        }
    }

    fn virtual_item(&mut self, v: &Arc<VirtualTable>, alias: Option<&ast::TableAlias>) -> Result<FromItem> {
        self.note_virtual_read(v);
        let cols = self.draft.new_cols(v.columns.len());
        let mut columns: Vec<ScopeColumn> = v
            .columns
            .iter()
            .zip(&cols)
            .enumerate()
            .map(|(i, (c, id))| ScopeColumn {
                name: c.name.into(),
                expr: Expr::column(*id, c.ty.clone()),
                hidden: false,
                origin: (v.oid, i as i16 + 1),
            })
            .collect();
        let witness = columns.iter().find(|c| &*c.name == "oid").map(|c| c.expr.clone());
        columns.push(tableoid(v.oid, witness));
        let rel = Rel::Virtual { table: v.clone(), cols };
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => Ok(FromItem {
                rel,
                scope: FromScope::of_table(ScopeTable {
                    alias: v.name.into(),
                    schema: Some(v.schema.into()),
                    columns,
                    invisible: false,
                    is_optional: false,
                }),
            }),
        }
    }

    fn cte_item(
        &mut self,
        name: &str,
        alias: Option<&ast::TableAlias>,
        parent: &Scope<'_>,
        at: u32,
    ) -> Result<FromItem> {
        let Some(entry) = parent.cte(name) else { return Err(undefined_table(&[name.to_owned()]).at(at)) };
        let (rel, cols) = match &entry.source {
            CteSource::Materialized { index } => {
                let cols = self.draft.new_cols(entry.columns.len());
                let types = entry.columns.iter().map(|(_, t)| t.clone()).collect();
                (Rel::Cte { index: *index, cols: cols.clone(), types }, cols)
            }
            CteSource::Inline { rel, cols } => {
                self.draft.size.inline(rel)?;
                self.copy_with_new_cols(rel, cols)
            }
            CteSource::Work { index, depth } => {
                if *depth != self.nesting.subquery_depth() {
                    return Err(super::recursive::within(name, "a subquery").at(at));
                }
                let cols = self.draft.new_cols(entry.columns.len());
                let types = entry.columns.iter().map(|(_, t)| t.clone()).collect();
                (Rel::Work { index: *index, cols: cols.clone(), types }, cols)
            }
            CteSource::NoRows => {
                let message = format!("WITH query \"{name}\" does not have a RETURNING clause");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
            }
        };
        self.note_cte(&entry.source, &cols);
        let columns = entry
            .columns
            .iter()
            .zip(&cols)
            .map(|((n, ty), id)| ScopeColumn {
                name: n.clone(),
                expr: Expr::column(*id, ty.clone()),
                hidden: false,
                origin: (0, 0),
            })
            .collect();
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => Ok(FromItem {
                rel,
                scope: FromScope::of_table(ScopeTable {
                    alias: name.into(),
                    schema: None,
                    columns,
                    invisible: false,
                    is_optional: false,
                }),
            }),
        }
    }

    fn derived(
        &mut self,
        lateral: bool,
        subquery: &ast::Query,
        alias: Option<&ast::TableAlias>,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let bound = if lateral {
            let mut scope = Scope::child(parent);
            scope.from = left.clone();
            self.query(subquery, &scope)?
        } else {
            // Sibling items stay in scope as invisible, so that a reference to one gets a precise error.
            let mut scope = Scope::child(parent);
            scope.from = hide(left.clone());
            self.query(subquery, &scope)?
        };
        let columns = bound
            .columns
            .iter()
            .map(|c| ScopeColumn {
                name: c.name.as_str().into(),
                expr: Expr::column(c.col, c.ty.clone()),
                hidden: false,
                origin: c.origin,
            })
            .collect();
        match alias {
            Some(a) => named(bound.rel, columns, None, a),
            None => {
                let message = "subquery in FROM must have an alias";
                Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                    .with_hint("For example, FROM (SELECT ...) [AS] foo.")
                    .at(pos(ast::Spanned::span(subquery)).saturating_sub(1)))
            }
        }
    }
}

/// The scope entries for a stored table's columns.
pub(super) fn table_columns(table: &TableRef, cols: &[ColId]) -> Vec<ScopeColumn> {
    table
        .columns
        .iter()
        .zip(cols)
        .map(|(c, id)| ScopeColumn {
            name: super::available::scope_name(&c.name, c.hidden),
            expr: Expr::column(*id, c.ty.of_values()),
            hidden: c.hidden,
            origin: (table.id.oid(), c.id.0 as i16),
        })
        .collect()
}

/// The system column `tableoid`. It must be NULL in rows that an outer join pads; `never_null` is a NOT NULL column
/// that detects them.
fn tableoid(oid: u32, never_null: Option<Expr>) -> ScopeColumn {
    let value = Expr::Const(Datum::Int(i64::from(oid)), DataType::Oid);
    let expr = match never_null {
        None => value,
        Some(column) => Expr::Case {
            branches: vec![(Expr::IsNull { input: Box::new(column), negated: true }, value)],
            otherwise: Box::new(Expr::null(DataType::Oid)),
            ty: DataType::Oid,
        },
    };
    tableoid_column(expr)
}

/// The system column `tableoid` with a given value.
pub(super) fn tableoid_column(expr: Expr) -> ScopeColumn {
    ScopeColumn { name: "tableoid".into(), expr, hidden: true, origin: (0, 0) }
}

pub(super) fn alias_of(factor: &TableFactor) -> Option<&ast::TableAlias> {
    match factor {
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. }
        | TableFactor::NestedJoin { alias, .. } => alias.as_ref(),
        _ => None,
    }
}

/// The name by which a write knows its target: its alias, or its mark in stored SQL.
pub(super) fn target_alias(name: &ast::ObjectName, alias: Option<&ast::Ident>) -> Option<String> {
    let mark = || name.0.first()?.as_ident().filter(|first| Mark::of(&first.value).is_some());
    alias.or_else(mark).map(name_of)
}

/// Makes an alias from a relation's mark in stored SQL.
pub(super) fn marked(mark: &str) -> ast::TableAlias {
    let name = ast::Ident::with_quote('"', mark);
    ast::TableAlias { explicit: false, name, columns: Vec::new(), at: None }
}

/// The index of a transition table among the routine's variables.
pub(super) fn transition_table_index(variables: &Variables, name: &str) -> Option<usize> {
    // The names of transition tables start with a NUL byte.
    let mut tables = variables.0.iter().enumerate().filter(|(_, row)| row.name.starts_with('\0'));
    tables.find(|(_, row)| row.name[1..] == *name).map(|(at, _)| at)
}

/// Applies an alias and its column list to a FROM item.
pub(super) fn named(
    rel: Rel,
    mut columns: Vec<ScopeColumn>,
    schema: Option<Arc<str>>,
    alias: &ast::TableAlias,
) -> Result<FromItem> {
    let name: Arc<str> = name_of(&alias.name).into();
    let visible = columns.iter().filter(|c| !c.hidden).count();
    if alias.columns.len() > visible {
        let message = format!(
            "table \"{name}\" has {visible} columns available but {} columns specified",
            alias.columns.len()
        );
        return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(pos(alias.name.span)));
    }
    for (c, a) in columns.iter_mut().filter(|c| !c.hidden).zip(&alias.columns) {
        if a.data_type.is_some() {
            return Err(SqlError::unsupported("a column definition list").at(pos(a.name.span)));
        }
        c.name = name_of(&a.name).into();
    }
    Ok(FromItem {
        rel,
        scope: FromScope::of_table(ScopeTable {
            alias: name,
            schema,
            columns,
            invisible: false,
            is_optional: false,
        }),
    })
}

fn cross(left: FromItem, right: FromItem) -> Result<FromItem> {
    let lateral = is_lateral(&left.rel, &right.rel);
    let scope = left.scope.join(right.scope)?;
    let rel = Rel::Join {
        kind: JoinKind::Inner,
        left: Box::new(left.rel),
        right: Box::new(right.rel),
        on: Vec::new(),
        lateral,
    };
    Ok(FromItem { rel, scope })
}

/// Whether the right side reads columns of the left.
fn is_lateral(left: &Rel, right: &Rel) -> bool {
    let free = right.free_cols();
    !free.is_empty() && free.intersects(&left.all_cols())
}

fn hide(mut scope: FromScope) -> FromScope {
    for t in &mut scope.tables {
        t.invisible = true;
    }
    scope
}

/// The column of one side that USING names. `origin` is the column that stored SQL means.
fn using_column<'s>(
    scope: &'s FromScope,
    name: &str,
    origin: Option<(u32, i16)>,
    side: &str,
) -> Result<&'s (ScopeColumn, usize)> {
    let named = scope.columns.iter().filter(|(c, _)| *c.name == *name && !c.hidden);
    let has_origin = named.clone().any(|(c, _)| Some(c.origin) == origin);
    let mut found = None;
    for c in named.filter(|(c, _)| !has_origin || Some(c.origin) == origin) {
        if found.is_some() {
            let message = format!("common column name \"{name}\" appears more than once in {side} table");
            return Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message));
        }
        found = Some(c);
    }
    found.ok_or_else(|| {
        let message = format!("column \"{name}\" specified in USING clause does not exist in {side} table");
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

/// Splits a condition at AND.
pub(crate) fn conjuncts(e: Expr) -> Vec<Expr> {
    match e {
        Expr::And(parts) => parts,
        Expr::Const(Datum::Bool(true), _) => Vec::new(),
        other => vec![other],
    }
}
