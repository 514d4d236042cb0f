//! UPDATE and DELETE.

use meridian_catalog::{Identity, Object, PolicyCommand, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use sqlparser::ast::{self, AssignmentTarget, FromTable, TableFactor, UpdateTableFromKind};

use super::current_of::cursor_of;
use super::expr::{Clause, Cx, position, strip_nested};
use super::from::{conjuncts, target_alias};
use super::func::is_row_constructor;
use super::part::{Assigned, Place};
use super::returning::{Changes, Returned, Returning};
use super::scope::{FromScope, Scope};
use super::view_query::behind_barrier;
use super::view_write::Write;
use super::{At, Binder, BoundQuery, position_of};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, LogicalModify, Rel};
use crate::physical::JoinKind;

impl Binder<'_> {
    pub(super) fn update(&mut self, u: &ast::Update, parent: &Scope<'_>) -> Result<BoundQuery> {
        if u.or.is_some() || u.limit.is_some() || !u.order_by.is_empty() || u.output.is_some() {
            return Err(SqlError::unsupported("this form of UPDATE"));
        }
        if !u.table.joins.is_empty() {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "syntax error: UPDATE of a join"));
        }
        let (table, alias, routed) = self.write_target(&u.table.relation, Write::Update)?;
        let postponed = self.draft.postponed.begin(&[]);
        let (mut rel, old_cols) = self.postponed_target(&table, routed, Locking::UPDATE)?;
        self.force_index_of_target(&u.table.relation, &rel, routed)?;
        let reached = self.reach_target(&table);
        self.effects.accesses.target_known_as(reached, &old_cols);
        let (target, shown) = self.written_scope(&table, alias.clone(), &old_cols)?;
        let from = match &u.from {
            None => &[][..],
            Some(UpdateTableFromKind::BeforeSet(f) | UpdateTableFromKind::AfterSet(f)) => f,
        };
        let (joined, others) = self.other_tables(from, parent)?;
        let mut scope = Scope::child(parent);
        scope.from = target.join(others.clone())?;
        let assignments = self.assignments(&table, &u.assignments, &scope, &old_cols)?;
        let changed: Vec<usize> = assignments.iter().map(|(ordinal, _)| *ordinal).collect();
        self.need_computing(&table, Some(&changed))?;
        self.effects.accesses.target_updates(reached, changed.into_iter());
        let selected = self.selection(u.selection.as_ref(), &table, &old_cols, &scope)?;
        self.bind_postponed(&mut rel, postponed, &selected)?;
        let read = routed.then(|| super::routing::partitions_read(&rel));
        let new_cols = self.row_cols(&table, routed);
        self.effects.accesses.target_known_as(reached, &new_cols);
        let mut checks = self.checks(&table, &new_cols, routed)?;
        let rows = Returned {
            changes: Changes::Updates,
            table: &table,
            alias,
            reached,
            cols: &new_cols,
            read: &old_cols,
            others,
        };
        let Returning { exprs: returning, change, columns: out } =
            self.returning(u.returning.as_deref(), rows, parent)?;
        let reads = self.effects.accesses.reads_target(reached);
        let written = |b: &mut Self| b.policy_checks(&table, &new_cols, PolicyCommand::Update, reads);
        checks.extend(self.behind_view(written)?);
        let rel = self.writable_rows(&table, (rel, &old_cols), Some(PolicyCommand::Update), reads, shown)?;
        let rel = cross(rel, joined).filter(selected);
        let view_checks = self.view_checks(&table, &new_cols)?;
        let routing = read.map(|read| self.routing_of_read(&table, &read, Some(&assignments))).transpose()?;
        let action = LogicalAction::Update { input: rel, old_cols, assignments };
        let m = LogicalModify { table, action, new_cols, checks, view_checks, returning, change, routing };
        Ok(self.modify(m, out))
    }

    pub(super) fn delete(&mut self, d: &ast::Delete, parent: &Scope<'_>) -> Result<BoundQuery> {
        if !d.tables.is_empty() || !d.order_by.is_empty() || d.limit.is_some() || d.output.is_some() {
            return Err(SqlError::unsupported("this form of DELETE"));
        }
        let (FromTable::WithFromKeyword(tables) | FromTable::WithoutKeyword(tables)) = &d.from;
        let [only] = tables.as_slice() else {
            return Err(SqlError::unsupported("DELETE from several tables"));
        };
        if !only.joins.is_empty() {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "syntax error: DELETE from a join"));
        }
        let (table, alias, routed) = self.write_target(&only.relation, Write::Delete)?;
        let postponed = self.draft.postponed.begin(&[]);
        let (mut rel, old_cols) = self.postponed_target(&table, routed, Locking::ROW)?;
        self.force_index_of_target(&only.relation, &rel, routed)?;
        let reached = self.reach_target(&table);
        self.effects.accesses.target_known_as(reached, &old_cols);
        self.effects.accesses.target_deletes(reached);
        let (target, shown) = self.written_scope(&table, alias.clone(), &old_cols)?;
        let using = d.using.as_deref().unwrap_or(&[]);
        let (joined, others) = self.other_tables(using, parent)?;
        let mut scope = Scope::child(parent);
        scope.from = target.join(others.clone())?;
        let selected = match d.selection.as_ref() {
            Some(condition) if self.is_expiry => vec![self.expiry_condition(condition, &table, &old_cols)?],
            selection => self.selection(selection, &table, &old_cols, &scope)?,
        };
        self.bind_postponed(&mut rel, postponed, &selected)?;
        let read = routed.then(|| super::routing::partitions_read(&rel));
        let rows = Returned {
            changes: Changes::Deletes,
            table: &table,
            alias,
            reached,
            cols: &old_cols,
            read: &old_cols,
            others,
        };
        let Returning { exprs: returning, change, columns: out } =
            self.returning(d.returning.as_deref(), rows, parent)?;
        let reads = self.effects.accesses.reads_target(reached);
        let rel = self.writable_rows(&table, (rel, &old_cols), Some(PolicyCommand::Delete), reads, shown)?;
        let rel = cross(rel, joined).filter(selected);
        let new_cols = old_cols.clone();
        let action = LogicalAction::Delete { input: rel, old_cols };
        let (checks, view_checks) = (Vec::new(), Vec::new());
        let routing = read.map(|read| self.routing_of_read(&table, &read, None)).transpose()?;
        let m = LogicalModify { table, action, new_cols, checks, view_checks, returning, change, routing };
        Ok(self.modify(m, out))
    }

    /// Returns the target table, its alias, and whether the write goes to its partitions.
    fn write_target(&mut self, t: &TableFactor, write: Write) -> Result<(TableRef, Option<String>, bool)> {
        let TableFactor::Table { name, alias, args: None, sample, with_ordinality, .. } = t else {
            return Err(SqlError::unsupported("a write to something other than a table"));
        };
        // sqlparser reads a target like any item of FROM.
        let misplaced = [
            (sample.is_some(), "TABLESAMPLE"),
            (*with_ordinality, "WITH ORDINALITY"),
            (alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()), "a list of column aliases"),
        ];
        if let Some((_, clause)) = misplaced.into_iter().find(|(is_given, _)| *is_given) {
            let message = format!("syntax error: {clause} is not allowed on the target of UPDATE or DELETE");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position_of(name)));
        }
        let table = self.target(name, write)?;
        let routed = self.is_routed(&table, name)?;
        Ok((table, target_alias(name, alias.as_ref().map(|a| &a.name)), routed))
    }

    /// [`Binder::locked_target`] of a write whose WHERE clause may rule out partitions.
    fn postponed_target(
        &mut self,
        table: &TableRef,
        routed: bool,
        locking: Locking,
    ) -> Result<(Rel, Vec<ColId>)> {
        self.behind_view(|b| {
            if routed {
                b.postponed_rows(table, locking, true)
            } else {
                b.locked_target(table, false, locking)
            }
        })
    }

    /// Plans a locking read of the target's rows. The caller applies the policies.
    pub(super) fn locked_target(
        &mut self,
        table: &TableRef,
        routed: bool,
        locking: Locking,
    ) -> Result<(Rel, Vec<ColId>)> {
        if routed {
            return self.all_partition_rows(table, locking, true);
        }
        if let Some(Object::View(view)) = self.ctx.snapshot.object(table.id.into()).cloned() {
            // The view has INSTEAD OF triggers. Their own statements lock the rows that they change.
            let item = self.view_item(&view, None, 0)?;
            self.effects.accesses.reached_as_target();
            let columns: Vec<_> = item.scope.tables.into_iter().flat_map(|t| t.columns).collect();
            let cols = self.draft.new_cols(columns.len());
            let exprs = cols.iter().copied().zip(columns.into_iter().map(|column| column.expr)).collect();
            return Ok((Rel::Project { input: Box::new(item.rel), exprs }, cols));
        }
        let mut get = self.get(table, locking);
        get.for_update = true;
        let cols = get.cols.clone();
        if self.reads_marks(table) {
            self.add_mark(&mut get);
        }
        Ok((Rel::Get(Box::new(get)), cols))
    }

    /// Filters the target's rows by its policies and by the conditions of the views written through. If the write
    /// `reads` a column, the SELECT policies apply too. MERGE has no `command`, because it fails at a refused row.
    pub(super) fn writable_rows(
        &mut self,
        table: &TableRef,
        (rel, cols): (Rel, &[ColId]),
        command: Option<PolicyCommand>,
        reads: bool,
        of_views: Vec<Expr>,
    ) -> Result<Rel> {
        let commands: Vec<_> = command.into_iter().chain(reads.then_some(PolicyCommand::Select)).collect();
        let rel = self.behind_view(|b| b.guarded_for(table, rel, cols, &commands))?;
        Ok(behind_barrier(rel.filter(of_views), self.is_behind_barrier()))
    }

    /// The conjuncts of WHERE.
    fn selection(
        &mut self,
        clause: Option<&ast::Expr>,
        table: &TableRef,
        cols: &[ColId],
        scope: &Scope<'_>,
    ) -> Result<Vec<Expr>> {
        let Some(clause) = clause else { return Ok(Vec::new()) };
        Ok(conjuncts(match cursor_of(clause) {
            Some(cursor) => self.current_of(cursor, table, cols)?,
            None => self.condition(clause, &mut Cx::new(scope, Clause::Where))?,
        }))
    }

    /// Binds the FROM clause of an UPDATE or the USING clause of a DELETE.
    fn other_tables(
        &mut self,
        items: &[ast::TableWithJoins],
        parent: &Scope<'_>,
    ) -> Result<(Option<Rel>, FromScope)> {
        if items.is_empty() {
            return Ok((None, FromScope::default()));
        }
        let others = self.bind_from_clause(items, parent)?;
        Ok((Some(others.rel), others.scope))
    }

    /// Binds `SET a = 1, (b, c) = (2, 3)` to column ordinals and values. An assignment to an element or field is merged
    /// into the column's old value.
    pub(super) fn assignments(
        &mut self,
        table: &TableRef,
        list: &[ast::Assignment],
        scope: &Scope<'_>,
        old_cols: &[ColId],
    ) -> Result<Vec<(usize, Expr)>> {
        let old = |ordinal: usize| Expr::column(old_cols[ordinal], table.columns[ordinal].ty.of_values());
        let mut out = Assigned::default();
        for a in list {
            match &a.target {
                AssignmentTarget::ColumnName(name) => {
                    let value = self.assignment(table, name, &a.value, scope)?;
                    out.add(self, table, value, &old)?;
                }
                AssignmentTarget::Tuple(names) => {
                    if let Some(values) = self.expanded_row(&a.value, scope)? {
                        for value in self.assign_row(table, names, values, position(&a.value), scope)? {
                            out.add(self, table, value, &old)?;
                        }
                        continue;
                    }
                    let values = row_items(&a.value)?.unwrap_or_else(|| vec![&a.value]);
                    if values.len() != names.len() {
                        return Err(row_mismatch(names));
                    }
                    for (n, v) in names.iter().zip(values) {
                        let value = self.assignment(table, n, v, scope)?;
                        out.add(self, table, value, &old)?;
                    }
                }
            }
        }
        out.finish(self, table)
    }

    /// The values of `(SELECT x, y ...)` and of `ROW(t.*)`, whose number only binding tells.
    fn expanded_row(&mut self, e: &ast::Expr, scope: &Scope<'_>) -> Result<Option<Vec<Expr>>> {
        let mut cx = Cx::new(scope, Clause::UpdateSource);
        match strip_nested(e) {
            ast::Expr::Subquery(q) => self.row_of_subquery(q, &mut cx).map(Some),
            ast::Expr::Function(f) if is_row_constructor(f) && has_star(f) => {
                Ok(Some(match self.expr(e, &mut cx)? {
                    Expr::Row(values) => values,
                    row => self.fields(&row, position(e))?.into_iter().map(|field| field.expr).collect(),
                }))
            }
            _ => Ok(None),
        }
    }

    /// Assigns the values of a row to a list of columns.
    fn assign_row(
        &mut self,
        table: &TableRef,
        names: &[ast::ObjectName],
        values: Vec<Expr>,
        at: u32,
        scope: &Scope<'_>,
    ) -> Result<Vec<(Place, Expr)>> {
        if values.len() != names.len() {
            return Err(row_mismatch(names));
        }
        let mut out = Vec::with_capacity(names.len());
        for (name, value) in names.iter().zip(values) {
            let place = self.place(table, name, scope)?;
            refuse_generated(table, place.ordinal, name)?;
            let value = self.assign_to(&place, table, value, at)?;
            out.push((place, value));
        }
        Ok(out)
    }

    fn assignment(
        &mut self,
        table: &TableRef,
        name: &ast::ObjectName,
        value: &ast::Expr,
        scope: &Scope<'_>,
    ) -> Result<(Place, Expr)> {
        let place = self.place(table, name, scope)?;
        if self.takes_default(value)? {
            place.refuse_default()?;
            let default = self.assigned_default(table, &table.columns[place.ordinal])?;
            return Ok((place, default));
        }
        if !self.overrides_identity(&table.columns[place.ordinal]) {
            refuse_generated(table, place.ordinal, name)?;
        }
        let bound = self.column_value(
            value,
            &table.columns[place.ordinal].ty,
            &mut Cx::new(scope, Clause::UpdateSource),
        )?;
        let value = self.assign_to(&place, table, bound, position(value))?;
        Ok((place, value))
    }
}

fn cross(target: Rel, others: Option<Rel>) -> Rel {
    let Some(others) = others else { return target };
    let (left, right) = (Box::new(target), Box::new(others));
    Rel::Join { kind: JoinKind::Inner, left, right, on: Vec::new(), lateral: false }
}

/// Refuses an explicit value for a generated column or a GENERATED ALWAYS identity.
fn refuse_generated(table: &TableRef, ordinal: usize, name: &ast::ObjectName) -> Result<()> {
    let column = &table.columns[ordinal];
    if column.identity != Some(Identity::Always) && !column.generated {
        return Ok(());
    }
    let message = format!("column \"{}\" can only be updated to DEFAULT", column.name);
    let what = if column.generated {
        "a generated column"
    } else {
        "an identity column defined as GENERATED ALWAYS"
    };
    let detail = format!("Column \"{}\" is {what}.", column.name);
    Err(SqlError::new(SqlState::GENERATED_ALWAYS, message).with_detail(detail).at(position_of(name)))
}

/// `true` if an item of `ROW(...)` is `t.*` or `(value).*`.
fn has_star(row: &ast::Function) -> bool {
    super::func::marked_rows(row).is_some()
        || super::func::call_syntax(row).is_ok_and(|call| call.args.into_iter().any(super::row::is_expanded))
}

/// The items of `(1, 2)` and of `ROW(1, 2)`; `None` for anything else.
fn row_items(e: &ast::Expr) -> Result<Option<Vec<&ast::Expr>>> {
    match strip_nested(e) {
        ast::Expr::Tuple(values) => Ok(Some(values.iter().collect())),
        ast::Expr::Function(f) if is_row_constructor(f) => Ok(Some(super::func::call_syntax(f)?.args)),
        _ => Ok(None),
    }
}

fn row_mismatch(names: &[ast::ObjectName]) -> SqlError {
    let message = "number of columns does not match number of values";
    SqlError::new(SqlState::SYNTAX_ERROR, message).at(names.first().map_or(0, position_of))
}
