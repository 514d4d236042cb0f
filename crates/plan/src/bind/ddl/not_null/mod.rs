//! NOT NULL constraints as PostgreSQL 18 has them: with names, NO INHERIT, NOT VALID and inheritance of their own.
//!
//! | file | job |
//! |---|---|
//! | `mod.rs` | the constraints of a new table or column |
//! | [`alter`] | the actions of ALTER TABLE on the named table |
//! | [`descend`] | what partitions and heirs do in turn |
//!
//! Under version 15, the statements that PostgreSQL 15 has store no properties, and keep its rules.

mod alter;
mod descend;

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, ColumnDesc, NotNull, TableDesc, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use super::inherit::mismatch;
use super::name::choose_name;
use crate::bind::definition::{Definition, new_columns};
use crate::bind::name_of;
use crate::ddl::NewColumn;

pub(super) use alter::check_identity_column;

impl DdlBinder<'_> {
    /// `true` if every new NOT NULL constraint gets a stored name.
    pub(super) fn names_not_nulls(&self) -> bool {
        self.postgres_version().is_18() && self.ctx.snapshot.has(Gate::Sql4)
    }

    /// The properties that LIKE copies. The new table is empty, so its constraint is valid.
    pub(super) fn copied_not_null(&self, table: &TableDesc, column: &ColumnDesc) -> Option<NotNull> {
        if column.not_null.is_none() && !self.names_not_nulls() {
            return None;
        }
        let own = table.not_nulls().into_iter().find(|own| own.column.id == column.id)?;
        Some(NotNull { name: Some(own.name), no_inherit: own.no_inherit, ..NotNull::default() })
    }

    /// Ends the definition of a new table: adds the constraints of its parents, and names all.
    pub(super) fn settle_not_nulls(&self, partitioned: Option<&TableRef>, d: &mut Definition) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let parents: Vec<&TableRef> =
            d.lineage.parents.iter().filter_map(|id| snapshot.table(*id)).chain(partitioned).collect();
        let mut taken: BTreeSet<String> = d.constraints.iter().cloned().collect();
        taken.extend(d.columns.iter().filter_map(|column| column.not_null.as_ref()?.name.clone()));
        for above in parents.iter().flat_map(|parent| parent.not_nulls()).filter(|above| !above.no_inherit) {
            meridian_datum::tick(64);
            let Some(column) = d.columns.iter_mut().find(|column| column.name == above.column.name) else {
                continue;
            };
            if column.not_null.as_ref().is_some_and(|own| own.no_inherit) {
                let message = format!(
                    "cannot define not-null constraint with NO INHERIT on column \"{}\"",
                    column.name
                );
                return Err(mismatch(message).with_detail("The column has an inherited not-null constraint."));
            }
            let is_named = self.names_not_nulls() || above.column.not_null.is_some();
            // The copy of its parent's primary key does not make a constraint the partition's own.
            let is_own =
                !std::mem::take(&mut column.nullable) && (partitioned.is_none() || column.not_null.is_some());
            if !is_own && is_named {
                let name = taken.insert(above.name.clone()).then_some(above.name);
                column.not_null = Some(NotNull { name, is_only_inherited: true, ..NotNull::default() });
            }
        }
        name_all(d, self.names_not_nulls())
    }
}

/// Gives a name to each constraint that has properties, or with `all` to each one.
fn name_all(d: &mut Definition, all: bool) -> Result<()> {
    let mut taken: BTreeSet<String> = d.constraints.iter().cloned().collect();
    for name in d.columns.iter().filter(|c| !c.hidden).filter_map(|c| c.not_null.as_ref()?.name.as_ref()) {
        if !taken.insert(name.clone()) {
            let message = format!("constraint \"{name}\" for relation \"{}\" already exists", d.table);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
    }
    for column in d.columns.iter_mut().filter(|c| !c.hidden && (c.not_null.is_some() || all && !c.nullable)) {
        let own = column.not_null.get_or_insert_default();
        if own.name.is_none() {
            let name =
                choose_name(&d.table, std::slice::from_ref(&column.name), "not_null", &|n| taken.contains(n));
            taken.insert(name.clone());
            own.name = Some(name);
        }
    }
    Ok(())
}

/// Declares NOT NULL in the definition of a new column or table. Several declarations make one constraint.
pub(super) fn declare_not_null(column: &mut NewColumn, name: Option<&str>, no_inherit: bool) -> Result<()> {
    let known = column.not_null.take().unwrap_or_default();
    if !column.nullable && known.no_inherit != no_inherit {
        return Err(conflicting_no_inherit(column));
    }
    if let Some((known, name)) = known.name.as_deref().zip(name).filter(|(known, name)| known != name) {
        let message = format!("conflicting not-null constraint names \"{known}\" and \"{name}\"");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    let name = known.name.or(name.map(str::to_owned));
    (column.nullable, column.not_null) = (false, Some(NotNull { name, no_inherit, ..NotNull::default() }));
    Ok(())
}

/// Makes a column NOT NULL for a primary key or an identity. Children must have that constraint too.
pub(super) fn imply_not_null(column: &mut NewColumn) -> Result<()> {
    if column.not_null.as_ref().is_some_and(|own| own.no_inherit) {
        return Err(conflicting_no_inherit(column));
    }
    column.nullable = false;
    Ok(())
}

fn conflicting_no_inherit(column: &NewColumn) -> SqlError {
    let message =
        format!("conflicting NO INHERIT declaration for not-null constraint on column \"{}\"", column.name);
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

/// Resolves the column of the table constraint `NOT NULL column`.
pub(super) fn not_null_column(column: &ast::Ident, d: &Definition) -> Result<usize> {
    let name = name_of(column);
    d.columns.iter().position(|c| c.name == name && !c.hidden).ok_or_else(|| {
        if super::column::refuse_system_name(&name).is_err() {
            let message = format!("cannot add not-null constraint on system column \"{name}\"");
            return SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);
        }
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", d.table);
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

/// Refuses NO INHERIT on the columns of a partitioned table, which has no rows of its own.
pub(super) fn refuse_no_inherit(columns: &[NewColumn]) -> Result<()> {
    if columns.iter().filter_map(|column| column.not_null.as_ref()).any(|own| own.no_inherit) {
        let message = "not-null constraints on partitioned tables cannot be NO INHERIT";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(())
}

/// Refuses an existing table as a child, unless its column has the NOT NULL constraint of its parent's.
pub(super) fn check_child_column(parent: &NewColumn, child: &NewColumn, table: &str) -> Result<()> {
    let above = parent.not_null.clone().unwrap_or_default();
    if above.no_inherit || parent.nullable && parent.not_null.is_none() {
        return Ok(());
    }
    if child.nullable && child.not_null.is_none() {
        return Err(mismatch(format!("column \"{}\" in child table must be marked NOT NULL", child.name)));
    }
    let own = child.not_null.clone().unwrap_or_default();
    let kind = match (own.no_inherit, own.not_valid && !above.not_valid) {
        (true, _) => "non-inherited",
        (_, true) => "NOT VALID",
        _ => return Ok(()),
    };
    let name = own.name.unwrap_or_default();
    let message =
        format!("constraint \"{name}\" conflicts with {kind} constraint on child table \"{table}\"");
    Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message))
}

/// A table's columns, with the properties of every NOT NULL constraint as the catalog shows them.
fn described_columns(snapshot: &CatalogSnapshot, table: &TableDesc) -> Vec<NewColumn> {
    let mut columns = new_columns(table);
    for own in table.not_nulls() {
        let is_only_inherited =
            own.is_only_inherited && snapshot.not_null_sources(table, &own.column.name) > 0;
        let (name, not_valid, no_inherit) = (Some(own.name), !own.column.is_never_null(), own.no_inherit);
        columns[table.ordinal(own.column.id)].not_null =
            Some(NotNull { name, not_valid, no_inherit, is_only_inherited });
    }
    columns
}
