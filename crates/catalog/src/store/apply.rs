//! Writes one transaction's descriptor changes, and checks that the catalog stays consistent.
//!
//! The lock on the version record serialises changes, but each was planned on a snapshot that may be stale by now. So
//! its preconditions are checked again here: new names are free, changed objects are as they were planned on, parents
//! exist, and dropped schemas and databases are empty.

use async_trait::boxed;
use meridian_datum::UserKind;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{KvTxn, KvWrite, Locking, first_rows};

use super::codec::{self, Descriptor};
use super::journal::Difference;
use super::{
    CatalogChange, CatalogError, ObjectKind, ROLES, column_key, corrupt, delete, descriptor_key, put,
    statistics_key,
};
use crate::ids::IndexId;
use crate::object::Object;
use crate::role::RoleDesc;
use crate::statistics::encode_table;

/// The state of one call of [`apply`].
struct Applier<'a> {
    txn: &'a dyn KvTxn,
    /// The catalog version being written.
    version: u64,
    /// The version that the changes were planned on, if known.
    planned_on: Option<u64>,
    /// Databases, schemas and types that the new descriptors rely on. They must exist at the end.
    required: Vec<(ObjectKind, u32)>,
    /// Dropped databases and schemas. They must be empty at the end.
    dropped: Vec<(ObjectKind, u32)>,
    changed: Difference,
}

/// Writes the changes in a transaction that has locked the version record.
pub(super) async fn apply(
    txn: &dyn KvTxn,
    version: u64,
    planned_on: Option<u64>,
    changes: impl IntoIterator<Item = CatalogChange>,
) -> Result<Difference, CatalogError> {
    let (required, dropped, changed) = Default::default();
    let mut applier = Applier { txn, version, planned_on, required, dropped, changed };
    for change in changes {
        applier.apply(change).await?;
    }
    applier.finish().await
}

/// A name that a descriptor occupies: its own, or that of one of its indexes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NameEntry {
    pub(super) kind: ObjectKind,
    pub(super) parent: u32,
    pub(super) name: String,
    index: Option<IndexId>,
}

impl NameEntry {
    pub(super) fn key(&self) -> SystemKey {
        let name = self.kind.stored_name(&self.name);
        SystemKey::Name { parent: DescriptorId::new(u64::from(self.parent)), name }
    }
}

pub(super) fn names_of(descriptor: &Descriptor) -> Vec<NameEntry> {
    let one = |kind, parent, name: &String| vec![NameEntry { kind, parent, name: name.clone(), index: None }];
    match descriptor {
        Descriptor::Database(d) => one(ObjectKind::Database, 0, &d.name),
        Descriptor::Schema(s) => one(ObjectKind::Schema, s.database.0, &s.name),
        Descriptor::Object(o) => {
            let head = o.head();
            one(ObjectKind::of(o), head.schema.0, &o.unique_name().into_owned())
        }
        Descriptor::Table(t) if t.dropped_at.is_some() => Vec::new(),
        Descriptor::Table(t) => {
            let mut names = one(ObjectKind::Relation, t.schema.0, &t.name);
            // During a rewrite, the names of the successor's indexes are reserved too.
            let is_of_block = t.scaffold.as_ref().is_some_and(|scaffold| scaffold.has_successor);
            let successor = t.successor.as_deref().filter(|_| !is_of_block);
            for table in std::iter::once(&**t).chain(successor.map(|s| &s.table)) {
                let indexes = table.all_indexes().filter(|i| table.is_named(i));
                for index in indexes {
                    let is_listed = names.iter().any(|n| n.name == index.name);
                    names.extend((!is_listed).then(|| NameEntry {
                        kind: ObjectKind::Relation,
                        parent: t.schema.0,
                        name: index.name.clone(),
                        index: Some(index.id),
                    }));
                }
            }
            names
        }
    }
}

/// The resolved user-defined types of a table's columns.
pub(super) fn types_of(descriptor: &Descriptor) -> impl Iterator<Item = (ObjectKind, u32)> + '_ {
    let columns = match descriptor {
        Descriptor::Table(t) if t.dropped_at.is_none() => t.columns.as_slice(),
        _ => &[],
    };
    let types = columns
        .iter()
        .filter_map(|c| c.ty.user_type())
        .filter(|t| t.oid != meridian_datum::commit_timestamp::OID);
    types.filter(|t| !matches!(t.kind, UserKind::Unresolved)).map(|t| (ObjectKind::Type, t.oid))
}

impl Applier<'_> {
    #[boxed]
    async fn apply(&mut self, change: CatalogChange) -> Result<(), CatalogError> {
        match change {
            CatalogChange::CreateDatabase(d) => self.create(Descriptor::Database(d)).await,
            CatalogChange::CreateSchema(s) => self.create(Descriptor::Schema(s)).await,
            CatalogChange::CreateTable(t) => self.create(Descriptor::Table(t)).await,
            CatalogChange::ReplaceDatabase(d) => {
                let old = self.read_unchanged(ObjectKind::Database, d.id.0).await?;
                self.replace(&old, Descriptor::Database(d)).await
            }
            CatalogChange::ReplaceSchema(s) => {
                let old = self.read_unchanged(ObjectKind::Schema, s.id.0).await?;
                self.replace(&old, Descriptor::Schema(s)).await
            }
            CatalogChange::ReplaceTable(mut t) => {
                t.prune_notes();
                let old = self.read(ObjectKind::Relation, t.id.0).await?;
                if let Descriptor::Table(stored) = &old {
                    if stored.version + 1 != t.version {
                        let expected = t.version.saturating_sub(1);
                        return Err(CatalogError::Outdated { id: t.id.0, expected, found: stored.version });
                    }
                    assert!(
                        stored.keeps_layout_in(&t),
                        "table {}: keys change their layout in place",
                        t.name
                    );
                    assert!(
                        t.next_index >= stored.next_index,
                        "table {}: an index would get the number of one whose entries are yet to be removed",
                        t.name
                    );
                }
                self.replace(&old, Descriptor::Table(t)).await
            }
            CatalogChange::DropDatabase(id) => {
                let old = self.read_unchanged(ObjectKind::Database, id.0).await?;
                self.dropped.push((ObjectKind::Database, id.0));
                self.remove(&old).await
            }
            CatalogChange::DropSchema(id) => {
                let old = self.read_unchanged(ObjectKind::Schema, id.0).await?;
                self.dropped.push((ObjectKind::Schema, id.0));
                self.remove(&old).await
            }
            CatalogChange::CreateObject(o) => self.create(Descriptor::Object(o)).await,
            CatalogChange::ReplaceObject(o) => {
                let old = self.read_unchanged(ObjectKind::of(&o), o.id().0).await?;
                self.replace(&old, Descriptor::Object(o)).await
            }
            CatalogChange::DropObject(id) => {
                let old = self.read_unchanged(ObjectKind::Relation, id.0).await?;
                // Any version since planning may have added a column of this type.
                if let (Descriptor::Object(Object::Type(_)), Some(expected)) = (&old, self.planned_on)
                    && expected + 1 < self.version
                {
                    return Err(CatalogError::Outdated { id: id.0, expected, found: self.version - 1 });
                }
                self.remove(&old).await
            }
            CatalogChange::RemoveTable(id) => match self.read(ObjectKind::Relation, id.0).await {
                Ok(old) => {
                    let span = SystemKey::statistics_of(meridian_keys::TableId::new(u64::from(id.0)));
                    let known = super::scan(self.txn, span).await?;
                    let row_ids =
                        SystemKey::Sequence(meridian_keys::DescriptorId::new(u64::from(id.0))).encode();
                    let keys = known.into_iter().map(|(key, _)| key).chain([row_ids]);
                    let dropped = keys.map(|key| KvWrite { key, value: None }).collect();
                    self.txn.write(dropped).await?;
                    self.remove(&old).await
                }
                Err(CatalogError::Gone { .. }) => Ok(()),
                Err(error) => Err(error),
            },
            CatalogChange::SetJob(job) => job.put_step(self.txn).await,
            CatalogChange::Record(change) => change.put(self.txn, self.version).await,
            CatalogChange::CreateRole(role) => {
                if self.role(&role.name).await?.is_some() {
                    return Err(CatalogError::Duplicate { kind: ObjectKind::Role, name: role.name });
                }
                self.put_role(&role).await
            }
            CatalogChange::ReplaceRole(role) => {
                // Only checks for a concurrent change. A missing record is no error, because `root` starts without one.
                self.role(&role.name).await?;
                self.put_role(&role).await
            }
            // `apply_planned` stores the flag in the version record.
            CatalogChange::BeginChangeLog | CatalogChange::Upgrade(_) => Ok(()),
            CatalogChange::DropRole(name) => {
                // Any version since planning may have created an object that the role owns.
                if let Some(expected) = self.planned_on.filter(|planned_on| planned_on + 1 != self.version) {
                    let found = self.version - 1;
                    return Err(CatalogError::Outdated { id: ROLES, expected, found });
                }
                self.changed.add_role(&name);
                delete(self.txn, SystemKey::Role(name)).await
            }
            CatalogChange::SetStatistics(id, found) => {
                match self.read(ObjectKind::Relation, id.0).await {
                    Ok(_) => {
                        self.changed.ids.insert(id.0);
                        for (column, record) in found.records() {
                            put(self.txn, column_key(id, column.0), record).await?;
                        }
                        put(self.txn, statistics_key(id), encode_table(&found, self.version)).await
                    }
                    // The table was dropped during ANALYZE.
                    Err(CatalogError::Gone { .. }) => Ok(()),
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// Locks and reads a role. Fails if the role has changed since planning.
    async fn role(&self, name: &str) -> Result<Option<RoleDesc>, CatalogError> {
        let key = SystemKey::Role(name.to_owned()).encode();
        let Some(row) = self.txn.get(key.clone(), Locking::EXCLUSIVE).await? else { return Ok(None) };
        let (role, changed) = RoleDesc::decode_changed(name, &row).map_err(|e| corrupt(&key, &e))?;
        match self.planned_on {
            Some(expected) if changed > expected => {
                Err(CatalogError::Outdated { id: role.id.0, expected, found: changed })
            }
            _ => Ok(Some(role)),
        }
    }

    async fn put_role(&mut self, role: &RoleDesc) -> Result<(), CatalogError> {
        self.changed.add_role(&role.name);
        put(self.txn, SystemKey::Role(role.name.clone()), role.encode(self.version)).await
    }

    /// Checks the conditions that need to hold only after the last change.
    async fn finish(mut self) -> Result<Difference, CatalogError> {
        self.required.sort_by_key(|(_, id)| *id);
        self.required.dedup();
        for &(kind, id) in &self.required {
            self.read(kind, id).await?;
        }
        for &(kind, id) in &self.dropped {
            let span = SystemKey::names_below(DescriptorId::new(u64::from(id)));
            if !first_rows(self.txn, span, 1, Locking::SHARED).await?.rows.is_empty() {
                return Err(CatalogError::InUse { kind, id });
            }
        }
        Ok(self.changed)
    }

    /// Locks and reads a descriptor. One of another kind counts as missing.
    async fn read(&self, kind: ObjectKind, id: u32) -> Result<Descriptor, CatalogError> {
        Ok(self.read_with_version(kind, id).await?.0)
    }

    /// Like `read`, and also returns the catalog version that wrote the descriptor.
    async fn read_with_version(&self, kind: ObjectKind, id: u32) -> Result<(Descriptor, u64), CatalogError> {
        let key = descriptor_key(id).encode();
        // The version's lock keeps other changes out. Prepared transactions hold shared locks on descriptors.
        let Some(bytes) = self.txn.get(key.clone(), Locking::SHARED).await? else {
            return Err(CatalogError::Gone { kind, id });
        };
        let (found, changed) = Descriptor::decode_changed(&bytes).map_err(|e| corrupt(&key, &e))?;
        match (kind, &found) {
            (ObjectKind::Database, Descriptor::Database(_))
            | (ObjectKind::Schema, Descriptor::Schema(_))
            | (ObjectKind::Relation, Descriptor::Table(_)) => Ok((found, changed)),
            // A table is also the type of its rows.
            (ObjectKind::Type, Descriptor::Table(t)) if t.dropped_at.is_none() => Ok((found, changed)),
            (_, Descriptor::Object(_)) if kind.is_object() => Ok((found, changed)),
            _ => Err(CatalogError::Gone { kind, id }),
        }
    }

    /// Like `read`, but fails if the descriptor has changed since planning. Tables use their own version number
    /// instead.
    async fn read_unchanged(&self, kind: ObjectKind, id: u32) -> Result<Descriptor, CatalogError> {
        let (found, changed) = self.read_with_version(kind, id).await?;
        match self.planned_on {
            Some(expected) if changed > expected => {
                Err(CatalogError::Outdated { id, expected, found: changed })
            }
            _ => Ok(found),
        }
    }

    async fn create(&mut self, descriptor: Descriptor) -> Result<(), CatalogError> {
        let key = descriptor_key(descriptor.id());
        assert!(
            self.txn.get(key.encode(), Locking::EXCLUSIVE).await?.is_none(),
            "descriptor {} exists: identifiers are never used twice",
            descriptor.id()
        );
        self.required.extend(descriptor.home());
        self.required.extend(types_of(&descriptor));
        self.claim(&descriptor, &names_of(&descriptor)).await?;
        self.changed.ids.insert(descriptor.id());
        put(self.txn, key, descriptor.encode(self.version)).await
    }

    async fn replace(&mut self, old: &Descriptor, new: Descriptor) -> Result<(), CatalogError> {
        let (before, after) = (names_of(old), names_of(&new));
        if new.home() != old.home() {
            self.required.extend(new.home());
        }
        let known: Vec<_> = types_of(old).collect();
        self.required.extend(types_of(&new).filter(|ty| !known.contains(ty)));
        for name in before.iter().filter(|n| !after.contains(n)) {
            delete(self.txn, name.key()).await?;
        }
        let added: Vec<NameEntry> = after.into_iter().filter(|n| !before.contains(n)).collect();
        self.claim(&new, &added).await?;
        self.changed.ids.insert(new.id());
        put(self.txn, descriptor_key(new.id()), new.encode(self.version)).await
    }

    async fn remove(&mut self, old: &Descriptor) -> Result<(), CatalogError> {
        self.changed.ids.insert(old.id());
        for name in names_of(old) {
            delete(self.txn, name.key()).await?;
        }
        delete(self.txn, descriptor_key(old.id())).await
    }

    /// Writes name records. Fails if a name is taken.
    async fn claim(&self, descriptor: &Descriptor, names: &[NameEntry]) -> Result<(), CatalogError> {
        for name in names {
            if self.txn.get(name.key().encode(), Locking::EXCLUSIVE).await?.is_some() {
                return Err(CatalogError::Duplicate { kind: name.kind, name: name.name.clone() });
            }
            put(self.txn, name.key(), codec::encode_name(descriptor.id(), name.index)).await?;
        }
        Ok(())
    }
}
