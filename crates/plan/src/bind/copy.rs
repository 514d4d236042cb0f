//! COPY.

use meridian_catalog::{Object, Relation, TableRef};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState};
use meridian_introspection::CatalogFunction;
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::view_write::Write;
use super::{At, Binder, BoundQuery, Scope};
use crate::ddl::{Copy, CopyDirection, CopyFormat};
use crate::expr::Expr;
use crate::logical::{LogicalAction, LogicalModify, Rel};
use crate::lower::Lowerer;
use crate::modify::ModifyAction;
use crate::parse::{CopySource, CopySyntax, ForcedColumns, TableName};
use crate::physical::{Operator, Plan};

/// Refuses a WHERE that reads a generated column. Rows are filtered before it is computed, so it would be NULL.
fn refuse_generated(table: &TableRef, condition: &Expr) -> Result<()> {
    for (at, column) in table.columns.iter().enumerate().filter(|(_, c)| c.generated && !c.hidden) {
        if condition.any(&mut |e| matches!(e, Expr::Column { index, .. } if *index == at)) {
            let message = "generated columns are not supported in COPY FROM WHERE conditions";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .with_detail(format!("Column \"{}\" is a generated column.", column.name)));
        }
    }
    Ok(())
}

impl Binder<'_> {
    pub(super) fn copy(&mut self, c: &CopySyntax) -> Result<Copy> {
        let mut format = c.options.format(c.from, self.postgres_version().is_18())?;
        let direction = match (&c.source, c.from) {
            (CopySource::Query(..), true) => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "COPY FROM needs a table, not a query"));
            }
            (CopySource::Query(s, _), false) => {
                let scope = Scope::default();
                let bound = match &**s {
                    ast::Statement::Query(q) => self.query(q, &scope)?,
                    other => self.write(other, &scope)?,
                };
                if matches!(&bound.rel, Rel::Modify(m) if m.returning.is_none()) {
                    let message = "COPY query must have a RETURNING clause";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
                }
                self.copy_to(bound)?
            }
            (CopySource::Table { name, columns }, false) => {
                let table = self.copied_table(name, false)?;
                if table.materialized.as_ref().is_some_and(|m| !m.is_populated) {
                    let message =
                        format!("cannot copy from unpopulated materialized view \"{}\"", table.name);
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_hint("Use the REFRESH MATERIALIZED VIEW command."));
                }
                if table.partitioning.is_some() {
                    let message = format!("cannot copy from partitioned table \"{}\"", table.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                        .with_hint("Try the COPY (SELECT ...) TO variant."));
                }
                let ordinals = self.copy_columns(&table, columns)?;
                let get = self.get(&table, meridian_kv_api::Locking::PLAIN);
                self.reach_table(&table, &get.cols);
                self.effects.accesses.read.extend(ordinals.iter().map(|o| get.cols[*o]));
                let columns = ordinals
                    .iter()
                    .map(|o| {
                        super::query::OutCol::typed(
                            table.columns[*o].name.clone(),
                            get.cols[*o],
                            table.columns[*o].ty.clone(),
                            (0, 0),
                        )
                    })
                    .collect();
                {
                    let cols = get.cols.clone();
                    let rel = self.guarded(&table, Rel::Get(Box::new(get)), &cols)?;
                    self.copy_to(BoundQuery { rel, columns })?
                }
            }
            (CopySource::Table { name, columns }, true) => {
                let table = self.copied_table(name, true)?;
                if table.materialized.is_some() {
                    let message = format!("cannot copy to materialized view \"{}\"", table.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
                }
                let ordinals = self.copy_columns(&table, columns)?;
                self.refuse_policies(&table, "COPY FROM")?;
                let target = self.reach_target(&table);
                self.effects.accesses.target_inserts(target, ordinals.iter().copied());
                self.need_computing(&table, None)?;
                let table = self.with_shared_identity(table);
                self.copy_from(table, ordinals, c.filter.as_ref(), &mut format)?
            }
        };
        let names: Vec<&str> = match &direction {
            CopyDirection::To { names, .. } => names.iter().map(String::as_str).collect(),
            CopyDirection::From { table, columns, .. } => {
                columns.iter().map(|o| table.columns[*o].name.as_str()).collect()
            }
        };
        let o = &c.options;
        if let CopySource::Table { name, .. } = &c.source {
            // A name that the table lacks has another error than one that the column list leaves out.
            let table = self.copied_table(name, c.from)?;
            for option in [&o.force_quote, &o.force_not_null, &o.force_null] {
                if let Some(ForcedColumns::Named(named)) = option {
                    self.copy_columns(&table, named)?;
                }
            }
        }
        let format = CopyFormat {
            force_quote: forced("FORCE_QUOTE", o.force_quote.as_ref(), &names)?,
            force_not_null: forced("FORCE_NOT_NULL", o.force_not_null.as_ref(), &names)?,
            force_null: forced("FORCE_NULL", o.force_null.as_ref(), &names)?,
            ..format
        };
        Ok(Copy { direction, format })
    }

    /// The table that COPY names, or the view whose INSTEAD OF INSERT triggers take the rows.
    fn copied_table(&mut self, name: &TableName, from: bool) -> Result<TableRef> {
        let (kind, own) = match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Object(Object::View(view))) if from && Write::Insert.is_replaced_in(&view) => {
                return self.written_view(&view, Write::Insert);
            }
            Some(Relation::Object(Object::View(view))) => ("view", view.head.name.clone()),
            Some(Relation::Object(Object::Sequence(sequence))) => ("sequence", sequence.head.name.clone()),
            _ => return self.command_table(name),
        };
        let message = format!("cannot copy {} {kind} \"{own}\"", if from { "to" } else { "from" });
        let error = SqlError::new(SqlState::WRONG_OBJECT_TYPE, message);
        Err(match (kind, from) {
            ("view", true) => {
                error.with_hint("To enable copying to a view, provide an INSTEAD OF INSERT trigger.")
            }
            ("view", false) => error.with_hint("Try the COPY (SELECT ...) TO variant."),
            _ => error,
        })
    }

    fn copy_columns(&self, table: &TableRef, names: &[(String, u32)]) -> Result<Vec<usize>> {
        if names.is_empty() {
            let is_copied = |i: &usize| !table.columns[*i].hidden && !table.columns[*i].generated;
            return Ok((0..table.columns.len()).filter(is_copied).collect());
        }
        self.listed_columns(table, names, false)
    }

    /// The ordinals of the columns that COPY or ANALYZE lists.
    pub(super) fn listed_columns(
        &self,
        table: &TableRef,
        names: &[(String, u32)],
        takes_generated: bool,
    ) -> Result<Vec<usize>> {
        let mut out = Vec::with_capacity(names.len());
        for (n, at) in names {
            let ordinal = match table.column_by_name(n) {
                Some((_, c)) if c.generated && !takes_generated => {
                    let message = format!("column \"{n}\" is a generated column");
                    return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                        .with_detail("Generated columns cannot be used in COPY.")
                        .at(*at));
                }
                Some((o, c)) if !c.hidden || c.is_hidden_region() => o,
                _ => {
                    let message = format!("column \"{n}\" of relation \"{}\" does not exist", table.name);
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(*at));
                }
            };
            if out.contains(&ordinal) {
                let message = format!("column \"{n}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message).at(*at));
            }
            out.push(ordinal);
        }
        Ok(out)
    }

    fn copy_to(&mut self, bound: BoundQuery) -> Result<CopyDirection> {
        let names = bound.columns.iter().map(|c| c.name.clone()).collect();
        let query = self.plan_of_rows(bound)?;
        Ok(CopyDirection::To { query: Box::new(query), names })
    }

    fn copy_from(
        &mut self,
        table: TableRef,
        columns: Vec<usize>,
        filter: Option<&ast::Expr>,
        format: &mut CopyFormat,
    ) -> Result<CopyDirection> {
        let cols = self.draft.new_cols(columns.len());
        let asks_default = self.draft.new_cols(if format.default.is_some() { columns.len() } else { 0 });
        let mut row = Vec::with_capacity(table.columns.len());
        for (o, desc) in table.columns.iter().enumerate() {
            row.push(match columns.iter().position(|c| *c == o) {
                Some(at) if desc.is_hidden_region() => {
                    let args = vec![Expr::column(cols[at], desc.ty.base())];
                    Expr::Session { function: CatalogFunction::DatabaseRegion, args }
                }
                Some(at) => {
                    let received = Expr::column(cols[at], desc.ty.base());
                    self.coerce(received, &desc.ty, CastContext::Assignment, 0)?
                }
                None => super::home_key::at_home(&table, desc, self.default_of(&table, desc)?),
            });
        }
        for (o, asks) in columns.iter().zip(&asks_default) {
            let desc = &table.columns[*o];
            let has_default = desc.default.is_some() || self.resolver.domain_default(&desc.ty).is_some();
            format.has_default.push(has_default);
            let (ty, otherwise) = (row[*o].ty(), Box::new(row[*o].clone()));
            // Each flag is read, so that lowering keeps the layout of the received rows.
            let default = match has_default {
                true => super::home_key::at_home(&table, desc, self.default_of(&table, desc)?),
                false => Expr::null(ty.clone()),
            };
            row[*o] =
                Expr::Case { branches: vec![(Expr::column(*asks, DataType::Bool), default)], otherwise, ty };
        }
        let routed = table.partitioning.is_some();
        let new_cols = self.row_cols(&table, routed);
        let checks = self.checks(&table, &new_cols, routed)?;
        let filter = match filter {
            None => None,
            Some(e) => {
                let scope = Scope { from: self.target_scope(&table, None, &new_cols), ..Scope::default() };
                let condition = self.condition(e, &mut Cx::new(&scope, Clause::CopyFilter))?;
                let condition = Lowerer::new(self.ctx.snapshot).expr_over(&condition, &new_cols)?;
                refuse_generated(&table, &condition)?;
                Some(condition)
            }
        };
        // The input stands for the rows that the client sends: no rows, but types.
        let values = cols.iter().zip(&columns).map(|(c, o)| (*c, Expr::null(table.columns[*o].ty.base())));
        let exprs = values.chain(asks_default.iter().map(|c| (*c, Expr::null(DataType::Bool)))).collect();
        let input =
            Rel::Project { input: Box::new(Rel::Values { cols: Vec::new(), rows: Vec::new() }), exprs };
        let action = LogicalAction::Insert { input, row, on_conflict: None };
        let view_checks = Vec::new();
        let (returning, routing) = (None, routed.then(|| self.routing(&table, false)).transpose()?);
        let m = LogicalModify {
            table: table.clone(),
            action,
            new_cols,
            checks,
            view_checks,
            returning,
            change: None,
            routing,
        };
        self.note_foreign_key_tables(&m);
        let plan = Lowerer::new(self.ctx.snapshot).query(Rel::Modify(Box::new(m)), &[])?;
        let Plan { op: Operator::Modify(insert), .. } = plan else {
            return Err(SqlError::internal("a write is lowered to a write"));
        };
        assert!(matches!(insert.action, ModifyAction::Insert { .. }), "COPY FROM inserts");
        Ok(CopyDirection::From { table, columns, insert, filter })
    }
}

/// For each column that is copied whether an option names it.
fn forced(option: &str, columns: Option<&ForcedColumns>, names: &[&str]) -> Result<Vec<bool>> {
    let named = match columns {
        None => return Ok(Vec::new()),
        Some(ForcedColumns::All) => return Ok(vec![true; names.len()]),
        Some(ForcedColumns::Named(named)) => named,
    };
    let mut out = vec![false; names.len()];
    for (name, at) in named {
        let Some(column) = names.iter().position(|n| n == name) else {
            let message = format!("{option} column \"{name}\" not referenced by COPY");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(*at));
        };
        out[column] = true;
    }
    Ok(out)
}
