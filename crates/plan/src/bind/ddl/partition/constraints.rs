//! Fits the constraints and indexes that a partitioned table passes on to those that its partitions have already.

use std::collections::BTreeSet;

use meridian_catalog::{
    ForeignKeyDesc, Hint, NamedPart, SchemaId, TableDesc, TableId, TableRef, choose_name,
};
use meridian_datum::Result;

use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::inherit::{conflicting_check, duplicate_check};
use crate::bind::definition::new_columns;
use crate::bind::name_of;
use crate::bind::stored::is_same_check;
use crate::ddl::{AlterAction, Ddl, NewCheck, NewForeignKey};
use crate::parse::ddl::{ColumnOption, TableAction, UniqueKey};

/// A generated name such as `t_a_check`, with the first number that makes it free.
fn numbered(name: &str, is_taken: &dyn Fn(&str) -> bool) -> String {
    let (stem, label) = name.rsplit_once('_').unwrap_or((name, "fkey"));
    choose_name(stem, &[], label.trim_end_matches(|c: char| c.is_ascii_digit()), is_taken)
}

/// The name of a new check or foreign key.
fn new_name(action: &AlterAction) -> Option<&str> {
    match action {
        AlterAction::AddCheck(check) => Some(&check.name),
        AlterAction::AddForeignKey(key) => Some(&key.name),
        _ => None,
    }
}

/// `true` if the table has a constraint of this name which the actions do not drop.
fn keeps_constraint(table: &TableDesc, actions: &[AlterAction], name: &str) -> bool {
    table.check_named(name).is_some() && !actions.iter().any(|action| action.drops_check(name))
        || table.foreign_keys.iter().any(|key| key.name == name && !drops_key(actions, key))
        || table.all_indexes().any(|index| {
            index.name == name
                && index.constraint_oid.is_some()
                && !actions.iter().any(|action| action.drops_index(index.id))
        })
}

fn drops_key(actions: &[AlterAction], key: &ForeignKeyDesc) -> bool {
    actions.iter().any(|action| matches!(action, AlterAction::DropForeignKey { oid, .. } if *oid == key.oid))
}

/// `true` if the partition's primary key is the one that `key` defines.
pub(super) fn has_primary_key(partition: &TableDesc, key: &UniqueKey) -> bool {
    let (own, name) = (&partition.primary, |id| partition.part_name(partition.ordinal(id)));
    let columns = key.columns.iter().map(|(column, direction)| (name_of(column), *direction));
    own.constraint_oid.is_some()
        && own.columns.iter().map(|c| (name(c.column), c.direction)).eq(columns)
        && own.storing.iter().map(|id| name(*id)).eq(key.include.iter().map(name_of))
}

/// Gives another name to a table's new check if the statement has stated none, and a partition uses the generated one.
pub(super) fn name_checks_apart(
    table: &TableDesc,
    below: &[TableRef],
    operations: &[TableAction],
    actions: &mut [AlterAction],
) {
    let mut stated: Vec<&str> = Vec::new();
    for op in operations {
        match op {
            TableAction::AddConstraint { constraint, .. } => stated.extend(constraint.name.as_deref()),
            TableAction::AddColumn { column, .. } => {
                stated.extend(column.options.iter().filter_map(|option| match option {
                    ColumnOption::Constraint(constraint) => constraint.name.as_deref(),
                    _ => None,
                }))
            }
            _ => {}
        }
    }
    for at in 0..actions.len() {
        let all: &[AlterAction] = actions;
        let AlterAction::AddCheck(check) = &all[at] else { continue };
        let is_below = |name: &str| below.iter().any(|partition| keeps_constraint(partition, all, name));
        if stated.contains(&check.name.as_str()) || !is_below(&check.name) {
            continue;
        }
        let free = numbered(&check.name, &|name| {
            is_below(name)
                || keeps_constraint(table, all, name)
                || all.iter().any(|action| new_name(action) == Some(name))
        });
        actions[at] = AlterAction::AddCheck(NewCheck { name: free, ..check.clone() });
    }
}

impl DdlBinder<'_> {
    /// Gives a partition's new checks and foreign keys the names that they have in `above`, the actions of `root`.
    /// Those that the partition has already are left out.
    pub(super) fn merge_constraints(
        &mut self,
        (root, above): (&TableRef, &[AlterAction]),
        partition: &TableRef,
        own: &[AlterAction],
    ) -> Result<Vec<AlterAction>> {
        // Both lists were bound from the same constraints, in the same order.
        let mut checks = above.iter().filter(|a| matches!(a, AlterAction::AddCheck(_))).filter_map(new_name);
        let mut keys =
            above.iter().filter(|a| matches!(a, AlterAction::AddForeignKey(_))).filter_map(new_name);
        let mut paired: Vec<u32> = root.keys_in_partition(partition).iter().map(|(_, key)| key.oid).collect();
        let mut merged = Vec::with_capacity(own.len());
        for action in own {
            match action {
                AlterAction::AddCheck(new) => {
                    let name = checks.next().unwrap_or(&new.name).to_owned();
                    let new = NewCheck { name, ..new.clone() };
                    if keeps_constraint(partition, own, &new.name) {
                        self.merge_partition_check(partition, &new)?;
                    } else {
                        merged.push(AlterAction::AddCheck(new));
                    }
                }
                AlterAction::AddForeignKey(new) => {
                    let name = keys.next().unwrap_or(&new.name);
                    let spare = partition.foreign_keys.iter().find(|key| {
                        !paired.contains(&key.oid)
                            && !drops_key(own, key)
                            && self.is_same_key(partition, key, new)
                    });
                    if let Some(key) = spare {
                        paired.push(key.oid);
                        if !key.validated && !new.not_valid {
                            merged.push(AlterAction::ValidateForeignKey { name: key.name.clone() });
                        }
                        continue;
                    }
                    let is_taken = |name: &str| keeps_constraint(partition, own, name);
                    let name = if is_taken(name) { numbered(name, &is_taken) } else { name.to_owned() };
                    merged.push(AlterAction::AddForeignKey(NewForeignKey { name, ..new.clone() }));
                }
                other => merged.push(other.clone()),
            }
        }
        Ok(merged)
    }

    /// Accepts a partition's constraint in place of a new check of its name, if it promises as much.
    fn merge_partition_check(&mut self, partition: &TableRef, new: &NewCheck) -> Result<()> {
        let (name, snapshot) = (&new.name, self.ctx.snapshot);
        let own = partition
            .check_named(name)
            .filter(|own| is_same_check(snapshot, partition, [&own.expr, &new.expr]));
        let own = own.ok_or_else(|| duplicate_check(name, &partition.name))?;
        let conflicts = [
            (partition.hint(&NamedPart::Check(name.clone()), Hint::NoInherit).is_some(), "non-inherited"),
            (new.enforced && !own.enforced, "NOT ENFORCED"),
            (!new.not_valid && !own.validated, "NOT VALID"),
        ];
        if let Some((_, kind)) = conflicts.iter().find(|(holds, _)| *holds) {
            return Err(conflicting_check(name, kind, &partition.name));
        }
        self.effects.notices.push(format!("merging constraint \"{name}\" with inherited definition"));
        Ok(())
    }

    fn is_same_key(&self, table: &TableRef, key: &ForeignKeyDesc, new: &NewForeignKey) -> bool {
        let rules = |k: &NewForeignKey| {
            let flags = (k.enforced, k.has_period, k.is_unindexed);
            (k.parent.as_ref().map(|parent| parent.id), k.matching, k.on_update, k.on_delete, k.timing, flags)
        };
        self.copy_of_key(table, key, &new_columns(table)).is_some_and(|own| {
            rules(&own) == rules(new)
                && (&own.columns, &own.referenced, &own.set_columns)
                    == (&new.columns, &new.referenced, &new.set_columns)
        })
    }

    /// Numbers the new indexes of partitions whose generated names have been cut to the same one. Those of `root` keep
    /// their names.
    pub(super) fn name_indexes_apart(&self, root: TableId, changes: &mut [Ddl]) {
        let mut names: Vec<(TableId, SchemaId, &mut String)> = Vec::new();
        for change in changes {
            match change {
                Ddl::CreateIndex { table, index, .. } => {
                    names.push((table.id, table.schema, &mut index.name))
                }
                Ddl::AlterTable { table, actions } => {
                    for action in actions {
                        if let AlterAction::AddUnique { index } | AlterAction::AddPrimaryKey { index } =
                            action
                        {
                            names.push((table.id, table.schema, &mut index.name));
                        }
                    }
                }
                _ => {}
            }
        }
        names.sort_by_key(|(table, ..)| *table != root);
        let mut taken: BTreeSet<(u32, String)> = BTreeSet::new();
        for (_, schema, name) in names {
            if taken.contains(&(schema.0, name.clone())) {
                *name = numbered(name, &|other| {
                    taken.contains(&(schema.0, other.to_owned()))
                        || self.ctx.snapshot.relation_in(schema, other).is_some()
                });
            }
            taken.insert((schema.0, name.clone()));
        }
    }
}
