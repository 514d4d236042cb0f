//! [`RecordValue`]: the fields of a row as one value.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::datum::Datum;
use crate::error::SqlError;
use crate::types::{DataType, Field, UserKind, UserType};

/// The fields of a row. An expression of type `record` does not tell their names and types, so the value carries them.
/// Only a row that never leaves an expression of its composite type may be bare.
///
/// Invariant: comparisons, hashes and stored forms use the values alone.
#[derive(Clone)]
pub struct RecordValue(Form);

#[derive(Clone)]
enum Form {
    Bare(Arc<[Datum]>),
    /// Behind one pointer, so that a [`Datum`] stays at 24 bytes.
    Described(Arc<(Vec<Datum>, DataType)>),
}

impl RecordValue {
    /// A row that knows its type, and so the name, the type and the collation of each field.
    pub fn of_type(values: Vec<Datum>, ty: DataType) -> RecordValue {
        RecordValue(Form::Described(Arc::new((values, ty))))
    }

    /// A row with other values, which keeps the type that this one knows.
    pub(crate) fn with_values(&self, values: Vec<Datum>) -> RecordValue {
        match &self.0 {
            Form::Bare(_) => values.into(),
            Form::Described(described) => RecordValue::of_type(values, described.1.clone()),
        }
    }

    /// The type that describes the fields: `declared`, unless that is plain `record` and the value knows more.
    pub fn type_within<'a>(&'a self, declared: &'a DataType) -> &'a DataType {
        match &self.0 {
            Form::Described(described) if declared.fields().is_empty() => &described.1,
            _ => declared,
        }
    }

    /// The type that names the fields. Anonymous rows share a type if their fields' types agree, as the branches of a UNION
    /// may, so each keeps the names that it was made with.
    pub fn named_within<'a>(&'a self, declared: &'a DataType) -> &'a DataType {
        let own = self.type_within(&DataType::Record);
        let is_renamed = || own.fields().iter().zip(declared.fields()).any(|(a, b)| a.name != b.name);
        let is_own = declared.oid() == DataType::Record.oid() && is_renamed() && own == declared;
        if is_own { own } else { self.type_within(declared) }
    }

    /// `true` if the row says that it has the named type `ty`, but with fields from before or after a change of that.
    pub(crate) fn has_other_fields_than(&self, ty: &DataType) -> bool {
        let own = self.type_within(&DataType::Record);
        let differ = |(a, b): (&Field, &Field)| a.number != b.number && a.number > 0 && b.number > 0;
        ty.oid() != DataType::Record.oid() && own == ty && own.fields().iter().zip(ty.fields()).any(differ)
    }

    /// The fields with their types. A bare row under plain `record` has only their representations to go by.
    pub fn typed<'a>(
        &'a self,
        declared: &'a DataType,
    ) -> impl Iterator<Item = (&'a Datum, Cow<'a, DataType>)> {
        let fields = self.type_within(declared).fields();
        self.iter().enumerate().map(move |(at, value)| match fields.get(at) {
            Some(field) => (value, Cow::Borrowed(&field.ty)),
            None => (value, Cow::Owned(value.natural_type())),
        })
    }
}

/// The error for a row that reaches a plan of another version of its type `ty`.
pub fn changed_fields(ty: &DataType) -> SqlError {
    let what = format!("passing a row of type {ty} across a change of its fields");
    SqlError::unsupported(what).with_hint("Change the type in a statement of its own.")
}

impl Datum {
    /// The version of `declared` that a row, or an array of rows, says it has. `None` for a bare row and for other values.
    pub fn version_of(&self, declared: &DataType) -> Option<DataType> {
        let own = match self {
            Datum::Record(RecordValue(Form::Described(described))) => described.1.clone(),
            Datum::Array(rows) => DataType::array(rows.element_type().clone()),
            _ => return None,
        };
        (own.holds_rows() && own == declared.of_values()).then_some(own)
    }
}

impl DataType {
    /// The type of rows whose fields have names although no type was declared. Clients see `record`.
    pub fn record_of(fields: Vec<Field>) -> DataType {
        let of = DataType::Record.info();
        DataType::User(Arc::new(UserType {
            oid: of.oid,
            array_oid: of.array_oid,
            name: of.name.to_owned(),
            sql_name: of.sql_name.to_owned(),
            kind: UserKind::Composite(fields),
        }))
    }

    /// The type of `ROW(...)` over values of these types. Its fields are called `f1`, `f2` and so on.
    pub fn row_of(types: impl Iterator<Item = DataType>) -> DataType {
        let field = |(ty, number): (DataType, u32)| {
            Field::new(format!("f{number}"), if ty == DataType::Unknown { DataType::Text } else { ty })
        };
        DataType::record_of(types.zip(1..).map(field).collect())
    }

    /// The same composite type with other fields. Other types stay as they are.
    #[must_use]
    pub fn with_fields(&self, fields: Vec<Field>) -> DataType {
        match self {
            DataType::User(user) if self.is_composite() => DataType::User(Arc::new(UserType {
                oid: user.oid,
                array_oid: user.array_oid,
                name: user.name.clone(),
                sql_name: user.sql_name.clone(),
                kind: UserKind::Composite(fields),
            })),
            _ => self.clone(),
        }
    }

    /// `true` for a composite type, also beneath arrays and domains.
    pub fn holds_rows(&self) -> bool {
        self.user_type().is_some_and(|user| match &user.kind {
            UserKind::Domain(base) => base.holds_rows(),
            kind => matches!(kind, UserKind::Composite(_)),
        })
    }

    /// Stricter than `==`, which ignores the fields of a named row, and the names, modifiers and collations of an
    /// anonymous row's fields.
    pub fn is_identical(&self, other: &DataType) -> bool {
        match (self, other) {
            (DataType::Array(a), DataType::Array(b)) => a.is_identical(b),
            (DataType::User(a), DataType::User(b)) if !Arc::ptr_eq(a, b) => {
                let is_anonymous = a.oid == DataType::Record.oid();
                let is_same = |(a, b): (&Field, &Field)| {
                    (is_anonymous || a.number == b.number)
                        && a.name == b.name
                        && a.collation == b.collation
                        && a.ty.is_identical(&b.ty)
                };
                let (own, others) = (self.fields(), other.fields());
                a.oid == b.oid
                    && own.len() == others.len()
                    && own.iter().zip(others).all(is_same)
                    && a.base().zip(b.base()).is_none_or(|(a, b)| a.is_identical(b))
            }
            (DataType::User(_), DataType::User(_)) => true,
            _ => self == other,
        }
    }
}

impl Deref for RecordValue {
    type Target = [Datum];

    fn deref(&self) -> &[Datum] {
        match &self.0 {
            Form::Bare(values) => values,
            Form::Described(described) => &described.0,
        }
    }
}

impl<T: Into<Arc<[Datum]>>> From<T> for RecordValue {
    fn from(values: T) -> RecordValue {
        RecordValue(Form::Bare(values.into()))
    }
}

impl FromIterator<Datum> for RecordValue {
    fn from_iter<I: IntoIterator<Item = Datum>>(values: I) -> RecordValue {
        RecordValue(Form::Bare(values.into_iter().collect()))
    }
}

impl fmt::Debug for RecordValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}
