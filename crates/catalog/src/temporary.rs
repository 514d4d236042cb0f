//! Objects of one session: temporary tables and their kin.
//!
//! They are no part of the stored catalog, and no other session hears of them. A session lays them over each catalog that it
//! plans on. Their ids lie in a range of their own, the same for all sessions, which says wherever an id is seen that its
//! rows are not in the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::job::{Job, JobWork};
use crate::object::Object;
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogChange, CatalogError, Descriptor, ObjectKind};
use crate::{Notes, SchemaDesc};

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
    on_commit: BTreeMap<TableId, OnCommit>,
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
        let (descriptors, on_commit) = Default::default();
        Temporary { schema, next: FIRST_TEMPORARY_OID + 1, descriptors, on_commit }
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
        self.descriptors = Arc::default();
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

    /// Takes changes in, of which there is nothing to be cleaned up later.
    ///
    /// # Errors
    /// 42P07 for a name that is taken.
    pub fn apply(&mut self, changes: Vec<CatalogChange>) -> Result<(), CatalogError> {
        for change in changes {
            match change {
                CatalogChange::CreateTable(t) | CatalogChange::ReplaceTable(t) if t.dropped_at.is_none() => {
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
        self.on_commit.remove(&TableId(id));
    }

    fn check_names(&self) -> Result<(), CatalogError> {
        let mut names = std::collections::BTreeSet::new();
        for descriptor in self.descriptors.values() {
            let own: Vec<&String> = match descriptor {
                Descriptor::Table(t) => {
                    let indexes = t.all_indexes().filter(|i| crate::objects::is_listed(t, i));
                    std::iter::once(&t.name).chain(indexes.map(|i| &i.name)).collect()
                }
                Descriptor::Object(Object::Routine(_)) => Vec::new(),
                Descriptor::Object(o) => vec![&o.head().name],
                Descriptor::Database(_) | Descriptor::Schema(_) => Vec::new(),
            };
            if let Some(name) = own.into_iter().find(|name| !names.insert(*name)) {
                return Err(CatalogError::Duplicate { kind: ObjectKind::Relation, name: name.clone() });
            }
        }
        Ok(())
    }

    /// A transaction has committed: returns the tables that are empty now. Those of them that were to go are gone.
    pub fn end_transaction(&mut self) -> Vec<TableId> {
        self.doom_children();
        let concerned = self.on_commit.iter().filter(|(_, what)| **what != OnCommit::PreserveRows);
        let concerned: Vec<(TableId, OnCommit)> = concerned.map(|(id, what)| (*id, *what)).collect();
        let storages = concerned.iter().filter_map(|(id, _)| match self.descriptors.get(&id.0) {
            Some(Descriptor::Table(t)) => Some(t.storage),
            _ => None,
        });
        let emptied = storages.collect();
        concerned.iter().filter(|(_, what)| *what == OnCommit::Drop).for_each(|(id, _)| self.remove(id.0));
        emptied
    }

    /// Extends ON COMMIT DROP to the partitions and descendants of such tables.
    fn doom_children(&mut self) {
        while self.on_commit.values().any(|what| *what == OnCommit::Drop) {
            let goes = |id: &TableId| self.on_commit.get(id) == Some(&OnCommit::Drop);
            let orphan = self.descriptors.values().find_map(|descriptor| {
                let Descriptor::Table(t) = descriptor else { return None };
                let mut parents = t.partition.iter().map(|p| &p.parent).chain(&t.notes.lineage.parents);
                (!goes(&t.id) && parents.any(goes)).then_some(t.id)
            });
            let Some(orphan) = orphan else { return };
            self.on_commit.insert(orphan, OnCommit::Drop);
        }
    }

    /// A catalog with these objects, and without those that it may have from before.
    pub fn over(&self, catalog: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
        let old = catalog
            .ids_from(FIRST_TEMPORARY_OID)
            .filter(|id| id.is_temporary() && !self.descriptors.contains_key(&id.0));
        let schema = (self.schema.id.0, Some(Descriptor::Schema(self.schema.clone())), None);
        let gone = old.map(|id| (id.0, None, None));
        let own = self.descriptors.iter().map(|(id, descriptor)| (*id, Some(descriptor.clone()), None));
        let next = gone.chain([schema]).chain(own).collect();
        Arc::new(catalog.changed(catalog.version(), catalog.read_at(), next))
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
