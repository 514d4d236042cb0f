//! The stored form of a table descriptor: columns, indexes, constraints and successor. Tags never change.

use bytes::Bytes;
use meridian_datum::PostgresVersion;
use meridian_datum::plain::near::Lists;
use meridian_types::Timestamp;
use prost::Message;

use super::{CodecError, data_type};
use crate::access_method::{AccessMethod, NearDesc};
use crate::collation::KeyCollationRecord;
use crate::descriptor::{
    CheckDesc, ColumnDesc, Direction, Excluded, ExpressionDesc, Identity, IndexColumn, IndexDesc, IndexState,
    Interleave, TableDesc,
};
use crate::foreign_key::{ForeignKeyRecord, Timing};
use crate::ids::{ColumnId, IndexId, SchemaId, TableId};
use crate::not_null::NotNullRecord;
use crate::notes::NotesRecord;
use crate::object::MaterializedRecord;
use crate::partition::{PartitionRecord, PartitioningRecord};
use crate::row_region::RowRegionRecord;
use crate::scaffold::ScaffoldRecord;
use crate::successor::{Source, Successor};
use crate::types::{kept_bytes, kept_value};

#[derive(Clone, PartialEq, Message)]
pub(super) struct TableRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    storage: u32,
    #[prost(uint32, tag = "3")]
    schema: u32,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(string, tag = "5")]
    owner: String,
    #[prost(message, repeated, tag = "6")]
    columns: Vec<ColumnRecord>,
    #[prost(message, optional, tag = "7")]
    primary: Option<IndexRecord>,
    #[prost(message, repeated, tag = "8")]
    indexes: Vec<IndexRecord>,
    #[prost(message, repeated, tag = "9")]
    checks: Vec<CheckRecord>,
    #[prost(message, optional, tag = "10")]
    interleave: Option<InterleaveRecord>,
    #[prost(message, repeated, tag = "11")]
    storage_parameters: Vec<ParameterRecord>,
    #[prost(uint32, tag = "12")]
    next_column: u32,
    #[prost(uint32, tag = "13")]
    next_index: u32,
    #[prost(uint64, tag = "14")]
    version: u64,
    #[prost(fixed64, tag = "15")]
    valid_from: u64,
    #[prost(fixed64, optional, tag = "16")]
    dropped_at: Option<u64>,
    #[prost(message, optional, boxed, tag = "17")]
    successor: Option<Box<SuccessorRecord>>,
    #[prost(message, optional, tag = "70")]
    scaffold: Option<ScaffoldRecord>,
    #[prost(message, optional, tag = "18")]
    notes: Option<NotesRecord>,
    #[prost(uint64, tag = "19")]
    quiet_changes: u64,
    #[prost(message, repeated, tag = "20")]
    foreign_keys: Vec<ForeignKeyRecord>,
    #[prost(message, optional, tag = "30")]
    materialized: Option<MaterializedRecord>,
    #[prost(message, optional, tag = "31")]
    partition: Option<PartitionRecord>,
    #[prost(message, optional, tag = "32")]
    partitioning: Option<PartitioningRecord>,
    #[prost(message, optional, tag = "230")]
    row_region: Option<RowRegionRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct SuccessorRecord {
    #[prost(message, optional, boxed, tag = "1")]
    table: Option<Box<TableRecord>>,
    #[prost(message, repeated, tag = "2")]
    sources: Vec<SourceRecord>,
    #[prost(string, repeated, tag = "3")]
    checks: Vec<String>,
    #[prost(string, tag = "4")]
    time_zone: String,
    #[prost(string, tag = "5")]
    date_style: String,
    #[prost(sint64, tag = "6")]
    now: i64,
    #[prost(fixed64, tag = "7")]
    seed: u64,
    #[prost(bool, tag = "8")]
    is_of_18: bool,
}

#[derive(Clone, PartialEq, Message)]
struct SourceRecord {
    /// 1 the same column, 2 a text, 3 the default, 4 a value, 170 the text of a ROW, 320 the generation expression.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(string, tag = "2")]
    text: String,
    /// A list of one value, as rows are encoded.
    #[prost(bytes = "vec", tag = "3")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct ColumnRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    /// `pg_type.oid`.
    #[prost(uint32, tag = "3")]
    type_oid: u32,
    /// `pg_attribute.atttypmod`.
    #[prost(sint32, tag = "4")]
    type_modifier: i32,
    #[prost(bool, tag = "5")]
    nullable: bool,
    #[prost(string, optional, tag = "6")]
    default: Option<String>,
    /// 0 none, 1 always, 2 by default.
    #[prost(uint32, tag = "7")]
    identity: u32,
    #[prost(bool, tag = "8")]
    hidden: bool,
    /// A list of one value, as rows are encoded.
    #[prost(bytes = "vec", optional, tag = "9")]
    missing: Option<Vec<u8>>,
    #[prost(bool, tag = "10")]
    refuses_null: bool,
    #[prost(bool, tag = "11")]
    generated: bool,
    #[prost(bool, tag = "320")]
    is_virtual: bool,
    #[prost(message, optional, tag = "321")]
    not_null: Option<NotNullRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct IndexRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    oid: u32,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(bool, tag = "4")]
    unique: bool,
    #[prost(uint32, optional, tag = "5")]
    constraint_oid: Option<u32>,
    #[prost(message, repeated, tag = "6")]
    columns: Vec<IndexColumnRecord>,
    #[prost(uint32, repeated, tag = "7")]
    storing: Vec<u32>,
    /// 1 write only, 2 public, 3 delete only.
    #[prost(uint32, tag = "8")]
    state: u32,
    #[prost(string, optional, tag = "9")]
    predicate: Option<String>,
    #[prost(message, repeated, tag = "10")]
    expressions: Vec<ExpressionRecord>,
    #[prost(bool, tag = "11")]
    is_internal: bool,
    /// 0 btree, 1 gin, 2 gist, 3 hnsw, 4 ivfflat.
    #[prost(uint32, tag = "12")]
    method: u32,
    #[prost(uint32, tag = "13")]
    buckets: u32,
    /// 0 nothing, 1 equal rows, 2 rows whose last columns overlap. From 320, a key WITHOUT OVERLAPS:
    /// plus 1 for the primary key, plus 2 for multiranges. 324 a deferrable primary key.
    #[prost(uint32, tag = "14")]
    excluded: u32,
    /// The operator of each column, where `excluded` is 135.
    #[prost(string, repeated, tag = "135")]
    operators: Vec<String>,
    /// Of an exclusion: 0 is not deferrable, 1 deferrable, 2 deferred.
    #[prost(uint32, tag = "18")]
    timing: u32,
    #[prost(bool, tag = "15")]
    nulls_equal: bool,
    #[prost(bool, tag = "230")]
    is_global: bool,
    #[prost(uint32, optional, tag = "240")]
    family: Option<u32>,
    #[prost(uint32, tag = "241")]
    tenant_columns: u32,
    #[prost(bytes = "bytes", optional, tag = "16")]
    lists: Option<Bytes>,
    #[prost(uint32, optional, tag = "17")]
    said_lists: Option<u32>,
    #[prost(btree_map = "string, string", tag = "60")]
    settings: std::collections::BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
struct ExpressionRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    text: String,
    #[prost(uint32, tag = "4")]
    type_oid: u32,
    #[prost(int32, tag = "5")]
    type_modifier: i32,
    #[prost(bool, tag = "6")]
    is_call: bool,
}

#[derive(Clone, PartialEq, Message)]
struct IndexColumnRecord {
    #[prost(uint32, tag = "1")]
    column: u32,
    /// 1 ascending, 2 descending.
    #[prost(uint32, tag = "2")]
    direction: u32,
    #[prost(uint32, optional, tag = "3")]
    class: Option<u32>,
    #[prost(bool, tag = "4")]
    nulls_apart: bool,
    #[prost(message, optional, tag = "115")]
    collation: Option<KeyCollationRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct CheckRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    expr: String,
    #[prost(bool, tag = "4")]
    validated: bool,
    #[prost(bool, tag = "320")]
    not_enforced: bool,
}

#[derive(Clone, PartialEq, Message)]
struct InterleaveRecord {
    #[prost(uint32, tag = "1")]
    parent: u32,
    #[prost(uint32, tag = "2")]
    shared_columns: u32,
    #[prost(bool, tag = "3")]
    cascade: bool,
}

#[derive(Clone, PartialEq, Message)]
struct ParameterRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

pub(super) fn table_record(t: &TableDesc) -> TableRecord {
    TableRecord {
        id: t.id.0,
        storage: t.storage.0,
        schema: t.schema.0,
        name: t.name.clone(),
        owner: t.owner.clone(),
        columns: t.columns.iter().map(column_record).collect(),
        primary: Some(index_record(&t.primary)),
        indexes: t.indexes.iter().map(index_record).collect(),
        checks: t
            .checks
            .iter()
            .map(|c| CheckRecord {
                oid: c.oid,
                name: c.name.clone(),
                expr: c.expr.clone(),
                validated: c.validated,
                not_enforced: !c.enforced,
            })
            .collect(),
        interleave: t.interleave.map(|i| InterleaveRecord {
            parent: i.parent.0,
            shared_columns: u32::try_from(i.shared_columns).expect("a key has few columns"),
            cascade: i.cascade,
        }),
        storage_parameters: t
            .storage_parameters
            .iter()
            .map(|(name, value)| ParameterRecord { name: name.clone(), value: value.clone() })
            .collect(),
        next_column: t.next_column,
        next_index: t.next_index,
        version: t.version,
        valid_from: t.valid_from.as_nanos(),
        dropped_at: t.dropped_at.map(Timestamp::as_nanos),
        successor: t.successor.as_deref().map(|s| Box::new(successor_record(s))),
        scaffold: t.scaffold.as_deref().map(ScaffoldRecord::of),
        notes: NotesRecord::of(&t.notes),
        quiet_changes: t.quiet_changes,
        foreign_keys: t.foreign_keys.iter().map(ForeignKeyRecord::of).collect(),
        materialized: t.materialized.as_deref().map(MaterializedRecord::of),
        partition: t.partition.as_deref().map(PartitionRecord::of),
        partitioning: t.partitioning.as_deref().map(PartitioningRecord::of),
        row_region: t.row_region.as_ref().map(RowRegionRecord::of),
    }
}

fn successor_record(s: &Successor) -> SuccessorRecord {
    SuccessorRecord {
        table: Some(Box::new(table_record(&s.table))),
        sources: s.sources.iter().zip(&s.table.columns).map(source_record).collect(),
        checks: s.checks.clone(),
        time_zone: s.time_zone.clone(),
        date_style: s.date_style.clone(),
        now: s.now,
        seed: s.seed,
        is_of_18: s.postgres_version.is_18(),
    }
}

fn source_record((source, column): (&Source, &ColumnDesc)) -> SourceRecord {
    let (kind, text, value) = match source {
        Source::Same => (1, String::new(), Vec::new()),
        Source::Using(text) => (2, text.clone(), Vec::new()),
        Source::Fields(text) => (170, text.clone(), Vec::new()),
        Source::Generated => (320, String::new(), Vec::new()),
        Source::Default => (3, String::new(), Vec::new()),
        Source::Value(value) => (4, String::new(), kept_bytes(value, &column.ty)),
    };
    SourceRecord { kind, text, value }
}

fn successor(s: SuccessorRecord) -> Result<Successor, CodecError> {
    let table = table_desc(*s.table.ok_or(CodecError::Missing("the successor's table"))?)?;
    let source = |(source, column): (SourceRecord, &ColumnDesc)| {
        Ok(match source.kind {
            1 => Source::Same,
            2 => Source::Using(source.text),
            170 => Source::Fields(source.text),
            3 => Source::Default,
            320 => Source::Generated,
            4 => {
                let value = kept_value(&source.value, &column.ty)?;
                Source::Value(value.ok_or(CodecError::Missing("the value of a column"))?)
            }
            value => return Err(CodecError::Unknown { field: "source", value: u64::from(value) }),
        })
    };
    Ok(Successor {
        sources: s.sources.into_iter().zip(&table.columns).map(source).collect::<Result<_, CodecError>>()?,
        table,
        checks: s.checks,
        time_zone: s.time_zone,
        date_style: s.date_style,
        postgres_version: if s.is_of_18 { PostgresVersion::V18 } else { PostgresVersion::V15 },
        now: s.now,
        seed: s.seed,
        memo: Default::default(),
    })
}

fn column_record(c: &ColumnDesc) -> ColumnRecord {
    ColumnRecord {
        id: c.id.0,
        name: c.name.clone(),
        type_oid: c.ty.oid(),
        type_modifier: c.ty.type_modifier(),
        nullable: c.nullable,
        refuses_null: c.refuses_null,
        default: c.default.clone(),
        identity: match c.identity {
            None => 0,
            Some(Identity::Always) => 1,
            Some(Identity::ByDefault) => 2,
        },
        generated: c.generated,
        is_virtual: c.is_virtual,
        not_null: c.not_null.as_ref().map(NotNullRecord::of),
        hidden: c.hidden,
        missing: c.missing.as_ref().map(|value| kept_bytes(value, &c.ty)),
    }
}

fn index_record(i: &IndexDesc) -> IndexRecord {
    IndexRecord {
        id: i.id.0,
        oid: i.oid,
        name: i.name.clone(),
        unique: i.unique,
        constraint_oid: i.constraint_oid,
        columns: i
            .columns
            .iter()
            .map(|c| IndexColumnRecord {
                column: c.column.0,
                direction: match c.direction {
                    Direction::Ascending => 1,
                    Direction::Descending => 2,
                },
                class: c.class,
                nulls_apart: c.nulls_apart,
                collation: c.collation.map(KeyCollationRecord::of),
            })
            .collect(),
        storing: i.storing.iter().map(|c| c.0).collect(),
        state: match i.state {
            IndexState::WriteOnly => 1,
            IndexState::Public => 2,
            IndexState::DeleteOnly => 3,
        },
        predicate: i.predicate.clone(),
        settings: i.settings.0.clone(),
        expressions: i.expressions.iter().map(expression_record).collect(),
        is_internal: i.is_internal,
        method: match i.method {
            AccessMethod::Btree => 0,
            AccessMethod::Gin => 1,
            AccessMethod::Gist => 2,
            AccessMethod::Hnsw => 3,
            AccessMethod::Ivfflat => 4,
            AccessMethod::SpGist => 5,
            AccessMethod::Hash => 6,
            AccessMethod::Brin => 7,
            AccessMethod::Bloom => 135,
        },
        buckets: i.buckets,
        is_global: i.is_global,
        family: i.family.map(|family| family.id.0),
        tenant_columns: i.family.map_or(0, |family| family.tenant_columns as u32),
        timing: match i.timing() {
            Timing::Immediate => 0,
            Timing::Deferrable => 1,
            Timing::Deferred => 2,
        },
        excluded: match i.excluded {
            None => 0,
            Some(Excluded::Equal(_)) => 1,
            Some(Excluded::Overlapping(_)) => 2,
            Some(Excluded::Duplicate(_)) => 3,
            Some(Excluded::DuplicateKey(_)) => 324,
            Some(Excluded::Operators(..)) => 135,
            Some(Excluded::Temporal { is_primary, is_multirange, .. }) => {
                320 + u32::from(is_primary) + 2 * u32::from(is_multirange)
            }
        },
        operators: match i.excluded {
            Some(Excluded::Operators(_, all)) => {
                (0..i.columns.len()).map(|at| all.symbol(at).into()).collect()
            }
            _ => Vec::new(),
        },
        nulls_equal: i.nulls_equal,
        lists: i.near.as_ref().map(|near| near.lists.to_bytes().into()),
        said_lists: i.near.as_ref().and_then(|near| near.said),
    }
}

fn expression_record(e: &ExpressionDesc) -> ExpressionRecord {
    ExpressionRecord {
        id: e.id.0,
        name: e.name.clone(),
        text: e.text.clone(),
        type_oid: e.ty.oid(),
        type_modifier: e.ty.type_modifier(),
        is_call: e.is_call,
    }
}

fn expression_desc(e: ExpressionRecord) -> Result<ExpressionDesc, CodecError> {
    let ty = data_type(e.type_oid, e.type_modifier)?;
    Ok(ExpressionDesc { id: ColumnId(e.id), name: e.name, text: e.text, ty, is_call: e.is_call })
}

pub(super) fn table_desc(t: TableRecord) -> Result<TableDesc, CodecError> {
    let desc = TableDesc {
        id: TableId(t.id),
        storage: TableId(t.storage),
        schema: SchemaId(t.schema),
        name: t.name,
        owner: t.owner,
        columns: t.columns.into_iter().map(column_desc).collect::<Result<_, _>>()?,
        primary: index_desc(t.primary.ok_or(CodecError::Missing("the primary index"))?)?,
        indexes: t.indexes.into_iter().map(index_desc).collect::<Result<_, _>>()?,
        checks: t
            .checks
            .into_iter()
            .map(|c| CheckDesc {
                oid: c.oid,
                name: c.name,
                expr: c.expr,
                validated: c.validated,
                enforced: !c.not_enforced,
            })
            .collect(),
        foreign_keys: t.foreign_keys.into_iter().map(ForeignKeyRecord::desc).collect::<Result<_, _>>()?,
        interleave: t.interleave.map(|i| Interleave {
            parent: TableId(i.parent),
            shared_columns: i.shared_columns as usize,
            cascade: i.cascade,
        }),
        storage_parameters: t.storage_parameters.into_iter().map(|p| (p.name, p.value)).collect(),
        next_column: t.next_column,
        next_index: t.next_index,
        version: t.version,
        valid_from: Timestamp::from_nanos(t.valid_from),
        dropped_at: t.dropped_at.map(Timestamp::from_nanos),
        successor: t.successor.map(|s| successor(*s).map(Box::new)).transpose()?,
        scaffold: t.scaffold.map(|s| s.scaffold().map(Box::new)).transpose()?,
        row_region: t.row_region.map(RowRegionRecord::row_region),
        notes: NotesRecord::notes(t.notes)?,
        quiet_changes: t.quiet_changes,
        materialized: t.materialized.map(|m| m.materialized().map(Box::new)).transpose()?,
        partition: t.partition.map(|p| p.partition().map(Box::new)).transpose()?,
        partitioning: t.partitioning.map(|p| p.partitioning().map(Box::new)).transpose()?,
    };
    desc.assert_invariants();
    Ok(desc)
}

fn column_desc(c: ColumnRecord) -> Result<ColumnDesc, CodecError> {
    let ty = data_type(c.type_oid, c.type_modifier)?;
    let identity = match c.identity {
        0 => None,
        1 => Some(Identity::Always),
        2 => Some(Identity::ByDefault),
        value => return Err(CodecError::Unknown { field: "identity", value: u64::from(value) }),
    };
    let missing = match c.missing {
        None => None,
        Some(bytes) => kept_value(&bytes, &ty)?,
    };
    Ok(ColumnDesc {
        id: ColumnId(c.id),
        name: c.name,
        ty,
        nullable: c.nullable,
        refuses_null: c.refuses_null,
        default: c.default,
        identity,
        generated: c.generated,
        is_virtual: c.is_virtual,
        not_null: c.not_null.map(NotNullRecord::not_null),
        missing,
        hidden: c.hidden,
    })
}

fn index_desc(i: IndexRecord) -> Result<IndexDesc, CodecError> {
    let column = |c: IndexColumnRecord| {
        let direction = match c.direction {
            1 => Direction::Ascending,
            2 => Direction::Descending,
            value => return Err(CodecError::Unknown { field: "direction", value: u64::from(value) }),
        };
        Ok(IndexColumn {
            column: ColumnId(c.column),
            direction,
            class: c.class,
            nulls_apart: c.nulls_apart,
            collation: c.collation.unwrap_or_default().collation()?,
        })
    };
    let state = match i.state {
        1 => IndexState::WriteOnly,
        2 => IndexState::Public,
        3 => IndexState::DeleteOnly,
        value => return Err(CodecError::Unknown { field: "index state", value: u64::from(value) }),
    };
    let method = match i.method {
        0 => AccessMethod::Btree,
        1 => AccessMethod::Gin,
        2 => AccessMethod::Gist,
        3 => AccessMethod::Hnsw,
        4 => AccessMethod::Ivfflat,
        5 => AccessMethod::SpGist,
        6 => AccessMethod::Hash,
        7 => AccessMethod::Brin,
        135 => AccessMethod::Bloom,
        value => return Err(CodecError::Unknown { field: "access method", value: u64::from(value) }),
    };
    let timing = match i.timing {
        0 => Timing::Immediate,
        1 => Timing::Deferrable,
        2 => Timing::Deferred,
        value => return Err(CodecError::Unknown { field: "timing", value: u64::from(value) }),
    };
    let excluded = match i.excluded {
        0 => None,
        1 => Some(Excluded::Equal(timing)),
        2 => Some(Excluded::Overlapping(timing)),
        3 => Some(Excluded::Duplicate(timing)),
        324 => Some(Excluded::DuplicateKey(timing)),
        kind @ 320..=323 => {
            Some(Excluded::Temporal { timing, is_primary: kind & 1 != 0, is_multirange: kind & 2 != 0 })
        }
        135 => {
            let operators = crate::ExclusionOperators::of(i.operators.iter().map(String::as_str));
            Some(Excluded::Operators(timing, operators.ok_or(CodecError::Missing("a known operator"))?))
        }
        value => return Err(CodecError::Unknown { field: "exclusion", value: u64::from(value) }),
    };
    let lists = i.lists.map(|bytes| {
        let unknown = CodecError::Unknown { field: "lists of vectors", value: bytes.len() as u64 };
        Lists::from_bytes(&bytes).ok_or(unknown)
    });
    let near = lists.transpose()?.map(|lists| NearDesc { lists, said: i.said_lists });
    Ok(IndexDesc {
        id: IndexId(i.id),
        oid: i.oid,
        name: i.name,
        method,
        unique: i.unique,
        constraint_oid: i.constraint_oid,
        columns: i.columns.into_iter().map(column).collect::<Result<_, _>>()?,
        storing: i.storing.into_iter().map(ColumnId).collect(),
        predicate: i.predicate,
        settings: crate::IndexSettings(i.settings),
        expressions: i.expressions.into_iter().map(expression_desc).collect::<Result<_, _>>()?,
        is_internal: i.is_internal,
        buckets: i.buckets,
        is_global: i.is_global,
        family: i
            .family
            .map(|id| crate::Family { id: TableId(id), tenant_columns: i.tenant_columns as usize }),
        excluded,
        near,
        nulls_equal: i.nulls_equal,
        state,
        memo: Default::default(),
    })
}
