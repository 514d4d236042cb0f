//! Passes changes of NOT NULL constraints on to partitions and heirs, and names the new ones.
//!
//! Many actions imply such a change: a new column, a primary key, a constraint by itself. So this runs on the bound
//! statement, and compares each table's constraints before and after it, from parents to children.

use std::collections::BTreeMap;

use meridian_catalog::{CatalogSnapshot, NotNull, TableId, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::alter::{is_in_primary_key, not_valid_yet, other_inheritance};
use super::{described_columns, name_all, refuse_no_inherit};
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::inherit::parents_first;
use crate::bind::definition::{Definition, definition_of};
use crate::ddl::{AlterAction, Ddl, NewColumn};
use crate::parse::ddl::{NotNullChange, TableAction};

/// A column's constraint before and after the statement.
#[derive(Clone, Default)]
struct Change {
    before: Option<NotNull>,
    after: Option<NotNull>,
}

/// The changes of a table's constraints, by the names that its columns have afterwards.
type Changes = BTreeMap<String, Change>;

/// How the statement treats the tables below the named one.
#[derive(Clone, Copy)]
struct Reach {
    is_only: bool,
    /// ADD CONSTRAINT accepts no child's constraint that is not valid, where SET NOT NULL validates it.
    adds: bool,
}

impl DdlBinder<'_> {
    pub(in crate::bind::ddl) fn pass_on_not_nulls(
        &mut self,
        root: &TableRef,
        operations: &[TableAction],
        ddl: Ddl,
        is_only: bool,
    ) -> Result<Ddl> {
        let was_several = matches!(ddl, Ddl::Several(_));
        let mut all = match ddl {
            Ddl::Several(all) => all,
            Ddl::Nothing => Vec::new(),
            one => vec![one],
        };
        let is_implied = actions_of(&mut all, root.id)
            .is_some_and(|actions| actions.iter().any(|a| self.concerns_not_null(a)));
        if is_implied || operations.iter().any(|op| matches!(op, TableAction::NotNull { .. })) {
            let adds = operations
                .iter()
                .any(|op| matches!(op, TableAction::NotNull { change: NotNullChange::Add { .. }, .. }));
            let (snapshot, mut known) = (self.ctx.snapshot, BTreeMap::new());
            let below = snapshot.partition_tree(root.id).into_iter().chain(parents_first(snapshot, root.id));
            for table in std::iter::once(root).chain(below) {
                let mut actions = actions_of(&mut all, table.id).map(std::mem::take).unwrap_or_default();
                let changes = self.settle_table(table, &known, Reach { is_only, adds }, &mut actions)?;
                known.insert(table.id, changes);
                if let Some(own) = actions_of(&mut all, table.id) {
                    *own = actions;
                } else {
                    all.push(Ddl::AlterTable { table: table.clone(), actions });
                }
            }
            all.retain(|change| !matches!(change, Ddl::AlterTable { actions, .. } if actions.is_empty()));
        }
        Ok(match all.len() {
            0 => Ddl::Nothing,
            1 if !was_several => all.remove(0),
            _ => Ddl::Several(all),
        })
    }

    /// `true` if an action implies a change of a constraint that has properties, or gets them.
    fn concerns_not_null(&self, action: &AlterAction) -> bool {
        match action {
            AlterAction::AddColumn { column, .. } => {
                column.not_null.is_some() || !column.nullable && self.names_not_nulls()
            }

            AlterAction::SetNullable { .. } | AlterAction::AddPrimaryKey { .. } => self.names_not_nulls(),
            other => self.names_not_nulls() && changes_implied(other),
        }
    }

    /// Completes the actions of one table. `known` has the changes of the tables above it that the statement reaches.
    fn settle_table(
        &mut self,
        table: &TableRef,
        known: &BTreeMap<TableId, Changes>,
        reach: Reach,
        actions: &mut Vec<AlterAction>,
    ) -> Result<Changes> {
        let snapshot = self.ctx.snapshot;
        let before = described_columns(snapshot, table);
        let mut d = definition_after(snapshot, table, before.clone(), actions);
        let was = |column: usize| before.get(column).and_then(|column| column.not_null.clone());
        let parents: Vec<&TableRef> =
            snapshot.parents_of(table).chain(snapshot.partitioned_parent(table)).collect();
        for column in 0..d.columns.len() {
            meridian_datum::tick(64);
            let name = d.columns[column].name.clone();
            let changes: Vec<&Change> =
                parents.iter().filter_map(|parent| known.get(&parent.id)?.get(&name)).collect();
            let is_passed = |own: &Option<NotNull>| own.as_ref().is_some_and(|own| !own.no_inherit);
            for change in changes.iter().filter(|change| change.before != change.after) {
                if is_passed(&change.after) {
                    self.follow_parent(change, (column, was(column).is_some()), reach, &mut d, actions)?;
                } else if is_passed(&change.before) {
                    let lost = changes
                        .iter()
                        .filter(|change| is_passed(&change.before) && !is_passed(&change.after));
                    if snapshot.not_null_sources(table, &name) > lost.count() {
                        continue;
                    }
                    // ONLY and NO INHERIT leave the children's constraints as their own.
                    let stays = reach.is_only
                        || change.after.is_some()
                        || d.columns[column].identity.is_some()
                        || is_in_primary_key(table, column, &d, actions);
                    if !stays && d.columns[column].not_null.as_ref().is_some_and(|own| own.is_only_inherited)
                    {
                        self.allow_null(table, column, &mut d, actions)?;
                    }
                    d.columns[column].not_null.iter_mut().for_each(|own| own.is_only_inherited = false);
                }
            }
        }
        name_all(&mut d, self.names_not_nulls())?;
        if table.partitioning.is_some() {
            refuse_no_inherit(&d.columns)?;
        }
        let stores_all = self.names_not_nulls() && actions.iter().any(changes_implied);
        actions.retain(|action| !matches!(action, AlterAction::SetNotNull { .. }));
        let mut changes = Changes::new();
        for (column, own) in d.columns.into_iter().enumerate().filter(|(_, own)| !own.hidden) {
            let change = Change { before: was(column), after: own.not_null };
            let drops = |a: &AlterAction| matches!(a, AlterAction::SetNullable { column: at, nullable: true, .. } if *at == column);
            let is_stored = stores_all || change.before != change.after || actions.iter().any(drops);
            if let Some(constraint) = change.after.clone().filter(|_| is_stored) {
                actions.push(AlterAction::SetNotNull { column, constraint });
            }
            changes.insert(own.name, change);
        }
        Ok(changes)
    }

    /// Follows a parent whose constraint is new, renamed or validated. `had_one` tells of the child's column before.
    fn follow_parent(
        &mut self,
        change: &Change,
        (column, had_one): (usize, bool),
        reach: Reach,
        d: &mut Definition,
        actions: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let (old, new) =
            (change.before.clone().unwrap_or_default(), change.after.clone().unwrap_or_default());
        let needs_children = |what: String| {
            Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, format!("{what} child tables too")))
        };
        let mut own = d.columns[column].not_null.clone().unwrap_or_default();
        let own_name = own.name.clone().unwrap_or_default();
        if !had_one {
            if reach.is_only {
                return needs_children("constraint must be added to".to_owned());
            }
            let has_name = |(at, c): (usize, &NewColumn)| {
                at != column && c.not_null.as_ref().is_some_and(|n| n.name == new.name)
            };
            let is_taken = d.columns.iter().enumerate().any(has_name)
                || new.name.as_ref().is_some_and(|n| d.constraints.contains(n));
            let name = new.name.clone().filter(|_| !is_taken);
            own = NotNull {
                name,
                not_valid: d.columns[column].nullable,
                no_inherit: false,
                is_only_inherited: true,
            };
        } else if own.no_inherit {
            return Err(other_inheritance(&own_name, &d.table));
        } else if own.not_valid && !new.not_valid && reach.adds {
            return Err(not_valid_yet(&own_name, &d.table));
        } else if own.not_valid && !new.not_valid && reach.is_only {
            return needs_children("constraint must be validated on".to_owned());
        } else if old.name != new.name && old.name == own.name {
            if reach.is_only {
                return needs_children(format!("inherited constraint \"{own_name}\" must be renamed in"));
            }
            own.name.clone_from(&new.name);
        }
        d.columns[column].not_null = Some(own);
        if !new.not_valid && d.columns[column].nullable {
            self.refuse_null(column, d, actions)
        } else {
            Ok(())
        }
    }
}

/// `true` if an action would change the implied properties of constraints, so that those are stored first.
fn changes_implied(action: &AlterAction) -> bool {
    matches!(
        action,
        AlterAction::RenameTable { .. } | AlterAction::RenameColumn { .. } | AlterAction::SetLineage(_)
    )
}

fn actions_of(all: &mut [Ddl], id: TableId) -> Option<&mut Vec<AlterAction>> {
    all.iter_mut().find_map(|change| match change {
        Ddl::AlterTable { table, actions } if table.id == id => Some(actions),
        _ => None,
    })
}

/// A table's definition after the actions, without NOT NULL constraints among its `constraints`.
fn definition_after(
    snapshot: &CatalogSnapshot,
    table: &TableRef,
    columns: Vec<NewColumn>,
    actions: &[AlterAction],
) -> Definition {
    let mut d = Definition { columns, ..definition_of(snapshot, table) };
    let stored: Vec<&String> =
        table.columns.iter().filter_map(|c| c.not_null.as_ref()?.name.as_ref()).collect();
    let is_dropped = |name: &String| {
        let key = table.foreign_keys.iter().find(|key| key.name == *name).map(|key| key.oid);
        let index = table.all_indexes().find(|index| index.name == *name && !index.is_internal);
        actions.iter().any(|action| {
            action.drops_check(name)
                || index.is_some_and(|index| action.drops_index(index.id))
                || matches!(action, AlterAction::DropForeignKey { oid, .. } if key == Some(*oid))
        })
    };
    d.constraints.retain(|name| !stored.contains(&name) && !is_dropped(name));
    for action in actions {
        match action {
            AlterAction::AddColumn { column, .. } | AlterAction::DropPrimaryKey { row_id: column, .. } => {
                d.columns.push(column.clone())
            }
            AlterAction::DropColumn { column, .. } => {
                let own = &mut d.columns[*column];
                (own.name, own.hidden, own.is_virtual) = (String::new(), true, false);
            }
            AlterAction::RenameColumn { column, name, .. } => d.columns[*column].name.clone_from(name),
            AlterAction::SetType { column, ty, .. } => d.columns[*column].ty = ty.clone(),
            AlterAction::SetExpression { column, text, .. } => {
                d.columns[*column].default = Some(text.clone())
            }
            AlterAction::AddPrimaryKey { index } => {
                index.columns.iter().for_each(|(column, _)| d.columns[*column].nullable = false)
            }
            AlterAction::SetNullable { column, nullable, .. } => {
                let own = &mut d.columns[*column];
                own.nullable = *nullable;
                own.not_null =
                    own.not_null.take().filter(|_| !nullable).map(|own| NotNull { not_valid: false, ..own });
            }
            AlterAction::SetNotNull { column, constraint } => {
                d.columns[*column].not_null = Some(constraint.clone())
            }
            AlterAction::AddCheck(check) => d.constraints.push(check.name.clone()),
            AlterAction::AddForeignKey(key) => d.constraints.push(key.name.clone()),
            AlterAction::AddUnique { index } => d.constraints.push(index.name.clone()),
            _ => {}
        }
    }
    d
}
