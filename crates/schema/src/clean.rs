//! Removing rows that nobody can reach any more: of dropped tables and indexes, of replaced storages, of changes that
//! were undone. The store removes a span for one log entry per shard (docs/decisions/0030); rows that lie among those of
//! another table are deleted one by one.

use meridian_catalog::{CatalogChange, IndexId, JobPhase, TableId};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_keys as keys;
use meridian_kv_api::Locking;
use meridian_types::Span;

use crate::DdlServices;
use crate::jobs::{Directive, Running};
use crate::rows::{RowPages, table_span};

/// How often it is looked whether the rows are out of use.
const LOOK: std::time::Duration = std::time::Duration::from_millis(50);

/// The keys of one index of a storage.
fn index_span(storage: TableId, index: IndexId) -> Span {
    keys::index_span(keys::TableId::new(u64::from(storage.0)), keys::IndexId::new(index.0))
}

/// Whether what is to be removed is still in use. The job's record is committed a little before the change that it belongs
/// to takes effect; transactions below that time read the old rows.
async fn is_in_use(
    services: &DdlServices,
    running: &Running,
    storage: TableId,
    index: Option<IndexId>,
) -> Result<bool> {
    let Some(table) = services.current(running.table()).await? else { return Ok(false) };
    if table.successor.as_ref().is_some_and(|successor| successor.table.storage == storage) {
        return Ok(true);
    }
    if let Some(column) = index.and_then(crate::pieces::column_of) {
        return Ok(table.columns.iter().any(|c| c.id == column));
    }
    Ok(table.storage == storage && index.is_none_or(|index| table.index(index).is_some()))
}

/// `true` if the storage may have claims and flags. One that its table has given up is removed as a whole.
async fn lies_by_region(services: &DdlServices, running: &Running, storage: TableId) -> Result<bool> {
    let Some(table) = services.current(running.table()).await? else { return Ok(false) };
    let mut tables =
        std::iter::once(&*table).chain(table.successor.as_deref().map(|successor| &successor.table));
    Ok(tables.any(|table| table.storage == storage && table.row_region.is_some()))
}

/// Runs a job that removes a storage, or one index of it.
pub(crate) async fn run(
    services: &DdlServices,
    running: &Running,
    storage: TableId,
    index: Option<IndexId>,
    forget: bool,
    unread: bool,
) -> Result<Directive> {
    let dropped = running.table().filter(|_| forget);
    let span = index.map_or_else(|| table_span(storage), |index| index_span(storage, index));
    running.begin_phase(JobPhase::Removal, None, Vec::new());
    while is_in_use(services, running, storage, index).await? {
        if running.directive() == Directive::Pause {
            return Ok(Directive::Pause);
        }
        tokio::time::sleep(LOOK).await;
    }
    if let Some(column) = index.and_then(crate::pieces::column_of) {
        return crate::pieces::remove(services, running, storage, column).await;
    }
    if let Some(id) = dropped {
        let guard = services.catalog.acquire().await.map_err(sql_error)?;
        let snapshot = guard.snapshot();
        // A parent that is dropped too takes them along.
        let lies_apart = |t: &&meridian_catalog::TableRef| {
            t.interleave.is_some_and(|i| snapshot.table(i.parent).is_some())
        };
        let table = snapshot.dropped_table(id).filter(lies_apart).cloned();
        drop(guard);
        if let Some(table) = table
            && remove_interleaved(services, running, &table).await? == Directive::Pause
        {
            return Ok(Directive::Pause);
        }
    }
    if running.directive() == Directive::Pause {
        return Ok(Directive::Pause);
    }
    running.confirm().await?;
    // The schema that does not reach them is in force: `is_in_use` has seen it.
    services.kv.abandon(span, unread).await.map_err(sql_error)?;
    if let Some(index) = index
        && lies_by_region(services, running, storage).await?
    {
        for span in crate::claims::spans(storage, index) {
            services.kv.abandon(span, unread).await.map_err(sql_error)?;
        }
    }
    let mut changes: Vec<CatalogChange> = dropped.map(CatalogChange::RemoveTable).into_iter().collect();
    if changes.is_empty() {
        running.end(None).await?;
    } else {
        changes.push(running.over(None)?);
        services.change(changes).await?;
    }
    Ok(Directive::Go)
}

/// Removes the rows of a dropped table that lies in its parent's range, one by one. Its indexes have a range of their own.
async fn remove_interleaved(
    services: &DdlServices,
    running: &Running,
    table: &meridian_catalog::TableDesc,
) -> Result<Directive> {
    let planned = std::sync::Arc::new(crate::placeholder());
    let statement = services.reading(&planned).await?;
    let mut pages = RowPages::new(&statement, table, Locking::SHARED)?;
    while let Some((keys, _)) = pages.next().await? {
        if running.directive() == Directive::Pause {
            return Ok(Directive::Pause);
        }
        let removed = keys.len() as u64;
        let writes = keys.into_iter().map(|key| meridian_kv_api::KvWrite { key, value: None }).collect();
        running.commit(writes).await?;
        running.progress(removed).await;
    }
    Ok(Directive::Go)
}
