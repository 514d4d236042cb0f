//! The actions of ALTER TABLE that change only the descriptor: names, defaults and parameters.

use meridian_catalog::IndexDesc;
use meridian_datum::{Result, SqlError};
use meridian_plan::ddl::{AlterAction, RenamedText};

use super::Alteration;

impl Alteration {
    fn rename_in_index(&mut self, renamed: &RenamedText) {
        for index in &mut self.table.indexes {
            match renamed {
                RenamedText::Predicate(id, text) if index.id == *id => index.predicate = Some(text.clone()),
                RenamedText::Predicate(..) => {}
                RenamedText::Expression(id, text) => {
                    let named = index.expressions.iter_mut().filter(|e| e.id == *id);
                    named.for_each(|e| e.text.clone_from(text));
                }
            }
        }
    }

    pub(super) fn rename(&mut self, action: &AlterAction) -> Result<()> {
        match action {
            AlterAction::RenameTable { name } => self.table.name = name.clone(),
            AlterAction::DropParts(parts) => {
                parts.iter().for_each(|part| self.table.remove(*part));
                // Invalidates cached plans, which were built with the dropped parts.
                self.table.notes.revocations += 1;
            }
            AlterAction::RenameColumn { column, name, generated, checks, indexes, triggers } => {
                for trigger in &mut self.table.notes.triggers {
                    if let Some((_, text)) = triggers.iter().find(|(oid, _)| *oid == trigger.oid) {
                        trigger.condition = Some(text.clone());
                    }
                }
                self.column_mut(*column)?.name = name.clone();
                for (column, text) in generated {
                    self.column_mut(*column)?.default = Some(text.clone());
                }
                for (check, text) in checks {
                    self.table
                        .checks
                        .iter_mut()
                        .filter(|c| c.name == *check)
                        .for_each(|c| c.expr = text.clone());
                }
                for renamed in indexes {
                    self.rename_in_index(renamed);
                }
            }
            AlterAction::RenameConstraint { from, to } => {
                let indexes = std::iter::once(&mut self.table.primary).chain(&mut self.table.indexes);
                let is_of_constraint = |i: &IndexDesc| i.constraint_oid.is_some() || i.is_internal;
                let indexes = indexes.filter(|i| i.name == *from && is_of_constraint(i));
                indexes.for_each(|i| i.name = to.clone());
                let mut keys = self.table.foreign_keys.iter_mut();
                if let Some(key) = keys.find(|k| k.name == *from) {
                    key.name = to.clone();
                }
                self.table.checks.iter_mut().filter(|c| c.name == *from).for_each(|c| c.name = to.clone());
            }
            AlterAction::DropExpression { column } => {
                let column = self.column_mut(*column)?;
                (column.generated, column.default) = (false, None);
            }
            AlterAction::SetDefault { column, default } => {
                self.column_mut(*column)?.default = default.clone()
            }
            AlterAction::SetStorageParameters(parameters) => {
                for (name, value) in parameters {
                    self.table.storage_parameters.retain(|(n, _)| n != name);
                    self.table.storage_parameters.extend(value.iter().map(|v| (name.clone(), v.clone())));
                }
            }
            other => return Err(SqlError::internal(format!("{other:?} is not a change of names"))),
        }
        Ok(())
    }
}
