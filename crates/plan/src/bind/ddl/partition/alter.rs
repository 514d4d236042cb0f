//! ALTER TABLE and index changes that a partitioned table passes on to its partitions.
//!
//! The statement is bound once for each table, against that table's columns. Checks and foreign keys get the same names
//! as in the parent. All changes take effect together.

use meridian_catalog::{
    CatalogSnapshot, ForeignKeyDesc, Hint, IndexId, NamedPart, TableId, TableRef, Timing,
};
use meridian_datum::{PostgresVersion, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::constraints::{has_primary_key, name_checks_apart};
use super::define::{check_exclusion, check_unique};
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::alter_rename::renamed;
use crate::bind::name_of;
use crate::ddl::{AlterAction, Ddl, NewIndex, NewPartitioning};
use crate::parse::IdentityChange;
use crate::parse::ddl::{ColumnChange, Constraint, ConstraintKind, CreateIndex, NotNullChange, TableAction};

fn wrong_definition(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

fn adds_constraint(action: &TableAction, name: &str) -> bool {
    matches!(action, TableAction::AddConstraint { constraint, .. } if constraint.name.as_deref() == Some(name))
}

fn adds_column(actions: &[AlterAction], name: &str) -> bool {
    actions.iter().any(|a| matches!(a, AlterAction::AddColumn { column, .. } if column.name == name))
}

impl DdlBinder<'_> {
    /// `ALTER TABLE` of a partitioned table or of a partition.
    pub(in crate::bind::ddl) fn alter_partitioned(
        &mut self,
        table: TableRef,
        operations: &[TableAction],
        is_only: bool,
    ) -> Result<Ddl> {
        operations.iter().try_for_each(|op| self.refuse_inherited(&table, op))?;
        operations.iter().try_for_each(|op| self.refuse_using_index(&table, op))?;
        if table.partitioning.is_none() {
            let actions = self.alter_actions(&table, operations)?;
            return Ok(if actions.is_empty() { Ddl::Nothing } else { Ddl::AlterTable { table, actions } });
        }
        operations.iter().try_for_each(|op| refuse_key(&table, op))?;
        let added = operations.iter().filter_map(|op| match op {
            TableAction::AddConstraint { constraint, .. } => Some(constraint),
            _ => None,
        });
        super::define::refuse_no_inherit(&table.name, added)?;
        let snapshot = self.ctx.snapshot;
        let below: Vec<TableRef> = snapshot.partition_tree(table.id).into_iter().cloned().collect();
        if is_only && !below.is_empty() {
            operations.iter().try_for_each(|op| refuse_only(&table, &below, op, self.postgres_version()))?;
            operations.iter().try_for_each(|op| self.refuse_identity(op, "only the partitioned table"))?;
        }
        let mut actions = self.alter_actions(&table, operations)?;
        name_checks_apart(&table, &below, operations, &mut actions);
        self.check_new_keys(&table, &actions)?;
        let passed: Vec<TableAction> =
            operations.iter().filter(|op| !is_only || ignores_only(&table, op)).cloned().collect();
        let (root, mut changes) = (table.id, Vec::new());
        for partition in below.iter().filter(|_| !passed.is_empty()) {
            passed.iter().try_for_each(|op| refuse_key(partition, op))?;
            let reaching = self.reaching(&table, partition, &passed, &actions)?;
            let own = self.alter_own_part((&table, &actions), partition, &reaching)?;
            let own = self.merge_constraints((&table, &actions), partition, &own)?;
            self.check_new_keys(partition, &own)?;
            if !own.is_empty() {
                changes.push(Ddl::AlterTable { table: partition.clone(), actions: own });
            }
        }
        if !actions.is_empty() {
            // Partitions fill a new column from the sequence of the table above, which must exist by then.
            let has_sequence = actions
                .iter()
                .any(|a| matches!(a, AlterAction::AddColumn { column, .. } if column.sequence.is_some()));
            changes.insert(if has_sequence { 0 } else { changes.len() }, Ddl::AlterTable { table, actions });
        }
        self.name_indexes_apart(root, &mut changes);
        if is_only {
            self.leave_unattached(root, &mut changes);
        }
        let actions = changes.iter_mut().filter_map(|change| match change {
            Ddl::AlterTable { actions, .. } => Some(actions),
            _ => None,
        });
        crate::bind::ddl::users::drop_users_once(actions.flatten());
        Ok(if changes.is_empty() { Ddl::Nothing } else { Ddl::Several(changes) })
    }

    /// Makes the new indexes of `root` wait for `ALTER INDEX ... ATTACH PARTITION`. Below cluster version 6 nothing can
    /// store that, and equal indexes of the partitions belong to them at once.
    fn leave_unattached(&self, root: TableId, changes: &mut Vec<Ddl>) {
        let snapshot = self.ctx.snapshot;
        let Some(parts) = snapshot.unattached_parts(root).filter(|_| snapshot.has(Gate::Sql6)) else {
            return;
        };
        let unattached = |index: &NewIndex| {
            AlterAction::SetHint(NamedPart::Index(index.name.clone()), Hint::Parts, Some(parts.clone()))
        };
        let mut more = Vec::new();
        for change in changes.iter_mut() {
            match change {
                Ddl::CreateIndex { table, index, .. } if table.id == root => {
                    more.push(Ddl::AlterTable { table: table.clone(), actions: vec![unattached(index)] });
                }
                Ddl::AlterTable { table, actions } if table.id == root => {
                    let hints = actions.iter().filter_map(|action| match action {
                        AlterAction::AddUnique { index } | AlterAction::AddPrimaryKey { index } => {
                            Some(unattached(index))
                        }
                        _ => None,
                    });
                    let hints: Vec<AlterAction> = hints.collect();
                    actions.extend(hints);
                }
                _ => {}
            }
        }
        changes.extend(more);
    }

    /// Refuses `USING INDEX` with an index that has parts, or is one. As a constraint's, it would no longer match them.
    fn refuse_using_index(&self, table: &TableRef, op: &TableAction) -> Result<()> {
        let TableAction::AddConstraint {
            constraint: Constraint { kind: ConstraintKind::UsingIndex { index, .. }, .. },
            ..
        } = op
        else {
            return Ok(());
        };
        if table.partitioning.is_some() {
            let message = "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let named =
            table.indexes.iter().find(|own| own.name == name_of(index) && own.constraint_oid.is_none());
        if named.is_some_and(|own| self.ctx.snapshot.index_of_parent(table, own.id).is_some()) {
            return Err(SqlError::unsupported("USING INDEX with a part of a partitioned index"));
        }
        Ok(())
    }

    /// Since PostgreSQL 17, a partitioned table and its partitions have one identity. `tables` is for the error.
    fn refuse_identity(&self, op: &TableAction, tables: &str) -> Result<()> {
        let TableAction::AlterColumn { change, .. } = op else { return Ok(()) };
        let what = match change {
            _ if !self.postgres_version().is_18() => return Ok(()),
            ColumnChange::AddIdentity(..) => "add identity to a column of",
            ColumnChange::Identity(IdentityChange::Set { .. }) => "change identity column of",
            ColumnChange::Identity(IdentityChange::Drop { .. }) => "drop identity from a column of",
            _ => return Ok(()),
        };
        Err(wrong_definition(format!("cannot {what} {tables}")))
    }

    /// Refuses to change an inherited column or constraint on the partition alone.
    fn refuse_inherited(&self, table: &TableRef, op: &TableAction) -> Result<()> {
        let Some(parent) = self.ctx.snapshot.partitioned_parent(table) else { return Ok(()) };
        self.refuse_identity(op, "a partition")?;
        let shared =
            self.postgres_version().is_18().then(|| self.ctx.snapshot.with_shared_identity(table)).flatten();
        let is_identity = |column: &ast::Ident| {
            shared
                .as_ref()
                .and_then(|table| table.visible_column(&name_of(column)))
                .is_some_and(|c| c.identity.is_some())
        };
        let is_parents_key = |name: &str| {
            parent.foreign_keys.iter().any(|key| own_key(parent, table, &key.name).as_deref() == Some(name))
        };
        let inherited = |verb: &str, name: &ast::Ident| {
            let name = name_of(name);
            match parent.column_by_name(&name) {
                Some((_, c)) if !c.hidden => {
                    Err(wrong_definition(format!("cannot {verb} inherited column \"{name}\"")))
                }
                _ => Ok(()),
            }
        };
        match op {
            TableAction::AddColumn { .. } => {
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot add column to a partition"))
            }
            TableAction::DropColumn { column, .. } => inherited("drop", column),
            TableAction::AlterColumn {
                column,
                change: ColumnChange::Identity(IdentityChange::DropExpression { .. }),
            } => inherited("drop generation expression from", column),
            TableAction::RenameColumn { from, .. } => inherited("rename", from),
            TableAction::RenameConstraint { from, .. } if parent.check_named(from).is_some() => {
                Err(wrong_definition(format!("cannot rename inherited constraint \"{from}\"")))
            }
            TableAction::AlterColumn { column, change: ColumnChange::SetType { .. } } => {
                inherited("alter", column)
            }
            TableAction::AlterColumn { column, change: ColumnChange::DropNotNull } => {
                let name = name_of(column);
                match parent.column_by_name(&name) {
                    Some((_, c)) if c.has_not_null() => {
                        Err(wrong_definition(format!("column \"{name}\" is marked NOT NULL in parent table")))
                    }
                    _ => Ok(()),
                }
            }
            TableAction::AlterColumn {
                column,
                change: ColumnChange::SetDefault(_) | ColumnChange::DropDefault,
            }
            | TableAction::NotNull { column, change: NotNullChange::Drop }
                if is_identity(column) =>
            {
                let message = format!(
                    "column \"{}\" of relation \"{}\" is an identity column",
                    name_of(column),
                    table.name
                );
                Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
            }
            TableAction::AlterConstraint { name, enforced, .. }
                if (enforced.is_some() || self.postgres_version().is_18()) && is_parents_key(name) =>
            {
                let message = format!("cannot alter constraint \"{name}\" on relation \"{}\"", table.name);
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("You may alter the constraint it derives from instead."))
            }
            TableAction::DropConstraint { name, .. } => {
                let name = name.as_str();
                let index = table.all_indexes().find(|i| i.name == name && i.constraint_oid.is_some());
                let of_parent = index
                    .is_some_and(|i| self.ctx.snapshot.index_of_parent(table, i.id).is_some())
                    || parent.checks.iter().any(|c| c.name == name)
                    || is_parents_key(name);
                if of_parent {
                    let message =
                        format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name);
                    return Err(wrong_definition(message));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Binds a parent's actions for a partition. A constraint for which the partition has a spare index is left out.
    /// `above` are the bound actions of `root`.
    fn alter_own_part(
        &mut self,
        (root, above): (&TableRef, &[AlterAction]),
        partition: &TableRef,
        operations: &[TableAction],
    ) -> Result<Vec<AlterAction>> {
        let (mut own, mut adopted) = (Vec::with_capacity(operations.len()), Vec::<Vec<_>>::new());
        for op in operations {
            let mut is_there = false;
            if let TableAction::AddConstraint { constraint, .. } = op
                && partition.indexes.iter().any(|index| index.constraint_oid.is_some())
            {
                let mut d = crate::bind::definition::definition_of(self.ctx.snapshot, partition);
                d.exclusion_keys.clear();
                // The namesake of a new column is dropped, with its indexes.
                d.columns.iter_mut().filter(|c| adds_column(above, &c.name)).for_each(|c| c.name.clear());
                let known = d.indexes.len();
                // A constraint that needs the statement's other actions is a new one.
                is_there = self.constraint(constraint, false, &mut d).is_ok()
                    && d.indexes.get(known).is_some_and(|new| {
                        !adopted.contains(&new.columns) && has_spare(self.ctx.snapshot, root, partition, new)
                    });
                // A spare index serves one constraint.
                adopted.extend(d.indexes.get(known).filter(|_| is_there).map(|new| new.columns.clone()));
            }
            own.extend((!is_there).then(|| op.clone()));
        }
        self.alter_actions(partition, &own)
    }

    /// Refuses unique keys without the partition key.
    fn check_new_keys(&self, table: &TableRef, actions: &[AlterAction]) -> Result<()> {
        for action in actions {
            match action {
                AlterAction::AddPrimaryKey { index } => self.check_key(table, "PRIMARY KEY", index)?,
                AlterAction::AddUnique { index } => self.check_key(table, "UNIQUE", index)?,
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn check_key(&self, table: &TableRef, kind: &str, index: &NewIndex) -> Result<()> {
        let Some(partitioning) = &table.partitioning else { return Ok(()) };
        let names = NewPartitioning::names_of(partitioning, table);
        let columns = index.columns.iter().filter_map(|(o, _)| Some(table.columns.get(*o)?.name.as_str()));
        let named: Vec<&str> = columns.collect();
        let columns = crate::bind::definition::new_columns(table);
        match index.excluded {
            Some(_) => check_exclusion(&table.name, index, &columns, &names)?,
            None => check_unique(&table.name, kind, &named, &names)?,
        }
        crate::bind::ddl::collated_key::check_partitioned(index, &columns, &names, &partitioning.collations)
    }

    /// The parent's actions that also apply to a partition, adapted to its constraint names.
    fn reaching(
        &mut self,
        root: &TableRef,
        partition: &TableRef,
        operations: &[TableAction],
        actions: &[AlterAction],
    ) -> Result<Vec<TableAction>> {
        for action in actions {
            if let AlterAction::AddColumn { column, .. } = action {
                self.refuse_new_sequence(column)?;
            }
        }
        let mut out = Vec::new();
        for op in operations {
            let mut op = op.clone();
            let reaches = match &mut op {
                TableAction::AddConstraint { constraint, .. } => match &constraint.kind {
                    ConstraintKind::Exclude(_) | ConstraintKind::Unique(_) => {
                        constraint.name = None;
                        true
                    }
                    ConstraintKind::PrimaryKey(key) => {
                        let is_plain = !key.is_temporal && constraint.timing == Timing::Immediate;
                        let mut columns = key.columns.iter().map(|(column, _)| column).chain(&key.include);
                        // If the root has a key, the statement drops it, and the partition's too.
                        let is_there = is_plain
                            && !columns.any(|column| adds_column(actions, &name_of(column)))
                            && root.primary.constraint_oid.is_none()
                            && has_primary_key(partition, key);
                        constraint.name = None;
                        !is_there
                    }
                    // `merge_constraints` gives these their names.
                    ConstraintKind::Check { .. } => {
                        constraint.name = None;
                        true
                    }
                    ConstraintKind::ForeignKey(_)
                        if !operations.iter().any(|op| matches!(op, TableAction::SetKeyIndex { .. })) =>
                    {
                        constraint.name = None;
                        true
                    }
                    _ => true,
                },
                TableAction::DropConstraint { name, if_exists, .. } => {
                    let own = self.own_constraint(root, partition, name);
                    *if_exists = true;
                    match own {
                        Some(own) => {
                            *name = own;
                            true
                        }
                        None => false,
                    }
                }
                TableAction::RenameConstraint { from, .. } => shares_check(root, partition, from),
                TableAction::ValidateConstraint { name } => {
                    *name = own_key(root, partition, name).unwrap_or_else(|| name.clone());
                    let name = name.as_str();
                    partition.checks.iter().any(|c| c.name == name)
                        || partition.foreign_keys.iter().any(|k| k.name == name)
                }
                TableAction::SetKeyIndex { name, .. }
                    if out.iter().any(|earlier| adds_constraint(earlier, name)) =>
                {
                    true
                }
                TableAction::AlterConstraint { name, .. } | TableAction::SetKeyIndex { name, .. } => {
                    own_key(root, partition, name).map(|own| *name = own).is_some()
                }
                TableAction::NotNull { .. } | TableAction::RowSecurity { .. } => false,
                TableAction::RenameTable { .. } | TableAction::Parameters(..) | TableAction::OfType(_) => {
                    false
                }
                TableAction::Hint(_, hint, _) => matches!(hint, Hint::Statistics | Hint::Storage),
                TableAction::AlterColumn {
                    change: ColumnChange::Identity(IdentityChange::DropExpression { .. }),
                    ..
                } => true,
                TableAction::AlterColumn {
                    change: ColumnChange::AddIdentity(..) | ColumnChange::Identity(_),
                    ..
                } => false,
                _ => true,
            };
            if reaches {
                out.push(op);
            }
        }
        Ok(out)
    }

    /// The name that a constraint of `root` has in one of its partitions.
    fn own_constraint(&self, root: &TableRef, partition: &TableRef, name: &str) -> Option<String> {
        let index = root.all_indexes().find(|i| i.name == name && i.constraint_oid.is_some());
        let Some(index) = index else {
            return own_key(root, partition, name)
                .or_else(|| shares_check(root, partition, name).then(|| name.to_owned()));
        };
        self.index_below(root, index.id, partition).and_then(|id| Some(partition.index(id)?.name.clone()))
    }

    /// The index of a partition that is attached, directly or not, to this index of `root`.
    pub(super) fn index_below(&self, root: &TableRef, index: IndexId, table: &TableRef) -> Option<IndexId> {
        self.ctx.snapshot.index_below(root, index, table)
    }

    /// CREATE INDEX on a partitioned table. Partitions get the index first, unless they have a spare one.
    pub(in crate::bind::ddl) fn create_partitioned_index(
        &mut self,
        c: &CreateIndex,
        table: TableRef,
    ) -> Result<Ddl> {
        if c.concurrently {
            let message = format!("cannot create index on partitioned table \"{}\" concurrently", table.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let root = self.index_on(c, &table)?;
        let Ddl::CreateIndex { index, .. } = &root else { return Ok(root) };
        if index.unique {
            self.check_key(&table, "UNIQUE", index)?;
        }
        let mut changes = Vec::new();
        if !c.table.only {
            let unnamed = CreateIndex { name: None, ..c.clone() };
            let below: Vec<TableRef> =
                self.ctx.snapshot.partition_tree(table.id).into_iter().cloned().collect();
            // A spare index of a partitioned partition is adopted with the parts that it has.
            let mut adopted: Vec<TableId> = Vec::new();
            for partition in below {
                if partition.partition.as_ref().is_some_and(|of| adopted.contains(&of.parent)) {
                    adopted.push(partition.id);
                    continue;
                }
                let change = self.index_on(&unnamed, &partition)?;
                if let Ddl::CreateIndex { index, .. } = &change
                    && index.unique
                {
                    self.check_key(&partition, "UNIQUE", index)?;
                }
                let is_there = match &change {
                    Ddl::CreateIndex { index, .. } => has_spare(self.ctx.snapshot, &table, &partition, index),
                    _ => true,
                };
                if is_there {
                    adopted.push(partition.id);
                } else {
                    changes.push(change);
                }
            }
        }
        changes.push(root);
        self.name_indexes_apart(table.id, &mut changes);
        if c.table.only {
            self.leave_unattached(table.id, &mut changes);
        }
        Ok(Ddl::Several(changes))
    }

    /// Adds the partitions' indexes that are attached to these, for DROP INDEX.
    pub(in crate::bind::ddl) fn with_partitions_of_indexes(
        &self,
        indexes: Vec<(TableRef, IndexId)>,
    ) -> Result<Vec<(TableRef, IndexId)>> {
        let snapshot = self.ctx.snapshot;
        let mut all = indexes.clone();
        for (table, id) in &indexes {
            if let Some((parent, index)) = snapshot.index_of_parent(table, *id)
                && !indexes.iter().any(|(t, i)| t.id == parent.id && *i == index.id)
            {
                let own = table.index(*id).map_or("", |i| i.name.as_str());
                let message = format!("cannot drop index {own} because index {} requires it", index.name);
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint(format!("You can drop index {} instead.", index.name)));
            }
            for partition in snapshot.partition_tree(table.id) {
                // A constraint of the partition keeps its index.
                let is_plain =
                    |own: &IndexId| partition.index(*own).is_some_and(|i| i.constraint_oid.is_none());
                let own = self.index_below(table, *id, partition).filter(is_plain);
                let own = own.filter(|own| !all.iter().any(|(t, i)| t.id == partition.id && i == own));
                all.extend(own.map(|own| (partition.clone(), own)));
            }
        }
        Ok(all)
    }
}

/// `true` if a partition has a check of this name from `root`. It may also have checks of its own, with any other name.
fn shares_check(root: &TableRef, partition: &TableRef, name: &str) -> bool {
    root.check_named(name).is_some() && partition.check_named(name).is_some()
}

/// `true` if an action reaches the partitions even with ONLY: their keys and indexes are parts of the table's.
fn ignores_only(table: &TableRef, op: &TableAction) -> bool {
    match op {
        TableAction::ValidateConstraint { name }
        | TableAction::AlterConstraint { name, .. }
        | TableAction::DropConstraint { name, .. } => table.check_named(name).is_none(),
        _ => false,
    }
}

/// The name that a foreign key of `root` has in a partition, which may have had the key before it was attached.
fn own_key(root: &TableRef, partition: &TableRef, name: &str) -> Option<String> {
    let key = root.foreign_keys.iter().find(|key| key.name == name)?;
    let named = || partition.foreign_keys.iter().find(|own| own.name == name);
    alike_key(root, key, partition).or_else(named).map(|own| own.name.clone())
}

/// The foreign key of a partition that asks and does the same as one of `root`.
pub(super) fn alike_key<'t>(
    root: &TableRef,
    key: &ForeignKeyDesc,
    partition: &'t TableRef,
) -> Option<&'t ForeignKeyDesc> {
    root.keys_in_partition(partition).into_iter().find(|(above, _)| above.oid == key.oid).map(|(_, own)| own)
}

/// `true` if an index of a partition belongs, directly or not, to an index of `root`.
fn is_attached(snapshot: &CatalogSnapshot, root: &TableRef, table: &TableRef, index: IndexId) -> bool {
    let above = snapshot.index_of_parent(table, index);
    above.is_some_and(|(parent, index)| parent.id == root.id || is_attached(snapshot, root, parent, index.id))
}

/// `true` if the partition has an index that a new one of `root` can adopt: an equivalent one that serves no other.
fn has_spare(snapshot: &CatalogSnapshot, root: &TableRef, table: &TableRef, new: &NewIndex) -> bool {
    let expressions: Vec<&str> = new.expressions.iter().map(|e| e.text.as_str()).collect();
    table.all_indexes().filter(|i| table.is_named(i)).any(|i| {
        let key =
            i.columns.iter().zip(&new.columns).enumerate().all(|(place, (own, (ordinal, direction)))| {
                let part = new.parts.get(place).copied().unwrap_or_default();
                let is_same = match ordinal.checked_sub(table.columns.len()) {
                    None => table.columns[*ordinal].id == own.column,
                    Some(at) => i.expressions.iter().any(|e| e.id == own.column && e.text == expressions[at]),
                };
                is_same
                    && own.direction == *direction
                    && (own.class, own.nulls_apart, own.collation)
                        == (part.class, part.nulls_apart, part.collation)
            });
        let storing = i.storing.iter().map(|id| table.ordinal(*id)).eq(new.storing.iter().copied());
        key && storing
            && i.columns.len() == new.columns.len()
            && (i.unique, i.nulls_equal) == (new.unique, new.nulls_equal)
            && i.method == new.method
            && i.predicate == new.predicate
            && i.constraint_oid.is_some() == new.is_constraint
            && i.excluded == new.excluded
            && i.id != IndexId::PRIMARY
            && !is_attached(snapshot, root, table, i.id)
    })
}

/// Refuses to change a column of the partition key.
fn refuse_key(table: &TableRef, op: &TableAction) -> Result<()> {
    let Some(partitioning) = &table.partitioning else { return Ok(()) };
    let refuse = |verb: &str, column: &ast::Ident| {
        let name = name_of(column);
        let is_key = partitioning.keys.iter().any(|part| match part {
            meridian_catalog::PartitionKey::Column(id) => table.columns[table.ordinal(*id)].name == name,
            meridian_catalog::PartitionKey::Expression { text, .. } => mentions(text, &name),
        });
        if !is_key {
            return Ok(());
        }
        let message = format!(
            "cannot {verb} column \"{name}\" because it is part of the partition key of relation \"{}\"",
            table.name
        );
        Err(wrong_definition(message))
    };
    match op {
        TableAction::DropColumn { column, .. } => refuse("drop", column),
        TableAction::AlterColumn { column, change: ColumnChange::SetType { .. } } => refuse("alter", column),
        // A rename does not update the stored text of key expressions.
        TableAction::RenameColumn { from, .. } => {
            let name = name_of(from);
            let in_text = partitioning.keys.iter().any(|part| match part {
                meridian_catalog::PartitionKey::Column(_) => false,
                meridian_catalog::PartitionKey::Expression { text, .. } => mentions(text, &name),
            });
            if in_text {
                let what = "renaming a column that an expression of a partition key reads";
                return Err(SqlError::unsupported(what));
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn mentions(text: &str, name: &str) -> bool {
    renamed(text, name, name).is_ok_and(|new| new.is_some())
}

/// Refuses ONLY for an action that must also apply to the partitions.
fn refuse_only(
    table: &TableRef,
    below: &[TableRef],
    op: &TableAction,
    version: PostgresVersion,
) -> Result<()> {
    let has_nulls = |column: &ast::Ident| {
        below.iter().any(|partition| partition.visible_column(&name_of(column)).is_some_and(|c| c.nullable))
    };
    let message = match op {
        TableAction::DropConstraint { name, .. } if !version.is_18() && table.check_named(name).is_some() => {
            "cannot remove constraint from only the partitioned table when partitions exist"
        }
        TableAction::AlterColumn { change: ColumnChange::DropNotNull, .. } if !version.is_18() => {
            "cannot remove constraint from only the partitioned table when partitions exist"
        }
        TableAction::AlterConstraint { .. } if version.is_18() => {
            "constraint must be altered in child tables too"
        }
        TableAction::RenameConstraint { from, .. } if table.check_named(from).is_some() => {
            "inherited constraint must be renamed in child tables too"
        }
        TableAction::ValidateConstraint { name }
            if table.check_named(name).is_some_and(|check| check.enforced && !check.validated) =>
        {
            "constraint must be validated on child tables too"
        }
        TableAction::AddConstraint {
            constraint: Constraint { kind: ConstraintKind::PrimaryKey(key), .. },
            ..
        } if key.columns.iter().any(|(column, _)| has_nulls(column)) => {
            "constraint must be added to child tables too"
        }
        TableAction::AddColumn { .. } => "column must be added to child tables too",
        // The partitions have the rows, so the key would hold for none.
        TableAction::AddConstraint {
            constraint: Constraint { kind: ConstraintKind::ForeignKey(_), .. },
            ..
        } => {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                "cannot use ONLY for foreign key on partitioned table",
            ));
        }
        TableAction::DropColumn { .. } => {
            "cannot drop column from only the partitioned table when partitions exist"
        }
        TableAction::RenameColumn { .. } => "inherited column must be renamed in child tables too",
        TableAction::AlterColumn { change: ColumnChange::SetType { .. }, .. } => {
            "type of inherited column must be changed in child tables too"
        }
        TableAction::AlterColumn { column, change: ColumnChange::SetNotNull } if has_nulls(column) => {
            "constraint must be added to child tables too"
        }
        TableAction::AddConstraint {
            constraint: Constraint { kind: ConstraintKind::Check { .. }, .. },
            ..
        } => "constraint must be added to child tables too",
        TableAction::AlterColumn {
            change: ColumnChange::Identity(IdentityChange::DropExpression { .. }),
            ..
        } => {
            let message = "ALTER TABLE / DROP EXPRESSION must be applied to child tables too";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        _ => return Ok(()),
    };
    Err(wrong_definition(message.to_owned()))
}
