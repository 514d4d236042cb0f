//! Objects of one session: temporary tables and their kin.
//!
//! They are no part of the stored catalog, and no other session hears of them. A session lays them over each catalog that it
//! plans on. Their ids lie in a range of their own, the same for all sessions, which says wherever an id is seen that its
//! rows are not in the store.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use meridian_datum::{SqlError, SqlState};

use crate::field_layout::FieldLayout;
use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::job::{Job, JobWork};
use crate::object::{Object, Space};
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogChange, CatalogError, Descriptor, ObjectKind};
use crate::{Notes, Part, SchemaDesc, TableDesc};

/// The storage parameter that marks a table whose rows no longer fit a column's type. Its value names the column.
const OUTDATED_COLUMN: &str = "meridian_outdated_column";

/// The first id of temporary objects. The counter of all others does not get here.
pub const FIRST_TEMPORARY_OID: u32 = 0x7000_0000;
/// The first that is none again: what the catalog derives from descriptors has these.
pub const LAST_TEMPORARY_OID: u32 = 0x7fff_ffff;

impl SchemaId {
    /// The schema of a session's temporary objects.
    pub const TEMPORARY: SchemaId = SchemaId(FIRST_TEMPORARY_OID);
}

impl ObjectId {
    /// Whether it belongs to a session.
    pub fn is_temporary(self) -> bool {
        (FIRST_TEMPORARY_OID..=LAST_TEMPORARY_OID).contains(&self.0)
    }
}

impl TableId {
    /// Whether its rows belong to a session.
    pub fn is_temporary(self) -> bool {
        ObjectId::from(self).is_temporary()
    }
}

/// What becomes of a temporary table at the end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnCommit {
    /// It stays as it is.
    #[default]
    PreserveRows,
    /// It is empty.
    DeleteRows,
    /// It goes.
    Drop,
}

/// The temporary objects of a session at one moment.
#[derive(Clone, Debug)]
pub struct Temporary {
    schema: SchemaDesc,
    next: u32,
    /// Shared with the marks that transactions go back to.
    descriptors: Arc<BTreeMap<u32, Descriptor>>,
    /// The fields that each table's rows may have. A table that was just written has no entry until [`Self::over`].
    layouts: Arc<BTreeMap<TableId, FieldLayout>>,
    on_commit: BTreeMap<TableId, OnCommit>,
    /// The storages of forgotten tables. Their rows stay until the commit, for a rollback.
    discarded: Vec<TableId>,
}

impl Temporary {
    /// Nothing, in the schema of the session with this number.
    pub fn new(database: DatabaseId, owner: &str, session: u64) -> Self {
        let schema = SchemaDesc {
            id: SchemaId::TEMPORARY,
            database,
            name: format!("pg_temp_{session}"),
            owner: owner.to_owned(),
            notes: Notes::default(),
        };
        let (descriptors, layouts, on_commit) = Default::default();
        Temporary {
            schema,
            next: FIRST_TEMPORARY_OID + 1,
            descriptors,
            layouts,
            on_commit,
            discarded: Vec::new(),
        }
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.descriptors.is_empty()
    }

    /// Goes back to what they were. Ids are not given again.
    pub fn restore(&mut self, before: Temporary) {
        *self = Temporary { next: self.next, ..before };
    }

    /// Forgets all of them.
    pub fn clear(&mut self) {
        let storages: Vec<TableId> = self.descriptors.keys().filter_map(|id| self.storage(*id)).collect();
        self.discarded.extend(storages);
        self.descriptors = Arc::default();
        self.layouts = Arc::default();
        self.on_commit.clear();
    }

    /// A fresh id.
    pub fn allocate(&mut self) -> u32 {
        assert!(self.next < LAST_TEMPORARY_OID, "a session does not make this many objects");
        self.next += 1;
        self.next - 1
    }

    /// Says what becomes of a table when transactions end.
    pub fn set_on_commit(&mut self, table: TableId, on_commit: OnCommit) {
        self.on_commit.insert(table, on_commit);
    }

    /// The names of a table that keeps its rows at a commit, and of a parent of it that loses them.
    pub fn outlasting_child(&self) -> Option<(&str, &str)> {
        let with_rows = |id: TableId, wanted: OnCommit| {
            let Descriptor::Table(table) = self.descriptors.get(&id.0)? else { return None };
            let on_commit = self.on_commit.get(&id).copied().unwrap_or_default();
            (on_commit == wanted && table.partitioning.is_none()).then_some(table)
        };
        let children =
            self.descriptors.keys().filter_map(|id| with_rows(TableId(*id), OnCommit::PreserveRows));
        for child in children {
            if let Some(parent) =
                child.enforced_keys().find_map(|key| with_rows(key.parent, OnCommit::DeleteRows))
            {
                return Some((child.name.as_str(), parent.name.as_str()));
            }
        }
        None
    }

    /// Takes changes in, of which there is nothing to be cleaned up later.
    ///
    /// # Errors
    /// 42P07 for a name that is taken.
    pub fn apply(&mut self, changes: Vec<CatalogChange>) -> Result<(), CatalogError> {
        for change in changes {
            match change {
                CatalogChange::CreateTable(t) | CatalogChange::ReplaceTable(t) if t.dropped_at.is_none() => {
                    Arc::make_mut(&mut self.layouts).remove(&t.id);
                    Arc::make_mut(&mut self.descriptors).insert(t.id.0, Descriptor::Table(t));
                }
                CatalogChange::CreateObject(o) | CatalogChange::ReplaceObject(o) => {
                    Arc::make_mut(&mut self.descriptors).insert(o.id().0, Descriptor::Object(o));
                }
                CatalogChange::CreateTable(t) | CatalogChange::ReplaceTable(t) => self.remove(t.id.0),
                CatalogChange::RemoveTable(t) => self.remove(t.0),
                CatalogChange::DropObject(o) => self.remove(o.0),
                CatalogChange::SetJob(_) | CatalogChange::SetStatistics(..) => {}
                other => unreachable!("{other:?} is of no temporary object"),
            }
        }
        self.check_names()
    }

    fn remove(&mut self, id: u32) {
        Arc::make_mut(&mut self.descriptors).remove(&id);
        Arc::make_mut(&mut self.layouts).remove(&TableId(id));
        self.on_commit.remove(&TableId(id));
    }

    fn check_names(&self) -> Result<(), CatalogError> {
        let mut names = HashSet::new();
        for descriptor in self.descriptors.values() {
            let in_both =
                |name: &String| vec![(Space::Relations, name.clone()), (Space::Types, name.clone())];
            let own = match descriptor {
                Descriptor::Table(t) => {
                    let indexes = t.all_indexes().filter(|i| crate::objects::is_listed(t, i));
                    let indexes = indexes.map(|i| (Space::Relations, i.name.clone()));
                    in_both(&t.name).into_iter().chain(indexes).collect()
                }
                Descriptor::Object(Object::View(view)) => in_both(&view.head.name),
                Descriptor::Object(Object::Type(ty)) if ty.relation().is_some() => in_both(&ty.head.name),
                Descriptor::Object(Object::Routine(_)) | Descriptor::Database(_) | Descriptor::Schema(_) => {
                    Vec::new()
                }
                Descriptor::Object(o) => vec![(o.space(), o.unique_name().into_owned())],
            };
            if let Some((_, name)) = own.into_iter().find(|key| !names.insert(key.clone())) {
                return Err(CatalogError::Duplicate { kind: ObjectKind::Relation, name });
            }
        }
        Ok(())
    }

    /// A transaction has committed: returns the tables that are empty now. Those that were to go are gone, as
    /// after DROP ... CASCADE.
    pub fn end_transaction(&mut self) -> Vec<TableId> {
        let tables = |wanted: OnCommit| {
            self.on_commit.iter().filter(move |(_, what)| **what == wanted).map(|(id, _)| id.0)
        };
        let mut emptied: Vec<TableId> =
            tables(OnCommit::DeleteRows).filter_map(|id| self.storage(id)).collect();
        let mut doomed: Vec<u32> = tables(OnCommit::Drop).collect();
        while let Some(id) = doomed.pop() {
            emptied.extend(self.storage(id));
            self.remove(id);
            for (user, part) in self.users(ObjectId(id)) {
                if part == Part::Whole {
                    doomed.push(user.0);
                } else {
                    self.remove_part(user, part);
                }
            }
        }
        emptied.append(&mut self.discarded);
        emptied
    }

    fn storage(&self, id: u32) -> Option<TableId> {
        match self.descriptors.get(&id)? {
            Descriptor::Table(table) => Some(table.storage),
            _ => None,
        }
    }

    /// The objects and parts that go with a dropped object. Composite types stay, because stored values have their fields.
    fn users(&self, dropped: ObjectId) -> Vec<(ObjectId, Part)> {
        let references = self.descriptors.values().flat_map(|descriptor| match descriptor {
            Descriptor::Table(table) => table.references(),
            Descriptor::Object(Object::Type(ty)) if ty.relation().is_some() => Vec::new(),
            Descriptor::Object(object) => object.references(),
            Descriptor::Database(_) | Descriptor::Schema(_) => Vec::new(),
        });
        references.filter(|r| r.to.0 == dropped).map(|r| r.from).collect()
    }

    /// Removes a constraint, a default or the like. Columns and their generation expressions stay, as rows have them.
    fn remove_part(&mut self, id: ObjectId, part: Part) {
        match Arc::make_mut(&mut self.descriptors).get_mut(&id.0) {
            Some(Descriptor::Table(table)) => {
                let is_generated = table.columns.iter().any(|c| c.generated && part == Part::Default(c.id));
                if !is_generated && !matches!(part, Part::Column(_)) {
                    **table = TableDesc::next(table);
                    table.remove(part);
                    table.prune_notes();
                }
            }
            Some(Descriptor::Object(object)) => object.remove(part),
            _ => {}
        }
    }

    /// A catalog with these objects, and without those that it may have from before.
    pub fn over(&mut self, catalog: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
        let old = catalog
            .ids_from(FIRST_TEMPORARY_OID)
            .filter(|id| id.is_temporary() && !self.descriptors.contains_key(&id.0));
        let schema = (self.schema.id.0, Some(Descriptor::Schema(self.schema.clone())), None);
        let gone = old.map(|id| (id.0, None, None));
        let own = self.descriptors.iter().map(|(id, descriptor)| (*id, Some(descriptor.clone()), None));
        let next = gone.chain([schema]).chain(own).collect();
        let with = catalog.changed(catalog.version(), catalog.read_at(), next);
        let mut marked = Vec::new();
        for descriptor in self.descriptors.values() {
            let Descriptor::Table(written) = descriptor else { continue };
            let Some(table) = with.table(written.id) else { continue };
            let layouts = Arc::make_mut(&mut self.layouts);
            let layout = layouts.entry(written.id).or_insert_with(|| FieldLayout::of(written, &with));
            if let Some(at) = layout.misfit(&FieldLayout::of(table, &with)) {
                let mut outdated = TableDesc::clone(table);
                outdated
                    .storage_parameters
                    .push((OUTDATED_COLUMN.to_owned(), table.columns[at].name.clone()));
                marked.push((written.id.0, Some(Descriptor::Table(Box::new(outdated))), None));
            }
        }
        Arc::new(if marked.is_empty() { with } else { with.changed(with.version(), with.read_at(), marked) })
    }

    /// Notes that rows may get the fields which their types have in `with`, a result of [`Self::over`].
    ///
    /// The catalog must not be from within a schema change, because DROP ATTRIBUTE rewrites the rows before the type
    /// loses its field.
    pub fn note_fields(&mut self, with: &CatalogSnapshot) {
        for (id, layout) in Arc::make_mut(&mut self.layouts) {
            let Some(table) = with.table(*id) else { continue };
            let now = FieldLayout::of(table, with);
            if !now.precedes(layout) && layout.misfit(&now).is_none() {
                *layout = now;
            }
        }
    }
}

impl TableDesc {
    /// Refuses a temporary table whose rows would be misread.
    ///
    /// # Errors
    /// 55000 once another session has changed the fields of a column's type.
    pub fn check_fields(&self) -> Result<(), SqlError> {
        let Some((_, column)) = self.storage_parameters.iter().find(|(name, _)| name == OUTDATED_COLUMN)
        else {
            return Ok(());
        };
        let message = format!("another session has changed the type of column \"{}.{column}\"", self.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Drop the temporary table, and create it again."))
    }
}

impl Object {
    /// Whether it ends with its session: it lies in the temporary schema, or is a function whose signature has the rows
    /// of a temporary table.
    pub fn is_temporary(&self) -> bool {
        let names_one = || self.references().iter().any(|reference| reference.to.0.is_temporary());
        let is_new_routine = self.id().0 == 0 && matches!(self, Object::Routine(_));
        self.head().schema == SchemaId::TEMPORARY || self.id().is_temporary() || is_new_routine && names_one()
    }
}

impl CatalogChange {
    /// Whether it is one of temporary objects.
    pub fn is_temporary(&self) -> bool {
        match self {
            CatalogChange::CreateTable(t) | CatalogChange::ReplaceTable(t) => t.id.is_temporary(),
            CatalogChange::RemoveTable(id) | CatalogChange::SetStatistics(id, _) => id.is_temporary(),
            CatalogChange::CreateObject(o) | CatalogChange::ReplaceObject(o) => o.id().is_temporary(),
            CatalogChange::DropObject(id) => id.is_temporary(),
            CatalogChange::SetJob(job) => cleans_temporary(job),
            CatalogChange::CreateDatabase(_)
            | CatalogChange::ReplaceDatabase(_)
            | CatalogChange::DropDatabase(_)
            | CatalogChange::CreateSchema(_)
            | CatalogChange::ReplaceSchema(_)
            | CatalogChange::DropSchema(_)
            | CatalogChange::CreateRole(_)
            | CatalogChange::ReplaceRole(_)
            | CatalogChange::DropRole(_)
            | CatalogChange::Upgrade(_)
            | CatalogChange::Record(_)
            | CatalogChange::BeginChangeLog => false,
        }
    }
}

fn cleans_temporary(job: &Job) -> bool {
    matches!(job.work, JobWork::Clean { storage, .. } if storage.is_temporary())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DEFAULT_DATABASE;
    use crate::fixture::{log, snapshot};
    use crate::snapshot::Relation;

    #[test]
    fn the_rows_of_discarded_tables_go_at_the_commit() {
        let mut temporary = Temporary::new(DEFAULT_DATABASE, "root", 7);
        let mut table = log();
        (table.id, table.schema) = (TableId(temporary.allocate()), SchemaId::TEMPORARY);
        temporary.apply(vec![CatalogChange::CreateTable(Box::new(table))]).unwrap();
        let before = temporary.clone();
        temporary.clear();
        temporary.restore(before);
        assert!(temporary.end_transaction().is_empty(), "a rollback keeps them");
        temporary.clear();
        assert_eq!(temporary.end_transaction(), [log().storage]);
        assert!(temporary.end_transaction().is_empty());
    }

    #[test]
    fn they_hide_what_has_their_names() {
        let mut temporary = Temporary::new(DEFAULT_DATABASE, "root", 7);
        let mut table = log();
        (table.id, table.schema) = (TableId(temporary.allocate()), SchemaId::TEMPORARY);
        let id = table.id;
        temporary.apply(vec![CatalogChange::CreateTable(Box::new(table))]).unwrap();
        temporary.set_on_commit(id, OnCommit::Drop);
        let with = temporary.over(&snapshot());
        let found = |s: &CatalogSnapshot, schema| match s.resolve(
            "defaultdb",
            &["public".to_owned()],
            "root",
            schema,
            "log",
        ) {
            Some(Relation::Table(t)) => Some(t.id),
            _ => None,
        };
        assert_eq!(found(&with, None), Some(id));
        assert_eq!(found(&with, Some("pg_temp")), Some(id));
        assert_eq!(found(&with, Some("public")), Some(log().id));
        assert_eq!(temporary.end_transaction(), [log().storage]);
        assert_eq!(found(&temporary.over(&with), None), Some(log().id), "it is gone with the transaction");
    }
}
