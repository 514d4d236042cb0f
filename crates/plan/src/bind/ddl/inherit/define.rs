//! `CREATE TABLE ... INHERITS`.

use std::collections::BTreeSet;

use meridian_catalog::{Hint, NamedPart, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::{conflicting_check, duplicate_check, mismatch};
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::column::room_for_column;
use crate::bind::definition::{Definition, new_columns};
use crate::ddl::{NewCheck, NewColumn};
use crate::parse::TableName;
use crate::parse::ddl::{ColumnDef, ColumnOption};

/// The definitions that a new table takes from its parents.
#[derive(Default)]
pub(in crate::bind::ddl) struct Heritage {
    parents: Vec<TableRef>,
    /// The columns for which parents have different defaults, and the table has none of its own so far.
    disputed: BTreeSet<usize>,
}

impl Heritage {
    /// Notes that the table declares a column. Returns its ordinal if it was only inherited until now.
    pub(in crate::bind::ddl) fn claim(&self, name: &str, d: &mut Definition) -> Option<usize> {
        self.parents.first()?;
        let part = NamedPart::Column(name.to_owned());
        d.hint(&part, Hint::Inherited)?;
        d.set_hint(&part, Hint::Inherited, None);
        d.columns.iter().position(|c| c.name == name)
    }
}

impl DdlBinder<'_> {
    /// Begins a definition with the columns of the parents.
    pub(in crate::bind::ddl) fn inherit_columns(
        &mut self,
        parents: &[TableName],
        d: &mut Definition,
    ) -> Result<Heritage> {
        let mut heritage = Heritage::default();
        for name in parents {
            let parent = self.new_parent(name, d)?;
            for mut new in new_columns(&parent).into_iter().filter(|c| !c.hidden) {
                meridian_datum::tick(64);
                // NOT NULL constraints are inherited when the definition ends.
                (new.nullable, new.not_null) = (true, None);
                if new.identity.take().is_some() {
                    new.default = None;
                }
                let name = new.name.clone();
                if let Some(ordinal) = d.columns.iter().position(|c| c.name == name) {
                    self.effects
                        .notices
                        .push(format!("merging multiple inherited definitions of column \"{name}\""));
                    let known = &mut d.columns[ordinal];
                    check_alike("inherited column", known, &new)?;
                    if (known.generated, known.is_virtual) != (new.generated, new.is_virtual) {
                        return Err(mismatch(format!(
                            "inherited column \"{name}\" has a generation conflict"
                        )));
                    }

                    if known.default.is_none() {
                        known.default = new.default;
                    } else if new.default.is_some() && new.default != known.default {
                        heritage.disputed.insert(ordinal);
                    }
                } else {
                    room_for_column(d.columns.len())?;
                    d.hints.push((NamedPart::Column(name.clone()), Hint::Inherited, String::new()));
                    d.columns.push(new);
                }
                copy_hint(&parent, &name, Hint::Storage, d)?;
                copy_hint(&parent, &name, Hint::Compression, d)?;
            }
            heritage.parents.push(parent);
        }
        Ok(heritage)
    }

    /// Binds the declaration of a column that is also inherited. A generation expression is left to the caller.
    pub(in crate::bind::ddl) fn redeclare(
        &mut self,
        ordinal: usize,
        column: &ColumnDef,
        options: &[&ColumnOption],
        heritage: &mut Heritage,
        d: &mut Definition,
    ) -> Result<()> {
        let (keys, own): (Vec<&ColumnOption>, Vec<&ColumnOption>) =
            options.iter().copied().partition(|o| matches!(o, ColumnOption::Constraint(_)));
        // The column is bound alone, so that it does not collide with the inherited one.
        let others = std::mem::take(&mut d.columns);
        self.column_def(column, &own, d)?;
        let mut new = std::mem::replace(&mut d.columns, others).remove(0);
        for option in &column.options {
            if let ColumnOption::Generated { is_virtual, .. } = option {
                (new.generated, new.is_virtual) = (true, *is_virtual);
            }
        }
        // DEFAULT NULL stores no text, but overrides the parents' defaults.
        if own.iter().any(|o| matches!(o, ColumnOption::Default(_))) && !d.columns[ordinal].generated {
            d.columns[ordinal].default = None;
            heritage.disputed.remove(&ordinal);
        }
        self.merge_declared(ordinal, new, heritage, d)?;
        keys.into_iter().try_for_each(|key| self.column_option(key, ordinal, &mut false, d))
    }

    /// Merges a column of the table's own into the inherited one.
    pub(in crate::bind::ddl) fn merge_declared(
        &mut self,
        ordinal: usize,
        mut new: NewColumn,
        heritage: &mut Heritage,
        d: &mut Definition,
    ) -> Result<()> {
        let known = &mut d.columns[ordinal];
        self.effects.notices.push(format!("merging column \"{}\" with inherited definition", new.name));
        check_alike("column", known, &new)?;
        let may_redefine = self.may_redefine(known, &new);
        if may_redefine {
            crate::bind::ddl::generated::check_redeclared(known, &new)?;
        }
        new.nullable &= known.nullable;
        if new.default.is_none() && !new.generated {
            (new.default, new.generated, new.is_virtual) =
                (known.default.take(), known.generated, known.is_virtual);
        } else if known.generated && !may_redefine {
            let message =
                format!("column \"{}\" inherits from generated column but specifies a value", new.name);
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message));
        } else {
            heritage.disputed.remove(&ordinal);
        }
        *known = new;
        Ok(())
    }

    /// Ends a definition: adds the checks of the parents, or merges them with those of the same name.
    pub(in crate::bind::ddl) fn inherit_checks(
        &mut self,
        heritage: &Heritage,
        d: &mut Definition,
    ) -> Result<()> {
        if let Some(ordinal) = heritage.disputed.first() {
            let column = &d.columns[*ordinal];
            let (all, one) = match column.generated {
                true => ("generation expressions", "a generation expression"),
                false => ("default values", "a default"),
            };
            let message = format!("column \"{}\" inherits conflicting {all}", column.name);
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message)
                .with_hint(format!("To resolve the conflict, specify {one} explicitly.")));
        }
        let mut seen = BTreeSet::new();
        for check in heritage.parents.iter().flat_map(|parent| parent.inheritable_checks()) {
            let (name, part) = (&check.name, NamedPart::Check(check.name.clone()));
            let is_first = seen.insert(name);
            if !d.constraints.contains(name) {
                let (condition, _) = self.with_binder(|b| b.stored_check(&check.expr, d))?;
                d.constraints.push(name.clone());
                d.checks.push(NewCheck {
                    name: name.clone(),
                    expr: check.expr.clone(),
                    condition,
                    enforced: check.enforced,
                    not_valid: !check.enforced,
                });
                d.hints.push((part, Hint::Inherited, String::new()));
            } else if !d.checks.iter().any(|own| own.name == *name && own.expr == check.expr) {
                return Err(duplicate_check(name, &d.table));
            } else if d.hint(&part, Hint::NoInherit).is_some() {
                return Err(conflicting_check(name, "inherited", &d.table));
            } else if let Some(own) =
                d.checks.iter().position(|own| own.name == *name && !own.enforced).filter(|_| check.enforced)
            {
                if d.hint(&part, Hint::Inherited).is_none() {
                    return Err(conflicting_check(name, "NOT ENFORCED", &d.table));
                }
                // One parent that enforces the check is enough.
                (d.checks[own].enforced, d.checks[own].not_valid) = (true, false);
            } else if is_first {
                self.effects.notices.push(format!("merging constraint \"{name}\" with inherited definition"));
            }
        }
        Ok(())
    }
}

/// Refuses to merge columns of different types or collations. `what` names them in the error.
pub(super) fn check_alike(what: &str, known: &NewColumn, new: &NewColumn) -> Result<()> {
    let name = &new.name;
    if known.ty != new.ty {
        return Err(mismatch(format!("{what} \"{name}\" has a type conflict"))
            .with_detail(format!("{} versus {}", known.ty, new.ty)));
    }
    if known.collation != new.collation {
        return Err(SqlError::new(
            SqlState::COLLATION_MISMATCH,
            format!("{what} \"{name}\" has a collation conflict"),
        ));
    }
    Ok(())
}

/// Gives a new column the storage mode or the compression method that it has in another table.
pub(in crate::bind::ddl) fn copy_hint(
    from: &TableRef,
    column: &str,
    hint: Hint,
    d: &mut Definition,
) -> Result<()> {
    merge_hint(column, hint, from.hint(&NamedPart::Column(column.to_owned()), hint), d)
}

/// Gives a new column a storage mode or a compression method, which must agree with an inherited one.
pub(in crate::bind::ddl) fn merge_hint(
    column: &str,
    hint: Hint,
    value: Option<&String>,
    d: &mut Definition,
) -> Result<()> {
    let Some(value) = value else { return Ok(()) };
    let part = NamedPart::Column(column.to_owned());
    if d.hint(&part, hint).is_some_and(|known| known != value) {
        let what = if hint == Hint::Storage { "storage parameter" } else { "compression method" };
        return Err(mismatch(format!("column \"{column}\" has a {what} conflict")));
    }
    d.set_hint(&part, hint, Some(value.clone()));
    Ok(())
}
