//! Primary keys, unique constraints and checks of CREATE TABLE and ALTER TABLE.

use meridian_catalog::{AccessMethod, CheckDesc, Direction, Excluded, Hint, NamedPart, Timing};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use super::name::choose_name;
use super::not_null::{declare_not_null, imply_not_null, not_null_column};
use super::parameters::index_parameters;
use crate::bind::commit_timestamp::refuse_commit_timestamps;
use crate::bind::definition::Definition;
use crate::bind::stored::not_on_virtual;
use crate::bind::text::Rows;
use crate::bind::{At, name_of, pos};
use crate::ddl::{NewCheck, NewIndex};
use crate::expr::Expr;
use crate::parse::ddl::{Constraint, ConstraintKind, UniqueKey};

impl DdlBinder<'_> {
    /// Adds a table constraint or a column constraint to the definition.
    pub(super) fn constraint(&mut self, c: &Constraint, not_valid: bool, d: &mut Definition) -> Result<()> {
        let name = c.name.clone();
        match &c.kind {
            ConstraintKind::PrimaryKey(key) if key.is_temporal => self.temporal_key(key, c, true, d),
            ConstraintKind::Unique(key) if key.is_temporal => self.temporal_key(key, c, false, d),
            ConstraintKind::NotNull { column, no_inherit } => {
                let ordinal = not_null_column(column, d)?;
                declare_not_null(&mut d.columns[ordinal], name.as_deref(), *no_inherit)
            }
            // Rows cannot lie by a key that they may share for a while.
            ConstraintKind::PrimaryKey(key) if c.timing != Timing::Immediate => {
                let columns = key_columns(key, "primary key", d)?;
                let name = name.unwrap_or_else(|| super::temporal::key_name(&[], true, d));
                self.unique(Some(name), &columns, &plain_columns(&key.include, d)?, d)?;
                d.keys.pop();
                let index = d.indexes.last_mut().expect("it was just defined");
                index.parameters = index_parameters(AccessMethod::Btree, &key.parameters, &[])?;
                (index.buckets, index.unique, index.excluded) =
                    (key.buckets, false, Some(Excluded::DuplicateKey(c.timing)));
                super::temporal::note_exclusion_key(d)
            }
            ConstraintKind::PrimaryKey(key) => {
                let columns = key_columns(key, "primary key", d)?;
                self.primary_key(name, &columns, &plain_columns(&key.include, d)?, d)?;
                let index = d.primary.as_mut().expect("it was just defined");
                index.buckets = key.buckets;
                index.parameters = index_parameters(AccessMethod::Btree, &key.parameters, &[])?;
                Ok(())
            }
            ConstraintKind::Unique(key) => {
                let columns = key_columns(key, "unique", d)?;
                self.unique(name, &columns, &plain_columns(&key.include, d)?, d)?;
                let index = d.indexes.last_mut().expect("it was just defined");
                index.parameters = index_parameters(AccessMethod::Btree, &key.parameters, &[])?;
                (index.buckets, index.nulls_equal) = (key.buckets, key.nulls_equal);
                if c.timing != Timing::Immediate {
                    if key.nulls_equal {
                        return Err(SqlError::unsupported("DEFERRABLE with NULLS NOT DISTINCT"));
                    }
                    // The index must hold duplicates until the check runs, so it works like an exclusion constraint.
                    (index.unique, index.excluded) = (false, Some(Excluded::Duplicate(c.timing)));
                    // No foreign key can refer to it.
                    d.keys.pop();
                }
                Ok(())
            }
            ConstraintKind::Check { condition, no_inherit } => {
                if let Some(name) = super::column::system_column_in(condition, d) {
                    let message =
                        format!("system column \"{name}\" reference in check constraint is invalid");
                    return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
                }
                let bind = |ddl: &mut Self| {
                    let condition = ddl.with_cases(condition, |b| b.row_condition(condition, d))?;
                    ddl.check(name, &condition, not_valid, c.enforced, d)
                };
                self.storing_if(not_valid || !c.enforced, bind)?;
                // Nodes of the last release accept the clause, but could not read the hint.
                if *no_inherit && self.ctx.snapshot.has(Gate::Catalog3) {
                    let name = d.checks.last().expect("it was just defined").name.clone();
                    d.set_hint(&NamedPart::Check(name), Hint::NoInherit, Some(String::new()));
                }
                Ok(())
            }
            ConstraintKind::InheritedCheck(text) => {
                let bind = |ddl: &mut Self| ddl.with_binder(|b| b.stored_check(text, d));
                let bound = self.storing_if(not_valid || !c.enforced, bind)?;
                Self::add_check(name, (text.clone(), bound), not_valid, c.enforced, d)
            }
            ConstraintKind::ForeignKey(key) => self.foreign_key(key, c, not_valid, d),
            ConstraintKind::Exclude(exclude) => {
                self.exclusion(exclude, name, c.timing, d)?;
                self.check_excluded(&exclude.elements, d)
            }
            // ALTER TABLE binds this kind itself.
            ConstraintKind::UsingIndex { index, .. } => {
                let message = "cannot use an existing index in CREATE TABLE";
                Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(pos(index.span)))
            }
        }
    }

    /// Adds the constraints of a typed table or a partition. Foreign keys come last, as they may refer to the others.
    pub(super) fn table_constraints(&mut self, all: &[Constraint], d: &mut Definition) -> Result<()> {
        let mut ordered: Vec<&Constraint> = all.iter().collect();
        ordered.sort_by_key(|c| matches!(c.kind, ConstraintKind::ForeignKey(_)));
        ordered.into_iter().try_for_each(|c| self.constraint(c, false, d))
    }

    pub(super) fn primary_key(
        &mut self,
        name: Option<String>,
        columns: &[(usize, Direction)],
        storing: &[usize],
        d: &mut Definition,
    ) -> Result<()> {
        if d.primary.is_some() || d.exclusion_keys.iter().any(|key| key.is_primary) {
            return Err(multiple_primary_keys(&d.table));
        }
        for (o, _) in columns {
            imply_not_null(&mut d.columns[*o])?;
            key_type(&d.columns[*o].ty)?;
        }
        let name = self.constraint_name(name, &[], "pkey", d)?;
        d.keys.insert(0, columns.iter().map(|(o, _)| *o).collect());
        d.has_primary = true;
        let parts = self.constraint_parts(columns, d)?;
        d.primary = Some(NewIndex {
            name,
            method: AccessMethod::Btree,
            unique: true,
            nulls_equal: false,
            settings: Default::default(),
            is_global: false,
            is_constraint: true,
            columns: columns.to_vec(),
            // The primary index holds all columns, so INCLUDE only appears in the catalog.
            storing: storing.to_vec(),
            predicate: None,
            parts,
            expressions: Vec::new(),
            buckets: 0,
            excluded: None,
            near: None,
            parameters: Vec::new(),
        });
        Ok(())
    }

    pub(super) fn unique(
        &mut self,
        name: Option<String>,
        columns: &[(usize, Direction)],
        storing: &[usize],
        d: &mut Definition,
    ) -> Result<()> {
        for (o, _) in columns {
            key_type(&d.columns[*o].ty)?;
        }
        let named = columns.iter().map(|(o, _)| o).chain(storing);
        let names: Vec<String> = named.map(|o| d.columns[*o].name.clone()).collect();
        let name = self.constraint_name(name, &names, "key", d)?;
        d.keys.push(columns.iter().map(|(o, _)| *o).collect());
        let parts = self.constraint_parts(columns, d)?;
        d.indexes.push(NewIndex {
            name,
            method: AccessMethod::Btree,
            unique: true,
            nulls_equal: false,
            settings: Default::default(),
            is_global: false,
            is_constraint: true,
            columns: columns.to_vec(),
            storing: storing.to_vec(),
            predicate: None,
            parts,
            expressions: Vec::new(),
            buckets: 0,
            excluded: None,
            near: None,
            parameters: Vec::new(),
        });
        Ok(())
    }

    /// Reserves the name of a constraint that has an index. Without a given name, it generates PostgreSQL's.
    pub(super) fn constraint_name(
        &self,
        given: Option<String>,
        columns: &[String],
        label: &str,
        d: &mut Definition,
    ) -> Result<String> {
        let name = match given {
            Some(n) => {
                if d.constraints.contains(&n) {
                    let message = format!("constraint \"{n}\" for relation \"{}\" already exists", d.table);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                if d.taken.contains(&n) {
                    let message = format!("relation \"{n}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                n
            }
            None => choose_name(&d.table, columns, label, &|n| {
                d.taken.contains(n) || d.constraints.iter().any(|own| own == n)
            }),
        };
        d.taken.push(name.clone());
        d.constraints.push(name.clone());
        Ok(name)
    }

    /// Binds a CHECK constraint over the columns defined so far.
    pub(super) fn check(
        &mut self,
        name: Option<String>,
        e: &ast::Expr,
        not_valid: bool,
        enforced: bool,
        d: &mut Definition,
    ) -> Result<()> {
        let bound = self.with_binder(|b| b.row_condition(e, d))?;
        let expr = self.with_binder(|b| {
            b.define(e, (Rows::Table, &DataType::Bool), |b, e| Ok(b.row_condition(e, d)?.0))
        })?;
        Self::add_check(name, (expr, bound), not_valid, enforced, d)
    }

    /// Gives a new table the check of another one.
    pub(super) fn copy_check(&mut self, check: &CheckDesc, d: &mut Definition) -> Result<()> {
        let bound = self.with_binder(|b| b.stored_check(&check.expr, d))?;
        Self::add_check(Some(check.name.clone()), (check.expr.clone(), bound), false, check.enforced, d)
    }

    fn add_check(
        name: Option<String>,
        (expr, (condition, used)): (String, (Expr, Vec<usize>)),
        not_valid: bool,
        enforced: bool,
        d: &mut Definition,
    ) -> Result<()> {
        refuse_commit_timestamps(&condition, d, "a check constraint")?;
        let name = match name {
            Some(n) => {
                if d.constraints.contains(&n) {
                    let message = format!("constraint \"{n}\" for relation \"{}\" already exists", d.table);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                n
            }
            None => {
                let columns: Vec<String> = match used.as_slice() {
                    [one] => vec![d.columns[*one].name.clone()],
                    _ => Vec::new(),
                };
                choose_name(&d.table, &columns, "check", &|n| d.constraints.iter().any(|t| t == n))
            }
        };
        d.constraints.push(name.clone());
        d.checks.push(NewCheck { name, expr, condition, enforced, not_valid: not_valid || !enforced });
        Ok(())
    }
}

/// Resolves a key's columns to ordinals. `kind` names the constraint in errors.
pub(super) fn key_columns(key: &UniqueKey, kind: &str, d: &Definition) -> Result<Vec<(usize, Direction)>> {
    let mut out: Vec<(usize, Direction)> = Vec::with_capacity(key.columns.len());
    for (i, direction) in &key.columns {
        if d.columns.iter().any(|c| c.is_virtual && c.name == name_of(i)) {
            return Err(not_on_virtual(if kind == "unique" { "unique constraints" } else { "primary keys" }));
        }
        let ordinal = ordinal_of(i, d)?;
        if out.iter().any(|(o, _)| *o == ordinal) {
            let message = format!("column \"{}\" appears twice in {kind} constraint", name_of(i));
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message).at(pos(i.span)));
        }
        out.push((ordinal, *direction));
    }
    Ok(out)
}

pub(super) fn plain_columns(names: &[ast::Ident], d: &Definition) -> Result<Vec<usize>> {
    names.iter().map(|i| ordinal_of(i, d)).collect()
}

pub(super) fn ordinal_of(i: &ast::Ident, d: &Definition) -> Result<usize> {
    let name = name_of(i);
    let Some(ordinal) = d.columns.iter().position(|c| c.name == name && !c.hidden) else {
        if crate::bind::system_column::is_system_column(&name) {
            return Err(SqlError::unsupported("index creation on system columns"));
        }
        let message = format!("column \"{name}\" named in key does not exist");
        return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(i.span)));
    };
    if d.columns[ordinal].is_virtual { Err(not_on_virtual("indexes")) } else { Ok(ordinal) }
}

pub(super) fn multiple_primary_keys(table: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_TABLE_DEFINITION,
        format!("multiple primary keys for table \"{table}\" are not allowed"),
    )
}

/// Refuses a type that has no ordering and so cannot be in a key.
pub(super) fn key_type(ty: &DataType) -> Result<()> {
    if !ty.is_comparable() {
        let message = format!("data type {ty} has no default operator class for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
            "You must specify an operator class for the index or define a default operator class for the data type.",
        ));
    }
    Ok(())
}

pub(super) fn refuse_deferrable(timing: Timing) -> Result<()> {
    if timing == Timing::Immediate {
        return Ok(());
    }
    Err(SqlError::unsupported("DEFERRABLE with USING INDEX"))
}
