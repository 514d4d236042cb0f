//! Records of writes that were rejected, and of values that were lost unseen.

use meridian_catalog::{CatalogSnapshot, ColumnDesc, TableDesc, TableId};
use meridian_datum::{Datum, EvalContext, SqlError, SqlState, to_text};
use meridian_types::Duration;
use prost::Message;

use super::record::{RowRecord, TableRecord, Values, WriteRecord, types_sum, value_of};

/// For how long conflicts are kept.
pub const CONFLICTS_KEPT: Duration = Duration::from_secs(30 * 24 * 3600);

/// The values of a row share this many bytes. Longer ones are cut.
const SHOWN_BYTES: usize = 1 << 20;

pub(super) const REJECTED: &str = "rejected";
pub(super) const OVERWRITTEN: &str = "overwritten";
pub(super) const DELETED: &str = "deleted";

/// A row of `meridian.conflicts`, as it is stored. Values are JSON, so that they outlive their types.
#[derive(Clone, PartialEq, Message)]
pub struct Conflict {
    /// The time of the write's turn, in nanoseconds.
    #[prost(fixed64, tag = "1")]
    pub decided: u64,
    /// The time of its stamp.
    #[prost(fixed64, tag = "2")]
    pub written: u64,
    #[prost(string, tag = "3")]
    pub(super) role: String,
    #[prost(string, tag = "4")]
    pub(super) kind: String,
    #[prost(uint32, tag = "5")]
    pub(super) table: u32,
    #[prost(string, tag = "6")]
    pub(super) table_name: String,
    #[prost(string, tag = "7")]
    pub(super) key: String,
    #[prost(string, tag = "8")]
    pub(super) column: String,
    #[prost(string, tag = "9")]
    pub(super) lost: String,
    #[prost(string, tag = "10")]
    pub(super) kept: String,
    #[prost(string, tag = "11")]
    pub(super) state: String,
    /// The error's detail is left out, because it may show rows of another owner.
    #[prost(string, tag = "12")]
    pub(super) reason: String,
}

impl Conflict {
    /// The stored form.
    pub fn to_bytes(&self) -> bytes::Bytes {
        self.encode_to_vec().into()
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// XX001 for other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Conflict, SqlError> {
        Conflict::decode(bytes)
            .map_err(|e| SqlError::new(SqlState::DATA_CORRUPTED, format!("malformed conflict: {e}")))
    }

    /// The error, if the write was rejected.
    pub fn rejection(&self) -> Option<SqlError> {
        let state = || SqlState::from_code(&self.state).unwrap_or_else(|| SqlState::of_user(&self.state));
        (self.kind == REJECTED).then(|| SqlError::new(state(), self.reason.clone()))
    }

    pub(super) fn new(kind: &str, table: &TableDesc, row: &RowRecord, lost: String) -> Conflict {
        let (table_name, key) = (table.name.clone(), values_json(table, &row.key));
        Conflict { kind: kind.to_owned(), table: table.id.0, table_name, key, lost, ..Conflict::default() }
    }
}

/// One conflict for each row of a write, and at least one.
pub(super) fn of_rejected(catalog: &CatalogSnapshot, write: &WriteRecord, error: &SqlError) -> Vec<Conflict> {
    let mut all: Vec<Conflict> = write.tables.iter().flat_map(|written| of_rows(catalog, written)).collect();
    all.resize_with(all.len().max(1), Conflict::default);
    let reason = &error.message[..error.message.floor_char_boundary(1024)];
    for conflict in &mut all {
        (conflict.kind, conflict.role) = (REJECTED.to_owned(), write.role.clone());
        (conflict.state, conflict.reason) = (error.state.code().to_owned(), reason.to_owned());
    }
    all
}

/// A table that is no longer available may have other types. Its values cannot be decoded then.
fn of_rows(catalog: &CatalogSnapshot, written: &TableRecord) -> Vec<Conflict> {
    match catalog
        .table(TableId(written.id))
        .filter(|table| written.fits(table) || types_sum(table, written.next_column) == written.types)
    {
        Some(table) => written
            .rows
            .iter()
            .map(|row| Conflict::new(REJECTED, table, row, change_json(table, row)))
            .collect(),
        None => vec![Conflict { table: written.id, table_name: written.name.clone(), ..Conflict::default() }],
    }
}

/// The rows of a write as a JSON array, for a report of lost writes.
pub fn describe(catalog: &CatalogSnapshot, rows: &[u8]) -> String {
    let write = WriteRecord::of(rows).unwrap_or_default();
    let rows = write.tables.iter().flat_map(|written| of_rows(catalog, written)).map(|row| {
        let fields = [("table", quoted(&row.table_name)), ("key", row.key), ("change", row.lost)];
        object(fields.into_iter().filter(|(_, json)| !json.is_empty()))
    });
    format!("[{}]", rows.collect::<Vec<_>>().join(", "))
}

fn quoted(text: &str) -> String {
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

fn object<'a>(fields: impl Iterator<Item = (&'a str, String)>) -> String {
    let fields: Vec<String> = fields.map(|(name, json)| format!("{}: {json}", quoted(name))).collect();
    format!("{{{}}}", fields.join(", "))
}

fn cut_json(column: &ColumnDesc, value: &Datum, room: &mut usize) -> String {
    match value {
        Datum::Null => "null".to_owned(),
        Datum::Bool(value) => value.to_string(),
        Datum::Int(value) => value.to_string(),
        _ => {
            let text = to_text(&EvalContext::default(), value, &column.ty);
            let shown = &text[..text.floor_char_boundary(*room)];
            *room -= shown.len();
            quoted(shown)
        }
    }
}

pub(super) fn value_json(column: &ColumnDesc, value: &Datum) -> String {
    let mut room = SHOWN_BYTES;
    cut_json(column, value, &mut room)
}

pub(super) fn row_json(table: &TableDesc, row: &[Datum]) -> String {
    let (visible, mut room) =
        (table.columns.iter().zip(row).filter(|(column, _)| !column.hidden), SHOWN_BYTES);
    object(visible.map(|(column, value)| (column.name.as_str(), cut_json(column, value, &mut room))))
}

fn values_json(table: &TableDesc, values: &Values) -> String {
    object(table.columns.iter().filter_map(|column| {
        let value = value_of(values.get(&column.id.0)?, &column.ty).ok()?;
        Some((column.name.as_str(), value_json(column, &value)))
    }))
}

/// The action of a write on one row, with its values.
pub(super) fn change_json(table: &TableDesc, row: &RowRecord) -> String {
    let action = ("action", quoted(&format!("{:?}", row.action()).to_lowercase()));
    let sides = [("old", &row.old), ("new", &row.new)].into_iter().filter(|(_, values)| !values.is_empty());
    object([action].into_iter().chain(sides.map(|(side, values)| (side, values_json(table, values)))))
}
