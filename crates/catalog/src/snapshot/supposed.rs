//! Snapshots that show what a schema change would do, so that the planner can refuse it first.

use super::CatalogSnapshot;
use crate::descriptor::SchemaDesc;
use crate::ids::ObjectId;
use crate::object::Object;
use crate::store::Descriptor;

/// The id of a supposed new object. It lies below those of users' objects, and above the built-in ones.
const UNASSIGNED: ObjectId = ObjectId(crate::FIRST_USER_OID - 1);

impl CatalogSnapshot {
    /// This snapshot with a changed object, or with a new one, whose id is 0.
    pub fn supposing_object(&self, mut object: Object) -> Self {
        if object.id().0 == 0 {
            object.head_mut().id = UNASSIGNED;
        }
        self.supposing(Descriptor::Object(object))
    }

    /// This snapshot with a changed schema.
    pub fn supposing_schema(&self, schema: SchemaDesc) -> Self {
        self.supposing(Descriptor::Schema(schema))
    }

    fn supposing(&self, descriptor: Descriptor) -> Self {
        self.changed(self.version, self.read_at, vec![(descriptor.id(), Some(descriptor), None)])
    }
}
