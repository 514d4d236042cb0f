//! The actions of ALTER TABLE on a NOT NULL constraint of the named table.

use meridian_catalog::{Hint, NotNull, Part, TableRef, Timing, not_null_check};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::{described_columns, not_null_column};
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::stored::plain_ident;
use crate::bind::definition::Definition;
use crate::bind::name_of;
use crate::ddl::{AlterAction, NewColumn};
use crate::parse::ddl::{ColumnChange, Constraint, ConstraintKind, NotNullChange, TableAction, UniqueKey};

const MAKE_INHERITABLE: &str = "You might need to make the existing constraint inheritable using ALTER TABLE ... ALTER CONSTRAINT ... INHERIT.";
const VALIDATE: &str = "You might need to validate it using ALTER TABLE ... VALIDATE CONSTRAINT.";

impl DdlBinder<'_> {
    /// The same action as a [`TableAction::NotNull`], if it follows the rules of PostgreSQL 18.
    pub(in crate::bind::ddl) fn as_not_null(
        &self,
        table: &TableRef,
        op: &TableAction,
        is_only: bool,
    ) -> Option<TableAction> {
        let is_18 = self.names_not_nulls();
        let named = |name: &str| {
            let own = table.not_nulls().into_iter().find(|own| own.name == name)?;
            (is_18 || own.column.not_null.is_some()).then(|| plain_ident(&own.column.name))
        };
        let is_constraint = |column: &ast::Ident| {
            is_18 || table.visible_column(&name_of(column)).is_some_and(|column| column.not_null.is_some())
        };
        let (column, change) = match op {
            TableAction::AddConstraint {
                constraint: Constraint { name, kind: ConstraintKind::NotNull { column, no_inherit }, .. },
                not_valid,
            } => (
                column.clone(),
                NotNullChange::Add { name: name.clone(), no_inherit: *no_inherit, not_valid: *not_valid },
            ),
            TableAction::AlterColumn { column, change: ColumnChange::SetNotNull }
                if is_constraint(column) =>
            {
                (column.clone(), NotNullChange::Set { is_only })
            }
            TableAction::AlterColumn { column, change: ColumnChange::DropNotNull }
                if is_constraint(column) =>
            {
                (column.clone(), NotNullChange::Drop)
            }
            TableAction::DropConstraint { name, .. } => (named(name)?, NotNullChange::Drop),
            TableAction::ValidateConstraint { name } => (named(name)?, NotNullChange::Validate),
            TableAction::RenameConstraint { from, to } => (named(from)?, NotNullChange::Rename(to.clone())),
            TableAction::AlterConstraint { name, timing: None, enforced: None, inherits: Some(inherits) } => {
                (named(name)?, NotNullChange::SetInherit(*inherits))
            }
            _ => return None,
        };
        Some(TableAction::NotNull { column, change })
    }

    pub(in crate::bind::ddl) fn alter_not_null(
        &mut self,
        table: &TableRef,
        (column, change): (&ast::Ident, &NotNullChange),
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let (snapshot, column) = (self.ctx.snapshot, not_null_column(column, d)?);
        let known = self.constraint_of(table, column, d);
        let is_inherited = snapshot.not_null_sources(table, &d.columns[column].name) > 0;
        let own_name = known.as_ref().and_then(|known| known.name.clone()).unwrap_or_default();
        let (relation, column_name) = (&table.name, d.columns[column].name.clone());
        let invalid = |message: String| Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        let constraint = match (change, known) {
            (NotNullChange::Add { name, no_inherit, not_valid }, None) => NotNull {
                name: name.clone(),
                no_inherit: *no_inherit,
                not_valid: *not_valid,
                is_only_inherited: false,
            },
            (NotNullChange::Add { name, no_inherit, not_valid }, Some(known)) => {
                if known.no_inherit != *no_inherit {
                    return Err(other_inheritance(&own_name, relation));
                }
                if known.not_valid && !not_valid {
                    return Err(not_valid_yet(&own_name, relation));
                }
                if let Some(name) = name.as_ref().filter(|name| known.name.is_some() && **name != own_name) {
                    let message = format!(
                        "cannot create not-null constraint \"{name}\" on column \"{column_name}\" of table \"{relation}\""
                    );
                    let detail =
                        format!("A not-null constraint named \"{own_name}\" already exists for this column.");
                    return Err(not_in_state(message).with_detail(detail));
                }
                NotNull { name: known.name.clone().or(name.clone()), is_only_inherited: false, ..known }
            }
            (NotNullChange::Set { is_only }, None) => {
                NotNull { no_inherit: *is_only && snapshot.has_heirs(table.id), ..NotNull::default() }
            }
            (NotNullChange::Set { is_only: false }, Some(known)) if known.no_inherit => {
                let message = other_inheritance(&own_name, relation).message.clone();
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            (NotNullChange::Set { .. }, Some(known)) => {
                NotNull { not_valid: false, is_only_inherited: false, ..known }
            }
            (NotNullChange::Drop, Some(_)) if is_inherited && table.partition.is_some() => {
                return invalid(format!("column \"{column_name}\" is marked NOT NULL in parent table"));
            }
            (NotNullChange::Drop, Some(_)) if is_inherited => {
                return invalid(format!(
                    "cannot drop inherited constraint \"{own_name}\" of relation \"{relation}\""
                ));
            }
            (NotNullChange::Drop, _) => {
                d.constraints.retain(|taken| *taken != own_name);
                return self.allow_null(table, column, d, out);
            }
            (NotNullChange::Rename(_), Some(_)) if is_inherited => {
                return invalid(format!("cannot rename inherited constraint \"{own_name}\""));
            }
            (NotNullChange::Rename(name), Some(known)) => NotNull { name: Some(name.clone()), ..known },
            (NotNullChange::Validate, Some(known)) => NotNull { not_valid: false, ..known },
            (NotNullChange::SetInherit(false), Some(_)) if is_inherited => {
                let message =
                    format!("cannot alter inherited constraint \"{own_name}\" on relation \"{relation}\"");
                return Err(not_in_state(message));
            }
            (NotNullChange::SetInherit(inherits), Some(known)) => NotNull { no_inherit: !inherits, ..known },
            (NotNullChange::Rename(_) | NotNullChange::Validate | NotNullChange::SetInherit(_), None) => {
                let message =
                    format!("column \"{column_name}\" of relation \"{relation}\" has no not-null constraint");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
        };
        if !constraint.not_valid && d.columns[column].nullable {
            self.refuse_null(column, d, out)?;
        }
        d.columns[column].not_null = Some(constraint.clone());
        out.push(AlterAction::SetNotNull { column, constraint });
        Ok(())
    }

    /// A column's constraint, as the statement's earlier actions have left it.
    fn constraint_of(&self, table: &TableRef, column: usize, d: &Definition) -> Option<NotNull> {
        let own = &d.columns[column];
        let implied = || described_columns(self.ctx.snapshot, table).into_iter().nth(column)?.not_null;
        own.not_null.clone().or_else(|| (!own.nullable).then(|| implied().unwrap_or_default()))
    }

    /// Makes a column NOT NULL, for the existing rows too.
    pub(in crate::bind::ddl) fn refuse_null(
        &mut self,
        column: usize,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let was_nullable = std::mem::take(&mut d.columns[column].nullable);
        d.columns[column].not_null.iter_mut().for_each(|own| own.not_valid = false);
        out.push(AlterAction::SetNullable { column, nullable: false, is_proven: false });
        if was_nullable { self.look_for_virtual_nulls(column, d, out) } else { Ok(()) }
    }

    /// `DROP NOT NULL`
    pub(in crate::bind::ddl) fn allow_null(
        &self,
        table: &TableRef,
        column: usize,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let name = &d.columns[column].name;
        if d.columns[column].identity.is_some() {
            let message = format!("column \"{name}\" of relation \"{}\" is an identity column", table.name);
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if is_in_primary_key(table, column, d, out) {
            let message = format!("column \"{name}\" is in a primary key");
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        if is_in_replica_identity(table, column, out) {
            let message = format!("column \"{name}\" is in index used as replica identity");
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        (d.columns[column].nullable, d.columns[column].not_null) = (true, None);
        out.push(AlterAction::SetNullable { column, nullable: true, is_proven: false });
        Ok(())
    }

    /// Looks for rows in which a virtual column that is NOT NULL would be NULL. Its place in the rows does not tell.
    pub(in crate::bind::ddl) fn look_for_virtual_nulls(
        &mut self,
        column: usize,
        d: &Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let column = &d.columns[column];
        if !column.is_virtual || column.nullable {
            return Ok(());
        }
        let (name, text) = not_null_check(&column.name);
        let (condition, _) = self.with_binder(|b| b.stored_check(&text, d))?;
        // An earlier action may have asked the same of another expression.
        out.retain(|action| !matches!(action, AlterAction::LookAtRows { name: known, .. } if *known == name));
        out.push(AlterAction::LookAtRows { name, condition, text });
        Ok(())
    }

    /// Checks the constraints that the columns of a new primary key have. A key that moves no row also makes
    /// the missing ones.
    pub(in crate::bind::ddl) fn prepare_primary_key(
        &mut self,
        key: &UniqueKey,
        timing: Timing,
        d: &mut Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        for name in key.columns.iter().map(|(name, _)| name_of(name)) {
            let Some(column) = d.columns.iter().position(|c| c.name == name && !c.hidden) else { continue };
            let own = d.columns[column].not_null.clone().unwrap_or_default();
            if own.no_inherit || own.not_valid {
                let (mark, hint) =
                    if own.no_inherit { ("NO INHERIT", MAKE_INHERITABLE) } else { ("NOT VALID", VALIDATE) };
                let (constraint, table) = (own.name.unwrap_or_default(), &d.table);
                return Err(not_in_state(format!("cannot create primary key on column \"{name}\""))
                    .with_detail(format!(
                        "The constraint \"{constraint}\" on column \"{name}\" of table \"{table}\", marked {mark}, \
                         is incompatible with a primary key."
                    ))
                    .with_hint(hint));
            }
            if (key.is_temporal || timing != Timing::Immediate) && d.columns[column].nullable {
                self.refuse_null(column, d, out)?;
            }
        }
        Ok(())
    }
}

/// Refuses an identity for a column whose NOT NULL constraint is not valid.
pub(in crate::bind::ddl) fn check_identity_column(column: &NewColumn, table: &str) -> Result<()> {
    let own = column.not_null.as_ref().filter(|own| own.not_valid);
    own.map_or(Ok(()), |own| Err(not_valid_yet(own.name.as_deref().unwrap_or_default(), table)))
}

/// `true` if the column is in the primary key after these actions.
pub(super) fn is_in_primary_key(
    table: &TableRef,
    column: usize,
    d: &Definition,
    actions: &[AlterAction],
) -> bool {
    let added = actions.iter().find_map(|action| match action {
        AlterAction::AddPrimaryKey { index } => Some(index),
        _ => None,
    });
    match added {
        Some(index) => index.columns.iter().any(|(ordinal, _)| *ordinal == column),
        None if d.exclusion_keys.iter().any(|key| key.is_primary && key.columns.contains(&column)) => true,
        None if actions.iter().any(|action| action.drops_index(table.primary.id)) => false,
        None => table.key_ordinals().contains(&column),
    }
}

fn not_in_state(message: String) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

pub(super) fn other_inheritance(name: &str, table: &str) -> SqlError {
    let message =
        format!("cannot change NO INHERIT status of NOT NULL constraint \"{name}\" on relation \"{table}\"");
    not_in_state(message).with_hint(MAKE_INHERITABLE)
}

pub(super) fn not_valid_yet(name: &str, table: &str) -> SqlError {
    not_in_state(format!("incompatible NOT VALID constraint \"{name}\" on relation \"{table}\""))
        .with_hint(VALIDATE)
}

/// Whether subscribers find rows by an index with this column, after the statement's earlier `actions`.
fn is_in_replica_identity(table: &TableRef, column: usize, actions: &[AlterAction]) -> bool {
    let is_replaced =
        actions.iter().any(|action| matches!(action, AlterAction::SetHint(_, Hint::Identity, _)));
    table.all_indexes().any(|index| {
        table.notes.hints.contains_key(&(Part::Index(index.id), Hint::Identity))
            && !is_replaced
            && !actions.iter().any(|action| action.drops_index(index.id))
            && table.index_ordinals(index).contains(&column)
    })
}
