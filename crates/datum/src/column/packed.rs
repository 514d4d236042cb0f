//! Batches as bytes, for temporary files. They also travel between nodes: a change needs a new version of fragments.
//!
//! ```text
//! batch    := varint(rows) varint(columns) column*
//! column   := representation(1 byte) nulls payload
//! nulls    := 0 | 1 bitmap                       one bit for each row
//! payload  := integers | 8 bytes for each double | one byte for each boolean
//!           | varint(scale) integers             numerics that are alike
//!           | integers(lengths) bytes            texts, also of char(n)
//!           | value*                             any other type
//! integers := width(0, 1, 2, 4 or 8) least(8 bytes) distances from the least, `width` bytes each
//! value    := tag payload                        as in rows, but the tag tells the whole type
//! ```
//! The tags of rows are not enough here: an anonymous record has fields whose types are written nowhere else. Types that have
//! no tag of their own are kept in memory, in the [`TypeTable`] of the file, and values name them by number.

use std::sync::Arc;

use crate::array::{ArrayValue, Dimension};
use crate::column::{Batch, Column, IntKind, Nulls, NumericVector, TextVector, Vector};
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::Result;
use crate::interval::Interval;
use crate::jsonb::Jsonb;
use crate::record::RecordValue;
use crate::row::{Cursor, corrupt, varint, write_bytes, zigzag};
use crate::types::DataType;

/// The types that packed values name by number.
#[derive(Clone, Debug, Default)]
pub struct TypeTable(Vec<DataType>);

impl TypeTable {
    fn number(&mut self, ty: &DataType) -> u64 {
        let known = self.0.iter().position(|t| t.is_identical(ty));
        let at = known.unwrap_or_else(|| {
            self.0.push(ty.clone());
            self.0.len() - 1
        });
        at as u64
    }

    fn named(&self, cursor: &mut Cursor<'_>) -> Result<&DataType> {
        let number = cursor.varint()? as usize;
        self.0.get(number).ok_or_else(|| corrupt("a type has no such number"))
    }
}

const INT_KINDS: [IntKind; 5] =
    [IntKind::Int, IntKind::Date, IntKind::Time, IntKind::Timestamp, IntKind::TimestampTz];

/// The representation of a column. Integers have one for each of their kinds, from [`INTS`] on.
const BOOLS: u8 = 0;
const DOUBLES: u8 = 1;
const TEXTS: u8 = 2;
const VALUES: u8 = 3;
const INTS: u8 = 4;
const NUMERICS: u8 = 16;
const CHARS: u8 = 17;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT: u8 = 3;
const FLOAT4: u8 = 4;
const FLOAT8: u8 = 5;
const DECIMAL: u8 = 6;
const BIG_DECIMAL: u8 = 7;
const NAN: u8 = 8;
const INFINITY: u8 = 9;
const NEGATIVE_INFINITY: u8 = 10;
const TEXT: u8 = 11;
const CHAR: u8 = 12;
const BYTEA: u8 = 13;
const DATE: u8 = 14;
const TIME: u8 = 15;
const TIMESTAMP: u8 = 16;
const TIMESTAMP_TZ: u8 = 17;
const INTERVAL: u8 = 18;
const UUID: u8 = 19;
const JSONB: u8 = 20;
const PLAIN: u8 = 21;
const ARRAY: u8 = 22;
const RECORD: u8 = 23;
const ENUM: u8 = 24;
/// A record that knows its fields. Only temporary files have such values.
const DESCRIBED_RECORD: u8 = 25;

impl Batch {
    /// Appends the batch to `out`.
    pub fn pack(&self, types: &mut TypeTable, out: &mut Vec<u8>) {
        varint(self.len() as u64, out);
        varint(self.columns().len() as u64, out);
        for column in self.columns() {
            pack_column(column, types, out);
        }
    }

    /// Reads what [`Batch::pack`] wrote with the same types.
    ///
    /// # Errors
    /// `XX001` when the bytes are others.
    pub fn unpack(bytes: &[u8], types: &TypeTable) -> Result<Batch> {
        let mut cursor = Cursor { rest: bytes };
        let rows = cursor.varint()? as usize;
        let columns = cursor.varint()?;
        let columns = (0..columns).map(|_| unpack_column(&mut cursor, rows, types)).collect::<Result<_>>()?;
        if !cursor.rest.is_empty() {
            return Err(corrupt("a batch is longer than its rows"));
        }
        Ok(Batch::new(columns, rows))
    }
}

fn pack_column(column: &Column, types: &mut TypeTable, out: &mut Vec<u8>) {
    match column {
        Column::Bool(v) => {
            out.push(BOOLS);
            pack_nulls(&v.nulls, out);
            out.extend(v.values.iter().map(|b| u8::from(*b)));
        }
        Column::Int(kind, v) => {
            let at = INT_KINDS.iter().position(|k| k == kind).expect("all kinds are listed");
            out.push(INTS + at as u8);
            pack_nulls(&v.nulls, out);
            pack_ints(&v.values, &v.nulls, out);
        }
        Column::Float8(v) => {
            out.push(DOUBLES);
            pack_nulls(&v.nulls, out);
            out.reserve(v.len() * 8);
            v.values.iter().for_each(|f| out.extend_from_slice(&f.to_le_bytes()));
        }
        Column::Numeric(v) => {
            out.push(NUMERICS);
            let coefficients = v.coefficients();
            pack_nulls(&coefficients.nulls, out);
            varint(u64::from(v.scale()), out);
            pack_ints(&coefficients.values, &coefficients.nulls, out);
        }
        Column::Text(v) | Column::Char(v) => {
            out.push(if matches!(column, Column::Text(_)) { TEXTS } else { CHARS });
            pack_nulls(v.nulls(), out);
            let lengths: Vec<i64> = (0..v.len()).map(|row| v.bytes_at(row).len() as i64).collect();
            pack_ints(&lengths, &Nulls::none(lengths.len()), out);
            (0..v.len()).for_each(|row| out.extend_from_slice(v.bytes_at(row)));
        }
        Column::Datum(values) => {
            out.push(VALUES);
            values.iter().for_each(|v| pack_value(v, types, out));
        }
    }
}

fn unpack_column(cursor: &mut Cursor<'_>, rows: usize, types: &TypeTable) -> Result<Column> {
    let representation = cursor.byte()?;
    if representation == VALUES {
        let values = (0..rows).map(|_| unpack_value(cursor, types)).collect::<Result<_>>()?;
        return Ok(Column::Datum(values));
    }
    let nulls = unpack_nulls(cursor, rows)?;
    match representation {
        BOOLS => {
            let values = cursor.take(rows)?.iter().map(|b| *b != 0).collect();
            Ok(Column::Bool(Vector::new(values, nulls)))
        }
        DOUBLES => {
            let bytes = cursor.take(rows.saturating_mul(8))?.chunks_exact(8);
            let values = bytes.map(|b| f64::from_le_bytes(b.try_into().expect("eight bytes"))).collect();
            Ok(Column::Float8(Vector::new(values, nulls)))
        }
        NUMERICS => {
            let scale = cursor.scale()?;
            let values = unpack_ints(cursor, &nulls)?;
            Ok(Column::Numeric(NumericVector::new(scale, Vector::new(values, nulls))))
        }
        TEXTS | CHARS => {
            let lengths = unpack_ints(cursor, &Nulls::none(rows))?;
            let total = lengths.iter().map(|n| *n as usize).fold(0, usize::saturating_add);
            let mut rest =
                std::str::from_utf8(cursor.take(total)?).map_err(|_| corrupt("a string is not UTF-8"))?;
            let mut texts = TextVector::with_capacity(rows);
            for (row, length) in lengths.into_iter().enumerate() {
                let (text, behind) = rest.split_at(length as usize);
                texts.push((!nulls.is_null(row)).then_some(text));
                rest = behind;
            }
            Ok(if representation == TEXTS { Column::Text(texts) } else { Column::Char(texts) })
        }
        _ => {
            let kind = INT_KINDS.get(usize::from(representation - INTS));
            let kind = kind.ok_or_else(|| corrupt("a column's representation is unknown"))?;
            let values = unpack_ints(cursor, &nulls)?;
            Ok(Column::Int(*kind, Vector::new(values, nulls)))
        }
    }
}

fn pack_nulls(nulls: &Nulls, out: &mut Vec<u8>) {
    out.push(u8::from(nulls.any()));
    if nulls.any() {
        let at = out.len();
        out.resize(at + nulls.len().div_ceil(8), 0);
        for row in (0..nulls.len()).filter(|row| nulls.is_null(*row)) {
            out[at + row / 8] |= 1 << (row % 8);
        }
    }
}

fn unpack_nulls(cursor: &mut Cursor<'_>, rows: usize) -> Result<Nulls> {
    if cursor.byte()? == 0 {
        return Ok(Nulls::none(rows));
    }
    let bits = cursor.take(rows.div_ceil(8))?;
    let mut nulls = Nulls::none(rows);
    (0..rows).filter(|row| bits[row / 8] >> (row % 8) & 1 == 1).for_each(|row| nulls.set_null(row));
    Ok(nulls)
}

fn pack_ints(values: &[i64], nulls: &Nulls, out: &mut Vec<u8>) {
    // The zeros that stand for NULLs must not make the others wide.
    let present: Vec<i64>;
    let known = if nulls.any() {
        present = (0..values.len()).filter(|row| !nulls.is_null(*row)).map(|row| values[row]).collect();
        &present
    } else {
        values
    };
    let least = known.iter().copied().min().unwrap_or_default();
    let greatest = known.iter().copied().max().unwrap_or_default();
    let width: u8 = match greatest.wrapping_sub(least) as u64 {
        0 => 0,
        1..=0xff => 1,
        0x100..=0xffff => 2,
        0x1_0000..=0xffff_ffff => 4,
        _ => 8,
    };
    out.push(width);
    out.extend_from_slice(&least.to_le_bytes());
    match width {
        0 => {}
        1 => pack_distances::<1>(values, least, out),
        2 => pack_distances::<2>(values, least, out),
        4 => pack_distances::<4>(values, least, out),
        _ => pack_distances::<8>(values, least, out),
    }
}

fn pack_distances<const WIDTH: usize>(values: &[i64], least: i64, out: &mut Vec<u8>) {
    let at = out.len();
    out.resize(at + values.len() * WIDTH, 0);
    for (place, value) in out[at..].chunks_exact_mut(WIDTH).zip(values) {
        place.copy_from_slice(&value.wrapping_sub(least).to_le_bytes()[..WIDTH]);
    }
}

/// As many integers as there are rows; zero for NULLs.
fn unpack_ints(cursor: &mut Cursor<'_>, nulls: &Nulls) -> Result<Vec<i64>> {
    let width = cursor.byte()?;
    let least = i64::from_le_bytes(cursor.take(8)?.try_into().expect("eight bytes"));
    let rows = nulls.len();
    let mut values = match width {
        0 => vec![least; rows],
        1 => unpack_distances::<1>(cursor, rows, least)?,
        2 => unpack_distances::<2>(cursor, rows, least)?,
        4 => unpack_distances::<4>(cursor, rows, least)?,
        8 => unpack_distances::<8>(cursor, rows, least)?,
        _ => return Err(corrupt("integers have an odd width")),
    };
    if nulls.any() {
        (0..rows).filter(|row| nulls.is_null(*row)).for_each(|row| values[row] = 0);
    }
    Ok(values)
}

fn unpack_distances<const WIDTH: usize>(
    cursor: &mut Cursor<'_>,
    rows: usize,
    least: i64,
) -> Result<Vec<i64>> {
    let bytes = cursor.take(rows.saturating_mul(WIDTH))?;
    let value = |place: &[u8]| {
        let mut wide = [0; 8];
        wide[..WIDTH].copy_from_slice(place);
        least.wrapping_add(i64::from_le_bytes(wide))
    };
    Ok(bytes.chunks_exact(WIDTH).map(value).collect())
}

fn pack_value(value: &Datum, types: &mut TypeTable, out: &mut Vec<u8>) {
    let start = out.len();
    out.push(NULL);
    let tag = match value {
        Datum::Null => NULL,
        Datum::Bool(false) => FALSE,
        Datum::Bool(true) => TRUE,
        Datum::Int(v) => int(INT, *v, out),
        Datum::Date(v) => int(DATE, i64::from(*v), out),
        Datum::Time(v) => int(TIME, *v, out),
        Datum::Timestamp(v) => int(TIMESTAMP, *v, out),
        Datum::TimestampTz(v) => int(TIMESTAMP_TZ, *v, out),
        Datum::Float4(v) => {
            out.extend_from_slice(&v.to_le_bytes());
            FLOAT4
        }
        Datum::Float8(v) => {
            out.extend_from_slice(&v.to_le_bytes());
            FLOAT8
        }
        Datum::Numeric(d) => pack_decimal(d, out),
        Datum::Text(s) => bytes(TEXT, s.as_bytes(), out),
        Datum::Char(s) => bytes(CHAR, s.as_bytes(), out),
        Datum::Bytea(b) => bytes(BYTEA, b, out),
        Datum::Jsonb(v) => bytes(JSONB, v.bytes(), out),
        Datum::Interval(i) => {
            zigzag(i64::from(i.months), out);
            zigzag(i64::from(i.days), out);
            int(INTERVAL, i.us, out)
        }
        Datum::Uuid(u) => {
            out.extend_from_slice(u);
            UUID
        }
        Datum::Plain(v) => {
            varint(types.number(&v.data_type()), out);
            bytes(PLAIN, v.bytes(), out)
        }
        Datum::Enum(v) => {
            varint(types.number(&v.data_type()), out);
            bytes(ENUM, v.place(), out)
        }
        Datum::Array(a) => {
            varint(types.number(a.element_type()), out);
            varint(a.dimensions().len() as u64, out);
            for d in a.dimensions() {
                zigzag(i64::from(d.len), out);
                zigzag(i64::from(d.lower), out);
            }
            values(ARRAY, a.elements(), types, out)
        }
        Datum::Record(fields) => match fields.type_within(&DataType::Record) {
            DataType::Record => values(RECORD, fields, types, out),
            own => {
                varint(types.number(own), out);
                values(DESCRIBED_RECORD, fields, types, out)
            }
        },
    };
    out[start] = tag;
}

fn int(tag: u8, value: i64, out: &mut Vec<u8>) -> u8 {
    zigzag(value, out);
    tag
}

fn bytes(tag: u8, value: &[u8], out: &mut Vec<u8>) -> u8 {
    write_bytes(value, out);
    tag
}

fn values(tag: u8, values: &[Datum], types: &mut TypeTable, out: &mut Vec<u8>) -> u8 {
    varint(values.len() as u64, out);
    values.iter().for_each(|v| pack_value(v, types, out));
    tag
}

fn pack_decimal(d: &Decimal, out: &mut Vec<u8>) -> u8 {
    if let Some((coefficient, scale)) = d.small_parts() {
        varint(u64::from(scale), out);
        return int(DECIMAL, coefficient, out);
    }
    match d.coefficient_bytes() {
        Some(coefficient) => {
            varint(u64::from(d.scale()), out);
            bytes(BIG_DECIMAL, &coefficient, out)
        }
        None if d.is_nan() => NAN,
        None if d.signum() > 0 => INFINITY,
        None => NEGATIVE_INFINITY,
    }
}

fn unpack_value(cursor: &mut Cursor<'_>, types: &TypeTable) -> Result<Datum> {
    Ok(match cursor.byte()? {
        NULL => Datum::Null,
        FALSE => Datum::Bool(false),
        TRUE => Datum::Bool(true),
        INT => Datum::Int(cursor.zigzag()?),
        DATE => Datum::Date(cursor.zigzag()? as i32),
        TIME => Datum::Time(cursor.zigzag()?),
        TIMESTAMP => Datum::Timestamp(cursor.zigzag()?),
        TIMESTAMP_TZ => Datum::TimestampTz(cursor.zigzag()?),
        FLOAT4 => Datum::Float4(f32::from_le_bytes(cursor.take(4)?.try_into().expect("four bytes"))),
        FLOAT8 => Datum::Float8(f64::from_le_bytes(cursor.take(8)?.try_into().expect("eight bytes"))),
        DECIMAL => {
            let scale = cursor.varint()? as u32;
            Datum::Numeric(Decimal::from_parts(i128::from(cursor.zigzag()?), scale))
        }
        BIG_DECIMAL => {
            let scale = cursor.varint()? as u32;
            Datum::Numeric(Decimal::from_coefficient_bytes(cursor.bytes()?, scale))
        }
        NAN => Datum::Numeric(Decimal::NAN),
        INFINITY => Datum::Numeric(Decimal::INFINITY),
        NEGATIVE_INFINITY => Datum::Numeric(Decimal::NEGATIVE_INFINITY),
        TEXT => Datum::Text(cursor.text()?.into()),
        CHAR => Datum::Char(cursor.text()?.into()),
        BYTEA => Datum::Bytea(cursor.bytes()?.into()),
        JSONB => {
            let value = Jsonb::from_stored(cursor.bytes()?);
            Datum::Jsonb(value.ok_or_else(|| corrupt("a jsonb has another form"))?)
        }
        INTERVAL => {
            let (months, days) = (cursor.zigzag()? as i32, cursor.zigzag()? as i32);
            Datum::Interval(Interval::new(months, days, cursor.zigzag()?))
        }
        UUID => Datum::Uuid(cursor.take(16)?.try_into().expect("sixteen bytes")),
        PLAIN => match types.named(cursor)? {
            DataType::Plain(t) => t.stored(cursor.bytes()?),
            _ => return Err(corrupt("a value is of another type")),
        },
        ENUM => match types.named(cursor)? {
            DataType::User(t) => {
                let value = t.value_at(cursor.bytes()?);
                Datum::Enum(value.ok_or_else(|| corrupt("an enum has no label there"))?)
            }
            _ => return Err(corrupt("a value is of another type")),
        },
        ARRAY => {
            let element = types.named(cursor)?.clone();
            let count = cursor.varint()?;
            let dimension = |cursor: &mut Cursor<'_>| -> Result<Dimension> {
                Ok(Dimension { len: cursor.zigzag()? as i32, lower: cursor.zigzag()? as i32 })
            };
            let dimensions = (0..count).map(|_| dimension(cursor)).collect::<Result<_>>()?;
            let elements = unpack_values(cursor, types)?;
            Datum::Array(Arc::new(ArrayValue::with_dimensions(element, dimensions, elements)))
        }
        RECORD => Datum::Record(unpack_values(cursor, types)?.into()),
        DESCRIBED_RECORD => {
            let ty = types.named(cursor)?.clone();
            Datum::Record(RecordValue::of_type(unpack_values(cursor, types)?, ty))
        }
        _ => return Err(corrupt("a tag is unknown")),
    })
}

fn unpack_values(cursor: &mut Cursor<'_>, types: &TypeTable) -> Result<Vec<Datum>> {
    (0..cursor.varint()?).map(|_| unpack_value(cursor, types)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::EvalContext;
    use crate::format::parse_text;
    use crate::types::{EnumLabel, UserKind, UserType};

    /// Equal values may differ, such as `1 mon` and `30 days`, so that they are compared as text.
    fn printed(batch: &Batch) -> String {
        let arrays = batch.columns().iter().flat_map(|c| (0..c.len()).map(move |row| c.get(row)));
        let arrays = arrays.filter_map(|v| match v {
            Datum::Array(a) => Some((a.element_type().clone(), a.dimensions().to_vec())),
            _ => None,
        });
        format!("{batch:?} {:?}", arrays.collect::<Vec<_>>())
    }

    fn returns(batch: &Batch) {
        let (mut types, mut bytes) = (TypeTable::default(), b"before".to_vec());
        batch.pack(&mut types, &mut bytes);
        let read = Batch::unpack(&bytes[6..], &types).unwrap();
        assert_eq!(printed(&read), printed(batch));
        assert!(Batch::unpack(&bytes[6..bytes.len() - 1], &types).is_err(), "a part is no batch");
    }

    #[test]
    fn machine_values_come_back_whatever_their_width() {
        for spread in [0, 1, 200, 60_000, 1 << 31, i64::MAX] {
            let values = [i64::MIN / 2, i64::MIN / 2 + spread];
            let with_null = [Datum::Int(values[0]), Datum::Null, Datum::Int(values[1])];
            let column = Column::from_datums(&DataType::Int8, with_null);
            let dates =
                Column::from_datums(&DataType::Date, [Datum::Date(-1), Datum::Date(i32::MAX), Datum::Null]);
            let flags =
                Column::from_datums(&DataType::Bool, [Datum::Null, Datum::Bool(true), Datum::Bool(false)]);
            let doubles = [Datum::Float8(-0.0), Datum::Float8(f64::NAN), Datum::Null];
            let doubles = Column::from_datums(&DataType::Float8, doubles);
            let texts =
                Column::from_datums(&DataType::Text, [Datum::from("é"), Datum::Null, Datum::from("")]);
            returns(&Batch::new(vec![column, dates, flags, doubles, texts], 3));
        }
        let extremes = [i64::MIN, i64::MAX, 0].map(Datum::Int);
        returns(&Batch::new(vec![Column::from_datums(&DataType::Int8, extremes)], 3));
        returns(&Batch::new(vec![Column::new(&DataType::Int8), Column::new(&DataType::Text)], 0));
    }

    #[test]
    fn a_batch_may_have_no_columns() {
        let (mut types, mut bytes) = (TypeTable::default(), Vec::new());
        Batch::new(Vec::new(), 7).pack(&mut types, &mut bytes);
        assert_eq!(Batch::unpack(&bytes, &types).unwrap().len(), 7);
    }

    #[test]
    fn values_keep_types_that_no_column_states() {
        let read = |ty: DataType, text: &str| parse_text(&EvalContext::default(), text, &ty).unwrap();
        let mood = Arc::new(UserType {
            oid: 70_000,
            array_oid: 70_001,
            name: "mood".into(),
            sql_name: "mood".into(),
            kind: UserKind::Enum(vec![EnumLabel { place: vec![7], name: "fine".into() }]),
        });
        let fine = Datum::Enum(mood.value_named("fine").unwrap());
        let values = vec![
            Datum::Null,
            Datum::Bool(true),
            Datum::Int(i64::MIN),
            Datum::Date(-3),
            Datum::Time(5),
            Datum::Timestamp(i64::MAX),
            Datum::TimestampTz(-1),
            Datum::Float4(-0.0),
            Datum::Float8(1.5),
            read(DataType::Numeric(None), "-12.340"),
            read(DataType::Numeric(None), "-1234567890123456789012345678901234567890.00"),
            read(DataType::Numeric(None), "NaN"),
            read(DataType::Numeric(None), "Infinity"),
            read(DataType::Numeric(None), "-Infinity"),
            Datum::from("text"),
            Datum::Char("ab  ".into()),
            Datum::bytea(vec![0, 255]),
            Datum::Interval(Interval::new(1, -30, 7)),
            Datum::Uuid([9; 16]),
            read(DataType::Jsonb, r#"{"a": [1, null, "x"]}"#),
            fine.clone(),
            read(DataType::array(DataType::Date), "[0:1]={2000-01-02,NULL}"),
            read(DataType::array(DataType::Text), "{}"),
        ];
        let record = Datum::Record(values.clone().into());
        let column =
            Column::Datum(values.into_iter().chain([record, Datum::Record([fine].into())]).collect());
        let rows = column.len();
        returns(&Batch::new(vec![column], rows));
    }
}
