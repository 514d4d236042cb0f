//! Where the parents of a foreign key have their entries: in one unique index, or in those of the partitions of a table.

use meridian_catalog::{CatalogSnapshot, ColumnId, ForeignKeyDesc, PartitionKey, PartitionMap, TableDesc};
use meridian_datum::{Datum, Result, SqlError};
use meridian_types::Key;

use crate::table::{IndexReader, IndexWriter};

/// The unique index of a table.
#[derive(Debug)]
pub(super) struct Entries {
    unique: IndexWriter,
    /// For each of its columns, which of the constraint's that is.
    order: Vec<usize>,
    /// Reads the period, in a key WITHOUT OVERLAPS.
    periods: Option<Box<IndexReader>>,
}

/// What finds the entry of a parent.
#[derive(Debug)]
pub(super) enum Parents {
    Table(Entries),
    /// The key decides on the partition, since a unique key of such a table has all of its partition key.
    Partitions {
        map: PartitionMap,
        /// The parts of the partition key among the constraint's columns.
        key: Vec<usize>,
        below: Vec<Parents>,
    },
}

impl Parents {
    /// Those of a table whose columns `referenced` are the constraint's, in its order.
    pub(super) fn new(
        catalog: &CatalogSnapshot,
        key: &ForeignKeyDesc,
        table: &TableDesc,
        referenced: &[ColumnId],
    ) -> Result<Parents> {
        let place = |id| referenced.iter().position(|c| *c == id);
        let Some(partitioning) = &table.partitioning else {
            let unique =
                table.key_for(key, referenced).ok_or_else(|| super::link::broken(key, "its unique index"))?;
            let order = unique.columns.iter().filter_map(|c| place(c.column)).collect();
            let period = referenced.last().filter(|_| key.has_period);
            let periods = period
                .map(|id| IndexReader::new(catalog, table, unique, &[table.ordinal(*id)]).map(Box::new))
                .transpose()?;
            return Ok(Parents::Table(Entries {
                unique: IndexWriter::new(catalog, table, unique)?,
                order,
                periods,
            }));
        };
        let part = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => place(*id),
            PartitionKey::Expression { .. } => None,
        };
        let own: Option<Vec<usize>> = partitioning.keys.iter().map(part).collect();
        let own = own.ok_or_else(|| super::link::broken(key, "a partition key within it"))?;
        let map = PartitionMap::of(catalog, table)?;
        let mut below = Vec::with_capacity(map.partitions().len());
        for (partition, _) in map.partitions() {
            let columns = same_columns(table, referenced, partition);
            below.push(Parents::new(catalog, key, partition, &columns)?);
        }
        Ok(Parents::Partitions { map, key: own, below })
    }

    /// The key of the entry of a parent with these values; `None` where there can be none.
    pub(super) fn key(&self, values: &[Datum]) -> Result<Option<Key>, SqlError> {
        self.index(values).map(|(unique, ordered)| unique.key_of_values(&ordered)).transpose()
    }

    /// `true` if the keys of an index begin with a region. Each partition has a locality of its own.
    pub(super) fn has_regions(&self) -> bool {
        match self {
            Parents::Table(entries) => entries.unique.is_regional(),
            Parents::Partitions { below, .. } => below.iter().any(Parents::has_regions),
        }
    }

    /// The index that would have a parent with these values, and the values in its order.
    pub(super) fn index(&self, values: &[Datum]) -> Option<(&IndexWriter, Vec<Datum>)> {
        let entries = self.entries(values)?;
        Some((&entries.unique, entries.order.iter().map(|&at| values[at].clone()).collect()))
    }

    /// Like [`Self::index`], with the reader of the periods of a key WITHOUT OVERLAPS.
    pub(super) fn periods(&self, values: &[Datum]) -> Option<(&IndexWriter, &IndexReader, Vec<Datum>)> {
        let (index, ordered) = self.index(values)?;
        Some((index, self.entries(values)?.periods.as_deref()?, ordered))
    }

    fn entries(&self, values: &[Datum]) -> Option<&Entries> {
        match self {
            Parents::Table(entries) => Some(entries),
            Parents::Partitions { map, key, below } => {
                let key: Vec<Datum> = key.iter().map(|&at| values[at].clone()).collect();
                below[map.find(&key)?].entries(values)
            }
        }
    }
}

/// The columns of a partition that are these of a table above it.
pub(super) fn same_columns(table: &TableDesc, columns: &[ColumnId], partition: &TableDesc) -> Vec<ColumnId> {
    let own = |id: &ColumnId| {
        let name = &table.columns[table.ordinal(*id)].name;
        partition.column_by_name(name).map(|(_, c)| c.id)
    };
    columns.iter().filter_map(own).collect()
}
