//! [`RecordValue`]: the fields of a row as one value.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::datum::Datum;
use crate::types::{DataType, Field, UserKind, UserType};

/// The fields of a row. Their names and types usually come from the type of the expression. A function that returns
/// `record` decides them only when it runs, so its value carries them.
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
