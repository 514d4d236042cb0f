//! The first 64 bits of values, in the order of the values: most comparisons of a sort need no more.

use std::ops::Range;

use crate::column::Column;
use crate::compare::trim_blanks;
use crate::datum::Datum;
use crate::decimal::Decimal;

const SIGN: u64 = 1 << 63;

fn of_int(v: i64) -> u64 {
    v as u64 ^ SIGN
}

fn of_float(v: f64) -> u64 {
    // Equal values have equal bits, and NaN is above all others.
    let v = if v.is_nan() { f64::NAN.abs() } else { v + 0.0 };
    let bits = v.to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn of_bytes(bytes: &[u8]) -> u64 {
    let mut first = [0; 8];
    let len = bytes.len().min(8);
    first[..len].copy_from_slice(&bytes[..len]);
    u64::from_be_bytes(first)
}

fn of_small(coefficient: i64, scale: u32) -> u64 {
    of_int(match 10i64.checked_pow(scale) {
        Some(unit) => coefficient.div_euclid(unit),
        None => coefficient.signum().min(0),
    })
}

/// By the integer below the value; those beyond 64 bits are all the same.
fn of_decimal(d: &Decimal) -> u64 {
    let floor = match d.small_parts() {
        Some((coefficient, scale)) => return of_small(coefficient, scale),
        None => match d.floor().small_parts() {
            Some((floor, 0)) => floor,
            _ if d.signum() < 0 => i64::MIN,
            _ => i64::MAX,
        },
    };
    of_int(floor)
}

fn of_value(v: &Datum) -> u64 {
    match v {
        Datum::Numeric(d) => of_decimal(d),
        Datum::Float4(f) => of_float(f64::from(*f)),
        Datum::Char(s) => of_bytes(trim_blanks(s).as_bytes()),
        Datum::Bytea(b) => of_bytes(b),
        Datum::Uuid(u) => of_bytes(u),
        Datum::Plain(value) => of_bytes(&value.compared()),
        Datum::Enum(value) => of_bytes(value.place()),
        // Whole 65 milliseconds: a span may need more than 64 bits.
        Datum::Interval(i) => of_int((i.span() >> 16) as i64),
        _ => 0,
    }
}

impl Column {
    /// A number for each row of a range. A row with a lesser number has the lesser value; with equal numbers, the values
    /// decide. Those of NULLs mean nothing.
    pub fn prefixes(&self, rows: Range<usize>) -> Vec<u64> {
        match self {
            Column::Bool(v) => v.values[rows].iter().map(|b| u64::from(*b)).collect(),
            Column::Int(_, v) => v.values[rows].iter().map(|i| of_int(*i)).collect(),
            Column::Float8(v) => v.values[rows].iter().map(|f| of_float(*f)).collect(),
            Column::Numeric(v) => {
                let scale = v.scale();
                v.coefficients().values[rows].iter().map(|c| of_small(*c, scale)).collect()
            }
            Column::Char(v) => rows.map(|row| of_bytes(trim_blanks(v.str_at(row)).as_bytes())).collect(),
            Column::Text(v) => rows.map(|row| of_bytes(v.bytes_at(row))).collect(),
            Column::Datum(v) => v[rows].iter().map(of_value).collect(),
        }
    }

    /// Like [`Column::prefixes`] for all rows, but comparable only with each other: the bytes that all strings begin with
    /// are left out.
    pub fn own_prefixes(&self) -> Vec<u64> {
        let mut present = (0..self.len()).filter_map(|row| self.ordered_bytes(row));
        let Some(mut common) = present.next() else { return self.prefixes(0..self.len()) };
        for bytes in present {
            common = &common[..common.iter().zip(bytes).take_while(|(a, b)| a == b).count()];
            if common.is_empty() {
                break;
            }
        }
        let prefix = |row: usize| self.ordered_bytes(row).map_or(0, |bytes| of_bytes(&bytes[common.len()..]));
        (0..self.len()).map(prefix).collect()
    }

    /// The bytes whose order is that of the row. `None` for NULL, and for types that have none.
    fn ordered_bytes(&self, row: usize) -> Option<&[u8]> {
        match self {
            Column::Text(v) => v.get(row).map(str::as_bytes),
            Column::Char(v) => v.get(row).map(|text| trim_blanks(text).as_bytes()),
            Column::Datum(v) => match &v[row] {
                Datum::Plain(value) if value.signed_zero_width().is_none() => Some(value.ordered()),
                Datum::Uuid(bytes) => Some(bytes.as_slice()),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether equal prefixes mean equal values, and none is NULL.
    pub fn has_exact_prefixes(&self) -> bool {
        match self {
            Column::Bool(v) => !v.nulls.any(),
            Column::Int(_, v) => !v.nulls.any(),
            Column::Float8(v) => !v.nulls.any(),
            Column::Numeric(_) | Column::Char(_) | Column::Text(_) | Column::Datum(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::EvalContext;
    use crate::format::parse_text;
    use crate::types::DataType;

    #[test]
    fn own_prefixes_begin_behind_the_common_start() {
        let texts = ["https://example.com/", "https://example.com/a", "https://example.com/ab"];
        let values = texts.into_iter().map(Datum::from).chain([Datum::Null]);
        let prefixes = Column::from_datums(&DataType::Text, values).own_prefixes();
        assert!(prefixes[0] < prefixes[1] && prefixes[1] < prefixes[2], "{prefixes:?}");
    }

    #[test]
    fn prefixes_are_in_the_order_of_the_values() {
        let lists: [(DataType, &[&str]); 10] = [
            (DataType::Bool, &["t", "f"]),
            (DataType::Int8, &["0", "-1", "9223372036854775807", "-9223372036854775808", "5"]),
            (DataType::Float8, &["0", "-0", "NaN", "-Infinity", "Infinity", "1e-300", "-2.5", "3"]),
            (DataType::Float4, &["0", "-0", "NaN", "-Infinity", "1.5"]),
            (DataType::Text, &["", "a", "ab", "abcdefgh", "abcdefghi", "b", "é"]),
            (DataType::Char(Some(9)), &["", "a", "ab", "abcdefghi", "abcdefgh"]),
            (
                DataType::Uuid,
                &["00000000-0000-0000-0000-000000000001", "f0000000-0000-0000-0000-000000000000"],
            ),
            (DataType::Interval, &["1 mon", "30 days", "-1 day", "170000000 years", "0"]),
            (DataType::Bytea, &["\\x", "\\x00", "\\xff", "\\x0001"]),
            (
                DataType::Numeric(None),
                &[
                    "0",
                    "0.00",
                    "-0.5",
                    "0.5",
                    "1",
                    "-1",
                    "1e-19",
                    "-1e-19",
                    "1e-25",
                    "-1e-25",
                    "NaN",
                    "Infinity",
                    "-Infinity",
                    "1e30",
                    "-1e30",
                    "12345678901234567890.5",
                    "0.12345678901234567890123",
                    "99.99",
                ],
            ),
        ];
        for (ty, texts) in lists {
            let read = |text: &&str| parse_text(&EvalContext::default(), text, &ty).unwrap();
            let column = Column::from_datums(&ty, texts.iter().map(read));
            let prefixes = column.prefixes(0..column.len());
            for a in 0..column.len() {
                for b in 0..column.len() {
                    let (order, first) = (column.cmp_rows(a, &column, b), prefixes[a].cmp(&prefixes[b]));
                    assert!(first == order || first.is_eq(), "{ty:?}: {} and {}", texts[a], texts[b]);
                    assert!(
                        !column.has_exact_prefixes() || first == order,
                        "{ty:?}: {} and {}",
                        texts[a],
                        texts[b]
                    );
                }
            }
        }
    }
}
