//! ALTER INDEX, `ADD CONSTRAINT ... USING INDEX`, and ALTER TABLE of other kinds of relations.
//!
//! PostgreSQL lets ALTER TABLE rename and move any relation. Migration tools use that for sequences.

use meridian_catalog::{Direction, IndexDesc, IndexId, IndexState, Object, Relation, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::constraint::refuse_deferrable;
use crate::bind::definition::Definition;
use crate::bind::{At, name_of, pos, undefined_table};
use crate::ddl::{AlterAction, Ddl};
use crate::parse::ddl::{AlterTable, ColumnChange, Constraint, TableAction, TargetTable};
use crate::parse::{AlterSyntax, AlterView, SequenceChange, TableName, ViewAction};

impl DdlBinder<'_> {
    /// ALTER TABLE of a view, a sequence or an index; `None` for tables, and for operations that only tables have.
    pub(super) fn alter_other(
        &mut self,
        name: &TableName,
        operations: &[TableAction],
    ) -> Result<Option<Ddl>> {
        let action = match operations {
            [TableAction::RenameTable { to }] => ViewAction::Rename(to.clone()),
            [TableAction::RenameColumn { from, to }] => {
                ViewAction::RenameColumn { from: name_of(from), to: name_of(to) }
            }
            [TableAction::AlterColumn { column, change: ColumnChange::SetDefault(value) }] => {
                ViewAction::SetDefault { column: name_of(column), default: Some(value.clone()) }
            }
            [TableAction::AlterColumn { column, change: ColumnChange::DropDefault }] => {
                ViewAction::SetDefault { column: name_of(column), default: None }
            }
            _ => return Ok(None),
        };
        self.alter_relation(name, action)
    }

    /// Like [`Self::alter_other`], for the actions that must stand alone.
    pub(super) fn alter_other_by_command(
        &mut self,
        name: &TableName,
        action: &AlterSyntax,
    ) -> Result<Option<Ddl>> {
        match action {
            AlterSyntax::Interleave(_) => Ok(None),
            AlterSyntax::SetSchema(schema) => {
                self.alter_relation(name, ViewAction::SetSchema(schema.clone()))
            }
            AlterSyntax::SetParameters(list) => {
                self.alter_relation(name, ViewAction::SetOptions(list.clone()))
            }
        }
    }

    /// Applies the action to a view, sequence or index. Returns `None` if that kind of relation lacks it.
    fn alter_relation(&mut self, name: &TableName, action: ViewAction) -> Result<Option<Ddl>> {
        let ddl = match (self.resolver.find_relation(&name.parts)?, action) {
            (Some(Relation::Object(Object::View(_))), action) => {
                self.alter_view(&AlterView { name: name.clone(), if_exists: false, action })
            }
            (Some(Relation::Object(Object::Sequence(_))), ViewAction::Rename(new)) => {
                self.alter_sequence(name, false, &SequenceChange::Rename(new))
            }
            (Some(Relation::Object(Object::Sequence(_))), ViewAction::SetSchema(schema)) => {
                self.alter_sequence(name, false, &SequenceChange::Schema(schema))
            }
            (Some(Relation::Index(table, index)), ViewAction::Rename(new)) => {
                self.rename_index(table, index, new)
            }
            (Some(Relation::Index(..)), ViewAction::SetOptions(list)) => {
                self.set_index_parameters(name, false, &list)
            }
            _ => return Ok(None),
        };
        ddl.map(Some)
    }

    /// Resolves the index of `USING INDEX` and frees its name. Also returns the name for the constraint.
    pub(super) fn adopted_index<'t>(
        &mut self,
        table: &'t TableRef,
        constraint: &Constraint,
        written: &ast::Ident,
        d: &mut Definition,
        out: &[AlterAction],
    ) -> Result<(&'t IndexDesc, String)> {
        refuse_deferrable(constraint.timing)?;
        let index_name = name_of(written);
        let is_gone = |id: IndexId| {
            let has_other_name = |action: &AlterAction| match action {
                AlterAction::AdoptIndex { index, .. } => *index == id,
                _ => false,
            };
            out.iter().any(|action| action.drops_index(id) || has_other_name(action))
        };
        let named = |i: &&IndexDesc| i.name == index_name && !i.is_internal && !is_gone(i.id);
        let Some(index) = table.indexes.iter().find(named) else {
            let message = format!("index \"{index_name}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).at(pos(written.span)));
        };
        let not_ready = |what: &str| {
            let message = format!("index \"{index_name}\" is {what}");
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        };
        if index.constraint_oid.is_some() {
            return Err(not_ready("already associated with a constraint"));
        }
        if index.state != IndexState::Public {
            return Err(not_ready("not valid"));
        }
        if let Some(message) = unfit(index) {
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail("Cannot create a primary key or unique constraint using such an index."));
        }
        d.free_relation(&index_name);
        let name = constraint.name.clone().unwrap_or_else(|| index_name.clone());
        if name != index_name {
            self.effects.notices.push(format!(
                "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{index_name}\" to \"{name}\""
            ));
        }
        Ok((index, name))
    }

    pub(super) fn alter_index(&mut self, name: &TableName, if_exists: bool, to: &str) -> Result<Ddl> {
        let parts = &name.parts;
        let (table, index) = match self.resolver.find_relation(parts)? {
            Some(Relation::Index(table, index)) => (table, index),
            None if if_exists => {
                self.effects
                    .notices
                    .push(format!("relation \"{}\" does not exist, skipping", parts.join(".")));
                return Ok(Ddl::Nothing);
            }
            // As in PostgreSQL, ALTER INDEX renames any relation.
            Some(_) => {
                let (table, actions) = (
                    TargetTable { name: name.clone(), only: false },
                    vec![TableAction::RenameTable { to: to.to_owned() }],
                );
                return self.alter_table(&AlterTable { table, if_exists, actions, says_drop_ttl: false });
            }
            None => return Err(undefined_table(parts).at(name.position)),
        };
        self.rename_index(table, index, to.to_owned())
    }

    fn rename_index(&self, table: TableRef, index: IndexId, name: String) -> Result<Ddl> {
        if self.ctx.snapshot.relation_in(table.schema, &name).is_some() {
            let message = format!("relation \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
        }
        let is_constraint = table.index(index).is_some_and(|index| index.constraint_oid.is_some());
        if is_constraint
            && (table.check_named(&name).is_some() || table.foreign_keys.iter().any(|key| key.name == name))
        {
            let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(Ddl::RenameIndex { table, index, name })
    }
}

/// The reason why an index cannot back a constraint, if there is one.
fn unfit(index: &IndexDesc) -> Option<String> {
    let name = &index.name;
    if !index.unique {
        return Some(format!("\"{name}\" is not a unique index"));
    }
    if !index.expressions.is_empty() {
        return Some(format!("index \"{name}\" contains expressions"));
    }
    if index.predicate.is_some() {
        return Some(format!("\"{name}\" is a partial index"));
    }
    let at = index.columns.iter().position(|c| {
        let has_other_collation = c.collation.is_some_and(|collation| collation.is_named);
        c.direction == Direction::Descending || c.nulls_apart || c.class.is_some() || has_other_collation
    })?;
    Some(format!("index \"{name}\" column number {} does not have default sorting behavior", at + 1))
}
