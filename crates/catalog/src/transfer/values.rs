//! Stored values of `regclass` and similar types in a restored database, whose objects have new oids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_datum::plain::text_search::{naming, oid_in};
use meridian_datum::{DataType, Datum};
use meridian_types::Gate;

use super::Landed;
use crate::descriptor::{ColumnDesc, TableDesc};
use crate::ids::{ColumnId, DatabaseId, TableId};
use crate::object::Object;
use crate::partition::{Bound, PartitionKey, Strategy};
use crate::role::RoleId;
use crate::row_type;
use crate::snapshot::CatalogSnapshot;
use crate::types::{kept_bytes, kept_value};

/// New oids by old ones. Invariant: distinct oids stay distinct, so keys stay unique.
#[derive(Debug)]
struct Permutation {
    new: BTreeMap<u32, u32>,
    old: BTreeMap<u32, u32>,
}

impl Permutation {
    fn of(new: BTreeMap<u32, u32>) -> Permutation {
        Permutation { old: new.iter().map(|(old, new)| (*new, *old)).collect(), new }
    }

    fn apply(&self, mut oid: u32) -> u32 {
        if let Some(new) = self.new.get(&oid) {
            return *new;
        }
        // The oid of a dropped object may be the new one of another. It then takes an oid that has become free.
        while let Some(old) = self.old.get(&oid) {
            oid = *old;
        }
        oid
    }
}

/// The oids that a restore has given.
#[derive(Debug)]
pub struct Oids {
    objects: Permutation,
    roles: Permutation,
    /// Configurations and dictionaries of text search.
    search: Permutation,
    /// See [`lists_follow`].
    lists_follow: bool,
}

impl Oids {
    /// The oids for whole databases.
    pub fn of(landed: &Landed) -> Oids {
        Oids::new(&landed.oids, &landed.roles, lists_follow(&landed.snapshot))
    }

    pub(super) fn new(
        oids: &BTreeMap<u32, u32>,
        roles: &BTreeMap<RoleId, RoleId>,
        lists_follow: bool,
    ) -> Oids {
        let roles = roles.iter().map(|(old, new)| (old.0, new.0)).collect();
        let objects = || Permutation::of(oids.clone());
        Oids { objects: objects(), roles: Permutation::of(roles), search: objects(), lists_follow }
    }

    /// The oids for tables that are restored alone, `into` a database. They may stand beside the objects that their
    /// rows name, so the numbers stay. But indexes call configurations, which are therefore found by name. `None` if no
    /// oid changes.
    pub fn of_tables(old: &CatalogSnapshot, landed: &Landed, into: DatabaseId) -> Option<Oids> {
        let (first, now) = (old.table(*landed.tables.keys().next()?)?, &landed.snapshot);
        let from = old.schema_by_id(first.schema)?.database;
        let namesake = |object: &Object| {
            let (Object::TextSearch(own), head) = (object, object.head()) else { return None };
            let schema = old.schema_by_id(head.schema).filter(|schema| schema.database == from)?;
            let there = now.search_object_in(own.kind(), now.schema(into, &schema.name)?.id, &head.name)?;
            Some((head.id.0, there.id().0)).filter(|(old, new)| old != new)
        };
        let search: BTreeMap<u32, u32> = old.objects().filter_map(namesake).collect();
        let same = || Permutation::of(BTreeMap::new());
        (!search.is_empty()).then(|| Oids {
            objects: same(),
            roles: same(),
            search: Permutation::of(search),
            lists_follow: false,
        })
    }

    /// `true` if the values of a restored table's column get these oids.
    pub fn changes(&self, catalog: &CatalogSnapshot, table: &TableDesc, column: &ColumnDesc) -> bool {
        has_names(&column.ty) && !keeps_numbers(catalog, table, column, self.lists_follow)
    }

    /// Gives the values of a partition's list these oids.
    pub(super) fn renumber_list(&self, bound: &mut Bound<Vec<u8>>, ty: &DataType) {
        let Bound::List(values) = bound else { return };
        for bytes in values {
            if let Ok(Some(value)) = kept_value(bytes, ty) {
                *bytes = kept_bytes(&self.value(&value, ty), ty);
            }
        }
    }

    /// A value with these oids.
    pub fn value(&self, value: &Datum, ty: &DataType) -> Datum {
        match (value, &ty.base()) {
            (Datum::Int(oid), ty) if ty.names_objects() => {
                let oid = *oid as u32;
                Datum::Int(i64::from(match ty {
                    DataType::RegRole => self.roles.apply(oid),
                    DataType::RegType => self.objects.apply(oid & !row_type::ARRAY) | (oid & row_type::ARRAY),
                    _ => self.objects.apply(oid),
                }))
            }
            (Datum::Plain(_), ty) if ty.names_objects() => {
                naming(self.search.apply(oid_in(value).unwrap_or_default()), ty)
            }
            (Datum::Array(array), DataType::Array(element)) => {
                Datum::Array(Arc::new(array.mapped(array.element_type().clone(), |e| self.value(e, element))))
            }
            (Datum::Record(row), ty) if row.len() <= ty.fields().len() => {
                let values: Vec<Datum> =
                    row.iter().zip(ty.fields()).map(|(v, f)| self.value(v, &f.ty)).collect();
                Datum::Record(values.into())
            }
            _ => value.clone(),
        }
    }
}

pub(super) fn has_names(ty: &DataType) -> bool {
    match ty.base() {
        DataType::Array(element) => has_names(&element),
        ty => ty.names_objects() || ty.fields().iter().any(|field| has_names(&field.ty)),
    }
}

/// `true` if other values in the column may belong to another of the table's own partitions.
pub(super) fn places_rows(table: &TableDesc, column: &str, lists_follow: bool) -> bool {
    let reads = |key: &PartitionKey, strategy: Strategy| match key {
        PartitionKey::Column(_) if lists_follow && strategy == Strategy::List => false,
        PartitionKey::Column(id) => table.columns[table.ordinal(*id)].name == column,
        PartitionKey::Expression { text, .. } => text.contains(column),
    };
    table.partitioning.iter().any(|own| own.keys.iter().any(|key| reads(key, own.strategy)))
}

/// `true` if the column's values must stay. A restored row cannot move to another partition, and the columns that keys
/// tie to a partition key must go on matching it.
fn keeps_numbers(
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    column: &ColumnDesc,
    lists_follow: bool,
) -> bool {
    let (mut open, mut seen) = (vec![(table.id, column.name.clone())], BTreeSet::new());
    while let Some((id, name)) = open.pop() {
        let Some(table) = catalog.table(id).filter(|_| seen.insert((id, name.clone()))) else { continue };
        let Some(own) = table.columns.iter().find(|c| c.name == name).map(|c| c.id) else { continue };
        if places_rows(table, &name, lists_follow) {
            return true;
        }
        let mut relatives: Vec<TableId> = catalog.partition_tree(id).iter().map(|below| below.id).collect();
        relatives.extend(table.partition.as_ref().map(|of| of.parent));
        if table.primary.columns.iter().any(|part| part.column == own) {
            relatives.extend(table.interleave.map(|nesting| nesting.parent));
            relatives.extend(catalog.children(id).map(|nested| nested.id));
        }
        open.extend(relatives.into_iter().map(|id| (id, name.clone())));
        let mut follow = |from: &[ColumnId], other: &TableDesc, to: &[ColumnId]| {
            let tied = from.iter().zip(to).filter(|(from, _)| **from == own);
            open.extend(tied.map(|(_, to)| (other.id, other.columns[other.ordinal(*to)].name.clone())));
        };
        for key in &table.foreign_keys {
            if let Some(parent) = catalog.table(key.parent) {
                follow(&key.columns, parent, &key.referenced);
            }
        }
        for (child, key) in catalog.keys_to(id) {
            follow(&key.referenced, child, &key.columns);
        }
    }
    false
}

/// `true` if the bounds of list partitions get the new oids in a whole database. Nodes of version 5 leave the rows alone.
pub(super) fn lists_follow(now: &CatalogSnapshot) -> bool {
    now.has(Gate::Sql6)
}

/// The type of a partition's list of values, if those get new oids together with its rows.
pub(super) fn following_list(old: &CatalogSnapshot, partition: &TableDesc) -> Option<DataType> {
    let parent = old.partitioned_parent(partition)?;
    let partitioning = parent.partitioning.as_ref().filter(|own| own.strategy == Strategy::List)?;
    let PartitionKey::Column(id) = partitioning.keys.first()? else { return None };
    let column = &parent.columns[parent.ordinal(*id)];
    (has_names(&column.ty) && !keeps_numbers(old, parent, column, true)).then(|| column.ty.base())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oid_of_a_dropped_object_stays_apart_from_the_new_oids() {
        let oids = Permutation::of(BTreeMap::from([(1, 2), (2, 3), (5, 5)]));
        assert_eq!([1, 2, 3, 4, 5].map(|oid| oids.apply(oid)), [2, 3, 1, 4, 5]);
    }
}
