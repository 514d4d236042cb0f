//! Casts that users define.

use meridian_datum::{CastContext, DataType};
use prost::Message;

use super::Head;
use super::callee::Callee;
use super::routine::{needing, signature};
use crate::ids::DatabaseId;
use crate::references::Reference;
use crate::store::{CodecError, data_type};

/// A cast. It has no name and lies in no schema: a database has at most one for a pair of types.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CastDesc {
    /// Its oid and comment; in the place of the schema, its database.
    pub head: Head,
    /// The type that it takes.
    pub from: DataType,
    /// The type that it gives.
    pub to: DataType,
    /// The least that a place has to allow for the cast to apply.
    pub context: CastContext,
    /// What it calls; `None` goes through the value's text (`WITH INOUT`).
    pub function: Option<Callee>,
}

impl CastDesc {
    /// The database that has it.
    pub fn database(&self) -> DatabaseId {
        DatabaseId(self.head.schema.0)
    }

    /// What tells it from the other casts of its database.
    pub fn signature(&self) -> String {
        signature("", [&self.from, &self.to].into_iter())
    }

    /// `pg_cast.castcontext`, which records hold, too.
    pub fn letter(&self) -> &'static str {
        match self.context {
            CastContext::Implicit => "i",
            CastContext::Assignment => "a",
            CastContext::Explicit => "e",
        }
    }

    pub(super) fn references(&self) -> Vec<Reference> {
        needing(self.head.id, [&self.from, &self.to], self.function.as_ref().and_then(Callee::routine))
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct CastRecord {
    #[prost(uint32, tag = "1")]
    from_oid: u32,
    #[prost(uint32, tag = "2")]
    to_oid: u32,
    #[prost(string, tag = "3")]
    context: String,
    #[prost(string, optional, tag = "4")]
    function: Option<String>,
}

impl CastRecord {
    pub(super) fn of(c: &CastDesc) -> Self {
        CastRecord {
            from_oid: c.from.oid(),
            to_oid: c.to.oid(),
            context: c.letter().to_owned(),
            function: c.function.as_ref().map(Callee::name),
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<CastDesc, CodecError> {
        let context = match self.context.as_str() {
            "i" => CastContext::Implicit,
            "a" => CastContext::Assignment,
            "e" => CastContext::Explicit,
            _ => return Err(CodecError::Missing("the context of a cast")),
        };
        Ok(CastDesc {
            head,
            from: data_type(self.from_oid, -1)?,
            to: data_type(self.to_oid, -1)?,
            context,
            function: self.function.as_deref().map(Callee::named),
        })
    }
}
