//! ALTER TABLE of a table that has parents or children.
//!
//! The statement is bound for the named table first. Each action that children must follow then descends from parent to
//! child. It stops at a child that already has what is added, or that has another reason to keep what is dropped.

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, Hint, NamedPart, TableId, TableRef, Timing};
use meridian_datum::{Result, SqlError, SqlState};

use super::define::check_alike;
use super::{conflicting_check, duplicate_check};
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::alter_rename::generated_over;
use crate::bind::ddl::stored::plain_ident;
use crate::bind::definition::{definition_of, new_columns};
use crate::bind::name_of;
use crate::ddl::{AlterAction, Ddl, NewColumn};
use crate::parse::IdentityChange;
use crate::parse::ddl::{ColumnChange, ColumnOption, Constraint, ConstraintKind, TableAction};

/// An action's effect on a column or a check, as far as inheritance cares. Drops come first, to free their names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Drop,
    Add,
    /// Changes what must be the same in parent and child: a name or a type.
    Redefine,
    /// Validates a check, which must then hold in the children too.
    Validate,
    /// Changes what may differ, such as a default.
    Adjust,
}

/// An action on its way down.
struct Descending {
    op: TableAction,
    effect: Effect,
    part: NamedPart,
    /// The tables that it applies to so far.
    reached: BTreeSet<TableId>,
}

impl DdlBinder<'_> {
    pub(in crate::bind::ddl) fn alter_family(
        &mut self,
        table: TableRef,
        operations: &[TableAction],
        is_only: bool,
    ) -> Result<Ddl> {
        let snapshot = self.ctx.snapshot;
        let (mut own, mut enforced) = (Vec::with_capacity(operations.len()), Vec::new());
        for op in operations {
            own.push(match effect_of(op).filter(|(_, part)| snapshot.times_inherited(&table, part) > 0) {
                Some((Effect::Drop | Effect::Redefine, part)) => return Err(inherited(op, &part, &table)),
                Some((Effect::Add, part @ NamedPart::Check(_)))
                    if table.hint(&part, Hint::Inherited).is_some() =>
                {
                    if self.merge_check(&table, op)?
                        && let NamedPart::Check(name) = &part
                    {
                        // The enforced check replaces the inherited one, in the descendants too.
                        enforced.push(name.clone());
                    }
                    TableAction::Hint(part, Hint::Inherited, None)
                }
                _ => op.clone(),
            });
        }
        let mut actions = self.alter_actions(&table, &own)?;
        let mut passed = descending(&table, &own, &actions);
        actions.extend(self.enforce_checks(&table, &enforced)?);
        let mut changes = Vec::new();
        for child in parents_first(snapshot, table.id) {
            let ops = self.follow(child, &mut passed, &actions, is_only)?;
            let mut own = self.alter_actions(child, &ops)?;
            own.extend(self.enforce_checks(child, &enforced)?);
            changes.push((child.clone(), own));
        }
        changes.insert(0, (table, actions));
        changes.retain(|(_, actions)| !actions.is_empty());
        crate::bind::ddl::users::drop_users_once(changes.iter_mut().flat_map(|(_, actions)| actions));
        let mut changes: Vec<Ddl> =
            changes.into_iter().map(|(table, actions)| Ddl::AlterTable { table, actions }).collect();
        Ok(if changes.len() > 1 { Ddl::Several(changes) } else { changes.pop().unwrap_or(Ddl::Nothing) })
    }

    /// Replaces the checks of these names that are not enforced by enforced ones.
    fn enforce_checks(&mut self, table: &TableRef, names: &[String]) -> Result<Vec<AlterAction>> {
        let mut actions = Vec::new();
        for check in table.checks.iter().filter(|check| !check.enforced && names.contains(&check.name)) {
            let (name, expr) = (check.name.clone(), check.expr.clone());
            let condition = self.with_binder(|b| b.table_condition(table, &expr))?;
            actions.push(AlterAction::DropCheck { name: name.clone() });
            actions.push(AlterAction::AddCheck(crate::ddl::NewCheck {
                name,
                expr,
                condition,
                enforced: true,
                not_valid: false,
            }));
        }
        Ok(actions)
    }

    /// The actions with which a child follows its parents. `actions` are those of the named table.
    fn follow(
        &mut self,
        child: &TableRef,
        passed: &mut [Descending],
        actions: &[AlterAction],
        is_only: bool,
    ) -> Result<Vec<TableAction>> {
        let (mut ops, mut dropped) = (Vec::new(), Vec::<NamedPart>::new());
        for Descending { op, effect, part, reached } in passed {
            meridian_datum::tick(64);
            let arrivals =
                child.notes.lineage.parents.iter().filter(|parent| reached.contains(*parent)).count();
            if arrivals == 0 {
                continue;
            }
            let has_other_source = self.ctx.snapshot.times_inherited(child, part) > arrivals;
            let mut mark = None;
            match *effect {
                Effect::Drop if is_only => {
                    ops.push(TableAction::Hint(part.clone(), Hint::Inherited, None));
                    continue;
                }
                Effect::Drop if has_other_source || child.hint(part, Hint::Inherited).is_none() => continue,
                Effect::Drop => dropped.extend(self.dropped_with(child, part)?),
                Effect::Adjust if is_only => continue,
                _ if is_only => return Err(needs_children(op, part)),
                Effect::Redefine if has_other_source => return Err(inherited(op, part, child)),
                Effect::Add => {
                    let column = added_column(actions, part);
                    if child.part_named(part).is_some() && !dropped.contains(part) {
                        match column {
                            Some(column) => self.merge_column(child, column)?,
                            None if self.merge_check(child, op)? => {
                                let name = if let NamedPart::Check(name) = part { name.as_str() } else { "" };
                                return Err(conflicting_check(name, "NOT ENFORCED", &child.name));
                            }
                            None => {}
                        }
                        continue;
                    }
                    if column.is_some_and(|column| column.identity.is_some()) {
                        let message = "cannot recursively add identity column to table that has child tables";
                        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
                    }
                    self.effects.notices.extend((1..arrivals).map(|_| merging(part, child)));
                    mark = Some(TableAction::Hint(part.clone(), Hint::Inherited, Some(String::new())));
                }
                Effect::Redefine | Effect::Validate | Effect::Adjust => {}
            }
            ops.push(op.clone());
            ops.extend(mark);
            reached.insert(child.id);
        }
        Ok(ops)
    }

    /// A dropped part, and the generated columns and checks that go with it. None can stand in for a new one.
    fn dropped_with(&mut self, child: &TableRef, part: &NamedPart) -> Result<Vec<NamedPart>> {
        let NamedPart::Column(name) = part else { return Ok(vec![part.clone()]) };
        let mut columns = generated_over(self.ctx.snapshot, child, name)?;
        columns.extend(child.column_by_name(name).map(|(ordinal, _)| (ordinal, name.clone())));
        let mut parts = Vec::new();
        for (ordinal, name) in columns {
            let (_, checks) = self.users_of_dropped_column(child, ordinal)?;
            parts.extend(checks.into_iter().map(|check| NamedPart::Check(check.name.clone())));
            parts.push(NamedPart::Column(name));
        }
        Ok(parts)
    }

    /// Accepts a child's column in place of a new inherited one.
    fn merge_column(&mut self, child: &TableRef, new: &NewColumn) -> Result<()> {
        for own in new_columns(child).iter().filter(|own| own.name == new.name) {
            check_alike("child column", own, new)?;
            if self.may_redefine(new, own) {
                crate::bind::ddl::generated::check_generated_alike(new, own)?;
            }
        }
        self.effects.notices.push(merging(&NamedPart::Column(new.name.clone()), child));
        Ok(())
    }

    /// Accepts a table's check in place of the one of that name which `op` adds.
    /// Returns `true` if the table's check is not enforced, and the new one is.
    fn merge_check(&mut self, table: &TableRef, op: &TableAction) -> Result<bool> {
        let TableAction::AddConstraint { constraint, not_valid } = op else { return Ok(false) };
        let mut d = definition_of(self.ctx.snapshot, table);
        d.constraints.clear();
        self.constraint(constraint, *not_valid, &mut d)?;
        let new = d.checks.remove(0);
        let part = NamedPart::Check(new.name.clone());
        let own = table.check_named(&new.name).filter(|own| {
            crate::bind::stored::is_same_check(self.ctx.snapshot, table, [&own.expr, &new.expr])
        });
        let own = own.ok_or_else(|| duplicate_check(&new.name, &table.name))?;
        let conflicts = [
            (!table.passes_on(&part), "non-inherited"),
            (d.hint(&part, Hint::NoInherit).is_some(), "inherited"),
            (own.enforced && !own.validated && !new.not_valid, "NOT VALID"),
            (!own.enforced && new.enforced && table.hint(&part, Hint::Inherited).is_none(), "NOT ENFORCED"),
        ];
        if let Some((_, kind)) = conflicts.iter().find(|(holds, _)| *holds) {
            return Err(conflicting_check(&new.name, kind, &table.name));
        }
        self.effects.notices.push(merging(&part, table));
        Ok(new.enforced && !own.enforced)
    }
}

/// `None` for an action that concerns its table alone.
fn effect_of(op: &TableAction) -> Option<(Effect, NamedPart)> {
    let (of_column, of_check) =
        (|name| NamedPart::Column(name_of(name)), |name: &str| NamedPart::Check(name.to_owned()));
    Some(match op {
        TableAction::AddColumn { column, .. } => (Effect::Add, of_column(&column.name)),
        TableAction::DropColumn { column, .. } => (Effect::Drop, of_column(column)),
        TableAction::RenameColumn { from, .. } => (Effect::Redefine, of_column(from)),
        TableAction::AlterColumn { column, change } => match change {
            ColumnChange::SetType { .. } | ColumnChange::Identity(IdentityChange::DropExpression { .. }) => {
                (Effect::Redefine, of_column(column))
            }
            ColumnChange::AddIdentity(..) | ColumnChange::Identity(_) => return None,
            _ => (Effect::Adjust, of_column(column)),
        },
        TableAction::AddConstraint { constraint, .. }
            if matches!(
                constraint.kind,
                ConstraintKind::Check { .. } | ConstraintKind::InheritedCheck(_)
            ) =>
        {
            (Effect::Add, of_check(constraint.name.as_deref()?))
        }
        TableAction::DropConstraint { name, .. } => (Effect::Drop, of_check(name)),
        TableAction::RenameConstraint { from, .. } => (Effect::Redefine, of_check(from)),
        TableAction::ValidateConstraint { name } => (Effect::Validate, of_check(name)),
        TableAction::Hint(part, Hint::Statistics | Hint::Storage, _) => (Effect::Adjust, part.clone()),
        _ => return None,
    })
}

/// The actions that a table passes on. Checks come from its bound `actions`, where they have their names.
fn descending(table: &TableRef, operations: &[TableAction], actions: &[AlterAction]) -> Vec<Descending> {
    let mut ops: Vec<TableAction> = Vec::new();
    let mut added = Vec::new();
    for op in operations {
        let Some((effect, part)) = effect_of(op) else { continue };
        let mut op = op.clone();
        let is_passed = match &mut op {
            TableAction::AddColumn { column, .. } => {
                column.options.retain(|option| {
                    !matches!(
                        option,
                        ColumnOption::Constraint(_) | ColumnOption::NotNull { no_inherit: true, .. }
                    )
                });
                added_column(actions, &part).is_some()
            }
            TableAction::AddConstraint { .. } => false,
            TableAction::ValidateConstraint { name }
                if table.check_named(name).is_some_and(|c| c.validated) =>
            {
                false
            }
            _ => effect == Effect::Adjust || table.passes_on(&part),
        };
        ops.extend(is_passed.then_some(op));
    }
    for action in actions {
        match action {
            AlterAction::AddColumn { column, .. } | AlterAction::DropPrimaryKey { row_id: column, .. } => {
                added.push(&column.name)
            }
            // A deferrable or temporal primary key is an index of its own.
            AlterAction::AddPrimaryKey { index } | AlterAction::AddUnique { index }
                if matches!(action, AlterAction::AddPrimaryKey { .. })
                    || index.excluded.is_some_and(meridian_catalog::Excluded::is_primary) =>
            {
                let names: Vec<&String> =
                    table.columns.iter().map(|c| &c.name).chain(added.iter().copied()).collect();
                let columns = index.columns.iter().map(|(ordinal, _)| plain_ident(names[*ordinal]));
                ops.extend(
                    columns
                        .map(|column| TableAction::AlterColumn { column, change: ColumnChange::SetNotNull }),
                );
            }
            AlterAction::AddCheck(check) => {
                let own = NamedPart::Check(check.name.clone());
                if !actions
                    .iter()
                    .any(|a| matches!(a, AlterAction::SetHint(part, Hint::NoInherit, _) if *part == own))
                {
                    let constraint = Constraint {
                        name: Some(check.name.clone()),
                        kind: ConstraintKind::InheritedCheck(check.expr.clone()),
                        timing: Timing::Immediate,
                        enforced: check.enforced,
                    };
                    ops.push(TableAction::AddConstraint { constraint, not_valid: check.not_valid });
                }
            }
            _ => {}
        }
    }
    let start = |op: TableAction| {
        effect_of(&op).map(|(effect, part)| Descending {
            op,
            effect,
            part,
            reached: BTreeSet::from([table.id]),
        })
    };
    let mut passed: Vec<Descending> = ops.into_iter().filter_map(start).collect();
    passed.sort_by_key(|action| action.effect);
    passed
}

fn added_column<'a>(actions: &'a [AlterAction], part: &NamedPart) -> Option<&'a NewColumn> {
    actions.iter().find_map(|action| match (action, part) {
        (AlterAction::AddColumn { column, .. }, NamedPart::Column(name)) if column.name == *name => {
            Some(column)
        }
        _ => None,
    })
}

/// The descendants of a table, each after all of its parents.
pub(in crate::bind::ddl) fn parents_first(snapshot: &CatalogSnapshot, root: TableId) -> Vec<&TableRef> {
    let (mut left, mut sorted) = (snapshot.descendants(root), Vec::new());
    loop {
        let waiting: BTreeSet<TableId> = left.iter().map(|table| table.id).collect();
        sorted.extend(
            left.extract_if(.., |table| !table.notes.lineage.parents.iter().any(|p| waiting.contains(p))),
        );
        if left.len() == waiting.len() {
            return sorted;
        }
    }
}

fn described(part: &NamedPart) -> String {
    match part {
        NamedPart::Column(name) => format!("column \"{name}\""),
        NamedPart::Check(name) | NamedPart::Index(name) => format!("constraint \"{name}\""),
        NamedPart::Whole => "table".to_owned(),
    }
}

fn merging(part: &NamedPart, child: &TableRef) -> String {
    match part {
        NamedPart::Column(_) => {
            format!("merging definition of {} for child \"{}\"", described(part), child.name)
        }
        _ => format!("merging {} with inherited definition", described(part)),
    }
}

/// The error for an action on what the table has from a parent that stays as it is.
fn inherited(op: &TableAction, part: &NamedPart, table: &TableRef) -> SqlError {
    let part = described(part);
    let message = match op {
        TableAction::DropColumn { .. } => format!("cannot drop inherited {part}"),
        TableAction::DropConstraint { .. } => {
            format!("cannot drop inherited {part} of relation \"{}\"", table.name)
        }
        TableAction::AlterColumn { .. } => format!("cannot alter inherited {part}"),
        _ => format!("cannot rename inherited {part}"),
    };
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// The error for ONLY with an action that children must follow.
fn needs_children(op: &TableAction, part: &NamedPart) -> SqlError {
    let what = match op {
        TableAction::AlterColumn { change: ColumnChange::Identity(_), .. } => {
            return SqlError::unsupported("DROP EXPRESSION without the child tables");
        }
        TableAction::AddColumn { .. } => "column must be added to".to_owned(),
        TableAction::AddConstraint { .. } => "constraint must be added to".to_owned(),
        TableAction::ValidateConstraint { .. } => "constraint must be validated on".to_owned(),
        TableAction::AlterColumn { .. } => {
            format!("type of inherited {} must be changed in", described(part))
        }
        _ => format!("inherited {} must be renamed in", described(part)),
    };
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, format!("{what} child tables too"))
}
