//! The stored form of the change log. Tags never change.
//!
//! A transaction's log is a sequence of [`Record`]s, each preceded by its length. The sequence is cut into chunks
//! without regard to records, and the rest lies in the [`Head`].
//!
//! Invariant: a transaction's log describes each table before its rows, so a reader needs no catalog.

use bytes::{Buf, Bytes, BytesMut};
use meridian_datum::{Result, SqlError, SqlState};
use prost::{Message, Oneof};

/// The [label](meridian_types::Labels) of a head with a message.
pub(super) const MESSAGE_LABEL: u32 = 0;

/// The label of a head with a record that the publication of this name sends: the name's FNV-1a hash.
pub(super) fn label_of(publication: &str) -> u32 {
    publication.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// The entry by which readers find a transaction. Its version has the commit timestamp. Its labels precede it, in the
/// place of a field with tag 15.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Head {
    /// The common prefix of the chunks' keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) chunks_at: Bytes,
    #[prost(uint64, tag = "2")]
    pub(super) chunks: u64,
    /// The bytes after the last chunk.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) tail: Bytes,
    /// The number of records; 0 where release 0.3 has written the log.
    #[prost(uint64, tag = "135")]
    pub(super) records: u64,
    /// The part of their keys that the [`Apart`] rows have in common.
    #[prost(bytes = "bytes", tag = "210")]
    pub(super) apart_at: Bytes,
    /// The low 32 bits of the transaction's id, if it has one.
    #[prost(fixed32, optional, tag = "400")]
    pub(super) transaction: Option<u32>,
}

/// Stands for a [`Row`] that is stored in its own region, in chunks of its own.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Apart {
    #[prost(string, tag = "1")]
    pub(super) region: String,
    /// The number of its first chunk.
    #[prost(uint64, tag = "2")]
    pub(super) first: u64,
    #[prost(uint64, tag = "3")]
    pub(super) chunks: u64,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Record {
    /// An encoded [`Table`]. Writers and readers compare the bytes, and so encode and decode it once.
    #[prost(bytes = "bytes", tag = "1")]
    Table(Bytes),
    #[prost(message, tag = "2")]
    Row(Row),
    #[prost(message, tag = "3")]
    Truncate(Truncate),
    #[prost(message, tag = "4")]
    Message(LogicalMessage),
    #[prost(message, tag = "210")]
    Apart(Apart),
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 210")]
    record: Option<Record>,
}

/// A table with rows, and the publications that have it.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Table {
    #[prost(uint32, tag = "1")]
    pub(super) id: u32,
    /// The columns that some publication sends. Rows have a value for each.
    #[prost(message, repeated, tag = "2")]
    pub(super) columns: Vec<Column>,
    #[prost(message, repeated, tag = "3")]
    pub(super) shapes: Vec<Shape>,
    #[prost(message, repeated, tag = "4")]
    pub(super) routes: Vec<Route>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Column {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(uint32, tag = "2")]
    pub(super) type_oid: u32,
    #[prost(sint32, tag = "3")]
    pub(super) type_modifier: i32,
    /// The built-in type of the logged values; `None` where they are [rendered](meridian_stream::rendered).
    #[prost(uint32, optional, tag = "4")]
    pub(super) value_oid: Option<u32>,
    /// Empty, as is the name, for the types that every server knows.
    #[prost(string, tag = "5")]
    pub(super) type_schema: String,
    #[prost(string, tag = "6")]
    pub(super) type_name: String,
    /// Only while the database logs all of its tables.
    #[prost(message, optional, tag = "400")]
    pub(super) details: Option<super::details::Details>,
}

/// The table as some subscribers know it: itself or a partitioned table above it, with some of the columns.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Shape {
    #[prost(uint32, tag = "1")]
    pub(super) oid: u32,
    #[prost(string, tag = "2")]
    pub(super) schema: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    /// The number of partitioned tables above this one.
    #[prost(uint32, tag = "4")]
    pub(super) depth: u32,
    /// As in `pg_class.relreplident`.
    #[prost(uint32, tag = "5")]
    pub(super) identity: u32,
    /// Indexes into [`Table::columns`].
    #[prost(uint32, repeated, tag = "6")]
    pub(super) columns: Vec<u32>,
    /// The subset of `columns` in the replica identity.
    #[prost(uint32, repeated, tag = "7")]
    pub(super) key: Vec<u32>,
    /// The hidden column with the row's region, unless `columns` has it. It is sent on request, after the others.
    #[prost(uint32, optional, tag = "240")]
    pub(super) region: Option<u32>,
}

/// One publication of a table.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Route {
    #[prost(string, tag = "1")]
    pub(super) publication: String,
    /// An index into [`Table::shapes`].
    #[prost(uint32, tag = "2")]
    pub(super) shape: u32,
    #[prost(bool, tag = "3")]
    pub(super) truncates: bool,
    /// The publication's id, which a rename keeps; 0 where release 0.3 has written the log.
    #[prost(uint32, tag = "135")]
    pub(super) publication_id: u32,
    /// The [`kind`]s of changes that it does not publish; 0 before version 6 of the cluster.
    #[prost(uint32, tag = "600")]
    pub(super) omitted: u32,
}

/// Bits of [`Row::matches`]: the publication sends the old row, the new row, or its filter has failed.
pub(super) const OLD: u8 = 1;
pub(super) const NEW: u8 = 2;
pub(super) const FAILED: u8 = 4;

/// The bit of [`Route::omitted`] for a change with the old row, the new row or both.
pub(super) fn kind(matches: u8) -> u32 {
    1 << (matches & (OLD | NEW))
}

/// An insert, an update or a delete.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Row {
    #[prost(uint32, tag = "1")]
    pub(super) table: u32,
    /// One byte for each of [`Table::routes`].
    #[prost(bytes = "vec", tag = "2")]
    pub(super) matches: Vec<u8>,
    /// As by [`meridian_datum::encode_values`]. Columns outside of the replica identity are NULL.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) old: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) new: Vec<u8>,
    /// The error of a filter. It stops the publication's subscribers and not the writer, as in PostgreSQL.
    #[prost(string, tag = "5")]
    pub(super) failure: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Truncate {
    /// The published tables with rows.
    #[prost(uint32, repeated, tag = "1")]
    pub(super) tables: Vec<u32>,
    /// All tables of the statement, partitioned ones included.
    #[prost(uint32, repeated, tag = "2")]
    pub(super) emptied: Vec<u32>,
    #[prost(bool, tag = "3")]
    pub(super) restarts_identity: bool,
}

/// The arguments of `pg_logical_emit_message`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LogicalMessage {
    #[prost(bool, tag = "1")]
    pub(super) is_transactional: bool,
    #[prost(string, tag = "2")]
    pub(super) prefix: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) content: Vec<u8>,
}

impl Record {
    pub(super) fn append_to(self, out: &mut BytesMut) {
        Envelope { record: Some(self) }.encode_length_delimited(out).expect("the buffer grows");
    }

    /// The number of records in a whole log.
    pub(super) fn count_in(mut log: &[u8]) -> u64 {
        let mut records = 0;
        while let Ok(length) = prost::decode_length_delimiter(&mut log) {
            log = log.get(length..).unwrap_or_default();
            records += 1;
        }
        records
    }

    /// Takes the first record from `bytes`; `None` while it is incomplete.
    pub(super) fn take_from(bytes: &mut BytesMut) -> Result<Option<Record>> {
        let mut rest = &bytes[..];
        let length = prost::decode_length_delimiter(&mut rest).ok();
        let Some(length) = length.filter(|length| *length <= rest.len()) else { return Ok(None) };
        let envelope = Envelope::decode(&rest[..length]).map_err(damaged)?;
        bytes.advance(bytes.len() - rest.len() + length);
        envelope.record.map(Some).ok_or_else(|| damaged("a record is of an unknown kind"))
    }
}

#[cold]
pub(super) fn damaged(why: impl std::fmt::Display) -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, format!("the change log is damaged: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_frozen_and_may_be_cut_anywhere() {
        let row = Row { table: 9, matches: vec![NEW], new: vec![7], ..Row::default() };
        let message = LogicalMessage { is_transactional: true, prefix: "p".into(), content: vec![0; 300] };
        let records = [Record::Row(row), Record::Message(message)];
        assert_eq!(label_of("a"), 0xe40c_292c);
        let mut log = BytesMut::new();
        records.iter().for_each(|record| record.clone().append_to(&mut log));
        assert_eq!(log[..11], *b"\x0a\x12\x08\x08\x09\x12\x01\x02\x22\x01\x07");
        let (mut unread, mut read) = (BytesMut::new(), Vec::new());
        for byte in log {
            unread.extend([byte]);
            read.extend(Record::take_from(&mut unread).unwrap());
        }
        assert_eq!(read, records);
    }
}
