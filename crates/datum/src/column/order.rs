//! Rows of columns compared and hashed, without a datum between.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use meridian_tuning::tunable;

use crate::column::{Column, TextVector, Vector};
use crate::compare::{compare_f64, trim_blanks, unpadded};
use crate::datum::Datum;

impl Column {
    /// The order of one row against a row of another column of the same type; NULL is above all, as in
    /// [`Datum::cmp`].
    #[inline]
    pub fn cmp_rows(&self, row: usize, other: &Column, other_row: usize) -> Ordering {
        fn nulls_last<T>(a: Option<T>, b: Option<T>, f: impl FnOnce(T, T) -> Ordering) -> Ordering {
            match (a, b) {
                (Some(a), Some(b)) => f(a, b),
                (None, None) => Ordering::Equal,
                (None, Some(_)) => Ordering::Greater,
                (Some(_), None) => Ordering::Less,
            }
        }
        match (self, other) {
            (Column::Int(_, a), Column::Int(_, b)) => {
                nulls_last(a.get(row), b.get(other_row), |a, b| a.cmp(&b))
            }
            (Column::Text(a), Column::Text(b)) => {
                nulls_last(a.get(row), b.get(other_row), |a, b| a.as_bytes().cmp(b.as_bytes()))
            }
            (Column::Char(a), Column::Char(b)) => nulls_last(a.get(row), b.get(other_row), |a, b| {
                trim_blanks(a).as_bytes().cmp(trim_blanks(b).as_bytes())
            }),
            (Column::Numeric(a), Column::Numeric(b)) if a.scale() == b.scale() => {
                nulls_last(a.coefficients().get(row), b.coefficients().get(other_row), |a, b| a.cmp(&b))
            }
            (Column::Float8(a), Column::Float8(b)) => nulls_last(a.get(row), b.get(other_row), compare_f64),
            (Column::Datum(a), Column::Datum(b)) => a[row].cmp(&b[other_row]),
            _ => self.get(row).cmp(&other.get(other_row)),
        }
    }

    /// Whether [`Column::cmp_rows`] finds them equal.
    #[inline]
    pub fn eq_rows(&self, row: usize, other: &Column, other_row: usize) -> bool {
        let are_nulls_alike =
            |a: &TextVector, b: &TextVector| a.nulls().is_null(row) == b.nulls().is_null(other_row);
        match (self, other) {
            (Column::Int(_, a), Column::Int(_, b)) => a.get(row) == b.get(other_row),
            (Column::Text(a), Column::Text(b)) => {
                are_equal(a.bytes_at(row), b.bytes_at(other_row)) && are_nulls_alike(a, b)
            }
            (Column::Char(a), Column::Char(b)) => {
                let (x, y) = (a.bytes_at(row), b.bytes_at(other_row));
                (are_equal(x, y) || unpadded(x) == unpadded(y)) && are_nulls_alike(a, b)
            }
            (Column::Datum(a), Column::Datum(b)) => match (&a[row], &b[other_row]) {
                (Datum::Uuid(a), Datum::Uuid(b)) => a == b,
                (a, b) => a == b,
            },
            _ => self.cmp_rows(row, other, other_row).is_eq(),
        }
    }

    /// Feeds the row's value to a hasher, consistently with equality of [`Datum`] within one column type.
    pub fn hash_row<H: Hasher>(&self, row: usize, state: &mut H) {
        self.hash_from(row, std::slice::from_mut(state));
    }

    /// Feeds each row to a hasher of its own.
    pub fn hash_rows<H: Hasher>(&self, states: &mut [H]) {
        self.hash_from(0, states);
    }

    #[inline]
    fn hash_from<H: Hasher>(&self, first: usize, states: &mut [H]) {
        let rows = (first..).zip(states);
        match self {
            Column::Int(_, v) => rows.for_each(|(row, state)| match v.get(row) {
                Some(i) => state.write_i64(i),
                None => state.write_u8(u8::MAX),
            }),
            Column::Text(v) => rows.for_each(|(row, state)| state.write(v.bytes_at(row))),
            Column::Char(v) => rows.for_each(|(row, state)| state.write(unpadded(v.bytes_at(row)))),
            Column::Datum(v) => rows.for_each(|(row, state)| v[row].hash(state)),
            // A column of datums may hold the same numeric.
            Column::Bool(_) | Column::Float8(_) | Column::Numeric(_) => {
                rows.for_each(|(row, state)| self.get(row).hash(state));
            }
        }
    }

    /// For each row whether it is among some values, which ascend and are not NULL; NULL for NULL. `None` where there is no
    /// loop for the type.
    pub fn is_among(&self, set: &[Datum]) -> Option<Column> {
        let (values, nulls) = match self {
            Column::Int(kind, v) => {
                let has = |value: &i64| set.binary_search(&kind.datum(*value)).is_ok();
                (v.values.iter().map(has).collect(), &v.nulls)
            }
            Column::Text(v) => {
                let set = set.iter().map(|d| if let Datum::Text(s) = d { Some(s.as_bytes()) } else { None });
                (among(&set.collect::<Option<Vec<_>>>()?, v, |bytes| bytes), v.nulls())
            }
            Column::Char(v) => {
                let set = set
                    .iter()
                    .map(|d| if let Datum::Char(s) = d { Some(unpadded(s.as_bytes())) } else { None });
                (among(&set.collect::<Option<Vec<_>>>()?, v, unpadded), v.nulls())
            }
            _ => return None,
        };
        Some(Column::Bool(Vector::new(values, nulls.clone())))
    }
}

/// Strings that differ mostly do so in length or at once, and many are one letter: no call is worth that.
#[inline]
pub(crate) fn are_equal(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.first() == b.first() && (a.len() <= 1 || a == b)
}

tunable! {
    /// Up to so many values are tried one after the other.
    const FEW: usize = 8, small = 1;
}

fn among(set: &[&[u8]], v: &TextVector, form: impl Fn(&[u8]) -> &[u8]) -> Vec<bool> {
    let is_long = FEW.is_exceeded_by(set.len());
    let has = |value: &[u8]| {
        if is_long {
            set.binary_search(&value).is_ok()
        } else {
            set.iter().any(|other| are_equal(other, value))
        }
    };
    (0..v.len()).map(|row| has(form(v.bytes_at(row)))).collect()
}

#[cfg(test)]
mod tests {
    use std::hash::DefaultHasher;

    use proptest::prelude::*;

    use super::*;
    use crate::types::DataType;

    proptest! {
        #[test]
        fn strings_compare_as_their_datums_do(
            texts in prop::collection::vec(prop::option::weighted(0.9, "[ab]{0,3} {0,10}"), 1..30),
            is_padded in any::<bool>(),
        ) {
            let ty = if is_padded { DataType::Char(None) } else { DataType::Text };
            let datum = |s: &String| if is_padded { Datum::Char(s.as_str().into()) } else { Datum::text(s.as_str()) };
            let values: Vec<Datum> = texts.iter().map(|text| text.as_ref().map_or(Datum::Null, datum)).collect();
            let column = Column::from_datums(&ty, values.clone());
            let mut hashers = vec![DefaultHasher::new(); values.len()];
            column.hash_rows(&mut hashers);
            let mut set: Vec<Datum> = values.iter().step_by(2).filter(|value| !value.is_null()).cloned().collect();
            set.sort();
            let found = column.is_among(&set).unwrap();
            for (a, value) in values.iter().enumerate() {
                let wanted = if value.is_null() { Datum::Null } else { Datum::Bool(set.contains(value)) };
                prop_assert_eq!(found.get(a), wanted);
                for (b, other) in values.iter().enumerate() {
                    prop_assert_eq!(column.eq_rows(a, &column, b), value == other);
                    prop_assert!(value != other || hashers[a].finish() == hashers[b].finish());
                }
            }
        }
    }
}
