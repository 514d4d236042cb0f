//! Descriptors that leave a cluster in a backup, and come into one from there.
//!
//! | file | subject |
//! |---|---|
//! | `mod.rs` | the records of a backup, and the catalog that they were |
//! | `records.rs` | the records of single descriptors |
//! | `choose.rs` | which of them are wanted, and what they need besides |
//! | `types.rs` | whether an existing type can stand for one of the backup |
//! | `routines.rs` | whether an existing function can stand for one of the backup |
//! | `collations.rs` | the constraints that another default collation puts in doubt |
//! | `oids.rs` | the constraints that new oids put in doubt |
//! | `land.rs` | the changes that make them, under other numbers and perhaps other names |
//! | `families.rs` | which restored tables lie in a family |
//! | `roles.rs` | which roles that are there already stand for those of the backup, and what they get |
//! | `renumber.rs` | a descriptor with other numbers |
//! | `values.rs` | values that name objects, with the new oids |

mod choose;
mod collations;
mod families;
mod land;
mod oids;
mod records;
mod renumber;
mod roles;
mod routines;
#[cfg(test)]
mod tests;
mod types;
mod values;

use std::collections::BTreeSet;

use bytes::Bytes;
use meridian_types::Timestamp;

pub use choose::Wanted;
pub use land::{Landed, Landing};
pub use values::Oids;

use crate::descriptor::TableDesc;
use crate::ids::DatabaseId;
use crate::role::{RoleDesc, RoleId, RoleSetting, Roles};
use crate::snapshot::CatalogSnapshot;
use crate::store::Descriptor;

/// Marks of changes that are under way, among a table's storage parameters.
pub const OWN_PARAMETERS: &str = "meridian_";

/// The catalog of a backup.
#[derive(Debug)]
pub struct Carried {
    /// As they were read: users' types in them are numbers.
    descriptors: Vec<Descriptor>,
    /// The same with their names, types and references.
    snapshot: CatalogSnapshot,
    /// The backup is this cluster's, so a role that has been renamed since has the same id.
    pub is_own: bool,
}

impl CatalogSnapshot {
    /// The records of those of the roles that a new cluster lacks or has otherwise, by name. Without `secrets` they have only
    /// names, numbers, attributes and their settings in the databases.
    pub fn role_records(
        &self,
        ids: &[RoleId],
        databases: &BTreeSet<DatabaseId>,
        secrets: bool,
    ) -> Vec<(String, Bytes)> {
        let is_in = |setting: &&RoleSetting| setting.database.is_some_and(|id| databases.contains(&id));
        let carried = |role: &RoleDesc| match secrets {
            true => role.clone(),
            false => RoleDesc {
                settings: role.settings.iter().filter(is_in).cloned().collect(),
                ..RoleDesc::new(role.id, &role.name, role.attributes)
            },
        };
        let built_in = Roles::default();
        let roles = ids
            .iter()
            .filter_map(|id| self.roles().get(*id))
            .filter(|role| !role.id.since().is_18())
            .map(|role| carried(role));
        let changed = roles.filter(|role| built_in.get(role.id).is_none_or(|own| carried(own) != *role));
        changed.map(|role| (role.name.clone(), role.encode(0))).collect()
    }
}

/// A table as it is while no schema change is made to it.
fn unchanging(table: &TableDesc) -> TableDesc {
    let mut table = table.without_scaffold();
    table.successor = None;
    table.notes.walks.clear();
    table.foreign_keys = table.foreign_keys.iter().filter(|k| !table.is_unfinished(k.oid)).cloned().collect();
    table.checks = table.checks.iter().filter(|check| !table.is_unfinished(check.oid)).cloned().collect();
    table.storage_parameters.retain(|(name, _)| !name.starts_with(OWN_PARAMETERS));
    let region = table.row_region.as_ref().map(|region| region.column);
    let in_key: BTreeSet<_> = table.primary.columns.iter().map(|c| c.column).chain(region).collect();
    // A column that is hidden and in no primary key is about to be added. Its checks are among the unfinished ones.
    let coming = table.columns.iter().filter(|c| c.hidden && !c.is_stamps() && !in_key.contains(&c.id));
    let coming: BTreeSet<_> = coming.map(|c| c.id).collect();
    table.foreign_keys.retain(|key| !key.columns.iter().any(|id| coming.contains(id)));
    table.columns.retain(|c| !coming.contains(&c.id));
    table.columns.iter_mut().for_each(|c| c.refuses_null = false);
    table.indexes.retain(|index| index.state == crate::descriptor::IndexState::Public);
    table
}

impl Carried {
    /// Reads the records of a backup.
    ///
    /// # Errors
    /// What is wrong with one of them.
    pub fn read<'a>(
        descriptors: impl IntoIterator<Item = &'a Bytes>,
        roles: impl IntoIterator<Item = (&'a str, &'a Bytes)>,
    ) -> Result<Carried, String> {
        let descriptors = descriptors.into_iter().map(|bytes| Descriptor::decode(bytes));
        let descriptors = descriptors.collect::<Result<Vec<_>, _>>().map_err(|e| e.to_string())?;
        let roles = roles.into_iter().map(|(name, row)| RoleDesc::decode(name, row));
        let roles = Roles::new(roles.collect::<Result<Vec<_>, _>>()?);
        let snapshot = CatalogSnapshot::of(0, Timestamp::ZERO, descriptors.clone()).with_roles(roles);
        Ok(Carried { descriptors, snapshot, is_own: false })
    }

    /// The present name of a role of this cluster's past; `None` if it was dropped, and nothing has taken its place.
    pub fn present_role<'a>(&self, id: RoleId, now: &'a CatalogSnapshot) -> Option<&'a str> {
        let then = self.snapshot.roles().get(id)?;
        let namesake =
            || now.roles().named(&then.name).filter(|role| self.snapshot.roles().get(role.id).is_none());
        Some(&roles::successor(then, now.roles()).or_else(|| namesake().map(|role| &**role))?.name)
    }

    /// The catalog as it was.
    pub fn snapshot(&self) -> &CatalogSnapshot {
        &self.snapshot
    }
}
