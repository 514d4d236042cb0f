//! The type of an expression or a column.

use std::fmt;
use std::sync::Arc;

use super::catalog::TypeCategory;
use super::interval_fields::IntervalFields;
use super::user::{Field, UserKind, UserType};
use crate::plain::Plain;

/// Precision and scale of `NUMERIC(p, s)`.
///
/// Invariant: `1 <= precision <= 1000`, `-1000 <= scale <= 1000`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NumericMod {
    /// Total digits.
    pub precision: u16,
    /// Digits after the point; negative values round before it.
    pub scale: i16,
}

/// A type of times whose seconds may be kept to fewer than six digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TimeType {
    /// `time`
    Time,
    /// `timestamp`
    Timestamp,
    /// `timestamptz`
    TimestampTz,
    /// `interval`
    Interval,
    /// `interval day to minute`. Without a precision its digits are [`IntervalFields::ANY_DIGITS`].
    IntervalOf(IntervalFields),
}

impl TimeType {
    /// The type that keeps all digits.
    pub fn exact(self) -> DataType {
        match self {
            TimeType::Time => DataType::Time,
            TimeType::Timestamp => DataType::Timestamp,
            TimeType::TimestampTz => DataType::TimestampTz,
            TimeType::Interval | TimeType::IntervalOf(_) => DataType::Interval,
        }
    }
}

/// A SQL type with its modifier.
///
/// Equality is that of type *and* modifier; [`DataType::same_type`] ignores the modifier.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DataType {
    /// `boolean`
    Bool,
    /// `smallint`
    Int2,
    /// `integer`
    Int4,
    /// `bigint`
    Int8,
    /// `real`
    Float4,
    /// `double precision`
    Float8,
    /// `numeric`, `numeric(p, s)`
    Numeric(Option<NumericMod>),
    /// `text`
    Text,
    /// `character varying`, `character varying(n)`
    Varchar(Option<u32>),
    /// `character(n)`; without a length it is `bpchar`
    Char(Option<u32>),
    /// `bytea`
    Bytea,
    /// `date`
    Date,
    /// `time without time zone`
    Time,
    /// `timestamp without time zone`
    Timestamp,
    /// `timestamp with time zone`
    TimestampTz,
    /// `interval`
    Interval,
    /// `timestamp(3)` and the like: digits behind the seconds' point, at most 6. Values are rounded when they are stored or
    /// cast, and are of the exact type from then on.
    Rounded(TimeType, u8),
    /// `uuid`
    Uuid,
    /// `json`: a text that is checked and kept as it was written; there is no equality of it
    Json,
    /// `jsonb`
    Jsonb,
    /// `jsonpath`
    JsonPath,
    /// A type that has a file of its own.
    Plain(Plain),
    /// `name`: the catalog's identifiers, at most 63 bytes
    Name,
    /// `"char"`: one byte of the catalog
    InternalChar,
    /// `oid`
    Oid,
    /// `regclass`
    RegClass,
    /// `regtype`
    RegType,
    /// `regproc`
    RegProc,
    /// `regnamespace`
    RegNamespace,
    /// `regrole`: a role by name.
    RegRole,
    /// `regprocedure`: a function with the types of its arguments.
    RegProcedure,
    /// `regoper`: an operator by its symbol.
    RegOper,
    /// `regoperator`: an operator with the types of its operands.
    RegOperator,
    /// `regcollation`
    RegCollation,
    /// `int2vector`: an array of the catalog that counts from 0 and prints without braces
    Int2Vector,
    /// `oidvector`
    OidVector,
    /// An untyped literal or parameter, before its context has decided.
    Unknown,
    /// `element[]`
    Array(Box<DataType>),
    /// An anonymous row.
    Record,
    /// The result of a function that returns nothing.
    Void,
    /// A type that a user has made.
    User(Arc<UserType>),
}

/// The numbers of extensions that bring types, and of their types: ten for each.
const EXTENSIONS: std::ops::Range<u32> = 16_050..16_384;
/// More numbers of the extension `vector`, and its own.
const OF_VECTORS: (std::ops::Range<u32>, u32) = (16_000..16_050, 16_220);

/// The number of the extension that something of this number comes with.
pub fn extension_with(oid: u32) -> Option<u32> {
    if OF_VECTORS.0.contains(&oid) {
        return Some(OF_VECTORS.1);
    }
    EXTENSIONS.contains(&oid).then_some(oid / 10 * 10)
}

impl DataType {
    /// `element[]`.
    pub fn array(element: DataType) -> DataType {
        DataType::Array(Box::new(element))
    }

    /// `numeric(precision, scale)`.
    pub fn numeric(precision: u16, scale: i16) -> DataType {
        DataType::Numeric(Some(NumericMod { precision, scale }))
    }

    /// Equal but for the modifier: `varchar(3)` and `varchar`.
    pub fn same_type(&self, other: &DataType) -> bool {
        match (self, other) {
            (DataType::Numeric(_), DataType::Numeric(_))
            | (DataType::Varchar(_), DataType::Varchar(_))
            | (DataType::Char(_), DataType::Char(_)) => true,
            (DataType::Plain(a), DataType::Plain(b)) => a.is_same_type(*b),
            (DataType::Array(a), DataType::Array(b)) => a.same_type(b),
            (DataType::Rounded(a, _), b) => a.exact().same_type(b),
            (a, DataType::Rounded(b, _)) => *a == b.exact(),
            (DataType::User(a), b) if a.base().is_some() => a.base().is_some_and(|a| a.same_type(b)),
            (a, DataType::User(b)) if b.base().is_some() => b.base().is_some_and(|b| a.same_type(b)),
            _ => self == other,
        }
    }

    /// The type without its modifier.
    pub fn without_modifier(&self) -> DataType {
        match self {
            DataType::Numeric(_) => DataType::Numeric(None),
            DataType::Varchar(_) => DataType::Varchar(None),
            DataType::Char(_) => DataType::Char(None),
            DataType::Array(e) => DataType::array(e.without_modifier()),
            DataType::Rounded(t, _) => t.exact(),
            DataType::Plain(t) => DataType::Plain(t.with_modifier(-1)),
            other => other.clone(),
        }
    }

    /// The type that values have once they are stored: `timestamp` for `timestamp(3)`, the type beneath a domain, and all
    /// others as they are.
    pub fn of_values(&self) -> DataType {
        match self {
            DataType::Rounded(t, _) => t.exact(),
            DataType::Array(e) if matches!(**e, DataType::Rounded(..) | DataType::User(_)) => {
                DataType::array(e.of_values())
            }
            DataType::User(t) => t.base().map_or_else(|| self.clone(), DataType::of_values),
            other => other.clone(),
        }
    }

    /// Whether it is a domain, or an array over one.
    pub fn is_domain(&self) -> bool {
        self.user_type().is_some_and(|t| t.base().is_some())
    }

    /// The type beneath all domains, with its modifier.
    pub fn base(&self) -> DataType {
        match self {
            DataType::User(t) => t.base().map_or_else(|| self.clone(), DataType::base),
            DataType::Array(e) if matches!(**e, DataType::User(_) | DataType::Array(_)) => {
                DataType::array(e.base())
            }
            other => other.clone(),
        }
    }

    /// The element type of an array or of the catalog's vectors.
    pub fn element(&self) -> Option<DataType> {
        match self {
            DataType::Array(e) => Some((**e).clone()),
            DataType::Int2Vector => Some(DataType::Int2),
            DataType::OidVector => Some(DataType::Oid),
            _ => None,
        }
    }

    /// What `value[0]` is of a type that is no array, and yet made of parts.
    pub fn part(&self) -> Option<DataType> {
        match self.of_values() {
            DataType::Plain(t) => t.part(),
            _ => None,
        }
    }

    /// What stands between the elements of an array over this type.
    pub fn delimiter(&self) -> char {
        if self.info().name == "box" { ';' } else { ',' }
    }

    /// The type of one oid, of which nothing else is known yet.
    pub fn unresolved(oid: u32) -> DataType {
        let (name, sql_name) = (String::new(), format!("\"type with OID {oid}\""));
        DataType::User(Arc::new(UserType { oid, array_oid: 0, name, sql_name, kind: UserKind::Unresolved }))
    }

    /// The name that descriptors write in expressions. Users' types may be renamed, and so are written by their oid, behind a
    /// zero byte that no client can send.
    pub fn stored_name(&self) -> String {
        match (self, self.user_type()) {
            _ if self.is_system_row() => self.to_string(),
            (DataType::Array(e), Some(_)) => format!("{}[]", e.stored_name()),
            (_, Some(t)) => format!("\"\0type {}\"", t.oid),
            (DataType::Array(e), None) if self.extension().is_some() => format!("{}[]", e.stored_name()),
            (DataType::Plain(t), None) if self.extension().is_some() => {
                format!("\"\0type {}\"{}", t.info().oid, t.suffix())
            }
            (_, None) => self.name_in_cast(),
        }
    }

    /// The name that a cast reads as this type. SQL's `character` and `bit` would have a length of 1.
    pub fn name_in_cast(&self) -> String {
        match self.to_string().as_str() {
            "character" => "bpchar",
            "character[]" => "bpchar[]",
            "bit" => "\"bit\"",
            "bit[]" => "\"bit\"[]",
            name => name,
        }
        .to_owned()
    }

    /// The number of the extension that it comes with. Its types have the numbers behind that.
    pub fn extension(&self) -> Option<u32> {
        match self {
            DataType::Plain(t) => extension_with(t.info().oid),
            DataType::Array(e) => e.extension(),
            _ => None,
        }
    }

    /// `true` for the types of pgvector that the release before lacks, and for their arrays.
    pub fn is_newer_vector(&self) -> bool {
        self.extension().is_some() && OF_VECTORS.0.contains(&self.oid())
    }

    /// Whether COLLATE may stand behind its values.
    pub fn is_collatable(&self) -> bool {
        self.base().category() == TypeCategory::String
    }

    /// The oid of the type in the catalog that it is, or that it is an array of, if that lies in a schema of users.
    pub fn named_oid(&self) -> Option<u32> {
        match self {
            DataType::Array(e) => e.named_oid(),
            DataType::User(t) => Some(t.oid).filter(|_| !self.is_system_row() && !self.is_commit_timestamp()),
            _ => (self.extension().is_some() || self.user_type().is_some()).then(|| self.info().oid),
        }
    }

    /// `true` for the row type of a system table, and for an array over one.
    pub fn is_system_row(&self) -> bool {
        let is_built_in = |oid: u32| (1..EXTENSIONS.start).contains(&oid) && oid != DataType::Record.oid();
        self.user_type().is_some_and(|t| is_built_in(t.oid) && matches!(t.kind, UserKind::Composite(_)))
    }

    /// Whether nothing but its oid is known.
    pub fn is_unresolved(&self) -> bool {
        matches!(self, DataType::User(t) if matches!(t.kind, UserKind::Unresolved))
    }

    /// The user's type that it is, or that it is an array of.
    pub fn user_type(&self) -> Option<&Arc<UserType>> {
        match self {
            DataType::User(t) => Some(t),
            DataType::Plain(t) => t.user_type(),
            DataType::Array(e) => e.user_type(),
            _ => None,
        }
    }

    /// The fields of a composite type; of other types none.
    pub fn fields(&self) -> &[Field] {
        match self {
            DataType::User(t) => match &t.kind {
                UserKind::Composite(fields) => fields,
                _ => &[],
            },
            _ => &[],
        }
    }

    /// Whether it is a composite type.
    pub fn is_composite(&self) -> bool {
        matches!(self, DataType::User(t) if matches!(t.kind, UserKind::Composite(_)))
    }

    /// Whether it is an enum.
    pub fn is_enum(&self) -> bool {
        matches!(self, DataType::User(t) if matches!(t.kind, UserKind::Enum(_)))
    }

    /// `smallint`, `integer`, `bigint`.
    pub fn is_integer(&self) -> bool {
        matches!(self, DataType::Int2 | DataType::Int4 | DataType::Int8)
    }

    /// Any type that numbers are computed in.
    pub fn is_number(&self) -> bool {
        self.is_integer() || matches!(self, DataType::Float4 | DataType::Float8 | DataType::Numeric(_))
    }

    /// Any type whose value is a string: `text`, `varchar`, `char`, `name`, an untyped literal.
    pub fn is_string(&self) -> bool {
        matches!(
            self,
            DataType::Text
                | DataType::Varchar(_)
                | DataType::Char(_)
                | DataType::Name
                | DataType::InternalChar
                | DataType::Unknown
        )
    }

    /// The types whose value is an object identifier.
    pub fn is_oid_like(&self) -> bool {
        matches!(
            self,
            DataType::Oid
                | DataType::RegClass
                | DataType::RegType
                | DataType::RegProc
                | DataType::RegNamespace
                | DataType::RegRole
                | DataType::RegProcedure
                | DataType::RegOper
                | DataType::RegOperator
                | DataType::RegCollation
        )
    }

    /// `true` for `regclass` and its like, whose text is an object's name.
    pub fn names_objects(&self) -> bool {
        self.is_oid_like() && !matches!(self, DataType::Oid)
            || crate::plain::text_search::SearchKind::of_type(self).is_some()
    }

    /// `true` for an array or a row that holds such names at any depth.
    pub fn holds_names(&self) -> bool {
        let has_names = |ty: &DataType| ty.base().names_objects() || ty.holds_names();
        match self.base() {
            DataType::Array(element) => has_names(&element),
            row => row.fields().iter().any(|field| has_names(&field.ty)),
        }
    }

    /// Whether values can be compared: `json`, `jsonpath` and shapes have neither equality nor order, nor has an array of them.
    pub fn is_comparable(&self) -> bool {
        match self {
            DataType::Json | DataType::JsonPath => false,
            DataType::Array(e) => e.is_comparable(),
            DataType::Plain(t) => t.is_comparable(),
            _ => true,
        }
    }

    /// Arrays, and the catalog's vectors.
    pub fn is_array(&self) -> bool {
        matches!(self, DataType::Array(_) | DataType::Int2Vector | DataType::OidVector)
    }
}

impl fmt::Display for DataType {
    /// PostgreSQL's `format_type`: `character varying(3)`, `numeric(10,2)`, `integer[]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DataType::Numeric(Some(m)) => write!(f, "numeric({},{})", m.precision, m.scale),
            DataType::Varchar(Some(n)) => write!(f, "character varying({n})"),
            DataType::Char(Some(n)) => write!(f, "character({n})"),
            DataType::Array(e) => write!(f, "{e}[]"),
            DataType::Plain(t) => write!(f, "{t}"),
            DataType::Rounded(TimeType::IntervalOf(fields), IntervalFields::ANY_DIGITS) => {
                write!(f, "interval {fields}")
            }
            DataType::Rounded(TimeType::IntervalOf(fields), digits) => {
                write!(f, "interval {fields}({digits})")
            }
            DataType::Rounded(t, digits) => {
                // The digits stand behind the first word.
                let name = t.exact().info().sql_name;
                let (word, rest) = name.split_at(name.find(' ').unwrap_or(name.len()));
                write!(f, "{word}({digits}){rest}")
            }
            DataType::User(t) => f.write_str(&t.sql_name),
            _ => f.write_str(self.info().sql_name),
        }
    }
}

impl fmt::Debug for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
