//! Whether a value is one of its declared type.
//!
//! A [`Datum`] does not know its SQL type, so a wrong one shows only much later: in JSON, in a hash, or on the wire.
//! Every build tests the representation of what it stores and reads. The variant `checked` tests more, and everywhere.

use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::large::StandIn;
use crate::plain::collated;
use crate::record::RecordValue;
use crate::types::DataType;

/// Elements that are checked at each end of an array. A loop that appends would otherwise take quadratic time.
const END_ELEMENTS: usize = 16;

impl Datum {
    /// `true` if the value has the representation of the type, at any depth. Ranges, lengths and domains do not count:
    /// a stored value that exceeds them is still readable, and must survive an update of its row.
    pub fn is_represented_as(&self, ty: &DataType) -> bool {
        use DataType as D;
        match (self, ty) {
            (Datum::Null, _)
            | (Datum::Bool(_), D::Bool)
            | (Datum::Int(_), D::Int2 | D::Int4 | D::Int8)
            | (Datum::Float4(_), D::Float4)
            | (Datum::Float8(_), D::Float8)
            | (Datum::Numeric(_), D::Numeric(_))
            | (Datum::Text(_), D::Text | D::Varchar(_) | D::Name | D::InternalChar | D::Unknown)
            | (Datum::Text(_), D::Json | D::JsonPath | D::Void)
            | (Datum::Char(_), D::Char(_))
            | (Datum::Bytea(_), D::Bytea)
            | (Datum::Date(_), D::Date)
            | (Datum::Time(_), D::Time)
            | (Datum::Timestamp(_), D::Timestamp)
            | (Datum::TimestampTz(_), D::TimestampTz)
            | (Datum::Interval(_), D::Interval)
            | (Datum::Uuid(_), D::Uuid)
            | (Datum::Jsonb(_), D::Jsonb)
            | (Datum::Record(_), D::Record) => true,
            (Datum::Text(_) | Datum::Char(_), _) if StandIn::of(self).is_some() => true,
            (_, D::Rounded(time, _)) => self.is_represented_as(&time.exact()),
            (_, D::User(user)) => match (self, user.base()) {
                (_, Some(base)) => self.is_represented_as(base),
                (Datum::Enum(label), None) => label.data_type() == *ty,
                (Datum::Record(row), None) => {
                    // Under a collation a row has sort keys in place of its texts.
                    let fits = |(value, field): (&Datum, &crate::Field)| {
                        value.is_represented_as(&field.ty) || holds_sort_key(value)
                    };
                    ty.is_composite()
                        && row.len() <= ty.fields().len()
                        && row.iter().zip(ty.fields()).all(fits)
                }
                _ => false,
            },
            (Datum::Int(_), _) => ty.is_oid_like(),
            (Datum::Plain(value), _) => value.data_type().same_type(ty),
            (Datum::Array(array), D::Array(element)) => {
                array.elements().iter().all(|value| value.is_represented_as(element))
            }
            (Datum::Array(array), D::Int2Vector | D::OidVector) => {
                array.elements().iter().all(|value| matches!(value, Datum::Int(_)))
            }
            _ => false,
        }
    }

    /// Describes the value if it is none of `declared`, as in `bigint[]` or `text in field 2`.
    pub fn misfit(&self, declared: &DataType) -> Option<String> {
        use DataType as D;
        let declared = declared.of_values();
        let fits = match (self, &declared) {
            (Datum::Text(_) | Datum::Char(_), _) if StandIn::of(self).is_some() => true,
            (Datum::Int(n), D::Int2) => i16::try_from(*n).is_ok(),
            (Datum::Int(n), D::Int4) => i32::try_from(*n).is_ok(),
            (Datum::Int(n), ty) if ty.is_oid_like() => u32::try_from(*n).is_ok(),
            (Datum::Text(text), D::Varchar(Some(most))) => text.chars().count() <= *most as usize,
            (Datum::Array(array), ty) if ty.is_array() => return array_misfit(array, &ty.element()?),
            (Datum::Record(row), ty) if is_row(ty) => return row_misfit(row, ty),
            (value, ty) => value.is_represented_as(ty),
        };
        (!fits).then(|| match self {
            Datum::Int(n) => format!("the integer {n}"),
            Datum::Text(text) => format!("text of {} characters", text.chars().count()),
            value => value.representation(),
        })
    }
}

fn holds_sort_key(value: &Datum) -> bool {
    match value {
        Datum::Array(array) => array.elements().iter().any(holds_sort_key),
        Datum::Record(row) => row.iter().any(holds_sort_key),
        _ => collated::text(value).is_some(),
    }
}

fn is_row(ty: &DataType) -> bool {
    *ty == DataType::Record || ty.is_composite()
}

fn array_misfit(array: &ArrayValue, element: &DataType) -> Option<String> {
    let own = array.element_type().of_values();
    // An array of sort keys keeps the element type of its values. The key of a document is a record.
    let has_keys = collated::is_key(element) || (*element == DataType::Record && own == DataType::Jsonb);
    let own = if has_keys { element.clone() } else { own };
    // A composite value is a `record` too.
    if !(own.same_type(element) || (*element == DataType::Record && is_row(&own))) {
        return Some(format!("{own}[]"));
    }
    // The modifier in the value means nothing: `||` keeps that of its first operand, and casts do not trust it.
    let own = if matches!(own, DataType::Varchar(_)) { element.clone() } else { own };
    let (first, rest) = array.elements().split_at(array.len().min(END_ELEMENTS));
    let mut ends = first.iter().chain(rest.iter().rev().take(END_ELEMENTS));
    ends.find_map(|value| value.misfit(&own)).map(|found| format!("{found} in an element"))
}

fn row_misfit(row: &RecordValue, declared: &DataType) -> Option<String> {
    let ty = row.type_within(declared);
    // The planner passes a type to a function as a `record` without values.
    if !ty.is_composite() || (row.is_empty() && *declared == DataType::Record) {
        return None;
    }
    if row.len() != ty.fields().len() {
        return Some(format!("a row of {} fields", row.len()));
    }
    // A row that is compared under collations keeps its type, and has sort keys in place of its texts.
    let mut fields = row.iter().zip(ty.fields()).filter(|(value, _)| !holds_sort_key(value));
    fields.find_map(|(value, field)| Some(format!("{} in field {}", value.misfit(&field.ty)?, field.name)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::types::Field;

    fn array(element: DataType, elements: Vec<Datum>) -> Datum {
        Datum::Array(Arc::new(ArrayValue::new(element, elements)))
    }

    #[test]
    fn a_scalar_needs_the_representation_and_the_range_of_its_type() {
        assert_eq!(Datum::Int(40_000).misfit(&DataType::Int4), None);
        assert_eq!(Datum::Null.misfit(&DataType::Uuid), None);
        assert_eq!(Datum::Int(40_000).misfit(&DataType::Int2).unwrap(), "the integer 40000");
        assert_eq!(Datum::Int(1).misfit(&DataType::Numeric(None)).unwrap(), "the integer 1");
        assert_eq!(Datum::text("abc").misfit(&DataType::Varchar(Some(2))).unwrap(), "text of 3 characters");
    }

    #[test]
    fn elements_and_fields_are_checked_too() {
        let integers = DataType::array(DataType::Int4);
        assert_eq!(array(DataType::Int4, vec![Datum::Int(1)]).misfit(&integers), None);
        assert_eq!(array(DataType::Int8, vec![Datum::Int(1)]).misfit(&integers).unwrap(), "bigint[]");
        let mut long = vec![Datum::Int(1); 100];
        long.push(Datum::Bool(true));
        assert_eq!(array(DataType::Int4, long).misfit(&integers).unwrap(), "boolean in an element");
        let (short, any) = (DataType::Varchar(Some(2)), DataType::Varchar(None));
        let names = |own: &DataType| array(own.clone(), vec![Datum::text("abc")]);
        assert_eq!(names(&short).misfit(&DataType::array(any.clone())), None);
        assert!(names(&any).misfit(&DataType::array(short)).is_some());

        let pair =
            DataType::record_of(vec![Field::new("a", DataType::Int4), Field::new("b", DataType::Date)]);
        let row = |values: Vec<Datum>| Datum::Record(values.into()).misfit(&pair);
        assert_eq!(row(vec![Datum::Int(1), Datum::Date(0)]), None);
        assert_eq!(row(vec![Datum::Int(1), Datum::Bool(true)]).unwrap(), "boolean in field b");
        assert_eq!(row(vec![Datum::Int(1)]).unwrap(), "a row of 1 fields");
    }
}
