//! Statistics that a client states, as dumps of PostgreSQL 18 do, in place of those that ANALYZE finds.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_datum::Datum;
use prost::Message;

use super::{ColumnRecord, Kept, TableStatistics, encode_column};
use crate::descriptor::{ColumnDesc, TableDesc};
use crate::ids::ColumnId;

/// The numbers of a table or an index in `pg_class`. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
pub struct StatedSize {
    /// The table or the index.
    #[prost(uint32, tag = "1")]
    pub oid: u32,
    /// `reltuples`, which is -1 where nobody knows.
    #[prost(float, optional, tag = "2")]
    pub rows: Option<f32>,
    /// `relpages`. Like the next two, it is only shown.
    #[prost(int32, optional, tag = "3")]
    pub pages: Option<i32>,
    /// `relallvisible`
    #[prost(int32, optional, tag = "4")]
    pub visible_pages: Option<i32>,
    /// `relallfrozen`
    #[prost(int32, optional, tag = "5")]
    pub frozen_pages: Option<i32>,
}

/// What is stated about a column. Whatever is `None` stays as it is.
#[derive(Clone, Debug, Default)]
pub struct StatedColumn {
    /// `null_frac`
    pub null_fraction: Option<f64>,
    /// `avg_width`
    pub width: Option<f64>,
    /// `n_distinct`
    pub distinct: Option<f64>,
    /// `most_common_vals` with `most_common_freqs`
    pub common: Option<Vec<(Datum, f64)>>,
    /// `histogram_bounds`
    pub bounds: Option<Vec<Datum>>,
    /// `correlation`
    pub correlation: Option<f64>,
    /// The columns of `pg_stats` about the elements of arrays and about ranges, by name. They are only shown.
    pub shown: BTreeMap<String, Vec<String>>,
}

/// One call of a function that restores or clears statistics of a table.
#[derive(Clone, Debug)]
pub enum Stated {
    /// Of the table itself, or of one of its indexes.
    Size(StatedSize),
    /// Of a column, which has the type with this oid.
    Column(ColumnId, u32, StatedColumn),
    /// The statistics of a column are forgotten.
    Cleared(ColumnId),
}

/// An entry of [`StatedColumn::shown`]. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ShownRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    values: Vec<String>,
}

impl Kept {
    fn shown(&self) -> BTreeMap<String, Vec<String>> {
        let record = ColumnRecord::decode(self.record.clone()).unwrap_or_default();
        record.shown.into_iter().map(|entry| (entry.name, entry.values)).collect()
    }
}

impl StatedColumn {
    /// The column's record, where it had `known` before.
    fn over(&self, column: &ColumnDesc, known: Option<&Kept>) -> Kept {
        let known = known.and_then(|kept| Some((kept.decode(column)?.clone(), kept.shown())));
        let (mut next, mut shown) = known.unwrap_or_default();
        next.null_fraction = self.null_fraction.unwrap_or(next.null_fraction);
        next.width = self.width.unwrap_or(next.width);
        next.distinct = self.distinct.unwrap_or(next.distinct);
        next.common = self.common.clone().unwrap_or(next.common);
        next.bounds = self.bounds.clone().unwrap_or(next.bounds);
        next.correlation = self.correlation.or(next.correlation);
        shown.extend(self.shown.clone());
        let shown = shown.into_iter().map(|(name, values)| ShownRecord { name, values }).collect();
        // A message that follows another one adds its fields to it.
        let mut record = encode_column(&column.ty, &next).to_vec();
        record.extend(ColumnRecord { shown, ..Default::default() }.encode_to_vec());
        Kept::from(Bytes::from(record))
    }
}

impl TableStatistics {
    /// What has to be stored after some statements about a table. Of the columns it has only those that change.
    pub fn stated<'a>(
        known: Option<&TableStatistics>,
        table: &TableDesc,
        statements: impl IntoIterator<Item = &'a Stated>,
    ) -> TableStatistics {
        let mut next = known.cloned().unwrap_or_else(|| TableStatistics::of_rows(-1.0));
        let before = std::mem::take(&mut next.columns);
        let column = |id: ColumnId| table.columns.iter().find(|column| column.id == id);
        next.combinations.retain(|parts| parts.iter().all(|(id, _)| column(*id).is_some()));
        for stated in statements {
            match stated {
                Stated::Size(size) => next.state_size(table, size),
                Stated::Column(id, ty, stated) => {
                    if let Some(column) = column(*id).filter(|column| column.ty.oid() == *ty) {
                        let kept = stated.over(column, next.columns.get(id).or(before.get(id)));
                        next.columns.insert(*id, kept);
                    }
                }
                // A record without a type is that of no column.
                Stated::Cleared(id) => {
                    next.columns.extend(column(*id).map(|_| (*id, Kept::from(Bytes::new()))))
                }
            }
        }
        next
    }

    /// Replaces those numbers of the table, or of one of its indexes, that `size` has.
    pub fn state_size(&mut self, table: &TableDesc, size: &StatedSize) {
        if size.oid == table.id.0 {
            self.rows = size.rows.map_or(self.rows, f64::from);
        }
        let known = self.stated_size(size.oid).cloned().unwrap_or_default();
        let is_index = |oid: u32| table.all_indexes().any(|index| index.oid == oid);
        self.sizes.retain(|other| other.oid != size.oid && (other.oid == table.id.0 || is_index(other.oid)));
        self.sizes.push(StatedSize {
            oid: size.oid,
            rows: size.rows.or(known.rows),
            pages: size.pages.or(known.pages),
            visible_pages: size.visible_pages.or(known.visible_pages),
            frozen_pages: size.frozen_pages.or(known.frozen_pages),
        });
    }

    /// What was stated about the table or one of its indexes, by the last ANALYZE or since.
    pub fn stated_size(&self, oid: u32) -> Option<&StatedSize> {
        self.sizes.iter().find(|size| size.oid == oid)
    }

    /// [`StatedColumn::shown`] of a column.
    pub fn shown(&self, column: ColumnId) -> BTreeMap<String, Vec<String>> {
        self.columns.get(&column).map(Kept::shown).unwrap_or_default()
    }
}
