//! New labels of enums, which may come while a job reads rows by an older catalog.

use std::sync::Arc;

use super::CatalogSnapshot;
use crate::descriptor::{TableDesc, TableRef};
use crate::object::Object;
use crate::store::Descriptor;

impl CatalogSnapshot {
    /// This catalog with the labels that `newer` has added to its enums. `None` if there are none.
    pub fn with_labels_of(&self, newer: &CatalogSnapshot) -> Option<CatalogSnapshot> {
        let has_grown = |object: &&Object| {
            let (Some(Object::Type(old)), Object::Type(new)) = (self.object(object.id()), object) else {
                return false;
            };
            let labels = old.labels().zip(new.labels());
            labels.is_some_and(|(old, new)| old.len() < new.len() && old.iter().all(|l| new.contains(l)))
        };
        let grown = newer.objects().filter(has_grown);
        let next: Vec<_> = grown.map(|ty| (ty.id().0, Some(Descriptor::Object(ty.clone())), None)).collect();
        (!next.is_empty()).then(|| self.changed(self.version(), self.read_at(), next))
    }

    /// A copy of a descriptor from outside the catalog, with this catalog's types.
    pub fn with_own_types(&self, table: &TableDesc) -> TableRef {
        // The record leaves out the memos, whose expressions are bound to the old types.
        let record = Descriptor::Table(Box::new(table.clone())).encode(0);
        let Ok(Descriptor::Table(mut table)) = Descriptor::decode(&record) else {
            unreachable!("a table's record reads back");
        };
        self.types.resolve_table(&mut table);
        Arc::new(*table)
    }
}
