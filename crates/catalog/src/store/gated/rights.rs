//! Keeps the roles, privileges and publications of PostgreSQL 16 to 18 out of the catalog until [`Gate::Sql4`] opens. Nodes
//! of earlier releases would give a member more than it has, or send subscribers other columns.
//!
//! [`Gate::Sql4`]: meridian_types::Gate::Sql4

use super::{CatalogChange, CatalogError, Descriptor};
use crate::{AccessList, Notes, Object, RoleDesc, Securable};

/// Refuses the first feature in `changes` that needs the gate.
pub(super) fn refuse_newer_rights(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    changes.iter().find_map(in_change).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

fn in_change(change: &CatalogChange) -> Option<&'static str> {
    if let CatalogChange::CreateRole(role) | CatalogChange::ReplaceRole(role) = change {
        return in_role(role);
    }
    match change.descriptor()?.1? {
        Descriptor::Database(database) => in_notes(&database.notes),
        Descriptor::Schema(schema) => in_notes(&schema.notes),
        Descriptor::Table(table) => in_notes(&table.notes),
        Descriptor::Object(Object::Publication(p)) if p.sends_generated => Some("publish_generated_columns"),
        Descriptor::Object(object) => in_notes(&object.head().notes),
    }
}

fn in_role(role: &RoleDesc) -> Option<&'static str> {
    role.memberships.iter().find_map(|m| match m.of.since().is_18() {
        true => Some("this predefined role"),
        false => (m.inherits.is_some() || !m.may_set).then_some("this option of a membership"),
    })
}

fn in_notes(notes: &Notes) -> Option<&'static str> {
    if notes.defaults.keys().any(|(_, kind)| *kind == Securable::LargeObject) {
        return Some("a default privilege on large objects");
    }
    let mut lists = notes.grants.values().chain(notes.defaults.values());
    lists.any(AccessList::mentions_maintain).then_some("the privilege MAINTAIN")
}
