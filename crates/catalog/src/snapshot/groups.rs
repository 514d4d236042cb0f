//! Indexes of descriptors by schema, storage, type and rare features, which spare a walk over the whole catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{CatalogSnapshot, Topic};
use crate::descriptor::{SchemaDesc, TableDesc, TableRef};
use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::notes::Part;
use crate::object::Object;
use crate::partition::Bound;
use crate::types::{named_by_object, named_by_table};

/// A set of descriptors. A dropped table is only in those of its types.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Group {
    /// The direct contents of a schema or a database.
    Within(u32),
    Storage(u64),
    /// The descriptors that hold a copy of the type with this oid.
    Typed(u32),
    /// The default partition of this table.
    DefaultOf(TableId),
    Expiring,
    Placed,
    Collating,
    TextSearch,
}

pub(super) fn of_table(table: &TableDesc) -> Vec<Group> {
    let mut groups: Vec<Group> = named_by_table(table).map(Group::Typed).collect();
    if table.dropped_at.is_none() {
        groups.extend([Group::Within(table.schema.0), Group::Storage(table.storage.0.into())]);
        let default = table.partition.as_ref().filter(|of| of.bound == Bound::Default);
        groups.extend(default.map(|of| Group::DefaultOf(of.parent)));
        groups.extend(table.ttl().map(|_| Group::Expiring));
        let is_placed = !table.notes.placements.is_empty()
            || table.is_available()
            || table.row_region.is_some()
            || table.is_on_every_node();
        groups.extend(is_placed.then_some(Group::Placed));
    }
    groups
}

pub(super) fn of_object(object: &Object) -> Vec<Group> {
    let feature = match object {
        Object::Collation(_) => Some(Group::Collating),
        Object::Type(own) => own.head.notes.collation(Part::Whole).map(|_| Group::Collating),
        Object::TextSearch(_) => Some(Group::TextSearch),
        _ => None,
    };
    let home = object.database().map_or(object.head().schema.0, |database| database.0);
    named_by_object(object)
        .into_iter()
        .map(Group::Typed)
        .chain([Group::Within(home)])
        .chain(feature)
        .collect()
}

/// All lists are in order of id.
impl CatalogSnapshot {
    pub(super) fn members(&self, group: Group) -> impl Iterator<Item = u32> {
        self.note(Topic::Members(group));
        self.groups.range((group, 0)..=(group, u32::MAX)).map(|(_, id)| *id)
    }

    fn member_tables(&self, group: Group) -> impl Iterator<Item = &TableRef> {
        self.members(group).filter_map(|id| self.table(TableId(id)))
    }

    fn member_objects(&self, group: Group) -> impl Iterator<Item = &Object> {
        self.members(group).filter_map(|id| self.object(ObjectId(id)))
    }

    /// The ids of a schema's tables and other objects.
    pub fn contents(&self, schema: SchemaId) -> impl Iterator<Item = u32> {
        self.members(Group::Within(schema.0))
    }

    /// The tables of a schema.
    pub fn tables_in(&self, schema: SchemaId) -> impl Iterator<Item = &TableRef> {
        self.member_tables(Group::Within(schema.0))
    }

    /// The other objects of a schema.
    pub fn objects_in(&self, schema: SchemaId) -> impl Iterator<Item = &Object> {
        self.member_objects(Group::Within(schema.0))
    }

    /// The schemas of a database, without the virtual ones.
    pub fn database_schemas(&self, database: DatabaseId) -> impl Iterator<Item = &Arc<SchemaDesc>> {
        self.members(Group::Within(database.0)).filter_map(|id| self.schema_by_id(SchemaId(id)))
    }

    fn database_contents(&self, database: DatabaseId) -> BTreeSet<u32> {
        self.members(Group::Within(database.0))
            .flat_map(|id| self.contents(SchemaId(id)).chain([id]))
            .collect()
    }

    /// The tables of a database.
    pub fn database_tables(&self, database: DatabaseId) -> impl Iterator<Item = &TableRef> {
        self.database_contents(database).into_iter().filter_map(|id| self.table(TableId(id)))
    }

    /// The other objects of a database, also those outside its schemas.
    pub fn database_objects(&self, database: DatabaseId) -> impl Iterator<Item = &Object> {
        self.database_contents(database).into_iter().filter_map(|id| self.object(ObjectId(id)))
    }

    /// The table whose keys have this number.
    pub fn table_of_storage(&self, storage: u64) -> Option<&TableRef> {
        self.member_tables(Group::Storage(storage)).next()
    }

    /// The partition for the rows that fit no other.
    pub fn default_partition(&self, parent: TableId) -> Option<&TableRef> {
        self.member_tables(Group::DefaultOf(parent)).next()
    }

    /// The tables with a row TTL.
    pub fn expiring_tables(&self) -> impl Iterator<Item = &TableRef> {
        self.member_tables(Group::Expiring)
    }

    /// The tables that have a placement, are available, or lie by row or on every node.
    pub fn placed_tables(&self) -> impl Iterator<Item = &TableRef> {
        self.member_tables(Group::Placed)
    }

    /// Users' collations, and the types that have a collation.
    pub fn collating_objects(&self) -> impl Iterator<Item = &Object> {
        self.member_objects(Group::Collating)
    }

    /// Users' configurations and dictionaries.
    pub fn text_search_objects(&self) -> impl Iterator<Item = &Object> {
        self.member_objects(Group::TextSearch)
    }

    /// The tables that may hold a type, at any depth.
    pub fn tables_holding(&self, ty: ObjectId) -> impl Iterator<Item = &TableRef> {
        self.with_dependents([ty.0]).into_iter().filter_map(|id| self.table(TableId(id)))
    }

    /// These descriptors, and those that embed something made from one: a type, or an expression's memo.
    pub fn with_dependents(&self, ids: impl IntoIterator<Item = u32>) -> BTreeSet<u32> {
        let mut found: BTreeSet<u32> = ids.into_iter().collect();
        let mut open: Vec<u32> = found.iter().copied().collect();
        while let Some(id) = open.pop() {
            let typed = self.type_oids(id).into_iter().flat_map(|oid| self.members(Group::Typed(oid)));
            let is_embedded = matches!(self.object(ObjectId(id)), Some(Object::Type(_) | Object::Routine(_)));
            let users = if is_embedded { self.users(ObjectId(id)) } else { &[] };
            open.extend(typed.chain(users.iter().map(|user| user.from.0.0)).filter(|id| found.insert(*id)));
        }
        found
    }

    /// The oids of the type that a descriptor defines, and of its array.
    pub(super) fn type_oids(&self, id: u32) -> [u32; 2] {
        match self.object(ObjectId(id)) {
            Some(Object::Type(own)) => [id, own.array_oid],
            _ => [id, id | crate::row_type::ARRAY],
        }
    }
}
