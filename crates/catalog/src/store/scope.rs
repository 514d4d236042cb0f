//! The databases with regional autonomy that some changes concern (docs/decisions/0138).

use std::collections::BTreeSet;

use super::{CatalogChange, Descriptor};
use crate::ids::DatabaseId;
use crate::notes::Notes;
use crate::snapshot::CatalogSnapshot;

/// Both sets name only databases with regional autonomy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AutonomyScope {
    /// Their regions must give up their leases before the changes commit.
    pub schema: BTreeSet<DatabaseId>,
    /// Only roles, owners or privileges change for these. A region that is cut off keeps the old ones.
    pub rights: BTreeSet<DatabaseId>,
}

impl AutonomyScope {
    /// The scope of changes to `catalog`. Statistics, jobs and the history concern no region.
    pub fn of(changes: &[CatalogChange], catalog: &CatalogSnapshot) -> Self {
        use CatalogChange as C;
        let (all, mut scope): (BTreeSet<DatabaseId>, _) =
            (catalog.autonomous().map(|(id, ..)| id).collect(), Self::default());
        for change in changes.iter().filter(|_| !all.is_empty()) {
            match change {
                C::BeginChangeLog | C::Upgrade(_) => scope.schema.extend(&all),
                C::CreateRole(_) | C::ReplaceRole(_) | C::DropRole(_) => scope.rights.extend(&all),
                _ => {}
            }
            let Some((id, new)) = change.descriptor() else { continue };
            let old = catalog.stored(id);
            let is_of_rights =
                old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| differ_in_rights(old, new));
            let databases = old.iter().chain(&new).filter_map(|descriptor| database_of(descriptor, catalog));
            let set = if is_of_rights { &mut scope.rights } else { &mut scope.schema };
            set.extend(databases.filter(|id| all.contains(id)));
        }
        scope
    }
}

/// `None` within a schema that the same changes create. That schema's own change names the database.
pub(super) fn database_of(descriptor: &Descriptor, catalog: &CatalogSnapshot) -> Option<DatabaseId> {
    match descriptor {
        Descriptor::Database(database) => Some(database.id),
        Descriptor::Schema(schema) => Some(schema.database),
        Descriptor::Table(table) => Some(catalog.schema_by_id(table.schema)?.database),
        Descriptor::Object(object) => catalog.database_of(object),
    }
}

/// `true` if two descriptors differ in nothing but their owners and privileges.
fn differ_in_rights(old: &Descriptor, new: &Descriptor) -> bool {
    let mut same = new.clone();
    // A table also gets a new version, and nothing else, when its plans must heed another object.
    let mut needs_cause = false;
    let has_cause = match (old, &mut same) {
        (Descriptor::Database(old), Descriptor::Database(new)) => {
            take_rights((&old.owner, &old.notes), (&mut new.owner, &mut new.notes))
        }
        (Descriptor::Schema(old), Descriptor::Schema(new)) => {
            take_rights((&old.owner, &old.notes), (&mut new.owner, &mut new.notes))
        }
        (Descriptor::Table(old), Descriptor::Table(new)) => {
            needs_cause = old.meaning() != new.meaning();
            (new.version, new.quiet_changes, new.valid_from) =
                (old.version, old.quiet_changes, old.valid_from);
            take_rights((&old.owner, &old.notes), (&mut new.owner, &mut new.notes))
        }
        (Descriptor::Object(old), Descriptor::Object(new)) => {
            let (old, new) = (old.head(), new.head_mut());
            take_rights((&old.owner, &old.notes), (&mut new.owner, &mut new.notes))
        }
        _ => return false,
    };
    (has_cause || !needs_cause) && same.encode(0) == old.encode(0)
}

/// Gives an object the owner and the privileges of another. Returns `true` if they differed.
fn take_rights((owner, notes): (&String, &Notes), (to_owner, to): (&mut String, &mut Notes)) -> bool {
    let differ = *owner != *to_owner || notes.grants != to.grants || notes.defaults != to.defaults;
    to_owner.clone_from(owner);
    to.grants.clone_from(&notes.grants);
    to.defaults.clone_from(&notes.defaults);
    to.revocations = notes.revocations;
    differ
}
