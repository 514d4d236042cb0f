//! Snapshots for a reader that sees its transaction's later schema changes, but not the entries that those have written.

use super::CatalogSnapshot;
use crate::descriptor::{IndexState, TableDesc};
use crate::ids::{ObjectId, TableId};
use crate::object::Object;
use crate::store::Descriptor;

impl CatalogSnapshot {
    /// This snapshot without the indexes and storages that the tables of `earlier` have got since. It is only for reading.
    ///
    /// `None` if a table's earlier storage does not fit the other descriptors.
    pub fn with_entries_of(&self, earlier: &CatalogSnapshot) -> Option<CatalogSnapshot> {
        let mut replaced = Vec::new();
        for before in earlier.tables() {
            let Some(after) = self.table(before.id) else { continue };
            if after.indexes_lost_in(before).next().is_none() {
                continue;
            }
            let (table, statistics) = if after.storage == before.storage {
                let mut table = TableDesc::clone(after);
                for index in &mut table.indexes {
                    if before.index(index.id).is_none_or(|known| known.state == IndexState::DeleteOnly) {
                        index.state = IndexState::DeleteOnly;
                    }
                }
                (table, self.shared_statistics(before.id))
            } else if self.fits_earlier(earlier, before, after) {
                // Only the earlier columns and keys can decode the earlier rows.
                let mut table = TableDesc::clone(before);
                (table.name, table.schema) = (after.name.clone(), after.schema);
                (table, earlier.shared_statistics(before.id))
            } else {
                return None;
            };
            if table.fault().is_some() {
                return None;
            }
            replaced.push((before.id.0, Some(Descriptor::Table(Box::new(table))), statistics));
        }
        Some(self.changed(self.version, self.read_at, replaced))
    }

    /// `true` if a type that the table uses has changed. Fields are stored by position, so the new type would misread them.
    fn has_other_types(&self, earlier: &CatalogSnapshot, table: &TableDesc) -> bool {
        let is_changed =
            |id: ObjectId, old: &Object| matches!(old, Object::Type(_)) && self.object(id) != Some(old);
        let types = earlier.objects.iter().filter(|(id, old)| is_changed(**id, old)).map(|(id, _)| id.0);
        let row_types = earlier.tables().filter(|old| {
            old.id != table.id && self.table(old.id).is_none_or(|new| new.columns != old.columns)
        });
        earlier.with_dependents(types.chain(row_types.map(|old| old.id.0))).contains(&table.id.0)
    }

    /// `true` if `before` can stand for `after`: all that it needs is still there, and no table rests on its new shape.
    fn fits_earlier(&self, earlier: &CatalogSnapshot, before: &TableDesc, after: &TableDesc) -> bool {
        let id = ObjectId(before.id.0);
        let has = |catalog: &CatalogSnapshot, id: ObjectId| {
            catalog.table(TableId(id.0)).is_some() || catalog.object(id).is_some()
        };
        // Partitions and interleaved tables must agree with their parents in columns or keys.
        let stands_alone = |table: &TableDesc| {
            table.partition.is_none() && table.partitioning.is_none() && table.interleave.is_none()
        };
        stands_alone(before)
            && stands_alone(after)
            && !self.has_other_types(earlier, before)
            && before.references().iter().all(|need| has(self, need.to.0) || !has(earlier, need.to.0))
            && self.users(id).iter().filter(|user| user.from.0 != id).all(|user| {
                self.table(TableId(user.from.0.0)).is_none_or(|table| {
                    table.interleave.is_none()
                        && earlier.users(id).iter().any(|known| known.from == user.from)
                })
            })
    }
}
