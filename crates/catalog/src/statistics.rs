//! What ANALYZE finds out about tables: it guides the planner, and `pg_stats` shows it.
//!
//! A table has one record, and each of its columns one besides, so that `ANALYZE t (a)` leaves the other columns alone. A
//! snapshot keeps the columns' records as they are stored. A plan decodes those that it asks for, once.

mod import;
mod values;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use meridian_datum::{DataType, Datum, decode_values, encode_values};
use prost::Message;

pub use self::import::{Stated, StatedColumn, StatedSize};
use crate::descriptor::{ColumnDesc, TableDesc};
use crate::ids::ColumnId;
use crate::store::CodecError;

/// Tables with fewer rows are small whatever their statistics say.
const SMALL_ROWS: f64 = 100.0;

/// What is known of a table's contents; guides the planner and nothing else.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct TableStatistics {
    /// Rows, about. It is negative where other things were [stated](Stated), and this was not.
    pub rows: f64,
    /// Distinct values of several columns together, in the order of some index.
    pub groups: Vec<GroupStatistics>,
    /// The version of the catalog that the columns' records are from; 0 without any.
    revision: u64,
    columns: BTreeMap<ColumnId, Kept>,
    /// The most common combinations of each statistics object. Each column has its part of them as its common values.
    combinations: Vec<Vec<(ColumnId, Kept)>>,
    sizes: Vec<StatedSize>,
}

/// How many distinct values some columns have together.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct GroupStatistics {
    /// The columns.
    pub columns: Vec<ColumnId>,
    /// Distinct values, as in [`ColumnStatistics::distinct`].
    pub distinct: f64,
}

/// What is known of a column's values.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ColumnStatistics {
    /// The part of the rows that have NULL.
    pub null_fraction: f64,
    /// Bytes of a value, on average.
    pub width: f64,
    /// Distinct values. A negative number is a part of the rows, for a column that gets new values with new rows.
    pub distinct: f64,
    /// The most common values with the part of the rows that each has, the most common one first.
    pub common: Vec<(Datum, f64)>,
    /// Values that divide the others into parts of as many rows each, ascending.
    pub bounds: Vec<Datum>,
    /// How far the order of the values is that of the primary key: from -1 to 1. `None` for values without an order.
    pub correlation: Option<f64>,
}

impl ColumnStatistics {
    /// Distinct values in a table of so many rows, at least one.
    pub fn distinct_of(&self, rows: f64) -> f64 {
        distinct_of(self.distinct, rows)
    }
}

impl GroupStatistics {
    /// Distinct values in a table of so many rows, at least one.
    pub fn distinct_of(&self, rows: f64) -> f64 {
        distinct_of(self.distinct, rows)
    }
}

fn distinct_of(distinct: f64, rows: f64) -> f64 {
    if distinct < 0.0 { (-distinct * rows).max(1.0) } else { distinct.max(1.0) }
}

/// What a record says, with the oid of the type that it was decoded as: the record outlives a change of the column's type.
type Decoded = OnceLock<(u32, Option<Box<ColumnStatistics>>)>;

/// A column's record as it is stored, and what it says once a plan has asked.
#[derive(Clone, Debug)]
struct Kept {
    record: Bytes,
    decoded: Decoded,
    /// The record with the [`values`] that it lacks, once they are fetched. Later snapshots share it, and may have other
    /// labels for its values.
    whole: Arc<OnceLock<Bytes>>,
    whole_decoded: Decoded,
}

/// The ordinals of columns, each with its value in every combination and that combination's frequency.
type Combinations<'a> = Vec<(usize, &'a [(Datum, f64)])>;

impl Kept {
    fn decode(&self, column: &ColumnDesc) -> Option<&ColumnStatistics> {
        let (record, memo) = match self.whole.get() {
            Some(whole) => (whole, &self.whole_decoded),
            None => (&self.record, &self.decoded),
        };
        let (of, decoded) =
            memo.get_or_init(|| (family(column.ty.oid()), decode_column(&column.ty, record).map(Box::new)));
        decoded.as_deref().filter(|_| *of == family(column.ty.oid()))
    }
}

impl PartialEq for Kept {
    fn eq(&self, other: &Kept) -> bool {
        self.record == other.record
    }
}

impl From<Bytes> for Kept {
    fn from(record: Bytes) -> Kept {
        Kept { record, decoded: OnceLock::new(), whole: Arc::default(), whole_decoded: OnceLock::new() }
    }
}

impl TableStatistics {
    /// Those of a table of which only the rows were counted.
    pub fn of_rows(rows: f64) -> Self {
        TableStatistics { rows, ..TableStatistics::default() }
    }

    /// The same with those of a column.
    #[must_use]
    pub fn with_column(mut self, column: &ColumnDesc, found: &ColumnStatistics) -> Self {
        self.columns.insert(column.id, Kept::from(encode_column(&column.ty, found)));
        self
    }

    /// Those of a column. `None` where there are none, or where the column has got another type since.
    pub fn column(&self, column: &ColumnDesc) -> Option<&ColumnStatistics> {
        self.columns.get(&column.id)?.decode(column)
    }

    /// Adds the most common combinations of values in some columns, with their frequencies.
    pub fn add_combinations(&mut self, columns: &[&ColumnDesc], common: &[(Vec<Datum>, f64)]) {
        let part = |(at, column): (usize, &&ColumnDesc)| {
            let common = common.iter().map(|(row, frequency)| (row[at].clone(), *frequency)).collect();
            (
                column.id,
                Kept::from(encode_column(
                    &column.ty,
                    &ColumnStatistics { common, ..ColumnStatistics::default() },
                )),
            )
        };
        self.combinations.push(columns.iter().enumerate().map(part).collect());
    }

    /// Each list of common combinations, without the columns that were dropped or changed their type since.
    pub fn combinations<'a>(&'a self, table: &'a TableDesc) -> impl Iterator<Item = Combinations<'a>> {
        let part = move |(id, kept): &'a (ColumnId, Kept)| {
            let ordinal = table.columns.iter().position(|column| column.id == *id)?;
            let common = kept.decode(&table.columns[ordinal])?.common.as_slice();
            // Its values may not be fetched yet.
            (!common.is_empty()).then_some((ordinal, common))
        };
        self.combinations.iter().map(move |columns| columns.iter().filter_map(part).collect())
    }

    /// The statistics to store when a conversion has replaced the values of these columns. Each gets a record of no type,
    /// which says nothing.
    #[must_use]
    pub fn forgetting(&self, converted: &[ColumnId]) -> TableStatistics {
        let mut next = self.clone();
        next.columns = converted.iter().map(|id| (*id, Kept::from(Bytes::new()))).collect();
        next.groups.retain(|group| !group.columns.iter().any(|id| converted.contains(id)));
        next.combinations.retain(|parts| !parts.iter().any(|(id, _)| converted.contains(id)));
        next
    }

    /// Whether plans that were made with other statistics of the table are about as good with these.
    pub(crate) fn are_like(&self, other: &TableStatistics) -> bool {
        let (a, b) = (self.rows.max(SMALL_ROWS), other.rows.max(SMALL_ROWS));
        a <= b * 2.0
            && (self.rows < 0.0) == (other.rows < 0.0)
            && b <= a * 2.0
            && self.columns.is_empty() == other.columns.is_empty()
            && self.combinations.len() == other.combinations.len()
    }

    /// The columns' records, to be stored.
    pub(crate) fn records(&self) -> impl Iterator<Item = (ColumnId, Bytes)> + '_ {
        self.columns.iter().map(|(id, kept)| (*id, kept.record.clone()))
    }

    /// The same with a column's stored record.
    pub(crate) fn put_record(&mut self, column: ColumnId, record: Bytes) {
        self.columns.insert(column, Kept::from(record));
    }

    /// Takes over the columns that an older version of the catalog knows, if these are the stored ones.
    pub(crate) fn take_columns(&mut self, known: &TableStatistics) -> bool {
        let is_same = self.revision == known.revision;
        if is_same {
            self.columns = known.columns.clone();
        }
        is_same
    }

    /// Makes plans decode the values again, because a label of their type may have another name.
    pub(crate) fn forget_decoded(&mut self) {
        let combined = self.combinations.iter_mut().flatten().map(|(_, kept)| kept);
        for kept in self.columns.values_mut().chain(combined) {
            (kept.decoded, kept.whole_decoded) = (OnceLock::new(), OnceLock::new());
        }
    }

    /// Changes whenever ANALYZE stores the statistics of columns.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether columns have records of their own in the store.
    pub(crate) fn has_records(&self) -> bool {
        self.revision > 0
    }

    /// Whether anything is known of the columns.
    pub fn has_columns(&self) -> bool {
        !self.columns.is_empty()
    }
}

/// The table's record. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
struct TableRecord {
    #[prost(double, tag = "1")]
    rows: f64,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(message, repeated, tag = "3")]
    groups: Vec<GroupRecord>,
    #[prost(message, repeated, tag = "130")]
    combinations: Vec<CombinationsRecord>,
    #[prost(message, repeated, tag = "316")]
    sizes: Vec<StatedSize>,
}

#[derive(Clone, PartialEq, Message)]
struct CombinationsRecord {
    #[prost(uint32, repeated, tag = "1")]
    columns: Vec<u32>,
    /// A [`ColumnRecord`] for each.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    records: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct GroupRecord {
    #[prost(uint32, repeated, tag = "1")]
    columns: Vec<u32>,
    #[prost(double, tag = "2")]
    distinct: f64,
}

/// A column's record. The tags are frozen; values are encoded as rows have them.
#[derive(Clone, PartialEq, Message)]
struct ColumnRecord {
    #[prost(uint32, tag = "1")]
    type_oid: u32,
    #[prost(double, tag = "2")]
    null_fraction: f64,
    #[prost(double, tag = "3")]
    width: f64,
    #[prost(double, tag = "4")]
    distinct: f64,
    #[prost(bytes = "bytes", tag = "5")]
    common: Bytes,
    #[prost(double, repeated, tag = "6")]
    frequencies: Vec<f64>,
    #[prost(bytes = "bytes", tag = "7")]
    bounds: Bytes,
    #[prost(uint32, tag = "8")]
    bound_count: u32,
    #[prost(double, optional, tag = "9")]
    correlation: Option<f64>,
    #[prost(message, optional, tag = "210")]
    withheld: Option<values::Withheld>,
    #[prost(message, repeated, tag = "317")]
    shown: Vec<import::ShownRecord>,
}

/// The table's record, written by a version of the catalog.
pub(crate) fn encode_table(s: &TableStatistics, version: u64) -> Bytes {
    let groups = s
        .groups
        .iter()
        .map(|g| GroupRecord { columns: g.columns.iter().map(|c| c.0).collect(), distinct: g.distinct });
    let revision = if s.columns.is_empty() { s.revision } else { version };
    let combinations = s.combinations.iter().map(|parts| {
        let (columns, records) = parts.iter().map(|(id, kept)| (id.0, kept.record.clone())).unzip();
        CombinationsRecord { columns, records }
    });
    TableRecord {
        rows: s.rows,
        revision,
        groups: groups.collect(),
        combinations: combinations.collect(),
        sizes: s.sizes.clone(),
    }
    .encode_to_vec()
    .into()
}

/// What the table's record says; its columns have theirs.
pub(crate) fn decode_table(bytes: &[u8]) -> Result<TableStatistics, CodecError> {
    let record = TableRecord::decode(bytes)?;
    let groups = record.groups.into_iter().map(|g| GroupStatistics {
        columns: g.columns.into_iter().map(ColumnId).collect(),
        distinct: g.distinct,
    });
    let (rows, revision, columns) = (record.rows, record.revision, BTreeMap::new());
    let parts = |c: CombinationsRecord| {
        c.columns.into_iter().map(ColumnId).zip(c.records.into_iter().map(Kept::from)).collect()
    };
    let combinations = record.combinations.into_iter().map(parts).collect();
    Ok(TableStatistics {
        rows,
        groups: groups.collect(),
        revision,
        columns,
        combinations,
        sizes: record.sizes,
    })
}

fn encode_column(ty: &DataType, found: &ColumnStatistics) -> Bytes {
    let encoded = |values: &[Datum]| {
        let mut out = Vec::new();
        encode_values(values, &mut out);
        Bytes::from(out)
    };
    let (values, frequencies): (Vec<Datum>, Vec<f64>) = found.common.iter().cloned().unzip();
    let record = ColumnRecord {
        type_oid: ty.oid(),
        null_fraction: found.null_fraction,
        width: found.width,
        distinct: found.distinct,
        common: encoded(&values),
        frequencies,
        bounds: encoded(&found.bounds),
        bound_count: found.bounds.len() as u32,
        correlation: found.correlation,
        withheld: None,
        shown: Vec::new(),
    };
    record.encode_to_vec().into()
}

/// One oid for the types that have the same values, so that the statistics of a widened column stay in use.
fn family(oid: u32) -> u32 {
    let is = |ty: DataType| ty.oid() == oid;
    if is(DataType::Int2) || is(DataType::Int4) {
        DataType::Int8.oid()
    } else if is(DataType::Varchar(None)) {
        DataType::Text.oid()
    } else {
        oid
    }
}

/// A record that can't be read is none: statistics are a help.
fn decode_column(ty: &DataType, bytes: &[u8]) -> Option<ColumnStatistics> {
    let record =
        ColumnRecord::decode(bytes).ok().filter(|record| family(record.type_oid) == family(ty.oid()))?;
    let decoded = |bytes: &Bytes, count: usize| decode_values(bytes, &vec![ty.base(); count]).ok();
    let common = decoded(&record.common, record.frequencies.len())?;
    Some(ColumnStatistics {
        null_fraction: record.null_fraction,
        width: record.width,
        distinct: record.distinct,
        common: common.into_iter().zip(record.frequencies).collect(),
        bounds: decoded(&record.bounds, record.bound_count as usize)?,
        correlation: record.correlation,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::customers;

    #[test]
    fn a_column_reads_as_it_was_written() {
        let table = customers();
        let column = &table.columns[0];
        let found = ColumnStatistics {
            null_fraction: 0.25,
            width: 4.0,
            distinct: -0.5,
            common: vec![(Datum::Int(7), 0.125), (Datum::Int(-1), 0.0625)],
            bounds: vec![Datum::Int(1), Datum::Int(300)],
            correlation: Some(-1.0),
        };
        let known = TableStatistics::of_rows(8.0).with_column(column, &found);
        assert_eq!(known.column(column), Some(&found));
        assert_eq!(known.column(column).unwrap().distinct_of(8.0), 4.0);
        let other = ColumnDesc { ty: DataType::Text, ..column.clone() };
        let fresh = TableStatistics::of_rows(8.0).with_column(column, &found);
        assert_eq!(fresh.column(&other), None, "values of another type say nothing");
    }

    /// Stored records are read for ever: these bytes may not change.
    #[test]
    fn records_are_frozen() {
        let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        let group = GroupStatistics { columns: vec![ColumnId(1), ColumnId(2)], distinct: 2.0 };
        let table = TableStatistics { groups: vec![group], ..TableStatistics::of_rows(1.0) };
        assert_eq!(hex(&encode_table(&table, 9)), "09000000000000f03f1a0d0a020102110000000000000040");
        let found = ColumnStatistics {
            width: 4.0,
            distinct: 1.0,
            common: vec![(Datum::Int(7), 0.5)],
            bounds: vec![Datum::Int(1)],
            ..ColumnStatistics::default()
        };
        assert_eq!(
            hex(&encode_column(&DataType::Int4, &found)),
            "08171900000000000010402100000000000 0f03f2a0301120e3208000000000000e03f3a030112024001"
                .replace(' ', "")
        );
    }

    #[test]
    fn small_changes_leave_plans_as_they_are() {
        let rows = TableStatistics::of_rows;
        assert!(rows(1000.0).are_like(&rows(1900.0)) && rows(0.0).are_like(&rows(150.0)));
        assert!(!rows(1000.0).are_like(&rows(2100.0)) && !rows(1000.0).are_like(&rows(400.0)));
    }
}
