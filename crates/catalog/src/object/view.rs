//! Views.

use meridian_datum::DataType;
use prost::Message;

use super::Head;
use meridian_types::Timestamp;

use crate::access_method::AccessMethod;
use crate::descriptor::{ColumnDesc, IndexDesc, IndexState, TableDesc};
use crate::ids::{ColumnId, IndexId, ObjectId, TableId};
use crate::memo::Memo;
use crate::notes::{Part, PartRecord};
use crate::references::{Bond, Reference, of_text};
use crate::store::{CodecError, data_type};

/// SQL that a descriptor keeps. What it names may be renamed: such things stand in the text as markers, and are kept by
/// id. The marker of `refs[3]` is the quoted name `"\0 3"`, which no client can send, since the protocol's strings end at
/// a zero byte.
///
/// It is text and no plan, since text outlives the planner's inner forms.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Sql {
    /// The text with its markers.
    pub text: String,
    /// What the markers stand for.
    pub refs: Vec<(ObjectId, Part)>,
    /// For each column of a view's query, the relation and the column that it shows unchanged, or zeros. Empty for other
    /// texts, and for views that were made before [`Gate::Sql4`](meridian_types::Gate::Sql4) opened.
    pub origins: Vec<(ObjectId, ColumnId)>,
    /// What the planner makes of it.
    pub memo: Memo,
}

impl Sql {
    /// What an object needs because of the text.
    pub(crate) fn references(&self, from: (ObjectId, Part)) -> impl Iterator<Item = Reference> + '_ {
        let marked = self.refs.iter().map(move |to| Reference { from, to: *to, bond: Bond::Normal });
        marked.chain(of_text(from, &self.text).filter(|r| !self.refs.contains(&r.to)))
    }
}

/// A column of a view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ViewColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// The column of [`ViewDesc::base`] that it is. Others can't be written.
    pub source: Option<ColumnId>,
    /// Its default for rows that are inserted through the view, as SQL text.
    pub default: Option<String>,
}

/// `WITH ... CHECK OPTION`: rows that are written through the view must be in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckOption {
    /// Of this view alone.
    Local = 1,
    /// Of the views below it, too.
    Cascaded = 2,
}

/// A view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ViewDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// Its columns, in order; their numbers are those of `Part::Column`, from 1.
    pub columns: Vec<ViewColumn>,
    /// Its rows.
    pub query: Sql,
    /// What is checked of rows that are written through it.
    pub check_option: Option<CheckOption>,
    /// The table or view whose rows it shows one by one: it can be written through the view.
    pub base: Option<ObjectId>,
    /// `WITH (security_barrier = ...)` and the like.
    pub options: Vec<(String, String)>,
}

impl ViewDesc {
    pub(super) fn references(&self) -> Vec<Reference> {
        let triggers = self.head.notes.triggers.iter().map(|trigger| Reference {
            from: (self.head.id, Part::Trigger(trigger.oid)),
            to: (trigger.function, Part::Whole),
            bond: Bond::Normal,
        });
        let defaults = self.columns.iter().zip(1..).flat_map(|(column, number)| {
            of_text(
                (self.head.id, Part::Default(ColumnId(number))),
                column.default.as_deref().unwrap_or_default(),
            )
        });
        let conditions = self.head.notes.triggers.iter().flat_map(|trigger| {
            of_text(
                (self.head.id, Part::Trigger(trigger.oid)),
                trigger.condition.as_deref().unwrap_or_default(),
            )
        });
        self.query
            .references((self.head.id, Part::Whole))
            .chain(triggers)
            .chain(conditions)
            .chain(defaults)
            .collect()
    }

    /// The view in the guise of a table without rows: what triggers that are called instead of a write see of it.
    pub fn as_table(&self) -> TableDesc {
        let id = TableId(self.head.id.0);
        let column = |(column, number): (&ViewColumn, u32)| ColumnDesc {
            id: ColumnId(number),
            name: column.name.clone(),
            ty: column.ty.clone(),
            nullable: true,
            refuses_null: false,
            not_null: None,
            is_virtual: false,
            default: column.default.clone(),
            identity: None,
            generated: false,
            missing: None,
            hidden: false,
        };
        let primary = IndexDesc {
            id: IndexId::PRIMARY,
            oid: 0,
            name: String::new(),
            method: AccessMethod::Btree,
            unique: false,
            constraint_oid: None,
            columns: Vec::new(),
            expressions: Vec::new(),
            storing: Vec::new(),
            predicate: None,
            buckets: 0,
            excluded: None,
            near: None,
            nulls_equal: false,
            settings: Default::default(),
            is_global: false,
            family: None,
            is_internal: true,
            state: IndexState::Public,
            memo: Memo::default(),
        };
        TableDesc {
            id,
            storage: id,
            schema: self.head.schema,
            name: self.head.name.clone(),
            owner: self.head.owner.clone(),
            columns: self.columns.iter().zip(1..).map(column).collect(),
            primary,
            indexes: Vec::new(),
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            interleave: None,
            successor: None,
            scaffold: None,
            row_region: None,
            storage_parameters: Vec::new(),
            materialized: None,
            partition: None,
            partitioning: None,
            next_column: self.columns.len() as u32 + 1,
            next_index: 2,
            notes: self.head.notes.clone(),
            version: 1,
            quiet_changes: 0,
            valid_from: Timestamp::ZERO,
            dropped_at: None,
        }
    }
}

/// What makes a table a materialized view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Materialized {
    /// Its rows, as they would be now.
    pub query: Sql,
    /// Whether it was filled since it was made.
    pub is_populated: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MaterializedRecord {
    #[prost(message, optional, tag = "1")]
    query: Option<SqlRecord>,
    #[prost(bool, tag = "2")]
    is_populated: bool,
}

impl MaterializedRecord {
    pub(crate) fn of(m: &Materialized) -> Self {
        MaterializedRecord { query: Some(SqlRecord::of(&m.query)), is_populated: m.is_populated }
    }

    pub(crate) fn materialized(self) -> Result<Materialized, CodecError> {
        let query = self.query.ok_or(CodecError::Missing("the query of a materialized view"))?.sql()?;
        Ok(Materialized { query, is_populated: self.is_populated })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SqlRecord {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(message, repeated, tag = "2")]
    refs: Vec<RefRecord>,
    #[prost(message, repeated, tag = "315")]
    origins: Vec<OriginRecord>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct OriginRecord {
    #[prost(uint32, tag = "1")]
    relation: u32,
    #[prost(uint32, tag = "2")]
    column: u32,
}

#[derive(Clone, PartialEq, Message)]
struct RefRecord {
    #[prost(uint32, tag = "1")]
    object: u32,
    #[prost(message, optional, tag = "2")]
    part: Option<PartRecord>,
}

impl SqlRecord {
    pub(crate) fn of(sql: &Sql) -> Self {
        let refs = sql
            .refs
            .iter()
            .map(|(object, part)| RefRecord { object: object.0, part: Some(PartRecord::of(*part)) });
        let origins =
            sql.origins.iter().map(|(id, column)| OriginRecord { relation: id.0, column: column.0 });
        SqlRecord { text: sql.text.clone(), refs: refs.collect(), origins: origins.collect() }
    }

    pub(crate) fn sql(self) -> Result<Sql, CodecError> {
        let refs = self.refs.into_iter().map(|r| {
            let part = r.part.ok_or(CodecError::Missing("the part of a reference"))?;
            Ok((ObjectId(r.object), part.part()?))
        });
        let origins = self.origins.iter().map(|o| (ObjectId(o.relation), ColumnId(o.column))).collect();
        let refs = refs.collect::<Result<_, CodecError>>()?;
        Ok(Sql { text: self.text, refs, origins, memo: Memo::default() })
    }
}

#[derive(Clone, PartialEq, Message)]
struct ColumnRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(sint32, tag = "3")]
    type_modifier: i32,
    /// 0 for none.
    #[prost(uint32, tag = "4")]
    source: u32,
    #[prost(string, optional, tag = "5")]
    default: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct OptionRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ViewRecord {
    #[prost(message, repeated, tag = "1")]
    columns: Vec<ColumnRecord>,
    #[prost(message, optional, tag = "2")]
    query: Option<SqlRecord>,
    /// 0 none, 1 local, 2 cascaded.
    #[prost(uint32, tag = "3")]
    check_option: u32,
    #[prost(message, repeated, tag = "4")]
    options: Vec<OptionRecord>,
    /// 0 for none.
    #[prost(uint32, tag = "5")]
    base: u32,
}

impl ViewRecord {
    pub(super) fn of(v: &ViewDesc) -> Self {
        let column = |c: &ViewColumn| ColumnRecord {
            name: c.name.clone(),
            type_oid: c.ty.oid(),
            type_modifier: c.ty.type_modifier(),
            source: c.source.map_or(0, |column| column.0),
            default: c.default.clone(),
        };
        let option =
            |(name, value): &(String, String)| OptionRecord { name: name.clone(), value: value.clone() };
        ViewRecord {
            columns: v.columns.iter().map(column).collect(),
            query: Some(SqlRecord::of(&v.query)),
            check_option: v.check_option.map_or(0, |option| option as u32),
            options: v.options.iter().map(option).collect(),
            base: v.base.map_or(0, |id| id.0),
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<ViewDesc, CodecError> {
        let column = |c: ColumnRecord| {
            Ok::<_, CodecError>(ViewColumn {
                name: c.name,
                ty: data_type(c.type_oid, c.type_modifier)?,
                source: (c.source != 0).then_some(ColumnId(c.source)),
                default: c.default,
            })
        };
        let check_option = match self.check_option {
            0 => None,
            1 => Some(CheckOption::Local),
            2 => Some(CheckOption::Cascaded),
            value => return Err(CodecError::Unknown { field: "check option", value: u64::from(value) }),
        };
        Ok(ViewDesc {
            head,
            columns: self.columns.into_iter().map(column).collect::<Result<_, _>>()?,
            query: self.query.ok_or(CodecError::Missing("the query of a view"))?.sql()?,
            check_option,
            base: (self.base != 0).then_some(ObjectId(self.base)),
            options: self.options.into_iter().map(|o| (o.name, o.value)).collect(),
        })
    }
}
