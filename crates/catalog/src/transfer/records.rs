//! The descriptors of a backup one by one, so that it can store what a version of the catalog has changed.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::unchanging;
use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::object::Object;
use crate::snapshot::CatalogSnapshot;
use crate::store::Descriptor;

impl CatalogSnapshot {
    /// The ids of all databases, schemas, tables and other objects, in this order. Dropped tables are left out.
    pub fn descriptor_ids(&self) -> impl Iterator<Item = u32> {
        let containers = self.databases().map(|d| d.id.0).chain(self.schemas().map(|s| s.id.0));
        containers.chain(self.tables().map(|t| t.id.0)).chain(self.objects().map(|o| o.head().id.0))
    }

    /// The record of a descriptor that lies in one of the databases, with its *rank*: 1 for a database, 2 for a schema,
    /// 3 for a table, and 4 for another object. A restore creates descriptors by rank.
    pub fn record_of(&self, id: u32, databases: &BTreeSet<DatabaseId>) -> Option<(u32, Bytes)> {
        let of_schema = |schema: SchemaId| self.schema_by_id(schema).map(|schema| schema.database);
        let own = |database: DatabaseId| databases.contains(&database).then_some(());
        let (rank, descriptor) = if let Some(table) = self.table(TableId(id)) {
            own(of_schema(table.schema)?)?;
            (3, Descriptor::Table(Box::new(unchanging(table))))
        } else if let Some(schema) = self.schema_by_id(SchemaId(id)) {
            own(schema.database)?;
            (2, Descriptor::Schema((**schema).clone()))
        } else if let Some(database) = self.database_by_id(DatabaseId(id)) {
            own(database.id)?;
            (1, Descriptor::Database((**database).clone()))
        } else {
            let object = self.object(ObjectId(id))?;
            // Each kind is named, so that a new one does not compile until it is clear which database has it.
            own(match object {
                Object::View(_)
                | Object::Sequence(_)
                | Object::Type(_)
                | Object::Routine(_)
                | Object::Operator(_)
                | Object::TextSearch(_)
                | Object::Collation(_)
                | Object::Statistics(_) => of_schema(object.head().schema)?,
                Object::Publication(publication) => publication.database(),
                Object::Cast(cast) => cast.database(),
                Object::EventTrigger(trigger) => trigger.database(),
            })?;
            (4, Descriptor::Object(object.clone()))
        };
        Some((rank, descriptor.encode(0)))
    }
}
