//! LOCK of a view, which locks the tables that the view reads.

use meridian_catalog::{Object, Part, Privileges, Relation, TableId, TableRef, permission_denied};
use meridian_datum::Result;

use super::Binder;
use crate::parse::TableName;

impl Binder<'_> {
    /// The tables below a view, with their descendants; `None` if the name is not a view's. One of the privileges
    /// `enough` is needed on each relation: for those within a view, by the role whose rights count there.
    pub(super) fn tables_to_lock(
        &mut self,
        name: &TableName,
        enough: Privileges,
    ) -> Result<Option<Vec<TableRef>>> {
        let Some(Relation::Object(Object::View(view))) = self.resolver.find_relation(&name.parts)? else {
            return Ok(None);
        };
        // The privileges for reading that this binder collects do not count for the statement.
        let mut reader = Binder::new(self.ctx, "");
        reader.defining().view_item(&view, None, name.position)?;
        let (snapshot, mut tables) = (self.ctx.snapshot, Vec::new());
        for access in reader.effects.accesses.reached() {
            let (kind, name) =
                match (snapshot.table(TableId(access.object.0)), snapshot.object(access.object)) {
                    (Some(table), _) if table.materialized.is_none() => {
                        tables.push(table.clone());
                        tables.extend(snapshot.descendants(table.id).into_iter().cloned());
                        ("table", &table.name)
                    }
                    (_, Some(Object::View(view))) => ("view", &view.head.name),
                    _ => continue,
                };
            let who = self.ctx.authority(access.owner.as_deref());
            if who.may(snapshot, access.object, Part::Whole).common(enough).is_empty() {
                return Err(permission_denied(kind, name));
            }
            self.effects.note_use(access.object);
        }
        tables.iter().for_each(|table| self.effects.note_table(table));
        Ok(Some(tables))
    }
}
