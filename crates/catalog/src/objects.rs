//! Relations by oid, whatever they are.

use crate::descriptor::{ColumnDesc, IndexDesc, TableDesc, TableRef};
use crate::ids::{ObjectId, TableId};
use crate::object::{Object, Space};
use crate::snapshot::CatalogSnapshot;
use crate::stored_oids;
use crate::virtual_table::{VirtualTable, virtual_tables};

/// A relation that an oid names.
#[derive(Clone, Copy, Debug)]
pub enum RelationRef<'a> {
    Table(&'a TableRef),
    Index(&'a TableRef, &'a IndexDesc),
    Virtual(&'a VirtualTable),
    Object(&'a Object),
}

impl<'a> RelationRef<'a> {
    pub fn name(&self) -> &'a str {
        match self {
            RelationRef::Table(t) => &t.name,
            RelationRef::Index(_, i) => &i.name,
            RelationRef::Virtual(v) => v.name,
            RelationRef::Object(o) => &o.head().name,
        }
    }

    pub fn is_temporary(&self) -> bool {
        match self {
            RelationRef::Table(t) | RelationRef::Index(t, _) => t.id.is_temporary(),
            RelationRef::Object(o) => o.id().is_temporary(),
            RelationRef::Virtual(_) => false,
        }
    }

    pub fn schema_name(&self, snapshot: &'a CatalogSnapshot) -> &'a str {
        match self {
            RelationRef::Table(t) | RelationRef::Index(t, _) => snapshot.schema_name(t),
            RelationRef::Virtual(v) => v.schema,
            RelationRef::Object(o) => snapshot.schema_by_id(o.head().schema).map_or("", |s| &s.name),
        }
    }
}

/// The relation with this oid.
pub fn relation(snapshot: &CatalogSnapshot, oid: u32) -> Option<RelationRef<'_>> {
    if let Some(t) = snapshot.table(TableId(oid)) {
        return Some(RelationRef::Table(t));
    }
    if let Some(o) = snapshot.object(ObjectId(oid)).filter(|o| o.space() == Space::Relations) {
        return Some(RelationRef::Object(o));
    }
    if let Some((t, i)) = snapshot.index_by_oid(oid) {
        return is_listed(t, i).then_some(RelationRef::Index(t, i));
    }
    virtual_tables().find(|v| v.oid == oid).map(|v| RelationRef::Virtual(v))
}

/// The name of the relation with this oid.
pub fn relation_name(snapshot: &CatalogSnapshot, oid: u32) -> Option<&str> {
    relation(snapshot, oid).map(|relation| relation.name())
}

/// Whether an index shows in the catalog's listings.
pub fn is_listed(table: &TableDesc, index: &IndexDesc) -> bool {
    table.is_named(index)
}

/// The generator of an identity column without a sequence, as tools ask for it: by a name and a row of `pg_sequence`. There is
/// no relation behind it, and so none is listed: values are drawn at random, and nothing is counted.
pub struct IdentitySequence<'a> {
    /// Its oid.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Its column.
    pub column: &'a ColumnDesc,
}

/// Longest name, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 63;

/// The generators of a table's identity columns that have no sequence.
pub fn identity_sequences(table: &TableDesc) -> impl Iterator<Item = IdentitySequence<'_>> {
    let counts =
        |c: &ColumnDesc| c.default.as_deref().is_some_and(|d| stored_oids::objects(d).next().is_some());
    table.columns.iter().filter(move |c| c.identity.is_some() && !counts(c)).map(|column| {
        const LABEL: &str = "_seq";
        let mut name = format!("{}_{}", table.name, column.name);
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX - LABEL.len()));
        name.push_str(LABEL);
        let key = [&table.id.0.to_be_bytes()[..], &column.id.0.to_be_bytes()];
        IdentitySequence { oid: derived_oid("sequence", &key), name, column }
    })
}

/// The table and the generator with this oid.
pub fn identity_sequence(snapshot: &CatalogSnapshot, oid: u32) -> Option<(&TableRef, IdentitySequence<'_>)> {
    snapshot.tables_with(oid).find_map(|t| identity_sequences(t).find(|s| s.oid == oid).map(|s| (t, s)))
}

/// An oid for what the catalog derives from a descriptor and numbers nowhere (a column's default, a role): a hash in
/// the upper half of the range, which the counter of descriptors does not reach.
pub fn derived_oid(kind: &str, parts: &[&[u8]]) -> u32 {
    const OFFSET: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    let mut hash = OFFSET;
    for bytes in std::iter::once(kind.as_bytes()).chain(parts.iter().copied()) {
        for b in bytes.iter().chain(&[0xff]) {
            hash = (hash ^ u32::from(*b)).wrapping_mul(PRIME);
        }
    }
    hash | DERIVED
}

/// The bit by which such an oid is known.
const DERIVED: u32 = 0x8000_0000;

/// Whether an oid was derived.
pub(crate) fn is_derived(oid: u32) -> bool {
    oid & DERIVED != 0
}
