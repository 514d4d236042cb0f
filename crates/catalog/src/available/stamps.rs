//! The stored form of an available table's hidden column. Tags never change.

use meridian_datum::{Datum, Result, SqlError, SqlState};
use prost::Message;

/// The history that merging needs of one row.
#[derive(Clone, PartialEq, Message)]
pub struct StampsRecord {
    /// A tentative write has changed the row. Committed rows never have this mark.
    #[prost(bool, tag = "1")]
    pub is_tentative: bool,
    /// One entry for each write that still shows in the row.
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<ChangeRecord>,
    /// The concurrent values that columns do not show, in the order of their stamps.
    #[prost(message, repeated, tag = "3")]
    pub siblings: Vec<SiblingRecord>,
    /// The intent of an open available transaction, in the executor's encoding. No stored row has one.
    #[prost(bytes = "vec", tag = "4")]
    pub intent: Vec<u8>,
}

/// The stamp of a write.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct StampRecord {
    /// Nanoseconds of a hybrid clock.
    #[prost(fixed64, tag = "1")]
    pub time: u64,
    /// The writer.
    #[prost(fixed64, tag = "2")]
    pub origin: u64,
}

/// One write's part in a row.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeRecord {
    /// The write.
    #[prost(message, required, tag = "1")]
    pub stamp: StampRecord,
    /// It has inserted the row.
    #[prost(bool, tag = "2")]
    pub inserted: bool,
    /// Ids of the columns that have its values.
    #[prost(uint32, repeated, tag = "3")]
    pub columns: Vec<u32>,
    /// The key with which it has inserted the row; empty while the row has that key. Needs `Gate::Replication6`.
    #[prost(bytes = "vec", tag = "4")]
    pub first_key: Vec<u8>,
}

/// A concurrent value of a column.
#[derive(Clone, PartialEq, Message)]
pub struct SiblingRecord {
    /// The write.
    #[prost(message, required, tag = "1")]
    pub stamp: StampRecord,
    /// The column's id.
    #[prost(uint32, tag = "2")]
    pub column: u32,
    /// A list of one value, as rows are encoded.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
}

impl StampsRecord {
    /// Decodes the column. It is NULL in rows from before their table became available.
    ///
    /// # Errors
    /// XX001 for other bytes.
    pub fn of(column: &Datum) -> Result<StampsRecord> {
        let Datum::Bytea(bytes) = column else { return Ok(StampsRecord::default()) };
        let malformed =
            |e| SqlError::new(SqlState::DATA_CORRUPTED, format!("malformed stamps of a row: {e}"));
        StampsRecord::decode(&bytes[..]).map_err(malformed)
    }
}
