//! Removing rows that nobody can reach any more: of dropped tables and indexes, of replaced storages, of changes that
//! were undone. The store removes a span for one log entry per shard (docs/decisions/0030); so does a member of a family.
//! The rows of a nested table are deleted one by one.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_catalog::{
    CatalogChange, Family, IndexId, Job, JobPhase, Removal, SharedRange, TableDesc, TableId,
};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_keys as keys;
use meridian_kv_api::{Attempts, KvWrite, Locking, ScanPage, transact};
use meridian_tuning::tunable;
use meridian_types::{Span, limits};

use crate::jobs::{Directive, Running};
use crate::planted::{self, Bug};
use crate::rows::table_span;
use crate::{DdlServices, catalog_error};

/// How often it is looked whether the rows are out of use.
const LOOK: std::time::Duration = std::time::Duration::from_millis(50);
tunable! {
    /// Items between two checkpoints. Their descriptors go in one version of the catalog.
    const ITEMS_PER_STEP: usize = 1_024, small = 3;
    /// Items that are removed side by side, so that their log entries share a sync.
    const ITEMS_AT_ONCE: usize = 16, small = 2;
    /// Waiting jobs that one transaction merges.
    const MERGED_MAX: usize = 1_024, small = 2;
}

/// The keys of one index of a storage.
fn index_span(storage: TableId, index: IndexId) -> Span {
    keys::index_span(keys::TableId::new(u64::from(storage.0)), keys::IndexId::new(index.0))
}

impl DdlServices {
    /// Where a table's storage, or one index of it, has keys outside of its own span.
    pub(crate) fn shared_range(&self, table: &TableDesc, index: Option<IndexId>) -> Option<SharedRange> {
        if table.interleave.is_some() && index.is_none() {
            let catalog = self
                .block
                .as_ref()
                .map_or_else(|| self.catalog.latest(), |draft| draft.lock().catalog().clone());
            return Some(SharedRange::Nest(catalog.nest_root(table).storage));
        }
        // An index that the descriptor lacks may have been in the table's family.
        let family = index.and_then(|id| table.index(id)).unwrap_or(&table.primary).family?;
        (!planted::has(Bug::RemovalForgetsFamily)).then_some(SharedRange::Family(family.id))
    }
}

/// Whether what is to be removed is still in use. The job's record is committed a little before the change that it belongs
/// to takes effect; transactions below that time read the old rows.
async fn is_in_use(services: &DdlServices, Removal { table, storage, index, .. }: Removal) -> Result<bool> {
    let Some(table) = services.current(table).await? else { return Ok(false) };
    if table.successor.as_ref().is_some_and(|successor| successor.table.storage == storage) {
        return Ok(true);
    }
    if let Some(column) = index.and_then(crate::pieces::column_of) {
        return Ok(table.columns.iter().any(|c| c.id == column));
    }
    Ok(table.storage == storage && index.is_none_or(|index| table.index(index).is_some()))
}

/// `true` if the storage may have claims and flags. One that its table has given up is removed as a whole.
async fn lies_by_region(services: &DdlServices, Removal { table, storage, .. }: Removal) -> Result<bool> {
    let Some(table) = services.current(table).await? else { return Ok(false) };
    let mut tables =
        std::iter::once(&*table).chain(table.successor.as_deref().map(|successor| &successor.table));
    Ok(tables.any(|table| table.storage == storage && table.row_region.is_some()))
}

/// Runs a clean-up job. An item that fails, as in a region that is away, stays in the plan and holds up no other.
pub(crate) async fn run(services: &DdlServices, running: &Running) -> Result<Directive> {
    running.begin_phase(JobPhase::Removal, None, Vec::new());
    let mut waiting = running.job().removals().map_err(catalog_error)?;
    let (mut kept, mut outcome) = (Vec::new(), Ok(Directive::Go));
    while !waiting.is_empty() && !matches!(outcome, Ok(Directive::Pause)) {
        running.confirm().await?;
        let step: Vec<Removal> = waiting.drain(..ITEMS_PER_STEP.cap(waiting.len())).collect();
        let (mut changes, mut has_progressed) = (Vec::new(), false);
        for (item, removed) in remove_all(services, running, step).await {
            if matches!(removed, Ok(Directive::Go)) {
                has_progressed = true;
                changes.extend(item.table.filter(|_| item.forget).map(CatalogChange::RemoveTable));
            } else {
                kept.push(item);
                outcome = removed;
            }
        }
        let left = [&waiting[..], &kept[..]].concat();
        if !changes.is_empty() {
            changes.extend(left.is_empty().then(|| running.over(None)).transpose()?);
            services.change(changes).await?;
        } else if left.is_empty() {
            running.end(None).await?;
        }
        if has_progressed && !left.is_empty() {
            running.set_plan(Removal::plan(&left)).await?;
        }
    }
    outcome
}

async fn remove_all(
    services: &DdlServices,
    running: &Running,
    items: Vec<Removal>,
) -> Vec<(Removal, Result<Directive>)> {
    let (mut under_way, mut ended) = (FuturesUnordered::new(), Vec::new());
    for item in items {
        if ITEMS_AT_ONCE.is_reached_by(under_way.len()) {
            ended.extend(under_way.next().await);
        }
        under_way.push(async move { (item, remove(services, running, item).await) });
    }
    while let Some(one) = under_way.next().await {
        ended.push(one);
    }
    ended
}

/// Removes a storage, or one index of it.
async fn remove(services: &DdlServices, running: &Running, item: Removal) -> Result<Directive> {
    let Removal { table, storage, index, forget, unread, shared } = item;
    let span = index.map_or_else(|| table_span(storage), |index| index_span(storage, index));
    while is_in_use(services, item).await? {
        if running.directive() == Directive::Pause {
            return Ok(Directive::Pause);
        }
        tokio::time::sleep(LOOK).await;
    }
    if let Some(column) = index.and_then(crate::pieces::column_of) {
        return crate::pieces::remove(services, running, storage, column).await;
    }
    if let Some(id) = table.filter(|_| forget) {
        let guard = services.catalog.acquire().await.map_err(sql_error)?;
        let snapshot = guard.snapshot();
        // A parent that is dropped too takes them along.
        let lies_apart = |t: &&meridian_catalog::TableRef| {
            t.interleave.is_some_and(|i| snapshot.table(i.parent).is_some())
        };
        let nested = snapshot.dropped_table(id).filter(lies_apart);
        let storages = nested.map(|table| (snapshot.nest_root(table).storage, table.storage));
        drop(guard);
        if let Some((root, own)) = storages
            && remove_from_nest(services, running, root, own).await? == Directive::Pause
        {
            return Ok(Directive::Pause);
        }
    }
    if let Some(SharedRange::Nest(root)) = shared
        && remove_from_nest(services, running, root, storage).await? == Directive::Pause
    {
        return Ok(Directive::Pause);
    }
    if running.directive() == Directive::Pause {
        return Ok(Directive::Pause);
    }
    running.check_term()?;
    // The schema that does not reach them is in force: `is_in_use` has seen it.
    services.kv.abandon(span, unread).await.map_err(sql_error)?;
    if let Some(SharedRange::Family(family)) = shared {
        let index = index.filter(|_| !planted::has(Bug::IndexTakesItsTableAlong));
        services.kv.abandon(Family::span_in(family, storage, index), unread).await.map_err(sql_error)?;
    }
    if let Some(index) = index
        && lies_by_region(services, item).await?
    {
        for span in crate::claims::spans(storage, index) {
            services.kv.abandon(span, unread).await.map_err(sql_error)?;
        }
    }
    Ok(Directive::Go)
}

/// Removes the old rows of a table that is dropped or has left its nest, with those of dropped tables below them. It
/// decodes no value, because the types of their columns may have changed or gone.
async fn remove_from_nest(
    services: &DdlServices,
    running: &Running,
    root: TableId,
    storage: TableId,
) -> Result<Directive> {
    let mut rest = Some(index_span(root, IndexId::PRIMARY));
    // A storage that the root has given up goes as a whole.
    while let Some(span) =
        rest.filter(|_| services.catalog.latest().table_of_storage(root.0.into()).is_some())
    {
        if running.directive() == Directive::Pause {
            return Ok(Directive::Pause);
        }
        let ScanPage { rows, resume } = crate::pieces::page(services, span, limits::SCAN_PAGE_ROWS).await?;
        let mut writes = Vec::new();
        for (key, _) in rows {
            if is_nested_under(key.as_bytes(), storage).map_err(meridian_exec::table::corrupted)? {
                writes.push(KvWrite { key, value: None });
            }
        }
        running.progress(writes.len() as u64).await;
        running.commit(writes).await?;
        rest = resume;
    }
    Ok(Directive::Go)
}

/// `true` if a key's path leads through the nested table with this storage.
fn is_nested_under(key: &[u8], storage: TableId) -> Result<bool, keys::KeyError> {
    let mut columns = keys::IndexKey::parse(key)?.columns;
    loop {
        columns.skip_to_child()?;
        match columns.read_child()? {
            Some((child, _)) if child.get() == u64::from(storage.0) => return Ok(true),
            Some(_) => {}
            None => return Ok(false),
        }
    }
}

/// Moves the items of waiting jobs into the oldest one, and deletes the others' records. A job costs more commits than the
/// statement that has queued it, so a series of drops would otherwise outrun its clean-up.
pub(crate) async fn merge(services: &DdlServices, jobs: &[&Job]) -> Result<()> {
    let keys: &Vec<_> = &jobs
        .iter()
        .take(MERGED_MAX.cap(jobs.len()))
        .map(|job| keys::SystemKey::Job(job.id).encode())
        .collect();
    transact(&*services.kv, Attempts::IDEMPOTENT, |txn| async move {
        let (mut oldest, mut items) = (None, Vec::new());
        for (key, row) in keys.iter().zip(txn.multi_get(keys.clone(), Locking::EXCLUSIVE).await?) {
            let Some(job) = row.map(|row| Job::read(key, &row)).transpose()?.filter(Job::can_merge) else {
                continue;
            };
            items.extend(job.removals()?);
            match oldest {
                None => oldest = Some(job),
                Some(_) => Job::delete(&*txn, job.id).await?,
            }
            if items.len() >= ITEMS_PER_STEP.get() {
                break;
            }
        }
        if let Some(job) = oldest {
            Job { plan: Removal::plan(&items), ..job }.put(&*txn).await?;
        }
        txn.commit().await?;
        Ok(())
    })
    .await
    .map_err(catalog_error)
}
