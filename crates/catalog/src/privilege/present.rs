//! An older catalog under the privileges and policies of the present.
//!
//! Reads of the past, and transactions that have outlived their version of the catalog, are planned on old descriptors.
//! What a role may see is decided by the newest ones, so that a REVOKE or a new policy can't be passed by looking back.

use std::sync::Arc;

use super::{AccessList, Grant, Privileges};
use crate::descriptor::{DatabaseDesc, TableDesc};
use crate::notes::Notes;
use crate::object::Object;
use crate::snapshot::CatalogSnapshot;
use crate::store::Descriptor;
use crate::{ObjectId, Part};

/// Why a statement is planned on an older catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outdated {
    /// It reads a moment that it has named. What has been dropped or redefined since is closed.
    Past,
    /// Its transaction began before a change. What has been dropped or redefined since stays as the transaction knows it.
    Transaction,
}

impl CatalogSnapshot {
    /// This catalog with the roles, owners, privileges and policies of `present`; `None` where they are the same.
    pub fn guarded_as(&self, present: &CatalogSnapshot, why: Outdated) -> Option<CatalogSnapshot> {
        let mut changes = Vec::new();
        let mut put = |id: u32, descriptor, statistics| changes.push((id, Some(descriptor), statistics));
        let ids = present.changed_since(self);
        for table in ids.iter().filter_map(|id| self.table(crate::TableId(*id))) {
            let now = present.table(table.id);
            let narrow = |notes: &mut Notes| match now {
                Some(now) => close_dropped_columns(table, now, notes),
                None => close(notes),
            };
            if let Some((owner, notes)) = self.guards(table.id.into(), present, why, narrow) {
                let guarded = TableDesc { owner, notes, ..TableDesc::clone(table) };
                let statistics = self.statistics(table.id).cloned().map(Arc::new);
                put(table.id.0, Descriptor::Table(Box::new(guarded)), statistics);
            }
        }
        for object in ids.iter().filter_map(|id| self.object(ObjectId(*id))) {
            let narrow = |notes: &mut Notes| {
                if lends_other_rights(object, present.object(object.id())) {
                    close(notes);
                }
            };
            if let Some((owner, notes)) = self.guards(object.id(), present, why, narrow) {
                let mut guarded = object.clone();
                let head = guarded.head_mut();
                (head.owner, head.notes) = (owner, notes);
                put(object.id().0, Descriptor::Object(guarded), None);
            }
        }
        for schema in ids.iter().filter_map(|id| self.schema_by_id(crate::SchemaId(*id))) {
            if let Some((owner, notes)) = self.guards(schema.id.into(), present, why, |_| {}) {
                put(
                    schema.id.0,
                    Descriptor::Schema(crate::SchemaDesc { owner, notes, ..(**schema).clone() }),
                    None,
                );
            }
        }
        for database in ids.iter().filter_map(|id| self.database_by_id(crate::DatabaseId(*id))) {
            let mut guarded = DatabaseDesc { name: present_name(database, present), ..(**database).clone() };
            if let Some(guards) = self.guards(database.id.into(), present, why, |_| {}) {
                (guarded.owner, guarded.notes) = guards;
            }
            if guarded != **database {
                put(database.id.0, Descriptor::Database(guarded), None);
            }
        }
        if changes.is_empty() && self.roles().differing(present.roles()).next().is_none() {
            return None;
        }
        Some(self.changed(self.version(), self.read_at(), changes).with_roles(present.roles().clone()))
    }

    /// The owner and the notes that an object is to have, if they differ from its own. `narrow` applies to the past.
    fn guards(
        &self,
        id: ObjectId,
        present: &CatalogSnapshot,
        why: Outdated,
        narrow: impl FnOnce(&mut Notes),
    ) -> Option<(String, Notes)> {
        let ((.., owner), own) = (self.owned(id)?, self.notes(id)?);
        let now = present.notes(id).unwrap_or(own);
        let mut guards = Notes { grants: now.grants.clone(), ..Notes::default() };
        if why == Outdated::Past {
            narrow(&mut guards);
        }
        let owner_now = present.owned(id).map_or(owner, |(.., owner)| owner);
        let differs = owner_now != owner || guards.grants != own.grants || now.security != own.security;
        let notes = || Notes { grants: guards.grants, security: now.security.clone(), ..own.clone() };
        differs.then(|| (owner_now.to_owned(), notes()))
    }
}

/// The name under which sessions of the present find a database. They must never find its earlier namesake instead, so
/// a dropped one gets a name that no client can send.
fn present_name(then: &DatabaseDesc, present: &CatalogSnapshot) -> String {
    match present.database_by_id(then.id) {
        Some(now) => now.name.clone(),
        None => format!("{}\0{}", then.name, then.id.0),
    }
}

/// Takes all privileges away, so that only superusers are left.
fn close(notes: &mut Notes) {
    notes.grants = [(Part::Whole, AccessList(Vec::new()))].into();
}

/// Whether an object acts with its owner's rights by a text that the owner has since replaced or removed.
fn lends_other_rights(then: &Object, now: Option<&Object>) -> bool {
    match (then, now) {
        (Object::View(then), Some(Object::View(now))) => {
            (&then.query.text, &then.query.refs, &then.options)
                != (&now.query.text, &now.query.refs, &now.options)
        }
        (Object::Routine(then), Some(Object::Routine(now))) => {
            then.is_definer && (!now.is_definer || then.code() != now.code() || then.settings != now.settings)
        }
        (Object::Routine(then), None) => then.is_definer,
        (Object::View(_) | Object::Sequence(_), None) => true,
        _ => false,
    }
}

/// Turns SELECT on a table that has lost columns into SELECT on those that are left, for all but its owner.
fn close_dropped_columns(then: &TableDesc, now: &TableDesc, notes: &mut Notes) {
    let is_left = |id| now.columns.iter().any(|column| column.id == id);
    if then.columns.iter().all(|column| column.hidden || is_left(column.id)) {
        return;
    }
    notes.grants.retain(|part, _| !matches!(part, Part::Column(id) if !is_left(*id)));
    let Some(whole) = notes.grants.get_mut(&Part::Whole) else { return };
    let mut readers = Vec::new();
    // The owner's own entry is the one that it has granted to itself.
    for grant in whole.0.iter_mut().filter(|g| g.to != g.by && g.privileges.has(Privileges::SELECT)) {
        grant.privileges = grant.privileges.without(Privileges::SELECT);
        readers.push(Grant { privileges: Privileges::SELECT, options: Privileges::NONE, ..*grant });
    }
    for column in then.columns.iter().filter(|column| is_left(column.id)) {
        let list = notes.grants.entry(Part::Column(column.id)).or_insert_with(|| AccessList(Vec::new()));
        list.0.extend(&readers);
    }
}
