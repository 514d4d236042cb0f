//! Finds the descriptors that hold an oid or a name, such as the table of an index or of a constraint.
//!
//! Names are kept as hashes, so an answer may include descriptors that do not hold the name. It never lacks one.

use rpds::{HashTrieMapSync, RedBlackTreeSetSync};

use crate::derived_oids::{default_oid, interleave_name, interleave_oid, primary_key_oid, rule_oid};
use crate::descriptor::{TableDesc, TableRef};
use crate::ids::{ColumnId, FIRST_USER_OID, ObjectId, SchemaId, TableId};
use crate::object::Object;
use crate::objects::{derived_oid, identity_sequences};
use crate::row_type;
use crate::snapshot::{CatalogSnapshot, count_visit};

/// An entry is an oid or a hashed name. Invariant: both fields have the same pairs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    /// Each entry with the id of its descriptor.
    pairs: RedBlackTreeSetSync<(u32, u32)>,
    /// The entries of each descriptor, ascending.
    entries: HashTrieMapSync<u32, Box<[u32]>>,
}

/// The entries of `one` that the ascending `other` lacks.
fn lacking(one: &[u32], other: &[u32]) -> impl Iterator<Item = u32> {
    one.iter().copied().filter(|entry| other.binary_search(entry).is_err())
}

impl Directory {
    /// Replaces a descriptor's entries. Most stay in a change, and each write copies a path of the tree.
    pub(crate) fn set(&mut self, id: u32, mut entries: Vec<u32>) {
        entries.sort_unstable();
        entries.dedup();
        let known = self.of(id).to_vec();
        for entry in lacking(&known, &entries) {
            count_visit();
            self.pairs.remove_mut(&(entry, id));
        }
        for entry in lacking(&entries, &known) {
            count_visit();
            self.pairs.insert_mut((entry, id));
        }
        if entries.is_empty() {
            self.entries.remove_mut(&id);
        } else if entries != known {
            self.entries.insert_mut(id, entries.into());
        }
    }

    fn of(&self, id: u32) -> &[u32] {
        self.entries.get(&id).map_or(&[], |entries| &entries[..])
    }

    /// The entries that a descriptor has here, and not in `other`.
    pub(crate) fn beyond(&self, other: &Directory, id: u32) -> impl Iterator<Item = u32> {
        lacking(self.of(id), other.of(id))
    }

    /// The ids of the descriptors that hold an entry, ascending.
    pub(crate) fn holders(&self, entry: u32) -> impl Iterator<Item = u32> {
        self.pairs.range((entry, 0)..=(entry, u32::MAX)).map(|(_, id)| *id)
    }
}

/// The entry of a name.
pub fn of_name(name: &str) -> u32 {
    derived_oid("name", &[name.as_bytes()])
}

/// The entry that the tables of all families have.
fn of_any_family() -> u32 {
    derived_oid("family", &[])
}

/// The entries of a table.
pub(crate) fn of_table(table: &TableDesc) -> Vec<u32> {
    let mut entries =
        vec![table.id.0, table.id.0 | row_type::ARRAY, of_name(&table.name), primary_key_oid(table)];
    for index in table.all_indexes() {
        entries.extend([index.oid, of_name(&index.name)].into_iter().chain(index.constraint_oid));
    }
    entries.extend(table.checks.iter().flat_map(|check| [check.oid, of_name(&check.name)]));
    entries.extend(table.foreign_keys.iter().flat_map(|key| [key.oid, of_name(&key.name)]));
    let keys =
        table.foreign_keys.iter().map(|key| key.oid).chain(table.interleave.map(|_| interleave_oid(table)));
    entries.extend(keys.flat_map(crate::key_trigger_oids));
    entries.extend(table.not_nulls().iter().flat_map(|own| [own.oid, of_name(&own.name)]));
    entries.extend(identity_sequences(table).flat_map(|sequence| [sequence.oid, of_name(&sequence.name)]));
    entries.extend(table.notes.triggers.iter().flat_map(|trigger| [trigger.oid, of_name(&trigger.name)]));
    entries.extend(table.notes.security.policies.iter().map(|policy| policy.oid));
    let with_default = table.columns.iter().filter(|column| column.default.is_some());
    entries.extend(with_default.map(|column| default_oid(table.id.into(), column.id)));
    if table.interleave.is_some() {
        entries.extend([interleave_oid(table), of_name(&interleave_name(table))]);
    }
    let successor = table.successor.as_ref().and_then(|successor| successor.table.family());
    entries.extend(table.family().into_iter().chain(successor).map(|family| family.id.0));
    entries.extend(table.family().map(|_| of_any_family()));
    entries.extend(crate::toast_table(table).into_iter().flat_map(|(oid, name)| [oid, of_name(&name)]));
    if table.materialized.is_some() {
        entries.push(rule_oid(table.id.into()));
    }
    entries
}

/// The entries of a view, a type or another object.
pub(crate) fn of_object(object: &Object) -> Vec<u32> {
    let head = object.head();
    let mut entries = vec![head.id.0, of_name(&head.name)];
    entries.extend(head.notes.triggers.iter().map(|trigger| trigger.oid));
    match object {
        Object::View(view) => {
            entries.extend([head.id.0 | row_type::ARRAY, rule_oid(head.id)]);
            let with_default = view.columns.iter().zip(1..).filter(|(column, _)| column.default.is_some());
            entries.extend(with_default.map(|(_, number)| default_oid(head.id, ColumnId(number))));
        }
        Object::Type(ty) => {
            entries.extend(ty.relation().into_iter().chain([ty.array_oid]));
            entries.extend(ty.not_null_name().iter().flat_map(|name| [ty.check_oid(name), of_name(name)]));
            let checks = ty.domain().into_iter().flat_map(|domain| &domain.checks);
            entries.extend(checks.flat_map(|check| [ty.check_oid(&check.name), of_name(&check.name)]));
        }
        _ => {}
    }
    entries
}

impl CatalogSnapshot {
    /// The tables that may hold an entry.
    pub fn tables_with(&self, entry: u32) -> impl Iterator<Item = &TableRef> {
        self.holders(entry).filter_map(|id| self.table(TableId(id)))
    }

    /// `true` if the oid is that of a schema of another database than this one, or of something in such a database.
    /// Oids are unique in the cluster, but a session must treat those as if nothing had them.
    pub fn is_elsewhere(&self, oid: u32, database: &str) -> bool {
        if oid < FIRST_USER_OID {
            return false;
        }
        let Some(here) = self.database(database) else { return false };
        let of_schema =
            |id: SchemaId| Some(self.schema_by_id(id).filter(|_| id != SchemaId::TEMPORARY)?.database);
        let of_tables = self.tables_with(oid).map(|table| of_schema(table.schema));
        let of_objects = self.objects_with(oid).map(|o| o.database().or_else(|| of_schema(o.head().schema)));
        let mut homes = of_tables.chain(of_objects).chain(of_schema(SchemaId(oid)).map(Some)).peekable();
        homes.peek().is_some() && homes.all(|home| home.is_some_and(|home| home != here.id))
    }

    /// The family of each table that has one.
    pub fn families(&self) -> impl Iterator<Item = crate::Family> {
        self.tables_with(of_any_family()).filter_map(|table| table.family())
    }

    /// The other objects that may hold an entry.
    pub fn objects_with(&self, entry: u32) -> impl Iterator<Item = &Object> {
        self.holders(entry).filter_map(|id| self.object(ObjectId(id)))
    }
}
