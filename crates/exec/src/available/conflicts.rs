//! Records of writes that were rejected, and of values that were lost unseen.

use meridian_catalog::{CatalogSnapshot, TableDesc, TableId};
use meridian_datum::{SqlError, SqlState};
use meridian_types::Duration;
use prost::Message;

use super::legend::{Legend, object, quoted};
use super::record::{TableRecord, Values, WriteRecord};

/// For how long conflicts are kept.
pub const CONFLICTS_KEPT: Duration = Duration::from_secs(30 * 24 * 3600);

pub(super) const REJECTED: &str = "rejected";
pub(super) const OVERWRITTEN: &str = "overwritten";
pub(super) const DELETED: &str = "deleted";
pub(super) const SKIPPED: &str = "skipped";
pub(super) const MERGED: &str = "merged";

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

    pub(super) fn new(kind: &str, table: &TableDesc, key: &Values, lost: String) -> Conflict {
        let (table_name, key) = (table.name.clone(), Legend::of_table(table).values_json(key));
        Conflict { kind: kind.to_owned(), table: table.id.0, table_name, key, lost, ..Conflict::default() }
    }
}

/// One conflict for each row of a write, and at least one.
pub(super) fn of_rejected(catalog: &CatalogSnapshot, write: &WriteRecord, error: &SqlError) -> Vec<Conflict> {
    let mut all: Vec<Conflict> =
        write.tables.iter().flat_map(|written| of_rows(Some(catalog), written)).collect();
    all.resize_with(all.len().max(1), Conflict::default);
    let reason = &error.message[..error.message.floor_char_boundary(1024)];
    for conflict in &mut all {
        (conflict.kind, conflict.role) = (REJECTED.to_owned(), write.role.clone());
        (conflict.state, conflict.reason) = (error.state.code().to_owned(), reason.to_owned());
    }
    all
}

fn of_rows(catalog: Option<&CatalogSnapshot>, written: &TableRecord) -> Vec<Conflict> {
    let legend = Legend::of_write(catalog, written);
    let table = catalog.and_then(|catalog| catalog.table(TableId(written.id)));
    let name = table.map_or(&written.name, |table| &table.name);
    let conflicts = written.rows.iter().map(|row| Conflict {
        table: written.id,
        table_name: name.clone(),
        key: legend.values_json(&row.key),
        lost: legend.change_json(row),
        ..Conflict::default()
    });
    conflicts.collect()
}

/// The rows of a write as a JSON array, for a report of lost writes. Only plain writes need the catalog.
pub fn describe(catalog: Option<&CatalogSnapshot>, rows: &[u8]) -> String {
    let write = WriteRecord::of(rows).unwrap_or_default();
    let rows = write.tables.iter().flat_map(|written| of_rows(catalog, written)).map(|row| {
        let fields = [("table", quoted(&row.table_name)), ("key", row.key), ("change", row.lost)];
        object(fields.into_iter().filter(|(_, json)| !json.is_empty()))
    });
    format!("[{}]", rows.collect::<Vec<_>>().join(", "))
}
