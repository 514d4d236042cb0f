//! Finds the drops that UNDROP TABLE may mean, and forgets those whose rows are gone.

use futures::future::BoxFuture;
use meridian_catalog::{DroppedTable, Job, JobWork, TableId};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions, write_blindly};
use meridian_types::{Duration, Timestamp};

use crate::backup::Names;
use crate::catalog_error;
use crate::history::TRIMMED_ROWS;

/// A record outlasts `gc.ttl` by this much, so that a late UNDROP can say why it fails.
const GRACE: Duration = Duration::from_secs(24 * 3600);
const PRESENT: ReadOnlyOptions = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };

/// A dropped table. The catalog at `existed_at` decides whether it is meant.
#[derive(Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) id: TableId,
    pub(crate) existed_at: Timestamp,
    /// `false` if it can only be meant by the name that it had before its block renamed and dropped it.
    pub(crate) has_name: bool,
}

/// The candidates for a name, the likeliest first.
pub(crate) async fn candidates(kv: &dyn Kv, table: &[String], names: &Names<'_>) -> Result<Vec<Candidate>> {
    let (txn, mut parts) = (kv.begin_read_only(PRESENT), table.iter().rev().map(String::as_str));
    let (name, schema, database) =
        (parts.next().unwrap_or_default(), parts.next(), parts.next().unwrap_or(names.database));
    let is_in_reach = |own: &str| match schema {
        Some(schema) => own == schema,
        None => own == names.user || names.search_path.iter().any(|schema| schema == own),
    };
    let mut found = Vec::new();
    for record in DroppedTable::named(&*txn, name).await.map_err(catalog_error)? {
        if record.database == database && is_in_reach(&record.schema) {
            found.push(Candidate {
                id: TableId(record.id),
                existed_at: Timestamp::from_nanos(record.existed_at),
                has_name: true,
            });
        }
    }
    // A drop before cluster version 5 has only the record of its job.
    for job in Job::all(&*txn).await.map_err(catalog_error)? {
        if let (JobWork::Clean { forget: true, .. }, Some(id)) = (job.work, job.table) {
            found.push(Candidate { id, existed_at: job.created, has_name: job.table_name == name });
        }
    }
    found.sort_by_key(|one| std::cmp::Reverse((one.has_name, one.existed_at, one.id)));
    Ok(found)
}

/// Deletes the records of the tables that were dropped well before `gc_ttl`.
///
/// # Errors
/// Those of the store.
pub fn trim_drops(kv: &dyn Kv, gc_ttl: Duration) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let before = kv.trusted_time().map_err(sql_error)?.saturating_sub(gc_ttl).saturating_sub(GRACE);
        let expired =
            DroppedTable::expired(&*kv.begin_read_only(PRESENT), before).await.map_err(catalog_error)?;
        for some in expired.chunks(TRIMMED_ROWS.piece_of(expired.len())) {
            write_blindly(kv, some).await.map_err(sql_error)?;
        }
        Ok(())
    })
}
