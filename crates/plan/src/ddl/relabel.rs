//! Changes of a column's type that leave its stored values as they are. PostgreSQL calls this relabelling.

use meridian_datum::{DataType, Datum, Result, TimeType, decode_values, encode_values};

/// The most digits that a time has behind the seconds' point.
const TIME_DIGITS: u8 = 6;

/// `true` if every value of `from` is a value of `to` with the same bytes, in rows and in keys. The rules of a domain
/// are not considered. In UTC, `timestamp` and `timestamptz` convert without a change too.
pub(crate) fn keeps_values(from: &DataType, to: &DataType, is_utc: bool) -> bool {
    use DataType::{Array, Char, Int2, Int4, Int8, Numeric, Plain, Text, Varchar};
    let (from, to) = (from.base(), to.base());
    if let (Some((from, from_digits)), Some((to, to_digits))) = (time_of(&from), time_of(&to)) {
        let is_alike = match (from, to) {
            (TimeType::Timestamp, TimeType::TimestampTz) | (TimeType::TimestampTz, TimeType::Timestamp) => {
                is_utc
            }
            (TimeType::IntervalOf(_), TimeType::Interval) => true,
            _ => from == to,
        };
        return is_alike && from_digits <= to_digits;
    }
    match (&from, &to) {
        (Int2, Int4 | Int8)
        | (Int4, Int8)
        | (Varchar(_) | Text, Varchar(None) | Text)
        | (Char(_), Char(None))
        | (Numeric(_), Numeric(None)) => true,
        (Varchar(Some(narrow)), Varchar(Some(wide))) => narrow <= wide,
        (Numeric(Some(narrow)), Numeric(Some(wide))) => {
            narrow.scale == wide.scale && narrow.precision <= wide.precision
        }
        (Array(narrow), Array(wide)) => keeps_values(narrow, wide, is_utc),
        (Plain(_), Plain(_)) if from != to => {
            let (narrow, wide) = (from.type_modifier(), to.type_modifier());
            let is_wider = wide < 0 || (0..=wide).contains(&narrow);
            let is = |ty: &DataType, name| DataType::from_name(name).is_some_and(|named| named.same_type(ty));
            [("varbit", "varbit"), ("bit", "varbit"), ("timetz", "timetz"), ("cidr", "inet")]
                .into_iter()
                .any(|(old, new)| is_wider && is(&from, old) && is(&to, new))
        }
        _ => from == to,
    }
}

/// The kind of a time, and the digits that it keeps.
fn time_of(ty: &DataType) -> Option<(TimeType, u8)> {
    Some(match ty {
        DataType::Time => (TimeType::Time, TIME_DIGITS),
        DataType::Timestamp => (TimeType::Timestamp, TIME_DIGITS),
        DataType::TimestampTz => (TimeType::TimestampTz, TIME_DIGITS),
        DataType::Interval => (TimeType::Interval, TIME_DIGITS),
        DataType::Rounded(kind, digits) => (*kind, TIME_DIGITS.min(*digits)),
        _ => return None,
    })
}

/// `true` if functions cannot tell the types apart: they differ in a modifier, or as `varchar` and `text`.
pub(crate) fn behave_alike(a: &DataType, b: &DataType) -> bool {
    let is_text = |ty: &DataType| matches!(ty.base(), DataType::Text | DataType::Varchar(_));
    a.same_type(b) || is_text(a) && is_text(b)
}

/// `true` for a relabelling that is a rewrite in PostgreSQL, which stores integers by width and arrays with their type.
pub(super) fn postgresql_rewrites(from: &DataType, to: &DataType) -> bool {
    let (from, to) = (from.base(), to.base());
    from != to && (from.is_integer() || from.is_array() && to != from.without_modifier())
}

/// Returns a stored value as a column of the relabelled type reads it.
///
/// # Errors
/// XX001 if the type is stored in another way.
pub fn relabelled(value: Datum, to: &DataType) -> Result<Datum> {
    let mut stored = Vec::new();
    encode_values(&[value], &mut stored);
    Ok(decode_values(&stored, std::slice::from_ref(to))?.pop().unwrap_or_default())
}
