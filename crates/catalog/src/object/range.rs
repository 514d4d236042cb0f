//! Users' range types. A range and its multirange are two types, which are made and dropped together.

use meridian_datum::DataType;
use prost::Message;

use crate::ids::{ObjectId, SchemaId};
use crate::store::{CodecError, data_type};

/// A range type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeDesc {
    /// The type of its bounds. Invariant: [`meridian_datum::plain::is_subtype`].
    pub subtype: DataType,
    /// The built-in collation that its definition names. It sorts by bytes, as the bounds are compared.
    pub collation: Option<u32>,
    /// Its multirange; 0 while that is yet to be made.
    pub multirange: ObjectId,
    /// The schema and the name of the multirange while that is yet to be made.
    pub new_multirange: Option<(SchemaId, String)>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RangeRecord {
    #[prost(uint32, tag = "1")]
    subtype_oid: u32,
    #[prost(uint32, tag = "2")]
    multirange: u32,
    #[prost(uint32, optional, tag = "300")]
    collation: Option<u32>,
}

impl RangeRecord {
    pub(super) fn of(range: &RangeDesc) -> Self {
        RangeRecord {
            subtype_oid: range.subtype.oid(),
            multirange: range.multirange.0,
            collation: range.collation,
        }
    }

    pub(super) fn desc(self) -> Result<RangeDesc, CodecError> {
        let subtype = data_type(self.subtype_oid, -1)?;
        if !meridian_datum::plain::is_subtype(&subtype) {
            return Err(CodecError::Unknown { field: "subtype", value: self.subtype_oid.into() });
        }
        Ok(RangeDesc {
            subtype,
            collation: self.collation,
            multirange: ObjectId(self.multirange),
            new_multirange: None,
        })
    }
}
