//! Stored values of `regclass` and similar types in a restored database, whose objects have new oids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{
    CatalogSnapshot, ColumnDesc, ColumnId, DatabaseId, Landed, Object, PartitionKey, TableDesc, TableId,
    TableRef, row_type,
};
use meridian_datum::large::StandIn;
use meridian_datum::plain::text_search::{naming, oid_in};
use meridian_datum::{DataType, Datum, Result};
use meridian_exec::table::{Decoded, IndexReader, IndexWriter, corrupted};
use meridian_keys as keys;
use meridian_types::KeyValues;
use parking_lot::Mutex;

/// New oids by old ones. Invariant: distinct oids stay distinct, so keys stay unique.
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
pub(super) struct Oids {
    objects: Permutation,
    roles: Permutation,
    /// Configurations and dictionaries of text search.
    search: Permutation,
}

impl Oids {
    pub(super) fn of(landed: &Landed) -> Oids {
        let roles = landed.roles.iter().map(|(old, new)| (old.0, new.0)).collect();
        let objects = || Permutation::of(landed.oids.clone());
        Oids { objects: objects(), roles: Permutation::of(roles), search: objects() }
    }

    /// The oids for tables that are restored alone, `into` a database. They may stand beside the objects that their
    /// rows name, so the numbers stay. But indexes call configurations, which are therefore found by name. `None` if no
    /// oid changes.
    pub(super) fn of_tables(old: &CatalogSnapshot, landed: &Landed, into: DatabaseId) -> Option<Oids> {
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
        (!search.is_empty()).then(|| Oids { objects: same(), roles: same(), search: Permutation::of(search) })
    }

    fn value(&self, value: &Datum, ty: &DataType) -> Datum {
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

fn has_names(ty: &DataType) -> bool {
    match ty.base() {
        DataType::Array(element) => has_names(&element),
        ty => ty.names_objects() || ty.fields().iter().any(|field| has_names(&field.ty)),
    }
}

/// `true` if the table's own partition key may read the column.
fn is_partition_key(table: &TableDesc, column: &str) -> bool {
    let reads = |key: &PartitionKey| match key {
        PartitionKey::Column(id) => table.columns[table.ordinal(*id)].name == column,
        PartitionKey::Expression { text, .. } => text.contains(column),
    };
    table.partitioning.iter().any(|own| own.keys.iter().any(reads))
}

/// `true` if the column's values must stay. A restored row cannot move to another partition, and the columns that keys
/// tie to a partition key must go on matching it.
fn keeps_numbers(catalog: &CatalogSnapshot, table: &TableDesc, column: &ColumnDesc) -> bool {
    let (mut open, mut seen) = (vec![(table.id, column.name.clone())], BTreeSet::new());
    while let Some((id, name)) = open.pop() {
        let Some(table) = catalog.table(id).filter(|_| seen.insert((id, name.clone()))) else { continue };
        let Some(own) = table.columns.iter().find(|c| c.name == name).map(|c| c.id) else { continue };
        if is_partition_key(table, &name) {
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

/// A table with columns that name objects.
struct Naming {
    table: TableRef,
    ordinals: Vec<usize>,
    reader: IndexReader,
    writer: IndexWriter,
}

/// Gives the rows of one storage the new oids.
pub(super) struct Renumbering {
    oids: Arc<Oids>,
    tables: Vec<Naming>,
    /// For the large values of rows whose key has changed: the new prefix of their pieces, by the old one.
    prefixes: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Renumbering {
    /// `None` if no column of the tables names objects.
    pub(super) fn new(catalog: &CatalogSnapshot, all: &[TableRef], oids: &Arc<Oids>) -> Result<Option<Self>> {
        let mut tables = Vec::new();
        for table in all {
            let every: Vec<usize> = (0..table.columns.len()).collect();
            let names = |c: &ColumnDesc| has_names(&c.ty) && !keeps_numbers(catalog, table, c);
            let ordinals: Vec<usize> =
                every.iter().copied().filter(|at| names(&table.columns[*at])).collect();
            if !ordinals.is_empty() {
                let reader = IndexReader::new(catalog, table, &table.primary, &every)?.with_stand_ins();
                let writer = IndexWriter::new(catalog, table, &table.primary)?;
                tables.push(Naming { table: table.clone(), ordinals, reader, writer });
            }
        }
        Ok((!tables.is_empty()).then(|| Renumbering {
            oids: oids.clone(),
            tables,
            prefixes: Mutex::default(),
        }))
    }

    /// Pages must come in the order of their keys, in which a row precedes its pieces.
    pub(super) fn page(&self, page: &KeyValues) -> Result<KeyValues> {
        let entry = |(key, value): (&[u8], &[u8])| match keys::pieces::contains(key) {
            true => Ok((self.piece(key), value.to_vec())),
            false => self.row(key, value),
        };
        page.iter().map(entry).collect()
    }

    fn row(&self, key: &[u8], value: &[u8]) -> Result<(Vec<u8>, Vec<u8>)> {
        for Naming { table, ordinals, reader, writer } in &self.tables {
            let mut row = vec![Datum::Null; table.columns.len()];
            if reader.read_datums(key, value, &mut row)? == Decoded::Foreign {
                continue;
            }
            for at in ordinals {
                row[*at] = self.oids.value(&row[*at], &table.columns[*at].ty);
            }
            let (new_key, new_value) = writer.row_without_pieces(&row)?;
            let storage = keys::TableId::new(u64::from(table.storage.0));
            for (column, value) in table.columns.iter().zip(&row).filter(|_| new_key.as_bytes() != key) {
                if let Some(large) = StandIn::of(value) {
                    let prefix =
                        keys::pieces::prefix(storage, new_key.as_bytes(), column.id.0).map_err(corrupted)?;
                    self.prefixes.lock().insert(large.prefix, prefix.as_bytes().to_vec());
                }
            }
            return Ok((new_key.as_bytes().to_vec(), new_value));
        }
        Ok((key.to_vec(), value.to_vec()))
    }

    fn piece(&self, key: &[u8]) -> Vec<u8> {
        let prefixes = self.prefixes.lock();
        let before = prefixes.range(..=key.to_vec()).next_back();
        let moved = before.and_then(|(old, new)| keys::pieces::moved(key, old, new));
        moved.map_or_else(|| key.to_vec(), |key| key.as_bytes().to_vec())
    }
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
