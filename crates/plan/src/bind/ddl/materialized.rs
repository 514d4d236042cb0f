//! Materialized views: tables that keep the rows of a query until they are refreshed.

use meridian_catalog::{Materialized, OnCommit, Relation, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use super::column::{refuse_system_name, room_for_column};
use super::parameters::check_parameter;
use super::table::hidden_key;
use crate::bind::definition::{Definition, Taken};
use crate::bind::{At, undefined_table};
use crate::ddl::{CreateTable, Ddl, NewColumn};
use crate::parse::ddl::{DdlStatement, TableAction};
use crate::parse::{Command, CreateMaterialized, Refresh, Syntax};

impl DdlBinder<'_> {
    pub(super) fn create_materialized(&mut self, m: &CreateMaterialized) -> Result<Ddl> {
        let v = &m.view;
        let (schema, name) = self.place_of(&v.name.parts).at(v.name.position)?;
        if self.ctx.snapshot.relation_in(schema, &name).is_some() {
            return self.already_exists(schema, &name, m.if_not_exists);
        }
        for (name, value) in &v.options {
            if super::ttl::is_ttl_parameter(name) {
                return Err(SqlError::unsupported("row TTL of a materialized view"));
            }
            check_parameter(name, Some(value))?;
        }
        let (columns, query, collations) = self.view_query(v)?;
        if query.refs.iter().any(|(id, _)| id.is_temporary()) {
            let message = "materialized views must not use temporary tables or views";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut d = Definition {
            table: name.clone(),
            taken: Taken::of(self.ctx.snapshot, schema),
            ..Definition::default()
        };
        d.taken.push(name.clone());
        for (i, (c, collation)) in columns.into_iter().zip(collations).enumerate() {
            refuse_system_name(&c.name)?;
            room_for_column(i)?;
            self.check_storable(&c.name, &c.ty)?;
            d.columns.push(NewColumn { collation, ..NewColumn::plain(c.name, c.ty) });
        }
        let primary = hidden_key(&mut d);
        let types: Vec<_> = d.columns.iter().map(|c| &c.ty).collect();
        let rows = self.with_binder(|b| {
            b.only_defines = !m.with_data;
            b.rows_of(&query, &types)
        })?;
        let table = CreateTable {
            row_region: None,
            lineage: Default::default(),
            hints: Vec::new(),
            schema,
            name,
            columns: d.columns,
            primary,
            indexes: Vec::new(),
            checks: Vec::new(),
            comments: Vec::new(),
            statistics: Vec::new(),
            foreign_keys: Vec::new(),
            interleave: None,
            storage_parameters: v.options.clone(),
            materialized: Some(Materialized { query, is_populated: m.with_data }),
            if_not_exists: m.if_not_exists,
            partition: None,
            partitioning: None,
            locality: None,
            unlogged: false,
            on_commit: OnCommit::PreserveRows,
        };
        Ok(Ddl::CreateTableAs { table: Box::new(table), query: Box::new(rows), with_data: m.with_data })
    }

    pub(super) fn alter_materialized(&mut self, statement: &Syntax) -> Result<Ddl> {
        let name = match statement {
            Syntax::Ddl(DdlStatement::AlterTable(a)) => &a.table.name.parts,
            Syntax::Command(Command::AlterTable { table, .. }) => &table.parts,
            _ => return Err(SqlError::unsupported("this form of ALTER MATERIALIZED VIEW")),
        };
        match self.resolver.find_relation(name)? {
            Some(Relation::Table(table)) if table.materialized.is_some() => {}
            None => {}
            Some(_) => return Err(no_materialized_view(name)),
        }
        match statement {
            Syntax::Ddl(DdlStatement::AlterTable(a)) => self.alter_table(a),
            Syntax::Command(Command::AlterTable { table, if_exists, action }) => {
                self.alter_command(table, *if_exists, action)
            }
            _ => Err(SqlError::unsupported("this form of ALTER MATERIALIZED VIEW")),
        }
    }

    pub(super) fn refresh_materialized(&mut self, r: &Refresh) -> Result<Ddl> {
        let table = match self.resolver.find_relation(&r.name.parts)? {
            Some(Relation::Table(table)) if table.materialized.is_some() => table,
            Some(Relation::Table(table)) => {
                let message = format!("\"{}\" is not a materialized view", table.name);
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Some(_) => {
                let name = r.name.parts.last().map_or("", String::as_str);
                let message = format!("\"{name}\" is not a table or materialized view");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None => return Err(undefined_table(&r.name.parts).at(r.name.position)),
        };
        let view = table.materialized.as_deref().expect("found by it above");
        if r.concurrently {
            self.check_concurrently(&table, view, r.with_data)?;
        }
        let types: Vec<_> = table.columns.iter().map(|c| &c.ty).collect();
        let query =
            Box::new(self.with_binder(|b| b.run_as(&table.owner, |b| b.rows_of(&view.query, &types)))?);
        Ok(Ddl::Refresh { table, query, with_data: r.with_data })
    }

    /// Checks PostgreSQL's conditions for CONCURRENTLY. No refresh blocks readers in Meridian, but the same conditions
    /// keep schemas portable.
    fn check_concurrently(&self, table: &TableRef, view: &Materialized, with_data: bool) -> Result<()> {
        if !with_data {
            let message = "CONCURRENTLY and WITH NO DATA options cannot be used together";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if !view.is_populated {
            let message = "CONCURRENTLY cannot be used when the materialized view is not populated";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let is_whole =
            |i: &meridian_catalog::IndexDesc| i.unique && i.predicate.is_none() && i.expressions.is_empty();
        if !table.indexes.iter().any(is_whole) {
            let schema = self.ctx.snapshot.schema_name(table);
            let message =
                format!("cannot refresh materialized view \"{schema}.{}\" concurrently", table.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
                "Create a unique index with no WHERE clause on one or more columns of the materialized view.",
            ));
        }
        Ok(())
    }
}

fn no_materialized_view(name: &[String]) -> SqlError {
    let message = format!("\"{}\" is not a materialized view", name.last().map_or("", String::as_str));
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
}

/// Refuses the actions of ALTER TABLE that do not apply to materialized views.
pub(super) fn check_action(table: &TableRef, op: &TableAction) -> Result<()> {
    let action = match op {
        TableAction::RenameTable { .. }
        | TableAction::RenameColumn { .. }
        | TableAction::Hint(..)
        | TableAction::Parameters(..)
        | TableAction::Unsupported { .. } => return Ok(()),
        TableAction::AddColumn { .. } => "ADD COLUMN",
        TableAction::DropColumn { .. } => "DROP COLUMN",
        TableAction::AddConstraint { .. } => "ADD CONSTRAINT",
        TableAction::DropConstraint { .. } => "DROP CONSTRAINT",
        TableAction::AlterColumn { .. } => "ALTER COLUMN",
        _ => "of this kind",
    };
    let message = format!("ALTER action {action} cannot be performed on relation \"{}\"", table.name);
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        .with_detail("This operation is not supported for materialized views."))
}
