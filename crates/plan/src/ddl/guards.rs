//! The relations that a schema change guards: those that PostgreSQL locks in SHARE mode or above, so that their writers
//! wait for the end of the transaction (docs/decisions/0104).
//!
//! The matches have no wildcard, so a new kind of change must say what it guards. `sql-tests/sql/guards.slt` compares
//! the result with PostgreSQL's `pg_locks`.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{CatalogSnapshot, ForeignKeyDesc, Hint, Object, ObjectId, Part, TableDesc, TableId};

use super::{AlterAction, CreateTable, Ddl, Dropped};
use crate::planned::{PlannedStatement, StatementPlan};

impl PlannedStatement {
    /// The tables whose writers PostgreSQL keeps waiting after this schema change. It locks them before it finds out
    /// that there is nothing to do, so these may be more than [`Ddl::guarded_tables`].
    pub fn guarded_tables(&self, catalog: &CatalogSnapshot) -> BTreeSet<TableId> {
        let mut locked = Locked { catalog, relations: self.guarded.clone() };
        if let StatementPlan::Ddl(ddl) = &self.plan {
            locked.change(ddl);
        }
        locked.tables()
    }
}

impl Ddl {
    /// The tables that are guarded for the effect of this change.
    pub fn guarded_tables(&self, catalog: &CatalogSnapshot) -> BTreeSet<TableId> {
        let mut locked = Locked { catalog, relations: Vec::new() };
        locked.change(self);
        locked.tables()
    }
}

/// Collects the relations that PostgreSQL locks. Ids of other kinds of object may be among them.
struct Locked<'a> {
    catalog: &'a CatalogSnapshot,
    relations: Vec<ObjectId>,
}

impl Locked<'_> {
    /// A write through a view, a partitioned table or a parent lands in the tables behind it, so those are included.
    fn tables(self) -> BTreeSet<TableId> {
        let Locked { catalog, relations: mut pending } = self;
        let (mut seen, mut tables) = (BTreeSet::new(), BTreeSet::new());
        while let Some(id) = pending.pop() {
            if !seen.insert(id) {
                continue;
            }
            if let Some(table) = catalog.table(TableId(id.0)) {
                tables.insert(table.id);
                let below = catalog.partitions(table.id).into_iter().chain(catalog.heirs(table.id));
                pending.extend(below.map(|table| ObjectId::from(table.id)));
            } else if let Some(view @ Object::View(_)) = catalog.object(id) {
                pending.extend(view.references().iter().map(|reference| reference.to.0));
            }
        }
        tables
    }

    fn add(&mut self, id: impl Into<ObjectId>) {
        self.relations.push(id.into());
    }

    fn change(&mut self, ddl: &Ddl) {
        match ddl {
            Ddl::Several(changes) => changes.iter().for_each(|change| self.change(change)),
            Ddl::AlterTable { table, actions } => {
                actions.iter().for_each(|action| self.action(table, action))
            }
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => self.new_table(table),
            Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } => self.dropped(dropped),
            Ddl::CreateIndex { table, .. } | Ddl::Refresh { table, .. } => self.add(table.id),
            Ddl::DropIndex { indexes } => indexes.iter().for_each(|(table, _)| self.add(table.id)),
            Ddl::Truncate { tables, .. } => tables.iter().for_each(|table| self.add(table.id)),
            Ddl::Locality { table, .. } | Ddl::Secure { table, .. } | Ddl::Triggers { table, .. } => {
                self.add(*table);
            }
            Ddl::ChangeOwner { objects, .. } => self.relations.extend(objects),
            Ddl::ReplaceObject(object) => self.add(object.id()),
            Ddl::AlterDomain(altered) => altered.columns.iter().for_each(|column| self.add(column.table.id)),
            Ddl::Hint { table, hints } => self.hints(*table, hints),
            Ddl::CreateDatabase { .. }
            | Ddl::Regions { .. }
            | Ddl::Placement { .. }
            | Ddl::DropDatabase { .. }
            | Ddl::CreateSchema { .. }
            | Ddl::RenameDatabase { .. }
            | Ddl::RenameSchema { .. }
            | Ddl::Comment { .. }
            | Ddl::Grant(_)
            | Ddl::Extensions { .. }
            | Ddl::Roles(_)
            | Ddl::CreateObject(_)
            | Ddl::AlterSequence { .. }
            | Ddl::RenameIndex { .. }
            | Ddl::Doubtful { .. }
            | Ddl::Nothing => {}
        }
    }

    fn action(&mut self, table: &TableDesc, action: &AlterAction) {
        match action {
            AlterAction::AddForeignKey(key) => {
                self.add(table.id);
                key.parent.iter().for_each(|parent| self.add(parent.id));
            }
            AlterAction::DropForeignKey { table: child, oid } => {
                self.add(table.id);
                self.part((*child).into(), Part::Constraint(*oid));
            }
            AlterAction::DropUsers(users) => {
                self.add(table.id);
                self.dropped(users);
            }
            // PostgreSQL drops the foreign keys of the column, and adds them again.
            AlterAction::SetType { column, .. } => {
                self.add(table.id);
                let Some(id) = table.columns.get(*column).map(|column| column.id) else { return };
                self.parents_of(table.foreign_keys.iter().filter(|key| key.columns.contains(&id)));
                for (child, key) in self.catalog.keys_to(table.id) {
                    if key.referenced.contains(&id) {
                        self.add(child.id);
                    }
                }
            }
            // Writers of the other partitions go on.
            AlterAction::Attach { parent, .. } => {
                self.add(table.id);
                if let Some(default) = self.catalog.default_partition(parent.id) {
                    self.add(default.id);
                }
                self.key_neighbours(parent);
            }
            AlterAction::Detach { parent } => {
                self.add(parent.id);
                self.key_neighbours(parent);
            }
            AlterAction::SetHint(_, hint, _) => {
                if stops_writers(*hint) {
                    self.add(table.id);
                }
            }
            AlterAction::ValidateCheck { .. }
            | AlterAction::ValidateForeignKey { .. }
            | AlterAction::SetStorageParameters(_) => {}
            AlterAction::AddColumn { .. }
            | AlterAction::DropColumn { .. }
            | AlterAction::AddPrimaryKey { .. }
            | AlterAction::DropPrimaryKey { .. }
            | AlterAction::AddUnique { .. }
            | AlterAction::AdoptIndex { .. }
            | AlterAction::AddCheck(_)
            | AlterAction::DropCheck { .. }
            | AlterAction::SetTiming { .. }
            | AlterAction::SetKeyIndex { .. }
            | AlterAction::SetRowSecurity { .. }
            | AlterAction::DropUnique { .. }
            | AlterAction::RenameTable { .. }
            | AlterAction::RenameColumn { .. }
            | AlterAction::DropParts(_)
            | AlterAction::RenameConstraint { .. }
            | AlterAction::SetDefault { .. }
            | AlterAction::DropExpression { .. }
            | AlterAction::SetIdentity { .. }
            | AlterAction::AlterSequence { .. }
            | AlterAction::SetNullable { .. }
            | AlterAction::SetNotNull { .. }
            | AlterAction::SetExpression { .. }
            | AlterAction::SetKeyCollation { .. }
            | AlterAction::Reindex
            | AlterAction::RebuildIndex(_)
            | AlterAction::HideRegion { .. }
            | AlterAction::SetLayout { .. }
            | AlterAction::SetFamily(_)
            | AlterAction::SetCollation { .. }
            | AlterAction::SetExpressionType { .. }
            | AlterAction::SetLineage(_)
            | AlterAction::SetSchema { .. }
            | AlterAction::LookAtRows { .. } => self.add(table.id),
        }
    }

    fn new_table(&mut self, table: &CreateTable) {
        table
            .foreign_keys
            .iter()
            .filter_map(|key| key.parent.as_ref())
            .for_each(|parent| self.add(parent.id));
        table.interleave.iter().for_each(|interleave| self.add(interleave.parent));
        if let Some(whole) = table.partition.as_ref().and_then(|(id, _)| self.catalog.table(*id)) {
            self.add(whole.id);
            self.key_neighbours(whole);
        }
    }

    fn dropped(&mut self, dropped: &Dropped) {
        for table in &dropped.tables {
            self.add(table.id);
            self.parents_of(&table.foreign_keys);
            table.partition.iter().for_each(|of| self.add(of.parent));
        }
        dropped.objects.iter().for_each(|object| self.add(object.id()));
        dropped.parts.iter().for_each(|(id, part)| self.part(*id, *part));
    }

    /// A dropped part locks its table. A foreign key locks its parent too.
    fn part(&mut self, id: ObjectId, part: Part) {
        self.add(id);
        if let Some(table) = self.catalog.table(TableId(id.0)) {
            self.parents_of(table.foreign_keys.iter().filter(|key| part == Part::Constraint(key.oid)));
        }
    }

    fn parents_of<'k>(&mut self, keys: impl IntoIterator<Item = &'k ForeignKeyDesc>) {
        keys.into_iter().for_each(|key| self.add(key.parent));
    }

    /// The other ends of a partitioned table's foreign keys, which gain or lose a partition.
    fn key_neighbours(&mut self, whole: &TableDesc) {
        self.parents_of(&whole.foreign_keys);
        self.catalog.keys_to_rows(whole).into_iter().for_each(|(child, _)| self.add(child.id));
    }

    fn hints(&mut self, table: ObjectId, after: &BTreeMap<(Part, Hint), String>) {
        let Some(before) = self.catalog.notes(table).map(|notes| &notes.hints) else { return };
        let mut changed = before.keys().chain(after.keys()).filter(|key| before.get(key) != after.get(key));
        if changed.any(|(_, hint)| stops_writers(*hint)) {
            self.add(table);
        }
    }
}

/// `false` for the hints that PostgreSQL sets under SHARE UPDATE EXCLUSIVE, and for those of databases.
pub(crate) fn stops_writers(hint: Hint) -> bool {
    match hint {
        Hint::Storage
        | Hint::Compression
        | Hint::Identity
        | Hint::Unlogged
        | Hint::Collation
        | Hint::Inherited
        | Hint::NoInherit
        | Hint::Available
        | Hint::Merge => true,
        Hint::Statistics
        | Hint::Clustered
        | Hint::Parameters
        | Hint::Options
        | Hint::Connections
        | Hint::Closed
        | Hint::Settings
        | Hint::Locale
        | Hint::WholeLog
        | Hint::DenseIds
        | Hint::Parts
        | Hint::Template => false,
    }
}
