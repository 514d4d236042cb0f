//! The order in which the actions of one ALTER TABLE take effect. As in PostgreSQL, it is not the written order.

use meridian_catalog::TableDesc;

use crate::bind::name_of;
use crate::parse::IdentityChange;
use crate::parse::ddl::{ColumnChange, ColumnOption, Constraint, ConstraintKind, NotNullChange, TableAction};

/// Actions of one pass keep their written order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    /// An old default goes before a type change would try to cast it. So do generated columns and foreign keys, which
    /// would prevent it.
    DropDefaults,
    /// All later actions see the new types.
    Types,
    DropConstraints,
    /// Later actions may reuse the freed names.
    OtherDrops,
    /// Later actions may name the new columns.
    Columns,
    /// New constraints see the new values.
    Expressions,
    Rest,
    /// A foreign key may refer to a unique key of the same statement.
    ForeignKeys,
}

/// `true` if new columns may depend on earlier actions, for a name that RENAME frees.
fn holds_columns_in_place(op: &TableAction) -> bool {
    matches!(op, TableAction::RenameColumn { .. })
}

/// The constraint of a column's REFERENCES, which is bound with the statement's other foreign keys.
pub(super) fn foreign_key_of(option: &ColumnOption) -> Option<&Constraint> {
    match option {
        ColumnOption::Constraint(key) if matches!(key.kind, ConstraintKind::ForeignKey(_)) => Some(key),
        _ => None,
    }
}

fn pass_of(op: &TableAction, all: &[TableAction], table: &TableDesc) -> Pass {
    let has_new_type = all
        .iter()
        .any(|op| matches!(op, TableAction::AlterColumn { change: ColumnChange::SetType { .. }, .. }));
    let is_old = |column| table.column_by_name(&name_of(column)).is_some();
    let is_added = |name| {
        all.iter().any(|op| matches!(op, TableAction::AddColumn { column, .. } if name_of(&column.name) == name_of(name)))
    };
    match op {
        TableAction::AlterColumn { change, column } => match change {
            ColumnChange::DropDefault if is_old(column) => Pass::DropDefaults,
            ColumnChange::SetType { .. } => Pass::Types,
            ColumnChange::SetExpression(_) if !all.iter().any(holds_columns_in_place) => Pass::Expressions,
            ColumnChange::DropNotNull
            | ColumnChange::Identity(IdentityChange::Drop { .. } | IdentityChange::DropExpression { .. })
                if is_old(column) && !is_added(column) =>
            {
                Pass::OtherDrops
            }
            _ => Pass::Rest,
        },
        TableAction::DropConstraint { name, .. }
            if has_new_type && table.foreign_keys.iter().any(|key| key.name == *name) =>
        {
            Pass::DropDefaults
        }
        TableAction::DropColumn { column, .. }
            if has_new_type && table.visible_column(&name_of(column)).is_some_and(|c| c.generated) =>
        {
            Pass::DropDefaults
        }
        TableAction::DropConstraint { .. } => Pass::DropConstraints,
        TableAction::DropColumn { .. } => Pass::OtherDrops,
        TableAction::NotNull { column, change: NotNullChange::Drop }
            if is_old(column) && !is_added(column) =>
        {
            Pass::OtherDrops
        }
        TableAction::AddColumn { .. } if !all.iter().any(holds_columns_in_place) => Pass::Columns,
        TableAction::AddConstraint { constraint, .. }
            if matches!(constraint.kind, ConstraintKind::ForeignKey(_)) =>
        {
            Pass::ForeignKeys
        }
        // The statement may add the key.
        TableAction::SetKeyIndex { .. } => Pass::ForeignKeys,
        _ => Pass::Rest,
    }
}

/// The actions before the foreign keys, and the others.
pub(super) fn in_binding_order<'a>(
    all: &'a [TableAction],
    table: &TableDesc,
) -> (Vec<&'a TableAction>, Vec<&'a TableAction>) {
    let mut ordered: Vec<&TableAction> = all.iter().collect();
    ordered.sort_by_cached_key(|op| pass_of(op, all, table));
    ordered.into_iter().partition(|op| pass_of(op, all, table) < Pass::ForeignKeys)
}

/// Turns ADD CONSTRAINT and VALIDATE CONSTRAINT of one name into the addition of a valid constraint.
pub(super) fn fold_validations(all: &[TableAction]) -> Vec<TableAction> {
    let (mut folded, mut added) = (all.to_vec(), Vec::new());
    for op in &mut folded {
        if let TableAction::AddConstraint { constraint, not_valid } = op
            && matches!(
                constraint.kind,
                ConstraintKind::Check { .. } | ConstraintKind::ForeignKey(_) | ConstraintKind::NotNull { .. }
            )
            && constraint.enforced
            && let Some(own) = &constraint.name
            && all.iter().any(|op| matches!(op, TableAction::ValidateConstraint { name } if name == own))
        {
            *not_valid = false;
            added.push(own.clone());
        }
    }
    folded.retain(|op| !matches!(op, TableAction::ValidateConstraint { name } if added.contains(name)));
    folded
}
