//! The bytes of a write's rows, and of a row's stamps. Tags never change.

use std::collections::BTreeMap;

use meridian_available::merge::{Action, RowStamps};
use meridian_available::{Origin, Stamp};
use meridian_catalog::{ChangeRecord, SiblingRecord, StampRecord, StampsRecord, TableDesc};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, decode_values, encode_values};
use meridian_types::Timestamp;
use prost::Message;

use super::authors::Author;
use super::intent::Upsert;
use super::legend::ColumnRecord;
use super::rights::Right;
use super::steps::Batch;

#[derive(Clone, PartialEq, Message)]
pub(super) struct WriteRecord {
    #[prost(string, tag = "1")]
    pub(super) role: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) rights: Vec<Right>,
    #[prost(message, repeated, tag = "3")]
    pub(super) tables: Vec<TableRecord>,
    /// Needs `Gate::Available4`, like the fields from tag 7 on in the records below.
    #[prost(message, repeated, tag = "4")]
    pub(super) authors: Vec<Author>,
    /// The write has the form [`Guarded`](super::WriteForm::Guarded). Only then has it the next fields.
    #[prost(bool, tag = "5")]
    pub(super) is_guarded: bool,
    /// The oids of the foreign keys under whose NO ACTION the transaction has left children to another parent.
    #[prost(uint32, repeated, tag = "6")]
    pub(super) handed_over: Vec<u32>,
    /// Empty if no table has triggers, or if they would be too large. Each of their tables has a record, perhaps
    /// without rows.
    #[prost(message, repeated, tag = "7")]
    pub(super) batches: Vec<Batch>,
    /// At the origin, an AFTER trigger has run as the role that wrote its row, and not as the role of its moment.
    #[prost(bool, tag = "8")]
    pub(super) keeps_roles: bool,
    /// The position of an author with the role that the transaction had at its end.
    #[prost(uint32, optional, tag = "9")]
    pub(super) last_author: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TableRecord {
    #[prost(uint32, tag = "1")]
    pub(super) id: u32,
    /// The name, for the conflict if the table is dropped.
    #[prost(string, tag = "2")]
    pub(super) name: String,
    /// The id of the hidden column. A table that becomes available again has another one, and perhaps other rules.
    #[prost(uint32, tag = "3")]
    pub(super) stamps: u32,
    /// Columns from this id on were added after the write.
    #[prost(uint32, tag = "4")]
    pub(super) next_column: u32,
    #[prost(message, repeated, tag = "5")]
    pub(super) rows: Vec<RowRecord>,
    /// See [`types_sum`].
    #[prost(fixed32, tag = "6")]
    pub(super) types: u32,
    #[prost(message, repeated, tag = "7")]
    pub(super) columns: Vec<ColumnRecord>,
    /// The [`triggers_sum`](super::sums::triggers_sum) that the actions of foreign keys have passed. Only in a guarded
    /// write.
    #[prost(fixed32, tag = "8")]
    pub(super) triggers: u32,
    /// The generated columns, whose values the rows leave to the turn. Only in a guarded write.
    #[prost(uint32, repeated, tag = "9")]
    pub(super) generated: Vec<u32>,
    /// The columns of the foreign keys that had actions at the origin. Only in a guarded write.
    #[prost(uint32, repeated, tag = "10")]
    pub(super) acting: Vec<u32>,
}

/// Values by column id. Columns that a write leaves alone take no room, however large they are.
pub(super) type Values = BTreeMap<u32, Vec<u8>>;

#[derive(Clone, PartialEq, Message)]
pub(super) struct RowRecord {
    #[prost(btree_map = "uint32, bytes", tag = "1")]
    pub(super) key: Values,
    /// The stamps of the old row, without the values of siblings.
    #[prost(message, optional, tag = "2")]
    pub(super) seen: Option<StampsRecord>,
    /// The old values of columns whose rules combine values.
    #[prost(btree_map = "uint32, bytes", tag = "3")]
    pub(super) old: Values,
    #[prost(btree_map = "uint32, bytes", tag = "4")]
    pub(super) new: Values,
    #[prost(bool, tag = "5")]
    pub(super) deletes: bool,
    #[prost(bool, tag = "6")]
    pub(super) inserts: bool,
    /// Positions among the write's authors.
    #[prost(uint32, repeated, tag = "7")]
    pub(super) authors: Vec<u32>,
    /// The new key of an update that changes it.
    #[prost(btree_map = "uint32, bytes", tag = "8")]
    pub(super) moves_to: Values,
    /// `None` for a plain insertion.
    #[prost(message, optional, tag = "9")]
    pub(super) upsert: Option<Upsert>,
    /// The table has triggers for this action, and triggers have written rows of the write.
    #[prost(bool, tag = "10")]
    pub(super) has_triggered: bool,
    /// The [`combined_sum`](super::Stamping::combined_sum) of the old row. Only in a guarded write.
    #[prost(fixed32, optional, tag = "11")]
    pub(super) combined: Option<u32>,
}

impl WriteRecord {
    pub(super) fn of(bytes: &[u8]) -> Result<WriteRecord> {
        WriteRecord::decode(bytes)
            .map_err(|e| SqlError::new(SqlState::DATA_CORRUPTED, format!("malformed write: {e}")))
    }
}

impl RowRecord {
    /// The new values; `None` if the write leaves no row at the key.
    pub(super) fn values_left(&self) -> Option<&Values> {
        (self.inserts || !self.deletes).then_some(&self.new)
    }

    pub(super) fn action(&self) -> Action {
        match (self.deletes, self.inserts) {
            (false, false) => Action::Update,
            (false, true) => Action::Insert,
            (true, false) => Action::Delete,
            (true, true) => Action::Replace,
        }
    }
}

pub(super) fn value_bytes(value: &Datum) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_values(std::slice::from_ref(value), &mut bytes);
    bytes
}

pub(super) fn value_of(bytes: &[u8], ty: &DataType) -> Result<Datum> {
    let decode = |ty: &DataType| {
        decode_values(bytes, std::slice::from_ref(ty)).map(|mut one| one.pop().unwrap_or_default())
    };
    let value = decode(ty)?;
    // Fields are encoded by position. Release 0.3 could drop an attribute while such a value was tentative.
    if let Datum::Record(fields) = &value
        && ty.is_composite()
        && (value_bytes(&value).len() < bytes.len()
            || matches!(decode(&DataType::Record), Ok(Datum::Record(written)) if written.len() > fields.len()))
    {
        let message = format!("type {ty} has lost an attribute since the write");
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    Ok(value)
}

/// Decodes the hidden column of a row.
pub(super) fn stamps_in(column: &Datum) -> Result<RowStamps> {
    StampsRecord::of(column).map(stamps_of)
}

pub(super) fn stamps_of(record: StampsRecord) -> RowStamps {
    let stamp = |s: StampRecord| Stamp { at: Timestamp::from_nanos(s.time), origin: Origin(s.origin) };
    let mut stamps = RowStamps::default();
    for change in &record.changes {
        stamps.born.extend(change.inserted.then_some(stamp(change.stamp)));
        if !change.first_key.is_empty() {
            stamps.first_keys.insert(stamp(change.stamp), change.first_key.clone());
        }
        stamps.columns.extend(change.columns.iter().map(|column| (*column, stamp(change.stamp))));
    }
    // The row is older than its table's availability.
    if stamps.born.is_empty() {
        stamps.born.insert(Stamp::default());
    }
    stamps.siblings = record.siblings.into_iter().map(|s| ((s.column, stamp(s.stamp)), s.value)).collect();
    stamps
}

/// Encodes the hidden column of a row.
pub(super) fn stamps_value(stamps: RowStamps, is_tentative: bool) -> Datum {
    let stored = |s: Stamp| StampRecord { time: s.at.as_nanos(), origin: s.origin.0 };
    let mut writes: BTreeMap<Stamp, Vec<u32>> =
        stamps.born.iter().map(|stamp| (*stamp, Vec::new())).collect();
    for (column, stamp) in stamps.columns {
        writes.entry(stamp).or_default().push(column);
    }
    let change = |(s, columns)| ChangeRecord {
        stamp: stored(s),
        inserted: stamps.born.contains(&s),
        columns,
        first_key: stamps.first_keys.get(&s).cloned().unwrap_or_default(),
    };
    let sibling = |((column, s), value)| SiblingRecord { stamp: stored(s), column, value };
    let record = StampsRecord {
        is_tentative,
        changes: writes.into_iter().map(change).collect(),
        siblings: stamps.siblings.into_iter().map(sibling).collect(),
        intent: Vec::new(),
    };
    Datum::bytea(record.encode_to_vec())
}

impl TableRecord {
    /// `true` if the table has been available ever since the write.
    pub(super) fn fits(&self, table: &TableDesc) -> bool {
        table.stamps_ordinal().is_some_and(|at| table.columns[at].id.0 == self.stamps)
    }

    /// 55000 if a column has lost the expression that was to compute its values.
    pub(super) fn check_generated(&self, table: &TableDesc) -> Result<()> {
        let lost = table.columns.iter().find(|c| !c.generated && self.generated.contains(&c.id.0));
        let Some(column) = lost.filter(|_| self.rows.iter().any(|row| row.values_left().is_some())) else {
            return Ok(());
        };
        let message = format!("column \"{}\" has ceased to be generated since the write", column.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }
}

/// A checksum of the types of the columns below `next_column`. While it stays, a write's values can be decoded.
pub(super) fn types_sum(table: &TableDesc, next_column: u32) -> u32 {
    let known = table.columns.iter().filter(|column| !column.hidden && column.id.0 < next_column);
    known.fold(0, |sum, column| crc32c::crc32c_append(sum, &column.ty.oid().to_be_bytes()))
}
