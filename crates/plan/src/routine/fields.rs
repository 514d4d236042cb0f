//! The fields of a row that a variable holds.

use std::ops::Deref;
use std::sync::Arc;

use meridian_datum::{DataType, Datum, Field, RecordValue, natural_type};

/// The names and types of a row's fields, with their collations. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct Fields {
    list: Arc<[(Arc<str>, DataType)]>,
    /// `None` if all fields have the collations of their types.
    collations: Option<Arc<[Option<u32>]>>,
    /// The composite type that has these fields, unless the row is anonymous.
    row_type: Option<DataType>,
    /// The types were taken from values, which do not tell `integer` from `bigint`.
    are_guessed: bool,
}

impl Fields {
    /// The fields of a composite type.
    pub fn of(fields: &[Field]) -> Fields {
        let list: Fields = fields.iter().map(|f| (Arc::from(f.name.as_str()), f.ty.clone())).collect();
        list.with_collations(fields.iter().map(|f| f.collation))
    }

    /// The fields of a row of this type. They keep the type, if it has a name.
    pub fn of_type(ty: &DataType) -> Fields {
        let row_type = (ty.oid() != DataType::Record.oid()).then(|| ty.clone());
        Fields { row_type, ..Fields::of(ty.fields()) }
    }

    /// The fields of a value. `ty` is the type of its expression.
    pub fn of_value(row: &RecordValue, ty: &DataType) -> Fields {
        let ty = row.type_within(ty);
        if ty.fields().len() == row.len() {
            return Fields::of_type(ty);
        }
        let field = |(at, value): (usize, &Datum)| match ty.fields().get(at) {
            Some(f) => (Arc::from(f.name.as_str()), f.ty.clone()),
            None => (Arc::from(format!("f{}", at + 1)), natural_type(value)),
        };
        Fields { are_guessed: true, ..row.iter().enumerate().map(field).collect() }
    }

    /// The composite type that has these fields, unless the row is anonymous.
    pub fn row_type(&self) -> Option<&DataType> {
        self.row_type.as_ref()
    }

    /// `true` if the types were taken from values.
    pub fn are_guessed(&self) -> bool {
        self.are_guessed
    }

    /// The same fields with these collations.
    pub fn with_collations(self, collations: impl Iterator<Item = Option<u32>> + Clone) -> Fields {
        let has_any = collations.clone().any(|collation| collation.is_some());
        Fields { collations: has_any.then(|| collations.collect()), ..self }
    }

    /// The collation of a field, unless that is its type's.
    pub fn collation(&self, at: usize) -> Option<u32> {
        *self.collations.as_ref()?.get(at)?
    }

    /// The collations of all fields.
    pub fn collations(&self) -> impl Iterator<Item = Option<u32>> + Clone + '_ {
        (0..self.len()).map(|at| self.collation(at))
    }
}

impl PartialEq for Fields {
    fn eq(&self, other: &Fields) -> bool {
        (Arc::ptr_eq(&self.list, &other.list) || self.list == other.list)
            && self.collations == other.collations
            && self.row_type.as_ref().map(DataType::oid) == other.row_type.as_ref().map(DataType::oid)
    }
}

impl Eq for Fields {}

impl Deref for Fields {
    type Target = [(Arc<str>, DataType)];

    fn deref(&self) -> &Self::Target {
        &self.list
    }
}

impl FromIterator<(Arc<str>, DataType)> for Fields {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, DataType)>>(fields: I) -> Fields {
        Fields { list: fields.into_iter().collect(), collations: None, row_type: None, are_guessed: false }
    }
}

impl From<&[(Arc<str>, DataType)]> for Fields {
    fn from(fields: &[(Arc<str>, DataType)]) -> Fields {
        Fields { list: fields.into(), collations: None, row_type: None, are_guessed: false }
    }
}
