//! Descriptors as bytes: protobuf messages whose tags are frozen.
//!
//! The messages are written by hand rather than generated, so that a conversion is total both ways and a field that is
//! added to a descriptor does not compile until it has a tag here. Enumerations have explicit ordinals, of which 0 is
//! never one: a missing field is an error and not the first variant.

mod table;

use std::collections::BTreeSet;

use bytes::Bytes;
use meridian_datum::{DataType, SqlError};
use meridian_tuning::tunable;
use meridian_types::{Timestamp, Version};
use prost::Message;

use self::table::{TableRecord, table_desc, table_record};
use crate::descriptor::{DatabaseDesc, SchemaDesc, TableDesc};
use crate::ids::{DatabaseId, FIRST_USER_OID, IndexId, SchemaId};
use crate::notes::NotesRecord;
use crate::object::{Object, ObjectRecord};
use crate::store::{CatalogVersion, ObjectKind};

/// The form of the records. A reader refuses any other.
const FORMAT: u32 = 1;

/// Any descriptor.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Descriptor {
    Database(DatabaseDesc),
    Schema(SchemaDesc),
    Table(Box<TableDesc>),
    Object(Object),
}

/// What could not be understood.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("{0}")]
    Protobuf(#[from] prost::DecodeError),
    #[error("format {0} is not known")]
    Format(u32),
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("what is missing: {0}")]
    Missed(#[from] SqlError),
    #[error("{field} has the unknown value {value}")]
    Unknown { field: &'static str, value: u64 },
}

#[derive(Clone, PartialEq, Message)]
struct DescriptorRecord {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(message, optional, tag = "2")]
    database: Option<DatabaseRecord>,
    #[prost(message, optional, tag = "3")]
    schema: Option<SchemaRecord>,
    #[prost(message, optional, boxed, tag = "4")]
    table: Option<Box<TableRecord>>,
    /// The version of the catalog that has written it; absent (0) in records from before that was noted.
    #[prost(uint64, tag = "5")]
    changed: u64,
    #[prost(message, optional, boxed, tag = "6")]
    object: Option<Box<ObjectRecord>>,
}

#[derive(Clone, PartialEq, Message)]
struct DatabaseRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    owner: String,
    #[prost(message, optional, tag = "4")]
    notes: Option<NotesRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct SchemaRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    database: u32,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    owner: String,
    #[prost(message, optional, tag = "5")]
    notes: Option<NotesRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct NameRecord {
    #[prost(uint32, tag = "1")]
    descriptor: u32,
    /// The index of that table; absent when the name is the descriptor's own.
    #[prost(uint32, optional, tag = "2")]
    index: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct VersionRecord {
    #[prost(uint64, tag = "1")]
    version: u64,
    /// Absent (0) for a version that took effect with its commit.
    #[prost(fixed64, tag = "2")]
    valid_from: u64,
    #[prost(fixed64, tag = "3")]
    before: u64,
    /// The changes of the last versions, the oldest first. Each is an encoded [`ChangesRecord`].
    #[prost(bytes = "bytes", repeated, tag = "4")]
    changes: Vec<Bytes>,
    #[prost(bool, tag = "5")]
    logs_changes: bool,
    /// Absent before cluster version 4.
    #[prost(uint32, optional, tag = "110")]
    cluster: Option<u32>,
}

/// The descriptors and statistics that a version has changed.
#[derive(Clone, PartialEq, Message)]
struct ChangesRecord {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(uint32, repeated, tag = "2")]
    ids: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct FenceRecord {
    #[prost(fixed64, tag = "1")]
    at: u64,
}

impl TableDesc {
    /// The stored form, for a node that reads the table without a catalog.
    pub fn into_bytes(self) -> Bytes {
        Descriptor::Table(Box::new(self)).encode(0)
    }

    /// Clamps its timestamps to `now`, after a time shift. Returns `true` if one was later.
    pub fn clamp_times(&mut self, now: Timestamp) -> bool {
        let is_later = self.valid_from > now || self.dropped_at > Some(now);
        self.valid_from = self.valid_from.min(now);
        self.dropped_at = self.dropped_at.map(|at| at.min(now));
        is_later
    }

    /// The inverse of [`TableDesc::into_bytes`]. Users' types stay unresolved.
    pub fn from_bytes(bytes: &[u8]) -> Option<TableDesc> {
        match Descriptor::decode(bytes) {
            Ok(Descriptor::Table(table)) => Some(*table),
            _ => None,
        }
    }
}

impl Descriptor {
    /// The object identifier under which it is stored.
    pub(crate) fn id(&self) -> u32 {
        match self {
            Descriptor::Database(d) => d.id.0,
            Descriptor::Schema(s) => s.id.0,
            Descriptor::Table(t) => t.id.0,
            Descriptor::Object(o) => o.id().0,
        }
    }

    /// The parent under whose names it has its own; `None` for databases and dropped tables.
    pub(crate) fn home(&self) -> Option<(ObjectKind, u32)> {
        match self {
            Descriptor::Database(_) => None,
            Descriptor::Schema(s) => Some((ObjectKind::Database, s.database.0)),
            Descriptor::Table(t) => t.dropped_at.is_none().then_some((ObjectKind::Schema, t.schema.0)),
            Descriptor::Object(o) => Some(match o.database() {
                Some(database) => (ObjectKind::Database, database.0),
                None => (ObjectKind::Schema, o.head().schema.0),
            }),
        }
    }

    /// The record as a version of the catalog writes it.
    pub(crate) fn encode(&self, changed: u64) -> Bytes {
        let mut record = DescriptorRecord { format: FORMAT, changed, ..Default::default() };
        match self {
            Descriptor::Database(d) => {
                record.database = Some(DatabaseRecord {
                    id: d.id.0,
                    name: d.name.clone(),
                    owner: d.owner.clone(),
                    notes: NotesRecord::of(&d.notes),
                });
            }
            Descriptor::Schema(s) => {
                record.schema = Some(SchemaRecord {
                    id: s.id.0,
                    database: s.database.0,
                    name: s.name.clone(),
                    owner: s.owner.clone(),
                    notes: NotesRecord::of(&s.notes),
                });
            }
            Descriptor::Table(t) => {
                t.assert_invariants();
                record.table = Some(Box::new(table_record(t)));
            }
            Descriptor::Object(o) => record.object = Some(Box::new(ObjectRecord::of(o))),
        }
        record.encode_to_vec().into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Descriptor, CodecError> {
        Ok(Self::decode_changed(bytes)?.0)
    }

    /// A descriptor with the version of the catalog that has written it.
    pub(crate) fn decode_changed(bytes: &[u8]) -> Result<(Descriptor, u64), CodecError> {
        let record = DescriptorRecord::decode(bytes)?;
        if record.format != FORMAT {
            return Err(CodecError::Format(record.format));
        }
        let changed = record.changed;
        let descriptor = match (record.database, record.schema, record.table, record.object) {
            (Some(d), None, None, None) => Ok(Descriptor::Database(DatabaseDesc {
                id: DatabaseId(d.id),
                name: d.name,
                owner: d.owner,
                notes: NotesRecord::notes(d.notes)?,
            })),
            (None, Some(s), None, None) => Ok(Descriptor::Schema(SchemaDesc {
                id: SchemaId(s.id),
                database: DatabaseId(s.database),
                name: s.name,
                owner: s.owner,
                notes: NotesRecord::notes(s.notes)?,
            })),
            (None, None, Some(t), None) => Ok(Descriptor::Table(Box::new(table_desc(*t)?))),
            (None, None, None, Some(o)) => Ok(Descriptor::Object(o.object()?)),
            _ => Err(CodecError::Missing("the one descriptor")),
        };
        Ok((descriptor?, changed))
    }
}

/// The type that a record names. What a user's type is the snapshot finds out, which knows all descriptors.
pub(crate) fn data_type(oid: u32, modifier: i32) -> Result<DataType, CodecError> {
    match DataType::from_oid(oid, modifier) {
        Some(ty) => Ok(ty),
        None if oid >= FIRST_USER_OID => Ok(DataType::unresolved(oid)),
        None => DataType::polymorphic_with(oid)
            .or_else(|| meridian_datum::commit_timestamp::type_with(oid))
            .or_else(|| crate::system_row_type(oid, Default::default()))
            .ok_or(CodecError::Unknown { field: "type", value: u64::from(oid) }),
    }
}

/// The record of a table that is only compared, and so need not keep its invariants.
pub(super) fn encode_compared(table: &TableDesc) -> Bytes {
    table_record(table).encode_to_vec().into()
}

/// What a name stands for, as stored beside it.
pub(crate) fn encode_name(descriptor: u32, index: Option<IndexId>) -> Bytes {
    NameRecord { descriptor, index: index.map(|i| i.0) }.encode_to_vec().into()
}

tunable! {
    /// Ids of changed objects that the record of the version holds: 16 KB. A node that has missed more reads everything.
    const CHANGES_MAX: usize = 4_096, small = 8;
    /// Versions that it holds. Each change decodes the record several times, and a node that answers misses few versions.
    const VERSIONS_MAX: usize = 32, small = 2;
}

/// What the last versions of the catalog have changed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Changes(Vec<(u64, Vec<u32>)>);

impl Changes {
    /// A version has changed these objects. The oldest versions are forgotten where there is no room.
    pub(crate) fn note(&mut self, version: u64, ids: Vec<u32>) {
        self.0.push((version, ids));
        let mut room = CHANGES_MAX.get();
        let kept = self.0.iter().rev().take(VERSIONS_MAX.cap(self.0.len())).take_while(|(_, ids)| {
            let needed = ids.len() + 2;
            let fits = needed <= room;
            if !fits {
                CHANGES_MAX.note_crossing();
            }
            room -= needed.min(room);
            fits
        });
        let forgotten = self.0.len() - kept.count();
        self.0.drain(..forgotten);
    }

    /// The objects that were changed after one version, up to and with another. `None` where some of it is forgotten.
    pub(crate) fn between(&self, known: u64, newest: u64) -> Option<BTreeSet<u32>> {
        let missed = || self.0.iter().filter(|(version, _)| (known + 1..=newest).contains(version));
        if newest < known {
            return None;
        }
        let is_whole = missed().map(|(version, _)| *version).eq(known + 1..=newest);
        is_whole.then(|| missed().flat_map(|(_, ids)| ids.iter().copied()).collect())
    }
}

pub(crate) fn encode_version(v: CatalogVersion, changes: &Changes) -> Bytes {
    let changes =
        changes.0.iter().map(|(version, ids)| ChangesRecord { version: *version, ids: ids.clone() });
    let record = VersionRecord {
        version: v.version,
        valid_from: v.valid_from.as_nanos(),
        before: v.before.as_nanos(),
        changes: changes.map(|record| record.encode_to_vec().into()).collect(),
        logs_changes: v.logs_changes,
        cluster: (v.cluster != Version::FIRST).then_some(v.cluster.get()),
    };
    record.encode_to_vec().into()
}

impl VersionRecord {
    fn head(&self) -> CatalogVersion {
        CatalogVersion {
            version: self.version,
            valid_from: Timestamp::from_nanos(self.valid_from),
            before: Timestamp::from_nanos(self.before),
            logs_changes: self.logs_changes,
            cluster: self.cluster.map_or(Version::FIRST, Version::new),
        }
    }
}

/// Leaves the changes encoded, because each statement of a migration reads the version.
pub(crate) fn decode_version_alone(bytes: Bytes) -> Result<CatalogVersion, CodecError> {
    Ok(VersionRecord::decode(bytes)?.head())
}

pub(crate) fn decode_version(bytes: &[u8]) -> Result<(CatalogVersion, Changes), CodecError> {
    let record = VersionRecord::decode(Bytes::copy_from_slice(bytes))?;
    let changes =
        record.changes.iter().map(|bytes| ChangesRecord::decode(&bytes[..]).map(|c| (c.version, c.ids)));
    Ok((record.head(), Changes(changes.collect::<Result<_, _>>()?)))
}

/// A stored descriptor whose timestamps are clamped to `now`.
pub(crate) fn clamp_descriptor(bytes: Bytes, now: Timestamp) -> Result<Bytes, CodecError> {
    let changed = DescriptorRecord::decode(&bytes[..])?.changed;
    let Descriptor::Table(mut table) = Descriptor::decode(&bytes)? else { return Ok(bytes) };
    Ok(if table.clamp_times(now) { Descriptor::Table(table).encode(changed) } else { bytes })
}

pub(crate) fn encode_fence(at: Timestamp) -> Bytes {
    FenceRecord { at: at.as_nanos() }.encode_to_vec().into()
}

pub(crate) fn decode_fence(bytes: &[u8]) -> Result<Timestamp, CodecError> {
    Ok(Timestamp::from_nanos(FenceRecord::decode(bytes)?.at))
}
