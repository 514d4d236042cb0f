//! Types that stand for those of arguments, in declarations of functions: `anyelement` and the like.

use std::sync::Arc;

use super::{DataType, UserKind, UserType};

/// What a polymorphic type stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Polymorphic {
    /// `anyelement`
    Element,
    /// `anyarray`
    Array,
    /// `anynonarray`
    NonArray,
    /// `anyenum`
    Enum,
    /// `anyrange`
    Range,
    /// `anycompatible`
    Compatible,
    /// `anycompatiblearray`
    CompatibleArray,
    /// `anycompatiblenonarray`
    CompatibleNonArray,
    /// `anymultirange`
    MultiRange,
    /// `anycompatiblerange`
    CompatibleRange,
    /// `anycompatiblemultirange`
    CompatibleMultiRange,
}

/// Their rows of `pg_type`.
const ALL: [(u32, &str, Polymorphic); 11] = [
    (2283, "anyelement", Polymorphic::Element),
    (2277, "anyarray", Polymorphic::Array),
    (2776, "anynonarray", Polymorphic::NonArray),
    (3500, "anyenum", Polymorphic::Enum),
    (3831, "anyrange", Polymorphic::Range),
    (5077, "anycompatible", Polymorphic::Compatible),
    (5078, "anycompatiblearray", Polymorphic::CompatibleArray),
    (5079, "anycompatiblenonarray", Polymorphic::CompatibleNonArray),
    (4537, "anymultirange", Polymorphic::MultiRange),
    (5080, "anycompatiblerange", Polymorphic::CompatibleRange),
    (4538, "anycompatiblemultirange", Polymorphic::CompatibleMultiRange),
];

impl Polymorphic {
    /// Whether arguments of one function need no more than a common type.
    pub fn is_compatible(self) -> bool {
        matches!(
            self,
            Self::Compatible
                | Self::CompatibleArray
                | Self::CompatibleNonArray
                | Self::CompatibleRange
                | Self::CompatibleMultiRange
        )
    }

    /// Whether it stands for a range or a multirange.
    pub fn is_of_ranges(self) -> bool {
        self.is_multirange() || matches!(self, Self::Range | Self::CompatibleRange)
    }

    /// Whether it stands for a multirange.
    pub fn is_multirange(self) -> bool {
        matches!(self, Self::MultiRange | Self::CompatibleMultiRange)
    }

    /// Whether it stands for an array.
    pub fn is_array(self) -> bool {
        matches!(self, Self::Array | Self::CompatibleArray)
    }
}

impl DataType {
    /// The polymorphic type with this oid.
    pub fn polymorphic_with(oid: u32) -> Option<DataType> {
        let (oid, name, _) = ALL.into_iter().find(|(known, ..)| *known == oid)?;
        let (name, sql_name) = (name.to_owned(), name.to_owned());
        let ty = UserType { oid, array_oid: 0, name, sql_name, kind: UserKind::Unresolved };
        Some(DataType::User(Arc::new(ty)))
    }

    /// The polymorphic type with this name.
    pub fn polymorphic_named(name: &str) -> Option<DataType> {
        let (oid, ..) = ALL.into_iter().find(|(_, known, _)| *known == name)?;
        DataType::polymorphic_with(oid)
    }

    /// What it stands for, if it is a polymorphic type.
    pub fn polymorphic(&self) -> Option<Polymorphic> {
        let DataType::User(ty) = self else { return None };
        ALL.into_iter().find(|(oid, ..)| *oid == ty.oid).map(|(.., kind)| kind)
    }
}
