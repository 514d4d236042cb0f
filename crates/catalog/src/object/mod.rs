//! Objects of a schema that have no rows of their own.
//!
//! A kind is a file here, with its descriptor and its record, and a case of [`Object`]. Everything that is the same for all
//! kinds asks the object: names and their places, what stops a DROP, comments, whether a plan is still good.

mod counter;
mod publication;
mod range;
mod routine;
mod sequence;
mod text;
mod user_type;
mod view;

use std::sync::Arc;

use prost::Message;

pub use counter::{Counter, Run};
pub use publication::{Changes, Member, PublicationDesc, Published};
pub use range::RangeDesc;
pub use routine::{Language, Mode, Parameter, Planning, Returns, RoutineDesc, RoutineVolatility, signature};
pub use sequence::SequenceDesc;
pub use text::{Mark, Side};
pub(crate) use text::{Piece, pieces};
pub use user_type::{CompositeDesc, DomainCheck, DomainDesc, LabelPosition, TypeDesc, TypeKind};
pub use view::{CheckOption, Materialized, Sql, ViewColumn, ViewDesc};
pub(crate) use view::{MaterializedRecord, SqlRecord};

use crate::ids::{ColumnId, ObjectId, SchemaId};
use crate::notes::{Notes, NotesRecord};
use crate::privilege::Securable;
use crate::references::Reference;
use crate::store::CodecError;

/// What every object begins with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// Its oid, for ever; 0 while it is yet to be made.
    pub id: ObjectId,
    /// Where it lies. A publication lies in no schema: it has the number of its database there.
    pub schema: SchemaId,
    /// Its name.
    pub name: String,
    /// Who owns it.
    pub owner: String,
    /// What is said of it.
    pub notes: Notes,
}

/// An object of a schema that is no table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Object {
    /// A view.
    View(Arc<ViewDesc>),
    /// A sequence.
    Sequence(Arc<SequenceDesc>),
    /// A type.
    Type(Arc<TypeDesc>),
    /// A function or a procedure.
    Routine(Arc<RoutineDesc>),
    /// A publication.
    Publication(Arc<PublicationDesc>),
}

/// What names are unique in, within a schema.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Space {
    /// Tables, views, sequences and indexes.
    Relations,
    /// Types.
    Types,
    /// Functions and procedures, which may share a name when their arguments differ.
    Routines,
    /// Publications of a database.
    Publications,
}

impl Object {
    /// What it begins with.
    pub fn head(&self) -> &Head {
        match self {
            Object::View(v) => &v.head,
            Object::Sequence(s) => &s.head,
            Object::Type(t) => &t.head,
            Object::Routine(r) => &r.head,
            Object::Publication(p) => &p.head,
        }
    }

    /// The same, to be changed.
    pub fn head_mut(&mut self) -> &mut Head {
        match self {
            Object::View(v) => &mut Arc::make_mut(v).head,
            Object::Sequence(s) => &mut Arc::make_mut(s).head,
            Object::Type(t) => &mut Arc::make_mut(t).head,
            Object::Routine(r) => &mut Arc::make_mut(r).head,
            Object::Publication(p) => &mut Arc::make_mut(p).head,
        }
    }

    /// Its oid.
    pub fn id(&self) -> ObjectId {
        self.head().id
    }

    /// What its name is unique in.
    pub fn space(&self) -> Space {
        match self {
            Object::View(_) | Object::Sequence(_) => Space::Relations,
            Object::Type(_) => Space::Types,
            Object::Routine(_) => Space::Routines,
            Object::Publication(_) => Space::Publications,
        }
    }

    /// Its kind, as messages and statements call it.
    pub fn kind(&self) -> &'static str {
        match self {
            Object::View(_) => "view",
            Object::Sequence(_) => "sequence",
            Object::Type(_) => "type",
            Object::Routine(r) if r.is_procedure => "procedure",
            Object::Routine(_) => "function",
            Object::Publication(_) => "publication",
        }
    }

    /// What privileges on it are about.
    pub fn securable(&self) -> Securable {
        match self {
            Object::View(_) => Securable::Table,
            Object::Sequence(_) => Securable::Sequence,
            Object::Type(_) => Securable::Type,
            Object::Routine(_) => Securable::Function,
            Object::Publication(_) => Securable::Publication,
        }
    }

    /// What is unique among the names of its schema: the name, and for routines the types of their arguments.
    pub fn unique_name(&self) -> std::borrow::Cow<'_, str> {
        match self {
            Object::Routine(r) => r.signature().into(),
            _ => self.head().name.as_str().into(),
        }
    }

    /// The number of a column by its name.
    pub fn column(&self, name: &str) -> Option<ColumnId> {
        let at = match self {
            Object::View(v) => v.columns.iter().position(|c| c.name == name),
            Object::Type(t) => t.fields().iter().position(|f| f.name == name),
            Object::Sequence(_) | Object::Routine(_) | Object::Publication(_) => None,
        };
        u32::try_from(at? + 1).ok().map(ColumnId)
    }

    /// What it needs.
    pub fn references(&self) -> Vec<Reference> {
        match self {
            Object::View(v) => v.references(),
            Object::Sequence(s) => s.references(),
            Object::Type(t) => t.references(),
            Object::Routine(r) => r.references(),
            Object::Publication(p) => p.references(),
        }
    }

    /// Whether plans that were made with one of them are good with the other.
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

/// The record of an object: its head, and what its kind has besides.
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
    #[prost(message, optional, tag = "14")]
    publication: Option<publication::PublicationRecord>,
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
            Object::View(v) => record.view = Some(view::ViewRecord::of(v)),
            Object::Sequence(s) => record.sequence = Some(sequence::SequenceRecord::of(s)),
            Object::Type(t) => record.user_type = Some(user_type::TypeRecord::of(t)),
            Object::Routine(r) => record.routine = Some(routine::RoutineRecord::of(r)),
            Object::Publication(p) => record.publication = Some(publication::PublicationRecord::of(p)),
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
        match (self.view, self.sequence, self.user_type, self.routine, self.publication) {
            (Some(view), None, None, None, None) => Ok(Object::View(Arc::new(view.desc(head)?))),
            (None, Some(sequence), None, None, None) => Ok(Object::Sequence(Arc::new(sequence.desc(head)?))),
            (None, None, Some(ty), None, None) => Ok(Object::Type(Arc::new(ty.desc(head)?))),
            (None, None, None, Some(routine), None) => Ok(Object::Routine(Arc::new(routine.desc(head)?))),
            (None, None, None, None, Some(publication)) => {
                Ok(Object::Publication(Arc::new(publication.desc(head)?)))
            }
            _ => Err(CodecError::Missing("the one kind of an object")),
        }
    }
}

#[cfg(test)]
mod tests;
