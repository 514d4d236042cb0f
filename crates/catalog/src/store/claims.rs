//! The claims of a schema change: the source of its locks, and of its conflicts with other changes
//! (docs/decisions/0072).
//!
//! Locks only make changes wait for each other. [`Claims::check`] keeps the catalog consistent, also beside nodes that
//! take no such locks.

use std::collections::BTreeSet;

use async_trait::boxed;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Kv, KvError, KvTxn, LockWait, Locking, ReadBound, ReadOnlyOptions};
use meridian_types::Key;
use rpds::RedBlackTreeSetSync;

use super::apply::names_of;
use super::scope::database_of;
use super::{
    CatalogChange, CatalogError, CatalogStore, Descriptor, Holds, ObjectKind, corrupt, descriptor_key,
};
use crate::descriptor::{DatabaseDesc, TableDesc};
use crate::extensions::{EXTENSIONS, Extension};
use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::notes::Part;
use crate::object::Object;
use crate::references::Reference;
use crate::role::RoleDesc;
use crate::snapshot::CatalogSnapshot;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Claim {
    /// Replaces or drops a descriptor.
    Changes(u32),
    /// Refers to an object for the first time, or relies on it through one.
    Needs(u32),
    /// Drops a schema or a database.
    Closes(u32),
    /// Puts something into a schema or a database.
    Enters(u32),
    /// Drops an extension of a database.
    Uninstalls(u32, &'static str),
    /// Begins to use an extension of a database.
    Employs(u32, &'static str),
    /// Takes or frees a stored name below a parent.
    Name(u32, String),
    /// Creates, changes or drops a role.
    Role(String),
    /// Changes how a table's rows are written.
    Reshapes(u32),
    /// Writes more rows of a table than can be carried over such a change.
    Loads(u32),
    /// Waits for the prepared transactions whose rows miss a table's new trigger or default.
    Awaits(u32),
    /// Prepares such rows.
    Misses(u32),
    /// Adds a foreign key to the rows of a partitioned table.
    Refers(u32),
    /// May take rows from a partition of the table where no new key checks them: by dropping the partition, by giving
    /// it another storage, or in a prepared transaction.
    Empties(u32),
}

impl Claim {
    /// The key to lock. It names a parent beyond all oids and is never written, so the lock holds up no reader of
    /// descriptors.
    fn key(&self) -> Key {
        let (space, id, name): (u64, u32, &str) = match self {
            Claim::Changes(id) | Claim::Needs(id) => (1, *id, ""),
            Claim::Closes(id) | Claim::Enters(id) | Claim::Refers(id) | Claim::Empties(id) => (2, *id, ""),
            Claim::Uninstalls(id, extension) | Claim::Employs(id, extension) => (2, *id, *extension),
            Claim::Name(parent, name) => (3, *parent, name),
            Claim::Role(name) => (4, 0, name),
            Claim::Reshapes(id) | Claim::Loads(id) => (5, *id, ""),
            Claim::Awaits(id) | Claim::Misses(id) => (6, *id, ""),
        };
        SystemKey::Name { parent: DescriptorId::new((space << 32) | u64::from(id)), name: name.to_owned() }
            .encode()
    }
}

/// The objects and names that some changes of the catalog rely on. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Claims(RedBlackTreeSetSync<Claim>);

impl Claims {
    /// The claims of changes to `catalog`. Statistics, jobs and the removal of dropped tables have none.
    pub fn of(changes: &[CatalogChange], catalog: &CatalogSnapshot) -> Self {
        let mut claims = Vec::new();
        for change in changes {
            match change {
                CatalogChange::CreateRole(role) | CatalogChange::ReplaceRole(role) => {
                    claims.push(Claim::Role(role.name.clone()));
                }
                CatalogChange::DropRole(name) => claims.push(Claim::Role(name.clone())),
                _ => {}
            }
            if let Some((id, new)) = change.descriptor() {
                claims.extend(claims_of(id, catalog.stored(id).as_ref(), new.as_ref(), catalog));
            }
        }
        Claims(claims.into_iter().collect())
    }

    /// The claims of a transaction for which every change of these objects must wait.
    pub fn needing(objects: &[ObjectId]) -> Self {
        Claims(objects.iter().map(|id| Claim::Needs(id.0)).collect())
    }

    /// The claims of a prepared transaction for which a new foreign key to a table above these partitions must wait.
    pub fn in_partitions(objects: &[ObjectId], catalog: &CatalogSnapshot) -> Self {
        let tables =
            objects.iter().filter(|id| !id.is_temporary()).filter_map(|id| catalog.table(TableId(id.0)));
        let above = tables.flat_map(|table| catalog.partition_ancestors(table));
        Claims(above.map(|whole| Claim::Empties(whole.id.0)).collect())
    }

    /// The claims of new foreign keys to these tables that wait for those of [`Claims::in_partitions`].
    pub fn referring(parents: &[TableId], catalog: &CatalogSnapshot) -> Self {
        let tables = parents.iter().filter(|id| !id.is_temporary()).filter_map(|id| catalog.table(*id));
        let partitioned = tables.filter(|table| table.partitioning.is_some());
        Claims(partitioned.map(|whole| Claim::Refers(whole.id.0)).collect())
    }

    /// The claims that any change of these tables has.
    pub fn changing(tables: &[TableId]) -> Self {
        Claims(tables.iter().filter(|id| !id.is_temporary()).map(|id| Claim::Changes(id.0)).collect())
    }

    /// The claims of a prepared transaction whose rows of these tables may miss a new trigger or default.
    pub fn missing_actions(tables: &[TableId]) -> Self {
        Claims(tables.iter().map(|id| Claim::Misses(id.0)).collect())
    }

    /// The claims that wait for those of [`Claims::missing_actions`].
    pub fn awaiting_rows(tables: &[TableId]) -> Self {
        Claims(tables.iter().map(|id| Claim::Awaits(id.0)).collect())
    }

    /// `true` for the key that a claim locks.
    pub fn is_key(key: &Key) -> bool {
        (Claim::Changes(0).key()..=Claim::Misses(u32::MAX).key()).contains(key)
    }

    /// `true` if the changes can conflict with no other.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// These claims without those on the descriptors of some tables.
    pub fn without(&self, tables: &[TableId]) -> Claims {
        let mut rest = self.clone();
        for id in tables {
            rest.0.remove_mut(&Claim::Changes(id.0));
            rest.0.remove_mut(&Claim::Reshapes(id.0));
        }
        rest
    }

    /// Adds the claims of other changes.
    pub fn add(&mut self, more: &Claims) {
        more.0.iter().for_each(|claim| self.0.insert_mut(claim.clone()));
    }

    /// Waits for the transactions with conflicting claims, and keeps later ones waiting until `txn` ends.
    #[boxed]
    pub async fn lock(&self, txn: &dyn KvTxn) -> Result<(), CatalogError> {
        self.lock_those(txn, Locking::EXCLUSIVE).await?;
        self.lock_those(txn, Locking::SHARED).await
    }

    /// Like [`Claims::lock`], in one round trip.
    #[boxed]
    pub async fn lock_at_once(&self, txn: &dyn KvTxn, wait: LockWait) -> Result<(), CatalogError> {
        let (exclusive, shared) = tokio::join!(
            self.lock_those(txn, Locking { wait, ..Locking::EXCLUSIVE }),
            self.lock_those(txn, Locking { wait, ..Locking::SHARED }),
        );
        exclusive.and(shared)
    }

    /// Locks the claims that take this kind of lock.
    async fn lock_those(&self, txn: &dyn KvTxn, locking: Locking) -> Result<(), CatalogError> {
        let is_shared = locking.lock == Locking::SHARED.lock;
        let fits = |c: &&Claim| {
            matches!(
                c,
                Claim::Needs(_)
                    | Claim::Enters(_)
                    | Claim::Employs(..)
                    | Claim::Loads(_)
                    | Claim::Misses(_)
                    | Claim::Empties(_)
            ) == is_shared
        };
        let keys: Vec<Key> = self.0.iter().filter(fits).map(Claim::key).collect();
        if !keys.is_empty() {
            txn.multi_get(keys, locking).await?;
        }
        Ok(())
    }

    /// Checks that changes which were planned on `base` are still right on `newest`.
    ///
    /// # Errors
    /// [`CatalogError::Overtaken`] if a version in between conflicts with them.
    pub fn check(&self, base: &CatalogSnapshot, newest: &CatalogSnapshot) -> Result<(), CatalogError> {
        if base.version() == newest.version() || self.is_empty() {
            return Ok(());
        }
        // A scaffold is no change yet. Its block holds the claims, and the table's version refuses other changes.
        let plain = (base.without_scaffolds(), newest.without_scaffolds());
        let (base, newest) = (plain.0.as_deref().unwrap_or(base), plain.1.as_deref().unwrap_or(newest));
        let has = |claim| self.0.contains(&claim);
        let conflicts = |other: Claim| match other {
            Claim::Changes(id) => {
                has(other) || (has(Claim::Needs(id)) && !base.means_the_same(newest, ObjectId(id)))
            }
            Claim::Needs(id) => has(Claim::Changes(id)),
            Claim::Closes(id) => has(Claim::Enters(id)) || has(Claim::Needs(id)),
            Claim::Enters(id) => has(Claim::Closes(id)),
            Claim::Uninstalls(id, extension) => has(Claim::Employs(id, extension)),
            Claim::Employs(id, extension) => has(Claim::Uninstalls(id, extension)),
            Claim::Refers(id) => has(Claim::Empties(id)),
            Claim::Empties(id) => has(Claim::Refers(id)),
            Claim::Name(..) | Claim::Role(_) => has(other),
            Claim::Reshapes(_) | Claim::Loads(_) | Claim::Awaits(_) | Claim::Misses(_) => false,
        };
        let others = |id| claims_of(id, base.stored(id).as_ref(), newest.stored(id).as_ref(), newest);
        let has_other_role = |claim: &Claim| matches!(claim, Claim::Role(name) if base.roles().named(name) != newest.roles().named(name));
        if differing(base, newest).into_iter().flat_map(others).any(conflicts)
            || self.0.iter().any(has_other_role)
        {
            return Err(CatalogError::Overtaken { planned_on: base.version(), found: newest.version() });
        }
        Ok(())
    }
}

impl CatalogStore {
    /// Makes changes of these tables wait for `txn`, which loads them. Returns `false` if `txn` has had to wait for
    /// such a change itself, so that `planned_on` is outdated.
    #[boxed]
    pub async fn pin_tables(
        kv: &dyn Kv,
        txn: &dyn KvTxn,
        planned_on: &CatalogSnapshot,
        tables: &[TableId],
    ) -> Result<bool, CatalogError> {
        let keys: Vec<Key> = tables.iter().map(|id| Claim::Loads(id.0).key()).collect();
        match txn.multi_get(keys.clone(), Locking { wait: LockWait::NoWait, ..Locking::SHARED }).await {
            Err(KvError::LockNotAvailable) => txn.multi_get(keys, Locking::SHARED).await?,
            locked => return Ok(locked.map(|_| true)?),
        };
        let stored =
            kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        for known in tables.iter().filter_map(|id| planned_on.table(*id)) {
            let key = descriptor_key(known.id.0).encode();
            let Some(bytes) = stored.get(key.clone(), Locking::PLAIN).await? else { continue };
            let descriptor = Descriptor::decode(&bytes).map_err(|e| corrupt(&key, &e))?;
            if matches!(descriptor, Descriptor::Table(table) if table.meaning() > known.meaning()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The claims of replacing one descriptor by another. `None` stands for one that does not exist.
fn claims_of(
    id: u32,
    old: Option<&Descriptor>,
    new: Option<&Descriptor>,
    catalog: &CatalogSnapshot,
) -> Vec<Claim> {
    let names = |d: Option<&Descriptor>| -> BTreeSet<Claim> {
        let mut claims = BTreeSet::new();
        for n in d.into_iter().flat_map(names_of) {
            claims.insert(Claim::Name(n.parent, n.kind.stored_name(&n.name)));
            // A relation has a row type of its name, and a composite type is a relation too.
            if n.kind == ObjectKind::Type {
                claims.insert(Claim::Name(n.parent, n.name));
            }
        }
        claims
    };
    let references = |d: Option<&Descriptor>| match d {
        Some(Descriptor::Table(table)) if table.dropped_at.is_none() => table.references(),
        Some(Descriptor::Object(object)) => object.references(),
        _ => Vec::new(),
    };
    let mut claims: Vec<Claim> = names(old).symmetric_difference(&names(new)).cloned().collect();
    let known = references(old);
    for reference in references(new).into_iter().filter(|r| !known.contains(r)) {
        let further = new.map(|new| relied_on_through(reference, new, catalog)).unwrap_or_default();
        claims.extend(further.into_iter().chain([reference.to.0]).map(|to| Claim::Needs(to.0)));
        claims.extend(new.and_then(|user| employed(reference, user, catalog)));
    }
    // A field is selected by its name, from a value whose type the descriptor may have referred to for long.
    let selected = field_selections(old);
    if field_selections(new).iter().any(|text| !selected.contains(text)) {
        for reference in references(new) {
            let sources = Holds::of_values(reference.to.0, catalog).objects();
            claims.extend(sources.into_iter().map(|to| Claim::Needs(to.0)));
        }
    }
    let home = new.and_then(Descriptor::home).filter(|home| old.and_then(Descriptor::home) != Some(*home));
    claims.extend(home.map(|(_, home)| Claim::Enters(home)));
    claims.extend(old.map(|_| Claim::Changes(id)));
    if let (Some(Descriptor::Table(old)), Some(Descriptor::Table(new))) = (old, new)
        && old.meaning() != new.meaning()
    {
        claims.push(Claim::Reshapes(id));
    }
    if let (Some(Descriptor::Database(_) | Descriptor::Schema(_)), None) = (old, new) {
        claims.push(Claim::Closes(id));
    }
    if let (Some(Descriptor::Database(old)), Some(Descriptor::Database(new))) = (old, new) {
        claims.extend(extension_claims(old, new));
    }
    claims.extend(partition_claims(live_table(old), live_table(new), catalog));
    claims
}

/// The claims of creating, moving and dropping extensions. They have no descriptors: their database lists them.
fn extension_claims(old: &DatabaseDesc, new: &DatabaseDesc) -> Vec<Claim> {
    let claim = |extension: &Extension| {
        let [before, after] =
            [old, new].map(|database| database.notes.extensions.get(extension.name).copied());
        match after {
            _ if before == after => None,
            Some(schema) => Some(Claim::Enters(schema.0)),
            None => Some(Claim::Uninstalls(new.id.0, extension.name)),
        }
    };
    EXTENSIONS.iter().filter_map(claim).collect()
}

/// The claim of a new reference of `user`, if it leads into an extension.
fn employed(reference: Reference, user: &Descriptor, catalog: &CatalogSnapshot) -> Option<Claim> {
    let object = meridian_datum::extension_with(reference.to.0.0)?;
    let extension = EXTENSIONS.iter().find(|extension| extension.object == object)?;
    Some(Claim::Employs(database_of(user, catalog)?.0, extension.name))
}

/// The stored expressions that may select a field, as `(address).city` does.
fn field_selections(descriptor: Option<&Descriptor>) -> Vec<&str> {
    let mut texts: Vec<&str> = Vec::new();
    if let Some(table) = live_table(descriptor) {
        texts.extend(table.computed_texts().map(|(_, text)| text));
        texts.extend(table.checks.iter().map(|check| &*check.expr));
        texts.extend(table.columns.iter().filter_map(|column| column.default.as_deref()));
        texts.extend(table.notes.triggers.iter().filter_map(|trigger| trigger.condition.as_deref()));
    }
    if let Some(Descriptor::Object(Object::Type(ty))) = descriptor {
        texts.extend(ty.domain().into_iter().flat_map(|domain| &domain.checks).map(|check| &*check.expr));
    }
    texts.retain(|text| text.contains(")."));
    texts
}

fn live_table(descriptor: Option<&Descriptor>) -> Option<&TableDesc> {
    match descriptor {
        Some(Descriptor::Table(table)) if table.dropped_at.is_none() => Some(&**table),
        _ => None,
    }
}

/// The claims between a new foreign key and the partitions of its parent, whose descriptors it leaves as they are.
fn partition_claims(
    old: Option<&TableDesc>,
    new: Option<&TableDesc>,
    catalog: &CatalogSnapshot,
) -> Vec<Claim> {
    let mut claims = Vec::new();
    for key in new.into_iter().flat_map(|table| table.enforced_keys()) {
        let is_known = old.is_some_and(|old| old.enforced_keys().any(|known| known.oid == key.oid));
        if !is_known && catalog.table(key.parent).is_some_and(|parent| parent.partitioning.is_some()) {
            claims.push(Claim::Refers(key.parent.0));
        }
    }
    let place = |table: &TableDesc| (table.storage, table.partition.as_ref().map(|of| of.parent));
    if let Some(old) = old
        && new.is_none_or(|new| place(new) != place(old))
    {
        claims.extend(catalog.partition_ancestors(old).into_iter().map(|above| Claim::Empties(above.id.0)));
    }
    claims
}

/// The objects behind a reference of `user` on which its rows depend. A change of such an object is planned for the
/// users that it sees, and leaves the descriptors in between as they are.
fn relied_on_through(reference: Reference, user: &Descriptor, catalog: &CatalogSnapshot) -> Vec<ObjectId> {
    let shapes_values = match (user, reference.from.1) {
        (Descriptor::Object(Object::Type(_)), _) => true,
        (Descriptor::Table(_), Part::Column(_) | Part::Index(_)) => true,
        (Descriptor::Table(table), Part::Default(id)) => {
            table.columns.iter().any(|c| c.id == id && c.generated)
        }
        (Descriptor::Table(table), Part::Whole) if table.materialized.is_none() => {
            if let Some(parent) = catalog.table(TableId(reference.to.0.0)) {
                return ancestors(parent, catalog);
            }
            true
        }
        _ => false,
    };
    if shapes_values { Holds::of_values(reference.to.0, catalog).objects() } else { Vec::new() }
}

/// The tables of which a table is a partition or an heir, at any depth.
fn ancestors(table: &TableDesc, catalog: &CatalogSnapshot) -> Vec<ObjectId> {
    let (mut found, mut open) = (BTreeSet::new(), vec![table]);
    while let Some(below) = open.pop() {
        let parents =
            below.partition.iter().map(|of| of.parent).chain(below.notes.lineage.parents.iter().copied());
        for parent in parents.filter_map(|id| catalog.table(id)) {
            if found.insert(ObjectId::from(parent.id)) {
                open.push(parent.as_ref());
            }
        }
    }
    found.into_iter().collect()
}

/// The ids whose descriptors differ between two committed catalogs.
pub(super) fn differing(one: &CatalogSnapshot, other: &CatalogSnapshot) -> Vec<u32> {
    let mut ids = other.changed_since(one);
    ids.retain(|&id| {
        let version = |catalog: &CatalogSnapshot| catalog.table(TableId(id)).map(|t| t.version);
        let is_same_object = match (one.object(ObjectId(id)), other.object(ObjectId(id))) {
            // Snapshots share most of their descriptors, and then the addresses are equal.
            (Some(a), Some(b)) => std::ptr::eq(a.head(), b.head()) || a == b,
            (a, b) => a.is_none() && b.is_none(),
        };
        !is_same_object
            || version(one) != version(other)
            || one.schema_by_id(SchemaId(id)) != other.schema_by_id(SchemaId(id))
            || one.database_by_id(DatabaseId(id)) != other.database_by_id(DatabaseId(id))
    });
    ids
}

impl CatalogChange {
    /// The id of the descriptor that the change writes, and its new value; `None` as the value deletes it.
    pub(super) fn descriptor(&self) -> Option<(u32, Option<Descriptor>)> {
        use CatalogChange as C;
        let new = match self {
            C::CreateDatabase(d) | C::ReplaceDatabase(d) => Descriptor::Database(d.clone()),
            C::CreateSchema(s) | C::ReplaceSchema(s) => Descriptor::Schema(s.clone()),
            C::CreateTable(t) => Descriptor::Table(t.clone()),
            C::ReplaceTable(t) => {
                let mut table = t.clone();
                table.prune_notes();
                Descriptor::Table(table)
            }
            C::CreateObject(o) | C::ReplaceObject(o) => Descriptor::Object(o.clone()),
            C::DropDatabase(DatabaseId(id)) | C::DropSchema(SchemaId(id)) | C::DropObject(ObjectId(id)) => {
                return Some((*id, None));
            }
            C::RemoveTable(_)
            | C::SetStatistics(..)
            | C::SetJob(_)
            | C::CreateRole(_)
            | C::ReplaceRole(_)
            | C::DropRole(_)
            | C::Upgrade(_)
            | C::Record(_)
            | C::BeginChangeLog => return None,
        };
        Some((new.id(), Some(new)))
    }
}

impl Descriptor {
    /// `true` if the role owns the object, or is named by its privileges or policies.
    pub(super) fn names_role(&self, role: &RoleDesc) -> bool {
        let (owner, notes) = match self {
            Descriptor::Database(d) => (&d.owner, &d.notes),
            Descriptor::Schema(s) => (&s.owner, &s.notes),
            Descriptor::Table(t) => (&t.owner, &t.notes),
            Descriptor::Object(o) => (&o.head().owner, &o.head().notes),
        };
        *owner == role.name || notes.mention(role.id)
    }
}

impl CatalogSnapshot {
    /// A copy of the descriptor with this id, unless it is dropped.
    pub(super) fn stored(&self, id: u32) -> Option<Descriptor> {
        let table = self.table(TableId(id)).map(|t| Descriptor::Table(Box::new((**t).clone())));
        table
            .or_else(|| self.object(ObjectId(id)).cloned().map(Descriptor::Object))
            .or_else(|| self.schema_by_id(SchemaId(id)).map(|s| Descriptor::Schema((**s).clone())))
            .or_else(|| self.database_by_id(DatabaseId(id)).map(|d| Descriptor::Database((**d).clone())))
    }

    /// `true` if the role owns the object, or is named by its privileges or policies.
    pub(super) fn names_role(&self, id: u32, role: &RoleDesc) -> bool {
        self.owned(ObjectId(id)).is_some_and(|(.., owner)| owner == role.name)
            || self.notes(ObjectId(id)).is_some_and(|notes| notes.mention(role.id))
    }
}
