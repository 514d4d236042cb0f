//! Schema objects other than tables and indexes.
//!
//! Each kind has a variant of [`Object`], and a file here with its descriptor and its stored record. Code common to all
//! kinds (name lookup, DROP, comments, plan invalidation) uses the methods of [`Object`].

mod aggregate;
mod callee;
mod cast;
mod column_list;
mod counter;
mod counter_site;
mod event_trigger;
mod operator;
mod publication;
mod range;
mod reversal;
mod routine;
mod sequence;
mod statistics;
mod text;
mod text_search;
mod user_type;
mod view;

use std::sync::Arc;

use meridian_datum::DataType;
use meridian_datum::plain::text_search::SearchKind;
use prost::Message;

pub use aggregate::{AggregateDesc, Fold};
pub(crate) use callee::routines_in;
pub use callee::{Callee, ROUTINE_MARK};
pub use cast::CastDesc;
pub use column_list::{ColumnList, Listed};
pub use column_list::{unique_names, with_suffix};
pub use counter::{Counter, Run};
pub use counter_site::{CounterSite, StoredCounter};
pub use event_trigger::{DdlEvent, EventTriggerDesc};
pub use operator::OperatorDesc;
pub use publication::{Changes, Member, PublicationDesc, Published};
pub use range::RangeDesc;
pub use reversal::Reversal;
pub use routine::{
    Atomic, Language, Mode, Parameter, Planning, Returns, RoutineDesc, RoutineVolatility, signature,
};
pub use sequence::SequenceDesc;
pub use statistics::{STATISTICS_COLUMNS_MAX, STATISTICS_KINDS, StatisticsDesc};
pub use text::{Mark, Side};
pub use text::{Piece, pieces};
pub use text_search::{Mapping, SearchDefinition, SearchDesc, SearchOption};
pub use user_type::{CompositeDesc, DomainCheck, DomainDesc, LabelPosition, TypeDesc, TypeKind};
pub use view::{CheckOption, Materialized, Sql, ViewColumn, ViewDesc};
pub(crate) use view::{MaterializedRecord, SqlRecord};

use crate::collation::{CollationDesc, Locale};
use crate::ids::{ColumnId, DatabaseId, ObjectId, SchemaId};
use crate::notes::{Notes, NotesRecord, Part};
use crate::privilege::Securable;
use crate::references::Reference;
use crate::store::CodecError;

/// The fields that all kinds of object share.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The oid, which never changes; 0 until the object is created.
    pub id: ObjectId,
    /// Publications and casts belong to no schema, and store the id of their database here.
    pub schema: SchemaId,
    /// The unqualified name.
    pub name: String,
    /// The name of the owning role.
    pub owner: String,
    /// Comments, privileges and, for a view, triggers.
    pub notes: Notes,
}

/// A schema object other than a table or an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Object {
    View(Arc<ViewDesc>),
    Sequence(Arc<SequenceDesc>),
    Type(Arc<TypeDesc>),
    /// A function, a procedure or an aggregate.
    Routine(Arc<RoutineDesc>),
    EventTrigger(Arc<EventTriggerDesc>),
    Publication(Arc<PublicationDesc>),
    Operator(Arc<OperatorDesc>),
    Cast(Arc<CastDesc>),
    Collation(Arc<CollationDesc>),
    /// Extended statistics on correlated columns (CREATE STATISTICS).
    Statistics(Arc<StatisticsDesc>),
    /// A configuration or a dictionary of full-text search.
    TextSearch(Arc<SearchDesc>),
}

/// A namespace. Objects of one schema may share a name if they are in different namespaces.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Space {
    /// Tables, views, sequences and indexes.
    Relations,
    Types,
    Collations,
    /// Functions and procedures, which may share a name when their arguments differ.
    Routines,
    /// Event triggers of a database.
    EventTriggers,
    /// Publications of a database.
    Publications,
    /// Operators, which may share a symbol when their operands differ.
    Operators,
    /// Casts of a database.
    Casts,
    Statistics,
    TextSearch(SearchKind),
}

impl Object {
    /// The fields that all kinds share.
    pub fn head(&self) -> &Head {
        match self {
            Object::View(v) => &v.head,
            Object::Sequence(s) => &s.head,
            Object::Type(t) => &t.head,
            Object::Collation(c) => &c.head,
            Object::Routine(r) => &r.head,
            Object::EventTrigger(t) => &t.head,
            Object::Publication(p) => &p.head,
            Object::Operator(o) => &o.head,
            Object::Cast(c) => &c.head,
            Object::Statistics(s) => &s.head,
            Object::TextSearch(s) => &s.head,
        }
    }

    /// Mutable access to the head. Copies the descriptor if it is shared.
    pub fn head_mut(&mut self) -> &mut Head {
        match self {
            Object::View(v) => &mut Arc::make_mut(v).head,
            Object::Sequence(s) => &mut Arc::make_mut(s).head,
            Object::Type(t) => &mut Arc::make_mut(t).head,
            Object::Collation(c) => &mut Arc::make_mut(c).head,
            Object::Routine(r) => &mut Arc::make_mut(r).head,
            Object::EventTrigger(t) => &mut Arc::make_mut(t).head,
            Object::Publication(p) => &mut Arc::make_mut(p).head,
            Object::Operator(o) => &mut Arc::make_mut(o).head,
            Object::Cast(c) => &mut Arc::make_mut(c).head,
            Object::Statistics(s) => &mut Arc::make_mut(s).head,
            Object::TextSearch(s) => &mut Arc::make_mut(s).head,
        }
    }

    pub fn id(&self) -> ObjectId {
        self.head().id
    }

    /// The namespace of the object's name.
    pub fn space(&self) -> Space {
        match self {
            Object::View(_) | Object::Sequence(_) => Space::Relations,
            Object::Type(_) => Space::Types,
            Object::Collation(_) => Space::Collations,
            Object::Routine(_) => Space::Routines,
            Object::EventTrigger(_) => Space::EventTriggers,
            Object::Publication(_) => Space::Publications,
            Object::Operator(_) => Space::Operators,
            Object::Cast(_) => Space::Casts,
            Object::Statistics(_) => Space::Statistics,
            Object::TextSearch(s) => Space::TextSearch(s.kind()),
        }
    }

    /// The word for this kind in messages and statements.
    pub fn kind(&self) -> &'static str {
        match self {
            Object::View(_) => "view",
            Object::Sequence(_) => "sequence",
            Object::Type(_) => "type",
            Object::Collation(_) => "collation",
            Object::Routine(r) if r.is_procedure => "procedure",
            Object::Routine(_) => "function",
            Object::EventTrigger(_) => "event trigger",
            Object::Publication(_) => "publication",
            Object::Operator(_) => "operator",
            Object::Cast(_) => "cast",
            Object::Statistics(_) => "statistics object",
            Object::TextSearch(s) => s.kind().word(),
        }
    }

    /// The class of object that determines which privileges can be granted.
    pub fn securable(&self) -> Securable {
        match self {
            Object::View(_) => Securable::Table,
            Object::Sequence(_) => Securable::Sequence,
            Object::EventTrigger(_) => Securable::Publication,
            Object::Type(_) => Securable::Type,
            // Operators and casts have no privileges of their own: those of their functions count.
            Object::Routine(_) | Object::Operator(_) | Object::Cast(_) => Securable::Function,
            // These have an owner, but no privileges to grant.
            Object::Publication(_) | Object::Statistics(_) | Object::TextSearch(_) | Object::Collation(_) => {
                Securable::Publication
            }
        }
    }

    /// The key within the namespace: the name, or the signature of a routine, an operator or a cast.
    pub fn unique_name(&self) -> std::borrow::Cow<'_, str> {
        match self {
            Object::Routine(r) => r.signature().into(),
            Object::Operator(o) => o.signature().into(),
            Object::Cast(c) => c.signature().into(),
            _ => self.head().name.as_str().into(),
        }
    }

    /// The number, from 1, of a view's column or a composite type's field.
    pub fn column(&self, name: &str) -> Option<ColumnId> {
        let at = match self {
            Object::View(v) => v.columns.iter().position(|c| c.name == name),
            Object::Type(t) => t.fields().iter().position(|f| f.name == name),
            _ => None,
        };
        u32::try_from(at? + 1).ok().map(ColumnId)
    }

    /// The objects that this one depends on. DROP follows these references.
    pub fn references(&self) -> Vec<Reference> {
        match self {
            Object::Collation(_) => Vec::new(),
            Object::View(v) => v.references(),
            Object::Sequence(s) => s.references(),
            Object::Type(t) => t.references().into_iter().chain(t.head.collation_references()).collect(),
            Object::Routine(r) => r.references(),
            Object::EventTrigger(t) => t.references(),
            Object::Publication(p) => p.references(),
            Object::Operator(o) => o.references(),
            Object::Cast(c) => c.references(),
            Object::Statistics(s) => s.references(),
            Object::TextSearch(s) => s.references(),
        }
    }

    /// Removes a part that DROP ... CASCADE has reached: a view's trigger or default, or a domain's check.
    pub fn remove(&mut self, part: Part) {
        match (&mut *self, part) {
            (Object::View(view), Part::Default(column)) => {
                Arc::make_mut(view).columns[column.0 as usize - 1].default = None
            }
            (Object::Type(ty), Part::Constraint(oid)) => {
                let before = ty.clone();
                if let TypeKind::Domain(domain) = &mut Arc::make_mut(ty).kind {
                    domain.checks.retain(|check| before.check_oid(&check.name) != oid);
                }
            }
            (view, Part::Trigger(oid)) => view.head_mut().notes.triggers.retain(|trigger| trigger.oid != oid),
            _ => panic!("{part:?} does not go by itself"),
        }
        let notes = &mut self.head_mut().notes;
        notes.comments.remove(&part);
        notes.revocations += 1;
    }

    /// The database of an object that belongs to no schema.
    pub fn database(&self) -> Option<DatabaseId> {
        match self {
            Object::EventTrigger(t) => Some(t.database()),
            Object::Publication(p) => Some(p.database()),
            Object::Cast(c) => Some(c.database()),
            // No wildcard: RESTORE selects objects by this, so each new kind must decide.
            Object::View(_)
            | Object::Sequence(_)
            | Object::Type(_)
            | Object::Routine(_)
            | Object::Operator(_)
            | Object::Statistics(_)
            | Object::TextSearch(_)
            | Object::Collation(_) => None,
        }
    }

    /// The types in the descriptor's fields. Types named in stored SQL text are not included.
    pub(crate) fn types_mut(&mut self) -> Vec<&mut DataType> {
        match self {
            Object::View(v) => Arc::make_mut(v).columns.iter_mut().map(|c| &mut c.ty).collect(),
            Object::Type(t) => Arc::make_mut(t).parts_mut(),
            Object::EventTrigger(_) => Vec::new(),
            Object::Routine(r) => Arc::make_mut(r).types_mut(),
            Object::Operator(o) => {
                let o = Arc::make_mut(o);
                o.operands.iter_mut().chain([&mut o.result]).collect()
            }
            Object::Cast(c) => {
                let c = Arc::make_mut(c);
                vec![&mut c.from, &mut c.to]
            }
            Object::Sequence(_)
            | Object::Publication(_)
            | Object::Statistics(_)
            | Object::TextSearch(_)
            | Object::Collation(_) => Vec::new(),
        }
    }

    /// The oids of user-defined types in the signature or the columns, including row types of relations.
    pub(crate) fn signature_types(&self) -> Vec<u32> {
        let types: Vec<&DataType> = match self {
            Object::View(v) => v.columns.iter().map(|c| &c.ty).collect(),
            Object::EventTrigger(_) => Vec::new(),
            Object::Routine(r) => r.types().collect(),
            Object::Operator(o) => o.operands.iter().chain([&o.result]).collect(),
            Object::Cast(c) => vec![&c.from, &c.to],
            Object::Type(_)
            | Object::Sequence(_)
            | Object::Publication(_)
            | Object::Statistics(_)
            | Object::TextSearch(_)
            | Object::Collation(_) => Vec::new(),
        };
        types
            .into_iter()
            .filter(|ty| ty.polymorphic().is_none() && ty.user_type().is_some())
            .map(DataType::oid)
            .collect()
    }

    /// `true` if plans made with one version of the object are valid with the other.
    pub fn means_the_same(&self, other: &Object) -> bool {
        let bare = |object: &Object| {
            let mut object = object.clone();
            let head = object.head_mut();
            let revocations = head.notes.revocations;
            (head.owner, head.notes) = (String::new(), Notes { revocations, ..Notes::default() });
            object
        };
        self == other || bare(self) == bare(other)
    }
}

/// The stored form of an object: the head, and exactly one of the fields for the kinds. Tags never change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ObjectRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    schema: u32,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    owner: String,
    #[prost(message, optional, tag = "5")]
    notes: Option<NotesRecord>,
    #[prost(message, optional, tag = "10")]
    view: Option<view::ViewRecord>,
    #[prost(message, optional, tag = "11")]
    sequence: Option<sequence::SequenceRecord>,
    #[prost(message, optional, tag = "12")]
    user_type: Option<user_type::TypeRecord>,
    #[prost(message, optional, tag = "13")]
    routine: Option<routine::RoutineRecord>,
    #[prost(message, optional, tag = "150")]
    event_trigger: Option<event_trigger::EventTriggerRecord>,
    #[prost(message, optional, tag = "14")]
    publication: Option<publication::PublicationRecord>,
    #[prost(message, optional, tag = "15")]
    operator: Option<operator::OperatorRecord>,
    #[prost(message, optional, tag = "16")]
    cast: Option<cast::CastRecord>,
    #[prost(message, optional, tag = "17")]
    statistics: Option<statistics::StatisticsRecord>,
    #[prost(message, optional, tag = "115")]
    collation: Option<Locale>,
    #[prost(message, optional, tag = "18")]
    text_search: Option<SearchDefinition>,
}

impl ObjectRecord {
    pub(crate) fn of(object: &Object) -> Self {
        let Head { id, schema, name, owner, notes } = object.head();
        let mut record = ObjectRecord {
            id: id.0,
            schema: schema.0,
            name: name.clone(),
            owner: owner.clone(),
            notes: NotesRecord::of(notes),
            ..ObjectRecord::default()
        };
        match object {
            Object::Collation(c) => record.collation = Some(c.locale.clone()),
            Object::TextSearch(s) => record.text_search = Some(s.definition.clone()),
            Object::View(v) => record.view = Some(view::ViewRecord::of(v)),
            Object::Sequence(s) => record.sequence = Some(sequence::SequenceRecord::of(s)),
            Object::Type(t) => record.user_type = Some(user_type::TypeRecord::of(t)),
            Object::Routine(r) => record.routine = Some(routine::RoutineRecord::of(r)),
            Object::EventTrigger(t) => record.event_trigger = Some(event_trigger::EventTriggerRecord::of(t)),
            Object::Publication(p) => record.publication = Some(publication::PublicationRecord::of(p)),
            Object::Operator(o) => record.operator = Some(operator::OperatorRecord::of(o)),
            Object::Cast(c) => record.cast = Some(cast::CastRecord::of(c)),
            Object::Statistics(s) => record.statistics = Some(statistics::StatisticsRecord::of(s)),
        }
        record
    }

    pub(crate) fn object(self) -> Result<Object, CodecError> {
        let head = Head {
            id: ObjectId(self.id),
            schema: SchemaId(self.schema),
            name: self.name,
            owner: self.owner,
            notes: NotesRecord::notes(self.notes)?,
        };
        let kinds = [
            self.collation
                .map(|locale| Ok(Object::Collation(Arc::new(CollationDesc { head: head.clone(), locale })))),
            self.text_search.map(|definition| {
                Ok(Object::TextSearch(Arc::new(SearchDesc { head: head.clone(), definition })))
            }),
            self.view.map(|r| r.desc(head.clone()).map(|d| Object::View(Arc::new(d)))),
            self.sequence.map(|r| r.desc(head.clone()).map(|d| Object::Sequence(Arc::new(d)))),
            self.user_type.map(|r| r.desc(head.clone()).map(|d| Object::Type(Arc::new(d)))),
            self.routine.map(|r| r.desc(head.clone()).map(|d| Object::Routine(Arc::new(d)))),
            self.event_trigger.map(|r| r.desc(head.clone()).map(|d| Object::EventTrigger(Arc::new(d)))),
            self.publication.map(|r| r.desc(head.clone()).map(|d| Object::Publication(Arc::new(d)))),
            self.operator.map(|r| r.desc(head.clone()).map(|d| Object::Operator(Arc::new(d)))),
            self.cast.map(|r| r.desc(head.clone()).map(|d| Object::Cast(Arc::new(d)))),
            self.statistics.map(|r| Ok(Object::Statistics(Arc::new(r.desc(head.clone())?)))),
        ];
        let mut kinds = kinds.into_iter().flatten();
        match (kinds.next(), kinds.next()) {
            (Some(object), None) => object,
            _ => Err(CodecError::Missing("the one kind of an object")),
        }
    }
}

#[cfg(test)]
mod tests;
