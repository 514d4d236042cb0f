//! The fields of a row that a variable holds.

use std::ops::Deref;
use std::sync::Arc;

use meridian_datum::{DataType, Field, RecordValue};

/// The names and types of a row's fields, with their collations. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct Fields {
    list: Arc<[(Arc<str>, DataType)]>,
    /// `None` if all fields have the collations of their types.
    collations: Option<Arc<[Option<u32>]>>,
    /// The composite type that has these fields, unless the row is anonymous.
    row_type: Option<DataType>,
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
        match row.named_within(ty) {
            own if own.fields().len() == row.len() => Fields::of_type(own),
            _ => Fields::of_type(&DataType::row_of(row.typed(ty).map(|(_, ty)| ty.into_owned()))),
        }
    }

    /// The composite type that has these fields, unless the row is anonymous.
    pub fn row_type(&self) -> Option<&DataType> {
        self.row_type.as_ref()
    }

    /// The type of a row with these fields, whether or not it has a name.
    pub fn data_type(&self) -> DataType {
        let field = |((name, ty), collation): (&(Arc<str>, DataType), Option<u32>)| Field {
            collation,
            ..Field::new(&**name, ty.clone())
        };
        let anonymous = || DataType::record_of(self.iter().zip(self.collations()).map(field).collect());
        self.row_type.clone().unwrap_or_else(anonymous)
    }

    /// The same fields as those of a row of `ty`, if that type has their names and their kinds of values.
    pub fn within_type(self, ty: DataType) -> Fields {
        let fits = self.len() == ty.fields().len()
            && self.iter().zip(ty.fields().iter()).all(|((name, own), field)| {
                **name == *field.name && own.of_values().same_type(&field.ty.of_values())
            });
        if fits { self.filling(ty) } else { self }
    }

    /// The same fields as those that fill a row of `ty` by position.
    pub fn filling(self, ty: DataType) -> Fields {
        Fields { row_type: Some(ty), ..self }
    }

    /// `true` if the only field is itself a row.
    pub fn is_one_row(&self) -> bool {
        matches!(&*self.list, [(_, only)] if only.base().is_composite() || *only == DataType::Record)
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
        // A field may be an anonymous row, whose own fields a plan knows by name.
        let is_same =
            |(a, b): (&(Arc<str>, DataType), &(Arc<str>, DataType))| a.0 == b.0 && a.1.is_identical(&b.1);
        (Arc::ptr_eq(&self.list, &other.list)
            || self.len() == other.len() && self.iter().zip(other.iter()).all(is_same))
            && self.collations == other.collations
            && match (&self.row_type, &other.row_type) {
                (Some(own), Some(other)) => own.is_identical(other),
                (own, other) => own.is_none() && other.is_none(),
            }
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
        Fields { list: fields.into_iter().collect(), collations: None, row_type: None }
    }
}

impl From<&[(Arc<str>, DataType)]> for Fields {
    fn from(fields: &[(Arc<str>, DataType)]) -> Fields {
        Fields { list: fields.into(), collations: None, row_type: None }
    }
}
