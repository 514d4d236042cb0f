//! INSERT.

use std::collections::HashMap;

use meridian_catalog::{Identity, IndexId, Mark, Part, PolicyCommand, Sql, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{self, ConflictTarget, OnConflictAction, OnInsert, SetExpr, TableObject};

use super::expr::{Clause, Cx, position, strip_nested};
use super::from::{table_columns, target_alias};
use super::part::{Assigned, Place};
use super::query::Consumer;
use super::returning::{Changes, Returned, Returning};
use super::scope::{FromScope, Scope, ScopeTable};
use super::view_write::Write;
use super::{At, Binder, BoundQuery, names_of, pos, position_of};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, LogicalConflict, LogicalConflictUpdate, LogicalModify, Rel};
use crate::parse::Overriding;
use crate::walk::any_expr;

impl Binder<'_> {
    pub(super) fn insert(&mut self, i: &ast::Insert, parent: &Scope<'_>) -> Result<BoundQuery> {
        if i.or.is_some()
            || i.ignore
            || i.overwrite
            || i.replace_into
            || i.partitioned.is_some()
            || i.insert_alias.is_some()
            || !i.assignments.is_empty()
            || i.multi_table_insert_type.is_some()
        {
            return Err(SqlError::unsupported("this form of INSERT"));
        }
        let TableObject::TableName(name) = &i.table else {
            return Err(SqlError::unsupported("INSERT into something other than a table"));
        };
        let table = self.target(name, Write::Insert)?;
        let alias = target_alias(name, i.table_alias.as_ref().map(|a| &a.alias));
        let mut columns = self.insert_columns(&table, &i.columns, parent)?;
        columns.extend(self.dumped_region(&table, i, columns.len()));
        let target = self.reach_target(&table);
        self.need_computing(&table, None)?;
        let overriding = self.clauses.overriding(position_of(name));
        let listed = !i.columns.is_empty();
        let (input, mut given) =
            self.insert_source(&table, &columns, listed, overriding, i.source.as_deref(), parent)?;
        self.effects.accesses.target_inserts(target, given.iter().map(|(ordinal, _)| *ordinal));
        if overriding == Some(Overriding::User) {
            given.retain(|(ordinal, _)| table.columns[*ordinal].identity.is_none());
        }
        let row = self.insert_row(&table, given)?;
        let routed = table.partitioning.is_some();
        let new_cols = self.row_cols(&table, routed);
        let mut checks = self.checks(&table, &new_cols, routed)?;
        let mut on_conflict = match &i.on {
            None => None,
            Some(OnInsert::OnConflict(c)) => {
                Some(self.on_conflict((&table, target), alias.clone(), c, parent)?)
            }
            Some(_) => return Err(SqlError::unsupported("ON DUPLICATE KEY UPDATE")),
        };
        self.effects.accesses.target_known_as(target, &new_cols);
        let updates = on_conflict.as_ref().is_some_and(|c| c.update.is_some());
        let changes = if updates { Changes::Upserts } else { Changes::Inserts };
        let others = FromScope::default();
        let rows =
            Returned { changes, table: &table, alias, reached: target, cols: &new_cols, read: &[], others };
        let Returning { exprs: returning, change, columns: out } =
            self.returning(i.returning.as_deref(), rows, parent)?;
        let reads = self.effects.accesses.reads_target(target);
        let written = |b: &mut Self| b.policy_checks(&table, &new_cols, PolicyCommand::Insert, reads);
        checks.extend(self.behind_view(written)?);
        if let Some(update) = on_conflict.as_mut().and_then(|c| c.update.as_mut()) {
            let cols = &update.old_cols;
            for command in [PolicyCommand::Update].into_iter().chain(reads.then_some(PolicyCommand::Select)) {
                update.allowed.extend(self.behind_view(|b| b.merged_rows(&table, cols, command))?);
            }
            self.draft.marks.forget(cols);
            update.checks =
                self.behind_view(|b| b.policy_checks(&table, cols, PolicyCommand::Update, reads))?;
        }
        let view_checks = self.view_checks(&table, &new_cols)?;
        let routing = routed.then(|| self.routing_of_new(&table, &input, &row, updates)).transpose()?;
        let action = LogicalAction::Insert { input, row, on_conflict };
        let m = LogicalModify { table, action, new_cols, checks, view_checks, returning, change, routing };
        Ok(self.modify(m, out))
    }

    /// The place of the extra value in a row of `pg_dump --inserts`, which sees the hidden region as the last column.
    /// A dump's script empties the search path. Any other session gets the error for too many values.
    fn dumped_region(&self, table: &TableRef, i: &ast::Insert, columns: usize) -> Option<Place> {
        let ordinal = table.hidden_region()?;
        let SetExpr::Values(values) = &*i.source.as_ref()?.body else { return None };
        let is_dumped = self.ctx.search_path.is_empty()
            && self.ctx.unquoted_body.is_none()
            && self.written.is_none()
            && i.columns.is_empty()
            && values.rows.first()?.content.len() == columns + 1;
        is_dumped.then(|| Place::column(ordinal, table.columns[ordinal].ty.clone(), 0))
    }

    /// Resolves the column list. Without one, the targets are the visible columns in order.
    pub(super) fn insert_columns(
        &mut self,
        table: &TableRef,
        names: &[ast::ObjectName],
        parent: &Scope<'_>,
    ) -> Result<Vec<Place>> {
        let whole = |ordinal: usize| Place::column(ordinal, table.columns[ordinal].ty.clone(), 0);
        if names.is_empty()
            && let Some(view) = &self.written
        {
            return Ok(view.first_ordinals().map(whole).collect());
        }
        if names.is_empty() {
            return Ok((0..table.columns.len()).filter(|i| !table.columns[*i].hidden).map(whole).collect());
        }
        let mut out: Vec<Place> = Vec::with_capacity(names.len());
        for n in names {
            let place = self.place(table, n, parent)?;
            let is_taken =
                |known: &Place| known.ordinal == place.ordinal && (known.is_whole() || place.is_whole());
            if out.iter().any(is_taken) {
                let message =
                    format!("column \"{}\" specified more than once", table.columns[place.ordinal].name);
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message).at(place.at));
            }
            out.push(place);
        }
        Ok(out)
    }

    /// Combines the values for elements or fields of a column into one value per column.
    pub(super) fn combine_parts(
        &mut self,
        table: &TableRef,
        values: Vec<(Place, Expr)>,
    ) -> Result<Vec<(usize, Expr)>> {
        let old = |ordinal: usize| Expr::null(table.columns[ordinal].ty.of_values());
        let mut out = Assigned::default();
        for value in values {
            out.add(self, table, value, &old)?;
        }
        out.finish(self, table)
    }

    /// Binds the source. Returns its plan, and for each target column's ordinal an expression over that plan.
    fn insert_source(
        &mut self,
        table: &TableRef,
        columns: &[Place],
        listed: bool,
        overriding: Option<Overriding>,
        source: Option<&ast::Query>,
        parent: &Scope<'_>,
    ) -> Result<(Rel, Vec<(usize, Expr)>)> {
        let Some(q) = source else { return Ok((Rel::single_row(), Vec::new())) };
        let as_select = self.values_with_sets(q)?;
        let q = as_select.as_ref().unwrap_or(q);
        if let SetExpr::Values(v) = &*q.body
            && q.with.is_none()
            && q.order_by.is_none()
            && q.limit_clause.is_none()
            && q.fetch.is_none()
        {
            return self.insert_values(table, columns, listed, overriding, v, parent);
        }
        let type_of = |place: &Place| match &table.columns[place.ordinal].ty {
            own if own.is_commit_timestamp() => own.clone(),
            _ => place.ty.base(),
        };
        let types: Vec<_> = columns.iter().map(type_of).collect();
        let bound = self.query_for(Consumer::Insert(&types), q, parent)?;
        if let Some(findings) = &mut self.findings {
            findings.note_types(q, &bound.columns.iter().map(|c| c.ty.clone()).collect::<Vec<_>>());
        }
        let at = pos(ast::Spanned::span(q));
        self.check_width(columns, listed, bound.columns.len(), at)?;
        let mut given = Vec::with_capacity(bound.columns.len());
        for (place, c) in columns.iter().zip(&bound.columns) {
            check_insertable(&table.columns[place.ordinal], overriding)?;
            let value = self.assign_to(place, table, Expr::column(c.col, c.ty.clone()), at)?;
            given.push((place.clone(), value));
        }
        Ok((bound.rel, self.combine_parts(table, given)?))
    }

    pub(super) fn check_width(&self, columns: &[Place], listed: bool, width: usize, at: u32) -> Result<()> {
        if width > columns.len() {
            if let Some(view) = self.written.as_ref().filter(|_| !listed) {
                view.column_at(columns.len())?;
            }
            let message = "INSERT has more expressions than target columns";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        if listed && width < columns.len() {
            let message = "INSERT has more target columns than expressions";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(columns[width].at));
        }
        Ok(())
    }

    /// Rewrites a single VALUES row that calls a set-returning function into the equivalent SELECT.
    fn values_with_sets(&self, q: &ast::Query) -> Result<Option<ast::Query>> {
        let SetExpr::Values(values) = &*q.body else { return Ok(None) };
        let [row] = values.rows.as_slice() else { return Ok(None) };
        let is_set = |e: &ast::Expr| match e {
            ast::Expr::Function(f) => super::func::call_syntax(f).is_ok_and(|call| {
                super::table_function::is_set_returning(&call.name) || self.yields_rows(&call.written)
            }),
            _ => false,
        };
        // DEFAULT has no meaning in a select list.
        if !any_expr(&row.content, is_set) || row.content.iter().any(is_default) {
            return Ok(None);
        }
        let mut query = q.clone();
        query.body = crate::parse::parse_stored("SELECT 1")?.query().expect("it is a query").body.clone();
        if let SetExpr::Select(select) = &mut *query.body {
            select.projection = row.content.iter().cloned().map(ast::SelectItem::UnnamedExpr).collect();
        }
        Ok(Some(query))
    }

    fn insert_values(
        &mut self,
        table: &TableRef,
        columns: &[Place],
        listed: bool,
        overriding: Option<Overriding>,
        v: &ast::Values,
        parent: &Scope<'_>,
    ) -> Result<(Rel, Vec<(usize, Expr)>)> {
        let expanded = self.without_stars(v, parent)?;
        let v = expanded.as_deref().unwrap_or(v);
        let width = v.rows.first().map_or(0, |r| r.content.len());
        let mut defaults: HashMap<usize, Expr> = HashMap::new();
        let mut rows = Vec::with_capacity(v.rows.len());
        for r in &v.rows {
            if r.content.len() != width {
                let message = "VALUES lists must all be the same length";
                return Err(
                    SqlError::new(SqlState::SYNTAX_ERROR, message).at(r.content.first().map_or(0, position))
                );
            }
            let extra = r.content.get(columns.len()).map_or(0, position);
            self.check_width(columns, listed, width, extra)?;
            let mut row = Vec::with_capacity(width);
            for (place, e) in columns.iter().zip(&r.content) {
                let desc = &table.columns[place.ordinal];
                if self.takes_default(e)? {
                    place.refuse_default()?;
                    let default = match defaults.get(&place.ordinal) {
                        Some(d) => d.clone(),
                        None => {
                            let d = super::home_key::at_home(table, desc, self.written_default(table, desc)?);
                            defaults.insert(place.ordinal, d.clone());
                            d
                        }
                    };
                    row.push(default);
                    continue;
                }
                check_insertable(desc, overriding)?;
                let bound = self.column_value(e, &desc.ty, &mut Cx::new(parent, Clause::Values))?;
                row.push(self.assign_to(place, table, bound, position(e))?);
            }
            rows.push(row);
        }
        let cols = self.draft.new_cols(width);
        let given = columns
            .iter()
            .zip(&cols)
            .map(|(place, c)| (place.clone(), Expr::column(*c, place.ty.base())))
            .collect();
        let given = self.combine_parts(table, given)?;
        Ok((Rel::Values { cols, rows }, given))
    }

    /// `true` if a column is assigned DEFAULT. Nodes of version 5 refuse it in parentheses.
    pub(super) fn takes_default(&self, e: &ast::Expr) -> Result<bool> {
        if is_default(e) && matches!(e, ast::Expr::Nested(_)) {
            self.check_stored_call("DEFAULT in parentheses", position(e))?;
        }
        Ok(is_default(e))
    }

    /// Builds a full row from the given values and the defaults of the other columns.
    pub(super) fn insert_row(&mut self, table: &TableRef, given: Vec<(usize, Expr)>) -> Result<Vec<Expr>> {
        let mut row: Vec<Option<Expr>> = vec![None; table.columns.len()];
        for (o, e) in given {
            row[o] = Some(e);
        }
        let mut out = Vec::with_capacity(row.len());
        for (e, c) in row.into_iter().zip(&table.columns) {
            out.push(match e {
                Some(e) => e,
                None => super::home_key::at_home(table, c, self.written_default(table, c)?),
            });
        }
        Ok(out)
    }

    fn on_conflict(
        &mut self,
        (table, target): (&TableRef, usize),
        alias: Option<String>,
        c: &ast::OnConflict,
        parent: &Scope<'_>,
    ) -> Result<LogicalConflict> {
        if table.notes.triggers.iter().any(|trigger| trigger.time == meridian_catalog::TriggerTime::Instead)
            && c.conflict_target.is_some()
        {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        let cols = self.draft.new_cols(table.columns.len());
        let arbiters = match &c.conflict_target {
            None => None,
            Some(ConflictTarget::Columns(names)) => {
                Some(self.arbiters(table, alias.clone(), names, &cols)?)
            }
            Some(ConflictTarget::OnConstraint(name)) => Some(self.arbiter_by_name(table, name)?),
        };
        // A conflict reveals the values of the arbiter's columns, so they require the SELECT privilege.
        let indexes = arbiters.iter().flatten().filter_map(|id| table.index(*id));
        let ordinals = indexes.flat_map(|index| {
            index
                .columns
                .iter()
                .filter_map(|part| table.columns.iter().position(|c| c.id == part.column && !c.hidden))
        });
        self.effects.accesses.read.extend(ordinals.map(|ordinal| cols[ordinal]));
        self.effects.accesses.target_known_as(target, &cols);
        super::arbiter::refuse_deferrable(table, arbiters.as_deref())?;
        let update = match &c.action {
            OnConflictAction::DoNothing => None,
            OnConflictAction::DoUpdate(u) => {
                if arbiters.is_none() {
                    let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message)
                        .with_hint("For example, ON CONFLICT (column_name)."));
                }
                let excludes = |id: &IndexId| table.index(*id).is_some_and(|i| i.excluded.is_some());
                if arbiters.iter().flatten().any(excludes) {
                    let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
                }
                Some(self.conflict_update((table, target), alias, u, parent)?)
            }
        };
        Ok(LogicalConflict { arbiters, update })
    }

    fn arbiter_by_name(&self, table: &TableRef, name: &ast::ObjectName) -> Result<Vec<IndexId>> {
        let parts = names_of(name)?;
        let wanted = parts.last().map_or("", String::as_str);
        let constraints = || table.all_indexes().filter(|i| i.constraint_oid.is_some());
        // A body by number has a mark, whose lower half is the constraint's oid, or 0 for the primary key.
        if let Some(Mark::Reference(number)) = Mark::of(wanted)
            && let Some(index) = constraints().find(|i| match number as u32 {
                0 => table.is_key(i),
                oid => i.constraint_oid == Some(oid),
            })
        {
            return Ok(vec![index.id]);
        }
        // That of an earlier release has a name, which may have changed, and a reference.
        let refs = self.resolver.own_body().and_then(|body| body.sql()).map_or(&[][..], |sql| &sql.refs);
        let referred = constraints().filter(|i| {
            let part =
                if table.is_key(i) { Some(Sql::PRIMARY_KEY) } else { i.constraint_oid.map(Part::Constraint) };
            part.is_some_and(|part| refs.contains(&(table.id.into(), part)))
        });
        let only = <[_; 1]>::try_from(referred.collect::<Vec<_>>()).ok().map(|[only]| only);
        match only.or_else(|| constraints().find(|i| i.name == wanted)) {
            Some(i) => Ok(vec![i.id]),
            None => {
                let message = format!("constraint \"{wanted}\" for table \"{}\" does not exist", table.name);
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        }
    }

    fn conflict_update(
        &mut self,
        (table, target): (&TableRef, usize),
        alias: Option<String>,
        u: &ast::DoUpdate,
        parent: &Scope<'_>,
    ) -> Result<LogicalConflictUpdate> {
        let old_cols: Vec<ColId> = self.draft.new_cols(table.columns.len());
        let excluded_cols: Vec<ColId> = self.draft.new_cols(table.columns.len());
        let mark_col = self.draft.new_col();
        if self.reads_marks(table) {
            self.draft.marks.note_column(&old_cols, mark_col);
        }
        self.note_collations(table, &excluded_cols);
        // An unqualified name is ambiguous, since both rows have it.
        let mut excluded = FromScope::of_table(ScopeTable {
            alias: "excluded".into(),
            schema: None,
            columns: table_columns(table, &excluded_cols),
            invisible: false,
            is_optional: false,
        });
        if self.written.is_some() {
            excluded = self.written_scope(table, Some("excluded".into()), &excluded_cols)?.0;
        }
        let mut scope = Scope::child(parent);
        // A target named `excluded` is an error only if the name is referenced.
        scope.from = self.written_scope(table, alias, &old_cols)?.0.beside(excluded);
        self.effects.accesses.target_known_as(target, &old_cols);
        self.effects.accesses.target_known_as(target, &excluded_cols);
        let assignments = self.assignments(table, &u.assignments, &scope, &old_cols)?;
        let changed: Vec<usize> = assignments.iter().map(|(ordinal, _)| *ordinal).collect();
        self.need_computing(table, Some(&changed))?;
        self.effects.accesses.target_updates(target, changed.into_iter());
        let filter = match &u.selection {
            Some(w) => Some(self.condition(w, &mut Cx::new(&scope, Clause::Where))?),
            None => None,
        };
        Ok(LogicalConflictUpdate {
            old_cols,
            excluded_cols,
            mark_col,
            assignments,
            filter,
            allowed: Vec::new(),
            checks: Vec::new(),
        })
    }
}

/// Refuses an explicit value for a generated column, or for a GENERATED ALWAYS identity without OVERRIDING.
pub(super) fn check_insertable(
    column: &meridian_catalog::ColumnDesc,
    overriding: Option<Overriding>,
) -> Result<()> {
    if column.generated {
        let message = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
        return Err(SqlError::new(SqlState::GENERATED_ALWAYS, message)
            .with_detail(format!("Column \"{}\" is a generated column.", column.name)));
    }
    if column.identity == Some(Identity::Always) && overriding.is_none() {
        let message = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
        return Err(SqlError::new(SqlState::GENERATED_ALWAYS, message)
            .with_detail(format!(
                "Column \"{}\" is an identity column defined as GENERATED ALWAYS.",
                column.name
            ))
            .with_hint("Use OVERRIDING SYSTEM VALUE to override."));
    }
    Ok(())
}

/// `true` for the keyword DEFAULT, which sqlparser reads as an identifier.
pub(super) fn is_default(e: &ast::Expr) -> bool {
    matches!(strip_nested(e), ast::Expr::Identifier(i) if i.quote_style.is_none() && i.value.eq_ignore_ascii_case("default"))
}
