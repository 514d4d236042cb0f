//! The names and types by which a write's values are shown as JSON, whatever has become of their table.

use std::collections::{BTreeMap, HashMap, HashSet};

use meridian_catalog::{CatalogSnapshot, TableDesc, TableId};
use meridian_datum::{DataType, Datum, EvalContext, Result, to_text};
use prost::Message;

use super::record::{RowRecord, TableRecord, Values, types_sum, value_of};

/// The values of a row share this many bytes, and so do the texts of a write. Longer ones are cut.
pub(super) const SHOWN_BYTES: usize = 1 << 20;

/// A column as it was when the write was made. Tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ColumnRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    name: String,
    /// The built-in type, below any domain. 0 for a user's type, which may be changed or dropped.
    #[prost(uint32, tag = "3")]
    type_oid: u32,
    /// For a user's type: the JSON of the column's [distinct values](distinct_values).
    #[prost(string, repeated, tag = "4")]
    shown: Vec<String>,
}

/// The encoded values of a column in a write, each once, in the order of the rows.
fn distinct_values(rows: &[RowRecord], id: u32) -> impl Iterator<Item = &Vec<u8>> {
    let mut seen = HashSet::new();
    let all = rows.iter().flat_map(|row| [&row.key, &row.moves_to, &row.old, &row.new]);
    all.filter_map(move |values| values.get(&id)).filter(move |value| seen.insert(*value))
}

/// Describes the columns of which a write has values. `room` is the number of bytes that texts may still take.
pub(super) fn describe_columns(
    table: &TableDesc,
    rows: &[RowRecord],
    room: &mut usize,
) -> Result<Vec<ColumnRecord>> {
    let mut columns = Vec::new();
    for column in table.columns.iter().filter(|column| distinct_values(rows, column.id.0).next().is_some()) {
        let mut record =
            ColumnRecord { id: column.id.0, name: column.name.clone(), ..ColumnRecord::default() };
        let base = column.ty.base();
        if base.user_type().is_none() && DataType::from_oid(base.oid(), -1).is_some() {
            record.type_oid = base.oid();
        } else {
            for value in distinct_values(rows, column.id.0) {
                record.shown.push(cut_json(&column.ty, &value_of(value, &column.ty)?, room));
            }
        }
        columns.push(record);
    }
    Ok(columns)
}

enum Decoder<'a> {
    Type(DataType),
    Shown(HashMap<&'a Vec<u8>, &'a String>),
    /// Values say little more than whether they are numbers or strings.
    Untyped,
}

/// Names and decoders by column id.
pub(super) struct Legend<'a>(BTreeMap<u32, (&'a str, Decoder<'a>)>);

impl<'a> Legend<'a> {
    pub(super) fn of_table(table: &'a TableDesc) -> Legend<'a> {
        Legend(
            table.columns.iter().map(|c| (c.id.0, (c.name.as_str(), Decoder::Type(c.ty.clone())))).collect(),
        )
    }

    /// Uses the write's own description. A write from before version 4 has none, and depends on its table.
    pub(super) fn of_write(catalog: Option<&'a CatalogSnapshot>, written: &'a TableRecord) -> Legend<'a> {
        let id = TableId(written.id);
        let table = catalog.and_then(|catalog| catalog.table(id).or_else(|| catalog.dropped_table(id)));
        let Legend(mut columns) = table.map_or(Legend(BTreeMap::new()), |table| Legend::of_table(table));
        if table.is_some_and(|table| {
            !written.fits(table) && types_sum(table, written.next_column) != written.types
        }) {
            columns.values_mut().for_each(|(_, decoder)| *decoder = Decoder::Untyped);
        }
        for column in &written.columns {
            let shown =
                || Decoder::Shown(distinct_values(&written.rows, column.id).zip(&column.shown).collect());
            let ty = DataType::from_oid(column.type_oid, -1).filter(|_| column.type_oid != 0);
            let name = columns.get(&column.id).map_or(column.name.as_str(), |(present, _)| *present);
            columns.insert(column.id, (name, ty.map_or_else(shown, Decoder::Type)));
        }
        Legend(columns)
    }

    pub(super) fn values_json<'v>(&self, values: impl IntoIterator<Item = (&'v u32, &'v Vec<u8>)>) -> String {
        object(values.into_iter().map(|(id, bytes)| {
            let Some((name, decoder)) = self.0.get(id) else {
                return (format!("column {id}"), untyped_json(bytes));
            };
            let json = match decoder {
                Decoder::Type(ty) => value_of(bytes, ty).ok().map(|value| value_json(ty, &value)),
                Decoder::Shown(shown) => shown.get(bytes).map(|json| String::clone(json)),
                Decoder::Untyped => None,
            };
            ((*name).to_owned(), json.unwrap_or_else(|| untyped_json(bytes)))
        }))
    }

    /// The action of a write on one row, with its values. A new key is among the new values.
    pub(super) fn change_json(&self, row: &RowRecord) -> String {
        let action = ("action", quoted(&format!("{:?}", row.action()).to_lowercase()));
        let none = Values::new();
        let sides = [("old", &row.old, &none), ("new", &row.new, &row.moves_to)];
        let sides = sides.into_iter().filter(|(_, values, key)| !values.is_empty() || !key.is_empty());
        object(
            [action]
                .into_iter()
                .chain(sides.map(|(side, values, key)| (side, self.values_json(key.iter().chain(values))))),
        )
    }
}

/// Shows a value of an unknown type by its encoding. Dates and times look like integers then.
fn untyped_json(bytes: &[u8]) -> String {
    let ty = match value_of(bytes, &DataType::Text) {
        Ok(Datum::Text(text)) if text.contains('\0') => DataType::Bytea,
        Ok(Datum::Char(_)) => DataType::Char(None),
        Ok(Datum::Numeric(_)) => DataType::Numeric(None),
        Ok(Datum::Float4(_)) => DataType::Float4,
        Ok(Datum::Float8(_)) => DataType::Float8,
        Ok(Datum::Interval(_)) => DataType::Interval,
        Ok(Datum::Uuid(_)) => DataType::Uuid,
        Ok(_) => DataType::Text,
        Err(_) => DataType::Bytea,
    };
    if let Ok(value) = value_of(bytes, &ty) {
        return value_json(&ty, &value);
    }
    let nested =
        [DataType::Record, DataType::array(DataType::Text)].iter().find_map(|ty| value_of(bytes, ty).ok());
    nested.map_or_else(
        || value_json(&DataType::Bytea, &Datum::bytea(bytes.to_vec())),
        |value| quoted(&format!("{value:?}").replace('\0', " ")),
    )
}

pub(super) fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\0'..' ' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => out.push(c),
        }
    }
    out + "\""
}

pub(super) fn object(fields: impl Iterator<Item = (impl AsRef<str>, String)>) -> String {
    let fields: Vec<String> =
        fields.map(|(name, json)| format!("{}: {json}", quoted(name.as_ref()))).collect();
    format!("{{{}}}", fields.join(", "))
}

fn cut_json(ty: &DataType, value: &Datum, room: &mut usize) -> String {
    match value {
        Datum::Null => "null".to_owned(),
        Datum::Bool(value) => value.to_string(),
        Datum::Int(value) => value.to_string(),
        _ => {
            let text = to_text(&EvalContext::default(), value, ty);
            let shown = &text[..text.floor_char_boundary(*room)];
            *room -= shown.len();
            quoted(shown)
        }
    }
}

pub(super) fn value_json(ty: &DataType, value: &Datum) -> String {
    let mut room = SHOWN_BYTES;
    cut_json(ty, value, &mut room)
}

pub(super) fn row_json(table: &TableDesc, row: &[Datum]) -> String {
    let (visible, mut room) =
        (table.columns.iter().zip(row).filter(|(column, _)| !column.hidden), SHOWN_BYTES);
    object(visible.map(|(column, value)| (column.name.as_str(), cut_json(&column.ty, value, &mut room))))
}
