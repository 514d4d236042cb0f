//! The parts common to all writes: the target table, defaults and checks.

use meridian_catalog::{ColumnDesc, Object, ObjectId, ROW_REGION, Relation, TableRef};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState};
use sqlparser::ast;

use super::expr::{Clause, Cx, position};
use super::from::{table_columns, tableoid_column};
use super::query::OutCol;
use super::scope::{FromScope, Scope, ScopeTable};
use super::view_write::Write;
use super::virtual_column::VirtualColumns;
use super::{At, Binder, BoundQuery, name_of, names_of, pos, position_of};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalModify, Rel};

impl Binder<'_> {
    /// Binds an INSERT, UPDATE, DELETE or MERGE, at the top level or in WITH.
    pub(crate) fn write(&mut self, s: &ast::Statement, scope: &Scope<'_>) -> Result<BoundQuery> {
        // Writes can nest through WITH, and each has its own target view.
        let outer = self.written.take();
        let bound = match s {
            ast::Statement::Insert(i) => self.insert(i, scope),
            ast::Statement::Update(u) => self.update(u, scope),
            ast::Statement::Delete(d) => self.delete(d, scope),
            ast::Statement::Merge(m) => self.merge(m, scope),
            _ => Err(SqlError::unsupported("this statement inside a query")),
        };
        self.written = outer;
        let mut bound = bound?;
        self.expand_target(&mut bound.rel)?;
        Ok(bound)
    }

    pub(super) fn target(&mut self, name: &ast::ObjectName, write: Write) -> Result<TableRef> {
        let parts = names_of(name)?;
        let at = position_of(name);
        if let [single] = parts.as_slice()
            && super::from::transition_table_index(self.ctx.variables, single).is_some()
        {
            let message = format!("relation \"{single}\" cannot be the target of a modifying statement");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if let Some(Relation::Object(Object::View(view))) = self.resolver.find_relation(&parts)? {
            return self.written_view(&view, write);
        }
        let table = self.resolver.stored_table(&parts, at).map_err(|e| {
            if e.state == SqlState::INSUFFICIENT_PRIVILEGE {
                let what = parts.last().map_or("", String::as_str);
                SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("permission denied for table {what}"))
            } else {
                e
            }
        })?;
        if table.materialized.is_some() {
            let message = format!("cannot change materialized view \"{}\"", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        self.effects.note_table(&table);
        Ok(self.with_shared_identity(table))
    }

    /// Since PostgreSQL 17, a row that is written to a partition gets its identity from the table above.
    pub(super) fn with_shared_identity(&mut self, table: TableRef) -> TableRef {
        if table.partition.is_none() || !self.postgres_version().is_18() {
            return table;
        }
        let snapshot = self.ctx.snapshot;
        snapshot.partition_ancestors(&table).into_iter().for_each(|above| self.effects.note_table(above));
        snapshot.with_shared_identity(&table).map_or(table, std::sync::Arc::new)
    }

    /// The scope of a target table under its alias.
    pub(super) fn target_scope(&self, table: &TableRef, alias: Option<String>, cols: &[ColId]) -> FromScope {
        let schema = alias.is_none().then(|| self.ctx.snapshot.schema_name(table).into());
        self.note_collations(table, cols);
        let mut columns = table_columns(table, cols);
        // Rows read from partitions carry their `tableoid` in an extra column.
        let oid = || Expr::Const(Datum::Int(i64::from(table.id.oid())), DataType::Oid);
        let known = cols.get(table.columns.len()).map(|c| Expr::column(*c, DataType::Oid));
        columns.push(tableoid_column(known.unwrap_or_else(oid)));
        columns.extend(self.draft.marks.column(cols));
        FromScope::of_table(ScopeTable {
            alias: alias.unwrap_or_else(|| table.name.clone()).into(),
            schema,
            columns,
            invisible: false,
            is_optional: false,
        })
    }

    /// Resolves a column name of the target to its ordinal.
    pub(super) fn target_column(&self, table: &TableRef, ident: &ast::Ident) -> Result<usize> {
        let ident = &self.resolver.unmarked_ident(ident);
        let name = name_of(ident);
        if let Some(view) = &self.written {
            return view.ordinal(ident);
        }
        match table.column_by_name(&name) {
            // The region column is hidden but can be assigned.
            Some((i, c)) if !c.hidden || c.name == ROW_REGION => Ok(i),
            _ => Err(no_column(table, ident)),
        }
    }

    /// A column's default, of the column's type; NULL where there is none.
    pub(crate) fn default_of(
        &mut self,
        table: &meridian_catalog::TableDesc,
        column: &ColumnDesc,
    ) -> Result<Expr> {
        // The executor computes generated columns when it writes the row.
        if column.generated {
            return Ok(Expr::null(column.ty.clone()));
        }
        let Some(text) = column.default.clone().or_else(|| self.resolver.domain_default(&column.ty)) else {
            return self.coerce(Expr::null(DataType::Unknown), &column.ty, CastContext::Assignment, 0);
        };
        // A user's function that takes the name later does not take over the default.
        if column.ty.is_commit_timestamp() && text == super::commit_timestamp::PENDING_DEFAULT {
            return Ok(super::commit_timestamp::pending());
        }
        if column.hidden && text == super::definition::ROW_ID {
            return Ok(super::func::next_row_id());
        }
        let domain = column.ty.user_type().filter(|_| column.default.is_none());
        self.stored_default(&text, domain.map_or(table.id.into(), |domain| ObjectId(domain.oid)), column)
    }

    /// The stored text of a default, coerced to the column's type. `home` has the default.
    pub(super) fn stored_default(&mut self, text: &str, home: ObjectId, column: &ColumnDesc) -> Result<Expr> {
        let needs = self.effects.needs.len();
        let bound = self.load(text, Some(home), |b, e| b.default_expr(e, column))?;
        // An identity column draws from its sequence without a privilege on it.
        if column.identity.is_some() && column.default.as_deref() == Some(text) {
            self.effects.needs.truncate(needs);
        }
        Ok(bound)
    }

    /// A default as written, coerced to the column's type.
    pub(super) fn default_expr(&mut self, ast: &ast::Expr, column: &ColumnDesc) -> Result<Expr> {
        let scope = Scope::default();
        let mut bound = self.column_value(ast, &column.ty, &mut Cx::new(&scope, Clause::Default))?;
        if column.default.is_some() && column.ty.user_type().is_some() {
            bound = self.with_added_fields(bound, &column.ty);
        }
        // As in PostgreSQL, a literal that is too long for its column fails only where the default is used.
        if matches!(bound, Expr::Const(_, DataType::Unknown))
            && matches!(column.ty, DataType::Varchar(Some(_)) | DataType::Char(Some(_)))
            && self.assign(bound.clone(), &column.name, &column.ty, 0).is_err()
        {
            bound = self.coerce(bound, &column.ty.without_modifier(), CastContext::Assignment, 0)?;
        }
        let from = bound.ty();
        self.assign(bound, &column.name, &column.ty, position(ast)).map_err(|e| {
            if e.state == SqlState::DATATYPE_MISMATCH {
                let message = format!(
                    "column \"{}\" is of type {} but default expression is of type {from}",
                    column.name,
                    column.ty.without_modifier()
                );
                SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                    .with_hint("You will need to rewrite or cast the expression.")
            } else {
                e
            }
        })
    }

    /// Binds the CHECK constraints in order of name, then the partition constraint.
    pub(super) fn checks(
        &mut self,
        table: &TableRef,
        cols: &[ColId],
        routed: bool,
    ) -> Result<Vec<(String, Expr)>> {
        // Partitions inherit the CHECK constraints, so these are checked after routing.
        if routed {
            return self.partition_checks(table, cols);
        }
        let mut out = Vec::with_capacity(table.checks.len());
        let virtual_columns = VirtualColumns::of(self.ctx.snapshot, table)?.in_rows(&[cols]);
        for (name, text) in table.write_checks() {
            let scope = Scope { from: self.target_scope(table, None, cols), ..Scope::default() };
            let bind = |binder: &mut Self| {
                binder.load(&text, Some(table.id.into()), |b, e| {
                    b.condition(e, &mut Cx::new(&scope, Clause::Check))
                })
            };
            let condition = virtual_columns.expanded(self.without_column_privileges(bind)?);
            if self.enforces(&condition, table.check_named(&name).is_some_and(|check| check.validated)) {
                out.push((name, condition));
            }
        }
        out.extend(self.partition_checks(table, cols)?);
        Ok(out)
    }

    /// Wraps a write as a query and records its dependencies.
    pub(super) fn modify(&mut self, m: LogicalModify, columns: Vec<OutCol>) -> BoundQuery {
        self.note_foreign_key_tables(&m);
        BoundQuery { rel: Rel::Modify(Box::new(m)), columns }
    }

    /// Records a dependency on each table that the write reaches through foreign keys.
    pub(super) fn note_foreign_key_tables(&mut self, m: &LogicalModify) {
        for table in crate::foreign_keys::concerned(self.ctx.snapshot, m) {
            self.effects.note_use(table.into());
        }
    }

    /// Loads and lowers a stored condition over a table's row. Columns are referenced by ordinal.
    pub(crate) fn table_condition(&mut self, table: &TableRef, text: &str) -> Result<Expr> {
        let cols = self.draft.new_cols(table.columns.len());
        let scope = Scope { from: self.target_scope(table, None, &cols), ..Scope::default() };
        let bound = self
            .load(text, Some(table.id.into()), |b, e| b.condition(e, &mut Cx::new(&scope, Clause::Check)))?;
        let lowered = crate::lower::Lowerer::new(self.ctx.snapshot).expr_over(&bound, &cols)?;
        Ok(VirtualColumns::of(self.ctx.snapshot, table)?.expanded(lowered))
    }

    /// Casts output columns of `regclass` and similar types to text, because printing them needs the catalog.
    pub(crate) fn name_objects(&mut self, bound: &mut BoundQuery) -> Result<()> {
        let named = |c: &OutCol| c.ty.is_oid_like() && c.ty != meridian_datum::DataType::Oid;
        if !bound.columns.iter().any(named) {
            return Ok(());
        }
        let mut exprs = Vec::with_capacity(bound.columns.len());
        for c in &mut bound.columns {
            let plain = Expr::column(c.col, c.ty.clone());
            if named(c) {
                let e = self.coerce(
                    plain,
                    &meridian_datum::DataType::Text,
                    meridian_datum::CastContext::Explicit,
                    0,
                )?;
                c.col = self.draft.new_col();
                c.ty = e.ty();
                exprs.push((c.col, e));
            } else if !exprs.iter().any(|(k, _)| *k == c.col) {
                exprs.push((c.col, plain));
            }
        }
        let rel = std::mem::replace(&mut bound.rel, Rel::single_row());
        bound.rel = Rel::Project { input: Box::new(rel), exprs };
        Ok(())
    }
}

/// A table has no column of this name.
pub(super) fn no_column(table: &TableRef, ident: &ast::Ident) -> SqlError {
    let message = format!("column \"{}\" of relation \"{}\" does not exist", name_of(ident), table.name);
    SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(ident.span))
}
