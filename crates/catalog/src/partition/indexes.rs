//! Which index of a partition belongs to which of its parent's.
//!
//! That usually follows from their form. An index that was made with `ONLY` has no parts until they are attached, and of
//! two equal indexes a user may attach either, or one that differs a little. So [`Hint::Parts`] lists the exceptions.

use std::collections::BTreeMap;

use crate::descriptor::{IndexDesc, TableDesc};
use crate::hint::Hint;
use crate::ids::{IndexId, TableId};
use crate::notes::Part;
use crate::snapshot::CatalogSnapshot;

/// Stands for the index of a partition that has none attached.
const UNATTACHED: u32 = 0;

/// The oids of the partitions and of their indexes in a [`Hint::Parts`].
pub(crate) fn listed_parts(text: &str) -> impl Iterator<Item = (u32, u32)> {
    text.split_terminator('\0').filter_map(|pair| {
        let (table, index) = pair.split_once('=')?;
        Some((table.parse().ok()?, index.parse().ok()?))
    })
}

/// The value of a [`Hint::Parts`].
pub(crate) fn parts_text(parts: impl Iterator<Item = (u32, u32)>) -> String {
    parts.map(|(table, index)| format!("{table}={index}\0")).collect()
}

impl CatalogSnapshot {
    /// The [`Hint::Parts`] of a new index that is made with `ONLY`. `None` if the table has no partitions.
    pub fn unattached_parts(&self, table: TableId) -> Option<String> {
        let text = parts_text(self.partitions(table).into_iter().map(|own| (own.id.0, UNATTACHED)));
        (!text.is_empty()).then_some(text)
    }
}

impl TableDesc {
    /// Makes the index `own` of a partition a part of `index`. Returns `false` if it cannot stand for that.
    pub fn attach_index(&mut self, index: IndexId, partition: &TableDesc, own: IndexId) -> bool {
        let (Some(whole), Some(part)) = (self.index(index), partition.index(own)) else { return false };
        if !can_be_part((&*self, whole), (partition, part)) {
            return false;
        }
        let pairs = |parent: &TableDesc| -> BTreeMap<u32, u32> {
            belonging(parent, partition).into_iter().map(|(id, found)| (id.0, found.oid)).collect()
        };
        self.list_part(index, partition.id, Some(part.oid));
        let wanted = pairs(self);
        // An entry is kept only if the form would say something else.
        self.list_part(index, partition.id, None);
        if pairs(self) != wanted {
            self.list_part(index, partition.id, Some(part.oid));
        }
        true
    }

    /// Removes a partition from the lists of all indexes, so that it gets their parts if it is attached again.
    pub fn forget_parts_of(&mut self, partition: TableId) {
        let indexes: Vec<IndexId> = self.all_indexes().map(|index| index.id).collect();
        for index in indexes {
            self.list_part(index, partition, None);
        }
    }

    fn list_part(&mut self, index: IndexId, partition: TableId, part: Option<u32>) {
        let key = (Part::Index(index), Hint::Parts);
        let before = self.notes.hints.remove(&key).unwrap_or_default();
        let others = listed_parts(&before).filter(|(table, _)| *table != partition.0);
        let text = parts_text(others.chain(part.map(|oid| (partition.0, oid))));
        if !text.is_empty() {
            self.notes.hints.insert(key, text);
        }
    }

    fn listed_part(&self, index: IndexId, partition: TableId) -> Option<u32> {
        let text = self.notes.hints.get(&(Part::Index(index), Hint::Parts))?;
        listed_parts(text).find(|(table, _)| *table == partition.0).map(|(_, oid)| oid)
    }
}

/// The named indexes of a partitioned table with those of a partition that belong to them.
pub(super) fn belonging<'t>(parent: &TableDesc, partition: &'t TableDesc) -> Vec<(IndexId, &'t IndexDesc)> {
    let mut left: Vec<&IndexDesc> = partition.all_indexes().filter(|i| partition.is_named(i)).collect();
    let (mut found, mut unlisted) = (Vec::new(), Vec::new());
    for index in parent.all_indexes().filter(|i| parent.is_named(i)) {
        let listed = parent.listed_part(index.id, partition.id);
        match listed.and_then(|oid| left.iter().position(|own| own.oid == oid)) {
            _ if listed == Some(UNATTACHED) => {}
            Some(at) => found.push((index.id, left.remove(at))),
            None => unlisted.push(index),
        }
    }
    for index in unlisted {
        if let Some(at) = left.iter().position(|own| is_alike((parent, index), (partition, own))) {
            found.push((index.id, left.remove(at)));
        }
    }
    found
}

/// Whether two indexes are the same but for their tables and their names.
fn is_alike((a, one): (&TableDesc, &IndexDesc), (b, other): (&TableDesc, &IndexDesc)) -> bool {
    let order =
        |i: &IndexDesc| -> Vec<_> { i.columns.iter().map(|c| (c.direction, c.nulls_apart)).collect() };
    one.constraint_oid.is_some() == other.constraint_oid.is_some()
        && (one.id == IndexId::PRIMARY) == (other.id == IndexId::PRIMARY)
        && order(one) == order(other)
        && can_be_part((a, one), (b, other))
}

/// Whether an index of a partition may be attached to one of its parent. As in PostgreSQL, it may have another order, and
/// may belong to a constraint that the parent's lacks.
fn can_be_part((a, whole): (&TableDesc, &IndexDesc), (b, part): (&TableDesc, &IndexDesc)) -> bool {
    let key = |t: &TableDesc, i: &IndexDesc| -> Vec<_> {
        i.columns
            .iter()
            .map(|c| (t.part_name(t.ordinal(c.column)), c.class, c.collation.map(|c| c.oid)))
            .collect()
    };
    let stored = |t: &TableDesc, i: &IndexDesc| -> Vec<_> {
        i.storing.iter().map(|c| t.part_name(t.ordinal(*c))).collect()
    };
    whole.unique == part.unique
        && whole.excluded == part.excluded
        && whole.nulls_equal == part.nulls_equal
        && whole.method == part.method
        && (whole.constraint_oid.is_none() || part.constraint_oid.is_some())
        && (whole.id != IndexId::PRIMARY || part.id == IndexId::PRIMARY)
        && whole.predicate == part.predicate
        && key(a, whole) == key(b, part)
        && stored(a, whole) == stored(b, part)
}
