//! The types in the signatures of catalog functions, and the choice among overloads.

use std::borrow::Cow;

use meridian_catalog::{CatalogSnapshot, FIRST_USER_OID};
use meridian_datum::{DataType, Datum};

use super::registry::{CatalogFunction, SIGNATURES};

/// A formal argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum A {
    Bool,
    Int2,
    Int4,
    Int8,
    Numeric,
    Float8,
    Interval,
    TimestampTz,
    Oid,
    Text,
    Bytea,
    Name,
    Lsn,
    OidVector,
    Int4Array,
    Class,
    RegType,
    /// An object by name or by oid, whichever the caller has.
    Object,
    /// One or more arguments of any types, and no others.
    Many,
}

impl A {
    /// The type that an actual argument is cast to.
    fn data_type(self, actual: &DataType) -> DataType {
        match self {
            A::Bool => DataType::Bool,
            A::Int2 => DataType::Int2,
            A::Int4 => DataType::Int4,
            A::Int8 => DataType::Int8,
            A::Numeric => DataType::Numeric(None),
            A::Float8 => DataType::Float8,
            A::Interval => DataType::Interval,
            A::TimestampTz => DataType::TimestampTz,
            A::Oid => DataType::Oid,
            A::Text => DataType::Text,
            A::Name => DataType::Name,
            A::Bytea => DataType::Bytea,
            A::Lsn => lsn_type(),
            A::OidVector => DataType::OidVector,
            A::Int4Array => R::Int4Array.data_type(),
            A::RegType => DataType::RegType,
            A::Class => DataType::RegClass,
            A::Object if actual.is_string() => DataType::Text,
            A::Object => DataType::Oid,
            A::Many => DataType::Unknown,
        }
    }

    /// Whether an actual argument is one of the formal's own kind, for overloads of one length.
    fn prefers(self, actual: &DataType) -> bool {
        match self {
            A::Numeric => matches!(actual, DataType::Numeric(_)),
            A::Float8 => matches!(actual, DataType::Float4 | DataType::Float8),
            A::Interval => *actual == DataType::Interval,
            A::TimestampTz => *actual == DataType::TimestampTz,
            A::Int4 | A::Int8 | A::Int2 => actual.is_integer(),
            A::Bool => *actual == DataType::Bool,
            A::Bytea => *actual == DataType::Bytea,
            A::Lsn => *actual == lsn_type(),
            A::Text | A::Name => actual.is_string(),
            A::Oid | A::Class | A::RegType => actual.is_oid_like(),
            A::Object | A::Many | A::OidVector | A::Int4Array => true,
        }
    }
}

/// A result, as constants can name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum R {
    Bytea,
    Void,
    Bool,
    Int4,
    Int8,
    Float8,
    Oid,
    Text,
    Name,
    NameArray,
    Int4Array,
    BoolArray,
    TextArray,
    OidArray,
    VectorArray,
    RegClassArray,
    Lsn,
    Record,
    Json,
    TimestampTz,
    RegClass,
    RegType,
    RegProc,
    RegNamespace,
    RegRole,
    RegProcedure,
    RegOper,
    RegOperator,
    RegCollation,
    Inet,
    Xid8,
    Snapshot,
    TxidSnapshot,
}

impl R {
    pub(super) fn data_type(self) -> DataType {
        match self {
            R::Void => DataType::Void,
            R::Bytea => DataType::Bytea,
            R::Bool => DataType::Bool,
            R::Int4 => DataType::Int4,
            R::Int8 => DataType::Int8,
            R::Float8 => DataType::Float8,
            R::Oid => DataType::Oid,
            R::Text => DataType::Text,
            R::Name => DataType::Name,
            R::NameArray => DataType::array(DataType::Name),
            R::Int4Array => DataType::array(DataType::Int4),
            R::BoolArray => DataType::array(DataType::Bool),
            R::RegClassArray => DataType::array(DataType::RegClass),
            R::TextArray => DataType::array(DataType::Text),
            R::OidArray => DataType::array(DataType::Oid),
            R::VectorArray => DataType::array(DataType::Int2Vector),
            R::Lsn => lsn_type(),
            R::Record => DataType::Record,
            R::Json => DataType::Json,
            R::TimestampTz => DataType::TimestampTz,
            R::RegClass => DataType::RegClass,
            R::RegType => DataType::RegType,
            R::RegProc => DataType::RegProc,
            R::RegNamespace => DataType::RegNamespace,
            R::RegRole => DataType::RegRole,
            R::RegProcedure => DataType::RegProcedure,
            R::RegOper => DataType::RegOper,
            R::RegOperator => DataType::RegOperator,
            R::RegCollation => DataType::RegCollation,
            R::Inet => built_in("inet"),
            R::Xid8 => built_in("xid8"),
            R::Snapshot => built_in("pg_snapshot"),
            R::TxidSnapshot => built_in("txid_snapshot"),
        }
    }
}

fn lsn_type() -> DataType {
    built_in("pg_lsn")
}

fn built_in(name: &str) -> DataType {
    DataType::from_name(name).expect("a built-in type")
}

pub(super) struct Signature {
    pub(super) name: &'static str,
    pub(super) args: &'static [A],
    pub(super) function: CatalogFunction,
}

/// The function that a call means, with the types that its arguments are to be cast to; `None` where no catalog
/// function has this name and number of arguments.
pub fn lookup_catalog_function(name: &str, args: &[DataType]) -> Option<(CatalogFunction, Vec<DataType>)> {
    let takes = |s: &Signature| s.args.len() == args.len() || matches!(s.args, [A::Many]) && !args.is_empty();
    let mut candidates: Vec<&Signature> = SIGNATURES.iter().filter(|s| s.name == name && takes(s)).collect();
    if candidates.len() > 1 {
        let fit = |s: &Signature| s.args.iter().zip(args).filter(|(f, t)| f.prefers(t)).count();
        // The first of the best: the table lists the usual one first.
        candidates.sort_by_key(|s| std::cmp::Reverse(fit(s)));
    }
    let signature = candidates.first()?;
    let types = signature.args.iter().cycle().zip(args).map(|(f, t)| f.data_type(t)).collect();
    Some((signature.function, types))
}

/// An oid that nothing has: the last one below those of users.
const UNUSED_OID: u32 = FIRST_USER_OID - 1;

/// The arguments with an unused oid in the place of each that belongs to another database.
pub fn within_database<'a>(
    function: CatalogFunction,
    args: &'a [Datum],
    snapshot: &CatalogSnapshot,
    database: &str,
) -> Cow<'a, [Datum]> {
    let is_oid = |at: usize| {
        // The output functions print the number of such an object.
        let mut own = SIGNATURES.iter().filter(|s| s.function == function && !s.name.starts_with("reg"));
        own.any(|s| {
            s.args.len() == args.len() && matches!(s.args[at], A::Oid | A::Class | A::RegType | A::Object)
        })
    };
    let mut within = Cow::Borrowed(args);
    for (at, arg) in args.iter().enumerate() {
        if matches!(arg, Datum::Int(oid) if snapshot.is_elsewhere(*oid as u32, database)) && is_oid(at) {
            within.to_mut()[at] = Datum::Int(UNUSED_OID.into());
        }
    }
    within
}

/// All names with their argument and result types, for `pg_proc`.
pub(crate) fn signatures() -> impl Iterator<Item = (&'static str, Vec<DataType>, DataType)> {
    SIGNATURES.iter().map(|s| {
        let args = s.args.iter().map(|a| a.data_type(&DataType::Oid)).collect();
        (s.name, args, s.function.result_type())
    })
}
