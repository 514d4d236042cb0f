//! Typed tables, whose columns are the fields of a composite type: `CREATE TABLE ... OF`, `ALTER TABLE ... [NOT] OF`.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{Object, Privileges, TableRef, TypeDesc};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::Ident;

use super::DdlBinder;
use super::inherit::{mismatch, wrong_kind};
use crate::bind::definition::Definition;
use crate::bind::name_of;
use crate::ddl::{AlterAction, NewColumn};
use crate::parse::TableName;
use crate::parse::ddl::{ColumnChange, ColumnOption, Constraint, TableAction};

impl DdlBinder<'_> {
    fn composite_type(&self, name: &TableName) -> Result<Arc<TypeDesc>> {
        match self.resolver.find_type(&name.parts)? {
            Some(Object::Type(ty)) if ty.relation().is_some() => {
                self.may_use(ty.head.id, Privileges::USAGE).map(|()| ty)
            }
            None if self.resolver.find_relation(&name.parts)?.is_none() => {
                Err(super::user_type::undefined_type(&name.parts))
            }
            _ => Err(wrong_kind(format!("type {} is not a composite type", name.last()))),
        }
    }

    pub(super) fn define_typed(
        &mut self,
        of: &TableName,
        columns: &[(Ident, Vec<ColumnOption>)],
        constraints: &[Constraint],
        d: &mut Definition,
    ) -> Result<()> {
        let ty = self.composite_type(of)?;
        d.lineage.of_type = Some(ty.head.id);
        for field in ty.fields() {
            super::column::refuse_system_name(&field.name)?;
            let collation = ty.head.field_collation(d.columns.len());
            d.columns.push(NewColumn { collation, ..NewColumn::plain(field.name.clone(), field.ty.clone()) });
        }
        let mut seen = BTreeSet::new();
        for (name, options) in columns {
            let name = name_of(name);
            let Some(ordinal) = d.columns.iter().position(|c| c.name == name) else {
                return Err(SqlError::new(
                    SqlState::UNDEFINED_COLUMN,
                    format!("column \"{name}\" does not exist"),
                ));
            };
            if !seen.insert(ordinal) {
                return Err(SqlError::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{name}\" specified more than once"),
                ));
            }
            for option in options {
                if matches!(option, ColumnOption::Identity(..) | ColumnOption::Generated { .. }) {
                    return Err(SqlError::unsupported("an identity or generated column of a typed table"));
                }
                self.column_option(option, ordinal, &mut false, d)?;
            }
        }
        self.table_constraints(constraints, d)
    }

    pub(super) fn set_table_type(
        &self,
        table: &TableRef,
        of: Option<&TableName>,
        d: &mut Definition,
    ) -> Result<AlterAction> {
        let Some(of) = of else {
            d.lineage
                .of_type
                .take()
                .ok_or_else(|| wrong_kind(format!("\"{}\" is not a typed table", table.name)))?;
            return Ok(AlterAction::SetLineage(d.lineage.clone()));
        };
        let ty = self.composite_type(of)?;
        if !d.lineage.parents.is_empty() || table.partition.is_some() {
            return Err(wrong_kind("typed tables cannot inherit"));
        }
        let mut columns = d.columns.iter().filter(|c| !c.hidden);
        for field in ty.fields() {
            let name = &field.name;
            return Err(mismatch(match columns.next() {
                None => format!("table is missing column \"{name}\""),
                Some(c) if c.name != *name => {
                    format!("table has column \"{}\" where type requires \"{name}\"", c.name)
                }
                Some(c) if c.ty != field.ty => {
                    format!("table \"{}\" has different type for column \"{name}\"", table.name)
                }
                Some(_) => continue,
            }));
        }
        if let Some(extra) = columns.next() {
            return Err(mismatch(format!("table has extra column \"{}\"", extra.name)));
        }
        d.lineage.of_type = Some(ty.head.id);
        Ok(AlterAction::SetLineage(d.lineage.clone()))
    }
}

/// The columns of a typed table change only with its type.
pub(super) fn refuse_own_columns(table: &TableRef, op: &TableAction) -> Result<()> {
    let what = match op {
        _ if table.notes.lineage.of_type.is_none() => return Ok(()),
        TableAction::AddColumn { .. } => "add column to",
        TableAction::DropColumn { .. } => "drop column from",
        TableAction::RenameColumn { .. } => "rename column of",
        TableAction::AlterColumn { change: ColumnChange::SetType { .. }, .. } => "alter column type of",
        _ => return Ok(()),
    };
    Err(wrong_kind(format!("cannot {what} typed table")))
}
