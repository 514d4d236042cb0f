//! Partitioned tables.
//!
//! ```text
//!   events        PARTITION BY RANGE (day)          has columns, indexes and constraints, and no rows
//!     events_23   FROM ('2023-01-01') TO ('2024-01-01')
//!     events_24   ...                                a table like others that names its parent and its bound
//!     events_rest DEFAULT
//! ```
//! A partition knows its parent. The other direction is worked out from the references of a snapshot, and so is which index
//! of a partition belongs to which of its parent's ([`CatalogSnapshot::index_of_partition`]): the one that is made alike,
//! unless the parent's index lists another.

mod indexes;
mod map;
mod record;
mod text;

use meridian_datum::DataType;
use meridian_datum::collation::Collator;

use self::indexes::belonging;
use crate::collation::KeyCollation;
use crate::descriptor::{IndexDesc, TableDesc, TableRef};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::{ColumnId, IndexId, TableId};
use crate::notes::Part;
use crate::references::Bond;
use crate::snapshot::CatalogSnapshot;
use crate::types::{kept_bytes, kept_value};

pub(crate) use indexes::{listed_parts, parts_text};
pub use map::{PartitionMap, is_empty_range};
pub(crate) use record::{PartitionRecord, PartitioningRecord};
pub use text::Reader;
pub use text::{bound_text, key_text};

/// How rows are told apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Strategy {
    /// By ranges of keys.
    Range,
    /// By lists of values of one key.
    List,
    /// By the remainder of a hash.
    Hash,
}

impl Strategy {
    /// As it is written.
    pub fn word(self) -> &'static str {
        match self {
            Strategy::Range => "range",
            Strategy::List => "list",
            Strategy::Hash => "hash",
        }
    }
}

/// One part of a partition key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartitionKey {
    /// A column.
    Column(ColumnId),
    /// An expression as SQL text over the table's columns.
    Expression {
        /// The text.
        text: String,
        /// Its type.
        ty: DataType,
        /// It looks like a call, which needs no parentheses in definitions.
        is_call: bool,
    },
}

/// What makes a table a partitioned one.
///
/// Invariant: there is a key, and a list has one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partitioning {
    /// How rows are told apart.
    pub strategy: Strategy,
    /// By what.
    pub keys: Vec<PartitionKey>,
    /// The collations of the key's parts. Empty if none has one.
    pub collations: Vec<Option<KeyCollation>>,
}

/// An end of a range in one part of the key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Edge<V> {
    /// `MINVALUE`, before all values.
    Min,
    /// A value.
    Value(V),
    /// `MAXVALUE`, behind all values.
    Max,
}

/// Which rows a partition has. Descriptors keep the values as bytes, since what a type is only a snapshot knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Bound<V> {
    /// Those that no other has.
    Default,
    /// Those with one of these values, of which one may be NULL.
    List(Vec<V>),
    /// From the first end up to the second.
    Range(Vec<Edge<V>>, Vec<Edge<V>>),
    /// Those whose hash leaves the remainder.
    Hash {
        /// Divided by this.
        modulus: u32,
        /// What is left.
        remainder: u32,
    },
}

impl<V> Bound<V> {
    /// The bound with other values; each comes with the place of its part of the key.
    ///
    /// # Errors
    /// Those of making a value.
    pub fn try_map<W, E>(&self, f: &mut dyn FnMut(&V, usize) -> Result<W, E>) -> Result<Bound<W>, E> {
        let mut edges = |edges: &[Edge<V>]| {
            let edge = |(at, edge): (usize, &Edge<V>)| {
                Ok(match edge {
                    Edge::Min => Edge::Min,
                    Edge::Value(value) => Edge::Value(f(value, at)?),
                    Edge::Max => Edge::Max,
                })
            };
            edges.iter().enumerate().map(edge).collect::<Result<Vec<_>, E>>()
        };
        Ok(match self {
            Bound::Default => Bound::Default,
            Bound::Range(from, to) => Bound::Range(edges(from)?, edges(to)?),
            Bound::List(values) => Bound::List(values.iter().map(|v| f(v, 0)).collect::<Result<_, E>>()?),
            Bound::Hash { modulus, remainder } => Bound::Hash { modulus: *modulus, remainder: *remainder },
        })
    }
}

/// A bound with its values.
pub type ValueBound = Bound<meridian_datum::Datum>;

/// What makes a table a partition of another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionOf {
    /// The partitioned table.
    pub parent: TableId,
    /// The rows that it has.
    pub bound: Bound<Vec<u8>>,
}

impl Partitioning {
    /// The collation of a part of the key.
    pub fn collation(&self, part: usize) -> Option<KeyCollation> {
        *self.collations.get(part)?
    }

    /// The collator by which a part of the key is compared with bounds.
    pub fn collator(&self, part: usize) -> Option<Collator> {
        self.collation(part)?.collator
    }

    /// A bound as it is compared: with sort keys in the places of collated texts.
    pub fn collated(&self, bound: ValueBound) -> ValueBound {
        if self.collations.is_empty() {
            return bound;
        }
        let Ok(keys) = bound.try_map(&mut |value, at| {
            Ok::<_, std::convert::Infallible>(
                self.collator(at).map_or_else(|| value.clone(), |c| c.key(value)),
            )
        });
        keys
    }

    /// The types of the key's parts; for a column of a domain, the base type.
    pub fn types(&self, table: &TableDesc) -> Vec<DataType> {
        let ty = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => table.part_type(table.ordinal(*id)).base(),
            PartitionKey::Expression { ty, .. } => ty.clone(),
        };
        self.keys.iter().map(ty).collect()
    }

    /// The key's columns; `None` where an expression is among its parts.
    pub fn columns(&self) -> Option<Vec<ColumnId>> {
        let column = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => Some(*id),
            PartitionKey::Expression { .. } => None,
        };
        self.keys.iter().map(column).collect()
    }

    /// The bytes that a descriptor keeps of a bound.
    pub fn kept(&self, table: &TableDesc, bound: &ValueBound) -> Bound<Vec<u8>> {
        let types = self.types(table);
        let kept =
            bound.try_map(&mut |value, at| Ok::<_, std::convert::Infallible>(kept_bytes(value, &types[at])));
        match kept {
            Ok(kept) => kept,
            Err(never) => match never {},
        }
    }
}

impl PartitionOf {
    /// The bound with its values, of a partition of this table.
    ///
    /// # Errors
    /// The descriptor is damaged.
    pub fn values(&self, parent: &TableDesc) -> meridian_datum::Result<ValueBound> {
        self.decode(&parent.partitioning.as_ref().map(|p| p.types(parent)).unwrap_or_default())
    }

    fn decode(&self, types: &[DataType]) -> meridian_datum::Result<ValueBound> {
        self.bound.try_map(&mut |bytes, at| {
            let value = types.get(at).map(|ty| kept_value(bytes, ty)).transpose()?;
            Ok(value.flatten().unwrap_or_default())
        })
    }
}

impl TableDesc {
    /// What the descriptor promises of partitions and does not hold, if anything.
    pub(crate) fn partition_fault(&self) -> Option<String> {
        let partitioning = self.partitioning.as_ref()?;
        let is_there = |id: &ColumnId| self.columns.iter().any(|c| c.id == *id);
        let has_columns = partitioning.keys.iter().all(|part| match part {
            PartitionKey::Column(id) => is_there(id),
            PartitionKey::Expression { .. } => true,
        });
        let is_one = partitioning.strategy != Strategy::List || partitioning.keys.len() == 1;
        let is_sound = has_columns && is_one && !partitioning.keys.is_empty() && self.interleave.is_none();
        (!is_sound).then(|| "a partition key has columns, and a list one part".to_owned())
    }
}

impl CatalogSnapshot {
    /// The partitions of a table, in order of id.
    pub fn partitions(&self, parent: TableId) -> Vec<&TableRef> {
        let users = self.users(parent.into()).iter();
        let wholes = users.filter(|r| r.bond == Bond::Auto && r.from.1 == Part::Whole);
        let tables = wholes.filter_map(|r| self.table(TableId(r.from.0.0)));
        let is_own = |t: &&TableRef| t.partition.as_ref().is_some_and(|p| p.parent == parent);
        let mut found: Vec<&TableRef> = tables.filter(is_own).collect();
        found.sort_by_key(|t| t.id);
        found
    }

    /// The tables below a partitioned one, each before those below it.
    pub fn partition_tree(&self, root: TableId) -> Vec<&TableRef> {
        let mut found = self.partitions(root);
        let mut next = 0;
        while let Some(table) = found.get(next).copied() {
            next += 1;
            if table.partitioning.is_some() {
                found.extend(self.partitions(table.id));
            }
        }
        found
    }

    /// The table of which this one is a partition.
    pub fn partitioned_parent(&self, table: &TableDesc) -> Option<&TableRef> {
        self.table(table.partition.as_ref()?.parent)
    }

    /// The tables above a partition, the nearest first.
    pub fn partition_ancestors(&self, table: &TableDesc) -> Vec<&TableRef> {
        let first = self.partitioned_parent(table);
        std::iter::successors(first, |t| self.partitioned_parent(t)).collect()
    }

    /// The index of a partition that belongs to one of its parent: the listed one, or else one that is made alike and
    /// belongs to no earlier one.
    pub fn index_of_partition<'t>(
        &self,
        parent: &TableDesc,
        index: IndexId,
        partition: &'t TableDesc,
    ) -> Option<&'t IndexDesc> {
        belonging(parent, partition).into_iter().find(|(own, _)| *own == index).map(|(_, found)| found)
    }

    /// The index of its parent to which an index of a partition belongs.
    pub fn index_of_parent(&self, partition: &TableDesc, index: IndexId) -> Option<(&TableRef, &IndexDesc)> {
        let parent = self.partitioned_parent(partition)?;
        let pairs = belonging(parent, partition);
        let (own, _) = pairs.into_iter().find(|(_, found)| found.id == index)?;
        Some((parent, parent.index(own)?))
    }

    /// The index of a table anywhere below a partitioned one that belongs to one of that.
    pub fn index_below(&self, root: &TableDesc, index: IndexId, table: &TableDesc) -> Option<IndexId> {
        if root.id == table.id {
            return Some(index);
        }
        let parent = self.partitioned_parent(table)?;
        let above = self.index_below(root, index, parent)?;
        self.index_of_partition(parent, above, table).map(|i| i.id)
    }

    /// The enforced foreign keys that refer to a table's rows: to the table, or to one of which it is a part.
    pub fn keys_to_rows(&self, table: &TableDesc) -> Vec<(&TableRef, &ForeignKeyDesc)> {
        let above = self.partition_ancestors(table).into_iter().map(|t| t.id);
        std::iter::once(table.id)
            .chain(above)
            .flat_map(|id| self.keys_to(id))
            .filter(|(_, key)| key.enforced)
            .collect()
    }

    /// `true` if the same foreign keys refer to the tables above a partition in `other`. Such a key gives only its own
    /// parent a new version, although the writers of all partitions must enforce it.
    pub fn has_same_keys_above(&self, other: &CatalogSnapshot, table: &TableDesc) -> bool {
        let keys = |catalog: &CatalogSnapshot, id: TableId| -> Vec<u32> {
            catalog.keys_to(id).into_iter().filter(|(_, key)| key.enforced).map(|(_, key)| key.oid).collect()
        };
        self.partition_ancestors(table).into_iter().all(|above| {
            other.table(above.id).is_some_and(|next| next.meaning() == above.meaning())
                || keys(self, above.id) == keys(other, above.id)
        })
    }

    /// A partition as PostgreSQL 17 has it, with the identities of the tables above. `None` if these have none.
    pub fn with_shared_identity(&self, table: &TableDesc) -> Option<TableDesc> {
        let mut shared: Option<TableDesc> = None;
        for above in self.partition_ancestors(table).into_iter().flat_map(|above| &above.columns) {
            let Some((at, _)) = above.identity.and_then(|_| table.column_by_name(&above.name)) else {
                continue;
            };
            let own = &mut shared.get_or_insert_with(|| table.clone()).columns[at];
            (own.identity, own.default) = (above.identity, above.default.clone());
        }
        shared
    }

    /// Whether all partitions have an index that belongs to one of a partitioned table.
    pub fn is_index_whole(&self, table: &TableDesc, index: IndexId) -> bool {
        let is_whole = |partition: &&TableRef| {
            let found = self.index_of_partition(table, index, partition);
            found.is_some_and(|found| {
                partition.partitioning.is_none() || self.is_index_whole(partition, found.id)
            })
        };
        table.partitioning.is_none() || self.partitions(table.id).iter().all(is_whole)
    }
}

impl TableDesc {
    /// Each foreign key of a partitioned table with the key of a partition that belongs to it: one that asks and does
    /// the same. Keys of the same name are paired first. The partition's other keys are its own.
    pub fn keys_in_partition<'p, 't>(
        &'p self,
        partition: &'t TableDesc,
    ) -> Vec<(&'p ForeignKeyDesc, &'t ForeignKeyDesc)> {
        let meaning = |table: &TableDesc, key: &ForeignKeyDesc| {
            let names = |ids: &[ColumnId]| {
                ids.iter().map(|id| table.part_name(table.ordinal(*id))).collect::<Vec<_>>()
            };
            let rules = (key.matching, key.on_update, key.on_delete, key.timing, key.has_period);
            (names(&key.columns), names(&key.set_columns), key.parent, key.referenced.clone(), rules)
        };
        let mut pairs: Vec<(&ForeignKeyDesc, &ForeignKeyDesc)> = Vec::new();
        for is_by_name in [true, false] {
            for key in &self.foreign_keys {
                let fits = |own: &&ForeignKeyDesc| {
                    (!is_by_name || own.name == key.name)
                        && pairs.iter().all(|(above, below)| above.oid != key.oid && below.oid != own.oid)
                        && meaning(partition, own) == meaning(self, key)
                };
                let found = partition.foreign_keys.iter().find(fits);
                pairs.extend(found.map(|own| (key, own)));
            }
        }
        pairs
    }
}
