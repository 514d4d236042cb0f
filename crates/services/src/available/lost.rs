//! The tentative writes of a deposed primary or of a decommissioned node, as JSON for an operator.

use futures::future::BoxFuture;
use meridian_available::Write;
use meridian_catalog::{CatalogSnapshot, DatabaseId};
use meridian_exec::available::describe;
use meridian_kv_api::{KvError, KvTxn, LogRecord};

use super::merging::applied;

fn line(catalog: Option<&CatalogSnapshot>, database: u64, write: &Write) -> String {
    let (at, rows) = (write.stamp.at, describe(catalog, &write.payload));
    format!(r#"{{"at": "{at}", "database": {database}, "rows": {rows}}}"#)
}

/// One record as an object of JSON, for a node that has no catalog. `None` if it is malformed.
pub fn describe_write(record: &LogRecord) -> Option<String> {
    Some(line(None, record.database, &Write::decode(&record.value)?))
}

/// An object of JSON for each record that `rows` shows as neither committed nor rejected. The records of one database
/// must be adjacent.
pub fn describe_uncommitted<'a>(
    rows: &'a dyn KvTxn,
    catalog: &'a CatalogSnapshot,
    records: Vec<LogRecord>,
) -> BoxFuture<'a, Result<Vec<String>, KvError>> {
    let malformed = || KvError::Internal { detail: "a tentative write is malformed".into() };
    Box::pin(async move {
        let logs: Vec<&[LogRecord]> = records.chunk_by(|a, b| a.database == b.database).collect();
        let mut lines = Vec::new();
        for log in logs {
            let database = u32::try_from(log[0].database).map_err(|_| malformed())?;
            let done = applied(rows, DatabaseId(database)).await;
            let done = done.map_err(|error| KvError::Unavailable { detail: error.to_string() })?;
            for record in log {
                let write = Write::decode(&record.value).ok_or_else(malformed)?;
                if !done.contains(write.dot) {
                    lines.push(line(Some(catalog), record.database, &write));
                }
            }
        }
        Ok(lines)
    })
}
